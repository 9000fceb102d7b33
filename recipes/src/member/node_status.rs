//! The state that a node's background task shares with the user's handle. The task reports the
//! state of the node, and the handle requests new data for it.

use std::sync::Arc;

use futures::stream::{StreamExt, unfold};
use tokio::sync::oneshot;
use znode::__private::yield_on_error;
use znode::{Client, Stat, State, Zxid};

use super::node_state::{NodeState, NodeStates};
use super::upkeep::Lifetime;
use crate::error::RecipeError;
use crate::support::observed::{Observed, next_state};

/// The error message for a node whose maintenance has ended.
const NOT_MAINTAINED: &str =
    "the node is no longer updated: its handle was dropped, or the tokio runtime has ended";

/// The data that the node should have. Requests for new data are numbered in the order in which
/// they were made.
#[derive(Debug, Clone)]
pub(super) struct RequestedData {
    pub(super) number: u64,
    pub(super) data: Arc<[u8]>,
}

/// The state that the task and the handle share.
#[derive(Debug)]
pub(super) struct NodeStatus(Observed<Inner>);

#[derive(Debug)]
struct Inner {
    lifetime: Lifetime,
    state: NodeState,
    /// The number of state changes.
    changes: u64,
    /// The client of the session that maintains the node, while its state is `Standing`.
    session: Option<Client>,
    /// The most recent interruption and the resumption after it, each with the number of its state
    /// change. The streams yield them even if the node exists again before they are read.
    interruption: Vec<(u64, NodeState)>,
    /// The error for calls that come after the end of the maintenance. `None` until then.
    end_error: Option<RecipeError>,
    requested: RequestedData,
    /// The newest data that the node certainly had, if any.
    written: Option<Arc<[u8]>>,
    /// The id of the most recent transaction that created the node. Zero if the node has not
    /// existed yet.
    czxid: Zxid,
    /// The highest number of a request for new data whose result is known.
    last_completed: u64,
    /// The highest number of a request whose data may have been stored. Zero if there is none.
    possibly_stored: u64,
    /// The number of the application's newest request. Zero if it has never set data.
    last_set: u64,
    /// The newest write without a reply, until a request is completed.
    lost_write: Option<LostWrite>,
    /// The callers that wait for the result of their request for new data, with the numbers of the
    /// requests, in order.
    waiters: Vec<(u64, oneshot::Sender<WriteResult>)>,
}

/// A write that may have been executed.
#[derive(Debug, Clone, Copy)]
struct LostWrite {
    /// The [number](RequestedData::number) of its data.
    number: u64,
    /// The node before the write. `None` if the write creates it.
    seen: Option<Stat>,
}

/// The result of a request for new data.
type WriteResult = Result<(), RecipeError>;

impl Inner {
    fn change_to(&mut self, state: NodeState) {
        self.changes += 1;

        // Only the most recent interruption is kept, so a new one replaces it.
        let is_interrupted = matches!(state, NodeState::Interrupted { .. });
        if is_interrupted && !matches!(self.state, NodeState::Interrupted { .. }) {
            self.interruption.clear();
        }
        if is_interrupted || matches!(state, NodeState::Resumed { .. }) {
            self.interruption.push((self.changes, state.clone()));
        }

        self.state = state;
        self.session = None;
    }

    /// Returns the next state for a stream that has yielded the state change with the number
    /// `last`. The result has the same meaning as that of [`next_state`].
    fn state_after(&self, last: Option<u64>) -> Option<Option<(NodeState, u64)>> {
        // A new stream begins with the current state, and not with a past interruption.
        if let Some(last) = last
            && let Some((number, state)) =
                self.interruption.iter().find(|(number, _)| *number > last)
        {
            return Some(Some((state.clone(), *number)));
        }
        next_state(last, (self.changes, || self.state.clone()), self.end_error.is_some())
    }

    /// Returns the result for a caller that waits until the node exists. Returns `None` if the
    /// caller has to wait longer.
    fn creation_result(&self) -> Option<Result<Zxid, RecipeError>> {
        match self.current_state() {
            NodeState::Standing { czxid } => Some(Ok(czxid)),
            NodeState::Failed(error) => Some(Err(error.unknown_if(self.may_have_left_data()))),
            _ => None,
        }
    }

    /// Returns whether the task may have stored data that outlasts the session.
    fn may_have_left_data(&self) -> bool {
        self.lifetime != Lifetime::Ephemeral && self.possibly_stored > 0
    }

    /// Returns the state for the user's handle. If the handle outlives the task, the runtime has
    /// ended, and the last reported state is out of date.
    fn current_state(&self) -> NodeState {
        match (&self.state, &self.end_error) {
            (NodeState::Failed(_), _) | (_, None) => self.state.clone(),
            (_, Some(error)) => NodeState::Failed(error.clone()),
        }
    }

    /// Reports the result of a request for new data to its caller, and to the callers of all
    /// earlier requests, which this one has replaced.
    fn complete(&mut self, number: u64, result: &WriteResult) {
        self.last_completed = self.last_completed.max(number);
        self.lost_write = None;

        let completed = self.waiters.partition_point(|(request, _)| *request <= number);
        for (request, waiter) in self.waiters.drain(..completed) {
            let may_be_done = request <= self.possibly_stored;
            // The caller may have stopped waiting.
            let _ = waiter.send(result.clone().map_err(|error| error.unknown_if(may_be_done)));
        }
    }

    /// Reports the end of the maintenance to all waiting callers, if it has ended.
    fn fail_waiters_if_ended(&mut self) {
        if let NodeState::Failed(error) = self.current_state() {
            self.complete(self.requested.number, &Err(error));
        }
    }

    fn record_write(&mut self, written: RequestedData) {
        self.written = Some(written.data);
        self.complete(written.number, &Ok(()));
    }

    fn record_refusal(&mut self, number: u64, error: &RecipeError) {
        self.complete(number, &Err(error.clone()));

        // Go back to the previous data, unless a newer request has replaced the refused one.
        if self.requested.number == number
            && let Some(written) = &self.written
        {
            self.requested.data = Arc::clone(written);
        }
    }
}

impl NodeStatus {
    /// Creates the status of a node that does not exist yet, and that should have this data.
    pub(super) fn new(data: &[u8], lifetime: Lifetime) -> Self {
        let requested = RequestedData { number: 1, data: data.into() };
        let inner = Inner {
            lifetime,
            state: NodeState::Absent,
            changes: 0,
            session: None,
            interruption: Vec::new(),
            end_error: None,
            requested,
            written: None,
            czxid: Zxid::ZERO,
            last_completed: 0,
            possibly_stored: 0,
            last_set: 0,
            lost_write: None,
            waiters: Vec::new(),
        };
        Self(Observed::new(inner))
    }

    // ---- for the user's handle ----------------------------------------------------------------

    pub(super) fn state(&self) -> NodeState {
        let inner = self.0.lock();
        // After a pause of the process, the task may not have noticed the end of its session yet.
        if let Some(client) = &inner.session
            && client.state() == State::Expired
        {
            return NodeState::Absent;
        }
        inner.current_state()
    }

    /// Returns a stream of the node's states, which begins with the current one.
    pub(super) fn states(self: &Arc<Self>) -> NodeStates {
        let inner = self.0.lock();
        if inner.end_error.is_some() {
            return NodeStates(futures::stream::iter([inner.current_state()]).boxed());
        }
        drop(inner);

        let start = (Arc::clone(self), None);
        let states = unfold(start, |(status, last): (Arc<Self>, Option<u64>)| async move {
            let (state, number) = status.0.until(|inner| inner.state_after(last)).await?;
            Some((state, (status, Some(number))))
        });
        NodeStates(states.fuse().boxed())
    }

    /// Waits until the node exists. Returns the id of the transaction that created the node.
    pub(super) async fn until_created(&self) -> Result<Zxid, RecipeError> {
        yield_on_error(self.0.until(|inner| inner.creation_result()).await).await
    }

    /// Waits until the node exists, if necessary in the next session. Returns the id of the
    /// transaction that created the node, or an error if a server refuses a request.
    pub(super) async fn until_accepted(&self) -> Result<Zxid, RecipeError> {
        self.0
            .until(|inner| match &inner.state {
                NodeState::Interrupted { error } if !error.is_session_over() => {
                    Some(Err(error.clone().unknown_if(inner.may_have_left_data())))
                }
                _ => inner.creation_result(),
            })
            .await
    }

    /// Requests new data for the node, and waits for the result.
    ///
    /// # Cancel safety
    /// After the first poll, the request remains even if the future is dropped.
    pub(super) async fn request_data(&self, data: &[u8], path: &str) -> WriteResult {
        self.submit(data).await.map_err(|_| RecipeError::lost(path, NOT_MAINTAINED))?
    }

    /// Requests new data for the node. Returns the receiver of the result.
    fn submit(&self, data: &[u8]) -> oneshot::Receiver<WriteResult> {
        let (sender, receiver) = oneshot::channel();
        self.0.change(|inner| {
            let number = inner.requested.number + 1;
            inner.requested = RequestedData { number, data: data.into() };
            inner.last_set = number;

            inner.waiters.retain(|(_, waiter)| !waiter.is_closed());
            inner.waiters.push((number, sender));
            inner.fail_waiters_if_ended();
        });
        receiver
    }

    // ---- for other handles at the same path ---------------------------------------------------

    /// Requests the current data again, because the node may have another handle's data.
    pub(super) fn request_again(&self) {
        self.0.change(|inner| inner.requested.number += 1);
    }

    // ---- for the task that maintains the node -------------------------------------------------

    pub(super) fn requested(&self) -> RequestedData {
        self.0.lock().requested.clone()
    }

    /// Waits until there is a request for new data that has no result yet, and returns it.
    pub(super) async fn until_pending_request(&self) -> RequestedData {
        self.0
            .until(|inner| {
                let is_pending = inner.requested.number > inner.last_completed;
                is_pending.then(|| inner.requested.clone())
            })
            .await
    }

    /// Waits until new data was requested after the request with this number.
    pub(super) async fn until_newer_request(&self, number: u64) {
        self.0.until(|inner| (inner.requested.number != number).then_some(())).await;
    }

    /// Returns whether this data was already written to the node with this `czxid`.
    pub(super) fn was_written(&self, requested: &RequestedData, czxid: Zxid) -> bool {
        let inner = self.0.lock();
        inner.czxid == czxid && requested.number <= inner.last_completed
    }

    /// Returns whether this data may never have been written to the node.
    pub(super) fn is_new(&self, requested: &RequestedData) -> bool {
        self.0.lock().written.as_ref() != Some(&requested.data)
    }

    /// Sets the highest number of a request whose data may have been stored, and returns the
    /// previous one.
    pub(super) fn replace_possibly_stored(&self, number: u64) -> u64 {
        std::mem::replace(&mut self.0.lock().possibly_stored, number)
    }

    /// Returns whether the application has set data, and the result is not known yet.
    pub(super) fn has_pending_set(&self) -> bool {
        let inner = self.0.lock();
        inner.last_set > inner.last_completed
    }

    /// Records that a write to the node `seen`, or the creation of a node, has no reply.
    pub(super) fn record_lost_write(&self, requested: &RequestedData, seen: Option<&Stat>) {
        self.0.lock().lost_write =
            Some(LostWrite { number: requested.number, seen: seen.copied() });
    }

    /// Returns whether a request without a reply may have created the node with this data.
    pub(super) fn has_lost_creation(&self, requested: &RequestedData) -> bool {
        let lost_write = self.0.lock().lost_write;
        lost_write.is_some_and(|lost| lost.number == requested.number && lost.seen.is_none())
    }

    /// Returns the number of writes to the node `now` that can be a lost write of this data, or
    /// have followed it.
    pub(super) fn writes_since_lost_write(&self, requested: &RequestedData, now: &Stat) -> i32 {
        let lost_write = self.0.lock().lost_write;
        let Some(lost) = lost_write.filter(|lost| lost.number == requested.number) else {
            return 0;
        };

        match lost.seen {
            None => now.version.0.saturating_add(1),
            Some(seen) if seen.czxid == now.czxid => now.version.0.wrapping_sub(seen.version.0),
            Some(_) => 0,
        }
    }

    pub(super) fn report(&self, state: NodeState) {
        self.0.change(|inner| {
            inner.change_to(state);
            inner.fail_waiters_if_ended();
        });
    }

    /// Reports to the handle that the node exists and has this data.
    pub(super) fn report_existing(&self, czxid: Zxid, written: RequestedData) {
        self.0.change(|inner| {
            inner.change_to(NodeState::Standing { czxid });
            inner.czxid = czxid;
            inner.record_write(written);
        });
    }

    pub(super) fn report_written(&self, written: RequestedData) {
        self.0.change(|inner| inner.record_write(written));
    }

    /// Reports to the handle that a server has refused the data with this number. The node keeps
    /// its previous data.
    pub(super) fn report_refusal(&self, number: u64, error: &RecipeError) {
        self.0.change(|inner| inner.record_refusal(number, error));
    }

    /// Reports to the handle that the data with this number may have been written and replaced. A
    /// recreated node still gets it.
    pub(super) fn report_overwritten(&self, number: u64, error: RecipeError) {
        self.0.change(|inner| inner.complete(number, &Err(error)));
    }

    /// Decides what happens if the node could not be created with the requested data. Returns
    /// `true` if it should be created with its previous data instead. In this case, the caller that
    /// has requested the new data gets the error.
    pub(super) fn try_fall_back(&self, requested: &RequestedData, error: &RecipeError) -> bool {
        self.0.change(|inner| {
            let has_previous_data = inner.written.is_some();
            let is_pending = requested.number > inner.last_completed;
            // The end of the session says nothing about the data.
            let falls_back = has_previous_data && is_pending && !error.is_session_over();
            if falls_back {
                inner.record_refusal(requested.number, error);
            }
            falls_back
        })
    }

    /// Records in which session the node exists, after [`report_existing`](Self::report_existing).
    pub(super) fn report_session(&self, client: &Client) {
        self.0.lock().session = Some(client.clone());
    }

    /// Reports to the handle that the node is not maintained any more.
    pub(super) fn end(&self, path: &str) {
        self.0.change(|inner| {
            inner.end_error = Some(RecipeError::lost(path, NOT_MAINTAINED));
            inner.session = None;
            inner.fail_waiters_if_ended();
        });
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use futures::FutureExt;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    /// Returns whether a request for new data has succeeded, or `None` if its result is not known
    /// yet.
    fn result(outcome: &mut oneshot::Receiver<WriteResult>) -> Option<bool> {
        match outcome.try_recv() {
            Ok(outcome) => Some(outcome.is_ok()),
            Err(TryRecvError::Closed) => Some(false),
            Err(TryRecvError::Empty) => None,
        }
    }

    fn refusal(what: &str) -> RecipeError {
        RecipeError::invalid_argument("/a", what)
    }

    #[test]
    fn each_request_to_change_the_data_gets_its_own_result() {
        let status = NodeStatus::new(b"first", Lifetime::Ephemeral);
        status.report_existing(Zxid(7), status.requested());
        let mut superseded = status.submit(b"second");
        let mut written = status.submit(b"third");
        let third = status.requested();
        let mut later = status.submit(b"fourth");
        status.report_written(third);
        assert_eq!([&mut superseded, &mut written].map(result), [Some(true); 2]);
        assert_eq!(result(&mut later), None);
        let mut last = status.submit(b"fifth");
        status.report_refusal(status.requested().number, &refusal("a server has refused it"));
        assert_eq!([&mut later, &mut last].map(result), [Some(false); 2]);
        // If the node is created again, it gets its previous data.
        assert_eq!(&status.requested().data[..], b"third");
        let mut never = status.submit(b"sixth");
        status.end("/node");
        assert_eq!([result(&mut never), result(&mut status.submit(b"seventh"))], [Some(false); 2]);
    }

    #[test]
    fn slow_reader_skips_outdated_node_states() {
        let status = Arc::new(NodeStatus::new(b"", Lifetime::Ephemeral));
        let mut states = status.states();
        let mut seen = || {
            let states = std::iter::from_fn(|| states.next().now_or_never().flatten());
            let names = states.map(|state| match state {
                NodeState::Interrupted { error } => error.path().to_owned(),
                NodeState::Resumed { generation } => generation.to_string(),
                NodeState::Standing { .. } => "stands".to_owned(),
                other => format!("{other:?}"),
            });
            names.collect::<Vec<_>>()
        };
        assert_eq!(seen(), ["Absent"]);
        for (generation, reasons) in [(1, vec!["/a"]), (2, vec!["/b", "/c"])] {
            for path in reasons {
                status.report(NodeState::Interrupted { error: RecipeError::lost(path, "") });
            }
            status.report(NodeState::Resumed { generation });
            status.report_existing(Zxid(7), status.requested());
        }
        assert_eq!(seen(), ["/b", "/c", "2", "stands"]);
        status.report(NodeState::Absent);
        assert_eq!(seen(), ["Absent"]);
    }

    /// Meanwhile, the node is recreated with its previous data.
    #[test]
    fn refused_data_is_not_reported_as_written() {
        let status = NodeStatus::new(b"first", Lifetime::Ephemeral);
        status.report_existing(Zxid(7), status.requested());
        let mut waiting = [status.submit(b"second"), status.submit(b"third")];
        status.report(NodeState::Absent);
        assert!(status.try_fall_back(&status.requested(), &refusal("a server has refused it")));
        status.report_existing(Zxid(8), status.requested());
        assert_eq!(waiting.each_mut().map(result), [Some(false); 2]);
    }

    #[test]
    fn each_refused_request_gets_its_own_error() {
        let status = NodeStatus::new(b"first", Lifetime::Ephemeral);
        status.report_existing(Zxid(7), status.requested());
        let waiting = ["one", "other"].map(|what| {
            let outcome = status.submit(what.as_bytes());
            status.report_refusal(status.requested().number, &refusal(what));
            outcome
        });
        for (mut outcome, what) in waiting.into_iter().zip(["one", "other"]) {
            let error = outcome.try_recv().unwrap().unwrap_err();
            assert_eq!(error.source().unwrap().to_string(), what);
        }
    }

    #[test]
    fn refused_data_is_replaced_by_the_previous_data() {
        let status = NodeStatus::new(b"first", Lifetime::Ephemeral);
        let refused = refusal("a server has refused it");
        assert!(
            !status.try_fall_back(&status.requested(), &refused),
            "the node has no previous data"
        );
        status.report_existing(Zxid(7), status.requested());
        let mut second = status.submit(b"second");
        assert!(status.try_fall_back(&status.requested(), &refused));
        assert_eq!(
            (result(&mut second), &status.requested().data[..]),
            (Some(false), &b"first"[..])
        );
        assert!(!status.try_fall_back(&status.requested(), &refused), "this data is refused, too");
    }
}

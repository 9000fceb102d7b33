//! The state that the task that maintains a node shares with the user's handle. The task reports
//! the state of the node, and the handle requests new data for it.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use tokio::sync::oneshot;
use znode::{Client, SessionId, State, Zxid};

use crate::error::RecipeError;
use crate::support::observed::{Observed, next_state};

/// The error message for a node whose maintenance has ended.
const NOT_MAINTAINED: &str =
    "the node is no longer updated: its handle was dropped, or the tokio runtime has ended";

/// The state of a node that is maintained by a [`PersistentNode`](crate::PersistentNode) or a
/// similar handle.
///
/// ```
/// use znode_recipes::NodeState;
///
/// fn log(state: &NodeState) {
///     match state {
///         NodeState::Interrupted { .. } | NodeState::Failed(_) => eprintln!("warning: {state}"),
///         _ => println!("{state}"), // the node exists (created by transaction 0x1f)
///     }
/// }
/// # let _ = log;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum NodeState {
    /// The node does not exist and is being created, for the first time or again.
    Absent,
    /// An ephemeral node of another session exists at this path. The maintained node is created
    /// when that other node is deleted.
    #[non_exhaustive]
    Occupied {
        /// The session that owns the existing node: often that of the same program before its
        /// restart.
        owner: SessionId,
    },
    /// The node exists, as far as the client knows. If the connection is down, it is possible that
    /// the session has expired and the server has deleted the node.
    #[non_exhaustive]
    Standing {
        /// The id of the transaction that created the node. It changes each time the node is
        /// created again.
        czxid: Zxid,
    },
    /// The node is not maintained for now, because its session has ended or a request was refused.
    /// The node is [supervised](crate::PersistentNode::supervised), so it is created again: in the
    /// next session or, after a refusal, in a retry. The pauses between retries grow up to a
    /// minute. Until the node exists again, each kind of error is reported only once.
    #[non_exhaustive]
    Interrupted {
        /// The error that has interrupted the maintenance.
        error: RecipeError,
    },
    /// The supervisor has opened a new session, in which the node is being created.
    #[non_exhaustive]
    Resumed {
        /// The number of sessions that the supervisor had before this one.
        generation: u64,
    },
    /// The maintenance of the node has ended with this error. No other state follows.
    Failed(RecipeError),
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("the node is being created"),
            Self::Occupied { owner } => {
                write!(
                    f,
                    "session {owner} owns a node at this path; waiting until that node is deleted"
                )
            }
            Self::Standing { czxid } => {
                write!(f, "the node exists (created by transaction {czxid})")
            }
            Self::Interrupted { error } => {
                write!(f, "cannot create or update the node; retrying: {error}")
            }
            Self::Resumed { generation } => {
                write!(f, "the node is being created in a new session (generation {generation})")
            }
            Self::Failed(error) => write!(f, "the node is no longer maintained: {error}"),
        }
    }
}

/// A stream of the states of a maintained node: the present state, and then each new one. See
/// [`PersistentNode::states`](crate::PersistentNode::states).
///
/// If the state changes quickly, the stream can skip some states, but never the newest one. It also
/// never skips the most recent [`Interrupted`](NodeState::Interrupted) state and the
/// [`Resumed`](NodeState::Resumed) state after it, even if the node exists again before the caller
/// reads them. The stream ends after [`NodeState::Failed`], or when the node is not maintained any
/// more.
///
/// ```no_run
/// # async fn example(node: znode_recipes::PersistentNode) {
/// use znode_recipes::NodeStates;
///
/// let mut states: NodeStates = node.states();
/// while let Some(state) = states.recv().await {
///     println!("{state}"); // the node exists (created by transaction 0x1f)
/// }
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct NodeStates(BoxStream<'static, NodeState>);

/// The data that the node should have. Each request for other data has a number, in the order of
/// the requests.
#[derive(Debug, Clone)]
pub(super) struct RequestedData {
    pub(super) number: u64,
    pub(super) data: Arc<[u8]>,
}

#[derive(Debug)]
pub(super) struct NodeStatus(Observed<Inner>);

#[derive(Debug)]
struct Inner {
    state: NodeState,
    /// The number of state changes.
    changes: u64,
    /// The client of the session that maintains the node, while its state is `Standing`.
    session: Option<Client>,
    /// The most recent interruption and the resumption after it, each with the number of its state
    /// change. The streams yield them even if the node exists again before they are read.
    interruption: Vec<(u64, NodeState)>,
    /// The error for calls that come after the end of the maintenance. `None` until then.
    over: Option<RecipeError>,
    wanted: RequestedData,
    /// The newest data that the node certainly had, if any.
    written: Option<Arc<[u8]>>,
    /// The id of the most recent transaction that has created the node. Zero if the node has not
    /// existed yet.
    created: Zxid,
    /// The highest number of a request for other data whose result is known.
    settled: u64,
    /// The callers that wait for the result of their request for other data, with the numbers of
    /// the requests, in order.
    waiting: Vec<(u64, oneshot::Sender<Outcome>)>,
}

/// The result of a request for other data.
type Outcome = Result<(), RecipeError>;

impl Inner {
    fn change_to(&mut self, state: NodeState) {
        self.changes += 1;
        let is_interrupted = matches!(state, NodeState::Interrupted { .. });
        if is_interrupted && !matches!(self.state, NodeState::Interrupted { .. }) {
            self.interruption.clear();
        }
        if is_interrupted || matches!(state, NodeState::Resumed { .. }) {
            self.interruption.push((self.changes, state.clone()));
        }
        (self.state, self.session) = (state, None);
    }

    /// Returns the next state for a stream that has yielded the state change with the number
    /// `last`. The result has the same meaning as that of [`next_state`].
    fn next(&self, last: Option<u64>) -> Option<Option<(NodeState, u64)>> {
        let is_news = |(number, _): &&(u64, NodeState)| last.is_some_and(|last| *number > last);
        if let Some((number, state)) = self.interruption.iter().find(is_news) {
            return Some(Some((state.clone(), *number)));
        }
        next_state(last, (self.changes, || self.state.clone()), self.over.is_some())
    }

    /// Returns the result for a caller that waits until the node exists. Returns `None` if the
    /// caller has to wait longer.
    fn existing(&self) -> Option<Result<Zxid, RecipeError>> {
        match self.present() {
            NodeState::Standing { czxid } => Some(Ok(czxid)),
            NodeState::Failed(error) => Some(Err(error)),
            _ => None,
        }
    }

    /// Returns the state for the user's handle. If that outlives the task, the runtime has ended,
    /// and the last reported state is out of date.
    fn present(&self) -> NodeState {
        match (&self.state, &self.over) {
            (NodeState::Failed(_), _) | (_, None) => self.state.clone(),
            (_, Some(error)) => NodeState::Failed(error.clone()),
        }
    }

    /// Reports the result of a request for other data to its caller. Reports it also to the callers
    /// of all earlier requests, which this one has replaced.
    fn settle(&mut self, number: u64, outcome: &Outcome) {
        self.settled = self.settled.max(number);
        let later = self.waiting.partition_point(|(asked, _)| *asked <= number);
        for (_, waiting) in self.waiting.drain(..later) {
            // The caller may have stopped waiting.
            let _ = waiting.send(outcome.clone());
        }
    }

    /// Reports the end of the maintenance to all waiting callers, if it has ended.
    fn end_waits(&mut self) {
        if let NodeState::Failed(error) = &self.state {
            let failed = Err(error.clone());
            self.settle(self.wanted.number, &failed);
        } else if self.over.is_some() {
            self.waiting.clear();
        }
    }

    fn write(&mut self, written: RequestedData) {
        self.written = Some(written.data);
        self.settle(written.number, &Ok(()));
    }

    fn refuse(&mut self, number: u64, error: &RecipeError) {
        self.settle(number, &Err(error.clone()));
        if let Some(written) = self.written.as_ref().filter(|_| self.wanted.number == number) {
            self.wanted.data = Arc::clone(written);
        }
    }
}

impl NodeStatus {
    /// Creates the status of a node that does not exist yet, and that should have this data.
    pub(super) fn new(data: &[u8]) -> Self {
        let wanted = RequestedData { number: 1, data: data.into() };
        let inner = Inner {
            state: NodeState::Absent,
            changes: 0,
            session: None,
            interruption: Vec::new(),
            over: None,
            wanted,
            written: None,
            created: Zxid::ZERO,
            settled: 0,
            waiting: Vec::new(),
        };
        Self(Observed::new(inner))
    }

    // ---- for the user's handle ----------------------------------------------------------------

    pub(super) fn state(&self) -> NodeState {
        let inner = self.0.lock();
        // After a pause of the process, the task may not have noticed the end of its session yet.
        let has_expired = inner.session.as_ref().is_some_and(|it| it.state() == State::Expired);
        if has_expired { NodeState::Absent } else { inner.present() }
    }

    /// Returns a stream of the node's states, which begins with the present one.
    pub(super) fn states(self: &Arc<Self>) -> NodeStates {
        let inner = self.0.lock();
        if inner.over.is_some() {
            return NodeStates(futures::stream::iter([inner.present()]).boxed());
        }
        drop(inner);
        let from = (Arc::clone(self), None);
        let states = unfold(from, |(status, last): (Arc<Self>, Option<u64>)| async move {
            let (state, changes) = status.0.until(|inner| inner.next(last)).await?;
            Some((state, (status, Some(changes))))
        });
        NodeStates(states.fuse().boxed())
    }

    /// Waits until the node exists. Returns the id of the transaction that has created the node.
    pub(super) async fn existing(&self) -> Result<Zxid, RecipeError> {
        self.0.until(|inner| inner.existing()).await
    }

    /// Waits until the node exists, if necessary in the next session. Returns the id of the
    /// transaction that has created the node, or an error if a server refuses a request.
    pub(super) async fn accepted(&self) -> Result<Zxid, RecipeError> {
        let accepted = self.0.until(|inner| match &inner.state {
            NodeState::Interrupted { error } if !error.is_session_over() => {
                Some(Err(error.clone()))
            }
            _ => inner.existing(),
        });
        accepted.await
    }

    /// Requests other data for the node, and waits for the result.
    ///
    /// # Cancel safety
    /// After the first poll, the request remains even if the future is dropped.
    pub(super) async fn request_data(&self, data: &[u8], path: &str) -> Outcome {
        let over = |_| Err(RecipeError::lost(path, NOT_MAINTAINED));
        self.ask(data).await.unwrap_or_else(over)
    }

    fn ask(&self, data: &[u8]) -> oneshot::Receiver<Outcome> {
        let (sender, outcome) = oneshot::channel();
        self.0.change(|inner| {
            let number = inner.wanted.number + 1;
            inner.wanted = RequestedData { number, data: data.into() };
            inner.waiting.retain(|(_, waiting)| !waiting.is_closed());
            inner.waiting.push((number, sender));
            inner.end_waits();
        });
        outcome
    }

    // ---- for the task that maintains the node -------------------------------------------------

    pub(super) fn wanted(&self) -> RequestedData {
        self.0.lock().wanted.clone()
    }

    /// Waits until other data was requested that is not written yet, and returns it.
    pub(super) async fn unsettled(&self) -> RequestedData {
        let is_new = |inner: &Inner| inner.wanted.number > inner.settled;
        self.0.until(|inner| is_new(inner).then(|| inner.wanted.clone())).await
    }

    /// Waits until other data was requested after the request with this number.
    pub(super) async fn until_other_data(&self, number: u64) {
        self.0.until(|inner| (inner.wanted.number != number).then_some(())).await;
    }

    /// Returns whether this data was already written to the node with this `czxid`.
    pub(super) fn was_written(&self, wanted: &RequestedData, czxid: Zxid) -> bool {
        let inner = self.0.lock();
        inner.created == czxid && wanted.number <= inner.settled
    }

    /// Returns whether this data was possibly never written to the node.
    pub(super) fn is_new(&self, wanted: &RequestedData) -> bool {
        self.0.lock().written.as_ref() != Some(&wanted.data)
    }

    pub(super) fn report(&self, state: NodeState) {
        self.0.change(|inner| {
            inner.change_to(state);
            inner.end_waits();
        });
    }

    /// Reports to the handle that the node exists and has this data.
    pub(super) fn report_existing(&self, czxid: Zxid, written: RequestedData) {
        self.0.change(|inner| {
            inner.change_to(NodeState::Standing { czxid });
            inner.created = czxid;
            inner.write(written);
        });
    }

    pub(super) fn report_written(&self, written: RequestedData) {
        self.0.change(|inner| inner.write(written));
    }

    /// Reports to the handle that a server has refused the data with this number. The node keeps
    /// its previous data.
    pub(super) fn report_refusal(&self, number: u64, error: &RecipeError) {
        self.0.change(|inner| inner.refuse(number, error));
    }

    /// Decides what happens if the node could not be created with the requested data. Returns
    /// `true` if it should be created with its previous data instead. In this case, the caller that
    /// has requested the new data gets the error.
    pub(super) fn falls_back(&self, wanted: &RequestedData, error: &RecipeError) -> bool {
        self.0.change(|inner| {
            let is_news = inner.written.is_some() && wanted.number > inner.settled;
            let falls_back = is_news && !error.is_session_over();
            if falls_back {
                inner.refuse(wanted.number, error);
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
            inner.over = Some(RecipeError::lost(path, NOT_MAINTAINED));
            inner.session = None;
            inner.end_waits();
        });
    }
}

impl NodeStates {
    /// Waits for the next state of the node. Returns `None` once the node is not maintained any
    /// more.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<NodeState> {
        self.next().await
    }
}

impl Stream for NodeStates {
    type Item = NodeState;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<NodeState>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for NodeStates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeStates")
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use futures::FutureExt;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    /// Returns whether a request for other data has succeeded, or `None` if its result is not known
    /// yet.
    fn result(outcome: &mut oneshot::Receiver<Outcome>) -> Option<bool> {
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
        let status = NodeStatus::new(b"first");
        status.report_existing(Zxid(7), status.wanted());
        let (mut passed_over, mut written) = (status.ask(b"second"), status.ask(b"third"));
        let third = status.wanted();
        let mut later = status.ask(b"fourth");
        status.report_written(third);
        assert_eq!([&mut passed_over, &mut written].map(result), [Some(true); 2]);
        assert_eq!(result(&mut later), None);
        let mut last = status.ask(b"fifth");
        status.report_refusal(status.wanted().number, &refusal("a server has refused it"));
        assert_eq!([&mut later, &mut last].map(result), [Some(false); 2]);
        // If the node is created again, it gets its previous data.
        assert_eq!(&status.wanted().data[..], b"third");
        let mut never = status.ask(b"sixth");
        status.end("/node");
        assert_eq!([result(&mut never), result(&mut status.ask(b"seventh"))], [Some(false); 2]);
    }

    #[test]
    fn slow_reader_skips_outdated_node_states() {
        let status = Arc::new(NodeStatus::new(b""));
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
            status.report_existing(Zxid(7), status.wanted());
        }
        assert_eq!(seen(), ["/b", "/c", "2", "stands"]);
        status.report(NodeState::Absent);
        assert_eq!(seen(), ["Absent"]);
    }

    #[test]
    fn states_are_displayed_as_text() {
        let error = refusal("a server has refused it");
        for (state, text) in [
            (NodeState::Absent, "the node is being created".into()),
            (
                NodeState::Occupied { owner: SessionId(0x10a) },
                "session 0x10a owns a node at this path; waiting until that node is deleted".into(),
            ),
            (
                NodeState::Standing { czxid: Zxid(31) },
                "the node exists (created by transaction 0x1f)".into(),
            ),
            (
                NodeState::Interrupted { error: error.clone() },
                format!("cannot create or update the node; retrying: {error}"),
            ),
            (
                NodeState::Resumed { generation: 2 },
                "the node is being created in a new session (generation 2)".into(),
            ),
            (
                NodeState::Failed(error.clone()),
                format!("the node is no longer maintained: {error}"),
            ),
        ] {
            assert_eq!(state.to_string(), text);
        }
    }

    /// Meanwhile, the node is recreated with its previous data.
    #[test]
    fn refused_data_is_not_reported_as_written() {
        let status = NodeStatus::new(b"first");
        status.report_existing(Zxid(7), status.wanted());
        let mut waiting = [status.ask(b"second"), status.ask(b"third")];
        status.report(NodeState::Absent);
        assert!(status.falls_back(&status.wanted(), &refusal("a server has refused it")));
        status.report_existing(Zxid(8), status.wanted());
        assert_eq!(waiting.each_mut().map(result), [Some(false); 2]);
    }

    #[test]
    fn each_refused_request_gets_its_own_error() {
        let status = NodeStatus::new(b"first");
        status.report_existing(Zxid(7), status.wanted());
        let waiting = ["one", "other"].map(|what| {
            let outcome = status.ask(what.as_bytes());
            status.report_refusal(status.wanted().number, &refusal(what));
            outcome
        });
        for (mut outcome, what) in waiting.into_iter().zip(["one", "other"]) {
            let error = outcome.try_recv().unwrap().unwrap_err();
            assert_eq!(error.source().unwrap().to_string(), what);
        }
    }

    #[test]
    fn refused_data_is_replaced_by_the_previous_data() {
        let status = NodeStatus::new(b"first");
        let refused = refusal("a server has refused it");
        assert!(!status.falls_back(&status.wanted(), &refused), "the node has no previous data");
        status.report_existing(Zxid(7), status.wanted());
        let mut second = status.ask(b"second");
        assert!(status.falls_back(&status.wanted(), &refused));
        assert_eq!((result(&mut second), &status.wanted().data[..]), (Some(false), &b"first"[..]));
        assert!(!status.falls_back(&status.wanted(), &refused), "this data is refused, too");
    }
}

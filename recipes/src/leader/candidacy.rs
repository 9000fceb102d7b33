//! `Candidacy`: a candidate that takes part in an election in the background.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use futures::future::FutureExt;
use futures::stream::StreamExt;
use tokio::sync::{Notify, oneshot};
use znode::__private::event_queue::{EventSender, Keep, event_queue};
use znode::__private::{ClientInternals, Mutex, SessionHold, SpendBudget};
use znode::Zxid;

use super::election::Election;
use super::events::{LeaderEvent, LeaderEvents};
use crate::error::LockError;
use crate::guard::validity::Validity;
use crate::guard::{Guard, GuardState, GuardedClient, LostReason};
use crate::lock::acquire::LockQueue;
use crate::lock::wait::{Wait, granted};
use crate::node::candidate_nodes::CandidateNodes;
use crate::support::interruption::Interruption;
use crate::support::runtime::{AbortOnDrop, task_result};
use crate::support::sessions::Sessions;

/// A candidate that takes part in an election in the background; see
/// [`LeaderLatch::join`](crate::LeaderLatch::join).
///
/// If this value is dropped, the candidate [leaves](Self::leave) the election in the background,
/// with [`CloseMode::Silent`]. `leave` needs the value itself, so end a candidacy in an `Arc` by
/// closing its client or supervisor.
///
/// [`LeaderEvents`] shows how to run work while the candidate leads. This example makes a single
/// write:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{CloseMode, LeaderLatch};
///
/// let candidacy = LeaderLatch::new(&client, "/leaders/billing").join();
/// candidacy.until_leader().await?;
/// if let Some(writer) = candidacy.client() {
///     // Takes effect only while this leadership lasts.
///     writer.set_data("/billing/leader", "host-1", znode::Version::ANY).await?;
/// }
/// println!("we lead: {}, epoch {:?}", candidacy.is_leader(), candidacy.epoch());
/// candidacy.leave(CloseMode::Silent).await
/// # }
/// ```
#[must_use = "dropping a candidacy leaves the election"]
pub struct Candidacy {
    /// Dropped before the task, which thereby knows that the application has dropped this handle.
    shared: Arc<Shared>,
    /// An aborted task drops its node or its guard, which deletes the node in the background.
    task: AbortOnDrop<Result<(), LockError>>,
    leave: oneshot::Sender<CloseMode>,
}

/// Says whether the event streams of a candidacy report that the candidate leaves the election.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{CloseMode, LeaderLatch};
///
/// let candidacy = LeaderLatch::new(&client, "/leaders/billing").join();
/// candidacy.leave(CloseMode::NotifyLeader).await?; // reported by `events`
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum CloseMode {
    /// The event streams end, and do not report that the candidate has left.
    #[default]
    Silent,
    /// If the candidate leads, the event streams report [`LeaderEvent::Resigned`] before they end.
    NotifyLeader,
}

/// What the handle and the task share.
struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    leading: Option<Leading>,
    /// Takes the place of the guard while the servers still keep its session: after the end of the
    /// runtime, or for a strict leader after a refused identity.
    session_hold: Option<SessionHold>,
    /// The error that has ended the candidacy.
    error: Option<LockError>,
    has_left: bool,
    listeners: Vec<EventSender<LeaderEvent>>,
}

/// The current leadership of the candidate, which is not known to be lost.
struct Leading {
    /// Knows whether the leadership is still held, which may be newer than the last event. It
    /// belongs to the handle, too, so that the end of the runtime does not release it.
    guard: Arc<Guard>,
    /// The last event of this leadership, if that was `Suspect`.
    last_event: Option<LeaderEvent>,
}

impl Leading {
    fn is_held(&self) -> bool {
        self.guard.validity().state().is_held()
    }
}

impl State {
    /// Returns the guard of the leadership, unless that is certainly lost.
    fn guard(&self) -> Option<&Guard> {
        let guard = &*self.leading.as_ref()?.guard;
        guard.lost_by_now().is_none().then_some(guard)
    }

    /// Ends the leadership and reports its loss, unless this was done before.
    fn depose(&mut self, reason: LostReason) {
        if let Some(leading) = self.leading.take() {
            self.send(&LeaderEvent::Deposed { epoch: leading.guard.token(), reason });
        }
    }

    fn send(&mut self, event: &LeaderEvent) {
        // `send` returns `false` if the stream was dropped.
        self.listeners.retain(|listener| listener.send(event.clone()));
    }
}

impl Shared {
    /// Changes the state of the candidacy and reports the event, while the state is locked. So a
    /// stream that is created at the same time reports the event only once, and reports no end of a
    /// leadership without its beginning.
    fn change(&self, event: Option<&LeaderEvent>, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        if let Some(event) = event {
            state.send(event);
        }
        drop(state);

        self.changed.notify_waiters();
    }

    /// Reports an event that does not change the state.
    fn report(&self, event: &LeaderEvent) {
        self.change(Some(event), |_| {});
    }

    /// Records that the candidate does not take part any more, and ends the streams of events.
    fn end(&self, error: Option<&LockError>) {
        let event = error.cloned().map(LeaderEvent::Failed);
        self.change(event.as_ref(), |state| {
            state.has_left = true;
            state.error = error.cloned();
        });
        self.state.lock().listeners.clear();
    }

    /// Returns a stream of the candidacy's events. The first ones describe the current state.
    fn events(&self) -> LeaderEvents {
        let (sender, events) = event_queue(Keep::Newest, LeaderEvent::Lagged);
        let mut state = self.state.lock();
        // Without a stream, nobody may have asked whether the leadership is overdue.
        let loss = state.leading.as_ref().and_then(|leading| leading.guard.lost_by_now());
        if loss == Some(LostReason::Overdue) {
            state.depose(LostReason::Overdue);
        }

        if let Some(leading) = &state.leading {
            sender.send(LeaderEvent::Elected { epoch: leading.guard.token() });
            if let Some(event) = &leading.last_event {
                sender.send(event.clone());
            }
        }

        match &state.error {
            Some(error) => sender.end_with(LeaderEvent::Failed(error.clone())),
            // Dropping the sender ends the stream.
            None if state.has_left => {}
            None => {
                state.listeners.retain(|listener| !listener.is_closed());
                state.listeners.push(sender);
            }
        }
        drop(state);

        self.changed.notify_waiters();
        LeaderEvents(events)
    }

    /// Waits for the loss of a leadership on behalf of the streams of events. While no stream
    /// exists, this does not make the guard give up early.
    async fn lost_for_listeners(&self, guard: &Guard) -> LostReason {
        let mut lost = guard.lost();
        let mut lost_if_heard = poll_fn(|cx| {
            let has_listener =
                self.state.lock().listeners.iter().any(|listener| !listener.is_closed());
            if has_listener { lost.poll_unpin(cx) } else { Poll::Pending }
        });
        loop {
            tokio::select! {
                biased;
                reason = &mut lost_if_heard => return reason,
                // There may be a new stream.
                () = self.changed.notified() => {}
            }
        }
    }
}

impl Candidacy {
    pub(super) fn new(election: Election) -> Self {
        let shared = Arc::new(Shared { state: Mutex::default(), changed: Notify::new() });
        let (leave, leave_request) = oneshot::channel();
        let runtime = election.sessions().client().runtime().clone();
        let end_on_drop = EndOnDrop(Arc::clone(&shared));
        let task = runtime.spawn_owned(participate(election, end_on_drop, leave_request));
        Self { shared, task, leave }
    }

    /// Returns whether the candidate leads, as far as this client knows. Returns `false` while the
    /// connection is down or has been silent for too long, also if the runtime has not run since.
    /// Use it for a status page, and never in place of
    /// [fencing](znode::manual::locks#a-holder-can-lose-its-lock).
    #[doc(alias = "hasLeadership")]
    pub fn is_leader(&self) -> bool {
        self.shared.state.lock().guard().is_some_and(|guard| guard.validity().state().is_held())
    }

    /// Returns the epoch: the fencing token of the current leadership. Returns `None` if the
    /// candidate certainly does not lead. While the connection is down, the candidate does not know
    /// whether it still leads, and this method still returns the token.
    #[doc(alias = "fencing_token")]
    pub fn epoch(&self) -> Option<Zxid> {
        self.shared.state.lock().guard().map(Guard::token)
    }

    /// Returns a client whose writes take effect only while the current leadership lasts. Returns
    /// `None` if the candidate certainly does not lead.
    ///
    /// Call this method before you read the data that you will change. Otherwise, the client can
    /// belong to a later leadership than your read, and overwrite what another leader has written
    /// in between.
    pub fn client(&self) -> Option<GuardedClient> {
        self.shared.state.lock().guard().map(Guard::client)
    }

    /// Waits until the candidate leads, and returns the fencing token of its leadership. Keep the
    /// `Candidacy` afterwards, because dropping it ends the leadership.
    ///
    /// # Errors
    /// The error that has ended the candidacy; see [`LeaderLatch::lead`](crate::LeaderLatch::lead).
    ///
    /// # Cancel safety
    /// If the future is dropped, the candidate stays in the election.
    #[doc(alias = "await")]
    pub async fn until_leader(&self) -> Result<Zxid, LockError> {
        let error = loop {
            // Enabled before the state is read, so that no change is missed.
            let mut changed = pin!(self.shared.changed.notified());
            changed.as_mut().enable();

            let suspect_leadership = {
                let state = self.shared.state.lock();
                if let Some(error) = &state.error {
                    break error.clone();
                }
                if let Some(leading) = &state.leading
                    && leading.is_held()
                {
                    return Ok(leading.guard.token());
                }
                state.guard().map(|guard| guard.validity().clone())
            };

            match suspect_leadership {
                // If the connection was only silent, any reply confirms the leadership, and no
                // change of the state reports that.
                Some(validity) => tokio::select! {
                    biased;
                    () = changed => {}
                    () = validity.next_reply() => {}
                },
                None => changed.await,
            }
        };
        SpendBudget::default().await;
        Err(error)
    }

    /// Returns a stream of the events of this candidacy. If the candidate already leads, or if an
    /// error has already ended the candidacy, the first events report that.
    ///
    /// While such a stream exists, a leader [gives up
    /// early](znode::manual::strict_locks#what-a-default-guard-promises) in an outage, even if
    /// nobody reads the stream.
    #[doc(alias = "addListener")]
    pub fn events(&self) -> LeaderEvents {
        self.shared.events()
    }

    /// Leaves the election, and waits until a server has confirmed that the candidate's node is
    /// deleted. If the candidate is supervised and its session has ended, this method continues in
    /// the next session, and takes at most one session timeout in total.
    ///
    /// # Errors
    /// - `Client` with a server's refusal, with the end of the session, or with `Timeout`. The node
    ///   is then deleted when the servers end its session;
    /// - the error that had already ended the candidacy, if there is one;
    /// - `LockLost` if the tokio runtime of the client has ended.
    ///
    /// It is not an error if the leadership was already lost.
    ///
    /// # Cancel safety
    /// If the future is dropped, the candidate still leaves: with `mode` if the future was polled,
    /// and otherwise with [`CloseMode::Silent`].
    ///
    /// # Panics
    /// If the background task of the candidacy has panicked.
    #[doc(alias = "close", alias = "resign")]
    pub async fn leave(mut self, mode: CloseMode) -> Result<(), LockError> {
        // The task may already have ended with an error.
        let _ = self.leave.send(mode);
        // Detached, so that the task completes even if this future is dropped.
        self.task.detach();

        // Without a result, the runtime is shutting down.
        task_result(self.task.await).unwrap_or_else(|| Err(LostReason::Closed.into()))
    }
}

impl fmt::Debug for Candidacy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A log line does not make the guard give up early, as `epoch` would.
        let epoch = self.shared.state.lock().leading.as_ref().and_then(|leading| {
            leading.guard.validity().lost_unasked().is_none().then(|| leading.guard.token())
        });
        f.debug_struct("Candidacy").field("epoch", &epoch).finish_non_exhaustive()
    }
}

/// Joins the queue of the election and leads, again and again, until the candidate leaves or a
/// permanent error occurs.
async fn participate(
    election: Election,
    end_on_drop: EndOnDrop,
    mut leave_request: oneshot::Receiver<CloseMode>,
) -> Result<(), LockError> {
    let shared = &*end_on_drop.0;
    let mut interruption = Interruption::new(election.sessions());
    let nodes = CandidateNodes::default();

    let end = loop {
        let queue = election.queue_in(interruption.sessions());
        let acquiring = async {
            election.until_opened(interruption.sessions()).await;
            // Large futures are boxed: they would take up memory for the whole leadership.
            Box::pin(acquire_leadership(&queue, &nodes)).await
        };
        let acquired = tokio::select! {
            biased;
            _ = &mut leave_request => break End::Left(None),
            acquired = acquiring => acquired,
        };

        let guard = match acquired {
            Ok(guard) => Arc::new(guard),
            Err(error) => tokio::select! {
                biased;
                _ = &mut leave_request => break End::Left(None),
                retry = Box::pin(wait_for_retry(&election, &mut interruption, error, shared)) => {
                    match retry {
                        Ok(()) => continue,
                        Err(error) => break End::Failed(error),
                    }
                }
            },
        };
        interruption.reset();

        // After a lost leadership, the candidate joins the queue again.
        if let Some(mode) = lead(&guard, shared, &mut leave_request).await {
            let event = match mode {
                CloseMode::NotifyLeader => Some(LeaderEvent::Resigned { epoch: guard.token() }),
                CloseMode::Silent => None,
            };
            shared.change(event.as_ref(), |state| state.leading = None);
            let guard = Arc::into_inner(guard).expect("the only other owner was just dropped");
            break End::Left(Some(Box::new(guard)));
        }

        tokio::select! {
            biased;
            _ = &mut leave_request => break End::Left(None),
            () = Box::pin(outlast_last_step(guard.validity())) => {}
        }
    };

    let outcome = match end {
        End::Left(guard) => {
            Box::pin(withdraw(&election, interruption.sessions(), &nodes, guard)).await
        }
        End::Failed(error) => {
            log_failure(&election, interruption.sessions(), &error);
            Err(error)
        }
    };
    shared.end(outcome.as_ref().err());
    outcome
}

/// Acquires the election's lock, and records each queue node in `nodes`, so that [`withdraw`] can
/// confirm its deletion.
async fn acquire_leadership(queue: &LockQueue, nodes: &CandidateNodes) -> Result<Guard, LockError> {
    let wait = Wait::UntilAcquired;
    queue.acquire_by(wait, |node| queue.wait_for_turn(nodes.add(node), wait)).await.map(granted)
}

/// Ends the candidacy if its task is dropped with its runtime, even if the task has never run.
struct EndOnDrop(Arc<Shared>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        // If the application has dropped its handle, the streams end without an error.
        let has_handle = Arc::strong_count(&self.0) > 1;
        if has_handle && !self.0.state.lock().has_left {
            self.0.end(Some(&LostReason::Closed.into()));
        }
    }
}

/// Why a candidate stops taking part in its election.
enum End {
    /// The candidate leaves, with its guard if it leads.
    Left(Option<Box<Guard>>),
    Failed(LockError),
}

/// Logs why a candidacy has ended, because an application that only asks whether it leads gets no
/// error. If the session has ended, the client has already logged that.
fn log_failure(election: &Election, sessions: &Sessions, error: &LockError) {
    if !error.is_session_over() {
        tracing::warn!(
            session_id = %sessions.client().session_id(),
            path = election.path(),
            %error,
            "a candidacy has ended, so this candidate will not lead"
        );
    }
}

/// Releases the leadership, if there is one, and confirms that no node of the candidate is left.
async fn withdraw(
    election: &Election,
    sessions: &Sessions,
    nodes: &CandidateNodes,
    guard: Option<Box<Guard>>,
) -> Result<(), LockError> {
    let delete_nodes = |client| nodes.delete(client, election.path());
    let first_attempt = async {
        // A successful release confirms the deletion, and saves the search for the nodes.
        if let Some(guard) = guard
            && guard.release().await.is_ok()
        {
            return Ok(());
        }
        delete_nodes(sessions.client().without_deadline()).await
    };

    let deleted = sessions.clone().delete_in_time(first_attempt, delete_nodes).await;
    deleted.map_err(|error| LockError::client(election.path(), error))
}

/// Reports an interruption of the candidacy, waits until another attempt makes sense, and reports
/// the new session if there is one.
///
/// # Errors
/// `error`, if no other attempt will be made.
async fn wait_for_retry(
    election: &Election,
    interruption: &mut Interruption<LockError>,
    error: LockError,
    shared: &Shared,
) -> Result<(), LockError> {
    let previous_generation = interruption.sessions().generation();
    let session_id = interruption.sessions().client().session_id();
    let report = |error: &LockError| {
        election.log_refusal(session_id, error);
        shared.report(&LeaderEvent::Interrupted { error: error.clone() });
    };
    interruption.recover(error, report).await?;

    let generation = interruption.sessions().generation();
    if generation != previous_generation {
        shared.report(&LeaderEvent::Resumed { generation });
    }
    Ok(())
}

/// Leads until the leadership is lost, and then returns `None`. If the candidate leaves the
/// election before that, returns whether the event streams report it.
async fn lead(
    guard: &Arc<Guard>,
    shared: &Shared,
    leave_request: &mut oneshot::Receiver<CloseMode>,
) -> Option<CloseMode> {
    let epoch = guard.token();
    let mut guard_states = guard.states().unasked();
    let leading = Leading { guard: Arc::clone(guard), last_event: None };
    shared.change(Some(&LeaderEvent::Elected { epoch }), |state| state.leading = Some(leading));

    let mut was_suspect = false;
    loop {
        let guard_state = tokio::select! {
            biased;
            next = guard_states.next() => next.unwrap_or(GuardState::Lost(LostReason::Closed)),
            reason = shared.lost_for_listeners(guard) => GuardState::Lost(reason),
            // The sender is dropped with the handle, which leaves silently.
            mode = &mut *leave_request => return Some(mode.unwrap_or_default()),
        };

        let event = match guard_state {
            GuardState::Held if was_suspect => LeaderEvent::Reassured { epoch },
            // `Elected` has already reported this.
            GuardState::Held => continue,
            GuardState::Suspect { until, .. } => LeaderEvent::Suspect { epoch, until },
            GuardState::Lost(reason) => {
                shared.change(None, |state| {
                    state.session_hold = hold_session_after_loss(guard, reason);
                    state.depose(reason);
                });
                return None;
            }
        };

        was_suspect = guard_state.is_suspect();
        shared.change(None, |state| {
            // A new stream may just have found the leadership overdue, and ended it.
            let Some(leading) = &mut state.leading else { return };
            // A stream that is created later must learn that the leadership is suspect.
            leading.last_event = if was_suspect { Some(event.clone()) } else { None };
            state.send(&event);
        });
    }
}

/// Waits until the node of a lost leadership may be deleted. If the guard has given up early, only
/// its node keeps the next leader from beginning, and the application may be in the middle of a
/// step.
async fn outlast_last_step(validity: &Validity) {
    let Some(until) = validity.last_step_ends() else { return };
    let client = validity.client();

    tokio::select! {
        biased;
        () = client.runtime().sleep_until(until) => {}
        // The stream ends with the session.
        () = client.states().for_each(|_| async {}) => {}
    }
}

/// Returns the value for [`State::session_hold`] after a leadership was lost for this reason.
fn hold_session_after_loss(guard: &Guard, reason: LostReason) -> Option<SessionHold> {
    let needs_hold = match reason {
        LostReason::Closed => true,
        LostReason::AuthFailed => guard.validity().is_strict(),
        _ => false,
    };
    if needs_hold { Some(guard.queue_node().client().hold_session()) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_reader_gets_the_number_of_dropped_events() {
        const REPORTED: u64 = 100_000;

        let shared = Shared { state: Mutex::default(), changed: Notify::new() };
        let mut events = shared.events();
        for generation in 0..REPORTED {
            shared.change(Some(&LeaderEvent::Resumed { generation }), |_| {});
        }
        let mut read = || events.next().now_or_never().flatten();
        let Some(LeaderEvent::Lagged(dropped)) = read() else { panic!("no event was dropped") };
        for expected in dropped..REPORTED {
            let event = read();
            let is_next = matches!(event, Some(LeaderEvent::Resumed { generation })
                if generation == expected);
            assert!(is_next, "{event:?}, expected {expected}");
        }
        assert!(dropped > REPORTED / 2 && read().is_none());
    }
}

//! `Candidacy`: a candidate that takes part in an election in the background.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::stream::StreamExt;
use tokio::sync::{Notify, oneshot};
use znode::event_queue::{EventSender, Keep, event_queue};
use znode::{SessionHold, Zxid};

use super::election::Election;
use super::events::{LeaderEvent, LeaderEvents};
use crate::error::LockError;
use crate::guard::{Guard, GuardState, GuardedClient, LostReason};
use crate::lock::wait::{Wait, granted};
use crate::node::candidate_nodes::CandidateNodes;
use crate::support::interruption::Interruption;
use crate::support::runtime::AbortOnDrop;
use crate::support::sessions::Sessions;

/// A candidate that takes part in an election in the background; see
/// [`LeaderLatch::join`](crate::LeaderLatch::join).
///
/// If this value is dropped, the candidate [leaves](Self::leave) the election in the background,
/// with [`CloseMode::Silent`].
///
/// ```no_run
/// # async fn example(client: znode::Client) {
/// use znode_recipes::{LeaderEvent, LeaderLatch};
///
/// let candidacy = LeaderLatch::new(&client, "/leaders/billing").with_id("host-1").join();
/// let mut events = candidacy.events();
/// while let Some(event) = events.recv().await {
///     match event {
///         LeaderEvent::Elected { epoch, .. } => println!("we lead, epoch {epoch}"),
///         other => println!("{other}"), // leadership lost: the session expired
///     }
/// }
/// # }
/// ```
///
/// The following example uses no events:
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
pub struct Candidacy {
    /// Dropped before the task, which thereby knows that the program has dropped this handle.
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

struct Shared {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    leading: Option<Leading>,
    /// Takes the place of the guard while the servers still keep its session: after the end of the
    /// runtime, or for a strict leader after a refused identity.
    hold: Option<SessionHold>,
    failed: Option<LockError>,
    has_left: bool,
    listeners: Vec<EventSender<LeaderEvent>>,
}

/// The present leadership of the candidate, which is not known to be lost.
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
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state of the candidacy and reports the event, while the state is locked. So a
    /// stream that is created at the same time reports the event only once, and reports no end of a
    /// leadership without its beginning.
    fn change(&self, event: Option<&LeaderEvent>, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        if let Some(event) = event {
            state.listeners.retain(|listener| listener.send(event.clone()));
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Records that the candidate does not take part any more, and ends the streams of events.
    fn end(&self, failed: Option<&LockError>) {
        self.change(failed.cloned().map(LeaderEvent::Failed).as_ref(), |state| {
            state.has_left = true;
            state.failed = failed.cloned();
        });
        self.lock().listeners.clear();
    }

    /// Returns a stream of the candidacy's events. The first ones describe the present state.
    fn events(&self) -> LeaderEvents {
        let (sender, events) = event_queue(Keep::Newest, LeaderEvent::Lagged);
        let mut state = self.lock();
        if let Some(leading) = &state.leading {
            sender.send(LeaderEvent::Elected { epoch: leading.guard.token() });
            if let Some(event) = &leading.last_event {
                sender.send(event.clone());
            }
        }
        match &state.failed {
            Some(failed) => sender.end_with(LeaderEvent::Failed(failed.clone())),
            None if state.has_left => {}
            None => {
                state.listeners.retain(|listener| !listener.is_closed());
                state.listeners.push(sender);
            }
        }
        LeaderEvents(events)
    }
}

impl Candidacy {
    pub(super) fn new(election: Election) -> Self {
        let shared = Arc::new(Shared { state: Mutex::default(), changed: Notify::new() });
        let (leave, left) = oneshot::channel();
        let runtime = election.sessions().client().runtime().clone();
        let task = runtime.spawn_owned(participate(election, EndOnDrop(Arc::clone(&shared)), left));
        Self { shared, task, leave }
    }

    /// Returns whether the candidate leads, as far as this client knows. Returns `false` while the
    /// connection is down or has been silent for too long, also if the runtime has not run since.
    pub fn is_leader(&self) -> bool {
        let state = self.shared.lock();
        state.leading.as_ref().is_some_and(Leading::is_held)
    }

    /// Returns the epoch: the fencing token of the present leadership. Returns `None` if the
    /// candidate certainly does not lead. While the connection is down, the candidate does not know
    /// whether it still leads, and this method still returns the token.
    pub fn epoch(&self) -> Option<Zxid> {
        self.shared.lock().guard().map(Guard::token)
    }

    /// Returns a client whose writes take effect only while the present leadership lasts. Returns
    /// `None` if the candidate certainly does not lead.
    pub fn client(&self) -> Option<GuardedClient> {
        self.shared.lock().guard().map(Guard::client)
    }

    /// Waits until the candidate leads, and returns the token of its leadership.
    ///
    /// # Errors
    /// The error that has ended the candidacy; see [`LeaderLatch::lead`](crate::LeaderLatch::lead).
    ///
    /// # Cancel safety
    /// If the future is dropped, the candidate stays in the election.
    pub async fn until_leader(&self) -> Result<Zxid, LockError> {
        loop {
            let mut changed = pin!(self.shared.changed.notified());
            changed.as_mut().enable();
            let suspect = {
                let state = self.shared.lock();
                if let Some(failed) = &state.failed {
                    return Err(failed.clone());
                }
                if let Some(leading) = state.leading.as_ref().filter(|it| it.is_held()) {
                    return Ok(leading.guard.token());
                }
                state.guard().map(|guard| guard.validity().clone())
            };
            match suspect {
                Some(validity) => tokio::select! {
                    biased;
                    () = changed => {}
                    () = validity.next_answer() => {}
                },
                None => changed.await,
            }
        }
    }

    /// Returns a stream of the events of this candidacy. If the candidate already leads, or if an
    /// error has already ended the candidacy, the first events report that.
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
    pub async fn leave(mut self, mode: CloseMode) -> Result<(), LockError> {
        // The task may already have ended with an error.
        let _ = self.leave.send(mode);
        self.task.detach();
        match self.task.await {
            Ok(left) => left,
            Err(error) => match error.try_into_panic() {
                Ok(payload) => std::panic::resume_unwind(payload),
                // The runtime is shutting down.
                Err(_) => Err(LostReason::Closed.into()),
            },
        }
    }
}

impl fmt::Debug for Candidacy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Candidacy").field("epoch", &self.epoch()).finish_non_exhaustive()
    }
}

/// Joins the queue of the election and leads, again and again, until the candidate leaves or a
/// permanent error occurs.
async fn participate(
    election: Election,
    owner: EndOnDrop,
    mut left: oneshot::Receiver<CloseMode>,
) -> Result<(), LockError> {
    let shared = &*owner.0;
    let mut interruption = Interruption::new(election.sessions());
    let nodes = CandidateNodes::default();
    let end = loop {
        let queue = election.queue_in(interruption.sessions());
        let acquiring = async {
            election.until_opened(interruption.sessions()).await;
            // Large futures are boxed: they would take up memory for the whole leadership.
            Box::pin(queue.acquire_prepared(Wait::UntilAcquired, |node| nodes.add(node)))
                .await
                .map(granted)
        };
        let acquired = tokio::select! {
            biased;
            _ = &mut left => break End::Left(None),
            acquired = acquiring => acquired,
        };
        let guard = match acquired {
            Ok(guard) => Arc::new(guard),
            Err(error) => tokio::select! {
                biased;
                _ = &mut left => break End::Left(None),
                ended = Box::pin(wait_for_retry(&mut interruption, error, shared)) => match ended {
                    Ok(()) => continue,
                    Err(error) => break End::Failed(error),
                },
            },
        };
        interruption.forget();
        if let Some(mode) = lead(&guard, shared, &mut left).await {
            let resigned = LeaderEvent::Resigned { epoch: guard.token() };
            let event = (mode == CloseMode::NotifyLeader).then_some(&resigned);
            shared.change(event, |state| state.leading = None);
            let guard = Arc::into_inner(guard).expect("the only other owner was just dropped");
            break End::Left(Some(Box::new(guard)));
        }
    };
    let outcome = match end {
        End::Left(guard) => {
            Box::pin(withdraw(&election, interruption.sessions(), &nodes, guard)).await
        }
        End::Failed(error) => Err(error),
    };
    shared.end(outcome.as_ref().err());
    outcome
}

/// Ends the candidacy if its task is dropped with its runtime, even if the task has never run.
struct EndOnDrop(Arc<Shared>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        // If the program has dropped its handle, the streams end without an error.
        let has_handle = Arc::strong_count(&self.0) > 1;
        if has_handle && !self.0.lock().has_left {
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

/// Releases the leadership, if there is one, and confirms that no node of the candidate is left.
async fn withdraw(
    election: &Election,
    sessions: &Sessions,
    nodes: &CandidateNodes,
    guard: Option<Box<Guard>>,
) -> Result<(), LockError> {
    let delete = |client| nodes.delete(client, election.path());
    let first = async {
        if let Some(guard) = guard
            && guard.release().await.is_ok()
        {
            return Ok(());
        }
        delete(sessions.client().without_deadline()).await
    };
    let deleted = sessions.clone().delete_in_time(first, delete).await;
    deleted.map_err(|error| LockError::client(election.path(), error))
}

/// Reports an interruption of the candidacy, waits until another attempt makes sense, and reports
/// the new session if there is one.
///
/// # Errors
/// `error`, if no other attempt will be made.
async fn wait_for_retry(
    interruption: &mut Interruption<LockError>,
    error: LockError,
    shared: &Shared,
) -> Result<(), LockError> {
    let last = interruption.sessions().generation();
    let report = |error: &LockError| {
        shared.change(Some(&LeaderEvent::Interrupted { error: error.clone() }), |_| {});
    };
    interruption.end(error, report).await?;
    let generation = interruption.sessions().generation();
    if generation != last {
        shared.change(Some(&LeaderEvent::Resumed { generation }), |_| {});
    }
    Ok(())
}

/// Leads until the leadership is lost, and then returns `None`. If the candidate leaves the
/// election before that, returns whether the event streams report it.
async fn lead(
    guard: &Arc<Guard>,
    shared: &Shared,
    left: &mut oneshot::Receiver<CloseMode>,
) -> Option<CloseMode> {
    let epoch = guard.token();
    let mut states = guard.states();
    let elected = LeaderEvent::Elected { epoch };
    let leading = Leading { guard: Arc::clone(guard), last_event: None };
    shared.change(Some(&elected), |state| state.leading = Some(leading));
    let mut was_suspect = false;
    loop {
        let state = tokio::select! {
            biased;
            state = states.next() => state.unwrap_or(GuardState::Lost(LostReason::Closed)),
            mode = &mut *left => return Some(mode.unwrap_or_default()),
        };
        let event = match state {
            GuardState::Held if was_suspect => LeaderEvent::Reassured { epoch },
            GuardState::Held => continue,
            GuardState::Suspect { until, .. } => LeaderEvent::Suspect { epoch, until },
            GuardState::Lost(reason) => LeaderEvent::Deposed { epoch, reason },
        };
        was_suspect = state.is_suspect();
        shared.change(Some(&event), |shared| {
            if state.is_lost() {
                let is_kept = state == GuardState::Lost(LostReason::Closed)
                    || state == GuardState::Lost(LostReason::AuthFailed)
                        && guard.validity().is_strict();
                shared.hold = is_kept.then(|| guard.queue_node().client().hold_session());
                shared.leading = None;
            } else if let Some(leading) = &mut shared.leading {
                leading.last_event = state.is_suspect().then(|| event.clone());
            }
        });
        if state.is_lost() {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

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

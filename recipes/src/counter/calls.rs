//! The calls that wait to change the node of a handle, and what the next write makes of them.
//!
//! Most calls own the function that computes their data, so the task of the handle runs it. The
//! closure of an `update` may borrow, and stays with its caller. The task sends the data to that
//! caller, which responds with a [`Proposal`]. If the caller is not polled, the task goes on with
//! the next call. A late proposal waits behind the other calls, and holds if the data is still the
//! same. No caller is late while a closure runs: that closure may be its own, or may occupy its
//! thread.

use std::collections::VecDeque;
use std::mem::{self, DropGuard};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::Span;
use znode::Op;

use super::offer::Offer;
use crate::error::RecipeError;
use crate::support::runtime::Runtime;

/// The maximum number of additions in one write. The task computes all of them again after each
/// conflict, without yielding.
const COMBINED_MAX: usize = 1_024;
/// How long the other calls wait until the caller of an `update` is polled.
const POLL_MAX: Duration = Duration::from_millis(20);
/// The longest time between two polls for which a late caller gets more time when it is asked
/// again. A caller that is polled less often counts as not polled.
const POLL_GAP_MAX: Duration = Duration::from_millis(500);

/// What a call makes of some data: the new data, `None` if the node stays as it is, or an error.
pub(super) type Decision = Result<Option<Vec<u8>>, RecipeError>;

/// Decides on the data of the node, which is `None` if the node does not exist.
pub(super) type Function = Box<dyn Fn(Option<&[u8]>) -> Decision + Send + Sync>;

/// The result of a call. `None` if it has left the node as it was.
pub(super) type CallResult = Result<Option<Changed>, RecipeError>;

pub(super) enum Change {
    /// Shares its write with the additions directly before and behind it. The transaction of the
    /// write also has these operations.
    Addition(Function, Vec<Op>),
    /// An addition that a transaction sends itself, with the operations that the task offers.
    Offered(Function, mpsc::UnboundedSender<Offer>),
    Update(Function),
    /// Its data does not depend on the old data, so it can be written without a condition.
    Replacement(Function),
    /// An update whose closure stays with the caller, with its newest result.
    Borrowed(Option<Proposal>),
}

/// What the closure of a caller has decided on the data `before`.
pub(super) struct Proposal {
    pub(super) before: Option<Vec<u8>>,
    pub(super) decision: Decision,
    /// The time from the task's request until the caller was polled.
    pub(super) poll_delay: Duration,
}

/// Counts the runs of the closures of a handle's callers.
#[derive(Debug, Default)]
pub(super) struct ClosureRuns {
    begun: AtomicUsize,
    ended: AtomicUsize,
}

/// The data before and after a change.
#[derive(Debug)]
pub(super) struct Changed {
    /// `None` if the node did not exist.
    pub(super) before: Option<Vec<u8>>,
    pub(super) after: Vec<u8>,
}

pub(super) struct Call {
    /// The caller owns the change, so that a dropped call frees its data at once. During an outage,
    /// the task does not look at the calls.
    pub(super) change: Weak<Change>,
    pub(super) span: Span,
    pub(super) caller: oneshot::Sender<Response>,
}

/// What the task sends to a caller.
pub(super) enum Response {
    Done(CallResult),
    /// The caller has to make a proposal for `data`. It stays the first call if it sends the
    /// proposal to `front` in time. Without `front`, the proposal goes behind the other calls.
    NeedsProposal {
        data: Option<Vec<u8>>,
        front: Option<oneshot::Sender<Box<Call>>>,
        asked_at: Instant,
    },
}

/// What has to be done for the first call.
pub(super) enum Plan {
    Write(Write),
    /// If the data is current, this is the result of the first call.
    Keep(CallResult),
    /// The first call was dropped, or is not polled.
    Skip,
}

/// One transaction, for the first call and those behind it.
pub(super) struct Write {
    /// The change of each call. Never empty.
    pub(super) changes: Vec<Changed>,
    pub(super) route: Route,
}

/// Who sends a write.
pub(super) enum Route {
    /// The task, with these further operations of its calls.
    Task(Vec<Op>),
    /// The transaction that receives an offer from this channel.
    Transaction(mpsc::UnboundedSender<Offer>),
}

/// The calls of a handle, in the order in which they were first polled.
pub(super) struct Calls {
    arrivals: mpsc::UnboundedReceiver<Box<Call>>,
    waiting: VecDeque<Box<Call>>,
    closure_runs: Arc<ClosureRuns>,
    /// How many further callers were asked without waiting for them, after the last one that was
    /// not polled. This doubles, so that a thousand such callers delay the others only ten times.
    skipped: usize,
}

impl Change {
    /// Returns `None` if the caller has to be asked.
    fn decide(&self, data: Option<&[u8]>) -> Option<Decision> {
        match self {
            Self::Addition(decide, _)
            | Self::Offered(decide, _)
            | Self::Update(decide)
            | Self::Replacement(decide) => Some(decide(data)),
            Self::Borrowed(Some(proposal)) if proposal.before.as_deref() == data => {
                Some(proposal.decision.clone())
            }
            Self::Borrowed(_) => None,
        }
    }

    /// Returns how long the other calls wait until the caller is polled. That depends on the
    /// previous proposal, because they would otherwise overtake a busy caller each time.
    fn poll_timeout(&self) -> Duration {
        match *self {
            Self::Borrowed(Some(Proposal { poll_delay, .. })) if poll_delay <= POLL_GAP_MAX => {
                POLL_MAX + 2 * poll_delay
            }
            _ => POLL_MAX,
        }
    }
}

impl ClosureRuns {
    /// Counts a run. Its end is counted when the result is dropped, also after a panic.
    pub(super) fn begin(&self) -> impl Drop {
        self.begun.fetch_add(1, Ordering::SeqCst);
        DropGuard::new(&self.ended, |ended| {
            ended.fetch_add(1, Ordering::SeqCst);
        })
    }

    /// Waits until a whole `period` has passed in which no closure has run.
    async fn idle_for(&self, period: Duration, runtime: &Runtime) {
        loop {
            let ended_before = self.ended.load(Ordering::SeqCst);
            runtime.sleep(period).await;
            if self.begun.load(Ordering::SeqCst) == ended_before {
                return;
            }
        }
    }
}

impl Call {
    /// Returns `None` if the call was dropped.
    pub(super) fn change(&self) -> Option<Arc<Change>> {
        self.change.upgrade()
    }

    fn respond(self, response: Response) {
        drop(self.span);
        // Sending fails only if the call was dropped.
        let _ = self.caller.send(response);
    }

    /// Asks the caller for a proposal. The receiver of `front` must not be dropped unread: a caller
    /// on another thread may already have sent its call there.
    fn ask(
        self,
        data: Option<&[u8]>,
        front: Option<oneshot::Sender<Box<Self>>>,
        asked_at: Instant,
    ) {
        self.respond(Response::NeedsProposal { data: data.map(<[u8]>::to_vec), front, asked_at });
    }
}

impl Calls {
    pub(super) fn new(
        arrivals: mpsc::UnboundedReceiver<Box<Call>>,
        closure_runs: Arc<ClosureRuns>,
    ) -> Self {
        Self { arrivals, waiting: VecDeque::new(), closure_runs, skipped: 0 }
    }

    /// Waits for the first call that was not dropped. Returns `None` if the handle was dropped.
    ///
    /// # Cancel safety
    /// Cancel safe: no call is lost.
    pub(super) async fn wait_for_first(&mut self) -> Option<&Call> {
        while self.waiting.front().is_none_or(|call| call.caller.is_closed()) {
            if self.waiting.is_empty() {
                let call = self.arrivals.recv().await?;
                self.waiting.push_back(call);
            } else {
                // The first call was dropped.
                self.waiting.pop_front();
            }
        }
        self.waiting.front().map(|call| &**call)
    }

    /// Applies the first call to `data`, and with `may_share` all calls that can share its write.
    pub(super) async fn plan(
        &mut self,
        data: Option<&[u8]>,
        may_share: bool,
        runtime: &Runtime,
    ) -> Plan {
        // Additions that have arrived in the meantime can share the write.
        while let Ok(call) = self.arrivals.try_recv() {
            self.waiting.push_back(call);
        }

        loop {
            let Some(change) = self.waiting.front().and_then(|call| call.change()) else {
                return Plan::Skip;
            };

            match change.decide(data) {
                Some(Ok(Some(after))) => {
                    let mut changes = vec![Changed { before: data.map(<[u8]>::to_vec), after }];
                    let route = match &*change {
                        Change::Addition(_, operations) => {
                            let mut operations = operations.clone();
                            if may_share {
                                self.combine(&mut changes, &mut operations);
                            }
                            Route::Task(operations)
                        }
                        Change::Offered(_, offers) => Route::Transaction(offers.clone()),
                        _ => Route::Task(Vec::new()),
                    };
                    return Plan::Write(Write { changes, route });
                }
                Some(Ok(None)) => return Plan::Keep(Ok(None)),
                Some(Err(error)) => return Plan::Keep(Err(error)),
                // The closure is with the caller, and has not seen this data.
                None => match self.ask_first(data, change.poll_timeout(), runtime).await {
                    Some(call) => self.waiting.push_front(call),
                    None => return Plan::Skip,
                },
            }
        }
    }

    /// Waits until the first `count` calls are dropped.
    pub(super) async fn wait_until_dropped(&mut self, count: usize) {
        for call in self.waiting.iter_mut().take(count) {
            call.caller.closed().await;
        }
    }

    /// Ends the first calls, one for each result.
    pub(super) fn finish(&mut self, results: Vec<CallResult>) {
        for (call, result) in self.waiting.drain(..results.len()).zip(results) {
            call.respond(Response::Done(result));
        }
    }

    /// Appends the changes of the additions behind the first one. One that fails, as by an
    /// overflow, ends the list: it is decided when it is the first call, on data that is really
    /// stored.
    fn combine(&mut self, changes: &mut Vec<Changed>, operations: &mut Vec<Op>) {
        while changes.len() < COMBINED_MAX
            && let Some(last) = changes.last()
            && let Some(next) = self.waiting.get(changes.len())
        {
            let Some(change) = next.change() else {
                // The call was dropped. The results must line up with the calls that wait.
                self.waiting.remove(changes.len());
                continue;
            };

            let Change::Addition(add, further) = &*change else { return };
            let Ok(Some(after)) = add(Some(&last.after)) else { return };
            changes.push(Changed { before: Some(last.after.clone()), after });
            operations.extend_from_slice(further);
        }
    }

    /// Removes the first call, and returns it with a proposal for `data` if that comes in time.
    async fn ask_first(
        &mut self,
        data: Option<&[u8]>,
        poll_timeout: Duration,
        runtime: &Runtime,
    ) -> Option<Box<Call>> {
        let first = self.waiting.pop_front()?;
        let (front, mut proposed) = oneshot::channel();
        first.ask(data, Some(front), runtime.now());
        tokio::select! {
            biased;
            call = &mut proposed => {
                self.skipped = 0;
                return call.ok();
            }
            () = self.closure_runs.idle_for(poll_timeout, runtime) => {}
        }

        // The caller is late. Once the channel is closed, its proposal goes behind the other calls.
        proposed.close();

        // Further callers may not be polled either, so ask some of them without waiting.
        self.skipped = self.waiting.len().min(2 * self.skipped + 1);
        let mut to_skip = self.skipped;
        for call in mem::take(&mut self.waiting) {
            if to_skip > 0 && call.change().is_some_and(|change| change.decide(data).is_none()) {
                to_skip -= 1;
                call.ask(data, None, runtime.now());
            } else {
                self.waiting.push_back(call);
            }
        }

        // The proposal may have been sent just before the channel was closed.
        proposed.try_recv().ok()
    }
}

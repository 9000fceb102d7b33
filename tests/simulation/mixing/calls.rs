//! How a process waits. It may park or cancel a call at any await, which puts the promises of
//! polling and cancel safety to the test. It keeps long-lived handles for a random time, or until
//! they have converged in the end.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};
use znode::{Client, Outcome, Zxid};
use znode_recipes::RecipeError;
use znode_testing::Fault;

use super::ground_truth::Committed;
use super::process::Process;
use super::{CALLS_END, POLL, WORK_ENDS};
use crate::SECOND;

/// The longest time for which a call is not polled.
const PARKED_MAX: Duration = Duration::from_secs(1);

/// What a process knows about a change that it has requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Effect {
    /// The call is in flight, was cancelled, or has reported an unknown outcome.
    #[default]
    Unknown,
    Applied,
    /// The request was rejected, or not sent.
    NotApplied,
}

/// Records whether a call of `run` has begun its work.
#[derive(Debug, Default)]
pub(super) struct WorkRecord(AtomicBool);

/// Counts the tasks of all processes that have not finished something yet. Other tasks wait for
/// them before they give up or leave, because that could dissolve a deadlock.
#[derive(Debug, Default)]
pub(super) struct Unfinished(AtomicUsize);

/// Counts a task as [`Unfinished`], until this is dropped.
#[derive(Debug)]
pub(super) struct UnfinishedTask<'a>(&'a Unfinished);

/// Decides for how long a process keeps a long-lived handle, such as a cache or a stream.
#[derive(Debug)]
pub(super) struct HandleScope<'a> {
    process: &'a Process,
    /// The client of the session in which the handle was created.
    pub(super) client: Client,
    pub(super) is_supervised: bool,
    /// When the process drops the handle, unless the final phase has begun by then.
    ends_at: Duration,
    /// The message of the failure if the handle never converges.
    failure_message: &'static str,
    /// Whether the process has had a new session since the ensemble was rebuilt.
    has_new_session: bool,
}

impl Process {
    /// Awaits a call. May park it at one of its first awaits, or drop it and return `None`.
    pub(super) async fn call<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut call = pin!(call);

        if self.sometimes(self.profile.parks && !self.is_ending()) {
            if let Some(output) = self.poll_a_few_times(call.as_mut()).await {
                return Some(output);
            }
            self.run.world.random_pause(PARKED_MAX).await;
        }

        if self.sometimes(self.profile.cancels) {
            return self.poll_a_few_times(call).await;
        }
        Some(call.await)
    }

    /// Polls a call up to six times, and returns its result if that was enough.
    async fn poll_a_few_times<T>(&self, mut call: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let mut polls_left = self.random_below(7);
        poll_fn(|cx| {
            if polls_left == 0 {
                return Poll::Ready(None);
            }
            polls_left -= 1;

            let polled = call.as_mut().poll(cx);
            // Stop either right after the last poll, or only at the next wake-up. In the second
            // case, the reply may have arrived without the call having seen it.
            if polled.is_pending() && polls_left == 0 && self.once_in(2) {
                return Poll::Ready(None);
            }
            polled.map(Some)
        })
        .await
    }
}

impl Effect {
    pub(super) fn of<T>(result: &Result<T, Self>) -> Self {
        match result {
            Ok(_) => Self::Applied,
            Err(effect) => *effect,
        }
    }

    pub(super) fn of_failure(outcome: Outcome) -> Self {
        if outcome == Outcome::Unknown { Self::Unknown } else { Self::NotApplied }
    }

    /// Checks the number of `times` that the servers have applied the change.
    ///
    /// Promise (outcome): a change is applied at most once. It is applied if the call has
    /// succeeded, and not applied if the call has said so.
    #[track_caller]
    pub(super) fn check(self, times: usize, what: &str) {
        assert!(times <= 1, "{what} has taken effect more than once");
        assert!(times == 1 || self != Self::Applied, "{what} has succeeded without an effect");
        assert!(times == 0 || self != Self::NotApplied, "{what} was refused, but has taken effect");
    }
}

impl WorkRecord {
    /// Awaits the work.
    pub(super) async fn track<T>(&self, work: impl Future<Output = T>) -> T {
        self.0.store(true, Ordering::Relaxed);
        work.await
    }

    /// Awaits the call that runs the work.
    ///
    /// Promise (outcome): once the work has begun, each error has an unknown outcome.
    pub(super) async fn check<T, E: Clone + Into<RecipeError>>(
        &self,
        run: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        run.await.inspect_err(|error| {
            let times = usize::from(self.0.load(Ordering::Relaxed));
            Effect::of_failure(error.clone().into().outcome()).check(times, "a call of `run`");
        })
    }
}

impl Unfinished {
    pub(super) fn add(&self) -> UnfinishedTask<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        UnfinishedTask(self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

impl Drop for UnfinishedTask<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl<'a> HandleScope<'a> {
    /// Begins a scope. Half of them last for 1, 2 or 4 seconds, the others until the end.
    pub(super) fn new(process: &'a Process, failure_message: &'static str) -> Self {
        let ends_at = match process.random_below(6) {
            exponent @ 0..3 => WORK_ENDS.min(process.now() + SECOND * (1 << exponent)),
            _ => WORK_ENDS,
        };
        Self {
            process,
            client: process.client(),
            is_supervised: process.profile.is_supervised,
            ends_at,
            failure_message,
            has_new_session: false,
        }
    }

    /// Returns whether the process keeps the handle. In the final phase, it does so until the
    /// handle `has_converged`.
    ///
    /// Promise (watches and caches; progress): each handle converges after the faults.
    pub(super) async fn continues(
        &mut self,
        has_converged: impl FnOnce(&Committed<'_>) -> bool,
    ) -> bool {
        let process = self.process;
        if !process.is_ending() {
            return process.now() < self.ends_at;
        }
        // This fails shortly before the deadline of all calls, whose message says less.
        assert!(process.now() < CALLS_END - 2 * SECOND, "{}", self.failure_message);

        if process.is_current_era() {
            return !process.committed().is_some_and(|committed| has_converged(&committed));
        }
        if !process.run.swarm.ignores_restores {
            // The process is about to be restarted.
            return false;
        }

        // Only a new session has to show the data of a rebuilt ensemble.
        if !self.has_new_session {
            self.has_new_session = true;
            force_new_session(process).await;
        }
        let committed = process.run.truth.committed(Zxid::ZERO);
        !committed.is_some_and(|committed| has_converged(&committed))
    }

    /// Waits until it is time to drop the handle.
    pub(super) async fn until_over(&mut self, has_converged: impl Fn(&Committed<'_>) -> bool) {
        let remaining = self.ends_at.saturating_sub(self.process.now());
        sleep(remaining).await; // virtual: the clock is paused
        while self.continues(&has_converged).await {
            sleep(POLL).await; // virtual: the clock is paused
        }
    }

    /// Returns the next item of a stream, or `None` if the stream has ended or the process drops
    /// it. Some processes are slow readers.
    pub(super) async fn next<S: Stream + Unpin>(
        &mut self,
        stream: &mut S,
        has_converged: impl Fn(&Committed<'_>) -> bool,
    ) -> Option<S::Item> {
        while self.continues(&has_converged).await {
            if self.process.sometimes(!self.process.profile.observes) {
                self.process.work().await;
            }
            match timeout(POLL, stream.next()).await {
                Ok(Some(item)) => return Some(item),
                Ok(None) => {
                    self.check_may_end();
                    return None;
                }
                Err(_) => {}
            }
        }
        None
    }

    /// Checks a handle that has ended by itself.
    ///
    /// Promise (sessions): a plain handle lasts as long as its session, a supervised one for ever.
    pub(super) fn check_may_end(&self) {
        let message = self.failure_message;
        assert!(self.has_lost_session(), "{message}: the handle has ended before its session");
    }

    /// Returns whether the handle has lost its only session.
    pub(super) fn has_lost_session(&self) -> bool {
        !self.is_supervised && self.client.state().is_terminal()
    }

    /// Returns the client of the session that the handle uses now.
    pub(super) fn current_client(&self) -> Client {
        if self.is_supervised { self.process.client() } else { self.client.clone() }
    }
}

/// Expires the session of a process, and waits until its supervisor has opened the next one.
async fn force_new_session(process: &Process) {
    let generation = process.supervisor.generation();
    while process.supervisor.generation() == generation {
        process.run.world.apply(Fault::Expire(process.number)).await;
        _ = timeout(SECOND, process.supervisor.next_session(generation)).await;
    }
}

/// Polls a future once, regardless of tokio's budget, and returns its result if it is ready.
pub(super) fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    unconstrained(future).now_or_never()
}

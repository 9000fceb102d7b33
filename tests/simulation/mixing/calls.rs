//! How a program waits: it may park or cancel a call at any await, and keeps long-lived handles
//! for some time, or until they agree with the servers in the end.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};
use znode::{Client, Outcome};
use znode_testing::Fault;

use super::ground_truth::Committed;
use super::process::Program;
use super::{CALLS_END, POLL, WORK_ENDS};
use crate::SECOND;

/// The longest time for which a call is not polled.
const PARKED_MAX: Duration = Duration::from_secs(1);

/// What a program knows about a change that it has asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Effect {
    /// The call is under way, was cancelled, or has reported an unknown outcome.
    #[default]
    Unknown,
    Done,
    Refused,
}

/// The time for which a program keeps a handle.
#[derive(Debug)]
pub(super) struct Stay<'a> {
    program: &'a Program,
    /// The client of the session in which the handle was made.
    pub(super) client: Client,
    pub(super) is_supervised: bool,
    until: Duration,
    /// The failure if the handle never agrees with the servers.
    failure: &'static str,
    /// Whether the program has had a new session since the ensemble was rebuilt.
    is_renewed: bool,
}

impl Program {
    /// Awaits a call. May park it at one of its first awaits, or drop it and return `None`.
    pub(super) async fn call<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut call = pin!(call);
        if self.sometimes(self.habits.parks && !self.is_ending()) {
            if let Some(output) = self.begin_polling(call.as_mut()).await {
                return Some(output);
            }
            self.run.world.random_pause(PARKED_MAX).await;
        }
        match self.sometimes(self.habits.cancels) {
            true => self.begin_polling(call).await,
            false => Some(call.await),
        }
    }

    /// Polls a call a few times, and returns its result if that was enough.
    async fn begin_polling<T>(&self, mut call: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let mut polls = self.below(7);
        // The polls may end after the call was woken, so its reply may have arrived.
        poll_fn(|cx| match polls.checked_sub(1) {
            None => Poll::Ready(None),
            Some(left) => {
                polls = left;
                let polled = call.as_mut().poll(cx).map(Some);
                let ends_now = polled.is_pending() && left == 0 && self.below(2) == 0;
                if ends_now { Poll::Ready(None) } else { polled }
            }
        })
        .await
    }
}

impl Effect {
    pub(super) fn of<T>(result: &Result<T, Self>) -> Self {
        result.as_ref().err().copied().unwrap_or(Self::Done)
    }

    pub(super) fn of_failure(outcome: Outcome) -> Self {
        if outcome == Outcome::Unknown { Self::Unknown } else { Self::Refused }
    }

    /// Checks how often the servers have made the change.
    #[track_caller]
    pub(super) fn check(self, times: usize, what: &str) {
        assert!(times <= 1, "{what} has taken effect more than once");
        assert!(times == 1 || self != Self::Done, "{what} has succeeded without an effect");
        assert!(times == 0 || self != Self::Refused, "{what} was refused, but has taken effect");
    }
}

impl<'a> Stay<'a> {
    pub(super) fn new(program: &'a Program, failure: &'static str) -> Self {
        let until = match program.below(6) {
            short @ 0..3 => WORK_ENDS.min(program.now() + SECOND * (1 << short)),
            _ => WORK_ENDS,
        };
        let (client, is_supervised) = (program.client(), program.habits.is_supervised);
        Self { program, client, is_supervised, until, failure, is_renewed: false }
    }

    /// Returns whether the program keeps the handle. In the end it does so until `is_settled`.
    pub(super) async fn goes_on(
        &mut self,
        is_settled: impl FnOnce(&Committed<'_>) -> bool,
    ) -> bool {
        let program = self.program;
        if !program.is_ending() {
            return program.now() < self.until;
        }
        assert!(program.now() < CALLS_END - 2 * SECOND, "{}", self.failure);
        if program.is_current() {
            return !program.committed().is_some_and(|committed| is_settled(&committed));
        }
        if !program.run.swarm.ignores_restores {
            return false;
        }
        if !std::mem::replace(&mut self.is_renewed, true) {
            // Only a new session has to show the data of a rebuilt ensemble.
            let generation = program.supervisor.generation();
            while program.supervisor.generation() == generation {
                program.run.world.apply(Fault::Expire(program.number)).await;
                _ = timeout(SECOND, program.supervisor.next_session(generation)).await;
            }
        }
        let committed = program.run.facts.committed(znode::Zxid::ZERO);
        !committed.is_some_and(|committed| is_settled(&committed))
    }

    /// Waits until the program drops the handle.
    pub(super) async fn end(&mut self, is_settled: impl Fn(&Committed<'_>) -> bool) {
        sleep(self.until.saturating_sub(self.program.now())).await; // virtual: the clock is paused
        while self.goes_on(&is_settled).await {
            sleep(POLL).await; // virtual: the clock is paused
        }
    }

    /// Returns the next item of a stream, or `None` if the stream has ended or the program drops
    /// it. Some programs read their streams seldom.
    pub(super) async fn next<S: Stream + Unpin>(
        &mut self,
        stream: &mut S,
        is_settled: impl Fn(&Committed<'_>) -> bool,
    ) -> Option<S::Item> {
        while self.goes_on(&is_settled).await {
            if self.program.sometimes(!self.program.habits.asks) {
                self.program.work_a_step().await;
            }
            match timeout(POLL, stream.next()).await {
                Ok(Some(item)) => return Some(item),
                Ok(None) => return self.check_end(),
                Err(_) => {}
            }
        }
        None
    }

    /// Checks a handle that has ended by itself.
    pub(super) fn check_end<T>(&self) -> Option<T> {
        assert!(self.has_ended(), "{}: the handle has ended before its session", self.failure);
        None
    }

    /// Returns whether the handle has lost its only session.
    pub(super) fn has_ended(&self) -> bool {
        !self.is_supervised && self.client.state().is_terminal()
    }

    /// Returns the client of the session that the handle uses now.
    pub(super) fn session(&self) -> Client {
        if self.is_supervised { self.program.client() } else { self.client.clone() }
    }
}

/// Returns the result of a future that does not have to wait.
pub(super) fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    unconstrained(future).now_or_never()
}

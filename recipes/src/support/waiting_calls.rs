//! The calls of a supervised handle that wait for a session, and begin in the order of their
//! arrival.
//!
//! The first caller that finds a session begins all of them. So the order does not depend on which
//! task is woken first, and no call waits for a future that is not polled.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;
use tracing::{Instrument, Span};
use znode::__private::Mutex;

/// The waiting calls of a handle whose state in a session is a `T`.
pub(super) struct WaitingCalls<T>(Mutex<Calls<T>>);

/// A call that waits. Dropping it cancels the call, whether or not it has begun.
pub(super) struct WaitingCall<'a, T, R> {
    calls: &'a WaitingCalls<T>,
    ticket: u64,
    begun: oneshot::Receiver<BoxFuture<'static, R>>,
}

struct Calls<T> {
    by_ticket: BTreeMap<u64, Begin<T>>,
    next_ticket: u64,
}

/// Polls a call for the first time, and returns its future to the caller.
type Begin<T> = Box<dyn FnOnce(Arc<T>) + Send>;

impl<T> WaitingCalls<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Calls { by_ticket: BTreeMap::new(), next_ticket: 0 }))
    }

    /// Appends a call. Its future must take its place in the session's order in its first poll.
    pub(super) fn push<R, F>(
        &self,
        call: impl FnOnce(Arc<T>) -> F + Send + 'static,
    ) -> WaitingCall<'_, T, R>
    where
        T: 'static,
        R: Send + 'static,
        F: Future<Output = R> + Send + 'static,
    {
        let (caller, begun) = oneshot::channel();
        let span = Span::current();
        let begin = move |state| {
            let mut running = call(state).instrument(span).boxed();
            // The budget belongs to another caller's task, and must not delay the first step.
            if let Some(output) = unconstrained(&mut running).now_or_never() {
                running = ready(output).boxed();
            }
            // The receiver exists as long as the call is in the list.
            let _ = caller.send(running);
        };

        let mut calls = self.0.lock();
        let ticket = calls.next_ticket;
        calls.next_ticket += 1;
        calls.by_ticket.insert(ticket, Box::new(begin));
        WaitingCall { calls: self, ticket, begun }
    }

    /// Begins all calls with `state`. The lock makes new calls on other threads wait for that.
    pub(super) fn begin_all(&self, state: &Arc<T>) {
        let mut calls = self.0.lock();
        while let Some((_, begin)) = calls.by_ticket.pop_first() {
            begin(Arc::clone(state));
        }
    }

    fn remove(&self, ticket: u64) {
        self.0.lock().by_ticket.remove(&ticket);
    }
}

impl<T, R> WaitingCall<'_, T, R> {
    /// Ends the wait. Returns the rest of the call, or `None` if it has not begun and never will.
    pub(super) fn into_begun(mut self) -> Option<BoxFuture<'static, R>> {
        self.calls.remove(self.ticket);
        self.begun.try_recv().ok()
    }
}

impl<T, R> Drop for WaitingCall<'_, T, R> {
    fn drop(&mut self) {
        self.calls.remove(self.ticket);
    }
}

//! The time until which a caller waits for an answer. It is measured by tokio's clock, which tests
//! can pause.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

use super::own_thread::OwnThread;
use super::runtime::{Runtime, enter_for_timer};

/// The time until which a caller waits for an answer, with a timer that is created when the caller
/// begins to wait.
#[derive(Debug, Default)]
pub(crate) struct Deadline {
    /// `None` if there is no limit, or if it is too long for the clock.
    at: Option<Instant>,
    sleep: Option<Pin<Box<Sleep>>>,
    /// The client's own thread, which runs the timer.
    thread: Option<Arc<OwnThread>>,
}

impl Deadline {
    /// Creates the deadline of a request. Returns `None` if there is no limit, and nothing to
    /// remember for a limit that is set later.
    #[inline]
    pub(crate) fn new(runtime: &Runtime, timeout: Option<Duration>) -> Option<Self> {
        if timeout.is_none() && runtime.thread.is_none() {
            return None;
        }
        Some(Self { at: timeout.and_then(after), sleep: None, thread: runtime.thread.clone() })
    }

    /// Makes the deadline pass after `timeout`, from now.
    pub(crate) fn set(&mut self, timeout: Duration) {
        self.at = after(timeout);
        self.sleep = None;
    }

    /// Returns `Ready` once the deadline has passed. Also if there can be no timer, because the
    /// caller must not wait longer than it has allowed.
    pub(crate) fn poll_passed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(at) = self.at else { return Poll::Pending };
        let sleep = match &mut self.sleep {
            Some(sleep) => sleep,
            None => match enter_for_timer(self.thread.as_deref()) {
                Ok(_entered) => self.sleep.insert(Box::pin(tokio::time::sleep_until(at))),
                Err(_) => return Poll::Ready(()),
            },
        };
        sleep.as_mut().poll(cx)
    }
}

#[expect(clippy::disallowed_methods, reason = "this is a part of the shell")]
fn after(timeout: Duration) -> Option<Instant> {
    Instant::now().checked_add(timeout)
}

//! The clocks that all recipes use, and their tasks. Tasks, timers and the time come from the
//! [`Runtime`] of the client, so that a recipe works on any thread. A simulation replaces the wall
//! clock.

use std::future::pending;
use std::panic::resume_unwind;
use std::time::UNIX_EPOCH;

use tokio::task::JoinError;
use tokio::time::Instant;
pub(crate) use znode::__private::task::{AbortOnDrop, Runtime, wall_clock};

/// Returns the time of the caller's clock, for messages that are formatted without a client. It may
/// differ from [`Runtime::now`], so no decision or timer may use it.
#[expect(clippy::disallowed_methods, reason = "only this module reads the clock")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the time of the wall clock in milliseconds since 1970. This clock can be changed at any
/// time, so use it only for times that other clients read.
pub(crate) fn wall_clock_ms() -> i64 {
    let since_epoch = wall_clock().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX)
}

/// Waits until `deadline`, or forever if there is none.
pub(crate) async fn sleep_until(runtime: &Runtime, deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => runtime.sleep_until(deadline).await,
        None => pending().await,
    }
}

/// Returns the result of a task that has ended, or `None` if the task was aborted or its runtime
/// has stopped.
///
/// # Panics
/// Panics with the same payload if the task has panicked.
pub(crate) fn task_result<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined {
        Ok(output) => Some(output),
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => None,
    }
}

/// Lets the tasks run that are ready now. It needs no particular runtime.
pub(crate) async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|cx| {
        if std::mem::replace(&mut has_yielded, true) {
            return std::task::Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        std::task::Poll::Pending
    })
    .await;
}

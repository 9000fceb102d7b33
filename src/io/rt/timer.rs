//! A timer that follows the clock of a client, and can be polled on any thread at any time.
//!
//! A timer of tokio panics if it is polled after its runtime has stopped, and never fires while its
//! runtime is idle or blocked. So it is polled directly only while
//! [that is safe](Runtime::with_timers), which is the usual case. Other callers wait for a task in
//! the client's runtime, and for a thread that all clients share.

use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Once, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::own_thread::OwnThread;
use super::runtime::Runtime;

/// A future that resolves at an instant of the client's clock.
#[must_use = "futures do nothing unless awaited"]
pub(crate) struct Timer {
    runtime: Runtime,
    state: State,
}

enum State {
    Never,
    Unpolled(Instant),
    /// The caller polls a timer of the client's runtime.
    Direct(Pin<Box<Sleep>>),
    /// The caller waits in [`wait_indirectly`].
    Indirect(Pin<Box<dyn Future<Output = ()> + Send + Sync>>),
    Elapsed,
}

impl Timer {
    pub(crate) fn at(runtime: &Runtime, at: Instant) -> Self {
        Self { runtime: runtime.clone(), state: State::Unpolled(at) }
    }

    /// Returns a timer that fires after `duration`. Without one, it waits until it is reset.
    #[inline]
    pub(crate) fn after(runtime: &Runtime, duration: Option<Duration>) -> Self {
        let mut timer = Self { runtime: runtime.clone(), state: State::Never };
        if let Some(duration) = duration {
            timer.reset(duration);
        }
        timer
    }

    /// Makes the timer fire after `duration` from now, or never if that is too long for the clock.
    pub(crate) fn reset(&mut self, duration: Duration) {
        self.state = match self.runtime.now().checked_add(duration) {
            Some(deadline) => State::Unpolled(deadline),
            None => State::Never,
        };
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { runtime, state } = &mut *self;
        loop {
            *state = match state {
                State::Never => return Poll::Pending,
                State::Unpolled(at) => {
                    // A `Sleep` belongs to the runtime in which it is created.
                    let _entered = runtime.enter();
                    State::Direct(Box::pin(sleep_until(*at)))
                }
                // A runtime that stops wakes the callers of all its timers.
                State::Direct(timer) => match runtime.with_timers(|| timer.as_mut().poll(cx)) {
                    Some(polled) => return polled,
                    None => {
                        let waiting = wait_indirectly(runtime.clone(), timer.deadline());
                        State::Indirect(Box::pin(waiting))
                    }
                },
                State::Indirect(waiting) => {
                    ready!(waiting.as_mut().poll(cx));
                    State::Elapsed
                }
                State::Elapsed => return Poll::Ready(()),
            };
        }
    }
}

/// Waits until `deadline`, without polling a timer of the client's runtime.
async fn wait_indirectly(runtime: Runtime, deadline: Instant) {
    let time_left = || deadline.saturating_duration_since(runtime.now());

    // Only a task notices that a paused clock has advanced.
    let mut task = runtime.spawn_owned(async move { sleep_until(deadline).await });
    // The task does not run while its runtime is idle or blocked.
    let on_shared_thread = async {
        // Time may be left after a sleep if the runtime's clock is paused.
        while sleep_in_real_time(time_left()).await {
            if time_left().is_zero() {
                return;
            }
        }
        // Without the thread, only the task ends the wait. A timer that fired early would skip a
        // backoff, or the delay of a lock.
        pending::<()>().await;
    };

    let has_runtime_stopped = tokio::select! {
        biased;
        ended = &mut task => ended.is_err(),
        () = on_shared_thread, if !runtime.is_current() => false,
    };
    // The session has ended with its runtime, so it is harmless if this returns at once.
    if has_runtime_stopped {
        sleep_in_real_time(time_left()).await;
    }
}

/// Waits on the thread that all clients share. Returns `false` at once if the operating system
/// refuses to start it.
async fn sleep_in_real_time(duration: Duration) -> bool {
    static SHARED: OnceLock<Arc<OwnThread>> = OnceLock::new();
    static WARNING: Once = Once::new();

    let thread = match SHARED.get() {
        Some(thread) => thread,
        None => match OwnThread::start("znode-timers") {
            // If another caller was faster, this thread is dropped, and ends.
            Ok(thread) => SHARED.get_or_init(|| thread),
            Err(error) => {
                let message = "cannot start a thread for timers; timeouts pass only while the \
                               client's tokio runtime runs";
                WARNING.call_once(|| tracing::warn!(%error, "{message}"));
                return false;
            }
        },
    };

    let timer = {
        let _entered = thread.handle.enter();
        sleep(duration)
    };
    timer.await;
    true
}

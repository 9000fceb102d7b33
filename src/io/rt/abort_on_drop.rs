//! Tasks that end with their owner, such as the task of a cache.
//!
//! tokio drops an aborted task later, on the thread of its runtime. On a client's own thread, the
//! task's clients could then outlive the application's last handle, whose drop would not know that
//! it is the last one. So there, the caller that aborts a task also drops its future.
//!
//! The future and the result of a task can own nodes. So from the drop of the handle until both are
//! dropped, the task counts as a [`Cleanup`].

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Condvar, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll};
use std::{fmt, mem};

use futures::future::{BoxFuture, FutureExt};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError, JoinHandle};

use super::own_thread::OwnThread;
use super::task::boxed_task;
use crate::io::shared::cleanups::{Cleanup, Cleanups};
use crate::io::shared::last_step::WAIT_MAX;
use crate::types::mutex::Mutex;

/// The handle of a task, which resolves to the task's result. Dropping it aborts the task.
#[must_use = "dropping it aborts the task"]
pub struct AbortOnDrop<T> {
    handle: JoinHandle<Output<T>>,
    /// The future of a task on a client's own thread.
    slot: Option<OnThread<T>>,
    remains: Weak<Remains>,
    is_detached: bool,
}

type OnThread<T> = (Arc<Slot<Output<T>>>, Arc<OwnThread>);

/// The result of a task, and what has to be dropped after it.
type Output<T> = (T, Arc<Remains>);

/// Exists as long as the future of a task or its result.
struct Remains {
    cleanups: Arc<Cleanups>,
    /// Set when the handle is dropped.
    cleanup: OnceLock<Cleanup>,
}

/// Holds the future of a task between its polls.
struct Slot<T> {
    state: Mutex<State<T>>,
    poll_ended: Condvar,
}

enum State<T> {
    Idle(BoxFuture<'static, T>),
    /// The task has taken the future out of the slot to poll it.
    Polling,
    /// The future has completed or panicked, or was aborted.
    Ended,
}

impl<T: Send + 'static> AbortOnDrop<T> {
    pub(in crate::io) fn spawn(
        runtime: &Handle,
        thread: Option<&Arc<OwnThread>>,
        cleanups: &Arc<Cleanups>,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        let owned = Arc::new(Remains { cleanups: Arc::clone(cleanups), cleanup: OnceLock::new() });
        let remains = Arc::downgrade(&owned);
        // `map` drops its future before its closure.
        let task = boxed_task(task.map(move |output| (output, owned)));

        let Some(thread) = thread else {
            return Self { handle: runtime.spawn(task), slot: None, remains, is_detached: false };
        };

        let state = Mutex::new(State::Idle(task));
        let slot = Arc::new(Slot { state, poll_ended: Condvar::new() });
        let task_slot = Arc::clone(&slot);
        let task: BoxFuture<'static, Output<T>> = Box::pin(poll_fn(move |cx| task_slot.poll(cx)));

        Self {
            handle: runtime.spawn(task),
            slot: Some((slot, Arc::clone(thread))),
            remains,
            is_detached: false,
        }
    }
}

impl<T> AbortOnDrop<T> {
    /// Aborts the task. Its result is then an error, unless it had ended before.
    pub fn abort(&self) {
        self.handle.abort();
        let Some((slot, thread)) = &self.slot else { return };

        let mut state = slot.state.lock();
        // A task never blocks, so a poll ends soon. The timeout is for a task that is late because
        // a function of the user blocks it.
        if !thread.is_current() {
            let is_polling = |state: &mut State<_>| matches!(state, State::Polling);
            let waited = slot.poll_ended.wait_timeout_while(state, WAIT_MAX, is_polling);
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }

        let future = mem::replace(&mut *state, State::Ended);
        // Dropping the future can run any code, so the lock is released first.
        drop(state);
        drop(future);
    }

    /// Lets the task continue if this handle is dropped.
    pub fn detach(&mut self) {
        self.is_detached = true;
    }

    /// Returns a handle that can abort the task, which then ends a moment later.
    pub fn abort_handle(&self) -> AbortHandle {
        self.handle.abort_handle()
    }
}

impl<T> Future for AbortOnDrop<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.handle).poll(cx).map_ok(|(output, _)| output)
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        if let Some(remains) = self.remains.upgrade() {
            remains.cleanup.get_or_init(|| remains.cleanups.begin());
        }

        if !self.is_detached {
            self.abort();
        }
    }
}

impl<T> fmt::Debug for AbortOnDrop<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AbortOnDrop").finish_non_exhaustive()
    }
}

impl<T> Slot<T> {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<T> {
        // The guard ends the poll, also after a panic.
        let mut next_state = mem::DropGuard::new(State::Ended, |mut next_state| {
            mem::swap(&mut *self.state.lock(), &mut next_state);
            self.poll_ended.notify_all();
        });
        let state = mem::replace(&mut *self.state.lock(), State::Polling);
        // Without a future, the task was aborted, and tokio ends it after this poll.
        let State::Idle(mut future) = state else { return Poll::Pending };

        let polled = future.as_mut().poll(cx);
        if polled.is_pending() {
            *next_state = State::Idle(future);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use crate::io::rt::runtime::Runtime;

    /// Reports, when it is dropped, whether a cleanup runs.
    struct Probe(Runtime, Option<oneshot::Sender<bool>>);

    impl Drop for Probe {
        fn drop(&mut self) {
            self.1.take().unwrap().send(!self.0.cleanups().is_empty()).unwrap();
        }
    }

    #[tokio::test]
    async fn task_is_a_cleanup_from_the_drop_of_its_handle_until_its_values_are_dropped() {
        for is_detached in [false, true] {
            let runtime = Runtime::new(false).unwrap();
            let (sender, was_cleanup) = oneshot::channel();
            let probe = Probe(runtime.clone(), Some(sender));
            let mut task = runtime.spawn_owned(async move {
                if !is_detached {
                    pending::<()>().await;
                }
                probe
            });
            if is_detached {
                task.detach();
            }
            assert!(runtime.cleanups().is_empty());

            drop(task);

            assert!(was_cleanup.await.unwrap());
            runtime.cleanups().until_ended().await;
        }
    }
}

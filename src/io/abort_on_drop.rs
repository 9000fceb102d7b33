//! Tasks that end with their owner, such as the task of a cache.
//!
//! tokio drops an aborted task later, on the thread of its runtime. On a client's own thread, the
//! task's clients could then outlive the application's last handle, whose drop would not know that
//! it is the last one. So there, the caller that aborts a task also drops its future.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::{fmt, mem};

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError, JoinHandle};

use super::last_step::WAIT_MAX;
use super::own_thread::OwnThread;

/// The handle of a task, which resolves to the task's result. Dropping it aborts the task.
#[must_use = "dropping it aborts the task"]
pub struct AbortOnDrop<T> {
    handle: JoinHandle<T>,
    /// The future of a task on a client's own thread.
    slot: Option<(Arc<Slot<T>>, Arc<OwnThread>)>,
    is_detached: bool,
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

/// Ends a poll when it is dropped, also after a panic.
struct PollGuard<'a, T> {
    slot: &'a Slot<T>,
    /// The state of the slot after the poll.
    next_state: State<T>,
}

impl<T: Send + 'static> AbortOnDrop<T> {
    pub(super) fn spawn(
        runtime: &Handle,
        thread: Option<&Arc<OwnThread>>,
        task: BoxFuture<'static, T>,
    ) -> Self {
        let Some(thread) = thread else {
            return Self { handle: runtime.spawn(task), slot: None, is_detached: false };
        };

        let state = Mutex::new(State::Idle(task));
        let slot = Arc::new(Slot { state, poll_ended: Condvar::new() });
        let task_slot = Arc::clone(&slot);
        let task: BoxFuture<'static, T> = Box::pin(poll_fn(move |cx| task_slot.poll(cx)));

        Self {
            handle: runtime.spawn(task),
            slot: Some((slot, Arc::clone(thread))),
            is_detached: false,
        }
    }
}

impl<T> AbortOnDrop<T> {
    /// Aborts the task. Its result is then an error, unless it had ended before.
    pub fn abort(&self) {
        self.handle.abort();
        let Some((slot, thread)) = &self.slot else { return };

        let mut state = slot.lock();
        // A task never blocks, so a poll ends soon. The timeout is for a task that is late because
        // a function of the user blocks it.
        if !thread.is_current() {
            let is_polling = |state: &mut State<T>| matches!(state, State::Polling);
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
        Pin::new(&mut self.handle).poll(cx)
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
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
        let mut guard = PollGuard { slot: self, next_state: State::Ended };
        let state = mem::replace(&mut *self.lock(), State::Polling);
        // Without a future, the task was aborted, and tokio ends it after this poll.
        let State::Idle(mut future) = state else { return Poll::Pending };

        let polled = future.as_mut().poll(cx);
        if polled.is_pending() {
            guard.next_state = State::Idle(future);
        }
        polled
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Drop for PollGuard<'_, T> {
    fn drop(&mut self) {
        mem::swap(&mut *self.slot.lock(), &mut self.next_state);
        self.slot.poll_ended.notify_all();
    }
}

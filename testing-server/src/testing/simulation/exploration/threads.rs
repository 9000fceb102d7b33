//! Notices that a program awaits another thread, for which virtual time does not wait.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};

use tokio::runtime::{self, Handle};

/// Observes which threads wake the programs of one run.
#[derive(Debug, Default)]
pub(super) struct ThreadDetector {
    has_woken: Arc<AtomicBool>,
}

/// Checks the calling thread, and wakes a task.
struct CheckingWaker {
    task: Waker,
    thread: ThreadId,
    runtime: runtime::Id,
    has_woken: Arc<AtomicBool>,
}

impl ThreadDetector {
    /// Returns whether a thread outside of the simulation has woken an observed future.
    pub(super) fn has_woken_a_program(&self) -> bool {
        self.has_woken.load(Relaxed)
    }

    /// Polls the future of a program. The result must stay in one task.
    pub(super) async fn observe<F: Future + Unpin>(&self, mut future: F) -> F::Output {
        // One waker serves all polls, because a paused program recognizes its tasks by their
        // wakers.
        let mut waker = None;
        poll_fn(|context| {
            let waker = waker.get_or_insert_with(|| self.wrap(context.waker()));
            Pin::new(&mut future).poll(&mut Context::from_waker(waker))
        })
        .await
    }

    fn wrap(&self, task: &Waker) -> Waker {
        Waker::from(Arc::new(CheckingWaker {
            task: task.clone(),
            thread: thread::current().id(),
            runtime: Handle::current().id(),
            has_woken: Arc::clone(&self.has_woken),
        }))
    }
}

impl CheckingWaker {
    /// The threads of `spawn_blocking` belong to the simulation: tokio stops the clock for them.
    fn is_in_simulation(&self) -> bool {
        thread::current().id() == self.thread
            || Handle::try_current().is_ok_and(|handle| handle.id() == self.runtime)
    }
}

impl Wake for CheckingWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_in_simulation() {
            self.has_woken.store(true, Relaxed);
        }
        self.task.wake_by_ref();
    }
}

//! A future that several callers await, and that none of them needs another one to poll.
//!
//! The `Shared` of the `futures` crate returns `Pending` while another thread polls it. If the
//! result has just arrived, it relies on that thread to poll again, which a dropped call never
//! does. Here, a poll waits for the end of the other one, and then looks for itself.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt, Shared, WeakShared};
use znode::__private::Mutex;

/// All clones resolve with the same output. The work is dropped with the last of them.
#[derive(Debug, Clone)]
pub(crate) struct SharedFuture<T> {
    work: Shared<BoxFuture<'static, T>>,
    poll_lock: Arc<Mutex<()>>,
}

/// A handle that does not keep the work alive.
#[derive(Debug)]
pub(crate) struct WeakFuture<T> {
    work: WeakShared<BoxFuture<'static, T>>,
    poll_lock: Arc<Mutex<()>>,
}

impl<T: Clone> SharedFuture<T> {
    pub(crate) fn new(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self { work: work.boxed().shared(), poll_lock: Arc::default() }
    }

    /// Returns `None` if this clone has resolved.
    pub(crate) fn downgrade(&self) -> Option<WeakFuture<T>> {
        Some(WeakFuture { work: self.work.downgrade()?, poll_lock: Arc::clone(&self.poll_lock) })
    }
}

impl<T> WeakFuture<T> {
    /// Returns `None` if all clones have resolved or were dropped.
    pub(crate) fn upgrade(&self) -> Option<SharedFuture<T>> {
        Some(SharedFuture { work: self.work.upgrade()?, poll_lock: Arc::clone(&self.poll_lock) })
    }
}

impl<T: Clone> Future for SharedFuture<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        let Self { work, poll_lock } = self.get_mut();
        let _guard = poll_lock.lock();
        work.poll_unpin(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn caller_gets_the_result_that_arrives_during_the_last_poll_of_another() {
        let (arrive, arrived) = mpsc::channel();
        let (finish, finished) = mpsc::channel::<()>();
        let mut arrive = Some(arrive);
        let dropped = SharedFuture::new(poll_fn(move |cx| {
            let Some(arrive) = arrive.take() else { return Poll::Ready(7) };
            cx.waker().wake_by_ref();
            arrive.send(()).unwrap();
            // This times out, because the other caller waits for the end of this poll.
            let _ = finished.recv_timeout(Duration::from_millis(50));
            Poll::Pending
        }));
        let kept = dropped.downgrade().unwrap().upgrade().unwrap();

        std::thread::scope(|scope| {
            scope.spawn(|| dropped.now_or_never());
            arrived.recv().unwrap();
            assert_eq!(kept.now_or_never(), Some(7));
            drop(finish);
        });
    }
}

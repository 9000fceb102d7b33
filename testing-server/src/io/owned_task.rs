//! [`OwnedTask`]: a task whose sockets are closed at the moment at which its owner is dropped.
//!
//! A task that tokio aborts keeps its sockets until its runtime runs again. A test that drops a
//! server and starts another one on the same port would find the port in use.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::{fmt, io, thread};

use tokio::runtime::{Builder, Handle};

/// Owns the future of a task. Dropping this value drops the future. If another thread is polling
/// the future, that poll completes first.
pub(crate) struct OwnedTask(Arc<Mutex<Option<Work>>>);

/// A future that has not ended.
struct Work {
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Wakes the task that polls the future.
    waker: Waker,
}

impl OwnedTask {
    /// Runs the future that `make` returns, in the caller's runtime. Starts a thread for it instead
    /// if `own_thread` is set, or if the caller has no runtime. `make` can register sockets.
    ///
    /// # Errors
    /// The error of `make`, or the operating system refuses to start the thread.
    pub(crate) fn spawn<F: Future<Output = ()> + Send + 'static>(
        own_thread: bool,
        make: impl FnOnce() -> io::Result<F>,
    ) -> io::Result<Self> {
        if !own_thread && Handle::try_current().is_ok() {
            let (owner, task) = Self::new(make()?);
            tokio::spawn(task);
            return Ok(owner);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let entered = runtime.enter();
        let (owner, task) = Self::new(make()?);
        drop(entered);
        thread::Builder::new()
            .name("znode-testing".to_owned())
            .spawn(move || runtime.block_on(task))?;
        Ok(owner)
    }

    /// Returns the owner of a future, and the task to spawn. The task completes when the future has
    /// completed or was dropped. Dropping the task also drops the future.
    pub(crate) fn new(
        future: impl Future<Output = ()> + Send + 'static,
    ) -> (Self, Pin<Box<dyn Future<Output = ()> + Send>>) {
        let work = Work { future: Box::pin(future), waker: Waker::noop().clone() };
        let work = Arc::new(Mutex::new(Some(work)));
        let task = Self(Arc::clone(&work));
        (Self(work), Box::pin(poll_fn(move |context| task.poll(context))))
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut work = self.lock();
        if let Some(Work { future, waker }) = &mut *work
            && future.as_mut().poll(context).is_pending()
        {
            waker.clone_from(context.waker());
            return Poll::Pending;
        }
        *work = None;
        Poll::Ready(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<Work>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        let mut work = self.lock();
        let Some(Work { future, waker }) = work.take() else { return };
        // The runtime may drop the task at the same time. Under the lock, neither of the two
        // returns before the sockets are closed.
        drop(future);
        drop(work);
        waker.wake();
    }
}

impl fmt::Debug for OwnedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnedTask").finish_non_exhaustive()
    }
}

//! Runs work that other clients wait for in a task, because the caller's future might not be
//! polled.
//!
//! Unlike an aborted task, this work is dropped together with its owner. So the deletions of its
//! nodes precede the owner's next request. If another thread is polling the work, the drop waits
//! for the end of that poll.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use tracing::Instrument;
use znode::__private::Mutex;

use super::runtime::{AbortOnDrop, Runtime, task_result};

/// A task that serves a handle. Its work is dropped with this value, or when the runtime ends.
pub(crate) struct ScopedTask {
    _owner: Owner<()>,
    _task: AbortOnDrop<()>,
}

impl ScopedTask {
    pub(crate) fn spawn(
        runtime: &Runtime,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let slot = Slot::new(work);
        // The task is an owner, too, so that the end of the runtime drops the work.
        let task = runtime.spawn_owned(Owner(slot.share()).run());
        Self { _owner: Owner(slot), _task: task }
    }
}

impl fmt::Debug for ScopedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScopedTask").finish_non_exhaustive()
    }
}

/// Awaits `work`, which continues while the returned future is not polled.
///
/// Otherwise it behaves like `work`: the first poll sends its first requests, and a drop drops it
/// at once. So the requests of both keep their place in the session's order.
pub(crate) fn in_task<F>(runtime: &Runtime, work: F) -> impl Future<Output = F::Output> + use<F>
where
    F: Future<Output: Send> + Send + 'static,
{
    run(runtime.clone(), Owner(Slot::new(work.in_current_span())))
}

async fn run<T: Send + 'static>(runtime: Runtime, owner: Owner<T>) -> T {
    // The caller makes the first poll, so that the first requests are queued in its order.
    if let Poll::Ready(output) = poll_fn(|cx| Poll::Ready(owner.0.poll(cx))).await {
        return output;
    }

    let slot = owner.0.share();
    let task = runtime.spawn_owned(poll_fn(move |cx| slot.poll(cx)));
    match task_result(task.await) {
        Some(output) => output,
        // The runtime has ended, and with it the session. The work returns the error for that.
        None => owner.run().await,
    }
}

/// The work, until an owner drops it.
struct Slot<T>(Arc<Mutex<Option<BoxFuture<'static, T>>>>);

/// Drops the work of a slot when it is dropped itself.
struct Owner<T>(Slot<T>);

impl<T> Slot<T> {
    fn new(work: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(Box::pin(work)))))
    }

    fn share(&self) -> Self {
        Self(Arc::clone(&self.0))
    }

    fn poll(&self, cx: &mut Context<'_>) -> Poll<T> {
        match self.0.lock().as_mut() {
            Some(work) => work.as_mut().poll(cx),
            // The owner has dropped the work, and aborts the task.
            None => Poll::Pending,
        }
    }
}

impl<T> Owner<T> {
    async fn run(self) -> T {
        poll_fn(|cx| self.0.poll(cx)).await
    }
}

impl<T> Drop for Owner<T> {
    fn drop(&mut self) {
        *self.0.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    /// Returns work that was polled once, and that passes a message on.
    #[expect(clippy::needless_pass_by_value, reason = "the result must not borrow the runtime")]
    fn relay(runtime: Runtime) -> (oneshot::Sender<u8>, impl Future, oneshot::Receiver<u8>) {
        let ((first, waiting), (last, end)) = (oneshot::channel(), oneshot::channel());
        let mut work = Box::pin(in_task(&runtime, async { last.send(waiting.await.unwrap()) }));
        assert!((&mut work).now_or_never().is_none());
        (first, work, end)
    }

    #[tokio::test]
    async fn work_goes_on_while_its_caller_is_not_polled() {
        let (first, _work, end) = relay(Runtime::new(false).unwrap());
        first.send(7).unwrap();
        assert_eq!(end.await, Ok(7));
    }

    #[tokio::test]
    async fn work_is_dropped_together_with_its_caller() {
        let (first, work, _end) = relay(Runtime::new(false).unwrap());
        drop(work);
        assert!(first.is_closed());
    }

    #[test]
    fn scoped_work_is_dropped_with_its_handle_or_with_the_runtime() {
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let runtime = tokio.block_on(async { Runtime::new(false).unwrap() });
        let spawn = || {
            let (sender, receiver) = oneshot::channel::<()>();
            (sender, ScopedTask::spawn(&runtime, receiver.map(drop)))
        };
        let (dropped, _) = spawn();
        let (kept, _task) = spawn();
        assert!(dropped.is_closed() && !kept.is_closed());
        drop(tokio);
        assert!(kept.is_closed());
    }

    #[test]
    fn caller_completes_the_work_after_the_end_of_the_runtime() {
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (first, work, mut end) = relay(tokio.block_on(async { Runtime::new(false).unwrap() }));
        drop(tokio);
        first.send(7).unwrap();
        assert!(work.now_or_never().is_some());
        assert_eq!(end.try_recv(), Ok(7));
    }
}

//! Runs the part of a call that other clients wait for in a task, because nothing may poll the
//! future of the caller.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tracing::Instrument;

use super::runtime::{Runtime, task_result};

/// Awaits `work`, which goes on while the returned future is not polled.
///
/// For the caller, it differs in nothing else from `work`: the first poll sends its first requests,
/// and a drop drops it at once. So the requests of both keep their place in the session's order.
pub(crate) fn in_task<F>(runtime: &Runtime, work: F) -> impl Future<Output = F::Output> + use<F>
where
    F: Future<Output: Send> + Send + 'static,
{
    run(runtime.clone(), Slot(Arc::new(Mutex::new(Some(Box::pin(work.in_current_span()))))))
}

async fn run<F>(runtime: Runtime, slot: Slot<F>) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    if let Poll::Ready(output) = poll_fn(|cx| Poll::Ready(slot.poll(cx))).await {
        return output;
    }
    let polled = Slot(Arc::clone(&slot.0));
    let _owner = Owner(&slot);
    match task_result(runtime.spawn_owned(poll_fn(move |cx| polled.poll(cx))).await) {
        Some(output) => output,
        // The runtime has ended, and with it the session. The work returns the error for that.
        None => poll_fn(|cx| slot.poll(cx)).await,
    }
}

/// The work, until its caller drops it.
struct Slot<F>(Arc<Mutex<Option<Pin<Box<F>>>>>);

/// Drops the work of a slot. An aborted task would drop it only later.
struct Owner<'a, F>(&'a Slot<F>);

impl<F> Slot<F> {
    fn lock(&self) -> MutexGuard<'_, Option<Pin<Box<F>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<F: Future> Slot<F> {
    fn poll(&self, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.lock().as_mut().map_or(Poll::Pending, |work| work.as_mut().poll(cx))
    }
}

impl<F> Drop for Owner<'_, F> {
    fn drop(&mut self) {
        *self.0.lock() = None;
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
    fn caller_completes_the_work_after_the_end_of_the_runtime() {
        let tokio = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (first, work, mut end) = relay(tokio.block_on(async { Runtime::new(false).unwrap() }));
        drop(tokio);
        first.send(7).unwrap();
        assert!(work.now_or_never().is_some());
        assert_eq!(end.try_recv(), Ok(7));
    }
}

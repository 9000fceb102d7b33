//! Futures that are completed even if the caller drops them.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::support::runtime::Runtime;

/// A future that is completed even if it is dropped: the rest of it then runs in the background.
///
/// This costs less than a task, but makes no progress while the caller neither polls nor drops the
/// future. So use a task if other clients wait until all requests of the future have their replies.
#[must_use = "futures do nothing unless awaited"]
pub(crate) struct Uninterrupted<F>
where
    F: Future<Output: Send> + Send + 'static,
{
    runtime: Runtime,
    /// `None` once the future has returned its result or panicked.
    rest: Option<Pin<Box<F>>>,
}

impl<F: Future<Output: Send> + Send + 'static> Uninterrupted<F> {
    /// `runtime` is where the future continues if it is dropped.
    pub(crate) fn new(runtime: &Runtime, future: F) -> Self {
        Self { runtime: runtime.clone(), rest: Some(Box::pin(future)) }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Future for Uninterrupted<F> {
    type Output = F::Output;

    /// # Panics
    /// If the future is polled again after it has returned its result.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        // Taken out for the poll, so that a future that has panicked is not continued by the drop.
        let mut rest = self.rest.take().expect("polled again after it was ready");
        let polled = rest.as_mut().poll(cx);
        if polled.is_pending() {
            self.rest = Some(rest);
        }
        polled
    }
}

impl<F: Future<Output: Send> + Send + 'static> Drop for Uninterrupted<F> {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take() {
            self.runtime.spawn_cleanup(rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    /// Returns a future that waits for a message, and then sends it on.
    fn relay() -> (oneshot::Sender<u8>, impl Future<Output = ()>, oneshot::Receiver<u8>) {
        let (first, waiting) = oneshot::channel();
        let (last, end) = oneshot::channel();
        let relay = async { last.send(waiting.await.unwrap()).unwrap() };
        (first, relay, end)
    }

    #[tokio::test]
    async fn dropped_future_is_completed_in_the_background() {
        for polls in 0..2 {
            let (first, relay, end) = relay();
            let mut relay = Uninterrupted::new(&Runtime::new(false).unwrap(), relay);
            for _ in 0..polls {
                assert!((&mut relay).now_or_never().is_none());
            }
            drop(relay);
            first.send(7).unwrap();
            assert_eq!(end.await, Ok(7));
        }
    }

    #[tokio::test]
    async fn awaited_future_returns_its_result() {
        assert_eq!(Uninterrupted::new(&Runtime::new(false).unwrap(), async { 7 }).await, 7);
    }
}

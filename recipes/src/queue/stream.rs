//! `Deliveries`: the stream of the items that a worker takes from a queue.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt};
use znode::__private::yield_at_end;

use crate::error::RecipeError;
use crate::queue::acked::delivery::Delivery;

/// A stream of the items that a worker takes from a queue, one after the other; see
/// [`Queue::deliveries`](crate::Queue::deliveries). For a
/// [`SimpleQueue`](crate::SimpleQueue), the stream yields the data of the items.
///
/// Items are taken from the queue only while the stream is polled. If another branch of a `select!`
/// completes first, the stream may have claimed an item. It keeps that item from other workers
/// until it is polled or dropped, or the client is closed.
///
/// ```no_run
/// # async fn send(mail: &[u8]) {}
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Deliveries, Queue};
///
/// let mut mails: Deliveries = Queue::new(&client, "/queues/mail").deliveries();
/// while let Some(mail) = mails.recv().await {
///     let mail = mail?;
///     send(mail.data()).await;
///     mail.ack().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
#[doc(alias = "QueueConsumer")]
pub struct Deliveries<T = Delivery>(BoxStream<'static, Result<T, RecipeError>>);

impl<T> Deliveries<T> {
    pub(super) fn new(items: BoxStream<'static, Result<T, RecipeError>>) -> Self {
        Self(items)
    }

    /// Waits for the next item. Returns `None` once the stream has ended. A stream for a single
    /// session ends after its first error. A stream for the sessions of a supervisor ends when the
    /// supervisor is closed, or after an error which says that the path or an argument is invalid.
    ///
    /// # Errors
    /// As [`Queue::take`](crate::Queue::take), or [`SimpleQueue::take`](crate::SimpleQueue::take).
    ///
    /// # Cancel safety
    /// No item is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<Result<T, RecipeError>> {
        yield_at_end(self.next().await).await
    }
}

impl<T> Stream for Deliveries<T> {
    type Item = Result<T, RecipeError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl<T> fmt::Debug for Deliveries<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Deliveries")
    }
}

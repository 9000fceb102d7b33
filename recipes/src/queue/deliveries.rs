//! Streams for workers, which take one item after the other.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, iter, unfold};

use super::acked::handle::Queue;
use super::sharded::ShardedQueue;
use super::simple::SimpleQueue;
use super::stream::Deliveries;
use super::take::{Source, take};
use crate::error::RecipeError;
use crate::support::sessions::SessionError;

impl Queue {
    /// Returns a stream that [takes](Self::take) one item after the other. It never yields an item
    /// whose session has ended.
    ///
    /// The stream of a [supervised](Self::supervised) handle continues in the next session, and
    /// yields no error for that. An item that was not acknowledged in its session returns to the
    /// queue.
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(supervisor: znode::Supervisor) {
    /// use znode_recipes::Queue;
    ///
    /// let mut mails = Queue::supervised(&supervisor, "/queues/mail").deliveries();
    /// while let Some(taken) = mails.recv().await {
    ///     match taken {
    ///         Ok(mail) => {
    ///             send(mail.data()).await;
    ///             if let Err(error) = mail.ack().await {
    ///                 println!("another worker may send it again: {error}");
    ///             }
    ///         }
    ///         Err(error) => println!("trying again: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// The stream yields the errors of [`take`](Self::take). The stream of a supervised handle then
    /// tries again, with exponential backoff. The stream of any other handle ends.
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    pub fn deliveries(&self) -> Deliveries {
        Deliveries::new(self.0.stream(take_until_error))
    }
}

impl ShardedQueue {
    /// Returns a stream that [takes](Self::take) one item after the other, as
    /// [`Queue::deliveries`] does.
    pub fn deliveries(&self) -> Deliveries {
        Deliveries::new(self.0.stream(take_until_error))
    }
}

impl SimpleQueue {
    /// Returns a stream that [takes](Self::take) one item after the other.
    ///
    /// If the [outcome](RecipeError::outcome) of an error is `Unknown`, an item may have been
    /// removed without being yielded. If that is not acceptable, use a [`Queue`]: it delivers
    /// unacknowledged items again.
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(supervisor: znode::Supervisor) {
    /// use znode::Outcome;
    /// use znode_recipes::SimpleQueue;
    ///
    /// let mut mails = SimpleQueue::supervised(&supervisor, "/queues/mail").items();
    /// while let Some(mail) = mails.recv().await {
    ///     match mail {
    ///         Ok(mail) => send(&mail).await,
    ///         Err(error) if error.outcome() == Outcome::Unknown => println!("one may be lost"),
    ///         Err(error) => println!("nothing is lost: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// The stream yields each error of [`take`](Self::take). The stream of a
    /// [supervised](Self::supervised) handle then tries again, with exponential backoff. The stream
    /// of any other handle ends.
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    pub fn items(&self) -> Deliveries<Vec<u8>> {
        if !self.0.sessions().is_supervised() {
            return Deliveries::new(self.0.stream(take_until_error));
        }
        let nested = self.0.stream(|queue| {
            let items = take_until_error(queue);
            items.flat_map(|item| iter(with_reported_end(item)))
        });
        // The caller gets the errors of both levels.
        let items = nested.map(|item| item?);
        Deliveries::new(items.boxed())
    }
}

/// Returns a stream that calls `take` repeatedly in one session. It ends after an error.
fn take_until_error<S: Source>(queue: Arc<S>) -> BoxStream<'static, Result<S::Item, RecipeError>> {
    // The state of the stream is `None` after an error.
    let items = unfold(Some(queue), |queue| async move {
        let queue = queue?;
        let taken = take(Arc::clone(&queue)).await;
        let next_state = taken.is_ok().then_some(queue);
        Some((taken, next_state))
    });
    items.fuse().boxed()
}

/// Returns what the stream over all sessions has to process for this item. That stream does not
/// yield the error that ends a session. So one that may have cost an item is returned twice:
/// first as an item for the caller, and then as the end of the session.
fn with_reported_end<T>(
    item: Result<T, RecipeError>,
) -> Vec<Result<Result<T, RecipeError>, RecipeError>> {
    match item {
        Err(error) if error.is_session_over() && error.may_have_written() => {
            vec![Ok(Err(error.clone())), Err(error)]
        }
        item => vec![item.map(Ok)],
    }
}

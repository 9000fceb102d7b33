//! Streams for workers, which take one item after the other.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt, iter, unfold};
use znode::Supervisor;

use super::handle::Queue;
use super::session_queue::SessionQueue;
use super::session_shards::SessionShards;
use super::session_simple::SessionSimpleQueue;
use super::sharded::ShardedQueue;
use super::simple::SimpleQueue;
use super::stream::Deliveries;
use crate::error::RecipeError;
use crate::support::per_session::{PerSession, SessionState};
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
        Deliveries::new(self.0.stream(|queue| take_until_error(queue, SessionQueue::take)))
    }

    /// Returns the [`deliveries`](Self::deliveries) of this queue in all sessions of a supervisor.
    ///
    /// The chroot, the default ACL and the compression of this queue's client hold in every
    /// session. Those that the client has not set come from `supervisor`, and so does a chroot
    /// below that of the client. The same rule applies to the dead-letter queue, and to the queue
    /// that is given to [`ack_and_put`](crate::Delivery::ack_and_put).
    #[deprecated(since = "0.1.1", note = "use `Queue::supervised(&supervisor, path).deliveries()`")]
    pub fn supervised_deliveries(&self, supervisor: &Supervisor) -> Deliveries {
        let queue = self.0.clone().with(|queue| queue.paths.supervisor = Some(supervisor.clone()));
        Self(with_own_view(queue, supervisor)).deliveries()
    }
}

impl ShardedQueue {
    /// Returns a stream that [takes](Self::take) one item after the other, as
    /// [`Queue::deliveries`] does.
    pub fn deliveries(&self) -> Deliveries {
        Deliveries::new(self.0.stream(|queue| take_until_error(queue, SessionShards::take)))
    }

    /// Returns the [`deliveries`](Self::deliveries) of this queue in all sessions of a supervisor.
    /// The settings of this queue's client hold as with [`Queue::supervised_deliveries`].
    #[deprecated(
        since = "0.1.1",
        note = "use `ShardedQueue::supervised(&supervisor, path).deliveries()`"
    )]
    pub fn supervised_deliveries(&self, supervisor: &Supervisor) -> Deliveries {
        let queue = self.0.clone().with(|queue| queue.paths.supervisor = Some(supervisor.clone()));
        Self(with_own_view(queue, supervisor)).deliveries()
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
    /// Waiting for the next item is cancel safe. If the stream is dropped while it removes an item,
    /// that item may be lost.
    pub fn items(&self) -> Deliveries<Vec<u8>> {
        if !self.0.sessions().is_supervised() {
            return Deliveries::new(
                self.0.stream(|queue| take_until_error(queue, SessionSimpleQueue::take)),
            );
        }
        self.items_reporting(SessionError::may_have_written)
    }

    /// Returns the items of all sessions. The stream also yields an error that ends a session, if
    /// `is_reported` accepts it.
    fn items_reporting(&self, is_reported: fn(&RecipeError) -> bool) -> Deliveries<Vec<u8>> {
        let nested = self.0.stream(move |queue| {
            let items = take_until_error(queue, SessionSimpleQueue::take);
            items.flat_map(move |item| iter(with_reported_end(item, is_reported)))
        });
        // The caller gets the errors of both levels.
        let items = nested.map(|item| item?);
        Deliveries::new(items.boxed())
    }

    /// Returns the [`items`](Self::items) of this queue in all sessions of a supervisor, and an
    /// error for the end of each session. The settings of this queue's client hold as with
    /// [`Queue::supervised_deliveries`].
    #[deprecated(
        since = "0.1.1",
        note = "use `SimpleQueue::supervised(&supervisor, path).items()`"
    )]
    pub fn supervised_items(&self, supervisor: &Supervisor) -> Deliveries<Vec<u8>> {
        Self(with_own_view(self.0.clone(), supervisor)).items_reporting(|_| true)
    }
}

/// Returns a supervised handle that keeps the settings of the queue's client.
fn with_own_view<S: SessionState>(queue: PerSession<S>, supervisor: &Supervisor) -> PerSession<S> {
    let supervisor = supervisor.with_view_of(queue.settings().client());
    queue.supervised(&supervisor)
}

/// Returns a stream that calls `take` repeatedly in one session. It ends after an error.
fn take_until_error<S, T, F>(
    queue: Arc<S>,
    take: fn(Arc<S>) -> F,
) -> BoxStream<'static, Result<T, RecipeError>>
where
    S: SessionState,
    T: Send + 'static,
    F: Future<Output = Result<T, RecipeError>> + Send + 'static,
{
    // The state of the stream is `None` after an error.
    let items = unfold(Some(queue), move |queue| async move {
        let queue = queue?;
        let taken = take(Arc::clone(&queue)).await;
        let next_state = taken.is_ok().then_some(queue);
        Some((taken, next_state))
    });
    items.fuse().boxed()
}

/// Returns what the stream over all sessions has to process for this item. That stream does not
/// yield the error that ends a session. So one that `is_reported` is returned twice: first as an
/// item for the caller, and then as the end of the session.
fn with_reported_end<T>(
    item: Result<T, RecipeError>,
    is_reported: fn(&RecipeError) -> bool,
) -> Vec<Result<Result<T, RecipeError>, RecipeError>> {
    match item {
        Err(error) if error.is_session_over() && is_reported(&error) => {
            vec![Ok(Err(error.clone())), Err(error)]
        }
        item => vec![item.map(Ok)],
    }
}

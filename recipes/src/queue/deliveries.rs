//! Streams for workers, which take one item after the other.

use std::convert::identity;
use std::future::Future;

use futures::stream::{BoxStream, StreamExt, iter, unfold};
use znode::Supervisor;

use super::item_source::{self, ItemSource};
use super::ordered::Queue;
use super::sharded::ShardedQueue;
use super::simple::SimpleQueue;
use super::stream::Deliveries;
use crate::error::RecipeError;
use crate::support::sessions::{Sessions, in_each_session};

impl Queue {
    /// Returns a stream that [takes](Self::take) one item after the other. The stream ends after an
    /// error.
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode_recipes::Queue;
    ///
    /// let mut mails = Queue::new(&client, "/queues/mail").deliveries();
    /// while let Some(mail) = mails.recv().await.transpose()? {
    ///     send(mail.data()).await;
    ///     mail.ack().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`take`](Self::take).
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    pub fn deliveries(&self) -> Deliveries {
        Deliveries::new(until_error(self.clone(), |queue| async move { queue.take().await }))
    }

    /// Returns a stream that [takes](Self::take) one item after the other, in the present session
    /// of a supervisor and in all later ones.
    ///
    /// When a session ends, the stream yields no error, and continues in the next session. If an
    /// item was not acknowledged before its session ended, it returns to the queue.
    ///
    /// The chroot, the default access control list and the compression of this queue's client hold
    /// in every session. Those that the client has not set come from `supervisor`, and so does a
    /// chroot below that of the client. The same rule applies to the queue for dead letters, and to
    /// the queue that is given to [`ack_and_put`](crate::Delivery::ack_and_put).
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(supervisor: znode::Supervisor) {
    /// use znode_recipes::Queue;
    ///
    /// let queue = Queue::new(&supervisor.client(), "/queues/mail");
    /// let mut mails = queue.supervised_deliveries(&supervisor);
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
    /// The stream yields every other error of [`take`](Self::take), and then tries to take an item
    /// again, after a pause that grows with each error.
    pub fn supervised_deliveries(&self, supervisor: &Supervisor) -> Deliveries {
        supervised_deliveries(self.clone(), supervisor.clone())
    }
}

impl ShardedQueue {
    /// Returns a stream that [takes](Self::take) one item after the other, in the present session
    /// of a supervisor and in all later ones.
    ///
    /// When a session ends, the stream yields no error, and continues in the next session. If an
    /// item was not acknowledged before its session ended, it returns to its shard. The settings of
    /// this queue's client hold as with [`Queue::supervised_deliveries`].
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(supervisor: znode::Supervisor) {
    /// use znode_recipes::ShardedQueue;
    ///
    /// let queues = ShardedQueue::new(&supervisor.client(), "/queues/mail");
    /// let mut mails = queues.supervised_deliveries(&supervisor);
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
    /// The stream yields every other error of [`take`](Self::take), and then tries to take an item
    /// again, after a pause that grows with each error.
    pub fn supervised_deliveries(&self, supervisor: &Supervisor) -> Deliveries {
        supervised_deliveries(self.clone(), supervisor.clone())
    }
}

impl SimpleQueue {
    /// Returns a stream that [takes](Self::take) one item after the other, in the present session
    /// of a supervisor and in all later ones.
    ///
    /// The stream yields each error, including the end of a session, and then continues. If the
    /// [outcome](RecipeError::outcome) of an error is `Unknown`, an item may have been removed
    /// without being yielded. If that is not acceptable, use a [`Queue`]: it delivers
    /// unacknowledged items again.
    ///
    /// The stream ends when the supervisor is closed, or after `InvalidPath`. The settings of this
    /// queue's client hold as with [`Queue::supervised_deliveries`].
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn example(supervisor: znode::Supervisor) {
    /// use znode::Outcome;
    /// use znode_recipes::SimpleQueue;
    ///
    /// let queue = SimpleQueue::new(&supervisor.client(), "/queues/mail");
    /// let mut mails = queue.supervised_items(&supervisor);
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
    /// The stream yields each error of [`take`](Self::take), and then tries to take an item again,
    /// after a pause that grows with each error.
    ///
    /// # Cancel safety
    /// Waiting for the next item is cancel safe. If the stream is dropped while it removes an item,
    /// that item may be lost.
    pub fn supervised_items(&self, supervisor: &Supervisor) -> Deliveries<Vec<u8>> {
        let (queue, sessions) = (self.clone(), Sessions::of_recipe(&self.paths.client, supervisor));
        let items = in_each_session(sessions, move |client| {
            let items =
                until_error(queue.in_session(client), |queue| async move { queue.take().await });
            items.flat_map(|item| iter(with_reported_end(item))).boxed()
        });
        Deliveries::new(items.map(|item| item.and_then(identity)).boxed())
    }
}

fn supervised_deliveries(source: impl ItemSource, supervisor: Supervisor) -> Deliveries {
    let sessions = Sessions::of_recipe(&source.paths().client, &supervisor);
    Deliveries::new(in_each_session(sessions, move |client| {
        let source = source.in_session(client, &supervisor);
        until_error(source, |source| async move { item_source::take(&source).await })
    }))
}

/// Returns a stream of the items that `take` takes from `queue`, one after the other. It ends after
/// an error.
fn until_error<Q, T, F>(
    queue: Q,
    take: impl Fn(Q) -> F + Send + 'static,
) -> BoxStream<'static, Result<T, RecipeError>>
where
    Q: Clone + Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<T, RecipeError>> + Send + 'static,
{
    let next = move |queue: Option<Q>| {
        let taking = queue.map(|queue| (take(queue.clone()), queue));
        async move {
            let (taking, queue) = taking?;
            let taken = taking.await;
            let next = taken.is_ok().then_some(queue);
            Some((taken, next))
        }
    };
    unfold(Some(queue), next).fuse().boxed()
}

/// Returns what the stream over all sessions has to process for this item. That stream does not
/// yield the error that ends a session. So such an error is returned twice: first as an item for
/// the caller, and then as the end of the session.
fn with_reported_end<T>(
    item: Result<T, RecipeError>,
) -> Vec<Result<Result<T, RecipeError>, RecipeError>> {
    match item {
        Err(error) if error.is_session_over() => vec![Ok(Err(error.clone())), Err(error)],
        item => vec![item.map(Ok)],
    }
}

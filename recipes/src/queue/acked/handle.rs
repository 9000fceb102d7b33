//! `Queue`: the handle of a queue that delivers items again if they are not acknowledged.

use std::time::Duration;

use znode::{Client, Supervisor};

use super::delivery::{DeadLetters, Delivery};
use super::session_queue::SessionQueue;
use crate::error::RecipeError;
use crate::queue::format::names::Order;
use crate::queue::format::paths::QueuePaths;
use crate::queue::take;
use crate::support::per_session::{PerSession, SessionState};

/// A queue that delivers each item at least once. A worker takes an item and acknowledges it;
/// without an acknowledgement, the item returns to the queue. Each item is put exactly once, even
/// if replies are lost.
///
/// A queue made with [`new`](Self::new) is compatible with Curator's `DistributedQueue`,
/// [`by_priority`](Self::by_priority) with `DistributedPriorityQueue`, [`delayed`](Self::delayed)
/// with `DistributedDelayQueue`, and [`by_id`](Self::by_id) with `DistributedIdQueue`. A shared queue
/// loses or repeats items unless you meet the
/// [conditions](znode::manual::recipes#together-with-other-libraries) on compression and the
/// [lock path](Self::with_claims).
///
/// An item that cannot be processed (a poison message) does not block the other items: after a
/// [`nack`](Delivery::nack), no worker takes this item for a while. After a number of attempts, the
/// item can be moved to another queue ([`with_dead_letters`](Self::with_dead_letters)).
///
/// ```no_run
/// # async fn send(mail: &[u8]) {}
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Queue;
///
/// let mails = Queue::new(&client, "/queues/mail");
/// mails.put("Dear reader").await?;
/// loop {
///     let delivery = mails.take().await?;
///     send(delivery.data()).await;
///     delivery.ack().await?;
/// }
/// # }
/// ```
///
/// The following example shows queues with other orders:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use std::time::Duration;
/// use znode_recipes::{Item, Queue};
///
/// let jobs = Queue::by_priority(&client, "/queues/jobs")
///     .with_capacity(1_000)
///     .with_claims("/queues/jobs-in-work");
/// jobs.put(Item::new("urgent").with_priority(-1)).await?;
/// if let Some(job) = jobs.try_take().await? {
///     job.ack().await?;
/// }
/// if let Some(job) = jobs.take_timeout(Duration::from_secs(5)).await? {
///     job.ack().await?;
/// }
/// println!("{} jobs are left at {}", jobs.item_count().await?, jobs.path());
///
/// let reminders = Queue::delayed(&client, "/queues/reminders");
/// reminders.put(Item::new("tea").with_delay(Duration::from_secs(300))).await?;
///
/// let orders = Queue::by_id(&client, "/queues/orders");
/// orders.put(Item::new("two of them").with_id("4711")).await?;
/// println!("{} orders removed", orders.remove("4711").await?);
/// # Ok(())
/// # }
/// ```
///
/// # Nodes
/// Items and claims are compatible with Curator. The other nodes exist only in this crate, and
/// Curator's consumers ignore them.
///
/// | node | meaning |
/// |---|---|
/// | `<path>/queue-…` | an item |
/// | `<path>/queue-….000000007` | an item that was split from a batch of Curator's `putMulti` |
/// | `<path>-locks/queue-…` | a claim: a worker has taken the item with this name |
/// | `<path>-locks/queue-…-delay` | a delay: no worker takes this item for now |
/// | `<path>-locks/_c_…-witness` | shows whether a write without a reply was executed |
/// | `<path>-waiting/_c_…-lock-…` | a client that waits for an item, if many clients wait |
///
/// Items and delays are persistent nodes, and all others are ephemeral. The data of a delay is a
/// number of milliseconds, counted from the creation of the delay's node. The worker that takes the
/// item next deletes this node. Each claim creates a child of the item's node and deletes the child
/// at once. If the application never gets the item, the client writes the item's data again,
/// unchanged. So the number of deliveries is half the `cversion` of the item's node, minus its
/// version.
#[derive(Debug, Clone)]
#[doc(alias = "DistributedQueue")]
#[doc(alias = "QueueBuilder")]
#[doc(alias = "work_queue")]
pub struct Queue(pub(crate) PerSession<SessionQueue>);

impl Queue {
    /// Creates a handle for the queue at `path`, whose items are taken in the order in which they
    /// were put. The path is validated when it is first used.
    ///
    /// Avoid the path `/`, even in a chroot: such a queue keeps the parent of its claims among its
    /// items.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self::with_order(client, path.into(), Order::Put)
    }

    /// Creates a handle for the queue at `path`, whose items are taken by
    /// [priority](crate::Item::with_priority). The smallest number comes first. Items of equal
    /// priority are taken in the order in which they were put.
    #[doc(alias = "DistributedPriorityQueue")]
    pub fn by_priority(client: &Client, path: impl Into<String>) -> Self {
        Self::with_order(client, path.into(), Order::Priority)
    }

    /// Creates a handle for the queue at `path`, whose items can be taken when their
    /// [delay](crate::Item::with_delay) is over.
    ///
    /// An item without a delay is due when it is put.
    #[doc(alias = "DistributedDelayQueue")]
    pub fn delayed(client: &Client, path: impl Into<String>) -> Self {
        Self::with_order(client, path.into(), Order::Due)
    }

    /// Creates a handle for the queue at `path`, whose items have [ids](crate::Item::with_id) and
    /// can be removed by id. Ids do not deduplicate: two puts with one id make two items.
    #[doc(alias = "DistributedIdQueue")]
    pub fn by_id(client: &Client, path: impl Into<String>) -> Self {
        Self::with_order(client, path.into(), Order::Id)
    }

    /// Creates a handle as [`new`](Self::new) does, for all sessions of a supervisor. A service can
    /// keep this handle.
    ///
    /// Each call uses the session that is current when it begins, and no item that may have been
    /// put is put again in another session. Calls that wait for an item begin again in the next
    /// session, within their own timeout. With a [capacity](Self::with_capacity), so does a `put`,
    /// without a limit. Other calls wait for a session for at most one session timeout, and then
    /// fail with the client's `Timeout`. A delivery ends with its session.
    ///
    /// A `put` can succeed in the next session, after a lock was lost. To fence it, use
    /// [`put_in`](Self::put_in) in a [guarded transaction](crate::GuardedClient::transact).
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        Self(Self::new(&supervisor.client(), path).0.supervised(supervisor))
    }

    /// Creates a [supervised](Self::supervised) handle as [`by_priority`](Self::by_priority) does.
    pub fn supervised_by_priority(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        Self(Self::by_priority(&supervisor.client(), path).0.supervised(supervisor))
    }

    /// Creates a [supervised](Self::supervised) handle as [`delayed`](Self::delayed) does.
    pub fn supervised_delayed(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        Self(Self::delayed(&supervisor.client(), path).0.supervised(supervisor))
    }

    /// Creates a [supervised](Self::supervised) handle as [`by_id`](Self::by_id) does.
    pub fn supervised_by_id(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        Self(Self::by_id(&supervisor.client(), path).0.supervised(supervisor))
    }

    fn with_order(client: &Client, path: String, order: Order) -> Self {
        let paths = QueuePaths::with_default_claims(client, path, order);
        Self(PerSession::new(SessionQueue::new(paths, None)))
    }

    /// Sets the capacity: [`put`](Self::put) waits while the queue has at least this many items,
    /// which gives producers backpressure. The calls of one session enter only as far as there is
    /// room, but a [`put_all`](Self::put_all) enters as a whole. Sessions do not know of each
    /// other's calls, so each one that puts at the same time can fill the same room.
    ///
    /// Calls that run at the same time keep no order, even if there is room. A call that is no
    /// longer polled still puts its item.
    #[must_use]
    #[doc(alias = "maxItems")]
    #[doc(alias = "backpressure")]
    pub fn with_capacity(self, items: usize) -> Self {
        Self(self.0.with(|queue| queue.capacity = Some(items)))
    }

    /// Sets the path below which workers create their claims. A claim is a node that reserves an
    /// item for one worker. This path is Curator's lock path. The default is the path of the queue
    /// with the suffix `-locks`. All clients of a queue must use the same path. Two queues must not
    /// share a path, because their items can have the same names.
    ///
    /// Beside Curator, [Java must set the same lock
    /// path](znode::manual::recipes#together-with-other-libraries).
    #[must_use]
    #[doc(alias = "lockPath")]
    pub fn with_claims(self, path: impl Into<String>) -> Self {
        Self(self.0.with(|queue| {
            queue.paths.claims = path.into().into();
            // Start with a fresh state: the old one, such as its witnesses, belongs to the old
            // path.
            *queue = queue.in_session(queue.client());
        }))
    }

    /// Sets the dead-letter queue, for items that workers could not process. An item moves to
    /// `queue` after it was delivered `attempts_max` times and never acknowledged. An application
    /// can take these items from `queue`, to examine them or to put them back.
    ///
    /// If the worker that got the last allowed delivery calls [`nack`](Delivery::nack), the item
    /// moves at once. If that worker crashes or drops the delivery instead, the next worker that
    /// finds the item moves it. One transaction removes the item from this queue and creates it in
    /// `queue`, so the item is neither lost nor duplicated. The item keeps its priority if both
    /// queues are [by priority](Self::by_priority), and its id if both are [with ids](Self::by_id).
    ///
    /// Healthy items fail, too, while a system that the workers need is down. So the attempts must
    /// outlast such an outage. With the delays of `nack`, 20 attempts last 5 to 11 minutes, and
    /// five only about a second. [`nack_after`](Delivery::nack_after) makes them last longer.
    ///
    /// All workers should use the same `queue` and `attempts_max`. The clients of both queues must
    /// have the same chroot. If `attempts_max` is zero, it counts as one. Put `queue` beside this
    /// queue, because each node below a queue counts for its [size](Self::item_count) and capacity.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode_recipes::Queue;
    ///
    /// let failed = Queue::new(&client, "/queues/mail-failed");
    /// let mails = Queue::new(&client, "/queues/mail").with_dead_letters(&failed, 20);
    /// mails.take().await?.nack().await?;
    /// println!("{} mails have failed 20 times", failed.item_count().await?);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    #[doc(alias = "dlq")]
    #[doc(alias = "poison_message")]
    pub fn with_dead_letters(self, queue: &Self, attempts_max: u32) -> Self {
        let dead_letters = DeadLetters::new(queue, attempts_max);
        Self(self.0.with(|queue| {
            queue.dead_letters = Some(dead_letters);
            // This handle must not continue a cancelled call of a clone with other settings.
            *queue = queue.in_session(queue.client());
        }))
    }

    /// Returns the path of the queue.
    pub fn path(&self) -> &str {
        self.0.settings().path()
    }

    /// Returns the number of items in the queue, including those that a worker has taken and not
    /// yet acknowledged. The number comes from the server to which this client is connected, so the
    /// newest changes can be missing.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    #[doc(alias = "len")]
    #[doc(alias = "size")]
    pub async fn item_count(&self) -> Result<usize, RecipeError> {
        self.0.current().await?.item_count().await
    }

    /// Takes the first item that no other worker has taken. If there is no such item, waits for
    /// one.
    ///
    /// If many clients take items at the same time, each of them takes one of the first few items,
    /// so that they do not all request the same one. In queues by priority or delay, each call
    /// takes the first item. Only a delayed queue with several consumers is less strict: they
    /// finish the listed items that were already due before they look for new ones.
    ///
    /// The client lists the items, and uses this list for two seconds, or for one second for each
    /// thousand nodes of a longer list. Items that other clients return get their old place with
    /// the next list. Taking an item from the list costs one round trip. In queues by priority or
    /// delay, the client first checks whether an item was put, and lists the items again if so.
    /// Calls on clones of a handle share these requests. If many clients wait for an item, they
    /// join a wait queue, so a new item wakes only one of them: there is no thundering herd.
    ///
    /// Keep one handle for all calls, and clone it for other tasks. A new handle knows nothing of
    /// the queue, so it lists the items, and examines each delayed item again.
    ///
    /// Nodes that are not items of this kind of queue, or cannot be read as items, are skipped and
    /// left unchanged. If a node is an item of another kind of queue, or cannot be read, there is a
    /// warning in the log.
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `Foreign` if no item is free, and one is held by a persistent node instead of a claim.
    ///   That happens if another queue is at this queue's [path of claims](Self::with_claims);
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session.
    ///
    /// # Cancel safety
    /// Cancel safe, like a channel's `recv`. If the future is dropped, the next call of this handle
    /// or a clone continues its search, and gets the item that it has claimed. So a call in a
    /// `select!` makes progress, however often another branch wins. It can get the item that was
    /// first when the cancelled call began, although a more urgent one has arrived since.
    ///
    /// If no call comes within a second, the item returns to the queue. So it does when the last
    /// clone is dropped, and before the client is closed or detached. That does not count as an
    /// [attempt](Delivery::attempts), unless the session expires or the program ends first.
    #[doc(alias = "dequeue")]
    #[doc(alias = "pop")]
    pub async fn take(&self) -> Result<Delivery, RecipeError> {
        // `wait` calls `take` in the current session. If that session ends, a
        // supervised handle calls it again in the next one.
        self.0.wait(take::take).await
    }

    /// Takes the first item that no other worker has taken, or returns `None` if there is no such
    /// item. Does not wait for new items.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    #[doc(alias = "poll")]
    pub async fn try_take(&self) -> Result<Option<Delivery>, RecipeError> {
        take::try_take(&self.0).await
    }

    /// Takes an item as [`take`](Self::take) does, but waits for an item no longer than `limit`,
    /// and then returns `None`. With a limit of zero, this is the same as
    /// [`try_take`](Self::try_take). The timeout applies only to the search for an item. If an item
    /// is found in time, this method takes it, and waits for the server's reply without a timeout.
    ///
    /// If the limit is less than a second, or other calls of this handle are waiting, the method
    /// looks at the queue once more before it returns `None`. That takes at most another second.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    pub async fn take_timeout(&self, limit: Duration) -> Result<Option<Delivery>, RecipeError> {
        take::take_timeout(&self.0, limit).await
    }

    /// Removes all items with this id that no worker has taken. Returns how many were removed.
    ///
    /// # Errors
    /// As [`take`](Self::take). Also `InvalidArgument` if the items of this queue have no ids, or
    /// if `id` contains `/` or `|`.
    ///
    /// # Cancel safety
    /// If the future is dropped, some of the items may already be removed.
    pub async fn remove(&self, id: &str) -> Result<usize, RecipeError> {
        self.0.current().await?.remove(id).await
    }
}

//! An item that a worker has taken and not yet acknowledged.

mod counting;
mod loss;
mod moving;
mod release;
mod splitting;
mod transaction;

use std::pin::pin;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;
use znode::__private::{
    ClientInternals, LOST_REPLIES_MAX, RetryBackoff, SendMark, find_own, is_transient_for_write,
};
use znode::{CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Stat, Version};

use super::claim;
use super::handle::Queue;
use super::session_queue::SessionQueue;
use crate::error::RecipeError;
use crate::guard::ClaimMonitor;
use crate::node::identity::NodeIdentity;
use crate::node::owned_node::{CheckedCleanup, OwnedNode};
use crate::queue::format::names::{ItemPosition, Order};
use crate::queue::format::paths::QueuePaths;
use crate::queue::search::consumer::Consumer;
use crate::queue::search::delays;
use crate::support::recipe_span::RecipeSpan;
use crate::support::telemetry::{DeliveryOutcome, DeliveryReport};
use crate::support::uninterrupted::Uninterrupted;

/// The number of operations with which an acknowledgement's transaction begins: the deletions of
/// the item and of its claim.
const DELETIONS: usize = 2;

/// An item that a worker has taken from a [`Queue`](crate::Queue). No other worker can take the
/// item while this value exists and its session is alive.
///
/// The item stays in the queue until it is [acknowledged](Self::ack). If this value is dropped or
/// the session ends, other workers can take the item again, with the same priority, delay and id.
///
/// If this is not the first delivery of the item, dropping this value also delays the item, as
/// [`nack`](Self::nack) does. So an item that no worker can process does not block the other items.
///
/// ```no_run
/// # async fn send(mail: &[u8]) -> bool { true }
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Delivery, Queue};
///
/// let delivery: Delivery = Queue::new(&client, "/queues/mail").take().await?;
/// if send(delivery.data()).await {
///     delivery.ack().await?;
/// } else {
///     delivery.nack().await?; // another worker can try it, after a while
/// }
/// # Ok(())
/// # }
/// ```
///
/// The following example shows what else is known about an item:
///
/// ```no_run
/// # fn example(delivery: znode_recipes::Delivery) {
/// println!("{}, id {:?}", delivery.path(), delivery.id());
/// println!("delivered {} times", delivery.attempts());
/// # }
/// ```
#[must_use = "dropping it gives the item back"]
pub struct Delivery {
    paths: QueuePaths,
    consumer: Consumer,
    position: ItemPosition,
    /// The item's node. If the queue is deleted and created again, another item can have its path.
    node: NodeIdentity,
    claim: OwnedNode,
    items: Vec<Vec<u8>>,
    attempts: u32,
    /// Whether the server has counted this delivery as an attempt.
    pub(super) is_counted: bool,
    /// Started when the worker first asks whether it has lost the item.
    monitor: OnceLock<Box<ClaimMonitor>>,
    dead_letters: Option<DeadLetters>,
    /// When the item was put or became due, by the wall clock.
    ready_ms: i64,
    /// `None` if the item was claimed only to remove it.
    report: Option<DeliveryReport>,
    _hold: znode::__private::SessionHold,
}

/// The queue for items that were delivered too often.
#[derive(Debug, Clone)]
pub(crate) struct DeadLetters {
    pub(crate) paths: QueuePaths,
    /// The number of deliveries after which an item is moved to that queue.
    pub(crate) attempts_max: u32,
}

impl DeadLetters {
    pub(crate) fn new(queue: &Queue, attempts_max: u32) -> Self {
        Self { paths: queue.0.settings().paths.clone(), attempts_max: attempts_max.max(1) }
    }
}

impl std::fmt::Debug for Delivery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Delivery").field("path", &self.path()).finish_non_exhaustive()
    }
}

impl Delivery {
    /// Creates the delivery of an item that this worker has just claimed. `stat` is the metadata of
    /// the item's node after the claim, which has begun at `read_at`.
    pub(crate) fn new(
        queue: &SessionQueue,
        position: ItemPosition,
        claim: OwnedNode,
        items: Vec<Vec<u8>>,
        stat: &Stat,
        read_at: Instant,
    ) -> Self {
        let paths = queue.paths.clone();
        let path = paths.item(&position.name);
        // In a delayed queue, the rank is the item's due time.
        let ready_ms =
            if paths.order == Order::Due { stat.ctime.max(position.rank) } else { stat.ctime };

        Self {
            _hold: paths.client.hold_session(),
            paths,
            consumer: queue.consumer.clone(),
            position,
            node: NodeIdentity { path, czxid: stat.czxid, read_at },
            claim,
            items,
            attempts: claim::attempts(stat),
            is_counted: false,
            monitor: OnceLock::new(),
            dead_letters: queue.dead_letters.clone(),
            ready_ms,
            report: None,
        }
    }

    /// Begins the metrics of this delivery: a worker gets the item. The outcome is reported later.
    pub(super) fn begin_report(&mut self) {
        let report = DeliveryReport::begin(
            &self.paths.client,
            &self.node.path,
            self.ready_ms,
            self.attempts,
        );
        self.report = Some(report);
    }

    fn set_outcome(&mut self, outcome: DeliveryOutcome) {
        if let Some(report) = &mut self.report {
            report.set_outcome(outcome);
        }
    }

    /// Returns the data of the item.
    pub fn data(&self) -> &[u8] {
        self.items.first().map_or(&[], Vec::as_slice)
    }

    /// Returns the [data](Self::data) as a list of one item. Each item of a batch from Curator's
    /// `putMulti` has its own delivery.
    pub fn items(&self) -> &[Vec<u8>] {
        &self.items
    }

    /// Returns the path of the item's node.
    pub fn path(&self) -> &str {
        &self.node.path
    }

    /// Returns the [id](crate::Queue::by_id) of the item, or `None` if it was put without an id.
    pub fn id(&self) -> Option<&str> {
        self.paths.order.id(&self.position.name)
    }

    /// Returns the [priority](crate::Item::with_priority) of the item, or `None` unless the queue
    /// is [by priority](crate::Queue::by_priority).
    pub fn priority(&self) -> Option<i32> {
        i32::try_from(self.position.rank).ok().filter(|_| self.paths.order == Order::Priority)
    }

    /// Returns how often the item was delivered, including this time: 1 for a new item.
    ///
    /// The server counts when a worker claims the item, so the number includes workers whose
    /// session has ended with the claim. It does not include calls of [`take`](crate::Queue::take)
    /// that were dropped, deliveries that were [released](Self::release), deliveries to Curator's
    /// clients, or to clients that have no permission to create and delete children of the item. An
    /// application that writes the item's node lowers the number by one.
    #[doc(alias = "delivery_count")]
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Acknowledges the item: removes it from the queue.
    ///
    /// A claim, which is an ephemeral node, reserves the item for this worker. If another client
    /// deletes that node, a second worker can take the same item. Then the worker that acknowledges
    /// first removes the item, and the other worker gets the error `Lost`.
    ///
    /// This takes one round trip, or two if the worker has had the item for more than two seconds:
    /// then the client first checks that the item still exists. If another client has deleted the
    /// queue, the items of the next queue can have the same names, and must not be removed.
    /// ZooKeeper cannot check that in the transaction, so such an item can be removed in place of
    /// this one if it is put within these two seconds, or while the request is in flight.
    ///
    /// The two seconds are free to change in any version.
    ///
    /// # Errors
    /// - `Lost` if another client has deleted the item, or the node that reserves it. It is
    ///   possible that another worker has processed the item, or will process it;
    /// - `Client` with the client's own error, such as the end of the session. If its
    ///   [outcome](RecipeError::outcome) is `Unknown`, the item is either removed or available to
    ///   other workers. The request is retried after a lost connection, at a read-only server, and
    ///   while the client or the server is overloaded. None of these is an error.
    ///
    /// # Cancel safety
    /// If the future is dropped after it was polled, the removal continues in the background. If it
    /// was never polled, the item returns to the queue.
    #[doc(alias = "acknowledge")]
    pub async fn ack(self) -> Result<(), RecipeError> {
        self.ack_with([]).await
    }

    /// Acknowledges the item, and executes `operations` in the same transaction. So if processing
    /// the item changes nodes in ZooKeeper, these changes are made exactly once. If they depend on
    /// data that other workers change, too, use [`ack_in_transaction`](Self::ack_in_transaction).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode::Op;
    /// use znode_recipes::Queue;
    ///
    /// let order = Queue::new(&client, "/queues/orders").take().await?;
    /// let booked = Op::set_data("/bookings/last", order.data(), znode::Version::ANY);
    /// order.ack_with([booked]).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`ack`](Self::ack). Also `Client` if one of the operations fails. In this case nothing
    /// was changed, and the item returns to the queue. The [`op_index`](znode::Error::op_index) of
    /// the client's error is the index in `operations` plus two, since two other operations come
    /// first.
    ///
    /// # Cancel safety
    /// As [`ack`](Self::ack).
    pub async fn ack_with(
        self,
        operations: impl IntoIterator<Item = Op>,
    ) -> Result<(), RecipeError> {
        let runtime = self.paths.client.runtime().clone();
        let span = RecipeSpan::begin("ack", &self.node.path);
        let removing = self.remove(operations.into_iter().collect());
        // If a caller with a timeout drops this future, the item must not return to the queue,
        // because it is processed.
        span.run(pin!(Uninterrupted::new(&runtime, removing))).await
    }

    async fn remove(mut self, operations: Vec<Op>) -> Result<(), RecipeError> {
        // This outcome is reported if the removal returns an error.
        self.set_outcome(DeliveryOutcome::Failed);
        let removed = self.remove_with(&operations).await;
        removed.map_err(|error| error.in_call("ack", self.path()))?;
        self.set_outcome(DeliveryOutcome::Acked);
        Ok(())
    }

    /// Deletes the item and the claim, and executes `operations`, in one transaction. Returns the
    /// results of the transaction, or none if its reply was lost.
    async fn remove_with(&mut self, operations: &[Op]) -> Result<Vec<OpResult>, RecipeError> {
        self.report_release();
        let ops: Vec<Op> = self.deletions().into_iter().chain(operations.iter().cloned()).collect();

        let mut attempt = 1;
        let mut backoff = RetryBackoff::new(1);
        // The error of the newest attempt that a server may still execute.
        let mut late_attempt = None;
        let error = loop {
            if let Err(error) = self.check_item().await {
                break error;
            }

            let client = &self.paths.client;
            let sent_at = SendMark::new(client);
            let error = match client.multi(ops.iter().cloned()).await {
                Ok(results) => {
                    self.claim.forget();
                    return Ok(results);
                }
                Err(error) => error,
            };

            if is_transient_for_write(&error) && error.outcome() != Outcome::Unknown {
                // The item was not removed, and this worker still has the claim to it. An error
                // would return the item to the queue, although it is processed.
                backoff.wait(client, &error).await;
                continue;
            }

            let is_from_deletion = error.op_index().is_some_and(|index| index < DELETIONS);
            match error.kind() {
                ErrorKind::ConnectionLoss => {}
                ErrorKind::NoNode if is_from_deletion => break self.lost_error(),
                _ => break self.failed(error),
            }

            // The reply was lost, so only the nodes show whether the transaction was executed.
            match self.was_removed().await {
                Ok(true) => {
                    self.claim.forget();
                    return Ok(Vec::new());
                }
                Ok(false) if attempt == LOST_REPLIES_MAX => break self.failed(error),
                Ok(false) => {}
                Err(read_error) => break self.failed(read_error).but_unknown(),
            }

            attempt += 1;
            if sent_at.may_be_late(client) {
                late_attempt = Some(error);
            }
        };

        // The item can be removed only once, so an attempt that succeeds makes a late one fail. But
        // a failure proves nothing: the late attempt may have caused it, or may still come.
        Err(match late_attempt {
            Some(_) if error.is_session_over() => error.but_unknown(),
            Some(connection_loss) => self.failed(connection_loss),
            None => error,
        })
    }

    /// Returns the operations that delete the item and the claim.
    fn deletions(&self) -> [Op; DELETIONS] {
        [Op::delete(&*self.node.path, Version::ANY), Op::delete(self.claim.path(), Version::ANY)]
    }

    /// Puts the item back into the queue, because it could not be processed. No client takes the
    /// item again before a delay has passed, so that other items can be processed. After the first
    /// delivery of the item, this delay is 50 to 100 milliseconds. It doubles with each further
    /// delivery, up to a minute: an exponential backoff with jitter. The item keeps its place in
    /// the queue, and also the priority, [delay](crate::Item::with_delay) or id with which it was
    /// put.
    ///
    /// These delays are free to change in any version. Use [`nack_after`](Self::nack_after) for a
    /// specific delay.
    ///
    /// If there is a [dead-letter queue](crate::Queue::with_dead_letters), and the item has reached
    /// the highest allowed number of attempts, the item moves to that queue instead.
    ///
    /// Curator's clients do not know these delays, and can take the item at once.
    ///
    /// # Errors
    /// As [`ack`](Self::ack).
    ///
    /// # Cancel safety
    /// If the future is dropped, the item still returns to the queue.
    #[doc(alias = "requeue")]
    #[doc(alias = "reject")]
    #[doc(alias = "backoff")]
    pub async fn nack(self) -> Result<(), RecipeError> {
        let delay = self.default_delay();
        self.nack_after(delay).await
    }

    /// Puts the item back into the queue as [`nack`](Self::nack) does, but with the given delay. If
    /// `delay` is zero, the next worker can take the item at once.
    ///
    /// The delay is stored in ZooKeeper. So it applies to all clients, and continues even if this
    /// client ends. It is measured with the wall clock of ZooKeeper's leader. If a
    /// [quota](znode::manual::recipes#limits-of-queues) has no room for the delay's node, the item
    /// returns without a delay, and the client logs a warning.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use std::time::Duration;
    /// use znode_recipes::Queue;
    ///
    /// let mail = Queue::new(&client, "/queues/mail").take().await?;
    /// println!("the mail server is closed for maintenance");
    /// mail.nack_after(Duration::from_secs(600)).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`ack`](Self::ack).
    ///
    /// # Cancel safety
    /// As [`nack`](Self::nack).
    pub async fn nack_after(mut self, delay: Duration) -> Result<(), RecipeError> {
        let span = RecipeSpan::begin("nack", &self.node.path);
        let returned = span.run(pin!(self.requeue(delay))).await;
        returned.map_err(|error| error.in_call("nack", self.path()))
    }

    async fn requeue(&mut self, delay: Duration) -> Result<(), RecipeError> {
        if let Some(dead_letters) = &self.dead_letters
            && self.attempts >= dead_letters.attempts_max
        {
            return self.move_to_dead_letters().await;
        }

        self.put_back(delay).await
    }

    /// Deletes the claim, and delays the item.
    async fn put_back(&mut self, delay: Duration) -> Result<(), RecipeError> {
        self.report_release();
        let delay_op = self.delay_op(delay);
        match self.claim.leave_with(delay_op).await {
            Ok(true) => {
                self.consumer.put_back(self.position.clone(), delays::just_started(delay));
                Ok(())
            }
            Ok(false) => Err(self.lost_error()),
            Err(error) => Err(RecipeError::of_change(&self.node.path, error)),
        }
    }

    /// Returns the operation that delays the item after its return to the queue, or none if the
    /// delay is zero. The transaction that deletes this worker's claim to the item must contain
    /// this operation.
    fn delay_op(&self, delay: Duration) -> CheckedCleanup {
        if delay.is_zero() {
            return None;
        }

        let path = self.paths.delay(&self.position.name);
        let create = Op::create(path, delays::encode(delay), CreateMode::Persistent);
        Some((create, self.node.clone()))
    }

    /// Returns how long the item is delayed if this delivery fails.
    fn default_delay(&self) -> Duration {
        delays::after_failure(self.attempts, self.paths.client.random())
    }

    /// Returns an error if the item does not exist any more. Otherwise this worker could remove
    /// another item: if another client has deleted the queue, the items of the next queue get the
    /// same names. The worker's claim is then deleted, because it would keep other workers from the
    /// new item. Sends no request if the item was taken a moment ago.
    async fn check_item(&mut self) -> Result<(), RecipeError> {
        match self.node.is_current(&self.paths.client).await {
            Ok(true) => Ok(()),
            Ok(false) => {
                self.claim.abandon();
                Err(self.lost_error())
            }
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Returns whether the transaction that removes the item was executed, although its reply was
    /// lost. This transaction deletes the worker's claim and the item together. A missing claim
    /// alone proves nothing: an operator can delete it, and so can a late `nack` that this client
    /// has sent for an earlier delivery of the item.
    async fn was_removed(&self) -> Result<bool, Error> {
        let client = &self.paths.client;
        let path = self.claim.path();
        let claim = client.retry_idempotent_write(|| find_own(client, path)).await?;
        Ok(claim.is_none() && !self.node.exists(client).await?)
    }

    fn lost_error(&self) -> RecipeError {
        RecipeError::lost(
            &self.node.path,
            "another client deleted this item, or the node that reserves it for this worker; \
             another worker may process the item, too",
        )
    }

    fn failed(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.node.path, error)
    }
}

/// Puts the item back into its queue, unless it was already removed or put back. After the first
/// delivery there is no delay, because the worker may just have been cancelled. After further
/// deliveries there is a delay, because the item itself is probably the reason why they have
/// failed.
impl Drop for Delivery {
    fn drop(&mut self) {
        self.report_release();
        if self.claim.is_absent() {
            return;
        }

        let delay = if self.attempts > 1 { self.default_delay() } else { Duration::ZERO };
        let consumer = self.consumer.clone();
        let position = self.position.clone();
        self.claim.abandon_then(self.delay_op(delay), move |has_returned| {
            if has_returned {
                consumer.put_back(position, delays::just_started(delay));
            } else {
                // A cancelled call may have removed the item. A claim to it would fail, and make
                // the consumer leave items to contenders that do not exist.
                consumer.forget_list();
            }
        });
    }
}

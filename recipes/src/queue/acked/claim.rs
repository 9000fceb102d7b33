//! Claims items: only the client that has the claim to an item delivers it.
//!
//! One transaction creates the claim, checks that the item has no delay, and counts the attempt. The
//! read of the item follows without waiting for the reply. If the caller drops its future, a task
//! takes the count back and deletes the claim.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::time::Instant;
use znode::__private::{
    CleanupOp, ClientInternals, ensure_parent, is_transient_for_write, with_advice,
};
use znode::{Client, CreateMode, Error, ErrorKind, Op, Outcome, Parents, Stat, Version};

use super::delivery::Delivery;
use super::session_queue::SessionQueue;
use crate::error::{RecipeError, RecipeErrorKind};
use crate::node::owned_node::OwnedNode;
use crate::queue::format::names::ItemPosition;
use crate::queue::format::paths::QueuePaths;
use crate::queue::format::payload;
use crate::queue::search::backlog::{Candidate, Delay};
use crate::queue::search::consumer::Consumer;
use crate::support::retry::{RACES_MAX, is_unreadable};

/// The name of a child node that is created below an item and deleted at once, so that the server
/// counts a claim to the item. No other client sees the child.
const DELIVERED: &str = "delivered";

/// A claim whose item the application has not received yet. Dropping it takes back the count of the
/// claim, and returns the item to the queue.
struct UndeliveredClaim {
    paths: QueuePaths,
    consumer: Consumer,
    node: OwnedNode,
    begun_at: Instant,
    /// Whether the transaction of the claim fails if the item has a delay.
    excludes_delay: bool,
    /// Whether the transaction of the claim counts an attempt.
    counts_attempt: bool,
    /// What the consumer has to remember when the item returns to the queue. `None` if dropping
    /// this value does not return the item.
    put_back: Option<(ItemPosition, Delay)>,
}

/// The result of a transaction that claims an item.
enum ClaimResult {
    /// The claim exists. Contains the result of the read that followed the transaction.
    Claimed(Result<(Bytes, Stat), Error>),
    /// Another consumer has the item, or has removed it.
    Missed,
    /// The item has a delay node, which the consumer did not know of.
    Delayed,
}

impl SessionQueue {
    /// Claims an item for this worker, so that no other worker takes it. Returns `None` if another
    /// worker was faster, if the item has a new delay, if the node cannot be read as an item, or if
    /// the item was delivered too often and was therefore moved to the dead-letter queue. Also
    /// returns `None` after it has [split](Delivery::split) a batch.
    ///
    /// Sends these requests, usually only those of the first step:
    /// 1. a `multi` that creates the claim, and a `getData` of the item, in one round trip
    ///    ([`UndeliveredClaim::create`]);
    /// 2. a `getData` and a `delete` of the delay node, if the item may have one
    ///    ([`end_delay`](Self::end_delay));
    /// 3. the item's `getData` again after a temporary error, and the deletion of the claim if
    ///    there is nothing to deliver ([`deliver`](Self::deliver));
    /// 4. a `multi` that moves the item, if it was delivered too often
    ///    ([`Delivery::move_to_dead_letters`]).
    ///
    /// If the item has a new delay, or the future is dropped, a task takes the count back
    /// ([`undo_attempt`]) and deletes the claim; see the `Drop` of [`UndeliveredClaim`].
    pub(crate) async fn claim(
        &self,
        candidate: Candidate,
    ) -> Result<Option<Delivery>, RecipeError> {
        let claimed = self.claim_unless_delayed(candidate).await;
        let Some(mut delivery) = claimed.map_err(|error| self.paths.failed(error))? else {
            return Ok(None);
        };
        if delivery.is_batch() {
            // Boxed, because only Curator's producers make batches.
            Box::pin(delivery.split()).await?;
            return Ok(None);
        }
        delivery.begin_report();

        let attempts = delivery.attempts();
        let attempts_max = self.dead_letters.as_ref().map(|dead_letters| dead_letters.attempts_max);
        if attempts_max.is_none_or(|attempts_max| attempts <= attempts_max) {
            return Ok(Some(delivery));
        }

        // The worker that had the last allowed delivery has not moved the item, for example because
        // it has crashed.
        match delivery.move_to_dead_letters().await {
            Ok(()) => Ok(None),
            // The next session can take an item, whether or not this one was moved.
            Err(mut error) if error.is_session_over() => {
                error.set_may_be_done(false);
                Err(error)
            }
            Err(error) => {
                // The item returns to the queue after a delay. Until then, other items can be
                // processed.
                if error.kind() != RecipeErrorKind::Lost {
                    tracing::warn!(
                        session_id = %self.paths.client.session_id(),
                        path = delivery.path(),
                        %error,
                        "cannot move an item to the dead-letter queue; retrying later"
                    );
                }
                Ok(None)
            }
        }
    }

    /// Claims an item in order to remove it, also during its delay. This is not an attempt.
    pub(super) async fn claim_to_remove(
        &self,
        position: &ItemPosition,
    ) -> Result<Option<Delivery>, Error> {
        let mut claim = UndeliveredClaim::new(self, position);
        match claim.create(position).await? {
            ClaimResult::Claimed(read) => self.deliver(claim, position, read).await,
            ClaimResult::Missed | ClaimResult::Delayed => Ok(None),
        }
    }

    /// Claims an item and counts the attempt. Returns the item to the queue if it has a delay that
    /// is not known to be over.
    async fn claim_unless_delayed(&self, candidate: Candidate) -> Result<Option<Delivery>, Error> {
        let position = &candidate.position;
        let mut claim = UndeliveredClaim::new(self, position);
        claim.excludes_delay = candidate.delay == Delay::None;
        claim.counts_attempt = true;
        claim.put_back = Some((position.clone(), candidate.delay));

        match claim.create(position).await? {
            ClaimResult::Claimed(read) => {
                // Unless the transaction has proven that there is no delay, the delay is read now.
                // It cannot change while this claim exists.
                if claim.excludes_delay || self.end_delay(&candidate).await? {
                    return self.deliver(claim, position, read).await;
                }
            }
            ClaimResult::Delayed => {}
            ClaimResult::Missed => {
                claim.put_back = None;
                self.consumer.record_miss(&candidate);
                return Ok(None);
            }
        }

        // The item has a new delay. Dropping the claim returns the item, and the search reads that
        // delay.
        claim.put_back = Some((position.clone(), Delay::Unread(None)));
        Ok(None)
    }

    /// Deletes the delay of a claimed item if it is the one that was found to be over. Returns
    /// `false` if the item has another delay. A transaction cannot check that, because each delay
    /// has the same name and version.
    async fn end_delay(&self, candidate: &Candidate) -> Result<bool, Error> {
        let client = &self.paths.client;
        let path = self.paths.delay(&candidate.position.name);
        let uncompressed = client.without_compression();
        let czxid = match client.retry_idempotent(|| uncompressed.get_data(&path)).await {
            Ok((_, stat)) => Some(stat.czxid),
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(true),
            // `delays::read` reports an unreadable delay as `Over(None)`.
            Err(error) if is_unreadable(&error) => None,
            Err(error) => return Err(error),
        };
        if candidate.delay != Delay::Over(czxid) {
            return Ok(false);
        }

        match client.retry_idempotent_write(|| client.delete(&path, Version::ANY)).await {
            Err(error) if error.kind() != ErrorKind::NoNode => Err(error),
            _ => Ok(true),
        }
    }

    /// Makes a delivery of a claimed item. Returns `None` if the item does not exist any more, or
    /// cannot be read.
    async fn deliver(
        &self,
        mut claim: UndeliveredClaim,
        position: &ItemPosition,
        read: Result<(Bytes, Stat), Error>,
    ) -> Result<Option<Delivery>, Error> {
        let client = &self.paths.client;
        let path = self.paths.item(&position.name);

        // The read that followed the claim had no retries.
        let read = match read {
            Err(error) if is_transient_for_write(&error) => {
                client.retry_idempotent(|| client.get_data(&path)).await
            }
            read => read,
        };

        // The replies may be old, because the caller may not have polled this future. If the
        // session has ended since, so has the claim, and this request fails with the reason.
        if client.state().is_terminal() {
            client.sync("/").await?;
        }

        let (data, stat) = match read {
            Ok(item) => item,
            // Another client has removed the item, so only the claim is left to delete.
            Err(error) if error.kind() == ErrorKind::NoNode => {
                claim.take_node().leave().await?;
                return Ok(None);
            }
            Err(error) if is_unreadable(&error) => {
                self.skip_claimed(&mut claim, position, &path, error);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let Some(items) = payload::decode(&data) else {
            self.skip_claimed(&mut claim, position, &path, "the node's data is not a queue item");
            return Ok(None);
        };

        let node = claim.take_node();
        let mut delivery =
            Delivery::new(self, position.clone(), node, items, &stat, claim.begun_at);
        delivery.is_counted = claim.counts_attempt;
        Ok(Some(delivery))
    }

    /// Makes the consumer skip a claimed node that is no item. Then deletes the claim in the
    /// background.
    fn skip_claimed(
        &self,
        claim: &mut UndeliveredClaim,
        position: &ItemPosition,
        path: &str,
        reason: impl fmt::Display,
    ) {
        let node = claim.take_node();
        self.consumer.skip(position, path, reason);
        drop(node);
    }
}

impl UndeliveredClaim {
    /// Prepares a claim. Sends no request.
    fn new(queue: &SessionQueue, position: &ItemPosition) -> Self {
        let paths = &queue.paths;
        let node =
            OwnedNode::claim(&paths.client.without_compression(), paths.claim(&position.name));
        Self {
            paths: paths.clone(),
            consumer: queue.consumer.clone(),
            node,
            begun_at: paths.client.runtime().now(),
            excludes_delay: false,
            counts_attempt: false,
            put_back: None,
        }
    }

    /// Creates the claim, and reads the item. [`OwnedNode::enter_with`] sends this transaction:
    ///
    /// | operations | when |
    /// |---|---|
    /// | create the ephemeral claim | always, at index 0 |
    /// | create and delete the delay node, which fails if it exists | `excludes_delay` |
    /// | create and delete a child of the item, which raises its `cversion` | `counts_attempt` |
    ///
    /// If a server refuses the check of the delay or the count, for example because of a quota,
    /// repeats the transaction without that part. If the claims' parent is missing, creates it.
    async fn create(&mut self, position: &ItemPosition) -> Result<ClaimResult, Error> {
        let client = &self.paths.client;
        let item = self.paths.item(&position.name);
        let mut attempt = 1;
        loop {
            let mut ops = Vec::new();
            if self.excludes_delay {
                ops.extend(create_and_delete(self.paths.delay(&position.name)));
            }
            if self.counts_attempt {
                ops.extend(create_and_delete(znode::path::join(&item, DELIVERED)));
                self.node.set_undo(Some(undo_late_attempt(&item)));
            } else {
                self.node.set_undo(None);
            }

            // The `async` block queues the read only when `join!` polls it, which is after the
            // claim. So the read returns the claimed item.
            let read = async { client.get_data(&item).await };
            let error = match tokio::join!(self.node.enter_with(b"", &ops), read) {
                // The read followed only the first request, so it may show the unclaimed item.
                (Ok(true), _) if self.node.was_resent() => {
                    return Ok(ClaimResult::Claimed(client.get_data(&item).await));
                }
                (Ok(true), read) => return Ok(ClaimResult::Claimed(read)),
                // Another worker's claim exists.
                (Ok(false), _) => return Ok(ClaimResult::Missed),
                (Err(error), _) => error,
            };

            // An error of the whole request has no index, and counts as one of the claim.
            match (error.kind(), error.op_index().unwrap_or(0)) {
                // Some servers accept an id with control characters. The client refuses its path.
                (ErrorKind::InvalidPath, _) => {
                    self.consumer.skip(position, &item, &error);
                    return Ok(ClaimResult::Missed);
                }
                (ErrorKind::NoNode, 0) if attempt < RACES_MAX => {
                    attempt += 1;
                    // Create the missing parent nodes as persistent ones, as `put` does.
                    ensure_parent(client, &self.paths.claims, Parents::Persistent).await?;
                }
                (ErrorKind::QuotaExceeded, 0) if error.outcome() == Outcome::Rejected => {
                    return Err(with_advice(
                        error,
                        "taking an item creates a node; raise the quota until the queue has room, \
                         and limit the queue with Queue::with_capacity; the quota must allow \
                         2 * (capacity + items of waiting puts + producers + workers) + 20 nodes, \
                         plus those of dead letters",
                    ));
                }
                (_, 0) => return Err(error),
                // The item's child cannot be created, because the item was removed.
                (ErrorKind::NoNode, _) => return Ok(ClaimResult::Missed),
                (ErrorKind::NodeExists, 1) if self.excludes_delay => {
                    return Ok(ClaimResult::Delayed);
                }
                // The server refuses the check of the delay. The caller reads the delay instead.
                (_, 1 | 2) if self.excludes_delay => self.excludes_delay = false,
                // The server refuses the count, so this delivery is not counted.
                _ => self.counts_attempt = false,
            }
        }
    }

    /// Returns the claim's node. The attempt stays counted, and dropping `self` no longer returns
    /// the item.
    fn take_node(&mut self) -> OwnedNode {
        self.put_back = None;
        self.node.take()
    }
}

impl Drop for UndeliveredClaim {
    fn drop(&mut self) {
        let Some((position, delay)) = self.put_back.take() else { return };

        // There is no claim to delete: it was never created, or it ends with the session.
        if self.node.is_absent() || self.paths.client.state().is_terminal() {
            self.consumer.put_back(position, delay);
            return;
        }

        let mut node = self.node.take().into_background();
        let counts_attempt = self.counts_attempt;
        let consumer = self.consumer.clone();
        let client = self.paths.client.for_background().without_compression();
        let path = self.paths.item(&position.name);
        let undoing = counts_attempt.then(|| client.begin_undo());

        // The count is taken back first, while the claim still keeps other workers from the item.
        let release = async move {
            if counts_attempt
                && let Err(error) = undo_attempt(&client, &node, &path).await
                && !error.is_session_over()
            {
                let what = "a claim counts as an attempt although the item was not delivered, \
                            because the item's node cannot be written";
                tracing::warn!(session_id = %client.session_id(), path, %error, "{what}");
            }
            drop(undoing);
            node.abandon_then(None, move |_| consumer.put_back(position, delay));
        };
        drop(self.paths.client.runtime().spawn_cleanup(release));
    }
}

/// Returns operations that leave no node behind, and fail if a node exists at `path`.
pub(crate) fn create_and_delete(path: String) -> [Op; 2] {
    [Op::create(&path, "", CreateMode::Persistent), Op::delete(path, Version::ANY)]
}

/// Returns the number of attempts of a delivered item, even if its claim was not counted.
pub(crate) fn attempts(item: &Stat) -> u32 {
    counted_attempts(item).max(1)
}

/// Returns the number of attempts from the metadata of an item. Each claim creates and deletes a
/// child. The server cannot count down, so each claim without a delivery raises the version.
pub(crate) fn counted_attempts(item: &Stat) -> u32 {
    let claims = item.cversion / 2;
    let undelivered = item.version.0;
    u32::try_from(claims.saturating_sub(undelivered)).unwrap_or(0)
}

/// Returns whether an item has counted any claim. If an operator deletes the queue, a new item can
/// get the name of a claimed one. It counts nothing while the old claim exists.
fn was_claimed(item: &Stat) -> bool {
    item.cversion != 0
}

/// Raises the version of an item by one if `claim` was created.
pub(super) async fn undo_attempt(
    client: &Client,
    claim: &OwnedNode,
    item: &str,
) -> Result<(), Error> {
    if !claim.exists().await? {
        return Ok(());
    }

    // Each attempt reads the item, so that it never writes old data into a new item of that name.
    // It writes only if the item is unchanged since the first read, so the version is raised once.
    let first_mzxid = OnceLock::new();
    let write = || async {
        let (data, stat) = client.get_data(item).await?;
        if was_claimed(&stat) && *first_mzxid.get_or_init(|| stat.mzxid) == stat.mzxid {
            client.set_data(item, &data, stat.version).await?;
        }
        Ok(())
    };

    match client.retry_idempotent_write(write).await {
        // `BadVersion` means that the write was executed, and its reply was lost.
        Err(error) if !matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) => {
            Err(error)
        }
        _ => Ok(()),
    }
}

/// Returns the operation that raises the version of an item when the sweeper deletes a late claim
/// to it.
fn undo_late_attempt(item: &str) -> CleanupOp {
    let item: Arc<str> = item.into();
    CleanupOp::new(move |client| {
        let item = Arc::clone(&item);
        async move {
            let (data, stat) = client.retry_idempotent(|| client.get_data(&item)).await.ok()?;
            was_claimed(&stat).then(|| Op::set_data(&*item, data, stat.version))
        }
    })
}

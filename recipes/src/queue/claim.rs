//! Claims items: only the client that has the claim to an item delivers it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tokio::time::Instant;
use znode::__private::CleanupOp;
use znode::{Client, CreateMode, Error, ErrorKind, Op, Outcome, Parents, Stat, Version};

use super::backlog::{Candidate, Delay};
use super::consumer::Consumer;
use super::delivery::Delivery;
use super::names::ItemPosition;
use super::paths::QueuePaths;
use super::payload;
use super::session_queue::SessionQueue;
use crate::error::{RecipeError, RecipeErrorKind};
use crate::node::owned_node::OwnedNode;
use crate::support::retry::{is_retryable, is_unreadable};

/// How often a client tries to claim an item if the parent node of the claims is missing each time.
/// After that, the call fails.
const PARENTS_MAX: usize = 10;

/// The name of a child node that is created below an item and deleted at once, so that the server
/// counts a claim to the item. No other client sees the child.
const DELIVERED: &str = "delivered";

/// A claim whose item the program has not got yet. Dropping it takes back the count of the claim,
/// and returns the item to the queue.
struct UndeliveredClaim {
    paths: QueuePaths,
    consumer: Consumer,
    node: OwnedNode,
    begun_at: Instant,
    /// Whether the transaction of the claim fails if the item has a delay.
    excludes_delay: bool,
    /// Whether the transaction of the claim counts an attempt.
    counts: bool,
    /// What this handle has to remember when the item has returned.
    returns: Option<(ItemPosition, Delay)>,
}

/// The result of a transaction that claims an item.
enum ClaimResult {
    /// The result of the read that followed the transaction.
    Claimed(Result<(Bytes, Stat), Error>),
    /// Another consumer has the item, or has removed it.
    Missed,
    Delayed,
}

impl SessionQueue {
    /// Claims an item for this worker, so that no other worker takes it. Returns `None` if another
    /// worker was faster, if the item has a new delay, if the node cannot be read as an item, or if
    /// the item was delivered too often and was therefore moved to the queue for dead letters.
    pub(super) async fn claim(&self, item: Candidate) -> Result<Option<Delivery>, RecipeError> {
        let claimed = self.claim_after_delay(item).await;
        let Some(mut delivery) = claimed.map_err(|error| self.paths.failed(error))? else {
            return Ok(None);
        };
        delivery.begin_report();
        let attempts = delivery.attempts();
        if self.dead_letters.as_ref().is_none_or(|dead| attempts <= dead.attempts_max) {
            return Ok(Some(delivery));
        }
        match delivery.bury().await {
            Ok(()) => Ok(None),
            // The next session can take an item, whether or not this one was moved.
            Err(mut error) if error.is_session_over() => {
                error.may_be_done = false;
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
        place: &ItemPosition,
    ) -> Result<Option<Delivery>, Error> {
        let mut claim = UndeliveredClaim::new(self, place);
        match claim.enter(place).await? {
            ClaimResult::Claimed(read) => self.deliver(claim, place, read).await,
            ClaimResult::Missed | ClaimResult::Delayed => Ok(None),
        }
    }

    async fn claim_after_delay(&self, item: Candidate) -> Result<Option<Delivery>, Error> {
        let place = &item.place;
        let mut claim = UndeliveredClaim::new(self, place);
        (claim.excludes_delay, claim.counts) = (item.delay == Delay::None, true);
        claim.returns = Some((place.clone(), item.delay));
        match claim.enter(place).await? {
            ClaimResult::Claimed(read) if claim.excludes_delay || self.end_delay(&item).await? => {
                return self.deliver(claim, place, read).await;
            }
            ClaimResult::Claimed(_) | ClaimResult::Delayed => {
                claim.returns = Some((place.clone(), Delay::Unread(None)));
            }
            ClaimResult::Missed => {
                claim.returns = None;
                self.consumer.missed(&item);
            }
        }
        Ok(None)
    }

    /// Deletes the delay of a claimed item if it is the one that was found to be over. Returns
    /// `false` if the item has another delay. A transaction cannot check that, because each delay
    /// has the same name and version.
    async fn end_delay(&self, item: &Candidate) -> Result<bool, Error> {
        let (client, path) = (&self.paths.client, self.paths.delay(&item.place.name));
        let plain = client.without_compression();
        let czxid = match client.retry_idempotent(|| plain.get_data(&path)).await {
            Ok((_, stat)) => Some(stat.czxid),
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(true),
            Err(error) if is_unreadable(&error) => None,
            Err(error) => return Err(error),
        };
        if item.delay != Delay::Over(czxid) {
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
        place: &ItemPosition,
        read: Result<(Bytes, Stat), Error>,
    ) -> Result<Option<Delivery>, Error> {
        let (client, path) = (&self.paths.client, self.paths.item(&place.name));
        let read = match read {
            Err(error) if is_retryable(&error) => {
                client.retry_idempotent(|| client.get_data(&path)).await
            }
            read => read,
        };
        // The replies may be old, because the caller may not have polled this future.
        if client.state().is_terminal() {
            client.sync("/").await?;
        }
        let item = match read {
            Ok((data, stat)) => match payload::decode(&data) {
                Some(items) => Ok((items, stat)),
                None => Err(Some("the node's data is not a queue item".to_owned())),
            },
            Err(error) if error.kind() == ErrorKind::NoNode => Err(None),
            Err(error) if is_unreadable(&error) => Err(Some(error.to_string())),
            Err(error) => return Err(error),
        };
        let mut node = claim.finish();
        match item {
            Ok((items, stat)) => {
                return Ok(Some(Delivery::new(
                    self,
                    place.clone(),
                    node,
                    items,
                    &stat,
                    claim.begun_at,
                )));
            }
            Err(Some(reason)) => self.consumer.skip(place, &path, reason),
            Err(None) => _ = node.leave().await?,
        }
        Ok(None)
    }
}

impl UndeliveredClaim {
    fn new(queue: &SessionQueue, place: &ItemPosition) -> Self {
        let (paths, consumer) = (queue.paths.clone(), queue.consumer.clone());
        let node = OwnedNode::claim(&paths.client.without_compression(), paths.claim(&place.name));
        Self {
            paths,
            consumer,
            node,
            begun_at: queue.paths.client.runtime().now(),
            excludes_delay: false,
            counts: false,
            returns: None,
        }
    }

    /// Creates the claim, and reads the item. If a server refuses the check of the delay or the
    /// count, for example because of a quota, repeats the transaction without that part.
    async fn enter(&mut self, place: &ItemPosition) -> Result<ClaimResult, Error> {
        let (client, item) = (&self.paths.client, self.paths.item(&place.name));
        let mut attempt = 1;
        loop {
            // Each of these nodes is created and deleted again, which fails if it exists.
            let delay = self.excludes_delay.then(|| self.paths.delay(&place.name));
            let count = self.counts.then(|| znode::path::join(&item, DELIVERED));
            let ops = delay.into_iter().chain(count).flat_map(|path| {
                [Op::create(&path, "", CreateMode::Persistent), Op::delete(path, Version::ANY)]
            });
            let ops: Vec<Op> = ops.collect();
            self.node.set_undo(self.counts.then(|| undo_late_attempt(&item)));
            // The client sends the read after the claim, so it returns the claimed item.
            let read = async { client.get_data(&item).await };
            let error = match tokio::join!(self.node.enter_with(b"", &ops), read) {
                (Ok(true), _) if self.node.was_resent() => {
                    return Ok(ClaimResult::Claimed(client.get_data(&item).await));
                }
                (Ok(true), read) => return Ok(ClaimResult::Claimed(read)),
                (Ok(false), _) => return Ok(ClaimResult::Missed),
                (Err(error), _) => error,
            };
            match (error.kind(), error.op_index().unwrap_or(0)) {
                // Some servers accept an id with control characters. The client refuses its path.
                (ErrorKind::InvalidPath, _) => {
                    self.consumer.skip(place, &item, &error);
                    return Ok(ClaimResult::Missed);
                }
                (ErrorKind::NoNode, 0) if attempt < PARENTS_MAX => {
                    attempt += 1;
                    // Create the missing parent nodes as persistent ones, as `put` does.
                    client.ensure_path(&self.paths.claims, Parents::Persistent).await?;
                }
                (ErrorKind::QuotaExceeded, 0) if error.outcome() == Outcome::Rejected => {
                    return Err(error.with_advice(
                        "taking an item creates a node; raise the quota until the queue has room, \
                         and keep the queue below it with Queue::with_capacity",
                    ));
                }
                (_, 0) => return Err(error),
                (ErrorKind::NoNode, _) => return Ok(ClaimResult::Missed),
                (ErrorKind::NodeExists, 1) if self.excludes_delay => {
                    return Ok(ClaimResult::Delayed);
                }
                (_, 1 | 2) if self.excludes_delay => self.excludes_delay = false,
                _ => self.counts = false,
            }
        }
    }

    /// Returns the node of the claim, whose count stays.
    fn finish(&mut self) -> OwnedNode {
        self.returns = None;
        self.node.take()
    }
}

impl Drop for UndeliveredClaim {
    fn drop(&mut self) {
        let Some((place, delay)) = self.returns.take() else { return };
        if self.node.is_absent() || self.paths.client.state().is_terminal() {
            return self.consumer.put_back(place, delay);
        }
        let mut node = self.node.take().into_background();
        let (counts, consumer) = (self.counts, self.consumer.clone());
        let client = self.paths.client.for_background().without_compression();
        let path = self.paths.item(&place.name);
        drop(self.paths.client.runtime().spawn(async move {
            if counts
                && let Err(error) = undo_attempt(&client, &node, &path).await
                && !error.is_session_over()
            {
                let what = "a claim counts as an attempt although the item was not delivered, \
                            because the item's node cannot be written";
                tracing::warn!(session_id = %client.session_id(), path, %error, "{what}");
            }
            node.abandon_then(None, move |_| consumer.put_back(place, delay));
        }));
    }
}

/// Returns the number of attempts from the metadata of an item. Each claim creates and deletes a
/// child. The server cannot count down, so each claim without a delivery raises the version.
pub(super) fn attempts(item: &Stat) -> u32 {
    u32::try_from((item.cversion / 2).saturating_sub(item.version.0)).unwrap_or(0).max(1)
}

/// Raises the version of an item by one if `claim` was created.
async fn undo_attempt(client: &Client, claim: &OwnedNode, item: &str) -> Result<(), Error> {
    if !claim.exists().await? {
        return Ok(());
    }
    let first = OnceLock::new();
    // Each attempt reads the item, so that it never writes old data into a new item of that name.
    let write = || async {
        let (data, stat) = client.get_data(item).await?;
        if *first.get_or_init(|| stat.mzxid) == stat.mzxid {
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

/// Returns what raises the version of an item when the sweeper deletes a late claim to it.
fn undo_late_attempt(item: &str) -> CleanupOp {
    let item: Arc<str> = item.into();
    CleanupOp::new(move |client| {
        let item = Arc::clone(&item);
        async move {
            let (data, stat) = client.retry_idempotent(|| client.get_data(&item)).await.ok()?;
            Some(Op::set_data(&*item, data, stat.version))
        }
    })
}

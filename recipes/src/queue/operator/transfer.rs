//! Moves the items of one queue to another, many in each transaction.
//!
//! A transaction deletes each of its items and creates the copy, so a transfer can end at any
//! moment. It also creates and deletes each item's claim, which fails if a worker has the item. So
//! no claim outlasts a killed transfer, and the next one need not wait for its session to expire.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use futures::future::try_join_all;
use znode::__private::acl::of_world;
use znode::__private::{chosen_acl, op_len};
use znode::{Acl, Client, CreateMode, Error, ErrorKind, Op, Perms, Version};

use super::items::read_if_exists;
use super::{Entry, StoredQueue, describe, exists};
use crate::error::RecipeError;
use crate::queue::acked::claim::create_and_delete;
use crate::queue::acked::put::or_exhausted;
use crate::queue::format::names::Order;
use crate::support::retry::empty_if_no_node;

/// The maximum number of items that are read at once, and moved in one transaction.
const BATCH_MAX: usize = 128;
/// The size of a transaction with several items, which is well below the servers' default limit.
const BATCH_LEN_MAX: usize = 256 * 1024;

/// A move of the items that a queue had when it was listed. So items that fail again and come back
/// are not moved a second time.
#[derive(Debug)]
pub struct Transfer {
    /// The number of items that were moved so far.
    pub moved: usize,
    /// The number of items that stay, because a worker had them.
    pub claimed: usize,
    /// The client that creates the copies. It copies compressed data as it is.
    client: Client,
    target: StoredQueue,
    /// A node below which the client can create witnesses.
    witnesses: String,
    remaining: VecDeque<Move>,
    limit: usize,
    /// How many items are read next. This follows the number that have fitted into a transaction.
    batch: usize,
}

/// The nodes of an item that is to be moved.
#[derive(Debug)]
struct Move {
    item: String,
    claim: String,
    delay: Option<String>,
    /// The name of the copy, without its sequence number.
    prefix: String,
}

impl Transfer {
    /// Prepares the move of at most `limit` items. The copies get the default ACL of the client of
    /// `target`. Both clients must have the same session and chroot.
    ///
    /// # Errors
    /// `InvalidArgument` if the queues are the same, if the workers of `target` would not take the
    /// items, or if the claims of `source` are not found; `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn prepare(
        source: &StoredQueue,
        target: StoredQueue,
        limit: usize,
    ) -> Result<Self, RecipeError> {
        check_queues(source, &target).await?;
        let beside_items = list_claims_and_delays(source).await?;

        // An item from a plain queue has got the rank zero in a dead-letter queue of another kind.
        // Any queue takes it without that rank.
        let drops_rank = matches!(source.order, Some(Order::Priority | Order::Due))
            && source.order != target.order
            && source.entries.iter().all(|entry| entry.position.rank == 0);

        let mut remaining = VecDeque::new();
        for Entry { parent, order, position } in &source.entries {
            let paths = &source.parents[*parent].paths;
            let name = &position.name;
            // A time is kept as an id is, so it does not matter if one is mistaken for the other.
            let kept = if *order == Order::Due { Order::Id } else { *order };
            let new_order =
                if drops_rank && Some(*order) == source.order { Order::Put } else { kept };
            let Some(prefix) = kept.prefix_in(new_order, name).filter(|_| order.has_claims())
            else {
                let what = format!("{} cannot be moved", describe(*order));
                return Err(RecipeError::invalid_argument(&paths.path, what));
            };
            target.check_accepts(&prefix, *order)?;

            let claim = paths.claim(name);
            if !beside_items.contains(&claim) {
                let delay = Some(paths.delay(name)).filter(|delay| beside_items.contains(delay));
                remaining.push_back(Move { item: paths.item(name), claim, delay, prefix });
            }
        }

        Ok(Self {
            moved: 0,
            claimed: source.entries.len() - remaining.len(),
            client: target.paths.client.without_compression(),
            target,
            witnesses: source.paths.claims.to_string(),
            remaining,
            limit,
            batch: 1,
        })
    }

    /// Returns how many more items are moved at most.
    pub fn remaining(&self) -> usize {
        self.remaining.len().min(self.limit - self.moved)
    }

    /// Reads the next items, and moves them in one transaction. If a worker has taken one of them
    /// in the meantime, skips that item instead.
    ///
    /// # Errors
    /// `InvalidArgument` if everybody could read the copy of a protected item; `Exhausted`;
    /// `Client` with the client's own error.
    ///
    /// # Cancel safety
    /// If the future is dropped, the items may be moved without being counted.
    pub async fn step(&mut self) -> Result<(), RecipeError> {
        let next = self.remaining.iter().take(self.batch.min(self.remaining()));
        let read = try_join_all(next.map(|next| self.read(&next.item))).await?;

        let parent = self.target.smallest_parent();
        let target = &self.target.parents[parent].paths;
        let mut moves = Vec::new();
        let mut ops = Vec::new();
        let mut len = 0;
        for contents in read {
            let Some(next) = self.remaining.pop_front() else { break };
            // Another client has removed the item.
            let Some((data, version)) = contents else { continue };

            let more = next.ops(target.item(&next.prefix), &data, version);
            len += more.iter().map(|op| op_len(&self.client, op)).sum::<usize>();
            if len > BATCH_LEN_MAX && !moves.is_empty() {
                self.remaining.push_front(next);
                break;
            }
            ops.extend(more);
            moves.push(next);
        }
        if moves.is_empty() {
            self.batch = (2 * self.batch).min(BATCH_MAX);
            return Ok(());
        }
        self.batch = (2 * moves.len()).min(BATCH_MAX);

        let Err(error) = self.client.multi_proven(ops, &self.witnesses).await else {
            self.moved += moves.len();
            self.target.parents[parent].item_count += moves.len();
            return Ok(());
        };
        let Some(raced) = moves.iter().position(|next| next.is_raced_by(&error)) else {
            return Err(or_exhausted(target, RecipeError::of_change(&target.path, error)));
        };

        // Each retry has one item less, so the transfer ends.
        let raced = moves.remove(raced);
        let is_removed = error.kind() == ErrorKind::NoNode && error.path() == Some(&raced.item);
        self.claimed += usize::from(!is_removed);
        for next in moves.into_iter().rev() {
            self.remaining.push_front(next);
        }
        Ok(())
    }

    /// Returns the data and the version of an item, unless it was removed.
    async fn read(&self, item: &str) -> Result<Option<(Bytes, Version)>, RecipeError> {
        let reading = read_if_exists(&self.client, item);
        let (node, ()) = tokio::try_join!(biased; reading, self.check_opens_no_secret(item))?;
        Ok(node.map(|(data, stat)| (data, stat.version)))
    }

    /// Returns an error if everybody could read the copy of an item, but not the item itself.
    async fn check_opens_no_secret(&self, item: &str) -> Result<(), RecipeError> {
        let client = &self.client;
        if !chosen_acl(client).is_none_or(is_public) {
            return Ok(());
        }

        match client.retry_idempotent(|| client.get_acl(item)).await {
            Ok((acl, _)) if !is_public(&acl) => {
                let what = format!(
                    "the item is protected, but everybody could read it in {:?}; give that queue \
                     the ACL of its items",
                    self.target.paths.path
                );
                Err(RecipeError::invalid_argument(item, what))
            }
            Err(error) if error.kind() != ErrorKind::NoNode => {
                Err(RecipeError::client(item, error))
            }
            _ => Ok(()),
        }
    }
}

impl Move {
    /// Returns the operations that move the item to a new node whose path begins with `copy`.
    fn ops(&self, copy: String, data: &[u8], version: Version) -> Vec<Op> {
        let mut ops = create_and_delete(self.claim.clone()).to_vec();
        ops.push(Op::delete(&self.item, version));
        ops.extend(self.delay.iter().map(|delay| Op::delete(delay, Version::ANY)));
        ops.push(Op::create(copy, data, CreateMode::PersistentSequential));
        ops
    }

    /// Returns whether a transaction has failed because another client has taken this item.
    fn is_raced_by(&self, error: &Error) -> bool {
        let Some(path) = error.path() else { return false };
        match error.kind() {
            ErrorKind::NodeExists => path == self.claim,
            ErrorKind::NoNode | ErrorKind::BadVersion => {
                path == self.item || Some(path) == self.delay.as_deref()
            }
            _ => false,
        }
    }
}

async fn check_queues(source: &StoredQueue, target: &StoredQueue) -> Result<(), RecipeError> {
    let StoredQueue { paths, parents, entries, .. } = source;
    let own = parents.iter().map(|parent| &parent.paths).chain([paths]);
    if own.flat_map(|paths| [&paths.path, &paths.claims]).any(|own| *own == target.paths.path) {
        let what = "the items can only move to another queue";
        return Err(RecipeError::invalid_argument(&target.paths.path, what));
    }

    // With the wrong claims, the transfer would take items away from their workers.
    if entries.iter().any(|entry| entry.order.has_claims()) && !exists(paths, &paths.claims).await?
    {
        let what = format!(
            "the queue's claims are not at {:?}; name their path with --claims, or create that \
             node if the queue has no workers",
            paths.claims
        );
        return Err(RecipeError::invalid_argument(&paths.path, what));
    }
    Ok(())
}

/// Returns the paths of a queue's claims and delays.
async fn list_claims_and_delays(queue: &StoredQueue) -> Result<BTreeSet<String>, RecipeError> {
    let mut found = BTreeSet::new();
    for paths in queue.parents.iter().map(|parent| &parent.paths) {
        let names = paths.client.retry_idempotent(|| paths.client.get_children(&paths.claims));
        let names = empty_if_no_node(names.await).map_err(|error| paths.failed(error))?;
        found.extend(names.iter().map(|name| paths.claim(name)));
    }
    Ok(found)
}

fn is_public(acl: &[Acl]) -> bool {
    of_world(acl).intersects(Perms::READ)
}

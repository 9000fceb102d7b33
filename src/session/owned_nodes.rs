//! Counts the bytes of the ephemeral nodes that the session may own.
//!
//! Since version 3.6, Apache ZooKeeper names all ephemeral nodes of a session in the transaction
//! that ends it. Servers cannot read a transaction of more than twice `jute.maxbuffer`, neither
//! from the leader nor from their own logs (ZOOKEEPER-4306).
//!
//! The count is an upper limit. It includes creates without a reply, and nodes that other clients
//! have deleted, until a server lists the session's nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::node_changes::{ChangeKind, NodeChange, PathHash, node_len};
use crate::types::moment::Moment;

/// How long the library keeps expecting a late write. The leader drops a frozen follower after
/// `syncLimit` ticks, which are 10 seconds in the sample configuration. Such a follower closes its
/// clients' connections.
pub(crate) const LATE_MAX: Duration = Duration::from_mins(5);

/// An upper limit for the bytes of the transaction's header and digest.
const HEADER_LEN: usize = 64;
/// The bytes that only witnesses can use: enough for all of them with paths of 250 bytes. So a
/// session at its limit can still finish its work.
const WITNESS_ROOM: usize = 128 * 1024;
/// A resumed session asks for its earlier nodes once its new ones take the limit divided by this
/// number, which is 4 KiB by default. Until then, it could only take a little of the witnesses' room.
const RESUMED_DIVISOR: usize = 512;

/// The ephemeral nodes that a session may own.
#[derive(Debug)]
pub(super) struct OwnedNodes {
    /// The nodes that replies have shown, and that the session has not deleted.
    paths: BTreeSet<PathHash>,
    /// The bytes of these nodes, and of the creates that have no reply.
    bytes: usize,
    /// The limit for all nodes, including witnesses.
    bytes_max: usize,
    /// Whether the count lacks the nodes that the session had before it was resumed.
    is_incomplete: bool,
    /// The recent creates that have lost their reply, with the time of the loss.
    lost: Vec<(Moment, NodeChange)>,
}

impl OwnedNodes {
    pub(super) fn new(request_len_max: usize, is_resumed: bool) -> Self {
        Self {
            paths: BTreeSet::new(),
            bytes: 0,
            bytes_max: request_len_max.saturating_mul(2).saturating_sub(HEADER_LEN),
            is_incomplete: is_resumed,
            lost: Vec::new(),
        }
    }

    /// Returns the limit for a request that creates other ephemeral nodes than witnesses.
    pub(super) fn nodes_len_max(&self) -> usize {
        self.bytes_max - WITNESS_ROOM.min(self.bytes_max / 3)
    }

    /// Returns the count if it is so high that the application should be warned.
    pub(super) fn high_count(&self) -> Option<usize> {
        (self.bytes > self.bytes_max / 2).then_some(self.bytes)
    }

    /// Returns whether there is room for all new nodes of a request, whatever is in flight.
    pub(super) fn has_room(&self, changes: &[NodeChange]) -> bool {
        let created = changes.iter().filter(|change| change.creates_ephemeral());
        let len: usize = created.map(|change| change.len).sum();
        let limit = if self.is_incomplete {
            self.bytes_max / RESUMED_DIVISOR
        } else {
            self.limit_for(changes)
        };
        len == 0 || self.bytes + len <= limit
    }

    /// Returns whether there is room for the result of a request, which may also delete nodes, or
    /// create some that are counted already. No other change may be in flight.
    pub(super) fn has_room_for_result(&self, changes: &[NodeChange]) -> bool {
        let mut owned_afterwards = BTreeMap::new();
        let mut bytes = self.bytes;

        for change in changes.iter().filter(|change| change.kind != ChangeKind::Persistent) {
            let is_owned = change.creates_ephemeral();
            let was_owned = change.path.is_some_and(|path| {
                let earlier = owned_afterwards.insert(path, is_owned);
                earlier.unwrap_or_else(|| self.paths.contains(&path))
            });
            match (was_owned, is_owned) {
                (false, true) => bytes += change.len,
                (true, false) => bytes = bytes.saturating_sub(change.len),
                _ => {}
            }
        }
        !self.is_incomplete && bytes <= self.limit_for(changes).max(self.bytes)
    }

    pub(super) fn record_sent(&mut self, change: &NodeChange) {
        if change.creates_ephemeral() {
            self.bytes += change.len;
        }
    }

    /// Records that a server has executed a change. A sequential node has its path by now.
    pub(super) fn record_executed(&mut self, change: &NodeChange) {
        let Some(path) = change.path else { return };
        let is_surplus = if change.creates_ephemeral() {
            // Another client has deleted the earlier node at this path.
            !self.paths.insert(path)
        } else {
            self.paths.remove(&path)
        };
        if is_surplus {
            self.bytes = self.bytes.saturating_sub(change.len);
        }
    }

    pub(super) fn record_refused(&mut self, change: &NodeChange) {
        if change.creates_ephemeral() {
            self.bytes = self.bytes.saturating_sub(change.len);
        }
    }

    /// Records the changes that have lost their replies. Their new nodes stay counted.
    pub(super) fn record_lost(&mut self, now: Moment, changes: impl Iterator<Item = NodeChange>) {
        self.lost.retain(|(lost_at, _)| now < *lost_at + LATE_MAX);
        self.lost.extend(changes.filter(NodeChange::creates_ephemeral).map(|change| (now, change)));
    }

    /// Replaces the count by a server's list, which was read after a `sync`, with no change in
    /// flight. A server that was silent at `silent_at` may still execute the creates lost before.
    pub(super) fn record_list<'a>(
        &mut self,
        now: Moment,
        silent_at: Moment,
        paths: impl Iterator<Item = &'a [u8]>,
    ) {
        self.is_incomplete = false;
        self.paths.clear();
        self.bytes = 0;
        for path in paths {
            self.paths.insert(PathHash::of(path));
            self.bytes += node_len(path);
        }

        let has_been_silent = silent_at > Moment::START;
        self.lost.retain(|(lost_at, _)| {
            has_been_silent && *lost_at <= silent_at && now < *lost_at + LATE_MAX
        });
        for (_, change) in &self.lost {
            if change.path.is_none_or(|path| self.paths.insert(path)) {
                self.bytes += change.len;
            }
        }
    }

    fn limit_for(&self, changes: &[NodeChange]) -> usize {
        let has_other_nodes = changes.iter().any(|change| change.kind == ChangeKind::Ephemeral);
        if has_other_nodes { self.nodes_len_max() } else { self.bytes_max }
    }
}

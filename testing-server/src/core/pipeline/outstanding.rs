//! Change records. They contain the state that nodes will have after all pending transactions have
//! been applied. Pending transactions still wait for the disk or for a quorum.

use std::collections::VecDeque;

use znode::__private::proto::Zxid;

use crate::core::tree::acl_cache::{AclCache, AclId};
use crate::core::tree::digest::{Meta, share};
use crate::core::tree::index::{PathHasher, PathIndex};
use crate::core::tree::node::{DataNode, count};

/// The properties of a node that are needed to check a write and to compute the digest of the tree.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeState {
    pub(super) meta: Meta,
    /// The CRC of path and data from which the digest is computed; zero if digests are not
    /// predicted.
    pub(super) crc: u32,
    pub(super) child_count: i32,
    pub(super) data_len: i64,
    /// What the node contributes to the digest of the tree; zero if digests are not predicted.
    pub(super) share: u32,
    /// The owner of the node as a number, which the checks of pending writes use. For a container
    /// that was created with an ephemeral mode, it differs from the owner in `meta` until the
    /// transaction is applied.
    pub(super) owner: i64,
    pub(super) acl: AclId,
}

impl NodeState {
    /// Returns the state of a node. The digest is included only if `has_digest` is set.
    pub(super) fn of(node: &DataNode, has_digest: bool) -> Self {
        Self {
            meta: node.meta(),
            crc: if has_digest { node.image.crc() } else { 0 },
            share: if has_digest { node.share() } else { 0 },
            child_count: count(node.children().len()),
            data_len: i64::from(count(node.image.data_len())),
            owner: node.owner,
            acl: node.acl,
        }
    }
}

/// A record of how one transaction changes one node.
#[derive(Debug)]
struct ChangeRecord {
    zxid: Zxid,
    path: Box<[u8]>,
    hash: u32,
    /// The state of the node after the transaction; `None` if the transaction deletes the node.
    state: Option<NodeState>,
    /// The number of the previous record for the same path. Its transaction may have been applied
    /// already.
    previous: Option<u32>,
}

/// A position in the list of change records. Later records can be removed again.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    /// The number of the next record.
    number: u32,
    /// The predicted digest before that record.
    digest: u64,
}

/// The change records of all transactions that are prepared but not yet applied.
#[derive(Debug)]
pub(crate) struct Outstanding {
    /// The records, oldest first.
    records: VecDeque<ChangeRecord>,
    /// The number of the oldest record. Numbers wrap around, so only the difference between two
    /// numbers is meaningful.
    first: u32,
    /// The newest record of each path.
    newest: PathIndex,
    hasher: PathHasher,
    /// The predicted digest of the tree; `None` if digests are not predicted.
    digest: Option<u64>,
    /// The position at which the records of the newest transaction start.
    begun: Mark,
}

impl Outstanding {
    /// Creates an empty list of records. `seed` is the seed for the hashes of paths.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            records: VecDeque::new(),
            first: 0,
            newest: PathIndex::new(),
            hasher: PathHasher::new(seed),
            digest: None,
            begun: Mark { number: 0, digest: 0 },
        }
    }

    /// Starts the records of a new transaction.
    pub(crate) fn begin(&mut self) {
        self.begun = self.mark();
    }

    /// Removes the records of the newest transaction, because it will not be executed.
    pub(crate) fn discard_newest(&mut self, acls: &mut AclCache) {
        self.roll_back(acls, self.begun);
    }

    /// Starts to predict the digest of the tree. `digest` is the current digest. There must be no
    /// records yet.
    pub(crate) fn predict_digest(&mut self, digest: u64) {
        debug_assert!(self.records.is_empty(), "the digest does not include pending changes");
        self.digest = Some(digest);
    }

    /// Returns the digest that the tree will have after all records are applied, if digests are
    /// predicted.
    pub(crate) fn digest(&self) -> Option<u64> {
        self.digest
    }

    /// Returns whether no pending transaction changes a node.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the state that the node at `path` will have after all pending transactions. The
    /// result is `None` if no pending transaction changes the node, and `Some(None)` if one deletes
    /// it.
    pub(super) fn find(&self, path: &[u8]) -> Option<Option<NodeState>> {
        if self.records.is_empty() {
            return None;
        }
        let number = self.number_of(self.hasher.hash(path), path)?;
        self.record(number).map(|record| record.state)
    }

    /// Returns the paths that pending transactions change, with the state after each change, oldest
    /// first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&NodeState>)> {
        self.records.iter().map(|record| (&*record.path, record.state.as_ref()))
    }

    /// Adds a record of how a transaction changes a node. `before` is the state of the node before
    /// the change, and `state` the state after it. `None` means that the node does not exist.
    pub(super) fn add(
        &mut self,
        acls: &mut AclCache,
        zxid: Zxid,
        path: &[u8],
        before: Option<&NodeState>,
        mut state: Option<NodeState>,
    ) {
        // The digest is a sum, in which the node's new share replaces its old one.
        if let Some(digest) = &mut self.digest {
            if let Some(state) = &mut state {
                state.share = share(path, state.crc, &state.meta);
                *digest = digest.wrapping_add(u64::from(state.share));
            }
            let before = before.map_or(0, |before| before.share);
            *digest = digest.wrapping_sub(u64::from(before));
        }

        if let Some(state) = &state {
            acls.retain(state.acl);
        }

        let hash = self.hasher.hash(path);
        let previous = self.number_of(hash, path);
        if let Some(previous) = previous {
            self.newest.remove(hash, previous);
        }
        let number = self.next_number();
        self.records.push_back(ChangeRecord { zxid, path: path.into(), hash, state, previous });
        self.newest.insert(hash, number);
    }

    /// Returns the position after the newest record.
    pub(super) fn mark(&self) -> Mark {
        Mark { number: self.next_number(), digest: self.digest.unwrap_or_default() }
    }

    /// Removes all records after `mark`. For each changed path, the previous record becomes valid
    /// again. This includes the parents of created nodes. Otherwise, the next sequential node would
    /// get a wrong number (ZOOKEEPER-1624).
    pub(super) fn roll_back(&mut self, acls: &mut AclCache, mark: Mark) {
        if let Some(digest) = &mut self.digest {
            *digest = mark.digest;
        }

        while self.next_number() != mark.number {
            let Some(record) = self.records.pop_back() else {
                return;
            };

            let number = self.next_number();
            self.newest.remove(record.hash, number);
            // If the previous record is gone, its transaction is applied, and the tree has the
            // node.
            if let Some(previous) = record.previous
                && self.record(previous).is_some()
            {
                self.newest.insert(record.hash, previous);
            }
            release(acls, &record);
        }
    }

    /// Removes all records, because their transactions will not be applied. `digest` is the digest
    /// of the tree without these transactions.
    pub(crate) fn clear(&mut self, acls: &mut AclCache, digest: u64) {
        self.roll_back(acls, Mark { number: self.first, digest });
    }

    /// Removes the records of all transactions up to `zxid`, because they were applied.
    pub(crate) fn applied(&mut self, acls: &mut AclCache, zxid: Zxid) {
        while self.records.front().is_some_and(|record| record.zxid <= zxid)
            && let Some(record) = self.records.pop_front()
        {
            self.newest.remove(record.hash, self.first);
            self.first = self.first.wrapping_add(1);
            release(acls, &record);
        }
    }

    fn next_number(&self) -> u32 {
        let len = u32::try_from(self.records.len()).expect("waiting writes are bounded");
        self.first.wrapping_add(len)
    }

    fn record(&self, number: u32) -> Option<&ChangeRecord> {
        self.records.get(number.wrapping_sub(self.first) as usize)
    }

    fn number_of(&self, hash: u32, path: &[u8]) -> Option<u32> {
        self.newest
            .find(hash, |number| self.record(number).is_some_and(|record| &*record.path == path))
    }
}

fn release(acls: &mut AclCache, record: &ChangeRecord) {
    if let Some(state) = &record.state {
        acls.release(state.acl);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(version: i32) -> Option<NodeState> {
        let none = Zxid::ZERO;
        let meta = Meta {
            czxid: none,
            mzxid: none,
            pzxid: none,
            ctime_ms: 0,
            mtime_ms: 0,
            version,
            cversion: 0,
            aversion: 0,
            owner: 0,
        };
        Some(NodeState {
            meta,
            crc: 0,
            share: 0,
            child_count: 0,
            data_len: 0,
            owner: 0,
            acl: AclId::OPEN,
        })
    }

    fn version(outstanding: &Outstanding) -> Option<i32> {
        Some(outstanding.find(b"/a")??.meta.version)
    }

    #[test]
    fn rollback_restores_the_previous_change_record() {
        let mut acls = AclCache::new(PathHasher::new(0));
        let mut outstanding = Outstanding::new(0);
        outstanding.add(&mut acls, Zxid(1), b"/a", None, state(1));
        let mark = outstanding.mark();
        outstanding.add(&mut acls, Zxid(2), b"/a", None, state(2));
        outstanding.add(&mut acls, Zxid(2), b"/a", None, None);
        assert!(matches!(outstanding.find(b"/a"), Some(None)));
        outstanding.roll_back(&mut acls, mark);
        assert_eq!(version(&outstanding), Some(1));
        outstanding.applied(&mut acls, Zxid(1));
        assert!(outstanding.find(b"/a").is_none());
    }

    #[test]
    fn rollback_does_not_restore_an_applied_change_record() {
        let mut acls = AclCache::new(PathHasher::new(0));
        let mut outstanding = Outstanding::new(0);
        outstanding.add(&mut acls, Zxid(1), b"/a", None, state(1));
        let mark = outstanding.mark();
        outstanding.add(&mut acls, Zxid(2), b"/a", None, state(2));
        outstanding.applied(&mut acls, Zxid(1));
        assert_eq!(version(&outstanding), Some(2));
        outstanding.roll_back(&mut acls, mark);
        assert!(outstanding.find(b"/a").is_none());
    }
}

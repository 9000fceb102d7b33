//! `Slot`: what a cache knows about the node at one path, and whether the node is being read.

use std::sync::Arc;

use znode::{Error, Stat, Zxid};

use super::entry::CacheEntry;
use super::written;
use crate::cache::cached_node::CachedNode;

#[derive(Debug, Default)]
pub(super) struct Slot {
    pub(super) held: CacheEntry,
    pub(super) reading: ReadState,
    /// While the node is read again: all nodes at this path whose `czxid` is lower than this were
    /// deleted.
    pub(super) deleted_at: Zxid,
    /// Whether the node must be seen again because events may have been missed.
    pub(super) is_stale: bool,
    /// After this transaction, or after a later one, the node was in the state of the copy.
    pub(super) confirmed_at: Zxid,
    /// Whether the ensemble may have lost the transactions of the copy, and used their ids for
    /// other changes.
    pub(super) is_distrusted: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ReadState {
    #[default]
    Not,
    /// The node will be read.
    Waiting { with_children: bool },
    /// The node is being read.
    UnderWay,
    /// The node is being read, but has changed since the read began, so it will be read again.
    Reread { with_children: bool },
}

/// How a node has to be read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Reread {
    pub(super) with_children: bool,
    /// All nodes at this path whose `czxid` is lower than this were deleted.
    pub(super) deleted_at: Zxid,
}

impl Slot {
    /// Returns a transaction that shows how old the copy is: after this transaction, or after a
    /// later one, the node was in the state of the copy. All events up to `processed` must have
    /// been processed.
    pub(super) fn as_of(&self, processed: Zxid) -> Zxid {
        match self.is_stale || self.reading != ReadState::Not {
            true => self.confirmed_at,
            false => self.confirmed_at.max(processed),
        }
    }

    /// Returns the metadata of the copy, so that data that has not changed is not read again.
    /// Returns `None` if the data must be read.
    pub(super) fn known(&self) -> Option<Stat> {
        self.held.stat().filter(|_| !self.is_distrusted)
    }

    /// Records that the node has to be read.
    pub(super) fn schedule_read(&mut self, with_children: bool, deleted_at: Zxid) {
        if self.reading.is_under_way() {
            self.deleted_at = self.deleted_at.max(deleted_at);
        }
        self.reading.schedule_read(with_children);
    }

    /// Records that the node was read. Returns how the node has to be read again, or `None` if that
    /// is not necessary.
    pub(super) fn done(&mut self) -> Option<Reread> {
        let deleted_at = std::mem::take(&mut self.deleted_at);
        match std::mem::take(&mut self.reading) {
            ReadState::Reread { with_children } => Some(Reread { with_children, deleted_at }),
            _ => None,
        }
    }

    /// Stores the copy of a node.
    pub(super) fn hold(&mut self, node: &Arc<CachedNode>) {
        self.is_distrusted = false;
        self.held = CacheEntry::new(node);
    }

    /// Removes the copy of the node, and returns it.
    pub(super) fn clear(&mut self, path: &Arc<str>) -> Option<Arc<CachedNode>> {
        self.is_distrusted = false;
        std::mem::take(&mut self.held).node(path)
    }

    /// Records why the node cannot be read. Removes the copy of the node, and returns it.
    pub(super) fn refuse(&mut self, path: &Arc<str>, why: Error) -> Option<Arc<CachedNode>> {
        self.is_distrusted = false;
        std::mem::replace(&mut self.held, CacheEntry::Refused(Box::new(why))).node(path)
    }

    /// Records that the node was in the state of the copy after this transaction, or after a later
    /// one.
    pub(super) fn confirm_at(&mut self, zxid: Zxid) {
        self.confirmed_at = self.confirmed_at.max(zxid);
    }

    /// Returns whether the data of the copy belongs to this metadata.
    pub(super) fn has(&self, stat: &Stat) -> bool {
        self.known().is_some_and(|held| written(&held) == written(stat))
    }

    /// Returns whether the result of a read is newer than the copy, although the node has already
    /// changed again. Without this, a node that changes faster than it can be read would never be
    /// updated.
    pub(super) fn is_newer(&self, stat: &Stat, with_data: bool, deleted_at: Zxid) -> bool {
        let is_newer = |held: Stat| self.is_distrusted || stat.mzxid > held.mzxid;
        with_data && stat.czxid > deleted_at && self.held.stat().is_none_or(is_newer)
    }
}

impl ReadState {
    pub(super) fn is_under_way(self) -> bool {
        matches!(self, Self::UnderWay | Self::Reread { .. })
    }

    fn schedule_read(&mut self, with_children: bool) {
        *self = match *self {
            Self::Not => Self::Waiting { with_children },
            Self::Waiting { with_children: before } => {
                Self::Waiting { with_children: before || with_children }
            }
            Self::UnderWay => Self::Reread { with_children },
            Self::Reread { with_children: before } => {
                Self::Reread { with_children: before || with_children }
            }
        };
    }

    /// Records that the read of the node begins. Returns whether it includes the children.
    pub(super) fn ask(&mut self) -> bool {
        let before = std::mem::replace(self, Self::UnderWay);
        before == Self::Waiting { with_children: true }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the size of a slot, because a cache has one for each node.
    #[test]
    fn slot_takes_at_most_48_bytes() {
        assert!(size_of::<Slot>() <= 48, "{}", size_of::<Slot>());
    }
}

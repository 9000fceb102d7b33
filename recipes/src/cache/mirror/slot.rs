//! `Slot`: what a cache knows about the node at one path, and whether the node is being read.

use std::sync::Arc;

use znode::{Error, Stat, Zxid};

use super::entry::CacheEntry;
use super::write_id;
use crate::cache::cached_node::CachedNode;

/// The copy of the node at one path, how recent it is, and the state of its next read.
#[derive(Debug, Default)]
pub(super) struct Slot {
    pub(super) entry: CacheEntry,
    pub(super) read_state: ReadState,
    /// The newest deletion that was noticed during the read in flight: all nodes at this path with
    /// a lower `czxid` were deleted.
    pub(super) deleted_at: Zxid,
    /// Whether the node must be read again because events may have been missed.
    pub(super) is_stale: bool,
    /// The node matched the copy as of this zxid or a later one.
    pub(super) confirmed_at: Zxid,
    /// Whether the ensemble may have lost the transactions of the copy, and used their zxids for
    /// other changes.
    pub(super) is_distrusted: bool,
}

/// Whether a node is being read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ReadState {
    #[default]
    Idle,
    /// The node is in the read queue.
    Queued { with_children: bool },
    /// The node is being read.
    InFlight,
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
    /// Returns how recent the copy is: the node matched the copy as of this zxid or a later one.
    /// All events up to `processed` must have been processed.
    pub(super) fn as_of(&self, processed: Zxid) -> Zxid {
        if self.is_stale || self.read_state != ReadState::Idle {
            self.confirmed_at
        } else {
            // No event has reported a change, so the copy is still accurate.
            self.confirmed_at.max(processed)
        }
    }

    /// Returns the metadata of the copy, so that data that has not changed is not read again.
    /// Returns `None` if the data must be read.
    pub(super) fn trusted_stat(&self) -> Option<Stat> {
        if self.is_distrusted { None } else { self.entry.stat() }
    }

    /// Records that the node has to be read.
    pub(super) fn schedule_read(&mut self, with_children: bool, deleted_at: Zxid) {
        // Only a read that was sent before the deletion can still return the deleted node.
        if self.read_state.is_in_flight() {
            self.deleted_at = self.deleted_at.max(deleted_at);
        }
        self.read_state.schedule_read(with_children);
    }

    /// Records that the node was read. Returns how the node has to be read again, or `None` if that
    /// is not necessary.
    pub(super) fn finish_read(&mut self) -> Option<Reread> {
        let deleted_at = std::mem::take(&mut self.deleted_at);
        match std::mem::take(&mut self.read_state) {
            ReadState::Reread { with_children } => Some(Reread { with_children, deleted_at }),
            _ => None,
        }
    }

    /// Stores the copy of a node.
    pub(super) fn store(&mut self, node: &Arc<CachedNode>) {
        self.is_distrusted = false;
        self.entry = CacheEntry::new(node);
    }

    /// Removes the copy of the node, and returns it.
    pub(super) fn clear(&mut self, path: &Arc<str>) -> Option<Arc<CachedNode>> {
        self.is_distrusted = false;
        std::mem::take(&mut self.entry).node(path)
    }

    /// Records why the node cannot be read. Removes the copy of the node, and returns it.
    pub(super) fn mark_refused(
        &mut self,
        path: &Arc<str>,
        error: Error,
    ) -> Option<Arc<CachedNode>> {
        self.is_distrusted = false;
        let previous = std::mem::replace(&mut self.entry, CacheEntry::Refused(Box::new(error)));
        previous.node(path)
    }

    /// Records that the node matched the copy as of this zxid or a later one.
    pub(super) fn confirm_at(&mut self, zxid: Zxid) {
        self.confirmed_at = self.confirmed_at.max(zxid);
    }

    /// Returns whether the data of the copy belongs to this metadata.
    pub(super) fn has_data_of(&self, stat: &Stat) -> bool {
        self.trusted_stat().is_some_and(|cached| write_id(&cached) == write_id(stat))
    }

    /// Returns whether the outcome of a read should replace the copy, although the node has already
    /// changed again. It must contain data, show a node that was created after `deleted_at`, and be
    /// newer than the copy.
    pub(super) fn is_superseded_by(&self, stat: &Stat, with_data: bool, deleted_at: Zxid) -> bool {
        if !with_data || stat.czxid <= deleted_at {
            return false;
        }
        self.trusted_stat().is_none_or(|cached| stat.mzxid > cached.mzxid)
    }
}

impl ReadState {
    pub(super) fn is_in_flight(self) -> bool {
        matches!(self, Self::InFlight | Self::Reread { .. })
    }

    fn schedule_read(&mut self, with_children: bool) {
        *self = match *self {
            Self::Idle => Self::Queued { with_children },
            Self::Queued { with_children: before } => {
                Self::Queued { with_children: before || with_children }
            }
            Self::InFlight => Self::Reread { with_children },
            Self::Reread { with_children: before } => {
                Self::Reread { with_children: before || with_children }
            }
        };
    }

    /// Records that the read of the node begins. Returns whether it includes the children.
    pub(super) fn begin(&mut self) -> bool {
        let before = std::mem::replace(self, Self::InFlight);
        before == Self::Queued { with_children: true }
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

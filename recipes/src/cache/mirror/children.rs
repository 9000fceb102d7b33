//! Compares a server's list of a node's children with the children that a cache knows.

use std::sync::Arc;

use znode::Zxid;

use super::read_window::{SAMPLES_MAX, depth};
use super::slot::{ReadState, Slot};
use super::{Mirror, Phase};

impl Mirror {
    /// Compares the known children of a node with a new list of its children. Queues reads of all
    /// children that are either only known or only in the new list.
    ///
    /// A long list blocks the thread until the comparison ends. To keep this time short, each new
    /// child gets a complete slot at once, which saves several searches in the map of slots.
    pub(super) fn compare_children(&mut self, path: &Arc<str>, children: &[String]) {
        let mut listed: Vec<Arc<str>> = children
            .iter()
            .map(|name| Arc::<str>::from(znode::path::join(path, name)))
            .filter(|child| self.reach.reads(child))
            .collect();
        listed.sort_unstable();
        listed.dedup();

        // A known child that is not listed may be newer than the list. Only a read shows whether it
        // was deleted.
        let unlisted: Vec<Arc<str>> = self
            .descendants(path)
            .filter(|known| znode::path::parent(known) == Some(&**path))
            .filter(|known| listed.binary_search(known).is_err())
            .cloned()
            .collect();
        for child in unlisted {
            self.schedule_read(&child, false, Zxid::ZERO);
        }

        // An incomplete mirror stays incomplete until it has read each listed child. That includes
        // those whose first read an event has already scheduled.
        let is_stale = self.phase != Phase::Complete;
        let mut new_children = Vec::new();
        for child in listed {
            let Some(slot) = self.slots.get(&child) else {
                new_children.push(child);
                continue;
            };
            let awaits_first_read = !slot.entry.is_node() && slot.read_state != ReadState::Idle;
            if is_stale && awaits_first_read {
                self.mark_stale(&child);
            }
        }

        let confirmed_at = self.absent_as_of();
        let read_state = ReadState::Queued { with_children: true };
        for child in interleave(&new_children) {
            let slot = Slot { read_state, is_stale, confirmed_at, ..Slot::default() };
            self.slots.insert(Arc::clone(child), slot);
        }
        if is_stale {
            self.stale_count += new_children.len();
        }
        self.queue_children(new_children);
    }

    /// Queues the first reads of a node's children. The first ones at a new depth go ahead of all
    /// others, so that the size of such nodes is known by the time that the rest is due.
    fn queue_children(&mut self, mut children: Vec<Arc<str>>) {
        let Some(depth) = children.first().map(|child| depth(child)) else { return };
        if depth > self.deepest_queued {
            self.deepest_queued = depth;
            for sample in children.drain(..children.len().min(SAMPLES_MAX)).rev() {
                self.read_queue.push_front(sample);
            }
        }
        self.read_queue.extend(children);
    }
}

/// Returns sorted paths in another order, in which inserting them into a B-tree uses less memory.
/// Inserting in sorted order splits each full leaf of the tree and never adds to its first half. So
/// the paths that belong into those halves come last. (A leaf of the standard library has 11
/// entries and is split at the 7th.)
fn interleave(paths: &[Arc<str>]) -> impl Iterator<Item = &Arc<str>> {
    let early = paths.iter().enumerate().filter(|(index, _)| index % 12 < 7);
    let late = paths.iter().enumerate().filter(|(index, _)| index % 12 >= 7);
    early.chain(late).map(|(_, path)| path)
}

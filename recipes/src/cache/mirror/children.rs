//! Compares a server's list of a node's children with the children that a cache knows.

use std::sync::Arc;

use znode::Zxid;

use super::slot::{ReadState, Slot};
use super::{Mirror, Phase};

impl Mirror {
    /// Compares the known children of a node with a new list of its children. Queues reads of all
    /// children that are either only known or only in the new list.
    ///
    /// A long list blocks the thread until the comparison ends. To keep this time short, each new
    /// child gets a complete slot at once, which saves several searches in the map of slots.
    pub(super) fn compare_children(&mut self, path: &Arc<str>, children: &[String]) {
        let listed = children.iter().map(|name| Arc::<str>::from(znode::path::join(path, name)));
        let mut listed: Vec<Arc<str>> = listed.filter(|child| self.reach.reads(child)).collect();
        listed.sort_unstable();
        listed.dedup();
        let is_child = |below: &&Arc<str>| znode::path::parent(below) == Some(&**path);
        let is_unlisted = |known: &&Arc<str>| listed.binary_search(known).is_err();
        let unlisted = self.below(path).filter(is_child).filter(is_unlisted);
        for child in unlisted.cloned().collect::<Vec<_>>() {
            self.schedule_read(&child, false, Zxid::ZERO);
        }
        let is_stale = self.phase != Phase::Whole;
        let mut new = Vec::new();
        for child in listed {
            let is_unseen = |slot: &Slot| !slot.held.is_node() && slot.reading != ReadState::Not;
            match self.slots.get(&child) {
                Some(slot) if is_stale && is_unseen(slot) => self.mark_stale(&child),
                Some(_) => {}
                None => new.push(child),
            }
        }
        let (confirmed_at, reading) =
            (self.absent_as_of(), ReadState::Waiting { with_children: true });
        for child in interleave(&new) {
            let slot = Slot { reading, is_stale, confirmed_at, ..Slot::default() };
            self.slots.insert(Arc::clone(child), slot);
        }
        self.stale_count += if is_stale { new.len() } else { 0 };
        self.waiting.extend(new);
    }
}

/// Returns sorted paths in another order, in which inserting them into a B-tree uses less memory.
/// Inserting in sorted order splits each full leaf of the tree and never adds to its first half. So
/// the paths that belong into those halves come last. (A leaf of the standard library has 11
/// entries and is split at the 7th.)
fn interleave(paths: &[Arc<str>]) -> impl Iterator<Item = &Arc<str>> {
    let (first, last) = (paths.iter().enumerate(), paths.iter().enumerate());
    let first = first.filter(|(number, _)| number % 12 < 7);
    first.chain(last.filter(|(number, _)| number % 12 >= 7)).map(|(_, path)| path)
}

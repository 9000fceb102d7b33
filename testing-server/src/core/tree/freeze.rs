//! Freezes of the tree. A freeze preserves the state of the tree at one moment, from which a
//! snapshot is written while the tree changes.
//!
//! Starting a freeze copies nothing. When a node changes, its old state is saved once, in the
//! newest freeze. An older freeze also uses the states saved in later freezes: if a node did not
//! change between two freezes, its state was the same for both. Path and data are moved, never
//! copied. So a freeze costs one bit for each node, and memory for the nodes that change during the
//! freeze.
//!
//! Nodes are returned in the order of their numbers, with one exception: if an ancestor of a node
//! was not returned yet, the ancestor comes first.

use std::collections::BTreeMap;

use super::Tree;
use super::acl_cache::{AclCache, AclId};
use super::digest::Meta;
use super::node::{DataNode, Image, NodeId};
use super::slab::Slab;

/// The maximum number of node numbers that one call examines, whether or not a node has this
/// number.
const SCANNED_MAX: u32 = 16 * 1024;

/// Identifies a freeze.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FreezeId(u32);

/// All active freezes, oldest first.
#[derive(Debug, Default)]
pub(super) struct Freezes {
    list: Vec<Freeze>,
    next: u32,
}

/// A freeze: the state of the tree at one moment.
#[derive(Debug)]
struct Freeze {
    id: FreezeId,
    /// The first node number that was not in use at the start of the freeze. Nodes with this number
    /// or a greater one were created later.
    bound: u32,
    /// The old states of nodes that changed after this freeze and before the next one.
    saved: BTreeMap<u32, Saved>,
    /// A bit set with a bit for each node that was already returned.
    visited: Vec<u64>,
    /// The next node number to examine.
    cursor: u32,
}

/// What a node number referred to at the time of a freeze: a node, or nothing.
#[derive(Debug)]
enum Saved {
    Nothing,
    Node(SavedNode),
}

#[derive(Debug)]
struct SavedNode {
    meta: Meta,
    parent: NodeId,
    /// The node's access control list. This value holds a reference to the list.
    acl: AclId,
    /// The node's path and data; `None` while they are still in the tree.
    image: Option<Image>,
}

/// The state of a node at the time of a freeze.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrozenNode<'a> {
    /// The node's path and data.
    pub(crate) image: &'a Image,
    /// The node's metadata.
    pub(crate) meta: Meta,
    /// The node's access control list.
    pub(crate) acl: AclId,
    parent: NodeId,
}

impl Freezes {
    /// Returns whether there is no active freeze.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Saves the state of a node that is about to change or was just removed.
    pub(super) fn save(&mut self, id: NodeId, node: &DataNode, acls: &mut AclCache) {
        let Some(newest) = self.newest_needing(id) else { return };
        newest.saved.entry(id.0).or_insert_with(|| {
            acls.retain(node.acl);
            Saved::Node(SavedNode {
                meta: node.meta(),
                parent: node.parent,
                acl: node.acl,
                image: None,
            })
        });
    }

    /// Saves the path and data that a node had before a write replaced them. The other properties
    /// of the node are already saved.
    #[inline]
    pub(super) fn keep(&mut self, id: NodeId, lost: Image) {
        if let Some(newest) = self.list.last_mut()
            && let Some(Saved::Node(SavedNode { image: image @ None, .. })) =
                newest.saved.get_mut(&id.0)
        {
            *image = Some(lost);
        }
    }

    /// Records that a new node uses this number, and that no node had it at the time of the newest
    /// freeze.
    #[inline]
    pub(super) fn created(&mut self, id: NodeId) {
        if let Some(newest) = self.newest_needing(id) {
            newest.saved.entry(id.0).or_insert(Saved::Nothing);
        }
    }

    /// Returns the newest freeze, which saves the old state of a node. Returns `None` if no freeze
    /// needs this state.
    fn newest_needing(&mut self, id: NodeId) -> Option<&mut Freeze> {
        if !self.list.iter().any(|freeze| freeze.needs(id)) {
            return None;
        }
        self.list.last_mut()
    }

    fn find(&self, id: FreezeId) -> Option<usize> {
        self.list.iter().position(|freeze| freeze.id == id)
    }
}

impl Freeze {
    fn needs(&self, id: NodeId) -> bool {
        id.0 < self.bound && !self.is_visited(id)
    }

    fn is_visited(&self, id: NodeId) -> bool {
        self.visited.get(id.0 as usize / 64).is_some_and(|bits| bits >> (id.0 % 64) & 1 == 1)
    }

    fn mark_visited(&mut self, id: NodeId) {
        if let Some(bits) = self.visited.get_mut(id.0 as usize / 64) {
            *bits |= 1 << (id.0 % 64);
        }
    }
}

impl Tree {
    /// Freezes the current state of the tree until [`thaw`](Self::thaw) is called. Several freezes
    /// can be active at the same time.
    pub(crate) fn freeze(&mut self) -> FreezeId {
        let id = FreezeId(self.freezes.next);
        self.freezes.next = self.freezes.next.wrapping_add(1);
        let bound = self.nodes.bound();
        let visited = vec![0; bound as usize / 64 + 1];
        self.freezes.list.push(Freeze { id, bound, saved: BTreeMap::new(), visited, cursor: 0 });
        id
    }

    /// Continues the numbering of freezes of another tree, which this tree replaces. So the id of a
    /// freeze of the old tree never identifies a freeze of this tree.
    pub(crate) fn continue_freeze_ids(&mut self, before: &Self) {
        self.freezes.next = self.freezes.next.max(before.freezes.next);
    }

    /// Passes nodes of a freeze to `put` until `put` returns `true`, or until many node numbers
    /// were examined. Ancestors come before their descendants. Returns `true` if there are more
    /// nodes, `false` if there are none, and `None` if the freeze does not exist.
    pub(crate) fn frozen(
        &mut self,
        id: FreezeId,
        mut put: impl FnMut(FrozenNode<'_>) -> bool,
    ) -> Option<bool> {
        let at = self.freezes.find(id)?;
        let freeze = &self.freezes.list[at];
        let from = freeze.cursor;
        let bound = freeze.bound;
        let end = bound.min(from.saturating_add(SCANNED_MAX));

        let mut chain = Vec::new();
        for number in from..end {
            self.freezes.list[at].cursor = number + 1;
            self.chain(at, NodeId(number), &mut chain);
            let mut enough = false;
            while let Some(id) = chain.pop() {
                enough |= self.visit(at, id, &mut put);
            }
            if enough {
                break;
            }
        }
        Some(self.freezes.list[at].cursor < bound)
    }

    /// Ends a freeze. If older freezes still need the states that this freeze has saved, the
    /// previous freeze receives them.
    pub(crate) fn thaw(&mut self, id: FreezeId) {
        let Some(at) = self.freezes.find(id) else { return };
        let ended = self.freezes.list.remove(at);
        let older = &mut self.freezes.list[..at];
        for (number, saved) in ended.saved {
            let acl = match &saved {
                Saved::Node(node) => Some(node.acl),
                Saved::Nothing => None,
            };
            let needed = older.iter().any(|freeze| freeze.needs(NodeId(number)));
            let heir = older.last_mut().filter(|_| needed);
            let taken = heir.is_some_and(|heir| heir.inherit(number, saved));
            if let Some(acl) = acl.filter(|_| !taken) {
                self.acls.release(acl);
            }
        }
    }

    /// Appends a node and those ancestors that were not returned yet to `above`. The node comes
    /// first, and its highest ancestor last.
    fn chain(&self, at: usize, id: NodeId, above: &mut Vec<NodeId>) {
        let mut id = id;
        while !self.freezes.list[at].is_visited(id)
            && let Some(node) = view(&self.nodes, &self.freezes.list[at..], id)
        {
            above.push(id);
            if node.parent == id {
                break;
            }
            id = node.parent;
        }
    }

    fn visit(
        &mut self,
        at: usize,
        id: NodeId,
        put: &mut impl FnMut(FrozenNode<'_>) -> bool,
    ) -> bool {
        let node = view(&self.nodes, &self.freezes.list[at..], id);
        let enough = put(node.expect("the freeze contains the node"));
        let freeze = &mut self.freezes.list[at];
        freeze.mark_visited(id);
        // No older freeze needs this node any more.
        if at == 0
            && let Some(Saved::Node(node)) = freeze.saved.remove(&id.0)
        {
            self.acls.release(node.acl);
        }
        enough
    }
}

impl Freeze {
    /// Takes a saved state from a later freeze that has ended. Returns `false` if this freeze
    /// already has a saved state for the node. In this case, at most the path and data are taken.
    fn inherit(&mut self, number: u32, later: Saved) -> bool {
        match (self.saved.get_mut(&number), later) {
            (None, later) => {
                self.saved.insert(number, later);
                return true;
            }
            (Some(Saved::Node(SavedNode { image: image @ None, .. })), Saved::Node(later)) => {
                *image = later.image;
            }
            _ => {}
        }
        false
    }
}

/// Returns the state of a node at the time of the first freeze in `freezes`.
fn view<'a>(
    nodes: &'a Slab<DataNode>,
    freezes: &'a [Freeze],
    id: NodeId,
) -> Option<FrozenNode<'a>> {
    let mut saved = freezes.iter().filter_map(|freeze| freeze.saved.get(&id.0));
    match saved.next() {
        // The node has not changed since the freeze.
        None => {
            let node = nodes.get(id.0)?;
            Some(FrozenNode {
                image: &node.image,
                meta: node.meta(),
                acl: node.acl,
                parent: node.parent,
            })
        }
        Some(Saved::Nothing) => None,
        Some(Saved::Node(node)) => {
            // An image is saved only when it is replaced, so a later freeze or the tree may still
            // have it.
            let image = node.image.as_ref().or_else(|| {
                saved.find_map(|later| match later {
                    Saved::Node(later) => later.image.as_ref(),
                    Saved::Nothing => None,
                })
            });
            let image = image.or_else(|| nodes.get(id.0).map(|node| &node.image))?;
            Some(FrozenNode { image, meta: node.meta, acl: node.acl, parent: node.parent })
        }
    }
}

#[cfg(test)]
impl Tree {
    /// Returns whether there is no active freeze, so that no old states are saved.
    pub(crate) fn has_no_freeze(&self) -> bool {
        self.freezes.list.is_empty()
    }
}

//! The data tree: all nodes with their children, owners and access control lists, indexed by path.
//!
//! | module | content |
//! |---|---|
//! | [`node`] | one node, its data and its `Stat` |
//! | [`slab`], [`index`] | nodes by number, and the index from paths to numbers |
//! | [`quota`] | limits and usage of subtrees |
//! | [`ephemerals`], [`containers`] | ephemeral nodes, containers, and nodes with a time to live |
//! | [`acl_cache`] | access control lists, each stored once |
//! | [`watches`], [`string_arena`] | watches, and a compact store for their paths |
//! | [`digest`] | the checksum with which the trees of two servers are compared |
//! | [`freeze`] | the old state of the tree while a snapshot is written |
//! | [`restore`] | restoring a tree from files |
//!
//! The tree applies changes that were checked before. It checks no permissions, and a missing node
//! is its only error. It never reads a clock or a random number.

pub(crate) mod acl_cache;
pub(crate) mod containers;
pub(crate) mod digest;
pub(crate) mod ephemerals;
pub(crate) mod freeze;
pub(crate) mod index;
pub(crate) mod node;
pub(crate) mod quota;
pub(crate) mod restore;
pub(crate) mod slab;
mod string_arena;
pub(crate) mod watches;

#[cfg(test)]
mod model_tests;

use std::collections::BTreeSet;

use znode::__private::proto::{AclRecord, Perms, Zxid};

use acl_cache::{AclCache, AclId};
use containers::OwnerKind;
use digest::Digest;
use ephemerals::Ephemerals;
use freeze::Freezes;
use index::{PathHasher, PathIndex};
use node::{DataNode, Image, NodeId};
use quota::{Amounts, QuotaNode, Quotas, usage_path};
use slab::Slab;

/// ZooKeeper's own nodes, which every tree has. They cannot be deleted.
const RESERVED: [&[u8]; 4] = [b"/", b"/zookeeper", b"/zookeeper/quota", CONFIG_PATH];

/// The node in which clients read the configuration of the ensemble.
pub(crate) const CONFIG_PATH: &[u8] = b"/zookeeper/config";

/// The number of the root, which is the first node that is created.
const ROOT: NodeId = NodeId(0);

/// The data tree.
#[derive(Debug)]
pub(crate) struct Tree {
    nodes: Slab<DataNode>,
    index: PathIndex,
    hasher: PathHasher,
    /// The total length of all paths and data in bytes.
    data_size: usize,
    /// The access control lists of nodes and of pending transactions.
    pub(crate) acls: AclCache,
    ephemerals: Ephemerals,
    /// Containers and nodes with a time to live.
    reapable: BTreeSet<NodeId>,
    pub(crate) quotas: Quotas,
    /// The digest of the tree; `None` if the server does not keep one.
    digest: Option<Digest>,
    /// The old states of changed nodes that snapshots in progress still need.
    freezes: Freezes,
}

/// The result of deleting a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deleted {
    /// The access control list of the deleted node. The caller must release the reference to it.
    pub(crate) acl: AclId,
    /// The former parent of the deleted node.
    pub(crate) parent: NodeId,
}

/// A node that a transaction creates.
#[derive(Debug)]
pub(crate) struct NewNode {
    /// The path and data of the node.
    pub(crate) image: Image,
    /// The access control list of the node. The reference to it belongs to the node from then on.
    pub(crate) acl: AclId,
    /// The owner of the node as a number, in the encoding of `OwnerKind`.
    pub(crate) owner: i64,
    /// The number of children ever created under the parent, including this node.
    pub(crate) parent_cversion: i32,
}

impl Tree {
    /// Creates a tree that contains only ZooKeeper's own nodes. `seed` is the seed for the hashes
    /// of paths.
    pub(crate) fn new(seed: u64) -> Self {
        let hasher = PathHasher::new(seed);
        let mut tree = Self {
            nodes: Slab::new(),
            index: PathIndex::new(),
            hasher,
            data_size: 0,
            acls: AclCache::new(hasher),
            ephemerals: Ephemerals::default(),
            reapable: BTreeSet::new(),
            quotas: Quotas::default(),
            digest: None,
            freezes: Freezes::default(),
        };

        // These nodes are inserted directly, so that the numbers of created children stay zero.
        for path in RESERVED {
            let parent = parent(path).and_then(|parent| tree.lookup(parent)).unwrap_or(ROOT);
            tree.acls.retain(AclId::OPEN);
            let node = new_node(Image::new(path, Some(b"")), AclId::OPEN, 0, parent);
            let id = tree.insert(node);
            if id != ROOT {
                tree.link(parent, id);
            }
        }

        let read_only = tree.acls.intern(&[AclRecord::new(Perms::READ, "world", "anyone")]);
        tree.set_acl(CONFIG_PATH, read_only, -1);
        tree
    }

    /// Starts to keep a digest, computed from all current nodes.
    pub(crate) fn keep_digest(&mut self) {
        self.digest = Some(Digest::new(&self.nodes));
    }

    /// Returns the digest of the tree, or zero if the server does not keep a digest.
    pub(crate) fn digest(&mut self) -> u64 {
        self.digest.as_mut().map_or(0, |digest| digest.settle(&self.nodes))
    }

    /// Changes a node. Every change of a node's path, data, access control list or metadata must
    /// use this method. It updates the digest, and saves the old state for snapshots in progress.
    fn change<T>(&mut self, id: NodeId, change: impl FnOnce(&mut DataNode) -> T) -> T {
        let node = &mut self.nodes[id.0];
        if !self.freezes.is_empty() {
            self.freezes.save(id, node, &mut self.acls);
        }
        if let Some(digest) = &mut self.digest {
            digest.note_changed(id, node);
        }
        change(node)
    }

    /// Returns the number of the node at `path`. The empty path means the root.
    pub(crate) fn lookup(&self, path: &[u8]) -> Option<NodeId> {
        let path = if path.is_empty() { b"/" } else { path };
        self.find(self.hasher.hash(path), path)
    }

    fn find(&self, hash: u32, path: &[u8]) -> Option<NodeId> {
        self.index.find(hash, |id| self.nodes[id].image.path() == path).map(NodeId)
    }

    /// Returns the node at `path`.
    pub(crate) fn node(&self, path: &[u8]) -> Option<&DataNode> {
        self.lookup(path).map(|id| self.at(id))
    }

    /// Returns the node with this number.
    pub(crate) fn at(&self, id: NodeId) -> &DataNode {
        &self.nodes[id.0]
    }

    /// Returns the number of nodes, including ZooKeeper's own.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the total length of all paths and data in bytes.
    pub(crate) fn data_size(&self) -> usize {
        self.data_size
    }

    /// Returns the number of descendants of a node.
    pub(crate) fn descendants(&self, id: NodeId) -> usize {
        let mut waiting = vec![id];
        let mut count = 0;
        while let Some(id) = waiting.pop() {
            let children = self.at(id).children();
            count += children.len();
            waiting.extend_from_slice(children);
        }
        count
    }

    /// Returns the ephemeral nodes of all sessions.
    pub(crate) fn ephemerals(&self) -> &Ephemerals {
        &self.ephemerals
    }

    /// Creates a node. The parent's number of created children never decreases here, since the same
    /// transaction may be applied again when a log is replayed.
    ///
    /// # Panics
    /// If the parent does not exist or the node already exists. The caller must have checked both.
    pub(crate) fn create(&mut self, new: NewNode, zxid: Zxid, time_ms: i64) -> NodeId {
        let above = parent(new.image.path()).expect("the root is never created");
        let parent = self.lookup(above).expect("a create is checked against its parent");
        let mut node = new_node(new.image, new.acl, new.owner, parent);
        node.czxid = zxid;
        node.mzxid = zxid;
        node.pzxid = zxid;
        node.ctime_ms = time_ms;
        node.mtime_ms = time_ms;
        let id = self.insert(node);
        self.link(parent, id);
        if new.parent_cversion > self.at(parent).cversion {
            self.raise_cversion(parent, new.parent_cversion, zxid);
        }
        if let OwnerKind::Session(session) = OwnerKind::of(new.owner) {
            self.ephemerals.insert(session, id, self.at(id).image.path().len());
        }
        self.count_new(id);
        id
    }

    fn raise_cversion(&mut self, id: NodeId, cversion: i32, zxid: Zxid) {
        self.change(id, |node| {
            node.cversion = cversion;
            node.pzxid = zxid;
        });
    }

    /// Sets the transaction that last changed the children of a node, unless a later one is already
    /// set.
    fn raise_pzxid(&mut self, id: NodeId, zxid: Zxid) {
        if self.at(id).pzxid < zxid {
            self.change(id, |node| node.pzxid = zxid);
        }
    }

    /// Returns the containers and the nodes with a time to live, sorted by their numbers.
    pub(crate) fn reapable_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.reapable.iter().copied()
    }

    /// Updates the quotas after a node was created. If the node contains the limits of a quota, the
    /// quota becomes active. If it contains the usage of a quota, the usage is computed. In any
    /// case, the node is added to the usage of the quota that applies to it.
    fn count_new(&mut self, id: NodeId) {
        let node = self.at(id);
        if !self.quotas.may_apply_to(node.image.path()) {
            return;
        }
        let bytes = node.image.data_len();
        let path: Box<[u8]> = node.image.path().into();
        match QuotaNode::of(&path) {
            Some(QuotaNode::Limits(of)) => self.quotas.activate(of),
            Some(QuotaNode::Usage(of)) => self.recount(of, id),
            None => {}
        }
        self.count_usage(&path, 1, len(bytes));
    }

    /// Computes the usage of the subtree at `of`, and writes it to the node `usage`.
    fn recount(&mut self, of: &[u8], usage: NodeId) {
        let mut count = 0;
        let mut bytes = 0;
        let mut waiting: Vec<NodeId> = self.lookup(of).into_iter().collect();
        while let Some(id) = waiting.pop() {
            let node = self.at(id);
            count += 1;
            bytes += len(node.image.data_len());
            waiting.extend_from_slice(node.children());
        }
        self.rewrite(usage, &Amounts::of(count, bytes));
    }

    /// Adds nodes and bytes to the usage of the quota that applies to `path`. This is not a
    /// transaction: the data of the node that contains the usage changes, but its metadata does
    /// not, and no watcher is notified.
    fn count_usage(&mut self, path: &[u8], count: i64, bytes: i64) {
        let Some(of) = self.quotas.deepest(path) else {
            return;
        };
        if let Some(id) = self.lookup(&usage_path(of)) {
            let mut amounts = Amounts::parse(self.at(id).image.data().unwrap_or_default());
            amounts.add(count, bytes);
            self.rewrite(id, &amounts);
        }
    }

    fn rewrite(&mut self, id: NodeId, amounts: &Amounts) {
        let image = Image::new(self.at(id).image.path(), Some(amounts.text().as_bytes()));
        let size = image.size();
        let before = self.change(id, |node| std::mem::replace(&mut node.image, image));
        self.data_size = self.data_size + size - before.size();
        self.freezes.keep(id, before);
    }

    /// Deletes a node, which must have no children. The caller must release the node's access
    /// control list. Returns `None` if the node does not exist.
    pub(crate) fn delete(&mut self, path: &[u8], zxid: Zxid) -> Option<Deleted> {
        let hash = self.hasher.hash(path);
        let id = self.find(hash, path)?;
        let node = self.nodes.remove(id.0)?;
        self.data_size -= node.image.size();
        if let Some(digest) = &mut self.digest {
            digest.note_changed(id, &node);
        }

        self.index.remove(hash, id.0);
        self.unlink(&node);
        self.raise_pzxid(node.parent, zxid);
        if let OwnerKind::Session(session) = OwnerKind::of(node.owner) {
            self.ephemerals.remove(session, id, path.len());
        }
        self.reapable.remove(&id);

        if let Some(QuotaNode::Limits(of)) = QuotaNode::of(path) {
            self.quotas.deactivate(of);
        }
        self.count_usage(path, -1, -len(node.image.data_len()));

        let deleted = Deleted { acl: node.acl, parent: node.parent };
        // Snapshots in progress may still need the node.
        if !self.freezes.is_empty() {
            self.freezes.save(id, &node, &mut self.acls);
            self.freezes.keep(id, node.image);
        }
        Some(deleted)
    }

    /// Replaces the data of the node whose path is in `image`.
    pub(crate) fn set_data(
        &mut self,
        image: Image,
        version: i32,
        zxid: Zxid,
        time_ms: i64,
    ) -> Option<NodeId> {
        let id = self.lookup(image.path())?;
        let size = image.size();
        let before = self.change(id, |node| {
            node.version = version;
            node.mzxid = zxid;
            node.mtime_ms = time_ms;
            std::mem::replace(&mut node.image, image)
        });
        self.data_size = self.data_size + size - before.size();
        if self.quotas.deepest(before.path()).is_some() {
            let more = len(self.at(id).image.data_len()) - len(before.data_len());
            self.count_usage(before.path(), 0, more);
        }
        self.freezes.keep(id, before);
        Some(id)
    }

    /// Replaces the access control list of a node. The reference to `acl` belongs to the node from
    /// then on.
    pub(crate) fn set_acl(&mut self, path: &[u8], acl: AclId, aversion: i32) -> Option<NodeId> {
        let id = self.lookup(path)?;
        let before = self.change(id, |node| {
            node.aversion = aversion;
            std::mem::replace(&mut node.acl, acl)
        });
        self.acls.release(before);
        Some(id)
    }

    /// Sets the number of created children to a value that a test could not reach by creating
    /// nodes.
    #[cfg(test)]
    pub(crate) fn force_cversion(&mut self, path: &[u8], cversion: i32) {
        let id = self.lookup(path).expect("the test has created the node");
        self.change(id, |node| node.cversion = cversion);
    }

    fn insert(&mut self, node: DataNode) -> NodeId {
        let hash = self.hasher.hash(node.image.path());
        let reapable =
            matches!(OwnerKind::of(node.owner), OwnerKind::Container | OwnerKind::Ttl(_));
        self.data_size += node.image.size();
        let id = self.nodes.insert(node);
        if let Some(digest) = &mut self.digest {
            digest.note_created(NodeId(id));
        }
        self.freezes.created(NodeId(id));
        self.index.insert(hash, id);
        if reapable {
            self.reapable.insert(NodeId(id));
        }
        NodeId(id)
    }

    /// Adds `child` to the end of its parent's children.
    fn link(&mut self, parent: NodeId, child: NodeId) {
        let children = self.nodes[parent.0].children.get_or_insert_default();
        let slot = u32::try_from(children.len()).expect("children are numbered nodes");
        children.push(child);
        self.nodes[child.0].slot = slot;
    }

    /// Removes a node from its parent's list of children. The last child in the list moves to its
    /// position.
    fn unlink(&mut self, node: &DataNode) {
        let slot = node.slot as usize;
        let above = &mut self.nodes[node.parent.0];
        let children = above.children.as_mut().expect("a parent has its child");
        children.swap_remove(slot);
        let moved = children.get(slot).copied();
        if children.is_empty() {
            above.children = None;
        }
        if let Some(moved) = moved {
            self.nodes[moved.0].slot = node.slot;
        }
    }
}

/// Returns whether a path is one of ZooKeeper's own nodes.
pub(crate) fn is_reserved(path: &[u8]) -> bool {
    RESERVED.contains(&path)
}

/// Returns the parent path. The parent of a top-level node is the root.
pub(crate) fn parent(path: &[u8]) -> Option<&[u8]> {
    match path.iter().rposition(|byte| *byte == b'/')? {
        0 if path.len() == 1 => None,
        0 => Some(b"/"),
        slash => Some(&path[..slash]),
    }
}

fn len(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}

fn new_node(image: Image, acl: AclId, owner: i64, parent: NodeId) -> DataNode {
    DataNode {
        image,
        parent,
        slot: 0,
        children: None,
        acl,
        czxid: Zxid::ZERO,
        mzxid: Zxid::ZERO,
        pzxid: Zxid::ZERO,
        ctime_ms: 0,
        mtime_ms: 0,
        owner,
        version: 0,
        cversion: 0,
        aversion: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stat(tree: &Tree, path: &str) -> znode::__private::proto::Stat {
        tree.node(path.as_bytes()).unwrap().stat()
    }

    #[test]
    fn nodes_of_a_new_tree_have_the_same_metadata_as_in_apache_zookeeper() {
        let tree = Tree::new(0);
        assert_eq!(stat(&tree, "/").cversion, -1);
        assert_eq!(stat(&tree, "/zookeeper").cversion, -2);
        assert_eq!(stat(&tree, "/zookeeper/config").aversion.0, -1);
        assert_eq!(tree.descendants(ROOT), 3);
        assert_eq!(tree.len(), 4);
    }

    #[test]
    fn empty_path_is_the_root() {
        let tree = Tree::new(0);
        assert_eq!(tree.lookup(b""), tree.lookup(b"/"));
    }

    #[test]
    fn parent_of_a_top_level_node_is_the_root() {
        assert_eq!(parent(b"/a/b"), Some(&b"/a"[..]));
        assert_eq!(parent(b"/a"), Some(&b"/"[..]));
        assert_eq!(parent(b"/"), None);
        assert_eq!(parent(b"a"), None);
    }
}

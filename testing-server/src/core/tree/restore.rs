//! Restores a tree from a snapshot and a log.
//!
//! The log may contain transactions whose effects are already in the snapshot. So each operation in
//! this file has the same result if it is applied a second time.

use znode::__private::proto::Zxid;

use super::acl_cache::AclId;
use super::node::{DataNode, Image};
use super::quota::QuotaNode;
use super::{NewNode, ROOT, Tree, new_node, parent};
use crate::core::tree::containers::OwnerKind;

/// A node, as a snapshot contains it.
#[derive(Debug)]
pub(crate) struct StoredNode {
    /// The path and data of the node.
    pub(crate) image: Image,
    /// The access control list of the node. The reference to it belongs to the node from then on.
    pub(crate) acl: AclId,
    /// The owner of the node as a number, in the encoding of `OwnerKind`.
    pub(crate) owner: i64,
    /// The transactions that created the node, last wrote its data, and last created or deleted a
    /// child.
    pub(crate) zxids: (Zxid, Zxid, Zxid),
    /// The times at which the node was created and its data was last written, in milliseconds since
    /// 1970.
    pub(crate) times_ms: (i64, i64),
    /// How often the node's data was written, how many children were ever created, and how often
    /// the access control list was written.
    pub(crate) versions: (i32, i32, i32),
}

impl Tree {
    /// Calls `see` for every node, parents before children.
    pub(crate) fn each_parent_first(&self, mut see: impl FnMut(&DataNode)) {
        let mut waiting = vec![ROOT];
        while let Some(id) = waiting.pop() {
            let node = self.at(id);
            see(node);
            waiting.extend_from_slice(node.children());
        }
    }

    /// Adds a node from a snapshot. ZooKeeper's own nodes already exist and are updated. Returns
    /// `false` if the parent does not exist. The digest is not updated: the caller must compute it
    /// again.
    pub(crate) fn load(&mut self, stored: StoredNode) -> bool {
        let path = stored.image.path();
        let found = self.lookup(path);
        let above = parent(path).and_then(|above| self.lookup(above));
        let id = match (found, above) {
            (Some(id), _) => id,
            (None, None) => return false,
            (None, Some(above)) => {
                // A placeholder, which is filled in below like an existing node.
                self.acls.retain(AclId::OPEN);
                let node = new_node(Image::new(path, None), AclId::OPEN, 0, above);
                let id = self.insert(node);
                self.link(above, id);
                id
            }
        };

        debug_assert!(self.freezes.is_empty(), "a tree is loaded before it is written");
        let node = &mut self.nodes[id.0];
        let acl_before = std::mem::replace(&mut node.acl, stored.acl);
        let owner_before = std::mem::replace(&mut node.owner, stored.owner);
        self.data_size = self.data_size + stored.image.size() - node.image.size();
        node.image = stored.image;
        (node.czxid, node.mzxid, node.pzxid) = stored.zxids;
        (node.ctime_ms, node.mtime_ms) = stored.times_ms;
        (node.version, node.cversion, node.aversion) = stored.versions;
        self.acls.release(acl_before);

        let path_len = self.at(id).image.path().len();
        if let OwnerKind::Session(session) = OwnerKind::of(owner_before) {
            self.ephemerals.remove(session, id, path_len);
        }
        self.reapable.remove(&id);
        match OwnerKind::of(stored.owner) {
            OwnerKind::Session(session) => self.ephemerals.insert(session, id, path_len),
            OwnerKind::Container | OwnerKind::Ttl(_) => drop(self.reapable.insert(id)),
            OwnerKind::Nobody => {}
        }
        true
    }

    /// Activates the quotas in a snapshot and computes their usage again. The usage in the snapshot
    /// may be outdated, since changes of the usage are not transactions.
    pub(crate) fn rebuild_quotas(&mut self) {
        let mut paths = Vec::new();
        self.each_parent_first(|node| {
            if QuotaNode::of(node.image.path()).is_some() {
                paths.push(node.image.path().to_vec());
            }
        });

        for path in &paths {
            if let Some(QuotaNode::Limits(of)) = QuotaNode::of(path) {
                self.quotas.activate(of);
            }
        }
        for path in &paths {
            if let Some(QuotaNode::Usage(of)) = QuotaNode::of(path)
                && let Some(id) = self.lookup(path)
            {
                self.recount(of, id);
            }
        }
    }

    /// Replays the creation of a node. If the node already exists, only its access control list is
    /// updated. If `plain` is set, the number of created children of its parent is then updated,
    /// too.
    pub(crate) fn replay_create(
        &mut self,
        mut new: NewNode,
        plain: bool,
        zxid: Zxid,
        time_ms: i64,
    ) {
        let Some(above) = parent(new.image.path()).and_then(|above| self.lookup(above)) else {
            return self.acls.release(new.acl);
        };
        let cversion = self.at(above).cversion;
        if new.parent_cversion == -1 {
            new.parent_cversion = cversion.wrapping_add(1);
        }
        let Some(id) = self.lookup(new.image.path()) else {
            self.create(new, zxid, time_ms);
            return;
        };
        let before = self.change(id, |node| std::mem::replace(&mut node.acl, new.acl));
        self.acls.release(before);
        if plain && new.parent_cversion > cversion {
            self.raise_cversion(above, new.parent_cversion, zxid);
        }
    }

    /// Replays the deletion of a node. The metadata of the parent is updated even if the node no
    /// longer exists.
    pub(crate) fn replay_delete(&mut self, path: &[u8], zxid: Zxid) {
        let Some(above) = parent(path).and_then(|above| self.lookup(above)) else {
            return;
        };
        self.raise_pzxid(above, zxid);
        let Some(id) = self.lookup(path).filter(|id| *id != ROOT) else {
            return;
        };
        // The snapshot may already contain descendants that the log creates later.
        let mut doomed = vec![id];
        let mut next = 0;
        while let Some(id) = doomed.get(next).copied() {
            doomed.extend_from_slice(self.at(id).children());
            next += 1;
        }
        for id in doomed.into_iter().rev() {
            let path = self.at(id).image.path().to_vec();
            if let Some(deleted) = self.delete(&path, zxid) {
                self.acls.release(deleted.acl);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(tree: &mut Tree, path: &str, data: &str, owner: i64) {
        tree.acls.retain(AclId::OPEN);
        let none = Zxid::ZERO;
        assert!(tree.load(StoredNode {
            image: Image::new(path.as_bytes(), Some(data.as_bytes())),
            acl: AclId::OPEN,
            owner,
            zxids: (none, none, none),
            times_ms: (0, 0),
            versions: (0, 0, 0),
        }));
    }

    #[test]
    fn reaper_finds_restored_containers_and_ttl_nodes() {
        let mut tree = Tree::new(0);
        load(&mut tree, "/a", "", OwnerKind::Container.encode());
        load(&mut tree, "/b", "", OwnerKind::Ttl(5).encode());
        load(&mut tree, "/c", "", 0);
        assert_eq!(tree.reapable_nodes().count(), 2);
    }

    #[test]
    fn data_size_counts_a_node_that_is_restored_twice_only_once() {
        let mut tree = Tree::new(0);
        let before = tree.data_size();
        load(&mut tree, "/a", "first", 0);
        load(&mut tree, "/a", "second", 0);
        assert_eq!(tree.data_size() - before, "/a".len() + "second".len());
    }

    #[test]
    fn usage_of_a_restored_quota_is_recomputed() {
        let mut tree = Tree::new(0);
        load(&mut tree, "/a", "four", 0);
        load(&mut tree, "/a/b", "five!", 0);
        load(&mut tree, "/zookeeper/quota/a", "", 0);
        load(&mut tree, "/zookeeper/quota/a/zookeeper_limits", "count=9,bytes=-1", 0);
        load(&mut tree, "/zookeeper/quota/a/zookeeper_stats", "count=77,bytes=77", 0);
        tree.rebuild_quotas();
        assert_eq!(tree.quotas.deepest(b"/a/b"), Some(&b"/a"[..]));
        let usage = tree.node(b"/zookeeper/quota/a/zookeeper_stats").unwrap();
        assert_eq!(usage.image.data(), Some(&b"count=2,bytes=9"[..]));
    }
}

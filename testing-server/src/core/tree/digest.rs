//! The digest of a tree, in version 2 of ZooKeeper's digest algorithm. It is a sum over all nodes,
//! so it does not depend on the order in which the nodes were changed.
//!
//! When a node changes, the number that it contributes is subtracted from the sum. The new number
//! is added only when the digest is requested, so several changes of a node in between cost no more
//! than one change. The number is a CRC-32 of the node's path, data and metadata. If the digest is
//! predicted for each transaction, the CRC of path and data is stored with the node. The cost of
//! changing only the metadata then does not depend on the size of the data.

use znode::__private::proto::Zxid;

use super::node::{DataNode, NodeId};
use super::slab::Slab;

/// The version of the digest algorithm.
pub(crate) const DIGEST_VERSION: i32 = 2;

/// Nodes below this path do not count in the digest, since they differ between servers.
const EXCLUDED_PREFIX: &[u8] = b"/zookeeper/";

/// The digest of the tree. It is brought up to date only when it is requested.
#[derive(Debug, Default)]
pub(super) struct Digest {
    /// The sum over the nodes that have not changed since the digest was last requested.
    sum: u64,
    /// The nodes that have changed since the digest was last requested. Some of them may be
    /// deleted.
    changed: Vec<NodeId>,
    /// A bit set with a bit for each node that is in `changed`.
    marks: Vec<u64>,
}

impl Digest {
    /// Creates the digest of these nodes.
    pub(super) fn new(nodes: &Slab<DataNode>) -> Self {
        let sum = nodes.iter().fold(0_u64, |sum, (_, node)| sum.wrapping_add(node.digest()));
        Self { sum, ..Self::default() }
    }

    /// Records that a node is about to change or was just removed.
    #[inline]
    pub(super) fn note_changed(&mut self, id: NodeId, node: &DataNode) {
        if self.mark(id) {
            self.sum = self.sum.wrapping_sub(node.digest());
        }
    }

    /// Records a new node.
    pub(super) fn note_created(&mut self, id: NodeId) {
        self.mark(id);
    }

    /// Brings the digest up to date and returns it.
    pub(super) fn settle(&mut self, nodes: &Slab<DataNode>) -> u64 {
        for id in self.changed.drain(..) {
            self.marks[id.0 as usize / 64] = 0;
            let share = nodes.get(id.0).map_or(0, DataNode::digest);
            self.sum = self.sum.wrapping_add(share);
        }
        self.sum
    }

    /// Marks a node as changed. Returns `false` if it was marked already.
    #[inline]
    fn mark(&mut self, id: NodeId) -> bool {
        let word = id.0 as usize / 64;
        let bit = 1 << (id.0 % 64);
        if word >= self.marks.len() {
            self.marks.resize(word + 1, 0);
        }
        let is_new = self.marks[word] & bit == 0;
        if is_new {
            self.marks[word] |= bit;
            self.changed.push(id);
        }
        is_new
    }
}

/// The metadata of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    /// The transaction that created the node.
    pub(crate) czxid: Zxid,
    /// The transaction that last wrote the node's data.
    pub(crate) mzxid: Zxid,
    /// The transaction that last created or deleted a child of the node.
    pub(crate) pzxid: Zxid,
    /// The time at which the node was created, in milliseconds since 1970.
    pub(crate) ctime_ms: i64,
    /// The time at which the node's data was last written, in milliseconds since 1970.
    pub(crate) mtime_ms: i64,
    /// The number of times that the node's data was written.
    pub(crate) version: i32,
    /// The number of children ever created under the node.
    pub(crate) cversion: i32,
    /// The number of times that the node's access control list was written.
    pub(crate) aversion: i32,
    /// The owner of the node as a number, in the encoding of `OwnerKind`.
    pub(crate) owner: i64,
}

impl Meta {
    /// Encodes the metadata for the digest. The order of the fields differs from the order in
    /// files.
    fn bytes(&self) -> [u8; 60] {
        let mut bytes = [0; 60];
        bytes[0..8].copy_from_slice(&self.czxid.0.to_be_bytes());
        bytes[8..16].copy_from_slice(&self.mzxid.0.to_be_bytes());
        bytes[16..24].copy_from_slice(&self.pzxid.0.to_be_bytes());
        bytes[24..32].copy_from_slice(&self.ctime_ms.to_be_bytes());
        bytes[32..40].copy_from_slice(&self.mtime_ms.to_be_bytes());
        bytes[40..44].copy_from_slice(&self.version.to_be_bytes());
        bytes[44..48].copy_from_slice(&self.cversion.to_be_bytes());
        bytes[48..52].copy_from_slice(&self.aversion.to_be_bytes());
        bytes[52..60].copy_from_slice(&self.owner.to_be_bytes());
        bytes
    }
}

/// Returns the CRC of a node's path and data. `bytes` contains the path, followed by the data. The
/// path of the root counts as empty.
pub(crate) fn content_crc(path_len: usize, bytes: &[u8]) -> u32 {
    let counted = if path_len == 1 { &bytes[1..] } else { bytes };
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(counted);
    hasher.finalize()
}

/// Returns the number that a node contributes to the digest of the tree.
pub(crate) fn share(path: &[u8], content_crc: u32, meta: &Meta) -> u32 {
    if path.starts_with(EXCLUDED_PREFIX) {
        return 0;
    }
    let mut hasher = crc32fast::Hasher::new_with_initial(content_crc);
    hasher.update(&meta.bytes());
    hasher.finalize()
}

//! A node of the tree, which ZooKeeper's source calls `DataNode`.

use znode::__private::proto::{SessionId, Stat, Version, Zxid};

use super::acl_cache::AclId;
use super::containers::OwnerKind;
use super::digest::{Meta, content_crc, share};

/// The number that identifies a node in the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) u32);

/// The path and data of a node, in one allocation.
///
/// An image is built from the frame of a write request. It is then moved into the transaction, and
/// from there into the tree, without another copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Image {
    /// The path, followed by the data.
    bytes: Box<[u8]>,
    /// The length of the path in the lower bits, and two flags in the highest bits.
    path_len: u32,
    /// The CRC of path and data, from which the digest is computed. It is valid only if the flag
    /// [`CRC_KNOWN`] is set.
    crc: u32,
}

/// The flag in `path_len` that says that the data is null. Null is different from empty data.
const NULL: u32 = 1 << 31;
/// The flag in `path_len` that says that `crc` is valid.
const CRC_KNOWN: u32 = 1 << 30;

impl Image {
    /// Creates an image with copies of a path and its data.
    pub(crate) fn new(path: &[u8], data: Option<&[u8]>) -> Self {
        let payload = data.unwrap_or_default();
        let mut bytes = Vec::with_capacity(path.len() + payload.len());
        bytes.extend_from_slice(path);
        bytes.extend_from_slice(payload);
        let path_len = u32::try_from(path.len()).expect("a path fits in a frame");
        let path_len = if data.is_none() { path_len | NULL } else { path_len };
        Self { bytes: bytes.into_boxed_slice(), path_len, crc: 0 }
    }

    fn path_len(&self) -> usize {
        (self.path_len & !(NULL | CRC_KNOWN)) as usize
    }

    /// Returns the path.
    pub(crate) fn path(&self) -> &[u8] {
        &self.bytes[..self.path_len()]
    }

    /// Returns the data; `None` means null.
    pub(crate) fn data(&self) -> Option<&[u8]> {
        (self.path_len & NULL == 0).then(|| &self.bytes[self.path_len()..])
    }

    /// Returns the length of the data, or 0 if it is null.
    pub(crate) fn data_len(&self) -> usize {
        self.bytes.len() - self.path_len()
    }

    /// Returns the length of path and data together.
    pub(super) fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the CRC of path and data, from which the digest is computed.
    pub(crate) fn crc(&self) -> u32 {
        if self.path_len & CRC_KNOWN != 0 {
            return self.crc;
        }
        content_crc(self.path_len(), &self.bytes)
    }

    /// Computes the CRC of path and data, and returns the image with the stored CRC.
    pub(crate) fn with_crc(mut self) -> Self {
        self.crc = self.crc();
        self.path_len |= CRC_KNOWN;
        self
    }
}

/// A node of the tree.
#[derive(Debug)]
pub(crate) struct DataNode {
    /// The path and data of the node.
    pub(crate) image: Image,
    /// The number of the parent. The parent of the root is the root itself.
    pub(crate) parent: NodeId,
    /// The index of this node in its parent's list of children.
    pub(super) slot: u32,
    /// The numbers of the children. Their order depends only on the history of the tree. The list
    /// is allocated with the first child, since most nodes have no children.
    #[expect(clippy::box_collection, reason = "eight bytes in a leaf instead of twenty-four")]
    pub(super) children: Option<Box<Vec<NodeId>>>,
    /// The access control list of the node.
    pub(crate) acl: AclId,
    /// The transaction that created the node.
    pub(crate) czxid: Zxid,
    /// The transaction that last wrote the node's data.
    pub(crate) mzxid: Zxid,
    /// The transaction that last created or deleted a child of the node.
    pub(crate) pzxid: Zxid,
    /// The time at which the node was created, in milliseconds since 1970.
    pub(super) ctime_ms: i64,
    /// The time at which the node's data was last written, in milliseconds since 1970.
    pub(super) mtime_ms: i64,
    /// The owner of the node as a number, in the encoding of `OwnerKind`.
    pub(crate) owner: i64,
    /// The number of times that the node's data was written.
    pub(crate) version: i32,
    /// The number of children ever created under the node. The `cversion` that clients see is
    /// computed from it.
    pub(crate) cversion: i32,
    /// The number of times that the node's access control list was written.
    pub(crate) aversion: i32,
}

impl DataNode {
    /// Returns the metadata.
    pub(crate) fn meta(&self) -> Meta {
        Meta {
            czxid: self.czxid,
            mzxid: self.mzxid,
            pzxid: self.pzxid,
            ctime_ms: self.ctime_ms,
            mtime_ms: self.mtime_ms,
            version: self.version,
            cversion: self.cversion,
            aversion: self.aversion,
            owner: self.owner,
        }
    }

    /// Returns the number that the node contributes to the digest of the tree.
    pub(crate) fn digest(&self) -> u64 {
        u64::from(self.share())
    }

    /// Returns the same number as [`digest`](Self::digest) in its original size.
    pub(crate) fn share(&self) -> u32 {
        share(self.image.path(), self.image.crc(), &self.meta())
    }

    /// Returns the children.
    pub(crate) fn children(&self) -> &[NodeId] {
        self.children.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns the time at which the node's data was last written, in milliseconds since 1970.
    pub(crate) fn mtime_ms(&self) -> i64 {
        self.mtime_ms
    }

    /// Returns the name of the node: the part of the path after the last slash.
    pub(crate) fn name(&self) -> &[u8] {
        let path = self.image.path();
        let slash = path.iter().rposition(|byte| *byte == b'/');
        slash.map_or(path, |slash| &path[slash + 1..])
    }

    /// Returns the metadata in the form that clients see.
    ///
    /// The `cversion` in the result differs from the stored one. The stored `cversion` counts only
    /// created children, and determines the names of sequential nodes. The `cversion` that clients
    /// see counts created and deleted children.
    pub(crate) fn stat(&self) -> Stat {
        let num_children = count(self.children().len());
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime_ms,
            mtime: self.mtime_ms,
            version: Version(self.version),
            cversion: self.cversion.wrapping_mul(2).wrapping_sub(num_children),
            aversion: Version(self.aversion),
            ephemeral_owner: match OwnerKind::of(self.owner) {
                OwnerKind::Session(session) => session,
                _ => SessionId::NONE,
            },
            data_length: count(self.image.data_len()),
            num_children,
            pzxid: self.pzxid,
        }
    }
}

/// Converts a length to the signed integer that the protocol uses.
pub(crate) fn count(len: usize) -> i32 {
    i32::try_from(len).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_distinguishes_null_from_empty_data() {
        assert_eq!(Image::new(b"/a", None).data(), None);
        assert_eq!(Image::new(b"/a", Some(b"")).data(), Some(&b""[..]));
        assert_eq!(Image::new(b"/a", None).path(), b"/a");
    }

    #[test]
    fn node_needs_at_most_104_bytes_of_memory() {
        assert!(size_of::<Option<DataNode>>() <= 104, "{}", size_of::<Option<DataNode>>());
    }
}

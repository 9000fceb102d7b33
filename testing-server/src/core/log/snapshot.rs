//! The snapshot format: sessions, access control lists and nodes at one zxid.

use std::collections::BTreeMap;
use std::fmt;

use simd_adler32::Adler32;
use znode::__private::proto::{AclRecord, DecodeError, Decoder, Encode, JutePut, SessionId, Zxid};
use znode::__private::record;

use super::Damage;
use super::record::{PathBytes, acl_records};
use crate::core::session::SessionTracker;
use crate::core::tree::Tree;
use crate::core::tree::acl_cache::AclId;
use crate::core::tree::digest::{DIGEST_VERSION, Meta};
use crate::core::tree::freeze::FrozenNode;

/// The file header: `ZKSN`, version 2, database -1.
const FILE_HEADER: [u8; 16] = *b"ZKSN\0\0\0\x02\xff\xff\xff\xff\xff\xff\xff\xff";

/// The string that ends the list of nodes and every section of a file.
const END: &[u8] = b"/";

/// The encoded length of [`END`], including its length prefix.
const END_LEN: usize = 5;

/// The number that represents the access control list with all permissions for everyone. The file
/// does not contain this list.
const OPEN_ACL: i64 = -1;

/// The number of the first access control list that the file contains.
const FIRST_ACL: i64 = 1;

record! {
    packed
    /// The stored metadata of a node.
    #[derive(Copy)]
    pub struct StatPersisted {
        /// The transaction that created the node.
        pub czxid: Zxid,
        /// The transaction that last wrote the node's data.
        pub mzxid: Zxid,
        /// The time at which the node was created, in milliseconds since 1970.
        pub ctime_ms: i64,
        /// The time at which the node's data was last written, in milliseconds since 1970.
        pub mtime_ms: i64,
        /// The number of times that the node's data was written.
        pub version: i32,
        /// The number of children ever created under the node.
        pub cversion: i32,
        /// The number of times that the node's access control list was written.
        pub aversion: i32,
        /// The owner of the node as a number, in the encoding of `OwnerKind`.
        pub owner: i64,
        /// The transaction that last created or deleted a child of the node.
        pub pzxid: Zxid,
    }
}

record! {
    /// A node without its path.
    pub struct NodeRecord<'a> {
        /// The data of the node.
        pub data: Option<&'a [u8]>,
        /// The number of the node's access control list in the snapshot.
        pub acl: i64,
        /// The metadata of the node.
        pub stat: StatPersisted,
    }
}

/// The digest in a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct StoredDigest {
    /// The transaction after which the digest is valid, or zero if there is no digest.
    pub(crate) zxid: Zxid,
    /// The version of the digest algorithm.
    pub(crate) version: i32,
    /// The digest.
    pub(crate) digest: i64,
}

/// The length of the last section of a file, which consists of a zxid, its checksum and an end
/// mark.
const LAST_PART_LEN: usize = 8 + 8 + END_LEN;

/// A decoded snapshot.
#[derive(Debug)]
pub(crate) struct Snapshot<'a> {
    /// All sessions, with their timeouts in milliseconds.
    pub(crate) sessions: Vec<(SessionId, i32)>,
    /// The access control lists, by number.
    pub(crate) acls: BTreeMap<i64, Vec<AclRecord<'a>>>,
    /// All nodes, parents before children. The path of the root is empty.
    pub(crate) nodes: Vec<(&'a [u8], NodeRecord<'a>)>,
    /// The digest of the tree, if there is one.
    pub(crate) digest: Option<StoredDigest>,
    /// The last transaction that the snapshot contains.
    pub(crate) last_processed: Option<Zxid>,
}

impl<'a> Snapshot<'a> {
    /// Returns whether a snapshot file seems complete. The file is not decoded. It seems complete
    /// if it ends with an end mark.
    pub(crate) fn has_end_mark(bytes: &[u8]) -> bool {
        bytes.len() >= 10 && bytes.ends_with(&[0, 0, 0, 1, b'/'])
    }

    /// Decodes a snapshot from a leader, which has no file header, checksums or digest.
    ///
    /// # Errors
    /// The data is not a valid snapshot.
    pub(crate) fn read_body(bytes: &'a [u8]) -> Result<Self, Damage> {
        let mut reader =
            Reader { bytes, from: Decoder::new(bytes), sum: Adler32::new(), summed: 0 };
        let mut read = || {
            let sessions = reader.sessions()?;
            let acls = reader.acls()?;
            Ok(Self { sessions, acls, nodes: reader.nodes()?, digest: None, last_processed: None })
        };
        let read: Result<Self, DecodeError> = read();
        read.map_err(|why| Damage::new(reader.at(), why.to_string()))
    }

    /// Decodes a snapshot file. Sections that only newer servers write may be missing.
    ///
    /// # Errors
    /// The file is not a snapshot or is damaged.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, Damage> {
        if !bytes.starts_with(&FILE_HEADER) {
            return Err(Damage::new(0, "the file does not start with the header of a snapshot"));
        }
        if !Self::has_end_mark(bytes) {
            let why = "the snapshot is incomplete: its end mark is missing";
            return Err(Damage::new(bytes.len(), why));
        }
        let mut reader =
            Reader { bytes, from: Decoder::new(bytes), sum: Adler32::new(), summed: 0 };
        reader.read().map_err(|why| Damage::new(reader.at(), why))
    }
}

/// Decodes the sections of a file and checks their checksums.
struct Reader<'a> {
    bytes: &'a [u8],
    from: Decoder<'a>,
    /// The checksum of everything before `summed`.
    sum: Adler32,
    summed: usize,
}

impl<'a> Reader<'a> {
    fn at(&self) -> usize {
        self.bytes.len() - self.from.remaining()
    }

    fn read(&mut self) -> Result<Snapshot<'a>, String> {
        let damaged = |error: DecodeError| format!("the snapshot is damaged: {error}");
        self.from.take("header", FILE_HEADER.len()).map_err(damaged)?;
        let sessions = self.sessions().map_err(damaged)?;
        let acls = self.acls().map_err(damaged)?;
        let nodes = self.nodes().map_err(damaged)?;
        self.seal()?;
        let mut digest = None;
        let mut last_processed = None;
        // A server without digests omits this section, but not the next one.
        let is_last = self.from.remaining() == LAST_PART_LEN;
        if self.from.remaining() > 0 && !is_last {
            digest = Some(self.digest().map_err(damaged)?);
            self.seal()?;
        }
        if self.from.remaining() > 0 {
            last_processed = Some(self.from.read().map_err(damaged)?);
            self.seal()?;
        }
        Ok(Snapshot { sessions, acls, nodes, digest, last_processed })
    }

    fn sessions(&mut self) -> Result<Vec<(SessionId, i32)>, DecodeError> {
        let count: i32 = self.from.read()?;
        (0..count).map(|_| Ok((self.from.read()?, self.from.read()?))).collect()
    }

    fn acls(&mut self) -> Result<BTreeMap<i64, Vec<AclRecord<'a>>>, DecodeError> {
        let count: i32 = self.from.read()?;
        (0..count).map(|_| Ok((self.from.read()?, self.from.read()?))).collect()
    }

    fn nodes(&mut self) -> Result<Vec<(&'a [u8], NodeRecord<'a>)>, DecodeError> {
        let mut nodes = Vec::new();
        loop {
            let PathBytes(path) = self.from.read()?;
            if path == END {
                return Ok(nodes);
            }
            nodes.push((path, self.from.read()?));
        }
    }

    fn digest(&mut self) -> Result<StoredDigest, DecodeError> {
        let zxid = self.from.read()?;
        let version = self.from.read()?;
        // Digests of the first version are text, and are not compared.
        let digest = match version {
            ..DIGEST_VERSION => self.from.string().map(|_| 0)?,
            _ => self.from.read()?,
        };
        Ok(StoredDigest { zxid, version, digest })
    }

    fn seal(&mut self) -> Result<(), String> {
        let at = self.at();
        self.sum.write(&self.bytes[self.summed..at]);
        self.summed = at;
        let damaged = |error: DecodeError| format!("the snapshot is damaged: {error}");
        let sum: i64 = self.from.read().map_err(damaged)?;
        if sum != i64::from(self.sum.finish()) {
            return Err("the checksum of the snapshot is wrong".to_owned());
        }
        match self.from.take("end", END_LEN) {
            Ok([0, 0, 0, 1, b'/']) => Ok(()),
            _ => Err("the end mark after the checksum is missing".to_owned()),
        }
    }
}

/// The length of the file header, in bytes. Snapshots that a leader sends to a learner have no such
/// header.
pub(crate) const FILE_HEADER_LEN: usize = FILE_HEADER.len();

/// Appends the end mark after the list of nodes.
pub(crate) fn put_end(out: &mut Vec<u8>) {
    out.put(&PathBytes(END));
}

/// Appends the part of a snapshot file before the nodes: the file header, the sessions and the
/// access control lists.
pub(crate) fn put_head(tree: &Tree, sessions: &SessionTracker, out: &mut Vec<u8>) {
    out.extend_from_slice(&FILE_HEADER);
    let opened: Vec<_> = sessions.iter().filter(|session| session.is_global()).collect();
    out.put_len(opened.len());
    for session in opened {
        out.put(&session.id);
        out.put(&i32::try_from(session.timeout.as_millis()).unwrap_or(i32::MAX));
    }
    let lists: Vec<AclId> = tree.acls.ids().filter(|id| *id != AclId::OPEN).collect();
    out.put_len(lists.len());
    for id in lists {
        out.put(&acl_number(id));
        out.put(&acl_records(&tree.acls, id));
    }
}

/// Appends a node.
pub(crate) fn put_node(node: &FrozenNode<'_>, out: &mut Vec<u8>) {
    let path = match node.image.path() {
        b"/" => b"",
        path => path,
    };
    out.put(&PathBytes(path));
    let acl = acl_number(node.acl);
    out.put(&NodeRecord { data: node.image.data(), acl, stat: stat(&node.meta) });
}

/// The checksum at the end of each section of a snapshot file. It covers the whole file up to
/// there.
pub(crate) struct Seal(Adler32);

impl fmt::Debug for Seal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Seal").field(&self.0.finish()).finish()
    }
}

impl Seal {
    /// Creates the checksum of an empty file.
    pub(crate) fn new() -> Self {
        Self(Adler32::new())
    }

    /// Adds bytes of the file to the checksum.
    pub(crate) fn note(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    /// Returns the part of a snapshot file after the last node.
    pub(crate) fn tail(&mut self, digest: StoredDigest, last_processed: Zxid) -> Vec<u8> {
        let mut out = Vec::new();
        out.put(&PathBytes(END));
        self.put(&mut out, 0);
        let from = out.len();
        out.put(&digest.zxid);
        out.put(&digest.version);
        out.put(&digest.digest);
        self.put(&mut out, from);
        let from = out.len();
        out.put(&last_processed);
        self.put(&mut out, from);
        out
    }

    /// Returns the part of a snapshot file after the last node, as an Apache server without digests
    /// writes it.
    #[cfg(test)]
    pub(crate) fn tail_without_digest(&mut self, last_processed: Zxid) -> Vec<u8> {
        let mut out = Vec::new();
        out.put(&PathBytes(END));
        self.put(&mut out, 0);
        let from = out.len();
        out.put(&last_processed);
        self.put(&mut out, from);
        out
    }

    /// Adds the data that starts at `from` to the checksum, and then appends the checksum and an
    /// end mark.
    fn put(&mut self, out: &mut Vec<u8>, from: usize) {
        self.note(&out[from..]);
        let from = out.len();
        i64::from(self.0.finish()).encode(out);
        out.put(&PathBytes(END));
        self.note(&out[from..]);
    }
}

fn acl_number(id: AclId) -> i64 {
    match id {
        AclId::OPEN => OPEN_ACL,
        id => FIRST_ACL + i64::from(id.number()),
    }
}

fn stat(meta: &Meta) -> StatPersisted {
    StatPersisted {
        czxid: meta.czxid,
        mzxid: meta.mzxid,
        ctime_ms: meta.ctime_ms,
        mtime_ms: meta.mtime_ms,
        version: meta.version,
        cversion: meta.cversion,
        aversion: meta.aversion,
        owner: meta.owner,
        pzxid: meta.pzxid,
    }
}

//! The encoding of a transaction in a log. The log adds a checksum before each transaction and an
//! end mark after it.

use znode::__private::proto::{
    AclRecord, Decode, DecodeError, Decoder, Encode, JutePut, OpCode, SessionId, Xid, Zxid,
};
use znode::__private::record;

use crate::core::pipeline::txn::{Change, Txn};
use crate::core::tree::NewNode;
use crate::core::tree::acl_cache::{AclCache, AclId};
use crate::core::tree::containers::OwnerKind;
use crate::core::tree::digest::DIGEST_VERSION;

/// Transaction types that do not correspond to an operation of clients.
const CREATE_SESSION: i32 = -10;
const CLOSE_SESSION: i32 = -11;
const ERROR: i32 = -1;

/// The maximum number of `multi` transactions inside each other: a multi cannot contain another
/// multi.
const DEPTH_MAX: u32 = 1;

/// A path in a transaction. The path is valid UTF-8 and never null, because a server has checked it
/// before it wrote the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PathBytes<'a>(pub(crate) &'a [u8]);

impl<'a> Decode<'a> for PathBytes<'a> {
    const MIN_LEN: usize = 4;

    fn decode(from: &mut Decoder<'a>) -> Result<Self, DecodeError> {
        from.buffer()?.map(Self).ok_or(DecodeError::UnexpectedNull("path"))
    }
}

impl Encode for PathBytes<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_buffer(Some(self.0));
    }
}

record! {
    packed
    /// The header of every transaction.
    #[derive(Copy)]
    pub struct TxnHeader {
        /// The session that requested the transaction.
        pub session: SessionId,
        /// The xid of the client's request.
        pub cxid: Xid,
        /// The zxid of the transaction, which is its position in the order of all writes.
        pub zxid: Zxid,
        /// The wall clock time at which the transaction was prepared, in milliseconds since 1970.
        pub time_ms: i64,
        /// The type of the record that follows.
        pub kind: i32,
    }
}

record! {
    packed
    /// The digest of the tree after a transaction.
    #[derive(Copy)]
    pub struct TxnDigest {
        /// The version of the digest algorithm.
        pub version: i32,
        /// The digest.
        pub digest: i64,
    }
}

/// The encoded length of a digest after a transaction.
const DIGEST_LEN: usize = 12;

record! {
    /// Creates a node. The oldest servers omit the field `parent_cversion`.
    pub struct CreateTxn<'a> {
        /// The path of the node.
        pub path: PathBytes<'a>,
        /// The data of the node.
        pub data: Option<&'a [u8]>,
        /// The access control list of the node.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// Whether the node is ephemeral.
        pub ephemeral: bool,
        /// The number of children ever created under the parent, including this node.
        pub parent_cversion: i32,
    }
}

record! {
    /// Creates a node, in the format of the oldest servers.
    pub struct CreateTxnV0<'a> {
        /// The path of the node.
        pub path: PathBytes<'a>,
        /// The data of the node.
        pub data: Option<&'a [u8]>,
        /// The access control list of the node.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// Whether the node is ephemeral.
        pub ephemeral: bool,
    }
}

record! {
    /// Creates a container.
    pub struct CreateContainerTxn<'a> {
        /// The path of the container.
        pub path: PathBytes<'a>,
        /// The data of the container.
        pub data: Option<&'a [u8]>,
        /// The access control list of the container.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// The number of children ever created under the parent, including this container.
        pub parent_cversion: i32,
    }
}

record! {
    /// Creates a node with a time to live.
    pub struct CreateTtlTxn<'a> {
        /// The path of the node.
        pub path: PathBytes<'a>,
        /// The data of the node.
        pub data: Option<&'a [u8]>,
        /// The access control list of the node.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// The number of children ever created under the parent, including this node.
        pub parent_cversion: i32,
        /// The time to live, in milliseconds.
        pub ttl_ms: i64,
    }
}

record! {
    /// Writes data.
    pub struct SetDataTxn<'a> {
        /// The path of the node.
        pub path: PathBytes<'a>,
        /// The new data.
        pub data: Option<&'a [u8]>,
        /// The version of the data after this transaction.
        pub version: i32,
    }
}

record! {
    /// Writes an access control list.
    pub struct SetAclTxn<'a> {
        /// The path of the node.
        pub path: PathBytes<'a>,
        /// The new access control list.
        pub acl: Option<Vec<AclRecord<'a>>>,
        /// The version of the access control list after this transaction.
        pub version: i32,
    }
}

record! {
    /// An operation in a multi: its type and its record.
    pub struct SubTxn<'a> {
        /// The type of the record that follows.
        pub kind: i32,
        /// The record.
        pub data: Option<&'a [u8]>,
    }
}

/// The changes of a logged transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Body<'a> {
    /// Creates a node.
    Create {
        /// The path of the node.
        path: &'a [u8],
        /// The data of the node.
        data: Option<&'a [u8]>,
        /// The access control list of the node.
        acl: Vec<AclRecord<'a>>,
        /// The owner of the node as a number, in the encoding of `OwnerKind`.
        owner: i64,
        /// The number of children ever created under the parent, including this node. -1 means that
        /// the parent's current number increases by one.
        parent_cversion: i32,
        /// Whether the parent's number of created children is updated even if the node already
        /// exists. This is the case only for the operation `create`.
        plain: bool,
    },
    /// Deletes a node.
    Delete(&'a [u8]),
    /// Writes data.
    SetData(SetDataTxn<'a>),
    /// Writes an access control list.
    SetAcl(SetAclTxn<'a>),
    /// Applies several changes atomically.
    Multi(Vec<Self>),
    /// Creates a session with this timeout.
    CreateSession(i32),
    /// Closes a session and deletes the ephemeral nodes with these paths. The list is empty in old
    /// logs, which do not contain the paths.
    CloseSession(Vec<&'a [u8]>),
    /// Compares a version. The comparison succeeded when the transaction was prepared.
    Check,
    /// Changes nothing, because an operation of a multi has failed. Contains the error code of each
    /// operation.
    FailedMulti(Vec<i32>),
    /// Changes nothing, because the write was refused with this error code.
    Error(i32),
}

/// A decoded transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Logged<'a> {
    /// The header.
    pub(crate) header: TxnHeader,
    /// The changes.
    pub(crate) body: Body<'a>,
    /// The digest of the tree after the transaction.
    pub(crate) digest: Option<TxnDigest>,
}

impl<'a> Logged<'a> {
    /// Returns whether a transaction changes the configuration of the ensemble. Only the header of
    /// the transaction is decoded.
    pub(crate) fn is_reconfig(entry: &[u8]) -> bool {
        let header = Decoder::new(entry).read::<TxnHeader>();
        header.is_ok_and(|header| header.kind == OpCode::Reconfig.code())
    }

    /// Decodes a transaction, and the digest after it if there is one.
    ///
    /// # Errors
    /// The record is invalid for the type of the transaction, or logs cannot contain this type.
    pub(crate) fn read(entry: &'a [u8]) -> Result<Self, DecodeError> {
        let mut from = Decoder::new(entry);
        let header: TxnHeader = from.read()?;
        let body = body(header.kind, header.session, &mut from, DEPTH_MAX)?;
        let has_digest = from.remaining() >= DIGEST_LEN;
        let digest = if has_digest { Some(from.read()?) } else { None };
        Ok(Self { header, body, digest })
    }
}

fn body<'a>(
    kind: i32,
    session: SessionId,
    from: &mut Decoder<'a>,
    depth: u32,
) -> Result<Body<'a>, DecodeError> {
    let unknown = DecodeError::UnknownValue { what: "transaction type", value: kind.into() };
    match kind {
        CREATE_SESSION => return from.read().map(Body::CreateSession),
        CLOSE_SESSION if lacks_paths(from) => return Ok(Body::CloseSession(Vec::new())),
        CLOSE_SESSION => {
            let paths: Vec<PathBytes<'a>> = from.read()?;
            return Ok(Body::CloseSession(paths.iter().map(|path| path.0).collect()));
        }
        ERROR => return from.read::<i32>().map(Body::Error),
        _ => {}
    }

    match OpCode::try_from(kind).map_err(|_| unknown.clone())? {
        OpCode::Create | OpCode::Create2 => plain_create(kind, session, from),
        OpCode::CreateContainer => {
            let CreateContainerTxn { path, data, acl, parent_cversion } = from.read()?;
            Ok(create(path, data, acl, OwnerKind::Container, parent_cversion))
        }
        OpCode::CreateTtl => {
            let CreateTtlTxn { path, data, acl, parent_cversion, ttl_ms } = from.read()?;
            Ok(create(path, data, acl, OwnerKind::Ttl(ttl_ms), parent_cversion))
        }
        OpCode::Delete | OpCode::DeleteContainer => {
            from.read::<PathBytes<'_>>().map(|path| Body::Delete(path.0))
        }
        OpCode::SetData | OpCode::Reconfig => from.read().map(Body::SetData),
        OpCode::SetAcl => from.read().map(Body::SetAcl),
        OpCode::Check => {
            from.read::<PathBytes<'_>>()?;
            from.read::<i32>().map(|_| Body::Check)
        }
        OpCode::Multi if depth > 0 => multi(session, from, depth - 1),
        _ => Err(unknown),
    }
}

/// Returns whether a transaction that closes a session contains no list of paths. Old logs have no
/// such lists, and newer servers can be configured to omit them. Only a digest can follow in this
/// case. A digest cannot be confused with a list of paths, since a list of the same length would
/// have to contain two empty paths.
fn lacks_paths(from: &Decoder<'_>) -> bool {
    let is_digest = || {
        let version = from.clone().read::<i32>();
        from.remaining() == DIGEST_LEN && version.is_ok_and(|version| version == DIGEST_VERSION)
    };
    from.remaining() < 4 || is_digest()
}

fn plain_create<'a>(
    kind: i32,
    session: SessionId,
    from: &mut Decoder<'a>,
) -> Result<Body<'a>, DecodeError> {
    let mut older = from.clone();
    let txn = match from.read::<CreateTxn<'a>>() {
        Ok(txn) => txn,
        Err(error) if kind != OpCode::Create.code() => return Err(error),
        Err(_) => {
            let CreateTxnV0 { path, data, acl, ephemeral } = older.read()?;
            CreateTxn { path, data, acl, ephemeral, parent_cversion: -1 }
        }
    };
    let owner = if txn.ephemeral { session.0 } else { 0 };
    Ok(Body::Create {
        path: txn.path.0,
        data: txn.data,
        acl: txn.acl.unwrap_or_default(),
        owner,
        parent_cversion: txn.parent_cversion,
        plain: kind == OpCode::Create.code(),
    })
}

fn create<'a>(
    path: PathBytes<'a>,
    data: Option<&'a [u8]>,
    acl: Option<Vec<AclRecord<'a>>>,
    owner: OwnerKind,
    parent_cversion: i32,
) -> Body<'a> {
    let acl = acl.unwrap_or_default();
    let owner = owner.encode();
    Body::Create { path: path.0, data, acl, owner, parent_cversion, plain: false }
}

/// Decodes a multi. If any operation has failed, the multi and all its operations have no effect.
fn multi<'a>(
    session: SessionId,
    from: &mut Decoder<'a>,
    depth: u32,
) -> Result<Body<'a>, DecodeError> {
    let parts: Vec<SubTxn<'a>> = from.read()?;
    if parts.iter().any(|part| part.kind == ERROR) {
        let error = |part: &SubTxn<'a>| {
            Decoder::new(part.data.unwrap_or_default()).read().unwrap_or_default()
        };
        return Ok(Body::FailedMulti(parts.iter().map(error).collect()));
    }
    let read = |part: &SubTxn<'a>| {
        let mut from = Decoder::new(part.data.unwrap_or_default());
        body(part.kind, session, &mut from, depth)
    };
    parts.iter().map(read).collect::<Result<_, _>>().map(Body::Multi)
}

/// Encodes a transaction: its header, its record, and the digest of the tree after it.
pub(crate) fn put_txn(txn: &Txn, cxid: Xid, acls: &AclCache, out: &mut Vec<u8>) {
    let Txn { session, zxid, time_ms, .. } = *txn;
    out.put(&TxnHeader { session, cxid, zxid, time_ms, kind: kind(&txn.change) });
    put_change(&txn.change, acls, out);
    if let Some(digest) = txn.digest {
        out.put(&TxnDigest { version: DIGEST_VERSION, digest: digest.cast_signed() });
    }
}

fn kind(change: &Change) -> i32 {
    match change {
        Change::Create(op, _) => op.code(),
        Change::Delete(_) => OpCode::Delete.code(),
        Change::SetData { .. } => OpCode::SetData.code(),
        Change::Reconfig { .. } => OpCode::Reconfig.code(),
        Change::SetAcl { .. } => OpCode::SetAcl.code(),
        Change::Check { .. } => OpCode::Check.code(),
        Change::Multi(_) | Change::FailedMulti(_) => OpCode::Multi.code(),
        Change::CreateSession(_) => CREATE_SESSION,
        Change::CloseSession(_) => CLOSE_SESSION,
        Change::Error(_) => ERROR,
    }
}

fn put_change(change: &Change, acls: &AclCache, out: &mut Vec<u8>) {
    match change {
        Change::Create(op, new) => put_create(*op, new, acls, out),
        Change::Delete(path) => out.put(&PathBytes(path)),
        Change::SetData { image, version } => {
            let path = PathBytes(image.path());
            out.put(&SetDataTxn { path, data: image.data(), version: *version });
        }
        Change::Reconfig { image, .. } => {
            let path = PathBytes(image.path());
            out.put(&SetDataTxn { path, data: image.data(), version: -1 });
        }
        Change::SetAcl { path, acl, version } => {
            let acl = Some(acl_records(acls, *acl));
            out.put(&SetAclTxn { path: PathBytes(path), acl, version: *version });
        }
        Change::Check { path, version } => {
            out.put(&PathBytes(path));
            out.put(version);
        }
        Change::Multi(changes) => {
            out.put_len(changes.len());
            for change in changes {
                put_part(kind(change), out, |out| put_change(change, acls, out));
            }
        }
        Change::FailedMulti(errors) => {
            out.put_len(errors.len());
            for error in errors {
                put_part(ERROR, out, |out| out.put(&error.code()));
            }
        }
        Change::CreateSession(timeout) => {
            out.put(&i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
        }
        Change::CloseSession(paths) => {
            out.put_len(paths.len());
            for path in paths {
                out.put(&PathBytes(path));
            }
        }
        Change::Error(error) => out.put(&error.code()),
    }
}

fn put_create(op: OpCode, new: &NewNode, acls: &AclCache, out: &mut Vec<u8>) {
    let path = PathBytes(new.image.path());
    let data = new.image.data();
    let parent_cversion = new.parent_cversion;
    let acl = Some(acl_records(acls, new.acl));
    match (op, OwnerKind::of(new.owner)) {
        (OpCode::CreateContainer, _) => {
            out.put(&CreateContainerTxn { path, data, acl, parent_cversion });
        }
        (OpCode::CreateTtl, OwnerKind::Ttl(ttl_ms)) => {
            out.put(&CreateTtlTxn { path, data, acl, parent_cversion, ttl_ms });
        }
        (_, owner) => {
            let ephemeral = owner.is_ephemeral();
            out.put(&CreateTxn { path, data, acl, ephemeral, parent_cversion });
        }
    }
}

/// Appends an operation of a multi. `record` appends the content of the operation, and this
/// function adds the type and the length.
fn put_part(kind: i32, out: &mut Vec<u8>, record: impl FnOnce(&mut Vec<u8>)) {
    out.put(&kind);
    let start = out.len();
    out.put_len(0);
    record(out);
    let len = i32::try_from(out.len() - start - 4).expect("a frame holds less than 2 GiB");
    out[start..start + 4].copy_from_slice(&len.to_be_bytes());
}

/// Returns an access control list as records.
pub(super) fn acl_records(acls: &AclCache, id: AclId) -> Vec<AclRecord<'_>> {
    let list = acls.list(id).iter();
    list.map(|acl| AclRecord::new(acl.perms, &*acl.scheme, &*acl.id)).collect()
}

//! Executes several writes as one transaction.

pub(crate) mod size;

use std::borrow::Cow;

use bytes::Bytes;

use super::create::{Created, acl_records, op_code, validate_create};
use super::identities::Identities;
use crate::client::Client;
use crate::client::compression::Compression;
use crate::client::reply::{Call, Reply};
use crate::error::with_advice;
use crate::error::{Action, Error};
use crate::proto::multi::{MultiOp, MultiResponse, MultiResult};
use crate::proto::requests::{
    CheckVersionRequest, CreateRequest, CreateTtlRequest, DeleteRequest, SetDataRequest,
};
use crate::proto::{Encode, ErrorCode, JutePut, MultiHeader, OpCode, Stat, Version};
use crate::session::{Answer, WatchEffect};
use crate::types::acl::Acl;
use crate::types::create_mode::CreateMode;
use crate::types::path;

const NAME: &str = "multi";

/// One operation of a transaction; see [`multi`](Client::multi).
///
/// ```
/// use znode::{Acl, CreateMode, Op, Version};
///
/// let mode = CreateMode::Persistent;
/// let ops = [
///     Op::check("/ready", Version::ANY),
///     Op::create("/jobs/1", "to do", mode),
///     Op::create_with_acl("/jobs/1/notes", "", mode, &[Acl::creator_all()]),
///     Op::set_data("/jobs", "1", 0),
///     Op::delete("/drafts/1", Version::ANY),
/// ];
/// assert_eq!(ops.map(|op| op.path().len()), [6, 7, 13, 5, 9]);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "CuratorOp")]
pub struct Op {
    path: String,
    verb: Verb,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Verb {
    Create { data: Data, mode: CreateMode, acl: Option<Vec<Acl>> },
    Delete { version: Version },
    SetData { data: Data, version: Version },
    Check { version: Version },
}

/// The data that an operation writes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Data {
    /// `None` is Java's `null`.
    bytes: Option<Bytes>,
    /// `None` for the compression of the client that sends the operation.
    compression: Option<Compression>,
}

/// The result of one operation of a transaction; see [`multi`](Client::multi).
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{Op, OpResult, Version};
///
/// let ops = [Op::set_data("/rate", "0.19", Version::ANY), Op::delete("/draft", Version::ANY)];
/// for result in client.multi(ops).await? {
///     match result {
///         OpResult::DataSet(stat) => println!("version {}", stat.version),
///         other => println!("{other:?}"),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpResult {
    /// A node was created.
    Created(Created),
    /// A node was deleted.
    Deleted,
    /// Data was written. This is the metadata of the node after the write.
    DataSet(Stat),
    /// The node has the expected version.
    Checked,
}

impl Op {
    /// Returns an operation that creates a node with the default ACL of the client; see
    /// [`Client::create`].
    pub fn create(path: impl Into<String>, data: impl AsRef<[u8]>, mode: CreateMode) -> Self {
        let data = Data::new(data.as_ref());
        Self { path: path.into(), verb: Verb::Create { data, mode, acl: None } }
    }

    /// Returns an operation that creates a node with the given ACL.
    pub fn create_with_acl(
        path: impl Into<String>,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
        acl: &[Acl],
    ) -> Self {
        let data = Data::new(data.as_ref());
        let acl = Some(acl.to_vec());
        Self { path: path.into(), verb: Verb::Create { data, mode, acl } }
    }

    /// Returns an operation that deletes a node; see [`Client::delete`].
    pub fn delete(path: impl Into<String>, version: impl Into<Version>) -> Self {
        Self { path: path.into(), verb: Verb::Delete { version: version.into() } }
    }

    /// Returns an operation that writes the data of a node; see [`Client::set_data`].
    pub fn set_data(
        path: impl Into<String>,
        data: impl AsRef<[u8]>,
        version: impl Into<Version>,
    ) -> Self {
        let data = Data::new(data.as_ref());
        Self { path: path.into(), verb: Verb::SetData { data, version: version.into() } }
    }

    /// Returns an operation that checks that a node exists and that its data has the version
    /// `version`. If not, the whole transaction fails. With [`Version::ANY`], the node only needs
    /// to exist. The client needs the READ permission on the node.
    pub fn check(path: impl Into<String>, version: impl Into<Version>) -> Self {
        Self { path: path.into(), verb: Verb::Check { version: version.into() } }
    }

    /// Returns the path of the node that the operation is for.
    ///
    /// ```
    /// use znode::{CreateMode, Op, Version};
    ///
    /// let ops = [Op::check("/a", 3), Op::create("/b", "", CreateMode::Persistent)];
    /// assert_eq!(ops.map(|op| op.path().to_owned()), ["/a", "/b"]);
    /// assert_eq!(Op::delete("/c", Version::ANY).path(), "/c");
    /// ```
    pub fn path(&self) -> &str {
        &self.path
    }
}

impl Data {
    fn new(bytes: &[u8]) -> Self {
        Self { bytes: Some(Bytes::copy_from_slice(bytes)), compression: None }
    }
}

impl Verb {
    fn action(&self) -> Action {
        match self {
            Self::Create { mode, .. } if mode.is_ephemeral() => Action::CreateEphemeral,
            Self::Create { .. } => Action::Create,
            Self::Delete { .. } => Action::Delete,
            Self::SetData { .. } => Action::SetData,
            Self::Check { .. } => Action::Check,
        }
    }

    fn data(&self) -> Option<&Data> {
        match self {
            Self::Create { data, .. } | Self::SetData { data, .. } => Some(data),
            Self::Delete { .. } | Self::Check { .. } => None,
        }
    }

    /// Returns the data as it is stored if `client` sends the operation.
    fn stored_data(&self, client: &Client) -> Option<Cow<'_, [u8]>> {
        let Data { bytes, compression } = self.data()?;
        Some(compression.unwrap_or(client.compression).encode(bytes.as_ref()?))
    }

    fn validate(&self, path: &str, client: &Client) -> Result<(), Error> {
        match self {
            Self::Create { mode, acl, .. } => {
                let acl = match acl {
                    Some(acl) => acl,
                    None => client.acl_for_new_node(NAME, path)?,
                };
                validate_create(NAME, path, *mode, acl)?;
                Ok(())
            }
            _ => path::validate(path).map_err(|invalid| Error::invalid_path(NAME, invalid)),
        }
    }
}

/// # Several operations in one request
impl Client {
    /// Executes several writes as one transaction: either all of them, in the given order, or none.
    /// Each operation sees the effects of the operations before it.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{CreateMode, Op, Version};
    ///
    /// client
    ///     .multi([
    ///         Op::check("/config", 7),
    ///         Op::set_data("/config/a", "new", Version::ANY),
    ///         Op::create("/config/log-", "", CreateMode::PersistentSequential),
    ///     ])
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Servers before ZooKeeper 3.5 cannot return the metadata of nodes that a transaction creates,
    /// and refuse the whole transaction. The client then sends the transaction again in an older
    /// form, as for a [`create`](Self::create), and derives the metadata itself. The older form
    /// cannot create containers or nodes with a time to live.
    ///
    /// # Errors
    /// The error of the first operation that failed, with its [`path`](Error::path) and its index
    /// as [`op_index`](Error::op_index); nothing was changed. After `ConnectionLoss` the
    /// transaction may have been executed, completely or not at all.
    ///
    /// `TooLarge` if the request is too long, or if the servers could not read the transaction.
    /// They write all identities of the client in place of each [`Acl::creator_all`]; see
    /// [the manual](crate::manual::security#large-transactions). `QuotaExceeded` if the session
    /// would own [too many ephemeral nodes](crate::manual::recipes#what-a-session-may-own).
    #[doc(alias("transaction", "inTransaction", "txn"))]
    pub fn multi(&self, ops: impl IntoIterator<Item = Op>) -> Reply<Vec<OpResult>> {
        // The call keeps the paths, to name a failed operation. The rest is needed only to encode.
        let ops = ops.into_iter();
        let (count, _) = ops.size_hint();
        let mut verbs = Vec::with_capacity(count);
        let mut op_paths = Vec::with_capacity(count);
        for (index, Op { path, verb }) in ops.enumerate() {
            let action = verb.action();
            if let Err(error) = verb.validate(&path, self) {
                return Reply::refused(error.with_op_index(index, action));
            }
            verbs.push(verb);
            op_paths.push((path, action));
        }

        // This method cannot wait for `who_am_i`, so it assumes long names until they are known.
        let paths = op_paths.iter().map(|(path, _)| path.as_str());
        if let Err(error) = self.check_size(paths.zip(&verbs), Identities::named_or_len_max) {
            return Reply::refused(error);
        }

        let encode = |call: &Call, out: &mut Vec<u8>| {
            for ((path, _), verb) in call.op_paths.iter().zip(&verbs) {
                self.encode_op(path, verb, out);
            }
            out.put(&MultiHeader::DONE);
        };
        let mut call = Call { op_paths: op_paths.into(), ..Call::new(self, NAME, None) };
        if verbs.iter().any(|verb| matches!(verb, Verb::Create { acl: None, .. })) {
            call.use_default_acl(self);
        }
        self.submit(OpCode::Multi, call, WatchEffect::None, None, encode, |call, reply| {
            decode_results(call, reply).inspect(|_| call.record_creation())
        })
    }

    /// Appends one operation to a request, with this client's chroot, compression and default ACL.
    fn encode_op(&self, path: &str, verb: &Verb, out: &mut Vec<u8>) {
        let path = match verb {
            Verb::Create { mode, .. } => self.chroot.full_to_create(path, *mode),
            Verb::Delete { .. } => self.chroot.full_to_delete(path),
            Verb::SetData { .. } | Verb::Check { .. } => self.chroot.full(path),
        };
        let data = verb.stored_data(self);
        let data = data.as_deref();

        let multi_op = match verb {
            Verb::Create { mode, .. } => {
                let acl = Some(acl_records(self.acl_of(verb)));
                let flags = mode.flags();
                match mode.ttl_ms() {
                    Ok(Some(ttl_ms)) => {
                        MultiOp::CreateTtl(CreateTtlRequest { path, data, acl, flags, ttl_ms })
                    }
                    _ => MultiOp::Create(op_code(*mode), CreateRequest { path, data, acl, flags }),
                }
            }
            Verb::Delete { version } => MultiOp::Delete(DeleteRequest { path, version: *version }),
            Verb::SetData { version, .. } => {
                MultiOp::SetData(SetDataRequest { path, data, version: *version })
            }
            Verb::Check { version } => {
                MultiOp::Check(CheckVersionRequest { path, version: *version })
            }
        };
        multi_op.encode(out);
    }
}

fn decode_results(call: &Call, reply: &Answer) -> Result<Vec<OpResult>, Error> {
    let MultiResponse { results } = call.read(reply)?;

    // In a failed transaction all results are errors. Those before the operation that has failed
    // are `Ok`, and those after it are `RuntimeInconsistency`.
    for (index, result) in results.iter().enumerate() {
        if let MultiResult::Error(code) = *result
            && !matches!(code, ErrorCode::Ok | ErrorCode::RuntimeInconsistency)
        {
            return Err(op_error(call, index, code));
        }
    }

    call.check_result_count(results.len())?;
    results.into_iter().map(|result| op_result(call, result)).collect()
}

/// Returns the error of a transaction whose operation at `index` has failed with `code`.
fn op_error(call: &Call, index: usize, code: ErrorCode) -> Error {
    let Some((path, action)) = call.op_paths.get(index) else {
        return Error::rejected(call.op, code);
    };

    // Apache's leader knows no local session of a follower, and calls it expired. If a session has
    // really expired, its server closes the connection, and the client learns it.
    let error = if code == ErrorCode::SessionExpired && matches!(action, Action::CreateEphemeral) {
        with_advice(
            Error::rejected(call.op, ErrorCode::EphemeralOnLocalSession),
            "without local sessions, this session has just expired",
        )
    } else {
        Error::rejected(call.op, code)
    };

    let is_create = matches!(action, Action::Create | Action::CreateEphemeral);
    let error = error.with_path(Some(path)).with_op_index(index, *action);
    error.locate_missing(&call.chroot, is_create)
}

/// Converts the result of one operation of a successful transaction.
fn op_result(call: &Call, result: MultiResult<'_>) -> Result<OpResult, Error> {
    Ok(match result {
        MultiResult::Create2(created) => {
            OpResult::Created(Created { path: call.strip(&created.path)?, stat: created.stat })
        }
        MultiResult::Delete => OpResult::Deleted,
        MultiResult::SetData(stat) => OpResult::DataSet(stat),
        MultiResult::Check => OpResult::Checked,
        _ => return Err(call.name(Error::wrong_result_type(call.op))),
    })
}

/// Replaces the data that the operation writes by null, which Java clients can tell from empty
/// data.
#[must_use]
pub fn with_null_data(mut op: Op) -> Op {
    if let Verb::Create { data, .. } | Verb::SetData { data, .. } = &mut op.verb {
        data.bytes = None;
    }
    op
}

/// Gives an operation the ACL and the compression of `client`, so that it writes the same node if
/// another client sends it.
///
/// # Errors
/// `InvalidAcl` if the operation creates a node, and `client` has yet to choose an ACL.
pub fn as_sent_by(client: &Client, mut op: Op) -> Result<Op, Error> {
    if let Verb::Create { acl: acl @ None, .. } = &mut op.verb {
        *acl = Some(client.acl_for_new_node(NAME, &op.path)?.to_vec());
    }
    if let Verb::Create { data, .. } | Verb::SetData { data, .. } = &mut op.verb {
        data.compression = Some(client.compression);
    }
    Ok(op)
}

//! Creates nodes.

use crate::client::Client;
use crate::client::reply::{Call, Reply};
use crate::error::Error;
use crate::proto::replies::Create2Reply;
use crate::proto::requests::{CreateRequest, CreateTtlRequest};
use crate::proto::{AclRecord, JutePut, OpCode, Stat};
use crate::session::WatchEffect;
use crate::types::acl::{Acl, InvalidAcl};
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// A node that was created.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::{Created, CreateMode};
///
/// let Created { path, stat } = client.create("/q/n-", "", CreateMode::EphemeralSequential).await?;
/// println!("{path}, made in transaction {}", stat.czxid);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// The path of the node, including the number of a sequential node.
    pub path: String,
    /// The metadata of the node. The `czxid` distinguishes this node from all earlier and later
    /// ones at its path. Servers before ZooKeeper 3.5 do not return metadata, and in a transaction
    /// servers up to 3.8.0 do not either. The client then derives it from the request and the
    /// reply. In this case `ctime` and `mtime` are 0.
    pub stat: Stat,
}

/// # Creating, reading, writing and deleting nodes
impl Client {
    /// Creates a node with the default ACL of this client.
    ///
    /// The parent must exist, and the node must not.
    /// [`create_with_parents`](Self::create_with_parents) also creates missing parents, and
    /// [`create_or_set`](Self::create_or_set) writes the data if the node exists already. For a
    /// sequential mode, `path` is the path without the number, and can end in `/`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::CreateMode;
    ///
    /// client.create("/queue", "", CreateMode::Persistent).await?;
    /// let job = client.create("/queue/job-", "pay", CreateMode::PersistentSequential).await?;
    /// println!("{}", job.path); // /queue/job-0000000000
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Servers before ZooKeeper 3.5 support only an older `create` request, which does not return
    /// metadata. When such a server gets the newer request, it closes the connection. The client
    /// then connects again and sends the older request, before all other requests. It uses the
    /// older request for the rest of the session. Other requests that were sent after the newer
    /// request fail with `ConnectionLoss`. If earlier requests have no reply yet, they fail in the
    /// same way, and so does this call, with the outcome `NotSent`.
    ///
    /// # Errors
    /// `NoNode` if the parent does not exist, `NodeExists`, `NoAuth`, `NoChildrenForEphemerals`,
    /// `InvalidAcl`, `QuotaExceeded`; `Unimplemented` if the server does not support the mode or
    /// does not allow it; `InvalidPath`, `InvalidTtl` and `TooLarge` before anything is sent. A
    /// client with a login also gets `InvalidAcl` at once if it has no [default
    /// ACL](crate::ConnectOptions::default_acl). `QuotaExceeded` also if the session owns
    /// [too many ephemeral nodes](crate::manual::recipes#what-a-session-may-own). After
    /// `ConnectionLoss` the node may exist.
    pub fn create(&self, path: &str, data: impl AsRef<[u8]>, mode: CreateMode) -> Reply<Created> {
        match self.acl_for_new_node("create", path) {
            Ok(_) => self.send_create(path, data.as_ref(), mode, None),
            Err(error) => Reply::refused(error),
        }
    }

    /// Creates a node with the given ACL. Other clients can still delete and replace the node,
    /// unless [its parent is protected](crate::manual::production#protect-the-nodes-and-run-it).
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{Acl, CreateMode};
    ///
    /// let acl = [Acl::creator_all(), Acl::read_only()];
    /// client.create_with_acl("/rates", "0.19", CreateMode::Persistent, &acl).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create). An empty ACL is refused before anything is sent.
    pub fn create_with_acl(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
        acl: &[Acl],
    ) -> Reply<Created> {
        self.send_create(path, data.as_ref(), mode, Some(acl))
    }

    /// Creates a node with its own ACL, or else with the default one.
    fn send_create(
        &self,
        path: &str,
        data: &[u8],
        mode: CreateMode,
        own_acl: Option<&[Acl]>,
    ) -> Reply<Created> {
        const NAME: &str = "create";

        let acl = own_acl.unwrap_or(self.default_acl.or_open());
        let ttl_ms = match validate_create(NAME, path, mode, acl) {
            Ok(ttl_ms) => ttl_ms,
            Err(error) => return Reply::refused(error),
        };

        let op = op_code(mode);
        let full_path = self.chroot.full_to_create(path, mode);
        let encoded_data = self.compression.encode(data);
        let data = Some(&encoded_data[..]);
        let acl = Some(acl_records(acl));
        let flags = mode.flags();
        let encode = |_: &Call, out: &mut Vec<u8>| match ttl_ms {
            Some(ttl_ms) => {
                out.put(&CreateTtlRequest { path: full_path, data, acl, flags, ttl_ms });
            }
            None => out.put(&CreateRequest { path: full_path, data, acl, flags }),
        };

        let mut call = Call::new(self, NAME, Some(path));
        if own_acl.is_none() {
            call.use_default_acl(self);
        }
        self.submit(op, call, WatchEffect::None, None, encode, |call, reply| {
            let Create2Reply { path, stat } = call.read(reply)?;
            call.record_creation();
            Ok(Created { path: call.strip(&path)?, stat })
        })
    }

    /// Returns the default ACL, or the error of the operation `op` if the client has none.
    pub(crate) fn acl_for_new_node(&self, op: &'static str, path: &str) -> Result<&[Acl], Error> {
        if self.default_acl.chosen().is_some()
            || self.shared().creates_open_nodes.get() != Some(&false)
        {
            return Ok(self.default_acl.or_open());
        }
        Err(Error::invalid_acl(op, InvalidAcl::NotChosen).with_path(Some(path)))
    }
}

/// Checks the arguments of a `create` before anything is sent. Returns the time to live in
/// milliseconds, if the mode has one.
pub(super) fn validate_create(
    op: &'static str,
    path: &str,
    mode: CreateMode,
    acl: &[Acl],
) -> Result<Option<i64>, Error> {
    let valid =
        if mode.is_sequential() { path::validate_sequential(path) } else { path::validate(path) };
    valid.map_err(|invalid| Error::invalid_path(op, invalid))?;

    if acl.is_empty() {
        return Err(Error::invalid_acl(op, InvalidAcl::EmptyList).with_path(Some(path)));
    }
    mode.ttl_ms().map_err(|invalid| Error::invalid_ttl(op, invalid).with_path(Some(path)))
}

pub(super) fn acl_records(acl: &[Acl]) -> Vec<AclRecord<'_>> {
    acl.iter().map(Acl::record).collect()
}

/// Returns the code of the request that creates a node of this mode and returns its metadata.
pub(super) fn op_code(mode: CreateMode) -> OpCode {
    match mode {
        CreateMode::Container => OpCode::CreateContainer,
        CreateMode::PersistentTtl { .. } | CreateMode::PersistentSequentialTtl { .. } => {
            OpCode::CreateTtl
        }
        _ => OpCode::Create2,
    }
}

//! An orphan node, which the application has given up: how it is recognized, when it is deleted,
//! and for how long it is expected.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::owners::is_owned;
use super::unswept::Unswept;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::{Error, ErrorKind, ignore};
use crate::framework::late::SendMark;
use crate::ops::Op;
use crate::proto::{Stat, Version, Zxid};
use crate::session::LATE_MAX;
use crate::types::path;

/// An additional operation for the transaction that deletes an orphan node. If the server refuses
/// this operation, the node is deleted alone.
#[derive(Clone)]
pub struct CleanupOp(Arc<dyn Fn(Client) -> BoxFuture<'static, Option<Op>> + Send + Sync>);

/// A node that this session has created, and that the application has given up. A node is never
/// deleted while a handle has the [`Ownership`](super::Ownership) of its path.
#[must_use = "the node is deleted only after `sweep`"]
pub struct OrphanNode {
    pub(super) client: Client,
    pub(super) path: String,
    /// Whether a sequence number follows `path`.
    pub(super) is_sequential: bool,
    identity: Identity,
    /// The node is not deleted before this time.
    kept_until: Instant,
    /// The node can be created until this time.
    expected_until: Instant,
    cleanup_op: Option<CleanupOp>,
    /// Whether the former owner or the sweeper has logged that the deletion was refused.
    pub(super) is_logged: bool,
    /// Keeps `detach` from succeeding. `None` for a witness, which blocks no client.
    unswept: Option<Arc<Unswept>>,
}

/// What tells the node apart from other nodes with its name.
enum Identity {
    /// This session owns it.
    Session,
    Czxid(Zxid),
    /// This session owns it, and it has this data.
    Data(Vec<u8>),
    /// It is persistent, and newer than this transaction.
    NewerThan(Zxid),
}

impl CleanupOp {
    /// Creates a cleanup that calls `op` before each attempt to delete the node, to get the
    /// operation.
    ///
    /// # Cancel safety
    /// The future of `op` is dropped when the session ends.
    pub fn new<F>(op: impl Fn(Client) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Option<Op>> + Send + 'static,
    {
        Self(Arc::new(move |client| Box::pin(op(client))))
    }
}

impl fmt::Debug for CleanupOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CleanupOp").finish_non_exhaustive()
    }
}

impl OrphanNode {
    /// Describes a node whose deletion a server has refused.
    pub fn refused(client: &Client, path: &str) -> Self {
        Self::new(client, path, Duration::ZERO, Duration::ZERO)
    }

    /// Decides about the node of a create with an unknown outcome, for which the owner has no handle
    /// after its `search`. Returns `None` if the node can neither exist nor appear. A search that
    /// has failed shows neither the node, nor whether its create [may be late](SendMark::may_be_late).
    pub fn after_search<T, E>(
        client: &Client,
        path: &str,
        sent_at: SendMark,
        search: &Result<T, E>,
    ) -> Option<Self> {
        (search.is_err() || sent_at.may_be_late(client)).then(|| Self::late(client, path))
    }

    /// Describes a node that may exist, or that a late write may create.
    pub fn late(client: &Client, path: &str) -> Self {
        Self::new(client, path, Duration::ZERO, LATE_MAX)
    }

    /// Describes a node that makes late writes fail, and must exist while they are possible.
    pub(crate) fn fence(client: &Client, path: &str) -> Self {
        Self::new(client, path, LATE_MAX, LATE_MAX).witness()
    }

    fn new(client: &Client, path: &str, kept_for: Duration, expected_for: Duration) -> Self {
        let now = client.runtime().now();
        Self {
            client: client.weak().without_deadline(),
            path: path.to_owned(),
            is_sequential: false,
            identity: Identity::Session,
            kept_until: now + kept_for,
            expected_until: now + expected_for,
            cleanup_op: None,
            is_logged: false,
            unswept: Some(Unswept::add(client, path, now + expected_for)),
        }
    }

    /// Notes that the node is a witness, which may stay when the session is handed over.
    pub(crate) fn witness(mut self) -> Self {
        self.unswept = None;
        self
    }

    /// Matches all nodes whose paths begin with the path, which must contain a GUID.
    pub fn sequential(self) -> Self {
        Self { is_sequential: true, ..self }
    }

    /// Matches only the node that this transaction has created.
    pub fn with_czxid(self, czxid: Zxid) -> Self {
        Self { identity: Identity::Czxid(czxid), ..self }
    }

    /// Matches only a node with this data.
    pub fn with_data(self, data: &[u8]) -> Self {
        Self { identity: Identity::Data(data.to_vec()), ..self }
    }

    /// Matches a persistent node that is newer than the transaction `seen`.
    pub(crate) fn persistent(self, seen: Zxid) -> Self {
        Self { identity: Identity::NewerThan(seen), ..self }
    }

    /// Adds a cleanup operation to the transaction that deletes the node.
    pub fn with_cleanup_op(self, cleanup_op: Option<CleanupOp>) -> Self {
        Self { cleanup_op, ..self }
    }

    /// Notes that the caller has logged a refusal, so that the sweeper does not log it again.
    pub fn logged(self) -> Self {
        Self { is_logged: true, ..self }
    }

    /// Returns the path of the node, without a sequence number that is not known.
    pub fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn parent(&self) -> &str {
        path::parent(&self.path).unwrap_or("/")
    }

    pub(super) fn parent_on_server(&self) -> String {
        self.client.chroot.full(self.parent()).into_owned()
    }

    /// Returns whether the node may be deleted now.
    pub(super) fn is_due(&self) -> bool {
        self.client.runtime().now() >= self.kept_until && !is_owned(&self.client, &self.path)
    }

    /// Deletes the node if it is due and exists. `siblings` are the sorted children of the parent.
    /// Returns whether nothing is left to do.
    pub(super) async fn delete(&self, siblings: &[String]) -> Result<bool, Error> {
        if !self.is_due() {
            return Ok(false);
        }

        // Until `expected_until`, a late write can create the node even after this attempt.
        let is_last_attempt = self.client.runtime().now() >= self.expected_until;
        if !self.is_sequential {
            let is_gone = self.delete_at(&self.path).await?;
            return Ok(is_gone && is_last_attempt);
        }

        let prefix = path::name(&self.path);
        let start = siblings.partition_point(|name| name.as_str() < prefix);
        for name in siblings[start..].iter().take_while(|name| name.starts_with(prefix)) {
            self.delete_at(&path::join(self.parent(), name)).await?;
        }
        Ok(is_last_attempt)
    }

    /// Deletes the node at `path` if it matches this orphan. Returns `false` if a handle has taken
    /// the path meanwhile. Retries nothing: the next round reads the node again.
    async fn delete_at(&self, path: &str) -> Result<bool, Error> {
        let client = &self.client;
        match self.matches(path).await {
            Ok(true) => {}
            Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
            // The node is gone, or another node has its name.
            _ => return Ok(true),
        }

        let cleanup_op = match &self.cleanup_op {
            Some(CleanupOp(make_op)) => make_op(client.clone()).await,
            None => None,
        };

        // A handle may have taken the path while this task was waiting.
        if is_owned(client, path) {
            return Ok(false);
        }

        let deleted = match cleanup_op {
            Some(op) => match client.multi([Op::delete(path, Version::ANY), op]).await {
                Ok(_) => Ok(()),
                // The server has refused only the cleanup, which must not keep the node alive.
                Err(error) if error.op_index() == Some(1) => {
                    client.delete(path, Version::ANY).await
                }
                Err(error) => Err(error),
            },
            None => client.delete(path, Version::ANY).await,
        };
        ignore(ErrorKind::NoNode, deleted)?;

        let message = "deleted a node that this client had given up";
        tracing::debug!(session_id = %client.session_id(), path, "{message}");
        Ok(true)
    }

    /// Returns whether the node at `path` exists and has the identity of this orphan.
    async fn matches(&self, path: &str) -> Result<bool, Error> {
        let Some(stat) = self.client.exists(path).await? else { return Ok(false) };
        match &self.identity {
            Identity::Session => Ok(self.belongs_to_session(&stat)),
            Identity::Czxid(czxid) => Ok(stat.czxid == *czxid),
            Identity::NewerThan(seen) => Ok(stat.czxid > *seen),
            Identity::Data(_) if !self.belongs_to_session(&stat) => Ok(false),
            Identity::Data(expected) => {
                // The node may have been replaced since `exists`, so check its owner again.
                let (data, stat) = self.client.get_data(path).await?;
                Ok(self.belongs_to_session(&stat) && data == expected)
            }
        }
    }

    fn belongs_to_session(&self, stat: &Stat) -> bool {
        stat.ephemeral_owner == self.client.session_id()
    }
}

//! A node that the program has given up: how it is recognized, when it is deleted, and for how long
//! it is expected.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;

use super::owners::is_owned;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::framework::ephemeral_budget::Reservation;
use crate::framework::late::LATE_MAX;
use crate::ops::Op;
use crate::proto::{Stat, Version, Zxid};
use crate::types::path;

/// An operation for the transaction that deletes a node. If the server refuses this operation, the
/// node is deleted alone.
#[derive(Clone)]
pub struct CleanupOp(Arc<dyn Fn(Client) -> BoxFuture<'static, Option<Op>> + Send + Sync>);

/// An ephemeral node of this session that the program has given up. A node is never deleted while
/// a handle has the [`Ownership`](super::Ownership) of its path.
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
    companion: Option<CleanupOp>,
    _reservation: Reservation,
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
    /// Calls `op` for the operation before each attempt to delete the node.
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
    pub fn refused(client: &Client, path: &str, reservation: Reservation) -> Self {
        Self::new(client, path, reservation, Duration::ZERO, Duration::ZERO)
    }

    /// Describes a node that a late write may create.
    pub fn late(client: &Client, path: &str, reservation: Reservation) -> Self {
        Self::new(client, path, reservation, Duration::ZERO, LATE_MAX)
    }

    /// Describes a node that makes late writes fail, and must exist while they are possible.
    pub(crate) fn fence(client: &Client, path: &str, reservation: Reservation) -> Self {
        Self::new(client, path, reservation, LATE_MAX, LATE_MAX)
    }

    fn new(
        client: &Client,
        path: &str,
        reservation: Reservation,
        kept: Duration,
        expected: Duration,
    ) -> Self {
        let now = client.runtime().now();
        Self {
            client: client.weak().without_deadline(),
            path: path.to_owned(),
            is_sequential: false,
            identity: Identity::Session,
            kept_until: now + kept,
            expected_until: now + expected,
            companion: None,
            _reservation: reservation,
        }
    }

    /// Means all nodes whose paths begin with the path. It must contain a GUID.
    pub fn sequential(self) -> Self {
        Self { is_sequential: true, ..self }
    }

    /// Means only the node that this transaction has created.
    pub fn with_czxid(self, czxid: Zxid) -> Self {
        Self { identity: Identity::Czxid(czxid), ..self }
    }

    /// Means only a node with this data.
    pub fn with_data(self, data: &[u8]) -> Self {
        Self { identity: Identity::Data(data.to_vec()), ..self }
    }

    /// Means a persistent node that is newer than the transaction `seen`.
    pub(crate) fn persistent(self, seen: Zxid) -> Self {
        Self { identity: Identity::NewerThan(seen), ..self }
    }

    /// Adds an operation to the deletion.
    pub fn with_cleanup_op(self, companion: Option<CleanupOp>) -> Self {
        Self { companion, ..self }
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

    pub(super) fn is_due(&self) -> bool {
        self.client.runtime().now() >= self.kept_until && !is_owned(&self.client, &self.path)
    }

    /// Deletes the node if it is due and exists. `siblings` are the sorted children of the parent.
    /// Returns whether nothing is left to do.
    pub(super) async fn delete(&self, siblings: &[String]) -> Result<bool, Error> {
        if !self.is_due() {
            return Ok(false);
        }
        let is_last = self.client.runtime().now() >= self.expected_until;
        if !self.is_sequential {
            return Ok(self.delete_at(&self.path).await? && is_last);
        }
        let prefix = path::name(&self.path);
        let first = siblings.partition_point(|name| name.as_str() < prefix);
        for name in siblings[first..].iter().take_while(|name| name.starts_with(prefix)) {
            self.delete_at(&path::join(self.parent(), name)).await?;
        }
        Ok(is_last)
    }

    /// Deletes the node at `path` if it is the one that is meant. Returns `false` if a handle has
    /// taken the path meanwhile. Repeats nothing: the next round begins with a new look.
    async fn delete_at(&self, path: &str) -> Result<bool, Error> {
        let client = &self.client;
        let companion = match (self.is_meant(path).await, &self.companion) {
            (Ok(true), Some(companion)) => companion.0(client.clone()).await,
            (Ok(true), None) => None,
            (Err(error), _) if error.kind() != ErrorKind::NoNode => return Err(error),
            _ => return Ok(true),
        };
        if is_owned(client, path) {
            return Ok(false);
        }
        let deleted = match companion {
            Some(op) => match client.multi([Op::delete(path, Version::ANY), op]).await {
                Err(error) if error.op_index() == Some(1) => {
                    client.delete(path, Version::ANY).await
                }
                deleted => deleted.map(drop),
            },
            None => client.delete(path, Version::ANY).await,
        };
        match deleted {
            Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
            _ => {}
        }
        let what = "deleted a node that this client had given up";
        tracing::debug!(session_id = %client.session_id(), path, "{what}");
        Ok(true)
    }

    async fn is_meant(&self, path: &str) -> Result<bool, Error> {
        let client = &self.client;
        let is_ours = |stat: &Stat| stat.ephemeral_owner == client.session_id();
        let Some(stat) = client.exists(path).await? else { return Ok(false) };
        Ok(match &self.identity {
            Identity::Session => is_ours(&stat),
            Identity::Czxid(czxid) => stat.czxid == *czxid,
            Identity::NewerThan(seen) => stat.czxid > *seen,
            Identity::Data(_) if !is_ours(&stat) => false,
            Identity::Data(data) => {
                let (found, stat) = client.get_data(path).await?;
                is_ours(&stat) && found == data
            }
        })
    }
}

//! The coordinator's node below a transaction, and the deletion of such child nodes. The
//! transaction is deleted together with its last child.

use std::sync::atomic::{AtomicBool, Ordering};

use znode::__private::{OrphanNode, SendMark};
use znode::{Client, Error, ErrorKind, Op, Reservation, Version};

use crate::node::read_after_sync::find_own;
use crate::node::sweep_refused;
use crate::support::retry::Pauses;

/// The prefix of a coordinator's node name. A GUID follows.
pub(super) const COORDINATOR: &str = "coordinator";

/// The ephemeral node of a coordinator. The transaction is not deleted while this node exists, so
/// that the coordinator can still read the decision. Dropping this value deletes the node in the
/// background.
#[derive(Debug)]
pub(super) struct CoordinatorNode {
    client: Client,
    path: String,
    /// Whether the parent node is known to be a transaction. If so, the transaction is deleted
    /// together with its last child. Otherwise, only the coordinator's node is deleted.
    is_proven: bool,
    /// Whether the coordinator's node was already deleted, or never created.
    is_empty: AtomicBool,
    reservation: Reservation,
    /// A moment before the request that creates the node.
    created_after: SendMark,
}

impl CoordinatorNode {
    /// Chooses the path of the coordinator's node for a new transaction. The caller has to create
    /// the node in the same request as the transaction.
    pub(super) fn new(client: &Client, transaction: &str) -> Result<Self, Error> {
        let mut coordinator = Self::unproven(client, transaction)?;
        coordinator.prove();
        Ok(coordinator)
    }

    /// Chooses the path of the coordinator's node for an existing transaction. The caller has to
    /// create the node. Before that, the transaction may be replaced by another node with the same
    /// path.
    pub(super) fn unproven(client: &Client, transaction: &str) -> Result<Self, Error> {
        let path = znode::path::join(transaction, &format!("{COORDINATOR}-{}", client.guid()));
        let (client, is_empty) = (client.clone(), AtomicBool::new(false));
        let reservation = Reservation::node(&client, &path)?;
        let created_after = SendMark::new(&client);
        Ok(Self { client, path, is_proven: false, is_empty, reservation, created_after })
    }

    /// Records that the parent node is a transaction. The caller must have read the parent after it
    /// has created the coordinator's node.
    pub(super) fn prove(&mut self) {
        self.is_proven = true;
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the coordinator's node exists. Waits until the server has executed all
    /// earlier requests.
    pub(super) async fn is_taken(&self) -> Result<bool, Error> {
        find_own(&self.client, &self.path).await.map(|found| found.is_some())
    }

    /// Returns whether a request that creates the node, and has lost its reply, may be executed late.
    pub(super) fn may_be_late(&self) -> bool {
        self.created_after.may_be_late(&self.client)
    }

    /// Records that the coordinator's node does not exist, because the server has refused to create
    /// it.
    pub(super) fn forget(&self) {
        self.is_empty.store(true, Ordering::Relaxed);
    }

    /// Deletes the coordinator's node, unless it was already deleted.
    pub(super) async fn leave(&self) -> Result<(), Error> {
        if self.is_empty.load(Ordering::Relaxed) {
            return Ok(());
        }
        leave(&self.client, &self.path).await?;
        self.forget();
        Ok(())
    }
}

impl Drop for CoordinatorNode {
    fn drop(&mut self) {
        if *self.is_empty.get_mut() || self.client.state().is_terminal() {
            return;
        }
        let (client, path) = (self.client.for_background(), std::mem::take(&mut self.path));
        let (is_proven, reservation) = (self.is_proven, std::mem::take(&mut self.reservation));
        let created_after = self.created_after;
        drop(self.client.runtime().spawn(async move {
            let left = match client.retry_idempotent_write(|| find_own(&client, &path)).await {
                Ok(Some(_)) if is_proven => leave(&client, &path).await,
                Ok(Some(_)) => client
                    .retry_idempotent_write(|| client.delete(&path, Version::ANY))
                    .await
                    .map(drop),
                Ok(None) if created_after.may_be_late(&client) => {
                    return OrphanNode::late(&client, &path, reservation).sweep();
                }
                found => found.map(drop),
            };
            if let Some(error) = left.err().filter(|error| error.kind() != ErrorKind::NoNode) {
                sweep_refused(&client, OrphanNode::refused(&client, &path, reservation), &error);
            }
        }));
    }
}

/// Deletes a child node of a transaction, and the transaction too if this is its last child.
/// Succeeds if the node does not exist.
///
/// Whether it is the last child is read first, and checked in the same ZooKeeper transaction as the
/// deletion. So if two clients delete the last two children at the same time, one of them also
/// deletes the transaction.
pub(super) async fn leave(client: &Client, own: &str) -> Result<(), Error> {
    let (parent, name) = znode::path::split(own).unwrap_or(("/", own));
    let mut races = Pauses::new();
    loop {
        let listed = match client.retry_idempotent(|| client.get_children(parent)).await {
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
            listed => listed?,
        };
        let last = match listed.iter().find(|other| *other != name) {
            Some(other) => Op::check(znode::path::join(parent, other), Version::ANY),
            None => Op::delete(parent, Version::ANY),
        };
        let ops = [Op::delete(own, Version::ANY), last];
        let left = client.retry_idempotent_write(|| client.multi(ops.clone())).await;
        let Err(error) = left else { return Ok(()) };
        match (error.kind(), error.op_index()) {
            (ErrorKind::NoNode, Some(0)) => return Ok(()),
            (ErrorKind::NoNode | ErrorKind::NotEmpty, Some(1)) => {
                races.next(client).await;
            }
            _ => return Err(error),
        }
    }
}

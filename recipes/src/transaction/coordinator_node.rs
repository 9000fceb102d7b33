//! The coordinator's node below a transaction, and the deletion of such child nodes. The
//! transaction is deleted together with its last child.

use std::sync::atomic::{AtomicBool, Ordering};

use znode::__private::{ClientInternals, OrphanNode, SendMark, find_own};
use znode::{Client, Error, ErrorKind, Op, Version};

use crate::node::sweep_refused;
use crate::support::retry::{ConflictBackoff, none_if_no_node};

/// The prefix of a coordinator's node name. A GUID follows.
pub(super) const COORDINATOR_PREFIX: &str = "coordinator";

/// The ephemeral node of a coordinator. The transaction is not deleted while this node exists, so
/// that the coordinator can still read the decision. Dropping this value deletes the node in the
/// background.
#[derive(Debug)]
pub(super) struct CoordinatorNode {
    client: Client,
    path: String,
    /// Whether the parent node is known to be a transaction. If so, the transaction is deleted
    /// together with its last child. Otherwise, only the coordinator's node is deleted.
    is_parent_verified: bool,
    /// Whether the coordinator's node was already deleted, or never created.
    is_absent: AtomicBool,
    /// A moment before the request that creates the node.
    created_after: SendMark,
}

impl CoordinatorNode {
    /// Chooses the path of the coordinator's node for a new transaction. The caller has to create
    /// the node in the same request as the transaction.
    pub(super) fn new(client: &Client, transaction: &str) -> Self {
        let mut coordinator = Self::with_unverified_parent(client, transaction);
        coordinator.mark_parent_verified();
        coordinator
    }

    /// Chooses the path of the coordinator's node for an existing transaction. The caller has to
    /// create the node. Before that, the transaction may be replaced by another node with the same
    /// path.
    pub(super) fn with_unverified_parent(client: &Client, transaction: &str) -> Self {
        let path =
            znode::path::join(transaction, &format!("{COORDINATOR_PREFIX}-{}", client.guid()));
        Self {
            client: client.clone(),
            path,
            is_parent_verified: false,
            is_absent: AtomicBool::new(false),
            created_after: SendMark::new(client),
        }
    }

    /// Records that the parent node is a transaction. The caller must have read the parent after it
    /// has created the coordinator's node.
    pub(super) fn mark_parent_verified(&mut self) {
        self.is_parent_verified = true;
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns whether the coordinator's node exists. Waits until the server has executed all
    /// earlier requests.
    pub(super) async fn exists(&self) -> Result<bool, Error> {
        Ok(find_own(&self.client, &self.path).await?.is_some())
    }

    /// Returns whether a create request whose reply was lost may be executed late.
    pub(super) fn may_be_late(&self) -> bool {
        self.created_after.may_be_late(&self.client)
    }

    /// Records that the coordinator's node does not exist, because the server has refused to create
    /// it.
    pub(super) fn mark_absent(&self) {
        self.is_absent.store(true, Ordering::Relaxed);
    }

    /// Returns a value that deletes the node in place of this one, for a task in the background.
    /// Returns `None` if the node is absent, or was already handed over.
    pub(super) fn hand_over(&self) -> Option<Self> {
        if self.is_absent.swap(true, Ordering::Relaxed) {
            return None;
        }
        Some(Self {
            client: self.client.for_background(),
            path: self.path.clone(),
            is_parent_verified: self.is_parent_verified,
            is_absent: AtomicBool::new(false),
            created_after: self.created_after,
        })
    }

    /// Returns whether the coordinator's node was already deleted, or never created.
    fn is_absent(&self) -> bool {
        self.is_absent.load(Ordering::Relaxed)
    }

    /// Deletes the coordinator's node, unless it was already deleted.
    pub(super) async fn delete(&self) -> Result<(), Error> {
        if self.is_absent() {
            return Ok(());
        }
        delete_child(&self.client, &self.path).await?;
        self.mark_absent();
        Ok(())
    }
}

impl Drop for CoordinatorNode {
    fn drop(&mut self) {
        if *self.is_absent.get_mut() || self.client.state().is_terminal() {
            return;
        }

        let client = self.client.for_background();
        let path = std::mem::take(&mut self.path);
        let is_parent_verified = self.is_parent_verified;
        let created_after = self.created_after;

        let cleanup = async move {
            // The reply to the create request may be lost, so look for the node first.
            let found = client.retry_idempotent_write(|| find_own(&client, &path)).await;
            if !matches!(found, Ok(Some(_))) {
                match (OrphanNode::after_search(&client, &path, created_after, &found), &found) {
                    (Some(orphan), Err(error)) => sweep_refused(&client, orphan, error),
                    (Some(orphan), Ok(_)) => orphan.sweep(),
                    (None, _) => {}
                }
                return;
            }

            let result = if is_parent_verified {
                delete_child(&client, &path).await
            } else {
                // The parent may not be a transaction, so it must not be deleted.
                client.retry_idempotent_write(|| client.delete(&path, Version::ANY)).await
            };
            if let Err(error) = result
                && error.kind() != ErrorKind::NoNode
            {
                sweep_refused(&client, OrphanNode::refused(&client, &path), &error);
            }
        };
        // Dropping the handle detaches the task.
        drop(self.client.runtime().spawn_cleanup(cleanup));
    }
}

/// Deletes a child node of a transaction, and the transaction too if this is its last child.
/// Succeeds if the node does not exist.
///
/// Whether it is the last child is read first, and checked in the same ZooKeeper transaction as the
/// deletion. So if two clients delete the last two children at the same time, one of them also
/// deletes the transaction.
pub(super) async fn delete_child(client: &Client, path: &str) -> Result<(), Error> {
    let (parent, name) = znode::path::split(path).unwrap_or(("/", path));
    let mut backoff = ConflictBackoff::new();
    loop {
        let listed = client.retry_idempotent(|| client.get_children(parent)).await;
        let Some(children) = none_if_no_node(listed)? else { return Ok(()) };

        let check_sibling_or_delete_parent = match children.iter().find(|child| *child != name) {
            Some(sibling) => Op::check(znode::path::join(parent, sibling), Version::ANY),
            None => Op::delete(parent, Version::ANY),
        };
        let ops = [Op::delete(path, Version::ANY), check_sibling_or_delete_parent];
        let result = client.retry_idempotent_write(|| client.multi(ops.clone())).await;

        let Err(error) = result else { return Ok(()) };
        match (error.kind(), error.op_index()) {
            // The child is already deleted, possibly by an attempt whose reply was lost.
            (ErrorKind::NoNode, Some(0)) => return Ok(()),
            // The other children have changed since they were listed.
            (ErrorKind::NoNode | ErrorKind::NotEmpty, Some(1)) => backoff.next(client).await,
            _ => return Err(error),
        }
    }
}

//! `Agreement`: keeps a member out while members with other parts or another `Division` exist.
//!
//! Before a member joins the party, it creates a node with its [`Signature`] below `signatures`.
//! That node stays until the member has left and dropped its last part, because the work on a part
//! can outlast the membership. kazoo's members have no such node.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join_all;
use znode::__private::{ClientInternals, Mutex};
use znode::{Client, Error, ErrorKind, Parents};

use super::assignment::Division;
use super::signature::{Signature, Verdict, list_of};
use crate::error::RecipeError;
use crate::node::owned_node::OwnedNode;
use crate::support::retry::{empty_if_no_node, none_if_no_node};

/// How a member makes sure that it agrees with the others, in each of its sessions.
#[derive(Debug)]
pub(super) struct Agreement {
    /// The path of the partitioner.
    path: Arc<str>,
    /// The parent of the signatures' nodes.
    parent: String,
    signature: Signature,
    /// The data of this member's node.
    list: String,
}

/// The node with a member's signature in one session. The member and its parts share this value.
#[derive(Debug)]
pub(super) struct SignatureNode(Mutex<OwnedNode>);

impl SignatureNode {
    pub(super) fn new(node: OwnedNode) -> Arc<Self> {
        Arc::new(Self(Mutex::new(node)))
    }

    /// Replaces the node, which another client has deleted.
    pub(super) fn replace(&self, node: OwnedNode) {
        let mut current = self.0.lock();
        current.forget();
        *current = node;
    }

    /// Returns the node, unless the member or a part still needs it.
    pub(super) fn into_last(self: Arc<Self>) -> Option<OwnedNode> {
        Some(Arc::into_inner(self)?.0.into_inner())
    }
}

impl Agreement {
    pub(super) fn new(path: &Arc<str>, parts: &BTreeSet<Arc<str>>, division: Division) -> Self {
        Self {
            path: Arc::clone(path),
            parent: znode::path::join(path, "signatures"),
            signature: Signature::new(parts, division),
            list: list_of(parts),
        }
    }

    /// Creates the node of the member `id`, and returns it once the member is admitted.
    ///
    /// # Errors
    /// `Conflict` if an older member has another signature; the client's error.
    pub(super) async fn join(&self, client: &Client, id: &str) -> Result<OwnedNode, RecipeError> {
        let name = self.signature.node_name(&client.guid().replace('-', ""), id);
        let mut node = OwnedNode::new(client, znode::path::join(&self.parent, &name));
        let failed = |error| RecipeError::client(&self.parent, error);

        if !node.enter(self.list.as_bytes(), Parents::Container).await.map_err(failed)? {
            return Err(RecipeError::foreign(node.path(), "another client has created this node"));
        }
        let Some(difference) = self.find_conflict(client, &node).await.map_err(failed)? else {
            return Ok(node);
        };

        // The process may end now, and its node would delay other members until its session ends.
        node.leave().await.map_err(failed)?;
        let message = format!(
            "cannot join: {difference}. Use the same parts and Division in all members, or join \
             again after the others have left or their sessions have expired"
        );
        Err(RecipeError::conflict(&self.path, message))
    }

    /// Waits for the verdict on the member with this node. After a refusal, returns the difference.
    async fn find_conflict(
        &self,
        client: &Client,
        node: &OwnedNode,
    ) -> Result<Option<String>, Error> {
        // Usually all members agree, so that their order does not matter.
        let listed = client.retry_idempotent(|| client.get_children(&self.parent)).await;
        let names = empty_if_no_node(listed)?;
        if !names.iter().any(|name| self.signature.conflicts_with(name)) {
            return Ok(None);
        }

        loop {
            let listed = client.retry_idempotent(|| client.get_children_watched(&self.parent));
            let (names, _, changed) = match listed.await {
                // An operator has deleted all signatures.
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
                listed => listed?,
            };
            let older = self.older_nodes(client, &names, node).await?;

            match self.signature.verdict(&older) {
                Verdict::Admitted => return Ok(None),
                Verdict::Undecided => {}
                Verdict::Refused(name) => {
                    if let Some(theirs) = self.read_list(client, name).await? {
                        return Ok(Some(self.signature.difference(&self.list, name, &theirs)));
                    }
                }
            }
            changed.await?;
        }
    }

    /// Returns the names of the nodes that were created before `own`, the oldest first.
    async fn older_nodes<'a>(
        &self,
        client: &Client,
        names: &'a [String],
        own: &OwnedNode,
    ) -> Result<Vec<&'a str>, Error> {
        let paths: Vec<_> =
            names.iter().map(|name| znode::path::join(&self.parent, name)).collect();
        let reads = paths.iter().map(|path| client.retry_idempotent(move || client.exists(path)));
        let stats = try_join_all(reads).await?;

        let mut older = Vec::new();
        for (name, stat) in names.iter().zip(stats) {
            if let Some(stat) = stat
                && stat.czxid < own.czxid()
            {
                older.push((stat.czxid, name.as_str()));
            }
        }
        older.sort_unstable();
        Ok(older.into_iter().map(|(_, name)| name).collect())
    }

    /// Returns the list of parts in another member's node, or `None` if that member has gone.
    async fn read_list(&self, client: &Client, name: &str) -> Result<Option<String>, Error> {
        let path = znode::path::join(&self.parent, name);
        let read = client.retry_idempotent(|| client.get_data(&path)).await;
        let node = none_if_no_node(read)?;
        Ok(node.map(|(data, _)| String::from_utf8_lossy(&data).into_owned()))
    }
}

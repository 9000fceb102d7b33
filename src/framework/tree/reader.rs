//! Reads the nodes of a subtree with their ACLs, a chunk at a time.

use bytes::Bytes;
use futures::future::join_all;

use super::{Node, is_in_subtree};
use crate::client::Client;
use crate::error::{Error, ErrorKind, ignore};
use crate::framework::walk::{TreeNode, Walk};
use crate::types::acl_rules::is_open;
use crate::types::container_acl::unmarked_acl;
use crate::types::path;

/// The maximum number of nodes in a chunk. Their ACLs are read in one round trip.
const CHUNK_NODES_MAX: usize = 256;
/// The bytes from which a chunk gets no further node.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// A node, and whether nodes may follow that are below it.
pub(super) struct Found {
    pub node: Node,
    pub has_children: bool,
}

/// Reads a subtree depth first, without the ephemeral nodes below its root.
pub(super) struct Reader<'a> {
    client: &'a Client,
    root: &'a str,
    walk: Walk,
    /// The subtrees below the root that are left out.
    excluded: Vec<&'a str>,
    /// The relative path of the last node that was deleted between the reads of its data and its
    /// ACL.
    deleted: Option<String>,
}

impl<'a> Reader<'a> {
    /// Waits until the server has all confirmed writes, and returns a reader for `root`.
    pub(super) async fn begin(client: &'a Client, root: &'a str) -> Result<Self, Error> {
        // The application has allowed read-only servers, and so accepts their stale data.
        ignore(ErrorKind::NotReadOnly, client.retry_idempotent(|| client.sync(root)).await)?;

        let walk = client.walk_with_data(root);
        let mut reader = Self { client, root, walk, excluded: Vec::new(), deleted: None };
        // The server creates ZooKeeper's own nodes itself.
        if client.chroot().is_root() {
            reader.exclude("/zookeeper");
        }
        Ok(reader)
    }

    /// Leaves out the subtree at `path`, if it lies below the root.
    pub(super) fn exclude(&mut self, path: &'a str) {
        if path != self.root && is_in_subtree(path, self.root) {
            self.excluded.push(path);
        }
    }

    /// Returns the next nodes, or `None` at the end of the subtree.
    pub(super) async fn next_chunk(&mut self) -> Result<Option<Vec<Found>>, Error> {
        let nodes_max = self.client.pipeline_len(CHUNK_NODES_MAX);
        let mut chunk = Vec::new();
        let mut bytes = 0;

        while chunk.len() < nodes_max
            && bytes < CHUNK_BYTES_MAX
            && let Some(found) = self.next_without_acl().await?
        {
            bytes += found.node.memory_len();
            chunk.push(found);
        }

        if chunk.is_empty() {
            return Ok(None);
        }
        self.with_acls(chunk).await.map(Some)
    }

    async fn next_without_acl(&mut self) -> Result<Option<Found>, Error> {
        while let Some(walked) = self.walk.next_node().await {
            let TreeNode { path, stat, children, data } = match walked {
                Err(error) if self.is_refusal_of_excluded(&error) => continue,
                walked => walked?,
            };
            // A tree needs its first node, even if that is ephemeral.
            if self.is_excluded(&path) || (stat.is_ephemeral() && path != self.root) {
                continue;
            }

            let node = Node {
                path: path::join("/", &path[self.root.len()..]),
                // A copy, because the data of a reply keeps the whole read buffer alive.
                data: Bytes::copy_from_slice(&data.unwrap_or_default()),
                acl: None,
            };
            return Ok(Some(Found { node, has_children: !children.is_empty() }));
        }
        Ok(None)
    }

    fn is_excluded(&self, path: &str) -> bool {
        self.excluded.iter().any(|root| is_in_subtree(path, root))
    }

    /// The ACL of a copy may forbid the client to read it.
    fn is_refusal_of_excluded(&self, error: &Error) -> bool {
        error.kind() == ErrorKind::NoAuth && error.path().is_some_and(|path| self.is_excluded(path))
    }

    /// Adds their ACLs to the nodes. Leaves out the nodes that were deleted meanwhile.
    async fn with_acls(&mut self, chunk: Vec<Found>) -> Result<Vec<Found>, Error> {
        let client = self.client;
        let paths: Vec<_> = chunk.iter().map(|it| path::join(self.root, &it.node.path)).collect();
        let reads = paths.iter().map(|path| client.retry_idempotent(move || client.get_acl(path)));
        let reads = join_all(reads).await;

        let mut remaining = Vec::with_capacity(chunk.len());
        for (mut found, read) in chunk.into_iter().zip(reads) {
            let Node { path, acl, .. } = &mut found.node;
            // A tree needs the parent of each node, and its first node.
            if self.deleted.as_ref().is_some_and(|deleted| is_in_subtree(path, deleted)) {
                continue;
            }
            if path != "/" && read.as_ref().is_err_and(|error| error.kind() == ErrorKind::NoNode) {
                self.deleted = Some(found.node.path);
                continue;
            }

            // A copy is persistent, so it must not have the ACL of a container.
            *acl = Some(unmarked_acl(&read?.0)).filter(|acl| !is_open(acl));
            remaining.push(found);
        }
        Ok(remaining)
    }
}

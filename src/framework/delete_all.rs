//! Deletes a node with everything below it.

use super::anchors::{ANCHOR, is_anchor, refuse_anchor};
use super::resends::LOST_REPLIES_MAX;
use super::retry_idempotent::{is_transient, transient_policy};
use super::validate_path;
use crate::client::Client;
use crate::error::whole_call::may_have_changed;
use crate::error::{Error, ErrorKind, Outcome, ignore};
use crate::io::rt::budget::yield_on_error;
use crate::ops::{Op, op_len};
use crate::proto::Version;
use crate::types::path;

const NAME: &str = "delete_all";

/// The maximum number of nodes that one transaction deletes: far below the limits of a server, and
/// enough for few round trips.
const BATCH_NODES_MAX: usize = 500;
/// The maximum number of bytes of one transaction: far below the limits of a server, and enough for
/// few round trips.
const BATCH_BYTES_MAX: usize = 128 * 1024;

/// The number of nodes whose children are requested at the same time.
const LISTS_IN_FLIGHT_MAX: usize = 256;

/// How often the client lists the tree again because other clients have created nodes during the
/// deletion.
const ROUNDS_MAX: usize = 16;

/// How often in a row the connection may be lost. Halving the batch size down to one node takes up
/// to nine of these attempts.
const CONNECTION_LOSSES_MAX: usize = 2 * LOST_REPLIES_MAX;

/// Limits the size of one call's transactions. A server closes the connection after a request that
/// is longer than its `jute.maxbuffer`, so each lost transaction halves the later ones.
struct BatchLimit {
    nodes_max: usize,
    /// How often the connection was lost since a transaction has succeeded.
    connection_losses: usize,
}

/// A node of the tree. An anchor is part of its parent, so that no failure separates the two.
#[derive(Clone)]
struct Node {
    path: String,
    has_anchor: bool,
}

impl Node {
    fn deletions(&self) -> impl Iterator<Item = Op> {
        let anchor = self.has_anchor.then(|| path::join(&self.path, ANCHOR));
        let paths = anchor.into_iter().chain([self.path.clone()]);
        paths.map(|path| Op::delete(path, Version::ANY))
    }
}

impl Client {
    /// Deletes a node with everything below it, whatever the versions of the nodes are.
    ///
    /// The client lists the tree level by level, and then deletes it from the bottom to the top, in
    /// transactions of up to 500 nodes. Each transaction is atomic, but the deletion of the whole
    /// tree is not. If other clients delete some of the nodes in the meantime, this is not an
    /// error. If other clients create nodes in the meantime, the client lists and deletes the tree
    /// again, up to 16 times in all. After a lost connection the client lists the remaining nodes
    /// and continues, so a node that another client recreates at that moment is deleted as well. If
    /// a transaction was in flight, the later ones have half its size. An
    /// [anchor](crate::manual::recipes#data-at-or-above-a-recipe) is deleted only together with its
    /// parent, and does not count towards the 500 nodes.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.delete_all("/jobs/done").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `NoNode` if the node did not exist when this method was called; `NotEmpty` if other clients
    /// keep creating children; `NoAuth`, with the path of the node that cannot be deleted or
    /// listed; `BadArguments` for the root or an anchor, before anything is sent; `ConnectionLoss`
    /// after 20 lost connections without progress; the end of the session. If a part of the tree
    /// may have been deleted, the [`Outcome`] is `Unknown`.
    ///
    /// # Cancel safety
    /// If the future is dropped, requests that are already queued are still executed; the other
    /// nodes remain.
    #[doc(alias("deletingChildrenIfNeeded", "deleteRecursive", "deleteall"))]
    pub async fn delete_all(&self, path: &str) -> Result<(), Error> {
        validate_path(NAME, path).await?;
        if path == "/" {
            let error = Error::bad_arguments(NAME, path, "the root cannot be deleted");
            return yield_on_error(Err(error)).await;
        }
        yield_on_error(refuse_anchor(NAME, path)).await?;

        let mut may_have_deleted = false;
        let deleted = self.delete_in_rounds(path, &mut may_have_deleted).await;
        deleted.map_err(|error| error.unknown_if(may_have_deleted))
    }

    /// Lists and deletes the tree until it is gone.
    async fn delete_in_rounds(&self, path: &str, may_have_deleted: &mut bool) -> Result<(), Error> {
        let mut round = 1;
        let mut has_existed = false;
        let mut is_synced = false;
        let mut limit = BatchLimit { nodes_max: BATCH_NODES_MAX, connection_losses: 0 };
        let mut retries = transient_policy().at_once(1).retries();

        loop {
            let result = match self.descendants(path).await {
                Ok(nodes) => {
                    has_existed = true;
                    self.delete_bottom_up(&nodes, &mut limit, may_have_deleted).await
                }
                Err(error) => Err(error),
            };

            match result {
                Err(error) if is_transient(&error) => {
                    // A request that was sent may itself have broken the connection.
                    if error.outcome() == Outcome::Unknown {
                        limit.connection_losses += 1;
                    }
                    if limit.connection_losses == CONNECTION_LOSSES_MAX {
                        return Err(error.unproven(NAME, path));
                    }
                    retries.pause(self, error).await?;
                }
                // The node was deleted by another client, or by a request whose reply was lost.
                Err(error) if error.kind() == ErrorKind::NoNode && has_existed => return Ok(()),
                // A server that lags behind may not show the node yet.
                Err(error) if error.kind() == ErrorKind::NoNode && !is_synced => {
                    self.retry_idempotent(|| self.sync(path)).await?;
                    is_synced = true;
                }
                // Another client has created children since the listing.
                Err(error) if error.kind() == ErrorKind::NotEmpty && round < ROUNDS_MAX => {
                    round += 1;
                    // A server that lags behind may not show the new children yet.
                    self.retry_idempotent(|| self.sync(path)).await?;
                }
                result => return result,
            }
        }
    }

    /// Returns a node and everything below it, each node before those below it. Returns `NoNode` if
    /// the node does not exist.
    async fn descendants(&self, path: &str) -> Result<Vec<Node>, Error> {
        // Also the queue of a breadth-first search: the nodes from `next` on are not listed yet.
        let mut nodes = vec![Node { path: path.to_owned(), has_anchor: false }];
        let mut next = 0;

        while next < nodes.len() {
            let end = nodes.len().min(next + LISTS_IN_FLIGHT_MAX);
            let list = |node: &Node| self.get_children(&node.path);
            let results = self.pipeline(&nodes[next..end], LISTS_IN_FLIGHT_MAX, list).await;

            for (index, result) in (next..end).zip(results) {
                let names = match result {
                    Ok(names) => names,
                    // Another client has deleted the descendant first.
                    Err(error) if error.kind() == ErrorKind::NoNode && index > 0 => continue,
                    Err(error) => return Err(error),
                };
                let parent = nodes[index].path.clone();
                nodes[index].has_anchor =
                    !is_anchor(&parent) && names.iter().any(|name| name == ANCHOR);
                let paths = names.iter().map(|name| path::join(&parent, name));
                nodes.extend(paths.map(|path| Node { path, has_anchor: false }));
            }
            next = end;
        }

        // Anchors were listed, too, because somebody may have given them children.
        nodes.retain(|node| !is_attached(&node.path));
        Ok(nodes)
    }

    /// Deletes `nodes` in batches, from the last to the first, so children before their parents.
    async fn delete_bottom_up(
        &self,
        nodes: &[Node],
        limit: &mut BatchLimit,
        may_have_deleted: &mut bool,
    ) -> Result<(), Error> {
        let len_without_path = op_len(self, &Op::delete("", Version::ANY));
        let mut remaining = nodes;

        while !remaining.is_empty() {
            let bytes_max = self.batch_bytes_max(BATCH_BYTES_MAX);
            let len = batch_len(remaining, len_without_path, bytes_max).min(limit.nodes_max);
            let (before_batch, batch) = remaining.split_at(remaining.len() - len);

            let ops = batch.iter().rev().flat_map(Node::deletions);
            match self.multi(ops).await {
                Ok(_) => *may_have_deleted = true,
                // Another client has changed one of the nodes, which fails the whole batch.
                Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NotEmpty) => {
                    self.delete_each(batch, may_have_deleted).await?;
                }
                Err(error) => {
                    *may_have_deleted |= may_have_changed(&error);
                    // The request may have been too long for the server.
                    if error.outcome() == Outcome::Unknown {
                        limit.nodes_max = len.div_ceil(2);
                    }
                    return Err(error);
                }
            }

            limit.connection_losses = 0;
            remaining = before_batch;
        }
        Ok(())
    }

    /// Deletes the nodes of a batch one by one, after the transaction for the whole batch has
    /// failed because another client has changed a node.
    async fn delete_each(&self, batch: &[Node], may_have_deleted: &mut bool) -> Result<(), Error> {
        let bottom_up: Vec<_> = batch.iter().rev().collect();
        let delete = |node: &&Node| self.multi(node.deletions());
        let results = self.pipeline(&bottom_up, BATCH_NODES_MAX, delete).await;
        // The server also executes the requests behind one that it refuses.
        for result in &results {
            *may_have_deleted |= result.as_ref().err().is_none_or(may_have_changed);
        }

        for (node, result) in bottom_up.into_iter().zip(results) {
            let result = match result {
                // Another tool may have deleted only the anchor.
                Err(error) if error.kind() == ErrorKind::NoNode && node.has_anchor => {
                    *may_have_deleted = true;
                    self.delete(&node.path, Version::ANY).await
                }
                result => result.map(drop),
            };
            ignore(ErrorKind::NoNode, result)?;
        }
        Ok(())
    }
}

/// Returns whether a node is deleted with its parent. The anchor of an anchor is an ordinary child.
fn is_attached(path: &str) -> bool {
    is_anchor(path) && !path::parent(path).is_some_and(is_anchor)
}

/// Returns how many nodes, counted from the end of `nodes`, fit into one transaction. The result is
/// at least 1, so that the deletion makes progress.
fn batch_len(nodes: &[Node], len_without_path: usize, bytes_max: usize) -> usize {
    let mut count = 0;
    let mut bytes = 0;
    for Node { path, has_anchor } in nodes.iter().rev().take(BATCH_NODES_MAX) {
        bytes += len_without_path + path.len();
        if *has_anchor {
            bytes += len_without_path + path.len() + "/".len() + ANCHOR.len();
        }
        if bytes > bytes_max {
            break;
        }
        count += 1;
    }
    count.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_is_deleted_in_transactions_of_limited_size() {
        let short = vec![Node { path: "/a".to_owned(), has_anchor: false }; 3 * BATCH_NODES_MAX];
        assert_eq!(batch_len(&short, 0, BATCH_BYTES_MAX), BATCH_NODES_MAX);
        assert_eq!(batch_len(&short[..7], 0, BATCH_BYTES_MAX), 7);
        let long = vec![Node { path: "n".repeat(1000), has_anchor: false }; 5];
        assert_eq!(batch_len(&long, 0, 3000), 3);
        assert_eq!(batch_len(&long, 20, 3000), 2);
        assert_eq!(batch_len(&long, 0, 500), 1);
        let anchored = vec![Node { path: "n".repeat(1000), has_anchor: true }; 5];
        assert_eq!(batch_len(&anchored, 0, 5000), 2);
    }
}

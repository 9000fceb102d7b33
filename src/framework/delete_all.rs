//! Deletes a node with everything below it.

use futures::future::join_all;

use super::resends::ATTEMPTS_MAX;
use super::retry_idempotent::{is_unanswered, unanswered};
use crate::client::Client;
use crate::error::{Error, ErrorKind, Outcome};
use crate::ops::{Op, op_len};
use crate::proto::Version;
use crate::types::path;

/// The maximum number of nodes that one transaction deletes: far below the limits of a server, and
/// enough for few round trips.
const BATCH_NODES_MAX: usize = 500;
/// The maximum number of bytes of one transaction: far below the limits of a server, and enough for
/// few round trips.
const BATCH_BYTES_MAX: usize = 128 * 1024;

/// The number of nodes whose children are requested at the same time.
const LISTS_MAX: usize = 256;

/// How often the client lists the tree again because other clients have created nodes during the
/// deletion.
const ROUNDS_MAX: usize = 16;

/// How often in a row the connection may be lost. Halving takes up to nine of these attempts.
const LOSSES_MAX: usize = 2 * ATTEMPTS_MAX;

/// The size of the transactions of one call. A server closes the connection after a request that is
/// longer than its `jute.maxbuffer`, so each lost transaction halves the later ones.
struct Batches {
    nodes_max: usize,
    /// How often the connection was lost since a transaction has succeeded.
    losses: usize,
}

impl Client {
    /// Deletes a node with everything below it, whatever the versions of the nodes are.
    ///
    /// The client lists the tree level by level, and then deletes it from the bottom to the top, in
    /// transactions of up to 500 nodes. Each transaction is atomic, but the deletion of the whole
    /// tree is not. If other clients delete some of the nodes in the meantime, this is not an
    /// error. If other clients create nodes in the meantime, the client lists and deletes the tree
    /// again, up to 16 times in all. After a lost connection the client lists the remaining nodes
    /// and continues, so a node that another client recreates at that moment is deleted as well.
    /// If a transaction was under way, the later ones have half its size.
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
    /// listed; `BadArguments` for the root, before anything is sent; `ConnectionLoss` after 20
    /// lost connections without progress; the end of the session. After each error but `NoNode` and
    /// `BadArguments`, a part of the tree may have been deleted.
    ///
    /// # Cancel safety
    /// If the future is dropped, requests that are already queued are still executed; the other
    /// nodes remain.
    pub async fn delete_all(&self, path: &str) -> Result<(), Error> {
        const NAME: &str = "delete_all";

        path::validate(path).map_err(|invalid| Error::invalid_path(NAME, invalid))?;
        if path == "/" {
            let what = "the root cannot be deleted".to_owned();
            return Err(Error::bad_arguments(NAME, what).with_path(Some(path)));
        }
        let mut round = 1;
        let mut has_seen = false;
        let mut batches = Batches { nodes_max: BATCH_NODES_MAX, losses: 0 };
        let mut retries = unanswered().at_once(1).retries();
        loop {
            let result = match self.descendants(path).await {
                Ok(listed) => {
                    has_seen = true;
                    self.delete_from_below(&listed, &mut batches).await
                }
                Err(error) => Err(error),
            };
            match result {
                Err(error) if is_unanswered(&error) => {
                    batches.losses += usize::from(error.outcome() == Outcome::Unknown);
                    if batches.losses == LOSSES_MAX {
                        return Err(error.unproven(NAME, path));
                    }
                    retries.pause(self, error).await?;
                }
                Err(error) if error.kind() == ErrorKind::NoNode && has_seen => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NotEmpty && round < ROUNDS_MAX => {
                    round += 1;
                    // A server that lags behind may not show the new children yet.
                    self.retry_idempotent(|| self.sync(path)).await?;
                }
                result => return result,
            }
        }
    }

    /// Returns the paths of a node and of everything below it, each before the paths below it.
    /// Returns `NoNode` if the node does not exist.
    async fn descendants(&self, path: &str) -> Result<Vec<String>, Error> {
        let mut listed = vec![path.to_owned()];
        let mut next = 0;
        while next < listed.len() {
            let end = listed.len().min(next + LISTS_MAX);
            let lists: Vec<_> =
                listed[next..end].iter().map(|path| self.get_children(path)).collect();
            for (index, list) in (next..end).zip(join_all(lists).await) {
                match list {
                    Ok(names) => {
                        let parent = listed[index].clone();
                        listed.extend(names.iter().map(|name| path::join(&parent, name)));
                    }
                    // Another client has deleted the node first.
                    Err(error) if error.kind() == ErrorKind::NoNode && index > 0 => {}
                    Err(error) => return Err(error),
                }
            }
            next = end;
        }
        Ok(listed)
    }

    async fn delete_from_below(
        &self,
        listed: &[String],
        batches: &mut Batches,
    ) -> Result<(), Error> {
        let len_without_path = op_len(self, &Op::delete("", Version::ANY));
        let mut rest = listed;
        while !rest.is_empty() {
            let bytes_max = self.bytes_at_once(BATCH_BYTES_MAX);
            let len = batch_len(rest, len_without_path, bytes_max).min(batches.nodes_max);
            let (above, batch) = rest.split_at(rest.len() - len);
            let ops = batch.iter().rev().map(|path| Op::delete(path, Version::ANY));
            match self.multi(ops).await {
                Ok(_) => {}
                Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NotEmpty) => {
                    self.delete_each(batch).await?;
                }
                Err(error) => {
                    if error.outcome() == Outcome::Unknown {
                        batches.nodes_max = len.div_ceil(2);
                    }
                    return Err(error);
                }
            }
            batches.losses = 0;
            rest = above;
        }
        Ok(())
    }

    /// Deletes the nodes of a batch one by one, after the transaction for the whole batch has
    /// failed because another client has changed a node.
    async fn delete_each(&self, batch: &[String]) -> Result<(), Error> {
        let deletes: Vec<_> =
            batch.iter().rev().map(|path| self.delete(path, Version::ANY)).collect();
        for deleted in join_all(deletes).await {
            match deleted {
                Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// Returns how many paths, counted from the end of `paths`, fit into one transaction.
fn batch_len(paths: &[String], len_without_path: usize, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = paths.iter().rev().take(BATCH_NODES_MAX).take_while(|path| {
        bytes += len_without_path + path.len();
        bytes <= bytes_max
    });
    fits.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tree_is_deleted_in_transactions_of_limited_size() {
        let short = vec!["/a".to_owned(); 3 * BATCH_NODES_MAX];
        assert_eq!(batch_len(&short, 0, BATCH_BYTES_MAX), BATCH_NODES_MAX);
        assert_eq!(batch_len(&short[..7], 0, BATCH_BYTES_MAX), 7);
        let long = vec!["n".repeat(1000); 5];
        assert_eq!(batch_len(&long, 0, 3000), 3);
        assert_eq!(batch_len(&long, 20, 3000), 2);
        assert_eq!(batch_len(&long, 0, 500), 1);
    }
}

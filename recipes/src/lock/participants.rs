//! Lists the contenders of a lock, and asks its holders to release it.

use znode::__private::{may_have_changed, yield_on_error};
use znode::{ErrorKind, Path};

use super::acquire::LockQueue;
use crate::error::LockError;
use crate::guard::REVOKE;
use crate::node::overwrite::overwrite;
use crate::node::sequence::ContenderNode;
use crate::support::retry::{ConflictBackoff, empty_if_no_node};

impl LockQueue {
    /// Returns all clients that hold the lock or wait for it, in the order of the queue. `to_item`
    /// converts a queue node and its path to an item of the list.
    ///
    /// # Errors
    /// As [`acquire`](Self::acquire). If the path of the lock does not exist, the queue is empty.
    pub(crate) async fn contenders<T>(
        &self,
        to_item: impl Fn(ContenderNode<'_>, String) -> T,
    ) -> Result<Vec<T>, LockError> {
        let parent =
            yield_on_error(Path::parse(&self.path)).await.map_err(LockError::invalid_path)?;
        let listing = self.client.retry_idempotent(|| self.client.get_children(parent.as_str()));
        let children = empty_if_no_node(listing.await).map_err(|error| self.client_error(error))?;

        let mut contenders = self
            .naming
            .contenders(&children, &self.options.names)
            .map_err(|refusal| LockError::refused(&self.path, refusal))?;
        contenders.sort_unstable();

        let items = contenders.into_iter().map(|contender| {
            let path = znode::path::join(parent.as_str(), contender.name);
            to_item(contender, path)
        });
        Ok(items.collect())
    }

    /// Waits until the server has caught up with the leader, so that a list shows all holders.
    pub(crate) async fn sync(&self) -> Result<(), LockError> {
        znode::path::validate(&self.path).map_err(LockError::invalid_path)?;
        let synced = self.client.retry_idempotent(|| self.client.sync(&self.path)).await;
        synced.map_err(|error| self.client_error(error))
    }

    /// Asks a holder of the lock to release it. `holder` is the path of the holder's queue node.
    /// Returns `false` if this node does not exist any more.
    pub(crate) async fn revoke(&self, holder: &str) -> Result<bool, LockError> {
        let client = &self.client;
        let mut backoff = ConflictBackoff::new();
        loop {
            let read = client.retry_idempotent(|| client.exists(holder)).await;
            let Some(stat) = read.map_err(|error| self.client_error(error))? else {
                return Ok(false);
            };

            match overwrite(client, holder, REVOKE, &stat).await {
                Ok(()) => return Ok(true),
                Err(error) if error.kind() == ErrorKind::BadVersion => backoff.next(client).await,
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(false),
                Err(error) => {
                    let may_be_done = may_have_changed(&error);
                    return Err(self.client_error(error).unknown_if(may_be_done));
                }
            }
        }
    }
}

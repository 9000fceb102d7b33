//! Adds shards to a sharded queue when all of them are full.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;
use znode::{CreateMode, ErrorKind, Op, Parents, Resends};

use super::session_shards::SessionShards;
use super::shards::name;
use crate::error::RecipeError;
use crate::lock::acquire::{LockQueue, Wait};
use crate::node::Mode;
use crate::node::sequence::Naming;
use crate::support::per_session::SessionState;

impl SessionShards {
    /// Returns whether the sizes of the shards have to be read again before an item is put.
    pub(super) fn is_to_be_checked(&self) -> bool {
        let state = self.state();
        let is_due =
            |due: Option<Instant>| due.is_some_and(|due| due <= self.paths.client.runtime().now());
        state.checked_at.is_none_or(|at| is_due(at.checked_add(self.check_interval)))
            || state.shards.needs_new_shard() && !state.is_left_to_others
    }

    /// Reads the sizes of the shards, and adds a shard if all are full.
    pub(super) async fn check(&self) -> Result<(), RecipeError> {
        let sizes = self.sizes().await?;
        if self.update_sizes(&sizes, false) {
            if sizes.is_empty() {
                self.create_first_shard().await?;
                self.update_sizes(&self.sizes().await?, false);
            } else {
                self.grow().await?;
            }
        }
        Ok(())
    }

    /// Creates the first shard, without a leader election, unless another client has created one.
    /// The transaction also writes the parent node at a known version, so only one of several
    /// concurrent attempts succeeds. A retry after a lost reply first checks whether a shard
    /// exists.
    async fn create_first_shard(&self) -> Result<(), RecipeError> {
        // This client neither decompresses nor compresses data, so the parent node keeps exactly
        // the bytes that it has.
        let (client, path) = (self.paths.client.without_compression(), self.path());
        let failed = |error| RecipeError::client(path, error);
        let mut resends = Resends::new();
        loop {
            client.ensure_path(path, Parents::Container).await.map_err(failed)?;
            let (data, stat) = match client.retry_idempotent(|| client.get_data(path)).await {
                Err(error) if error.kind() == ErrorKind::NoNode => continue,
                read => read.map_err(failed)?,
            };
            // The names are read after the version. If another client creates the first shard after
            // that, the version changes, and the transaction below fails.
            if !self.names().await?.is_empty() {
                return Ok(());
            }
            let shard = self.below(&name(&client.guid()));
            let made = client.multi([
                Op::set_data(path, data, stat.version),
                Op::create(shard, "", CreateMode::Persistent),
            ]);
            match made.await.map_err(|error| (error.kind(), error)) {
                Ok(_) => return Ok(()),
                Err((ErrorKind::BadVersion | ErrorKind::NoNode, _)) => {}
                Err((_, error)) => resends.pause(&client, error).await.map_err(failed)?,
            }
        }
    }

    /// Stores the sizes of the shards. Returns whether a shard should be added. `is_left_to_others`
    /// says that another client is the leader, and has to add it.
    fn update_sizes(&self, sizes: &BTreeMap<Arc<str>, usize>, is_left_to_others: bool) -> bool {
        let mut state = self.state();
        state.shards.update_sizes(sizes);
        state.checked_at = Some(self.paths.client.runtime().now());
        state.is_left_to_others = is_left_to_others;
        state.queues.retain(|name, _| sizes.contains_key(name));
        state.shards.needs_new_shard()
    }

    /// Adds a shard if this client can become the leader. Otherwise another client is the leader,
    /// and adds the shard.
    async fn grow(&self) -> Result<(), RecipeError> {
        let client = &self.paths.client;
        let queue =
            LockQueue::new(client, self.leaders.to_string(), Naming::LATCH, Mode::Exclusive);
        let leads = queue.acquire_with(Wait::Never).await;
        let leads = leads.map_err(|error| RecipeError::of_lock(&error))?;
        let mut sizes = self.sizes().await?;
        if self.update_sizes(&sizes, leads.is_none()) && leads.is_some() {
            let name: Arc<str> = name(&client.guid()).into();
            // A retry creates the same shard, because the name stays the same.
            self.queue(&name).paths.make_nodes().await?;
            sizes.insert(name, 0);
            self.update_sizes(&sizes, false);
        }
        // Dropping the leadership releases it in the background.
        Ok(())
    }
}

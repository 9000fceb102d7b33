//! Finds room for new items in a sharded queue, and adds a shard when all of them are full.
//!
//! The calls of a handle share one check, so they do not compete for the latch. The check runs in a
//! task, so a call that is not polled does not keep the latch.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use tracing::Instrument;
use znode::__private::{ClientInternals, Denials, KeptBy, Resends, allow_data, ensure_parent};
use znode::{CreateMode, Error, ErrorKind, Op, Outcome, Parents};

use super::session_shards::SessionShards;
use super::shards::shard_name;
use crate::error::RecipeError;
use crate::lock::acquire::LockQueue;
use crate::lock::wait::Wait;
use crate::node::Mode;
use crate::node::sequence::Naming;
use crate::support::per_session::SessionState;
use crate::support::retry::ConflictBackoff;
use crate::support::runtime::task_result;
use crate::support::shared_future::{SharedFuture, WeakFuture};
use crate::support::telemetry::LockKind;

/// A check that is aborted when the last call stops waiting for it.
pub(super) type RunningCheck = WeakFuture<Result<(), RecipeError>>;

/// The room that a call has reserved in a shard, until this value is dropped.
pub(crate) struct Room<'a> {
    queue: &'a SessionShards,
    pub(crate) shard: Arc<str>,
    reserved: usize,
    /// The number of items that are known to be in the shard now.
    pub(crate) added: usize,
}

impl SessionShards {
    /// Chooses a shard for `count` items. Checks the sizes first if they are old, or if all shards
    /// are full.
    pub(super) async fn reserve(&self, count: usize) -> Result<Room<'_>, RecipeError> {
        if self.are_sizes_outdated() {
            self.shared_check().await?;
        }

        // Each check leaves room for at least one call.
        loop {
            if let Some(room) = self.try_reserve(count)? {
                return Ok(room);
            }
            self.shared_check().await?;
        }
    }

    /// Returns `None` if a shard has to be added first.
    fn try_reserve(&self, count: usize) -> Result<Option<Room<'_>>, RecipeError> {
        let mut state = self.state();
        let shards = &mut state.shards;
        let Some(shard) = shards.choose(self.paths.client.random()) else {
            let what = "no item was added, because another client has deleted all shards of \
                        this queue";
            return Err(RecipeError::lost(self.path(), what));
        };
        if shards.needs_new_shard() {
            return Ok(None);
        }

        shards.begin_put(&shard, count);
        Ok(Some(Room { queue: self, shard, reserved: count, added: 0 }))
    }

    fn are_sizes_outdated(&self) -> bool {
        let state = self.state();
        let Some(checked_at) = state.checked_at else { return true };
        let age = self.paths.client.runtime().now().saturating_duration_since(checked_at);
        state.shards.is_empty() || age >= self.check_interval
    }

    /// Returns the result of the running check. Starts one if none is running.
    fn shared_check(&self) -> SharedFuture<Result<(), RecipeError>> {
        let mut state = self.state();
        if let Some(running) = state.check.as_ref().and_then(WeakFuture::upgrade) {
            return running;
        }

        let queue = self.clone();
        let check = async move {
            let checked = queue.check().await;
            queue.state().check = None;
            checked
        };
        let task = self.paths.client.runtime().spawn_owned(check.in_current_span());

        let path = Arc::clone(&self.paths.path);
        let result = task.map(move |ended| match task_result(ended) {
            Some(checked) => checked,
            // The client's runtime has stopped.
            None => {
                let closed = Error::new(ErrorKind::Closed, "multi", Outcome::NotSent);
                Err(RecipeError::client(&path, closed))
            }
        });

        // The state keeps only a weak handle, so the task is aborted when no call waits for it.
        let running = SharedFuture::new(result);
        state.check = running.downgrade();
        running
    }

    /// Reads the sizes of the shards, and adds a shard if all are full.
    async fn check(&self) -> Result<(), RecipeError> {
        let sizes = self.read_sizes().await?;
        let needs_new_shard = self.update_sizes(&sizes);
        if !needs_new_shard {
            return Ok(());
        }

        if sizes.is_empty() {
            self.create_first_shard().await?;
            // The shard may be another client's, so its name has to be read.
            let sizes = self.read_sizes().await?;
            self.update_sizes(&sizes);
        } else {
            self.add_shard().await?;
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
        let client = self.paths.client.without_compression();
        let path = self.path();
        let mut resends = Resends::new();
        let mut denials = Denials::default();
        let mut backoff = ConflictBackoff::new();
        loop {
            let (data, stat) = match client.retry_idempotent(|| client.get_data(path)).await {
                // If the root is missing, that is the chroot, which no recipe creates.
                Err(error) if error.kind() == ErrorKind::NoNode && path != "/" => {
                    let created = ensure_parent(&client, path, Parents::Persistent).await;
                    created.map_err(|error| self.paths.failed(error))?;
                    backoff.next(&client).await;
                    continue;
                }
                read => read.map_err(|error| self.paths.failed(error))?,
            };

            // The names are read after the version. If another client creates the first shard after
            // that, the version changes, and the transaction below fails.
            if !self.search.shard_names().await?.is_empty() {
                return Ok(());
            }

            // Another recipe may have created the node. Curator would take an anchor for a shard.
            match allow_data(&client, path, &stat, KeptBy::Caller).await {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    backoff.next(&client).await;
                    continue;
                }
                allowed => allowed.map_err(|error| self.paths.failed(error))?,
            }

            let shard = self.paths.item(&shard_name(&client.guid()));
            let created = client.multi([
                Op::set_data(path, data, stat.version),
                Op::create(shard, "", CreateMode::Persistent),
            ]);
            let Err(error) = created.await else { return Ok(()) };

            // The parent was written or deleted since it was read.
            if matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode) {
                backoff.next(&client).await;
                continue;
            }
            let retries = denials.should_retry(&client, path, &stat, KeptBy::Caller, &error).await;
            if retries.map_err(|error| self.paths.failed(error))? {
                continue;
            }
            resends.pause(&client, error).await.map_err(|error| self.paths.failed(error))?;
        }
    }

    /// Stores the sizes of the shards. Returns whether a shard should be added.
    fn update_sizes(&self, sizes: &BTreeMap<Arc<str>, usize>) -> bool {
        let mut state = self.state();
        state.shards.update_sizes(sizes);
        state.checked_at = Some(self.paths.client.runtime().now());
        state.queues.retain(|name, _| sizes.contains_key(name));
        state.shards.needs_new_shard()
    }

    /// Adds a shard if this client can become the leader. Otherwise another client is the leader,
    /// and adds the shard.
    async fn add_shard(&self) -> Result<(), RecipeError> {
        let client = &self.paths.client;
        let latch = LockQueue::new(
            client,
            self.leaders.to_string(),
            LockKind::Inner,
            Naming::LATCH,
            Mode::Exclusive,
        );
        // Dropping the leadership, at the end of this function, releases it in the background.
        let leadership = latch.acquire(Wait::Never).await?;

        // Another leader may have added a shard since the sizes were read.
        let mut sizes = self.read_sizes().await?;
        let needs_new_shard = self.update_sizes(&sizes);
        if !needs_new_shard {
            return Ok(());
        }

        if leadership.is_none() {
            self.state().shards.postpone_growth();
            return Ok(());
        }

        // A retry creates the same shard, because the name stays the same.
        let name: Arc<str> = shard_name(&client.guid()).into();
        self.shard(&name).paths.create_nodes().await?;
        sizes.insert(name, 0);
        self.update_sizes(&sizes);
        Ok(())
    }
}

impl Drop for Room<'_> {
    fn drop(&mut self) {
        self.queue.state().shards.end_put(&self.shard, self.reserved, self.added);
    }
}

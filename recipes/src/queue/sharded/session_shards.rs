//! A sharded queue in one session.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use znode::__private::Mutex;
use znode::Client;

use super::growth::RunningCheck;
use super::shard_search::ShardSearch;
use super::shards::Shards;
use crate::error::RecipeError;
use crate::queue::acked::delivery::{DeadLetters, Delivery};
use crate::queue::acked::session_queue::{SessionQueue, remove_each};
use crate::queue::format::names::Order;
use crate::queue::format::paths::QueuePaths;
use crate::queue::item::Item;
use crate::queue::take::pending_takes::PendingTakes;
use crate::support::per_session::SessionState;

/// The suffix that is appended to the path of a sharded queue for the leader election. Only the
/// leader adds shards.
const LEADERS: &str = "-leaders";

/// The default number of items at which a shard counts as full, as in Curator.
const LIMIT: usize = 10_000;
/// The default maximum number of shards, as in Curator.
const SHARDS_MAX: usize = 10;
/// The default time after which the sizes of the shards are read again, as in Curator.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The settings of a [`ShardedQueue`](crate::queue::ShardedQueue), and what it remembers during a session.
#[derive(Debug, Clone)]
pub(crate) struct SessionShards {
    /// The first field; see [`PendingTakes`].
    pub(crate) pending_takes: PendingTakes<Delivery>,
    /// The path of the sharded queue, and the parent path of the claims of all shards.
    pub(crate) paths: QueuePaths,
    pub(super) leaders: Arc<str>,
    pub(super) check_interval: Duration,
    pub(crate) dead_letters: Option<DeadLetters>,
    state: Arc<Mutex<State>>,
    pub(super) search: ShardSearch,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(super) shards: Shards,
    /// The time when the sizes of the shards were last read, if ever.
    pub(super) checked_at: Option<Instant>,
    /// The check of the sizes that calls are waiting for.
    pub(crate) check: Option<RunningCheck>,
    /// One handle for each shard, by the name of the shard. All calls use these handles, and so the
    /// same witness nodes and the same lists.
    pub(crate) queues: BTreeMap<Arc<str>, SessionQueue>,
}

impl SessionShards {
    pub(crate) fn new(client: &Client, path: String, order: Order) -> Self {
        let leaders = format!("{path}{LEADERS}").into();
        let paths = QueuePaths::with_default_claims(client, path, order);
        let shards = Shards::new(LIMIT, SHARDS_MAX);
        let state = State { shards, checked_at: None, check: None, queues: BTreeMap::new() };
        let search = ShardSearch::new(&paths);
        Self {
            paths,
            leaders,
            check_interval: CHECK_INTERVAL,
            dead_letters: None,
            state: Arc::new(Mutex::new(state)),
            search,
            pending_takes: PendingTakes::default(),
        }
    }

    pub(crate) async fn shards(&self) -> Result<BTreeMap<String, usize>, RecipeError> {
        self.check_paths()?;
        let sizes = self.read_sizes().await?;
        Ok(sizes.into_iter().map(|(name, items)| (self.paths.item(&name), items)).collect())
    }

    pub(crate) async fn put_items(&self, items: Vec<Item>) -> Result<(), RecipeError> {
        self.check_paths()?;
        let mut room = self.reserve(items.len()).await?;
        self.shard(&room.shard).put_items(&items).await?;
        room.added = items.len();
        Ok(())
    }

    pub(crate) async fn remove(&self, id: &str) -> Result<usize, RecipeError> {
        self.check_paths()?;
        self.paths.check_has_ids("ShardedQueue")?;
        self.paths.check_id(id)?;

        crate::queue::take::release_cancelled(self).await;
        self.paths.sync().await?;
        let names = self.search.shard_names().await?;
        remove_each(&names, |name| async { self.shard(name).remove_after_sync(id).await }).await
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns a clone that shares everything but the unfinished takes.
    pub(super) fn without_pending_takes(&self) -> Self {
        Self { pending_takes: PendingTakes::default(), ..self.clone() }
    }

    /// Reads the number of items of each shard.
    pub(super) async fn read_sizes(&self) -> Result<BTreeMap<Arc<str>, usize>, RecipeError> {
        let names = self.search.shard_names().await?;
        let counts = names.into_iter().map(|name| async move {
            let items = self.shard(&name).item_count().await?;
            Ok((name, items))
        });
        join_all(counts).await.into_iter().collect()
    }

    /// Returns the handle of a shard, which is created when it is first used. Sends no request.
    pub(crate) fn shard(&self, name: &Arc<str>) -> SessionQueue {
        let mut state = self.state();
        let shard = state.queues.entry(Arc::clone(name)).or_insert_with(|| self.open(name));
        shard.clone()
    }

    fn open(&self, name: &str) -> SessionQueue {
        SessionQueue::new(self.paths.shard(name), self.dead_letters.clone())
    }

    /// Returns an error if a path is invalid, or if the claims or the leader latch are below the
    /// path of the sharded queue. Curator's clients treat every node there as a shard.
    pub(crate) fn check_paths(&self) -> Result<(), RecipeError> {
        if self.dead_letters.is_some() {
            // The rules for dead letters are the same for each shard.
            self.open("").check_paths()?;
        }

        znode::path::validate(self.path()).map_err(RecipeError::invalid_path)?;
        for path in [&self.paths.claims, &self.leaders] {
            znode::path::validate(path).map_err(RecipeError::invalid_path)?;

            let suffix = path.strip_prefix(self.path());
            if suffix.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
                let what = format!(
                    "{path:?} must not be below the path of this sharded queue, because every \
                     node there counts as a shard"
                );
                return Err(RecipeError::invalid_argument(self.path(), what));
            }
        }
        Ok(())
    }
}

impl SessionState for SessionShards {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.paths.client
    }

    fn path(&self) -> &str {
        &self.paths.path
    }

    fn in_session(&self, client: &Client) -> Self {
        let paths = QueuePaths { client: client.clone(), ..self.paths.clone() };
        let fresh = Self::new(client, self.path().to_owned(), paths.order);

        // Two settings are stored in the state. Nothing else of it is kept.
        let old_state = self.state();
        fresh.state().shards = Shards::new(old_state.shards.limit, old_state.shards.count_max);

        let Self { state, search, pending_takes, .. } = fresh;
        Self { paths, state, search, pending_takes, ..self.clone() }
    }
}

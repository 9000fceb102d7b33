//! Waits for the next item of any shard.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::Instant;
use znode::__private::ClientInternals;
use znode::{Client, Error, Stat, Watched};

use super::shards::{Child, filter_shard_names};
use crate::error::RecipeError;
use crate::queue::acked::session_queue::SessionQueue;
use crate::queue::format::paths::QueuePaths;
use crate::queue::search::backlog::{Candidate, Role};
use crate::queue::search::wait_queue::timeout_behind;
use crate::support::retry::empty_if_no_node;

/// Looks for items in all shards of a sharded queue, for all tasks that wait for an item. All
/// clones of a queue's handle use the same `ShardSearch`.
#[derive(Clone)]
pub(super) struct ShardSearch {
    paths: QueuePaths,
    /// Whether the items of another kind of queue were reported.
    has_warned: Arc<AtomicBool>,
    /// Locked by the task that searches.
    searches: Arc<Mutex<Searches>>,
    /// The number of tasks that wait for an item.
    waiters: Arc<AtomicUsize>,
}

/// A task that waits for an item of any shard. If it is dropped without an item, and no other task
/// waits, all watches are removed.
#[derive(Debug)]
pub(crate) struct Waiter<'a> {
    search: &'a ShardSearch,
    began_at: Instant,
    has_item: bool,
}

/// The pending searches for an item, one in each shard. When one shard has an item, the searches in
/// the others continue, and their watches stay for the next call.
#[derive(Default)]
struct Searches {
    /// The watch on the names of the shards. It is set again after an error.
    shard_watch: Option<Watched<Children>>,
    /// The names of the shards that are in `running` or `to_start`.
    known_shards: BTreeSet<Arc<str>>,
    running: FuturesUnordered<BoxFuture<'static, SearchResult>>,
    /// The shards whose search has to begin, for the call that uses these searches next.
    to_start: Vec<SessionQueue>,
    /// The number of the current call, counted from one.
    call: usize,
}

/// The names of a node's children, and its metadata.
type Children = (Vec<String>, Stat);

/// The result of a search in one shard.
struct SearchResult {
    shard: SessionQueue,
    found: Result<Option<Candidate>, RecipeError>,
    /// The number of the call during which the search began.
    call: usize,
}

impl ShardSearch {
    pub(crate) fn new(paths: &QueuePaths) -> Self {
        Self {
            paths: paths.clone(),
            has_warned: Arc::default(),
            searches: Arc::default(),
            waiters: Arc::default(),
        }
    }

    /// Registers a task that waits for an item. The task is registered until the returned value is
    /// dropped.
    pub(super) fn register_waiter(&self) -> Waiter<'_> {
        self.waiters.fetch_add(1, Ordering::AcqRel);
        Waiter { search: self, began_at: self.paths.client.runtime().now(), has_item: false }
    }

    /// Ends the pending searches and removes their watches, unless a task is waiting for them.
    pub(super) fn end_idle_searches(&self) {
        if let Ok(mut searches) = self.searches.try_lock() {
            *searches = Searches::default();
        }
    }

    /// Lists the names of the shards.
    pub(super) async fn shard_names(&self) -> Result<Vec<Arc<str>>, RecipeError> {
        let client = &self.paths.client;
        let path = &*self.paths.path;
        let listed = client.retry_idempotent(|| client.get_children(path)).await;
        let names = empty_if_no_node(listed).map_err(|error| RecipeError::client(path, error))?;
        self.shards_among(names)
    }

    /// Returns the shards among the children of the queue's node, and warns of items beside them.
    fn shards_among(&self, names: Vec<String>) -> Result<Vec<Arc<str>>, RecipeError> {
        let (others, names): (Vec<_>, Vec<_>) =
            names.into_iter().partition(|name| Child::classify(name) == Child::Other);
        self.paths.warn_of_other_items(&others, &self.has_warned);
        filter_shard_names(&self.paths.path, names)
    }
}

impl Waiter<'_> {
    /// Ends the wait of a task that has got an item. The watches stay for the next call.
    pub(crate) fn finish(mut self) {
        self.has_item = true;
    }

    /// Waits until a shard has an item that probably no client has taken yet. Returns the item and
    /// its shard. If several shards have items, they are used round-robin.
    ///
    /// One task of this client searches for all of them. If this takes some time, the others search
    /// the shards, too, because it is possible that nothing polls the future of that task.
    /// `open_shard` is [`SessionShards::shard`](super::session_shards::SessionShards::shard).
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends, and `Foreign`
    /// if the path belongs to a single queue.
    ///
    /// # Cancel safety
    /// Cancel safe: no item is lost.
    pub(crate) async fn next_candidate(
        &self,
        open_shard: impl Fn(&Arc<str>) -> SessionQueue,
    ) -> Result<(SessionQueue, Candidate), RecipeError> {
        let runtime = self.search.paths.client.runtime();
        let timeout = timeout_behind(self.search.waiters.load(Ordering::Acquire));

        // The same future is polled after each timeout, so the task keeps its position at the lock.
        let mut locking = pin!(self.search.searches.lock());
        let mut searches = loop {
            if let Ok(searches) = runtime.timeout(timeout, &mut locking).await {
                break searches;
            }

            // The future that holds the lock may not be polled, so search once without the lock.
            let names = self.search.shard_names().await?;
            let shards: Vec<SessionQueue> = names.iter().map(&open_shard).collect();
            if let Some(found) = Box::pin(search_each_once(shards, self.began_at)).await? {
                return Ok(found);
            }
        };

        let found = searches.next_candidate(self.search, self.began_at, open_shard).await;
        if found.is_err() {
            // The watch or a search has ended with the error, so the next call starts afresh.
            *searches = Searches::default();
        }
        found
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let is_last = self.search.waiters.fetch_sub(1, Ordering::AcqRel) == 1;
        if is_last && !self.has_item {
            // If the lock is held, another task has started to wait since then, and uses the
            // watches.
            self.search.end_idle_searches();
        }
    }
}

impl Searches {
    /// Waits until the search in any shard finds an item, and follows changes of the set of shards.
    async fn next_candidate(
        &mut self,
        search: &ShardSearch,
        began_at: Instant,
        open_shard: impl Fn(&Arc<str>) -> SessionQueue,
    ) -> Result<(SessionQueue, Candidate), RecipeError> {
        let path = &*search.paths.path;
        self.call += 1;
        if self.shard_watch.is_none() {
            self.shard_watch = Some(search.paths.client.watch_children(path));
        }

        loop {
            self.start_searches(began_at);

            let shard_watch = self.shard_watch.as_mut().expect("the watch was set above");
            let SearchResult { shard, found, call } = tokio::select! {
                biased;
                listed = shard_watch.next() => {
                    let shards = search.shards_among(watched_children(path, listed)?)?;
                    self.set_shards(shards, &open_shard, &search.paths.client);
                    continue;
                }
                Some(result) = self.running.next(), if !self.running.is_empty() => result,
            };
            let found = found?;

            // Search this shard again, after the others, so that the shards are used round-robin.
            self.to_start.push(shard.clone());

            let Some(candidate) = found else { continue };
            if call == self.call {
                return Ok((shard, candidate));
            }

            // The search began during an earlier call, so its list may lack an urgent item. Search
            // the shard again at once, so that it is not passed over.
            shard.consumer.put_back(candidate.position, candidate.delay);
            if let Some(candidate) = shard.find_candidate(Role::NoWait, began_at).await? {
                return Ok((shard, candidate));
            }
        }
    }

    /// Schedules searches in the shards with these names, and ends those in all others.
    fn set_shards(
        &mut self,
        names: Vec<Arc<str>>,
        open_shard: impl Fn(&Arc<str>) -> SessionQueue,
        client: &Client,
    ) {
        let names = BTreeSet::from_iter(names);
        if !self.known_shards.is_subset(&names) {
            // Another client has deleted a shard. `running` cannot drop a single search, so all of
            // them begin again.
            self.known_shards.clear();
            self.running.clear();
        }

        let mut added: Vec<_> = names.difference(&self.known_shards).map(open_shard).collect();
        begin_at_random(&mut added, client);
        self.to_start.append(&mut added);
        self.known_shards = names;
    }

    /// Starts the scheduled searches for the current call, which began at `began_at`.
    fn start_searches(&mut self, began_at: Instant) {
        let call = self.call;
        for shard in self.to_start.drain(..) {
            self.running.push(Box::pin(async move {
                // Not in the wait queue: it is possible that no task polls this future when it
                // becomes the head.
                let found = shard.find_candidate(Role::Watcher, began_at).await;
                SearchResult { shard, found, call }
            }));
        }
    }
}

impl fmt::Debug for ShardSearch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShardSearch").field("path", &self.paths.path).finish_non_exhaustive()
    }
}

/// Moves a random shard to the front. The first search usually wins, so a program that makes a new
/// handle for each item would otherwise serve only one shard.
pub(super) fn begin_at_random<T>(shards: &mut [T], client: &Client) {
    if shards.len() > 1 {
        let start = usize::try_from(client.random() % shards.len() as u64);
        shards.rotate_left(start.unwrap_or(0));
    }
}

/// Returns the names in the next item of the watch on the shards' parent.
fn watched_children(
    path: &str,
    listed: Option<Result<Option<Children>, Error>>,
) -> Result<Vec<String>, RecipeError> {
    match listed {
        Some(Ok(Some((names, _)))) => Ok(names),
        // The parent does not exist.
        Some(Ok(None)) => Ok(Vec::new()),
        Some(Err(error)) => Err(RecipeError::client(path, error)),
        None => {
            let what = "this client can no longer watch the shards of this \
                        queue; request an item again";
            Err(RecipeError::lost(path, what))
        }
    }
}

/// Searches one shard after the other. Returns the first item that probably no client has taken
/// yet, and its shard, or `None` if there is no such item now.
async fn search_each_once(
    shards: Vec<SessionQueue>,
    began_at: Instant,
) -> Result<Option<(SessionQueue, Candidate)>, RecipeError> {
    for shard in shards {
        if let Some(candidate) = shard.find_candidate(Role::NoWait, began_at).await? {
            return Ok(Some((shard, candidate)));
        }
    }
    Ok(None)
}

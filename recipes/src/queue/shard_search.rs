//! Waits for the next item of any shard.

use std::collections::BTreeSet;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::Instant;
use znode::{Client, Stat, Watched};

use super::backlog::{Candidate, Role};
use super::wait_queue::task_turn_delay;
use super::session_queue::SessionQueue;
use super::shards::only_shards;
use crate::error::RecipeError;
use crate::support::retry::none_without_node;

/// Looks for items in all shards of a sharded queue, for all tasks that wait for an item. All
/// clones of a queue's handle use the same `Taker`.
#[derive(Clone)]
pub(super) struct Taker {
    client: Client,
    path: Arc<str>,
    round: Arc<Mutex<Round>>,
    /// The number of tasks that wait for an item.
    waiting: Arc<AtomicUsize>,
}

/// A task that waits for an item of any shard. If it is dropped without an item, and no other task
/// waits, all watches are removed.
#[derive(Debug)]
pub(super) struct Waiting<'a> {
    taker: &'a Taker,
    began: Instant,
    is_served: bool,
}

/// The pending searches for an item, one in each shard. When one shard has an item, the searches in
/// the others continue, and their watches stay for the next call.
#[derive(Default)]
struct Round {
    /// The watch on the names of the shards. It is set again after an error.
    names: Option<Watched<(Vec<String>, Stat)>>,
    searched: BTreeSet<Arc<str>>,
    searches: FuturesUnordered<BoxFuture<'static, ShardSearch>>,
    /// The shards whose search has to begin, for the call that uses the round next.
    unsearched: Vec<SessionQueue>,
    /// The number of calls so far.
    calls: usize,
}

/// A shard, the item that was found in it, and the call during which the search has begun.
type ShardSearch = (SessionQueue, Result<Option<Candidate>, RecipeError>, usize);

impl Taker {
    pub(super) fn new(client: &Client, path: &str) -> Self {
        let (round, waiting) = Default::default();
        Self { client: client.clone(), path: path.into(), round, waiting }
    }

    /// Registers a task that waits for an item. The task is registered until the returned value is
    /// dropped.
    pub(super) fn wait(&self) -> Waiting<'_> {
        self.waiting.fetch_add(1, Ordering::AcqRel);
        Waiting { taker: self, began: self.client.runtime().now(), is_served: false }
    }

    /// Ends the pending searches and removes their watches, unless a task is waiting for them.
    pub(super) fn end_idle_searches(&self) {
        if let Ok(mut round) = self.round.try_lock() {
            *round = Round::default();
        }
    }

    /// Lists the names of the shards.
    pub(super) async fn names(&self) -> Result<Vec<Arc<str>>, RecipeError> {
        let (client, path) = (&self.client, &*self.path);
        let listed = client.retry_idempotent(|| client.get_children(path)).await;
        let names = none_without_node(listed).map_err(|error| RecipeError::client(path, error))?;
        only_shards(path, names)
    }
}

impl Waiting<'_> {
    /// Ends the wait of a task that has got an item. The watches stay for the next call.
    pub(super) fn finish_wait(mut self) {
        self.is_served = true;
    }

    /// Waits until a shard has an item that probably no client has taken yet. Returns the item and
    /// its shard. If several shards have items, they take turns.
    ///
    /// One task of this client searches for all of them. If this takes some time, the others look
    /// into the shards, too, because it is possible that nothing polls the future of that task.
    /// `deadline` is when the caller stops waiting.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends, and `Foreign`
    /// if the path belongs to a single queue.
    ///
    /// # Cancel safety
    /// Cancel safe: no item is lost.
    pub(super) async fn next(
        &self,
        deadline: Option<Instant>,
        open: impl Fn(&Arc<str>) -> SessionQueue,
    ) -> Result<(SessionQueue, Candidate), RecipeError> {
        let patience = task_turn_delay(
            self.taker.waiting.load(Ordering::Acquire),
            deadline,
            self.taker.client.runtime(),
        );
        let mut locking = pin!(self.taker.round.lock());
        let mut round = loop {
            if let Ok(round) = self.taker.client.runtime().timeout(patience, &mut locking).await {
                break round;
            }
            let names = self.taker.names().await?;
            let shards: Vec<SessionQueue> = names.iter().map(&open).collect();
            if let Some(found) = Box::pin(search_shards(shards, self.began)).await? {
                return Ok(found);
            }
        };
        let next = round.next(self.taker, self.began, open).await;
        if next.is_err() {
            *round = Round::default();
        }
        next
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let is_last = self.taker.waiting.fetch_sub(1, Ordering::AcqRel) == 1;
        if is_last && !self.is_served {
            // If the lock is held, another task has started to wait since then, and uses the
            // watches.
            self.taker.end_idle_searches();
        }
    }
}

impl Round {
    async fn next(
        &mut self,
        taker: &Taker,
        began: Instant,
        open: impl Fn(&Arc<str>) -> SessionQueue,
    ) -> Result<(SessionQueue, Candidate), RecipeError> {
        let path = &*taker.path;
        self.calls += 1;
        self.names.get_or_insert_with(|| taker.client.watch_children(path));
        loop {
            self.begin_searches(began);
            let names = self.names.as_mut().expect("the watch was set above");
            tokio::select! {
                biased;
                names = names.next() => {
                    let names = match names {
                        Some(Ok(names)) => names.map_or_else(Vec::new, |(names, _)| names),
                        Some(Err(error)) => return Err(RecipeError::client(path, error)),
                        None => {
                            let what = "this client can no longer watch the shards of this \
                                        queue; request an item again";
                            return Err(RecipeError::lost(path, what));
                        }
                    };
                    self.set_searched_shards(only_shards(path, names)?, &open);
                }
                Some((queue, found, begun)) = self.searches.next(), if !self.searches.is_empty() => {
                    let found = found?;
                    // List this shard again, after the others, so that the shards take turns.
                    self.unsearched.push(queue.clone());
                    match found {
                        Some(item) if begun == self.calls => return Ok((queue, item)),
                        // The list may be older than this call, and lack an urgent item. The shard
                        // keeps its turn.
                        Some(item) => {
                            queue.consumer.put_back(item.place, item.delay);
                            if let Some(item) = queue.find_item(Role::Once, began).await? {
                                return Ok((queue, item));
                            }
                        }
                        None => {}
                    }
                }
            }
        }
    }

    /// Starts to look for items in the shards with these names, and stops looking in all others.
    fn set_searched_shards(
        &mut self,
        names: Vec<Arc<str>>,
        open: impl Fn(&Arc<str>) -> SessionQueue,
    ) {
        let names = BTreeSet::from_iter(names);
        if !self.searched.is_subset(&names) {
            // Another client has deleted a shard.
            self.searched.clear();
            self.searches.clear();
        }
        self.unsearched.extend(names.difference(&self.searched).map(open));
        self.searched = names;
    }

    /// Begins the missing searches for the current call, which `began` at this time.
    fn begin_searches(&mut self, began: Instant) {
        let call = self.calls;
        for queue in self.unsearched.drain(..) {
            self.searches.push(Box::pin(async move {
                // Not in line: it is possible that no task polls this future when its turn comes.
                let found = queue.find_item(Role::Watcher, began).await;
                (queue, found, call)
            }));
        }
    }
}

impl fmt::Debug for Taker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Taker").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Looks into one shard after the other. Returns the first item that probably no client has taken
/// yet, and its shard, or `None` if there is no such item now.
async fn search_shards(
    shards: Vec<SessionQueue>,
    began: Instant,
) -> Result<Option<(SessionQueue, Candidate)>, RecipeError> {
    for shard in shards {
        if let Some(item) = shard.find_item(Role::Once, began).await? {
            return Ok(Some((shard, item)));
        }
    }
    Ok(None)
}

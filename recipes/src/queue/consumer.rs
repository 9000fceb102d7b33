//! Searches for an item: sends the requests that the [`Backlog`] asks for, and waits.

use std::fmt;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::Instant;
use znode::Error;

use super::backlog::{Backlog, Candidate, Delay, Input, Now, Role, Search, Step};
use super::delays;
use super::wait_queue::{Turn, task_turn_delay};
use super::listing::{self, Watches};
use super::names::ItemPosition;
use super::paths::QueuePaths;
use crate::support::runtime::{Runtime, wall_clock_ms};
use crate::support::telemetry;

/// The search for items that all clones of a queue's handle share, so that each item is tried once.
#[derive(Debug, Clone)]
pub(super) struct Consumer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    backlog: Mutex<Backlog>,
    /// The time from which the backlog counts.
    origin: Instant,
    runtime: Runtime,
    /// Locked by the task that searches. The other tasks find their items in its list.
    searching: tokio::sync::Mutex<()>,
    /// Each task that waits for an item has a clone of this.
    waiting: Arc<()>,
    /// Whether a warning about items of another kind of queue was logged.
    has_warned: AtomicBool,
}

/// A call that takes an item. Dropping it leaves the line, and removes the watches.
#[derive(Debug)]
pub(super) struct Call {
    search: Search,
    turn: Option<Box<Turn>>,
    /// Taking an item fires watches, and then no request is needed to remove them.
    watches: Watches,
}

impl Consumer {
    pub(super) fn new(paths: &QueuePaths) -> Self {
        telemetry::declare(&paths.client);
        let (searching, waiting, has_warned) = Default::default();
        let backlog = Mutex::new(Backlog::new(paths.order));
        let runtime = paths.client.runtime().clone();
        Self(Arc::new(Shared {
            backlog,
            origin: runtime.now(),
            runtime,
            searching,
            waiting,
            has_warned,
        }))
    }

    pub(super) fn call(&self, role: Role) -> Call {
        self.call_since(role, self.0.runtime.now())
    }

    /// Returns a call that may overlook the urgent items which were put after `began`.
    pub(super) fn call_since(&self, role: Role, began: Instant) -> Call {
        let search = self.backlog().search(role, began.saturating_duration_since(self.0.origin));
        Call { search, turn: None, watches: Watches::default() }
    }

    /// Returns the next item to try. Returns `None` if there is none and the call does not wait, or
    /// if there is none until `deadline`.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes no item.
    pub(super) async fn next(
        &self,
        paths: &QueuePaths,
        call: &mut Call,
        deadline: Option<Instant>,
    ) -> Result<Option<Candidate>, Error> {
        if !call.search.waits() {
            return self.search(paths, call).await;
        }
        let searching = self.search_in_turn(paths, call, deadline);
        match deadline {
            Some(at) => paths.client.runtime().timeout_at(at, searching).await.unwrap_or(Ok(None)),
            None => searching.await,
        }
    }

    /// Records that this handle has got an item, and whether others were in line for it.
    pub(super) fn won(&self, had_other_waiters: bool) {
        self.backlog().won(had_other_waiters, self.elapsed());
    }

    /// Records that another consumer was faster.
    pub(super) fn missed(&self, candidate: &Candidate) {
        self.backlog().missed(candidate, self.elapsed());
    }

    /// Gives an item that this handle has tried or taken its old place again.
    pub(super) fn put_back(&self, place: ItemPosition, delay: Delay) {
        self.backlog().put_back(place, delay, self.elapsed());
    }

    /// Makes the next search list the items.
    pub(super) fn forget_list(&self) {
        self.backlog().forget_list();
    }

    /// Skips a node of the queue as long as it exists, because it cannot be read as an item. Logs
    /// one warning about it.
    pub(super) fn skip(&self, place: &ItemPosition, path: &str, error: impl fmt::Display) {
        if self.backlog().skip(place) {
            tracing::warn!(
                path,
                %error,
                "cannot read a node of the queue as an item; skipping this node"
            );
        }
    }

    /// Searches when no other task of this handle does, or at once if the call is in line.
    async fn search_in_turn(
        &self,
        paths: &QueuePaths,
        call: &mut Call,
        deadline: Option<Instant>,
    ) -> Result<Option<Candidate>, Error> {
        // The task that searches may be waiting in line behind this call.
        if call.turn.is_some() {
            return self.search(paths, call).await;
        }

        let task = Arc::clone(&self.0.waiting);
        let patience = task_turn_delay(Arc::strong_count(&task) - 1, deadline, &self.0.runtime);
        let mut locking = pin!(self.0.searching.lock());
        let _searching = loop {
            if let Ok(searching) = paths.client.runtime().timeout(patience, &mut locking).await {
                break searching;
            }
            // It is possible that nothing polls the future of the task that searches.
            let found = Box::pin(self.search(paths, &mut self.call(Role::Once))).await?;
            if found.is_some() {
                return Ok(found);
            }
        };
        self.search(paths, call).await
    }

    async fn search(
        &self,
        paths: &QueuePaths,
        call: &mut Call,
    ) -> Result<Option<Candidate>, Error> {
        let mut input = Input::Begin;
        loop {
            let now = Now { elapsed: self.elapsed(), wall_ms: wall_clock_ms() };
            let step = self.backlog().step(&mut call.search, input, now, || paths.client.random());
            input = match step {
                Step::Try(candidate) => return Ok(Some(candidate)),
                Step::GiveUp => return Ok(None),
                Step::List { watch } => {
                    // A client gets its turn in line when the one before it has found an item.
                    let expects_items = !watch || call.turn.is_some() && !call.watches.are_set();
                    let listed = listing::read(paths, watch, expects_items, &self.0.has_warned);
                    let (listing, watches) = listed.await?;
                    call.watches = watches;
                    Input::Listed(listing)
                }
                Step::CountPuts => Input::Counted(listing::count_puts(paths).await?),
                Step::ReadVersions => Input::VersionsRead(listing::read_versions(paths).await?),
                Step::ReadDelays(places) => {
                    let reads = places.into_iter().map(|(place, over)| async move {
                        let delay = delays::read(paths, &place.name, over).await?;
                        Ok::<_, Error>((place, delay))
                    });
                    Input::DelaysRead(try_join_all(reads).await?)
                }
                Step::Wait(limit) => call.watches.wait(paths, limit).await?,
                Step::Sleep(time) => {
                    paths.client.runtime().sleep(time).await;
                    Input::Slept
                }
                Step::WaitInLine => Input::Turn(Box::pin(call.wait_in_line(paths)).await?),
            };
        }
    }

    fn elapsed(&self) -> Duration {
        self.0.runtime.now().saturating_duration_since(self.0.origin)
    }

    fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.0.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Call {
    /// Returns whether other clients were in line when this call joined it.
    pub(super) fn had_other_waiters(&self) -> bool {
        self.turn.as_ref().is_some_and(|turn| turn.had_others)
    }

    /// Waits until this call should look at the queue, and returns its role from then on.
    async fn wait_in_line(&mut self, paths: &QueuePaths) -> Result<Role, Error> {
        if self.turn.is_none() {
            self.watches = Watches::default();
            self.turn = Turn::join(paths).await?.map(Box::new);
        }
        let Some(turn) = &mut self.turn else { return Ok(Role::Watcher) };
        turn.wait(paths).await?;
        Ok(if turn.is_first() { Role::Watcher } else { Role::Predecessors })
    }
}

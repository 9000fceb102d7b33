//! Searches for an item: sends the requests that the [`Backlog`] asks for, and waits.
//!
//! The tasks of a handle search one at a time, except for those that already have a place in the
//! wait queue. A list or a count serves all calls that began before it was sent. It sets watches if
//! the call may wait. A call that needs only a count reads it before its turn.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::Instant;
use znode::__private::{ClientInternals, Mutex};
use znode::Error;

use super::backlog::{Backlog, Candidate, Delay, Input, Now, Puts, Role, Search, Step};
use super::claim_check::ClaimCheck;
use super::delays;
use super::listing::{self, Watches};
use super::wait_queue::{WaitQueueEntry, timeout_behind};
use crate::error::RecipeError;
use crate::queue::format::names::ItemPosition;
use crate::queue::format::paths::QueuePaths;
use crate::support::runtime::{Runtime, wall_clock_ms, yield_once};
use crate::support::shared_future::{SharedFuture, WeakFuture};
use crate::support::telemetry;

/// Searches for items. All clones of a queue's handle share one consumer, so that they try each
/// item only once.
#[derive(Debug, Clone)]
pub(crate) struct Consumer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    backlog: Mutex<Backlog>,
    /// The time from which the backlog counts.
    origin: Instant,
    runtime: Runtime,
    /// Locked by the task that searches. The other tasks find their items in its list.
    search_lock: tokio::sync::Mutex<()>,
    /// The count of the puts that is about to be sent.
    next_count: Mutex<Option<WeakFuture<Result<Puts, Error>>>>,
    /// Counts the tasks that wait for an item: each of them holds a clone.
    waiting_tasks: Arc<()>,
    claim_check: ClaimCheck,
    /// Whether a warning about items of another kind of queue was logged.
    has_warned: Arc<AtomicBool>,
}

/// A call that takes an item. Dropping it leaves the wait queue, and removes the watches.
#[derive(Debug)]
pub(crate) struct Call {
    search: Search,
    /// `None` unless the call has joined the wait queue.
    wait_queue_entry: Option<Box<WaitQueueEntry>>,
    /// Kept until the call ends: taking an item fires the watches, and then no request is needed to
    /// remove them.
    watches: Watches,
}

impl Consumer {
    pub(crate) fn new(paths: &QueuePaths) -> Self {
        telemetry::declare(&paths.client);
        Self::with_warning_flag(paths, Arc::default())
    }

    /// Returns a consumer that knows no items, but does not repeat this one's warning.
    pub(crate) fn without_backlog(&self, paths: &QueuePaths) -> Self {
        Self::with_warning_flag(paths, Arc::clone(&self.0.has_warned))
    }

    fn with_warning_flag(paths: &QueuePaths, has_warned: Arc<AtomicBool>) -> Self {
        let runtime = paths.client.runtime().clone();
        Self(Arc::new(Shared {
            backlog: Mutex::new(Backlog::new(paths.order)),
            origin: runtime.now(),
            runtime,
            search_lock: tokio::sync::Mutex::new(()),
            next_count: Mutex::default(),
            waiting_tasks: Arc::new(()),
            claim_check: ClaimCheck::default(),
            has_warned,
        }))
    }

    /// Returns the state of a call that begins now.
    pub(crate) fn begin_call(&self, role: Role) -> Call {
        self.begin_call_at(role, self.0.runtime.now())
    }

    /// Returns the state of a call that began at `began_at`. It may overlook urgent items that were
    /// put after that time.
    pub(crate) fn begin_call_at(&self, role: Role, began_at: Instant) -> Call {
        let since_origin = began_at.saturating_duration_since(self.0.origin);
        let search = self.0.backlog.lock().begin_search(role, since_origin);
        Call { search, wait_queue_entry: None, watches: Watches::default() }
    }

    /// Returns the next item to try. Returns `None` if there is none and the call does not wait.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends, and `Foreign`
    /// if a persistent node has the name of a claim.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes no item.
    pub(crate) async fn next_candidate(
        &self,
        paths: &QueuePaths,
        call: &mut Call,
    ) -> Result<Option<Candidate>, RecipeError> {
        // The task that holds the search lock may wait for an item indefinitely, so a call that
        // does not wait must not ask for that lock.
        if call.search.waits() {
            self.lock_and_search(paths, call).await
        } else {
            self.search(paths, call, Input::Begin).await
        }
    }

    /// Records that this handle has got an item, and whether other clients were in the wait queue.
    pub(crate) fn record_win(&self, had_other_waiters: bool) {
        self.0.backlog.lock().record_win(had_other_waiters, self.elapsed());
    }

    /// Records that another consumer was faster.
    pub(crate) fn record_miss(&self, candidate: &Candidate) {
        self.0.backlog.lock().record_miss(candidate, self.elapsed());
    }

    /// Gives an item that this handle has tried or taken its old position again.
    pub(crate) fn put_back(&self, position: ItemPosition, delay: Delay) {
        self.0.backlog.lock().put_back(position, delay, self.elapsed());
    }

    /// Makes the next search list the items.
    pub(crate) fn forget_list(&self) {
        self.0.backlog.lock().forget_list();
    }

    /// Skips a node of the queue as long as it exists, because it cannot be read as an item. Logs
    /// one warning about it.
    pub(crate) fn skip(&self, position: &ItemPosition, path: &str, error: impl fmt::Display) {
        if self.0.backlog.lock().skip(position) {
            tracing::warn!(
                path,
                %error,
                "cannot read a node of the queue as an item; skipping this node"
            );
        }
    }

    /// Waits until no other task of this handle searches, and then searches.
    async fn lock_and_search(
        &self,
        paths: &QueuePaths,
        call: &mut Call,
    ) -> Result<Option<Candidate>, RecipeError> {
        // A call in the wait queue skips the lock: the task that holds the lock may be queued
        // behind this call.
        if call.wait_queue_entry.is_some() {
            return self.search(paths, call, Input::Begin).await;
        }

        // A count under the lock would hold up the calls that have just lost a claim. Calls that
        // begin meanwhile would have to wait for it, and then for their own.
        let begins_with_count =
            self.0.backlog.lock().begins_with_count(&mut call.search, self.now());
        let puts = if begins_with_count {
            let count = self.shared_count(paths);
            // Replies wake many workers at once. They all join before the request is sent.
            yield_once().await;
            Some(count.await.map_err(|error| paths.failed(error))?)
        } else {
            None
        };

        // The clone counts this task until the function returns. One reference is the consumer's.
        let registration = Arc::clone(&self.0.waiting_tasks);
        let timeout = timeout_behind(Arc::strong_count(&registration) - 1);

        // The same future is polled after each timeout, so the task keeps its position at the lock.
        let mut locking = pin!(self.0.search_lock.lock());
        let _guard = loop {
            if let Ok(guard) = paths.client.runtime().timeout(timeout, &mut locking).await {
                break guard;
            }

            // It is possible that nothing polls the future that holds the lock. So search once
            // without the lock, and without waiting for an item.
            let mut once = self.begin_call(Role::NoWait);
            let found = Box::pin(self.search(paths, &mut once, Input::Begin)).await?;
            if found.is_some() {
                return Ok(found);
            }
        };

        self.search(paths, call, puts.map_or(Input::Begin, Input::Counted)).await
    }

    /// Returns a count of the puts that has not been sent yet. Its first poll sends it.
    fn shared_count(&self, paths: &QueuePaths) -> SharedFuture<Result<Puts, Error>> {
        let mut next_count = self.0.next_count.lock();
        if let Some(count) = next_count.as_ref().and_then(WeakFuture::upgrade) {
            return count;
        }

        let (consumer, paths) = (self.clone(), paths.clone());
        let count = SharedFuture::new(async move {
            *consumer.0.next_count.lock() = None;
            listing::count_puts(&paths).await
        });
        *next_count = count.downgrade();
        count
    }

    /// Executes the steps that [`Backlog::step`] returns, until it names an item or gives up.
    ///
    /// Every request of a search comes from one of these steps:
    ///
    /// | step | function | requests |
    /// |---|---|---|
    /// | `List` | [`listing::read`] | `getChildren` of the queue, and of the claims' parent |
    /// | `CountPuts` | [`listing::count_puts`] | `exists` of the queue |
    /// | `ReadVersions` | [`listing::read_versions`] | `exists` of the same two nodes as `List` |
    /// | `ReadDelays` | [`delays::read`] | for each delay, `getData` and usually a `multi` |
    /// | `UseWaitQueue` | [`Call::use_wait_queue`] | as for a lock, below `<path>-waiting` |
    ///
    /// Joining the wait queue begins with one more `create`, of its parent. `Sleep` sends nothing.
    /// `Wait` uses the watches of `List`. It and `GiveUp` now and then read a claim
    /// ([`ClaimCheck`]).
    ///
    /// Each function also names the requests of its rare cases. Dropping [`Watches`] that have not
    /// fired costs a request, too.
    async fn search(
        &self,
        paths: &QueuePaths,
        call: &mut Call,
        mut input: Input,
    ) -> Result<Option<Candidate>, RecipeError> {
        let failed = |error| paths.failed(error);
        loop {
            let now = self.now();
            let step =
                self.0.backlog.lock().step(&mut call.search, input, now, || paths.client.random());

            input = match step {
                Step::Try(candidate) => return Ok(Some(candidate)),
                Step::GiveUp => return self.0.claim_check.run_if_due(paths).await.map(|()| None),
                Step::List { watch } => self.list(paths, call, watch).await.map_err(failed)?,
                Step::CountPuts => {
                    Input::Counted(listing::count_puts(paths).await.map_err(failed)?)
                }
                Step::ReadVersions => {
                    Input::VersionsRead(listing::read_versions(paths).await.map_err(failed)?)
                }
                Step::ReadDelays(items) => {
                    let reads = items.into_iter().map(|(position, ended_czxid)| async move {
                        let delay = delays::read(paths, &position.name, ended_czxid).await?;
                        Ok::<_, Error>((position, delay))
                    });
                    Input::DelaysRead(try_join_all(reads).await.map_err(failed)?)
                }
                Step::Wait(timeout) => tokio::select! {
                    biased;
                    input = call.watches.wait(paths, timeout) => input.map_err(failed)?,
                    Err(error) = self.0.claim_check.run_when_due(paths) => return Err(error),
                },
                Step::Sleep(duration) => {
                    paths.client.runtime().sleep(duration).await;
                    Input::Slept
                }
                Step::UseWaitQueue => {
                    let role = Box::pin(call.use_wait_queue(paths)).await.map_err(failed)?;
                    Input::WokenInWaitQueue(role)
                }
            };
        }
    }

    /// Lists the items, and gives the watches of the list to `call`.
    async fn list(&self, paths: &QueuePaths, call: &mut Call, watch: bool) -> Result<Input, Error> {
        let (listing, watches) = listing::read(paths, watch, &self.0.has_warned).await?;
        call.watches = watches;
        self.0.claim_check.record(&listing);
        Ok(Input::Listed(listing))
    }

    fn now(&self) -> Now {
        Now { elapsed: self.elapsed(), wall_ms: wall_clock_ms() }
    }

    fn elapsed(&self) -> Duration {
        self.0.runtime.now().saturating_duration_since(self.0.origin)
    }
}

impl Call {
    /// Returns whether other clients were in the wait queue when this call joined it.
    pub(crate) fn had_other_waiters(&self) -> bool {
        self.wait_queue_entry.as_ref().is_some_and(|entry| entry.had_predecessors)
    }

    /// Joins the wait queue unless the call is in it, and waits until the call should look for an
    /// item. Returns its role from then on.
    async fn use_wait_queue(&mut self, paths: &QueuePaths) -> Result<Role, Error> {
        if self.wait_queue_entry.is_none() {
            // Only the head of the wait queue watches the items.
            self.watches = Watches::default();
            self.wait_queue_entry = WaitQueueEntry::join(paths).await?.map(Box::new);
        }

        let Some(entry) = &mut self.wait_queue_entry else {
            // The wait queue cannot be used, so the call watches the items itself.
            return Ok(Role::Watcher);
        };
        entry.wait(paths).await?;
        Ok(if entry.is_head() { Role::Watcher } else { Role::Queued })
    }
}

//! Keeps the work of a cancelled `take` for the handle's next call.
//!
//! Taking an item needs several round trips. If each cancellation undid them, a call in a `select!`
//! beside a fast timer would never get an item. So the search and the claim are a future of their
//! own, a [`Take`], which a call only borrows. No task polls the take of a cancelled call, so it
//! sends nothing. Dropping its future undoes it. That happens when no call has come for a while,
//! when the handle is dropped, and before the session is closed or detached.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use znode::__private::{Cleanup, ClientInternals, StateListener};
use znode::Client;

use super::unreturned::UnreturnedItem;
use crate::error::RecipeError;
use crate::queue::search::backlog::Role;
use crate::support::runtime::{AbortOnDrop, Runtime};

/// How long the take of a cancelled call waits for the next call.
const KEEP_TIME: Duration = Duration::from_secs(1);
/// How long it waits while other calls of the handle run. They may be waiting for its search, or
/// could have its item.
const KEEP_TIME_BESIDE_CALLS: Duration = Duration::from_millis(50);

/// The result of a take: `None` if there is no item, and the take does not wait.
pub(crate) type Taken<T> = Result<Option<T>, RecipeError>;

/// The unfinished takes of a handle and its clones. Their futures must not own this value, or
/// dropping the handle would not undo them.
///
/// This value keeps the session open. So it must be dropped before the handle's client, whose drop
/// can wait for the end of the session.
pub(crate) struct PendingTakes<T>(Arc<Shared<T>>);

/// A take that a call polls. Dropping this value leaves an unfinished take to the next call.
pub(crate) struct RunningTake<'a, T: Send + 'static> {
    takes: &'a PendingTakes<T>,
    runtime: &'a Runtime,
    take: Arc<Take<T>>,
}

/// Shows whether a take is claiming or removing an item. A timeout does not interrupt that.
pub(crate) struct Claiming<T>(Arc<ClaimState<T>>);

struct ClaimState<T> {
    is_set: AtomicBool,
    /// Gets a removed item if undoing the take fails to return it.
    unreturned: Mutex<Option<oneshot::Receiver<UnreturnedItem<T>>>>,
}

struct Shared<T>(Mutex<State<T>>);

struct State<T> {
    /// Set by the first take, which also registers the listener.
    client: Option<Client>,
    newest_number: u64,
    running: BTreeMap<u64, Arc<Take<T>>>,
    /// In the order in which their calls were cancelled.
    cancelled: Vec<CancelledTake<T>>,
}

struct Take<T> {
    number: u64,
    role: Role,
    claiming: Claiming<T>,
    /// `None` once the take has returned its result, or was undone.
    work: Mutex<Option<Work<T>>>,
}

struct Work<T> {
    future: BoxFuture<'static, Taken<T>>,
    /// Wakes the call that has polled the future last.
    waker: Waker,
}

struct CancelledTake<T> {
    take: Arc<Take<T>>,
    _expiry: AbortOnDrop<()>,
    /// The last field, so that the cleanups of the take begin before this one ends.
    _cleanup: Cleanup,
}

impl<T: Send + 'static> PendingTakes<T> {
    /// Begins a take with the future that `work` returns.
    pub(crate) fn begin<'a>(
        &'a self,
        client: &'a Client,
        role: Role,
        work: impl FnOnce(Claiming<T>) -> BoxFuture<'static, Taken<T>>,
    ) -> RunningTake<'a, T> {
        let claim = ClaimState { is_set: AtomicBool::new(false), unreturned: Mutex::new(None) };
        let claiming = Claiming(Arc::new(claim));
        let future = work(Claiming(Arc::clone(&claiming.0)));
        let work = Work { future, waker: Waker::noop().clone() };

        let mut state = self.0.state();
        if state.client.is_none() {
            state.client = Some(client.for_background());
            client.on_state_change(&self.0);
        }
        state.newest_number += 1;
        let number = state.newest_number;
        let take = Arc::new(Take { number, role, claiming, work: Mutex::new(Some(work)) });
        state.running.insert(number, Arc::clone(&take));
        RunningTake { takes: self, runtime: client.runtime(), take }
    }

    /// Continues the take of a cancelled call, if there is one.
    pub(super) fn resume<'a>(&'a self, client: &'a Client) -> Option<RunningTake<'a, T>> {
        let mut state = self.0.state();
        // An item comes first. Otherwise a loop gets its own search back, and surplus ones expire.
        let newest = state.cancelled.len().checked_sub(1)?;
        let with_item = state.cancelled.iter().position(|kept| kept.take.claiming.is_set());
        let cancelled = state.cancelled.remove(with_item.unwrap_or(newest));

        let take = Arc::clone(&cancelled.take);
        state.running.insert(take.number, Arc::clone(&take));
        drop(state);
        Some(RunningTake { takes: self, runtime: client.runtime(), take })
    }

    /// Returns whether there is an unfinished take.
    pub(super) fn has_any(&self) -> bool {
        let state = self.0.state();
        !state.running.is_empty() || !state.cancelled.is_empty()
    }
}

impl<T> Default for PendingTakes<T> {
    fn default() -> Self {
        let state = State {
            client: None,
            newest_number: 0,
            running: BTreeMap::new(),
            cancelled: Vec::new(),
        };
        Self(Arc::new(Shared(Mutex::new(state))))
    }
}

impl<T> Clone for PendingTakes<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for PendingTakes<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingTakes").finish_non_exhaustive()
    }
}

impl<T: Send + 'static> RunningTake<'_, T> {
    pub(crate) fn role(&self) -> Role {
        self.take.role
    }

    pub(super) fn is_claiming(&self) -> bool {
        self.take.claiming.is_set()
    }

    /// Polls the take. Its result is `None` if it was undone, because the session is about to end.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Option<Taken<T>>> {
        let mut slot = self.take.work();
        // Taken out for the poll, so that no call continues a future that has panicked.
        let Some(mut work) = slot.take() else { return Poll::Ready(None) };

        let polled = work.future.as_mut().poll(cx);
        if polled.is_pending() {
            work.waker.clone_from(cx.waker());
            *slot = Some(work);
        }
        polled.map(Some)
    }

    /// Waits until the take is undone. Returns its item if that may not be back in the queue.
    pub(crate) async fn undone(self) -> Option<UnreturnedItem<T>> {
        let unreturned = self.take.claiming.unreturned().take()?;
        // If the item is in the queue, the sender is dropped.
        unreturned.await.ok()
    }

    /// Ends the take, instead of leaving it to the next call.
    pub(super) fn give_up(self) {
        drop(self.take.undo());
    }
}

impl<T: Send + 'static> Drop for RunningTake<'_, T> {
    fn drop(&mut self) {
        let is_unfinished = self.take.work().is_some();
        let number = self.take.number;
        let mut state = self.takes.0.state();
        state.running.remove(&number);

        if is_unfinished {
            // The task begins under the lock, so that it finds the take.
            let expiry = expire(Arc::downgrade(&self.takes.0), self.runtime.clone(), number);
            state.cancelled.push(CancelledTake {
                take: Arc::clone(&self.take),
                _expiry: self.runtime.spawn_owned(expiry),
                _cleanup: self.runtime.begin_cleanup(),
            });
        }
    }
}

impl<T> Claiming<T> {
    /// Runs the claim or the removal of an item.
    pub(crate) async fn during<F: Future>(&self, claim: F) -> F::Output {
        self.0.is_set.store(true, Ordering::Relaxed);
        let output = claim.await;
        self.0.is_set.store(false, Ordering::Relaxed);
        output
    }

    /// Returns where to report that the removal which begins now could not be undone.
    pub(crate) fn unreturned_sender(&self) -> oneshot::Sender<UnreturnedItem<T>> {
        let (sender, receiver) = oneshot::channel();
        *self.unreturned() = Some(receiver);
        sender
    }

    fn is_set(&self) -> bool {
        self.0.is_set.load(Ordering::Relaxed)
    }

    fn unreturned(&self) -> MutexGuard<'_, Option<oneshot::Receiver<UnreturnedItem<T>>>> {
        self.0.unreturned.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Shared<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Undoes all takes. A running one may belong to a stream that is never polled again.
    fn undo_all(&self) {
        let mut state = self.state();
        let cancelled = std::mem::take(&mut state.cancelled);
        let running: Vec<_> = state.running.values().cloned().collect();

        // Dropping a future wakes other calls, which can run any code. So the lock ends first.
        drop(state);
        drop(cancelled);
        let callers: Vec<_> = running.iter().filter_map(|take| take.undo()).collect();
        callers.into_iter().for_each(Waker::wake);
    }
}

impl<T: Send + 'static> StateListener for Shared<T> {
    fn state_changed(&self) {
        let is_closing = self.state().client.as_ref().is_some_and(Client::is_closing);
        if is_closing {
            self.undo_all();
        }
    }

    fn detaching(&self) {
        self.undo_all();
    }
}

impl<T> Take<T> {
    fn work(&self) -> MutexGuard<'_, Option<Work<T>>> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Drops the future, and returns the waker of its call.
    fn undo(&self) -> Option<Waker> {
        let work = self.work().take()?;
        drop(work.future);
        Some(work.waker)
    }
}

/// Undoes the cancelled take with this number when it has waited long enough.
async fn expire<T>(shared: Weak<Shared<T>>, runtime: Runtime, number: u64) {
    let deadline = runtime.now() + KEEP_TIME;
    loop {
        runtime.sleep(KEEP_TIME_BESIDE_CALLS).await;
        let Some(shared) = shared.upgrade() else { return };

        let mut state = shared.state();
        if runtime.now() >= deadline || !state.running.is_empty() {
            let index = state.cancelled.iter().position(|kept| kept.take.number == number);
            let expired = index.map(|index| state.cancelled.remove(index));
            drop(state);
            drop(expired);
            return;
        }
    }
}

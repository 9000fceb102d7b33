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
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use znode::__private::{ClientInternals, Mutex, StateListener, Undoing};
use znode::Client;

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
    client: &'a Client,
    take: Arc<Take<T>>,
}

/// Shows whether a take is claiming or removing an item. A timeout does not interrupt that.
#[derive(Clone, Default)]
pub(crate) struct Claiming(Arc<AtomicBool>);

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
    claiming: Claiming,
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
    /// Makes `close` wait while another thread undoes the take. It is the last field, so that the
    /// cleanups of the take begin before it ends.
    _undoing: Undoing,
}

impl<T: Send + 'static> PendingTakes<T> {
    /// Begins a take with the future that `work` returns.
    pub(crate) fn begin<'a>(
        &'a self,
        client: &'a Client,
        role: Role,
        work: impl FnOnce(Claiming) -> BoxFuture<'static, Taken<T>>,
    ) -> RunningTake<'a, T> {
        let claiming = Claiming::default();
        let future = work(claiming.clone());
        let work = Work { future, waker: Waker::noop().clone() };

        let mut state = self.0.0.lock();
        if state.client.is_none() {
            state.client = Some(client.for_background());
            client.on_state_change(&self.0);
        }
        state.newest_number += 1;
        let number = state.newest_number;
        let take = Arc::new(Take { number, role, claiming, work: Mutex::new(Some(work)) });
        state.running.insert(number, Arc::clone(&take));
        RunningTake { takes: self, client, take }
    }

    /// Continues the take of a cancelled call, if there is one.
    pub(super) fn resume<'a>(&'a self, client: &'a Client) -> Option<RunningTake<'a, T>> {
        let mut state = self.0.0.lock();
        // An item comes first. Otherwise the oldest take continues, because it may have the search
        // for which the others wait. Surplus ones expire.
        let rank = |kept: &CancelledTake<T>| (!kept.take.claiming.is_set(), kept.take.number);
        let (first, _) = state.cancelled.iter().enumerate().min_by_key(|(_, kept)| rank(kept))?;
        let cancelled = state.cancelled.remove(first);

        let take = Arc::clone(&cancelled.take);
        state.running.insert(take.number, Arc::clone(&take));
        drop(state);
        Some(RunningTake { takes: self, client, take })
    }

    /// Returns whether there is an unfinished take.
    pub(super) fn has_any(&self) -> bool {
        let state = self.0.0.lock();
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
        let mut slot = self.take.work.lock();
        // Taken out for the poll, so that no call continues a future that has panicked.
        let Some(mut work) = slot.take() else { return Poll::Ready(None) };

        let polled = work.future.as_mut().poll(cx);
        if polled.is_pending() {
            work.waker.clone_from(cx.waker());
            *slot = Some(work);
        }
        polled.map(Some)
    }

    /// Ends the take, instead of leaving it to the next call.
    pub(super) fn give_up(self) {
        drop(self.take.undo());
    }
}

impl<T: Send + 'static> Drop for RunningTake<'_, T> {
    fn drop(&mut self) {
        let is_unfinished = self.take.work.lock().is_some();
        let number = self.take.number;
        let mut state = self.takes.0.0.lock();
        state.running.remove(&number);

        if is_unfinished {
            let runtime = self.client.runtime();
            // The task begins under the lock, so that it finds the take.
            let expiry = expire(Arc::downgrade(&self.takes.0), runtime.clone(), number);
            state.cancelled.push(CancelledTake {
                take: Arc::clone(&self.take),
                _expiry: runtime.spawn_owned(expiry),
                _undoing: self.client.begin_undo(),
            });
        }
    }
}

impl Claiming {
    /// Runs the claim or the removal of an item.
    pub(crate) async fn during<F: Future>(&self, claim: F) -> F::Output {
        self.0.store(true, Ordering::Relaxed);
        let output = claim.await;
        self.0.store(false, Ordering::Relaxed);
        output
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

impl<T> Shared<T> {
    /// Undoes all takes. A running one may belong to a stream that is never polled again.
    fn undo_all(&self) {
        let mut state = self.0.lock();
        // `close` on another thread must wait for what this thread is about to undo.
        let _undoing = state.client.as_ref().map(Client::begin_undo);
        let cancelled = std::mem::take(&mut state.cancelled);
        let running: Vec<_> = state.running.values().cloned().collect();

        // Dropping a future wakes other calls, which can run any code. So the lock ends first.
        drop(state);
        cancelled.into_iter().for_each(CancelledTake::undo);
        let callers: Vec<_> = running.iter().filter_map(|take| take.undo()).collect();
        callers.into_iter().for_each(Waker::wake);
    }
}

impl<T: Send + 'static> StateListener for Shared<T> {
    fn state_changed(&self) {
        let is_closing = self.0.lock().client.as_ref().is_some_and(Client::is_closing);
        if is_closing {
            self.undo_all();
        }
    }

    fn detaching(&self) {
        self.undo_all();
    }
}

impl<T> CancelledTake<T> {
    /// Drops the future now, although the call that was cancelled may still refer to the take.
    fn undo(self) {
        drop(self.take.undo());
    }
}

impl<T> Take<T> {
    /// Drops the future, and returns the waker of its call.
    fn undo(&self) -> Option<Waker> {
        let work = self.work.lock().take()?;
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

        let mut state = shared.0.lock();
        if runtime.now() >= deadline || !state.running.is_empty() {
            let index = state.cancelled.iter().position(|kept| kept.take.number == number);
            let expired = index.map(|index| state.cancelled.remove(index));
            drop(state);
            expired.into_iter().for_each(CancelledTake::undo);
            return;
        }
    }
}

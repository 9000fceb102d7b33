//! `Shared`: the state that the task of a cache shares with the handles. It contains the copies of
//! the nodes, the watch that keeps them up to date, and the readers of their changes.

use std::future::poll_fn;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::Notify;
use znode::__private::{ClientInternals, add_listener};
use znode::{PersistentWatcher, WatchUpdate};

use super::changes::{CacheChange, CacheChanges, Subscriber};
use super::mirror::{Cause, Connection, Interruption, Mirror, Reach};
use super::session::Session;
use crate::error::RecipeError;
use crate::support::observed::Observed;
use crate::support::telemetry::Freshness;

/// The state of a cache that its task shares with the handles.
#[derive(Debug)]
pub(super) struct Shared {
    /// Whether the cache continues in later sessions.
    pub(super) is_supervised: bool,
    pub(super) path: String,
    pub(super) reach: Arc<Reach>,
    pub(super) nodes_max: usize,
    pub(super) jitter: Duration,
    state: Observed<SharedState>,
    /// Notified when a handle wants the task to send a probe, whose reply shows how recent the
    /// copies are.
    pub(super) probe_requested: Notify,
}

/// The copies of the nodes, and everything that must change together with them.
#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) mirror: Mirror,
    pub(super) subscribers: Vec<Subscriber>,
    pub(super) failure: Option<RecipeError>,
    /// The session in which the cache follows its nodes. Between two sessions, this is the previous
    /// one.
    pub(super) session: Session,
    /// The watch on the nodes, if there is one. It is read under the same lock as the copies, so
    /// that no reader sees copies without the events that the watch has already yielded.
    watcher: Option<PersistentWatcher>,
    /// Wakes the task after a reader has processed events that cause work for the task.
    task_waker: Option<Waker>,
    pending_work: PendingWork,
    freshness: Freshness,
    /// The connection on which the copies are current, as `freshness` knows it.
    complete_on: Option<Connection>,
}

/// What the task of a cache has to do after events of its watch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PendingWork {
    /// The watch has yielded an update, or has to be set.
    has_work: bool,
    /// The watch was not set yet, or does not exist any more.
    pub(super) needs_watch: bool,
    /// The connection was down, so events may be missing.
    pub(super) has_gap: bool,
    /// Events were dropped although the connection was never down.
    pub(super) is_lagging: bool,
}

impl PendingWork {
    const NEEDS_WATCH: Self =
        Self { has_work: true, needs_watch: true, has_gap: false, is_lagging: false };
}

impl Shared {
    pub(super) fn new(
        session: Session,
        is_supervised: bool,
        path: String,
        reach: Reach,
        nodes_max: usize,
        jitter: Duration,
    ) -> Self {
        let reach = Arc::new(reach);
        let messages = ["the cache is no longer current", "the cache is current again"];
        let state = SharedState {
            freshness: Freshness::new(&session.client, &path, messages),
            mirror: Mirror::new(Arc::clone(&reach)),
            subscribers: Vec::new(),
            failure: None,
            session,
            watcher: None,
            task_waker: None,
            pending_work: PendingWork::NEEDS_WATCH,
            complete_on: None,
        };

        Self {
            is_supervised,
            path,
            reach,
            nodes_max,
            jitter,
            state: Observed::new(state),
            probe_requested: Notify::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SharedState> {
        self.state.lock()
    }

    /// Changes the state of the cache, and wakes all readers that wait for a change.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SharedState) -> T) -> T {
        self.state.change(change)
    }

    /// Waits until `check` returns `Some` for the state of the cache. Calls it now and after each
    /// change.
    ///
    /// # Errors
    /// The reason why the cache has ended.
    pub(super) async fn until<T>(
        &self,
        check: impl Fn(&SharedState) -> Option<T>,
    ) -> Result<T, RecipeError> {
        self.state
            .until(|state| match check(state) {
                Some(value) => Some(Ok(value)),
                None => state.failure.clone().map(Err),
            })
            .await
    }

    /// Waits until the watch has yielded events, processes them, and returns the work that they
    /// cause. Only the task of the cache calls this.
    pub(super) async fn pending_work(&self) -> PendingWork {
        poll_fn(|cx| {
            let pending_work = self.change_and_notify_on_work(|state| {
                state.task_waker = Some(cx.waker().clone());
                state.process_events();
                std::mem::take(&mut state.pending_work)
            });
            if pending_work.has_work { Poll::Ready(pending_work) } else { Poll::Pending }
        })
        .await
    }

    /// Processes all events that the watch has yielded. [`pending_work`](Self::pending_work) then
    /// returns the resulting work.
    pub(super) fn process_events(&self) {
        self.change_and_notify_on_work(|state| {
            state.process_events();
            state.pending_work
        });
    }

    /// Stores a new watch on the nodes. Returns `true` if the caller has to delay the reads,
    /// because many caches begin a new session at the same time. Otherwise queues the reads now.
    pub(super) fn set_watcher(&self, watcher: PersistentWatcher) -> bool {
        self.change(|state| {
            state.watcher = Some(watcher);
            let generation = state.session.generation;
            let is_resumed = state.step(|mirror, out| mirror.record_watch(generation, out));
            if !is_resumed {
                state.mirror.reread_stale();
            }
            is_resumed
        })
    }

    /// Stops following the nodes because of an error, and returns how the cache continues. A
    /// supervised cache may follow them again later.
    pub(super) fn interrupt(&self, error: &RecipeError) -> Interruption {
        let (interruption, watcher) = self.change(|state| {
            state.process_events();
            state.pending_work = PendingWork::NEEDS_WATCH;

            let last_zxid = state.session.client.last_zxid();
            let cause = Cause::of(error);
            let random = state.session.client.random();
            let interruption =
                state.step(|mirror, out| mirror.interrupt(cause, error, last_zxid, random, out));
            (interruption, state.watcher.take())
        });
        // Dropping the watcher removes the watch, which does not need the lock.
        drop(watcher);
        interruption
    }

    /// Reports that the copies are no longer followed, although the application may still read
    /// them.
    pub(super) fn report_end(&self) {
        self.lock().freshness.confirm(None);
    }

    /// Ends the streams of all readers, without an error.
    pub(super) fn close(&self) {
        self.change(|state| state.subscribers.clear());
    }

    /// Ends the cache with this error. If the cache has already ended, the first error is kept.
    pub(super) fn end(&self, error: RecipeError) {
        let watcher = self.change(|state| {
            for subscriber in state.subscribers.drain(..) {
                subscriber.end_with(Err(error.clone()));
            }
            state.failure.get_or_insert(error);
            state.watcher.take()
        });
        // Dropping the watcher removes the watch, which does not need the lock.
        drop(watcher);
    }

    /// Returns an error if a path is invalid, or does not belong to the cache.
    pub(super) fn check_path(&self, path: &str) -> Result<(), RecipeError> {
        znode::path::validate(path).map_err(RecipeError::invalid_path)?;
        if !self.reach.contains(path) {
            let reach = &self.reach;
            let message = format!("the path is not in this cache; the cache covers only {reach}");
            return Err(RecipeError::invalid_argument(path, message));
        }
        Ok(())
    }

    /// Changes the state. Wakes the waiting readers only if `change` returns work for the task.
    fn change_and_notify_on_work(
        &self,
        change: impl FnOnce(&mut SharedState) -> PendingWork,
    ) -> PendingWork {
        let mut pending_work = PendingWork::default();
        self.state.change_if(|state| {
            pending_work = change(state);
            pending_work.has_work
        });
        pending_work
    }
}

impl SharedState {
    /// Returns a stream of all later changes, or of the error that has ended the cache.
    pub(super) fn subscribe(&mut self) -> CacheChanges {
        let (subscriber, changes) = CacheChanges::new();
        match &self.failure {
            Some(failure) => subscriber.end_with(Err(failure.clone())),
            None => add_listener(&mut self.subscribers, subscriber, Subscriber::is_closed),
        }
        changes
    }

    /// Passes an input to the mirror, and reports the resulting changes to all readers.
    pub(super) fn step<T>(
        &mut self,
        apply: impl FnOnce(&mut Mirror, &mut Vec<CacheChange>) -> T,
    ) -> T {
        let mut out = Vec::new();
        let result = apply(&mut self.mirror, &mut out);

        for change in &out {
            // A subscriber whose stream was dropped is removed.
            self.subscribers.retain(|subscriber| subscriber.send(Ok(change.clone())));
        }
        self.report_freshness();
        result
    }

    /// Processes all events that the watch has yielded. Then returns the current connection, if the
    /// server has replied on it recently. Handles call this, and it wakes the task if the events
    /// cause work for it.
    pub(super) fn live_connection(&mut self) -> Option<Connection> {
        // The connection is read before the events: if the client reconnects between the two, the
        // gap in the events shows that the copy may be out of date.
        let connection = self.session.live_connection();
        self.process_events();

        if self.pending_work.has_work
            && let Some(waker) = &self.task_waker
        {
            waker.wake_by_ref();
        }
        connection
    }

    /// Reports whether the copies are current, if that has changed.
    fn report_freshness(&mut self) {
        let complete_on = self.mirror.complete_on();
        if complete_on == self.complete_on {
            return;
        }

        self.complete_on = complete_on;
        match complete_on {
            Some(connection) => self.freshness.confirm_in(&self.session.client, connection.state),
            None => self.freshness.confirm(None),
        }
    }

    /// Passes all updates that the watch has yielded to the mirror, and records the resulting work.
    fn process_events(&mut self) {
        // Without the waker of the task, the next event would not wake the task.
        let Some(waker) = self.task_waker.clone() else { return };
        let mut cx = Context::from_waker(&waker);

        while let Some(watcher) = &mut self.watcher
            && let Poll::Ready(update) = watcher.poll_next_unpin(&mut cx)
        {
            self.pending_work.has_work = true;
            match update {
                Some(WatchUpdate::Event(event)) => {
                    self.step(|mirror, out| mirror.handle_event(&event, out));
                }
                Some(WatchUpdate::Gap) => {
                    self.mirror.invalidate();
                    self.pending_work.has_gap = true;
                }
                Some(WatchUpdate::Lagged(_)) => {
                    self.mirror.invalidate();
                    self.pending_work.is_lagging = true;
                }
                // The watch was removed, the server does not know it, or the session has ended. The
                // next request shows which of these has happened.
                Some(_) | None => {
                    self.mirror.invalidate();
                    self.watcher = None;
                    self.pending_work.needs_watch = true;
                }
            }
        }

        self.report_freshness();
    }
}

//! `Shared`: the state that the task of a cache shares with the handles. It contains the copies of
//! the nodes, the watch that keeps them up to date, and the readers of their changes.

use std::future::poll_fn;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::Notify;
use znode::{PersistentWatcher, WatchUpdate};

use super::changes::{CacheChange, Subscriber};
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
    copied: Observed<SharedState>,
    /// Notified when a handle wants the task to send a request, which shows the present state of
    /// the server.
    pub(super) asked: Notify,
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
    task: Option<Waker>,
    pending_work: PendingWork,
    freshness: Freshness,
    /// The connection on which the copies are current, as `freshness` knows it.
    followed_on: Option<Connection>,
}

/// What the task of a cache has to do after events of its watch.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PendingWork {
    is_any: bool,
    /// The watch does not exist any more.
    pub(super) is_unwatched: bool,
    /// The connection was down, so events may be missing.
    pub(super) is_gap: bool,
    /// Events were dropped although the connection was never down.
    pub(super) is_lagging: bool,
}

impl PendingWork {
    const UNWATCHED: Self =
        Self { is_any: true, is_unwatched: true, is_gap: false, is_lagging: false };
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
        let copied = SharedState {
            freshness: Freshness::new(&session.client, &path, messages),
            mirror: Mirror::new(Arc::clone(&reach)),
            subscribers: Vec::new(),
            failure: None,
            session,
            watcher: None,
            task: None,
            pending_work: PendingWork::UNWATCHED,
            followed_on: None,
        };
        let (copied, asked) = (Observed::new(copied), Notify::new());
        Self { is_supervised, path, reach, nodes_max, jitter, copied, asked }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SharedState> {
        self.copied.lock()
    }

    /// Changes the state of the cache, and wakes all readers that wait for a change.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SharedState) -> T) -> T {
        self.copied.change(change)
    }

    /// Waits until `look` returns something for the state of the cache. Calls it now and after each
    /// change.
    ///
    /// # Errors
    /// The reason why the cache has ended.
    pub(super) async fn until<T>(
        &self,
        look: impl Fn(&SharedState) -> Option<T>,
    ) -> Result<T, RecipeError> {
        let look = |copied: &mut SharedState| {
            let failed = || copied.failure.clone().map(Err);
            look(copied).map(Ok).or_else(failed)
        };
        self.copied.until(look).await
    }

    /// Waits until the watch has yielded events, processes them, and returns the work that they
    /// cause. Only the task of the cache calls this.
    pub(super) async fn pending_work(&self) -> PendingWork {
        poll_fn(|cx| {
            let pending_work = self.change_if_any(|copied| {
                copied.task = Some(cx.waker().clone());
                copied.process_events();
                std::mem::take(&mut copied.pending_work)
            });
            if pending_work.is_any { Poll::Ready(pending_work) } else { Poll::Pending }
        })
        .await
    }

    /// Processes all events that the watch has yielded. [`pending_work`](Self::pending_work) then returns the work
    /// that they cause.
    pub(super) fn process_events(&self) {
        self.change_if_any(|copied| {
            copied.process_events();
            copied.pending_work
        });
    }

    /// Records that the nodes are watched by a new watch. Returns `true` if the caller has to pause
    /// before it reads the nodes, because many caches begin a new session at the same time.
    /// Otherwise queues the reads now.
    pub(super) fn watched(&self, watcher: PersistentWatcher) -> bool {
        self.change(|copied| {
            copied.watcher = Some(watcher);
            let session = copied.session.generation;
            let is_resumed = copied.step(|mirror, out| mirror.watched_in(session, out));
            if !is_resumed {
                copied.mirror.reread_stale();
            }
            is_resumed
        })
    }

    /// Stops following the nodes because of an error, and returns how the cache continues. A
    /// supervised cache may follow them again later.
    pub(super) fn interrupt(&self, error: &RecipeError) -> Interruption {
        let (interruption, watcher) = self.change(|copied| {
            copied.process_events();
            copied.pending_work = PendingWork::UNWATCHED;
            let seen = copied.session.client.last_zxid();
            let (cause, random) = (Cause::of(error), copied.session.client.random());
            let interruption =
                copied.step(|mirror, out| mirror.interrupt(cause, error, seen, random, out));
            (interruption, copied.watcher.take())
        });
        drop(watcher);
        interruption
    }

    /// Reports that the copies are no longer followed, although the program may still read them.
    pub(super) fn report_end(&self) {
        self.lock().freshness.confirm(None);
    }

    /// Ends the streams of all readers, without an error.
    pub(super) fn close(&self) {
        self.change(|copied| copied.subscribers.clear());
    }

    /// Ends the cache with this error. If the cache has already ended, the first error is kept.
    pub(super) fn end(&self, error: RecipeError) {
        let watcher = self.change(|copied| {
            for subscriber in copied.subscribers.drain(..) {
                subscriber.end_with(Err(error.clone()));
            }
            copied.failure.get_or_insert(error);
            copied.watcher.take()
        });
        drop(watcher);
    }

    /// Returns an error if a path is invalid, or does not belong to the cache.
    pub(super) fn check(&self, path: &str) -> Result<(), RecipeError> {
        znode::path::validate(path).map_err(RecipeError::invalid_path)?;
        if !self.reach.holds(path) {
            let reach = &self.reach;
            let what = format!("the path is not in this cache; the cache covers only {reach}");
            return Err(RecipeError::invalid_argument(path, what));
        }
        Ok(())
    }

    fn change_if_any(&self, change: impl FnOnce(&mut SharedState) -> PendingWork) -> PendingWork {
        let mut pending_work = PendingWork::default();
        self.copied.change_if(|copied| {
            pending_work = change(copied);
            pending_work.is_any
        });
        pending_work
    }
}

impl SharedState {
    /// Passes something to the mirror, and reports the resulting changes to all readers.
    pub(super) fn step<T>(
        &mut self,
        take: impl FnOnce(&mut Mirror, &mut Vec<CacheChange>) -> T,
    ) -> T {
        let mut out = Vec::new();
        let taken = take(&mut self.mirror, &mut out);
        for change in &out {
            self.subscribers.retain(|subscriber| subscriber.send(Ok(change.clone())));
        }
        self.report_freshness();
        taken
    }

    /// Processes all events that the watch has yielded. Then returns the present connection, if the
    /// server has answered on it recently. Handles call this, and it wakes the task if the events
    /// cause work for it.
    pub(super) fn live_connection(&mut self) -> Option<Connection> {
        // The connection is read before the events: if the client reconnects between the two, the
        // gap in the events shows that the copy may be out of date.
        let connection = self.session.live_connection();
        self.process_events();
        if let Some(task) = self.task.as_ref().filter(|_| self.pending_work.is_any) {
            task.wake_by_ref();
        }
        connection
    }

    /// Reports whether the copies are current, if that has changed.
    fn report_freshness(&mut self) {
        let followed_on = self.mirror.followed_on();
        if std::mem::replace(&mut self.followed_on, followed_on) != followed_on {
            match followed_on {
                Some(on) => self.freshness.confirm_in(&self.session.client, on.state),
                None => self.freshness.confirm(None),
            }
        }
    }

    fn process_events(&mut self) {
        // Without the waker of the task, the next event would not wake the task.
        let Some(task) = self.task.clone() else { return };
        let mut cx = Context::from_waker(&task);
        while let Some(watcher) = &mut self.watcher
            && let Poll::Ready(update) = watcher.poll_next_unpin(&mut cx)
        {
            self.pending_work.is_any = true;
            match update {
                Some(WatchUpdate::Event(event)) => {
                    self.step(|mirror, out| mirror.event(&event, out));
                }
                Some(WatchUpdate::Gap) => {
                    self.mirror.invalidate();
                    self.pending_work.is_gap = true;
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
                    self.pending_work.is_unwatched = true;
                }
            }
        }
        self.report_freshness();
    }
}

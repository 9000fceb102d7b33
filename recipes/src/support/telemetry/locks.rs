//! Reports waits for locks, lost locks, and the terms of leaders.

use std::pin::Pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::time::Instant;
use znode::__private::{ClientInternals, Counted, Metric, Mutex, PATHS_MAX, path_label};
use znode::{Client, Zxid};

use super::log_limited;
use super::stuck::{LockKey, Streaks};
use crate::error::{LockError, LostReason};

const WAITERS: Metric = Metric::gauge("znode_lock_waiters", "Calls that wait for a lock.");
// Samples of `WAITERS` cannot tell one long wait from short ones that coincide with the scrapes.
const LONG_WAITERS: Metric =
    Metric::gauge("znode_lock_long_waiters", "Requests that have waited for over a minute.");
const WAIT: Metric = Metric::histogram(
    "znode_lock_wait_seconds",
    "Waits for locks that have ended, with or without the lock.",
);
// Calls with a timeout never become long waiters, and `WAIT` mixes them with those of other locks.
const STUCK_WAITS: Metric = Metric::counter(
    "znode_lock_stuck_waits_total",
    "Calls that gave up on a lock that their session has tried to get for over a minute.",
);
const LOST: Metric =
    Metric::counter("znode_locks_lost_total", "Locks that were lost before their release.");
const LEADER: Metric = Metric::gauge("znode_leader", "1 while this process leads the election.");
const TERMS: Metric =
    Metric::counter("znode_leader_terms_total", "How often this process has become the leader.");

/// The wait after which a request for a lock is logged.
const LONG_WAIT: Duration = Duration::from_mins(1);

/// The losses that count. The application itself has closed or released the other locks.
const REASONS: [(LostReason, &str); 4] = [
    (LostReason::SessionExpired, "session_expired"),
    (LostReason::AuthFailed, "auth_failed"),
    (LostReason::Overdue, "overdue"),
    (LostReason::Deleted, "deleted"),
];

/// The recipe to which a lock belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LockKind {
    Mutex,
    ReadWrite,
    Semaphore,
    Partition,
    Election,
    /// The lock of a periodic job. It is no election, because nobody holds it between two periods.
    Job,
    /// Has no metrics, because the call that it serves has them: the mutex of a semaphore.
    Inner,
}

/// What a call asks for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockRequest<'a> {
    pub(crate) kind: LockKind,
    pub(crate) path: &'a str,
    pub(crate) is_shared: bool,
    pub(crate) may_wait: bool,
}

/// Counts a call as a waiter until it is dropped, and then records how long it has waited and
/// whether it has given up.
pub(crate) struct AcquireMetrics<'a> {
    client: &'a Client,
    request: LockRequest<'a>,
    began: Instant,
    outcome: WaitOutcome,
    _waiter: Option<Counted>,
}

#[derive(Clone, Copy)]
enum WaitOutcome {
    Granted,
    /// The timeout has passed, or the caller has dropped the call.
    GaveUp,
    /// An error says nothing about the lock's holder.
    Failed,
}

/// Logs a wait once it is long, and counts it from then until this value is dropped.
pub(crate) struct SlowAcquireWarning {
    kind: LockKind,
    /// When the wait becomes long, unless that has happened or never will.
    long_at: Option<Instant>,
    _waiter: Option<Counted>,
}

/// A held lock, for the report of its end.
#[derive(Debug)]
pub(crate) struct Holding {
    kind: LockKind,
    /// Boxed, because most guards belong to no election.
    term: Option<Box<Term>>,
}

/// A leadership.
#[derive(Debug)]
struct Term {
    client: Client,
    path: Arc<str>,
    epoch: Zxid,
    began: Instant,
    _leader: Option<Counted>,
}

pub(super) fn declare() {
    use LockKind::{Election, Job, Mutex, Partition, ReadWrite, Semaphore};

    for kind in [Mutex, ReadWrite, Semaphore, Partition, Election, Job] {
        for (_, reason) in REASONS {
            LOST.declare(&[("kind", kind.label()), ("reason", reason)]);
        }
        if kind.has_waiters() {
            for metric in [WAITERS, LONG_WAITERS, WAIT, STUCK_WAITS] {
                metric.declare(&[("kind", kind.label())]);
            }
        }
    }
}

impl LockKind {
    /// Counts a lock that has ended for this reason, if that is a loss.
    pub(crate) fn count_loss(self, reason: LostReason) {
        if self == Self::Inner {
            return;
        }
        if let Some((_, label)) = REASONS.iter().find(|(counted, _)| *counted == reason) {
            LOST.add(&[("kind", self.label()), ("reason", label)], 1);
        }
    }

    /// Returns whether waits are reported. The followers of an election wait for months, and the
    /// instances of a job for as long as a healthy attempt takes.
    fn has_waiters(self) -> bool {
        !matches!(self, Self::Election | Self::Job | Self::Inner)
    }

    fn label(self) -> &'static str {
        match self {
            Self::Mutex => "mutex",
            Self::ReadWrite => "read_write",
            Self::Semaphore => "semaphore",
            Self::Partition => "partition",
            Self::Election => "election",
            Self::Job => "job",
            Self::Inner => "inner",
        }
    }
}

impl<'a> AcquireMetrics<'a> {
    /// Reports a request for a lock. Returns `None` if its end needs no report.
    pub(crate) fn begin(client: &'a Client, request: LockRequest<'a>) -> Option<Self> {
        let LockRequest { kind, path, may_wait, .. } = request;
        if !Metric::IS_ENABLED {
            return None;
        }

        super::declare(client);
        // A follower shows 0 for its election, and not a missing series.
        if kind == LockKind::Election
            && let Some(path) = path_label_of(client, path)
        {
            LEADER.declare(&[("path", path)]);
            TERMS.declare(&[("path", path)]);
        }
        if !kind.has_waiters() {
            return None;
        }

        let waiter =
            if may_wait { Some(WAITERS.count_one(&[("kind", kind.label())])) } else { None };
        let began = client.runtime().now();
        Some(Self { client, request, began, outcome: WaitOutcome::GaveUp, _waiter: waiter })
    }

    /// Records the result of the request. Without one, the caller has dropped it.
    pub(crate) fn set_result<T>(&mut self, result: &Result<Option<T>, LockError>) {
        self.outcome = match result {
            Ok(Some(_)) => WaitOutcome::Granted,
            Ok(None) => WaitOutcome::GaveUp,
            Err(_) => WaitOutcome::Failed,
        };
    }

    /// Adds the outcome to those of the session's earlier calls. Returns whether the lock is stuck.
    fn record_outcome(&self, now: Instant) -> bool {
        let streaks = self.client.session_local::<Mutex<Streaks>>();
        let mut streaks = streaks.lock();
        match self.outcome {
            // The key is an allocation, which most grants do not need.
            WaitOutcome::Granted if !streaks.is_empty() => {
                streaks.granted(&self.key());
                false
            }
            WaitOutcome::GaveUp if self.request.may_wait => {
                streaks.gave_up(self.key(), self.began, now)
            }
            _ => false,
        }
    }

    fn key(&self) -> LockKey {
        let path = znode::path::join(self.client.chroot().as_str(), self.request.path);
        LockKey { path, is_shared: self.request.is_shared }
    }
}

impl Drop for AcquireMetrics<'_> {
    fn drop(&mut self) {
        let labels = [("kind", self.request.kind.label())];
        let now = self.client.runtime().now();
        if self.request.may_wait {
            WAIT.record(&labels, now.saturating_duration_since(self.began));
        }
        if self.record_outcome(now) {
            STUCK_WAITS.add(&labels, 1);
        }
    }
}

impl SlowAcquireWarning {
    pub(crate) fn new(kind: LockKind, began: Instant) -> Self {
        Self { kind, long_at: kind.has_waiters().then(|| began + LONG_WAIT), _waiter: None }
    }

    /// Awaits a part of the wait for the lock at `path`, during which another node blocks it.
    /// `ahead` returns the path of that node.
    ///
    /// # Cancel safety
    /// As `wait`.
    pub(crate) async fn during<F: Future>(
        &mut self,
        client: &Client,
        path: &str,
        ahead: impl FnOnce() -> String,
        mut wait: Pin<&mut F>,
    ) -> F::Output {
        if let Some(long_at) = self.long_at {
            if let Ok(output) = client.runtime().timeout_at(long_at, wait.as_mut()).await {
                return output;
            }

            self.long_at = None;
            self._waiter = Some(LONG_WAITERS.count_one(&[("kind", self.kind.label())]));
            let ahead = ahead();
            log_limited!(warn, client, "still waiting for a lock after a minute", path, ahead);
        }
        wait.await
    }
}

impl Holding {
    /// Reports that the client has got the lock at `path`, with this fencing token.
    pub(crate) fn begin(client: &Client, kind: LockKind, path: &Arc<str>, token: Zxid) -> Self {
        let term = (kind == LockKind::Election).then(|| Box::new(Term::begin(client, path, token)));
        Self { kind, term }
    }

    /// Reports that the lock is lost or released.
    pub(crate) fn end(self, reason: LostReason) {
        self.kind.count_loss(reason);
        if let Some(Term { client, path, epoch, began, .. }) = self.term.as_deref() {
            let duration = client.runtime().now().saturating_duration_since(*began);
            let message = "this client no longer leads";
            log_limited!(info, client, message, path, %epoch, %reason, ?duration);
        }
    }
}

impl Term {
    fn begin(client: &Client, path: &Arc<str>, epoch: Zxid) -> Self {
        log_limited!(info, client, "this client leads", path, %epoch);

        let mut leader = None;
        if let Some(label) = path_label_of(client, path) {
            TERMS.add(&[("path", label)], 1);
            leader = Some(LEADER.count_one(&[("path", label)]));
        }

        Self {
            client: client.for_background(),
            path: Arc::clone(path),
            epoch,
            began: client.runtime().now(),
            _leader: leader,
        }
    }
}

/// Returns the label of an election or a job: its path on the server, which is the same with any
/// chroot.
pub(super) fn path_label_of(client: &Client, path: &str) -> Option<&'static str> {
    static WARNING: Once = Once::new();

    if !Metric::IS_ENABLED || znode::path::validate(path).is_err() {
        return None;
    }

    let label = path_label(&znode::path::join(client.chroot().as_str(), path));
    if label.is_none() {
        let message = "this process has too many elections and jobs; further ones have no metrics";
        WARNING.call_once(|| tracing::warn!(path, elections_max = PATHS_MAX, "{message}"));
    }
    label
}

//! How long a request for a lock waits, and when it gives up.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::LockError;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::runtime::Runtime;

/// How long a timed request may take beyond its limit, for the round trips of its own grant.
const GRANT_MAX: Duration = Duration::from_secs(1);

/// The most lists that a request reads after its wait is over.
const LAST_LISTS_MAX: u64 = 8;

/// How long a request with [`Wait::WhileItMoves`] waits for each change in the queue. A client
/// holds the mutex of a semaphore for a few round trips, so this is long enough for a busy server,
/// and short for a caller who does not want to wait.
const TURN_MAX: Duration = Duration::from_secs(1);

/// How long a request for a lock waits in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Waits until the lock is acquired.
    UntilAcquired,
    /// Waits until the lock is acquired. Reads the queue again after each interval, to report the
    /// position in it.
    Polling(Duration),
    /// Waits for other clients until this time.
    Until(Instant),
    /// Does not wait: the lock is acquired at once or not at all.
    Never,
    /// Waits only if at most `ahead_max` requests are ahead, and only as long as they leave the
    /// queue one after the other.
    WhileItMoves { ahead_max: usize },
}

impl Wait {
    /// Returns whether a request at this position in the queue gives up. `stuck` is the position at
    /// which it has waited for [`TURN_MAX`] without any progress.
    pub(super) fn gives_up(self, position: usize, stuck: Option<usize>, runtime: &Runtime) -> bool {
        match self {
            Self::WhileItMoves { ahead_max } => position > ahead_max || Some(position) == stuck,
            _ => self.is_over(runtime),
        }
    }

    /// Returns whether the request may not wait for other clients any more.
    pub(super) fn is_over(self, runtime: &Runtime) -> bool {
        self == Self::Never || matches!(self, Self::Until(end) if runtime.now() >= end)
    }

    /// Waits until the time limit has passed, or forever if there is none.
    pub(super) async fn limit(self, runtime: &Runtime) {
        match self {
            Self::Until(end) => runtime.sleep_until(end).await,
            _ => pending().await,
        }
    }

    /// Returns the time after which the queue is read again, even if the node ahead has not
    /// changed.
    pub(super) fn interval(self, runtime: &Runtime) -> Option<Duration> {
        match self {
            Self::Polling(interval) => Some(interval),
            Self::Until(end) => Some(end.saturating_duration_since(runtime.now())),
            Self::WhileItMoves { .. } => Some(TURN_MAX),
            Self::UntilAcquired | Self::Never => None,
        }
    }
}

/// Decides when a request whose wait is over leaves the queue.
///
/// The nodes ahead may all belong to requests that have given up, and whose deletions are on their
/// way. If each request gave up because of such nodes, a free lock would never be granted. Such a
/// node is deleted within a round trip. So a request leaves when the same node was the first one in
/// two successive lists: that node has the lock.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// The first node of the previous list.
    first: Option<String>,
    is_first_unchanged: bool,
    lists_left: Option<u64>,
}

impl Departure {
    /// Records the first node of a new list.
    pub(super) fn listed(&mut self, first: &str) {
        self.is_first_unchanged = self.first.as_deref() == Some(first);
        self.first = Some(first.to_owned());
    }

    /// Returns whether the request leaves now, instead of reading another list. The number of lists
    /// has a random limit: with equal limits, no request would outlast those ahead of it.
    pub(super) fn is_due(&mut self, random: u64) -> bool {
        let left = self.lists_left.unwrap_or(1 + random % LAST_LISTS_MAX);
        self.lists_left = Some(left.saturating_sub(1));
        self.is_first_unchanged || left == 0
    }
}

/// Runs a request for a lock in the present session. A request that waits for other clients begins
/// again in each later session.
pub(super) async fn request<L: SessionState, T, F: Future<Output = Result<Option<T>, L::Error>>>(
    lock: &PerSession<L>,
    wait: Wait,
    acquire: impl Fn(Arc<L>, Wait) -> F,
) -> Result<Option<T>, L::Error> {
    let deadline = match wait {
        Wait::Never | Wait::WhileItMoves { .. } => {
            let current = lock.current().await?;
            return acquire(current, wait).await;
        }
        Wait::Until(end) => Some(end),
        Wait::UntilAcquired | Wait::Polling(_) => None,
    };
    Ok(lock.wait_until(deadline, |current| acquire(current, wait)).await?.flatten())
}

/// Returns the guard from the result of a request without a limit.
pub(super) fn granted<T>(acquired: Option<T>) -> T {
    acquired.expect("a wait without a limit ends with a guard or an error")
}

/// Runs a [`request`] that waits for other clients for at most `limit`.
pub(super) async fn within<L, T, F>(
    lock: &PerSession<L>,
    limit: Duration,
    acquire: impl Fn(Arc<L>, Wait) -> F,
) -> Result<T, LockError>
where
    L: SessionState<Error = LockError>,
    F: Future<Output = Result<Option<T>, LockError>>,
{
    let runtime = lock.settings().client().runtime();
    let total = limit.saturating_add(GRANT_MAX);
    let wait = match runtime.now().checked_add(total) {
        _ if limit.is_zero() => Wait::Never,
        Some(end) => Wait::Until(end - GRANT_MAX),
        None => Wait::UntilAcquired,
    };
    let acquired =
        runtime.timeout(total, request(lock, wait, acquire)).await.unwrap_or(Ok(None))?;
    acquired.ok_or_else(|| LockError::timeout(lock.settings().path(), limit))
}

/// Waits for a lock for at most `limit`. Returns `None` if it was not acquired by then. If the
/// limit is zero, tries `once` instead of `wait`.
pub(super) async fn dropped_after<T>(
    runtime: Runtime,
    limit: Duration,
    wait: impl Future<Output = Result<T, LockError>>,
    once: impl Future<Output = Result<Option<T>, LockError>>,
) -> Result<Option<T>, LockError> {
    if limit.is_zero() {
        return once.await;
    }
    runtime.timeout(limit, wait).await.ok().transpose()
}

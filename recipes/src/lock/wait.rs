//! How long a call waits for a lock, in one session or in several.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use znode::State;

use super::give_up::Patience;
use crate::error::LockError;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::runtime::Runtime;

/// How long a timed request may take beyond its limit, for the round trips of its own grant.
const GRANT_MAX: Duration = Duration::from_secs(1);

/// How long a request for a lock waits in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Waits until the lock is acquired.
    UntilAcquired,
    /// Waits for other clients until this time.
    Until(Instant),
    /// Does not wait: the lock is acquired at once or not at all.
    Never,
}

impl Wait {
    /// Returns the patience of a queue node that is created now.
    pub(super) fn patience(self, runtime: &Runtime) -> Patience {
        let total = match self {
            Self::UntilAcquired => None,
            Self::Until(end) => Some(end.saturating_duration_since(runtime.now())),
            Self::Never => Some(Duration::ZERO),
        };
        Patience { total, ..Patience::default() }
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
}

/// Runs a request for a lock in the present session. A request that waits for other clients begins
/// again in each later session.
pub(super) async fn request<L: SessionState, T, F: Future<Output = Result<Option<T>, L::Error>>>(
    lock: &PerSession<L>,
    wait: Wait,
    acquire: impl Fn(Arc<L>, Wait) -> F,
) -> Result<Option<T>, L::Error> {
    let deadline = match wait {
        Wait::Never => {
            let current = lock.current().await?;
            return acquire(current, wait).await;
        }
        Wait::Until(end) => Some(end),
        Wait::UntilAcquired => None,
    };
    Ok(lock.wait_until(deadline, |current| acquire(current, wait)).await?.flatten())
}

/// Returns the guard from the result of a request without a limit.
pub(crate) fn granted<T>(acquired: Option<T>) -> T {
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
    let has_ended = match runtime.timeout(total, request(lock, wait, acquire)).await {
        Ok(Ok(Some(acquired))) => return Ok(acquired),
        Ok(Err(error)) => return Err(error),
        Ok(Ok(None)) => true,
        Err(_) => false,
    };

    // A request can also end without asking the servers: between two sessions, or in a local queue.
    // So only a connected client knows that the lock was busy.
    let path = lock.settings().path();
    Err(match lock.sessions().client().state() {
        State::Connected if has_ended => LockError::timeout(path, limit),
        State::Connected => LockError::timeout_in_outage(path, limit, "the servers reply too late"),
        State::ConnectedReadOnly => {
            LockError::timeout_in_outage(path, limit, "the client's server is read-only")
        }
        _ => LockError::timeout_in_outage(path, limit, "the client is not connected"),
    })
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

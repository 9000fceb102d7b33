//! How long a call waits for a lock, in one session or in several.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use znode::__private::ClientInternals;
use znode::State;

use super::give_up::QueueLimits;
use crate::error::LockError;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::runtime::Runtime;

/// How long a request may take beyond its timeout, for the round trips of its own grant.
const EXTRA_TIME_MAX: Duration = Duration::from_secs(1);

/// How long a request for a lock waits for other clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// Waits until the lock is acquired.
    UntilAcquired,
    /// Waits until this deadline.
    Until(Instant),
    /// Does not wait: the lock is acquired at once or not at all.
    Never,
}

impl Wait {
    /// Returns the limits for a queue node that is created now.
    pub(crate) fn queue_limits(self, runtime: &Runtime) -> QueueLimits {
        let timeout = match self {
            Self::UntilAcquired => None,
            Self::Until(deadline) => Some(deadline.saturating_duration_since(runtime.now())),
            Self::Never => Some(Duration::ZERO),
        };
        QueueLimits { timeout, ..QueueLimits::default() }
    }

    /// Returns whether the request may not wait for other clients any more.
    pub(super) fn is_over(self, runtime: &Runtime) -> bool {
        match self {
            Self::UntilAcquired => false,
            Self::Until(deadline) => runtime.now() >= deadline,
            Self::Never => true,
        }
    }

    /// Waits until the deadline has passed, or forever if there is none.
    pub(super) async fn sleep_until_deadline(self, runtime: &Runtime) {
        match self {
            Self::Until(deadline) => runtime.sleep_until(deadline).await,
            Self::UntilAcquired | Self::Never => pending().await,
        }
    }
}

/// Returns the guard from the result of a request with [`Wait::UntilAcquired`].
pub(crate) fn granted<T>(acquired: Option<T>) -> T {
    acquired.expect("a wait without a limit ends with a guard or an error")
}

/// Runs `acquire` in the current session, and does not wait for other clients.
///
/// # Errors
/// `WouldBlock` if the lock is busy. It is created outside of the request's span and metrics, which
/// therefore show no failure. Also the errors of `acquire`.
pub(super) async fn acquire_if_free<L, T, F>(
    lock: &PerSession<L>,
    acquire: impl FnOnce(Arc<L>, Wait) -> F,
) -> Result<T, LockError>
where
    L: SessionState<Error = LockError>,
    F: Future<Output = Result<Option<T>, LockError>>,
{
    let current = lock.current().await?;
    let acquired = acquire(current, Wait::Never).await?;
    acquired.ok_or_else(|| LockError::would_block(lock.settings().path()))
}

/// Runs `acquire` in the current session. A request that may wait for other clients begins again in
/// each later session.
pub(super) async fn acquire_in_sessions<L, T, F>(
    lock: &PerSession<L>,
    wait: Wait,
    acquire: impl Fn(Arc<L>, Wait) -> F,
) -> Result<Option<T>, L::Error>
where
    L: SessionState,
    F: Future<Output = Result<Option<T>, L::Error>>,
{
    let deadline = match wait {
        Wait::Never => {
            let current = lock.current().await?;
            return acquire(current, wait).await;
        }
        Wait::Until(deadline) => Some(deadline),
        Wait::UntilAcquired => None,
    };

    // The deadline can pass between two sessions (the outer `None`), or in the queue.
    let acquired = lock.wait_until(deadline, |current| acquire(current, wait)).await?;
    Ok(acquired.flatten())
}

/// Runs `acquire` as [`acquire_in_sessions`] does, and waits for other clients for at most
/// `timeout`.
///
/// # Errors
/// `Timeout`, which says whether the lock was busy or the servers were unavailable. Also the errors
/// of `acquire`.
pub(super) async fn acquire_within<L, T, F>(
    lock: &PerSession<L>,
    timeout: Duration,
    acquire: impl Fn(Arc<L>, Wait) -> F,
) -> Result<T, LockError>
where
    L: SessionState<Error = LockError>,
    F: Future<Output = Result<Option<T>, LockError>>,
{
    let runtime = lock.settings().client().runtime();
    let hard_timeout = timeout.saturating_add(EXTRA_TIME_MAX);
    let wait = if timeout.is_zero() {
        Wait::Never
    } else if let Some(hard_deadline) = runtime.now().checked_add(hard_timeout) {
        Wait::Until(hard_deadline - EXTRA_TIME_MAX)
    } else {
        // The clock cannot represent the deadline.
        Wait::UntilAcquired
    };

    let result = runtime.timeout(hard_timeout, acquire_in_sessions(lock, wait, acquire)).await;
    let gave_up_in_time = match result {
        Ok(Ok(Some(acquired))) => return Ok(acquired),
        Ok(Err(error)) => return Err(error),
        Ok(Ok(None)) => true,
        Err(_elapsed) => false,
    };

    // A request can also end without asking the servers, for example between two sessions. So
    // only a connected client knows that the lock was busy.
    let path = lock.settings().path();
    let outage = match lock.sessions().client().state() {
        State::Connected if gave_up_in_time => return Err(LockError::timeout(path, timeout)),
        State::Connected => "the servers reply too late",
        State::ConnectedReadOnly => "the client's server is read-only",
        _ => "the client is not connected",
    };
    Err(LockError::timeout_in_outage(path, timeout, outage))
}

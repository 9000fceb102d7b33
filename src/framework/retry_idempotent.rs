//! Retries of idempotent operations until a server has answered.

use std::future::Future;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};

use crate::client::Client;
use crate::error::refusals::ErrorClass;
use crate::error::{Error, ErrorKind};
use crate::framework::retry::{Retries, RetryPolicy};

/// The shortest pause between two attempts. The client itself waits for a connection, so the pauses
/// matter only if connections are established and lost again at once.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause between two attempts.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The shortest pause between two attempts while too many requests are queued, in this client or at
/// the server. It is longer than the usual pause, because it takes time to send a hundred thousand
/// queued requests, and each attempt adds another.
const FULL_PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause between two attempts while too many requests are queued.
const FULL_PAUSE_MAX: Duration = Duration::from_secs(4);

/// Returns the retry policy for requests that no server has answered: growing pauses, and no limit
/// on attempts.
pub(super) fn unanswered() -> RetryPolicy {
    RetryPolicy::exponential(PAUSE_MIN, PAUSE_MAX)
}

/// The pauses between the attempts of a request that is repeated until a server has executed it.
///
/// Few requests are repeated. So the counters are created after the first failure, and the future
/// of a pause is boxed: otherwise both would take up most of the future of every request.
#[derive(Debug)]
pub(super) struct Pauses {
    at_once: u32,
    retries: Option<Box<PausedRetries>>,
}

/// The retries after a lost connection, and those while too many requests are queued.
#[derive(Debug)]
struct PausedRetries {
    lost: Retries,
    full: Retries,
}

impl Pauses {
    /// Creates the pauses for one request. After a lost connection, the first `at_once` retries
    /// have no pause.
    pub(super) fn new(at_once: u32) -> Self {
        Self { at_once, retries: None }
    }

    /// Waits after the failure `error` of an attempt until the next attempt is due.
    pub(super) fn after<'a>(&'a mut self, client: &'a Client, error: &Error) -> BoxFuture<'a, ()> {
        let at_once = self.at_once;
        let retries = self.retries.get_or_insert_with(|| Box::new(PausedRetries::new(at_once)));
        let retries = match error.kind() {
            ErrorKind::Overloaded => &mut retries.full,
            _ => &mut retries.lost,
        };
        // These retries have no limit, so the result is not an error.
        retries.pause(client, ()).map(drop).boxed()
    }
}

impl PausedRetries {
    fn new(at_once: u32) -> Self {
        let full = RetryPolicy::exponential(FULL_PAUSE_MIN, FULL_PAUSE_MAX);
        Self { lost: unanswered().at_once(at_once).retries(), full: full.retries() }
    }
}

/// Returns the retry policy for operations that fail because another client has deleted a parent,
/// or has written first: at most `attempts_max` attempts, the second one without a pause.
pub(super) fn races(attempts_max: u32) -> RetryPolicy {
    RetryPolicy::exponential(PAUSE_MIN, PAUSE_MAX).attempts_max(attempts_max).at_once(1)
}

/// # Operations that survive a lost reply
impl Client {
    /// Returns the maximum number of bytes that the paths and data in one transaction may have:
    /// `most`, or less if the client limits its requests further.
    pub(super) fn bytes_at_once(&self, most: usize) -> usize {
        most.min(self.shared().request_len_max / 2)
    }

    /// Calls `op`, and repeats it if the connection was lost or too many requests are queued
    /// ([`Overloaded`](crate::ErrorKind::Overloaded)). Stops when a server has answered or the
    /// session has ended. Use this method for reads, and for writes that do no harm when they are
    /// executed twice.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let children = client.retry_idempotent(|| client.get_children("/workers")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A server's refusal, or the end of the session. `AnswerTooLarge` if `op` is a read, and
    /// several connections were lost while its answer arrived.
    ///
    /// # Cancel safety
    /// The same as that of `op`. At most one call of `op` is running at a time.
    pub async fn retry_idempotent<T, F>(&self, mut op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut pauses = Pauses::new(0);
        loop {
            match op().await {
                Err(error) if is_unanswered(&error) => pauses.after(self, &error).await,
                result => return result,
            }
        }
    }

    /// Does what [`retry_idempotent`](Self::retry_idempotent) does, and also repeats `op` while the
    /// server is read-only. Use this method for writes that must be executed sooner or later. If
    /// the reply to an attempt is lost, the next attempt can fail because the lost one has taken
    /// effect: a `delete`, for example, then returns `NoNode`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::Version;
    ///
    /// let stop = || client.set_data("/state", "stopped", Version::ANY);
    /// client.retry_idempotent_write(stop).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A server's refusal, or the end of the session.
    ///
    /// # Cancel safety
    /// The same as that of `op`. At most one call of `op` is running at a time.
    pub async fn retry_idempotent_write<T, F>(&self, mut op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut pauses = Pauses::new(0);
        loop {
            match op().await {
                Err(error) if is_unwritten(&error) => {
                    pauses.after(self, &error).await;
                    if error.kind() == ErrorKind::NotReadOnly {
                        self.until_writable().await;
                    }
                }
                result => return result,
            }
        }
    }
}

impl Client {
    /// The former name of [`retry_idempotent`](Self::retry_idempotent).
    #[deprecated(since = "0.1.0", note = "use `retry_idempotent`")]
    pub async fn until_answered<T, F>(&self, op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.retry_idempotent(op).await
    }

    /// The former name of [`retry_idempotent_write`](Self::retry_idempotent_write).
    #[deprecated(since = "0.1.0", note = "use `retry_idempotent_write`")]
    pub async fn until_written<T, F>(&self, op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.retry_idempotent_write(op).await
    }
}

/// Returns whether a request has failed without an answer to it: the connection was lost, or too
/// many requests are queued. The session may still exist.
pub(super) fn is_unanswered(error: &Error) -> bool {
    is_lost(error) || error.kind() == ErrorKind::Overloaded
}

/// Returns whether a write has failed, but may succeed later: it got no answer, or the server is
/// read-only.
pub(super) fn is_unwritten(error: &Error) -> bool {
    is_lost(error) || ErrorClass::of(error) == ErrorClass::Busy
}

/// Returns whether the connection was lost before the answer to the request arrived. The session
/// may still exist.
pub(super) fn is_lost(error: &Error) -> bool {
    error.kind() == ErrorKind::ConnectionLoss
}

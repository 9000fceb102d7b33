//! Retries of idempotent operations until a server has replied.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::client::Client;
use crate::error::refusals::ErrorClass;
use crate::error::whole_call::may_have_changed;
use crate::error::{Error, ErrorKind};
use crate::framework::retry::{Retries, RetryPolicy};

/// The shortest delay between two attempts. The client itself waits for a connection, so the
/// backoff matters only if connections are established and lost again at once.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
/// The longest delay between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The shortest delay between two attempts while too many requests are queued, in this client or at
/// the server. It is longer than the usual delay, because it takes time to send a hundred thousand
/// queued requests, and each attempt adds another.
const OVERLOAD_BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest delay between two attempts while too many requests are queued.
const OVERLOAD_BACKOFF_MAX: Duration = Duration::from_secs(4);

/// Returns the retry policy for [transient](is_transient) errors: exponential backoff, and no limit
/// on attempts.
pub(super) fn transient_policy() -> RetryPolicy {
    RetryPolicy::exponential(BACKOFF_MIN, BACKOFF_MAX)
}

/// The backoff between the attempts of a request that is retried until a server has executed it.
///
/// Few requests are retried. So the counters are created after the first failure, and the future of
/// [`wait`](Self::wait) is boxed: otherwise both would take up most of the future of every request.
#[derive(Debug)]
pub struct RetryBackoff {
    immediate_retries: u32,
    retries: Option<Box<RetriesByCause>>,
}

/// The retries after a lost connection, and those while too many requests are queued.
#[derive(Debug)]
struct RetriesByCause {
    connection_loss: Retries,
    overload: Retries,
}

impl RetryBackoff {
    /// Creates the backoff for one request. After a lost connection, the first `immediate_retries`
    /// have no delay.
    pub fn new(immediate_retries: u32) -> Self {
        Self { immediate_retries, retries: None }
    }

    /// Waits until the next attempt is due, after one has failed with `error`. After a refusal
    /// of a read-only server, also waits for another server.
    ///
    /// # Cancel safety
    /// If the future is dropped, the failed attempt may still count.
    pub fn wait<'a>(&'a mut self, client: &'a Client, error: &Error) -> BoxFuture<'a, ()> {
        let by_cause = self
            .retries
            .get_or_insert_with(|| Box::new(RetriesByCause::new(self.immediate_retries)));
        let retries = match error.kind() {
            ErrorKind::Overloaded => &mut by_cause.overload,
            _ => &mut by_cause.connection_loss,
        };

        let is_read_only = error.kind() == ErrorKind::NotReadOnly;
        Box::pin(async move {
            // These retries have no limit, so the result is not an error.
            let _ = retries.pause(client, ()).await;
            if is_read_only {
                client.until_writable().await;
            }
        })
    }
}

impl RetriesByCause {
    fn new(immediate_retries: u32) -> Self {
        Self {
            connection_loss: transient_policy().at_once(immediate_retries).retries(),
            overload: RetryPolicy::exponential(OVERLOAD_BACKOFF_MIN, OVERLOAD_BACKOFF_MAX)
                .retries(),
        }
    }
}

/// Returns the retry policy for operations that fail because another client has deleted a parent,
/// or has written first: at most `attempts_max` attempts, the second one without a delay.
pub(super) fn race_policy(attempts_max: u32) -> RetryPolicy {
    RetryPolicy::exponential(BACKOFF_MIN, BACKOFF_MAX).attempts_max(attempts_max).at_once(1)
}

/// # Operations that survive a lost reply
impl Client {
    /// Returns the maximum number of bytes that the paths and data in one transaction may have:
    /// `limit`, or less if the client limits its requests further.
    pub(super) fn batch_bytes_max(&self, limit: usize) -> usize {
        limit.min(self.shared().request_len_max / 2)
    }

    /// Calls `op`, and retries it if the connection was lost or too many requests are queued
    /// ([`Overloaded`](crate::ErrorKind::Overloaded)). Stops when a server has replied, the session
    /// has ended, or an attempt has exceeded its client's [deadline](Self::with_deadline).
    ///
    /// Use this method for reads, and for idempotent writes: those that do no harm when they are
    /// executed twice or late, even after other clients have written in between.
    /// A `set_data` with an expected version is idempotent, unless another client may recreate the
    /// node. One with `Version::ANY` is not, because its second copy can overwrite newer data.
    ///
    /// This method sees only the errors of `op`. So let `op` make at most one write, as its last
    /// request. Otherwise, the error's outcome can hide a write that has succeeded.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let children = client.retry_idempotent(|| client.get_children("/workers")).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A server's refusal, `Timeout`, or the end of the session. `AnswerTooLarge` if `op` is a
    /// read whose reply exceeds 65 MiB, or has broken several connections. The
    /// [`Outcome`](crate::Outcome) is `Unknown` if the write of any attempt may have been executed.
    ///
    /// # Cancel safety
    /// The same as that of `op`. At most one call of `op` is running at a time.
    pub async fn retry_idempotent<T, F>(&self, op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.retry_while(is_transient, op).await
    }

    /// Does what [`retry_idempotent`](Self::retry_idempotent) does, and also retries `op` while the
    /// server is read-only. Use this method for writes that must be executed sooner or later. If
    /// the reply to an attempt is lost, the next attempt can fail because the lost one has taken
    /// effect: a `delete`, for example, then returns `NoNode`, with the outcome `Unknown`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let (_, stat) = client.retry_idempotent(|| client.get_data("/state")).await?;
    /// // The version keeps a second copy from overwriting another client's newer state.
    /// let stop = || client.set_data("/state", "stopped", stat.version);
    /// client.retry_idempotent_write(stop).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A server's refusal, `Timeout`, or the end of the session. The [`Outcome`](crate::Outcome) is
    /// `Unknown` if the write of any attempt may have been executed. That must be the only write of
    /// `op`, and its last request.
    ///
    /// # Cancel safety
    /// The same as that of `op`. At most one call of `op` is running at a time.
    pub async fn retry_idempotent_write<T, F>(&self, op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.retry_while(is_transient_for_write, op).await
    }

    /// Calls `op`, and retries it with backoff while `should_retry` accepts its error.
    pub(super) async fn retry_while<T, F>(
        &self,
        should_retry: fn(&Error) -> bool,
        mut op: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = RetryBackoff::new(0);
        let mut may_be_done = false;
        loop {
            match op().await {
                Err(error) if should_retry(&error) => {
                    may_be_done |= may_have_changed(&error);
                    backoff.wait(self, &error).await;
                }
                result => return result.map_err(|error| error.unknown_if(may_be_done)),
            }
        }
    }
}

/// Returns whether a request has failed without a result from a server: the connection was lost, or
/// too many requests are queued. The session may still exist.
pub(super) fn is_transient(error: &Error) -> bool {
    is_connection_loss(error) || error.kind() == ErrorKind::Overloaded
}

/// Returns whether a write has failed, but may succeed later: it got no reply, or the server is
/// read-only.
pub fn is_transient_for_write(error: &Error) -> bool {
    is_connection_loss(error) || ErrorClass::of(error) == ErrorClass::Busy
}

/// Returns whether the connection was lost before the reply to the request arrived. The session may
/// still exist.
pub(super) fn is_connection_loss(error: &Error) -> bool {
    error.kind() == ErrorKind::ConnectionLoss
}

//! Retry policies: the number of attempts, and the exponential backoff between them. Only this file
//! uses the `backoff` crate.

use std::time::{Duration, Instant};

use backoff::Clock;
use backoff::backoff::Backoff;
use backoff::exponential::ExponentialBackoff;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::whole_call::may_have_changed;
use crate::error::{Error, ErrorKind, Outcome};
use crate::types::backoff::jittered;

/// The shortest first delay, which is the resolution of tokio's timers. Zero would never grow.
const DELAY_MIN: Duration = Duration::from_millis(1);

/// A retry policy: the number of attempts of an operation, and the exponential backoff between
/// them.
///
/// Each delay is one and a half times as long as the previous one, up to a maximum. The client then
/// adds jitter: it shortens the delay by a random part of up to one half, to prevent many clients
/// from retrying at the same time. The random numbers depend on the client's seed; see
/// [`ConnectOptions::seed`](crate::ConnectOptions::seed).
///
/// ```
/// use std::time::Duration;
/// use znode::RetryPolicy;
///
/// let policy = RetryPolicy::exponential(Duration::from_millis(10), Duration::from_secs(1))
///     .attempts_max(5)
///     .elapsed_max(Duration::from_secs(10))
///     .at_once(1);
/// # let _ = policy;
/// ```
#[derive(Debug, Clone)]
#[must_use = "a policy does nothing until it is run"]
#[doc(alias("backoff", "ExponentialBackoffRetry", "BoundedExponentialBackoffRetry"))]
pub struct RetryPolicy {
    pause_min: Duration,
    pause_max: Duration,
    attempts_max: Option<u32>,
    elapsed_max: Option<Duration>,
    at_once: u32,
}

impl RetryPolicy {
    /// Creates a policy with a backoff whose delay grows from `pause_min` to `pause_max`, and
    /// without a limit on attempts. The first delay is at least 1 ms, unless `pause_max` is less.
    pub fn exponential(pause_min: Duration, pause_max: Duration) -> Self {
        let pause_min = pause_min.max(DELAY_MIN.min(pause_max));
        Self { pause_min, pause_max, attempts_max: None, elapsed_max: None, at_once: 0 }
    }

    /// Limits the number of attempts, including the first one.
    #[doc(alias("maxRetries", "RetryNTimes"))]
    pub fn attempts_max(mut self, attempts: u32) -> Self {
        self.attempts_max = Some(attempts);
        self
    }

    /// Limits the total time: no attempt begins later than `elapsed` after the first one.
    #[doc(alias = "RetryUntilElapsed")]
    pub fn elapsed_max(mut self, elapsed: Duration) -> Self {
        self.elapsed_max = Some(elapsed);
        self
    }

    /// Sets how many retries begin immediately. Only later retries begin after a delay. Use this
    /// for an operation that is likely to succeed the second time, for example after a missing
    /// parent was created.
    pub fn at_once(mut self, retries: u32) -> Self {
        self.at_once = retries;
        self
    }

    /// Calls `op` until it succeeds, until it fails permanently, or until a limit is reached, and
    /// returns the result of the final attempt. Only an operation that certainly did not take
    /// effect is retried: see [`Error::is_safe_to_retry`]. So a read whose reply was lost is not
    /// retried; use [`Client::retry_idempotent`] for reads.
    ///
    /// This method sees only the errors of `op`. So let `op` make at most one write, as its last
    /// request. Otherwise, an error after a successful write repeats that write, or hides it.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use std::time::Duration;
    /// use znode::{CreateMode, RetryPolicy};
    ///
    /// let policy = RetryPolicy::exponential(Duration::from_millis(10), Duration::from_secs(1));
    /// let job = || client.create("/jobs/job-", "", CreateMode::PersistentSequential);
    /// let created = policy.attempts_max(5).run(&client, job).await?; // creates one node at most
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of the final attempt.
    ///
    /// # Cancel safety
    /// The same as that of `op`. At most one call of `op` is running at a time.
    #[doc(alias = "callWithRetry")]
    pub async fn run<T, F>(&self, client: &Client, op: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.run_if(client, Error::is_safe_to_retry, op).await
    }

    /// Calls `op` as [`run`](Self::run) does, but retries it after each error for which
    /// `should_retry` returns `true`. For example, if `op` is idempotent, `should_retry` can return
    /// `true` after a lost connection.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use std::time::Duration;
    /// use znode::{ErrorKind, RetryPolicy};
    ///
    /// let policy = RetryPolicy::exponential(Duration::from_millis(10), Duration::from_secs(1));
    /// let is_lost = |error: &znode::Error| error.kind() == ErrorKind::ConnectionLoss;
    /// let read = || client.get_data("/rate");
    /// let patient = policy.elapsed_max(Duration::from_secs(5));
    /// let (rate, _) = patient.run_if(&client, is_lost, read).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The error of the final attempt. Its [`Outcome`] is `Unknown` if the write of any attempt may
    /// have been executed. As with [`run`](Self::run), that write must be the last request of `op`.
    ///
    /// # Cancel safety
    /// The same as that of `op`. At most one call of `op` is running at a time.
    pub async fn run_if<T, F>(
        &self,
        client: &Client,
        mut should_retry: impl FnMut(&Error) -> bool,
        mut op: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut retries = self.retries();
        let mut may_be_done = false;
        loop {
            match op().await {
                Err(error) if should_retry(&error) => {
                    let error = error.unknown_if(may_be_done);
                    may_be_done = may_have_changed(&error);
                    retries.pause(client, error).await?;
                }
                result => return result.map_err(|error| error.unknown_if(may_be_done)),
            }
        }
    }

    /// Returns a counter of retries, for your own loop that does more than repeat one operation.
    /// For example, the loop can create a missing parent between two attempts, or read the current
    /// version of a node.
    pub fn retries(&self) -> Retries {
        // The timeout counts from here. Without one, the clock is not read before the first retry.
        let backoff = self.elapsed_max.map(|_| Box::new(self.backoff(caller_now())));
        Retries { failed: 0, policy: self.clone(), backoff }
    }

    fn backoff(&self, now: Instant) -> ExponentialBackoff<ClockReading> {
        let mut backoff = ExponentialBackoff {
            current_interval: self.pause_min,
            initial_interval: self.pause_min,
            // The crate would use the random generator of the thread, which cannot be seeded.
            randomization_factor: 0.0,
            multiplier: 1.5,
            max_interval: self.pause_max,
            start_time: now,
            max_elapsed_time: self.elapsed_max,
            clock: ClockReading(now),
        };
        backoff.reset();
        backoff
    }
}

/// Counts the failed attempts of a loop, and backs off before each retry. The limits are those of a
/// [`RetryPolicy`]; see [`RetryPolicy::retries`].
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use std::time::Duration;
/// use znode::{CreateMode, ErrorKind, Parents, Retries, RetryPolicy};
///
/// let policy = RetryPolicy::exponential(Duration::from_millis(1), Duration::from_secs(1));
/// let mut retries: Retries = policy.attempts_max(5).retries();
/// loop {
///     match client.create("/jobs/one", "", CreateMode::Persistent).await {
///         Err(error) if error.kind() == ErrorKind::NoNode => {
///             retries.pause(&client, error).await?; // fails after five attempts
///             client.ensure_path("/jobs", Parents::Container).await?;
///         }
///         created => break created.map(drop),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a loop without a limit or a pause floods the server"]
#[doc(alias = "RetryLoop")]
pub struct Retries {
    failed: u32,
    policy: RetryPolicy,
    /// Boxed, because most loops succeed before they need to back off.
    backoff: Option<Box<ExponentialBackoff<ClockReading>>>,
}

impl Retries {
    /// Counts a failed attempt, and waits until it is time for the next attempt.
    ///
    /// # Errors
    /// `error`, the error of the failed attempt, if the policy allows no further attempt. It is
    /// returned unchanged, so its outcome says nothing about the earlier attempts of your loop.
    ///
    /// # Cancel safety
    /// If the future is dropped, the failed attempt still counts.
    #[doc(alias = "backoff")]
    pub async fn pause<E>(&mut self, client: &Client, error: E) -> Result<(), E> {
        self.failed = self.failed.saturating_add(1);
        let policy = &self.policy;
        if policy.attempts_max.is_some_and(|max| self.failed >= max) {
            return Err(error);
        }

        let now = client.runtime().now().into_std();
        if let Some(backoff) = &mut self.backoff {
            // `RetryPolicy::retries` has no client, so it has read the caller's clock. Convert that
            // start time to the client's clock.
            if self.failed == 1 {
                let elapsed = caller_now().saturating_duration_since(backoff.start_time);
                backoff.start_time = now.checked_sub(elapsed).unwrap_or(now);
            }
            backoff.clock = ClockReading(now);
        }

        if self.failed <= policy.at_once && !self.is_past_deadline() {
            return Ok(());
        }

        let backoff = self.backoff.get_or_insert_with(|| Box::new(policy.backoff(now)));
        // There is no next delay if the next attempt would begin after the deadline.
        let Some(delay) = backoff.next_backoff() else {
            return Err(error);
        };
        client.runtime().sleep(jittered(delay, client.random())).await;
        Ok(())
    }

    /// Returns whether the policy's timeout has passed.
    fn is_past_deadline(&self) -> bool {
        match (&self.backoff, self.policy.elapsed_max) {
            (Some(backoff), Some(timeout)) => backoff.get_elapsed_time() > timeout,
            _ => false,
        }
    }
}

impl Error {
    /// Returns whether it is safe and useful to retry the request: the request certainly did not
    /// take effect, and another attempt can succeed. Such a request was never sent, or the server
    /// has dropped it without executing it. If the session has ended, this method returns `false`.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let create = || client.create("/jobs/job-", "", znode::CreateMode::PersistentSequential);
    /// let job = match create().await {
    ///     Err(error) if error.is_safe_to_retry() => create().await?, // creates no second job
    ///     created => created?,
    /// };
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// [`RetryPolicy::run`] uses this method, and also backs off between the attempts.
    #[doc(alias = "retryable")]
    pub fn is_safe_to_retry(&self) -> bool {
        match self.kind() {
            ErrorKind::ConnectionLoss => self.outcome() == Outcome::NotSent,
            ErrorKind::Overloaded => self.outcome() != Outcome::Unknown,
            _ => false,
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "this is a part of the shell")]
fn caller_now() -> Instant {
    tokio::time::Instant::now().into_std()
}

/// The time of the client's clock at the latest failure, for the `backoff` crate.
#[derive(Debug, Clone, Copy)]
struct ClockReading(Instant);

impl Clock for ClockReading {
    fn now(&self) -> Instant {
        self.0
    }
}

//! `PeriodicJob`: work that one of several instances runs once per period.

mod checkpoint;
mod clocks;
mod runner;
mod store;

use std::convert::Infallible;
use std::fmt::Display;
use std::future::{Future, pending};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use znode::__private::yield_on_error;
use znode::{Client, Supervisor};

use self::runner::Runner;
use super::election::Election;
use super::selector::{Term, with_stop_signal};
use crate::error::RecipeError;
use crate::guard::LockOptions;
use crate::node::sequence::Naming;
use crate::support::debug::debug_fields;
use crate::support::telemetry::LockKind;

/// The name of the child of a job's node below which the instances wait while a period is due.
const INSTANCES: &str = "instances";

/// A job that runs once per period, such as a nightly report, on one of several instances of an
/// application. A lock alone would make the instances run it one after the other.
///
/// ```no_run
/// # use std::ops::Range;
/// # async fn bill(period: Range<SystemTime>, token: i64) -> std::io::Result<()> { Ok(()) }
/// use std::time::{Duration, SystemTime, UNIX_EPOCH};
/// use znode_recipes::PeriodicJob;
///
/// fn next_hour(after: SystemTime) -> SystemTime {
///     let hours = after.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 3600;
///     UNIX_EPOCH + Duration::from_secs((hours + 1) * 3600)
/// }
///
/// # async fn example(supervisor: znode::Supervisor) -> Result<(), znode_recipes::RecipeError> {
/// let timeout = Duration::from_secs(10 * 60);
/// let job = PeriodicJob::supervised(&supervisor, "/jobs/billing", next_hour, timeout);
/// let stop = async { _ = tokio::signal::ctrl_c().await };
/// job.run_until(stop, |period, term| bill(period, term.epoch().into())).await
/// # }
/// ```
///
/// # Periods
/// A period is the range from one due time to the next, and runs when its end has passed. The first
/// period begins when the job is first started, so it is shorter, and nothing runs at that start.
///
/// - **Periods have no gap and no overlap.** Missed ones run in turn, oldest first. The work can
///   [skip them](#old-periods).
/// - **Each period runs at least once**: until an attempt has returned `Ok`, and that is recorded.
///   After a crash between the two, it runs again. So make the work idempotent, with the period's
///   start as its key, stored in the same transaction as the result. Attempts have no limit, so a
///   period that always fails blocks the later ones.
/// - **Each attempt gets the same range**, also on an instance with another schedule.
/// - **Each attempt takes the lock anew**, so its [`Term::epoch`] is a higher fencing token, and an
///   instance whose attempts fail yields to the others. Nobody holds the lock between two periods.
///
/// The instance that reaches ZooKeeper first runs the period, and that is usually the same one for
/// all jobs. To spread heavy work, let the job put it into a [`Queue`](crate::Queue).
///
/// # Old periods
/// The work skips a period by returning `Ok`. It must judge the period's age by [`Term::began_at`],
/// because the host's clock may be ahead. With `next` as the result of the schedule for `period.end`,
/// a newer period is due if `period.end < next && next <= term.began_at()`. The
/// [manual](znode::manual::jobs#skip-old-periods) has examples.
///
/// # Changing the schedule
/// A new schedule applies to the first period that has not begun, and counts from that period's
/// start. So **its due times since then run at once**: if a monthly job is moved from 00:00 to 06:00,
/// the next period has six hours. While the instances have different schedules, the earliest due time
/// ends each period. So the work must not assume a period's length.
///
/// To avoid the extra period, first set the checkpoint to an interval from its current time to the
/// first new due time. All instances keep that range, whatever their schedule is.
///
/// # Clocks
/// A period is due once both the instance's clock and that of ZooKeeper's leader have reached its
/// end. So one wrong clock cannot start it early, and servers whose clocks are behind delay it. The
/// first period begins only on an instance whose clock is within a minute of ZooKeeper's. An
/// instance that finds a larger difference logs a warning.
///
/// Pausing tokio's clock does not move the wall clock. So test a job with long periods in a
/// [simulation](znode::manual::simulation), which moves both.
///
/// # Nodes
/// The lock is `<path>/instances`. The data of `<path>/checkpoint` is text, with times in UTC:
///
/// | data | meaning |
/// |---|---|
/// | `2026-03-01T00:00:00.000Z` | everything before this time is done |
/// | `2026-03-01T00:00:00.000Z/2026-03-02T00:00:00.000Z` | also, this period has begun |
///
/// It is never compressed. An operator can [set or delete](znode::manual::operations#reset-a-periodic-job) it while the
/// instances run. An attempt that is running then continues, but its result is not recorded. The
/// instances log a warning if the checkpoint is deleted, or is over a minute ahead of their clock.
///
/// The operator can write times as in RFC 3339, such as `2026-03-01 01:00:00+01:00`. They need `Z` or
/// an offset, and are rounded down to a millisecond.
///
/// An instance writes the checkpoint before each attempt, so it does no work that it may not record.
#[derive(Clone)]
#[doc(alias = "cron", alias = "scheduler", alias = "ShedLock", alias = "CronJob")]
pub struct PeriodicJob {
    path: Arc<str>,
    election: Election,
    schedule: Arc<dyn Fn(SystemTime) -> SystemTime + Send + Sync>,
    timeout: Duration,
}

debug_fields!(PeriodicJob: path, timeout);

impl PeriodicJob {
    /// Returns the job at `path`. Invalid arguments are reported by [`run`](Self::run).
    ///
    /// `schedule` returns the first due time after the given time, as cron libraries do. It should
    /// depend on nothing else, and must not block. Its result is rounded up to a millisecond. If
    /// there is no further due time, return the argument, which makes `run` fail.
    ///
    /// A schedule that counts from the current time instead of its argument moves each due time
    /// before it is reached. Then no period ever runs, and the instance logs a warning.
    ///
    /// `timeout` limits each attempt. It may be longer than a period.
    pub fn new(
        client: &Client,
        path: impl Into<String>,
        schedule: impl Fn(SystemTime) -> SystemTime + Send + Sync + 'static,
        timeout: Duration,
    ) -> Self {
        let path: Arc<str> = path.into().into();
        let lock = znode::path::join(&path, INSTANCES);
        let election = Election::new(client, lock, Naming::LOCK).with_kind(LockKind::Job);
        Self { path, election, schedule: Arc::new(schedule), timeout }
    }

    /// Returns the job at `path`, as [`new`](Self::new) does, for an instance that continues in
    /// each new session of a [`Supervisor`].
    pub fn supervised(
        supervisor: &Supervisor,
        path: impl Into<String>,
        schedule: impl Fn(SystemTime) -> SystemTime + Send + Sync + 'static,
        timeout: Duration,
    ) -> Self {
        let path: Arc<str> = path.into().into();
        let lock = znode::path::join(&path, INSTANCES);
        let election =
            Election::supervised(supervisor, lock, Naming::LOCK).with_kind(LockKind::Job);
        Self { path, election, schedule: Arc::new(schedule), timeout }
    }

    /// Sets the id of this instance, which is the data of its node in the lock's wait queue.
    #[must_use]
    pub fn with_id(mut self, id: impl AsRef<str>) -> Self {
        self.election = self.election.with_id(id.as_ref());
        self
    }

    /// Sets the options of the lock that an instance holds during an attempt. The option
    /// [data](LockOptions::data) has no effect: the data is always the id of this instance.
    #[must_use]
    pub fn with_options(mut self, options: LockOptions) -> Self {
        self.election = self.election.with_options(options);
        self
    }

    /// Returns the path of the job.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Calls `work` for each attempt that this instance makes, with the period and a [`Term`].
    ///
    /// An attempt fails if the work returns an error, panics, exceeds the timeout, or loses the
    /// lock. In the last two cases, its future is dropped. The failure is logged, and the next
    /// instance tries at once. This one tries again after a backoff that grows to a minute. Tasks
    /// and child processes that the work has started are not dropped. End them at the term's
    /// [stop signal](Term::is_stopping), which fires at the end of each attempt.
    ///
    /// At each later period, an instance whose attempt has failed passes its first turn: it releases
    /// the lock, and leaves the period to the others for a second. So an instance that always hangs
    /// delays the job by its timeout only now and then. The passing ends with the instance's next
    /// success, or after a hundred times the duration of the failed attempt. A restarted process
    /// does not remember its failure, so a job with periods of a few seconds falls behind beside a
    /// crash loop. It also does beside an instance whose work succeeds, but takes longer than a period.
    ///
    /// Work on another thread cannot be dropped, so give it the `Term`, and let it check
    /// [`Term::state`] between its steps. After a timeout or a panic, no attempt follows a
    /// [strict](LockOptions::strict) one before all clones of its `Term` were dropped, or its
    /// deadline has passed. The conditions are those of
    /// [`LeaderSelector::run`](crate::LeaderSelector::run).
    ///
    /// # Errors
    /// - `InvalidPath`; `InvalidArgument` if the timeout is zero, or if the schedule returns a time
    ///   that is not after its argument, or is after the year 9999;
    /// - `Foreign` if the checkpoint has other data, which is left unchanged, or if another recipe
    ///   uses the lock's path;
    /// - the end of the session, or a server's refusal. A [supervised](Self::supervised) instance
    ///   continues in the next session instead, until the supervisor is closed. It logs a refusal,
    ///   and tries again with a backoff of up to a minute.
    ///
    /// A supervised instance that has read a usable checkpoint survives an operator's typo: other
    /// data, or a future time after which the schedule has no due time. It logs a warning, and
    /// continues as soon as the checkpoint is corrected.
    ///
    /// Once `work` has been called, the [outcome](RecipeError::outcome) of each error is `Unknown`.
    ///
    /// # Cancel safety
    /// If the future is dropped, a running attempt ends as at its timeout, and another instance
    /// repeats the period. A future that is not polled keeps the lock, even beyond the timeout.
    ///
    /// # Panics
    /// If the schedule panics.
    pub fn run<E, F, W>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<Infallible, RecipeError>> + use<E, F, W>
    where
        E: Display,
        F: Future<Output = Result<(), E>>,
        W: FnMut(Range<SystemTime>, Term) -> F,
    {
        let running = self.run_until(pending(), work);
        async move {
            running.await?;
            unreachable!("`stop` never resolves")
        }
    }

    /// Calls `work` as [`run`](Self::run) does, until `stop` resolves. A running attempt is not
    /// interrupted: the method returns after its result was recorded. During an outage, that can
    /// take until the session ends, and then another instance repeats the period.
    ///
    /// Long work can check whether it should [stop](Term::is_stopping). If it stops early, it must
    /// return an error, so that another instance repeats the period.
    ///
    /// # Errors
    /// As [`run`](Self::run).
    ///
    /// # Cancel safety
    /// As [`run`](Self::run).
    ///
    /// # Panics
    /// As [`run`](Self::run).
    #[doc(alias = "graceful_shutdown")]
    pub fn run_until<E, F, W, S>(
        &self,
        stop: S,
        work: W,
    ) -> impl Future<Output = Result<(), RecipeError>> + use<E, F, W, S>
    where
        E: Display,
        F: Future<Output = Result<(), E>>,
        W: FnMut(Range<SystemTime>, Term) -> F,
        S: Future<Output = ()>,
    {
        let job = self.clone();
        with_stop_signal(stop, |stopping| async move {
            yield_on_error(Runner::new(job, stopping)).await?.run(work).await
        })
    }
}

//! One instance of a periodic job: waits until a period is due, takes the lock, and makes an
//! attempt.
//!
//! When a period is due, all instances join the lock's queue. The first one runs the period. The
//! others get the lock in turn, find that it is done, and wait for the next one. While the job is
//! behind, each of them finds a due period instead. So an instance that hangs would cost a timeout
//! in each round of the lock, if it did not pass its turn after a failure.

use std::any::Any;
use std::fmt::Display;
use std::future::{Future, pending};
use std::mem;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::FutureExt;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;
use znode::__private::{Backoff, ClientInternals, OneLine};
use znode::{Client, OneshotWatcher, Path, Version};

use super::PeriodicJob;
use super::checkpoint::{Checkpoint, Period, format_time};
use super::clocks::{self, Clocks};
use super::store::{Store, Stored};
use crate::error::{LostReason, RecipeError, RecipeErrorKind};
use crate::guard::{Guard, lock_order};
use crate::leader::selector::Term;
use crate::leader::tenure::Tenure;
use crate::support::interruption::Interruption;
use crate::support::runtime::wall_clock_ms;
use crate::support::telemetry::{AttemptOutcome, JobReport, log_limited};

/// The delay of an instance after each of its failed attempts at one period.
const AFTER_FAILURE: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

/// How long an instance that has passed its turn leaves the period to the others.
const AFTER_PASSING: Duration = Duration::from_secs(1);

/// For how many times the duration of its failed attempt an instance passes its turns. So its
/// failures take about 1 % of the job's time. Without an end, an instance that has recovered would
/// leave the job to a slow one for ever.
const PASSING_FACTOR: u32 = 100;

/// How often the schedule moves the due time of one checkpoint before that is logged. Once is no
/// mistake, because a schedule may follow the application's settings.
const MOVES_UNTIL_WARNING: u32 = 2;

/// The state of one call of `run`.
pub(super) struct Runner {
    job: PeriodicJob,
    stopping: Receiver<bool>,
    interruption: Interruption<RecipeError>,
    report: JobReport,
    retry: Retry,
    /// Whether the work was called. From then on, the outcome of each error is unknown.
    has_called_work: bool,
    /// The newest attempt of this instance, unless it has succeeded.
    failed: Option<FailedAttempt>,
    /// The newest usable checkpoint that this instance has read, unless it was deleted since.
    previous: Option<Checkpoint>,
    /// Whether it has ever read one, which shows that the path is a job's.
    has_had_checkpoint: bool,
    /// How often the schedule has moved a due time that was reached, since the checkpoint changed.
    moved_due_times: u32,
}

/// What the checkpoint asks of an instance.
#[derive(Clone, Copy)]
enum Next {
    CreateCheckpoint,
    /// Run the oldest period that is not done, once it is due. The version is the checkpoint's.
    Run(Period, Version),
    AwaitCorrection,
}

/// What this instance remembers of the oldest period that is not done.
#[derive(Default)]
struct Retry {
    /// The start of that period. `None` while the job has no usable checkpoint.
    start: Option<i64>,
    failures: u32,
    /// Before this time, the instance does not take the lock for that period.
    not_before: Option<Instant>,
    /// Whether the instance has held the lock while that period was due.
    has_had_turn: bool,
}

/// When an attempt has failed, and how long it has kept the other instances waiting.
struct FailedAttempt {
    ended: Instant,
    duration: Duration,
}

/// A period that is due and stored, with the lock under which it runs.
struct Attempt {
    guard: Guard,
    period: Period,
    /// The version of the checkpoint that contains the period.
    version: Version,
    /// The reading of the clocks by which the period is due.
    now: i64,
}

/// Why an attempt has not finished its period.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{}", OneLine(.0))]
    Error(String),
    #[error("the work has panicked: {}", OneLine(.0))]
    Panic(String),
    #[error("the work has exceeded its timeout of {0:?}")]
    Timeout(Duration),
    #[error("the lock is lost: {0}")]
    Lost(LostReason),
}

impl Runner {
    /// Checks the arguments of the job, before anything is sent.
    pub(super) fn new(job: PeriodicJob, stopping: Receiver<bool>) -> Result<Self, RecipeError> {
        Path::parse(&job.path).map_err(RecipeError::invalid_path)?;
        if job.timeout.is_zero() {
            let what = "the timeout of a job is zero; give each attempt the time that it needs";
            return Err(RecipeError::invalid_argument(&job.path, what));
        }

        let sessions = job.election.sessions();
        let report = JobReport::new(sessions.client(), &job.path, job.timeout);
        let interruption = Interruption::new(sessions);
        Ok(Self {
            job,
            stopping,
            interruption,
            report,
            retry: Retry::default(),
            has_called_work: false,
            failed: None,
            previous: None,
            has_had_checkpoint: false,
            moved_due_times: 0,
        })
    }

    /// Makes attempts until the stop. Only the work and the recording of its result outlast that.
    pub(super) async fn run<E: Display, F: Future<Output = Result<(), E>>>(
        mut self,
        mut work: impl FnMut(Range<SystemTime>, Term) -> F,
    ) -> Result<(), RecipeError> {
        let mut stopping = self.stopping.clone();
        loop {
            let prepared = tokio::select! {
                biased;
                _ = stopping.wait_for(|stop| *stop) => return Ok(()),
                prepared = self.prepare() => prepared,
            };
            let result = match prepared {
                Ok(Some(attempt)) => self.attempt(attempt, &mut work).await,
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            };

            match result {
                Ok(()) => self.interruption.reset(),
                Err(error) => tokio::select! {
                    biased;
                    _ = stopping.wait_for(|stop| *stop) => return Ok(()),
                    recovered = self.recover(error) => {
                        recovered.map_err(|error| error.unknown_if(self.has_called_work))?;
                    }
                },
            }
        }
    }

    /// Waits until a period seems due, takes the lock, and stores that the period has begun.
    /// Releases the lock again and returns `None` if there is nothing to run.
    async fn prepare(&mut self) -> Result<Option<Attempt>, RecipeError> {
        self.interruption.sessions().until_opened().await;
        // The watch is kept until the next write fires it, which saves the request that removes it.
        let (awaited, _watcher) = self.until_due().await?;
        let guard = self.job.election.acquire(self.interruption.sessions()).await?;

        let Some((period, version, now)) = self.take_turn(&guard, awaited).await? else {
            return release(guard).await.map(|()| None);
        };

        // Also written for a period that has begun already. An instance that may not write the
        // checkpoint could not record its success, and would repeat the work again and again.
        let version = self.store().replace(&guard, Checkpoint::Begun(period), version).await?;
        Ok(Some(Attempt { guard, period, version, now }))
    }

    /// Waits until the host's clock says that a period is due, or the job has no checkpoint, and
    /// this instance's backoff is over. Sends no request unless the checkpoint changes.
    async fn until_due(&mut self) -> Result<(Next, OneshotWatcher), RecipeError> {
        loop {
            let (stored, mut watcher) = self.store().watch().await?;
            let next = self.observe(stored)?;

            let runtime = self.client().runtime();
            let due = async {
                if let Some(not_before) = self.retry.not_before {
                    runtime.sleep_until(not_before).await;
                }
                let period = match next {
                    Next::CreateCheckpoint => return,
                    Next::Run(period, _) => period,
                    Next::AwaitCorrection => pending().await,
                };
                while let Some(wait) = clocks::wait_for(period.end, wall_clock_ms()) {
                    runtime.sleep(wait).await;
                }
            };
            tokio::select! {
                biased;
                event = &mut watcher => {
                    event.map_err(|error| RecipeError::client(&self.job.path, error))?;
                }
                () = due => return Ok((next, watcher)),
            }
        }
    }

    /// Decides under the lock whether this instance runs a period. Returns that period, the version
    /// of the checkpoint, and the time by which the period is due. `awaited` is what seemed due
    /// before the lock was taken.
    async fn take_turn(
        &mut self,
        guard: &Guard,
        awaited: Next,
    ) -> Result<Option<(Period, Version, i64)>, RecipeError> {
        let stored = self.store().read().await?;
        let (period, version) = match self.observe(stored)? {
            Next::CreateCheckpoint => return self.create_checkpoint(guard).await.map(|()| None),
            Next::Run(period, version) => (period, version),
            Next::AwaitCorrection => return Ok(None),
        };

        // Usually, an instance that was ahead in the queue has run the period that seemed due.
        if wall_clock_ms() < period.end {
            if let Next::Run(awaited_period, awaited_version) = awaited
                && awaited_version == version
                && awaited_period.end < period.end
            {
                self.count_moved_due_time(period);
            }
            return Ok(None);
        }
        let clocks = self.read_clocks(guard).await?;
        if let Some(wait) = clocks.wait_for(period.end) {
            self.postpone(wait);
            return Ok(None);
        }

        // Only the first turn is passed, so the period also runs if no other instance takes it.
        let is_first_turn = !mem::replace(&mut self.retry.has_had_turn, true);
        if is_first_turn && self.has_failed_recently() {
            self.postpone(AFTER_PASSING);
            return Ok(None);
        }
        Ok(Some((period, version, clocks.now())))
    }

    /// Warns once if the schedule keeps returning a later due time for the same checkpoint.
    fn count_moved_due_time(&mut self, period: Period) {
        self.moved_due_times = self.moved_due_times.saturating_add(1);
        if self.moved_due_times == MOVES_UNTIL_WARNING {
            let message = "the schedule of a job keeps moving its due time, which delays or \
                           prevents this instance's runs; its result must depend only on its \
                           argument, not on the current time or on chance";
            log_limited!(warn, self.client(), message, &self.job.path, %period);
        }
    }

    /// Begins the job's first period now, unless the clocks disagree.
    async fn create_checkpoint(&mut self, guard: &Guard) -> Result<(), RecipeError> {
        let Some(start) = self.read_clocks(guard).await?.first_start() else {
            self.postpone(clocks::WAIT_MAX);
            return Ok(());
        };
        self.store().create(guard, Checkpoint::DoneUntil(start)).await
    }

    async fn read_clocks(&self, guard: &Guard) -> Result<Clocks, RecipeError> {
        let servers = self.store().server_time(guard).await?;
        let clocks = Clocks { host: wall_clock_ms(), servers };

        if !clocks.agree() {
            let host_time = format_time(clocks.host);
            let server_time = format_time(clocks.servers);
            let message = "the clocks of this host and of ZooKeeper differ, which can delay a job";
            log_limited!(warn, self.client(), message, &self.job.path, host_time, server_time);
        }
        Ok(clocks)
    }

    /// Runs the work, records its success, and gives up the lock.
    async fn attempt<E: Display, F: Future<Output = Result<(), E>>>(
        &mut self,
        Attempt { guard, period, version, now }: Attempt,
        work: &mut impl FnMut(Range<SystemTime>, Term) -> F,
    ) -> Result<(), RecipeError> {
        let runtime = guard.runtime();
        let tenure = Tenure::new(guard);
        let term = Term::new(&tenure, Some(self.stopping.clone()), system_time(now));
        let epoch = term.epoch();
        let began = runtime.now();

        // The closure is called inside the future, so that its panic is caught, too.
        let working = AssertUnwindSafe(lock_order::independent(async {
            let range = system_time(period.start)..system_time(period.end);
            self.has_called_work = true;
            // With `#`, libraries such as anyhow include the causes.
            work(range, term).await.map_err(|error| Failure::Error(format!("{error:#}")))
        }));
        let result = tokio::select! {
            biased;
            reason = tenure.guard().lost() => Err(Failure::Lost(reason)),
            timed = runtime.timeout(self.job.timeout, working.catch_unwind()) => match timed {
                Ok(Ok(returned)) => returned,
                Ok(Err(panic)) => Err(Failure::Panic(panic_message(&*panic))),
                Err(_) => Err(Failure::Timeout(self.job.timeout)),
            },
        };
        let ended = runtime.now();
        let duration = ended.saturating_duration_since(began);
        self.failed = result.is_err().then_some(FailedAttempt { ended, duration });

        let Err(error) = result else {
            self.report.count(AttemptOutcome::Done);
            let message = "a job has finished a period";
            log_limited!(info, self.client(), message, &self.job.path, %period, %epoch, ?duration);
            return self.record(tenure.end(), period, version).await;
        };

        self.report.count(error.outcome());
        let message = "an attempt of a job has failed; the period will run again";
        log_limited!(warn, self.client(), message, &self.job.path, %period, %epoch, %error);
        self.back_off();

        match error {
            Failure::Error(_) => release(tenure.end()).await,
            // The work has not returned, so a part of it may still run on another thread. Dropping
            // the tenure keeps the node of a strict lock for that part.
            Failure::Panic(_) | Failure::Timeout(_) | Failure::Lost(_) => Ok(()),
        }
    }

    /// Records that `period` is done, and releases the lock.
    async fn record(
        &self,
        guard: Guard,
        period: Period,
        version: Version,
    ) -> Result<(), RecipeError> {
        match self.store().replace(&guard, Checkpoint::DoneUntil(period.end), version).await {
            Ok(_) => {}
            // The write has succeeded without a reply, or an operator has reset the job.
            Err(error) if error.kind() == RecipeErrorKind::Conflict => {}
            Err(error) => {
                let message = "cannot record that a period of a job is done; it may run again";
                log_limited!(warn, self.client(), message, &self.job.path, %period, %error);
                return Err(error);
            }
        }
        release(guard).await
    }

    /// Waits until the instance can continue after `error`, or returns it.
    async fn recover(&mut self, error: RecipeError) -> Result<(), RecipeError> {
        match error.kind() {
            // Another recipe uses the job's nodes, or only a person can tell which periods are done.
            RecipeErrorKind::Foreign => return Err(error),
            // Another client has changed the checkpoint or deleted the lock's node.
            RecipeErrorKind::Conflict | RecipeErrorKind::Lost if !error.is_session_over() => {
                self.back_off();
                return Ok(());
            }
            _ => {}
        }

        let session_id = self.client().session_id();
        let path = &*self.job.path;
        let log_refusal = |error: &RecipeError| {
            // The end of the session is logged by the client.
            if !error.is_session_over() {
                let message = "cannot take part in a job; trying again after a backoff";
                tracing::warn!(%session_id, path, %error, "{message}");
            }
        };
        self.interruption.recover(error, log_refusal).await
    }

    /// Takes note of what was just read, and returns what it asks of this instance.
    fn observe(&mut self, stored: Stored) -> Result<Next, RecipeError> {
        let next = match stored {
            Stored::Missing => self.observe_missing(),
            Stored::Valid(checkpoint, version) => self.observe_valid(checkpoint, version)?,
            Stored::Foreign(error) => self.observe_unusable(error)?,
        };
        let period = match next {
            Next::Run(period, _) => Some(period),
            Next::CreateCheckpoint | Next::AwaitCorrection => None,
        };
        self.report.set_due(period.map(|period| period.end));

        // Failures at an earlier period must not delay this one.
        let start = period.map(|period| period.start);
        if start != self.retry.start {
            self.retry = Retry { start, ..Retry::default() };
        }
        Ok(next)
    }

    fn observe_missing(&mut self) -> Next {
        if let Some(previous) = self.previous.take().map(Checkpoint::encode) {
            let message = "the checkpoint of a job was deleted; the job begins again now";
            log_limited!(warn, self.client(), message, &self.job.path, previous);
        }
        Next::CreateCheckpoint
    }

    fn observe_valid(&mut self, valid: Checkpoint, version: Version) -> Result<Next, RecipeError> {
        let now = wall_clock_ms();
        let is_far_ahead = clocks::is_far_ahead(valid.last_time(), now);
        let period = match valid {
            Checkpoint::Begun(period) => period,
            Checkpoint::DoneUntil(start) => match self.period_from(start) {
                Ok(period) => period,
                // The schedule has not run out: an operator has set a year beyond its range.
                Err(error) if is_far_ahead => return self.observe_unusable(error),
                Err(error) => return Err(error),
            },
        };

        self.has_had_checkpoint = true;
        let has_changed = self.previous.replace(valid) != Some(valid);
        if has_changed {
            self.moved_due_times = 0;
        }
        if has_changed && is_far_ahead {
            let checkpoint = valid.encode();
            let host_time = format_time(now);
            let message = "the checkpoint of a job lies in the future; no period runs until then";
            log_limited!(warn, self.client(), message, &self.job.path, checkpoint, host_time);
        }
        Ok(Next::Run(period, version))
    }

    /// Returns `error`, unless this instance is supervised and has had a usable checkpoint: an
    /// operator's typo must not end all replicas of a service.
    fn observe_unusable(&self, error: RecipeError) -> Result<Next, RecipeError> {
        if !self.has_had_checkpoint || !self.interruption.sessions().is_supervised() {
            return Err(error);
        }

        let message = "cannot use the checkpoint of a job; waiting until it is corrected";
        log_limited!(warn, self.client(), message, &self.job.path, %error);
        Ok(Next::AwaitCorrection)
    }

    /// Asks the schedule for the end of the period that begins at `start`.
    fn period_from(&self, start: i64) -> Result<Period, RecipeError> {
        let due = (self.job.schedule)(system_time(start));
        // Rounded up, or else the schedule would return the same due time for the next period.
        let end = due.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().div_ceil(1_000_000);
        let end = i64::try_from(end).unwrap_or(i64::MAX);

        Period::new(start, end).ok_or_else(|| {
            let what = format!(
                "the schedule has returned {} for {}; expected a later time, before the year 10000",
                format_time(end),
                format_time(start)
            );
            RecipeError::invalid_argument(&self.job.path, what)
        })
    }

    fn has_failed_recently(&self) -> bool {
        let Some(FailedAttempt { ended, duration }) = self.failed else { return false };
        let elapsed = self.client().runtime().now().saturating_duration_since(ended);
        elapsed < duration.saturating_mul(PASSING_FACTOR)
    }

    fn back_off(&mut self) {
        self.postpone(AFTER_FAILURE.jittered(self.retry.failures, self.client().random()));
        self.retry.failures = self.retry.failures.saturating_add(1);
    }

    fn postpone(&mut self, delay: Duration) {
        self.retry.not_before = Some(self.client().runtime().now() + delay);
    }

    fn client(&self) -> &Client {
        self.interruption.sessions().client()
    }

    fn store(&self) -> Store {
        Store::new(self.client(), &self.job.path)
    }
}

impl Failure {
    fn outcome(&self) -> AttemptOutcome {
        match self {
            Self::Error(_) => AttemptOutcome::Error,
            Self::Panic(_) => AttemptOutcome::Panic,
            Self::Timeout(_) => AttemptOutcome::Timeout,
            Self::Lost(_) => AttemptOutcome::Lost,
        }
    }
}

/// Releases the lock. Only the end of the session is an error.
async fn release(guard: Guard) -> Result<(), RecipeError> {
    match guard.release().await {
        Err(error) if error.is_session_over() => Err(error.into()),
        // A refused deletion is repeated in the background, and the next node waits for it.
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Converts a time of a checkpoint, or a later one. These are never before 1970.
fn system_time(ms: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs())
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let literal = panic.downcast_ref::<&str>().copied();
    formatted.or(literal).unwrap_or("without a message").to_owned()
}

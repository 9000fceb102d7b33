//! Deterministic simulation: servers, real clients, the user's tasks and injected faults run in one
//! thread and in virtual time, and everything follows from one seed.

mod eras;
mod exploration;
mod faults;
mod hooks;
mod journal;
mod operator;
mod optional_faults;
mod programs;
mod shrink;
mod simulated_link;
mod timeline;
mod timeline_file;
mod unsupported;
pub(crate) mod world;

use std::any::Any;
use std::cell::Cell;
use std::fmt;
use std::future::{Future, poll_fn};
use std::ops::RangeInclusive;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::runtime::Runtime;
use tokio::time::timeout;
use znode::__private::Random;

pub use exploration::{Explored, RunningProgram, explore, with_error};
use exploration::{Explorer, FailedRun, Limits};
use faults::Plan;
pub use faults::{Fault, Faults};
use hooks::{Installed, Observed, count_steps};
use timeline::{Recording, Run};
use unsupported::TIMEOUT_CAUSES;
pub use world::{Holding, World};

use crate::io::peers::switchboard::Switchboard;
use crate::testing::cluster::{ClusterSpec, TestingCluster};

/// The wall clock time at which every simulation starts, since 1970.
const BEGINNING: Duration = Duration::from_secs(1_700_000_000);

/// The stream of random numbers for the delays between servers.
const DELAYS_STREAM: u64 = 1 << 62;

/// A simulation of servers and clients that runs in virtual time. Waiting takes no real time, so a
/// minute with session expiries takes a fraction of a second.
///
/// The servers are a [`TestingCluster`]. The clients are real clients, and all code that uses them
/// is real too: recipes and the user's own code. Each client has its own simulated link with
/// latency. [`Faults`] define how links, servers and the network between the servers fail.
///
/// ```
/// use std::time::Duration;
/// use znode::CreateMode;
/// use znode_testing::{Faults, Simulation};
///
/// Simulation::seeds(1..=20, |simulation| {
///     let faults = Faults::random().until(Duration::from_secs(10));
///     simulation.faults(faults).run(|world| async move {
///         let client = world.connect().await.unwrap();
///         let created = client.create("/order", "", CreateMode::Persistent).await;
///         world.after_faults().await;
///         world.cluster().await_converged().await;
///         // No acknowledged write is lost.
///         let kept = world.cluster().server(1).node("/order").await;
///         assert!(kept.is_some() || created.is_err());
///     });
/// });
/// ```
///
/// Code that connects by itself gets the connect string of [`World::cluster`]. That string reaches
/// the simulated servers, and can reach no real one.
///
/// # Reproducible runs
///
/// Two runs with the same seed are identical if the code under test follows these rules:
/// - It runs on the simulation's runtime, in tasks started with [`World::spawn`] or `tokio::spawn`,
///   and waits for nothing outside of that runtime: no socket, no file, no other thread. A
///   blocking call or `spawn_blocking` is fine if it ends by itself: virtual time waits for both.
/// - It takes the time from [`tokio::time`] and random numbers from [`World::random_below`].
/// - It does not depend on the iteration order of a `HashMap`.
/// - Its `tokio::select!` calls are `biased`, and it does not use `tokio::sync::watch`, which wakes
///   its receivers in random order.
///
/// The clients and the servers follow these rules. Code that breaks a rule can still be tested, but
/// its runs cannot be repeated exactly.
///
/// # Timelines
///
/// When a test fails, [`run`](Self::run) writes an HTML page, and reports its path. The page shows
/// what happened: messages, faults, elections, sessions, and which client held which lock. With
/// [`World::holding`] and [`World::note`], the test can add information to the page. To get such a
/// page for runs that pass, too, set a [`timeline`](Self::timeline).
#[derive(Debug, Clone)]
#[must_use = "a simulation does nothing until it is run"]
pub struct Simulation {
    seed: u64,
    spec: ClusterSpec,
    faults: Faults,
    timeout: Duration,
    timeline: Option<PathBuf>,
    has_sockets: bool,
    like_apache: bool,
    limits: Limits,
}

/// The result of a successful run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finished<T> {
    /// The return value of the test.
    pub value: T,
    /// The virtual time that the run took.
    pub elapsed: Duration,
    /// A hash of everything that clients have sent and received, with the times. Two runs with the
    /// same hash were identical.
    pub trace: u64,
}

/// A test that stores its return value itself. All tests have this type inside of this module, so
/// that the code below is compiled only once, and not again for each test.
type Test<'a> = dyn Fn(World) -> LocalBoxFuture<'a, ()> + 'a;

/// A failed run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The panic message of the test or of one of its tasks, or another reason for the failure,
    /// such as the timeout.
    pub said: String,
    /// The virtual time from the start to the failure.
    pub elapsed: Duration,
    /// The planned faults injected before the failure, each with its time. The faults of an
    /// exploration are only in the text of this value.
    pub faults: Vec<(Duration, Fault)>,
    /// The HTML page that shows the run, if one was written.
    pub timeline: Option<PathBuf>,
    /// The reason why the HTML page could not be written.
    timeline_error: Option<Box<str>>,
    /// Is set if the run belongs to an exploration.
    explored: Option<Box<FailedRun>>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.explored {
            Some(run) => writeln!(f, "{}", run.summary(&self.said))?,
            None => {
                writeln!(f, "seed {} fails after {:?}: {}", self.seed, self.elapsed, self.said)?;
            }
        }

        for (at, fault) in &self.faults {
            writeln!(f, "  {at:?} {fault}")?;
        }
        if let Some(timeline) = &self.timeline {
            writeln!(f, "timeline of this run: {}", timeline.display())?;
        }
        if let Some(error) = &self.timeline_error {
            writeln!(f, "{error}")?;
        }

        if let Some(run) = &self.explored {
            return write!(f, "to repeat this run of seed {}, set {}", self.seed, run.replay());
        }
        write!(f, "to repeat this run, set {REPLAY}={0} or use Simulation::new({0})", self.seed)
    }
}

impl std::error::Error for Failure {}

/// The environment variable that selects the seeds to run, in place of those in the test.
const REPLAY: &str = "ZNODE_SIMULATION_SEED";

/// Parses the value of [`REPLAY`]: a single seed, or a range such as `1..=1000`. Returns `None` if
/// it is invalid or selects no seed.
fn parse_seeds(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once("..=").unwrap_or((text, text));
    let seeds: RangeInclusive<u64> = first.parse().ok()?..=last.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

impl Simulation {
    /// Creates a simulation with three servers, no faults, and a timeout of ten minutes of virtual
    /// time.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            spec: ClusterSpec::new(3),
            faults: Faults::none(),
            timeout: Duration::from_secs(600),
            timeline: None,
            has_sockets: true,
            like_apache: false,
            limits: Limits::default(),
        }
    }

    /// Sets the specification of the cluster. The servers always keep their data in memory, even if
    /// the specification sets a data directory, and their wall clocks all start at the same time.
    pub fn cluster(mut self, spec: ClusterSpec) -> Self {
        self.spec = spec;
        self
    }

    /// Gives all servers [`InstanceSpec::like_apache`](crate::InstanceSpec::like_apache), also
    /// those of a [`cluster`](Self::cluster) that is set later. Use it for each new test.
    ///
    /// With this setting, each panic on the thread of the simulation fails the run: also one in a
    /// task of `tokio::spawn`, and one that the code catches.
    pub fn like_apache(mut self) -> Self {
        self.like_apache = true;
        self
    }

    /// Sets the faults to inject.
    pub fn faults(mut self, faults: Faults) -> Self {
        self.faults = faults;
        self
    }

    /// Sets the timeout in virtual time. A test that has not ended by then fails, since it probably
    /// waits for something that never happens.
    ///
    /// Virtual time advances only while all tasks wait. So a run also fails after a million polls
    /// of its tasks, or a quarter as many errors of its clients, at one instant.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }

    /// Makes the run fail if the test opens a socket of tokio. By default, a test can use sockets,
    /// but then its runs cannot be repeated exactly.
    ///
    /// Runs without sockets take less processor time, because tokio does not ask the operating
    /// system for events each time the clock advances.
    pub fn without_sockets(mut self) -> Self {
        self.has_sockets = false;
        self
    }

    /// Records the run, and writes an HTML page about it to this file, even if the run passes.
    /// Directories that do not exist are created, and an existing file is replaced. Recording takes
    /// some time and memory, but does not change the run.
    ///
    /// For simulations without this setting, the environment variable `ZNODE_SIMULATION_TIMELINE`
    /// can contain the path of a directory. Each run is then recorded in this directory, in a file
    /// that is named after the test and the seed.
    ///
    /// ```
    /// use znode::CreateMode;
    /// use znode_testing::Simulation;
    ///
    /// let file = std::env::temp_dir().join("znode-example.html");
    /// Simulation::new(1).timeline(&file).run(|world| async move {
    ///     let client = world.connect().await.unwrap();
    ///     client.create("/lock", "", CreateMode::Ephemeral).await.unwrap();
    ///     let _held = world.holding(&client, "the lock");
    ///     world.note(&client, "writes the first line");
    /// });
    /// assert!(std::fs::read_to_string(&file).unwrap().contains("writes the first line"));
    /// ```
    pub fn timeline(mut self, file: impl Into<PathBuf>) -> Self {
        self.timeline = Some(file.into());
        self
    }

    /// Returns the seed.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// Calls `run` with a simulation for each of these seeds. The environment variable
    /// `ZNODE_SIMULATION_SEED` selects other seeds: a single one, to repeat a failure, or a range
    /// such as `1..=1000`, for example in a longer test at night.
    ///
    /// # Panics
    /// If `run` panics, or if the environment variable is neither a number nor a range.
    pub fn seeds(seeds: impl IntoIterator<Item = u64>, run: impl Fn(Self)) {
        // CI systems set variables to an empty text when they have no value for them.
        let Some(text) = std::env::var(REPLAY).ok().filter(|text| !text.is_empty()) else {
            for seed in seeds {
                run(Self::new(seed));
            }
            return;
        };

        let Some(selected) = parse_seeds(&text) else {
            panic!("{REPLAY}={text}: must be a number, or a range such as 1..=1000");
        };
        for seed in selected {
            run(Self::new(seed));
        }
    }

    /// Runs a test and returns its result.
    ///
    /// If the test fails, it is run again with fewer and fewer faults, to find out which faults
    /// cause the failure. A run reproduces the failure if it fails with the same message, apart
    /// from numbers. The search ends after about 200 runs, so the reported faults can include some
    /// that are not necessary for the failure. A fault is always removed together with the
    /// [`Fault`] that repairs it. The repeated runs log nothing.
    ///
    /// By default, only the final run is recorded. Its timeline is written to the directory
    /// `znode-simulation` in the `target` directory of the test, or in the directory for temporary
    /// files if there is no `target` directory. To record a run that passes, too, set a
    /// [`timeline`](Self::timeline).
    ///
    /// # Panics
    /// If the test or a task that it has [spawned](World::spawn) panics, or if the test does not
    /// end within the timeout. The message contains the seed, the injected faults and the path
    /// of the timeline. This method also panics if the [timeline](Self::timeline) of a run that
    /// passes cannot be written.
    pub fn run<T, F: Future<Output = T>>(&self, test: impl Fn(World) -> F) -> T {
        let value = Cell::new(None);
        self.run_or_shrink(&|world| {
            let test = test(world);
            async { value.set(Some(test.await)) }.boxed_local()
        });
        value.take().expect("a test that passes has returned a value")
    }

    fn run_or_shrink(&self, test: &Test<'_>) {
        if let Err(failure) = self.try_run_erased(test) {
            panic!("{}", shrink::shrink(self, failure, test));
        }
    }

    /// Runs a test once, without searching for a smaller set of faults.
    ///
    /// # Errors
    /// The test or a task that it has [spawned](World::spawn) has panicked, or the test has not
    /// ended within the timeout. The failure has a timeline only if one was
    /// [requested](Self::timeline).
    ///
    /// # Panics
    /// If the cluster cannot be started, because it has no servers or too many, or if the
    /// [timeline](Self::timeline) of a run that passes cannot be written.
    pub fn try_run<T, F: Future<Output = T>>(
        &self,
        test: impl FnOnce(World) -> F,
    ) -> Result<Finished<T>, Failure> {
        // A `Test` is an `Fn`, so it can take the test and store the value only through cells.
        let test = Cell::new(Some(test));
        let value = Cell::new(None);
        let finished = self.try_run_erased(&|world| {
            let test = test.take().expect("the test is run once")(world);
            async { value.set(Some(test.await)) }.boxed_local()
        })?;

        let value = value.take().expect("a test that passes has returned a value");
        Ok(Finished { value, elapsed: finished.elapsed, trace: finished.trace })
    }

    fn try_run_erased(&self, test: &Test<'_>) -> Result<Finished<()>, Failure> {
        let Some(file) = self.requested_timeline() else { return self.run_once(test, None) };

        let recording = Arc::new(Recording::default());
        let finished = match self.run_once(test, Some(&recording)) {
            Ok(finished) => finished,
            Err(failure) => return Err(failure.drawn(&file, &recording, None)),
        };
        self.draw_passed(&file, &recording, finished.elapsed);
        Ok(finished)
    }

    fn draw_passed(&self, file: &Path, recording: &Recording, elapsed: Duration) {
        let run = Run { seed: self.seed, elapsed, failure: None, unneeded_faults: None };
        if let Err(error) = timeline_file::write(file, &recording.page(&run)) {
            panic!("{error}");
        }
    }

    /// Returns the file for the timeline, if the test or an environment variable requests a
    /// timeline.
    fn requested_timeline(&self) -> Option<PathBuf> {
        self.timeline.clone().or_else(|| timeline_file::requested(self.seed))
    }

    /// Runs a test once, and records the run if there is a recording.
    fn run_once(
        &self,
        test: &Test<'_>,
        recording: Option<&Arc<Recording>>,
    ) -> Result<Finished<()>, Failure> {
        self.run_with(test, recording, None)
    }

    fn run_with(
        &self,
        test: &Test<'_>,
        recording: Option<&Arc<Recording>>,
        explorer: Option<&Arc<Explorer>>,
    ) -> Result<Finished<()>, Failure> {
        let _hooks = Installed::new();
        let runtime = self.build_runtime();
        let spec =
            if self.like_apache { self.spec.clone().like_apache() } else { self.spec.clone() };
        let world = runtime.block_on(self.begin(&spec, recording, explorer));

        let _observed = Observed::new(&world, spec.is_like_apache());
        let run = AssertUnwindSafe(|| runtime.block_on(self.run_and_check(&world, test)));
        let outcome = catch_unwind(run).unwrap_or_else(|payload| Err(panic_message(&*payload)));

        // Outside of the runtime, tokio would read the real clock.
        let _guard = runtime.enter();
        let elapsed = world.elapsed();
        if let Some(recording) = recording {
            recording.end();
        }

        match outcome {
            Ok(()) => Ok(Finished { value: (), elapsed, trace: world.trace() }),
            Err(said) => Err(Failure {
                seed: self.seed,
                said,
                elapsed,
                faults: world.happened(),
                timeline: None,
                timeline_error: None,
                explored: None,
            }),
        }
    }

    /// Builds the runtime of one run. Its paused clock advances only when all tasks wait.
    fn build_runtime(&self) -> Runtime {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        if self.has_sockets {
            builder.enable_all();
        }
        builder.enable_time().start_paused(true);
        builder.build().unwrap_or_else(|error| panic!("cannot create a tokio runtime: {error}"))
    }

    /// Returns the planned faults of this run.
    fn plan(&self) -> Plan {
        self.faults.draw(self.seed, self.spec.count())
    }

    #[expect(clippy::disallowed_methods, reason = "the wall clock follows the paused clock")]
    async fn begin(
        &self,
        spec: &ClusterSpec,
        recording: Option<&Arc<Recording>>,
        explorer: Option<&Arc<Explorer>>,
    ) -> World {
        let beginning = SystemTime::UNIX_EPOCH + BEGINNING;
        // `Installed` restores the previous clock after the run.
        znode::__private::task::replace_wall_clock(Some((beginning, tokio::time::Instant::now())));

        let switchboard = Switchboard::default();
        if let Some(recording) = recording.cloned() {
            switchboard.record_to(recording);
        }

        let simulated = spec.clone().simulated(beginning);
        let started = TestingCluster::start_on(simulated, switchboard.clone()).await;
        let cluster = started.unwrap_or_else(|error| panic!("cannot start the cluster: {error}"));
        if spec.is_like_apache() {
            let seed = explorer.map_or(self.seed, |explorer| explorer.timing_seed(self.seed));
            switchboard.delay_randomly(spec.count(), Random::stream(seed, DELAYS_STREAM));
        }

        World::new(cluster, self.seed, recording.cloned(), explorer.cloned())
    }

    /// Runs the test until it ends, the timeout is reached, or one of its spawned tasks panics.
    async fn run_and_check(&self, world: &World, test: &Test<'_>) -> Result<(), String> {
        let plan = self.plan();
        let injector = world.clone();
        tokio::spawn(async move { injector.carry_out(plan).await }.boxed());

        let mut test = test(world.clone());
        if let Some(explorer) = world.explorer() {
            tokio::spawn(Arc::clone(explorer).inject(world.clone()).boxed());
            test = explorer.test.gate(test).boxed_local();
        }

        let counted = poll_fn(|context| {
            count_steps(1);
            test.poll_unpin(context)
        });
        let limit = self.timeout;
        tokio::select! {
            biased;
            said = world.first_failure() => return Err(said),
            outcome = timeout(limit, counted) => outcome.map_err(|_| {
                format!("the test has not ended within {limit:?} of virtual time; {TIMEOUT_CAUSES}")
            })?,
        }

        // A failure during the last poll of the test has not been seen above.
        if let Some(said) = world.first_failure().now_or_never() {
            return Err(said);
        }

        let cluster = world.cluster();
        for id in cluster.ids() {
            let failure = cluster.server(id).shared().lock().test_failure();
            if let Some(said) = failure {
                return Err(said);
            }
        }
        Ok(())
    }
}

/// Returns the message of a panic, or a better one if tokio has panicked because it has no IO.
fn panic_message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
    let text = text.unwrap_or("a panic without a message");
    unsupported::explain(text).unwrap_or(text).to_owned()
}

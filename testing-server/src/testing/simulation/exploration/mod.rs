//! Exploration: runs a test once without a fault, then once for each fault at each request, and
//! then with second faults in the recovery from these.
//!
//! | file | content |
//! |---|---|
//! | [`program`] | starts the programs under test |
//! | [`tap`] | finds the requests, replies and events in the data of a connection |
//! | [`external`] | carries the writes to other systems |
//! | [`explorer`] | numbers all of these, and notices when a fault of this run is due |
//! | [`fault_kind`] | the kinds of faults, and the name of a run |
//! | [`injector`] | injects a fault, describes it, and repairs it |
//! | [`recovery`] | finds the places for second faults, and chooses among them |
//! | [`limits`] | the settings, and the samples that follow from them |
//! | [`report`] | the result, and the report of a failure |

mod explorer;
mod external;
mod fault_kind;
mod injector;
mod limits;
mod program;
mod recovery;
mod report;
mod tap;

use std::error::Error;
use std::sync::Arc;

use futures::FutureExt;
use znode::Random;

pub(super) use explorer::Explorer;
use fault_kind::{RunName, Target};
pub(super) use limits::Limits;
pub use program::RunningProgram;
pub(super) use program::split_host;
pub use report::Explored;
pub(super) use report::FailedRun;
pub(super) use tap::{Passed, Tap};

use super::timeline::Recording;
use super::{Failure, Simulation, Test, World, timeline_file};

/// The environment variable that selects one run.
const REPLAY: &str = "ZNODE_EXPLORATION_RUN";

/// Runs a test once without a fault, and then once for each fault at each request of its
/// [programs](World::program). Further runs add a second fault while a program recovers from the
/// first. Prints and returns what was tried.
///
/// The [manual](znode::manual::exploration) lists the faults. This function uses three servers and
/// the seed 1; [`Simulation::explore`] takes other settings.
///
/// ```
/// use znode::{Client, CreateMode};
///
/// async fn install(servers: String) -> Result<(), znode::Error> {
///     let client = Client::connect(&servers).await?;
///     client.create("/app", "", CreateMode::Persistent).await.map(drop)
/// }
///
/// znode_testing::explore(async |world| {
///     if let Some(Ok(())) = world.program(install).await {
///         assert!(world.connect().await?.exists("/app").await?.is_some());
///     }
///     Ok(())
/// });
/// ```
///
/// # Panics
/// If a run fails: the test returns an error, any task panics, or the test does not end. The
/// message names the requests and their faults. Also if no program has sent a request, or if
/// `ZNODE_EXPLORATION_RUN` names no run of this test.
#[track_caller]
pub fn explore<F>(test: impl Fn(World) -> F) -> Explored
where
    F: Future<Output = Result<(), Box<dyn Error>>>,
{
    Simulation::new(1).explore(test)
}

impl Simulation {
    /// Does what [`explore`] does, with the seed and the settings of this simulation. Each run is
    /// also [`like_apache`](Self::like_apache) and [`without_sockets`](Self::without_sockets).
    ///
    /// # Panics
    /// As [`explore`] does.
    #[track_caller]
    pub fn explore<F>(&self, test: impl Fn(World) -> F) -> Explored
    where
        F: Future<Output = Result<(), Box<dyn Error>>>,
    {
        match self.try_explore(test) {
            Ok(explored) => {
                println!("{explored}");
                explored
            }
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Explores a test as [`explore`](Self::explore) does, but returns the report.
    ///
    /// # Errors
    /// The first run that has failed, with its timeline.
    ///
    /// # Panics
    /// If no program has sent a request, if `ZNODE_EXPLORATION_RUN` names no run of this test, and
    /// as [`try_run`](Self::try_run) does.
    pub fn try_explore<F>(&self, test: impl Fn(World) -> F) -> Result<Explored, Failure>
    where
        F: Future<Output = Result<(), Box<dyn Error>>>,
    {
        self.clone().like_apache().without_sockets().explore_erased(&|world| {
            let test = test(world.clone());
            let checked = async move {
                if let Err(error) = test.await {
                    world.fail(format!("the test has returned an error: {error}"));
                }
            };
            checked.boxed_local()
        })
    }

    fn explore_erased(&self, test: &Test<'_>) -> Result<Explored, Failure> {
        let baseline = self.explore_once(test, &[])?;
        let (possible, baseline) =
            baseline.change(|state| (state.possible.clone(), state.sent.clone()));
        assert!(
            !possible.is_empty(),
            "nothing to explore: no program has sent a request; start the code under test with \
             World::program, and let it run before the test ends or calls World::after_faults"
        );
        let mut explored = Explored {
            requests: baseline.len(),
            possible_runs: possible.len(),
            runs: 0,
            faults: Vec::new(),
            possible_pairs: 0,
            pairs: Vec::new(),
        };
        if let Some(name) = requested_run() {
            return self.replay(test, &name, &possible, explored);
        }
        let (singles, pairs_max) = self.limits.select(possible, self.seed);
        let mut pairs = Vec::new();
        for first in singles {
            let run = self.explore_once(test, &[first])?;
            explored.runs += 1;
            if let Some(fault) = run.faults().pop() {
                explored.faults.push(fault);
                let in_any = self.limits.second_fault_in_any_program;
                pairs.extend(recovery::pairs(first, &baseline, &run.lock().sent, in_any));
            }
        }
        explored.possible_pairs = pairs.len();
        for pair in recovery::choose(pairs, pairs_max, &mut Random::new(self.seed)) {
            let faults = self.explore_once(test, &pair)?.faults();
            explored.pairs.extend(<[String; 2]>::try_from(faults));
        }
        Ok(explored)
    }

    /// Makes the one run that the environment names.
    fn replay(
        &self,
        test: &Test<'_>,
        name: &RunName,
        possible: &[Target],
        mut explored: Explored,
    ) -> Result<Explored, Failure> {
        let Some(first) = name.0.first() else { return Ok(explored) };
        assert!(
            possible.contains(first),
            "{REPLAY}={name}: this test has no such run with seed {}; select only the test whose \
             report has named the run",
            self.seed
        );
        let faults = self.explore_once(test, &name.0)?.faults();
        assert!(
            faults.len() == name.0.len(),
            "{REPLAY}={name}: the run has passed without reaching this fault; the test has \
             changed, or takes another course each time"
        );
        match <[String; 2]>::try_from(faults) {
            Ok(pair) => (explored.possible_pairs, explored.pairs) = (1, vec![pair]),
            Err(faults) => (explored.runs, explored.faults) = (1, faults),
        }
        Ok(explored)
    }

    /// Records each run, because a repetition of ordinary code may take another course.
    fn explore_once(&self, test: &Test<'_>, targets: &[Target]) -> Result<Arc<Explorer>, Failure> {
        let explorer = Arc::new(Explorer::new(targets));
        let recording = Arc::new(Recording::default());
        let file = self.requested_timeline();
        match self.run_with(test, Some(&recording), Some(&explorer)) {
            Ok(finished) => {
                if let Some(file) = file {
                    self.draw_passed(&file, &recording, finished.elapsed);
                }
                Ok(explorer)
            }
            Err(mut failure) => {
                failure.explored = Some(Box::new(explorer.failed_run()));
                let file = file.unwrap_or_else(|| timeline_file::of_failure(self.seed));
                Err(failure.drawn(&file, &recording, None))
            }
        }
    }
}

/// Returns the run that the environment selects.
fn requested_run() -> Option<RunName> {
    let text = std::env::var(REPLAY).unwrap_or_default();
    let text = Some(text.trim()).filter(|text| !text.is_empty())?;
    let name = RunName::parse(text);
    assert!(name.is_some(), "{REPLAY}={text}: must be from a report, such as lost-reply.1.2");
    name
}

//! Exploration: runs a test once without a fault, then once for each fault at each request, then
//! with second faults in the recovery from these, and then with extra faults.
//!
//! | file | content |
//! |---|---|
//! | [`stages`] | makes the runs, in their order, and looks for a race behind a failure |
//! | [`limits`] | the settings, and the samples that follow from them |
//! | [`coverage`] | finds the kinds of runs that the samples leave out |
//! | [`recovery`] | finds the places for second faults, and chooses among them |
//! | [`extras`] | finds the variants of a fault, and the late writes of other schedules |
//! | [`fault_kind`], [`run_name`] | the kinds of faults, and the name of a run |
//! | [`program`] | starts the programs under test |
//! | [`threads`] | notices that a program awaits another thread |
//! | [`tap`] | finds the requests, replies, events and pings in the data of a connection |
//! | [`external`] | carries the writes to other systems |
//! | [`explorer`] | numbers all of these, and notices when a fault of this run is due |
//! | [`injector`] | injects a fault, describes it, and repairs it |
//! | [`outage`] | does that for an expiry and its variants |
//! | [`cut_off`], [`slow_commit`] | do it for the extra faults between servers |
//! | [`containers`] | removes the containers with written data, before the checks of the test |
//! | [`report`], [`progress`] | the result, the report of a failure, and the lines before them |
//!
//! # Adding a fault
//!
//! - A fault must not last much longer than an expiry, because tests have their own timeouts.
//! - It must fail no request of the test's own clients. A program is told apart from these by its
//!   connect string, which names the program.
//! - The report describes a fault step by step, each step after it has happened. A step waits for
//!   the arrival of the data that it depends on, never for a time that should be enough.
//! - A sample must have each kind of fault. A kill by the test itself does not count as a fault.

mod containers;
mod coverage;
mod cut_off;
mod explorer;
mod external;
mod extras;
mod fault_kind;
mod injector;
mod limits;
mod outage;
mod program;
mod progress;
mod recovery;
mod report;
mod run_name;
mod slow_commit;
mod stages;
mod tap;
mod threads;

use std::error::Error;
use std::fmt::Display;
use std::pin::Pin;
use std::rc::Rc;

use futures::FutureExt;

pub(super) use explorer::Explorer;
pub(super) use limits::Limits;
pub use program::RunningProgram;
pub(super) use program::split_host;
pub use report::Explored;
pub(super) use report::FailedRun;
use run_name::RunName;
use stages::Exploration;
pub(super) use tap::{Passed, Tap};

use super::{Failure, Simulation, Test, World};

/// The environment variable that selects one run.
const REPLAY: &str = "ZNODE_EXPLORATION_RUN";

/// Runs a test once without a fault, and then once for each fault at each request of its
/// [programs](World::program). Further runs add a second fault while a program recovers from the
/// first, or an [extra fault](Simulation::extra_limit). Prints and returns what was tried.
///
/// The [manual](znode::manual::exploration) lists the faults. This function uses three servers and
/// the seed 1; [`Simulation::explore`] takes other settings. A test with another error type needs
/// [`with_error`].
///
/// The requests that open and close a session get only `lost-request`, `lost-reply`,
/// `killed-leader` and `crash`. Only the first ping after other work gets faults. The holder of a
/// lock sends its heartbeats sooner: they get faults the first time, and again when a ping would be
/// due. A periodic request gets them the first two times, and then counts as a ping. A read, check
/// or `set_data` is periodic if the client has repeated the same bytes for a while, without a
/// create, a delete or an event in between.
///
/// After ten seconds of real time, and then every ten seconds, a line on stderr shows the progress.
/// On a terminal, the test harness does not capture it.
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

/// Adapts a test with the error type `E` for [`explore`] and its methods on [`Simulation`].
///
/// These expect `Box<dyn Error>`, into which `?` cannot convert a `Box<dyn Error + Send + Sync>`.
///
/// ```
/// use znode::Client;
/// use znode_testing::{explore, with_error};
///
/// type Error = Box<dyn std::error::Error + Send + Sync>;
///
/// async fn check(servers: String) -> Result<(), Error> {
///     Client::connect(&servers).await?.exists("/app").await?;
///     Ok(())
/// }
///
/// explore(with_error::<Error>(async |world| {
///     world.program(check).await;
///     check(world.cluster().connect_string()).await?;
///     Ok(())
/// }));
/// ```
#[expect(clippy::type_complexity, reason = "an alias would hide the type from the documentation")]
pub fn with_error<'a, E: Display>(
    test: impl AsyncFn(World) -> Result<(), E> + 'a,
) -> impl Fn(World) -> Pin<Box<dyn Future<Output = Result<(), Box<dyn Error>>> + 'a>> {
    // The future of each run borrows from the test.
    let test = Rc::new(test);
    move |world| {
        let test = Rc::clone(&test);
        Box::pin(async move { test(world).await.map_err(|error| error.to_string().into()) })
    }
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
        let simulation = self.clone().like_apache().without_sockets();
        simulation.explore_erased(&|world| {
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
        Exploration::new(self, test).finish(requested_run().as_ref())
    }
}

/// Returns the run that the environment selects.
fn requested_run() -> Option<RunName> {
    let text = std::env::var(REPLAY).unwrap_or_default();
    let text = text.trim();
    if text.is_empty() {
        return None;
    }

    let name = RunName::parse(text);
    assert!(name.is_some(), "{REPLAY}={text}: must be from a report, such as lost-reply.1.2");
    name
}

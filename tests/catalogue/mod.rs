//! One use of each recipe, for the suites that test all recipes in the same way.
//!
//! A use needs one client and no tokio runtime. Its nodes are at its path, below it or beside it.
//! It survives lost replies, and can be repeated at the same path. A recipe that is added to
//! [`USES`] is tested with lost connections, on plain threads, on older servers, and for its costs.
//! A suite that needs its own table of recipes calls [`assert_covers`], so it misses no new one.

mod coordination;
mod data;
mod locks;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use znode::Client;
use znode_recipes::{LockError, RecipeError};
use znode_testing::Simulation;

/// The time to live of the `TtlNode`.
pub const TTL: Duration = Duration::from_secs(60);

/// A time limit that is meant to pass.
const MOMENT: Duration = Duration::from_millis(5);

/// A use of a recipe.
#[derive(Debug, Clone, Copy)]
pub struct Use {
    /// The name of its function.
    pub name: &'static str,
    /// The name by which the tables of the manual list the recipe.
    pub recipe: &'static str,
    /// The minor number of the first release of ZooKeeper 3 that has the operations of the recipe.
    pub since: u32,
    begin: fn(Client, String) -> BoxFuture<'static, Begun>,
}

/// The rest of a use, which owns the handles and guards that the program still has. Awaiting it
/// releases them. Dropping it drops them.
pub type Rest = BoxFuture<'static, Result<(), Failure>>;

/// The result of the first part of a use.
pub type Begun = Result<Rest, Failure>;

/// The error of a use.
#[derive(Debug)]
pub enum Failure {
    /// The error of a plain operation.
    Client(znode::Error),
    /// The error of a lock or an election.
    Lock(LockError),
    /// The error of another recipe.
    Recipe(RecipeError),
}

macro_rules! uses {
    ($($module:ident::$name:ident of $recipe:literal since $since:literal,)*) => {
        &[$(Use {
            name: stringify!($name),
            recipe: $recipe,
            since: $since,
            begin: |client, path| Box::pin($module::$name(client, path)),
        }),*]
    };
}

/// All uses.
pub const USES: &[Use] = uses![
    locks::mutex of "Mutex" since 4,
    locks::strict_mutex of "Mutex" since 4,
    locks::reentrant_guard of "Mutex" since 4,
    locks::lock_delay of "with_lock_delay" since 4,
    locks::guarded_writes of "GuardedClient" since 4,
    locks::read_write_lock of "ReadWriteLock" since 4,
    locks::semaphore of "Semaphore" since 4,
    locks::shared_limit of "Semaphore" since 4,
    locks::multi_lock of "MultiLock" since 4,
    locks::leader_latch of "LeaderLatch" since 4,
    locks::leader_selector of "LeaderSelector" since 4,
    locks::hot_standby of "HotStandby" since 4,
    locks::cold_standby of "ColdStandby" since 6,
    locks::periodic_job of "PeriodicJob" since 4,
    data::client_methods of "Client" since 4,
    data::counter of "Counter" since 4,
    data::cached_counter of "CachedCounter" since 4,
    data::unique_ids of "UniqueIds" since 4,
    data::atomic_value of "AtomicValue" since 4,
    data::queue of "Queue" since 4,
    data::queue_attempts of "Queue" since 4,
    data::queue_worker of "Queue" since 4,
    data::pipeline of "Queue" since 4,
    data::simple_queue of "SimpleQueue" since 4,
    data::sharded_queue of "ShardedQueue" since 4,
    data::cache of "Cache" since 6,
    data::configuration of "Configuration" since 4,
    coordination::barrier of "Barrier" since 4,
    coordination::double_barrier of "DoubleBarrier" since 4,
    coordination::countdown_latch of "CountdownLatch" since 4,
    coordination::two_phase_commit of "TwoPhaseCommit" since 4,
    coordination::persistent_node of "PersistentNode" since 4,
    coordination::ttl_node of "TtlNode" since 5,
    coordination::group of "Group" since 4,
    coordination::discovery of "Discovery" since 4,
    coordination::partitioner of "Partitioner" since 4,
];

/// Checks that the rows of a table have each recipe of the catalogue, except those in `left_out`.
/// The name of a row contains its recipe as a whole word, as in `Mutex::lock, waiting`.
///
/// # Panics
/// If a recipe has no row, or if `left_out` names one that has a row or does not exist.
#[track_caller]
pub fn assert_covers<'a>(rows: impl IntoIterator<Item = &'a str>, left_out: &[&str]) {
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let words: BTreeSet<_> = rows.into_iter().flat_map(|row| row.split(is_separator)).collect();

    let recipes = USES.iter().map(|it| it.recipe);
    let missing: BTreeSet<_> = recipes.filter(|recipe| !words.contains(recipe)).collect();
    assert_eq!(missing, left_out.iter().copied().collect(), "the recipes without a row");
}

/// From this scale on, a [`sampled`] exploration has each single fault.
const EXHAUSTIVE_SCALE: usize = 200;

/// Returns the number of runs with two faults for the exploration of a recipe: the part of the scale
/// that the single faults do not need.
pub fn pair_count() -> usize {
    crate::support::scaled(1_usize).saturating_sub(EXHAUSTIVE_SCALE)
}

/// Returns the distance between the rows of a table that a test tries, or between the steps at
/// which it disturbs a use. The large form of such a test tries each one.
pub fn stride() -> usize {
    crate::support::size(3, 1)
}

/// Limits an exploration to a sample. For each of `seeds` times the scale, it has four runs with a
/// plain fault, one with a delay, and one with an extra fault. From 200 on, it has each single
/// fault.
pub fn sampled(simulation: Simulation, seeds: usize) -> Simulation {
    let seeds = crate::support::scaled(seeds);
    simulation.run_limit(4 * seeds).delay_limit(seeds).extra_limit(seeds).pair_limit(pair_count())
}

impl Use {
    /// Returns the use with this name.
    pub fn named(name: &str) -> Self {
        *USES.iter().find(|it| it.name == name).unwrap_or_else(|| panic!("{name} is no use"))
    }

    /// Uses the recipe up to a point at which the program still has its handles and guards.
    pub fn begin(&self, client: &Client, path: &str) -> BoxFuture<'static, Begun> {
        (self.begin)(client.clone(), path.to_owned())
    }

    /// Uses the recipe, and releases everything.
    pub fn run(&self, client: &Client, path: &str) -> Rest {
        let begun = self.begin(client, path);
        Box::pin(async { begun.await?.await })
    }

    /// Runs the use at the child of `parent` that has its name.
    pub fn run_below(&self, client: &Client, parent: &str) -> Rest {
        self.run(client, &format!("{parent}/{self}"))
    }
}

impl fmt::Display for Use {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name)
    }
}

impl Failure {
    /// Returns the kind of the client's error, if that is the cause.
    pub fn client_kind(&self) -> Option<znode::ErrorKind> {
        match self {
            Self::Client(error) => Some(error.kind()),
            Self::Lock(error) => error.client_error().map(znode::Error::kind),
            Self::Recipe(error) => error.client_error().map(znode::Error::kind),
        }
    }

    /// Returns whether the session has ended.
    pub fn is_session_over(&self) -> bool {
        match self {
            Self::Client(error) => error.is_session_over(),
            Self::Lock(error) => error.is_session_over(),
            Self::Recipe(error) => error.is_session_over(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(error) => error.fmt(f),
            Self::Lock(error) => error.fmt(f),
            Self::Recipe(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for Failure {}

impl From<znode::Error> for Failure {
    fn from(error: znode::Error) -> Self {
        Self::Client(error)
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<RecipeError> for Failure {
    fn from(error: RecipeError) -> Self {
        Self::Recipe(error)
    }
}

/// Ends the first part of a use. `rest` must do nothing before it is polled.
fn finish_with<E: Into<Failure>>(
    rest: impl Future<Output = Result<(), E>> + Send + 'static,
) -> Begun {
    Ok(Box::pin(async { rest.await.map_err(Into::into) }))
}

/// Ends the first part of a use whose handles only have to be dropped.
fn keep(handles: impl Send + 'static) -> Begun {
    Ok(Box::pin(async {
        drop(handles);
        Ok(())
    }))
}

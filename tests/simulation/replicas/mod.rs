//! Each long-lived recipe beside a bad replica, and through a rolling deploy.
//!
//! A cell of [`ROWS`] compares the work of four healthy replicas with that in a run without
//! trouble. `docs/deploys.md` explains each cell that is not [`UNHARMED`].

mod coordination;
mod data;
mod limits;
mod locks;
mod parts;
mod service;

use std::ops::RangeInclusive;
use std::time::Duration;

use znode_testing::Simulation;
use znode_tests::catalogue::assert_covers;
use znode_tests::support::{given_seed, scale, size};

use self::service::{Main, Trouble, measure};

const MINUTE: Duration = Duration::from_secs(60);

const TROUBLES: [Trouble; 4] =
    [Trouble::CrashLoop, Trouble::Hangs, Trouble::Fails, Trouble::RollingDeploy];

/// The work of the healthy replicas, in percent of that without trouble.
type Share = RangeInclusive<u32>;

const UNHARMED: Share = 90..=110;
const STALLED: Share = 0..=15;

/// One use of recipes, and what each of the [`TROUBLES`] may cost.
struct Row {
    name: &'static str,
    /// The names in the catalogue.
    recipes: &'static [&'static str],
    main: Main,
    /// How long the work is counted.
    minutes: u32,
    shares: [Share; 4],
}

macro_rules! rows {
    ($($module:ident::$name:ident of $recipes:tt for $minutes:literal: $shares:expr,)*) => {
        &[$(Row {
            name: stringify!($name),
            recipes: &$recipes,
            main: |replica| Box::pin($module::$name(replica)),
            minutes: $minutes,
            shares: $shares,
        }),*]
    };
}

const ROWS: &[Row] = rows![
    locks::mutex of ["Mutex"] for 2: [STALLED, STALLED, UNHARMED, UNHARMED],
    locks::guarded_writes of ["GuardedClient", "with_lock_delay"] for 2:
        [STALLED, STALLED, UNHARMED, UNHARMED],
    locks::read_write_lock of ["ReadWriteLock"] for 2: [STALLED, STALLED, 70..=110, UNHARMED],
    locks::multi_lock of ["MultiLock"] for 2: [STALLED, STALLED, UNHARMED, UNHARMED],
    locks::semaphore of ["Semaphore"] for 2: [STALLED, 45..=55, UNHARMED, UNHARMED],
    locks::leader_latch of ["LeaderLatch"] for 2: [UNHARMED, STALLED, STALLED, UNHARMED],
    locks::leader_selector of ["LeaderSelector"] for 2: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    locks::hot_standby of ["HotStandby"] for 2: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    locks::cold_standby of ["ColdStandby"] for 2: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    locks::periodic_job of ["PeriodicJob"] for 12: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    locks::frequent_job of ["PeriodicJob"] for 2: [0..=40, UNHARMED, UNHARMED, UNHARMED],
    data::numbers of ["Counter", "CachedCounter", "UniqueIds", "AtomicValue"] for 2:
        [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    data::queue of ["Queue"] for 2: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    data::sharded_queue of ["ShardedQueue"] for 2: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    data::simple_queue of ["SimpleQueue"] for 2: [UNHARMED, UNHARMED, 50..=90, UNHARMED],
    data::cached_nodes of ["Cache", "PersistentNode", "TtlNode"] for 2:
        [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    data::configuration of ["Configuration"] for 2: [UNHARMED, UNHARMED, UNHARMED, UNHARMED],
    coordination::group of ["Group"] for 2: [45..=65, 75..=85, 75..=85, UNHARMED],
    coordination::discovery of ["Discovery"] for 2: [85..=95, UNHARMED, UNHARMED, UNHARMED],
    coordination::double_barrier of ["DoubleBarrier"] for 2: [STALLED, STALLED, UNHARMED, UNHARMED],
    coordination::two_phase_commit of ["TwoPhaseCommit"] for 2:
        [UNHARMED, UNHARMED, STALLED, UNHARMED],
    coordination::partitioner of ["Partitioner"] for 2: [UNHARMED, 75..=85, 75..=85, UNHARMED],
];

/// The entries of the catalogue that no replica keeps using: plain operations, and recipes that
/// open once and have no node of a waiter.
const SHORT_LIVED: [&str; 3] = ["Client", "Barrier", "CountdownLatch"];

/// The cells that run without a scale.
const SAMPLE: [(&str, Trouble); 4] = [
    ("mutex", Trouble::CrashLoop),
    ("frequent_job", Trouble::Hangs),
    ("leader_latch", Trouble::Fails),
    ("partitioner", Trouble::CrashLoop),
];

/// A seed with all cells takes so long that only each such step of the scale adds one.
const SCALE_PER_SEED: u32 = 100;

#[test]
fn healthy_replicas_do_as_much_work_as_the_manual_says() {
    let first = given_seed().unwrap_or(1);
    let seeds = first..first + u64::from(scale().div_ceil(SCALE_PER_SEED));
    Simulation::seeds(seeds, |simulation| {
        let simulation = simulation.like_apache().without_sockets().time_limit(15 * MINUTE);
        let failures: Vec<_> = ROWS.iter().flat_map(|row| check(&simulation, row)).collect();
        assert!(failures.is_empty(), "seed {}:\n{}", simulation.seed(), failures.join("\n"));
    });
}

#[test]
fn each_recipe_of_the_catalogue_has_a_row() {
    assert_covers(ROWS.iter().flat_map(|row| row.recipes).copied(), &SHORT_LIVED);
    assert!(SAMPLE.iter().all(|(name, _)| ROWS.iter().any(|row| row.name == *name)));
}

/// Runs and prints the selected cells of a row, and describes those that are out of their bounds.
fn check(simulation: &Simulation, row: &Row) -> Vec<String> {
    let mut cells: Vec<_> = TROUBLES.into_iter().zip(&row.shares).collect();
    cells.retain(|(trouble, _)| size(SAMPLE.contains(&(row.name, *trouble)), true));
    if cells.is_empty() {
        return Vec::new();
    }

    let duration = row.minutes * MINUTE;
    let work = |trouble| simulation.run(|world| measure(world, row.main, trouble, duration));
    let undisturbed = work(None);
    assert!(undisturbed >= 20, "{} has done only {undisturbed} pieces of work", row.name);

    let mut failures = Vec::new();
    for (trouble, expected) in cells {
        let share = 100 * work(Some(trouble)) / undisturbed;
        let cell = format!("{}, {trouble:?}: {share} % of {undisturbed}", row.name);
        println!("{cell}");
        if !expected.contains(&share) {
            failures.push(format!("{cell}, expected {expected:?}"));
        }
    }
    failures
}

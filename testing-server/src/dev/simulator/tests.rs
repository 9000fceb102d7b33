//! Runs the simulator with many seeds, and checks that it finds each injected bug.

use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use znode::Moment;
use znode_tests::support::{given_seed, scale, scaled};

use super::world::World;
use crate::core::injected_bugs::Bug;

/// The result of a run without violations.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// A hash of all events. It is equal for equal runs.
    trace: u64,
    committed: usize,
    /// The number of reconfigurations.
    agreed: usize,
    /// The simulated duration of the run.
    lasted: Duration,
}

/// A function that creates a world from a seed, with an optional bug in every server.
type Draw = fn(u64, Option<Bug>) -> World;

/// Runs one seed to its end. Panics if a rule is violated.
fn run(draw: Draw, seed: u64, injected: Option<Bug>) -> Outcome {
    let mut world = draw(seed, injected);
    let end = world.faults_until + Duration::from_secs(1);
    while world.step(end) {}
    world.end_faults();
    // All faults have ended. Within a short time, there must be one leader, which all others
    // follow.
    let deadline = world.now + Duration::from_secs(30);
    while !world.is_settled() && world.step(deadline) {}
    assert!(world.is_settled(), "the servers do not agree on a leader within 30 s");
    // The ensemble must also serve every client.
    world.recovered_at = world.now;
    let before: Vec<u32> = world.clients.iter().map(|client| client.answered).collect();
    let deadline = world.now + Duration::from_secs(30);
    let is_served = |world: &World| {
        world.clients.iter().zip(&before).all(|(client, before)| client.answered >= before + 10)
    };
    while !is_served(&world) && world.step(deadline) {}
    assert!(is_served(&world), "a client is not served within 30 s");
    let deadline = world.now + Duration::from_secs(30);
    while !world.is_settled() && world.step(deadline) {}
    assert!(world.is_settled(), "the servers do not converge within 30 s");
    let digests = world.digests();
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    let (committed, agreed) = (world.oracle.len(), world.oracle.configurations());
    Outcome { trace: world.trace, committed, agreed, lasted: world.now.since(Moment::START) }
}

/// Runs one seed, and returns the message of the panic if a rule is violated.
fn try_run(draw: Draw, seed: u64, injected: Option<Bug>) -> Result<Outcome, String> {
    catch_unwind(AssertUnwindSafe(|| run(draw, seed, injected))).map_err(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
        text.unwrap_or_default().to_owned()
    })
}

/// Returns the seeds of a test that has `count` of them by default. A seed that is given without a
/// scale is the only one, so that a transcript shows a single run.
fn seeds(count: u64) -> Range<u64> {
    let first = given_seed().unwrap_or(1);
    let is_replay = given_seed().is_some() && scale() == 1;
    if is_replay { first..first + 1 } else { first..first + scaled(count) }
}

#[test]
fn seeds_with_random_faults_violate_no_guarantee() {
    let seeds = seeds(10);
    let count = seeds.end - seeds.start;
    let (mut committed, mut agreed, mut lasted) = (0, 0, Duration::ZERO);
    let mut violations = Vec::new();
    for seed in seeds {
        match try_run(World::new, seed, None) {
            Ok(ran) => {
                committed += ran.committed;
                agreed += ran.agreed;
                lasted += ran.lasted;
            }
            Err(text) => violations.push(format!("seed {seed}: {text}")),
        }
    }
    let listed = violations.join("\n");
    assert!(violations.is_empty(), "to repeat a run, set only ZNODE_TEST_SEED:\n{listed}");
    println!("{count} seeds, {committed} transactions, {agreed} reconfigurations");
    println!("simulated seconds: {}", lasted.as_secs());
    assert!(committed > 0);
    assert!(agreed > 0 || count < 10);
}

#[test]
fn seeds_with_lost_connections_cause_no_late_write() {
    // Each of these seeds takes as long as six of the others.
    let seeds = seeds(3);
    let count = seeds.end - seeds.start;
    let (mut writes, mut violations) = (0, Vec::new());
    for seed in seeds {
        match try_run(World::with_lost_connections, seed, None) {
            Ok(ran) => writes += ran.committed,
            Err(text) => violations.push(format!("seed {seed}: {text}")),
        }
    }
    let listed = violations.join("\n");
    assert!(violations.is_empty(), "to repeat a run, set only ZNODE_TEST_SEED:\n{listed}");
    println!("{count} seeds with lost connections, {writes} transactions");
    assert!(writes > 0);
}

#[test]
fn same_seed_repeats_the_same_run() {
    for draw in [World::new as Draw, World::with_lost_connections] {
        assert_eq!(run(draw, 7, None), run(draw, 7, None));
    }
}

/// A transaction was acknowledged or applied, but is not on the disks of a quorum.
const TOO_FEW: &str = "too few servers have it on disk";
/// Two servers applied different transactions at the same position.
const OTHER_ORDER: &str = "the servers disagree on the order of transactions";
/// The tree of a server differs from the digest that the leader sent with a transaction.
const OTHER_TREE: &str = "digest mismatch";
/// A server violates the protocol, and another server notices it.
const RULES: &str = "a server violates the protocol";
/// A server uses an epoch that it has not accepted.
const PROMISE: &str = "the current epoch was never accepted";
/// A client gets its replies in another order than that of its requests.
const OTHER_REQUEST: &str = "the reply belongs to another request";

/// A write takes effect after its client has looked for it and not found it.
const LATE: &str = "a late write";

/// Each bug, a seed that finds it, and the message of the violation. If that seed does not find the
/// bug any more because the servers have changed, the test tries the first 60 seeds, times
/// `ZNODE_TEST_SCALE`, and prints the first that finds it.
const BUGS: [(Bug, u64, &str); 15] = [
    (Bug::AckBeforeHistory, 4, TOO_FEW),
    (Bug::EpochBeforeHistory, 1, TOO_FEW),
    (Bug::ProposalsForgotten, 13, OTHER_ORDER),
    (Bug::HoleInHistory, 75, OTHER_TREE),
    (Bug::TailKept, 49, OTHER_ORDER),
    (Bug::LeaderNamedTooEarly, 1, TOO_FEW),
    (Bug::SnapshotInMemory, 3, OTHER_TREE),
    (Bug::TailNotCounted, 228, OTHER_ORDER),
    (Bug::AckBeforeDisk, 3, TOO_FEW),
    (Bug::NoQuorum, 1, TOO_FEW),
    (Bug::PromiseNotWritten, 1, PROMISE),
    (Bug::NotForwarded, 12, RULES),
    (Bug::OldVotersAlone, 21, TOO_FEW),
    (Bug::NewVotersAlone, 58, TOO_FEW),
    (Bug::WriteAssumedFirst, 2, OTHER_REQUEST),
];

/// Bugs that only show if clients lose their connections again and again.
const LATE_BUGS: [(Bug, u64, &str); 3] = [
    (Bug::OwnerForgotten, 15, LATE),
    (Bug::OldConnectionKept, 236, LATE),
    (Bug::StrayWritesIgnored, 3, LATE),
];

#[test]
fn every_injected_bug_is_found_by_the_simulator() {
    // Panics in this thread are expected, so do not print them. Panics in other tests are still
    // printed.
    let (here, print_panic) = (std::thread::current().id(), std::panic::take_hook());
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().id() != here {
            print_panic(panic);
        }
    }));
    let mut missed = Vec::new();
    let bugs = BUGS.map(|bug| (false, bug)).into_iter().chain(LATE_BUGS.map(|bug| (true, bug)));
    // Whether a seed succeeds without a bug. Several bugs are found by the same seed.
    let mut succeeds = BTreeMap::new();
    for (is_late, (bug, known, words)) in bugs {
        let draw: Draw = if is_late { World::with_lost_connections } else { World::new };
        // The seed counts only if it fails with the expected message, and succeeds without the bug.
        let finds = |seed: &u64| {
            let found = try_run(draw, *seed, Some(bug)).is_err_and(|text| text.contains(words));
            let without_bug = || try_run(draw, *seed, None).is_ok();
            found && *succeeds.entry((is_late, *seed)).or_insert_with(without_bug)
        };
        let found = std::iter::once(known).chain(1..=scaled(60)).find(finds);
        match found {
            Some(seed) => println!("{bug:?}: {seed}"),
            None => missed.push(bug),
        }
    }
    if !missed.is_empty() {
        println!("not found: {missed:?}");
    }
    assert!(missed.is_empty(), "some bugs were not found");
}

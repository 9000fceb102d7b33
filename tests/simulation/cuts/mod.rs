//! Explores each recipe. After the fault, the recipe continues, or its future is dropped, or its
//! session ends. No node and no watch is left over, and no other client is blocked.
//!
//! With few seeds, each exploration takes a sample. From `ZNODE_TEST_SCALE=200` on, it has each
//! single fault. Each unit above that adds a run with two faults.

mod checks;
mod idle;
mod pairs;

use std::error::Error;
use std::time::Duration;

use futures::TryStreamExt;
use tokio::time::sleep;
use znode::{Client, ConnectOptions, State};
use znode_recipes::{LockErrorKind, Partitioner, RecipeError, TwoPhaseCommit, Vote};
use znode_testing::{Fault, World};
use znode_tests::catalogue::{Failure, Rest, USES, Use, sampled, stride};

use self::checks::Check;
use crate::{SECOND, simulation};

/// Nodes below this path belong to the caller, and no recipe deletes them.
const PLAIN: &str = "/cut/plain";
const LOCK: &str = "/cut/one";
const READ_WRITE: &str = "/cut/two";
const SEMAPHORE: &str = "/cut/semaphore";
const LEASES: &str = "/cut/semaphore/leases";
const LEASE_LOCKS: &str = "/cut/semaphore/locks";
const COUNT: &str = "/cut/semaphore-limit";
const LATCH: &str = "/cut/latch";
const SELECTOR: &str = "/cut/selector";
const JOBS: &str = "/cut/jobs";
const JOB: &str = "/cut/jobs/one";
const BARRIER: &str = "/cut/barrier";
const QUEUE: &str = "/cut/queue";
const CLAIMS: &str = "/cut/queue-locks";
const SHARDS: &str = "/cut/shards";
const SHARD_LEADERS: &str = "/cut/shards-leaders";
const SHARD_CLAIMS: &str = "/cut/shards-locks";
const COUNTER: &str = "/cut/counter";
const CACHED: &str = "/cut/cached";
const GROUP: &str = "/cut/group";
const TABLES: &str = "/cut/tables";
const TABLE_PARTY: &str = "/cut/tables/party";
const TABLE_LOCKS: [&str; 2] = ["/cut/tables/locks/a", "/cut/tables/locks/b"];
const PERSISTENT: &str = "/cut/persistent";
const LEASE: &str = "/cut/lease";
const LEASE_TTL: Duration = Duration::from_secs(3600);
const TRANSACTIONS: &str = "/cut/transactions";
const SETTINGS: &str = "/cut/settings";
const INSTANCES: &str = "/cut/jobs/one/instances";

/// By how much one server lags behind the others.
const LAG: Duration = Duration::from_millis(200);

/// A use of recipes by the first client. The second client takes part if the recipe needs two.
trait Scenario: Fn(Client, Client) -> Rest + Copy + Send + 'static {}

impl<F: Fn(Client, Client) -> Rest + Copy + Send + 'static> Scenario for F {}

/// Returns whether the session has ended. A lock possibly reports the loss of its node before the
/// client knows that.
fn is_end_of_session(failure: &Failure) -> bool {
    failure.is_session_over()
        || matches!(failure, Failure::Lock(error) if error.kind() == LockErrorKind::LockLost)
}

/// What has happened to the client of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It continues with a new connection.
    Continues,
    /// Its future is dropped.
    IsDropped,
    /// Its session ends.
    Expires,
}

/// The program under test. Returns its client, and the result of the scenario. With `gives_up`, it
/// drops the scenario when the connection is lost.
async fn program(
    servers: String,
    scenario: Box<dyn FnOnce(Client) -> Rest + Send>,
    gives_up: bool,
) -> (Client, Option<Result<(), Failure>>) {
    let options = ConnectOptions::new().session_timeout(6 * SECOND);
    let client = options.connect(&servers).await.unwrap();
    let mut states = client.states();
    let lost =
        async { while states.recv().await.is_some_and(|it| it.state == State::Connected) {} };
    let result = tokio::select! {
        biased;
        () = lost, if gives_up => None,
        result = scenario(client.clone()) => Some(result),
    };
    (client, result)
}

/// Runs a scenario, and then the checks.
async fn carry_out(
    world: World,
    checks: &[Check],
    scenario: Box<dyn FnOnce(Client, Client) -> Rest + Send>,
    gives_up: bool,
) -> Result<(), Box<dyn Error>> {
    let other = world.connect().await?;
    // The client begins on server 1, and can reconnect to a server that lags.
    world.apply(Fault::SlowServers(2, 3, LAG)).await;
    let second = other.clone();
    let scenario = Box::new(|client| scenario(client, second));
    let ended = world.program(|servers| program(servers, scenario, gives_up)).await;
    // The tasks that clean up get faults, too.
    sleep(5 * LAG).await; // virtual: the clock is paused
    world.apply(Fault::HealServers).await;
    world.after_faults().await;
    let fate = match &ended {
        Some((client, Some(Err(failed)))) => {
            assert!(client.state().is_terminal() && is_end_of_session(failed), "{failed:?}");
            Fate::Expires
        }
        Some((client, Some(Ok(())))) if client.state().is_connected() => Fate::Continues,
        Some((client, None)) if client.state().is_connected() => Fate::IsDropped,
        _ => Fate::Expires,
    };
    if fate == Fate::Expires {
        // A crash also stops the recipes of the second client.
        other.close().await?;
    }
    checks::run(checks, &world, fate).await;
    Ok(())
}

/// Votes on a transaction, and applies the decision. Returns whether it was committed.
async fn take_part(client: &Client, name: &str, vote: Vote) -> Result<bool, RecipeError> {
    let mut ballots = TwoPhaseCommit::new(client, TRANSACTIONS).ballots(name);
    let ballot = ballots.try_next().await?.expect("the stream ends only with an error");
    let decided = ballot.vote(ballot.cast().unwrap_or(vote)).await?.decision().await?;
    decided.applied().await?;
    Ok(decided.decision().is_committed())
}

/// Explores a scenario. The checks are those of the recipes that it uses.
fn explore(checks: &[Check], scenario: impl Scenario) {
    for (seed, gives_up) in [(1, false), (3, true)] {
        if !is_selected("ZNODE_TEST_SEED", &seed.to_string()) {
            continue;
        }
        let test = |world| carry_out(world, checks, Box::new(scenario), gives_up);
        let explored = sampled(simulation(seed), 1).explore(test);
        assert!(explored.requests > 2, "nothing was done: {explored}");
    }
}

/// Returns whether a variable selects this exploration. `ZNODE_EXPLORATION_RUN` fails in each
/// exploration that lacks its run, so a test with several of them must leave the others out.
fn is_selected(variable: &str, value: &str) -> bool {
    let selected = std::env::var(variable).ok();
    std::env::var_os("ZNODE_EXPLORATION_RUN").is_none() || selected.is_none_or(|it| it == value)
}

/// Joins, takes all parts one after the other, and leaves.
async fn share(client: &Client) -> Result<(), Failure> {
    let tables = Partitioner::new(client, TABLES, ["a", "b"])?.with_settling(Duration::ZERO);
    let mut share = tables.join("ours").await?;
    for _ in TABLE_LOCKS {
        let part = share.try_next().await?.expect("the stream has not ended");
        part.release().await?;
    }
    Ok(share.leave().await?)
}

/// The uses of the catalogue that have checks of their own, each with the path that these expect.
const CHECKED: &[(&str, &str, &[Check])] = &[
    ("client_methods", PLAIN, &[]),
    ("mutex", LOCK, &[checks::mutex]),
    ("strict_mutex", LOCK, &[checks::mutex]),
    ("lock_delay", LOCK, &[checks::mutex]),
    ("guarded_writes", LOCK, &[checks::mutex]),
    ("read_write_lock", READ_WRITE, &[checks::read_write_lock]),
    ("shared_limit", SEMAPHORE, &[checks::semaphore]),
    ("multi_lock", "/cut", &[checks::read_write_lock, checks::mutex]),
    ("hot_standby", JOB, &[checks::standby]),
    ("cold_standby", JOBS, &[checks::standby]),
    ("counter", COUNTER, &[checks::counter]),
    ("queue", QUEUE, &[checks::queue]),
    ("sharded_queue", SHARDS, &[checks::sharded_queue]),
];

fn path_and_checks(used: Use) -> (&'static str, &'static [Check]) {
    match CHECKED.iter().find(|(name, ..)| Use::named(name).name == used.name) {
        Some(&(_, path, checks)) => (path, checks),
        None => ("/cut/use", &[]),
    }
}

/// Explores one half of the catalogue, so that two threads can share the work.
fn explore_uses(half: usize) {
    let uses = USES.iter().skip(half).step_by(2);
    for it in uses.filter(|it| is_selected("ZNODE_TEST_USE", it.name)).step_by(stride()) {
        println!("ZNODE_TEST_USE={}", it.name);
        let (path, checks) = path_and_checks(*it);
        explore(checks, move |client, _| it.run(&client, path));
    }
}

#[test]
fn even_uses_of_the_catalogue_survive_each_fault() {
    explore_uses(0);
}

#[test]
fn odd_uses_of_the_catalogue_survive_each_fault() {
    explore_uses(1);
}

//! Our contenders compete with those of Curator or kazoo for the same locks, while contenders and
//! the leader of the ensemble are killed. A referee, which does not use ZooKeeper, checks that
//! holders exclude each other, and that tokens only rise.
//!
//! `tests/interop/compatible_locks.sh` installs Curator and kazoo, and runs these tests.

mod contender;
mod referee;

use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep_until};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};
use znode_tests::support::{Task, scaled, soon, spawn};

use contender::contend;
use referee::Referee;

/// The number of contenders of each implementation for each recipe.
const CONTENDERS: usize = 2;

/// The recipe of our contenders that share a session. All contenders use the mutex.
const MANY_TASKS: &str = "many-tasks";

/// The number of our contenders that share one session.
const CALLERS: usize = 6;

/// The time between two faults.
const FAULT_INTERVAL: Duration = Duration::from_millis(700);

/// The implementation of the other contenders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    Curator,
    Kazoo,
}

/// Starts a contender of another implementation in a process, which is killed when it is dropped.
fn start(others: Others, connect: &str, recipe: &str, path: &str, referee: &str) -> Child {
    let interop = concat!(env!("CARGO_MANIFEST_DIR"), "/interop");
    let mut command = match others {
        Others::Curator => {
            let mut command = Command::new(format!("{interop}/curator.sh"));
            command.arg("run");
            command
        }
        Others::Kazoo => {
            let mut command = Command::new(std::env::var("ZNODE_TEST_PYTHON").unwrap());
            command.arg(format!("{interop}/kazoo_contender.py"));
            command
        }
    };
    let recipe = if recipe == MANY_TASKS { "mutex" } else { recipe };
    command.args([connect, recipe, path, referee]);
    command.stdin(Stdio::piped()).kill_on_drop(true).spawn().unwrap()
}

/// Returns for how long the contenders compete.
fn duration() -> Duration {
    Duration::from_secs(scaled(10))
}

/// Lets contenders of both implementations compete at one path, with each of the recipes.
async fn contend_with(others: Others, recipes: &[&'static str]) {
    let seconds = duration();
    let each = InstanceSpec::new().tick(Duration::from_millis(100));
    let cluster = soon(TestingCluster::start_with(ClusterSpec::new(3).each(each))).await.unwrap();
    let connect = cluster.connect_string();
    let path = format!("/locks/{}", recipes[0]);
    let referee = Referee::start().await;
    let theirs = |i: usize| {
        let recipe = recipes[i % recipes.len()];
        start(others, &connect, recipe, &path, &referee.address())
    };
    let mut processes: Vec<Child> = (0..CONTENDERS * recipes.len()).map(theirs).collect();
    let mut ours = Vec::new();
    for i in 0..CONTENDERS * recipes.len() {
        let client = soon(cluster.connect()).await.unwrap();
        let recipe = recipes[i % recipes.len()];
        for _ in 0..if recipe == MANY_TASKS { CALLERS } else { 1 } {
            ours.push(spawn(contend(
                client.clone(),
                others,
                recipe,
                path.clone(),
                referee.address(),
            )));
        }
    }
    // The Java virtual machine starts slowly.
    let contenders = processes.len() + ours.len();
    soon(referee.until_seen(contenders)).await;
    #[expect(clippy::disallowed_methods, reason = "the environment sets the real time to run")]
    let began = Instant::now();
    let (mut next, mut faults) = (began, 0);
    while next < began + seconds {
        next += FAULT_INTERVAL;
        sleep_until(next).await; // the time between faults is real time
        if faults % 3 == 2 {
            // The killed contender keeps its node until its session ends, and the others wait for
            // that.
            let one = faults / 3 % processes.len();
            processes[one].kill().await.unwrap();
            processes[one] = theirs(one);
        } else {
            let leader = soon(cluster.leader()).await;
            soon(cluster.kill(leader)).await;
            soon(cluster.leader()).await;
            soon(cluster.restart(leader)).await.unwrap();
        }
        faults += 1;
        ours.iter()
            .for_each(|task| assert!(!task.is_finished(), "one of our contenders has ended"));
    }
    // After the last fault, each contender must get the lock again.
    soon(referee.until_all_seen_again(contenders)).await;
    ours.iter().for_each(Task::abort);
    let turns = referee.turns();
    println!("{recipes:?}: {turns} turns, {faults} faults");
    assert!(turns > contenders * 3, "{turns}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_mutex_and_curators_mutex_are_never_held_at_the_same_time() {
    contend_with(Others::Curator, &["mutex"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_many_tasks_and_curators_mutex_take_turns() {
    contend_with(Others::Curator, &[MANY_TASKS]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_read_write_lock_and_curators_read_write_lock_exclude_each_other() {
    contend_with(Others::Curator, &["write", "read"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_semaphore_and_curators_semaphore_have_a_common_limit() {
    contend_with(Others::Curator, &["semaphore-3"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Curator"]
async fn our_latch_and_curators_latch_elect_one_leader_at_a_time() {
    contend_with(Others::Curator, &["latch"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_mutex_and_kazoos_lock_are_never_held_at_the_same_time() {
    contend_with(Others::Kazoo, &["mutex"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_many_tasks_and_kazoos_lock_take_turns() {
    contend_with(Others::Kazoo, &[MANY_TASKS, "mutex"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_read_write_lock_and_kazoos_locks_exclude_each_other() {
    contend_with(Others::Kazoo, &["write", "read"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs kazoo"]
async fn our_selector_and_kazoos_election_elect_one_leader_at_a_time() {
    contend_with(Others::Kazoo, &["latch"]).await;
}

//! A cluster keeps its leader and its connections if its servers get too little processor time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::join;
use tempfile::TempDir;
use tokio::runtime::Builder;
use tokio::task::yield_now;
use tokio::time::advance;
use znode::{Client, CreateMode};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};
use znode_tests::support::scaled;

use super::{connect_to, followers, soon};

/// Four times the default `syncLimit`.
const STALL: Duration = Duration::from_secs(2);

/// Creates a node without a retry, and returns the epoch of the leader that has committed it.
async fn epoch(client: &Client) -> u32 {
    let created = soon(client.create("/n", "", CreateMode::PersistentSequential)).await;
    created.unwrap().stat.czxid.epoch()
}

/// Does what a short test does: starts a cluster and writes through each server.
async fn short_test(spec: ClusterSpec) {
    let cluster = soon(TestingCluster::start_with(spec)).await.unwrap();
    let leader = cluster.leader().await;
    let mut epochs = Vec::new();
    for id in cluster.ids() {
        let client = connect_to(&cluster, id).await;
        for _ in 0..2 {
            epochs.push(epoch(&client).await);
        }
    }
    assert!(epochs.is_sorted_by(|one, next| one == next), "{epochs:?}");
    assert_eq!(cluster.leader().await, leader);
    for id in cluster.ids() {
        soon(cluster.stop(id)).await;
    }
}

/// Lets all other tasks run this often, without moving the clock.
async fn take_turns(count: usize) {
    for _ in 0..count {
        yield_now().await;
    }
}

/// Imitates a thread that gets no processor time: no task runs while the paused clock jumps.
async fn stall(time: Duration) {
    // A message that is still on its way would count as a sign of life after the jump.
    take_turns(100).await;
    advance(time).await;
    take_turns(100).await;
}

#[tokio::test(start_paused = true)]
async fn cluster_keeps_its_leader_if_its_thread_stalls() {
    let cluster = TestingCluster::start_with(ClusterSpec::new(3).observers(1)).await.unwrap();
    for id in cluster.ids() {
        let client = connect_to(&cluster, id).await;
        let before = epoch(&client).await;
        stall(STALL).await;
        assert_eq!(epoch(&client).await, before, "through server {id}");
    }
}

#[tokio::test(start_paused = true)]
async fn fault_of_one_follower_does_not_expose_the_others_to_a_stall() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let followers = followers(&cluster, 3).await;
    let client = connect_to(&cluster, followers[1]).await;
    let before = epoch(&client).await;

    cluster.pause(followers[0]);
    stall(STALL).await;
    assert_eq!(epoch(&client).await, before, "with a paused follower");

    cluster.resume(followers[0]);
    cluster.await_converged().await;
    cluster.partition(&followers[..1], &[cluster.leader().await]);
    stall(STALL).await;
    assert_eq!(epoch(&client).await, before, "with an isolated follower");
}

/// The short stall is longer than `finalize_wait`, so it changes the course of the first election.
#[tokio::test(start_paused = true)]
async fn short_test_passes_wherever_its_thread_stalls() {
    for turns in 0..30 {
        for time in [Duration::from_millis(60), STALL] {
            println!("a stall of {time:?} after {turns} turns");
            let stalls = async {
                take_turns(turns).await;
                advance(time).await;
            };
            join(short_test(ClusterSpec::new(3)), stalls).await;
        }
    }
}

/// Runs a short test on a runtime of its own. Some numbers get several threads, or files.
fn run_short_test(number: u64) {
    let mut runtime = Builder::new_current_thread();
    let dir = TempDir::new().unwrap();
    let mut each = InstanceSpec::new();
    match number % 8 {
        0 => runtime = Builder::new_multi_thread(),
        1 => each = each.own_thread(),
        2 => each = each.data_dir(dir.path()),
        _ => {}
    }
    runtime.enable_all().build().unwrap().block_on(short_test(ClusterSpec::new(3).each(each)));
}

/// Runs short tests on several threads, as a test harness does.
#[test]
fn short_tests_pass_side_by_side() {
    const THREADS: usize = 8;

    let count: u64 = scaled(8);
    let next = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
                numbers.take_while(|number| *number < count).for_each(run_short_test);
            });
        }
    });
}

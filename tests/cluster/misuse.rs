//! The waits of a cluster end in the right state, or fail. Numbers of servers that do not exist are
//! refused.

use std::io;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use znode::__private::proto::SessionId;
use znode::Client;
use znode_testing::{ClusterSpec, InstanceSpec, Role, TestingCluster, TestingServer};

use super::soon;

/// Returns a cluster in which only server 1 runs, and has noticed that.
async fn without_quorum(spec: ClusterSpec) -> TestingCluster {
    let cluster = TestingCluster::start_with(spec).await.unwrap();
    cluster.kill(2).await;
    cluster.kill(3).await;
    cluster.restart(1).await.unwrap();
    cluster
}

/// Returns the message with which a future panics.
async fn panic_of<T>(future: impl Future<Output = T>) -> String {
    let outcome = AssertUnwindSafe(soon(future)).catch_unwind().await;
    *outcome.err().expect("the call has returned").downcast::<String>().unwrap()
}

fn assert_contains(message: &str, parts: &[&str]) {
    for part in parts {
        assert!(message.contains(part), "{part:?} is missing in {message:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn waits_without_a_quorum_panic_and_describe_each_server() {
    let cluster = without_quorum(ClusterSpec::new(3)).await;
    let servers = "server 1: looking - election, zxid 0x100000000; server 2: stopped; server 3:";
    assert_contains(&panic_of(cluster.leader()).await, &["30s for a leader", servers]);
    assert_contains(&panic_of(cluster.expire(SessionId(7))).await, &["for a leader", servers]);
    assert_contains(&panic_of(cluster.await_converged()).await, &["the same data", servers]);
}

#[tokio::test(start_paused = true)]
async fn changes_of_members_without_a_quorum_time_out() {
    let mut cluster = without_quorum(ClusterSpec::new(3)).await;
    let errors = [
        ("the removal of server 3", soon(cluster.remove(3)).await),
        ("server 2 to become an observer", soon(cluster.change_role(2, Role::Observer)).await),
        ("server 3 to become an observer", soon(cluster.rejoin(3, Role::Observer)).await),
        ("server 4 to become a voter", soon(cluster.join(Role::Participant)).await.map(drop)),
    ];
    for (awaited, outcome) in errors {
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
        assert_contains(&error.to_string(), &[awaited, "server 2: stopped"]);
    }
}

/// Returns the voters that are not the leader.
fn followers(cluster: &TestingCluster, leader: u64) -> Vec<u64> {
    cluster.voters().into_iter().filter(|id| *id != leader).collect()
}

/// The new server reaches voters that are in different rounds of an election.
#[tokio::test(start_paused = true)]
async fn join_of_a_cluster_that_cannot_elect_times_out() {
    let spec = ClusterSpec::new(5).wait_limit(Duration::from_secs(3));
    let mut cluster = TestingCluster::start_with(spec).await.unwrap();
    let leader = cluster.leader().await;
    let [a, b, c, d] = followers(&cluster, leader)[..] else { panic!("there are four followers") };
    cluster.partition(&[leader], &[c, d]);
    cluster.partition(&[a], &[leader, b, c, d]);

    let error = soon(cluster.join(Role::Participant)).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
}

/// A quorum reaches the observer, but that server cannot lead.
#[tokio::test(start_paused = true)]
async fn expiry_that_no_leader_can_commit_panics_at_the_wait_limit() {
    let spec = ClusterSpec::new(3).observers(1).wait_limit(Duration::from_secs(3));
    let cluster = TestingCluster::start_with(spec).await.unwrap();
    let client = soon(cluster.connect()).await.unwrap();
    let leader = cluster.leader().await;
    let followers = followers(&cluster, leader);
    cluster.pause(leader);
    cluster.partition(&followers[..1], &followers[1..]);

    let message = panic_of(cluster.expire(client.session_id())).await;
    assert_contains(&message, &["3s for the end of a session", "paused"]);
}

#[tokio::test(start_paused = true)]
async fn wait_limit_can_be_set() {
    let cluster = without_quorum(ClusterSpec::new(3).wait_limit(Duration::from_secs(2))).await;
    assert_contains(&panic_of(cluster.leader()).await, &["2s for a leader"]);
}

#[tokio::test(start_paused = true)]
async fn default_wait_limit_outlasts_a_failover_with_a_long_sync_limit() {
    let cluster = TestingCluster::start_with(ClusterSpec::new(3).sync_limit(1000)).await.unwrap();
    let old = cluster.leader().await;
    cluster.pause(old);
    cluster.await_converged().await;
    assert_ne!(cluster.leader().await, old);
}

#[tokio::test(start_paused = true)]
async fn waits_directly_after_a_restart_or_a_kill_see_the_next_leader() {
    let cluster = TestingCluster::start(3).await.unwrap();
    cluster.restart(cluster.leader().await).await.unwrap();
    let leader = cluster.leader().await;
    assert_eq!(cluster.server(leader).zxid().await.epoch(), 2);
    cluster.kill(leader).await;
    cluster.await_converged().await;
    assert_eq!(cluster.server(leader % 3 + 1).zxid().await.epoch(), 3);
}

#[tokio::test(start_paused = true)]
async fn wait_for_an_isolated_server_names_it() {
    let cluster = TestingCluster::start(3).await.unwrap();
    cluster.partition(&[1], &[2, 3]);
    cluster.restart(1).await.unwrap();
    assert_contains(&panic_of(cluster.await_converged()).await, &["server 1: looking", "leading"]);
}

#[tokio::test(start_paused = true)]
async fn faults_of_links_refuse_a_server_that_does_not_exist() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let expected = "there is no server 4: there are 1 to 3";
    assert_eq!(panic_of(async { cluster.partition(&[1], &[2, 3, 4]) }).await, expected);
    assert_eq!(panic_of(async { cluster.partition_one_way(&[4], &[1]) }).await, expected);
    assert_eq!(panic_of(async { cluster.release(&[1], &[4]) }).await, expected);
    let latency = Duration::from_millis(1);
    assert_eq!(panic_of(async { cluster.slow_link(1, 4, latency) }).await, expected);
    // The refused partition has not cut server 1 off.
    cluster.restart(1).await.unwrap();
    cluster.await_converged().await;
}

#[tokio::test(start_paused = true)]
async fn removal_and_specification_of_a_server_that_does_not_exist_are_refused() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let spec = ClusterSpec::new(3).server(4, InstanceSpec::new());
    for outcome in [cluster.remove(4).await, TestingCluster::start_with(spec).await.map(drop)] {
        let error = outcome.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        assert_contains(&error.to_string(), &["there is no server 4: there are 1 to 3"]);
    }
}

#[tokio::test(start_paused = true)]
async fn longest_reply_delay_keeps_the_connection_open() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    server.delay_replies(Duration::MAX);
    assert_nothing_arrives(&client).await;
}

#[tokio::test(start_paused = true)]
async fn slowest_link_keeps_the_connection_open() {
    let cluster = TestingCluster::start(3).await.unwrap();
    let leader = cluster.leader().await;
    let follower = leader % 3 + 1;
    let client = cluster.server(follower).connect().await.unwrap();
    cluster.slow_link(leader, follower, Duration::MAX);
    assert_nothing_arrives(&client).await;
}

async fn assert_nothing_arrives(client: &Client) {
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let tasks_before = tasks();
    let reply = tokio::time::timeout(Duration::from_millis(100), client.sync("/")).await;
    assert!(reply.is_err(), "{reply:?}");
    assert_eq!(tasks(), tasks_before, "a task has panicked");
}

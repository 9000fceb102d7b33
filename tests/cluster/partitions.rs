//! Servers that are cut off from each other, slow or paused.

use znode::{ConnectOptions, CreateMode, Error, ErrorKind, Version};
use znode_testing::TestingCluster;
use znode_tests::support::ignore_stalls;

use super::{cluster, connect_to, followers, retry_lost, soon};

/// Returns the leader, and the other servers.
async fn sides(cluster: &TestingCluster) -> (u64, Vec<u64>) {
    (soon(cluster.leader()).await, followers(cluster, 3).await)
}

/// Waits until another server leads, and returns its number.
async fn next_leader(cluster: &TestingCluster, old: u64) -> u64 {
    soon(async {
        loop {
            let leader = cluster.leader().await;
            if leader != old {
                return leader;
            }
            tokio::task::yield_now().await;
        }
    })
    .await
}

fn is_lost<T>(outcome: &Result<T, Error>) -> bool {
    outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::ConnectionLoss)
}

#[tokio::test]
async fn cluster_names_the_successor_of_a_leader_that_is_cut_off() {
    let cluster = cluster(3, 0).await;
    let (old, others) = sides(&cluster).await;
    cluster.partition(&[old], &others);
    assert_ne!(soon(cluster.leader()).await, old);
}

#[tokio::test]
async fn cluster_names_a_leader_that_is_cut_off_if_it_can_have_no_successor() {
    let cluster = cluster(3, 0).await;
    let (old, others) = sides(&cluster).await;
    cluster.partition(&[old], &others);
    cluster.partition(&others[..1], &others[1..]);
    assert_eq!(soon(cluster.leader()).await, old);
}

#[tokio::test(start_paused = true)]
async fn cluster_names_the_successor_of_a_leader_that_keeps_one_of_four_followers() {
    let cluster = TestingCluster::start(5).await.unwrap();
    cluster.await_converged().await;
    let old = cluster.leader().await;
    let others = followers(&cluster, 5).await;
    cluster.partition(&[old], &others[..3]);
    assert_ne!(soon(cluster.leader()).await, old);
}

/// One follower reaches a quorum, but that is not enough to end the election.
#[tokio::test(start_paused = true)]
async fn cluster_names_a_leader_that_is_cut_off_if_its_former_followers_are_partitioned_too() {
    let cluster = TestingCluster::start(5).await.unwrap();
    cluster.await_converged().await;
    let old = cluster.leader().await;
    let others = followers(&cluster, 5).await;
    cluster.partition(&[old], &others[..3]);
    cluster.partition(&[others[0]], &[others[2]]);
    assert_eq!(soon(cluster.leader()).await, old);
}

/// The followers elect a successor, unless a write gives the old leader the longest log.
#[tokio::test(start_paused = true)]
async fn expiry_is_committed_by_a_successor_whose_followers_are_partitioned() {
    let cluster = TestingCluster::start(5).await.unwrap();
    let others = followers(&cluster, 5).await;
    let old = cluster.leader().await;
    let client = connect_to(&cluster, others[3]).await;
    cluster.await_converged().await;
    cluster.partition(&[old], &[others[0], others[1], others[3]]);
    cluster.partition(&[others[0]], &[others[1]]);
    assert_eq!(cluster.leader().await, old);

    assert!(soon(cluster.expire(client.session_id())).await);
    assert_eq!(cluster.server(others[3]).sessions().await, []);
}

#[tokio::test]
async fn observer_that_reaches_all_voters_is_no_successor() {
    let cluster = cluster(3, 1).await;
    let old = cluster.leader().await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    cluster.partition(&[old], &others);
    cluster.partition(&others[..1], &others[1..]);
    assert_eq!(soon(cluster.leader()).await, old);
}

/// The other servers elect another leader.
#[tokio::test]
async fn an_isolated_leader_commits_nothing() {
    let cluster = cluster(3, 0).await;
    let (old, others) = sides(&cluster).await;
    let isolated = connect_to(&cluster, old).await;
    soon(isolated.create("/a", "old", CreateMode::Persistent)).await.unwrap();
    cluster.partition(&[old], &others);
    let lost = soon(isolated.set_data("/a", "stray", Version::ANY)).await;
    assert!(is_lost(&lost), "{lost:?}");
    next_leader(&cluster, old).await;
    let client = connect_to(&cluster, others[0]).await;
    retry_lost(|| client.set_data("/a", "new", Version::ANY)).await;
    cluster.heal();
    soon(cluster.await_converged()).await;
    for id in cluster.ids() {
        let node = cluster.server(id).node("/a").await.unwrap();
        assert_eq!(node.data.as_deref(), Some(&b"new"[..]), "on {id}");
    }
}

#[tokio::test]
async fn a_reconnected_follower_receives_all_missed_writes() {
    let cluster = cluster(3, 0).await;
    let (leader, others) = sides(&cluster).await;
    cluster.partition_one_way(&[leader], &[others[0]]);
    let client = connect_to(&cluster, leader).await;
    for i in 0..20 {
        retry_lost(|| client.create(&format!("/n{i}"), "", CreateMode::Persistent)).await;
    }
    cluster.heal();
    soon(cluster.await_converged()).await;
    assert!(cluster.server(others[0]).node("/n19").await.is_some());
}

/// During the pause, the other servers elect another leader.
#[tokio::test]
async fn a_paused_leader_returns_no_old_data_after_a_sync() {
    let cluster = cluster(3, 0).await;
    for round in 0..5 {
        let (old, others) = sides(&cluster).await;
        let old_value = format!("old {round}");
        let new_value = format!("new {round}");
        let isolated = connect_to(&cluster, old).await;
        let path = format!("/a{round}");
        soon(isolated.create(&path, old_value, CreateMode::Persistent)).await.unwrap();
        cluster.pause(old);
        // The requests arrive while the server is paused. It must not answer them before it has
        // checked that it is still the leader.
        let sync = isolated.sync("/");
        let read = isolated.get_data(&path);
        next_leader(&cluster, old).await;
        let client = connect_to(&cluster, others[0]).await;
        retry_lost(|| client.set_data(&path, new_value.clone(), Version::ANY)).await;
        cluster.resume(old);
        if soon(sync).await.is_ok()
            && let Ok((data, _)) = soon(read).await
        {
            assert_eq!(data, new_value, "the read after a sync is stale");
        }
        soon(cluster.await_converged()).await;
    }
}

#[tokio::test]
async fn clients_of_a_paused_follower_connect_to_another_server() {
    ignore_stalls();
    let cluster = cluster(3, 0).await;
    let (_, others) = sides(&cluster).await;
    let address = cluster.server(others[0]).connect_string();
    let elsewhere = cluster.server(others[1]).connect_string();
    let options = ConnectOptions::new()
        .connector(cluster.connector())
        .session_timeout(std::time::Duration::from_millis(600));
    let client = soon(options.connect(&address)).await.unwrap();
    let session = client.session_id();
    cluster.pause(others[0]);
    client.update_hosts(&elsewhere).unwrap();
    retry_lost(|| client.create("/through-another", "", CreateMode::Ephemeral)).await;
    assert_eq!(client.session_id(), session);
    cluster.resume(others[0]);
    soon(cluster.await_converged()).await;
}

#[tokio::test]
async fn a_slow_follower_does_not_delay_writes() {
    ignore_stalls();
    let cluster = cluster(3, 0).await;
    let (leader, others) = sides(&cluster).await;
    cluster.slow_link(leader, others[0], std::time::Duration::from_millis(60));
    let client = connect_to(&cluster, leader).await;
    for i in 0..20 {
        soon(client.create(&format!("/n{i}"), "", CreateMode::Persistent)).await.unwrap();
    }
    assert!(cluster.server(others[0]).node("/n19").await.is_none(), "the follower has no delay");
    cluster.heal();
    soon(cluster.await_converged()).await;
    assert!(cluster.server(others[0]).node("/n19").await.is_some());
}

#[tokio::test]
async fn sessions_survive_changes_of_the_system_time() {
    let cluster = cluster(3, 0).await;
    let client = soon(cluster.connect()).await.unwrap();
    soon(client.create("/mine", "", CreateMode::Ephemeral)).await.unwrap();
    for (id, by_ms) in [(1, 3_600_000), (2, -3_600_000), (3, 86_400_000)] {
        cluster.clock_skew(id, by_ms);
    }
    for _ in 0..10 {
        retry_lost(|| client.sync("/")).await;
    }
    let leader = soon(cluster.leader()).await;
    soon(cluster.kill(leader)).await;
    retry_lost(|| client.get_data("/mine")).await;
}

//! How long the servers of a cluster wait for each other's messages: `syncLimit`.

use std::time::Duration;

use tokio::task::yield_now;
use tokio::time::advance;
use znode::CreateMode;
use znode_testing::{ClusterSpec, TestingCluster};

use super::{connect_to, soon};

/// Starts a cluster, keeps its servers from running for two seconds, and returns whether they have
/// elected a leader again.
async fn elects_after_a_busy_thread(spec: ClusterSpec) -> bool {
    let cluster = soon(TestingCluster::start_with(spec)).await.unwrap();
    let before = epoch(&cluster).await;
    // A message that is still on its way would count as a sign of life after the jump.
    deliver_messages().await;
    // No task runs while the clock jumps.
    advance(Duration::from_secs(2)).await;
    deliver_messages().await;
    epoch(&cluster).await != before
}

/// Lets the servers process all their messages and expired timers, without moving the clock.
async fn deliver_messages() {
    for _ in 0..100 {
        yield_now().await;
    }
}

/// Returns the epoch of the present leader.
async fn epoch(cluster: &TestingCluster) -> i64 {
    let client = connect_to(cluster, soon(cluster.leader()).await).await;
    let created = soon(client.create("/n", "", CreateMode::PersistentSequential)).await;
    created.unwrap().stat.czxid.0 >> 32
}

#[tokio::test(start_paused = true)]
async fn cluster_keeps_its_leader_if_its_thread_is_busy_for_less_than_the_sync_limit() {
    assert!(!elects_after_a_busy_thread(ClusterSpec::new(3).sync_limit(30)).await);
}

#[tokio::test(start_paused = true)]
async fn cluster_elects_again_if_its_thread_is_busy_for_more_than_the_sync_limit() {
    assert!(elects_after_a_busy_thread(ClusterSpec::new(3).sync_limit(10)).await);
}

//! Nodes that are larger than ZooKeeper's default limit: `jute.maxbuffer`.

use std::time::Duration;

use tempfile::TempDir;
use znode::{Client, ConnectOptions, CreateMode, Version};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};
use znode_tests::support::ignore_stalls;

use super::{followers, soon};

const LEN: usize = 8_000_000;

/// The longest frame that the servers and the clients accept, in bytes.
const FRAME_LEN_MAX: usize = 10_000_000;

const OBSERVER: u64 = 4;

/// Returns the specification of three voters and an observer. Their tick is long, so that no server
/// drops its connection to another one while they copy data on a busy machine.
fn spec(each: InstanceSpec) -> ClusterSpec {
    let each = each.tick(Duration::from_secs(1)).frame_len_max(FRAME_LEN_MAX);
    ClusterSpec::new(3).observers(1).each(each)
}

async fn connect(cluster: &TestingCluster, id: u64) -> Client {
    let options = ConnectOptions::new().connector(cluster.connector());
    let options = options.request_len_max(FRAME_LEN_MAX);
    soon(options.connect(&cluster.server(id).connect_string())).await.unwrap()
}

/// Checks that a client of any server reads a node that is full of this byte.
async fn reads_everywhere(cluster: &TestingCluster, byte: u8) {
    for id in cluster.ids() {
        let client = connect(cluster, id).await;
        soon(client.sync("/large")).await.unwrap();
        let (data, _) = soon(client.get_data("/large")).await.unwrap();
        assert!(data == vec![byte; LEN], "server {id}");
    }
}

#[tokio::test]
async fn a_large_node_can_be_written_and_read_through_every_server() {
    ignore_stalls();
    let dir = TempDir::new().unwrap();
    let spec = spec(InstanceSpec::new().data_dir(dir.path()));
    let cluster = soon(TestingCluster::start_with(spec)).await.unwrap();
    let follower = followers(&cluster, 3).await[0];
    let writer = connect(&cluster, follower).await;
    soon(writer.create("/large", vec![1; LEN], CreateMode::Persistent)).await.unwrap();
    reads_everywhere(&cluster, 1).await;
    let writer = connect(&cluster, OBSERVER).await;
    soon(writer.set_data("/large", vec![2; LEN], Version::ANY)).await.unwrap();
    reads_everywhere(&cluster, 2).await;
    for id in cluster.ids() {
        soon(cluster.kill(id)).await;
    }
    for id in cluster.ids() {
        soon(cluster.restart(id)).await.unwrap();
    }
    soon(cluster.await_converged()).await;
    reads_everywhere(&cluster, 2).await;
}

/// The servers keep only a few transactions of this size in memory.
#[tokio::test]
async fn restarted_server_receives_a_large_node_in_a_snapshot() {
    ignore_stalls();
    let cluster = soon(TestingCluster::start_with(spec(InstanceSpec::new()))).await.unwrap();
    let writer = connect(&cluster, soon(cluster.leader()).await).await;
    soon(writer.create("/large", "", CreateMode::Persistent)).await.unwrap();
    soon(cluster.await_converged()).await;
    let away = followers(&cluster, 3).await[0];
    soon(cluster.kill(away)).await;
    for byte in 1..=6_u8 {
        soon(writer.set_data("/large", vec![byte; LEN], Version::ANY)).await.unwrap();
    }
    soon(cluster.restart(away)).await.unwrap();
    soon(cluster.await_converged()).await;
    reads_everywhere(&cluster, 6).await;
}

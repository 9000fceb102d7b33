//! Servers that keep their data in files, and lose what they have not written.

use std::time::Duration;

use tempfile::TempDir;
use znode::CreateMode;
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster};

use super::{connect_to, create, followers, retry_lost, soon};

async fn cluster(dir: &TempDir) -> TestingCluster {
    let each = InstanceSpec::new().tick(Duration::from_millis(40));
    let spec = ClusterSpec::new(3).each(each.data_dir(dir.path()).snap_count(50));
    soon(TestingCluster::start_with(spec)).await.expect("a cluster starts")
}

#[tokio::test]
async fn a_new_cluster_loads_the_data_files_of_an_earlier_cluster() {
    let dir = TempDir::new().unwrap();
    let first = cluster(&dir).await;
    let client = soon(first.connect()).await.unwrap();
    for i in 0..120 {
        soon(client.create(&format!("/n{i}"), "x", CreateMode::Persistent)).await.unwrap();
    }
    for id in first.ids() {
        soon(first.kill(id)).await;
    }
    drop(first);
    let second = cluster(&dir).await;
    soon(second.await_converged()).await;
    for id in second.ids() {
        assert!(second.server(id).node("/n119").await.is_some(), "on {id}");
    }
}

/// This happens when the files of a server are copied to another machine without its accepted
/// epoch. The log shows which epochs have begun.
#[tokio::test]
async fn a_server_without_epoch_files_reads_its_epoch_from_its_transaction_log() {
    let dir = TempDir::new().unwrap();
    let first = cluster(&dir).await;
    let client = soon(first.connect()).await.unwrap();
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    let copied = followers(&first, 3).await[0];
    soon(first.await_converged()).await;
    soon(first.kill(copied)).await;
    for epoch in ["acceptedEpoch", "currentEpoch"] {
        std::fs::remove_file(dir.path().join(format!("{copied}/version-2/{epoch}"))).unwrap();
    }
    for _ in 0..2 {
        soon(first.restart(copied)).await.unwrap();
        soon(first.await_converged()).await;
        soon(first.kill(copied)).await;
    }
}

/// With `db.autocreate=false`, Apache's server writes epoch -1 to an empty directory.
#[tokio::test]
async fn a_server_can_start_with_a_negative_epoch_in_its_files() {
    let dir = TempDir::new().unwrap();
    let cluster = cluster(&dir).await;
    let client = soon(cluster.connect()).await.unwrap();
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    let replaced = followers(&cluster, 3).await[0];
    soon(cluster.kill(replaced)).await;
    let data = dir.path().join(format!("{replaced}/version-2"));
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::create_dir(&data).unwrap();
    for epoch in ["acceptedEpoch", "currentEpoch"] {
        std::fs::write(data.join(epoch), "-1").unwrap();
    }
    soon(cluster.restart(replaced)).await.unwrap();
    soon(cluster.await_converged()).await;
    assert!(cluster.server(replaced).node("/a").await.is_some());
}

#[tokio::test]
async fn the_cluster_continues_if_the_disk_of_one_server_is_full() {
    let dir = TempDir::new().unwrap();
    let cluster = cluster(&dir).await;
    let follower = followers(&cluster, 3).await[0];
    let client = connect_to(&cluster, soon(cluster.leader()).await).await;
    cluster.server(follower).fill_disk();
    for i in 0..20 {
        retry_lost(|| client.create(&format!("/n{i}"), "", CreateMode::Persistent)).await;
    }
    soon(cluster.server(follower).failed()).await;
    // The other two servers. The one whose disk is full has stopped.
    soon(cluster.await_converged()).await;
    cluster.server(follower).free_disk();
    soon(cluster.restart(follower)).await.unwrap();
    soon(cluster.await_converged()).await;
    assert!(cluster.server(follower).node("/n19").await.is_some());
}

/// The server also stores the snapshot, so another restart succeeds.
#[tokio::test]
async fn a_server_that_is_far_behind_gets_a_snapshot() {
    let dir = TempDir::new().unwrap();
    let cluster = cluster(&dir).await;
    let away = followers(&cluster, 3).await[0];
    soon(cluster.kill(away)).await;
    let client = connect_to(&cluster, soon(cluster.leader()).await).await;
    let writes: Vec<_> =
        (0..700).map(|i| client.create(&format!("/n{i}"), "", CreateMode::Persistent)).collect();
    for write in writes {
        soon(write).await.unwrap();
    }
    for _ in 0..2 {
        soon(cluster.restart(away)).await.unwrap();
        soon(cluster.await_converged()).await;
        assert!(cluster.server(away).node("/n699").await.is_some());
        retry_lost(|| client.sync("/")).await;
    }
}

/// The error names the file.
#[tokio::test]
async fn a_server_with_a_damaged_file_refuses_to_start() {
    let dir = TempDir::new().unwrap();
    let cluster = cluster(&dir).await;
    let client = soon(cluster.connect()).await.unwrap();
    for i in 0..20 {
        soon(client.create(&format!("/n{i}"), "data", CreateMode::Persistent)).await.unwrap();
    }
    let victim = followers(&cluster, 3).await[0];
    soon(cluster.await_converged()).await;
    soon(cluster.kill(victim)).await;
    let epoch = dir.path().join(victim.to_string()).join("version-2/currentEpoch");
    std::fs::write(&epoch, "seven").unwrap();
    let error = soon(cluster.restart(victim)).await.unwrap_err().to_string();
    assert!(error.contains("currentEpoch") && error.contains("number of an epoch"), "{error}");
    create(&client, "/all-the-same").await;
}

/// The leader logs a write that no other server gets. As a follower, it must remove that write from
/// its files, or its next start would apply it.
#[tokio::test]
async fn truncated_transaction_does_not_return_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let cluster = cluster(&dir).await;
    let old_leader = soon(cluster.leader()).await;
    let others = followers(&cluster, 3).await;
    let client = connect_to(&cluster, old_leader).await;
    soon(cluster.await_converged()).await;

    cluster.partition(&[old_leader], &others);
    soon(client.create("/uncommitted", "", CreateMode::Persistent)).await.unwrap_err();
    create(&connect_to(&cluster, others[0]).await, "/committed").await;
    cluster.heal();
    soon(cluster.await_converged()).await;

    soon(cluster.stop(old_leader)).await;
    soon(cluster.restart(old_leader)).await.unwrap();
    let restarted = cluster.server(old_leader);
    assert_eq!(restarted.node("/uncommitted").await, None);
    assert!(restarted.node("/committed").await.is_some());
}

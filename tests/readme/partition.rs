//! A test whose leader is cut off.

use znode::CreateMode;
use znode_testing::TestingCluster;

#[tokio::test]
async fn cut_off_leader_catches_up() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestingCluster::start(3).await?;
    let old = cluster.leader().await;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    cluster.partition(&[old], &others);

    let new = cluster.leader().await;
    let client = cluster.server(new).connect().await?;
    client.create("/job", "", CreateMode::Persistent).await?;
    assert!(cluster.server(old).node("/job").await.is_none());

    cluster.heal();
    cluster.await_converged().await;
    assert!(cluster.server(old).node("/job").await.is_some());
    Ok(())
}

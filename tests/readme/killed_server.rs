//! The test of the README.

use znode_recipes::Mutex;
use znode_testing::TestingCluster;

#[tokio::test]
async fn lock_survives_a_killed_server() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = TestingCluster::start(3).await?;
    let client = cluster.connect().await?;
    let guard = Mutex::new(&client, "/locks/invoices").lock().await?;

    cluster.kill(cluster.leader().await).await;

    guard.release().await?; // This would fail if the lock had been lost.
    Ok(())
}

//! A test that ends a session.

use std::error::Error;

use znode_recipes::LeaderLatch;
use znode_testing::TestingServer;

#[znode_testing::test]
async fn successor_leads_after_an_expiry(server: TestingServer) -> Result<(), Box<dyn Error>> {
    let (a, b) = (server.connect().await?, server.connect().await?);
    let old = LeaderLatch::new(&a, "/leader").lead().await?;

    server.expire(a.session_id()).await;

    let new = LeaderLatch::new(&b, "/leader").lead().await?;
    assert!(new.token() > old.token());
    old.lost().await;
    Ok(())
}

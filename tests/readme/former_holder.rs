//! The first test of the tutorial.

use znode::{ConnectOptions, Parents, Supervisor, Version};
use znode_recipes::Mutex;
use znode_testing::TestingServer;

#[tokio::test]
async fn former_holder_cannot_write() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestingServer::start().await?;
    let a = Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())?;
    let b = Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())?;
    a.client().ensure_path("/accounts/ada", Parents::Persistent).await?;

    let guard_of_a = Mutex::supervised(&a, "/locks/accounts/ada").lock().await?;
    assert!(server.expire(a.client().session_id()).await);

    let guard_of_b = Mutex::supervised(&b, "/locks/accounts/ada").lock().await?;
    guard_of_b.client().set_data("/accounts/ada", "150", Version::ANY).await?;

    let late_write = guard_of_a.client().set_data("/accounts/ada", "110", Version::ANY).await;
    assert!(late_write.is_err());
    let (balance, _stat) = b.client().get_data("/accounts/ada").await?;
    assert_eq!(balance, "150");
    Ok(())
}

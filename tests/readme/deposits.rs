//! The tutorial's tests of its lock.

use std::time::Duration;

use znode::{ConnectOptions, Outcome, Parents, Supervisor, Version, path::encode_key};
use znode_recipes::{LockError, Mutex};
use znode_testing::{LostReply, TestingServer};

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn deposit(zk: &Supervisor, customer: &str, sum: i64) -> Result<(), Error> {
    let name = encode_key(customer);
    let lock = Mutex::supervised(zk, format!("/locks/accounts/{name}"));
    let guard = lock.lock_within(Duration::from_secs(10)).await?;

    let account = format!("/accounts/{name}");
    zk.client().ensure_path(&account, Parents::Persistent).await?;
    let (data, _stat) = zk.client().get_data(&account).await?;
    let balance: i64 = if data.is_empty() { 0 } else { str::from_utf8(&data)?.parse()? };

    guard.client().set_data(&account, (balance + sum).to_string(), Version::ANY).await?;
    Ok(()) // Dropping the guard releases the lock.
}

#[tokio::test]
async fn deposit_whose_reply_is_lost_has_an_unknown_outcome() -> Result<(), Error> {
    let server = TestingServer::start().await?;
    let zk = Supervisor::start(ConnectOptions::new().for_service(), &server.connect_string())?;
    deposit(&zk, "ada", 100).await?;

    server.lose_reply(LostReply::of_any_write().at("/accounts/ada"));
    let error = deposit(&zk, "ada", 10).await.unwrap_err();
    let error = error.downcast_ref::<LockError>().ok_or("expected a LockError")?;
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert_eq!(server.lost_replies(), 1);

    // The deposit was executed all the same, and the lock is free again.
    deposit(&zk, "ada", 1).await?;
    let (balance, _stat) = zk.client().get_data("/accounts/ada").await?;
    assert_eq!(balance, "111");
    Ok(())
}

use znode_testing::TestingCluster;

#[tokio::test]
async fn deposits_continue_after_a_server_is_killed() -> Result<(), Error> {
    let cluster = TestingCluster::start(3).await?;
    let zk = Supervisor::start(ConnectOptions::new().for_service(), &cluster.connect_string())?;
    deposit(&zk, "ada", 100).await?;

    let leading_server = cluster.leader().await;
    cluster.kill(leading_server).await;

    deposit(&zk, "ada", 10).await?;
    let (balance, _stat) = zk.client().get_data("/accounts/ada").await?;
    assert_eq!(balance, "110");
    Ok(())
}

//! The program of the README, with the address of a test server in place of its own.

use znode::{Client, CreateMode};
use znode_recipes::Mutex;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(ADDRESS.wait()).await?;

    // Waits until no other program holds this lock.
    let guard = Mutex::new(&client, "/locks/invoices").lock().await?;

    // Stores a numbered invoice. ZooKeeper refuses this write if the lock has been lost.
    guard.client().create("/invoice-", "tea", CreateMode::PersistentSequential).await?;

    Ok(()) // Dropping the guard releases the lock.
}

static ADDRESS: std::sync::OnceLock<String> = std::sync::OnceLock::new();

#[tokio::test]
async fn program_of_the_readme_writes_an_invoice_and_releases_its_lock() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    ADDRESS.set(server.connect_string()).unwrap();
    tokio::task::spawn_blocking(|| main().unwrap()).await.unwrap();

    let client = server.connect().await.unwrap();
    let _guard = Mutex::new(&client, "/locks/invoices").lock().await.unwrap();
    let names = server.node("/").await.unwrap().children;
    assert_eq!(names.iter().filter(|name| name.starts_with("invoice-")).count(), 1);
}

//! A lock whose holder stops when it is lost.

use znode::Client;
use znode_recipes::Mutex;

async fn invoice_run(zookeeper: &str) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect(zookeeper).await?; // "zk1:2181,zk2:2181/billing"
    let guard = Mutex::new(&client, "/locks/invoice-run").lock().await?;
    // Fails if the lock is lost, which stops the work, or if the work fails.
    guard.run(send_invoices(guard.token().0)).await??;
    Ok(()) // dropping the guard releases the lock
}

// The mail server can refuse a former holder, whose token is lower.
async fn send_invoices(_token: i64) -> std::io::Result<()> {
    Ok(())
}

#[tokio::test]
async fn example_of_a_lock_in_the_readme_runs() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    invoice_run(&server.connect_string()).await.unwrap();
}

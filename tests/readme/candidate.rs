//! Fenced work of a candidate that has joined an election.

use std::time::Duration;

use znode::{Client, Parents, Supervisor, Version};
use znode_recipes::{GuardedClient, LeaderLatch};

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn count_accounts(zk: &Supervisor) -> Result<(), Error> {
    let candidacy = LeaderLatch::supervised(zk, "/leaders/count").join(); // dropping it resigns
    loop {
        candidacy.until_leader().await?;
        // Taken before the read, so that the write fails if another instance leads in between.
        let Some(fenced) = candidacy.client() else { continue };
        if let Err(error) = store_count(&zk.client(), &fenced).await {
            eprintln!("cannot store the count: {error}");
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
}

async fn store_count(client: &Client, fenced: &GuardedClient) -> Result<(), Error> {
    client.ensure_path("/accounts", Parents::Persistent).await?;
    client.ensure_path("/count", Parents::Persistent).await?;
    let accounts = client.get_children("/accounts").await?;
    fenced.set_data("/count", accounts.len().to_string(), Version::ANY).await?;
    Ok(())
}

mod tests {
    use znode::proto::OpCode;
    use znode::{ConnectOptions, CreateMode};
    use znode_testing::TestingServer;
    use znode_tests::support::{Wire, soon, spawn};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn candidate_stores_no_count_from_a_lost_leadership_and_then_leads_again() {
        let server = TestingServer::start().await.unwrap();
        let other = server.connect().await.unwrap();
        let wire = Wire::over(server.connector());
        let options = ConnectOptions::new().connector(wire.clone());
        let zk = Supervisor::connect(options, &server.connect_string()).await.unwrap();
        let counting = spawn(async move { count_accounts(&zk).await });

        // The candidate has counted no accounts, and is about to store that.
        let deposing = wire.before(OpCode::Multi, 1, async || {
            let names = other.get_children("/leaders/count").await.unwrap();
            other.delete(&format!("/leaders/count/{}", names[0]), Version::ANY).await.unwrap();
            other.create("/accounts/new", "", CreateMode::Persistent).await.unwrap();
            other.get_data_watched("/count").await.unwrap()
        });
        let (_, _, first_write) = deposing.await;

        soon(first_write).await.unwrap();
        let (count, stat) = other.get_data("/count").await.unwrap();
        assert_eq!((&count[..], stat.version), (&b"1"[..], Version(1)));
        assert!(!counting.is_finished());
    }
}

//! The example of `Sequencer::check`, in which a receiver reads and writes for a holder.

use std::error::Error;

use znode::{Client, Op};
use znode_recipes::Sequencer;

async fn deposit(
    client: &Client,
    sequencer: &Sequencer,
    amount: u64,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    client.sync("/balance").await?;
    let (data, stat) = client.get_data("/balance").await?;
    let balance: u64 = str::from_utf8(&data)?.parse()?;

    // The version protects against a concurrent request of the same holder.
    let write = Op::set_data("/balance", (balance + amount).to_string(), stat.version);
    client.multi([sequencer.check(client)?, write]).await?;
    Ok(())
}

mod tests {
    use std::time::Duration;

    use znode::{CreateMode, ErrorKind};
    use znode_recipes::Mutex;
    use znode_testing::TestingCluster;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn receiver_at_a_lagging_follower_stores_each_deposit_of_a_current_holder() {
        let cluster = TestingCluster::start(3).await.unwrap();
        let leader = cluster.leader().await;
        let follower = leader % 3 + 1;
        let near = cluster.server(leader).connect().await.unwrap();
        let lagging = cluster.server(follower).connect().await.unwrap();
        lagging.create("/balance", "0", CreateMode::Persistent).await.unwrap();
        cluster.slow_link(leader, follower, Duration::from_millis(50));
        let mutex = Mutex::new(&near, "/locks/balance");

        for receiver in [&near, &lagging].repeat(10) {
            let guard = mutex.lock().await.unwrap();
            let sequencer = guard.sequencer();
            deposit(receiver, &sequencer, 1).await.unwrap();
            guard.release().await.unwrap();

            let refused = deposit(receiver, &sequencer, 100).await.unwrap_err();
            assert_eq!(refused.downcast::<znode::Error>().unwrap().kind(), ErrorKind::NoNode);
        }
        assert_eq!(near.get_data("/balance").await.unwrap().0, "20");
    }
}

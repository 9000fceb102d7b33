//! A barrier for a migration, and the rounds of a double barrier.

use znode_recipes::{Barrier, DoubleBarrier, RecipeError};

async fn migrate(client: &znode::Client, is_migrator: bool) -> Result<(), RecipeError> {
    let barrier = Barrier::new(client, "/barriers/migration");
    if is_migrator {
        // Only one instance may do this, because the first `open` opens the barrier for all.
        barrier.close().await?; // an instance that arrives earlier does not wait
        println!("migrating");
        barrier.open().await?; // after a crash before this, it stays closed
    }
    barrier.wait().await
}

async fn compute(client: &znode::Client, rounds: u32) -> Result<(), RecipeError> {
    let barrier = DoubleBarrier::new(client, "/barriers/steps", 3)?; // one handle for all rounds
    for round in 0..rounds {
        let inside = barrier.enter().await?; // waits for two other members
        println!("round {round}");
        inside.leave().await?; // waits until they leave, too
    }
    Ok(())
}

mod tests {
    use std::time::Duration;

    use futures::future::try_join_all;
    use tokio::time::timeout;
    use znode_testing::TestingServer;
    use znode_tests::support::soon;

    use super::*;

    /// How long a call is given to pass, on the paused clock.
    const TIMEOUT: Duration = Duration::from_secs(5);

    #[tokio::test(start_paused = true)]
    async fn others_wait_after_a_crashed_migration_until_it_is_repeated() {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        Barrier::new(&client, "/barriers/migration").close().await.unwrap();

        let mut waiting = Box::pin(migrate(&client, false));
        assert!(timeout(TIMEOUT, &mut waiting).await.is_err());
        soon(migrate(&client, true)).await.unwrap();
        soon(waiting).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn rounds_begin_with_the_third_member() {
        let server = TestingServer::start().await.unwrap();
        let member = async || compute(&server.connect().await.unwrap(), 10).await;

        let mut two = Box::pin(try_join_all([member(), member()]));
        assert!(timeout(TIMEOUT, &mut two).await.is_err());
        soon(async { tokio::try_join!(two, member()) }).await.unwrap();
    }
}

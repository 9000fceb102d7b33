//! Exploration finds a retry that is not idempotent.

use znode::Client;
use znode::CreateMode::{Persistent, PersistentSequential};

async fn place_order(servers: String) -> Result<(), znode::Error> {
    let client = Client::connect(&servers).await?;
    client.retry_idempotent(|| client.create("/orders/o-", "tea", PersistentSequential)).await?;
    Ok(())
}

#[test]
#[should_panic = "ordered twice"] // the program has a mistake
fn order_is_placed_once() {
    znode_testing::explore(async |world| {
        let client = world.connect().await?; // the test's own client gets no faults
        client.create("/orders", "", Persistent).await?;
        let ended = world.program(place_order).await; // `None` after a crash
        assert!(matches!(ended, Some(Ok(()))) || world.has_fault());

        world.after_faults().await;
        assert!(client.get_children("/orders").await?.len() <= 1, "ordered twice");
        Ok(())
    });
}

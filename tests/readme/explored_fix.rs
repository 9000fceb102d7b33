//! The repair of the program in `explored.rs`.

use znode::{Client, CreateMode, ErrorKind};

async fn place_order_once(servers: String) -> Result<(), znode::Error> {
    let client = Client::connect(&servers).await?;
    let create = || client.create("/orders/o-4711", "tea", CreateMode::Persistent);
    match client.retry_idempotent(create).await {
        Err(error) if error.kind() == ErrorKind::NodeExists => Ok(()),
        created => created.map(drop),
    }
}

#[test]
fn repaired_order_is_placed_once() {
    znode_testing::explore(async |world| {
        let client = world.connect().await?;
        client.create("/orders", "", CreateMode::Persistent).await?;
        let is_confirmed = matches!(world.program(place_order_once).await, Some(Ok(())));
        assert!(is_confirmed || world.has_fault());

        let orders = client.get_children("/orders").await?.len();
        assert!(orders == 1 || (orders == 0 && !is_confirmed), "{orders} orders");
        Ok(())
    });
}

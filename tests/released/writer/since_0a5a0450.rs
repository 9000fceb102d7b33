//! Writes what revision 0a5a0450 has added: the child `znode-anchor`, which keeps a number, a value
//! or a shared limit in a container.

use znode::{Client, CreateMode, Parents, Version};
use znode_recipes::{AtomicValue, Counter, Semaphore};

use crate::Error;

pub async fn write_anchors(client: &Client) -> Result<(), Error> {
    // Each node begins as the parent of another recipe's node.
    for name in ["counter", "value", "limit"] {
        let child = format!("/anchored/{name}/child");
        client.create_with_parents(&child, "", CreateMode::Ephemeral, Parents::Container).await?;
        client.delete(&child, Version::ANY).await?;
    }
    Counter::<i64>::new(client, "/anchored/counter").add(5).await?;
    AtomicValue::new(client, "/anchored/value").set("kept").await?;
    Semaphore::with_shared_limit(client, "/anchored/permits", "/anchored/limit", 1)
        .set_permits(2)
        .await?;
    Ok(())
}

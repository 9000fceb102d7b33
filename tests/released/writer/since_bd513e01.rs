//! Writes what revision bd513e01 has added: the turns that competing clients take at a number or a
//! value.

use std::time::Duration;

use znode::{Client, ConnectOptions, Version};
use znode_recipes::{AtomicValue, Counter};

use crate::Error;

/// The timeout of the sessions that own the turns. It begins again when a server loads the data, and
/// does not pass during a test.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The number of conflicts after which a client certainly has a turn.
const CONFLICTS: usize = 4;

/// Leaves a number and a value, each with the turn of a client that has crashed.
pub async fn write_turns(client: &Client, servers: &str) -> Result<(), Error> {
    let options = ConnectOptions::new().session_timeout(SESSION_TIMEOUT);

    let crashing = options.clone().connect(servers).await?;
    let counter = Counter::<i64>::new(&crashing, "/turns/counter");
    counter.set(3).await?;
    let numbers = [4, 5, 6, 7].map(i64::to_be_bytes);
    let mut disturb = conflicts_then_crash(&crashing, "/turns/counter", numbers);
    let changed = counter.update(|number| {
        disturb();
        Some(number + 1)
    });
    changed.await.err().ok_or("the number was changed")?;

    let crashing = options.connect(servers).await?;
    let value = AtomicValue::new(&crashing, "/turns/value");
    value.set("first").await?;
    let values = ["second", "third", "fourth", "kept"];
    let mut disturb = conflicts_then_crash(&crashing, "/turns/value", values);
    let changed = value.update(|_| {
        disturb();
        Some(b"lost".to_vec())
    });
    changed.await.err().ok_or("the value was changed")?;

    for path in ["/turns/counter", "/turns/value"] {
        let children = client.get_children(path).await?;
        if !children.iter().any(|name| name.contains("-turn-")) {
            return Err(format!("{path} has no turn").into());
        }
    }
    Ok(())
}

/// Returns a function to call between the read and the write of an update. Its first calls each
/// write one of `values`. The next one stops the client and keeps its session.
fn conflicts_then_crash(
    client: &Client,
    path: &str,
    values: [impl AsRef<[u8]>; CONFLICTS],
) -> impl FnMut() {
    let mut values = values.into_iter();
    // Both requests are queued by the call, so they precede the write of the update.
    move || match values.next() {
        Some(value) => drop(client.set_data(path, value, Version::ANY)),
        None => drop(client.detach()),
    }
}

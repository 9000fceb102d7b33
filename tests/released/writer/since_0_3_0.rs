//! Writes what version 0.3.0 has added: the marks of a container with two writers, and the marked
//! GUID of a writer's node.

use znode::{Acl, Client, ConnectOptions, CreateMode, Parents, Perms};
use znode_recipes::ReadWriteLock;

use crate::Error;
use crate::since_bd513e01::SESSION_TIMEOUT;

pub async fn write_container(client: &Client) -> Result<(), Error> {
    let second_writer = Acl::new(Perms::READ | Perms::WRITE, "ip", "192.0.2.1")?;
    let client = client.with_default_acl(vec![Acl::open(), second_writer]);

    // The child keeps the server from deleting the container.
    let child = "/marked/two-writers/child";
    client.create_with_parents(child, "", CreateMode::Persistent, Parents::Container).await?;
    Ok(())
}

/// Leaves the nodes of a writer and of a downgraded writer, whose client has crashed.
pub async fn write_locks(servers: &str) -> Result<(), Error> {
    let crashing = ConnectOptions::new().session_timeout(SESSION_TIMEOUT).connect(servers).await?;
    let _writer = ReadWriteLock::new(&crashing, "/held/written").write().await?;
    let writer = ReadWriteLock::new(&crashing, "/held/downgraded").write().await?;
    let _reader = writer.downgrade().await?;
    crashing.detach().await?;
    Ok(())
}

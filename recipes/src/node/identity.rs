//! Distinguishes a node that was read from a later node with the same path.

use std::time::Duration;

use tokio::time::Instant;
use znode::__private::{ClientInternals, read_after_sync};
use znode::{Client, Error, Zxid};

/// How long a client assumes that a node which it has read was not replaced. Within this time it is
/// very unlikely that a queue is deleted and a new one gets an item with the same name.
const READ_AGE_MAX: Duration = Duration::from_secs(2);

/// A node that was read. No transaction can check a `czxid`, so a client checks it before each
/// attempt to write.
#[derive(Debug, Clone)]
pub(crate) struct NodeIdentity {
    pub(crate) path: String,
    pub(crate) czxid: Zxid,
    /// A time before the read was sent.
    pub(crate) read_at: Instant,
}

impl NodeIdentity {
    /// Returns whether a write that is queued now can be expected to reach this node. Sends no
    /// request if the node was read a moment ago, and the write would not wait for a connection.
    pub(crate) async fn is_current(&self, client: &Client) -> Result<bool, Error> {
        Ok(is_fresh(client, self.read_at) || self.exists(client).await?)
    }

    /// Returns whether this node exists, after all earlier requests of the session were executed.
    pub(crate) async fn exists(&self, client: &Client) -> Result<bool, Error> {
        let attempt = || read_after_sync(client, &self.path, || client.exists(&self.path));
        let stat = client.retry_idempotent_write(attempt).await?;
        Ok(stat.is_some_and(|stat| stat.czxid == self.czxid))
    }
}

/// Returns whether what was read at this time needs no second read.
pub(crate) fn is_fresh(client: &Client, read_at: Instant) -> bool {
    client.runtime().now() - read_at < READ_AGE_MAX && client.state().is_connected()
}

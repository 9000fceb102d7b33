//! Keeps a node with a time to live (TTL) from expiring, by regular writes to its child node
//! `touch`.

use std::time::Duration;

use tokio::time::Instant;
use znode::{Client, CreateMode, Error, ErrorKind, Version};

use crate::error::RecipeError;
use crate::node::owner::belongs_to_session;
use crate::node::read_after_sync::read_after_sync;
use crate::support::retry::races;

/// The name of the child that is written to keep its parent from expiring. Curator uses the same
/// name.
const NAME: &str = "touch";
/// How often the child is written during one time to live of the node. Curator does it as often.
const TOUCHES: u32 = 2;

/// Keeps a node with a time to live (TTL) from expiring, by regular writes to its child node
/// `touch`.
#[derive(Debug)]
pub(super) struct Touch {
    client: Client,
    path: String,
    ttl: Duration,
}

impl Touch {
    pub(super) fn new(client: &Client, node: &str, ttl: Duration) -> Self {
        Self { client: client.without_deadline(), path: znode::path::join(node, NAME), ttl }
    }

    /// Returns the mode in which the node and its child `touch` are created.
    pub(super) fn mode(&self) -> CreateMode {
        CreateMode::PersistentTtl { ttl: self.ttl }
    }

    /// Writes to the child regularly. Returns the error when a server refuses a write. The first
    /// write is at the time `due`, or now if `due` is `None`.
    ///
    /// # Cancel safety
    /// Cancel safe: `due` is the time of the next write, and a new call continues from there.
    pub(super) async fn touch_periodically(&self, due: &mut Option<Instant>) -> RecipeError {
        loop {
            let touched = match *due {
                None => self.make().await,
                Some(at) => {
                    self.client.runtime().sleep_until(at).await;
                    self.write().await
                }
            };
            match touched {
                Ok(()) => *due = Some(self.client.runtime().now() + self.ttl / TOUCHES),
                Err(error) => return error,
            }
        }
    }

    /// Creates the child, or uses an existing one. Does nothing if the parent does not exist,
    /// because the task that maintains the parent will create it again.
    async fn make(&self) -> Result<(), RecipeError> {
        let mut races = races();
        loop {
            let make = || self.client.create(&self.path, "", self.mode());
            match self.client.retry_idempotent_write(make).await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NodeExists => {
                    races.pause(&self.client, self.failed(error)).await?;
                }
                Err(error) => return Err(self.failed(error)),
            }
            let look = self.client.retry_idempotent(|| self.client.exists(&self.path));
            match look.await.map_err(|error| self.failed(error))? {
                Some(stat) if belongs_to_session(&stat) => {
                    let what =
                        "an ephemeral node exists here; delete that node or use another path";
                    return Err(RecipeError::foreign(&self.path, what));
                }
                Some(_) => return self.write().await,
                None => {}
            }
        }
    }

    /// Writes to the child, which restarts the time to live of both nodes. This write can be
    /// repeated without harm.
    async fn write(&self) -> Result<(), RecipeError> {
        let write = || self.client.set_data(&self.path, "", Version::ANY);
        match self.client.retry_idempotent_write(write).await {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NoNode => Box::pin(self.make()).await,
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Deletes the child, unless it is an ephemeral node of another client.
    pub(super) async fn remove(&self) -> Result<(), Error> {
        // A create request whose reply was lost may still be executed, and then the child would
        // remain.
        match read_after_sync(&self.client, &self.path, || self.client.exists(&self.path)).await? {
            Some(stat) if !belongs_to_session(&stat) => {}
            _ => return Ok(()),
        }
        match self.client.delete_guaranteed(&self.path).await {
            Err(error) if error.kind() != ErrorKind::NoNode => Err(error),
            _ => Ok(()),
        }
    }

    fn failed(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

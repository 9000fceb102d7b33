//! Keeps a node with a time to live (TTL) from expiring, by regular writes to its child node
//! `touch`.

use std::time::Duration;

use tokio::time::Instant;
use znode::__private::{ClientInternals, read_after_sync};
use znode::{Client, CreateMode, Error, ErrorKind, Version};

use crate::error::RecipeError;
use crate::support::retry::races;

/// The name of the child that is written to keep its parent from expiring. Curator uses the same
/// name.
const CHILD_NAME: &str = "touch";
/// The number of writes to the child during one TTL. Curator uses the same number.
const TOUCHES_PER_TTL: u32 = 2;

/// Keeps a node with a time to live (TTL) from expiring, by regular writes to its child node
/// `touch`.
#[derive(Debug)]
pub(super) struct Touch {
    client: Client,
    /// The path of the child.
    path: String,
    ttl: Duration,
}

impl Touch {
    pub(super) fn new(client: &Client, node: &str, ttl: Duration) -> Self {
        Self { client: client.without_deadline(), path: znode::path::join(node, CHILD_NAME), ttl }
    }

    /// Returns the mode in which the node and its child `touch` are created.
    pub(super) fn mode(&self) -> CreateMode {
        CreateMode::PersistentTtl { ttl: self.ttl }
    }

    /// Writes to the child periodically. Returns the error when a server refuses a write. The first
    /// write is at the time `next_write`, or now if that is `None`.
    ///
    /// # Cancel safety
    /// Cancel safe: `next_write` is kept up to date, and a new call continues from there.
    pub(super) async fn touch_periodically(&self, next_write: &mut Option<Instant>) -> RecipeError {
        loop {
            let result = match *next_write {
                None => self.create().await,
                Some(deadline) => {
                    self.client.runtime().sleep_until(deadline).await;
                    self.write().await
                }
            };
            if let Err(error) = result {
                return error;
            }

            *next_write = Some(self.client.runtime().now() + self.ttl / TOUCHES_PER_TTL);
        }
    }

    /// Creates the child, or uses an existing one. Does nothing if the parent does not exist,
    /// because the task that maintains the parent will recreate it.
    async fn create(&self) -> Result<(), RecipeError> {
        let client = &self.client;
        let mut retries = races();
        loop {
            match client.retry_idempotent_write(|| client.create(&self.path, "", self.mode())).await
            {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NodeExists => {
                    retries.pause(client, self.recipe_error(error)).await?;
                }
                Err(error) => return Err(self.recipe_error(error)),
            }

            let existing = client
                .retry_idempotent(|| client.exists(&self.path))
                .await
                .map_err(|error| self.recipe_error(error))?;
            match existing {
                Some(stat) if stat.is_ephemeral() => {
                    return Err(RecipeError::foreign(
                        &self.path,
                        "an ephemeral node exists here; delete that node or use another path",
                    ));
                }
                // The existing child may be about to expire, so restart its TTL now.
                Some(_) => return self.write().await,
                // The child was deleted since the create request, so try again.
                None => {}
            }
        }
    }

    /// Writes to the child, which restarts the TTL of both nodes. This write is idempotent.
    async fn write(&self) -> Result<(), RecipeError> {
        let result = self
            .client
            .retry_idempotent_write(|| self.client.set_data(&self.path, "", Version::ANY))
            .await;
        match result {
            Ok(_) => Ok(()),
            // Boxed, because `create` and `write` call each other.
            Err(error) if error.kind() == ErrorKind::NoNode => Box::pin(self.create()).await,
            Err(error) => Err(self.recipe_error(error)),
        }
    }

    /// Deletes the child, unless it is another client's ephemeral node.
    pub(super) async fn remove(&self) -> Result<(), Error> {
        // Sync first: a create request whose reply was lost may still be executed, and then the
        // child would remain.
        match read_after_sync(&self.client, &self.path, || self.client.exists(&self.path)).await? {
            Some(stat) if !stat.is_ephemeral() => {}
            _ => return Ok(()),
        }

        match self.client.delete_guaranteed(&self.path).await {
            Err(error) if error.kind() != ErrorKind::NoNode => Err(error),
            _ => Ok(()),
        }
    }

    fn recipe_error(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

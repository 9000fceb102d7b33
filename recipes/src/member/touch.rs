//! Keeps a node with a time to live (TTL) from expiring, by regular writes to its child node
//! `touch`.
//!
//! Servers delete only nodes without children, so the child's TTL decides. They do not report a
//! TTL, so the client that creates the child stores it there, in milliseconds. Curator and
//! earlier releases erase that number.

use std::time::Duration;

use tokio::time::Instant;
use znode::__private::ClientInternals;
use znode::{Client, CreateMode, Error, ErrorKind, Op, Version};

use crate::error::RecipeError;
use crate::node::until_absent;
use crate::support::retry::{none_if_no_node, races};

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
    /// The time of the next write. `None` if the child may not exist.
    next_write: Option<Instant>,
    /// Whether the child does not tell its TTL. It may then expire between two writes.
    is_ttl_unknown: bool,
}

impl Touch {
    pub(super) fn new(client: &Client, node: &str, ttl: Duration) -> Self {
        Self {
            client: client.without_deadline().without_compression(),
            path: znode::path::join(node, CHILD_NAME),
            ttl,
            next_write: None,
            is_ttl_unknown: false,
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the mode in which the node and its child `touch` are created.
    pub(super) fn mode(&self) -> CreateMode {
        CreateMode::PersistentTtl { ttl: self.ttl }
    }

    /// Forgets the child, because its parent is created again.
    pub(super) fn reset(&mut self) {
        self.next_write = None;
    }

    /// Makes sure that the child exists, and lasts for at least the TTL from now.
    pub(super) async fn begin(&mut self) -> Result<(), RecipeError> {
        self.create().await?;
        self.schedule_write();
        Ok(())
    }

    /// Writes to the child periodically. Returns the error when a server refuses a write.
    ///
    /// # Cancel safety
    /// Cancel safe: a new call keeps the time of the next write.
    pub(super) async fn touch_periodically(&mut self) -> RecipeError {
        loop {
            let result = match self.next_write {
                None => self.create().await,
                Some(deadline) => self.write_at(deadline).await,
            };
            if let Err(error) = result {
                return error;
            }

            self.schedule_write();
        }
    }

    fn schedule_write(&mut self) {
        self.next_write = Some(self.client.runtime().now() + self.ttl / TOUCHES_PER_TTL);
    }

    /// Writes to the child at `deadline`, or recreates it as soon as it has expired.
    async fn write_at(&mut self, deadline: Instant) -> Result<(), RecipeError> {
        tokio::select! {
            biased;
            () = self.client.runtime().sleep_until(deadline) => {}
            // Servers delete the parent no earlier than in their next check.
            result = until_absent(&self.client, &self.path), if self.is_ttl_unknown => {
                result.map_err(|error| self.recipe_error(error))?;
            }
        }

        if self.refresh().await? { Ok(()) } else { self.create().await }
    }

    /// Creates the child, or uses an existing one. Does nothing if the parent does not exist,
    /// because the task that maintains the parent will recreate it.
    async fn create(&mut self) -> Result<(), RecipeError> {
        let mut retries = races();
        loop {
            self.is_ttl_unknown = false;
            let client = &self.client;
            let create = || client.create(&self.path, self.data(), self.mode());
            match client.retry_idempotent_write(create).await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NodeExists => {
                    retries.pause(client, self.recipe_error(error)).await?;
                }
                Err(error) => return Err(self.recipe_error(error)),
            }

            if self.refresh().await? {
                return Ok(());
            }
        }
    }

    /// Restarts the TTL of the child, and replaces a child whose TTL is known to be shorter. Any
    /// other TTL stays, because another client may rely on it. Returns `false` if the child is
    /// missing, or has changed before its replacement.
    async fn refresh(&mut self) -> Result<bool, RecipeError> {
        let client = &self.client;
        let read = client.retry_idempotent(|| client.get_data(&self.path)).await;
        let child = none_if_no_node(read).map_err(|error| self.recipe_error(error))?;
        let Some((data, stat)) = child else { return Ok(false) };
        if stat.is_ephemeral() {
            return Err(RecipeError::foreign(
                &self.path,
                "an ephemeral node exists here; delete that node or use another path",
            ));
        }

        let stored_ttl = str::from_utf8(&data).ok().and_then(|text| text.parse::<u128>().ok());
        self.is_ttl_unknown = stored_ttl.is_none();
        let is_shorter = stored_ttl.is_some_and(|millis| millis < self.ttl.as_millis());

        // This also precedes a replacement: it makes the version differ from that of a new child.
        let write = || client.set_data(&self.path, &data, stat.version);
        let result = match client.retry_idempotent_write(write).await {
            Ok(written) if is_shorter => self.replace(written.version).await,
            result => result.map(drop),
        };
        match result {
            Ok(()) => Ok(true),
            // Another write has restarted the TTL.
            Err(error) if error.kind() == ErrorKind::BadVersion => Ok(!is_shorter),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(false),
            Err(error) => Err(self.recipe_error(error)),
        }
    }

    /// Replaces the child, because no write changes a TTL. This is one transaction, so the parent
    /// is never without a child.
    async fn replace(&self, version: Version) -> Result<(), Error> {
        let ops =
            [Op::delete(&self.path, version), Op::create(&self.path, self.data(), self.mode())];
        self.client.retry_idempotent_write(|| self.client.multi(ops.clone())).await.map(drop)
    }

    fn data(&self) -> String {
        self.ttl.as_millis().to_string()
    }

    fn recipe_error(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

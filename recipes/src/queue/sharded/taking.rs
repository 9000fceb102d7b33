//! Takes items from the shards of a sharded queue.

use std::time::Duration;

use tokio::time::Instant;

use super::ShardedQueue;
use crate::error::RecipeError;
use crate::queue::Delivery;
use crate::queue::item_source::{self, ItemSource, Taken};
use crate::queue::session_shards::SessionShards;

/// If another client was faster, a client pauses for a random time before it tries to take the next
/// item. This is the upper limit of the pause after the first such failure.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// The upper limit of this random pause after many failures. In this time, each of several hundred
/// clients can take an item.
const PAUSE_MAX: Duration = Duration::from_millis(256);
/// The factor by which the upper limit of the pause grows with each failure.
const PAUSE_GROWTH: u32 = 4;

impl ShardedQueue {
    /// Takes an item from any shard: the first item there that no other worker has taken. If no
    /// shard has such an item, waits until any shard has one. This includes shards that are added
    /// later.
    ///
    /// The client sets one watch on the path, and up to two on each shard. If the call returns an
    /// item, the watches stay for the next call. They are removed when this handle and all its
    /// clones are dropped.
    ///
    /// # Errors
    /// - As [`Queue::take`](crate::Queue::take);
    /// - `InvalidArgument` if the path of the claims or of the leader latch is below the path of
    ///   the sharded queue. Nothing was sent;
    /// - `Foreign` if the path belongs to a [`Queue`](crate::Queue), which is not sharded.
    ///
    /// # Cancel safety
    /// If the future is dropped, an item that was already taken returns to its shard in the
    /// background. The watches are removed, too, unless another task waits for an item with this
    /// handle or a clone of it.
    pub async fn take(&self) -> Result<Delivery, RecipeError> {
        item_source::take(&self.0).await
    }

    /// Takes an item from any shard: the first item there that no other worker has taken. Looks
    /// into one shard after the other. Returns `None` if no shard has such an item. Does not wait
    /// for new items.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    pub async fn try_take(&self) -> Result<Option<Delivery>, RecipeError> {
        item_source::try_take(&self.0).await
    }

    /// Takes an item as [`take`](Self::take) does, but waits for an item no longer than `limit`,
    /// and then returns `None`. With a limit of zero, this is the same as
    /// [`try_take`](Self::try_take). The limit applies only to the search for an item. If an item
    /// is found in time, this method takes it, and waits for the server's reply without a time
    /// limit.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    ///
    /// # Cancel safety
    /// As [`take`](Self::take).
    pub async fn take_timeout(&self, limit: Duration) -> Result<Option<Delivery>, RecipeError> {
        item_source::take_timeout(&self.0, limit).await
    }
}

impl ItemSource for SessionShards {
    type Item = Delivery;

    async fn take_now(&self) -> Taken<Self> {
        self.check_paths()?;
        // A pending search may have listed the items that this call takes. It would miss them
        // later, and then leave older items to rivals that do not exist.
        self.taker.end_idle_searches();
        let mut names = self.names().await?;
        if !names.is_empty() {
            let first = usize::try_from(self.paths.client.random() % names.len() as u64);
            names.rotate_left(first.unwrap_or(0));
        }
        for name in names {
            if let Some(delivery) = self.queue(&name).take_now().await? {
                return Ok(Some(delivery));
            }
        }
        Ok(None)
    }

    async fn take_until(&self, deadline: Option<Instant>) -> Taken<Self> {
        self.check_paths()?;
        let waiting = self.taker.wait();
        let runtime = self.paths.client.runtime();
        let mut pause = PAUSE_MIN;
        loop {
            let next = waiting.next(deadline, |name| self.queue(name));
            let found = match deadline {
                Some(deadline) => runtime.timeout_at(deadline, next).await.ok().transpose()?,
                None => Some(next.await?),
            };
            let Some((queue, item)) = found else { return Ok(None) };
            if let Some(delivery) = queue.claim(item).await? {
                queue.consumer.won(false);
                waiting.finish_wait();
                return Ok(Some(delivery));
            }
            // All clients that wait are woken by each new item. Random pauses spread them.
            let random = u32::try_from(self.paths.client.random() % 1_000).unwrap_or(0);
            runtime.sleep(pause * random / 1_000).await;
            pause = PAUSE_MAX.min(pause * PAUSE_GROWTH);
        }
    }
}

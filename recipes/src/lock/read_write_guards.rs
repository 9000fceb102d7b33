//! The guards of a read-write lock, and the change from one mode to the other.

use std::ops::Deref;
use std::sync::Arc;

use super::acquire::LockQueue;
use super::wait::Wait;
use crate::error::LockError;
use crate::guard::{Guard, LostReason};
use crate::node::Mode;

/// The [`Guard`] of a [`ReadWriteLock`](crate::ReadWriteLock) that is held for reading. Other
/// readers can hold the lock at the same time.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{ReadGuard, ReadWriteLock};
///
/// let reader: ReadGuard = ReadWriteLock::new(&client, "/locks/index").read().await?;
/// println!("token {}", reader.token());
/// reader.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a guard releases it"]
pub struct ReadGuard {
    guard: Guard,
    queue: LockQueue,
}

/// The [`Guard`] of a [`ReadWriteLock`](crate::ReadWriteLock) that is held for writing. No other
/// client holds the lock at the same time.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{ReadWriteLock, WriteGuard};
///
/// let writer: WriteGuard = ReadWriteLock::new(&client, "/locks/index").write().await?;
/// writer.client().set_data("/index", "new", znode::Version::ANY).await?;
/// writer.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a guard releases it"]
pub struct WriteGuard {
    guard: Guard,
    queue: LockQueue,
}

/// The result of [`ReadGuard::try_upgrade`]: the lock is now held for writing, or still for
/// reading.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{ReadWriteLock, Upgrade};
///
/// let reader = ReadWriteLock::new(&client, "/locks/index").read().await?;
/// match reader.try_upgrade().await? {
///     Upgrade::Done(writer) => writer.release().await?,
///     Upgrade::Refused(reader) => reader.release().await?,
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a guard releases it"]
#[expect(clippy::exhaustive_enums, reason = "an upgrade is done or refused")]
pub enum Upgrade {
    /// There were no other contenders; the lock is now held for writing.
    Done(WriteGuard),
    /// There were other contenders; the lock is still held for reading.
    Refused(ReadGuard),
}

impl ReadGuard {
    pub(super) async fn acquire(
        queue: Arc<LockQueue>,
        wait: Wait,
    ) -> Result<Option<Self>, LockError> {
        let queue = LockQueue { mode: Mode::Shared, ..LockQueue::clone(&queue) };
        let acquired = queue.acquire(wait).await?;
        Ok(acquired.map(|guard| Self { guard, queue }))
    }

    /// Releases the lock; see [`Guard::release`].
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    /// As [`Guard::release`].
    pub async fn release(self) -> Result<(), LockError> {
        self.guard.release().await
    }

    /// Tries to upgrade the lock, so that this client holds it for writing instead of reading. This
    /// succeeds if no other client holds the lock or waits for it. Otherwise the upgrade is
    /// refused, and the lock is still held for reading. The method never waits for another client.
    /// If two readers call this method at the same time, it is possible that both upgrades are
    /// refused.
    ///
    /// After an upgrade, the guard has a new [fencing token](Guard::token), which is higher than
    /// the previous one. While this method checks the queue, new requests for the lock must wait.
    ///
    /// The method takes three round trips.
    ///
    /// # Errors
    /// - `LockLost` if the lock is no longer held;
    /// - `Client` with the client's own error; the lock is then released.
    ///
    /// # Cancel safety
    /// If the future is dropped, the upgrade is completed in the background, and the lock is then
    /// released.
    pub async fn try_upgrade(self) -> Result<Upgrade, LockError> {
        if let Some(reason) = self.guard.lost_by_now() {
            return Err(LockError::lost(&self.queue.path, reason));
        }

        let path = Arc::clone(&self.queue.path);
        let runtime = self.guard.runtime();
        let mut task = runtime.spawn_owned(upgrade_task(self.guard, self.queue));
        task.detach();
        // A runtime that shuts down also ends the session.
        task.await.unwrap_or_else(|_| Err(LockError::lost(&path, LostReason::Closed)))
    }
}

impl WriteGuard {
    pub(super) async fn acquire(
        queue: Arc<LockQueue>,
        wait: Wait,
    ) -> Result<Option<Self>, LockError> {
        let queue = LockQueue { mode: Mode::Exclusive, ..LockQueue::clone(&queue) };
        let acquired = queue.acquire(wait).await?;
        Ok(acquired.map(|guard| Self { guard, queue }))
    }

    /// Releases the lock; see [`Guard::release`].
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    /// As [`Guard::release`].
    pub async fn release(self) -> Result<(), LockError> {
        self.guard.release().await
    }

    /// Downgrades the lock, so that this client holds it for reading instead of writing. No other
    /// writer can get the lock during this change: one transaction replaces the writer's node in
    /// the queue by a node for reading, at the same place. The fencing token stays the same. (Since
    /// version 5.5, Curator keeps the place in the same way: CURATOR-621.)
    ///
    /// The write guard ends with this call. After that, writes through the [clients](Guard::client)
    /// of the write guard fail, and its [`lost`](Guard::lost) futures resolve with `Released`.
    ///
    /// # Errors
    /// - `LockLost` if the lock is no longer held;
    /// - `Client` with the client's own error; the lock is then released.
    ///
    /// # Cancel safety
    /// If the future is dropped, the downgrade is completed in the background, and the lock is then
    /// released.
    pub async fn downgrade(self) -> Result<ReadGuard, LockError> {
        if let Some(reason) = self.guard.lost_by_now() {
            return Err(LockError::lost(&self.queue.path, reason));
        }

        let path = Arc::clone(&self.queue.path);
        let runtime = self.guard.runtime();
        let mut task = runtime.spawn_owned(downgrade_task(self.guard, self.queue));
        task.detach();
        // A runtime that shuts down also ends the session.
        task.await.unwrap_or_else(|_| Err(LockError::lost(&path, LostReason::Closed)))
    }
}

impl Deref for ReadGuard {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.guard
    }
}

impl Deref for WriteGuard {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.guard
    }
}

impl From<ReadGuard> for Guard {
    fn from(reader: ReadGuard) -> Self {
        reader.guard
    }
}

impl From<WriteGuard> for Guard {
    fn from(writer: WriteGuard) -> Self {
        writer.guard
    }
}

/// Exchanges a reader's queue node for a writer's, unless there are other contenders.
///
/// An exchange runs in its own task, so that it is completed even if the caller's future is
/// dropped. During an exchange there are two nodes, and only this task knows both.
async fn upgrade_task(guard: Guard, queue: LockQueue) -> Result<Upgrade, LockError> {
    // The new node for writing takes the reader's place in the queue, and its `czxid` is the new
    // fencing token. A client that waits already has a lower token, but would hold the lock later.
    // So the upgrade is refused if there is such a client.
    let Some(write_node) = queue.exclude_others(guard.queue_node()).await? else {
        return Ok(Upgrade::Refused(ReadGuard { guard, queue }));
    };

    let (read_node, held_lock) = guard.disarm();
    read_node.remove().await.map_err(|error| queue.exchange_error(error))?;

    let queue = LockQueue { mode: Mode::Exclusive, ..queue };
    let guard = queue.guard(write_node, None, held_lock);
    Ok(Upgrade::Done(WriteGuard { guard, queue }))
}

/// Exchanges a writer's queue node for a reader's. Runs in its own task, as [`upgrade_task`] does.
async fn downgrade_task(guard: Guard, queue: LockQueue) -> Result<ReadGuard, LockError> {
    let (write_node, held_lock) = guard.disarm();
    let read_node = queue.downgrade(write_node).await?;

    let queue = LockQueue { mode: Mode::Shared, ..queue };
    let guard = queue.guard(read_node, None, held_lock);
    Ok(ReadGuard { guard, queue })
}

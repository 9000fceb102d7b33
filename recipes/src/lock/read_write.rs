//! A lock that either many readers or one writer can hold, granted in the order of the requests.

use std::time::Duration;

use futures::future::join_all;
use znode::{Client, Outcome, Supervisor};

use super::acquire::LockQueue;
use super::place::Waiting;
use super::read_write_guards::{ReadGuard, WriteGuard};
use super::wait::{Wait, acquire_if_free, acquire_within, granted};
use crate::error::LockError;
use crate::guard::LockOptions;
use crate::node::Mode;
use crate::node::sequence::Naming;
use crate::support::per_session::PerSession;
use crate::support::telemetry::LockKind;

/// The maximum number of holders that `revoke` asks at the same time.
const REVOCATIONS_MAX: usize = 256;

/// A distributed read-write lock at a path of the ensemble. It is fair: requests are granted in the
/// order in which their nodes were created.
///
/// It is compatible with Curator's `InterProcessReadWriteLock`, with the nodes
/// `_c_<uuid>-__READ__<number>` and `_c_<uuid>-__WRIT__<number>` below the path. It also waits for
/// kazoo's `ReadLock` and `WriteLock`. These wait for this lock only if it uses
/// [`Layout::Kazoo`](crate::Layout::Kazoo).
///
/// Sharing this recipe with other libraries has
/// [conditions](znode::manual::recipes#together-with-other-libraries).
///
/// A reader waits for all earlier writers. A writer waits for all earlier readers and writers. So
/// neither readers nor writers starve.
///
/// A writer can become a reader with [`downgrade`](WriteGuard::downgrade): no other writer gets the
/// lock during this change. A reader can become a writer with
/// [`try_upgrade`](ReadGuard::try_upgrade), if no other client holds the lock or waits for it.
/// Neither method waits for another client.
///
/// The lock is not re-entrant: a holder that requests it again can wait for itself forever.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// let lock = znode_recipes::ReadWriteLock::new(&client, "/locks/index");
/// let reader = lock.read().await?; // other readers can hold the lock, too
/// let (index, _) = client.get_data("/index").await?;
/// reader.release().await?;
///
/// let writer = lock.write().await?; // no other client holds the lock
/// writer.client().set_data("/index", "new", znode::Version::ANY).await?;
/// writer.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// The following example changes the mode while it holds the lock:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{ReadWriteLock, Upgrade};
///
/// let lock = ReadWriteLock::new(&client, "/locks/index");
/// let reader = match lock.read().await?.try_upgrade().await? {
///     Upgrade::Done(writer) => {
///         writer.client().set_data("/index", "new", znode::Version::ANY).await?;
///         writer.downgrade().await?
///     }
///     Upgrade::Refused(reader) => reader,
/// };
/// reader.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// The following example uses options, timeouts, and methods that do not wait for other clients:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use std::time::Duration;
/// use znode_recipes::{LockErrorKind, LockOptions, ReadWriteLock};
///
/// let strict = LockOptions::new().strict();
/// let lock = ReadWriteLock::new(&client, "/locks/index").with_options(strict);
/// lock.read_within(Duration::from_secs(1)).await?.release().await?;
/// lock.try_read().await?.release().await?;
/// let writer = match lock.try_write().await {
///     Err(error) if error.kind() == LockErrorKind::WouldBlock => {
///         println!("{} clients at {}", lock.participants().await?.len(), lock.path());
///         println!("{} holders were asked to release the lock", lock.revoke().await?);
///         lock.write_within(Duration::from_secs(1)).await?
///     }
///     tried => tried?,
/// };
/// writer.release().await
/// # }
/// ```
#[derive(Debug, Clone)]
#[doc(alias = "InterProcessReadWriteLock", alias = "RwLock", alias = "RWMutex")]
pub struct ReadWriteLock {
    queue: PerSession<LockQueue>,
}

impl ReadWriteLock {
    /// Returns the lock at `path`. An invalid path is reported by the first request for the lock.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        let queue = LockQueue::new(
            client,
            path.into(),
            LockKind::ReadWrite,
            Naming::READ_WRITE,
            Mode::Shared,
        );
        Self { queue: PerSession::new(queue) }
    }

    /// Returns the lock at `path`, for all sessions of a supervisor; see
    /// [`Mutex::supervised`](crate::Mutex::supervised). An upgrade or a downgrade ends with the
    /// session of its guard.
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        let plain = Self::new(&supervisor.client(), path);
        Self { queue: plain.queue.supervised(supervisor) }
    }

    /// Sets the options of the lock.
    #[must_use]
    pub fn with_options(self, options: LockOptions) -> Self {
        Self { queue: self.queue.with(|queue| queue.options = options) }
    }

    /// Returns the path of the lock.
    pub fn path(&self) -> &str {
        &self.queue.settings().path
    }

    /// Waits for all earlier writers, and acquires the lock for reading.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// If the future is dropped, this client's node in the queue is deleted in the background.
    #[doc(alias = "readLock", alias = "RLock")]
    pub fn read(&self) -> impl Future<Output = Result<ReadGuard, LockError>> + Send + use<> {
        let queue = self.queue.clone();
        async move {
            let acquired =
                queue.wait(|queue| ReadGuard::acquire(queue, Wait::UntilAcquired)).await?;
            Ok(granted(acquired))
        }
    }

    /// Waits for all earlier readers and writers, and acquires the lock for writing.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// If the future is dropped, this client's node in the queue is deleted in the background.
    #[doc(alias = "writeLock")]
    pub fn write(&self) -> impl Future<Output = Result<WriteGuard, LockError>> + Send + use<> {
        let queue = self.queue.clone();
        async move {
            let acquired =
                queue.wait(|queue| WriteGuard::acquire(queue, Wait::UntilAcquired)).await?;
            Ok(granted(acquired))
        }
    }

    /// Acquires the lock for reading if no writer holds it or waits for it. Otherwise fails, and
    /// leaves no node behind.
    ///
    /// # Errors
    /// [`WouldBlock`](crate::LockErrorKind::WouldBlock) if the lock is busy. Otherwise as
    /// [`read`](Self::read).
    ///
    /// # Cancel safety
    /// As [`read`](Self::read).
    pub fn try_read(&self) -> impl Future<Output = Result<ReadGuard, LockError>> + Send + use<> {
        let queue = self.queue.clone();
        async move { acquire_if_free(&queue, ReadGuard::acquire).await }
    }

    /// Acquires the lock for writing if no other client holds it or waits for it. Otherwise fails,
    /// and leaves no node behind.
    ///
    /// # Errors
    /// [`WouldBlock`](crate::LockErrorKind::WouldBlock) if the lock is busy. Otherwise as
    /// [`write`](Self::write).
    ///
    /// # Cancel safety
    /// As [`write`](Self::write).
    pub fn try_write(&self) -> impl Future<Output = Result<WriteGuard, LockError>> + Send + use<> {
        let queue = self.queue.clone();
        async move { acquire_if_free(&queue, WriteGuard::acquire).await }
    }

    /// Acquires the lock for reading. The timeout ends the wait for other clients, as with
    /// [`Mutex::lock_within`](crate::Mutex::lock_within).
    ///
    /// # Errors
    /// [`Timeout`](crate::LockErrorKind::Timeout) once the timeout has passed. Otherwise as
    /// [`read`](Self::read).
    ///
    /// # Cancel safety
    /// As [`read`](Self::read).
    pub fn read_within(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<ReadGuard, LockError>> + Send + use<> {
        let queue = self.queue.clone();
        async move { acquire_within(&queue, timeout, ReadGuard::acquire).await }
    }

    /// Acquires the lock for writing. The timeout ends the wait for other clients, as with
    /// [`Mutex::lock_within`](crate::Mutex::lock_within).
    ///
    /// # Errors
    /// [`Timeout`](crate::LockErrorKind::Timeout) once the timeout has passed. Otherwise as
    /// [`write`](Self::write).
    ///
    /// # Cancel safety
    /// As [`write`](Self::write).
    pub fn write_within(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<WriteGuard, LockError>> + Send + use<> {
        let queue = self.queue.clone();
        async move { acquire_within(&queue, timeout, WriteGuard::acquire).await }
    }

    /// Returns a stream that waits for the lock in the given mode, and reports each new position in
    /// the queue; see [`Mutex::queue`](crate::Mutex::queue). The stream yields a plain
    /// [`Guard`](crate::Guard), which cannot be upgraded or downgraded.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
    /// use znode_recipes::{Mode, Progress, ReadWriteLock};
    ///
    /// let lock = ReadWriteLock::new(&client, "/locks/index");
    /// let mut waiting = lock.queue(Mode::Exclusive, None);
    /// while let Some(progress) = waiting.recv().await {
    ///     match progress? {
    ///         Progress::Waiting(place) => println!("{} ahead of us", place.position),
    ///         Progress::Granted(guard) => return guard.release().await,
    ///         _ => {}
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn queue(&self, mode: Mode, interval: Option<Duration>) -> Waiting {
        Waiting::new(self.lock_queue(mode), interval)
    }

    /// Returns the mode of each contender and the path of its node, in the order of the queue. If
    /// the first contender is a reader, all readers before the first writer hold the lock.
    /// Otherwise the first writer holds it.
    ///
    /// # Errors
    /// As [`read`](Self::read). If the path does not exist, the list is empty.
    ///
    /// # Cancel safety
    /// The method only reads, so its future can be dropped at any time.
    #[doc(alias = "getParticipantNodes", alias = "contenders")]
    pub async fn participants(&self) -> Result<Vec<(Mode, String)>, LockError> {
        let queue = self.queue.current().await?;
        queue.contenders(|contender, path| (contender.mode, path)).await
    }

    /// Asks all holders to release the lock, and returns the number of holders that were asked. See
    /// [`Mutex::revoke`](crate::Mutex::revoke).
    ///
    /// # Errors
    /// As [`read`](Self::read).
    ///
    /// # Cancel safety
    /// If the future is dropped, a request that was already submitted is still executed.
    pub async fn revoke(&self) -> Result<usize, LockError> {
        let queue = self.queue.current().await?;
        queue.sync().await?;
        let participants = queue.contenders(|contender, path| (contender.mode, path)).await?;

        // The holders are the readers at the head of the queue, or else one writer.
        let readers = participants.iter().take_while(|(mode, _)| *mode == Mode::Shared).count();
        let holders = readers.max(1);

        let mut asked = 0;
        for batch in participants[..holders.min(participants.len())].chunks(REVOCATIONS_MAX) {
            let results = join_all(batch.iter().map(|(_, holder)| queue.revoke(holder))).await;
            asked += results.iter().filter(|result| matches!(result, Ok(true))).count();

            // The error describes the whole call.
            let is_unknown = |error: &LockError| error.outcome() == Outcome::Unknown;
            let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
            if let Some(error) = errors.first() {
                return Err(error.clone().unknown_if(asked > 0 || errors.iter().any(is_unknown)));
            }
        }
        Ok(asked)
    }

    pub(super) fn lock_queue(&self, mode: Mode) -> PerSession<LockQueue> {
        self.queue.clone().with(|queue| queue.mode = mode)
    }
}

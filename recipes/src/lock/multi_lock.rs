//! Acquires several locks together: all of them or none.

use std::future::Future;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, FutureExt, TryFutureExt, join_all, select, select_all};
use futures::stream::{FuturesUnordered, StreamExt};
use znode::__private::ClientInternals;

use super::acquire::LockQueue;
use super::mutex::Mutex;
use super::read_write::ReadWriteLock;
use super::wait::{Wait, acquire_in_sessions, acquire_within, granted};
use crate::error::{LockError, LockErrorKind};
use crate::guard::any_lost;
use crate::guard::validity::Validity;
use crate::guard::{Guard, GuardedClient, LostReason};
use crate::node::Mode;
use crate::support::per_session::PerSession;
use crate::support::retry::ConflictBackoff;

/// Several locks that are acquired together: all of them, or none.
///
/// The locks are acquired one after the other, in the order of their paths, and not in the order in
/// which they were added. So two clients that want the same locks never deadlock. If a lock cannot
/// be acquired, the locks that were already acquired are released in reverse order, and the
/// remaining ones are not requested. (Curator's multi-lock still requests the remaining locks after
/// an error, and its timeout applies to each lock separately.) Curator does not sort the paths, so
/// give them to it sorted by their bytes, or it can deadlock with this lock.
///
/// If all locks are [supervised](Mutex::supervised) by one supervisor, a call that waits begins
/// again at the first lock if it loses a lock or its session. Otherwise it can fail then.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use std::time::Duration;
/// use znode_recipes::{MultiLock, Mutex, ReadWriteLock};
///
/// let both = MultiLock::new()
///     .mutex(&Mutex::new(&client, "/locks/from"))
///     .mutex(&Mutex::new(&client, "/locks/to"))
///     .read(&ReadWriteLock::new(&client, "/locks/rates"));
/// let guard = both.lock_within(Duration::from_secs(5)).await?;
/// guard.client()?.set_data("/balance", "0", znode::Version::ANY).await?;
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// The following example first tries without waiting for other clients:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{MultiLock, Mutex, ReadWriteLock};
///
/// let both = MultiLock::new()
///     .mutex(&Mutex::new(&client, "/locks/from"))
///     .write(&ReadWriteLock::new(&client, "/locks/rates"));
/// let guard = both.try_lock().await?; // fails if one of them is busy
/// guard.release().await
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[doc(alias = "InterProcessMultiLock")]
pub struct MultiLock {
    queues: Vec<PerSession<LockQueue>>,
}

/// The guards of several locks, in the order in which the locks were acquired. Dropping this value
/// releases all locks in reverse order.
///
/// ```no_run
/// # async fn transfer(writer: znode_recipes::GuardedClient) {}
/// # async fn example(guard: znode_recipes::MultiGuard) -> Result<(), znode_recipes::LockError> {
/// // Drops the transfer as soon as one of the locks is lost.
/// guard.run(transfer(guard.client()?)).await?;
/// guard.release().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping a guard releases it"]
pub struct MultiGuard {
    guards: AcquiredLocks,
}

/// A list of acquired locks, which are released in reverse order when this value is dropped.
#[derive(Debug, Default)]
struct AcquiredLocks(Vec<Guard>);

impl AcquiredLocks {
    /// Returns the error for a lock that is lost by now, among all but the newest one.
    fn find_earlier_loss(&self) -> Option<LockError> {
        for guard in self.0.iter().rev().skip(1) {
            if let Some(reason) = guard.lost_by_now() {
                return Some(LockError::lost(guard.lock_path(), reason));
            }
        }
        None
    }
}

impl Drop for AcquiredLocks {
    fn drop(&mut self) {
        while let Some(guard) = self.0.pop() {
            drop(guard);
        }
    }
}

impl MultiLock {
    /// Creates an empty set of locks. An empty set is acquired at once.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a mutex to the locks that are acquired together.
    #[must_use]
    pub fn mutex(self, mutex: &Mutex) -> Self {
        self.with(mutex.queue.clone())
    }

    /// Adds a read-write lock to the locks that are acquired together. The `MultiLock` acquires it
    /// for reading.
    #[must_use]
    pub fn read(self, lock: &ReadWriteLock) -> Self {
        self.with(lock.lock_queue(Mode::Shared))
    }

    /// Adds a read-write lock to the locks that are acquired together. The `MultiLock` acquires it
    /// for writing.
    #[must_use]
    pub fn write(self, lock: &ReadWriteLock) -> Self {
        self.with(lock.lock_queue(Mode::Exclusive))
    }

    fn with(mut self, queue: PerSession<LockQueue>) -> Self {
        self.queues.push(queue);
        self
    }

    /// Waits until all locks are acquired.
    ///
    /// # Errors
    /// - `Duplicate`, before anything is sent, if a lock was added twice. A client that requests
    ///   the same lock twice waits for itself forever;
    /// - `LockLost` if a lock that was already acquired is lost while the client waits for others,
    ///   unless all locks are supervised;
    /// - the errors of [`Mutex::lock`], for the first lock that cannot be acquired.
    ///
    /// Before the error is returned, the locks that were already acquired are released in reverse
    /// order. The remaining locks are not requested.
    ///
    /// # Cancel safety
    /// If the future is dropped, the locks that were already acquired are released in the
    /// background, in reverse order.
    #[doc(alias = "acquire")]
    pub fn lock(&self) -> impl Future<Output = Result<MultiGuard, LockError>> + Send + use<> {
        self.clone().acquire(Wait::UntilAcquired)
    }

    /// Acquires all locks if each of them is free and has no waiters. Otherwise releases the locks
    /// that it has already acquired, and fails.
    ///
    /// # Errors
    /// [`WouldBlock`](crate::LockErrorKind::WouldBlock) with the path of the first lock that is
    /// busy. Otherwise as [`lock`](Self::lock).
    ///
    /// # Cancel safety
    /// As [`lock`](Self::lock).
    pub fn try_lock(&self) -> impl Future<Output = Result<MultiGuard, LockError>> + Send + use<> {
        self.clone().acquire(Wait::Never)
    }

    /// Acquires all locks, with one timeout. It ends the wait for other clients, as with
    /// [`Mutex::lock_within`](crate::Mutex::lock_within). A timeout names the lock that was added
    /// first.
    ///
    /// # Errors
    /// [`Timeout`](crate::LockErrorKind::Timeout) once the timeout has passed. Otherwise as
    /// [`lock`](Self::lock).
    ///
    /// # Cancel safety
    /// As [`lock`](Self::lock).
    pub fn lock_within(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<MultiGuard, LockError>> + Send + use<> {
        let locks = self.clone();
        async move {
            let Some(first) = locks.queues.first() else {
                return Ok(MultiGuard { guards: AcquiredLocks::default() });
            };
            let acquire = |first, wait| {
                locks.acquire_in_session(first, wait).map(|acquired| match acquired {
                    Err(error) if error.kind() == LockErrorKind::WouldBlock => Ok(None),
                    acquired => acquired.map(Some),
                })
            };
            acquire_within(first, timeout, acquire).await?
        }
    }

    /// Acquires all locks. If the session of the lock that was added first ends, a request that may
    /// wait begins again in that lock's next session.
    async fn acquire(self, wait: Wait) -> Result<MultiGuard, LockError> {
        let Some(first) = self.queues.first() else { return acquire_all(Vec::new(), wait).await };
        let acquire = |first, wait| self.acquire_in_session(first, wait).map_ok(Some);
        // Only a deadline can pass between two sessions, and this request has none.
        granted(acquire_in_sessions(first, wait, acquire).await?)
    }

    /// Acquires the locks in their current sessions. If `wait` ends at a busy lock, the outer error
    /// is `WouldBlock`.
    ///
    /// After an outer error that reports the end of a session, the caller waits for the next
    /// session of `first`. If the locks have different sessions, that one may never come. So the
    /// error is then returned as the inner result, which ends the request.
    async fn acquire_in_session(
        &self,
        first: Arc<LockQueue>,
        wait: Wait,
    ) -> Result<Result<MultiGuard, LockError>, LockError> {
        let client = first.client.clone();
        let mut queues = vec![first];
        for queue in self.queues.iter().skip(1) {
            queues.push(queue.current().await?);
        }
        let has_one_session =
            queues.iter().all(|queue| queue.client.session_id() == client.session_id());
        let is_supervised = self.queues.iter().all(|queue| queue.supervisor().is_some());

        let mut backoff = ConflictBackoff::new();
        let acquired = loop {
            match acquire_all(queues.clone(), wait).await {
                // A strict lock is lost before its session, and the deletion of a node can be
                // reported before the expiry that has caused it.
                Err(error)
                    if is_supervised
                        && error.kind() == LockErrorKind::LockLost
                        && !wait.is_over(client.runtime()) =>
                {
                    backoff.next(&client).await;
                }
                acquired => break acquired,
            }
        };

        match acquired {
            Ok(guard) => Ok(Ok(guard)),
            Err(error) if error.kind() == LockErrorKind::WouldBlock => Err(error),
            Err(error) if has_one_session || client.state().is_terminal() => Err(error),
            Err(error) => Ok(Err(error)),
        }
    }
}

/// Returns the path of a lock in the ensemble, including the chroot of its client.
fn absolute_path(queue: &LockQueue) -> String {
    znode::path::join(queue.client.chroot().as_str(), &queue.path)
}

/// Acquires the locks one after the other. If one cannot be acquired, releases the earlier ones.
async fn acquire_all(mut queues: Vec<Arc<LockQueue>>, wait: Wait) -> Result<MultiGuard, LockError> {
    // All clients acquire their locks in the same order, so they cannot deadlock.
    queues.sort_by_key(|queue| absolute_path(queue));
    for pair in queues.windows(2) {
        if absolute_path(&pair[0]) == absolute_path(&pair[1]) {
            return Err(LockError::duplicate(&pair[1].path));
        }
    }

    let mut held = AcquiredLocks::default();
    let mut losses = FuturesUnordered::new();
    for queue in queues {
        // The loss of any earlier lock ends the wait for this one.
        if let Some(previous) = held.0.last() {
            let path = previous.lock_path().to_owned();
            losses.push(previous.lost().map(move |reason| LockError::lost(&path, reason)));
        }
        let acquired = tokio::select! {
            biased;
            Some(lost) = losses.next() => Err(lost),
            acquired = queue.acquire(wait) => acquired,
        };

        let busy = || LockError::would_block(&queue.path);
        match acquired.and_then(|guard| guard.ok_or_else(busy)) {
            Ok(guard) => {
                // The caller may never get this guard. The next holder must then still find the
                // tombstone of a previous holder that has died.
                guard.keep_previous_tombstone(true);
                held.0.push(guard);
            }
            Err(error) => {
                release_acquired(held).await;
                return Err(error);
            }
        }
    }

    // After a pause of the process, no task may have reported a loss yet.
    if let Some(lost) = held.find_earlier_loss() {
        release_acquired(held).await;
        return Err(lost);
    }

    for guard in &held.0 {
        guard.keep_previous_tombstone(false);
        guard.share_write_queue(&held.0[0]);
    }
    Ok(MultiGuard { guards: held })
}

/// Releases the locks that were already acquired when another lock could not be acquired. Begins
/// with the newest one. Errors are only logged, because the caller gets the error of the lock that
/// could not be acquired.
async fn release_acquired(mut held: AcquiredLocks) {
    let release = |guard: Guard| async move {
        let path = guard.path().to_owned();
        let session_id = guard.queue_node().client().session_id();

        // After the loss of a lock, there is nothing to release.
        if let Err(error) = guard.release().await
            && error.kind() != LockErrorKind::LockLost
        {
            tracing::warn!(
                %session_id,
                path,
                %error,
                "cannot release a lock of a MultiLock that was not acquired completely; its node \
                 blocks other clients until the session ends"
            );
        }
    };
    // A round trip for each of many locks would outlast the timeout of the call.
    join_all(held.0.drain(..).rev().map(release)).await;
}

impl MultiGuard {
    /// Waits until any of the locks is lost, and returns the reason. Waits forever if there are no
    /// locks.
    ///
    /// # Cancel safety
    /// The future can be dropped, and the method called again.
    pub async fn lost(&self) -> LostReason {
        any_lost(self).await
    }

    /// Runs `work` while all locks are held, and drops the work as soon as one of the locks is
    /// lost.
    ///
    /// # Errors
    /// `LockLost` if a lock was lost before the work was complete; the work was dropped. The
    /// outcome is as with [`Guard::run`], except that it is `NotSent` after any loss before the
    /// first poll of this future.
    ///
    /// # Cancel safety
    /// Dropping the future drops the work.
    pub async fn run<F: Future>(&self, work: F) -> Result<F::Output, LockError> {
        if self.is_empty() {
            return Ok(work.await);
        }

        // Work that never ends makes `Guard::run` return only if its lock is lost.
        let lost = select_all(self.iter().map(|guard| guard.run(std::future::pending::<()>())));
        match select(lost, pin!(work)).await {
            Either::Left(((ended, ..), _)) => {
                Validity::first_loss(self.iter().map(Guard::validity));
                Err(ended.expect_err("only a lost lock ends this wait"))
            }
            Either::Right((output, _)) => {
                // The last step of the work may have blocked for a long time.
                Validity::first_loss(self.iter().map(Guard::validity));
                for guard in self.iter() {
                    if let Some(reason) = guard.lost_by_now()
                        && !guard.validity().loss_cell().is_voluntary()
                    {
                        return Err(LockError::lost(guard.lock_path(), reason).unknown_if(true));
                    }
                }
                Ok(output)
            }
        }
    }

    /// Returns a client whose writes take effect only while all locks are held. Each write is one
    /// transaction that also checks the node of each lock. All locks must be in one ensemble. The
    /// writes are sent by the client of the lock that was acquired first.
    ///
    /// If the locks have different [grace periods](crate::LockOptions::grace), the shortest one
    /// applies to these writes. If one of the locks has no grace period, the writes have none.
    ///
    /// # Errors
    /// `InvalidPath` if a lock is not below the chroot of the client that sends the writes.
    ///
    /// # Panics
    /// If there are no locks.
    pub fn client(&self) -> Result<GuardedClient, LockError> {
        let first = self.first().expect("guarded writes require at least one lock");
        let client = first.queue_node().client();

        let mut checks = Vec::new();
        for guard in self.iter() {
            checks.push(guard.sequencer().check(client)?);
        }
        let validities = self.iter().map(|guard| guard.validity().clone()).collect();
        // `None` is less than each `Some`, so one lock without a grace period decides.
        let grace = self.iter().map(Guard::grace).min().flatten();
        let queue = first.write_queue();
        Ok(GuardedClient::of_several(validities, checks.into(), first.lock_path(), grace, queue))
    }

    /// Releases all locks in reverse order. The requests are sent together.
    ///
    /// # Errors
    /// The error of [`Guard::release`] for the first lock that cannot be released. The other locks
    /// are still released.
    ///
    /// # Cancel safety
    /// If the future is dropped, the remaining locks are released in the background.
    pub async fn release(mut self) -> Result<(), LockError> {
        let releases = self.guards.0.drain(..).rev().map(Guard::release);
        let results = join_all(releases).await;
        results.into_iter().collect()
    }
}

impl Deref for MultiGuard {
    type Target = [Guard];

    fn deref(&self) -> &[Guard] {
        &self.guards.0
    }
}

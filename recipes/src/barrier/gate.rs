//! `Barrier`: one client closes it, and the others wait until it is opened.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use znode::__private::{ClientInternals, Resends, ensure_parent, is_marked_acl, read_after_sync};
use znode::{Client, CreateMode, ErrorKind, Op, Outcome, Parents, Supervisor, Version, Zxid};

use crate::error::RecipeError;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::{RACES_MAX, none_if_no_node};
use crate::support::short_limits::wait_or_check;

/// A barrier that one client closes, and at which others wait until it is opened. The barrier is
/// closed while its node exists. So it stays closed if the client that has closed it crashes.
///
/// A barrier is no lock: several clients can close it at the same time, and the first `open` opens
/// it for all.
///
/// ```no_run
/// # async fn migrate() {}
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Barrier;
///
/// let migration = Barrier::new(&client, "/barriers/migration");
/// migration.close().await?;
/// migrate().await;
/// migration.open().await?;
/// # Ok(())
/// # }
/// ```
///
/// The other clients wait:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Barrier;
///
/// Barrier::new(&client, "/barriers/migration").wait().await?;
/// # Ok(())
/// # }
/// ```
///
/// The barrier is compatible with Curator's `DistributedBarrier` and kazoo's `Barrier`. A waiting
/// client passes only after a server has replied that the node does not exist. A watch event alone
/// lets no client pass: the client then reads the node again. So a waiter can miss a short opening,
/// if the barrier is closed again before that read.
///
/// Store no data in the barrier's node, because [`open`](Self::open) deletes it. Put no other
/// recipe below the barrier's path, because it would close the barrier by creating its parent.
#[derive(Debug, Clone)]
#[doc(alias = "DistributedBarrier")]
pub struct Barrier(PerSession<Gate>);

/// A barrier in one session.
#[derive(Debug)]
struct Gate {
    client: Client,
    path: Arc<str>,
}

impl Barrier {
    /// Returns the barrier at `path`. The path is validated when it is first used.
    pub fn new(client: &Client, path: impl Into<String>) -> Self {
        Self(PerSession::new(Gate::new(client, path.into().into())))
    }

    /// Returns the barrier at `path`, for all sessions of a supervisor.
    ///
    /// A wait begins again in the next session, within its own timeout. Other calls choose their
    /// session as with [`Counter::supervised`](crate::Counter::supervised).
    pub fn supervised(supervisor: &Supervisor, path: impl Into<String>) -> Self {
        Self(Self::new(&supervisor.client(), path).0.supervised(supervisor))
    }

    /// Returns the path of the barrier's node.
    pub fn path(&self) -> &str {
        self.0.settings().path()
    }

    /// Closes the barrier exactly once, even if replies are lost. Succeeds if the barrier is
    /// already closed.
    ///
    /// During the call, a temporary node beside the barrier's node shows whether a request with a
    /// lost reply was executed.
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `Foreign` if the barrier's node is ephemeral, or a container that a recipe has created as
    ///   its parent. The servers would delete that node, and so open the barrier;
    /// - `Client` with the client's own error, such as `NoAuth` or the end of the session. The
    ///   [outcome](RecipeError::outcome) of the error can be `Unknown`. A lost connection is not an
    ///   error: the request is retried.
    ///
    /// # Cancel safety
    /// If the future is dropped, a request that is already queued is still executed.
    #[doc(alias = "setBarrier")]
    pub async fn close(&self) -> Result<(), RecipeError> {
        let change = self.0.in_order(|gate| async move { gate.create_node().await });
        RecipeSpan::begin("close", self.path()).run(pin!(change)).await
    }

    /// Opens the barrier exactly once, even if replies are lost. Succeeds if the barrier is already
    /// open.
    ///
    /// The method takes two round trips: it reads which transaction has closed the barrier, and
    /// then deletes the barrier's node. If the reply to the deletion is lost, the method tries
    /// again only if no other transaction has closed the barrier since. So the retry does not open
    /// a barrier that another client has closed again in the meantime.
    ///
    /// # Errors
    /// As [`close`](Self::close); `NotEmpty` if the node has children.
    ///
    /// # Cancel safety
    /// If the future is dropped, a request that is already queued is still executed.
    #[doc(alias = "removeBarrier")]
    pub async fn open(&self) -> Result<(), RecipeError> {
        let change = self.0.in_order(|gate| async move { gate.delete_node().await });
        RecipeSpan::begin("open", self.path()).run(pin!(change)).await
    }

    /// Returns whether the barrier is closed, as known to the server that this client is connected
    /// to.
    ///
    /// ```no_run
    /// # use znode_recipes::{Barrier, RecipeError};
    /// # async fn example(migration: Barrier) -> Result<(), RecipeError> {
    /// if migration.is_closed().await? {
    ///     println!("the migration is not complete yet");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`close`](Self::close).
    ///
    /// # Cancel safety
    /// The method only reads, so its future can be dropped at any time.
    pub async fn is_closed(&self) -> Result<bool, RecipeError> {
        let gate = self.0.current().await?;
        let path = gate.validated_path()?;
        let exists = gate.client.retry_idempotent(|| gate.client.exists(path)).await;
        exists.map(|stat| stat.is_some()).map_err(|error| gate.failed(error))
    }

    /// Waits until the barrier is open, as known to the server that this client is connected to.
    /// This takes one request and one watch, and one more request after each change of the node.
    ///
    /// # Errors
    /// As [`close`](Self::close).
    ///
    /// # Cancel safety
    /// If the future is dropped, its watch is removed.
    #[doc(alias = "waitOnBarrier")]
    pub async fn wait(&self) -> Result<(), RecipeError> {
        let opened = self.0.wait(|gate| async move { gate.wait_for_deletion().await });
        RecipeSpan::begin("wait", self.path()).run(pin!(opened)).await
    }

    /// Waits until the barrier is open, but for at most `timeout`. If `timeout` is zero, the method
    /// waits only for one reply from a server. After a timeout of less than a second, it waits up
    /// to a second longer for such a reply.
    ///
    /// ```no_run
    /// # use znode_recipes::{Barrier, RecipeError};
    /// # async fn example(migration: Barrier) -> Result<(), RecipeError> {
    /// use std::time::Duration;
    ///
    /// migration.wait_within(Duration::from_secs(60)).await?;
    /// println!("{} is open", migration.path());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Timeout`](crate::RecipeErrorKind::Timeout) if no server has reported by then that the
    /// barrier is open. Otherwise as [`close`](Self::close).
    ///
    /// # Cancel safety
    /// As [`wait`](Self::wait).
    #[doc(alias = "timeout")]
    pub async fn wait_within(&self, timeout: Duration) -> Result<(), RecipeError> {
        let runtime = self.0.settings().client.runtime();
        let is_open = async { Ok(!self.is_closed().await?) };
        if wait_or_check(runtime, timeout, self.wait(), is_open).await? {
            return Ok(());
        }
        Err(RecipeError::timeout(self.path(), "the barrier to open", timeout))
    }
}

impl Gate {
    fn new(client: &Client, path: Arc<str>) -> Self {
        // Without compression, because the client also reads nodes of other applications. It could
        // not decompress their data.
        let client = client.without_deadline().without_compression();
        Self { client, path }
    }

    /// Closes the barrier, and creates its parents if they are missing.
    async fn create_node(&self) -> Result<(), RecipeError> {
        let path = self.validated_path()?;
        let parent = znode::path::parent(path).unwrap_or("/");
        let create = Op::create(path, "", CreateMode::Persistent);

        let mut attempt = 1;
        loop {
            // A plain retry after a lost reply could close a barrier that was opened in between.
            match self.client.multi_proven([create.clone()], parent).await {
                Ok(_) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::NodeExists => {
                    return self.check_existing_node(path).await;
                }
                Err(error) if error.kind() == ErrorKind::NoNode && attempt < RACES_MAX => {
                    let created = ensure_parent(&self.client, parent, Parents::Container).await;
                    created.map_err(|error| self.failed(error))?;
                    attempt += 1;
                }
                Err(error) => return Err(self.failed(error)),
            }
        }
    }

    /// Checks that the node which has closed the barrier stays until a client opens it.
    async fn check_existing_node(&self, path: &str) -> Result<(), RecipeError> {
        let (acl, stat) = match self.client.retry_idempotent(|| self.client.get_acl(path)).await {
            Ok(read) => read,
            // The barrier was closed during the call, and has been opened since.
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
            // The barrier is closed, and nothing more can be learnt about its node.
            Err(error) if error.kind() == ErrorKind::NoAuth => return Ok(()),
            Err(error) => return Err(self.failed(error)),
        };

        if is_marked_acl(&acl) || stat.is_ephemeral() {
            let what = "cannot close the barrier: its node is ephemeral or a container, which the \
                        servers delete by themselves; give the barrier a path of its own";
            return Err(RecipeError::foreign(path, what));
        }
        Ok(())
    }

    /// Opens the barrier. A retry deletes only the node that existed when the call began.
    async fn delete_node(&self) -> Result<(), RecipeError> {
        let path = self.validated_path()?;
        let Some(closed_at) = self.closed_at(path).await? else { return Ok(()) };

        let mut resends = Resends::new();
        let mut may_be_done = false;
        loop {
            let error = match self.client.delete(path, Version::ANY).await {
                Err(error) if error.kind() != ErrorKind::NoNode => error,
                _ => return Ok(()),
            };
            may_be_done |= error.outcome() == Outcome::Unknown;

            let read = match resends.pause(&self.client, error).await {
                Ok(()) => self.closed_at(path).await,
                Err(error) => Err(self.failed(error)),
            };
            match read {
                // The same node still exists, so delete it again.
                Ok(Some(czxid)) if czxid == closed_at => {}
                // The barrier was opened. If another client has closed it since, it stays closed.
                Ok(_) => return Ok(()),
                Err(error) => return Err(error.unknown_if(may_be_done)),
            }
        }
    }

    /// Returns the transaction that has closed the barrier, or `None` if the barrier is open.
    async fn closed_at(&self, path: &str) -> Result<Option<Zxid>, RecipeError> {
        let stat = read_after_sync(&self.client, path, || self.client.exists(path)).await;
        let stat = stat.map_err(|error| self.failed(error))?;
        Ok(stat.map(|stat| stat.czxid))
    }

    async fn wait_for_deletion(&self) -> Result<(), RecipeError> {
        let path = self.validated_path()?;
        loop {
            // This read leaves no watch if the node does not exist, but `exists` would.
            let read = self.client.retry_idempotent(|| self.client.get_data_watched(path)).await;
            let node = none_if_no_node(read).map_err(|error| self.failed(error))?;
            let Some((_, _, watcher)) = node else { return Ok(()) };
            watcher.await.map_err(|error| self.failed(error))?;
        }
    }

    fn validated_path(&self) -> Result<&str, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        Ok(&self.path)
    }

    fn failed(&self, error: znode::Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

impl SessionState for Gate {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.client
    }

    fn path(&self) -> &str {
        &self.path
    }

    fn in_session(&self, client: &Client) -> Self {
        Self::new(client, Arc::clone(&self.path))
    }
}

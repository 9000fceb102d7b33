//! Acquires a lock: gets a queue node to the head of the lock's queue, and makes a guard of it.

use std::convert::identity;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use znode::{Client, ErrorKind, Path, Version};

pub(crate) use super::wait::Wait;
use super::wait::granted;
use crate::error::LockError;
use crate::guard::lock_order::{self, HeldLock};
use crate::guard::renewal::renew;
use crate::guard::{Guard, GuardParams, LockOptions, REVOKE, tombstone};
use crate::node::Mode;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, Naming};
use crate::support::debug::debug_fields;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::telemetry::{LockKind, LockRequest, LockWait};

/// The maximum number of queue nodes that one request for a lock creates if other clients delete
/// them. One deletion can have a harmless reason: the server removes an empty parent while the
/// client waits. But another client that deletes every new node probably wants the request to end.
const PLACES_MAX: usize = 3;

/// How long the deletion of a queue node counts. A request can wait for months, and during this
/// time an operator may delete its node now and then.
const DELETION_COUNTS_FOR: Duration = Duration::from_secs(60);

/// The queue of the clients that want a lock, and how this client joins it.
#[derive(Clone)]
pub(crate) struct LockQueue {
    /// The client for the lock's own nodes. It has no deadline and does not compress data.
    pub(crate) client: Client,
    /// The client that the caller has passed. It sends guarded writes.
    pub(crate) writer: Client,
    /// The path of the node whose children are the queue nodes, as the caller gave it.
    pub(crate) path: Arc<str>,
    pub(crate) kind: LockKind,
    pub(crate) naming: Naming,
    pub(crate) mode: Mode,
    pub(crate) options: LockOptions,
    /// The lock-delay, if there is one. The holder then leaves a record, the tombstone, which asks
    /// the next holder to wait for this time if this client does not release the lock.
    pub(crate) lock_delay: Option<Duration>,
}

debug_fields!(LockQueue: path);

/// The result of one attempt to acquire a lock, with one queue node.
pub(super) enum Attempt<T> {
    Granted(T),
    GaveUp,
    /// Another client has deleted the queue node.
    Deleted,
}

impl<T> Attempt<T> {
    pub(super) fn deleted(node: &QueueNode) -> Self {
        node.log_deletion();
        Self::Deleted
    }
}

impl LockQueue {
    pub(crate) fn new(
        client: &Client,
        path: String,
        kind: LockKind,
        naming: Naming,
        mode: Mode,
    ) -> Self {
        // The client for the lock's own nodes has no deadline, since an attempt that ends with a
        // late answer would leave its node in the queue. It has no compression, since the data of
        // other clients' nodes must be read unchanged.
        let (writer, client) = (client.clone(), client.without_deadline().without_compression());
        let (path, options) = (path.into(), LockOptions::new());
        Self { client, writer, path, kind, naming, mode, options, lock_delay: None }
    }

    /// Returns the same queue, for requests in the session of `client`.
    pub(crate) fn in_session(&self, client: &Client) -> Self {
        let (writer, client) = (client.clone(), client.without_deadline().without_compression());
        Self { client, writer, ..self.clone() }
    }

    /// Sets the data of this client's queue nodes, by which other clients recognise it.
    pub(crate) fn with_id(mut self, id: &str) -> Self {
        self.options.data = id.as_bytes().into();
        self
    }

    /// Sets the options of the lock, but keeps the data of this client's queue nodes.
    pub(crate) fn with_terms(mut self, options: LockOptions) -> Self {
        let data = std::mem::take(&mut self.options.data);
        self.options = options.data(data);
        self
    }

    /// Waits until the lock is acquired, however long that takes.
    ///
    /// # Errors
    /// As [`acquire_with`](Self::acquire_with).
    ///
    /// # Cancel safety
    /// As [`acquire_with`](Self::acquire_with).
    pub(crate) fn acquire(&self) -> impl Future<Output = Result<Guard, LockError>> + Send {
        self.acquire_with(Wait::UntilAcquired).map_ok(granted)
    }

    /// Creates a queue node, and waits as long as `wait` allows until the lock is acquired. If the
    /// lock was not acquired, deletes the node and returns `None`.
    ///
    /// # Errors
    /// The error that has prevented the acquisition. The queue node is deleted.
    ///
    /// # Cancel safety
    /// If the future is dropped, the queue node is deleted in the background.
    pub(crate) fn acquire_with(
        &self,
        wait: Wait,
    ) -> impl Future<Output = Result<Option<Guard>, LockError>> + Send {
        self.acquire_prepared(wait, identity)
    }

    /// Acquires the lock as [`acquire_with`](Self::acquire_with) does, and passes each queue node
    /// through `prepare` before it is created.
    pub(crate) fn acquire_prepared(
        &self,
        wait: Wait,
        prepare: impl Fn(QueueNode) -> QueueNode + Send + Sync,
    ) -> impl Future<Output = Result<Option<Guard>, LockError>> + Send {
        self.contend(wait, move |node| {
            self.turn(prepare(node), wait.patience(self.client.runtime()), |_| {})
        })
    }

    /// Runs a caller's request for the lock. `turn` gets a queue node that does not exist yet, and
    /// returns a node that is the first in the queue.
    pub(super) async fn contend<F: Future<Output = Result<Attempt<QueueNode>, LockError>>>(
        &self,
        wait: Wait,
        turn: impl Fn(QueueNode) -> F,
    ) -> Result<Option<Guard>, LockError> {
        if wait != Wait::Never {
            lock_order::check(&self.client, &self.path);
        }
        let request = LockRequest {
            kind: self.kind,
            path: &self.path,
            is_shared: self.mode == Mode::Shared,
            may_wait: wait != Wait::Never,
        };
        let mut waiting = LockWait::begin(&self.client, request);
        let turn = &turn;
        let attempts = pin!(self.repeat(|node| async move {
            let attempt = turn(node).await?;
            match attempt {
                Attempt::Granted(node) => self.guard(node).await,
                Attempt::GaveUp => Ok(Attempt::GaveUp),
                Attempt::Deleted => Ok(Attempt::Deleted),
            }
        }));
        let acquired = RecipeSpan::begin("lock", &self.path).run(attempts).await;
        if let Some(waiting) = &mut waiting {
            waiting.set_result(&acquired);
        }
        acquired
    }

    /// Makes an attempt with a new queue node, and another one if the node was deleted.
    pub(super) async fn repeat<T, F: Future<Output = Result<Attempt<T>, LockError>>>(
        &self,
        attempt: impl Fn(QueueNode) -> F,
    ) -> Result<Option<T>, LockError> {
        let (parent, names) = (Path::parse(&self.path), &self.options.names);
        let parent = parent.map_err(LockError::invalid_path)?;
        if let Some(prefix) = names.prefix.as_ref().filter(|text| text.contains('/')) {
            return Err(LockError::slash_in_name_prefix(&self.path, prefix));
        }
        let (mut deletions, mut last_deletion) = (0, None);
        while deletions < PLACES_MAX {
            let node = QueueNode::new(&self.client, &parent, self.naming, self.mode, names);
            match attempt(node).await? {
                Attempt::Granted(granted) => return Ok(Some(granted)),
                Attempt::GaveUp => return Ok(None),
                Attempt::Deleted => {}
            }
            let now = self.client.runtime().now();
            let counts = |last| now.saturating_duration_since(last) < DELETION_COUNTS_FOR;
            deletions = if last_deletion.is_some_and(counts) { deletions + 1 } else { 1 };
            last_deletion = Some(now);
        }
        Err(LockError::place_deleted(&self.path))
    }

    /// Makes the guard for a node that is the first in the queue. Before that, writes the tombstone
    /// if there is a lock-delay. Also extends the deadline of a strict lock, which may have passed
    /// while the client was idle or waiting.
    async fn guard(&self, mut node: QueueNode) -> Result<Attempt<Guard>, LockError> {
        let mut died = None;
        if let Some(delay) = self.lock_delay {
            // Boxed, because this future is large, and few locks have a lock-delay.
            match Box::pin(tombstone::write(&mut node, delay)).await? {
                Ok(previous) => died = previous,
                Err(()) => return Ok(Attempt::deleted(&node)),
            }
        }
        if self.options.strict {
            match renew(&self.client, node.path()).await {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    return Ok(Attempt::deleted(&node));
                }
                renewed => renewed.map_err(|error| self.client_error(error))?,
            }
        }
        self.check_session().await?;
        node.keep_death_record(false);
        let (lock, held_lock) = (Arc::clone(&self.path), HeldLock::held(&self.client, &self.path));
        let (writer, mode, options) = (&self.writer, self.mode, &self.options);
        let terms = GuardParams { lock, kind: self.kind, writer, mode, options, died, held_lock };
        Ok(Attempt::Granted(Guard::new(node, terms)))
    }

    /// Returns the client's error if the session has ended. A reply that grants a lock may be old:
    /// the process may have been paused since, or the caller may not have polled its future.
    pub(super) async fn check_session(&self) -> Result<(), LockError> {
        if self.client.state().is_terminal() {
            self.client.sync("/").await.map_err(|error| self.client_error(error))?;
        }
        Ok(())
    }

    /// Returns all clients that hold the lock or wait for it, in the order of the queue. `each`
    /// converts a queue node and its path to an item of the list.
    ///
    /// # Errors
    /// As [`acquire_with`](Self::acquire_with). If the path of the lock does not exist, the queue
    /// is empty.
    pub(crate) async fn contenders<T>(
        &self,
        each: impl Fn(ContenderNode<'_>, String) -> T,
    ) -> Result<Vec<T>, LockError> {
        let parent = Path::parse(&self.path).map_err(LockError::invalid_path)?;
        let listed = self.client.retry_idempotent(|| self.client.get_children(parent.as_str()));
        let children = match listed.await {
            Err(error) if error.kind() == ErrorKind::NoNode => Vec::new(),
            listed => listed.map_err(|error| self.client_error(error))?,
        };
        let contenders = self.naming.contenders(&children, &self.options.names);
        let mut contenders =
            contenders.map_err(|refusal| LockError::refused(&self.path, refusal))?;
        contenders.sort_unstable();
        let path = |name| znode::path::join(parent.as_str(), name);
        Ok(contenders.into_iter().map(|one| each(one, path(one.name))).collect())
    }

    /// Asks a holder of the lock to release it. `holder` is the path of the holder's queue node.
    /// Returns `false` if this node does not exist any more.
    pub(crate) async fn revoke(&self, holder: &str) -> Result<bool, LockError> {
        let client = &self.client;
        match client.retry_idempotent(|| client.set_data(holder, REVOKE, Version::ANY)).await {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(false),
            Err(error) => Err(self.client_error(error)),
        }
    }

    pub(crate) fn client_error(&self, error: znode::Error) -> LockError {
        LockError::client(&self.path, error)
    }
}

impl SessionState for LockQueue {
    type Error = LockError;

    fn client(&self) -> &Client {
        &self.client
    }

    fn path(&self) -> &str {
        &self.path
    }

    fn in_session(&self, client: &Client) -> Self {
        self.in_session(client)
    }
}

//! Acquires a lock: creates a node for this client in the queue of the lock, and waits until it is
//! the first.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use znode::{Client, ErrorKind, OneshotWatcher, Path, Version};

use super::ignored;
use super::place::Place;
use super::wait::Departure;
pub(crate) use super::wait::Wait;
use crate::error::LockError;
use crate::guard::lock_order::{self, HeldLock};
use crate::guard::renewal::renew;
use crate::guard::tombstone;
use crate::guard::{Guard, LockOptions, REVOKE, Terms, UncleanDeath};
use crate::node::Mode;
use crate::node::candidate_nodes::CandidateNodes;
use crate::node::owner::belongs_to_session;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{ContenderNode, Naming, Predecessors, QueuePosition};
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;

/// The maximum number of queue nodes that one request for a lock creates if other clients delete
/// them. One deletion can have a harmless reason: the server removes an empty parent while the
/// client waits. But another client that deletes every new node probably wants the request to end.
const PLACES_MAX: usize = 3;

/// How long the deletion of a queue node counts. A request can wait for months, and during this
/// time an operator may delete its node now and then.
const DELETION_COUNTS_FOR: Duration = Duration::from_secs(60);

/// The queue of the clients that want a lock, and how this client joins it.
#[derive(Debug, Clone)]
pub(crate) struct LockQueue {
    /// The client for the lock's own nodes. It has no deadline and does not compress data.
    pub(crate) client: Client,
    /// The client that the caller has passed. It sends guarded writes.
    pub(crate) writer: Client,
    /// The path of the node whose children are the queue nodes, as the caller gave it.
    pub(crate) path: Arc<str>,
    pub(crate) naming: Naming,
    pub(crate) mode: Mode,
    pub(crate) options: LockOptions,
    /// The lock-delay, if there is one. The holder then leaves a record, the tombstone, which asks
    /// the next holder to wait for this time if this client does not release the lock.
    pub(crate) lock_delay: Option<Duration>,
    /// Whether missing parents are created.
    pub(crate) makes_parents: bool,
    /// Gets the name of each queue node, if the caller has to confirm their deletion.
    pub(crate) created: Option<CandidateNodes>,
    /// The node whose children a new holder needs at once; see [`QueueNode::with_second_list`].
    pub(crate) second_list: Option<Path>,
}

/// The result of one attempt to acquire a lock, with one queue node.
enum Attempt {
    Acquired(Option<UncleanDeath>),
    NotFirst,
    /// Another client deleted the queue node.
    NodeDeleted,
}

impl LockQueue {
    pub(crate) fn new(client: &Client, path: String, naming: Naming, mode: Mode) -> Self {
        // The client for the lock's own nodes has no deadline, since an attempt that ends with a
        // late answer would leave its node in the queue. It has no compression, since the data of
        // other clients' nodes must be read unchanged.
        let (writer, client) = (client.clone(), client.without_deadline().without_compression());
        let (path, options) = (path.into(), LockOptions::new());
        Self {
            client,
            writer,
            path,
            naming,
            mode,
            options,
            lock_delay: None,
            makes_parents: true,
            created: None,
            second_list: None,
        }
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
    pub(crate) async fn acquire(&self) -> Result<Guard, LockError> {
        let guard = self.acquire_with(Wait::UntilAcquired, |_| {}).await?;
        Ok(guard.expect("without a limit the wait ends with a guard or an error"))
    }

    /// Creates a queue node, and waits as long as `wait` allows until the lock is acquired. Calls
    /// `on_place` with each position in the queue. If the lock was not acquired, deletes the node and
    /// returns `None`.
    ///
    /// # Errors
    /// The error that has prevented the acquisition. The queue node is deleted.
    ///
    /// # Cancel safety
    /// If the future is dropped, the queue node is deleted in the background.
    pub(crate) async fn acquire_with(
        &self,
        wait: Wait,
        on_place: impl FnMut(&Place) + Send,
    ) -> Result<Option<Guard>, LockError> {
        RecipeSpan::begin("lock", &self.path).run(pin!(self.contend(wait, on_place))).await
    }

    async fn contend(
        &self,
        wait: Wait,
        mut on_place: impl FnMut(&Place) + Send,
    ) -> Result<Option<Guard>, LockError> {
        let parent = Path::parse(&self.path).map_err(LockError::invalid_path)?;
        if let Some(prefix) = self.options.names.prefix.as_ref().filter(|text| text.contains('/')) {
            return Err(LockError::slash_in_name_prefix(&self.path, prefix));
        }
        if matches!(wait, Wait::UntilAcquired | Wait::Polling(_) | Wait::Until(_)) {
            lock_order::check(&self.client, &self.path);
        }
        let (mut deletions, mut last_deletion) = (0, None);
        while deletions < PLACES_MAX {
            let (client, options) = (&self.client, &self.options.names);
            let mut queue_node = QueueNode::new(client, &parent, self.naming, self.mode, options);
            if !self.makes_parents {
                queue_node = queue_node.without_parents();
            }
            if let Some(path) = &self.second_list {
                queue_node = queue_node.with_second_list(path.clone());
            }
            if let Some(created) = &self.created {
                created.add(queue_node.name());
            }
            match self.attempt(&mut queue_node, wait, &mut on_place).await? {
                Attempt::Acquired(died) => {
                    self.check_session().await?;
                    return Ok(Some(self.guard(queue_node, died)));
                }
                Attempt::NotFirst => {
                    queue_node.remove().await.map_err(|error| self.client_error(error))?;
                    return Ok(None);
                }
                Attempt::NodeDeleted => queue_node.log_deletion(),
            }
            let now = self.client.runtime().now();
            let counts = |last| now.saturating_duration_since(last) < DELETION_COUNTS_FOR;
            deletions = if last_deletion.is_some_and(counts) { deletions + 1 } else { 1 };
            last_deletion = Some(now);
        }
        Err(LockError::place_deleted(&self.path))
    }

    /// Returns the client's error if the session has ended. A reply that grants a lock may be old:
    /// the process may have been paused since, or the caller may not have polled its future.
    pub(super) async fn check_session(&self) -> Result<(), LockError> {
        if self.client.state().is_terminal() {
            self.client.sync("/").await.map_err(|error| self.client_error(error))?;
        }
        Ok(())
    }

    /// Waits until a queue node is the first, and prepares the lock for its new holder: writes the
    /// tombstone if there is a lock-delay, and extends the deadline of a strict lock.
    async fn attempt(
        &self,
        queue_node: &mut QueueNode,
        wait: Wait,
        on_place: &mut (impl FnMut(&Place) + Send),
    ) -> Result<Attempt, LockError> {
        let mut attempt = self.wait_for_turn(queue_node, wait, on_place).await?;
        if let (Attempt::Acquired(_), Some(delay)) = (&attempt, self.lock_delay) {
            // Boxed, because this future is large, and few locks have a lock-delay.
            let written = Box::pin(tombstone::write(queue_node, delay)).await?;
            attempt = written.map_or(Attempt::NodeDeleted, Attempt::Acquired);
        }
        match attempt {
            Attempt::Acquired(died) if self.options.strict => self.prove(queue_node, died).await,
            attempt => Ok(attempt),
        }
    }

    /// Extends the deadline of a strict lock before its guard is returned, since the deadline may
    /// have passed while the client was idle or waiting.
    async fn prove(
        &self,
        queue_node: &QueueNode,
        died: Option<UncleanDeath>,
    ) -> Result<Attempt, LockError> {
        match renew(&self.client, queue_node.path()).await {
            Ok(()) => Ok(Attempt::Acquired(died)),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(Attempt::NodeDeleted),
            Err(error) => Err(self.client_error(error)),
        }
    }

    /// Creates the queue node, and waits until it does not have to wait for any other node in the
    /// queue.
    ///
    /// Each waiting client watches one node, so that a release wakes one client. The watch is set
    /// by `get_data`, since `exists` would leave a watch behind if the node is already deleted.
    /// After each event, the queue is listed again. Only a list that contains this client's node
    /// grants the lock: another client may have deleted that node during the wait.
    ///
    /// A watch on this client's own node could not replace the list. If one transaction deletes the
    /// node ahead and then this one, the server sends two events, and the first one looks like a
    /// release. Newer servers also withhold the event of a node that the client may not read.
    async fn wait_for_turn(
        &self,
        queue_node: &mut QueueNode,
        wait: Wait,
        on_place: &mut (impl FnMut(&Place) + Send),
    ) -> Result<Attempt, LockError> {
        let entered = queue_node.enter(&self.options.data).await;
        let mut children = entered.map_err(|error| self.client_error(error))?;
        // The path that is watched, and its watcher.
        let mut watch = None;
        let mut stuck = None;
        let mut departure = Departure::default();
        loop {
            let warn = |child: &str| ignored::warn_once(&self.client, &self.path, child);
            let position = self.naming.position_of(
                children.iter(),
                queue_node.name(),
                &self.options.names,
                warn,
            );
            let behind = match position {
                Ok(QueuePosition::Held) => return Ok(Attempt::Acquired(None)),
                Ok(QueuePosition::Gone) => return Ok(Attempt::NodeDeleted),
                Ok(QueuePosition::Predecessors(behind)) => behind,
                Err(refusal) => return Err(LockError::refused(&self.path, refusal)),
            };
            let Predecessors { of, position } = behind;
            if wait != Wait::UntilAcquired {
                let contenders = self.naming.contenders(children.iter(), &self.options.names);
                departure.listed(contenders.iter().flatten().min().map_or(of, |first| first.name));
            }
            if wait.gives_up(position, stuck, self.client.runtime()) {
                if departure.is_due(self.client.random()) {
                    return Ok(Attempt::NotFirst);
                }
                // Reads are faster than deletions. The `sync` makes the list wait for those.
                drop(self.client.sync("/"));
                children = queue_node.siblings().await.map_err(|error| self.client_error(error))?;
                continue;
            }
            let place = Place { position, ahead: queue_node.sibling(of) };
            // The list can be long, and so can the wait.
            drop(children);
            tracing::debug!(
                session_id = %self.client.session_id(),
                path = queue_node.path(),
                ahead = place.ahead,
                "waiting for the lock"
            );
            on_place(&place);
            let has_changed = self.wait_for(place.ahead, &mut watch, wait).await;
            let has_changed = has_changed.map_err(|error| self.client_error(error))?;
            stuck = (!has_changed).then_some(position);
            let siblings = queue_node.siblings().await;
            children = siblings.map_err(|error| self.client_error(error))?;
        }
    }

    /// Waits for an event of the node at `path`, or until it is time to read the queue again.
    /// Returns whether the node has changed or does not exist. A watch that has not fired is kept
    /// for the next call.
    async fn wait_for(
        &self,
        path: String,
        watch: &mut Option<(String, OneshotWatcher)>,
        wait: Wait,
    ) -> Result<bool, znode::Error> {
        let watcher = match watch {
            Some((watched, watcher)) if *watched == path => watcher,
            _ => {
                let read = || self.client.get_data_watched(&path);
                let watcher = match self.client.retry_idempotent(read).await {
                    Ok((_, stat, watcher)) => {
                        if !belongs_to_session(&stat) {
                            self.log_lasting_node(&path);
                        }
                        watcher
                    }
                    Err(error) if error.kind() == ErrorKind::NoNode => return Ok(true),
                    Err(error) => return Err(error),
                };
                &mut watch.insert((path, watcher)).1
            }
        };
        let time = async {
            match wait.interval(self.client.runtime()) {
                Some(interval) => self.client.runtime().sleep(interval).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            event = watcher => event?,
            () = time => return Ok(false),
        };
        *watch = None;
        Ok(true)
    }

    /// Logs that this request waits for a node that is not deleted when a session ends. Tools that
    /// restore a backup create such nodes, and a client of kazoo can do so on purpose.
    #[cold]
    fn log_lasting_node(&self, ahead: &str) {
        tracing::warn!(
            session_id = %self.client.session_id(),
            path = ahead,
            "a lock waits for this node, which belongs to no session and stays until a client \
             deletes it; if the node was restored from a backup, delete it"
        );
    }

    fn guard(&self, queue_node: QueueNode, died: Option<UncleanDeath>) -> Guard {
        queue_node.keep_death_record(false);
        let lock = Arc::clone(&self.path);
        let held_lock = HeldLock::held(&self.client, &self.path);
        let (writer, mode, options) = (&self.writer, self.mode, &self.options);
        Guard::new(queue_node, Terms { lock, writer, mode, options, died, held_lock })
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

//! Queue nodes: each client that wants a lock, a contender, has an ephemeral sequential node in the
//! queue of the lock. The node is found again after a lost reply, and deleted when its handle is
//! dropped.

mod recovery;

use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::future::{TryFutureExt, ready};
use znode::__private::{CleanupOp, OrphanNode, SendMark};
use znode::{
    Client, Created, Error, ErrorKind, Op, OpResult, Outcome, Parents, Path, Reply, Reservation,
    Version, Zxid,
};

use self::recovery::SecondList;
use super::layout::NameOptions;
use super::mode::Mode;
use super::sequence::Naming;
use super::tombstone::Tombstone;
use crate::support::retry::is_retryable;
use crate::support::runtime::Runtime;

/// A handle to the ephemeral sequential node by which a client waits for a lock or holds it. The
/// handle exists from before the creation of the node until the node is certainly deleted.
///
/// Dropping it never blocks: a background task continues the deletion until the node does not exist
/// or the session has ended, also after a refusal. If the client was detached from its session, the node stays, and a
/// warning is logged. Then the client that resumes the session decides what happens to the node.
#[derive(Debug)]
pub(crate) struct QueueNode {
    /// Boxed, because the handle is moved from the future of the waiting client to the guard of the
    /// lock, and from there to the future that releases the lock.
    node: Box<Node>,
}

/// What the removal of a queue node has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// The node existed, and this removal has deleted it.
    Removed,
    /// The node did not exist: it was never created, or another client has deleted it.
    WasGone,
}

#[derive(Debug)]
struct Node {
    client: Client,
    /// The path of the node without its sequence number: `<parent>/_c_<uuid>-<marker>`.
    prefix: String,
    /// The position in `prefix` of the digits of the GUID that change after a request that may be
    /// late.
    variable_at: usize,
    /// The moment before the newest create request.
    mark: SendMark,
    /// As which kind of node missing parents are created. `None` if they are not created.
    parents: Option<Parents>,
    state: State,
    reservation: Reservation,
    /// The record that this client is the holder of the lock. It is deleted in the transaction that
    /// deletes the queue node. If the queue node is deleted in another way, for example by the end
    /// of the session, the record stays for the next holder.
    tombstone: Option<Tombstone>,
    /// Boxed, because only semaphores have one.
    second_list: Option<Box<SecondList>>,
}

#[derive(Debug)]
enum State {
    /// The node does not exist.
    Absent,
    /// The create request was sent, and its reply is pending.
    Creating(Reply<Created>),
    /// The reply to the create request was lost, so the node may exist or not.
    Unknown,
    /// The node exists, unless another client has deleted it.
    QueuePosition { path: String, token: Zxid },
    /// The delete request was sent, and its reply is pending.
    Leaving { path: String, departure: PendingDelete },
    /// The reply to the delete request was lost, or the request was not accepted.
    Lingering { path: String, may_be_done: bool },
}

/// The pending reply to the request that deletes a queue node.
#[derive(Debug)]
enum PendingDelete {
    Alone(Reply<()>),
    /// The reply to a transaction that deletes the queue node and then updates the tombstone.
    Both(Reply<Vec<OpResult>>),
}

impl Future for PendingDelete {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::Alone(reply) => Pin::new(reply).poll(cx),
            Self::Both(reply) => Pin::new(reply).poll(cx).map_ok(drop),
        }
    }
}

impl QueueNode {
    /// Creates a handle for a new queue node. The node itself is created by [`enter`](Self::enter).
    pub(crate) fn new(
        client: &Client,
        parent: &Path,
        naming: Naming,
        mode: Mode,
        options: &NameOptions,
    ) -> Self {
        let guid = client.guid();
        let prefix = znode::path::join(parent.as_str(), &naming.prefix(options, mode, &guid));
        let variable_at = prefix.rfind(last_group(&guid)).expect("each layout has the whole GUID");
        let mut queue_node = Self::absent(client, prefix);
        queue_node.node.variable_at = variable_at;
        queue_node.node.parents = Some(options.layout.parents());
        queue_node
    }

    /// Makes [`enter`](Self::enter) fail if parents are missing, instead of creating them.
    pub(crate) fn without_parents(mut self) -> Self {
        self.node.parents = None;
        self
    }

    /// Creates a handle for a queue node that exists, at `path` and with this fencing token.
    pub(crate) fn existing(client: &Client, path: String, token: Zxid) -> Self {
        let mut queue_node = Self::absent(client, path.clone());
        queue_node.node.reservation = Reservation::existing(client, &path);
        queue_node.node.state = State::QueuePosition { path, token };
        queue_node
    }

    fn absent(client: &Client, prefix: String) -> Self {
        let (client, state) = (client.clone(), State::Absent);
        let node = Node {
            client,
            variable_at: prefix.len(),
            prefix,
            mark: SendMark::default(),
            parents: None,
            state,
            reservation: Reservation::default(),
            tombstone: None,
            second_list: None,
        };
        Self { node: Box::new(node) }
    }

    /// Deletes the node, and waits until it certainly does not exist any more.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the request, or if the session ends. After a
    /// refusal, the deletion is repeated in the background. The end of the session also deletes the
    /// node.
    ///
    /// # Cancel safety
    /// If the future is dropped, the deletion continues in the background.
    pub(crate) async fn remove(mut self) -> Result<Removal, Error> {
        self.node.leave();
        self.node.removed().await
    }

    pub(crate) fn client(&self) -> &Client {
        &self.node.client
    }

    /// Returns the runtime for background tasks, which runs as long as the session can exist.
    pub(crate) fn runtime(&self) -> &Runtime {
        self.node.client.runtime()
    }

    /// Returns the path of the node. If the node does not exist yet, the sequence number at the end
    /// is missing.
    pub(crate) fn path(&self) -> &str {
        match &self.node.state {
            State::QueuePosition { path, .. } => path,
            _ => &self.node.prefix,
        }
    }

    /// Returns the name of the node, which is the last component of its path.
    pub(crate) fn name(&self) -> &str {
        name(self.path())
    }

    /// Returns how the names of all nodes of this handle begin, and those of no other handle.
    pub(crate) fn stem(&self) -> &str {
        name(&self.node.prefix[..self.node.variable_at])
    }

    /// Returns the path of the parent, whose children are the queue nodes of all contenders.
    pub(crate) fn parent(&self) -> &str {
        self.node.parent()
    }

    /// Returns the tombstone, the record of the lock's holder, which is updated in the same
    /// transaction that deletes the node.
    pub(crate) fn tombstone(&mut self) -> &mut Option<Tombstone> {
        &mut self.node.tombstone
    }

    /// Sets whether the deletion of this node restores the record of the lock's previous holder.
    pub(crate) fn keep_death_record(&self, is_kept: bool) {
        if let Some(tombstone) = &self.node.tombstone {
            tombstone.keep_previous(is_kept);
        }
    }

    /// Logs that another client has deleted the node while this client still needed it.
    pub(crate) fn log_deletion(&self) {
        tracing::debug!(
            session_id = %self.node.client.session_id(),
            path = self.path(),
            "another client has deleted this client's node; creating a new one"
        );
    }

    /// Drops the handle without sending a request, because the node was already deleted.
    pub(crate) fn forget(mut self) {
        self.node.state = State::Absent;
    }

    /// Returns the path of another child of the same parent, given the name of that child.
    pub(crate) fn sibling(&self, name: &str) -> String {
        self.node.child(name)
    }

    /// Returns the fencing token: the `czxid` of this node, or of an earlier node that this node
    /// has replaced in the queue. Returns zero before the node exists.
    pub(crate) fn token(&self) -> Zxid {
        match self.node.state {
            State::QueuePosition { token, .. } => token,
            _ => Zxid::ZERO,
        }
    }
}

impl Drop for QueueNode {
    fn drop(&mut self) {
        // A holder that panics leaves its work unfinished, so its record stays for the next holder.
        if std::thread::panicking() {
            self.node.tombstone = None;
        }
        if let Some(mut rest) = self.node.take_for_cleanup() {
            drop(self.runtime().spawn(async move {
                let (path, session_id) = (rest.prefix.clone(), rest.client.session_id());
                let removal = rest.removed().await;
                tracing::debug!(%session_id, path, ?removal, "this client has left a queue");
            }));
        }
    }
}

impl Node {
    /// Sends the request that deletes the node, if the path of the node is known.
    fn leave(&mut self) {
        if self.tombstone.as_ref().is_some_and(|tombstone| !tombstone.is_settled()) {
            return;
        }
        if let State::QueuePosition { path, .. } = &mut self.state {
            let path = mem::take(path);
            let departure = self.departure(&path);
            self.state = State::Leaving { path, departure };
        }
    }

    fn departure(&self, path: &str) -> PendingDelete {
        match self.tombstone.as_ref().and_then(Tombstone::removal) {
            None => PendingDelete::Alone(self.client.delete(path, Version::ANY)),
            Some(removal) => {
                PendingDelete::Both(self.client.multi([Op::delete(path, Version::ANY), removal]))
            }
        }
    }

    /// Deletes the node, whatever its state is. If the server is read-only, waits for a server that
    /// accepts writes.
    async fn removed(&mut self) -> Result<Removal, Error> {
        loop {
            match self.remove().await {
                Err(error) if is_retryable(&error) => {
                    let client = &self.client;
                    client.retry_idempotent_write(|| client.sync("/")).await?;
                }
                Err(error) => {
                    self.give_up(&error);
                    return Err(error);
                }
                removed => return removed,
            }
        }
    }

    /// Leaves the node to the sweeper, because a server has refused a request with this error.
    fn give_up(&mut self, error: &Error) {
        let (client, reservation) = (&self.client, mem::take(&mut self.reservation));
        let node = match mem::replace(&mut self.state, State::Absent) {
            State::Absent => return,
            _ if error.is_session_over() => return,
            State::Creating(_) | State::Unknown => {
                OrphanNode::late(client, &self.prefix, reservation).sequential()
            }
            State::QueuePosition { path, .. }
            | State::Leaving { path, .. }
            | State::Lingering { path, .. } => OrphanNode::refused(client, &path, reservation),
        };
        let removal = self.tombstone.as_ref().and_then(Tombstone::removal);
        let companion = removal.map(|op| CleanupOp::new(move |_| ready(Some(op.clone()))));
        super::sweep_refused(client, node.with_cleanup_op(companion), error);
    }

    async fn remove(&mut self) -> Result<Removal, Error> {
        loop {
            match &mut self.state {
                State::Absent => return Ok(Removal::WasGone),
                // The reason why the node was not created does not matter here.
                State::Creating(_) => drop(self.created().await),
                // The futures of rare cases are boxed, as in `enter`.
                State::Unknown => Box::pin(self.find()).await?,
                State::QueuePosition { .. } => {
                    if let Some(tombstone) = &mut self.tombstone {
                        Box::pin(tombstone.settle(&self.client)).await?;
                    }
                    self.leave();
                }
                State::Leaving { path, departure } => match departure.await {
                    Err(error) if is_retryable(&error) => {
                        let may_be_done = error.outcome() == Outcome::Unknown;
                        self.state = State::Lingering { path: mem::take(path), may_be_done };
                    }
                    answered => match self.evaluate(answered, Removal::WasGone) {
                        Some(end) => return end,
                        None => self.tombstone = None,
                    },
                },
                State::Lingering { path, may_be_done } => {
                    let (path, may_be_done) = (path.clone(), AtomicBool::new(*may_be_done));
                    let depart = || {
                        let departure = self.departure(&path);
                        departure.inspect_err(|error| {
                            let is_unknown = error.outcome() == Outcome::Unknown;
                            may_be_done.fetch_or(is_unknown, Ordering::Relaxed);
                        })
                    };
                    let answered = self.client.retry_idempotent_write(depart).await;
                    // If the node does not exist, it was most likely deleted by the request whose
                    // reply was lost.
                    let missing = match may_be_done.into_inner() {
                        true => Removal::Removed,
                        false => Removal::WasGone,
                    };
                    match self.evaluate(answered, missing) {
                        Some(end) => return end,
                        None => self.tombstone = None,
                    }
                }
            }
        }
    }

    /// Evaluates the reply to the request that deletes the node. `missing` is the result if the
    /// node did not exist. Returns `None` if the request has failed because of the tombstone, which
    /// was deleted or belongs to another client. The caller then deletes the node without the
    /// tombstone.
    fn evaluate(
        &mut self,
        answered: Result<(), Error>,
        missing: Removal,
    ) -> Option<Result<Removal, Error>> {
        let end = match answered {
            Ok(()) => Removal::Removed,
            Err(error) if error.op_index() == Some(1) => {
                tracing::warn!(
                    session_id = %self.client.session_id(),
                    path = self.prefix,
                    %error,
                    "the lock is released, but the node that records its holder cannot be deleted; \
                     the next holder may be told that this holder has crashed"
                );
                if let State::Leaving { path, .. } | State::Lingering { path, .. } = &mut self.state
                {
                    let path = mem::take(path);
                    self.state = State::QueuePosition { path, token: Zxid::ZERO };
                }
                return None;
            }
            Err(error) if error.kind() == ErrorKind::NoNode => missing,
            Err(error) => return Some(Err(error)),
        };
        (self.state, self.reservation) = (State::Absent, Reservation::default());
        Some(Ok(end))
    }

    /// Moves the node out of this handle, for a background task that completes its deletion.
    /// Returns `None` if there is nothing left to do.
    fn take_for_cleanup(&mut self) -> Option<Self> {
        self.leave();
        let state = mem::replace(&mut self.state, State::Absent);
        if matches!(state, State::Absent) {
            return None;
        }
        if self.client.is_detached() {
            // The session continues without this client, and so does the node. This client cannot
            // delete it.
            let path = match &state {
                State::Leaving { path, .. } | State::Lingering { path, .. } => path,
                _ => &self.prefix,
            };
            tracing::warn!(
                session_id = %self.client.session_id(),
                path,
                "cannot delete the node of a lock, because the client is detached from its \
                 session; the node blocks other clients until the session ends"
            );
        }
        if self.client.state().is_terminal() {
            return None;
        }
        let (prefix, tombstone) = (mem::take(&mut self.prefix), self.tombstone.take());
        let (client, parents) = (self.client.for_background(), self.parents);
        let reservation = mem::take(&mut self.reservation);
        let (variable_at, mark, second_list) = (self.variable_at, self.mark, None);
        Some(Self {
            client,
            prefix,
            variable_at,
            mark,
            parents,
            state,
            reservation,
            tombstone,
            second_list,
        })
    }

    fn parent(&self) -> &str {
        znode::path::parent(&self.prefix).unwrap_or("/")
    }

    fn child(&self, name: &str) -> String {
        znode::path::join(self.parent(), name)
    }
}

/// Returns the last component of a path.
fn name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the twelve digits at the end of a GUID, which all layouts write in the same way.
fn last_group(guid: &str) -> &str {
    guid.rsplit('-').next().unwrap_or(guid)
}

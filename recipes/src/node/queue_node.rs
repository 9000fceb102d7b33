//! Queue nodes: each client that wants a lock, a contender, has an ephemeral sequential node in the
//! lock's wait queue. This file creates the node, lists the contenders, and deletes the node.
//!
//! If nothing fails, a queue node costs these requests:
//!
//! | method | requests |
//! |---|---|
//! | [`QueueNode::enter`] | `create` and `child_names` of the parent, in one round trip |
//! | [`QueueNode::create`] | `create` |
//! | [`QueueNode::siblings`] | `child_names` of the parent |
//! | [`QueueNode::remove`], or the drop | `delete`, or a `multi` if there is a tombstone |
//!
//! `child_names` is the client's method for a `getChildren` without a watch.
//! `recovery` takes over if the `create` fails: after a lost reply, or without the parent.

mod recovery;

use std::future::Future;
use std::mem;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use futures::future::ready;
use znode::__private::{
    ChildNames, CleanupOp, ClientInternals, Mutex, OrphanNode, SendMark, child_names,
    is_transient_for_write,
};
use znode::{
    Client, CreateMode, Created, Error, ErrorKind, Op, OpResult, Outcome, Parents, Path, Reply,
    Version, Zxid,
};

use super::exhaustion;
use super::layout::NameOptions;
use super::mode::Mode;
use super::sequence::Naming;
use super::tombstone::Tombstone;
use crate::support::retry::empty_if_no_node;
use crate::support::runtime::Runtime;

/// A handle to the ephemeral sequential node by which a client waits for a lock or holds it. The
/// handle exists from before the creation of the node until the node is certainly deleted.
///
/// Dropping it never blocks: a background task continues the deletion until the node does not exist
/// or the session has ended, also after a refusal. If the client was detached from its session, the
/// node stays, and a warning is logged. Then the client that resumes the session decides what
/// happens to the node.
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
    /// The position in `prefix` of the last group of the GUID. These digits are replaced after a
    /// create request that may be executed late, so that the next request has another name.
    guid_tail_at: usize,
    /// The moment before the newest create request.
    sent_at: SendMark,
    /// The kind of node that is created for a missing parent. `None` if parents are not created.
    parents: Option<Parents>,
    /// Whether the recipe writes the parent, which must then not refuse data.
    is_parent_written: bool,
    state: State,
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
    Exists { path: String, token: Zxid },
    /// The delete request was sent, and its reply is pending.
    Deleting { path: String, reply: DeleteReply },
    /// The delete request has failed for a temporary reason, and has to be sent again. If its reply
    /// was lost, it `may_be_done` already.
    DeleteFailed { path: String, may_be_done: bool },
}

/// The pending reply to the request that deletes a queue node.
#[derive(Debug)]
enum DeleteReply {
    NodeOnly(Reply<()>),
    /// The reply to a transaction that deletes the queue node and then updates the tombstone.
    WithTombstone(Reply<Vec<OpResult>>),
}

/// The children of another node, which are listed directly after each list of the contenders.
#[derive(Debug)]
struct SecondList {
    path: Path,
    /// The reply to the newest request, until it is taken.
    reply: Mutex<Option<Reply<ChildNames>>>,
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
        let guid_tail_at = prefix.rfind(guid_tail(&guid)).expect("each layout has the whole GUID");

        let mut queue_node = Self::absent(client, prefix);
        queue_node.node.guid_tail_at = guid_tail_at;
        queue_node.node.parents = Some(options.layout.parents());
        queue_node
    }

    /// Makes [`enter`](Self::enter) fail if parents are missing, instead of creating them.
    pub(crate) fn without_parents(mut self) -> Self {
        self.node.parents = None;
        self
    }

    /// Sends a request for the children of `path` directly after each request for the contenders.
    /// The server executes them in this order. So if the first list grants a lock, the second one
    /// was read after the grant, and needs no round trip of its own.
    pub(crate) fn with_second_list(mut self, path: Path) -> Self {
        self.node.second_list = Some(Box::new(SecondList { path, reply: Mutex::default() }));
        self
    }

    /// Makes [`enter`](Self::enter) create a missing parent so that it can be written.
    pub(crate) fn with_writable_parent(mut self) -> Self {
        self.node.is_parent_written = true;
        self
    }

    /// Creates a handle for a queue node that exists, at `path` and with this fencing token.
    pub(crate) fn existing(client: &Client, path: String, token: Zxid) -> Self {
        let mut queue_node = Self::absent(client, path.clone());
        queue_node.node.state = State::Exists { path, token };
        queue_node
    }

    fn absent(client: &Client, prefix: String) -> Self {
        let node = Node {
            client: client.clone(),
            guid_tail_at: prefix.len(),
            prefix,
            sent_at: SendMark::default(),
            parents: None,
            is_parent_written: false,
            state: State::Absent,
            tombstone: None,
            second_list: None,
        };
        Self { node: Box::new(node) }
    }

    /// Creates the node, and its parents if they are missing. Returns the names of all children of
    /// the parent, as they were directly after the creation or later.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends, and
    /// `ConnectionLoss` after several attempts.
    ///
    /// # Cancel safety
    /// If the future is dropped, the server may still create the node. Dropping `self` deletes the
    /// node.
    pub(crate) async fn enter(&mut self, data: &[u8]) -> Result<ChildNames, Error> {
        let node = &mut *self.node;

        // Both requests are sent together. The server executes them in this order, so the list
        // contains the new node, and both take one round trip.
        node.send_create(data);
        let list = node.send_list();

        if let Err(error) = node.await_create().await {
            drop(list);
            // Boxed, so that the future of the ordinary case stays small.
            let list = Box::pin(node.recover(data, error, true)).await?;
            return node.await_list(list).await;
        }
        node.await_list(Some(list)).await
    }

    /// Does what [`enter`](Self::enter) does, without the list.
    pub(crate) async fn create(&mut self, data: &[u8]) -> Result<(), Error> {
        self.node.send_create(data);
        if let Err(error) = self.node.await_create().await {
            drop(Box::pin(self.node.recover(data, error, false)).await?);
        }
        Ok(())
    }

    /// Returns the names of all children of the parent, which include the other contenders. The
    /// list is empty if the parent does not exist any more.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the request or the session ends.
    pub(crate) async fn siblings(&self) -> Result<ChildNames, Error> {
        let node = &*self.node;
        empty_if_no_node(node.client.retry_idempotent(|| node.send_list()).await)
    }

    /// Sends the request of [`siblings`](Self::siblings), without its retries.
    pub(crate) fn send_list(&self) -> Reply<ChildNames> {
        self.node.send_list()
    }

    /// Sends the [second list](Self::with_second_list), after another read of the contenders.
    pub(crate) fn send_second_list(&self) {
        self.node.send_second_list();
    }

    /// Takes the reply to the [second list](Self::with_second_list) that has followed the newest
    /// read of the contenders.
    pub(crate) fn take_second_list(&self) -> Option<Reply<ChildNames>> {
        self.node.second_list.as_ref()?.reply.lock().take()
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
        self.node.begin_delete();
        self.node.delete_or_sweep().await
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
            State::Exists { path, .. } => path,
            _ => &self.node.prefix,
        }
    }

    /// Returns the name of the node, which is the last component of its path.
    pub(crate) fn name(&self) -> &str {
        znode::path::name(self.path())
    }

    /// Returns the prefix that the names of all nodes of this handle share, and that no other
    /// handle uses.
    pub(crate) fn stem(&self) -> &str {
        znode::path::name(&self.node.prefix[..self.node.guid_tail_at])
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
    pub(crate) fn keep_previous_tombstone(&self, is_kept: bool) {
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
        znode::path::join(self.parent(), name)
    }

    /// Returns the fencing token: the `czxid` of this node, or of an earlier node that this node
    /// has replaced in the queue. Returns zero before the node exists.
    pub(crate) fn token(&self) -> Zxid {
        match self.node.state {
            State::Exists { token, .. } => token,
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

        if let Some(mut node) = self.node.take_for_cleanup() {
            self.runtime().spawn_cleanup(async move {
                let path = node.prefix.clone();
                let session_id = node.client.session_id();
                let removal = node.delete_or_sweep().await;
                tracing::debug!(%session_id, path, ?removal, "this client has left a queue");
            });
        }
    }
}

impl Node {
    /// Sends the request that creates the node.
    fn send_create(&mut self, data: &[u8]) {
        self.sent_at = SendMark::new(&self.client);
        let reply = self.client.create(&self.prefix, data, CreateMode::EphemeralSequential);
        // The reply belongs to the handle, so that the node can be deleted if the caller is
        // dropped.
        self.state = State::Creating(reply);
    }

    /// Sends the request for the contenders. For a semaphore, then sends that for the second list.
    fn send_list(&self) -> Reply<ChildNames> {
        let contenders = child_names(&self.client, self.parent());
        self.send_second_list();
        contenders
    }

    fn send_second_list(&self) {
        if let Some(second) = &self.second_list {
            *second.reply.lock() = Some(child_names(&self.client, second.path.as_str()));
        }
    }

    /// Waits for the reply to the create request, if one is in flight, and records the result.
    async fn await_create(&mut self) -> Result<(), Error> {
        let State::Creating(reply) = &mut self.state else {
            return Ok(());
        };

        match reply.await {
            Ok(Created { path, stat }) => {
                // This only logs a warning if the parent's sequence numbers are running out.
                exhaustion::check(&self.client, &path);
                self.state = State::Exists { path, token: stat.czxid };
                Ok(())
            }
            Err(error) => {
                let is_unknown = error.outcome() == Outcome::Unknown;
                self.state = if is_unknown { State::Unknown } else { State::Absent };
                Err(error)
            }
        }
    }

    /// Waits for the list of the contenders. Sends a request only if none is `in_flight`, or if
    /// that one gets no reply.
    async fn await_list(
        &self,
        mut in_flight: Option<Reply<ChildNames>>,
    ) -> Result<ChildNames, Error> {
        let listed =
            self.client.retry_idempotent(|| in_flight.take().unwrap_or_else(|| self.send_list()));
        empty_if_no_node(listed.await)
    }

    /// Sends the delete request now, if that needs no other reply first.
    fn begin_delete(&mut self) {
        // The transaction needs the version of the tombstone, which `try_delete` has to read.
        if self.tombstone.as_ref().is_some_and(|tombstone| !tombstone.is_version_known()) {
            return;
        }

        if let State::Exists { path, .. } = &mut self.state {
            let path = mem::take(path);
            let reply = self.send_delete(&path);
            self.state = State::Deleting { path, reply };
        }
    }

    /// Sends the request that deletes the node at `path`, together with the tombstone.
    fn send_delete(&self, path: &str) -> DeleteReply {
        match self.tombstone.as_ref().and_then(Tombstone::release_op) {
            None => DeleteReply::NodeOnly(self.client.delete(path, Version::ANY)),
            Some(release_op) => {
                let ops = [Op::delete(path, Version::ANY), release_op];
                DeleteReply::WithTombstone(self.client.multi(ops))
            }
        }
    }

    /// Deletes the node, whatever its state is. After a permanent error, hands it to the sweeper.
    async fn delete_or_sweep(&mut self) -> Result<Removal, Error> {
        loop {
            match self.try_delete().await {
                Ok(removal) => return Ok(removal),
                // A read-only server refuses a `sync`, too. So this waits for a server that accepts
                // writes.
                Err(error) if is_transient_for_write(&error) => {
                    let client = &self.client;
                    client.retry_idempotent_write(|| client.sync("/")).await?;
                }
                Err(error) => {
                    self.hand_to_sweeper(&error);
                    return Err(error);
                }
            }
        }
    }

    /// Takes the node from its current state to `Absent`. After an error or a cancellation, the
    /// next call continues from the state that was reached.
    async fn try_delete(&mut self) -> Result<Removal, Error> {
        loop {
            match &mut self.state {
                State::Absent => return Ok(Removal::WasGone),
                State::Creating(_) => {
                    // The new state shows whether there is a node. The error does not matter here.
                    let _ = self.await_create().await;
                }
                // The futures of rare cases are boxed, as in `enter`.
                State::Unknown => Box::pin(self.find_after_lost_reply()).await?,
                State::Exists { .. } => {
                    if let Some(tombstone) = &mut self.tombstone {
                        Box::pin(tombstone.resolve_version(&self.client)).await?;
                    }
                    self.begin_delete();
                }
                State::Deleting { path, reply } => match reply.await {
                    Err(error) if is_transient_for_write(&error) => {
                        let may_be_done = error.outcome() == Outcome::Unknown;
                        self.state = State::DeleteFailed { path: mem::take(path), may_be_done };
                    }
                    result => {
                        if let Some(removal) = self.handle_delete_reply(result, Removal::WasGone)? {
                            return Ok(removal);
                        }
                    }
                },
                State::DeleteFailed { path, may_be_done } => {
                    let path = path.clone();
                    // Atomic, because the futures of the attempts share it and have to be `Send`.
                    let may_be_done = AtomicBool::new(*may_be_done);
                    let attempt = || async {
                        let result = self.send_delete(&path).await;
                        if result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown) {
                            may_be_done.store(true, Ordering::Relaxed);
                        }
                        result
                    };
                    let result = self.client.retry_idempotent_write(attempt).await;

                    // If the node does not exist, it was most likely deleted by the request whose
                    // reply was lost.
                    let if_missing =
                        if may_be_done.into_inner() { Removal::Removed } else { Removal::WasGone };
                    if let Some(removal) = self.handle_delete_reply(result, if_missing)? {
                        return Ok(removal);
                    }
                }
            }
        }
    }

    /// Records the reply to the delete request. `if_missing` is the result if the node did not
    /// exist. Returns `None` if the request has to be sent again, without the tombstone.
    fn handle_delete_reply(
        &mut self,
        result: Result<(), Error>,
        if_missing: Removal,
    ) -> Result<Option<Removal>, Error> {
        let removal = match result {
            Ok(()) => Removal::Removed,
            // The second operation has failed: the tombstone was deleted, or belongs to another
            // client. That must not keep the lock from being released.
            Err(error) if error.op_index() == Some(1) => {
                self.give_up_tombstone(&error);
                return Ok(None);
            }
            Err(error) if error.kind() == ErrorKind::NoNode => if_missing,
            Err(error) => return Err(error),
        };

        self.state = State::Absent;
        Ok(Some(removal))
    }

    /// Returns to the state before the delete request, so that the next one omits the tombstone.
    fn give_up_tombstone(&mut self, error: &Error) {
        tracing::warn!(
            session_id = %self.client.session_id(),
            path = self.prefix,
            %error,
            "the lock is released, but the node that records its holder cannot be deleted; \
             the next holder may be told that this holder has crashed"
        );

        if let State::Deleting { path, .. } | State::DeleteFailed { path, .. } = &mut self.state {
            self.state = State::Exists { path: mem::take(path), token: Zxid::ZERO };
        }
        self.tombstone = None;
    }

    /// Hands the node to the sweeper, because a server has refused a request with this error.
    fn hand_to_sweeper(&mut self, error: &Error) {
        let client = &self.client;
        let orphan = match mem::replace(&mut self.state, State::Absent) {
            State::Absent => return,
            // The servers delete the node with its session.
            _ if error.is_session_over() => return,
            // The sequence number is not known, so the sweeper looks for the prefix.
            State::Creating(_) | State::Unknown => {
                OrphanNode::late(client, &self.prefix).sequential()
            }
            State::Exists { path, .. }
            | State::Deleting { path, .. }
            | State::DeleteFailed { path, .. } => OrphanNode::refused(client, &path),
        };

        let release_op = self.tombstone.as_ref().and_then(Tombstone::release_op);
        let cleanup = release_op.map(|op| CleanupOp::new(move |_| ready(Some(op.clone()))));
        super::sweep_refused(client, orphan.with_cleanup_op(cleanup), error);
    }

    /// Moves the node out of this handle, for a background task that completes its deletion.
    /// Returns `None` if there is nothing left to do.
    fn take_for_cleanup(&mut self) -> Option<Self> {
        // The request is queued here and not in the task, so that it precedes all later requests of
        // the client.
        self.begin_delete();
        let state = mem::replace(&mut self.state, State::Absent);
        if matches!(state, State::Absent) {
            return None;
        }

        if self.client.is_detached() {
            // The session continues without this client, and so does the node. This client cannot
            // delete it.
            let path = match &state {
                State::Deleting { path, .. } | State::DeleteFailed { path, .. } => path,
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

        Some(Self {
            client: self.client.for_background(),
            prefix: mem::take(&mut self.prefix),
            guid_tail_at: self.guid_tail_at,
            sent_at: self.sent_at,
            parents: self.parents,
            is_parent_written: self.is_parent_written,
            state,
            tombstone: self.tombstone.take(),
            second_list: None,
        })
    }

    fn parent(&self) -> &str {
        znode::path::parent(&self.prefix).unwrap_or("/")
    }
}

impl Future for DeleteReply {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut *self {
            Self::NodeOnly(reply) => Pin::new(reply).poll(cx),
            Self::WithTombstone(reply) => Pin::new(reply).poll(cx).map_ok(|_results| ()),
        }
    }
}

/// Returns the twelve digits at the end of a GUID, which all layouts write in the same way.
fn guid_tail(guid: &str) -> &str {
    guid.rsplit('-').next().unwrap_or(guid)
}

//! An ephemeral node that is deleted when its handle is dropped.

mod deletion;

use std::iter::once;
use std::mem;

use znode::__private::{self, OrphanNode, Ownership, SendMark};
use znode::{
    Client, CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Parents, Resends, Reservation,
    Zxid,
};

use super::identity::NodeIdentity;
use super::read_after_sync::read_after_sync;
use crate::support::retry::is_unreadable;

/// How often other clients can delete the parent while a call creates the node, before that call
/// fails.
const PARENTS_MAX: usize = 10;

/// A handle to an ephemeral node that belongs to this client's session. Dropping it deletes the
/// node in the background.
#[derive(Debug)]
pub(crate) struct OwnedNode {
    client: Client,
    path: String,
    sharing: PathSharing,
    state: State,
    reservation: Reservation,
    /// Whether the previous call has lost the replies to all its create requests. Then the request
    /// itself probably breaks the connection, so the next call fails after one lost reply.
    is_disruptive: bool,
    was_resent: bool,
    /// The moment before the newest create request.
    sent_at: SendMark,
    /// Keeps the sweeper from the path while this handle wants a node. A claim has its mark instead.
    ownership: Option<Ownership>,
    /// Takes back the other operations of a create request that is executed late.
    undo: Option<__private::CleanupOp>,
}

/// An operation that accompanies the deletion, and the node that it is about. The operation is left
/// out if that node no longer exists.
pub(crate) type CleanupOp = Option<(Op, NodeIdentity)>;

/// Which other clients can create a node at the same path.
#[derive(Debug)]
enum PathSharing {
    /// No other client, because the path is unique.
    Ours,
    /// Clients with other sessions. So the handle checks which session owns the node before it
    /// deletes the node.
    Sessions,
    /// Clients with other sessions, and other handles of this session. The data of the node is this
    /// unique mark, which shows which handle has created the node.
    Marked(String),
}

#[derive(Debug, Clone, Copy)]
enum State {
    /// This handle has no node.
    Absent,
    /// A create request was sent, and its result is not known. If the request has created the node,
    /// the `czxid` of the node is higher than this number.
    Unknown(Zxid),
    /// The node was created with this `czxid`.
    Created(Zxid),
}

impl OwnedNode {
    /// Creates a handle for a node at a path that no other client uses. The node itself is created
    /// by [`enter`](Self::enter).
    pub(crate) fn new(client: &Client, path: String) -> Self {
        Self::of(client, path, PathSharing::Ours)
    }

    /// Creates a handle for a node at a path where clients with other sessions can create nodes,
    /// too. The node itself is created by [`enter`](Self::enter).
    pub(crate) fn at_shared_path(client: &Client, path: String) -> Self {
        Self::of(client, path, PathSharing::Sessions)
    }

    /// Creates a handle for a claim: all handles of all clients can try to create a node at this
    /// path, and only one of them can have it at a time. The node itself is created by
    /// [`enter`](Self::enter).
    pub(crate) fn claim(client: &Client, path: String) -> Self {
        Self::of(client, path, PathSharing::Marked(client.guid()))
    }

    fn of(client: &Client, path: String, sharing: PathSharing) -> Self {
        let state = State::Absent;
        Self {
            client: client.without_deadline(),
            path,
            sharing,
            state,
            reservation: Reservation::default(),
            is_disruptive: false,
            was_resent: false,
            sent_at: SendMark::default(),
            ownership: None,
            undo: None,
        }
    }

    /// Sets the operation that accompanies the deletion of a node which a late request has created.
    pub(crate) fn set_undo(&mut self, undo: Option<__private::CleanupOp>) {
        self.undo = undo;
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns the `czxid` of the node, or zero if the node is not known to exist.
    pub(crate) fn czxid(&self) -> Zxid {
        match self.state {
            State::Created(czxid) => czxid,
            State::Absent | State::Unknown(_) => Zxid::ZERO,
        }
    }

    /// Creates the node, and its parents if they are missing. Returns `false` if a node of another
    /// client exists at this path.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends, and
    /// `ConnectionLoss` after several attempts that have not created the node.
    ///
    /// # Cancel safety
    /// If the future is dropped, the server may still create the node. Dropping `self` deletes the
    /// node.
    pub(crate) async fn enter(&mut self, data: &[u8], parents: Parents) -> Result<bool, Error> {
        let mut attempt = 1;
        loop {
            match self.enter_below(data).await {
                Err(error) if error.kind() == ErrorKind::NoNode && attempt < PARENTS_MAX => {
                    let parent = znode::path::parent(&self.path).unwrap_or("/");
                    if parent == "/" {
                        return Err(error);
                    }
                    self.client.ensure_path(parent, parents).await?;
                    attempt += 1;
                }
                entered => return entered,
            }
        }
    }

    /// Creates the node as [`enter`](Self::enter) does, but returns `NoNode` if the parent is
    /// missing. The node of a claim contains a mark that identifies this handle, and not `data`.
    ///
    /// # Errors
    /// As [`enter`](Self::enter).
    ///
    /// # Cancel safety
    /// As [`enter`](Self::enter).
    pub(crate) async fn enter_below(&mut self, data: &[u8]) -> Result<bool, Error> {
        self.enter_with(data, &[]).await
    }

    /// Creates the node as [`enter_below`](Self::enter_below) does, in one transaction with the
    /// operations `others`, which follow the creation.
    ///
    /// # Errors
    /// As [`enter`](Self::enter). Also the error of another operation, with its index in the
    /// transaction, which is at least one. In this case nothing was changed.
    ///
    /// # Cancel safety
    /// As [`enter`](Self::enter).
    pub(crate) async fn enter_with(&mut self, data: &[u8], others: &[Op]) -> Result<bool, Error> {
        let seen = self.client.last_zxid();
        self.take_path();
        self.was_resent = false;
        let (mut resends, mut has_late_twin) = (Resends::new(), false);
        let made = loop {
            drop(mem::take(&mut self.reservation));
            self.reservation = Reservation::node(&self.client, &self.path)?;
            (self.state, self.sent_at) = (State::Unknown(seen), SendMark::new(&self.client));
            let error = match self
                .create(self.sharing.mark().map_or(data, str::as_bytes), others, seen)
                .await
            {
                Ok(state) => break Some(state),
                Err(error) => error,
            };
            let exists = error.kind() == ErrorKind::NodeExists && is_of_node(&error);
            let is_lost = Resends::needs_check(&error);
            if is_lost || exists && has_late_twin {
                let found = self.find(seen).await?;
                if is_lost && !matches!(found, Found::Ours(_)) {
                    has_late_twin |= self.sweep_if_late(data);
                }
                match found {
                    Found::Ours(czxid) => break Some(State::Created(czxid)),
                    Found::Nothing if is_lost => {}
                    Found::Nothing | Found::Others => break None,
                }
            } else if exists {
                break None;
            } else if error.outcome() == Outcome::Unknown {
                return Err(error);
            }
            self.state = State::Absent;
            if is_lost && self.is_disruptive {
                return Err(error);
            }
            self.was_resent = true;
            let paused = resends.pause(&self.client, error).await;
            paused.inspect_err(|_| self.is_disruptive |= is_lost)?;
        };
        self.state = made.unwrap_or(State::Absent);
        self.is_disruptive = false;
        Ok(made.is_some())
    }

    fn take_path(&mut self) {
        if self.sharing.mark().is_none() && self.ownership.is_none() {
            self.ownership = Some(Ownership::new(&self.client, &self.path));
        }
    }

    /// Tells the sweeper of the newest create request, if that may still be executed. A claim then
    /// gets a new mark, and any other node is deleted only after this handle has given up its path.
    fn sweep_if_late(&mut self, data: &[u8]) -> bool {
        let may_be_late = self.sent_at.may_be_late(&self.client);
        if may_be_late {
            let node = OrphanNode::late(&self.client, &self.path, mem::take(&mut self.reservation));
            let data = self.sharing.mark().map_or(data, str::as_bytes);
            node.with_data(data).with_cleanup_op(self.undo.clone()).sweep();
            if let PathSharing::Marked(mark) = &mut self.sharing {
                *mark = self.client.guid();
            }
        }
        may_be_late
    }

    /// Returns whether the newest call has sent its create request more than once. Then a read that
    /// has followed the first request may show the state before the creation.
    pub(crate) fn was_resent(&self) -> bool {
        self.was_resent
    }

    /// Sends the create request. Returns the state of the node after it. `seen` is the id of a
    /// transaction from before the request.
    async fn create(&self, data: &[u8], others: &[Op], seen: Zxid) -> Result<State, Error> {
        let (path, mode) = (&self.path, CreateMode::Ephemeral);
        if others.is_empty() {
            let created = self.client.create(path, data, mode).await?;
            return Ok(State::Created(created.stat.czxid));
        }
        let ops = once(Op::create(path, data, mode)).chain(others.iter().cloned());
        Ok(match self.client.multi(ops).await?.first() {
            Some(OpResult::Created(created)) => State::Created(created.stat.czxid),
            _ => State::Unknown(seen),
        })
    }

    /// Finds out whether a create request without a reply was executed. If it was, the `czxid` of
    /// the node is higher than `seen`.
    async fn find(&self, seen: Zxid) -> Result<Found, Error> {
        let (client, path) = (&self.client, &*self.path);
        if let PathSharing::Marked(mark) = &self.sharing {
            return find_marked(client, path, mark).await;
        }
        Ok(match read_after_sync(client, path, || client.exists(path)).await? {
            None => Found::Nothing,
            Some(stat) if stat.czxid > seen && stat.ephemeral_owner == client.session_id() => {
                Found::Ours(stat.czxid)
            }
            Some(_) => Found::Others,
        })
    }

    /// Returns whether this handle certainly has no node.
    pub(crate) fn is_absent(&self) -> bool {
        matches!(self.state, State::Absent)
    }

    /// Returns whether this handle's node exists, after all earlier requests were executed.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends.
    pub(crate) async fn exists(&self) -> Result<bool, Error> {
        let found = self.client.retry_idempotent_write(|| self.find(Zxid::ZERO)).await?;
        Ok(matches!(found, Found::Ours(czxid) if self.state.is_of(czxid)))
    }

    /// Moves the node to a new handle. This handle must not be used after that.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Self::new(&self.client, String::new());
        mem::replace(self, empty)
    }

    /// Prepares the handle for a task that no value of the program owns.
    pub(crate) fn into_background(mut self) -> Self {
        self.client = self.client.for_background();
        self
    }

    /// Makes the handle own a node that this session has created before.
    pub(crate) fn adopt(&mut self, czxid: Zxid) {
        self.take_path();
        self.reservation = Reservation::existing(&self.client, &self.path);
        self.state = State::Created(czxid);
    }

    /// Makes the handle forget its node, because another request has deleted the node.
    pub(crate) fn forget(&mut self) {
        self.state = State::Absent;
    }
}

/// Which client owns the node at the path, if a node exists there.
enum Found {
    Nothing,
    Ours(Zxid),
    Others,
}

/// Reads the node of a claim after all earlier requests were executed, and returns which client
/// owns it. `mark` is the data of this handle's own node.
async fn find_marked(client: &Client, path: &str, mark: &str) -> Result<Found, Error> {
    match read_after_sync(client, path, || client.get_data(path)).await {
        Ok((data, stat)) if data == mark && stat.ephemeral_owner == client.session_id() => {
            Ok(Found::Ours(stat.czxid))
        }
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(Found::Nothing),
        // A node that cannot be read belongs to another client.
        Ok(_) => Ok(Found::Others),
        Err(error) if is_unreadable(&error) => Ok(Found::Others),
        Err(error) => Err(error),
    }
}

/// Returns whether the error of a transaction is about the node itself, which is its first
/// operation.
fn is_of_node(error: &Error) -> bool {
    error.op_index().unwrap_or(0) == 0
}

impl PathSharing {
    fn mark(&self) -> Option<&str> {
        match self {
            Self::Marked(mark) => Some(mark),
            Self::Ours | Self::Sessions => None,
        }
    }
}

impl State {
    /// Returns whether the node with this `czxid` can be the node that this handle has created.
    fn is_of(self, czxid: Zxid) -> bool {
        match self {
            Self::Absent => false,
            Self::Unknown(since) => czxid > since,
            Self::Created(ours) => czxid == ours,
        }
    }
}

impl Drop for OwnedNode {
    fn drop(&mut self) {
        self.abandon();
    }
}

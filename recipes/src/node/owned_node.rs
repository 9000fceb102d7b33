//! An ephemeral node that is deleted when its handle is dropped.

mod deletion;

use std::iter::once;
use std::mem;

use znode::__private::{
    self, ClientInternals, OrphanNode, Ownership, Resends, SendMark, ensure_parent, read_after_sync,
};
use znode::{Client, CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Parents, Zxid};

use super::identity::NodeIdentity;
use crate::support::retry::{RACES_MAX, is_unreadable};

/// A handle to an ephemeral node that belongs to this client's session. Dropping it deletes the
/// node in the background.
#[derive(Debug)]
pub(crate) struct OwnedNode {
    client: Client,
    path: String,
    sharing: PathSharing,
    state: State,
    /// Whether the previous call has lost the replies to all its create requests. Then the request
    /// itself probably breaks the connection, so the next call fails after one lost reply.
    breaks_connection: bool,
    /// See [`was_resent`](Self::was_resent).
    was_resent: bool,
    /// See [`was_found`](Self::was_found).
    was_found: bool,
    /// The moment before the newest create request.
    sent_at: SendMark,
    /// Keeps the sweeper away from the path while this handle wants a node. A claim does not need
    /// this, because the sweeper recognizes its old nodes by their marks.
    ownership: Option<Ownership>,
    /// Reverts the other operations of a create request that is executed late.
    undo: Option<__private::CleanupOp>,
}

/// An operation that accompanies the deletion, and the node that it is about. The operation is left
/// out if that node no longer exists.
pub(crate) type CheckedCleanup = Option<(Op, NodeIdentity)>;

/// Which other clients can create a node at the same path.
#[derive(Debug)]
enum PathSharing {
    /// No other client, because the path is unique.
    Unique,
    /// Clients with other sessions. So the handle checks which session owns the node before it
    /// deletes the node.
    OtherSessions,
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

/// What the error of a create request says about the node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CreateFailure {
    /// The connection was lost before the reply. A read shows whether the node was created.
    ReplyLost,
    /// A node exists at the path.
    PathTaken,
    /// The node may have been created, and the client cannot find out: the session has ended, for
    /// example.
    OutcomeUnknown,
    /// The request was not sent, or the server has refused it for another reason.
    NotExecuted,
}

/// Which client owns the node at the path, if a node exists there.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    Ours(Zxid),
    Foreign,
}

impl OwnedNode {
    /// Creates a handle for a node at a path that no other client uses. The node itself is created
    /// by [`enter`](Self::enter).
    pub(crate) fn new(client: &Client, path: String) -> Self {
        Self::with_sharing(client, path, PathSharing::Unique)
    }

    /// Creates a handle for a node at a path where clients with other sessions can create nodes,
    /// too. The node itself is created by [`enter`](Self::enter).
    pub(crate) fn at_shared_path(client: &Client, path: String) -> Self {
        Self::with_sharing(client, path, PathSharing::OtherSessions)
    }

    /// Creates a handle for a claim: all handles of all clients can try to create a node at this
    /// path, and only one of them can have it at a time. The node itself is created by
    /// [`enter`](Self::enter).
    pub(crate) fn claim(client: &Client, path: String) -> Self {
        Self::with_sharing(client, path, PathSharing::Marked(client.guid()))
    }

    fn with_sharing(client: &Client, path: String, sharing: PathSharing) -> Self {
        Self {
            client: client.without_deadline(),
            path,
            sharing,
            state: State::Absent,
            breaks_connection: false,
            was_resent: false,
            was_found: false,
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

    /// Returns the data of the node if it is a claim.
    pub(crate) fn mark(&self) -> Option<&str> {
        self.sharing.mark()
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
            match self.enter_with(data, &[]).await {
                Err(error) if error.kind() == ErrorKind::NoNode && attempt < RACES_MAX => {
                    let parent = znode::path::parent(&self.path).unwrap_or("/");
                    // If the root is missing, that is the chroot, which no recipe creates.
                    if parent == "/" {
                        return Err(error);
                    }
                    ensure_parent(&self.client, parent, parents).await?;
                    attempt += 1;
                }
                result => return result,
            }
        }
    }

    /// Creates the node as [`enter`](Self::enter) does, in one transaction with the operations
    /// `others`, which follow the creation. Returns `NoNode` if the parent is missing. The node of
    /// a claim contains a mark that identifies this handle, and not `data`.
    ///
    /// # Errors
    /// As [`enter`](Self::enter). Also the error of another operation, with its index in the
    /// transaction, which is at least one. In this case nothing was changed.
    ///
    /// # Cancel safety
    /// As [`enter`](Self::enter).
    pub(crate) async fn enter_with(&mut self, data: &[u8], others: &[Op]) -> Result<bool, Error> {
        // A node that this call creates has a higher `czxid`, unlike an older one of this session.
        let zxid_before = self.client.last_zxid();
        self.take_ownership();
        self.was_resent = false;

        let mut resends = Resends::new();
        // Whether a silent server may still execute an earlier request of this call.
        let mut has_late_request = false;

        let state = loop {
            self.begin_attempt(zxid_before);
            let created = self.create(data, others, zxid_before).await;
            self.was_found = created.is_err();
            let error = match created {
                Ok(state) => break state,
                Err(error) => error,
            };

            let failure = CreateFailure::classify(&error);
            match failure {
                CreateFailure::ReplyLost => {
                    let found = self.find(zxid_before).await?;
                    if let Found::Ours(czxid) = found {
                        break State::Created(czxid);
                    }
                    // The request has had no effect so far. If it still can, the node would have no
                    // owner, so the sweeper has to expect it.
                    if self.sent_at.may_be_late(&self.client) {
                        self.sweep_late_request(data);
                        has_late_request = true;
                    }
                    if found == Found::Foreign {
                        break State::Absent;
                    }
                }
                // The late request may have overtaken this one. Then the node is ours.
                CreateFailure::PathTaken if has_late_request => {
                    break match self.find(zxid_before).await? {
                        Found::Ours(czxid) => State::Created(czxid),
                        Found::Nothing | Found::Foreign => State::Absent,
                    };
                }
                CreateFailure::PathTaken => break State::Absent,
                // The state stays `Unknown`, so that a later deletion looks for the node.
                CreateFailure::OutcomeUnknown => return Err(error),
                CreateFailure::NotExecuted => {}
            }

            self.state = State::Absent;
            self.back_off(&mut resends, failure, error).await?;
        };

        self.state = state;
        self.breaks_connection = false;
        Ok(!self.is_absent())
    }

    /// Keeps the sweeper from deleting a node at the path, until this handle gives the path up.
    fn take_ownership(&mut self) {
        if self.sharing.mark().is_none() && self.ownership.is_none() {
            self.ownership = Some(Ownership::new(&self.client, &self.path));
        }
    }

    /// Records that a create request is about to be sent. If the caller is dropped from here on,
    /// the handle knows that it may have a node.
    fn begin_attempt(&mut self, zxid_before: Zxid) {
        self.state = State::Unknown(zxid_before);
        self.sent_at = SendMark::new(&self.client);
    }

    /// Waits until the next create request is due. Returns `error` if there will be none: it is
    /// permanent, or too many replies were lost.
    async fn back_off(
        &mut self,
        resends: &mut Resends,
        failure: CreateFailure,
        error: Error,
    ) -> Result<(), Error> {
        let is_reply_lost = failure == CreateFailure::ReplyLost;
        // Each further attempt would probably break the connection for all users of the session.
        if is_reply_lost && self.breaks_connection {
            return Err(error);
        }

        self.was_resent = true;
        let result = resends.pause(&self.client, error).await;
        if result.is_err() && is_reply_lost {
            self.breaks_connection = true;
        }
        result
    }

    /// Tells the sweeper of the newest create request, which may still be executed. A claim then
    /// gets a new mark, and any other node is deleted only after this handle has given up its path.
    fn sweep_late_request(&mut self, data: &[u8]) {
        OrphanNode::late(&self.client, &self.path)
            .with_data(self.node_data(data))
            .with_cleanup_op(self.undo.clone())
            .sweep();

        if let PathSharing::Marked(mark) = &mut self.sharing {
            *mark = self.client.guid();
        }
    }

    /// Returns the data for the node: the mark of a claim, or else the caller's `data`.
    fn node_data<'a>(&'a self, data: &'a [u8]) -> &'a [u8] {
        self.sharing.mark().map_or(data, str::as_bytes)
    }

    /// Returns whether the newest call has sent its create request more than once. Then a read that
    /// has followed the first request may show the state before the creation.
    pub(crate) fn was_resent(&self) -> bool {
        self.was_resent
    }

    /// Returns whether only a read has shown the node of the newest successful call. At a shared
    /// path, another handle of this session may have created that node.
    pub(crate) fn was_found(&self) -> bool {
        self.was_found
    }

    /// Sends the create request, and returns the state of the node after it. `zxid_before` is the
    /// id of a transaction from before the request.
    async fn create(&self, data: &[u8], others: &[Op], zxid_before: Zxid) -> Result<State, Error> {
        let data = self.node_data(data);
        if others.is_empty() {
            let created = self.client.create(&self.path, data, CreateMode::Ephemeral).await?;
            return Ok(State::Created(created.stat.czxid));
        }

        let create = Op::create(&self.path, data, CreateMode::Ephemeral);
        let results = self.client.multi(once(create).chain(others.iter().cloned())).await?;
        match results.first() {
            Some(OpResult::Created(created)) => Ok(State::Created(created.stat.czxid)),
            // The transaction has succeeded, but its reply does not tell the `czxid`.
            _ => Ok(State::Unknown(zxid_before)),
        }
    }

    /// Finds out whether a create request without a reply was executed. If it was, the `czxid` of
    /// the node is higher than `zxid_before`.
    async fn find(&self, zxid_before: Zxid) -> Result<Found, Error> {
        let client = &self.client;
        let path = self.path.as_str();
        if let PathSharing::Marked(mark) = &self.sharing {
            return find_marked(client, path, mark).await;
        }

        let Some(stat) = read_after_sync(client, path, || client.exists(path)).await? else {
            return Ok(Found::Nothing);
        };
        let is_ours = stat.czxid > zxid_before && stat.ephemeral_owner == client.session_id();
        Ok(if is_ours { Found::Ours(stat.czxid) } else { Found::Foreign })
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
        Ok(matches!(found, Found::Ours(czxid) if self.state.matches(czxid)))
    }

    /// Moves the node to a new handle. This handle must not be used after that.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Self::new(&self.client, String::new());
        mem::replace(self, empty)
    }

    /// Prepares the handle for a task that no value of the application owns.
    pub(crate) fn into_background(mut self) -> Self {
        self.client = self.client.for_background();
        self
    }

    /// Makes the handle own a node that this session has created before.
    pub(crate) fn adopt(&mut self, czxid: Zxid) {
        self.take_ownership();
        self.state = State::Created(czxid);
    }

    /// Makes the handle forget its node, because another request has deleted the node.
    pub(crate) fn forget(&mut self) {
        self.state = State::Absent;
    }
}

/// Reads the node of a claim after all earlier requests were executed, and returns which client
/// owns it. `mark` is the data of this handle's own node.
async fn find_marked(client: &Client, path: &str, mark: &str) -> Result<Found, Error> {
    match read_after_sync(client, path, || client.get_data(path)).await {
        Ok((data, stat)) if data == mark && stat.ephemeral_owner == client.session_id() => {
            Ok(Found::Ours(stat.czxid))
        }
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(Found::Nothing),
        Ok(_) => Ok(Found::Foreign),
        // A node that cannot be read belongs to another client.
        Err(error) if is_unreadable(&error) => Ok(Found::Foreign),
        Err(error) => Err(error),
    }
}

/// Returns whether the error of a transaction is about the node itself, which is its first
/// operation.
fn is_about_node(error: &Error) -> bool {
    error.op_index().unwrap_or(0) == 0
}

impl CreateFailure {
    fn classify(error: &Error) -> Self {
        if Resends::needs_check(error) {
            Self::ReplyLost
        } else if error.kind() == ErrorKind::NodeExists && is_about_node(error) {
            Self::PathTaken
        } else if error.outcome() == Outcome::Unknown {
            Self::OutcomeUnknown
        } else {
            Self::NotExecuted
        }
    }
}

impl PathSharing {
    fn mark(&self) -> Option<&str> {
        match self {
            Self::Marked(mark) => Some(mark),
            Self::Unique | Self::OtherSessions => None,
        }
    }
}

impl State {
    /// Returns whether the node with this `czxid` can be the node that this handle has created.
    fn matches(self, czxid: Zxid) -> bool {
        match self {
            Self::Absent => false,
            Self::Unknown(zxid_before) => czxid > zxid_before,
            Self::Created(ours) => czxid == ours,
        }
    }
}

impl Drop for OwnedNode {
    fn drop(&mut self) {
        self.abandon();
    }
}

//! Nodes with a GUID in their name: the client finds them after a lost reply, and deletes them when
//! the caller has dropped the future.

use std::mem;

use super::ephemeral_budget::Reservation;
use super::guid;
use super::late::SendMark;
use super::resends::Resends;
use super::sweeper::OrphanNode;
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, Outcome};
use crate::ops::Created;
use crate::proto::{Stat, Zxid};
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// # Helpers for recipes
impl Client {
    /// Creates a node with a GUID in front of its name, `<parent>/_c_<uuid>-<name>`, so that
    /// exactly one node is created even if replies are lost. (Curator: `withProtection()`, with the
    /// same names.)
    ///
    /// If a reply is lost, the client looks for the node on the next connection. It finds a
    /// sequential node by the GUID among the children of the parent, and any other node by its
    /// path. The client accepts an ephemeral node only if the node belongs to this session, and a
    /// persistent node only if the node is newer than the call. If there is no such node, the
    /// client sends the request again, with a new GUID. If the client finds the node, the returned
    /// metadata shows the node's state at the time of this search.
    ///
    /// If the client has left a silent server, that server may still execute the
    /// [late request](crate::manual::sessions#late-requests). A background task deletes that second
    /// node within seconds. Use [`multi_proven`](Self::multi_proven) if no client may ever see it.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::CreateMode;
    ///
    /// let mode = CreateMode::EphemeralSequential;
    /// let place = client.create_protected("/queue/item-", "", mode).await?;
    /// println!("{}", place.path); // /queue/_c_<uuid>-item-0000000042
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create); `ConnectionLoss` only after 10 attempts. If the session ends in
    /// the meantime, the [`outcome`](Error::outcome) may be `Unknown`: a persistent node may
    /// remain.
    ///
    /// # Cancel safety
    /// If the future is dropped, or returns an error while the session still exists, a background
    /// task finds out whether the node was created, and deletes it.
    pub async fn create_protected(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
    ) -> Result<Created, Error> {
        // A slash at the end is valid in every mode, because the GUID comes after it.
        path::validate_sequential(path)
            .map_err(|invalid| Error::invalid_path("create", invalid))?;
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let mut resends = Resends::new();
        loop {
            let prefix = format!("{parent}/{}", self.protected_name(name));
            let node = Node::new(self, prefix, mode, self.last_zxid());
            let state = State::Creating(self.create(&node.prefix, data.as_ref(), mode));
            match (Protected { node, state }).created().await? {
                Ok(created) => return Ok(created),
                Err(error) => resends.pause(self, error).await?,
            }
        }
    }

    /// Looks for a node when the reply to its `create` was lost, and returns the node if the
    /// `create` was executed. `path` and `mode` are the arguments of that `create`. The name in
    /// `path` must come from [`protected_name`](Self::protected_name), so that only this session
    /// knows it. `seen` is the value that [`last_zxid`](Self::last_zxid) returned before the
    /// `create` was sent.
    ///
    /// This method is for recipes that queue other requests together with the `create`. Programs
    /// that call [`create_protected`](Self::create_protected) do not need it, because that method
    /// searches by itself.
    ///
    /// This method returns an ephemeral node only if the node belongs to this session, and a
    /// persistent node only if the node is newer than `seen`. If there is no such node, it returns
    /// `None`. In this case, the `create` cannot take effect later. If it can, because the client has
    /// left a silent server in the last five minutes, the method returns an error instead.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{CreateMode, Op, Outcome, Version};
    ///
    /// let path = format!("/queue/{}", client.protected_name("item"));
    /// let (mode, seen) = (CreateMode::Ephemeral, client.last_zxid());
    /// let ops = [Op::check("/queue/open", Version::ANY), Op::create(&path, "", mode)];
    /// match client.multi(ops).await {
    ///     Err(error) if error.outcome() == Outcome::Unknown => {
    ///         println!("created: {}", client.find_protected(&path, mode, seen).await?.is_some());
    ///     }
    ///     answered => drop(answered?),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// A server's refusal, or the end of the session. `ConnectionLoss` with the outcome `Unknown` if
    /// the node is missing, but a [late request](crate::manual::sessions#late-requests) may create it.
    ///
    /// # Cancel safety
    /// Cancel safe: it only reads.
    pub async fn find_protected(
        &self,
        path: &str,
        mode: CreateMode,
        seen: Zxid,
    ) -> Result<Option<Created>, Error> {
        let found = Node::new(self, path.to_owned(), mode, seen).find().await?;
        if found.is_none() && SendMark::of_recent_writes(self).may_be_late(self) {
            let lost = Error::new(ErrorKind::ConnectionLoss, "create", Outcome::Unknown);
            return Err(lost.with_path(Some(path)));
        }
        Ok(found)
    }

    /// Returns a unique name in Curator's form: `_c_<uuid>-<name>`. Do not use this name as a
    /// secret, because it can be computed from the seed of the client; see
    /// [`random`](Self::random).
    ///
    /// ```no_run
    /// # fn example(client: znode::Client) {
    /// assert!(client.protected_name("lock-").starts_with("_c_"));
    /// assert_ne!(client.protected_name("lock-"), client.protected_name("lock-"));
    /// # }
    /// ```
    pub fn protected_name(&self, name: &str) -> String {
        format!("{}{name}", guid::protected(self))
    }
}

/// A node with a GUID in its name that is being created. If this value is dropped before the caller
/// has got the node, a background task finds the node and deletes it.
#[derive(Debug)]
struct Protected {
    node: Node,
    state: State,
}

#[derive(Debug, Clone)]
struct Node {
    client: Client,
    /// The newest transaction that the session had seen when the call began. An older node was not
    /// created by this call.
    seen: Zxid,
    /// The path of the node, without the number if it is sequential.
    prefix: String,
    mode: CreateMode,
    mark: SendMark,
}

#[derive(Debug)]
enum State {
    /// No node exists, or the caller has got it.
    Absent,
    /// The create was sent, and its answer is awaited.
    Creating(Reply<Created>),
    /// The create got no answer, so the node may exist or not.
    Unknown,
}

impl Protected {
    /// Waits for the result of the create. The inner error means that the node was not created.
    async fn created(mut self) -> Result<Result<Created, Error>, Error> {
        let State::Creating(reply) = &mut self.state else {
            unreachable!("it is asked right after the create");
        };
        let created = reply.await;
        let is_unknown = created.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown);
        self.state = if is_unknown { State::Unknown } else { State::Absent };
        if !created.as_ref().is_err_and(Resends::needs_check) {
            return Ok(created);
        }
        let found = self.node.find_or_sweep().await;
        let found = found.map_err(|error| error.unproven("create", &self.node.prefix))?;
        self.state = State::Absent;
        Ok(found.map_or(created, Ok))
    }
}

impl Drop for Protected {
    fn drop(&mut self) {
        let state = mem::replace(&mut self.state, State::Absent);
        if matches!(state, State::Absent) || self.node.client.state().is_terminal() {
            return;
        }
        let client = self.node.client.for_background().without_deadline();
        let node = Node { client, ..self.node.clone() };
        drop(self.node.client.runtime().spawn(node.remove(state)));
    }
}

impl Node {
    fn new(client: &Client, prefix: String, mode: CreateMode, seen: Zxid) -> Self {
        Self { client: client.clone(), seen, prefix, mode, mark: SendMark::new(client) }
    }

    /// Finds the node as [`find`](Self::find) does. If it is missing but may be created late, leaves
    /// it to the sweeper.
    async fn find_or_sweep(&self) -> Result<Option<Created>, Error> {
        let found = self.find().await?;
        if found.is_none() && self.mark.may_be_late(&self.client) {
            self.sweep(OrphanNode::late);
        }
        Ok(found)
    }

    fn sweep(&self, leftover: fn(&Client, &str, Reservation) -> OrphanNode) {
        let node = leftover(&self.client, &self.prefix, Reservation::default());
        let node = if self.mode.is_sequential() { node.sequential() } else { node };
        if self.mode.is_ephemeral() { node } else { node.persistent(self.seen) }.sweep();
    }

    /// Finds the node if a create without an answer was executed. The `sync` lets the requests come
    /// first that the lost connection has carried to the leader.
    ///
    /// Two clients with the same seed generate equal GUIDs, and the node of an ending session may
    /// have the same GUID (CURATOR-498, CURATOR-604). So an ephemeral node counts only if this
    /// session owns it.
    async fn find(&self) -> Result<Option<Created>, Error> {
        let client = &self.client;
        if !self.mode.is_sequential() {
            let stat = client.synced(&self.prefix).await?;
            let path = self.prefix.clone();
            return Ok(stat.filter(|s| self.is_ours(s)).map(|stat| Created { path, stat }));
        }
        let parent = path::parent(&self.prefix).unwrap_or("/");
        let listed = client.retry_idempotent(|| {
            let (sync, children) = (client.sync(parent), client.get_children(parent));
            async move {
                sync.await?;
                children.await
            }
        });
        let names = match listed.await {
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
            listed => listed?,
        };
        let ours = path::name(&self.prefix);
        for name in names.iter().filter(|name| name.starts_with(ours)) {
            let path = path::join(parent, name);
            let stat = client.retry_idempotent(|| client.exists(&path)).await?;
            if let Some(stat) = stat.filter(|stat| self.is_ours(stat)) {
                return Ok(Some(Created { path, stat }));
            }
        }
        Ok(None)
    }

    fn is_ours(&self, stat: &Stat) -> bool {
        if self.mode.is_ephemeral() {
            stat.ephemeral_owner == self.client.session_id()
        } else {
            stat.czxid > self.seen
        }
    }

    /// Deletes the node, if it was created.
    async fn remove(self, state: State) {
        let found = match state {
            State::Absent => return,
            State::Creating(reply) => match reply.await {
                Ok(created) => Ok(Some(created)),
                Err(error) if error.outcome() == Outcome::Unknown => self.find_or_sweep().await,
                Err(_) => return,
            },
            State::Unknown => self.find_or_sweep().await,
        };
        let deleted = match found {
            Ok(Some(Created { path, .. })) => self.client.delete_guaranteed(&path).await,
            found => found.map(drop),
        };
        if deleted.is_err_and(|error| error.kind() != ErrorKind::NoNode) {
            self.sweep(OrphanNode::refused);
        }
    }
}

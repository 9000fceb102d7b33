//! Nodes with a GUID in their name: the client finds them after a lost reply, and deletes them when
//! the caller has dropped the future.

use std::mem;

use super::after_sync::{list_sequential, read_after_sync};
use super::guid::protected_name;
use super::late::SendMark;
use super::resends::Resends;
use super::sweeper::OrphanNode;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind, Outcome};
use crate::io::rt::budget::yield_on_error;
use crate::ops::Created;
use crate::proto::{Stat, Zxid};
use crate::types::create_mode::CreateMode;
use crate::types::path;

/// # Protected nodes
impl Client {
    /// Creates a node with a GUID in front of its name, `<parent>/_c_<uuid>-<name>`, so that the
    /// client can find the node if the reply is lost. (Curator: `withProtection()`, with the same
    /// names.)
    ///
    /// If a reply is lost, the client looks for the node on the next connection. It finds a
    /// sequential node by the GUID among the children of the parent, and any other node by its
    /// path. The client accepts an ephemeral node only if the node belongs to this session, and a
    /// persistent node only if the node is newer than the call. If there is no such node, the
    /// client sends the request again, with a new GUID. If the client finds the node, the returned
    /// metadata shows the node's state at the time of this search.
    ///
    /// So if another client deletes the node before that search, it is created a second time. For a
    /// node that others consume, such as an item of a queue, use
    /// [`multi_proven`](Self::multi_proven).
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
    /// let worker = client.create_protected("/workers/worker-", "10.0.0.7", mode).await?;
    /// println!("{}", worker.path); // /workers/_c_<uuid>-worker-0000000042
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
    #[doc(alias = "withProtection")]
    pub async fn create_protected(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
    ) -> Result<Created, Error> {
        // A slash at the end is valid in every mode, because the GUID comes after it.
        yield_on_error(path::validate_sequential(path))
            .await
            .map_err(|invalid| Error::invalid_path("create", invalid))?;

        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        let mut resends = Resends::new();

        loop {
            let prefix = format!("{parent}/{}", protected_name(self, name));
            let node = ProtectedNode::new(self, prefix, mode);
            let state = State::Creating(self.create(&node.prefix, data.as_ref(), mode));
            let pending = PendingCreate { node, state };

            match pending.finish().await? {
                Ok(created) => return Ok(created),
                Err(error) => resends.pause(self, error).await?,
            }
        }
    }
}

/// A node with a GUID in its name that is being created. If this value is dropped before the caller
/// has got the node, a background task finds the node and deletes it.
#[derive(Debug)]
struct PendingCreate {
    node: ProtectedNode,
    state: State,
}

/// What the client needs to find the node of a create whose reply was lost.
#[derive(Debug, Clone)]
struct ProtectedNode {
    client: Client,
    /// The newest transaction that the session had seen before the create. An older node was not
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
    /// The create is in flight.
    Creating(Reply<Created>),
    /// The create got no reply, so the node may exist or not.
    Unknown,
}

impl PendingCreate {
    /// Waits for the result of the create, and looks for the node if the reply was lost. The inner
    /// error is that of the create, which the caller may retry. The outer error means that the
    /// search has failed.
    async fn finish(mut self) -> Result<Result<Created, Error>, Error> {
        let State::Creating(reply) = &mut self.state else {
            unreachable!("it is asked right after the create");
        };
        let result = reply.await;

        // If the outcome stays unknown, `drop` has to look for the node and delete it.
        let is_unknown = result.as_ref().is_err_and(|error| error.outcome() == Outcome::Unknown);
        self.state = if is_unknown { State::Unknown } else { State::Absent };
        if !result.as_ref().is_err_and(Resends::needs_check) {
            return Ok(result);
        }

        let search = self.node.find().await;
        // After a failure, `drop` searches again, without the caller's deadline.
        if search.is_ok() {
            self.node.sweep_if_unseen(&search);
        }
        let found = search.map_err(|error| error.unproven("create", &self.node.prefix))?;
        self.state = State::Absent;
        match found {
            Some(created) => Ok(Ok(created)),
            None => Ok(result),
        }
    }
}

impl Drop for PendingCreate {
    fn drop(&mut self) {
        let state = mem::replace(&mut self.state, State::Absent);
        if matches!(state, State::Absent) || self.node.client.state().is_terminal() {
            return;
        }

        let client = self.node.client.for_background().without_deadline();
        let node = ProtectedNode { client, ..self.node.clone() };
        self.node.client.runtime().spawn_cleanup(node.remove(state));
    }
}

impl ProtectedNode {
    fn new(client: &Client, prefix: String, mode: CreateMode) -> Self {
        let seen = client.last_zxid();
        Self { client: client.clone(), seen, prefix, mode, mark: SendMark::new(client) }
    }

    /// Leaves the node to the sweeper if `search` has not shown it, but it may exist now or later.
    fn sweep_if_unseen(&self, search: &Result<Option<Created>, Error>) {
        if !matches!(search, Ok(Some(_)))
            && let Some(orphan) =
                OrphanNode::after_search(&self.client, &self.prefix, self.mark, search)
        {
            self.sweep(orphan);
        }
    }

    /// Tells the sweeper how to recognize the node, and hands it over.
    fn sweep(&self, mut orphan: OrphanNode) {
        if self.mode.is_sequential() {
            orphan = orphan.sequential();
        }
        if !self.mode.is_ephemeral() {
            orphan = orphan.persistent(self.seen);
        }
        orphan.sweep();
    }

    /// Finds the node if a create without a reply was executed. The `sync` orders the search after
    /// the requests that the lost connection has carried to the leader.
    ///
    /// Two clients with the same seed generate equal GUIDs, and the node of an ending session may
    /// have the same GUID (CURATOR-498, CURATOR-604). So an ephemeral node counts only if this
    /// session owns it.
    async fn find(&self) -> Result<Option<Created>, Error> {
        let client = &self.client;
        let prefix = self.prefix.as_str();
        if !self.mode.is_sequential() {
            let stat = read_after_sync(client, prefix, || client.exists(prefix)).await?;
            let ours = stat.filter(|stat| self.is_ours(stat));
            return Ok(ours.map(|stat| Created { path: prefix.to_owned(), stat }));
        }

        for path in list_sequential(client, prefix).await? {
            let stat = client.retry_idempotent(|| client.exists(&path)).await?;
            if let Some(stat) = stat
                && self.is_ours(&stat)
            {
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
                Err(error) if error.outcome() == Outcome::Unknown => self.find().await,
                Err(_) => return,
            },
            State::Unknown => self.find().await,
        };

        self.sweep_if_unseen(&found);
        if let Ok(Some(Created { path, .. })) = found
            && let Err(error) = self.client.delete_guaranteed(&path).await
            && error.kind() != ErrorKind::NoNode
        {
            self.sweep(OrphanNode::refused(&self.client, &self.prefix));
        }
    }
}

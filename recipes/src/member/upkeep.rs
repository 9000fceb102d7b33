//! The task that maintains a node, in one session after the other.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::oneshot;
use znode::{Client, ErrorKind, Parents, SessionId};

use super::maintain::Maintainer;
use super::node_state::NodeState;
use super::node_status::NodeStatus;
use super::path_use::Handle;
use super::removal::Removal;
use crate::error::RecipeError;
use crate::support::interruption::Refusals;
use crate::support::sessions::{SessionError, Sessions};

/// The number of sessions that are remembered as possible owners of the node. An older session has
/// expired long ago, even if the supervisor could not close it.
const SESSION_IDS_MAX: usize = 8;

/// How a maintained node is created, in every session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NodeSpec {
    pub(super) lifetime: Lifetime,
    /// The kind of node that is created for a missing parent.
    pub(super) parents: Parents,
    /// Whether the data must not be compressed, because some of its readers cannot decompress it.
    is_uncompressed: bool,
    /// Whether the node is part of another recipe, which logs its failure and may retry.
    is_logged_by_owner: bool,
}

/// How long a maintained node exists after its owner has stopped maintaining it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// Until its session ends.
    Ephemeral,
    /// Until it is deleted.
    Persistent,
    /// Until no client has maintained it for this time.
    Ttl(Duration),
}

impl NodeSpec {
    pub(crate) const EPHEMERAL: Self = Self::new(Lifetime::Ephemeral);
    pub(crate) const PERSISTENT: Self =
        Self::new(Lifetime::Persistent).with_parents(Parents::Persistent);

    pub(super) const fn with_ttl(ttl: Duration) -> Self {
        Self::new(Lifetime::Ttl(ttl))
    }

    const fn new(lifetime: Lifetime) -> Self {
        Self {
            lifetime,
            parents: Parents::Container,
            is_uncompressed: false,
            is_logged_by_owner: false,
        }
    }

    /// Returns the same spec, but the node's data is never compressed.
    pub(crate) const fn plain(self) -> Self {
        Self { is_uncompressed: true, ..self }
    }

    /// Returns the same spec, but the failure of the node is left to its owner to log.
    pub(crate) const fn logged_by_owner(self) -> Self {
        Self { is_logged_by_owner: true, ..self }
    }

    /// Returns the same spec, but missing parents are created as nodes of the kind `parents`.
    pub(super) const fn with_parents(self, parents: Parents) -> Self {
        Self { parents, ..self }
    }

    /// Returns the client that writes the node in the session of `client`.
    fn writing_client(self, client: &Client) -> Client {
        let client = client.without_deadline();
        if self.is_uncompressed { client.without_compression() } else { client }
    }
}

/// Maintains a node. With a supervisor, the maintenance continues in each new session.
#[derive(Debug)]
pub(super) struct Upkeep {
    sessions: Sessions,
    /// The most recent sessions in which the node was maintained.
    session_ids: Vec<SessionId>,
    path: Arc<str>,
    spec: NodeSpec,
    handle: Handle,
    /// The errors since the node was last maintained successfully.
    refusals: Refusals<RecipeError>,
    /// Reports the end of the maintenance, even if the task has never run.
    _end_on_drop: EndOnDrop,
}

impl Upkeep {
    pub(super) fn new(sessions: Sessions, path: &Arc<str>, spec: NodeSpec, handle: Handle) -> Self {
        let status = Arc::clone(&handle.status);
        Self {
            sessions,
            session_ids: Vec::new(),
            path: Arc::clone(path),
            spec,
            handle,
            refusals: Refusals::new(),
            _end_on_drop: EndOnDrop { status, path: Arc::clone(path) },
        }
    }

    /// Maintains the node until the handle requests its removal, or until the maintenance fails.
    ///
    /// # Errors
    /// As [`PathUse::begin`](super::path_use::PathUse::begin).
    pub(super) fn run(
        self,
        remove_rx: oneshot::Receiver<()>,
    ) -> Result<impl Future<Output = Result<(), RecipeError>>, RecipeError> {
        // This comes before the first poll, because the caller may drop a previous handle at once.
        // That one then leaves its node to this one.
        let maintainer = self.maintainer(self.sessions.client())?;
        Ok(self.run_sessions(maintainer, remove_rx))
    }

    async fn run_sessions(
        mut self,
        mut maintainer: Maintainer,
        remove_rx: oneshot::Receiver<()>,
    ) -> Result<(), RecipeError> {
        // An error means that the handle was dropped, which also aborts this task.
        let mut removal_requested = remove_rx.fuse();

        tokio::select! {
            biased;
            () = self.sessions.until_opened() => {}
            Ok(()) = &mut removal_requested => {
                // Without a session, there is no ephemeral node to delete.
                if self.spec.lifetime == Lifetime::Ephemeral {
                    return Ok(());
                }
                // An earlier run of the application may have created the node.
                return self.remove(maintainer).await;
            }
        }

        // Each iteration is one session.
        loop {
            self.remember_session_id();

            let result = tokio::select! {
                biased;
                Ok(()) = &mut removal_requested => return self.remove(maintainer).await,
                result = self.maintain_in_session(&mut maintainer) => result,
            };
            if let Err(error) = result {
                // First, so that a handle that replaces this one does not count it.
                drop(maintainer);
                return Err(self.fail(error));
            }

            maintainer.move_on();
            maintainer =
                self.maintainer(self.sessions.client()).map_err(|error| self.fail(error))?;
        }
    }

    /// Reports the error that ends the maintenance, and returns it.
    fn fail(&self, error: RecipeError) -> RecipeError {
        self.log_failure(&error);
        self.handle.status.report(NodeState::Failed(error.clone()));
        error
    }

    /// Remembers the current session as a possible owner of the node.
    fn remember_session_id(&mut self) {
        if self.session_ids.len() == SESSION_IDS_MAX {
            self.session_ids.remove(0);
        }

        let session_id = self.sessions.client().session_id();
        // `NONE` is the owner of all nodes that are not ephemeral.
        if session_id != SessionId::NONE {
            self.session_ids.push(session_id);
        }
    }

    /// Returns a maintainer for the node in the session of `client`.
    fn maintainer(&self, client: &Client) -> Result<Maintainer, RecipeError> {
        Maintainer::new(self.spec.writing_client(client), &self.path, self.spec, &self.handle)
    }

    /// Maintains the node in the current session. Returns when there is a new session.
    ///
    /// # Errors
    /// The error that has ended the maintenance.
    async fn maintain_in_session(
        &mut self,
        maintainer: &mut Maintainer,
    ) -> Result<(), RecipeError> {
        loop {
            let request_number = self.handle.status.requested().number;
            let error = maintainer.run().await;
            if !self.sessions.is_supervised() || error.lacks_acl() || self.sessions.is_final(&error)
            {
                return Err(error);
            }

            self.report_interruption(&error);
            if error.is_session_over() {
                self.sessions.next_after(error).await?;
                let generation = self.sessions.generation();
                self.handle.status.report(NodeState::Resumed { generation });
                return Ok(());
            }

            // The maintainer returns this error only after several writes have each broken the
            // connection. The server may be refusing the data in this way.
            if error.is_caused_by(ErrorKind::ConnectionLoss) {
                self.refusals.mark_disruptive();
            }
            tokio::select! {
                biased;
                () = self.refusals.back_off(self.sessions.client()) => {}
                // The server may accept other data.
                () = self.handle.status.until_newer_request(request_number) => {}
            }
        }
    }

    /// Reports why the node is not maintained for now. Each kind of error is reported once, until
    /// the node is maintained again.
    fn report_interruption(&mut self, error: &RecipeError) {
        // Any other state means that the previous interruption is over.
        if !matches!(self.handle.status.state(), NodeState::Interrupted { .. }) {
            self.refusals = Refusals::new();
        }
        if !self.refusals.record(error) {
            return;
        }

        // The client logs the end of the session.
        if !error.is_session_over() {
            tracing::warn!(
                session_id = %self.sessions.client().session_id(),
                path = &*self.path,
                %error,
                "cannot create or update this client's node; retrying"
            );
        }
        self.handle.status.report(NodeState::Interrupted { error: error.clone() });
    }

    /// Logs why the node is not maintained any more, because an application may never ask for the
    /// state of its node. If the session has ended, the client has already logged that.
    fn log_failure(&self, error: &RecipeError) {
        if !error.is_session_over() && !self.spec.is_logged_by_owner {
            tracing::warn!(
                session_id = %self.sessions.client().session_id(),
                path = &*self.path,
                %error,
                "cannot create or update this client's node; not retrying, because the node does \
                 not belong to a znode::Supervisor, or has no usable ACL"
            );
        }
    }

    /// Deletes the node. If the session ends before that, continues in the next session.
    async fn remove(&self, maintainer: Maintainer) -> Result<(), RecipeError> {
        let removal = &Removal::new(&self.session_ids);
        let remove_in_next_session = |client| async move {
            match self.maintainer(&client) {
                Ok(maintainer) => maintainer.remove(removal).await,
                // Another handle has the path in that session, so the node is left to it.
                Err(_) => Ok(()),
            }
        };
        self.sessions
            .clone()
            .delete_in_time(maintainer.remove(removal), remove_in_next_session)
            .await
            .map_err(|error| match self.spec.lifetime {
                Lifetime::Ephemeral => RecipeError::client(&self.path, error),
                Lifetime::Persistent | Lifetime::Ttl(_) => {
                    RecipeError::of_change(&self.path, error)
                }
            })
    }
}

/// Reports that the node is not maintained any more, when this value is dropped.
#[derive(Debug)]
struct EndOnDrop {
    status: Arc<NodeStatus>,
    path: Arc<str>,
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.status.end(&self.path);
    }
}

//! `Coordinator`: proposes transactions, lists them, and recovers them after a crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{TryFutureExt, join_all, try_join};
use znode::__private::{
    ANCHOR, ClientInternals, LOST_REPLIES_MAX, RetryBackoff, ensure_parent, read_after_sync,
    with_container_mode, yield_on_error,
};
use znode::{Client, CreateMode, Error, ErrorKind, Op, Outcome, Parents, Version};

use super::archive::Archive;
use super::archive_layout::ARCHIVE_NAME;
use super::archive_parents::MissingParents;
use super::coordinator_node::CoordinatorNode;
use super::decision::TransactionRole;
use super::limits::check_limits;
use super::participant_io::{ParticipantIo, decode_record, read_node, send_multi, sync};
use super::proposal::Proposal;
use super::record::{Header, Record, decode_vote, encode_vote};
use super::retention;
use super::state::Transaction;
use crate::error::RecipeError;
use crate::member::child;
use crate::support::per_session::SessionState;
use crate::support::retry::{empty_if_no_node, is_unreadable, races};

/// The default timeout for a decision.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The default time for which a decision is kept.
const DEFAULT_RETENTION: Duration = Duration::from_hours(1);

/// A two-phase commit in one session.
#[derive(Debug, Clone)]
pub(super) struct Coordinator {
    client: Client,
    path: Arc<str>,
    pub(super) timeout: Duration,
    pub(super) retention: Duration,
}

impl Coordinator {
    pub(super) fn new(client: &Client, path: Arc<str>) -> Self {
        // Without compression, so that clients with and without compression can read each other's
        // data.
        let client = client.without_deadline().without_compression();
        Self { client, path, timeout: DEFAULT_TIMEOUT, retention: DEFAULT_RETENTION }
    }

    pub(super) async fn propose<N: Into<String>>(
        &self,
        id: &str,
        participants: impl IntoIterator<Item = N>,
        payload: impl AsRef<[u8]>,
    ) -> Result<Proposal, RecipeError> {
        let path = self.transaction_path(id)?;
        let participants = participants.into_iter().map(Into::into).collect();
        let header = Header {
            guid: self.client.guid(),
            timeout: self.timeout,
            participants,
            payload: payload.as_ref().to_vec(),
        };
        let full_path_len = self.client.chroot().as_str().len() + path.len();
        check_limits(full_path_len, &path, &header)?;

        let record = Record { header, decision: None };
        let coordinator = CoordinatorNode::new(&self.client, &path);
        self.create(&path, &record, &coordinator).await?;

        let has_marker = self.retention.as_millis() > 0;
        Ok(self.proposal(&path, record.header, coordinator, has_marker))
    }

    pub(super) async fn recover(&self, id: &str) -> Result<Option<Proposal>, RecipeError> {
        let path = self.transaction_path(id)?;
        if let Some(proposal) = self.join(&path).await? {
            return Ok(Some(proposal));
        }

        // A decision is in the archive before its transaction is deleted.
        let entry = self.archive().read(id).await?;
        Ok(entry.map(|entry| Proposal::archived(path, entry.decision)))
    }

    pub(super) async fn transactions(&self) -> Result<Vec<Transaction>, RecipeError> {
        yield_on_error(znode::path::validate(&self.path))
            .await
            .map_err(RecipeError::invalid_path)?;

        let list = || self.client.get_children(&self.path);
        let listed = match read_after_sync(&self.client, &self.path, list).await {
            // The application has allowed read-only servers, and so accepts their stale data.
            Err(error) if error.kind() == ErrorKind::NotReadOnly => {
                self.client.retry_idempotent(list).await
            }
            listed => listed,
        };
        let mut ids =
            empty_if_no_node(listed).map_err(|error| RecipeError::client(&self.path, error))?;
        ids.retain(|id| id != ANCHOR);
        ids.sort_unstable();

        let reads = join_all(ids.into_iter().map(|id| self.read_transaction(id))).await;
        let mut unfinished = Vec::new();
        for read in reads {
            match read {
                Ok(Some(transaction)) if !transaction.is_finished() => unfinished.push(transaction),
                // The transaction was deleted, or all participants have applied it. Then it is
                // finished, even if its node still exists.
                Ok(_) => {}
                Err(error) if is_fatal(&error) => return Err(error),
                Err(error) => tracing::warn!(
                    session_id = %self.client.session_id(),
                    path = error.path(),
                    %error,
                    "cannot read a two-phase-commit transaction; ignoring it"
                ),
            }
        }
        Ok(unfinished)
    }

    fn transaction_path(&self, id: &str) -> Result<String, RecipeError> {
        let path = child(&self.path, id)?;
        if id == ARCHIVE_NAME || id == ANCHOR {
            let message = format!("the name {id:?} is reserved; choose another id");
            return Err(RecipeError::invalid_argument(&self.path, message));
        }
        Ok(path)
    }

    fn archive(&self) -> Archive {
        Archive::new(&self.client, &self.path)
    }

    /// Becomes a coordinator of the transaction at `path`. Returns `None` if its node does not
    /// exist.
    async fn join(&self, path: &str) -> Result<Option<Proposal>, RecipeError> {
        // Read first: nothing must be created below a node that is not a transaction.
        if self.read_record(path).await?.is_none() {
            // The connected server may be behind and not have the transaction yet.
            sync(&self.client, path).await.map_err(|error| RecipeError::client(path, error))?;
            if self.read_record(path).await?.is_none() {
                return Ok(None);
            }
        }

        let mut coordinator = CoordinatorNode::with_unverified_parent(&self.client, path);
        match self.client.create_proven(coordinator.path(), "", CreateMode::Ephemeral).await {
            Ok(_) => {}
            // The transaction was deleted since it was read.
            Err(error) if error.kind() == ErrorKind::NoNode => {
                coordinator.mark_absent();
                return Ok(None);
            }
            Err(error) => return Err(RecipeError::client(path, error)),
        }

        // The transaction cannot be deleted while this client's node exists below it, so what is
        // read now stays valid.
        let children = self.client.retry_idempotent(|| self.client.get_children(path));
        let children = async { empty_if_no_node(children.await) };
        let children = children.map_err(|error| RecipeError::client(path, error));
        let (record, children) = try_join(self.read_record(path), children).await?;
        let Some((record, _)) = record else { return Ok(None) };
        coordinator.mark_parent_verified();

        // An older decision with this id must not outlast the transaction.
        let guid = &record.header.guid;
        self.archive().delete_older(znode::path::name(path), guid).await?;

        let marker = retention::marker_path(path, guid);
        let has_marker = children.iter().any(|name| name == znode::path::name(&marker));
        Ok(Some(self.proposal(path, record.header, coordinator, has_marker)))
    }

    /// Returns the handle for a transaction below which the coordinator's node exists.
    fn proposal(
        &self,
        path: &str,
        header: Header,
        coordinator: CoordinatorNode,
        has_marker: bool,
    ) -> Proposal {
        let own_node = coordinator.path().to_owned();
        let role = TransactionRole::Coordinator;
        let io = ParticipantIo::new(&self.client, path, Arc::new(header), role, own_node);
        Proposal::new(io, coordinator, has_marker.then(|| self.archive()))
    }

    /// Creates all nodes of a new transaction, exactly once even if replies are lost.
    async fn create(
        &self,
        path: &str,
        record: &Record,
        coordinator: &CoordinatorNode,
    ) -> Result<(), RecipeError> {
        let client = &self.client;
        let mut connection_losses = 0;
        let mut race_retries = races();
        let mut unsent_backoff = RetryBackoff::new(1);
        let mut missing = MissingParents::default();

        loop {
            // As a container, the node is deleted by the server when it is empty, even if all
            // clients that should have deleted it have failed.
            let result = with_container_mode(client, |mode| {
                let ops = self.create_ops(path, record, mode, coordinator, &missing);
                async move { send_multi(client, &ops).await }
            })
            .await;
            let Err(error) = result else { return Ok(()) };

            // The operation with the index 0 creates the transaction's own node.
            match (error.kind(), error.op_index()) {
                (ErrorKind::ConnectionLoss, _) if error.outcome() == Outcome::NotSent => {
                    unsent_backoff.wait(client, &error).await;
                }
                (ErrorKind::ConnectionLoss, _) => {
                    if was_created(path, coordinator).await? {
                        return Ok(());
                    }
                    connection_losses += 1;
                    // Do not retry if the lost request may be executed late: nothing would keep it
                    // from proposing the transaction a second time.
                    if connection_losses == LOST_REPLIES_MAX || coordinator.may_be_late() {
                        return Err(RecipeError::client(path, error));
                    }
                }
                // The parent is missing. If it is the root, the client's chroot does not exist, and
                // the user has to create it.
                (ErrorKind::NoNode, Some(0)) if &*self.path != "/" => {
                    race_retries.pause(client, RecipeError::client(path, error)).await?;
                    client
                        .retry_idempotent(|| ensure_parent(client, &self.path, Parents::Container))
                        .await
                        .map_err(|error| RecipeError::client(path, error))?;
                }
                (ErrorKind::NodeExists, Some(0)) => {
                    // `with_container_mode` may have repeated a request that had lost its reply.
                    if was_created(path, coordinator).await? {
                        return Ok(());
                    }
                    if let Err(error) = self.delete_finished(path).await {
                        coordinator.mark_absent();
                        return Err(error);
                    }
                    race_retries.pause(client, RecipeError::client(path, error)).await?;
                }
                // Of the other operations, only the check of the archive can fail in these ways.
                (ErrorKind::NoNode | ErrorKind::NodeExists, Some(1..)) => {
                    let prepared = self.prepare_archive(path, &error, &missing).await;
                    missing = prepared.inspect_err(|_| coordinator.mark_absent())?;
                    race_retries.pause(client, RecipeError::client(path, error)).await?;
                }
                _ => {
                    // If the outcome is unknown, the coordinator's node may need to be deleted.
                    if error.outcome() != Outcome::Unknown {
                        coordinator.mark_absent();
                    }
                    return Err(RecipeError::client(path, error));
                }
            }
        }
    }

    /// Returns the operations that create a transaction's node in this `mode`, and its children.
    fn create_ops(
        &self,
        path: &str,
        record: &Record,
        mode: CreateMode,
        coordinator: &CoordinatorNode,
        missing: &MissingParents,
    ) -> Vec<Op> {
        let header = &record.header;
        let mut ops = vec![Op::create(path, record.encode(), mode)];
        for name in &header.participants {
            let node = header.node_path(path, name);
            ops.push(Op::create(node, encode_vote(None), CreateMode::Persistent));
        }
        ops.push(Op::create(coordinator.path(), "", CreateMode::Ephemeral));
        ops.extend(retention::marker_op(path, &header.guid, self.retention));
        ops.extend(missing.create_ops(mode));
        ops.extend(self.archive().check_unused(znode::path::name(path)));
        ops
    }

    /// Returns the nodes that the next attempt has to create, after the check of the archive has
    /// failed. Deletes the id's entry if that has expired, and returns `Conflict` if it has not.
    async fn prepare_archive(
        &self,
        path: &str,
        failure: &Error,
        attempted: &MissingParents,
    ) -> Result<MissingParents, RecipeError> {
        let id = znode::path::name(path);
        // An attempt that creates the bucket cannot have found an entry in it.
        if failure.kind() == ErrorKind::NoNode || attempted.count() > 0 {
            return self.archive().missing_parents(id).await;
        }
        if self.archive().free(id).await? {
            return Ok(MissingParents::default());
        }

        let message = "a transaction with this id is already decided; `recover` returns its \
                       decision, and a new attempt needs a new id";
        Err(RecipeError::conflict(path, message))
    }

    /// Deletes the node of a transaction that all participants have applied, if the coordinator
    /// crashed before it could delete the node. Returns `Conflict` if the node is still in use.
    async fn delete_finished(&self, path: &str) -> Result<(), RecipeError> {
        let Some((record, version)) = self.read_record(path).await? else { return Ok(()) };
        if record.decision.is_none() {
            return Err(already_exists_error(path));
        }

        match self.client.retry_idempotent(|| self.client.delete(path, version)).await {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotEmpty => Err(already_exists_error(path)),
            // Another client has deleted the node, and may have proposed a new transaction with
            // this id.
            Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::BadVersion) => {
                Ok(())
            }
            Err(error) => Err(RecipeError::client(path, error)),
        }
    }

    /// Reads the data of a transaction's node, and the version of the node. Returns `None` if the
    /// node does not exist.
    async fn read_record(&self, path: &str) -> Result<Option<(Record, Version)>, RecipeError> {
        let node = read_node(&self.client, path)
            .await
            .map_err(|error| RecipeError::client(path, error))?;
        let Some((data, stat)) = node else { return Ok(None) };

        let record = decode_record(path, &data, &stat)?;
        Ok(Some((record, stat.version)))
    }

    /// Reads the state of the transaction with this id. Returns `None` if the node does not exist.
    async fn read_transaction(&self, id: String) -> Result<Option<Transaction>, RecipeError> {
        let path = znode::path::join(&self.path, &id);
        let Some((record, _)) = self.read_record(&path).await? else { return Ok(None) };

        let header = &record.header;
        let nodes: Vec<_> =
            header.participants.iter().map(|name| header.node_path(&path, name)).collect();
        let reads = join_all(nodes.iter().map(|node| read_node(&self.client, node))).await;

        let mut votes = BTreeMap::new();
        for (name, read) in header.participants.iter().zip(reads) {
            let node = read.map_err(|error| RecipeError::client(&path, error))?;
            // A participant deletes its node when it has applied the decision.
            let Some((data, _)) = node else { continue };
            let Some(vote) = decode_vote(&data) else {
                let message = format!(
                    "the node of participant {name:?} contains neither a yes nor a no vote"
                );
                return Err(RecipeError::foreign(&path, message));
            };
            votes.insert(name.clone(), vote);
        }
        Ok(Some(Transaction { id, record, votes }))
    }
}

impl SessionState for Coordinator {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.client
    }

    fn path(&self) -> &str {
        &self.path
    }

    fn in_session(&self, client: &Client) -> Self {
        Self {
            timeout: self.timeout,
            retention: self.retention,
            ..Self::new(client, Arc::clone(&self.path))
        }
    }
}

/// Returns whether a request whose reply was lost has created the transaction. The coordinator's
/// node proves that, because the same request creates it.
async fn was_created(path: &str, coordinator: &CoordinatorNode) -> Result<bool, RecipeError> {
    coordinator.exists().await.map_err(|error| RecipeError::client(path, error).but_unknown())
}

fn already_exists_error(path: &str) -> RecipeError {
    RecipeError::conflict(path, "a transaction with this id already exists")
}

/// Returns whether an error that occurred with one transaction affects all others, too. An
/// unreadable node does not: it may belong to another application.
fn is_fatal(error: &RecipeError) -> bool {
    error.client_error().is_some_and(|error| !is_unreadable(error))
}

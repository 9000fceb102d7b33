//! `Coordinator`: proposes transactions, lists them, and continues them after a crash.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use znode::{Client, CreateMode, Error, ErrorKind, Op, Outcome, Parents, Version};

use super::coordinator_node::CoordinatorNode;
use super::decision::TransactionRole;
use super::limits::check;
use super::participant_io::{LOSSES_MAX, ParticipantIo, commit, decode, found, sync};
use super::proposal::Proposal;
use super::record::{Header, Record, decode_vote, encode_vote};
use super::retention;
use super::state::Transaction;
use crate::error::RecipeError;
use crate::member::child;
use crate::support::per_session::SessionState;
use crate::support::retry::{Pauses, is_unreadable, races};

/// The default timeout for a decision.
const PATIENCE: Duration = Duration::from_secs(30);
/// The default time for which a decision is kept that no coordinator has seen.
const RETENTION: Duration = Duration::from_secs(60 * 60);

/// A two-phase commit in one session.
#[derive(Debug, Clone)]
pub(super) struct Coordinator {
    client: Client,
    path: Arc<str>,
    pub(super) patience: Duration,
    pub(super) retention: Duration,
}

impl Coordinator {
    pub(super) fn new(client: &Client, path: Arc<str>) -> Self {
        // Without compression, so that clients with and without compression can read each other's
        // data.
        let client = client.without_deadline().without_compression();
        Self { client, path, patience: PATIENCE, retention: RETENTION }
    }

    pub(super) async fn propose<N: Into<String>>(
        &self,
        id: &str,
        participants: impl IntoIterator<Item = N>,
        payload: impl AsRef<[u8]>,
    ) -> Result<Proposal, RecipeError> {
        let path = child(&self.path, id)?;
        let participants = participants.into_iter().map(Into::into).collect();
        let header = Header {
            guid: self.client.guid(),
            patience: self.patience,
            participants,
            payload: payload.as_ref().to_vec(),
        };
        check(self.client.chroot().as_str().len() + path.len(), &path, &header)?;
        let nodes = header.participants.iter();
        let nodes: Vec<_> =
            nodes.map(|name| znode::path::join(&path, &header.node_of(name))).collect();
        let record = Record { header, decision: None };
        let coordinator = CoordinatorNode::new(&self.client, &path);
        let coordinator = coordinator.map_err(|error| RecipeError::client(&path, error))?;
        // As a container, the node is deleted by the server when it is empty, even if all clients
        // that should have deleted it have failed.
        let ops = |mode| {
            let mut ops = vec![Op::create(&path, record.encode(), mode)];
            let none = encode_vote(None);
            ops.extend(nodes.iter().map(|node| Op::create(node, none, CreateMode::Persistent)));
            ops.push(Op::create(coordinator.path(), "", CreateMode::Ephemeral));
            ops.extend(retention::mark(&path, &record.header.guid, self.retention));
            ops
        };
        self.make(&path, ops, &coordinator).await?;
        let own = coordinator.path().to_owned();
        let io = ParticipantIo::new(
            &self.client,
            &path,
            Arc::new(record.header),
            TransactionRole::Coordinator,
            own,
        );
        Ok(Proposal::new(io, coordinator))
    }

    pub(super) async fn recover(&self, id: &str) -> Result<Option<Proposal>, RecipeError> {
        let path = child(&self.path, id)?;
        let client = &self.client;
        let failed = |error| RecipeError::client(&path, error);
        // Read first: nothing must be created below a node that is not a transaction.
        if self.read(&path).await?.is_none() {
            // The connected server may be behind and not have the transaction yet.
            sync(client, &path).await.map_err(failed)?;
            if self.read(&path).await?.is_none() {
                return Ok(None);
            }
        }
        let mut coordinator = CoordinatorNode::unproven(client, &path).map_err(failed)?;
        match client.create_proven(coordinator.path(), "", CreateMode::Ephemeral).await {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NoNode => {
                coordinator.forget();
                return Ok(None);
            }
            Err(error) => return Err(failed(error)),
        }
        // The transaction cannot be deleted while this client's node exists below it, so what is
        // read now stays valid.
        let Some((record, _)) = self.read(&path).await? else { return Ok(None) };
        coordinator.prove();
        let (header, own) = (Arc::new(record.header), coordinator.path().to_owned());
        let io = ParticipantIo::new(client, &path, header, TransactionRole::Coordinator, own);
        Ok(Some(Proposal::new(io, coordinator)))
    }

    pub(super) async fn transactions(&self) -> Result<Vec<Transaction>, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        let failed = |error| RecipeError::client(&self.path, error);
        let listed = self.client.retry_idempotent(|| self.client.get_children(&self.path)).await;
        let mut ids = match listed {
            Err(error) if error.kind() == ErrorKind::NoNode => Vec::new(),
            listed => listed.map_err(failed)?,
        };
        ids.sort_unstable();
        let read = ids.into_iter().map(|id| self.transaction(id));
        let mut all = Vec::new();
        for transaction in join_all(read).await {
            match transaction {
                // A transaction that all participants have applied is finished, even if its node
                // still exists.
                Ok(found) => all.extend(found.filter(|it| !it.is_over())),
                Err(error) if is_fatal(&error) => return Err(error),
                Err(error) => tracing::warn!(
                    session_id = %self.client.session_id(),
                    path = error.path(),
                    %error,
                    "cannot read a two-phase-commit transaction; ignoring it"
                ),
            }
        }
        Ok(all)
    }

    async fn make(
        &self,
        path: &str,
        ops: impl Fn(CreateMode) -> Vec<Op>,
        coordinator: &CoordinatorNode,
    ) -> Result<(), RecipeError> {
        let client = &self.client;
        let failed = |error| RecipeError::client(path, error);
        let mut losses = 0;
        let (mut races, mut unsent) = (races(), Pauses::new());
        loop {
            let committed = client.with_container_mode(|mode| {
                let ops = ops(mode);
                async move { commit(client, &ops).await }
            });
            let Err(error) = committed.await else { return Ok(()) };
            match (error.kind(), error.op_index()) {
                (ErrorKind::ConnectionLoss, _) if error.outcome() == Outcome::NotSent => {
                    unsent.next(client).await;
                }
                (ErrorKind::ConnectionLoss, _) => {
                    let looked = coordinator.is_taken().await;
                    if looked.map_err(|error| failed(error).but_unknown())? {
                        return Ok(());
                    }
                    losses += 1;
                    // Nothing would keep a late request from proposing the transaction again.
                    if losses == LOSSES_MAX || coordinator.may_be_late() {
                        return Err(failed(error));
                    }
                }
                (ErrorKind::NoNode, Some(0)) if &*self.path != "/" => {
                    races.pause(client, failed(error)).await?;
                    let make = || client.ensure_path(&self.path, Parents::Container);
                    client.retry_idempotent(make).await.map_err(failed)?;
                }
                (ErrorKind::NodeExists, Some(0)) => {
                    // `with_container_mode` may have repeated a request that had lost its reply.
                    let looked = coordinator.is_taken().await;
                    if looked.map_err(|error| failed(error).but_unknown())? {
                        return Ok(());
                    }
                    if let Err(error) = self.clear(path).await {
                        coordinator.forget();
                        return Err(error);
                    }
                    races.pause(client, failed(error)).await?;
                }
                _ => {
                    if error.outcome() != Outcome::Unknown {
                        coordinator.forget();
                    }
                    return Err(failed(error));
                }
            }
        }
    }

    /// Deletes the node of a transaction that all participants have applied, if the coordinator
    /// crashed before it could delete the node.
    async fn clear(&self, path: &str) -> Result<(), RecipeError> {
        let stands = || RecipeError::conflict(path, "a transaction with this id already exists");
        let Some((record, version)) = self.read(path).await? else { return Ok(()) };
        if record.decision.is_none() {
            return Err(stands());
        }
        match self.client.retry_idempotent(|| self.client.delete(path, version)).await {
            Err(error) if error.kind() == ErrorKind::NotEmpty => Err(stands()),
            // Another client has deleted the node, and may have proposed a new transaction with
            // this id.
            Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::BadVersion) => {
                Ok(())
            }
            cleared => cleared.map(drop).map_err(|error| RecipeError::client(path, error)),
        }
    }

    /// Reads the data of a transaction's node, and the version of the node. Returns `None` if the
    /// node does not exist.
    async fn read(&self, path: &str) -> Result<Option<(Record, Version)>, RecipeError> {
        let read = self.client.retry_idempotent(|| self.client.get_data(path)).await;
        let read = found(read).map_err(|error| RecipeError::client(path, error))?;
        let record = read.map(|(data, stat)| Ok((decode(path, &data, &stat)?, stat.version)));
        record.transpose()
    }

    /// Reads the state of the transaction with this id. Returns `None` if the node does not exist.
    async fn transaction(&self, id: String) -> Result<Option<Transaction>, RecipeError> {
        let path = znode::path::join(&self.path, &id);
        let Some((record, _)) = self.read(&path).await? else { return Ok(None) };
        let nodes = record.header.participants.iter().map(|name| async {
            let node = znode::path::join(&path, &record.header.node_of(name));
            let read = self.client.retry_idempotent(|| self.client.get_data(&node)).await;
            Ok::<_, Error>((name.clone(), found(read)?))
        });
        let mut votes = BTreeMap::new();
        for node in join_all(nodes).await {
            let (name, node) = node.map_err(|error| RecipeError::client(&path, error))?;
            let Some((data, _)) = node else { continue };
            let vote = decode_vote(&data);
            let what =
                || format!("the node of participant {name:?} contains neither a yes nor a no vote");
            let foreign = || RecipeError::foreign(&path, what());
            votes.insert(name.clone(), vote.ok_or_else(foreign)?);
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
            patience: self.patience,
            retention: self.retention,
            ..Self::new(client, Arc::clone(&self.path))
        }
    }
}

/// Returns whether an error that occurred with one transaction affects all others, too. An
/// unreadable node does not: it may belong to another application.
fn is_fatal(error: &RecipeError) -> bool {
    error.client_error().is_some_and(|error| !is_unreadable(error))
}

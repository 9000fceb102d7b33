//! The requests that a participant or the coordinator sends in a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, join3};
use znode::__private::{ClientInternals, LOST_REPLIES_MAX, RetryBackoff};
use znode::{Client, Error, ErrorKind, Op, OpResult, Outcome, Stat, Version};

use super::decision::{Decision, TransactionRole, Vote};
use super::record::{Header, Record, decode_vote, encode_vote};
use super::rules::{Intent, Plan, Step, StoredVote, View, next_step};
use crate::error::RecipeError;
use crate::support::debug::debug_fields;
use crate::support::retry::{ConflictBackoff, none_if_no_node};

/// The data and the stat of a node, or `None` if the node does not exist.
pub(super) type NodeData = Option<(Bytes, Stat)>;

/// Sends the requests of one participant, or of the coordinator, in a transaction.
#[derive(Clone)]
pub(super) struct ParticipantIo {
    client: Client,
    /// The path of the transaction.
    path: Arc<str>,
    header: Arc<Header>,
    role: Arc<TransactionRole>,
    /// The path of this client's own node below the transaction. The transaction cannot be deleted
    /// while this node exists. So every write also checks this node, and cannot change a later
    /// transaction with the same id.
    own_node: Arc<str>,
}

debug_fields!(ParticipantIo: path);

/// What a client knows about a transaction after it has executed its [`Intent`].
#[derive(Debug, Clone)]
pub(super) struct KnownState {
    /// `None` if the client has not voted, or is the coordinator.
    pub(super) own_vote: Option<Vote>,
    pub(super) decision: Option<Decision>,
}

impl ParticipantIo {
    pub(super) fn new(
        client: &Client,
        path: &str,
        header: Arc<Header>,
        role: TransactionRole,
        own_node: String,
    ) -> Self {
        Self {
            client: client.clone(),
            path: path.into(),
            header,
            role: Arc::new(role),
            own_node: own_node.into(),
        }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn own_node(&self) -> &str {
        &self.own_node
    }

    pub(super) fn header(&self) -> &Header {
        &self.header
    }

    /// Waits for the decision until `timeout` has passed. Then tries to decide the transaction
    /// itself.
    ///
    /// # Errors
    /// As [`execute`](Self::execute).
    pub(super) async fn wait_for_decision(
        &self,
        timeout: Duration,
    ) -> Result<Decision, RecipeError> {
        // `None` if the timeout is too long for an `Instant`. Then there is no deadline.
        let deadline = self.client.runtime().now().checked_add(timeout);

        // All votes can be yes without a decision: if the last participants voted at the same time,
        // and crashed before they counted the votes.
        if let Some(decision) = self.execute(Intent::Await).await?.decision {
            return Ok(decision);
        }

        let mut changes = self.client.watch_data(&self.path);
        loop {
            let change = if let Some(deadline) = deadline {
                match self.client.runtime().timeout_at(deadline, changes.recv()).await {
                    Ok(change) => change,
                    Err(_) => break,
                }
            } else {
                changes.recv().await
            };

            let (data, stat) = match change {
                Some(Ok(Some(node))) => node,
                Some(Ok(None)) | None => return Err(self.node_deleted_error()),
                Some(Err(error)) => return Err(self.recipe_error(error)),
            };
            if let Some(decision) = self.decode_own_record(&data, &stat)?.decision {
                return Ok(decision);
            }
        }

        // The deadline has passed. This loop ends once the votes could be read completely.
        loop {
            if let Some(decision) = self.execute(Intent::ForceDecision).await?.decision {
                return Ok(decision);
            }
        }
    }

    /// Executes this client's intent in the transaction, exactly once even if replies are lost.
    ///
    /// # Errors
    /// Returns `Lost` if this client's own node was deleted, `Conflict` if the participant has
    /// already cast the other vote, `Foreign` if a node has data of another format, and `Client`
    /// with the client's own error.
    pub(super) async fn execute(&self, intent: Intent) -> Result<KnownState, RecipeError> {
        let (known, has_written) = self.read_and_write(intent).await?;
        if !has_written || known.decision.is_some() {
            return Ok(known);
        }

        // Two participants that vote at the same time do not see each other's vote, and each
        // considers the other one missing. So read the votes again: the participant whose vote was
        // written last now sees both.
        match self.read_and_write(Intent::Await).await {
            Ok((KnownState { decision, .. }, _)) => Ok(KnownState { decision, ..known }),
            Err(error) => {
                // The vote is stored, so this is not an error of the vote. A caller that waits for
                // the decision gets the error.
                tracing::debug!(
                    session_id = %self.client.session_id(),
                    path = &*self.path,
                    %error,
                    "the vote is stored, but the votes cannot be counted"
                );
                Ok(known)
            }
        }
    }

    /// Reads the votes and the decision, and writes what follows from them for this intent. If
    /// another client has changed something in the meantime, starts again. Also returns whether the
    /// server has confirmed a write.
    async fn read_and_write(&self, intent: Intent) -> Result<(KnownState, bool), RecipeError> {
        // A forced decision depends on which votes are missing, and a lagging server may lack some.
        let mut needs_sync = intent == Intent::ForceDecision;
        // Counts only the writes that were sent, and so may have been executed.
        let mut lost_replies = 0;
        let mut backoff = ConflictBackoff::new();

        loop {
            let read = self.read_view(needs_sync).await;
            let view = read.map_err(|error| error.unknown_if(lost_replies > 0))?;

            let own_vote = view.stored_vote(&self.role).and_then(|stored| stored.vote);
            let plan = match next_step(&view, &self.role, intent) {
                Step::Decided(decision) => {
                    return Ok((KnownState { own_vote, decision: Some(decision) }, false));
                }
                Step::Wait => return Ok((KnownState { own_vote, decision: None }, false)),
                Step::Contradicts(previous) => {
                    let message = format!("{} has already voted {previous}", self.role);
                    return Err(RecipeError::conflict(&self.path, message));
                }
                Step::Write(plan) => plan,
            };

            match send_multi(&self.client, &self.plan_ops(&view, &plan)).await {
                Ok(_) => {
                    let own_vote = plan.vote.map(|(vote, _)| vote).or(own_vote);
                    return Ok((KnownState { own_vote, decision: plan.decision }, true));
                }
                Err(error)
                    if error.kind() == ErrorKind::ConnectionLoss
                        && lost_replies + 1 < LOST_REPLIES_MAX =>
                {
                    if error.outcome() == Outcome::Unknown {
                        lost_replies += 1;
                    }
                }
                // Another client has written first.
                Err(error) if is_conflict(&error) => {}
                Err(error) => return Err(self.recipe_error(error).unknown_if(lost_replies > 0)),
            }

            // The next view has to show the other client's write, or whether this client's write
            // was executed.
            needs_sync = true;
            backoff.next(&self.client).await;
        }
    }

    /// Reads the decision and all votes. If `needs_sync` is set, waits first until the server has
    /// executed all earlier requests.
    async fn read_view(&self, needs_sync: bool) -> Result<View, RecipeError> {
        if needs_sync {
            sync(&self.client, &self.path).await.map_err(|error| self.recipe_error(error))?;
        }
        let (transaction_node, coordinator_node, participant_nodes) = self
            .client
            .retry_idempotent(|| self.read_nodes())
            .await
            .map_err(|error| self.recipe_error(error))?;

        let Some((data, stat)) = transaction_node else { return Err(self.node_deleted_error()) };
        let record = self.decode_own_record(&data, &stat)?;

        let mut votes = BTreeMap::new();
        for (name, node) in self.header.participants.iter().zip(participant_nodes) {
            // A participant deletes its node when it has applied the decision.
            let Some((data, stat)) = node else { continue };
            match decode_vote(&data) {
                // A check for the version `ANY` always passes, so it could not protect a plan.
                Some(vote) if stat.version != Version::ANY => {
                    votes.insert(name.clone(), StoredVote { vote, version: stat.version.0 });
                }
                _ => {
                    return Err(RecipeError::foreign(
                        &self.header.node_path(&self.path, name),
                        "the node contains neither a yes nor a no vote",
                    ));
                }
            }
        }

        let own_node_exists = match &*self.role {
            TransactionRole::Participant(name) => votes.contains_key(name),
            TransactionRole::Coordinator => coordinator_node.is_some(),
        };
        if !own_node_exists {
            return Err(self.node_deleted_error());
        }
        Ok(View { record, votes })
    }

    /// Reads the transaction's own node, the coordinator's node if this client is the coordinator,
    /// and the nodes of all participants, in one round trip.
    ///
    /// The reads of the child nodes are retried one by one, because all of them together may be
    /// more than the client's limit of pending requests. If the transaction's own node cannot be
    /// read, the caller has to read everything again. So no child node is older than the decision
    /// in the transaction's node, which is returned without another check.
    async fn read_nodes(&self) -> Result<(NodeData, NodeData, Vec<NodeData>), Error> {
        let read_transaction = async { none_if_no_node(self.client.get_data(&self.path).await) };
        let read_coordinator = async {
            match *self.role {
                TransactionRole::Coordinator => read_node(&self.client, &self.own_node).await,
                TransactionRole::Participant(_) => Ok(None),
            }
        };
        let read_participants =
            join_all(self.header.participants.iter().map(|name| self.read_participant_node(name)));

        let (transaction, coordinator, participants) =
            join3(read_transaction, read_coordinator, read_participants).await;
        Ok((transaction?, coordinator?, participants.into_iter().collect::<Result<_, _>>()?))
    }

    async fn read_participant_node(&self, name: &str) -> Result<NodeData, Error> {
        read_node(&self.client, &self.header.node_path(&self.path, name)).await
    }

    /// Decodes the data of the transaction's node, and checks that it belongs to this transaction
    /// and not to a later one with the same id.
    fn decode_own_record(&self, data: &[u8], stat: &Stat) -> Result<Record, RecipeError> {
        let record = decode_record(&self.path, data, stat)?;
        if record.header.guid != self.header.guid {
            return Err(self.node_deleted_error());
        }
        Ok(record)
    }

    /// Returns the operations that write a plan, and check everything that it is based on.
    fn plan_ops(&self, view: &View, plan: &Plan) -> Vec<Op> {
        let mut ops = Vec::new();
        if let Some((vote, version)) = plan.vote {
            ops.push(Op::set_data(&*self.own_node, encode_vote(Some(vote)), Version(version)));
        }

        for (name, version) in &plan.checks {
            ops.push(Op::check(self.header.node_path(&self.path, name), Version(*version)));
        }
        // A plan covers only the nodes of participants.
        if *self.role == TransactionRole::Coordinator {
            ops.push(Op::check(&*self.own_node, Version::ANY));
        }

        // The node of an undecided transaction still has the version with which it was created.
        match &plan.decision {
            Some(decision) => {
                let header = view.record.header.clone();
                let record = Record { header, decision: Some(decision.clone()) };
                ops.push(Op::set_data(&*self.path, record.encode(), UNDECIDED));
            }
            None => ops.push(Op::check(&*self.path, UNDECIDED)),
        }
        ops
    }

    fn recipe_error(&self, error: Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }

    fn node_deleted_error(&self) -> RecipeError {
        RecipeError::lost(
            &self.own_node,
            "this client's node in the transaction was deleted, so the client cannot find out the \
             decision; check whether the transaction's changes were made",
        )
    }
}

/// The version of a transaction's node before the decision, which is the only write to this node.
const UNDECIDED: Version = Version(0);

/// Waits until the server has executed all earlier requests. Later reads see the effects of these
/// requests, also over another connection, because a session never goes back to an older state.
///
/// # Errors
/// Returns an error if the session ends.
pub(super) async fn sync(client: &Client, path: &str) -> Result<(), Error> {
    client.retry_idempotent(|| client.sync(path)).await
}

/// Executes a ZooKeeper transaction, and retries it while the client has too many pending requests.
/// The server refuses it if a node has changed since the node was read.
///
/// # Errors
/// As [`Client::multi`], except `Overloaded`.
pub(super) async fn send_multi(client: &Client, ops: &[Op]) -> Result<Vec<OpResult>, Error> {
    let mut backoff = RetryBackoff::new(0);
    loop {
        match client.multi(ops.iter().cloned()).await {
            Err(error) if error.kind() == ErrorKind::Overloaded => {
                backoff.wait(client, &error).await;
            }
            result => return result,
        }
    }
}

/// Decodes the data of a transaction's node.
///
/// # Errors
/// Returns `Foreign` if the data is not a transaction, or if another client has written to a
/// transaction that is not decided yet.
pub(super) fn decode_record(path: &str, data: &[u8], stat: &Stat) -> Result<Record, RecipeError> {
    let Some(record) = Record::decode(data) else {
        return Err(RecipeError::foreign(
            path,
            "the node's data is not a record of a two-phase-commit transaction",
        ));
    };

    // Every write of a vote or a decision requires the version `UNDECIDED`, so all would fail.
    if record.decision.is_none() && stat.version != UNDECIDED {
        return Err(RecipeError::foreign(
            path,
            "another application has written to this node, so the transaction can neither \
             be committed nor aborted",
        ));
    }
    Ok(record)
}

/// Reads a node, with retries. Returns `None` if the node does not exist.
///
/// # Errors
/// Returns the client's error if a server refuses the request or the session ends.
pub(super) async fn read_node(client: &Client, path: &str) -> Result<NodeData, Error> {
    none_if_no_node(client.retry_idempotent(|| client.get_data(path)).await)
}

/// Returns whether a write was refused because another client has changed or deleted a node since
/// it was read.
fn is_conflict(error: &Error) -> bool {
    error.op_index().is_some() && matches!(error.kind(), ErrorKind::BadVersion | ErrorKind::NoNode)
}

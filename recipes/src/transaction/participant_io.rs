//! The requests that a participant or the coordinator sends in a transaction.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, join3};
use znode::{Client, Error, ErrorKind, Op, OpResult, Outcome, RetryPolicy, Stat, Version};

use super::decision::{Decision, TransactionRole, Vote};
use super::record::{Header, Record, decode_vote, encode_vote};
use super::rules::{Intent, Plan, Step, StoredVote, View, next};
use crate::error::RecipeError;
use crate::node::read_after_sync::read_after_sync;
use crate::support::debug::debug_fields;
use crate::support::retry::Pauses;

/// How often the connection may be lost during one write before the caller gets an error. The write
/// itself may be the reason: a server closes the connection if the data exceeds the server's limit.
pub(super) const LOSSES_MAX: usize = 10;
/// The shortest pause before a write is retried because the client has too many pending requests.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause before a write is retried because the client has too many pending requests.
const PAUSE_MAX: Duration = Duration::from_secs(4);

/// The data and the stat of a node, or `None` if the node does not exist.
type Read = Option<(Vec<u8>, Stat)>;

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
    own: Arc<str>,
}

debug_fields!(ParticipantIo: path);

/// What a client knows about a transaction after it has done what it wanted to do.
#[derive(Debug, Clone)]
pub(super) struct Settled {
    /// The vote of this client. `None` if the client has not voted, or is the coordinator.
    pub(super) cast: Option<Vote>,
    pub(super) decision: Option<Decision>,
}

impl ParticipantIo {
    pub(super) fn new(
        client: &Client,
        path: &str,
        header: Arc<Header>,
        role: TransactionRole,
        own: String,
    ) -> Self {
        let (client, role) = (client.clone(), Arc::new(role));
        Self { client, path: path.into(), header, role, own: own.into() }
    }

    pub(super) fn client(&self) -> &Client {
        &self.client
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn own(&self) -> &str {
        &self.own
    }

    pub(super) fn header(&self) -> &Header {
        &self.header
    }

    /// Waits for the decision until `patience` has passed. Then tries to decide the transaction
    /// itself.
    ///
    /// # Errors
    /// As [`settle`](Self::settle).
    pub(super) async fn decision(&self, patience: Duration) -> Result<Decision, RecipeError> {
        let until = self.client.runtime().now().checked_add(patience);
        // All votes can be yes without a decision: if the last participants voted at the same time,
        // and crashed before they counted the votes.
        if let Some(decision) = self.settle(Intent::Await).await?.decision {
            return Ok(decision);
        }
        let mut changes = self.client.watch_data(&self.path);
        loop {
            let change = match until {
                Some(until) => self.client.runtime().timeout_at(until, changes.recv()).await.ok(),
                None => Some(changes.recv().await),
            };
            let Some(change) = change else { break };
            let Some(read) = change else { return Err(self.node_deleted_error()) };
            let read = read.map_err(|error| RecipeError::client(&self.path, error))?;
            let record = self.record(read.as_ref().map(|(data, stat)| (&data[..], stat)))?;
            if let Some(decision) = record.decision {
                return Ok(decision);
            }
        }
        loop {
            // This loop ends once the votes could be read completely.
            if let Some(decision) = self.settle(Intent::GiveUp).await?.decision {
                return Ok(decision);
            }
        }
    }

    /// Does what this client wants to do in the transaction, exactly once even if replies are lost.
    ///
    /// # Errors
    /// Returns `Lost` if this client's own node was deleted, `Conflict` if the participant has
    /// already cast the other vote, `Foreign` if a node has data of another format, and `Client`
    /// with the client's own error.
    pub(super) async fn settle(&self, intent: Intent) -> Result<Settled, RecipeError> {
        let (settled, has_written) = self.execute(intent).await?;
        if !has_written || settled.decision.is_some() {
            return Ok(settled);
        }
        // Two participants that vote at the same time do not see each other's vote, and each
        // considers the other one missing. So read the votes again: the participant whose vote was
        // written last now sees both.
        match self.execute(Intent::Await).await {
            Ok((Settled { decision, .. }, _)) => Ok(Settled { decision, ..settled }),
            Err(error) => {
                // The vote is stored, so this is not an error of the vote. A caller that waits for
                // the decision gets the error.
                tracing::debug!(
                    session_id = %self.client.session_id(),
                    path = &*self.path,
                    %error,
                    "the vote is stored, but the votes cannot be counted"
                );
                Ok(settled)
            }
        }
    }

    /// Reads the votes and the decision, and writes what follows from them for this intent. If
    /// another client has changed something in the meantime, starts again. Also returns whether the
    /// server has confirmed a write.
    async fn execute(&self, intent: Intent) -> Result<(Settled, bool), RecipeError> {
        let mut is_doubtful = intent == Intent::GiveUp;
        let (mut may_be_done, mut losses, mut races) = (false, 0, Pauses::new());
        let but_maybe = |error: RecipeError, may_be_done| match may_be_done {
            true => error.but_unknown(),
            false => error,
        };
        loop {
            let view = self.view(is_doubtful).await;
            let view = view.map_err(|error| but_maybe(error, may_be_done))?;
            let own = match &*self.role {
                TransactionRole::Participant(name) => view.ballots.get(name),
                TransactionRole::Coordinator => None,
            };
            let cast = own.and_then(|cast| cast.vote);
            let plan = match next(&view, &self.role, intent) {
                Step::Decided(decision) => {
                    return Ok((Settled { cast, decision: Some(decision) }, false));
                }
                Step::Wait => return Ok((Settled { cast, decision: None }, false)),
                Step::Contradicts(before) => {
                    let what = format!("{} has already voted {before}", self.role);
                    return Err(RecipeError::conflict(&self.path, what));
                }
                Step::Write(plan) => plan,
            };
            is_doubtful = true;
            match commit(&self.client, &self.ops(&view, &plan)).await {
                Ok(_) => {
                    let cast = plan.vote.map(|(vote, _)| vote).or(cast);
                    return Ok((Settled { cast, decision: plan.decision }, true));
                }
                Err(error) if error.kind() == ErrorKind::ConnectionLoss && losses < LOSSES_MAX => {
                    losses += usize::from(error.outcome() == Outcome::Unknown);
                    may_be_done |= error.outcome() == Outcome::Unknown;
                }
                // Another client has written first.
                Err(error) if is_conflict(&error) => {}
                Err(error) => {
                    let error = RecipeError::client(&self.path, error);
                    return Err(but_maybe(error, may_be_done));
                }
            }
            races.next(&self.client).await;
        }
    }

    /// Reads the decision and all votes. If `is_doubtful` is set, waits first until the server has
    /// executed all earlier requests.
    async fn view(&self, is_doubtful: bool) -> Result<View, RecipeError> {
        let failed = |error| RecipeError::client(&self.path, error);
        if is_doubtful {
            sync(&self.client, &self.path).await.map_err(failed)?;
        }
        let (record, coordinator, nodes) = self.read().await.map_err(failed)?;
        let record = self.record(record.as_ref().map(|(data, stat)| (&data[..], stat)))?;
        let mut ballots = BTreeMap::new();
        for (name, node) in self.header.participants.iter().zip(nodes) {
            let Some((data, stat)) = node else { continue };
            let path = znode::path::join(&self.path, &self.header.node_of(name));
            let Some(vote) = decode_vote(&data).filter(|_| stat.version != Version::ANY) else {
                return Err(RecipeError::foreign(
                    &path,
                    "the node contains neither a yes nor a no vote",
                ));
            };
            ballots.insert(name.clone(), StoredVote { vote, version: stat.version.0 });
        }
        let stands = match &*self.role {
            TransactionRole::Participant(name) => ballots.contains_key(name),
            TransactionRole::Coordinator => coordinator.is_some(),
        };
        if stands { Ok(View { record, ballots }) } else { Err(self.node_deleted_error()) }
    }

    /// Reads the transaction's own node, the coordinator's node if this client is the coordinator,
    /// and the nodes of all participants, in one round trip.
    ///
    /// The reads of the child nodes are retried one by one, because all of them together may be
    /// more than the client's limit of pending requests. If the transaction's own node cannot be
    /// read, everything is read again. So no child node is older than the decision in the
    /// transaction's node, which is returned without another check.
    async fn read(&self) -> Result<(Read, Read, Vec<Read>), Error> {
        let read = async |path: &str| {
            found(self.client.retry_idempotent(|| self.client.get_data(path)).await)
        };
        let all = async || {
            let record = async { found(self.client.get_data(&self.path).await) };
            let coordinator = async {
                match *self.role {
                    TransactionRole::Coordinator => read(&self.own).await,
                    TransactionRole::Participant(_) => Ok(None),
                }
            };
            let nodes = self.header.participants.iter().map(async |name| {
                read(&znode::path::join(&self.path, &self.header.node_of(name))).await
            });
            let (record, coordinator, nodes) = join3(record, coordinator, join_all(nodes)).await;
            Ok((record?, coordinator?, nodes.into_iter().collect::<Result<_, _>>()?))
        };
        self.client.retry_idempotent(all).await
    }

    /// Decodes the data of the transaction's node, and checks that it belongs to this transaction
    /// and not to a later one with the same id.
    fn record(&self, read: Option<(&[u8], &Stat)>) -> Result<Record, RecipeError> {
        let (data, stat) = read.ok_or_else(|| self.node_deleted_error())?;
        let record = decode(&self.path, data, stat)?;
        if record.header.guid != self.header.guid {
            return Err(self.node_deleted_error());
        }
        Ok(record)
    }

    fn ops(&self, view: &View, plan: &Plan) -> Vec<Op> {
        let node = |name: &str| znode::path::join(&self.path, &self.header.node_of(name));
        let vote = plan.vote.map(|(vote, version)| {
            Op::set_data(&*self.own, encode_vote(Some(vote)), Version(version))
        });
        let checks = plan.checks.iter().map(|(name, v)| Op::check(node(name), Version(*v)));
        let coordinator = matches!(*self.role, TransactionRole::Coordinator)
            .then(|| Op::check(&*self.own, Version::ANY));
        // The node of an undecided transaction still has the version with which it was created.
        let record = match &plan.decision {
            Some(decision) => {
                let (header, decision) = (view.record.header.clone(), Some(decision.clone()));
                Op::set_data(&*self.path, Record { header, decision }.encode(), UNDECIDED)
            }
            None => Op::check(&*self.path, UNDECIDED),
        };
        vote.into_iter().chain(checks).chain(coordinator).chain([record]).collect()
    }

    fn node_deleted_error(&self) -> RecipeError {
        RecipeError::lost(
            &self.own,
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
    read_after_sync(client, path, || ready(Ok(()))).await
}

/// Executes a ZooKeeper transaction, and retries it while the client has too many pending requests.
/// The server refuses it if a node has changed since the node was read.
///
/// # Errors
/// As [`Client::multi`], except `Overloaded`.
pub(super) async fn commit(client: &Client, ops: &[Op]) -> Result<Vec<OpResult>, Error> {
    // The pauses vary. With fixed pauses, other tasks that send requests at the same rate could
    // take the free space each time.
    let policy = RetryPolicy::exponential(PAUSE_MIN, PAUSE_MAX);
    let is_full = |error: &Error| error.kind() == ErrorKind::Overloaded;
    policy.run_if(client, is_full, || client.multi(ops.iter().cloned())).await
}

/// Decodes the data of a transaction's node.
///
/// # Errors
/// Returns `Foreign` if the data is not a transaction, or if another client has written to a
/// transaction that is not decided yet.
pub(super) fn decode(path: &str, data: &[u8], stat: &Stat) -> Result<Record, RecipeError> {
    let record = Record::decode(data)
        .ok_or("the node's data is not a record of a two-phase-commit transaction");
    let record = record.and_then(|record| match record.decision {
        None if stat.version != UNDECIDED => {
            Err("another program has written to this node, so the transaction can neither be \
                 committed nor aborted")
        }
        _ => Ok(record),
    });
    record.map_err(|what| RecipeError::foreign(path, what))
}

/// Converts the result of reading a node: returns `None` if the node does not exist, and not an
/// error.
pub(super) fn found(read: Result<(impl AsRef<[u8]>, Stat), Error>) -> Result<Read, Error> {
    match read {
        Ok((data, stat)) => Ok(Some((data.as_ref().to_vec(), stat))),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether a write was refused because another client has changed or deleted a node since
/// it was read.
fn is_conflict(error: &Error) -> bool {
    let kinds = [ErrorKind::BadVersion, ErrorKind::NoNode];
    error.op_index().is_some() && kinds.contains(&error.kind())
}

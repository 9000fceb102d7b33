//! Transactions that are executed exactly once. Each of them also writes a witness node, whose
//! version shows after a lost reply whether the transaction was executed.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use znode::{Client, CreateMode, Error, ErrorKind, Op, OpResult, Outcome, Stat, Version};

use super::read_after_sync::find_own;
use crate::error::RecipeError;
use crate::support::retry::{ATTEMPTS_MAX, Pauses};

/// Executes the transactions of a recipe exactly once, and keeps their witness nodes. A witness
/// node is an ephemeral node that proves whether a transaction was executed.
///
/// Each transaction ends with a write to a witness node: the first one creates the node, and each
/// later one increments its version. So a transaction takes one request and one round trip, and
/// after a lost reply the version of the witness node shows whether it was executed. Transactions
/// that run at the same time use different witness nodes.
///
/// Clones use the same witness nodes. These nodes are deleted when all clones are dropped.
#[derive(Debug, Clone)]
pub(crate) struct Witnesses {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    client: Client,
    /// The path of the parent of the witness nodes.
    parent: String,
    /// The witness nodes that no running transaction uses.
    idle: Mutex<Vec<Witness>>,
}

/// A witness node, whose version proves whether a transaction was executed. `version` is the last
/// known version of the node, or `None` if the node was not created yet.
#[derive(Debug)]
struct Witness {
    path: String,
    version: Option<Version>,
}

impl Witnesses {
    /// Creates the witnesses for the transactions of this client. Their nodes are created below
    /// `parent`, which must exist before the first transaction.
    pub(crate) fn new(client: &Client, parent: impl Into<String>) -> Self {
        let (client, parent) = (client.clone(), parent.into());
        Self { shared: Arc::new(Shared { client, parent, idle: Mutex::default() }) }
    }

    /// Executes a transaction exactly once, even if replies are lost. Returns the results of its
    /// operations, or `None` if the transaction was executed but its reply was lost.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the transaction, with the index of the
    /// operation that failed. The index after the last operation belongs to the witness node;
    /// `NoNode` then means that its parent is missing. `ConnectionLoss` is returned only after 10
    /// attempts. The outcome is `Unknown` if the session ends before the result is known, or if
    /// another client deletes the witness node after a lost reply. There is one exception: if the
    /// lost transaction has created the witness node and another client has deleted it immediately,
    /// this is not detected, and the transaction is executed again.
    ///
    /// # Cancel safety
    /// If the future is dropped, a transaction that is already queued is executed completely or not
    /// at all.
    pub(crate) async fn commit(&self, ops: &[Op]) -> Result<Option<Vec<OpResult>>, RecipeError> {
        let mut races = Pauses::new();
        loop {
            match self.commit_below(ops).await? {
                Committed::Answered(results) => return Ok(Some(results)),
                Committed::Unheard => return Ok(None),
                // Another client has deleted or changed the witness node.
                Committed::NoWitness => races.next(&self.shared.client).await,
            }
        }
    }

    /// Executes a transaction once, as [`commit`](Self::commit) does. But if another client has
    /// deleted or changed the witness node of an earlier transaction, this method returns
    /// `NoWitness` instead of trying again. In this case another client may also have replaced the
    /// parent of the witness node, so the caller has to read its data again.
    ///
    /// # Errors
    /// As [`commit`](Self::commit).
    ///
    /// # Cancel safety
    /// As [`commit`](Self::commit).
    pub(crate) async fn commit_below(&self, ops: &[Op]) -> Result<Committed, RecipeError> {
        let shared = &*self.shared;
        let failed = |error| RecipeError::client(&shared.parent, error);
        let unknown = |error| failed(error).but_unknown();
        let mut using = WitnessInUse { shared, witness: shared.take(), may_differ: false };
        let (mut attempt, mut unsent) = (1, Pauses::new());
        loop {
            using.may_differ = true;
            let lost = match using.ask(ops).await {
                Ok(results) => return using.done(results).map(Committed::Answered),
                Err(error) if error.kind() == ErrorKind::ConnectionLoss => error,
                Err(error) if using.is_refused(&error, ops.len()) => {
                    // Dropping `using` deletes the witness node if it still exists.
                    return Ok(Committed::NoWitness);
                }
                Err(error) => {
                    using.may_differ = error.outcome() == Outcome::Unknown;
                    return Err(failed(error));
                }
            };
            if lost.outcome() != Outcome::Unknown {
                unsent.next(&shared.client).await;
                continue;
            }
            let loss = lost.clone();
            if using.is_proven(lost).await.map_err(unknown)? {
                return Ok(Committed::Unheard);
            }
            if attempt == ATTEMPTS_MAX {
                return Err(failed(loss));
            }
            attempt += 1;
        }
    }

    /// Makes sure that a witness node exists. Call this before reading the data for the next
    /// transaction: as long as the witness node exists, its parent cannot be deleted and replaced
    /// by another node with the same name. Returns `false` if the parent does not exist.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the request or the session ends.
    ///
    /// # Cancel safety
    /// If the future is dropped, a witness node whose creation is already queued is deleted in the
    /// background.
    pub(crate) async fn ensure_exists(&self) -> Result<bool, RecipeError> {
        if !self.shared.idle().is_empty() {
            return Ok(true);
        }
        match self.commit_below(&[]).await {
            Ok(_) => Ok(true),
            Err(error) if is_missing(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns whether a witness node exists from an earlier transaction, as far as this client
    /// knows.
    pub(crate) fn has_witness(&self) -> bool {
        !self.shared.idle().is_empty()
    }
}

fn is_missing(error: &RecipeError) -> bool {
    error.client_error().is_some_and(|error| error.kind() == ErrorKind::NoNode)
}

/// The result of a transaction with a witness node.
#[derive(Debug)]
pub(crate) enum Committed {
    Answered(Vec<OpResult>),
    /// The transaction was executed, but its reply was lost.
    Unheard,
    /// The transaction was not executed, because another client has deleted or changed the witness
    /// node.
    NoWitness,
}

impl Shared {
    fn idle(&self) -> MutexGuard<'_, Vec<Witness>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self) -> Witness {
        self.idle().pop().unwrap_or_else(|| self.fresh())
    }

    fn fresh(&self) -> Witness {
        let name = self.client.protected_name("witness");
        Witness { path: znode::path::join(&self.parent, &name), version: None }
    }

    fn delete(&self, path: &str) {
        if !self.client.state().is_terminal() {
            drop(self.client.delete_guaranteed(path));
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for witness in mem::take(&mut *self.idle()) {
            self.delete(&witness.path);
        }
    }
}

/// The witness node of a running transaction. Dropping this value makes the node available for the
/// next transaction.
struct WitnessInUse<'a> {
    shared: &'a Shared,
    witness: Witness,
    /// Whether the real version of the node can differ from the known one, because a reply is
    /// missing.
    may_differ: bool,
}

impl WitnessInUse<'_> {
    async fn ask(&self, ops: &[Op]) -> Result<Vec<OpResult>, Error> {
        let Witness { path, version } = &self.witness;
        let write = match version {
            None => Op::create(path, "", CreateMode::Ephemeral),
            Some(version) => Op::set_data(path, "", *version),
        };
        self.shared.client.multi(ops.iter().cloned().chain([write])).await
    }

    /// Returns whether the transaction has failed because of its witness node, which existed
    /// before. `index` is the number of the transaction's own operations.
    fn is_refused(&self, error: &Error, index: usize) -> bool {
        self.witness.version.is_some() && error.op_index() == Some(index)
    }

    fn done(mut self, mut results: Vec<OpResult>) -> Result<Vec<OpResult>, RecipeError> {
        let stat = match results.pop() {
            Some(OpResult::Created(witness)) => witness.stat,
            Some(OpResult::DataSet(stat)) => stat,
            _ => {
                let what = "the results do not match the request";
                return Err(RecipeError::unexpected(&self.shared.parent, what));
            }
        };
        self.note_version(&stat);
        Ok(results)
    }

    /// Returns whether the transaction with the lost reply was executed. If that cannot be
    /// determined, returns `lost`.
    async fn is_proven(&mut self, lost: Error) -> Result<bool, Error> {
        let (client, path) = (&self.shared.client, &self.witness.path);
        match (find_own(client, path).await?, self.witness.version) {
            (Some(stat), before) if before != Some(stat.version) => {
                self.note_version(&stat);
                Ok(true)
            }
            (Some(_), _) | (None, None) => Ok(false),
            // Another client has deleted the witness node, so the result cannot be determined.
            (None, Some(_)) => Err(lost),
        }
    }

    fn note_version(&mut self, stat: &Stat) {
        self.witness.version = Some(stat.version);
        self.may_differ = false;
    }
}

impl Drop for WitnessInUse<'_> {
    fn drop(&mut self) {
        let Witness { path, version } = &mut self.witness;
        match *version {
            // A witness node is not reused when its version is close to the maximum, so that the
            // version never overflows.
            Some(version) if !self.may_differ && version.0 < i32::MAX - 1 => {
                let witness = Witness { path: mem::take(path), version: Some(version) };
                self.shared.idle().push(witness);
            }
            None if !self.may_differ => {}
            _ => self.shared.delete(path),
        }
    }
}

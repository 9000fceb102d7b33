//! `Store`: the single reads and writes of the node of a number or value. Each write takes effect
//! at most once, even if replies are lost, and only on the node that was read.

use std::sync::Arc;

use znode::__private::{ANCHOR, Denials, KeptBy, allow_data, read_after_sync};
use znode::{Client, CreateMode, ErrorKind, Op, OpResult, Stat, Version};

use super::calls::Route;
use super::offer::{Verdict, offer};
use crate::error::RecipeError;
use crate::node::witness::{Committed, WitnessId, Witnesses};
use crate::support::retry::{make_parent, none_if_no_node};

#[derive(Debug, Clone)]
pub(super) struct Store {
    pub(super) client: Client,
    pub(super) path: Arc<str>,
}

/// The node as it was read or written.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    /// `None` if the node did not exist.
    pub(super) node: Option<(Vec<u8>, Stat)>,
    /// The witness that existed before the read. A version does not show whether the node was
    /// recreated, but the node cannot be deleted while this child exists.
    pub(super) witness: Option<WitnessId>,
}

/// The result of one attempt to write the node.
pub(super) enum Attempt {
    /// The write has taken effect. `None` if its reply was lost.
    Written(Option<Snapshot>),
    /// Another client has written the data since it was read.
    Conflict,
    /// The node, its parent or the witness was created or deleted. The next attempt expects this
    /// snapshot, or has to read the node if it is `None`.
    Replaced(Option<Snapshot>),
    /// The transaction to which the write was offered has ended without a known success.
    Declined,
    /// That transaction has had a conflict at another node, and needs a new offer.
    Repeated(Snapshot),
}

impl Snapshot {
    pub(super) fn data(&self) -> Option<&[u8]> {
        self.node.as_ref().map(|(data, _)| &data[..])
    }

    pub(super) fn stat(&self) -> Option<&Stat> {
        self.node.as_ref().map(|(_, stat)| stat)
    }
}

impl Store {
    /// Reads the node. If `is_synced` is set, the server first processes all earlier changes.
    pub(super) async fn read(
        &self,
        is_synced: bool,
    ) -> Result<Option<(Vec<u8>, Stat)>, RecipeError> {
        let get_data = || self.client.get_data(&self.path);
        let read = if is_synced {
            read_after_sync(&self.client, &self.path, get_data).await
        } else {
            self.client.retry_idempotent(get_data).await
        };

        let node = none_if_no_node(read).map_err(|error| self.failed(error))?;
        Ok(node.map(|(data, stat)| (data.to_vec(), stat)))
    }

    /// Makes one attempt to replace the data of `snapshot` by `after`.
    pub(super) async fn write(
        &self,
        witnesses: &Witnesses,
        snapshot: &Snapshot,
        after: &[u8],
        route: Route,
        denials: &mut Denials,
    ) -> Result<Attempt, RecipeError> {
        let path = &*self.path;
        // The snapshot's witness counts only while it exists.
        let witness = snapshot.witness.filter(|witness| Some(*witness) == witnesses.current());

        let op = match snapshot.stat() {
            None => Op::create(path, after, CreateMode::Persistent),
            // Without a witness, the node may have been recreated with the same version. So create
            // one, and read the node again.
            Some(_) if witness.is_none() => {
                witnesses.ensure_exists().await?;
                return Ok(Attempt::Replaced(None));
            }
            Some(stat) => {
                // The containers of other libraries have no mark, so this has to guess.
                if may_be_container(stat) {
                    self.create_anchor().await?;
                }
                match allow_data(&self.client, path, stat, KeptBy::Anchor).await {
                    Err(error) if error.kind() == ErrorKind::NoNode => {
                        return Ok(Attempt::Replaced(None));
                    }
                    allowed => allowed.map_err(|error| self.failed(error))?,
                }
                Op::set_data(path, after, stat.version)
            }
        };

        // A version can overflow to -1, which in a request means any version. Then the transaction
        // checks the version after the write.
        let mut ops = vec![op];
        if snapshot.stat().is_some_and(|stat| stat.version == Version::ANY) {
            ops.push(Op::check(path, Version(0)));
        }
        let op_count = ops.len();

        let committed = match route {
            Route::Task(operations) => {
                ops.extend(operations);
                witnesses.commit(ops, witness).await
            }
            Route::Transaction(offers) => {
                // Boxed, because most counters join no transaction.
                match Box::pin(offer(&self.client, &offers, ops, witnesses, witness)).await {
                    Some(Verdict::Sent(committed)) => committed,
                    Some(Verdict::Repeated) => return Ok(Attempt::Repeated(snapshot.clone())),
                    None => return Ok(Attempt::Declined),
                }
            }
        };
        let error = match committed {
            Ok(Committed::Replied(results)) => {
                let written = stat_of(&results).map(|stat| Snapshot {
                    node: Some((after.to_vec(), stat)),
                    witness: witnesses.current(),
                });
                return Ok(Attempt::Written(written));
            }
            Ok(Committed::ReplyLost) => return Ok(Attempt::Written(None)),
            Ok(Committed::NoWitness) => return Ok(Attempt::Replaced(None)),
            Err(error) => error,
        };

        // Only an error of the write or its check allows another attempt.
        let is_of_write = |error: &&znode::Error| error.op_index().is_some_and(|at| at < op_count);
        let Some(cause) = error.client_error().filter(is_of_write) else { return Err(error) };
        match cause.kind() {
            ErrorKind::BadVersion => Ok(Attempt::Conflict),
            // The creation has failed, because the parent is missing.
            ErrorKind::NoNode if snapshot.node.is_none() => {
                let created = make_parent(&self.client, path, cause.clone()).await;
                created.map_err(|error| self.failed(error))?;
                Ok(Attempt::Replaced(Some(Snapshot { node: None, witness: None })))
            }
            // The node was deleted since it was read.
            ErrorKind::NoNode => Ok(Attempt::Replaced(None)),
            ErrorKind::NoAuth if let Some(seen) = snapshot.stat() => {
                let retries = denials.should_retry(&self.client, path, seen, KeptBy::Anchor, cause);
                match retries.await.map_err(|error| self.failed(error))? {
                    true => Ok(Attempt::Replaced(None)),
                    false => Err(error),
                }
            }
            ErrorKind::NodeExists => {
                // Another client has created the node. The witness is created before the node is
                // read, so that one read is enough.
                witnesses.ensure_exists().await?;
                Ok(Attempt::Replaced(None))
            }
            _ => Err(error),
        }
    }

    /// Writes the data whatever the node's version is, and returns the previous data. Returns
    /// `None` if nothing was written, because the node or the witness of `snapshot` was deleted.
    ///
    /// A transaction cannot read. So a read is sent directly before it, and the versions show
    /// whether another write came in between. The distance to the server does not affect that.
    pub(super) async fn overwrite(
        &self,
        witnesses: &Witnesses,
        snapshot: &Snapshot,
        after: &[u8],
    ) -> Result<Option<Vec<u8>>, RecipeError> {
        // `get_data` queues the read at once. Its reply is awaited after the write.
        let read = self.client.get_data(&self.path);
        let op = Op::set_data(&*self.path, after, Version::ANY);
        let written = match witnesses.commit(vec![op], snapshot.witness).await {
            Ok(Committed::Replied(results)) => stat_of(&results),
            Ok(Committed::ReplyLost) => None,
            Ok(Committed::NoWitness) => return Ok(None),
            Err(error) if error.is_caused_by(ErrorKind::NoNode) => return Ok(None),
            Err(error) => return Err(error),
        };

        // Consecutive versions prove that the read has returned the data that the write replaced.
        if let Ok((before, read_stat)) = read.await
            && let Some(written_stat) = written
            && read_stat.version.0.wrapping_add(1) == written_stat.version.0
        {
            return Ok(Some(before.to_vec()));
        }

        let what = "the value was written, but the previous value is not known, because \
                    other clients change the node all the time";
        Err(RecipeError::conflict(&self.path, what).but_unknown())
    }

    /// Creates the anchor, unless it exists or the node was deleted.
    async fn create_anchor(&self) -> Result<(), RecipeError> {
        let anchor = znode::path::join(&self.path, ANCHOR);
        let client = &self.client;
        match client.retry_idempotent(|| client.create(&anchor, "", CreateMode::Persistent)).await {
            Err(error) if !matches!(error.kind(), ErrorKind::NodeExists | ErrorKind::NoNode) => {
                Err(self.failed(error))
            }
            _ => Ok(()),
        }
    }

    fn failed(&self, error: znode::Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

/// Returns whether a node looks like the parent that another recipe has created: it was never
/// written, and has had a child other than this handle's witness. Servers do not report whether a
/// node is a container.
fn may_be_container(stat: &Stat) -> bool {
    stat.data_length == 0 && stat.version == Version(0) && !matches!(stat.cversion, 0 | 1)
}

/// Returns the metadata of the node that the first operation of a transaction has written.
fn stat_of(results: &[OpResult]) -> Option<Stat> {
    match results.first()? {
        OpResult::DataSet(stat) => Some(*stat),
        OpResult::Created(created) => Some(created.stat),
        _ => None,
    }
}

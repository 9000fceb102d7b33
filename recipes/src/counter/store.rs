//! `Store`: the single reads and writes of the node of a number or value. Each write takes effect
//! at most once, even if replies are lost, and only on the node that was read.

use std::sync::Arc;

use znode::{Client, CreateMode, ErrorKind, Op, OpResult, Parents, Stat, Version};

use crate::error::RecipeError;
use crate::node::read_after_sync::read_after_sync;
use crate::node::witness::{Committed, WitnessId, Witnesses};
use crate::support::retry::make_parent;

/// The name of the persistent child that keeps the servers from deleting a container with its data.
const ANCHOR: &str = "znode-anchor";

#[derive(Debug, Clone)]
pub(super) struct Store {
    pub(super) client: Client,
    pub(super) path: Arc<str>,
}

/// The node as it was read or written.
#[derive(Debug)]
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
    Overtaken,
    /// The node, its parent or the witness was created or deleted. The next attempt expects this
    /// snapshot, or has to read the node if it is `None`.
    Replaced(Option<Snapshot>),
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
        let look = || self.client.get_data(&self.path);
        let read = match is_synced {
            true => read_after_sync(&self.client, &self.path, look).await,
            false => self.client.retry_idempotent(look).await,
        };
        match read {
            Ok((data, stat)) => Ok(Some((data.to_vec(), stat))),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Makes one attempt to replace the data `seen` by `after`.
    pub(super) async fn write(
        &self,
        witnesses: &Witnesses,
        seen: &Snapshot,
        after: &[u8],
        parents: Parents,
    ) -> Result<Attempt, RecipeError> {
        let path = &*self.path;
        let witness = seen.witness.filter(|it| Some(*it) == witnesses.current());
        let op = match seen.stat() {
            None => Op::create(path, after, CreateMode::Persistent),
            Some(_) if witness.is_none() => {
                witnesses.ensure_exists().await?;
                return Ok(Attempt::Replaced(None));
            }
            Some(stat) if stat.version == Version::ANY => {
                // Servers count up to this version, which is -1: a write with it would replace any
                // version.
                let what = "the node's version number has overflowed to -1, so the data cannot be \
                            changed safely; to continue, write the data once with Version::ANY";
                return Err(RecipeError::exhausted(path, what));
            }
            Some(stat) => {
                if may_be_container(stat) {
                    self.anchor().await?;
                }
                Op::set_data(path, after, stat.version)
            }
        };
        let error = match witnesses.commit(vec![op], witness).await {
            Ok(Committed::Answered(results)) => {
                let node = stat_of(&results).map(|stat| (after.to_vec(), stat));
                let written = Snapshot { node, witness: witnesses.current() };
                return Ok(Attempt::Written(written.node.is_some().then_some(written)));
            }
            Ok(Committed::Unheard) => return Ok(Attempt::Written(None)),
            Ok(Committed::NoWitness) => return Ok(Attempt::Replaced(None)),
            Err(error) => error,
        };
        let Some(failed) = error.client_error().filter(|error| error.op_index() == Some(0)) else {
            return Err(error);
        };
        match failed.kind() {
            ErrorKind::BadVersion => Ok(Attempt::Overtaken),
            ErrorKind::NoNode if seen.node.is_none() => {
                let made = make_parent(&self.client, path, parents, failed.clone()).await;
                made.map_err(|error| self.failed(error))?;
                Ok(Attempt::Replaced(Some(Snapshot { node: None, witness: None })))
            }
            ErrorKind::NoNode => Ok(Attempt::Replaced(None)),
            ErrorKind::NodeExists => {
                // The witness is created before the node is read, so that one read is enough.
                witnesses.ensure_exists().await?;
                Ok(Attempt::Replaced(None))
            }
            _ => Err(error),
        }
    }

    /// Writes the data whatever the node's version is, and returns the previous data. Returns
    /// `None` if nothing was written, because the node or the witness of `seen` was deleted.
    ///
    /// A transaction cannot read. So a read is sent directly before it, and the versions show
    /// whether another write came in between. The distance to the server does not affect that.
    pub(super) async fn overwrite(
        &self,
        witnesses: &Witnesses,
        seen: &Snapshot,
        after: &[u8],
    ) -> Result<Option<Vec<u8>>, RecipeError> {
        let read = self.client.get_data(&self.path);
        let op = Op::set_data(&*self.path, after, Version::ANY);
        let is_missing = |error: &znode::Error| error.kind() == ErrorKind::NoNode;
        let written = match witnesses.commit(vec![op], seen.witness).await {
            Ok(Committed::Answered(results)) => stat_of(&results),
            Ok(Committed::Unheard) => None,
            Ok(Committed::NoWitness) => return Ok(None),
            Err(error) if error.client_error().is_some_and(is_missing) => return Ok(None),
            Err(error) => return Err(error),
        };
        match (read.await, written) {
            (Ok((before, read)), Some(written))
                if read.version.0.wrapping_add(1) == written.version.0 =>
            {
                Ok(Some(before.to_vec()))
            }
            _ => {
                let what = "the value was written, but the previous value is not known, because \
                            other clients change the node all the time";
                Err(RecipeError::conflict(&self.path, what).but_unknown())
            }
        }
    }

    /// Creates the anchor, unless it exists or the node was deleted.
    async fn anchor(&self) -> Result<(), RecipeError> {
        let anchor = znode::path::join(&self.path, ANCHOR);
        let create = || self.client.create(&anchor, "", CreateMode::Persistent);
        match self.client.retry_idempotent(create).await {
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

/// Returns the metadata of the node that a transaction has written.
fn stat_of(results: &[OpResult]) -> Option<Stat> {
    match results {
        [OpResult::DataSet(stat)] => Some(*stat),
        [OpResult::Created(created)] => Some(created.stat),
        _ => None,
    }
}

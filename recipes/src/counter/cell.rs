//! `Cell`: changes the data of a node by reading it and writing it back, unless another client has
//! written in between. Each change takes effect exactly once, even if replies are lost.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use znode::{
    Client, CreateMode, ErrorKind, Op, OpResult, Parents, Stat, Supervisor, Version, Watched,
};

use super::contention::Contention;
use crate::error::RecipeError;
use crate::node::read_after_sync::read_after_sync;
use crate::node::witness::{Committed, WitnessId, Witnesses};
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::{Pauses, make_parent};

/// How long a change tries again while other clients write first. After that, it fails.
const CONFLICTS_MAX: Duration = Duration::from_secs(30);
/// How long a replacement tries again while other clients write first. After that, it writes
/// without a condition.
const CONDITIONAL_MAX: Duration = Duration::from_secs(1);
/// The name of the persistent child that keeps the servers from deleting a container with its data.
const ANCHOR: &str = "znode-anchor";

/// A node whose data several clients change.
///
/// Changes through one handle and its clones wait for each other.
#[derive(Debug, Clone)]
pub(super) struct Cell {
    client: Client,
    path: Arc<str>,
    parents: Parents,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Executes the writes exactly once. Created with the first change.
    witnesses: OnceLock<Witnesses>,
    /// The data after the last change. If another client has written since, the next change fails,
    /// and is repeated with newly read data. The data is that of the present node only while the
    /// witness beside it exists.
    known: Mutex<Option<(CellValue, Option<WitnessId>)>>,
}

/// The data of the node and its version, or the fact that the node does not exist.
#[derive(Debug, Clone)]
enum CellValue {
    Nothing,
    Data(Vec<u8>, Version),
}

/// Whether the new data of a change depends on the old data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Update,
    Replacement,
}

/// The result of one attempt to write the node.
enum Attempt {
    /// The write has taken effect. `None` if its reply was lost.
    Sealed(Option<Vec<OpResult>>),
    /// Another client has written the data since it was read.
    Overtaken,
    /// The node, its parent or the witness node was created or deleted. The next attempt expects
    /// this data, or has to read the node if it is `None`.
    Replaced(Option<CellValue>),
}

/// What one change remembers of the reads that it needs, from one attempt to the next.
struct Reads {
    /// Whether each read follows a `sync`, so that it returns everything that was acknowledged
    /// before.
    are_final: bool,
    /// The last version for which a write has failed, because another client had already replaced
    /// it.
    outdated: Option<Version>,
    /// Whether the last read has found a node that [may be a container](may_be_container).
    needs_anchor: bool,
    contention: Contention,
}

/// A change that has taken effect: the data before and after it.
#[derive(Debug)]
pub(super) struct Changed {
    /// The data before the change. `None` if the node did not exist.
    pub(super) before: Option<Vec<u8>>,
    pub(super) after: Vec<u8>,
}

impl CellValue {
    fn data(&self) -> Option<&[u8]> {
        match self {
            Self::Nothing => None,
            Self::Data(data, _) => Some(data),
        }
    }

    fn version(&self) -> Option<Version> {
        match self {
            Self::Nothing => None,
            Self::Data(_, version) => Some(*version),
        }
    }
}

impl Reads {
    fn new() -> Self {
        Self {
            are_final: false,
            outdated: None,
            needs_anchor: false,
            contention: Contention::new(),
        }
    }
}

impl Cell {
    /// Creates a handle to the node at `path`. The node need not exist yet. The path is validated
    /// when it is first used.
    pub(super) fn new(client: &Client, path: impl Into<String>) -> Self {
        let client = client.without_deadline();
        let (path, parents) = (path.into().into(), Parents::Container);
        Self { client, path, parents, shared: Arc::default() }
    }

    /// Makes the handle never compress the data.
    pub(super) fn plain(mut self) -> Self {
        self.client = self.client.without_compression();
        self
    }

    /// Sets as which kind of node missing parents are created.
    pub(super) fn set_parents(&mut self, parents: Parents) {
        self.parents = parents;
    }

    /// Returns a stream of the data in each session of a supervisor, or else in this session.
    pub(super) fn watch(&self, supervisor: Option<&Supervisor>) -> Watched<(Bytes, Stat)> {
        match supervisor {
            Some(supervisor) => supervisor.with_view_of(&self.client).watch_data(&self.path),
            None => self.client.watch_data(&self.path),
        }
    }

    /// Returns the data of the node, or `None` if the node does not exist.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error.
    pub(super) async fn read(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        RecipeSpan::begin("get", &self.path).run(pin!(self.read_data())).await
    }

    async fn read_data(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        Ok(match self.read_latest(&mut Reads::new()).await? {
            CellValue::Nothing => None,
            CellValue::Data(data, _) => Some(data),
        })
    }

    /// Writes the data that `change` returns, exactly once, and creates the node if it does not
    /// exist. Calls `change` again with the new data if another client has changed the node first.
    ///
    /// If `change` returns `None` or an error, the node is not changed. Such a result counts only
    /// for data that was up to date during this call. For remembered data, or data from a server
    /// that lags behind, `change` is called again with newer data.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error; any error of `change`; `Conflict` if
    /// other clients always write first.
    ///
    /// # Cancel safety
    /// If the future is dropped, a write that is already queued can still take effect.
    pub(super) async fn change(
        &self,
        change: impl FnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>, RecipeError>,
    ) -> Result<Option<Changed>, RecipeError> {
        let changed = pin!(self.commit_change(Kind::Update, change));
        RecipeSpan::begin("update", &self.path).run(changed).await
    }

    /// Writes `data` exactly once, if `check` accepts the present data. Returns the previous data,
    /// or `None` if the node did not exist.
    ///
    /// # Errors
    /// As [`change`](Self::change). After `Conflict`, the data was written, but the previous data
    /// is not known.
    ///
    /// # Cancel safety
    /// As [`change`](Self::change).
    pub(super) async fn replace(
        &self,
        data: &[u8],
        check: impl Fn(Option<&[u8]>) -> Result<(), RecipeError>,
    ) -> Result<Option<Vec<u8>>, RecipeError> {
        let change = |before: Option<&[u8]>| check(before).map(|()| Some(data.to_vec()));
        let changed = pin!(self.commit_change(Kind::Replacement, change));
        let changed = RecipeSpan::begin("update", &self.path).run(changed).await?;
        Ok(changed.and_then(|changed| changed.before))
    }

    async fn commit_change(
        &self,
        kind: Kind,
        mut change: impl FnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>, RecipeError>,
    ) -> Result<Option<Changed>, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        let known = &mut *self.shared.known.lock().await;
        let (mut reads, mut races) = (Reads::new(), Pauses::new());
        let witnesses = self.witnesses();
        let _kept = witnesses.keep();
        loop {
            let current = witnesses.current();
            let (seen, witness, is_guess) = match known.take() {
                Some((seen, witness)) => (seen, witness.filter(|it| Some(*it) == current), true),
                None => (self.read_latest(&mut reads).await?, current, false),
            };
            let after = match change(seen.data()) {
                Ok(Some(after)) => after,
                // This result counts only for current data: not for remembered data, nor for the
                // data of a server that is behind.
                _ if is_guess => continue,
                _ if !reads.are_final => {
                    reads.are_final = true;
                    continue;
                }
                Ok(None) => {
                    *known = (!reads.needs_anchor).then_some((seen, witness));
                    return Ok(None);
                }
                Err(error) => return Err(error),
            };
            if let CellValue::Data(..) = seen
                && witness.is_none()
            {
                // The node version does not show whether the node was recreated since it was read.
                // So the witness is created first, and the node is read again: it cannot be deleted
                // while the witness exists below it.
                witnesses.ensure_exists().await?;
                continue;
            }
            if std::mem::take(&mut reads.needs_anchor) {
                self.anchor().await?;
            }
            match self.commit(&seen, &after, witness).await? {
                Attempt::Sealed(answer) => {
                    let next = next_version(&seen, answer.as_deref());
                    *known = next
                        .map(|next| (CellValue::Data(after.clone(), next), witnesses.current()));
                    let before = seen.data().map(<[u8]>::to_vec);
                    return Ok(Some(Changed { before, after }));
                }
                // Remembered data may be old, so it does not show that others are writing now.
                Attempt::Overtaken if is_guess => {}
                Attempt::Overtaken => {
                    if kind == Kind::Replacement && reads.contention.has_timed_out(CONDITIONAL_MAX)
                    {
                        if let Some(before) = self.overwrite(&after, witness).await? {
                            return Ok(Some(Changed { before: Some(before), after }));
                        }
                    } else if reads.contention.has_timed_out(CONFLICTS_MAX) {
                        let what = "the change was not made, because other clients have always \
                                    written first; change the node less often, or from clients \
                                    that are equally near to the servers";
                        return Err(RecipeError::conflict(&self.path, what));
                    }
                    reads.outdated = seen.version();
                    if let Some(pause) = reads.contention.lost(self.client.random()) {
                        self.client.runtime().sleep(pause).await;
                    }
                }
                Attempt::Replaced(expected) => {
                    *known = expected.map(|expected| (expected, None));
                    races.next(&self.client).await;
                }
            }
        }
    }

    /// Creates the anchor, unless it exists or the node was deleted.
    async fn anchor(&self) -> Result<(), RecipeError> {
        let anchor = znode::path::join(&self.path, ANCHOR);
        let create = || self.client.create(&anchor, "", CreateMode::Persistent);
        match self.client.retry_idempotent(create).await {
            Err(error) if !matches!(error.kind(), ErrorKind::NodeExists | ErrorKind::NoNode) => {
                Err(RecipeError::client(&self.path, error))
            }
            _ => Ok(()),
        }
    }

    /// Writes the data whatever the node's version is, and returns the previous data. Returns
    /// `None` if nothing was written, because the node or the witness node was deleted.
    ///
    /// A transaction cannot read. So a read is sent directly before it, and the versions show
    /// whether another write came in between. The distance to the server does not affect that.
    async fn overwrite(
        &self,
        after: &[u8],
        witness: Option<WitnessId>,
    ) -> Result<Option<Vec<u8>>, RecipeError> {
        let read = self.client.get_data(&self.path);
        let op = Op::set_data(&*self.path, after, Version::ANY);
        let is_missing = |error: &znode::Error| error.kind() == ErrorKind::NoNode;
        let results = match self.witnesses().commit(vec![op], witness).await {
            Ok(Committed::Answered(results)) => results,
            Ok(Committed::Unheard) => Vec::new(),
            Ok(Committed::NoWitness) => return Ok(None),
            Err(error) if error.client_error().is_some_and(is_missing) => return Ok(None),
            Err(error) => return Err(error),
        };
        match (read.await, &results[..]) {
            (Ok((before, read)), [OpResult::DataSet(written)])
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

    /// Makes one attempt to replace the data `seen` by `after`.
    async fn commit(
        &self,
        seen: &CellValue,
        after: &[u8],
        witness: Option<WitnessId>,
    ) -> Result<Attempt, RecipeError> {
        let path = &*self.path;
        let op = match seen {
            CellValue::Nothing => Op::create(path, after, CreateMode::Persistent),
            CellValue::Data(_, version) if *version == Version::ANY => {
                // Servers count up to this version, which is -1: a write with it would replace any
                // version.
                let what = "the node's version number has overflowed to -1, so the data cannot be \
                            changed safely; to continue, write the data once with Version::ANY";
                return Err(RecipeError::exhausted(path, what));
            }
            CellValue::Data(_, version) => Op::set_data(path, after, *version),
        };
        let error = match self.witnesses().commit(vec![op], witness).await {
            Ok(Committed::Answered(results)) => return Ok(Attempt::Sealed(Some(results))),
            Ok(Committed::Unheard) => return Ok(Attempt::Sealed(None)),
            // Without a witness, the node may have been recreated.
            Ok(Committed::NoWitness) => return Ok(Attempt::Replaced(None)),
            Err(error) => error,
        };
        let Some(failed) = error.client_error().filter(|error| error.op_index() == Some(0)) else {
            return Err(error);
        };
        match (failed.kind(), seen) {
            (ErrorKind::BadVersion, _) => Ok(Attempt::Overtaken),
            (ErrorKind::NoNode, CellValue::Nothing) => {
                let made = make_parent(&self.client, path, self.parents, failed.clone()).await;
                made.map_err(|error| RecipeError::client(path, error))?;
                Ok(Attempt::Replaced(Some(CellValue::Nothing)))
            }
            (ErrorKind::NodeExists, _) => {
                // The witness is created before the node is read, so that one read is enough.
                self.witnesses().ensure_exists().await?;
                Ok(Attempt::Replaced(None))
            }
            (ErrorKind::NoNode, _) => Ok(Attempt::Replaced(None)),
            _ => Err(error),
        }
    }

    /// Reads the node. If the server still returns a version that another client has already
    /// replaced, a write would fail, so the node is read again after a `sync`.
    async fn read_latest(&self, reads: &mut Reads) -> Result<CellValue, RecipeError> {
        let seen = self.read_once(reads).await?;
        if reads.are_final || reads.outdated.is_none() || seen.version() != reads.outdated {
            return Ok(seen);
        }
        reads.are_final = true;
        self.read_once(reads).await
    }

    async fn read_once(&self, reads: &mut Reads) -> Result<CellValue, RecipeError> {
        let (client, path) = (&self.client, &*self.path);
        let asked = client.runtime().now();
        let read = if reads.are_final {
            read_after_sync(client, path, || client.get_data(path)).await
        } else {
            client.retry_idempotent(|| client.get_data(path)).await
        };
        reads.needs_anchor = read.as_ref().is_ok_and(|(_, stat)| may_be_container(stat));
        match read {
            Ok((data, stat)) => {
                reads.contention.read(&stat, client.runtime().now() - asked);
                Ok(CellValue::Data(data.to_vec(), stat.version))
            }
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(CellValue::Nothing),
            Err(error) => Err(RecipeError::client(path, error)),
        }
    }

    fn witnesses(&self) -> &Witnesses {
        let new = || Witnesses::new(&self.client, &self.path, None);
        self.shared.witnesses.get_or_init(new)
    }
}

impl SessionState for Cell {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.client
    }

    fn path(&self) -> &str {
        &self.path
    }

    fn in_session(&self, client: &Client) -> Self {
        Self {
            client: self.client.in_session_of(client).without_deadline(),
            shared: Arc::default(),
            ..self.clone()
        }
    }
}

/// Returns whether a node looks like the parent that another recipe has created: it was never
/// written, and has had a child other than this handle's witness. Servers do not report whether a
/// node is a container.
fn may_be_container(stat: &Stat) -> bool {
    stat.data_length == 0 && stat.version == Version(0) && !matches!(stat.cversion, 0 | 1)
}

/// Returns the version of the data that was written, or `None` if it is not known.
fn next_version(seen: &CellValue, answer: Option<&[OpResult]>) -> Option<Version> {
    match answer {
        Some([OpResult::DataSet(stat)]) => Some(stat.version),
        Some([OpResult::Created(created)]) => Some(created.stat.version),
        Some(_) => None,
        // The reply was lost, and the write took effect.
        None => match seen {
            CellValue::Nothing => Some(Version(0)),
            CellValue::Data(_, Version(version)) => {
                version.checked_add(1).map(Version).filter(|next| *next != Version::ANY)
            }
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests the version after the largest one, which must be read from the server (CURATOR-688).
    #[test]
    fn version_after_an_overflow_is_not_predicted() {
        let at = |version| CellValue::Data(Vec::new(), Version(version));
        assert_eq!(next_version(&CellValue::Nothing, None), Some(Version(0)));
        assert_eq!(next_version(&at(7), None), Some(Version(8)));
        assert_eq!(next_version(&at(i32::MAX), None), None);
        // -1 stands for any version, so it cannot be the next one.
        assert_eq!(next_version(&at(-2), None), None);
    }
}

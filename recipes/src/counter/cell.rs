//! `Cell`: changes the data of a node by reading it and writing it back, unless another client has
//! written in between. Each change takes effect exactly once, even if replies are lost.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use znode::{Client, Parents, Stat, Supervisor, Watched};

use super::contention::Contention;
use super::store::{Attempt, Snapshot, Store};
use crate::error::RecipeError;
use crate::node::witness::Witnesses;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::Pauses;

/// How long a change tries again while other clients write first. After that, it fails.
const CONFLICTS_MAX: Duration = Duration::from_secs(30);
/// How long a replacement tries again while other clients write first. After that, it writes
/// without a condition.
const CONDITIONAL_MAX: Duration = Duration::from_secs(1);

/// A node whose data several clients change.
///
/// Changes through one handle and its clones wait for each other.
#[derive(Debug, Clone)]
pub(super) struct Cell {
    store: Store,
    parents: Parents,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Executes the writes exactly once. Created with the first change.
    witnesses: OnceLock<Witnesses>,
    /// The data after the last change. If another client has written since, the next change fails,
    /// and is repeated with newly read data.
    known: Mutex<Option<Snapshot>>,
}

/// Whether the new data of a change depends on the old data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Update,
    Replacement,
}

/// A change that has taken effect: the data before and after it.
#[derive(Debug)]
pub(super) struct Changed {
    /// The data before the change. `None` if the node did not exist.
    pub(super) before: Option<Vec<u8>>,
    pub(super) after: Vec<u8>,
}

impl Cell {
    /// Creates a handle to the node at `path`. The node need not exist yet. The path is validated
    /// when it is first used.
    pub(super) fn new(client: &Client, path: impl Into<String>) -> Self {
        let store = Store { client: client.without_deadline(), path: path.into().into() };
        Self { store, parents: Parents::Container, shared: Arc::default() }
    }

    /// Makes the handle never compress the data.
    pub(super) fn plain(mut self) -> Self {
        self.store.client = self.store.client.without_compression();
        self
    }

    /// Sets as which kind of node missing parents are created.
    pub(super) fn set_parents(&mut self, parents: Parents) {
        self.parents = parents;
    }

    /// Returns a stream of the data in each session of a supervisor, or else in this session.
    pub(super) fn watch(&self, supervisor: Option<&Supervisor>) -> Watched<(Bytes, Stat)> {
        match supervisor {
            Some(supervisor) => {
                supervisor.with_view_of(&self.store.client).watch_data(&self.store.path)
            }
            None => self.store.client.watch_data(&self.store.path),
        }
    }

    /// Returns the data of the node, or `None` if the node does not exist.
    ///
    /// # Errors
    /// `InvalidPath`; `Client` with the client's own error.
    pub(super) async fn read(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        RecipeSpan::begin("get", &self.store.path).run(pin!(self.read_data())).await
    }

    async fn read_data(&self) -> Result<Option<Vec<u8>>, RecipeError> {
        znode::path::validate(&self.store.path).map_err(RecipeError::invalid_path)?;
        Ok(self.store.read(false).await?.map(|(data, _)| data))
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
        RecipeSpan::begin("update", &self.store.path).run(changed).await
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
        let changed = RecipeSpan::begin("update", &self.store.path).run(changed).await?;
        Ok(changed.and_then(|changed| changed.before))
    }

    async fn commit_change(
        &self,
        kind: Kind,
        mut change: impl FnMut(Option<&[u8]>) -> Result<Option<Vec<u8>>, RecipeError>,
    ) -> Result<Option<Changed>, RecipeError> {
        znode::path::validate(&self.store.path).map_err(RecipeError::invalid_path)?;
        let known = &mut *self.shared.known.lock().await;
        let (mut contention, mut races) = (Contention::new(), Pauses::new());
        let (mut is_synced, mut outdated) = (false, None);
        let (witnesses, runtime) = (self.witnesses(), self.store.client.runtime());
        let _kept = witnesses.keep();
        loop {
            let is_guess = known.is_some();
            let seen = match known.take() {
                Some(seen) => seen,
                None => {
                    let (witness, asked) = (witnesses.current(), runtime.now());
                    let seen = Snapshot { node: self.store.read(is_synced).await?, witness };
                    seen.stat().inspect(|stat| contention.read(stat, runtime.now() - asked));
                    seen
                }
            };
            let version = seen.stat().map(|stat| stat.version);
            if !is_synced && outdated.is_some() && version == outdated {
                is_synced = true;
                continue;
            }
            let after = match change(seen.data()) {
                Ok(Some(after)) => after,
                // This result counts only for current data: not for remembered data, nor for the
                // data of a server that is behind.
                _ if is_guess => continue,
                _ if !is_synced => {
                    is_synced = true;
                    continue;
                }
                unchanged => {
                    *known = Some(seen);
                    return unchanged.map(|_| None);
                }
            };
            match self.store.write(witnesses, &seen, &after, self.parents).await? {
                Attempt::Written(next) => {
                    *known = next;
                    return Ok(Some(Changed { before: seen.node.map(|(data, _)| data), after }));
                }
                // Remembered data may be old, so it does not show that others are writing now.
                Attempt::Overtaken if is_guess => {}
                Attempt::Overtaken => {
                    if kind == Kind::Replacement && contention.has_timed_out(CONDITIONAL_MAX) {
                        if let Some(before) = self.store.overwrite(witnesses, &seen, &after).await?
                        {
                            return Ok(Some(Changed { before: Some(before), after }));
                        }
                    } else if contention.has_timed_out(CONFLICTS_MAX) {
                        let what = "the change was not made, because other clients have always \
                                    written first; change the node less often, or from clients \
                                    that are equally near to the servers";
                        return Err(RecipeError::conflict(&self.store.path, what));
                    }
                    outdated = version;
                    if let Some(pause) = contention.lost(self.store.client.random()) {
                        runtime.sleep(pause).await;
                    }
                }
                Attempt::Replaced(expected) => {
                    *known = expected;
                    races.next(&self.store.client).await;
                }
            }
        }
    }

    fn witnesses(&self) -> &Witnesses {
        let new = || Witnesses::new(&self.store.client, &self.store.path, None);
        self.shared.witnesses.get_or_init(new)
    }
}

impl SessionState for Cell {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.store.client
    }

    fn path(&self) -> &str {
        &self.store.path
    }

    fn in_session(&self, client: &Client) -> Self {
        let client = self.store.client.in_session_of(client).without_deadline();
        let store = Store { client, path: Arc::clone(&self.store.path) };
        Self { store, shared: Arc::default(), ..*self }
    }
}

//! `Publisher`: changes the version index of a configuration exactly once.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use tokio::sync::Mutex;
use znode::{Client, CreateMode, Error, ErrorKind, Op, Parents, Version};

use super::format::encode_index;
use super::settings::Tree;
use super::store::Store;
use super::version_index::VersionIndex;
use crate::error::RecipeError;
use crate::node::witness::{Committed, Witnesses};
use crate::support::in_task::in_task;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::Pauses;

/// A configuration in one session.
#[derive(Debug)]
pub(super) struct Publisher {
    pub(super) store: Store,
    /// The witness node, which shows whether a change was executed. Created with the first change.
    witnesses: OnceLock<Witnesses>,
    /// Locked during a change, so that changes through one handle and its clones are made one after
    /// the other. Only tasks wait for it, because the future of a caller may not be polled.
    turn: Mutex<()>,
}

impl Publisher {
    pub(super) fn new(store: Store) -> Self {
        Self { store, witnesses: OnceLock::new(), turn: Mutex::new(()) }
    }

    /// Changes the version index exactly once, as `plan` says. If the change adds a version with
    /// new settings, `tree` contains them, and the same transaction creates their nodes. Returns
    /// the number of the newest version.
    pub(super) async fn change(
        self: Arc<Self>,
        tree: Option<Tree>,
        plan: impl Fn(&VersionIndex) -> Result<VersionIndex, String> + Send + Sync + 'static,
    ) -> Result<u64, RecipeError> {
        let runtime = self.store.client.runtime().clone();
        in_task(&runtime, async move {
            let changed = pin!(self.commit_change(tree.as_ref(), plan));
            RecipeSpan::begin("publish", self.path()).run(changed).await
        })
        .await
    }

    async fn commit_change(
        &self,
        tree: Option<&Tree>,
        plan: impl Fn(&VersionIndex) -> Result<VersionIndex, String>,
    ) -> Result<u64, RecipeError> {
        let (path, store) = (self.path(), &self.store);
        let _turn = self.turn.lock().await;
        let mut is_synced = false;
        let mut may_lack_versions = false;
        let mut races = Pauses::new();
        let _kept = self.witnesses().keep();
        loop {
            let witness = self.witnesses().current();
            let (before, stat) = store.index(is_synced).await?.unzip();
            let version = stat.map(|stat| stat.version);
            let after = match plan(&before.unwrap_or_default()) {
                Ok(after) if after.is_consistent() && version != Some(Version::ANY) => after,
                Ok(_) => {
                    return Err(RecipeError::exhausted(
                        path,
                        "the largest version number is in use, so no new version can be published",
                    ));
                }
                Err(what) if is_synced => return Err(RecipeError::conflict(path, what)),
                // The server may be behind, so the conflict counts only after a `sync`.
                Err(_) => {
                    is_synced = true;
                    continue;
                }
            };
            if version.is_some() && witness.is_none() {
                // The version of the node does not show whether the index was recreated since it
                // was read. So the witness node is created below the index first, and then the
                // index is read again: it cannot be deleted while it has a child.
                self.witnesses().ensure_exists().await?;
                continue;
            }
            let index = encode_index(&after);
            let mut ops = match version {
                Some(version) => vec![Op::set_data(path, index, version)],
                None => {
                    let made = Op::create(path, index, CreateMode::Persistent);
                    vec![made, store.make_versions()]
                }
            };
            if stat.is_some_and(|stat| may_lack_versions || stat.data_length == 0)
                && !store.has_versions().await?
            {
                ops.push(store.make_versions());
            }
            if let (Some(tree), Some(row)) = (tree, after.newest()) {
                ops.extend(store.make_tree(row.content, tree));
            }
            match self.witnesses().commit(ops, witness).await {
                // Without a witness node, the index may have been recreated since it was read. So
                // it is read again.
                Ok(Committed::NoWitness) => {}
                Ok(Committed::Answered(_) | Committed::Unheard) => {
                    store.clean(&after, self.witnesses()).await;
                    return Ok(after.next - 1);
                }
                Err(error) if lacks_versions(&error) && !may_lack_versions => {
                    may_lack_versions = true;
                }
                Err(error) => self.check_retryable(error, version.is_none()).await?,
            }
            races.next(&store.client).await;
            is_synced = true;
        }
    }

    /// Returns `Ok` if a failed change can be retried: another client has changed the index first,
    /// or the parent node was missing and was created now. Otherwise returns the error.
    async fn check_retryable(&self, error: RecipeError, is_first: bool) -> Result<(), RecipeError> {
        let failed = error.client_error().filter(|error| error.op_index() == Some(0));
        match failed.map(Error::kind) {
            Some(ErrorKind::NoNode) if is_first => {
                let parent = znode::path::parent(self.path()).filter(|parent| *parent != "/");
                // The parent is the root: it is missing only if the client's chroot does not exist.
                let Some(parent) = parent else { return Err(error) };
                let made = self.store.client.ensure_path(parent, Parents::Container).await;
                made.map_err(|error| self.store.failed(error))
            }
            Some(ErrorKind::BadVersion | ErrorKind::NoNode | ErrorKind::NodeExists) => Ok(()),
            _ => Err(error),
        }
    }

    fn witnesses(&self) -> &Witnesses {
        let new = || Witnesses::new(&self.store.client, &self.store.path, None);
        self.witnesses.get_or_init(new)
    }
}

impl SessionState for Publisher {
    type Error = RecipeError;

    fn client(&self) -> &Client {
        &self.store.client
    }

    fn path(&self) -> &str {
        &self.store.path
    }

    fn in_session(&self, client: &Client) -> Self {
        Self::new(self.store.in_session(client))
    }
}

/// Returns whether the tree of a version was refused because another client has deleted its parent.
fn lacks_versions(error: &RecipeError) -> bool {
    error
        .client_error()
        .is_some_and(|it| it.kind() == ErrorKind::NoNode && it.op_index() == Some(1))
}

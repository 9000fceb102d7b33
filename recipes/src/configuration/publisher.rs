//! `Publisher`: changes the version index of a configuration exactly once.

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use tokio::sync::Mutex;
use znode::__private::{ClientInternals, Denials, KeptBy, allow_data, ensure_parent};
use znode::{Client, CreateMode, Error, ErrorKind, Op, Parents, Stat, Version};

use super::format::encode_index;
use super::settings::Tree;
use super::store::Store;
use super::version_index::VersionIndex;
use crate::error::RecipeError;
use crate::node::witness::{Committed, Witnesses};
use crate::support::in_task::in_task;
use crate::support::per_session::SessionState;
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::ConflictBackoff;

/// A configuration in one session.
#[derive(Debug)]
pub(super) struct Publisher {
    pub(super) store: Store,
    /// The witness node, which shows whether a change was executed. Created with the first change.
    witnesses: OnceLock<Witnesses>,
    /// Locked during a change, so that changes through one handle and its clones are serialized.
    /// Only tasks wait for it, because a caller's future may not be polled.
    change_lock: Mutex<()>,
}

impl Publisher {
    pub(super) fn new(store: Store) -> Self {
        Self { store, witnesses: OnceLock::new(), change_lock: Mutex::new(()) }
    }

    /// Changes the version index exactly once, as `plan` says. If the change adds a version with
    /// new settings, `tree` contains them, and the same transaction creates their nodes. Keeps
    /// `kept` versions, and returns the number of the newest one.
    pub(super) async fn change(
        self: Arc<Self>,
        tree: Option<Tree>,
        kept: usize,
        plan: impl Fn(&VersionIndex) -> Result<VersionIndex, String> + Send + Sync + 'static,
    ) -> Result<u64, RecipeError> {
        let runtime = self.store.client.runtime().clone();
        in_task(&runtime, async move {
            let commit = pin!(self.commit_change(tree.as_ref(), kept, plan));
            RecipeSpan::begin("publish", self.path()).run(commit).await
        })
        .await
    }

    /// Reads the index, applies `plan`, and writes the result if the index is unchanged. Retries
    /// with backoff if another client was faster.
    async fn commit_change(
        &self,
        tree: Option<&Tree>,
        kept: usize,
        plan: impl Fn(&VersionIndex) -> Result<VersionIndex, String>,
    ) -> Result<u64, RecipeError> {
        let path = self.path();
        let store = &self.store;
        let _change_guard = self.change_lock.lock().await;
        let mut sync_first = false;
        let mut may_lack_versions = false;
        let mut backoff = ConflictBackoff::new();
        let mut denials = Denials::default();
        let _kept_witness = self.witnesses().keep();

        loop {
            // Only a witness from before the read proves that the index was not recreated since.
            let witness = self.witnesses().current();
            let (before, stat) = store.read_index(sync_first).await?.unzip();
            let node_version = stat.map(|stat| stat.version);

            let before = before.unwrap_or_default();
            let mut after = match plan(&before) {
                Ok(after) => after,
                Err(reason) if sync_first => return Err(RecipeError::conflict(path, reason)),
                // The server may be behind, so the conflict counts only after a `sync`.
                Err(_) => {
                    sync_first = true;
                    continue;
                }
            };
            // The index has run out of numbers, or its node's version has wrapped around to -1,
            // which would make the write unconditional.
            if !after.is_consistent() || node_version == Some(Version::ANY) {
                return Err(RecipeError::exhausted(
                    path,
                    "the largest version number is in use, so no new version can be published",
                ));
            }

            if node_version.is_some() && witness.is_none() {
                // The version of the node does not show whether the index was recreated since it
                // was read. So the witness node is created below the index first, and then the
                // index is read again: it cannot be deleted while it has a child.
                self.witnesses().ensure_exists().await?;
                continue;
            }

            if let Some(tree) = tree
                && let Some(content) = self.repeated_tree(&before, tree).await
            {
                after.share_tree(content);
            }
            if after.next != before.next {
                after = after.trimmed(kept);
            }

            // Another recipe may have created the node. The parent of the trees will keep it.
            if let Some(stat) = &stat {
                match allow_data(&store.client, path, stat, KeptBy::Caller).await {
                    Err(error) if error.kind() == ErrorKind::NoNode => continue,
                    allowed => allowed.map_err(|error| store.wrap_error(error))?,
                }
            }

            let data = encode_index(&after);
            let mut ops = match node_version {
                Some(version) => vec![Op::set_data(path, data, version)],
                None => {
                    vec![Op::create(path, data, CreateMode::Persistent), store.create_versions_op()]
                }
            };
            // The parent of the trees can be missing if someone else has created the index's node
            // without data, or has deleted the parent.
            if stat.is_some_and(|stat| may_lack_versions || stat.data_length == 0)
                && !store.has_versions().await?
            {
                ops.push(store.create_versions_op());
            }
            if let Some(tree) = tree
                && let Some(row) = after.newest()
                && row.content == row.version
            {
                ops.extend(store.create_tree_ops(row.content, tree));
            }

            match self.witnesses().commit(ops, witness).await {
                // Without a witness node, the index may have been recreated since it was read. So
                // it is read again.
                Ok(Committed::NoWitness) => {}
                Ok(Committed::Replied(_) | Committed::ReplyLost) => {
                    store.delete_unused_trees(&after, self.witnesses()).await;
                    return Ok(after.next - 1);
                }
                Err(error) if lacks_versions(&error) && !may_lack_versions => {
                    may_lack_versions = true;
                }
                Err(error) => self.prepare_retry(error, stat.as_ref(), &mut denials).await?,
            }

            backoff.next(&store.client).await;
            sync_first = true;
        }
    }

    /// Returns the number of the stable version's tree, if new nodes for `tree` would be the same.
    /// Otherwise, or if that cannot be read, new nodes repair it.
    async fn repeated_tree(&self, index: &VersionIndex, tree: &Tree) -> Option<u64> {
        let content = index.row(index.stable?)?.content;
        if !self.store.has_tree(content, tree).await {
            return None;
        }

        // The witness has the ACL that this handle's new nodes get.
        let witness = self.witnesses().path()?;
        self.store.has_acl_of(content, &witness).await.then_some(content)
    }

    /// Returns `Ok` if a failed change can be retried: another client has changed the index first,
    /// the parent node was missing and was created now, or a denial may pass. Otherwise returns the
    /// error. `seen` is the index's node, unless the change was to create it.
    async fn prepare_retry(
        &self,
        error: RecipeError,
        seen: Option<&Stat>,
        denials: &mut Denials,
    ) -> Result<(), RecipeError> {
        // The first operation of the transaction writes the index.
        let index_error = error.client_error().filter(|error| error.op_index() == Some(0));
        match index_error.map(Error::kind) {
            Some(ErrorKind::NoNode) if seen.is_none() => {
                let parent = znode::path::parent(self.path()).filter(|parent| *parent != "/");
                // The parent is the root: it is missing only if the client's chroot does not exist.
                let Some(parent) = parent else { return Err(error) };
                let result = ensure_parent(&self.store.client, parent, Parents::Persistent).await;
                result.map_err(|error| self.store.wrap_error(error))
            }
            Some(ErrorKind::BadVersion | ErrorKind::NoNode | ErrorKind::NodeExists) => Ok(()),
            _ => {
                let Some((denial, seen)) = index_error.zip(seen) else { return Err(error) };
                let (client, path) = (&self.store.client, self.path());
                let retries =
                    denials.should_retry(client, path, seen, KeptBy::Caller, denial).await;
                if retries.map_err(|error| self.store.wrap_error(error))? {
                    Ok(())
                } else {
                    Err(error)
                }
            }
        }
    }

    fn witnesses(&self) -> &Witnesses {
        self.witnesses.get_or_init(|| Witnesses::new(&self.store.client, &self.store.path, None))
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
    let Some(error) = error.client_error() else { return false };
    // The second operation of the transaction creates the root of the tree.
    error.kind() == ErrorKind::NoNode && error.op_index() == Some(1)
}

//! The nodes of a configuration. One node is the version index, which says which versions exist and
//! which members have them. Below it, each version has a tree of nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use znode::{Client, CreateMode, ErrorKind, Op, Stat, Version, Zxid};

use super::format::{decode_index, decode_names, encode_names};
use super::settings::Tree;
use super::version_index::VersionIndex;
use crate::error::RecipeError;
use crate::node::read_after_sync::read_after_sync;
use crate::node::witness::{Committed, Witnesses};

/// The name of the node below the version index that is the parent of the trees of all versions.
/// Each tree has the number of its version as its name.
const VERSIONS: &str = "versions";

#[derive(Debug, Clone)]
pub(super) struct Store {
    pub(super) client: Client,
    pub(super) path: Arc<str>,
}

impl Store {
    pub(super) fn new(client: &Client, path: String) -> Self {
        // Without compression, so that clients with and without compression can read each other's
        // data.
        let client = client.without_deadline().without_compression();
        Self { client, path: path.into() }
    }

    /// Returns a store for the same nodes that uses the client of another session.
    pub(super) fn in_session(&self, client: &Client) -> Self {
        Self { client: client.without_deadline().without_compression(), path: self.path.clone() }
    }

    /// Reads the version index. Returns it with the metadata of its node, or `None` if the node
    /// does not exist. If `is_synced` is set, the server first processes all earlier changes.
    ///
    /// # Errors
    /// Returns `InvalidPath`, `Foreign` if the node was not written by this recipe, or `Client`
    /// with the client's own error.
    pub(super) async fn index(
        &self,
        is_synced: bool,
    ) -> Result<Option<(VersionIndex, Stat)>, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;
        let look = || self.client.get_data(&self.path);
        let read = match is_synced {
            true => read_after_sync(&self.client, &self.path, look).await,
            false => self.client.retry_idempotent(look).await,
        };
        match read {
            Ok((data, stat)) => Ok(Some((self.decode(&data)?, stat))),
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    /// Decodes the version index from the data of its node. An empty node has no versions yet.
    ///
    /// # Errors
    /// Returns `Foreign` if the data is not a version index.
    pub(super) fn decode(&self, data: &[u8]) -> Result<VersionIndex, RecipeError> {
        if data.is_empty() {
            return Ok(VersionIndex::default());
        }
        decode_index(data).ok_or_else(|| {
            let what = "the node's data was not written by znode_recipes::Configuration";
            RecipeError::foreign(&self.path, what)
        })
    }

    /// Reads the tree with the settings of version `content`, in two round trips. Returns `None` if
    /// the tree does not exist any more. `index` is the node that has named the version.
    ///
    /// # Errors
    /// Returns `Foreign` if the node was not written by this recipe, or `Client` with the client's
    /// own error.
    pub(super) async fn tree(
        &self,
        content: u64,
        index: &Stat,
    ) -> Result<Option<Tree>, RecipeError> {
        let root = self.root(content);
        let Some((names, mut created)) = self.names(&root).await? else { return Ok(None) };
        let reads = names.into_iter().map(|name| async {
            let path = znode::path::join(&root, &name);
            let read = self.client.retry_idempotent(|| self.client.get_data(&path)).await;
            (name, read)
        });
        let mut tree = Tree::new();
        for (name, read) in join_all(reads).await {
            match read {
                Ok((data, stat)) => {
                    created = created.max(stat.czxid);
                    tree.insert(name, data.to_vec());
                }
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(None),
                Err(error) => return Err(self.failed(error)),
            }
        }
        // A node that is newer than the index was imported, or belongs to a recreated configuration.
        let is_recreated =
            created > index.mzxid && self.created_at(&self.path).await? != Some(index.czxid);
        Ok((!is_recreated).then_some(tree))
    }

    /// Returns whether the parent node of the trees of all versions exists.
    pub(super) async fn has_versions(&self) -> Result<bool, RecipeError> {
        Ok(self.created_at(&znode::path::join(&self.path, VERSIONS)).await?.is_some())
    }

    /// Returns the operation that creates the parent node of the trees of all versions.
    pub(super) fn make_versions(&self) -> Op {
        let path = znode::path::join(&self.path, VERSIONS);
        Op::create(path, "", CreateMode::Persistent)
    }

    /// Returns the operations that create the tree with the settings of version `content`.
    pub(super) fn make_tree(&self, content: u64, tree: &Tree) -> impl Iterator<Item = Op> {
        let root = self.root(content);
        let make = |path, data: &[u8]| Op::create(path, data, CreateMode::Persistent);
        let first = make(root.clone(), &encode_names(tree.keys()));
        let below = tree.iter().map(move |(name, data)| make(znode::path::join(&root, name), data));
        std::iter::once(first).chain(below)
    }

    /// Deletes the trees of versions that `index` does not contain any more. Only does so while the
    /// witness node still exists that existed when the index was written. Without this node, the
    /// index may have been recreated, and the same numbers may belong to other versions. Trees that
    /// cannot be deleted are left for the next client that publishes settings.
    pub(super) async fn clean(&self, index: &VersionIndex, witnesses: &Witnesses) {
        let Some(witness) = witnesses.current() else { return };
        let versions = znode::path::join(&self.path, VERSIONS);
        let listed = self.client.retry_idempotent(|| self.client.get_children(&versions)).await;
        let listed = listed.unwrap_or_default();
        // A name in another notation, such as `007`, was not created by this recipe.
        let number = |name: &String| name.parse().ok().filter(|n: &u64| n.to_string() == *name);
        for content in index.unused_trees(listed.iter().filter_map(number)) {
            let root = self.root(content);
            let Ok(Some((names, _))) = self.names(&root).await else { continue };
            // In reverse order, children are deleted before their parents.
            let below = names.iter().rev().map(|name| znode::path::join(&root, name));
            let ops = below.chain([root.clone()]).map(|path| Op::delete(path, Version::ANY));
            match witnesses.commit(ops.collect(), Some(witness)).await {
                Ok(Committed::NoWitness) => return,
                Ok(Committed::Answered(_) | Committed::Unheard) => {}
                Err(error) if is_missing(&error) => {}
                Err(error) => tracing::warn!(
                    session_id = %self.client.session_id(),
                    path = root,
                    %error,
                    "cannot delete an old version of a configuration; retrying when the next \
                     version is published"
                ),
            }
        }
    }

    async fn created_at(&self, path: &str) -> Result<Option<Zxid>, RecipeError> {
        let stat = self.client.retry_idempotent(|| self.client.exists(path)).await;
        Ok(stat.map_err(|error| self.failed(error))?.map(|stat| stat.czxid))
    }

    /// Returns the names of a tree's nodes, and the transaction that has created its root.
    async fn names(&self, root: &str) -> Result<Option<(BTreeSet<String>, Zxid)>, RecipeError> {
        match self.client.retry_idempotent(|| self.client.get_data(root)).await {
            Ok((data, stat)) => match decode_names(&data) {
                Some(names) => Ok(Some((names, stat.czxid))),
                None => {
                    let what = "the node's data does not describe a version of a configuration";
                    Err(RecipeError::foreign(root, what))
                }
            },
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn root(&self, content: u64) -> String {
        znode::path::join(&self.path, &format!("{VERSIONS}/{content}"))
    }

    pub(super) fn failed(&self, error: znode::Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

/// Returns whether a tree cannot be deleted because another client has deleted it, or a part of it.
fn is_missing(error: &RecipeError) -> bool {
    error.client_error().is_some_and(|error| error.kind() == ErrorKind::NoNode)
}

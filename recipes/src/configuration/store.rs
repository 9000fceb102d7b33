//! The nodes of a configuration. One node is the version index, which says which versions exist and
//! which members have them. Below it, each version has a tree of nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{join, join_all};
use znode::__private::acl::has_hidden_hash;
use znode::__private::read_after_sync;
use znode::{Client, CreateMode, ErrorKind, Op, Stat, Version, Zxid};

use super::format::{decode_index, decode_names, encode_names};
use super::settings::Tree;
use super::version_index::{Row, VersionIndex};
use crate::error::RecipeError;
use crate::node::overwrite::has_data;
use crate::node::witness::{Committed, Witnesses};
use crate::support::retry::none_if_no_node;

/// The name of the node below the version index that is the parent of the trees of all versions.
/// Each tree has the number of its version as its name.
const VERSIONS: &str = "versions";

/// Reads the nodes of a configuration in one session, and builds the operations that write them.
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
    /// does not exist. If `sync_first` is set, a `sync` makes the server process all earlier
    /// changes first.
    ///
    /// # Errors
    /// Returns `InvalidPath`, `Foreign` if the node was not written by this recipe, or `Client`
    /// with the client's own error.
    pub(super) async fn read_index(
        &self,
        sync_first: bool,
    ) -> Result<Option<(VersionIndex, Stat)>, RecipeError> {
        znode::path::validate(&self.path).map_err(RecipeError::invalid_path)?;

        let get_data = || self.client.get_data(&self.path);
        let result = if sync_first {
            read_after_sync(&self.client, &self.path, get_data).await
        } else {
            self.client.retry_idempotent(get_data).await
        };

        let node = none_if_no_node(result).map_err(|error| self.wrap_error(error))?;
        let Some((data, stat)) = node else { return Ok(None) };
        Ok(Some((self.decode(&data)?, stat)))
    }

    /// Reads the index as [`read_index`](Self::read_index) does, and the tree of the version that
    /// `choose` finds in it. Returns `None` if there is no index, or no such version.
    ///
    /// # Errors
    /// As `read_index`. Also `Foreign` if the nodes of the version are missing.
    pub(super) async fn read_version(
        &self,
        sync_first: bool,
        choose: impl Fn(&VersionIndex) -> Option<Row>,
    ) -> Result<Option<(VersionIndex, Row, Tree)>, RecipeError> {
        let mut previous_mzxid = None;
        loop {
            // A retry must see the change that has deleted the version, so it syncs first.
            let syncs = sync_first || previous_mzxid.is_some();
            let Some((index, stat)) = self.read_index(syncs).await? else { return Ok(None) };
            let Some(row) = choose(&index) else { return Ok(None) };
            if let Some(tree) = self.read_tree(row.content, &stat).await? {
                return Ok(Some((index, row, tree)));
            }

            // If the index has changed since, the version may have been deleted because it is old.
            // Otherwise, its nodes are missing.
            if previous_mzxid == Some(stat.mzxid) {
                return Err(RecipeError::missing_version(&self.path, row.version));
            }
            previous_mzxid = Some(stat.mzxid);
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
            let message = "the node's data was not written by znode_recipes::Configuration";
            RecipeError::foreign(&self.path, message)
        })
    }

    /// Reads the tree with the settings of version `content`, in two round trips. Returns `None` if
    /// the tree does not exist any more. `index_stat` is the metadata of the index that named the
    /// version.
    ///
    /// # Errors
    /// Returns `Foreign` if the node was not written by this recipe, or `Client` with the client's
    /// own error.
    pub(super) async fn read_tree(
        &self,
        content: u64,
        index_stat: &Stat,
    ) -> Result<Option<Tree>, RecipeError> {
        let root = self.tree_root(content);
        let Some((names, root_czxid)) = self.read_names(&root).await? else { return Ok(None) };

        // All nodes are read concurrently, in one round trip.
        let reads = names.into_iter().map(|name| async {
            let path = znode::path::join(&root, &name);
            let result = self.client.retry_idempotent(|| self.client.get_data(&path)).await;
            (name, result)
        });
        let mut tree = Tree::new();
        let mut newest_czxid = root_czxid;
        for (name, result) in join_all(reads).await {
            let node = none_if_no_node(result).map_err(|error| self.wrap_error(error))?;
            let Some((data, stat)) = node else { return Ok(None) };
            newest_czxid = newest_czxid.max(stat.czxid);
            tree.insert(name, data.to_vec());
        }

        // A node that is newer than the index was imported, or belongs to a recreated
        // configuration. Only in the second case was the index recreated, too.
        if newest_czxid > index_stat.mzxid {
            let index_czxid = self.created_at(&self.path).await?;
            if index_czxid != Some(index_stat.czxid) {
                return Ok(None);
            }
        }
        Ok(Some(tree))
    }

    /// Returns whether the tree `content` can be read, and is the same as `tree`. This takes one
    /// round trip.
    pub(super) async fn has_tree(&self, content: u64, tree: &Tree) -> bool {
        let root = self.tree_root(content);
        let names = encode_names(tree.keys());
        let nodes = tree.iter().map(|(name, data)| (znode::path::join(&root, name), data));

        let mut comparisons = vec![self.has_data(root.clone(), &names)];
        comparisons.extend(nodes.map(|(path, data)| self.has_data(path, data)));
        join_all(comparisons).await.into_iter().all(|is_same| is_same)
    }

    /// Returns whether the root of the tree `content` is known to have the ACL of the node `other`.
    pub(super) async fn has_acl_of(&self, content: u64, other: &str) -> bool {
        let client = &self.client;
        let root = self.tree_root(content);
        let ours = client.retry_idempotent(|| client.get_acl(&root));
        let theirs = client.retry_idempotent(|| client.get_acl(other));
        let (Ok((ours, _)), Ok((theirs, _))) = join(ours, theirs).await else { return false };
        ours == theirs && !has_hidden_hash(&ours)
    }

    /// Returns whether the parent node of the trees of all versions exists.
    pub(super) async fn has_versions(&self) -> Result<bool, RecipeError> {
        let path = znode::path::join(&self.path, VERSIONS);
        Ok(self.created_at(&path).await?.is_some())
    }

    /// Returns the operation that creates the parent node of the trees of all versions.
    pub(super) fn create_versions_op(&self) -> Op {
        let path = znode::path::join(&self.path, VERSIONS);
        Op::create(path, "", CreateMode::Persistent)
    }

    /// Returns the operations that create the tree with the settings of version `content`.
    pub(super) fn create_tree_ops(&self, content: u64, tree: &Tree) -> impl Iterator<Item = Op> {
        let root = self.tree_root(content);
        let names = encode_names(tree.keys());
        let create_root = Op::create(root.clone(), names.as_slice(), CreateMode::Persistent);
        let create_nodes = tree.iter().map(move |(name, data)| {
            Op::create(znode::path::join(&root, name), data.as_slice(), CreateMode::Persistent)
        });
        std::iter::once(create_root).chain(create_nodes)
    }

    /// Deletes the trees of versions that `index` does not contain any more. Each deletion requires
    /// the witness node that existed when the index was written. Without this node, the index may
    /// have been recreated, and the same numbers may belong to other versions. Trees that cannot be
    /// deleted are left for the next client that publishes settings.
    pub(super) async fn delete_unused_trees(&self, index: &VersionIndex, witnesses: &Witnesses) {
        let Some(witness) = witnesses.current() else { return };

        let versions = znode::path::join(&self.path, VERSIONS);
        let listed = self.client.retry_idempotent(|| self.client.get_children(&versions)).await;
        let listed = listed.unwrap_or_default();
        let unused = index.unused_trees(listed.iter().filter_map(|name| parse_tree_name(name)));

        for content in unused {
            let root = self.tree_root(content);
            let Ok(Some((names, _))) = self.read_names(&root).await else { continue };

            // In reverse order, children are deleted before their parents.
            let descendants = names.iter().rev().map(|name| znode::path::join(&root, name));
            let paths = descendants.chain([root.clone()]);
            let ops = paths.map(|path| Op::delete(path, Version::ANY)).collect();

            match witnesses.commit(ops, Some(witness)).await {
                // The index may have been recreated, so the other trees may be in use, too.
                Ok(Committed::NoWitness) => return,
                Ok(Committed::Replied(_) | Committed::ReplyLost) => {}
                // Another client has deleted the tree, or a part of it.
                Err(error) if error.is_caused_by(ErrorKind::NoNode) => {}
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

    async fn has_data(&self, path: String, data: &[u8]) -> bool {
        has_data(&self.client, &path, data).await.unwrap_or(false)
    }

    /// Returns the `czxid` of a node, or `None` if the node does not exist.
    async fn created_at(&self, path: &str) -> Result<Option<Zxid>, RecipeError> {
        let result = self.client.retry_idempotent(|| self.client.exists(path)).await;
        let stat = result.map_err(|error| self.wrap_error(error))?;
        Ok(stat.map(|stat| stat.czxid))
    }

    /// Returns the names of a tree's nodes and the `czxid` of its root, or `None` if the root does
    /// not exist.
    async fn read_names(
        &self,
        root: &str,
    ) -> Result<Option<(BTreeSet<String>, Zxid)>, RecipeError> {
        let result = self.client.retry_idempotent(|| self.client.get_data(root)).await;
        let node = none_if_no_node(result).map_err(|error| self.wrap_error(error))?;
        let Some((data, stat)) = node else { return Ok(None) };

        let message = "the node's data does not describe a version of a configuration";
        let names = decode_names(&data).ok_or_else(|| RecipeError::foreign(root, message))?;
        Ok(Some((names, stat.czxid)))
    }

    fn tree_root(&self, content: u64) -> String {
        znode::path::join(&self.path, &format!("{VERSIONS}/{content}"))
    }

    pub(super) fn wrap_error(&self, error: znode::Error) -> RecipeError {
        RecipeError::client(&self.path, error)
    }
}

/// Parses the name of a tree's root. A name in another notation, such as `007`, was not created by
/// this recipe.
fn parse_tree_name(name: &str) -> Option<u64> {
    let content: u64 = name.parse().ok()?;
    (content.to_string() == name).then_some(content)
}

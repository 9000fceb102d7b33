//! Creates a node together with its missing ancestors.

use std::collections::BTreeSet;
use std::pin::Pin;

use futures::future::maybe_done;

use super::after_sync::read_after_sync;
use super::retry_idempotent::{RetryBackoff, is_transient, race_policy};
use super::validate_path;
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::reply::Reply;
use crate::error::{Error, ErrorKind};
use crate::framework::containers::with_container_mode;
use crate::ops::Created;
use crate::proto::ErrorCode;
use crate::types::acl::Acl;
use crate::types::create_mode::CreateMode;
use crate::types::mutex::Mutex;
use crate::types::path;
use crate::types::path_limits::{OversizedPath, check_path_limits};

/// How often other clients may delete an ancestor while one call creates the missing ones. After
/// that, the call fails.
const RACES_MAX: u32 = 16;

/// The maximum number of bytes in the paths of the requests that one call sends together.
const PIPELINE_BYTES_MAX: usize = 4 << 20;

/// The maximum number of unreadable ancestors that a session remembers. An application usually has
/// one or two, above its own subtree.
const UNREADABLE_MAX: usize = 64;

/// The kind of nodes to create for missing ancestors.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
/// use znode::Parents;
///
/// client.ensure_path("/app/workers/eu", Parents::Container).await?; // deleted when empty
/// client.ensure_path("/app/config", Parents::Persistent).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Parents {
    /// Persistent nodes, which exist until a client deletes them.
    Persistent,
    /// Container nodes, which the server deletes some time after their last child was deleted. On
    /// servers without containers, such as ZooKeeper before 3.5.1, the client creates persistent
    /// nodes instead; see [`Client::container_mode`].
    ///
    /// The server would delete a container with its data, so these nodes [refuse
    /// `set_data`](crate::manual::recipes#data-at-or-above-a-recipe) until
    /// [`Client::ensure_path`] has made them last, or a method such as [`Client::update`] has
    /// written them.
    ///
    /// Since ZooKeeper 3.10, the server also deletes a container that never had a child, after five
    /// minutes. This concerns the last node of [`Client::ensure_path`].
    Container,
}

/// # Whole paths and trees
impl Client {
    /// Creates a node, as [`create`](Self::create) does, and also its missing ancestors. The new
    /// ancestors have no data, and have the default ACL of this client. A container has that ACL
    /// [with marks](crate::manual::recipes#data-at-or-above-a-recipe).
    ///
    /// The client first tries to create the node itself. If its parent exists, no other request is
    /// needed. Otherwise one round trip finds the deepest ancestor that exists, and a second one
    /// creates all missing ancestors, from top to bottom, however deep the path is. If other
    /// clients create or delete some of these ancestors at the same time, this is not an error.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{CreateMode, Parents};
    ///
    /// let worker = "/app/workers/eu/7";
    /// client.create_with_parents(worker, "", CreateMode::Ephemeral, Parents::Container).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create); after `ConnectionLoss` the node may exist. If an ancestor
    /// cannot be created, the error names that ancestor: for example, `NoChildrenForEphemerals`
    /// names the first ancestor that would have to be a child of an ephemeral node. `NoNode` if the
    /// chroot of this client does not exist (this method does not create the chroot), or if other
    /// clients delete the ancestors again and again. `InvalidPath` before any write if the parent
    /// is missing, and has more than 1,000 levels or 65,536 bytes.
    ///
    /// # Cancel safety
    /// If the future is dropped, queued requests are still executed. So some of the ancestors, or
    /// all of them and the node, may exist afterwards.
    #[doc(alias("creatingParentsIfNeeded", "creatingParentContainersIfNeeded", "makepath"))]
    pub async fn create_with_parents(
        &self,
        path: &str,
        data: impl AsRef<[u8]>,
        mode: CreateMode,
        parents: Parents,
    ) -> Result<Created, Error> {
        let data = data.as_ref();
        let created = self.with_parents(path, parents, || self.create(path, data, mode)).await;
        created.map_err(|error| error.within("create_with_parents"))
    }

    /// Calls `write`, which creates the node at `path`. If that fails with `NoNode`, creates the
    /// missing ancestors and calls it again.
    pub(super) async fn with_parents<T, F>(
        &self,
        path: &str,
        parents: Parents,
        write: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut races = race_policy(RACES_MAX).retries();
        loop {
            match write().await {
                Err(error) if error.kind() == ErrorKind::NoNode => {
                    // For the root and its children, only the chroot can be missing, and this
                    // method does not create that.
                    let Some(parent) = path::parent(path).filter(|parent| *parent != "/") else {
                        return Err(error);
                    };
                    races.pause(self, error).await?;
                    ensure_parent(self, parent, parents).await?;
                }
                result => return result,
            }
        }
    }

    /// Creates `path` and its missing ancestors.
    ///
    /// With [`Parents::Persistent`], `path` stays and takes data, even if a recipe has created it as
    /// a container: this method then [adds the child
    /// `znode-anchor`](crate::manual::recipes#data-at-or-above-a-recipe). It leaves a container as
    /// it is where [`create_or_set`](Self::create_or_set) would fail with `NoAuth`, such as at the
    /// path of a group with members. Other existing nodes are not changed.
    ///
    /// This takes one round trip if all nodes exist, and two if nodes are missing and no other
    /// client creates or deletes them at the same time. The client needs no permission to read the
    /// existing ancestors: if the server refuses a read with `NoAuth`, this also shows that the
    /// ancestor exists. The lookups follow a [`sync`](Self::sync), so they show all earlier
    /// deletions, except at a read-only server. Adding an anchor takes several more round trips.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::Parents;
    ///
    /// client.ensure_path("/app/jobs/done", Parents::Persistent).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`create_with_parents`](Self::create_with_parents), but lost connections cause no error:
    /// requests without a reply are retried, and so are throttled ones. The limits of levels and
    /// bytes apply to `path` itself, if it is missing.
    ///
    /// # Cancel safety
    /// If the future is dropped, queued requests are still executed.
    #[doc(alias("mkdirs", "createContainers"))]
    pub async fn ensure_path(&self, path: &str, parents: Parents) -> Result<(), Error> {
        // The root always exists, and an oversized path gets its own `sync`.
        let is_root = path == "/" && self.chroot().is_root();
        if is_root || path::validate(path).is_err() || check_path_limits(path).is_err() {
            return ensure_parent(self, path, parents).await;
        }

        let mut backoff = RetryBackoff::new(0);
        loop {
            // The lookups follow the `sync` in the same round trip, unless the client's limits
            // allow only one request.
            let mut synced = maybe_done(self.sync(path));
            if self.shared().requests_max == 1 {
                (&mut synced).await;
            }
            let ensured = self.ensure_node(path, parents).await;
            ensured.map_err(|error| error.within("ensure_path"))?;

            (&mut synced).await;
            match Pin::new(&mut synced).take_output() {
                Some(Err(error)) if is_transient(&error) => backoff.wait(self, &error).await,
                // A read-only server has no leader, so its own data has to do.
                Some(Err(error)) if error.kind() != ErrorKind::NotReadOnly => {
                    return Err(error.within("ensure_path"));
                }
                _ => return Ok(()),
            }
        }
    }

    /// Creates `path` and its ancestors, or keeps an existing `path` that should be persistent.
    async fn ensure_node(&self, path: &str, parents: Parents) -> Result<(), Error> {
        let acl = |node: &str| self.acl_for_new_node("create", node).map(<[Acl]>::to_vec);
        let mut races = race_policy(RACES_MAX).retries();
        loop {
            // The read is sent with the lookups, unless the client's limits leave no room for it.
            let is_kept = parents == Parents::Persistent;
            let read = (is_kept && self.pipeline_len(2) == 2).then(|| self.get_acl(path));
            let is_created = self.ensure_path_with(path, parents, acl).await?;
            if is_created || !is_kept {
                return Ok(());
            }

            let kept = match self.read_acl(path, read).await {
                Ok((acl, stat)) => Box::pin(self.keep(path, &acl, &stat)).await,
                Err(error) => Err(error),
            };
            match kept {
                // The servers have deleted the container before it had an anchor.
                Err(error) if error.kind() == ErrorKind::NoNode => races.pause(self, error).await?,
                // The node exists, and this client cannot take it over.
                Err(error)
                    if matches!(error.kind(), ErrorKind::NoAuth | ErrorKind::NotReadOnly) =>
                {
                    return Ok(());
                }
                kept => return kept,
            }
        }
    }

    /// Does what [`ensure_parent`] does, but each missing node gets the ACL that `acl` returns for
    /// its path. Returns whether this call has created `path`.
    ///
    /// # Errors
    /// Those of `ensure_path`, and the first one of `acl`.
    pub(crate) async fn ensure_path_with(
        &self,
        path: &str,
        parents: Parents,
        acl: impl Fn(&str) -> Result<Vec<Acl>, Error> + Send + Sync,
    ) -> Result<bool, Error> {
        validate_path("ensure_path", path).await?;
        if let Err(oversized) = check_path_limits(path) {
            return self.require_existing(path, oversized).await.map(|()| false);
        }

        let mut backoff = RetryBackoff::new(0);
        let mut races = race_policy(RACES_MAX).retries();

        loop {
            let result = match parents {
                Parents::Persistent => {
                    self.create_missing(path, CreateMode::Persistent, &acl).await
                }
                Parents::Container => {
                    with_container_mode(self, |mode| self.create_missing(path, mode, &acl)).await
                }
            };

            match result {
                Err(error) if is_transient(&error) => backoff.wait(self, &error).await,
                Err(error) if is_ancestor_missing(&error) => {
                    races.pause(self, error).await?;
                    // The missing ancestor may be one that was not looked up.
                    self.session_local::<UnreadableNodes>().0.lock().clear();
                    // A server that lags behind may have shown an ancestor that was deleted.
                    self.retry_idempotent(|| self.sync(path)).await?;
                }
                result => return result,
            }
        }
    }

    /// Succeeds if the node at an oversized path exists, so that nothing has to be created.
    async fn require_existing(&self, path: &str, oversized: OversizedPath) -> Result<(), Error> {
        match read_after_sync(self, "/", || self.exists(path)).await {
            Ok(Some(_)) => Ok(()),
            // `NoAuth` proves that the node exists.
            Err(error) if error.kind() == ErrorKind::NoAuth => Ok(()),
            Err(error) if error.kind() != ErrorKind::TooLarge => Err(error),
            _ => Err(Error::oversized_path("ensure_path", path, oversized)),
        }
    }

    /// Tries once to create all missing nodes at `path` and above it, below the deepest ancestor
    /// that exists. Returns whether it has created `path`.
    async fn create_missing(
        &self,
        path: &str,
        mode: CreateMode,
        acl: &(impl Fn(&str) -> Result<Vec<Acl>, Error> + Send + Sync),
    ) -> Result<bool, Error> {
        // This method never creates the chroot, so it can only check that the chroot exists.
        if path == "/" && !self.chroot().is_root() {
            return match self.exists("/").await {
                Ok(None) => {
                    let error =
                        Error::rejected("ensure_path", ErrorCode::NoNode).with_path(Some("/"));
                    Err(error.locate_missing(&self.chroot, false))
                }
                Err(error) if error.kind() != ErrorKind::NoAuth => Err(error),
                _ => Ok(false),
            };
        }

        // Look up all nodes in one round trip.
        let nodes = path_and_ancestors(path);
        let unreadable = self.session_local::<UnreadableNodes>();
        let mut lookups = Vec::with_capacity(nodes.len());
        let mut first_missing = 0;
        for (index, &node) in nodes.iter().enumerate() {
            // An unreadable ancestor is assumed to exist. If it is missing after all, the creation
            // of its child shows that. Nothing would show it for `path` itself.
            if node != path && unreadable.0.lock().contains(&*self.chroot.full(node)) {
                first_missing = index + 1;
            } else {
                lookups.push(index);
            }
        }

        let look_up = |index: &usize| self.exists(nodes[*index]);
        let results = self.pipeline(&lookups, levels_at_once(path), look_up).await;
        for (index, result) in lookups.into_iter().zip(results) {
            match result {
                Ok(Some(_)) => {}
                Ok(None) => continue,
                // `NoAuth` proves that the node exists.
                Err(error) if error.kind() == ErrorKind::NoAuth => {
                    unreadable.remember(&self.chroot.full(nodes[index]));
                }
                Err(error) => return Err(error),
            }
            first_missing = first_missing.max(index + 1);
        }

        let create = |node: &&str| match acl(node) {
            Ok(acl) => self.create_parent_with_acl(node, mode, &acl),
            Err(error) => Reply::refused(error),
        };
        let mut is_created = false;
        for result in self.pipeline(&nodes[first_missing..], levels_at_once(path), create).await {
            is_created = match result {
                Ok(_) => true,
                // Another client has created the node since the lookup.
                Err(error) if error.kind() == ErrorKind::NodeExists => false,
                Err(error) => return Err(error),
            };
        }
        Ok(is_created)
    }
}

/// Does what [`Client::ensure_path`] does, but takes nothing over, and sends no `sync`. It is for
/// callers whose write has just failed with `NoNode`, which has made the server catch up, or whose
/// next write checks the result.
///
/// # Errors
/// As `ensure_path`.
///
/// # Cancel safety
/// If the future is dropped, queued requests are still executed.
pub async fn ensure_parent(client: &Client, path: &str, parents: Parents) -> Result<(), Error> {
    let acl = |node: &str| client.acl_for_new_node("create", node).map(<[Acl]>::to_vec);
    let result = client.ensure_path_with(path, parents, acl).await;
    result.map(drop).map_err(|error| error.within("ensure_path"))
}

/// The nodes for which a server has denied `exists` in this session, by their paths on the server.
/// They are not looked up again, because each denial counts towards an alert.
#[derive(Default)]
struct UnreadableNodes(Mutex<BTreeSet<String>>);

impl UnreadableNodes {
    fn remember(&self, path: &str) {
        let mut paths = self.0.lock();
        if paths.len() < UNREADABLE_MAX {
            paths.insert(path.to_owned());
        }
    }
}

/// Returns whether a create has failed because an ancestor is missing that the client can create.
/// Directly below the root, only the chroot can be missing, and creating it is up to the user.
fn is_ancestor_missing(error: &Error) -> bool {
    if error.kind() != ErrorKind::NoNode {
        return false;
    }
    error.path().and_then(path::parent).is_some_and(|parent| parent != "/")
}

/// Returns for how many levels of `path` a call sends requests together.
pub(crate) fn levels_at_once(path: &str) -> usize {
    PIPELINE_BYTES_MAX / path.len()
}

/// Returns a path and its ancestors without the root, from top to bottom.
fn path_and_ancestors(path: &str) -> Vec<&str> {
    let ends = path.match_indices('/').map(|(index, _)| index).skip(1).chain([path.len()]);
    ends.map(|end| &path[..end]).filter(|path| *path != "/").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ancestors_are_listed_from_top_to_bottom() {
        assert_eq!(path_and_ancestors("/a/bc/d"), ["/a", "/a/bc", "/a/bc/d"]);
        assert_eq!(path_and_ancestors("/a"), ["/a"]);
        assert!(path_and_ancestors("/").is_empty());
    }
}

//! `CacheBuilder`: the settings of a cache, and the method that starts it.

use std::sync::Arc;
use std::time::Duration;

use znode::__private::{ClientInternals, yield_on_error};

use super::handle::{Cache, Task};
use super::mirror::{PathFilter, Reach, Scope};
use super::session::Session;
use super::shared::Shared;
use super::task;
use crate::error::RecipeError;
use crate::support::sessions::Sessions;

/// The default for the longest delay between a reconnect and the reads that follow. Without a
/// delay, a thousand caches would send their reads at the same time.
const JITTER: Duration = Duration::from_millis(500);

/// A builder that sets the options of a new [`Cache`], and starts it.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use std::time::Duration;
/// use znode_recipes::{Cache, CacheBuilder};
///
/// let builder: CacheBuilder = Cache::tree(&client, "/config");
/// let cache = builder.nodes_max(10_000).jitter(Duration::from_secs(2)).start().await?;
/// # Ok(())
/// # }
/// ```
///
/// # Excluding nodes
/// [`depth_max`](Self::depth_max), [`accept_child`](Self::accept_child) and
/// [`traverse_children`](Self::traverse_children) exclude nodes. The cache reads no excluded node
/// and keeps nothing of it. A watch on a tree cannot exclude nodes, so the server still sends an
/// event of about a hundred bytes for each change of an excluded node.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::Cache;
///
/// // Which services have instances, without the data of the instances.
/// let services = Cache::tree(&client, "/services")
///     .depth_max(2)
///     .accept_child(|path| !path.starts_with("/services/internal-"))
///     .traverse_children(|path| path != "/services/archive")
///     .without_data()
///     .start()
///     .await?;
/// println!("{} nodes", services.nodes().len());
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is started"]
#[doc(alias = "CuratorCacheBuilder")]
pub struct CacheBuilder {
    sessions: Sessions,
    path: String,
    reach: Reach,
    nodes_max: usize,
    jitter: Duration,
}

impl CacheBuilder {
    pub(super) fn new(sessions: Sessions, path: String, scope: Scope) -> Self {
        let reach = Reach::new(&path, scope);
        Self { sessions, path, reach, nodes_max: 1_000_000, jitter: JITTER }
    }

    /// Sets the maximum number of nodes, which is one million by default. If there are more nodes,
    /// the cache ends with the error `Exhausted` instead of using up the memory.
    pub fn nodes_max(mut self, nodes: usize) -> Self {
        self.nodes_max = nodes;
        self
    }

    /// Sets the maximum depth of a cache for a [tree](Cache::tree). With depth 0, the cache
    /// contains only the node at its path. With depth 1, it also contains the children of this
    /// node. By default there is no limit. (Curator: `setMaxDepth`.)
    #[doc(alias = "setMaxDepth")]
    pub fn depth_max(mut self, levels: usize) -> Self {
        self.reach.limit_depth(levels);
        self
    }

    /// Sets a function that decides which nodes belong to the cache. If `accept` returns `false`
    /// for the path of a node, the cache contains neither this node nor anything below it. The node
    /// at the cache's own path is never excluded. (Curator: `TreeCacheSelector.acceptChild`.)
    ///
    /// The cache calls `accept` for each node that it finds and for each event. The cache is locked
    /// during each call. So `accept` must be fast, must not use this cache, and must not panic. It
    /// must always return the same result for the same path.
    #[doc(alias = "acceptChild", alias = "TreeCacheSelector")]
    pub fn accept_child(mut self, accept: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        self.reach.accept(PathFilter::new(accept));
        self
    }

    /// Sets a function that decides whose children belong to the cache. If `traverse` returns
    /// `false` for the path of a node, the cache does not list the children of this node, and
    /// contains nothing below it. (Curator: `TreeCacheSelector.traverseChildren`.)
    ///
    /// [`accept_child`](Self::accept_child) lists requirements for its function. `traverse` must
    /// meet the same requirements.
    #[doc(alias = "traverseChildren")]
    pub fn traverse_children(
        mut self,
        traverse: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.reach.traverse(PathFilter::new(traverse));
        self
    }

    /// Leaves out the data of all nodes: the cache reads and stores only their metadata. It still
    /// reports each write. [`data`](crate::CachedNode::data) is always empty, and
    /// [`data_length`](znode::Stat::data_length) is the length of the data at the server. (Curator:
    /// `setCacheData(false)`.)
    ///
    /// Servers before 3.9.2 return the metadata of a node even if the session has no permission to
    /// read the node. With such servers, the cache also contains these nodes.
    #[doc(alias = "setCacheData")]
    pub fn without_data(mut self) -> Self {
        self.reach.exclude_data();
        self
    }

    /// Sets the maximum jitter. After a reconnect, and at the beginning of a new session, the cache
    /// waits for a random delay of up to `time` before it compares all nodes with its copies. This
    /// avoids a thundering herd of caches that send their reads at the same time. The default is
    /// half a second.
    pub fn jitter(mut self, time: Duration) -> Self {
        self.jitter = time;
        self
    }

    /// Starts the cache, and waits until it has read all nodes. If the node at the cache's path
    /// does not exist, the cache is empty until the node is created.
    ///
    /// If the session ends before all nodes were read, a [supervised](Cache::supervised_tree) cache
    /// continues in the next session. A supervised cache also waits while servers are overloaded.
    ///
    /// The session's other requests wait behind the cache's reads. So the cache asks at a time only
    /// for what its link delivers in about a fifteenth of the session timeout, or for 1 MiB if that
    /// is more. It estimates the size of a node from others at the same depth, beginning with eight
    /// of them. If many large nodes follow small ones there, the other requests wait for longer,
    /// and on a slow link, that can cost the session [its
    /// guards](znode::manual::strict_locks#what-a-guard-costs).
    ///
    /// # Errors
    /// - `InvalidPath`, before anything is sent;
    /// - `Exhausted` if there are more nodes than [allowed](Self::nodes_max);
    /// - `Client` with the client's own error: `NoAuth` if the session has no permission to read
    ///   the node at the path of the cache, `Unimplemented` from servers before 3.6, or the end of
    ///   the session. With a supervised cache, the end of the session is an error only if the
    ///   supervisor was closed.
    ///
    /// A supervised cache that this method has returned does not end with errors like `NoAuth`: it
    /// retries.
    ///
    /// # Cancel safety
    /// Cancel safe: if the future is dropped, the cache ends and its watch is removed.
    pub async fn start(self) -> Result<Cache, RecipeError> {
        let Self { sessions, path, reach, nodes_max, jitter } = self;
        yield_on_error(znode::path::validate(&path)).await.map_err(RecipeError::invalid_path)?;

        let sessions = sessions.at_current_session();
        let is_supervised = sessions.is_supervised();
        let session = Session::current(&sessions);
        let shared = Shared::new(session, is_supervised, path, reach, nodes_max, jitter);
        let shared = Arc::new(shared);

        let runtime = sessions.client().runtime().clone();
        let task = runtime.spawn_owned(task::follow(Arc::clone(&shared), sessions));
        let task = Task { shared: Arc::clone(&shared), _task: task };
        let cache = Cache { shared, _task: Arc::new(task) };

        // The handle exists before the wait, so dropping this future ends the task.
        cache.shared.until(|state| state.mirror.is_filled().then_some(())).await?;
        Ok(cache)
    }
}

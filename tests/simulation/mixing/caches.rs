//! How processes use caches. Checks that a cache shows only states that have existed, that its
//! stream of changes leads to its nodes, and that it converges.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::timeout;
use znode::Zxid;
use znode_recipes::{Cache, CacheBuilder, CacheChange, CachedNode};
use znode_testing::NodeView;

use super::calls::{HandleScope, poll_once};
use super::ground_truth::Committed;
use super::process::Process;
use super::watches::{NODES, depth_below};
use super::{POLL, server_path};
use crate::SECOND;

/// Which nodes a cache contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Selection {
    Node,
    Children,
    Tree,
    TwoLevels,
    WithoutNodesNamedB,
    NotBelowNodesNamedA,
}

/// A cache with its options.
struct CacheChecker<'a> {
    process: &'a Process,
    cache: Cache,
    /// The path of the cache on the servers.
    root: String,
    selection: Selection,
    has_data: bool,
}

/// The `czxid`, `mzxid` and data of a node. The number of its children changes without a report.
type Content = (Zxid, Zxid, Box<[u8]>);

/// The content of each node, by its path.
type Snapshot = BTreeMap<Arc<str>, Content>;

/// Starts a random kind of cache, and reads its changes and its nodes.
///
/// Promise (watches and caches): the initial nodes and the changes add up to the cache's nodes, and
/// these equal the servers' data in the end.
pub(super) async fn cache(process: &Process, subpath: &str) -> Option<()> {
    use Selection::{Children, Node, NotBelowNodesNamedA, Tree, TwoLevels, WithoutNodesNamedB};
    let mut scope = HandleScope::new(process, "a cache does not converge");
    let selections =
        [Node, Children, Tree, Tree, TwoLevels, WithoutNodesNamedB, NotBelowNodesNamedA];
    let selection = process.pick(&selections);
    let has_data = !process.once_in(4);

    let builder = builder(process, &scope, &process.path(subpath), selection);
    let builder = if has_data { builder } else { builder.without_data() };
    let cache = process.recipe_call(builder.start()).await.ok()?;
    let (nodes, mut changes) = cache.nodes_and_changes();
    let checker = CacheChecker { process, cache, root: server_path(subpath), selection, has_data };
    let mut replica = snapshot(nodes);
    let mut last_zxids = BTreeMap::new();
    process.count_use();

    while scope.continues(|committed| checker.has_converged(committed)).await {
        if process.sometimes(!process.profile.observes) {
            process.work().await;
        }

        // Wait briefly for a change, and then apply all that are ready.
        let mut received = timeout(POLL, changes.recv()).await.ok();
        if received.is_none() {
            received = poll_once(changes.recv());
        }
        while let Some(change) = received {
            let Some(Ok(change)) = change else {
                scope.check_may_end();
                return None;
            };
            checker.check_and_apply(&mut replica, change);
            received = poll_once(changes.recv());
        }
        if checker.cache.failure().is_some() {
            scope.check_may_end();
            return None;
        }
        assert!(replica == snapshot(checker.cache.nodes()), "the changes of a cache miss a change");

        for node in NODES {
            if checker.selects(&server_path(node)) {
                checker.check_current(node, last_zxids.entry(node).or_default());
            }
        }

        let node = process.pick(&NODES);
        if process.profile.observes && checker.selects(&server_path(node)) {
            match process.random_below(4) {
                0 => checker.check_get_at_least(node).await,
                1 => checker.check_current_after_read(&scope, node).await,
                _ => {}
            }
        }
    }
    Some(())
}

fn builder(
    process: &Process,
    scope: &HandleScope<'_>,
    path: &str,
    selection: Selection,
) -> CacheBuilder {
    let builder = if scope.is_supervised {
        match selection {
            Selection::Node => Cache::supervised_node(&process.supervisor, path),
            Selection::Children => Cache::supervised_children(&process.supervisor, path),
            _ => Cache::supervised_tree(&process.supervisor, path),
        }
    } else {
        match selection {
            Selection::Node => Cache::node(&scope.client, path),
            Selection::Children => Cache::children(&scope.client, path),
            _ => Cache::tree(&scope.client, path),
        }
    };
    let builder = builder.jitter(SECOND * process.pick(&[0, 1]) / 2);

    match selection {
        Selection::TwoLevels => builder.depth_max(1),
        Selection::WithoutNodesNamedB => builder.accept_child(|path| !path.ends_with("/b")),
        Selection::NotBelowNodesNamedA => builder.traverse_children(|path| !path.ends_with("/a")),
        _ => builder,
    }
}

fn snapshot(nodes: Vec<Arc<CachedNode>>) -> Snapshot {
    nodes.into_iter().map(|node| (Arc::clone(&node.path), content(&node))).collect()
}

fn content(node: &CachedNode) -> Content {
    (node.stat.czxid, node.stat.mzxid, node.data.clone())
}

impl CacheChecker<'_> {
    /// Returns whether the node with this path on the servers belongs in the cache.
    fn selects(&self, path: &str) -> bool {
        let Some(depth) = depth_below(&self.root, path) else { return false };
        // The name of the node, and then those of its ancestors.
        let names = path.rsplit('/');
        match self.selection {
            Selection::Node => depth == 0,
            Selection::Children => depth == 1,
            Selection::Tree => true,
            Selection::TwoLevels => depth <= 1,
            Selection::WithoutNodesNamedB => names.take(depth).all(|name| name != "b"),
            Selection::NotBelowNodesNamedA => names.skip(1).take(depth).all(|name| name != "a"),
        }
    }

    /// Returns the data that the cache should have of a node; `None` if the node is unreadable.
    fn expected_data(&self, node: &NodeView) -> Option<Vec<u8>> {
        if self.has_data { self.process.run.swarm.views.main.read(node) } else { Some(Vec::new()) }
    }

    /// Returns whether an entry of the cache, or its absence, is right for a state of the node.
    fn matches(&self, cached: Option<&CachedNode>, node: Option<&NodeView>) -> bool {
        match (cached, node) {
            (Some(cached), Some(node)) => {
                cached.stat.czxid == node.stat.czxid
                    && cached.stat.mzxid == node.stat.mzxid
                    && self.expected_data(node).is_some_and(|data| *data == *cached.data)
            }
            (Some(_), None) => false,
            // A cache leaves out a node that it cannot read.
            (None, Some(node)) => self.expected_data(node).is_none(),
            (None, None) => true,
        }
    }

    /// Returns whether a node was in this state after a transaction, or later.
    fn has_existed(&self, path: &str, cached: Option<&CachedNode>, since: Zxid) -> bool {
        let Some(history) = self.process.history() else { return true };
        history.states_since(path, since).any(|node| self.matches(cached, node))
    }

    /// Returns whether the cache says that it is current, and equals the committed state.
    fn has_converged(&self, committed: &Committed<'_>) -> bool {
        let mut expected = committed.tree(&self.root);
        expected.retain(|node| self.selects(&node.path) && self.expected_data(node).is_some());
        let cached_nodes = self.cache.nodes();
        if !self.cache.is_current() || cached_nodes.len() != expected.len() {
            return false;
        }

        cached_nodes.iter().all(|cached| {
            let path = self.process.to_server_path(&cached.path);
            self.matches(Some(cached), expected.iter().find(|node| node.path == path))
        })
    }

    /// Checks a change, and applies it to the nodes that a reader of the stream has.
    ///
    /// Promise (watches and caches): each change begins with the state in which the previous one
    /// has ended, and leads to a later state that the node has really had.
    fn check_and_apply(&self, replica: &mut Snapshot, change: CacheChange) {
        let (before, after) = match change {
            CacheChange::Created(node) => (None, Some(node)),
            CacheChange::Changed { before, after } => (Some(before), Some(after)),
            CacheChange::Deleted(node) => (Some(node), None),
            _ => return,
        };
        let path = Arc::clone(&before.as_ref().or(after.as_ref()).unwrap().path);
        let node_path = self.process.to_server_path(&path);

        let replaced = replica.remove(&path);
        let follows = replaced == before.as_deref().map(content);
        assert!(follows, "a change of a cache does not follow the last one");
        assert!(self.selects(&node_path), "a cache contains a node that it should leave out");

        if let (Some(before), Some(after)) = (&before, &after) {
            // A recreated node must be reported as deleted and created, not as changed.
            let is_newer =
                before.stat.czxid == after.stat.czxid && before.stat.mzxid < after.stat.mzxid;
            assert!(
                is_newer || self.process.history().is_none(),
                "a cache reports a false change of data"
            );
        }

        let since = before.map_or(Zxid::ZERO, |node| node.stat.mzxid);
        let is_real = self.has_existed(&node_path, after.as_deref(), since);
        assert!(is_real, "a cache reports a state that has not existed");

        if let Some(node) = after {
            replica.insert(path, content(&node));
        }
    }

    /// Checks what [`Cache::current`] returns. `last_zxid` is the zxid of its previous result.
    ///
    /// Promise (watches and caches): a current state is at least as new as its zxid, and that zxid
    /// never decreases.
    fn check_current(&self, subpath: &str, last_zxid: &mut Zxid) {
        let Ok(Some(current)) = self.cache.current(&self.process.path(subpath)) else { return };
        let is_real =
            self.has_existed(&server_path(subpath), current.node.as_deref(), current.zxid);
        assert!(is_real, "a cache says that an outdated state is current");

        assert!(
            current.zxid >= *last_zxid || self.process.history().is_none(),
            "the zxid of a current state decreases"
        );
        *last_zxid = current.zxid;
    }

    /// Promise (watches and caches): a current state is no older than what the session has read.
    async fn check_current_after_read(&self, scope: &HandleScope<'_>, subpath: &str) {
        let client = scope.current_client();
        let path = self.process.path(subpath);
        let seen_before = client.last_zxid();
        let Ok(stat) = client.exists(&path).await else { return };
        let seen = stat.map_or(seen_before, |stat| stat.mzxid);

        let Ok(Some(current)) = self.cache.current(&path) else { return };
        let is_fresh = self.has_existed(&server_path(subpath), current.node.as_deref(), seen);
        assert!(is_fresh, "a current state is older than what the session has read");
    }

    /// Promise (watches and caches): `get_at_least` returns no state from before its zxid.
    async fn check_get_at_least(&self, subpath: &str) {
        let process = self.process;
        let path = process.path(subpath);
        let Some(zxid) = process.history().map(|history| history.last) else { return };
        let Ok(node) = process.recipe_call(self.cache.get_at_least(&path, zxid)).await else {
            return;
        };

        let is_fresh = self.has_existed(&server_path(subpath), node.as_deref(), zxid);
        assert!(is_fresh, "get_at_least returns an older state");
    }
}

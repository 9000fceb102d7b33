//! How programs use caches. Checks that a cache shows only states that have existed, that its
//! changes lead to its nodes, and that it converges.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::timeout;
use znode::Zxid;
use znode_recipes::{Cache, CacheBuilder, CacheChange, CachedNode};
use znode_testing::NodeView;

use super::calls::{Stay, at_once};
use super::ground_truth::Committed;
use super::process::Program;
use super::watches::{NODES, depth};
use super::{POLL, rooted};
use crate::SECOND;

/// Which nodes a cache contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Node,
    Children,
    Tree,
    TwoLevels,
    WithoutNodesNamedB,
    NotBelowNodesNamedA,
}

/// A cache with its options.
struct Subject<'a> {
    program: &'a Program,
    cache: Cache,
    /// The path of the cache on the servers.
    root: String,
    scope: Scope,
    has_data: bool,
}

/// The `czxid`, `mzxid` and data of each node. The number of its children changes without a report.
type Nodes = BTreeMap<Arc<str>, (Zxid, Zxid, Box<[u8]>)>;

pub(super) async fn cache(program: &Program, below: &str) -> Option<()> {
    use Scope::{Children, Node, NotBelowNodesNamedA, Tree, TwoLevels, WithoutNodesNamedB};
    let mut stay = Stay::new(program, "a cache does not converge");
    let scopes = [Node, Children, Tree, Tree, TwoLevels, WithoutNodesNamedB, NotBelowNodesNamedA];
    let (scope, has_data) = (program.pick(&scopes), program.below(4) > 0);
    let builder = builder(program, &stay, &program.path(below), scope);
    let builder = if has_data { builder } else { builder.without_data() };
    let cache = program.recipe_call(builder.start()).await.ok()?;
    let (nodes, mut changes) = cache.nodes_and_changes();
    let subject = Subject { program, cache, root: rooted(below), scope, has_data };
    let (mut copy, mut zxids) = (by_path(nodes), BTreeMap::new());
    program.count_use();
    while stay.goes_on(|committed| subject.equals(committed)).await {
        if program.sometimes(!program.habits.asks) {
            program.work_a_step().await;
        }
        let mut first = timeout(POLL, changes.recv()).await.ok();
        while let Some(change) = first.take().or_else(|| at_once(changes.recv())) {
            let Some(Ok(change)) = change else { return stay.check_end() };
            subject.apply(&mut copy, change);
        }
        if subject.cache.failure().is_some() {
            return stay.check_end();
        }
        assert!(copy == by_path(subject.cache.nodes()), "the changes of a cache miss a change");
        for below in NODES.into_iter().filter(|below| subject.contains(&rooted(below))) {
            subject.check_current(below, zxids.entry(below).or_default());
        }
        let below = program.pick(&NODES);
        if program.habits.asks && subject.contains(&rooted(below)) {
            match program.below(4) {
                0 => subject.check_at_least(below).await,
                1 => subject.check_after_read(&stay, below).await,
                _ => None,
            };
        }
    }
    Some(())
}

fn builder(program: &Program, stay: &Stay<'_>, path: &str, scope: Scope) -> CacheBuilder {
    let (supervisor, client) = (&program.supervisor, &stay.client);
    let builder = match (scope, stay.is_supervised) {
        (Scope::Node, true) => Cache::supervised_node(supervisor, path),
        (Scope::Node, false) => Cache::node(client, path),
        (Scope::Children, true) => Cache::supervised_children(supervisor, path),
        (Scope::Children, false) => Cache::children(client, path),
        (_, true) => Cache::supervised_tree(supervisor, path),
        (_, false) => Cache::tree(client, path),
    };
    let builder = builder.jitter(SECOND * program.pick(&[0, 1]) / 2);
    match scope {
        Scope::TwoLevels => builder.depth_max(1),
        Scope::WithoutNodesNamedB => builder.accept_child(|path| !path.ends_with("/b")),
        Scope::NotBelowNodesNamedA => builder.traverse_children(|path| !path.ends_with("/a")),
        _ => builder,
    }
}

fn by_path(nodes: Vec<Arc<CachedNode>>) -> Nodes {
    nodes.into_iter().map(|node| (Arc::clone(&node.path), content(&node))).collect()
}

fn content(node: &CachedNode) -> (Zxid, Zxid, Box<[u8]>) {
    (node.stat.czxid, node.stat.mzxid, node.data.clone())
}

impl Subject<'_> {
    fn contains(&self, path: &str) -> bool {
        let Some(depth) = depth(&self.root, path) else { return false };
        let names = path.rsplit('/');
        match self.scope {
            Scope::Node => depth == 0,
            Scope::Children => depth == 1,
            Scope::Tree => true,
            Scope::TwoLevels => depth <= 1,
            Scope::WithoutNodesNamedB => names.take(depth).all(|name| name != "b"),
            Scope::NotBelowNodesNamedA => names.skip(1).take(depth).all(|name| name != "a"),
        }
    }

    /// Returns the data that the cache has of a node; `None` if the node is unreadable.
    fn read(&self, node: &NodeView) -> Option<Vec<u8>> {
        if self.has_data { self.program.run.swarm.views.main.read(node) } else { Some(Vec::new()) }
    }

    fn shows(&self, copy: Option<&CachedNode>, node: Option<&NodeView>) -> bool {
        let (Some(copy), Some(node)) = (copy, node) else {
            // A cache leaves out a node that it cannot read.
            return copy.is_none() && node.is_none_or(|node| self.read(node).is_none());
        };
        (copy.stat.czxid, copy.stat.mzxid) == (node.stat.czxid, node.stat.mzxid)
            && self.read(node).is_some_and(|data| *data == *copy.data)
    }

    /// Returns whether a node was in this state after a transaction, or later.
    fn has_existed(&self, path: &str, copy: Option<&CachedNode>, since: Zxid) -> bool {
        let Some(history) = self.program.history() else { return true };
        history.since(path, since).any(|state| self.shows(copy, state))
    }

    fn equals(&self, committed: &Committed<'_>) -> bool {
        let mut nodes = committed.tree(&self.root);
        nodes.retain(|node| self.contains(&node.path) && self.read(node).is_some());
        let copies = self.cache.nodes();
        let is_shown = |copy: &Arc<CachedNode>| {
            let path = self.program.absolute(&copy.path);
            self.shows(Some(copy), nodes.iter().find(|node| node.path == path))
        };
        self.cache.is_current() && copies.len() == nodes.len() && copies.iter().all(is_shown)
    }

    /// Applies a change to the nodes that a reader of the stream has.
    fn apply(&self, nodes: &mut Nodes, change: CacheChange) {
        let (before, after) = match change {
            CacheChange::Created(node) => (None, Some(node)),
            CacheChange::Changed { before, after } => (Some(before), Some(after)),
            CacheChange::Deleted(node) => (Some(node), None),
            _ => return,
        };
        let path = Arc::clone(&before.as_ref().or(after.as_ref()).unwrap().path);
        let follows = nodes.remove(&path) == before.as_deref().map(content);
        assert!(follows, "a change of a cache does not follow the last one");
        let (absolute, since) = (self.program.absolute(&path), before.as_ref().map(|it| it.stat));
        assert!(self.contains(&absolute), "a cache contains a node that it should leave out");
        if let (Some(before), Some(after)) = (since, &after) {
            let is_next = before.czxid == after.stat.czxid && before.mzxid < after.stat.mzxid;
            assert!(
                is_next || self.program.history().is_none(),
                "a cache reports a false change of data"
            );
        }
        let since = since.map_or(Zxid::ZERO, |stat| stat.mzxid);
        let is_real = self.has_existed(&absolute, after.as_deref(), since);
        assert!(is_real, "a cache reports a state that has not existed");
        nodes.extend(after.map(|node| (path, content(&node))));
    }

    /// Checks what [`Cache::current`] returns. `newest` is the zxid of its previous result.
    fn check_current(&self, below: &str, newest: &mut Zxid) {
        let Ok(Some(current)) = self.cache.current(&self.program.path(below)) else { return };
        let is_real = self.has_existed(&rooted(below), current.node.as_deref(), current.zxid);
        assert!(is_real, "a cache says that an outdated state is current");
        let is_newer = current.zxid >= std::mem::replace(newest, current.zxid);
        assert!(
            is_newer || self.program.history().is_none(),
            "the zxid of a current state decreases"
        );
    }

    async fn check_after_read(&self, stay: &Stay<'_>, below: &str) -> Option<()> {
        let (client, path) = (stay.session(), self.program.path(below));
        let before = client.last_zxid();
        let seen = client.exists(&path).await.ok()?.map_or(before, |stat| stat.mzxid);
        let current = self.cache.current(&path).ok()??;
        let is_new = self.has_existed(&rooted(below), current.node.as_deref(), seen);
        assert!(is_new, "a current state is older than what the session has read");
        Some(())
    }

    async fn check_at_least(&self, below: &str) -> Option<()> {
        let (program, path) = (self.program, self.program.path(below));
        let zxid = program.history()?.last;
        let node = program.recipe_call(self.cache.get_at_least(&path, zxid)).await.ok()?;
        let is_new = self.has_existed(&rooted(below), node.as_deref(), zxid);
        assert!(is_new, "get_at_least returns an older state");
        Some(())
    }
}

//! `Scope` and `Reach`: decide which nodes belong to a cache, which nodes the cache reads, and
//! whether it reads their data.

use std::fmt;
use std::sync::Arc;

use znode::path::parent;

/// Which nodes belong to a cache, relative to its path, the root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cache) enum Scope {
    /// Only the root.
    Node,
    /// The direct children of the root.
    Children,
    /// The root and everything below it.
    Tree,
}

/// Which nodes belong to a cache: its scope and its root, without the nodes that the user has
/// excluded.
#[derive(Debug, Clone)]
pub(in crate::cache) struct Reach {
    root: Arc<str>,
    scope: Scope,
    /// The maximum number of levels below the root.
    depth_max: usize,
    /// Accepts those nodes below the root that belong to the cache, if their parents do.
    accepted: Option<PathFilter>,
    /// Accepts those nodes whose children belong to the cache.
    traversed: Option<PathFilter>,
    with_data: bool,
}

/// A user's function that accepts or excludes paths.
#[derive(Clone)]
pub(in crate::cache) struct PathFilter(Arc<dyn Fn(&str) -> bool + Send + Sync>);

impl Reach {
    pub(in crate::cache) fn new(root: &str, scope: Scope) -> Self {
        let depth_max = match scope {
            Scope::Node => 0,
            Scope::Children => 1,
            Scope::Tree => usize::MAX,
        };
        Self {
            root: root.into(),
            scope,
            depth_max,
            accepted: None,
            traversed: None,
            with_data: true,
        }
    }

    /// Excludes all nodes that are more than `depth_max` levels below the root.
    pub(in crate::cache) fn limit_depth(&mut self, depth_max: usize) {
        self.depth_max = self.depth_max.min(depth_max);
    }

    /// Excludes all nodes below the root that the filter does not accept, and everything below
    /// them.
    pub(in crate::cache) fn accept(&mut self, filter: PathFilter) {
        self.accepted = Some(filter);
    }

    /// Excludes everything below those nodes that the filter does not accept.
    pub(in crate::cache) fn traverse(&mut self, filter: PathFilter) {
        self.traversed = Some(filter);
    }

    /// Excludes the data of all nodes, but not their metadata.
    pub(in crate::cache) fn exclude_data(&mut self) {
        self.with_data = false;
    }

    pub(in crate::cache) fn root(&self) -> &Arc<str> {
        &self.root
    }

    /// Returns whether the cache reads no node except its root.
    pub(in crate::cache) fn is_root_only(&self) -> bool {
        self.depth_max == 0
    }

    /// Returns whether a node belongs to the cache.
    pub(in crate::cache) fn contains(&self, path: &str) -> bool {
        self.covers(path) && self.is_selected(path)
    }

    /// Returns whether a node that the cache has read belongs to the cache. Since the cache has
    /// read it, no filter excludes it.
    pub(super) fn covers(&self, path: &str) -> bool {
        let is_excluded_root = self.scope == Scope::Children && *path == *self.root;
        !is_excluded_root && self.depth(path).is_some_and(|depth| depth <= self.depth_max)
    }

    /// Returns whether the cache reads the node at `path`: it belongs to the cache, or is the root,
    /// which lists the others.
    pub(super) fn reads(&self, path: &str) -> bool {
        *path == *self.root || self.contains(path)
    }

    pub(super) fn reads_data(&self) -> bool {
        self.with_data
    }

    /// Returns whether the cache needs the names of the children of a node that it reads.
    pub(super) fn reads_children(&self, path: &str) -> bool {
        let is_above_depth_max = self.depth(path).is_some_and(|depth| depth < self.depth_max);
        is_above_depth_max && accepts(self.traversed.as_ref(), path)
    }

    /// Returns how many levels a node is below the root. Returns `None` if it is neither the root
    /// nor below it.
    fn depth(&self, path: &str) -> Option<usize> {
        if *path == *self.root {
            return Some(0);
        }
        let relative = path.strip_prefix(self.root.trim_end_matches('/'))?;
        relative.starts_with('/').then(|| relative.matches('/').count())
    }

    /// Returns whether the filters accept the node at `path`, and all nodes between the root and
    /// this one.
    fn is_selected(&self, path: &str) -> bool {
        if self.accepted.is_none() && self.traversed.is_none() {
            return true;
        }

        let mut current = path;
        while *current != *self.root {
            let Some(parent_path) = parent(current) else {
                return accepts(self.accepted.as_ref(), current);
            };
            let is_traversed = accepts(self.traversed.as_ref(), parent_path);
            if !is_traversed || !accepts(self.accepted.as_ref(), current) {
                return false;
            }
            current = parent_path;
        }
        true
    }
}

/// Returns whether a filter accepts a path. Without a filter, all paths are accepted.
fn accepts(filter: Option<&PathFilter>, path: &str) -> bool {
    filter.is_none_or(|PathFilter(accepts)| accepts(path))
}

impl PathFilter {
    pub(in crate::cache) fn new(accepts: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(accepts))
    }
}

impl fmt::Debug for PathFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PathFilter")
    }
}

impl fmt::Display for Reach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.scope {
            Scope::Node => write!(f, "the node {}", self.root)?,
            Scope::Children => write!(f, "the children of {}", self.root)?,
            Scope::Tree => write!(f, "{} and the nodes below it", self.root)?,
        }
        if self.scope == Scope::Tree && self.depth_max < usize::MAX {
            write!(f, ", to a depth of {}", self.depth_max)?;
        }
        if self.accepted.is_some() || self.traversed.is_some() {
            f.write_str(", without the nodes that the cache's filters exclude")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATHS: [&str; 6] = ["/", "/r", "/r/a", "/r/a/b", "/ra", "/q"];

    fn contained(reach: &Reach) -> Vec<&'static str> {
        PATHS.into_iter().filter(|path| reach.contains(path)).collect()
    }

    #[test]
    fn scope_determines_which_nodes_belong_to_a_cache() {
        let contained = |root, scope| contained(&Reach::new(root, scope));
        assert_eq!(contained("/r", Scope::Node), ["/r"]);
        assert_eq!(contained("/r", Scope::Children), ["/r/a"]);
        assert_eq!(contained("/r", Scope::Tree), ["/r", "/r/a", "/r/a/b"]);
        assert_eq!(contained("/", Scope::Node), ["/"]);
        assert_eq!(contained("/", Scope::Children), ["/r", "/ra", "/q"]);
        assert_eq!(contained("/", Scope::Tree), PATHS);
    }

    #[test]
    fn depth_counts_levels_below_the_root() {
        for (root, depth, expected) in [
            ("/", 0, &["/"][..]),
            ("/", 1, &["/", "/r", "/ra", "/q"]),
            ("/", 2, &["/", "/r", "/r/a", "/ra", "/q"]),
            ("/r", 0, &["/r"]),
            ("/r", 1, &["/r", "/r/a"]),
        ] {
            let mut reach = Reach::new(root, Scope::Tree);
            reach.limit_depth(depth);
            assert_eq!(contained(&reach), expected, "{root} {depth}");
            assert_eq!(reach.is_root_only(), depth == 0);
            for &path in expected {
                let is_last = expected.iter().all(|other| parent(other) != Some(path));
                assert!(is_last || reach.reads_children(path), "{path}");
            }
        }
        let mut node = Reach::new("/r", Scope::Node);
        node.limit_depth(5);
        assert_eq!(contained(&node), ["/r"]);
    }

    #[test]
    fn excluding_a_node_also_excludes_its_descendants() {
        let mut reach = Reach::new("/r", Scope::Tree);
        // The root itself is not excluded.
        reach.accept(PathFilter::new(|path| !matches!(path, "/r" | "/r/a")));
        assert_eq!(contained(&reach), ["/r"]);
        assert!(reach.reads_children("/r"));
        let mut reach = Reach::new("/r", Scope::Tree);
        reach.traverse(PathFilter::new(|path| path != "/r/a"));
        assert_eq!(contained(&reach), ["/r", "/r/a"]);
        assert!(reach.reads_children("/r") && !reach.reads_children("/r/a"));
    }
}

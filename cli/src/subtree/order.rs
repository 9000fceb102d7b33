//! The order of the nodes in an export: depth first, and siblings by name.
//!
//! In this order, a subtree of any size can be checked, compared and written while only the
//! ancestors of one node are in memory. A file that was written by hand may have any order in which
//! each node comes after its parent. Such a file is sorted with an index, whose size is limited.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// The maximum number of bytes of the index, enough for several 100,000 nodes.
const INDEX_LEN_MAX: usize = 64 << 20;
/// About the number of bytes that a node takes in the index, besides its path.
const ENTRY_LEN: usize = 96;

/// Compares two paths in the order of an export.
pub(crate) fn compare(one: &str, other: &str) -> Ordering {
    one.split('/').cmp(other.split('/'))
}

/// Returns whether a path is `above`, or lies below it.
pub(crate) fn is_within(path: &str, above: &str) -> bool {
    let rest = path.strip_prefix(above);
    above == "/" || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether a path can come directly after `last` in an export.
pub(crate) fn can_follow(path: &str, last: Option<&str>) -> bool {
    match (znode::path::parent(path), last) {
        (Some(parent), Some(last)) => is_within(last, parent) && compare(last, path).is_lt(),
        (parent, last) => parent.is_none() && last.is_none(),
    }
}

/// Checks that paths form a tree, and finds the order in which they have to be read.
#[derive(Debug)]
pub(crate) struct Sorter {
    last: Option<String>,
    is_sorted: bool,
    /// The position of each node by its [`key`]. It is emptied when it becomes too large.
    index: BTreeMap<String, u64>,
    /// How many more bytes the index can take. `None` after it was emptied.
    room: Option<usize>,
}

impl Sorter {
    pub(crate) fn new() -> Self {
        Self { last: None, is_sorted: true, index: BTreeMap::new(), room: Some(INDEX_LEN_MAX) }
    }

    /// Returns the last path that was added.
    pub(crate) fn last(&self) -> Option<&str> {
        self.last.as_deref()
    }

    /// Adds the next path of a file, and the position at which its node can be read again.
    ///
    /// # Errors
    /// Returns why the path cannot come here.
    pub(crate) fn add(&mut self, path: &str, position: u64) -> Result<(), String> {
        self.is_sorted &= can_follow(path, self.last());
        self.room = self.room.and_then(|room| room.checked_sub(ENTRY_LEN + path.len()));

        if self.room.is_some() {
            let parent = znode::path::parent(path);
            let has_parent = parent.is_none_or(|parent| self.index.contains_key(&key(parent)));
            if !has_parent || self.index.insert(key(path), position).is_some() {
                return Err(format!(
                    "the path {path:?} must appear only once, and after its parent; the first path \
                     must be \"/\""
                ));
            }
        } else if self.is_sorted {
            // The index is full, but a sorted input does not need it.
            self.index.clear();
        } else {
            return Err(format!(
                "node {path:?}: an input with this many nodes must have the order of `znode \
                 export`: each node once, directly followed by the nodes below it, and siblings \
                 sorted by name"
            ));
        }

        self.last = Some(path.to_owned());
        Ok(())
    }

    /// Returns the positions of the nodes in the order of an export, or `None` if the nodes were
    /// added in this order.
    pub(crate) fn positions(self) -> Option<Vec<u64>> {
        (!self.is_sorted).then(|| self.index.into_values().collect())
    }
}

/// Returns a text that is sorted as [`compare`] sorts the path. No path contains NUL.
fn key(path: &str) -> String {
    path.replace('/', "\0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_sorted_depth_first() {
        let mut sorter = Sorter::new();
        for (path, position) in ["/", "/a b", "/a", "/a b/c", "/a/z"].into_iter().zip(0..) {
            sorter.add(path, position).unwrap();
        }
        assert_eq!(sorter.positions(), Some(vec![0, 2, 4, 1, 3]));
        assert!(compare("/a/z", "/a b").is_lt() && compare("/", "/ ").is_lt());
    }

    #[test]
    fn only_sorted_nodes_can_exceed_the_index() {
        for wrong in ["/a", "/c", "/d/e", "/"] {
            let mut sorter = Sorter { room: Some(3 * ENTRY_LEN), ..Sorter::new() };
            for path in ["/", "/b", "/b/x", "/b/x/y", "/c"] {
                sorter.add(path, 0).unwrap();
            }
            assert!(sorter.index.is_empty());
            assert!(sorter.add(wrong, 0).unwrap_err().contains("must have the order"), "{wrong}");
        }
    }
}

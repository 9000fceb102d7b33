//! An index of the watches that are only in long lists.
//!
//! The watch of a connection on a path is usually found by searching a short list: the list of
//! watches on the path, or the list of watches of the connection. If a thousand clients watch the
//! same thousand nodes, both lists are long. Only such watches are in this index, since it needs
//! about a third of the memory of the watches themselves.

use std::iter::successors;

use super::{NIL, Watches};

/// The maximum length of a list that is searched. It is smaller in tests, so that tests need only
/// few watches to use the index.
pub(super) const SEARCHED_MAX: u32 = if cfg!(test) { 2 } else { 32 };

impl Watches {
    /// Returns the watch of a connection on a path, if both have more than [`SEARCHED_MAX`]
    /// watches.
    #[cold]
    pub(super) fn find_crowded(&self, path: u32, conn: u32) -> Option<u32> {
        let is_same = |id| (self.watches[id].path, self.watches[id].conn) == (path, conn);
        self.crowded.find(self.hash_pair(path, conn), is_same)
    }

    /// Updates the index after a watch was added, or before it is removed. This watch can make a
    /// list too long to be searched, or short enough again. In this case, the other watches in the
    /// list are added to the index or removed from it, too.
    #[cold]
    pub(super) fn update_crowded(&mut self, id: u32, is_added: bool) {
        let path = self.watches[id].path;
        let conn = self.watches[id].conn;
        let path_count = self.paths[path].count;
        let conn_count = self.by_conn[conn as usize].count;

        let mut affected = Vec::new();
        if path_count.min(conn_count) > SEARCHED_MAX {
            affected.push((id, path, conn));
        }

        // If one of the two lists crosses the limit, that affects each of its watches whose other
        // list is long, too.
        let entry = |id: u32| (id, self.watches[id].path, self.watches[id].conn);
        if path_count == SEARCHED_MAX + 1 {
            let next = |id: &u32| some(self.watches[*id].on_path.after);
            let others =
                successors(some(self.paths[path].first), next).filter(|other| *other != id);
            let is_long =
                |(_, _, conn): &(u32, u32, u32)| self.by_conn[*conn as usize].count > SEARCHED_MAX;
            affected.extend(others.map(entry).filter(is_long));
        }
        if conn_count == SEARCHED_MAX + 1 {
            let next = |id: &u32| some(self.watches[*id].of_conn.after);
            let first = some(self.by_conn[conn as usize].first);
            let others = successors(first, next).filter(|other| *other != id);
            let is_long = |(_, path, _): &(u32, u32, u32)| self.paths[*path].count > SEARCHED_MAX;
            affected.extend(others.map(entry).filter(is_long));
        }

        for (id, path, conn) in affected {
            let hash = self.hash_pair(path, conn);
            if is_added {
                self.crowded.insert(hash, id);
            } else {
                self.crowded.remove(hash, id);
            }
        }
    }

    fn hash_pair(&self, path: u32, conn: u32) -> u32 {
        let pair = u64::from(path) << 32 | u64::from(conn);
        self.hasher.hash(&pair.to_le_bytes())
    }
}

fn some(id: u32) -> Option<u32> {
    (id != NIL).then_some(id)
}

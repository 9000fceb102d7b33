//! Watches, indexed by path and by connection.

mod crowded;

use std::num::NonZeroU8;

use znode::__private::proto::{EventType, WatcherType};

use super::index::{PathHasher, PathIndex};
use super::parent;
use super::slab::Slab;
use super::string_arena::{StringArena, StringId};
use crowded::SEARCHED_MAX;

/// Marks the end of a linked list.
const NIL: u32 = u32::MAX;

/// The kinds of watch that one connection has on one path, as a bit set.
///
/// ZooKeeper has a table of data watches and a table of child watches, and a persistent watch is in
/// both tables. This server has one record for each path and connection instead. The record
/// contains one bit for each kind of watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Modes(u8);

impl Modes {
    /// A one-shot watch that a client has set with `getData` or `exists`.
    pub(crate) const DATA: Self = Self(1);
    /// A one-shot watch that a client has set with `getChildren`.
    pub(crate) const CHILD: Self = Self(2);
    /// A persistent watch. Its client is notified when the node changes, and when a child is
    /// created or deleted.
    pub(crate) const PERSISTENT: Self = Self(4);
    /// A persistent recursive watch. Its client is notified when the node or one of its descendants
    /// is created, changed or deleted. There are no events for changed lists of children.
    pub(crate) const RECURSIVE: Self = Self(8);
    /// All kinds.
    const ANY: Self = Self(15);
    /// The kinds that are notified of changes of the node itself.
    pub(crate) const DATA_TABLE: Self = Self(1 | 4 | 8);
    /// The kinds that are notified of changes of the node's list of children.
    const CHILD_TABLE: Self = Self(2 | 4);

    /// Returns the kinds of watch to which this type refers in `checkWatches` and `removeWatches`.
    pub(crate) fn of(kind: WatcherType) -> Option<Self> {
        match kind {
            WatcherType::Children => Some(Self::CHILD),
            WatcherType::Data => Some(Self::DATA),
            WatcherType::Any => Some(Self::ANY),
            WatcherType::Persistent => Some(Self::PERSISTENT),
            WatcherType::PersistentRecursive => Some(Self::RECURSIVE),
            _ => None,
        }
    }

    /// Returns whether at least one kind is in both sets.
    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Returns in how many of ZooKeeper's two tables these kinds are.
    fn tables(self) -> usize {
        usize::from(self.intersects(Self::DATA_TABLE))
            + usize::from(self.intersects(Self::CHILD_TABLE))
    }
}

/// The watches of one connection on one path. This record is in two linked lists: one of the path
/// and one of the connection.
#[derive(Debug)]
struct Watch {
    /// The kinds of watch. The record is removed when no kind is left.
    modes: NonZeroU8,
    /// The slot of the connection that has set the watches.
    conn: u32,
    /// The number of the watched path.
    path: u32,
    /// The previous and the next record in the list of watches on this path. The record before the
    /// first one is the last one.
    on_path: Links,
    /// The previous and the next record in the list of watches of this connection.
    of_conn: Links,
}

#[derive(Debug, Clone, Copy)]
struct Links {
    before: u32,
    after: u32,
}

/// A watched path. The node may not exist.
#[derive(Debug)]
struct WatchedPath {
    path: StringId,
    /// The record of the oldest watch on this path. It is the first in the linked list.
    first: u32,
    /// The number of records for this path.
    count: u32,
}

/// All watches of all connections.
#[derive(Debug)]
pub(crate) struct Watches {
    watches: Slab<Watch>,
    paths: Slab<WatchedPath>,
    path_arena: StringArena,
    /// The numbers of the watched paths, indexed by path.
    by_path: PathIndex,
    /// The watches of each connection, indexed by the slot of the connection.
    by_conn: Vec<Watcher>,
    /// The records that are in two long lists, because both their path and their connection have
    /// many watches. They are indexed by path and connection.
    crowded: PathIndex,
    /// The number of recursive watches. If it is zero, a change need not be reported to the watches
    /// of ancestors.
    recursive: usize,
    /// The number of watches as ZooKeeper counts them.
    count: usize,
    /// The number of the latest change. With this number, each connection is notified only once of
    /// a change.
    change: u64,
    hasher: PathHasher,
}

/// The watches of a connection.
#[derive(Debug, Clone, Copy)]
struct Watcher {
    /// The record of the newest watch of this connection. It is the first in the linked list.
    first: u32,
    /// The number of records for this connection.
    count: u32,
    /// The number of the latest change of which this connection was notified.
    notified: u64,
}

impl Watches {
    /// Creates an empty set of watches. `seed` is the seed for the hashes of paths.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            watches: Slab::new(),
            paths: Slab::new(),
            path_arena: StringArena::new(),
            by_path: PathIndex::new(),
            by_conn: Vec::new(),
            crowded: PathIndex::new(),
            recursive: 0,
            count: 0,
            change: 0,
            hasher: PathHasher::new(seed),
        }
    }

    /// Adds watches of these kinds for a connection on a path. Existing watches remain.
    pub(crate) fn add(&mut self, path: &[u8], conn: u32, modes: Modes) {
        let path = self.intern(path);
        match self.pair(path, conn) {
            Some(id) => self.set_modes(id, Modes(self.watches[id].modes.get() | modes.0)),
            None => self.link(path, conn, modes),
        }
    }

    /// Removes the watches of these kinds that a connection has on a path. Returns `false` if there
    /// were none.
    pub(crate) fn remove(&mut self, path: &[u8], conn: u32, modes: Modes) -> bool {
        let Some(id) = self.find(path, conn) else {
            return false;
        };
        let before = Modes(self.watches[id].modes.get());
        self.set_modes(id, Modes(before.0 & !modes.0));
        before.intersects(modes)
    }

    /// Returns whether a connection has a watch of at least one of these kinds on a path.
    pub(crate) fn contains(&self, path: &[u8], conn: u32, modes: Modes) -> bool {
        self.find(path, conn)
            .is_some_and(|id| Modes(self.watches[id].modes.get()).intersects(modes))
    }

    /// Removes all watches of a connection.
    pub(crate) fn remove_connection(&mut self, conn: u32) {
        while let Some(id) = self.by_conn.get(conn as usize).map(|watcher| watcher.first)
            && id != NIL
        {
            self.set_modes(id, Modes(0));
        }
    }

    /// Appends to `notified` the slot of each connection that must be notified of a change, each
    /// only once. Removes the one-shot watches that the change triggers.
    pub(crate) fn trigger(&mut self, path: &[u8], event: EventType, notified: &mut Vec<u32>) {
        if self.watches.len() == 0 {
            return;
        }
        let (table, spent) = match event {
            EventType::NodeChildrenChanged => (Modes::CHILD_TABLE, Modes::CHILD),
            EventType::NodeDeleted => (Modes::ANY, Modes(Modes::DATA.0 | Modes::CHILD.0)),
            _ => (Modes::DATA_TABLE, Modes::DATA),
        };
        self.change += 1;
        self.notify(path, table, spent, notified);
        if self.recursive > 0 && event != EventType::NodeChildrenChanged {
            let mut above = parent(path);
            while let Some(path) = above {
                self.notify(path, Modes::RECURSIVE, Modes(0), notified);
                above = parent(path);
            }
        }
    }

    /// Returns the number of watches as ZooKeeper counts them. A persistent watch is in both of its
    /// tables and counts twice.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the path, the slot of the connection and the kinds of all watches, in the order of
    /// their numbers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], u32, Modes)> {
        self.watches
            .iter()
            .map(|(_, watch)| (self.path(watch.path), watch.conn, Modes(watch.modes.get())))
    }

    /// Adds to `notified` the connections that watch `path` in one of the modes of `table`, and
    /// removes the modes in `spent` from their watches.
    fn notify(&mut self, path: &[u8], table: Modes, spent: Modes, notified: &mut Vec<u32>) {
        let Some(path) = self.watched(path) else {
            return;
        };

        let mut next = self.paths[path].first;
        while next != NIL {
            let id = next;
            let watch = &self.watches[id];
            let modes = Modes(watch.modes.get());
            next = watch.on_path.after;
            if !modes.intersects(table) {
                continue;
            }

            // A connection gets one event for a change, even if several of its watches match.
            let watcher = &mut self.by_conn[watch.conn as usize];
            if watcher.notified != self.change {
                watcher.notified = self.change;
                notified.push(watch.conn);
            }
            if modes.intersects(spent) {
                self.set_modes(id, Modes(modes.0 & !spent.0));
            }
        }
    }

    /// Returns the number of a watched path.
    fn watched(&self, path: &[u8]) -> Option<u32> {
        self.by_path.find(self.hasher.hash(path), |id| self.path(id) == path)
    }

    /// Returns the path with this number.
    fn path(&self, id: u32) -> &[u8] {
        self.path_arena.get(self.paths[id].path)
    }

    /// Returns the number of a path. Adds the path if it is not watched yet.
    fn intern(&mut self, path: &[u8]) -> u32 {
        let hash = self.hasher.hash(path);
        if let Some(id) = self.by_path.find(hash, |id| self.path(id) == path) {
            return id;
        }
        let path = self.path_arena.insert(path);
        let id = self.paths.insert(WatchedPath { path, first: NIL, count: 0 });
        self.by_path.insert(hash, id);
        id
    }

    fn find(&self, path: &[u8], conn: u32) -> Option<u32> {
        self.pair(self.watched(path)?, conn)
    }

    /// Returns the number of the record for a path and a connection. If the list of the path or the
    /// list of the connection is short, the shorter list is searched. Otherwise, the record is
    /// found by an index.
    #[inline]
    fn pair(&self, path: u32, conn: u32) -> Option<u32> {
        let watcher = self.by_conn.get(conn as usize)?;
        let on_path = &self.paths[path];
        if on_path.count.min(watcher.count) > SEARCHED_MAX {
            return self.find_crowded(path, conn);
        }
        let by_path = on_path.count < watcher.count;
        let mut next = if by_path { on_path.first } else { watcher.first };
        while next != NIL {
            let watch = &self.watches[next];
            if (watch.path, watch.conn) == (path, conn) {
                return Some(next);
            }
            next = if by_path { watch.on_path.after } else { watch.of_conn.after };
        }
        None
    }

    /// Creates the record for a path and a connection. It becomes the last in the list of the path
    /// and the first in the list of the connection.
    fn link(&mut self, path: u32, conn: u32, modes: Modes) {
        let kinds = NonZeroU8::new(modes.0).expect("a watch is set with a kind");
        let slot = conn as usize;
        if self.by_conn.len() <= slot {
            self.by_conn.resize(slot + 1, Watcher { first: NIL, count: 0, notified: 0 });
        }

        let first_of_conn = self.by_conn[slot].first;
        let first = self.paths[path].first;
        let last = if first == NIL { NIL } else { self.watches[first].on_path.before };
        let id = self.watches.insert(Watch {
            modes: kinds,
            conn,
            path,
            on_path: Links { before: last, after: NIL },
            of_conn: Links { before: NIL, after: first_of_conn },
        });

        // In the list of a path, `before` of the first watch points to the last one.
        if first == NIL {
            self.watches[id].on_path.before = id;
        } else {
            self.watches[last].on_path.after = id;
            self.watches[first].on_path.before = id;
        }
        let watched = &mut self.paths[path];
        watched.first = if first == NIL { id } else { first };
        watched.count += 1;
        let mut is_crowded = watched.count > SEARCHED_MAX;

        if first_of_conn != NIL {
            self.watches[first_of_conn].of_conn.before = id;
        }
        let watcher = &mut self.by_conn[slot];
        watcher.first = id;
        watcher.count += 1;
        is_crowded |= watcher.count > SEARCHED_MAX;

        self.recursive += usize::from(modes.intersects(Modes::RECURSIVE));
        self.count += modes.tables();
        if is_crowded {
            self.update_crowded(id, true);
        }
    }

    /// Sets the kinds of watch in a record. If no kind is left, the record is removed. If the path
    /// has no other records, the path is removed, too.
    fn set_modes(&mut self, id: u32, modes: Modes) {
        let watch = &mut self.watches[id];
        let before = Modes(watch.modes.get());
        self.recursive += usize::from(modes.intersects(Modes::RECURSIVE));
        self.recursive -= usize::from(before.intersects(Modes::RECURSIVE));
        self.count = self.count + modes.tables() - before.tables();
        match NonZeroU8::new(modes.0) {
            Some(modes) => watch.modes = modes,
            None => self.unlink(id),
        }
    }

    fn unlink(&mut self, id: u32) {
        if !self.crowded.is_empty() {
            self.update_crowded(id, false);
        }
        let Some(watch) = self.watches.remove(id) else {
            return;
        };
        let watcher = &mut self.by_conn[watch.conn as usize];
        watcher.count -= 1;
        let Links { before, after } = watch.of_conn;
        match before {
            NIL => watcher.first = after,
            before => self.watches[before].of_conn.after = after,
        }
        if after != NIL {
            self.watches[after].of_conn.before = before;
        }
        self.unlink_from_path(id, &watch);
    }

    fn unlink_from_path(&mut self, id: u32, watch: &Watch) {
        let path = &mut self.paths[watch.path];
        path.count -= 1;
        let Links { before, after } = watch.on_path;
        if path.first == id {
            path.first = after;
        } else {
            self.watches[before].on_path.after = after;
        }
        // If the last watch is removed, the first one stores the link to the new last one.
        let heir = if after == NIL { path.first } else { after };
        if heir != NIL {
            self.watches[heir].on_path.before = before;
        } else if let Some(path) = self.paths.remove(watch.path) {
            self.by_path.remove(self.hasher.hash(self.path_arena.get(path.path)), watch.path);
            self.path_arena.remove(path.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notified(watches: &mut Watches, path: &str, event: EventType) -> Vec<u32> {
        let mut notified = Vec::new();
        watches.trigger(path.as_bytes(), event, &mut notified);
        notified
    }

    #[test]
    fn one_shot_watch_reports_only_one_change() {
        let mut watches = Watches::new(0);
        watches.add(b"/a", 1, Modes::DATA);
        watches.add(b"/a", 2, Modes::DATA);
        assert_eq!(notified(&mut watches, "/a", EventType::NodeDataChanged), [1, 2]);
        assert!(notified(&mut watches, "/a", EventType::NodeDataChanged).is_empty());
        assert_eq!((watches.watches.len(), watches.paths.len()), (0, 0));
    }

    #[test]
    fn persistent_watch_stays_after_an_event() {
        let mut watches = Watches::new(0);
        watches.add(b"/a", 1, Modes::PERSISTENT);
        for event in [EventType::NodeDataChanged, EventType::NodeChildrenChanged] {
            assert_eq!(notified(&mut watches, "/a", event), [1]);
        }
        assert!(notified(&mut watches, "/a/b", EventType::NodeCreated).is_empty());
    }

    #[test]
    fn recursive_watch_does_not_report_changed_lists_of_children() {
        let mut watches = Watches::new(0);
        watches.add(b"/", 1, Modes::RECURSIVE);
        watches.add(b"/a", 1, Modes::RECURSIVE);
        assert_eq!(notified(&mut watches, "/a/b/c", EventType::NodeCreated), [1]);
        assert_eq!(notified(&mut watches, "/", EventType::NodeDataChanged), [1]);
        assert!(notified(&mut watches, "/a", EventType::NodeChildrenChanged).is_empty());
        assert!(watches.remove(b"/a", 1, Modes::ANY));
        watches.remove_connection(1);
        assert_eq!((watches.recursive, watches.watches.len()), (0, 0));
    }

    #[test]
    fn deletion_notifies_a_connection_with_several_watches_only_once() {
        let mut watches = Watches::new(0);
        for modes in [Modes::DATA, Modes::CHILD, Modes::PERSISTENT, Modes::RECURSIVE] {
            watches.add(b"/a", 1, modes);
        }
        watches.add(b"/", 1, Modes::RECURSIVE);
        assert_eq!(notified(&mut watches, "/a", EventType::NodeDeleted), [1]);
        assert!(!watches.contains(b"/a", 1, Modes(Modes::DATA.0 | Modes::CHILD.0)));
        assert!(watches.contains(b"/a", 1, Modes::PERSISTENT));
    }

    #[test]
    fn watch_of_another_connection_or_type_is_not_removed() {
        let mut watches = Watches::new(0);
        watches.add(b"/a", 1, Modes::CHILD);
        assert!(!watches.remove(b"/a", 1, Modes::DATA));
        assert!(!watches.remove(b"/a", 2, Modes::CHILD));
        assert!(watches.remove(b"/a", 1, Modes::CHILD));
        assert!(!watches.remove(b"/a", 1, Modes::ANY));
    }

    #[test]
    fn closed_connection_does_not_remove_watches_of_other_connections() {
        let mut watches = Watches::new(0);
        for conn in 0..50 {
            for path in 0..50 {
                watches.add(format!("/{path}").as_bytes(), conn, Modes::DATA);
            }
        }
        (0..50).filter(|conn| conn % 3 != 0).for_each(|conn| watches.remove_connection(conn));
        let expected: Vec<u32> = (0..50).filter(|conn| conn % 3 == 0).collect();
        assert_eq!(notified(&mut watches, "/7", EventType::NodeDataChanged), expected);
        assert_eq!(watches.watches.len(), 17 * 49);
        assert_eq!(watches.crowded.len(), 17 * 49);
        (0..50).for_each(|conn| watches.remove_connection(conn));
        assert_eq!((watches.watches.len(), watches.crowded.len()), (0, 0));
    }

    #[test]
    fn watch_needs_at_most_28_bytes_of_memory() {
        assert!(size_of::<Option<Watch>>() <= 28, "{}", size_of::<Option<Watch>>());
        assert!(size_of::<Option<WatchedPath>>() <= 12, "{}", size_of::<Option<WatchedPath>>());
    }
}

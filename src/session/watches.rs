//! The watches of a session: which watchers a notification of the server is for, and which watches
//! have to be restored on a new connection.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::input::{Registration, Want};
use super::watched_path::{Slot, WatchKind, WatchedPath};
use crate::proto::{ErrorCode, EventType, WatcherType};
use crate::types::path;

/// The number of a watcher. The task of the session stores the watchers themselves, by these
/// numbers.
#[derive(Debug, Clone, Copy)]
// Tests count comparisons: see `tests/growth.rs`.
#[cfg_attr(not(test), derive(PartialEq, Eq, PartialOrd, Ord, Hash))]
pub struct WatcherId(pub u64);

impl WatcherId {
    /// The number of the default watcher, which may watch any number of paths.
    pub const DEFAULT: Self = Self(0);
}

/// A watch that no watcher of the client needs any more, but that still exists at the server.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Removal {
    pub(super) path: Arc<str>,
    pub(super) kind: WatcherType,
}

/// All watches of a session, by path and by watcher.
#[derive(Debug, Default)]
pub(super) struct Watches {
    paths: BTreeMap<Arc<str>, WatchedPath>,
    /// The path and kind of each watcher. The kind is `None` until the request that sets the watch
    /// is answered. The default watcher is not listed, because it is never removed.
    watchers: BTreeMap<WatcherId, (Arc<str>, Option<WatchKind>)>,
    /// The one-shot watches that no watcher needs, and whose removal at the server waits for the
    /// end of a persistent watch at the same path.
    postponed: BTreeSet<(Arc<str>, Slot)>,
    /// The watches whose removal an overloaded server has discarded.
    throttled: Vec<(Arc<str>, Slot)>,
    /// The number of watchers whose requests have no answer yet.
    unanswered: usize,
    /// Whether there has ever been a recursive watch. If not, an event can only trigger watches at
    /// its own path.
    has_recursive: bool,
    /// Whether the server cannot remove watches. If so, a watch stays there until it is triggered,
    /// even without a watcher.
    are_permanent: bool,
}

impl Want {
    /// Returns which watch exists at the server after it has answered a request for this watch with
    /// `code`, if any.
    fn watch_after_reply(self, code: ErrorCode) -> Option<WatchKind> {
        match (self, code) {
            (Self::Data | Self::Existence, ErrorCode::Ok) => Some(WatchKind::Data),
            (Self::Existence, ErrorCode::NoNode) => Some(WatchKind::Exist),
            (Self::Children, ErrorCode::Ok) => Some(WatchKind::Child),
            (Self::Persistent, ErrorCode::Ok) => Some(WatchKind::Persistent),
            (Self::PersistentRecursive, ErrorCode::Ok) => Some(WatchKind::PersistentRecursive),
            _ => None,
        }
    }
}

impl Watches {
    /// Returns the number of watchers that have a watch, without the default watcher.
    pub(super) fn len(&self) -> usize {
        self.watchers.len() - self.unanswered
    }

    /// Stops the removal of watches at the server, because the server cannot remove them.
    pub(super) fn keep_at_server(&mut self) {
        self.are_permanent = true;
    }

    /// Records that a request was accepted that will set a watch.
    pub(super) fn expect(&mut self, registration: &Registration) {
        let at = self.paths.entry(Arc::clone(&registration.path)).or_default();
        at.expect(registration.want.slot());
        if registration.watcher != WatcherId::DEFAULT {
            self.watchers.insert(registration.watcher, (Arc::clone(&registration.path), None));
            self.unanswered += 1;
        }
    }

    /// Records that a request that was to set a watch was answered with `code`, or will never be
    /// answered (`None`).
    ///
    /// Returns the watch to remove at the server, if the watcher was dropped in the meantime.
    pub(super) fn settle(
        &mut self,
        registration: &Registration,
        code: Option<ErrorCode>,
    ) -> Option<Removal> {
        let Registration { path, want, watcher } = registration;
        let left = code.and_then(|code| want.watch_after_reply(code));
        let has_left = !self.answered(*watcher, left);
        let at = self.paths.get_mut(path)?;
        let has_remains = at.settle(want.slot());
        match left {
            Some(kind) if !has_left => {
                at.insert(kind, *watcher);
                self.has_recursive |= kind == WatchKind::PersistentRecursive;
                None
            }
            Some(kind) => self.abandoned(path, kind.slot()),
            None if has_remains && code.is_some() => self.abandoned(path, want.slot()),
            None => {
                if code.is_none() {
                    // The watches at the server have ended with the connection.
                    drop(self.take_postponed(path));
                }
                self.forget_if_empty(path);
                None
            }
        }
    }

    /// Records which watch a watcher has after the answer to its request, if any. Returns `false`
    /// if the watcher was dropped in the meantime.
    fn answered(&mut self, watcher: WatcherId, kind: Option<WatchKind>) -> bool {
        if watcher == WatcherId::DEFAULT {
            return true;
        }
        let Entry::Occupied(mut entry) = self.watchers.entry(watcher) else { return false };
        self.unanswered -= 1;
        if kind.is_some() {
            entry.get_mut().1 = kind;
        } else {
            entry.remove();
        }
        true
    }

    /// Removes a watcher. Returns the watch to remove at the server, if no other watcher needs it.
    pub(super) fn release(&mut self, watcher: WatcherId) -> Option<Removal> {
        let (path, kind) = self.watchers.remove(&watcher)?;
        let Some(kind) = kind else {
            // When the request is answered, `settle` notices that the watcher is missing.
            self.unanswered -= 1;
            return None;
        };
        let at = self.paths.get_mut(&path)?;
        at.remove(kind, watcher);
        self.abandoned(&path, kind.slot())
    }

    /// Returns whether a persistent watch at the same path makes the one-shot watch of this
    /// registration unnecessary.
    pub(super) fn shadows(&self, registration: &Registration) -> bool {
        let at = self.paths.get(&registration.path);
        at.is_some_and(|at| at.shadows(registration.want.slot()))
    }

    /// Returns the kinds of one-shot watches at a path that no persistent watch replaces. Watches
    /// of requests in flight are not among them; they are requested after the answers, see
    /// [`Self::is_unshadowed`].
    pub(super) fn unshadowed_kinds(&mut self, path: &str) -> Vec<WatchKind> {
        let Some(at) = self.paths.get_mut(path) else { return Vec::new() };
        at.unshadow();
        let is_bare = |kind: &WatchKind| at.has(*kind) && !at.shadows(kind.slot());
        [WatchKind::Data, WatchKind::Exist, WatchKind::Child].into_iter().filter(is_bare).collect()
    }

    /// Returns which of the given kinds of one-shot watches exist at a path and are replaced by a
    /// persistent one, so that the server does not have them.
    pub(super) fn shadowed(&self, path: &str, kinds: &[WatchKind]) -> Vec<WatchKind> {
        let Some(at) = self.paths.get(path) else { return Vec::new() };
        kinds.iter().copied().filter(|kind| at.shadows(kind.slot()) && at.has(*kind)).collect()
    }

    /// Returns whether the server may lack the watch of a request that was just answered at this
    /// path. This happens if the request did not ask for the watch, because a persistent watch
    /// replaced it, and the persistent watch was removed in the meantime.
    pub(super) fn is_unshadowed(&mut self, path: &str) -> bool {
        self.paths.get_mut(path).is_some_and(WatchedPath::take_unshadowed)
    }

    /// Returns whether a path has watchers, or requests in flight that will set a watch.
    pub(super) fn is_watched(&self, path: &str) -> bool {
        self.paths.contains_key(path)
    }

    /// Returns the one-shot watches to remove at the server, because the persistent watch that has
    /// postponed their removal does not exist any more.
    pub(super) fn take_postponed(&mut self, path: &str) -> Vec<Removal> {
        if self.postponed.is_empty() {
            return Vec::new();
        }
        let path = Arc::<str>::from(path);
        let removal = |slot| {
            let was_postponed = self.postponed.remove(&(Arc::clone(&path), slot));
            was_postponed.then(|| self.abandoned(&path, slot)).flatten()
        };
        [Slot::Data, Slot::Child].into_iter().filter_map(removal).collect()
    }

    /// Records that an overloaded server has discarded the removal of the watches of a type.
    pub(super) fn note_throttled(&mut self, path: &str, kind: i32) {
        let slots = [Slot::Data, Slot::Child, Slot::Persistent, Slot::PersistentRecursive];
        let is_meant =
            |slot: &Slot| [slot.watcher_type().code(), WatcherType::Any.code()].contains(&kind);
        self.throttled.extend(slots.into_iter().filter(is_meant).map(|slot| (path.into(), slot)));
    }

    /// Returns a discarded removal whose watch the client still does not need.
    #[inline]
    pub(super) fn take_throttled(&mut self) -> Option<Removal> {
        loop {
            let (path, slot) = self.throttled.pop()?;
            if let Some(removal) = self.abandoned(&path, slot) {
                return Some(removal);
            }
        }
    }

    /// Returns the watch to remove at the server, if the client does not need the watch `slot` at
    /// `path` any more. The removal of a one-shot watch is postponed while the path has a
    /// persistent one, because servers from 3.6 to 3.8 cannot distinguish the two.
    fn abandoned(&mut self, path: &Arc<str>, slot: Slot) -> Option<Removal> {
        if let Some(at) = self.paths.get_mut(path) {
            at.leave(slot);
            if at.wants(slot) {
                return None;
            }
            if at.shadows(slot) {
                self.postponed.insert((Arc::clone(path), slot));
                return None;
            }
        }
        self.forget_if_empty(path);
        let path = Arc::clone(path);
        (!self.are_permanent).then(|| Removal { path, kind: slot.watcher_type() })
    }

    fn forget_if_empty(&mut self, path: &Arc<str>) {
        if self.paths.get(path).is_some_and(WatchedPath::is_empty) {
            self.paths.remove(path);
        }
    }

    /// Handles an event from the server: appends the watchers to notify to `notified`, each only
    /// once, and removes the one-shot watches that the event has triggered.
    pub(super) fn trigger(&mut self, kind: EventType, path: &str, notified: &mut Vec<WatcherId>) {
        use WatchKind::{Child, Data, Exist, Persistent, PersistentRecursive};

        let kinds: &[WatchKind] = match kind {
            EventType::NodeCreated | EventType::NodeDataChanged => {
                &[Data, Exist, Persistent, PersistentRecursive]
            }
            EventType::NodeDeleted => &[Data, Exist, Child, Persistent, PersistentRecursive],
            // Other watches of this connection may have caused it: recursive ones never get events
            // for lists of children (ZOOKEEPER-4475).
            EventType::NodeChildrenChanged => &[Child, Persistent],
            _ => return,
        };
        self.trigger_at(path, kinds, notified);
        if self.has_recursive && kinds.contains(&PersistentRecursive) {
            let mut below = path;
            while let Some(above) = path::parent(below) {
                self.trigger_at(above, &[PersistentRecursive], notified);
                below = above;
            }
        }
    }

    fn trigger_at(&mut self, path: &str, kinds: &[WatchKind], notified: &mut Vec<WatcherId>) {
        let Some(at) = self.paths.get_mut(path) else {
            return;
        };
        let watchers = &mut self.watchers;
        at.retain(|kind, triggered| {
            if !kinds.contains(&kind) {
                return true;
            }
            for watcher in triggered.iter() {
                // Only the default watcher can have several watches.
                if watcher != WatcherId::DEFAULT || !notified.contains(&watcher) {
                    notified.push(watcher);
                }
                if !kind.is_persistent() {
                    watchers.remove(&watcher);
                }
            }
            kind.is_persistent()
        });
        if at.is_empty() {
            self.paths.remove(path);
        }
    }

    /// Handles the removal of all watches of one type at a path by the server. Returns their
    /// watchers.
    pub(super) fn remove(&mut self, path: &str, kind: WatcherType) -> Vec<(WatcherId, WatchKind)> {
        let Some(at) = self.paths.get_mut(path) else {
            return Vec::new();
        };
        let mut gone = Vec::new();
        at.retain(|stands, watchers| {
            let goes = kind == WatcherType::Any || stands.slot().watcher_type() == kind;
            if goes {
                gone.extend(watchers.iter().map(|watcher| (watcher, stands)));
            }
            !goes
        });
        if at.is_empty() {
            self.paths.remove(path);
        }
        for (watcher, _) in &gone {
            self.watchers.remove(watcher);
        }
        gone
    }

    /// Returns all persistent watchers.
    pub(super) fn persistent(&self) -> impl Iterator<Item = WatcherId> {
        self.watchers
            .iter()
            .filter(|(_, (_, kind))| kind.is_some_and(WatchKind::is_persistent))
            .map(|(watcher, _)| *watcher)
    }

    /// Removes and returns all persistent watchers.
    pub(super) fn take_persistent(&mut self) -> Vec<WatcherId> {
        self.postponed.clear();
        let gone: Vec<_> = self.persistent().collect();
        for watcher in &gone {
            let Some((path, Some(kind))) = self.watchers.remove(watcher) else { continue };
            if let Some(at) = self.paths.get_mut(&path) {
                at.remove(kind, *watcher);
            }
            self.forget_if_empty(&path);
        }
        gone
    }

    /// Returns the watchers that have a watch of this kind at a path.
    pub(super) fn watchers_at(
        &self,
        path: &str,
        kind: WatchKind,
    ) -> impl Iterator<Item = WatcherId> {
        self.paths.get(path).into_iter().flat_map(move |at| at.watchers(kind))
    }

    /// Returns all paths at which a watcher has a watch of this kind.
    pub(super) fn paths(&self, kind: WatchKind) -> impl Iterator<Item = &str> {
        self.paths.iter().filter(move |(_, at)| at.has(kind)).map(|(path, _)| &**path)
    }

    /// Removes all watches. Returns every watcher, including those whose requests have no answer
    /// yet.
    pub(super) fn end(&mut self) -> Vec<WatcherId> {
        self.paths.clear();
        self.postponed.clear();
        self.unanswered = 0;
        std::mem::take(&mut self.watchers).into_keys().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(path: &str, want: Want, watcher: u64) -> Registration {
        Registration { path: path.into(), want, watcher: WatcherId(watcher) }
    }

    fn stand(watches: &mut Watches, registration: &Registration) {
        watches.expect(registration);
        assert_eq!(watches.settle(registration, Some(ErrorCode::Ok)), None);
    }

    fn triggered(watches: &mut Watches, kind: EventType, path: &str) -> Vec<u64> {
        let mut notified = Vec::new();
        watches.trigger(kind, path, &mut notified);
        notified.into_iter().map(|watcher| watcher.0).collect()
    }

    #[test]
    fn one_shot_watch_fires_once() {
        let mut watches = Watches::default();
        stand(&mut watches, &at("/a", Want::Data, 1));
        assert_eq!(triggered(&mut watches, EventType::NodeDataChanged, "/a"), [1]);
        assert!(triggered(&mut watches, EventType::NodeDataChanged, "/a").is_empty());
        assert!(watches.paths.is_empty());
    }

    #[test]
    fn deletion_of_a_node_fires_its_data_and_child_watches() {
        let mut watches = Watches::default();
        stand(&mut watches, &at("/a", Want::Data, 1));
        stand(&mut watches, &at("/a", Want::Children, 2));
        assert_eq!(triggered(&mut watches, EventType::NodeDeleted, "/a"), [1, 2]);
        assert!(watches.watchers.is_empty());
    }

    /// It does not report changed lists of children.
    #[test]
    fn recursive_watch_reports_new_descendants() {
        let mut watches = Watches::default();
        stand(&mut watches, &at("/", Want::PersistentRecursive, 1));
        stand(&mut watches, &at("/a", Want::PersistentRecursive, 2));
        stand(&mut watches, &at("/a", Want::Persistent, 3));
        assert_eq!(triggered(&mut watches, EventType::NodeCreated, "/a/b/c"), [2, 1]);
        assert_eq!(triggered(&mut watches, EventType::NodeChildrenChanged, "/a"), [3]);
    }

    #[test]
    fn only_an_exists_request_sets_a_watch_on_a_missing_node() {
        let mut watches = Watches::default();
        for (watcher, want) in [(1, Want::Existence), (2, Want::Data)] {
            let registration = at("/a", want, watcher);
            watches.expect(&registration);
            watches.settle(&registration, Some(ErrorCode::NoNode));
        }
        assert_eq!(watches.paths(WatchKind::Exist).collect::<Vec<_>>(), ["/a"]);
        assert_eq!(triggered(&mut watches, EventType::NodeCreated, "/a"), [1]);
    }

    #[test]
    fn dropping_the_last_watcher_removes_the_watch_at_the_server() {
        let mut watches = Watches::default();
        stand(&mut watches, &at("/a", Want::Data, 1));
        stand(&mut watches, &at("/a", Want::Existence, 2));
        assert_eq!(watches.release(WatcherId(1)), None);
        let removal = Removal { path: "/a".into(), kind: WatcherType::Data };
        assert_eq!(watches.release(WatcherId(2)), Some(removal));
        assert_eq!(watches.release(WatcherId(2)), None);
    }

    #[test]
    fn dropped_watcher_does_not_remove_the_watch_of_a_new_watcher() {
        let mut watches = Watches::default();
        stand(&mut watches, &at("/a", Want::Data, 1));
        let newer = at("/a", Want::Data, 2);
        watches.expect(&newer);
        assert_eq!(watches.release(WatcherId(1)), None);
        assert_eq!(watches.settle(&newer, Some(ErrorCode::Ok)), None);
        assert_eq!(triggered(&mut watches, EventType::NodeDataChanged, "/a"), [2]);
    }

    /// The request in flight might have needed the same watch.
    #[test]
    fn watch_is_removed_after_a_request_in_flight_has_failed() {
        let mut watches = Watches::default();
        let missing = at("/a", Want::Existence, 1);
        watches.expect(&missing);
        assert_eq!(watches.settle(&missing, Some(ErrorCode::NoNode)), None);
        let read = at("/a", Want::Data, 2);
        watches.expect(&read);
        assert_eq!(watches.release(WatcherId(1)), None);
        assert_eq!(
            watches.settle(&read, Some(ErrorCode::NoNode)),
            Some(Removal { path: "/a".into(), kind: WatcherType::Data })
        );
        assert!(watches.paths.is_empty());
    }

    /// The watcher is dropped before the server has answered the request.
    #[test]
    fn watch_is_removed_if_its_watcher_was_dropped_early() {
        let mut watches = Watches::default();
        let registration = at("/a", Want::Children, 1);
        watches.expect(&registration);
        assert_eq!(watches.release(WatcherId(1)), None);
        assert_eq!(
            watches.settle(&registration, Some(ErrorCode::Ok)),
            Some(Removal { path: "/a".into(), kind: WatcherType::Children })
        );
        assert!(watches.paths.is_empty());
    }
}

//! The watchers of one path, grouped by the kind of their watch.
//!
//! Many tasks of an application may watch the same node. So the time to add or to remove a watcher
//! must not grow in proportion to their number.

use std::collections::BTreeSet;

use super::input::Want;
use super::watches::WatcherId;
use crate::proto::{EventType, WatcherType};

/// The kind of watch that the server keeps for a watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchKind {
    Data,
    Exist,
    Child,
    Persistent,
    PersistentRecursive,
}

/// The kinds of watches that a server distinguishes. For each connection and path, the server keeps
/// at most one watch of each kind, however many watchers the client has there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Data,
    Child,
    Persistent,
    PersistentRecursive,
}

const SLOTS: usize = 4;

/// The watchers at one path, and the requests in flight that will set a watch there.
#[derive(Debug, Default)]
pub(super) struct WatchedPath {
    /// The watchers by the kind of their watch. No group is empty.
    groups: Vec<Group>,
    /// The number of requests without a reply that will set a watch, for each [`Slot`]. As long as
    /// there is such a request, the client must not remove a watch of this slot at the server,
    /// because the watch might be that of the request.
    expected: [u32; SLOTS],
    /// Whether there may be a request in flight that does not ask for its one-shot watch, because a
    /// persistent watch replaced it, and that persistent watch has been removed since.
    unshadowed: bool,
    /// Whether the last watcher of a [`Slot`] was dropped while a request for that slot was in
    /// flight. If the request then sets no watch, the watcher's watch still exists at the server.
    left: [bool; SLOTS],
}

/// The watchers at one path that have the same kind of watch.
#[derive(Debug)]
struct Group {
    kind: WatchKind,
    watchers: WatcherSet,
}

/// A set of watchers. Most paths have one watcher, which needs no allocation.
#[derive(Debug)]
pub(super) enum WatcherSet {
    One(WatcherId),
    #[expect(clippy::box_collection, reason = "a path with one watcher needs 16 bytes less")]
    Many(Box<BTreeSet<WatcherId>>),
}

impl WatchKind {
    pub(super) fn slot(self) -> Slot {
        match self {
            Self::Data | Self::Exist => Slot::Data,
            Self::Child => Slot::Child,
            Self::Persistent => Slot::Persistent,
            Self::PersistentRecursive => Slot::PersistentRecursive,
        }
    }

    /// Returns whether the watch stays after an event.
    pub(super) fn is_persistent(self) -> bool {
        matches!(self, Self::Persistent | Self::PersistentRecursive)
    }

    /// Returns the event for a watcher whose watch of this kind was removed.
    pub(super) fn removed_event(self) -> EventType {
        match self {
            Self::Data | Self::Exist => EventType::DataWatchRemoved,
            Self::Child => EventType::ChildWatchRemoved,
            Self::Persistent | Self::PersistentRecursive => EventType::PersistentWatchRemoved,
        }
    }
}

impl Slot {
    pub(super) fn watcher_type(self) -> WatcherType {
        match self {
            Self::Data => WatcherType::Data,
            Self::Child => WatcherType::Children,
            Self::Persistent => WatcherType::Persistent,
            Self::PersistentRecursive => WatcherType::PersistentRecursive,
        }
    }
}

impl Want {
    pub(super) fn slot(self) -> Slot {
        match self {
            Self::Data | Self::Existence => Slot::Data,
            Self::Children => Slot::Child,
            Self::Persistent => Slot::Persistent,
            Self::PersistentRecursive => Slot::PersistentRecursive,
        }
    }
}

impl WatchedPath {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty() && !self.awaits_reply()
    }

    /// Returns whether a request that will set a watch has no reply yet.
    pub(super) fn awaits_reply(&self) -> bool {
        self.expected != [0; SLOTS]
    }

    /// Returns whether a request that will set a recursive watch has no reply yet.
    pub(super) fn awaits_recursive_watch(&self) -> bool {
        self.expected[Slot::PersistentRecursive as usize] > 0
    }

    /// Returns whether the path has watchers with this kind of watch.
    pub(super) fn has(&self, kind: WatchKind) -> bool {
        self.groups.iter().any(|group| group.kind == kind)
    }

    /// Records that a caller has submitted a request that will set a watch.
    pub(super) fn begin_request(&mut self, slot: Slot) {
        self.expected[slot as usize] += 1;
    }

    /// Records that a request that was to set a watch has got a reply, or will never get one.
    /// Returns whether the server may still have a watch whose watcher was dropped in the meantime.
    pub(super) fn finish_request(&mut self, slot: Slot) -> bool {
        self.expected[slot as usize] -= 1;
        std::mem::take(&mut self.left[slot as usize])
    }

    /// Records that a watcher was dropped, but that its watch was not removed at the server.
    pub(super) fn record_dropped_watcher(&mut self, slot: Slot) {
        self.left[slot as usize] = self.expected[slot as usize] > 0;
    }

    /// Returns whether the client needs this watch at the server, for a watcher or for a request in
    /// flight.
    pub(super) fn needs(&self, slot: Slot) -> bool {
        self.expected[slot as usize] > 0
            || self.groups.iter().any(|group| group.kind.slot() == slot)
    }

    /// Returns whether a persistent watch at this path, existing or requested, reports everything
    /// that the one-shot watch `slot` would. Recursive watches do not report changed lists of
    /// children.
    pub(super) fn is_shadowed(&self, slot: Slot) -> bool {
        match slot {
            Slot::Data => self.needs(Slot::Persistent) || self.needs(Slot::PersistentRecursive),
            Slot::Child => self.needs(Slot::Persistent),
            Slot::Persistent | Slot::PersistentRecursive => false,
        }
    }

    /// Records that a persistent watch at this path may have been removed. If requests in flight
    /// have not asked for their one-shot watches because of it, these watches are requested after
    /// the replies; see [`take_unshadowed`](Self::take_unshadowed).
    pub(super) fn unshadow(&mut self) {
        for slot in [Slot::Data, Slot::Child] {
            if self.expected[slot as usize] > 0 && !self.is_shadowed(slot) {
                self.unshadowed = true;
            }
        }
    }

    /// Returns whether the server may lack the one-shot watch of a request whose reply has just
    /// arrived. This happens if the request did not ask for the watch, because a persistent watch
    /// shadowed it, and the persistent watch was removed in the meantime.
    pub(super) fn take_unshadowed(&mut self) -> bool {
        let is_unshadowed = self.unshadowed;

        // The flag stays set while other requests may have relied on the persistent watch, too.
        let in_flight = self.expected[Slot::Data as usize] + self.expected[Slot::Child as usize];
        if in_flight == 0 {
            self.unshadowed = false;
        }
        is_unshadowed
    }

    /// Returns the watchers with this kind of watch.
    pub(super) fn watchers(&self, kind: WatchKind) -> impl Iterator<Item = WatcherId> {
        let groups = self.groups.iter().filter(move |group| group.kind == kind);
        groups.flat_map(|group| group.watchers.iter())
    }

    /// Adds a watcher with this kind of watch. The default watcher may be added again.
    pub(super) fn insert(&mut self, kind: WatchKind, watcher: WatcherId) {
        if let Some(group) = self.groups.iter_mut().find(|group| group.kind == kind) {
            group.watchers.insert(watcher);
            return;
        }

        // Most paths have one group, and a vector would make room for four.
        self.groups.reserve_exact(1);
        self.groups.push(Group { kind, watchers: WatcherSet::One(watcher) });
    }

    /// Removes a watcher with this kind of watch.
    pub(super) fn remove(&mut self, kind: WatchKind, watcher: WatcherId) {
        let Some(index) = self.groups.iter().position(|group| group.kind == kind) else { return };

        let is_empty = self.groups[index].watchers.remove(watcher);
        if is_empty {
            self.groups.remove(index);
        }
    }

    /// Calls `keep` for each kind of watch and its watchers, and removes the watchers for which it
    /// returns `false`.
    pub(super) fn retain(&mut self, mut keep: impl FnMut(WatchKind, &WatcherSet) -> bool) {
        self.groups.retain(|group| keep(group.kind, &group.watchers));
    }
}

impl WatcherSet {
    fn insert(&mut self, watcher: WatcherId) {
        match self {
            Self::One(only) if *only == watcher => {}
            Self::One(only) => *self = Self::Many(Box::new(BTreeSet::from([*only, watcher]))),
            Self::Many(all) => {
                all.insert(watcher);
            }
        }
    }

    /// Removes a watcher. Returns whether the set is empty now, and must be dropped.
    fn remove(&mut self, watcher: WatcherId) -> bool {
        match self {
            Self::One(only) => *only == watcher,
            Self::Many(all) => {
                all.remove(&watcher);
                all.is_empty()
            }
        }
    }

    /// Returns all watchers of the set, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = WatcherId> {
        let single = match self {
            Self::One(only) => Some(*only),
            Self::Many(_) => None,
        };
        let many = match self {
            Self::One(_) => None,
            Self::Many(all) => Some(&**all),
        };
        single.into_iter().chain(many.into_iter().flatten().copied())
    }
}

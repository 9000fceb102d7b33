//! The watchers of a session. Each has a number, by which the state machine of the session refers
//! to it.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use super::shared::Shared;
use crate::io::event_queue::EventSender;
use crate::session::{Ending, Notice, WatcherId};
use crate::types::chroot::Chroot;
use crate::types::event::{WatchUpdate, WatchedEvent};

/// A watcher, and how it gets its events.
#[derive(Debug)]
pub(crate) struct WatcherSlot {
    /// The chroot that is removed from the paths of the events.
    pub(crate) chroot: Chroot,
    pub(crate) kind: SlotKind,
}

#[derive(Debug)]
pub(crate) enum SlotKind {
    /// The channel of a one-shot watcher. It gets one event, or the reason why the session has
    /// ended before.
    Oneshot(oneshot::Sender<Result<WatchedEvent, Ending>>),
    /// The event queue of a persistent watcher.
    Persistent(EventSender<WatchUpdate>),
}

/// All watchers of a session except the default one.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    slots: BTreeMap<WatcherId, WatcherSlot>,
}

impl Watchers {
    pub(super) fn insert(&mut self, id: WatcherId, slot: WatcherSlot) {
        self.slots.insert(id, slot);
    }

    pub(super) fn remove(&mut self, id: WatcherId) {
        self.slots.remove(&id);
    }

    /// Passes a notice to a watcher. Removes the watcher if it gets no more events after this one.
    pub(super) fn notify(&mut self, id: WatcherId, notice: Notice, shared: &Shared) {
        if id == WatcherId::DEFAULT {
            // Its listeners learn of the end of the session from the state changes.
            if let Notice::Event { kind, path, zxid } = notice {
                shared.notify_default(kind, &path, zxid);
            }
            return;
        }

        // The watcher may have been dropped in the meantime.
        let Some(slot) = self.slots.remove(&id) else {
            return;
        };
        if let Some(slot) = slot.notify(notice) {
            self.slots.insert(id, slot);
        }
    }

    /// Informs all remaining watchers that the session has ended.
    pub(super) fn end(&mut self, ending: Ending) {
        for slot in std::mem::take(&mut self.slots).into_values() {
            slot.notify(Notice::Over(ending));
        }
    }
}

impl WatcherSlot {
    /// Passes a notice to the watcher. Returns the watcher if it can get more events.
    fn notify(self, notice: Notice) -> Option<Self> {
        let Self { chroot, kind } = self;
        match kind {
            SlotKind::Oneshot(watcher) => {
                let event = match notice {
                    Notice::Event { kind, path, zxid } => {
                        Ok(WatchedEvent { kind, path: chroot.strip_event(&path), zxid })
                    }
                    Notice::Removed { kind, path } => {
                        Ok(WatchedEvent { kind, path: chroot.strip_event(&path), zxid: None })
                    }
                    Notice::Over(ending) => Err(ending),
                    // One-shot watches are restored with catch-up, so there is no gap, and every
                    // server knows them.
                    Notice::Gap | Notice::Unsupported => {
                        return Some(Self { chroot, kind: SlotKind::Oneshot(watcher) });
                    }
                };

                // The watcher may have been dropped; the event is lost then.
                let _ = watcher.send(event);
                None
            }
            SlotKind::Persistent(updates) => {
                match notice {
                    Notice::Event { kind, path, zxid } => {
                        let path = chroot.strip_event(&path);
                        updates.send(WatchUpdate::Event(WatchedEvent { kind, path, zxid }));
                    }
                    Notice::Gap => {
                        updates.send(WatchUpdate::Gap);
                    }
                    Notice::Removed { .. } => {
                        updates.end_with(WatchUpdate::Removed);
                        return None;
                    }
                    Notice::Unsupported => {
                        updates.end_with(WatchUpdate::Unsupported);
                        return None;
                    }
                    // Dropping the sender ends the stream.
                    Notice::Over(_) => return None,
                }
                Some(Self { chroot, kind: SlotKind::Persistent(updates) })
            }
        }
    }
}

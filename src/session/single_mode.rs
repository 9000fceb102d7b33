//! Lets several modes of watches at one path work on servers from 3.6 to 3.8.
//!
//! Such a server has two tables of watches, one for data and one for children. Each table keeps one
//! mode for a connection and a path, the one that was set last (ZOOKEEPER-4466). A persistent or
//! recursive watch sets its mode in both tables. `shadowed_watches` keeps one-shot watches from
//! replacing it. This module handles the remaining conflicts:
//!
//! | conflict | remedy |
//! |---|---|
//! | a recursive watch replaces a watch of children | the session sets the watch of children again |
//! | a persistent and a recursive watch replace each other | the server gets the recursive watch, and the session derives the events for lists of children |
//! | the removal of one watch removes or leaves another mode | the session sets the needed mode again |
//!
//! The session recognises such a server by its `MarshallingError` for the types of persistent
//! watches, and by its events, which name no transaction.

use std::borrow::Cow;

use super::fallback::Create2;
use super::input::{Registration, Want, WatchEffect};
use super::machine::Session;
use super::output::{Notice, Outbox, Output};
use super::watched_path::WatchKind::{self, Child, Persistent, PersistentRecursive};
use crate::proto::requests::{SetWatches2Request, WatchesRequest};
use crate::proto::{Decoder, EventType, JutePut, OpCode, WatcherType};
use crate::types::moment::Moment;
use crate::types::path;

impl<R> Session<R> {
    /// Handles a watch that the server has set, and that may have replaced another one.
    pub(super) fn mode_added(&mut self, registration: &Registration) {
        let path = &registration.path;
        match registration.want {
            Want::PersistentRecursive => self.restore_children(path),
            Want::Persistent if self.has(path, PersistentRecursive) => self.check_modes(path),
            _ => {}
        }
    }

    /// Handles watches that the server has removed at the request of a caller.
    pub(super) fn mode_removed(&mut self, path: &str, kind: WatcherType) {
        if matches!(kind, WatcherType::Data | WatcherType::Children) && self.mode(path).is_some() {
            self.check_modes(path);
        }
    }

    /// Sets the watches of children again that the restored recursive watches have replaced.
    ///
    /// The requests are sent before all queued ones. Behind a read that sets a new watch, they
    /// would trigger it with a change that the read has already shown.
    pub(super) fn modes_restored(&mut self, now: Moment, out: &mut Outbox<R>) {
        let paths = self.watches.paths(PersistentRecursive);
        let paths = paths.filter(|path| self.needs_child_watch(path));
        for body in paths.map(|path| self.arming(path, &[Child])).collect::<Vec<_>>() {
            self.send(now, OpCode::SetWatches, &body, WatchEffect::None, None, out);
        }
    }

    /// Handles the refusal of the request of [`check_modes`](Self::check_modes) with this record.
    pub(super) fn check_refused(&mut self, record: &[u8], out: &mut Outbox<R>) {
        if let Ok(WatchesRequest { path, .. }) = Decoder::new(record).read() {
            self.restore_mode(&path, out);
        }
    }

    /// Sets the mode that the persistent watchers at a path need, on a server that keeps only one
    /// mode. These watchers get a gap, because the server has had another mode until now.
    pub(super) fn restore_mode(&mut self, path: &str, out: &mut Outbox<R>) {
        let Some(mode) = self.mode(path) else { return };
        let list = |kind| if kind == mode { vec![Cow::Borrowed(path)] } else { vec![] };
        let mut body = Vec::new();
        body.put(&SetWatches2Request {
            relative_zxid: self.last_zxid,
            data: vec![],
            exist: vec![],
            child: vec![],
            persistent: list(Persistent),
            persistent_recursive: list(PersistentRecursive),
        });
        self.outgoing.push_own(OpCode::SetWatches2, body.into(), None);
        self.restore_children(path);
        for kind in [Persistent, PersistentRecursive] {
            for watcher in self.watches.watchers_at(path, kind) {
                out.push(Output::Notify(watcher, Notice::Gap));
            }
        }
    }

    /// Returns the parent of `path` if this event of an older server has changed a list of
    /// children that the server does not report, because it has only the recursive watch there.
    pub(super) fn unreported_parent<'a>(&self, kind: EventType, path: &'a str) -> Option<&'a str> {
        let changes_list = matches!(kind, EventType::NodeCreated | EventType::NodeDeleted);
        path::parent(path).filter(|parent| {
            changes_list && self.has(parent, Persistent) && self.has(parent, PersistentRecursive)
        })
    }

    /// Asks whether the server keeps several modes at a path. ClickHouse Keeper is not asked,
    /// because it may not know the request.
    fn check_modes(&mut self, path: &str) {
        if self.create2 != Create2::Missing {
            let mut body = Vec::new();
            body.put(&WatchesRequest { path: path.into(), kind: WatcherType::Persistent.code() });
            self.outgoing.push_own(OpCode::CheckWatches, body.into(), None);
        }
    }

    /// Sets the watch of children at a path again, if the server needs one.
    fn restore_children(&mut self, path: &str) {
        if self.needs_child_watch(path) {
            self.arm(path, &[Child]);
        }
    }

    /// Returns whether a path has a watch of children that no persistent watch shadows.
    fn needs_child_watch(&self, path: &str) -> bool {
        self.has(path, Child) && !self.has(path, Persistent)
    }

    /// Returns the mode that serves all persistent watchers at a path, if there are any.
    fn mode(&self, path: &str) -> Option<WatchKind> {
        [PersistentRecursive, Persistent].into_iter().find(|kind| self.has(path, *kind))
    }

    fn has(&self, path: &str, kind: WatchKind) -> bool {
        self.watches.watchers_at(path, kind).next().is_some()
    }
}

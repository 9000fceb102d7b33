//! Shadowed watches: one-shot watches at a path that also has a persistent watch. The client does
//! not request them from the server.
//!
//! Servers from 3.6 to 3.8 keep only one watch for a connection and a path, whatever its kind: a
//! later watch replaces the earlier one (ZOOKEEPER-4466). So a read with a watch at the root of a
//! cache would end all notifications of the cache. A persistent watch reports everything that a
//! one-shot watch would, so the session derives the one-shot events from it. When the persistent
//! watch is removed, the session requests the shadowed watches with `setWatches`, as on a new
//! connection, so that no change in between is missed.

use std::borrow::Cow;

use super::input::{Registration, Request, Want, WatchEffect};
use super::machine::Session;
use super::output::{Answer, Outbox, Output};
use super::pending::Sent;
use super::phase::Phase;
use super::watched_path::WatchKind;
use crate::proto::requests::{SetWatchesRequest, WatchesRequest};
use crate::proto::{Decoder, ErrorCode, JutePut, OpCode, WatcherType};

/// The types of persistent watches. Servers before 3.9 do not know these types in requests.
const PERSISTENT: [WatcherType; 2] = [WatcherType::Persistent, WatcherType::PersistentRecursive];

impl<R> Session<R> {
    /// Returns the record to send for a request. If the request would set a one-shot watch at a
    /// path that also has a persistent watch, the record does not ask for the one-shot watch.
    pub(super) fn without_shadowed_watch<'a>(&self, request: &Request<'a, R>) -> Cow<'a, [u8]> {
        let mut body = Cow::Borrowed(request.body);
        if let WatchEffect::Register(registration) = &request.watch
            // Otherwise the next server would get this request before the persistent watches.
            && self.persistent_support.restores_persistent()
            && self.watches.shadows(registration)
            && let Some(watch) = body.to_mut().last_mut()
        {
            *watch = 0;
        }
        body
    }

    /// Requests one-shot watches at a path from the server. The server does not have them yet,
    /// because a persistent watch at this path has replaced them. This persistent watch is removed
    /// now. `gone` is the type of the watches that are removed. Without a connection, no request is
    /// necessary, but requests in flight may have relied on the persistent watch.
    ///
    /// Also removes the one-shot watches that were dropped while the persistent watch existed.
    pub(super) fn restore_shadowed(&mut self, path: &str, gone: WatcherType) {
        if gone != WatcherType::Any && !PERSISTENT.contains(&gone) {
            return;
        }
        for removal in self.watches.take_postponed(path) {
            self.remove_at_server(Some(removal), None);
        }
        let kinds = self.watches.unshadowed_kinds(path);
        if !kinds.is_empty() && matches!(self.phase, Phase::Connected(_)) {
            self.arm(path, &kinds);
        }
    }

    /// Requests one-shot watches at a path from the server. The server reports at once if the node
    /// has changed in the meantime.
    pub(super) fn arm(&mut self, path: &str, kinds: &[WatchKind]) {
        self.outgoing.push_own(OpCode::SetWatches, self.arming(path, kinds), None);
    }

    /// Returns the record of the request that [`arm`](Self::arm) queues.
    pub(super) fn arming(&self, path: &str, kinds: &[WatchKind]) -> Box<[u8]> {
        let list = |kind| match kinds.contains(&kind) {
            true => vec![Cow::Borrowed(path)],
            false => vec![],
        };
        let mut body = Vec::new();
        body.put(&SetWatchesRequest {
            relative_zxid: self.last_zxid,
            data: list(WatchKind::Data),
            exist: list(WatchKind::Exist),
            child: list(WatchKind::Child),
        });
        body.into()
    }

    /// Handles the answer with `code` to a request that was to set a watch. If a persistent watch
    /// does not exist, requests the one-shot watches that have relied on it.
    pub(super) fn registered(&mut self, registration: &Registration, code: ErrorCode) {
        let was_to_shadow =
            matches!(registration.want, Want::Persistent | Want::PersistentRecursive);
        let is_unshadowed = self.watches.is_unshadowed(&registration.path);
        if is_unshadowed || (was_to_shadow && code != ErrorCode::Ok) {
            self.restore_shadowed(&registration.path, WatcherType::Persistent);
        }
    }

    /// Prepares the removal of all watches of one type at a path. The server must first have all
    /// watches that are to be removed. So this method requests those that a persistent watch has
    /// replaced.
    pub(super) fn before_removal(&mut self, path: &str, kind: WatcherType) {
        let kinds: &[WatchKind] = match kind {
            WatcherType::Data => &[WatchKind::Data, WatchKind::Exist],
            WatcherType::Children => &[WatchKind::Child],
            WatcherType::Any | WatcherType::Persistent | WatcherType::PersistentRecursive => &[],
        };
        let shadowed = self.watches.shadowed(path, kinds);
        if !shadowed.is_empty() {
            self.arm(path, &shadowed);
        }
    }

    /// Handles the refusal of a request to remove a persistent watch. Servers from 3.6 to 3.8
    /// cannot remove such a watch by its type. If the client has no other watchers at the path, the
    /// session removes all watches there instead. Otherwise one of the other watches replaces the
    /// persistent one.
    pub(super) fn removed_otherwise(
        &mut self,
        sent: Sent<R>,
        out: &mut Outbox<R>,
    ) -> Option<Sent<R>> {
        let asked = sent.body.as_ref().and_then(|body| Decoder::new(body).read().ok());
        let Some(WatchesRequest { path, kind }) = asked else { return Some(sent) };
        if !PERSISTENT.iter().any(|typed| typed.code() == kind) {
            return Some(sent);
        }
        if !self.watches.is_watched(&path) {
            let mut body = Vec::new();
            body.put(&WatchesRequest { path, kind: WatcherType::Any.code() });
            self.outgoing.push_own(OpCode::RemoveWatches, body.into(), sent.reply);
            return None;
        }
        if kind == WatcherType::PersistentRecursive.code() {
            self.restore_mode(&path, out);
        }
        if let Some(reply) = sent.reply {
            out.push(Output::Reply(reply, Ok(Answer::done(sent.xid))));
        }
        None
    }
}

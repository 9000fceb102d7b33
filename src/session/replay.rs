//! Restores the session's identities and watches on a new connection. A server keeps both per
//! connection, so the client has to send them again.

use std::borrow::Cow;

use super::input::{Limits, WatchEffect};
use super::machine::{Session, put_request};
use super::output::{Notice, Outbox, Output};
use super::watched_path::WatchKind;
use super::watches::Watches;
use crate::proto::requests::{SetWatches2Request, SetWatchesRequest};
use crate::proto::{JutePut, OpCode, Xid, Zxid};
use crate::types::moment::Moment;
use crate::types::state::State;

/// The maximum number of bytes of the paths in one request that restores watches. ZooKeeper's own
/// client has the same limit, because a server closes the connection after a request of more than a
/// mebibyte (ZOOKEEPER-706).
const BATCH_BYTES_MAX: usize = 128 * 1024;

/// All kinds of watches, in the order of the fields of `setWatches2`.
const ALL: &[WatchKind] = &[
    WatchKind::Data,
    WatchKind::Exist,
    WatchKind::Child,
    WatchKind::Persistent,
    WatchKind::PersistentRecursive,
];

/// The kinds of one-shot watches, in the order of the fields of `setWatches`.
const ONE_SHOT: &[WatchKind] = &[WatchKind::Data, WatchKind::Exist, WatchKind::Child];

/// The kinds of persistent watches, which servers before 3.6 do not support.
pub(super) const PERSISTENT: &[WatchKind] =
    &[WatchKind::Persistent, WatchKind::PersistentRecursive];

impl<R> Session<R> {
    /// Sends the session's identities and then its watches on a new connection, before all queued
    /// requests. Then reports the connected state.
    pub(super) fn replay_auth_and_watches(
        &mut self,
        now: Moment,
        read_only: bool,
        out: &mut Outbox<R>,
    ) {
        for body in self.auth.resend_all() {
            put_request(out, Xid::AUTH, OpCode::Auth, body);
        }

        let is_held_back = self.hold_back_persistent_watches();
        let kinds = if is_held_back { ONE_SHOT } else { ALL };
        self.replay_watches(now, kinds, out);

        let state = if read_only { State::ConnectedReadOnly } else { State::Connected };
        out.push(Output::State(state));

        if is_held_back {
            // Any reply shows that the connection works without persistent watches, and the ping
            // makes sure that there is one. `replay_held_back_watches` continues after it.
            self.send_ping(now, out);
        } else {
            self.report_gap(out);
        }
    }

    /// Sends the requests that restore all watches of these kinds. Then sends one more `setWatches`
    /// for each child watch that a recursive watch may have replaced on a server from 3.6 to 3.8.
    pub(super) fn replay_watches(&mut self, now: Moment, kinds: &[WatchKind], out: &mut Outbox<R>) {
        for (op, body) in set_watches_requests(&self.watches, self.last_zxid, kinds, &self.limits) {
            self.send(now, op, &body, WatchEffect::None, None, out);
        }
        self.replay_replaced_child_watches(now, out);
    }

    /// Notifies persistent watchers of a gap: their watches are restored, but changes in the
    /// meantime were not reported.
    pub(super) fn report_gap(&self, out: &mut Outbox<R>) {
        for watcher in self.watches.persistent() {
            out.push(Output::Notify(watcher, Notice::Gap));
        }
    }
}

/// Returns the requests that restore all watches of the given kinds, in order. The server triggers
/// a restored one-shot watch at once if the node has changed after `last_zxid`.
fn set_watches_requests(
    watches: &Watches,
    last_zxid: Zxid,
    kinds: &[WatchKind],
    limits: &Limits,
) -> Vec<(OpCode, Box<[u8]>)> {
    let bytes_max = BATCH_BYTES_MAX.min(limits.request_len_max / 2);
    let mut requests = Vec::new();
    let mut batch = Batch::new(last_zxid);

    for &kind in kinds {
        for path in watches.paths(kind) {
            // An empty batch takes any path, however long.
            if batch.bytes > 0 && batch.bytes + path.len() > bytes_max {
                requests.push(batch.encode());
                batch = Batch::new(last_zxid);
            }
            batch.add(kind, path);
        }
    }

    if batch.bytes > 0 {
        requests.push(batch.encode());
    }
    requests
}

/// The watches that one request restores.
struct Batch<'a> {
    request: SetWatches2Request<'a>,
    /// The total length of the paths.
    bytes: usize,
}

impl<'a> Batch<'a> {
    fn new(relative_zxid: Zxid) -> Self {
        let request = SetWatches2Request {
            relative_zxid,
            data: vec![],
            exist: vec![],
            child: vec![],
            persistent: vec![],
            persistent_recursive: vec![],
        };
        Self { request, bytes: 0 }
    }

    fn add(&mut self, kind: WatchKind, path: &'a str) {
        let list = match kind {
            WatchKind::Data => &mut self.request.data,
            WatchKind::Exist => &mut self.request.exist,
            WatchKind::Child => &mut self.request.child,
            WatchKind::Persistent => &mut self.request.persistent,
            WatchKind::PersistentRecursive => &mut self.request.persistent_recursive,
        };
        list.push(Cow::Borrowed(path));
        self.bytes += path.len();
    }

    /// Encodes the request for this batch. If it contains no persistent watches, uses the older
    /// request, because servers before 3.6 know only that.
    fn encode(self) -> (OpCode, Box<[u8]>) {
        let mut body = Vec::with_capacity(self.bytes * 2);
        let request = self.request;

        if request.persistent.is_empty() && request.persistent_recursive.is_empty() {
            let SetWatches2Request { relative_zxid, data, exist, child, .. } = request;
            body.put(&SetWatchesRequest { relative_zxid, data, exist, child });
            (OpCode::SetWatches, body.into())
        } else {
            body.put(&request);
            (OpCode::SetWatches2, body.into())
        }
    }
}

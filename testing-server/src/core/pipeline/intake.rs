//! Reads the requests of clients, and starts each one in the way that its operation needs.

use std::sync::Arc;

use znode::__private::proto::{Decoder, ErrorCode, OpCode, RequestHeader, Zxid};

use super::queue::Work;
use crate::core::connection::{Connection, Phase};
use crate::core::input::ConnId;
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::refusal::Refusal;
use crate::core::role::Route;
use crate::core::session::SessionSlot;
use crate::core::{Replica, ServerCore};

impl ServerCore {
    /// Processes one frame from a client.
    pub(crate) fn intake(&mut self, conn: ConnId, bytes: &[u8], out: &mut Outbox) {
        self.replica.stats.received += 1;
        self.replica.stats.bytes_received += bytes.len() as u64;
        let Some(connection) = self.replica.connections.get_mut(conn) else {
            return;
        };
        connection.stats.received += 1;

        let phase = connection.phase;
        match phase {
            Phase::Handshake => self.handshake(self.replica.now, conn, bytes, out),
            // Requests behind the end of the session are ignored.
            Phase::Closing(_) => {}
            _ if !self.replica.has_room_for(bytes.len()) => {
                self.replica.stats.large += 1;
                let max = self.replica.settings.rules.large_request_bytes_max;
                self.replica.refuse(conn, Refusal::large_requests(bytes.len(), max), out);
            }
            _ if self.replica.must_hold() => self.hold(conn, bytes),
            _ => self.start_in_turn(conn, bytes, false, out),
        }
    }

    /// Starts a request whose turn has come. `is_late` says that the request throttle has held it
    /// for too long.
    pub(super) fn start(&mut self, conn: ConnId, bytes: &[u8], is_late: bool, out: &mut Outbox) {
        // Requests behind the end of the session are ignored.
        let Some(Phase::Open(slot)) = self.replica.connections.get(conn).map(|found| found.phase)
        else {
            return;
        };

        let mut from = Decoder::new(bytes);
        let Ok(header) = from.read::<RequestHeader>() else {
            return self.replica.refuse(conn, Refusal::INVALID_REQUEST, out);
        };

        let to = ReplyTo { conn, xid: header.xid };
        let op = self.replica.known_op(header.op);
        // A test may have asked for the reply to this request to be lost.
        if let Some(op) = op
            && !out.losses.is_empty()
        {
            out.losses.note(to, op, &from);
        }

        // These two are how a client authenticates, so they come before the check.
        match op {
            Some(OpCode::Auth) => return self.replica.auth(to, from, out),
            Some(OpCode::Sasl) => return self.replica.sasl(to, from, out),
            _ => {}
        }

        if !self.replica.enforce_authentication(to, out) {
            return;
        }
        if !self.touch_session(slot) {
            // The session is closing, and the connection closes with it.
            return self.replica.ignore_further_requests(conn, slot);
        }

        // An unknown operation is refused as `Unimplemented`.
        let op = op.unwrap_or(OpCode::Error);
        let work = if is_late && (op.changes_nodes() || is_read(op)) && op != OpCode::Ping {
            self.replica.stats.throttled += 1;
            Some(Work::Refuse(ErrorCode::ThrottledOp))
        } else {
            self.start_operation(to, slot, op, from, out)
        };

        if let Some(work) = work {
            let barrier = self.read_barrier();
            self.replica.enqueue(to, op, bytes.len(), work, barrier, out);
        }
    }

    /// Starts an operation, and returns what is left to do for it, if anything.
    fn start_operation(
        &mut self,
        to: ReplyTo,
        slot: SessionSlot,
        op: OpCode,
        from: Decoder<'_>,
        out: &mut Outbox,
    ) -> Option<Work> {
        let needs_leader = || op.changes_nodes() || matches!(op, OpCode::Sync | OpCode::Check);
        if self.is_read_only() && needs_leader() {
            return Some(Work::Refuse(ErrorCode::NotReadOnly));
        }

        // On a standalone server, a `sync` is a read: it waits for all earlier writes anyway.
        if op == OpCode::Sync
            && let Some(peer) = self.peer.as_deref_mut()
        {
            peer.request_sync(to, slot, from.rest(), &mut self.replica, out);
            return Some(Work::Sync(from.rest().into()));
        }

        match op {
            _ if is_read(op) => return self.start_read(to, op, from.rest(), out),
            _ if op.changes_nodes() => return self.start_write(to, slot, op, from, out),
            OpCode::CloseSession if self.replica.is_local(slot) => {
                self.replica.close_local(to, slot, out);
            }
            OpCode::CloseSession => {
                self.start_close(to, slot, out);
                return Some(Work::Commit);
            }
            // This operation needs no permission. Apache's server refuses it since 3.9.6.
            OpCode::DeleteContainer => {
                self.replica.refuse(to.conn, Refusal::DELETE_CONTAINER, out);
                return None;
            }
            // This includes `check` outside a multi, and `createSession`.
            _ => {
                out.reply(to, Zxid(-1), ErrorCode::Unimplemented);
                self.replica.close(to.conn, out);
            }
        }

        self.replica.answered(to, op, self.replica.now);
        None
    }

    /// Answers a read at once if it waits for nothing.
    fn start_read(
        &mut self,
        to: ReplyTo,
        op: OpCode,
        body: &[u8],
        out: &mut Outbox,
    ) -> Option<Work> {
        if !self.is_idle(self.replica.connections.get(to.conn)?) {
            return Some(Work::Read(body.into()));
        }

        let connection = self.replica.connections.get_mut(to.conn)?;
        let identities = Arc::clone(&connection.identities);
        // Counted here because `answered` would have to look up the connection again.
        connection.stats.answered(op, to.xid, self.replica.last_processed, self.replica.now);
        connection.stats.latency.note_none();
        self.replica.stats.reads.note_none();
        self.replica.read(to, op, body, &identities, out);
        None
    }

    fn start_close(&mut self, to: ReplyTo, slot: SessionSlot, out: &mut Outbox) {
        self.replica.ignore_further_requests(to.conn, slot);

        let Some(connection) = self.replica.connections.get(to.conn) else { return };
        let Some(session) = self.replica.sessions.get(slot) else { return };
        let identities = Arc::clone(&connection.identities);
        let session = session.id;

        match self.route() {
            Route::Sequence(mut sequencer) => {
                let outcome = sequencer.begin_close(slot, Some(to), to.xid, false, out);
                self.step_down_if_exhausted(outcome, out);
            }
            Route::Forward(learner) => {
                learner.forward(session, to.xid, OpCode::CloseSession, &[], &identities, out);
            }
            Route::NoLeader => self.replica.refuse(to.conn, Refusal::NO_QUORUM, out),
        }
    }

    /// Extends the session of a connection, because its client is alive.
    pub(super) fn touch_connection(&mut self, conn: ConnId) {
        if let Some(slot) =
            self.replica.connections.get(conn).and_then(|found| found.phase.session())
        {
            self.touch_session(slot);
        }
    }

    /// Extends a session. Returns `false` if the session has ended or is closing.
    fn touch_session(&mut self, slot: SessionSlot) -> bool {
        let is_open = self.replica.sessions.touch(self.replica.now, slot);
        // The leader expires sessions, so a learner must tell it.
        if is_open && let Route::Forward(mut learner) = self.route() {
            learner.touch_slot(slot);
        }
        is_open
    }
}

impl Replica {
    /// Returns whether the server accepts a request of this length. It refuses a large request if
    /// all unanswered large requests together would exceed their limit.
    fn has_room_for(&self, len: usize) -> bool {
        let rules = &self.settings.rules;
        let is_large = |len: &usize| rules.large_request_threshold.is_some_and(|max| *len > max);
        if !is_large(&len) {
            return true;
        }

        let queued = self.connections.iter().flat_map(|connection| connection.requests.lens());
        let waiting: usize = queued.chain(self.throttle.lens()).filter(is_large).sum();
        waiting + len <= rules.large_request_bytes_max
    }

    /// Returns whether a request may start while earlier ones of its connection are in progress.
    /// The other requests take effect and are answered as soon as they start.
    pub(super) fn can_overlap(&self, connection: &Connection, bytes: &[u8]) -> bool {
        let header = Decoder::new(bytes).read::<RequestHeader>();
        match header.ok().and_then(|header| self.known_op(header.op)) {
            // A local session is closed without a transaction, and so at once.
            Some(OpCode::CloseSession) => {
                connection.phase.session().is_some_and(|slot| !self.is_local(slot))
            }
            op => op.is_some_and(|op| op.changes_nodes() || is_read(op)),
        }
    }

    /// Returns the operation with this code, if the emulated version of ZooKeeper has it.
    fn known_op(&self, code: i32) -> Option<OpCode> {
        OpCode::try_from(code).ok().filter(|op| self.settings.rules.server_version.knows(*op))
    }

    fn ignore_further_requests(&mut self, conn: ConnId, slot: SessionSlot) {
        if let Some(connection) = self.connections.get_mut(conn) {
            connection.phase = Phase::Closing(slot);
        }
    }
}

fn is_read(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::Exists
            | OpCode::GetData
            | OpCode::GetAcl
            | OpCode::GetChildren
            | OpCode::GetChildren2
            | OpCode::Sync
            | OpCode::Ping
            | OpCode::CheckWatches
            | OpCode::RemoveWatches
            | OpCode::MultiRead
            | OpCode::SetWatches
            | OpCode::SetWatches2
            | OpCode::GetEphemerals
            | OpCode::GetAllChildrenNumber
            | OpCode::AddWatch
            | OpCode::WhoAmI
    )
}

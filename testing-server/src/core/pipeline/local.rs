//! Local sessions, which exist only on this server. They are opened and closed without a
//! transaction.
//!
//! Local sessions can be enabled in an ensemble, so that short-lived clients cause no work on other
//! servers. A read-only server, which has no leader, always uses local sessions.

use std::time::Duration;

use znode::__private::proto::multi::MultiOp;
use znode::__private::proto::requests::CreateRequest;
use znode::__private::proto::{Decoder, ErrorCode, OpCode};
use znode::Moment;

use super::prepare::read_multi;
use crate::core::connection::Phase;
use crate::core::input::ConnId;
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::session::{Session, SessionScope, SessionSlot};
use crate::core::{Replica, ServerCore};

impl ServerCore {
    /// Returns whether this server expires sessions. A leader or a standalone server expires all
    /// sessions, and other servers expire only their local sessions.
    pub(crate) fn expires_sessions(&self) -> bool {
        self.is_ordering_writes() || self.opens_local_sessions()
    }

    /// Expires all sessions that have timed out and that this server may expire.
    pub(crate) fn expire_due(&mut self, now: Moment, out: &mut Outbox) {
        // When the last zxid of the epoch has been used, another leader must expire the remaining
        // sessions.
        while self.expires_sessions()
            && let Some(session) = self.replica.sessions.expired(now)
        {
            let is_local =
                self.replica.sessions.find(session).is_some_and(|slot| self.replica.is_local(slot));
            // A learner leaves a global session to its leader: its client may be on another server.
            if is_local || self.is_ordering_writes() {
                self.replica.stats.expired += 1;
                self.expire(session, false, out);
            }
        }
    }

    /// Turns a local session into a global session if the request would create an ephemeral node.
    /// Returns `false` if this is necessary but disabled. The request must then be refused.
    pub(super) fn upgrade(
        &mut self,
        conn: ConnId,
        slot: SessionSlot,
        op: OpCode,
        from: &Decoder<'_>,
        out: &mut Outbox,
    ) -> bool {
        if !self.replica.is_local(slot) || !wants_ephemeral(op, from.clone()) {
            return true;
        }
        if !self.upgrades_sessions() {
            return false;
        }

        if let Some(session) = self.replica.sessions.get_mut(slot) {
            session.scope = SessionScope::Creating;
            let Session { id, timeout, .. } = *session;
            // The write is sequenced behind this transaction, so it need not wait for it.
            self.create_session(conn, None, id, timeout, out);
        }
        true
    }
}

impl Replica {
    /// Returns whether a session is local.
    pub(crate) fn is_local(&self, slot: SessionSlot) -> bool {
        self.sessions.get(slot).is_some_and(Session::is_local)
    }

    /// Opens a local session.
    pub(super) fn open_local(
        &mut self,
        now: Moment,
        conn: ConnId,
        timeout: Duration,
        out: &mut Outbox,
    ) {
        let session = self.session_ids.next();
        let slot = self.sessions.track(now, session, timeout, Some(conn));
        if let Some(session) = self.sessions.get_mut(slot) {
            session.scope = SessionScope::Local;
        }

        if let Some(connection) = self.connections.get_mut(conn) {
            connection.phase = Phase::Open(slot);
        }
        self.send_connect_response(conn, Some(slot), out);
    }

    /// Closes a local session and replies to the client that has requested this.
    pub(super) fn close_local(&mut self, to: ReplyTo, slot: SessionSlot, out: &mut Outbox) {
        let Some(session) = self.sessions.get(slot).map(|session| session.id) else { return };
        out.reply(to, self.last_processed, ErrorCode::Ok);
        self.session_closed(session, Some(to), out);
    }
}

/// Returns whether a request would create an ephemeral node.
pub(crate) fn wants_ephemeral(op: OpCode, mut from: Decoder<'_>) -> bool {
    // These are the flags of `EPHEMERAL` and `EPHEMERAL_SEQUENTIAL`.
    let is_ephemeral = |flags| matches!(flags, 1 | 3);
    match op {
        OpCode::Create | OpCode::Create2 => {
            from.read::<CreateRequest<'_>>().is_ok_and(|request| is_ephemeral(request.flags))
        }
        OpCode::Multi => read_multi(&mut from).is_ok_and(|multi| {
            multi.ops.iter().any(|op| match op {
                MultiOp::Create(_, request) => is_ephemeral(request.flags),
                MultiOp::CreateTtl(request) => is_ephemeral(request.flags),
                _ => false,
            })
        }),
        _ => false,
    }
}

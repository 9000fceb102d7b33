//! Forwards requests of clients to the leader, because only the leader can process them.

use std::borrow::Cow;
use std::time::Duration;

use znode::__private::proto::{Decoder, JutePut, OpCode, SessionId, Xid, Zxid};

use super::{LearnerRole, Revalidation};
use crate::core::auth::Identity;
use crate::core::connection::Phase as ConnPhase;
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::pipeline::queue::Work;
use crate::core::session::SessionSlot;
use crate::ensemble::zab::packet::{
    Forwarded, Kind, QuorumPacket, RequestInfo, RevalidateReply, SessionInfo, put_record,
};

impl LearnerRole<'_> {
    /// Forwards a request of a client to the leader, which gets it in
    /// [`on_request`](crate::ensemble::zab::leader::LeaderRole::on_request).
    pub(crate) fn forward(
        &self,
        session: SessionId,
        cxid: Xid,
        op: OpCode,
        body: &[u8],
        identities: &[Identity],
        out: &mut Outbox,
    ) {
        let Some(link) = self.learner.link else { return };

        let info = RequestInfo { session, cxid, op: op.code() };
        let pair = |identity: &Identity| {
            (Cow::Owned(identity.scheme.to_string()), Cow::Owned(identity.id.to_string()))
        };
        let authinfo = identities.iter().map(pair).collect();
        out.packet(link, |out| Forwarded { info, body, authinfo }.put(out));
    }

    /// Asks the leader to create a session.
    pub(crate) fn forward_session(&self, session: SessionId, timeout: Duration, out: &mut Outbox) {
        let mut body = Vec::new();
        body.put(&i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX));
        self.forward(session, Xid(0), OpCode::CreateSession, &body, &[], out);
    }

    /// Forwards a `sync` to the leader. The leader replies after it has confirmed that it still
    /// leads.
    pub(crate) fn forward_sync(
        &mut self,
        to: ReplyTo,
        slot: SessionSlot,
        body: &[u8],
        out: &mut Outbox,
    ) {
        let Some(connection) = self.replica.connections.get(to.conn) else { return };
        let Some(session) = self.replica.sessions.get(slot) else { return };

        self.forward(session.id, to.xid, OpCode::Sync, body, &connection.identities, out);
        self.learner.syncs.push_back(to.conn);
    }

    /// Makes the requests of a resumed session wait for the writes that were in progress when its
    /// previous connection to this server ended.
    pub(crate) fn await_stray_writes(&mut self, conn: ConnId, slot: SessionSlot, out: &mut Outbox) {
        if self.peer.injected.is(Bug::StrayWritesIgnored) {
            return;
        }

        // The leader confirms a `sync` after the writes that this server has forwarded before it.
        self.replica.enqueue_handshake(conn, Work::StrayWrites, out);
        let mut path = Vec::new();
        path.put_string("/");
        self.forward_sync(ReplyTo { conn, xid: Xid(0) }, slot, &path, out);
    }

    /// Records that a session was active. The next reply to a ping tells the leader about this.
    pub(super) fn touch(&mut self, session: SessionId) {
        self.learner.touched.insert(session);
    }

    /// Does the same as [`touch`](Self::touch), unless the session is local.
    pub(crate) fn touch_slot(&mut self, slot: SessionSlot) {
        if let Some(session) = self.replica.sessions.get(slot).filter(|found| !found.is_local()) {
            self.touch(session.id);
        }
    }

    /// Asks the leader whether a session exists that a client wants to resume on this server.
    pub(crate) fn revalidate(
        &mut self,
        conn: ConnId,
        session: SessionId,
        timeout: Duration,
        out: &mut Outbox,
    ) {
        // Close the old connection before the leader is asked. After the leader has assigned the
        // session to this server again, requests that still arrive on the old connection would be
        // accepted. The client may already have checked through another server, not found their
        // effects, and concluded that they were lost.
        if !self.peer.injected.is(Bug::OldConnectionKept) {
            self.replica.close_connection_of(session, out);
        }
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.phase = ConnPhase::Revalidating;
        }

        let Some(link) = self.learner.link else { return };
        let revalidations = &mut self.learner.revalidations;
        let in_flight = revalidations.get(&session).map_or(0, |earlier| earlier.in_flight) + 1;
        let earlier = revalidations.insert(session, Revalidation { conn, timeout, in_flight });

        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let info = SessionInfo { session, timeout_ms };
        out.packet(link, |out| put_record(Kind::Revalidate, Zxid(-1), &info, out));

        // The client has given up its earlier attempt.
        if let Some(earlier) = earlier {
            self.replica.close(earlier.conn, out);
        }
    }

    /// Processes the leader's reply whether a session exists.
    pub(super) fn on_revalidate_reply(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let data = packet.data.unwrap_or_default();
        let reply: RevalidateReply =
            Decoder::new(data).read().map_err(|error| error.to_string())?;
        let session = reply.session;

        let Some(revalidation) = self.learner.revalidations.get_mut(&session) else {
            return Ok(());
        };
        revalidation.in_flight -= 1;
        // This is the reply for an earlier connection of the client.
        if revalidation.in_flight > 0 {
            return Ok(());
        }
        let Revalidation { conn, timeout, .. } = *revalidation;
        self.learner.revalidations.remove(&session);

        if reply.is_valid {
            self.resume_session(conn, session, timeout, out);
        } else {
            self.replica.send_connect_response(conn, None, out);
            self.replica.close(conn, out);
        }
        Ok(())
    }

    /// Resumes a session that the leader has assigned to this server.
    fn resume_session(
        &mut self,
        conn: ConnId,
        session: SessionId,
        timeout: Duration,
        out: &mut Outbox,
    ) {
        let slot = match self.replica.sessions.find(session) {
            Some(slot) => slot,
            // The transaction that creates the session is committed but not applied here yet.
            None => self.replica.sessions.track(self.replica.now, session, timeout, None),
        };
        if let Some(session) = self.replica.sessions.get_mut(slot) {
            session.timeout = timeout;
            // A session has one connection at a time, so the newer one replaces the older one.
            if let Some(old_conn) = session.conn.replace(conn)
                && old_conn != conn
            {
                self.replica.close(old_conn, out);
            }
        }

        // The client may have disconnected while it waited.
        let Some(connection) = self.replica.connections.get_mut(conn) else { return };
        connection.phase = ConnPhase::Open(slot);
        self.replica.send_connect_response(conn, Some(slot), out);

        if self.replica.sessions.take_stray_writes(slot) {
            self.await_stray_writes(conn, slot, out);
        }
        self.touch(session);
        // Requests that were sent behind the handshake can start now.
        self.replica.advance(conn, out);
    }
}

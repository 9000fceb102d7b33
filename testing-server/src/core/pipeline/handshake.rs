//! Processes connect requests: opens a new session or resumes an existing one.

use std::net::SocketAddr;
use std::time::Duration;

use tracing::field::display;
use znode::__private::proto::{ConnectRequest, ConnectResponse, Decoder, JutePut, SessionId, Xid};
use znode::Moment;

use crate::core::connection::Phase;
use crate::core::input::ConnId;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::pipeline::connection_throttle::Opening;
use crate::core::pipeline::queue::Work;
use crate::core::refusal::Refusal;
use crate::core::role::Route;
use crate::core::session::identity::{PASSWORD_LEN, admits, password};
use crate::core::session::{Owner, SessionSlot};
use crate::core::{Replica, ServerCore};

impl ServerCore {
    /// Processes the connect request of a client, which is the first frame of its connection.
    pub(super) fn handshake(&mut self, now: Moment, conn: ConnId, bytes: &[u8], out: &mut Outbox) {
        let Ok(request) = Decoder::new(bytes).read::<ConnectRequest<'_>>() else {
            return self.replica.refuse(conn, Refusal::INVALID_REQUEST, out);
        };

        // A read-only server accepts only clients that allow a read-only connection.
        let is_read_only_client = self.is_read_only() && request.read_only == Some(true);
        if !self.accepts_clients() && !is_read_only_client {
            let why = if self.is_read_only() {
                Refusal::READ_ONLY
            } else if self.is_serving() {
                // This is a leader with `leaderServes=no`.
                Refusal::LEADER
            } else {
                Refusal::NO_QUORUM
            };
            return self.replica.refuse(conn, why, out);
        }

        let opening = if request.session_id != SessionId::NONE {
            Opening::Renewal
        } else if self.opens_local_sessions() {
            Opening::Local
        } else {
            Opening::Global
        };
        if !self.replica.connection_throttle.admits(now, opening) {
            self.replica.stats.rejected += 1;
            return self.replica.refuse(conn, Refusal::FAST_CLIENTS, out);
        }

        // The client has seen a newer state than this server has, so it must connect to another
        // server.
        if request.last_zxid_seen > self.replica.last_processed {
            self.replica.log_newer_client(conn, &request);
            return self.replica.close(conn, out);
        }

        self.replica.stats.handshakes += 1;
        // The response has this flag only if the request has it, because old clients lack it.
        let read_only = request.read_only.map(|_| self.is_read_only());
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.read_only = read_only;
        }

        let timeout = self.replica.negotiate_timeout(request.timeout_ms);
        match opening {
            Opening::Local => self.replica.open_local(now, conn, timeout, out),
            Opening::Global => self.open_session(now, conn, timeout, out),
            Opening::Renewal => self.resume_session(now, conn, timeout, &request, out),
        }
        self.replica.forget_handshakes();
    }

    /// Opens a new session. The client gets the response when the transaction is applied.
    fn open_session(&mut self, now: Moment, conn: ConnId, timeout: Duration, out: &mut Outbox) {
        let session = self.replica.session_ids.next();
        let slot = self.replica.sessions.track(now, session, timeout, Some(conn));
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.phase = Phase::Open(slot);
        }

        self.replica.enqueue_handshake(conn, Work::Commit, out);
        self.create_session(conn, Some(ReplyTo { conn, xid: Xid(0) }), session, timeout, out);
    }

    /// Starts the transaction that creates the global session of a connection. `to` is the connect
    /// request, if the client still waits for its response.
    pub(super) fn create_session(
        &mut self,
        conn: ConnId,
        to: Option<ReplyTo>,
        session: SessionId,
        timeout: Duration,
        out: &mut Outbox,
    ) {
        match self.route() {
            Route::Sequence(mut sequencer) => {
                let outcome = sequencer.create_session(to, Xid(0), session, timeout, out);
                self.step_down_if_exhausted(outcome, out);
            }
            Route::Forward(learner) => learner.forward_session(session, timeout, out),
            Route::NoLeader => self.replica.refuse(conn, Refusal::NO_QUORUM, out),
        }
    }

    /// Resumes the session that a client names, or tells the client that it has expired.
    fn resume_session(
        &mut self,
        now: Moment,
        conn: ConnId,
        timeout: Duration,
        request: &ConnectRequest<'_>,
        out: &mut Outbox,
    ) {
        let session_id = request.session_id;
        let slot = self.replica.sessions.find(session_id);
        let is_local = slot.is_some_and(|slot| self.replica.is_local(slot));
        if self.is_read_only() && !is_local {
            // The session may exist on another server, but this cannot be checked now.
            return self.replica.refuse(conn, Refusal::SESSION_OF_QUORUM, out);
        }

        // Only the leader knows whether a global session still exists.
        let has_password = admits(session_id, request.password);
        if has_password
            && !is_local
            && let Route::Forward(mut learner) = self.route()
        {
            return learner.revalidate(conn, session_id, timeout, out);
        }

        // A wrong password gets the same response as a session that has ended.
        let is_open = |slot| self.replica.sessions.get(slot).is_some_and(|found| !found.closing);
        let Some(slot) = slot.filter(|slot| has_password && is_open(*slot)) else {
            // The client connects again, and learns that its session has ended when all its nodes
            // are deleted.
            if self.replica.sessions.closing.contains(session_id) {
                return self.replica.refuse(conn, Refusal::SESSION_ENDS, out);
            }
            self.replica.send_connect_response(conn, None, out);
            return self.replica.close(conn, out);
        };

        if let Some(session) = self.replica.sessions.get_mut(slot) {
            session.timeout = timeout;
            session.owner = Some(Owner::Here);
            // Close the old connection only after the password has been checked. Apache closes it
            // before the check, so anyone who knows a session id can disconnect its client.
            if let Some(old_conn) = session.conn.replace(conn) {
                self.replica.close(old_conn, out);
            }
        }

        self.replica.stats.revalidated += 1;
        let client = self.replica.client_address(conn).map(display);
        tracing::debug!(%session_id, client, "session resumed");

        self.replica.sessions.touch(now, slot);
        if let Some(connection) = self.replica.connections.get_mut(conn) {
            connection.phase = Phase::Open(slot);
        }
        self.replica.send_connect_response(conn, Some(slot), out);

        // The reads of a standalone server wait for all earlier writes in any case.
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.await_stray_writes(conn, slot, &mut self.replica, out);
        }
    }
}

impl Replica {
    #[cold]
    fn log_newer_client(&mut self, conn: ConnId, request: &ConnectRequest<'_>) {
        let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Clients) else { return };
        tracing::warn!(
            session_id = %request.session_id,
            client = self.client_address(conn).map(display),
            client_zxid = %request.last_zxid_seen,
            server_zxid = %self.last_processed,
            similar_lines_omitted = suppressed,
            "refusing a client: the client has seen newer data than this server has"
        );
    }

    /// Returns the address of a client if its connection is still open.
    pub(crate) fn client_address(&self, conn: ConnId) -> Option<SocketAddr> {
        self.connections.get(conn).map(|connection| connection.peer)
    }

    /// Returns the session timeout that a client gets if it requests `requested_ms`.
    fn negotiate_timeout(&self, requested_ms: i32) -> Duration {
        let requested = Duration::from_millis(u64::try_from(requested_ms).unwrap_or(0));
        let rules = &self.settings.rules;
        requested.max(rules.session_timeout_min).min(rules.session_timeout_max)
    }

    /// Closes the connection of a session, if it has one.
    pub(crate) fn close_connection_of(&mut self, session: SessionId, out: &mut Outbox) {
        let session = self.sessions.find(session).and_then(|slot| self.sessions.get(slot));
        if let Some(conn) = session.and_then(|session| session.conn) {
            self.close(conn, out);
        }
    }

    /// Sends a connect response. `slot` is the session of the connection. If it is `None`, all
    /// fields of the response are zero, which tells the client that its session has expired.
    pub(crate) fn send_connect_response(
        &self,
        conn: ConnId,
        slot: Option<SessionSlot>,
        out: &mut Outbox,
    ) {
        let Some(connection) = self.connections.get(conn) else {
            return;
        };

        let session = slot.and_then(|slot| self.sessions.get(slot));
        let (session_id, timeout, password) = match session {
            Some(session) => (session.id, session.timeout, password(session.id)),
            None => (SessionId::NONE, Duration::ZERO, [0; PASSWORD_LEN]),
        };

        out.frame(conn, |buffer| {
            buffer.put(&ConnectResponse {
                protocol_version: 0,
                timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
                session_id,
                password: Some(&password),
                read_only: connection.read_only,
            });
        });
    }
}

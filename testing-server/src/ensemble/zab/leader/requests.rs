//! Processes the requests that learners forward for their clients.

use std::sync::Arc;
use std::time::Duration;

use znode::__private::proto::{Decoder, ErrorCode, OpCode, SessionId, Zxid};

use super::{LeaderRole, Proposer, SyncFrom};
use crate::core::auth::Identity;
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::outbox::Outbox;
use crate::core::pipeline::local::wants_ephemeral;
use crate::core::pipeline::sequence::{EpochExhausted, Sequencer};
use crate::core::session::Owner;
use crate::ensemble::peer::LocalSessions;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::zab::packet::{
    Forwarded, Kind, QuorumPacket, RequestInfo, RevalidateReply, SessionInfo, put_record,
};

impl LeaderRole<'_> {
    /// Processes the request of a client that wants to resume its session on a learner.
    pub(super) fn on_revalidate(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let data = packet.data.unwrap_or_default();
        let request: SessionInfo = Decoder::new(data).read().map_err(|error| error.to_string())?;

        // The reply waits until the last ephemeral nodes of the session are being deleted.
        if self.replica.sessions.closing.contains(request.session) {
            self.leader.revalidations.push((link, request.session));
            return Ok(());
        }

        let is_valid = self.move_session(request, link, out);
        let reply = RevalidateReply { session: request.session, is_valid };
        out.packet(link, |out| put_record(Kind::Revalidate, Zxid(-1), &reply, out));
        Ok(())
    }

    /// Makes a learner the owner of a session. Returns `false` if the session cannot be resumed.
    fn move_session(&mut self, request: SessionInfo, link: ConnId, out: &mut Outbox) -> bool {
        let Some(slot) = self.replica.sessions.find(request.session) else { return false };
        let Some(session) = self.replica.sessions.get_mut(slot) else { return false };
        // A local session of the leader stays local, and other servers do not know it.
        if session.closing || session.is_local() {
            return false;
        }

        if let Ok(timeout_ms) = u64::try_from(request.timeout_ms) {
            session.timeout = Duration::from_millis(timeout_ms);
        }
        session.owner = Some(Owner::Learner(link));
        let old_conn = session.conn.take();
        self.replica.sessions.touch(self.replica.now, slot);

        // The client has left this server for the learner.
        if let Some(old_conn) = old_conn {
            self.replica.close(old_conn, out);
        }
        true
    }

    /// Processes a request that a learner forwards for its client. Only a `sync` gets a reply of
    /// its own. For the others, the learner waits for the transaction with their session and xid.
    pub(super) fn on_request(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let request = Forwarded::read(packet).map_err(|error| {
            format!("cannot decode a request that the learner forwards: {error}")
        })?;
        let RequestInfo { session, cxid, op: code } = request.info;
        let Ok(op) = OpCode::try_from(code) else {
            return Err(PacketError::Violation(format!(
                "the learner has forwarded a client's request with the unknown operation code \
                 {code}"
            )));
        };

        match op {
            OpCode::Sync => {
                self.queue_sync(SyncFrom::Learner(link), out);
                Ok(())
            }
            OpCode::CreateSession => self.on_create_session(link, &request, out),
            OpCode::CloseSession => {
                self.sequence(|sequencer| sequencer.close_session_for(session, cxid, out))
            }
            _ => self.on_write(link, op, &request, out),
        }
    }

    /// Proposes the session that a learner has opened for its client.
    fn on_create_session(
        &mut self,
        link: ConnId,
        request: &Forwarded<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let RequestInfo { session, cxid, .. } = request.info;
        let timeout_ms: i32 =
            Decoder::new(request.body).read().map_err(|error| error.to_string())?;
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));

        let slot = match self.replica.sessions.find(session) {
            Some(slot) => slot,
            None => self.replica.sessions.track(self.replica.now, session, timeout, None),
        };
        // If the client has connected to another server in the meantime, its session is not
        // assigned to this learner again.
        if let Some(session) = self.replica.sessions.get_mut(slot) {
            session.admits(Owner::Learner(link));
        }

        self.sequence(|sequencer| sequencer.create_session(None, cxid, session, timeout, out))
    }

    /// Proposes a forwarded write. A refused write becomes a transaction too, because that is how
    /// the learner gets the error.
    fn on_write(
        &mut self,
        link: ConnId,
        op: OpCode,
        request: &Forwarded<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let RequestInfo { session, cxid, .. } = request.info;
        let body = Decoder::new(request.body);

        let creates_ephemeral = wants_ephemeral(op, body.clone());
        if let Err(error) = self.check_owner(session, link, creates_ephemeral) {
            return self
                .sequence(|sequencer| sequencer.refuse_forwarded(session, cxid, error, out));
        }

        let identities = request.authinfo.iter().map(|(scheme, id)| Identity::new(scheme, id));
        let identities: Arc<[Identity]> = identities.collect();
        self.sequence(|sequencer| {
            sequencer.write_forwarded(session, cxid, &identities, op, body, out)
        })
    }

    /// Makes a transaction of a forwarded request. Before the broadcast phase, no learner may serve
    /// clients, so the request is dropped.
    fn sequence(
        &mut self,
        work: impl FnOnce(&mut Sequencer<'_>) -> Result<(), EpochExhausted>,
    ) -> Result<(), PacketError> {
        if let Some(proposer) = Proposer::new(self.leader, self.peer) {
            work(&mut Sequencer::leader(self.replica, proposer)).map_err(RoleChange::from)?;
        }
        Ok(())
    }

    /// Checks whether a session may write through a learner. This is not allowed if the session has
    /// ended, or if its client has connected to another server. If the leader does not know the
    /// session, it may be a local session of the learner. A local session may write, but must not
    /// create ephemeral nodes.
    fn check_owner(
        &mut self,
        session: SessionId,
        link: ConnId,
        creates_ephemeral: bool,
    ) -> Result<(), ErrorCode> {
        let Some(slot) = self.replica.sessions.find(session) else {
            // The highest byte of a session id is the number of the server that has opened it.
            let was_opened_here =
                session.0.cast_unsigned() >> 56 == u64::from(self.replica.settings.server_id);
            let may_be_local =
                self.peer.settings.local_sessions != LocalSessions::No && !was_opened_here;
            if may_be_local && !creates_ephemeral {
                return Ok(());
            }
            return Err(ErrorCode::SessionExpired);
        };

        let session = self.replica.sessions.get_mut(slot).ok_or(ErrorCode::SessionExpired)?;
        if session.closing || session.is_local() {
            return Err(ErrorCode::SessionExpired);
        }

        if self.peer.injected.is(Bug::OwnerForgotten) && session.conn.is_none() {
            session.owner.take_if(|owner| *owner == Owner::Here);
        }
        if session.admits(Owner::Learner(link)) { Ok(()) } else { Err(ErrorCode::SessionMoved) }
    }
}

impl Proposer<'_> {
    /// Tells the learners that have asked about this session that it no longer exists. The client
    /// may then open a new session. It does not find nodes of the old session there, because the
    /// transaction that creates the new session comes later.
    pub(crate) fn reply_to_revalidations(&mut self, session: SessionId, out: &mut Outbox) {
        for (link, _) in self.leader.revalidations.extract_if(.., |(_, asked)| *asked == session) {
            let reply = RevalidateReply { session, is_valid: false };
            out.packet(link, |out| put_record(Kind::Revalidate, Zxid(-1), &reply, out));
        }
    }
}

//! Processes the requests that learners forward for their clients.

use std::sync::Arc;
use std::time::Duration;

use znode::proto::{Decoder, ErrorCode, OpCode, SessionId, Zxid};

use super::{LeaderRole, Proposer, SyncFrom};
use crate::core::auth::Identity;
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::outbox::Outbox;
use crate::core::pipeline::local::wants_ephemeral;
use crate::core::pipeline::sequence::{EpochExhausted, Sequencer};
use crate::core::pipeline::txn::Change;
use crate::core::session::Owner;
use crate::ensemble::peer::LocalSessions;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::zab::packet::{
    Forwarded, Kind, QuorumPacket, RevalidateReply, SessionInfo, put_record,
};

impl LeaderRole<'_> {
    /// Processes the request of a client that wants to resume its session on a learner.
    pub(super) fn on_revalidate(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let now = self.replica.now;
        let data = packet.data.unwrap_or_default();
        let asked: SessionInfo = Decoder::new(data).read().map_err(|error| error.to_string())?;
        if self.replica.sessions.closing.contains(asked.session) {
            self.leader.revalidations.push((link, asked.session));
            return Ok(());
        }
        let slot = self.replica.sessions.find(asked.session);
        let timeout = u64::try_from(asked.timeout_ms).map(Duration::from_millis).ok();
        let session = slot.and_then(|slot| self.replica.sessions.get_mut(slot));
        let mut is_valid = false;
        let mut before = None;
        // A local session of the leader stays local, and other servers do not know it.
        if let Some(session) = session.filter(|session| !session.closing && !session.is_local()) {
            is_valid = true;
            session.timeout = timeout.unwrap_or(session.timeout);
            session.owner = Some(Owner::Learner(link));
            before = session.conn.take();
        }
        if let Some(slot) = slot.filter(|_| is_valid) {
            self.replica.sessions.touch(now, slot);
        }
        if let Some(conn) = before {
            self.replica.close(conn, out);
        }
        let reply = RevalidateReply { session: asked.session, is_valid };
        out.packet(link, |out| put_record(Kind::Revalidate, Zxid(-1), &reply, out));
        Ok(())
    }

    pub(super) fn on_request(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let now = self.replica.now;
        let request = Forwarded::read(packet).map_err(|error| {
            format!("cannot decode a request that the learner forwards: {error}")
        })?;
        let Forwarded { info, body, authinfo } = &request;
        let session = info.session;
        let Ok(op) = OpCode::try_from(info.op) else {
            return Err(format!(
                "the learner has forwarded a client's request with the unknown operation code {}",
                info.op
            )
            .into());
        };
        match op {
            OpCode::Sync => {
                self.queue_sync(SyncFrom::Learner(link), out);
                return Ok(());
            }
            OpCode::CreateSession => {
                let timeout_ms: i32 =
                    Decoder::new(body).read().map_err(|error| error.to_string())?;
                let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
                let slot = match self.replica.sessions.find(session) {
                    Some(slot) => slot,
                    None => self.replica.sessions.track(now, session, timeout, None),
                };
                // If the client has connected to another server in the meantime, its session is not
                // assigned to this learner again.
                if let Some(session) = self.replica.sessions.get_mut(slot) {
                    session.admits(Owner::Learner(link));
                }
                return self.sequence(|sequencer| {
                    sequencer.create_session(None, info.cxid, session, timeout, out)
                });
            }
            OpCode::CloseSession => {
                return self
                    .sequence(|sequencer| sequencer.close_session_for(session, info.cxid, out));
            }
            _ => {}
        }
        let is_binding = wants_ephemeral(op, Decoder::new(body));
        if let Err(error) = self.check_owner(session, link, is_binding) {
            return self.sequence(|sequencer| {
                sequencer
                    .add_transaction(None, info.cxid, session, out, |_, _| Change::Error(error))
            });
        }
        let identities = authinfo.iter().map(|(scheme, id)| Identity::new(scheme, id));
        let identities: Arc<[Identity]> = identities.collect();
        self.sequence(|sequencer| {
            sequencer.add_transaction(None, info.cxid, session, out, |sequencer, zxid| {
                sequencer.prepare_forwarded(session, zxid, &identities, op, Decoder::new(body))
            })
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
    /// create ephemeral nodes. `binds` states whether the request would create one.
    fn check_owner(
        &mut self,
        session: SessionId,
        link: ConnId,
        binds: bool,
    ) -> Result<(), ErrorCode> {
        let Some(slot) = self.replica.sessions.find(session) else {
            let is_ours =
                session.0.cast_unsigned() >> 56 == u64::from(self.replica.settings.server_id);
            let is_possible =
                self.peer.settings.local_sessions != LocalSessions::No && !binds && !is_ours;
            return if is_possible { Ok(()) } else { Err(ErrorCode::SessionExpired) };
        };
        let is_forgetful = self.peer.injected.is(Bug::OwnerForgotten);
        let session = self.replica.sessions.get_mut(slot).ok_or(ErrorCode::SessionExpired)?;
        if session.closing || session.is_local() {
            return Err(ErrorCode::SessionExpired);
        }
        if is_forgetful && session.conn.is_none() {
            session.owner.take_if(|owner| *owner == Owner::Here);
        }
        if session.admits(Owner::Learner(link)) { Ok(()) } else { Err(ErrorCode::SessionMoved) }
    }
}

impl Proposer<'_> {
    /// Tells the learners that have asked about this session that it no longer exists. The client
    /// may then open a new session. It does not find nodes of the old session there, because the
    /// transaction that creates the new session comes later.
    pub(crate) fn answer_revalidations(&mut self, session: SessionId, out: &mut Outbox) {
        for (link, _) in self.leader.revalidations.extract_if(.., |(_, asked)| *asked == session) {
            let reply = RevalidateReply { session, is_valid: false };
            out.packet(link, |out| put_record(Kind::Revalidate, Zxid(-1), &reply, out));
        }
    }
}

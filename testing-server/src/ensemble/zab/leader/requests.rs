//! Processes packets from learners: messages of the learners themselves, and requests of their
//! clients.

use std::sync::Arc;
use std::time::Duration;

use tracing::field::display;
use znode::proto::{Decoder, ErrorCode, OpCode, SessionId, Zxid};

use super::{Stage, SyncFrom};
use crate::core::ServerCore;
use crate::core::auth::Identity;
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::core::pipeline::local::wants_ephemeral;
use crate::core::pipeline::txn::Change;
use crate::core::session::Owner;
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::zab::packet::{
    Forwarded, Kind, QuorumPacket, SessionInfo, SessionVerdict, put_record,
};

impl ServerCore {
    /// Processes a packet from a learner. If the packet violates the protocol, the connection to
    /// the learner is closed.
    pub(crate) fn leader_packet(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) {
        let now = self.replica.now;
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return out.close(link);
        };
        let Some(learner) = leader.learners.get_mut(&link) else {
            return out.close(link);
        };
        learner.last_received = now;
        let (sid, stage) = (learner.sid, learner.stage);
        let outcome = match stage {
            Stage::Connected => self.learner_informs(link, packet, out),
            Stage::EpochSent => self.learner_promises(link, packet, out),
            Stage::Synchronizing(_) => self.learner_synchronized(link, packet, out),
            Stage::Informed | Stage::Promised(_) => {
                let kind = packet.kind;
                Err(format!(
                    "the learner sent {kind:?}, but must wait for a message from this leader"
                ))
            }
            Stage::Synchronized | Stage::Serving => self.learner_asks(link, packet, out),
        };
        if let Err(why) = outcome {
            #[cfg(test)]
            self.accuse(&format!("learner {sid} breaks the rules in {stage:?}: {why}"));
            if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
                let sid = (stage != Stage::Connected).then(|| display(sid));
                tracing::warn!(
                    sid,
                    stage = stage.activity(),
                    error = why,
                    similar_lines_omitted = suppressed,
                    "another server has sent an invalid message; closing the connection; if this \
                     is repeated, check the version of that server"
                );
            }
            self.learner_lost(link);
            out.close(link);
        }
    }

    /// Removes a learner whose connection was closed.
    pub(crate) fn learner_lost(&mut self, link: ConnId) {
        self.replica.sessions.closing.forget(link);
        self.replica.end_learner_snapshots(|learner| learner == link);
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return;
        };
        leader.learners.remove(&link);
    }

    fn learner_asks(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        match packet.kind {
            Kind::Ack => self.learner_acks(link, packet, out),
            Kind::Ping => self.learner_pings(link, packet, out),
            Kind::Revalidate => self.learner_moves_session(link, packet, out),
            Kind::Request => self.learner_requests(link, packet, out),
            other => Err(format!(
                "the learner sent {other:?}, which is not allowed after its synchronization"
            )),
        }
    }

    /// Processes the request of a client that wants to resume its session on a learner.
    fn learner_moves_session(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let now = self.replica.now;
        let data = packet.data.unwrap_or_default();
        let asked: SessionInfo = Decoder::new(data).read().map_err(|error| error.to_string())?;
        if self.replica.sessions.closing.contains(asked.session) {
            self.replica.sessions.closing.ask(link, asked.session);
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
        let verdict = SessionVerdict { session: asked.session, is_valid };
        out.packet(link, |out| put_record(Kind::Revalidate, Zxid(-1), &verdict, out));
        Ok(())
    }

    fn learner_requests(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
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
            ));
        };
        match op {
            OpCode::Sync => {
                self.sync_later(SyncFrom::Learner(link), out);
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
                self.put_in_order(None, info.cxid, session, out, |_, _| {
                    Change::CreateSession(timeout)
                });
                return Ok(());
            }
            OpCode::CloseSession => {
                self.close_session_for(session, info.cxid, out);
                return Ok(());
            }
            _ => {}
        }
        let is_binding = wants_ephemeral(op, Decoder::new(body));
        if let Err(error) = self.check_owner(session, link, is_binding) {
            self.put_in_order(None, info.cxid, session, out, |_, _| Change::Error(error));
            return Ok(());
        }
        let identities = authinfo.iter().map(|(scheme, id)| Identity::new(scheme, id));
        let identities: Arc<[Identity]> = identities.collect();
        self.put_in_order(None, info.cxid, session, out, |core, zxid| {
            core.decide(session, zxid, &identities, op, Decoder::new(body))
        });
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
            let is_possible = self.begins_locally() && !binds && !is_ours;
            return if is_possible { Ok(()) } else { Err(ErrorCode::SessionExpired) };
        };
        let is_forgetful = self.has_bug(Bug::OwnerForgotten);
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

//! The broadcast phase of a learner: it logs and acknowledges proposals, and applies committed
//! transactions.

use znode::proto::{JutePut, Zxid};

use super::Phase;
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SessionInfo, put};

impl ServerCore {
    /// Processes a packet from the leader while this server serves clients.
    pub(super) fn on_serving_packet(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        self.replica.stats.proposals_received += u64::from(packet.kind == Kind::Proposal);
        self.replica.stats.commits_received +=
            u64::from(matches!(packet.kind, Kind::Commit | Kind::Inform));
        match packet.kind {
            Kind::Proposal => self.log_received(packet, out),
            Kind::Commit => {
                self.on_commit(packet.zxid)?;
                self.apply_decided(out);
                Ok(())
            }
            Kind::Inform => {
                self.log_received(packet, out)?;
                self.on_commit(packet.zxid)?;
                self.apply_decided(out);
                Ok(())
            }
            Kind::CommitAndActivate => {
                self.on_commit_and_activate(packet)?;
                self.apply_decided(out);
                Ok(())
            }
            Kind::InformAndActivate => {
                self.on_commit_and_activate(packet)?;
                self.log_pending(out)?;
                self.apply_decided(out);
                Ok(())
            }
            Kind::Ping => {
                self.answer_ping(packet.zxid, out);
                Ok(())
            }
            Kind::Revalidate => self.session_was_judged(packet, out),
            Kind::Sync => {
                self.sync_was_answered(out);
                Ok(())
            }
            Kind::UpToDate | Kind::NewLeader => Ok(()),
            other => Err(format!(
                "the leader sent {other:?}, which is not allowed after the synchronization"
            )),
        }
    }

    fn log_received(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) -> Result<(), String> {
        self.receive(packet)?;
        self.log_pending(out)
    }

    fn log_pending(&mut self, out: &mut Outbox) -> Result<(), String> {
        let Some(QuorumPeer { role: Role::Learning(learner), injected, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let link = learner.link.filter(|_| injected.is(Bug::AckBeforeDisk));
        for entry in std::mem::take(&mut learner.pending) {
            let zxid = entry.zxid;
            self.log_next(entry, out)?;
            if let Some(link) = link {
                out.packet(link, |out| put(Kind::Ack, zxid, None, out));
            }
        }
        Ok(())
    }

    fn apply_decided(&mut self, out: &mut Outbox) {
        if let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        {
            history.committed = history.committed.max(learner.decided);
        }
        self.apply_ready(out);
        self.activate(out);
    }

    /// Processes the report that the disk contains all transactions up to `zxid`. A follower
    /// acknowledges each of them separately, since leaders count acknowledgements one by one.
    pub(crate) fn learner_persisted(&mut self, zxid: Zxid, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        if learner.phase != Phase::Serving {
            return;
        }
        if let (false, Some(link)) = (learner.is_observer, learner.link) {
            let acked = learner.acked;
            let fresh = history.tail().map(|entry| entry.zxid);
            for fresh in fresh.filter(|fresh| *fresh > acked && *fresh <= zxid) {
                out.packet(link, |out| put(Kind::Ack, fresh, None, out));
                learner.acked = fresh;
            }
        }
        self.apply_ready(out);
        self.activate(out);
    }

    /// Replies to a ping. The reply contains the sessions that were active since the previous ping.
    fn answer_ping(&mut self, zxid: Zxid, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
        else {
            return;
        };
        let Some(link) = learner.link else { return };
        // The data is never null, even without active sessions, because Apache's leader would fail.
        let mut data = Vec::new();
        for session in std::mem::take(&mut learner.touched) {
            let slot = self.replica.sessions.find(session);
            let timeout =
                slot.and_then(|slot| self.replica.sessions.get(slot)).map(|found| found.timeout);
            let Some(timeout) = timeout else { continue };
            let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
            data.put(&SessionInfo { session, timeout_ms });
        }
        out.packet(link, |out| put(Kind::Ping, zxid, Some(&data), out));
    }

    /// Processes the leader's reply to the oldest `sync` that this server has forwarded. The client
    /// gets its reply when this server has applied all transactions that are committed now.
    fn sync_was_answered(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        if let Some(conn) = learner.syncs.pop_front() {
            learner.synced.push_back((history.committed, conn));
        }
        self.complete_syncs(out);
    }

    /// Replies to all `sync` requests for which this server has applied the necessary transactions.
    pub(crate) fn complete_syncs(&mut self, out: &mut Outbox) {
        loop {
            let last_processed = self.replica.last_processed;
            let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
            else {
                return;
            };
            match learner.synced.front() {
                Some((after, _)) if *after <= last_processed => {}
                _ => return,
            }
            if let Some((_, conn)) = learner.synced.pop_front() {
                self.replica.confirm_sync(conn, out);
            }
        }
    }
}

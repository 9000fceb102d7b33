//! The broadcast phase of a learner: it logs and acknowledges proposals, and applies committed
//! transactions.

use znode::__private::proto::{JutePut, Zxid};

use super::{LearnerRole, Phase};
use crate::core::injected_bugs::Bug;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SessionInfo, put};

impl LearnerRole<'_> {
    /// Processes a packet from the leader while this server serves clients.
    pub(super) fn on_broadcast_packet(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        match packet.kind {
            Kind::Proposal => {
                self.replica.stats.proposals_received += 1;
                self.on_proposal(packet, out)?;
            }
            Kind::Commit => {
                self.replica.stats.commits_received += 1;
                self.on_commit(packet.zxid)?;
                self.apply_committed(out)?;
            }
            // An observer gets a proposal and its commit in one packet.
            Kind::Inform => {
                self.replica.stats.commits_received += 1;
                self.on_proposal(packet, out)?;
                self.on_commit(packet.zxid)?;
                self.apply_committed(out)?;
            }
            Kind::CommitAndActivate => {
                self.on_commit_and_activate(packet)?;
                self.apply_committed(out)?;
            }
            Kind::InformAndActivate => {
                self.on_commit_and_activate(packet)?;
                self.log_pending(out)?;
                self.apply_committed(out)?;
            }
            Kind::Ping => self.on_ping(packet.zxid, out),
            Kind::Revalidate => self.on_revalidate_reply(packet, out)?,
            Kind::Sync => self.on_sync_reply(out),
            // The synchronization that these packets end is already over.
            Kind::UpToDate | Kind::NewLeader => {}
            other => {
                return Err(PacketError::Violation(format!(
                    "the leader sent {other:?}, which is not allowed after the synchronization"
                )));
            }
        }
        Ok(())
    }

    /// Starts to write a proposed transaction to the log. [`on_persisted`](Self::on_persisted)
    /// acknowledges it.
    fn on_proposal(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) -> Result<(), String> {
        self.receive(packet)?;
        self.log_pending(out)
    }

    /// Starts to write all received transactions to the log.
    fn log_pending(&mut self, out: &mut Outbox) -> Result<(), String> {
        for entry in std::mem::take(&mut self.learner.pending) {
            let zxid = entry.zxid;
            self.log_next(entry, out)?;

            if self.peer.injected.is(Bug::AckBeforeDisk)
                && let Some(link) = self.learner.link
            {
                out.packet(link, |out| put(Kind::Ack, zxid, None, out));
            }
        }
        Ok(())
    }

    /// Applies the transactions that the leader has committed, as far as they are on the disk. A
    /// client of this server that waits for one of them gets its reply.
    pub(super) fn apply_committed(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        self.peer.history.committed = self.peer.history.committed.max(self.learner.committed);
        self.apply_ready(out);
        self.activate(out)
    }

    /// Applies all transactions that are committed and that this server has on its disk.
    pub(super) fn apply_ready(&mut self, out: &mut Outbox) {
        let injected = self.peer.injected;
        while let Some(entry) = self.peer.history.take_ready() {
            if injected.is(Bug::HoleInHistory) && entry.zxid.0 % 8 == 0 {
                self.peer.history.forget_last();
            }

            // The leader learns only from this server that the new session's client is alive.
            let opened = self.replica.apply_logged(entry.zxid, &entry.bytes, injected, out);
            if let Some(session) = opened {
                self.touch(session);
            }
        }

        self.complete_syncs(out);
    }

    /// Processes the report that the disk contains all transactions up to `zxid`. A follower
    /// acknowledges each of them separately, since leaders count acknowledgements one by one.
    pub(crate) fn on_persisted(&mut self, zxid: Zxid, out: &mut Outbox) -> Result<(), RoleChange> {
        // During the synchronization, one acknowledgement follows for the whole history.
        if self.learner.phase != Phase::Serving {
            return Ok(());
        }

        if !self.learner.is_observer
            && let Some(link) = self.learner.link
        {
            for entry in self.peer.history.tail() {
                if entry.zxid > self.learner.acked && entry.zxid <= zxid {
                    out.packet(link, |out| put(Kind::Ack, entry.zxid, None, out));
                    self.learner.acked = entry.zxid;
                }
            }
        }

        // A quorum of other servers may have been faster, so the commit may have arrived already.
        self.apply_ready(out);
        self.activate(out)
    }

    /// Replies to a ping. The reply contains the sessions that were active since the previous ping.
    fn on_ping(&mut self, zxid: Zxid, out: &mut Outbox) {
        let Some(link) = self.learner.link else { return };

        // The data is never null, even without active sessions, because Apache's leader would fail.
        let mut data = Vec::new();
        for session in std::mem::take(&mut self.learner.touched) {
            // The session may have been closed since.
            let Some(slot) = self.replica.sessions.find(session) else { continue };
            let Some(found) = self.replica.sessions.get(slot) else { continue };
            let timeout_ms = i32::try_from(found.timeout.as_millis()).unwrap_or(i32::MAX);
            data.put(&SessionInfo { session, timeout_ms });
        }

        out.packet(link, |out| put(Kind::Ping, zxid, Some(&data), out));
    }

    /// Processes the leader's reply to the oldest `sync` that this server has forwarded. The client
    /// gets its reply when this server has applied all transactions that are committed now.
    fn on_sync_reply(&mut self, out: &mut Outbox) {
        if let Some(conn) = self.learner.syncs.pop_front() {
            self.learner.synced.push_back((self.peer.history.committed, conn));
        }
        self.complete_syncs(out);
    }

    /// Replies to all `sync` requests for which this server has applied the necessary transactions.
    fn complete_syncs(&mut self, out: &mut Outbox) {
        while let Some((after, conn)) = self.learner.synced.front().copied()
            && after <= self.replica.last_processed
        {
            self.learner.synced.pop_front();
            self.replica.confirm_sync(conn, out);
        }
    }
}

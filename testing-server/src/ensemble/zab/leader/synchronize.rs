//! The synchronization phase of the leader: it sends its history to the learners and waits until a
//! quorum has it.

use znode::__private::proto::{JutePut, Zxid};

use super::{LeaderRole, LearnerHandler, Phase, Stage, send};
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::log::snapshot::put_end;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::quorum::text::print;
use crate::ensemble::zab::history::SyncPlan;
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SNAPSHOT_END, put};

impl LeaderRole<'_> {
    /// Sends a learner the transactions that it lacks, after it has promised the epoch. All of them
    /// are sent in one step. From then on, the learner receives each new transaction when it is
    /// proposed. So no transaction is missing, and none is sent twice (ZOOKEEPER-4785).
    ///
    /// Committed transactions are sent before the `NewLeader` packet, and uncommitted proposals
    /// after this packet. Some servers lose uncommitted proposals that arrive before it
    /// (ZOOKEEPER-4394).
    pub(super) fn synchronize(&mut self, link: ConnId, out: &mut Outbox) {
        let Some(learner) = self.leader.learners.get_mut(&link) else { return };
        let Stage::Promised(learner_zxid) = learner.stage else { return };
        let LearnerHandler { sid, is_observer, .. } = *learner;

        // The initial history of this leader is committed when it starts to serve. Newer
        // transactions are committed only while it serves.
        let history = &self.peer.history;
        let is_broadcast = self.leader.phase == Phase::Broadcast;
        let committed_zxid = if is_broadcast { history.committed } else { history.last_logged() };
        learner.stage = Stage::Synchronizing(committed_zxid);

        let plan = history.plan(learner_zxid, committed_zxid);
        tracing::debug!(%sid, %learner_zxid, %committed_zxid, %plan, "synchronizing a learner");
        let common = self.send_plan(link, plan, learner_zxid, committed_zxid, out);

        let is_named_too_early = self.peer.injected.is(Bug::LeaderNamedTooEarly);
        if is_named_too_early {
            self.send_new_leader(link, out);
        }

        let mut uncommitted = Vec::new();
        for entry in self.peer.history.entries_after(common) {
            let bytes = Some(&entry.bytes[..]);
            if entry.zxid <= committed_zxid {
                out.packet(link, |out| put(Kind::Proposal, entry.zxid, bytes, out));
                send(link, Kind::Commit, entry.zxid, out);
            } else if !is_observer {
                // An observer gets this transaction when it is committed.
                put(Kind::Proposal, entry.zxid, bytes, &mut uncommitted);
            }
        }

        if !is_named_too_early {
            self.send_new_leader(link, out);
        }
        if !uncommitted.is_empty() {
            out.packet(link, |out| out.extend_from_slice(&uncommitted));
        }
    }

    /// Sends the first packet of a synchronization. Returns the zxid up to which the learner has
    /// this leader's history after it has processed the packet.
    fn send_plan(
        &mut self,
        link: ConnId,
        plan: SyncPlan,
        learner_zxid: Zxid,
        committed_zxid: Zxid,
        out: &mut Outbox,
    ) -> Zxid {
        match plan {
            SyncPlan::Diff(common) => {
                self.replica.stats.diffs += 1;
                // As in Apache's leader, a diff without transactions names the learner's own zxid.
                let zxid = if common == committed_zxid { learner_zxid } else { committed_zxid };
                send(link, Kind::Diff, zxid, out);
                common
            }
            SyncPlan::Trunc(common) => {
                self.replica.stats.diffs += 1;
                send(link, Kind::Trunc, common, out);
                common
            }
            SyncPlan::Snap => {
                self.replica.stats.snaps += 1;
                self.send_snapshot(link, out);
                // A snapshot contains only applied transactions. Later committed ones follow it.
                self.replica.last_processed
            }
        }
    }

    /// Sends the packet that ends this leader's history, with the configuration.
    fn send_new_leader(&self, link: ConnId, out: &mut Outbox) {
        // A reconfiguration in the initial history will be committed, but a later one may not.
        let config = match self.leader.phase {
            Phase::Broadcast => print(&self.peer.quorums.committed),
            _ => print(self.peer.quorums.last_seen()),
        };
        let zxid = self.leader.first_zxid();
        out.packet(link, |out| put(Kind::NewLeader, zxid, Some(config.as_bytes()), out));
    }

    /// Sends a learner a snapshot of the current state. It is copied while the learner receives it,
    /// so that no client has to wait.
    fn send_snapshot(&mut self, link: ConnId, out: &mut Outbox) {
        let zxid = self.replica.last_processed;
        self.replica.begin_learner_snapshot(link);

        let end = |out: &mut Vec<u8>| {
            put_end(out);
            out.put_buffer(Some(SNAPSHOT_END));
        };
        out.snapshot(link, |out| put(Kind::Snap, zxid, None, out), end);
    }

    /// Processes the acknowledgement of a learner that its disk contains the leader's complete
    /// history.
    pub(super) fn on_new_leader_ack(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let expected = self.leader.first_zxid();
        let Some(learner) = self.leader.learners.get_mut(&link) else { return Ok(()) };
        let Stage::Synchronizing(committed) = learner.stage else { return Ok(()) };
        if (packet.kind, packet.zxid) != (Kind::Ack, expected) {
            let QuorumPacket { kind, zxid, .. } = packet;
            let why = format!("the learner sent {kind:?} {zxid} instead of Ack {expected}");
            return Err(why.into());
        }

        learner.stage = Stage::Synchronized;
        learner.acked = committed;

        if self.leader.phase != Phase::Broadcast {
            return Ok(self.start_broadcast_if_quorum(out)?);
        }

        // The learner joins a leader that already serves. It may complete the quorum of a proposal.
        learner.stage = Stage::Serving;
        send(link, Kind::UpToDate, Zxid(-1), out);
        self.commit_acked(out);
        Ok(())
    }

    /// Commits the initial history when a quorum of servers has it on disk, and then starts to
    /// serve clients.
    pub(super) fn start_broadcast_if_quorum(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        let synchronized = |learner: &LearnerHandler| learner.stage == Stage::Synchronized;
        // The leader is a part of the quorum, so its own disk must have the history, too.
        if self.leader.phase != Phase::Synchronization
            || self.peer.history.persisted < self.peer.history.last_logged()
            || !self.leader.is_quorum(self.peer.me, &self.peer.quorums, synchronized)
        {
            return Ok(());
        }

        let now = self.replica.now;
        self.leader.phase = Phase::Broadcast;
        self.leader.serves_since = Some(now);
        self.leader.next_ping = now + self.peer.settings.tick / 2;

        // Commit and apply the initial history, and a reconfiguration that is a part of it.
        self.peer.history.committed = self.peer.history.last_logged();
        self.apply_ready(out);
        self.replica.end_fuzzy_range(self.replica.last_processed);
        self.complete_config(out);

        let epoch = self.leader.epoch;
        let first_zxid = self.leader.first_zxid();
        if let Some(unavailable) = self.peer.begin_epoch(self.replica, epoch, first_zxid) {
            self.replica.stats.unavailable_as_leader.note_time(unavailable);
        }
        // No client could reach its session without a leader, so each gets its full timeout again.
        self.replica.sessions.restart(now);

        for (link, learner) in &mut self.leader.learners {
            if learner.stage == Stage::Synchronized {
                learner.stage = Stage::Serving;
                learner.last_received = now;
                send(*link, Kind::UpToDate, Zxid(-1), out);
            }
        }

        // This server is no longer a voter, or its address has changed. Learners that have just
        // received the new configuration look for another leader, and would return to this one if
        // it still led.
        if self.leader.successor.is_some() {
            let why = "the new ensemble configuration requires another leader";
            return Err(RoleChange::step_down(why));
        }

        let message = if self.peer.settings.leader_serves {
            "leading with a quorum of followers; serving clients"
        } else {
            "leading with a quorum of followers; refusing clients (leaderServes=no)"
        };
        tracing::info!(epoch, "{message}");
        Ok(())
    }
}

//! The synchronization phase of the leader: it sends its history to the learners and waits until a
//! quorum has it.

use znode::proto::{JutePut, Zxid};

use super::{LeaderRole, LearnerHandler, Phase, Stage, send};
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::log::snapshot::put_end;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::quorum::text::print;
use crate::ensemble::zab::history::Plan;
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
        let first_zxid = self.leader.first_zxid();
        let is_broadcast = self.leader.phase == Phase::Broadcast;
        // The initial history of this leader is committed when it starts to serve. Newer
        // transactions are committed only while it serves.
        let history = &self.peer.history;
        let committed = if is_broadcast { history.committed } else { history.last_logged() };
        let Some(learner) = self.leader.learners.get_mut(&link) else { return };
        let Stage::Promised(last) = learner.stage else { return };
        learner.stage = Stage::Synchronizing(committed);
        let is_observer = learner.is_observer;
        let (plan, sid) = (history.plan(last, committed), learner.sid);
        // A snapshot contains only applied transactions. Later committed ones are sent after it.
        if plan == Plan::Snap {
            self.replica.stats.snaps += 1;
            self.send_snapshot(link, out);
        } else {
            self.replica.stats.diffs += 1;
        }
        // A reconfiguration in the initial history will be committed, but a later one may not.
        let quorums = &self.peer.quorums;
        let config = print(if is_broadcast { &quorums.committed } else { quorums.last_seen() });
        let named = |out: &mut Vec<u8>| {
            put(Kind::NewLeader, first_zxid, Some(config.as_bytes()), out);
        };
        let too_early = self.peer.injected.is(Bug::LeaderNamedTooEarly);
        let (learner_zxid, committed_zxid) = (last, committed);
        tracing::debug!(%sid, %learner_zxid, %committed_zxid, %plan, "synchronizing a learner");
        let start = match plan {
            Plan::Diff(start) => {
                let zxid = if start == committed { last } else { committed };
                send(link, Kind::Diff, zxid, out);
                start
            }
            Plan::Trunc(start) => {
                send(link, Kind::Trunc, start, out);
                start
            }
            Plan::Snap => self.replica.last_processed,
        };
        if too_early {
            out.packet(link, named);
        }
        let mut proposed = Vec::new();
        for entry in self.peer.history.entries_after(start) {
            if entry.zxid <= committed {
                let bytes = Some(&entry.bytes[..]);
                out.packet(link, |out| put(Kind::Proposal, entry.zxid, bytes, out));
                send(link, Kind::Commit, entry.zxid, out);
            } else if !is_observer {
                put(Kind::Proposal, entry.zxid, Some(&entry.bytes[..]), &mut proposed);
            }
        }
        if !too_early {
            out.packet(link, named);
        }
        if !proposed.is_empty() {
            out.packet(link, |out| out.extend_from_slice(&proposed));
        }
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
            let (kind, zxid) = (packet.kind, packet.zxid);
            let why = format!("the learner sent {kind:?} {zxid} instead of Ack {expected}");
            return Err(why.into());
        }
        learner.stage = Stage::Synchronized;
        learner.acked = committed;
        match self.leader.phase {
            Phase::Broadcast => {
                learner.stage = Stage::Serving;
                send(link, Kind::UpToDate, Zxid(-1), out);
                self.count_acks(out);
            }
            _ => self.count_synchronized(out)?,
        }
        Ok(())
    }

    /// Commits the initial history when a quorum of servers has it on disk, and then starts to
    /// serve clients.
    pub(super) fn count_synchronized(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        let now = self.replica.now;
        let synchronized = |learner: &LearnerHandler| learner.stage == Stage::Synchronized;
        if self.leader.phase != Phase::Synchronization
            || self.peer.history.persisted < self.peer.history.last_logged()
            || !self.leader.is_quorum(self.peer.me, &self.peer.quorums, synchronized)
        {
            return Ok(());
        }
        self.leader.phase = Phase::Broadcast;
        self.leader.serves_since = Some(now);
        self.leader.next_ping = now + self.peer.settings.tick / 2;
        self.peer.history.committed = self.peer.history.last_logged();
        let (epoch, first_zxid) = (self.leader.epoch, self.leader.first_zxid());
        self.apply_ready(out);
        self.replica.end_fuzzy_range(self.replica.last_processed);
        self.complete_config(out);
        if let Some(unavailable) = self.peer.begin_epoch(self.replica, epoch, first_zxid) {
            self.replica.stats.unavailable_as_leader.note_time(unavailable);
        }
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
        let what = match self.peer.settings.leader_serves {
            true => "leading with a quorum of followers; serving clients",
            false => "leading with a quorum of followers; refusing clients (leaderServes=no)",
        };
        tracing::info!(epoch, "{what}");
        Ok(())
    }
}

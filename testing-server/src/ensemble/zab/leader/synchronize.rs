//! The synchronization phase of the leader: it sends its history to the learners and waits until a
//! quorum has it.

use znode::proto::{JutePut, Zxid};

use super::{LearnerHandler, Phase, Stage};
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::log::snapshot::put_end;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::{PeerState, QuorumPeer, Role};
use crate::ensemble::quorum::text::print;
use crate::ensemble::zab::history::Plan;
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SNAPSHOT_END, put};

impl ServerCore {
    /// Sends a learner the transactions that it lacks, after it has promised the epoch. All of them
    /// are sent in one step. From then on, the learner receives each new transaction when it is
    /// proposed. So no transaction is missing, and none is sent twice (ZOOKEEPER-4785).
    ///
    /// Committed transactions are sent before the `NewLeader` packet, and uncommitted proposals
    /// after this packet. Some servers lose uncommitted proposals that arrive before it
    /// (ZOOKEEPER-4394).
    pub(super) fn synchronize(&mut self, link: ConnId, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { history, .. } }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        let first_zxid = leader.first_zxid();
        let is_broadcast = leader.phase == Phase::Broadcast;
        // The initial history of this leader is committed when it starts to serve. Newer
        // transactions are committed only while it serves.
        let decided = if is_broadcast { history.committed } else { history.last_logged() };
        let Some(learner) = leader.learners.get_mut(&link) else { return };
        let Stage::Promised(last) = learner.stage else { return };
        learner.stage = Stage::Synchronizing(decided);
        let is_observer = learner.is_observer;
        let (plan, sid) = (history.plan(last, decided), learner.sid);
        // A snapshot contains only applied transactions. Later committed ones are sent after it.
        if plan == Plan::Snap {
            self.replica.stats.snaps += 1;
            self.send_snapshot(link, out);
        } else {
            self.replica.stats.diffs += 1;
        }
        let Some(QuorumPeer { state: PeerState { history, quorums, injected, .. }, .. }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        // A reconfiguration in the initial history will be committed, but a later one may not.
        let config = print(if is_broadcast { &quorums.committed } else { quorums.last_seen() });
        let named = |out: &mut Vec<u8>| {
            put(Kind::NewLeader, first_zxid, Some(config.as_bytes()), out);
        };
        let too_early = injected.is(Bug::LeaderNamedTooEarly);
        let (learner_zxid, committed_zxid) = (last, decided);
        tracing::debug!(%sid, %learner_zxid, %committed_zxid, %plan, "synchronizing a learner");
        let place = match plan {
            Plan::Diff(place) => {
                let zxid = if place == decided { last } else { decided };
                Self::say(link, Kind::Diff, zxid, out);
                place
            }
            Plan::Trunc(place) => {
                Self::say(link, Kind::Trunc, place, out);
                place
            }
            Plan::Snap => self.replica.last_processed,
        };
        if too_early {
            out.packet(link, named);
        }
        let mut proposed = Vec::new();
        for entry in history.behind(place) {
            if entry.zxid <= decided {
                let bytes = Some(&entry.bytes[..]);
                out.packet(link, |out| put(Kind::Proposal, entry.zxid, bytes, out));
                Self::say(link, Kind::Commit, entry.zxid, out);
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
    pub(super) fn learner_synchronized(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return Ok(());
        };
        let expected = leader.first_zxid();
        let Some(learner) = leader.learners.get_mut(&link) else { return Ok(()) };
        let Stage::Synchronizing(decided) = learner.stage else { return Ok(()) };
        if (packet.kind, packet.zxid) != (Kind::Ack, expected) {
            let (kind, zxid) = (packet.kind, packet.zxid);
            return Err(format!("the learner sent {kind:?} {zxid} instead of Ack {expected}"));
        }
        learner.stage = Stage::Synchronized;
        learner.acked = decided;
        match leader.phase {
            Phase::Broadcast => {
                learner.stage = Stage::Serving;
                Self::say(link, Kind::UpToDate, Zxid(-1), out);
                self.count_acks(out);
            }
            _ => self.count_synchronized(out),
        }
        Ok(())
    }

    /// Commits the initial history when a quorum of servers has it on disk, and then starts to
    /// serve clients.
    pub(crate) fn count_synchronized(&mut self, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(QuorumPeer {
            role: Role::Leading(leader),
            state: PeerState { me, quorums, history, settings, .. },
        }) = self.peer.as_deref_mut()
        else {
            return;
        };
        let synchronized = |learner: &LearnerHandler| learner.stage == Stage::Synchronized;
        if leader.phase != Phase::Synchronization
            || history.persisted < history.last_logged()
            || !leader.is_quorum(*me, quorums, synchronized)
        {
            return;
        }
        leader.phase = Phase::Broadcast;
        leader.serves_since = Some(now);
        leader.next_ping = now + settings.tick / 2;
        history.committed = history.last_logged();
        let (epoch, first_zxid) = (leader.epoch, leader.first_zxid());
        self.apply_ready(out);
        self.replica.end_fuzzy_range(self.replica.last_processed);
        self.complete_config(out);
        if let Some(peer) = &mut self.peer
            && let Some(unavailable) = peer.state.begin_epoch(&mut self.replica, epoch, first_zxid)
        {
            self.replica.stats.unavailable_as_leader.note_time(unavailable);
        }
        self.replica.sessions.restart(now);
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return;
        };
        for (link, learner) in &mut leader.learners {
            if learner.stage == Stage::Synchronized {
                learner.stage = Stage::Serving;
                learner.last_received = now;
                Self::say(*link, Kind::UpToDate, Zxid(-1), out);
            }
        }
        // This server is no longer a voter, or its address has changed. Learners that have just
        // received the new configuration look for another leader, and would return to this one if
        // it still led.
        if leader.successor.is_some() {
            return self.step_down("the new ensemble configuration requires another leader", out);
        }
        let what = match self.accepts_clients() {
            true => "leading with a quorum of followers; serving clients",
            false => "leading with a quorum of followers; refusing clients (leaderServes=no)",
        };
        tracing::info!(epoch, "{what}");
    }
}

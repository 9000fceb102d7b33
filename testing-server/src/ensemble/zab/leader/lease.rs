//! Pings, and the proof that a leader still leads. A leader without a quorum stops leading. A
//! leader replies to a `sync` only after a quorum has confirmed that it still leads.

use tracing::field::display;
use znode::proto::{Decoder, Zxid};

use super::{LearnerHandler, PendingSync, Phase, Stage, SyncFrom};
use crate::core::ServerCore;
use crate::core::input::ConnId;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::peer::{PeerState, QuorumPeer, Role};
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SessionInfo, put};

impl ServerCore {
    /// Sends pings, checks for silent learners, and gives up if no quorum follows this leader any
    /// more.
    pub(crate) fn leader_tick(&mut self, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(QuorumPeer {
            role: Role::Leading(leader),
            state: PeerState { settings, me, quorums, .. },
        }) = self.peer.as_deref_mut()
        else {
            return;
        };
        if leader.phase != Phase::Broadcast {
            if let Some(why) = self.reason_to_give_up() {
                self.step_down(why, out);
            }
            return;
        }
        if now < leader.next_ping {
            return;
        }
        leader.next_ping = now + settings.tick / 2;
        let (init, sync) = (settings.init_limit + settings.sync_limit, settings.sync_limit);
        let is_alive = |learner: &LearnerHandler| match learner.stage {
            Stage::Synchronized | Stage::Serving => now.since(learner.last_received) <= sync,
            _ => now.since(learner.last_received) <= init,
        };
        let follows = |learner: &LearnerHandler| {
            matches!(learner.stage, Stage::Synchronized | Stage::Serving) && is_alive(learner)
        };
        if !leader.is_quorum(*me, quorums, follows) {
            if !self.hand_over(out) {
                let why = "this server was the leader, but too few servers still follow it";
                self.step_down(why, out);
            }
            return;
        }
        let silent: Vec<(ConnId, Sid)> = leader
            .learners
            .iter()
            .filter(|(_, learner)| !is_alive(learner))
            .map(|(link, learner)| (*link, learner.sid))
            .collect();
        self.ping_learners(out);
        for (link, sid) in silent {
            // A learner that has sent nothing yet has no number.
            let sid = (sid.0 >= 0).then(|| display(sid));
            if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
                tracing::warn!(
                    sid,
                    similar_lines_omitted = suppressed,
                    "a follower or observer has timed out; closing the connection"
                );
            }
            self.learner_lost(link);
            out.close(link);
        }
    }

    /// Returns why a leader that does not serve clients yet must look for a leader again, or `None`
    /// if it can wait for more followers.
    ///
    /// A server that has elected this leader may vote for another one, or end, before it follows.
    /// The servers that still look for a leader cannot replace it: they follow a leader only after
    /// a quorum does. So the leader must give up if no quorum is left (ZOOKEEPER-3109).
    fn reason_to_give_up(&mut self) -> Option<&'static str> {
        let now = self.replica.now;
        let Some(QuorumPeer {
            role: Role::Leading(leader),
            state: PeerState { settings, me, quorums, election, .. },
        }) = self.peer.as_deref_mut()
        else {
            return None;
        };
        if now >= leader.give_up {
            return Some(
                "this server was elected, but too few others followed it within initLimit",
            );
        }
        if now < leader.next_ping {
            return None;
        }
        leader.next_ping = now + settings.tick;
        let has_connected = |sid: Sid| {
            let mut learners = leader.learners.values();
            learners.any(|learner| learner.sid == sid && !learner.is_observer)
        };
        let can_follow =
            |sid: Sid| sid == *me || election.supports_leader(sid) || has_connected(sid);
        let is_possible = quorums.is_quorum(can_follow);
        (!is_possible).then_some("this server was elected, but too few others still vote for it")
    }

    fn ping_learners(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { history, .. } }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        leader.pings += 1;
        let round = leader.pings;
        let zxid = history.last_logged();
        let ping = out.encode_packet(|out| put(Kind::Ping, zxid, None, out));
        // A learner that does not serve clients yet ignores pings.
        for (link, learner) in &mut leader.learners {
            if learner.stage == Stage::Serving {
                learner.unanswered.push_back(round);
                out.send_bytes(*link, ping.clone());
            }
        }
    }

    /// Processes the reply of a learner to a ping. It contains the sessions that were active on the
    /// learner.
    pub(super) fn learner_pings(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let now = self.replica.now;
        let mut from = Decoder::new(packet.data.unwrap_or_default());
        while from.remaining() > 0 {
            let touched: SessionInfo = from.read().map_err(|error| error.to_string())?;
            let slot = self.replica.sessions.find(touched.session);
            if let Some(slot) = slot.filter(|slot| !self.replica.is_local(*slot)) {
                self.replica.sessions.touch(now, slot);
            }
        }
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return Ok(());
        };
        if let Some(learner) = leader.learners.get_mut(&link)
            && let Some(round) = learner.unanswered.pop_front()
        {
            learner.answered = round;
        }
        self.answer_syncs(out);
        Ok(())
    }

    /// Adds a `sync` request to the queue. The leader replies when two conditions are met: all
    /// transactions proposed so far are committed, and a quorum has answered a ping that was sent
    /// after the `sync` arrived. Without the second condition, a leader that was paused and
    /// replaced in the meantime could confirm outdated data.
    pub(super) fn sync_later(&mut self, to: SyncFrom, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { history, .. } }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        let after = history.last_logged();
        let proof = leader.pings + 1;
        leader.syncs.push_back(PendingSync { to, after, proof });
        if leader.proving.is_none() {
            leader.proving = Some(proof);
            self.ping_learners(out);
        }
        self.answer_syncs(out);
    }

    /// Processes a `sync` from a client of this server.
    pub(crate) fn sync_as_leader(&mut self, conn: ConnId, out: &mut Outbox) {
        self.sync_later(SyncFrom::Client(conn), out);
    }

    /// Replies to all `sync` requests whose conditions are met.
    pub(super) fn answer_syncs(&mut self, out: &mut Outbox) {
        loop {
            let last_processed = self.replica.last_processed;
            let Some(QuorumPeer {
                role: Role::Leading(leader),
                state: PeerState { me, quorums, .. },
            }) = self.peer.as_deref_mut()
            else {
                return;
            };
            let is_proved = |leader: &super::Leader, proof: u64| {
                let answered = |learner: &LearnerHandler| learner.answered >= proof;
                leader.is_quorum(*me, quorums, answered)
            };
            if leader.proving.is_some_and(|proof| is_proved(leader, proof)) {
                leader.proving = None;
            }
            let Some(first) = leader.syncs.front() else { return };
            let (proof, after) = (first.proof, first.after);
            if !is_proved(leader, proof) {
                if leader.proving.is_none() {
                    leader.proving = Some(proof);
                    if leader.pings < proof {
                        self.ping_learners(out);
                    }
                }
                return;
            }
            if after > last_processed {
                return;
            }
            let Some(sync) = leader.syncs.pop_front() else { return };
            match sync.to {
                SyncFrom::Learner(link) if leader.learners.contains_key(&link) => {
                    Self::say(link, Kind::Sync, Zxid::ZERO, out);
                }
                SyncFrom::Learner(_) => {}
                SyncFrom::Client(conn) => self.replica.confirm_sync(conn, out),
            }
        }
    }
}

//! Pings, and the proof that a leader still leads. A leader without a quorum stops leading. A
//! leader replies to a `sync` only after a quorum has confirmed that it still leads.

use tracing::field::display;
use znode::proto::{Decoder, Zxid};

use super::{LeaderRole, LearnerHandler, PendingSync, Phase, Stage, SyncFrom, send};
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::core::pipeline::queue::Work;
use crate::ensemble::peer::roles::RoleChange;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SessionInfo, put};

impl LeaderRole<'_> {
    /// Sends pings, checks for silent learners, and gives up if no quorum follows this leader any
    /// more.
    pub(crate) fn tick(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        let now = self.replica.now;
        if self.leader.phase != Phase::Broadcast {
            return self.reason_to_give_up().map_or(Ok(()), |why| Err(RoleChange::step_down(why)));
        }
        if now < self.leader.next_ping {
            return Ok(());
        }
        self.leader.next_ping = now + self.peer.settings.tick / 2;
        let sync = self.peer.settings.sync_limit;
        let init = self.peer.settings.init_limit + sync;
        let is_alive = |learner: &LearnerHandler| match learner.stage {
            Stage::Synchronized | Stage::Serving => now.since(learner.last_received) <= sync,
            _ => now.since(learner.last_received) <= init,
        };
        let follows = |learner: &LearnerHandler| {
            matches!(learner.stage, Stage::Synchronized | Stage::Serving) && is_alive(learner)
        };
        if !self.leader.is_quorum(self.peer.me, &self.peer.quorums, follows) {
            let why = "this server was the leader, but too few servers still follow it";
            return Err(match self.leader.successor {
                Some(successor) => RoleChange::Designate(successor),
                None => RoleChange::step_down(why),
            });
        }
        let silent: Vec<(ConnId, Sid)> = self
            .leader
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
            self.disconnect(link, out);
        }
        Ok(())
    }

    /// Returns why a leader that does not serve clients yet must look for a leader again, or `None`
    /// if it can wait for more followers.
    ///
    /// A server that has elected this leader may vote for another one, or end, before it follows.
    /// The servers that still look for a leader cannot replace it: they follow a leader only after
    /// a quorum does. So the leader must give up if no quorum is left (ZOOKEEPER-3109).
    fn reason_to_give_up(&mut self) -> Option<&'static str> {
        let now = self.replica.now;
        if now >= self.leader.give_up {
            return Some(
                "this server was elected, but too few others followed it within initLimit",
            );
        }
        if now < self.leader.next_ping {
            return None;
        }
        self.leader.next_ping = now + self.peer.settings.tick;
        let has_connected = |sid: Sid| {
            let mut learners = self.leader.learners.values();
            learners.any(|learner| learner.sid == sid && !learner.is_observer)
        };
        let can_follow = |sid: Sid| {
            sid == self.peer.me || self.peer.election.supports_leader(sid) || has_connected(sid)
        };
        let is_possible = self.peer.quorums.is_quorum(can_follow);
        (!is_possible).then_some("this server was elected, but too few others still vote for it")
    }

    fn ping_learners(&mut self, out: &mut Outbox) {
        self.leader.pings += 1;
        let round = self.leader.pings;
        let zxid = self.peer.history.last_logged();
        let ping = out.encode_packet(|out| put(Kind::Ping, zxid, None, out));
        // A learner that does not serve clients yet ignores pings.
        for (link, learner) in &mut self.leader.learners {
            if learner.stage == Stage::Serving {
                learner.unanswered.push_back(round);
                out.send_bytes(*link, ping.clone());
            }
        }
    }

    /// Processes the reply of a learner to a ping. It contains the sessions that were active on the
    /// learner.
    pub(super) fn on_ping(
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
        if let Some(learner) = self.leader.learners.get_mut(&link)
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
    pub(super) fn queue_sync(&mut self, to: SyncFrom, out: &mut Outbox) {
        let after = self.peer.history.last_logged();
        let proof = self.leader.pings + 1;
        self.leader.syncs.push_back(PendingSync { to, after, proof });
        if self.leader.proving.is_none() {
            self.leader.proving = Some(proof);
            self.ping_learners(out);
        }
        self.answer_syncs(out);
    }

    /// Processes a `sync` from a client of this server.
    pub(crate) fn sync(&mut self, conn: ConnId, out: &mut Outbox) {
        self.queue_sync(SyncFrom::Client(conn), out);
    }

    /// Makes the requests of a resumed session wait for all writes in progress. The leader may have
    /// received earlier writes of this session through any server.
    pub(crate) fn await_stray_writes(&mut self, conn: ConnId, out: &mut Outbox) {
        if self.peer.history.tail_len() > 0 && !self.peer.injected.is(Bug::StrayWritesIgnored) {
            self.replica.enqueue_handshake(conn, Work::StrayWrites, out);
            self.sync(conn, out);
        }
    }

    /// Replies to all `sync` requests whose conditions are met.
    pub(super) fn answer_syncs(&mut self, out: &mut Outbox) {
        loop {
            let last_processed = self.replica.last_processed;
            if self.leader.proving.is_some_and(|proof| self.is_proved(proof)) {
                self.leader.proving = None;
            }
            let Some(first) = self.leader.syncs.front() else { return };
            let (proof, after) = (first.proof, first.after);
            if !self.is_proved(proof) {
                if self.leader.proving.is_none() {
                    self.leader.proving = Some(proof);
                    if self.leader.pings < proof {
                        self.ping_learners(out);
                    }
                }
                return;
            }
            if after > last_processed {
                return;
            }
            let Some(sync) = self.leader.syncs.pop_front() else { return };
            match sync.to {
                SyncFrom::Learner(link) if self.leader.learners.contains_key(&link) => {
                    send(link, Kind::Sync, Zxid::ZERO, out);
                }
                SyncFrom::Learner(_) => {}
                SyncFrom::Client(conn) => self.replica.confirm_sync(conn, out),
            }
        }
    }

    /// Returns whether a quorum has answered this round of pings.
    fn is_proved(&self, round: u64) -> bool {
        self.leader.is_quorum(self.peer.me, &self.peer.quorums, |learner| learner.answered >= round)
    }
}

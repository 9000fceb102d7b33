//! Pings, and the proof that a leader still leads. A leader without a quorum stops leading. A
//! leader replies to a `sync` only after a quorum has confirmed that it still leads.

use tracing::field::display;
use znode::__private::proto::{Decoder, Zxid};

use super::{LeaderRole, LearnerHandler, PendingSync, Phase, Stage, SyncFrom, send};
use crate::core::injected_bugs::Bug;
use crate::core::input::ConnId;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::core::pipeline::queue::Work;
use crate::ensemble::peer::PeerSettings;
use crate::ensemble::peer::roles::RoleChange;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::{Kind, QuorumPacket, SessionInfo, put};

impl LeaderRole<'_> {
    /// Sends pings, checks for silent learners, and gives up if no quorum follows this leader any
    /// more.
    pub(crate) fn tick(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        let now = self.replica.now;
        if self.leader.phase != Phase::Broadcast {
            return self.check_quorum_is_possible();
        }
        if now < self.leader.next_ping {
            return Ok(());
        }
        self.leader.next_ping = now + self.peer.settings.tick / 2;

        let PeerSettings { sync_limit, init_limit, .. } = self.peer.settings;
        let is_alive = |learner: &LearnerHandler| {
            // A learner sends nothing while it receives the history and writes it to its disk.
            let timeout =
                if learner.is_synchronized() { sync_limit } else { init_limit + sync_limit };
            now.since(learner.last_received) <= timeout
        };

        let follows = |learner: &LearnerHandler| learner.is_synchronized() && is_alive(learner);
        if !self.leader.is_quorum(self.peer.me, &self.peer.quorums, follows) {
            let why = "this server was the leader, but too few servers still follow it";
            return Err(match self.leader.successor {
                // The learners have left for the next leader, as they should.
                Some(successor) => RoleChange::Designate(successor),
                None => RoleChange::step_down(why),
            });
        }

        let timed_out: Vec<(ConnId, Sid)> = self
            .leader
            .learners
            .iter()
            .filter(|(_, learner)| !is_alive(learner))
            .map(|(link, learner)| (*link, learner.sid))
            .collect();
        self.ping_learners(out);
        for (link, sid) in timed_out {
            self.log_timeout(sid);
            self.disconnect(link, out);
        }
        Ok(())
    }

    fn log_timeout(&mut self, sid: Sid) {
        // A learner that has sent nothing yet has no number.
        let sid = (sid.0 >= 0).then(|| display(sid));
        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
            tracing::warn!(
                sid,
                similar_lines_omitted = suppressed,
                "a follower or observer has timed out; closing the connection"
            );
        }
    }

    /// Checks whether a leader that does not serve clients yet can wait for more followers.
    ///
    /// A server that has elected this leader may vote for another one, or end, before it follows.
    /// The servers that still look for a leader cannot replace it: they follow a leader only after
    /// a quorum does. So the leader must give up if no quorum is left (ZOOKEEPER-3109).
    fn check_quorum_is_possible(&mut self) -> Result<(), RoleChange> {
        let now = self.replica.now;
        if now >= self.leader.give_up_at {
            let why = "this server was elected, but too few others followed it within initLimit";
            return Err(RoleChange::step_down(why));
        }
        if now < self.leader.next_ping {
            return Ok(());
        }
        self.leader.next_ping = now + self.peer.settings.tick;

        let has_connected = |sid: Sid| {
            let mut learners = self.leader.learners.values();
            learners.any(|learner| learner.sid == sid && !learner.is_observer)
        };
        let can_follow = |sid: Sid| {
            sid == self.peer.me || self.peer.election.supports_leader(sid) || has_connected(sid)
        };
        if !self.peer.quorums.is_quorum(can_follow) {
            let why = "this server was elected, but too few others still vote for it";
            return Err(RoleChange::step_down(why));
        }
        Ok(())
    }

    fn ping_learners(&mut self, out: &mut Outbox) {
        self.leader.ping_round += 1;
        let round = self.leader.ping_round;
        let zxid = self.peer.history.last_logged();
        let ping = out.encode_packet(|out| put(Kind::Ping, zxid, None, out));

        // A learner that does not serve clients yet ignores pings.
        for (link, learner) in &mut self.leader.learners {
            if learner.stage == Stage::Serving {
                learner.pings_in_flight.push_back(round);
                out.send_bytes(*link, ping.clone());
            }
        }
    }

    /// Processes the reply of a learner to a ping. It contains the sessions that were active on the
    /// learner.
    pub(super) fn on_ping_reply(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let now = self.replica.now;
        let mut from = Decoder::new(packet.data.unwrap_or_default());
        while from.remaining() > 0 {
            let touched: SessionInfo = from.read().map_err(|error| error.to_string())?;
            // A local session of the leader is active only on the leader.
            if let Some(slot) = self.replica.sessions.find(touched.session)
                && !self.replica.is_local(slot)
            {
                self.replica.sessions.touch(now, slot);
            }
        }

        // A learner replies to each ping, in order, so the packet needs no number of its round.
        if let Some(learner) = self.leader.learners.get_mut(&link)
            && let Some(round) = learner.pings_in_flight.pop_front()
        {
            learner.last_ping_acked = round;
        }
        self.reply_to_syncs(out);
        Ok(())
    }

    /// Adds a `sync` request to the queue. The leader replies when two conditions are met: all
    /// transactions proposed so far are committed, and a quorum has replied to a ping that was sent
    /// after the `sync` arrived. Without the second condition, a leader that was paused and
    /// replaced in the meantime could confirm outdated data.
    pub(super) fn queue_sync(&mut self, from: SyncFrom, out: &mut Outbox) {
        let after = self.peer.history.last_logged();
        let ping_round = self.leader.ping_round + 1;
        self.leader.syncs.push_back(PendingSync { from, after, ping_round });

        // Only one round is awaited at a time. All requests that arrive meanwhile share the next.
        if self.leader.awaited_round.is_none() {
            self.leader.awaited_round = Some(ping_round);
            self.ping_learners(out);
        }
        self.reply_to_syncs(out);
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
    pub(super) fn reply_to_syncs(&mut self, out: &mut Outbox) {
        loop {
            if let Some(round) = self.leader.awaited_round
                && self.is_acked_by_quorum(round)
            {
                self.leader.awaited_round = None;
            }

            let Some(&PendingSync { from, after, ping_round }) = self.leader.syncs.front() else {
                return;
            };
            if !self.is_acked_by_quorum(ping_round) {
                self.await_ping_round(ping_round, out);
                return;
            }
            if after > self.replica.last_processed {
                return;
            }

            self.leader.syncs.pop_front();
            match from {
                SyncFrom::Learner(link) if self.leader.learners.contains_key(&link) => {
                    send(link, Kind::Sync, Zxid::ZERO, out);
                }
                // The learner has disconnected.
                SyncFrom::Learner(_) => {}
                SyncFrom::Client(conn) => self.replica.confirm_sync(conn, out),
            }
        }
    }

    /// Waits for this round of pings, unless an earlier one is still awaited.
    fn await_ping_round(&mut self, round: u64, out: &mut Outbox) {
        if self.leader.awaited_round.is_some() {
            return;
        }

        self.leader.awaited_round = Some(round);
        // A tick may have sent the round already.
        if self.leader.ping_round < round {
            self.ping_learners(out);
        }
    }

    /// Returns whether a quorum has replied to this round of pings.
    fn is_acked_by_quorum(&self, round: u64) -> bool {
        let has_replied = |learner: &LearnerHandler| learner.last_ping_acked >= round;
        self.leader.is_quorum(self.peer.me, &self.peer.quorums, has_replied)
    }
}

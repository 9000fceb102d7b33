//! The discovery phase of the leader. The leader finds an epoch that is new to a quorum of servers,
//! and checks that none of them has newer data.

use std::collections::VecDeque;

use znode::__private::proto::{Decoder, JutePut, Zxid};

use super::{Leader, LeaderRole, LearnerHandler, Phase, Stage};
use crate::core::Replica;
use crate::core::input::{ConnId, EpochKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::election::UNTRUSTED;
use crate::ensemble::peer::PeerState;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, QuorumPacket, put, put_record};

/// The maximum number of connections from learners that have not sent their first packet. An
/// ensemble can have at most this many servers, and each of them sends this packet at once.
const SILENT_MAX: usize = 256;

/// The maximum epoch. A higher one would make the zxid negative.
pub(crate) const EPOCH_MAX: u32 = 0x7fff_ffff;

impl Leader {
    /// Starts to lead. If no quorum follows this server in time, it looks for a leader again.
    ///
    /// # Errors
    /// No higher epoch is left. The server must stop.
    pub(crate) fn start(
        peer: &mut PeerState,
        replica: &mut Replica,
        out: &mut Outbox,
    ) -> Result<Self, String> {
        let accepted = peer.epochs.accepted;
        if accepted >= EPOCH_MAX {
            return Err(format!(
                "this server has accepted epoch {accepted}, and no higher epoch is possible for a \
                 new leader; check its file acceptedEpoch"
            ));
        }

        let give_up_at = replica.now + peer.settings.init_limit;
        let next_check = replica.now + peer.settings.tick;
        let mut leader = Self::new(accepted + 1, next_check, give_up_at);

        let last_zxid = peer.history.last_logged();
        tracing::info!(myid = peer.me.0, %last_zxid, "elected as leader; waiting for followers");
        out.listen(true);
        // Without other voters, this server is a quorum by itself.
        LeaderRole::new(&mut leader, peer, replica).choose_epoch_if_quorum(out);
        Ok(leader)
    }
}

impl LeaderRole<'_> {
    /// Processes a new connection from a learner. If too many learners have connected without
    /// sending a packet, the oldest of these connections is closed.
    pub(crate) fn on_link_accepted(&mut self, link: ConnId, out: &mut Outbox) {
        // A leader that hands over takes no more learners.
        if self.leader.successor.is_some() {
            out.close(link);
            return;
        }

        // Until its first packet, the learner has no number, and counts for no quorum.
        let learner = LearnerHandler {
            sid: Sid(-1),
            is_observer: true,
            stage: Stage::Connected,
            acked: Zxid::ZERO,
            last_received: self.replica.now,
            pings_in_flight: VecDeque::new(),
            last_ping_acked: 0,
        };
        self.leader.learners.insert(link, learner);

        let silent =
            self.leader.learners.iter().filter(|(_, known)| known.stage == Stage::Connected);
        if silent.clone().count() > SILENT_MAX
            && let Some((&oldest, _)) =
                silent.min_by_key(|(link, known)| (known.last_received, **link))
        {
            self.replica.log_silent_link_closed(SILENT_MAX);
            self.disconnect(oldest, out);
        }
    }

    /// Processes the first packet of a learner. It contains the number of the learner's server and
    /// the last epoch that the learner has promised.
    pub(super) fn on_learner_info(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let is_observer = match packet.kind {
            Kind::FollowerInfo => false,
            Kind::ObserverInfo => true,
            other => {
                return Err(format!(
                    "the learner sent {other:?} instead of FollowerInfo or ObserverInfo"
                ));
            }
        };

        let data = packet.data.ok_or("the learner's first message contains no server number")?;
        let info: LearnerInfo = Decoder::new(data).read().map_err(|error| error.to_string())?;
        if info.protocol < PROTOCOL {
            let version = info.protocol;
            return Err(format!(
                "the learner uses protocol version {version:#x}, but this leader requires at least \
                 {PROTOCOL:#x}"
            ));
        }

        let committed = self.peer.quorums.committed.version;
        if info.config_version > committed.0 {
            self.refuse_newer_config(link, &info, committed, out);
            return Ok(());
        }

        // An Apache server that has lost its data sends -1.
        let promised = if packet.zxid.0 < 0 { 0 } else { packet.zxid.epoch() };
        if promised >= EPOCH_MAX {
            return Err(format!(
                "the learner has accepted epoch {promised}, and no higher epoch is possible; check \
                 the file acceptedEpoch of that server"
            ));
        }

        // A server may reconnect before the loss of its old connection is detected.
        let sid = Sid(info.sid);
        let old = self.leader.learners.iter().find(|(_, learner)| learner.sid == sid);
        let old_link = old.map(|(link, _)| *link);

        let Some(learner) = self.leader.learners.get_mut(&link) else { return Ok(()) };
        learner.sid = sid;
        learner.is_observer = is_observer;
        learner.stage = Stage::Informed;

        // The new epoch must be higher than all that a quorum has promised. A learner that comes
        // after the quorum does not change it any more.
        if self.leader.phase == Phase::Discovery {
            self.leader.epoch = self.leader.epoch.max(promised + 1);
        }
        if let Some(old_link) = old_link {
            self.disconnect(old_link, out);
        }

        self.choose_epoch_if_quorum(out);
        self.send_leader_info(out);
        Ok(())
    }

    /// Refuses a learner that knows a newer configuration than this leader has committed. The
    /// leader may still commit it, so the learner can connect again.
    fn refuse_newer_config(
        &mut self,
        link: ConnId,
        info: &LearnerInfo,
        committed: Zxid,
        out: &mut Outbox,
    ) {
        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
            let sid = Sid(info.sid);
            tracing::info!(
                %sid,
                server_config_version = %Zxid(info.config_version),
                leader_config_version = %committed,
                similar_lines_omitted = suppressed,
                "refusing {sid} until this leader has committed the newer ensemble configuration \
                 that {sid} knows"
            );
        }
        self.disconnect(link, out);
    }

    /// Fixes the new epoch once a quorum has reported its promises, and writes the leader's own
    /// promise to the disk. [`on_accepted_epoch_saved`](Self::on_accepted_epoch_saved) continues.
    fn choose_epoch_if_quorum(&mut self, out: &mut Outbox) {
        let informed = |learner: &LearnerHandler| learner.stage == Stage::Informed;
        if self.leader.phase != Phase::Discovery
            || !self.leader.is_quorum(self.peer.me, &self.peer.quorums, informed)
        {
            return;
        }

        self.leader.phase = Phase::SavingAccepted;
        out.save_epoch(EpochKind::Accepted, self.leader.epoch);
    }

    /// Continues after the leader's disk contains its own promise.
    pub(super) fn on_accepted_epoch_saved(
        &mut self,
        accepted: u32,
        out: &mut Outbox,
    ) -> Result<(), RoleChange> {
        if self.leader.phase == Phase::SavingAccepted && accepted >= self.leader.epoch {
            self.leader.phase = Phase::Promises;
            self.establish_config(out);
            self.send_leader_info(out);
            self.establish_epoch_if_quorum(out)?;
        }
        Ok(())
    }

    /// Sends the new epoch to all learners that have not received it yet.
    fn send_leader_info(&mut self, out: &mut Outbox) {
        if self.leader.phase < Phase::Promises {
            return;
        }

        let zxid = self.leader.first_zxid();
        for (link, learner) in &mut self.leader.learners {
            if learner.stage == Stage::Informed {
                learner.stage = Stage::EpochSent;
                out.packet(*link, |out| put_record(Kind::LeaderInfo, zxid, &PROTOCOL, out));
            }
        }
    }

    /// Processes the promise of a learner. The learner has promised that it will not follow a
    /// leader of an earlier epoch.
    pub(super) fn on_ack_epoch(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        if packet.kind != Kind::AckEpoch {
            return Err(format!("the learner sent {:?} instead of AckEpoch", packet.kind).into());
        }

        let data =
            packet.data.ok_or_else(|| "the learner sent AckEpoch without an epoch".to_owned())?;
        let learner_epoch: i32 = Decoder::new(data).read().map_err(|error| error.to_string())?;
        // The value -1 means that the learner gave this promise earlier, so it is not a new one.
        let is_new_promise = learner_epoch != -1;

        // The first zxid of an epoch contains no transaction. A learner at this zxid has the same
        // data as every other server in that epoch.
        let learner_zxid = if packet.zxid.counter() == 0 { Zxid::ZERO } else { packet.zxid };
        let own_epoch = i64::from(self.peer.epochs.current);
        let own_zxid = self.peer.last_zxid(self.replica);
        let is_ahead = (i64::from(learner_epoch), learner_zxid) > (own_epoch, own_zxid);

        let Some(learner) = self.leader.learners.get_mut(&link) else { return Ok(()) };
        let sid = learner.sid;
        // Once the epoch is established, this leader's history is the valid one, and the
        // synchronization truncates a learner that is ahead.
        if is_new_promise && is_ahead && self.leader.phase <= Phase::SavingCurrent {
            let is_voter = self.peer.quorums.is_voter(sid) && !learner.is_observer;
            // The next election prefers this voter to this server.
            if is_voter && packet.zxid != UNTRUSTED {
                let why =
                    format!("{sid} has newer transactions than this server, up to {learner_zxid}");
                return Err(RoleChange::step_down(why).into());
            }
            self.refuse_newer_history(link, sid, learner_zxid, out);
            return Ok(());
        }

        learner.stage = Stage::Promised(packet.zxid);
        if is_new_promise {
            self.leader.promised.insert(sid);
        }
        self.establish_epoch_if_quorum(out)?;

        // The learners that promise earlier are synchronized when the epoch is on the disk.
        if self.leader.phase >= Phase::Synchronization {
            self.synchronize(link, out);
        }
        Ok(())
    }

    /// Refuses a learner that has newer transactions than this leader, and cannot lead. An election
    /// could not resolve this. When a quorum has this leader's history, the learner gets it too.
    fn refuse_newer_history(&mut self, link: ConnId, sid: Sid, last_zxid: Zxid, out: &mut Outbox) {
        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
            tracing::info!(
                %sid,
                server_zxid = %last_zxid,
                similar_lines_omitted = suppressed,
                "refusing {sid} until a quorum follows this leader; {sid} will then discard its \
                 transactions that this leader does not have"
            );
        }
        self.disconnect(link, out);
    }

    /// Writes the new epoch to the disk as the current one, once a quorum has promised it.
    /// [`on_current_epoch_saved`](Self::on_current_epoch_saved) continues.
    fn establish_epoch_if_quorum(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        if self.leader.phase != Phase::Promises {
            return Ok(());
        }

        let has_promised = |learner: &LearnerHandler| match learner.stage {
            // A server that has lost data does not count.
            Stage::Promised(last) => last != UNTRUSTED,
            _ => false,
        };
        let has_promised_to_us = |learner: &LearnerHandler| {
            has_promised(learner) && self.leader.promised.contains(&learner.sid)
        };

        if self.leader.is_quorum(self.peer.me, &self.peer.quorums, has_promised_to_us) {
            self.leader.phase = Phase::SavingCurrent;
            out.save_epoch(EpochKind::Current, self.leader.epoch);
        } else if self.leader.is_quorum(self.peer.me, &self.peer.quorums, has_promised) {
            // These servers will not promise the same epoch again, but they will promise the next
            // one.
            let epoch = self.leader.epoch;
            let why = format!("other servers have accepted another leader for epoch {epoch}");
            return Err(RoleChange::step_down(why));
        }
        Ok(())
    }

    /// Continues after the leader's disk contains the new epoch. Sends the leader's history to all
    /// learners that have promised the epoch.
    pub(super) fn on_current_epoch_saved(
        &mut self,
        current: u32,
        out: &mut Outbox,
    ) -> Result<(), RoleChange> {
        if self.leader.phase != Phase::SavingCurrent || current < self.leader.epoch {
            return Ok(());
        }

        self.leader.phase = Phase::Synchronization;
        let links: Vec<ConnId> = self.leader.learners.keys().copied().collect();
        for link in links {
            self.synchronize(link, out);
        }

        // Without other voters, no acknowledgement is needed.
        self.start_broadcast_if_quorum(out)
    }
}

/// Appends the packet with which a learner promises an epoch. `zxid` is the last transaction in its
/// log. `current` is the last epoch whose initial history the learner has, or `None` if the learner
/// has given this promise before.
pub(crate) fn put_promise(zxid: Zxid, current: Option<u32>, out: &mut Vec<u8>) {
    let mut data = Vec::new();
    data.put(&current.map_or(-1, |epoch| i32::try_from(epoch).unwrap_or(i32::MAX)));
    put(Kind::AckEpoch, zxid, Some(&data), out);
}

//! The discovery phase of the leader. The leader finds an epoch that is new to a quorum of servers,
//! and checks that none of them has newer data.

use znode::proto::{Decoder, JutePut, Zxid};

use super::{Leader, LearnerHandler, Phase, Stage};
use crate::core::ServerCore;
use crate::core::input::{ConnId, EpochKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::election::UNTRUSTED;
use crate::ensemble::peer::{PeerState, QuorumPeer, Role};
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, QuorumPacket, put, put_record};

/// The maximum number of connections from learners that have not sent their first packet. An
/// ensemble can have at most this many servers, and each of them sends this packet at once.
const SILENT_MAX: usize = 256;

/// The maximum epoch. A higher one would make the zxid negative.
pub(crate) const EPOCH_MAX: u32 = 0x7fff_ffff;

impl ServerCore {
    /// Starts to lead. If no quorum follows this server in time, it looks for a leader again.
    pub(crate) fn lead(&mut self, out: &mut Outbox) {
        let now = self.replica.now;
        self.forget_config_unlogged(out);
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let accepted = peer.state.epochs.accepted;
        if accepted >= EPOCH_MAX {
            return out.halt(format!(
                "this server has accepted epoch {accepted}, and no higher epoch is possible for a \
                 new leader; check its file acceptedEpoch"
            ));
        }
        let give_up = now + peer.state.settings.init_limit;
        let next_check = now + peer.state.settings.tick;
        let leader = Leader::new(accepted + 1, next_check, give_up);
        let last_zxid = peer.state.history.last_logged();
        tracing::info!(myid = peer.state.me.0, %last_zxid, "elected as leader; waiting for followers");
        peer.role = Role::Leading(Box::new(leader));
        out.listen(true);
        self.count_informed(out);
    }

    /// Processes a new connection from a learner. If too many learners have connected without
    /// sending a packet, the oldest of these connections is closed.
    pub(crate) fn learner_connected(&mut self, link: ConnId, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return out.close(link);
        };
        if leader.successor.is_some() {
            return out.close(link);
        }
        let learner = LearnerHandler {
            sid: Sid(-1),
            is_observer: true,
            stage: Stage::Connected,
            acked: Zxid::ZERO,
            last_received: now,
            unanswered: std::collections::VecDeque::new(),
            answered: 0,
        };
        leader.learners.insert(link, learner);
        let silent = leader.learners.iter().filter(|(_, known)| known.stage == Stage::Connected);
        if silent.clone().count() > SILENT_MAX {
            let first = silent.min_by_key(|(link, known)| (known.last_received, **link));
            if let Some(first) = first.map(|(link, _)| *link) {
                self.log_silent_closed(SILENT_MAX);
                self.learner_lost(first);
                out.close(first);
            }
        }
    }

    /// Processes the first packet of a learner. It contains the number of the learner's server and
    /// the last epoch that the learner has promised.
    pub(super) fn learner_informs(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { quorums, .. } }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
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
        let sid = Sid(info.sid);
        if info.config_version > quorums.committed.version.0 {
            let committed = quorums.committed.version;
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
        let old = leader.learners.iter().find(|(_, learner)| learner.sid == sid);
        let old = old.map(|(link, _)| *link);
        let Some(learner) = leader.learners.get_mut(&link) else { return Ok(()) };
        learner.sid = sid;
        learner.is_observer = is_observer;
        learner.stage = Stage::Informed;
        if leader.phase == Phase::Discovery {
            leader.epoch = leader.epoch.max(promised + 1);
        }
        if let Some(old) = old {
            self.learner_lost(old);
            out.close(old);
        }
        self.count_informed(out);
        self.ask_promises(out);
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
        self.learner_lost(link);
        out.close(link);
    }

    fn count_informed(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { me, quorums, .. } }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        let informed = |learner: &LearnerHandler| learner.stage == Stage::Informed;
        if leader.phase != Phase::Discovery || !leader.is_quorum(*me, quorums, informed) {
            return;
        }
        leader.phase = Phase::SavingAccepted;
        out.save_epoch(EpochKind::Accepted, leader.epoch);
    }

    /// Continues after the leader's disk contains its own promise.
    pub(crate) fn leader_promised(&mut self, accepted: u32, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return;
        };
        if leader.phase == Phase::SavingAccepted && accepted >= leader.epoch {
            leader.phase = Phase::Promises;
            self.establish_config(out);
            self.ask_promises(out);
            self.count_promises(out);
        }
    }

    /// Sends the new epoch to all learners that have not received it yet.
    fn ask_promises(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return;
        };
        if leader.phase < Phase::Promises {
            return;
        }
        let zxid = leader.first_zxid();
        for (link, learner) in &mut leader.learners {
            if learner.stage == Stage::Informed {
                learner.stage = Stage::EpochSent;
                out.packet(*link, |out| put_record(Kind::LeaderInfo, zxid, &PROTOCOL, out));
            }
        }
    }

    /// Processes the promise of a learner. The learner has promised that it will not follow a
    /// leader of an earlier epoch.
    pub(super) fn learner_promises(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        if packet.kind != Kind::AckEpoch {
            return Err(format!("the learner sent {:?} instead of AckEpoch", packet.kind));
        }
        let last_processed = self.replica.last_processed;
        let data = packet.data.ok_or("the learner sent AckEpoch without an epoch")?;
        let current: i32 = Decoder::new(data).read().map_err(|error| error.to_string())?;
        let Some(QuorumPeer {
            role: Role::Leading(leader),
            state: PeerState { history, epochs, quorums, .. },
        }) = self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let ours = (i64::from(epochs.current), history.last_logged().max(last_processed));
        // The first zxid of an epoch contains no transaction. A learner at this zxid has the same
        // data as every other server in that epoch.
        let last = if packet.zxid.counter() == 0 { Zxid::ZERO } else { packet.zxid };
        let theirs = (i64::from(current), last);
        let is_counted = leader.phase <= Phase::SavingCurrent;
        // The value -1 means that the learner gave this promise earlier, so it is not a new one.
        let is_new = current != -1;
        let Some(learner) = leader.learners.get_mut(&link) else { return Ok(()) };
        if is_counted && is_new && theirs > ours {
            let (sid, last_zxid) = (learner.sid, last);
            let votes = quorums.is_voter(learner.sid) && !learner.is_observer;
            if votes && packet.zxid != UNTRUSTED {
                let why =
                    format!("{sid} has newer transactions than this server, up to {last_zxid}");
                self.step_down(&why, out);
            } else {
                // An election could not resolve this. When a quorum has this leader's history, the
                // learner will get it too.
                if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
                    tracing::info!(
                        %sid,
                        server_zxid = %last_zxid,
                        similar_lines_omitted = suppressed,
                        "refusing {sid} until a quorum follows this leader; {sid} will then \
                         discard its transactions that this leader does not have"
                    );
                }
                self.learner_lost(link);
                out.close(link);
            }
            return Ok(());
        }
        learner.stage = Stage::Promised(packet.zxid);
        if is_new {
            leader.promised.insert(learner.sid);
        }
        self.count_promises(out);
        if self.peer.as_deref().is_some_and(QuorumPeer::is_synchronizing) {
            self.synchronize(link, out);
        }
        Ok(())
    }

    fn count_promises(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { me, quorums, .. } }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        let follows = |learner: &LearnerHandler| match learner.stage {
            // A server that has lost data does not count.
            Stage::Promised(last) => last != UNTRUSTED,
            _ => false,
        };
        let promised =
            |learner: &LearnerHandler| follows(learner) && leader.promised.contains(&learner.sid);
        if leader.phase != Phase::Promises {
            return;
        }
        if !leader.is_quorum(*me, quorums, promised) {
            // These servers will not promise the same epoch again, but they will promise the next
            // one.
            if leader.is_quorum(*me, quorums, follows) {
                let epoch = leader.epoch;
                let why = format!("other servers have accepted another leader for epoch {epoch}");
                self.step_down(&why, out);
            }
            return;
        }
        leader.phase = Phase::SavingCurrent;
        out.save_epoch(EpochKind::Current, leader.epoch);
    }

    /// Continues after the leader's disk contains the new epoch. Sends the leader's history to all
    /// learners that have promised the epoch.
    pub(crate) fn epoch_began(&mut self, current: u32, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref_mut() else {
            return;
        };
        if leader.phase != Phase::SavingCurrent || current < leader.epoch {
            return;
        }
        leader.phase = Phase::Synchronization;
        let links: Vec<ConnId> = leader.learners.keys().copied().collect();
        for link in links {
            self.synchronize(link, out);
        }
        self.count_synchronized(out);
    }

    /// Sends a packet without data to a learner.
    pub(super) fn say(link: ConnId, kind: Kind, zxid: Zxid, out: &mut Outbox) {
        out.packet(link, |out| put(kind, zxid, None, out));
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

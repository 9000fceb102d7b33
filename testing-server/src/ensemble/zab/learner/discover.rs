//! The discovery phase of a learner. The learner connects to its leader, and promises that it will
//! not follow a leader of an earlier epoch.

use znode::Moment;
use znode::proto::{Decoder, Zxid};

use super::{Learner, Phase};
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::input::{ConnId, EpochKind, LinkKind};
use crate::core::outbox::Outbox;
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::leader::{EPOCH_MAX, put_promise};
use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, QuorumPacket, put_record};

/// The maximum number of attempts to connect to the elected leader. After that, the learner looks
/// for another leader. The pause between attempts doubles each time. Several attempts are necessary
/// because the other server may not yet know that it was elected: it may still wait for a better
/// vote.
const DIALS_MAX: u32 = 10;

impl ServerCore {
    /// Starts to follow a leader, or to observe it if this server is an observer.
    pub(crate) fn follow(&mut self, leader: Sid, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(peer) = self.peer.as_deref_mut() else { return };
        // A server that is not a member yet connects as a follower, so that it is synchronized when
        // it becomes a voter.
        let is_observer = peer.quorums.committed.is_observer(peer.me);
        if is_observer {
            peer.election.observe();
        }
        tracing::info!(myid = peer.me.0, %leader, is_observer, "following the elected leader");
        let give_up = now + peer.settings.connect_limit;
        let learner = Learner::new(leader, is_observer, now, give_up);
        peer.role = Role::Learning(Box::new(learner));
        self.learner_tick(out);
    }

    /// Tries to connect to the leader when this is due, and gives up the leader when it has timed
    /// out.
    pub(crate) fn learner_tick(&mut self, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(QuorumPeer { role: Role::Learning(learner), quorums, .. }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        if now >= learner.gives_up_at() {
            return self.step_down("the leader has timed out", out);
        }
        if learner.phase != Phase::Dialing || now < learner.redial {
            return;
        }
        if learner.dials >= DIALS_MAX {
            return self.step_down("cannot connect to the leader", out);
        }
        let Some(member) = quorums.member(learner.leader) else {
            let leader = learner.leader;
            let why =
                format!("this server's configuration has no line for {leader}, the elected leader");
            return self.step_down(&why, out);
        };
        let addresses = member.addresses.iter();
        let addresses = addresses.map(|address| (address.host.clone(), address.quorum_port));
        learner.dials += 1;
        // Do not try again before the result of this attempt is known.
        learner.redial = Moment::NEVER;
        out.dial(LinkKind::Quorum, learner.leader, addresses.collect());
    }

    /// Processes the result of an attempt to connect to the leader.
    pub(crate) fn leader_dialed(&mut self, to: Sid, link: Option<ConnId>, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(QuorumPeer {
            role: Role::Learning(learner), settings, epochs, me, quorums, ..
        }) = self.peer.as_deref_mut()
        else {
            return link.into_iter().for_each(|link| out.close(link));
        };
        if learner.leader != to || learner.phase != Phase::Dialing {
            return link.into_iter().for_each(|link| out.close(link));
        }
        let Some(link) = link else {
            let pause = settings.redial_min * (1 << learner.dials.saturating_sub(1).min(DIALS_MAX));
            learner.redial = now + pause.min(settings.redial_max);
            return;
        };
        learner.link = Some(link);
        learner.phase = Phase::Informed;
        learner.give_up = now + settings.init_limit;
        let kind = if learner.is_observer { Kind::ObserverInfo } else { Kind::FollowerInfo };
        let zxid = Zxid(i64::from(epochs.accepted) << 32);
        let config_version = quorums.committed.version.0;
        let info = LearnerInfo { sid: me.0, protocol: PROTOCOL, config_version };
        out.packet(link, |out| put_record(kind, zxid, &info, out));
    }

    /// Processes the leader's request to promise an epoch. The learner refuses if it has already
    /// promised a higher epoch.
    pub(super) fn on_leader_info(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        if packet.kind != Kind::LeaderInfo {
            return Err(format!("the leader sent {:?} instead of LeaderInfo", packet.kind));
        }
        let version: i32 = Decoder::new(packet.data.unwrap_or_default()).read().unwrap_or_default();
        if version < PROTOCOL {
            return Err(format!(
                "the leader uses protocol version {version:#x}, but this server requires at least \
                 {PROTOCOL:#x}"
            ));
        }
        let Some(QuorumPeer { role: Role::Learning(learner), epochs, injected, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let epoch = packet.zxid.epoch();
        if epoch > EPOCH_MAX {
            return Err(format!(
                "the leader's epoch {epoch} is higher than the highest valid epoch, {EPOCH_MAX}"
            ));
        }
        learner.epoch = epoch;
        if epoch < epochs.accepted {
            let accepted = epochs.accepted;
            return Err(format!(
                "the leader's epoch is {epoch}, but this server has accepted epoch {accepted}"
            ));
        }
        if injected.is(Bug::PromiseNotWritten) {
            let current = epochs.current;
            self.promise(Some(current), out);
            return Ok(());
        }
        if epoch <= epochs.accepted {
            self.promise(None, out);
            return Ok(());
        }
        learner.phase = Phase::SavingAccepted;
        out.save_epoch(EpochKind::Accepted, epoch);
        Ok(())
    }

    /// Sends the promise to the leader after the disk contains it.
    pub(crate) fn learner_promised(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Learning(learner), epochs, .. }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        if learner.phase == Phase::SavingAccepted && epochs.accepted >= learner.epoch {
            let current = epochs.current;
            self.promise(Some(current), out);
        }
    }

    fn promise(&mut self, current: Option<u32>, out: &mut Outbox) {
        let last_processed = self.replica.last_processed;
        let Some(QuorumPeer {
            role: Role::Learning(learner), history, is_trusted, injected, ..
        }) = self.peer.as_deref_mut()
        else {
            return;
        };
        let Some(link) = learner.link else { return };
        learner.phase = Phase::Promised;
        let mut last = history.last_logged().max(last_processed);
        if injected.is(Bug::TailNotCounted) {
            last = last_processed;
        }
        let last = if *is_trusted { last } else { Zxid(-1) };
        out.packet(link, |out| put_promise(last, current, out));
    }
}

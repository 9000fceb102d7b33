//! The discovery phase of a learner. The learner connects to its leader, and promises that it will
//! not follow a leader of an earlier epoch.

use znode::__private::proto::Decoder;
use znode::Moment;

use super::{LearnerRole, Phase};
use crate::core::injected_bugs::Bug;
use crate::core::input::{ConnId, EpochKind, LinkKind};
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::RoleChange;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::history::first_zxid_of;
use crate::ensemble::zab::leader::{EPOCH_MAX, put_promise};
use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, QuorumPacket, put_record};

/// The maximum number of attempts to connect to the elected leader. After that, the learner looks
/// for another leader. The backoff between attempts doubles. Several attempts are necessary
/// because the other server may not yet know that it was elected: it may still wait for a better
/// vote.
const DIALS_MAX: u32 = 10;

impl LearnerRole<'_> {
    /// Tries to connect to the leader.
    pub(super) fn dial(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        if self.learner.dials >= DIALS_MAX {
            return Err(RoleChange::step_down("cannot connect to the leader"));
        }

        let Some(member) = self.peer.quorums.member(self.learner.leader) else {
            let leader = self.learner.leader;
            let why =
                format!("this server's configuration has no line for {leader}, the elected leader");
            return Err(RoleChange::step_down(why));
        };
        let addresses = member.addresses.iter();
        let addresses = addresses.map(|address| (address.host.clone(), address.quorum_port));

        self.learner.dials += 1;
        // Do not try again before the result of this attempt is known.
        self.learner.redial_at = Moment::NEVER;
        out.dial(LinkKind::Quorum, self.learner.leader, addresses.collect());
        Ok(())
    }

    /// Processes the result of an attempt to connect to the leader.
    pub(crate) fn on_dialed(&mut self, to: Sid, link: Option<ConnId>, out: &mut Outbox) {
        let now = self.replica.now;
        // The attempt may have been one of an earlier role.
        if self.learner.leader != to || self.learner.phase != Phase::Dialing {
            if let Some(link) = link {
                out.close(link);
            }
            return;
        }

        let Some(link) = link else {
            // The elected server may not listen yet, so `tick` dials again.
            let doublings = self.learner.dials.saturating_sub(1).min(DIALS_MAX);
            let backoff = self.peer.settings.redial_min * (1 << doublings);
            self.learner.redial_at = now + backoff.min(self.peer.settings.redial_max);
            return;
        };

        self.learner.link = Some(link);
        self.learner.phase = Phase::Informed;
        self.learner.give_up_at = now + self.peer.settings.init_limit;

        let kind = if self.learner.is_observer { Kind::ObserverInfo } else { Kind::FollowerInfo };
        let zxid = first_zxid_of(self.peer.epochs.accepted);
        let config_version = self.peer.quorums.committed.version.0;
        let info = LearnerInfo { sid: self.peer.me.0, protocol: PROTOCOL, config_version };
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

        let epoch = packet.zxid.epoch();
        if epoch > EPOCH_MAX {
            return Err(format!(
                "the leader's epoch {epoch} is higher than the highest valid epoch, {EPOCH_MAX}"
            ));
        }

        self.learner.epoch = epoch;
        let accepted = self.peer.epochs.accepted;
        if epoch < accepted {
            return Err(format!(
                "the leader's epoch is {epoch}, but this server has accepted epoch {accepted}"
            ));
        }

        if self.peer.injected.is(Bug::PromiseNotWritten) {
            self.send_promise(Some(self.peer.epochs.current), out);
        } else if epoch == accepted {
            // The earlier promise may have been to another leader, so this one must not count it.
            self.send_promise(None, out);
        } else {
            // The promise must survive a crash. `on_accepted_epoch_saved` sends it.
            self.learner.phase = Phase::SavingAccepted;
            out.save_epoch(EpochKind::Accepted, epoch);
        }
        Ok(())
    }

    /// Sends the promise to the leader after the disk contains it.
    pub(super) fn on_accepted_epoch_saved(&mut self, out: &mut Outbox) {
        if self.learner.phase == Phase::SavingAccepted
            && self.peer.epochs.accepted >= self.learner.epoch
        {
            self.send_promise(Some(self.peer.epochs.current), out);
        }
    }

    /// Sends `AckEpoch`. `current_epoch` is `None` if this server has promised the epoch before.
    fn send_promise(&mut self, current_epoch: Option<u32>, out: &mut Outbox) {
        let Some(link) = self.learner.link else { return };
        self.learner.phase = Phase::Promised;

        let last_zxid = self.peer.reported_zxid(self.replica);
        out.packet(link, |out| put_promise(last_zxid, current_epoch, out));
    }
}

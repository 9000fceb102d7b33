//! Passes packets, timers and results of the disk to the learner's current phase, and gives up a
//! leader that is silent, disconnected, or violates the protocol.

use super::{LearnerRole, Phase};
use crate::core::input::{ConnId, EpochKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::zab::packet::QuorumPacket;

impl LearnerRole<'_> {
    /// Gives up the leader when it has timed out, and tries to connect to it when this is due.
    pub(crate) fn tick(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        let now = self.replica.now;
        if now >= self.learner.leader_deadline() {
            return Err(RoleChange::step_down("the leader has timed out"));
        }
        if self.learner.phase == Phase::Dialing && now >= self.learner.redial_at {
            self.dial(out)?;
        }
        Ok(())
    }

    /// Processes a packet from the leader. If the packet violates the protocol, this server looks
    /// for another leader.
    pub(crate) fn on_packet(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), RoleChange> {
        // The connection may belong to an earlier role.
        if self.learner.link != Some(link) {
            out.close(link);
            return Ok(());
        }

        // Each packet shows that the leader is alive.
        let phase = self.learner.phase;
        let settings = &self.peer.settings;
        let timeout =
            if phase < Phase::Acknowledged { settings.init_limit } else { settings.sync_limit };
        self.learner.give_up_at = self.replica.now + timeout;

        let outcome = match phase {
            Phase::Informed => self.on_leader_info(packet, out).map_err(PacketError::from),
            Phase::Promised => self.on_sync_plan(packet, out),
            Phase::Receiving | Phase::SavingHistory | Phase::Acknowledged => {
                self.on_sync_packet(packet, out)
            }
            Phase::Serving => self.on_broadcast_packet(packet, out),
            Phase::Dialing | Phase::SavingAccepted | Phase::AwaitingSnapshot => {
                let kind = packet.kind;
                Err(format!("the leader sent {kind:?}, which is not allowed in this stage").into())
            }
        };

        outcome.map_err(|error| match error {
            PacketError::RoleChange(change) => change,
            PacketError::Violation(why) => {
                self.report_violation(phase, &why);
                RoleChange::step_down("the leader has sent an invalid message")
            }
        })
    }

    #[cold]
    fn report_violation(&mut self, phase: Phase, why: &str) {
        let leader = self.learner.leader;
        #[cfg(test)]
        self.peer
            .protocol_violation
            .replace(format!("{leader} breaks the rules in {phase:?}: {why}"));

        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
            tracing::warn!(
                sid = %leader,
                stage = phase.activity(),
                error = why,
                similar_lines_omitted = suppressed,
                "the leader has sent an invalid message; if this is repeated, check the versions \
                 of both servers"
            );
        }
    }

    /// Records that a part of the awaited snapshot has arrived, so that the leader does not time
    /// out.
    pub(crate) fn on_link_busy(&mut self, link: ConnId) {
        if self.learner.link == Some(link) && self.learner.phase == Phase::AwaitingSnapshot {
            self.learner.give_up_at = self.replica.now + self.peer.settings.init_limit;
        }
    }

    /// Gives up the leader if the connection that has closed was the one to the leader.
    pub(crate) fn on_link_closed(&self, link: ConnId) -> Result<(), RoleChange> {
        if self.learner.link == Some(link) {
            return Err(RoleChange::step_down("the connection to the leader is lost"));
        }
        Ok(())
    }

    /// Continues after the disk contains an epoch.
    pub(crate) fn on_epoch_saved(&mut self, kind: EpochKind, epoch: u32, out: &mut Outbox) {
        match kind {
            EpochKind::Accepted => self.on_accepted_epoch_saved(out),
            EpochKind::Current => self.on_current_epoch_saved(epoch, out),
        }
    }
}

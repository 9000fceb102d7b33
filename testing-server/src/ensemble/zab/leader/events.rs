//! Passes packets and results of the disk to the leader's current phase, and removes learners that
//! disconnect or violate the protocol.

use tracing::field::display;

use super::{LeaderRole, Stage};
use crate::core::input::{ConnId, EpochKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::packet::{Kind, QuorumPacket};

impl LeaderRole<'_> {
    /// Processes a packet from a learner. If the packet violates the protocol, the connection to
    /// the learner is closed.
    pub(crate) fn on_packet(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), RoleChange> {
        let Some(learner) = self.leader.learners.get_mut(&link) else {
            out.close(link);
            return Ok(());
        };
        learner.last_received = self.replica.now;

        let sid = learner.sid;
        let stage = learner.stage;
        let outcome = match stage {
            Stage::Connected => self.on_learner_info(link, packet, out).map_err(PacketError::from),
            Stage::EpochSent => self.on_ack_epoch(link, packet, out),
            Stage::Synchronizing(_) => self.on_new_leader_ack(link, packet, out),
            Stage::Informed | Stage::Promised(_) => Err(PacketError::Violation(format!(
                "the learner sent {:?}, but must wait for a message from this leader",
                packet.kind
            ))),
            Stage::Synchronized | Stage::Serving => self.on_broadcast_packet(link, packet, out),
        };

        match outcome {
            Ok(()) => Ok(()),
            Err(PacketError::RoleChange(change)) => Err(change),
            Err(PacketError::Violation(why)) => {
                self.report_violation(sid, stage, &why);
                self.disconnect(link, out);
                Ok(())
            }
        }
    }

    /// Processes a packet from a learner that has the leader's history.
    fn on_broadcast_packet(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        match packet.kind {
            Kind::Ack => Ok(self.on_ack(link, packet, out)?),
            Kind::Ping => Ok(self.on_ping_reply(link, packet, out)?),
            Kind::Revalidate => Ok(self.on_revalidate(link, packet, out)?),
            Kind::Request => self.on_request(link, packet, out),
            other => Err(PacketError::Violation(format!(
                "the learner sent {other:?}, which is not allowed after its synchronization"
            ))),
        }
    }

    #[cold]
    fn report_violation(&mut self, sid: Sid, stage: Stage, why: &str) {
        #[cfg(test)]
        self.peer
            .protocol_violation
            .replace(format!("learner {sid} breaks the rules in {stage:?}: {why}"));

        if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
            // A learner that has sent nothing yet has no number.
            let sid = (stage != Stage::Connected).then(|| display(sid));
            tracing::warn!(
                sid,
                stage = stage.activity(),
                error = why,
                similar_lines_omitted = suppressed,
                "another server has sent an invalid message; closing the connection; if this is \
                 repeated, check the version of that server"
            );
        }
    }

    /// Continues after the disk contains more transactions.
    pub(crate) fn on_persisted(&mut self, out: &mut Outbox) -> Result<(), RoleChange> {
        // The leader's own disk may have been the last that its initial history waited for.
        self.start_broadcast_if_quorum(out)?;
        self.commit_acked(out);
        Ok(())
    }

    /// Continues after the disk contains an epoch.
    pub(crate) fn on_epoch_saved(
        &mut self,
        kind: EpochKind,
        epoch: u32,
        out: &mut Outbox,
    ) -> Result<(), RoleChange> {
        match kind {
            EpochKind::Accepted => self.on_accepted_epoch_saved(epoch, out),
            EpochKind::Current => self.on_current_epoch_saved(epoch, out),
        }
    }

    /// Records that a learner has received a part of the data that it lacks, so that it does not
    /// time out.
    pub(crate) fn on_link_busy(&mut self, link: ConnId) {
        if let Some(learner) = self.leader.learners.get_mut(&link)
            && matches!(learner.stage, Stage::Synchronizing(_))
        {
            learner.last_received = self.replica.now;
        }
    }

    /// Removes the learner whose connection has closed.
    pub(crate) fn on_link_closed(&mut self, link: ConnId) -> Result<(), RoleChange> {
        self.remove_learner(link);
        self.hand_over_if_no_learners()
    }

    /// Closes the connection to a learner.
    pub(super) fn disconnect(&mut self, link: ConnId, out: &mut Outbox) {
        self.remove_learner(link);
        out.close(link);
    }

    fn remove_learner(&mut self, link: ConnId) {
        self.leader.revalidations.retain(|(asking, _)| *asking != link);
        self.replica.end_learner_snapshots(|learner| learner == link);
        self.leader.learners.remove(&link);
    }
}

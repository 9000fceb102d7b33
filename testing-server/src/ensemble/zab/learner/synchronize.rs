//! The synchronization phase of a learner. The learner receives the leader's history, writes it to
//! the disk, and then acknowledges it.

use bytes::Bytes;
use znode::proto::Zxid;

use super::Phase;
use crate::core::injected_bugs::Bug;
use crate::core::input::{ConnId, EpochKind};
use crate::core::log::snapshot::Snapshot;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::Outbox;
use crate::core::{Replica, ServerCore};
use crate::ensemble::peer::{QuorumPeer, Role};
use crate::ensemble::zab::history::{Entry, can_follow, first_after};
use crate::ensemble::zab::packet::{Kind, QuorumPacket, put};

impl ServerCore {
    /// Processes a packet from the leader. If the packet violates the protocol, this server looks
    /// for another leader.
    pub(crate) fn learner_packet(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) {
        let now = self.replica.now;
        let Some(QuorumPeer { role: Role::Learning(learner), settings, .. }) =
            self.peer.as_deref_mut()
        else {
            return out.close(link);
        };
        if learner.link != Some(link) {
            return out.close(link);
        }
        let limit = if learner.phase < Phase::Acknowledged {
            settings.init_limit
        } else {
            settings.sync_limit
        };
        learner.give_up = now + limit;
        let (phase, leader) = (learner.phase, learner.leader);
        let outcome = match phase {
            Phase::Informed => self.on_leader_info(packet, out),
            Phase::Promised => self.on_sync_plan(packet, out),
            Phase::Receiving | Phase::SavingHistory | Phase::Acknowledged => {
                self.on_sync_packet(packet, out)
            }
            Phase::Serving => self.on_serving_packet(packet, out),
            Phase::Dialing | Phase::SavingAccepted | Phase::AwaitingSnapshot => {
                let kind = packet.kind;
                Err(format!("the leader sent {kind:?}, which is not allowed in this stage"))
            }
        };
        if let Err(why) = outcome {
            #[cfg(test)]
            self.accuse(&format!("{leader} breaks the rules in {phase:?}: {why}"));
            if let Some(Admitted { suppressed }) = self.replica.admit_log(LogTopic::Servers) {
                tracing::warn!(
                    sid = %leader,
                    stage = phase.activity(),
                    error = why,
                    similar_lines_omitted = suppressed,
                    "the leader has sent an invalid message; if this is repeated, check the \
                     versions of both servers"
                );
            }
            self.step_down("the leader has sent an invalid message", out);
        }
    }

    /// Processes the first packet of the synchronization. It determines whether this server keeps
    /// its history, truncates it, or replaces it with a snapshot.
    fn on_sync_plan(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) -> Result<(), String> {
        let Some(QuorumPeer {
            role: Role::Learning(learner), history, is_trusted, injected, ..
        }) = self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let last = history.last_logged();
        learner.last_received = last;
        match packet.kind {
            Kind::Diff if !*is_trusted => {
                let why = "the leader sent only new transactions, but this server has no data";
                return Err(why.to_owned());
            }
            Kind::Diff => {
                learner.decided = last;
                learner.phase = Phase::Receiving;
            }
            Kind::Snap if packet.zxid.epoch() > learner.epoch => {
                let (zxid, epoch) = (packet.zxid, learner.epoch);
                return Err(format!(
                    "the leader of epoch {epoch} sent a snapshot of a later epoch, up to {zxid}"
                ));
            }
            Kind::Snap => {
                learner.last_received = packet.zxid;
                learner.decided = packet.zxid;
                learner.phase = Phase::AwaitingSnapshot;
            }
            Kind::Trunc => {
                let zxid = packet.zxid;
                if injected.is(Bug::TailKept) {
                    learner.decided = last;
                    learner.last_received = zxid;
                    learner.phase = Phase::Receiving;
                    return Ok(());
                }
                if !history.truncate(zxid) {
                    self.truncate_and_reload(zxid, out);
                    return Ok(());
                }
                learner.last_received = history.last_logged();
                learner.decided = learner.last_received;
                learner.phase = Phase::Receiving;
                out.truncate(zxid);
            }
            other => {
                return Err(format!("the leader sent {other:?} instead of Diff, Trunc or Snap"));
            }
        }
        Ok(())
    }

    /// Truncates the log and loads all files again, because the tree contains transactions that
    /// must be discarded. This happens when the server has loaded uncommitted transactions from its
    /// files, which do not record what was committed. The server closes the connection to the
    /// leader and connects again when the files are loaded.
    fn truncate_and_reload(&mut self, zxid: Zxid, out: &mut Outbox) {
        tracing::warn!(
            %zxid,
            "discarding uncommitted transactions after this zxid: truncating the log and loading \
             the data again"
        );
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.is_reloading = true;
        }
        out.reload(zxid);
        let why = "this server must remove uncommitted transactions and load its data again";
        self.step_down(why, out);
    }

    /// Processes the snapshot that the leader has announced.
    pub(crate) fn learner_snapshot(&mut self, link: ConnId, bytes: &[u8], out: &mut Outbox) {
        let settings = self.replica.settings.clone();
        let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
        else {
            return out.close(link);
        };
        if learner.link != Some(link) || learner.phase != Phase::AwaitingSnapshot {
            return self.step_down("the leader has sent an unexpected snapshot", out);
        }
        let zxid = learner.last_received;
        let read = Snapshot::read_body(bytes).map_err(|damage| damage.to_string());
        match read.and_then(|snapshot| Replica::from_snapshot(settings, &snapshot, zxid)) {
            Ok(replica) => {
                learner.staged = Some(Box::new(replica));
                learner.phase = Phase::Receiving;
            }
            Err(why) => {
                self.step_down(&format!("cannot read the leader's snapshot: {why}"), out);
            }
        }
    }

    /// Processes the later packets of the synchronization: transactions, and the packets that end
    /// the synchronization.
    fn on_sync_packet(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let zxid = packet.zxid;
        match packet.kind {
            // Apache's leader first decides which transactions follow its snapshot, and then takes
            // the snapshot. So the snapshot can already contain some of them.
            Kind::Proposal
            | Kind::Inform
            | Kind::Commit
            | Kind::CommitAndActivate
            | Kind::InformAndActivate
                if self.is_in_snapshot(zxid) =>
            {
                Ok(())
            }
            Kind::Proposal => self.receive(packet),
            Kind::Inform => {
                self.receive(packet)?;
                self.on_commit(zxid)
            }
            Kind::Commit => self.on_commit(zxid),
            Kind::CommitAndActivate | Kind::InformAndActivate => {
                self.on_commit_and_activate(packet)
            }
            Kind::NewLeader => self.take_over(packet, out),
            Kind::UpToDate => self.serve(out),
            Kind::Ping => Ok(()),
            other => Err(format!(
                "the leader sent {other:?}, which is not allowed during the synchronization"
            )),
        }
    }

    /// Returns whether the snapshot that the leader has just sent contains this transaction.
    fn is_in_snapshot(&self, zxid: Zxid) -> bool {
        let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref() else {
            return false;
        };
        learner.staged.as_ref().is_some_and(|staged| zxid <= staged.last_processed)
    }

    /// Adds a transaction that has arrived. There must be no gap between it and the previous one. A
    /// leader with Apache ZooKeeper 3.9.3 may have lost the first transactions of an epoch
    /// (ZOOKEEPER-4925).
    pub(super) fn receive(&mut self, packet: &QuorumPacket<'_>) -> Result<(), String> {
        let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let (zxid, last) = (packet.zxid, learner.last_received);
        if !can_follow(zxid, last) {
            return Err(format!(
                "the leader sent transaction {zxid} directly after {last}: transactions are \
                 missing or repeated"
            ));
        }
        let data = packet.data.ok_or("the leader sent an empty transaction")?;
        let bytes = Bytes::copy_from_slice(data);
        learner.last_received = zxid;
        learner.pending.push_back(Entry { zxid, bytes });
        Ok(())
    }

    /// Processes a packet that says that a transaction is committed. Transactions are committed in
    /// their order.
    pub(super) fn on_commit(&mut self, zxid: Zxid) -> Result<(), String> {
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let decided = learner.decided;
        let pending = || first_after(&learner.pending, decided);
        let next = history.logged_after(decided).or_else(pending);
        if next != Some(zxid) {
            return Err(match next {
                Some(next) => {
                    format!("the leader committed {zxid}, but the next transaction is {next}")
                }
                None => format!("the leader committed transaction {zxid}, but did not send it"),
            });
        }
        learner.decided = zxid;
        Ok(())
    }

    /// Processes the `NewLeader` packet, which marks the end of the leader's history. The learner
    /// writes the history to the disk, then the epoch, and only then sends its acknowledgement
    /// (ZOOKEEPER-3911, 4643, 4646).
    fn take_over(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) -> Result<(), String> {
        let Some(QuorumPeer { role: Role::Learning(learner), injected, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        let injected = *injected;
        if learner.phase != Phase::Receiving {
            return Ok(());
        }
        learner.phase = Phase::SavingHistory;
        let epoch = learner.epoch;
        if injected.is(Bug::EpochBeforeHistory) {
            out.save_epoch(EpochKind::Current, epoch);
        }
        if let Some(staged) = learner.staged.take() {
            self.replica.adopt(*staged);
            let zxid = self.replica.last_processed;
            if let Some(peer) = self.peer.as_deref_mut() {
                peer.history.restart(zxid);
                peer.is_trusted = true;
            }
            // Transactions in the log after the snapshot belong to another history.
            out.truncate(zxid);
            if injected.is(Bug::SnapshotInMemory) {
                self.history_saved(epoch, out);
                return Ok(());
            }
            let bytes =
                if self.replica.settings.durable { self.replica.snapshot() } else { Vec::new() };
            out.save_snapshot(zxid, &bytes);
        }
        while let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
            && let Some(entry) = learner.pending.pop_front_if_decided(learner.decided)
        {
            self.log_next(entry, out)?;
        }
        self.on_leader_config(packet, out);
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        learner.acked = history.last_logged();
        if !injected.is(Bug::EpochBeforeHistory) {
            out.save_epoch(EpochKind::Current, epoch);
        }
        if injected.is(Bug::AckBeforeHistory) {
            self.history_saved(epoch, out);
        }
        Ok(())
    }

    /// Sends the acknowledgement when the disk contains the history and the epoch.
    pub(crate) fn history_saved(&mut self, current: u32, out: &mut Outbox) {
        let now = self.replica.now;
        let Some(QuorumPeer { role: Role::Learning(learner), settings, .. }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        if learner.phase == Phase::SavingHistory
            && current >= learner.epoch
            && let Some(link) = learner.link
        {
            learner.phase = Phase::Acknowledged;
            learner.give_up = now + settings.init_limit;
            let zxid = Zxid(i64::from(learner.epoch) << 32);
            out.packet(link, |out| put(Kind::Ack, zxid, None, out));
        }
    }

    /// Starts to serve clients. The leader has reported that a quorum follows it, so the received
    /// history is committed.
    fn serve(&mut self, out: &mut Outbox) -> Result<(), String> {
        let now = self.replica.now;
        let Some(QuorumPeer { role: Role::Learning(learner), .. }) = self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        if learner.phase != Phase::Acknowledged {
            return Err("the leader sent UpToDate before this server had all data".to_owned());
        }
        let Some(link) = learner.link else { return Ok(()) };
        if self.leaders_config_agreed(out) {
            self.step_down(
                "a new configuration changes the role of this server or of its leader",
                out,
            );
            return Ok(());
        }
        let Some(QuorumPeer { role: Role::Learning(learner), history, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        learner.phase = Phase::Serving;
        let decided = learner.decided;
        let (epoch, first_zxid) = (learner.epoch, Zxid(i64::from(learner.epoch) << 32));
        history.committed = history.last_logged();
        out.packet(link, |out| put(Kind::Ack, first_zxid, None, out));
        // All transactions that the leader applied while it wrote its snapshot are committed by
        // now.
        self.replica.end_fuzzy_range(decided);
        self.apply_ready(out);
        self.begin_epoch(epoch, first_zxid);
        self.replica.sessions.restart(now);
        // Proposals that are not committed yet are processed like all later ones.
        let Some(QuorumPeer { role: Role::Learning(learner), history, injected, .. }) =
            self.peer.as_deref_mut()
        else {
            return Ok(());
        };
        if injected.is(Bug::ProposalsForgotten) {
            learner.pending.clear();
            learner.decided = learner.decided.min(history.last_logged());
        }
        let decided = learner.decided;
        for entry in std::mem::take(&mut learner.pending) {
            self.log_next(entry, out)?;
        }
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.history.committed = peer.history.committed.max(decided);
        }
        self.apply_ready(out);
        self.activate(out);
        Ok(())
    }
}

/// Removes and returns the first transaction if it is committed.
trait PopDecided {
    fn pop_front_if_decided(&mut self, decided: Zxid) -> Option<Entry>;
}

impl PopDecided for std::collections::VecDeque<Entry> {
    fn pop_front_if_decided(&mut self, decided: Zxid) -> Option<Entry> {
        if self.front()?.zxid > decided {
            return None;
        }
        self.pop_front()
    }
}

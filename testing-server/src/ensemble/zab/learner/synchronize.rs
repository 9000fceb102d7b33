//! The synchronization phase of a learner. The learner receives the leader's history, writes it to
//! the disk, and then acknowledges it.

use bytes::Bytes;
use znode::__private::proto::Zxid;

use super::{LearnerRole, Phase};
use crate::core::Replica;
use crate::core::injected_bugs::Bug;
use crate::core::input::{ConnId, EpochKind};
use crate::core::log::snapshot::Snapshot;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::{PacketError, RoleChange};
use crate::ensemble::zab::history::{Entry, can_follow, first_after, first_zxid_of};
use crate::ensemble::zab::packet::{Kind, QuorumPacket, put};

impl LearnerRole<'_> {
    /// Processes the first packet of the synchronization. It determines whether this server keeps
    /// its history, truncates it, or replaces it with a snapshot.
    pub(super) fn on_sync_plan(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let last = self.peer.history.last_logged();
        self.learner.last_received = last;

        match packet.kind {
            Kind::Diff if !self.peer.is_trusted => {
                let why = "the leader sent only new transactions, but this server has no data";
                return Err(why.to_owned().into());
            }
            Kind::Diff => {
                self.learner.committed = last;
                self.learner.phase = Phase::Receiving;
            }
            Kind::Snap if packet.zxid.epoch() > self.learner.epoch => {
                let zxid = packet.zxid;
                let epoch = self.learner.epoch;
                return Err(PacketError::Violation(format!(
                    "the leader of epoch {epoch} sent a snapshot of a later epoch, up to {zxid}"
                )));
            }
            Kind::Snap => {
                self.learner.last_received = packet.zxid;
                self.learner.committed = packet.zxid;
                self.learner.phase = Phase::AwaitingSnapshot;
            }
            Kind::Trunc => self.on_trunc(packet.zxid, out)?,
            other => {
                let why = format!("the leader sent {other:?} instead of Diff, Trunc or Snap");
                return Err(why.into());
            }
        }
        Ok(())
    }

    /// Discards the transactions after `zxid`, which the leader does not have.
    fn on_trunc(&mut self, zxid: Zxid, out: &mut Outbox) -> Result<(), RoleChange> {
        if self.peer.injected.is(Bug::TailKept) {
            self.learner.committed = self.peer.history.last_logged();
            self.learner.last_received = zxid;
            self.learner.phase = Phase::Receiving;
            return Ok(());
        }

        // The history refuses if some of these transactions are already in the tree.
        if !self.peer.history.truncate(zxid) {
            return Err(self.truncate_and_reload(zxid, out));
        }
        out.truncate(zxid);

        self.learner.last_received = self.peer.history.last_logged();
        self.learner.committed = self.learner.last_received;
        self.learner.phase = Phase::Receiving;
        Ok(())
    }

    /// Truncates the log and loads all files again, because the tree contains transactions that
    /// must be discarded. This happens when the server has loaded uncommitted transactions from its
    /// files, which do not record what was committed. The server closes the connection to the
    /// leader and connects again when the files are loaded.
    fn truncate_and_reload(&mut self, zxid: Zxid, out: &mut Outbox) -> RoleChange {
        tracing::warn!(
            %zxid,
            "discarding uncommitted transactions after this zxid: truncating the log and loading \
             the data again"
        );
        self.peer.is_reloading = true;
        out.reload(zxid);
        let why = "this server must remove uncommitted transactions and load its data again";
        RoleChange::step_down(why)
    }

    /// Processes the snapshot that the leader has announced.
    pub(crate) fn on_snapshot(&mut self, link: ConnId, bytes: &[u8]) -> Result<(), RoleChange> {
        if self.learner.link != Some(link) || self.learner.phase != Phase::AwaitingSnapshot {
            return Err(RoleChange::step_down("the leader has sent an unexpected snapshot"));
        }

        let settings = self.replica.settings.clone();
        let zxid = self.learner.last_received;
        let unreadable = |why: String| {
            RoleChange::step_down(format!("cannot read the leader's snapshot: {why}"))
        };
        let snapshot =
            Snapshot::read_body(bytes).map_err(|damage| unreadable(damage.to_string()))?;
        let staged = Replica::from_snapshot(settings, &snapshot, zxid).map_err(unreadable)?;

        // This server keeps its own data until the leader's history is complete.
        self.learner.staged = Some(Box::new(staged));
        self.learner.phase = Phase::Receiving;
        Ok(())
    }

    /// Processes the later packets of the synchronization: transactions, and the packets that end
    /// the synchronization.
    pub(super) fn on_sync_packet(
        &mut self,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), PacketError> {
        let zxid = packet.zxid;
        match packet.kind {
            // Apache's leader first decides which transactions follow its snapshot, and then takes
            // the snapshot. So the snapshot can already contain some of them.
            Kind::Proposal
            | Kind::Inform
            | Kind::Commit
            | Kind::CommitAndActivate
            | Kind::InformAndActivate
                if self.is_in_snapshot(zxid) => {}
            Kind::Proposal => self.receive(packet)?,
            Kind::Inform => {
                self.receive(packet)?;
                self.on_commit(zxid)?;
            }
            Kind::Commit => self.on_commit(zxid)?,
            Kind::CommitAndActivate | Kind::InformAndActivate => {
                self.on_commit_and_activate(packet)?;
            }
            Kind::NewLeader => self.on_new_leader(packet, out)?,
            Kind::UpToDate => self.on_up_to_date(out)?,
            // A learner replies to pings only while it serves clients.
            Kind::Ping => {}
            other => {
                return Err(PacketError::Violation(format!(
                    "the leader sent {other:?}, which is not allowed during the synchronization"
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the snapshot that the leader has just sent contains this transaction.
    fn is_in_snapshot(&self, zxid: Zxid) -> bool {
        self.learner.staged.as_ref().is_some_and(|staged| zxid <= staged.last_processed)
    }

    /// Adds a transaction that has arrived. There must be no gap between it and the previous one. A
    /// leader with Apache ZooKeeper 3.9.3 may have lost the first transactions of an epoch
    /// (ZOOKEEPER-4925).
    pub(super) fn receive(&mut self, packet: &QuorumPacket<'_>) -> Result<(), String> {
        let zxid = packet.zxid;
        let last = self.learner.last_received;
        if !can_follow(zxid, last) {
            return Err(format!(
                "the leader sent transaction {zxid} directly after {last}: transactions are \
                 missing or repeated"
            ));
        }

        let data = packet.data.ok_or("the leader sent an empty transaction")?;
        let bytes = Bytes::copy_from_slice(data);
        self.learner.last_received = zxid;
        self.learner.pending.push_back(Entry { zxid, bytes });
        Ok(())
    }

    /// Processes a packet that says that a transaction is committed. Transactions are committed in
    /// their order.
    pub(super) fn on_commit(&mut self, zxid: Zxid) -> Result<(), String> {
        let committed = self.learner.committed;
        // During the synchronization, the next transaction may not be in the log yet.
        let first_pending = || first_after(&self.learner.pending, committed);
        let next = self.peer.history.logged_after(committed).or_else(first_pending);

        match next {
            Some(next) if next == zxid => {
                self.learner.committed = zxid;
                Ok(())
            }
            Some(next) => {
                Err(format!("the leader committed {zxid}, but the next transaction is {next}"))
            }
            None => Err(format!("the leader committed transaction {zxid}, but did not send it")),
        }
    }

    /// Processes the `NewLeader` packet, which marks the end of the leader's history. The learner
    /// writes the history to the disk, then the epoch, and only then sends its acknowledgement
    /// (ZOOKEEPER-3911, 4643, 4646).
    fn on_new_leader(&mut self, packet: &QuorumPacket<'_>, out: &mut Outbox) -> Result<(), String> {
        // The packet is repeated, and the history is already being written.
        if self.learner.phase != Phase::Receiving {
            return Ok(());
        }
        self.learner.phase = Phase::SavingHistory;
        let epoch = self.learner.epoch;
        if self.peer.injected.is(Bug::EpochBeforeHistory) {
            out.save_epoch(EpochKind::Current, epoch);
        }

        if let Some(staged) = self.learner.staged.take() {
            self.replica.adopt(*staged);
            let zxid = self.replica.last_processed;
            self.peer.history.restart(zxid);
            self.peer.is_trusted = true;
            // Transactions in the log after the snapshot belong to another history.
            out.truncate(zxid);

            if self.peer.injected.is(Bug::SnapshotInMemory) {
                self.on_current_epoch_saved(epoch, out);
                return Ok(());
            }
            let bytes =
                if self.replica.settings.durable { self.replica.snapshot() } else { Vec::new() };
            out.save_snapshot(zxid, &bytes);
        }

        // Uncommitted proposals stay pending until this server serves clients.
        while self.learner.pending.front().is_some_and(|first| first.zxid <= self.learner.committed)
            && let Some(entry) = self.learner.pending.pop_front()
        {
            self.log_next(entry, out)?;
        }
        self.on_leader_config(packet, out);
        self.learner.acked = self.peer.history.last_logged();

        // The disk writes in order, so `on_current_epoch_saved` can acknowledge all of this.
        if !self.peer.injected.is(Bug::EpochBeforeHistory) {
            out.save_epoch(EpochKind::Current, epoch);
        }
        if self.peer.injected.is(Bug::AckBeforeHistory) {
            self.on_current_epoch_saved(epoch, out);
        }
        Ok(())
    }

    /// Sends the acknowledgement when the disk contains the history and the epoch.
    pub(super) fn on_current_epoch_saved(&mut self, current: u32, out: &mut Outbox) {
        if self.learner.phase == Phase::SavingHistory
            && current >= self.learner.epoch
            && let Some(link) = self.learner.link
        {
            self.learner.phase = Phase::Acknowledged;
            self.learner.give_up_at = self.replica.now + self.peer.settings.init_limit;
            let zxid = first_zxid_of(self.learner.epoch);
            out.packet(link, |out| put(Kind::Ack, zxid, None, out));
        }
    }

    /// Starts to serve clients. The leader has reported that a quorum follows it, so the received
    /// history is committed.
    fn on_up_to_date(&mut self, out: &mut Outbox) -> Result<(), PacketError> {
        if self.learner.phase != Phase::Acknowledged {
            let why = "the leader sent UpToDate before this server had all data";
            return Err(why.to_owned().into());
        }
        let Some(link) = self.learner.link else { return Ok(()) };

        if self.commit_leaders_config(out) {
            let why = "a new configuration changes the role of this server or of its leader";
            return Err(RoleChange::step_down(why).into());
        }

        self.learner.phase = Phase::Serving;
        self.peer.history.committed = self.peer.history.last_logged();
        let epoch = self.learner.epoch;
        let first_zxid = first_zxid_of(epoch);
        // Apache's learners send this second acknowledgement, too.
        out.packet(link, |out| put(Kind::Ack, first_zxid, None, out));

        // All transactions that the leader applied while it wrote its snapshot are committed by
        // now.
        self.replica.end_fuzzy_range(self.learner.committed);
        self.apply_ready(out);
        self.peer.begin_epoch(self.replica, epoch, first_zxid);
        self.replica.sessions.restart(self.replica.now);

        if self.peer.injected.is(Bug::ProposalsForgotten) {
            self.learner.pending.clear();
            self.learner.committed = self.learner.committed.min(self.peer.history.last_logged());
        }
        // Proposals that are not committed yet are processed like all later ones.
        for entry in std::mem::take(&mut self.learner.pending) {
            self.log_next(entry, out)?;
        }
        Ok(self.apply_committed(out)?)
    }
}

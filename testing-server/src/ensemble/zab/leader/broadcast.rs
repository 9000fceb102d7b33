//! The broadcast phase of the leader: it proposes transactions, counts acknowledgements and
//! commits.

use std::ops::Range;

use bytes::Bytes;
use znode::__private::proto::Zxid;

use super::reconfig::designated_leader;
use super::{Leader, LeaderRole, LearnerHandler, Phase, Stage};
use crate::core::Replica;
use crate::core::injected_bugs::{Bug, InjectedBug};
use crate::core::input::ConnId;
use crate::core::outbox::Outbox;
use crate::core::pipeline::sequence::EpochExhausted;
use crate::core::pipeline::txn::{Change, Prepared};
use crate::ensemble::peer::PeerState;
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::ensemble::zab::history::{Entry, History};
use crate::ensemble::zab::packet::{Kind, QuorumPacket, put};
use crate::ensemble::zab::stream::PacketLimits;

/// The counter of the last zxid that a leader assigns in one epoch. With a higher counter, the next
/// zxid could belong to the next epoch (ZOOKEEPER-1277).
pub(crate) const COUNTER_MAX: u32 = 0xffff_fffe;

/// A leader in the broadcast phase. Only such a leader assigns zxids and proposes transactions.
pub(crate) struct Proposer<'a> {
    pub(super) leader: &'a mut Leader,
    pub(super) peer: &'a mut PeerState,
}

impl<'a> Proposer<'a> {
    /// Returns `None` if the leader has not reached the broadcast phase yet.
    pub(crate) fn new(leader: &'a mut Leader, peer: &'a mut PeerState) -> Option<Self> {
        (leader.phase == Phase::Broadcast).then_some(Self { leader, peer })
    }

    /// Returns `false` while the leader hands over to another one.
    pub(crate) fn is_ordering_writes(&self) -> bool {
        self.leader.is_ordering_writes()
    }

    /// Returns the length in bytes of the longest transaction that learners accept.
    pub(crate) fn entry_len_max(frame_len_max: usize) -> usize {
        PacketLimits::new(frame_len_max).entry_len_max()
    }

    /// Writes a transaction to the log, and proposes it to all followers. `record` is its log
    /// record in `out`. [`LeaderRole::commit_acked`] continues when the disk or a follower reports
    /// that it has the transaction.
    pub(crate) fn propose(
        &mut self,
        replica: &mut Replica,
        prepared: Prepared,
        record: Range<usize>,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        let zxid = prepared.txn.zxid;
        let bytes = Bytes::copy_from_slice(out.bytes(&record));

        // From its proposal on, a reconfiguration needs a quorum of the new voters, too.
        if let Change::Reconfig { config, .. } = &prepared.txn.change {
            self.peer.record_proposed_config((**config).clone(), &replica.settings, out);
        }

        out.append(zxid, record);
        self.leader.sizes.note(bytes.len());
        replica.stats.proposals += 1;
        replica.prepared.push_back(prepared);

        let packet = out.encode_packet(|out| put(Kind::Proposal, zxid, Some(&bytes), out));
        for (link, learner) in self.leader.forwarding_learners() {
            let is_skipped_by_bug =
                self.peer.injected.is(Bug::NotForwarded) && learner.stage != Stage::Serving;
            // An observer gets the transaction only when it is committed.
            if !learner.is_observer && !is_skipped_by_bug {
                out.send_bytes(link, packet.clone());
            }
        }

        if let Err(why) = self.peer.history.push(Entry { zxid, bytes }) {
            out.halt(format!(
                "internal error of this leader: {why}; restart this server, and report this bug"
            ));
            return Ok(());
        }

        if zxid.counter() >= COUNTER_MAX { Err(EpochExhausted) } else { Ok(()) }
    }
}

impl LeaderRole<'_> {
    /// Processes an acknowledgement from a learner. It means that the learner's disk contains this
    /// transaction and all earlier ones.
    pub(super) fn on_ack(
        &mut self,
        link: ConnId,
        packet: &QuorumPacket<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let zxid = packet.zxid;
        // Every learner sends one more acknowledgement of its new leader when it starts to serve
        // clients.
        if zxid.counter() == 0 {
            return Ok(());
        }
        if zxid > self.peer.history.last_logged() {
            return Err(format!(
                "the learner acknowledged transaction {zxid}, but this leader has not sent it"
            ));
        }

        let Some(learner) = self.leader.learners.get_mut(&link) else { return Ok(()) };
        if learner.is_observer {
            let why = "an observer acknowledged a transaction; only voters may do this";
            return Err(why.to_owned());
        }

        if zxid > learner.acked {
            learner.acked = zxid;
            self.commit_acked(out);
        }
        Ok(())
    }

    /// Commits all transactions that a quorum of servers has on disk, and applies them.
    pub(super) fn commit_acked(&mut self, out: &mut Outbox) {
        if self.leader.phase != Phase::Broadcast {
            return;
        }

        let PeerState { me, quorums, history, injected, .. } = self.peer;
        // After a handover, the next leader commits the remaining transactions.
        if let Some(acked) = self.leader.newly_acked_by_quorum(*me, quorums, history, *injected)
            && self.leader.successor.is_none()
        {
            match quorums.proposed.clone() {
                Some(config) if config.version <= acked => {
                    self.commit_with_reconfig(acked, config, out);
                    // The new configuration may need fewer acknowledgements for the later
                    // transactions.
                    return self.commit_acked(out);
                }
                _ => self.commit_up_to(acked, None, out),
            }
        }

        // Transactions that were committed earlier may have only now reached the leader's own disk.
        self.apply_ready(out);
        self.reply_to_syncs(out);
    }

    /// Commits the transactions up to `acked`, among which is the reconfiguration to `config`.
    fn commit_with_reconfig(&mut self, acked: Zxid, config: QuorumConfig, out: &mut Outbox) {
        let me = self.peer.me;
        let acked_by = |sid| self.leader.acked_by(me, &self.peer.history, sid);
        let designated = designated_leader(me, &self.peer.quorums, &config, acked_by);

        // If another server leads after the reconfiguration, it must commit the later transactions.
        let last = if designated == me { acked } else { config.version };
        self.commit_up_to(last, Some((config.version, designated)), out);
        self.activate_config(designated, config, out);
    }

    /// Commits the transactions up to `last`, and tells the learners of each. If one of them is a
    /// reconfiguration, `activation` is its zxid and the leader after it.
    fn commit_up_to(&mut self, last: Zxid, activation: Option<(Zxid, Sid)>, out: &mut Outbox) {
        let history = &mut self.peer.history;
        let previous = std::mem::replace(&mut history.committed, last);

        let uncommitted = history.tail().filter(|entry| entry.zxid > previous);
        for entry in uncommitted.take_while(|entry| entry.zxid <= last) {
            match activation {
                Some((zxid, designated)) if zxid == entry.zxid => {
                    self.leader.announce_activation(designated, entry, out);
                }
                _ => {
                    self.replica.stats.commits += 1;
                    self.leader.announce_commit(entry, out);
                }
            }
        }
    }

    /// Applies all transactions that are committed and that this server has on its disk.
    pub(super) fn apply_ready(&mut self, out: &mut Outbox) {
        while let Some(entry) = self.peer.history.take_ready() {
            // The leader need not decode the transactions that it has prepared itself.
            if self.replica.prepared.front().is_some_and(|first| first.txn.zxid == entry.zxid) {
                self.replica.apply_prepared(self.peer.injected, out);
            } else {
                self.replica.apply_logged(entry.zxid, &entry.bytes, self.peer.injected, out);
            }
        }
    }
}

impl Leader {
    /// Returns the last transaction that a server has on its disk together with all earlier ones.
    fn acked_by(&self, me: Sid, history: &History, sid: Sid) -> Zxid {
        // The leader acknowledges a transaction by writing it to its own disk.
        let own_ack = (sid == me).then_some(history.persisted);
        let learners = self.learners.values().filter(|learner| learner.sid == sid);
        let learner_acks = learners.filter_map(LearnerHandler::counted_ack);
        learner_acks.chain(own_ack).max().unwrap_or(Zxid(i64::MIN))
    }

    /// Returns the last transaction that a quorum of servers has on disk, if it is not committed
    /// yet.
    fn newly_acked_by_quorum(
        &self,
        me: Sid,
        quorums: &Quorums,
        history: &History,
        injected: InjectedBug,
    ) -> Option<Zxid> {
        // An acknowledgement covers all earlier transactions, so the result is the last one of some
        // server.
        let mut candidates: Vec<Zxid> =
            self.learners.values().filter_map(LearnerHandler::counted_ack).collect();
        candidates.push(history.persisted);
        candidates.retain(|zxid| *zxid > history.committed);
        candidates.sort_unstable();

        candidates.into_iter().rev().find(|zxid| {
            let agrees = |sid| self.acked_by(me, history, sid) >= *zxid;
            injected.is(Bug::NoQuorum)
                || (injected.is(Bug::OldVotersAlone) && quorums.committed.is_quorum(agrees))
                || (injected.is(Bug::NewVotersAlone) && quorums.last_seen().is_quorum(agrees))
                || quorums.is_quorum(agrees)
        })
    }

    /// Notifies all learners that a transaction is committed.
    fn announce_commit(&self, entry: &Entry, out: &mut Outbox) {
        let zxid = entry.zxid;
        let commit = out.encode_packet(|out| put(Kind::Commit, zxid, None, out));
        // An observer has not seen the proposal, so it gets the whole transaction. That packet is
        // encoded only if there is an observer.
        let mut inform = None;

        for (link, learner) in self.forwarding_learners() {
            let packet = if learner.is_observer {
                let bytes = Some(&entry.bytes[..]);
                inform.get_or_insert_with(|| {
                    out.encode_packet(|out| put(Kind::Inform, zxid, bytes, out))
                })
            } else {
                &commit
            };
            out.send_bytes(link, packet.clone());
        }
    }
}

impl LearnerHandler {
    /// Returns whether the learner currently receives all proposals and commits.
    pub(super) fn is_forwarded_to(&self) -> bool {
        matches!(self.stage, Stage::Synchronizing(_) | Stage::Synchronized | Stage::Serving)
    }

    /// Returns whether the learner has acknowledged the leader's history.
    pub(super) fn is_synchronized(&self) -> bool {
        matches!(self.stage, Stage::Synchronized | Stage::Serving)
    }

    /// Returns the last transaction that the learner has acknowledged. Returns `None` if its
    /// acknowledgements do not count, because it is an observer or is not synchronized yet.
    fn counted_ack(&self) -> Option<Zxid> {
        (self.is_synchronized() && !self.is_observer).then_some(self.acked)
    }
}

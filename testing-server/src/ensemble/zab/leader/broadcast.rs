//! The broadcast phase of the leader: it proposes transactions, counts acknowledgements and
//! commits.

use std::ops::Range;

use bytes::Bytes;
use znode::proto::Zxid;

use super::reconfig::designated;
use super::{Leader, LeaderRole, LearnerHandler, Phase, Stage};
use crate::core::Replica;
use crate::core::injected_bugs::{Bug, InjectedBug};
use crate::core::input::ConnId;
use crate::core::outbox::Outbox;
use crate::core::pipeline::sequence::EpochExhausted;
use crate::core::pipeline::txn::{Change, Prepared};
use crate::ensemble::peer::PeerState;
use crate::ensemble::quorum::{Quorums, Sid};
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

    /// Writes a transaction to the log, and proposes it to all learners. `record` is its log record
    /// in `out`. When the transaction is committed, it is applied and the client gets its reply.
    pub(crate) fn propose(
        &mut self,
        replica: &mut Replica,
        prepared: Prepared,
        record: Range<usize>,
        out: &mut Outbox,
    ) -> Result<(), EpochExhausted> {
        let zxid = prepared.txn.zxid;
        let bytes = Bytes::copy_from_slice(out.bytes(&record));
        if let Change::Reconfig { config, .. } = &prepared.txn.change {
            self.peer.record_proposed_config((**config).clone(), &replica.settings, out);
        }
        out.append(zxid, record);
        self.leader.sizes.note(bytes.len());
        replica.stats.proposals += 1;
        replica.prepared.push_back(prepared);
        let packet = out.encode_packet(|out| put(Kind::Proposal, zxid, Some(&bytes), out));
        for (link, learner) in self.leader.forwarding_learners() {
            let forgets =
                self.peer.injected.is(Bug::NotForwarded) && learner.stage != Stage::Serving;
            if !learner.is_observer && !forgets {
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
            self.count_acks(out);
        }
        Ok(())
    }

    /// Commits all transactions that a quorum of servers has on disk.
    pub(super) fn count_acks(&mut self, out: &mut Outbox) {
        if self.leader.phase != Phase::Broadcast {
            return;
        }
        let PeerState { me, quorums, history, injected, .. } = self.peer;
        let before = history.committed;
        let committed = self.leader.newly_committed(*me, quorums, history, *injected);
        if let Some(committed) = committed.filter(|_| self.leader.successor.is_none()) {
            let next = quorums.proposed.clone().filter(|next| next.version <= committed);
            let acked_by = |sid| self.leader.acked_by(*me, history, sid);
            let next = next.map(|next| (designated(*me, quorums, &next, acked_by), next));
            // The next leader must commit the later transactions.
            let committed = match &next {
                Some((leader, next)) if leader != me => next.version,
                _ => committed,
            };
            history.committed = committed;
            let fresh = history.tail().filter(|entry| entry.zxid > before);
            for entry in fresh.take_while(|entry| entry.zxid <= committed) {
                match &next {
                    Some((designated, next)) if next.version == entry.zxid => {
                        self.leader.announce_activation(*designated, entry, out);
                    }
                    _ => {
                        self.replica.stats.commits += 1;
                        self.leader.announce_commit(entry, out);
                    }
                }
            }
            if let Some((designated, config)) = next {
                self.reconfigured(designated, config, out);
                // The new configuration may need fewer acknowledgements for the later transactions.
                return self.count_acks(out);
            }
        }
        // Transactions that were committed earlier may have only now reached the leader's own disk.
        self.apply_ready(out);
        self.answer_syncs(out);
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
        let mine = (sid == me).then_some(history.persisted);
        let learners = self.learners.values().filter(|learner| learner.sid == sid);
        let others = learners.filter_map(LearnerHandler::counted_ack);
        others.chain(mine).max().unwrap_or(Zxid(i64::MIN))
    }

    /// Returns the last transaction that a quorum of servers has on disk, if it is not committed
    /// yet.
    fn newly_committed(
        &self,
        me: Sid,
        quorums: &Quorums,
        history: &History,
        injected: InjectedBug,
    ) -> Option<Zxid> {
        let mut acked: Vec<Zxid> =
            self.learners.values().filter_map(LearnerHandler::counted_ack).collect();
        acked.push(history.persisted);
        acked.retain(|zxid| *zxid > history.committed);
        acked.sort_unstable();
        acked.into_iter().rev().find(|zxid| {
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

    /// Returns the last transaction that the learner has acknowledged. Returns `None` if its
    /// acknowledgements do not count, because it is an observer or is not synchronized yet.
    fn counted_ack(&self) -> Option<Zxid> {
        let counts = matches!(self.stage, Stage::Synchronized | Stage::Serving);
        (counts && !self.is_observer).then_some(self.acked)
    }
}

//! The leader's side of the protocol. The leader finds an epoch that is new to a quorum, brings all
//! learners to its own history, and then determines the order of all writes.
//!
//! | module | content |
//! |---|---|
//! | [`events`] | receives connections, packets and results of the disk |
//! | [`discover`] | finds an epoch that a quorum promises; checks that no learner has newer data |
//! | [`synchronize`] | sends missing transactions to learners, and counts acknowledgements |
//! | [`broadcast`] | proposes, counts acknowledgements and commits |
//! | [`lease`] | sends pings, and confirms that the leader still leads |
//! | [`reconfig`] | activates a new configuration, and determines its leader |
//! | [`requests`] | processes the requests that learners forward for their clients |
//!
//! Acknowledgements are stored with the learner's connection, and are discarded when the connection
//! breaks. This is necessary because a server that reconnects may have lost acknowledged data.

pub(crate) mod broadcast;
mod discover;
mod events;
mod lease;
mod reconfig;
mod requests;
mod synchronize;

pub(crate) use broadcast::Proposer;
pub(crate) use discover::{EPOCH_MAX, put_promise};

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use znode::__private::proto::{SessionId, Zxid};
use znode::Moment;

use crate::core::Replica;
use crate::core::input::ConnId;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::PeerState;
use crate::ensemble::peer::status::ProposalSizes;
use crate::ensemble::quorum::{Quorums, Sid};
use crate::ensemble::zab::history::first_zxid_of;
use crate::ensemble::zab::packet::{Kind, put};

/// The phase in which a leader is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The leader waits until a quorum has reported the last epochs that it has promised.
    Discovery,
    /// The leader writes its own promise of the new epoch to the disk.
    SavingAccepted,
    /// The leader waits until a quorum has promised the new epoch.
    Promises,
    /// The leader writes the new epoch to the disk.
    SavingCurrent,
    /// The leader waits until a quorum has the leader's history.
    Synchronization,
    /// The leader serves clients and orders all writes.
    Broadcast,
}

/// A leader, together with the other parts of the server that its work needs.
pub(crate) struct LeaderRole<'a> {
    leader: &'a mut Leader,
    peer: &'a mut PeerState,
    replica: &'a mut Replica,
}

impl<'a> LeaderRole<'a> {
    pub(crate) fn new(
        leader: &'a mut Leader,
        peer: &'a mut PeerState,
        replica: &'a mut Replica,
    ) -> Self {
        Self { leader, peer, replica }
    }
}

/// The state of a leader.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) phase: Phase,
    /// The epoch of this leader. Until the discovery phase ends, this is one more than the highest
    /// epoch that a server has reported.
    pub(crate) epoch: u32,
    /// The time at which the leader began to serve clients; `None` before that.
    pub(crate) serves_since: Option<Moment>,
    /// The time at which the leader gives up if it does not serve clients by then.
    give_up_at: Moment,
    /// The time of the next ping to the learners. Before the leader serves clients, this is the
    /// time of the next check whether enough servers can still follow it.
    next_ping: Moment,
    learners: BTreeMap<ConnId, LearnerHandler>,
    /// The servers that have promised this epoch to this leader. A server promises an epoch only
    /// once. If it has promised the epoch to another leader, that leader may use the same epoch, so
    /// the server must not be counted here.
    promised: BTreeSet<Sid>,
    /// The number of ping rounds so far.
    ping_round: u64,
    /// The round whose replies are needed as proof that this server still leads; `None` if no
    /// `sync` needs a proof.
    awaited_round: Option<u64>,
    /// The sizes of the transactions that this leader has proposed.
    pub(crate) sizes: ProposalSizes,
    /// The next leader, if a reconfiguration has determined one. After that reconfiguration, this
    /// leader commits no more transactions.
    successor: Option<Sid>,
    /// The waiting `sync` requests, in order of arrival.
    syncs: VecDeque<PendingSync>,
    /// Learners that have asked whether a closing session still exists. They get the reply when
    /// the last transaction of the session is prepared.
    revalidations: Vec<(ConnId, SessionId)>,
}

/// A waiting `sync` request.
#[derive(Debug)]
struct PendingSync {
    /// Who has sent the request: a learner or a client of this server.
    from: SyncFrom,
    /// The last transaction that was proposed before the request. The leader replies after it is
    /// committed.
    after: Zxid,
    /// The ping round to which a quorum must have replied before the leader does.
    ping_round: u64,
}

/// Who has sent a `sync` request: a learner or a client of this server.
#[derive(Debug, Clone, Copy)]
enum SyncFrom {
    Learner(ConnId),
    Client(ConnId),
}

/// How far a learner is in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The learner has connected.
    Connected,
    /// The learner has sent its first packet.
    Informed,
    /// The leader has sent the new epoch to the learner.
    EpochSent,
    /// The learner has promised the epoch. Contains the last transaction in the learner's log.
    Promised(Zxid),
    /// The learner receives the transactions that it lacks, up to this one.
    Synchronizing(Zxid),
    /// The learner has acknowledged the complete history.
    Synchronized,
    /// The learner serves clients.
    Serving,
}

impl Stage {
    /// Returns a description of what the learner is doing, for log lines.
    fn activity(self) -> &'static str {
        match self {
            Self::Connected => "connecting",
            Self::Informed => "waiting for the new epoch",
            Self::EpochSent => "accepting the new epoch",
            Self::Promised(_) => "waiting for missing transactions",
            Self::Synchronizing(_) => "receiving missing transactions",
            Self::Synchronized => "synchronized",
            Self::Serving => "serving clients",
        }
    }
}

/// The leader's state for one learner. It exists as long as the learner's connection is open.
#[derive(Debug)]
struct LearnerHandler {
    sid: Sid,
    is_observer: bool,
    stage: Stage,
    /// The last transaction that the learner has acknowledged. Up to there, its log is the same as
    /// the leader's.
    acked: Zxid,
    /// The time at which the learner's last message arrived.
    last_received: Moment,
    /// The ping rounds to which the learner has not replied yet.
    pings_in_flight: VecDeque<u64>,
    /// The last ping round to which the learner has replied.
    last_ping_acked: u64,
}

impl Leader {
    fn new(epoch: u32, next_check: Moment, give_up_at: Moment) -> Self {
        Self {
            phase: Phase::Discovery,
            epoch,
            serves_since: None,
            give_up_at,
            next_ping: next_check,
            learners: BTreeMap::new(),
            promised: BTreeSet::new(),
            ping_round: 0,
            awaited_round: None,
            sizes: ProposalSizes::NONE,
            successor: None,
            syncs: VecDeque::new(),
            revalidations: Vec::new(),
        }
    }

    /// Returns whether the leader currently orders writes. This is the case while it serves
    /// clients, until it hands over to another leader.
    pub(crate) fn is_ordering_writes(&self) -> bool {
        self.phase == Phase::Broadcast && self.successor.is_none()
    }

    /// Returns the first zxid of this leader's epoch.
    pub(crate) fn first_zxid(&self) -> Zxid {
        first_zxid_of(self.epoch)
    }

    /// Returns the time at which the leader must send pings, or must check whether to give up.
    pub(crate) fn next_deadline(&self) -> Moment {
        match self.phase {
            Phase::Broadcast => self.next_ping,
            _ => self.next_ping.min(self.give_up_at),
        }
    }

    /// Returns whether the leader and the learners for which `counts` returns `true` form a quorum.
    fn is_quorum(
        &self,
        me: Sid,
        quorums: &Quorums,
        counts: impl Fn(&LearnerHandler) -> bool,
    ) -> bool {
        let has_follower = |sid| {
            let mut learners = self.learners.values();
            learners.any(|learner| learner.sid == sid && !learner.is_observer && counts(learner))
        };
        quorums.is_quorum(|sid| sid == me || has_follower(sid))
    }

    /// Counts the synchronized learners for which `is_alive` returns `true` as just heard from.
    pub(crate) fn restart_sync_limit(&mut self, now: Moment, is_alive: impl Fn(Sid) -> bool) {
        for learner in self.learners.values_mut() {
            if learner.is_synchronized() && is_alive(learner.sid) {
                learner.last_received = now;
            }
        }
    }

    /// Returns the connections of all learners.
    pub(crate) fn learners(&self) -> impl Iterator<Item = ConnId> {
        self.learners.keys().copied()
    }

    /// Returns the number of waiting `sync` requests.
    pub(crate) fn pending_syncs(&self) -> usize {
        self.syncs.len()
    }

    /// Returns the learners that currently receive all proposals and commits, with their
    /// connections.
    fn forwarding_learners(&self) -> impl Iterator<Item = (ConnId, &LearnerHandler)> {
        let learners = self.learners.iter().map(|(link, learner)| (*link, learner));
        learners.filter(|(_, learner)| learner.is_forwarded_to())
    }

    /// Returns the servers that follow this leader and serve clients, and whether each is an
    /// observer.
    pub(crate) fn serving(&self) -> impl Iterator<Item = (Sid, bool)> {
        let serving = self.learners.values().filter(|learner| learner.stage == Stage::Serving);
        serving.map(|learner| (learner.sid, learner.is_observer))
    }
}

/// Sends a packet without data to a learner.
fn send(link: ConnId, kind: Kind, zxid: Zxid, out: &mut Outbox) {
    out.packet(link, |out| put(kind, zxid, None, out));
}

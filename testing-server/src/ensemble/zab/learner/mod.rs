//! The learner's side of the protocol, for followers and observers. A learner promises an epoch and
//! receives the leader's history. Then it logs, acknowledges and applies the leader's transactions.
//!
//! | module | content |
//! |---|---|
//! | [`events`] | receives packets, timers and results of the disk, and gives up the leader |
//! | [`discover`] | connects to the leader and promises its epoch |
//! | [`synchronize`] | receives missing transactions and writes them to the disk |
//! | [`broadcast`] | logs, acknowledges and applies transactions |
//! | [`reconfig`] | processes new configurations from the leader |
//! | [`requests`] | forwards requests of clients to the leader |

mod broadcast;
mod discover;
mod events;
mod reconfig;
mod requests;
mod synchronize;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use znode::__private::proto::{SessionId, Zxid};
use znode::Moment;

use crate::core::Replica;
use crate::core::input::ConnId;
use crate::ensemble::peer::PeerState;
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::ensemble::zab::history::Entry;

/// The phase in which a learner is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The learner connects to its leader.
    Dialing,
    /// The learner has sent its first packet, and waits for the new epoch.
    Informed,
    /// The learner writes its promise of the new epoch to the disk.
    SavingAccepted,
    /// The learner has sent its promise, and waits for the transactions that it lacks.
    Promised,
    /// The learner waits for the snapshot that the leader has announced.
    AwaitingSnapshot,
    /// The learner receives the transactions that it lacks.
    Receiving,
    /// The learner has received the complete history, and writes it to the disk.
    SavingHistory,
    /// The learner has acknowledged the leader's history, and waits until the leader serves
    /// clients.
    Acknowledged,
    /// The learner serves clients.
    Serving,
}

impl Phase {
    /// Returns a description of what the learner does in this phase, for log lines. It names this
    /// server, because these lines are about the leader.
    fn activity(self) -> &'static str {
        match self {
            Self::Dialing => "this server connects to the leader",
            Self::Informed => "this server waits for the new epoch",
            Self::SavingAccepted => "this server writes the new epoch to its disk",
            Self::Promised => "this server waits for missing transactions",
            Self::AwaitingSnapshot => "this server waits for a snapshot",
            Self::Receiving => "this server receives missing transactions",
            Self::SavingHistory => "this server writes the received transactions to its disk",
            Self::Acknowledged => "this server waits until the leader serves clients",
            Self::Serving => "this server serves clients",
        }
    }
}

/// A follower or an observer, together with the other parts of the server that its work needs.
pub(crate) struct LearnerRole<'a> {
    learner: &'a mut Learner,
    peer: &'a mut PeerState,
    replica: &'a mut Replica,
}

impl<'a> LearnerRole<'a> {
    pub(crate) fn new(
        learner: &'a mut Learner,
        peer: &'a mut PeerState,
        replica: &'a mut Replica,
    ) -> Self {
        Self { learner, peer, replica }
    }
}

/// The state of a follower or an observer.
#[derive(Debug)]
pub(crate) struct Learner {
    pub(crate) phase: Phase,
    pub(crate) is_observer: bool,
    pub(crate) leader: Sid,
    link: Option<ConnId>,
    /// The epoch that the leader has asked this learner to promise.
    epoch: u32,
    /// The time at which the learner gives up its leader, unless another message arrives first.
    give_up_at: Moment,
    /// The time of the next attempt to connect to the leader.
    redial_at: Moment,
    /// The number of such attempts so far.
    dials: u32,
    /// The transactions that have arrived and are not in the history yet.
    pending: VecDeque<Entry>,
    /// The zxid of the last transaction that has arrived.
    last_received: Zxid,
    /// The last transaction that is committed, as far as the leader has reported.
    committed: Zxid,
    /// The configuration that the leader has sent with its history, until it is committed.
    config: Option<QuorumConfig>,
    /// A committed reconfiguration that this server has not applied yet, and the leader after it.
    activation: Option<Activation>,
    /// The data of a received snapshot, until it replaces the data of this server.
    staged: Option<Box<Replica>>,
    /// The last transaction that the learner has acknowledged to the leader.
    acked: Zxid,
    /// The sessions that were active since the previous ping.
    touched: BTreeSet<SessionId>,
    /// The clients that want to resume a session on this server and wait for the leader's reply.
    revalidations: BTreeMap<SessionId, Revalidation>,
    /// The clients' `sync` requests to which the leader has not replied yet.
    syncs: VecDeque<ConnId>,
    /// The clients' `sync` requests to which the leader has replied. The client gets its reply when
    /// this server has applied the transaction with this zxid.
    synced: VecDeque<(Zxid, ConnId)>,
}

/// A committed reconfiguration, which this server has not applied yet.
#[derive(Debug)]
struct Activation {
    config: QuorumConfig,
    designated: Sid,
}

/// A client that waits for the leader to confirm its session.
#[derive(Debug)]
struct Revalidation {
    conn: ConnId,
    timeout: Duration,
    /// The number of requests about this session to which the leader has not replied yet. Several
    /// are possible if the client reconnects in the meantime. Only the last reply opens the
    /// connection. Until it arrives, the leader may still assign the session to this server, even
    /// if the client has left.
    in_flight: u32,
}

impl Learner {
    /// Starts to follow a leader, or to observe it if this server is an observer.
    pub(crate) fn start(peer: &mut PeerState, leader: Sid, now: Moment) -> Self {
        // A server that is not a member yet connects as a follower, so that it is synchronized when
        // it becomes a voter.
        let is_observer = peer.quorums.committed.is_observer(peer.me);
        if is_observer {
            peer.election.observe();
        }

        tracing::info!(myid = peer.me.0, %leader, is_observer, "following the elected leader");
        Self {
            phase: Phase::Dialing,
            is_observer,
            leader,
            link: None,
            epoch: 0,
            give_up_at: now + peer.settings.connect_limit,
            redial_at: now,
            dials: 0,
            pending: VecDeque::new(),
            last_received: Zxid::ZERO,
            committed: Zxid::ZERO,
            config: None,
            activation: None,
            staged: None,
            acked: Zxid::ZERO,
            touched: BTreeSet::new(),
            revalidations: BTreeMap::new(),
            syncs: VecDeque::new(),
            synced: VecDeque::new(),
        }
    }

    /// Returns the time at which the learner must try again to connect to its leader, or must give
    /// up this leader.
    pub(crate) fn next_deadline(&self) -> Moment {
        let deadline = self.leader_deadline();
        if self.phase == Phase::Dialing { deadline.min(self.redial_at) } else { deadline }
    }

    /// Returns the time at which the learner gives up its leader. This is never while the learner
    /// writes the leader's history to its own disk, since the leader waits for this, too.
    fn leader_deadline(&self) -> Moment {
        if self.phase == Phase::SavingHistory { Moment::NEVER } else { self.give_up_at }
    }

    /// Keeps the leader at least until this time, if the learner is synchronized with it.
    pub(crate) fn restart_sync_limit(&mut self, until: Moment) {
        if self.phase >= Phase::Acknowledged {
            self.give_up_at = self.give_up_at.max(until);
        }
    }

    /// Returns whether this learner is still trying to connect to the server `sid`.
    pub(crate) fn is_dialing(&self, sid: Sid) -> bool {
        self.phase == Phase::Dialing && self.leader == sid
    }

    /// Returns the connection to the leader.
    pub(crate) fn link(&self) -> Option<ConnId> {
        self.link
    }
}

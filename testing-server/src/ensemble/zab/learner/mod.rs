//! The learner's side of the protocol, for followers and observers. A learner promises an epoch and
//! receives the leader's history. Then it logs, acknowledges and applies the leader's transactions.
//!
//! | module | content |
//! |---|---|
//! | [`discover`] | connects to the leader and promises its epoch |
//! | [`synchronize`] | receives missing transactions and writes them to the disk |
//! | [`broadcast`] | logs, acknowledges and applies transactions |
//! | [`reconfig`] | processes new configurations from the leader |
//! | [`requests`] | forwards requests of clients to the leader |

mod broadcast;
mod discover;
mod reconfig;
mod requests;
mod synchronize;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use znode::Moment;
use znode::proto::{SessionId, Zxid};

use crate::core::Replica;
use crate::core::input::ConnId;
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

/// The state of a follower or an observer.
#[derive(Debug)]
pub(crate) struct Learner {
    pub(crate) phase: Phase,
    pub(crate) is_observer: bool,
    pub(crate) leader: Sid,
    pub(super) link: Option<ConnId>,
    /// The epoch that the leader has asked this learner to promise.
    pub(super) epoch: u32,
    /// The time at which the learner gives up its leader, unless another message arrives first.
    pub(super) give_up: Moment,
    /// The time of the next attempt to connect to the leader. The next field is the number of
    /// attempts so far.
    pub(super) redial: Moment,
    pub(super) dials: u32,
    /// The transactions that have arrived and are not in the history yet.
    pub(super) pending: VecDeque<Entry>,
    /// The zxid of the last transaction that has arrived.
    pub(super) last_received: Zxid,
    /// The last transaction that is committed, as far as the leader has reported.
    pub(super) decided: Zxid,
    /// The configuration that the leader has sent with its history, until it is committed.
    pub(super) config: Option<QuorumConfig>,
    /// A committed reconfiguration that this server has not applied yet, and the leader after it.
    pub(super) activation: Option<Activation>,
    /// The data of a received snapshot, until it replaces the data of this server.
    pub(super) staged: Option<Box<Replica>>,
    /// The last transaction that the learner has acknowledged to the leader.
    pub(super) acked: Zxid,
    /// The sessions that were active since the previous ping.
    pub(super) touched: BTreeSet<SessionId>,
    /// The clients that want to resume a session on this server and wait for the leader's answer.
    pub(super) moving: BTreeMap<SessionId, Moving>,
    /// The clients' `sync` requests that the leader has not answered yet.
    pub(super) syncs: VecDeque<ConnId>,
    /// The clients' `sync` requests that the leader has answered. The client gets its reply when
    /// this server has applied the transaction with this zxid.
    pub(super) synced: VecDeque<(Zxid, ConnId)>,
}

/// A committed reconfiguration, which this server has not applied yet.
#[derive(Debug)]
pub(super) struct Activation {
    pub(super) config: QuorumConfig,
    pub(super) designated: Sid,
}

/// A client that waits for the leader to confirm its session.
#[derive(Debug)]
pub(super) struct Moving {
    pub(super) conn: ConnId,
    pub(super) timeout: Duration,
    /// The number of requests about this session that the leader has not answered yet. Several are
    /// possible if the client reconnects in the meantime. Only the last answer opens the
    /// connection. Until it arrives, the leader may still assign the session to this server, even
    /// if the client has left.
    pub(super) unanswered: u32,
}

impl Learner {
    pub(super) fn new(leader: Sid, is_observer: bool, now: Moment, give_up: Moment) -> Self {
        Self {
            phase: Phase::Dialing,
            is_observer,
            leader,
            link: None,
            epoch: 0,
            give_up,
            redial: now,
            dials: 0,
            pending: VecDeque::new(),
            last_received: Zxid::ZERO,
            decided: Zxid::ZERO,
            config: None,
            activation: None,
            staged: None,
            acked: Zxid::ZERO,
            touched: BTreeSet::new(),
            moving: BTreeMap::new(),
            syncs: VecDeque::new(),
            synced: VecDeque::new(),
        }
    }

    /// Returns the time at which the learner must try again to connect to its leader, or must give
    /// up this leader.
    pub(crate) fn next_deadline(&self) -> Moment {
        let give_up = self.gives_up_at();
        if self.phase == Phase::Dialing { give_up.min(self.redial) } else { give_up }
    }

    /// Returns the time at which the learner gives up its leader. This is never while the learner
    /// writes the leader's history to its own disk, since the leader waits for this, too.
    pub(super) fn gives_up_at(&self) -> Moment {
        if self.phase == Phase::SavingHistory { Moment::NEVER } else { self.give_up }
    }

    /// Records that a part of the awaited snapshot has arrived, so that the leader does not time
    /// out.
    pub(crate) fn receives(&mut self, now: Moment, limit: Duration) {
        if self.phase == Phase::AwaitingSnapshot {
            self.give_up = now + limit;
        }
    }

    /// Keeps the leader at least until this time, if the learner is synchronized with it.
    pub(crate) fn excuse_silence(&mut self, until: Moment) {
        if self.phase >= Phase::Acknowledged {
            self.give_up = self.give_up.max(until);
        }
    }

    /// Returns whether this learner is still trying to connect to the server `sid`.
    pub(crate) fn awaits(&self, sid: Sid) -> bool {
        self.phase == Phase::Dialing && self.leader == sid
    }

    /// Returns the connection to the leader.
    pub(crate) fn link(&self) -> Option<ConnId> {
        self.link
    }
}

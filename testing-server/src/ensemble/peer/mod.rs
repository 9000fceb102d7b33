//! A server as a member of an ensemble: it looks for a leader, leads, or follows a leader as a
//! learner.
//!
//! | module | content |
//! |---|---|
//! | [`links`] | connections between servers, and the messages on them |
//! | [`roles`] | the server's role, and its changes |
//! | [`status`] | role, state and metrics, for operators |
//! | [`reconfig`] | changes of the members, and their effects on this server |
//! | [`state`] | the state that is kept when the role changes |
//!
//! [`QuorumPeer`] matches the role once for each input, and passes the input to this role. The
//! match yields a `LeaderRole` or a `LearnerRole`, which borrows what that role needs. So the role
//! cannot change while one of its methods runs: the method returns a `RoleChange`, and the caller
//! makes the change. For a client's write, `core/role.rs` yields a `Sequencer` in the same way, and
//! only that type assigns zxids.
//!
//! A leader and a learner are implemented in [`zab`](crate::ensemble::zab), and the search for a
//! leader in [`election`](crate::ensemble::election). A server that gives up its role first looks
//! for a leader, unless a reconfiguration has determined the next one. In both cases, the server
//! disconnects all its clients, and discards changes that were prepared for transactions and not
//! applied yet.

mod links;
pub(crate) mod reconfig;
pub(crate) mod roles;
mod state;
pub(crate) mod status;

use std::time::Duration;

use znode::__private::proto::Zxid;
use znode::Moment;

use crate::core::Replica;
use crate::core::input::{ConnId, EpochKind};
use crate::core::outbox::{Outbox, ReplyTo};
use crate::core::refusal::Refusal;
use crate::core::session::SessionSlot;
use crate::ensemble::election::ElectionTimes;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::leader::Phase as LeaderPhase;
use crate::ensemble::zab::learner::Phase as LearnerPhase;
use roles::Handler;
pub(crate) use roles::Role;
pub(crate) use state::{PeerState, ReadOnlyMode};

/// The timeouts and limits for the communication between servers.
#[derive(Debug, Clone)]
pub(crate) struct PeerSettings {
    /// The length of a tick, in which the other limits are configured. A leader sends pings to its
    /// learners twice per tick.
    pub(crate) tick: Duration,
    /// The time that a learner has to connect to its leader: `connectToLearnerMasterLimit` ticks.
    pub(crate) connect_limit: Duration,
    /// The time that a leader and its learners have to synchronize: `initLimit` ticks.
    pub(crate) init_limit: Duration,
    /// The time without a message after which a leader gives up a learner, and a learner its
    /// leader: `syncLimit` ticks.
    pub(crate) sync_limit: Duration,
    /// The backoff between the first and the second attempt of a learner to connect to its leader.
    /// It doubles after each attempt.
    pub(crate) redial_min: Duration,
    /// The maximum backoff between two such attempts.
    pub(crate) redial_max: Duration,
    /// The timeouts of elections.
    pub(crate) election: ElectionTimes,
    /// The number of applied transactions that are kept in memory for learners that reconnect.
    pub(crate) committed_log: usize,
    /// Whether a leader accepts clients: `leaderServes`.
    pub(crate) leader_serves: bool,
    /// Whether new sessions exist only on this server at first.
    pub(crate) local_sessions: LocalSessions,
    /// The time without a leader after which a server accepts read-only clients; `None` if it never
    /// accepts them.
    pub(crate) read_only_after: Option<Duration>,
}

/// Whether new sessions are local. Other servers do not know a local session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum LocalSessions {
    /// New sessions are global: all servers know them.
    #[default]
    No,
    /// New sessions are local, and cannot have ephemeral nodes: `localSessionsEnabled`.
    Stay,
    /// New sessions are local. When a session creates its first ephemeral node, it becomes global
    /// before that: `localSessionsUpgradingEnabled`.
    Upgrade,
}

/// The epochs that a server has written to its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Epochs {
    /// The highest epoch that the server has accepted from a leader: `acceptedEpoch`. The server
    /// never follows a leader of an earlier epoch.
    pub(crate) accepted: u32,
    /// The latest epoch whose complete initial history the server has: `currentEpoch`.
    pub(crate) current: u32,
}

impl Epochs {
    /// Returns the epochs of a server whose log ends with the transaction `last`. If the server has
    /// a transaction of an epoch, it also has the complete initial history of this epoch. It may
    /// have crashed before it wrote the epoch to the disk. Apache's server would refuse to start in
    /// this case (ZOOKEEPER-2354).
    pub(crate) fn with_log(self, last: Zxid) -> Self {
        let current = self.current.max(last.epoch());
        Self { accepted: self.accepted.max(current), current }
    }
}

/// A server as a member of an ensemble. Its data is in a [`Replica`].
#[derive(Debug)]
pub(crate) struct QuorumPeer {
    pub(crate) role: Role,
    pub(crate) state: PeerState,
}

impl QuorumPeer {
    /// Creates a member that looks for a leader when it starts.
    pub(crate) fn new(state: PeerState) -> Self {
        Self { role: Role::Looking, state }
    }

    /// Returns whether the server leads or follows, and the epoch has started, so that requests can
    /// be processed.
    pub(crate) fn is_serving(&self) -> bool {
        match &self.role {
            Role::Looking => false,
            Role::Leading(leader) => leader.phase == LeaderPhase::Broadcast,
            Role::Learning(learner) => learner.phase == LearnerPhase::Serving,
        }
    }

    /// Returns whether the server accepts only read-only clients, because it has no leader.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.role, Role::Looking) && self.state.read_only == ReadOnlyMode::Open
    }

    /// Returns whether this server is the leader and currently determines the order of writes.
    pub(crate) fn is_leading(&self) -> bool {
        matches!(&self.role, Role::Leading(leader) if leader.is_ordering_writes())
    }

    /// Restarts the `syncLimit` of the leader, or of each synchronized learner, for which
    /// `is_alive` returns `true`. The caller knows this without a message.
    pub(crate) fn restart_sync_limit(&mut self, now: Moment, is_alive: impl Fn(Sid) -> bool) {
        match &mut self.role {
            Role::Leading(leader) => leader.restart_sync_limit(now, is_alive),
            Role::Learning(learner) if is_alive(learner.leader) => {
                learner.restart_sync_limit(now + self.state.settings.sync_limit);
            }
            Role::Learning(_) | Role::Looking => {}
        }
    }

    /// Returns whether the server accepts clients. A leader may be configured to leave them to the
    /// other servers. It then has no clients at all, because a server disconnects its clients
    /// before it takes another role.
    pub(crate) fn accepts_clients(&self) -> bool {
        let is_leader = matches!(self.role, Role::Leading(_));
        self.is_serving() && (self.state.settings.leader_serves || !is_leader)
    }

    /// Returns whether this server is a learner that forwards the writes of clients to its leader.
    pub(crate) fn is_forwarding(&self) -> bool {
        matches!(&self.role, Role::Learning(learner) if learner.phase == LearnerPhase::Serving)
    }

    /// Returns the time at which [`tick`](Self::tick) must be called again.
    pub(crate) fn next_deadline(&self) -> Moment {
        if self.state.is_reloading {
            return Moment::NEVER;
        }

        match &self.role {
            Role::Looking => match self.state.read_only {
                ReadOnlyMode::From(moment) => self.state.election.next_deadline().min(moment),
                ReadOnlyMode::Open => self.state.election.next_deadline(),
            },
            Role::Leading(leader) => leader.next_deadline(),
            Role::Learning(learner) => learner.next_deadline(),
        }
    }

    /// Does what is due at this time, such as sending pings or giving up a silent leader.
    pub(crate) fn tick(&mut self, replica: &mut Replica, out: &mut Outbox) {
        if self.state.is_reloading {
            return;
        }

        let outcome = match self.handler(replica) {
            Handler::Leader(mut leader) => leader.tick(out),
            Handler::Learner(mut learner) => learner.tick(out),
            Handler::Looking => return self.election_tick(replica, out),
        };
        self.change_role(outcome, replica, out);
    }

    fn election_tick(&mut self, replica: &mut Replica, out: &mut Outbox) {
        let state = &mut self.state;
        if matches!(state.read_only, ReadOnlyMode::From(moment) if moment <= replica.now) {
            tracing::info!(myid = state.me.0, "no leader found; serving read-only clients");
            state.read_only = ReadOnlyMode::Open;
        }

        let mut messages = Vec::new();
        let elected = state.election.tick(replica.now, &state.quorums, &mut messages);
        state.send_votes(&messages, out);

        if let Some(leader) = elected {
            self.take_role(leader, replica, out);
        }
    }

    /// Records that the disk contains this transaction and all earlier ones.
    pub(crate) fn persisted(&mut self, zxid: Zxid, replica: &mut Replica, out: &mut Outbox) {
        let history = &mut self.state.history;
        // The log may have been truncated since the write was requested.
        history.persisted = history.persisted.max(zxid.min(history.last_logged()));

        let outcome = match self.handler(replica) {
            Handler::Leader(mut leader) => leader.on_persisted(out),
            Handler::Learner(mut learner) => learner.on_persisted(zxid, out),
            // The next role finds the new value in the history.
            Handler::Looking => Ok(()),
        };
        self.change_role(outcome, replica, out);
    }

    /// Records that the disk contains an epoch, and continues with what waited for this.
    pub(crate) fn epoch_saved(
        &mut self,
        kind: EpochKind,
        epoch: u32,
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        let saved = match kind {
            EpochKind::Accepted => &mut self.state.epochs.accepted,
            EpochKind::Current => &mut self.state.epochs.current,
        };
        *saved = epoch.max(*saved);

        match self.handler(replica) {
            Handler::Leader(mut leader) => {
                let outcome = leader.on_epoch_saved(kind, epoch, out);
                self.change_role(outcome, replica, out);
            }
            Handler::Learner(mut learner) => learner.on_epoch_saved(kind, epoch, out),
            // The role that has requested the write has ended.
            Handler::Looking => {}
        }
    }

    /// Asks the leader, which may be this server, to confirm a `sync` that has this body.
    pub(crate) fn request_sync(
        &mut self,
        to: ReplyTo,
        slot: SessionSlot,
        body: &[u8],
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        match self.handler(replica) {
            Handler::Leader(mut leader) => leader.sync(to.conn, out),
            Handler::Learner(mut learner) => learner.forward_sync(to, slot, body, out),
            Handler::Looking => replica.refuse(to.conn, Refusal::NO_QUORUM, out),
        }
    }

    /// Makes the requests of a resumed session wait for its stray writes: those that have arrived
    /// over an earlier connection and may still be in flight. Without the wait, the client might
    /// not see their effects and conclude that the writes were lost.
    pub(crate) fn await_stray_writes(
        &mut self,
        conn: ConnId,
        slot: SessionSlot,
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        let has_stray_writes = replica.sessions.take_stray_writes(slot);
        match self.handler(replica) {
            Handler::Leader(mut leader) => leader.await_stray_writes(conn, out),
            Handler::Learner(mut learner) if has_stray_writes => {
                learner.await_stray_writes(conn, slot, out);
            }
            // The sessions of a server without a leader are read-only.
            Handler::Learner(_) | Handler::Looking => {}
        }
    }
}

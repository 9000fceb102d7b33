//! A server as a member of an ensemble: it looks for a leader, leads, or follows a leader as a
//! learner.
//!
//! | module | content |
//! |---|---|
//! | [`links`] | connections between servers, and the messages on them |
//! | [`roles`] | changes of the server's role |
//! | [`status`] | role, state and metrics, for operators |
//! | [`reconfig`] | changes of the members, and their effects on this server |
//! | [`state`] | the state that is kept when the role changes |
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

use znode::Moment;
use znode::proto::Zxid;

use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::input::EpochKind;
use crate::core::outbox::Outbox;
use crate::ensemble::election::ElectionTimes;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::leader::{Leader, Phase as Leading};
use crate::ensemble::zab::learner::{Learner, Phase as Learning};
pub(crate) use state::{PeerState, Reading};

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
    /// The pause between the first and the second attempt of a learner to connect to its leader. It
    /// doubles after each attempt.
    pub(crate) redial_min: Duration,
    /// The maximum pause between two such attempts.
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

/// The role of a server at the moment.
#[derive(Debug)]
pub(crate) enum Role {
    /// The server looks for a leader.
    Looking,
    /// The server is the leader.
    Leading(Box<Leader>),
    /// The server is a follower or an observer of a leader.
    Learning(Box<Learner>),
}

/// A server as a member of an ensemble. Its data is in a [`Replica`](crate::core::Replica).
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
            Role::Leading(leader) => leader.phase == Leading::Broadcast,
            Role::Learning(learner) => learner.phase == Learning::Serving,
        }
    }

    /// Returns whether the server accepts only read-only clients, because it has no leader.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self.role, Role::Looking) && self.state.reading == Reading::Open
    }

    /// Returns whether this server is the leader and currently determines the order of writes.
    pub(crate) fn is_leading(&self) -> bool {
        matches!(&self.role, Role::Leading(leader) if leader.is_deciding())
    }

    /// Returns whether this server is the leader and can already send its history to learners.
    pub(crate) fn is_synchronizing(&self) -> bool {
        matches!(&self.role, Role::Leading(leader) if leader.phase >= Leading::Synchronization)
    }

    /// Restarts the `syncLimit` of the leader, or of each synchronized learner, for which
    /// `is_alive` returns `true`. The caller knows this without a message.
    pub(crate) fn excuse_silence(&mut self, now: Moment, is_alive: impl Fn(Sid) -> bool) {
        match &mut self.role {
            Role::Leading(leader) => leader.excuse_silence(now, is_alive),
            Role::Learning(learner) if is_alive(learner.leader) => {
                learner.excuse_silence(now + self.state.settings.sync_limit);
            }
            Role::Learning(_) | Role::Looking => {}
        }
    }

    fn next_deadline(&self) -> Moment {
        match &self.role {
            Role::Looking => match self.state.reading {
                Reading::From(moment) => self.state.election.next_deadline().min(moment),
                Reading::Open => self.state.election.next_deadline(),
            },
            Role::Leading(leader) => leader.next_deadline(),
            Role::Learning(learner) => learner.next_deadline(),
        }
    }
}

impl ServerCore {
    /// Returns whether the server can process requests. A standalone server always can. An ensemble
    /// member needs a leader.
    pub(crate) fn is_serving(&self) -> bool {
        self.peer.as_ref().is_none_or(|peer| peer.is_serving())
    }

    /// Returns whether the server accepts clients. A leader may be configured to leave them to the
    /// other servers. It then has no clients at all, because a server disconnects its clients
    /// before it takes another role.
    pub(crate) fn accepts_clients(&self) -> bool {
        self.peer.as_ref().is_none_or(|peer| {
            let is_leader = matches!(peer.role, Role::Leading(_));
            peer.is_serving() && (peer.state.settings.leader_serves || !is_leader)
        })
    }

    /// Returns whether the server accepts only read-only clients, because it has no leader.
    pub(crate) fn is_read_only(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.is_read_only())
    }

    /// Returns whether this server determines the order of writes, and expires sessions.
    pub(crate) fn is_deciding(&self) -> bool {
        self.peer.as_ref().is_none_or(|peer| peer.is_leading())
    }

    /// Returns whether this server is a learner, which forwards writes to a leader.
    pub(crate) fn is_learning(&self) -> bool {
        self.peer.as_ref().is_some_and(|peer| matches!(peer.role, Role::Learning(_)))
    }

    /// Returns whether a test has injected this bug into the server.
    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        self.peer.as_ref().is_some_and(|peer| peer.state.injected.is(bug))
    }

    /// Returns the epoch in which this server takes part, or zero for a standalone server.
    pub(crate) fn epoch(&self) -> u32 {
        self.peer.as_ref().map_or(0, |peer| peer.state.epochs.current)
    }

    /// Returns whether all logged transactions have been applied.
    pub(crate) fn is_settled(&self) -> bool {
        self.peer.as_ref().is_none_or(|peer| peer.state.history.tail_len() == 0)
    }

    /// Returns the time at which [`peer_tick`](Self::peer_tick) must be called again.
    pub(crate) fn peer_deadline(&self) -> Moment {
        let idle = |peer: &&QuorumPeer| !peer.state.is_reloading;
        self.peer.as_deref().filter(idle).map_or(Moment::NEVER, QuorumPeer::next_deadline)
    }

    /// Does what is due at this time for an ensemble member, such as sending pings or giving up a
    /// silent leader.
    pub(crate) fn peer_tick(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if peer.state.is_reloading {
            return;
        }
        match &peer.role {
            Role::Looking => {
                if matches!(peer.state.reading, Reading::From(moment) if moment <= self.replica.now)
                {
                    tracing::info!(
                        myid = peer.state.me.0,
                        "no leader found; serving read-only clients"
                    );
                    peer.state.reading = Reading::Open;
                }
                let mut messages = Vec::new();
                let decided =
                    peer.state.election.tick(self.replica.now, &peer.state.quorums, &mut messages);
                self.send_votes(&messages, out);
                if let Some(leader) = decided {
                    self.elected(leader, out);
                }
            }
            Role::Leading(_) => self.leader_tick(out),
            Role::Learning(_) => self.as_learner(out, |learner, out| learner.tick(out)),
        }
    }

    /// Records that another server has violated the protocol, so that a simulation can report this.
    #[cfg(test)]
    pub(crate) fn accuse(&mut self, why: &str) {
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.state.accused = Some(why.to_owned());
        }
    }

    /// Records that the disk contains this transaction and all earlier ones.
    pub(crate) fn peer_persisted(&mut self, zxid: Zxid, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let last = peer.state.history.last_logged();
        peer.state.history.persisted = peer.state.history.persisted.max(zxid.min(last));
        match &peer.role {
            Role::Leading(_) => {
                self.count_synchronized(out);
                self.count_acks(out);
            }
            Role::Learning(_) => {
                self.as_learner(out, |learner, out| learner.on_persisted(zxid, out))
            }
            Role::Looking => {}
        }
    }

    /// Records that the disk contains an epoch, and continues with what waited for this.
    pub(crate) fn epoch_saved(&mut self, kind: EpochKind, epoch: u32, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        match kind {
            EpochKind::Accepted => {
                peer.state.epochs.accepted = peer.state.epochs.accepted.max(epoch);
                self.leader_promised(epoch, out);
            }
            EpochKind::Current => {
                peer.state.epochs.current = peer.state.epochs.current.max(epoch);
                self.epoch_began(epoch, out);
            }
        }
        if let Some(mut learner) = self.learner() {
            learner.on_epoch_saved(kind, epoch, out);
        }
    }
}

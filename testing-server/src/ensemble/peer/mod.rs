//! A server as a member of an ensemble: it looks for a leader, leads, or follows a leader as a
//! learner.
//!
//! | module | content |
//! |---|---|
//! | [`links`] | connections between servers, and the messages on them |
//! | [`roles`] | changes of the server's role |
//! | [`status`] | role, state and metrics, for operators |
//! | [`reconfig`] | changes of the members, and their effects on this server |
//! | [`commit`] | applies committed transactions and completes waiting requests |
//!
//! A leader and a learner are implemented in [`zab`](crate::ensemble::zab), and the search for a
//! leader in [`election`](crate::ensemble::election). A server that gives up its role first looks
//! for a leader, unless a reconfiguration has determined the next one. In both cases, the server
//! disconnects all its clients, and discards changes that were prepared for transactions and not
//! applied yet.

mod commit;
mod links;
pub(crate) mod reconfig;
mod roles;
pub(crate) mod status;

use std::time::Duration;

use znode::Moment;
use znode::proto::Zxid;

use crate::core::ServerCore;
use crate::core::injected_bugs::{Bug, InjectedBug};
use crate::core::input::EpochKind;
use crate::core::outbox::Outbox;
use crate::ensemble::election::mesh::Mesh;
use crate::ensemble::election::{Election, ElectionTimes};
use crate::ensemble::quorum::member::MemberAddress;
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::ensemble::zab::history::History;
use crate::ensemble::zab::leader::{Leader, Phase as Leading};
use crate::ensemble::zab::learner::{Learner, Phase as Learning};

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

/// The state of a server as a member of an ensemble. Its data is stored elsewhere.
#[derive(Debug)]
pub(crate) struct QuorumPeer {
    pub(crate) me: Sid,
    /// The addresses at which other members connect to this server.
    pub(crate) addresses: Vec<MemberAddress>,
    pub(crate) settings: PeerSettings,
    pub(crate) quorums: Quorums,
    pub(crate) epochs: Epochs,
    pub(crate) history: History,
    pub(crate) election: Election,
    /// The time at which the server began to look for a leader; `None` while it has one.
    election_began: Option<Moment>,
    /// The time at which the server started or last served clients; `None` while it serves them.
    unavailable_since: Option<Moment>,
    pub(crate) mesh: Mesh,
    pub(crate) role: Role,
    /// Whether the server still has all data that it has ever acknowledged. If not, it does not
    /// vote.
    pub(crate) is_trusted: bool,
    /// Whether the server is loading its files again. In the meantime, it does not take part in the
    /// ensemble.
    pub(crate) is_reloading: bool,
    /// Whether the server accepts read-only clients while it looks for a leader.
    pub(crate) reading: Reading,
    /// The bug that a test has injected.
    pub(crate) injected: InjectedBug,
    /// A description of how another server has violated the protocol. Simulations check that this
    /// never happens.
    #[cfg(test)]
    pub(crate) accused: Option<String>,
}

/// Whether a server that looks for a leader accepts read-only clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reading {
    /// The server accepts no read-only clients before this time.
    From(Moment),
    /// The server accepts read-only clients. They may read outdated data.
    Open,
}

impl QuorumPeer {
    /// Creates the state of the server `me`. `last` is the last transaction in its log, and
    /// `initial` is the configuration with which the server was started. If the stored
    /// configurations do not contain this server, its addresses are taken from `initial`.
    pub(crate) fn new(
        me: Sid,
        settings: PeerSettings,
        quorums: Quorums,
        initial: &QuorumConfig,
        epochs: Epochs,
        last: Zxid,
    ) -> Self {
        let member = quorums.member(me).or_else(|| initial.members.get(&me));
        let addresses = member.map(|member| member.addresses.clone()).unwrap_or_default();
        Self {
            me,
            quorums,
            epochs,
            history: History::new(last, settings.committed_log),
            election: Election::new(me, settings.election),
            election_began: None,
            unavailable_since: None,
            mesh: Mesh::new(me, &addresses),
            addresses,
            role: Role::Looking,
            is_trusted: true,
            is_reloading: false,
            reading: Reading::From(Moment::NEVER),
            injected: InjectedBug::default(),
            #[cfg(test)]
            accused: None,
            settings,
        }
    }

    /// Sets whether the server still has all data that it has ever acknowledged. If not, it neither
    /// votes nor leads until it has received the history of a leader.
    pub(crate) fn trust_data(&mut self, is_all_there: bool) {
        self.is_trusted = is_all_there || self.injected.is(Bug::MissingDataTrusted);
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
        matches!(self.role, Role::Looking) && self.reading == Reading::Open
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
                learner.excuse_silence(now + self.settings.sync_limit);
            }
            Role::Learning(_) | Role::Looking => {}
        }
    }

    fn next_deadline(&self) -> Moment {
        match &self.role {
            Role::Looking => match self.reading {
                Reading::From(moment) => self.election.next_deadline().min(moment),
                Reading::Open => self.election.next_deadline(),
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
            peer.is_serving() && (peer.settings.leader_serves || !is_leader)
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
        self.peer.as_ref().is_some_and(|peer| peer.injected.is(bug))
    }

    /// Returns the epoch in which this server takes part, or zero for a standalone server.
    pub(crate) fn epoch(&self) -> u32 {
        self.peer.as_ref().map_or(0, |peer| peer.epochs.current)
    }

    /// Returns whether all logged transactions have been applied.
    pub(crate) fn is_settled(&self) -> bool {
        self.peer.as_ref().is_none_or(|peer| peer.history.tail_len() == 0)
    }

    /// Returns the time at which [`peer_tick`](Self::peer_tick) must be called again.
    pub(crate) fn peer_deadline(&self) -> Moment {
        let idle = |peer: &&QuorumPeer| !peer.is_reloading;
        self.peer.as_deref().filter(idle).map_or(Moment::NEVER, QuorumPeer::next_deadline)
    }

    /// Does what is due at this time for an ensemble member, such as sending pings or giving up a
    /// silent leader.
    pub(crate) fn peer_tick(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if peer.is_reloading {
            return;
        }
        match &peer.role {
            Role::Looking => {
                if matches!(peer.reading, Reading::From(moment) if moment <= self.replica.now) {
                    tracing::info!(myid = peer.me.0, "no leader found; serving read-only clients");
                    peer.reading = Reading::Open;
                }
                let mut messages = Vec::new();
                let decided = peer.election.tick(self.replica.now, &peer.quorums, &mut messages);
                self.send_votes(&messages, out);
                if let Some(leader) = decided {
                    self.elected(leader, out);
                }
            }
            Role::Leading(_) => self.leader_tick(out),
            Role::Learning(_) => self.learner_tick(out),
        }
    }

    /// Records that another server has violated the protocol, so that a simulation can report this.
    #[cfg(test)]
    pub(crate) fn accuse(&mut self, why: &str) {
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.accused = Some(why.to_owned());
        }
    }

    /// Records that the disk contains this transaction and all earlier ones.
    pub(crate) fn peer_persisted(&mut self, zxid: Zxid, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let last = peer.history.last_logged();
        peer.history.persisted = peer.history.persisted.max(zxid.min(last));
        match &peer.role {
            Role::Leading(_) => {
                self.count_synchronized(out);
                self.count_acks(out);
            }
            Role::Learning(_) => self.learner_persisted(zxid, out),
            Role::Looking => {}
        }
    }

    /// Records that the disk contains an epoch, and continues with what waited for this.
    pub(crate) fn epoch_saved(&mut self, kind: EpochKind, epoch: u32, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        match kind {
            EpochKind::Accepted => {
                peer.epochs.accepted = peer.epochs.accepted.max(epoch);
                self.leader_promised(epoch, out);
                self.learner_promised(out);
            }
            EpochKind::Current => {
                peer.epochs.current = peer.epochs.current.max(epoch);
                self.epoch_began(epoch, out);
                self.history_saved(epoch, out);
            }
        }
    }
}

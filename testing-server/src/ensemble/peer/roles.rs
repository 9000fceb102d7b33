//! A server's role and its changes: it looks for a leader, takes the role that an election has
//! given it, and leaves this role again. Its data may be replaced in between.

use std::borrow::Cow;

use znode::__private::proto::Zxid;
use znode::Moment;

use super::{PeerState, QuorumPeer, ReadOnlyMode};
use crate::core::Replica;
use crate::core::injected_bugs::Bug;
use crate::core::outbox::Outbox;
use crate::core::pipeline::sequence::EpochExhausted;
use crate::ensemble::election::UNTRUSTED;
use crate::ensemble::election::vote::Vote;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::leader::{Leader, LeaderRole};
use crate::ensemble::zab::learner::{Learner, LearnerRole};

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

/// The current role, ready to process an input. The role cannot change while this borrows it.
pub(super) enum Handler<'a> {
    Looking,
    Leader(LeaderRole<'a>),
    Learner(LearnerRole<'a>),
}

/// The end of a leader or a learner. A method of the role returns it as an error, so that no more
/// work is done in that role.
#[derive(Debug)]
#[must_use = "the server must leave its role"]
pub(crate) enum RoleChange {
    /// The server looks for a leader. Contains the reason for the log.
    StepDown(Cow<'static, str>),
    /// A reconfiguration has determined the next leader, so no election is needed.
    Designate(Sid),
}

impl RoleChange {
    pub(crate) fn step_down(why: impl Into<Cow<'static, str>>) -> Self {
        Self::StepDown(why.into())
    }
}

impl From<EpochExhausted> for RoleChange {
    fn from(_: EpochExhausted) -> Self {
        Self::step_down("all zxids of this epoch are used; the next leader starts a new epoch")
    }
}

/// The reason why a leader or a learner stops to process a packet.
#[derive(Debug)]
pub(crate) enum PacketError {
    /// The sender has violated the protocol. Contains a description for the log.
    Violation(String),
    /// The packet ends the role of this server.
    RoleChange(RoleChange),
}

impl From<String> for PacketError {
    fn from(why: String) -> Self {
        Self::Violation(why)
    }
}

impl From<RoleChange> for PacketError {
    fn from(change: RoleChange) -> Self {
        Self::RoleChange(change)
    }
}

impl QuorumPeer {
    /// Returns the current role with the parts of the server that it needs.
    pub(super) fn handler<'a>(&'a mut self, replica: &'a mut Replica) -> Handler<'a> {
        let state = &mut self.state;
        match &mut self.role {
            Role::Looking => Handler::Looking,
            Role::Leading(leader) => Handler::Leader(LeaderRole::new(leader, state, replica)),
            Role::Learning(learner) => Handler::Learner(LearnerRole::new(learner, state, replica)),
        }
    }

    /// Changes the role if the work of a leader or a learner has ended with this result.
    #[inline]
    pub(crate) fn change_role(
        &mut self,
        outcome: Result<(), RoleChange>,
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        match outcome {
            Ok(()) => {}
            Err(RoleChange::StepDown(why)) => self.step_down(&why, replica, out),
            Err(RoleChange::Designate(leader)) => self.switch_to_designated(leader, replica, out),
        }
    }

    /// Starts this server as an ensemble member, or restarts it. All its earlier connections are
    /// closed.
    pub(crate) fn start(&mut self, replica: &mut Replica, out: &mut Outbox) {
        self.state.mesh.clear();
        // The other servers may be restarting at the same time.
        self.state.election.forget_disconnects();
        self.state.unavailable_since = None;

        self.leave_role(replica, out);
        self.look_for_leader(replica, out);
    }

    /// Gives up the current role and looks for a leader. `why` is the reason for the log.
    pub(crate) fn step_down(&mut self, why: &str, replica: &mut Replica, out: &mut Outbox) {
        tracing::info!(myid = self.state.me.0, reason = why, "looking for a leader");
        self.leave_role(replica, out);
        self.look_for_leader(replica, out);
    }

    /// Starts an election.
    fn look_for_leader(&mut self, replica: &mut Replica, out: &mut Outbox) {
        let state = &mut self.state;
        // The vote depends on the data, so `reloaded` starts the election.
        if state.is_reloading {
            return;
        }

        let read_only_from = match state.settings.read_only_after {
            Some(delay) if state.is_trusted => replica.now + delay,
            // The mode is off, or the server has lost the data that it would show.
            _ => Moment::NEVER,
        };
        state.read_only = ReadOnlyMode::From(read_only_from);
        state.election_began = Some(replica.now);
        replica.stats.looking += 1;

        state.discard_unlogged_config(&replica.settings, out);
        let vote = state.initial_vote(replica);
        let mut messages = Vec::new();
        state.election.look_for_leader(replica.now, vote, &state.quorums, &mut messages);
        state.send_votes(&messages, out);

        // The only voter of an ensemble is elected at once.
        self.tick(replica, out);
    }

    /// Takes the role that this server has under a new leader: it leads or follows.
    pub(super) fn take_role(&mut self, leader: Sid, replica: &mut Replica, out: &mut Outbox) {
        // Disconnect read-only clients, so that they do not mistake new data for the old state.
        if self.is_read_only() {
            replica.disconnect_clients(out);
        }
        self.state.read_only = ReadOnlyMode::From(Moment::NEVER);
        self.state.record_election_time(replica);

        if leader == self.state.me {
            self.lead(replica, out);
        } else {
            self.follow(leader, replica, out);
        }
    }

    /// Takes the role that this server has after a reconfiguration. `leader` leads from then on,
    /// without an election.
    fn switch_to_designated(&mut self, leader: Sid, replica: &mut Replica, out: &mut Outbox) {
        self.leave_role(replica, out);

        let state = &mut self.state;
        tracing::info!(
            myid = state.me.0,
            new_leader = %leader,
            "a reconfiguration has changed the leader; no election is needed"
        );
        let vote = Vote {
            leader,
            zxid: state.last_zxid(replica),
            peer_epoch: i64::from(state.epochs.current),
        };
        state.election.designate(vote, &state.quorums);
        self.take_role(leader, replica, out);
    }

    /// Becomes the leader.
    pub(crate) fn lead(&mut self, replica: &mut Replica, out: &mut Outbox) {
        match Leader::start(&mut self.state, replica, out) {
            Ok(leader) => self.role = Role::Leading(Box::new(leader)),
            Err(why) => out.halt(why),
        }
    }

    /// Becomes a follower or an observer of this leader, and connects to it.
    pub(crate) fn follow(&mut self, leader: Sid, replica: &mut Replica, out: &mut Outbox) {
        let mut learner = Learner::start(&mut self.state, leader, replica.now);
        // The learner's first tick dials the leader.
        let outcome = LearnerRole::new(&mut learner, &mut self.state, replica).tick(out);
        self.role = Role::Learning(Box::new(learner));
        self.change_role(outcome, replica, out);
    }

    /// Closes all connections to clients and to other servers. Discards the changes that were
    /// prepared for transactions and not applied yet. The log records of these transactions are
    /// kept.
    fn leave_role(&mut self, replica: &mut Replica, out: &mut Outbox) {
        self.state.unavailable_since.get_or_insert(replica.now);

        match std::mem::replace(&mut self.role, Role::Looking) {
            Role::Looking => {}
            Role::Leading(leader) => {
                out.listen(false);
                for link in leader.learners() {
                    out.close(link);
                }
            }
            Role::Learning(learner) => {
                if let Some(link) = learner.link() {
                    out.close(link);
                }
            }
        }

        replica.end_learner_snapshots(|_| true);
        replica.disconnect_clients(out);
        replica.discard_prepared();
    }

    /// Looks for a leader again after the files were loaded. `restored` is the loaded data. If
    /// there is none, the server starts with an empty tree and does not vote until it has received
    /// the data of a leader.
    pub(crate) fn reloaded(
        &mut self,
        restored: Option<Replica>,
        replica: &mut Replica,
        out: &mut Outbox,
    ) {
        self.state.is_trusted = restored.is_some();
        replica.adopt(restored.unwrap_or_else(|| Replica::new(replica.settings.clone())));
        self.state.history.restart(replica.last_processed);

        self.state.is_reloading = false;
        self.look_for_leader(replica, out);
    }
}

impl PeerState {
    /// Returns the zxid up to which this server has the history. The first zxid of an epoch is in
    /// no log, so it can be higher than that of the last logged transaction.
    pub(crate) fn last_zxid(&self, replica: &Replica) -> Zxid {
        self.history.last_logged().max(replica.last_processed)
    }

    /// Returns the zxid that this server reports in its votes and to a new leader.
    pub(crate) fn reported_zxid(&self, replica: &Replica) -> Zxid {
        if !self.is_trusted {
            return UNTRUSTED;
        }
        if self.injected.is(Bug::TailNotCounted) {
            return replica.last_processed;
        }
        self.last_zxid(replica)
    }

    /// Returns the vote with which this server enters an election.
    fn initial_vote(&self, replica: &Replica) -> Vote {
        let own_vote = Vote {
            leader: self.me,
            zxid: self.reported_zxid(replica),
            peer_epoch: i64::from(self.epochs.current),
        };

        if self.quorums.committed.is_voter(self.me) {
            own_vote
        } else if self.quorums.is_voter(self.me) {
            // This server is a voter only in the proposed configuration, so it cannot vote for
            // itself. It can still vote for another server whose history is at least as new.
            Vote { leader: Vote::NONE.leader, ..own_vote }
        } else {
            Vote::NONE
        }
    }
}

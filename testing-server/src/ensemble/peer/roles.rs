//! Changes of a server's role: it looks for a leader, takes the role that an election has given it,
//! and leaves this role again. Its data may be replaced in between.

use std::borrow::Cow;

use znode::Moment;

use super::{QuorumPeer, Reading, Role};
use crate::core::Replica;
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::outbox::Outbox;
use crate::ensemble::election::UNTRUSTED;
use crate::ensemble::election::vote::Vote;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::learner::{Learner, LearnerRole};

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

impl ServerCore {
    /// Starts this server as an ensemble member, or restarts it. All its earlier connections are
    /// closed.
    pub(crate) fn peer_starts(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        peer.state.mesh.clear();
        peer.state.election.starts();
        peer.state.unavailable_since = None;
        self.leave_role(out);
        self.look(out);
    }

    /// Gives up the current role and looks for a leader. `why` is the reason for the log.
    pub(crate) fn step_down(&mut self, why: &str, out: &mut Outbox) {
        if let Some(peer) = self.peer.as_deref() {
            tracing::info!(myid = peer.state.me.0, reason = why, "looking for a leader");
        }
        self.leave_role(out);
        self.look(out);
    }

    fn look(&mut self, out: &mut Outbox) {
        let last_processed = self.replica.last_processed;
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if peer.state.is_reloading {
            return;
        }
        let mut last = peer.state.history.last_logged().max(last_processed);
        if peer.state.injected.is(Bug::TailNotCounted) {
            last = last_processed;
        }
        let after = peer.state.settings.read_only_after.filter(|_| peer.state.is_trusted);
        peer.state.reading =
            Reading::From(after.map_or(Moment::NEVER, |after| self.replica.now + after));
        let zxid = if peer.state.is_trusted { last } else { UNTRUSTED };
        let own =
            Vote { leader: peer.state.me, zxid, peer_epoch: i64::from(peer.state.epochs.current) };
        let vote = match peer.state.quorums.committed.is_voter(peer.state.me) {
            true => own,
            // A server that will become a voter may not know this yet, so it cannot vote for
            // itself. It can still vote for another server whose history is at least as new.
            false if peer.state.quorums.is_voter(peer.state.me) => {
                Vote { leader: Vote::NONE.leader, ..own }
            }
            false => Vote::NONE,
        };
        peer.state.election_began = Some(self.replica.now);
        self.replica.stats.looking += 1;
        let mut messages = Vec::new();
        peer.state.election.look(self.replica.now, vote, &peer.state.quorums, &mut messages);
        self.send_votes(&messages, out);
        self.peer_tick(out);
    }

    /// Takes the role that this server has after an election: it leads or follows.
    pub(crate) fn elected(&mut self, leader: Sid, out: &mut Outbox) {
        // Disconnect read-only clients, so that they do not mistake new data for the old state.
        if self.is_read_only() {
            self.replica.cut_off_clients(out);
        }
        let Some(peer) = self.peer.as_deref_mut() else { return };
        peer.state.count_election(&mut self.replica);
        if leader == peer.state.me { self.lead(out) } else { self.follow(leader, out) }
    }

    /// Starts to follow a leader, or to observe it if this server is an observer.
    pub(crate) fn follow(&mut self, leader: Sid, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let learner = Learner::start(&mut peer.state, leader, self.replica.now);
        peer.role = Role::Learning(Box::new(learner));
        self.as_learner(out, |learner, out| learner.tick(out));
    }

    /// Returns the learner, if this server is one.
    pub(crate) fn learner(&mut self) -> Option<LearnerRole<'_>> {
        let QuorumPeer { role: Role::Learning(learner), state } = self.peer.as_deref_mut()? else {
            return None;
        };
        Some(LearnerRole::new(learner, state, &mut self.replica))
    }

    /// Lets the learner work, if this server is one, and then changes the role if necessary.
    pub(super) fn as_learner(
        &mut self,
        out: &mut Outbox,
        work: impl FnOnce(&mut LearnerRole<'_>, &mut Outbox) -> Result<(), RoleChange>,
    ) {
        match self.learner().and_then(|mut learner| work(&mut learner, out).err()) {
            Some(RoleChange::StepDown(why)) => self.step_down(&why, out),
            Some(RoleChange::Designate(leader)) => self.take_role(leader, out),
            None => {}
        }
    }

    /// Closes all connections to clients and to other servers. Discards the changes that were
    /// prepared for transactions and not applied yet. The log records of these transactions are
    /// kept.
    pub(crate) fn leave_role(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        peer.state.unavailable_since.get_or_insert(self.replica.now);
        match std::mem::replace(&mut peer.role, Role::Looking) {
            Role::Looking => {}
            Role::Leading(leader) => {
                out.listen(false);
                leader.learners().for_each(|link| out.close(link));
            }
            Role::Learning(learner) => learner.link().into_iter().for_each(|link| out.close(link)),
        }
        for prepared in std::mem::take(&mut self.replica.prepared) {
            prepared.txn.change.discard(&mut self.replica.tree.acls);
        }
        self.replica.end_learner_snapshots(|_| true);
        self.replica.cut_off_clients(out);
        self.replica.outstanding.clear(&mut self.replica.tree.acls, 0);
        self.replica.last_prepared = self.replica.last_processed;
    }

    /// Continues after the log was truncated and the files were loaded again, which removes
    /// uncommitted transactions. `restored` is the loaded data. If there is none, the server starts
    /// with an empty tree and does not vote until it has received the data of a leader.
    pub(crate) fn reloaded(&mut self, now: Moment, restored: Option<Replica>, out: &mut Outbox) {
        self.replica.now = now;
        let is_trusted = restored.is_some();
        let restored = restored.unwrap_or_else(|| Replica::new(self.replica.settings.clone()));
        self.replica.adopt(restored);
        let last = self.replica.last_processed;
        if let Some(peer) = self.peer.as_deref_mut() {
            peer.state.history.restart(last);
            peer.state.is_trusted = is_trusted;
            peer.state.is_reloading = false;
        }
        self.look(out);
    }
}

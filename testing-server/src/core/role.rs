//! What the role of a server means for its clients: which of them it accepts, and where their
//! writes go.

use super::ServerCore;
use super::outbox::Outbox;
use super::pipeline::sequence::{EpochExhausted, Sequencer};
use crate::ensemble::peer::{LocalSessions, QuorumPeer, Role};
use crate::ensemble::zab::leader::Proposer;
use crate::ensemble::zab::learner::LearnerRole;

/// The way that a write takes.
pub(super) enum Route<'a> {
    /// This server makes a transaction of it: it is standalone, or a leader that serves clients.
    Sequence(Sequencer<'a>),
    /// This server forwards it to its leader.
    Forward(LearnerRole<'a>),
    /// No write is possible until a leader serves clients.
    NoLeader,
}

impl ServerCore {
    /// Returns the way that a write takes in the current role.
    #[inline]
    pub(super) fn route(&mut self) -> Route<'_> {
        let replica = &mut self.replica;
        let Some(peer) = self.peer.as_deref_mut() else {
            return Route::Sequence(Sequencer::standalone(replica));
        };
        let is_serving = peer.is_serving();
        match &mut peer.role {
            Role::Leading(leader) => match Proposer::new(leader, &mut peer.state) {
                Some(proposer) => Route::Sequence(Sequencer::leader(replica, proposer)),
                None => Route::NoLeader,
            },
            Role::Learning(learner) if is_serving => {
                Route::Forward(LearnerRole::new(learner, &mut peer.state, replica))
            }
            Role::Learning(_) | Role::Looking => Route::NoLeader,
        }
    }

    /// Takes the result of a [`Sequencer`]. A leader that has used its last zxid steps down, and so
    /// disconnects all clients.
    #[inline]
    pub(super) fn step_down_if_exhausted(
        &mut self,
        outcome: Result<(), EpochExhausted>,
        out: &mut Outbox,
    ) {
        if let Err(exhausted) = outcome
            && let Some(peer) = self.peer.as_deref_mut()
        {
            peer.change_role(Err(exhausted.into()), &mut self.replica, out);
        }
    }

    /// Returns whether the server can process requests. A standalone server always can. An ensemble
    /// member needs a leader.
    pub(crate) fn is_serving(&self) -> bool {
        self.peer.as_deref().is_none_or(QuorumPeer::is_serving)
    }

    /// Returns whether the server accepts clients that want to write.
    pub(super) fn accepts_clients(&self) -> bool {
        self.peer.as_deref().is_none_or(QuorumPeer::accepts_clients)
    }

    /// Returns whether the server accepts only read-only clients, because it has no leader.
    pub(crate) fn is_read_only(&self) -> bool {
        self.peer.as_deref().is_some_and(QuorumPeer::is_read_only)
    }

    /// Returns whether this server determines the order of writes, and expires sessions.
    pub(crate) fn is_ordering_writes(&self) -> bool {
        self.peer.as_deref().is_none_or(QuorumPeer::is_leading)
    }

    /// Returns whether this server is a learner that forwards the writes of clients to its leader.
    pub(super) fn is_forwarding(&self) -> bool {
        self.peer.as_deref().is_some_and(QuorumPeer::is_forwarding)
    }

    /// Returns whether new sessions start as local sessions.
    pub(super) fn opens_local_sessions(&self) -> bool {
        self.is_read_only() || self.local_sessions() != LocalSessions::No
    }

    /// Returns whether a local session may become a global one.
    pub(super) fn upgrades_sessions(&self) -> bool {
        self.local_sessions() == LocalSessions::Upgrade
    }

    fn local_sessions(&self) -> LocalSessions {
        self.peer.as_ref().map_or(LocalSessions::No, |peer| peer.state.settings.local_sessions)
    }

    /// Returns the mode of the server, such as `leader`. Apache's tools expect these words.
    pub(crate) fn mode(&self) -> &'static str {
        self.peer.as_deref().map_or("standalone", QuorumPeer::mode)
    }

    /// Returns the epoch in which this server takes part, or zero for a standalone server.
    pub(crate) fn epoch(&self) -> u32 {
        self.peer.as_ref().map_or(0, |peer| peer.state.epochs.current)
    }

    /// Returns whether all logged transactions have been applied.
    pub(crate) fn is_settled(&self) -> bool {
        self.peer.as_ref().is_none_or(|peer| peer.state.history.tail_len() == 0)
    }
}

//! The role, the state and the metrics of an ensemble member, for operators.

use znode::Moment;

use super::{QuorumPeer, Role};
use crate::core::admin::metrics::Metrics;
use crate::ensemble::zab::leader::Phase as LeaderPhase;
use crate::ensemble::zab::learner::Phase as LearnerPhase;

/// The sizes of the latest, the smallest and the largest proposal in bytes; -1 before the first
/// proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProposalSizes {
    pub(crate) last: i64,
    pub(crate) min: i64,
    pub(crate) max: i64,
}

impl ProposalSizes {
    /// The state before the first proposal.
    pub(crate) const NONE: Self = Self { last: -1, min: -1, max: -1 };

    /// Records the size of a proposal.
    pub(crate) fn note(&mut self, len: usize) {
        let len = i64::try_from(len).unwrap_or(i64::MAX);
        self.last = len;
        self.min = if self.min < 0 { len } else { self.min.min(len) };
        self.max = self.max.max(len);
    }
}

impl QuorumPeer {
    /// Returns the mode of the server, such as `leader`. Apache's tools expect these words.
    pub(crate) fn mode(&self) -> &'static str {
        match &self.role {
            Role::Leading(_) => "leader",
            Role::Learning(learner) if learner.is_observer => "observer",
            Role::Learning(_) => "follower",
            Role::Looking if self.is_read_only() => "read-only",
            Role::Looking => "looking",
        }
    }

    /// Forgets the sizes of the transactions that this server has proposed.
    pub(crate) fn reset_proposal_sizes(&mut self) {
        if let Role::Leading(leader) = &mut self.role {
            leader.sizes = ProposalSizes::NONE;
        }
    }

    /// Returns the sizes of the transactions that this server has proposed, if it is the leader.
    pub(crate) fn proposal_sizes(&self) -> Option<ProposalSizes> {
        match &self.role {
            Role::Leading(leader) => Some(leader.sizes),
            Role::Looking | Role::Learning(_) => None,
        }
    }

    /// Returns the state of the server as text, such as `leading - broadcast`. Apache's servers use
    /// the same texts.
    pub(crate) fn describe(&self) -> &'static str {
        match &self.role {
            Role::Looking => "looking - election",
            Role::Leading(leader) => match leader.phase {
                LeaderPhase::Broadcast => "leading - broadcast",
                LeaderPhase::Synchronization => "leading - synchronization",
                _ => "leading - discovery",
            },
            Role::Learning(learner) => match (learner.is_observer, learner.phase) {
                (false, LearnerPhase::Serving) => "following - broadcast",
                (true, LearnerPhase::Serving) => "observing - broadcast",
                (false, phase) if phase >= LearnerPhase::Receiving => "following - synchronization",
                (true, phase) if phase >= LearnerPhase::Receiving => "observing - synchronization",
                (false, _) => "following - discovery",
                (true, _) => "observing - discovery",
            },
        }
    }

    /// Adds the metrics that exist only for members of an ensemble.
    pub(crate) fn put_metrics(&self, now: Moment, metrics: &mut Metrics) {
        metrics.gauge("quorum_size", self.state.quorums.committed.voters().count());
        metrics.text("peer_state", self.describe());

        let Role::Leading(leader) = &self.role else { return };
        let mut followers = 0;
        let mut non_voters = 0;
        let mut observers = 0;
        for (sid, is_observer) in leader.serving() {
            match (is_observer, self.state.quorums.is_voter(sid)) {
                (true, _) => observers += 1,
                (false, true) => followers += 1,
                (false, false) => non_voters += 1,
            }
        }

        metrics.gauge("learners", leader.learners().count());
        metrics.gauge("synced_followers", followers);
        metrics.gauge("synced_non_voting_followers", non_voters);
        metrics.gauge("synced_observers", observers);
        metrics.gauge("pending_syncs", leader.pending_syncs());

        let uptime = leader.serves_since.map_or(0, |since| now.since(since).as_millis());
        metrics.gauge("leader_uptime", uptime);
        metrics.gauge("last_proposal_size", leader.sizes.last);
        metrics.gauge("max_proposal_size", leader.sizes.max);
        metrics.gauge("min_proposal_size", leader.sizes.min);
    }
}

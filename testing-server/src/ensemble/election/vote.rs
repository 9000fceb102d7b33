//! Votes, and the comparison of two votes.

use znode::__private::proto::Zxid;

use crate::ensemble::quorum::Sid;

/// What a server is doing, as it reports this in its notifications.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerState {
    /// The server looks for a leader.
    Looking,
    /// The server follows a leader.
    Following,
    /// The server is the leader.
    Leading,
    /// The server observes a leader.
    Observing,
}

impl ServerState {
    /// Returns the number that represents this state in messages.
    pub(crate) fn code(self) -> i32 {
        match self {
            Self::Looking => 0,
            Self::Following => 1,
            Self::Leading => 2,
            Self::Observing => 3,
        }
    }

    /// Returns the state that this number represents, if there is one.
    pub(crate) fn of(code: i32) -> Option<Self> {
        [Self::Looking, Self::Following, Self::Leading, Self::Observing]
            .into_iter()
            .find(|state| state.code() == code)
    }
}

/// A vote: the proposed leader, and the latest data of this server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Vote {
    /// The proposed leader.
    pub(crate) leader: Sid,
    /// The zxid of the last transaction in the proposed leader's log.
    pub(crate) zxid: Zxid,
    /// The last epoch in which the proposed leader took part.
    pub(crate) peer_epoch: i64,
}

impl Vote {
    /// The vote for no server. Servers that must not vote, such as observers, use it when they look
    /// for a leader.
    pub(crate) const NONE: Self =
        Self { leader: Sid(i64::MIN), zxid: Zxid(i64::MIN), peer_epoch: i64::MIN };

    /// Returns whether this vote is for a better leader than `other`. The server with the higher
    /// epoch is better, then the one with the higher zxid, then the one with the higher number. The
    /// epoch is compared first (ZOOKEEPER-1081), since a longer log may belong to an epoch that no
    /// quorum has acknowledged. `weight` is the weight of the server in this vote. A server with
    /// the weight zero is never better.
    pub(crate) fn is_better_than(&self, other: &Self, weight: i64) -> bool {
        let rank = |vote: &Self| (vote.peer_epoch, vote.zxid, vote.leader);
        weight != 0 && rank(self) > rank(other)
    }
}

/// A vote, and the state of the server that has sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ballot {
    /// The vote.
    pub(crate) vote: Vote,
    /// The election round in which the vote was sent.
    pub(crate) round: i64,
    /// The state of the voter.
    pub(crate) state: ServerState,
    /// Whether the voter uses one of the oldest message formats, which contain no format version.
    /// In the very oldest, votes contain no epoch.
    pub(crate) has_legacy_format: bool,
}

impl Ballot {
    /// Returns whether two votes support the same result. If both voters already have a leader,
    /// only the leader and its epoch are compared, since the voters may have learned of the leader
    /// in different rounds (ZOOKEEPER-1732, 1805).
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        if self.state == ServerState::Looking || other.state == ServerState::Looking {
            return self.vote == other.vote && self.round == other.round;
        }

        // A legacy message may lack the true epoch, so it is compared by its leader alone.
        let formats_differ = self.has_legacy_format != other.has_legacy_format;
        self.vote.leader == other.vote.leader
            && (formats_differ || self.vote.peer_epoch == other.vote.peer_epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vote(peer_epoch: i64, zxid: i64, leader: i64) -> Vote {
        Vote { leader: Sid(leader), zxid: Zxid(zxid), peer_epoch }
    }

    /// Apache's issue ZOOKEEPER-1081.
    #[test]
    fn higher_epoch_is_more_important_than_a_higher_zxid() {
        assert!(vote(2, 5, 1).is_better_than(&vote(1, 9, 3), 1));
        assert!(vote(2, 6, 1).is_better_than(&vote(2, 5, 3), 1));
        assert!(vote(2, 5, 3).is_better_than(&vote(2, 5, 1), 1));
        assert!(!vote(2, 5, 3).is_better_than(&vote(2, 5, 3), 1));
        assert!(!vote(9, 9, 9).is_better_than(&vote(1, 1, 1), 0), "a leader needs weight");
    }

    /// Apache's issue ZOOKEEPER-1805.
    #[test]
    fn votes_from_different_rounds_can_agree() {
        let settled = |round, zxid, state| Ballot {
            vote: vote(4, zxid, 2),
            round,
            state,
            has_legacy_format: false,
        };
        let follower = settled(7, 70, ServerState::Following);
        assert!(follower.agrees_with(&settled(9, 90, ServerState::Leading)));
        assert!(!follower.agrees_with(&settled(9, 90, ServerState::Looking)));
    }
}

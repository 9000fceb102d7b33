//! Reconfiguration on the leader. The leader activates a new configuration. If it is not a voter
//! there, it hands over to another leader.

use std::cmp::Reverse;

use znode::__private::proto::requests::ReconfigRequest;
use znode::__private::proto::{ErrorCode, JutePut, SessionId, Zxid};

use super::{Leader, LeaderRole, LearnerHandler, Proposer};
use crate::core::Replica;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::roles::RoleChange;
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::ensemble::zab::history::Entry;
use crate::ensemble::zab::packet::{Kind, put};

/// Returns the leader for the next configuration. This leader continues if it is still a voter and
/// its addresses are unchanged. Otherwise, the voter that has logged the most transactions becomes
/// the leader, so that no transaction is lost.
pub(super) fn designated_leader(
    me: Sid,
    quorums: &Quorums,
    next: &QuorumConfig,
    acked_by: impl Fn(Sid) -> Zxid,
) -> Sid {
    if quorums.committed.keeps_voter(me, next) {
        return me;
    }

    // Among equals, the lowest number wins.
    let others = next.voters().filter(|sid| *sid != me);
    others.max_by_key(|sid| (acked_by(*sid), Reverse(*sid))).unwrap_or(me)
}

impl Proposer<'_> {
    /// Returns the configuration that a `reconfig` asks for. `zxid` becomes its version.
    ///
    /// # Errors
    /// The errors are checked in this order: another reconfiguration is in progress, the client
    /// expects another version of the configuration, the requested change is invalid, there are too
    /// few voters, too few voters follow this leader.
    pub(crate) fn next_config(
        &self,
        replica: &mut Replica,
        session: SessionId,
        zxid: Zxid,
        request: &ReconfigRequest<'_>,
    ) -> Result<QuorumConfig, ErrorCode> {
        if self.peer.proposed_version().is_some() {
            return Err(ErrorCode::ReconfigInProgress);
        }

        // The version -1 matches any configuration.
        let current = &self.peer.quorums.committed;
        if request.current_config_id != -1 && request.current_config_id != current.version.0 {
            return Err(ErrorCode::BadVersion);
        }

        match current.changed(request, zxid, replica.settings.standalone_enabled) {
            Ok(next) if self.is_quorum_synced(&next) => Ok(next),
            Ok(_) => {
                let error = "too few voting servers of the new configuration are running and \
                             synchronized with this leader";
                replica.log_refused_reconfig(session, &error);
                Err(ErrorCode::NewConfigNoQuorum)
            }
            Err(error) => {
                replica.log_refused_reconfig(session, &error);
                Err(error.code())
            }
        }
    }

    /// Returns whether a quorum of a configuration has the leader's history. The leader itself
    /// counts, too. Without such a quorum, no server could continue after the configuration is
    /// activated.
    ///
    /// Observers do not count, because they acknowledge no proposal. A server that has just become
    /// an observer may still be connected as a follower, until it learns of its new role.
    fn is_quorum_synced(&self, config: &QuorumConfig) -> bool {
        let synced = |learner: &LearnerHandler| {
            let is_observer =
                learner.is_observer || self.peer.quorums.committed.is_observer(learner.sid);
            !is_observer && learner.is_synchronized()
        };

        config.is_quorum(|sid| {
            let mut learners = self.leader.learners.values();
            sid == self.peer.me || learners.any(|learner| learner.sid == sid && synced(learner))
        })
    }
}

impl Leader {
    /// Tells all learners that a reconfiguration is committed, and which server leads from then on.
    pub(super) fn announce_activation(&self, designated: Sid, entry: &Entry, out: &mut Outbox) {
        let zxid = entry.zxid;
        let mut data = Vec::new();
        data.put(&designated.0);
        let commit = out.encode_packet(|out| put(Kind::CommitAndActivate, zxid, Some(&data), out));

        // An observer has not seen the proposal, so it also gets the transaction.
        data.extend_from_slice(&entry.bytes);
        let inform = out.encode_packet(|out| put(Kind::InformAndActivate, zxid, Some(&data), out));

        for (link, learner) in self.forwarding_learners() {
            let packet = if learner.is_observer { &inform } else { &commit };
            out.send_bytes(link, packet.clone());
        }
    }
}

impl LeaderRole<'_> {
    /// Gives the initial configuration a version when a leader uses it for the first time. The
    /// version is the first zxid of the epoch. So this configuration is newer than the initial
    /// configuration of any server that has not joined yet (ZOOKEEPER-1783).
    pub(super) fn establish_config(&mut self, out: &mut Outbox) {
        if self.peer.quorums.last_seen().version == Zxid::ZERO {
            let version = self.leader.first_zxid();
            let config = QuorumConfig { version, ..self.peer.quorums.committed.clone() };
            self.peer.record_proposed_config(config, &self.replica.settings, out);
        }
    }

    /// Commits the newest configuration that this leader knows. The caller has checked that a
    /// quorum of this configuration follows the leader and has its history.
    pub(super) fn complete_config(&mut self, out: &mut Outbox) {
        let Some(next) = self.peer.quorums.proposed.clone() else { return };

        let acked_by = |sid| {
            let learners = self.leader.learners.values().filter(|learner| learner.sid == sid);
            let followers = learners.filter(|learner| !learner.is_observer);
            followers.map(|follower| follower.acked).max().unwrap_or(Zxid(i64::MIN))
        };
        let designated = designated_leader(self.peer.me, &self.peer.quorums, &next, acked_by);
        self.activate_config(designated, next, out);
    }

    /// Processes a committed reconfiguration. If the next leader is another server, this server
    /// accepts no more learners. Otherwise, learners that cannot connect to the next leader at once
    /// would return, and a quorum of them would keep this server in its role as leader.
    pub(super) fn activate_config(
        &mut self,
        designated: Sid,
        config: QuorumConfig,
        out: &mut Outbox,
    ) {
        self.peer.commit_config(config, &mut self.replica.settings, out);
        if designated == self.peer.me {
            return;
        }

        tracing::info!(new_leader = %designated, "handing leadership over to another server");
        self.leader.successor = Some(designated);

        // The other learners have been told of the next leader, and leave by themselves.
        self.leader.learners.retain(|link, learner| {
            if !learner.is_forwarded_to() {
                out.close(*link);
            }
            learner.is_forwarded_to()
        });
        out.listen(false);
    }

    /// Hands over to the next leader if no learners are left. The leader waits only until the
    /// reconfiguration is applied, so that the client that requested it gets its reply.
    pub(super) fn hand_over_if_no_learners(&self) -> Result<(), RoleChange> {
        let is_applied = self.replica.last_processed >= self.peer.quorums.committed.version;
        match self.leader.successor {
            Some(successor) if is_applied && self.leader.learners.is_empty() => {
                Err(RoleChange::Designate(successor))
            }
            _ => Ok(()),
        }
    }
}

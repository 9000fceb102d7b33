//! Reconfiguration on the leader. The leader activates a new configuration. If it is not a voter
//! there, it hands over to another leader.

use znode::proto::{JutePut, Zxid};

use super::{Leader, LearnerHandler, Stage};
use crate::core::ServerCore;
use crate::core::outbox::Outbox;
use crate::ensemble::peer::{PeerState, QuorumPeer, Role};
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::ensemble::zab::history::Entry;
use crate::ensemble::zab::packet::{Kind, put};

/// Returns the leader for the next configuration. This leader continues if it is still a voter and
/// its addresses are unchanged. Otherwise, the voter that has logged the most transactions becomes
/// the leader, so that no transaction is lost.
pub(super) fn designated(
    me: Sid,
    quorums: &Quorums,
    next: &QuorumConfig,
    acked_by: impl Fn(Sid) -> Zxid,
) -> Sid {
    if quorums.committed.keeps_voter(me, next) {
        return me;
    }
    let others = next.voters().filter(|sid| *sid != me);
    others.max_by_key(|sid| (acked_by(*sid), std::cmp::Reverse(*sid))).unwrap_or(me)
}

impl Leader {
    /// Tells all learners that a reconfiguration is committed, and which server leads from then on.
    pub(super) fn announce_activation(&self, designated: Sid, entry: &Entry, out: &mut Outbox) {
        let mut data = Vec::new();
        data.put(&designated.0);
        let zxid = entry.zxid;
        let commit = out.encode_packet(|out| put(Kind::CommitAndActivate, zxid, Some(&data), out));
        data.extend_from_slice(&entry.bytes);
        let inform = out.encode_packet(|out| put(Kind::InformAndActivate, zxid, Some(&data), out));
        for (link, learner) in self.listeners() {
            out.send_bytes(link, if learner.is_observer { inform.clone() } else { commit.clone() });
        }
    }
}

impl ServerCore {
    /// Discards a proposed configuration if the log does not contain its transaction. This can
    /// happen after a power failure. No quorum can have committed the configuration in this case,
    /// so the leader must not complete it.
    pub(super) fn forget_config_unlogged(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let version = peer.state.quorums.last_seen().version;
        if version.counter() > 0 && version > peer.state.history.last_logged() {
            peer.state.config_seen(
                peer.state.quorums.committed.clone(),
                &self.replica.settings,
                out,
            );
        }
    }

    /// Gives the initial configuration a version when a leader uses it for the first time. The
    /// version is the first zxid of the epoch. So this configuration is newer than the initial
    /// configuration of any server that has not joined yet (ZOOKEEPER-1783).
    pub(super) fn establish_config(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        let Role::Leading(leader) = &peer.role else { return };
        if peer.state.quorums.last_seen().version == Zxid::ZERO {
            let version = leader.first_zxid();
            let config = QuorumConfig { version, ..peer.state.quorums.committed.clone() };
            peer.state.config_seen(config, &self.replica.settings, out);
        }
    }

    /// Commits the newest configuration that this leader knows. The caller has checked that a
    /// quorum of this configuration follows the leader and has its history.
    pub(super) fn complete_config(&mut self, out: &mut Outbox) {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { me, quorums, .. } }) =
            self.peer.as_deref()
        else {
            return;
        };
        let Some(next) = quorums.proposed.clone() else { return };
        let acked_by = |sid| {
            let learners = leader.learners.values().filter(|learner| learner.sid == sid);
            let acked = learners.filter(|learner| !learner.is_observer);
            acked.map(|learner| learner.acked).max().unwrap_or(Zxid(i64::MIN))
        };
        let designated = designated(*me, quorums, &next, acked_by);
        self.reconfigured(designated, next, out);
    }

    /// Processes a committed reconfiguration. If the next leader is another server, this server
    /// accepts no more learners. Otherwise, learners that cannot connect to the next leader at once
    /// would return, and a quorum of them would keep this server in its role as leader.
    pub(super) fn reconfigured(&mut self, designated: Sid, config: QuorumConfig, out: &mut Outbox) {
        if let Some(peer) = &mut self.peer {
            peer.state.commit_config(config, &mut self.replica.settings, out);
        }
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { me, .. } }) =
            self.peer.as_deref_mut()
        else {
            return;
        };
        if designated != *me {
            tracing::info!(new_leader = %designated, "handing leadership over to another server");
            leader.successor = Some(designated);
            leader.learners.retain(|link, learner| {
                if !learner.listens() {
                    out.close(*link);
                }
                learner.listens()
            });
            out.listen(false);
        }
    }

    /// Returns whether a quorum of a configuration has the leader's history. The leader itself
    /// counts, too. Without such a quorum, no server could continue after the configuration is
    /// activated.
    pub(crate) fn is_quorum_synced(&self, config: &QuorumConfig) -> bool {
        let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { me, .. } }) =
            self.peer.as_deref()
        else {
            return false;
        };
        let synced = |learner: &LearnerHandler| {
            !learner.is_observer && matches!(learner.stage, Stage::Synchronized | Stage::Serving)
        };
        config.is_quorum(|sid| {
            let mut learners = leader.learners.values();
            sid == *me || learners.any(|learner| learner.sid == sid && synced(learner))
        })
    }

    /// Hands over to the next leader if no learners are left. The leader waits only until the
    /// reconfiguration is applied, so that the client that requested it gets its reply.
    pub(crate) fn hand_over_alone(&mut self, out: &mut Outbox) {
        let last_processed = self.replica.last_processed;
        if let Some(QuorumPeer { role: Role::Leading(leader), state: PeerState { quorums, .. } }) =
            self.peer.as_deref()
            && leader.learners.is_empty()
            && last_processed >= quorums.committed.version
        {
            self.hand_over(out);
        }
    }

    /// Follows the next leader if a reconfiguration has determined one. Returns whether this is the
    /// case.
    pub(super) fn hand_over(&mut self, out: &mut Outbox) -> bool {
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) = self.peer.as_deref() else {
            return false;
        };
        let Some(successor) = leader.successor else { return false };
        self.take_role(successor, out);
        true
    }
}

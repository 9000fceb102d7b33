//! Checks the simulated servers after each step and at the end of a run.

use znode::__private::proto::Zxid;

use super::world::{Server, World};
use crate::core::ServerCore;
use crate::ensemble::peer::Role;
use crate::ensemble::quorum::Sid;
use crate::ensemble::zab::history::Entry;
use crate::ensemble::zab::leader::Phase as Leading;

impl World {
    /// Checks a server after a step, and records the transactions that it has applied.
    pub(super) fn check_server(&mut self, server: usize) {
        let Some(core) = &self.servers[server].core else { return };
        let Some(peer) = core.peer.as_deref() else { return };
        assert_eq!(peer.state.protocol_violation, None, "a server violates the protocol");
        let epochs = self.servers[server].disk.epochs;
        let is_accepted = epochs.accepted >= epochs.current;
        assert!(is_accepted, "the current epoch was never accepted: {epochs:?}");

        if let Role::Leading(leader) = &peer.role
            && leader.phase == Leading::Broadcast
        {
            self.oracle.record_leader(leader.epoch, server);
        }
        self.oracle.record_config(&peer.state.quorums.committed);

        let is_serving = peer.is_serving();
        let last = core.replica.last_processed;
        let started = is_serving && !self.servers[server].was_serving;
        self.servers[server].was_serving = is_serving;
        self.servers[server].terms += u32::from(started);

        let applied_before = self.servers[server].applied;
        // When a server begins to serve, all its transactions are committed, including those that
        // it read from its own log.
        let from_log: Vec<Entry> = if started && !self.in_memory {
            let last_index = self.oracle.index(last);
            let last_checked = self.committed_at(last_index.min(applied_before));
            let log = self.servers[server].disk.after(last_checked);
            log.filter(|entry| entry.zxid <= last).cloned().collect()
        } else {
            Vec::new()
        };
        let core = self.servers[server].core.as_mut();
        let Some(peer) = core.and_then(|core| core.peer.as_deref_mut()) else { return };
        let applied = std::mem::take(&mut peer.state.history.fresh);

        let (first_index, entries) = if from_log.is_empty() {
            (applied_before, applied)
        } else {
            (self.oracle.index(self.before(&from_log)), from_log)
        };
        for (index, entry) in (first_index..).zip(entries) {
            if self.oracle.applies(index, &entry) {
                self.assert_durable(entry.zxid);
            }
        }
        self.servers[server].applied = self.oracle.index(last);
    }

    fn before(&self, entries: &[Entry]) -> Zxid {
        Zxid(entries.first().map_or(0, |entry| entry.zxid.0 - 1))
    }

    /// Returns the transactions in a snapshot that a learner got from its leader, if they are not
    /// applied anywhere yet. Only the leader may have them in its log.
    pub(super) fn unapplied_in_snapshot(&self, learner: usize, zxid: Zxid) -> Vec<Entry> {
        let peer = self.servers[learner].core.as_ref().and_then(|core| core.peer.as_deref());
        let Some(Role::Learning(learner)) = peer.map(|peer| &peer.role) else { return Vec::new() };
        let leader = usize::try_from(learner.leader.0 - 1).expect("few servers");
        let known = self.servers[leader].disk.after(self.oracle.last());
        known.filter(|entry| entry.zxid <= zxid).cloned().collect()
    }

    fn committed_at(&self, index: usize) -> Zxid {
        self.oracle.at(index)
    }

    /// Checks that a quorum has a committed transaction on disk, so that it survives a crash of any
    /// servers.
    fn assert_durable(&self, zxid: Zxid) {
        if self.in_memory {
            return;
        }
        let holds = |sid: &Sid| {
            let server = usize::try_from(sid.0 - 1).expect("few servers");
            self.servers[server].disk.held(zxid)
        };
        for config in self.oracle.required_configs(zxid) {
            let committed = config.is_quorum(|sid| holds(&sid));
            assert!(committed, "{zxid}: too few servers have it on disk: {config:?}");
        }
    }

    /// Returns whether a leader serves clients.
    pub(super) fn has_leader(&self) -> bool {
        self.servers
            .iter()
            .filter_map(|server| server.core.as_ref())
            .any(ServerCore::is_ordering_writes)
    }

    /// Returns whether one leader serves clients, and all other servers follow it with the same
    /// data.
    pub(super) fn is_settled(&self) -> bool {
        let cores = self.servers.iter().map(|server| server.core.as_ref());
        let Some(cores) = cores.collect::<Option<Vec<_>>>() else { return false };
        let last = self.oracle.last();
        let settled = |core: &&ServerCore| {
            core.is_serving()
                && core.replica.last_processed.max(last) == core.replica.last_processed
                && core.peer.as_ref().is_some_and(|peer| peer.state.history.tail_len() == 0)
        };
        cores.iter().all(settled)
            && cores.iter().filter(|core| core.is_ordering_writes()).count() == 1
    }

    /// Returns the digest and the sessions of each server. They must be equal once the servers
    /// agree.
    pub(super) fn digests(&mut self) -> Vec<(u64, Vec<(i64, u128)>)> {
        let digest = |server: &mut Server| {
            let core = server.core.as_mut().expect("the server is running");
            assert_eq!(core.replica.stats.digest_mismatches, 0, "digest mismatch");
            let digest = core.replica.tree.digest();
            let sessions = core.replica.sessions.iter().filter(|session| session.is_global());
            let sessions = sessions.map(|session| (session.id.0, session.timeout.as_millis()));
            (digest, sessions.collect())
        };
        self.servers.iter_mut().map(digest).collect()
    }
}

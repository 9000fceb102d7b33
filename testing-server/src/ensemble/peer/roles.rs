//! Changes of a server's role: it looks for a leader, takes the role that an election has given it,
//! and leaves this role again. Its data may be replaced in between.

use znode::Moment;
use znode::proto::Zxid;

use super::{Reading, Role};
use crate::core::Replica;
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::outbox::Outbox;
use crate::core::tree::CONFIG_PATH;
use crate::core::tree::node::Image;
use crate::ensemble::election::UNTRUSTED;
use crate::ensemble::election::vote::Vote;
use crate::ensemble::quorum::Sid;
use crate::ensemble::quorum::text::print;

impl ServerCore {
    /// Starts this server as an ensemble member, or restarts it. All its earlier connections are
    /// closed.
    pub(crate) fn peer_starts(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        peer.mesh.clear();
        peer.election.starts();
        peer.unavailable_since = None;
        self.leave_role(out);
        self.look(out);
    }

    /// Gives up the current role and looks for a leader. `why` is the reason for the log.
    pub(crate) fn step_down(&mut self, why: &str, out: &mut Outbox) {
        if let Some(peer) = self.peer.as_deref() {
            tracing::info!(myid = peer.me.0, reason = why, "looking for a leader");
        }
        self.leave_role(out);
        self.look(out);
    }

    fn look(&mut self, out: &mut Outbox) {
        let last_processed = self.replica.last_processed;
        let Some(peer) = self.peer.as_deref_mut() else { return };
        if peer.is_reloading {
            return;
        }
        let mut last = peer.history.last_logged().max(last_processed);
        if peer.injected.is(Bug::TailNotCounted) {
            last = last_processed;
        }
        let after = peer.settings.read_only_after.filter(|_| peer.is_trusted);
        peer.reading = Reading::From(after.map_or(Moment::NEVER, |after| self.replica.now + after));
        let zxid = if peer.is_trusted { last } else { UNTRUSTED };
        let own = Vote { leader: peer.me, zxid, peer_epoch: i64::from(peer.epochs.current) };
        let vote = match peer.quorums.committed.is_voter(peer.me) {
            true => own,
            // A server that will become a voter may not know this yet, so it cannot vote for
            // itself. It can still vote for another server whose history is at least as new.
            false if peer.quorums.is_voter(peer.me) => Vote { leader: Vote::NONE.leader, ..own },
            false => Vote::NONE,
        };
        peer.election_began = Some(self.replica.now);
        self.replica.stats.looking += 1;
        let mut messages = Vec::new();
        peer.election.look(self.replica.now, vote, &peer.quorums, &mut messages);
        self.send_votes(&messages, out);
        self.peer_tick(out);
    }

    /// Takes the role that this server has after an election: it leads or follows.
    pub(crate) fn elected(&mut self, leader: Sid, out: &mut Outbox) {
        // Disconnect read-only clients, so that they do not mistake new data for the old state.
        if self.is_read_only() {
            self.replica.cut_off_clients(out);
        }
        self.count_election();
        let Some(peer) = self.peer.as_deref() else { return };
        if leader == peer.me { self.lead(out) } else { self.follow(leader, out) }
    }

    /// Closes all connections to clients and to other servers. Discards the changes that were
    /// prepared for transactions and not applied yet. The log records of these transactions are
    /// kept.
    pub(crate) fn leave_role(&mut self, out: &mut Outbox) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        peer.unavailable_since.get_or_insert(self.replica.now);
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

    /// Starts to process requests in a new epoch.
    pub(crate) fn begin_epoch(&mut self, epoch: u32, first_zxid: Zxid) {
        let Some(peer) = self.peer.as_deref_mut() else { return };
        peer.history.begin_epoch(first_zxid);
        peer.election.established(epoch);
        self.replica.last_processed = self.replica.last_processed.max(first_zxid);
        self.replica.last_prepared = self.replica.last_processed;
        self.write_config();
        self.count_unavailable_time();
        // Digests of the tree are predicted from now on.
        let digest = self.replica.tree.digest();
        self.replica.outstanding.clear(&mut self.replica.tree.acls, digest);
    }

    /// Writes the configuration of the ensemble to the node in which clients read it. No
    /// transaction is needed for this, since each server does the same.
    fn write_config(&mut self) {
        let Some(peer) = self.peer.as_deref() else { return };
        let config = &peer.quorums.committed;
        let (text, version) = (print(config), config.version);
        let image = Image::new(CONFIG_PATH, Some(text.as_bytes()));
        self.replica.tree.set_data(image, -1, version, self.replica.wall_ms(self.replica.now));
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
            peer.history.restart(last);
            peer.is_trusted = is_trusted;
            peer.is_reloading = false;
        }
        self.look(out);
    }
}

//! The state that a member of an ensemble keeps when its role changes.

use std::time::Duration;

use znode::__private::proto::Zxid;
use znode::Moment;

use super::{Epochs, PeerSettings};
use crate::core::Replica;
use crate::core::injected_bugs::{Bug, InjectedBug};
use crate::ensemble::election::Election;
use crate::ensemble::election::mesh::Mesh;
use crate::ensemble::quorum::member::MemberAddress;
use crate::ensemble::quorum::text::print;
use crate::ensemble::quorum::{QuorumConfig, Quorums, Sid};
use crate::ensemble::zab::history::History;

/// The state that a member of an ensemble keeps when its role changes.
#[derive(Debug)]
pub(crate) struct PeerState {
    pub(crate) me: Sid,
    /// The addresses at which other members connect to this server.
    pub(crate) addresses: Vec<MemberAddress>,
    pub(crate) settings: PeerSettings,
    pub(crate) quorums: Quorums,
    pub(crate) epochs: Epochs,
    pub(crate) history: History,
    pub(crate) election: Election,
    /// The time at which the server began to look for a leader; `None` while it has one.
    pub(super) election_began: Option<Moment>,
    /// The time at which the server started or last served clients; `None` while it serves them.
    pub(super) unavailable_since: Option<Moment>,
    pub(super) mesh: Mesh,
    /// Whether the server still has all data that it has ever acknowledged. If not, it does not
    /// vote.
    pub(crate) is_trusted: bool,
    /// Whether the server is loading its files again. In the meantime, it does not take part in the
    /// ensemble.
    pub(crate) is_reloading: bool,
    /// Whether the server accepts read-only clients while it looks for a leader.
    pub(super) read_only: ReadOnlyMode,
    /// The bug that a test has injected.
    pub(crate) injected: InjectedBug,
    /// A description of how another server has violated the protocol. Simulations check that this
    /// never happens.
    #[cfg(test)]
    pub(crate) protocol_violation: Option<String>,
}

/// Whether a server that looks for a leader accepts read-only clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOnlyMode {
    /// The server accepts no read-only clients before this time.
    From(Moment),
    /// The server accepts read-only clients. They may read outdated data.
    Open,
}

impl PeerState {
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
            is_trusted: true,
            is_reloading: false,
            read_only: ReadOnlyMode::From(Moment::NEVER),
            injected: InjectedBug::default(),
            #[cfg(test)]
            protocol_violation: None,
            settings,
        }
    }

    /// Sets whether the server still has all data that it has ever acknowledged. If not, it neither
    /// votes nor leads until it has received the history of a leader.
    pub(crate) fn trust_data(&mut self, is_complete: bool) {
        self.is_trusted = is_complete || self.injected.is(Bug::MissingDataTrusted);
    }

    /// Starts to process requests in a new epoch. Returns for how long the server has served no
    /// clients.
    pub(crate) fn begin_epoch(
        &mut self,
        replica: &mut Replica,
        epoch: u32,
        first_zxid: Zxid,
    ) -> Option<Duration> {
        self.history.begin_epoch(first_zxid);
        self.election.set_epoch(epoch);
        let config = &self.quorums.committed;
        replica.begin_epoch(first_zxid, &print(config), config.version);

        let unavailable = replica.now.since(self.unavailable_since.take()?);
        replica.stats.unavailable.note_time(unavailable);
        Some(unavailable)
    }

    /// Records in the metrics how long an election has taken. As in Apache's servers, an observer
    /// does not count the elections of others. A leader that a reconfiguration has determined was
    /// not elected.
    pub(super) fn record_election_time(&mut self, replica: &mut Replica) {
        if let Some(began) = self.election_began.take()
            && !self.quorums.committed.is_observer(self.me)
        {
            replica.stats.elections.note_time(replica.now.since(began));
        }
    }
}

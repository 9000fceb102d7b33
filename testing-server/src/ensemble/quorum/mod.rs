//! The members of an ensemble, and the rules for a quorum.
//!
//! | module | content |
//! |---|---|
//! | [`member`] | one member of the configuration |
//! | [`change`] | computes a new configuration from a client's request |
//! | [`text`] | the text format of configurations |

pub(crate) mod change;
pub(crate) mod member;
pub(crate) mod text;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use znode::__private::proto::Zxid;

use member::Member;

/// The number of a server in its ensemble, which the file `myid` contains.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sid(pub(crate) i64);

impl fmt::Debug for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s{}", self.0)
    }
}

impl fmt::Display for Sid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "server.{}", self.0)
    }
}

/// One version of an ensemble's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QuorumConfig {
    /// The zxid of the transaction that created this version, or zero for the initial
    /// configuration.
    pub(crate) version: Zxid,
    /// All members.
    pub(crate) members: BTreeMap<Sid, Member>,
    /// The groups of voters, if quorums are hierarchical. If there are groups, a quorum needs a
    /// majority in more than half of the groups. Otherwise, it needs a majority of all voters.
    pub(crate) groups: BTreeMap<i64, BTreeSet<Sid>>,
    /// The weights of voters in their groups. A voter that is not in this map has the weight one.
    pub(crate) weights: BTreeMap<Sid, i64>,
}

impl QuorumConfig {
    /// Creates a configuration without groups, in which a majority of all voters is a quorum.
    pub(crate) fn majority(members: BTreeMap<Sid, Member>) -> Self {
        Self { version: Zxid::ZERO, members, groups: BTreeMap::new(), weights: BTreeMap::new() }
    }

    /// Returns whether there are no groups, so that a majority of all voters is a quorum.
    pub(crate) fn is_majority(&self) -> bool {
        self.groups.is_empty() && self.weights.is_empty()
    }

    /// Returns all voters, sorted by number.
    pub(crate) fn voters(&self) -> impl Iterator<Item = Sid> {
        self.members.iter().filter(|(_, member)| member.votes()).map(|(sid, _)| *sid)
    }

    /// Returns whether a server is a voter.
    pub(crate) fn is_voter(&self, sid: Sid) -> bool {
        self.members.get(&sid).is_some_and(Member::votes)
    }

    /// Returns the weight of a server's vote. It is zero if the server is not a voter.
    pub(crate) fn weight(&self, sid: Sid) -> i64 {
        if self.is_voter(sid) { self.weights.get(&sid).copied().unwrap_or(1) } else { 0 }
    }

    /// Returns whether the voters for which `agrees` returns `true` form a quorum.
    pub(crate) fn is_quorum(&self, agrees: impl Fn(Sid) -> bool) -> bool {
        if self.groups.is_empty() {
            let all = self.voters().count();
            return self.voters().filter(|sid| agrees(*sid)).count() > all / 2;
        }

        let mut groups = 0;
        let mut agreeing_groups = 0;
        for group in self.groups.values() {
            let total_weight = self.group_weight(group, |_| true);
            // As in Apache ZooKeeper, a group without weight does not count at all.
            if total_weight > 0 {
                groups += 1;
                if self.group_weight(group, &agrees) > total_weight / 2 {
                    agreeing_groups += 1;
                }
            }
        }
        agreeing_groups > groups / 2
    }

    /// Returns whether a server is an observer. The result is `false` if the server is not a
    /// member.
    pub(crate) fn is_observer(&self, sid: Sid) -> bool {
        self.members.get(&sid).is_some_and(|member| !member.votes())
    }

    /// Returns the address for clients without TLS in the line of a server.
    pub(crate) fn client_address(&self, sid: Sid) -> Option<&(String, u16)> {
        self.members.get(&sid)?.client.as_ref()
    }

    /// Returns whether the same servers form a quorum in both configurations.
    pub(crate) fn has_quorums_of(&self, other: &Self) -> bool {
        self.voters().eq(other.voters())
            && (&self.groups, &self.weights) == (&other.groups, &other.weights)
    }

    /// Returns whether two configurations differ at most in their versions.
    pub(crate) fn is_same_but_version(&self, other: &Self) -> bool {
        let Self { version: _, members, groups, weights } = self;
        (members, groups, weights) == (&other.members, &other.groups, &other.weights)
    }

    /// Returns whether a server is a voter both in this configuration and in `next`, with the same
    /// addresses for its learners.
    pub(crate) fn keeps_voter(&self, sid: Sid, next: &Self) -> bool {
        let quorum_addresses = |config: &Self| {
            let member = config.members.get(&sid).filter(|member| member.votes())?;
            let addresses = member.addresses.iter().map(|at| (at.host.clone(), at.quorum_port));
            Some(addresses.collect::<BTreeSet<_>>())
        };
        quorum_addresses(self).is_some_and(|before| quorum_addresses(next) == Some(before))
    }

    fn group_weight(&self, group: &BTreeSet<Sid>, counts: impl Fn(Sid) -> bool) -> i64 {
        let weights = group.iter().filter(|sid| counts(**sid)).map(|sid| self.weight(*sid));
        // Only a message from an unknown peer can contain weights that are this large.
        weights.fold(0, i64::saturating_add)
    }
}

/// The configurations that currently determine what a quorum is. Usually, this is only the
/// committed configuration. During a reconfiguration, a quorum is also required in the proposed
/// one.
#[derive(Debug, Clone)]
pub(crate) struct Quorums {
    /// The configuration that was committed last.
    pub(crate) committed: QuorumConfig,
    /// The configuration that was proposed last; `None` if it is already committed or was given up.
    pub(crate) proposed: Option<QuorumConfig>,
    /// The committed configuration as text, which every election message contains.
    printed: String,
}

impl Quorums {
    /// Creates the state for a committed configuration, while no reconfiguration is in progress.
    pub(crate) fn new(committed: QuorumConfig) -> Self {
        Self { printed: text::print(&committed), committed, proposed: None }
    }

    /// Returns the committed configuration as text for other servers.
    pub(crate) fn printed(&self) -> &str {
        &self.printed
    }

    fn all(&self) -> impl Iterator<Item = &QuorumConfig> {
        std::iter::once(&self.committed).chain(&self.proposed)
    }

    /// Processes a configuration that was proposed, or that a leader has reported as its newest. If
    /// this configuration is newer than the committed one, a quorum in both is required from now
    /// on. Otherwise, no reconfiguration is in progress any more. Returns whether the state has
    /// changed.
    pub(crate) fn record_proposed(&mut self, config: QuorumConfig) -> bool {
        let proposed = Some(config).filter(|config| config.version > self.committed.version);
        let version = |config: &Option<QuorumConfig>| config.as_ref().map(|config| config.version);

        // A version identifies exactly one configuration.
        if version(&proposed) == version(&self.proposed) {
            return false;
        }
        self.proposed = proposed;
        true
    }

    /// Commits a configuration if it is newer than the committed one. Returns the previous
    /// configuration in this case, otherwise `None`.
    pub(crate) fn commit(&mut self, config: QuorumConfig) -> Option<QuorumConfig> {
        if config.version <= self.committed.version {
            return None;
        }

        self.printed = text::print(&config);
        let before = std::mem::replace(&mut self.committed, config);
        // A newer proposal is still in progress.
        self.proposed.take_if(|proposed| proposed.version <= self.committed.version);
        Some(before)
    }

    /// Returns the newest configuration that this server knows, even if it is only proposed.
    pub(crate) fn last_seen(&self) -> &QuorumConfig {
        self.proposed.as_ref().unwrap_or(&self.committed)
    }

    /// Returns whether a server is a voter in the committed or in the proposed configuration.
    pub(crate) fn is_voter(&self, sid: Sid) -> bool {
        self.all().any(|config| config.is_voter(sid))
    }

    /// Returns the voters of the committed and of the proposed configuration, sorted by number.
    pub(crate) fn voters(&self) -> BTreeSet<Sid> {
        self.all().flat_map(QuorumConfig::voters).collect()
    }

    /// Returns the weight of a server's vote. If the committed and the proposed configuration have
    /// different weights, returns the higher one.
    pub(crate) fn weight(&self, sid: Sid) -> i64 {
        self.last_seen().weight(sid).max(self.committed.weight(sid))
    }

    /// Returns whether the voters for which `agrees` returns `true` are a quorum both in the
    /// committed and in the proposed configuration.
    pub(crate) fn is_quorum(&self, agrees: impl Fn(Sid) -> bool) -> bool {
        self.all().all(|config| config.is_quorum(&agrees))
    }

    /// Returns the description of a member. If the committed and the proposed configuration differ,
    /// the proposed one counts.
    pub(crate) fn member(&self, sid: Sid) -> Option<&Member> {
        self.last_seen().members.get(&sid).or_else(|| self.committed.members.get(&sid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> QuorumConfig {
        text::parse(text).unwrap()
    }

    fn agrees(config: &QuorumConfig, sids: &[i64]) -> bool {
        config.is_quorum(|sid| sids.contains(&sid.0))
    }

    #[test]
    fn exactly_half_of_the_voters_are_not_a_quorum() {
        let four = config(
            "server.1=a:1:2\nserver.2=a:1:2\nserver.3=a:1:2\nserver.4=a:1:2\n\
             server.5=a:1:2:observer",
        );
        assert!(!agrees(&four, &[1, 2]));
        assert!(agrees(&four, &[1, 2, 3]));
    }

    #[test]
    fn observers_do_not_count_for_a_quorum() {
        let three = config("server.1=a:1:2\nserver.2=a:1:2:observer\nserver.3=a:1:2");
        assert!(!agrees(&three, &[1, 2]));
        assert!(agrees(&three, &[1, 3]));
    }

    #[test]
    fn quorum_needs_majorities_in_a_majority_of_the_groups() {
        let text: String = (1..=9).map(|sid| format!("server.{sid}=a:1:2\n")).collect();
        let groups = config(&format!("{text}group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9"));
        assert!(agrees(&groups, &[1, 2, 4, 5]));
        assert!(!agrees(&groups, &[1, 2, 3, 4, 7]));
    }

    #[test]
    fn groups_in_which_all_weights_are_zero_do_not_count_for_a_quorum() {
        let text: String = (1..=4).map(|sid| format!("server.{sid}=a:1:2\n")).collect();
        let tail = "group.1=1:2:3\ngroup.2=4\nweight.4=0";
        let groups = config(&format!("{text}{tail}"));
        assert!(agrees(&groups, &[1, 2]));
        assert_eq!(groups.weight(Sid(99)), 0, "an unknown server");
    }

    #[test]
    fn largest_possible_weights_do_not_cause_an_overflow() {
        let text = "server.1=a:1:2\nserver.2=a:1:3\ngroup.1=1:2";
        let max = i64::MAX;
        let heavy = config(&format!("{text}\nweight.1={max}\nweight.2={max}"));
        assert!(agrees(&heavy, &[1]));
    }

    #[test]
    fn reconfiguration_needs_a_quorum_of_both_configurations() {
        let old = config("server.1=a:1:2\nserver.2=a:1:2\nserver.3=a:1:2");
        let new = config("server.3=a:1:2\nserver.4=a:1:2\nserver.5=a:1:2");
        let both = Quorums { proposed: Some(new), ..Quorums::new(old) };
        assert!(!both.is_quorum(|sid| sid.0 <= 3));
        assert!(both.is_quorum(|sid| [2, 3, 4].contains(&sid.0)));
    }

    #[test]
    fn proposed_configuration_adds_voters_before_it_is_committed() {
        let at = |version: i64, text: &str| config(&format!("{text}\nversion={version:x}"));
        let three = "server.1=a:1:2\nserver.2=a:1:2\nserver.3=a:1:2";
        let mut quorums = Quorums::new(at(5, three));
        assert!(!quorums.record_proposed(at(5, three)), "already committed");
        assert!(quorums.record_proposed(at(9, "server.1=a:1:2\nserver.4=a:1:2")));
        assert!(!quorums.record_proposed(at(9, three)), "same version");
        assert!(quorums.is_voter(Sid(4)) && quorums.is_voter(Sid(3)));
        // A leader that does not know the proposed configuration leads, so the proposal was never
        // committed.
        assert!(quorums.record_proposed(at(5, three)));
        assert!(!quorums.is_voter(Sid(4)));

        quorums.record_proposed(at(9, "server.1=a:1:2\nserver.4=a:1:2"));
        assert!(quorums.commit(at(5, three)).is_none(), "older than the committed one");
        assert_eq!(quorums.commit(at(7, three)).unwrap().version, Zxid(5));
        assert_eq!(quorums.last_seen().version, Zxid(9));
        assert!(quorums.commit(at(9, "server.1=a:1:2\nserver.4=a:1:2")).is_some());
        assert!(quorums.proposed.is_none() && !quorums.is_voter(Sid(3)));
    }

    /// A server with a changed election port keeps its vote.
    #[test]
    fn server_with_a_changed_role_or_address_loses_its_vote() {
        let before = config("server.1=a:1:2\nserver.2=b:1:2");
        let keeps = |text: &str| before.keeps_voter(Sid(1), &config(text));
        assert!(keeps("server.1=a:1:7;9\nserver.3=c:1:2"), "the election port may change");
        assert!(!keeps("server.1=a:7:2\nserver.2=b:1:2"));
        assert!(!keeps("server.1=a:1:2:observer\nserver.2=b:1:2"));
        assert!(!keeps("server.2=b:1:2"));
    }
}

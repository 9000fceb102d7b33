//! The rules of a transaction: what a client does next, depending on the votes and the decision.
//!
//! This module is sans-IO. A plan is written as one ZooKeeper transaction that checks everything
//! the plan is based on. If any of that has changed, nothing is written, and the client reads the
//! nodes again. So any client may decide, and several may try at the same time.

use std::collections::BTreeMap;

use super::decision::{AbortReason, Decision, TransactionRole, Vote};
use super::record::Record;

/// What a client has read from the nodes of a transaction. Some parts may be older than others.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) record: Record,
    /// The nodes of the participants that have not yet applied the decision, by name.
    pub(super) votes: BTreeMap<String, StoredVote>,
}

impl View {
    /// Returns what is stored in the node of the client with this role. Returns `None` for the
    /// coordinator, and for a participant whose node was deleted.
    pub(super) fn stored_vote(&self, role: &TransactionRole) -> Option<StoredVote> {
        match role {
            TransactionRole::Participant(name) => self.votes.get(name).copied(),
            TransactionRole::Coordinator => None,
        }
    }
}

/// The vote in a participant's node, and the version of that node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StoredVote {
    pub(super) vote: Option<Vote>,
    pub(super) version: i32,
}

/// What a client wants to do in a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    Vote(Vote),
    /// Get the decision if there is one.
    Await,
    /// Get a decision now, and abort the transaction if votes are missing.
    ForceDecision,
    /// Abort the transaction, whatever the votes are.
    Withdraw,
}

/// What a client has to do next in a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// The transaction is decided: return the decision.
    Decided(Decision),
    /// The participant has already cast this vote, and now wants to cast the other one.
    Contradicts(Vote),
    /// Votes are missing: wait.
    Wait,
    Write(Plan),
}

/// A write to the nodes of a transaction. It is executed completely or not at all, and only if the
/// transaction is still undecided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Plan {
    /// The participant's own vote, and the version of its node, which has no vote yet.
    pub(super) vote: Option<(Vote, i32)>,
    /// The participants' nodes that must still have these versions.
    pub(super) checks: Vec<(String, i32)>,
    pub(super) decision: Option<Decision>,
}

/// Returns what a client has to do next in a transaction. This depends on what the client has read
/// (`view`), on its `role`, and on what it wants to do (`intent`).
pub(super) fn next_step(view: &View, role: &TransactionRole, intent: Intent) -> Step {
    let stored = view.stored_vote(role);

    // A vote cannot be changed. That is an error even if the transaction is already decided.
    if let Intent::Vote(vote) = intent
        && let Some(StoredVote { vote: Some(previous), .. }) = stored
        && vote != previous
    {
        return Step::Contradicts(previous);
    }
    if let Some(decision) = &view.record.decision {
        return Step::Decided(decision.clone());
    }

    // A vote that is already stored is not written again.
    let new_vote = match (intent, stored) {
        (Intent::Vote(vote), Some(StoredVote { vote: None, version })) => Some((vote, version)),
        _ => None,
    };
    let tally = count_votes(view, role, new_vote.map(|(vote, _)| vote));
    let decision = decide(tally, role, intent);
    if new_vote.is_none() && decision.is_none() {
        return Step::Wait;
    }

    // A no or a withdrawal is sufficient alone. All other decisions depend on the votes of all
    // participants.
    let depends_on_all_votes = match &decision {
        Some(Decision::Committed { .. }) => true,
        Some(Decision::Aborted { reason, .. }) => matches!(reason, AbortReason::Late { .. }),
        None => false,
    };
    let mut checks = Vec::new();
    for (name, stored) in &view.votes {
        // The client's own node is always checked, unless the write of its vote already does that.
        let needs_check =
            if is_participant(role, name) { new_vote.is_none() } else { depends_on_all_votes };
        if needs_check {
            checks.push((name.clone(), stored.version));
        }
    }

    Step::Write(Plan { vote: new_vote, checks, decision })
}

struct Tally {
    /// A participant that has voted no.
    voted_no: Option<String>,
    /// The participants that have not voted.
    missing: Vec<String>,
}

/// Counts the votes that were read, and the vote that the client with this role is about to cast.
fn count_votes(view: &View, role: &TransactionRole, new_vote: Option<Vote>) -> Tally {
    let mut tally = Tally { voted_no: None, missing: Vec::new() };
    for name in &view.record.header.participants {
        let stored = view.votes.get(name).and_then(|stored| stored.vote);
        let vote = if is_participant(role, name) { stored.or(new_vote) } else { stored };
        match vote {
            Some(Vote::Yes) => {}
            Some(Vote::No) => tally.voted_no = Some(name.clone()),
            None => tally.missing.push(name.clone()),
        }
    }
    tally
}

/// Returns the decision that follows from the votes and the intent, if there is one yet.
fn decide(tally: Tally, role: &TransactionRole, intent: Intent) -> Option<Decision> {
    if intent == Intent::Withdraw {
        return Some(Decision::Aborted { by: role.clone(), reason: AbortReason::Withdrawn });
    }
    if let Some(name) = tally.voted_no {
        let by = TransactionRole::Participant(name);
        return Some(Decision::Aborted { by, reason: AbortReason::Refused });
    }
    if tally.missing.is_empty() {
        return Some(Decision::Committed { by: role.clone() });
    }
    if intent == Intent::ForceDecision {
        let reason = AbortReason::Late { missing: tally.missing };
        return Some(Decision::Aborted { by: role.clone(), reason });
    }
    None
}

/// Returns whether `role` is that of the participant with this name.
fn is_participant(role: &TransactionRole, name: &str) -> bool {
    matches!(role, TransactionRole::Participant(own_name) if own_name == name)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::super::record::Header;
    use super::*;

    /// The nodes of a transaction, with all their earlier states.
    struct Store {
        current: View,
        version: i32,
        before: Vec<(View, i32)>,
    }

    impl Store {
        fn new(count: usize) -> Self {
            let participants: Vec<_> = (0..count).map(|index| format!("p{index}")).collect();
            let cast = StoredVote { vote: None, version: 0 };
            let votes = participants.iter().map(|name| (name.clone(), cast)).collect();
            let (guid, timeout) = (String::new(), Duration::ZERO);
            let header = Header { guid, timeout, participants, payload: Vec::new() };
            let current = View { record: Record { header, decision: None }, votes };
            Self { current, version: 0, before: Vec::new() }
        }

        /// Returns what a client reads if its server is `behind` writes late. The votes may be
        /// newer than the decision, because the decision is read first.
        fn seen(&self, behind: usize, further: usize) -> (View, i32) {
            let all = self.before.len();
            let at = |index: usize| {
                self.before.get(index).map_or((&self.current, self.version), |(view, v)| (view, *v))
            };
            let first = all - behind.min(all);
            let (record, version) = at(first);
            let (later, _) = at(first + further);
            let (record, votes) = (record.record.clone(), later.votes.clone());
            (View { record, votes }, version)
        }

        /// Writes a plan as ZooKeeper would. Returns `false` if a node that the plan depends on has
        /// changed.
        fn write(&mut self, client: &TransactionRole, plan: &Plan, version: i32) -> bool {
            let has_version = |(name, version): &(String, i32)| {
                self.current.votes.get(name).is_some_and(|cast| cast.version == *version)
            };
            let own = match (client, plan.vote) {
                (TransactionRole::Participant(name), Some((_, version))) => {
                    Some((name.clone(), version))
                }
                _ => None,
            };
            if version != self.version || !plan.checks.iter().chain(&own).all(has_version) {
                return false;
            }
            self.before.push((self.current.clone(), self.version));
            if let (Some((name, version)), Some((vote, _))) = (own, plan.vote) {
                let cast = StoredVote { vote: Some(vote), version: version + 1 };
                self.current.votes.insert(name, cast);
            }
            if let Some(decision) = &plan.decision {
                self.current.record.decision = Some(decision.clone());
                self.version += 1;
            }
            true
        }

        fn votes(&self) -> Vec<Option<Vote>> {
            self.current.votes.values().map(|cast| cast.vote).collect()
        }
    }

    fn intent(what: u8) -> Intent {
        match what {
            0..=5 => Intent::Vote(Vote::Yes),
            6 => Intent::Vote(Vote::No),
            7..=8 => Intent::Await,
            9 => Intent::ForceDecision,
            _ => Intent::Withdraw,
        }
    }

    fn role(index: usize, count: usize) -> TransactionRole {
        match index % (count + 1) {
            0 => TransactionRole::Coordinator,
            index => TransactionRole::Participant(format!("p{}", index - 1)),
        }
    }

    fn assert_justified(store: &Store, decision: &Decision) {
        let votes = store.votes();
        match decision {
            Decision::Committed { .. } => {
                assert!(votes.iter().all(|vote| *vote == Some(Vote::Yes)), "{votes:?}");
            }
            Decision::Aborted {
                by: TransactionRole::Participant(name),
                reason: AbortReason::Refused,
            } => {
                assert_eq!(store.current.votes[name].vote, Some(Vote::No));
            }
            Decision::Aborted { reason: AbortReason::Late { missing }, .. } => {
                let late = store.current.votes.iter().filter(|(_, cast)| cast.vote.is_none());
                assert!(!missing.is_empty(), "{votes:?}");
                assert!(late.map(|(name, _)| name).eq(missing), "{votes:?} {missing:?}");
            }
            Decision::Aborted { reason, .. } => assert_eq!(*reason, AbortReason::Withdrawn),
        }
    }

    #[test]
    fn transaction_commits_only_if_all_participants_vote_yes() {
        let mut store = Store::new(2);
        let by = |name: &str| TransactionRole::Participant(name.to_owned());
        let vote =
            |store: &Store, name, vote| next_step(&store.current, &by(name), Intent::Vote(vote));
        let first = Plan { vote: Some((Vote::Yes, 0)), checks: Vec::new(), decision: None };
        assert_eq!(vote(&store, "p0", Vote::Yes), Step::Write(first.clone()));
        assert!(store.write(&by("p0"), &first, 0));
        assert_eq!(
            next_step(&store.current, &TransactionRole::Coordinator, Intent::Await),
            Step::Wait
        );
        assert_eq!(vote(&store, "p0", Vote::No), Step::Contradicts(Vote::Yes));
        let Step::Write(last) = vote(&store, "p1", Vote::Yes) else { panic!("must be written") };
        assert_eq!(last.decision, Some(Decision::Committed { by: by("p1") }));
        assert_eq!(last.checks, [("p0".to_owned(), 1)]);
        let Step::Write(no) = vote(&store, "p1", Vote::No) else { panic!("must be written") };
        let refused = Decision::Aborted { by: by("p1"), reason: AbortReason::Refused };
        assert_eq!(no.decision, Some(refused.clone()));
        assert!(store.write(&by("p1"), &no, 0));
        assert_eq!(vote(&store, "p0", Vote::Yes), Step::Decided(refused));
    }

    proptest! {
        /// Clients act in any order and with old views. The transaction is decided once and
        /// correctly, no vote is changed, and no client waits forever.
        #[test]
        fn concurrent_clients_never_decide_a_transaction_twice(
            count in 1_usize..5,
            steps in vec((0_usize..6, 0_u8..11, 0_usize..4, 0_usize..3), 0..40),
        ) {
            let mut store = Store::new(count);
            for (index, what, behind, further) in steps {
                let client = role(index, count);
                let intent = intent(what);
                if matches!((&client, intent), (TransactionRole::Coordinator, Intent::Vote(_))) {
                    continue;
                }
                let (view, version) = store.seen(behind, further);
                let (decided, votes) = (store.current.record.decision.clone(), store.votes());
                let step = next_step(&view, &client, intent);
                if let Step::Write(plan) = &step
                    && store.write(&client, plan, version)
                {
                    prop_assert!(decided.is_none(), "there are two decisions");
                    if let Some(decision) = &plan.decision {
                        assert_justified(&store, decision);
                    }
                }
                if let Step::Decided(decision) = &step {
                    prop_assert_eq!(Some(decision), decided.as_ref());
                }
                for (before, after) in votes.iter().zip(store.votes()) {
                    prop_assert!(before.is_none() || *before == after, "a vote has changed");
                }
            }
            // A remaining client can always decide, and all others get the same decision.
            let coordinator = TransactionRole::Coordinator;
            let step = next_step(&store.current, &coordinator, Intent::ForceDecision);
            if let Step::Write(plan) = step {
                let version = store.version;
                prop_assert!(store.write(&coordinator, &plan, version));
                assert_justified(&store, plan.decision.as_ref().unwrap());
            }
            let decision = store.current.record.decision.clone().unwrap();
            for index in 0..=count {
                let step = next_step(&store.current, &role(index, count), Intent::Await);
                prop_assert_eq!(step, Step::Decided(decision.clone()));
            }
        }
    }
}

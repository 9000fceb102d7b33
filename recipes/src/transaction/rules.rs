//! The rules of a transaction: what a client does next, depending on the votes and the decision.
//!
//! No IO. A plan is written as one ZooKeeper transaction that checks everything the plan is based
//! on. If any of that has changed, nothing is written, and the client reads the nodes again. So any
//! client may decide, and several may try at the same time.

use std::collections::BTreeMap;

use super::decision::{AbortReason, Decision, TransactionRole, Vote};
use super::record::Record;

/// What a client has read from the nodes of a transaction. Some parts may be older than others.
#[derive(Debug, Clone)]
pub(super) struct View {
    pub(super) record: Record,
    /// The nodes of the participants that have not yet applied the decision, by name.
    pub(super) ballots: BTreeMap<String, StoredVote>,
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
    GiveUp,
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
/// (`view`), on its role (`who`), and on what it wants to do (`intent`).
pub(super) fn next(view: &View, who: &TransactionRole, intent: Intent) -> Step {
    let own = match who {
        TransactionRole::Participant(name) => view.ballots.get_key_value(name),
        TransactionRole::Coordinator => None,
    };
    if let (Intent::Vote(now), Some((_, StoredVote { vote: Some(before), .. }))) = (intent, own)
        && now != *before
    {
        return Step::Contradicts(*before);
    }
    if let Some(decision) = &view.record.decision {
        return Step::Decided(decision.clone());
    }
    let vote = match (intent, own) {
        (Intent::Vote(vote), Some((_, StoredVote { vote: None, version }))) => {
            Some((vote, *version))
        }
        _ => None,
    };
    let counted = count(view, who, vote.map(|(vote, _)| vote));
    let abort = |by: &TransactionRole, reason| Some(Decision::Aborted { by: by.clone(), reason });
    let decision = match (intent, counted.refused) {
        (Intent::Withdraw, _) => abort(who, AbortReason::Withdrawn),
        (_, Some(name)) => abort(&TransactionRole::Participant(name), AbortReason::Refused),
        _ if counted.missing.is_empty() => Some(Decision::Committed { by: who.clone() }),
        (Intent::GiveUp, None) => abort(who, AbortReason::Late { missing: counted.missing }),
        (Intent::Vote(_) | Intent::Await, None) => None,
    };
    if vote.is_none() && decision.is_none() {
        return Step::Wait;
    }
    // A no or a withdrawal is sufficient alone. All other decisions depend on the votes of all
    // participants.
    let needs_all = matches!(
        decision,
        Some(
            Decision::Committed { .. } | Decision::Aborted { reason: AbortReason::Late { .. }, .. }
        )
    );
    let is_needed = |name: &&String| needs_all || own.is_some_and(|(own, _)| own == *name);
    let is_written = |name: &String| vote.is_some() && own.is_some_and(|(own, _)| own == name);
    let checks = view.ballots.iter().filter(|(name, _)| is_needed(name) && !is_written(name));
    let checks = checks.map(|(name, cast)| (name.clone(), cast.version)).collect();
    Step::Write(Plan { vote, checks, decision })
}

struct Tally {
    /// A participant that has voted no.
    refused: Option<String>,
    missing: Vec<String>,
}

/// Counts the votes that were read, and the vote that the client `who` is about to cast.
fn count(view: &View, who: &TransactionRole, vote: Option<Vote>) -> Tally {
    let mut counted = Tally { refused: None, missing: Vec::new() };
    for name in &view.record.header.participants {
        let is_ours = matches!(who, TransactionRole::Participant(own) if own == name);
        let cast = view.ballots.get(name).and_then(|cast| cast.vote);
        match cast.or(vote.filter(|_| is_ours)) {
            Some(Vote::Yes) => {}
            Some(Vote::No) => counted.refused = Some(name.clone()),
            None => counted.missing.push(name.clone()),
        }
    }
    counted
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
        now: View,
        version: i32,
        before: Vec<(View, i32)>,
    }

    impl Store {
        fn new(count: usize) -> Self {
            let participants: Vec<_> = (0..count).map(|index| format!("p{index}")).collect();
            let cast = StoredVote { vote: None, version: 0 };
            let ballots = participants.iter().map(|name| (name.clone(), cast)).collect();
            let (guid, patience) = (String::new(), Duration::ZERO);
            let header = Header { guid, patience, participants, payload: Vec::new() };
            let now = View { record: Record { header, decision: None }, ballots };
            Self { now, version: 0, before: Vec::new() }
        }

        /// Returns what a client reads if its server is `behind` writes late. The votes may be
        /// newer than the decision, because the decision is read first.
        fn seen(&self, behind: usize, further: usize) -> (View, i32) {
            let all = self.before.len();
            let at = |index: usize| {
                self.before.get(index).map_or((&self.now, self.version), |(view, v)| (view, *v))
            };
            let first = all - behind.min(all);
            let (record, version) = at(first);
            let (ballots, _) = at(first + further);
            let (record, ballots) = (record.record.clone(), ballots.ballots.clone());
            (View { record, ballots }, version)
        }

        /// Writes a plan as ZooKeeper would. Returns `false` if a node that the plan depends on has
        /// changed.
        fn write(&mut self, who: &TransactionRole, plan: &Plan, version: i32) -> bool {
            let is_right = |(name, version): &(String, i32)| {
                self.now.ballots.get(name).is_some_and(|cast| cast.version == *version)
            };
            let own = match (who, plan.vote) {
                (TransactionRole::Participant(name), Some((_, version))) => {
                    Some((name.clone(), version))
                }
                _ => None,
            };
            if version != self.version || !plan.checks.iter().chain(&own).all(is_right) {
                return false;
            }
            self.before.push((self.now.clone(), self.version));
            if let (Some((name, version)), Some((vote, _))) = (own, plan.vote) {
                let cast = StoredVote { vote: Some(vote), version: version + 1 };
                self.now.ballots.insert(name, cast);
            }
            if let Some(decision) = &plan.decision {
                self.now.record.decision = Some(decision.clone());
                self.version += 1;
            }
            true
        }

        fn votes(&self) -> Vec<Option<Vote>> {
            self.now.ballots.values().map(|cast| cast.vote).collect()
        }
    }

    fn intent(what: u8) -> Intent {
        match what {
            0..=5 => Intent::Vote(Vote::Yes),
            6 => Intent::Vote(Vote::No),
            7..=8 => Intent::Await,
            9 => Intent::GiveUp,
            _ => Intent::Withdraw,
        }
    }

    fn role(index: usize, count: usize) -> TransactionRole {
        match index % (count + 1) {
            0 => TransactionRole::Coordinator,
            index => TransactionRole::Participant(format!("p{}", index - 1)),
        }
    }

    fn is_right(store: &Store, decision: &Decision) {
        let votes = store.votes();
        match decision {
            Decision::Committed { .. } => {
                assert!(votes.iter().all(|vote| *vote == Some(Vote::Yes)), "{votes:?}");
            }
            Decision::Aborted {
                by: TransactionRole::Participant(name),
                reason: AbortReason::Refused,
            } => {
                assert_eq!(store.now.ballots[name].vote, Some(Vote::No));
            }
            Decision::Aborted { reason: AbortReason::Late { missing }, .. } => {
                let late = store.now.ballots.iter().filter(|(_, cast)| cast.vote.is_none());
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
        let vote = |store: &Store, name, vote| next(&store.now, &by(name), Intent::Vote(vote));
        let first = Plan { vote: Some((Vote::Yes, 0)), checks: Vec::new(), decision: None };
        assert_eq!(vote(&store, "p0", Vote::Yes), Step::Write(first.clone()));
        assert!(store.write(&by("p0"), &first, 0));
        assert_eq!(next(&store.now, &TransactionRole::Coordinator, Intent::Await), Step::Wait);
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
                let who = role(index, count);
                let intent = intent(what);
                if matches!((&who, intent), (TransactionRole::Coordinator, Intent::Vote(_))) {
                    continue;
                }
                let (view, version) = store.seen(behind, further);
                let (decided, votes) = (store.now.record.decision.clone(), store.votes());
                let step = next(&view, &who, intent);
                if let Step::Write(plan) = &step
                    && store.write(&who, plan, version)
                {
                    prop_assert!(decided.is_none(), "there are two decisions");
                    if let Some(decision) = &plan.decision {
                        is_right(&store, decision);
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
            if let Step::Write(plan) = next(&store.now, &coordinator, Intent::GiveUp) {
                let version = store.version;
                prop_assert!(store.write(&coordinator, &plan, version));
                is_right(&store, plan.decision.as_ref().unwrap());
            }
            let decision = store.now.record.decision.clone().unwrap();
            for index in 0..=count {
                let step = next(&store.now, &role(index, count), Intent::Await);
                prop_assert_eq!(step, Step::Decided(decision.clone()));
            }
        }
    }
}

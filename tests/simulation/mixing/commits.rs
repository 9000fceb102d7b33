//! How programs use two-phase commits, as coordinators and as participants. Checks that all get the
//! same decision, that it follows from the votes, and that each participant applies it in the end.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::sleep;
use znode::Zxid;
use znode_recipes::{AbortReason, Ballot, Decision, RecipeErrorKind, TwoPhaseCommit, Vote};

use super::calls::{Effect, Stay};
use super::exemptions::Excuse;
use super::ground_truth::Committed;
use super::handles::make;
use super::history::Life;
use super::process::Program;
use super::views::text;
use super::{POLL, locked, rooted};
use crate::SECOND;

const COMMITS: &str = "/commits";

/// The transactions of a run. The index of each one is its payload.
#[derive(Debug, Default)]
pub(super) struct Notes(Vec<Transaction>);

#[derive(Debug, Default)]
struct Transaction {
    id: String,
    /// The newest transaction of the servers that the coordinator had seen before.
    since: Zxid,
    /// Whether the coordinator has the decision, and no other proposal has taken over the id.
    is_id_free: bool,
    effect: Effect,
    /// The programs that take part.
    participants: Vec<usize>,
    /// The vote that each participant has tried to cast.
    votes: BTreeMap<usize, Vote>,
    is_withdrawn: bool,
    decision: Option<Decision>,
    /// The participants that have got the decision, and those that have confirmed it.
    informed: BTreeSet<usize>,
    applied: BTreeSet<usize>,
}

impl Notes {
    /// Participants keep their votes on their own disks.
    pub(super) fn after_restore(&self) -> Self {
        let unknown = |it: &Transaction| Transaction {
            id: it.id.clone(),
            participants: it.participants.clone(),
            votes: it.votes.clone(),
            is_withdrawn: it.is_withdrawn,
            ..Transaction::default()
        };
        Self(self.0.iter().map(unknown).collect())
    }

    fn take_free_id(&mut self) -> Option<String> {
        let free = self.0.iter_mut().find(|it| it.is_id_free)?;
        free.is_id_free = false;
        Some(free.id.clone())
    }
}

impl Transaction {
    fn node(&self) -> String {
        rooted(&format!("{COMMITS}/{}", self.id))
    }

    /// Returns whether the operator has deleted one of its nodes.
    fn is_damaged(&self, program: &Program) -> bool {
        let nodes = [self.node(), format!("{}/*", self.node())];
        nodes.iter().any(|node| program.run.excuses(Excuse::State, node, self.since..))
    }
}

pub(super) async fn two_phase_commit(program: &Program) -> Option<()> {
    let participate = async {
        while participate(program).await.is_none() && program.is_ending() {
            sleep(POLL).await; // virtual: the clock is paused
        }
    };
    program.beside(participate, || coordinate(program)).await;
    Some(())
}

fn handle(program: &Program) -> TwoPhaseCommit {
    program.kept(COMMITS, || make!(program, TwoPhaseCommit(COMMITS)).with_patience(2 * SECOND))
}

async fn coordinate(program: &Program) -> Option<()> {
    let (notes, programs) = (&program.run.notes.commits, program.run.swarm.programs.len());
    let participants = BTreeSet::from([program.below(programs), program.below(programs)]);
    let names: Vec<_> = participants.iter().map(ToString::to_string).collect();
    let index = locked(notes).0.len();
    let participants = participants.into_iter().collect();
    let free = locked(notes).take_free_id();
    let id = free.unwrap_or_else(|| format!("{index:03}"));
    let begun = program.begin();
    let transaction =
        Transaction { id: id.clone(), since: begun.seen, participants, ..Transaction::default() };
    let node = transaction.node();
    locked(notes).0.push(transaction);
    let proposed = program.call(handle(program).propose(&id, names, index.to_string())).await?;
    let is_in_use = program.run.facts.history().at(&node, begun.seen).is_some();
    let proposed = proposed.map_err(|error| match error.kind() {
        RecipeErrorKind::Conflict if is_in_use => Effect::of_failure(error.outcome()),
        _ => begun.explain(&error),
    });
    locked(notes).0[index].effect = Effect::of(&proposed);
    let proposal = proposed.ok()?;
    let mut decision = if program.sometimes(program.habits.drops) {
        Err(Effect::Unknown)
    } else if program.sometimes(program.habits.gives_up) {
        program.work_a_step().await;
        locked(notes).0[index].is_withdrawn = true;
        begun.call(proposal.abort()).await
    } else {
        program.work_a_step().await;
        begun.call(proposal.outcome()).await
    };
    drop(proposal);
    if decision.is_err() {
        program.idle().await;
        let recovered = program.recipe_call(handle(program).recover(&id)).await.ok()?;
        assert!(
            recovered.is_some() || locked(notes).0[index].is_damaged(program),
            "no coordinator can get a decision"
        );
        decision = begun.call(recovered?.outcome()).await;
    }
    let decision = decision.ok()?;
    check_decision(program, index, &decision);
    locked(notes).0[index].is_id_free = program.run.swarm.reuses_ids;
    Some(())
}

/// Returns `None` if a call has failed, so that only a new stream yields its transaction again.
async fn participate(program: &Program) -> Option<()> {
    let mut stay = Stay::new(program, "a participant does not get a decision");
    let begun = program.begin();
    let (notes, own) = (&program.run.notes.commits, program.number);
    let is_finished = |it: &Transaction| it.applied.contains(&own);
    let finished: Vec<_> = locked(notes).0.iter().map(is_finished).collect();
    let is_settled = |_: &Committed<'_>| {
        let is_due = |it: &Transaction| it.effect == Effect::Done && it.participants.contains(&own);
        let is_open = |it: &&Transaction| is_due(it) && !it.informed.contains(&own);
        locked(notes).0.iter().filter(is_open).all(|it| it.is_damaged(program))
    };
    let mut ballots = handle(program).ballots(own.to_string());
    let (mut yielded, mut last, mut voting) = (BTreeSet::new(), None, FuturesUnordered::new());
    let mut session = stay.client.session_id();
    loop {
        let ballot = tokio::select! {
            biased;
            Some(voted) = voting.next() => {
                let voted: Option<()> = voted;
                voted?;
                continue;
            }
            ballot = stay.next(&mut ballots, is_settled) => ballot,
        };
        let ballot = match ballot {
            Some(ballot) => ballot.map_err(|error| begun.explain(&error)).ok()?,
            None => return (!stay.has_ended()).then_some(()),
        };
        let index: usize = String::from_utf8_lossy(ballot.payload()).parse().unwrap();
        let transaction = &locked(notes).0[index];
        assert_eq!(ballot.id(), transaction.id);
        // In a new session, the stream yields the unfinished transactions again.
        if std::mem::replace(&mut session, stay.session().session_id()) != session {
            yielded.clear();
            last = None;
        }
        let is_new = yielded.insert(index) && finished.get(index) != Some(&true);
        assert!(
            is_new || transaction.is_damaged(program),
            "a participant gets a transaction again"
        );
        if let Some(history) = program.history() {
            let is_own = |life: &Life<'_>| text(life.node).ends_with(&format!("\n\n{index}"));
            let proposed = history.lives(&transaction.node()).into_iter().find(is_own).unwrap();
            assert!(
                last.replace(proposed.created()) < last || transaction.is_damaged(program),
                "ballots are not in the order of their proposals"
            );
        }
        voting.push(vote(program, index, ballot));
    }
}

async fn vote(program: &Program, index: usize, ballot: Ballot) -> Option<()> {
    let (notes, own) = (&program.run.notes.commits, program.number);
    let mut begun = program.begin();
    begun.seen = locked(notes).0[index].since;
    program.work_a_step().await;
    let vote = {
        let transaction = &mut locked(notes).0[index];
        assert!(transaction.effect != Effect::Refused, "a refused proposal has taken effect");
        assert!(transaction.participants.contains(&own), "a stranger gets a ballot");
        let before = transaction.votes.get(&own).copied();
        assert!(ballot.cast().is_none_or(|cast| Some(cast) == before), "a ballot has a false vote");
        let wish = if program.fails() { Vote::No } else { Vote::Yes };
        *transaction.votes.entry(own).or_insert(wish)
    };
    let decided = program.call(async { ballot.vote(vote).await?.decision().await }).await?;
    // Another task of this participant may have applied the decision.
    let is_applied = locked(notes).0[index].informed.contains(&own);
    let decided = match decided {
        Err(error) if error.kind() == RecipeErrorKind::Lost && is_applied => return Some(()),
        decided => decided.map_err(|error| begun.explain(&error)).ok()?,
    };
    check_decision(program, index, decided.decision());
    locked(notes).0[index].informed.insert(own);
    begun.call(decided.applied()).await.ok()?;
    locked(notes).0[index].applied.insert(own);
    Some(())
}

fn check_decision(program: &Program, index: usize, decision: &Decision) {
    program.count_use();
    if program.history().is_none() {
        return;
    }
    let transaction = &mut locked(&program.run.notes.commits).0[index];
    let first = transaction.decision.get_or_insert_with(|| decision.clone());
    assert!(first == decision, "two clients have got different decisions");
    let has_voted = |vote| transaction.votes.values().filter(|it| **it == vote).count();
    let is_founded = match decision {
        Decision::Committed { .. } => has_voted(Vote::Yes) == transaction.participants.len(),
        Decision::Aborted { reason: AbortReason::Refused, .. } => has_voted(Vote::No) > 0,
        Decision::Aborted { reason: AbortReason::Withdrawn, .. } => transaction.is_withdrawn,
        _ => true,
    };
    assert!(is_founded, "the votes do not lead to this decision: {decision:?}");
}

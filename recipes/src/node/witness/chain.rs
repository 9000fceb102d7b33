//! The transactions of a handle as a state machine: which one is sent next, and what has become of
//! each. No IO.
//!
//! The chain works in rounds. A round sends transactions without waiting for each other, and takes
//! their replies in order. If some have failed, it gets a proof for the lost ones and has missing
//! parents created. Then each failed transaction has its result, or waits for the next round.
//!
//! The driver sends what [`Chain::poll_send`] returns, waits for what [`Chain::need`] names, passes
//! the result to the method of that need, and executes the [`Output`]s.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::mem;

use znode::__private::Proved;
use znode::{Error, OpResult};

use super::verdict::{Cause, Failure, Verdict, judge};
use super::{Committed, WitnessId};
use crate::error::RecipeError;
use crate::support::retry::ATTEMPTS_MAX;

/// The maximum number of transactions in one round. Between two rounds, no transaction is under
/// way, and another handle can get the slot. Apache's servers accept 1,000 requests at a time.
const WINDOW_MAX: usize = 1_024;
/// The number of transactions after which a witness is replaced, so that its version never
/// overflows.
const CHAIN_MAX: i32 = i32::MAX / 2;

/// What the chain has to know of a transaction.
pub(super) trait Call {
    /// Returns whether the caller has stopped waiting.
    fn is_cancelled(&self) -> bool;
    /// Returns the witness without which the transaction must not be executed.
    fn required(&self) -> Option<WitnessId>;
    fn repetition(&self) -> Repetition;
}

/// When a transaction is sent again after a lost connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repetition {
    /// Never, because it rests on a read of that connection.
    Never,
    /// If it is proved that it was not executed.
    AfterProof,
    /// Also without a proof, because it only writes the witness.
    Always,
}

pub(super) struct Chain<T> {
    /// The parent of the witness, for errors.
    parent: String,
    makes_parents: bool,
    waiting: VecDeque<Entry<T>>,
    witness: Option<Witness>,
    /// The number of witnesses so far.
    witnesses: u64,
    /// The maximum number of transactions in the next round. It shrinks when transactions have to
    /// be repeated, so that frequent failures do not multiply the requests.
    window: usize,
    round: Round<T>,
    outputs: VecDeque<Output<T>>,
}

/// What the driver has to do.
pub(super) enum Output<T> {
    Resolve(T, Result<Committed, RecipeError>),
    /// The chain does not use its witness any more.
    EndWitness(End),
}

/// What happens to the node of a witness that is not used any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    /// Nothing: it was never created.
    Forget,
    /// It is deleted. A transaction that creates it may still be under way if that `is_unknown`.
    Delete { is_unknown: bool },
    /// It stays, so that late transactions fail.
    Fence,
}

/// What the chain waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The reply to the oldest sent transaction.
    Reply,
    /// How many of `sent` transactions were executed, of which `known` certainly were.
    Proof { known: i32, sent: i32 },
    /// The creation of missing parents.
    Parents,
    /// Nothing: the round is over. If it was futile, it has only made transactions wait again.
    NextRound { was_futile: bool },
}

/// A transaction that the driver has to send now.
pub(super) struct Attempt<'a, T> {
    pub(super) call: &'a T,
    /// The number of transactions before this one in the chain.
    pub(super) position: i32,
    /// Whether all of them are known to be executed.
    pub(super) is_first: bool,
    /// Whether the client's queue had no room for the previous attempt.
    pub(super) lacked_room: bool,
}

/// A witness that exists, or whose creation was sent.
struct Witness {
    id: WitnessId,
    /// The number of transactions that are known to have written the witness.
    executed: i32,
    /// The same number if all sent transactions succeed.
    sent: i32,
}

struct Entry<T> {
    call: T,
    /// The number of transactions before this one, in its newest attempt.
    position: i32,
    lacked_room: bool,
    /// How often the connection was lost, and this was the first transaction without an effect.
    losses: usize,
}

struct Round<T> {
    /// How many more transactions can be sent.
    credit: usize,
    sent: VecDeque<Entry<T>>,
    failed: Vec<(Entry<T>, Failure)>,
    /// The result of the proof, once it is known.
    count: Option<Count>,
    resolved: usize,
    was_futile: bool,
}

/// The number of a chain's executed transactions, or why it is not known.
type Count = Result<Option<Proved>, Error>;

impl<T: Call> Chain<T> {
    pub(super) fn new(parent: &str, makes_parents: bool) -> Self {
        Self {
            parent: parent.to_owned(),
            makes_parents,
            waiting: VecDeque::new(),
            witness: None,
            witnesses: 0,
            window: WINDOW_MAX,
            round: Round::new(0),
            outputs: VecDeque::new(),
        }
    }

    /// Returns the witness that is known to exist.
    pub(super) fn current(&self) -> Option<WitnessId> {
        self.witness.as_ref().filter(|it| it.executed > 0).map(|it| it.id)
    }

    pub(super) fn has_witness(&self) -> bool {
        self.witness.is_some()
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, call: T) {
        self.waiting.push_back(Entry { call, position: 0, lacked_room: false, losses: 0 });
    }

    /// Lets transactions be sent. The previous round must be over.
    pub(super) fn begin_round(&mut self) {
        self.round = Round::new(self.window);
    }

    /// Ends the witness, because its handle was dropped or another one needs its slot.
    pub(super) fn retire(&mut self) {
        if let Some(witness) = self.witness.take() {
            self.round.credit = 0;
            let is_unknown = witness.executed == 0;
            self.outputs.push_back(Output::EndWitness(End::Delete { is_unknown }));
        }
    }

    /// Drops the sent transactions, and returns the others.
    pub(super) fn abort(&mut self) -> impl Iterator<Item = T> {
        self.round = Round::new(0);
        self.waiting.drain(..).map(|entry| entry.call)
    }

    pub(super) fn poll_output(&mut self) -> Option<Output<T>> {
        self.outputs.pop_front()
    }

    /// Returns the next transaction to send, if the round has room for it.
    pub(super) fn poll_send(&mut self) -> Option<Attempt<'_, T>> {
        let mut entry = loop {
            let entry = self.waiting.pop_front()?;
            if entry.call.required().is_some_and(|id| Some(id) != self.current()) {
                self.outputs.push_back(Output::Resolve(entry.call, Ok(Committed::NoWitness)));
            } else if !entry.call.is_cancelled() {
                break entry;
            }
        };
        if self.round.credit == 0 {
            self.waiting.push_front(entry);
            return None;
        }
        self.round.credit -= 1;
        let witness = self.witness.get_or_insert_with(|| {
            self.witnesses += 1;
            Witness { id: WitnessId(self.witnesses), executed: 0, sent: 0 }
        });
        let (position, is_first) = (witness.sent, witness.sent == witness.executed);
        witness.sent += 1;
        entry.position = position;
        self.round.sent.push_back(entry);
        let Entry { call, lacked_room, .. } = self.round.sent.back()?;
        Some(Attempt { call, position, is_first, lacked_room: *lacked_room })
    }

    pub(super) fn need(&self) -> Need {
        let round = &self.round;
        let last_lost = round.failed.iter().rfind(|(_, it)| it.cause == Cause::Lost);
        match (&self.witness, last_lost) {
            _ if !round.sent.is_empty() => Need::Reply,
            _ if round.failed.is_empty() => Need::NextRound { was_futile: round.was_futile },
            (Some(witness), Some((last, _))) if round.count.is_none() => {
                Need::Proof { known: witness.executed, sent: last.position + 1 }
            }
            _ => Need::Parents,
        }
    }

    /// Lets no further transaction into this round.
    pub(super) fn close_round(&mut self) {
        self.round.credit = 0;
    }

    /// Takes the reply to the oldest sent transaction, without the result of the witness.
    pub(super) fn replied(&mut self, reply: Result<Vec<OpResult>, Failure>) {
        let Some(entry) = self.round.sent.pop_front() else { return };
        match reply {
            Ok(results) => {
                self.witness.iter_mut().for_each(|it| it.executed = entry.position + 1);
                self.resolve(entry, Ok(Committed::Answered(results)));
            }
            Err(failure) => {
                // All later transactions fail, too, so no further one is sent.
                self.round.credit = 0;
                self.round.failed.push((entry, failure));
            }
        }
        self.advance();
    }

    /// Takes the result of the proof.
    pub(super) fn proved(&mut self, count: Count) {
        self.round.count = Some(count);
        self.advance();
    }

    /// Takes the result of the creation of the parents.
    pub(super) fn parents_made(&mut self, made: &Result<(), RecipeError>) {
        self.settle(Some(made));
    }

    /// Ends the round if it needs nothing more.
    fn advance(&mut self) {
        let lacks_parents = self.round.failed.iter().any(|(_, it)| it.lacks_parent);
        match self.need() {
            Need::Reply | Need::Proof { .. } => {}
            Need::Parents if self.makes_parents && lacks_parents => {}
            Need::Parents | Need::NextRound { .. } => self.settle(None),
        }
    }

    /// Gives each failed transaction its result, or makes it wait again, and ends the round.
    fn settle(&mut self, parents: Option<&Result<(), RecipeError>>) {
        let known =
            self.witness.as_ref().map(|it| Proved { executed: it.executed, is_fenced: false });
        let count = self.round.count.take().unwrap_or(Ok(known));
        let mut proved = count.clone().unwrap_or(None);
        let (executed, mut repeated) = (proved.map(|it| it.executed), Vec::new());
        for (mut entry, failure) in mem::take(&mut self.round.failed) {
            let verdict = judge(failure.cause, entry.position, executed);
            proved = proved.filter(|it| it.is_fenced || !verdict.ends_chain());
            entry.losses += usize::from(matches!(verdict, Verdict::Lost | Verdict::Unknown));
            entry.lacked_room = failure.cause == Cause::NoRoom;
            let parents = parents.filter(|_| failure.lacks_parent);
            match self.result(&entry, failure, verdict, parents, &count) {
                Some(result) => self.resolve(entry, result),
                None => repeated.push(entry),
            }
        }
        self.rewind(proved);
        let resolved = mem::replace(&mut self.round, Round::new(0)).resolved;
        self.round.was_futile = resolved == 0;
        self.window = if repeated.is_empty() { self.window * 2 } else { resolved };
        self.window = self.window.clamp(1, WINDOW_MAX);
        repeated.into_iter().rev().for_each(|entry| self.waiting.push_front(entry));
    }

    /// Returns the result of a failed transaction, or `None` if it is sent again.
    fn result(
        &self,
        entry: &Entry<T>,
        Failure { cause, error, .. }: Failure,
        verdict: Verdict,
        parents: Option<&Result<(), RecipeError>>,
        count: &Count,
    ) -> Option<Result<Committed, RecipeError>> {
        let failed = |error| RecipeError::client(&self.parent, error);
        let (repetition, has_attempts) = (entry.call.repetition(), entry.losses < ATTEMPTS_MAX);
        let is_harmless = repetition == Repetition::Always && cause == Cause::Lost && count.is_ok();
        Some(match (verdict, parents) {
            (Verdict::Executed, _) => Ok(Committed::Unheard),
            (Verdict::Unknown, _) if is_harmless && has_attempts => return None,
            (Verdict::Unknown, _) => {
                Err(failed(count.clone().err().unwrap_or(error)).but_unknown())
            }
            (Verdict::Refused, None) => Err(failed(error)),
            (Verdict::Refused, Some(Err(of_parents))) => Err(of_parents.clone()),
            (Verdict::Lost | Verdict::Repeat, _)
                if repetition == Repetition::Never
                    && matches!(cause, Cause::Lost | Cause::Unsent) =>
            {
                Ok(Committed::NoWitness)
            }
            (Verdict::Lost, _) if !has_attempts => Err(failed(error)),
            (Verdict::Refused, Some(Ok(())))
            | (Verdict::Lost | Verdict::Repeat | Verdict::BadWitness, _) => return None,
        })
    }

    /// Lets the chain continue behind its executed transactions, or ends it.
    fn rewind(&mut self, proved: Option<Proved>) {
        let Some(witness) = &mut self.witness else { return };
        let end = match proved {
            Some(Proved { is_fenced: true, .. }) => End::Fence,
            Some(Proved { executed: 0, .. }) => End::Forget,
            Some(Proved { executed, .. }) if executed < CHAIN_MAX => {
                (witness.executed, witness.sent) = (executed, executed);
                return;
            }
            _ => return self.retire(),
        };
        self.witness = None;
        self.outputs.push_back(Output::EndWitness(end));
    }

    fn resolve(&mut self, entry: Entry<T>, result: Result<Committed, RecipeError>) {
        self.round.resolved += 1;
        self.outputs.push_back(Output::Resolve(entry.call, result));
    }
}

impl<T> Round<T> {
    fn new(credit: usize) -> Self {
        let (sent, failed) = (VecDeque::new(), Vec::new());
        Self { credit, sent, failed, count: None, resolved: 0, was_futile: false }
    }
}

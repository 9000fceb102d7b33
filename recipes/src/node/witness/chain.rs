//! The transactions of a handle as a state machine: which one is sent next, and the outcome of
//! each. Sans-IO.
//!
//! The chain works in rounds. A round sends transactions without waiting for each other, and takes
//! their replies in order. If some have failed, it gets a proof for the lost ones and has missing
//! parents created. Then each failed transaction has its result, or waits for the next round.
//!
//! The driver sends what [`Chain::poll_send`] returns, waits for what [`Chain::need`] names, passes
//! the result to the matching `handle_` method, and executes the [`Output`]s.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::mem;

use znode::__private::{LOST_REPLIES_MAX, Proved};
use znode::{Error, OpResult, Outcome};

use super::verdict::{Cause, Failure, Verdict, classify};
use super::{Committed, WitnessId};
use crate::error::RecipeError;

/// The maximum number of transactions in one round. Between two rounds, no transaction is in
/// flight, and another handle can get the slot. Apache's servers accept 1,000 requests at a time.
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
    /// Returns when the transaction may be sent again after a lost connection.
    fn resend_policy(&self) -> ResendPolicy;
}

/// When a transaction is sent again after a lost connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResendPolicy {
    /// Never, because it depends on a read of that connection.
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
    witness_count: u64,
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
    EndWitness(WitnessEnd),
}

/// What happens to the node of a witness that is not used any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WitnessEnd {
    /// Nothing: it was never created.
    Forget,
    /// It is deleted. With `is_unknown`, the transaction that creates it may still be in flight.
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
    /// Nothing: the round is over. It needs a backoff if it has given no transaction a result.
    NextRound { needs_backoff: bool },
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
    proof: Option<ProofResult>,
    /// The number of transactions that have got their result.
    resolved: usize,
    needs_backoff: bool,
}

/// The number of a chain's executed transactions, or why it is not known.
type ProofResult = Result<Option<Proved>, Error>;

impl<T: Call> Chain<T> {
    pub(super) fn new(parent: &str, makes_parents: bool) -> Self {
        Self {
            parent: parent.to_owned(),
            makes_parents,
            waiting: VecDeque::new(),
            witness: None,
            witness_count: 0,
            window: WINDOW_MAX,
            round: Round::new(0),
            outputs: VecDeque::new(),
        }
    }

    /// Returns the witness that is known to exist.
    pub(super) fn current(&self) -> Option<WitnessId> {
        let witness = self.witness.as_ref()?;
        (witness.executed > 0).then_some(witness.id)
    }

    pub(super) fn has_witness(&self) -> bool {
        self.witness.is_some()
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns whether each transaction has its result.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.round.sent.is_empty() && self.round.failed.is_empty()
    }

    /// Returns whether a transaction without a result meets the condition.
    pub(super) fn has_any(&self, condition: impl Fn(&T) -> bool) -> bool {
        let failed = self.round.failed.iter().map(|(entry, _)| entry);
        let mut entries = self.waiting.iter().chain(&self.round.sent).chain(failed);
        entries.any(|entry| condition(&entry.call))
    }

    pub(super) fn push(&mut self, call: T) {
        self.waiting.push_back(Entry { call, position: 0, lacked_room: false, losses: 0 });
    }

    /// Lets transactions be sent. The previous round must be over.
    pub(super) fn begin_round(&mut self) {
        self.round = Round::new(self.window);
    }

    /// Ends the witness, because its handle no longer needs it, or another one needs its slot.
    pub(super) fn retire(&mut self) {
        if let Some(witness) = self.witness.take() {
            self.round.credit = 0;
            let is_unknown = witness.executed == 0;
            self.outputs.push_back(Output::EndWitness(WitnessEnd::Delete { is_unknown }));
        }
    }

    /// Removes all transactions, and returns each with its outcome.
    pub(super) fn abort(&mut self) -> Vec<(T, Outcome)> {
        let Round { sent, failed, .. } = mem::replace(&mut self.round, Round::new(0));
        let sent = failed.into_iter().map(|(entry, _)| entry).chain(sent);
        let unknown = sent.map(|entry| (entry.call, Outcome::Unknown));
        let not_sent = self.waiting.drain(..).map(|entry| (entry.call, Outcome::NotSent));
        unknown.chain(not_sent).collect()
    }

    pub(super) fn poll_output(&mut self) -> Option<Output<T>> {
        self.outputs.pop_front()
    }

    /// Returns the next transaction to send, if the round has room for it.
    pub(super) fn poll_send(&mut self) -> Option<Attempt<'_, T>> {
        let mut entry = self.pop_sendable()?;
        if self.round.credit == 0 {
            self.waiting.push_front(entry);
            return None;
        }
        self.round.credit -= 1;

        // Without a witness, this transaction begins a new chain, and creates one.
        if self.witness.is_none() {
            self.witness_count += 1;
        }
        let id = WitnessId(self.witness_count);
        let witness = self.witness.get_or_insert(Witness { id, executed: 0, sent: 0 });

        let position = witness.sent;
        let is_first = witness.sent == witness.executed;
        witness.sent += 1;
        entry.position = position;

        self.round.sent.push_back(entry);
        let entry = self.round.sent.back()?;
        Some(Attempt { call: &entry.call, position, is_first, lacked_room: entry.lacked_room })
    }

    /// Takes the first waiting transaction that may be sent. Resolves those before it whose
    /// required witness is gone, and drops the cancelled ones.
    fn pop_sendable(&mut self) -> Option<Entry<T>> {
        loop {
            let entry = self.waiting.pop_front()?;
            if entry.call.required().is_some_and(|id| Some(id) != self.current()) {
                self.outputs.push_back(Output::Resolve(entry.call, Ok(Committed::NoWitness)));
            } else if !entry.call.is_cancelled() {
                return Some(entry);
            }
        }
    }

    /// Returns what the driver has to wait for next.
    pub(super) fn need(&self) -> Need {
        let round = &self.round;
        if !round.sent.is_empty() {
            return Need::Reply;
        }
        if round.failed.is_empty() {
            return Need::NextRound { needs_backoff: round.needs_backoff };
        }

        // One proof covers all transactions up to the last one whose reply was lost.
        let last_lost = round.failed.iter().rfind(|(_, failure)| failure.cause == Cause::Lost);
        if let Some((entry, _)) = last_lost
            && let Some(witness) = &self.witness
            && round.proof.is_none()
        {
            return Need::Proof { known: witness.executed, sent: entry.position + 1 };
        }
        // If no parent is missing, `advance` ends the round before the driver sees this.
        Need::Parents
    }

    /// Lets no further transaction into this round.
    pub(super) fn close_round(&mut self) {
        self.round.credit = 0;
    }

    /// Takes the reply to the oldest sent transaction, without the result of the witness.
    pub(super) fn handle_reply(&mut self, reply: Result<Vec<OpResult>, Failure>) {
        let Some(entry) = self.round.sent.pop_front() else { return };

        match reply {
            Ok(results) => {
                if let Some(witness) = &mut self.witness {
                    witness.executed = entry.position + 1;
                }
                self.resolve(entry, Ok(Committed::Replied(results)));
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
    pub(super) fn handle_proof(&mut self, proof: ProofResult) {
        self.round.proof = Some(proof);
        self.advance();
    }

    /// Takes the result of the creation of the parents.
    pub(super) fn handle_parents(&mut self, created: &Result<(), RecipeError>) {
        self.end_round(Some(created));
    }

    /// Ends the round if it needs nothing more.
    fn advance(&mut self) {
        let lacks_parents = self.round.failed.iter().any(|(_, failure)| failure.lacks_parent);
        match self.need() {
            Need::Reply | Need::Proof { .. } => {}
            Need::Parents if self.makes_parents && lacks_parents => {}
            Need::Parents | Need::NextRound { .. } => self.end_round(None),
        }
    }

    /// Gives each failed transaction its result, or makes it wait again, and ends the round.
    /// `parents` is the result of their creation, if the round has asked for that.
    fn end_round(&mut self, parents: Option<&Result<(), RecipeError>>) {
        // If no reply was lost, there is no proof: the replies have shown what was executed.
        let known = self
            .witness
            .as_ref()
            .map(|witness| Proved { executed: witness.executed, is_fenced: false });
        let proof = self.round.proof.take().unwrap_or(Ok(known));
        let mut proved = proof.clone().unwrap_or(None);
        let executed = proved.map(|proved| proved.executed);
        let is_fenced = proved.is_some_and(|proved| proved.is_fenced);

        let mut to_resend = Vec::new();
        for (mut entry, failure) in mem::take(&mut self.round.failed) {
            let verdict = classify(failure.cause, entry.position, executed);
            // An unreliable witness is deleted, but a fence has to stay and stop late transactions.
            if verdict.ends_chain() && !is_fenced {
                proved = None;
            }
            if matches!(verdict, Verdict::Lost | Verdict::Unknown) {
                entry.losses += 1;
            }
            entry.lacked_room = failure.cause == Cause::NoRoom;

            let parents = if failure.lacks_parent { parents } else { None };
            match self.final_result(&entry, failure, verdict, parents, &proof) {
                Some(result) => self.resolve(entry, result),
                None => to_resend.push(entry),
            }
        }
        self.rewind(proved);

        let resolved = self.round.resolved;
        self.round = Round::new(0);
        self.round.needs_backoff = resolved == 0;

        // A failure makes all later transactions of its round fail. So the next round sends only as
        // many as this one has completed.
        let window = if to_resend.is_empty() { self.window * 2 } else { resolved };
        self.window = window.clamp(1, WINDOW_MAX);

        // They go before the newer transactions, which keeps the order of the calls.
        for entry in to_resend.into_iter().rev() {
            self.waiting.push_front(entry);
        }
    }

    /// Returns the result of a failed transaction, or `None` if it is sent again. `parents` is the
    /// result of their creation, if this transaction has lacked them.
    fn final_result(
        &self,
        entry: &Entry<T>,
        failure: Failure,
        verdict: Verdict,
        parents: Option<&Result<(), RecipeError>>,
        proof: &ProofResult,
    ) -> Option<Result<Committed, RecipeError>> {
        let Failure { cause, error, .. } = failure;
        let policy = entry.call.resend_policy();
        let has_attempts_left = entry.losses < LOST_REPLIES_MAX;

        match verdict {
            Verdict::Executed => Some(Ok(Committed::ReplyLost)),
            Verdict::Unknown => {
                // A transaction that only writes the witness is idempotent, so it needs no proof.
                let can_resend =
                    policy == ResendPolicy::Always && cause == Cause::Lost && proof.is_ok();
                if can_resend && has_attempts_left {
                    return None;
                }
                // If the proof has failed, its error says why the outcome is unknown.
                let error = proof.clone().err().unwrap_or(error);
                Some(Err(RecipeError::client(&self.parent, error).but_unknown()))
            }
            Verdict::Refused => match parents {
                None => Some(Err(RecipeError::client(&self.parent, error))),
                Some(Err(parents_error)) => Some(Err(parents_error.clone())),
                // The missing parent exists now.
                Some(Ok(())) => None,
            },
            // The transaction depends on a read of the lost connection, which may be outdated.
            Verdict::Lost | Verdict::Resend
                if policy == ResendPolicy::Never
                    && matches!(cause, Cause::Lost | Cause::Unsent) =>
            {
                Some(Ok(Committed::NoWitness))
            }
            // The transaction itself probably breaks the connection.
            Verdict::Lost if !has_attempts_left => {
                Some(Err(RecipeError::client(&self.parent, error)))
            }
            Verdict::Lost | Verdict::Resend | Verdict::BadWitness => None,
        }
    }

    /// Lets the chain continue after its executed transactions, or ends it.
    fn rewind(&mut self, proved: Option<Proved>) {
        let Some(witness) = &mut self.witness else { return };

        let end = match proved {
            Some(Proved { is_fenced: true, .. }) => WitnessEnd::Fence,
            // The first transaction would have created the node.
            Some(Proved { executed: 0, .. }) => WitnessEnd::Forget,
            Some(Proved { executed, .. }) if executed < CHAIN_MAX => {
                witness.executed = executed;
                witness.sent = executed;
                return;
            }
            // The version of the witness is not known, or is too close to an overflow.
            _ => {
                self.retire();
                return;
            }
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
        Self {
            credit,
            sent: VecDeque::new(),
            failed: Vec::new(),
            proof: None,
            resolved: 0,
            needs_backoff: false,
        }
    }
}

//! The task of a handle: waits for a slot and for replies, and repeats transactions. It runs while
//! the handle has a witness or a transaction.

use std::sync::Arc;

use tracing::Instrument;
use znode::{Error, ErrorKind, Outcome};

use super::chain::{Sent, Transaction};
use super::slots::Slot;
use super::verdict::{Verdict, judge, needs_proof};
use super::{Committed, Shared};
use crate::node::read_after_sync::find_own;
use crate::support::retry::{ATTEMPTS_MAX, Pauses};

/// The maximum number of transactions in one round. Between two rounds, no transaction is under
/// way, and another handle can get the slot. Apache's servers accept 1,000 requests at a time.
const WINDOW_MAX: usize = 1_024;
/// The number of transactions after which a witness is replaced, so that its version never
/// overflows.
const CHAIN_MAX: i32 = i32::MAX / 2;

struct Task {
    shared: Arc<Shared>,
    /// The maximum number of transactions in the next round. It shrinks when transactions have to
    /// be repeated, so that frequent failures do not multiply the requests.
    window: usize,
    pauses: Pauses,
    is_finished: bool,
}

/// A transaction whose reply was an error.
struct Failed {
    transaction: Transaction,
    position: i32,
    error: Error,
}

/// Returns the task of a handle.
pub(super) fn run(shared: Arc<Shared>) -> impl Future<Output = ()> + Send {
    // This is dropped even if the task has never run.
    let mut task = Task { shared, window: WINDOW_MAX, pauses: Pauses::new(), is_finished: false };
    async move {
        while !task.is_finished {
            let slot = Slot::acquire(&task.shared.client).await;
            // Boxed, because thousands of tasks can wait for a slot.
            Box::pin(task.use_slot(slot)).await;
            let mut chain = task.shared.chain();
            chain.has_task = !chain.waiting.is_empty();
            task.is_finished = !chain.has_task;
        }
    }
}

impl Task {
    /// Executes transactions with one witness, and then deletes it.
    async fn use_slot(&mut self, mut slot: Slot) {
        let shared = Arc::clone(&self.shared);
        let mut kept_for = shared.chain().kept_for;
        loop {
            let is_busy = shared.chain().begin_round(&shared, self.window);
            if !is_busy && shared.chain().witness.is_some() {
                self.idle(&mut slot).await;
            }
            self.finish_round().await;
            let mut chain = shared.chain();
            if chain.kept_for.is_none() || chain.kept_for != kept_for {
                slot.offer();
            }
            kept_for = chain.kept_for;
            let is_usable = chain.witness.as_ref().is_some_and(|it| it.executed < CHAIN_MAX);
            if slot.is_recalled() || !is_usable {
                chain.delete_witness(&shared);
                break;
            }
        }
        let deletion = shared.chain().deletion.take();
        if let Some(deletion) = deletion {
            deletion.await;
        }
    }

    /// Waits until the handle is used or dropped, or until its slot is recalled.
    async fn idle(&self, slot: &mut Slot) {
        let (client, is_kept) = (&self.shared.client, self.shared.chain().kept_for.is_some());
        let recalled = async {
            if is_kept {
                client.runtime().sleep(client.session_timeout()).await;
            }
            slot.recalled().await;
        };
        tokio::select! {
            biased;
            () = self.shared.changed.notified() => {}
            () = recalled => {}
        }
    }

    /// Waits for all replies. Afterwards, each transaction has its result or waits again.
    async fn finish_round(&mut self) {
        let (mut failed, mut sent) = (Vec::new(), 0);
        loop {
            let next = self.shared.chain().next_sent(!failed.is_empty());
            let Some(Sent { transaction, position, reply }) = next else { break };
            sent += 1;
            match reply.await {
                Ok(mut results) => {
                    if let Some(witness) = &mut self.shared.chain().witness {
                        witness.executed = position + 1;
                    }
                    results.pop();
                    transaction.resolve(Ok(Committed::Answered(results)));
                }
                Err(error) => failed.push(Failed { transaction, position, error }),
            }
        }
        let mut repeated = 0;
        if let Some(first) = failed.first() {
            let span = first.transaction.span.clone();
            repeated = Box::pin(self.settle(failed).instrument(span)).await;
        }
        let resolved = sent - repeated;
        self.window = if repeated == 0 { self.window * 2 } else { resolved }.clamp(1, WINDOW_MAX);
        if resolved > 0 {
            self.pauses = Pauses::new();
        } else if repeated > 0 {
            self.pauses.next(&self.shared.client).await;
        }
    }

    /// Gives each failed transaction its result, or makes it wait again. Returns how many wait.
    async fn settle(&self, failed: Vec<Failed>) -> usize {
        let shared = &*self.shared;
        let proof = self.count_executed(failed.iter().any(|it| needs_proof(&it.error))).await;
        let executed = proof.clone().unwrap_or(None);
        let verdict =
            |it: &Failed| judge(&it.error, it.position, it.transaction.ops.len(), executed);
        let verdicts: Vec<Verdict> = failed.iter().map(verdict).collect();
        let is_bad = verdicts.iter().any(|it| matches!(it, Verdict::Unknown | Verdict::BadWitness));
        self.rewind(executed.filter(|_| !is_bad));
        let parents = match &shared.make_parents {
            Some(make) if failed.iter().any(|it| it.error.is_parent_missing()) => {
                Some(make().await)
            }
            _ => None,
        };
        let mut repeated = Vec::new();
        for (Failed { mut transaction, error, .. }, verdict) in failed.into_iter().zip(verdicts) {
            transaction.losses += usize::from(verdict == Verdict::Lost);
            transaction.lacked_room =
                error.kind() == ErrorKind::Overloaded && error.outcome() == Outcome::NotSent;
            let result = match (verdict, parents.as_ref().filter(|_| error.is_parent_missing())) {
                (Verdict::Executed, _) => Ok(Committed::Unheard),
                (Verdict::Unknown, _) => {
                    Err(shared.failed(proof.clone().err().unwrap_or(error)).but_unknown())
                }
                (Verdict::Refused, None) => Err(shared.failed(error)),
                (Verdict::Refused, Some(Err(of_parents))) => Err(of_parents.clone()),
                (Verdict::Lost | Verdict::Repeat, _)
                    if transaction.read.is_some() && error.kind() == ErrorKind::ConnectionLoss =>
                {
                    Ok(Committed::NoWitness)
                }
                (Verdict::Lost, _) if transaction.losses == ATTEMPTS_MAX => {
                    Err(shared.failed(error))
                }
                (Verdict::Refused, Some(Ok(())))
                | (Verdict::Lost | Verdict::Repeat | Verdict::BadWitness, _) => {
                    repeated.push(transaction);
                    continue;
                }
            };
            transaction.resolve(result);
        }
        let (count, mut chain) = (repeated.len(), shared.chain());
        repeated.into_iter().rev().for_each(|it| chain.waiting.push_front(it));
        count
    }

    /// Returns how many transactions have written the witness, or `None` if it was deleted.
    async fn count_executed(&self, are_replies_lost: bool) -> Result<Option<i32>, Error> {
        let known = self.shared.chain().witness.as_ref().map(|it| (it.path.clone(), it.executed));
        let Some((path, executed)) = known else { return Ok(None) };
        if !are_replies_lost {
            return Ok(Some(executed));
        }
        Ok(match find_own(&self.shared.client, &path).await? {
            Some(stat) => stat.version.0.checked_add(1),
            None => (executed == 0).then_some(0),
        })
    }

    /// Lets the chain continue behind its executed transactions. Without that number, it ends.
    fn rewind(&self, executed: Option<i32>) {
        let mut chain = self.shared.chain();
        match (executed, &mut chain.witness) {
            (Some(0), witness) => *witness = None,
            (Some(executed), Some(witness)) => {
                (witness.executed, witness.sent) = (executed, executed);
            }
            _ => chain.delete_witness(&self.shared),
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if !self.is_finished {
            self.shared.chain().abort(&self.shared);
        }
    }
}

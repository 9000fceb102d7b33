//! A handle's task: waits for a slot, and for what its chain needs. It runs while the handle
//! has a witness or a transaction.

use std::sync::Arc;

use futures::FutureExt;
use tracing::{Instrument, Span};
use znode::__private::{ClientInternals, MakeParent, RetryBackoff};
use znode::OpResult;

use super::Shared;
use super::chain::{Need, WitnessEnd};
use super::sender::InFlight;
use super::slots::Slot;
use super::verdict::Failure;

/// The number of failed rounds without a delay, unless the cause is an overload. The first use of a
/// handle can fail for each missing parent.
const IMMEDIATE_RETRIES: u32 = 3;

struct Task {
    shared: Arc<Shared>,
    backoff: RetryBackoff,
    is_finished: bool,
}

/// Returns the task of a handle.
pub(super) fn run(shared: Arc<Shared>) -> impl Future<Output = ()> + Send {
    // Created outside of the future, so that its `Drop` fails the transactions even if the task has
    // never run.
    let mut task =
        Task { shared, backoff: RetryBackoff::new(IMMEDIATE_RETRIES), is_finished: false };
    async move {
        while !task.is_finished {
            let slot = Slot::acquire(&task.shared.client).await;
            // Boxed, because thousands of tasks can wait for a slot.
            Box::pin(task.use_slot(slot)).await;

            // Under the lock of `push`, so that a new transaction finds this task or starts
            // another.
            let mut sender = task.shared.sender.lock();
            sender.has_task = sender.chain.has_waiting();
            task.is_finished = !sender.has_task;
        }
    }
}

impl Task {
    /// Executes transactions with one witness, and then deletes it.
    async fn use_slot(&mut self, mut slot: Slot) {
        let shared = Arc::clone(&self.shared);
        let mut keep_generation = shared.sender.lock().keep_generation();

        loop {
            shared.step(|sender| sender.chain.begin_round());
            let is_idle =
                shared.step(|sender| sender.in_flight.is_empty() && sender.chain.has_witness());
            if is_idle && !self.is_abandoned() {
                self.idle(&mut slot).await;
            }
            self.finish_round().await;

            // A change that keeps the witness must be able to commit. But changes can overlap for
            // ever, so another handle can get the slot whenever one of them has ended.
            let previous_generation = keep_generation;
            keep_generation = shared.sender.lock().keep_generation();
            if keep_generation.is_none() || keep_generation != previous_generation {
                slot.offer();
            }

            if self.is_abandoned()
                || slot.is_recalled()
                || !shared.sender.lock().chain.has_witness()
            {
                break;
            }
        }

        // The witness needs its slot until it is deleted.
        shared.step(|sender| sender.chain.retire());
        let deletion = shared.sender.lock().deletion.take();
        if let Some(deletion) = deletion {
            deletion.await;
        }
    }

    /// Returns whether the handle is dropped, and all of its transactions have ended.
    fn is_abandoned(&self) -> bool {
        self.shared.cleanup.get().is_some() && self.shared.sender.lock().chain.is_idle()
    }

    /// Waits until the handle is used or dropped, or until its slot is recalled.
    async fn idle(&self, slot: &mut Slot) {
        let client = &self.shared.client;
        let is_kept = self.shared.sender.lock().active_keeps > 0;
        let recalled = async {
            // The future that keeps the witness may not be polled, so it gets only this much time.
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

    /// Waits for everything that the chain needs, until the round is over.
    async fn finish_round(&mut self) {
        let shared = &*self.shared;
        // The requests for a proof or for parents go into the span of the first failed transaction.
        let mut first_failed: Option<Span> = None;
        // The later transactions of the round fail only because the first one has.
        let mut first_error = None;

        loop {
            // One step, so that no caller sends a transaction between the check and the close.
            let (need, oldest) = shared.step(|sender| {
                let oldest = sender.in_flight.pop_front();
                if oldest.is_none() {
                    sender.chain.close_round();
                }
                (sender.chain.need(), oldest)
            });

            if let Some(oldest) = oldest {
                let reply = await_reply(oldest, &mut first_failed).await;
                if let Err(failure) = &reply {
                    first_error.get_or_insert_with(|| failure.error.clone());
                }
                shared.step(|sender| sender.chain.handle_reply(reply));
                continue;
            }

            let span = first_failed.clone().unwrap_or_else(Span::none);
            match need {
                Need::Proof { known, sent } => {
                    Box::pin(prove(shared, known, sent).instrument(span)).await;
                }
                Need::Parents => {
                    let created = match &shared.make_parents {
                        Some(make_parents) => make_parents().instrument(span).await,
                        None => Ok(()),
                    };
                    shared.step(|sender| sender.chain.handle_parents(&created));
                }
                Need::NextRound { needs_backoff: true } if let Some(error) = &first_error => {
                    self.backoff.wait(&shared.client, error).await;
                    return;
                }
                Need::NextRound { .. } | Need::Reply => {
                    self.backoff = RetryBackoff::new(IMMEDIATE_RETRIES);
                    return;
                }
            }
        }
    }
}

/// Waits for the reply to a transaction, and returns the results of the caller's operations. If the
/// transaction is the first of its round to fail, stores its span in `first_failed`.
async fn await_reply(
    sent: InFlight,
    first_failed: &mut Option<Span>,
) -> Result<Vec<OpResult>, Failure> {
    let InFlight { reply, op_count, span } = sent;
    match reply.await {
        Ok(mut results) => {
            // The last result belongs to the witness. Only a call without operations wants it.
            results.truncate(op_count.max(1));
            Ok(results)
        }
        Err(error) => {
            if first_failed.is_none() {
                *first_failed = Some(span);
            }
            Err(Failure::new(error, op_count))
        }
    }
}

/// Finds out which transactions were executed, and tells the chain.
async fn prove(shared: &Shared, known: i32, sent: i32) {
    // The node is taken out, because the mutex cannot be held while the proof waits for replies.
    let node = shared.sender.lock().node.take();
    let Some(mut node) = node else {
        shared.step(|sender| sender.chain.handle_proof(Ok(None)));
        return;
    };

    // A fence may need the parent, too. The proof only asks whether its creation has succeeded.
    let try_make_parents = shared
        .make_parents
        .as_ref()
        .map(|make_parents| || make_parents().map(|created| created.is_ok()).boxed());
    let make_parent = try_make_parents.as_ref().map(|make| -> MakeParent<'_> { make });
    let proof = node.prove(&shared.client, known, sent, make_parent).await;

    shared.step(|sender| {
        sender.node = Some(node);
        // The handle was dropped meanwhile, and could not delete the node.
        if !sender.chain.has_witness() {
            sender.end_witness(&shared.client, WitnessEnd::Delete { is_unknown: true });
        }
        sender.chain.handle_proof(proof);
    });
}

impl Drop for Task {
    fn drop(&mut self) {
        if self.is_finished {
            return;
        }

        // The runtime has ended, so no transaction will get its result in another way.
        let mut sender = self.shared.sender.lock();
        let aborted = sender.chain.abort();
        sender.in_flight.clear();
        sender.has_task = false;
        drop(sender);

        for (transaction, outcome) in aborted {
            let result = Err(self.shared.runtime_ended(outcome));
            transaction.link.record(&result);
            transaction.resolve(result);
        }
    }
}

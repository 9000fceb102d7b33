//! The task of a handle: waits for a slot, and for what its chain needs. It runs while the handle
//! has a witness or a transaction.

use std::sync::Arc;

use futures::FutureExt;
use tracing::{Instrument, Span};
use znode::__private::MakeParent;
use znode::Outcome;

use super::Shared;
use super::chain::{End, Need};
use super::sender::Sent;
use super::slots::Slot;
use super::verdict::Failure;
use crate::support::retry::Pauses;

struct Task {
    shared: Arc<Shared>,
    pauses: Pauses,
    is_finished: bool,
}

/// Returns the task of a handle.
pub(super) fn run(shared: Arc<Shared>) -> impl Future<Output = ()> + Send {
    // This is dropped even if the task has never run.
    let mut task = Task { shared, pauses: Pauses::new(), is_finished: false };
    async move {
        while !task.is_finished {
            let slot = Slot::acquire(&task.shared.client).await;
            // Boxed, because thousands of tasks can wait for a slot.
            Box::pin(task.use_slot(slot)).await;
            let mut sender = task.shared.sender();
            sender.has_task = sender.chain.has_waiting();
            task.is_finished = !sender.has_task;
        }
    }
}

impl Task {
    /// Executes transactions with one witness, and then deletes it.
    async fn use_slot(&mut self, mut slot: Slot) {
        let shared = Arc::clone(&self.shared);
        let mut kept_for = shared.sender().kept_for();
        loop {
            shared.step(|sender| sender.chain.begin_round());
            if shared.step(|sender| sender.replies.is_empty() && sender.chain.has_witness()) {
                self.idle(&mut slot).await;
            }
            self.finish_round().await;
            let before = std::mem::replace(&mut kept_for, shared.sender().kept_for());
            if kept_for.is_none() || kept_for != before {
                slot.offer();
            }
            if slot.is_recalled() || !shared.sender().chain.has_witness() {
                break;
            }
        }
        shared.step(|sender| sender.chain.retire());
        let deletion = shared.sender().deletion.take();
        if let Some(deletion) = deletion {
            deletion.await;
        }
    }

    /// Waits until the handle is used or dropped, or until its slot is recalled.
    async fn idle(&self, slot: &mut Slot) {
        let (client, is_kept) = (&self.shared.client, self.shared.sender().changes > 0);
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

    /// Waits for everything that the chain needs, until the round is over.
    async fn finish_round(&mut self) {
        let shared = &*self.shared;
        let mut first_failed: Option<Span> = None;
        loop {
            let (need, sent) = shared.step(|sender| {
                let sent = sender.replies.pop_front();
                if sent.is_none() {
                    sender.chain.close_round();
                }
                (sender.chain.need(), sent)
            });
            let span = || first_failed.clone().unwrap_or_else(Span::none);
            match (need, sent) {
                (_, Some(Sent { reply, ops, span })) => {
                    let mut reply = reply.await.map_err(|error| Failure::new(error, ops));
                    reply.iter_mut().for_each(|results| results.truncate(ops));
                    first_failed = first_failed.or(Some(span).filter(|_| reply.is_err()));
                    shared.step(|sender| sender.chain.replied(reply));
                }
                (Need::Proof { known, sent }, None) => {
                    Box::pin(prove(shared, known, sent).instrument(span())).await;
                }
                (Need::Parents, None) => {
                    let made = match &shared.make_parents {
                        Some(make) => make().instrument(span()).await,
                        None => Ok(()),
                    };
                    shared.step(|sender| sender.chain.parents_made(&made));
                }
                (Need::NextRound { was_futile: true }, None) => {
                    return self.pauses.next(&shared.client).await;
                }
                (Need::NextRound { .. } | Need::Reply, None) => return self.pauses = Pauses::new(),
            }
        }
    }
}

/// Finds out which transactions were executed, and tells the chain.
async fn prove(shared: &Shared, known: i32, sent: i32) {
    let node = shared.sender().node.take();
    let Some(Ok(mut node)) = node else { return shared.step(|it| it.chain.proved(Ok(None))) };
    let make = shared.make_parents.as_ref().map(|make| || make().map(|it| it.is_ok()).boxed());
    let make = make.as_ref().map(|make| -> MakeParent<'_> { make });
    let count = node.prove(&shared.client, known, sent, make).await;
    shared.step(|sender| {
        sender.node = Some(Ok(node));
        // The handle was dropped meanwhile.
        if !sender.chain.has_witness() {
            sender.end_witness(&shared.client, End::Delete { is_unknown: true });
        }
        sender.chain.proved(count);
    });
}

impl Drop for Task {
    fn drop(&mut self) {
        if !self.is_finished {
            let mut sender = self.shared.sender();
            for transaction in sender.chain.abort() {
                transaction.resolve(Err(self.shared.runtime_ended(Outcome::NotSent)));
            }
            sender.replies.clear();
            sender.has_task = false;
        }
    }
}

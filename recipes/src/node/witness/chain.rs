//! The waiting and the sent transactions of a handle, and their witness.

use std::collections::VecDeque;
use std::mem;

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::{mpsc, oneshot};
use tracing::Span;
use znode::{CreateMode, Error, Op, OpResult, Outcome, Reply, Reservation, Version};

use super::{Committed, Read, Shared, WitnessId};
use crate::error::RecipeError;

/// The state of a handle. Callers and the task send under its lock, so the order is certain.
#[derive(Default)]
pub(super) struct Chain {
    pub(super) waiting: VecDeque<Transaction>,
    sent: VecDeque<Sent>,
    /// How many more transactions can be sent in this round. Zero while the task has no slot, or
    /// finds out what was executed.
    credit: usize,
    pub(super) witness: Option<Witness>,
    /// The deletion of the previous witness, which needs its slot until then.
    pub(super) deletion: Option<BoxFuture<'static, ()>>,
    /// The number of the running change that [keeps](super::Witnesses::keep) the witness.
    pub(super) kept_for: Option<u64>,
    /// The newest number of a witness or a change.
    serial: u64,
    pub(super) has_task: bool,
}

/// A witness that exists, or whose creation was sent.
pub(super) struct Witness {
    id: WitnessId,
    pub(super) path: String,
    /// The number of transactions that are known to have written the witness.
    pub(super) executed: i32,
    /// The same number if all sent transactions succeed.
    pub(super) sent: i32,
    reservation: Reservation,
}

/// The operations of one call.
pub(super) struct Transaction {
    pub(super) ops: Vec<Op>,
    required: Option<WitnessId>,
    /// The path that is read directly before each attempt, and the receiver of the replies.
    pub(super) read: Option<(String, mpsc::UnboundedSender<Read>)>,
    /// Whether the client's queue had no room for the previous attempt. It may never have room for
    /// two requests, so the read of that attempt has to do.
    pub(super) lacked_room: bool,
    /// How often the connection was lost, and this was the first transaction without an effect.
    pub(super) losses: usize,
    pub(super) span: Span,
    caller: oneshot::Sender<Result<Committed, RecipeError>>,
}

/// A transaction that waits for its reply.
pub(super) struct Sent {
    pub(super) transaction: Transaction,
    /// The number of transactions before this one in the chain.
    pub(super) position: i32,
    pub(super) reply: Reply<Vec<OpResult>>,
}

impl Chain {
    /// Appends a transaction, and sends it if that is possible now. Returns whether the caller has
    /// to start the task.
    pub(super) fn push(&mut self, shared: &Shared, transaction: Transaction) -> bool {
        self.waiting.push_back(transaction);
        self.send_waiting(shared);
        !mem::replace(&mut self.has_task, true)
    }

    /// Begins a round of at most `window` transactions. Returns whether one was sent.
    pub(super) fn begin_round(&mut self, shared: &Shared, window: usize) -> bool {
        self.credit = window;
        self.send_waiting(shared);
        !self.sent.is_empty()
    }

    /// Returns the oldest sent transaction. The round takes no further transactions if there is
    /// none, or if an earlier one `has_failed`.
    pub(super) fn next_sent(&mut self, has_failed: bool) -> Option<Sent> {
        if has_failed || self.sent.is_empty() {
            self.credit = 0;
        }
        self.sent.pop_front()
    }

    pub(super) fn current(&self) -> Option<WitnessId> {
        self.witness.as_ref().filter(|it| it.executed > 0).map(|it| it.id)
    }

    pub(super) fn begin_change(&mut self) {
        self.serial += 1;
        self.kept_for = Some(self.serial);
    }

    /// Queues the deletion of the witness, if there is one.
    pub(super) fn delete_witness(&mut self, shared: &Shared) {
        if let Some(Witness { path, reservation, .. }) = self.witness.take()
            && !shared.client.state().is_terminal()
        {
            let deletion = shared.client.delete_guaranteed(&path);
            self.deletion = Some(deletion.map(|deleted| reservation.release(&deleted)).boxed());
        }
    }

    /// Fails all transactions, because the runtime of the task has ended.
    pub(super) fn abort(&mut self, shared: &Shared) {
        for transaction in mem::take(self).waiting {
            transaction.resolve(Err(shared.runtime_ended(Outcome::NotSent)));
        }
    }

    fn send_waiting(&mut self, shared: &Shared) {
        while let Some(transaction) = self.waiting.pop_front() {
            if transaction.caller.is_closed() {
                continue;
            }
            if transaction.required.is_some_and(|id| Some(id) != self.current()) {
                transaction.resolve(Ok(Committed::NoWitness));
                continue;
            }
            if self.credit == 0 {
                return self.waiting.push_front(transaction);
            }
            match self.next_write(shared) {
                Ok((position, write)) => {
                    let ops = transaction.ops.iter().cloned().chain([write]);
                    let reply = transaction.span.in_scope(|| {
                        if let Some((path, caller)) = &transaction.read
                            && !transaction.lacked_room
                        {
                            drop(caller.send(shared.client.get_data(path)));
                        }
                        shared.client.multi(ops)
                    });
                    self.sent.push_back(Sent { transaction, position, reply });
                    self.credit -= 1;
                }
                Err(error) => transaction.resolve(Err(shared.failed(error))),
            }
        }
    }

    /// Returns the next position in the chain, and the write to the witness that needs it.
    fn next_write(&mut self, shared: &Shared) -> Result<(i32, Op), Error> {
        if let Some(witness) = &mut self.witness {
            let position = witness.sent;
            witness.sent += 1;
            return Ok((position, Op::set_data(&witness.path, "", Version(position - 1))));
        }
        let path = znode::path::join(&shared.parent, &shared.client.protected_name("witness"));
        let reservation = Reservation::witness(&shared.client, &path)?;
        let create = Op::create(&path, "", CreateMode::Ephemeral);
        self.serial += 1;
        let id = WitnessId(self.serial);
        self.witness = Some(Witness { id, path, executed: 0, sent: 1, reservation });
        Ok((0, create))
    }
}

impl Transaction {
    pub(super) fn new(
        ops: Vec<Op>,
        required: Option<WitnessId>,
        caller: oneshot::Sender<Result<Committed, RecipeError>>,
    ) -> Self {
        Self {
            ops,
            required,
            read: None,
            lacked_room: false,
            losses: 0,
            span: Span::current(),
            caller,
        }
    }

    /// Returns the result to the caller, if that still waits.
    pub(super) fn resolve(self, result: Result<Committed, RecipeError>) {
        drop(self.span);
        drop(self.caller.send(result));
    }
}

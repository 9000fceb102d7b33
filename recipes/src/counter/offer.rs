//! An addition that a transaction sends together with its other writes.
//!
//! A transaction can change several counters, so no counter's task can send it. The task serves the
//! addition as any other call: it waits for its turn, and reads the node. But then it *offers* its
//! write to the transaction, and waits for the verdict. The handle's other calls wait meanwhile.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use znode::__private::{Mutex, as_sent_by};
use znode::{Client, Error, ErrorKind, Op, OpResult, Version};

use super::calls::{Change, Decision, Function};
use super::cell::{Cell, Submitted};
use crate::error::RecipeError;
use crate::node::witness::{Committed, WitnessId, Witnesses};
use crate::support::per_session::SessionState;

/// What one attempt of a transaction adds to one counter.
#[derive(Clone)]
pub(crate) struct Addition {
    cell: Arc<Cell>,
    /// One for each call of `add_in`.
    functions: Vec<Arc<Function>>,
}

/// A transaction's call at the task of a counter. It can outlast an attempt, and so keep its turn.
pub(crate) struct Offering {
    /// The addition of the current attempt, which the task applies.
    addition: Arc<Mutex<Addition>>,
    offer: Option<Offer>,
    offers: mpsc::UnboundedReceiver<Offer>,
    submitted: Submitted,
}

/// The operations of one attempt to write a counter.
pub(super) struct Offer {
    ops: Vec<Op>,
    verdict: oneshot::Sender<Verdict>,
}

/// What a transaction has done with an offer.
pub(super) enum Verdict {
    /// The result of the offer's operations, with their own indexes.
    Sent(Result<Committed, RecipeError>),
    /// The transaction has begun another attempt, whose addition may differ.
    Repeated,
}

/// Offers `ops` to a transaction, with a check of the `required` witness. Returns `None` if the
/// transaction has ended without a verdict.
pub(super) async fn offer(
    client: &Client,
    offers: &mpsc::UnboundedSender<Offer>,
    ops: Vec<Op>,
    witnesses: &Witnesses,
    required: Option<WitnessId>,
) -> Option<Verdict> {
    let witness_index = ops.len();
    let mut ops: Vec<Op> = match ops.into_iter().map(|op| as_sent_by(client, op)).collect() {
        Ok(ops) => ops,
        Err(error) => return Some(Verdict::Sent(Err(error.into()))),
    };
    if required.is_some() {
        let Some(path) = witnesses.path() else {
            return Some(Verdict::Sent(Ok(Committed::NoWitness)));
        };
        ops.push(Op::check(path, Version::ANY));
    }

    let (verdict, decided) = oneshot::channel();
    offers.send(Offer { ops, verdict }).ok()?;
    let verdict = decided.await.ok()?;

    if let Verdict::Sent(Err(error)) = &verdict
        && let Some(error) = error.client_error()
        && (error.kind(), error.op_index()) == (ErrorKind::NoNode, Some(witness_index))
    {
        // The handle learns only from its own transaction that its witness was deleted.
        let noticed = witnesses.commit(Vec::new(), required).await;
        return Some(Verdict::Sent(noticed.map(|_| Committed::NoWitness)));
    }
    Some(verdict)
}

impl Addition {
    pub(super) fn new(cell: Arc<Cell>, function: Function) -> Self {
        Self { cell, functions: vec![Arc::new(function)] }
    }

    /// Returns the path of the counter.
    pub(crate) fn path(&self) -> &str {
        self.cell.path()
    }

    /// Returns the counter's client, in the session of the transaction.
    pub(crate) fn client(&self) -> &Client {
        self.cell.client()
    }

    /// Appends a further addition to the same counter.
    pub(crate) fn merge(&mut self, other: Self) {
        self.functions.extend(other.functions);
    }

    fn apply(&self, before: Option<&[u8]>) -> Decision {
        self.functions.iter().try_fold(before.map(<[u8]>::to_vec), |data, add| add(data.as_deref()))
    }
}

impl Offering {
    /// Appends the addition to the calls of its handle.
    pub(crate) fn begin(addition: &Addition) -> Result<Self, RecipeError> {
        let cell = Arc::clone(&addition.cell);
        let addition = Arc::new(Mutex::new(addition.clone()));
        let current = Arc::clone(&addition);
        let apply: Function = Box::new(move |data| current.lock().apply(data));

        let (sender, offers) = mpsc::unbounded_channel();
        let submitted = cell.submit(Change::Offered(apply, sender))?;
        Ok(Self { addition, offer: None, offers, submitted })
    }

    /// Replaces the addition by that of the transaction's next attempt.
    pub(crate) fn repeat_with(&mut self, addition: &Addition) {
        self.addition.lock().clone_from(addition);
        self.decide(Verdict::Repeated);
    }

    /// Waits for an offer, unless the last one still stands. Returns its operations.
    ///
    /// # Errors
    /// As [`Counter::add`](super::Counter::add).
    pub(crate) async fn ops(&mut self) -> Result<&[Op], RecipeError> {
        let offer = match self.offer.take() {
            Some(offer) => offer,
            None => tokio::select! {
                biased;
                Some(offer) = self.offers.recv() => offer,
                ended = self.submitted.result(|_| unreachable!("the task has the function")) => {
                    let mut error = ended.expect_err("the call has had no success, and is not dropped");
                    // Only the transaction can make the change.
                    error.set_may_be_done(false);
                    return Err(error);
                }
            },
        };
        Ok(&self.offer.insert(offer).ops)
    }

    /// Reports that the transaction was executed. `results` are those of the offer's operations, or
    /// `None` if the reply was lost.
    pub(crate) fn written(&mut self, results: Option<&[OpResult]>) {
        let committed =
            results.map_or(Committed::ReplyLost, |own| Committed::Replied(own.to_vec()));
        self.decide(Verdict::Sent(Ok(committed)));
    }

    /// Reports that a server has refused one of the offer's operations.
    pub(crate) fn refused(&mut self, error: Error) {
        self.decide(Verdict::Sent(Err(error.into())));
    }

    fn decide(&mut self, verdict: Verdict) {
        if let Some(offer) = self.offer.take() {
            // The task has ended only if the runtime has.
            let _ = offer.verdict.send(verdict);
        }
    }
}

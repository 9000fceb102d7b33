//! Takes a transaction back if its caller is dropped before it has got the result.
//!
//! The undo is the next transaction of the same chain. So it can be sent while the first one is in
//! flight: the servers execute it only if they have executed the first. That lets it precede the
//! end of a program, which no task could.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::{mpsc, oneshot};
use tracing::Span;
use znode::__private::{ClientInternals, Undoing};
use znode::{Op, Outcome};

use super::sender::Transaction;
use super::{Committed, ReadReply, Witnesses};
use crate::error::RecipeError;

/// Gets the reason why a transaction may have been executed without being undone. Unless the error's
/// outcome is `Unknown`, that is certain.
pub(crate) type OnFailedUndo = Box<dyn FnOnce(RecipeError) + Send>;

/// Whether a transaction was executed, or why that is unknown. It is set before the chain sends
/// anything again.
type WasExecuted = Arc<OnceLock<Result<bool, RecipeError>>>;

/// Ties a transaction to the one that undoes it.
pub(super) enum Link {
    None,
    /// Another transaction may undo this one.
    Original(WasExecuted),
    /// This transaction undoes an earlier one, and has no caller.
    Undo {
        original: WasExecuted,
        on_failure: Option<OnFailedUndo>,
        _undoing: Undoing,
    },
}

/// Adds the undo of a transaction to the chain when it is dropped.
pub(super) struct UndoOnDrop<'a, F: FnOnce(Option<Bytes>) -> (Vec<Op>, OnFailedUndo)> {
    witnesses: &'a Witnesses,
    original: WasExecuted,
    /// The reads that were sent before the attempts of the transaction.
    reads: mpsc::UnboundedReceiver<ReadReply>,
    undo: Option<F>,
}

impl Link {
    /// Records the result of the transaction.
    pub(super) fn record(&self, result: &Result<Committed, RecipeError>) {
        let Self::Original(was_executed) = self else { return };
        let _ = was_executed.set(match result {
            Ok(Committed::Replied(_) | Committed::ReplyLost) => Ok(true),
            Err(error) if error.outcome() == Outcome::Unknown => Err(error.clone()),
            Ok(Committed::NoWitness) | Err(_) => Ok(false),
        });
    }

    /// Returns whether this is the undo of a transaction that was executed, or still may be.
    pub(super) fn is_needed_undo(&self) -> bool {
        matches!(self, Self::Undo { original, .. } if matches!(original.get(), None | Some(Ok(true))))
    }

    /// Reports why the transaction may stand, if this is its undo.
    pub(super) fn report_failed_undo(&mut self, error: &RecipeError) {
        if let Self::Undo { original, on_failure, .. } = self
            && let Some(on_failure) = on_failure.take()
        {
            let was_executed = matches!(original.get(), Some(Ok(true)));
            on_failure(error.clone().unknown_if(!was_executed));
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        match self {
            Self::None => {}
            // The chain drops a cancelled transaction without a result.
            Self::Original(was_executed) => drop(was_executed.set(Ok(false))),
            // A transaction that may not have been executed cannot be undone.
            Self::Undo { original, .. } => {
                if let Some(Err(error)) = original.get().cloned() {
                    self.report_failed_undo(&error);
                }
            }
        }
    }
}

impl<'a, F: FnOnce(Option<Bytes>) -> (Vec<Op>, OnFailedUndo)> UndoOnDrop<'a, F> {
    pub(super) fn new(
        witnesses: &'a Witnesses,
        reads: mpsc::UnboundedReceiver<ReadReply>,
        undo: F,
    ) -> Self {
        Self { witnesses, original: Arc::default(), reads, undo: Some(undo) }
    }

    /// Returns the link for the transaction that may have to be undone.
    pub(super) fn link(&self) -> Link {
        Link::Original(Arc::clone(&self.original))
    }

    /// Returns the read of the newest attempt, which is the only one that can be executed.
    pub(super) fn last_read(&mut self) -> Option<ReadReply> {
        std::iter::from_fn(|| self.reads.try_recv().ok()).last()
    }

    /// Lets the transaction stand.
    pub(super) fn disarm(mut self) {
        self.undo = None;
    }
}

impl<F: FnOnce(Option<Bytes>) -> (Vec<Op>, OnFailedUndo)> Drop for UndoOnDrop<'_, F> {
    fn drop(&mut self) {
        let Some(undo) = self.undo.take() else { return };
        let read = self.last_read().and_then(FutureExt::now_or_never);
        let data = read.and_then(Result::ok).map(|(data, _)| data);
        let (ops, on_failure) = undo(data);

        let link = Link::Undo {
            original: Arc::clone(&self.original),
            on_failure: Some(on_failure),
            _undoing: self.witnesses.client.begin_undo(),
        };
        if !link.is_needed_undo() {
            return;
        }

        let (caller, _) = oneshot::channel();
        let span = Span::none();
        self.witnesses.push(Transaction { ops, required: None, read: None, span, caller, link });
    }
}

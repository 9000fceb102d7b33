//! Acknowledges an item in a transaction that reads, decides and writes.

use std::pin::pin;

use znode::{Client, ErrorKind, Op, OpResult, Outcome, TransactionContext};

use super::{DELETIONS, Delivery};
use crate::error::{RecipeError, RecipeErrorKind};
use crate::joint::{self, Failure, Sender};
use crate::queue::format::paths::QueuePaths;
use crate::support::recipe_span::RecipeSpan;
use crate::support::telemetry::DeliveryOutcome;

impl Delivery {
    /// Acknowledges the item in a transaction with everything that `body` writes, puts and adds. So
    /// all of that happens exactly once, however often the item is delivered.
    ///
    /// `body` works as in [`Client::transact`]. If another client has changed a node that it has
    /// read, it is called again, which does not count as an [attempt](Self::attempts) of the item.
    ///
    /// ```no_run
    /// # use znode_recipes::{Counter, Queue, RecipeError};
    /// # async fn example(orders: Queue, parcels: Queue, total: Counter<i64>) -> Result<(), RecipeError> {
    /// let order = orders.take().await?;
    /// let data = order.data().to_vec();
    /// order
    ///     .ack_in_transaction(async |tx| {
    ///         let ledger = tx.get("/ledger").await?.unwrap_or_default();
    ///         tx.set("/ledger", [&ledger[..], &data].concat());
    ///         total.add_in(&tx, 1).await?;
    ///         parcels.put_in(&tx, data.clone()).await
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// The session of this delivery executes the transaction. The reads and writes of `body` have
    /// the chroot, the ACL and the compression of the queue's client. If the reply to the commit is
    /// lost, the client finds out whether the item was removed, as [`ack`](Self::ack) does. It
    /// is misled only if an operator deletes both the item and its claim at that moment.
    ///
    /// If the claim is lost, the commit fails, which ends this call. [`lost`](Self::lost) reports a
    /// release at the first commit, even if a conflict follows, so do not cancel the call for that.
    ///
    /// # Errors
    /// An error that `body` has returned, or one of [`ack`](Self::ack), of [`Client::transact`], or
    /// of a recipe that has joined the transaction. Then nothing was changed, and the item returns
    /// to its queue as after a drop. After too many conflicts, it returns as after a
    /// [`release`](Self::release). If the [outcome](RecipeError::outcome) is `Unknown`, the whole
    /// transaction may have been executed instead, but never a part of it.
    ///
    /// # Cancel safety
    /// If the future is dropped, a commit that is already queued is executed completely or not at
    /// all. In any other case, the item returns to its queue as after a drop.
    #[doc(alias = "exactly_once")]
    pub async fn ack_in_transaction<T, F>(
        self,
        body: impl FnMut(TransactionContext) -> F,
    ) -> Result<T, RecipeError>
    where
        F: Future<Output = Result<T, RecipeError>>,
    {
        self.transact(false, body).await?
    }

    /// Does what [`ack_in_transaction`](Self::ack_in_transaction) does, with a `body` that can fail
    /// with your own type of error, as in [`Client::try_transact`].
    ///
    /// # Errors
    /// The error that `body` has returned, or another one of `ack_in_transaction`, converted by
    /// `From`.
    ///
    /// # Cancel safety
    /// As [`ack_in_transaction`](Self::ack_in_transaction).
    pub async fn try_ack_in_transaction<T, E, F>(
        self,
        body: impl FnMut(TransactionContext) -> F,
    ) -> Result<T, E>
    where
        E: From<RecipeError>,
        F: Future<Output = Result<T, E>>,
    {
        self.transact(true, body).await?
    }

    async fn transact<T, E, F>(
        self,
        validates_errors: bool,
        body: impl FnMut(TransactionContext) -> F,
    ) -> Result<Result<T, E>, RecipeError>
    where
        F: Future<Output = Result<T, E>>,
    {
        let path = self.node.path.clone();
        let transacting = pin!(async {
            let sender = Sender::Delivery(Box::new(self));
            let (result, sender) = joint::transact(sender, validates_errors, body).await;
            if let Sender::Delivery(mut delivery) = sender {
                let is_done = matches!(result, Ok(Ok(_)));
                let outcome =
                    if is_done { DeliveryOutcome::Acked } else { DeliveryOutcome::Failed };
                delivery.set_outcome(outcome);

                // The item is not the cause of a conflict. It returns even if the release fails.
                if result.as_ref().is_err_and(is_conflict) {
                    let _ = delivery.release().await;
                }
            }
            result.map_err(|error| error.in_call("ack_in_transaction", &path))
        });
        RecipeSpan::begin("ack", &path).run(transacting).await
    }

    /// Returns the client of the delivery's session.
    pub(crate) fn client(&self) -> &Client {
        &self.paths.client
    }

    /// Returns the path of the item's queue.
    pub(crate) fn queue_path(&self) -> &str {
        &self.paths.path
    }

    /// Removes the item, and executes `ops` in the same transaction. Returns their results, or none
    /// if the reply was lost.
    pub(crate) async fn commit(&mut self, ops: &[Op]) -> Result<Vec<OpResult>, Failure> {
        let error = match self.remove_with(ops).await {
            Ok(results) if results.is_empty() => {
                return self.check_queue().await.map(|()| results).map_err(Failure::Final);
            }
            Ok(results) => return Ok(results.into_iter().skip(DELETIONS).collect()),
            Err(error) => error,
        };

        if let Some(cause) = error.client_error().filter(|_| error.outcome() != Outcome::Unknown)
            && let Some(index) = cause.op_index().and_then(|index| index.checked_sub(DELETIONS))
        {
            return Err(Failure::Refused(index, cause.clone()));
        }
        Err(Failure::Final(error))
    }

    /// Fails if the queue was deleted. Its item and its claim are then gone without proving a commit
    /// whose reply was lost.
    async fn check_queue(&self) -> Result<(), RecipeError> {
        let QueuePaths { client, path, .. } = &self.paths;
        match client.retry_idempotent(|| client.exists(path)).await {
            Ok(Some(queue)) if queue.czxid <= self.node.czxid => Ok(()),
            Ok(_) => Err(self.lost_error().but_unknown()),
            Err(error) => Err(self.failed(error).but_unknown()),
        }
    }
}

fn is_conflict(error: &RecipeError) -> bool {
    error.kind() == RecipeErrorKind::Conflict || error.is_caused_by(ErrorKind::Conflict)
}

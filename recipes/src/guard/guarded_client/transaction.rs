//! Transactions that read, decide and write, and that only the holder of a lock can commit.

use futures::future::select_all;
use znode::{Op, OpResult, TransactionContext};

use super::GuardedClient;
use crate::error::{LockError, LockErrorKind, RecipeError};
use crate::guard::Asker;
use crate::guard::validity::Validity;
use crate::joint::{self, Failure, Sender};

impl GuardedClient {
    /// Reads and writes nodes in one transaction, which is committed only while the lock is held.
    /// `body` works as in [`Client::transact`](znode::Client::transact). It can also
    /// [put items](crate::Queue::put_in) and [add to counters](crate::Counter::add_in), which are
    /// then fenced, too.
    ///
    /// ```no_run
    /// # use znode_recipes::{Queue, RecipeError, Term};
    /// # async fn example(term: Term, jobs: Queue) -> Result<(), RecipeError> {
    /// // Puts the job once, even if a successor makes the same call.
    /// term.client()
    ///     .transact(async |tx| {
    ///         if tx.get("/billed").await?.is_none_or(|month| month != "2027-01") {
    ///             jobs.put_in(&tx, "bill 2027-01").await?;
    ///             tx.set("/billed", "2027-01");
    ///         }
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// The session of the lock executes the transaction. The commit is a guarded write, with the
    /// [grace period](Self::with_grace) of this client.
    ///
    /// # Errors
    /// An error that `body` has returned, or one of [`Client::transact`](znode::Client::transact) or
    /// of a recipe that has joined the transaction. If the lock is lost, the error has a
    /// [`lock_error`](RecipeError::lock_error), which is that of a [guarded write](Self::create).
    ///
    /// After a lost reply, the [outcome](RecipeError::outcome) can be `Unknown`. Then the whole
    /// transaction may have been executed, but never a part of it.
    ///
    /// # Cancel safety
    /// If the future is dropped, a commit that is already queued is executed completely or not at
    /// all.
    pub async fn transact<T, F>(
        &self,
        body: impl FnMut(TransactionContext) -> F,
    ) -> Result<T, RecipeError>
    where
        F: Future<Output = Result<T, RecipeError>>,
    {
        let result = self.run_transaction(false, body).await?;
        result.map_err(|error| self.explain(error))
    }

    /// Does what [`transact`](Self::transact) does, with a `body` that can fail with your own type
    /// of error, as in [`Client::try_transact`](znode::Client::try_transact).
    ///
    /// # Errors
    /// The error that `body` has returned, or another one of `transact`, converted by `From`.
    ///
    /// # Cancel safety
    /// As [`transact`](Self::transact).
    pub async fn try_transact<T, E, F>(
        &self,
        body: impl FnMut(TransactionContext) -> F,
    ) -> Result<T, E>
    where
        E: From<RecipeError>,
        F: Future<Output = Result<T, E>>,
    {
        self.run_transaction(true, body).await?
    }

    /// Makes the transaction `tx` fail unless the lock is held when it is committed. Use this method
    /// in a transaction that another value has begun, such as a delivery:
    ///
    /// ```no_run
    /// # use znode_recipes::{Delivery, Guard, RecipeError};
    /// # async fn example(order: Delivery, guard: Guard) -> Result<(), RecipeError> {
    /// order
    ///     .ack_in_transaction(async |tx| {
    ///         guard.client().check_in(&tx)?;
    ///         tx.set("/tenants/7", "paid");
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// The lock must belong to the same ensemble as the transaction, whose session needs the
    /// permission READ on the lock's node.
    ///
    /// # Errors
    /// `InvalidArgument` if the client of the lock has another chroot than the transaction. If the
    /// lock is lost, this method or the commit fails, as [`transact`](Self::transact) does.
    pub fn check_in(&self, tx: &TransactionContext) -> Result<(), RecipeError> {
        joint::join(tx, self.unguarded(), &self.lock, |parts| parts.check(self.clone()))?;
        Ok(self.check_held()?)
    }

    async fn run_transaction<T, E, F>(
        &self,
        validates_errors: bool,
        body: impl FnMut(TransactionContext) -> F,
    ) -> Result<Result<T, E>, RecipeError>
    where
        F: Future<Output = Result<T, E>>,
    {
        znode::__private::yield_on_error(self.check_held()).await?;
        let (result, _) =
            joint::transact(Sender::Guard(self.clone()), validates_errors, body).await;
        result.map_err(|error| self.explain(error))
    }

    /// Reports the end of this session as the loss of the lock, whichever request has noticed it.
    fn explain(&self, error: RecipeError) -> RecipeError {
        match error.client_error() {
            Some(cause) if cause.is_session_over() && self.unguarded().state().is_terminal() => {
                let lost = LockError::lost_by(&self.lock, cause.clone());
                lost.unknown_if(error.may_be_done).into()
            }
            _ => error,
        }
    }

    /// Returns an error if a lock is known to be lost. The server's check is not enough: the node of
    /// an overdue guard may still exist.
    pub(crate) fn check_held(&self) -> Result<(), LockError> {
        let lost = self.validities.iter().find_map(Validity::lost_unasked);
        lost.map_or(Ok(()), |reason| Err(LockError::lost(&self.lock, reason)))
    }

    /// Waits until a lock is known to be lost.
    pub(crate) async fn until_lost(&self) -> LockError {
        let losses = self.validities.iter().map(|lock| lock.loss_cell().lost(Asker::Library));
        LockError::lost(&self.lock, select_all(losses).await.0)
    }

    /// Returns the operations that check the nodes of the locks.
    pub(crate) fn checks(&self) -> &[Op] {
        &self.checks
    }

    /// Returns the error for a refusal of one of the [`checks`](Self::checks).
    pub(crate) fn refused(&self, refusal: znode::Error) -> LockError {
        LockError::guarded_by(&self.lock, refusal, usize::MAX)
    }

    /// Executes `ops` as a guarded write.
    pub(crate) async fn commit(&self, ops: Vec<Op>) -> Result<Vec<OpResult>, Failure> {
        self.multi(ops).await.map_err(|error| {
            let cause = error.client_error().filter(|_| error.kind() == LockErrorKind::Client);
            match (cause, error.op_index()) {
                (Some(cause), Some(index)) => Failure::Refused(index, cause.clone()),
                (Some(cause), None) if cause.op_index().is_none() => {
                    Failure::Request(cause.clone())
                }
                _ => Failure::Final(error.into()),
            }
        })
    }
}

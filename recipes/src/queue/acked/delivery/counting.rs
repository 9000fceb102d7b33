//! Acknowledges an item in the transaction that adds to a counter.

use std::pin::pin;

use znode::__private::ClientInternals;
use znode::ErrorKind;

use super::Delivery;
use crate::counter::{Counter, Number};
use crate::error::RecipeError;
use crate::joint::check_same_chroot;
use crate::support::recipe_span::RecipeSpan;
use crate::support::telemetry::DeliveryOutcome;
use crate::support::uninterrupted::Uninterrupted;

impl Delivery {
    /// Acknowledges this item, and adds `delta` to `counter` in the same transaction. Returns the
    /// sum. So each item is counted exactly once, however often it is delivered.
    ///
    /// The counter must belong to the same ensemble, and its client must have the same chroot. The
    /// session of this delivery executes the transaction. Create the counter with the client or the
    /// supervisor of the queue, and clone it for all workers: calls that wait at the same time then
    /// share one transaction.
    ///
    /// ```no_run
    /// # async fn example(supervisor: znode::Supervisor) -> Result<(), znode_recipes::RecipeError>
    /// { use znode_recipes::{Counter, Queue};
    ///
    /// let uploads = Queue::supervised(&supervisor, "/queues/uploads");
    /// let bytes = Counter::<i64>::supervised(&supervisor, "/counters/bytes");
    /// let upload = uploads.take().await?;
    /// let len = upload.data().len() as i64;
    /// println!("{} bytes in all", upload.ack_and_add(&bytes, len).await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`ack`](Self::ack) and [`Counter::add`]. Also `InvalidArgument` if the client of
    /// `counter` has another chroot. After an error, the counter is unchanged, and the item returns
    /// to its queue. If the [outcome](RecipeError::outcome) is `Unknown`, both changes may have
    /// been made instead, but never one of them alone.
    ///
    /// # Cancel safety
    /// As [`ack`](Self::ack).
    pub async fn ack_and_add<N: Number>(
        self,
        counter: &Counter<N>,
        delta: N,
    ) -> Result<N, RecipeError> {
        let runtime = self.paths.client.runtime().clone();
        let span = RecipeSpan::begin("ack", &self.node.path);
        // The next session of a supervised counter could remove an item that another worker has.
        let counter = counter.in_session_of(&self.paths.client);
        let adding = async move {
            let mut delivery = self;
            let added = delivery.remove_and_add(&counter, delta).await;
            added.map_err(|error| error.in_call("ack_and_add", delivery.path()))
        };
        span.run(pin!(Uninterrupted::new(&runtime, adding))).await
    }

    async fn remove_and_add<N: Number>(
        &mut self,
        counter: &Counter<N>,
        delta: N,
    ) -> Result<N, RecipeError> {
        self.report_release();
        self.set_outcome(DeliveryOutcome::Failed);
        check_same_chroot(&self.paths.client, counter.client(), counter.path())?;
        self.check_item().await?;

        // The counter's task sends the transaction, so it takes turns with the other writers.
        let deletions = self.deletions();
        let error = match counter.add_with(delta, deletions.to_vec()).await {
            Ok(sum) => {
                self.claim.forget();
                self.set_outcome(DeliveryOutcome::Acked);
                return Ok(sum);
            }
            Err(error) => error,
        };

        let is_lost = error.client_error().is_some_and(|error| {
            error.kind() == ErrorKind::NoNode
                && deletions.iter().any(|deletion| error.path() == Some(deletion.path()))
        });
        Err(if is_lost { self.lost_error() } else { error })
    }
}

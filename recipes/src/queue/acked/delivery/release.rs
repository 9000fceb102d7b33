//! Returns an item to its queue, and takes its attempt back.

use std::pin::pin;
use std::time::Duration;

use znode::__private::ClientInternals;

use super::Delivery;
use crate::error::RecipeError;
use crate::queue::acked::claim::undo_attempt;
use crate::support::recipe_span::RecipeSpan;
use crate::support::uninterrupted::Uninterrupted;

impl Delivery {
    /// Returns the item to the queue, as if this worker had never taken it. Call this if the item
    /// is not the reason why the work stops, for example at a shutdown. Unlike after a
    /// [`nack`](Self::nack) or a drop, this delivery does not count as an
    /// [attempt](Self::attempts), so the item gets no delay, and does not become a dead letter.
    ///
    /// ```no_run
    /// # async fn send(mail: &[u8]) {}
    /// # async fn shutdown() {}
    /// # async fn example(mail: znode_recipes::Delivery) -> Result<(), znode_recipes::RecipeError>
    /// { tokio::select! {
    ///     sent = mail.run(send(mail.data())) => sent?,
    ///     () = shutdown() => return mail.release().await,
    /// }
    /// mail.ack().await
    /// # }
    /// ```
    ///
    /// # Errors
    /// - `Lost` if another client has deleted the claim;
    /// - `Client` with the client's own error, such as the end of the session, or `NoAuth` if the
    ///   client may not write the item.
    ///
    /// After an error, the item still returns, but the attempt may count.
    ///
    /// # Cancel safety
    /// If the future is dropped after it was polled, the release continues in the background. If it
    /// was never polled, the item returns as after a drop.
    #[doc(alias = "abandon")]
    pub async fn release(self) -> Result<(), RecipeError> {
        let runtime = self.paths.client.runtime().clone();
        let span = RecipeSpan::begin("release", &self.node.path);
        // `close` must wait, because a shutdown may cancel this call.
        let undoing = self.paths.client.begin_undo();
        let releasing = async move {
            let _undoing = undoing;
            let mut delivery = self;
            let released = delivery.return_without_attempt().await;
            released.map_err(|error| error.in_call("release", delivery.path()))
        };
        span.run(pin!(Uninterrupted::new(&runtime, releasing))).await
    }

    async fn return_without_attempt(&mut self) -> Result<(), RecipeError> {
        self.report_release();

        // The count is taken back first, while the claim still keeps other workers from the item.
        let mut undone = Ok(());
        if self.is_counted {
            let client = self.paths.client.without_compression();
            undone = undo_attempt(&client, &self.claim, &self.node.path).await;
        }

        // The item returns in any case, so no earlier attempt makes the outcome unknown.
        let returned = self.put_back(Duration::ZERO).await;
        returned.map_err(|mut error| {
            error.set_may_be_done(false);
            error
        })?;
        undone.map_err(|error| self.failed(error))
    }
}

//! Moves a delivered item to another queue: the next one of a chain, or the dead-letter queue.

use std::pin::pin;
use std::slice;

use znode::__private::ClientInternals;
use znode::ErrorKind;

use super::Delivery;
use crate::error::RecipeError;
use crate::joint::Failure;
use crate::queue::acked::room::put_with_room;
use crate::queue::format::payload;
use crate::queue::{Item, Put, Queue};
use crate::support::recipe_span::RecipeSpan;
use crate::support::retry::races;
use crate::support::telemetry::DeliveryOutcome;
use crate::support::uninterrupted::Uninterrupted;

impl Delivery {
    /// Acknowledges this item, and puts the new `item` into another `queue` in the same
    /// transaction. So a chain of queues neither loses nor duplicates an item. If `queue` is
    /// [full](crate::Queue::with_capacity), waits until there is room, unless it is the queue of
    /// this item.
    ///
    /// Both queues must belong to the same ensemble, and their clients must have the same chroot.
    /// The session of this delivery executes the transaction. The new item gets the ACL and the
    /// compression of the client of `queue`.
    ///
    /// ```no_run
    /// # async fn pack(order: &[u8]) -> Vec<u8> { Vec::new() }
    /// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
    /// use znode_recipes::Queue;
    ///
    /// let orders = Queue::new(&client, "/queues/orders");
    /// let parcels = Queue::new(&client, "/queues/parcels");
    /// let order = orders.take().await?;
    /// let parcel = pack(order.data()).await;
    /// order.ack_and_put(&parcels, parcel).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// - As [`ack`](Self::ack);
    /// - `InvalidArgument` if `queue` does not support the priority, delay or id of the new item,
    ///   or if the client of `queue` has another chroot. Nothing was sent, and this item returns to
    ///   its queue;
    /// - `InvalidPath` if the path of `queue` is invalid. This item returns to its queue;
    /// - `Exhausted` if `queue` has used up its sequence numbers. This item returns to its queue.
    ///
    /// # Cancel safety
    /// If the future is dropped while it waits for room, this item returns to its queue. If it is
    /// dropped after that, the removal continues in the background.
    pub async fn ack_and_put(
        self,
        queue: &Queue,
        item: impl Into<Item>,
    ) -> Result<(), RecipeError> {
        let item = item.into();
        let path = self.node.path.clone();
        let span = RecipeSpan::begin("ack", &path);
        let moved = span.run(pin!(self.remove_and_put(queue, &item))).await;
        moved.map_err(|error| error.in_call("ack_and_put", &path))
    }

    async fn remove_and_put(mut self, queue: &Queue, item: &Item) -> Result<(), RecipeError> {
        self.set_outcome(DeliveryOutcome::Failed);

        let put = queue.put_by(&self.paths.client, item)?;
        let room = put.room(Some(&self.paths.path));

        let runtime = self.paths.client.runtime().clone();
        let moving = move |reservation| {
            // From here on, dropping the future must not return the processed item to its queue.
            Uninterrupted::new(&runtime, async move {
                let _reservation = reservation;
                self.move_to(&put).await?;
                self.set_outcome(DeliveryOutcome::Acked);
                Ok(())
            })
        };
        put_with_room(room, moving).await
    }

    /// Removes this item from its queue, and puts another one in the same transaction.
    async fn move_to(&mut self, put: &Put) -> Result<(), RecipeError> {
        let mut retries = races();
        loop {
            match self.commit(slice::from_ref(&put.op)).await {
                Ok(results) => {
                    put.created(&results);
                    return Ok(());
                }
                Err(Failure::Refused(_, refusal)) if refusal.kind() == ErrorKind::NoNode => {
                    retries.pause(&self.paths.client, put.refused(refusal)).await?;
                    put.paths.create_nodes().await?;
                }
                Err(Failure::Refused(_, refusal)) => return Err(put.refused(refusal)),
                Err(Failure::Request(error)) => return Err(self.failed(error)),
                Err(Failure::Final(error)) => return Err(error),
            }
        }
    }

    /// Moves the item to the dead-letter queue, if there is one. The item keeps its priority or id
    /// if both queues have the same order.
    pub(crate) async fn move_to_dead_letters(&mut self) -> Result<(), RecipeError> {
        let Some(dead_letters) = &self.dead_letters else { return Ok(()) };
        let target = dead_letters.paths.in_session_of(&self.paths.client)?;

        let Some(prefix) = self.paths.order.prefix_in(target.order, &self.position.name) else {
            let what = "this dead-letter queue needs items with ids, but the items of the \
                        original queue have no ids";
            return Err(RecipeError::invalid_argument(&target.path, what));
        };
        let Some(data) = payload::encode(&self.items) else {
            let what = "the item is too large for the dead-letter queue";
            return Err(RecipeError::invalid_argument(&self.node.path, what));
        };

        tracing::warn!(
            session_id = %self.paths.client.session_id(),
            path = self.node.path,
            attempts = self.attempts,
            queue = &*target.path,
            "item delivered too often; moving it to the dead-letter queue"
        );

        let path = target.item(&prefix);
        self.set_outcome(DeliveryOutcome::Failed);
        self.move_to(&Put::new(target, None, path, &data)?).await?;
        self.set_outcome(DeliveryOutcome::DeadLettered);
        Ok(())
    }
}

//! Replaces a claimed batch by its parts, so that each item has its own deliveries and attempts.

use znode::{CreateMode, ErrorKind, Op, Outcome};

use super::Delivery;
use crate::error::{RecipeError, RecipeErrorKind};
use crate::queue::format::{batch, payload};
use crate::queue::search::backlog::Delay;

/// The maximum number of parts that one transaction creates. A larger batch is split in stages, so
/// that the queue's list stays short.
const PARTS_MAX: usize = 1_000;

impl Delivery {
    /// Returns whether the node has several items, or none.
    pub(crate) fn is_batch(&self) -> bool {
        self.items.len() != 1
    }

    /// Removes the node and creates its parts, in one transaction. If the servers refuse that for
    /// good, the consumer skips the node.
    ///
    /// # Errors
    /// Returns the client's error if a quota is used up, or if the session ends. The items are in
    /// the queue, either in the batch or in its parts.
    pub(crate) async fn split(mut self) -> Result<(), RecipeError> {
        let mut count = self.items.len().clamp(1, PARTS_MAX);
        loop {
            let Err(mut error) = self.replace_by_parts(count).await else { return Ok(()) };

            match error.client_error().map(znode::Error::kind) {
                // Fewer parts need fewer bytes.
                Some(ErrorKind::TooLarge) if count > 2 => count = count.div_ceil(2),
                // Another client has deleted the batch or the claim.
                _ if error.kind() == RecipeErrorKind::Lost => return Ok(()),
                Some(
                    ErrorKind::TooLarge
                    | ErrorKind::NoAuth
                    | ErrorKind::NodeExists
                    | ErrorKind::NotEmpty,
                ) if error.outcome() != Outcome::Unknown => {
                    let reason = format!("cannot split this batch into its items: {error}");
                    self.consumer.skip(&self.position, &self.node.path, reason);
                    // Unlike a drop, this does not return the node to the consumer's list.
                    self.claim.abandon();
                    return Ok(());
                }
                _ => {
                    error.set_may_be_done(false);
                    return Err(error);
                }
            }
        }
    }

    async fn replace_by_parts(&mut self, count: usize) -> Result<(), RecipeError> {
        let mut names = Vec::new();
        let mut creations = Vec::new();
        for (name, items) in batch::parts(&self.position.name, &self.items, count) {
            let data = payload::encode(items).expect("the items were decoded from this format");
            creations.push(Op::create(self.paths.item(&name), data, CreateMode::Persistent));
            names.push(name);
        }

        self.remove_with(&creations).await?;

        // A new list for each batch would make the bytes grow with the square of their number.
        for position in names.iter().filter_map(|name| self.paths.order.position(name)) {
            self.consumer.put_back(position, Delay::None);
        }
        Ok(())
    }
}

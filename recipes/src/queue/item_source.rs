//! The calls that take an item, which are the same for a queue and for a sharded queue.

use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;
use znode::{Client, Supervisor};

use super::delivery::Delivery;
use super::paths::QueuePaths;
use crate::error::RecipeError;
use crate::support::recipe_span::RecipeSpan;
use crate::support::runtime::now;

/// The result of a search for an item: `None` if no item could be taken.
pub(super) type Taken = Result<Option<Delivery>, RecipeError>;

/// A queue whose items are delivered under a claim.
pub(super) trait ItemSource: Clone + Send + Sync + 'static {
    fn paths(&self) -> &QueuePaths;

    /// Returns a handle for the same queue with a client that `Sessions::of_recipe` has made.
    fn in_session(&self, client: &Client, supervisor: &Supervisor) -> Self;

    /// Takes an item without waiting for new ones.
    fn take_now(&self) -> impl Future<Output = Taken> + Send;

    /// Takes an item, and waits for one until `deadline`.
    fn take_until(&self, deadline: Option<Instant>) -> impl Future<Output = Taken> + Send;
}

pub(super) async fn take(source: &impl ItemSource) -> Result<Delivery, RecipeError> {
    let span = RecipeSpan::begin("take", &source.paths().path);
    let taking = async {
        loop {
            if let Some(delivery) = source.take_until(None).await? {
                return Ok(delivery);
            }
        }
    };
    span.run(pin!(taking)).await
}

pub(super) async fn try_take(source: &impl ItemSource) -> Taken {
    RecipeSpan::begin("try_take", &source.paths().path).run(pin!(source.take_now())).await
}

pub(super) async fn take_timeout(source: &impl ItemSource, limit: Duration) -> Taken {
    if limit.is_zero() {
        return try_take(source).await;
    }
    let span = RecipeSpan::begin("take", &source.paths().path);
    span.run(pin!(source.take_until(now().checked_add(limit)))).await
}

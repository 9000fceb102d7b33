//! The calls that take an item, which are the same for all kinds of queues.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::RecipeError;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::recipe_span::RecipeSpan;

/// The result of a search for an item: `None` if no item could be taken.
pub(super) type Taken<S> = Result<Option<<S as ItemSource>::Item>, RecipeError>;

/// A queue in one session.
pub(super) trait ItemSource: SessionState<Error = RecipeError> {
    type Item: Send + 'static;

    /// Takes an item without waiting for new ones.
    fn take_now(&self) -> impl Future<Output = Taken<Self>> + Send;

    /// Takes an item, and waits for one until `deadline`.
    fn take_until(&self, deadline: Option<Instant>) -> impl Future<Output = Taken<Self>> + Send;
}

pub(super) async fn take<S: ItemSource>(queue: &PerSession<S>) -> Result<S::Item, RecipeError> {
    queue.wait(take_in_session).await
}

pub(super) async fn take_in_session<S: ItemSource>(source: Arc<S>) -> Result<S::Item, RecipeError> {
    let taking = async {
        loop {
            if let Some(item) = source.take_until(None).await? {
                return Ok(item);
            }
        }
    };
    RecipeSpan::begin("take", source.path()).run(pin!(taking)).await
}

pub(super) async fn try_take<S: ItemSource>(queue: &PerSession<S>) -> Taken<S> {
    let source = queue.current().await?;
    RecipeSpan::begin("try_take", source.path()).run(pin!(source.take_now())).await
}

pub(super) async fn take_timeout<S: ItemSource>(
    queue: &PerSession<S>,
    limit: Duration,
) -> Taken<S> {
    if limit.is_zero() {
        return try_take(queue).await;
    }
    let deadline = queue.settings().client().runtime().now().checked_add(limit);
    let take = |source: Arc<S>| async move {
        RecipeSpan::begin("take", source.path()).run(pin!(source.take_until(deadline))).await
    };
    Ok(queue.wait_until(deadline, take).await?.flatten())
}

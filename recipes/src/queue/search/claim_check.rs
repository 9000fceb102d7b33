//! Finds nodes that look like claims, but never end, so that their items would wait for ever.
//!
//! A claim is ephemeral. A persistent node with its name is an item of another queue, whose path is
//! this queue's path of claims, or comes from a restored backup. A list does not show the
//! difference. So a consumer that has nothing to take reads the first claim now and then.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use znode::__private::{ClientInternals, Mutex};
use znode::SessionId;

use super::backlog::Listing;
use crate::error::RecipeError;
use crate::queue::format::paths::QueuePaths;

/// The time between two checks of a consumer, which is rare enough to cost almost nothing.
const INTERVAL: Duration = Duration::from_secs(10);

/// Which claim a consumer has to check, and when.
#[derive(Debug, Default)]
pub(super) struct ClaimCheck(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The first claimed item of the most recent list, until its claim has passed the check.
    unchecked: Option<Arc<str>>,
    /// When a claim has passed the check last.
    passed_at: Option<Instant>,
}

impl ClaimCheck {
    /// Takes a new list.
    pub(super) fn record(&self, listing: &Listing) {
        let claimed = listing.items.iter().filter(|item| listing.claims.contains(&*item.name));
        self.0.lock().unchecked = claimed.min().map(|item| Arc::clone(&item.name));
    }

    /// Checks the first claim, unless that was done a short time ago.
    ///
    /// # Errors
    /// `Foreign` if the node is persistent. The client's error if the session ends.
    pub(super) async fn run_if_due(&self, paths: &QueuePaths) -> Result<(), RecipeError> {
        let client = &paths.client;
        let now = client.runtime().now();
        let item = {
            let state = self.0.lock();
            state
                .unchecked
                .clone()
                .filter(|_| state.passed_at.is_none_or(|at| now >= at + INTERVAL))
        };
        let Some(item) = item else { return Ok(()) };

        let path = paths.claim(&item);
        match client.retry_idempotent(|| client.exists(&path)).await {
            Ok(Some(stat)) if stat.ephemeral_owner == SessionId::NONE => {
                let what = format!(
                    "no worker can take the item {item:?}, because {path:?} is a persistent node, \
                     and not a claim; if {:?} is another queue, move one of the two queues; \
                     otherwise delete that node",
                    paths.claims
                );
                return Err(RecipeError::foreign(&paths.path, what));
            }
            Err(error) if error.is_session_over() => return Err(paths.failed(error)),
            // A worker needs no permission to read the claims of others.
            Ok(_) | Err(_) => {}
        }

        let mut state = self.0.lock();
        state.passed_at = Some(now);
        state.unchecked.take_if(|unchecked| *unchecked == item);
        Ok(())
    }

    /// Waits until the next check is due, and [runs](Self::run_if_due) it.
    ///
    /// # Errors
    /// As `run_if_due`.
    pub(super) async fn run_when_due(&self, paths: &QueuePaths) -> Result<(), RecipeError> {
        let due_at = {
            let state = self.0.lock();
            state.unchecked.as_ref().and(state.passed_at).map(|at| at + INTERVAL)
        };
        if let Some(due_at) = due_at {
            paths.client.runtime().sleep_until(due_at).await;
        }
        self.run_if_due(paths).await
    }
}

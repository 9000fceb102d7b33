//! `take`, `try_take` and `take_timeout` of all kinds of queues: how long a call polls which take.

pub(super) mod pending_takes;

use std::future::poll_fn;
use std::iter::from_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, OptionFuture};
use tokio::time::Instant;
use znode::__private::ClientInternals;

use self::pending_takes::{Claiming, PendingTakes, RunningTake, Taken};
use crate::error::RecipeError;
use crate::queue::acked::delivery::Delivery;
use crate::queue::search::backlog::Role;
use crate::support::per_session::{PerSession, SessionState};
use crate::support::recipe_span::RecipeSpan;
use crate::support::short_limits::{REPLY_TIME, is_short};

/// A queue in one session.
pub(super) trait Source: SessionState<Error = RecipeError> {
    type Item: Send + 'static;

    fn pending_takes(&self) -> &PendingTakes<Self::Item>;

    /// Returns a future that searches and claims until it has an item. If `role` does not wait, it
    /// also ends when there is no item. Dropping the future returns its item to the queue.
    fn work(&self, role: Role, claiming: Claiming) -> BoxFuture<'static, Taken<Self::Item>>;
}

/// Until when a call lets a take search. `None` means without a limit.
#[derive(Debug, Clone, Copy)]
struct Deadlines {
    /// For a take that waits for an item.
    wait: Option<Instant>,
    /// For a take that only waits for replies.
    replies: Option<Instant>,
}

/// Takes an item, and waits for one as long as it takes.
pub(super) async fn take<S: Source>(queue: Arc<S>) -> Result<S::Item, RecipeError> {
    let taken = take_until(queue, None, Duration::MAX).await?;
    Ok(taken.expect("only a deadline ends a wait without an item"))
}

/// Takes an item, or returns `None` if there is none now.
pub(super) async fn try_take<S: Source>(handle: &PerSession<S>) -> Taken<S::Item> {
    let queue = handle.current().await?;
    let deadlines = Deadlines { wait: Some(queue.client().runtime().now()), replies: None };

    let taking = async {
        match resume(&*queue, deadlines).await? {
            Some(item) => Ok(Some(item)),
            None => begin(&*queue, Role::NoWait, deadlines).await,
        }
    };
    RecipeSpan::begin("try_take", queue.path()).run(pin!(taking)).await
}

/// Takes an item, or returns `None` if there is none within `limit`.
pub(super) async fn take_timeout<S: Source>(
    handle: &PerSession<S>,
    limit: Duration,
) -> Taken<S::Item> {
    if limit.is_zero() {
        return try_take(handle).await;
    }

    let deadline = handle.settings().client().runtime().now().checked_add(limit);
    let taken = handle.wait_until(deadline, |queue| take_until(queue, deadline, limit)).await?;
    // The outer `None` means that there was no session in time, and the inner one no item.
    Ok(taken.flatten())
}

/// Returns the items that cancelled calls have claimed, because no worker has them.
pub(super) async fn release_cancelled<S: Source<Item = Delivery>>(queue: &S) {
    let now = Some(queue.client().runtime().now());
    let takes: Vec<_> = from_fn(|| queue.pending_takes().resume(queue.client())).collect();
    for take in takes {
        let taken = finish(queue, take, Deadlines { wait: now, replies: now }).await;
        if let Some(Ok(Some(delivery))) = taken {
            // After an error, the item still returns.
            let _ = delivery.release().await;
        }
    }
}

/// Takes an item in one session, for a call whose `limit` ends at `deadline`.
async fn take_until<S: Source>(
    queue: Arc<S>,
    deadline: Option<Instant>,
    limit: Duration,
) -> Taken<S::Item> {
    let replies = deadline.and_then(|deadline| deadline.checked_add(REPLY_TIME));
    let deadlines = Deadlines { wait: deadline, replies };

    let taking = async {
        if let Some(item) = resume(&*queue, deadlines).await? {
            return Ok(Some(item));
        }
        if deadline.is_none_or(|deadline| queue.client().runtime().now() < deadline)
            && let Some(item) = begin(&*queue, Role::Unqueued, deadlines).await?
        {
            return Ok(Some(item));
        }

        // The call may not have seen the queue yet: its time was too short for a list, or it has
        // left the search to another call that is not polled.
        if is_short(limit) || queue.pending_takes().has_any() {
            return begin(&*queue, Role::NoWait, deadlines).await;
        }
        Ok(None)
    };
    RecipeSpan::begin("take", queue.path()).run(pin!(taking)).await
}

/// Continues the take of a cancelled call, if there is one. `None` says nothing about the queue,
/// because that take may have listed the items long ago.
async fn resume<S: Source>(queue: &S, deadlines: Deadlines) -> Taken<S::Item> {
    let Some(take) = queue.pending_takes().resume(queue.client()) else { return Ok(None) };
    finish(queue, take, deadlines).await.unwrap_or(Ok(None))
}

/// Runs a new take.
async fn begin<S: Source>(queue: &S, role: Role, deadlines: Deadlines) -> Taken<S::Item> {
    let client = queue.client();
    loop {
        let take = queue.pending_takes().begin(client, role, |claiming| queue.work(role, claiming));

        // A session that is closing must get no further claim. A later `close` finds this take.
        // After the end of the session, the first request of a take fails with the reason.
        if client.is_closing() && !client.state().is_terminal() {
            take.give_up();
            client.states().for_each(async |_| {}).await;
            continue;
        }

        if let Some(taken) = finish(queue, take, deadlines).await {
            return taken;
        }
    }
}

/// Polls a take until it has a result, or still searches at its deadline. Returns `None` if the
/// take was undone because the session is about to end.
async fn finish<S: Source>(
    queue: &S,
    take: RunningTake<'_, S::Item>,
    deadlines: Deadlines,
) -> Option<Taken<S::Item>> {
    let deadline = if take.role() == Role::NoWait { deadlines.replies } else { deadlines.wait };
    let runtime = queue.client().runtime();
    let mut timer = pin!(OptionFuture::from(deadline.map(|at| runtime.sleep_until(at))).fuse());

    let mut has_timed_out = false;
    let result = poll_fn(|cx| {
        if let Poll::Ready(result) = take.poll(cx) {
            return Poll::Ready(result);
        }
        has_timed_out |= timer.poll_unpin(cx) == Poll::Ready(Some(()));
        if has_timed_out && !take.is_claiming() {
            Poll::Ready(Some(Ok(None)))
        } else {
            Poll::Pending
        }
    })
    .await;

    take.give_up();
    result
}

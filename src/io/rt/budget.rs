//! Makes calls that end at once use tokio's cooperative budget. A loop that retries such a call
//! would otherwise never yield, so no timeout could fire, and the runtime could not shut down.
//!
//! Only a call that has already failed spends budget here. A yield before its first request would
//! let later calls overtake it.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{FutureExt, Stream, StreamExt};
use tokio::task::coop::{has_budget_remaining, poll_proceed};

/// A future that spends one unit of the task's budget, or yields once if none is left.
///
/// Unlike tokio's `consume_budget`, it does not wait for a new budget. That would never come in
/// another executor's `block_on` within a task.
#[derive(Debug, Default)]
#[must_use = "futures do nothing unless awaited"]
pub struct SpendBudget {
    has_yielded: bool,
}

/// Returns `result`. If it is an error, first spends a unit of the budget.
///
/// # Errors
/// The error in `result`.
///
/// # Cancel safety
/// Only an error can be lost.
pub async fn yield_on_error<T, E>(result: Result<T, E>) -> Result<T, E> {
    if result.is_err() {
        SpendBudget::default().await;
    }
    result
}

/// Returns the `item` of a stream. If the stream has ended, first spends a unit of the budget.
///
/// # Cancel safety
/// No item can be lost.
pub async fn yield_at_end<T>(item: Option<T>) -> Option<T> {
    if item.is_none() {
        SpendBudget::default().await;
    }
    item
}

/// Waits for the next item of a fused stream, and yields at its end as [`yield_at_end`] does. The
/// future is `Unpin`, and is `Send` even if the items are not.
pub(crate) fn next_or_yield<S: Stream + Unpin>(
    stream: &mut S,
) -> impl Future<Output = Option<S::Item>> + Unpin {
    let mut budget = SpendBudget::default();
    poll_fn(move |cx| {
        let item = ready!(stream.poll_next_unpin(cx));
        if item.is_none() {
            ready!(budget.poll_unpin(cx));
        }
        Poll::Ready(item)
    })
}

impl Future for SpendBudget {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if has_budget_remaining() {
            return poll_proceed(cx).map(|unit| unit.made_progress());
        }
        if self.has_yielded {
            return Poll::Ready(());
        }

        // A `FuturesUnordered` stops polling its other futures only for one that wakes itself.
        self.has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

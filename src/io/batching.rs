//! Lets the callers that have got replies run before the next write, so that it carries all of
//! their next requests.
//!
//! tokio's runtime with several threads runs a task that was just woken before all tasks in its
//! queue. So each caller that queues a request would make the session's task write that request
//! alone, while the other callers still wait for a thread. These system calls would cost the client
//! more than all its other work.

use std::future::poll_fn;
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};

/// The fewest replies after which the task yields. Yielding wakes an idle thread, which costs about
/// as much as a write. A recipe that waits for two or three replies at once would only lose time.
const REPLIES_MIN: usize = 4;

/// Moves the calling task behind the tasks that it has woken with this number of replies.
pub(super) async fn yield_to_callers(replies: usize) {
    // A runtime with one thread already runs its tasks in the order in which they were woken.
    if replies < REPLIES_MIN || Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return;
    }

    // A task that wakes itself goes to the end of the queue, and stays there if a caller wakes it.
    // After `yield_now`, the first caller would move it to the front.
    let mut has_yielded = false;
    poll_fn(|cx| {
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

//! Runs a future as long as a lock is held.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::FutureExt;
use znode::__private::SpendBudget;

use super::lost::Lost;
use super::validity::Validity;
use crate::error::{LockError, LostReason};
use crate::support::debug::debug_fields;

/// A future that runs some work, and drops the work when the lock is lost; see
/// [`Guard::run`](crate::Guard::run).
///
/// ```no_run
/// # async fn work() -> u32 { 7 }
/// # async fn example(guard: znode_recipes::Guard) -> Result<(), znode_recipes::LockError> {
/// let run: znode_recipes::Run<_> = guard.run(work());
/// println!("done while it was held: {}", run.await?);
/// # Ok(())
/// # }
/// ```
#[must_use = "futures do nothing unless polled"]
pub struct Run<F> {
    /// `None` once the work is complete or the lock is lost.
    work: Option<Pin<Box<F>>>,
    lost: Lost,
    lock: Arc<str>,
    /// Whether the lock was held when this future was created. The first poll would be too late,
    /// because a queued write or a spawned task makes progress without one.
    has_begun: bool,
    budget: SpendBudget,
}

impl<F> Run<F> {
    pub(crate) fn new(work: F, validity: &Validity, lock: &Arc<str>) -> Self {
        Self {
            work: Some(Box::pin(work)),
            lost: validity.lost(),
            lock: Arc::clone(lock),
            has_begun: validity.lost_by_now().is_none(),
            budget: SpendBudget::default(),
        }
    }

    fn error(&self, reason: LostReason) -> LockError {
        LockError::lost(&self.lock, reason).unknown_if(self.has_begun)
    }
}

impl<F: Future> Future for Run<F> {
    type Output = Result<F::Output, LockError>;

    /// # Panics
    /// If the future is polled again after it was ready.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // The loss is checked first, so that no step of the work begins after it.
        if let Poll::Ready(reason) = self.lost.poll_unpin(cx) {
            self.work = None;
            // The report of a loss during the work is never delayed.
            if !self.has_begun {
                ready!(self.budget.poll_unpin(cx));
            }
            return Poll::Ready(Err(self.error(reason)));
        }

        let work = self.work.as_mut().expect("polled again after it was ready");
        let output = ready!(work.as_mut().poll(cx));
        self.work = None;

        // The last step of the work may have blocked for a long time, so check again. That step may
        // also have released the lock or closed the client itself, which is no failure.
        if let Poll::Ready(reason) = self.lost.poll_unpin(cx)
            && !self.lost.cell.is_voluntary()
        {
            return Poll::Ready(Err(self.error(reason)));
        }
        Poll::Ready(Ok(output))
    }
}

debug_fields!(Run<F>: lock);

//! Helpers for tests of periodic jobs: a single period, and a wall clock for one future.

use std::convert::Infallible;
use std::future::{poll_fn, ready};
use std::pin::pin;

use futures::FutureExt;
use futures::channel::oneshot;
use znode::__private::task::{VirtualClock, replace_wall_clock};
use znode_recipes::{PeriodicJob, RecipeError};

/// Runs a job until this instance has finished one period.
pub async fn run_one_period(job: &PeriodicJob) -> Result<(), RecipeError> {
    let (stop, stopped) = oneshot::channel::<()>();
    let mut stop = Some(stop);
    let work = move |_, _| {
        drop(stop.take());
        ready(Ok::<_, Infallible>(()))
    };
    job.run_until(stopped.map(drop), work).await
}

/// Awaits a future whose recipes read `clock` as their wall clock. Other tasks keep theirs.
pub async fn with_wall_clock<F: Future>(clock: VirtualClock, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| {
        let previous = replace_wall_clock(Some(clock));
        let polled = future.as_mut().poll(cx);
        replace_wall_clock(previous);
        polled
    })
    .await
}

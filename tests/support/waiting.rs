//! Functions that wait for futures and streams, or check that a future is not ready yet.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::panic::Location;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinError, JoinHandle};
use tokio::time::{Sleep, advance, pause, sleep};
use znode_recipes::{LockError, LockErrorKind, RecipeError, RecipeErrorKind};

/// The limit for anything that a test waits for, so that a test fails instead of hanging. It is no
/// measurement: elections and starting Java can take several seconds.
pub const GUARD: Duration = Duration::from_secs(60);

/// Waits for a future, and fails the test at the caller's line if that takes longer than [`GUARD`].
#[track_caller]
pub fn soon<F: Future>(what: F) -> Soon<F> {
    Soon { what: Box::pin(what), limit: Limit { timer: None, caller: Location::caller() } }
}

/// The future of [`soon`]. It does not use `tokio::time::timeout`, because the tests have hundreds
/// of types of this future, and the compiler would need longer for each.
#[derive(Debug)]
pub struct Soon<F> {
    what: Pin<Box<F>>,
    limit: Limit,
}

/// The part of [`Soon`] that does not depend on the future, and is therefore compiled only once.
#[derive(Debug)]
struct Limit {
    /// Starts when the future has to wait.
    timer: Option<Pin<Box<Sleep>>>,
    caller: &'static Location<'static>,
}

/// The handle of a task that [`spawn`] has started. It works like tokio's `JoinHandle`.
#[derive(Debug)]
pub struct Task<T> {
    handle: JoinHandle<Output>,
    output: PhantomData<fn() -> T>,
}

/// The output of any task.
type Output = Box<dyn Any + Send>;

impl<F: Future> Future for Soon<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let output = self.what.as_mut().poll(cx);
        if output.is_pending() {
            self.limit.check(cx);
        }
        output
    }
}

impl Limit {
    /// Panics if the time is up. Otherwise wakes the task when it is.
    fn check(&mut self, cx: &mut Context<'_>) {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(GUARD))); // a limit
        if timer.as_mut().poll(cx).is_ready() {
            panic!("the wait at {} took longer than {GUARD:?}", self.caller);
        }
    }
}

/// Spawns a task. Its future and its output are boxed, so that the compiler generates the runtime's
/// code for tasks only once, and not for each type of them.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> Task<T> {
    Task::spawn(Box::pin(task))
}

fn spawn_boxed(task: BoxFuture<'static, Output>) -> JoinHandle<Output> {
    tokio::spawn(task)
}

impl<T: Send + 'static> Task<T> {
    /// Cancels the task.
    pub fn abort(&self) {
        self.handle.abort();
    }

    /// Returns a handle that can cancel the task.
    pub fn abort_handle(&self) -> AbortHandle {
        self.handle.abort_handle()
    }

    /// Returns whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }

    fn spawn(task: BoxFuture<'static, T>) -> Self {
        let handle = spawn_boxed(Box::pin(async { Box::new(task.await) as Output }));
        Self { handle, output: PhantomData }
    }
}

impl<T: 'static> Future for Task<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let output = ready!(Pin::new(&mut self.handle).poll(cx))?;
        Poll::Ready(Ok(*output.downcast().expect("`spawn` has boxed an output of this type")))
    }
}

/// Makes the clock of this runtime stand still whenever its thread does not get the processor. Then a
/// busy machine lets no short timeout pass. A clock that is only paused cannot do this for tests with
/// sockets or files, because it jumps while they wait for the operating system.
///
/// The runtime must have one thread. Other runtimes and processes keep the real time.
#[expect(clippy::disallowed_methods, reason = "a thread of its own measures the real time")]
pub fn ignore_stalls() {
    const STEP: Duration = Duration::from_millis(2);

    pause();
    let (sender, mut steps) = mpsc::channel(1);
    // A paused clock does not jump while a blocking task runs. This one ends with the runtime.
    tokio::task::spawn_blocking(move || {
        while sender.blocking_send(()).is_ok() {
            std::thread::sleep(STEP);
        }
    });
    tokio::spawn(async move {
        while steps.recv().await.is_some() {
            advance(STEP).await;
        }
    });
}

/// Polls a future once, and returns whether it is still pending.
pub fn is_pending<F: Future + Unpin>(what: &mut F) -> bool {
    what.now_or_never().is_none()
}

/// Reads a stream until it yields the wanted item.
#[track_caller]
pub fn reach<S>(items: &mut S, wanted: S::Item) -> impl Future<Output = ()>
where
    S: Stream<Item: PartialEq> + Unpin,
{
    soon(async move { while items.next().await.expect("the stream has not ended") != wanted {} })
}

/// Polls a future until it is ready. Drops it instead, and returns `None`, once it has been pending
/// this number of times.
pub async fn drop_at<F: Future>(pending: usize, what: F) -> Option<F::Output> {
    let mut what = Box::pin(what);
    let mut seen = 0;
    poll_fn(|cx| {
        if let Poll::Ready(output) = what.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        seen += 1;
        if seen == pending { Poll::Ready(None) } else { Poll::Pending }
    })
    .await
}

/// Awaits a timed call of a lock or a barrier. Returns `None` if its timeout has passed.
///
/// # Errors
/// Any other error of the call.
pub async fn in_time<T, E: Clone + Into<RecipeError>>(
    call: impl Future<Output = Result<T, E>>,
) -> Result<Option<T>, E> {
    match call.await {
        Err(error) if error.clone().into().kind() == RecipeErrorKind::Timeout => Ok(None),
        ended => ended.map(Some),
    }
}

/// Awaits a request for a lock that does not wait. Returns `None` if the lock is busy.
///
/// # Errors
/// Any other error of the request.
pub async fn if_free<T>(
    request: impl Future<Output = Result<T, LockError>>,
) -> Result<Option<T>, LockError> {
    match request.await {
        Err(error) if error.kind() == LockErrorKind::WouldBlock => Ok(None),
        ended => ended.map(Some),
    }
}

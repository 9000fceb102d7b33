//! Gives the client and the recipes their tasks, timers and clock. All three are those of the
//! runtime in which the session runs. The caller's runtime may be idle, paused, without timers, or
//! missing.

use std::io;
use std::mem::DropGuard;
use std::sync::{Arc, PoisonError, RwLock};
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::poll_fn;
use tokio::runtime::{EnterGuard, Handle};
use tokio::task::JoinHandle;
use tokio::task::coop::{has_budget_remaining, unconstrained};
use tokio::time::Instant;

use super::abort_on_drop::AbortOnDrop;
use super::clock::now_in;
use super::file_reads::read_files;
use super::own_thread::{OwnThread, Owner};
use super::task::boxed_task;
use super::timer::Timer;
use crate::io::shared::Shared;
use crate::io::shared::cleanups::{Cleanup, Cleanups};

/// The runtime of a client. If the client has its own thread, this value keeps the thread alive.
#[derive(Debug, Clone)]
pub struct Runtime(Arc<Inner>);

/// The error of a wait that has timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Elapsed;

#[derive(Debug)]
struct Inner {
    handle: Handle,
    thread: Option<Arc<OwnThread>>,
    /// The number of tasks that [`Runtime::count_live_task`] counts.
    live_tasks: RwLock<usize>,
    cleanups: Arc<Cleanups>,
}

impl Runtime {
    /// Returns the caller's runtime. Starts a thread instead if `own_thread` is set, or if the
    /// caller has no runtime.
    ///
    /// # Errors
    /// The operating system refuses to start the thread.
    pub fn new(own_thread: bool) -> io::Result<Self> {
        let (handle, thread) = match Handle::try_current() {
            Ok(handle) if !own_thread => (handle, None),
            _ => {
                let thread = OwnThread::start("znode-client")?;
                (thread.handle.clone(), Some(thread))
            }
        };
        let inner = Inner { handle, thread, live_tasks: RwLock::new(0), cleanups: Arc::default() };
        Ok(Self(Arc::new(inner)))
    }

    /// Returns the time of this runtime's clock, which tests can pause.
    pub fn now(&self) -> Instant {
        now_in(&self.0.handle)
    }

    /// Starts a task that continues if its handle is dropped. The clients that the task owns should
    /// come from [`Client::for_background`](crate::Client::for_background).
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.0.handle.spawn(boxed_task(task))
    }

    /// Starts a task as [`spawn`](Self::spawn) does, for work that deletes nodes which the
    /// application has given up. `detach` waits for it, so it must not wait for other clients.
    pub fn spawn_cleanup<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let cleanup = self.begin_cleanup();
        self.spawn(task.map(move |output| {
            drop(cleanup);
            output
        }))
    }

    /// Begins a cleanup that has no task of its own.
    pub fn begin_cleanup(&self) -> Cleanup {
        self.0.cleanups.begin()
    }

    /// Starts a task that is aborted when its handle is dropped. From then on, it counts as a
    /// cleanup, because it may own nodes.
    pub fn spawn_owned<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDrop<T> {
        AbortOnDrop::spawn(&self.0.handle, self.0.thread.as_ref(), &self.0.cleanups, task)
    }

    /// Waits for a duration.
    ///
    /// # Cancel safety
    /// Cancel safe: it only waits.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<'_> {
        Timer::after(self, Some(duration))
    }

    /// Waits until an instant.
    ///
    /// # Cancel safety
    /// Cancel safe: it only waits.
    pub fn sleep_until(&self, at: Instant) -> impl Future<Output = ()> + use<'_> {
        Timer::at(self, at)
    }

    /// Waits for `work`, for at most `timeout`.
    ///
    /// # Errors
    /// The wait has timed out.
    ///
    /// # Cancel safety
    /// As `work`.
    pub fn timeout<F: Future>(
        &self,
        timeout: Duration,
        work: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> + use<'_, F> {
        with_timer(work, Timer::after(self, Some(timeout)))
    }

    /// Waits for `work`, at most until `at`.
    ///
    /// # Errors
    /// The wait has timed out.
    ///
    /// # Cancel safety
    /// As `work`.
    pub fn timeout_at<F: Future>(
        &self,
        at: Instant,
        work: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> + use<'_, F> {
        with_timer(work, Timer::at(self, at))
    }

    pub(crate) fn cleanups(&self) -> &Cleanups {
        &self.0.cleanups
    }

    /// Makes this the runtime of the calling thread, until the returned value is dropped.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.0.handle.enter()
    }

    /// Starts the task of a session.
    pub(crate) fn spawn_session(&self, task: impl Future<Output = ()> + Send + 'static) {
        let running = self.0.thread.clone().map(OwnThread::count_session);
        let runtime = self.clone();
        // Otherwise the following future would have room for two copies of it.
        let task = Box::pin(task);
        self.spawn(async move {
            let _live = runtime.count_live_task();
            task.await;
            drop(running);
        });
    }

    /// Calls a function that reads files, on another thread if one can be started.
    ///
    /// # Errors
    /// The function has panicked.
    pub(crate) async fn read_files<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        read_files(&self.0.handle, read).await
    }

    /// Creates the owner that the application's handles share, if the client has its own thread.
    pub(crate) fn new_owner(&self, session: &Arc<Shared>) -> Option<Arc<Owner>> {
        let thread = self.0.thread.clone()?;
        Some(Arc::new(Owner::new(thread, session)))
    }

    /// Returns whether the caller is in this runtime, which includes its threads for blocking work.
    pub(in crate::io) fn is_current(&self) -> bool {
        Handle::try_current().is_ok_and(|current| current.id() == self.0.handle.id())
    }

    /// Calls `poll`, and keeps the timers of this runtime from stopping meanwhile. Returns `None`
    /// if they may have stopped, or if the runtime may be idle while the caller waits.
    pub(in crate::io) fn with_timers<T>(&self, poll: impl FnOnce() -> T) -> Option<T> {
        let live_tasks = self.0.live_tasks.read().unwrap_or_else(PoisonError::into_inner);
        // The client's own thread runs as long as `self` exists. Another runtime has timers while
        // it has a live task, whose drop waits for this lock.
        let timers_work = self.0.thread.is_some() || (*live_tasks > 0 && self.is_current());
        if timers_work { Some(poll()) } else { None }
    }

    /// Counts the calling task until the result is dropped. A live task proves that timers work,
    /// because tokio drops all tasks of a runtime before it stops the timers.
    fn count_live_task(self) -> impl Drop {
        *self.0.live_tasks.write().unwrap_or_else(PoisonError::into_inner) += 1;
        DropGuard::new(self, |runtime| {
            *runtime.0.live_tasks.write().unwrap_or_else(PoisonError::into_inner) -= 1;
        })
    }
}

/// Waits for `work` until `timer` fires.
fn with_timer<F: Future>(
    work: F,
    mut timer: Timer,
) -> impl Future<Output = Result<F::Output, Elapsed>> {
    let mut work = Box::pin(work);
    poll_fn(move |cx| {
        let had_budget = has_budget_remaining();
        match work.poll_unpin(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            // Work that always uses up the budget of its task must not hide the timer.
            Poll::Pending if had_budget => {
                unconstrained(&mut timer).poll_unpin(cx).map(|()| Err(Elapsed))
            }
            Poll::Pending => timer.poll_unpin(cx).map(|()| Err(Elapsed)),
        }
    })
}

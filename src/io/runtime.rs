//! Gives the client and the recipes their tasks and timers, on whatever thread they are called.
//!
//! | client | caller | tasks | timers |
//! |---|---|---|---|
//! | on its own thread | any | that thread | that thread |
//! | on a runtime | in a runtime | the client's runtime, or [the caller's] | the caller's runtime |
//! | on a runtime | in none | the client's runtime | a thread that all clients share |
//!
//! In the last row, the client's runtime cannot provide the timers: it may stop at any time, and a
//! timer of tokio panics if it is polled after that.
//!
//! [the caller's]: Runtime::for_caller

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::{EnterGuard, Handle};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio::time::error::Elapsed;

use super::abort_on_drop::AbortOnDrop;
use super::own_thread::{OwnThread, Owner, RunningSession};
use super::task::boxed_task;

/// The runtime of a client. If that has a thread of its own, this value keeps the thread alive, and
/// so timers borrow it.
#[derive(Debug, Clone)]
pub struct Runtime {
    handle: Handle,
    pub(super) thread: Option<Arc<OwnThread>>,
}

impl Runtime {
    /// Returns the caller's runtime. Starts a thread instead if `own_thread` is set, or if the
    /// caller has no runtime.
    ///
    /// # Errors
    /// The operating system refuses to start the thread.
    pub fn new(own_thread: bool) -> io::Result<Self> {
        if let Some(handle) = Handle::try_current().ok().filter(|_| !own_thread) {
            return Ok(Self { handle, thread: None });
        }
        let thread = OwnThread::start("znode-client")?;
        Ok(Self { handle: thread.handle.clone(), thread: Some(thread) })
    }

    /// Returns the runtime for work that may end with the caller's runtime, such as the updates of
    /// a cache. That is the caller's runtime, unless there is none or the client has its own
    /// thread.
    #[must_use]
    pub fn for_caller(&self) -> Self {
        match (&self.thread, Handle::try_current()) {
            (None, Ok(handle)) => Self { handle, thread: None },
            _ => self.clone(),
        }
    }

    /// Starts a task that continues if its handle is dropped. The clients that the task owns should
    /// come from [`Client::for_background`](crate::Client::for_background).
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn(boxed_task(task))
    }

    /// Starts a task that is aborted when its handle is dropped.
    pub fn spawn_owned<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> AbortOnDrop<T> {
        AbortOnDrop::spawn(&self.handle, self.thread.as_ref(), boxed_task(task))
    }

    /// Waits for a duration.
    ///
    /// # Cancel safety
    /// Cancel safe: it only waits.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + use<'_> {
        let _entered = self.enter_for_timer();
        tokio::time::sleep(duration)
    }

    /// Waits until an instant.
    ///
    /// # Cancel safety
    /// Cancel safe: it only waits.
    pub fn sleep_until(&self, at: Instant) -> impl Future<Output = ()> + use<'_> {
        let _entered = self.enter_for_timer();
        tokio::time::sleep_until(at)
    }

    /// Waits for `work`, for at most `limit`.
    ///
    /// # Errors
    /// The time has passed.
    ///
    /// # Cancel safety
    /// As `work`.
    pub fn timeout<F: Future>(
        &self,
        limit: Duration,
        work: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> + use<'_, F> {
        let _entered = self.enter_for_timer();
        tokio::time::timeout(limit, work)
    }

    /// Waits for `work`, at most until `at`.
    ///
    /// # Errors
    /// The time has passed.
    ///
    /// # Cancel safety
    /// As `work`.
    pub fn timeout_at<F: Future>(
        &self,
        at: Instant,
        work: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> + use<'_, F> {
        let _entered = self.enter_for_timer();
        tokio::time::timeout_at(at, work)
    }

    /// Makes this the runtime of the calling thread, until the returned value is dropped.
    pub(crate) fn enter(&self) -> EnterGuard<'_> {
        self.handle.enter()
    }

    /// Starts the task of a session.
    pub(crate) fn spawn_session(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self.thread.as_ref().map(RunningSession::on) {
            None => self.spawn(task),
            Some(running) => self.spawn(async move {
                task.await;
                drop(running);
            }),
        };
    }

    /// Runs a function that may block.
    pub(crate) fn spawn_blocking<T: Send + 'static>(
        &self,
        function: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn_blocking(function)
    }

    /// Creates what the program's handles share, if the client has its own thread.
    pub(crate) fn new_owner(&self) -> Option<Arc<Owner>> {
        self.thread.clone().map(|thread| Arc::new(Owner(thread)))
    }

    fn enter_for_timer(&self) -> Option<EnterGuard<'_>> {
        enter_for_timer(self.thread.as_deref()).unwrap_or_else(|_| Some(self.enter()))
    }
}

/// Enters the runtime in which a timer is created. Returns `None` if that is the caller's. `thread`
/// is the client's own thread, if it has one.
///
/// # Errors
/// The operating system refuses to start the shared thread. This is logged.
pub(super) fn enter_for_timer(thread: Option<&OwnThread>) -> io::Result<Option<EnterGuard<'_>>> {
    static SHARED: OnceLock<Arc<OwnThread>> = OnceLock::new();

    let thread = match (thread, SHARED.get()) {
        (Some(own), _) => own,
        _ if Handle::try_current().is_ok() => return Ok(None),
        (None, Some(shared)) => shared,
        (None, None) => {
            let started = OwnThread::start("znode-timers").inspect_err(|error| {
                tracing::error!(%error, "cannot start a thread for the timers of this caller");
            })?;
            SHARED.get_or_init(|| started)
        }
    };
    Ok(Some(thread.handle.enter()))
}

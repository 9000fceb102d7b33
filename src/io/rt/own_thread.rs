//! The thread of a client that does not run on the caller's runtime.
//!
//! A process does not wait for its threads when `main` returns. So the drop of the application's
//! last handle waits until the thread has closed the session. That handle is often not the last one
//! of the session, because tasks still delete nodes. Therefore the application's handles share an
//! [`Owner`], and the handles of such tasks have none.

use std::io;
use std::mem::DropGuard;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Condvar, PoisonError, Weak, mpsc};
use std::thread::{self, ThreadId};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::io::shared::Shared;
use crate::io::shared::last_step::WAIT_MAX;
use crate::types::mutex::Mutex;

/// The part of [`WAIT_MAX`] that is kept for writing the request that closes the session.
const CLOSE_TIME: Duration = Duration::from_millis(50);

/// A thread with a tokio runtime. It ends when this value is dropped.
#[derive(Debug)]
pub(crate) struct OwnThread {
    pub(in crate::io) handle: Handle,
    id: ThreadId,
    /// The number of sessions that run on the thread.
    sessions: Mutex<usize>,
    session_ended: Condvar,
    /// Only ever dropped, so it must not keep public handles from being unwind safe.
    _stop: AssertUnwindSafe<oneshot::Sender<()>>,
}

/// Shared by all handles that the application can reach. Its drop waits until the sessions of the
/// thread have ended, for at most [`WAIT_MAX`].
#[derive(Debug)]
pub(crate) struct Owner {
    thread: Arc<OwnThread>,
    /// The first session of the thread. A supervisor closes later ones without waiting for tasks.
    session: AssertUnwindSafe<Weak<Shared>>,
}

impl OwnThread {
    /// Starts a thread with this name.
    ///
    /// # Errors
    /// The operating system refuses the thread, or the file descriptors of its runtime.
    pub(in crate::io) fn start(name: &str) -> io::Result<Arc<Self>> {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = mpsc::channel();

        // The thread creates the runtime, because tokio panics if an async caller drops one.
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = report.send(Ok(runtime.handle().clone()));
                    // This returns when the `OwnThread` drops its sender.
                    let _ = runtime.block_on(stopped);
                }
                Err(error) => {
                    let _ = report.send(Err(error));
                }
            }
        })?;

        let handle = started.recv().map_err(io::Error::other)??;
        Ok(Arc::new(Self {
            handle,
            id: thread.thread().id(),
            sessions: Mutex::new(0),
            session_ended: Condvar::new(),
            _stop: AssertUnwindSafe(stop),
        }))
    }

    /// Returns whether the caller runs on this thread.
    pub(in crate::io) fn is_current(&self) -> bool {
        thread::current().id() == self.id
    }

    /// Counts a session as running, and keeps the thread alive, until the result is dropped.
    pub(in crate::io) fn count_session(self: Arc<Self>) -> impl Drop {
        *self.sessions.lock() += 1;
        DropGuard::new(self, |thread| {
            *thread.sessions.lock() -= 1;
            thread.session_ended.notify_all();
        })
    }

    /// Waits until all sessions have ended, for at most `timeout`. Returns whether they have.
    fn wait_for_sessions(&self, timeout: Duration) -> bool {
        let sessions = self.sessions.lock();
        let waited = self.session_ended.wait_timeout_while(sessions, timeout, |count| *count > 0);
        let (sessions, _) = waited.unwrap_or_else(PoisonError::into_inner);
        *sessions == 0
    }
}

impl Owner {
    pub(in crate::io) fn new(thread: Arc<OwnThread>, session: &Arc<Shared>) -> Self {
        Self { thread, session: AssertUnwindSafe(Arc::downgrade(session)) }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let Self { thread, session } = self;
        // The thread cannot end its sessions while it waits for them.
        if thread.is_current() {
            return;
        }
        if thread.wait_for_sessions(WAIT_MAX - CLOSE_TIME) {
            return;
        }

        // The server is too far for the tasks that delete nodes, and the process may be about to
        // end. The close is a task, too, so that it follows the first request of each of them.
        if let Some(session) = session.upgrade()
            && session.state().is_connected()
        {
            thread.handle.spawn(async move { session.submissions.close() });
        }
        thread.wait_for_sessions(CLOSE_TIME);
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{RefUnwindSafe, UnwindSafe};

    use crate::{HostListUpdater, SupervisedEphemeral, SupervisedWatcher, Supervisor};

    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}

    // Released applications may use these handles in `catch_unwind`.
    const _: () =
        is_unwind_safe::<(Supervisor, SupervisedWatcher, SupervisedEphemeral, HostListUpdater)>();
}

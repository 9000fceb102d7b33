//! Closes a session whose runtime has stopped, as soon as no guard needs the session any more.
//!
//! tokio drops its tasks in any order, and then waits for blocking work. So when the task of a
//! session is dropped, a guard may be about to be dropped with another task, or may still protect
//! work on a thread. The task cannot tell which. It leaves its connection to a [`LastStep`], which
//! it shares with all guards. The last of them to be dropped closes the session.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::io::net::link::{Link, LinkEvent};
use crate::io::net::tcp::without_runtime;
use crate::io::rt::own_thread::Owner;
use crate::proto::SessionId;
use crate::types::mutex::Mutex;

/// How long the last step waits at most until the server has closed the session. This is many
/// round trips, and short for a process that ends.
pub(in crate::io) const WAIT_MAX: Duration = Duration::from_millis(200);

/// How many reads the last step makes at most. A transport that never has to wait must not delay
/// the end of the program.
const READS_MAX: usize = 100_000;

/// Keeps the end of the runtime, or of a supervisor, from closing a session, as long as this value
/// exists. Only the recipes use this.
#[derive(Debug, Clone)]
pub struct SessionHold {
    pub(in crate::io) _last_step: Option<Arc<LastStep>>,
    /// Receives nothing. The sender can wait until all receivers are dropped.
    pub(in crate::io) _counted: watch::Receiver<()>,
    /// The last field, because its drop waits for the end of the session.
    pub(in crate::io) _owner: Option<Arc<Owner>>,
}

/// Closes a session when it is dropped, if the task of the session has left its connection here.
#[derive(Default)]
pub(in crate::io) struct LastStep(Mutex<Option<Leaving>>);

/// A connection whose task has stopped.
pub(in crate::io) struct Leaving {
    pub(in crate::io) link: Link,
    pub(in crate::io) session_id: SessionId,
    /// The frame that closes the session. It is empty if none is needed.
    pub(in crate::io) close: Box<[u8]>,
    /// Whether the server still has to reply to earlier requests before it closes the session.
    pub(in crate::io) awaits_replies: bool,
}

impl LastStep {
    /// Takes over a connection, and writes what is queued in it without waiting.
    pub(in crate::io) fn take_over(&self, mut leaving: Leaving) {
        // This also takes the socket out of the runtime, which cannot be used much longer.
        without_runtime(Duration::ZERO, || leaving.link.try_next());
        *self.0.lock() = Some(leaving);
    }
}

impl Drop for LastStep {
    fn drop(&mut self) {
        let leaving = self.0.get_mut().take();
        let Some(leaving) = leaving else { return };
        let session_id = leaving.session_id;

        // A transport of the user's may panic, for example because it needs its runtime.
        if catch_unwind(AssertUnwindSafe(|| leaving.finish())).is_err() {
            tracing::error!(
                %session_id,
                "panic while closing the session; the servers will expire it"
            );
        }
    }
}

impl fmt::Debug for LastStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LastStep")
    }
}

impl Leaving {
    /// Writes the queued bytes and the close request. If replies are outstanding, then reads until
    /// the server closes the connection, which it does after it has closed the session. Apache's
    /// server drops a connection to which it cannot write a reply, with all requests that it has
    /// not read yet.
    fn finish(mut self) {
        self.link.send(&self.close);

        let timeout = if self.awaits_replies { WAIT_MAX } else { Duration::ZERO };
        without_runtime(timeout, || {
            self.link.flush(self.session_id);
            for _ in 0..READS_MAX {
                if !matches!(self.link.try_next(), Some(LinkEvent::Readable)) {
                    return;
                }
                // No caller waits for these replies any more.
                while let Ok(Some(_)) = self.link.next_frame() {}
            }
        });
    }
}

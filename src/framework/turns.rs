//! Lets the calls of a session that compete for one node take turns.
//!
//! Of all calls that have read the same version of a node, only one can write. The calls that pile
//! up in a stall would retry together, and their requests would delay each other so much that the
//! pile keeps growing. So after a conflict, a call waits in a line, whose first call retries alone.
//!
//! A turn only prevents conflicts, and versions keep each write safe without it. So the next call
//! goes on if the holder is late, for example because its future is not polled.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::{Error, ErrorKind};
use crate::io::task::Runtime;

/// The time in which the holder of a turn must finish an attempt and its backoff.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(1);

/// A call's place in the line of a node. Dropping it lets the next call go on.
pub(super) struct Turn {
    lines: Arc<Lines>,
    runtime: Runtime,
    /// The server's path of the node.
    path: String,
    ticket: u64,
}

/// The lines of a session.
#[derive(Default)]
struct Lines(Mutex<State>);

#[derive(Default)]
struct State {
    next_ticket: u64,
    by_path: BTreeMap<String, Line>,
}

struct Line {
    /// The ticket of the call that has the turn.
    holder: u64,
    /// The time from which the holder is late.
    due_at: Instant,
    /// The calls behind the holder. A call goes on when its sender is dropped.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    /// How many calls go on if the holder is late. This doubles with each late holder in a row, so
    /// that a thousand calls that are not polled delay the others only ten times.
    batch: usize,
}

impl Turn {
    /// Waits for a turn at a node if other calls of the session already take turns there.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    pub(super) async fn take_if_contended(
        client: &Client,
        op: &'static str,
        path: &str,
    ) -> Result<Option<Self>, Error> {
        let lines = client.session_local::<Lines>();
        let is_contended = lines.state().by_path.contains_key(&*client.chroot.full(path));
        if !is_contended {
            return Ok(None);
        }
        // Boxed, because few calls get here.
        Box::pin(Self::wait(client, op, path)).await.map(Some)
    }

    /// Makes `turn` a turn at the node at which its call has had a conflict. Waits for that turn,
    /// unless the call has it already.
    ///
    /// # Errors
    /// `Timeout` if the client's deadline passes first.
    pub(super) async fn take(
        turn: &mut Option<Self>,
        client: &Client,
        op: &'static str,
        path: &str,
    ) -> Result<(), Error> {
        if turn.as_ref().is_some_and(|turn| turn.path == client.chroot.full(path) && turn.renew()) {
            return Ok(());
        }

        // Two calls must not wait for each other's turns.
        *turn = None;
        *turn = Some(Box::pin(Self::wait(client, op, path)).await?);
        Ok(())
    }

    async fn wait(client: &Client, op: &'static str, path: &str) -> Result<Self, Error> {
        let (turn, called) = Self::join(client, path);
        let waiting = turn.until_called(called);
        match client.deadline {
            Some(timeout) => (client.runtime().timeout(timeout, waiting).await)
                .map_err(|_| Error::refused(op, ErrorKind::Timeout).with_path(Some(path)))?,
            None => waiting.await,
        }
        Ok(turn)
    }

    /// Joins the line of a node. The receiver resolves when the call may go on.
    fn join(client: &Client, path: &str) -> (Self, oneshot::Receiver<()>) {
        let lines = client.session_local::<Lines>();
        let runtime = client.runtime().clone();
        let path = client.chroot.full(path).into_owned();
        let (caller, called) = oneshot::channel();

        let mut state = lines.state();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        if let Some(line) = state.by_path.get_mut(&path) {
            line.waiting.insert(ticket, caller);
        } else {
            let due_at = runtime.now() + ATTEMPT_TIME_MAX;
            let line = Line { holder: ticket, due_at, waiting: BTreeMap::new(), batch: 1 };
            state.by_path.insert(path.clone(), line);
        }
        drop(state);
        (Self { lines, runtime, path, ticket }, called)
    }

    /// Waits until this call may go on, and meanwhile replaces each holder that is late.
    async fn until_called(&self, mut called: oneshot::Receiver<()>) {
        while let Some(due_at) = self.replace_late_holder()
            && self.runtime.timeout_at(due_at, &mut called).await.is_err()
        {}
    }

    /// Returns from when the holder is late, or `None` if this call no longer waits.
    fn replace_late_holder(&self) -> Option<Instant> {
        let now = self.runtime.now();
        let mut state = self.lines.state();
        let line = state.by_path.get_mut(&self.path)?;

        let mut callers = Vec::new();
        if now >= line.due_at {
            callers = line.advance(now);
            line.batch = line.batch.saturating_mul(2);
        }
        let due_at = line.waiting.contains_key(&self.ticket).then_some(line.due_at);

        // Dropping a sender calls a waker, which may run any code.
        drop(state);
        drop(callers);
        due_at
    }

    /// Gives the holder the time for another attempt. Returns `false` if it has been replaced.
    fn renew(&self) -> bool {
        let mut state = self.lines.state();
        let line = state.by_path.get_mut(&self.path).filter(|line| line.holder == self.ticket);
        line.map(|line| line.due_at = self.runtime.now() + ATTEMPT_TIME_MAX).is_some()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.lines.state();
        let Some(line) = state.by_path.get_mut(&self.path) else { return };

        let mut callers = Vec::from_iter(line.waiting.remove(&self.ticket));
        if line.holder == self.ticket {
            line.batch = 1;
            callers = line.advance(self.runtime.now());
            if callers.is_empty() {
                state.by_path.remove(&self.path);
            }
        }
        drop(state);
        drop(callers);
    }
}

impl Lines {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Line {
    /// Removes and returns the next batch of calls. The last of them is the new holder.
    fn advance(&mut self, now: Instant) -> Vec<oneshot::Sender<()>> {
        let mut callers = Vec::new();
        while callers.len() < self.batch
            && let Some((ticket, caller)) = self.waiting.pop_first()
        {
            self.holder = ticket;
            callers.push(caller);
        }
        self.due_at = now + ATTEMPT_TIME_MAX;
        callers
    }
}

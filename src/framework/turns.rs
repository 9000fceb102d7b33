//! Lets the calls of a session that compete for one node take turns.
//!
//! Of all calls that have read the same version of a node, only one can write. The calls that pile
//! up in a stall would retry together, and their requests would delay each other so much that the
//! pile keeps growing. So after a conflict, a call needs one of a few turns, and waits in line for it.
//!
//! A turn only prevents conflicts, and versions keep each write safe without it. So the next calls go
//! on if the holders are late, for example because their futures are not polled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::io::rt::task::Runtime;
use crate::types::mutex::Mutex;

/// The number of turns at one node. A single turn would allow only one write in two round trips,
/// half of what overlapping calls can reach, and a slow closure would hold up all other calls.
const TURNS: usize = 16;

/// The time in which some holder of a turn must finish an attempt and its backoff.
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
    /// The tickets of the calls that have a turn.
    holders: BTreeSet<u64>,
    /// The time from which the holders are late.
    due_at: Instant,
    /// The calls without a turn. A call goes on when its sender is dropped.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    /// The number of turns. It doubles each time that the holders are late, until one of them
    /// finishes. So a thousand calls that are not polled delay the others only six times.
    turns: usize,
}

impl Turn {
    /// Replaces `turn` by a new one at the node at which its call has had a conflict. So a call that
    /// keeps losing blocks nobody. Waits for the turn, but no longer than the client's deadline for a
    /// request.
    pub(super) async fn take(turn: &mut Option<Self>, client: &Client, path: &str) {
        // Two calls must not wait for each other's turns.
        *turn = None;
        let (new, called) = Self::join(client, client.chroot.full(path).into_owned());
        // Boxed, because few calls get here.
        let waiting = Box::pin(turn.insert(new).until_called(called));
        match client.deadline {
            Some(timeout) => client.runtime().timeout(timeout, waiting).await.unwrap_or_default(),
            None => waiting.await,
        }
    }

    /// Joins the line of a node. The receiver resolves when the call may go on.
    fn join(client: &Client, path: String) -> (Self, oneshot::Receiver<()>) {
        let lines = client.session_local::<Lines>();
        let runtime = client.runtime().clone();
        let (caller, called) = oneshot::channel();

        let mut state = lines.0.lock();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        let line = state.by_path.entry(path.clone()).or_insert_with(|| Line::new(runtime.now()));
        if line.holders.len() < line.turns {
            line.holders.insert(ticket);
        } else {
            line.waiting.insert(ticket, caller);
        }
        drop(state);
        (Self { lines, runtime, path, ticket }, called)
    }

    /// Waits until this call may go on, and meanwhile replaces the holders whenever they are late.
    async fn until_called(&self, mut called: oneshot::Receiver<()>) {
        while let Some(due_at) = self.replace_late_holders()
            && self.runtime.timeout_at(due_at, &mut called).await.is_err()
        {}
    }

    /// Returns from when the holders are late, or `None` if this call no longer waits.
    fn replace_late_holders(&self) -> Option<Instant> {
        let now = self.runtime.now();
        let mut state = self.lines.0.lock();
        let line = state.by_path.get_mut(&self.path)?;

        let mut callers = Vec::new();
        if now >= line.due_at && !line.waiting.is_empty() {
            line.holders.clear();
            line.turns = line.turns.saturating_mul(2);
            callers = line.advance(now);
        }
        let due_at = line.waiting.contains_key(&self.ticket).then_some(line.due_at);

        // Dropping a sender calls a waker, which may run any code.
        drop(state);
        drop(callers);
        due_at
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.lines.0.lock();
        let Some(line) = state.by_path.get_mut(&self.path) else { return };

        let mut callers = Vec::from_iter(line.waiting.remove(&self.ticket));
        if line.holders.remove(&self.ticket) {
            line.turns = TURNS;
            callers = line.advance(self.runtime.now());
            if line.holders.is_empty() {
                state.by_path.remove(&self.path);
            }
        }
        drop(state);
        drop(callers);
    }
}

impl Line {
    fn new(now: Instant) -> Self {
        let due_at = now + ATTEMPT_TIME_MAX;
        Self { holders: BTreeSet::new(), due_at, waiting: BTreeMap::new(), turns: TURNS }
    }

    /// Gives the free turns to the first waiting calls, and returns these.
    fn advance(&mut self, now: Instant) -> Vec<oneshot::Sender<()>> {
        let mut callers = Vec::new();
        while self.holders.len() < self.turns
            && let Some((ticket, caller)) = self.waiting.pop_first()
        {
            self.holders.insert(ticket);
            callers.push(caller);
        }
        self.due_at = now + ATTEMPT_TIME_MAX;
        callers
    }
}

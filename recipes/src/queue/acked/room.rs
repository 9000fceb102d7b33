//! Admits the calls of a session to a queue with a capacity, as far as it has room.
//!
//! One task counts the items for all these calls, and admits them in their order. It subtracts the
//! items of admitted calls that have not ended, because its count may miss them. Only a list can
//! watch the items, and the list of a full queue is long, so the calls share that, too.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{mpsc, oneshot};
use znode::__private::{ClientInternals, Mutex, child_names_watched};
use znode::{Error, ErrorKind, OneshotWatcher, Outcome};

use crate::error::RecipeError;
use crate::queue::format::paths::QueuePaths;
use crate::support::in_task::{ScopedTask, in_task};

/// Counts the items of a call against the capacity. Drop it when the call's transaction has its
/// reply, or will not be sent any more.
pub(crate) struct Reservation {
    gate: Arc<Gate>,
    ticket: u64,
    items: usize,
}

/// A number of items that need room in a queue with a capacity.
#[derive(Clone)]
pub(crate) struct Room {
    paths: QueuePaths,
    capacity: usize,
    pub(crate) items: usize,
}

/// The gates of a session.
#[derive(Default)]
struct Gates(Mutex<BTreeMap<Key, Weak<Gate>>>);

/// The chroot, the path and the capacity.
type Key = (String, Arc<str>, usize);

/// The entrance of one queue. It is dropped with the last call that needs it.
struct Gate {
    calls: Arc<Mutex<Calls>>,
    /// Tells the task that a call has begun or ended. Closed if the task has ended.
    changed: mpsc::Sender<()>,
    _task: ScopedTask,
}

#[derive(Default)]
struct Calls {
    next_ticket: u64,
    waiting: BTreeMap<u64, Waiter>,
    /// The number of items of the calls that no longer wait, and have not ended.
    in_flight: usize,
}

struct Waiter {
    items: usize,
    caller: oneshot::Sender<Result<(), RecipeError>>,
}

/// Waits for the `room`, if any is needed, and then runs `put`.
///
/// With a room, both run in a task: a future that is not polled would keep its room from the other
/// calls.
pub(super) async fn put_with_room<F>(
    room: Option<Room>,
    put: impl FnOnce(Option<Reservation>) -> F + Send + 'static,
) -> Result<(), RecipeError>
where
    F: Future<Output = Result<(), RecipeError>> + Send + 'static,
{
    let Some(room) = room else { return put(None).await };

    let runtime = room.paths.client.runtime().clone();
    let putting = async move { put(Some(room.enter().await?)).await };
    in_task(&runtime, Box::pin(putting)).await
}

impl Room {
    /// Returns `None` if the queue has no capacity.
    pub(crate) fn new(paths: &QueuePaths, capacity: Option<usize>, items: usize) -> Option<Self> {
        capacity.map(|capacity| Self { paths: paths.clone(), capacity: capacity.max(1), items })
    }

    /// Returns the path of the queue.
    pub(crate) fn path(&self) -> &str {
        &self.paths.path
    }

    /// Waits until the queue has room for one item, and admits all of them.
    pub(crate) async fn enter(&self) -> Result<Reservation, RecipeError> {
        let gate = self.paths.client.session_local::<Gates>().open(&self.paths, self.capacity);
        gate.enter(&self.paths, self.items).await
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut calls = self.gate.calls.lock();
        let waiter = calls.waiting.remove(&self.ticket);
        if waiter.is_none() {
            calls.in_flight -= self.items;
        }
        // Dropping the waiter can call a waker, which may run any code.
        drop(calls);
        self.gate.wake();
    }
}

impl Gates {
    /// Returns the gate of this queue. Starts its task if no other call uses it.
    fn open(&self, paths: &QueuePaths, capacity: usize) -> Arc<Gate> {
        let key = (paths.client.chroot().as_str().to_owned(), Arc::clone(&paths.path), capacity);
        let mut gates = self.0.lock();
        if let Some(gate) = gates.get(&key).and_then(Weak::upgrade) {
            return gate;
        }

        let calls = Arc::default();
        let (changed, changes) = mpsc::channel(1);
        let admitting = admit_calls(paths.clone(), capacity, Arc::clone(&calls), changes);
        let task = ScopedTask::spawn(paths.client.runtime(), admitting);
        let gate = Arc::new(Gate { calls, changed, _task: task });

        gates.retain(|_, gate| gate.strong_count() > 0);
        gates.insert(key, Arc::downgrade(&gate));
        gate
    }
}

impl Gate {
    /// Waits until the task admits a call with this number of items.
    async fn enter(
        self: Arc<Self>,
        paths: &QueuePaths,
        items: usize,
    ) -> Result<Reservation, RecipeError> {
        let (caller, admitted) = oneshot::channel();
        let ticket = self.calls.lock().push(Waiter { items, caller });
        let reservation = Reservation { gate: Arc::clone(&self), ticket, items };
        self.wake();

        tokio::select! {
            biased;
            Ok(result) = admitted => result.map(|()| reservation),
            // The runtime has ended, and with it the session.
            () = self.changed.closed() => {
                Err(paths.failed(Error::new(ErrorKind::Closed, "exists", Outcome::NotSent)))
            }
        }
    }

    fn wake(&self) {
        // If the channel is full, the task has yet to see an earlier change.
        let _ = self.changed.try_send(());
    }
}

impl Calls {
    /// Adds a waiting call, and returns its ticket.
    fn push(&mut self, waiter: Waiter) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.waiting.insert(ticket, waiter);
        ticket
    }

    /// Removes and returns the first calls with a ticket below `end`, until they fill the `room`.
    fn pop(&mut self, end: u64, mut room: usize) -> Vec<Waiter> {
        let mut popped = Vec::new();
        while room > 0
            && let Some(first) = self.waiting.first_entry()
            && *first.key() < end
        {
            let waiter = first.remove();
            room = room.saturating_sub(waiter.items);
            self.in_flight += waiter.items;
            popped.push(waiter);
        }
        popped
    }
}

/// Counts the items again and again while calls wait, and admits as many calls as have room.
async fn admit_calls(
    paths: QueuePaths,
    capacity: usize,
    calls: Arc<Mutex<Calls>>,
    mut changes: mpsc::Receiver<()>,
) {
    while changes.recv().await.is_some() {
        let mut previous_count = 0;
        // The first count needs no list and no watch.
        let mut watch = false;

        loop {
            // A count serves only the calls that began before it. It includes the items of all
            // calls that have ended by now, because the session keeps its requests in order.
            let (end, in_flight) = match &*calls.lock() {
                calls if calls.waiting.is_empty() => break,
                calls => (calls.next_ticket, calls.in_flight),
            };
            let respond = |room, result: Result<(), RecipeError>| {
                let waiters = calls.lock().pop(end, room);
                for waiter in waiters {
                    // The call may have just been dropped.
                    let _ = waiter.caller.send(result.clone());
                }
            };

            let (count, watcher) = match count_items(&paths, watch).await {
                Ok(counted) => counted,
                Err(error) => {
                    respond(usize::MAX, Err(error));
                    break;
                }
            };
            if count < capacity {
                // Calls that still wait are served after the next change of the calls.
                respond((capacity - count).saturating_sub(in_flight), Ok(()));
                break;
            }

            // While the queue shrinks in each round trip, a new watch would only fire at once.
            watch = !watch && count >= previous_count;
            previous_count = count;
            if let Some(watcher) = watcher {
                // After the end of the session, the next count fails with the reason.
                let _ = watcher.await;
            }
        }
    }
}

/// Returns the number of items, and with `watch` a watcher for its next change.
async fn count_items(
    paths: &QueuePaths,
    watch: bool,
) -> Result<(usize, Option<OneshotWatcher>), RecipeError> {
    if !watch {
        return Ok((paths.item_count().await?, None));
    }

    let client = &paths.client;
    match client.retry_idempotent(|| child_names_watched(client, &paths.path)).await {
        Ok((items, _, watcher)) => Ok((items.iter().len(), Some(watcher))),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok((0, None)),
        Err(error) => Err(paths.failed(error)),
    }
}

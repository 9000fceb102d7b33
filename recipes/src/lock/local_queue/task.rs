//! The task of a local queue: keeps as many nodes in the queue of the lock as the callers need.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use znode::__private::ClientInternals;

use super::callers::Callers;
use crate::error::LockError;
use crate::lock::acquire::{Attempts, LockQueue, Turn};
use crate::lock::give_up::QueueLimits;
use crate::lock::place::{Place, PlaceListener};
use crate::node::queue_node::QueueNode;

/// How long a granted node is reserved for the oldest caller, whose future may not be polled.
const RESERVED_FOR: Duration = Duration::from_millis(100);

/// What the callers and the task share.
#[derive(Debug, Clone)]
pub(super) struct Shared(Arc<Mutex<State>>);

#[derive(Debug)]
pub(super) struct State {
    pub(super) callers: Callers<QueueNode, LockError>,
    /// `None` until the servers have shown if the lock was free when the first caller came.
    pub(super) status: Option<LockStatus>,
    /// The path of the node behind which each node waits, by the number of the waiting node.
    ahead: BTreeMap<u64, String>,
    /// Wakes the task. `None` once the task has ended, as it does with its runtime.
    pub(super) task: Option<Waker>,
}

/// What the newest reply for one of the nodes has shown.
#[derive(Debug, Clone, Copy)]
pub(super) enum LockStatus {
    /// Another client or another caller has the lock.
    Busy,
    /// The node has ended with an error.
    Refused,
}

/// The futures of the task.
struct Nodes<'a> {
    queue: &'a LockQueue,
    shared: &'a Shared,
    /// The oldest is the first.
    waiting: Vec<WaitingNode<'a>>,
    /// How many nodes were started.
    started: u64,
    /// Runs [`offer`] for the granted node until a caller takes it.
    offer: Option<BoxFuture<'a, Result<(), znode::Error>>>,
}

/// A node that waits for the lock.
struct WaitingNode<'a> {
    number: u64,
    /// The ticket of the newest caller when the node was started.
    last_ticket: u64,
    grant: BoxFuture<'a, Result<QueueNode, LockError>>,
}

/// Records where one node waits, for the callers.
pub(crate) struct NodeListener<'a> {
    shared: &'a Shared,
    number: u64,
    /// Whether no other node of the local queue was waiting when this one was started.
    is_oldest: bool,
}

/// Tells the callers that the task has ended.
struct EndOnDrop(Shared);

/// Returns the task, which runs until it is dropped.
pub(super) fn run(queue: LockQueue, shared: Shared) -> impl Future<Output = ()> + Send {
    // Created outside of the future, because the task can be dropped before its first poll.
    let end = EndOnDrop(shared);
    async move {
        let mut nodes =
            Nodes { queue: &queue, shared: &end.0, waiting: Vec::new(), started: 0, offer: None };
        poll_fn(|cx| {
            while nodes.step(cx) {}
            Poll::<()>::Pending
        })
        .await;
    }
}

impl Shared {
    pub(super) fn new() -> Self {
        let state = State {
            callers: Callers::new(),
            status: None,
            ahead: BTreeMap::new(),
            // The task sets its real waker in its first poll.
            task: Some(Waker::noop().clone()),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Changes the state, and then wakes callers. Their wakers may run any code, so the mutex is
    /// unlocked first.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut state);
        let wakers = mem::take(&mut state.callers.to_wake);
        drop(state);

        for waker in wakers {
            waker.wake();
        }
        result
    }
}

impl State {
    /// Makes the task look at the callers again.
    pub(super) fn wake_task(&self) {
        if let Some(task) = &self.task {
            task.wake_by_ref();
        }
    }

    /// Returns the path of the node that the oldest node waits for, for the log. The later nodes
    /// usually wait for each other.
    pub(super) fn blocking_node(&self) -> String {
        self.ahead.values().next().cloned().unwrap_or_default()
    }

    fn set_status(&mut self, status: LockStatus) {
        let is_first = self.status.is_none();
        self.status = Some(status);
        // Callers may have stayed beyond their deadlines to learn the first status.
        if is_first {
            self.callers.wake_all();
        }
    }
}

impl<'a> Nodes<'a> {
    /// Adapts the number of nodes, and polls them. Returns whether a node or the offer has ended,
    /// so that another step is needed.
    fn step(&mut self, cx: &mut Context<'_>) -> bool {
        // One lock of the state gives a consistent view of the callers.
        let (nodes_wanted, granted_path, last_ticket) = self.shared.change(|state| {
            state.task = Some(cx.waker().clone());
            let granted_path = state.callers.granted().map(|node| node.path().to_owned());
            (state.callers.nodes_wanted(), granted_path, state.callers.last_ticket())
        });

        // Dropping the future of a node deletes the node. The newest ones go first.
        self.waiting.truncate(nodes_wanted);
        while self.waiting.len() < nodes_wanted {
            self.start_node(last_ticket);
        }

        // Forget the positions of nodes that do not wait any more.
        self.shared.change(|state| {
            state.ahead.retain(|number, _| self.waiting.iter().any(|node| node.number == *number));
        });

        self.poll_waiting(cx) || self.poll_offer(granted_path, cx)
    }

    fn start_node(&mut self, last_ticket: u64) {
        self.started += 1;
        let number = self.started;
        let listener =
            NodeListener { shared: self.shared, number, is_oldest: self.waiting.is_empty() };
        let grant = acquire_node(self.queue, listener).boxed();
        self.waiting.push(WaitingNode { number, last_ticket, grant });
    }

    /// Polls the waiting nodes until one has the lock or an error, and passes that to the callers.
    /// Returns whether there was such a node.
    fn poll_waiting(&mut self, cx: &mut Context<'_>) -> bool {
        for index in 0..self.waiting.len() {
            let Poll::Ready(result) = self.waiting[index].grant.poll_unpin(cx) else { continue };
            let last_ticket = self.waiting.remove(index).last_ticket;

            match result {
                Ok(node) => {
                    // An offer that still runs belongs to an earlier grant.
                    self.offer = None;
                    self.shared.change(|state| {
                        state.callers.grant(node.token(), node);
                        state.set_status(LockStatus::Busy);
                    });
                }
                Err(error) => self.shared.change(|state| {
                    state.callers.fail(error, last_ticket);
                    state.set_status(LockStatus::Refused);
                }),
            }
            return true;
        }
        false
    }

    /// Polls the offer of the granted node, if there is one. Returns whether the offer has ended.
    fn poll_offer(&mut self, granted_path: Option<String>, cx: &mut Context<'_>) -> bool {
        let Some(path) = granted_path else {
            self.offer = None;
            return false;
        };
        let offer = self.offer.get_or_insert_with(|| offer(self.queue, self.shared, path).boxed());
        let Poll::Ready(result) = offer.poll_unpin(cx) else { return false };
        self.offer = None;

        // The node was deleted, or cannot be watched. If a caller has taken it meanwhile, the error
        // concerns no other caller.
        self.shared.change(|State { callers, .. }| {
            let withdrawn = callers.withdraw();
            if withdrawn.is_some()
                && let Err(error) = result
            {
                callers.fail(self.queue.client_error(error), callers.last_ticket());
            }
        });
        true
    }
}

impl NodeListener<'_> {
    /// Records that the node has to wait at `place`.
    pub(crate) fn report(&self, place: &Place) {
        self.shared.change(|state| {
            state.ahead.insert(self.number, place.ahead.clone());
            // At first, a later node may wait for the oldest one, which is about to be granted.
            if self.is_oldest || state.status.is_some() {
                state.set_status(LockStatus::Busy);
            }
        });
    }
}

/// Returns a node that has the lock. Unlike [`LockQueue::acquire`], it builds no guard, and has no
/// span or metrics: these belong to the caller that takes the node.
async fn acquire_node(
    queue: &LockQueue,
    listener: NodeListener<'_>,
) -> Result<QueueNode, LockError> {
    let listener = PlaceListener::LocalQueue(&listener);
    let mut attempts = Attempts::new(queue)?;
    loop {
        let contender = queue.create_node(attempts.new_node(), QueueLimits::default()).await?;
        match queue.wait_until_first(contender, Some(listener)).await? {
            Turn::First(node) => return Ok(node),
            Turn::GaveUp => unreachable!("a contender without limits never gives up"),
            Turn::Deleted => attempts.count_deletion()?,
        }
    }
}

/// Gives the oldest caller some time to take the granted node at `path`, and then lets any caller
/// take it. Returns if the node is deleted: an operator may free a lock that no caller takes.
async fn offer(queue: &LockQueue, shared: &Shared, path: String) -> Result<(), znode::Error> {
    queue.client.runtime().sleep(RESERVED_FOR).await;
    shared.change(|state| state.callers.skip_all());

    while let Some(watcher) = queue.watch(&path).await? {
        watcher.await?;
    }
    Ok(())
}

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.change(|state| {
            state.task = None;
            state.callers.skip_all();
        });
    }
}

//! The task of a local queue: keeps as many nodes in the queue of the lock as the callers need.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};

use super::callers::Callers;
use crate::error::LockError;
use crate::lock::acquire::LockQueue;
use crate::lock::give_up::Patience;
use crate::lock::place::Place;
use crate::lock::wait::granted;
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
    pub(super) answer: Option<Answer>,
    /// The path of the node behind which each node waits, by the number of the waiting node.
    ahead: BTreeMap<u64, String>,
    /// Wakes the task. `None` once the task has ended, as it does with its runtime.
    pub(super) task: Option<Waker>,
}

/// What the newest node with an answer has shown.
#[derive(Debug, Clone, Copy)]
pub(super) enum Answer {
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
    /// Attends to the granted node until a caller takes it.
    offer: Option<BoxFuture<'a, Result<(), znode::Error>>>,
}

/// A node that waits for the lock.
struct WaitingNode<'a> {
    number: u64,
    /// The ticket of the newest caller when the node was started.
    last_ticket: u64,
    grant: BoxFuture<'a, Result<QueueNode, LockError>>,
}

/// Tells the callers that the task has ended.
struct EndOnDrop(Shared);

/// Returns the task, which runs until it is dropped.
pub(super) fn run(queue: LockQueue, shared: Shared) -> impl Future<Output = ()> + Send {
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
        let task = Some(Waker::noop().clone());
        let state = State { callers: Callers::new(), answer: None, ahead: BTreeMap::new(), task };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Changes the state, and then wakes callers. Their wakers may run any code, so the mutex is
    /// unlocked first.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let result = change(&mut state);
        let woken = mem::take(&mut state.callers.woken);
        drop(state);
        woken.into_iter().for_each(Waker::wake);
        result
    }
}

impl State {
    /// Makes the task look at the callers again.
    pub(super) fn wake_task(&self) {
        self.task.iter().for_each(Waker::wake_by_ref);
    }

    /// Returns the path of the node that the oldest node waits for, for the log. The later nodes
    /// usually wait for each other.
    pub(super) fn blocking_node(&self) -> String {
        self.ahead.values().next().cloned().unwrap_or_default()
    }

    /// Records an answer. Callers may have stayed beyond their limits for the first one.
    fn record(&mut self, answer: Answer) {
        if self.answer.replace(answer).is_none() {
            self.callers.wake_all();
        }
    }
}

impl<'a> Nodes<'a> {
    /// Adapts the number of nodes, and polls them. Returns whether the callers have got something.
    fn step(&mut self, cx: &mut Context<'_>) -> bool {
        let (wanted, granted, last_ticket) =
            self.shared.change(|State { callers, task, .. }| {
                *task = Some(cx.waker().clone());
                let granted = callers.granted().map(|node| node.path().to_owned());
                (callers.nodes_wanted(), granted, callers.last_ticket())
            });
        self.waiting.truncate(wanted);
        while self.waiting.len() < wanted {
            self.started += 1;
            let number = self.started;
            let grant = wait(self.queue, self.shared, number, self.waiting.is_empty()).boxed();
            self.waiting.push(WaitingNode { number, last_ticket, grant });
        }
        let is_waiting = |number| self.waiting.iter().any(|node| node.number == number);
        self.shared.change(|state| state.ahead.retain(|number, _| is_waiting(*number)));

        self.poll_waiting(cx) || self.poll_offer(granted, cx)
    }

    fn poll_waiting(&mut self, cx: &mut Context<'_>) -> bool {
        for index in 0..self.waiting.len() {
            let Poll::Ready(ended) = self.waiting[index].grant.poll_unpin(cx) else { continue };
            let last_ticket = self.waiting.remove(index).last_ticket;
            self.offer.take_if(|_| ended.is_ok());
            self.shared.change(|state| match ended {
                Ok(node) => {
                    state.callers.grant(node.token(), node);
                    state.record(Answer::Busy);
                }
                Err(error) => {
                    state.callers.fail(error, last_ticket);
                    state.record(Answer::Refused);
                }
            });
            return true;
        }
        false
    }

    fn poll_offer(&mut self, granted: Option<String>, cx: &mut Context<'_>) -> bool {
        let Some(path) = granted else {
            self.offer = None;
            return false;
        };
        let offer = self.offer.get_or_insert_with(|| offer(self.queue, self.shared, path).boxed());
        let Poll::Ready(ended) = offer.poll_unpin(cx) else { return false };
        self.offer = None;
        self.shared.change(|State { callers, .. }| {
            if let (Some(_), Err(error)) = (callers.withdraw(), ended) {
                callers.fail(self.queue.client_error(error), callers.last_ticket());
            }
        });
        true
    }
}

/// Returns a node that has the lock. Reports each node for which it has to wait.
async fn wait(
    queue: &LockQueue,
    shared: &Shared,
    number: u64,
    is_oldest: bool,
) -> Result<QueueNode, LockError> {
    let on_place = |place: &Place| {
        shared.change(|state| {
            state.ahead.insert(number, place.ahead.clone());
            // At first, a later node may wait for the oldest one, which is about to be granted.
            if is_oldest || state.answer.is_some() {
                state.record(Answer::Busy);
            }
        });
    };
    queue.repeat(|node| queue.turn(node, Patience::default(), on_place)).await.map(granted)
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

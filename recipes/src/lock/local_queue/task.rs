//! The task of a local queue: keeps as many nodes in the queue of the lock as the callers need.

use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};

use super::callers::Callers;
use crate::error::LockError;
use crate::lock::acquire::LockQueue;
use crate::lock::patience::Patience;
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
    /// Whether a list has shown if the lock was free when the first caller came.
    pub(super) is_answered: bool,
    /// The path of the node behind which one of these nodes has last begun to wait, for the log.
    pub(super) ahead: String,
    /// Wakes the task. `None` once the task has ended, as it does with its runtime.
    pub(super) task: Option<Waker>,
}

/// The futures of the task.
struct Nodes<'a> {
    queue: &'a LockQueue,
    shared: &'a Shared,
    /// One for each node that waits for the lock, the oldest first, with the last ticket at its start.
    waiting: Vec<(BoxFuture<'a, Result<QueueNode, LockError>>, u64)>,
    /// Attends to the granted node until a caller takes it.
    offer: Option<BoxFuture<'a, Result<(), znode::Error>>>,
}

/// Tells the callers that the task has ended.
struct EndOnDrop(Shared);

/// Returns the task, which runs until it is dropped.
pub(super) fn run(queue: LockQueue, shared: Shared) -> impl Future<Output = ()> + Send {
    let end = EndOnDrop(shared);
    async move {
        let mut nodes = Nodes { queue: &queue, shared: &end.0, waiting: Vec::new(), offer: None };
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
        let state =
            State { callers: Callers::new(), is_answered: false, ahead: String::new(), task };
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

    /// Records the first answer, for which a caller may have stayed beyond its limit.
    fn answer(&mut self) {
        if !mem::replace(&mut self.is_answered, true) {
            self.callers.wake_next();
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
            let node = wait(self.queue, self.shared, self.waiting.is_empty());
            self.waiting.push((node.boxed(), last_ticket));
        }
        self.poll_waiting(cx) || self.poll_offer(granted, cx)
    }

    fn poll_waiting(&mut self, cx: &mut Context<'_>) -> bool {
        for index in 0..self.waiting.len() {
            let Poll::Ready(ended) = self.waiting[index].0.poll_unpin(cx) else { continue };
            let (_, last_ticket) = self.waiting.remove(index);
            self.offer.take_if(|_| ended.is_ok());
            self.shared.change(|state| {
                match ended {
                    Ok(node) => state.callers.grant(node.token(), node),
                    Err(error) => state.callers.fail(error, last_ticket),
                }
                state.answer();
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

/// Returns a node that has the lock. The oldest node also reports if it has to wait.
async fn wait(queue: &LockQueue, shared: &Shared, is_oldest: bool) -> Result<QueueNode, LockError> {
    let on_place = |place: &Place| {
        shared.change(|state| {
            state.ahead.clone_from(&place.ahead);
            if is_oldest {
                state.answer();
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

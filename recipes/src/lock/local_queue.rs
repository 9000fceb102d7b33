//! Lets the requests of one session for a mutex wait in this process, and share a few queue nodes.
//!
//! A node belongs to the local queue until a caller takes it. That caller makes the guard in its own
//! poll, so a node that no caller takes writes no tombstone.

mod callers;
mod task;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use znode::Acl;

use self::task::{Answer, Shared, State};
use super::acquire::{Attempt, LockQueue};
use super::wait::Wait;
use crate::error::LockError;
use crate::guard::{Guard, LockOptions};
use crate::node::queue_node::QueueNode;
use crate::support::runtime::AbortOnDrop;
use crate::support::telemetry::{LockKind, LongWait};

/// The local queues of a session that have callers.
#[derive(Default)]
struct LocalQueues(Mutex<ByLock>);

type ByLock = BTreeMap<Key, Vec<(Settings, Weak<LocalQueue>)>>;

/// The chroot and the path of a lock.
type Key = (String, Arc<str>);

/// What must be equal in handles that share their nodes.
#[derive(PartialEq)]
struct Settings {
    acl: Vec<Acl>,
    options: LockOptions,
    lock_delay: Option<Duration>,
}

/// A local queue. It ends with its last caller, which deletes its nodes.
struct LocalQueue {
    shared: Shared,
    _task: AbortOnDrop<()>,
    all: Arc<LocalQueues>,
    key: Key,
}

/// The place of a caller in a local queue.
struct Ticket {
    queue: Arc<LocalQueue>,
    number: u64,
}

/// How the wait in a local queue ends.
enum Exit {
    Granted(QueueNode),
    /// The limit has passed, and other callers go on waiting with the nodes.
    GaveUp,
    /// The caller needs a node of its own. Either the task has ended or its nodes are refused, and
    /// the caller needs the error. Or the limit has passed for the last caller, and a node that simply
    /// leaves could keep others from getting a free lock; see [`Waiter`](super::give_up::Waiter).
    Alone,
}

impl LockQueue {
    /// Acquires the lock as [`acquire_with`](Self::acquire_with) does, but in the local queue.
    pub(super) async fn acquire_in_local_queue(
        &self,
        wait: Wait,
    ) -> Result<Option<Guard>, LockError> {
        let runtime = self.client.runtime();
        let turn = |own| async move {
            let exit = self.wait_in_local_queue(wait).await?;
            match exit {
                Exit::Granted(node) => Ok(Attempt::Granted(node)),
                Exit::GaveUp => Ok(Attempt::GaveUp),
                // Boxed, because this future is large, and most callers never need it.
                Exit::Alone => Box::pin(self.turn(own, wait.patience(runtime), |_| {})).await,
            }
        };
        self.contend(wait, turn).await
    }

    async fn wait_in_local_queue(&self, wait: Wait) -> Result<Exit, LockError> {
        let (ticket, runtime) = (Ticket::new(self), self.client.runtime());
        let ahead = || ticket.queue.shared.change(|state| state.blocking_node());
        let exit = pin!(ticket.wait(wait.limit(runtime)));
        LongWait::new(self.kind, runtime.now()).during(&self.client, &self.path, ahead, exit).await
    }
}

impl LocalQueues {
    /// Returns the local queue for the requests of a handle. Starts it if it has no callers yet.
    fn open(self: Arc<Self>, queue: &LockQueue) -> Arc<LocalQueue> {
        let client = &queue.client;
        let key = (client.chroot().as_str().to_owned(), Arc::clone(&queue.path));
        let acl = znode::__private::default_acl(client).to_vec();
        let settings =
            Settings { acl, options: queue.options.clone(), lock_delay: queue.lock_delay };
        let mut all = self.lock();
        let at_path = all.entry(key.clone()).or_default();
        let mut equal = at_path.iter().filter(|(other, _)| *other == settings);
        if let Some(open) = equal.find_map(|(_, open)| open.upgrade()) {
            return open;
        }
        let shared = Shared::new();
        let nodes = LockQueue { kind: LockKind::Inner, ..queue.clone() };
        let _task = client.runtime().spawn_owned(task::run(nodes, shared.clone()));
        let new = Arc::new(LocalQueue { shared, _task, all: Arc::clone(&self), key });
        at_path.push((settings, Arc::downgrade(&new)));
        new
    }

    fn lock(&self) -> MutexGuard<'_, ByLock> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for LocalQueue {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        let Some(at_path) = all.get_mut(&self.key) else { return };
        at_path.retain(|(_, open)| open.strong_count() > 0);
        if at_path.is_empty() {
            all.remove(&self.key);
        }
    }
}

impl Ticket {
    fn new(queue: &LockQueue) -> Self {
        let queue = queue.client.session_local::<LocalQueues>().open(queue);
        let number = queue.shared.change(|state| {
            state.wake_task();
            state.callers.join()
        });
        Self { queue, number }
    }

    async fn wait(&self, limit: impl Future<Output = ()>) -> Result<Exit, LockError> {
        let mut limit = pin!(limit.fuse());
        poll_fn(|cx| {
            let is_over = limit.is_terminated() || limit.poll_unpin(cx).is_ready();
            self.queue.shared.change(|state| self.poll(state, is_over, cx))
        })
        .await
    }

    fn poll(
        &self,
        state: &mut State,
        is_over: bool,
        cx: &Context<'_>,
    ) -> Poll<Result<Exit, LockError>> {
        if let Poll::Ready(ended) = state.callers.poll(self.number, cx.waker()) {
            return Poll::Ready(ended.map(Exit::Granted));
        }
        let exit = match state.answer {
            _ if state.task.is_none() => Exit::Alone,
            _ if !is_over => return Poll::Pending,
            // A free lock is acquired with any limit, and a silent server is not a busy lock.
            None => return Poll::Pending,
            Some(Answer::Busy) if state.callers.len() > 1 => Exit::GaveUp,
            Some(Answer::Busy | Answer::Refused) => Exit::Alone,
        };
        // At once, so that one of two callers that give up together is the last one.
        state.callers.leave(self.number);
        Poll::Ready(Ok(exit))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.queue.shared.change(|state| {
            state.callers.leave(self.number);
            state.wake_task();
        });
    }
}

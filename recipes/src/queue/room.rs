//! Waits for room in a queue with a capacity.
//!
//! Only a list can watch the items, and the list of a full queue is long. So all calls of a session
//! share one wait. It runs in a task, so it does not depend on which of them are polled.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures::FutureExt;
use futures::channel::oneshot;
use znode::__private::{ClientInternals, child_names_watched};
use znode::ErrorKind;

use super::paths::QueuePaths;
use super::session_queue::SessionQueue;
use crate::error::RecipeError;
use crate::support::in_task::ScopedTask;
use crate::support::shared_future::SharedFuture;

/// The waits of a session.
#[derive(Default)]
struct Waits(Mutex<BTreeMap<Key, Weak<Wait>>>);

/// The chroot, the path and the capacity.
type Key = (String, Arc<str>, usize);

/// A wait for room. It is dropped with the last call that needs it.
struct Wait {
    result: SharedFuture<Result<Result<(), RecipeError>, oneshot::Canceled>>,
    _task: ScopedTask,
}

impl SessionQueue {
    /// Waits until the queue has fewer items than its capacity.
    pub(super) async fn wait_for_room(&self) -> Result<(), RecipeError> {
        let Some(capacity) = self.capacity else { return Ok(()) };
        let capacity = capacity.max(1);

        // The count needs no list and no watch, so it is tried first.
        if self.item_count().await? < capacity {
            return Ok(());
        }

        let wait = self.paths.client.session_local::<Waits>().join(&self.paths, capacity);
        match wait.result.clone().await {
            Ok(result) => result,
            // The runtime has ended, and with it the session. A request returns the error for that.
            Err(oneshot::Canceled) => watch_until_room(&self.paths, capacity).await,
        }
    }
}

impl Waits {
    /// Returns the running wait for this queue. Begins one if there is none.
    fn join(&self, paths: &QueuePaths, capacity: usize) -> Arc<Wait> {
        let key = (paths.client.chroot().as_str().to_owned(), Arc::clone(&paths.path), capacity);
        let mut waits = self.0.lock().unwrap_or_else(PoisonError::into_inner);

        // A call that is not polled keeps a finished wait, whose result later calls must not get.
        if let Some(wait) = waits.get(&key).and_then(Weak::upgrade)
            && wait.is_running()
        {
            return wait;
        }

        let wait = Arc::new(Wait::begin(paths.clone(), capacity));
        waits.retain(|_, wait| wait.strong_count() > 0);
        waits.insert(key, Arc::downgrade(&wait));
        wait
    }
}

impl Wait {
    fn begin(paths: QueuePaths, capacity: usize) -> Self {
        let runtime = paths.client.runtime().clone();
        let (sender, receiver) = oneshot::channel();
        let task = ScopedTask::spawn(&runtime, async move {
            // The last call may have just been dropped.
            let _ = sender.send(watch_until_room(&paths, capacity).await);
        });
        Self { result: SharedFuture::new(receiver), _task: task }
    }

    fn is_running(&self) -> bool {
        self.result.clone().now_or_never().is_none()
    }
}

async fn watch_until_room(paths: &QueuePaths, capacity: usize) -> Result<(), RecipeError> {
    let client = &paths.client;
    loop {
        let listed = client.retry_idempotent(|| child_names_watched(client, &paths.path)).await;
        let (items, _, watcher) = match listed {
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
            listed => listed.map_err(|error| paths.failed(error))?,
        };
        let mut count = items.iter().len();
        if count < capacity {
            return Ok(());
        }

        watcher.await.map_err(|error| paths.failed(error))?;

        // While the queue shrinks in each round trip, a new watch would only fire at once.
        loop {
            let previous = mem::replace(&mut count, paths.item_count().await?);
            if count < capacity {
                return Ok(());
            }
            if count >= previous {
                break;
            }
        }
    }
}

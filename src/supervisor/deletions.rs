//! The remaining work of registrations that no longer maintain their node: the end of the keeper,
//! and the deletion of the node if no other handle has its path.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};

use crate::io::rt::runtime::Runtime;
use crate::types::mutex::Mutex;

/// Resolves when a deletion has ended.
pub(super) type Ended = Shared<BoxFuture<'static, ()>>;

/// The newest deletion at each path on the server. The next keeper of that path begins after the
/// deletion has ended.
#[derive(Default)]
pub(super) struct Deletions {
    running: Running,
    /// The id of the newest deletion.
    last_id: u64,
}

#[derive(Clone, Default)]
struct Running(Arc<Mutex<BTreeMap<Arc<str>, Deletion>>>);

struct Deletion {
    id: u64,
    ended: Ended,
}

impl Deletions {
    /// Returns the end of the newest deletion at this path, if it still runs.
    pub(super) fn at(&self, path: &str) -> Option<Ended> {
        self.running.0.lock().get(path).map(|deletion| deletion.ended.clone())
    }

    /// Runs a deletion in a task, which removes its entry at the end.
    pub(super) fn spawn(
        &mut self,
        runtime: &Runtime,
        path: Arc<str>,
        deleting: impl Future<Output = ()> + Send + 'static,
    ) {
        self.last_id += 1;
        let id = self.last_id;

        // The task may run on another thread, and must not end before its entry exists.
        let mut running = self.running.0.lock();
        let task = runtime.spawn_cleanup({
            let running = self.running.clone();
            let path = Arc::clone(&path);
            async move {
                deleting.await;
                running.remove(id, &path);
            }
        });
        running.insert(path, Deletion { id, ended: task.map(|_| ()).boxed().shared() });
    }

    pub(super) fn clear(&self) {
        self.running.0.lock().clear();
    }
}

impl Running {
    /// Forgets a deletion, unless a newer one at the same path has replaced it.
    fn remove(&self, id: u64, path: &str) {
        let mut running = self.0.lock();
        if running.get(path).is_some_and(|deletion| deletion.id == id) {
            running.remove(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    /// A search for ended deletions would make dropping many nodes take quadratic time.
    #[tokio::test]
    async fn each_deletion_removes_its_own_entry_and_no_newer_one() {
        let [ended, replaced] = ["/a", "/b"].map(Arc::<str>::from);
        let runtime = Runtime::new(false).unwrap();
        let mut deletions = Deletions::default();
        deletions.spawn(&runtime, Arc::clone(&replaced), ready(()));
        deletions.spawn(&runtime, Arc::clone(&replaced), pending());
        deletions.spawn(&runtime, Arc::clone(&ended), ready(()));

        // The runtime has one thread, and runs its tasks in order.
        tokio::spawn(async {}).await.unwrap();

        assert!(deletions.at(&ended).is_none());
        assert!(deletions.at(&replaced).is_some());
    }
}

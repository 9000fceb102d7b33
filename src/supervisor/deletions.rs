//! The running deletions of nodes whose handles were dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};

use crate::io::runtime::Runtime;
use crate::types::path::Path;

/// Resolves when a deletion has ended.
pub(super) type Ended = Shared<BoxFuture<'static, ()>>;

/// The newest deletion at each path. A node that is registered again at the same path is created
/// after that deletion has ended.
#[derive(Clone, Default)]
pub(super) struct Deletions(Arc<Mutex<BTreeMap<Path, Deletion>>>);

struct Deletion {
    /// The id of the registration whose node is deleted.
    id: u64,
    ended: Ended,
}

impl Deletions {
    /// Returns the end of the newest deletion at this path, if it still runs.
    pub(super) fn at(&self, path: &Path) -> Option<Ended> {
        self.lock().get(path).map(|deletion| deletion.ended.clone())
    }

    /// Runs the deletion of the registration `id` in a task, which removes its entry at the end.
    pub(super) fn spawn(
        &self,
        runtime: &Runtime,
        id: u64,
        path: Path,
        deleting: impl Future<Output = ()> + Send + 'static,
    ) {
        // The task may run on another thread, and must not end before its entry exists.
        let mut running = self.lock();
        let task = runtime.spawn_cleanup({
            let deletions = self.clone();
            let path = path.clone();
            async move {
                deleting.await;
                deletions.remove(id, &path);
            }
        });
        running.insert(path, Deletion { id, ended: task.map(|_| ()).boxed().shared() });
    }

    pub(super) fn clear(&self) {
        self.lock().clear();
    }

    /// Forgets a deletion, unless a newer one at the same path has replaced it.
    fn remove(&self, id: u64, path: &Path) {
        let mut running = self.lock();
        if running.get(path).is_some_and(|deletion| deletion.id == id) {
            running.remove(path);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Path, Deletion>> {
        self.0.lock().expect("nothing panics while it holds this lock")
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    /// A search for ended deletions would make dropping many nodes take quadratic time.
    #[tokio::test]
    async fn each_deletion_removes_its_own_entry_and_no_newer_one() {
        let [ended, replaced] = ["/a", "/b"].map(|path| Path::parse(path).unwrap());
        let runtime = Runtime::new(false).unwrap();
        let deletions = Deletions::default();
        deletions.spawn(&runtime, 1, replaced.clone(), ready(()));
        deletions.spawn(&runtime, 2, replaced.clone(), pending());
        deletions.spawn(&runtime, 3, ended.clone(), ready(()));

        // The runtime has one thread, and runs its tasks in order.
        tokio::spawn(async {}).await.unwrap();

        assert!(deletions.at(&ended).is_none());
        assert!(deletions.at(&replaced).is_some());
    }
}

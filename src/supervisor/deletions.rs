//! The running deletions of nodes whose handles were dropped.

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::task::{AbortHandle, JoinHandle};

use crate::types::path::Path;

/// Resolves when a deletion has ended.
pub(super) type Ended = Shared<BoxFuture<'static, ()>>;

/// The newest deletion at each path. A node that is registered again at the same path is created
/// after that deletion has ended.
#[derive(Default)]
pub(super) struct Deletions(BTreeMap<Path, Deletion>);

struct Deletion {
    /// Shows that the task has ended even if nothing has polled `ended`.
    task: AbortHandle,
    ended: Ended,
}

impl Deletions {
    /// Returns the end of the newest deletion at this path, if it may still run.
    pub(super) fn at(&self, path: &Path) -> Option<Ended> {
        self.0.get(path).map(|deletion| deletion.ended.clone())
    }

    /// Adds a deletion, and forgets those that have ended.
    pub(super) fn insert(&mut self, path: Path, task: JoinHandle<()>) {
        self.0.retain(|_, deletion| !deletion.task.is_finished());

        let deletion =
            Deletion { task: task.abort_handle(), ended: task.map(|_| ()).boxed().shared() };
        self.0.insert(path, deletion);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ended_deletion_is_forgotten_although_nothing_has_waited_for_it() {
        let [ended, running, newest] = ["/a", "/b", "/c"].map(|path| Path::parse(path).unwrap());
        let mut deletions = Deletions::default();
        deletions.insert(ended.clone(), tokio::spawn(async {}));
        deletions.insert(running.clone(), tokio::spawn(std::future::pending()));
        // The runtime has one thread, and runs its tasks in order.
        tokio::spawn(async {}).await.unwrap();

        deletions.insert(newest, tokio::spawn(async {}));

        assert!(deletions.at(&ended).is_none());
        assert!(deletions.at(&running).is_some());
    }
}

//! The containers that one acquisition of a lock has created, and the warning if its holder stores
//! data in one of them.
//!
//! No request shows whether a node is a container. So only the acquisition that has created a node
//! can warn, and only if the reply to that request has arrived.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use znode::__private::{ClientInternals, ensure_path_reporting};
use znode::{Client, Created, Error, OpResult, Parents, SessionId, Zxid};

/// The containers that one acquisition has created. An acquisition has this value only if it has
/// found a parent missing. It has no client, so a reply that keeps it keeps no session open.
#[derive(Debug)]
pub(crate) struct NewContainers {
    session_id: SessionId,
    has_warned: Arc<HasWarned>,
    /// The path of the node whose children are the lock's nodes.
    lock: String,
    /// The `czxid` and the path of each container. The reply to a write has the `czxid` of its
    /// node, whatever the writer's chroot is.
    nodes: Mutex<Vec<(Zxid, String)>>,
}

/// Whether a session has logged the warning. An application may have a lock for each key.
#[derive(Debug, Default)]
struct HasWarned(AtomicBool);

impl NewContainers {
    pub(crate) fn new(client: &Client, lock: &str) -> Arc<Self> {
        Arc::new(Self {
            session_id: client.session_id(),
            has_warned: client.session_local(),
            lock: lock.to_owned(),
            nodes: Mutex::default(),
        })
    }

    /// Calls [`Client::ensure_path`], and records the containers that it creates.
    pub(crate) async fn ensure_path(
        &self,
        client: &Client,
        path: &str,
        parents: Parents,
    ) -> Result<(), Error> {
        ensure_path_reporting(client, path, parents, &|container| self.record(container)).await
    }

    pub(crate) fn record(&self, container: &Created) {
        self.nodes().push((container.stat.czxid, container.path.clone()));
    }

    /// Forgets the containers above the lock's own one.
    pub(super) fn forget_ancestors(&self) {
        self.nodes().retain(|(_, path)| *path == self.lock);
    }

    /// Logs the warning if the transaction with these results has stored data in a container.
    pub(crate) fn warn_of_data(&self, results: &[OpResult]) {
        let Some(path) = results.iter().find_map(|result| self.written_by(result)) else { return };

        if !self.has_warned.0.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                session_id = %self.session_id,
                path,
                lock = self.lock,
                "data was stored in a container that a lock has created; the servers delete this \
                 node with its data once it has no children; keep locks and data in separate trees"
            );
        }
    }

    /// Returns the path of the container in which an operation has stored data, if it has.
    fn written_by(&self, result: &OpResult) -> Option<String> {
        let OpResult::DataSet(stat) = result else { return None };
        if stat.data_length == 0 {
            return None;
        }

        self.nodes().iter().find(|(czxid, _)| *czxid == stat.czxid).map(|(_, path)| path.clone())
    }

    fn nodes(&self) -> MutexGuard<'_, Vec<(Zxid, String)>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

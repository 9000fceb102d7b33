//! What keeps a session open: the handle that its clients and watchers share.

use std::sync::Arc;

use super::Client;
use crate::io::rt::own_thread::Owner;
use crate::io::rt::runtime::Runtime;
use crate::io::shared::Shared;

/// State shared by the clients and watchers of a session. The session is closed when its last
/// handle is dropped. A session has only one handle, unless it runs on its own thread.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    /// The runtime of the session's task.
    pub(super) runtime: Runtime,
    /// `None` if this handle does not keep the session open.
    closer: Option<Arc<Closer>>,
    /// The last field, because its drop waits for the end of the session.
    owner: Option<Arc<Owner>>,
}

/// Closes a session when it is dropped.
#[derive(Debug)]
struct Closer(Arc<Shared>);

impl Handle {
    pub(super) fn new(shared: Arc<Shared>, runtime: Runtime, owner: Option<Arc<Owner>>) -> Self {
        let closer = Arc::new(Closer(Arc::clone(&shared)));
        Self { shared, runtime, closer: Some(closer), owner }
    }

    pub(crate) fn close(&self) {
        self.shared.submissions.close();
    }
}

impl Drop for Closer {
    fn drop(&mut self) {
        self.0.submissions.close();
    }
}

impl Client {
    /// Returns a clone that does not keep the session open.
    pub(crate) fn weak(&self) -> Self {
        let handle = Handle {
            shared: Arc::clone(&self.handle.shared),
            runtime: self.handle.runtime.clone(),
            closer: None,
            owner: None,
        };
        Self { handle: Arc::new(handle), ..self.clone() }
    }

    /// Returns the owner that the application's handles share, if this is one of them and the
    /// client has its own thread.
    pub(crate) fn owner(&self) -> Option<Arc<Owner>> {
        self.handle.owner.clone()
    }

    /// Returns a clone that has another owner, or none.
    pub(crate) fn with_owner(&self, new_owner: Option<&Arc<Owner>>) -> Self {
        let Handle { shared, runtime, closer, owner } = &*self.handle;
        if owner.is_none() && new_owner.is_none() {
            return self.clone();
        }

        let handle = Handle {
            shared: Arc::clone(shared),
            runtime: runtime.clone(),
            closer: closer.clone(),
            owner: new_owner.cloned(),
        };
        Self { handle: Arc::new(handle), ..self.clone() }
    }
}

//! The paths at which handles of a session want to have a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::types::mutex::Mutex;

/// Keeps the sweeper from deleting the node at a path, until this value is dropped. A handle needs
/// it if an earlier request, or another handle, can have given up a node with the same name.
#[derive(Debug)]
pub struct Ownership {
    owners: Arc<Owners>,
    /// The path on the server.
    path: String,
}

/// The number of owners of each path.
#[derive(Debug, Default)]
struct Owners(Mutex<BTreeMap<String, usize>>);

impl Ownership {
    /// Takes the path. Call this before the node is created.
    pub fn new(client: &Client, path: &str) -> Self {
        let owners = client.session_local::<Owners>();
        let path = client.chroot.full(path);
        *owners.0.lock().entry(path.to_string()).or_default() += 1;
        Self { owners, path: path.into_owned() }
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        let mut owners = self.owners.0.lock();
        if let Some(count) = owners.get_mut(&self.path)
            && *count > 1
        {
            *count -= 1;
        } else {
            owners.remove(&self.path);
        }
    }
}

/// Returns whether a handle of the session has the [`Ownership`] of `path`.
pub(super) fn is_owned(client: &Client, path: &str) -> bool {
    client.session_local::<Owners>().0.lock().contains_key(&*client.chroot.full(path))
}

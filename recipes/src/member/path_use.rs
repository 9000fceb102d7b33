//! Coordinates the handles that maintain the same path in one session.
//!
//! They share one node. It has the data of the newest handle, and only the last handle deletes it.
//! A later handle waits for that deletion, which could otherwise hit its node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use znode::__private::ClientInternals;
use znode::{Acl, Client};

use super::node_status::NodeStatus;
use super::upkeep::Lifetime;
use crate::error::RecipeError;
use crate::support::observed::Observed;

/// The number of the next handle. Handles keep their order in all sessions of a supervisor.
static NEXT_HANDLE: AtomicU64 = AtomicU64::new(0);

/// A handle of the application, as the other handles at its path see it.
#[derive(Debug, Clone)]
pub(super) struct Handle {
    number: u64,
    /// Shows a drop at once. The handle's task ends only a moment later.
    alive: Weak<()>,
    pub(super) status: Arc<NodeStatus>,
}

/// The use of a path by one handle in one session. It lasts until [`leave`](Self::leave).
#[derive(Debug)]
pub(super) struct PathUse {
    path: SharedPath,
    handle: u64,
}

/// The deletion of a node by its last handle. Later handles wait until this value is dropped.
#[derive(Debug)]
pub(super) struct Deletion {
    path: SharedPath,
    /// Whether another handle has left an ephemeral node, which the last one may not know.
    pub(super) has_inherited_node: bool,
}

#[derive(Clone)]
struct SharedPath {
    table: Arc<Table>,
    key: Key,
}

/// The path on the server, and whether the node is ephemeral. Handles that differ in that cannot
/// share a node.
type Key = (Arc<str>, bool);

/// The paths of a session that have a handle or a deletion.
#[derive(Default)]
struct Table(Observed<BTreeMap<Key, Users>>);

#[derive(Default)]
struct Users {
    /// The handles by their numbers.
    handles: BTreeMap<u64, User>,
    deletions: usize,
    has_inherited_node: bool,
    /// The handle that has written last, if it was not the newest one.
    older_writer: Option<u64>,
}

struct User {
    handle: Handle,
    /// The ACL with which the handle creates an ephemeral node. A persistent node keeps any ACL.
    acl: Option<Vec<Acl>>,
}

impl Handle {
    /// Creates the newest handle. It counts as dropped once `alive` is.
    pub(super) fn new(alive: &Arc<()>, status: &Arc<NodeStatus>) -> Self {
        Self {
            number: NEXT_HANDLE.fetch_add(1, Ordering::Relaxed),
            alive: Arc::downgrade(alive),
            status: Arc::clone(status),
        }
    }

    fn is_alive(&self) -> bool {
        self.alive.strong_count() > 0
    }
}

impl PathUse {
    /// # Errors
    /// `InvalidArgument` if another handle maintains this ephemeral node with another default ACL.
    pub(super) fn begin(
        client: &Client,
        path: &str,
        lifetime: Lifetime,
        handle: &Handle,
    ) -> Result<Self, RecipeError> {
        let on_server = format!("{}{path}", client.chroot().as_str().trim_end_matches('/'));
        let is_ephemeral = lifetime == Lifetime::Ephemeral;
        let key = (on_server.into(), is_ephemeral);
        let shared = SharedPath { table: client.session_local(), key };

        let acl = is_ephemeral.then(|| client.acl_of_new_nodes().to_vec());
        shared.change(|users| {
            if users.handles.values().any(|user| user.handle.is_alive() && user.acl != acl) {
                let what = "another handle maintains this ephemeral node with another default ACL; \
                            use the same ACL, or drop that handle first";
                return Err(RecipeError::invalid_argument(path, what));
            }
            users.handles.insert(handle.number, User { handle: handle.clone(), acl });
            Ok(())
        })?;
        Ok(Self { path: shared, handle: handle.number })
    }

    /// Waits until handles that were dropped or removed can send no further request.
    pub(super) async fn until_settled(&self) {
        let is_settled = |paths: &mut BTreeMap<Key, Users>| {
            paths.get(&self.path.key).is_none_or(Users::is_settled).then_some(())
        };
        self.path.table.0.until(is_settled).await;
    }

    /// Calls `queue_write`, unless the data of a newer handle has priority. It has none over data
    /// that the application has just set.
    pub(super) fn write<T>(&self, is_set: bool, queue_write: impl FnOnce() -> T) -> Option<T> {
        // The write is queued under the lock, so it precedes the reads of any later handle.
        let mut paths = self.path.table.0.lock();
        let users = paths.get_mut(&self.path.key)?;
        let is_newest = users.newest().is_some_and(|newest| newest.number == self.handle);
        if !is_newest && !is_set {
            return None;
        }

        users.older_writer = (!is_newest).then_some(self.handle);
        Some(queue_write())
    }

    /// Ends the use. If other handles remain, they keep the node, and in an ephemeral node the
    /// newest one replaces this handle's data. Otherwise returns the right to delete the node.
    pub(super) fn leave(&self, may_own_node: bool) -> Option<Deletion> {
        let (_, is_ephemeral) = self.path.key;
        let has_inherited_node = self.path.change(|users| {
            let User { acl, .. } = users.handles.remove(&self.handle)?;
            // A handle with another ACL has begun after this one's drop, and needs a new node.
            if users.handles.values().all(|user| user.acl != acl) {
                users.deletions += 1;
                return Some(std::mem::take(&mut users.has_inherited_node));
            }

            users.has_inherited_node |= may_own_node;
            if is_ephemeral
                && let Some(newest) = users.newest()
                && (newest.number < self.handle || users.older_writer == Some(self.handle))
            {
                newest.status.request_again();
            }
            None
        })?;
        Some(Deletion { path: self.path.clone(), has_inherited_node })
    }

    /// Ends the use in a session that is over. The handle continues in the next one, so its data
    /// stays.
    pub(super) fn move_on(&self) {
        self.path.change(|users| users.handles.remove(&self.handle));
    }
}

impl Drop for Deletion {
    fn drop(&mut self) {
        self.path.change(|users| users.deletions -= 1);
    }
}

impl SharedPath {
    fn change<R>(&self, change: impl FnOnce(&mut Users) -> R) -> R {
        self.table.0.change(|paths| {
            let users = paths.entry(self.key.clone()).or_default();
            let result = change(users);
            if users.handles.is_empty() && users.deletions == 0 {
                paths.remove(&self.key);
            }
            result
        })
    }
}

impl fmt::Debug for SharedPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.0.fmt(f)
    }
}

impl Users {
    fn newest(&self) -> Option<&Handle> {
        self.handles.values().map(|user| &user.handle).rfind(|handle| handle.is_alive())
    }

    fn is_settled(&self) -> bool {
        self.deletions == 0 && self.handles.values().all(|user| user.handle.is_alive())
    }
}

//! `Member`: the node of a member of a double barrier, and the cleanup after the member has gone.
//!
//! All clients would count a member's old node beside its new one. So a new member waits for the
//! cleanups that its session has begun at this barrier. The last member to go also deletes `ready`.

use std::collections::BTreeSet;
use std::sync::Arc;

use znode::__private::ClientInternals;
use znode::{Client, ErrorKind, Parents, Zxid};

use super::entrance::{Entrance, members};
use crate::error::RecipeError;
use crate::node::owned_node::OwnedNode;
use crate::support::observed::Observed;
use crate::support::per_session::SessionState;

/// A member that waits at a double barrier, or is inside. When it is dropped, its nodes are deleted
/// in the background.
pub(super) struct Member {
    barrier: Arc<Entrance>,
    node: OwnedNode,
    remains: Remains,
    /// Whether a write of this member may have let the others enter.
    pub(super) may_have_opened: bool,
}

/// What a member has to delete when it is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Remains {
    Nothing,
    /// The `ready` node, if no other member is left.
    Ready,
    /// Its own node, and then `ready` likewise.
    NodeAndReady,
}

/// The running cleanups of a session, at all barriers.
#[derive(Default)]
struct Cleanups(Observed<BTreeSet<CleanupId>>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct CleanupId {
    /// The barrier's path on the servers, which is the same for each chroot.
    barrier: String,
    member: String,
}

/// A cleanup that new members wait for, until this value is dropped.
struct Cleanup {
    cleanups: Arc<Cleanups>,
    id: CleanupId,
}

impl Member {
    /// Creates a member whose node does not exist yet.
    pub(super) fn new(barrier: &Arc<Entrance>) -> Self {
        Self {
            barrier: Arc::clone(barrier),
            node: new_node(barrier),
            remains: Remains::Nothing,
            may_have_opened: false,
        }
    }

    pub(super) fn path(&self) -> &str {
        self.node.path()
    }

    pub(super) fn name(&self) -> &str {
        znode::path::name(self.path())
    }

    pub(super) fn czxid(&self) -> Zxid {
        self.node.czxid()
    }

    /// Creates the member's node, after the session's earlier members are gone. Returns `false` if
    /// another client has a node with this name.
    pub(super) async fn create_node(&mut self) -> Result<bool, RecipeError> {
        let cleanups = self.barrier.client.session_local::<Cleanups>();
        cleanups.until_ended(&self.barrier).await;

        // From here on, a dropped call may have created the node.
        self.remains = Remains::NodeAndReady;
        let created = self.node.enter(b"", Parents::Container).await;
        if self.node.is_absent() {
            self.remains = Remains::Nothing;
        }
        created.map_err(|error| self.barrier.failed(error))
    }

    /// Gives the member a new name, because another client has deleted its node.
    pub(super) fn rename(&mut self) {
        self.node = new_node(&self.barrier);
    }

    /// Deletes the member's node, unless it has none.
    pub(super) async fn delete_node(&mut self) -> Result<(), RecipeError> {
        self.node.leave().await.map_err(|error| self.barrier.failed(error))?;
        if self.remains == Remains::NodeAndReady {
            self.remains = Remains::Ready;
        }
        Ok(())
    }

    /// Records that another request has deleted the member's node.
    pub(super) fn record_deletion(&mut self) {
        self.node.forget();
        self.remains = Remains::Ready;
    }

    /// Records that neither the member's node nor `ready` has existed at some moment since the
    /// member has entered. A later `ready` is left to the members of its own round.
    pub(super) fn record_end_of_round(&mut self) {
        self.node.forget();
        self.remains = Remains::Nothing;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if self.remains == Remains::Nothing || self.barrier.client.state().is_terminal() {
            return;
        }

        let client = self.barrier.client.for_background();
        let barrier = self.barrier.in_session(&client);
        let cleanup = Cleanup::begin(&barrier, self.name());
        // The `ready` node would outlast the session.
        let undoing = client.begin_undo();

        // The node's own deletion may have begun in a dropped call. A second one shows its end.
        self.node.abandon();
        let has_node = self.remains == Remains::NodeAndReady;
        let deletion = has_node.then(|| client.delete_guaranteed(self.path()));

        client.runtime().spawn_cleanup(async move {
            let _held = (cleanup, undoing);
            // The node's own deletion logs a refusal.
            if let Some(deletion) = deletion
                && deletion.await.is_err_and(|error| error.kind() != ErrorKind::NoNode)
            {
                return;
            }

            if let Err(error) = delete_unused_ready(&barrier).await
                && !error.is_session_over()
            {
                tracing::warn!(
                    session_id = %barrier.client.session_id(),
                    path = &*barrier.path,
                    %error,
                    "cannot clean up after the last member of a double barrier"
                );
            }
        });
    }
}

impl Cleanups {
    /// Waits for the cleanups that run at this barrier now. Later ones do not prolong the wait.
    async fn until_ended(&self, barrier: &Entrance) {
        let first = CleanupId::new(barrier, "");
        let is_here = |id: &&CleanupId| id.barrier == first.barrier;
        let running: Vec<_> = self.0.lock().range(&first..).take_while(is_here).cloned().collect();

        for id in running {
            self.0.until(|ids| (!ids.contains(&id)).then_some(())).await;
        }
    }
}

impl CleanupId {
    fn new(barrier: &Entrance, member: &str) -> Self {
        Self { barrier: path_on_servers(&barrier.client, &barrier.path), member: member.to_owned() }
    }
}

impl Cleanup {
    fn begin(barrier: &Entrance, member: &str) -> Self {
        let cleanups = barrier.client.session_local::<Cleanups>();
        let id = CleanupId::new(barrier, member);
        cleanups.0.lock().insert(id.clone());
        Self { cleanups, id }
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        self.cleanups.0.change(|ids| ids.remove(&self.id));
    }
}

fn new_node(barrier: &Entrance) -> OwnedNode {
    OwnedNode::new(&barrier.client, znode::path::join(&barrier.path, &barrier.client.guid()))
}

fn path_on_servers(client: &Client, path: &str) -> String {
    let chroot = client.chroot().as_str();
    format!("{}{}", chroot.trim_end_matches('/'), path.trim_end_matches('/'))
}

/// Deletes the `ready` node if the barrier has no member.
async fn delete_unused_ready(barrier: &Entrance) -> Result<(), RecipeError> {
    // This read comes first, so that the list has each member that this write has let in.
    let Some(ready) = barrier.ready_stat().await? else { return Ok(()) };
    let children = barrier.children().await?;
    if members(&children).is_empty() {
        barrier.delete_ready(&ready).await?;
    }
    Ok(())
}

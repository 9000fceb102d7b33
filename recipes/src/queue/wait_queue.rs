//! The line in which clients wait for an item if many of them wait.
//!
//! # Why a line
//! The items of a queue are the children of one node. A client can only watch the whole list, so
//! each item that is put wakes all clients that wait, and each of them lists the items and tries to
//! take it. With `n` clients this costs `n` times a few requests for each item. Curator's and
//! kazoo's consumers work like that, and a layout that avoids it would exclude them.
//!
//! So clients of this crate agree on who watches the list. They create ephemeral sequential nodes,
//! as for a lock. Each of them watches the node before its own, and only the first one watches the
//! items. The first client leaves the line when it has taken an item, which wakes the next client.
//! So an item wakes one client, in every order of items, and each client needs the same number of
//! requests however many there are.
//!
//! The line is an arrangement and not a lock:
//! - A client that is alone does not need it, so it costs nothing there. A client joins the line
//!   after it was woken for an item that another client then took, or if that happened during its
//!   previous wait. It also joins if it has met another consumer in the last two seconds.
//! - A client that does not know the line, such as Curator's, takes items as before.
//! - The first client can be stopped or busy with something else while its session continues. So a
//!   client with `n` others before it also looks at the queue every `n` seconds. All clients
//!   together do so about `log(n)` times a second.
//! - If the line cannot be used, for example for lack of permission, the client waits without it.
//!
//! Tasks of one client that use clones of one handle need no line: one of them searches for items,
//! and the others wait for it. But a future can be stopped, too, for example while a `select!`
//! executes another branch. So if `n` tasks wait, each of them also looks at the queue itself,
//! about every `n` seconds. A task that has lost an item keeps its place in line, and searches
//! without waiting for the other tasks: one of them may be in line behind it.

use std::time::Duration;

use tokio::time::Instant;
use znode::{ChildNames, Error, ErrorKind, EventType, OneshotWatcher, Path};

use super::paths::QueuePaths;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{Naming, QueuePosition};
use crate::node::{Mode, NameOptions};
use crate::support::runtime::Runtime;

/// How long the second client in line leaves the queue's items to the first one. If the first one
/// has not taken an item after this time, the second one looks at the queue, too. The clients
/// behind it wait longer.
const PATIENCE: Duration = Duration::from_secs(1);

/// Returns how long a client leaves the items to those before it in line, given their number.
fn turn_delay(before: usize) -> Duration {
    PATIENCE.saturating_mul(u32::try_from(before).unwrap_or(u32::MAX))
}

/// Returns how long a task leaves the search for items to another task of the same client, given
/// the number of tasks that wait. If the task stops waiting at `deadline`, this is at most half of
/// the time until then, so that it can still look for an item itself.
pub(super) fn task_turn_delay(
    waiting: usize,
    deadline: Option<Instant>,
    runtime: &Runtime,
) -> Duration {
    let patience = turn_delay(waiting);
    match deadline {
        Some(deadline) => patience.min(deadline.saturating_duration_since(runtime.now()) / 2),
        None => patience,
    }
}

/// A client's place in the line of clients that wait for an item. Dropping this value leaves the
/// line.
#[derive(Debug)]
pub(super) struct Turn {
    node: QueueNode,
    /// The client before this one. When it has left, this client can be the first in line. `None`
    /// if this client is the first.
    ahead: Option<Predecessor>,
    /// Whether other clients were in line when this one joined it.
    pub(super) had_others: bool,
}

#[derive(Debug)]
struct Predecessor {
    watcher: OneshotWatcher,
    /// The number of clients in line before this one.
    position: usize,
    /// Whether this client will certainly be the first in line once the watched node is deleted.
    is_next: bool,
}

impl Turn {
    /// Joins the line of clients that wait for an item. If that is not possible, for example
    /// because a permission is missing, returns `None`.
    ///
    /// # Errors
    /// Returns the client's error if the session has ended.
    ///
    /// # Cancel safety
    /// If the future is dropped, a node that was already created is deleted in the background.
    pub(super) async fn join(paths: &QueuePaths) -> Result<Option<Self>, Error> {
        let Ok(parent) = Path::parse(&paths.line()) else { return Ok(None) };
        // Hundreds of clients can join a new line at once. Each of them would need four or more
        // requests instead of this one if it learned from a refusal that the parent is missing.
        let client = paths.client.without_compression();
        let create = |mode| client.create(parent.as_str(), "", mode);
        // If the parent is still missing, `new` creates it, or returns the reason.
        drop(client.with_container_mode(create).await);
        match Self::new(paths, &parent).await {
            Ok(turn) => Ok(Some(turn)),
            Err(error) if error.is_session_over() => Err(error),
            Err(error) => {
                tracing::debug!(
                    target: "znode_recipes::queue::line",
                    session_id = %paths.client.session_id(),
                    path = &*paths.path,
                    %error,
                    "cannot join the line of waiting clients; waiting for an item outside \
                     of the line"
                );
                Ok(None)
            }
        }
    }

    async fn new(paths: &QueuePaths, parent: &Path) -> Result<Self, Error> {
        let client = paths.client.without_compression();
        let options = NameOptions::default();
        let mut node = QueueNode::new(&client, parent, Naming::LOCK, Mode::Exclusive, &options);
        let others = node.enter(b"").await?;
        let ahead = find_ahead(paths, &node, others).await?;
        let had_others = ahead.is_some();
        Ok(Self { node, ahead, had_others })
    }

    /// Returns whether this client is the first in line. Then it has to watch the items.
    pub(super) fn is_first(&self) -> bool {
        self.ahead.is_none()
    }

    /// Waits until this client should look at the queue: it is the first in line, the client before
    /// it has left, or much time has passed.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn wait(&mut self, paths: &QueuePaths) -> Result<(), Error> {
        let Some(Predecessor { watcher, position, is_next }) = &mut self.ahead else {
            return Ok(());
        };
        let event = tokio::select! {
            biased;
            event = watcher => event?,
            () = paths.client.runtime().sleep(turn_delay(*position)) => return Ok(()),
        };
        // If this client is still not the first, the one that has left may have taken an item
        // because the first one did nothing for too long. There may be more items.
        self.ahead = if *is_next && event.kind == EventType::NodeDeleted {
            None
        } else {
            find_ahead(paths, &self.node, self.node.siblings().await?).await?
        };
        Ok(())
    }
}

/// Finds the client before this one in line, and watches its node. Returns `None` if this client is
/// the first.
async fn find_ahead(
    paths: &QueuePaths,
    node: &QueueNode,
    mut others: ChildNames,
) -> Result<Option<Predecessor>, Error> {
    loop {
        // If its own node is missing, or the order of the nodes is not known, the client does not
        // wait for others.
        let position =
            Naming::LOCK.position_of(others.iter(), node.name(), &NameOptions::default(), |_| {});
        let Ok(QueuePosition::Predecessors(behind)) = position else {
            return Ok(None);
        };
        let (client, path) = (&paths.client, node.sibling(behind.of));
        match client.retry_idempotent(|| client.get_data_watched(&path)).await {
            Ok((_, _, watcher)) => {
                let (position, is_next) = (behind.position, behind.position == 1);
                return Ok(Some(Predecessor { watcher, position, is_next }));
            }
            Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
            Err(_) if behind.position == 1 => return Ok(None),
            Err(_) => {}
        }
        others = node.siblings().await?;
    }
}

//! The wait queue of idle workers, which prevents a thundering herd.
//!
//! # Why a wait queue
//! The items of a queue are the children of one node. A client can only watch the whole list, so
//! each item that is put wakes all clients that wait, and each of them lists the items and tries to
//! take it. With `n` clients this costs `n` times a few requests for each item. Curator's and
//! kazoo's consumers work like that, and a layout that avoids it would exclude them.
//!
//! So clients of this crate agree on which of them watches the list. They create ephemeral
//! sequential nodes, as for a lock. Each of them watches its predecessor's node, and only the head
//! of the wait queue watches the items. The head leaves when it has taken an item, which wakes the
//! next client. So an item wakes one client, in every order of items, and each client needs the
//! same number of requests however many there are.
//!
//! The wait queue is advisory, and not a lock:
//! - A client that is alone does not need it, so it costs nothing there. A client joins after it
//!   was woken for an item that another client then took, or if that happened during its previous
//!   wait. It also joins if it has met another consumer in the last two seconds.
//! - A client that does not know the wait queue, such as Curator's, takes items as before.
//! - The head can be paused or busy with something else while its session continues. So a client
//!   with `n` predecessors also looks for an item every `n` seconds. All clients together do so
//!   about `log(n)` times a second.
//! - If the wait queue cannot be used, for example for lack of permission, the client waits without
//!   it.
//!
//! Tasks that use clones of one handle need no wait queue: one of them searches for items, and the
//! others wait for it. But a future can stall, too, for example while a `select!` executes another
//! branch. So if `n` tasks wait, each of them also looks for an item itself, about every `n`
//! seconds. A task that has missed an item keeps its entry in the wait queue, and searches without
//! waiting for the other tasks: one of them may be queued behind it.

use std::time::Duration;

use znode::__private::{ChildNames, ClientInternals, with_container_mode};
use znode::{Error, ErrorKind, EventType, OneshotWatcher, Path};

use crate::node::queue_node::QueueNode;
use crate::node::sequence::{Naming, QueuePosition};
use crate::node::{Mode, NameOptions};
use crate::queue::format::paths::QueuePaths;

/// How long a client leaves the items to each of its predecessors. If the head has not taken an
/// item after this time, the second client looks for one, too. The clients behind it wait longer.
const TIMEOUT_PER_PREDECESSOR: Duration = Duration::from_secs(1);

/// A client's entry in the wait queue. Dropping it deletes its node, and so leaves the wait queue.
#[derive(Debug)]
pub(super) struct WaitQueueEntry {
    node: QueueNode,
    /// The client directly before this one. `None` if this client is the head.
    predecessor: Option<Predecessor>,
    /// Whether other clients were in the wait queue when this one joined it.
    pub(super) had_predecessors: bool,
}

#[derive(Debug)]
struct Predecessor {
    watcher: OneshotWatcher,
    /// The number of clients before the waiting one, including this predecessor.
    clients_ahead: usize,
}

impl WaitQueueEntry {
    /// Joins the wait queue: creates its parent and this client's node, lists the nodes, and
    /// watches the predecessor. Returns `None` if that is not possible, for example because a
    /// permission is missing.
    ///
    /// # Errors
    /// Returns the client's error if the session has ended.
    ///
    /// # Cancel safety
    /// If the future is dropped, a node that was already created is deleted in the background.
    pub(crate) async fn join(paths: &QueuePaths) -> Result<Option<Self>, Error> {
        let Ok(parent) = Path::parse(&paths.wait_queue()) else { return Ok(None) };

        // Hundreds of clients can join a new wait queue at once. Each of them would need four or
        // more requests instead of this one if it learned from a refusal that the parent is
        // missing. The result is ignored: if the parent is still missing, `QueueNode::enter`
        // creates it, or returns the reason.
        let client = paths.client.without_compression();
        let _ = with_container_mode(&client, |mode| client.create(parent.as_str(), "", mode)).await;

        match Self::create(paths, &parent).await {
            Ok(entry) => Ok(Some(entry)),
            Err(error) if error.is_session_over() => Err(error),
            // The wait queue only saves requests, so the call can continue without it.
            Err(error) => {
                tracing::debug!(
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

    async fn create(paths: &QueuePaths, parent: &Path) -> Result<Self, Error> {
        let client = paths.client.without_compression();
        let options = NameOptions::default();
        let mut node = QueueNode::new(&client, parent, Naming::LOCK, Mode::Exclusive, &options);
        let siblings = node.enter(b"").await?;

        let predecessor = watch_predecessor(paths, &node, siblings).await?;
        let had_predecessors = predecessor.is_some();
        Ok(Self { node, predecessor, had_predecessors })
    }

    /// Returns whether this client is the head of the wait queue. Then it has to watch the items.
    pub(super) fn is_head(&self) -> bool {
        self.predecessor.is_none()
    }

    /// Waits until this client should look for an item: it is the head, its predecessor has left,
    /// or its [timeout](timeout_behind) has passed.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses a request or the session ends.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(crate) async fn wait(&mut self, paths: &QueuePaths) -> Result<(), Error> {
        let Some(Predecessor { watcher, clients_ahead }) = &mut self.predecessor else {
            return Ok(());
        };

        let event = tokio::select! {
            biased;
            event = watcher => event?,
            () = paths.client.runtime().sleep(timeout_behind(*clients_ahead)) => return Ok(()),
        };

        // The only client ahead has left, so this one is the head, and needs no list to know it.
        if *clients_ahead == 1 && event.kind == EventType::NodeDeleted {
            self.predecessor = None;
            return Ok(());
        }

        // The caller looks for an item even if this client is still not the head. The predecessor
        // may have taken an item because the head did nothing for too long, and there may be more.
        let siblings = self.node.siblings().await?;
        self.predecessor = watch_predecessor(paths, &self.node, siblings).await?;
        Ok(())
    }
}

/// Returns how long a client leaves the items to this number of predecessors, or a task the search
/// to this number of tasks of the same handle.
pub(crate) fn timeout_behind(predecessors: usize) -> Duration {
    TIMEOUT_PER_PREDECESSOR.saturating_mul(u32::try_from(predecessors).unwrap_or(u32::MAX))
}

/// Finds the predecessor of `node` among its `siblings`, and watches it with a `getData`. Returns
/// `None` if this client is the head.
async fn watch_predecessor(
    paths: &QueuePaths,
    node: &QueueNode,
    mut siblings: ChildNames,
) -> Result<Option<Predecessor>, Error> {
    let client = &paths.client;
    loop {
        // If its own node is missing, or the order of the nodes is not known, the client does not
        // wait for others.
        let position =
            Naming::LOCK.position_of(siblings.iter(), node.name(), &NameOptions::default(), |_| {});
        let Ok(QueuePosition::Predecessors(predecessors)) = position else {
            return Ok(None);
        };
        let clients_ahead = predecessors.position;

        let path = node.sibling(predecessors.nearest);
        match client.retry_idempotent(|| client.get_data_watched(&path)).await {
            Ok((_, _, watcher)) => return Ok(Some(Predecessor { watcher, clients_ahead })),
            Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
            // The only client ahead has left since the list was read.
            Err(_) if clients_ahead == 1 => return Ok(None),
            // The predecessor has left, but others may still be ahead.
            Err(_) => {}
        }

        siblings = node.siblings().await?;
    }
}

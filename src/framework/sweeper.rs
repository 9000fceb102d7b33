//! The sweeper: a session's task that deletes orphan nodes, which the application has given up.
//! These are the nodes whose deletion a server has refused, and those that a
//! [late write](super::late) creates.
//!
//! The task runs only while there are such nodes, and does not keep the session open.

mod orphan;
mod owners;
mod unswept;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};

pub use self::orphan::{CleanupOp, OrphanNode};
pub use self::owners::Ownership;
pub(crate) use self::unswept::Unswept;
use super::failed_deletions::{is_worth_logging, log_failed_deletion};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::{Error, ErrorKind};
use crate::types::backoff::Backoff;
use crate::types::mutex::Mutex;

/// The delay before each round. A node without an owner blocks other clients for this long.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// The number of parents, and of nodes below each of them, for which requests are in flight at
/// once.
const CONCURRENCY_MAX: usize = 16;

/// The nodes that the task has not taken yet. `None` while no task runs.
#[derive(Default)]
struct Inbox(Mutex<Option<Vec<OrphanNode>>>);

struct Sweeper {
    client: Client,
    inbox: Arc<Inbox>,
    /// The nodes by the path of their parent on the server.
    parents: BTreeMap<String, VecDeque<OrphanNode>>,
    is_finished: bool,
}

impl OrphanNode {
    /// Hands the node to the task of its session.
    pub fn sweep(self) {
        let client = self.client.clone();
        if client.state().is_terminal() {
            return;
        }

        let inbox = client.session_local::<Inbox>();
        let mut new_nodes = inbox.0.lock();
        let has_task = new_nodes.is_some();
        new_nodes.get_or_insert_default().push(self);
        drop(new_nodes);

        if !has_task {
            let runtime = client.runtime().clone();
            let sweeper = Sweeper { client, inbox, parents: BTreeMap::new(), is_finished: false };
            runtime.spawn(sweeper.run());
        }
    }
}

impl Sweeper {
    async fn run(mut self) {
        // The stream of states ends with the session.
        let end_of_session = self.client.states().count();
        tokio::select! {
            biased;
            _ = end_of_session => {}
            () = self.run_rounds() => {}
        }
    }

    async fn run_rounds(&mut self) {
        let mut rounds: u32 = 0;
        while self.take_inbox() {
            self.client.runtime().sleep(BACKOFF.jittered(rounds, self.client.random())).await;
            rounds = rounds.saturating_add(1);
            // Include the nodes that have arrived during the delay.
            self.take_inbox();

            if self.parents.values().flatten().any(OrphanNode::is_due) {
                // A server that lags behind would not show a node that was created.
                let client = &self.client;
                let is_synced = client.retry_idempotent_write(|| client.sync("/")).await.is_ok();
                if is_synced {
                    let parents = stream::iter(self.parents.values_mut());
                    parents.for_each_concurrent(CONCURRENCY_MAX, sweep_siblings).await;
                }
            }

            self.parents.retain(|_, siblings| !siblings.is_empty());
        }
    }

    /// Takes the new nodes. Returns `false`, and leaves later nodes to a new task, if there is
    /// nothing to do.
    fn take_inbox(&mut self) -> bool {
        let mut inbox = self.inbox.0.lock();
        if let Some(new_nodes) = inbox.as_mut() {
            for node in mem::take(new_nodes) {
                self.parents.entry(node.parent_on_server()).or_default().push_back(node);
            }
        }

        // Decided under the lock, so that no node is handed to a task that is about to end.
        self.is_finished = self.parents.is_empty();
        if self.is_finished {
            *inbox = None;
        }
        !self.is_finished
    }
}

/// Breaks a reference cycle: the session owns the inbox, and each node in it owns a client of that
/// session.
impl Drop for Sweeper {
    fn drop(&mut self) {
        if !self.is_finished {
            // Bound to a name, so that the nodes are dropped after the lock is released.
            let _nodes = self.inbox.0.lock().take();
        }
    }
}

/// Makes one attempt for the nodes below one parent, and keeps those that need another one.
///
/// The parent's ACL decides about all of them. So the first node is tried alone, and a refusal ends
/// the round.
async fn sweep_siblings(siblings: &mut VecDeque<OrphanNode>) {
    let names = match list_children(siblings).await {
        Ok(names) => names,
        Err(error) => {
            if let Some(node) = siblings.front_mut() {
                log_refusal(node, &error);
            }
            return;
        }
    };

    // Nodes that need another attempt go to the back, behind the `remaining` ones of this round.
    let mut remaining = siblings.len();
    let mut batch_len = 1;
    while remaining > 0 {
        let batch: Vec<_> = siblings.drain(..batch_len.min(remaining)).collect();
        remaining -= batch.len();
        batch_len = CONCURRENCY_MAX;

        let results = join_all(batch.iter().map(|node| node.delete(&names))).await;
        for (mut node, result) in batch.into_iter().zip(results) {
            match result {
                Ok(true) => {}
                Ok(false) => siblings.push_back(node),
                Err(error) => {
                    log_refusal(&mut node, &error);
                    remaining = 0;
                    siblings.push_back(node);
                }
            }
        }
    }
}

/// Logs a refusal once for all nodes below a parent, and never twice for one node.
fn log_refusal(node: &mut OrphanNode, error: &Error) {
    if !node.is_logged && is_worth_logging(error) {
        node.is_logged = true;
        let message = "cannot delete a child that this client has given up; retrying";
        log_failed_deletion(&node.client, node.parent(), error, message);
    }
}

/// Returns the sorted children of the parent, if the name of one of the nodes is not known.
async fn list_children(siblings: &VecDeque<OrphanNode>) -> Result<Vec<String>, Error> {
    let Some(node) = siblings.iter().find(|node| node.is_sequential) else { return Ok(vec![]) };

    let result = node.client.retry_idempotent(|| node.client.get_children(node.parent())).await;
    let mut names = match result {
        Ok(names) => names,
        Err(error) if error.kind() == ErrorKind::NoNode => Vec::new(),
        Err(error) => return Err(error),
    };
    names.sort_unstable();
    Ok(names)
}

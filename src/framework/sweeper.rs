//! The task of a session that deletes the nodes which the program has given up: those whose deletion
//! a server has refused, and those that a [late write](super::late) creates.
//!
//! The task runs only while there are such nodes, and does not keep the session open.

mod orphan;
mod owners;

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};

pub use self::orphan::{CleanupOp, OrphanNode};
pub use self::owners::Ownership;
use crate::client::Client;
use crate::error::{Error, ErrorKind};
use crate::types::backoff::Backoff;

/// The delay before each round. A node without an owner blocks other clients for this long.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));
/// The number of parents, and of nodes below each of them, for which requests are under way at once.
const AT_ONCE: usize = 16;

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
        let mut waiting = inbox.lock();
        let has_task = waiting.is_some();
        waiting.get_or_insert_default().push(self);
        drop(waiting);
        if !has_task {
            let runtime = client.runtime().clone();
            let sweeper = Sweeper { client, inbox, parents: BTreeMap::new(), is_finished: false };
            drop(runtime.spawn(sweeper.run()));
        }
    }
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, Option<Vec<OrphanNode>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Sweeper {
    async fn run(mut self) {
        let end_of_session = self.client.states().count();
        tokio::select! {
            biased;
            _ = end_of_session => {}
            () = self.make_rounds() => {}
        }
    }

    async fn make_rounds(&mut self) {
        let mut rounds: u32 = 0;
        while self.take_inbox() {
            self.client.runtime().sleep(BACKOFF.jittered(rounds, self.client.random())).await;
            rounds = rounds.saturating_add(1);
            self.take_inbox();
            let client = &self.client;
            // A server that lags behind would not show a node that was created.
            if self.parents.values().flatten().any(OrphanNode::is_due)
                && client.retry_idempotent_write(|| client.sync("/")).await.is_ok()
            {
                let parents = stream::iter(self.parents.values_mut());
                parents.for_each_concurrent(AT_ONCE, sweep_siblings).await;
            }
            self.parents.retain(|_, siblings| !siblings.is_empty());
        }
    }

    /// Takes the new nodes. Returns `false`, and leaves later nodes to a new task, if there is
    /// nothing to do.
    fn take_inbox(&mut self) -> bool {
        let mut waiting = self.inbox.lock();
        for node in waiting.as_mut().map(mem::take).unwrap_or_default() {
            self.parents.entry(node.parent_on_server()).or_default().push_back(node);
        }
        self.is_finished = self.parents.is_empty();
        waiting.take_if(|_| self.is_finished);
        !self.is_finished
    }
}

/// The session has the inbox, and each node has a client of the session. So the nodes must not stay.
impl Drop for Sweeper {
    fn drop(&mut self) {
        if !self.is_finished {
            let _nodes = self.inbox.lock().take();
        }
    }
}

/// Makes one attempt for the nodes below one parent, and keeps those that need another one.
///
/// The parent's access control list decides about all of them. So the first node is tried alone,
/// and a refusal ends the round.
async fn sweep_siblings(siblings: &mut VecDeque<OrphanNode>) {
    let Ok(names) = list(siblings).await else { return };
    let (mut left, mut at_once) = (siblings.len(), 1);
    while left > 0 {
        let nodes: Vec<_> = siblings.drain(..at_once.min(left)).collect();
        (left, at_once) = (left - nodes.len(), AT_ONCE);
        let results = join_all(nodes.iter().map(|node| node.delete(&names))).await;
        for (node, result) in nodes.into_iter().zip(results) {
            if result.is_err() {
                left = 0;
            }
            if !result.unwrap_or(false) {
                siblings.push_back(node);
            }
        }
    }
}

/// Returns the sorted children of the parent, if the name of one of the nodes is not known.
async fn list(siblings: &VecDeque<OrphanNode>) -> Result<Vec<String>, Error> {
    let Some(node) = siblings.iter().find(|node| node.is_sequential) else { return Ok(vec![]) };
    let listed = node.client.retry_idempotent(|| node.client.get_children(node.parent())).await;
    let mut names = match listed {
        Err(error) if error.kind() == ErrorKind::NoNode => Vec::new(),
        listed => listed?,
    };
    names.sort_unstable();
    Ok(names)
}

//! Creates one queue node, and waits until it is the first in the queue of its lock.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use znode::{ChildNames, Error, ErrorKind, OneshotWatcher};

use super::acquire::{Attempt, LockQueue};
use super::ignored;
use super::give_up::{Patience, Step, Waiter};
use super::place::Place;
use crate::error::LockError;
use crate::node::owner::belongs_to_session;
use crate::node::queue_node::QueueNode;
use crate::node::sequence::{Predecessors, QueuePosition};
use crate::support::telemetry::LongWait;

impl LockQueue {
    /// Creates `node`, and waits until it does not have to wait for any other node in the queue.
    /// Calls `on_place` with each position at which it waits. If its patience is used up first,
    /// deletes the node.
    ///
    /// Each waiting client watches one node, so that a release wakes one client. After each event,
    /// the queue is listed again. Only a list that contains this client's node grants the lock:
    /// another client may have deleted that node during the wait.
    ///
    /// A watch on this client's own node could not replace the list. If one transaction deletes the
    /// node ahead and then this one, the server sends two events, and the first one looks like a
    /// release. Newer servers also withhold the event of a node that the client may not read.
    ///
    /// # Errors
    /// The error that has ended the wait. The node is deleted in the background.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node is deleted in the background.
    pub(super) async fn turn(
        &self,
        mut node: QueueNode,
        patience: Patience,
        on_place: impl Fn(&Place) + Send,
    ) -> Result<Attempt<QueueNode>, LockError> {
        let failed = |error| self.client_error(error);
        let (runtime, names) = (self.client.runtime(), &self.options.names);
        let (began, mut waiter, mut watch) = (runtime.now(), Waiter::new(patience), None);
        let mut long_wait = LongWait::new(self.kind, began);
        let mut children =
            node.enter(self.options.node_data(&self.client)).await.map_err(failed)?;
        loop {
            let warn = |child: &str| ignored::warn_once(&self.client, &self.path, child);
            let Predecessors { of, position } =
                match self.naming.position_of(children.iter(), node.name(), names, warn) {
                    Ok(QueuePosition::Predecessors(predecessors)) => predecessors,
                    Ok(QueuePosition::Held) => return Ok(Attempt::Granted(node)),
                    Ok(QueuePosition::Gone) => return Ok(Attempt::deleted(&node)),
                    Err(refusal) => return Err(LockError::refused(&self.path, refusal)),
                };
            let (now, first) = (runtime.now() - began, || self.first(&children).unwrap_or(of));
            match waiter.step(now, position, first, || self.client.random()) {
                Step::Leave => return node.remove().await.map(|_| Attempt::GaveUp).map_err(failed),
                // Reads are faster than deletions. The `sync` makes the list wait for those.
                Step::LookAgain => drop(self.client.sync("/")),
                Step::Watch(limit) => {
                    let place = Place { position, ahead: node.sibling(of) };
                    // The list can be long, and so can the wait. The reply to the second list is
                    // short, but keeps the buffer into which both were read.
                    drop(children);
                    drop(node.take_second_list());
                    tracing::debug!(
                        session_id = %self.client.session_id(),
                        path = node.path(),
                        ahead = place.ahead,
                        "waiting for the lock"
                    );
                    on_place(&place);
                    let event = pin!(self.wait_for(&place.ahead, &mut watch, limit));
                    let ahead = || place.ahead.clone();
                    long_wait
                        .during(&self.client, &self.path, ahead, event)
                        .await
                        .map_err(failed)?;
                }
            }
            children = node.siblings().await.map_err(failed)?;
        }
    }

    /// Watches a queue node. Returns `None` if it does not exist. The watch is set by `get_data`,
    /// since `exists` would leave a watch behind in that case.
    pub(super) async fn watch(&self, path: &str) -> Result<Option<OneshotWatcher>, Error> {
        match self.client.retry_idempotent(|| self.client.get_data_watched(path)).await {
            Ok((_, stat, watcher)) => {
                if !belongs_to_session(&stat) {
                    self.log_lasting_node(path);
                }
                Ok(Some(watcher))
            }
            Err(error) if error.kind() == ErrorKind::NoNode => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the name of the first contender.
    fn first<'a>(&self, children: &'a ChildNames) -> Option<&'a str> {
        let contenders = self.naming.contenders(children.iter(), &self.options.names).ok()?;
        Some(contenders.iter().min()?.name)
    }

    /// Waits for an event of the node at `path`, for at most `limit`. A watch that has not fired is
    /// kept for the next call.
    async fn wait_for(
        &self,
        path: &str,
        watch: &mut Option<(String, OneshotWatcher)>,
        limit: Option<Duration>,
    ) -> Result<(), Error> {
        let runtime = self.client.runtime();
        let end = limit.and_then(|limit| runtime.now().checked_add(limit));
        if watch.as_ref().is_none_or(|(watched, _)| watched != path) {
            *watch = self.watch(path).await?.map(|watcher| (path.to_owned(), watcher));
        }
        let Some((_, watcher)) = watch else { return Ok(()) };
        let time = async {
            match end {
                Some(end) => runtime.sleep_until(end).await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            event = watcher => event?,
            () = time => return Ok(()),
        };
        *watch = None;
        Ok(())
    }

    /// Logs that this request waits for a node that is not deleted when a session ends. Tools that
    /// restore a backup create such nodes, and a client of kazoo can do so on purpose.
    #[cold]
    fn log_lasting_node(&self, ahead: &str) {
        tracing::warn!(
            session_id = %self.client.session_id(),
            path = ahead,
            "a lock waits for this node, which belongs to no session and stays until a client \
             deletes it; if the node was restored from a backup, delete it"
        );
    }
}

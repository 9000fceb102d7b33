//! Deletes an owned node, or hands it to the sweeper.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};

use znode::__private::OrphanNode;
use znode::{Client, Error, ErrorKind, Op, Outcome, Version};

use super::{CleanupOp, Found, OwnedNode, PathSharing, State, find_marked, is_of_node};
use crate::node::read_after_sync::find_own;
use crate::node::sweep_refused;
use crate::support::runtime::task_result;

impl OwnedNode {
    /// Deletes the node, and waits until it certainly does not exist any more. Returns `false` if
    /// the node was already deleted.
    ///
    /// # Errors
    /// Returns the client's error if a server refuses the request, or if the session ends. After a
    /// refusal, the deletion is repeated in the background. The end of the session also deletes the
    /// node.
    ///
    /// # Cancel safety
    /// If the future is dropped, the deletion continues in the background.
    pub(crate) async fn leave(&mut self) -> Result<bool, Error> {
        self.leave_with(None).await
    }

    /// Deletes the node as [`leave`](Self::leave) does, in one transaction with `companion`. If
    /// that is refused, deletes the node without it, and logs a warning. Also returns `false` if
    /// the node of `companion` no longer exists.
    ///
    /// # Errors
    /// As [`leave`](Self::leave).
    ///
    /// # Cancel safety
    /// As [`leave`](Self::leave).
    pub(crate) async fn leave_with(&mut self, companion: CleanupOp) -> Result<bool, Error> {
        let Some(leaving) = self.departure(companion) else { return Ok(false) };
        match task_result(self.client.runtime().spawn(leaving).await) {
            Some(left) => left,
            // The client's runtime has stopped, and so has the session. So this request fails.
            None => self.client.sync("/").await.map(|()| false),
        }
    }

    /// Deletes the node in the background. Does nothing if this handle has no node.
    pub(crate) fn abandon(&mut self) {
        self.abandon_then(None, |_| {});
    }

    /// Deletes the node and executes `companion` in the background, and then calls `then`.
    /// Its argument says whether the node is known to have existed until then.
    pub(crate) fn abandon_then(
        &mut self,
        companion: CleanupOp,
        then: impl FnOnce(bool) + Send + 'static,
    ) {
        if self.client.state().is_terminal() {
            return;
        }
        if let Some(leaving) = self.departure(companion) {
            drop(self.client.runtime().spawn(async move { then(leaving.await.unwrap_or(false)) }));
        }
    }

    /// Returns a future that deletes the node, and then returns whether the node existed. Returns
    /// `None` if this handle has no node.
    fn departure(
        &mut self,
        companion: CleanupOp,
    ) -> Option<impl Future<Output = Result<bool, Error>> + Send + use<>> {
        let state = mem::replace(&mut self.state, State::Absent);
        self.ownership = None;
        if let State::Absent = state {
            return None;
        }
        let mark = self.sharing.mark().map(str::to_owned);
        let is_certain = matches!((&self.sharing, state), (PathSharing::Ours, State::Created(_)))
            && companion.is_none();
        let (client, path) = (self.client.for_background(), self.path.clone());
        // `delete_guaranteed` queues its first request when it is called.
        let deleting = is_certain.then(|| client.delete_guaranteed(&path));
        let (reservation, sent_at) = (mem::take(&mut self.reservation), self.sent_at);
        let undo = self.undo.clone();
        Some(async move {
            let deleted = match deleting {
                Some(deleting) => match deleting.await {
                    Err(error) if error.kind() == ErrorKind::NoNode => Ok(false),
                    deleted => deleted.map(|()| true),
                },
                None => delete_ours(&client, &path, state, mark.as_deref(), companion).await,
            };
            let node = match (state, &deleted) {
                (State::Created(czxid), Err(_)) => {
                    OrphanNode::refused(&client, &path, reservation).with_czxid(czxid)
                }
                (State::Unknown(_), Ok(false)) if sent_at.may_be_late(&client) => {
                    OrphanNode::late(&client, &path, reservation).with_cleanup_op(undo)
                }
                (_, Err(_)) => OrphanNode::late(&client, &path, reservation),
                (_, Ok(_)) => return deleted,
            };
            let node = match (state, &mark) {
                (State::Unknown(_), Some(mark)) => node.with_data(mark.as_bytes()),
                _ => node,
            };
            match &deleted {
                Ok(_) => node.sweep(),
                Err(error) => sweep_refused(&client, node, error),
            }
            deleted
        })
    }
}

/// Deletes the node if it belongs to this handle. Does not delete another client's node at this
/// path. Returns `false` if the node, or that of `companion`, did not exist.
async fn delete_ours(
    client: &Client,
    path: &str,
    state: State,
    mark: Option<&str>,
    companion: CleanupOp,
) -> Result<bool, Error> {
    let may_be_done = AtomicBool::new(false);
    let delete = || async {
        let found = match mark {
            Some(mark) => match find_marked(client, path, mark).await? {
                Found::Ours(czxid) => Some(czxid),
                Found::Nothing | Found::Others => None,
            },
            None => find_own(client, path).await?.map(|stat| stat.czxid),
        };
        if !found.is_some_and(|czxid| state.is_of(czxid)) {
            return Ok(may_be_done.load(Ordering::Relaxed));
        }
        let other = match &companion {
            Some((op, about)) => about.is_current(client).await?.then_some(op),
            None => None,
        };
        match delete_with(client, path, other).await {
            Err(error) if error.kind() == ErrorKind::NoNode => {
                Ok(may_be_done.load(Ordering::Relaxed))
            }
            Err(error) => {
                may_be_done.fetch_or(error.outcome() == Outcome::Unknown, Ordering::Relaxed);
                Err(error)
            }
            Ok(()) => Ok(other.is_some() == companion.is_some()),
        }
    };
    client.retry_idempotent_write(delete).await
}

/// Deletes a node in one transaction with the operation `other`. If that is refused, deletes only
/// the node.
async fn delete_with(client: &Client, path: &str, other: Option<&Op>) -> Result<(), Error> {
    if let Some(other) = other {
        match client.multi([Op::delete(path, Version::ANY), other.clone()]).await {
            Err(error) if !is_of_node(&error) => {
                // Only queues add operations: they store the delay of an item that returns.
                let what = "an item returns to its queue without a delay, because the node that \
                            stores the delay cannot be created";
                tracing::warn!(session_id = %client.session_id(), path, %error, "{what}");
            }
            deleted => return deleted.map(drop),
        }
    }
    client.delete(path, Version::ANY).await
}

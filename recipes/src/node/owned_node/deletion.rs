//! Deletes an owned node, or hands it to the sweeper.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};

use znode::__private::{ClientInternals, OrphanNode, SendMark, find_own, set_earlier_effect};
use znode::{Client, Error, ErrorKind, Op, Outcome, Version, Zxid};

use super::{CheckedCleanup, Found, OwnedNode, PathSharing, State, find_marked, is_about_node};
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

    /// Deletes the node as [`leave`](Self::leave) does, in one transaction with `cleanup`. If that
    /// is refused, deletes the node without it, and logs a warning. Also returns `false` if the
    /// node of `cleanup` no longer exists.
    ///
    /// # Errors
    /// As [`leave`](Self::leave).
    ///
    /// # Cancel safety
    /// As [`leave`](Self::leave).
    pub(crate) async fn leave_with(&mut self, cleanup: CheckedCleanup) -> Result<bool, Error> {
        let Some(deletion) = self.begin_deletion(cleanup) else { return Ok(false) };

        // A task completes the deletion, even if the caller drops this future or does not poll it.
        match task_result(self.client.runtime().spawn_cleanup(deletion).await) {
            Some(result) => result,
            // The client's runtime has stopped, and so has the session. So this request fails.
            None => {
                let Err(mut error) = self.client.sync("/").await else { return Ok(false) };
                // The task may have sent its deletion.
                set_earlier_effect(&mut error, true);
                Err(error)
            }
        }
    }

    /// Deletes the node in the background. Does nothing if this handle has no node.
    pub(crate) fn abandon(&mut self) {
        self.abandon_then(None, |_| {});
    }

    /// Deletes the node and executes `cleanup` in the background, and then calls `on_done`.
    /// Its argument says whether the node is known to have existed until then.
    pub(crate) fn abandon_then(
        &mut self,
        cleanup: CheckedCleanup,
        on_done: impl FnOnce(bool) + Send + 'static,
    ) {
        if self.client.state().is_terminal() {
            return;
        }

        if let Some(deletion) = self.begin_deletion(cleanup) {
            self.client.runtime().spawn_cleanup(async move {
                let existed = deletion.await.unwrap_or(false);
                on_done(existed);
            });
        }
    }

    /// Leaves the node to another handle of this session, which has to [inherit](Self::inherit) it.
    pub(crate) fn pass_on(&mut self) {
        let state = mem::replace(&mut self.state, State::Absent);
        if !matches!(state, State::Unknown(_)) || self.client.state().is_terminal() {
            return;
        }

        // A silent server may execute the create request after the other handle's deletion.
        let client = self.client.for_background();
        let path = self.path.clone();
        let sent_at = self.sent_at;
        self.client.runtime().spawn_cleanup(async move {
            // Any reply shows whether a server was silent, even a refusal.
            let _ = client.retry_idempotent(|| client.exists("/")).await;
            if sent_at.may_be_late(&client) {
                OrphanNode::late(&client, &path).sweep();
            }
        });
    }

    /// Makes the next deletion apply to any node of this session at the path, because another
    /// handle has [passed one on](Self::pass_on).
    pub(crate) fn inherit(&mut self) {
        if !matches!(self.state, State::Unknown(_)) {
            self.sent_at = SendMark::new(&self.client);
        }
        self.state = State::Unknown(Zxid::ZERO);
    }

    /// Returns a future that deletes the node, and then returns whether the node existed. Returns
    /// `None` if this handle has no node.
    fn begin_deletion(
        &mut self,
        cleanup: CheckedCleanup,
    ) -> Option<impl Future<Output = Result<bool, Error>> + Send + use<>> {
        let state = mem::replace(&mut self.state, State::Absent);
        self.ownership = None;
        if let State::Absent = state {
            return None;
        }

        let client = self.client.for_background();
        let path = self.path.clone();
        let mark = self.sharing.mark().map(str::to_owned);
        let sent_at = self.sent_at;
        let undo = self.undo.clone();

        // A node at a unique path cannot be another client's, so no read has to come first.
        // `delete_guaranteed` queues its first request when it is called.
        let direct_delete = match (&self.sharing, state) {
            (PathSharing::Unique, State::Created(_)) if cleanup.is_none() => {
                Some(client.delete_guaranteed(&path))
            }
            _ => None,
        };
        // If the create request is still in flight, the caller's next requests must not find its
        // node either. So one deletion is queued here, too.
        let early_delete = match (&self.sharing, state) {
            (PathSharing::Unique, State::Unknown(_)) if cleanup.is_none() => {
                Some(client.delete(&path, Version::ANY))
            }
            _ => None,
        };

        Some(async move {
            // Only a success proves that the create request was executed. After any other result,
            // that request may still be executed late, and the sweeper may have to expect it.
            if let Some(delete) = early_delete
                && delete.await.is_ok()
            {
                return Ok(true);
            }

            let deleted = match direct_delete {
                Some(delete) => match delete.await {
                    Ok(()) => Ok(true),
                    Err(error) if error.kind() == ErrorKind::NoNode => Ok(false),
                    Err(error) => Err(error),
                },
                None => delete_if_ours(&client, &path, state, mark.as_deref(), cleanup).await,
            };

            let orphan = match (state, &deleted) {
                // The node may still exist, and its `czxid` identifies it.
                (State::Created(czxid), Err(_)) => {
                    Some(OrphanNode::refused(&client, &path).with_czxid(czxid))
                }
                (State::Unknown(_), Ok(false) | Err(_)) => {
                    OrphanNode::after_search(&client, &path, sent_at, &deleted)
                        .map(|orphan| orphan.with_cleanup_op(undo.filter(|_| deleted.is_ok())))
                }
                _ => None,
            };
            let Some(mut orphan) = orphan else { return deleted };
            // Without a `czxid`, only the mark tells a claim from those of the session's other
            // handles.
            if let (State::Unknown(_), Some(mark)) = (state, &mark) {
                orphan = orphan.with_data(mark.as_bytes());
            }

            match &deleted {
                Ok(_) => orphan.sweep(),
                Err(error) => sweep_refused(&client, orphan, error),
            }
            deleted
        })
    }
}

/// Deletes the node if it belongs to this handle. Does not delete another client's node at this
/// path. Returns `false` if the node, or that of `cleanup`, did not exist.
async fn delete_if_ours(
    client: &Client,
    path: &str,
    state: State,
    mark: Option<&str>,
    cleanup: CheckedCleanup,
) -> Result<bool, Error> {
    // Whether an attempt has lost its reply. A missing node then counts as deleted by that attempt.
    let may_be_done = AtomicBool::new(false);

    // Each attempt reads first: after a lost reply, the path may have another client's node.
    let attempt = || async {
        let czxid = find_czxid(client, path, mark).await?;
        if !czxid.is_some_and(|czxid| state.matches(czxid)) {
            return Ok(may_be_done.load(Ordering::Relaxed));
        }

        // The operation must not hit a later node with the same path.
        let cleanup_op = match &cleanup {
            Some((op, target)) if target.is_current(client).await? => Some(op),
            _ => None,
        };

        match delete_with(client, path, cleanup_op).await {
            Ok(()) => Ok(cleanup.is_none() || cleanup_op.is_some()),
            Err(error) if error.kind() == ErrorKind::NoNode => {
                Ok(may_be_done.load(Ordering::Relaxed))
            }
            Err(error) => {
                if error.outcome() == Outcome::Unknown {
                    may_be_done.store(true, Ordering::Relaxed);
                }
                Err(error)
            }
        }
    };
    client.retry_idempotent_write(attempt).await
}

/// Returns the `czxid` of the node at `path` if it belongs to this session and, for a claim, has
/// this mark.
async fn find_czxid(
    client: &Client,
    path: &str,
    mark: Option<&str>,
) -> Result<Option<Zxid>, Error> {
    match mark {
        Some(mark) => match find_marked(client, path, mark).await? {
            Found::Ours(czxid) => Ok(Some(czxid)),
            Found::Nothing | Found::Foreign => Ok(None),
        },
        None => Ok(find_own(client, path).await?.map(|stat| stat.czxid)),
    }
}

/// Deletes a node in one transaction with the operation `other`. If that is refused, deletes only
/// the node.
async fn delete_with(client: &Client, path: &str, other: Option<&Op>) -> Result<(), Error> {
    if let Some(other) = other {
        match client.multi([Op::delete(path, Version::ANY), other.clone()]).await {
            Err(error) if !is_about_node(&error) => {
                // Only queues add operations: they store the delay of an item that returns.
                let message = "an item returns to its queue without a delay, because the node \
                               that stores the delay cannot be created";
                tracing::warn!(session_id = %client.session_id(), path, %error, "{message}");
            }
            Err(error) => return Err(error),
            Ok(_) => return Ok(()),
        }
    }

    client.delete(path, Version::ANY).await
}

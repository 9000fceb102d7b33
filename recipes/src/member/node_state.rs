//! The states of a maintained node as its user sees them, and their stream.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt};
use znode::__private::yield_at_end;
use znode::{SessionId, Zxid};

use crate::error::RecipeError;

/// The state of a node that is maintained by a [`PersistentNode`](crate::PersistentNode) or a
/// similar handle.
///
/// ```
/// use znode_recipes::NodeState;
///
/// fn log(state: &NodeState) {
///     match state {
///         NodeState::Interrupted { .. } | NodeState::Failed(_) => eprintln!("warning: {state}"),
///         _ => println!("{state}"), // the node exists (created by transaction 0x1f)
///     }
/// }
/// # let _ = log;
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum NodeState {
    /// The node does not exist and is being created, for the first time or again.
    Absent,
    /// An ephemeral node of another session exists at this path. The maintained node is created
    /// when that other node is deleted.
    #[non_exhaustive]
    Occupied {
        /// The session that owns the existing node: often that of the same application before its
        /// restart.
        owner: SessionId,
    },
    /// The node exists, as far as the client knows. If the connection is down, the session may have
    /// expired, and the server may have deleted the node.
    #[non_exhaustive]
    Standing {
        /// The id of the transaction that created the node. It changes each time the node is
        /// created again.
        czxid: Zxid,
    },
    /// The node is not maintained for now, because its session has ended or a request was refused.
    /// The node is [supervised](crate::PersistentNode::supervised), so it is recreated: in the
    /// next session or, after a refusal, in a retry. The backoff between retries grows up to a
    /// minute. Until the node exists again, each kind of error is reported only once.
    #[non_exhaustive]
    Interrupted {
        /// The error that has interrupted the maintenance.
        error: RecipeError,
    },
    /// The supervisor has opened a new session, in which the node is being created.
    #[non_exhaustive]
    Resumed {
        /// The number of sessions that the supervisor had before this one.
        generation: u64,
    },
    /// The maintenance of the node has ended with this error. No other state follows.
    Failed(RecipeError),
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => f.write_str("the node is being created"),
            Self::Occupied { owner } => {
                write!(
                    f,
                    "session {owner} owns a node at this path; waiting until that node is deleted"
                )
            }
            Self::Standing { czxid } => {
                write!(f, "the node exists (created by transaction {czxid})")
            }
            Self::Interrupted { error } => {
                write!(f, "cannot create or update the node; retrying: {error}")
            }
            Self::Resumed { generation } => {
                write!(f, "the node is being created in a new session (generation {generation})")
            }
            Self::Failed(error) => write!(f, "the node is no longer maintained: {error}"),
        }
    }
}

/// A stream of the states of a maintained node: the current state, and then each new one. See
/// [`PersistentNode::states`](crate::PersistentNode::states).
///
/// If the state changes quickly, the stream can skip some states, but never the newest one. It also
/// never skips the most recent [`Interrupted`](NodeState::Interrupted) state and the
/// [`Resumed`](NodeState::Resumed) state after it, even if the node exists again before the caller
/// reads them. The stream ends after [`NodeState::Failed`], or when the node is not maintained any
/// more.
///
/// ```no_run
/// # async fn example(node: znode_recipes::PersistentNode) {
/// use znode_recipes::NodeStates;
///
/// let mut states: NodeStates = node.states();
/// while let Some(state) = states.recv().await {
///     println!("{state}"); // the node exists (created by transaction 0x1f)
/// }
/// # }
/// ```
#[must_use = "streams do nothing unless polled"]
pub struct NodeStates(pub(super) BoxStream<'static, NodeState>);

impl NodeStates {
    /// Waits for the next state of the node. Returns `None` once the node is not maintained any
    /// more.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<NodeState> {
        yield_at_end(self.next().await).await
    }
}

impl Stream for NodeStates {
    type Item = NodeState;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<NodeState>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for NodeStates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeStates")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_displayed_as_text() {
        let error = RecipeError::conflict("/node", "a server has refused it");
        for (state, text) in [
            (NodeState::Absent, "the node is being created".into()),
            (
                NodeState::Occupied { owner: SessionId(0x10a) },
                "session 0x10a owns a node at this path; waiting until that node is deleted".into(),
            ),
            (
                NodeState::Standing { czxid: Zxid(31) },
                "the node exists (created by transaction 0x1f)".into(),
            ),
            (
                NodeState::Interrupted { error: error.clone() },
                format!("cannot create or update the node; retrying: {error}"),
            ),
            (
                NodeState::Resumed { generation: 2 },
                "the node is being created in a new session (generation 2)".into(),
            ),
            (
                NodeState::Failed(error.clone()),
                format!("the node is no longer maintained: {error}"),
            ),
        ] {
            assert_eq!(state.to_string(), text);
        }
    }
}

//! The events of a supervisor, and their stream.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::{Stream, StreamExt};

#[cfg(doc)]
use super::Supervisor;
use crate::error::Error;
use crate::io::event_queue::EventReceiver;
use crate::io::rt::budget::yield_at_end;
use crate::proto::{SessionId, Zxid};
use crate::types::state::State;

/// An event of a [`Supervisor`].
///
/// ```no_run
/// # async fn example(supervisor: znode::Supervisor) {
/// use znode::SupervisorEvent;
///
/// let mut events = supervisor.events();
/// while let Some(event) = events.recv().await {
///     match event {
///         SupervisorEvent::SessionLost { .. } => println!("all locks are lost"),
///         other => println!("{other}"),
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum SupervisorEvent {
    /// The session has ended. The servers have deleted its ephemeral nodes and locks, or will do so
    /// at the latest when the session timeout has passed.
    SessionLost {
        /// The generation of the session.
        generation: u64,
        /// The state in which the session has ended.
        state: State,
    },
    /// A new session was opened.
    SessionOpened {
        /// The generation of the session: the number of sessions before it.
        generation: u64,
        /// The id of the session.
        session_id: SessionId,
    },
    /// A registered ephemeral node exists in the current session.
    EphemeralStands {
        /// The path of the node.
        path: String,
        /// The transaction that has created the node.
        czxid: Zxid,
        /// The generation of the session that owns the node.
        generation: u64,
    },
    /// A registered ephemeral node cannot be created, because another session's node, or a node
    /// that is not ephemeral, exists at its path. The supervisor creates it when the existing node
    /// is deleted.
    EphemeralTaken {
        /// The path of the node.
        path: String,
        /// The session that owns the existing node, or [`SessionId::NONE`] if that node is not
        /// ephemeral.
        owner: SessionId,
    },
    /// A server has refused a request for a registered ephemeral node: to create it, or to delete
    /// it after its handle was dropped. The supervisor retries the request in this session, with
    /// exponential backoff, until it succeeds. Until then, each kind of refusal is reported once.
    EphemeralRefused {
        /// The path of the node.
        path: String,
        /// The reason. `NoNode` means that the parent has never existed, as far as the client
        /// knows. `ConnectionLoss` means that the server closes the connection because of this
        /// request, for example because its data is longer than the `jute.maxbuffer`.
        error: Error,
    },
    /// A server has refused a registered watch. The supervisor retries, with exponential backoff.
    WatchRefused {
        /// The path of the watch.
        path: String,
        /// The reason for the refusal.
        error: Error,
    },
    /// The supervisor cannot open a new session at the moment. It retries, with exponential
    /// backoff. Until a session is open, each kind of failure is reported only once.
    Unreachable {
        /// The reason for the newest failure.
        error: Error,
    },
    /// Servers refuse an identity that they had accepted, and the supervisor has dropped it. Later
    /// sessions may lack permissions; see [`Supervisor::replace_auth`].
    IdentityDropped {
        /// The scheme of the identity.
        scheme: String,
    },
    /// The stream was read too slowly, and this many events were dropped at this point. The events
    /// that follow are the newest ones.
    Lagged(u64),
}

/// A stream of the events of a supervisor since the call of [`Supervisor::events`].
///
/// The stream keeps up to 10,000 events that were not read yet. If there are more, the oldest ones
/// are dropped, and [`SupervisorEvent::Lagged`] takes their place.
///
/// ```no_run
/// # async fn example(supervisor: znode::Supervisor) {
/// use znode::{SupervisorEvent, SupervisorEvents};
///
/// let mut events: SupervisorEvents = supervisor.events();
/// while let Some(event) = events.recv().await {
///     if let SupervisorEvent::EphemeralStands { path, czxid, .. } = event {
///         println!("{path} exists since {czxid}");
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct SupervisorEvents(pub(super) EventReceiver<SupervisorEvent>);

impl SupervisorEvents {
    /// Waits for the next event. Returns `None` once the supervisor is closed.
    ///
    /// # Cancel safety
    /// Nothing is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<SupervisorEvent> {
        yield_at_end(self.next().await).await
    }
}

impl Stream for SupervisorEvents {
    type Item = SupervisorEvent;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<SupervisorEvent>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Display for SupervisorEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SessionLost { generation, state } => {
                write!(f, "the session (generation {generation}) has ended: {state}")
            }
            Self::SessionOpened { generation, session_id } => {
                write!(f, "session {session_id} was opened (generation {generation})")
            }
            Self::EphemeralStands { path, czxid, generation } => {
                write!(
                    f,
                    "{path} exists since transaction {czxid} (session generation {generation})"
                )
            }
            Self::EphemeralTaken { path, owner: SessionId(0) } => {
                write!(f, "{path} cannot be created: a node that is not ephemeral exists there")
            }
            Self::EphemeralTaken { path, owner } => {
                write!(f, "{path} cannot be created yet: session {owner} has a node there")
            }
            Self::EphemeralRefused { path, error } => {
                write!(f, "a request for the ephemeral node {path} was refused: {error}; retrying")
            }
            Self::WatchRefused { path, error } => {
                write!(f, "the watch on {path} was refused: {error}; retrying")
            }
            Self::Unreachable { error } => {
                write!(f, "cannot open a new session: {error}; retrying")
            }
            Self::IdentityDropped { scheme } => {
                write!(
                    f,
                    "servers refuse an identity of the scheme {scheme}; continuing without it"
                )
            }
            Self::Lagged(count) => write!(f, "{count} events were dropped: the reader is too slow"),
        }
    }
}

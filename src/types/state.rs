//! The state of a session, and its changes.

use std::fmt;

/// The state of a session as its client sees it.
///
/// ```text
/// Connecting ──► Connected or ConnectedReadOnly ◄──► Suspect
/// ```
///
/// The session can end at any time. Its state is then `Expired`, `AuthFailed` or `Closed`, and does
/// not change any more.
///
/// ```
/// use znode::State;
///
/// assert!(State::ConnectedReadOnly.is_connected());
/// assert!(!State::Suspect.is_connected() && !State::Suspect.is_terminal());
/// assert!(State::Expired.is_terminal());
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
#[doc(alias = "KeeperState", alias = "ConnectionState")]
pub enum State {
    /// No session exists yet, or the session to resume is not confirmed yet.
    Connecting,
    /// Connected to a server with a quorum, or to a standalone server.
    #[doc(alias = "SyncConnected")]
    Connected,
    /// Connected to a server that is cut off from its quorum and refuses writes.
    ConnectedReadOnly,
    /// The connection is down. The session may still exist or have expired, so the client cannot
    /// rely on anything that belongs to it, such as a lock.
    #[doc(alias = "Disconnected", alias = "SUSPENDED")]
    Suspect,
    /// The session has ended: a server said so, or its timeout has passed without any reply.
    #[doc(alias = "LOST")]
    Expired,
    /// A server refused an identity, or a SASL login failed. The session ends for this client.
    AuthFailed,
    /// The session was closed by this client, or handed over by [`detach`](crate::Client::detach).
    Closed,
}

impl State {
    /// Returns whether the session has ended for this client, so that no other state follows.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Expired | Self::AuthFailed | Self::Closed)
    }

    /// Returns whether the client is connected, so that it sends requests immediately.
    pub fn is_connected(self) -> bool {
        matches!(self, Self::Connected | Self::ConnectedReadOnly)
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connecting => "connecting",
            Self::Connected => "connected",
            Self::ConnectedReadOnly => "connected, read-only",
            Self::Suspect => "suspect",
            Self::Expired => "expired",
            Self::AuthFailed => "authentication failed",
            Self::Closed => "closed",
        })
    }
}

/// One change of a session's state.
///
/// ```no_run
/// # async fn example(client: znode::Client) {
/// let mut states = client.states();
/// while let Some(change) = states.recv().await {
///     if change.state.is_connected() {
///         println!("{}: requests are sent immediately", change.generation);
///     } else if change.state.is_terminal() {
///         println!("{}: the session has ended", change.generation);
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StateChange {
    /// The state that was entered.
    pub state: State,
    /// The number of earlier changes in this session. It grows by one with each change, so a gap
    /// shows that changes were dropped.
    pub generation: u64,
}

/// A value that is informed of each change of a session's state; see
/// `ClientInternals::on_state_change`.
pub trait StateListener: Send + Sync {
    /// Handles a change of the state. The task of the session calls this, so it must not block.
    fn state_changed(&self);

    /// Queues the last requests of a connected client that is about to be detached.
    fn detaching(&self) {}
}

/// Displays the state that was entered.
impl fmt::Display for StateChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.state.fmt(f)
    }
}

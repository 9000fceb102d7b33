//! `Session`: the session in which a cache follows its nodes.

use znode::__private::ClientInternals;
use znode::{Client, State};

use super::mirror::{Connection, SessionAtRequest};
use crate::support::sessions::Sessions;

/// The session in which a cache follows its nodes.
#[derive(Debug, Clone)]
pub(super) struct Session {
    pub(super) client: Client,
    /// The number of sessions that the supervisor had before this one. Without a supervisor, this
    /// is 0.
    pub(super) generation: u64,
}

impl Session {
    pub(super) fn current(sessions: &Sessions) -> Self {
        let client = sessions.client().without_deadline();
        Self { client, generation: sessions.generation() }
    }

    /// Returns the current state of the session, for a request that is sent now.
    pub(super) fn snapshot(&self) -> SessionAtRequest {
        let (change, _) = self.client.liveness();
        let connection = self.connection(change.generation);
        SessionAtRequest { zxid: self.client.last_zxid(), connection }
    }

    /// Returns the current connection, if the client is connected to a server with a quorum that
    /// has replied recently.
    pub(super) fn live_connection(&self) -> Option<Connection> {
        let (change, live_until) = self.client.liveness();
        let is_live = change.state == State::Connected && self.client.runtime().now() < live_until;
        is_live.then(|| self.connection(change.generation))
    }

    fn connection(&self, state: u64) -> Connection {
        Connection { session: self.generation, state }
    }
}

//! Closes the earlier session that a new one replaces.

use std::time::Duration;

use futures::StreamExt;

use super::{ConnectOptions, Hosts};
use crate::client::Client;
use crate::client::session_ticket::SessionTicket;
use crate::error::{Error, ErrorKind};
use crate::hosts::connect_string::ConnectString;
use crate::proto::{SessionId, Zxid};
use crate::types::purpose::Purpose;
use crate::types::state::State;

/// How long a client with a new session waits until the replaced session is closed. The servers
/// have just opened a session, and closing one takes no longer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the client tries to close the replaced session. The connection may be lost each time.
const ATTEMPTS_MAX: u32 = 3;

impl ConnectOptions {
    /// Closes the earlier session that the session of `successor` replaces, if the options name
    /// such a session and the servers still keep it.
    pub(super) async fn close_replaced(&self, ensemble: &ConnectString, successor: &Client) {
        let Some(replaced) = &self.replaced else { return };
        let session_id = replaced.session_id();
        if session_id == successor.session_id() {
            return; // it was resumed, not replaced
        }

        // Closing takes another connection, which overloaded servers can do without.
        let history = successor.shared().handover.history();
        if history.is_overloaded() && !self.is_replaced_explicitly {
            tracing::warn!(
                %session_id,
                "the servers seem overloaded, so this program's previous session is left to \
                 expire; its locks and ephemeral nodes may exist until then"
            );
            return;
        }

        // A server refuses a client that has seen newer data. That does not matter for closing the
        // session, and servers that were restored from a backup would refuse the client each time.
        let ticket = SessionTicket::from_parts(session_id, replaced.password(), Zxid::ZERO);
        let mut options = self.clone().resume(ticket).connect_timeout(CLOSE_TIMEOUT);
        options.history = history;
        options.fail_fast = false;
        options.read_only = false;
        options.purpose = Purpose::Closing;
        // This server certainly can be reached; others may be down.
        if let Some(server) = successor.shared().connected_server() {
            options.hosts = Hosts::NearestFirst(vec![server]);
        }

        let runtime = successor.runtime().clone();
        options.runtime = Some(runtime.clone());
        let ensemble = ensemble.clone();
        let closing = async move {
            let closed = runtime.timeout(CLOSE_TIMEOUT, resume_and_close(options, ensemble)).await;
            log_close(session_id, closed.unwrap_or_else(|_| Err(Error::timeout("close"))));
        };

        if successor.state() != State::ConnectedReadOnly {
            closing.await;
            return;
        }

        // Servers without a quorum can close no session, so a task waits for a quorum.
        let mut states = successor.states();
        successor.runtime().spawn(async move {
            while let Some(change) = states.next().await {
                if change.state == State::Connected {
                    closing.await;
                    return;
                }
            }
        });
    }
}

/// Resumes the session that the options name, and closes it. Returns whether it still existed.
async fn resume_and_close(options: ConnectOptions, ensemble: ConnectString) -> Result<bool, Error> {
    let mut attempts = 0;
    loop {
        let closed = match options.clone().open(&ensemble).await {
            Ok(client) => client.close().await,
            // If an earlier attempt has resumed the session, that attempt may have closed it.
            Err(error) if error.kind() == ErrorKind::SessionExpired => return Ok(attempts > 0),
            Err(error) => return Err(error),
        };

        attempts += 1;
        if closed.is_ok() || attempts == ATTEMPTS_MAX {
            return closed.map(|()| true);
        }
    }
}

/// Logs the result of [`resume_and_close`].
fn log_close(session_id: SessionId, result: Result<bool, Error>) {
    match result {
        Ok(true) => tracing::info!(
            %session_id,
            "closed this program's previous session, which the servers had kept; if an outage has \
             ended it, raise ConnectOptions::session_timeout"
        ),
        Ok(false) => tracing::debug!(%session_id, "this program's previous session has ended"),
        Err(error) => tracing::warn!(
            %session_id,
            %error,
            "cannot confirm that this program's previous session is closed; its locks and \
             ephemeral nodes may exist until that session expires"
        ),
    }
}

//! Writes one log line for each state that a session enters, and for each long backoff.

use std::time::Duration;

use super::warnings::warn_of_keeper;
use crate::hosts::connect_string::HostPort;
use crate::io::shared::Shared;
use crate::proto::SessionId;
use crate::session::{Ending, Established};
use crate::types::purpose::Purpose;
use crate::types::state::State;

/// Logs that a session has entered a state. `server` is the server of its current or last
/// connection. If the session has ended, `ending` is the reason.
pub(in crate::io) fn log_state(
    state: State,
    ending: Option<Ending>,
    shared: &Shared,
    server: &HostPort,
) {
    let Established { session_id, timeout: session_timeout, .. } = shared.established();
    let error = shared.last_error();
    let error = error.as_deref().map(tracing::field::display);

    let next_step = match shared.purpose {
        Purpose::Standalone => "the program must connect again, unless it uses znode::Supervisor",
        Purpose::Supervised => "the supervisor opens a new session",
        Purpose::Closing => {
            // The loss of this session was already logged, so nothing here is a warning.
            let message = "the client that closes the previous session has a new state";
            tracing::debug!(%session_id, %server, %state, error, "{message}");
            return;
        }
    };

    warn_of_keeper(shared, server);

    match state {
        State::Connecting => tracing::debug!(%session_id, "connecting"),
        State::Connected => {
            tracing::info!(%session_id, %server, ?session_timeout, "connected");
        }
        State::ConnectedReadOnly => {
            tracing::warn!(%session_id, %server, "connected to a server that is read-only");
        }
        // Without an error, the client itself has given up the connection.
        State::Suspect if error.is_none() => {
            tracing::info!(
                %session_id,
                %server,
                "leaving this server for another one: the list of servers has changed, or a \
                 writable or nearer server was found"
            );
        }
        State::Suspect => {
            tracing::info!(%session_id, %server, error, "connection lost; reconnecting");
        }
        State::Closed => match ending {
            // The caller gets the reasons as an error.
            Some(Ending::ConnectTimeout | Ending::Unreachable) => {
                tracing::debug!(error, "no server has opened a session");
            }
            _ if session_id == SessionId::NONE => {
                tracing::debug!(error, "client closed before a server had opened a session");
            }
            Some(Ending::Detached) => {
                tracing::info!(
                    %session_id,
                    "client detached; the session expires unless another client resumes it"
                );
            }
            Some(Ending::Closed) => tracing::info!(%session_id, "session closed"),
            // No warning, because an application that returns from `main` awaits no confirmation.
            _ => tracing::info!(
                %session_id,
                "client stopped before a server confirmed the close; the session's locks and \
                 ephemeral nodes may stay until it expires"
            ),
        },
        State::Expired => tracing::warn!(
            %session_id,
            %server,
            last_connection_error = error,
            "session expired; its ephemeral nodes, locks and watches are gone; {next_step}"
        ),
        State::AuthFailed => {
            tracing::warn!(
                %session_id,
                %server,
                scheme = shared.handover.refused().map(|(scheme, _)| scheme),
                error,
                "authentication failed; the session has ended"
            );
        }
    }
}

/// Logs that the client waits for a long time, after an attempt to connect to `server`.
#[cold]
pub(in crate::io) fn log_backoff(backoff: Duration, shared: &Shared, server: &HostPort) {
    // Only a supervisor continues a backoff after the connect timeout.
    if shared.ending().is_some() && shared.purpose != Purpose::Supervised {
        return;
    }

    tracing::warn!(
        %server,
        retry_after = ?backoff,
        "TLS connections get no reply; backing off; the servers are overloaded or frozen, or a \
         proxy without health checks accepts connections while they are down"
    );
}

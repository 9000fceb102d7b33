//! Closes the earlier session that a new one replaces.

use std::time::Duration;

use futures::StreamExt;

use super::{ConnectOptions, Hosts};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::session_ticket::SessionTicket;
use crate::error::{Error, ErrorKind};
use crate::hosts::connect_string::ConnectString;
use crate::io::session_file::Record;
use crate::proto::{SessionId, Zxid};
use crate::types::purpose::Purpose;
use crate::types::secret::Secret;
use crate::types::state::State;

/// How long a client with a new session waits until the replaced session is closed. The servers
/// have just opened a session, and closing one takes no longer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The session timeout with which a dead process's session is resumed. Each resumption renews the
/// session, so a close that fails would otherwise prolong the wait. By default, Apache's servers
/// grant no less. The session of a living process keeps its timeout, on which its guards rely.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(4);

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

        let options = self.closing_options(successor);
        let ensemble = ensemble.clone();
        let password = Secret::from(replaced.password());
        let closing = async move {
            let closed = close_session(options, ensemble, session_id, password).await;
            if closed {
                tracing::info!(
                    %session_id,
                    "closed this program's previous session, which the servers had kept; if an \
                     outage has ended it, raise ConnectOptions::session_timeout"
                );
            }
        };
        run_with_quorum(successor, closing).await;
    }

    /// Closes the session of the dead process that has written the session file, if there is one.
    pub(super) async fn close_predecessor(&self, ensemble: &ConnectString, successor: &Client) {
        let Some(file) = self.session_file.clone() else { return };
        if file.predecessor().is_none() {
            return;
        }

        let usual_timeout = self.requested_timeout();
        let timeout = usual_timeout.min(PREDECESSOR_TIMEOUT);
        let options = self.closing_options(successor).session_timeout(timeout);
        let ensemble = ensemble.clone();
        let closing = async move {
            // Only now, because `successor` may end while it waits for a quorum.
            let Some(Record { session_id, password }) = file.take_predecessor() else { return };
            let closed = close_session(options, ensemble, session_id, password).await;
            if closed {
                tracing::info!(
                    %session_id,
                    "closed the session that this program's previous process has left open"
                );
            }
        };
        run_with_quorum(successor, closing).await;
    }

    /// Returns the options of a client that only closes an earlier session for `successor`.
    fn closing_options(&self, successor: &Client) -> Self {
        let mut options = self.clone().connect_timeout(CLOSE_TIMEOUT);
        options.history = successor.shared().handover.history();
        options.fail_fast = false;
        options.read_only = false;
        options.purpose = Purpose::Closing;
        options.runtime = Some(successor.runtime().clone());

        // The successor's server and address certainly can be reached; others may be down.
        options.used_addresses = successor.shared().handover.used_addresses();
        options.used_addresses.forget_newest();
        if let Some(server) = successor.shared().connected_server() {
            options.hosts = Hosts::NearestFirst(vec![server]);
        }
        options
    }
}

/// Runs `closing` now, unless `successor` is connected to a read-only server. Servers without a
/// quorum can close no session, so a task then waits for a quorum.
async fn run_with_quorum(successor: &Client, closing: impl Future<Output = ()> + Send + 'static) {
    if successor.state() != State::ConnectedReadOnly {
        closing.await;
        return;
    }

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

/// Closes a session within [`CLOSE_TIMEOUT`], and returns whether it has done so. Otherwise logs
/// why not.
async fn close_session(
    options: ConnectOptions,
    ensemble: ConnectString,
    session_id: SessionId,
    password: Secret,
) -> bool {
    // A server refuses a client that has seen newer data. That does not matter for closing the
    // session, and servers that were restored from a backup would refuse the client each time.
    let options = options.resume(SessionTicket::from_parts(session_id, password, Zxid::ZERO));
    let closing = async {
        let runtime = options.choose_runtime()?;
        let result = runtime.timeout(CLOSE_TIMEOUT, resume_and_close(options, ensemble)).await;
        result.unwrap_or_else(|_| Err(Error::timeout("close")))
    };

    match closing.await {
        Ok(true) => return true,
        Ok(false) => tracing::debug!(%session_id, "this program's previous session has ended"),
        Err(error) => tracing::warn!(
            %session_id,
            %error,
            "cannot confirm that this program's previous session is closed; its locks and \
             ephemeral nodes may exist until that session expires"
        ),
    }
    false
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

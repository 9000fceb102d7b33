//! Keeps a node or a watch registered in one session: requests it until a server accepts the
//! request, and again whenever the node or the watch no longer exists.

use std::ops::ControlFlow;
use std::sync::Weak;

use super::task::report;
use super::{Shared, SupervisorEvent};
use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::error::refusals::Refusals;
use crate::error::{Error, ErrorKind};

/// Work that a supervisor retries within one session. The implementations are `EphemeralKeeper` and
/// `EphemeralDeletion` in `ephemeral.rs`, and `WatchKeeper` in `watch.rs`.
pub(super) trait Registration: Send {
    /// What exists after a server has accepted the registration.
    type Registered: Send;

    /// Makes one attempt to register. It must be idempotent, because an earlier attempt may have
    /// taken effect although its reply was lost.
    fn request(
        &mut self,
        client: &Client,
    ) -> impl Future<Output = Result<Self::Registered, Error>> + Send;

    /// Waits until the registration has to be requested again. Returns `Break` if nothing is left
    /// to do in this session.
    fn hold(
        &mut self,
        client: &Client,
        registered: Self::Registered,
    ) -> impl Future<Output = ControlFlow<()>> + Send;

    fn path(&self) -> &str;

    /// Returns the log message for a refused request.
    fn refusal_message(&self) -> &'static str;

    /// Returns the event that reports a refusal to the user.
    fn refusal_event(&self, error: Error) -> SupervisorEvent;
}

/// Keeps a registration for as long as the session lives: requests it again after each refusal and
/// after each loss.
pub(super) async fn keep_registered(
    client: &Client,
    shared: &Weak<Shared>,
    mut registration: impl Registration,
) {
    let mut refusals = Refusals::default();
    // Whether the previous attempt has lost its connection, and a read has tested the next one.
    let mut is_connection_tested = false;

    loop {
        let error = match registration.request(client).await {
            Ok(registered) => {
                if refusals.is_any_reported() {
                    tracing::info!(
                        session_id = %client.session_id(),
                        path = registration.path(),
                        "a request of znode::Supervisor that was refused has succeeded"
                    );
                }
                refusals = Refusals::default();
                is_connection_tested = false;

                match registration.hold(client, registered).await {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(()) => return,
                }
            }
            // The supervisor spawns a new keeper in its next session.
            Err(error) if error.is_session_over() => return,
            Err(error) => error,
        };

        let kind = error.kind();
        let consequence = refusals.refused(&error, is_connection_tested, client.random());
        if consequence.is_reported {
            tracing::warn!(
                session_id = %client.session_id(),
                %error,
                retry_after = ?consequence.pause,
                "{}",
                registration.refusal_message()
            );
            report(shared, |_| registration.refusal_event(error));
        }
        client.runtime().sleep(consequence.pause).await;

        // A read-only server would refuse every retry.
        if kind == ErrorKind::NotReadOnly {
            client.until_writable().await;
        }

        // Any reply shows that the new connection works. If the next attempt breaks this
        // connection, too, the request is the cause.
        is_connection_tested = kind == ErrorKind::ConnectionLoss;
        if is_connection_tested {
            let _ = client.retry_idempotent(|| client.exists("/")).await;
        }
    }
}

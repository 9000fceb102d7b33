//! Keeps a registered node or watch in one session: requests it until a server accepts the request,
//! and again whenever the node or the watch does not exist any more.

use std::ops::ControlFlow;
use std::sync::Weak;

use super::task::report;
use super::{Shared, SupervisorEvent};
use crate::client::Client;
use crate::error::refusals::Refusals;
use crate::error::{Error, ErrorKind};

/// Something that a supervisor registers in every session: a node or a watch.
pub(super) trait Registration: Send {
    /// What exists after a server has accepted the registration.
    type Registered: Send;

    /// Makes one attempt to register. It must also succeed if an earlier attempt has taken effect
    /// although its reply was lost.
    fn request(
        &mut self,
        client: &Client,
    ) -> impl Future<Output = Result<Self::Registered, Error>> + Send;

    /// Waits until the registration has to be requested again. Returns `Break` if nothing is left
    /// to do in this session.
    fn hold(
        &mut self,
        client: &Client,
        held: Self::Registered,
    ) -> impl Future<Output = ControlFlow<()>> + Send;

    fn path(&self) -> &str;

    /// Returns the message for the log when a request is refused.
    fn failure(&self) -> &'static str;

    /// Returns the event that reports a refusal to the user.
    fn refused(&self, error: Error) -> SupervisorEvent;
}

/// Keeps a registration for as long as the session lives: requests it again after each refusal and
/// after each loss.
pub(super) async fn keep(
    client: &Client,
    shared: &Weak<Shared>,
    mut registration: impl Registration,
) {
    let mut refusals = Refusals::default();
    // Whether the connection has answered a read since the last one was lost.
    let mut is_proven = false;
    loop {
        let error = match registration.request(client).await {
            Ok(held) => {
                if refusals.is_any_reported() {
                    let what = "a request of znode::Supervisor that was refused has succeeded";
                    let path = registration.path();
                    tracing::info!(session_id = %client.session_id(), path, "{what}");
                }
                (refusals, is_proven) = (Refusals::default(), false);
                match registration.hold(client, held).await {
                    ControlFlow::Continue(()) => continue,
                    ControlFlow::Break(()) => return,
                }
            }
            Err(error) if error.is_session_over() => return,
            Err(error) => error,
        };
        let consequence = refusals.refused(&error, is_proven, client.random());
        let kind = error.kind();
        if consequence.is_reported {
            tracing::warn!(
                session_id = %client.session_id(),
                %error,
                retry_after = ?consequence.pause,
                "{}",
                registration.failure()
            );
            report(shared, |_| registration.refused(error));
        }
        client.runtime().sleep(consequence.pause).await;
        if kind == ErrorKind::NotReadOnly {
            client.until_writable().await;
        }
        let is_lost = kind == ErrorKind::ConnectionLoss;
        if is_lost {
            // Any answer will do. If the next attempt breaks this connection, too, the request is
            // the cause.
            let _ = client.retry_idempotent(|| client.exists("/")).await;
        }
        is_proven = is_lost;
    }
}

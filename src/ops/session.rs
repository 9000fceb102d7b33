//! Opens and closes a session.

use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::connect::options::ConnectOptions;
use crate::error::Error;
use crate::io::rt::budget::SpendBudget;
use crate::io::shared::cleanups::Undoings;
use crate::proto::SessionId;
use crate::session::Ending;

/// How long `close` waits at most until the items of cancelled calls are back in their queues. That
/// takes about five round trips.
const UNDO_TIME_MAX: Duration = Duration::from_secs(2);

/// # Opening and closing a session
impl Client {
    /// Connects to an ensemble and opens a session, with the defaults of [`ConnectOptions`].
    ///
    /// `connect_string` contains the servers, and optionally a chroot, the node below which the
    /// client works; see [`ConnectString`](crate::ConnectString).
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), znode::Error> {
    /// let client = znode::Client::connect("zk1:2181,zk2:2181/billing").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - `InvalidConnectString`, before anything is sent;
    /// - `Tls(NotConfigured)` if a server has the `tls://` scheme, which needs
    ///   `ConnectOptions::tls` (the `tls` feature);
    /// - `ConnectTimeout` if no server has confirmed the session within 10 seconds. The message
    ///   says for each server why it could not be used.
    ///
    /// # Cancel safety
    /// If the future is dropped after a session was opened, this session is closed.
    ///
    /// # Panics
    /// In a tokio runtime without time or IO, unless the client has its own thread.
    pub async fn connect(connect_string: &str) -> Result<Self, Error> {
        ConnectOptions::new().connect(connect_string).await
    }

    /// Closes the session: the servers delete its ephemeral nodes and remove its watches.
    /// Requests that were [queued](crate#order) before `close` are still executed. Every later one
    /// fails with `Closed`, even through another handle to this session.
    ///
    /// If a queue's unfinished `take` has an item, a connected client first returns that item. This
    /// delays the close by at most two seconds, during which requests are still executed.
    ///
    /// If the session has already ended for this client, there is nothing to close, and this method
    /// returns `Ok`; [`ConnectOptions::replace`] closes such a session if the servers still keep
    /// it. If the connected server does not reply, this method returns an error after up to two
    /// thirds of the session timeout.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// client.close().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `ConnectionLoss` if no server has confirmed that the session is closed, for example because
    /// the client has no connection at this time, or because the server refuses the request without
    /// a login. The session then ends when its timeout has passed, at the latest. All handles to
    /// the session are closed nevertheless.
    ///
    /// # Cancel safety
    /// The work begins when this method is called; dropping the future does not cancel it.
    pub fn close(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.shared().announce_close();
        let was_open = !self.state().is_terminal();
        self.queue_close_after_undoings();

        let shared = Arc::clone(&self.handle.shared);
        async move {
            if !was_open {
                SpendBudget::default().await;
            }
            shared.ended().await;
            match shared.ending() {
                // No server has confirmed a session, so no request was sent.
                _ if shared.established().session_id == SessionId::NONE => Ok(()),
                Some(Ending::LeftToExpire) => Err(Error::close_failed(shared.last_error())),
                Some(Ending::RuntimeEnded) => Err(Error::close_unconfirmed()),
                // The session has ended during the call, but only for this client. The servers may
                // still keep it, with its nodes.
                Some(Ending::Expired | Ending::AuthFailed)
                    if was_open && !shared.handover.is_end_confirmed() =>
                {
                    Err(Error::close_unconfirmed())
                }
                _ => Ok(()),
            }
        }
    }

    fn queue_close_after_undoings(&self) {
        let undoings = self.session_local::<Undoings>();
        if undoings.is_empty() || !self.state().is_connected() {
            self.handle.close();
            return;
        }

        let client = self.for_background();
        self.runtime().spawn(async move {
            // An undo that is too late fails with the session, and reports that itself.
            let _ = client.runtime().timeout(UNDO_TIME_MAX, undoings.until_ended()).await;
            client.handle.close();
        });
    }
}

//! Opens and closes a session.

use std::future::Future;
use std::sync::Arc;

use crate::client::Client;
use crate::client::session_ticket::SessionTicket;
use crate::connect::options::ConnectOptions;
use crate::error::Error;
use crate::proto::SessionId;
use crate::session::Ending;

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
    /// The request is queued when this method is called; dropping the future does not cancel it.
    pub fn close(&self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.shared().announce_close();
        let was_open = !self.state().is_terminal();
        self.handle.close();

        let shared = Arc::clone(&self.handle.shared);
        async move {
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

    /// Stops this client and all other handles to its session, but does not close the session: the
    /// servers keep it until its timeout has passed. Another client can resume it with
    /// [`ConnectOptions::resume`]. Requests that were [queued](crate#order) before `detach` are
    /// completed first.
    ///
    /// The ephemeral nodes of the session remain, and this client cannot delete them any more. If
    /// the next process needs none of them, call [`close`](Self::close) instead.
    ///
    /// **Recipes delete their nodes in the background, and `detach` does not wait for that.** No
    /// recipe takes over a lock, a claim of an item or a part that it finds in a resumed session.
    /// So no client, not even the next process, gets that lock, item or part until the session
    /// ends. Avoid that in three steps:
    ///
    /// 1. End the recipes whose nodes must not stay, and drop their handles. Keep the other handles
    ///    until `detach` has returned.
    /// 2. Poll [`get_ephemerals("/")`](Self::get_ephemerals) until it shows only the nodes to keep,
    ///    and witnesses, whose names end in `-witness`. Call it inside
    ///    [`retry_idempotent`](Self::retry_idempotent), with a client whose chroot contains all
    ///    recipes. It needs ZooKeeper 3.6.
    /// 3. Call `detach`. If step 2 takes too long, close the session instead.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::ConnectOptions;
    ///
    /// let ticket = client.detach().await?;
    /// let again = ConnectOptions::new().resume(ticket).connect("zk1:2181").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - The reason why the session has ended, if it ended before the client was detached;
    /// - `InvalidConfig` if the client has a session file, and cannot empty it. The client is then
    ///   not detached.
    ///
    /// # Cancel safety
    /// The request is queued when this method is called; dropping the future does not cancel it.
    pub fn detach(&self) -> impl Future<Output = Result<SessionTicket, Error>> + Send + use<> {
        // First, or this program's next start could close the session under its new owner.
        let withdrawn = self.shared().stored_ticket.withdraw();
        if withdrawn.is_ok() {
            self.shared().submissions.detach();
        }

        let shared = Arc::clone(&self.handle.shared);
        async move {
            withdrawn.map_err(Error::detach_failed)?;
            shared.ended().await;
            match shared.ending() {
                Some(Ending::Detached) | None => {
                    Ok(SessionTicket::new(shared.established(), shared.last_zxid()))
                }
                Some(ending) => Err(Error::ended("detach", ending)),
            }
        }
    }

    /// Returns whether the client was [detached](Self::detach). A detached client cannot be used
    /// any more, but its session was not closed.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// let ticket = client.detach().await?;
    /// assert!(client.is_detached() && ticket.session_id() == client.session_id());
    /// # Ok(())
    /// # }
    /// ```
    pub fn is_detached(&self) -> bool {
        self.shared().ending() == Some(Ending::Detached)
    }
}

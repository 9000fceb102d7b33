//! Hands a session over, after the nodes that the application has given up are deleted.

use std::time::Duration;

use futures::future::{Either, ready};

use crate::client::Client;
use crate::client::internals::ClientInternals;
use crate::client::session_ticket::SessionTicket;
use crate::error::{Error, ErrorKind, with_advice};
use crate::framework::sweeper::Unswept;
use crate::io::rt::budget::yield_on_error;
use crate::session::Ending;
use crate::types::state::State;

const NAME: &str = "detach";

/// How often `detach` checks whether the sweeper has finished. Its rounds are further apart.
const SWEEPER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// # Handing a session over
impl Client {
    /// Stops this client and all other handles to its session, but does not close the session: the
    /// servers keep it until its timeout has passed. Another client can resume it with
    /// [`ConnectOptions::resume`](crate::ConnectOptions::resume).
    ///
    /// Dropped guards, deliveries, memberships and other handles delete their nodes in the
    /// background. This method first waits for those deletions, for at most one session timeout.
    /// Other handles still work meanwhile. Requests that were [queued](crate#order) before `detach`
    /// are completed, too.
    ///
    /// The other ephemeral nodes of the session remain, except for idle witnesses, and this client
    /// cannot delete them any more. So keep a handle until `detach` has returned if its node must
    /// stay, and drop it before the call otherwise. No recipe takes over a lock, a claim of an item
    /// or a part that it finds in a resumed session, so such a node blocks all clients until the
    /// session ends. If the next process needs no node, call [`close`](Self::close) instead.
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
    /// - `Timeout` if a node that was given up is not deleted in time, for example because the
    ///   servers refuse that. This error is returned without waiting if a server that has fallen
    ///   silent can still create such a node, which the client expects for five minutes;
    /// - `InvalidConfig` if the client has a session file, and cannot empty it.
    ///
    /// After the last two, the client is not detached. Call this method again later, or close the
    /// session, which deletes all its ephemeral nodes.
    ///
    /// # Cancel safety
    /// The work begins when this method is called; dropping the future does not cancel it.
    pub fn detach(&self) -> impl Future<Output = Result<SessionTicket, Error>> + Send + use<> {
        // What the listeners give up must be among the deletions for which this call waits.
        if self.state() == State::Connected {
            self.shared().announce_detach();
        }

        let has_deletions =
            !self.runtime().cleanups().is_empty() || Unswept::last_expected(self).is_some();
        let queued = if has_deletions {
            let task = self.for_background().queue_detach_after_deletions();
            Either::Left(self.runtime().spawn(task))
        } else {
            Either::Right(ready(Ok(self.queue_detach())))
        };

        // On a client's own thread, the drop of the last handle would close the session.
        let client = self.clone();
        async move {
            // The task ends when the client's runtime shuts down, which also ends the session.
            let queued =
                queued.await.unwrap_or_else(|_| Err(Error::ended(NAME, Ending::RuntimeEnded)));
            yield_on_error(queued).await?;

            let shared = client.shared();
            shared.ended().await;
            match shared.ending() {
                Some(Ending::Detached) | None => {
                    Ok(SessionTicket::new(shared.established(), shared.last_zxid()))
                }
                Some(ending) => yield_on_error(Err(Error::ended(NAME, ending))).await,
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

    async fn queue_detach_after_deletions(self) -> Result<(), Error> {
        let deleted = tokio::select! {
            biased;
            // The caller gets the reason for this end.
            () = self.shared().ended() => Ok(()),
            deleted = self.until_deleted() => deleted,
        };

        let queued = deleted.and_then(|()| self.queue_detach());
        // The caller may have dropped its future.
        if let Err(error) = &queued {
            tracing::warn!(session_id = %self.session_id(), %error, "the client is not detached");
        }
        queued
    }

    /// Waits until the nodes that the application has given up are deleted.
    async fn until_deleted(&self) -> Result<(), Error> {
        let runtime = self.runtime();
        let timeout = self.session_timeout();
        let deadline = runtime.now() + timeout;

        loop {
            if runtime.timeout_at(deadline, runtime.cleanups().until_ended()).await.is_err() {
                return Err(not_deleted(&format!("a deletion has not ended within {timeout:?}")));
            }

            // A cleanup that could not delete its node has left it to the sweeper.
            let Some(node) = Unswept::last_expected(self) else { return Ok(()) };
            let path = &node.path;
            if node.expected_until > deadline {
                return Err(not_deleted(&format!("a silent server may still create {path}")));
            }
            if runtime.now() >= deadline {
                return Err(not_deleted(&format!("{path} was not deleted within {timeout:?}")));
            }

            // The node counts as long as this reference exists.
            drop(node);
            runtime.sleep(SWEEPER_CHECK_INTERVAL).await;
        }
    }

    fn queue_detach(&self) -> Result<(), Error> {
        // First, or this program's next start could close the session under its new owner.
        self.shared().stored_ticket.withdraw().map_err(Error::detach_failed)?;
        // Without a connection, the listeners' requests would make `detach` wait for one.
        if self.state() == State::Connected {
            self.shared().announce_detach();
        }
        self.shared().submissions.detach();
        Ok(())
    }
}

fn not_deleted(reason: &str) -> Error {
    let advice = format!("{reason}; detach the client later, or close the session instead");
    with_advice(Error::refused(NAME, ErrorKind::Timeout), advice)
}

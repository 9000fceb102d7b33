//! Error handling of supervised recipes, which continue after errors: each kind of error is
//! reported once, and the recipe waits until another attempt makes sense.

use std::fmt;

use znode::__private::ClientInternals;
use znode::__private::refusals::{self, ErrorClass};
use znode::{Client, Error, ErrorKind};

use super::sessions::{SessionError, Sessions};

/// The errors of a recipe since its last success. The client's policy decides, and this type waits.
pub(crate) struct Refusals<E: SessionError> {
    policy: refusals::Refusals<E::Kind>,
    /// Whether the newest error came from a read-only server.
    is_read_only: bool,
}

impl<E: SessionError> Refusals<E> {
    pub(crate) fn new() -> Self {
        Self { policy: refusals::Refusals::of_recipe(), is_read_only: false }
    }

    /// Records an error. Returns whether it is the first of its kind since the last success, so
    /// that the caller reports each kind once.
    pub(crate) fn record(&mut self, error: &E) -> bool {
        let cause = error.client_error();
        self.is_read_only = cause.map(Error::kind) == Some(ErrorKind::NotReadOnly);
        self.policy.record(error.kind(), cause)
    }

    /// Records that the newest attempt has itself broken the connection.
    pub(crate) fn mark_disruptive(&mut self) {
        self.policy.mark_disruptive();
    }

    /// Waits until the next attempt is due, and until the client has left a read-only server that
    /// has refused the newest one.
    ///
    /// # Cancel safety
    /// If the future is dropped, the failed attempt still counts.
    pub(crate) async fn back_off(&mut self, client: &Client) {
        let delay = self.policy.next_delay(client.random());
        client.runtime().sleep(delay).await;
        if self.is_read_only {
            client.until_writable().await;
        }
    }
}

impl<E: SessionError> fmt::Debug for Refusals<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Refusals").finish_non_exhaustive()
    }
}

/// The sessions in which a recipe works, and the errors that have interrupted it.
#[derive(Debug)]
pub(crate) struct Interruption<E: SessionError> {
    sessions: Sessions,
    refusals: Refusals<E>,
}

impl<E: SessionError> Interruption<E> {
    pub(crate) fn new(sessions: Sessions) -> Self {
        Self { sessions, refusals: Refusals::new() }
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// Waits until another attempt makes sense: in the next session if this one has ended,
    /// otherwise after a backoff. Before that, calls `report` if no error of this kind was reported
    /// since the last success.
    ///
    /// # Errors
    /// Returns `error` if there will be no other attempt.
    pub(crate) async fn recover(&mut self, error: E, report: impl FnOnce(&E)) -> Result<(), E> {
        if !self.sessions.is_supervised() || error.is_invalid() || self.sessions.is_final(&error) {
            return Err(error);
        }

        if self.refusals.record(&error) {
            report(&error);
        }

        if !error.is_session_over() {
            self.refusals.back_off(self.sessions.client()).await;
            return Ok(());
        }
        self.next_session(error).await
    }

    /// Waits until another attempt makes sense: in the next session if this one has ended, or in
    /// this session after a temporary refusal.
    ///
    /// # Errors
    /// Returns `error` if it has another cause, or if there will be no other session.
    pub(crate) async fn recover_if_busy(&mut self, error: E) -> Result<(), E> {
        let is_temporary = error.client_error().is_some_and(is_busy);
        if !is_temporary || !self.sessions.is_supervised() {
            return self.next_session(error).await;
        }

        // The error is not reported, but it decides the length of the backoff.
        self.refusals.record(&error);
        self.refusals.back_off(self.sessions.client()).await;
        Ok(())
    }

    /// Waits for the next session that accepts writes, if `error` has ended this one.
    async fn next_session(&mut self, error: E) -> Result<(), E> {
        if !error.is_session_over() {
            return Err(error);
        }

        let has_next_session = self.sessions.advance_to_writable().await;
        if !has_next_session {
            return Err(error);
        }
        self.reset();
        Ok(())
    }

    /// Forgets the errors that were reported, because the recipe has succeeded. So the next error
    /// is reported again.
    pub(crate) fn reset(&mut self) {
        self.refusals = Refusals::new();
    }
}

/// Returns whether a refusal is temporary: it may end in the same session, without any action of an
/// operator.
pub(crate) fn is_busy(error: &Error) -> bool {
    ErrorClass::of(error) == ErrorClass::Busy
}

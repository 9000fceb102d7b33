//! An election as one participant sees it: the queue of all participants, in each session that this
//! participant has.

use znode::{Client, SessionId, Supervisor};

use crate::error::LockError;
use crate::guard::{Guard, LockOptions, lock_order};
use crate::lock::acquire::LockQueue;
use crate::lock::wait::{Wait, granted};
use crate::node::Mode;
use crate::node::sequence::Naming;
use crate::support::interruption::Interruption;
use crate::support::sessions::Sessions;
use crate::support::telemetry::LockKind;

/// An election as one participant sees it.
#[derive(Debug, Clone)]
pub(super) struct Election {
    /// The queue in the session in which this value was created.
    queue: LockQueue,
    sessions: Sessions,
}

impl Election {
    pub(super) fn new(client: &Client, path: String, naming: Naming) -> Self {
        Self::in_sessions(Sessions::of_client(client), path, naming)
    }

    pub(super) fn supervised(supervisor: &Supervisor, path: String, naming: Naming) -> Self {
        Self::in_sessions(Sessions::of_supervisor(supervisor), path, naming)
    }

    fn in_sessions(sessions: Sessions, path: String, naming: Naming) -> Self {
        let queue =
            LockQueue::new(sessions.client(), path, LockKind::Election, naming, Mode::Exclusive);
        Self { queue, sessions }
    }

    /// Sets the recipe under which the lock appears in metrics and logs.
    pub(super) fn with_kind(mut self, kind: LockKind) -> Self {
        self.queue.kind = kind;
        self
    }

    pub(super) fn with_id(mut self, id: &str) -> Self {
        self.queue = self.queue.with_id(id);
        self
    }

    pub(super) fn with_options(mut self, options: LockOptions) -> Self {
        self.queue = self.queue.with_options(options);
        self
    }

    pub(super) fn path(&self) -> &str {
        &self.queue.path
    }

    /// Returns the sessions in which this participant can take part, beginning with the current
    /// one.
    pub(super) fn sessions(&self) -> Sessions {
        self.sessions.at_current_session()
    }

    /// Returns the election's queue, for a call that [only reads](Sessions::reader).
    pub(super) async fn current_queue(&self) -> LockQueue {
        self.queue.in_session(&self.sessions.reader().await)
    }

    /// Returns the election's queue in the current session of `sessions`.
    pub(super) fn queue_in(&self, sessions: &Sessions) -> LockQueue {
        self.queue.in_session(sessions.client())
    }

    /// Waits until a started supervisor has its first session, unless the path is invalid.
    pub(super) async fn until_opened(&self, sessions: &Sessions) {
        if znode::path::validate(self.path()).is_ok() {
            sessions.until_opened().await;
        }
    }

    /// Waits until this participant leads. A supervised participant tries again after each error,
    /// so that it does not miss all later elections because of a refusal that lasts for a while.
    ///
    /// # Errors
    /// As [`wait_for_retry`](Self::wait_for_retry).
    pub(super) async fn lead_with_retries(
        &self,
        interruption: &mut Interruption<LockError>,
    ) -> Result<Guard, LockError> {
        loop {
            match self.acquire(interruption.sessions()).await {
                Ok(guard) => return Ok(guard),
                Err(error) => self.wait_for_retry(interruption, error).await?,
            }
        }
    }

    /// Waits until another attempt makes sense: in the next session if this one has ended, and
    /// otherwise after a backoff. Logs each kind of refusal once.
    ///
    /// # Errors
    /// Returns `error` if the participant is not supervised, if the path of the election is
    /// invalid, or if there will be no other session.
    pub(super) async fn wait_for_retry(
        &self,
        interruption: &mut Interruption<LockError>,
        error: LockError,
    ) -> Result<(), LockError> {
        let session_id = interruption.sessions().client().session_id();
        interruption.recover(error, |error| self.log_refusal(session_id, error)).await
    }

    /// Logs why this participant has to try again. The end of a session is logged by the client.
    pub(super) fn log_refusal(&self, session_id: SessionId, error: &LockError) {
        if !error.is_session_over() {
            tracing::warn!(
                %session_id,
                path = self.path(),
                %error,
                "cannot take part in an election; retrying with backoff"
            );
        }
    }

    /// Waits until this participant leads, in this session or a later one. Unlike
    /// [`lead_with_retries`](Self::lead_with_retries), it returns a permanent error.
    pub(super) async fn lead(&self) -> Result<Guard, LockError> {
        let mut interruption = Interruption::new(self.sessions());
        loop {
            match self.acquire(interruption.sessions()).await {
                Ok(guard) => return Ok(guard),
                Err(error) => interruption.recover_if_busy(error).await?,
            }
        }
    }

    /// Waits in the current session until this participant leads.
    pub(super) async fn acquire(&self, sessions: &Sessions) -> Result<Guard, LockError> {
        self.until_opened(sessions).await;
        let queue = self.queue_in(sessions);

        // Boxed, because the future would take up memory for the whole leadership.
        let acquiring = Box::pin(lock_order::independent(queue.acquire(Wait::UntilAcquired)));
        acquiring.await.map(granted)
    }
}

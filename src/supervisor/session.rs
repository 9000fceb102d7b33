//! The sessions of a supervisor, with their generations.

use std::pin::pin;

use super::Supervisor;
use crate::client::Client;
use crate::io::rt::budget::SpendBudget;
use crate::types::state::State;

/// One session of a [`Supervisor`]: the client and the generation; see [`Supervisor::session`].
///
/// ```no_run
/// # fn example(supervisor: znode::Supervisor) {
/// use znode::SupervisedSession;
///
/// let SupervisedSession { client, generation, .. } = supervisor.session();
/// println!("session {} is number {generation}", client.session_id());
/// # }
/// ```
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct SupervisedSession {
    /// The client of this session. It ends with the session.
    pub client: Client,
    /// The number of sessions that the supervisor had before this one.
    pub generation: u64,
}

impl Supervisor {
    /// Returns the state of the supervisor, without a request:
    ///
    /// - `Connecting` while it has no session, before the first one or between two;
    /// - `Connected`, `ConnectedReadOnly` or `Suspect`: the [state](Client::state) of the current
    ///   session, by the clock;
    /// - `Closed` once it is closed, or its runtime has stopped. This is its only terminal state.
    ///
    /// ```no_run
    /// # fn example(supervisor: znode::Supervisor) {
    /// println!("ZooKeeper: {}", supervisor.state()); // for a status page
    /// # }
    /// ```
    pub fn state(&self) -> State {
        let current = self.shared.current.lock();
        let state = current.client.state();

        if current.is_closed {
            State::Closed
        } else if state.is_terminal() {
            // Only the session has ended, and the supervisor opens the next one.
            State::Connecting
        } else {
            state
        }
    }

    /// Returns the client and the generation of the current session. While the supervisor opens a
    /// new session, this method returns the previous session, and all requests of its client fail.
    /// Before the [first session](Self::start), it returns that session, whose requests wait.
    ///
    /// ```no_run
    /// # async fn serve(client: &znode::Client) {}
    /// # async fn example(supervisor: znode::Supervisor) {
    /// let mut session = supervisor.session();
    /// loop {
    ///     serve(&session.client).await; // returns when the session has ended
    ///     let Some(next) = supervisor.next_session(session.generation).await else { break };
    ///     println!("going on in session {}", next.generation);
    ///     session = next;
    /// }
    /// # }
    /// ```
    pub fn session(&self) -> SupervisedSession {
        let current = self.shared.current.lock();
        let client = self.view.apply(&current.client);
        let generation = current.generation;
        drop(current);

        SupervisedSession { client: client.with_owner(self.owner.as_ref()), generation }
    }

    /// Waits until there is a session with a higher generation than `generation`, and returns the
    /// newest session. Returns at once if there already is such a session, so a caller cannot miss
    /// a session between two calls. Returns `None` once the supervisor is closed.
    ///
    /// # Cancel safety
    /// Cancel safe: it only waits.
    pub async fn next_session(&self, generation: u64) -> Option<SupervisedSession> {
        loop {
            // This comes before the checks, so that no notification in between is missed.
            let mut opened = pin!(self.shared.opened.notified());
            opened.as_mut().enable();

            let session = self.session();
            if session.generation > generation && !session.client.state().is_terminal() {
                return Some(session);
            }
            // The channel is closed when the supervisor's task has ended.
            if self.shared.commands.is_closed() {
                SpendBudget::default().await;
                return None;
            }

            opened.await;
        }
    }
}

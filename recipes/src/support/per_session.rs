//! Keeps the state of a recipe's handle for the current session, and chooses the session of a call.
//!
//! A call uses the session that is current when it begins, and no write that may have happened is
//! repeated in another session. A handle without a supervisor has only one state.

use std::fmt;
use std::sync::Arc;

use futures::stream::{BoxStream, Stream};
use tokio::time::Instant;
use znode::__private::{ClientInternals, Mutex, SpendBudget, with_advice};
use znode::{Client, Error, ErrorKind, Outcome, SessionId, Supervisor};

use super::sessions::{SessionError, Sessions, in_each_session};
use super::short_limits::REPLY_TIME;
use super::waiting_calls::WaitingCalls;

/// A recipe in one session: its settings, and what it remembers, such as lists and witnesses.
pub(crate) trait SessionState: Send + Sync + 'static {
    type Error: SessionError + From<Error> + Send + 'static;

    fn client(&self) -> &Client;

    fn path(&self) -> &str;

    /// Returns a state with the same settings that uses `client`, and remembers nothing.
    fn in_session(&self, client: &Client) -> Self;
}

/// The contents of a recipe's handle. Clones share the state of each session.
pub(crate) struct PerSession<T> {
    /// The state for the only session. With a supervisor, this is only the template for the states,
    /// and sends no request.
    base: Arc<T>,
    /// `None` without a supervisor.
    states: Option<Arc<States<T>>>,
}

/// The sessions of a supervised handle, and the state for the newest one that a call has used.
struct States<T> {
    sessions: Sessions,
    newest: Mutex<Option<GenerationState<T>>>,
    waiting: WaitingCalls<T>,
}

/// The generation of a session, and the state for it.
type GenerationState<T> = (u64, Arc<T>);

impl<T: SessionState> PerSession<T> {
    /// Creates a handle for the session of `state` alone.
    pub(crate) fn new(state: T) -> Self {
        Self { base: Arc::new(state), states: None }
    }

    /// Returns a handle with the same settings for all sessions of `supervisor`, with its view.
    pub(crate) fn supervised(self, supervisor: &Supervisor) -> Self {
        self.in_sessions(Sessions::of_supervisor(supervisor))
    }

    /// Changes the settings of this handle, and not those of its clones.
    pub(crate) fn with(mut self, change: impl FnOnce(&mut T)) -> Self
    where
        T: Clone,
    {
        change(Arc::make_mut(&mut self.base));
        match self.states.take() {
            Some(old) => self.in_sessions(old.sessions.clone()),
            None => self,
        }
    }

    /// Returns a state for reading the settings. Its session may have ended.
    pub(crate) fn settings(&self) -> &T {
        &self.base
    }

    /// Returns the state for a call that does not wait for other clients. Between two sessions,
    /// waits for the next one. If there is no next one, the requests of the state say why.
    ///
    /// # Errors
    /// `Timeout` after one session timeout without a session.
    pub(crate) async fn current(&self) -> Result<Arc<T>, T::Error> {
        let (_, state) = self.newest();
        if !self.lacks_session(&state) {
            self.begin_waiting_calls(&state);
            self.yield_if_invalid().await;
            return Ok(state);
        }

        let timeout = state.client().session_timeout();
        let deadline = state.client().runtime().now().checked_add(timeout);
        // Boxed, because few calls have to wait for a session.
        if let Some((_, opened)) = Box::pin(self.await_session(None, deadline)).await {
            self.begin_waiting_calls(&opened);
            return Ok(opened);
        }

        let error = Error::new(ErrorKind::Timeout, "wait for a session", Outcome::NotSent);
        let advice = format!("the supervisor has opened no session within {timeout:?}");
        Err(with_advice(error.with_path(Some(state.path())), advice).into())
    }

    /// Runs a change in the session that [`current`](Self::current) chooses. Changes that wait for
    /// a session get their first poll in the order in which they began, and before any later one.
    ///
    /// # Errors
    /// As `current`, or the error of `call`.
    ///
    /// # Cancel safety
    /// As the future of `call`.
    pub(crate) async fn in_order<R, F>(
        &self,
        call: impl FnOnce(Arc<T>) -> F + Send + 'static,
    ) -> Result<R, T::Error>
    where
        R: Send + 'static,
        F: Future<Output = Result<R, T::Error>> + Send + 'static,
    {
        let (_, state) = self.newest();
        let Some(states) = self.states.as_ref().filter(|_| self.lacks_session(&state)) else {
            self.begin_waiting_calls(&state);
            return call(state).await;
        };

        let waiting = states.waiting.push(call);
        // Boxed, because few calls have to wait for a session.
        let timeout = Box::pin(self.current()).await.err();
        // Another caller may have begun the call just after its timeout.
        match waiting.into_begun() {
            Some(rest) => rest.await,
            None => Err(timeout.expect("`current` begins all waiting calls, unless it fails")),
        }
    }

    /// Returns a handle for the session of `client` alone. If that is the current session of this
    /// handle, both share their state.
    pub(crate) fn in_session_of(&self, client: &Client) -> Self {
        Self { base: self.state_in(client), states: None }
    }

    /// Returns the state of the handle that [`in_session_of`](Self::in_session_of) returns.
    pub(crate) fn state_in(&self, client: &Client) -> Arc<T> {
        let (_, state) = self.newest();
        if state.client().session_id() == client.session_id() {
            return state;
        }
        Arc::new(state.in_session(client))
    }

    /// Runs a call that waits for other clients, as [`wait_until`](Self::wait_until) does, but
    /// without a deadline.
    pub(crate) async fn wait<R, F: Future<Output = Result<R, T::Error>>>(
        &self,
        call: impl FnMut(Arc<T>) -> F,
    ) -> Result<R, T::Error> {
        let output = self.wait_until(None, call).await?;
        Ok(output.expect("only a deadline ends the wait for a session"))
    }

    /// Runs a call that waits for other clients. If its session ends, runs it again in the next
    /// one, unless it [may have written](SessionError::may_have_written). Returns `None` if there
    /// is no session at `deadline`, or for the first run after [`REPLY_TIME`] if that is later.
    /// Within a session, the call has to keep the deadline itself.
    ///
    /// # Cancel safety
    /// As the futures of `call`.
    pub(crate) async fn wait_until<R, F: Future<Output = Result<R, T::Error>>>(
        &self,
        deadline: Option<Instant>,
        mut call: impl FnMut(Arc<T>) -> F,
    ) -> Result<Option<R>, T::Error> {
        self.yield_if_invalid().await;
        let mut session = self.newest_if_usable();
        if session.is_none() {
            // A call that does not wait for other clients waits for a session, too.
            let earliest = self.base.client().runtime().now() + REPLY_TIME;
            let deadline = deadline.map(|deadline| deadline.max(earliest));
            // Boxed, because few calls have to wait for a session.
            session = Box::pin(self.await_session(None, deadline)).await;
        }

        while let Some((generation, state)) = session {
            let error = match call(state).await {
                Ok(output) => return Ok(Some(output)),
                // The call has written nothing that outlasts the session, so it can begin again.
                Err(error) if error.is_session_over() && !error.may_have_written() => error,
                Err(error) => return Err(error),
            };

            session = Box::pin(self.await_session(Some(generation), deadline)).await;
            // There will be no other session: the handle has no supervisor, or that is closed.
            if session.as_ref().is_some_and(|(next, _)| *next == generation) {
                return Err(error);
            }
        }
        Ok(None)
    }

    /// Returns a stream that consists of the streams that `begin` returns; see [`in_each_session`].
    pub(crate) fn stream<S, R: Send + 'static>(
        &self,
        begin: impl Fn(Arc<T>) -> S + Send + 'static,
    ) -> BoxStream<'static, Result<R, T::Error>>
    where
        S: Stream<Item = Result<R, T::Error>> + Send + Unpin + 'static,
    {
        let handle = self.clone();
        in_each_session(self.sessions(), move |_| {
            let (_, state) = handle.newest();
            begin(state)
        })
    }

    pub(crate) fn supervisor(&self) -> Option<&Supervisor> {
        self.states.as_ref()?.sessions.supervisor()
    }

    /// Returns the sessions of this handle, beginning with the current one.
    pub(crate) fn sessions(&self) -> Sessions {
        match &self.states {
            Some(states) => states.sessions.at_current_session(),
            None => Sessions::of_client(self.base.client()),
        }
    }

    fn in_sessions(self, sessions: Sessions) -> Self {
        let states = States { sessions, newest: Mutex::new(None), waiting: WaitingCalls::new() };
        Self { states: Some(Arc::new(states)), ..self }
    }

    fn begin_waiting_calls(&self, state: &Arc<T>) {
        if let Some(states) = &self.states {
            states.waiting.begin_all(state);
        }
    }

    /// Uses tokio's cooperative budget if the call is about to fail because of its path.
    async fn yield_if_invalid(&self) {
        if znode::path::validate(self.base.path()).is_err() {
            SpendBudget::default().await;
        }
    }

    /// Returns the state for the newest session, which may have ended, or may not be open yet.
    fn newest(&self) -> GenerationState<T> {
        let Some(states) = &self.states else { return (0, Arc::clone(&self.base)) };
        let mut newest = states.newest.lock();
        let session = states.sessions.at_current_session();

        // What a state remembers is valid only in its own session.
        if newest.as_ref().is_some_and(|(generation, _)| *generation != session.generation()) {
            *newest = None;
        }
        let (generation, state) = newest.get_or_insert_with(|| {
            (session.generation(), Arc::new(self.base.in_session(session.client())))
        });
        (*generation, Arc::clone(state))
    }

    /// Returns the state for the newest session, or `None` if a call has to wait for a session.
    fn newest_if_usable(&self) -> Option<GenerationState<T>> {
        let (generation, state) = self.newest();
        if self.lacks_session(&state) { None } else { Some((generation, state)) }
    }

    /// Returns whether a call has to wait for a session. One with an invalid path fails at once.
    fn lacks_session(&self, state: &T) -> bool {
        let client = state.client();
        self.states.is_some()
            && (client.state().is_terminal() || client.session_id() == SessionId::NONE)
            && znode::path::validate(state.path()).is_ok()
    }

    /// Waits for an open session, other than that of the generation `ended`. Returns the last
    /// session if there will be none, and `None` at `deadline`.
    async fn await_session(
        &self,
        ended: Option<u64>,
        deadline: Option<Instant>,
    ) -> Option<GenerationState<T>> {
        if self.states.is_some() {
            let sessions = self.sessions();
            let runtime = sessions.client().runtime().clone();
            let waiting = sessions.until_open(ended);
            match deadline {
                Some(deadline) => runtime.timeout_at(deadline, waiting).await.ok()?,
                None => waiting.await,
            }
        }
        Some(self.newest())
    }
}

/// Shows the path and the sessions. What the state remembers is of no use in an application's log.
impl<T: SessionState> fmt::Debug for PerSession<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {:?}", self.base.path(), self.sessions())
    }
}

impl<T> Clone for PerSession<T> {
    fn clone(&self) -> Self {
        Self { base: Arc::clone(&self.base), states: self.states.clone() }
    }
}

//! Keeps the state of a recipe's handle for the present session, and chooses the session of a call.
//!
//! A call uses the session that is current when it begins, and no write that may have happened is
//! repeated in another session. A handle without a supervisor has only one state.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use futures::stream::{BoxStream, Stream};
use tokio::time::Instant;
use znode::{Client, Error, ErrorKind, Outcome, SessionId, Supervisor};

use super::sessions::{SessionError, Sessions, in_each_session};

/// A recipe in one session: its settings, and what it remembers, such as lists and witnesses.
pub(crate) trait SessionState: Send + Sync + 'static {
    type Error: SessionError + From<Error> + Send + 'static;

    fn client(&self) -> &Client;

    fn path(&self) -> &str;

    /// Returns a state with the same settings that uses `client`, and remembers nothing.
    fn in_session(&self, client: &Client) -> Self;
}

/// The inside of a recipe's handle. Clones share the state of each session.
pub(crate) struct PerSession<T> {
    /// With a supervisor, this is only the model for the states, and sends no request.
    first: Arc<T>,
    /// `None` without a supervisor.
    states: Option<Arc<States<T>>>,
}

/// The sessions of a supervised handle, and the state for the newest one that a call has used.
struct States<T> {
    sessions: Sessions,
    newest: Mutex<Option<Current<T>>>,
}

/// The generation of a session, and the state for it.
type Current<T> = (u64, Arc<T>);

impl<T: SessionState> PerSession<T> {
    /// Creates a handle for the session of `state` alone.
    pub(crate) fn new(state: T) -> Self {
        Self { first: Arc::new(state), states: None }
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
        change(Arc::make_mut(&mut self.first));
        match self.states.take() {
            Some(old) => self.in_sessions(old.sessions.clone()),
            None => self,
        }
    }

    /// Returns a state for reading the settings. Its session may have ended.
    pub(crate) fn settings(&self) -> &T {
        &self.first
    }

    /// Returns the state for a call that does not wait for other clients. Between two sessions,
    /// waits for the next one. If there is no next one, the requests of the state say why.
    ///
    /// # Errors
    /// `Timeout` after one session timeout without a session.
    pub(crate) async fn current(&self) -> Result<Arc<T>, T::Error> {
        let (_, state) = self.present();
        if !self.lacks_session(&state) {
            return Ok(state);
        }
        let limit = state.client().session_timeout();
        let opened =
            Box::pin(self.opened(None, state.client().runtime().now().checked_add(limit))).await;
        opened.map(|(_, state)| state).ok_or_else(|| {
            let error = Error::new(ErrorKind::Timeout, "wait for a session", Outcome::NotSent);
            let cause = format!("the supervisor has opened no session within {limit:?}");
            error.with_path(Some(state.path())).with_advice(cause).into()
        })
    }

    /// Runs a call that waits for other clients, as [`wait_until`](Self::wait_until) does, but
    /// without a limit.
    pub(crate) async fn wait<R, F: Future<Output = Result<R, T::Error>>>(
        &self,
        call: impl FnMut(Arc<T>) -> F,
    ) -> Result<R, T::Error> {
        Ok(self.wait_until(None, call).await?.expect("only a deadline ends the wait for a session"))
    }

    /// Runs a call that waits for other clients. If its session ends, runs it again in the next
    /// one, unless it [may have written](SessionError::may_have_written). Returns `None` if there
    /// is no session at `deadline`. Within a session, the call has to keep the deadline itself.
    ///
    /// # Cancel safety
    /// As the futures of `call`.
    pub(crate) async fn wait_until<R, F: Future<Output = Result<R, T::Error>>>(
        &self,
        deadline: Option<Instant>,
        mut call: impl FnMut(Arc<T>) -> F,
    ) -> Result<Option<R>, T::Error> {
        let mut current = Some(self.present()).filter(|(_, state)| !self.lacks_session(state));
        if current.is_none() {
            current = Box::pin(self.opened(None, deadline)).await;
        }
        while let Some((generation, state)) = current {
            let error = match call(state).await {
                Err(error) if error.is_session_over() && !error.may_have_written() => error,
                ended => return ended.map(Some),
            };
            current = Box::pin(self.opened(Some(generation), deadline)).await;
            if current.as_ref().is_some_and(|(next, _)| *next == generation) {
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
        in_each_session(self.sessions(), move |_| begin(handle.present().1))
    }

    pub(crate) fn supervisor(&self) -> Option<&Supervisor> {
        self.states.as_ref()?.sessions.supervisor()
    }

    /// Returns the sessions of this handle, beginning with the present one.
    pub(crate) fn sessions(&self) -> Sessions {
        match &self.states {
            Some(states) => states.sessions.at_current_session(),
            None => Sessions::of_client(self.first.client()),
        }
    }

    fn in_sessions(self, sessions: Sessions) -> Self {
        Self { states: Some(Arc::new(States { sessions, newest: Mutex::new(None) })), ..self }
    }

    /// Returns the state for the newest session, which may have ended, or may not be open yet.
    fn present(&self) -> Current<T> {
        let Some(states) = &self.states else { return (0, Arc::clone(&self.first)) };
        let mut newest = states.newest.lock().unwrap_or_else(PoisonError::into_inner);
        let session = states.sessions.at_current_session();
        newest.take_if(|(generation, _)| *generation != session.generation());
        let begin = || (session.generation(), Arc::new(self.first.in_session(session.client())));
        newest.get_or_insert_with(begin).clone()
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
    async fn opened(&self, ended: Option<u64>, deadline: Option<Instant>) -> Option<Current<T>> {
        if self.states.is_some() {
            let sessions = self.sessions();
            let runtime = sessions.client().runtime().clone();
            let waiting = sessions.until_open(ended);
            match deadline {
                Some(at) => runtime.timeout_at(at, waiting).await.ok()?,
                None => waiting.await,
            }
        }
        Some(self.present())
    }
}

/// Shows the path and the sessions. What the state remembers is of no use in a program's log.
impl<T: SessionState> fmt::Debug for PerSession<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in {:?}", self.first.path(), self.sessions())
    }
}

impl<T> Clone for PerSession<T> {
    fn clone(&self) -> Self {
        Self { first: Arc::clone(&self.first), states: self.states.clone() }
    }
}

//! Wraps the calls of recipes, and checks their errors.
//!
//! Promise (outcome): each error has a cause during its call, either a fault or another client.

use std::time::Duration;

use znode::__private::ClientInternals;
use znode::{Client, Error, ErrorKind, State, StateChange, Zxid};
use znode_recipes::{LockError, LockErrorKind, RecipeError, RecipeErrorKind};

use super::calls::Effect;
use super::exemptions::Exemption;
use super::process::Process;

/// The state at the beginning of a call, or of several calls that build on each other. Only what
/// happens afterwards can explain an error.
#[derive(Debug)]
pub(super) struct CallContext<'a> {
    process: &'a Process,
    started_at: Duration,
    /// The newest transaction that the process had seen.
    pub(super) since: Zxid,
    client: Client,
    connection: StateChange,
}

impl Process {
    pub(super) fn begin_call(&self) -> CallContext<'_> {
        let client = self.client();
        let connection = client.liveness().0;
        CallContext {
            process: self,
            started_at: self.now(),
            since: self.last_seen_zxid(),
            client,
            connection,
        }
    }

    /// Awaits a call that waits for a lock, with the checks of [`lock_call`](Self::lock_call).
    ///
    /// Promise (sessions): a supervised request continues in the next session.
    pub(super) async fn acquire<T>(
        &self,
        call: impl Future<Output = Result<T, LockError>>,
    ) -> Option<T> {
        let checked = async {
            let result = call.await;
            if let Err(error) = &result {
                let gives_up = self.profile.is_supervised && error.is_session_over();
                assert!(!gives_up, "a supervised request ends with its session: {error}");
            }
            result
        };
        self.lock_call(checked).await
    }

    /// Awaits a call of a lock, with the checks of [`guarded_call`](Self::guarded_call).
    ///
    /// Promise (progress): a throttled request is retried, and does not fail the call.
    pub(super) async fn lock_call<T>(
        &self,
        call: impl Future<Output = Result<T, LockError>>,
    ) -> Option<T> {
        let checked = async {
            let result = call.await;
            if let Err(error) = &result {
                let cause = error.client_error().map(Error::kind);
                assert!(cause != Some(ErrorKind::Overloaded), "a throttled call gives up: {error}");
            }
            result
        };
        self.guarded_call(checked).await
    }

    /// Awaits a guarded write as [`call`](Self::call) does, and checks its error. It may be
    /// throttled. Returns `None` if it has failed or was cancelled.
    pub(super) async fn guarded_call<T>(
        &self,
        call: impl Future<Output = Result<T, LockError>>,
    ) -> Option<T> {
        let context = self.begin_call();
        let result = self.call(call).await?;
        if let Err(error) = &result {
            context.check_lock_error(error);
        }
        result.ok()
    }

    /// Awaits a call of any other recipe as [`call`](Self::call) does, and checks its error. If it
    /// has failed or was cancelled, returns what is known about its effect.
    pub(super) async fn recipe_call<T>(
        &self,
        call: impl Future<Output = Result<T, RecipeError>>,
    ) -> Result<T, Effect> {
        self.begin_call().call(call).await
    }
}

impl CallContext<'_> {
    /// Does what [`Process::recipe_call`] does, for a call whose errors may have older causes.
    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, RecipeError>>,
    ) -> Result<T, Effect> {
        match self.process.call(call).await {
            Some(Ok(value)) => Ok(value),
            Some(Err(error)) => Err(self.check_error(&error)),
            None => Err(Effect::Unknown),
        }
    }

    /// Checks that a fault or another client explains an error. Returns the effect that it reports.
    pub(super) fn check_error(&self, error: &RecipeError) -> Effect {
        if let Some(lock_error) = error.lock_error() {
            self.check_lock_error(lock_error);
            return Effect::of_failure(error.outcome());
        }

        let path = self.process.to_server_path(error.path());
        let is_explained = error.is_session_over()
            || (error.kind() == RecipeErrorKind::Conflict && self.was_written(&path))
            || error.client_error().is_some_and(|cause| self.explains(cause))
            || self.was_force_deleted(&path);
        assert!(is_explained, "no fault explains this error: {error}");
        Effect::of_failure(error.outcome())
    }

    fn check_lock_error(&self, error: &LockError) {
        let has_cause = match error.kind() {
            LockErrorKind::LockLost => true,
            LockErrorKind::Suspect => self.was_disconnected(),
            LockErrorKind::OtherRecipe => self.process.run.swarm.has_readers_at_mutex(),
            _ => error.client_error().is_some_and(|cause| self.explains(cause)),
        };
        let is_explained = has_cause
            || error
                .path()
                .is_some_and(|path| self.was_force_deleted(&self.process.to_server_path(path)));
        assert!(is_explained, "no fault explains this error: {error}");
    }

    /// Returns whether a fault or an option explains an error of the client.
    pub(super) fn explains(&self, error: &Error) -> bool {
        let Process { profile, run, .. } = self.process;
        match error.kind() {
            ErrorKind::ConnectionLoss => self.was_disconnected(),
            ErrorKind::NoAuth => {
                let Some(path) = error.path() else { return false };
                let path = self.process.to_server_path(path);
                let parent = znode::path::parent(&path).unwrap();
                run.truth.had_deletion_ban(parent, self.started_at)
            }
            ErrorKind::Overloaded => run.swarm.is_throttled || run.swarm.fills_clients,
            ErrorKind::NotReadOnly => run.swarm.has_read_only_server,
            ErrorKind::Timeout => {
                let waited = self.process.now() - self.started_at;
                if profile.request_timeout.is_some_and(|timeout| waited >= timeout) {
                    return true;
                }
                self.was_disconnected()
                    && profile.is_supervised
                    && waited >= profile.session_timeout
            }
            _ => error.is_session_over(),
        }
    }

    /// Returns whether a client has written this node since the call began.
    pub(super) fn was_written(&self, path: &str) -> bool {
        let Some(history) = self.process.history() else { return true };
        history.states_since(path, self.since).count() > 1
    }

    /// Returns whether the client was without a connection at some time since the call began.
    pub(super) fn was_disconnected(&self) -> bool {
        self.connection.state != State::Connected || self.client.liveness().0 != self.connection
    }

    /// Returns whether the operator has deleted a node of the recipe at `path` since the call
    /// began.
    fn was_force_deleted(&self, path: &str) -> bool {
        self.process.run.is_exempt(Exemption::Error, &format!("{path}*"), self.since..)
    }
}

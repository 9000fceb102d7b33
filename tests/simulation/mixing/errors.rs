//! Checks that each error has a cause in the time of its call.

use std::time::Duration;

use futures::TryFutureExt;
use znode::{Client, Error, ErrorKind, State, StateChange, Zxid};
use znode_recipes::{LockError, LockErrorKind, RecipeError, RecipeErrorKind};

use super::calls::Effect;
use super::exemptions::Excuse;
use super::process::Program;

/// The beginning of a call, or of several calls that build on each other.
#[derive(Debug)]
pub(super) struct Begun<'a> {
    program: &'a Program,
    at: Duration,
    /// The newest transaction that the program had seen.
    pub(super) seen: Zxid,
    client: Client,
    connection: StateChange,
}

impl Program {
    pub(super) fn begin(&self) -> Begun<'_> {
        let client = self.client();
        let connection = client.liveness().0;
        Begun { program: self, at: self.now(), seen: self.seen(), client, connection }
    }

    /// Awaits a call that waits for a lock. With a supervisor, it must outlast its session.
    pub(super) async fn acquire<T>(
        &self,
        call: impl Future<Output = Result<T, LockError>>,
    ) -> Option<T> {
        let checked = call.inspect_err(|error| {
            let gives_up = self.habits.is_supervised && error.is_session_over();
            assert!(!gives_up, "a supervised request ends with its session: {error}");
        });
        self.lock_call(checked).await
    }

    /// Awaits a call of a lock as [`call`](Self::call) does. A throttled request must not fail it.
    pub(super) async fn lock_call<T>(
        &self,
        call: impl Future<Output = Result<T, LockError>>,
    ) -> Option<T> {
        let checked = call.inspect_err(|error| {
            let cause = error.client_error().map(Error::kind);
            assert!(cause != Some(ErrorKind::Overloaded), "a throttled call gives up: {error}");
        });
        self.guarded_call(checked).await
    }

    /// Awaits a guarded write as [`lock_call`](Self::lock_call) does. It may be throttled.
    pub(super) async fn guarded_call<T>(
        &self,
        call: impl Future<Output = Result<T, LockError>>,
    ) -> Option<T> {
        let begun = self.begin();
        self.call(call).await?.inspect_err(|error| begun.explain_lock(error)).ok()
    }

    /// Awaits a call of another recipe as [`lock_call`](Self::lock_call) does.
    pub(super) async fn recipe_call<T>(
        &self,
        call: impl Future<Output = Result<T, RecipeError>>,
    ) -> Result<T, Effect> {
        self.begin().call(call).await
    }
}

impl Begun<'_> {
    /// Does what [`Program::recipe_call`] does, for a call whose errors may have older causes.
    pub(super) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, RecipeError>>,
    ) -> Result<T, Effect> {
        self.program.call(call).await.ok_or(Effect::Unknown)?.map_err(|error| self.explain(&error))
    }

    /// Checks that a fault or another client explains an error.
    pub(super) fn explain(&self, error: &RecipeError) -> Effect {
        let node = self.program.absolute(error.path());
        let is_explained = error.is_session_over()
            || error.kind() == RecipeErrorKind::Conflict && self.is_written(&node)
            || error.client_error().is_some_and(|cause| self.has_cause(cause))
            || self.is_deleted(&node);
        assert!(is_explained, "no fault explains this error: {error}");
        Effect::of_failure(error.outcome())
    }

    fn explain_lock(&self, error: &LockError) {
        let is_explained = match error.kind() {
            LockErrorKind::LockLost => true,
            LockErrorKind::Suspect => self.was_disconnected(),
            LockErrorKind::OtherRecipe => self.program.run.swarm.has_readers_at_the_mutex(),
            _ => error.client_error().is_some_and(|cause| self.has_cause(cause)),
        };
        assert!(
            is_explained
                || error.path().is_some_and(|path| self.is_deleted(&self.program.absolute(path))),
            "no fault explains this error: {error}"
        );
    }

    /// Returns whether the connection or the session explains an error of the client.
    pub(super) fn has_cause(&self, error: &Error) -> bool {
        let Program { habits, run, .. } = self.program;
        let waited = self.program.now() - self.at;
        match error.kind() {
            ErrorKind::ConnectionLoss => self.was_disconnected(),
            ErrorKind::NoAuth => error.path().is_some_and(|path| {
                let node = self.program.absolute(path);
                run.facts.forbids_deletions(znode::path::parent(&node).unwrap(), self.at)
            }),
            ErrorKind::Overloaded => run.swarm.is_throttled,
            ErrorKind::Timeout => {
                habits.request_deadline.is_some_and(|limit| waited >= limit)
                    || self.was_disconnected()
                        && habits.is_supervised
                        && waited >= habits.session_timeout
            }
            _ => error.is_session_over(),
        }
    }

    /// Returns whether a client has written this node in the meantime.
    pub(super) fn is_written(&self, node: &str) -> bool {
        self.program.history().is_none_or(|history| history.since(node, self.seen).count() > 1)
    }

    pub(super) fn was_disconnected(&self) -> bool {
        self.connection.state != State::Connected || self.client.liveness().0 != self.connection
    }

    /// Returns whether the operator has deleted a node of the recipe at this path in the meantime.
    fn is_deleted(&self, node: &str) -> bool {
        self.program.run.excuses(Excuse::Error, &format!("{node}*"), self.seen..)
    }
}

//! `RecipeError`: why a recipe other than a lock failed.

use std::error::Error as StdError;
use std::time::Duration;
use std::{fmt, io};

use znode::__private::{OneLine, QuotedPath, carried, carry, may_have_changed, set_earlier_effect};
use znode::{ErrorKind, InvalidPath, Outcome};

use crate::error::{LockError, LockErrorKind, LostReason};

/// The error of a barrier, a queue, a counter or another recipe that is not a lock.
///
/// The message includes the cause. If a request of the client has failed,
/// [`client_error`](Self::client_error) returns the error of that request, and so does
/// [`source`](StdError::source). [`znode::Error`] and [`LockError`] convert to a `RecipeError`, so
/// one error type is enough for a function that uses a client, locks and other recipes:
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::RecipeError> {
/// use znode_recipes::{Mutex, Queue};
///
/// let guard = Mutex::new(&client, "/locks/rates").lock().await?;
/// let (rates, _) = client.get_data("/rates").await?;
/// Queue::new(&client, "/jobs").put(&rates).await?;
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// ```
/// use znode::Outcome;
/// use znode_recipes::{RecipeError, RecipeErrorKind};
///
/// fn describe(error: &RecipeError) -> String {
///     let path = error.path();
///     match error.kind() {
///         // This comes first, because a write can be executed just before its session ends.
///         _ if error.outcome() == Outcome::Unknown => format!("{path}: may have taken effect"),
///         _ if error.is_session_over() => "connect again".to_owned(),
///         RecipeErrorKind::Foreign => format!("{path} has other data"),
///         RecipeErrorKind::Client => format!("{path}: {:?}", error.client_error()),
///         kind => format!("{path}: {kind}"),
///     }
/// }
/// # let _ = describe;
/// ```
#[derive(Clone)]
pub struct RecipeError {
    kind: RecipeErrorKind,
    path: Box<str>,
    cause: Cause,
    call: Option<Box<Call>>,
    /// Whether a step before the failure may have taken effect. A supervised call does not begin
    /// again then.
    pub(crate) may_be_done: bool,
}

/// The kind of a [`RecipeError`]. A caller can handle all errors of one kind in the same way.
///
/// The kind describes the step that has failed. Only the error's [outcome](RecipeError::outcome)
/// says whether an earlier step of the call may have taken effect.
///
/// ```
/// use znode_recipes::RecipeErrorKind;
///
/// assert_eq!(RecipeErrorKind::InvalidValue.to_string(), "invalid value");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RecipeErrorKind {
    /// The path is invalid for this recipe; nothing was sent.
    InvalidPath,
    /// The request can never succeed, whatever the state of the servers; nothing was sent.
    InvalidArgument,
    /// A value is not valid for its type. If the caller wanted to write the value, nothing was
    /// written. If the value was read, the recipe keeps using the valid value that it had read
    /// before.
    InvalidValue,
    /// The node at the path was not written by this recipe. It was left unchanged.
    Foreign,
    /// All numbers of a counter, or of a parent's sequential children, are used up.
    Exhausted,
    /// The stored data does not allow the operation. For example, another client has changed the
    /// data first, or a participant that has voted yes now votes no. Nothing was changed.
    Conflict,
    /// This client no longer holds something that the operation needs, for example its claim to a
    /// queue item. The step has changed nothing.
    Lost,
    /// A request of the client has failed. [`client_error`](RecipeError::client_error) returns the
    /// error of that request.
    Client,
    /// The server's reply does not match the request.
    Protocol,
    /// A lock was not acquired, or a barrier was not passed, within the timeout of the call.
    ///
    /// If a lock's error has a [`client_error`](RecipeError::client_error), the cause is an outage,
    /// and the lock may be free. A barrier's error is the same in an outage.
    Timeout,
    /// A call that does not wait, such as [`try_lock`](crate::Mutex::try_lock), has found its lock
    /// busy.
    WouldBlock,
}

#[derive(Debug, Clone)]
enum Cause {
    Client(znode::Error),
    Lock(Box<LockError>),
    InvalidPath(InvalidPath),
    ClaimLost(LostReason),
    Text(Text),
}

/// What the caller has asked for. The message names it before the request that has failed.
#[derive(Clone)]
struct Call {
    method: &'static str,
    path: String,
}

/// The description of a failure that has no other cause. It can quote stored data.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", OneLine(.0))]
struct Text(String);

impl RecipeError {
    /// Returns the kind of failure.
    pub fn kind(&self) -> RecipeErrorKind {
        self.kind
    }

    /// Returns the path that the error is about: the path that the caller gave, or a path below it.
    /// The result is empty if the error was converted from a client's error without a path.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the client's error if it is the cause of this error. Otherwise returns `None`.
    ///
    /// That error is about one request. To decide on a retry, use this error's own
    /// [`outcome`](Self::outcome), which describes the whole call.
    pub fn client_error(&self) -> Option<&znode::Error> {
        match &self.cause {
            Cause::Client(error) => Some(error),
            Cause::Lock(error) => error.client_error(),
            Cause::InvalidPath(_) | Cause::ClaimLost(_) | Cause::Text(_) => None,
        }
    }

    /// Returns the lock's error if it is the cause of this error. Otherwise returns `None`.
    ///
    /// ```
    /// use znode_recipes::{LockError, LostReason, RecipeError};
    ///
    /// let error = RecipeError::from(LockError::from(LostReason::Deleted));
    /// assert!(error.lock_error().is_some());
    /// ```
    pub fn lock_error(&self) -> Option<&LockError> {
        match &self.cause {
            Cause::Lock(error) => Some(&**error),
            _ => None,
        }
    }

    /// Returns whether the call may have taken effect, by the rule of [`Outcome`].
    pub fn outcome(&self) -> Outcome {
        match &self.cause {
            _ if self.may_be_done => Outcome::Unknown,
            Cause::Client(error) => error.outcome(),
            Cause::Lock(error) => error.outcome(),
            Cause::InvalidPath(_) | Cause::ClaimLost(_) | Cause::Text(_) => Outcome::NotSent,
        }
    }

    /// Returns whether the session has ended, so that all further requests of this client will
    /// fail, too.
    pub fn is_session_over(&self) -> bool {
        match &self.cause {
            Cause::Lock(error) => error.is_session_over(),
            Cause::ClaimLost(reason) => reason.is_session_over(),
            _ => self.client_error().is_some_and(znode::Error::is_session_over),
        }
    }

    /// Returns whether the application itself has ended the session: it has closed or detached the
    /// client, or ended its runtime. That needs no warning.
    pub(crate) fn is_client_closed(&self) -> bool {
        self.is_caused_by(ErrorKind::Closed)
    }

    /// Returns whether the cause is an error of the client with this kind.
    pub(crate) fn is_caused_by(&self, kind: ErrorKind) -> bool {
        self.client_error().is_some_and(|error| error.kind() == kind)
    }

    pub(super) fn closest_io_kind(&self) -> io::ErrorKind {
        use RecipeErrorKind::{
            Foreign, InvalidArgument, InvalidPath, InvalidValue, Protocol, Timeout, WouldBlock,
        };

        // A guarded write learns of the loss by `NoNode`, which must not look like missing data.
        let is_lost =
            self.lock_error().is_some_and(|error| error.kind() == LockErrorKind::LockLost);
        match (self.client_error(), self.kind) {
            (Some(error), _) if !is_lost => io::Error::from(error.clone()).kind(),
            (_, InvalidPath | InvalidArgument) => io::ErrorKind::InvalidInput,
            (_, InvalidValue | Foreign | Protocol) => io::ErrorKind::InvalidData,
            (_, Timeout) => io::ErrorKind::TimedOut,
            (_, WouldBlock) => io::ErrorKind::WouldBlock,
            _ => io::ErrorKind::Other,
        }
    }

    // ---- constructors -------------------------------------------------------------------------

    fn new(kind: RecipeErrorKind, path: &str, cause: Cause) -> Self {
        Self { kind, path: path.into(), cause, call: None, may_be_done: false }
    }

    pub(crate) fn invalid_path(invalid: InvalidPath) -> Self {
        let path = invalid.path().to_owned();
        Self::new(RecipeErrorKind::InvalidPath, &path, Cause::InvalidPath(invalid))
    }

    /// Creates the error for a request that can never succeed, whatever the servers contain.
    pub(crate) fn invalid_argument(path: &str, what: impl Into<String>) -> Self {
        Self::with_text(RecipeErrorKind::InvalidArgument, path, what)
    }

    /// Creates the error for a node that was not written by this recipe.
    pub(crate) fn foreign(path: &str, what: impl Into<String>) -> Self {
        Self::with_text(RecipeErrorKind::Foreign, path, what)
    }

    /// Creates the error for a value that is not valid for its type.
    pub(crate) fn invalid_value(path: &str, what: impl Into<String>) -> Self {
        Self::with_text(RecipeErrorKind::InvalidValue, path, what)
    }

    /// Creates the error for a version of a configuration that is not valid for its type.
    pub(crate) fn invalid_version(path: &str, version: u64, what: &impl fmt::Display) -> Self {
        Self::invalid_value(path, format!("version {version} of the configuration: {what}"))
    }

    /// Creates the error for a version of a configuration whose nodes are missing.
    pub(crate) fn missing_version(path: &str, version: u64) -> Self {
        let what = format!(
            "another client has deleted the nodes of version {version}; publish a new version"
        );
        Self::foreign(path, what)
    }

    pub(crate) fn exhausted(path: &str, what: impl Into<String>) -> Self {
        Self::with_text(RecipeErrorKind::Exhausted, path, what)
    }

    /// Creates the error for a request that does not fit the stored data, because another client
    /// has changed it.
    pub(crate) fn conflict(path: &str, what: impl Into<String>) -> Self {
        Self::with_text(RecipeErrorKind::Conflict, path, what)
    }

    pub(crate) fn lost(path: &str, what: impl Into<String>) -> Self {
        Self::with_text(RecipeErrorKind::Lost, path, what)
    }

    /// Creates the error for a call that has waited in vain. `awaited` completes "waited for".
    pub(crate) fn timeout(path: &str, awaited: &str, timeout: Duration) -> Self {
        Self::with_text(RecipeErrorKind::Timeout, path, format!("waited {timeout:?} for {awaited}"))
    }

    /// Creates the error for work whose worker has lost its claim to the item at `path`.
    pub(crate) fn claim_lost(path: &str, reason: LostReason) -> Self {
        Self::new(RecipeErrorKind::Lost, path, Cause::ClaimLost(reason))
    }

    /// Creates the error for a recipe whose task was dropped before its end.
    pub(crate) fn task_dropped(path: &str) -> Self {
        let what = "no longer updated, because the tokio runtime of the client has ended (see \
                    ConnectOptions::own_thread), or a task has panicked";
        Self::lost(path, what)
    }

    fn with_text(kind: RecipeErrorKind, path: &str, what: impl Into<String>) -> Self {
        Self::new(kind, path, Cause::Text(Text(what.into())))
    }

    /// Names the caller's method and path in the message, if a request has failed.
    pub(crate) fn in_call(self, method: &'static str, path: &str) -> Self {
        Self { call: Some(Box::new(Call { method, path: path.to_owned() })), ..self }
    }

    /// Marks the outcome as unknown, because an earlier request may have taken effect.
    pub(crate) fn but_unknown(mut self) -> Self {
        self.set_may_be_done(true);
        self
    }

    /// Marks the outcome as unknown if an earlier step of the call may have taken effect.
    pub(crate) fn unknown_if(self, may_be_done: bool) -> Self {
        if may_be_done { self.but_unknown() } else { self }
    }

    /// Also sets the mark of the cause, so that its message and `is_safe_to_retry` agree.
    pub(crate) fn set_may_be_done(&mut self, may_be_done: bool) {
        self.may_be_done = may_be_done;
        match &mut self.cause {
            Cause::Client(error) => set_earlier_effect(error, may_be_done),
            Cause::Lock(error) => error.set_may_be_done(may_be_done),
            Cause::InvalidPath(_) | Cause::ClaimLost(_) | Cause::Text(_) => {}
        }
    }

    /// Creates the error for a write that makes the caller's change. All its attempts count.
    pub(crate) fn of_change(path: &str, error: znode::Error) -> Self {
        let may_be_done = may_have_changed(&error);
        Self::client(path, error).unknown_if(may_be_done)
    }

    /// Creates the error for a request of a recipe that has failed. Its earlier attempts do not
    /// count, because most writes that a recipe retries concern ephemeral nodes, parents or
    /// bookkeeping. The others need [`of_change`](Self::of_change).
    pub(crate) fn client(path: &str, mut error: znode::Error) -> Self {
        set_earlier_effect(&mut error, false);
        let kind = match error.kind() {
            ErrorKind::InvalidPath => RecipeErrorKind::InvalidPath,
            _ => RecipeErrorKind::Client,
        };
        Self::new(kind, path, Cause::Client(error))
    }

    /// Wraps this error for the client's `transact`. The conversion to a `RecipeError` unwraps it.
    pub(crate) fn into_carrier(self) -> znode::Error {
        let kind = match (self.client_error(), self.kind) {
            (Some(error), _) => error.kind(),
            (None, RecipeErrorKind::Conflict) => ErrorKind::Conflict,
            (None, RecipeErrorKind::Lost) => ErrorKind::NoNode,
            (None, RecipeErrorKind::InvalidArgument) => ErrorKind::BadArguments,
            (None, _) => ErrorKind::InvalidData,
        };
        let path = self.path.clone();
        let outcome = self.outcome();
        carry(self, kind, &path, outcome)
    }
}

/// Allows `?` after a call of a client, in a function that returns a `RecipeError`.
impl From<znode::Error> for RecipeError {
    fn from(error: znode::Error) -> Self {
        if let Some(carried) = carried::<Self>(&error) {
            // The outcomes differ if an earlier attempt of the call may have taken effect.
            return carried.clone().unknown_if(error.outcome() != carried.outcome());
        }

        let path = error.path().unwrap_or_default().to_owned();
        Self::new(RecipeErrorKind::Client, &path, Cause::Client(error))
    }
}

/// Allows `?` after a call of a lock, in a function that returns a `RecipeError`.
impl From<LockError> for RecipeError {
    fn from(error: LockError) -> Self {
        let kind = match error.kind() {
            // A timeout during an outage has a client error, too, and stays a timeout.
            LockErrorKind::Timeout => RecipeErrorKind::Timeout,
            LockErrorKind::WouldBlock => RecipeErrorKind::WouldBlock,
            _ if error.client_error().is_some() => RecipeErrorKind::Client,
            LockErrorKind::InvalidPath => RecipeErrorKind::InvalidPath,
            LockErrorKind::SequenceExhausted => RecipeErrorKind::Exhausted,
            LockErrorKind::OtherRecipe => RecipeErrorKind::Foreign,
            LockErrorKind::Duplicate | LockErrorKind::Unsatisfiable => {
                RecipeErrorKind::InvalidArgument
            }
            LockErrorKind::PlaceDeleted | LockErrorKind::LockLost | LockErrorKind::Suspect => {
                RecipeErrorKind::Lost
            }
            LockErrorKind::Client => RecipeErrorKind::Client,
            LockErrorKind::Protocol => RecipeErrorKind::Protocol,
        };
        let path = error.path().unwrap_or_default().to_owned();
        Self::new(kind, &path, Cause::Lock(Box::new(error)))
    }
}

/// Allows `?` in a function that returns an [`io::Result`]. The new error has the closest
/// [`io::ErrorKind`] and the same message. `io::Error::downcast` returns the recipe's error.
impl From<RecipeError> for io::Error {
    fn from(error: RecipeError) -> Self {
        Self::new(error.closest_io_kind(), error)
    }
}

impl fmt::Display for RecipeErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InvalidPath => "invalid path",
            Self::InvalidArgument => "invalid argument",
            Self::InvalidValue => "invalid value",
            Self::Foreign => "unexpected content",
            Self::Exhausted => "a limit is reached",
            Self::Conflict => "the stored data is not in the expected state",
            Self::Lost => "this client no longer has what the operation needs, for example a lock",
            Self::Timeout => "timed out",
            Self::WouldBlock => "a lock is busy",
            Self::Client => "a request to a server failed",
            Self::Protocol => "the server, or a proxy, has sent an invalid reply",
        })
    }
}

/// Shows the message and the kinds, because `unwrap` and a `main` that fails print this form.
impl fmt::Debug for RecipeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.client_error() {
            Some(cause) => write!(f, "{self} ({:?}, {:?})", self.kind, cause.kind()),
            None => write!(f, "{self} ({:?})", self.kind),
        }
    }
}

impl fmt::Display for RecipeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = QuotedPath(&self.path);
        match &self.cause {
            Cause::Client(error) => match &self.call {
                Some(call) => write!(f, "{} {}: {error}", call.method, QuotedPath(&call.path))?,
                // The client's error contains the path.
                None if error.path().is_some() || self.path.is_empty() => write!(f, "{error}")?,
                None => write!(f, "{path}: {error}")?,
            },
            Cause::Lock(error) => write!(f, "{error}")?,
            Cause::InvalidPath(error) => write!(f, "{error}")?,
            Cause::ClaimLost(reason) => {
                write!(f, "{path}: this worker has lost the item: {reason}")?;
            }
            // The description says everything, so the kind is left out.
            Cause::Text(text)
                if matches!(self.kind, RecipeErrorKind::Conflict | RecipeErrorKind::Lost) =>
            {
                write!(f, "{path}: {text}")?;
            }
            Cause::Text(text) => write!(f, "{path}: {}: {text}", self.kind)?,
        }

        // The errors of the client and of a lock have said so already.
        if self.may_be_done && !matches!(self.cause, Cause::Client(_) | Cause::Lock(_)) {
            f.write_str("; the operation may have taken effect")?;
        }
        Ok(())
    }
}

impl StdError for RecipeError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &self.cause {
            Cause::Client(error) => Some(error),
            Cause::Lock(error) => Some(&**error),
            Cause::InvalidPath(error) => Some(error),
            Cause::ClaimLost(reason) => Some(reason),
            Cause::Text(text) => Some(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn recipe_error_names_the_path_and_the_cause() {
        let error = RecipeError::invalid_argument("/barrier", "the number of members is 0");
        assert_eq!(error.to_string(), "\"/barrier\": invalid argument: the number of members is 0");
        assert_eq!(error.source().unwrap().to_string(), "the number of members is 0");
        assert_eq!(error.outcome(), Outcome::NotSent);
        assert!(!error.is_session_over());
        let failed = znode::Client::connect("zk1:high").await.unwrap_err();
        assert_eq!(
            RecipeError::client("/barrier", failed).to_string(),
            "\"/barrier\": connect: invalid connect string: \
             the port \"high\" of \"zk1\" is invalid; expected 1 to 65535"
        );
    }
}

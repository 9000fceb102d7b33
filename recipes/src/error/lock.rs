//! `LockError`: why a lock was not acquired, was lost, or refused a write.

use std::error::Error as StdError;
use std::time::Duration;
use std::{fmt, io};

use znode::__private::{QuotedPath, carried, set_earlier_effect, with_advice, with_caller_index};
use znode::{ErrorKind, InvalidPath, Outcome};

use super::{LostReason, RecipeError};
use crate::node::sequence::Refusal;

/// The error of a lock: why the lock was not acquired or not released, or why a write through its
/// [`GuardedClient`](crate::GuardedClient) has failed.
///
/// The message includes the cause. If a request of the client has failed,
/// [`client_error`](Self::client_error) returns the error of that request, and so does
/// [`source`](StdError::source). A [`znode::Error`] converts to a `LockError`, and both convert to
/// a [`RecipeError`](crate::RecipeError), so `?` works in a function that uses a client, locks and
/// other recipes.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::Mutex;
///
/// let guard = Mutex::new(&client, "/locks/rates").lock().await?;
/// let (rates, _) = client.get_data("/rates").await?; // its error becomes a `LockError`
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
///
/// ```
/// use znode::Outcome;
/// use znode_recipes::LockError;
///
/// fn describe(error: &LockError) -> String {
///     let lock = error.path().unwrap_or("a lock");
///     match (error.client_error(), error.op_index()) {
///         // This comes first, because a write can be executed just before its session ends.
///         _ if error.outcome() == Outcome::Unknown => format!("{lock}: may have taken effect"),
///         _ if error.is_session_over() => "connect again".to_owned(),
///         (Some(error), Some(index)) => format!("{lock}: operation {index} failed: {error}"),
///         _ => format!("{lock}: {:?}", error.kind()),
///     }
/// }
/// # let _ = describe;
/// ```
#[derive(Clone)]
pub struct LockError {
    kind: LockErrorKind,
    path: Option<Box<str>>,
    cause: Cause,
    /// The number of checks before the caller's operations, in the transaction of a guarded write.
    checks: usize,
    /// Whether the call had begun its work, or an earlier request may have taken effect.
    may_be_done: bool,
}

/// The kind of a [`LockError`]. A caller can handle all errors of one kind in the same way.
///
/// ```no_run
/// # async fn example(client: znode::Client) -> Result<(), znode_recipes::LockError> {
/// use znode_recipes::{LockErrorKind, Mutex};
///
/// match Mutex::new(&client, "/locks/invoice-run").lock().await {
///     Err(error) if error.kind() == LockErrorKind::OtherRecipe => println!("no mutex: {error}"),
///     locked => locked?.release().await?,
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockErrorKind {
    /// The path of the lock is invalid; nothing was sent.
    InvalidPath,
    /// The server has numbered 2³¹ children of the lock's node and continues with negative numbers,
    /// which clients do not sort in the same way. The node must be deleted and recreated.
    SequenceExhausted,
    /// Another recipe uses the path, too. Clients of different recipes do not wait for each other.
    /// This is not always detected: a mutex and a semaphore at one path can both be held.
    OtherRecipe,
    /// The same lock was added twice to a [`MultiLock`](crate::MultiLock); nothing was sent.
    Duplicate,
    /// More permits were requested than the semaphore has; nothing was sent.
    Unsatisfiable,
    /// Another client has repeatedly deleted this client's node in the lock's wait queue.
    PlaceDeleted,
    /// The lock is no longer held.
    LockLost,
    /// The connection was down for the whole [grace period](crate::GuardedClient::with_grace) of a
    /// guarded write. The write was not sent. It is unknown whether the lock is still held.
    Suspect,
    /// A request of the client has failed. [`client_error`](LockError::client_error) returns the
    /// error of that request.
    Client,
    /// The server's reply does not match the request.
    Protocol,
    /// The lock was not acquired within the timeout of the call. If other clients had the lock,
    /// there is no [`client_error`](LockError::client_error). If there is one, the client was not
    /// connected or got no reply in time, and the lock may be free.
    Timeout,
    /// A call that does not wait, such as [`try_lock`](crate::Mutex::try_lock), has found the lock
    /// busy: other callers hold it or wait for it. A server has replied, so this is no outage.
    WouldBlock,
}

#[derive(Debug, Clone)]
enum Cause {
    None,
    Client(znode::Error),
    InvalidPath(InvalidPath),
    Refusal(Refusal),
    Lost(LostReason),
    Text(Text),
}

/// The description of a failure that has no other cause.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
struct Text(String);

impl LockError {
    /// Returns the kind of failure.
    pub fn kind(&self) -> LockErrorKind {
        self.kind
    }

    /// Returns the path of the lock, as the caller gave it. Returns `None` if the error was
    /// converted from a [`LostReason`], or from a client's error without a path.
    pub fn path(&self) -> Option<&str> {
        self.path.as_deref()
    }

    /// Returns the client's error if it is the cause of this error. Otherwise returns `None`.
    ///
    /// That error is about one request. To decide on a retry, use this error's own
    /// [`outcome`](Self::outcome), which describes the whole call.
    pub fn client_error(&self) -> Option<&znode::Error> {
        match &self.cause {
            Cause::Client(error) => Some(error),
            _ => None,
        }
    }

    /// Returns whether the call may have taken effect, by the rule of [`Outcome`]. If a guarded
    /// write has taken effect, the lock was held at that time.
    pub fn outcome(&self) -> Outcome {
        match (&self.cause, self.kind) {
            _ if self.may_be_done => Outcome::Unknown,
            (Cause::Client(error), _) => error.outcome(),
            (_, LockErrorKind::Protocol) => Outcome::Unknown,
            _ => Outcome::NotSent,
        }
    }

    /// Returns which operation of a guarded [`multi`](crate::GuardedClient::multi) failed, counted
    /// from 0. Returns `None` if none of these operations failed, for example because the lock was
    /// lost.
    pub fn op_index(&self) -> Option<usize> {
        self.client_error()?.op_index()?.checked_sub(self.checks)
    }

    /// Returns whether the session has ended, so that all further requests of this client will
    /// fail, too.
    pub fn is_session_over(&self) -> bool {
        match &self.cause {
            Cause::Client(error) => error.is_session_over(),
            Cause::Lost(reason) => reason.is_session_over(),
            Cause::None | Cause::InvalidPath(_) | Cause::Refusal(_) | Cause::Text(_) => false,
        }
    }

    // ---- constructors -------------------------------------------------------------------------

    fn new(kind: LockErrorKind, path: Option<Box<str>>, cause: Cause) -> Self {
        Self { kind, path, cause, checks: 1, may_be_done: false }
    }

    /// Marks the outcome as unknown if the call has begun its caller's work, or if an earlier
    /// request may have taken effect.
    pub(crate) fn unknown_if(mut self, may_be_done: bool) -> Self {
        if may_be_done {
            self.set_may_be_done(true);
        }
        self
    }

    /// Also sets the mark of the client's error, so that its message and `is_safe_to_retry` agree.
    pub(super) fn set_may_be_done(&mut self, may_be_done: bool) {
        self.may_be_done = may_be_done;
        if let Cause::Client(error) = &mut self.cause {
            set_earlier_effect(error, may_be_done);
        }
    }

    pub(crate) fn invalid_path(invalid: InvalidPath) -> Self {
        let path = Some(invalid.path().into());
        Self::new(LockErrorKind::InvalidPath, path, Cause::InvalidPath(invalid))
    }

    pub(crate) fn refused(path: &str, refusal: Refusal) -> Self {
        let kind = match refusal {
            Refusal::RolledOver(_) => LockErrorKind::SequenceExhausted,
            Refusal::OtherRecipe(_)
            | Refusal::SharedLock(_)
            | Refusal::NamedLock { .. }
            | Refusal::UnknownLock(_) => LockErrorKind::OtherRecipe,
        };
        Self::new(kind, Some(path.into()), Cause::Refusal(refusal))
    }

    pub(crate) fn slash_in_name_prefix(path: &str, prefix: &str) -> Self {
        let what = format!("the name prefix {prefix:?} contains a '/'; use only the part after it");
        Self::with_text(LockErrorKind::InvalidPath, path, what)
    }

    /// Creates the error for a path that is outside of the client's chroot.
    pub(crate) fn outside_chroot(path: &str) -> Self {
        Self::with_text(
            LockErrorKind::InvalidPath,
            path,
            "the lock is outside of this client's chroot; use a client without a chroot".into(),
        )
    }

    /// Creates the error for a lock at the root that uses a lock-delay: the root has no sibling
    /// node in which the holder could be recorded.
    pub(crate) fn lock_delay_at_root(path: &str) -> Self {
        Self::with_text(
            LockErrorKind::InvalidPath,
            path,
            "a lock at the root cannot use with_lock_delay; use a path below the root".into(),
        )
    }

    pub(crate) fn not_a_tombstone(path: &str, tombstone_path: &str) -> Self {
        let what = format!(
            "this lock records its previous holder in the node {tombstone_path:?}, but that node \
             contains another application's data; use another path for the lock"
        );
        Self::with_text(LockErrorKind::OtherRecipe, path, what)
    }

    pub(crate) fn not_a_count(path: &str, len: usize) -> Self {
        let what = format!(
            "the node's data has {len} bytes; expected the number of permits in 4 bytes, as \
             Curator's SharedCount writes it"
        );
        Self::with_text(LockErrorKind::OtherRecipe, path, what)
    }

    pub(crate) fn unsatisfiable(path: &str, count: u32, limit: u32) -> Self {
        let what = format!("{count} requested, {limit} exist");
        Self::with_text(LockErrorKind::Unsatisfiable, path, what)
    }

    pub(crate) fn would_block(path: &str) -> Self {
        Self::new(LockErrorKind::WouldBlock, Some(path.into()), Cause::None)
    }

    pub(crate) fn timeout(path: &str, limit: Duration) -> Self {
        Self::with_text(LockErrorKind::Timeout, path, format!("the limit was {limit:?}"))
    }

    /// Creates the error for a call that the servers have not served in time, for this `reason`.
    pub(crate) fn timeout_in_outage(path: &str, limit: Duration, reason: &str) -> Self {
        let advice = format!("{reason}, so the lock may be free; the limit was {limit:?}");
        let cause = znode::Error::new(ErrorKind::Timeout, "wait for a server", Outcome::NotSent);
        Self { kind: LockErrorKind::Timeout, ..Self::client(path, with_advice(cause, advice)) }
    }

    fn with_text(kind: LockErrorKind, path: &str, what: String) -> Self {
        Self::new(kind, Some(path.into()), Cause::Text(Text(what)))
    }

    pub(crate) fn place_deleted(path: &str) -> Self {
        Self::new(LockErrorKind::PlaceDeleted, Some(path.into()), Cause::None)
    }

    pub(crate) fn lost(path: &str, reason: LostReason) -> Self {
        let cause = Cause::Lost(reason);
        Self::new(LockErrorKind::LockLost, Some(path.into()), cause)
    }

    pub(crate) fn suspect(path: &str) -> Self {
        Self::new(LockErrorKind::Suspect, Some(path.into()), Cause::None)
    }

    /// Creates the error of a guarded transaction, whose first operation checks the lock's node.
    pub(crate) fn guarded(path: &str, error: znode::Error) -> Self {
        Self::guarded_by(path, error, 1)
    }

    /// Creates the error of a guarded transaction, whose first `checks` operations check the nodes
    /// of one or more locks.
    pub(crate) fn guarded_by(path: &str, error: znode::Error, checks: usize) -> Self {
        let is_check = error.op_index().is_some_and(|index| index < checks);
        // `NoNode` from one of the caller's operations says nothing about the lock.
        let is_lock_node_missing = is_check && error.kind() == ErrorKind::NoNode;

        let error = if is_lock_node_missing || error.is_session_over() {
            Self::lost_by(path, error)
        } else {
            Self::client(path, error)
        };
        Self { checks, ..error }
    }

    pub(crate) fn duplicate(path: &str) -> Self {
        Self::new(LockErrorKind::Duplicate, Some(path.into()), Cause::None)
    }

    /// Creates the error for a request that has failed. Its earlier attempts do not count, as with
    /// [`RecipeError::client`].
    pub(crate) fn client(path: &str, mut error: znode::Error) -> Self {
        set_earlier_effect(&mut error, false);
        let cause = Cause::Client(error);
        Self::new(LockErrorKind::Client, Some(path.into()), cause)
    }

    pub(crate) fn unexpected(path: &str) -> Self {
        Self::new(LockErrorKind::Protocol, Some(path.into()), Cause::None)
    }

    /// Creates the error of an operation that required the lock. The lock is lost, whatever the
    /// kind of the client's error is.
    pub(crate) fn lost_by(path: &str, error: znode::Error) -> Self {
        Self { kind: LockErrorKind::LockLost, ..Self::client(path, error) }
    }
}

/// Allows `?` after a call of a client, in a function that returns a `LockError`.
impl From<znode::Error> for LockError {
    fn from(error: znode::Error) -> Self {
        if let Some(carried) = carried(&error).and_then(RecipeError::lock_error) {
            // The outcomes differ if an earlier attempt of the call may have taken effect.
            return carried.clone().unknown_if(error.outcome() != carried.outcome());
        }

        let path = error.path().map(Box::from);
        Self::new(LockErrorKind::Client, path, Cause::Client(error))
    }
}

/// Allows `?` after the loss of a lock, in a function that returns a `LockError`. The outcome is
/// `Unknown`, because the work that the loss has interrupted may have taken effect.
impl From<LostReason> for LockError {
    fn from(reason: LostReason) -> Self {
        Self::new(LockErrorKind::LockLost, None, Cause::Lost(reason)).unknown_if(true)
    }
}

/// Allows `?` in a function that returns an [`io::Result`]. The new error has the closest
/// [`io::ErrorKind`] and the same message. `io::Error::downcast` returns the lock's error.
impl From<LockError> for io::Error {
    fn from(error: LockError) -> Self {
        Self::new(RecipeError::from(error.clone()).closest_io_kind(), error)
    }
}

impl fmt::Display for LockErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InvalidPath => "invalid path",
            Self::SequenceExhausted => "no sequence numbers are left",
            Self::OtherRecipe => "unexpected content",
            Self::Duplicate => "this lock was added twice to the same MultiLock",
            Self::Unsatisfiable => "more permits requested than the semaphore has",
            Self::PlaceDeleted => {
                "not acquired: another client repeatedly deletes this client's node"
            }
            Self::LockLost => "the lock or permit is no longer held",
            Self::Suspect => {
                "the request was not sent: the connection is down, and the lock may be lost"
            }
            Self::Timeout => "not acquired in time",
            Self::WouldBlock => "not acquired: other callers hold it or wait for it",
            Self::Client => "a request to a server failed",
            Self::Protocol => {
                "the server, or a proxy, has sent an invalid reply; the operation may have taken \
                 effect"
            }
        })
    }
}

/// Shows the message and the kinds, because `unwrap` and a `main` that fails print this form.
impl fmt::Debug for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.client_error() {
            Some(cause) => write!(f, "{self} ({:?}, {:?})", self.kind, cause.kind()),
            None => write!(f, "{self} ({:?})", self.kind),
        }
    }
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = &self.path {
            write!(f, "lock {}: ", QuotedPath(path))?;
        }

        // The index in the message does not count the checks of a guarded write.
        let renumbered = match (self.client_error(), self.op_index()) {
            (Some(error), Some(index)) => Some(with_caller_index(error, index)),
            _ => None,
        };
        let cause: Option<&dyn StdError> = match &renumbered {
            Some(error) => Some(error),
            None => self.source(),
        };
        match (cause, self.kind) {
            // For these two kinds, the cause says the same with more detail.
            (Some(cause), LockErrorKind::Client | LockErrorKind::InvalidPath) => {
                write!(f, "{cause}")?;
            }
            (Some(cause), kind) => write!(f, "{kind}: {cause}")?,
            (None, kind) => write!(f, "{kind}")?,
        }

        // The client's error and the kind `Protocol` have said so already.
        if self.may_be_done && self.client_error().is_none() && self.kind != LockErrorKind::Protocol
        {
            f.write_str("; the operation may have taken effect")?;
        }
        Ok(())
    }
}

impl StdError for LockError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &self.cause {
            Cause::None => None,
            Cause::Client(error) => Some(error),
            Cause::InvalidPath(invalid) => Some(invalid),
            Cause::Refusal(refusal) => Some(refusal),
            Cause::Text(text) => Some(text),
            Cause::Lost(reason) => Some(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lock_error_names_the_lock_and_the_cause() {
        let error = LockError::lost("/a", LostReason::Deleted);
        assert_eq!(
            error.to_string(),
            "lock \"/a\": the lock or permit is no longer held: \
             another client deleted this client's node, or the session expired"
        );
        let error = LockError::from(LostReason::SessionExpired);
        assert_eq!(
            error.to_string(),
            "the lock or permit is no longer held: the session expired; \
             the operation may have taken effect"
        );
        assert!(error.is_session_over());
        let failed = znode::Client::connect("zk1:high").await.unwrap_err();
        assert_eq!(
            LockError::client("/a", failed).to_string(),
            "lock \"/a\": connect: invalid connect string: \
             the port \"high\" of \"zk1\" is invalid; expected 1 to 65535"
        );
    }
}

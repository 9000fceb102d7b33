//! Errors, and whether a failed operation may have taken effect.

pub(crate) mod connect_attempt;
mod io_error;
mod kind;
mod message;
pub mod refusals;
pub(crate) mod tls;
pub(crate) mod whole_call;

use std::cell::Cell;
use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

pub use self::kind::ErrorKind;
pub(crate) use self::message::Action;
use self::message::Hint;
use crate::error::connect_attempt::{ConnectAttempt, NoServer};
use crate::error::tls::TlsError;
use crate::hosts::connect_string::InvalidConnectString;
use crate::proto::{DecodeError, ErrorCode};
use crate::session::{Cause, Ending, Failure};
use crate::types::acl::InvalidAcl;
use crate::types::chroot::Chroot;
use crate::types::create_mode::InvalidTtl;
use crate::types::path::{self, InvalidPath, Path};
use crate::types::path_limits::OversizedPath;
use crate::types::purpose::Purpose;

thread_local! {
    /// The hook that a simulation on this thread has set for new errors.
    pub(crate) static ON_ERROR: Cell<Option<fn()>> = const { Cell::new(None) };
}

/// The error of an operation: the kind of failure, the operation and its path.
///
/// [`outcome`](Self::outcome) says whether the operation may have taken effect. The message
/// includes the cause, so that `{error}` is complete; [`source`](StdError::source) returns the
/// cause with its type.
///
/// ```no_run
/// # async fn example(client: znode::Client) {
/// use znode::{ErrorKind, Outcome, Version};
///
/// if let Err(error) = client.delete("/job", Version::ANY).await {
///     match (error.kind(), error.outcome()) {
///         (_, Outcome::Unknown) => println!("{} may have taken effect", error.op()),
///         (ErrorKind::NoNode, _) => println!("no node {}", error.path().unwrap_or_default()),
///         _ if error.is_session_over() => println!("connect again"),
///         _ => println!("not executed: {error}"),
///     }
/// }
/// # }
/// ```
#[derive(Clone)]
#[doc(alias = "KeeperException")]
pub struct Error {
    kind: ErrorKind,
    op: &'static str,
    path: Option<Box<str>>,
    op_index: Option<usize>,
    /// The outcome of the request that has failed.
    outcome: Outcome,
    /// Whether an earlier step of the same call may have taken effect.
    has_earlier_effect: bool,
    /// Whether the node that is missing is the parent of the node to be created.
    is_parent_missing: bool,
    /// Whether the source is a recipe's error, which has the whole message.
    is_carrier: bool,
    /// What the failed operation of a transaction does to its node.
    action: Option<Action>,
    hint: Option<Hint>,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

/// The cause of an error: the chroot of the client does not exist, so no node below it can exist.
#[derive(Debug, thiserror::Error)]
#[error(
    "the client's chroot {0:?} does not exist; if its name is right, create it; a chroot must be \
     persistent, or have a persistent child, because the servers remove empty containers"
)]
struct MissingChroot(Path);

/// Whether a failed call has taken effect.
///
/// The outcome describes the whole call, not only its last request. Once a call may have made any
/// part of the change that you asked for, or has begun work that you gave it, each of its errors is
/// [`Unknown`](Self::Unknown), unless the call has proven the opposite. The error's kind still says
/// why the call has ended. For example, a `delete_all` that is denied half way returns `NoAuth` with
/// the outcome `Unknown`.
///
/// These steps do not count as a change, so they may have happened after any outcome:
///
/// - reads and watches, and closures that compute a write, such as those of `update` and `transact`;
/// - changes of the recipes' ephemeral nodes: locking, releasing, joining and leaving;
/// - the creation of parents, including `ensure_path`;
/// - the recipes' bookkeeping, such as witnesses, the record of a lock's last holder, skipped ids,
///   and the delivery counts and dead letters of a queue's `take`.
///
/// If the failed request is itself such a step and got no reply, its outcome is still `Unknown`.
///
/// An outcome says nothing about earlier calls. If a lock's `release` fails with `NotSent`, the
/// writes that you have made under that lock still stand.
///
/// ```no_run
/// # async fn example(client: znode::Client) {
/// use znode::{Outcome, Version};
///
/// if let Err(error) = client.set_data("/rate", "0.19", Version::ANY).await {
///     match error.outcome() {
///         Outcome::NotSent | Outcome::Rejected => println!("the rate is unchanged: {error}"),
///         Outcome::Unknown => println!("the rate may have changed, or may still change: {error}"),
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// A request was not sent. The call did not take effect, and can be retried safely.
    NotSent,
    /// A server refused a request. The call did not take effect.
    Rejected,
    /// The call may have taken effect, wholly or partly: a request got no reply, or the call failed
    /// after it had begun its change or its work.
    ///
    /// A later read cannot prove that it had no effect, and neither can a retry that fails with
    /// `BadVersion`. The manual shows [how to retry
    /// safely](crate::manual::transactions#retry-after-a-lost-connection).
    Unknown,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotSent => "the request was not sent",
            Self::Rejected => "a server refused the request",
            Self::Unknown => "the request may have taken effect",
        })
    }
}

impl Error {
    /// Returns the kind of failure.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Returns the name of the [`Client`](crate::Client) method that has failed.
    pub fn op(&self) -> &'static str {
        self.op
    }

    /// Returns the path that the caller has passed to the operation, if any.
    pub fn path(&self) -> Option<&str> {
        self.path.as_deref()
    }

    /// Returns the index of the operation that has failed in a [`multi`](crate::Client::multi),
    /// counted from 0.
    ///
    /// ```no_run
    /// # async fn example(client: znode::Client) -> Result<(), znode::Error> {
    /// use znode::{Op, Version};
    ///
    /// let ops = [Op::check("/ready", 3), Op::delete("/job", Version::ANY)];
    /// if let Err(error) = client.multi(ops).await {
    ///     println!("operation {:?} on {:?} failed", error.op_index(), error.path());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn op_index(&self) -> Option<usize> {
        self.op_index
    }

    /// Returns whether the call may have taken effect.
    pub fn outcome(&self) -> Outcome {
        if self.has_earlier_effect { Outcome::Unknown } else { self.outcome }
    }

    /// Returns whether the session has ended. If so, every later operation of this client fails,
    /// too.
    pub fn is_session_over(&self) -> bool {
        matches!(
            self.kind,
            ErrorKind::SessionExpired
                | ErrorKind::AuthFailed
                | ErrorKind::Closed
                | ErrorKind::ConnectTimeout
                | ErrorKind::Unreachable
                | ErrorKind::Tls(_)
        )
    }

    /// Returns the servers to which the client has tried to connect, and why the newest attempt at
    /// each of them has failed. For errors of other operations, the list is empty.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() {
    /// let options = znode::ConnectOptions::new().fail_fast(true);
    /// let error = options.connect("127.0.0.1:1").await.unwrap_err();
    /// assert_eq!(error.attempts()[0].host().port(), 1);
    /// # }
    /// ```
    pub fn attempts(&self) -> &[ConnectAttempt] {
        match self.source.as_deref().and_then(|source| source.downcast_ref::<NoServer>()) {
            Some(no_server) => &no_server.attempts,
            None => &[],
        }
    }

    // ---- constructors -------------------------------------------------------------------------

    /// Creates an error, for example as the result of a test double. `op` is the name of the method
    /// that has failed. `into` converts the error to those of the recipes.
    ///
    /// ```
    /// use znode::{Error, ErrorKind, Outcome};
    ///
    /// let error = Error::new(ErrorKind::NotEmpty, "delete", Outcome::Rejected);
    /// let error = error.with_path(Some("/jobs"));
    /// assert_eq!(error.to_string(), r#"delete "/jobs": node has children"#);
    /// ```
    pub fn new(kind: ErrorKind, op: &'static str, outcome: Outcome) -> Self {
        if let Some(on_error) = ON_ERROR.get() {
            on_error();
        }

        Self {
            kind,
            op,
            path: None,
            op_index: None,
            outcome,
            has_earlier_effect: false,
            is_parent_missing: false,
            is_carrier: false,
            action: None,
            hint: None,
            source: None,
        }
    }

    fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }

    /// Returns the same error with another [path](Self::path).
    #[must_use]
    pub fn with_path(mut self, path: Option<&str>) -> Self {
        self.path = path.map(Box::from);
        self
    }

    pub(crate) fn with_op_index(mut self, index: usize, action: Action) -> Self {
        self.op_index = Some(index);
        self.action = Some(action);
        self
    }

    /// Adds the reasons why no server has confirmed the session: the servers that were tried, and
    /// the newest failure. If the newest failure is a TLS error, the error gets the kind `Tls`.
    pub(crate) fn with_attempts(
        mut self,
        attempts: Vec<ConnectAttempt>,
        newest: Option<Arc<io::Error>>,
    ) -> Self {
        let Some(newest) = newest else { return self };
        // An expiry has no other cause: the newest failure may be that of another server.
        if self.kind == ErrorKind::SessionExpired {
            return self;
        }

        let mut source: Arc<dyn StdError + Send + Sync> = Arc::clone(&newest) as _;
        if matches!(self.kind, ErrorKind::ConnectTimeout | ErrorKind::Unreachable) {
            if let Some(tls) = TlsError::of(&newest) {
                self.kind = ErrorKind::Tls(tls.fault());
                source = Arc::new(tls);
            }
            source = Arc::new(NoServer { attempts, newest: source });
        }

        self.source = Some(source);
        self
    }

    /// Records which node is missing if it is not the one at the path: the parent of a node to be
    /// created, or the client's chroot.
    pub(crate) fn locate_missing(mut self, chroot: &Chroot, is_create: bool) -> Self {
        if self.kind != ErrorKind::NoNode {
            return self;
        }
        let Some(path) = self.path.as_deref() else { return self };

        let missing = if is_create { path::parent(path) } else { Some(path) };
        // The client's root is its chroot. Unlike the server's root, that node can be missing.
        if matches!(missing, Some("/") | None) && !chroot.path().is_root() {
            return self.caused_by(MissingChroot(chroot.path().clone()));
        }

        self.is_parent_missing = is_create;
        self
    }

    pub(crate) fn tls(error: TlsError) -> Self {
        Self::new(ErrorKind::Tls(error.fault()), "connect", Outcome::NotSent).caused_by(error)
    }

    /// Returns the error of a write whose reply was lost, with an unknown outcome. `self` is the
    /// error that has kept the client from finding out whether the write has taken effect.
    pub(crate) fn unproven(self, op: &'static str, path: &str) -> Self {
        self.renamed(op, path).but_unknown()
    }

    /// Marks the outcome of the request itself as unknown, because its reply is missing. For an
    /// earlier step of the call, there is [`unknown_if`](Self::unknown_if).
    pub(crate) fn but_unknown(mut self) -> Self {
        self.outcome = Outcome::Unknown;
        self
    }

    /// Replaces the name and the path of the request that has failed by those of the operation that
    /// the caller has called.
    pub(crate) fn renamed(self, op: &'static str, path: &str) -> Self {
        let is_parent_missing = self.is_parent_missing && self.path.as_deref() == Some(path);
        Self { op, op_index: None, action: None, is_parent_missing, ..self }.with_path(Some(path))
    }

    /// Converts the error with which a server has refused an attempt of a transaction into a
    /// `Conflict`: another client has changed what the attempt had read.
    pub(crate) fn into_conflict(self, op: &'static str) -> Self {
        let path = self.path.as_deref();
        Self::new(ErrorKind::Conflict, op, Outcome::Rejected).with_path(path)
    }

    /// Returns the same error as an error of the operation `op`, which the caller has called, and
    /// not of the request that has failed. Keeps the path at which the request has failed.
    pub(crate) fn within(self, op: &'static str) -> Self {
        Self { op, ..self }
    }

    pub(crate) fn bad_arguments(op: &'static str, path: &str, message: &str) -> Self {
        with_advice(Self::refused(op, ErrorKind::BadArguments).with_path(Some(path)), message)
    }

    pub(crate) fn invalid_data(
        op: &'static str,
        source: impl StdError + Send + Sync + 'static,
    ) -> Self {
        Self::refused(op, ErrorKind::InvalidData).caused_by(source)
    }

    /// Creates the error of an operation that was refused before anything was sent.
    pub(crate) fn refused(op: &'static str, kind: ErrorKind) -> Self {
        Self::new(kind, op, Outcome::NotSent)
    }

    /// Creates the error of an operation whose timeout has passed.
    pub(crate) fn timeout(op: &'static str) -> Self {
        Self::new(ErrorKind::Timeout, op, Outcome::Unknown)
    }

    pub(crate) fn rejected(op: &'static str, code: ErrorCode) -> Self {
        Self::new(ErrorKind::from(code), op, Outcome::Rejected)
    }

    pub(crate) fn invalid_path(op: &'static str, invalid: InvalidPath) -> Self {
        let path = invalid.path().to_owned();
        Self::refused(op, ErrorKind::InvalidPath).with_path(Some(&path)).caused_by(invalid)
    }

    pub(crate) fn oversized_path(op: &'static str, path: &str, oversized: OversizedPath) -> Self {
        Self::refused(op, ErrorKind::InvalidPath).with_path(Some(path)).caused_by(oversized)
    }

    pub(crate) fn invalid_acl(op: &'static str, acl: InvalidAcl) -> Self {
        Self::refused(op, ErrorKind::InvalidAcl).caused_by(acl)
    }

    pub(crate) fn invalid_ttl(op: &'static str, ttl: InvalidTtl) -> Self {
        Self::refused(op, ErrorKind::InvalidTtl).caused_by(ttl)
    }

    pub(crate) fn invalid_connect_string(invalid: InvalidConnectString) -> Self {
        Self::refused("connect", ErrorKind::InvalidConnectString).caused_by(invalid)
    }

    pub(crate) fn invalid_config(message: String) -> Self {
        Self::refused("connect", ErrorKind::InvalidConfig).caused_by(io::Error::other(message))
    }

    /// Creates the error of a `detach` whose session file cannot be emptied.
    pub(crate) fn detach_failed(cause: io::Error) -> Self {
        Self::refused("detach", ErrorKind::InvalidConfig).caused_by(cause)
    }

    /// Creates the error of a client whose own thread cannot be started.
    pub(crate) fn no_thread(error: &io::Error) -> Self {
        let message = format!("cannot start the client's thread: {error}");
        let cause = io::Error::new(error.kind(), message);
        Self::refused("connect", ErrorKind::Unreachable).caused_by(cause)
    }

    pub(crate) fn too_large(op: &'static str, len: usize, max: usize) -> Self {
        let message = format!(
            "the request has {len} bytes; {max} are allowed, see ConnectOptions::request_len_max"
        );
        Self::refused(op, ErrorKind::TooLarge).caused_by(io::Error::other(message))
    }

    pub(crate) fn undecodable(op: &'static str, error: DecodeError) -> Self {
        Self::new(ErrorKind::Protocol, op, Outcome::Unknown).caused_by(error)
    }

    pub(crate) fn unexpected(op: &'static str, message: &str) -> Self {
        let source = io::Error::new(io::ErrorKind::InvalidData, message);
        Self::new(ErrorKind::Protocol, op, Outcome::Unknown).caused_by(source)
    }

    /// Creates the error of a transaction whose reply does not fit its operations.
    pub(crate) fn wrong_result_type(op: &'static str) -> Self {
        Self::unexpected(op, "a result in the reply has the wrong type")
    }

    pub(crate) fn ended(op: &'static str, ending: Ending) -> Self {
        Self::failed(op, Failure { cause: Cause::Ended(ending), sent: false })
    }

    pub(crate) fn close_unconfirmed() -> Self {
        Self::new(ErrorKind::ConnectionLoss, "close", Outcome::Unknown)
    }

    /// Returns the error of an unconfirmed close, with the last error of a connection as its cause.
    pub(crate) fn close_failed(cause: Option<Arc<io::Error>>) -> Self {
        Self { source: cause.map(|cause| cause as _), ..Self::close_unconfirmed() }
    }

    pub(crate) fn failed(op: &'static str, failure: Failure) -> Self {
        let kind = match failure.cause {
            Cause::ConnectionLoss => ErrorKind::ConnectionLoss,
            Cause::AnswerTooLarge => ErrorKind::AnswerTooLarge,
            Cause::Overload => ErrorKind::Overloaded,
            Cause::TooManyEphemerals { bytes_max } => {
                let advice = format!(
                    "this session owns too many ephemeral nodes: their paths may have {bytes_max} \
                     bytes, because servers whose jute.maxbuffer is this client's request_len_max \
                     cannot end a larger session; hold fewer nodes, locks, items or memberships at \
                     a time, or use several clients"
                );
                return with_advice(Self::refused(op, ErrorKind::QuotaExceeded), advice);
            }
            Cause::Ended(ending) => ErrorKind::from(ending),
        };
        let outcome = if failure.sent { Outcome::Unknown } else { Outcome::NotSent };

        let has_runtime_ended = failure.cause == Cause::Ended(Ending::RuntimeEnded);
        Self { hint: has_runtime_ended.then_some(Hint::OwnThread), ..Self::new(kind, op, outcome) }
    }

    /// Adds a hint if the session has ended, and a supervisor opens the next one.
    pub(crate) fn with_session_hint(mut self, purpose: Purpose) -> Self {
        // A new session does not help a caller whose identity is refused.
        let is_lost = self.kind == ErrorKind::SessionExpired
            || (self.kind == ErrorKind::AuthFailed && self.op != "add_auth");
        if is_lost && purpose == Purpose::Supervised {
            self.hint = Some(Hint::NextSession);
        }
        self
    }
}

/// An error never changes after its creation, so a panic cannot leave it half-written.
impl UnwindSafe for Error {}
impl RefUnwindSafe for Error {}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        let source = self.source.as_deref()?;
        match source.downcast_ref::<NoServer>() {
            Some(no_server) => no_server.source(),
            None => Some(source),
        }
    }
}

/// Returns whether a node was not created because its parent, which is not the chroot, does not
/// exist.
pub fn is_parent_missing(error: &Error) -> bool {
    error.is_parent_missing
}

/// Treats an error of the given kind as a success.
pub(crate) fn ignore<T>(kind: ErrorKind, result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.kind() != kind => Err(error),
        _ => Ok(()),
    }
}

/// Appends to the message what the user can do.
#[must_use]
pub fn with_advice(error: Error, advice: impl Into<String>) -> Error {
    error.caused_by(io::Error::other(advice.into()))
}

/// Returns whether the client has refused a request because it has no ACL for a node. The default
/// ACL of a handle never changes, so no retry can succeed.
pub fn lacks_acl(error: &Error) -> bool {
    error.source().is_some_and(<dyn StdError>::is::<InvalidAcl>)
}

/// Wraps a recipe's error, so that [`Client::transact`](crate::Client::transact) can return it. The
/// result has the message of `error`, and [`carried`] unwraps it.
pub fn carry(
    error: impl StdError + Send + Sync + 'static,
    kind: ErrorKind,
    path: &str,
    outcome: Outcome,
) -> Error {
    let carrier = Error::new(kind, "transact", outcome).with_path(Some(path));
    Error { is_carrier: true, ..carrier.caused_by(error) }
}

/// Returns the error that [`carry`] has wrapped.
pub fn carried<E: StdError + 'static>(error: &Error) -> Option<&E> {
    error.source.as_deref().filter(|_| error.is_carrier)?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_message_contains_operation_path_and_outcome() {
        let lost = Failure { cause: Cause::ConnectionLoss, sent: true };
        let error = Error::failed("set_data", lost).with_path(Some("/a"));
        assert_eq!(
            error.to_string(),
            "set_data \"/a\": connection lost before the reply arrived; \
             the operation may have taken effect"
        );
        let refused = Error::rejected("delete", ErrorCode::NotEmpty).with_path(Some("/a"));
        assert_eq!(refused.to_string(), "delete \"/a\": node has children");
        assert_eq!(refused.outcome(), Outcome::Rejected);
        let denied = Error::rejected("delete", ErrorCode::NoAuth).with_path(Some("/a"));
        assert!(denied.to_string().ends_with("denied by the ACL of the parent"));
        for (outcome, text) in [
            (Outcome::NotSent, "the request was not sent"),
            (Outcome::Rejected, "a server refused the request"),
            (Outcome::Unknown, "the request may have taken effect"),
        ] {
            assert_eq!(outcome.to_string(), text);
        }
    }

    #[test]
    fn read_error_does_not_warn_of_a_possible_change() {
        let lost = Failure { cause: Cause::ConnectionLoss, sent: true };
        let error = Error::failed("get_data", lost);
        assert_eq!(error.to_string(), "get_data: connection lost before the reply arrived");
    }

    #[test]
    fn error_message_says_whether_the_parent_or_the_chroot_is_missing() {
        let missing = |path, chroot, is_create| {
            let chroot = Chroot::new(Path::parse(chroot).unwrap());
            let error = Error::rejected("create", ErrorCode::NoNode).with_path(Some(path));
            error.locate_missing(&chroot, is_create).to_string()
        };
        assert_eq!(missing("/a/b", "/", true), "create \"/a/b\": the parent \"/a\" does not exist");
        assert_eq!(missing("/a/b", "/app", false), "create \"/a/b\": node does not exist");
        for (path, is_create) in [("/a", true), ("/", false)] {
            let message = missing(path, "/app", is_create);
            assert!(message.contains("the client's chroot \"/app\" does not exist"), "{message}");
        }
    }
}

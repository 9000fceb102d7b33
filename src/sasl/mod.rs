//! SASL authentication of the client. This module is sans-IO.
//!
//! A [`SaslMechanism`] begins a [`SaslConversation`] on each connection. The client exchanges the
//! messages of this conversation with the server before it sends any request. `DigestMd5` needs the
//! `sasl` feature. Kerberos is in the `znode-gssapi` package, and other crates can implement more
//! mechanisms.

#[cfg(feature = "sasl")]
pub(crate) mod challenge;
#[cfg(feature = "sasl")]
pub(crate) mod digest;
#[cfg(feature = "sasl")]
mod digest_md5;

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use crate::hosts::connect_string::HostPort;

#[cfg(feature = "sasl")]
pub use digest_md5::DigestMd5;

/// A SASL mechanism, by which the client authenticates itself to each server.
///
/// For each login, [`begin`](Self::begin) returns a [`SaslConversation`], which exchanges messages
/// with the server.
///
/// The methods of this trait must not do I/O or block. Only the methods `open` and `answer` of a
/// conversation are allowed to block, for example to request a ticket from another server. In this
/// case, [`may_block`](Self::may_block) must return `true`.
///
/// ```
/// use znode::HostPort;
/// use znode::sasl::{SaslConversation, SaslError, SaslMechanism, SaslStep};
///
/// /// Sends a ticket, and trusts the server that accepts it.
/// #[derive(Debug)]
/// struct Ticket(znode::Secret);
///
/// impl SaslMechanism for Ticket {
///     fn begin(&self, _: &HostPort, _: [u8; 16]) -> Box<dyn SaslConversation> {
///         Box::new(Shown(self.0.clone()))
///     }
/// }
///
/// #[derive(Debug)]
/// struct Shown(znode::Secret);
///
/// impl SaslConversation for Shown {
///     fn open(&mut self) -> Result<Vec<u8>, SaslError> {
///         Ok(self.0.expose().to_vec())
///     }
///
///     fn answer(&mut self, token: Option<&[u8]>) -> Result<SaslStep, SaslError> {
///         match token {
///             Some(_) => Ok(SaslStep::Done),
///             None => Err(SaslError::new("the server has no login configured")),
///         }
///     }
/// }
///
/// let options = znode::ConnectOptions::new().sasl(Ticket("let me in".into()));
/// # let _ = options;
/// ```
pub trait SaslMechanism: fmt::Debug + Send + Sync + 'static {
    /// Begins a login on a new connection to `host`. `random` contains random bytes that the login
    /// can use. They are different for each connection, and depend on the seed of
    /// [`ConnectOptions::seed`](crate::ConnectOptions::seed).
    fn begin(&self, host: &HostPort, random: [u8; 16]) -> Box<dyn SaslConversation>;

    /// Returns whether the methods [`open`](SaslConversation::open) and
    /// [`answer`](SaslConversation::answer) of this mechanism's conversations may block. The
    /// default is `false`.
    ///
    /// If this method returns `true`, the client calls `open` and `answer` on a separate thread. It
    /// calls `open` before it connects, so the timeout for an attempt to connect does not include
    /// this call. If the client no longer needs the result of a call, the call still continues, and
    /// the next call for this session begins only after the earlier call has returned. The process
    /// can end while a call is running.
    fn may_block(&self) -> bool {
        false
    }
}

impl<M: SaslMechanism + ?Sized> SaslMechanism for Arc<M> {
    fn begin(&self, host: &HostPort, random: [u8; 16]) -> Box<dyn SaslConversation> {
        (**self).begin(host, random)
    }

    fn may_block(&self) -> bool {
        (**self).may_block()
    }
}

/// A login on one connection, as an exchange of messages with the server.
///
/// ```
/// use znode::sasl::{SaslConversation, SaslError, SaslStep};
///
/// /// Sends its identity and nothing else (EXTERNAL, RFC 4422).
/// #[derive(Debug)]
/// struct External(&'static str);
///
/// impl SaslConversation for External {
///     fn open(&mut self) -> Result<Vec<u8>, SaslError> {
///         Ok(self.0.into())
///     }
///
///     fn answer(&mut self, _: Option<&[u8]>) -> Result<SaslStep, SaslError> {
///         Ok(SaslStep::Done)
///     }
/// }
///
/// let mut talk = External("bob");
/// assert_eq!(talk.open()?, b"bob");
/// assert_eq!(talk.answer(Some(b""))?, SaslStep::Done);
/// # Ok::<(), SaslError>(())
/// ```
pub trait SaslConversation: fmt::Debug + Send {
    /// Returns the first message to the server. The message can be empty.
    ///
    /// # Errors
    /// The reason why the login cannot begin. The session ends with `AuthFailed`, unless the error
    /// is [temporary](SaslError::temporary).
    fn open(&mut self) -> Result<Vec<u8>, SaslError>;

    /// Handles a reply from the server, and returns the next step. `token` is the message in the
    /// reply. If the reply contains no message, `token` is `None`. This usually means that the
    /// server has no login configured, or has refused the client.
    ///
    /// # Errors
    /// The reason why the login has failed. The session ends with `AuthFailed`, unless the error is
    /// [temporary](SaslError::temporary).
    fn answer(&mut self, token: Option<&[u8]>) -> Result<SaslStep, SaslError>;

    /// Returns the error to report if the server refuses the login and gives no reason. This method
    /// must not block.
    fn refused(&self) -> SaslError {
        SaslError::new("the server refused the user or the password")
    }
}

/// What the client does after a message from the server.
///
/// ```
/// use znode::sasl::SaslStep;
///
/// let step = SaslStep::Send(b"secret".to_vec());
/// assert_eq!(format!("{step:?}"), "Send(***)", "it does not print its token");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub enum SaslStep {
    /// Sends this message to the server, and waits for its reply.
    Send(Vec<u8>),
    /// The login is complete, and the client accepts the server.
    Done,
}

impl fmt::Debug for SaslStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Send(_) => "Send(***)",
            Self::Done => "Done",
        })
    }
}

/// The error of a failed login.
///
/// ```
/// use std::error::Error;
/// use znode::sasl::SaslError;
///
/// let error = SaslError::new("the ticket is old").caused_by(std::fmt::Error);
/// assert_eq!(error.to_string(), "SASL: the ticket is old");
/// assert!(error.source().is_some());
/// ```
#[derive(Debug, thiserror::Error)]
#[error("SASL: {what}")]
pub struct SaslError {
    what: String,
    source: Option<Box<dyn StdError + Send + Sync>>,
    is_temporary: bool,
}

impl SaslError {
    /// Creates an error with a message. The message must not contain a secret.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into(), source: None, is_temporary: false }
    }

    /// Adds the cause of the error. [`Error::source`](std::error::Error::source) returns this
    /// cause. The cause must not contain a secret.
    #[must_use]
    pub fn caused_by(self, source: impl StdError + Send + Sync + 'static) -> Self {
        Self { source: Some(Box::new(source)), ..self }
    }

    /// Marks the error as temporary: another attempt can succeed. After a temporary error, the
    /// session does not end at once, and the client tries the next server. The session ends only if
    /// no login succeeds in time. The limit is the connect timeout for the first connection, and
    /// the session timeout after a lost connection.
    ///
    /// ```
    /// use znode::sasl::SaslError;
    ///
    /// let error = SaslError::new("the ticket server does not answer").temporary();
    /// # let _ = error;
    /// ```
    #[must_use]
    pub fn temporary(self) -> Self {
        Self { is_temporary: true, ..self }
    }

    /// Returns whether another attempt may succeed.
    pub(crate) fn is_temporary(&self) -> bool {
        self.is_temporary
    }
}

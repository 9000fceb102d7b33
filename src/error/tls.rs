//! TLS errors. They also exist in clients that were built without TLS.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::sync::Arc;

use crate::hosts::connect_string::HostPort;

/// The error of a failed TLS connection, or of unusable TLS options: the problem, the server, and
/// the error of the TLS library.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use std::error::Error;
/// use znode::{Client, ErrorKind, TlsError, TlsFault};
///
/// let error = Client::connect("tls://zk1:2281").await.unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::Tls(TlsFault::NotConfigured));
/// let tls: &TlsError = error.source().unwrap().downcast_ref().unwrap();
/// assert_eq!(tls.fault(), TlsFault::NotConfigured);
/// assert_eq!(tls.host(), Some("tls://zk1:2281"));
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TlsError {
    fault: TlsFault,
    /// The server as `tls://host:port`, if a connection has failed.
    host: Option<String>,
    /// The problem in detail, and how to solve it.
    explanation: Option<String>,
    source: Option<Arc<dyn StdError + Send + Sync>>,
}

/// The kind of problem that a [`TlsError`] reports.
///
/// ```no_run
/// # async fn example(options: znode::ConnectOptions) {
/// use znode::{ErrorKind, TlsFault};
///
/// if let Err(error) = options.connect("tls://zk1:2281").await {
///     match error.kind() {
///         ErrorKind::Tls(TlsFault::Expired) => println!("renew the server's certificate"),
///         ErrorKind::Tls(fault) => println!("{fault}"),
///         _ => println!("TLS is not the reason: {error}"),
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TlsFault {
    /// The connect string contains a `tls://` server, but the client cannot use TLS. It needs
    /// `ConnectOptions::tls`, which requires the `tls` feature, or a connector that
    /// supports TLS.
    NotConfigured,
    /// The trusted certificates, the client's own certificate or its private key cannot be used, or
    /// the application has not installed a crypto provider.
    InvalidOptions,
    /// The configured name of a server is not a valid name for a certificate.
    InvalidName,
    /// The certificate of the server is for other names than the configured host name.
    WrongName,
    /// The issuer of the server's certificate is not trusted.
    UnknownIssuer,
    /// The certificate of the server has expired.
    Expired,
    /// The certificate of the server is not valid yet.
    NotYetValid,
    /// The certificate of the server has been revoked.
    Revoked,
    /// The certificate of the server is not valid for another reason.
    BadCertificate,
    /// The server has refused the connection. Servers do so if the client has no certificate that
    /// they trust.
    Refused,
    /// The server does not speak TLS, or both sides have no common version or cipher.
    Handshake,
}

impl TlsError {
    /// Returns the kind of problem.
    pub fn fault(&self) -> TlsFault {
        self.fault
    }

    /// Returns the server as `tls://host:port`, or `None` if the problem is in the options, and not
    /// in a connection.
    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    pub(crate) fn not_configured(host: &HostPort) -> Self {
        Self {
            fault: TlsFault::NotConfigured,
            host: Some(host.to_string()),
            explanation: None,
            source: None,
        }
    }

    /// Returns the `TlsError` that an I/O error contains, if there is one.
    pub(crate) fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().cloned()
    }
}

#[cfg(feature = "__tls")]
impl TlsError {
    pub(crate) fn new(fault: TlsFault) -> Self {
        Self { fault, host: None, explanation: None, source: None }
    }

    pub(crate) fn with_host(mut self, host: &HostPort) -> Self {
        self.host = Some(host.to_string());
        self
    }

    pub(crate) fn with_explanation(mut self, explanation: String) -> Self {
        self.explanation = Some(explanation);
        self
    }

    pub(crate) fn caused_by(mut self, source: impl StdError + Send + Sync + 'static) -> Self {
        self.source = Some(Arc::new(source));
        self
    }
}

impl fmt::Display for TlsFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotConfigured => {
                "this client has no TLS options; set ConnectOptions::tls (crate feature `tls`)"
            }
            Self::InvalidOptions => "cannot load the certificates or keys of TlsOptions",
            Self::InvalidName => "the configured server name is invalid",
            Self::WrongName => "the server's certificate does not match the host name",
            Self::UnknownIssuer => "the server's certificate is from an unknown issuer",
            Self::Expired => "a certificate in the server's chain has expired",
            Self::NotYetValid => "a certificate in the server's chain is not valid yet",
            Self::Revoked => "the server's certificate has been revoked",
            Self::BadCertificate => "the server's certificate is not valid",
            Self::Refused => "the server refused the TLS connection",
            Self::Handshake => "the TLS handshake with the server failed",
        })
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(host) = &self.host {
            write!(f, "{host}: ")?;
        }
        write!(f, "{}", self.fault)?;
        match &self.explanation {
            Some(explanation) => write!(f, ": {explanation}"),
            None => Ok(()),
        }
    }
}

impl StdError for TlsError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.source.as_deref().map(|source| source as &(dyn StdError + 'static))
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        let kind = super::ErrorKind::Tls(error.fault).closest_io_kind();
        Self::new(kind, error)
    }
}

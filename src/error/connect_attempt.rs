//! The servers that were tried while connecting, and why none of them confirmed a session.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::sync::Arc;

use crate::error::tls::TlsError;
use crate::hosts::connect_string::HostPort;

/// A server to which a client has tried to connect, and why the newest attempt has failed; see
/// [`Error::attempts`](crate::Error::attempts).
///
/// ```no_run
/// # async fn example() {
/// use znode::{Client, ConnectAttempt};
///
/// if let Err(error) = Client::connect("zk1:2181,zk2:2181").await {
///     let attempts: &[ConnectAttempt] = error.attempts();
///     for attempt in attempts {
///         println!("{}: {}", attempt.host(), attempt.failure());
///     }
/// }
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct ConnectAttempt {
    host: HostPort,
    failure: Arc<io::Error>,
}

impl ConnectAttempt {
    pub(crate) fn new(host: HostPort, failure: Arc<io::Error>) -> Self {
        Self { host, failure }
    }

    /// Returns the server to which the client has tried to connect.
    pub fn host(&self) -> &HostPort {
        &self.host
    }

    /// Returns why the newest attempt to connect to this server has failed. If that attempt has
    /// timed out after a TLS error, returns the TLS error.
    pub fn failure(&self) -> &io::Error {
        &self.failure
    }

    /// Returns the failure if it is a TLS error.
    pub(crate) fn tls_failure(&self) -> Option<Arc<io::Error>> {
        TlsError::of(&self.failure).map(|_| Arc::clone(&self.failure))
    }
}

impl fmt::Display for ConnectAttempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.to_string();
        let failure = self.failure.to_string();

        // TLS errors name the server themselves.
        if failure.starts_with(&host) {
            f.write_str(&failure)
        } else {
            write!(f, "{host}: {failure}")
        }
    }
}

/// The error of a failed attempt to open a session: all servers that were tried, and the newest
/// failure as the source.
#[derive(Debug)]
pub(crate) struct NoServer {
    pub(crate) attempts: Vec<ConnectAttempt>,
    pub(crate) newest: Arc<dyn StdError + Send + Sync>,
}

impl fmt::Display for NoServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.attempts.is_empty() {
            return write!(f, "{}", self.newest);
        }
        for (index, attempt) in self.attempts.iter().enumerate() {
            let separator = if index == 0 { "" } else { "; " };
            write!(f, "{separator}{attempt}")?;
        }
        Ok(())
    }
}

impl StdError for NoServer {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        Some(&*self.newest)
    }
}

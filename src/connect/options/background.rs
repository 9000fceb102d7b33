//! Starts a client that can be used at once, and that connects without a timeout. This is the first
//! session of `Supervisor::start`.
//!
//! Its requests are queued, and its session id is 0 until a server has replied. So code that needs
//! the id reads it after a reply, never before.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::ConnectOptions;
use super::connect::check_schemes;
use crate::client::Client;
use crate::client::reply::Reply;
use crate::error::Error;
use crate::error::tls::TlsError;
use crate::hosts::connect_string::{ConnectString, HostPort, Scheme};
use crate::io::net::transport::{Connecting, Connector, Resolving};
#[cfg(feature = "__tls")]
use crate::io::tls::TlsConnector;

/// A client that connects in the background. Its requests are queued until it has a session.
#[derive(Debug)]
pub(crate) struct Starting {
    pub(crate) client: Client,
    /// The replies to the identities of the options.
    pub(crate) identities: Vec<Reply<()>>,
    /// Exists if another session must first create the chroot or close the replaced session. The
    /// client cannot do that itself, because it sends its queued requests as soon as it is
    /// connected.
    pub(crate) gate: Option<Gate>,
    /// The time after which `connect` would have failed.
    pub(crate) connect_timeout: Duration,
}

/// Keeps a client from connecting, until this value is dropped.
#[derive(Debug)]
pub(crate) struct Gate {
    _closed: watch::Sender<()>,
}

/// A connector whose lookups wait until a [`Gate`] is dropped. A lookup precedes each attempt to
/// connect, and does not count toward the timeout of that attempt.
#[derive(Debug)]
struct GatedConnector {
    inner: Arc<dyn Connector>,
    gate: watch::Receiver<()>,
}

impl ConnectOptions {
    /// Starts a client that connects in the background. Afterwards, these options open other
    /// sessions: they resume none, and do not fail early.
    ///
    /// # Errors
    /// `Tls` if the TLS options are missing or cannot be used, `InvalidConfig` if the session file
    /// is refused, `Unreachable` if a thread is needed and cannot be started.
    pub(crate) fn start_in_background(
        &mut self,
        ensemble: &ConnectString,
    ) -> Result<Starting, Error> {
        self.origin.check()?;
        self.link_if_simulated(ensemble);
        let mut connector = self.secured_connector_blocking().map_err(Error::tls)?;
        check_schemes(ensemble, &*connector)?;
        self.acquire_session_file()?;

        // Only the first session connects without a timeout, and only it may resume another.
        self.fail_fast = false;
        let mut first_options = self.clone();
        first_options.gives_up = false;
        let resumed_id = self.resume.take().map(|ticket| ticket.session_id());

        // A session that is resumed must not be closed as the replaced one.
        if let Some(replaced) = &self.replaced
            && Some(replaced.session_id()) == resumed_id
        {
            self.replaced = None;
        }

        // Queued requests must not overtake the closing of the replaced session, or the creation of
        // the chroot.
        let creates_chroot = self.create_chroot && !ensemble.chroot().is_root();
        let mut gate = None;
        if self.replaced.is_some() || self.has_predecessor() || creates_chroot {
            let (sender, receiver) = watch::channel(());
            connector = Arc::new(GatedConnector { inner: connector, gate: receiver });
            gate = Some(Gate { _closed: sender });
        }

        let client = first_options.start(ensemble, connector, &self.choose_runtime()?);
        let identities = self.add_identities(&client);
        Ok(Starting { client, identities, gate, connect_timeout: self.connect_timeout })
    }

    /// Returns the connector of the options, with TLS if that is configured. Reads the TLS files on
    /// this thread.
    fn secured_connector_blocking(&self) -> Result<Arc<dyn Connector>, TlsError> {
        let connector = self.plain_connector();
        #[cfg(feature = "__tls")]
        if let Some(options) = &self.tls {
            return Ok(Arc::new(TlsConnector::new(options)?.over(connector)));
        }
        Ok(connector)
    }
}

impl Connector for GatedConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.inner.connect(host)
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        let inner = Arc::clone(&self.inner);
        let mut gate = self.gate.clone();
        let host = host.clone();
        Box::pin(async move {
            // Nothing is ever sent, so this returns when the sender is dropped.
            let _ = gate.changed().await;
            inner.resolve(&host).await
        })
    }

    fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        self.inner.connect_to(host, addresses)
    }

    fn supports(&self, scheme: Scheme) -> bool {
        self.inner.supports(scheme)
    }
}

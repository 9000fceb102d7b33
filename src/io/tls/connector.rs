//! Encrypts connections to `tls://` servers, which another connector establishes.

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use rustls::pki_types::ServerName;

use super::connection_error::{explain_closed_handshake, explain_tls_error};
use super::loader::Loader;
use super::options::TlsOptions;
use super::stream::TlsStream;
use crate::error::tls::{TlsError, TlsFault};
use crate::hosts::connect_string::{HostPort, Scheme};
use crate::io::net::accepted;
use crate::io::net::tcp::TcpConnector;
use crate::io::net::transport::{Connecting, Connector, Resolving, Transport};
use crate::io::rt::runtime::Runtime;

/// A [`Connector`] that uses TLS for `tls://` servers, and plain text for `tcp://` servers.
///
/// [`ConnectOptions::tls`](crate::ConnectOptions::tls) creates such a connector automatically.
/// Applications need this type only to combine TLS with their own connector.
///
/// Requires the `tls` or `tls-installed-provider` feature.
///
/// ```no_run
/// # fn example(tunnel: impl znode::Connector) -> Result<(), znode::TlsError> {
/// use znode::{ConnectOptions, KeyStore, TlsConnector, TlsOptions};
///
/// let trust = TlsOptions::new().trust_store(KeyStore::file("ca.pem"));
/// let tls = TlsConnector::new(&trust)?.over(tunnel);
/// let options = ConnectOptions::new().connector(tls);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct TlsConnector {
    /// Establishes the connections that TLS encrypts.
    inner: Arc<dyn Connector>,
    loader: Arc<Loader>,
    /// The name that all servers must have, instead of their host names.
    server_name: Option<ServerName<'static>>,
    has_certificate: bool,
}

impl TlsConnector {
    /// Creates a connector that uses TLS over TCP. This method reads all files that are set in
    /// `options`. It blocks the thread until they are read.
    ///
    /// # Errors
    /// `InvalidOptions` if certificates or keys cannot be used, or if no crypto provider
    /// is installed. `InvalidName` if the [`server_name`](TlsOptions::server_name) is not valid.
    pub fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        let server_name = options.server_name.as_deref().map(parse_name).transpose()?;
        Ok(Self {
            inner: Arc::new(TcpConnector),
            loader: options.loader()?,
            server_name,
            has_certificate: options.has_certificate(),
        })
    }

    /// Creates a connector like [`new`](Self::new), but reads files on another thread, so that the
    /// task is not blocked.
    pub(crate) async fn load(options: TlsOptions, runtime: &Runtime) -> Result<Self, TlsError> {
        // Later sessions of a supervisor need no thread here, and neither do stores in memory.
        if options.is_loaded() || !options.can_change() {
            return Self::new(&options);
        }

        runtime.read_files(move || Self::new(&options)).await.map_err(|error| {
            TlsError::new(TlsFault::InvalidOptions)
                .with_explanation(format!("cannot read the files: {error}"))
                .caused_by(error)
        })?
    }

    /// Uses the connector `below`, instead of TCP, to establish the connections that TLS encrypts.
    /// For the server `tls://zk1:2281`, for example, the client calls `below` with
    /// `tcp://zk1:2281`.
    #[must_use]
    pub fn over(self, below: impl Connector) -> Self {
        Self { inner: Arc::new(below), ..self }
    }

    /// Adds TLS to the connection `below`, which is being established, if the host has the `tls`
    /// scheme.
    fn add_tls(&self, host: &HostPort, below: Connecting) -> Connecting {
        if host.scheme() != Scheme::Tls {
            return below;
        }

        let host = host.clone();
        let loader = Arc::clone(&self.loader);
        // The certificate must have the configured name, whatever its addresses are.
        let name = match &self.server_name {
            Some(name) => Ok(name.clone()),
            None => parse_name(host.configured_name()),
        };
        // Java ends the handshake if the indicated name has an underscore, as the hosts of Docker
        // Compose do. A name that the user has set is always sent, because a proxy may route by it.
        let sends_name = self.server_name.is_some() || !host.configured_name().contains('_');

        Box::pin(async move {
            let name = name.map_err(|error| error.with_host(&host))?;
            let settings = loader.settings().await;
            let (config, explanation) = settings.for_connection(sends_name);
            let identity = settings.identity;

            let stream = below.await?;
            let connector = tokio_rustls::TlsConnector::from(config);
            match connector.connect(name, stream).await {
                Ok(stream) => {
                    Ok(Box::new(TlsStream::new(stream, host, identity)) as Box<dyn Transport>)
                }
                Err(error) => {
                    let explanation = explanation.get().cloned();
                    let error = explain_tls_error(error, &host, explanation, identity.as_deref());
                    Err(explain_closed_handshake(error))
                }
            }
        })
    }
}

impl Connector for TlsConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.add_tls(host, self.inner.connect(&plain(host)))
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        self.inner.resolve(&plain(host))
    }

    fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        let accepted = accepted::take_signal();
        let below = self.inner.connect_to(&plain(host), addresses);
        let signalling = async move {
            let stream = below.await?;
            if let Some(accepted) = accepted {
                let _ = accepted.send(());
            }
            Ok(stream)
        };
        self.add_tls(host, Box::pin(signalling))
    }

    fn supports(&self, _: Scheme) -> bool {
        true
    }
}

/// Returns whether `connector` is a [`TlsConnector`] with a client certificate.
pub(crate) fn presents_certificate(connector: &dyn Any) -> bool {
    connector.downcast_ref::<TlsConnector>().is_some_and(|tls| tls.has_certificate)
}

/// Returns the host with the `tcp` scheme, for the connector that establishes the connection below
/// TLS.
fn plain(host: &HostPort) -> HostPort {
    host.clone().with_scheme(Scheme::Tcp)
}

/// Parses the name that the certificate of a server must have.
fn parse_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|invalid| {
        let explanation = format!("{name:?} is neither a DNS name nor an IP address");
        TlsError::new(TlsFault::InvalidName).with_explanation(explanation).caused_by(invalid)
    })
}

impl fmt::Debug for TlsConnector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsConnector").field("below", &self.inner).finish_non_exhaustive()
    }
}

//! TLS between the servers of an ensemble: each is client and server, with one certificate.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use znode::__private::tls_trust::Trust;
use znode::__private::tls_verifier::Verifier;
use znode::Transport;

use super::super::engine::Shared;
use super::super::known_addresses::KnownAddresses;
use super::accept::{TLS_RECORD, first_byte};
use super::certificates::Certificates;
use super::options::{ServerTls, ServerTlsError};
use super::reload::Reloadable;
use super::{handshake_error, peer_names};
use crate::core::log_limit::{Admitted, LogTopic};

/// The time limit for a handshake, which Apache's servers read from
/// `ssl.quorum.handshakeDetectionTimeoutMillis`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The TLS settings of a `zoo.cfg` for connections between servers.
#[derive(Debug, Clone)]
pub(crate) struct PeerTls {
    pub(crate) tls: ServerTls,
    /// Whether this server uses TLS when it connects to another server: `sslQuorum`.
    pub(crate) is_spoken: bool,
    /// Whether other servers can also connect without TLS: `portUnification`.
    pub(crate) plain_too: bool,
    /// Whether another server must have a certificate for the host to which this server has
    /// connected.
    pub(crate) checks_names: bool,
    /// Whether a server that connects must have a certificate for its address, or for a host name
    /// with that address.
    pub(crate) checks_client_names: bool,
}

/// Performs the TLS handshakes of connections between servers, in both directions.
#[derive(Clone)]
pub(crate) struct PeerSecurity {
    settings: Reloadable<Arc<Settings>>,
    /// Whether this server uses TLS when it connects to another server.
    is_spoken: bool,
    /// Whether the certificate of a server must be issued for its host.
    checks_names: bool,
    /// Whether this is also required of servers that connect to this one.
    checks_client_names: bool,
    plain_too: bool,
}

/// The settings that must be created again when certificates have changed.
struct Settings {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
    trust: Arc<Trust>,
}

impl PeerTls {
    /// Reads the certificates.
    ///
    /// # Errors
    /// A certificate or private key cannot be used. The error says which one, and why.
    pub(crate) fn security(&self) -> Result<PeerSecurity, ServerTlsError> {
        let options = self.clone();
        let settings = Reloadable::new(&self.tls, move |certificates| {
            options.settings(certificates).map(Arc::new)
        })?;
        Ok(PeerSecurity {
            settings,
            is_spoken: self.is_spoken,
            checks_names: self.checks_names,
            checks_client_names: self.checks_client_names,
            plain_too: self.plain_too,
        })
    }

    fn settings(&self, certificates: &Certificates) -> Result<Settings, ServerTlsError> {
        let trust = certificates.trust().ok_or_else(|| {
            ServerTlsError::invalid(
                "ssl.quorum.trustStore.location",
                "must be set for sslQuorum=true",
            )
        })?;
        let acceptor = TlsAcceptor::from(self.tls.server_config(certificates)?);
        let connector = self.connector(certificates, Arc::clone(&trust))?;
        Ok(Settings { acceptor, connector, trust })
    }

    fn connector(
        &self,
        certificates: &Certificates,
        trust: Arc<Trust>,
    ) -> Result<TlsConnector, ServerTlsError> {
        let place = "TLS versions and cipher suites for other servers";
        let verifier = Verifier::new(trust, self.checks_names);
        let builder = ClientConfig::builder_with_provider(self.tls.provider()?)
            .with_protocol_versions(&self.tls.versions)
            .map_err(|error| ServerTlsError::new(place, error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = builder.with_client_cert_resolver(certificates.identity());
        // A server that resumes a session shows no certificate, though it may have expired.
        config.resumption = Resumption::disabled();
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

impl PeerSecurity {
    /// Performs the TLS handshake on a connection to `host`, if TLS is enabled. Returns `None` if
    /// the handshake fails.
    pub(crate) async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
        shared: &Shared,
    ) -> Option<Box<dyn Transport>> {
        if !self.is_spoken {
            return Some(Box::new(stream));
        }
        let name = self.server_name(host, &stream, shared)?;
        let settings = self.settings.current().await;
        match in_time(settings.connector.connect(name, stream)).await {
            Ok(stream) => Some(Box::new(stream)),
            Err(error) => {
                if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Servers) {
                    tracing::warn!(
                        server = %host,
                        error = %handshake_error(&error),
                        similar_lines_omitted = suppressed,
                        "TLS handshake with another server failed"
                    );
                }
                None
            }
        }
    }

    /// Returns the name for which the certificate of a server must be issued. If names are not
    /// checked, the host may have a name that no certificate can contain, such as `zk.1`.
    fn server_name(
        &self,
        host: &str,
        stream: &TcpStream,
        shared: &Shared,
    ) -> Option<ServerName<'static>> {
        if let Ok(name) = ServerName::try_from(host.to_owned()) {
            return Some(name);
        }
        if !self.checks_names {
            return stream.peer_addr().ok().map(|address| address.ip().into());
        }
        if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Servers) {
            tracing::warn!(
                server = %host,
                similar_lines_omitted = suppressed,
                "cannot connect to another server by TLS: the host in its server.N line is not a \
                 valid DNS name; the last part of a name must not be a number"
            );
        }
        None
    }

    /// Performs the TLS handshake on an accepted connection, unless the other server uses plain
    /// text and is allowed to. Returns `None` if the handshake fails, or if the other side closes
    /// the connection without sending anything. `names` contains the addresses of other servers.
    pub(crate) async fn accept(
        self,
        stream: TcpStream,
        names: &KnownAddresses,
        shared: &Shared,
    ) -> Option<Box<dyn Transport>> {
        // An IPv4 address looks different on a socket for IPv6.
        let peer = stream.peer_addr().ok()?.ip().to_canonical();
        match in_time(self.handshake(peer, stream, names, shared)).await {
            Ok(stream) => stream,
            Err(error) => {
                if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Tls) {
                    tracing::warn!(
                        address = %peer,
                        error = %handshake_error(&error),
                        similar_lines_omitted = suppressed,
                        "TLS handshake failed on the quorum or election port"
                    );
                }
                None
            }
        }
    }

    async fn handshake(
        self,
        peer: IpAddr,
        stream: TcpStream,
        names: &KnownAddresses,
        shared: &Shared,
    ) -> io::Result<Option<Box<dyn Transport>>> {
        let Some(first) = first_byte(&stream).await else { return Ok(None) };
        if self.plain_too && first != TLS_RECORD {
            return Ok(Some(Box::new(stream)));
        }
        let settings = self.settings.current().await;
        let stream = settings.acceptor.accept(stream).await?;
        let certificates = stream.get_ref().1.peer_certificates().and_then(<[_]>::split_first);
        if let Some((certificate, issuers)) = certificates.filter(|_| self.checks_client_names) {
            let members = peer_names::members(shared);
            let trust = &settings.trust;
            let checked = peer_names::check(trust, certificate, issuers, peer, members, names);
            checked.await.map_err(io::Error::other)?;
        }
        Ok(Some(Box::new(stream)))
    }
}

/// Waits until a handshake is complete.
///
/// # Errors
/// The handshake has failed, or takes longer than [`HANDSHAKE_TIMEOUT`].
async fn in_time<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|_| {
        let why = format!("the handshake was not complete after {HANDSHAKE_TIMEOUT:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    })
}

impl std::fmt::Debug for PeerSecurity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeerSecurity").field("plain_too", &self.plain_too).finish_non_exhaustive()
    }
}

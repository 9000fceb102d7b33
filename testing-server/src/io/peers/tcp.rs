//! Connections to other servers over TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::timeout;
use znode::Transport;

use crate::core::log_limit::{Admitted, LogTopic};
use crate::ensemble::quorum::member::{Bracketed, MemberAddress};
use crate::io::engine::Shared;
use crate::io::known_addresses::KnownAddresses;
use crate::io::listen_attempts::system_resolver;
use crate::io::socket_options::SocketOptions;
#[cfg(feature = "__tls")]
use crate::io::tls::PeerSecurity;

/// The log message for a server that neither accepts nor refuses connections, or cannot be found.
const UNREACHABLE: &str = "cannot connect to another server";

/// The log message for a server that may have other addresses by now.
const OUTDATED: &str = "cannot look up another server; trying its last known addresses";

/// The addresses and options for connections to other servers.
#[derive(Debug, Clone)]
pub(crate) struct TcpPeers {
    /// The addresses at which other servers reach this one.
    pub(crate) addresses: Vec<MemberAddress>,
    /// Whether to listen on all addresses of the machine: `quorumListenOnAllIPs`.
    pub(crate) listen_on_all: bool,
    /// The options of the sockets on which this server listens.
    pub(crate) sockets: SocketOptions,
    /// The time limit for a connection attempt: `cnxTimeout`.
    pub(crate) dial_timeout: Duration,
    /// Whether the operating system probes idle connections. It then detects servers that have
    /// vanished, and routers do not drop idle connections: `tcpKeepAlive`.
    pub(crate) keep_alive: bool,
    /// The TLS configuration; `None` for plain text.
    #[cfg(feature = "__tls")]
    pub(crate) security: Option<PeerSecurity>,
}

impl TcpPeers {
    /// Connects to the first of these addresses that answers.
    pub(super) fn dial(
        &self,
        addresses: Vec<(String, u16)>,
        names: KnownAddresses,
        shared: Arc<Shared>,
    ) -> impl Future<Output = Option<Box<dyn Transport>>> + Send + 'static {
        let peers = self.clone();
        async move {
            for (host, port) in addresses {
                // The name is resolved for each attempt, since a server may have moved.
                let found = match names.look_up(&host, system_resolver).await {
                    Ok(found) => found,
                    Err(error) => {
                        log_problem(&shared, &host, port, &error, UNREACHABLE);
                        continue;
                    }
                };
                if let Some(error) = &found.outdated {
                    log_problem(&shared, &host, port, error, OUTDATED);
                }

                for mut address in found.addresses {
                    address.set_port(port);
                    match connect(address, peers.dial_timeout).await {
                        Ok(stream) => {
                            let stream = with_socket_options(stream, peers.keep_alive);
                            return peers.connected(&host, stream, &shared).await;
                        }
                        Err(error) if needs_warning(&error) => {
                            log_problem(&shared, &host, port, &error, UNREACHABLE);
                        }
                        Err(_) => {}
                    }
                }
            }
            None
        }
    }
}

/// Opens a connection.
///
/// # Errors
/// The connection is refused, or there is no answer within the time limit.
async fn connect(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
    timeout(limit, TcpStream::connect(address)).await.unwrap_or_else(|_| {
        let why = format!("no answer from {address} within {limit:?} (cnxTimeout)");
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    })
}

/// Returns whether an operator should know that a connection to another server has failed. If the
/// connection was refused, that server is not running, and may be about to start.
fn needs_warning(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::ConnectionRefused
}

/// Logs a problem with the connection to another server.
fn log_problem(shared: &Shared, host: &str, port: u16, error: &io::Error, what: &str) {
    if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Servers) {
        let server = format!("{}:{port}", Bracketed(host));
        tracing::warn!(
            %server,
            %error,
            similar_lines_omitted = suppressed,
            "{what}"
        );
    }
}

#[cfg(feature = "__tls")]
impl TcpPeers {
    async fn connected(
        &self,
        host: &str,
        stream: TcpStream,
        shared: &Shared,
    ) -> Option<Box<dyn Transport>> {
        match &self.security {
            Some(security) => security.connect(host, stream, shared).await,
            None => Some(Box::new(stream)),
        }
    }

    /// Accepts a connection, and performs the TLS handshake if necessary. Returns `None` if that
    /// fails.
    pub(super) async fn accepted(
        self,
        stream: TcpStream,
        names: KnownAddresses,
        shared: Arc<Shared>,
    ) -> Option<Box<dyn Transport>> {
        match self.security {
            Some(security) => security.accept(stream, &names, &shared).await,
            None => Some(Box::new(stream)),
        }
    }
}

#[cfg(not(feature = "__tls"))]
#[expect(clippy::unused_async, reason = "with TLS there is something to wait for")]
impl TcpPeers {
    async fn connected(
        &self,
        _: &str,
        stream: TcpStream,
        _: &Shared,
    ) -> Option<Box<dyn Transport>> {
        Some(Box::new(stream))
    }

    /// Accepts a connection in plain text.
    pub(super) async fn accepted(
        self,
        stream: TcpStream,
        _: KnownAddresses,
        _: Arc<Shared>,
    ) -> Option<Box<dyn Transport>> {
        Some(Box::new(stream))
    }
}

/// Disables Nagle's algorithm, and enables keep-alive if requested. Packets are written in one
/// piece, so waiting for more data would only delay them.
pub(super) fn with_socket_options(stream: TcpStream, keep_alive: bool) -> TcpStream {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY; using the connection without it");
    }
    if keep_alive && let Err(error) = SockRef::from(&stream).set_keepalive(true) {
        tracing::warn!(%error, "cannot set SO_KEEPALIVE; using the connection without it");
    }
    stream
}

#[cfg(test)]
impl TcpPeers {
    /// Returns the settings of a server with an address for each of these ports for elections.
    pub(super) fn with_election_ports(ports: &[u16]) -> Self {
        let address = |port: &u16| MemberAddress {
            host: "127.0.0.1".to_owned(),
            quorum_port: 0,
            election_port: *port,
        };
        Self {
            addresses: ports.iter().map(address).collect(),
            listen_on_all: false,
            sockets: SocketOptions::default(),
            dial_timeout: Duration::from_secs(5),
            keep_alive: false,
            #[cfg(feature = "__tls")]
            security: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Many firewalls answer that a host is unreachable or that the connection is prohibited.
    #[test]
    fn failed_connection_to_another_server_needs_a_warning_unless_it_was_refused() {
        for (kind, expected) in [
            (io::ErrorKind::ConnectionRefused, false),
            (io::ErrorKind::TimedOut, true),
            (io::ErrorKind::HostUnreachable, true),
            (io::ErrorKind::PermissionDenied, true),
        ] {
            assert_eq!(needs_warning(&kind.into()), expected, "{kind}");
        }
    }
}

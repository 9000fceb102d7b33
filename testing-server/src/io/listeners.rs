//! The addresses at which a server listens, and their protocols.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
#[cfg(feature = "__tls")]
use std::sync::Arc;

use super::acceptor::{Listener, Protocol};
#[cfg(feature = "admin")]
use super::admin_http::{AdminHttp, AdminPort};
use super::socket_options::SocketOptions;
#[cfg(feature = "__tls")]
use super::tls::Reloadable;
#[cfg(feature = "__tls")]
use super::tls::accept::TlsAcceptor;

/// The addresses at which a server listens. Port 0 means any free port.
#[derive(Debug, Clone)]
pub(crate) struct ListenAddresses {
    /// The address for plain text. This field has a value even if the server accepts only TLS.
    pub(crate) plain: SocketAddr,
    /// The host name of a simulated server. Such a server has no sockets: clients in this process
    /// connect through pipes.
    pub(crate) simulated_host: Option<String>,
    /// The options of the sockets for clients.
    pub(crate) client_sockets: SocketOptions,
    #[cfg(feature = "__tls")]
    pub(crate) secure: Option<TlsAddress>,
    #[cfg(feature = "admin")]
    pub(crate) admin: Option<AdminPort>,
    #[cfg(feature = "admin")]
    pub(crate) metrics: Option<SocketAddr>,
}

/// The address for TLS, and its configuration.
#[cfg(feature = "__tls")]
#[derive(Debug, Clone)]
pub(crate) struct TlsAddress {
    /// `None` if only the plain port speaks TLS.
    pub(crate) address: Option<SocketAddr>,
    pub(crate) config: Reloadable<Arc<rustls::ServerConfig>>,
    /// What the plain port accepts.
    pub(crate) plain: PlainPort,
}

/// What the plain port accepts.
#[cfg(feature = "__tls")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PlainPort {
    /// The server has no plain port.
    Absent,
    /// Only plain text.
    Only,
    /// Plain text and TLS.
    OrTls,
}

/// Sockets that are bound and listen.
pub(crate) type Listeners = Vec<Listener<TcpListener>>;

impl ListenAddresses {
    /// Binds the addresses. Returns them with the ports that the operating system has chosen.
    ///
    /// # Errors
    /// A port is in use, or the operating system refuses an address.
    pub(crate) fn bind(&self) -> io::Result<(Self, Listeners)> {
        let mut opened = self.clone();
        let mut listeners = Vec::new();
        if self.simulated_host.is_some() {
            return Ok((opened, listeners));
        }

        if self.plain().is_some() {
            let protocol = self.plain_protocol();
            opened.plain = bind(self.plain, protocol, self.client_sockets, &mut listeners)?;
        }
        #[cfg(feature = "__tls")]
        if let Some(secure) = &mut opened.secure
            && let Some(address) = secure.address
        {
            let protocol = secure.protocol(false);
            let bound = bind(address, protocol, self.client_sockets, &mut listeners)?;
            secure.address = Some(bound);
        }

        #[cfg(feature = "admin")]
        if let Some(port) = opened.admin.take() {
            let options = self.client_sockets.for_other_ports();
            opened.admin = bind_admin(port, options, &mut listeners)?;
        }
        #[cfg(feature = "admin")]
        if let Some(address) = &mut opened.metrics {
            let protocol = Protocol::Http(AdminHttp::metrics());
            let options = self.client_sockets.for_other_ports();
            *address = bind(*address, protocol, options, &mut listeners)?;
        }

        Ok((opened, listeners))
    }

    fn plain_protocol(&self) -> Protocol {
        #[cfg(feature = "__tls")]
        if let Some(secure) = self.secure.as_ref().filter(|secure| secure.plain == PlainPort::OrTls)
        {
            return secure.protocol(true);
        }
        Protocol::Plain
    }

    /// Returns the address for plain text, or `None` if the server accepts only TLS.
    pub(crate) fn plain(&self) -> Option<SocketAddr> {
        #[cfg(feature = "__tls")]
        if self.secure.as_ref().is_some_and(|secure| secure.plain == PlainPort::Absent) {
            return None;
        }
        Some(self.plain)
    }

    /// Returns the address that accepts only TLS, if there is one.
    pub(crate) fn secure(&self) -> Option<SocketAddr> {
        #[cfg(feature = "__tls")]
        return self.secure.as_ref().and_then(|secure| secure.address);
        #[cfg(not(feature = "__tls"))]
        None
    }

    /// Returns the address of the admin server.
    #[cfg(feature = "admin")]
    pub(crate) fn admin(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|port| port.address)
    }

    /// Returns the address of the Prometheus metrics.
    #[cfg(feature = "admin")]
    pub(crate) fn metrics(&self) -> Option<SocketAddr> {
        self.metrics
    }

    /// Returns the addresses of all sockets that [`bind`](Self::bind) opens.
    pub(crate) fn of_sockets(&self) -> impl Iterator<Item = SocketAddr> {
        #[cfg(feature = "admin")]
        let others = [self.admin(), self.metrics()];
        #[cfg(not(feature = "admin"))]
        let others = [];
        let all = [self.plain(), self.secure()].into_iter().chain(others).flatten();
        all.filter(|_| self.simulated_host.is_none())
    }

    /// Returns the connect string for clients on this machine.
    pub(crate) fn connect_string(&self) -> String {
        if let Some(host) = &self.simulated_host {
            return format!("{host}:{}", self.plain.port());
        }
        match (self.plain(), self.secure()) {
            (None, Some(secure)) => format!("tls://{}", reachable(secure)),
            _ => reachable(self.plain).to_string(),
        }
    }
}

/// Returns the address to which clients on this machine connect. Windows refuses connections to
/// `0.0.0.0` and `::`, so the loopback address replaces them there. On other systems they stay:
/// programs may replace them in the connect string by the name of the machine.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if cfg!(windows) && address.ip().is_unspecified() {
        address.set_ip(match address.ip() {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

#[cfg(feature = "__tls")]
impl TlsAddress {
    fn protocol(&self, plain_too: bool) -> Protocol {
        Protocol::Tls(TlsAcceptor::new(self.config.clone(), plain_too))
    }
}

/// Binds the address of the admin server, and returns it with its port. Returns `None` if that
/// fails and the admin server is optional.
#[cfg(feature = "admin")]
fn bind_admin(
    port: AdminPort,
    options: SocketOptions,
    listeners: &mut Listeners,
) -> io::Result<Option<AdminPort>> {
    let protocol = Protocol::Http(AdminHttp::commands(&port));
    match bind(port.address, protocol, options, listeners) {
        Ok(address) => Ok(Some(AdminPort { address, ..port })),
        Err(error) if port.is_optional => {
            tracing::warn!(%error, "starting without the admin server; change admin.serverPort");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Binds one address, and returns it with its port.
fn bind(
    address: SocketAddr,
    protocol: Protocol,
    options: SocketOptions,
    listeners: &mut Listeners,
) -> io::Result<SocketAddr> {
    let with_address = |error: io::Error| {
        io::Error::new(error.kind(), format!("cannot listen on {address}: {error}"))
    };
    let socket = options.listen(address).map_err(with_address)?;
    // The socket for 0.0.0.0 has the address `::`, but clients and operators expect 0.0.0.0.
    let port = socket.local_addr()?.port();
    listeners.push(Listener { socket, protocol, options });
    Ok(SocketAddr::new(address.ip(), port))
}

//! Connections to servers as byte streams, and the [`Connector`] trait, which establishes them.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};

use crate::hosts::connect_string::{HostPort, Scheme};

/// An established connection to a server, as a byte stream. All bytes arrive, in order, until the
/// connection breaks. It may break after any byte.
///
/// ```
/// use znode::Transport;
///
/// let (ours, theirs) = tokio::io::duplex(1024);
/// let both: [Box<dyn Transport>; 2] = [Box::new(ours), Box::new(theirs)];
/// # let _ = both;
/// ```
pub trait Transport: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Transport for T {}

/// The future that [`Connector::connect`] returns. Its output is an established connection.
///
/// ```
/// use std::io;
///
/// let refused: znode::Connecting =
///     Box::pin(async { Err(io::Error::from(io::ErrorKind::ConnectionRefused)) });
/// # let _ = refused;
/// ```
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Transport>>> + Send>>;

/// The future that [`Connector::resolve`] returns. Its output is the list of a server's addresses.
///
/// ```
/// let found: znode::Resolving = Box::pin(async { Ok(vec!["127.0.0.1:2181".parse().unwrap()]) });
/// # let _ = found;
/// ```
pub type Resolving = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;

/// Establishes the connections of a client to its servers.
///
/// For each attempt to connect, the client calls [`resolve`](Self::resolve) and then
/// [`connect_to`](Self::connect_to). By default, `resolve` returns no addresses, and `connect_to`
/// calls [`connect`](Self::connect). So a simple connector implements only `connect`. If an attempt
/// takes too long, the client drops the returned future. So an implementation needs no timeout. It
/// has 4 seconds at most to reach a server, or a third of the
/// [connect timeout](crate::ConnectOptions::connect_timeout) if that is longer.
///
/// A connector for `tls://` servers should be a `TlsConnector` over a plain connector. Otherwise
/// the client cannot tell a dead network from a slow TLS handshake, and backs off in both cases.
///
/// ```
/// use znode::{ConnectOptions, Connecting, Connector, HostPort, TcpConnector};
///
/// /// Reaches every server through one gateway.
/// #[derive(Debug)]
/// struct Gateway(HostPort);
///
/// impl Connector for Gateway {
///     fn connect(&self, _: &HostPort) -> Connecting {
///         TcpConnector.connect(&self.0)
///     }
/// }
///
/// let options = ConnectOptions::new().connector(Gateway(HostPort::new("gateway", 2181)));
/// # let _ = options;
/// ```
///
/// A connector that looks up names should do so in [`resolve`](Self::resolve), because a lookup may
/// take longer than the client allows for an attempt to connect. The following connector gets the
/// addresses from a registry:
///
/// ```
/// use std::net::SocketAddr;
/// use znode::{Connecting, Connector, HostPort, Resolving, TcpConnector};
///
/// #[derive(Debug)]
/// struct Registry(SocketAddr);
///
/// impl Connector for Registry {
///     fn connect(&self, host: &HostPort) -> Connecting {
///         self.connect_to(host, vec![self.0])
///     }
///
///     fn resolve(&self, _: &HostPort) -> Resolving {
///         let address = self.0;
///         Box::pin(async move { Ok(vec![address]) })
///     }
///
///     fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
///         TcpConnector.connect_to(host, addresses)
///     }
/// }
/// ```
#[doc(alias = "ClientCnxnSocket", alias = "dialer")]
pub trait Connector: Send + Sync + fmt::Debug + 'static {
    /// Starts to connect to `host`.
    ///
    /// # Errors
    /// The future returns the reason why the connection could not be established. The client then
    /// tries the next server. If no server can be reached, the error of the client contains the
    /// newest reason of each server.
    ///
    /// # Cancel safety
    /// The client drops the future when the attempt has taken too long. The implementation must
    /// then release everything that the attempt uses, such as an open socket.
    fn connect(&self, host: &HostPort) -> Connecting;

    /// Starts to look up the addresses of `host`. The client passes them to
    /// [`connect_to`](Self::connect_to). The default implementation returns no addresses.
    ///
    /// The timeout of an attempt to connect does not include the lookup. During a slow lookup
    /// the client also looks up other servers, and connects to the first whose addresses are found.
    ///
    /// # Errors
    /// The future fails with the reason why there are no addresses. The client then tries the next
    /// server.
    ///
    /// # Cancel safety
    /// The client drops the future if the lookup takes longer than 60 seconds, if the host is
    /// removed from the list of servers, or if the session ends.
    fn resolve(&self, host: &HostPort) -> Resolving {
        let _ = host;
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Starts to connect to `host` at one of the addresses that [`resolve`](Self::resolve) has
    /// found. Each attempt gets another address as the first one. The default implementation
    /// ignores the addresses and calls [`connect`](Self::connect).
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// As [`connect`](Self::connect).
    fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        drop(addresses);
        self.connect(host)
    }

    /// Returns whether the connector supports servers with this scheme. The client never uses the
    /// connector for other servers.
    ///
    /// The default implementation supports only plain text, so that a connector without TLS is
    /// never used for encrypted connections. If a connector supports TLS, servers that are named
    /// without a scheme are `tls://` servers.
    fn supports(&self, scheme: Scheme) -> bool {
        scheme == Scheme::Tcp
    }
}

impl<C: Connector + ?Sized> Connector for Arc<C> {
    fn connect(&self, host: &HostPort) -> Connecting {
        (**self).connect(host)
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        (**self).resolve(host)
    }

    fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        (**self).connect_to(host, addresses)
    }

    fn supports(&self, scheme: Scheme) -> bool {
        (**self).supports(scheme)
    }
}

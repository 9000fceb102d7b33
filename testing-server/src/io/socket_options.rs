//! Opens and closes the sockets on which the server listens.

use std::io;
use std::net::{Ipv6Addr, Shutdown, SocketAddr, TcpListener};
use std::task::{Context, Poll};

use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::TcpStream;

/// The number of connections that can wait if `clientPortListenBacklog` does not set it, as in
/// Rust's standard library.
const BACKLOG: i32 = 128;

/// The options of a listening socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SocketOptions {
    /// The number of connections that can wait until the server accepts them, or `None` for the
    /// default: `clientPortListenBacklog`.
    pub(crate) backlog: Option<i32>,
    /// Whether the operating system looks for clients that have vanished: `clientTcpKeepAlive`.
    /// Every accepted connection inherits this option.
    pub(crate) keep_alive: bool,
    /// Whether `0.0.0.0` means only the IPv4 addresses of the machine: the system property
    /// `java.net.preferIPv4Stack`.
    pub(crate) ipv4_only: bool,
}

impl SocketOptions {
    /// Returns the options of sockets for other servers and for operators. The keys of `zoo.cfg`
    /// for client sockets do not apply to them.
    pub(crate) fn for_other_ports(self) -> Self {
        Self { ipv4_only: self.ipv4_only, ..Self::default() }
    }

    /// Opens a socket that listens at an address and does not block. As in Java, `0.0.0.0` means
    /// all addresses of the machine, also those of IPv6 unless `ipv4_only` is set.
    ///
    /// # Errors
    /// The port is in use, or the operating system refuses the address or an option.
    pub(crate) fn listen(self, address: SocketAddr) -> io::Result<TcpListener> {
        let is_any = !self.ipv4_only && address.is_ipv4() && address.ip().is_unspecified();
        let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port()));
        let listener = match self.open(if is_any { any } else { address }) {
            // This machine has no IPv6.
            Err(error) if is_any && error.kind() != io::ErrorKind::AddrInUse => self.open(address),
            opened => opened,
        }?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    fn open(self, address: SocketAddr) -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // On Windows, this option would let two servers listen on the same port.
        #[cfg(unix)]
        socket.set_reuse_address(true)?;
        if address.is_ipv6() && address.ip().is_unspecified() {
            // Otherwise, the operating system decides whether the socket also accepts IPv4.
            socket.set_only_v6(false)?;
        }
        if self.keep_alive {
            socket.set_keepalive(true)?;
        }
        socket.bind(&address.into())?;
        socket.listen(self.backlog.unwrap_or(BACKLOG))?;
        Ok(socket.into())
    }
}

/// A listening socket of the runtime. Dropping it frees its port at once.
#[derive(Debug)]
pub(crate) struct ListeningSocket(tokio::net::TcpListener);

impl ListeningSocket {
    /// Registers a socket that does not block with the runtime.
    pub(crate) fn new(listener: TcpListener) -> io::Result<Self> {
        tokio::net::TcpListener::from_std(listener).map(Self)
    }

    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Accepts a connection, and returns it with the address of the other side.
    pub(crate) fn poll_accept(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.0.poll_accept(context).map_ok(|(stream, address)| (stream, canonical(address)))
    }
}

impl Drop for ListeningSocket {
    /// Closing the socket would not be enough: a child process that is just being started has a
    /// copy of it, which keeps listening until the child runs its own program.
    fn drop(&mut self) {
        // Only Linux ends the listening of all copies. Other systems return an error.
        let _ = SockRef::from(&self.0).shutdown(Shutdown::Read);
    }
}

/// Returns an address in its usual form. A socket that accepts IPv4 and IPv6 reports an IPv4
/// address as `::ffff:10.0.0.5`.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, TcpStream};

    use super::*;

    #[test]
    fn accepted_connections_inherit_keep_alive() {
        for (backlog, keep_alive) in
            [(None, false), (None, true), (Some(1), false), (Some(9), true)]
        {
            let options = SocketOptions { backlog, keep_alive, ipv4_only: false };
            let listener = options.listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
            let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            listener.set_nonblocking(false).unwrap();
            let (accepted, _) = listener.accept().unwrap();
            assert_eq!(SockRef::from(&accepted).keepalive().unwrap(), keep_alive, "{backlog:?}");
            drop(client);
        }
    }

    #[test]
    fn listening_on_a_port_in_use_fails_even_with_a_custom_backlog() {
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let options = SocketOptions { backlog: Some(5), ..SocketOptions::default() };
        let first = options.listen(any).unwrap();
        let second = options.listen(first.local_addr().unwrap());
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    /// A child process has such a copy until it runs its own program.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn port_of_a_closed_listener_is_free_although_a_copy_of_the_socket_exists() {
        let options = SocketOptions::default();
        let listener = options.listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let (address, _copy) = (listener.local_addr().unwrap(), listener.try_clone().unwrap());
        drop(ListeningSocket::new(listener).unwrap());
        options.listen(address).unwrap();
    }

    /// A Kubernetes cluster may have only IPv6 addresses.
    #[test]
    fn listener_for_all_addresses_accepts_ipv4_and_ipv6() {
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let listener = SocketOptions::default().listen(any).unwrap();
        let port = listener.local_addr().unwrap().port();
        listener.set_nonblocking(false).unwrap();
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        let hosts = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        for host in hosts.into_iter().filter(|host| host.is_ipv4() || has_ipv6) {
            let client = TcpStream::connect((host, port)).expect("the server listens");
            let (_, address) = listener.accept().unwrap();
            assert_eq!(canonical(address), client.local_addr().unwrap());
        }
    }

    /// Otherwise, a firewall for IPv4 alone would not protect the server any more.
    #[test]
    fn listener_for_all_addresses_can_be_restricted_to_ipv4() {
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let options = SocketOptions { ipv4_only: true, ..SocketOptions::default() };
        for options in [options, options.for_other_ports()] {
            assert!(options.listen(any).unwrap().local_addr().unwrap().is_ipv4());
        }
    }
}

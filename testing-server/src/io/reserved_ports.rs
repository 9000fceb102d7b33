//! [`ReservedPorts`]: keeps the ports of a stopped server for its restart.

use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use socket2::{Domain, Protocol, Socket, Type};

/// Ports that the operating system does not choose for other sockets. Without a reservation, a
/// server that is started or a client that connects in the meantime could get such a port, and the
/// stopped server could not restart.
///
/// Clients are refused at these ports. A program that names such a port can still listen there.
///
/// Only Linux allows this. On other systems, nothing is reserved.
#[derive(Debug, Default)]
pub(crate) struct ReservedPorts(Mutex<Vec<Socket>>);

impl ReservedPorts {
    /// Reserves the ports of these addresses, instead of those that were reserved before. A port
    /// that another socket already uses is left out, and the restart will report it.
    pub(crate) fn reserve(&self, addresses: impl Iterator<Item = SocketAddr>) {
        let sockets = match cfg!(target_os = "linux") {
            true => addresses.filter_map(|address| bound(address).ok()).collect(),
            false => Vec::new(),
        };
        self.replace(sockets);
    }

    /// Ends the reservation, because the server listens again.
    pub(crate) fn release(&self) {
        self.replace(Vec::new());
    }

    fn replace(&self, sockets: Vec<Socket>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = sockets;
    }
}

/// Returns a socket that is bound to an address, but does not listen. On Linux, another socket can
/// listen at the same address if both have this option. Rust's standard library and Java set it.
fn bound(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;
    use crate::{InstanceSpec, TestingServer};

    #[test]
    fn reserved_port_is_used_only_by_a_program_that_names_it() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let reserved = ReservedPorts::default();
        reserved.reserve([address].into_iter());
        // Linux chooses a port for another socket only if this socket could bind it, too.
        let chosen = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        assert_eq!(chosen.bind(&address.into()).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        let refused = TcpStream::connect(address).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);

        drop(TcpListener::bind(address).unwrap());
        reserved.release();
        chosen.bind(&address.into()).unwrap();
    }

    /// A test may damage the data of a server, and repair it after a restart has failed.
    #[tokio::test]
    async fn port_stays_reserved_if_a_restart_fails() {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_owned();
        let start = || TestingServer::start_with(InstanceSpec::new().data_dir(&dir));
        let server = start().await.unwrap();
        let address: SocketAddr = server.connect_string().parse().unwrap();
        server.stop().await;
        let other = start().await.unwrap();
        let refused = server.restart().await.unwrap_err().to_string();
        let chosen = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let taken = chosen.bind(&address.into());
        other.stop().await;
        assert!(refused.contains("another server uses this data directory"), "{refused}");
        assert_eq!(taken.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}

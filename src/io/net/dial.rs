//! Opens a TCP connection to one of a server's addresses, or says why none of them works.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use tokio::net::TcpStream;

use super::staggered::first_success;

/// Returns the first connection that is established to one of the addresses.
///
/// # Errors
/// The error that says the most about the server.
pub(in crate::io) async fn dial(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let attempts = addresses
        .into_iter()
        .map(|address| async move { refuse_self_connection(TcpStream::connect(address).await?) });
    first_success(attempts).await.map_err(|errors| explain(most_relevant(errors)))
}

/// Resets a connection whose two ends are the same socket.
///
/// If nothing listens at a local port, the system may choose that very port for the client's end.
/// The socket then connects to itself, and the client would take its own request for the reply.
fn refuse_self_connection(stream: TcpStream) -> io::Result<TcpStream> {
    // A connection that is broken already has no peer. Its first use reports the reason.
    let (Ok(local), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) else {
        return Ok(stream);
    };
    if local != peer {
        return Ok(stream);
    }

    // After an ordinary close, the server could not bind its port for a minute.
    stream.set_zero_linger()?;
    Err(ErrorKind::ConnectionRefused.into())
}

/// Chooses among the errors of a server's addresses. Of equally relevant ones, the last is chosen.
///
/// A name such as `localhost` often has an IPv6 address on a host that cannot use any. The error of
/// that address must not hide that the server is down.
fn most_relevant(errors: Vec<io::Error>) -> io::Error {
    let relevance = |error: &io::Error| match error.kind() {
        ErrorKind::AddrNotAvailable => 0,
        ErrorKind::ConnectionRefused
        | ErrorKind::ConnectionReset
        | ErrorKind::HostUnreachable
        | ErrorKind::TimedOut => 2,
        _ => 1,
    };
    let chosen = errors.into_iter().max_by_key(relevance);
    chosen
        .unwrap_or_else(|| io::Error::new(ErrorKind::NotFound, "the server's name has no address"))
}

/// Adds an explanation to the error "No space left on device", which is not about a disk here.
fn explain(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::StorageFull => io::Error::new(
            error.kind(),
            format!(
                "{error}: too many sockets for epoll; raise /proc/sys/fs/epoll/max_user_watches"
            ),
        ),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_that_this_host_cannot_use_hides_no_other_error() {
        use ErrorKind::{
            AddrNotAvailable, ConnectionRefused, NetworkUnreachable, PermissionDenied,
        };

        for (hidden, shown) in [
            (AddrNotAvailable, ConnectionRefused),
            (AddrNotAvailable, PermissionDenied),
            (NetworkUnreachable, ConnectionRefused),
        ] {
            assert_eq!(most_relevant(vec![hidden.into(), shown.into()]).kind(), shown);
            assert_eq!(most_relevant(vec![shown.into(), hidden.into()]).kind(), shown);
        }
        assert_eq!(most_relevant(vec![AddrNotAvailable.into()]).kind(), AddrNotAvailable);
        assert_eq!(most_relevant(Vec::new()).kind(), ErrorKind::NotFound);
    }

    /// Other systems do not let a socket connect to itself.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn socket_that_connects_to_itself_is_refused_and_frees_the_port() {
        use tokio::net::TcpSocket;

        // No other test uses this loopback address, so none can take the port.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from(([127, 0, 0, 77], 0))).unwrap();
        let address = socket.local_addr().unwrap();
        let stream = socket.connect(address).await.unwrap();

        let error = refuse_self_connection(stream).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        TcpSocket::new_v4().unwrap().bind(address).expect("the port is free");
    }
}

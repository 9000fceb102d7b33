//! Looks up names with the system's resolver, which blocks its thread.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};

use crate::hosts::connect_string::HostPort;
use crate::io::rt::task::SIMULATED_DOMAIN;
use crate::io::rt::threads::Threads;

/// The threads on which names are looked up.
static THREADS: Threads = Threads::new("znode-resolver", 256);

/// Looks up the addresses of a host with the system's resolver. Returns at least one.
///
/// # Errors
/// The reason why there are no addresses. The text names the host, because the log line of an
/// expired session shows this error together with another server, that of the most recent
/// connection.
pub(in crate::io) async fn resolve(host: &HostPort) -> io::Result<Vec<SocketAddr>> {
    let port = host.port();
    if let Ok(address) = host.host().parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }

    let name = host.host().to_owned();
    if name.ends_with(SIMULATED_DOMAIN) {
        let message = format!(
            "{name} is a simulated server: a client reaches it only on the thread of its \
             simulation, and without a custom connector"
        );
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }

    let lookup = move || (name, port).to_socket_addrs().map(Vec::from_iter);
    let found = match THREADS.run(lookup).await {
        Ok(Ok(found)) => found,
        // The lookup has failed, or its thread.
        Ok(Err(error)) | Err(error) => {
            let message = format!("cannot resolve the host name {}: {error}", host.host());
            return Err(io::Error::new(error.kind(), message));
        }
    };
    if found.is_empty() {
        let message = format!("cannot resolve the host name {}: it has no address", host.host());
        return Err(io::Error::new(io::ErrorKind::NotFound, message));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also tests that an IP address needs no lookup.
    #[tokio::test]
    async fn error_names_the_unknown_host() {
        let found = resolve(&HostPort::new("::1", 2181)).await.unwrap();
        assert_eq!(found, ["[::1]:2181".parse().unwrap()]);
        // A name with an empty label is refused without a request to a resolver.
        let error = resolve(&HostPort::new("zk..invalid", 2181)).await.unwrap_err();
        assert!(error.to_string().contains("host name zk..invalid: "), "{error}");
    }
}

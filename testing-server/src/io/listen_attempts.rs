//! [`ListenAttempts`]: looks up the host at which the server has to listen, while the caller does
//! other work, until the caller can listen there.
//!
//! A name server that does not answer, or a port that another process uses, must not stop the
//! caller's loop. The administrator may repair either of them, so the attempts have no end.

use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode::{Connector as _, HostPort, Resolving, TcpConnector};

use super::socket_options::{ListeningSocket, SocketOptions};

/// The time limit for one lookup. The system's resolver usually gives up within 30 seconds, even if
/// several name servers do not answer.
const LOOKUP_MAX: Duration = Duration::from_secs(60);

/// The pause after the first failed attempt. It doubles after each further one. There is no jitter,
/// because no other server waits for the same port.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The maximum pause between two attempts. The server listens this long after a repair at the
/// latest.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A function that starts to look up the addresses of a host.
pub(super) type Resolver = fn(&HostPort) -> Resolving;

/// Attempts to listen at one host and port. Dropping this value ends them.
pub(super) struct ListenAttempts {
    host: HostPort,
    resolver: Resolver,
    /// The current attempt: the pause before the lookup, and the lookup.
    current: Resolving,
    /// The pause before the next attempt.
    pause: Duration,
}

impl ListenAttempts {
    /// Creates attempts of which the first one begins at once.
    pub(super) fn new(host: HostPort, resolver: Resolver) -> Self {
        let current = Box::pin(look_up(host.clone(), resolver));
        Self { host, resolver, current, pause: PAUSE_MIN }
    }

    /// Returns the host and port.
    pub(super) fn host(&self) -> &HostPort {
        &self.host
    }

    /// Returns the addresses that the current attempt has found. If the caller cannot listen at any
    /// of them, it calls this method again. The next attempt then begins after a pause.
    ///
    /// # Errors
    /// The lookup has failed or has taken too long. The next attempt follows in the same way.
    pub(super) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<Vec<SocketAddr>>> {
        let found = ready!(self.current.as_mut().poll(context));

        let host = self.host.clone();
        let resolver = self.resolver;
        let pause = self.pause;
        self.current = Box::pin(async move {
            sleep(pause).await;
            look_up(host, resolver).await
        });
        self.pause = (2 * pause).min(PAUSE_MAX);
        Poll::Ready(found)
    }
}

/// Looks up a host with the system's resolver, on a thread for which nothing has to wait when the
/// server stops.
pub(super) fn system_resolver(host: &HostPort) -> Resolving {
    TcpConnector.resolve(host)
}

/// Listens at the first of these addresses that can be bound.
///
/// # Errors
/// None of them can be bound. If one of them is in use, the error says so, whatever is wrong with
/// the others.
pub(super) fn listen(
    addresses: &[SocketAddr],
    options: SocketOptions,
) -> io::Result<ListeningSocket> {
    let mut refused = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in addresses {
        match options.listen(*address).and_then(ListeningSocket::new) {
            Ok(socket) => return Ok(socket),
            Err(error) if refused.kind() != io::ErrorKind::AddrInUse => refused = error,
            Err(_) => {}
        }
    }
    Err(refused)
}

/// Looks up a host, for at most [`LOOKUP_MAX`]. Its IPv4 addresses come first, as in Java. A server
/// listens only at the first address of its host, so the others must prefer the same one.
///
/// Loopback addresses come last: some Linux distributions write `127.0.1.1` for the name of the
/// machine into `/etc/hosts`, and other machines can reach only the addresses beside it.
pub(super) async fn look_up(host: HostPort, resolver: Resolver) -> io::Result<Vec<SocketAddr>> {
    let found = timeout(LOOKUP_MAX, resolver(&host)).await.unwrap_or_else(|_| {
        let name = host.host();
        let why = format!("the host name {name} could not be resolved within {LOOKUP_MAX:?}");
        Err(io::Error::new(io::ErrorKind::TimedOut, why))
    });
    let mut addresses = found?;
    addresses.sort_by_key(|address| (address.ip().is_loopback(), address.is_ipv6()));
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};

    use tokio::time::Instant;

    use super::*;

    /// Returns how long each of the first attempts takes, in seconds. All of them must fail with
    /// this kind of error.
    #[expect(clippy::disallowed_methods, reason = "the clock is a paused one")]
    async fn durations(count: usize, resolver: Resolver, kind: io::ErrorKind) -> Vec<u64> {
        let mut attempts = ListenAttempts::new(HostPort::new("zk1", 2181), resolver);
        let mut durations = Vec::new();
        for _ in 0..count {
            let began = Instant::now();
            let error = poll_fn(|context| attempts.poll_next(context)).await.unwrap_err();
            assert_eq!(error.kind(), kind, "{error}");
            durations.push(began.elapsed().as_secs());
        }
        durations
    }

    #[tokio::test(start_paused = true)]
    async fn pauses_after_failed_lookups_grow_up_to_a_maximum() {
        let unknown = |_: &HostPort| -> Resolving {
            Box::pin(async { Err(io::Error::from(io::ErrorKind::NotFound)) })
        };
        let pauses = durations(8, unknown, io::ErrorKind::NotFound).await;
        assert_eq!(pauses, [0, 1, 2, 4, 8, 16, 30, 30]);
    }

    #[tokio::test(start_paused = true)]
    async fn lookup_without_an_answer_has_a_time_limit() {
        let silent = |_: &HostPort| -> Resolving { Box::pin(pending()) };
        let took = durations(3, silent, io::ErrorKind::TimedOut).await;
        assert_eq!(took, [60, 61, 62]);
    }

    /// The system's resolver usually returns IPv6 addresses first.
    #[tokio::test]
    async fn ipv4_addresses_of_a_host_come_first_and_loopback_addresses_last() {
        let all = |_: &HostPort| -> Resolving {
            let found = ["[::1]:0", "[fe80::7]:0", "127.0.1.1:0", "10.0.0.5:0", "[fe80::6]:0"];
            let found = found.map(|address| address.parse::<SocketAddr>().unwrap());
            Box::pin(async move { Ok(found.to_vec()) })
        };
        let found = look_up(HostPort::new("zk1", 0), all).await.unwrap();
        let found: Vec<String> = found.iter().map(SocketAddr::to_string).collect();
        let sorted = ["10.0.0.5:0", "[fe80::7]:0", "[fe80::6]:0", "127.0.1.1:0", "[::1]:0"];
        assert_eq!(found, sorted);
    }
}

//! Moves the listener for clients to the address that a reconfiguration has set, while the server
//! continues to serve clients at the old address.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::task::Poll;

use znode::HostPort;

use super::acceptor::{OpenListener, socket_error};
use super::engine::Shared;
use super::listen_attempts::{ListenAttempts, Resolver, listen};

/// The address to which the client listener has to move, if it has to.
pub(super) struct ListenerMove {
    resolver: Resolver,
    /// The attempts to listen at the new address; `None` if the listener is where it has to be.
    attempts: Option<ListenAttempts>,
}

impl ListenerMove {
    /// Creates the state of a listener that does not have to move.
    pub(super) fn new(resolver: Resolver) -> Self {
        Self { resolver, attempts: None }
    }

    /// Begins to move the listener to the address that the last reconfiguration has set. This ends
    /// the attempts to move it to an earlier one.
    pub(super) fn begin(&mut self, shared: &Shared, listeners: &[OpenListener]) {
        let Some((host, port)) = shared.take_new_client_address() else { return };
        // A server without listeners has only clients in the same process, which need no address.
        if !listeners.is_empty() {
            self.attempts = Some(ListenAttempts::new(HostPort::new(host, port), self.resolver));
        }
    }

    /// Waits for the result of the next lookup of the new address. Waits forever if the listener
    /// does not have to move.
    ///
    /// # Errors
    /// The lookup has failed or has taken too long.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect: the next call continues the same lookup.
    pub(super) async fn looked_up(&mut self) -> io::Result<Vec<SocketAddr>> {
        poll_fn(|context| match &mut self.attempts {
            Some(attempts) => attempts.poll_next(context),
            None => Poll::Pending,
        })
        .await
    }

    /// Moves the listener to the first of the addresses that can be bound. If there is none, the
    /// listener stays at the old address, and another attempt follows.
    pub(super) fn finish(
        &mut self,
        shared: &Shared,
        listeners: &mut [OpenListener],
        found: io::Result<Vec<SocketAddr>>,
    ) {
        let Some(attempts) = &self.attempts else { return };
        // The first listener is the one for plain text.
        let Some(listener) = listeners.first_mut() else { return };

        let host = attempts.host().host();
        let port = attempts.host().port();
        match found.and_then(|found| listener.move_to(&found)) {
            Ok(moved) => {
                if let Some(address) = moved {
                    tracing::info!(
                        %host,
                        port,
                        "listening for clients at a new address; the old address is closed"
                    );
                    shared.set_client_port(address);
                }
                self.attempts = None;
            }
            Err(error) => {
                let what = match listener.socket {
                    Some(_) => {
                        "cannot listen at the new client address; keeping the old address and \
                         retrying"
                    }
                    None => {
                        "cannot listen at the new client address, and another process has taken \
                         the old one; retrying; until then, no client can connect without TLS"
                    }
                };
                let error = socket_error(&error);
                tracing::error!(%host, port, %error, "{what}");
            }
        }
    }
}

impl OpenListener {
    /// Listens at the first of these addresses that can be bound, and closes the old address.
    /// Returns the new address, or `None` if the listener already listens at one of them.
    ///
    /// # Errors
    /// None of them can be bound. The listener then stays at its old address. It has no socket any
    /// more if another process has taken the old address in the meantime.
    fn move_to(&mut self, addresses: &[SocketAddr]) -> io::Result<Option<SocketAddr>> {
        let old = self.socket.as_ref().and_then(|socket| socket.local_addr().ok());
        if old.is_some_and(|old| addresses.iter().any(|new| is_same_place(old, *new))) {
            return Ok(None);
        }
        let mut opened = listen(addresses, self.options);
        let is_in_use = matches!(&opened, Err(error) if error.kind() == io::ErrorKind::AddrInUse);
        let is_in_the_way = |old: &SocketAddr| addresses.iter().any(|new| overlap(*old, *new));
        if let Some(old) = old.filter(|old| is_in_use && is_in_the_way(old)) {
            // The old socket has to be closed first.
            self.socket = None;
            opened = listen(addresses, self.options);
            if opened.is_err() {
                self.socket = listen(&[old], self.options).ok();
            }
        }
        let socket = opened?;
        let address = socket.local_addr();
        self.socket = Some(socket);
        address.map(Some)
    }
}

/// Returns whether two sockets would listen at the same address.
fn is_same_place(one: SocketAddr, other: SocketAddr) -> bool {
    let are_any = one.ip().is_unspecified() && other.ip().is_unspecified();
    one == other || one.port() == other.port() && are_any
}

/// Returns whether two different addresses cannot be bound at the same time. A socket for all
/// addresses of the machine occupies the port at each of them.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    let is_one_any = one.ip().is_unspecified() || other.ip().is_unspecified();
    one.port() == other.port() && is_one_any
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::future::pending;
    use std::net::Ipv4Addr;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use tokio::net::TcpStream;
    use tokio::time::timeout;
    use znode::Resolving;

    use super::*;
    use crate::core::input::Input;
    use crate::core::settings::Settings;
    use crate::io::acceptor::{Listener, Protocol};
    use crate::io::listen_attempts::system_resolver;
    use crate::io::socket_options::SocketOptions;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Listens at all addresses of the machine. Returns the listener and its port.
    fn open() -> (OpenListener, u16) {
        let options = SocketOptions::default();
        let socket = options.listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0))).unwrap();
        let port = socket.local_addr().unwrap().port();
        (Listener { socket, protocol: Protocol::Plain, options }.open().unwrap(), port)
    }

    /// Does what a server does after a reconfiguration with this host and any free port for
    /// clients.
    fn reconfigure(shared: &Shared, host: &str) {
        shared.lock().outbox.move_clients(host, 0);
        shared.run([Input::Tick]);
    }

    /// Linux has many loopback addresses, so this test can distinguish a listener for one address
    /// from a listener for all.
    #[tokio::test]
    async fn listener_can_be_restricted_to_one_address_of_its_port() {
        let (mut listener, port) = open();
        let at = |last| SocketAddr::from((Ipv4Addr::new(127, 0, 0, last), port));
        assert!(TcpStream::connect(at(2)).await.is_ok());

        assert_eq!(listener.move_to(&[at(1)]).unwrap(), Some(at(1)));
        assert!(TcpStream::connect(at(1)).await.is_ok());
        let refused = TcpStream::connect(at(2)).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(listener.move_to(&[at(1)]).unwrap(), None, "already there");

        let _other = listener.options.listen(at(3)).unwrap();
        assert!(listener.move_to(&[at(3)]).is_err());
        assert!(TcpStream::connect(at(1)).await.is_ok(), "the listener has left its old address");
    }

    /// Closing the socket would disconnect clients that wait to be accepted.
    #[tokio::test]
    async fn listener_keeps_its_socket_if_the_new_address_is_not_of_this_machine() {
        let (mut listener, port) = open();
        let waiting = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        // This address is reserved for documentation.
        let error = listener.move_to(&[SocketAddr::from(([192, 0, 2, 1], port))]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrNotAvailable);
        let socket = listener.socket.as_ref().unwrap();
        let accepted = poll_fn(|context| socket.poll_accept(context));
        let accepted = timeout(MINUTE, accepted).await.expect("a client waits");
        assert_eq!(accepted.unwrap().1, waiting.local_addr().unwrap());
    }

    /// The name server does not know the host at first. Then it does not answer, until the
    /// administrator has repaired it.
    fn repaired_later(host: &HostPort) -> Resolving {
        static LOOKUPS: AtomicU32 = AtomicU32::new(0);
        let found = vec![SocketAddr::from((Ipv4Addr::LOCALHOST, host.port()))];
        match LOOKUPS.fetch_add(1, Ordering::Relaxed) {
            0 => Box::pin(async { Err(io::Error::from(io::ErrorKind::NotFound)) }),
            1 => Box::pin(pending()),
            _ => Box::pin(async move { Ok(found) }),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn listener_stays_at_its_old_address_until_the_new_one_is_found() {
        let shared = Shared::new(Settings::fixed());
        let (listener, old_port) = open();
        let mut listeners = [listener];
        let mut listener_move = ListenerMove::new(repaired_later);
        let connect = |port| std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port));
        reconfigure(&shared, "zk1");
        listener_move.begin(&shared, &listeners);
        for _ in 0..2 {
            let found = listener_move.looked_up().await;
            assert!(found.is_err());
            listener_move.finish(&shared, &mut listeners, found);
            assert!(connect(old_port).is_ok(), "the old address is closed");
        }
        let found = listener_move.looked_up().await;
        listener_move.finish(&shared, &mut listeners, found);
        assert!(connect(shared.lock().core.replica.settings.client_port).is_ok());
        assert!(connect(old_port).is_err(), "the old address is still open");
        let next = timeout(60 * MINUTE, listener_move.looked_up()).await;
        assert!(next.is_err(), "the listener has nowhere else to move");
    }

    #[tokio::test(start_paused = true)]
    async fn newer_reconfiguration_replaces_an_unfinished_lookup() {
        let shared = Shared::new(Settings::fixed());
        let listeners = [open().0];
        let mut listener_move = ListenerMove::new(|host| match host.host() {
            "zk1" => Box::pin(pending()),
            _ => system_resolver(host),
        });
        reconfigure(&shared, "zk1");
        listener_move.begin(&shared, &listeners);
        assert!(timeout(MINUTE / 2, listener_move.looked_up()).await.is_err());
        // An IP address needs no lookup.
        reconfigure(&shared, "127.0.0.1");
        listener_move.begin(&shared, &listeners);
        let found = timeout(MINUTE, listener_move.looked_up()).await.expect("it is an address");
        assert_eq!(found.unwrap(), [SocketAddr::from((Ipv4Addr::LOCALHOST, 0))]);
    }
}

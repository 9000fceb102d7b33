//! Listens for connections from other servers.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::sleep;
use znode::HostPort;

use super::tcp::{TcpPeers, with_socket_options};
use crate::core::input::LinkKind;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::io::acceptor::socket_error;
use crate::io::descriptors::{Caller, Descriptors};
use crate::io::engine::Shared;
use crate::io::listen_attempts::{ListenAttempts, listen, system_resolver};
use crate::io::socket_options::{ListeningSocket, SocketOptions};

/// How long to wait after an error of `accept`.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// The listeners for other servers.
pub(super) struct PeerListeners {
    /// All places at which other servers may connect to this one.
    places: Vec<ListenAddress>,
    /// Whether learners can connect. Otherwise, only the places for elections are open.
    accepts_learners: bool,
    listeners: Vec<PeerListener>,
    sockets: SocketOptions,
    keep_alive: bool,
}

/// A host and port at which this server listens, and the purpose of the connections.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListenAddress {
    kind: LinkKind,
    host: HostPort,
}

struct PeerListener {
    place: ListenAddress,
    sockets: SocketOptions,
    state: ListenerState,
}

enum ListenerState {
    /// The server cannot listen yet. The port is in use, or the host is being looked up.
    Opening(ListenAttempts),
    Open(ListeningSocket),
}

impl TcpPeers {
    /// Begins to listen for elections.
    pub(super) fn listeners(&self) -> PeerListeners {
        let mut listeners = PeerListeners {
            places: self.places(),
            accepts_learners: false,
            listeners: Vec::new(),
            sockets: self.sockets,
            keep_alive: self.keep_alive,
        };
        listeners.update();
        listeners
    }

    fn places(&self) -> Vec<ListenAddress> {
        let mut places = Vec::new();
        for at in &self.addresses {
            let host = if self.listen_on_all { "0.0.0.0" } else { at.host.as_str() };
            let elections = HostPort::new(host, at.election_port);
            places.push(ListenAddress { kind: LinkKind::Election, host: elections });
            let learners = HostPort::new(host, at.quorum_port);
            places.push(ListenAddress { kind: LinkKind::Quorum, host: learners });
        }
        places
    }
}

impl PeerListeners {
    /// Listens at the addresses of `peers` instead of the previous ones. Sockets stay open if their
    /// host and port are the same.
    pub(super) fn move_to(&mut self, peers: &TcpPeers) {
        self.places = peers.places();
        self.update();
    }

    /// Listens for learners, or stops listening.
    pub(super) fn listen(&mut self, open: bool) {
        self.accepts_learners = open;
        self.update();
    }

    /// Closes the listeners that are not needed any more, and begins to open the missing ones.
    ///
    /// Hosts that are IP addresses need no lookup. If their ports are free, they are open from now
    /// on, so that other servers can connect as soon as they hear from this one.
    fn update(&mut self) {
        let Self { places, accepts_learners, listeners, sockets, .. } = self;
        let is_needed =
            |place: &&ListenAddress| *accepts_learners || place.kind == LinkKind::Election;
        let needed: Vec<&ListenAddress> = places.iter().filter(is_needed).collect();
        listeners.retain(|listener| needed.contains(&&listener.place));
        for place in needed {
            // With `quorumListenOnAllIPs`, several addresses can have the same place.
            if listeners.iter().all(|listener| listener.place != *place) {
                let host = place.host.host();
                let known = listeners.iter().find_map(|listener| listener.address_of(host));
                listeners.push(PeerListener::new(place.clone(), *sockets, known));
            }
        }
        // The next call of `accept` registers the waker of the task.
        let mut context = Context::from_waker(Waker::noop());
        listeners.iter_mut().for_each(|listener| listener.poll_open(&mut context));
    }

    /// Accepts the next connection, and returns it with its purpose and the address of the other
    /// side. Meanwhile, this opens the listeners that are not open yet.
    ///
    /// # Cancel safety
    /// Dropping the future loses no connection, and does not interrupt the opening of listeners.
    pub(super) async fn accept(
        &mut self,
        shared: &Shared,
        descriptors: Descriptors,
    ) -> (LinkKind, TcpStream, SocketAddr) {
        loop {
            let (kind, accepted) = poll_fn(|context| {
                for listener in &mut self.listeners {
                    if let Poll::Ready(accepted) = listener.poll_accept(context) {
                        return Poll::Ready((listener.place.kind, accepted));
                    }
                }
                Poll::Pending
            })
            .await;

            match accepted {
                Ok((stream, address)) => {
                    match descriptors.exceeded(&stream, Caller::Server, shared) {
                        Some(limit) => log_refusal(shared, address, limit),
                        None => {
                            return (kind, with_socket_options(stream, self.keep_alive), address);
                        }
                    }
                }
                Err(error) => {
                    if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Servers) {
                        tracing::warn!(
                            error = %socket_error(&error),
                            similar_lines_omitted = suppressed,
                            "cannot accept a connection from another server; retrying"
                        );
                    }
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

impl PeerListener {
    /// Creates a listener. `known` is an address at which the server already listens for the same
    /// host. It needs no lookup, so an elected leader can accept learners even while the name
    /// server does not answer.
    fn new(place: ListenAddress, sockets: SocketOptions, known: Option<SocketAddr>) -> Self {
        let known = known.map(|mut address| {
            address.set_port(place.host.port());
            address
        });
        // If this fails, the attempts look up the host, and log why the server cannot listen.
        let socket = known.and_then(|known| listen(&[known], sockets).ok());
        let state = match socket {
            Some(socket) => ListenerState::Open(socket),
            None => {
                ListenerState::Opening(ListenAttempts::new(place.host.clone(), system_resolver))
            }
        };
        Self { place, sockets, state }
    }

    /// Returns the address of this listener if it is open and belongs to this host.
    fn address_of(&self, host: &str) -> Option<SocketAddr> {
        match &self.state {
            ListenerState::Open(socket) if self.place.host.host() == host => {
                socket.local_addr().ok()
            }
            ListenerState::Open(_) | ListenerState::Opening(_) => None,
        }
    }

    /// Opens the listener if that is possible now. Otherwise, the task is woken when this method
    /// must be called again.
    fn poll_open(&mut self, context: &mut Context<'_>) {
        let sockets = self.sockets;
        while let ListenerState::Opening(attempts) = &mut self.state
            && let Poll::Ready(found) = attempts.poll_next(context)
        {
            match found.and_then(|found| listen(&found, sockets)) {
                Ok(socket) => {
                    warn_if_hidden(self.place.host.host(), &socket);
                    self.state = ListenerState::Open(socket);
                }
                Err(error) => {
                    let host = self.place.host.host();
                    let port = self.place.host.port();
                    let error = listen_error(&error);
                    tracing::error!(
                        %host,
                        port,
                        %error,
                        "cannot listen for other servers; retrying"
                    );
                }
            }
        }
    }

    /// Accepts a connection if the listener is open.
    fn poll_accept(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        self.poll_open(context);
        match &self.state {
            ListenerState::Opening(_) => Poll::Pending,
            ListenerState::Open(socket) => socket.poll_accept(context),
        }
    }
}

/// Logs a warning if servers on other machines cannot connect to a listener.
fn warn_if_hidden(host: &str, listener: &ListeningSocket) {
    if let Some(address) = listener.local_addr().ok().filter(|address| is_hidden(host, *address)) {
        tracing::warn!(
            %host,
            %address,
            "servers on other machines cannot connect to this server: on this machine, the host in \
             its server.N line has only a loopback address; correct /etc/hosts, or set \
             quorumListenOnAllIPs=true"
        );
    }
}

/// Returns whether an address is only for this machine, although the host has a name that other
/// machines know. Some Linux distributions write the name of the machine and `127.0.1.1` into
/// `/etc/hosts`.
fn is_hidden(host: &str, address: SocketAddr) -> bool {
    let is_local_name = host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok();
    address.ip().is_loopback() && !is_local_name
}

/// Describes why the server cannot listen for other servers.
fn listen_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => format!(
            "{error}: the address of the host does not belong to this machine; if other servers \
             reach this server through a service or NAT, set quorumListenOnAllIPs=true"
        ),
        _ => socket_error(error),
    }
}

fn log_refusal(shared: &Shared, address: SocketAddr, limit: usize) {
    if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Servers) {
        tracing::warn!(
            %address,
            limit = format!("ulimit -n {limit}"),
            similar_lines_omitted = suppressed,
            "refusing a connection from another server: the remaining file descriptors are \
             reserved for this server's files; raise the limit of open files"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[tokio::test]
    async fn addresses_with_the_same_port_share_a_listener_for_all_addresses() {
        let peers = TcpPeers { listen_on_all: true, ..TcpPeers::with_election_ports(&[0, 0]) };
        let listeners = peers.listeners().listeners;
        assert_eq!(listeners.len(), 1);
        assert!(matches!(listeners[0].state, ListenerState::Open(_)));
    }

    /// Otherwise, the ensemble would have no leader while the name server does not answer.
    #[tokio::test]
    async fn elected_leader_listens_for_learners_without_looking_up_its_host() {
        let mut listeners = TcpPeers::with_election_ports(&[0]).listeners();
        // The resolver refuses this name. The server has found it earlier.
        let host = HostPort::new("zk..invalid", 0);
        let places = listeners.listeners.iter_mut().map(|listener| &mut listener.place);
        places.chain(&mut listeners.places).for_each(|place| place.host = host.clone());
        listeners.listen(true);
        let addresses = listeners.listeners.iter().map(|listener| listener.address_of(host.host()));
        let ips: Vec<_> = addresses.map(|address| address.expect("it is open").ip()).collect();
        assert_eq!(ips, [Ipv4Addr::LOCALHOST; 2]);
    }

    #[test]
    fn warning_names_a_host_that_other_machines_cannot_reach() {
        for (host, address, expected) in [
            ("zk1", "127.0.1.1:3888", true),
            ("zk1", "[::1]:3888", true),
            ("zk1", "10.0.0.5:3888", false),
            ("localhost", "127.0.0.1:3888", false),
            ("127.0.0.1", "127.0.0.1:3888", false),
        ] {
            assert_eq!(is_hidden(host, address.parse().unwrap()), expected, "{host} {address}");
        }
    }

    /// In Kubernetes, the host may be a service, whose address no container has.
    #[test]
    fn error_about_a_foreign_address_names_the_setting_for_all_addresses() {
        let error = |kind: io::ErrorKind| listen_error(&kind.into());
        assert!(error(io::ErrorKind::AddrNotAvailable).contains("quorumListenOnAllIPs=true"));
        assert!(!error(io::ErrorKind::AddrInUse).contains("quorumListenOnAllIPs"));
    }
}

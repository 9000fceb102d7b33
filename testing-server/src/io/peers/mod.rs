//! The connections between the servers of an ensemble.
//!
//! | module | what it contains |
//! |---|---|
//! | [`arrivals`] | connections whose handshake is not complete |
//! | [`peer_listeners`] | listens for connections from other servers |
//! | [`switchboard`] | servers in one process, without sockets, with simulated network faults |
//! | [`tcp`] | connects to other servers over TCP |
//!
//! The server core requests connections to other servers, and decides whether learners can connect.
//! A separate task opens and accepts these connections. Each connection then has its own task, like
//! the connection of a client.

mod arrivals;
mod peer_listeners;
pub(crate) mod switchboard;
pub(crate) mod tcp;

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;

use super::connection::Connection;
use super::descriptors::Descriptors;
use super::engine::Shared;
use super::known_addresses::KnownAddresses;
use crate::core::input::{ConnId, Input, LinkKind};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::ensemble::quorum::Sid;
use crate::ensemble::quorum::member::MemberAddress;
use arrivals::{ARRIVALS_MAX, Arrivals};
use switchboard::{Incoming, Plug};
use tcp::TcpPeers;

/// A request of the server core to the task that connects this server to the others.
#[derive(Debug)]
pub(crate) enum Command {
    /// Open a connection.
    Dial {
        /// The purpose of the connection.
        kind: LinkKind,
        /// The other server.
        to: Sid,
        /// The addresses of that server. They are tried in order.
        addresses: Vec<(String, u16)>,
    },
    /// Accept connections from learners, or stop accepting them.
    Listen(bool),
    /// Listen at other addresses.
    Move(Vec<MemberAddress>),
}

/// The network between the servers.
#[derive(Debug, Clone)]
pub(crate) enum Network {
    /// The other servers run in the same process.
    Memory(Plug),
    /// The other servers are connected by TCP.
    Tcp(TcpPeers),
}

/// The state of the task.
struct Task {
    shared: Arc<Shared>,
    descriptors: Descriptors,
    links: JoinSet<()>,
}

impl Shared {
    /// Reports that another server still accepts data, although slowly.
    pub(super) fn busy(&self, link: ConnId) {
        self.run([Input::LinkBusy { link }]);
    }

    /// Logs that a connection for elections is closed because no greeting has arrived in time.
    #[cold]
    pub(super) fn log_silent_server(&self) {
        if let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Servers) {
            tracing::warn!(
                similar_lines_omitted = suppressed,
                "closing a connection on the election port: the other side has not sent its first \
                 message in time"
            );
        }
    }

    /// Logs that the oldest handshake was cancelled to make room for a new connection. It was with
    /// this address, which may be that of another server.
    fn log_cancelled_handshake(&self, address: SocketAddr) {
        if let Some(Admitted { suppressed }) = self.admit_log(LogTopic::Servers) {
            tracing::warn!(
                %address,
                handshakes_max = ARRIVALS_MAX,
                similar_lines_omitted = suppressed,
                "closing the oldest connection on the quorum or election port: too many TLS \
                 handshakes are in progress"
            );
        }
    }
}

/// Connects this server to others until the future is dropped, or the command channel is closed.
pub(super) async fn run(
    shared: Arc<Shared>,
    descriptors: Descriptors,
    network: Network,
    commands: UnboundedReceiver<Command>,
) {
    let task = Task { shared, descriptors, links: JoinSet::new() };
    match network {
        Network::Memory(plug) => task.in_memory(plug, commands).await,
        Network::Tcp(peers) => task.over_tcp(peers, commands).await,
    }
}

impl Task {
    async fn in_memory(mut self, mut plug: Plug, mut commands: UnboundedReceiver<Command>) {
        let mut incoming = plug.plug_in();
        loop {
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    None => return,
                    Some(Command::Listen(open)) => plug.listen(open),
                    // In memory, servers are found by their numbers and not by addresses.
                    Some(Command::Move(_)) => {}
                    Some(Command::Dial { kind, to, .. }) => {
                        self.dialed(kind, to, plug.dial(kind, to)).await;
                    }
                },
                Some(Incoming { kind, wire }) = incoming.recv() => {
                    self.accepted(kind, wire).await;
                }
                Some(_) = self.links.join_next() => {}
            }
        }
    }

    async fn over_tcp(mut self, mut peers: TcpPeers, mut commands: UnboundedReceiver<Command>) {
        let mut dials = JoinSet::new();
        let mut arrivals = Arrivals::new();
        let mut listeners = peers.listeners();
        let known_addresses = KnownAddresses::default();

        loop {
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    None => return,
                    Some(Command::Listen(open)) => listeners.listen(open),
                    Some(Command::Move(addresses)) => {
                        peers.addresses = addresses;
                        listeners.move_to(&peers);
                    }
                    Some(Command::Dial { kind, to, addresses }) => {
                        let shared = Arc::clone(&self.shared);
                        let dial = peers.dial(addresses, known_addresses.clone(), shared);
                        dials.spawn(async move { (kind, to, dial.await) });
                    }
                },
                Some((kind, stream)) = arrivals.next() => {
                    if let Some(stream) = stream {
                        self.accepted(kind, stream).await;
                    }
                }
                Some(Ok((kind, to, stream))) = dials.join_next() => {
                    self.dialed(kind, to, stream).await;
                }
                Some(_) = self.links.join_next() => {}
                // This comes last, so that new connections do not delay known ones.
                (kind, stream, address) = listeners.accept(&self.shared, self.descriptors) => {
                    let shared = Arc::clone(&self.shared);
                    let arrival = peers.clone().accepted(stream, known_addresses.clone(), shared);
                    let cancelled = arrivals.add(address, async move { (kind, arrival.await) });
                    if let Some(address) = cancelled {
                        self.shared.log_cancelled_handshake(address);
                    }
                }
            }
        }
    }

    async fn accepted(
        &mut self,
        kind: LinkKind,
        wire: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) {
        self.shared.until_resumed().await;
        let link = self.shared.open_link();
        let greets = kind == LinkKind::Election;
        self.links
            .spawn(Connection::link(Arc::clone(&self.shared), link, kind, greets, wire).boxed());
        self.shared.run([Input::LinkAccepted { link, kind }]);
    }

    async fn dialed(
        &mut self,
        kind: LinkKind,
        to: Sid,
        wire: Option<impl AsyncRead + AsyncWrite + Unpin + Send + 'static>,
    ) {
        self.shared.until_resumed().await;
        let link = wire.map(|wire| {
            let link = self.shared.open_link();
            self.links
                .spawn(Connection::link(Arc::clone(&self.shared), link, kind, false, wire).boxed());
            link
        });
        self.shared.run([Input::LinkDialed { kind, to, link }]);
    }
}

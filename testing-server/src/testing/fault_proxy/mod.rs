//! [`FaultProxy`]: a TCP proxy that injects network faults between clients and a server.

mod frames;
mod pump;
mod rules;

#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use znode::{ConnectString, HostPort, Scheme};

use crate::io::owned_task::OwnedTask;
use crate::io::reply_delay::DELAY_MAX;
use crate::io::socket_options::{ListeningSocket, SocketOptions};
use rules::{Rules, Triggers};

/// How long to wait after an error of `accept`. The usual cause is a lack of file descriptors.
/// Without this delay, the task would use the whole processor for retries.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A TCP proxy that injects network faults between clients and a ZooKeeper server. Clients connect
/// to the proxy instead of the server. The proxy can delay or stall data, close connections, and
/// lose replies. The server can be a [`TestingServer`](crate::TestingServer) or one of Apache's.
///
/// The settings apply to existing and future connections. Dropping the proxy closes all its
/// connections and frees its port.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use znode::{Client, CreateMode};
/// use znode_testing::{FaultProxy, TestingServer};
///
/// let server = TestingServer::start().await?;
/// let proxy = FaultProxy::start(server.connect_string()).await?;
/// let client = Client::connect(&proxy.connect_string()).await?;
///
/// // The write is executed, but its reply is lost together with the connection.
/// proxy.lose_next_reply();
/// let lost = client.create("/a", "", CreateMode::Persistent).await;
/// assert!(lost.is_err());
/// assert!(server.node("/a").await.is_some());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[doc(alias = "toxiproxy", alias = "chaos")]
pub struct FaultProxy {
    address: SocketAddr,
    rules: watch::Sender<Rules>,
    triggers: Arc<Triggers>,
    _task: OwnedTask,
}

impl FaultProxy {
    /// Starts a proxy for the server at `target` (`host:port`), on a free port of 127.0.0.1. Each
    /// server of an ensemble needs its own proxy.
    ///
    /// If the clients use TLS, the proxy cannot distinguish replies: [`cut_after`](Self::cut_after)
    /// and [`lose_next_reply`](Self::lose_next_reply) then close a connection at any time.
    ///
    /// # Errors
    /// - `target` is not the address of a single server. The kind is `InvalidInput`.
    /// - The operating system refuses to open a socket.
    ///
    /// # Cancel safety
    /// Dropping the future stops the proxy and frees its port.
    pub async fn start(target: impl Into<String>) -> io::Result<Self> {
        let target = parse_target(&target.into())?;
        let listener = SocketOptions::default().listen((Ipv4Addr::LOCALHOST, 0).into())?;
        let address = listener.local_addr()?;

        let (rules, receiver) = watch::channel(Rules::default());
        let triggers = Arc::new(Triggers::default());
        let task = OwnedTask::spawn(false, || {
            Ok(serve(ListeningSocket::new(listener)?, target, receiver, Arc::clone(&triggers)))
        })?;
        Ok(Self { address, rules, triggers, _task: task })
    }

    /// Returns the connect string for clients: `127.0.0.1:PORT`.
    pub fn connect_string(&self) -> String {
        self.address.to_string()
    }

    /// Delays all data by this duration in each direction. The delays of several messages do not
    /// add up: messages sent in quick succession arrive in quick succession.
    pub fn latency(&self, latency: Duration) {
        self.rules.send_modify(|rules| rules.latency = latency.min(DELAY_MAX));
    }

    /// Limits the number of bytes per second in each direction of each connection. The bytes flow
    /// evenly, so a long reply arrives bit by bit. `None` removes the limit.
    pub fn bandwidth(&self, bytes_per_second: Option<u32>) {
        self.rules.send_modify(|rules| rules.bytes_per_second = bytes_per_second);
    }

    /// Stalls all connections: they stay open, and data and closes wait until [`heal`](Self::heal)
    /// is called.
    pub fn stall(&self) {
        self.rules.send_modify(|rules| rules.stalled = true);
    }

    /// Discards everything that the server sends, while requests still arrive at the server. A
    /// connection that has lost data delivers nothing more to its client, not even a close, also
    /// after [`heal`](Self::heal). It ends when the client gives it up, or by [`cut`](Self::cut).
    pub fn half_open(&self) {
        self.rules.send_modify(|rules| rules.half_open = true);
    }

    /// Refuses new connections: the proxy closes them as soon as it has accepted them.
    pub fn refuse(&self) {
        self.rules.send_modify(|rules| rules.refusing = true);
    }

    /// Ends the faults that [`latency`](Self::latency), [`bandwidth`](Self::bandwidth),
    /// [`stall`](Self::stall), [`half_open`](Self::half_open) and [`refuse`](Self::refuse) have
    /// started. Closed connections stay closed, lost data stays lost, and data that is already
    /// delayed stays delayed.
    #[doc(alias = "repair")]
    pub fn heal(&self) {
        self.rules.send_modify(|rules| {
            // The counters stay, because a change of them closes all connections.
            *rules = Rules { cuts: rules.cuts, resets: rules.resets, ..Rules::default() };
        });
    }

    /// Closes every connection. Data in transit is lost.
    pub fn cut(&self) {
        self.rules.send_modify(|rules| rules.cuts += 1);
    }

    /// Closes every connection with a TCP reset, as a machine does after a restart.
    pub fn reset(&self) {
        self.rules.send_modify(|rules| rules.resets += 1);
    }

    /// Closes one connection after the server has sent `n` more frames, counted over all
    /// connections. The proxy delivers the `n`-th frame, and then closes the connection on which
    /// this frame was sent. Replies, events and connect responses are counted.
    pub fn cut_after(&self, n: u64) {
        self.triggers.cut_after(n);
    }

    /// Closes the connection instead of delivering the next reply. The server has executed the
    /// request, but the client cannot know that. Connect responses, events and ping replies are
    /// still delivered. Requests that a client sends by itself count, too, such as those that
    /// restore its watches or close its session.
    pub fn lose_next_reply(&self) {
        self.triggers.lose_next_reply();
    }
}

/// Parses the address of one server.
fn parse_target(text: &str) -> io::Result<HostPort> {
    let invalid = |why: &str| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("target of the fault proxy: {why}"))
    };

    let target = text.parse::<ConnectString>();
    let target = target.map_err(|error| invalid(&error.to_string()))?;
    match target.hosts() {
        [server] if server.scheme() == Scheme::Tcp && target.chroot().is_root() => {
            Ok(server.clone())
        }
        _ => Err(invalid(
            "expected host:port of a single server, without tls:// and chroot; start a proxy for \
             each server",
        )),
    }
}

/// Accepts clients, and forwards the data of each on a task of its own.
async fn serve(
    listener: ListeningSocket,
    target: HostPort,
    rules: watch::Receiver<Rules>,
    triggers: Arc<Triggers>,
) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = poll_fn(|context| listener.poll_accept(context)) => accepted,
        };
        let client = match accepted {
            Ok((client, _)) => client,
            Err(error) => {
                tracing::debug!(%error, "the fault proxy cannot accept a connection");
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };

        // The rules are read now, so that a cut also ends a connection that is still being opened.
        let initial_rules = rules.borrow().clone();
        if initial_rules.refusing {
            continue;
        }

        let connection = connect_and_forward(
            client,
            target.clone(),
            initial_rules,
            rules.clone(),
            Arc::clone(&triggers),
        );
        connections.spawn(connection.boxed());
    }
}

async fn connect_and_forward(
    client: TcpStream,
    target: HostPort,
    initial_rules: Rules,
    rules: watch::Receiver<Rules>,
    triggers: Arc<Triggers>,
) {
    match TcpStream::connect((target.host(), target.port())).await {
        Ok(server) => pump::connection(client, server, &initial_rules, rules, &triggers).await,
        Err(error) => {
            tracing::debug!(
                server = %target,
                %error,
                "the fault proxy cannot connect to the server"
            );
        }
    }
}

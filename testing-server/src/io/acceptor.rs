//! The task that accepts connections, runs the timer, and stops the server.

use std::future::{pending, poll_fn};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, sleep_until};

#[cfg(feature = "admin")]
use super::admin_http::AdminHttp;
use super::connection::Connection;
use super::descriptors::{Caller, Descriptors};
use super::engine::Shared;
use super::listen_attempts::system_resolver;
use super::listener_move::ListenerMove;
use super::owned_task::OwnedTask;
use super::peers::{self, Command, Network};
use super::socket_options::{ListeningSocket, SocketOptions};
#[cfg(feature = "__tls")]
use super::tls::accept::TlsAcceptor;
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::refusal::Refusal;

/// How long to wait after an error of `accept`. The usual cause is a lack of file descriptors.
/// Without this pause, the task would use the whole processor for retries.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// If a deadline is noticed this late, the process or its thread was suspended or busy.
const LATE: Duration = Duration::from_millis(5);

/// How often other tasks get a turn before a late deadline counts. Servers on the same thread may
/// still have to write large messages, which takes several turns.
const TURNS_BEFORE_LATE_DEADLINE: usize = 20;

/// The state of the task.
#[derive(Debug)]
pub(crate) struct Acceptor {
    pub(crate) shared: Arc<Shared>,
    pub(crate) listeners: Vec<Listener<std::net::TcpListener>>,
    /// The server's ends of in-memory connections.
    pub(crate) pipes: UnboundedReceiver<DuplexStream>,
    /// The connections to the other servers of the ensemble and the commands for them; `None` for a
    /// standalone server.
    pub(crate) peers: Option<(Network, UnboundedReceiver<Command>)>,
    /// Completes when the server must stop. A message and a dropped sender have the same meaning.
    pub(crate) stop: oneshot::Receiver<()>,
    /// Reports that all connections are closed and the port is free. Dropping the sender has the
    /// same meaning.
    pub(crate) stopped: oneshot::Sender<()>,
}

/// A listening socket and the protocol of its connections.
#[derive(Debug)]
pub(crate) struct Listener<L> {
    /// The socket. It already listens, so clients can connect before the task is first polled.
    pub(crate) socket: L,
    /// The protocol of the accepted connections.
    pub(crate) protocol: Protocol,
    /// The options with which the socket was opened.
    pub(crate) options: SocketOptions,
}

/// A listener of a running server. It has no socket if its address was lost while it moved to
/// another one.
pub(super) type OpenListener = Listener<Option<ListeningSocket>>;

/// The protocol on the connections of a listener.
#[derive(Debug, Clone)]
pub(crate) enum Protocol {
    /// ZooKeeper's protocol in plain text.
    Plain,
    /// ZooKeeper's protocol over TLS, and also in plain text if the port accepts both.
    #[cfg(feature = "__tls")]
    Tls(TlsAcceptor),
    /// HTTP for operators.
    #[cfg(feature = "admin")]
    Http(AdminHttp),
}

/// Lets the disk of a server complete its writes and unlock its directories when this is dropped.
struct OpenDisk(Arc<Shared>);

impl Drop for OpenDisk {
    fn drop(&mut self) {
        self.0.lock().disk = None;
    }
}

impl Acceptor {
    /// Runs the server until it must stop. Dropping the future also stops the server, but does not
    /// wait for the disk.
    pub(crate) fn run(self) -> impl Future<Output = ()> {
        let disk = OpenDisk(Arc::clone(&self.shared));
        async move {
            self.run_until_stopped().await;
            drop(disk);
        }
    }

    async fn run_until_stopped(mut self) {
        match self.listeners.into_iter().map(Listener::open).collect::<io::Result<Vec<_>>>() {
            Ok(listeners) => {
                self.shared.begin();
                let has_files = self.shared.lock().core.replica.settings.durable;
                let has_tcp_peers = matches!(self.peers, Some((Network::Tcp(_), _)));
                let descriptors = Descriptors::read(has_files || has_tcp_peers);

                let mut tasks = JoinSet::new();
                let _peers = self.peers.map(|(network, commands)| {
                    let shared = Arc::clone(&self.shared);
                    let (owner, task) =
                        OwnedTask::new(peers::run(shared, descriptors, network, commands));
                    tasks.spawn(task);
                    owner
                });

                let pipes = &mut self.pipes;
                let stop = &mut self.stop;
                let listener_move = ListenerMove::new(system_resolver);
                serve(&self.shared, descriptors, listeners, listener_move, pipes, stop, tasks)
                    .await;
                self.shared.close_disk().await;
            }
            Err(error) => {
                let error = socket_error(&error);
                tracing::error!(%error, "cannot listen for clients; the server stops");
            }
        }

        // The receiver may be dropped already.
        let _ = self.stopped.send(());
    }
}

impl Listener<std::net::TcpListener> {
    pub(super) fn open(self) -> io::Result<OpenListener> {
        let socket = Some(ListeningSocket::new(self.socket)?);
        Ok(Listener { socket, protocol: self.protocol, options: self.options })
    }
}

impl Protocol {
    fn caller(&self) -> Caller {
        #[cfg(feature = "admin")]
        if matches!(self, Self::Http(_)) {
            return Caller::Operator;
        }
        Caller::Client
    }
}

impl OpenListener {
    fn spawn_connection(
        &self,
        connections: &mut JoinSet<()>,
        shared: &Arc<Shared>,
        peer: SocketAddr,
        stream: TcpStream,
    ) {
        match &self.protocol {
            Protocol::Plain => spawn(connections, shared, peer, stream),
            #[cfg(feature = "__tls")]
            Protocol::Tls(acceptor) => {
                connections.spawn(acceptor.clone().serve(Arc::clone(shared), peer, stream).boxed());
            }
            #[cfg(feature = "admin")]
            Protocol::Http(http) => {
                connections.spawn(http.clone().serve(Arc::clone(shared), peer, stream).boxed());
            }
        }
    }
}

async fn serve(
    shared: &Arc<Shared>,
    descriptors: Descriptors,
    mut listeners: Vec<OpenListener>,
    mut listener_move: ListenerMove,
    pipes: &mut UnboundedReceiver<DuplexStream>,
    stop: &mut oneshot::Receiver<()>,
    mut connections: JoinSet<()>,
) {
    let mut deadline = None;
    loop {
        read_before_late_deadline(deadline).await;
        deadline = shared.tick();
        tokio::select! {
            biased;
            _ = &mut *stop => break,
            () = shared.must_stop.notified() => if shared.failure().is_some() {
                break;
            },
            () = wait_until(deadline) => {}
            () = shared.deadline_moved.notified() => {}
            () = shared.client_address_changed.notified() => {
                listener_move.begin(shared, &listeners);
            }
            found = listener_move.looked_up() => {
                listener_move.finish(shared, &mut listeners, found);
            }
            Some(pipe) = pipes.recv() => {
                let localhost = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
                if !shared.lock().refuses {
                    spawn(&mut connections, shared, localhost, pipe);
                }
            }
            (listener, accepted) = accept(&listeners) => match accepted {
                Ok((stream, _)) if shared.lock().refuses => drop(stream),
                Ok((stream, peer)) => {
                    let caller = listener.protocol.caller();
                    if let Some(limit) = descriptors.exceeded(&stream, caller, shared) {
                        shared.log_refusal(peer, Refusal::descriptor_limit(limit));
                    } else {
                        let stream = with_socket_options(stream);
                        listener.spawn_connection(&mut connections, shared, peer, stream);
                    }
                }
                Err(error) => pause(shared, &error).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }

    drop(listeners);
    connections.shutdown().await;
}

/// Waits for the next connection on any listener.
async fn accept(
    listeners: &[OpenListener],
) -> (&OpenListener, io::Result<(TcpStream, SocketAddr)>) {
    poll_fn(|context| {
        for listener in listeners {
            let Some(socket) = &listener.socket else { continue };
            if let Poll::Ready(accepted) = socket.poll_accept(context) {
                return Poll::Ready((listener, accepted));
            }
        }
        Poll::Pending
    })
    .await
}

/// If a deadline is noticed late, lets the connections read what has arrived before the deadline
/// counts. Otherwise a follower would leave a leader whose messages are already waiting.
async fn read_before_late_deadline(deadline: Option<Instant>) {
    let is_late = deadline.is_some_and(|deadline| deadline.elapsed() >= LATE);
    if is_late {
        for _ in 0..TURNS_BEFORE_LATE_DEADLINE {
            yield_now().await;
        }
    }
}

async fn wait_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}

fn spawn(
    connections: &mut JoinSet<()>,
    shared: &Arc<Shared>,
    peer: SocketAddr,
    transport: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) {
    let conn = shared.accept(peer);
    connections.spawn(Connection::new(Arc::clone(shared), conn, peer, transport).boxed());
}

/// Disables Nagle's algorithm. Replies are written in one piece, so waiting for more data would
/// only delay them.
fn with_socket_options(stream: TcpStream) -> TcpStream {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "cannot set TCP_NODELAY; using the connection without it");
    }
    stream
}

async fn pause(shared: &Shared, error: &io::Error) {
    if let Some(Admitted { suppressed }) = shared.admit_log(LogTopic::Connections) {
        tracing::warn!(
            error = %socket_error(error),
            similar_lines_omitted = suppressed,
            "cannot accept a connection; retrying"
        );
    }
    sleep(ACCEPT_PAUSE).await;
}

/// Describes a socket error. If the error is "No space left on device", the message explains that
/// the limit of sockets for epoll is exceeded, and not the disk full.
pub(super) fn socket_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::StorageFull => {
            format!(
                "{error}: too many sockets for epoll; raise /proc/sys/fs/epoll/max_user_watches"
            )
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::time::timeout;
    use znode::{HostPort, Resolving};

    use super::*;
    use crate::core::input::Input;
    use crate::core::settings::{HANDSHAKE_TIMEOUT, Settings};

    /// How long the name server takes for an answer: longer than a client may take to open a
    /// session.
    const LOOKUP: Duration = HANDSHAKE_TIMEOUT.saturating_mul(3);

    fn slow_resolver(host: &HostPort) -> Resolving {
        let found = vec![SocketAddr::from((Ipv4Addr::LOCALHOST, host.port()))];
        Box::pin(async move {
            sleep(LOOKUP).await; // virtual: the clock is paused
            Ok(found)
        })
    }

    #[tokio::test(start_paused = true)]
    async fn server_continues_while_it_looks_up_its_new_client_address() {
        let shared = Shared::new(Settings::fixed());
        shared.begin();
        let port = || shared.lock().core.replica.settings.client_port;
        let old_port = port();
        let options = SocketOptions::default();
        let socket = options.listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
        let listener = Listener { socket, protocol: Protocol::Plain, options }.open().unwrap();
        let (connect, mut pipes) = unbounded_channel();
        let (_stop, mut stop) = oneshot::channel();
        let descriptors = Descriptors::read(false);
        let listener_move = ListenerMove::new(slow_resolver);
        let (listeners, tasks) = (vec![listener], JoinSet::new());
        let server =
            serve(&shared, descriptors, listeners, listener_move, &mut pipes, &mut stop, tasks);
        let clients = async {
            shared.lock().outbox.move_clients("zk1", 0);
            shared.run([Input::Tick]);

            let (mut client, theirs) = duplex(64);
            connect.send(theirs).unwrap();
            client.write_all(b"ruok").await.unwrap();
            let mut reply = String::new();
            client.read_to_string(&mut reply).await.unwrap();
            assert_eq!(reply, "imok");

            // The server disconnects a client that does not open a session in time.
            let (mut silent, theirs) = duplex(64);
            connect.send(theirs).unwrap();
            assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
            assert_eq!(port(), old_port, "the timer has waited for the lookup");

            let moved = async {
                while port() == old_port {
                    sleep(Duration::from_secs(1)).await; // This moves the paused clock.
                }
            };
            timeout(2 * LOOKUP, moved).await.expect("the listener moves after the lookup");
            assert!(std::net::TcpStream::connect((Ipv4Addr::LOCALHOST, port())).is_ok());
        };
        tokio::select! {
            () = server => panic!("the server has stopped"),
            () = clients => {}
        }
    }
}

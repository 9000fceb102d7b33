//! The ways by which a client reaches three servers: by their names, by one name, or through a proxy.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{DuplexStream, copy, duplex, sink, split};
use tokio::sync::watch;
use tokio::time::timeout;
use znode::__private::Random;
use znode::{ConnectString, Connecting, Connector, HostPort, Resolving, Scheme, Transport};
use znode_testing::{ClusterConnector, TestingCluster};

/// How long HAProxy with `retries 3` tries a server that is down.
const PROXY_RETRIES: Duration = Duration::from_secs(3);

const BUFFER_LEN: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    NamedServers,
    /// One name has the three addresses, always in the same order.
    OneName,
    /// A proxy without health checks accepts each connection, and chooses a random server.
    Proxy(Closes),
}

/// When a proxy closes a connection whose server is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Closes {
    AtOnce,
    /// After [`PROXY_RETRIES`], unless the server has returned by then.
    AfterRetries,
    /// It does not use the connection either, even if the server returns.
    Never,
}

/// What a server's port does with a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Refuses,
    /// The kernel accepts the connection, and the server reads it once it has loaded its data.
    Queues,
    /// The server gets the connection. It may be frozen.
    Serves,
}

/// A connector that takes one route, for plain and `tls://` names alike.
#[derive(Debug, Clone)]
pub(super) struct Network {
    route: Route,
    cluster: ClusterConnector,
    hosts: Vec<HostPort>,
    ports: Arc<[watch::Sender<Port>; 3]>,
    random: Arc<Mutex<Random>>,
}

impl Network {
    pub(super) fn new(cluster: &TestingCluster, route: Route, seed: u64) -> Self {
        let servers: ConnectString = cluster.connect_string().parse().unwrap();
        Self {
            route,
            cluster: cluster.connector(),
            hosts: servers.hosts().to_vec(),
            ports: Arc::new([Port::Serves; 3].map(watch::Sender::new)),
            random: Arc::new(Mutex::new(Random::new(seed))),
        }
    }

    /// Returns the servers of a connect string. A port, if there is one, is the id of a server.
    pub(super) fn names(&self) -> &'static str {
        match self.route {
            Route::NamedServers => "zk1:1,zk2:2,zk3:3",
            Route::OneName => "zk",
            Route::Proxy(_) => "proxy",
        }
    }

    pub(super) fn set_port(&self, id: u64, port: Port) {
        self.ports[usize::try_from(id - 1).unwrap()].send_replace(port);
    }

    /// Connects to the first of these servers that does not refuse, as `TcpConnector` does.
    fn dial(&self, ids: impl IntoIterator<Item = u16>) -> io::Result<DuplexStream> {
        let mut servers = ids.into_iter().map(|id| usize::from(id - 1));
        let server = servers
            .find(|&server| *self.ports[server].borrow() != Port::Refuses)
            .ok_or(io::ErrorKind::ConnectionRefused)?;

        let (near, far) = duplex(BUFFER_LEN);
        tokio::spawn(self.clone().relay(far, server));
        Ok(near)
    }

    fn dial_proxy(&self, closes: Closes) -> DuplexStream {
        let server = usize::try_from(self.random.lock().unwrap().next_u64() % 3).unwrap();
        let (near, far) = duplex(BUFFER_LEN);
        tokio::spawn(self.clone().proxy(far, server, closes));
        near
    }

    async fn proxy(self, mut client: DuplexStream, server: usize, closes: Closes) {
        let mut port = self.ports[server].subscribe();
        if *port.borrow() == Port::Refuses {
            match closes {
                Closes::AtOnce => return,
                Closes::AfterRetries => {
                    let returned = port.wait_for(|port| *port != Port::Refuses);
                    if timeout(PROXY_RETRIES, returned).await.is_err() {
                        return;
                    }
                }
                Closes::Never => {
                    // Ends when the client gives up.
                    let _ = copy(&mut client, &mut sink()).await;
                    return;
                }
            }
        }
        self.relay(client, server).await;
    }

    /// Passes the bytes of a connection, once the server reads them, until either side closes it.
    async fn relay(self, client: DuplexStream, server: usize) {
        self.ports[server].subscribe().wait_for(|port| *port != Port::Queues).await.unwrap();
        let Ok(server) = self.cluster.connect(&self.hosts[server]).await else { return };

        let (mut from_client, mut to_client) = split(client);
        let (mut from_server, mut to_server) = split(server);
        tokio::select! {
            biased;
            _ = copy(&mut from_client, &mut to_server) => {}
            _ = copy(&mut from_server, &mut to_client) => {}
        }
    }
}

impl Connector for Network {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.connect_to(host, addresses())
    }

    fn resolve(&self, _: &HostPort) -> Resolving {
        let found = if self.route == Route::OneName { addresses() } else { Vec::new() };
        Box::pin(async { Ok(found) })
    }

    fn connect_to(&self, host: &HostPort, addresses: Vec<SocketAddr>) -> Connecting {
        let stream = match self.route {
            Route::NamedServers => self.dial([host.port()]),
            Route::OneName => self.dial(addresses.iter().map(SocketAddr::port)),
            Route::Proxy(closes) => Ok(self.dial_proxy(closes)),
        };
        Box::pin(async { Ok(Box::new(stream?) as Box<dyn Transport>) })
    }

    fn supports(&self, _: Scheme) -> bool {
        true
    }
}

/// Returns the addresses of [`Route::OneName`]. No socket is opened to them.
fn addresses() -> Vec<SocketAddr> {
    (1..=3).map(|id| SocketAddr::from(([127, 0, 0, 1], id))).collect()
}

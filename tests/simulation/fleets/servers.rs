//! Gives simulated servers the cost of a TLS connection on Apache ZooKeeper 3.9.
//!
//! Such a server sets up one connection at a time, on the thread that also sends its replies, and it
//! does this work even if the client has left.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::{Instant, sleep, sleep_until};
use znode::{ConnectString, Connecting, Connector, HostPort, Scheme, Transport};
use znode_testing::{ClusterConnector, TestingCluster};

use crate::now;

/// The time that a server needs for one connection.
pub(super) const CONNECTION_COST: Duration = Duration::from_millis(12);

const BUFFER_LEN: usize = 4096;

/// A connector to the servers of a cluster, under their `tls://` names.
#[derive(Debug, Clone)]
pub(super) struct CostlyServers {
    cluster: ClusterConnector,
    hosts: Vec<HostPort>,
    loads: Arc<Mutex<Vec<Load>>>,
    cost: Duration,
    /// The time after which a server, or its load balancer, closes an unfinished handshake.
    handshake_timeout: Duration,
}

#[derive(Debug, Clone)]
struct Load {
    busy_until: Instant,
    is_killed: bool,
    connections: u32,
}

impl CostlyServers {
    pub(super) fn new(
        cluster: &TestingCluster,
        cost: Duration,
        handshake_timeout: Duration,
    ) -> Self {
        let hosts = cluster.connect_string().parse::<ConnectString>().unwrap().hosts().to_vec();
        let idle = Load { busy_until: now(), is_killed: false, connections: 0 };
        let loads = Arc::new(Mutex::new(vec![idle; hosts.len()]));
        Self { cluster: cluster.connector(), hosts, loads, cost, handshake_timeout }
    }

    pub(super) fn connect_string(&self) -> String {
        let hosts: Vec<_> = self.hosts.iter().map(HostPort::to_string).collect();
        format!("tls://{}", hosts.join(","))
    }

    /// Returns the number of connections that all servers have accepted.
    pub(super) fn connections(&self) -> u32 {
        self.loads.lock().unwrap().iter().map(|load| load.connections).sum()
    }

    /// Makes a server refuse connections, which costs it nothing.
    pub(super) fn kill(&self, id: u64) {
        self.loads.lock().unwrap()[usize::try_from(id - 1).unwrap()].is_killed = true;
    }

    /// Queues the work for a connection, and returns when it is done.
    fn accept(&self, server: usize) -> io::Result<Instant> {
        let load = &mut self.loads.lock().unwrap()[server];
        if load.is_killed {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        load.connections += 1;
        load.busy_until = load.busy_until.max(now()) + self.cost;
        Ok(load.busy_until)
    }

    async fn open(self, server: usize) -> io::Result<Box<dyn Transport>> {
        let done_at = self.accept(server)?;
        if done_at - now() > self.handshake_timeout {
            sleep(self.handshake_timeout).await;
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        sleep_until(done_at).await;

        let far = self.cluster.connect(&self.hosts[server]).await?;
        let (ours, near) = duplex(BUFFER_LEN);
        tokio::spawn(self.relay(server, near, far));
        Ok(Box::new(ours))
    }

    /// Passes requests at once. Each reply but the first waits for the work that is queued.
    async fn relay(self, server: usize, near: DuplexStream, far: Box<dyn Transport>) {
        let (mut from_client, mut to_client) = tokio::io::split(near);
        let (mut from_server, mut to_server) = tokio::io::split(far);
        let replies = async {
            let mut bytes = vec![0; BUFFER_LEN];
            let mut is_handshake = true;
            while let Ok(len @ 1..) = from_server.read(&mut bytes).await {
                let busy_until = self.loads.lock().unwrap()[server].busy_until;
                if !is_handshake && busy_until > now() {
                    sleep_until(busy_until).await;
                }
                is_handshake = false;
                if to_client.write_all(&bytes[..len]).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
            () = replies => {}
        }
    }
}

impl Connector for CostlyServers {
    fn connect(&self, host: &HostPort) -> Connecting {
        let server = self.hosts.iter().position(|known| known.port() == host.port()).unwrap();
        Box::pin(self.clone().open(server))
    }

    fn supports(&self, _: Scheme) -> bool {
        true
    }
}

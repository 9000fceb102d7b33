//! [`TestingCluster`]: an ensemble that a test starts, and into which it can inject faults.

mod fault_injection;
mod members;
mod spec;
mod waiting;

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use znode::__private::proto::Zxid;
use znode::{Client, ConnectOptions, Connecting, Connector, HostPort};

pub use spec::ClusterSpec;

use crate::config::instance_spec::InstanceSpec;
use crate::config::membership::Membership;
use crate::ensemble::quorum::member::{Member, MemberAddress, Role};
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::io::listeners::{ListenAddresses, Listeners};
use crate::io::memory::MemoryConnector;
use crate::io::peers::Network;
use crate::io::peers::switchboard::Switchboard;
use crate::testing::server::TestingServer;

/// The maximum number of servers. Each session id contains the number of its server in one byte.
const SERVERS_MAX: u64 = 254;

/// An ensemble of ZooKeeper servers that runs inside the test process: an elected leader,
/// followers, observers, and the network between them.
///
/// Servers are numbered from 1. Each server has its own client port and runs on the runtime that
/// started the cluster. By default, the servers keep their data in memory until this value is
/// dropped.
///
/// The cluster keeps its leader until the test injects a fault, however little processor time its
/// servers get.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use znode::CreateMode;
/// use znode_testing::TestingCluster;
///
/// let cluster = TestingCluster::start(3).await?;
/// let client = cluster.connect().await?;
/// client.create("/kept", b"", CreateMode::Persistent).await?;
///
/// let leader = cluster.leader().await;
/// cluster.kill(leader).await;
/// assert_ne!(cluster.leader().await, leader);
///
/// cluster.restart(leader).await?;
/// cluster.await_converged().await;
/// assert!(cluster.server(leader).node("/kept").await.is_some());
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TestingCluster {
    servers: BTreeMap<u64, TestingServer>,
    spec: Box<ClusterSpec>,
    switchboard: Switchboard,
    connector: ClusterConnector,
}

impl TestingCluster {
    /// Starts a cluster with this number of voting servers. When this method returns, the servers
    /// have elected a leader, and all of them serve clients.
    ///
    /// # Errors
    /// The same as for [`start_with`](Self::start_with).
    ///
    /// # Cancel safety
    /// Dropping the future stops all servers that were started.
    pub async fn start(participants: u64) -> io::Result<Self> {
        Self::start_with(ClusterSpec::new(participants)).await
    }

    /// Starts a cluster with the given specification. When this method returns, the servers have
    /// elected a leader, and all of them serve clients.
    ///
    /// On the [data](InstanceSpec::data_dir) of an earlier cluster, the members and their roles are
    /// those that the earlier cluster has stored. The servers have new ports, so the leader first
    /// commits a configuration with their new addresses.
    ///
    /// # Errors
    /// - The operating system refuses a socket.
    /// - The cluster has no voters, or more than 254 servers, the most that session ids can
    ///   distinguish.
    /// - The specification has [settings](ClusterSpec::server) for a server that does not exist.
    /// - The servers do not serve clients within the [wait limit](ClusterSpec::wait_limit).
    ///
    /// # Cancel safety
    /// Dropping the future stops all servers that were started.
    pub async fn start_with(spec: ClusterSpec) -> io::Result<Self> {
        Self::start_on(spec, Switchboard::default()).await
    }

    /// Starts a cluster whose servers are connected by this switchboard, and recorded by its
    /// recorder, if it has one.
    pub(crate) async fn start_on(spec: ClusterSpec, switchboard: Switchboard) -> io::Result<Self> {
        check_spec(&spec)?;
        let count = spec.count();
        let mut cluster = Self {
            servers: BTreeMap::new(),
            spec: Box::new(spec),
            switchboard,
            connector: ClusterConnector::default(),
        };

        // Bind all ports first, since every server needs the client addresses of all members.
        let mut bound = Vec::new();
        for id in 1..=count {
            bound.push((id, cluster.spec.instance(id).listen_addresses()?.bind()?));
        }

        let participants = cluster.spec.participants;
        let members = bound.iter().map(|(id, (addresses, _))| {
            let role = if *id > participants { Role::Observer } else { Role::Participant };
            (to_sid(*id), member(*id, role, addresses))
        });
        let config = QuorumConfig::majority(members.collect());

        for (id, listeners) in bound {
            let spec = cluster.spec.instance(id);
            cluster.add(id, listeners, config.clone(), &spec)?;
        }

        let all_serve =
            || cluster.servers.values().all(|server| server.shared().lock().is_serving());
        cluster.within_limit("all servers to serve clients", cluster.until(all_serve)).await?;
        cluster.correct_addresses().await?;
        Ok(cluster)
    }

    /// Starts one more server with this configuration.
    fn add(
        &mut self,
        id: u64,
        listeners: (ListenAddresses, Listeners),
        config: QuorumConfig,
        spec: &InstanceSpec,
    ) -> io::Result<()> {
        let me = to_sid(id);
        let membership = Membership {
            me,
            config,
            settings: self.spec.peer_settings(spec),
            config_file: spec.disk.as_ref().map(|disk| disk.data_dir.join("zoo.cfg")),
            standalone_enabled: false,
            network: Network::Memory(self.switchboard.plug(me)),
        };

        let server = TestingServer::start_on(listeners, spec, Some(membership), |engine| {
            // In virtual time, no server is ever short of processor time.
            engine.cluster_faults = (!self.spec.is_simulated).then(|| self.switchboard.plug(me));
            // Stored configurations may have old ports, until `trust_addresses` is called.
            engine.addresses_valid_from = Zxid(i64::MAX);
        })?;
        #[cfg(feature = "simulation")]
        if let Some(recorder) = self.switchboard.recorder() {
            server.shared().record_to(recorder);
        }

        self.connector.servers().insert(server.connect_string(), server.connector());
        if self.spec.is_simulated {
            // A client with this connector can also name a simulated server by its loopback
            // address.
            let loopback = server.addresses().plain.to_string();
            self.connector.servers().insert(loopback, server.connector());
        }
        self.servers.insert(id, server);
        Ok(())
    }

    /// Returns the connect string for TCP clients, with the addresses of all servers.
    ///
    /// In a simulation, the string has names that no real host can have. A client that is created
    /// on the thread of the simulation reaches the simulated servers with it.
    pub fn connect_string(&self) -> String {
        let addresses = self.servers.values().map(TestingServer::connect_string);
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Connects a client through an in-memory pipe to any server that accepts it.
    ///
    /// # Errors
    /// The errors of [`ConnectOptions::connect`].
    ///
    /// # Cancel safety
    /// The same as for [`ConnectOptions::connect`].
    pub async fn connect(&self) -> Result<Client, znode::Error> {
        let options = ConnectOptions::new().connector(self.connector());
        options.connect(&self.connect_string()).await
    }

    /// Returns a connector for clients in this process. The clients connect through in-memory pipes
    /// instead of sockets, to any address in [`connect_string`](Self::connect_string).
    pub fn connector(&self) -> ClusterConnector {
        self.connector.clone()
    }

    /// Returns the numbers of all servers, including stopped ones.
    pub fn ids(&self) -> Vec<u64> {
        self.servers.keys().copied().collect()
    }

    /// Returns the server with this number.
    ///
    /// # Panics
    /// If there is no server with this number.
    pub fn server(&self, id: u64) -> &TestingServer {
        match self.servers.get(&id) {
            Some(server) => server,
            None => panic!("{}", no_such_server(id, self.servers.len() as u64)),
        }
    }
}

/// Checks the numbers of servers in a specification.
fn check_spec(spec: &ClusterSpec) -> io::Result<()> {
    let count = spec.count();
    let voters = spec.participants;
    if voters == 0 || count > SERVERS_MAX {
        let why = format!(
            "{count} servers, {voters} of them voters: a cluster requires 1 to {SERVERS_MAX} \
             servers and at least 1 voter"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }

    if let Some(id) = spec.others.keys().find(|id| !(1..=count).contains(*id)) {
        let why = format!("ClusterSpec::server: {}", no_such_server(*id, count));
        return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    }
    Ok(())
}

fn no_such_server(id: u64, count: u64) -> String {
    format!("there is no server {id}: there are 1 to {count}")
}

/// Creates the configuration entry of a server. Only its client address is used. The quorum and
/// election ports only appear in the configuration that clients read.
fn member(sid: u64, role: Role, addresses: &ListenAddresses) -> Member {
    let port = |base: u64| u16::try_from(base + sid).unwrap_or(u16::MAX);
    let host = "127.0.0.1".to_owned();
    let address = MemberAddress { host, quorum_port: port(2888), election_port: port(3888) };

    let client = addresses.plain().or(addresses.secure()).map(|at| {
        let host = addresses.simulated_host.clone().unwrap_or_else(|| at.ip().to_string());
        (host, at.port())
    });
    Member { addresses: vec![address], role, client, secure_client: None }
}

fn to_sid(id: u64) -> Sid {
    Sid(i64::try_from(id).unwrap_or(i64::MAX))
}

/// Connects clients in the same process to the servers of a [`TestingCluster`] through in-memory
/// pipes. The address in the client's connect string selects the server.
#[derive(Debug, Clone, Default)]
pub struct ClusterConnector {
    servers: Arc<Mutex<BTreeMap<String, MemoryConnector>>>,
}

impl ClusterConnector {
    fn servers(&self) -> MutexGuard<'_, BTreeMap<String, MemoryConnector>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Connector for ClusterConnector {
    fn connect(&self, host: &HostPort) -> Connecting {
        match self.servers().get(&host.to_string()) {
            Some(server) => server.connect(host),
            None => {
                let why = format!("{host} is not a server of the TestingCluster");
                let error = io::Error::new(io::ErrorKind::NotFound, why);
                Box::pin(async move { Err(error) })
            }
        }
    }
}

//! Lists of servers that follow names or the configuration through outages and sessions. These
//! tests run on our server only, on a paused clock.

use std::io::ErrorKind::ConnectionRefused;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use znode::{
    Client, ConnectOptions, Connecting, Connector, HostPort, Resolving, Scheme, State, Supervisor,
    Version,
};
use znode_testing::{InstanceSpec, MemoryConnector, TestingServer};
use znode_tests::support::Capture;

use crate::fixture::{SUPER_DIGEST, soon};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// A network in memory, in which the name `zk` has one address.
#[derive(Debug, Clone)]
struct Network {
    server: MemoryConnector,
    state: Arc<Mutex<Hosts>>,
}

#[derive(Debug)]
struct Hosts {
    address: SocketAddr,
    /// The hosts that lead to the server. All others refuse connections.
    up: Vec<&'static str>,
    /// The host of each attempt to connect.
    tried: Vec<String>,
}

impl Network {
    fn set_up(&self, hosts: &[&'static str]) {
        self.state.lock().unwrap().up = hosts.to_vec();
    }

    fn take_tried(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().tried)
    }

    fn options(&self) -> ConnectOptions {
        ConnectOptions::new().connector(self.clone())
    }
}

impl Connector for Network {
    fn connect(&self, host: &HostPort) -> Connecting {
        let mut hosts = self.state.lock().unwrap();
        let is_name = host.host() == "zk";
        let target = if is_name { hosts.address.ip().to_string() } else { host.host().to_owned() };
        let is_up = hosts.up.contains(&&*target);
        hosts.tried.push(target);
        if is_up {
            self.server.connect(host)
        } else {
            Box::pin(async { Err(ConnectionRefused.into()) })
        }
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        let address = self.state.lock().unwrap().address;
        let found = if host.host() == "zk" { vec![address] } else { Vec::new() };
        Box::pin(async { Ok(found) })
    }

    fn supports(&self, _: Scheme) -> bool {
        true
    }
}

async fn start() -> (TestingServer, Network) {
    let spec = InstanceSpec::new().super_digest(SUPER_DIGEST);
    let server = TestingServer::start_with(spec).await.unwrap();
    let address = "127.0.0.2:2181".parse().unwrap();
    let hosts = Hosts { address, up: vec!["127.0.0.2", "old"], tried: Vec::new() };
    let network = Network { server: server.connector(), state: Arc::new(Mutex::new(hosts)) };
    (server, network)
}

async fn pass(time: Duration) {
    tokio::time::sleep(time).await; // virtual: the clock is paused
}

/// Writes a configuration whose only member is `host`.
async fn configure(server: &TestingServer, host: &str) {
    publish(server, &format!("server.1={host}:2888:3888:participant;{host}:2181")).await;
}

/// Writes a configuration with these lines.
async fn publish(server: &TestingServer, members: &str) {
    let operator = server.connect().await.unwrap();
    operator.add_auth("digest", "super:secret").await.unwrap();
    let config = format!("{members}\nversion=1");
    operator.set_data("/zookeeper/config", config, Version::ANY).await.unwrap();
}

async fn connect(network: &Network) -> Client {
    network.options().connect("tcp://old").await.unwrap()
}

/// The old address still accepts clients, as it would if another ensemble had got it.
#[tokio::test(start_paused = true)]
async fn later_sessions_look_up_the_names_of_follow_dns_again() {
    let (server, network) = start().await;
    let supervisor = Supervisor::connect(network.options(), "tcp://old").await.unwrap();
    let _updater = supervisor.client().follow_dns("zk", SECOND).unwrap();
    pass(5 * SECOND).await;
    server.expire(supervisor.client().session_id()).await;
    soon(supervisor.next_session(0)).await.unwrap();
    network.state.lock().unwrap().address = "127.0.0.3:2181".parse().unwrap();
    network.set_up(&["127.0.0.2", "127.0.0.3"]);
    network.take_tried();
    server.drop_connections().await;
    pass(MINUTE).await;
    assert_eq!(network.take_tried(), ["127.0.0.3"]);
    assert_eq!(supervisor.generation(), 1);
}

#[tokio::test(start_paused = true)]
async fn configuration_is_adopted_when_its_servers_begin_to_serve() {
    let (server, network) = start().await;
    let client = connect(&network).await;
    let _updater = client.follow_config();
    configure(&server, "new").await;
    pass(SECOND).await;
    network.set_up(&["new", "old"]);
    pass(5 * SECOND).await;
    network.set_up(&["new"]);
    server.drop_connections().await;
    pass(MINUTE).await;
    assert_eq!(client.state(), State::Connected);
}

#[tokio::test(start_paused = true)]
async fn unreachable_configuration_is_probed_rarely_and_only_until_it_changes() {
    let (server, network) = start().await;
    let client = connect(&network).await;
    let _updater = client.follow_config();
    configure(&server, "new").await;
    pass(60 * MINUTE).await;
    let probes = network.take_tried().iter().filter(|host| *host == "new").count();
    assert!((30..200).contains(&probes), "{probes} probes in an hour");
    configure(&server, "old").await;
    pass(SECOND).await;
    network.take_tried();
    pass(60 * MINUTE).await;
    assert_eq!(network.take_tried(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn supervisor_adopts_a_configuration_after_its_session_has_ended() {
    let (server, network) = start().await;
    let supervisor = Supervisor::connect(network.options(), "tcp://old").await.unwrap();
    let _updater = supervisor.follow_config();
    configure(&server, "new").await;
    pass(SECOND).await;
    network.set_up(&[]);
    server.drop_connections().await;
    pass(MINUTE).await;
    network.set_up(&["new"]);
    pass(3 * MINUTE).await;
    assert_eq!((supervisor.generation(), supervisor.client().state()), (1, State::Connected));
}

/// Returns a supervisor that was given the list `new`, but whose second session is at `old`.
async fn fall_back_to_the_connect_string(network: &Network) -> Supervisor {
    let supervisor = Supervisor::connect(network.options(), "tcp://old").await.unwrap();
    supervisor.client().update_hosts("new").unwrap();
    pass(MINUTE).await;
    assert_eq!((supervisor.generation(), supervisor.state()), (1, State::Connected));
    supervisor
}

#[tokio::test(start_paused = true)]
async fn supervisor_keeps_a_list_after_the_connect_string_has_opened_a_session() {
    let (server, network) = start().await;
    let supervisor = fall_back_to_the_connect_string(&network).await;
    network.set_up(&["new"]);
    server.drop_connections().await;
    pass(MINUTE).await;
    assert_eq!((supervisor.generation(), supervisor.state()), (2, State::Connected));
}

#[tokio::test(start_paused = true)]
async fn list_that_has_failed_comes_first_only_if_it_is_given_again() {
    for (is_given_again, expected) in [(false, "old"), (true, "new")] {
        let (server, network) = start().await;
        let supervisor = fall_back_to_the_connect_string(&network).await;
        network.set_up(&["new", "old"]);
        if is_given_again {
            supervisor.client().update_hosts("new").unwrap();
        }
        server.expire(supervisor.client().session_id()).await;
        soon(supervisor.next_session(1)).await.unwrap();
        assert_eq!(network.take_tried().last().unwrap(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn new_session_gets_a_list_that_was_given_while_it_was_opened() {
    let (server, network) = start().await;
    let options = network.options().connect_timeout(10 * MINUTE);
    let supervisor = Supervisor::connect(options, "tcp://old").await.unwrap();
    network.set_up(&[]);
    server.drop_connections().await;
    pass(MINUTE).await;
    supervisor.client().update_hosts("new").unwrap();
    network.set_up(&["new", "old"]);
    pass(MINUTE).await;
    assert_eq!(network.take_tried().last().unwrap(), "new");
    assert_eq!((supervisor.generation(), supervisor.state()), (1, State::Connected));
}

/// Returns the warnings in the log.
fn warnings(log: &Capture) -> Vec<String> {
    log.text().lines().filter(|line| line.starts_with("WARN znode::")).map(String::from).collect()
}

/// ZooKeeper 3.9 publishes no address for TLS, and none for a `clientPort` outside the member's line.
#[tokio::test(start_paused = true)]
async fn configuration_without_a_usable_address_is_a_warning_and_keeps_the_list() {
    for (connect_string, member) in [
        ("tls://old", "server.1=new:2888:3888:participant;new:2181"),
        ("tcp://old", "server.1=new:2888:3888:participant"),
    ] {
        let (log, _capturing) = Capture::start();
        let (server, network) = start().await;
        let supervisor = Supervisor::connect(network.options(), connect_string).await.unwrap();
        let _updater = supervisor.follow_config();
        pass(SECOND).await;
        assert_eq!(warnings(&log), [""; 0], "a standalone server has no members");

        publish(&server, member).await;
        pass(10 * MINUTE).await;
        let [warning] = &warnings(&log)[..] else { panic!("{:?}", warnings(&log)) };
        assert!(warning.contains("cannot follow the ensemble's configuration"), "{warning}");
        assert_eq!(warning.contains("TLS"), connect_string.starts_with("tls://"), "{warning}");
        assert_eq!(network.take_tried(), ["old"]);
    }
}

#[tokio::test(start_paused = true)]
async fn members_without_a_usable_address_are_named_and_the_others_are_followed() {
    let (log, _capturing) = Capture::start();
    let (server, network) = start().await;
    network.set_up(&["new", "old"]);
    let client = network.options().connect("tls://old").await.unwrap();
    let _updater = client.follow_config();
    publish(&server, "server.1=new:2888:3888;2181;2281\nserver.2=plain:2888:3888;2181").await;
    pass(MINUTE).await;
    let [warning] = &warnings(&log)[..] else { panic!("{:?}", warnings(&log)) };
    assert!(warning.contains(r#"members="server.2""#), "{warning}");
    assert_eq!(network.take_tried().last().unwrap(), "new");
}

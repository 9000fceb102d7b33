//! Sessions that the servers still keep after their client has given them up, for example after an
//! outage of all servers. These tests run on our server only, on a paused clock.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::sleep;
use znode::{
    Client, ConnectOptions, Connecting, Connector, CreateMode, HostPort, SessionTicket, State,
    Supervisor, Zxid,
};
use znode_testing::{MemoryConnector, TestingServer};
use znode_tests::support::{Capture, Wire};

use crate::fixture::reach;
use crate::sessions::paused::now;

const SECOND: Duration = Duration::from_secs(1);

/// Connects to one server under every host name that does not begin with `dead`. Connections to
/// those names never open.
#[derive(Debug, Clone)]
struct SomeDead(MemoryConnector);

impl Connector for SomeDead {
    fn connect(&self, host: &HostPort) -> Connecting {
        if host.host().starts_with("dead") {
            return Box::pin(pending());
        }
        self.0.connect(host)
    }
}

fn options(server: &TestingServer) -> ConnectOptions {
    ConnectOptions::new().connector(SomeDead(server.connector()))
}

/// Stops the server until the client has given up its session, and starts it again.
async fn outlast(server: &TestingServer, client: &Client) {
    let mut states = client.states();
    server.stop().await;
    reach(&mut states, State::Expired).await;
    sleep(60 * SECOND).await; // virtual: the clock is paused
    server.restart().await.unwrap();
}

async fn holds_a_node(server: &TestingServer) -> Client {
    let client = options(server).connect("a").await.unwrap();
    client.create("/held", "", CreateMode::Ephemeral).await.unwrap();
    client
}

#[tokio::test(start_paused = true)]
async fn supervisor_deletes_the_ephemeral_nodes_of_its_previous_session() {
    let server = TestingServer::start().await.unwrap();
    let supervisor = Supervisor::connect(options(&server), "a").await.unwrap();
    let first = supervisor.session();
    first.client.create("/held", "", CreateMode::Ephemeral).await.unwrap();
    outlast(&server, &first.client).await;
    assert!(server.node("/held").await.is_some(), "the server keeps the session");
    let restarted = now();
    let next = supervisor.next_session(first.generation).await.unwrap();
    assert!(now() - restarted < 2 * SECOND);
    assert_eq!(next.client.exists("/held").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn replacing_a_session_deletes_its_ephemeral_nodes() {
    let server = TestingServer::start().await.unwrap();
    let earlier = holds_a_node(&server).await;
    outlast(&server, &earlier).await;
    let other = options(&server).connect("a").await.unwrap();
    assert!(other.exists("/held").await.unwrap().is_some(), "the old session still exists");
    let replacing = options(&server).replace(SessionTicket::of(&earlier));
    let client = replacing.connect("a").await.unwrap();
    assert_eq!(client.exists("/held").await.unwrap(), None);
    assert_ne!(client.session_id(), earlier.session_id());
}

#[tokio::test(start_paused = true)]
async fn session_can_be_replaced_while_most_servers_are_unreachable() {
    let server = TestingServer::start().await.unwrap();
    for seed in 0..5 {
        let earlier = holds_a_node(&server).await;
        outlast(&server, &earlier).await;
        let replacing = options(&server).replace(SessionTicket::of(&earlier)).seed(seed);
        let client = replacing.connect("dead1,dead2,dead3,a").await.unwrap();
        assert_eq!(client.exists("/held").await.unwrap(), None, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_session_does_not_replace_itself() {
    let server = TestingServer::start().await.unwrap();
    let earlier = holds_a_node(&server).await;
    outlast(&server, &earlier).await;

    let ticket = SessionTicket::of(&earlier);
    let client =
        options(&server).resume(ticket.clone()).replace(ticket).connect("a").await.unwrap();
    assert!(client.exists("/held").await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn replacing_an_expired_session_causes_no_delay() {
    let server = TestingServer::start().await.unwrap();
    let earlier = holds_a_node(&server).await;
    assert!(server.expire(earlier.session_id()).await);
    let began = now();
    let replacing = options(&server).replace(SessionTicket::of(&earlier));
    replacing.connect("a").await.unwrap();
    assert!(now() - began < SECOND);
}

#[tokio::test(start_paused = true)]
async fn replacing_a_ticket_without_a_session_logs_a_warning() {
    let server = TestingServer::start().await.unwrap();
    let starting = Supervisor::start(options(&server), "dead").unwrap();
    let (log, _guard) = Capture::start();

    let wire = Wire::over(server.connector());
    let replacing = ConnectOptions::new().replace(SessionTicket::of(&starting.client()));
    replacing.connector(wire.clone()).connect("a").await.unwrap();

    assert_eq!(log.text().matches("has the session id 0").count(), 1, "{}", log.text());
    assert_eq!(wire.handshakes().len(), 1);
}

/// Tests servers that were restored from a backup, so that the session has seen newer transactions.
#[tokio::test(start_paused = true)]
async fn session_can_be_replaced_although_the_servers_have_lost_data() {
    let server = TestingServer::start().await.unwrap();
    let earlier = holds_a_node(&server).await;
    outlast(&server, &earlier).await;
    let seen = Zxid(earlier.last_zxid().0 + 1000);
    let ticket = SessionTicket::from_parts(earlier.session_id(), earlier.session_password(), seen);
    let began = now();
    let client = options(&server).replace(ticket).connect("a").await.unwrap();
    assert!(now() - began < SECOND);
    assert_eq!(client.exists("/held").await.unwrap(), None);
}

/// Opens one connection. Later connections never open.
#[derive(Debug, Clone)]
struct Once(MemoryConnector, Arc<AtomicBool>);

impl Connector for Once {
    fn connect(&self, host: &HostPort) -> Connecting {
        if self.1.swap(true, Ordering::Relaxed) {
            return Box::pin(pending());
        }
        self.0.connect(host)
    }
}

#[tokio::test(start_paused = true)]
async fn client_connects_even_if_the_replaced_session_cannot_be_closed() {
    let server = TestingServer::start().await.unwrap();
    let earlier = holds_a_node(&server).await;
    let began = now();
    let once = Once(server.connector(), Arc::default());
    let replacing = ConnectOptions::new().connector(once).replace(SessionTicket::of(&earlier));
    let client = replacing.connect("a").await.unwrap();
    assert!(client.state().is_connected());
    assert!(now() - began < 6 * SECOND);
}

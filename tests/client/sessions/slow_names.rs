//! Host names whose lookup is slow or fails. These tests run on a paused clock, and on our server
//! only, over in-memory connections.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::ready;
use tokio::time::sleep;
use znode::{ConnectOptions, Connecting, Connector, ErrorKind, HostPort, Resolving, State};
use znode_testing::TestingServer;

use crate::fixture::reach;
use crate::sessions::paused::now;
use znode_tests::support::{Capture, Wire};

/// How long the system's resolver waits for a name server before it asks the next one.
const LOOKUP: Duration = Duration::from_secs(5);
const SECOND: Duration = Duration::from_secs(1);

/// Resolves every name to one server after a while. Names that begin with `unknown` are not found.
#[derive(Debug)]
struct SlowNames {
    server: Wire,
    lookup: Duration,
}

impl Connector for SlowNames {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.server.connect(host)
    }

    fn resolve(&self, host: &HostPort) -> Resolving {
        if host.host().starts_with("unknown") {
            return Box::pin(ready(Err(io::Error::other(format!("no such name: {host}")))));
        }
        let (lookup, port) = (self.lookup, host.port());
        Box::pin(async move {
            sleep(lookup).await; // virtual: the clock is paused
            Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])
        })
    }
}

#[tokio::test(start_paused = true)]
async fn slow_lookups_of_several_host_names_run_at_the_same_time() {
    let server = TestingServer::start().await.unwrap();
    for hosts in ["a", "a,b", "a,b,c,d,e", "unknown1,a,unknown2"] {
        let names = SlowNames { server: Wire::over(server.connector()), lookup: LOOKUP };
        let began = now();
        let client = ConnectOptions::new().connector(names).connect(hosts).await.unwrap();
        let took = now() - began;
        assert!(took >= LOOKUP && took < LOOKUP + SECOND, "{hosts}: {took:?}");
        client.close().await.unwrap();
    }
}

/// The system's resolver waits 5 seconds for each name server.
#[tokio::test(start_paused = true)]
async fn client_connects_even_if_the_lookup_waits_for_two_silent_name_servers() {
    let server = TestingServer::start().await.unwrap();
    let names = SlowNames { server: Wire::over(server.connector()), lookup: 2 * LOOKUP };
    let options = ConnectOptions::new().connector(names).connect_timeout(20 * SECOND);
    let began = now();
    let client = options.connect("zk1,zk2,zk3").await.unwrap();
    let took = now() - began;
    assert!(took >= 2 * LOOKUP && took < 2 * LOOKUP + SECOND, "{took:?}");
    client.exists("/").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn session_survives_a_slow_lookup_after_its_connection_is_lost() {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let names = SlowNames { server: wire.clone(), lookup: LOOKUP };
    let client = ConnectOptions::new().connector(names).connect("a,b,c").await.unwrap();
    let mut states = client.states();
    wire.cut();
    reach(&mut states, State::Suspect).await;
    let began = now();
    reach(&mut states, State::Connected).await;
    assert!(now() - began < LOOKUP + SECOND);
}

#[tokio::test(start_paused = true)]
async fn error_names_the_hosts_whose_lookup_is_too_slow() {
    let server = TestingServer::start().await.unwrap();
    let lookup = Duration::from_secs(3600);
    let names = SlowNames { server: Wire::over(server.connector()), lookup };
    let began = now();
    let options = ConnectOptions::new().connector(names).connect_timeout(3 * SECOND);
    let error = options.connect("zk-one,zk-two").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert!(now() - began < 4 * SECOND);
    let source = error.source().unwrap().to_string();
    assert!(source.contains("zk-one") && source.contains("zk-two"), "{source}");
}

#[tokio::test(start_paused = true)]
async fn error_contains_the_cause_of_a_failed_lookup() {
    let server = TestingServer::start().await.unwrap();
    let names = SlowNames { server: Wire::over(server.connector()), lookup: LOOKUP };
    let error = ConnectOptions::new().connector(names).connect("unknown").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert_eq!(error.source().unwrap().to_string(), "no such name: unknown:2181");
}

#[tokio::test(start_paused = true)]
async fn host_name_that_is_not_found_for_a_long_time_is_logged_once() {
    let server = TestingServer::start().await.unwrap();
    let names = SlowNames { server: Wire::over(server.connector()), lookup: Duration::ZERO };
    let client = ConnectOptions::new().connector(names).connect("a").await.unwrap();
    let (capture, _recording) = Capture::start();
    let _updater = client.follow_dns("a,unknown", LOOKUP).unwrap();
    sleep(100 * LOOKUP).await; // virtual: the clock is paused
    let log = capture.text();
    assert_eq!(log.matches("cannot resolve the name of a server").count(), 1, "{log}");
}

//! Which server a client connects to, and when it leaves a server that works.

use std::time::Duration;

use futures::future::join_all;
use znode::{
    Attempt, Client, ConnectOptions, CreateMode, ErrorKind, HostPort, HostProvider, NearestFirst,
    Scheme, State, Version,
};

use crate::fixture::{Fixture, reach, settle, soon};
use crate::reports::diagnosis::answering;
use crate::routes::Routes;
use znode_tests::support::{Addresses, Silent, spawn};

/// Connects a client whose server list consists of these host names. All lead to the same server.
async fn connect(fixture: &Fixture, routes: &Routes, names: &str) -> Client {
    let options = ConnectOptions::new().connector(routes.clone());
    soon(options.connect(&format!("{names}{}", fixture.root()))).await.unwrap()
}

#[tokio::test]
async fn a_client_reconnects_when_its_server_is_removed_from_the_list() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1").await;
    let session = client.session_id();
    let mut states = client.states();
    client.update_hosts("b:1").unwrap();
    reach(&mut states, State::Suspect).await;
    reach(&mut states, State::Connected).await;
    assert_eq!(routes.tried(), ["a", "b"]);
    assert_eq!(client.session_id(), session);
}

#[tokio::test]
async fn no_request_is_lost_when_a_client_moves_to_another_server() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1").await;
    soon(client.create("/n", "", CreateMode::Persistent)).await.unwrap();
    for round in 0..20 {
        let before: Vec<_> = (0..25).map(|_| client.set_data("/n", "x", Version::ANY)).collect();
        client.update_hosts(if round % 2 == 0 { "b:1" } else { "a:1" }).unwrap();
        let after = (0..25).map(|_| client.set_data("/n", "x", Version::ANY));
        for written in soon(join_all(before.into_iter().chain(after))).await {
            written.unwrap();
        }
    }
    let (_, stat) = soon(client.get_data("/n")).await.unwrap();
    assert_eq!(stat.version, Version(1000));
    assert!(routes.tried().len() > 2, "{:?}", routes.tried());
}

#[tokio::test]
async fn an_unchanged_list_of_servers_causes_no_reconnect() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1,b:1,c:1").await;
    for _ in 0..20 {
        client.update_hosts("c:1,a:1,b:1").unwrap();
    }
    settle(&client).await;
    assert_eq!(routes.tried().len(), 1);
}

/// The client keeps its connection.
#[tokio::test]
async fn an_invalid_list_of_servers_is_refused() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1").await;
    let refused = client.update_hosts("a b:1").unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::InvalidConnectString);
    settle(&client).await;
    assert_eq!(routes.tried(), ["a"]);
}

#[tokio::test]
async fn a_client_connects_as_soon_as_its_only_server_can_be_reached() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    routes.take_down("a");
    let options = ConnectOptions::new().connector(routes.clone());
    let list = format!("a:1{}", fixture.root());
    let connecting = spawn(async move { options.connect(&list).await });
    routes.until_tried("a").await;
    routes.bring_up("a");
    soon(connecting).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_client_returns_to_its_nearest_server_after_an_outage() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    routes.take_down("home");
    let options =
        ConnectOptions::new().connector(routes.clone()).nearest_first([HostPort::new("home", 1)]);
    let list = format!("away:1,home:1{}", fixture.root());
    let client = soon(options.connect(&list)).await.unwrap();
    assert_eq!(routes.tried(), ["home", "away"]);
    let mut states = client.states();
    reach(&mut states, State::Connected).await;
    routes.bring_up("home");
    reach(&mut states, State::Suspect).await;
    reach(&mut states, State::Connected).await;
    assert_eq!(routes.tried().last().unwrap(), "home");
}

/// A provider that always returns the same server.
#[derive(Debug)]
struct Only(HostPort);

impl HostProvider for Only {
    fn next(&mut self) -> Attempt {
        Attempt { host: self.0.clone(), pause: Duration::ZERO }
    }

    fn confirmed(&mut self, host: &HostPort) {
        assert_eq!(*host, self.0);
    }

    fn size(&self) -> usize {
        1
    }

    fn update(&mut self, _: Vec<HostPort>, _: Option<&HostPort>) -> bool {
        false
    }
}

#[tokio::test]
async fn a_custom_host_provider_can_choose_the_server() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let options = ConnectOptions::new()
        .connector(routes.clone())
        .host_provider(|mut hosts, _| Only(hosts.swap_remove(1)));
    soon(options.connect("a:1,b:1,c:1")).await.unwrap();
    assert_eq!(routes.tried(), ["b"]);
}

/// When the file changes, the client uses the new list.
#[tokio::test]
async fn the_servers_of_a_client_can_be_listed_in_a_file() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("hosts");
    std::fs::write(&file, "b:1\n").unwrap();
    let _follower = client.follow_file(&file, Duration::from_millis(5));
    routes.until_tried("b").await;
    std::fs::write(&file, "no list at all").unwrap();
    std::fs::write(&file, "c:1/ignored").unwrap();
    routes.until_tried("c").await;
}

#[tokio::test]
async fn the_method_follow_dns_finds_the_addresses_of_a_host_name() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1").await;
    let _follower = client.follow_dns("localhost:2181", Duration::from_secs(60)).unwrap();
    let mut states = client.states();
    reach(&mut states, State::Suspect).await;
    reach(&mut states, State::Connected).await;
    let address = routes.tried().pop().unwrap();
    assert!(["127.0.0.1", "::1"].contains(&address.as_str()), "{address}");
}

#[tokio::test]
async fn all_addresses_of_a_host_name_are_tried_in_parallel() {
    let fixture = Fixture::start().await;
    let silent = [Silent::start().await, Silent::start().await];
    let [first, second] = silent.each_ref().map(Silent::address);
    let names = Addresses(vec![first, second, fixture.address().parse().unwrap()]);
    let client = fixture.connect_with(ConnectOptions::new().connector(names)).await;
    soon(client.exists("/")).await.unwrap();
}

/// The server at the first address accepts each connection and closes it, like a load balancer
/// that has no server behind it.
#[tokio::test]
async fn a_client_tries_another_address_after_a_server_has_closed_the_connection() {
    let fixture = Fixture::start().await;
    let closing = answering(b"").await.parse().unwrap();
    let names = Addresses(vec![closing, fixture.address().parse().unwrap()]);
    let client = fixture.connect_with(ConnectOptions::new().connector(names)).await;
    soon(client.exists("/")).await.unwrap();
}

/// The configuration of a standalone server is empty. The configuration of an ensemble contains the
/// addresses of its servers.
#[tokio::test]
async fn the_method_follow_config_ignores_a_configuration_without_servers() {
    let fixture = Fixture::start().await;
    let routes = Routes::to(fixture.address());
    let client = connect(&fixture, &routes, "a:1").await;
    let follower = client.follow_config();
    settle(&client).await;
    let is_ensemble = std::env::var_os("ZNODE_TEST_CLUSTER").is_some();
    if is_ensemble {
        routes.until_tried("127.0.0.1").await;
    } else {
        assert_eq!(routes.tried(), ["a"]);
    }
    drop(follower);
}

#[test]
fn near_server_is_recognized_by_its_name_and_port() {
    let near = HostPort::new("near", 2281);
    let resolved = near.at("127.0.0.1:2281".parse().unwrap());
    let sibling = near.at("127.0.0.2:2281".parse().unwrap());
    for (preferred, listed, far) in [
        (&near, near.clone().with_scheme(Scheme::Tls), HostPort::new("far", 2281)),
        (&near, resolved.clone(), HostPort::new("near", 2282)),
        (&resolved, resolved.clone(), sibling),
    ] {
        let mut hosts =
            NearestFirst::new(vec![far.clone(), listed.clone()], vec![preferred.clone()], 1);
        hosts.confirmed(&far);
        assert_eq!(hosts.better(), Some(listed));
    }
}

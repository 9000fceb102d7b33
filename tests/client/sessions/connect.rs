//! How a session starts, and which error a client returns if it cannot connect.

use std::time::Duration;

use tokio::net::TcpListener;
use znode::{Client, ConnectOptions, CreateMode, ErrorKind, Outcome, State};

use crate::fixture::{Fixture, TIMEOUT_MAX, TIMEOUT_MIN, soon};
use znode_tests::support::{Wire, reserved_address, spawn};

/// The connect timeout of clients that can reach no server.
const IN_VAIN: Duration = Duration::from_millis(200);

#[tokio::test]
async fn connect_opens_a_session_with_the_requested_timeout() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().session_timeout(Duration::from_millis(12_300));
    let client = fixture.connect_with(options).await;
    assert_eq!(client.session_timeout(), Duration::from_millis(12_300));
    assert_eq!(client.state(), State::Connected);
    assert_ne!(client.session_id().0, 0);
}

#[tokio::test]
async fn the_default_session_timeout_is_thirty_seconds() {
    let fixture = Fixture::start().await;
    let client = soon(Client::connect(&fixture.connect_string())).await.unwrap();
    assert_eq!(client.session_timeout(), Duration::from_secs(30));
}

#[tokio::test]
async fn the_server_limits_the_session_timeout() {
    let fixture = Fixture::ignoring_stalls().await;
    for (asked, granted) in [
        (Duration::from_millis(1), TIMEOUT_MIN),
        (Duration::from_secs(3600), TIMEOUT_MAX),
        (Duration::MAX, TIMEOUT_MAX),
    ] {
        let options = ConnectOptions::new().session_timeout(asked);
        let client = fixture.connect_with(options).await;
        assert_eq!(client.session_timeout(), granted);
    }
}

#[tokio::test]
async fn every_connect_opens_a_new_session() {
    let fixture = Fixture::start().await;
    let (one, other) = (fixture.connect().await, fixture.connect().await);
    assert_ne!(one.session_id(), other.session_id());
    assert_eq!(one.session_id(), one.clone().session_id());
}

#[tokio::test]
async fn a_silent_server_causes_a_connect_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let options = ConnectOptions::new().connect_timeout(IN_VAIN);
    let error = soon(options.connect(&address)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert_eq!(error.outcome(), Outcome::NotSent);
}

#[tokio::test]
async fn a_client_retries_a_refused_connection_until_the_connect_timeout() {
    let options = ConnectOptions::new().connect_timeout(IN_VAIN);
    let error = soon(options.connect(&reserved_address())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
}

#[tokio::test]
async fn a_client_keeps_trying_until_it_reaches_a_server() {
    let fixture = Fixture::start().await;
    let wire = Wire::tcp();
    wire.refuse();
    let options = ConnectOptions::new().connector(wire.clone());
    let list = fixture.connect_string();
    let connect = spawn(async move { options.connect(&list).await });
    wire.until_attempts(3).await;
    wire.admit();
    let client = soon(connect).await.unwrap().unwrap();
    assert_eq!(client.state(), State::Connected);
}

#[tokio::test]
async fn a_client_skips_dead_hosts_in_the_connect_string() {
    let fixture = Fixture::start().await;
    let dead = [reserved_address(), reserved_address()];
    // The seed shuffles the list, so some of these clients try the dead hosts first.
    for seed in 0..6 {
        let list = format!("{},{},{}", dead[0], dead[1], fixture.connect_string());
        let client = soon(ConnectOptions::new().seed(seed).connect(&list)).await.unwrap();
        assert_eq!(client.state(), State::Connected);
    }
}

#[tokio::test]
async fn a_client_skips_a_silent_host_in_the_connect_string() {
    let fixture = Fixture::ignoring_stalls().await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let list = format!("{},{}", silent.local_addr().unwrap(), fixture.connect_string());
    for seed in 0..4 {
        let options = ConnectOptions::new()
            .seed(seed)
            .connect_timeout(Duration::from_secs(5))
            .session_timeout(Duration::from_millis(400));
        soon(options.connect(&list)).await.unwrap();
    }
}

#[tokio::test]
async fn the_error_explains_what_is_wrong_with_the_connect_string() {
    for (text, fault) in [
        ("", "host"),
        ("/only/a/chroot", "host"),
        ("zk1:port", "port"),
        ("zk1:0", "0"),
        ("zk1:65536", "65536"),
        ("zk 1:2181", "zk 1"),
        ("zk1:2181/a//b", "/a//b"),
    ] {
        let error = soon(Client::connect(text)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidConnectString, "{text:?}");
        assert_eq!(error.outcome(), Outcome::NotSent, "{text:?}");
        let full_message = full_message(&error);
        assert!(full_message.contains(fault), "{text:?} gives {full_message:?}");
    }
}

/// Returns the error's message together with those of its causes.
fn full_message(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", full_message(source)),
        None => error.to_string(),
    }
}

/// A later `create` fails.
#[tokio::test]
async fn connect_succeeds_even_if_the_chroot_does_not_exist() {
    let fixture = Fixture::start().await;
    let list = format!("{}/not/there", fixture.connect_string());
    let client = soon(Client::connect(&list)).await.unwrap();
    let error = soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    assert_eq!(error.path(), Some("/a"));
    assert_eq!(soon(client.exists("/")).await.unwrap(), None);
}

#[tokio::test]
async fn a_slash_at_the_end_of_the_chroot_is_ignored() {
    let fixture = Fixture::start().await;
    let list = format!("{}/", fixture.connect_string());
    let client = soon(Client::connect(&list)).await.unwrap();
    assert_eq!(client.chroot().as_str(), fixture.root());
    assert!(soon(client.exists("/")).await.unwrap().is_some());
}

#[tokio::test]
async fn credentials_in_the_options_apply_to_the_first_request() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().auth("digest", b"ann:secret");
    let client = fixture.connect_with(options).await;
    let identities = soon(client.who_am_i()).await.unwrap();
    assert!(identities.iter().any(|info| info.scheme == "digest" && info.user == "ann"));
}

/// The handshake also contains no zxid.
#[tokio::test]
async fn the_first_handshake_contains_no_session_id() {
    let fixture = Fixture::start().await;
    let (_client, wire) = fixture.connect_wired().await;
    let handshakes = wire.handshakes();
    assert_eq!(handshakes.len(), 1);
    assert_eq!(handshakes[0].session.0, 0);
    assert_eq!(handshakes[0].last_zxid.0, 0);
}

#[tokio::test]
async fn a_client_can_be_shared_between_tasks() {
    fn shareable<T: Clone + Send + Sync + std::fmt::Debug + 'static>(_: &T) {}

    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    shareable(&client);
    let tasks: Vec<_> = (0..8)
        .map(|i| {
            let client = client.clone();
            let path = format!("/{i}");
            spawn(async move { client.create(&path, "", CreateMode::Persistent).await })
        })
        .collect();
    for task in tasks {
        soon(task).await.unwrap().unwrap();
    }
    assert_eq!(soon(client.get_children("/")).await.unwrap().len(), 8);
}

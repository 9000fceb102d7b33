//! Tests of the fault proxy with a real client and server.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use znode::{Client, ConnectOptions, CreateMode, Outcome};

use super::*;
use crate::TestingServer;

async fn connect() -> (TestingServer, FaultProxy, Client) {
    let server = TestingServer::start().await.unwrap();
    let proxy = FaultProxy::start(server.connect_string()).await.unwrap();
    let client = Client::connect(&proxy.connect_string()).await.unwrap();
    (server, proxy, client)
}

#[tokio::test]
async fn write_is_executed_although_its_reply_is_lost() {
    let (server, proxy, client) = connect().await;
    proxy.lose_next_reply();
    let error = client.create("/a", "", CreateMode::Persistent).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown);
    assert!(server.node("/a").await.is_some());
    client.create("/b", "", CreateMode::Persistent).await.unwrap();
}

#[tokio::test]
async fn client_gets_the_last_reply_before_the_connection_is_cut() {
    let (_server, proxy, client) = connect().await;
    proxy.cut_after(2);
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    client.create("/b", "", CreateMode::Persistent).await.unwrap();
    let session = client.session_id();
    // This request either fails with the old connection or gets its reply on the new one.
    let _ = client.get_data("/").await;
    client.create("/c", "", CreateMode::Ephemeral).await.unwrap();
    assert_eq!(client.session_id(), session);
}

#[tokio::test]
async fn client_reconnects_after_the_proxy_is_healed() {
    let (_server, proxy, client) = connect().await;
    for end in [FaultProxy::cut, FaultProxy::reset] {
        let pending = client.get_data("/");
        proxy.refuse();
        end(&proxy);
        // The request either gets its reply before the connection closes or fails with it. It must
        // not hang.
        let _ = pending.await;
        proxy.heal();
        client.get_data("/").await.unwrap();
    }
}

#[tokio::test]
async fn stalled_proxy_delays_requests_without_losing_them() {
    let (server, proxy, client) = connect().await;
    proxy.stall();
    let pending = tokio::spawn(client.create("/a", "", CreateMode::Persistent).into_future());
    tokio::task::yield_now().await;
    assert!(server.node("/a").await.is_none());
    proxy.heal();
    pending.await.unwrap().unwrap();
    assert!(server.node("/a").await.is_some());
}

#[tokio::test]
async fn half_open_link_delivers_requests_and_loses_replies() {
    let (server, proxy, client) = connect().await;
    proxy.half_open();
    let pending = tokio::spawn(client.create("/a", "", CreateMode::Persistent).into_future());
    let executed = async {
        while server.node("/a").await.is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), executed).await.unwrap();
    proxy.cut();
    proxy.heal();
    assert_eq!(pending.await.unwrap().unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test]
async fn requests_take_longer_with_latency_or_limited_bandwidth() {
    let (_server, proxy, client) = connect().await;
    proxy.latency(Duration::from_millis(20));
    let took = time(client.get_data("/")).await;
    assert!(took >= Duration::from_millis(40), "the latency applies in both directions: {took:?}");
    proxy.heal();
    proxy.bandwidth(Some(100_000));
    let took = time(client.create("/a", vec![0; 10_000], CreateMode::Persistent)).await;
    assert!(took >= Duration::from_millis(95), "{took:?}");
}

/// `nc` closes its half of the connection after it has sent a four-letter word.
#[tokio::test]
async fn reply_arrives_after_the_client_has_closed_its_half_of_the_connection() {
    let (_server, proxy, _client) = connect().await;
    proxy.latency(Duration::from_millis(5));
    let mut stream = TcpStream::connect(proxy.connect_string()).await.unwrap();
    stream.write_all(b"ruok").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await.unwrap();
    assert_eq!(reply, "imok");
}

#[tokio::test]
async fn target_of_a_proxy_must_be_a_single_server() {
    for target in ["127.0.0.1:1,127.0.0.1:2", "tls://127.0.0.1:1", "127.0.0.1:1/app", "a:high"] {
        let refused = FaultProxy::start(target).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidInput, "{target}: {refused}");
    }
}

#[tokio::test]
async fn proxy_closes_connections_if_its_server_is_unreachable() {
    let proxy = FaultProxy::start("127.0.0.1:1").await.unwrap();
    let connecting = ConnectOptions::new().connect_timeout(Duration::from_millis(200));
    assert!(connecting.connect(&proxy.connect_string()).await.is_err());
}

#[expect(clippy::disallowed_methods, reason = "the test measures delays")]
async fn time<T, E: std::fmt::Debug>(request: impl IntoFuture<Output = Result<T, E>>) -> Duration {
    let start = tokio::time::Instant::now();
    request.await.unwrap();
    start.elapsed()
}

/// A task that panics closes its connection, so the read would end instead of waiting.
#[tokio::test]
async fn nothing_arrives_with_the_longest_latency() {
    let (_server, proxy, _client) = connect().await;
    proxy.latency(Duration::MAX);
    let mut stream = TcpStream::connect(proxy.connect_string()).await.unwrap();
    stream.write_all(b"srvr").await.unwrap();
    let read = tokio::time::timeout(Duration::from_millis(100), stream.read_u8()).await;
    assert!(read.is_err(), "{read:?}");
}

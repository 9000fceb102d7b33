//! The statistics that a client keeps.

use std::time::Duration;

use znode::proto::OpCode;
use znode::{ConnectOptions, CreateMode};

use crate::fixture::{Fixture, disconnect, expire, reconnect, settle, soon};

#[tokio::test]
async fn the_method_stats_counts_requests_by_their_outcome() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/a", "data", CreateMode::Persistent)).await.unwrap();
    soon(client.get_data("/a")).await.unwrap();
    soon(client.get_data("/missing")).await.unwrap_err();
    wire.cut_before_reply(OpCode::SetData);
    soon(client.set_data("/a", "x", -1)).await.unwrap_err();
    let stats = client.stats();
    assert_eq!((stats.requests_ok, stats.requests_rejected), (2, 1));
    assert_eq!((stats.requests_unknown, stats.requests_not_sent), (1, 0));
    assert_eq!((stats.in_flight, stats.waiting), (0, 0));
    assert!(stats.max_latency_us >= stats.last_latency_us);
    assert!(stats.bytes_sent > 100 && stats.bytes_received > 100, "{stats:?}");
}

#[tokio::test]
async fn the_method_stats_counts_waiting_requests() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    disconnect(&client, &wire).await;
    let waiting: Vec<_> = (0..3).map(|_| client.exists("/")).collect();
    soon(async {
        while client.stats().waiting < 3 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    wire.admit();
    for reply in waiting {
        soon(reply).await.unwrap();
    }
    assert_eq!(client.stats().waiting, 0);
}

#[tokio::test]
async fn the_method_stats_counts_watches_and_events() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (_, changed) = soon(client.exists_watched("/w")).await.unwrap();
    assert_eq!(client.stats().watches, 1);
    soon(client.create("/w", "", CreateMode::Persistent)).await.unwrap();
    soon(changed).await.unwrap();
    settle(&client).await;
    let stats = client.stats();
    assert_eq!((stats.watches, stats.events), (0, 1));
}

#[tokio::test]
async fn the_method_stats_counts_connections_and_expired_sessions() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    reconnect(&client, &wire).await;
    let stats = client.stats();
    assert_eq!((stats.connections, stats.reconnects, stats.expiries), (2, 1, 0));
    expire(&client, &wire).await;
    let stats = client.stats();
    assert_eq!((stats.connections, stats.reconnects, stats.expiries), (2, 1, 1));
    assert!(stats.attempts > 2, "{stats:?}");
}

#[tokio::test]
async fn the_method_stats_returns_the_number_and_the_latency_of_pings() {
    // Needs the real clock: on one that moves in steps, a fast ping takes no time.
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().session_timeout(Duration::from_secs(9));
    let client = fixture.connect_with(options).await;
    soon(async {
        while client.stats().last_ping_us == 0 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    assert!(client.stats().pings > 0);
}

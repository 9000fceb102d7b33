//! `check` judges each server by itself.

use serde_json::Value;
use tokio::net::TcpListener;
use znode::Zxid;
use znode_testing::{TestingCluster, TestingServer};

use crate::fixture::{Fixture, program, run, soon};

/// Returns the exit code of a check, and its line for each server.
async fn check(servers: &str) -> (i32, Vec<Value>) {
    let arguments = ["--connect", servers, "check", "--json", "--requests", "1"];
    let ran = run(program(&arguments), b"").await;
    (ran.code, ran.json())
}

fn column<'a>(servers: &'a [Value], field: &str) -> Vec<&'a Value> {
    servers.iter().map(|server| &server[field]).collect()
}

/// The last server opens sessions, but never gets the writes of the others.
#[tokio::test]
async fn server_that_misses_writes_is_the_only_fault() {
    let cluster = soon(TestingCluster::start(3)).await.unwrap();
    let leader = soon(cluster.leader()).await;
    let apart = soon(TestingServer::start()).await.unwrap();
    let [first, second] = [leader, leader % 3 + 1].map(|id| cluster.server(id).connect_string());
    let apart = apart.connect_string();
    let (code, servers) = check(&format!("{first},{second},{apart}")).await;
    assert_eq!(column(&servers, "ok"), [true, true, false], "{servers:?}");
    assert_eq!(column(&servers, "role"), ["leader", "follower", "standalone"]);
    assert!(servers[0]["zxid"].as_str().unwrap().parse::<Zxid>().is_ok());
    assert!(servers[0]["answered_ms"].is_f64() && servers[0]["notified_ms"].is_f64());
    assert_eq!(code, 1);
    let (_, servers) = check(&format!("{apart},{first},{second}")).await;
    assert_eq!(column(&servers, "ok"), [false, true, true], "{servers:?}");
}

#[tokio::test]
async fn frozen_server_is_the_only_fault() {
    let fixture = Fixture::with_own_server().await;
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (code, servers) =
        check(&format!("{},{}", frozen.local_addr().unwrap(), fixture.connect_string())).await;
    assert_eq!(column(&servers, "ok"), [false, true], "{servers:?}");
    assert_eq!((code, &servers[0]["role"]), (1, &Value::Null));
}

#[tokio::test]
async fn server_without_a_quorum_is_not_called_unreachable() {
    let cluster = soon(TestingCluster::start(3)).await.unwrap();
    let leader = soon(cluster.leader()).await;
    let survivor = leader % 3 + 1;
    cluster.kill(survivor % 3 + 1).await;
    cluster.kill(leader).await;

    let (code, servers) = check(&cluster.server(survivor).connect_string()).await;
    let line = servers[0].to_string();
    assert!(line.contains("no quorum") && !line.contains("cannot be reached"), "{line}");
    assert_eq!(code, 1);
}

#[tokio::test]
async fn check_needs_no_permission() {
    let fixture = Fixture::start().await;
    fixture.ok(&["acl", "set", "/", "world:anyone:a"]).await;
    let (code, servers) = check(fixture.connect_string()).await;
    assert_eq!((code, &servers[0]["created_ms"]), (0, &Value::Null), "{servers:?}");
    assert!(servers[0]["role"].is_string() && servers[0]["answered_ms"].is_f64());
    assert!(fixture.ok(&["check"]).await.contains("writes not checked: "));
}

#[tokio::test]
async fn check_writes_as_many_transactions_as_its_help_says() {
    let fixture = Fixture::with_own_server().await;
    let help = fixture.ok(&["check", "--help"]).await;
    assert!(help.contains("writes --requests transactions through each server, and four more"));
    let client = fixture.client().await;
    let write = async || i64::from(soon(client.set_data("/", "", None)).await.unwrap().mzxid);
    let before = write().await;
    fixture.ok(&["check", "--requests", "7", "--patience", "1m"]).await;
    assert_eq!(write().await - before - 1, 7 + 4);
}

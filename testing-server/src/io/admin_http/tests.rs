//! Tests of the HTTP interface for operators.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use znode::{Acl, AddWatchMode, Client, CreateMode};

use super::AdminPort;
use crate::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};

const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 0);

/// Sends a request, and returns the status, the head and the body of the response.
async fn ask(address: SocketAddr, request: &str) -> (u16, String, Vec<u8>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("{request}Host: h\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n").unwrap();
    let head = String::from_utf8(answer[..end].to_vec()).unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, head, answer[end + 4..].to_vec())
}

async fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let (status, _, body) = ask(address, &format!("GET {path} HTTP/1.1\r\n")).await;
    (status, String::from_utf8(body).unwrap())
}

async fn command(server: &TestingServer, name: &str) -> String {
    let address = server.admin_address().unwrap();
    let (status, body) = get(address, &format!("/commands/{name}")).await;
    assert_eq!(status, 200, "{name}: {body}");
    body
}

async fn started(spec: InstanceSpec) -> (TestingServer, Client) {
    let server = TestingServer::start_with(spec.admin(ANY).metrics(ANY)).await.unwrap();
    let client = server.connect().await.unwrap();
    (server, client)
}

#[tokio::test]
async fn short_names_of_commands_are_accepted() {
    let (server, _client) = started(InstanceSpec::new()).await;
    for (asked, named) in [("ruok", "ruok"), ("mntr", "monitor"), ("zabstate", "zabstate")] {
        let body = command(&server, asked).await;
        assert!(body.contains(&format!("\"command\" : \"{named}\"")), "{body}");
        assert!(body.ends_with("\"error\" : null\n}"), "{body}");
    }
    let body = command(&server, "nothing").await;
    assert!(body.contains("\"error\" : \"Unknown command: nothing\""), "{body}");
    let body = command(&server, "leader").await;
    assert!(body.starts_with("{\n  \"error\" : \"server is not initialized\",\n"), "{body}");
}

#[tokio::test]
async fn commands_report_sessions_watches_and_ephemerals() {
    let (server, client) = started(InstanceSpec::new()).await;
    client.create("/e", b"", CreateMode::Ephemeral).await.unwrap();
    let _watcher = client.add_watch("/e", AddWatchMode::Persistent).await.unwrap();
    let id = client.session_id().0;
    for (name, expected) in [
        ("connections", format!("\"session_id\" : {id}")),
        ("dump", format!("\"{id}\" : [ \"/e\" ]")),
        ("watches", format!("\"{id}\" : [ \"/e\" ]")),
        ("watches_by_path", format!("\"/e\" : [ {id} ]")),
        ("watch_summary", "\"num_total_watches\" : 1".to_owned()),
        ("stats", "\"node_count\" : 6".to_owned()),
        ("set_trace_mask?traceMask=7", "\"tracemask\" : 7".to_owned()),
        ("set_trace_mask?traceMask=x", "argument, got x".to_owned()),
    ] {
        let body = command(&server, name).await;
        assert!(body.contains(&expected), "{name}: {body}");
    }
    assert!(!command(&server, "monitor").await.contains("\"packets_received\" : 0,"));
    command(&server, "stat_reset").await;
    assert!(command(&server, "monitor").await.contains("\"packets_received\" : 0,"));
}

/// Health checks need the error of a server that has no leader.
#[tokio::test]
async fn commands_report_the_role_of_an_ensemble_member() {
    let spec = ClusterSpec::new(2).observers(1).each(InstanceSpec::new().admin(ANY));
    let cluster = TestingCluster::start_with(spec).await.unwrap();
    let leader = cluster.leader().await;
    for id in cluster.ids() {
        let (leads, votes) = (id == leader, id != 3);
        for (name, expected) in [
            ("leader", format!("\"is_leader\" : {leads},\n  \"leader_id\" : {leader},")),
            ("leader", "\"leader_ip\" : \"127.0.0.1\"".to_owned()),
            ("zabstate", format!("\"myid\" : {id},\n  \"is_leader\" : {leads},")),
            ("zabstate", format!("\"voting\" : {votes},")),
            ("zabstate", "\"zabstate\" : \"broadcast\"".to_owned()),
            ("observers", format!("\"synced_observers\" : {},", u8::from(leads))),
            ("ruok", "\"error\" : null".to_owned()),
        ] {
            let body = command(cluster.server(id), name).await;
            assert!(body.contains(&expected), "server {id}: {body}");
        }
        let stats = command(cluster.server(id), "server_stats").await;
        assert_eq!(stats.contains("\"proposal_stats\" : {"), leads, "server {id}: {stats}");
        let metrics = command(cluster.server(id), "monitor").await;
        let has_elected = !metrics.contains("\"cnt_election_time\" : 0,");
        assert_eq!(has_elected, votes, "server {id}: {metrics}");
    }
    cluster.kill(leader).await;
    let follower = cluster.server(3 - leader);
    let error = "\"error\" : \"This ZooKeeper instance is not currently serving requests\"";
    // It takes the server a moment to notice that the leader has died.
    let notices = async { while !command(follower, "ruok").await.contains(error) {} };
    timeout(Duration::from_secs(60), notices).await.expect("ruok must fail without a leader");
    assert!(command(follower, "leader").await.contains(error));
    assert!(command(follower, "zabstate").await.contains("\"error\" : null"));
}

#[tokio::test]
async fn commands_report_slow_syncs_and_compressed_snapshots() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path().to_owned();
    // A killed process with the same process id may have left this directory behind.
    let mut spec = InstanceSpec::new().data_dir(&dir).compress_snapshots(true);
    spec.disk_options().sync_warning = Duration::ZERO;
    let (server, _client) = started(spec).await;
    let snapshot = command(&server, "last_snapshot").await;
    let stats = command(&server, "server_stats").await;
    server.stop().await;
    assert!(snapshot.starts_with("{\n  \"zxid\" : \"0\",\n  \"timestamp\" : 1"), "{snapshot}");
    assert!(!stats.contains("\"fsync_threshold_exceed_count\" : 0,"), "{stats}");
}

#[tokio::test]
async fn links_to_all_commands_work() {
    let (server, _client) = started(InstanceSpec::new()).await;
    let address = server.admin_address().unwrap();
    for path in ["/commands", "/commands/"] {
        let (status, body) = get(address, path).await;
        assert_eq!(status, 200);
        assert!(
            body.contains("<a href=\"/commands/voting_view\">voting_view</a>\n<br/>"),
            "{body}"
        );
        for link in body.lines().filter_map(|line| line.split('"').nth(1)) {
            let (status, body) = get(address, link).await;
            assert!(!body.contains("Unknown"), "{link}: {status} {body}");
        }
    }
    assert_eq!(get(address, "/").await.0, 404);
    assert_eq!(get(address, "/commandsx").await.0, 404);
    assert_eq!(ask(address, "PUT /commands/ruok HTTP/1.1\r\n").await.0, 405);
    let (status, _, body) = ask(address, "HEAD /commands/ruok HTTP/1.1\r\n").await;
    assert_eq!((status, body.len()), (200, 0));
}

#[tokio::test]
async fn snapshot_requires_all_permissions_on_the_root() {
    let (server, client) = started(InstanceSpec::new()).await;
    let address = server.admin_address().unwrap();
    let ask_as = async |auth: &str| {
        ask(address, &format!("GET /commands/snapshot HTTP/1.1\r\n{auth}")).await
    };
    client.add_auth("digest", "ann:secret").await.unwrap();
    client.set_acl("/", &[Acl::creator_all()], -1).await.unwrap();
    for (auth, expected, why) in [
        ("", 401, "Auth info is missing for the command"),
        ("Authorization: nobody x\r\n", 401, "Not authenticated"),
        ("Authorization: digest a b\r\n", 401, "Not authenticated"),
        ("Authorization: digest\r\n", 401, "Not authenticated"),
        ("Authorization: digest ann:wrong\r\n", 403, "Not authorized"),
        ("Authorization: ip\r\n", 403, "Not authorized"),
    ] {
        let (status, _, body) = ask_as(auth).await;
        let body = String::from_utf8(body).unwrap();
        assert!(status == expected && body.contains(why), "{auth}: {status} {body}");
    }
    let (status, head, body) = ask_as("Authorization: digest ann:secret\r\n").await;
    assert_eq!(status, 200, "{head}");
    assert!(head.contains(&format!("last_zxid: {:#x}", server.zxid().await.0)), "{head}");
    assert!(head.contains(&format!("snapshot_size: {}", body.len())), "{head}");
    assert!(body.starts_with(b"ZKSN"));
    // The second snapshot comes too soon.
    assert_eq!(ask_as("Authorization: digest ann:secret\r\n").await.0, 429);
}

#[tokio::test]
async fn metrics_are_in_the_format_of_prometheus() {
    let (server, client) = started(InstanceSpec::new()).await;
    client.create("/a", b"", CreateMode::Persistent).await.unwrap();
    let address = server.metrics_address().unwrap();
    let (status, body) = get(address, "/metrics").await;
    assert_eq!(status, 200);
    for line in ["# TYPE znode_count gauge", "znode_count 6.0", "global_sessions 1.0"] {
        assert!(body.lines().any(|text| text == line), "{line}: {body}");
    }
    assert_eq!(get(address, "/").await.0, 404);
    assert_eq!(ask(address, "POST /metrics HTTP/1.1\r\n").await.0, 405);
}

/// Nobody has sent a four-letter word or an admin command before.
#[tokio::test]
async fn metrics_for_prometheus_count_sent_packets() {
    let (server, client) = started(InstanceSpec::new()).await;
    client.create("/a", b"", CreateMode::Persistent).await.unwrap();
    let (_, body) = get(server.metrics_address().unwrap(), "/metrics").await;
    let sent = body.lines().find_map(|line| line.strip_prefix("packets_sent ")).unwrap();
    // The connect response, and the reply to `create`.
    assert!(sent.parse::<f64>().unwrap() >= 2.0, "{sent}");
}

/// If the admin server is required, the start fails.
#[tokio::test]
async fn server_starts_even_if_the_admin_port_is_in_use() {
    let taken = std::net::TcpListener::bind(ANY).unwrap();
    let address = taken.local_addr().unwrap();
    let start = async |is_optional: bool| {
        let mut spec = InstanceSpec::new();
        spec.admin = Some(AdminPort { is_optional, ..AdminPort::new(address) });
        TestingServer::start_with(spec).await
    };
    assert!(start(true).await.unwrap().admin_address().is_none());
    let error = start(false).await.unwrap_err().to_string();
    assert!(error.contains(&format!("cannot listen on {address}")), "{error}");
}

#[tokio::test]
async fn idle_admin_connection_is_closed() {
    let mut spec = InstanceSpec::new();
    let idle_timeout = Duration::from_millis(20);
    spec.admin = Some(AdminPort { idle_timeout, ..AdminPort::new(ANY) });
    let server = TestingServer::start_with(spec).await.unwrap();
    let mut stream = TcpStream::connect(server.admin_address().unwrap()).await.unwrap();
    stream.write_all(b"GET /comm").await.unwrap();
    let mut rest = Vec::new();
    stream.read_to_end(&mut rest).await.unwrap();
    server.restart().await.unwrap();
    assert!(command(&server, "ruok").await.contains("ruok"));
}

/// The client sends requests, and does not read the responses.
#[tokio::test]
async fn admin_connection_is_closed_if_the_client_does_not_read() {
    let mut spec = InstanceSpec::new();
    let idle_timeout = Duration::from_millis(100);
    spec.admin = Some(AdminPort { idle_timeout, ..AdminPort::new(ANY) });
    let server = TestingServer::start_with(spec).await.unwrap();
    let mut stream = TcpStream::connect(server.admin_address().unwrap()).await.unwrap();
    let requests = b"GET /commands/monitor HTTP/1.1\r\nHost: h\r\n\r\n".repeat(1000);
    let send = async { while stream.write_all(&requests).await.is_ok() {} };
    let closed = timeout(Duration::from_secs(60), send).await;
    assert!(closed.is_ok(), "the connection is still open");
}

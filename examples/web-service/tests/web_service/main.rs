//! Runs replicas of the web service as processes, before, with and without a server.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

#[cfg(unix)]
mod alerts;

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::interval;
use znode_recipes::Counter;
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{reserved_address, reserved_port, soon};

const PROGRAM: &str = env!("CARGO_BIN_EXE_web-service");

/// The session timeout that the server grants, and so the shortest outage that ends a session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(4);

/// A process of the service. It is killed when this is dropped.
struct Replica {
    process: Child,
    address: String,
}

impl Replica {
    async fn start(connect_string: &str) -> Self {
        // Other replicas still call this port after the process was killed.
        Self::start_at(reserved_address(), connect_string, Stdio::inherit()).await
    }

    async fn start_at(address: String, connect_string: &str, log: Stdio) -> Self {
        let mut command = Command::new(PROGRAM);
        command.arg(&address).env("ZNODE_CONNECT", connect_string);
        command.stdout(Stdio::piped()).stderr(log).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let first = soon(lines.next_line()).await.unwrap();
        assert_eq!(first, Some(format!("listening on {address}")));
        Self { process, address }
    }

    async fn get(&self, path: &str) -> (u16, String) {
        self.request("GET", path).await
    }

    async fn request(&self, method: &str, path: &str) -> (u16, String) {
        request(&self.address, method, path).await
    }

    async fn shows(&self, line: &str) -> bool {
        self.get("/status").await.1.lines().any(|shown| shown == line)
    }

    /// Relays requests until each of `replicas` has answered. No request may fail.
    async fn reaches(&self, replicas: &[Self]) {
        let mut missing: BTreeSet<_> =
            replicas.iter().map(|it| format!("hello from {}\n", it.address)).collect();
        until(async || {
            let (code, body) = self.get("/relay").await;
            assert_eq!(code, 200, "{body}");
            missing.remove(&body);
            missing.is_empty()
        })
        .await;
    }

    #[cfg(unix)]
    async fn terminate(mut self) {
        znode_tests::support::send_signal(self.process.id().unwrap(), "-TERM").unwrap();
        assert!(soon(self.process.wait()).await.unwrap().success());
    }
}

/// Returns the status code and the body of the answer.
async fn request(address: &str, method: &str, path: &str) -> (u16, String) {
    let mut stream = soon(TcpStream::connect(address)).await.unwrap();
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = String::new();
    soon(stream.read_to_string(&mut answer)).await.unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// Waits for a state of another process, which reports no events.
#[track_caller]
fn until(mut holds: impl AsyncFnMut() -> bool) -> impl Future<Output = ()> {
    soon(async move {
        let mut checks = interval(Duration::from_millis(20));
        while !holds().await {
            checks.tick().await;
        }
    })
}

/// Waits until all replicas are ready and reach each other, and the one leader has written its
/// report. Returns the position of the leader.
async fn all_work(server: &TestingServer, replicas: &[Replica]) -> usize {
    let count = replicas.len();
    for replica in replicas {
        until(async || replica.get("/ready").await.0 == 200).await;
        until(async || replica.shows("zookeeper: connected").await).await;
        until(async || replica.shows(&format!("replicas: {count}")).await).await;
        replica.reaches(replicas).await;
    }
    let mut leaders = Vec::new();
    until(async || {
        leaders.clear();
        for (at, replica) in replicas.iter().enumerate() {
            leaders.extend(replica.shows("leader: true").await.then_some(at));
        }
        let [leader] = leaders[..] else { return false };
        let expected = format!("{} sees {count} replicas", replicas[leader].address);
        server.node("/web/report").await.is_some_and(|report| report.data == Some(expected.into()))
    })
    .await;
    leaders[0]
}

/// Adds articles to one cart through all replicas at once, and checks the cart, the counter and the
/// queue. The cart already has all lower articles.
async fn fill_cart(server: &TestingServer, replicas: &[Replica], articles: Range<u16>) {
    let requests = articles.clone().zip(replicas.iter().cycle()).map(async |(article, replica)| {
        let path = format!("/carts/7/{article}");
        until(async || replica.request("PUT", &path).await.0 == 200).await;
    });
    join_all(requests).await;
    let cart = server.node("/web/carts/7").await.unwrap().data.unwrap();
    let cart = str::from_utf8(&cart).unwrap().lines().map(|line| line.parse().unwrap());
    assert_eq!(cart.collect::<BTreeSet<u16>>(), (0..articles.end).collect());

    // Requests that have failed on a busy machine can count, too.
    let counter = Counter::<i64>::new(&server.connect().await.unwrap(), "/web/requests");
    assert!(soon(counter.get()).await.unwrap() >= i64::from(articles.end));
    let mails = async || server.node("/web/mails").await.unwrap().stat;
    until(async || mails().await.num_children == 0).await;
    assert!(mails().await.cversion >= 2 * i32::from(articles.end), "each mail is put and removed");
}

#[tokio::test]
async fn three_replicas_start_before_zookeeper_and_serve_through_an_outage() {
    let port = reserved_port();
    let mut replicas = Vec::new();
    for _ in 0..3 {
        let replica = Replica::start(&format!("127.0.0.1:{port}")).await;
        assert_eq!((replica.get("/live").await.0, replica.get("/ready").await.0), (200, 503));
        assert!(replica.shows("zookeeper: connecting").await);
        assert!(replica.get("/metrics").await.1.lines().any(|line| line == "znode_connected 0"));
        replicas.push(replica);
    }

    let spec = InstanceSpec::new().port(port).tick(Duration::from_millis(100));
    let spec = spec.session_timeout_limits(SESSION_TIMEOUT, SESSION_TIMEOUT);
    let server = TestingServer::start_with(spec).await.unwrap();
    all_work(&server, &replicas).await;
    fill_cart(&server, &replicas, 0..9).await;
    assert_eq!(replicas[0].request("PUT", "/carts/a%2Fb/1").await.0, 400);

    server.stop().await;
    for replica in &replicas {
        // The session has ended when the replica is connecting again.
        until(async || {
            assert_eq!(replica.get("/ready").await.0, 200);
            replica.shows("zookeeper: connecting").await
        })
        .await;
        assert!(replica.shows("leader: false").await);
        replica.reaches(&replicas).await;
    }

    assert_eq!(replicas[0].request("PUT", "/carts/7/99").await.0, 503);

    server.restart().await.unwrap();
    let leader = all_work(&server, &replicas).await;
    fill_cart(&server, &replicas, 9..18).await;

    // The leader crashes, and stays listed until its session expires.
    replicas.remove(leader).process.kill().await.unwrap();
    for _ in 0..10 {
        replicas[0].reaches(&replicas).await;
    }
    let leader = all_work(&server, &replicas).await;

    let stopped = replicas.remove(leader);
    #[cfg(unix)]
    {
        let node = format!("/services/web/{}", stopped.address);
        assert!(server.node(&node).await.is_some());
        stopped.terminate().await;
        assert!(server.node(&node).await.is_none());
    }
    #[cfg(not(unix))]
    drop(stopped);
    all_work(&server, &replicas).await;
}

#[cfg(unix)]
#[tokio::test]
async fn replica_that_has_never_had_a_session_stops_cleanly() {
    Replica::start(&reserved_address()).await.terminate().await;
}

#[tokio::test]
async fn invalid_arguments_end_the_program_with_a_message() {
    let server = reserved_address();
    for (servers, arguments, message) in [
        (&*server, &[][..], "usage"),
        (&*server, &["0.0.0.0:0"], "usage"),
        ("127.0.0.1:port", &["127.0.0.1:0"], "expected 1 to 65535"),
        ("", &["127.0.0.1:0"], "ZNODE_CONNECT is not set"),
    ] {
        let mut command = Command::new(PROGRAM);
        let output = soon(command.env("ZNODE_CONNECT", servers).args(arguments).output());
        let output = output.await.unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && printed.contains(message), "{printed}");
    }
}

//! Clients and other servers that do not answer: the server gives up their connections after a time
//! limit, and logs that. The clock is paused, so no test waits for a time limit.

use std::fmt::Write as _;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{pause, sleep};
use znode::__private::proto::requests::ReadRequest;
use znode::__private::proto::{ConnectRequest, JutePut, OpCode, RequestHeader, Xid, Zxid};
use znode::{ConnectString, Connector, CreateMode, SessionId};
use znode_testing::{Config, InstanceSpec, TestingServer};
use znode_tests::support::pki::{Authority, Validity};
use znode_tests::support::{Capture, Silent, allow_many_open_files, ignore_stalls};

use crate::fixture::{Files, soon};

/// Waits until a line that contains all of these texts is logged.
async fn logged(log: &Capture, texts: &[&str]) {
    let is_it = |line: &str| texts.iter().all(|text| line.contains(text));
    soon(async {
        while !log.text().lines().any(is_it) {
            sleep(Duration::from_millis(100)).await; // This moves the paused clock.
        }
    })
    .await;
}

/// Starts the first of two servers. The second one listens for elections on the port `other`.
/// Returns the first server, and its own port for elections.
async fn start(files: &Files, other: u16, lines: &str) -> (TestingServer, u16) {
    let free = [0; 2].map(|port| std::net::TcpListener::bind(("127.0.0.1", port)).unwrap());
    let [quorum, election] = free.map(|listener| listener.local_addr().unwrap().port());
    let my_id = files.put("myid", "1");
    let members = format!(
        "dataDir={}\nclientPort=0\ninitLimit=5\nsyncLimit=2\n\
         server.1=127.0.0.1:{quorum}:{election}\nserver.2=127.0.0.1:1:{other}\n",
        my_id.parent().unwrap().display()
    );
    let ensemble = Config::parse("zoo.cfg", &members).unwrap().ensemble().clone();
    // The server keeps its data in memory, because a disk does not follow the paused clock.
    let spec = InstanceSpec::new().zoo_cfg(lines).unwrap().ensemble(ensemble);
    (TestingServer::start_with(spec).await.unwrap(), election)
}

/// Returns the lines of a `zoo.cfg` that require TLS between servers.
fn tls_lines(files: &Files) -> String {
    let authority = Authority::new("servers");
    let identity = authority.issue("server", &["127.0.0.1"], Validity::Now);
    let mut lines = "sslQuorum=true\n".to_owned();
    for (store, content) in
        [("keyStore", identity.key + &identity.pem), ("trustStore", authority.pem)]
    {
        let path = files.put(&format!("{store}.pem"), content);
        writeln!(lines, "ssl.quorum.{store}.location={}", path.display()).unwrap();
    }
    lines
}

#[tokio::test]
async fn unfinished_tls_handshake_with_another_server_is_logged() {
    let (log, _guard) = Capture::start();
    let files = Files::new();
    // This other server accepts connections, and sends nothing.
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = other.local_addr().unwrap().port();
    let (_server, election) = start(&files, port, &tls_lines(&files)).await;
    let _accepted = soon(other.accept()).await.unwrap();
    let _stranger = soon(TcpStream::connect(("127.0.0.1", election))).await.unwrap();
    pause();
    let why = "the handshake was not complete after 5s";
    logged(&log, &["WARN", "TLS handshake with another server failed", why]).await;
    logged(&log, &["WARN", "TLS handshake failed on the quorum or election port", why]).await;
}

/// The closed connections may be those of other servers, which then cannot connect.
#[tokio::test]
async fn connections_closed_because_of_too_many_silent_ones_are_logged() {
    ignore_stalls();
    allow_many_open_files();
    for (has_tls, max, texts) in [
        (false, 64, ["too many have sent no message", "connections_max=64"]),
        (true, 256, ["too many TLS handshakes", "address=127.0.0.1:"]),
    ] {
        let (log, _guard) = Capture::start();
        let files = Files::new();
        let lines = if has_tls { tls_lines(&files) } else { String::new() };
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_server, election) = start(&files, other.local_addr().unwrap().port(), &lines).await;
        // The server connects to the other one as soon as it accepts connections itself.
        let _accepted = soon(other.accept()).await.unwrap();
        let mut strangers = Vec::new();
        for _ in 0..=max {
            strangers.push(soon(TcpStream::connect(("127.0.0.1", election))).await.unwrap());
        }
        logged(&log, &["WARN", "closing the oldest connection", texts[0], texts[1]]).await;
    }
}

#[tokio::test]
async fn server_that_neither_accepts_nor_refuses_a_connection_is_logged() {
    let (log, _guard) = Capture::start();
    let (files, silent) = (Files::new(), Silent::start().await);
    let (_server, _) = start(&files, silent.address().port(), "").await;
    pause();
    let server = format!("server={} ", silent.address());
    let why = format!("no answer from {} within 5s (cnxTimeout)", silent.address());
    logged(&log, &["WARN", "cannot connect to another server", &server, &why]).await;
}

/// The server closes the connection of this client at its own request.
#[tokio::test]
async fn client_that_does_not_read_its_last_replies_is_logged() {
    let (log, _guard) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    // This is more than an in-memory connection can buffer.
    client.create("/large", vec![7; 500_000], CreateMode::Persistent).await.unwrap();

    let mut frames: [Vec<u8>; 3] = Default::default();
    frames[0].put(&ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 60_000,
        session_id: SessionId::NONE,
        password: Some(&[0; 16]),
        read_only: Some(false),
    });
    frames[1].put(&RequestHeader { xid: Xid(1), op: OpCode::GetData.code() });
    frames[1].put(&ReadRequest { path: "/large".into(), watch: false });
    frames[2].put(&RequestHeader { xid: Xid(2), op: OpCode::CloseSession.code() });
    let mut requests = Vec::new();
    frames.iter().for_each(|frame| requests.put_buffer(Some(frame)));
    let address: ConnectString = server.connect_string().parse().unwrap();
    let mut silent = server.connector().connect(&address.hosts()[0]).await.unwrap();
    silent.write_all(&requests).await.unwrap();
    pause();
    logged(&log, &["WARN", "the client does not read its replies", "client=127.0.0.1:"]).await;
}

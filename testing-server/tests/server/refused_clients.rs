//! Clients that the server refuses: the log names each of them and the reason.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
#[cfg(target_os = "linux")]
use std::process::Command;
use std::time::Duration;

use znode::__private::proto::{ConnectRequest, JutePut as _, Zxid};
use znode::SessionId;
#[cfg(target_os = "linux")]
use znode::{Client, CreateMode};

use crate::{Dir, Server, command, errors};

/// The time after which a server that neither answers nor closes a connection fails the test.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the frame that opens a session.
fn hello() -> Vec<u8> {
    let mut request = Vec::new();
    request.put(&ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 60_000,
        session_id: SessionId::NONE,
        password: Some(&[0; 16]),
        read_only: Some(false),
    });
    let mut frame = Vec::new();
    frame.put_buffer(Some(&request));
    frame
}

/// Sends bytes on a new connection. Returns the connection when the server has answered, or `None`
/// when the server has closed it without an answer.
fn send(address: &str, bytes: &[u8]) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(ANSWER_TIMEOUT)).unwrap();
    let mut answer = [0; 4];
    match stream.write_all(bytes).and_then(|()| stream.read_exact(&mut answer)) {
        Ok(()) => Some(stream),
        Err(error) => {
            let kind = error.kind();
            let is_closed = matches!(
                kind,
                ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe
            );
            assert!(is_closed, "the server does not answer: {error}");
            None
        }
    }
}

/// Waits until the server has closed a connection.
fn until_closed(mut stream: TcpStream) {
    let mut rest = Vec::new();
    if let Err(error) = stream.read_to_end(&mut rest) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
    }
}

/// Ends a server and returns what it has logged. A refusal is logged before the client sees it.
fn log_of(mut server: Server) -> String {
    server.kill();
    errors(server.child.stderr.take().unwrap())
}

#[test]
fn refused_clients_are_logged_with_their_address_and_the_reason() {
    let dir = Dir::new();
    let config = dir.config("maxClientCnxns=3\njute.maxbuffer=2000\n");
    let server = Server::start(command().arg(&config));
    let address = server.connect_string.clone();
    let strangers: [&[u8]; 4] =
        [b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00", b"SSH-2.0-x\r\n", &[0, 0, 0, 1, 7]];
    for bytes in strangers {
        assert!(send(&address, bytes).is_none(), "{bytes:?}");
    }
    let mut client = send(&address, &hello()).unwrap();
    client.write_all(&2001_i32.to_be_bytes()).unwrap();
    until_closed(client);

    let clients: Vec<_> = (0..3).map(|_| send(&address, &hello()).unwrap()).collect();
    for _ in 0..20 {
        assert!(send(&address, &hello()).is_none());
    }
    drop(clients);
    let log = log_of(server);
    for reason in [
        "the client uses HTTP",
        "the client uses TLS",
        "the client does not use ZooKeeper's protocol",
        "the client has sent an invalid request",
        "actual=2001 limit=\"jute.maxbuffer=2000\"",
        "actual=3 limit=\"maxClientCnxns=3\"",
    ] {
        let is_told = |line: &str| {
            line.contains(" WARN ") && line.contains(" client=127.0.0.1:") && line.contains(reason)
        };
        assert!(log.lines().any(is_told), "{reason}: {log}");
    }
    let repeated = log.matches("too many connections from this address").count();
    assert!(repeated < 5, "{repeated} lines for 20 connections: {log}");
}

#[test]
fn server_without_a_quorum_refuses_clients_and_logs_the_reason() {
    let dir = Dir::new();
    // The ports of all members belong to this test, which never answers.
    let ports: Vec<_> = (0..6).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let mut lines = "initLimit=5\nsyncLimit=2\n".to_owned();
    for (member, ports) in (1..).zip(ports.chunks(2)) {
        let [quorum, election] = [0, 1].map(|i: usize| ports[i].local_addr().unwrap().port());
        lines.push_str(&format!("server.{member}=127.0.0.1:{quorum}:{election}\n"));
    }
    let config = dir.config(&lines);
    fs::create_dir_all(dir.path().join("data")).unwrap();
    fs::write(dir.path().join("data/myid"), "1").unwrap();
    let server = Server::start(command().arg(&config));
    assert!(send(&server.connect_string, &hello()).is_none());
    let log = log_of(server);
    assert!(log.contains("refusing a client: this server does not belong to a quorum"), "{log}");
}

/// A server that cannot write its next snapshot stops.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn idle_clients_do_not_use_up_the_file_descriptors_for_snapshots() {
    let dir = Dir::new();
    let config = dir.config("maxClientCnxns=0\nsnapCount=10\n");
    let mut shell = Command::new("sh");
    let limited = "ulimit -n 64; exec \"$0\" \"$1\"";
    shell.args(["-c", limited, env!("CARGO_BIN_EXE_znode-server")]).arg(&config);
    let mut server = Server::start(&mut shell);
    let address = server.connect_string.clone();
    let client = Client::connect(&address).await.unwrap();
    let idle: Vec<_> = (0..64).map_while(|_| send(&address, &hello())).collect();
    assert!((5..64).contains(&idle.len()), "{} clients were admitted", idle.len());
    for i in 0..40 {
        client.create(&format!("/n{i}"), b"", CreateMode::Persistent).await.unwrap();
    }
    drop(idle);
    let mut attempts = 0..10_000;
    assert!(attempts.any(|_| send(&address, &hello()).is_some()), "no more clients are admitted");

    znode_tests::support::send_signal(server.child.id(), "-TERM").unwrap();
    let ended = server.child.wait().unwrap();
    let log = errors(server.child.stderr.take().unwrap());
    assert!(ended.success() && !log.contains(" ERROR "), "{log}");
    assert!(log.contains("limit=\"ulimit -n 64\"") && log.contains("snapshot written"), "{log}");
}

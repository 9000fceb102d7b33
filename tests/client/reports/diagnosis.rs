//! What a user learns when the client cannot connect, or when its chroot does not exist.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use znode::{Client, ConnectOptions, CreateMode, Error, ErrorKind, Op, Parents};
use znode_tests::support::{Capture, ignore_stalls, reserved_address, spawn};

use crate::fixture::{Fixture, soon};

/// Starts a server that answers each connection with these bytes and closes it. Returns its
/// address.
pub(crate) async fn answering(bytes: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    spawn(async move {
        while let Ok((mut connection, _)) = listener.accept().await {
            let _ = connection.write_all(bytes).await;
        }
    });
    address
}

async fn fail_fast(connect_string: &str) -> Error {
    // If the client did not fail fast, the test would not end in time.
    let options = ConnectOptions::new().connect_timeout(Duration::from_secs(3600));
    soon(options.fail_fast(true).connect(connect_string)).await.unwrap_err()
}

#[tokio::test]
async fn the_error_of_connect_says_why_every_server_failed() {
    let (refused, web) = (reserved_address(), answering(b"HTTP/1.1 400 Bad Request\r\n").await);
    let error = fail_fast(&format!("{refused},{web},zk..invalid:2181")).await;
    assert_eq!(error.kind(), ErrorKind::Unreachable);
    assert_eq!(error.attempts().len(), 3);
    let message = error.to_string();
    for (server, answer) in
        [(&*refused, "refused"), (&*web, "speaks HTTP"), ("zk..invalid:2181", "cannot resolve")]
    {
        let attempt = error.attempts().iter().find(|attempt| attempt.host().to_string() == server);
        let attempt = attempt.unwrap().to_string();
        assert!(attempt.contains(answer), "{attempt}");
        assert!(message.contains(&attempt), "{message}");
    }
}

/// `fail_fast` does not change this, because a server without a quorum closes its connections.
#[tokio::test]
async fn a_client_connects_again_if_the_server_closes_the_connection() {
    ignore_stalls();
    let closing = answering(b"").await;
    let options = ConnectOptions::new().connect_timeout(Duration::from_millis(200));
    let error = soon(options.fail_fast(true).connect(&closing)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
    assert!(error.to_string().contains("may have no quorum"), "{error}");
}

#[tokio::test]
async fn the_option_create_chroot_creates_a_missing_chroot() {
    let fixture = Fixture::start().await;
    let connect_string = format!("{}/apps/billing", fixture.connect_string());
    for _ in 0..2 {
        let options = ConnectOptions::new().create_chroot(true);
        let client = soon(options.connect(&connect_string)).await.unwrap();
        assert!(soon(client.exists("/")).await.unwrap().is_some());
        soon(client.close()).await.unwrap();
    }
}

#[tokio::test]
async fn missing_chroot_is_named_in_errors_and_in_the_log() {
    let (capture, _guard) = Capture::start();
    let fixture = Fixture::start().await;
    let chroot = format!("{}/none", fixture.root());
    let client = soon(Client::connect(&format!("{}{chroot}", fixture.address()))).await.unwrap();
    let create = soon(client.create("/locks", "", CreateMode::Persistent)).await.unwrap_err();
    let ensure = soon(client.ensure_path("/locks/a", Parents::Persistent)).await.unwrap_err();
    let read = soon(client.get_data("/")).await.unwrap_err();
    let ops = [Op::create("/locks", "", CreateMode::Persistent)];
    let multi = soon(client.multi(ops)).await.unwrap_err();
    for error in [create, ensure, read, multi] {
        assert_eq!(error.kind(), ErrorKind::NoNode);
        let named = format!("chroot {chroot:?} does not exist");
        assert!(error.to_string().contains(&named), "{error}");
    }
    let text = capture.text();
    let is_warning = |line: &str| line.starts_with("WARN") && line.contains(&chroot);
    assert!(text.lines().any(is_warning), "{text}");
}

/// The option creates only the chroot of the connect string, and only when the client connects.
#[tokio::test]
async fn error_of_a_missing_chroot_asks_for_a_persistent_node_and_not_for_an_option() {
    let fixture = Fixture::start().await;
    let client = fixture.connect_with(ConnectOptions::new().create_chroot(true)).await;
    let view = client.with_chroot("/billing").unwrap();

    let error = soon(view.ensure_path("/locks", Parents::Container)).await.unwrap_err().to_string();
    for advice in ["must be persistent, or have a persistent child", "remove empty containers"] {
        assert!(error.contains(advice), "{error}");
    }
    assert!(!error.contains("create_chroot"), "{error}");
    assert_eq!(soon(client.exists("/billing")).await.unwrap(), None);
}

#[tokio::test]
async fn ensure_path_fails_if_the_chroot_is_missing() {
    let fixture = Fixture::start().await;
    let connect_string = format!("{}/none", fixture.connect_string());
    let client = soon(Client::connect(&connect_string)).await.unwrap();
    let error = soon(client.ensure_path("/", Parents::Persistent)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
}

#[tokio::test]
async fn the_error_of_create_names_the_missing_parent() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let error = soon(client.create("/a/b", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!(error.to_string(), "create \"/a/b\": the parent \"/a\" does not exist");
    let ops = [Op::check("/", -1), Op::create("/a/b", "", CreateMode::Persistent)];
    let error = soon(client.multi(ops)).await.unwrap_err();
    let expected = "multi \"/a/b\" (create, operation index 1): the parent \"/a\" does not exist";
    assert_eq!(error.to_string(), expected);
}

//! `shell` as a program. `shell_commands` tests its commands.

use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use znode::CreateMode;
use znode_testing::{InstanceSpec, TestingServer};

use crate::fixture::{Fixture, Running, program, saved_by_powershell, soon};

/// The data of the node does not fit into the pipe. The test reads it only after two session
/// timeouts.
#[tokio::test]
async fn shell_keeps_its_session_while_nobody_reads_its_output() {
    const SESSION: Duration = Duration::from_secs(4);

    let spec = InstanceSpec::new().session_timeout_limits(SESSION, SESSION);
    let server = soon(TestingServer::start_with(spec)).await.unwrap();
    let client = soon(server.connect()).await.unwrap();
    let data = "x".repeat(500_000);
    soon(client.create("/large", &data, CreateMode::Persistent)).await.unwrap();

    let mut command = program(&["shell"]);
    command.env("ZNODE_CONNECT", server.connect_string()).stdin(Stdio::piped());
    let mut shell = Running::start(command);
    let mut lines = shell.child.stdin.take().unwrap();
    soon(lines.write_all(b"create -e /own y\nget /large\nget /own\n")).await.unwrap();
    drop(lines);
    assert_eq!(shell.line().await, "Created /own");
    let (node, deleted) = soon(client.exists_watched("/own")).await.unwrap();
    assert!(node.is_some(), "the session of the shell has ended");
    let deleted = timeout(2 * SESSION, deleted).await;
    assert!(deleted.is_err(), "the session of the shell has expired: {deleted:?}");

    assert_eq!(shell.line().await, data);
    assert_eq!(shell.line().await, "y");
    assert_eq!(shell.code().await, 0);
}

#[tokio::test]
async fn script_may_have_any_line_ends() {
    let fixture = Fixture::start().await;
    let ran = fixture.run_with(&["shell"], b"# nodes\rcreate /a\r\ncreate /b\rls /\r").await;
    assert_eq!(ran.text(), "Created /a\nCreated /b\n[a, b]\n");
}

#[tokio::test]
async fn script_may_be_in_utf_16_if_it_has_a_byte_order_mark() {
    let fixture = Fixture::start().await;
    let script = saved_by_powershell("# nodes\ncreate /größe 🦀\nget /größe\n");
    assert_eq!(fixture.run_with(&["shell"], &script).await.text(), "Created /größe\n🦀\n");
    fixture.run_with(&["shell"], &script[2..]).await.failed(2, "UTF-16 without a byte order mark");
}

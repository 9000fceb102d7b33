//! Our recipes contend with those of the crates `zookeeper`, `zookeeper-async` and
//! `zookeeper-client`. The test finds out who waits for whom, and compares that with the manual.
//!
//! `.ci/long rust-clients` builds their contender in `tests/interop/rust_contender`, and runs the
//! test with the path of that program in `ZNODE_TEST_RUST_CONTENDER`.

use std::pin::pin;
use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use znode::{Client, CreateMode};
use znode_recipes::{Guard, Layout, LeaderLatch, LockError, LockErrorKind, LockOptions, Mutex};
use znode_testing::TestingServer;
use znode_tests::support::soon;

const PAGE: &str = include_str!("../../docs/from-rust-clients.md");

const PATH: &str = "/lock";

/// Returns the arguments of the other contender, for the first cell of a row of the manual.
fn arguments(theirs: &str) -> &'static [&'static str] {
    match theirs {
        "`LeaderLatch` of `zookeeper`" => &["latch", "host-1"],
        "`LeaderLatch` of `zookeeper-async`" => &["async-latch", "host-1"],
        "`shared_lock` of `zookeeper-async`" => &["shared-lock"],
        r#"`new_curator(path, "lock-")`"# => &["curator", "lock-"],
        r#"`new_curator(path, "latch-")`"# => &["curator", "latch-"],
        r#"`new_curator(path, "job-")`"# => &["curator", "job-"],
        r#"`new_curator(path, "job-lock-")`"# => &["curator", "job-lock-"],
        r#"`new_shared("…/n-")`"# => &["shared", "n-"],
        r#"`new_shared("…/job-")`"# => &["shared", "job-"],
        r#"`new_custom("…/x-<session>-", "x-")`"# => &["custom", "x-"],
        _ => panic!("unknown recipe {theirs}"),
    }
}

/// Waits for our recipe that the second cell of a row of the manual describes.
async fn acquire(client: &Client, ours: &str) -> Result<Guard, LockError> {
    let options = match ours {
        "`LeaderLatch`" => return LeaderLatch::new(client, PATH).lead().await,
        "`Mutex`" => LockOptions::new(),
        "`Mutex`, `layout(Layout::Kazoo)`" => LockOptions::new().layout(Layout::Kazoo),
        _ => {
            let rest = ours.strip_prefix("`Mutex`, `name_prefix(\"");
            let prefix = rest.and_then(|rest| rest.strip_suffix("\")`"));
            LockOptions::new().name_prefix(prefix.unwrap_or_else(|| panic!("unknown: {ours}")))
        }
    };
    Mutex::new(client, PATH).with_options(options).lock().await
}

/// A process with the recipe of another client.
struct Contender {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Contender {
    fn start(server: &TestingServer, theirs: &str) -> Self {
        let program = std::env::var("ZNODE_TEST_RUST_CONTENDER");
        let mut command = Command::new(program.expect(".ci/long rust-clients runs this test"));
        command.arg(server.connect_string()).arg(PATH).args(arguments(theirs));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    async fn holds(&mut self) {
        assert_eq!(self.lines.next_line().await.unwrap().as_deref(), Some("holds"));
    }

    async fn release(mut self) {
        drop(self.process.stdin.take());
        assert!(soon(self.process.wait()).await.unwrap().success());
    }
}

async fn start() -> (TestingServer, Client) {
    let server = soon(TestingServer::start()).await.unwrap();
    let client = soon(server.connect()).await.unwrap();
    soon(client.create(PATH, "", CreateMode::Persistent)).await.unwrap();
    (server, client)
}

/// Waits until a session watches the node of the holder, and is not the session of the holder.
async fn watched_by_waiter(server: &TestingServer, client: &Client, node: &str) {
    let holder = client.exists(node).await.unwrap().unwrap().ephemeral_owner;
    while !server.watches().await.iter().any(|watch| watch.path == node && watch.session != holder)
    {
        client.sync(PATH).await.unwrap();
    }
}

/// Returns what our recipe does while theirs holds the lock.
async fn ours_comes_second(theirs: &str, ours: &str) -> &'static str {
    let (server, client) = start().await;
    let mut contender = Contender::start(&server, theirs);
    soon(contender.holds()).await;
    let node = format!("{PATH}/{}", soon(client.get_children(PATH)).await.unwrap()[0]);
    let mut acquiring = pin!(acquire(&client, ours));
    let ended = tokio::select! {
        ended = &mut acquiring => Some(ended),
        () = soon(watched_by_waiter(&server, &client, &node)) => None,
    };
    contender.release().await;
    match ended {
        Some(Ok(_)) => "**holds, too**",
        Some(Err(error)) => {
            assert_eq!(error.kind(), LockErrorKind::OtherRecipe, "{error}");
            "fails"
        }
        None => {
            drop(soon(acquiring).await.unwrap());
            "waits"
        }
    }
}

/// Returns what their recipe does while ours holds the lock.
async fn theirs_comes_second(theirs: &str, ours: &str) -> &'static str {
    let (server, client) = start().await;
    let guard = soon(acquire(&client, ours)).await.unwrap();
    let mut contender = Contender::start(&server, theirs);
    let waits = tokio::select! {
        () = contender.holds() => false,
        () = soon(watched_by_waiter(&server, &client, guard.path())) => true,
    };
    soon(guard.release()).await.unwrap();
    if waits {
        soon(contender.holds()).await;
    }
    contender.release().await;
    if waits { "waits" } else { "**holds, too**" }
}

#[tokio::test]
#[ignore = "needs the crates zookeeper, zookeeper-async and zookeeper-client"]
async fn other_rust_clients_and_ours_wait_for_each_other_as_the_manual_says() {
    let section = PAGE.split("\n## ").find(|text| text.starts_with("Rolling updates\n")).unwrap();
    let rows: Vec<&str> = section.lines().filter(|line| line.starts_with("| `")).collect();
    assert!(rows.len() > 10, "{rows:?}");
    for row in rows {
        println!("{row}");
        let cells: Vec<&str> = row.split('|').skip(1).map(str::trim).collect();
        let (theirs, ours) = (cells[0], cells[1]);
        let seen = [ours_comes_second(theirs, ours).await, theirs_comes_second(theirs, ours).await];
        assert_eq!(seen, cells[2..4], "{row}");
    }
}

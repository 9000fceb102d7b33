//! Runs programs that take the same lock one after the other, and end without closing their client.

use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use futures::FutureExt;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio::time::timeout;
use znode::Client;
use znode_recipes::{LeaderLatch, Mutex};

use super::{scaled, size, soon};

/// The lock that each program takes.
pub const LOCK: &str = "/locks/one";
/// The election that a program with the end `leader` wins.
pub const LEADER: &str = "/locks/leader";

/// The ways in which a program can end, and whether its exit status then reports success.
const ENDS: [(&str, bool); 7] = [
    ("return", true),
    ("drop", true),
    ("question-mark", false),
    ("error", false),
    ("panic", false),
    ("task", true),
    ("busy", true),
];
const FLAVORS: [&str; 2] = ["current_thread", "multi_thread"];

/// The longest time for one program: a quarter of its session timeout. A program takes longer only
/// if the previous one has left its lock behind.
const RUN_MAX: Duration = Duration::from_secs(10);

/// How long a rival tries to get a lock that it must not get. A closed session frees it much
/// sooner.
const EARLY: Duration = Duration::from_millis(100);

/// Returns the number of additional programs. Only the large form of a test has any.
fn count() -> usize {
    size(0, scaled(2))
}

/// Runs one program for each way to end and each flavor of runtime, also without a runtime, and
/// at a scale above 1 twice that many programs that end with requests in flight. Each program takes
/// the lock that the previous one held, and must get it at once.
pub async fn take_turns(program: &str, connect: &str, roots: Option<&Path>) {
    let ways =
        FLAVORS.iter().flat_map(|flavor| ENDS.map(|(end, succeeds)| (flavor, end, succeeds)));
    let needs_no_tasks = ENDS.into_iter().filter(|(end, _)| !["task", "busy"].contains(end));
    let ways = needs_no_tasks.map(|(end, succeeds)| (&"none", end, succeeds)).chain(ways);
    let busy = FLAVORS.iter().cycle().take(count()).map(|flavor| (flavor, "busy", true));
    for (nth, (flavor, end, succeeds)) in ways.chain(busy).enumerate() {
        let mut command = Command::new(program);
        command.args([connect, flavor, end]).args(roots).stdin(Stdio::null()).kill_on_drop(true);
        let Ok(output) = timeout(RUN_MAX, command.output()).await else {
            panic!("program {nth} ({flavor}, {end}) still waits for the previous program's lock");
        };
        let Output { status, stderr, .. } = output.unwrap();
        let stderr = String::from_utf8_lossy(&stderr);
        assert_eq!(status.success(), succeeds, "{flavor}, {end}: {status}, {stderr}");
    }
}

/// Runs programs whose runtime ends while blocking work holds a lock or leads: one for each kind of
/// work and each flavor of runtime, or half the scale if that is more. `rival` must not get the
/// lock during the work, and must get it at once afterwards.
pub async fn outlive_runtimes(program: &str, connect: &str, roots: Option<&Path>, rival: &Client) {
    let ways =
        FLAVORS.iter().flat_map(|flavor| ["blocking", "thread", "leader"].map(|end| (flavor, end)));
    for (flavor, end) in ways.clone().cycle().take(ways.count().max(count() / 4)) {
        let mut command = Command::new(program);
        command.args([connect, flavor, end]).args(roots).kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut printed = BufReader::new(child.stdout.take().unwrap()).lines();
        assert_eq!(soon(printed.next_line()).await.unwrap().as_deref(), Some("working"));

        let mut next = match end {
            "leader" => LeaderLatch::new(rival, LEADER).lead().boxed(),
            _ => Mutex::new(rival, LOCK).lock().boxed(),
        };
        assert!(timeout(EARLY, &mut next).await.is_err(), "{flavor}, {end}: two holders");
        drop(child.stdin.take());
        let next = timeout(RUN_MAX, next).await;
        let next = next.unwrap_or_else(|_| panic!("{flavor}, {end}: the lock was left behind"));
        soon(next.unwrap().release()).await.unwrap();
        assert!(soon(child.wait()).await.unwrap().success(), "{flavor}, {end}");
    }
}

//! What a supervised service logs when it loses its session and recovers. These tests run on our
//! server only, on a paused clock.

use std::future::pending;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode::{ConnectOptions, Supervisor};
use znode_recipes::{
    Cache, Discovery, Group, LeaderLatch, LeaderSelector, Mutex, Partitioner, Strategy,
};
use znode_testing::TestingServer;
use znode_tests::support::{Capture, Wire, soon, spawn};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

async fn start() -> (TestingServer, Supervisor, Wire) {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let supervisor = Supervisor::connect(options, "zk").await.unwrap();
    (server, supervisor, wire)
}

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

/// Returns the lines of the client and the recipes at the levels `INFO` and `WARN`.
fn lines(capture: &Capture) -> Vec<String> {
    let is_shown = |line: &&str| {
        (line.starts_with("INFO") || line.starts_with("WARN")) && !line.contains(" znode_testing")
    };
    capture.text().lines().filter(is_shown).map(str::to_owned).collect()
}

fn count(lines: &[String], text: &str) -> usize {
    lines.iter().filter(|line| line.contains(text)).count()
}

#[tokio::test(start_paused = true)]
async fn expired_session_is_logged_once_and_each_recovery_after_it() {
    check_log_of_recovery(false).await;
}

#[tokio::test(start_paused = true)]
async fn session_that_the_server_has_kept_is_logged_once_and_each_recovery_after_it() {
    check_log_of_recovery(true).await;
}

/// `is_kept` says whether the server still has the lost session when the next one is opened.
async fn check_log_of_recovery(is_kept: bool) {
    let (server, supervisor, wire) = start().await;
    let _member = Group::supervised(&supervisor, "/group").join("a", "").await.unwrap();
    let _here = supervisor.ephemeral("/here", "").unwrap();
    let _candidacy = LeaderLatch::supervised(&supervisor, "/latch").join();
    let selector = LeaderSelector::supervised(&supervisor, "/selector");
    let leading = spawn(selector.run(|_| pending::<ControlFlow<()>>()));
    let _cache = Cache::supervised_tree(&supervisor, "/group").start().await.unwrap();
    let tables = Partitioner::supervised(&supervisor, "/tables", ["a"]).unwrap();
    let _share = tables.join("a").await.unwrap();
    let discovery = Discovery::supervised(&supervisor, "/services");
    let _provider = discovery.provider("web", Strategy::round_robin()).unwrap();
    pass(5 * SECOND).await;

    let (capture, _recording) = Capture::start();
    if is_kept {
        server.stop().await;
        pass(MINUTE).await;
        server.restart().await.unwrap();
    } else {
        wire.refuse();
        wire.cut();
        pass(MINUTE).await;
        wire.admit();
    }
    pass(MINUTE).await;
    let all = lines(&capture);
    assert_eq!(count(&all, "message=session expired;"), 1, "{all:#?}");
    assert_eq!(count(&all, "znode::Supervisor") + count(&all, "session closed"), 0, "{all:#?}");
    let connected = all.iter().position(|line| line.contains("message=connected")).unwrap();
    let recovery = &all[connected..];
    for (text, times) in [
        ("WARN", 0),
        ("message=connected", 1),
        ("the supervisor continues in a new session", 1),
        ("this client's node exists", 2),
        ("this client leads", 2),
        ("has joined again", 1),
        ("the cache is current again", 1),
        ("instances is current again", 1),
    ] {
        assert_eq!(count(recovery, text), times, "{text}: {recovery:#?}");
    }
    leading.abort();
}

/// The elections are won in one order, and later in the other one.
#[tokio::test(start_paused = true)]
async fn independent_elections_in_one_task_cause_no_warning_of_a_deadlock() {
    let (_server, supervisor, _wire) = start().await;
    let (capture, _recording) = Capture::start();
    let lead = async |path: &str, after| {
        pass(after).await;
        let selector = LeaderSelector::supervised(&supervisor, path);
        selector.run(|_| pending::<ControlFlow<()>>()).await
    };
    for [first, then] in [["/reports", "/invoices"], ["/invoices", "/reports"]] {
        let both = async { tokio::join!(lead(first, Duration::ZERO), lead(then, SECOND)) };
        assert!(timeout(MINUTE, both).await.is_err());
    }
    assert_eq!(count(&lines(&capture), "possible deadlock"), 0);
}

#[tokio::test(start_paused = true)]
async fn guard_of_an_ended_session_causes_no_warning_of_a_deadlock() {
    let (server, supervisor, _wire) = start().await;
    let (capture, _recording) = Capture::start();
    let _lost = Mutex::new(&supervisor.client(), "/recovered").lock().await.unwrap();
    server.expire(supervisor.client().session_id()).await;
    let next = soon(supervisor.next_session(0)).await.unwrap();
    let _held = soon(Mutex::new(&next.client, "/recovered").lock()).await.unwrap();
    assert_eq!(count(&lines(&capture), "possible deadlock"), 0);
}

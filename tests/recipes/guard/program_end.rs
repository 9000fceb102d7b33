//! What a program leaves behind if it ends without closing its client.

use std::future::pending;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::timeout;
use znode::{ConnectOptions, State, Supervisor};
use znode_recipes::{LeaderSelector, LockOptions, Mutex};
use znode_testing::TestingServer;
use znode_tests::support::in_time;
use znode_tests::support::short_programs::{outlive_runtimes, take_turns};

use crate::fixture::{Fixture, LOCK, soon, state_is};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn a_lock_is_released_when_the_program_that_holds_the_lock_ends() {
    let fixture = Fixture::start().await;
    let program = env!("CARGO_BIN_EXE_short-program-under-test");
    take_turns(program, &fixture.connect_string(), None).await;
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_lock_is_held_until_blocking_work_that_outlives_its_runtime_has_ended() {
    let fixture = Fixture::start().await;
    let program = env!("CARGO_BIN_EXE_short-program-under-test");
    outlive_runtimes(program, &fixture.connect_string(), None, &fixture.connect().await).await;
}

#[tokio::test(start_paused = true)]
async fn dropped_supervisor_closes_its_session_after_the_last_guard() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let client = supervisor.client();
    let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
    drop(supervisor);
    let rival = Mutex::new(&server.connect().await.unwrap(), LOCK);
    assert!(in_time(rival.lock_within(60 * SECOND)).await.unwrap().is_none());
    drop(guard);
    state_is(&client, State::Closed).await;
}

/// The work has passed its `Term` on, as to `spawn_blocking`, and is then dropped.
#[tokio::test(start_paused = true)]
async fn term_of_a_strict_leader_delays_the_successor_at_most_until_the_deadline() {
    for is_dropped in [true, false] {
        let server = TestingServer::start().await.unwrap();
        let selector = LeaderSelector::new(&server.connect().await.unwrap(), LOCK);
        let (sender, mut terms) = mpsc::unbounded_channel();
        let leading = selector.with_options(LockOptions::new().strict()).run(|term| {
            sender.send(term).unwrap();
            pending::<ControlFlow<()>>()
        });
        assert!(timeout(SECOND, leading).await.is_err());
        let term = soon(terms.recv()).await.unwrap();
        term.lost().await;

        let rival = Mutex::new(&server.connect().await.unwrap(), LOCK);
        assert!(in_time(rival.lock_within(SECOND)).await.unwrap().is_none());
        let kept = (!is_dropped).then_some(term);
        let limit = if kept.is_some() { 60 * SECOND } else { SECOND };
        assert!(in_time(rival.lock_within(limit)).await.unwrap().is_some());
    }
}

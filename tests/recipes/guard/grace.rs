//! Work that is dropped when its lock is lost, and writes that wait while the connection is down.

use std::sync::Arc;
use std::time::Duration;

use znode::proto::OpCode;
use znode::{ConnectOptions, CreateMode, ErrorKind, Op, Outcome, State, Version};
use znode_recipes::{LockErrorKind, LockOptions, LostReason, Mutex};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, LOCK, delete, disconnect, is_pending, soon, state_is};

const PERSISTENT: CreateMode = CreateMode::Persistent;
const LONG: Duration = Duration::from_secs(60);

/// If the lock is released before the work has ended, `run` returns an error.
#[tokio::test]
async fn work_under_a_lock_returns_its_result() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    assert_eq!(soon(guard.run(async { 7 })).await.unwrap(), 7);
    let synced = soon(guard.run(client.sync("/"))).await.unwrap();
    synced.unwrap();
    // The future can be moved to another task. It ends when the lock is released.
    let run = spawn(guard.run(std::future::pending::<()>()));
    guard.release().await.unwrap();
    let error = soon(run).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn work_under_a_lock_is_cancelled_when_the_lock_is_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let mutex = Mutex::new(&client, LOCK);
    for by_session in [false, true] {
        let guard = soon(mutex.lock()).await.unwrap();
        let alive = Arc::new(());
        let held = Arc::clone(&alive);
        let mut run = guard.run(async move {
            std::future::pending::<()>().await;
            drop(held);
        });
        assert!(is_pending(&mut run));
        if by_session {
            fixture.end_session(&client, &wire).await;
        } else {
            delete(&client, guard.path()).await.unwrap();
        }
        let error = soon(&mut run).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (LockErrorKind::LockLost, Some(LOCK)));
        assert_eq!(Arc::strong_count(&alive), 1, "the work was not dropped");
    }
}

#[tokio::test]
async fn guarded_write_with_a_grace_period_waits_for_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let patient = LockOptions::new().grace(LONG);
    let guard = soon(Mutex::new(&client, LOCK).with_options(patient).lock()).await.unwrap();
    disconnect(&client, &wire).await;
    assert!(guard.state().is_suspect());
    let mut write = guard.multi([Op::create("/a", "", PERSISTENT)]);
    assert!(is_pending(&mut write));
    wire.admit();
    assert_eq!(soon(write).await.unwrap().len(), 1);
    guard.release().await.unwrap();
}

/// Two writes are queued when the connection is cut. The first one was sent, so its outcome is
/// unknown. The second one was certainly not sent.
#[tokio::test]
async fn a_guarded_write_with_a_grace_period_is_never_sent_twice() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().in_flight_max(1);
    let (client, wire) = fixture.connect_wired_with(options).await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    for grace in [None, Some(LONG)] {
        let writer = guard.client();
        let writer = grace.map_or(writer.clone(), |limit| writer.with_grace(limit));
        let names = if grace.is_some() { ["/c", "/d"] } else { ["/a", "/b"] };
        wire.hold_replies();
        let [first, second] = names.map(|name| writer.create(name, "", PERSISTENT));
        wire.until(OpCode::Multi, wire.count(OpCode::Multi) + 1).await;
        wire.cut();
        wire.resume();
        let error = soon(first).await.unwrap_err();
        assert_eq!(error.outcome(), Outcome::Unknown);
        match soon(second).await {
            Ok(created) => assert_eq!((grace, &created.path[..]), (Some(LONG), "/d")),
            Err(error) => assert_eq!((grace, error.outcome()), (None, Outcome::NotSent)),
        }
        state_is(&client, State::Connected).await;
    }
    let mut names = soon(client.get_children("/")).await.unwrap();
    names.sort();
    assert_eq!(names, ["a", "c", "d", "locks"]);
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_guarded_write_is_not_sent_after_its_grace_period() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let writer = guard.client().with_grace(Duration::from_millis(20));
    disconnect(&client, &wire).await;
    let error = soon(writer.create("/a", "", PERSISTENT)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (LockErrorKind::Suspect, Outcome::NotSent));
    // A write whose future was dropped is not sent, either.
    let mut dropped = writer.with_grace(LONG).create("/a", "", PERSISTENT);
    assert!(is_pending(&mut dropped));
    drop(dropped);
    wire.admit();
    state_is(&client, State::Connected).await;
    soon(writer.create("/b", "", PERSISTENT)).await.unwrap();
    assert_eq!(soon(client.exists("/a")).await.unwrap(), None);
    guard.release().await.unwrap();
}

#[tokio::test]
async fn guarded_write_fails_if_the_lock_is_lost_during_an_outage() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().grace(LONG));
    let guard = soon(mutex.lock()).await.unwrap();
    disconnect(&client, &wire).await;
    let deferred = spawn(guard.client().create("/a", "", PERSISTENT));
    delete(&other, guard.path()).await.unwrap();
    wire.admit();
    assert_eq!(soon(deferred).await.unwrap().unwrap_err().kind(), LockErrorKind::LockLost);

    let guard = soon(mutex.lock()).await.unwrap();
    disconnect(&client, &wire).await;
    let deferred = spawn(guard.client().create("/a", "", PERSISTENT));
    fixture.end_session(&client, &wire).await;
    let error = soon(deferred).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    assert!(error.is_session_over());
    assert_eq!(soon(guard.lost()).await, LostReason::SessionExpired);
    assert_eq!(soon(other.exists("/a")).await.unwrap(), None);
}

#[tokio::test]
async fn guarded_write_with_a_grace_period_returns_server_errors() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let writer = guard.client().with_grace(LONG);
    let error = soon(writer.set_data("/none", "", Version::ANY)).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoNode);
    assert_eq!(error.op_index(), Some(0));
    guard.release().await.unwrap();
}

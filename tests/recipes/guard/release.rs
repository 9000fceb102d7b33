//! Releasing a lock: with `release`, by dropping its guard, and while the connection is down.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use znode::proto::OpCode;
use znode::{Acl, ConnectOptions, Perms, State, Version};
use znode_recipes::{GuardState, LockErrorKind, LostReason, Mutex};
use znode_tests::support::{Capture, in_time, spawn};

use crate::fixture::{
    Fixture, LOCK, children_are, contenders, delete, disconnect, is_pending, make_lock, soon,
    state_is,
};

#[tokio::test]
async fn releasing_a_lock_waits_until_the_server_has_deleted_its_node() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    soon(guard.release()).await.unwrap();
    assert!(contenders(&other).await.is_empty());
    fixture.nothing_left().await;
}

#[tokio::test]
async fn dropping_a_guard_releases_the_lock() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let waiter = spawn(Mutex::new(&other, LOCK).lock());
    children_are(&other, 2).await;
    drop(guard);
    drop(soon(waiter).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_dropped_guard_releases_its_lock_before_the_next_request_of_the_client() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for _ in 0..10 {
        drop(soon(Mutex::new(&client, LOCK).lock()).await.unwrap());
        assert!(contenders(&client).await.is_empty());
    }
    // So `try_lock` succeeds right after the drop.
    for _ in 0..10 {
        let guard = soon(Mutex::new(&client, LOCK).try_lock()).await;
        drop(guard.expect("the lock is free"));
    }
}

#[tokio::test]
async fn a_task_that_panics_releases_its_lock() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let task = spawn(async move {
        let _guard = guard;
        std::panic::resume_unwind(Box::new("on purpose"));
    });
    assert!(soon(task).await.unwrap_err().is_panic());
    fixture.nothing_left().await;
}

#[tokio::test]
async fn guard_that_is_dropped_during_an_outage_releases_its_lock_later() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let other = fixture.connect().await;
    let mut waiter = spawn(Mutex::new(&other, LOCK).lock());
    children_are(&other, 2).await;
    disconnect(&client, &wire).await;
    drop(guard);
    soon(other.sync("/")).await.unwrap();
    assert_eq!(contenders(&other).await.len(), 2);
    assert!(is_pending(&mut waiter));
    wire.admit();
    drop(soon(waiter).await.unwrap().unwrap());
    fixture.nothing_left().await;
    assert_eq!(client.state(), State::Connected);
}

/// The client must keep the deletion and send it later, although its request queue is full.
#[tokio::test]
async fn lock_is_released_although_the_request_queue_was_full() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let options = ConnectOptions::new().waiting_max(1);
    let (client, wire) = fixture.connect_wired_with(options).await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    disconnect(&client, &wire).await;
    let waiting = client.exists("/");
    drop(guard);
    wire.admit();
    soon(waiting).await.unwrap();
    drop(soon(Mutex::new(&other, LOCK).lock()).await.unwrap());
    fixture.nothing_left().await;
}

#[tokio::test]
async fn releasing_a_lock_waits_until_the_client_has_reconnected() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    disconnect(&client, &wire).await;
    let mut release = Box::pin(guard.release());
    assert!(is_pending(&mut release));
    wire.admit();
    soon(release).await.unwrap();
    fixture.nothing_left().await;
}

/// The future is dropped while the client is disconnected.
#[tokio::test]
async fn lock_is_released_even_if_the_future_of_its_release_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    wire.cut_before_arrival(OpCode::Delete);
    wire.refuse();
    let mut release = Box::pin(guard.release());
    assert!(is_pending(&mut release));
    state_is(&client, State::Suspect).await;
    // `release` knows that its first request was lost, and waits for the connection to send the
    // second one, which is lost as well.
    assert!(is_pending(&mut release));
    drop(release);
    wire.cut_before_arrival(OpCode::Delete);
    wire.admit();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_guard_keeps_its_session_open_until_the_lock_is_released() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    drop(client);
    let other = fixture.connect().await;
    assert_eq!(contenders(&other).await.len(), 1);
    drop(guard);
    wire.until(OpCode::CloseSession, 1).await;
    assert_eq!(wire.count(OpCode::Delete), 1);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn releasing_a_lost_lock_is_an_error() {
    let fixture = Fixture::start().await;
    let ((client, wire), other) = (fixture.connect_wired().await, fixture.connect().await);
    for is_known in [true, false] {
        let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
        if !is_known {
            wire.hold_replies();
        }
        delete(&other, guard.path()).await.unwrap();
        if is_known {
            soon(guard.lost()).await;
        }
        let mut release = Box::pin(guard.release());
        assert!(is_pending(&mut release));
        wire.resume();
        let error = soon(release).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::LockLost);
        assert!(!error.is_session_over());
    }
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    soon(client.close()).await.unwrap();
    let error = soon(guard.release()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    assert!(error.is_session_over());
}

#[tokio::test]
async fn released_guard_counts_as_lost() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let waits = spawn(guard.lost());
    let mut again = guard.lost();
    guard.release().await.unwrap();
    assert_eq!(soon(waits).await.unwrap(), LostReason::Released);
    assert_eq!(soon(&mut again).await, LostReason::Released);
    assert_eq!(soon(&mut again).await, LostReason::Released);
}

fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

#[test]
fn a_guard_can_be_dropped_outside_of_any_runtime() {
    let lasting = runtime();
    let fixture = lasting.block_on(Fixture::start());
    let guard = lasting
        .block_on(async { soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap() });
    drop(guard);
    lasting.block_on(fixture.nothing_left());

    // After a runtime has stopped, nothing can delete the lock's node, so the session expires.
    let short = runtime();
    let (guard, waiting) = short.block_on(async {
        let options = ConnectOptions::new().session_timeout(Duration::from_secs(4));
        let (client, _) = fixture.connect_wired_with(options).await;
        let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
        let waiting = Mutex::new(&client, LOCK).lock();
        (guard, waiting)
    });
    drop(short);
    drop((guard, waiting));
    lasting.block_on(fixture.nothing_left());
}

/// A synchronous program can start a runtime for each call, while its client has a lasting one. The
/// call gives up before the server has created its node.
#[test]
fn lock_call_that_times_out_in_a_short_runtime_leaves_no_node() {
    let lasting = runtime();
    let fixture = lasting.block_on(Fixture::start());
    let (client, wire) = lasting.block_on(fixture.connect_wired());
    lasting.block_on(async {
        make_lock(&client).await;
        disconnect(&client, &wire).await;
    });
    let short = runtime();
    let limit = Duration::from_millis(50);
    let guard = short.block_on(in_time(Mutex::new(&client, LOCK).lock_within(limit))).unwrap();
    assert!(guard.is_none());
    drop(short);
    lasting.block_on(async {
        wire.admit();
        // The server answers this request after it has created the node.
        soon(client.sync("/")).await.unwrap();
        fixture.nothing_left().await;
    });
}

#[tokio::test]
async fn a_guard_of_an_expired_session_can_be_dropped() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    fixture.end_session(&client, &wire).await;
    state_is(&client, State::Expired).await;
    drop(guard);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn releasing_a_guard_with_an_unreadable_node_ends_its_task() {
    let fixture = Fixture::start().await;
    let unreadable = Acl::new(Perms::DELETE, "world", "anyone").unwrap();
    let client = fixture.connect().await;
    make_lock(&client).await;
    let mutex = Mutex::new(&client.with_default_acl(vec![unreadable]), LOCK);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    let guard = soon(mutex.lock()).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    let (capture, _recording) = Capture::start();
    assert_eq!(guard.state(), GuardState::Held);
    assert_eq!(tasks(), before + 1);
    let is_warning =
        |line: &str| line.starts_with("WARN") && line.contains("cannot watch the node of a held");
    soon(async {
        while !capture.text().lines().any(is_warning) {
            client.sync("/").await.unwrap();
        }
    })
    .await;
    guard.release().await.unwrap();
    soon(async {
        while tasks() > before {
            client.sync("/").await.unwrap();
        }
    })
    .await;
    fixture.nothing_left().await;
}

/// The node blocks other clients while the refusal lasts, so the operator must be informed.
#[tokio::test]
async fn lock_node_that_the_client_may_not_delete_causes_a_warning() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let undeletable = [Acl::new(Perms::READ | Perms::CREATE, "world", "anyone").unwrap()];
    soon(client.set_acl(LOCK, &undeletable, Version::ANY)).await.unwrap();
    let (capture, _recording) = Capture::start();
    drop(soon(Mutex::new(&client, LOCK).lock()).await.unwrap());
    let logged = soon(async {
        loop {
            let text = capture.text();
            let found = text.lines().find(|line| line.contains("cannot delete this client's node"));
            if let Some(line) = found {
                return line.to_owned();
            }
            client.sync("/").await.unwrap();
        }
    });
    let logged = logged.await;
    assert!(logged.starts_with("WARN znode_recipes") && logged.contains(LOCK), "{logged}");
}

/// The deadline of a client limits how long its callers wait. It does not limit how long a dropped
/// lock tries to delete its node.
#[tokio::test]
async fn a_short_deadline_of_the_client_does_not_prevent_the_release_of_a_lock() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await.with_deadline(Duration::ZERO);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    soon(guard.release()).await.unwrap();
    fixture.nothing_left().await;
}

//! How a lock is lost, and how its holder finds out.

use futures::StreamExt;
use tokio::runtime::Builder;
use znode::State;
use znode_recipes::{GuardState, LockError, LockErrorKind, LockOptions, LostReason, Mutex};
use znode_tests::support::spawn;

use crate::fixture::{
    Fixture, LOCK, children_are, delete, disconnect, is_pending, reach, reconnect, soon, state_is,
};

/// The guard of this session is lost, and the next contender gets the lock.
#[tokio::test]
async fn expired_session_releases_its_lock() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let other = fixture.connect().await;
    let waiter = spawn(Mutex::new(&other, LOCK).lock());
    children_are(&other, 2).await;
    let mut lost = guard.lost();
    assert!(is_pending(&mut lost));
    fixture.end_session(&client, &wire).await;
    assert_eq!(soon(lost).await, LostReason::SessionExpired);
    assert_eq!(guard.state(), GuardState::Lost(LostReason::SessionExpired));
    let next = soon(waiter).await.unwrap().unwrap();
    assert!(next.token() > guard.token());
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    next.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn fenced_guard_is_lost_if_no_server_replies_within_the_session_timeout() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, wire) = fixture.connect_short().await;
    let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().fenced());
    let guard = soon(mutex.lock()).await.unwrap();
    wire.stall();
    assert_eq!(soon(guard.lost()).await, LostReason::SessionExpired);
    wire.resume();
    let other = fixture.connect().await;
    drop(soon(Mutex::new(&other, LOCK).lock()).await.unwrap());
    drop(guard);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_guard_is_lost_when_another_client_deletes_its_node() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    delete(&other, guard.path()).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
    assert_eq!(guard.state(), GuardState::Lost(LostReason::Deleted));
    assert_eq!(client.state(), State::Connected);
    // The guard keeps its first reason.
    soon(client.close()).await.unwrap();
    assert_eq!(guard.state(), GuardState::Lost(LostReason::Deleted));
}

/// The guard comes from a runtime that has ended. The runtime of its client is still running.
#[test]
fn guard_from_a_short_runtime_notices_that_its_node_was_deleted() {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (lasting, short) = (runtime(), runtime());
    let fixture = lasting.block_on(Fixture::start());
    let client = lasting.block_on(fixture.connect());
    let guard = short.block_on(Mutex::new(&client, LOCK).lock()).unwrap();
    drop(short);
    lasting.block_on(async {
        delete(&client, guard.path()).await.unwrap();
        assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
    });
}

#[tokio::test]
async fn a_guard_notices_after_a_reconnect_that_its_node_was_deleted() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let other = fixture.connect().await;
    disconnect(&client, &wire).await;
    delete(&other, guard.path()).await.unwrap();
    let mut lost = guard.lost();
    assert!(is_pending(&mut lost));
    wire.admit();
    assert_eq!(soon(lost).await, LostReason::Deleted);
}

#[tokio::test]
async fn guards_are_lost_when_their_client_is_closed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    soon(client.close()).await.unwrap();
    assert_eq!(guard.state(), GuardState::Lost(LostReason::Closed));
    assert_eq!(soon(guard.lost()).await, LostReason::Closed);
    drop(guard);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn several_tasks_can_await_the_loss_of_a_guard() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let tasks: Vec<_> = (0..5).map(|_| spawn(guard.lost())).collect();
    let mut given_up = guard.lost();
    assert!(is_pending(&mut given_up));
    drop(given_up);
    delete(&other, guard.path()).await.unwrap();
    for task in tasks {
        assert_eq!(soon(task).await.unwrap(), LostReason::Deleted);
    }
    let mut lost = guard.lost();
    for _ in 0..3 {
        assert_eq!(soon(&mut lost).await, LostReason::Deleted);
        assert_eq!(soon(lost.clone()).await, LostReason::Deleted);
    }
    let error = LockError::from(lost.await);
    assert_eq!(error.kind(), LockErrorKind::LockLost);
}

#[tokio::test]
async fn a_guard_keeps_its_lock_and_its_token_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let token = guard.token();
    let mut states = guard.states();
    reach(&mut states, GuardState::Held).await;
    for _ in 0..3 {
        disconnect(&client, &wire).await;
        assert!(guard.state().is_suspect());
        wire.admit();
        assert!(soon(states.next()).await.unwrap().is_suspect());
        assert_eq!(soon(states.next()).await, Some(GuardState::Held));
        assert_eq!((guard.state(), guard.token()), (GuardState::Held, token));
    }
    assert!(is_pending(&mut guard.lost()));
    guard.release().await.unwrap();
    assert_eq!(soon(states.next()).await, None);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn stream_of_guard_states_ends_when_the_lock_is_lost() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;

    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let states = guard.states();
    reconnect(&client, &wire).await;
    delete(&other, guard.path()).await.unwrap();
    soon(guard.lost()).await;
    let states: Vec<_> = soon(states.collect()).await;
    assert_eq!(states.last(), Some(&GuardState::Lost(LostReason::Deleted)));
    assert_eq!(states.iter().filter(|state| matches!(state, GuardState::Lost(_))).count(), 1);

    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let states = guard.states();
    fixture.end_session(&client, &wire).await;
    state_is(&client, State::Expired).await;
    let states: Vec<_> = soon(states.collect()).await;
    assert_eq!(states.last(), Some(&GuardState::Lost(LostReason::SessionExpired)));
}

#[tokio::test]
async fn a_guard_sets_its_watch_again_after_the_watch_was_removed() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    drop(guard.lost());
    wire.until(znode::proto::OpCode::GetData, 1).await;
    let removed = client.remove_watches(guard.path(), znode::WatcherType::Data);
    soon(removed).await.unwrap();
    wire.until(znode::proto::OpCode::GetData, 2).await;
    delete(&client, guard.path()).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
}

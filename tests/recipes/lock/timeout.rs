//! Locks that are requested without waiting, or with a time limit.

use std::time::Duration;

use znode_recipes::{LockErrorKind, Mutex};

use crate::fixture::{Fixture, LOCK, contenders, soon};
use znode_tests::support::spawn;

const LIMIT: Duration = Duration::from_millis(50);

#[tokio::test]
async fn try_lock_takes_a_free_lock() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.connect().await, LOCK);
    let guard = soon(mutex.try_lock()).await.unwrap().unwrap();
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn try_lock_leaves_no_node_if_another_client_holds_the_lock() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    for _ in 0..3 {
        assert!(soon(Mutex::new(&other, LOCK).try_lock()).await.unwrap().is_none());
        // The server has confirmed the deletion before `try_lock` returns, so other clients see it,
        // too.
        assert_eq!(contenders(&client).await.len(), 1);
    }
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn lock_call_with_a_time_limit_of_zero_tries_once() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock_within(Duration::ZERO)).await.unwrap();
    let second = Mutex::new(&other, LOCK).lock_within(Duration::ZERO);
    assert_eq!(soon(second).await.unwrap_err().kind(), LockErrorKind::Timeout);
    assert_eq!(contenders(&client).await.len(), 1);
    drop(guard);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn lock_call_that_times_out_leaves_no_node() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let error = soon(Mutex::new(&other, LOCK).lock_within(LIMIT)).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);
    // The node is deleted before the client's next request.
    assert_eq!(contenders(&other).await.len(), 1);
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn lock_call_with_a_time_limit_gets_a_released_lock() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let waiter = spawn(Mutex::new(&other, LOCK).lock_within(Duration::MAX));
    crate::fixture::children_are(&client, 2).await;
    guard.release().await.unwrap();
    drop(soon(waiter).await.unwrap().unwrap());
    fixture.nothing_left().await;
}

//! Locks that are requested without waiting, or with a time limit.

use std::io;
use std::time::Duration;

use znode::{Client, Outcome};
use znode_recipes::{
    LockError, LockErrorKind, MultiLock, Mutex, ReadWriteLock, RecipeError, RecipeErrorKind,
    Semaphore,
};

use crate::fixture::{Fixture, LOCK, contenders, soon};
use znode_testing::TestingServer;
use znode_tests::support::{Capture, if_free, spawn};

const LIMIT: Duration = Duration::from_millis(50);

#[tokio::test]
async fn try_lock_takes_a_free_lock() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.connect().await, LOCK);
    let guard = soon(mutex.try_lock()).await.unwrap();
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn try_lock_leaves_no_node_if_another_client_holds_the_lock() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    for _ in 0..3 {
        assert!(soon(if_free(Mutex::new(&other, LOCK).try_lock())).await.unwrap().is_none());
        // The server has confirmed the deletion before `try_lock` returns, so other clients see it,
        // too.
        assert_eq!(contenders(&client).await.len(), 1);
    }
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

/// Holds a mutex, a write lock and a whole semaphore, and returns the errors of all calls that try
/// them, each with the path of its lock.
async fn errors_of_busy_locks(holder: &Client, client: &Client) -> [(&'static str, LockError); 6] {
    let mutex = |client| Mutex::new(client, "/mutex");
    let read_write = |client| ReadWriteLock::new(client, "/read-write");
    let semaphore = |client| Semaphore::new(client, "/permits", 2);
    let _mutex = mutex(holder).try_lock().await.unwrap();
    let _writer = read_write(holder).try_write().await.unwrap();
    let _permits = semaphore(holder).try_acquire_many(2).await.unwrap();

    let both = MultiLock::new().mutex(&Mutex::new(client, "/free")).mutex(&mutex(client));
    [
        ("/mutex", mutex(client).try_lock().await.unwrap_err()),
        ("/mutex", both.try_lock().await.unwrap_err()),
        ("/read-write", read_write(client).try_read().await.unwrap_err()),
        ("/read-write", read_write(client).try_write().await.unwrap_err()),
        ("/permits", semaphore(client).try_acquire().await.unwrap_err()),
        ("/permits", semaphore(client).try_acquire_many(2).await.unwrap_err()),
    ]
}

/// So `let _guard = lock.try_lock().await?;` never goes on without the lock.
#[tokio::test]
async fn busy_lock_fails_each_call_that_does_not_wait() {
    let fixture = Fixture::start().await;
    let (holder, client) = (fixture.connect().await, fixture.connect().await);
    for (path, error) in soon(errors_of_busy_locks(&holder, &client)).await {
        assert_eq!((error.kind(), error.path()), (LockErrorKind::WouldBlock, Some(path)));
        assert_eq!(error.outcome(), Outcome::NotSent);
        assert!(error.client_error().is_none() && !error.is_session_over());
        let message = format!("lock {path:?}: not acquired: other callers hold it or wait for it");
        assert_eq!(error.to_string(), message);

        let converted = RecipeError::from(error.clone());
        assert_eq!(converted.kind(), RecipeErrorKind::WouldBlock);
        assert_eq!(io::Error::from(converted).kind(), io::ErrorKind::WouldBlock);
        assert_eq!(io::Error::from(error).kind(), io::ErrorKind::WouldBlock);
    }
}

#[tokio::test(start_paused = true)]
async fn busy_lock_is_no_failure_in_logs_or_spans() {
    let (log, _capturing) = Capture::start();
    let server = TestingServer::start().await.unwrap();
    let (holder, client) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    soon(errors_of_busy_locks(&holder, &client)).await;

    let text = log.text();
    assert!(!text.contains("WARN") && !text.contains("not acquired"), "{text}");
    let mut spans = log.spans();
    spans.retain(|span| ["lock", "acquire"].contains(&span.name.as_str()));
    assert!(!spans.is_empty());
    assert!(spans.iter().all(|span| !span.fields.contains_key("otel.status_code")), "{spans:?}");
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

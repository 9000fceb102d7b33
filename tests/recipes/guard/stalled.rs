//! The runtime of a holder does not run for a long time, as during blocking work. What the holder
//! is told must follow the clock, although no background task has run.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{advance, sleep};
use znode::{Client, ConnectOptions, State};
use znode_recipes::{
    GuardState, LeaderLatch, LockErrorKind, LockOptions, LostReason, MultiLock, Mutex, NodeState,
    Partitioner, PersistentNode, Semaphore,
};
use znode_testing::TestingServer;

use crate::fixture::{LOCK, soon};
use znode_tests::support::Wire;

const TIMEOUT: Duration = Duration::from_secs(30);

async fn connect(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(TIMEOUT).connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

/// Moves the clock without letting any task run: `advance` moves it in its first poll.
fn stall(time: Duration) {
    assert!(advance(time).now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn guard_is_lost_after_a_stall_of_a_session_timeout() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let lock = async |path: &str| Mutex::new(&client, path).lock().await.unwrap();
    let (asked, running, awaited) = (lock("/a").await, lock("/b").await, lock("/c").await);
    let followed = lock("/d").await;
    let (lost, mut changes) = (awaited.lost(), followed.states());
    stall(TIMEOUT);

    let reason = LostReason::SessionExpired;
    assert_eq!(lost.now_or_never(), Some(reason));
    assert_eq!(changes.recv().now_or_never(), Some(Some(GuardState::Lost(reason))));
    assert_eq!((asked.state(), asked.deadline()), (GuardState::Lost(reason), None));
    let work = running.run(async { panic!("the work has started") });
    assert_eq!(work.now_or_never().unwrap().unwrap_err().kind(), LockErrorKind::LockLost);
    assert_eq!(client.state(), State::Expired);
    assert_eq!(client.states().recv().await.unwrap().state, State::Expired);
    assert_eq!(asked.release().await.unwrap_err().kind(), LockErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn leader_is_suspect_after_a_short_stall_and_deposed_after_a_long_one() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let candidacy = LeaderLatch::new(&client, LOCK).join();
    let epoch = candidacy.until_leader().await.unwrap();

    stall(TIMEOUT * 3 / 4);
    assert_eq!((candidacy.is_leader(), candidacy.epoch()), (false, Some(epoch)));
    assert_eq!(client.state(), State::Suspect);
    assert_eq!(candidacy.until_leader().await.unwrap(), epoch);

    stall(TIMEOUT);
    assert_eq!((candidacy.is_leader(), candidacy.epoch()), (false, None));
    assert!(candidacy.client().is_none());
}

/// Only writes extend the deadline, so it has long passed. Answered pings keep the lock held.
#[tokio::test(start_paused = true)]
async fn idle_holder_keeps_its_lock_for_many_session_timeouts() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
    for _ in 0..300 {
        assert_eq!(guard.state(), GuardState::Held);
        sleep(TIMEOUT / 30).await; // virtual: the clock is paused
    }
}

#[tokio::test(start_paused = true)]
async fn reply_that_is_older_than_the_session_grants_no_lock() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    crate::fixture::make_lock(&client).await;
    let mut lock = pin!(Mutex::new(&client, LOCK).lock());
    assert!(poll_fn(|cx| Poll::Ready(lock.as_mut().poll(cx))).await.is_pending());
    // This is answered after the two requests of the lock.
    client.sync("/").await.unwrap();
    stall(TIMEOUT);
    assert!(lock.await.unwrap_err().is_session_over());
}

#[tokio::test(start_paused = true)]
async fn request_that_is_polled_after_its_session_gets_no_permit() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let semaphore = Semaphore::new(&client, LOCK, 1);
    // The first request checks the path, which needs another poll.
    semaphore.acquire().await.unwrap().release().await.unwrap();
    let mut permit = pin!(semaphore.acquire());
    assert!(permit.as_mut().now_or_never().is_none());
    sleep(TIMEOUT / 10).await; // virtual: the clock is paused
    assert_eq!(semaphore.participants().await.unwrap().len(), 1, "a task has created the lease");
    stall(TIMEOUT);
    assert!(permit.await.unwrap_err().is_session_over());
}

/// Another client can get the lock before the server's answer to `close` arrives.
#[tokio::test(start_paused = true)]
async fn guard_is_lost_before_its_client_closes_the_session() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
    let closed = client.close();
    assert_eq!(guard.state(), GuardState::Lost(LostReason::Closed));
    closed.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn maintained_node_is_absent_after_a_stall_of_a_session_timeout() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let node = PersistentNode::ephemeral(&client, "/alive", "").unwrap();
    node.until_created().await.unwrap();
    stall(TIMEOUT);
    assert!(matches!(node.state(), NodeState::Absent));
}

#[tokio::test(start_paused = true)]
async fn work_whose_last_step_outlasts_the_lock_fails() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
    let error = guard.run(async { stall(TIMEOUT) }).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);

    let (client, _wire) = connect(&server).await;
    let guards = MultiLock::new().mutex(&Mutex::new(&client, LOCK)).lock().await.unwrap();
    let error = guards.run(async { stall(TIMEOUT) }).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn share_yields_no_part_that_was_lost_during_a_stall() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let mut share = Partitioner::new(&client, "/parts", ["a"]).unwrap().join("one").await.unwrap();
    sleep(TIMEOUT).await; // virtual: the clock is paused
    assert_eq!(share.held().len(), 1);
    stall(TIMEOUT);
    assert!(soon(share.recv()).await.unwrap().is_err());
}

#[tokio::test(start_paused = true)]
async fn share_acquires_a_part_again_that_was_lost_before_it_was_received() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let partitioner = Partitioner::new(&client, "/parts", ["a"]).unwrap();
    let mut share =
        partitioner.with_options(LockOptions::new().strict()).join("one").await.unwrap();
    sleep(TIMEOUT).await; // virtual: the clock is paused
    let nodes = server.ephemerals().await.remove(&client.session_id()).unwrap();
    let lock = nodes.iter().find(|path| path.contains("/a/")).unwrap();
    client.delete(lock, znode::Version::ANY).await.unwrap();
    sleep(TIMEOUT).await; // virtual: the clock is paused
    assert!(share.held().is_empty());
    let part = soon(share.recv()).await.unwrap().unwrap();
    assert_eq!(part.guard().state(), GuardState::Held);
}

//! Tests that would take hours. Their clock is paused, and only advances when all tasks wait. They
//! run on our server only, over in-memory connections.

use std::future::Future;
use std::time::Duration;

use futures::FutureExt;
use tokio::runtime::Builder;
use tokio::time::{Instant, advance, timeout};
use znode::{Client, ConnectOptions, State, Version};
use znode_recipes::{
    GuardState, LockErrorKind, LostReason, MultiLock, Mutex, Progress, Queue, RecipeErrorKind,
    SimpleQueue,
};
use znode_testing::TestingServer;

use crate::fixture::LOCK;
use crate::race::assert_waits;
use znode_tests::support::{Wire, size, spawn};

const HOUR: Duration = Duration::from_secs(3600);
const HALF_MINUTE: Duration = Duration::from_secs(30);
/// The precision of timers.
const GRAIN: Duration = Duration::from_millis(5);

async fn connect(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(HALF_MINUTE).connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

#[allow(clippy::disallowed_methods, reason = "the clock is paused: this is the test's own time")]
fn now() -> Instant {
    Instant::now()
}

async fn patiently<F: Future>(what: F) -> F::Output {
    timeout(HOUR * 24, what).await.expect("it happens within a day")
}

/// Covers go-zookeeper 1d7be4e.
#[tokio::test(start_paused = true)]
async fn a_contender_can_wait_for_hours_without_sending_requests() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let holder = Mutex::new(&server.connect().await.unwrap(), LOCK).lock().await.unwrap();
    let waiter = spawn(Mutex::new(&client, LOCK).lock());
    wire.until(znode::proto::OpCode::GetData, 1).await;
    let before = wire.requests();
    tokio::time::sleep(HOUR * size(2, 24)).await; // virtual: the clock is paused
    assert_eq!(wire.requests(), before, "pings are not counted");
    holder.release().await.unwrap();
    let guard = patiently(waiter).await.unwrap().unwrap();
    assert_eq!(guard.state(), GuardState::Held);
}

/// During a long wait, an operator may delete the node of the contender now and then.
#[tokio::test(start_paused = true)]
async fn contender_does_not_give_up_if_its_node_is_rarely_deleted() {
    let server = TestingServer::start().await.unwrap();
    let (client, other) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    let holder = Mutex::new(&client, LOCK).lock().await.unwrap();
    let mut waiting = Mutex::new(&other, LOCK).queue(Some(HALF_MINUTE));
    let waiter = spawn(async move {
        loop {
            if let Progress::Granted(guard) = waiting.recv().await.unwrap().unwrap() {
                return guard;
            }
        }
    });
    for _ in 0..5 {
        tokio::time::sleep(HOUR).await; // virtual: the clock is paused
        let names = client.get_children(LOCK).await.unwrap();
        let name = names.iter().find(|name| !holder.path().ends_with(&name[..])).unwrap();
        client.delete(&format!("{LOCK}/{name}"), Version::ANY).await.unwrap();
    }
    tokio::time::sleep(HOUR).await; // virtual: the clock is paused
    holder.release().await.unwrap();
    assert_eq!(patiently(waiter).await.unwrap().state(), GuardState::Held);
}

#[tokio::test(start_paused = true)]
async fn a_guard_reports_its_loss_before_the_next_contender_gets_the_lock() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let holder = Mutex::new(&client, LOCK).lock().await.unwrap();
    let next = server.connect().await.unwrap();
    let next = spawn(Mutex::new(&next, LOCK).lock());
    tokio::time::sleep(HOUR).await; // virtual: the clock is paused
    wire.stall();
    let lost = holder.lost();
    let known = spawn(async move { (lost.await, now()) });
    let guard = patiently(next).await.unwrap().unwrap();
    let granted = now();
    assert_eq!(holder.state(), GuardState::Lost(LostReason::Overdue));
    let (reason, known) = patiently(known).await.unwrap();
    assert_eq!(reason, LostReason::Overdue);
    assert!(known <= granted, "{:?} too late", known - granted);
    assert!(guard.token() > holder.token());
}

#[tokio::test(start_paused = true)]
async fn locks_stay_held_during_a_short_server_restart() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
    let token = guard.token();
    let waiter = spawn(Mutex::new(&server.connect().await.unwrap(), LOCK).lock_within(HOUR));
    server.stop().await;
    tokio::time::sleep(Duration::from_secs(5)).await; // virtual: the clock is paused
    assert_eq!(client.state(), State::Suspect);
    assert!(guard.state().is_suspect());
    server.restart().await.unwrap();
    patiently(client.sync("/")).await.unwrap();
    assert_eq!((guard.state(), guard.token()), (GuardState::Held, token));
    guard.release().await.unwrap();
    let next = patiently(waiter).await.unwrap().unwrap();
    assert!(next.token() > token);
}

#[tokio::test(start_paused = true)]
async fn thousands_of_locks_leave_no_nodes_or_watches() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let mutex = Mutex::new(&client, LOCK);
    mutex.lock().await.unwrap().release().await.unwrap();
    let nodes = server.znode_count().await;
    for turn in 0..size(2_000, 20_000) {
        let guard = mutex.lock().await.unwrap();
        if turn % 2 == 0 {
            guard.release().await.unwrap();
        }
    }
    client.sync("/").await.unwrap();
    assert_eq!(server.znode_count().await, nodes);
    assert!(server.watches().await.is_empty());
    assert!(server.ephemerals().await.values().all(Vec::is_empty));
}

/// The server removes the item from the queue before the time limit, and its reply arrives later.
#[tokio::test(start_paused = true)]
async fn queue_loses_no_item_if_a_reply_arrives_after_the_time_limit() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let (simple, queue) = (SimpleQueue::new(&client, "/simple"), Queue::new(&client, "/queue"));
    let limit = Duration::from_secs(1);
    for reply_after in (100..=1_000).step_by(100).map(Duration::from_millis) {
        simple.put("a").await.unwrap();
        queue.put("b").await.unwrap();
        server.delay_replies(reply_after);
        let (first, second) = (simple.take_timeout(limit).await, queue.take_timeout(limit).await);
        server.delay_replies(Duration::ZERO);
        match first.unwrap() {
            Some(item) => assert_eq!(item, b"a"),
            None => assert_eq!(simple.take().await.unwrap(), b"a", "{reply_after:?}"),
        }
        match second.unwrap() {
            Some(delivery) => delivery.ack().await.unwrap(),
            None => queue.take().await.unwrap().ack().await.unwrap(),
        }
    }
}

/// The items of the new queue have the same names as those of the deleted one.
#[tokio::test(start_paused = true)]
async fn worker_of_a_deleted_queue_does_not_remove_items_of_the_next_queue() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let queue = Queue::new(&client, "/queue");
    queue.put("old").await.unwrap();
    let old = queue.take().await.unwrap();
    let path = old.path().to_owned();
    tokio::time::sleep(HOUR).await; // virtual: the clock is paused
    client.delete_all("/queue").await.unwrap();
    queue.put("new").await.unwrap();
    assert_eq!(old.ack().await.unwrap_err().kind(), RecipeErrorKind::Lost);
    let new = patiently(queue.take()).await.unwrap();
    assert_eq!((new.data(), new.path()), (&b"new"[..], &*path));
    new.ack().await.unwrap();
    assert_eq!(queue.item_count().await.unwrap(), 0);
}

/// The worker has had the item for so long that the client first checks whether the item still
/// exists. The caller gives up during this check.
#[tokio::test(start_paused = true)]
async fn processed_item_is_removed_although_the_acknowledgement_times_out() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let queue = Queue::new(&client, "/queue");
    queue.put("a").await.unwrap();
    let delivery = queue.take().await.unwrap();
    tokio::time::sleep(HOUR).await; // virtual: the clock is paused
    wire.hold_replies();
    assert!(timeout(GRAIN, delivery.ack()).await.is_err());
    wire.resume();
    assert!(patiently(queue.take_timeout(HOUR)).await.unwrap().is_none());
    assert_eq!(queue.item_count().await.unwrap(), 0);
}

/// After a pause of the process, the grant of the last lock can be handled before the timer that
/// reports the loss of the first one.
#[test]
fn multi_lock_is_not_handed_out_if_its_first_lock_became_overdue_in_a_pause() {
    // Timers fire only when no task can continue.
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .event_interval(u32::MAX)
        .build();
    runtime.unwrap().block_on(async {
        // This server gets no request after the pause, so it does not report the expiry.
        let idle = TestingServer::start().await.unwrap();
        let options = ConnectOptions::new().session_timeout(HALF_MINUTE / 6);
        let brief = options.connector(idle.connector()).connect("a").await.unwrap();
        let server = TestingServer::start().await.unwrap();
        let last = Mutex::new(&connect(&server).await.0, "/b");
        let holder = last.lock().await.unwrap();
        let mut locking =
            spawn(MultiLock::new().mutex(&Mutex::new(&brief, "/a")).mutex(&last).lock());
        assert_waits(&mut locking).await;

        // The first poll moves the clock. Waiting for the rest would let the timers fire.
        advance(brief.session_timeout()).now_or_never();
        drop(holder);
        assert_eq!(patiently(locking).await.unwrap().unwrap_err().kind(), LockErrorKind::LockLost);
        drop(patiently(last.lock()).await.unwrap());
    });
}

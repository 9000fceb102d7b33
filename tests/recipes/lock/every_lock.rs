//! What all kinds of locks have in common. Each test starts its own server, on a paused clock where
//! that helps.

use std::sync::{Arc, Mutex as StdMutex};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, ErrorKind, Quota, SessionId, Version, Zxid};
use znode_recipes::{
    GuardState, LockErrorKind, LockOptions, MultiLock, Mutex, ReadWriteLock, Semaphore,
};
use znode_testing::{InstanceSpec, TestingServer};

use crate::fixture::{Fixture, LOCK, children_are, drop_at, make_lock, soon};
use znode_tests::support::{Wire, if_free, ignore_stalls, in_time, spawn};

const T: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_secs(2);

#[allow(clippy::disallowed_methods, reason = "the tests compare when things happened")]
fn now() -> Instant {
    Instant::now()
}

async fn connect(server: &TestingServer, timeout: Duration) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(timeout).connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

/// Connections stall and break while strict guards are held. The periods in which a holder can
/// believe that it has the lock must not overlap. All guards are for the same lock.
#[tokio::test]
async fn two_strict_guards_are_never_held_at_the_same_time() {
    const T: Duration = Duration::from_millis(300);
    const ROUNDS: usize = 12;

    ignore_stalls();
    let tick = T / 3;
    let server = TestingServer::start_with(InstanceSpec::new().tick(tick)).await.unwrap();
    let held = Arc::new(StdMutex::new(Vec::<(Instant, Instant)>::new()));
    let address = server.connect_string();
    let tasks = (0..4_usize).map(|number| {
        let (held, address) = (Arc::clone(&held), address.clone());
        spawn(async move {
            for round in 0..ROUNDS {
                let wire = Wire::tcp();
                let options = ConnectOptions::new().session_timeout(T).tick_time(tick);
                let client = options.connector(wire.clone()).connect(&address).await.unwrap();
                let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().strict());
                let Ok(guard) = mutex.lock().await else { continue };
                let from = now();
                match (round + number) % 4 {
                    0 => wire.stall(),
                    1 => wire.cut(),
                    2 => wire.refuse(),
                    _ => {}
                }
                let until = if (round + number).is_multiple_of(4) {
                    guard.lost().await;
                    // The loss may be reported late, but the guard's state shows it from the
                    // deadline on.
                    now().min(client.session_valid_until() - T / 100)
                } else {
                    // This is the last moment at which the holder believes that it has the lock.
                    let until = now();
                    drop(guard);
                    until
                };
                held.lock().unwrap().push((from, until));
                wire.admit();
                wire.resume();
            }
        })
    });
    for task in tokio::time::timeout(Duration::from_secs(60), join_all(tasks)).await.unwrap() {
        task.unwrap();
    }
    let mut held = held.lock().unwrap().clone();
    assert!(held.len() > 30, "too few locks were held: {}", held.len());
    held.sort();
    for pair in held.windows(2) {
        let [(_, until), (from, _)] = pair else { unreachable!() };
        assert!(until <= from, "two clients held the lock for {:?}", *until - *from);
    }
}

#[tokio::test(start_paused = true)]
async fn the_tokens_of_a_lock_increase_even_after_a_server_restart() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server, T).await;
    let mut last = Zxid::ZERO;
    for _ in 0..3 {
        let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
        assert!(guard.token() > last);
        last = guard.token();
        guard.release().await.unwrap();
        server.stop().await;
        server.restart().await.unwrap();
    }
}

/// A client has one session. When that session ends, all pending calls fail. The client opens no
/// other session.
#[tokio::test]
async fn a_lock_call_fails_when_the_session_ends() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    make_lock(&client).await;
    wire.cut_before_arrival(OpCode::Create2);
    wire.refuse();
    let lock = spawn(Mutex::new(&client, LOCK).lock());
    crate::fixture::state_is(&client, znode::State::Suspect).await;
    fixture.end_session(&client, &wire).await;
    let error = soon(lock).await.unwrap().unwrap_err();
    assert!(error.is_session_over());
    let asked: Vec<_> = wire.handshakes().iter().map(|hello| hello.session).collect();
    assert_eq!(asked.iter().filter(|session| **session == SessionId::NONE).count(), 1);
    assert_eq!(wire.count(OpCode::Create2), 0);
    fixture.nothing_left().await;
}

/// After a release, the next contender gets the lock at once.
#[tokio::test(start_paused = true)]
async fn the_next_contender_gets_the_lock_soon_after_the_holder_dies() {
    let spec = InstanceSpec::new().tick(TICK);
    let server = TestingServer::start_with(spec).await.unwrap();
    for dies in [true, false] {
        let (client, wire) = connect(&server, T).await;
        let guard = Mutex::new(&client, LOCK).lock().await.unwrap();
        let other = server.connect().await.unwrap();
        let next = spawn(async move {
            let next = Mutex::new(&other, LOCK).lock().await.unwrap();
            (next, now())
        });
        tokio::time::sleep(T).await; // virtual: the clock is paused
        let end = now();
        if dies {
            wire.stall();
        } else {
            guard.release().await.unwrap();
        }
        let (next, granted) = next.await.unwrap();
        let limit = if dies { T + TICK } else { Duration::from_millis(5) };
        assert!(granted - end <= limit, "after {:?}", granted - end);
        drop(next);
    }
}

#[tokio::test]
async fn a_lock_call_fails_if_a_quota_forbids_the_lock_node() {
    let spec = InstanceSpec::new().enforce_quota(true);
    let server = TestingServer::start_with(spec).await.unwrap();
    let client = server.connect().await.unwrap();
    for path in ["/full", "/full/one"] {
        client.create(path, "", CreateMode::Persistent).await.unwrap();
    }
    let quota = Quota { count_hard: Some(2), ..Quota::default() };
    client.set_quota("/full", &quota).await.unwrap();
    let error = soon(Mutex::new(&client, "/full/one").lock()).await.unwrap_err();
    assert_eq!((error.kind(), error.path()), (LockErrorKind::Client, Some("/full/one")));
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::QuotaExceeded);
    let error = soon(ReadWriteLock::new(&client, "/full/one").write()).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::QuotaExceeded);
    let error = soon(Semaphore::new(&client, "/full/one", 1).acquire()).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::QuotaExceeded);
    let error = soon(Mutex::new(&client, "/full/below/it").lock()).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::QuotaExceeded);
}

#[tokio::test]
async fn every_lock_reports_missing_permissions() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let read_only = [znode::Acl::read_only()];
    let made = client.create_with_acl("/closed", "", CreateMode::Persistent, &read_only);
    soon(made).await.unwrap();
    let denied = |error: znode_recipes::LockError| {
        assert_eq!(error.kind(), LockErrorKind::Client, "{error}");
        assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoAuth);
    };
    let rw = ReadWriteLock::new(&client, "/closed");
    denied(soon(rw.read()).await.unwrap_err());
    denied(soon(rw.try_write()).await.unwrap_err());
    denied(soon(MultiLock::new().write(&rw).lock()).await.unwrap_err());
    let semaphore = Semaphore::new(&client, "/closed", 1);
    denied(soon(semaphore.acquire()).await.unwrap_err());
    denied(soon(semaphore.try_acquire_many(1)).await.unwrap_err());
    let shared = Semaphore::with_shared_limit(&client, "/open", "/closed/count", 1);
    denied(soon(shared.acquire()).await.unwrap_err());
    // A lock delay needs the permission to create a tombstone beside the lock.
    soon(client.create("/own", "", CreateMode::Persistent)).await.unwrap();
    soon(client.create("/own/lock", "", CreateMode::Persistent)).await.unwrap();
    soon(client.set_acl("/own", &read_only, Version::ANY)).await.unwrap();
    let mutex = Mutex::new(&client, "/own/lock");
    denied(soon(mutex.clone().with_lock_delay(T).lock()).await.unwrap_err());
    drop(soon(mutex.try_lock()).await.unwrap());
}

#[tokio::test]
async fn every_lock_refuses_invalid_paths_without_sending_a_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let before = wire.requests();
    for path in ["", "locks", "/locks/", "/a//b"] {
        let rw = ReadWriteLock::new(&client, path);
        let several = MultiLock::new().mutex(&Mutex::new(&client, path));
        for error in [
            soon(rw.read()).await.unwrap_err(),
            soon(rw.write()).await.unwrap_err(),
            soon(rw.participants()).await.unwrap_err(),
            soon(Semaphore::new(&client, path, 1).acquire()).await.unwrap_err(),
            soon(several.lock()).await.unwrap_err(),
        ] {
            assert_eq!((error.kind(), error.path()), (LockErrorKind::InvalidPath, Some(path)));
        }
    }
    assert_eq!(wire.requests(), before);
}

#[tokio::test]
async fn a_lock_cannot_be_below_an_ephemeral_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/brief", "", CreateMode::Ephemeral)).await.unwrap();
    for path in ["/brief", "/brief/below"] {
        let error = soon(Mutex::new(&client, path).lock()).await.unwrap_err();
        let kind = error.client_error().unwrap().kind();
        assert_eq!(kind, ErrorKind::NoChildrenForEphemerals);
    }
}

#[tokio::test]
async fn futures_of_locks_and_guards_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let strict = LockOptions::new().strict().grace(T);
    let mutex = Mutex::new(&client, LOCK).with_options(strict);
    let rw = ReadWriteLock::new(&client, "/locks/rw");
    let semaphore = Semaphore::with_shared_limit(&client, "/locks/s", "/locks/s-count", 2);
    for pending in 1..12 {
        drop(soon(drop_at(pending, mutex.lock())).await);
        let guard = soon(mutex.lock()).await.unwrap();
        drop(soon(drop_at(pending, guard.renew())).await);
        drop(soon(drop_at(pending, guard.wait_out_delay())).await);
        drop(soon(drop_at(pending, guard.run(client.sync("/")))).await);
        assert_eq!(drop_at(1, guard.lost()).await, None);
        drop_at(1, guard.revoked()).await.unwrap_or_default();
        drop(soon(drop_at(pending, guard.sequencer().verify(&other))).await);
        drop(soon(drop_at(pending, mutex.participants())).await);
        drop(soon(drop_at(pending, mutex.revoke())).await);
        drop(soon(drop_at(pending, rw.participants())).await);
        drop(soon(drop_at(pending, rw.revoke())).await);
        drop(soon(drop_at(pending, semaphore.participants())).await);
        drop(soon(drop_at(pending, semaphore.set_permits(2))).await);
        drop(soon(drop_at(pending, semaphore.try_acquire())).await);
        let limited = in_time(semaphore.acquire_within(2, Duration::from_millis(1)));
        drop(soon(drop_at(pending, limited)).await);
        assert_eq!(guard.state(), GuardState::Held);
        soon(guard.release()).await.unwrap();
    }
    let permits = soon(semaphore.acquire_many(2)).await.unwrap();
    soon(permits.release()).await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_lock_call_that_fails_or_times_out_leaves_no_node() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
    let limit = Duration::from_millis(5);
    assert!(soon(in_time(Mutex::new(&client, LOCK).lock_within(limit))).await.unwrap().is_none());
    children_are(&other, 1).await;
    let foreign = format!("{LOCK}/queue-0000000000");
    soon(other.create(&foreign, "", CreateMode::Persistent)).await.unwrap();
    let error = soon(Mutex::new(&client, LOCK).lock()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::OtherRecipe);
    children_are(&other, 2).await;
    soon(other.delete(&foreign, Version::ANY)).await.unwrap();
    drop(holder);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn no_watch_or_task_remains_after_a_lock_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = (tasks(), client.stats().watches);
    for round in 0..5 {
        let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().strict());
        let rw = ReadWriteLock::new(&client, "/locks/rw");
        let semaphore = Semaphore::with_shared_limit(&client, "/locks/s", "/locks/s-count", 2);
        let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
        let waiter = spawn(mutex.lock());
        children_are(&other, 2).await;
        if round % 2 == 0 {
            waiter.abort();
            drop(waiter.await);
            drop(holder);
        } else {
            drop(holder);
            drop(soon(waiter).await.unwrap().unwrap());
        }
        let several = MultiLock::new().mutex(&mutex).write(&rw);
        let several = soon(several.lock()).await.unwrap();
        drop((several.lost(), soon(semaphore.acquire_many(2)).await.unwrap(), several[0].states()));
    }
    fixture.nothing_left().await;
    soon(async {
        while (tasks(), client.stats().watches) != before {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_lock_works_after_its_parent_nodes_were_deleted() {
    let spec = InstanceSpec::new().container_checks(Duration::from_secs(60));
    let server = TestingServer::start_with(spec).await.unwrap();
    let (client, _wire) = connect(&server, T).await;
    let mutex = Mutex::new(&client, LOCK);
    let mut last = Zxid::ZERO;
    for _ in 0..3 {
        let guard = mutex.lock().await.unwrap();
        assert!(guard.token() > last && guard.path().ends_with("-0000000000"));
        last = guard.token();
        guard.release().await.unwrap();
        let deletion = async {
            while server.node("/locks").await.is_some() {
                tokio::time::sleep(T).await; // virtual: the clock is paused
            }
        };
        tokio::time::timeout(Duration::from_secs(3600), deletion).await.unwrap();
    }
    // Parents with a contender are not deleted.
    let guard = mutex.lock().await.unwrap();
    tokio::time::sleep(T * 20).await; // virtual: the clock is paused
    assert_eq!(guard.state(), GuardState::Held);
    guard.release().await.unwrap();
}

/// In kazoo, a contender remained if the connection was lost during a non-blocking acquire
/// (kazoo#732).
#[tokio::test]
async fn a_try_lock_leaves_no_node_after_a_lost_connection() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
    for op in [OpCode::Create2, OpCode::GetChildren, OpCode::Delete] {
        for cut in [Wire::cut_before_reply as fn(&Wire, OpCode), Wire::cut_before_arrival] {
            let (client, wire) = fixture.connect_wired().await;
            cut(&wire, op);
            assert!(soon(if_free(Mutex::new(&client, LOCK).try_lock())).await.unwrap().is_none());
            children_are(&other, 1).await;
        }
    }
    drop(holder);
    fixture.nothing_left().await;
}

/// kazoo used `exists`, which leaves a watch if the node does not exist any more (kazoo 9b0a793).
#[tokio::test]
async fn no_watch_remains_for_a_contender_that_has_already_left() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let (client, wire) = fixture.connect_wired().await;
    for _ in 0..5 {
        let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
        let lists = wire.count(OpCode::GetChildren);
        wire.hold_replies();
        let waiter = spawn(Mutex::new(&client, LOCK).lock());
        wire.until(OpCode::GetChildren, lists + 1).await;
        // The list that the client is about to receive still contains the holder.
        children_are(&other, 2).await;
        soon(other.sync("/")).await.unwrap();
        holder.release().await.unwrap();
        wire.resume();
        soon(waiter).await.unwrap().unwrap().release().await.unwrap();
        fixture.nothing_left().await;
    }
}

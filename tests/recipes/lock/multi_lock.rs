//! Several locks used as one, and one lock that its holder takes several times.

use std::time::Duration;

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Client, CreateMode, ErrorKind, Op, Outcome, Version};
use znode_recipes::{
    LockErrorKind, LockOptions, LostReason, MultiLock, Mutex, ReadWriteLock, ReentrantGuard,
};
use znode_tests::support::{if_free, in_time, spawn};

use crate::fixture::{Fixture, LOCK, delete, disconnect, drop_at, is_pending, soon};

const PATHS: [&str; 3] = ["/locks/a", "/locks/b", "/locks/c"];

fn all(client: &Client) -> MultiLock {
    let [a, b, c] = PATHS;
    MultiLock::new()
        .write(&ReadWriteLock::new(client, c))
        .mutex(&Mutex::new(client, a))
        .read(&ReadWriteLock::new(client, b))
}

/// Waits until none of the locks has a contender.
async fn all_are_free(client: &Client) {
    for path in PATHS {
        soon(async {
            while let Ok((children, _, watcher)) = client.get_children_watched(path).await
                && !children.is_empty()
            {
                watcher.await.unwrap();
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_multi_lock_holds_all_its_locks_or_none() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(all(&client).lock()).await.unwrap();
    let paths: Vec<_> = guard.iter().map(|guard| guard.lock_path().to_owned()).collect();
    assert_eq!(paths, PATHS, "in the order of their paths");
    assert!(soon(if_free(all(&other).try_lock())).await.unwrap().is_none());
    assert!(soon(if_free(Mutex::new(&other, PATHS[0]).try_lock())).await.unwrap().is_none());
    drop(soon(ReadWriteLock::new(&other, PATHS[1]).try_read()).await.unwrap());
    assert!(
        soon(if_free(ReadWriteLock::new(&other, PATHS[2]).try_read())).await.unwrap().is_none()
    );
    let waiter = spawn(all(&other).lock());
    soon(guard.release()).await.unwrap();
    drop(soon(waiter).await.unwrap().unwrap());
    all_are_free(&other).await;
    // If another client holds one of the locks, none of them can be taken.
    let last = soon(ReadWriteLock::new(&other, PATHS[2]).read()).await.unwrap();
    for limit in [Duration::ZERO, Duration::from_millis(20)] {
        assert!(soon(in_time(all(&client).lock_within(limit))).await.unwrap().is_none());
        drop(soon(Mutex::new(&other, PATHS[0]).lock()).await.unwrap());
    }
    drop(last);
    drop(soon(in_time(all(&client).lock_within(Duration::MAX))).await.unwrap().unwrap());
    all_are_free(&other).await;
    let none = soon(MultiLock::new().lock()).await.unwrap();
    assert_eq!(soon(none.run(async { 7 })).await.unwrap(), 7);
    soon(none.release()).await.unwrap();
}

/// Each client lists the locks in a different order. If the clients took the locks in these orders,
/// they would deadlock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_of_locks_in_a_multi_lock_cannot_cause_a_deadlock() {
    let fixture = Fixture::start().await;
    let clients = join_all((0..3).map(|_| fixture.connect())).await;
    let tasks = clients.iter().enumerate().map(|(first, client)| {
        let client = client.clone();
        spawn(async move {
            for _ in 0..10 {
                let locks = (0..3).fold(MultiLock::new(), |locks, at| {
                    locks.mutex(&Mutex::new(&client, PATHS[(first + at) % 3]))
                });
                locks.lock().await.unwrap().release().await.unwrap();
            }
        })
    });
    for task in soon(join_all(tasks)).await {
        task.unwrap();
    }
    all_are_free(&clients[0]).await;
}

#[tokio::test]
async fn failed_multi_lock_releases_its_locks_in_reverse_order() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create("/closed", "", CreateMode::Persistent)).await.unwrap();
    soon(client.set_acl("/closed", &[znode::Acl::read_only()], Version::ANY)).await.unwrap();
    let lock = |path: &str| Mutex::new(&client, path);
    let locks = [&lock("/z"), &lock("/closed"), &lock("/b"), &lock("/a")];
    let locks = locks.into_iter().fold(MultiLock::new(), MultiLock::mutex);
    let error = soon(locks.lock()).await.unwrap_err();
    assert_eq!(error.path(), Some("/closed"));
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoAuth);
    assert_eq!(soon(client.exists("/z")).await.unwrap(), None, "a later lock was requested");
    for path in ["/a", "/b"] {
        assert!(soon(client.get_children(path)).await.unwrap().is_empty());
    }
    assert_eq!(wire.count(OpCode::Delete), 2);
    // The lock that was taken last is released first.
    let [a, b] = ["/a", "/b"].map(|path| client.exists(path));
    let (a, b) = (soon(a).await.unwrap().unwrap(), soon(b).await.unwrap().unwrap());
    assert!(b.pzxid < a.pzxid);
}

/// The call fails without a request.
#[tokio::test]
async fn multi_lock_cannot_contain_the_same_lock_twice() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let below = client.with_chroot("/locks").unwrap();
    let before = wire.requests();
    let locks = MultiLock::new().mutex(&Mutex::new(&client, "/locks/one"));
    let locks = locks.read(&ReadWriteLock::new(&below, "/one"));
    let error = soon(locks.lock()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Duplicate);
    assert_eq!(wire.requests(), before);
}

#[tokio::test]
async fn waiting_multi_lock_fails_if_one_of_its_locks_is_lost() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let last = soon(Mutex::new(&other, PATHS[2]).lock()).await.unwrap();
    let both = MultiLock::new().mutex(&Mutex::new(&client, PATHS[0]));
    let both = both.mutex(&Mutex::new(&client, PATHS[2]));
    let waiter = spawn(both.lock());
    soon(async {
        while soon(Mutex::new(&other, PATHS[2]).participants()).await.unwrap().len() < 2 {
            other.sync("/").await.unwrap();
        }
    })
    .await;
    let first = soon(Mutex::new(&other, PATHS[0]).participants()).await.unwrap().remove(0);
    delete(&other, &first).await.unwrap();
    let error = soon(waiter).await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.path()), (LockErrorKind::LockLost, Some(PATHS[0])));
    drop(last);
    all_are_free(&other).await;
}

#[tokio::test]
async fn guarded_writes_of_a_multi_lock_fail_if_one_of_its_locks_is_lost() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for at in 0..3 {
        let guard = soon(all(&client).lock()).await.unwrap();
        let writer = guard.client().unwrap();
        let name = format!("/n{at}");
        soon(writer.create(&name, "", CreateMode::Persistent)).await.unwrap();
        let error = soon(
            writer
                .multi([Op::set_data(&name, "", Version::ANY), Op::delete("/none", Version::ANY)]),
        );
        let error = error.await.unwrap_err();
        assert_eq!((error.kind(), error.op_index()), (LockErrorKind::Client, Some(1)));
        assert_eq!(soon(guard.run(async { 7 })).await.unwrap(), 7);
        let work = spawn({
            let writer = writer.clone();
            async move { writer.set_data("/none", "", Version::ANY).await }
        });
        assert_eq!(soon(work).await.unwrap().unwrap_err().op_index(), Some(0));
        delete(&other, guard[at].path()).await.unwrap();
        let error = soon(writer.set_data(&name, "", Version::ANY)).await.unwrap_err();
        assert_eq!((error.kind(), error.op_index()), (LockErrorKind::LockLost, None));
        assert_ne!(error.outcome(), Outcome::Unknown);
        assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
        let error = soon(guard.run(std::future::pending::<()>())).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::LockLost);
        let error = soon(guard.release()).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (LockErrorKind::LockLost, Some(PATHS[at])));
        all_are_free(&other).await;
    }
}

#[tokio::test]
async fn the_locks_of_a_multi_lock_can_have_different_chroots() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/locks", "", CreateMode::Persistent)).await.unwrap();
    let below = client.with_chroot("/locks").unwrap();
    let (above, below) = (Mutex::new(&client, "/locks/a"), Mutex::new(&below, "/b"));
    let guard = soon(MultiLock::new().mutex(&below).mutex(&above).lock()).await.unwrap();
    let writer = guard.client().unwrap();
    soon(writer.create("/n", "", CreateMode::Persistent)).await.unwrap();
    soon(guard.release()).await.unwrap();
    let elsewhere = Mutex::new(&client.with_chroot("/locks").unwrap(), "/");
    let guard = soon(MultiLock::new().mutex(&elsewhere).mutex(&Mutex::new(&client, "/z")).lock());
    let error = guard.await.unwrap().client().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::InvalidPath);
}

#[tokio::test]
async fn futures_of_a_multi_lock_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for releases in [false, true] {
        for pending in 1..100 {
            let client = fixture.connect().await;
            let is_complete = if releases {
                let guard = soon(all(&client).lock()).await.unwrap();
                soon(drop_at(pending, guard.release())).await.is_some()
            } else {
                soon(drop_at(pending, all(&client).lock())).await.is_some()
            };
            soon(all(&other).lock()).await.unwrap().release().await.unwrap();
            all_are_free(&other).await;
            if is_complete {
                assert!(pending > if releases { 1 } else { 2 }, "nothing was dropped");
                break;
            }
        }
    }
}

#[tokio::test]
async fn holder_of_a_reentrant_guard_can_take_the_same_lock_again() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let first = ReentrantGuard::from(guard);
    let second = first.reenter().unwrap();
    let third = second.reenter().unwrap();
    assert_eq!((first.token(), first.depth()), (third.token(), 3));
    assert!(!soon(first.release()).await.unwrap());
    drop(third);
    let mut waiter = spawn(Mutex::new(&other, LOCK).lock());
    crate::fixture::children_are(&other, 2).await;
    assert!(is_pending(&mut waiter));
    soon(second.client().create("/a", "", CreateMode::Persistent)).await.unwrap();
    assert!(soon(second.release()).await.unwrap());
    let first = ReentrantGuard::from(soon(waiter).await.unwrap().unwrap());
    delete(&client, first.path()).await.unwrap();
    soon(first.lost()).await;
    assert_eq!(first.reenter().unwrap_err().kind(), LockErrorKind::LockLost);
    let error = soon(first.release()).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn guarded_writes_of_a_multi_lock_can_wait_for_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let guard = soon(all(&client).lock()).await.unwrap();
    let writer = guard.client().unwrap().with_grace(Duration::from_secs(60));
    disconnect(&client, &wire).await;
    let mut deferred = writer.create("/a", "", CreateMode::Persistent);
    assert!(is_pending(&mut deferred));
    wire.admit();
    soon(deferred).await.unwrap();
    soon(guard.release()).await.unwrap();
}

#[tokio::test]
async fn a_multi_lock_uses_the_shortest_grace_period_of_its_locks() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let with = |path: &str, ms| {
        let grace = LockOptions::new().grace(Duration::from_millis(ms));
        Mutex::new(&client, path).with_options(grace)
    };
    let both = MultiLock::new().mutex(&with("/locks/a", 20)).mutex(&with("/locks/b", 60_000));
    let guard = soon(both.lock()).await.unwrap();
    let writer = guard.client().unwrap();
    disconnect(&client, &wire).await;
    let error = soon(writer.create("/a", "", CreateMode::Persistent)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (LockErrorKind::Suspect, Outcome::NotSent));
    wire.admit();
    soon(guard.release()).await.unwrap();
}

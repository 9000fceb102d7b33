//! Futures that are dropped at every await. No node is left over, and no other client is blocked.

use std::future::Future;
use std::time::Duration;

use znode::proto::OpCode;
use znode::{Client, Version};
use znode_recipes::{Guard, LockError, Mutex};

use crate::fixture::{Fixture, LOCK, delete, drop_at, make_lock, soon};
use znode_tests::support::{Wire, if_free, in_time, spawn};

/// An upper limit for the number of awaits in any call of a lock.
const AWAITS_MAX: usize = 100;

/// Checks that another client gets the lock at once, and that no node is left over.
async fn is_free(fixture: &Fixture, other: &Client) {
    soon(Mutex::new(other, LOCK).lock()).await.unwrap().release().await.unwrap();
    fixture.nothing_left().await;
}

/// Drops a future at its first await, the next future at its second await, and so on until a future
/// completes. Returns how often the completed future was polled.
async fn drop_at_every_await<F, T>(fixture: &Fixture, mut make: impl FnMut() -> F) -> usize
where
    F: Future<Output = Result<T, LockError>>,
{
    let other = fixture.connect().await;
    for pending in 1..AWAITS_MAX {
        let output = soon(drop_at(pending, make())).await;
        let is_complete = output.is_some();
        drop(output.transpose().unwrap());
        is_free(fixture, &other).await;
        if is_complete {
            return pending;
        }
    }
    panic!("the operation never completes");
}

#[tokio::test]
async fn the_future_of_lock_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let mutex = Mutex::new(&client, LOCK);
    let awaits = drop_at_every_await(&fixture, || mutex.lock()).await;
    assert!(awaits > 1, "nothing was dropped");
}

#[tokio::test]
async fn the_future_of_lock_can_be_dropped_while_it_creates_parents() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for pending in 1..AWAITS_MAX {
        let client = fixture.connect().await;
        let lock = Mutex::new(&client, LOCK).lock();
        let output = soon(drop_at(pending, lock)).await;
        let is_complete = output.is_some();
        drop(output);
        is_free(&fixture, &other).await;
        for path in [LOCK, "/locks"] {
            delete(&other, path).await.unwrap();
        }
        if is_complete {
            assert!(pending > 3, "nothing was dropped");
            return;
        }
    }
    panic!("the operation never completes");
}

#[tokio::test]
async fn the_future_of_try_lock_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let mutex = Mutex::new(&client, LOCK);
    drop_at_every_await(&fixture, || mutex.try_lock()).await;
    let guard = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
    for pending in 1..AWAITS_MAX {
        let output = soon(drop_at(pending, if_free(mutex.try_lock()))).await;
        let Some(output) = output else { continue };
        assert!(output.unwrap().is_none());
        assert!(pending > 2, "nothing was dropped");
        break;
    }
    drop(guard);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_waiting_lock_call_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for pending in 1..AWAITS_MAX {
        let (client, wire) = fixture.connect_wired().await;
        let holder = soon(Mutex::new(&other, LOCK).lock()).await.unwrap();
        // The holder releases the lock once the other client waits for it. If the future of that
        // client is dropped earlier, the abort below releases the lock.
        let release = spawn(async move {
            wire.until(OpCode::GetData, 1).await;
            holder.release().await.unwrap();
        });
        let output = soon(drop_at(pending, Mutex::new(&client, LOCK).lock())).await;
        let is_complete = output.is_some();
        drop(output.transpose().unwrap());
        release.abort();
        is_free(&fixture, &other).await;
        if is_complete {
            assert!(pending > 2, "nothing was dropped");
            return;
        }
    }
    panic!("the operation never completes");
}

#[tokio::test]
async fn the_future_of_lock_can_be_dropped_after_a_lost_reply() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    make_lock(&other).await;
    for (op, cut) in [
        (OpCode::Create2, Wire::cut_before_reply as fn(&Wire, OpCode)),
        (OpCode::Create2, Wire::cut_before_arrival),
        (OpCode::GetChildren, Wire::cut_before_reply),
        (OpCode::GetChildren, Wire::cut_before_arrival),
    ] {
        for pending in 1..AWAITS_MAX {
            let (client, wire) = fixture.connect_wired().await;
            cut(&wire, op);
            let output = soon(drop_at(pending, Mutex::new(&client, LOCK).lock())).await;
            let is_complete = output.is_some();
            drop(output.transpose().unwrap());
            is_free(&fixture, &other).await;
            if is_complete {
                assert!(pending > 2, "nothing was dropped");
                break;
            }
        }
    }
}

#[tokio::test]
async fn the_future_of_release_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let other = fixture.connect().await;
    for is_cut in [false, true] {
        for pending in 0..AWAITS_MAX {
            let (client, wire) = fixture.connect_wired().await;
            let guard: Guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
            if is_cut {
                wire.cut_before_reply(OpCode::Delete);
            }
            let release = guard.release();
            let output = if pending == 0 {
                drop(release);
                None
            } else {
                soon(drop_at(pending, release)).await
            };
            is_free(&fixture, &other).await;
            if let Some(released) = output {
                released.unwrap();
                assert!(pending > 1, "nothing was dropped");
                break;
            }
        }
    }
    drop(client);
}

#[tokio::test]
async fn a_guarded_write_takes_effect_even_if_its_future_is_dropped() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    drop(guard.client().create("/a", "x", znode::CreateMode::Persistent));
    drop(guard.client().set_data("/a", "y", Version::ANY));
    let (data, _) = soon(client.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"y");
    guard.release().await.unwrap();
}

/// The pending lock call is dropped, too.
#[tokio::test]
async fn no_lock_node_remains_after_the_client_is_dropped() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let lock = spawn(in_time(Mutex::new(&client, LOCK).lock_within(Duration::MAX)));
    drop(client);
    wire.until(OpCode::Create2, 1).await;
    lock.abort();
    fixture.nothing_left().await;
    wire.until(OpCode::CloseSession, 1).await;
}

//! Locks, barriers, counters, values and queues of a client that compresses its data. A lock's own
//! nodes are not compressed, but data that is written under the lock is. These tests need the
//! feature `gzip`.

use std::time::Duration;

use futures::StreamExt;
use znode::{ConnectOptions, CreateMode, Version};
use znode_recipes::{
    AtomicValue, Barrier, Counter, DoubleBarrier, LockOptions, Mutex, Queue, Semaphore,
};
use znode_tests::support::{in_time, spawn};

use crate::fixture::{Fixture, LOCK, children_are, delete, make_lock, soon, supervise};

#[tokio::test]
async fn a_lock_works_for_clients_with_and_without_compression() {
    let fixture = Fixture::start().await;
    let (plain, other) = (fixture.connect().await, fixture.connect().await);
    make_lock(&plain).await;
    let client = plain.with_compression();
    let theirs = format!("{LOCK}/_c_x-lock-");
    let theirs = other.create(&theirs, "10.0.0.1", CreateMode::EphemeralSequential);
    let theirs = soon(theirs).await.unwrap().path;
    let options = LockOptions::new().data("me");
    let waiter = spawn(Mutex::new(&client, LOCK).with_options(options).lock());
    children_are(&other, 2).await;
    delete(&other, &theirs).await.unwrap();
    let guard = soon(waiter).await.unwrap().unwrap();
    let (data, _) = soon(plain.get_data(guard.path())).await.unwrap();
    assert_eq!(&data[..], b"me");
    // Curator's revocation is not compressed, either.
    let revoked = guard.revoked();
    soon(plain.set_data(guard.path(), "__REVOKE__", Version::ANY)).await.unwrap();
    soon(revoked).await;
    soon(guard.client().create("/a", "written", CreateMode::Persistent)).await.unwrap();
    let (data, _) = soon(client.get_data("/a")).await.unwrap();
    assert_eq!(&data[..], b"written");
    let (data, _) = soon(plain.get_data("/a")).await.unwrap();
    assert_ne!(&data[..], b"written");
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_compressing_client_does_not_compress_the_limit_of_a_semaphore() {
    let fixture = Fixture::start().await;
    let plain = fixture.connect().await;
    let client = plain.with_compression();
    let semaphore = Semaphore::with_shared_limit(&client, "/s", "/s-count", 3);
    let permits = soon(semaphore.acquire_many(3)).await.unwrap();
    let (data, _) = soon(plain.get_data("/s-count")).await.unwrap();
    assert_eq!(&data[..], [0, 0, 0, 3]);
    drop(permits);
    drop(soon(Semaphore::with_shared_limit(&plain, "/s", "/s-count", 1).acquire()).await.unwrap());
}

/// Atomic values are stored compressed, and counters uncompressed.
#[tokio::test]
async fn compressing_supervisor_can_read_counters_and_atomic_values() {
    let fixture = Fixture::start().await;
    let (supervisor, _wire) = supervise(&fixture, ConnectOptions::new()).await;
    let packed = supervisor.with_compression();
    soon(Counter::<i32>::supervised(&packed, "/limit").add(7)).await.unwrap();
    soon(AtomicValue::supervised(&packed, "/motto").set("festina lente")).await.unwrap();
    let mut limits = Counter::<i32>::supervised(&packed, "/limit").values();
    assert_eq!(soon(limits.next()).await.unwrap().unwrap(), 7);
    let mut mottoes = AtomicValue::supervised(&packed, "/motto").values();
    let motto = soon(mottoes.next()).await.unwrap().unwrap();
    assert_eq!(motto.as_deref(), Some(&b"festina lente"[..]));
}

/// Curator and kazoo write uncompressed data into the nodes of their barriers.
#[tokio::test]
async fn compressing_client_waits_at_barriers_of_other_programs() {
    const WAIT: Duration = Duration::from_millis(20);

    let fixture = Fixture::start().await;
    let plain = fixture.connect().await;
    let client = plain.with_compression();
    soon(plain.create("/gate", "10.0.0.1", CreateMode::Persistent)).await.unwrap();
    assert!(
        soon(in_time(Barrier::new(&client, "/gate").wait_within(WAIT))).await.unwrap().is_none()
    );

    soon(plain.create("/double", "", CreateMode::Persistent)).await.unwrap();
    let member = "/double/0f8fad5bd9cb469fa16570867728950e";
    soon(plain.create(member, "host-1", CreateMode::Ephemeral)).await.unwrap();
    let inside = soon(DoubleBarrier::new(&client, "/double", 2).unwrap().enter()).await.unwrap();
    assert!(
        soon(in_time(inside.leave_within(WAIT))).await.unwrap().is_none(),
        "the other member is still inside"
    );
}

/// Otherwise, the workers of the other queue could not read the item.
#[tokio::test]
async fn item_is_moved_in_the_form_of_its_new_queue() {
    let fixture = Fixture::start().await;
    let plain = fixture.connect().await;
    let (parcels, failed) = (Queue::new(&plain, "/parcels"), Queue::new(&plain, "/failed"));
    let orders = Queue::new(&plain.with_compression(), "/orders").with_dead_letters(&failed, 1);
    soon(orders.put_all(["a", "b"])).await.unwrap();
    soon(soon(orders.take()).await.unwrap().ack_and_put(&parcels, "parcel")).await.unwrap();
    soon(soon(orders.take()).await.unwrap().nack()).await.unwrap();
    for (queue, data) in [(&parcels, "parcel"), (&failed, "b")] {
        let item = soon(queue.try_take()).await.unwrap().expect("the item can be read");
        assert_eq!(item.data(), data.as_bytes());
    }
}

//! Connections that break at random while several clients contend. Guarded writes of two holders
//! never interleave, and no node is left over.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex as StdMutex};

use futures::future::join_all;
use znode::__private::Random;
use znode::{Client, ConnectOptions, CreateMode, ErrorKind, Outcome, Version, Zxid};
use znode_recipes::{Guard, LockErrorKind, Mutex, ReadWriteLock, Semaphore, Upgrade};

use crate::fixture::{Fixture, LOCK, soon};
use znode_tests::support::{Task, Wire, given_seed, spawn};

const CLIENTS: u64 = 4;
const TURNS: u64 = 30;

/// Reads the record and writes to it twice through the guard, so that a write of another holder in
/// between would be noticed. Returns `None` if it is unknown whether a write has taken effect.
async fn write_twice(client: &Client, guard: &Guard) -> Option<bool> {
    let (_, stat) = client.get_data("/record").await.ok()?;
    let token = guard.token().0.to_string();
    for step in 0..2 {
        let version = Version(stat.version.0 + step);
        match guard.client().set_data("/record", &token, version).await {
            Ok(_) => {}
            Err(error) if error.outcome() == Outcome::Unknown => return None,
            Err(error) if error.kind() == LockErrorKind::LockLost => return None,
            Err(error) => {
                let kind = error.client_error().unwrap().kind();
                assert_ne!(kind, ErrorKind::BadVersion, "another client has written: {error}");
                return None;
            }
        }
    }
    Some(true)
}

async fn contend(client: Client, wire: Wire, mut random: Random, done: Arc<StdMutex<Vec<Zxid>>>) {
    let mutex = Mutex::new(&client, LOCK);
    for _ in 0..TURNS {
        if random.once_in(3) {
            wire.cut();
        }
        let lock = mutex.lock();
        if random.once_in(5) {
            let pending = if random.once_in(2) { 1 } else { 3 };
            drop(crate::fixture::drop_at(pending, lock).await);
            continue;
        }
        let guard = lock.await.unwrap();
        if random.once_in(4) {
            wire.cut();
        }
        if write_twice(&client, &guard).await.is_some() {
            done.lock().unwrap().push(guard.token());
        }
        if random.once_in(4) {
            wire.cut();
        }
        if random.once_in(2) {
            guard.release().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guarded_writes_never_interleave_while_connections_break() {
    let (seed, fixture) = (seed(), Fixture::start().await);
    let observer = fixture.connect().await;
    soon(observer.create("/record", "", CreateMode::Persistent)).await.unwrap();
    let done = Arc::new(StdMutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for number in 0..CLIENTS {
        let options = ConnectOptions::new().seed(seed ^ number);
        let (client, wire) = fixture.connect_wired_with(options).await;
        let random = Random::new(seed.wrapping_add(number << 32));
        tasks.push(spawn(contend(client, wire, random, Arc::clone(&done))));
    }
    finish(tasks).await;
    let done = done.lock().unwrap().clone();
    assert!(done.len() > 10, "too few writes were done");
    assert!(done.is_sorted_by(|earlier, later| earlier < later), "{done:?}");
    fixture.nothing_left().await;
}

/// Reads the record twice. If the lock was held until the end, checks that no other client has
/// written between the two reads.
async fn read_twice(client: &Client, guard: &Guard) {
    let Ok((_, first)) = client.get_data("/record").await else { return };
    let Ok((_, second)) = client.get_data("/record").await else { return };
    if guard.renew().await.is_ok() {
        assert_eq!(first.version, second.version, "another client has written beside a reader");
    }
}

async fn read_and_write(client: Client, wire: Wire, mut random: Random, done: Arc<AtomicUsize>) {
    let lock = ReadWriteLock::new(&client, LOCK);
    for _ in 0..TURNS {
        if random.once_in(3) {
            wire.cut();
        }
        if random.once_in(8) {
            drop(crate::fixture::drop_at(2, lock.write()).await);
        } else if random.once_in(2) {
            let writer = lock.write().await.unwrap();
            done.fetch_add(1, Ordering::SeqCst);
            write_twice(&client, &writer).await;
            if random.once_in(3) {
                wire.cut();
            }
            if random.once_in(3) {
                drop(crate::fixture::drop_at(2, writer.downgrade()).await);
            } else {
                let reader = writer.downgrade().await.unwrap();
                read_twice(&client, &reader).await;
            }
        } else {
            let reader = lock.read().await.unwrap();
            read_twice(&client, &reader).await;
            if random.once_in(3) {
                wire.cut();
            }
            if random.once_in(4) {
                drop(crate::fixture::drop_at(2, reader.try_upgrade()).await);
                continue;
            }
            match reader.try_upgrade().await.unwrap() {
                Upgrade::Done(writer) => {
                    done.fetch_add(1, Ordering::SeqCst);
                    write_twice(&client, &writer).await;
                }
                Upgrade::Refused(reader) => read_twice(&client, &reader).await,
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_and_writers_exclude_each_other_while_connections_break() {
    let (seed, fixture, done) = (seed(), Fixture::start().await, Arc::new(AtomicUsize::new(0)));
    let observer = fixture.connect().await;
    soon(observer.create("/record", "", CreateMode::Persistent)).await.unwrap();
    let mut tasks = Vec::new();
    for number in 0..CLIENTS {
        let options = ConnectOptions::new().seed(seed ^ number);
        let (client, wire) = fixture.connect_wired_with(options).await;
        let random = Random::new(seed.wrapping_add(number << 32));
        tasks.push(spawn(read_and_write(client, wire, random, Arc::clone(&done))));
    }
    finish(tasks).await;
    assert!(done.load(Ordering::SeqCst) > 20, "too few writes were done");
    drop(soon(ReadWriteLock::new(&observer, LOCK).write()).await.unwrap());
    fixture.nothing_left().await;
}

async fn take_permits(client: Client, wire: Wire, mut random: Random, observer: Client) {
    const PERMITS: usize = 3;

    let semaphore = Semaphore::new(&client, "/limits/one", 3);
    for _ in 0..TURNS {
        if random.once_in(3) {
            wire.cut();
        }
        let count = 1 + u32::from(random.once_in(2)) + u32::from(random.once_in(2));
        if random.once_in(4) {
            drop(crate::fixture::drop_at(4, semaphore.acquire_many(count)).await);
            continue;
        }
        let permits = semaphore.acquire_many(count).await.unwrap();
        let leases = observer.get_children("/limits/one/leases").await.unwrap();
        assert!(leases.len() <= PERMITS, "{leases:?}");
        for permit in permits.iter() {
            let name = permit.path().rsplit('/').next().unwrap();
            assert!(permit.state().is_lost() || leases.iter().any(|lease| lease == name));
        }
        if random.once_in(4) {
            wire.cut();
        }
        if random.once_in(2) {
            permits.release().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permits_are_limited_and_never_lost_while_connections_break() {
    let (seed, fixture) = (seed(), Fixture::start().await);
    let observer = fixture.connect().await;
    let mut tasks = Vec::new();
    for number in 0..CLIENTS {
        let options = ConnectOptions::new().seed(seed ^ number);
        let (client, wire) = fixture.connect_wired_with(options).await;
        let random = Random::new(seed.wrapping_add(number << 32));
        tasks.push(spawn(take_permits(client, wire, random, observer.clone())));
    }
    finish(tasks).await;
    let all = soon(Semaphore::new(&observer, "/limits/one", 3).acquire_many(3)).await.unwrap();
    soon(all.release()).await.unwrap();
}

/// Returns the seed in `ZNODE_TEST_SEED`, or else a random one, and prints it so that the run can
/// be repeated.
fn seed() -> u64 {
    let seed = given_seed().unwrap_or_else(|| RandomState::new().hash_one(()));
    println!("ZNODE_TEST_SEED={seed}");
    seed
}

async fn finish(tasks: Vec<Task<()>>) {
    let limit = std::time::Duration::from_secs(60);
    let ends = tokio::time::timeout(limit, join_all(tasks)).await;
    for end in ends.expect("all tasks end in time") {
        end.unwrap();
    }
}

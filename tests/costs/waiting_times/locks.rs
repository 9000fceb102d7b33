//! The time from a request until its lock or permit is granted.

use std::time::Duration;

use tokio::time::sleep;
use znode::Supervisor;
use znode_recipes::{Guard, LockError, LockOptions, MultiLock, Mutex, ReadWriteLock, Semaphore};

use super::service::Worker;
use super::{Arrivals, ROUND_TRIP, Scenario};
use crate::{PATH, SECOND};

/// Returns a third of the load that a lock can serve, if it is held for one round trip and changes
/// hands in `hand_over` round trips.
fn scenario(name: &'static str, hand_over: u32, median: u32, tail: u32) -> Scenario {
    let arrivals = Arrivals::Random(3 * (1 + hand_over) * ROUND_TRIP);
    Scenario { name, arrivals, median, tail }
}

/// Lets the tasks acquire the lock for each request.
fn check<H, G, F>(scenario: Scenario, open: fn(&Supervisor) -> H, acquire: fn(&H, &Worker) -> F)
where
    H: Clone + Send + 'static,
    G: Send + 'static,
    F: Future<Output = Result<G, LockError>> + Send + 'static,
{
    let work = |lock: H, worker: Worker| async move {
        loop {
            let arrived = worker.next_request().await;
            let acquiring = acquire(&lock, &worker);
            let _guard = acquiring.await.unwrap();
            worker.end_wait(arrived, Duration::ZERO);
            sleep(ROUND_TRIP).await;
        }
    };
    scenario.check(open, work, |_, board| board.request());
}

fn mutex(supervisor: &Supervisor) -> Mutex {
    Mutex::supervised(supervisor, PATH)
}

#[test]
fn mutex_is_granted_promptly() {
    check(scenario("Mutex", 2, 3, 15), mutex, |lock, _| lock.lock());
}

#[test]
fn strict_mutex_with_a_lock_delay_is_granted_promptly() {
    let open = |supervisor: &Supervisor| {
        mutex(supervisor).with_options(LockOptions::new().strict()).with_lock_delay(5 * SECOND)
    };
    check(scenario("strict Mutex", 6, 7, 35), open, |lock, _| lock.lock());
}

#[test]
fn read_write_lock_is_granted_promptly() {
    let open = |supervisor: &Supervisor| ReadWriteLock::supervised(supervisor, PATH);
    check(scenario("ReadWriteLock", 2, 3, 15), open, |lock, worker| {
        let lock = lock.clone();
        let is_writer = worker.task.is_multiple_of(2);
        async move {
            if is_writer {
                lock.write().await.map(Guard::from)
            } else {
                lock.read().await.map(Guard::from)
            }
        }
    });
}

#[test]
fn multi_lock_is_granted_promptly() {
    let open = |supervisor: &Supervisor| {
        let second = Mutex::supervised(supervisor, "/home/two");
        MultiLock::new().mutex(&mutex(supervisor)).mutex(&second)
    };
    check(scenario("MultiLock", 3, 4, 20), open, |locks, _| locks.lock());
}

#[test]
fn permit_of_a_semaphore_is_granted_promptly() {
    let open = |supervisor: &Supervisor| Semaphore::supervised(supervisor, PATH, 1);
    check(scenario("Semaphore", 3, 4, 20), open, |semaphore, _| semaphore.acquire());
}

//! Locks with hundreds of waiters on a narrow link: they recover from a stall, and keep their order.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};
use znode::Client;
use znode_recipes::{LockError, LockErrorKind, Mutex, ReadWriteLock, Semaphore};
use znode_testing::{ClusterSpec, Fault, Simulation, World};
use znode_tests::support::size;

use crate::slow_link::Link;

const LOCK: &str = "/lock";
const SECOND: Duration = Duration::from_secs(1);
const CALLS_PER_SECOND: u32 = 50;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Mutex,
    Writers,
    /// The first of each five calls is a writer.
    ReadWrite,
    /// Only the first call is a writer.
    Readers,
    Semaphore,
}

const KINDS: [Kind; 5] =
    [Kind::Mutex, Kind::Writers, Kind::ReadWrite, Kind::Readers, Kind::Semaphore];

/// Anything that holds a lock until it is dropped.
type Held = Box<dyn Send>;

impl Kind {
    /// Returns a call that waits for at most `limit`.
    fn call(
        self,
        client: &Client,
        number: u32,
        limit: Duration,
    ) -> BoxFuture<'static, Option<Held>> {
        fn held(result: Result<impl Send + 'static, LockError>) -> Option<Held> {
            match result {
                Ok(guard) => Some(Box::new(guard)),
                Err(error) if error.kind() == LockErrorKind::Timeout => None,
                Err(error) => panic!("{error}"),
            }
        }

        let read_write = ReadWriteLock::new(client, LOCK);
        match self {
            Self::Mutex => Mutex::new(client, LOCK).lock_within(limit).map(held).boxed(),
            Self::ReadWrite if !number.is_multiple_of(5) => {
                read_write.read_within(limit).map(held).boxed()
            }
            Self::Readers if number > 0 => read_write.read_within(limit).map(held).boxed(),
            Self::Writers | Self::ReadWrite | Self::Readers => {
                read_write.write_within(limit).map(held).boxed()
            }
            Self::Semaphore => {
                Semaphore::new(client, LOCK, 1).acquire_within(1, limit).map(held).boxed()
            }
        }
    }
}

/// How the calls of a load end if they do not get the lock.
#[derive(Debug, Clone, Copy)]
enum Ending {
    Timeout(Duration),
    Cancellation(Duration),
    Never,
}

/// What makes the calls of a load pile up.
#[derive(Debug, Clone, Copy)]
enum Stall {
    /// A holder keeps the lock.
    Holder,
    /// The link holds back all replies, for 15 s.
    Link,
}

fn simulate<T>(test: impl AsyncFn(World, Link) -> T) -> T {
    let test = &test;
    Simulation::new(1).cluster(ClusterSpec::new(1)).without_sockets().run(|world| async move {
        let link = Link::new(&world);
        test(world, link).await
    })
}

/// Lets calls arrive at random processes, during and after a stall of 30 s. Asserts that 30 s after
/// it, nine of ten calls get the lock. The small form halves these times for a holder.
fn assert_recovery(kind: Kind, processes: usize, stall: Stall, ending: Ending) {
    let (released_at, counted_from) = match stall {
        Stall::Holder => (size(15, 30), size(30, 60)),
        Stall::Link => (0, 45),
    };
    let counted = counted_from..counted_from + 5;
    let granted = simulate(async |world, link| {
        let clients = join_all((0..processes).map(|_| link.client(&world))).await;
        let mut holder = kind.call(&world.connect().await.unwrap(), 0, SECOND).await;
        let granted = Arc::new(AtomicU32::new(0));
        if let Stall::Link = stall {
            *link.free_at.lock().unwrap() += 15 * SECOND;
        }

        for number in 1..(counted.end + 10) * CALLS_PER_SECOND {
            let second = number / CALLS_PER_SECOND;
            if second == released_at {
                drop(holder.take());
            }

            let (limit, cancelled_after) = match ending {
                Ending::Timeout(limit) => (limit, Duration::MAX),
                Ending::Cancellation(after) => (Duration::MAX, after),
                Ending::Never => (Duration::MAX, Duration::MAX),
            };
            let client = &clients[world.random_below(processes)];
            let call = timeout(cancelled_after, kind.call(client, number, limit));
            let granted = Arc::clone(&granted);
            let is_counted = counted.contains(&second);
            tokio::spawn(async move {
                if matches!(call.await, Ok(Some(_))) && is_counted {
                    granted.fetch_add(1, Ordering::Relaxed);
                }
            });
            sleep(SECOND / CALLS_PER_SECOND).await; // virtual: the clock is paused
        }
        granted.load(Ordering::Relaxed)
    });

    let percent = 100 * granted / (5 * CALLS_PER_SECOND);
    println!("{kind:?}, {processes} processes, {stall:?}, {ending:?}: {percent} % of the calls");
    assert!(percent >= 90);
}

#[test]
fn each_kind_of_lock_recovers_from_a_stall() {
    // The large form takes minutes without optimization.
    let is_large = znode_tests::support::scale() >= 50;
    for kind in KINDS {
        for &processes in if is_large { &[1, 3, 20, 50, 100][..] } else { &[3] } {
            assert_recovery(kind, processes, Stall::Holder, Ending::Timeout(10 * SECOND));
        }
    }
}

#[test]
fn lock_of_a_hundred_processes_recovers_from_a_stall() {
    assert_recovery(Kind::Mutex, 100, Stall::Holder, Ending::Timeout(10 * SECOND));
}

/// Readers reach their timeouts faster than their lists arrive, just as the writer leaves.
#[test]
fn readers_of_one_process_recover_from_a_stall() {
    assert_recovery(Kind::Readers, 1, Stall::Holder, Ending::Timeout(10 * SECOND));
}

/// Each reader finds the lock free, and is cancelled by its timeout while its list is in flight.
#[test]
fn readers_recover_from_a_stall_of_the_network() {
    for kind in [Kind::Readers, Kind::ReadWrite] {
        assert_recovery(kind, size(3, 20), Stall::Link, Ending::Timeout(10 * SECOND));
    }
}

/// Each call is cancelled just before its turn.
#[test]
fn lock_recovers_if_its_calls_are_cancelled() {
    assert_recovery(Kind::Mutex, 1, Stall::Holder, Ending::Cancellation(9 * SECOND));
}

#[test]
fn lock_recovers_if_its_calls_have_no_timeout() {
    assert_recovery(Kind::Mutex, 1, Stall::Holder, Ending::Never);
}

#[test]
fn long_queue_behind_a_slow_holder_keeps_its_order_across_processes() {
    simulate(async |world, _| {
        let clients = [world.connect().await.unwrap(), world.connect().await.unwrap()];
        let holder = Mutex::new(&clients[0], LOCK).lock().await.unwrap();
        let order = RefCell::new(Vec::new());

        // Most calls belong to one process, and each third call gives up.
        let call = async |number: u32| {
            sleep(number * SECOND / 5).await; // virtual: the clock is paused
            let client = &clients[usize::from(number.is_multiple_of(7))];
            let limit = if number.is_multiple_of(3) { SECOND } else { 100 * SECOND };
            if let Some(_held) = Kind::Mutex.call(client, number, limit).await {
                order.borrow_mut().push(number);
            }
        };
        let stall = async {
            sleep(30 * SECOND).await; // virtual: the clock is paused
            drop(holder);
        };
        tokio::join!(join_all((0..120).map(call)), stall);

        let expected: Vec<u32> = (0..120).filter(|number| number % 3 != 0).collect();
        assert_eq!(order.into_inner(), expected);
    });
}

/// Each of the 72 workers waits for about 7.5 s of its timeout of 10 s.
#[test]
fn short_delay_starves_no_pool_of_workers() {
    let [first, second, timeouts] = simulate(async |world, _| {
        let clients = [world.connect().await.unwrap(), world.connect().await.unwrap()];
        let counts = RefCell::new([0_u32; 3]);
        let work = async |worker: u32| {
            let process = worker as usize % 2;
            sleep(worker * SECOND / 1000).await; // virtual: the clock is paused
            while world.elapsed() < 120 * SECOND {
                let held = Kind::Mutex.call(&clients[process], 0, 10 * SECOND).await;
                counts.borrow_mut()[if held.is_some() { process } else { 2 }] += 1;
                sleep(SECOND / 10).await; // virtual: the clock is paused
            }
        };
        let delay = async {
            sleep(38 * SECOND).await; // virtual: the clock is paused
            for process in 0..2 {
                world.apply(Fault::SlowLink(process, Duration::from_millis(75))).await;
            }
            sleep(2 * SECOND).await; // virtual: the clock is paused
            world.apply(Fault::MendAll).await;
            sleep(30 * SECOND).await; // virtual: the clock is paused
            counts.take();
        };
        tokio::join!(join_all((0..72).map(work)), delay);
        counts.take()
    });
    assert!(timeouts == 0 && first.min(second) > 250, "{first}, {second}, {timeouts}");
}

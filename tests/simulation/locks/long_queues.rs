//! Hundreds of calls in a few processes time out, are cancelled and downgrade, while replies are
//! lost, sessions expire and an operator deletes the lock's path. No two holders exclude each other.

use std::assert_matches;
use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, Supervisor, Version};
use znode_recipes::LockErrorKind::{LockLost, PlaceDeleted, Timeout};
use znode_recipes::{Guard, LockError, Mode, Mutex, ReadWriteLock, Semaphore};
use znode_testing::{Fault, World};

use crate::{assert_per_seed, seeds};

const LOCK: &str = "/lock";
const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const PROCESSES: usize = 3;
const CALLS: usize = 150;
const PERMITS: u32 = 3;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Mutex,
    ReadWrite,
    Semaphore,
}

/// Checks each grant against the guards that the calls have at that moment.
struct Checker {
    kind: Kind,
    /// A client without faults.
    observer: Client,
    holders: RefCell<Vec<(String, Mode)>>,
    grants: Cell<usize>,
}

impl Checker {
    /// Holds the lock for a moment. A holder can lose its node, so the servers decide who holds it.
    async fn hold(&self, world: &World, guard: &Guard) {
        let own = (guard.path().to_owned(), guard.mode());
        self.holders.borrow_mut().push(own.clone());
        self.grants.update(|grants| grants + 1);

        // Nodes never come back, so those that a transaction finds have existed since the grant.
        let holders = self.holders.borrow().clone();
        let mut remaining = Vec::new();
        for (path, mode) in holders {
            let checks = [&path, &own.0].map(|path| znode::Op::check(path, Version::ANY));
            if self.observer.retry_idempotent(|| self.observer.multi(checks.clone())).await.is_ok()
            {
                remaining.push((path, mode));
            }
        }
        let is_allowed = match self.kind {
            Kind::Semaphore => remaining.len() <= PERMITS as usize,
            _ => remaining.len() <= 1 || remaining.iter().all(|(_, mode)| *mode == Mode::Shared),
        };
        assert!(is_allowed, "{:?}: {remaining:?}", self.kind);

        world.random_pause(100 * MILLISECOND).await;
        self.holders.borrow_mut().retain(|holder| *holder != own);
    }

    async fn call(&self, world: &World, process: &Supervisor) -> Result<(), LockError> {
        let short = MILLISECOND * u32::try_from(world.random_below(8_000)).unwrap();
        let (limit, cancelled_after) = match world.random_below(3) {
            0 => (short, Duration::MAX),
            1 => (Duration::MAX, short),
            _ => (Duration::MAX, Duration::MAX),
        };

        let read_write = ReadWriteLock::supervised(process, LOCK);
        match self.kind {
            Kind::Mutex => {
                let call = Mutex::supervised(process, LOCK).lock_within(limit);
                let Ok(guard) = timeout(cancelled_after, call).await else { return Ok(()) };
                self.hold(world, &guard?).await;
            }
            Kind::Semaphore => {
                let call = Semaphore::supervised(process, LOCK, PERMITS).acquire_within(1, limit);
                let Ok(permits) = timeout(cancelled_after, call).await else { return Ok(()) };
                self.hold(world, &permits?[0]).await;
            }
            Kind::ReadWrite if world.random_below(2) == 0 => {
                let call = read_write.read_within(limit);
                let Ok(reader) = timeout(cancelled_after, call).await else { return Ok(()) };
                self.hold(world, &reader?.into()).await;
            }
            Kind::ReadWrite => {
                let call = read_write.write_within(limit);
                let Ok(writer) = timeout(cancelled_after, call).await else { return Ok(()) };
                let writer = writer?;
                self.hold(world, &writer).await;
                if world.random_below(2) == 0 {
                    self.hold(world, &writer.downgrade().await?.into()).await;
                }
            }
        }
        Ok(())
    }
}

async fn inject_faults(world: &World, operator: &Client) {
    for _ in 0..8 {
        world.random_pause(SECOND).await;
        let process = world.random_below(PROCESSES);
        let ahead = 1 + world.random_below(10) as u64;
        match world.random_below(8) {
            0 => world.apply(Fault::Expire(process)).await,
            // Calls create nodes meanwhile, so this can fail.
            1 => drop(operator.delete_all(LOCK).await),
            2..5 => {
                world.apply(Fault::CutAtRequest(process, world.requests(process) + ahead)).await;
            }
            _ => world.apply(Fault::CutAtReply(process, world.replies(process) + ahead)).await,
        }
    }
}

/// Returns the number of grants.
async fn run(world: World, kind: Kind) -> usize {
    let mut processes = Vec::new();
    for process in 0..PROCESSES {
        let options = world.linked(ConnectOptions::new());
        let supervisor = Supervisor::connect(options, &world.cluster().connect_string()).await;
        processes.push(supervisor.unwrap());
        let delay = MILLISECOND * u32::try_from(world.random_below(10)).unwrap();
        world.apply(Fault::SlowLink(process, delay)).await;
    }
    let observer = world.connect().await.unwrap();
    let checker = Checker { kind, observer, holders: RefCell::default(), grants: Cell::new(0) };

    // Each call ends, also those without a timeout.
    let call = async |_| {
        world.random_pause(2 * SECOND).await;
        if let Err(error) = checker.call(&world, &processes[world.random_below(PROCESSES)]).await {
            assert_matches!(error.kind(), Timeout | PlaceDeleted | LockLost, "{error}");
        }
    };
    tokio::join!(join_all((0..CALLS).map(call)), inject_faults(&world, &checker.observer));

    sleep(60 * SECOND).await; // virtual: the clock is paused
    for parent in [LOCK, "/lock/locks", "/lock/leases"] {
        let children = checker.observer.get_children(parent).await.unwrap_or_default();
        assert!(children.iter().all(|name| !name.starts_with("_c_")), "{kind:?}: {children:?}");
    }
    checker.grants.get()
}

fn check(kind: Kind) {
    let grants = Cell::new(0);
    seeds(|simulation| grants.set(grants.get() + simulation.run(|world| run(world, kind))));
    assert_per_seed(grants.get(), 30.0, "grants");
}

#[test]
fn long_queue_of_a_mutex_never_has_two_holders() {
    check(Kind::Mutex);
}

#[test]
fn long_queue_of_a_read_write_lock_never_has_a_writer_beside_another_holder() {
    check(Kind::ReadWrite);
}

#[test]
fn long_queue_of_a_semaphore_never_exceeds_its_limit() {
    check(Kind::Semaphore);
}

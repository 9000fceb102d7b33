//! With default options and Apache's timing, a holder stops before the next one begins, and keeps
//! its lock while the servers replace their leader.

use std::convert::Infallible;
use std::future::pending;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex as Cell};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::try_join_all;
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, CreateMode, Parents, Version};
use znode_recipes::{
    Candidacy, ColdStandby, Guard, HotStandby, LeaderEvent, LeaderLatch, LeaderSelector,
    LockOptions, LostReason, MultiLock, Mutex, Partitioner, PeriodicJob, Queue, ReadWriteLock,
    ReentrantGuard, Semaphore, ShareState,
};
use znode_testing::{Fault, InstanceSpec, Simulation, TestingServer, World};
use znode_tests::support::{Capture, Wire, size};

use crate::SECOND;

const STEP: Duration = Duration::from_millis(250);
const OUTAGE: Duration = Duration::from_secs(20);

/// The ways in which a holder is told that it holds.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Run,
    Lost,
    State,
    States,
    Reenter,
    Writer,
    Permit,
    MultiLock,
    IsLeader,
    Epoch,
    Events,
    Selector,
    HotStandby,
    ColdStandby,
    Job,
    PartRun,
    PartRecalled,
    Share,
    DeliveryRun,
    DeliveryLost,
}

const WAYS: [Way; 20] = [
    Way::Run,
    Way::Lost,
    Way::State,
    Way::States,
    Way::Reenter,
    Way::Writer,
    Way::Permit,
    Way::MultiLock,
    Way::IsLeader,
    Way::Epoch,
    Way::Events,
    Way::Selector,
    Way::HotStandby,
    Way::ColdStandby,
    Way::Job,
    Way::PartRun,
    Way::PartRecalled,
    Way::Share,
    Way::DeliveryRun,
    Way::DeliveryLost,
];

/// With whom a split leaves the holder.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Split {
    MinorityFollower,
    OldLeader,
    Nobody,
}

/// The beginning of the first step of an instance, and the end of its last one.
#[derive(Clone)]
struct Steps(World, Arc<Cell<Option<(Duration, Duration)>>>);

impl Steps {
    fn new(world: &World) -> Self {
        Self(world.clone(), Arc::default())
    }

    async fn step(&self) {
        let now = self.0.elapsed();
        self.1.lock().unwrap().get_or_insert((now, now)).1 = now + STEP;
        sleep(STEP).await; // virtual: the clock is paused
    }

    async fn forever<T>(self) -> T {
        loop {
            self.step().await;
        }
    }

    async fn until(self, end: impl Future) {
        tokio::select! {
            biased;
            _ = end => {}
            () = self.forever() => {}
        }
    }

    fn span(&self) -> Option<(Duration, Duration)> {
        *self.1.lock().unwrap()
    }
}

/// Works for as long as it is told that it holds. Returns `None` after an error.
async fn instance(way: Way, id: &str, client: Client, steps: Steps) -> Option<()> {
    let path = format!("/{way:?}");
    let mutex = Mutex::new(&client, &path);
    let lead = |_| steps.clone().forever::<ControlFlow<()>>();
    match way {
        Way::Run => mutex.lock().await.ok()?.run(steps.forever::<()>()).await.ok()?,
        Way::Lost => steps.until(mutex.lock().await.ok()?.lost()).await,
        Way::State => {
            let guard = mutex.lock().await.ok()?;
            while !guard.state().is_lost() {
                steps.step().await;
            }
        }
        Way::States => {
            let guard = mutex.lock().await.ok()?;
            let mut states = guard.states();
            steps.until(async { while states.recv().await.is_some() {} }).await;
        }
        Way::Reenter => {
            let guard = ReentrantGuard::from(mutex.lock().await.ok()?);
            while guard.reenter().is_ok() {
                steps.step().await;
            }
        }
        Way::Writer => {
            let guard = ReadWriteLock::new(&client, path).write().await.ok()?;
            steps.until(guard.lost()).await;
        }
        Way::Permit => {
            let permit = Semaphore::new(&client, path, 1).acquire().await.ok()?;
            steps.until(permit.lost()).await;
        }
        Way::MultiLock => {
            let guards = MultiLock::new().mutex(&mutex).lock().await.ok()?;
            guards.run(steps.forever::<()>()).await.ok()?;
        }
        Way::IsLeader | Way::Epoch => {
            let candidacy = LeaderLatch::new(&client, path).join();
            loop {
                let leads = match way {
                    Way::IsLeader => candidacy.is_leader(),
                    _ => candidacy.epoch().is_some(),
                };
                if leads {
                    steps.step().await;
                } else {
                    sleep(STEP).await; // virtual: the clock is paused
                }
            }
        }
        Way::Events => {
            let candidacy = LeaderLatch::new(&client, path).join();
            candidacy.until_leader().await.ok()?;
            let mut events = candidacy.events();
            let goes_on = |event| !matches!(event, LeaderEvent::Deposed { .. });
            steps.until(async { while events.recv().await.is_some_and(goes_on) {} }).await;
        }
        Way::Selector => LeaderSelector::new(&client, path).run(lead).await.ok()?,
        Way::HotStandby => {
            let lead = |_| steps.clone().forever::<ControlFlow<()>>();
            HotStandby::new(&client, path).run(lead).await.ok()?;
        }
        Way::ColdStandby => {
            client.ensure_path(&format!("{path}/job"), Parents::Persistent).await.ok()?;
            let lead = |_| steps.clone().forever::<ControlFlow<()>>();
            ColdStandby::new(&client, path).run(lead).await.ok()?;
        }
        Way::Job => {
            let job =
                PeriodicJob::new(&client, path, |time: SystemTime| time + SECOND, 3600 * SECOND);
            let work = |_, _| steps.clone().forever::<Result<(), Infallible>>();
            job.run_until(pending(), work).await.ok()?;
        }
        Way::DeliveryRun | Way::DeliveryLost => {
            let queue = Queue::new(&client, path);
            if id == "a" {
                queue.put("only").await.ok()?;
            }
            let item = queue.take().await.ok()?;
            match way {
                Way::DeliveryRun => item.run(steps.forever::<()>()).await.ok()?,
                _ => steps.until(item.lost()).await,
            }
        }
        Way::PartRun | Way::PartRecalled | Way::Share => {
            let mut share = Partitioner::new(&client, path, ["only"]).ok()?.join(id).await.ok()?;
            let part = share.recv().await?.ok()?;
            match way {
                Way::PartRun => part.run(steps.forever::<()>()).await.ok()??,
                Way::PartRecalled => steps.until(part.recalled()).await,
                _ => {
                    let mut states = share.states();
                    let is_held = |state: ShareState| !state.held.is_empty();
                    steps.until(async { while states.recv().await.is_some_and(is_held) {} }).await;
                }
            }
        }
    }
    Some(())
}

fn like_apache(seed: u64) -> Simulation {
    Simulation::new(seed).like_apache().without_sockets()
}

/// Returns a client that knows only one server.
async fn client_at(world: &World, server: u64) -> Client {
    let hosts = world.cluster().connect_string();
    let host = hosts.split(',').nth(usize::try_from(server).unwrap() - 1).unwrap();
    world.linked(ConnectOptions::new()).connect(host).await.unwrap()
}

/// Returns a client that knows all servers, and begins at this one.
async fn client_beginning_at(world: &World, server: u64) -> Client {
    for _ in 0..100 {
        let client = world.connect().await.unwrap();
        // The first byte of a session's id is the number of its server.
        if client.session_id().0.cast_unsigned() >> 56 == server {
            return client;
        }
    }
    panic!("no session begins at server {server}");
}

async fn holders_stop_first(world: World, split: Split) {
    let leader = world.cluster().leader().await;
    let own = if split == Split::OldLeader { leader } else { leader % 3 + 1 };
    let third = (leader + 1) % 3 + 1;

    let mut pairs = Vec::new();
    for way in WAYS {
        let holder = client_at(&world, own).await;
        let rival = client_at(&world, third).await;
        let [first, second] = [(); 2].map(|()| Steps::new(&world));
        world.spawn(instance(way, "a", holder, first.clone()));
        while first.span().is_none() {
            sleep(STEP).await; // virtual: the clock is paused
        }
        world.spawn(instance(way, "b", rival, second.clone()));
        pairs.push((way, first, second));
    }
    world.random_pause(12 * SECOND).await;
    for (way, _, second) in &pairs {
        assert_eq!(second.span(), None, "{way:?} has changed hands without a fault");
    }

    if split == Split::Nobody {
        for holder in (0..2 * WAYS.len()).step_by(2) {
            world.apply(Fault::StallLink(holder)).await;
        }
    } else {
        let others: Vec<u64> = (1..=3).filter(|server| *server != own).collect();
        world.cluster().partition(&[own], &others);
    }
    sleep(70 * SECOND).await; // virtual: the clock is paused

    for (way, first, second) in &pairs {
        let (_, end) = first.span().unwrap();
        let (begin, _) = second.span().unwrap_or_else(|| panic!("{way:?} has no next holder"));
        assert!(end <= begin, "{split:?}: two holders of {way:?} work for {:?}", end - begin);
    }
}

#[test]
fn holder_stops_before_the_next_one_begins_in_each_split() {
    for split in [Split::MinorityFollower, Split::OldLeader, Split::Nobody] {
        for seed in 1..=size(1, 10) {
            like_apache(seed).run(|world| holders_stop_first(world, split));
        }
    }
}

async fn locks_are_kept(world: World, fault: fn(u64) -> Fault) {
    let mut holders = Vec::new();
    for (server, is_busy) in (1..=3).flat_map(|server| [(server, false), (server, true)]) {
        let client = client_beginning_at(&world, server).await;
        let guard = Mutex::new(&client, format!("/lock-{}", holders.len())).lock().await.unwrap();
        let work = world.spawn(guard.run(async move {
            loop {
                if is_busy {
                    _ = client.set_data("/", "", Version::ANY).await;
                }
                sleep(SECOND / 2).await; // virtual: the clock is paused
            }
        }));
        holders.push((guard, work));
        world.random_pause(SECOND).await;
    }
    world.random_pause(12 * SECOND).await;

    world.apply(fault(world.cluster().leader().await)).await;
    sleep(60 * SECOND).await; // virtual: the clock is paused
    for (guard, work) in holders {
        assert!(!work.is_finished(), "{guard:?}");
        work.abort();
        guard.release().await.unwrap();
    }
}

#[test]
fn idle_and_busy_holders_keep_their_locks_through_a_killed_and_a_frozen_leader() {
    for fault in [Fault::Kill, Fault::Pause] {
        for seed in 1..=size(3, 50) {
            like_apache(seed).run(|world| locks_are_kept(world, fault));
        }
    }
}

/// Between two pauses, the only reply is that to the session's own `sync`.
#[test]
fn guard_survives_pauses_between_which_the_leader_replies() {
    for seed in 1..=size(3, 20) {
        like_apache(seed).run(|world| async move {
            let process = world.clone();
            let holder = world.spawn(async move {
                let client = process.connect_with(ConnectOptions::new().for_service()).await;
                let guard = Mutex::new(&client.unwrap(), "/lock").lock().await.unwrap();
                guard.lost().await
            });
            sleep(40 * SECOND).await; // virtual: the clock is paused
            world.random_pause(10 * SECOND).await;

            for _ in 0..4 {
                world.apply(Fault::PauseClient(0)).await;
                sleep(10 * SECOND).await; // virtual: the clock is paused
                world.apply(Fault::ResumeClient(0)).await;
                sleep(SECOND).await; // virtual: the clock is paused
            }
            assert!(!holder.is_finished(), "{:?}", holder.await);
        });
    }
}

/// Keeps the first client from the servers for longer than a default guard trusts its session, but
/// not for so long that the session expires.
async fn outage_that_the_session_survives(world: &World) {
    // A new session is certain to live for a whole timeout, so its guards are, too.
    sleep(31 * SECOND).await; // virtual: the clock is paused
    world.apply(Fault::RefuseLink(0)).await;
    sleep(OUTAGE).await; // virtual: the clock is paused
    world.apply(Fault::MendLink(0)).await;
}

/// Returns a guard of the first client, and a task of the second one that waits for its lock.
async fn holder_and_waiter(
    world: &World,
    options: LockOptions,
) -> (Guard, tokio::task::JoinHandle<Duration>) {
    let holder = Mutex::new(&world.connect().await.unwrap(), "/lock").with_options(options);
    let guard = holder.lock().await.unwrap();
    let waiter = Mutex::new(&world.connect().await.unwrap(), "/lock");
    let clock = world.clone();
    let granted_at = tokio::spawn(async move {
        waiter.lock().await.unwrap().release().await.unwrap();
        clock.elapsed()
    });
    (guard, granted_at)
}

#[test]
fn outage_heals_if_the_holder_neither_asks_nor_awaits() {
    like_apache(1).run(|world| async move {
        let (guard, waiter) = holder_and_waiter(&world, LockOptions::new()).await;
        assert!(guard.state().is_held());
        // The holder is in the middle of a long step, in which it polls nothing.
        let mut lost = guard.lost();
        assert!(timeout(SECOND, &mut lost).await.is_err());

        let log_in_outage = async {
            sleep(50 * SECOND).await; // virtual: the clock is paused
            assert!(!format!("{guard:?}").contains("Overdue"));
        };
        tokio::join!(outage_that_the_session_survives(&world), log_in_outage);
        sleep(60 * SECOND).await; // virtual: the clock is paused
        assert!(guard.state().is_held() && !waiter.is_finished());

        // The same future still reports the next outage in time.
        world.apply(Fault::StallLink(0)).await;
        let stalled_at = world.elapsed();
        assert_eq!(lost.await, LostReason::Overdue);
        assert!(world.elapsed() < stalled_at + 18 * SECOND, "{:?}", world.elapsed() - stalled_at);
    });
}

/// The replies take longer than the session timeout, and the session survives that.
#[tokio::test(start_paused = true)]
async fn holder_that_has_asked_once_keeps_its_node_during_a_long_step_with_slow_replies() {
    let server = TestingServer::start().await.unwrap();
    let rival = server.connect().await.unwrap();
    rival.create("/large", vec![0; 50_000], CreateMode::Persistent).await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(30 * SECOND).connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();

    let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
    let candidacy = LeaderLatch::new(&client, "/leader").join();
    let epoch = candidacy.until_leader().await.unwrap();
    assert!(guard.state().is_held());
    let next_holder = tokio::spawn(Mutex::new(&rival, "/lock").lock());
    let next_leader = LeaderLatch::new(&rival, "/leader").join();

    wire.slow(100_000);
    try_join_all((0..80).map(|_| client.get_data("/large"))).await.unwrap();
    sleep(20 * SECOND).await; // virtual: the clock is paused
    assert!(!next_holder.is_finished() && !next_leader.is_leader());
    assert!(guard.state().is_held());
    assert_eq!(candidacy.epoch(), Some(epoch));
}

#[test]
fn loss_that_a_holder_has_asked_for_stays_is_logged_once_and_frees_the_lock() {
    let questions: [fn(&Guard) -> bool; 4] = [
        |guard| guard.state().is_lost(),
        |guard| guard.deadline().is_none(),
        |guard| guard.lost().now_or_never().is_some(),
        |guard| guard.renew().now_or_never().is_some(),
    ];
    for is_lost in questions {
        like_apache(1).run(|world| async move {
            let (log, _capturing) = Capture::up_to(tracing::Level::WARN.into());
            let (guard, waiter) = holder_and_waiter(&world, LockOptions::new()).await;
            let ask_in_outage = async {
                sleep(50 * SECOND).await; // virtual: the clock is paused
                assert!(is_lost(&guard));
                world.elapsed()
            };
            let ((), told_at) =
                tokio::join!(outage_that_the_session_survives(&world), ask_in_outage);

            // The holder keeps its guard, which must not block the lock.
            let time_for_step = waiter.await.unwrap() - told_at;
            assert!((10 * SECOND..11 * SECOND).contains(&time_for_step), "{time_for_step:?}");
            assert!(is_lost(&guard));
            assert_eq!(log.text().matches("lock lost").count(), 1, "{}", log.text());
            assert!(!log.text().contains("blocks other clients"), "{}", log.text());
        });
    }
}

/// `revoked` starts the guard's task, but does not make the guard give up early.
#[test]
fn holder_that_first_asks_during_a_split_is_told_in_time() {
    like_apache(1).run(|world| async move {
        let (guard, _waiter) = holder_and_waiter(&world, LockOptions::new()).await;
        let _revoked = guard.revoked();
        sleep(31 * SECOND).await; // virtual: the clock is paused
        world.apply(Fault::StallLink(0)).await;
        let split_at = world.elapsed();
        sleep(10 * SECOND).await; // virtual: the clock is paused

        assert_eq!(guard.lost().await, LostReason::Overdue);
        assert!(world.elapsed() < split_at + 19 * SECOND, "{:?}", world.elapsed() - split_at);
    });
}

#[test]
fn deferred_write_does_not_make_its_guard_give_up_early() {
    like_apache(1).run(|world| async move {
        let (guard, _waiter) = holder_and_waiter(&world, LockOptions::new()).await;
        assert!(guard.state().is_held());
        let writer = guard.client().with_grace(60 * SECOND);
        let write_in_outage = async {
            sleep(33 * SECOND).await; // virtual: the clock is paused
            writer.set_data("/", "", Version::ANY).await.unwrap();
        };
        tokio::join!(outage_that_the_session_survives(&world), write_in_outage);
        guard.release().await.unwrap();
    });
}

#[test]
fn fenced_guard_and_one_that_only_writes_last_as_long_as_their_session() {
    for is_fenced in [true, false] {
        like_apache(1).run(|world| async move {
            let options = if is_fenced { LockOptions::new().fenced() } else { LockOptions::new() };
            let (guard, _waiter) = holder_and_waiter(&world, options).await;
            if is_fenced {
                assert!(guard.state().is_held());
            }
            outage_that_the_session_survives(&world).await;
            sleep(5 * SECOND).await; // virtual: the clock is paused
            guard.client().set_data("/", "", Version::ANY).await.unwrap();
            guard.release().await.unwrap();
        });
    }
}

#[test]
fn overdue_candidate_leaves_its_last_step_time_before_the_next_one_leads() {
    like_apache(1).run(|world| async move {
        let first = LeaderLatch::new(&world.connect().await.unwrap(), "/leader").join();
        first.until_leader().await.unwrap();
        let second = LeaderLatch::new(&world.connect().await.unwrap(), "/leader").join();
        let _events = first.events();

        outage_that_the_session_survives(&world).await;
        let step_began_at = world.elapsed() - OUTAGE;
        assert_eq!(first.epoch(), None);
        second.until_leader().await.unwrap();
        let time_for_step = world.elapsed() - step_began_at;
        assert!((25 * SECOND..30 * SECOND).contains(&time_for_step), "{time_for_step:?}");
    });
}

#[test]
fn candidate_that_is_not_asked_during_an_outage_still_leads() {
    like_apache(1).run(|world| async move {
        let first = LeaderLatch::new(&world.connect().await.unwrap(), "/leader").join();
        let epoch = first.until_leader().await.unwrap();
        let second = LeaderLatch::new(&world.connect().await.unwrap(), "/leader").join();
        drop(first.events());

        outage_that_the_session_survives(&world).await;
        sleep(60 * SECOND).await; // virtual: the clock is paused
        assert_eq!((second.epoch(), first.epoch()), (None, Some(epoch)));
    });
}

#[test]
fn candidate_that_is_first_asked_late_in_an_outage_is_deposed() {
    let questions: [fn(&Candidacy) -> bool; 2] = [
        |candidacy| candidacy.epoch().is_none(),
        |candidacy| candidacy.events().recv().now_or_never().is_none(),
    ];
    for is_deposed in questions {
        like_apache(1).run(|world| async move {
            let first = LeaderLatch::new(&world.connect().await.unwrap(), "/leader").join();
            first.until_leader().await.unwrap();
            let second = LeaderLatch::new(&world.connect().await.unwrap(), "/leader").join();

            let ask_in_outage = async {
                sleep(50 * SECOND).await; // virtual: the clock is paused
                assert!(is_deposed(&first));
            };
            tokio::join!(outage_that_the_session_survives(&world), ask_in_outage);
            timeout(10 * SECOND, second.until_leader()).await.unwrap().unwrap();
        });
    }
}

#[test]
fn overdue_term_leaves_a_spawned_step_time_before_the_next_one_begins() {
    like_apache(1).run(|world| async move {
        let first = LeaderSelector::new(&world.connect().await.unwrap(), "/leader");
        world.spawn(first.run(|_| pending::<ControlFlow<()>>()));
        sleep(SECOND / 2).await; // virtual: the clock is paused
        let second = LeaderSelector::new(&world.connect().await.unwrap(), "/leader");
        let second = world.spawn(second.run(|_| async { ControlFlow::Break(()) }));

        outage_that_the_session_survives(&world).await;
        let step_began_at = world.elapsed() - OUTAGE;
        second.await.unwrap().unwrap();
        let time_for_step = world.elapsed() - step_began_at;
        assert!((25 * SECOND..30 * SECOND).contains(&time_for_step), "{time_for_step:?}");
    });
}

#[test]
fn holder_of_several_overdue_guards_can_ask_again_while_it_keeps_them() {
    for way in [Way::Permit, Way::Lost, Way::Run] {
        like_apache(1).run(|world| async move {
            let client = world.connect().await.unwrap();
            let semaphore = Semaphore::new(&client, "/permits", 3);
            let [a, b] = ["/a", "/b"].map(|path| Mutex::new(&client, path));
            let both = MultiLock::new().mutex(&a).mutex(&b);
            let permits = semaphore.acquire_many(3).await.unwrap();
            let guards = both.lock().await.unwrap();
            assert!(guards.iter().all(|guard| guard.state().is_held()));

            let learn_of_loss = async {
                match way {
                    Way::Permit => _ = permits.lost().await,
                    Way::Lost => _ = guards.lost().await,
                    _ => _ = guards.run(pending::<()>()).await,
                }
            };
            tokio::join!(outage_that_the_session_survives(&world), learn_of_loss);

            if way == Way::Permit {
                drop(semaphore.acquire_within(3, 20 * SECOND).await.unwrap());
            } else {
                drop(both.lock_within(20 * SECOND).await.unwrap());
            }
        });
    }
}

#[test]
fn overdue_part_is_recalled_and_yielded_again_once_it_is_dropped() {
    like_apache(1).run(|world| async move {
        let parts = Partitioner::new(&world.connect().await.unwrap(), "/parts", ["only"]).unwrap();
        let mut share = parts.join("a").await.unwrap();
        let part = share.recv().await.unwrap().unwrap();
        let token = part.token();

        outage_that_the_session_survives(&world).await;
        assert!(part.is_recalled());
        drop(part);
        assert!(share.recv().await.unwrap().unwrap().token() > token);
    });
}

#[test]
fn guard_is_not_overdue_at_once_after_a_long_wait_for_its_lock() {
    like_apache(1).run(|world| async move {
        let holder = Mutex::new(&world.connect().await.unwrap(), "/lock").lock().await.unwrap();
        let mut waiting = Box::pin(Mutex::new(&world.connect().await.unwrap(), "/lock").lock());
        assert!(timeout(120 * SECOND, &mut waiting).await.is_err());
        holder.release().await.unwrap();

        let guard = waiting.await.unwrap();
        guard.run(sleep(60 * SECOND)).await.unwrap(); // virtual: the clock is paused
    });
}

#[tokio::test(start_paused = true)]
async fn only_a_session_with_a_guard_asks_the_leader_and_many_guards_share_its_requests() {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    // Returns the numbers of pings and of other requests.
    let sent_in_a_minute = async || {
        sleep(3 * SECOND).await; // virtual: the clock is paused
        let pings_before = client.stats().pings;
        let before = wire.requests();
        sleep(60 * SECOND).await; // virtual: the clock is paused
        (client.stats().pings - pings_before, wire.requests() - before)
    };
    assert_eq!(sent_in_a_minute().await, (6, 0));

    let lock = |number: u64| Mutex::new(&client, format!("/locks/{number}")).lock();
    let guard = lock(0).await.unwrap();
    assert_eq!(sent_in_a_minute().await, (0, 30));

    let guards = try_join_all((1..size(100, 10_000)).map(lock)).await.unwrap();
    assert_eq!(sent_in_a_minute().await, (0, 30));

    drop((guard, guards));
    assert_eq!(sent_in_a_minute().await, (6, 0));
}

#[test]
fn frozen_follower_pauses_the_writes_of_a_default_client_for_less_than_seven_seconds() {
    for (idle, pause_max) in [(Duration::ZERO, 6_660), (4 * SECOND, 3_500), (9 * SECOND, 3_500)] {
        like_apache(1).run(|world| async move {
            let follower = world.cluster().leader().await % 3 + 1;
            let client = client_beginning_at(&world, follower).await;
            client.set_data("/", "", Version::ANY).await.unwrap();
            sleep(idle).await; // virtual: the clock is paused

            world.apply(Fault::Pause(follower)).await;
            let began_at = world.elapsed();
            client.retry_idempotent(|| client.set_data("/", "", Version::ANY)).await.unwrap();
            let pause = (world.elapsed() - began_at).as_millis();
            assert!((3_000..pause_max).contains(&pause), "{pause} ms after {idle:?}");
        });
    }
}

#[tokio::test(start_paused = true)]
async fn default_guard_warns_once_if_the_servers_shorten_the_timeout_below_thirty_seconds() {
    for (requested, limit, lock_options, warnings) in [
        (30, 20, LockOptions::new(), 1),
        (10, 4, LockOptions::new(), 1),
        (10, 20, LockOptions::new(), 0),
        (60, 30, LockOptions::new(), 0),
        (30, 20, LockOptions::new().strict(), 0),
        (30, 20, LockOptions::new().fenced(), 0),
    ] {
        let spec = InstanceSpec::new().session_timeout_limits(4 * SECOND, limit * SECOND);
        let server = TestingServer::start_with(spec).await.unwrap();
        let (log, _capturing) = Capture::up_to(tracing::Level::WARN.into());

        // A supervisor opens all its sessions with the same options.
        let options =
            ConnectOptions::new().connector(server.connector()).session_timeout(requested * SECOND);
        for _ in 0..2 {
            let client = options.clone().connect(&server.connect_string()).await.unwrap();
            let mutex = Mutex::new(&client, "/lock").with_options(lock_options.clone());
            mutex.lock().await.unwrap().release().await.unwrap();
        }

        let count = log.text().matches("maxSessionTimeout").count();
        assert_eq!(count, warnings, "{limit} s of {requested} s: {lock_options:?}");
    }
}

//! Compares the deadline of a lock with the moment at which another client gets the lock.
//! Meanwhile, links between servers and to clients hold packets back in one direction.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use znode::__private::Random;
use znode::{Client, ConnectOptions, CreateMode, HostPort, Version};
use znode_recipes::{Guard, GuardState, LockOptions, LostReason, Mutex};
use znode_testing::{ClusterSpec, Fault, Faults, InstanceSpec, World};

use crate::{SECOND, now, seeds};

const LOCK: &str = "/locks/one";
const TICK: Duration = Duration::from_secs(2);
const SERVERS: u64 = 3;

/// When the links stop holding packets back.
const FAULTS_END: Duration = Duration::from_secs(20);
/// When the holder releases the lock, if it has not lost it.
const HOLDING_ENDS: Duration = Duration::from_secs(25);

/// Plans one to three links that hold packets back. Most of them lead to the server of the holder.
/// After ten seconds without a packet, a follower disconnects from its leader.
fn holds(random: &mut Random, server: u64) -> Vec<(Duration, Fault)> {
    let mut plan = Vec::new();
    for _ in 0..=random.below(3) {
        let begin = SECOND + time_below(random, 19);
        let end = (begin + time_below(random, 10)).min(FAULTS_END);
        let to = if random.below(4) == 0 { 1 + random.below(SERVERS) } else { server };
        let from = 1 + (to + random.below(SERVERS - 1)) % SERVERS;
        let (hold, release) = match random.below(8) {
            0 => (Fault::DeafenLink(0), Fault::MendLink(0)),
            1 => (Fault::MuteLink(0), Fault::MendLink(0)),
            _ => (Fault::Cut(vec![from], vec![to]), Fault::Release(vec![from], vec![to])),
        };
        plan.extend([(begin, hold), (end, release)]);
    }
    plan.push((FAULTS_END, Fault::MendAll));
    plan
}

/// Connects a client that prefers one of the servers.
async fn connect(world: &World, server: u64, timeout: Duration) -> Client {
    let address = world.cluster().server(server).connect_string();
    let (host, port) = address.rsplit_once(':').unwrap();
    let options = ConnectOptions::new().session_timeout(timeout).tick_time(TICK);
    let options = options.nearest_first([HostPort::new(host, port.parse().unwrap())]);
    world.connect_with(options).await.unwrap()
}

/// Uses the lock now and then, until it is lost or the time is over. Returns the latest deadline
/// that the guard has reported.
async fn work(world: &World, client: &Client, guard: &Guard) -> Option<Instant> {
    let mut reported = None;
    while let Some(deadline) = guard.deadline()
        && world.elapsed() < HOLDING_ENDS
    {
        reported = reported.max(Some(deadline));
        world.random_pause(client.session_timeout()).await;
        match world.random_below(4) {
            0 => _ = guard.renew().await,
            1 => _ = guard.client().set_data("/", "", Version::ANY).await,
            2 => _ = client.get_data("/").await,
            _ => {}
        }
    }
    reported
}

/// Checks that the next client gets the lock only after the deadline of the holder. Returns whether
/// the holder has lost the lock because its session had ended.
async fn check_deadline(world: World, server: u64, timeout: Duration) -> bool {
    let holder = connect(&world, server, timeout).await;
    let next = connect(&world, world.cluster().leader().await, 20 * TICK).await;
    holder.create("/alive", "", CreateMode::Ephemeral).await.unwrap();
    let is_strict = world.random_below(2) == 0;
    // The clocks of a simulated world do not differ.
    let options = LockOptions::new().clock_drift(0);
    let options = if is_strict { options.strict() } else { options };
    let guard = Mutex::new(&holder, LOCK).with_options(options).lock().await.unwrap();
    let guard = Arc::new(guard);
    let next = world.spawn({
        let (lock, guard) = (Mutex::new(&next, LOCK).lock(), Arc::downgrade(&guard));
        async move {
            let _next = lock.await.unwrap();
            // `None` if the holder has released the lock.
            let deadline = guard.upgrade().and_then(|guard| guard.deadline());
            assert!(!is_strict || deadline.is_none(), "two strict guards are held");
            assert!(
                deadline <= Some(now()),
                "the deadline is {:?} too late",
                deadline.unwrap() - now()
            );
            (now(), next.retry_idempotent(|| next.exists("/alive")).await.unwrap().is_some())
        }
    });
    let reported = work(&world, &holder, &guard).await;
    world.after_faults().await;
    sleep(10 * TICK).await; // virtual: the clock is paused
    if !next.is_finished() {
        drop(guard);
        next.await.unwrap();
        return false;
    }
    let (granted, was_session_alive) = next.await.unwrap();
    assert!(reported <= Some(granted), "the lock was granted before a reported deadline");
    if was_session_alive {
        let overdue = GuardState::Lost(LostReason::Overdue);
        assert_eq!(guard.state(), overdue, "only an overdue guard deletes its node");
        return false;
    }
    // The session has ended. A delayed reply can have extended the deadline after the other client
    // got the lock.
    let until = holder.session_valid_until();
    assert!(until <= granted, "the session was valid for {:?} too long", until - granted);
    true
}

#[test]
fn a_lock_is_never_granted_before_the_deadline_of_its_previous_holder() {
    let (runs, taken) = (Cell::new(0), Cell::new(0));
    seeds(|simulation| {
        let mut random = Random::new(simulation.seed());
        let server = 1 + random.below(SERVERS);
        let timeout = Duration::from_secs(4 + random.below(5));
        let spec = ClusterSpec::new(SERVERS).each(InstanceSpec::new().tick(TICK));
        let simulation = simulation.cluster(spec).faults(Faults::plan(holds(&mut random, server)));
        let was_taken = simulation.run(|world| check_deadline(world, server, timeout));
        runs.set(runs.get() + 1);
        taken.set(taken.get() + u64::from(was_taken));
    });
    println!("{} of {} locks were taken from their holders", taken.get(), runs.get());
    assert!(runs.get() < 60 || taken.get() * 20 > runs.get(), "too few sessions ended");
}

fn time_below(random: &mut Random, seconds: u64) -> Duration {
    Duration::from_millis(random.below(seconds * 1000))
}

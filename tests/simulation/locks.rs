//! With a short tick, even a guard that is not strict learns of its loss before the next holder
//! begins. The mixing checker has longer ticks, and expects that only of strict guards.

mod long_queues;
mod many_tasks;
mod overload;

use std::sync::{Arc, Mutex as Std};
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;
use znode::{Client, ConnectOptions, CreateMode, State, Version, Zxid};
use znode_recipes::Mutex;
use znode_testing::{Faults, World};

use crate::with_short_tick;

const SECOND: Duration = Duration::from_secs(1);
const LOCK: &str = "/locks/one";

/// A resource that never has two users at the same time, and the client that uses it.
#[derive(Clone, Default)]
struct Resource(Arc<Std<Uses>>);

#[derive(Default)]
struct Uses {
    by: Option<usize>,
    newest: Zxid,
    count: usize,
}

impl Resource {
    fn begin(&self, who: usize, token: Zxid) {
        let mut uses = self.0.lock().unwrap();
        assert_eq!(uses.by, None, "{who} and another client use the resource");
        assert!(token > uses.newest, "the token is not larger than the previous");
        (uses.by, uses.newest) = (Some(who), token);
        uses.count += 1;
    }

    fn end(&self, who: usize) {
        assert_eq!(self.0.lock().unwrap().by.take(), Some(who));
    }

    fn count(&self) -> usize {
        self.0.lock().unwrap().count
    }
}

/// Ends the use of the resource when it is dropped.
struct Using(Resource, usize);

impl Drop for Using {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.0.end(self.1);
        }
    }
}

async fn connect(world: &World) -> Option<Client> {
    world.connect_with(ConnectOptions::new().session_timeout(2 * SECOND)).await.ok()
}

/// Takes the lock again and again, and uses the resource while it holds it. Returns the client of
/// its last session.
async fn contend(world: World, resource: Resource, who: usize) -> Option<Client> {
    let mut last = None;
    while world.elapsed() < 20 * SECOND {
        let Some(client) = connect(&world).await else { continue };
        while client.state() != State::Expired && world.elapsed() < 20 * SECOND {
            let Ok(guard) = Mutex::new(&client, LOCK).lock().await else {
                world.random_pause(SECOND / 4).await;
                continue;
            };
            let pause = Duration::from_millis(world.random_below(3_000) as u64);
            let using = async {
                resource.begin(who, guard.token());
                let _using = Using(resource.clone(), who);
                sleep(pause).await; // virtual: the clock is paused
            };
            tokio::select! {
                biased;
                _ = guard.lost() => continue,
                () = using => {}
            }
            let _ = guard.release().await;
        }
        last = Some(client);
    }
    last
}

/// Waits until the faults are over and all tasks have ended, and checks that no node is left.
/// Returns how many clients still have their session.
async fn nothing_left(world: &World, last: Vec<JoinHandle<Option<Client>>>) -> u64 {
    let mut clients = Vec::new();
    for contender in last {
        clients.extend(contender.await.unwrap());
    }
    world.after_faults().await;
    // Sessions that have ended for their clients end on the servers, too.
    sleep(10 * SECOND).await; // virtual: the clock is paused
    let other = world.connect().await.unwrap();
    other.sync("/").await.unwrap();
    let left = other.get_children(LOCK).await.unwrap();
    assert_eq!(left, Vec::<String>::new(), "nodes were left over");
    clients.iter().filter(|client| client.state() == State::Connected).count() as u64
}

/// These faults end no session before its timeout, because the holder could not notice that in
/// time. In that case, only tokens protect a resource.
#[test]
fn a_mutex_never_has_two_holders() {
    let (mut uses, mut living) = (0, 0);
    for seed in 1..=crate::seed_count() {
        let faults = Faults::random().until(20 * SECOND).without_expiry();
        let (used, live) = with_short_tick(seed).faults(faults).run(|world| async move {
            let resource = Resource::default();
            let contenders = (0..4).map(|who| contend(world.clone(), resource.clone(), who));
            let contenders = contenders.map(|contender| world.spawn(contender)).collect();
            let living = nothing_left(&world, contenders).await;
            let last = world.connect().await.unwrap();
            let guard = Mutex::new(&last, LOCK).lock().await.unwrap();
            guard.release().await.unwrap();
            (resource.count(), living)
        });
        (uses, living) = (uses + used, living + live);
    }
    crate::assert_per_seed(uses, 8.0, "uses of the lock");
    crate::assert_per_seed(living, 1.0, "sessions that were open when nodes were checked");
}

/// A naive lock: the client that has created the node believes that it holds the lock until it
/// deletes the node. It ignores that its session can end meanwhile.
async fn naive(world: World, resource: Resource, who: usize) {
    while world.elapsed() < 20 * SECOND {
        let Some(client) = connect(&world).await else { continue };
        while client.state() != State::Expired && world.elapsed() < 20 * SECOND {
            let Ok(created) = client.create("/naive", "", CreateMode::Ephemeral).await else {
                world.random_pause(SECOND / 4).await;
                continue;
            };
            resource.begin(who, created.stat.czxid);
            world.random_pause(3 * SECOND).await;
            resource.end(who);
            let _ = client.delete("/naive", Version::ANY).await;
        }
    }
}

#[test]
fn simulation_finds_two_holders_of_a_naive_lock() {
    let found = (1..=20).find_map(|seed| {
        let simulation = with_short_tick(seed).faults(Faults::random().until(20 * SECOND));
        let run = simulation.try_run(|world| async move {
            let resource = Resource::default();
            for who in 0..4 {
                world.spawn(naive(world.clone(), resource.clone(), who));
            }
            sleep(30 * SECOND).await; // virtual: the clock is paused
        });
        run.err()
    });
    let found = found.expect("one of 20 seeds shows the mistake");
    assert!(found.said.contains("and another client use the resource"), "{found}");
}

//! Clients with the preset for services, while a server is frozen or the ensemble is only slow.

use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, Version};
use znode_recipes::{LeaderLatch, LockOptions, Mutex, Semaphore};
use znode_testing::{ClusterSpec, Fault, Simulation, World};

const SECOND: Duration = Duration::from_secs(1);

fn simulation(servers: u64) -> Simulation {
    Simulation::new(1).cluster(ClusterSpec::new(servers)).like_apache().without_sockets()
}

fn preset() -> ConnectOptions {
    ConnectOptions::new().for_service()
}

/// Returns a client at each server. The first byte of a session's id is the number of its server.
async fn at_each_server(world: &World, options: ConnectOptions) -> Vec<Client> {
    let mut clients = Vec::new();
    for server in world.cluster().ids() {
        for _ in 0..100 {
            let client = world.connect_with(options.clone()).await.unwrap();
            if client.session_id().0 >> 56 == i64::try_from(server).unwrap() {
                clients.push(client);
                break;
            }
        }
    }
    assert_eq!(clients.len(), world.cluster().ids().len());
    clients
}

/// Writes for half a minute. Returns the number of failed writes, and the longest time in which a
/// client had no success.
async fn write(world: &World, clients: &[Client]) -> (u32, Duration) {
    let end = world.elapsed() + 30 * SECOND;
    let one = async |client: &Client| {
        let (mut failed, mut pause, mut last) = (0, Duration::ZERO, world.elapsed());
        while world.elapsed() < end {
            match client.set_data("/", "", Version::ANY).await {
                Ok(_) => (pause, last) = (pause.max(world.elapsed() - last), world.elapsed()),
                Err(_) => failed += 1,
            }
            sleep(SECOND / 4).await; // virtual: the clock is paused
        }
        (failed, pause.max(world.elapsed() - last))
    };
    let all = join_all(clients.iter().map(one)).await;
    all.into_iter().fold((0, Duration::ZERO), |sum, one| (sum.0 + one.0, sum.1.max(one.1)))
}

#[test]
fn frozen_follower_stops_writers_for_seconds_only_with_the_option() {
    let pause = |options: ConnectOptions| {
        simulation(3).run(|world| {
            let options = options.clone();
            async move {
                let clients = at_each_server(&world, options).await;
                world.apply(Fault::Pause(world.cluster().leader().await % 3 + 1)).await;
                write(&world, &clients).await.1
            }
        })
    };
    assert!(pause(preset()) < 3 * SECOND);
    assert!(pause(ConnectOptions::new().leave_silent_server(false).for_service()) > 19 * SECOND);
}

#[test]
fn waiter_at_a_frozen_follower_gets_a_released_lock() {
    simulation(3).run(async |world| {
        let clients = at_each_server(&world, preset()).await;
        let leader = usize::try_from(world.cluster().leader().await).unwrap();
        let guard = Mutex::new(&clients[leader - 1], "/lock").lock().await.unwrap();
        let mutex = Mutex::new(&clients[leader % 3], "/lock");
        let waiter = tokio::spawn(async move { mutex.lock().await });
        sleep(SECOND / 10).await; // virtual: the clock is paused
        world.apply(Fault::Pause(leader as u64 % 3 + 1)).await;
        guard.release().await.unwrap();
        timeout(5 * SECOND, waiter).await.unwrap().unwrap().unwrap().release().await.unwrap();
    });
}

#[test]
fn frozen_leader_costs_no_lock() {
    simulation(3).run(async |world| {
        let writers = at_each_server(&world, preset()).await;
        let idle = at_each_server(&world, preset()).await;
        let strict = at_each_server(&world, preset().tick_time(2 * SECOND)).await;
        let plain = writers.iter().chain(&idle).map(|client| (client, LockOptions::new()));
        let holders = plain.chain(strict.iter().map(|it| (it, LockOptions::new().strict())));
        let mut guards = Vec::new();
        for (client, options) in holders {
            let mutex = Mutex::new(client, format!("/lock-{}", guards.len()));
            guards.push(mutex.with_options(options).lock().await.unwrap());
        }
        write(&world, &writers).await;
        world.apply(Fault::Pause(world.cluster().leader().await)).await;
        let (_, pause) = write(&world, &writers).await;
        assert!(pause < 20 * SECOND, "{pause:?}");
        write(&world, &writers).await;
        for guard in guards {
            assert!(guard.state().is_held(), "{guard:?}");
            guard.release().await.unwrap();
        }
    });
}

#[test]
fn slow_ensemble_or_paused_leader_causes_no_error_and_no_move() {
    for servers in [1, 3] {
        simulation(servers).run(async |world| {
            let clients = at_each_server(&world, preset()).await;
            let mut states: Vec<_> = clients.iter().map(|it| it.states().skip(1)).collect();
            let leader = world.cluster().leader().await;
            let pause = async {
                world.apply(Fault::Pause(leader)).await;
                sleep(4 * SECOND).await; // virtual: the clock is paused
                world.apply(Fault::Resume(leader)).await;
                for (one, other) in [(1, 2), (1, 3), (2, 3)] {
                    world.apply(Fault::SlowServers(one, other, SECOND * 3 / 2)).await;
                }
            };
            let ((failed, pause), ()) = tokio::join!(write(&world, &clients), pause);
            assert!(failed == 0 && pause >= 4 * SECOND, "{failed} errors, a pause of {pause:?}");
            assert!(states.iter_mut().all(|states| states.next().now_or_never().is_none()));
        });
    }
}

#[test]
fn simulation_expires_the_session_of_a_client_that_has_asked_servers() {
    simulation(3).run(async |world| {
        let client = world.connect_with(preset()).await.unwrap();
        world.apply(Fault::Pause(u64::try_from(client.session_id().0 >> 56).unwrap())).await;
        assert_eq!(write(&world, std::slice::from_ref(&client)).await.0, 1);
        world.apply(Fault::Expire(0)).await;
        sleep(5 * SECOND).await; // virtual: the clock is paused
        assert!(client.state().is_terminal());
    });
}

#[test]
fn preset_names_only_contenders_without_data() {
    simulation(1).run(async |world| {
        let data = async |client: &Client, path: &str| client.get_data(path).await.unwrap().0;
        for (options, name) in [(preset(), "simulation:1"), (ConnectOptions::new(), "")] {
            let client = world.connect_with(options).await.unwrap();
            let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
            assert_eq!(data(&client, guard.path()).await, name);
            let permit = Semaphore::new(&client, "/permits", 2).acquire().await.unwrap();
            assert_eq!(data(&client, permit.path()).await, name);
            let latch = LeaderLatch::new(&client, "/leader").with_id("ours");
            let candidacy = latch.join();
            candidacy.until_leader().await.unwrap();
            assert_eq!(latch.leader().await.unwrap().unwrap().id, "ours");
        }
    });
}

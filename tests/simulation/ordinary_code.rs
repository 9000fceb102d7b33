//! Code that knows nothing of simulations reaches only simulated servers, and cannot stop the clock.

use std::time::Duration;

use tokio::time::sleep;
use znode::{Client, ConnectOptions, ConnectString, CreateMode, Supervisor};
use znode_recipes::Mutex;
use znode_testing::{ClusterSpec, Fault, Faults, Simulation, World};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the connect string, if no real server can have its names.
fn servers(world: &World) -> String {
    let text = world.cluster().connect_string();
    let parsed: ConnectString = text.parse().unwrap();
    assert!(parsed.hosts().iter().all(|host| host.host().ends_with(".invalid")), "{text}");
    text
}

#[test]
fn connect_string_reaches_the_simulated_servers_repeatably() {
    let test = async |world: World| {
        let servers = servers(&world);
        let connecting = tokio::spawn(async move { Client::connect(&servers).await });
        let client = connecting.await.unwrap().unwrap();
        client.create("/here", "", CreateMode::Persistent).await.unwrap();
        assert!(world.cluster().server(1).node("/here").await.is_some());
        assert_eq!(world.requests(0), 2);
    };
    let simulation = Simulation::new(1);
    assert_eq!(simulation.try_run(test).unwrap(), simulation.try_run(test).unwrap());
}

#[test]
fn simulated_client_ignores_its_session_file() {
    let directory = tempfile::TempDir::new().unwrap();
    let file = directory.path().join("session");
    let options = ConnectOptions::new().session_file(&file);

    Simulation::new(1).run(async |world| {
        options.clone().connect(&servers(&world)).await.unwrap();
        world.connect_with(options.clone()).await.unwrap();
        Supervisor::start(options.clone(), &servers(&world)).unwrap();
    });
    assert!(!file.exists());
}

#[test]
fn supervisor_keeps_its_client_number_in_all_sessions() {
    Simulation::new(1).run(async |world| {
        let options = ConnectOptions::new().own_thread(true);
        let started = Supervisor::start(options.clone(), &servers(&world)).unwrap();
        let connected = Supervisor::connect(options, &servers(&world)).await.unwrap();
        for (number, supervisor) in [(0, &started), (1, &connected)].repeat(2) {
            supervisor.client().sync("/").await.unwrap();
            let old = supervisor.client().session_id();
            world.apply(Fault::Expire(number)).await;
            sleep(30 * SECOND).await; // virtual: the clock is paused
            assert_ne!(supervisor.client().session_id(), old);
        }
    });
}

#[test]
fn connect_string_is_refused_outside_of_its_simulation() {
    let servers = Simulation::new(1).run(async |world| servers(&world));
    let connecting = ConnectOptions::new().fail_fast(true).connect(&servers);
    let error = futures::executor::block_on(connecting).unwrap_err();
    assert!(error.to_string().contains("only on the thread of its simulation"), "{error}");
}

fn assert_time_stands_still<F: Future>(work: impl FnOnce(Client) -> F) {
    let run = Simulation::new(1).try_run(async |world| {
        let client = world.connect().await.unwrap();
        world.cluster().expire(client.session_id()).await;
        work(client).await;
    });
    let failure = run.unwrap_err();
    assert!(failure.said.contains("time stands still"), "{failure}");
}

#[test]
fn busy_retries_of_a_request_fail_the_run() {
    assert_time_stands_still(async |client| while client.sync("/").await.is_err() {});
}

#[test]
fn busy_retries_of_a_recipe_in_a_task_of_tokio_fail_the_run() {
    assert_time_stands_still(|client| {
        tokio::spawn(async move { while Mutex::new(&client, "/lock").lock().await.is_err() {} })
    });
}

#[test]
fn busy_wait_fails_the_run() {
    assert_time_stands_still(async |client| {
        while !client.state().is_terminal() {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn clock_advances_during_two_changes_of_the_members() {
    Simulation::new(1).cluster(ClusterSpec::new(5)).run(async |world| {
        let cluster = world.cluster();
        (1..=4).for_each(|id| cluster.slow_link(id, 5, SECOND / 100));
        tokio::try_join!(cluster.remove(1), cluster.remove(2)).unwrap();
        assert_eq!(cluster.voters(), [3, 4, 5]);
    });
}

#[test]
fn clock_advances_in_an_election_with_a_server_that_does_not_hear_the_best_one() {
    // Server 1 learns of the new members only in the election, and then begins another round.
    for restart_ms in [200, 300, 400] {
        let restart = SECOND + Duration::from_millis(restart_ms);
        let faults = Faults::plan([
            (SECOND / 100, Fault::Cut(vec![4], vec![1])),
            (SECOND, Fault::Leave(2)),
            (SECOND + SECOND / 10, Fault::Join(2)),
            (restart, Fault::Kill(4)),
            (restart, Fault::Restart(4)),
        ]);
        Simulation::new(1).cluster(ClusterSpec::new(4)).faults(faults).run(async |world| {
            sleep(5 * SECOND).await; // virtual: the clock is paused
            world.cluster().heal();
            world.cluster().await_converged().await;
        });
    }
}

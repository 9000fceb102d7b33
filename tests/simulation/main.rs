//! Whole systems in simulated time: the guarantees of `Simulation` itself, and recipes under all
//! kinds of faults.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

mod cache;
mod configurations;
mod containers;
mod cuts;
mod deadlines;
mod double_barrier;
mod exploration;
mod fleets;
mod jobs;
mod kills;
mod like_apache;
mod locks;
mod mixing;
mod one_holder;
mod optional_faults;
mod ordinary_code;
mod partition;
mod pipelines;
mod queues;
mod read_only;
mod replicas;
mod shards;
mod shrinking;
mod silent_servers;
mod slow_link;
mod supervised;
mod timeline;
mod updates;
mod workers;

use std::process::Command;
use std::time::Duration;

use futures::StreamExt;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};
use znode::{Client, ConnectOptions, CreateMode, State};
use znode_testing::{ClusterSpec, Config, Fault, Faults, InstanceSpec, Simulation, World};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the number of seeds for each random test. It grows with `ZNODE_TEST_SCALE`.
fn seed_count() -> u64 {
    znode_tests::support::scaled(3)
}

/// Returns a simulation with the behaviour of Apache. Even seeds have a short tick, so that more
/// faults end a session or cause an election. Without sockets, a run needs less processor time.
fn simulation(seed: u64) -> Simulation {
    let tick = if seed.is_multiple_of(2) { SECOND / 5 } else { 2 * SECOND };
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().tick(tick));
    Simulation::new(seed).cluster(spec).like_apache().without_sockets()
}

/// Returns a simulation in which guards that are not strict exclude each other. They do so only if
/// a server that is cut off stops answering before a session can expire, which needs a short tick.
fn with_short_tick(seed: u64) -> Simulation {
    let each = InstanceSpec::new().like_apache().tick(SECOND / 10);
    let each = each.session_timeout_limits(2 * SECOND, 40 * SECOND);
    simulation(seed).cluster(ClusterSpec::new(3).each(each))
}

#[allow(clippy::disallowed_methods, reason = "the clock is a paused one")]
fn now() -> Instant {
    Instant::now()
}

/// Calls `run` with a simulation for each seed.
fn seeds(run: impl Fn(Simulation)) {
    Simulation::seeds(1..=seed_count(), |selected| run(simulation(selected.seed())));
}

/// Checks that the runs have done more than `expected` of something on average. Otherwise they
/// would prove little.
#[track_caller]
fn assert_per_seed(total: impl TryInto<u64>, expected: f64, what: &str) {
    let total = total.try_into().ok().expect("a count");
    assert!(total as f64 > expected * seed_count() as f64, "{total} {what}");
}

/// Creates ephemeral nodes for a while, also during faults, and opens a new session when the
/// previous one has ended. Returns the number of nodes.
async fn work(world: World, name: String) -> usize {
    let mut done = 0;
    while world.elapsed() < 20 * SECOND {
        let options = ConnectOptions::new().session_timeout(2 * SECOND);
        let Ok(client) = world.connect_with(options).await else { continue };
        while client.state() != State::Expired && world.elapsed() < 20 * SECOND {
            let path = format!("/{name}-{done}");
            done += usize::from(client.create(&path, "", CreateMode::Ephemeral).await.is_ok());
            world.random_pause(SECOND / 2).await;
        }
        let _ = client.close().await;
    }
    done
}

async fn two_workers(world: World) -> (usize, usize) {
    let one = world.spawn(work(world.clone(), "one".to_owned()));
    let other = world.spawn(work(world.clone(), "other".to_owned()));
    let done = (one.await.unwrap(), other.await.unwrap());
    world.after_faults().await;
    world.cluster().await_converged().await;
    done
}

#[test]
fn two_runs_with_the_same_seed_are_identical() {
    let faults = Faults::random().until(20 * SECOND);
    let mut traces = Vec::new();
    for seed in 1..=seed_count() {
        let simulation = simulation(seed).faults(faults.clone());
        let finished = simulation.try_run(two_workers).unwrap();
        assert_eq!(simulation.try_run(two_workers).unwrap(), finished, "seed {seed}");
        assert!(finished.value.0 + finished.value.1 > 0);
        traces.push(finished.trace);
    }
    traces.sort_unstable();
    traces.dedup();
    assert_eq!(traces.len() as u64, seed_count(), "some seeds have equal traces");
}

async fn expiry(world: World) -> Duration {
    let options = ConnectOptions::new().session_timeout(30 * SECOND);
    let mortal = world.connect_with(options).await.unwrap();
    let other = world.connect().await.unwrap();
    mortal.create("/mortal", "", CreateMode::Ephemeral).await.unwrap();
    other.sync("/").await.unwrap();
    let (_, deleted) = other.exists_watched("/mortal").await.unwrap();
    let since = world.elapsed();
    world.apply(Fault::StallLink(0)).await;
    deleted.await.unwrap();
    assert_eq!(mortal.state(), State::Expired);
    world.elapsed() - since
}

#[test]
fn a_session_expires_after_its_timeout_in_simulated_time() {
    let finished = Simulation::new(1).try_run(expiry).unwrap();
    assert!((29 * SECOND..32 * SECOND).contains(&finished.value), "{finished:?}");
    assert!(finished.elapsed >= finished.value);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test compares simulated time with real time")]
fn a_simulated_hour_takes_little_real_time() {
    let hour = 3_600 * SECOND;
    let simulation = simulation(1).time_limit(2 * hour);
    let since = std::time::Instant::now();
    let finished = simulation.try_run(|world| async move {
        let client = world.connect().await.unwrap();
        sleep(3_600 * SECOND).await; // virtual: the clock is paused
        assert_eq!(client.state(), State::Connected);
    });
    let virtually = finished.unwrap().elapsed;
    let really = since.elapsed();
    assert!(virtually >= hour);
    // The limit allows for a busy machine.
    assert!(virtually > 20 * really, "{virtually:?} took {really:?}");
    println!("an hour took {really:?}");
}

/// The timestamps of a server that a `zoo.cfg` describes normally follow the system's clock.
#[test]
fn timestamps_follow_the_simulated_time_with_a_zoo_cfg() {
    let lines = "dataDir=/unused\nclientPort=2181\nclientPortAddress=127.0.0.1\n";
    let config = Config::parse("zoo.cfg", lines).unwrap();
    let cluster = ClusterSpec::new(1).each(config.into_spec());
    simulation(1).cluster(cluster).run(|world| async move {
        let client = world.connect().await.unwrap();
        client.create("/first", "", CreateMode::Persistent).await.unwrap();
        sleep(60 * SECOND).await; // virtual: the clock is paused
        client.create("/second", "", CreateMode::Persistent).await.unwrap();
        let first = client.exists("/first").await.unwrap().unwrap();
        let second = client.exists("/second").await.unwrap().unwrap();
        assert!(second.ctime - first.ctime >= 60_000, "{first:?} {second:?}");
    });
}

#[test]
fn dropping_a_client_closes_its_session_without_waiting_for_the_timeout() {
    Simulation::new(1).run(|world| async move {
        let options = ConnectOptions::new().session_timeout(30 * SECOND);
        let dropped = world.connect_with(options).await.unwrap();
        let other = world.connect().await.unwrap();
        dropped.create("/alive", "", CreateMode::Ephemeral).await.unwrap();
        other.sync("/").await.unwrap();
        let (_, deleted) = other.exists_watched("/alive").await.unwrap();
        let since = world.elapsed();
        drop(dropped);
        deleted.await.unwrap();
        assert!(world.elapsed() - since < SECOND, "the session has expired instead");
    });
}

/// Returns the states of a client under these faults, up to `last`.
fn states(faults: &[(Duration, Fault)], last: State) -> Vec<State> {
    let spec = ClusterSpec::new(3);
    let simulation = Simulation::new(1).cluster(spec).faults(Faults::plan(faults.to_vec()));
    simulation.run(|world| async move {
        let options = ConnectOptions::new().session_timeout(2 * SECOND);
        let client = world.connect_with(options).await.unwrap();
        let mut changes = client.states();
        assert_eq!(changes.next().await.unwrap().state, State::Connected);
        let mut seen = Vec::new();
        world.after_faults().await;
        while seen.last() != Some(&last) {
            match changes.next().await {
                Some(change) => seen.push(change.state),
                None => panic!("the states end after {seen:?}"),
            }
        }
        seen
    })
}

#[test]
fn planned_faults_happen_at_their_planned_times() {
    let at = |ms| Duration::from_millis(ms);
    let back = [State::Suspect, State::Connected];
    assert_eq!(states(&[(at(500), Fault::CutLink(0))], State::Connected), back);
    let plan = [(at(500), Fault::StallLink(0)), (at(1_500), Fault::MendLink(0))];
    assert_eq!(states(&plan, State::Connected), back);
    let plan = [(at(500), Fault::RefuseLink(0)), (at(9_000), Fault::MendLink(0))];
    assert_eq!(states(&plan, State::Expired), [State::Suspect, State::Expired]);
    let plan = [(at(500), Fault::Expire(0)), (at(2_000), Fault::MendAll)];
    assert_eq!(states(&plan, State::Expired), [State::Suspect, State::Expired]);
    let everybody = |fault: fn(u64) -> Fault, ms| (1..=3).map(move |id| (at(ms), fault(id)));
    let plan: Vec<_> = everybody(Fault::Kill, 500).chain(everybody(Fault::Restart, 900)).collect();
    assert_eq!(states(&plan, State::Connected), back);
    let plan: Vec<_> = everybody(Fault::Pause, 500).chain([(at(1_500), Fault::MendAll)]).collect();
    assert_eq!(states(&plan, State::Connected), back);
}

#[test]
fn a_planned_session_expiry_has_no_effect_if_there_is_no_leader() {
    let at = |ms| Duration::from_millis(ms);
    let plan: Vec<_> = (1..=3)
        .map(|id| (at(500), Fault::Kill(id)))
        .chain([(at(600), Fault::Expire(0)), (at(900), Fault::MendAll)])
        .collect();
    Simulation::new(1).faults(Faults::plan(plan)).run(|world| async move {
        let client = world.connect().await.unwrap();
        let session = client.session_id();
        world.after_faults().await;
        sleep(5 * SECOND).await; // virtual: the clock is paused
        client.sync("/").await.unwrap();
        assert_eq!(client.session_id(), session);
    });
}

/// Returns the message of a run that fails.
fn failure(
    simulation: &Simulation,
    test: impl Fn(World) -> futures::future::BoxFuture<'static, ()>,
) -> String {
    let run = std::panic::AssertUnwindSafe(|| simulation.run(&test));
    let payload = std::panic::catch_unwind(run).unwrap_err();
    payload.downcast_ref::<String>().unwrap().clone()
}

#[test]
fn the_message_of_a_failed_run_names_the_seed_and_the_necessary_faults() {
    let faults = Faults::random().until(20 * SECOND).clients(1);
    let simulation = Simulation::new(77).faults(faults);
    let message = failure(&simulation, |world| {
        Box::pin(async move {
            let client = world.connect().await.unwrap();
            let mut states = client.states();
            while let Some(change) = states.next().await {
                assert_eq!(change.state, State::Connected, "the connection has broken");
            }
        })
    });
    assert!(message.starts_with("seed 77 fails after "), "{message}");
    assert!(message.contains("the connection has broken"), "{message}");
    assert!(
        message.contains("set ZNODE_SIMULATION_SEED=77 or use Simulation::new(77)"),
        "{message}"
    );
    // The message lists only the faults that are needed: one of about twenty, or two that belong
    // together.
    let faults = message.lines().filter(|line| line.starts_with("  ")).count();
    assert!((1..=3).contains(&faults), "{message}");
}

/// Runs itself in other processes, because a variable affects all tests of a process.
#[test]
fn variable_selects_the_seeds_unless_it_is_empty() {
    const VARIABLE: &str = "ZNODE_SIMULATION_SEED";
    if std::env::var_os(VARIABLE).is_some() {
        return Simulation::seeds(1..=3, |_| println!("a seed was run"));
    }
    for (value, count) in [("", 3), ("2", 1), ("4..=8", 5)] {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--exact", "--nocapture"]).env(VARIABLE, value);
        command.arg("variable_selects_the_seeds_unless_it_is_empty");
        let printed = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert_eq!(printed.matches("a seed was run").count(), count, "{value:?}: {printed}");
    }
}

#[test]
fn simulation_without_sockets_fails_if_the_test_opens_one() {
    let listen = |_: World| async { TcpListener::bind("127.0.0.1:0").await.map(drop) };
    Simulation::new(1).run(listen).unwrap();
    let failed = simulation(1).try_run(listen).unwrap_err();
    assert!(failed.said.contains("IO is disabled"), "{failed}");
}

#[test]
fn simulation_fails_if_a_task_panics_or_the_test_never_ends() {
    let simulation = simulation(3).time_limit(10 * SECOND);
    let message = failure(&simulation, |world| {
        Box::pin(async move {
            world.spawn(async { panic!("a task has panicked") });
            std::future::pending::<()>().await;
        })
    });
    assert!(message.contains("a task has panicked"), "{message}");
    let message = failure(&simulation, |_| Box::pin(std::future::pending()));
    assert!(message.contains("after 10s: the test has not ended within 10s"), "{message}");
    assert!(message.contains("raise Simulation::time_limit"), "{message}");
}

#[test]
fn failure_message_warns_if_the_seed_does_not_reproduce_the_failure() {
    let times = std::cell::Cell::new(0);
    let run = std::panic::AssertUnwindSafe(|| {
        Simulation::new(5).run(|_| {
            times.set(times.get() + 1);
            let is_first = times.get() == 1;
            async move { assert!(!is_first, "once") }
        });
    });
    let payload = std::panic::catch_unwind(run).unwrap_err();
    let message = payload.downcast_ref::<String>().unwrap();
    assert!(message.contains("the test depends on more than the seed"), "{message}");
}

#[test]
fn a_fault_can_cut_the_connection_at_a_chosen_request_or_reply() {
    let create = |world: World| async move {
        let client = world.connect().await.unwrap();
        let created = client.create("/a", "", CreateMode::Persistent).await.is_ok();
        let is_there = exists(&world.connect().await.unwrap()).await;
        (created, is_there, world.requests(0), world.replies(0))
    };
    assert_eq!(Simulation::new(1).run(create), (true, true, 2, 2));
    let cut = |fault| Simulation::new(1).faults(Faults::plan([(Duration::ZERO, fault)]));
    let late = |fault| {
        cut(fault).run(|world| async move {
            sleep(SECOND).await; // virtual: the clock is paused
            create(world).await
        })
    };
    // The fault has no effect, because it happens before the client exists.
    assert_eq!(late(Fault::CutAtRequest(0, 2)), (true, true, 2, 2));
    let outcome = |fault: Fault| {
        Simulation::new(1).run(move |world| {
            let fault = fault.clone();
            async move {
                let client = world.connect().await.unwrap();
                world.apply(fault).await;
                let created = client.create("/a", "", CreateMode::Persistent).await.is_ok();
                (created, exists(&world.connect().await.unwrap()).await)
            }
        })
    };
    assert_eq!(outcome(Fault::CutAtRequest(0, 2)), (false, false));
    assert_eq!(outcome(Fault::CutAtReply(0, 2)), (false, true));
}

async fn exists(client: &Client) -> bool {
    client.sync("/").await.unwrap();
    client.exists("/a").await.unwrap().is_some()
}

//! Exploration finds typical mistakes in tests that name no fault, and passes their corrections.

mod billing;
mod containers;
mod ensemble;
mod external;
mod guide;
mod mistakes;
mod outages;
mod pipeline;
mod races;
mod recoveries;
mod reports;
mod samples;
mod statements;
mod unsupported;

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use znode::CreateMode::{Persistent, PersistentSequential};
use znode::{Client, State, Version};
use znode_recipes::Mutex;
use znode_testing::{Simulation, World};
use znode_tests::catalogue::{pair_count, sampled};

const SECOND: Duration = Duration::from_secs(1);

type Checked<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// Checks the report for the wrong program, and that the corrected one passes a sample of the runs.
fn finds(check: &str, fault: &str, test: impl AsyncFn(World, bool) -> Checked) {
    finds_in([Simulation::new(1), sampled(Simulation::new(1), 2)], check, fault, test);
}

fn finds_in(
    [wrong, corrected]: [Simulation; 2],
    check: &str,
    fault: &str,
    test: impl AsyncFn(World, bool) -> Checked,
) {
    let report = wrong.try_explore(|world| test(world, false)).unwrap_err().to_string();
    assert!(report.contains(check) && report.contains(fault), "{report}");
    corrected.pair_limit(pair_count().max(5)).explore(|world| test(world, true));
}

/// Returns a simulation whose explorations try only late requests and late writes.
fn only_delays() -> Simulation {
    Simulation::new(1).run_limit(0).delay_limit(100)
}

/// Returns a simulation whose explorations try only the faults at pings, with their variants, and
/// late replies.
fn only_extras() -> Simulation {
    Simulation::new(1).run_limit(0).extra_limit(100)
}

/// Returns a client of the test, which has created these nodes.
async fn set_up(world: &World, paths: &[&str]) -> Checked<Client> {
    let client = world.connect().await?;
    for path in paths {
        client.create(path, "", Persistent).await?;
    }
    Ok(client)
}

#[test]
fn write_without_fencing_is_found() {
    let fault = "paused just before it got the reply to `get_data /ledger` of client";
    finds("an update is lost", fault, async |world, is_fixed| {
        let client = set_up(&world, &["/ledger", "/lock"]).await?;
        let mut appended = 0;
        for program in [1, 2].map(|_| world.program(|at| mistakes::append(at, is_fixed))) {
            appended += usize::from(matches!(program.await, Some(Ok(()))));
        }
        assert!(client.get_data("/ledger").await?.0.len() >= appended, "an update is lost");
        Ok(())
    });
}

#[test]
fn retry_that_is_not_idempotent_is_found() {
    let fault = "the reply to `create /orders/o-` of client 1 was lost, after the server had";
    finds("ordered twice", fault, async |world, is_fixed| {
        let client = set_up(&world, &["/orders"]).await?;
        world.program(|at| mistakes::order(at, is_fixed)).await;
        assert!(client.get_children("/orders").await?.len() <= 1, "ordered twice");
        Ok(())
    });
}

#[test]
fn watch_that_is_not_set_again_is_found() {
    finds("old level", "`get_data /level` of client 1 was lost", async |world, is_fixed| {
        let client = set_up(&world, &["/level"]).await?;
        let (sender, level) = watch::channel(Vec::new());
        let service = world.program(|at| mistakes::follow(at, sender, is_fixed));
        for data in ["info", "debug"] {
            sleep(SECOND).await; // virtual: the clock is paused
            client.set_data("/level", data, Version::ANY).await?;
        }
        sleep(30 * SECOND).await; // virtual: the clock is paused
        assert!(service.is_finished() || *level.borrow() == b"debug", "old level");
        Ok(())
    });
}

#[test]
fn read_without_sync_is_found() {
    let fault = "behind the leader when it got `exists /upload` of client 0";
    finds("not found", fault, async |world, is_fixed| {
        let (announce, path) = oneshot::channel();
        let reader = world.program(|at| mistakes::look_up(at, path, is_fixed));
        sleep(5 * SECOND).await; // virtual: the clock is paused
        set_up(&world, &["/upload"]).await?;
        let _ = announce.send("/upload");
        assert!(!matches!(reader.await, Some(Ok(false))), "not found");
        Ok(())
    });
}

#[test]
fn node_of_the_old_session_taken_for_ones_own_is_found() {
    finds("not registered", "before `get_children /` of client 0", async |world, is_fixed| {
        let start = || world.program(|at| mistakes::register(at, is_fixed));
        let broker = match start().await {
            Some(Ok(client)) => client,
            _ => start().await.unwrap().unwrap(),
        };
        world.after_faults().await;
        let node = world.connect().await?.exists("/broker").await?;
        assert!(node.is_some() || broker.state().is_terminal(), "not registered");
        Ok(())
    });
}

#[test]
fn children_that_are_not_sorted_are_found() {
    finds(
        "wrong order",
        "behind the leader when it got `get_children /jobs`",
        async |world, is_fixed| {
            let client = set_up(&world, &["/jobs"]).await?;
            let (sender, mut done) = mpsc::unbounded_channel();
            let worker = world.program(|at| mistakes::work(at, sender, is_fixed));
            for _ in 0..3 {
                sleep(SECOND / 4).await; // virtual: the clock is paused
                client.create("/jobs/j-", "", PersistentSequential).await?;
            }
            worker.await;
            assert!(std::iter::from_fn(|| done.try_recv().ok()).is_sorted(), "wrong order");
            Ok(())
        },
    );
}

#[test]
fn writes_that_a_crash_can_separate_are_found() {
    finds(
        "half written",
        "crashed just before `multi /data` of client 1",
        async |world, is_fixed| {
            let client = set_up(&world, &["/index", "/data"]).await?;
            world.program(|at| mistakes::publish(at, is_fixed)).await;
            let (index, _) = client.get_data("/index").await?;
            assert_eq!(index, client.get_data("/data").await?.0, "half written");
            Ok(())
        },
    );
}

/// The holder's first heartbeat comes while it still prepares.
#[test]
fn connection_of_a_holder_breaks_during_long_work_without_requests() {
    async fn work(servers: String) -> Option<()> {
        let client = Client::connect(&servers).await.ok()?;
        let _guard = Mutex::new(&client, "/lock").lock().await.ok()?;
        sleep(SECOND).await; // virtual: the clock is paused
        client.until_writable().await;

        let mut states = client.states();
        let interrupted = async {
            while states.recv().await?.state != State::Suspect {}
            while states.recv().await?.state != State::Connected {}
            Some(())
        };
        timeout(60 * SECOND, interrupted).await.ok()?
    }

    let was_interrupted = Cell::new(false);
    only_extras().explore(async |world| {
        if world.program(work).await.flatten().is_some() {
            was_interrupted.set(true);
        }
        Ok(())
    });
    assert!(was_interrupted.get());
}

//! A test kills a program: in a plain simulation, and in an exploration.

use std::fs;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use tokio::time::sleep;
use znode::{Client, ConnectOptions, CreateMode, Supervisor};
use znode_recipes::{Mutex, RecipeError};
use znode_testing::{Fault, Simulation};
use znode_tests::catalogue::sampled;

use crate::SECOND;

/// Takes a lock in each session, and keeps it.
async fn hold_lock(servers: String) -> Result<(), RecipeError> {
    let options = ConnectOptions::new().session_timeout(10 * SECOND);
    let supervisor = Supervisor::start(options, &servers)?;
    loop {
        Mutex::supervised(&supervisor, "/lock").lock().await?.lost().await;
    }
}

#[test]
fn killed_program_keeps_its_lock_until_its_session_expires() {
    crate::seeds(|simulation| {
        simulation.run(async |world| {
            let holder = world.program(hold_lock);
            sleep(SECOND).await;
            holder.kill();
            assert!(holder.await.is_none());

            let killed_at = world.elapsed();
            let requests = world.requests(0);
            let client = world.connect().await.unwrap();
            let _guard = Mutex::new(&client, "/lock").lock().await.unwrap();

            // Servers with a short tick grant only four seconds.
            let waited = world.elapsed() - killed_at;
            assert!((2 * SECOND..13 * SECOND).contains(&waited), "{waited:?}");
            assert_eq!(world.requests(0), requests);
            assert!(!world.has_fault() && world.injected().is_empty());
        });
    });
}

#[test]
fn kill_stops_the_tasks_of_a_program_and_no_repair_revives_them() {
    Simulation::new(1).run(async |world| {
        let steps = Arc::new(AtomicUsize::new(0));
        let (for_program, counted) = (world.clone(), Arc::clone(&steps));
        let program = world.program(|servers| async move {
            let client = Client::connect(&servers).await.unwrap();
            client.create("/alive", "", CreateMode::Ephemeral).await.unwrap();
            for_program.spawn(async move {
                while client.exists("/alive").await.is_ok() {
                    counted.fetch_add(1, Relaxed);
                    sleep(SECOND / 10).await;
                }
            });
        });
        sleep(SECOND).await;

        program.kill();
        let steps_before = steps.load(Relaxed);
        world.apply(Fault::MendAll).await;
        world.after_faults().await;

        assert!(steps_before > 0);
        assert_eq!(steps.load(Relaxed), steps_before);
        assert_eq!(program.await, Some(()), "it had returned before the kill");
        assert_eq!(world.connect().await.unwrap().exists("/alive").await.unwrap(), None);
    });
}

#[test]
fn request_of_a_killed_program_arrives_unless_its_link_is_stalled() {
    for fault in [Fault::SlowLink(0, SECOND), Fault::StallLink(0)] {
        Simulation::new(1).run(async |world| {
            let program = world.program(|servers| async move {
                let client = Client::connect(&servers).await.unwrap();
                sleep(SECOND).await;
                client.create("/sent", "", CreateMode::Persistent).await.unwrap();
                pending::<()>().await;
            });
            sleep(SECOND / 2).await;
            world.apply(fault.clone()).await;
            sleep(SECOND).await;

            program.kill();
            world.after_faults().await;

            let node = world.connect().await.unwrap().exists("/sent").await.unwrap();
            assert_eq!(node.is_some(), fault != Fault::StallLink(0), "{fault}");
        });
    }
}

#[test]
fn timeline_shows_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("kill.html");
    Simulation::new(1).timeline(&file).run(async |world| {
        let holder = world.program(hold_lock);
        sleep(SECOND).await;
        holder.kill();
        world.after_faults().await;
    });

    let page = fs::read_to_string(file).unwrap();
    assert!(page.contains("the test kills the program"));
    assert!(page.contains("timeout 10000 ms, expired"));
}

/// The kill meets programs that are paused, cut off, or have crashed already.
#[test]
fn exploration_kills_a_program_in_each_run_and_counts_that_as_no_fault() {
    let runs_without_fault = AtomicUsize::new(0);
    sampled(Simulation::new(1), 8).explore(async |world| {
        let lock = Mutex::new(&world.connect().await?, "/lock");
        let holder = world.program(hold_lock);
        sleep(SECOND).await;
        holder.kill();
        assert!(holder.await.is_none());

        if !world.has_fault() {
            runs_without_fault.fetch_add(1, Relaxed);
            assert_eq!(lock.participants().await?.len(), 1);
        }
        world.after_faults().await;
        assert_eq!(lock.participants().await?, [""; 0]);
        Ok(())
    });
    assert!(runs_without_fault.load(Relaxed) > 0);
}

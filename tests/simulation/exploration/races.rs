//! A late request lets a rival act between two requests, and trips time limits.

use tokio::time::{sleep, timeout};
use znode::CreateMode::Persistent;
use znode::{Client, Error, ErrorKind, Version};
use znode_recipes::{LockOptions, Mutex};
use znode_testing::{Simulation, World};

use super::{Checked, SECOND, finds, finds_in, only_delays, set_up};

/// Creates a folder and a node in it, in one batch. It does not expect that the folder is reaped.
async fn store(servers: String, is_fixed: bool) -> Result<(), Error> {
    let client = Client::connect(&servers).await?;
    loop {
        let [folder, node] = ["/jobs", "/jobs/one"].map(|path| client.create(path, "", Persistent));
        folder.await?;
        match node.await {
            Err(error) if is_fixed && error.kind() == ErrorKind::NoNode => {}
            created => return created.map(drop),
        }
    }
}

#[test]
fn rival_between_two_pipelined_requests_is_found() {
    let fault = "the fault: `create /jobs/one` of client 1 reached its server 6.0s late\n  \
        meanwhile, client 0 sent `delete /jobs`\n";
    finds("folder is gone", fault, async |world, is_fixed| {
        let reaper = world.connect().await?;
        let program = world.program(|at| store(at, is_fixed));
        sleep(SECOND).await; // virtual: the clock is paused
        let _ = reaper.delete("/jobs", Version::ANY).await;
        let error = program.await.and_then(Result::err);
        assert!(error.is_none_or(|error| error.kind() != ErrorKind::NoNode), "folder is gone");
        Ok(())
    });
}

/// Returns `Some(false)` if no order was placed. It takes a timeout for that.
async fn order_in_time(servers: String, is_fixed: bool, is_locked: bool) -> Option<bool> {
    let client = Client::connect(&servers).await.ok()?;
    let _guard =
        if is_locked { Some(Mutex::new(&client, "/lock").lock().await.ok()?) } else { None };
    match timeout(4 * SECOND, client.create("/order", "", Persistent)).await {
        Ok(created) => created.ok().map(|_| true),
        Err(_) => (!is_fixed).then_some(false),
    }
}

async fn order_is_as_reported(world: World, is_fixed: bool, is_locked: bool) -> Checked {
    let client = set_up(&world, &[]).await?;
    let is_placed = world.program(|at| order_in_time(at, is_fixed, is_locked)).await.flatten();
    world.after_faults().await;
    let order = client.exists("/order").await?;
    assert!(is_placed != Some(false) || order.is_none(), "placed anyway");
    Ok(())
}

#[test]
fn timeout_that_is_taken_for_a_refusal_is_found() {
    let fault = "`create /order` of client 1 reached its";
    finds("placed anyway", fault, async |world, is_fixed| {
        order_is_as_reported(world, is_fixed, false).await
    });

    // A holder that left its silent server early would lose the late request.
    finds_in([only_delays(), only_delays()], "placed anyway", fault, async |world, is_fixed| {
        order_is_as_reported(world, is_fixed, true).await
    });
}

#[test]
fn late_request_costs_no_connection_however_long_the_client_was_idle() {
    let program = async |servers: String| {
        let client = Client::connect(&servers).await?;
        for seconds in 0..6 {
            sleep(seconds * SECOND).await; // virtual: the clock is paused
            client.create(&format!("/{seconds}"), "", Persistent).await?;
        }
        Ok::<_, Error>(())
    };
    let explored =
        only_delays().explore(async |world| Ok(world.program(program).await.unwrap()?));
    assert_eq!(explored.faults.len(), 6);
}

/// A strict guard leaves a silent server long before the delay would end.
#[test]
fn late_request_never_arrives_after_its_client_has_connected_again() {
    let program = async |servers: String| {
        let client = Client::connect(&servers).await.ok()?;
        let mutex = Mutex::new(&client, "/lock").with_options(LockOptions::new().strict());
        let _guard = mutex.lock().await.ok()?;
        let _ = client.create("/order", "", Persistent).await;
        client.sync("/order").await.ok()?;
        let exists = client.exists("/order").await.ok()?.is_some();
        Some((client, exists))
    };
    let explored = only_delays().explore(async |world| {
        let ended = world.program(program).await.flatten();
        world.after_faults().await;
        let exists = world.connect().await?.exists("/order").await?.is_some();
        assert!(ended.is_none_or(|(_, existed)| existed == exists));
        Ok(())
    });
    let late = "`create /order` of client 0 reached its server 1.";
    assert!(explored.faults.iter().any(|fault| fault.starts_with(late)), "{explored:?}");
}

/// Increments a number without a version.
async fn increment(servers: String) -> Result<(), Error> {
    let client = Client::connect(&servers).await?;
    let (data, _) = client.retry_idempotent(|| client.get_data("/count")).await?;
    let increased = [&data[..], b"+"].concat();
    client.retry_idempotent(|| client.set_data("/count", increased.clone(), Version::ANY)).await?;
    Ok(())
}

/// A fault that comes before the late request also takes enough time to expose this race.
#[test]
fn race_that_another_fault_exposes_first_is_reported_as_a_race() {
    let failure = Simulation::new(1).try_explore(async |world| {
        let client = set_up(&world, &["/count"]).await?;
        let program = world.program(increment);
        sleep(SECOND / 10).await; // virtual: the clock is paused
        let (data, stat) = client.get_data("/count").await?;
        let ours = client.set_data("/count", [&data[..], b"!"].concat(), stat.version).await;
        program.await;

        let (data, _) = client.get_data("/count").await?;
        assert!(ours.is_err() || data.contains(&b'!'), "an update is lost");
        Ok(())
    });

    let report = failure.unwrap_err().to_string();
    assert!(report.contains("this is a race") && report.contains("it also fails with"), "{report}");
    assert!(report.ends_with("=late-request.1.3"), "{report}");
}

//! An outage also hits an idle client and a program's next `connect`, and outlasts containers.

use std::cell::Cell;

use tokio::time::sleep;
use znode::CreateMode::{Container, Ephemeral};
use znode::{Client, ConnectOptions, Error, ErrorKind, State};
use znode_recipes::{LockOptions, Mutex};
use znode_testing::{Simulation, World};

use super::{Checked, SECOND, finds_in, only_extras};

/// Works for five seconds under a lock, without a request. Returns whether it has finished. The
/// mistake is to give up as soon as the connection breaks.
async fn work_quietly(servers: String, is_fixed: bool) -> Option<bool> {
    let client = Client::connect(&servers).await.ok()?;
    let _guard = Mutex::new(&client, "/lock").lock().await.ok()?;
    let mut states = client.states();
    let interrupted = async {
        while let Some(change) = states.recv().await {
            if change.state == State::Suspect && !is_fixed {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        () = interrupted => Some(false),
        () = sleep(5 * SECOND) => Some(true), // virtual: the clock is paused
    }
}

#[test]
fn holder_that_sends_no_requests_loses_its_connection() {
    let fault = "`ping` of client 0 was lost with the connection";
    finds_in([only_extras(), only_extras()], "gave up", fault, async |world, is_fixed| {
        let has_finished = world.program(|at| work_quietly(at, is_fixed)).await.flatten();
        assert_ne!(has_finished, Some(false), "gave up");
        Ok(())
    });
}

#[test]
fn only_the_first_ping_of_a_running_program_gets_faults() {
    let idle = async |servers: String, seconds: u32| {
        let client = Client::connect(&servers).await?;
        client.exists("/").await?;
        sleep(seconds * SECOND).await; // virtual: the clock is paused
        Ok::<_, Error>(client)
    };
    for (seconds, extras) in [(20, 2), (0, 0)] {
        let explored = Simulation::new(1).run_limit(0).explore(async |world| {
            let _client = world.program(|at| idle(at, seconds)).await;
            sleep(5 * SECOND).await; // virtual: the clock is paused
            Ok(())
        });
        assert_eq!(explored.possible_extras, extras, "{explored}");
    }
}

/// Its renewals take the place of pings, and have long been periodic when the work begins.
#[test]
fn strict_holder_loses_its_lock_during_later_work() {
    let program = async |servers: String| {
        let client = Client::connect(&servers).await.ok()?;
        let mutex = Mutex::new(&client, "/lock").with_options(LockOptions::new().strict());
        let guard = mutex.lock().await.ok()?;
        guard.run(sleep(20 * SECOND)).await.ok()?; // virtual: the clock is paused
        client.exists("/").await.ok()?;
        Some(guard.run(sleep(20 * SECOND)).await.is_err()) // virtual: the clock is paused
    };
    let losses = Cell::new(0);
    only_extras().explore(async |world| {
        if world.program(program).await == Some(Some(true)) {
            losses.set(losses.get() + 1);
        }
        Ok(())
    });
    assert!(losses.get() > 0);
}

#[derive(Clone, Copy, PartialEq)]
enum Mistake {
    None,
    EndsAtFailedConnect,
    CreatesParentOnce,
}

/// Is a member for five seconds, in a new session if the first one expires.
async fn be_member(servers: String, mistake: Mistake) -> Result<(), Error> {
    let mut has_parent = false;
    loop {
        let options = ConnectOptions::new().session_timeout(4 * SECOND);
        let client = match options.connect(&servers).await {
            Ok(client) => client,
            Err(error) if mistake == Mistake::EndsAtFailedConnect => return Err(error),
            Err(_) => continue,
        };

        if !has_parent {
            let _ = client.create("/members", "", Container).await;
            has_parent = mistake == Mistake::CreatesParentOnce;
        }
        client.create("/members/one", "", Ephemeral).await?;
        sleep(5 * SECOND).await; // virtual: the clock is paused
        if !client.state().is_terminal() {
            return Ok(());
        }
        // The servers end the session up to a tick later than the client.
        sleep(2 * SECOND).await; // virtual: the clock is paused
    }
}

async fn member_succeeds(world: World, mistake: Mistake, is_fixed: bool) -> Checked {
    let mistake = if is_fixed { Mistake::None } else { mistake };
    let ended = world.program(|at| be_member(at, mistake)).await.ok_or("it has crashed")?;
    Ok(ended.map_err(|error| format!("{:?}", error.kind()))?)
}

#[test]
fn program_that_ends_at_a_failed_connect_is_found() {
    let run = "=expiry-at-ping.0.1+failed-connect";
    finds_in([only_extras(), only_extras()], "ConnectTimeout", run, async |world, is_fixed| {
        member_succeeds(world, Mistake::EndsAtFailedConnect, is_fixed).await
    });
}

#[test]
fn program_that_creates_its_container_once_is_found() {
    let fault = "the servers removed the empty container /members";
    finds_in([only_extras(), only_extras()], "NoNode", fault, async |world, is_fixed| {
        member_succeeds(world, Mistake::CreatesParentOnce, is_fixed).await
    });
}

#[test]
fn container_that_no_program_uses_again_stays_for_the_checks() {
    only_extras().explore(async |world| {
        world.program(|at| work_quietly(at, true)).await;
        world.after_faults().await;
        assert!(world.connect().await?.get_children("/lock").await?.is_empty());
        Ok(())
    });
}

#[test]
fn connect_fails_only_for_the_program_whose_request_met_the_outage() {
    let visit_twice = async |servers: String| {
        let first = Client::connect(&servers).await.expect("the first connect succeeds");
        if first.exists("/").await.is_ok() {
            return None;
        }
        Client::connect(&servers).await.err()
    };
    let failed_connects = Cell::new(0);
    Simulation::new(1).pair_limit(0).explore(async |world| {
        let ended = world.program(visit_twice).await.flatten();
        if let Some(error) = ended {
            assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
            failed_connects.set(failed_connects.get() + 1);
        }
        // A restart begins while the outage may still last.
        if world.has_fault() {
            assert!(matches!(world.program(visit_twice).await, Some(None)));
        }
        Ok(())
    });
    assert_eq!(failed_connects.get(), 1);
}

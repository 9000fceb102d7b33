//! The warnings of `docs/services.md`.

use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, Supervisor};
use znode_recipes::Group;
use znode_testing::World;

use super::{Ended, finds, passes};
use crate::SECOND;
use crate::exploration::Checked;

/// Tries to read for longer than any outage lasts.
async fn service_recovers(world: World, keeps_client: bool) -> Checked {
    let has_read = world.program(async move |at| {
        let supervisor = Supervisor::connect(ConnectOptions::new(), &at).await.unwrap();
        let first = supervisor.client();
        for _ in 0..30 {
            let client = if keeps_client { first.clone() } else { supervisor.client() };
            if client.exists("/").await.is_ok() {
                return true;
            }
            sleep(2 * SECOND).await; // virtual: the clock is paused
        }
        false
    });
    assert_ne!(has_read.await, Some(false), "each call fails");
    Ok(())
}

#[test]
fn client_that_is_kept_beyond_its_session_is_found() {
    finds("each call fails", "expiry", async |world| service_recovers(world, true).await);
    passes(async |world| service_recovers(world, false).await);
}

/// The test is the member `b`, and calls up to `attempts` members.
async fn call_is_answered(world: World, attempts: usize) -> Checked {
    let hosts = Group::new(&world.connect().await?, "/hosts");
    let _membership = hosts.join("b", "").await?;
    let instance = world.program(async |at| -> Ended {
        let client = Client::connect(&at).await?;
        let _membership = Group::new(&client, "/hosts").join("a", "").await?;
        client.retry_idempotent(|| client.exists("/settings")).await?;
        std::future::pending().await
    });

    sleep(SECOND).await; // virtual: the clock is paused
    let members = hosts.members().await?;
    let answers = |id: &String| id == "b" || !instance.is_finished();
    assert!(members.keys().take(attempts).any(answers), "the address is dead");
    Ok(())
}

#[test]
fn caller_that_expects_no_dead_address_is_found() {
    finds("the address is dead", "crash", async |world| call_is_answered(world, 1).await);
    passes(async |world| call_is_answered(world, 2).await);
}

#[derive(Clone, Copy, PartialEq)]
enum Stop {
    Exits,
    WithoutDeadline,
    Graceful,
}

/// Joins, and stops at once. Returns whether the stop has kept the orchestrator's grace period.
async fn join_and_stop(servers: String, stop: Stop) -> Ended<bool> {
    let supervisor = Supervisor::start(ConnectOptions::new().for_service(), &servers)?;
    let membership = Group::supervised(&supervisor, "/hosts").join("a", "").await?;
    if stop == Stop::Exits {
        // `std::process::exit` drops nothing.
        std::mem::forget((supervisor, membership));
        return Ok(true);
    }

    let deadline = if stop == Stop::Graceful { 5 * SECOND } else { 600 * SECOND };
    let shutdown = timeout(deadline, async {
        let _ = membership.leave().await;
        supervisor.close().await
    });
    // A pause of the whole program counts as one second.
    let grace_period = async {
        for _ in 0..10 {
            sleep(SECOND).await; // virtual: the clock is paused
        }
    };
    tokio::select! {
        biased;
        _ = shutdown => Ok(true),
        () = grace_period => Ok(false),
    }
}

async fn service_stops_cleanly(world: World, stop: Stop) -> Checked {
    let hosts = Group::new(&world.connect().await?, "/hosts");
    let is_in_time = world.program(|at| join_and_stop(at, stop)).await;
    assert!(!matches!(is_in_time, Some(Ok(false))), "the stop is too slow");
    assert!(hosts.members().await?.is_empty() || world.has_fault(), "the member stays");
    Ok(())
}

#[test]
fn stop_that_is_not_graceful_or_has_no_deadline_is_found() {
    let stops = |stop| async move |world| service_stops_cleanly(world, stop).await;
    finds("the member stays", "no-fault", stops(Stop::Exits));
    finds("too slow", "expiry", stops(Stop::WithoutDeadline));
    passes(stops(Stop::Graceful));
}

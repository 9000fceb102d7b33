//! The extra faults between servers: when they are tried, how long they last, and whom they spare.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use znode::CreateMode::{Ephemeral, Persistent};
use znode::{Client, ConnectOptions, Error, State};
use znode_testing::{ClusterSpec, Explored, Simulation, World};

use super::{Checked, SECOND, only_extras};

const CUT_OFF: &str = "was cut off from the others";
const SLOW_COMMIT: &str = "the servers were slow to commit";

fn count(explored: &Explored, fault: &str) -> usize {
    explored.extras.iter().filter(|extra| extra.contains(fault)).count()
}

/// Owns a node, and idles. Returns its client.
async fn own_node(servers: String, path: &str, timeout: Duration) -> Result<Client, Error> {
    let client = ConnectOptions::new().session_timeout(timeout).connect(&servers).await?;
    client.create(path, "", Ephemeral).await?;
    sleep(timeout / 2).await; // virtual: the clock is paused
    Ok(client)
}

/// Reads once a second. Returns only if a read fails.
async fn poll(client: &Client) -> Checked {
    loop {
        client.exists("/").await?;
        sleep(SECOND).await; // virtual: the clock is paused
    }
}

/// Starts an owner for each path beside a polling test. Returns their clients after the fault.
async fn owners(world: &World, paths: &[&'static str], timeout: Duration) -> Checked<Vec<Client>> {
    let poller = world.connect().await?;
    let programs = paths.iter().map(|path| world.program(|at| own_node(at, path, timeout)));
    let ended = async {
        let clients = join_all(programs).await;
        world.after_faults().await;
        clients.into_iter().map(|client| client.unwrap().unwrap()).collect()
    };

    tokio::select! {
        biased;
        clients = ended => Ok(clients),
        failed = poll(&poller) => Err(failed.unwrap_err()),
    }
}

/// The first and the third program are on the same server.
#[test]
fn cut_off_server_ends_one_session_and_serves_again() {
    let explored = only_extras().explore(async |world| {
        let clients = owners(&world, &["/a", "/b", "/c"], 10 * SECOND).await?;
        let lost = clients.iter().filter(|client| client.state() != State::Connected);
        assert!(lost.count() <= 1, "several sessions have ended");

        let before = world.elapsed();
        world.cluster().await_converged().await;
        assert!(world.elapsed() - before < SECOND, "a server is still away");
        Ok(())
    });
    assert_eq!(count(&explored, CUT_OFF), 3, "{explored:?}");
}

/// Tests have timeouts of their own, which allow for an expiry.
#[test]
fn cut_off_server_takes_hardly_longer_than_an_expiry() {
    for timeout in [4 * SECOND, 10 * SECOND, 30 * SECOND] {
        let durations = RefCell::new(Vec::new());
        let explored = only_extras().explore(async |world| {
            owners(&world, &["/a"], timeout).await?;
            durations.borrow_mut().push(world.elapsed());
            Ok(())
        });

        assert!(explored.extras[2].contains(CUT_OFF), "{explored:?}");
        let [_no_fault, _lost_ping, expiry, cut_off] = durations.take()[..] else {
            panic!("{explored:?}");
        };
        assert!(cut_off <= expiry + 2 * SECOND, "{cut_off:?} instead of {expiry:?}");
    }
}

#[test]
fn server_is_cut_off_only_if_another_client_can_notice() {
    let explored = only_extras().explore(async |world| {
        world.program(|at| own_node(at, "/a", 10 * SECOND)).await;
        world.after_faults().await;
        Ok(())
    });
    assert_eq!(explored.possible_extras, 2, "{explored:?}");
}

/// After a failed write, it looks for its node.
async fn create_and_look(servers: String, syncs: bool) -> Result<bool, Error> {
    let client = Client::connect(&servers).await?;
    if client.create("/node", "", Persistent).await.is_ok() {
        return Ok(true);
    }

    if syncs {
        client.sync("/node").await?;
    }
    Ok(client.exists("/node").await?.is_some())
}

fn slow_commits(servers: u64, syncs: bool) -> usize {
    let simulation = Simulation::new(1).cluster(ClusterSpec::new(servers)).pair_limit(0);
    let explored = simulation.explore(async |world| {
        world.program(|at| create_and_look(at, syncs)).await;
        world.after_faults().await;
        Ok(())
    });
    assert_eq!(explored.extras.len(), explored.possible_extras);
    count(&explored, SLOW_COMMIT)
}

#[test]
fn commit_is_slow_only_if_a_plain_read_follows_the_lost_reply() {
    assert_eq!(slow_commits(3, false), 1);
    assert_eq!(slow_commits(3, true), 0);
}

#[test]
fn small_ensemble_gets_no_fault_that_needs_a_third_server() {
    for servers in [1, 2] {
        assert_eq!(slow_commits(servers, false), 0);

        let explored = only_extras()
            .cluster(ClusterSpec::new(servers))
            .explore(async |world| owners(&world, &["/a"], 10 * SECOND).await.map(drop));
        assert_eq!(explored.possible_extras, 2, "{explored:?}");
    }
}

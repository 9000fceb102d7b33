//! Orders that three services accept together or not at all:
//! `cargo run --example two_phase_commit`.
//!
//! One order is refused. One service dies after its vote, and learns the decision when it has
//! restarted. One service does not respond, and one coordinator dies after its proposal. Runs on an
//! embedded server, or on the ensemble at `ZNODE_CONNECT=host:port[,…][/chroot]`. Checks at the end
//! that all three services have booked the same orders.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::task::JoinSet;
use tokio::time::sleep;
use znode::Client;
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::RecipeErrorKind::{Conflict, Lost};
use znode_recipes::{Ballot, RecipeError, TwoPhaseCommit, Vote};

const SERVICES: [&str; 3] = ["stock", "payments", "courier"];
const ORDERS: &str = "/orders";

/// The state of each order on a service's disk, which survives the death of the service.
type Disk = Arc<Mutex<BTreeMap<String, &'static str>>>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", format!("{} services, {}", SERVICES.len(), ensemble.describe()));
    let home = ensemble.home("two-phase-commit").await?;

    let mut services = JoinSet::new();
    let mut disks = Vec::new();
    for service in SERVICES {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        let disk = Disk::default();
        disks.push(Arc::clone(&disk));
        services.spawn(keep_running(client, service, disk, timeline));
    }

    let shop = ensemble.connect_at(&home, &Cable::default()).await?;
    let orders = TwoPhaseCommit::new(&shop, ORDERS);
    let texts = [
        ("order-1", "2 lamps"),
        ("order-2", "0 chairs"),
        ("order-3", "1 bed"),
        ("order-4", "bulky"),
    ];
    for (order, text) in texts {
        let proposal = orders.propose(order, SERVICES, text).await?;
        timeline.say("shop", format!("proposes {order}: {text}"));
        let timeout = Duration::from_millis(if text == "bulky" { 400 } else { 10_000 });
        let outcome = proposal.outcome_within(timeout).await?;
        timeline.say("shop", format!("{order} is {outcome}"));
    }

    // This coordinator dies right after its proposal, and no other client waits for it.
    let cable = Cable::default();
    let unlucky = ensemble.connect_at(&home, &cable).await?;
    let other_orders = TwoPhaseCommit::new(&unlucky, ORDERS);
    let proposal = other_orders.propose("order-5", SERVICES, "9 cups").await?;
    cable.pull_out();
    timeline.say("other shop", "proposes order-5: 9 cups, and has its cable pulled out");
    shop.sync("/").await?;
    let recovered = orders.recover("order-5").await?.ok_or("order-5 does not exist")?;
    timeline.say("shop", format!("takes over: order-5 is {}", recovered.outcome().await?));
    drop(proposal);

    while !orders.transactions().await?.is_empty() {
        if let Some(ended) = services.try_join_next() {
            ended??;
        }
        sleep(Duration::from_millis(10)).await;
    }
    check_disks(&disks, timeline)
}

/// Restarts a service whenever it has died.
async fn keep_running(
    client: Client,
    name: &'static str,
    disk: Disk,
    timeline: Timeline,
) -> Result<(), Error> {
    loop {
        serve(&client, name, &disk, timeline).await?;
        sleep(Duration::from_millis(100)).await;
        timeline.say(name, "has restarted");
    }
}

/// Handles all orders concurrently, until the service dies. In a sequence, an order that waits for
/// an absent service would block all later ones.
async fn serve(
    client: &Client,
    name: &'static str,
    disk: &Disk,
    timeline: Timeline,
) -> Result<(), Error> {
    let mut ballots = TwoPhaseCommit::new(client, ORDERS).ballots(name);
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            ballot = ballots.recv() => {
                let ballot = ballot.ok_or("the stream of ballots has ended")??;
                in_flight.push(take_part(client, name, disk, timeline, ballot));
            }
            Some(result) = in_flight.next() => match result {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(())) => return Ok(()),
                // Another replica of this service was faster, or has voted differently.
                Err(error) if matches!(error.kind(), Lost | Conflict) => {
                    timeline.say(name, format!("leaves an order to another replica: {error}"));
                }
                Err(error) => return Err(error.into()),
            },
        }
    }
}

/// Votes on one order, and applies the decision. Returns `Break` if the service dies.
async fn take_part(
    client: &Client,
    name: &'static str,
    disk: &Disk,
    timeline: Timeline,
    ballot: Ballot,
) -> Result<ControlFlow<()>, RecipeError> {
    let order = ballot.id().to_owned();
    let orders = || disk.lock().expect("the lock is not poisoned");
    if name == "courier" && ballot.payload() == b"bulky" {
        timeline.say(name, format!("does not respond to {order}"));
        while !is_decided(client, &order).await? {
            sleep(Duration::from_millis(10)).await;
        }
    }

    let vote = match ballot.cast() {
        Some(before) => {
            timeline.say(name, format!("has already voted {before} on {order}"));
            before
        }
        None if name == "stock" && ballot.payload().starts_with(b"0") => Vote::No,
        None => {
            // The vote is stored before it is cast, so that the service can keep its promise after
            // a restart. A faster replica of the service may have finished the order already.
            orders().entry(order.clone()).or_insert("reserved");
            Vote::Yes
        }
    };
    let voted = ballot.vote(vote).await?;
    if name == "payments" && order == "order-3" && ballot.cast().is_none() {
        timeline.say(name, format!("votes yes on {order}, and dies"));
        return Ok(ControlFlow::Break(()));
    }

    let decided = voted.decision().await?;
    let is_committed = decided.decision().is_committed();
    orders().insert(order.clone(), if is_committed { "booked" } else { "released" });
    decided.applied().await?;

    let what = if is_committed { "books" } else { "releases" };
    timeline.say(name, format!("{what} {order}"));
    Ok(ControlFlow::Continue(()))
}

async fn is_decided(client: &Client, order: &str) -> Result<bool, RecipeError> {
    let all = TwoPhaseCommit::new(client, ORDERS).transactions().await?;
    Ok(all.iter().any(|one| one.id() == order && one.decision().is_some()))
}

/// Checks that all services have booked the same orders, and that nothing stays reserved.
fn check_disks(disks: &[Disk], timeline: Timeline) -> Result<(), Error> {
    let read = |disk: &Disk| disk.lock().expect("the lock is not poisoned").clone();
    let first = read(&disks[0]);
    let booked = first.values().filter(|what| **what == "booked").count();
    if disks.iter().any(|disk| read(disk) != first) || first.len() != 5 || booked != 3 {
        return Err(format!("the services differ: {disks:?}").into());
    }
    timeline.say("main", format!("{booked} orders were booked by all services, and 2 by none"));
    Ok(())
}

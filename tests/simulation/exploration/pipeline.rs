//! A pipeline of a leader and a worker has exact totals, unless a write leaves its transaction.

use znode::{Client, ConnectOptions, Supervisor, TransactionContext};
use znode_recipes::{Counter, LeaderLatch, Mutex, Queue, RecipeError};
use znode_testing::{Simulation, World};
use znode_tests::catalogue::sampled;

use super::{Checked, finds_in};

const JOBS: usize = 2;

/// The write that a program makes before its transaction, instead of in it.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Mistake {
    Put,
    Add,
}

/// Reads a number that is stored as the length of a node's data.
async fn marks(tx: &TransactionContext, path: &str) -> Result<usize, znode::Error> {
    Ok(tx.get(path).await?.unwrap_or_default().len())
}

/// Puts the jobs that are missing, and then books all jobs in the queue.
async fn service(servers: String, mistake: Option<Mistake>) -> Result<(), RecipeError> {
    let zk = Supervisor::connect(ConnectOptions::new(), &servers).await?;
    let jobs = Queue::supervised(&zk, "/jobs");
    let parcels = Queue::supervised(&zk, "/parcels");
    let total = Counter::<i64>::supervised(&zk, "/total");

    let leader = LeaderLatch::supervised(&zk, "/leader").lead().await?;
    let writer = leader.client();
    let schedule = async |tx: TransactionContext| {
        let cursor = marks(&tx, "/cursor").await?;
        if cursor < JOBS {
            match mistake {
                Some(Mistake::Put) => jobs.put("job").await?,
                _ => jobs.put_in(&tx, "job").await?,
            }
            tx.set("/cursor", "|".repeat(cursor + 1));
        }
        Ok(cursor + 1 < JOBS)
    };
    while writer.transact(&schedule).await? {}

    let guard = Mutex::supervised(&zk, "/record/lock").lock().await?;
    while let Some(job) = jobs.try_take().await? {
        if mistake == Some(Mistake::Add) {
            total.add(1).await?;
        }
        job.ack_in_transaction(async |tx| {
            guard.client().check_in(&tx)?;
            tx.set("/record", "|".repeat(marks(&tx, "/record").await? + 1));
            if mistake != Some(Mistake::Add) {
                total.add_in(&tx, 1).await?;
            }
            parcels.put_in(&tx, "parcel").await
        })
        .await?;
    }
    Ok(())
}

async fn totals(client: &Client) -> Checked<[usize; 3]> {
    client.sync("/").await?;
    let booked = client.get_data("/record").await?.0.len();
    let counted = Counter::<i64>::new(client, "/total").get().await?.try_into()?;
    Ok([booked, counted, Queue::new(client, "/parcels").item_count().await?])
}

/// Restarts the service after each failure.
async fn has_exact_totals(world: World, mistake: Option<Mistake>) -> Checked {
    while !matches!(world.program(|at| service(at, mistake)).await, Some(Ok(()))) {}
    world.after_faults().await;

    // A job that a failed worker had claimed is free only after the end of its session.
    let client = world.connect().await?;
    while Queue::new(&client, "/jobs").item_count().await? > 0 {
        world.program(|at| service(at, mistake)).await;
    }
    assert_eq!(totals(&client).await?, [JOBS; 3], "wrong totals");
    Ok(())
}

fn finds(mistake: Mistake) {
    let simulations = [Simulation::new(1), sampled(Simulation::new(1), 10)];
    finds_in(simulations, "wrong totals", "", async |world, is_fixed| {
        has_exact_totals(world, (!is_fixed).then_some(mistake)).await
    });
}

#[test]
fn put_outside_of_the_transaction_is_found() {
    finds(Mistake::Put);
}

#[test]
fn addition_outside_of_the_transaction_is_found() {
    finds(Mistake::Add);
}

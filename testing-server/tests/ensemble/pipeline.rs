//! A pipeline has exact totals while its processes crash, their sessions expire, and the ensemble
//! changes its leader.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use znode::{Client, ConnectOptions, Supervisor, TransactionContext};
use znode_recipes::{Counter, LeaderLatch, Mutex, Queue, RecipeError};
use znode_tests::support::{Wire, scaled};

use crate::processes::{Ensemble, Kind, UNSYNCED, soon, turn, until};

/// The number of jobs between two faults.
const JOBS_PER_FAULT: usize = 25;

/// Reads a number that is stored as the length of a node's data.
async fn marks(tx: &TransactionContext, path: &str) -> Result<usize, znode::Error> {
    Ok(tx.get(path).await?.unwrap_or_default().len())
}

/// Leads, and puts jobs until the cursor has reached `count`.
async fn schedule(zk: &Supervisor, count: usize) -> Result<(), RecipeError> {
    let jobs = Queue::supervised(zk, "/jobs").with_capacity(10);
    let leader = LeaderLatch::supervised(zk, "/leader").lead().await?;
    let writer = leader.client();
    let next = async |tx: TransactionContext| {
        let cursor = marks(&tx, "/cursor").await?;
        if cursor < count {
            jobs.put_in(&tx, cursor.to_string()).await?;
            tx.set("/cursor", "|".repeat(cursor + 1));
        }
        Ok(cursor < count)
    };
    while writer.transact(&next).await? {}
    std::future::pending().await
}

async fn work(zk: &Supervisor) -> Result<(), RecipeError> {
    let (jobs, parcels) = (Queue::supervised(zk, "/jobs"), Queue::supervised(zk, "/parcels"));
    let total = Counter::<i64>::supervised(zk, "/total");
    loop {
        let job = jobs.take().await?;
        let data = job.data().to_vec();
        let guard = Mutex::supervised(zk, "/record/lock").lock().await?;
        job.ack_in_transaction(async |tx| {
            guard.client().check_in(&tx)?;
            tx.set("/record", "|".repeat(marks(&tx, "/record").await? + 1));
            total.add_in(&tx, 1).await?;
            parcels.put_in(&tx, data.clone()).await
        })
        .await?;
    }
}

/// A scheduler and two workers, which begin again after each error.
struct Process {
    wire: Wire,
    zk: Supervisor,
    _tasks: JoinSet<()>,
}

impl Process {
    async fn start(servers: &str, count: usize) -> Self {
        let wire = Wire::tcp();
        let options = ConnectOptions::new().session_timeout(Duration::from_secs(4));
        let zk = soon(Supervisor::connect(options.connector(wire.clone()), servers)).await.unwrap();

        let mut tasks = JoinSet::new();
        for role in 0..3 {
            let zk = zk.clone();
            tasks.spawn(async move {
                loop {
                    let ended =
                        if role == 0 { schedule(&zk, count).await } else { work(&zk).await };
                    println!("{}", ended.unwrap_err());
                    sleep(Duration::from_millis(50)).await; // the backoff is real time
                }
            });
        }
        Self { wire, zk, _tasks: tasks }
    }
}

async fn until_booked(client: &Client, count: usize) {
    until(async || client.get_data("/record").await.ok().filter(|(data, _)| data.len() >= count))
        .await;
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper"]
async fn pipeline_on_apache_has_exact_totals_through_crashes_expiries_and_elections() {
    let _turn = turn().await;
    let mut ensemble = Ensemble::start(&[Kind::Apache; 3], 0, &[UNSYNCED]).await;
    let servers = ensemble.connect_string();
    let observer = soon(Client::connect(&servers)).await.unwrap();
    let faults = scaled(9);
    let count = (faults + 1) * JOBS_PER_FAULT;

    let mut processes = Vec::new();
    for _ in 0..3 {
        processes.push(Process::start(&servers, count).await);
    }
    for fault in 0..faults {
        until_booked(&observer, (fault + 1) * JOBS_PER_FAULT).await;
        let victim = &mut processes[fault / 3 % 3];
        match fault % 3 {
            // A crashed process sends nothing more.
            0 => {
                victim.wire.refuse();
                victim.wire.cut();
                *victim = Process::start(&servers, count).await;
            }
            1 => {
                let session = victim.zk.client();
                victim.wire.refuse();
                victim.wire.cut();
                until(async || session.state().is_terminal().then_some(())).await;
                victim.wire.admit();
            }
            _ => {
                let leader = ensemble.leader().await;
                ensemble.member(leader).kill();
                ensemble.leader_except(Some(leader)).await;
                ensemble.member(leader).start();
                ensemble.serves(leader).await;
            }
        }
    }
    until_booked(&observer, count).await;

    let parcels = Queue::new(&observer, "/parcels");
    let mut numbers = Vec::new();
    while let Some(parcel) = parcels.try_take().await.unwrap() {
        numbers.push(str::from_utf8(parcel.data()).unwrap().parse::<usize>().unwrap());
        parcel.ack().await.unwrap();
    }
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..count));
    assert_eq!(observer.get_data("/record").await.unwrap().0.len(), count);
    let total = Counter::<i64>::new(&observer, "/total").get().await.unwrap();
    assert_eq!(usize::try_from(total), Ok(count));
    assert_eq!(Queue::new(&observer, "/jobs").item_count().await.unwrap(), 0);
}

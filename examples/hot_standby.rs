//! Each of several tables is copied by one instance, while the others are on standby:
//! `cargo run --example hot_standby`.
//!
//! A console creates a node for each table to be copied. All instances wait for each table. The
//! first one copies it, and saves checkpoints. One instance loses its connection, and the next one
//! continues from the last checkpoint. With `-- --cold`, instances do not wait for every table:
//! each takes a table that no other instance copies. Runs on an embedded server, or on the ensemble
//! at `ZNODE_CONNECT=host:port[,…][/chroot]`. Checks at the end that every row has been copied.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;
use znode::{Client, CreateMode};
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{ColdStandby, HotStandby, Shift};

const TABLES: &str = "/tables";
const INSTANCES: usize = 3;
/// How many rows are copied between two checkpoints.
const BATCH: u64 = 10;
/// A table, and its number of rows.
type Wanted = (&'static str, u64);
const WANTED: [Wanted; 3] = [("customers", 30), ("invoices", 25), ("orders", 60)];

/// An instance that copies tables, and the rows that all instances have copied, in order.
#[derive(Clone)]
struct Instance {
    name: String,
    client: Client,
    cable: Cable,
    replica: Arc<Mutex<Vec<(String, u64)>>>,
    timeline: Timeline,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let cold = std::env::args().any(|argument| argument == "--cold");
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    timeline.say("main", format!("{INSTANCES} instances, {}", ensemble.describe()));
    let home = ensemble.home("hot-standby").await?;

    let console = ensemble.connect_at(&home, &Cable::default()).await?;
    console.create(TABLES, "", CreateMode::Persistent).await?;

    let mut instances = JoinSet::new();
    let replica = Arc::default();
    for number in 1..=INSTANCES {
        let name = format!("instance {number}");
        let cable = Cable::default();
        let client = ensemble.connect_at(&home, &cable).await?;
        let instance = Instance { name, client, cable, replica: Arc::clone(&replica), timeline };
        instances.spawn(async move {
            if cold { instance.copy_free_tables().await } else { instance.stand_by().await }
        });
    }

    // The orders are copied at the same time as the two other tables.
    let [customers, invoices, orders] = WANTED;
    tokio::try_join!(request_copy(&console, orders, timeline), async {
        request_copy(&console, customers, timeline).await?;
        request_copy(&console, invoices, timeline).await
    })?;
    drop(instances);

    let replica = replica.lock().expect("the lock is not poisoned");
    check_replica(&replica, timeline)
}

/// Checks that the replica has each row, and that at most one batch of a table was copied twice.
fn check_replica(replica: &[(String, u64)], timeline: Timeline) -> Result<(), Error> {
    for (table, rows) in WANTED {
        let rows_of = |(of, row): &(String, u64)| (of == table).then_some(*row);
        let mut copied: Vec<u64> = replica.iter().filter_map(rows_of).collect();
        let count = copied.len();
        copied.sort_unstable();
        copied.dedup();
        let duplicates = (count - copied.len()) as u64;

        // Rows after the last checkpoint are copied again.
        if !copied.into_iter().eq(0..rows) || duplicates > BATCH {
            return Err(format!("{table}: {replica:?}").into());
        }
        timeline.say("main", format!("{table}: {rows} rows, {duplicates} of them twice"));
    }
    Ok(())
}

/// Requests a copy of a table, as an operator does, and waits until its checkpoint shows that it is
/// complete.
async fn request_copy(client: &Client, (table, rows): Wanted, log: Timeline) -> Result<(), Error> {
    let path = format!("{TABLES}/{table}");
    log.say("console", format!("requests a copy of {table}, {rows} rows"));
    client.create(&path, rows.to_string(), CreateMode::Persistent).await?;
    let mut saved = client.watch_data(&format!("{path}/checkpoint"));
    while let Some(now) = saved.recv().await {
        if now?.is_some_and(|(data, _)| data == rows.to_string()) {
            log.say("console", format!("sees that {table} is complete"));
            return Ok(());
        }
    }
    Err("the console has lost its session".into())
}

impl Instance {
    /// Waits for its turn to copy each table, including tables that are added later.
    async fn stand_by(self) {
        let mut tables = self.client.watch_children(TABLES);
        let mut standbys = JoinSet::new();
        let mut known = BTreeSet::new();

        while let Some(Ok(children)) = tables.recv().await {
            for table in children.map_or_else(Vec::new, |(names, _)| names) {
                let path = format!("{TABLES}/{table}");
                let this = self.clone();
                let standby = HotStandby::new(&self.client, path).with_id(&self.name);
                if known.insert(table) {
                    standbys
                        .spawn(async move { standby.run(|shift| this.clone().copy(shift)).await });
                }
            }
        }

        self.timeline.say(&self.name, "stops, because its session has ended");
    }

    /// Copies one table after the other, each time one that no other instance copies.
    async fn copy_free_tables(self) {
        let free = ColdStandby::new(&self.client, TABLES).with_id(&self.name);
        let copy = |shift| async {
            // Complete tables can be taken again, so this pause lets other instances take one.
            sleep(Duration::from_millis(5)).await;
            let _ = self.clone().copy(shift).await;
            ControlFlow::<Infallible>::Continue(())
        };
        let Err(error) = free.run(copy).await;
        self.timeline.say(&self.name, format!("stops: {error}"));
    }

    /// Copies a table from its last checkpoint.
    async fn copy(self, shift: Shift) -> ControlFlow<()> {
        let parse_number = |data: &[u8]| std::str::from_utf8(data).ok()?.parse::<u64>().ok();
        let table = znode::path::name(shift.path()).to_owned();

        let wanted = self.client.retry_idempotent(|| self.client.get_data(shift.path())).await;
        let Some(rows) = wanted.ok().and_then(|(rows, _)| parse_number(&rows)) else {
            self.timeline.say(&self.name, format!("cannot read the size of {table}"));
            // The table is not complete, so an instance has to try again.
            sleep(Duration::from_secs(1)).await;
            return ControlFlow::Continue(());
        };

        let from = shift.checkpoint().and_then(parse_number).unwrap_or(0);
        for row in from..rows {
            if row == from {
                self.timeline.say(&self.name, format!("copies {table} from row {from}"));
            }
            sleep(Duration::from_millis(2)).await;
            self.replica.lock().expect("the lock is not poisoned").push((table.clone(), row));

            let copied = row + 1;
            let ends_batch = copied.is_multiple_of(BATCH) || copied == rows;
            if ends_batch && shift.save(copied.to_string()).await.is_err() {
                return ControlFlow::Continue(());
            }

            // The fault of this example: the first instance that copies the orders loses its
            // connection between two checkpoints.
            if table == "orders" && row == 33 && from == 0 {
                self.timeline.say(&self.name, format!("has its cable pulled out at row {row}"));
                self.cable.pull_out();
            }
        }
        ControlFlow::Break(())
    }
}

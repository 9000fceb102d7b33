//! A pipeline of two stages, in which each step happens once: `cargo run --example queue_pipeline`.
//!
//! Packers take orders. One transaction removes the order, lowers the stock, counts the parcel, and
//! puts it into the next queue. A courier takes the parcels, and adds each to a manifest. One order
//! always fails. The others are still processed, and after three attempts, that order is moved to a
//! third queue. Runs on an embedded server, or on the ensemble at
//! `ZNODE_CONNECT=host:port[,…][/chroot]`.

use std::time::Duration;

use tokio::task::JoinSet;
use znode::{Client, CreateMode};
use znode_examples::{Cable, Ensemble, Error, Timeline};
use znode_recipes::{Counter, Queue};

const ORDERS: usize = 8;
/// The number of boxes at the beginning. Each order takes one.
const STOCK: usize = 20;
const PACKERS: usize = 2;
/// The number of attempts to pack an order.
const ATTEMPTS: u32 = 3;
/// The order that always fails.
const BROKEN: &str = "order-1";

#[tokio::main]
async fn main() -> Result<(), Error> {
    let ensemble = Ensemble::from_env().await?;
    let timeline = Timeline::start();
    let home = ensemble.home("queue-pipeline").await?;
    let shop = ensemble.connect_at(&home, &Cable::default()).await?;
    let orders = Queue::new(&shop, "/orders");
    orders.put_all((1..=ORDERS).map(|number| format!("order-{number}"))).await?;
    timeline.say("shop", format!("{ORDERS} orders are in the queue"));

    shop.create("/stock", STOCK.to_string(), CreateMode::Persistent).await?;

    let mut workers = JoinSet::new();
    for number in 1..=PACKERS {
        let client = ensemble.connect_at(&home, &Cable::default()).await?;
        workers.spawn(pack(client, format!("packer {number}"), timeline));
    }
    workers.spawn(ship(ensemble.connect_at(&home, &Cable::default()).await?, timeline));
    while let Some(worked) = workers.join_next().await {
        worked??;
    }

    shop.sync("/").await?;
    let packed = usize::try_from(Counter::<i64>::new(&shop, "/packed").get().await?)?;
    let stock: usize = str::from_utf8(&shop.get_data("/stock").await?.0)?.parse()?;
    let shipped = str::from_utf8(&shop.get_data("/manifest").await?.0)?.lines().count();
    let failed = Queue::new(&shop, "/failed").take().await?;
    if [packed, STOCK - stock, shipped] != [ORDERS - 1; 3] || failed.data() != BROKEN.as_bytes() {
        return Err(format!("{packed} packed, {stock} left, {shipped} shipped; {failed:?}").into());
    }
    let totals = format!("{packed} packed, {shipped} shipped");
    timeline.say("main", format!("{totals}, and {BROKEN} has failed {ATTEMPTS} times"));
    Ok(())
}

/// Packs orders until the queue is empty.
async fn pack(client: Client, who: String, timeline: Timeline) -> Result<(), Error> {
    let failed = Queue::new(&client, "/failed");
    let orders = Queue::new(&client, "/orders").with_dead_letters(&failed, ATTEMPTS);
    let parcels = Queue::new(&client, "/parcels");
    let packed = Counter::<i64>::new(&client, "/packed");
    while orders.item_count().await? > 0 {
        let Some(order) = orders.take_timeout(Duration::from_millis(100)).await? else { continue };
        let name = String::from_utf8(order.data().to_vec())?;
        if name == BROKEN {
            timeline.say(&who, format!("cannot pack {name}, attempt {}", order.attempts()));
            order.nack().await?;
            continue;
        }

        // If another packer changes the stock first, the closure is called again.
        let packing = order.try_ack_in_transaction(async |tx| -> Result<usize, Error> {
            let stock = tx.get("/stock").await?.ok_or("the stock is not known")?;
            let left =
                str::from_utf8(&stock)?.parse::<usize>()?.checked_sub(1).ok_or("sold out")?;
            tx.set("/stock", left.to_string());
            packed.add_in(&tx, 1).await?;
            parcels.put_in(&tx, format!("parcel of {name}")).await?;
            Ok(left)
        });
        let left = packing.await?;
        timeline.say(&who, format!("has packed {name}; {left} boxes are left"));
    }
    Ok(())
}

/// Ships the parcels of all orders that can be packed.
async fn ship(client: Client, timeline: Timeline) -> Result<(), Error> {
    let parcels = Queue::new(&client, "/parcels");
    for _ in 1..ORDERS {
        let parcel = parcels.take().await?;
        let name = String::from_utf8(parcel.data().to_vec())?;
        let shipping = parcel.ack_in_transaction(async |tx| {
            let manifest = tx.get("/manifest").await?.unwrap_or_default();
            tx.set("/manifest", [&manifest[..], name.as_bytes(), b"\n"].concat());
            Ok(())
        });
        shipping.await?;
        timeline.say("courier", format!("has shipped the {name}"));
    }
    Ok(())
}

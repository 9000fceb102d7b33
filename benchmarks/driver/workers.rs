//! The workloads in which the workers of several sessions share one queue.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};
use znode::Client;
use znode_recipes::{Item, Queue};

use crate::DATA;
use crate::workloads::{Outcome, Round, now};

// `compare/page.md` names these numbers.
/// The sessions whose workers wait for single items.
const IDLE_SESSIONS: usize = 3;
/// The mean time between two single items, and the time that a worker needs for each.
const INTERVAL: Duration = Duration::from_millis(100);
/// The items of a backlog.
const BACKLOG: i32 = 2_000;

/// How many single items are ignored, because the workers are still starting.
const IGNORED_ITEMS: usize = 8;

/// The constructor of a kind of queue.
type Open = fn(&Client, String) -> Queue;
/// Returns the item with this number for a kind of queue.
type NumberedItem = fn(i32) -> Item;

/// Workers that acknowledge each item, and report when they got it.
struct Workers {
    clients: Vec<Client>,
    /// A worker ends only with an error.
    tasks: JoinSet<Outcome<Infallible>>,
    /// The data of each item, and the time of its delivery. It holds at most the items of a round.
    deliveries: UnboundedReceiver<(Vec<u8>, Instant)>,
}

/// Returns the median milliseconds from the call that puts an item to its delivery.
pub(crate) async fn item_wait(round: &Round) -> Outcome<f64> {
    let path = format!("{}/queue", round.path);
    let client = Client::connect(&round.address).await?;
    let producer = Queue::new(&client, &path);
    let open = |client: &Client| Queue::new(client, &path);
    let mut workers = Workers::start(round, [IDLE_SESSIONS, round.count], INTERVAL, open).await?;

    let counted = usize::try_from(round.length.as_millis().div_ceil(INTERVAL.as_millis()))?;
    let mut put_at = Vec::new();
    let mut due_at = now();
    for number in (0_u32..).take(IGNORED_ITEMS + counted.max(1)) {
        // The gaps are spread evenly up to twice their mean, and are the same for each program.
        due_at += INTERVAL * (number * 61 % 200) / 100;
        sleep_until(due_at.into()).await;
        put_at.push(now());
        producer.put(number.to_string()).await?;
    }

    let mut waits = Vec::new();
    for _ in 0..put_at.len() {
        let (data, delivered_at) = workers.next().await?;
        let number: usize = String::from_utf8(data)?.parse()?;
        if number >= IGNORED_ITEMS {
            waits.push(delivered_at - put_at[number]);
        }
    }
    workers.stop().await?;
    client.close().await?;

    waits.sort();
    Ok(waits[waits.len() / 2].as_secs_f64() * 1e3)
}

/// Returns the items a second that workers take from a backlog. `name` is `ORDER-SESSIONS`.
pub(crate) async fn backlog(round: &Round, name: &str) -> Outcome<f64> {
    let (order, sessions) = name.split_once('-').ok_or("expected backlog-ORDER-SESSIONS")?;
    let sessions: usize = sessions.parse()?;
    let (open, item) = kind_of(order)?;
    let open = |client: &Client| open(client, format!("{}/queue", round.path));

    let producer = Client::connect(&round.address).await?;
    open(&producer).put_all((0..BACKLOG).map(item)).await?;
    producer.close().await?;

    // The time begins after one item per worker, so that it does not include their start.
    let ignored = sessions * round.count;
    let mut left = usize::try_from(BACKLOG)?.saturating_sub(ignored);
    if left == 0 {
        return Err(format!("a backlog of {BACKLOG} items needs fewer workers").into());
    }
    let mut workers = Workers::start(round, [sessions, round.count], Duration::ZERO, open).await?;
    let mut began_at = now();
    for _ in 0..ignored {
        began_at = workers.next().await?.1;
    }

    // The round ends with a delivery, so that it contains no part of a further item.
    let mut delivered = 0_u32;
    let mut took = Duration::ZERO;
    while left > 0 && took < round.length {
        took = workers.next().await?.1 - began_at;
        delivered += 1;
        left -= 1;
    }
    workers.stop().await?;
    Ok(f64::from(delivered) / took.as_secs_f64())
}

/// Returns the items a second that one worker takes, while a producer replaces each of them.
pub(crate) async fn steady_backlog(round: &Round, order: &str) -> Outcome<f64> {
    let (open, item) = kind_of(order)?;
    let open = |client: &Client| open(client, format!("{}/queue", round.path));
    let client = Client::connect(&round.address).await?;
    let producer = open(&client);
    let mut items = (0..).map(item);
    for batch in Vec::from_iter(items.by_ref().take(round.count)).chunks(1_000) {
        producer.put_all(batch.to_vec()).await?;
    }

    let mut workers = Workers::start(round, [1, 1], Duration::ZERO, open).await?;
    let began_at = workers.next().await?.1;
    let mut delivered = 0_u32;
    let mut took = Duration::ZERO;
    while took < round.length {
        producer.put_all(items.next()).await?;
        took = workers.next().await?.1 - began_at;
        delivered += 1;
    }
    workers.stop().await?;
    client.close().await?;
    Ok(f64::from(delivered) / took.as_secs_f64())
}

fn kind_of(order: &str) -> Outcome<(Open, NumberedItem)> {
    Ok(match order {
        "plain" => (Queue::new, |_| Item::new(DATA)),
        "priority" => (Queue::by_priority, |number| Item::new(DATA).with_priority(number % 10)),
        "delayed" => (Queue::delayed, |_| Item::new(DATA).with_delay(Duration::ZERO)),
        other => return Err(format!("znode has no {other} queue").into()),
    })
}

impl Workers {
    /// Opens sessions. The workers of each use clones of one handle, and need `work` for an item.
    async fn start(
        round: &Round,
        [sessions, workers]: [usize; 2],
        work: Duration,
        open: impl Fn(&Client) -> Queue,
    ) -> Outcome<Self> {
        let clients = try_join_all((0..sessions).map(|_| Client::connect(&round.address))).await?;
        let (sender, deliveries) = unbounded_channel();
        let mut tasks = JoinSet::new();
        for queue in clients.iter().flat_map(|client| vec![open(client); workers]) {
            let sender = sender.clone();
            tasks.spawn(async move {
                loop {
                    let delivery = queue.take().await?;
                    sender.send((delivery.data().to_vec(), now()))?;
                    // Even a sleep of zero waits for the next tick of the timer.
                    if !work.is_zero() {
                        sleep(work).await;
                    }
                    delivery.ack().await?;
                }
            });
        }
        Ok(Self { clients, tasks, deliveries })
    }

    /// Waits for the next delivery, or for the error of a worker. `compare` limits the time.
    async fn next(&mut self) -> Outcome<(Vec<u8>, Instant)> {
        tokio::select! {
            Some(delivery) = self.deliveries.recv() => Ok(delivery),
            Some(ended) = self.tasks.join_next() => match ended?? {},
            else => Err("the queue has no workers".into()),
        }
    }

    async fn stop(mut self) -> Outcome<()> {
        self.tasks.shutdown().await;
        try_join_all(self.clients.iter().map(Client::close)).await?;
        Ok(())
    }
}

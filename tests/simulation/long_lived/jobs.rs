//! Items of queues, taken by workers whose sessions end in the middle of the work.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::{FutureExt, Stream, StreamExt};
use znode::{Client, CreateMode, ErrorKind, Op, Outcome};
use znode_recipes::{Delivery, Queue, RecipeError, ShardedQueue, SimpleQueue};
use znode_testing::World;

use super::registrations::{Registrant, Running};
use crate::SECOND;

const QUEUE: &str = "/queue";
const SHARDS: &str = "/shards";
/// A queue without acknowledgements.
const SIMPLE_QUEUE: &str = "/simple-queue";
/// The parents of nodes that a client keeps for as long as it uses a queue. These nodes show that
/// it is the leader who can add queues to a sharded queue, which items it has removed, and that it
/// waits for the next item.
pub(super) const KEPT_FOR_QUEUES: [&str; 4] =
    ["/shards-leaders", "/simple-queue-witnesses", "/queue-waiting", "/simple-queue-waiting"];
/// The node that has a child for each item that was done.
pub(super) const DONE: &str = "/done";

/// Which client has which item, and which items were put.
#[derive(Debug, Clone)]
pub(super) struct Jobs {
    records: Arc<Mutex<Records>>,
    is_exclusive: bool,
}

#[derive(Debug, Default)]
struct Records {
    /// The items with acknowledgements that a worker has at the moment.
    taken: BTreeMap<String, Taken>,
    /// The items with acknowledgements.
    put: BTreeSet<String>,
    simple: SimpleItems,
    next: u32,
}

/// The items of the queue without acknowledgements.
#[derive(Debug, Default)]
struct SimpleItems {
    put: BTreeSet<String>,
    taken: BTreeSet<String>,
    /// The number of items that a worker has possibly removed without receiving them, because the
    /// reply was lost.
    lost_max: usize,
}

/// An item that a worker is processing.
#[derive(Debug)]
struct Taken {
    by: String,
    /// The client that has received the item, or `None` if it is unknown which of two sessions
    /// received it.
    client: Option<Client>,
}

impl Jobs {
    /// `is_exclusive` says whether two clients never process the same item at the same time. This
    /// is not guaranteed if a fault ends sessions before their timeout.
    pub(super) fn new(is_exclusive: bool) -> Self {
        Self { records: Arc::default(), is_exclusive }
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().unwrap()
    }

    /// Puts one item into one of the queues. If this fails, it is unknown whether the item is in
    /// the queue.
    pub(super) async fn put(&self, world: &World, client: &Client) {
        let item = {
            let mut records = self.records();
            records.next += 1;
            format!("item-{}", records.next)
        };
        match world.random_below(3) {
            0 => {
                if SimpleQueue::new(client, SIMPLE_QUEUE).put(&item).await.is_ok() {
                    self.records().simple.put.insert(item);
                }
            }
            1 => {
                if ShardedQueue::new(client, SHARDS).put(&item).await.is_ok() {
                    self.records().put.insert(item);
                }
            }
            _ => {
                if Queue::new(client, QUEUE).put(&item).await.is_ok() {
                    self.records().put.insert(item);
                }
            }
        }
    }

    /// Takes and processes items of all queues, until the result is dropped.
    pub(super) fn work(&self, worker: &Registrant) -> [Running; 3] {
        let supervisor = &worker.supervisor;
        let ordered = Queue::supervised(supervisor, QUEUE).deliveries();
        let sharded = ShardedQueue::supervised(supervisor, SHARDS).deliveries();
        let simple = SimpleQueue::supervised(supervisor, SIMPLE_QUEUE).items();
        let spawn = |work| Running(worker.world.spawn(work));
        [
            spawn(self.clone().deliver(worker.clone(), ordered).boxed()),
            spawn(self.clone().deliver(worker.clone(), sharded).boxed()),
            spawn(self.clone().receive(simple).boxed()),
        ]
    }

    /// Processes the items of a queue with acknowledgements.
    async fn deliver(
        self,
        worker: Registrant,
        deliveries: impl Stream<Item = Result<Delivery, RecipeError>> + Send,
    ) {
        let mut deliveries = pin!(deliveries);
        loop {
            let session = worker.supervisor.session();
            let delivery = deliveries.next().await.expect("the supervisor is open");
            // An error is reported, and the stream continues.
            let Ok(delivery) = delivery else { continue };

            let item = String::from_utf8(delivery.data().to_vec()).unwrap();
            let is_certain = session.generation == worker.supervisor.generation();
            let client = is_certain.then_some(session.client);
            self.take(&item, Taken { by: worker.name.clone(), client });
            worker.world.random_pause(SECOND / 2).await;
            self.release(&item, &worker.name);

            let mark = Op::create(format!("{DONE}/{item}"), "", CreateMode::Persistent);
            if let Err(error) = delivery.ack_with([mark]).await {
                let kind = error.client_error().map(znode::Error::kind);
                assert_ne!(kind, Some(ErrorKind::NodeExists), "{item} was processed twice");
            }
        }
    }

    /// Receives the items of the queue without acknowledgements.
    async fn receive(self, items: impl Stream<Item = Result<Vec<u8>, RecipeError>> + Send) {
        let mut items = pin!(items);
        loop {
            match items.next().await.expect("the supervisor is open") {
                Ok(item) => {
                    let item = String::from_utf8(item).unwrap();
                    let is_new = self.records().simple.taken.insert(item.clone());
                    assert!(is_new, "{item} was taken twice");
                }
                Err(error) if error.outcome() == Outcome::Unknown => {
                    self.records().simple.lost_max += 1;
                }
                // Nothing was removed, and the stream continues.
                Err(_) => {}
            }
        }
    }

    fn take(&self, item: &str, taken: Taken) {
        let by = taken.by.clone();
        let before = self.records().taken.insert(item.to_owned(), taken);
        let Some(Taken { by: other, client: Some(client) }) = before else { return };
        let is_over = client.state().is_terminal();
        assert!(is_over || !self.is_exclusive, "{by} got {item}, and {other} still has it");
    }

    fn release(&self, item: &str, by: &str) {
        let taken = &mut self.records().taken;
        if taken.get(item).is_some_and(|taken| taken.by == by) {
            taken.remove(item);
        }
    }

    /// Returns the items that were put and not processed.
    pub(super) fn undone(&self, done: &BTreeSet<String>) -> Vec<String> {
        let records = self.records();
        let mut undone: Vec<_> = records.put.difference(done).cloned().collect();
        let SimpleItems { put, taken, lost_max } = &records.simple;
        if put.difference(taken).count() > *lost_max {
            undone.extend(put.difference(taken).cloned());
        }
        undone
    }
}

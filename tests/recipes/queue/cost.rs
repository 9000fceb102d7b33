//! The requests and bytes with which a worker empties a queue grow linearly with its length.
//! `ZNODE_TEST_QUEUE_ITEMS` sets the length of the long queues. The clock is paused, so the tests
//! run only on our server.

use std::time::Duration;

use tokio::time::sleep;
use znode::Client;
use znode_recipes::{Item, Layout, Queue, SimpleQueue};
use znode_testing::TestingServer;

const DELAY: Duration = Duration::from_secs(60);
/// The time that a worker needs for an item.
const WORK: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy)]
enum Items {
    Fresh,
    /// Each item was returned once, and all delays are over.
    Returned,
    /// Each item was returned once, and the delays end more slowly than the worker works.
    Trickling,
    ByPriority,
}

/// What a client has sent and received.
#[derive(Debug, Clone, Copy)]
struct Cost {
    requests: u64,
    bytes: u64,
}

impl Cost {
    fn of(client: &Client) -> Self {
        let stats = client.stats();
        let requests = stats.requests_ok + stats.requests_rejected;
        Self { requests, bytes: stats.bytes_sent + stats.bytes_received }
    }

    #[track_caller]
    fn assert_at_most(self, times: u64, other: Self) {
        let is_cheap = self.requests <= times * other.requests && self.bytes <= times * other.bytes;
        assert!(is_cheap, "{self:?} is more than {times} times {other:?}");
    }
}

fn length() -> u32 {
    std::env::var("ZNODE_TEST_QUEUE_ITEMS").map_or(500, |items| items.parse().unwrap())
}

/// Fills a queue, and returns what it costs another client to empty it.
async fn work_off(items: Items, count: u32) -> Cost {
    let server = TestingServer::start().await.unwrap();
    let open = |client: &Client| match items {
        Items::ByPriority => Queue::by_priority(client, "/jobs"),
        _ => Queue::new(client, "/jobs"),
    };
    let queue = open(&server.connect().await.unwrap());
    let all = (0..count).map(|nth| match items {
        Items::ByPriority => Item::new("job").with_priority((nth % 7).cast_signed()),
        _ => Item::new("job"),
    });
    for some in all.collect::<Vec<_>>().chunks(1_000) {
        queue.put_all(some.to_vec()).await.unwrap();
    }
    if let Items::Returned | Items::Trickling = items {
        let gap = if let Items::Trickling = items { 2 * WORK } else { Duration::ZERO };
        for nth in 0..count {
            queue.take().await.unwrap().nack_after(DELAY + gap * nth).await.unwrap();
        }
        sleep(DELAY).await; // virtual: the clock is paused
    }
    let client = server.connect().await.unwrap();
    let worker = open(&client);
    for _ in 0..count {
        let delivery = worker.take().await.unwrap();
        sleep(WORK).await; // virtual: the clock is paused
        delivery.ack().await.unwrap();
    }
    let cost = Cost::of(&client);
    println!("{count} items, {items:?}: {cost:?}");
    cost
}

#[tokio::test(start_paused = true)]
async fn returned_items_cost_linearly_and_at_most_three_times_as_much_as_fresh_ones() {
    let returned = work_off(Items::Returned, length()).await;
    returned.assert_at_most(12, work_off(Items::Returned, length() / 10).await);
    returned.assert_at_most(3, work_off(Items::Fresh, length()).await);
}

/// The worker reads each delay twice, and asks for new items while it waits.
#[tokio::test(start_paused = true)]
async fn items_whose_delays_end_one_by_one_cost_no_list_each() {
    let count = length().min(4_000);
    let trickling = work_off(Items::Trickling, count).await;
    trickling.assert_at_most(4, work_off(Items::Fresh, count).await);
}

#[tokio::test(start_paused = true)]
async fn items_by_priority_cost_no_list_each() {
    let count = length().min(4_000);
    let by_priority = work_off(Items::ByPriority, count).await;
    by_priority.assert_at_most(2, work_off(Items::Fresh, count).await);
}

/// The items of kazoo have priorities.
#[tokio::test(start_paused = true)]
async fn items_in_the_layout_of_kazoo_cost_no_list_each() {
    let server = TestingServer::start().await.unwrap();
    let mut costs = Vec::new();
    for layout in [Layout::Curator, Layout::Kazoo] {
        let client = server.connect().await.unwrap();
        let queue = SimpleQueue::new(&client, format!("/{layout:?}")).with_layout(layout);
        queue.put_all(["job"; 500]).await.unwrap();
        while queue.try_take().await.unwrap().is_some() {}
        costs.push(Cost::of(&client));
    }
    costs[1].assert_at_most(2, costs[0]);
}

/// Each list has expired when the worker asks for its next item.
#[tokio::test(start_paused = true)]
async fn slow_worker_needs_seven_requests_for_an_item() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let queue = Queue::new(&client, "/slow");
    queue.put_all(["a"; 21]).await.unwrap();
    queue.take().await.unwrap().ack().await.unwrap();
    let before = client.stats().requests_ok;
    for _ in 0..20 {
        let delivery = queue.take().await.unwrap();
        sleep(Duration::from_millis(2_500)).await;
        delivery.ack().await.unwrap();
    }
    let requests = client.stats().requests_ok - before;
    assert!(requests <= 7 * 20, "{requests}");
}

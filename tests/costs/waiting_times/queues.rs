//! The time from the call of `put`, or from the due time, until a worker has the item.

use std::time::Duration;

use tokio::time::sleep;
use znode::Supervisor;
use znode_recipes::{Delivery, Item, Layout, Queue, ShardedQueue, SimpleQueue};
use znode_tests::support::spawn;

use super::service::{Board, PROCESSES, Wait, Worker};
use super::{Arrivals, ROUND_TRIP, Scenario};
use crate::{MILLISECOND, PATH};

/// The time that a worker needs for an item.
const WORK: Duration = ROUND_TRIP.saturating_mul(5);

/// Returns a third of the load that each queue can serve, which is an item in two round trips.
fn scenario(name: &'static str, median: u32, tail: u32) -> Scenario {
    Scenario { name, arrivals: Arrivals::Random(6 * ROUND_TRIP), median, tail }
}

/// Returns the data of an item, which is the time of its `put` and its delay.
fn stamp(board: &Board, delay: Duration) -> String {
    format!("{} {}", board.world.elapsed().as_millis(), delay.as_millis())
}

fn record(worker: &Worker, stamp: &[u8]) {
    let (arrived, delay) = str::from_utf8(stamp).unwrap().split_once(' ').unwrap();
    let parse = |ms: &str| Duration::from_millis(ms.parse().unwrap());
    worker.end_wait(parse(arrived), parse(delay));
}

fn put(queue: &Queue, item: Item) {
    let queue = queue.clone();
    spawn(async move { queue.put(item).await.unwrap() });
}

fn put_plain(queue: &Queue, board: &Board) {
    put(queue, Item::new(stamp(board, Duration::ZERO)));
}

fn put_delayed(queue: &Queue, board: &Board) {
    let delay = MILLISECOND * u32::try_from(board.world.random_below(500)).unwrap();
    put(queue, Item::new(stamp(board, delay)).with_delay(delay));
}

async fn process(delivery: Delivery, worker: Worker) {
    record(&worker, delivery.data());
    sleep(WORK).await;
    if let Err(error) = delivery.ack().await {
        assert!(error.is_session_over(), "{error}");
    }
}

async fn work(queue: Queue, worker: Worker) {
    loop {
        process(queue.take().await.unwrap(), worker.clone()).await;
    }
}

/// Reads one stream in each process, and spawns a task for each item.
async fn dispatch(queue: Queue, worker: Worker) {
    if worker.task > 0 {
        return;
    }
    let mut deliveries = queue.deliveries();
    while let Some(delivery) = deliveries.recv().await {
        spawn(process(delivery.unwrap(), worker.clone()));
    }
}

#[track_caller]
fn assert_each_process_gets_a_fifth(waits: &[Wait]) {
    let mut items = [0; PROCESSES];
    for wait in waits {
        items[wait.process] += 1;
    }
    println!("items of the processes: {items:?}");
    assert!(items.iter().all(|items| 5 * items >= waits.len()), "{items:?}");
}

#[test]
fn idle_workers_get_items_promptly_and_in_equal_shares() {
    let open = |supervisor: &Supervisor| Queue::supervised(supervisor, PATH);
    assert_each_process_gets_a_fifth(&scenario("Queue", 6, 15).check(open, work, put_plain));
}

#[test]
fn idle_workers_get_items_by_priority_promptly_and_in_equal_shares() {
    let open = |supervisor: &Supervisor| Queue::supervised_by_priority(supervisor, PATH);
    let waits = scenario("Queue by priority", 6, 15).check(open, work, |queue, board| {
        let priority = i32::try_from(board.world.random_below(5)).unwrap();
        put(queue, Item::new(stamp(board, Duration::ZERO)).with_priority(priority));
    });
    assert_each_process_gets_a_fifth(&waits);
}

#[test]
fn idle_workers_get_delayed_items_when_they_are_due_and_in_equal_shares() {
    let open = |supervisor: &Supervisor| Queue::supervised_delayed(supervisor, PATH);
    let waits = scenario("delayed Queue", 6, 15).check(open, work, put_delayed);
    assert_each_process_gets_a_fifth(&waits);
}

/// A list for each item would limit the processes to one item in two round trips.
#[test]
fn streams_keep_up_with_two_delayed_items_in_three_round_trips() {
    let open = |supervisor: &Supervisor| Queue::supervised_delayed(supervisor, PATH);
    let arrivals = Arrivals::Random(3 * ROUND_TRIP / 2);
    let busy = Scenario { name: "streams of a delayed Queue", arrivals, median: 15, tail: 40 };
    busy.check(open, dispatch, put_delayed);
}

#[test]
fn idle_workers_of_a_simple_queue_get_items_promptly_and_in_equal_shares() {
    let work = |queue: SimpleQueue, worker: Worker| async move {
        loop {
            record(&worker, &queue.take().await.unwrap());
            sleep(WORK).await;
        }
    };
    for (name, layout) in [("SimpleQueue", Layout::Curator), ("kazoo's queue", Layout::Kazoo)] {
        let open =
            |supervisor: &Supervisor| SimpleQueue::supervised(supervisor, PATH).with_layout(layout);
        let waits = scenario(name, 6, 15).check(open, work, |queue, board| {
            let queue = queue.clone();
            let item = stamp(board, Duration::ZERO);
            spawn(async move { queue.put(item).await.unwrap() });
        });
        assert_each_process_gets_a_fifth(&waits);
    }
}

/// These workers form no line, so the process whose server is the fastest gets most of the items.
#[test]
fn idle_workers_of_a_sharded_queue_get_items_promptly() {
    let open = |supervisor: &Supervisor| {
        ShardedQueue::supervised(supervisor, PATH).with_limit(1).with_shards_max(2)
    };
    let work = |queue: ShardedQueue, worker: Worker| async move {
        loop {
            process(queue.take().await.unwrap(), worker.clone()).await;
        }
    };
    scenario("ShardedQueue", 6, 15).check(open, work, |queue, board| {
        let queue = queue.clone();
        let item = stamp(board, Duration::ZERO);
        spawn(async move { queue.put(item).await.unwrap() });
    });
}

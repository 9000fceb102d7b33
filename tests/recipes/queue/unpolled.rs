//! A worker whose future is not polled does not keep items from other workers.

use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;
use znode_recipes::{Queue, ShardedQueue, SimpleQueue};

use crate::fixture::{Fixture, is_pending, soon};
use crate::race::Race;

/// The client that has waited the longest has a session, but its future is never polled.
#[tokio::test]
async fn unpolled_future_does_not_block_queue_items_for_other_clients() {
    let fixture = Fixture::start().await;
    let producer = fixture.connect().await;
    let queue = Queue::new(&producer, "/queues/one");
    let (first, second) = (fixture.connect().await, fixture.connect().await);
    let clients = [&first, &second].map(|client| Queue::new(client, "/queues/one"));
    let mut takes = clients.each_ref().map(|queue| Box::pin(queue.take()));
    for (waiting, take) in takes.iter_mut().enumerate() {
        // A client joins the waiting line after it was woken for an item and another client took
        // that item.
        assert!(is_pending(take));
        soon(async {
            loop {
                queue.put("gone").await.unwrap();
                queue.take().await.unwrap().ack().await.unwrap();
                assert!(is_pending(take));
                let line = producer.get_children("/queues/one-waiting").await;
                if line.is_ok_and(|line| line.len() > waiting) {
                    break;
                }
            }
        })
        .await;
    }
    let [stopped, next] = takes;
    soon(queue.put("here")).await.unwrap();
    assert_eq!(soon(next).await.unwrap().data(), b"here");
    drop(stopped);
}

/// The task that has waited the longest does something else, and its futures are neither polled nor
/// dropped. Both tasks use the same handles.
#[tokio::test]
async fn unpolled_future_does_not_block_queue_items_for_other_tasks() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = Queue::new(&client, "/queues/one");
    let simple = SimpleQueue::new(&client, "/queues/simple");
    let sharded = ShardedQueue::new(&client, "/queues/all");
    let mut idle = Box::pin(async { tokio::join!(queue.take(), simple.take(), sharded.take()) });
    assert!(is_pending(&mut idle));
    soon(queue.put("one")).await.unwrap();
    soon(simple.put("two")).await.unwrap();
    soon(sharded.put("three")).await.unwrap();
    // This task gets the items whether it waits once or again and again.
    let limited = async {
        loop {
            if let Some(delivery) = queue.take_timeout(Duration::from_secs(1)).await.unwrap() {
                break delivery;
            }
        }
    };
    let taking = async { tokio::join!(limited, simple.take(), sharded.take()) };
    let (one, two, three) = soon(taking).await;
    assert_eq!(one.data(), b"one");
    assert_eq!(two.unwrap(), b"two");
    assert_eq!(three.unwrap().data(), b"three");
    drop(idle);
}

#[tokio::test(start_paused = true)]
async fn task_beside_an_unpolled_future_keeps_searching_empty_shards() {
    let race = Race::start().await;
    let queue = ShardedQueue::new(&race.client, "/queues/all");
    let mut idle = pin!(queue.take());
    assert!(is_pending(&mut idle));

    let mut taking = pin!(queue.take());
    assert!(timeout(Duration::from_secs(10), &mut taking).await.is_err());
    queue.put("a").await.unwrap();
    assert_eq!(soon(taking).await.unwrap().data(), b"a");
}

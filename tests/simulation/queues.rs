//! What queues cost, and which clock recipes read in a simulation.

use std::pin::pin;

use futures::future::join_all;
use tokio::time::sleep;
use znode_recipes::{Item, Queue, ServiceInstance, SimpleQueue, UniqueIds};
use znode_tests::support::is_pending;

use crate::{SECOND, with_short_tick};

const QUEUE: &str = "/all/queue";

/// Consumers that take items of a long queue at the same time seldom try to take the same item.
#[test]
fn consumers_of_a_long_queue_need_few_requests_for_each_item() {
    const CONSUMERS: usize = 8;
    const ITEMS: usize = 100;

    with_short_tick(1).run(|world| async move {
        let first = world.connect().await.unwrap();
        SimpleQueue::new(&first, QUEUE).put_all(vec![b"item"; 64]).await.unwrap();
        let consumers = (0..CONSUMERS).map(async |_| {
            let client = world.connect().await.unwrap();
            let queue = SimpleQueue::new(&client, QUEUE);
            for _ in 0..ITEMS {
                // The queue keeps its length.
                queue.put(queue.take().await.unwrap()).await.unwrap();
            }
            let stats = client.stats();
            stats.requests_ok + stats.requests_rejected
        });
        let requests: u64 = join_all(consumers).await.into_iter().sum();
        let mean = requests as f64 / (CONSUMERS * ITEMS) as f64;
        println!("{mean:.1} requests for each item");
        assert!(mean < 7.5, "{mean:.1} requests for each item that is taken and put");
    });
}

#[test]
fn delayed_item_is_due_in_simulated_time() {
    with_short_tick(1).run(|world| async move {
        let queue = Queue::delayed(&world.connect().await.unwrap(), QUEUE);
        let since = world.elapsed();
        queue.put(Item::new("tea").with_delay(SECOND * 30)).await.unwrap();
        assert!(queue.take_timeout(SECOND * 40).await.unwrap().is_some());
        assert_eq!((world.elapsed() - since + SECOND / 2).as_secs(), 30);
    });
}

/// The clones of a handle share what they know, and the reply of a `try_take` can be old.
#[test]
fn list_that_is_polled_late_hides_no_item_from_a_waiting_worker() {
    for is_returned in [false, true] {
        with_short_tick(1).run(|world| async move {
            let open = if is_returned { Queue::new } else { Queue::delayed };
            let queue = open(&world.connect().await.unwrap(), QUEUE);
            let other = open(&world.connect().await.unwrap(), QUEUE);
            other.put("first").await.unwrap();
            let first = other.take().await.unwrap();
            let worker = tokio::spawn({
                let queue = queue.clone();
                async move { queue.take_timeout(SECOND * 60).await.unwrap() }
            });
            sleep(SECOND * 5).await; // virtual: the clock is paused

            let mut trying = pin!(queue.try_take());
            assert!(is_pending(&mut trying));
            sleep(SECOND).await; // virtual: the clock is paused

            let since = world.elapsed();
            if is_returned {
                first.nack_after(SECOND * 3).await.unwrap();
            } else {
                other.put(Item::new("second").with_delay(SECOND * 3)).await.unwrap();
            }
            sleep(SECOND).await; // virtual: the clock is paused
            assert!(trying.await.unwrap().is_none());

            assert!(worker.await.unwrap().is_some(), "returned: {is_returned}");
            assert!(world.elapsed() - since < SECOND * 4);
        });
    }
}

/// A time of the real clock would differ between the runs.
#[test]
fn recipes_read_the_simulated_wall_clock() {
    let run = || {
        with_short_tick(1).run(|world| async move {
            let id = UniqueIds::new(&world.connect().await.unwrap(), "/ids").next().await.unwrap();
            (id, ServiceInstance::new("mail", "one"))
        })
    };
    assert_eq!(run(), run());
}

//! The outcomes of deliveries, and the ages of items.

use std::time::Duration;

use znode::Version;
use znode_recipes::{Item, Queue, ShardedQueue, SimpleQueue};
use znode_testing::Simulation;
use znode_tests::support::Recorded;

use super::{Scene, pass};

#[tokio::test(start_paused = true)]
async fn each_delivery_has_one_age_and_one_outcome() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let dead = Queue::new(&client, "/dead");
    let queue = Queue::new(&client, "/queue").with_dead_letters(&dead, 3);
    queue.put("item").await.unwrap();
    drop(queue.take().await.unwrap());
    for _ in 0..2 {
        queue.take().await.unwrap().nack().await.unwrap();
    }
    dead.take().await.unwrap().ack_and_put(&queue, "again").await.unwrap();
    let deleted = queue.take().await.unwrap();
    client.delete(deleted.path(), Version::ANY).await.unwrap();
    assert!(deleted.ack().await.is_err());

    let sharded = ShardedQueue::new(&client, "/sharded");
    sharded.put("item").await.unwrap();
    sharded.take().await.unwrap().ack().await.unwrap();
    let simple = SimpleQueue::new(&client, "/simple");
    simple.put("item").await.unwrap();
    simple.take().await.unwrap();
    // No worker gets this one.
    let by_id = Queue::by_id(&client, "/ids");
    by_id.put(Item::new("item").with_id("a")).await.unwrap();
    assert_eq!(by_id.remove("a").await.unwrap(), 1);

    let counts = ["returned", "dead_lettered", "acked", "failed", "taken"]
        .map(|it| scene.metrics.value(&format!("znode_queue_deliveries_total{{outcome={it}}}")));
    assert_eq!(counts, [2, 1, 2, 1, 1]);
    assert_eq!(scene.metrics.value("znode_queue_item_age_seconds_count"), 7);
}

#[tokio::test(start_paused = true)]
async fn tenth_attempt_of_an_item_is_logged() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let queue = Queue::new(&client, "/queue");
    queue.put("item").await.unwrap();
    for attempt in 1..=12 {
        queue.take().await.unwrap().nack_after(Duration::ZERO).await.unwrap();
        assert_eq!(scene.lines("").len(), usize::from(attempt >= 10));
    }
    let line = scene.lines("item delivered many times").remove(0);
    assert!(line.starts_with("WARN") && line.contains(r#"path="/queue/queue-0"#), "{line}");
}

/// In a simulation, the wall clock follows the paused one.
#[test]
fn age_of_a_delayed_item_begins_when_it_is_due() {
    Simulation::new(1).run(async |world| {
        let (metrics, _recording) = Recorded::start();
        let client = world.connect().await.unwrap();
        let (plain, delayed) = (Queue::new(&client, "/plain"), Queue::delayed(&client, "/delayed"));
        plain.put("item").await.unwrap();
        delayed.put(Item::new("item").with_delay(Duration::from_secs(70))).await.unwrap();
        pass(100).await;
        for (queue, sum) in [(plain, 100), (delayed, 130)] {
            queue.take().await.unwrap().ack().await.unwrap();
            assert_eq!(metrics.value("znode_queue_item_age_seconds_sum"), sum);
        }
    });
}

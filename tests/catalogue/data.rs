//! Uses of the recipes that store data: numbers, queues, caches and settings.

use std::collections::BTreeSet;

use futures::FutureExt;
use znode::{Client, CreateMode, Parents};
use znode_recipes::{
    AtomicValue, Cache, CachedCounter, Configuration, Counter, Item, LostReason, Queue,
    ShardedQueue, SimpleQueue, UniqueIds,
};

use super::{Begun, MOMENT, finish_with, keep};
use crate::support::GUARD;

pub(super) async fn client_methods(client: Client, path: String) -> Begun {
    let child = format!("{path}/a");
    client.ensure_path(&child, Parents::Persistent).await?;
    client.create_protected(&format!("{child}/b-"), "", CreateMode::EphemeralSequential).await?;
    client.delete_all(&child).await?;
    drop(client.delete_guaranteed(&path));
    keep((client.follow_config(), client.exists_watched(&path)))
}

pub(super) async fn counter(client: Client, path: String) -> Begun {
    let counter = Counter::<i64>::new(&client, &path);
    let before = Counter::<i64>::new(&client, &path).get().await?;
    for added in 1..=3 {
        assert_eq!(counter.add(1).await?, before + added);
    }
    keep(counter)
}

pub(super) async fn cached_counter(client: Client, path: String) -> Begun {
    let counter = Counter::<i64>::new(&client, path);
    let before = counter.add(2).await?;
    let numbers = CachedCounter::new(counter, 10)?;
    assert_eq!(numbers.next().await?, before + 1);
    keep(numbers)
}

pub(super) async fn unique_ids(client: Client, path: String) -> Begun {
    let ids = UniqueIds::new(&client, path);
    let first = ids.next().await?;
    assert_ne!(ids.next().await?, first);
    keep(ids)
}

pub(super) async fn atomic_value(client: Client, path: String) -> Begun {
    let value = AtomicValue::new(&client, path);
    value.set("x").await?;
    keep(value)
}

pub(super) async fn queue(client: Client, path: String) -> Begun {
    let queue = Queue::new(&client, path);
    for item in ["a", "b"] {
        queue.put(item).await?;
    }
    let (first, second) = (queue.take().await?, queue.take().await?);
    assert_eq!((first.data(), second.data()), (&b"a"[..], &b"b"[..]));
    first.nack_after(MOMENT).await?;
    second.ack().await?;
    let first = queue.take().await?;
    assert_eq!(first.data(), b"a");
    finish_with(async { first.ack().await })
}

/// A returned item has cost an attempt, and a dropped `take` has not.
pub(super) async fn queue_attempts(client: Client, path: String) -> Begun {
    let queue = Queue::new(&client, path);
    assert!(queue.take_timeout(MOMENT).await?.is_none());
    queue.put_all(["a", "b"]).await?;
    let returned = queue.take().await?;
    let mut failed = vec![returned.data().to_vec()];
    returned.nack().await?;
    // A client on another thread can be fast enough to complete the call.
    if let Some(delivery) = queue.take().now_or_never().transpose()? {
        failed.push(delivery.data().to_vec());
        delivery.nack().await?;
    }
    for _ in 0..2 {
        let delivery = queue.take().await?;
        let failures = failed.iter().filter(|data| *data == delivery.data()).count();
        assert_eq!(usize::try_from(delivery.attempts()), Ok(1 + failures));
        delivery.ack().await?;
    }
    keep(queue)
}

/// A released item has cost no attempt, and an acknowledged one is counted once.
pub(super) async fn queue_worker(client: Client, path: String) -> Begun {
    let queue = Queue::by_priority(&client, &path).with_capacity(1);
    let total = Counter::<i64>::new(&client, format!("{path}-two"));
    let before = total.get().await?;
    queue.put(Item::new("a").with_priority(7)).await?;

    let released = queue.take().await?;
    let lost = released.lost();
    released.release().await?;
    assert_eq!(lost.await, LostReason::Released);

    let delivery = queue.take().await?;
    assert_eq!((delivery.attempts(), delivery.priority()), (1, Some(7)));
    delivery.run(async {}).await?;
    assert_eq!(delivery.ack_and_add(&total, 2).await?, before + 2);
    keep((queue, total))
}

/// A transaction replaces an item by its successor, writes a record and counts, all of it once.
pub(super) async fn pipeline(client: Client, path: String) -> Begun {
    let queue = Queue::new(&client, &path);
    let total = Counter::<i64>::new(&client, format!("{path}-two"));
    let record = format!("{path}-name");
    let before = total.get().await?;
    queue.put("order").await?;

    let booking = queue.take().await?.ack_in_transaction(async |tx| {
        let booked = [&tx.get(&record).await?.unwrap_or_default()[..], b"|"].concat();
        tx.set(&record, &booked);
        total.add_in(&tx, 2).await?;
        queue.put_in(&tx, "parcel").await?;
        Ok(booked)
    });
    let booked = booking.await?;

    assert_eq!(client.retry_idempotent(|| client.get_data(&record)).await?.0, booked);
    assert_eq!((total.get().await?, queue.item_count().await?), (before + 2, 1));
    queue.take().await?.ack().await?;
    client.delete_guaranteed(&record).await?;
    keep((queue, total))
}

pub(super) async fn simple_queue(client: Client, path: String) -> Begun {
    let queue = SimpleQueue::new(&client, path);
    let (item, _) = tokio::try_join!(queue.take_timeout(GUARD), queue.put("x"))?;
    assert_eq!(item.as_deref(), Some(&b"x"[..]));
    keep(queue)
}

pub(super) async fn sharded_queue(client: Client, path: String) -> Begun {
    let queue = ShardedQueue::new(&client, path).with_limit(1).with_shards_max(3);
    for item in ["a", "b"] {
        queue.put(item).await?;
    }
    assert_eq!(queue.shards().await?.len(), 2);
    let (first, second) = (queue.take().await?, queue.take_timeout(GUARD).await?.unwrap());
    assert_eq!(Vec::from_iter(BTreeSet::from([first.data(), second.data()])), [b"a", b"b"]);
    first.ack().await?;
    finish_with(async { second.ack().await })
}

pub(super) async fn cache(client: Client, path: String) -> Begun {
    let [earlier, later] = ["a", "b"].map(|name| format!("{path}/{name}"));
    client.ensure_path(&earlier, Parents::Persistent).await?;
    let cache = Cache::tree(&client, &path).start().await?;
    assert!(cache.get(&earlier).is_some());
    client.ensure_path(&later, Parents::Persistent).await?;
    let created = client.retry_idempotent(|| client.exists(&later)).await?.unwrap().czxid;
    assert!(cache.get_at_least(&later, created).await?.is_some());
    keep(cache)
}

/// Publishes more versions than the history keeps.
pub(super) async fn configuration(client: Client, path: String) -> Begun {
    let settings = Configuration::<String>::new(&client, path).with_history(1);
    let mut subscription = settings.subscribe("name");
    let mut version = settings.get("name").await?.map(|release| release.version);
    for text in ["x", "y", "z"] {
        version = Some(settings.publish(version, &text.to_owned()).await?);
    }
    assert_eq!(settings.get("name").await?.map(|release| release.version), version);
    subscription.recv().await.expect("the stream ends only with an error")?;
    keep((settings, subscription))
}

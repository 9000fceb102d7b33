//! Parked calls of the recipes that store data.

use futures::{FutureExt, TryStreamExt};
use tokio::time::sleep;
use znode::__private::ClientInternals;
use znode::{Client, CreateMode, Op, Parents, Version};
use znode_recipes::{
    AtomicValue, Cache, CachedCounter, Configuration, Counter, Queue, RecipeError, RecipeErrorKind,
    ShardedQueue, SimpleQueue, UniqueIds,
};

use super::{Ended, HOUR, PATIENCE, Scene};

pub(super) async fn client_methods(scene: &Scene) -> Ended {
    let calls = async |client: &Client| {
        let own = format!("{}/{}", scene.path, client.guid());
        client.ensure_path(&own, Parents::Persistent).await?;
        client.create_protected(&format!("{own}/a-"), "", CreateMode::EphemeralSequential).await?;
        client.multi_proven([Op::set_data(&own, "x", Version::ANY)], &scene.path).await?;
        client.watch_children(&scene.path).try_next().await?;
        client.delete_all(&own).await?;
        Ok(())
    };
    scene.check(|client, _| client.clone(), calls, calls).await
}

pub(super) async fn counter(scene: &Scene) -> Ended {
    let calls = async |it: &Counter<i64>| {
        it.initialize(1).await?;
        it.add(2).await?;
        it.subtract(1).await?;
        it.update(|number| Some(number + 1)).await?;
        it.compare_and_set(it.get().await?, 5).await?;
        it.set(7).await?;
        Ok(it.values().try_next().await.map(drop)?)
    };
    scene.check(|client, path| Counter::new(client, path), calls, calls).await
}

pub(super) async fn cached_counter(scene: &Scene) -> Ended {
    let make =
        |client: &Client, path: &str| CachedCounter::new(Counter::new(client, path), 2).unwrap();
    let calls = async |it: &CachedCounter<i64>| {
        for _ in 0..3 {
            it.next().await?;
        }
        Ok(())
    };
    scene.check(make, calls, calls).await
}

pub(super) async fn unique_ids(scene: &Scene) -> Ended {
    let next = async |it: &UniqueIds| Ok(it.next().await.map(drop)?);
    scene.check(|client, path| UniqueIds::new(client, path), next, next).await
}

pub(super) async fn atomic_value(scene: &Scene) -> Ended {
    let calls = async |it: &AtomicValue| {
        it.initialize("a").await?;
        it.set("b").await?;
        it.compare_and_set("b", "c").await?;
        it.update(|old| Some([old, b"d"].concat())).await?;
        it.get().await?;
        Ok(it.values().try_next().await.map(drop)?)
    };
    scene.check(|client, path| AtomicValue::new(client, path), calls, calls).await
}

pub(super) async fn last_item(scene: &Scene) -> Ended {
    let [ours, _, theirs] = scene.handles(|client, path| Queue::new(client, path));
    ours.put("a").await?;
    let borrow = async |it: &Queue| Ok(it.take().await?.nack().await?);
    scene.beside(borrow(&ours).boxed_local(), borrow(&theirs).boxed_local()).await
}

/// Defines the row of a queue with acknowledgements. The last parked call waits for an item.
macro_rules! queue_row {
    ($name:ident, $queue:ident) => {
        pub(super) async fn $name(scene: &Scene) -> Ended {
            let parked = async |it: &$queue| {
                it.put("a").await?;
                it.put_all(["b", "c"]).await?;
                it.take().await?.nack().await?;
                it.take_timeout(HOUR).await?.unwrap().ack().await?;
                it.try_take().await?.unwrap().ack().await?;
                it.deliveries().try_next().await?.unwrap().ack().await?;
                Ok(it.take().await?.ack().await?)
            };
            let others = async |it: &$queue| {
                it.put_all(["x", "y"]).await?;
                Ok(it.take().await?.ack().await?)
            };
            scene.check(|client, path| $queue::new(client, path), parked, others).await
        }
    };
}

queue_row!(queue, Queue);
queue_row!(sharded_queue, ShardedQueue);

/// Each call takes no more items than it has put.
pub(super) async fn deliveries(scene: &Scene) -> Ended {
    let calls = async |it: &Queue| {
        it.put("a").await?;
        it.item_count().await?;
        it.take().await?.nack_after(PATIENCE / 100).await?;
        it.take().await?.ack_and_put(it, "b").await?;
        it.take().await?.ack_with([Op::check(&scene.path, Version::ANY)]).await?;
        Ok(())
    };
    scene.check(|client, path| Queue::new(client, path), calls, calls).await
}

/// The calls share a capacity, and a counter. Each takes no more items than it has put.
pub(super) async fn workers(scene: &Scene) -> Ended {
    let calls = async |(queue, total): &(Queue, Counter<i64>)| {
        queue.put("a").await?;
        queue.take().await?.release().await?;
        let delivery = queue.take().await?;
        delivery.run(async {}).await?;
        delivery.ack_and_add(total, 1).await?;
        Ok(())
    };
    let open = |client: &Client, path: &str| {
        (Queue::new(client, path).with_capacity(4), Counter::new(client, format!("{path}-total")))
    };
    scene.check(open, calls, calls).await
}

/// The calls share a capacity, a counter and a record.
pub(super) async fn transactions(scene: &Scene) -> Ended {
    let calls = async |(queue, total): &(Queue, Counter<i64>)| {
        queue.put("a").await?;
        let record = format!("{}-record", scene.path);
        let booking = queue.take().await?.ack_in_transaction(async |tx| {
            tx.set(&record, tx.get(&record).await?.unwrap_or_default());
            total.add_in(&tx, 1).await?;
            queue.put_in(&tx, "b").await
        });
        booking.await?;
        Ok(queue.take().await?.ack().await?)
    };
    let open = |client: &Client, path: &str| {
        (Queue::new(client, path).with_capacity(4), Counter::new(client, format!("{path}-total")))
    };
    scene.check(open, calls, calls).await
}

pub(super) async fn simple_queue(scene: &Scene) -> Ended {
    let parked = async |it: &SimpleQueue| {
        it.put("a").await?;
        it.put_all(["b", "c"]).await?;
        it.peek().await?;
        it.try_take().await?;
        it.take_timeout(HOUR).await?;
        it.items().try_next().await?;
        Ok(it.take().await.map(drop)?)
    };
    let others = async |it: &SimpleQueue| {
        it.put_all(["x", "y"]).await?;
        Ok(it.take().await.map(drop)?)
    };
    scene.check(|client, path| SimpleQueue::new(client, path), parked, others).await
}

pub(super) async fn new_shards(scene: &Scene) -> Ended {
    let make = |client: &Client, path: &str| {
        ShardedQueue::new(client, path).with_limit(1).with_check_interval(PATIENCE / 5)
    };
    let parked = async |it: &ShardedQueue| {
        it.put("a").await?;
        Ok(it.put("b").await?)
    };
    let add_shard = async |it: &ShardedQueue| {
        let before = it.shards().await?.len();
        while it.shards().await?.len() == before {
            it.put("x").await?;
            sleep(PATIENCE / 5).await; // virtual: the clock is paused
        }
        Ok(())
    };
    scene.check(make, parked, add_shard).await
}

/// The other calls use the same cache.
pub(super) async fn cache(scene: &Scene) -> Ended {
    let cache = Cache::tree(&scene.ours, &scene.path).start().await?;
    let calls = async |client: &Client| {
        let _second = Cache::tree(client, &scene.path).start().await?;
        let (mut changes, own) = (cache.changes(), format!("{}/{}", scene.path, client.guid()));
        client.ensure_path(&own, Parents::Persistent).await?;
        changes.try_next().await?;
        assert!(
            cache.get_at_least(&own, client.exists(&own).await?.unwrap().czxid).await?.is_some()
        );
        Ok(())
    };
    scene.check(|client, _| client.clone(), calls, calls).await
}

pub(super) async fn configuration(scene: &Scene) -> Ended {
    let changes = async |it: &Configuration<String>| {
        if let Some((staged, _)) = it.rollout().await?.and_then(|rollout| rollout.staged()) {
            it.withdraw(staged).await?;
        }
        it.get("name").await?;
        let seen = it.rollout().await?.and_then(|rollout| rollout.versions().iter().max().copied());
        let first = it.publish(seen, &"a".to_owned()).await?;
        it.subscribe("name").try_next().await?;
        let second = it.stage(Some(first), &"b".to_owned(), 10).await?;
        it.roll_out(second, 50).await?;
        it.promote(second).await?;
        it.roll_back(second, first).await.map(drop)
    };
    // The other calls publish versions in between.
    let parked = async |it: &_| match changes(it).await.as_ref().map_err(RecipeError::kind) {
        Err(kind) if kind != RecipeErrorKind::Conflict => panic!("{kind:?}"),
        _ => Ok(()),
    };
    let others = async |it: &_| Ok(changes(it).await?);
    scene.check(|client, path| Configuration::new(client, path), parked, others).await
}

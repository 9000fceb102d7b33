//! Replicas that share numbers, queues, cached nodes and settings.

use std::time::Duration;

use futures::future::try_join;
use tokio::time::sleep;
use znode_recipes::{
    AtomicValue, Cache, CachedCounter, Configuration, Counter, Deliveries, PersistentNode, Queue,
    ShardedQueue, SimpleQueue, TtlNode, UniqueIds,
};

use super::service::{Ended, Replica};
use crate::SECOND;

/// The pause between two items of each producer. Four workers can do four times as many.
const PUT_PAUSE: Duration = Duration::from_secs(2);

pub(super) async fn numbers(replica: Replica) -> Ended {
    let supervisor = &replica.supervisor;
    let counter = Counter::<i64>::supervised(supervisor, "/counter");
    let blocks = CachedCounter::new(Counter::<i64>::supervised(supervisor, "/blocks"), 10)?;
    let ids = UniqueIds::supervised(supervisor, "/ids");
    let value = AtomicValue::supervised(supervisor, "/value");
    loop {
        tokio::try_join!(biased; counter.add(1), blocks.next(), ids.next(), value.set("new"))?;
        replica.work().await;
        sleep(2 * SECOND).await;
    }
}

pub(super) async fn queue(replica: Replica) -> Ended {
    let failed = Queue::supervised(&replica.supervisor, "/failed");
    let queue = Queue::supervised(&replica.supervisor, "/queue").with_dead_letters(&failed, 20);
    let producer = produce(&replica, || queue.put("item"));
    tokio::try_join!(biased; producer, consume(&replica, queue.deliveries())).map(drop)
}

pub(super) async fn sharded_queue(replica: Replica) -> Ended {
    let queue = ShardedQueue::supervised(&replica.supervisor, "/queue");
    let producer = produce(&replica, || queue.put("item"));
    tokio::try_join!(biased; producer, consume(&replica, queue.deliveries())).map(drop)
}

pub(super) async fn simple_queue(replica: Replica) -> Ended {
    let queue = SimpleQueue::supervised(&replica.supervisor, "/queue");
    let consumer = async {
        loop {
            queue.take().await?;
            replica.work_with_timeout().await;
        }
    };
    let producer = produce(&replica, || queue.put("item"));
    try_join(producer, consumer).await.map(|((), ())| ())
}

/// Each replica reports its status, and works only if its cache shows that a moment later.
pub(super) async fn cached_nodes(replica: Replica) -> Ended {
    let Replica { supervisor, id, .. } = &replica;
    let status = PersistentNode::supervised(supervisor, format!("/nodes/{id}"), "")?;
    let lease = TtlNode::supervised(supervisor, format!("/nodes/{id}-lease"), 20 * SECOND, "")?;
    let cache = Cache::supervised_children(supervisor, "/nodes").start().await?;

    for round in 0_u32.. {
        status.set(round.to_be_bytes()).await?;
        sleep(4 * SECOND).await;

        let is_shown = cache.get(status.path()).is_some_and(|it| *it.data == round.to_be_bytes());
        if is_shown && cache.get(lease.path()).is_some() {
            replica.work().await;
        }
    }
    Ok(())
}

/// One replica publishes, and each one works once for each version.
pub(super) async fn configuration(replica: Replica) -> Ended {
    let settings = Configuration::<String>::supervised(&replica.supervisor, "/settings");
    let publisher = async {
        while replica.is_first() {
            sleep(5 * SECOND).await;
            let stable = settings.rollout().await?.and_then(|rollout| rollout.stable());
            settings.publish(stable, &"new".to_owned()).await?;
        }
        Ok(())
    };
    let subscriber = async {
        let mut versions = settings.subscribe(&replica.id);
        while versions.recv().await.transpose()?.is_some() {
            replica.work().await;
        }
        Ok(())
    };
    tokio::try_join!(biased; publisher, subscriber).map(drop)
}

/// The fifth replica puts nothing, so that each run has the same items.
async fn produce<F: Future<Output = Ended>>(replica: &Replica, put: impl Fn() -> F) -> Ended {
    while replica.is_healthy() {
        put().await?;
        sleep(PUT_PAUSE).await;
    }
    Ok(())
}

async fn consume(replica: &Replica, mut deliveries: Deliveries) -> Ended {
    while let Some(item) = deliveries.recv().await.transpose()? {
        if replica.work_with_timeout().await {
            item.ack().await?;
        } else {
            item.nack().await?;
        }
    }
    Ok(())
}

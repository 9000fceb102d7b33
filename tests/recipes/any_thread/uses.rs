//! One use of each recipe, with its time limits, which ends with values that the program still
//! holds.

use std::any::Any;
use std::error::Error;
use std::ops::ControlFlow;

use futures::future::{LocalBoxFuture, join};
use znode::{Client, CreateMode, Parents, Version};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CachedCounter, ColdStandby, Configuration, CountdownLatch,
    Counter, Discovery, DoubleBarrier, Group, HotStandby, LeaderLatch, LeaderSelector, LockOptions,
    MultiLock, Mutex, Partitioner, PersistentNode, Queue, ReadWriteLock, ReentrantGuard, Semaphore,
    ServiceInstance, ShardedQueue, SimpleQueue, Strategy, TtlNode, TwoPhaseCommit, UniqueIds, Vote,
};
use znode_tests::support::GUARD;

use super::MOMENT;

const PATH: &str = "/recipe";

type Use = fn(Client) -> LocalBoxFuture<'static, Result<Box<dyn Any>, Box<dyn Error>>>;

macro_rules! uses {
    ($($name:literal => |$client:ident| $body:expr,)*) => {
        &[$(($name, |$client| Box::pin(async move { Ok(Box::new($body) as Box<dyn Any>) })),)*]
    };
}

pub(super) const ALL: &[(&str, Use)] = uses! {
    "methods of the client" => |client| {
        client.ensure_path("/a/b", Parents::Persistent).await?;
        client.create_protected("/a/b/c-", "", CreateMode::EphemeralSequential).await?;
        client.delete_all("/a/b").await?;
        drop(client.delete_guaranteed("/a"));
        (client.follow_config(), client.exists_watched(PATH))
    },
    "Mutex" => |client| {
        let mutex = Mutex::new(&client, PATH).with_options(LockOptions::new().strict());
        mutex.lock().await?.release().await?;
        let guard = mutex.lock_timeout(GUARD).await?.unwrap();
        assert!(mutex.lock_timeout(MOMENT).await?.is_none());
        (guard.lost(), guard)
    },
    "Mutex with a lock-delay" => |client| {
        let guard = Mutex::new(&client, PATH).with_lock_delay(MOMENT).lock().await?;
        guard.wait_out_delay().await?;
        let writer = guard.client().with_grace(GUARD);
        while let Err(error) = writer.set_data(PATH, "x", Version::ANY).await {
            assert!(error.client_error().is_some(), "{error}");
        }
        guard
    },
    "ReentrantGuard" => |client| ReentrantGuard::from(Mutex::new(&client, PATH).lock().await?),
    "ReadWriteLock" => |client| {
        let lock = ReadWriteLock::new(&client, PATH);
        let reading = lock.write_timeout(GUARD).await?.unwrap().downgrade().await?;
        (reading, lock.read_timeout(GUARD).await?.unwrap())
    },
    "Semaphore" => |client| {
        Semaphore::new(&client, PATH, 2).acquire_timeout(2, GUARD).await?.unwrap()
    },
    "MultiLock" => |client| {
        let [a, b] = ["/a", "/b"].map(|path| Mutex::new(&client, path));
        MultiLock::new().mutex(&a).mutex(&b).lock_timeout(GUARD).await?.unwrap()
    },
    "LeaderLatch" => |client| {
        let leader = LeaderLatch::new(&client, PATH).join();
        leader.until_leader().await?;
        (LeaderLatch::new(&client, PATH).join(), leader)
    },
    "LeaderSelector" => |client| {
        LeaderSelector::new(&client, PATH).run(|_| async { ControlFlow::Break(()) }).await?;
    },
    "HotStandby" => |client| {
        HotStandby::new(&client, PATH).run(|_| async { ControlFlow::Break(()) }).await?;
    },
    "ColdStandby" => |client| {
        client.ensure_path("/recipe/job", Parents::Persistent).await?;
        ColdStandby::new(&client, PATH).run(|_| async { ControlFlow::Break(()) }).await?;
    },
    "Counter" => |client| {
        let counter = Counter::<i64>::new(&client, PATH);
        assert_eq!(counter.add(1).await?, 1);
        counter
    },
    "CachedCounter" => |client| CachedCounter::new(Counter::<i64>::new(&client, PATH), 10)?.next().await?,
    "UniqueIds" => |client| UniqueIds::new(&client, PATH).next().await?,
    "AtomicValue" => |client| AtomicValue::new(&client, PATH).set("x").await?,
    "Cache" => |client| {
        let cache = Cache::tree(&client, PATH).start().await?;
        client.ensure_path(PATH, Parents::Persistent).await?;
        cache.get_at_least(PATH, client.exists(PATH).await?.unwrap().czxid).await?;
        assert!(cache.get(PATH).is_some());
        cache
    },
    "Queue" => |client| {
        let queue = Queue::new(&client, PATH);
        assert!(queue.take_timeout(MOMENT).await?.is_none());
        queue.put("x").await?;
        queue.take().await?.nack_after(MOMENT).await?;
        queue.take().await?.ack().await?;
        queue.put("y").await?;
        queue.take().await?
    },
    "SimpleQueue" => |client| {
        let queue = SimpleQueue::new(&client, PATH);
        queue.put("x").await?;
        assert!(queue.take_timeout(GUARD).await?.is_some());
        queue
    },
    "ShardedQueue" => |client| {
        let queue = ShardedQueue::new(&client, PATH);
        queue.put("x").await?;
        queue.take_timeout(GUARD).await?.unwrap()
    },
    "Configuration" => |client| {
        let settings = Configuration::<String>::new(&client, PATH);
        let mut subscription = settings.subscribe("me");
        settings.publish(None, &"x".to_owned()).await?;
        subscription.recv().await.unwrap()?;
        subscription
    },
    "TwoPhaseCommit" => |client| {
        let commit = TwoPhaseCommit::new(&client, PATH).with_patience(GUARD);
        let proposal = commit.propose("one", ["a"], "x").await?;
        let ballot = commit.ballots("a").recv().await.unwrap()?;
        let (outcome, voted) = join(proposal.outcome(), ballot.vote(Vote::Yes)).await;
        (outcome?, voted?, proposal)
    },
    "Barrier" => |client| {
        let barrier = Barrier::new(&client, PATH);
        barrier.close().await?;
        assert!(!barrier.wait_timeout(MOMENT).await?);
        barrier.open().await?;
    },
    "DoubleBarrier" => |client| {
        let barrier = DoubleBarrier::new(&client, PATH, 1)?;
        assert!(barrier.enter_timeout(GUARD).await?.unwrap().leave_timeout(GUARD).await?);
        barrier.enter().await?
    },
    "CountdownLatch" => |client| {
        let latch = CountdownLatch::new(&client, PATH, 1)?;
        latch.count_down().await?;
        assert!(latch.wait_timeout(GUARD).await?);
    },
    "PersistentNode" => |client| {
        let node = PersistentNode::ephemeral(&client, PATH, "x")?;
        node.until_created().await?;
        node.set("y").await?;
        node
    },
    "TtlNode" => |client| {
        let node = TtlNode::new(&client, PATH, GUARD, "x")?;
        node.until_created().await?;
        node
    },
    "Group" => |client| Group::new(&client, PATH).join("me", "x").await?,
    "Partitioner" => |client| {
        let partitioner = Partitioner::new(&client, PATH, ["a", "b"])?.with_settling(MOMENT);
        let mut share = partitioner.join("me").await?;
        (share.recv().await.unwrap()?, share)
    },
    "Discovery" => |client| {
        let discovery = Discovery::new(&client, PATH);
        let registration = discovery.register(ServiceInstance::new("mail", "one")).await?;
        let provider = discovery.provider("mail", Strategy::random())?;
        assert!(provider.instance().await?.is_some());
        (registration, provider)
    },
};

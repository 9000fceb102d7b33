//! A supervised handle of each recipe is made before the first session, and works in the first three
//! sessions, with the chroot, the access control list and the compression of its supervisor.

use std::error::Error;
use std::ops::ControlFlow::Break;
use std::rc::Rc;
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::LocalBoxFuture;
use znode::{Acl, Client, ConnectOptions, ErrorKind, Parents, Supervisor, Version};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CachedCounter, ColdStandby, Configuration, CountdownLatch,
    Counter, Discovery, DoubleBarrier, Group, HotStandby, Item, LeaderLatch, LeaderSelector,
    MultiLock, Mutex, Partitioner, PeriodicJob, PersistentNode, Queue, ReadWriteLock, Semaphore,
    ServiceInstance, ShardedQueue, SimpleQueue, TtlNode, TwoPhaseCommit, UniqueIds, Vote,
};
use znode_tests::catalogue::{TTL, assert_covers};

use crate::fixture::{Fixture, Wire, soon};

/// The data that the program stores. It must not be readable in the nodes of a compressing recipe.
const TEXT: &str = "text text text text text text text text text text text text";

/// What a call still holds, so that the test can look at its nodes.
type Held = Box<dyn std::any::Any>;
type Call = Box<dyn Fn() -> LocalBoxFuture<'static, Result<Held, Box<dyn Error>>>>;

macro_rules! handles {
    ($($recipe:literal: $name:ident = $handle:expr => $call:expr,)*) => {
        vec![$({
            let $name = Rc::new($handle);
            let call: Call = Box::new(move || {
                let $name = Rc::clone(&$name);
                Box::pin(async move {
                    let held: Held = Box::new(async { Ok::<_, Box<dyn Error>>($call) }.await?);
                    Ok(held)
                })
            });
            ($recipe, call)
        }),*]
    };
}

fn locks(it: &Supervisor) -> Vec<(&'static str, Call)> {
    handles! {
        "Mutex": mutex = Mutex::supervised(it, "/mutex") => mutex.lock().await?,
        "with_lock_delay": mutex = Mutex::supervised(it, "/delay").with_lock_delay(TTL) =>
            mutex.lock().await?,
        "GuardedClient": mutex = Mutex::supervised(it, "/guarded") =>
            mutex.lock().await?.client().set_data("/jobs/one", TEXT, Version::ANY).await?,
        "ReadWriteLock": lock = ReadWriteLock::supervised(it, "/read-write") =>
            lock.write().await?.downgrade().await?,
        "Semaphore": permits = Semaphore::supervised_with_shared_limit(it, "/permits", "/max", 2) =>
            permits.acquire_many(2).await?,
        "MultiLock": locks = MultiLock::new().mutex(&Mutex::supervised(it, "/multi")) =>
            locks.lock().await?,
        "LeaderLatch": latch = LeaderLatch::supervised(it, "/latch") => latch.lead().await?,
        "LeaderSelector": selector = LeaderSelector::supervised(it, "/selector") =>
            selector.run(|_| async { Break(()) }).await?,
        "HotStandby": standby = HotStandby::supervised(it, "/hot") =>
            standby.run(|shift| async move { Break(shift.save(TEXT).await) }).await??,
        "PeriodicJob": job =
            PeriodicJob::supervised(it, "/job", |time| time + Duration::from_millis(1), TTL) =>
            znode_tests::support::run_one_period(&job).await?,
        "ColdStandby": standby = ColdStandby::supervised(it, "/jobs") =>
            standby.run(|_| async { Break(()) }).await?,
    }
}

fn data(it: &Supervisor) -> Vec<(&'static str, Call)> {
    let cache = futures::FutureExt::shared(Cache::supervised_node(it, "/jobs/one").start());
    handles! {
        "Counter": counter = Counter::<i64>::supervised(it, "/counter") =>
            assert_eq!(counter.get().await? + 1, counter.add(1).await?),
        "CachedCounter": numbers =
            CachedCounter::new(Counter::<i64>::supervised(it, "/cached"), 1).unwrap() =>
            numbers.next().await?,
        "UniqueIds": ids = UniqueIds::supervised(it, "/ids") => ids.next().await?,
        "AtomicValue": value = AtomicValue::supervised(it, "/value") => value.set(TEXT).await?,
        "Queue": queue = Queue::supervised_by_id(it, "/queue") => {
            queue.put(Item::new(TEXT).with_id("one")).await?;
            assert_eq!(queue.take().await?.data(), TEXT.as_bytes());
        },
        "SimpleQueue": queue = SimpleQueue::supervised(it, "/simple") => {
            queue.put_all([TEXT, TEXT]).await?;
            assert_eq!(queue.take().await?, TEXT.as_bytes());
        },
        "ShardedQueue": queue = ShardedQueue::supervised_by_priority(it, "/sharded") => {
            queue.put(Item::new(TEXT).with_priority(1)).await?;
            queue.take().await?
        },
        "Cache": pair = (cache, it.clone()) => {
            let written = pair.1.client().set_data("/jobs/one", TEXT, Version::ANY).await?;
            let node = pair.0.clone().await?.get_at_least("/jobs/one", written.mzxid).await?;
            assert_eq!(&*node.unwrap().data, TEXT.as_bytes());
        },
        "Configuration": settings = Configuration::<String>::supervised(it, "/settings") => {
            let version = settings.get("name").await?.map(|release| release.version);
            // Settings are never compressed, so that every client can read them.
            settings.publish(version, &"x".to_owned()).await?
        },
    }
}

fn coordination(it: &Supervisor) -> Vec<(&'static str, Call)> {
    let partitioner = Partitioner::supervised(it, "/parts", ["a"]).unwrap();
    handles! {
        "Barrier": barrier = Barrier::supervised(it, "/barrier") => {
            tokio::try_join!(barrier.wait(), barrier.open())?;
            barrier.close().await?;
        },
        "DoubleBarrier": barrier = DoubleBarrier::supervised(it, "/double", 1).unwrap() =>
            barrier.enter().await?.leave().await?,
        "CountdownLatch": latch = CountdownLatch::supervised(it, "/countdown", 1).unwrap() => {
            tokio::try_join!(latch.wait(), latch.count_down())?;
            latch.reset().await?
        },
        "TwoPhaseCommit": pair = (TwoPhaseCommit::supervised(it, "/commit"), it.clone()) => {
            let id = pair.1.generation().to_string();
            let proposal = pair.0.propose(&id, [&id], "x").await?;
            let ballot = pair.0.ballots(&id).recv().await.unwrap()?;
            let (outcome, voted) = tokio::try_join!(proposal.outcome(), ballot.vote(Vote::Yes))?;
            assert!(outcome.is_committed());
            voted
        },
        "PersistentNode": node = PersistentNode::supervised(it, "/node", TEXT).unwrap() =>
            node.until_created().await?,
        "TtlNode": node = TtlNode::supervised(it, "/ttl", TTL, TEXT).unwrap() =>
            node.until_created().await?,
        "Group": group = Group::supervised(it, "/group") => group.join("name", TEXT).await?,
        "Discovery": discovery = Discovery::supervised(it, "/services") =>
            discovery.register(ServiceInstance::new("name", "one")).await?,
        "Partitioner": partitioner = partitioner.with_settling(Duration::ZERO) => {
            let mut share = partitioner.join("name").await?;
            (share.recv().await.unwrap()?, share)
        },
    }
}

/// Checks that all nodes are below the chroot, private and compressed.
async fn check_nodes(owner: &Client, stranger: &Client) {
    assert_eq!(stranger.get_children("/").await.unwrap(), ["own"]);
    for node in owner.walk_with_data("/own").try_collect::<Vec<_>>().await.unwrap() {
        let refusal = stranger.get_data(&node.path).await.expect_err(&node.path);
        assert!([ErrorKind::NoAuth, ErrorKind::NoNode].contains(&refusal.kind()), "{refusal}");
        assert!(!String::from_utf8_lossy(&node.data.unwrap()).contains(TEXT), "{}", node.path);
    }
}

#[tokio::test]
async fn handle_from_before_the_first_session_works_in_the_third_one() {
    let (fixture, wire) = (Fixture::start().await, Wire::tcp());
    let options = ConnectOptions::new().auth("digest", "billing:secret");
    let private = vec![Acl::creator_all()];
    let owner = fixture.connect_with(options.clone()).await.with_default_acl(private.clone());
    soon(owner.ensure_path("/own/jobs/one", Parents::Persistent)).await.unwrap();
    let stranger = fixture.connect().await;

    let started = Supervisor::start(options.connector(wire.clone()), &fixture.connect_string());
    let supervisor = started.unwrap().with_chroot("/own").unwrap();
    let supervisor = supervisor.with_default_acl(private).with_compression();
    let calls: Vec<_> = [locks, data, coordination].iter().flat_map(|it| it(&supervisor)).collect();
    assert_eq!(supervisor.state(), znode::State::Connecting);
    assert_covers(calls.iter().map(|(recipe, _)| *recipe), &["Client"]);

    for generation in 0..3 {
        let mut held = Vec::new();
        for (recipe, call) in &calls {
            println!("{recipe} in session {generation}");
            held.push(soon(call()).await.unwrap());
        }
        assert_eq!(supervisor.generation(), generation);
        soon(check_nodes(&owner, &stranger)).await;
        drop(held);
        fixture.end_session(&supervisor.client(), &wire).await;
    }
}

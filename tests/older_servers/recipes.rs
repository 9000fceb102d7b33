//! One use of each recipe.

use std::error::Error;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all};
use znode::{Client, ErrorKind, Parents, Version};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CachedCounter, ColdStandby, Configuration, CountdownLatch,
    Counter, Decision, Discovery, DoubleBarrier, Group, HotStandby, LeaderLatch, LeaderSelector,
    LockError, MultiLock, Mutex, Partitioner, PersistentNode, Queue, ReadWriteLock, RecipeError,
    Semaphore, ServiceInstance, ShardedQueue, SimpleQueue, Strategy, TtlNode, TwoPhaseCommit,
    UniqueIds, Vote,
};
use znode_tests::support::{GUARD, soon};

use crate::{connect, is_since};

type Used = Result<(), Box<dyn Error>>;

/// The use of a recipe.
struct Use {
    name: &'static str,
    /// The minor number of the first release that has the operations of the recipe.
    since: u32,
    run: fn(Client) -> LocalBoxFuture<'static, Used>,
}

macro_rules! uses {
    ($($name:ident since $since:literal,)*) => {
        &[$(Use { name: stringify!($name), since: $since, run: |client| Box::pin($name(client)) }),*]
    };
}

const USES: &[Use] = uses![
    mutex since 4,
    other_locks since 4,
    elections since 4,
    cold_standby since 6,
    barriers since 4,
    queues since 4,
    configuration since 4,
    two_phase_commit since 4,
    numbers since 4,
    cache since 6,
    members since 4,
    ttl_node since 5,
    discovery since 4,
    provider since 4,
    partitioner since 4,
];

impl Use {
    /// Checks that the use succeeds, or fails with `Unimplemented` if the server is too old.
    async fn check(&self, client: Client) {
        let name = self.name;
        let used = tokio::time::timeout(GUARD, (self.run)(client)).await;
        match used.unwrap_or_else(|_| panic!("{name} does not end")) {
            Ok(()) => assert!(is_since(self.since), "{name} works on an older server"),
            Err(error) => {
                let of_lock = error.downcast_ref().and_then(LockError::client_error);
                let cause = error.downcast_ref().and_then(RecipeError::client_error).or(of_lock);
                let is_unknown = cause.is_some_and(|it| it.kind() == ErrorKind::Unimplemented);
                assert!(is_unknown && !is_since(self.since), "{name}: {error}");
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn each_recipe_works_in_a_new_session_or_fails_with_unimplemented() {
    for recipe in USES {
        recipe.check(connect().await).await;
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn supported_recipes_work_at_the_same_time_in_a_new_session() {
    let client = connect().await;
    let supported = USES.iter().filter(|recipe| is_since(recipe.since));
    join_all(supported.map(|recipe| recipe.check(client.clone()))).await;
    soon(client.close()).await.unwrap();
}

async fn mutex(client: Client) -> Used {
    let (first, second) = (Mutex::new(&client, "/locks/a"), Mutex::new(&client, "/locks/a"));
    let guard = first.lock().await?;
    guard.client().set_data("/", "guarded", Version::ANY).await?;
    assert!(second.try_lock().await?.is_none());
    let (next, released) = tokio::join!(second.lock(), guard.release());
    released?;
    Ok(next?.release().await?)
}

async fn other_locks(client: Client) -> Used {
    let lock = ReadWriteLock::new(&client, "/locks/b");
    lock.write().await?.release().await?;
    let both = MultiLock::new().mutex(&Mutex::new(&client, "/locks/c")).read(&lock);
    both.lock().await?.release().await?;
    Ok(Semaphore::new(&client, "/locks/d", 2).acquire_many(2).await?.release().await?)
}

async fn elections(client: Client) -> Used {
    LeaderLatch::new(&client, "/latch").lead().await?.release().await?;
    LeaderSelector::new(&client, "/selector").run(async |_| ControlFlow::Break(())).await?;
    let standby = HotStandby::new(&client, "/hot");
    standby.run(async |shift| ControlFlow::Break(shift.save("half").await)).await??;
    Ok(())
}

async fn cold_standby(client: Client) -> Used {
    client.ensure_path("/jobs/mail", Parents::Persistent).await?;
    let standby = ColdStandby::new(&client, "/jobs");
    let path = standby.run(async |shift| ControlFlow::Break(shift.path().to_owned())).await?;
    assert_eq!(path, "/jobs/mail");
    Ok(())
}

async fn barriers(client: Client) -> Used {
    let gate = Barrier::new(&client, "/gate");
    gate.close().await?;
    tokio::try_join!(gate.wait(), gate.open())?;
    DoubleBarrier::new(&client, "/double", 1)?.enter().await?.leave().await?;
    let latch = CountdownLatch::new(&client, "/countdown", 1)?;
    tokio::try_join!(latch.wait(), latch.count_down())?;
    Ok(())
}

async fn queues(client: Client) -> Used {
    let queue = Queue::new(&client, "/queue");
    queue.put("job").await?;
    queue.take().await?.nack_after(Duration::from_millis(10)).await?;
    let delivery = queue.take().await?;
    assert_eq!(delivery.data(), b"job");
    delivery.ack().await?;
    let simple = SimpleQueue::new(&client, "/simple");
    tokio::try_join!(simple.take(), simple.put("job"))?;
    let sharded = ShardedQueue::new(&client, "/sharded");
    sharded.put("job").await?;
    Ok(sharded.take().await?.ack().await?)
}

async fn configuration(client: Client) -> Used {
    let motd = Configuration::<String>::new(&client, "/motd");
    motd.publish(None, &"open".to_owned()).await?;
    assert!(motd.get("host").await?.is_some());
    motd.subscribe("host").recv().await.expect("the subscription continues")?;
    Ok(())
}

async fn two_phase_commit(client: Client) -> Used {
    let orders = TwoPhaseCommit::new(&client, "/orders");
    let proposal = orders.propose("1", ["stock"], "two").await?;
    let mut ballots = orders.ballots("stock");
    let _voted = ballots.recv().await.expect("there is a ballot")?.vote(Vote::Yes).await?;
    assert!(matches!(proposal.outcome().await?, Decision::Committed { .. }));
    Ok(())
}

async fn numbers(client: Client) -> Used {
    let counter = Counter::<i64>::new(&client, "/counter");
    counter.add(2).await?;
    assert_eq!(CachedCounter::new(counter, 10)?.next().await?, 3);
    AtomicValue::new(&client, "/value").set("x").await?;
    let ids = UniqueIds::new(&client, "/ids");
    assert_ne!(ids.next().await?, ids.next().await?);
    Ok(())
}

async fn cache(client: Client) -> Used {
    client.ensure_path("/tree/leaf", Parents::Persistent).await?;
    assert!(Cache::tree(&client, "/tree").start().await?.get("/tree/leaf").is_some());
    Ok(())
}

async fn members(client: Client) -> Used {
    let node = PersistentNode::ephemeral(&client, "/nodes/mine", "x")?;
    node.until_created().await?;
    node.remove().await?;
    let group = Group::new(&client, "/group");
    let member = group.join("me", "").await?;
    assert_eq!(group.members().await?.len(), 1);
    group.changes().recv().await.expect("the stream continues")?;
    Ok(member.leave().await?)
}

async fn ttl_node(client: Client) -> Used {
    TtlNode::new(&client, "/leases/mine", Duration::from_secs(60), "")?.until_created().await?;
    Ok(())
}

async fn discovery(client: Client) -> Used {
    let discovery = Discovery::new(&client, "/services");
    let registration = discovery.register(ServiceInstance::new("mail", "one")).await?;
    assert_eq!(discovery.instances("mail").await?.len(), 1);
    Ok(registration.unregister().await?)
}

async fn provider(client: Client) -> Used {
    let discovery = Discovery::new(&client, "/provided");
    let _registration = discovery.register(ServiceInstance::new("mail", "one")).await?;
    assert!(discovery.provider("mail", Strategy::round_robin())?.instance().await?.is_some());
    Ok(())
}

async fn partitioner(client: Client) -> Used {
    let parts = Partitioner::new(&client, "/parts", ["a"])?.with_settling(Duration::ZERO);
    let mut share = parts.join("me").await?;
    assert_eq!(share.recv().await.expect("the share continues")?.name(), "a");
    Ok(share.leave().await?)
}

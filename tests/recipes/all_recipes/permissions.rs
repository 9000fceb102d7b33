//! Each recipe works with the permissions that the table in `docs/security.md` gives it, and creates
//! only the nodes that the table names. The clock is paused, so the test runs only on our server.

use std::error::Error;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use tokio::time::{sleep, timeout};
use znode::{Acl, AddWatchMode, Client, CreateMode, EventType, Perms, WatchUpdate};
use znode_recipes::{
    AtomicValue, Barrier, Cache, Configuration, CountdownLatch, Counter, Discovery, DoubleBarrier,
    Group, HotStandby, LeaderLatch, Mutex, Partitioner, PersistentNode, Queue, ReadWriteLock,
    Semaphore, ServiceInstance, ShardedQueue, SimpleQueue, TtlNode, TwoPhaseCommit, UniqueIds,
    Vote,
};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Capture, spawn};

const PAGE: &str = include_str!("../../../docs/security.md");
const PATH: &str = "/home/one";
const SECOND: Duration = Duration::from_secs(1);

type Use = fn(Client) -> BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>>;

macro_rules! uses {
    ($($name:literal => |$client:ident| $body:block)*) => {
        &[$(($name, |$client| Box::pin(async move { $body; Ok(()) })),)*]
    };
}

/// A use of each recipe, with the name in its row of the table.
const USES: &[(&str, Use)] = uses! {
    "Mutex" => |client| {
        let mutex = Mutex::new(&client, PATH);
        let guard = mutex.lock().await?;
        guard.renew().await?;
        assert!(spawn(mutex.lock_timeout(SECOND)).await??.is_none());
        guard.release().await?;
    }
    "ReadWriteLock" => |client| {
        let guard = ReadWriteLock::new(&client, PATH).write().await?;
        guard.downgrade().await?.release().await?;
    }
    "LeaderLatch" => |client| { LeaderLatch::new(&client, PATH).lead().await?.release().await?; }
    "with_lock_delay" => |client| {
        let mutex = Mutex::new(&client, PATH).with_lock_delay(SECOND);
        let guard = mutex.lock().await?;
        mutex.revoke().await?;
        guard.release().await?;
    }
    "Semaphore" => |client| {
        Semaphore::new(&client, PATH, 2).acquire_many(2).await?.release().await?;
    }
    "HotStandby" => |client| {
        let work = HotStandby::new(&client, PATH).run(|shift| async move {
            ControlFlow::Break(shift.save("1").await.and(shift.save("2").await))
        });
        work.await??;
    }
    "Queue" => |client| {
        let queue = Queue::new(&client, PATH);
        queue.put("a").await?;
        queue.put("b").await?;
        queue.take().await?.nack().await?;
        assert!(queue.take().now_or_never().is_none());
        for _ in 0..2 {
            let delivery = queue.take().await?;
            assert_eq!(delivery.attempts(), if delivery.data() == b"a" { 2 } else { 1 });
            delivery.ack().await?;
        }
    }
    "ShardedQueue" => |client| {
        let queue = ShardedQueue::new(&client, PATH).with_limit(1);
        queue.put("a").await?;
        queue.put("b").await?;
        queue.take().await?.ack().await?;
    }
    "SimpleQueue" => |client| {
        let queue = SimpleQueue::new(&client, PATH);
        queue.put("a").await?;
        queue.take().await?;
    }
    "Counter" => |client| {
        let counter = Counter::<i64>::new(&client, PATH);
        counter.add(1).await?;
        counter.add(1).await?;
    }
    "AtomicValue" => |client| { AtomicValue::new(&client, PATH).set("a").await?; }
    "UniqueIds" => |client| { UniqueIds::new(&client, PATH).next().await?; }
    "CountdownLatch" => |client| { CountdownLatch::new(&client, PATH, 2)?.count_down().await?; }
    "Barrier" => |client| {
        let barrier = Barrier::new(&client, PATH);
        barrier.close().await?;
        barrier.open().await?;
        barrier.wait().await?;
    }
    "DoubleBarrier" => |client| {
        DoubleBarrier::new(&client, PATH, 1)?.enter().await?.leave().await?;
    }
    "PersistentNode" => |client| {
        let node = PersistentNode::ephemeral(&client, PATH, "a")?;
        node.until_created().await?;
        node.set("b").await?;
        node.remove().await?;
    }
    "Group" => |client| { Group::new(&client, PATH).join("name", "a").await?.leave().await?; }
    "Discovery" => |client| {
        let instance = ServiceInstance::new("name", "name");
        Discovery::new(&client, PATH).register(instance).await?.unregister().await?;
    }
    "TtlNode" => |client| {
        let node = TtlNode::new(&client, PATH, SECOND, "a")?;
        node.until_created().await?;
        sleep(3 * SECOND).await; // virtual: the clock is paused
        node.remove().await?;
    }
    "Partitioner" => |client| {
        let mut share = Partitioner::new(&client, PATH, ["name"])?.join("name").await?;
        drop(share.recv().await.ok_or("no part")??);
        share.leave().await?;
    }
    "Configuration" => |client| {
        let settings = Configuration::<String>::new(&client, PATH).with_history(1);
        let mut version = None;
        for _ in 0..3 {
            version = Some(settings.publish(version, &"a".to_owned()).await?);
        }
    }
    "TwoPhaseCommit" => |client| {
        let commit = TwoPhaseCommit::new(&client, PATH);
        let proposal = commit.propose("name", ["name"], "a").await?;
        let ballot = commit.ballots("name").recv().await.ok_or("no ballot")??;
        ballot.vote(Vote::Yes).await?.decision().await?.applied().await?;
        proposal.outcome().await?;
    }
    "Cache" => |client| { Cache::tree(&client, "/home").start().await?; }
};

/// Returns the permissions in the last cell of a row.
fn permissions(row: &str) -> Perms {
    let letters = row.rsplit('|').nth(1).unwrap().split('`').nth(1).unwrap();
    let all = [('c', Perms::CREATE), ('r', Perms::READ), ('w', Perms::WRITE), ('d', Perms::DELETE)];
    let given = all.into_iter().filter(|(letter, _)| letters.contains(*letter));
    given.fold(Perms::NONE, |all, (_, one)| all | one)
}

/// Returns the words in a path that neither the test nor chance has chosen.
fn words(path: &str) -> impl Iterator<Item = &str> {
    let is_word = |word: &&str| word.len() > 2 && !word.chars().all(|it| it.is_ascii_hexdigit());
    let words = path.split(|it: char| !it.is_ascii_alphabetic());
    words.filter(is_word).filter(|word| !["home", "one", "name"].contains(word))
}

#[tokio::test(start_paused = true)]
async fn recipes_need_only_the_documented_permissions_and_nodes() {
    let (capture, _recording) = Capture::start();
    let mut wrong = Vec::new();
    for (name, work) in USES {
        let is_its =
            |row: &&str| row.split('|').nth(1).is_some_and(|it| it.contains(&format!("`{name}`")));
        let row = PAGE.lines().find(is_its).unwrap_or_else(|| panic!("{name} has no row"));
        let server = TestingServer::start_with(InstanceSpec::new()).await.unwrap();
        let acl = Acl::new(permissions(row), "world", "anyone").unwrap();
        let client = server.connect().await.unwrap().with_default_acl(vec![acl]);
        client.create("/home", "", CreateMode::Persistent).await.unwrap();
        let mut updates =
            client.add_watch("/home", AddWatchMode::PersistentRecursive).await.unwrap();
        let worked = timeout(60 * SECOND, work(client.clone())).await;
        if !matches!(worked, Ok(Ok(()))) {
            wrong.push(format!("{name}: {worked:?}"));
        }
        while let Ok(Some(update)) = timeout(SECOND, updates.next()).await {
            if let WatchUpdate::Event(event) = update
                && event.kind == EventType::NodeCreated
                && words(&event.path).any(|word| !row.contains(word))
            {
                wrong.push(format!("{name} creates {}", event.path));
            }
        }
        wrong.extend(server.ephemerals().await.into_values().flatten());
    }
    wrong.extend(
        capture.text().lines().filter(|it| it.starts_with("WARN znode_recipes")).map(String::from),
    );
    assert!(wrong.is_empty(), "{wrong:#?}");
}

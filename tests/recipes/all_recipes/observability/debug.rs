//! `Debug` of each handle is one short line, so that a program can log a state that contains it.

use std::fmt::Debug;
use std::future::ready;
use std::ops::ControlFlow;

use znode::{AddWatchMode, ConnectOptions, Parents, Supervisor};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CachedCounter, ColdStandby, CountdownLatch, Counter, Discovery,
    DoubleBarrier, Group, HotStandby, LeaderLatch, LeaderSelector, MultiLock, Mutex, Partitioner,
    PeriodicJob, Queue, ReadWriteLock, RecipeError, Semaphore, ServiceInstance, ShardedQueue,
    SimpleQueue, TwoPhaseCommit, UniqueIds, Vote,
};
use znode_testing::TestingServer;

/// The texts that are too long, or that show internals or secrets.
#[derive(Default)]
struct Faults(std::sync::Mutex<Vec<String>>);

impl Faults {
    fn check<T: Debug>(&self, handle: T) -> T {
        let text = format!("{handle:?}");
        let hidden = ["PhantomData", "poisoned", "Notify", "Shared", "secret", "\n"];
        if text.len() > 300 || hidden.iter().any(|word| text.contains(word)) {
            self.0.lock().unwrap().push(text);
        }
        handle
    }
}

#[znode_testing::test(start_paused = true)]
async fn handles_show_one_short_line(
    server: TestingServer,
) -> Result<(), Box<dyn std::error::Error>> {
    let options = ConnectOptions::new().connector(server.connector()).auth("digest", "a:secret");
    let faults = &Faults::default();
    let it = &faults.check(Supervisor::connect(options, &server.connect_string()).await?);
    faults.check(it.session());
    _ = faults.check(it.events());
    _ = faults.check(it.follow_config());
    _ = faults.check(it.ephemeral("/here", "")?);
    _ = faults.check(it.watch("/here", AddWatchMode::Persistent)?);

    let mutex = faults.check(Mutex::supervised(it, "/mutex"));
    faults.check(faults.check(mutex.lock().await?).client());
    _ = faults.check(faults.check(MultiLock::new().mutex(&mutex)).lock().await?);
    let lock = faults.check(ReadWriteLock::supervised(it, "/shared"));
    _ = faults.check(lock.read().await?);
    _ = faults.check(lock.write().await?);
    _ = faults.check(faults.check(Semaphore::supervised(it, "/permits", 2)).acquire().await?);

    faults.check(faults.check(LeaderLatch::supervised(it, "/latch")).join());
    let selector = faults.check(LeaderSelector::supervised(it, "/selector"));
    selector.run(|term| ready(ControlFlow::Break(faults.check(term).epoch()))).await?;
    let standby = faults.check(HotStandby::supervised(it, "/hot"));
    standby.run(|shift| ready(ControlFlow::Break(faults.check(shift).path().len()))).await?;
    faults.check(PeriodicJob::supervised(it, "/job", |time| time, std::time::Duration::MAX));
    faults.check(ColdStandby::supervised(it, "/cold"));
    _ = faults.check(faults.check(Partitioner::supervised(it, "/parts", ["a"])?).join("a").await?);
    _ = faults.check(faults.check(Group::supervised(it, "/group")).join("a", "secret").await?);
    let discovery = faults.check(Discovery::supervised(it, "/services"));
    _ = faults.check(discovery.register(ServiceInstance::new("name", "a")).await?);

    let counter = faults.check(Counter::<i64>::supervised(it, "/counter"));
    faults.check(CachedCounter::new(counter, 10)?);
    faults.check(UniqueIds::supervised(it, "/ids"));
    faults.check(AtomicValue::supervised(it, "/value"));
    faults.check(CountdownLatch::supervised(it, "/countdown", 1)?);
    faults.check(Barrier::supervised(it, "/barrier"));
    _ = faults.check(faults.check(DoubleBarrier::supervised(it, "/double", 1)?).enter().await?);
    it.client().ensure_path("/cached", Parents::Persistent).await?;
    faults.check(faults.check(Cache::tree(&it.client(), "/cached")).start().await?);

    let queue = faults.check(Queue::supervised(it, "/queue"));
    queue.put(vec![b'x'; 1000]).await?;
    _ = faults.check(queue.take().await?);
    faults.check(SimpleQueue::supervised(it, "/simple"));
    faults.check(ShardedQueue::supervised(it, "/sharded"));

    let commit = faults.check(TwoPhaseCommit::supervised(it, "/commits"));
    let proposal = faults.check(commit.propose("one", ["a"], vec![b'x'; 1000]).await?);
    let ballot = faults.check(commit.ballots("a").recv().await.unwrap()?);
    let (_, voted) = tokio::try_join!(proposal.outcome(), ballot.vote(Vote::Yes))?;
    _ = faults.check(faults.check(voted).decision().await?);

    let faults = faults.0.lock().unwrap();
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    Ok(())
}

/// A `main` that returns an error prints it with `Debug`.
#[znode_testing::test(start_paused = true)]
async fn errors_show_their_message_and_their_kind(client: znode::Client) {
    let error = client.get_data("/missing").await.unwrap_err();
    assert_eq!(format!("{error:?}"), format!("{error} (NoNode)"));
    let error = RecipeError::from(error);
    assert_eq!(format!("{error:?}"), format!("{error} ({:?}, NoNode)", error.kind()));
    let error = Mutex::new(&client, "relative").lock().await.unwrap_err();
    assert_eq!(format!("{error:?}"), format!("{error} (InvalidPath)"));
}

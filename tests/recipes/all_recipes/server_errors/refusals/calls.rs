//! All public calls of the recipes that send requests.

use std::any::Any;
use std::convert::Infallible;
use std::error::Error;
use std::future::{Future, pending, ready};
use std::ops::ControlFlow;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, MaybeDone, maybe_done};
use futures::{Stream, StreamExt, TryStreamExt};
use tokio::sync::{Semaphore as Gate, mpsc};
use tokio::time::{sleep, timeout};
use znode::{Client, Supervisor, Version, Zxid};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CachedCounter, CloseMode, ColdStandby, Configuration,
    CountdownLatch, Counter, DoubleBarrier, Group, HotStandby, Item, LeaderLatch, LeaderSelector,
    LockOptions, Mode, MultiLock, Mutex, Partitioner, PeriodicJob, PersistentNode, Queue,
    ReadWriteLock, Semaphore, ShardedQueue, SimpleQueue, Subscription, TtlNode, TwoPhaseCommit,
    UniqueIds, Vote,
};
use znode_tests::catalogue::assert_covers;
use znode_tests::support::in_time;

/// A duration that is longer than any test.
const LONG: Duration = Duration::from_secs(3_600);
const MOMENT: Duration = Duration::from_secs(1);

/// The arguments of a call.
pub(super) struct At {
    pub(super) supervisor: Supervisor,
    pub(super) client: Client,
    /// The node of the recipe.
    pub(super) path: String,
    /// The data that the call writes.
    pub(super) data: String,
    /// Receives the name of the call when the call is ready for the refusal to begin.
    pub(super) ready: mpsc::UnboundedSender<&'static str>,
    /// Gets one permit for each call when the refusal has begun.
    pub(super) refused: Arc<Gate>,
}

/// The result of a call, with everything that it holds.
pub(super) type Kept = Box<dyn Any + Send>;
type Failure = Box<dyn Error + Send + Sync>;
pub(super) type Call = fn(At) -> BoxFuture<'static, Result<Kept, Failure>>;

/// A table of calls: `name => [at, what exists before the refusal] call`.
macro_rules! calls {
    ($($name:literal => [$at:ident $(, $held:ident = $before:expr)*] $call:expr,)*) => {
        &[$(($name, |$at| {
            Box::pin(async move {
                $(let $held = $before;)*
                $at.ready.send($name)?;
                $at.refused.acquire().await?.forget();
                Ok(Box::new($call) as Kept)
            })
        }),)*]
    };
}

/// Reads a stream to its end.
async fn read(stream: impl Stream) {
    let mut stream = pin!(stream);
    while stream.next().await.is_some() {}
}

/// Starts a future that waits, and gives it time to begin.
async fn begin<F: Future>(waiting: F) -> Pin<Box<MaybeDone<F>>> {
    let mut begun = Box::pin(maybe_done(waiting));
    drop(timeout(MOMENT, begun.as_mut()).await);
    begun
}

async fn pass_a_moment() {
    sleep(MOMENT).await; // virtual: the clock is paused
}

/// Keeps a value until the call is dropped.
async fn keep<T>(kept: T) {
    pending::<()>().await;
    drop(kept);
}

/// The schedule of a job whose periods keep coming during a refusal.
fn every_half_minute(time: SystemTime) -> SystemTime {
    time + 30 * MOMENT
}

fn run_job(job: &PeriodicJob) -> impl Future<Output: Send> + Send + use<> {
    job.run(|_, _| ready(Ok::<_, Infallible>(())))
}

impl At {
    fn mutex(&self) -> Mutex {
        let options = LockOptions::new().data(&self.data);
        Mutex::new(&self.client, &self.path).with_options(options)
    }

    fn read_write(&self) -> ReadWriteLock {
        ReadWriteLock::new(&self.client, &self.path)
    }

    fn multi_lock(&self) -> MultiLock {
        let other = Mutex::new(&self.client, format!("{}-other", self.path));
        MultiLock::new().mutex(&self.mutex()).mutex(&other)
    }

    fn semaphore(&self, permits: u32) -> Semaphore {
        let options = LockOptions::new().data(&self.data);
        Semaphore::new(&self.client, &self.path, permits).with_options(options)
    }

    fn limited(&self) -> Semaphore {
        let limit = format!("{}-limit", self.path);
        Semaphore::with_shared_limit(&self.client, &self.path, limit, 1)
    }

    fn latch(&self) -> LeaderLatch {
        LeaderLatch::new(&self.client, &self.path).with_id(&self.data)
    }

    fn job(&self) -> PeriodicJob {
        PeriodicJob::new(&self.client, &self.path, every_half_minute, LONG)
    }

    fn supervised_job(&self) -> PeriodicJob {
        PeriodicJob::supervised(&self.supervisor, &self.path, every_half_minute, LONG)
    }

    fn queue(&self) -> Queue {
        Queue::new(&self.client, &self.path)
    }

    fn simple_queue(&self) -> SimpleQueue {
        SimpleQueue::new(&self.client, &self.path)
    }

    fn sharded_queue(&self) -> ShardedQueue {
        ShardedQueue::new(&self.client, &self.path)
    }

    fn counter(&self) -> Counter<i64> {
        Counter::new(&self.client, &self.path)
    }

    fn value(&self) -> AtomicValue {
        AtomicValue::new(&self.client, &self.path)
    }

    fn group(&self) -> Group {
        Group::new(&self.client, &self.path)
    }

    fn partitioner(&self) -> Result<Partitioner, Failure> {
        Ok(Partitioner::new(&self.client, &self.path, ["a"])?)
    }

    fn settings(&self) -> Configuration<String> {
        Configuration::new(&self.client, &self.path)
    }

    fn commit(&self) -> TwoPhaseCommit {
        TwoPhaseCommit::new(&self.client, &self.path).with_patience(LONG)
    }
}

/// Returns all calls, each with its name.
pub(super) fn all() -> Vec<(&'static str, Call)> {
    [LOCKS, LEADERS, QUEUES, NUMBERS, NODES, TOGETHER, services::SERVICES].concat()
}

const LOCKS: &[(&str, Call)] = calls! {
    "Mutex::lock" => [at] at.mutex().lock().await,
    "Mutex::lock, waiting" => [at, guard = at.mutex().lock().await?,
        waiting = begin(at.mutex().lock()).await] (waiting.await, guard),
    "Mutex::with_lock_delay" => [at] at.mutex().with_lock_delay(MOMENT).lock().await,
    "Mutex::lock, strict" => [at] {
        let mutex = Mutex::new(&at.client, &at.path);
        mutex.with_options(LockOptions::new().strict()).lock().await
    },
    "Mutex::try_lock" => [at] at.mutex().try_lock().await,
    "Mutex::lock_within" => [at] in_time(at.mutex().lock_within(LONG)).await,
    "Mutex::queue" => [at] read(at.mutex().queue(Some(LONG))).await,
    "Mutex::participants" => [at] at.mutex().participants().await,
    "Mutex::revoke" => [at, guard = at.mutex().lock().await?] (at.mutex().revoke().await, guard),
    "Guard::release" => [at, guard = at.mutex().lock().await?] guard.release().await,
    "Guard::renew" => [at, guard = at.mutex().lock().await?] (guard.renew().await, guard),
    "Guard::lost" => [at, guard = at.mutex().lock().await?] (guard.lost().await, guard),
    "Guard, strict" => [at,
        mutex = Mutex::new(&at.client, &at.path).with_options(LockOptions::new().strict()),
        guard = mutex.lock().await?] (guard.lost().await, guard),
    "GuardedClient::transact" => [at, guard = at.mutex().lock().await?] {
        let written = guard.client().transact(async |tx| {
            tx.set(&format!("{}-record", at.path), &at.data);
            guard.client().check_in(&tx)
        }).await;
        (written, guard)
    },
    "GuardedClient::set_data" => [at, guard = at.mutex().lock().await?] {
        (guard.client().with_grace(LONG).set_data(&at.path, &at.data, Version::ANY).await, guard)
    },
    "Sequencer::verify" => [at, guard = at.mutex().lock().await?] {
        (guard.sequencer().verify(&at.client).await, guard)
    },
    "ReadWriteLock::read" => [at] at.read_write().read().await,
    "ReadWriteLock::write" => [at] at.read_write().write().await,
    "ReadWriteLock::write, waiting" => [at, guard = at.read_write().read().await?,
        waiting = begin(at.read_write().write()).await] (waiting.await, guard),
    "ReadWriteLock::try_read" => [at] at.read_write().try_read().await,
    "ReadWriteLock::try_write" => [at] at.read_write().try_write().await,
    "ReadWriteLock::queue" => [at] read(at.read_write().queue(Mode::Shared, Some(LONG))).await,
    "ReadWriteLock::participants" => [at] at.read_write().participants().await,
    "ReadWriteLock::revoke" => [at, guard = at.read_write().read().await?] {
        (at.read_write().revoke().await, guard)
    },
    "ReadGuard::try_upgrade" => [at, guard = at.read_write().read().await?] {
        guard.try_upgrade().await
    },
    "WriteGuard::downgrade" => [at, guard = at.read_write().write().await?] {
        guard.downgrade().await
    },
    "MultiLock::lock" => [at] at.multi_lock().lock().await,
    "MultiLock::try_lock" => [at] at.multi_lock().try_lock().await,
    "MultiGuard::release" => [at, guard = at.multi_lock().lock().await?] guard.release().await,
    "Semaphore::acquire" => [at] at.semaphore(2).acquire().await,
    "Semaphore::acquire, waiting" => [at, guard = at.semaphore(1).acquire().await?,
        waiting = begin(at.semaphore(1).acquire()).await] (waiting.await, guard),
    "Semaphore::acquire, with a shared limit" => [at] at.limited().acquire().await,
    "Semaphore::acquire_many" => [at] at.semaphore(2).acquire_many(2).await,
    "Semaphore::try_acquire" => [at] at.semaphore(2).try_acquire().await,
    "Semaphore::set_permits" => [at] at.limited().set_permits(2).await,
    "Semaphore::participants" => [at] at.semaphore(2).participants().await,
    "Permits::release" => [at, permits = at.semaphore(2).acquire_many(2).await?] {
        permits.release().await
    },
};

const LEADERS: &[(&str, Call)] = calls! {
    "LeaderLatch::lead" => [at] at.latch().lead().await,
    "LeaderLatch::join" => [at, candidacy = at.latch().join()] keep(candidacy).await,
    "LeaderLatch::join, later" => [at] keep(at.latch().join()).await,
    "LeaderLatch::supervised" => [at] {
        keep(LeaderLatch::supervised(&at.supervisor, &at.path).join()).await;
    },
    "LeaderLatch::participants" => [at] at.latch().participants().await,
    "LeaderLatch::leader" => [at] at.latch().leader().await,
    "LeaderLatch::changes" => [at] read(at.latch().changes()).await,
    "Candidacy::leave" => [at, candidacy = at.latch().join(), _led = pass_a_moment().await] {
        candidacy.leave(CloseMode::Silent).await
    },
    "LeaderSelector::run" => [at] {
        let selector = LeaderSelector::new(&at.client, &at.path);
        selector.run(|_| pending::<ControlFlow<()>>()).await
    },
    "LeaderSelector::supervised" => [at] {
        let selector = LeaderSelector::supervised(&at.supervisor, &at.path);
        selector.run(|_| pending::<ControlFlow<()>>()).await
    },
    "HotStandby::run" => [at] {
        let standby = HotStandby::new(&at.client, &at.path);
        standby.run(|_| pending::<ControlFlow<()>>()).await
    },
    "HotStandby::supervised" => [at] {
        let standby = HotStandby::supervised(&at.supervisor, &at.path);
        standby.run(|_| pending::<ControlFlow<()>>()).await
    },
    "HotStandby::checkpoint" => [at] HotStandby::new(&at.client, &at.path).checkpoint().await,
    "HotStandby::instances" => [at] HotStandby::new(&at.client, &at.path).instances().await,
    "ColdStandby::run" => [at] {
        let standby = ColdStandby::new(&at.client, &at.path);
        standby.run(|_| pending::<ControlFlow<()>>()).await
    },
    "ColdStandby::supervised" => [at] {
        let standby = ColdStandby::supervised(&at.supervisor, &at.path);
        standby.run(|_| pending::<ControlFlow<()>>()).await
    },
    "PeriodicJob::run" => [at] run_job(&at.job()).await,
    "PeriodicJob::run, waiting" => [at, waiting = begin(run_job(&at.job())).await] waiting.await,
    "PeriodicJob::supervised" => [at] run_job(&at.supervised_job()).await,
    "PeriodicJob::supervised, waiting" => [at,
        waiting = begin(run_job(&at.supervised_job())).await] waiting.await,
};

const QUEUES: &[(&str, Call)] = calls! {
    "Queue::put" => [at] at.queue().put(&at.data).await,
    "Queue::put, with a capacity" => [at] at.queue().with_capacity(2).put(&at.data).await,
    "Queue::put, by priority" => [at] {
        let item = Item::new(&at.data).with_priority(1);
        Queue::by_priority(&at.client, &at.path).put(item).await
    },
    "Queue::take" => [at] at.queue().take().await,
    "Queue::take, waiting" => [at, queue = at.queue(),
        waiting = begin(async move { queue.take().await }).await] waiting.await,
    "Queue::try_take" => [at, _put = at.queue().put("x").await?] at.queue().try_take().await,
    "Queue::item_count" => [at] at.queue().item_count().await,
    "Queue::remove" => [at, queue = Queue::by_id(&at.client, &at.path),
        _put = queue.put(Item::new("x").with_id("one")).await?] queue.remove("one").await,
    "Queue::deliveries" => [at] read(at.queue().deliveries()).await,
    "Queue::supervised" => [at] {
        read(Queue::supervised(&at.supervisor, &at.path).deliveries()).await;
    },
    "Delivery::ack" => [at, _put = at.queue().put("x").await?,
        delivery = at.queue().take().await?] delivery.ack().await,
    "Delivery::nack" => [at, _put = at.queue().put("x").await?,
        delivery = at.queue().take().await?] delivery.nack().await,
    "Delivery::release" => [at, _put = at.queue().put("x").await?,
        delivery = at.queue().take().await?] delivery.release().await,
    "Delivery::ack_and_add" => [at, _put = at.queue().put("x").await?,
        delivery = at.queue().take().await?] {
        delivery.ack_and_add(&Counter::new(&at.client, format!("{}-total", at.path)), 1_i64).await
    },
    "Delivery::ack_in_transaction" => [at, _put = at.queue().put("x").await?,
        delivery = at.queue().take().await?] {
        let total = Counter::new(&at.client, format!("{}-total", at.path));
        let next = Queue::new(&at.client, format!("{}-next", at.path)).with_capacity(1);
        delivery.ack_in_transaction(async |tx| {
            total.add_in(&tx, 1_i64).await?;
            next.put_in(&tx, "y").await
        }).await
    },
    "Delivery::run" => [at, _put = at.queue().put("x").await?,
        delivery = at.queue().take().await?] delivery.run(pass_a_moment()).await,
    "SimpleQueue::put" => [at] at.simple_queue().put(&at.data).await,
    "SimpleQueue::take" => [at, _put = at.simple_queue().put("x").await?] {
        at.simple_queue().take().await
    },
    "SimpleQueue::take, waiting" => [at, queue = at.simple_queue(),
        waiting = begin(async move { queue.take().await }).await] waiting.await,
    "SimpleQueue::try_take" => [at] at.simple_queue().try_take().await,
    "SimpleQueue::peek" => [at] at.simple_queue().peek().await,
    "SimpleQueue::supervised" => [at] {
        read(SimpleQueue::supervised(&at.supervisor, &at.path).items()).await;
    },
    "ShardedQueue::put" => [at] at.sharded_queue().put(&at.data).await,
    "ShardedQueue::take" => [at] at.sharded_queue().take().await,
    "ShardedQueue::take, waiting" => [at, queue = at.sharded_queue(),
        waiting = begin(async move { queue.take().await }).await] waiting.await,
    "ShardedQueue::try_take" => [at, _put = at.sharded_queue().put("x").await?] {
        at.sharded_queue().try_take().await
    },
    "ShardedQueue::shards" => [at] at.sharded_queue().shards().await,
    "ShardedQueue::item_count" => [at] at.sharded_queue().item_count().await,
    "ShardedQueue::supervised" => [at] {
        read(ShardedQueue::supervised(&at.supervisor, &at.path).deliveries()).await;
    },
};

const NUMBERS: &[(&str, Call)] = calls! {
    "Counter::get" => [at] at.counter().get().await,
    "Counter::add" => [at] at.counter().add(1).await,
    "Counter::add, again" => [at, counter = at.counter(), _one = counter.add(1).await?] {
        (counter.add(1).await, counter)
    },
    "Counter::initialize" => [at] at.counter().initialize(1).await,
    "Counter::compare_and_set" => [at] at.counter().compare_and_set(0, 1).await,
    "Counter::values" => [at] read(at.counter().values()).await,
    "Counter::supervised" => [at] {
        read(Counter::<i64>::supervised(&at.supervisor, &at.path).values()).await;
    },
    "CachedCounter::next" => [at, numbers = CachedCounter::new(at.counter(), 10)?] {
        numbers.next().await
    },
    "UniqueIds::next" => [at] UniqueIds::new(&at.client, &at.path).next().await,
    "AtomicValue::get" => [at] at.value().get().await,
    "AtomicValue::set" => [at] at.value().set(&at.data).await,
    "AtomicValue::values" => [at] read(at.value().values()).await,
    "CountdownLatch::count_down" => [at, latch = CountdownLatch::new(&at.client, &at.path, 2)?] {
        latch.count_down().await
    },
    "CountdownLatch::wait" => [at, latch = CountdownLatch::new(&at.client, &at.path, 2)?] {
        latch.wait().await
    },
    "CountdownLatch::reset" => [at, latch = CountdownLatch::new(&at.client, &at.path, 2)?] {
        latch.reset().await
    },
    "Configuration::publish" => [at] at.settings().publish(None, &at.data).await,
    "Configuration::publish, again" => [at, settings = at.settings(),
        first = settings.publish(None, &"x".to_owned()).await?] {
        (settings.publish(Some(first), &at.data).await, settings)
    },
    "Configuration::stage" => [at] at.settings().stage(None, &at.data, 10).await,
    "Configuration::promote" => [at, settings = at.settings(),
        first = settings.stage(None, &"x".to_owned(), 10).await?] settings.promote(first).await,
    "Configuration::withdraw" => [at, settings = at.settings(),
        first = settings.stage(None, &"x".to_owned(), 10).await?] settings.withdraw(first).await,
    "Configuration::roll_back" => [at, settings = at.settings(),
        first = settings.publish(None, &"x".to_owned()).await?,
        second = settings.publish(Some(first), &"y".to_owned()).await?] {
        settings.roll_back(second, first).await
    },
    "Configuration::rollout" => [at] at.settings().rollout().await,
    "Configuration::get" => [at, settings = at.settings(),
        _first = settings.publish(None, &"x".to_owned()).await?] settings.get("me").await,
    "Configuration::subscribe" => [at] read(at.settings().subscribe("me")).await,
    "Configuration::subscribe, before" => [at,
        _first = at.settings().publish(None, &"x".to_owned()).await?,
        settings = at.settings().subscribe("me")] read(settings).await,
    "Subscription::supervised" => [at] {
        read(Subscription::<String>::supervised(&at.supervisor, &at.path, "me")).await;
    },
};

const NODES: &[(&str, Call)] = calls! {
    "Cache::node" => [at] Cache::node(&at.client, &at.path).start().await,
    "Cache::children" => [at] Cache::children(&at.client, &at.path).start().await,
    "Cache::tree" => [at] Cache::tree(&at.client, &at.path).start().await,
    "Cache::tree, before" => [at, cache = Cache::tree(&at.client, &at.path).start().await?] {
        (read(cache.changes()).await, cache)
    },
    "Cache::supervised_node" => [at] {
        Cache::supervised_node(&at.supervisor, &at.path).start().await
    },
    "Cache::supervised_tree" => [at] {
        Cache::supervised_tree(&at.supervisor, &at.path).start().await
    },
    "Cache::supervised_tree, before" => [at,
        cache = Cache::supervised_tree(&at.supervisor, &at.path).start().await?] {
        (read(cache.changes()).await, cache)
    },
    "Cache::get_at_least" => [at, cache = Cache::node(&at.client, &at.path).start().await?] {
        (cache.get_at_least(&at.path, Zxid(i64::MAX)).await, cache)
    },
    "PersistentNode::ephemeral" => [at] {
        keep(PersistentNode::ephemeral(&at.client, &at.path, &at.data)).await;
    },
    "PersistentNode::persistent" => [at] {
        keep(PersistentNode::persistent(&at.client, &at.path, &at.data)).await;
    },
    "PersistentNode::supervised" => [at] {
        keep(PersistentNode::supervised(&at.supervisor, &at.path, &at.data)).await;
    },
    "PersistentNode::supervised_persistent" => [at] {
        keep(PersistentNode::supervised_persistent(&at.supervisor, &at.path, &at.data)).await;
    },
    "PersistentNode::supervised, before" => [at,
        node = PersistentNode::supervised(&at.supervisor, &at.path, "x")?,
        _created = node.until_created().await?] keep(node).await,
    "PersistentNode::supervised_persistent, before" => [at,
        node = PersistentNode::supervised_persistent(&at.supervisor, &at.path, "x")?,
        _created = node.until_created().await?] keep(node).await,
    "PersistentNode::set" => [at, node = PersistentNode::ephemeral(&at.client, &at.path, "x")?,
        _created = node.until_created().await?] (node.set(&at.data).await, node),
    "PersistentNode::remove" => [at, node = PersistentNode::ephemeral(&at.client, &at.path, "x")?,
        _created = node.until_created().await?] node.remove().await,
    "PersistentNode::remove, persistent" => [at,
        node = PersistentNode::persistent(&at.client, &at.path, "x")?,
        _created = node.until_created().await?] node.remove().await,
    "TtlNode::new" => [at] keep(TtlNode::new(&at.client, &at.path, LONG, &at.data)).await,
    "TtlNode::supervised" => [at] {
        keep(TtlNode::supervised(&at.supervisor, &at.path, 2 * MOMENT, &at.data)).await;
    },
    "TtlNode::new, before" => [at,
        node = TtlNode::new(&at.client, &at.path, 2 * MOMENT, "x")?,
        _created = node.until_created().await?] keep(node).await,
    "TtlNode::remove" => [at, node = TtlNode::new(&at.client, &at.path, LONG, "x")?,
        _created = node.until_created().await?] node.remove().await,
    "Group::join" => [at] at.group().join("me", &at.data).await,
    "Group::supervised" => [at] {
        Group::supervised(&at.supervisor, &at.path).join("me", &at.data).await
    },
    "Group::members" => [at] at.group().members().await,
    "Group::changes" => [at] read(at.group().changes()).await,
    "Membership::set" => [at, member = at.group().join("me", "x").await?] {
        (member.set(&at.data).await, member)
    },
    "Membership::leave" => [at, member = at.group().join("me", "x").await?] member.leave().await,
};

const TOGETHER: &[(&str, Call)] = calls! {
    "Barrier::close" => [at] Barrier::new(&at.client, &at.path).close().await,
    "Barrier::open" => [at, barrier = Barrier::new(&at.client, &at.path),
        _closed = barrier.close().await?] barrier.open().await,
    "Barrier::wait" => [at, barrier = Barrier::new(&at.client, &at.path),
        _closed = barrier.close().await?] barrier.wait().await,
    "DoubleBarrier::enter" => [at, barrier = DoubleBarrier::new(&at.client, &at.path, 1)?] {
        barrier.enter().await
    },
    "DoubleBarrier::enter, waiting" => [at, barrier = DoubleBarrier::new(&at.client, &at.path, 2)?,
        waiting = begin(async move { barrier.enter().await }).await] waiting.await,
    "DoubleBarrier::members" => [at, barrier = DoubleBarrier::new(&at.client, &at.path, 1)?] {
        barrier.members().await
    },
    "Inside::leave" => [at, barrier = DoubleBarrier::new(&at.client, &at.path, 1)?,
        inside = barrier.enter().await?] inside.leave().await,
    "Partitioner::join" => [at, partitioner = at.partitioner()?] {
        let share = partitioner.join("me").await;
        keep(share).await;
    },
    "Partitioner::join, before" => [at, partitioner = at.partitioner()?,
        share = partitioner.join("me").await?] keep(share).await,
    "Partitioner::supervised" => [at,
        partitioner = Partitioner::supervised(&at.supervisor, &at.path, ["a", "b"])?] {
        let share = partitioner.join("me").await;
        keep(share).await;
    },
    "Share::leave" => [at, partitioner = at.partitioner()?,
        share = partitioner.join("me").await?, _settled = pass_a_moment().await] {
        share.leave().await
    },
    "TwoPhaseCommit::propose" => [at] at.commit().propose("one", ["a", "b"], &at.data).await,
    "TwoPhaseCommit::recover" => [at] at.commit().recover("one").await,
    "TwoPhaseCommit::transactions" => [at, _one = at.commit().propose("one", ["a"], "x").await?] {
        at.commit().transactions().await
    },
    "TwoPhaseCommit::ballots" => [at] read(at.commit().ballots("a")).await,
    "Proposal::outcome" => [at, proposal = at.commit().propose("one", ["a"], "x").await?] {
        (proposal.outcome().await, proposal)
    },
    "Proposal::abort" => [at, proposal = at.commit().propose("one", ["a"], "x").await?] {
        (proposal.abort().await, proposal)
    },
    "Ballot::vote" => [at, _one = at.commit().propose("one", ["a", "b"], "x").await?,
        ballot = at.commit().ballots("a").try_next().await?] {
        let voted = ballot.expect("it is one of the participants").vote(Vote::Yes).await;
        match voted {
            Ok(voted) => drop(voted.decision().await),
            Err(error) => drop(error),
        }
    },
};

pub(super) mod services {
    use znode_recipes::{Discovery, ServiceInstance, Strategy};

    use super::{At, Call, Failure, Kept, keep, read};

    impl At {
        fn discovery(&self) -> Discovery {
            Discovery::new(&self.client, &self.path)
        }

        fn instance(&self) -> Result<ServiceInstance, Failure> {
            let instance = ServiceInstance::new("mail", "one").with_address("10.0.0.1");
            Ok(instance.with_payload(&self.data)?)
        }
    }

    pub(crate) const SERVICES: &[(&str, Call)] = calls! {
        "Discovery::register" => [at, instance = at.instance()?] {
            at.discovery().register(instance).await
        },
        "Discovery::supervised" => [at, instance = at.instance()?] {
            let services = Discovery::supervised(&at.supervisor, &at.path);
            keep(services.register(instance).await).await;
        },
        "Discovery::register, before" => [at,
            registration = at.discovery().register(ServiceInstance::new("mail", "one")).await?] {
            keep(registration).await;
        },
        "Discovery::names" => [at] at.discovery().names().await,
        "Discovery::instances" => [at] at.discovery().instances("mail").await,
        "Discovery::instance" => [at] at.discovery().instance("mail", "one").await,
        "Discovery::changes" => [at, changes = at.discovery().changes("mail")?] {
            read(changes).await;
        },
        "Provider::instance" => [at,
            provider = at.discovery().provider("mail", Strategy::random())?] {
            (provider.instance().await, provider)
        },
        "Registration::unregister" => [at,
            registration = at.discovery().register(ServiceInstance::new("mail", "one")).await?] {
            registration.unregister().await
        },
    };
}

#[test]
fn each_recipe_of_the_catalogue_has_a_call() {
    assert_covers(all().into_iter().map(|(name, _)| name), &["Client"]);
}

//! The calls that change persistent data in several requests or run their caller's work, and calls
//! that do neither.

use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tokio::sync::Notify;
use znode::__private::ClientInternals;
use znode::CreateMode::{Persistent, PersistentSequential};
use znode::{
    AddWatchMode, Client, Error, ErrorKind, Op, Parents, Quota, RetryPolicy, Supervisor,
    TransactionContext, Tree, Version,
};
use znode_recipes::{
    AtomicValue, Ballot, Barrier, Cache, CachedCounter, ColdStandby, Configuration, CountdownLatch,
    Counter, Delivery, Discovery, DoubleBarrier, Group, HotStandby, Item, LeaderLatch,
    LeaderSelector, LockError, LockOptions, MultiLock, Mutex, Partitioner, PeriodicJob,
    PersistentNode, Proposal, Queue, ReadWriteLock, RecipeError, Semaphore, ServiceInstance,
    ServiceType, ShardedQueue, SimpleQueue, TtlNode, TwoPhaseCommit, UniqueIds, Vote,
};
use znode_tests::catalogue::assert_covers;

use super::MOMENT;

/// The node of a barrier, which has no data.
pub(super) const GATE: &str = "/gate";
/// So short that [`tree`] takes several transactions.
pub(super) const REQUEST_LEN_MAX: usize = 2048;

const PATH: &str = "/one";
const OTHER: &str = "/other";
const LONG: Duration = Duration::from_secs(3_600);

type Call<T = ()> = LocalBoxFuture<'static, Result<T, RecipeError>>;

pub(super) struct Row {
    pub(super) name: &'static str,
    /// Whether the call makes none of the changes that an outcome describes.
    pub(super) is_exempt: bool,
    /// Creates what the call needs, and returns the call, which has not begun.
    pub(super) prepare: fn(At) -> Call<Call>,
}

/// The arguments of a call.
pub(super) struct At {
    client: Client,
    /// `None` for the plain form of a recipe.
    supervisor: Option<Supervisor>,
    pub(super) has_begun_work: Arc<AtomicBool>,
}

/// A table of calls: `name => [at, what exists before the call] call`.
macro_rules! rows {
    (is_exempt: $is_exempt:literal,
     $($name:literal => [$at:ident $(, $held:pat = $before:expr)*] $call:expr,)*) => {
        &[$(Row {
            name: $name,
            is_exempt: $is_exempt,
            prepare: |$at| Box::pin(async move {
                $(let $held = $before;)*
                let call = async move { $call.await.map(drop).map_err(RecipeError::from) };
                Ok(Box::pin(call) as Call)
            }),
        },)*]
    };
}

/// Creates the plain or the supervised handle of a recipe.
macro_rules! open {
    ($at:ident, $recipe:ident($($argument:expr),*)) => {
        open!($at, $recipe::new | supervised($($argument),*))
    };
    ($at:ident, $recipe:ident::$plain:ident | $supervised:ident($($argument:expr),*)) => {
        match &$at.supervisor {
            Some(supervisor) => $recipe::$supervised(supervisor, $($argument),*),
            None => $recipe::$plain(&$at.client, $($argument),*),
        }
    };
}

pub(super) const CLIENT: &[Row] = rows! {
    is_exempt: false,
    "Client::retry_idempotent" => [at, _ = at.create(PATH).await?]
        at.client.retry_idempotent(|| at.client.set_data(PATH, "new", 0)),
    "Client::retry_idempotent_write" => [at]
        at.client.retry_idempotent_write(|| at.client.create(PATH, "new", Persistent)),
    "Client, RetryPolicy::run_if" => [at, _ = at.create(PATH).await?]
        policy().run_if(&at.client, is_connection_loss, || at.client.delete(PATH, 0)),
    "Client, RetryPolicy::run" => [at] policy().run(&at.client, || at.create(PATH)),
    "Client::delete_guaranteed" => [at, _ = at.create(PATH).await?]
        at.client.delete_guaranteed(PATH),
    "Client::delete_all" => [at, () = at.client.import(PATH, &tree()).await?]
        at.client.delete_all(PATH),
    "Client::import" => [at] at.client.import(PATH, &tree()),
    "Client::copy_all" => [at, () = at.client.import(OTHER, &tree()).await?]
        at.client.copy_all(OTHER, PATH),
    "Client::create_with_parents" => [at]
        at.client.create_with_parents("/a/b", "new", Persistent, Parents::Persistent),
    "Client::create_or_set" => [at, _ = at.create(PATH).await?]
        at.client.create_or_set(PATH, "new", Persistent),
    "Client::create_or_set_with_parents" => [at]
        at.client.create_or_set_with_parents("/a/b", "new", Persistent, Parents::Container),
    "Client::update" => [at, _ = at.create(PATH).await?] at.client.update(PATH, |_| "new"),
    "Client::create_proven" => [at] at.client.create_proven(PATH, "new", Persistent),
    "Client::create_protected" => [at]
        at.client.create_protected(PATH, "new", PersistentSequential),
    "Client::set_data_proven" => [at, created = at.create(PATH).await?]
        at.client.set_data_proven(PATH, "new", &created.stat),
    "Client::multi_proven" => [at]
        at.client.multi_proven([Op::create(PATH, "new", Persistent)], "/"),
    "Client::transact" => [at, _ = at.create(PATH).await?] at.client.transact(replace),
    "Client::transact_proven" => [at, _ = at.create(PATH).await?]
        at.client.transact_proven("/", replace),
    "Client::set_quota" => [at, _ = at.create(PATH).await?]
        at.client.set_quota(PATH, &Quota::default()),
    "Client::delete_quota" => [at, _ = at.create(PATH).await?,
        () = at.client.set_quota(PATH, &Quota::default()).await?] at.client.delete_quota(PATH),
};

pub(super) const QUEUES: &[Row] = rows! {
    is_exempt: false,
    "Queue::put" => [at] open!(at, Queue(PATH)).with_capacity(2).put("a"),
    "Queue::put_all" => [at, queue = at.queue_with_item().await?] queue.put_all(["b", "c"]),
    "Queue::remove" => [at, queue = open!(at, Queue::by_id | supervised_by_id(PATH)),
        () = queue.put_all([item(), item()]).await?] queue.remove("id"),
    "Delivery::ack" => [at, delivery = at.delivery().await?] delivery.ack(),
    "Delivery::ack_with" => [at, delivery = at.delivery().await?]
        delivery.ack_with([Op::create(OTHER, "new", Persistent)]),
    "Delivery::ack_and_put" => [at, delivery = at.delivery().await?]
        delivery.ack_and_put(&open!(at, Queue(OTHER)), "b"),
    "Delivery::ack_and_add" => [at, delivery = at.delivery().await?]
        delivery.ack_and_add(&open!(at, Counter(OTHER)), 1_i64),
    "Delivery::ack_in_transaction" => [at, delivery = at.delivery().await?,
        guard = open!(at, Mutex("/lock")).lock().await?] delivery.ack_in_transaction(async |tx| {
            guard.client().check_in(&tx)?;
            open!(at, Counter(OTHER)).add_in(&tx, 1_i64).await
        }),
    "Queue::put_in" => [at, queue = at.queue_with_item().await?]
        at.client.try_transact(async |tx| queue.put_in(&tx, "b").await),
    "Delivery::nack_after" => [at, delivery = at.delivery().await?] delivery.nack_after(LONG),
    "Delivery::nack, to the dead letters" => [at, queue = at.queue_with_item().await?,
        delivery = queue.with_dead_letters(&open!(at, Queue(OTHER)), 1).take().await?]
        delivery.nack(),
    "SimpleQueue::put" => [at] open!(at, SimpleQueue(PATH)).put("a"),
    "SimpleQueue::take" => [at, queue = open!(at, SimpleQueue(PATH)), () = queue.put("a").await?]
        queue.take(),
    "ShardedQueue::put" => [at, queue = open!(at, ShardedQueue(PATH)), () = queue.put("a").await?]
        queue.put("b"),
    "ShardedQueue::remove" => [at, queue = at.two_shards().await?] queue.remove("id"),
};

pub(super) const OTHER_RECIPES: &[Row] = rows! {
    is_exempt: false,
    "GuardedClient::create" => [at, guard = at.mutex().lock().await?]
        guard.client().with_grace(LONG).create(OTHER, "new", Persistent),
    "GuardedClient::transact" => [at, guard = at.mutex().lock().await?,
        _ = at.client.create(OTHER, "old", Persistent).await?]
        guard.client().transact(async |tx| {
            tx.set(OTHER, [&tx.get(OTHER).await?.unwrap_or_default()[..], b"er"].concat());
            Ok(())
        }),
    "Counter::add_in" => [at, counter = at.counter(), _ = counter.add(1).await?]
        at.client.try_transact(async |tx| counter.add_in(&tx, 1).await),
    "Semaphore::set_permits" => [at] at.semaphore().set_permits(2),
    "Semaphore::set_permits, in an empty node" => [at,
        () = at.client.ensure_path(OTHER, Parents::Persistent).await?]
        at.semaphore().set_permits(2),
    "Semaphore::set_permits, again" => [at, _ = at.semaphore().set_permits(2).await?]
        at.semaphore().set_permits(3),
    "Counter::initialize" => [at] at.counter().initialize(1),
    "Counter::add" => [at, _ = at.counter().add(1).await?] at.counter().add(1),
    "Counter::compare_and_set" => [at] at.counter().compare_and_set(0, 1),
    "CachedCounter::next" => [at] CachedCounter::new(at.counter(), 10)?.next(),
    "UniqueIds::next" => [at] open!(at, UniqueIds(PATH)).next(),
    "AtomicValue::set" => [at, _ = at.create(PATH).await?] open!(at, AtomicValue(PATH)).set("new"),
    "CountdownLatch::count_down" => [at] open!(at, CountdownLatch(PATH, 2))?.count_down(),
    "CountdownLatch::reset" => [at] open!(at, CountdownLatch(PATH, 2))?.reset(),
    "Barrier::close" => [at] open!(at, Barrier(GATE)).close(),
    "Barrier::open" => [at, _ = at.create(GATE).await?] open!(at, Barrier(GATE)).open(),
    "Configuration::publish" => [at] at.settings().publish(None, &"a".to_owned()),
    "Configuration::stage" => [at] at.settings().stage(None, &"a".to_owned(), 10),
    "Configuration::roll_out" => [at, staged = at.stage().await?]
        at.settings().roll_out(staged, 50),
    "Configuration::promote" => [at, staged = at.stage().await?] at.settings().promote(staged),
    "Configuration::withdraw" => [at, staged = at.stage().await?] at.settings().withdraw(staged),
    "Configuration::roll_back" => [at, settings = at.settings(),
        first = settings.publish(None, &"a".to_owned()).await?,
        second = settings.publish(Some(first), &"b".to_owned()).await?]
        settings.roll_back(second, first),
    "PersistentNode::until_created" => [at] at.node()?.until_created(),
    "PersistentNode::until_created, with other data" => [at, _ = at.create(PATH).await?]
        at.node()?.until_created(),
    "PersistentNode::set" => [at, node = at.node()?, _ = node.until_created().await?] node.set("b"),
    "PersistentNode::remove" => [at, node = at.node()?, _ = node.until_created().await?]
        node.remove(),
    "TtlNode::until_created" => [at] at.ttl_node()?.until_created(),
    "TtlNode::set" => [at, node = at.ttl_node()?, _ = node.until_created().await?] node.set("b"),
    "TtlNode::remove" => [at, node = at.ttl_node()?, _ = node.until_created().await?] node.remove(),
    "Discovery::register" => [at] at.discovery().register(permanent()),
    "Registration::update" => [at, mut registration = at.discovery().register(permanent()).await?]
        registration.update(permanent().with_address("10.0.0.1")),
    "Registration::unregister" => [at, registration = at.discovery().register(permanent()).await?]
        registration.unregister(),
    "TwoPhaseCommit::propose" => [at] at.propose(),
    "Proposal::abort" => [at, proposal = at.propose().await?] proposal.abort(),
    "Proposal::outcome_within" => [at, proposal = at.propose().await?]
        proposal.outcome_within(MOMENT),
    "Ballot::vote" => [at, ballot = at.ballot().await?] ballot.vote(Vote::Yes),
    "Voted::decision_within" => [at, voted = at.ballot().await?.vote(Vote::Yes).await?]
        voted.decision_within(MOMENT),
    "Decided::applied" => [at, voted = at.ballot().await?.vote(Vote::No).await?,
        decided = voted.decision().await?] decided.applied(),
};

pub(super) const WORK: &[Row] = rows! {
    is_exempt: false,
    "Guard::run" => [at, guard = at.mutex().lock().await?] guard.run(at.work()),
    "Guard::lost" => [at, guard = at.mutex().lock().await?] async {
        tokio::select! {
            biased;
            reason = guard.lost() => Err(LockError::from(reason)),
            () = at.work() => Ok(()),
        }
    },
    "Delivery::run" => [at, delivery = at.delivery().await?] delivery.run(at.work()),
    "MultiGuard::run" => [at, guard = at.multi_lock().lock().await?] guard.run(at.work()),
    "Partitioner, Part::run" => [at,
        partitioner = open!(at, Partitioner(PATH, ["a"]))?.with_settling(MOMENT),
        mut share = partitioner.join("me").await?, part = share.recv().await.unwrap()?] async {
        let _share = share;
        part.run(at.work()).await
    },
    "LeaderSelector::run" => [at] open!(at, LeaderSelector(PATH)).run(|_| at.work_twice()),
    "HotStandby::run" => [at] open!(at, HotStandby(PATH)).run(|_| at.work_twice()),
    "ColdStandby::run" => [at, _ = at.create("/one/job").await?]
        open!(at, ColdStandby(PATH)).run(|_| at.work_twice()),
    "PeriodicJob::run_until" => [at, _ = at.create(PATH).await?,
        _ = at.client.create("/one/checkpoint", "2001-01-01T00:00:00Z", Persistent).await?]
        at.run_two_periods(),
};

pub(super) const EXEMPT: &[Row] = rows! {
    is_exempt: true,
    "Client::retry_idempotent, a read" => [at] at.client.retry_idempotent(|| at.client.exists("/")),
    "Client::retry_idempotent_write, a sync" => [at]
        at.client.retry_idempotent_write(|| at.client.sync("/")),
    "Client, RetryPolicy::run_if, a watch" => [at, mode = AddWatchMode::Persistent]
        policy().run_if(&at.client, is_connection_loss, || at.client.add_watch("/", mode)),
    "Client::ensure_path" => [at] at.client.ensure_path("/a/b", Parents::Persistent),
    "Guard::renew" => [at, guard = at.mutex().lock().await?] guard.renew(),
    "Guard::release" => [at, guard = at.mutex().lock().await?] guard.release(),
    "Delivery::release" => [at, delivery = at.delivery().await?] delivery.release(),
    "LeaderLatch::lead" => [at] open!(at, LeaderLatch(PATH)).lead(),
    "Cache::start" => [at] open!(at, Cache::tree | supervised_tree(PATH)).start(),
    "Membership::leave" => [at, member = open!(at, Group(PATH)).join("me", "a").await?]
        member.leave(),
    "DoubleBarrier::members" => [at] open!(at, DoubleBarrier(PATH, 1))?.members(),
};

/// Exempt calls that a supervised handle begins again in the next session.
pub(super) const WAITS: &[Row] = rows! {
    is_exempt: true,
    "Mutex::lock, strict" => [at] at.mutex().with_options(LockOptions::new().strict()).lock(),
    "Mutex::with_lock_delay" => [at] at.mutex().with_lock_delay(Duration::ZERO).lock(),
    "ReadWriteLock::write" => [at] open!(at, ReadWriteLock(PATH)).write(),
    "MultiLock::lock" => [at] at.multi_lock().lock(),
    "Semaphore::acquire" => [at] at.semaphore().acquire(),
    "Queue::take" => [at, queue = at.queue_with_item().await?] queue.take(),
    "Queue::take, after a delay" => [at, () = at.delivery().await?.nack_after(MOMENT).await?]
        open!(at, Queue(PATH)).take(),
    "Queue::take, behind a dead letter" => [at,
        () = at.delivery().await?.nack_after(Duration::ZERO).await?,
        queue = at.queue_with_item().await?.with_dead_letters(&open!(at, Queue(OTHER)), 1),
        () = queue.put("in case the expiry costs the second item its attempt").await?]
        queue.take(),
    "Group::join" => [at] open!(at, Group(PATH)).join("me", "a"),
};

impl At {
    pub(super) fn new(supervisor: &Supervisor, is_supervised: bool) -> Self {
        Self {
            client: supervisor.client(),
            supervisor: is_supervised.then(|| supervisor.clone()),
            has_begun_work: Arc::default(),
        }
    }

    async fn create(&self, path: &str) -> Result<znode::Created, Error> {
        self.client.create_with_parents(path, "old", Persistent, Parents::Persistent).await
    }

    /// Begins the caller's work, which lasts beyond a lost connection.
    async fn work(&self) {
        self.has_begun_work.store(true, SeqCst);
        drop(self.client.retry_idempotent(|| self.client.set_data("/", "", Version::ANY)).await);
        self.client.runtime().sleep(MOMENT).await; // virtual: the clock is paused
    }

    /// Returns the work of a leader that has two terms.
    fn work_twice(&self) -> impl Future<Output = ControlFlow<()>> {
        let is_second_term = self.has_begun_work.swap(true, SeqCst);
        async move {
            self.work().await;
            if is_second_term { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }
    }

    async fn run_two_periods(&self) -> Result<(), RecipeError> {
        let stop = Notify::new();
        let work = |_, _| async {
            if self.work_twice().await.is_break() {
                stop.notify_one();
            }
            Ok::<_, Infallible>(())
        };
        let job = open!(self, PeriodicJob(PATH, |time| time + LONG, LONG));
        job.run_until(stop.notified(), work).await
    }

    fn mutex(&self) -> Mutex {
        open!(self, Mutex(PATH))
    }

    fn multi_lock(&self) -> MultiLock {
        MultiLock::new().mutex(&self.mutex()).mutex(&open!(self, Mutex(OTHER)))
    }

    fn semaphore(&self) -> Semaphore {
        open!(self, Semaphore::with_shared_limit | supervised_with_shared_limit(PATH, OTHER, 1))
    }

    async fn queue_with_item(&self) -> Result<Queue, RecipeError> {
        let queue = open!(self, Queue(PATH));
        queue.put("a").await?;
        Ok(queue)
    }

    async fn delivery(&self) -> Result<Delivery, RecipeError> {
        self.queue_with_item().await?.take().await
    }

    async fn two_shards(&self) -> Result<ShardedQueue, RecipeError> {
        let queue = open!(self, ShardedQueue::by_id | supervised_by_id(PATH)).with_limit(1);
        queue.put(item()).await?;
        queue.put(item()).await?;
        assert!(queue.shards().await?.into_values().all(|items| items < 2));
        Ok(queue)
    }

    fn counter(&self) -> Counter<i64> {
        open!(self, Counter(PATH))
    }

    fn settings(&self) -> Configuration<String> {
        open!(self, Configuration(PATH))
    }

    async fn stage(&self) -> Result<u64, RecipeError> {
        self.settings().stage(None, &"a".to_owned(), 10).await
    }

    fn node(&self) -> Result<PersistentNode, RecipeError> {
        open!(self, PersistentNode::persistent | supervised_persistent(PATH, "a"))
    }

    fn ttl_node(&self) -> Result<TtlNode, RecipeError> {
        open!(self, TtlNode(PATH, LONG, "a"))
    }

    fn discovery(&self) -> Discovery {
        open!(self, Discovery(PATH))
    }

    async fn propose(&self) -> Result<Proposal, RecipeError> {
        open!(self, TwoPhaseCommit(PATH)).propose("id", ["a", "b"], "payload").await
    }

    async fn ballot(&self) -> Result<Ballot, RecipeError> {
        drop(self.propose().await?);
        open!(self, TwoPhaseCommit(PATH)).ballots("a").recv().await.unwrap()
    }
}

/// Returns a tree whose sequential nodes have such long names that each needs its own transaction.
fn tree() -> Tree {
    let name = "n".repeat(REQUEST_LEN_MAX / 3);
    format!("znode-tree 1\n/\ta\n/{name}0000000001\tb\n/{name}0000000005\tc\n").parse().unwrap()
}

fn policy() -> RetryPolicy {
    RetryPolicy::exponential(MOMENT, LONG).attempts_max(3)
}

fn is_connection_loss(error: &Error) -> bool {
    error.kind() == ErrorKind::ConnectionLoss
}

async fn replace(transaction: TransactionContext) -> Result<(), Error> {
    transaction.get(PATH).await?;
    transaction.set(PATH, "new");
    Ok(())
}

fn item() -> Item {
    Item::new("a").with_id("id")
}

fn permanent() -> ServiceInstance {
    ServiceInstance::new("mail", "id").with_service_type(ServiceType::Permanent)
}

#[test]
fn each_recipe_of_the_catalogue_has_a_call() {
    let tables = [CLIENT, QUEUES, OTHER_RECIPES, WORK, EXEMPT, WAITS];
    assert_covers(tables.into_iter().flatten().map(|row| row.name), &[]);
}

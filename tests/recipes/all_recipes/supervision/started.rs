//! Each supervised recipe is started before the first session of its supervisor. These tests run on
//! our server only, on a paused clock.

use std::future::pending;
use std::ops::ControlFlow::{self, Break};
use std::pin::pin;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::timeout;
use znode::{Client, ConnectOptions, CreateMode, Parents, Supervisor, Version};
use znode_recipes::{
    AtomicValue, Barrier, Cache, CloseMode, ColdStandby, Configuration, CountdownLatch, Counter,
    Discovery, DoubleBarrier, Group, HotStandby, LeaderEvent, LeaderLatch, LeaderSelector,
    LockErrorKind, LockOptions, MultiLock, Mutex, NodeState, Partitioner, PeriodicJob,
    PersistentNode, Queue, ReadWriteLock, Semaphore, ServiceInstance, ShardedQueue, SimpleQueue,
    Strategy, Subscription, TtlNode, TwoPhaseCommit,
};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::catalogue::assert_covers;
use znode_tests::support::run_one_period;

use crate::fixture::{Wire, soon};

/// Much longer than the connect timeout and the session timeout.
const OUTAGE: Duration = Duration::from_secs(120);

/// A supervisor with the chroot `/app/own`, whose connections are refused at first.
struct Early {
    server: TestingServer,
    wire: Wire,
    supervisor: Supervisor,
    /// Another client with the same chroot.
    other: Client,
}

/// The name of a recipe, and a use of it, which says whether it has had the right result.
type Use = (&'static str, BoxFuture<'static, bool>);

impl Early {
    /// Also creates the nodes that [`uses`] read.
    async fn start() -> Self {
        let spec = InstanceSpec::new().extended_types(true);
        let server = TestingServer::start_with(spec).await.unwrap();
        let other = server.connect().await.unwrap();
        other.ensure_path("/app/own/jobs/one", Parents::Persistent).await.unwrap();
        let other = other.with_chroot("/app/own").unwrap();
        other.create("/value", "text", CreateMode::Persistent).await.unwrap();
        Counter::<i64>::new(&other, "/counter").set(7).await.unwrap();
        Configuration::new(&other, "/motd").publish(None, &"hello".to_owned()).await.unwrap();
        Queue::new(&other, "/queue").put("item").await.unwrap();
        ShardedQueue::new(&other, "/sharded").put("item").await.unwrap();
        SimpleQueue::new(&other, "/simple").put("item").await.unwrap();
        CountdownLatch::new(&other, "/countdown", 1).unwrap().count_down().await.unwrap();
        let commits = TwoPhaseCommit::new(&other, "/commits");
        drop(commits.propose("one", ["a"], "").await.unwrap());
        // A period of the job is overdue, so it needs no wall clock that advances.
        other.ensure_path("/periodic", Parents::Persistent).await.unwrap();
        let checkpoint = "2001-01-01T00:00:00Z";
        other.create("/periodic/checkpoint", checkpoint, CreateMode::Persistent).await.unwrap();

        let wire = Wire::over(server.connector());
        wire.refuse();
        let options = ConnectOptions::new().connector(wire.clone());
        let supervisor = Supervisor::start(options, "zk/app").unwrap().with_chroot("/own").unwrap();
        Self { server, wire, supervisor, other }
    }

    /// Starts all uses, and checks that none of them ends during an outage.
    async fn waiting_uses(&self) -> FuturesUnordered<BoxFuture<'static, (&'static str, bool)>> {
        let named = |(name, used): Use| used.map(move |is_right| (name, is_right)).boxed();
        let mut uses: FuturesUnordered<_> = uses(&self.supervisor).into_iter().map(named).collect();
        let ended = timeout(OUTAGE, uses.next()).await;
        assert!(ended.is_err(), "{ended:?} has not waited for a session");
        uses
    }
}

/// Returns one use of each supervised recipe, and of a lock of the supervisor's client.
fn uses(supervisor: &Supervisor) -> Vec<Use> {
    let mut uses: Vec<Use> = Vec::new();
    // The block evaluates to an `Option<bool>`.
    macro_rules! add {
        ($name:literal, |$it:ident| $body:block) => {
            let $it = supervisor.clone();
            uses.push(($name, async move { $body }.map(|right| right == Some(true)).boxed()));
        };
    }
    add!("Mutex of the client", |it| {
        let guard = Mutex::new(&it.client(), "/lock").lock().await.ok()?;
        Some(guard.state().is_held() && guard.release().await.is_ok())
    });
    add!("Mutex::with_lock_delay", |it| {
        Some(Mutex::supervised(&it, "/delay").with_lock_delay(OUTAGE).lock().await.is_ok())
    });
    add!("GuardedClient", |it| {
        let guard = Mutex::supervised(&it, "/guarded").lock().await.ok()?;
        Some(guard.client().set_data("/jobs", "", Version::ANY).await.is_ok())
    });
    add!("ReadWriteLock", |it| {
        Some(ReadWriteLock::supervised(&it, "/read-write").write().await.is_ok())
    });
    add!("Semaphore", |it| {
        Some(Semaphore::supervised(&it, "/permits", 1).acquire().await.is_ok())
    });
    add!("MultiLock", |it| {
        Some(MultiLock::new().mutex(&Mutex::supervised(&it, "/multi")).lock().await.is_ok())
    });
    add!("Barrier", |it| { Some(Barrier::supervised(&it, "/open").wait().await.is_ok()) });
    add!("DoubleBarrier", |it| {
        let inside = DoubleBarrier::supervised(&it, "/double", 1).ok()?.enter().await.ok()?;
        Some(inside.leave().await.is_ok())
    });
    add!("CountdownLatch", |it| {
        Some(CountdownLatch::supervised(&it, "/countdown", 1).ok()?.wait().await.is_ok())
    });
    add!("TwoPhaseCommit", |it| {
        Some(TwoPhaseCommit::supervised(&it, "/commits").ballots("a").recv().await?.is_ok())
    });
    add!("PersistentNode, ephemeral", |it| {
        let node = PersistentNode::supervised(&it, "/nodes/ephemeral", "").ok()?;
        let first = node
            .states()
            .filter(|state| std::future::ready(matches!(state, NodeState::Interrupted { .. })));
        node.until_created().await.ok()?;
        Some(pin!(first).next().now_or_never().is_none() && node.remove().await.is_ok())
    });
    add!("PersistentNode, persistent", |it| {
        let node = PersistentNode::supervised_persistent(&it, "/nodes/persistent", "").ok()?;
        Some(node.set("newer").await.is_ok())
    });
    add!("TtlNode", |it| {
        let node = TtlNode::supervised(&it, "/nodes/ttl", OUTAGE, "").ok()?;
        Some(node.until_created().await.is_ok())
    });
    add!("Group::join", |it| {
        Some(Group::supervised(&it, "/group").join("a", "").await.is_ok())
    });
    add!("Group::members", |it| {
        Some(Group::supervised(&it, "/none").members().await.ok()?.is_empty())
    });
    add!("Group::changes", |it| {
        Some(Group::supervised(&it, "/none").changes().recv().await?.ok()?.is_empty())
    });
    add!("Discovery::register", |it| {
        let instance = ServiceInstance::new("billing", "a");
        Some(Discovery::supervised(&it, "/services").register(instance).await.is_ok())
    });
    add!("Discovery::instances", |it| {
        Some(Discovery::supervised(&it, "/none").instances("billing").await.ok()?.is_empty())
    });
    add!("Discovery::changes", |it| {
        let mut changes = Discovery::supervised(&it, "/none").changes("billing").ok()?;
        Some(changes.recv().await?.ok()?.is_empty())
    });
    add!("Discovery::provider", |it| {
        let discovery = Discovery::supervised(&it, "/none");
        let provider = discovery.provider("billing", Strategy::round_robin()).ok()?;
        Some(provider.instance().await.ok()?.is_none() && provider.is_current())
    });
    add!("LeaderLatch::lead", |it| {
        let strict = LockOptions::new().strict();
        let guard = LeaderLatch::supervised(&it, "/lead").with_options(strict).lead().await.ok()?;
        Some(guard.state().is_held())
    });
    add!("LeaderLatch::join", |it| {
        let candidacy = LeaderLatch::supervised(&it, "/latch").join();
        let first = candidacy.events().recv().await?;
        Some(matches!(first, LeaderEvent::Elected { .. }) && candidacy.is_leader())
    });
    add!("LeaderLatch::leader", |it| {
        Some(LeaderLatch::supervised(&it, "/none").leader().await.ok()?.is_none())
    });
    add!("LeaderLatch::changes", |it| {
        Some(LeaderLatch::supervised(&it, "/none").changes().recv().await?.ok()?.is_none())
    });
    add!("LeaderSelector", |it| {
        let selector = &LeaderSelector::supervised(&it, "/selector");
        selector.run(|_| async move { Break(selector.is_leader()) }).await.ok()
    });
    add!("HotStandby", |it| {
        HotStandby::supervised(&it, "/hot").run(|_| async { Break(true) }).await.ok()
    });
    add!("ColdStandby", |it| {
        let standby = ColdStandby::supervised(&it, "/jobs");
        standby.run(|shift| async move { Break(shift.path() == "/jobs/one") }).await.ok()
    });
    add!("PeriodicJob", |it| {
        let job = PeriodicJob::supervised(&it, "/periodic", |time| time + OUTAGE, OUTAGE);
        Some(run_one_period(&job).await.is_ok())
    });
    add!("Partitioner", |it| {
        let mut share = Partitioner::supervised(&it, "/parts", ["a"]).ok()?.join("a").await.ok()?;
        Some(share.recv().await?.ok()?.name() == "a")
    });
    add!("Cache of a node", |it| {
        let cache = Cache::supervised_node(&it, "/value").start().await.ok()?;
        Some(cache.get("/value").is_some() && cache.is_current())
    });
    add!("Cache of children", |it| {
        Some(
            Cache::supervised_children(&it, "/jobs").start().await.ok()?.get("/jobs/one").is_some(),
        )
    });
    add!("Cache of a tree", |it| {
        Some(Cache::supervised_tree(&it, "/jobs").start().await.ok()?.get("/jobs/one").is_some())
    });
    add!("Subscription of a Configuration", |it| {
        let mut motd = Subscription::<String>::supervised(&it, "/motd", "a");
        Some(motd.recv().await?.ok()?.settings == "hello")
    });
    add!("Counter", |it| {
        let mut values = Counter::<i64>::supervised(&it, "/counter").values();
        Some(values.recv().await?.ok()? == 7)
    });
    add!("AtomicValue", |it| {
        let mut values = AtomicValue::supervised(&it, "/value").values();
        Some(values.recv().await?.ok()?? == b"text")
    });
    add!("Queue", |it| {
        let mut items = Queue::supervised(&it, "/queue").deliveries();
        Some(items.recv().await?.ok()?.ack().await.is_ok())
    });
    add!("ShardedQueue", |it| {
        let mut items = ShardedQueue::supervised(&it, "/sharded").deliveries();
        Some(items.recv().await?.ok()?.ack().await.is_ok())
    });
    add!("SimpleQueue", |it| {
        let mut items = SimpleQueue::supervised(&it, "/simple").items();
        Some(items.recv().await?.ok()? == b"item")
    });
    uses
}

/// The recipes that are left out only have calls that give up after a session timeout.
#[tokio::test(start_paused = true)]
async fn each_recipe_of_the_catalogue_that_waits_has_a_use() {
    let early = Early::start().await;
    let names = uses(&early.supervisor).into_iter().map(|(name, _)| name);
    assert_covers(names, &["Client", "CachedCounter", "UniqueIds"]);
}

#[tokio::test(start_paused = true)]
async fn every_recipe_waits_for_the_first_session_and_works_in_its_chroot() {
    let early = Early::start().await;
    let mut uses = early.waiting_uses().await;
    early.wire.admit();
    while let Some((name, is_right)) = soon(uses.next()).await {
        assert!(is_right, "{name}");
    }
    assert_eq!(early.supervisor.generation(), 0);
    let root = early.server.connect().await.unwrap();
    assert_eq!(root.get_children("/app").await.unwrap(), ["own"]);
    assert_eq!(early.other.get_data("/nodes/persistent").await.unwrap().0, "newer");
}

#[tokio::test(start_paused = true)]
async fn every_recipe_ends_if_the_supervisor_is_closed_before_its_first_session() {
    let early = Early::start().await;
    let mut uses = early.waiting_uses().await;
    soon(early.supervisor.close()).await.unwrap();
    while let Some((name, is_right)) = soon(uses.next()).await {
        assert!(!is_right, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn recipes_that_are_dropped_before_the_first_session_leave_nothing() {
    let early = Early::start().await;
    drop(early.waiting_uses().await);
    early.wire.admit();
    let client = early.supervisor.client();
    soon(client.until_writable()).await;
    // The clock moves only when all deletions in the background have ended.
    assert!(timeout(OUTAGE, pending::<()>()).await.is_err());
    assert_eq!(early.supervisor.generation(), 0);
    assert_eq!(client.get_ephemerals("/").await.unwrap(), [""; 0]);
    assert_eq!(client.stats().watches, 0);
    let again = soon(join_all(uses(&early.supervisor).into_iter().map(|(_, used)| used))).await;
    assert!(again.iter().all(|is_right| *is_right), "no item was taken: {again:?}");
}

#[tokio::test(start_paused = true)]
async fn leaving_before_the_first_session_needs_a_server_only_for_persistent_nodes() {
    let early = Early::start().await;
    let supervisor = &early.supervisor;
    let candidacy = LeaderLatch::supervised(supervisor, "/latch").join();
    let ephemeral = PersistentNode::supervised(supervisor, "/here", "").unwrap();
    let persistent = PersistentNode::supervised_persistent(supervisor, "/value", "").unwrap();
    assert!(timeout(OUTAGE, candidacy.until_leader()).await.is_err());
    soon(candidacy.leave(CloseMode::Silent)).await.unwrap();
    soon(ephemeral.remove()).await.unwrap();
    soon(persistent.remove()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn invalid_path_of_an_election_is_reported_without_a_server() {
    let early = Early::start().await;
    let led = soon(LeaderLatch::supervised(&early.supervisor, "no-slash").lead()).await;
    assert_eq!(led.unwrap_err().kind(), LockErrorKind::InvalidPath);
}

#[tokio::test(start_paused = true)]
async fn selector_leads_only_while_its_work_runs_and_a_server_has_answered_recently() {
    let early = Early::start().await;
    let selector = LeaderSelector::supervised(&early.supervisor, "/selector").with_id("a");
    let (clone, other) = (selector.clone(), selector.clone().with_id("b"));
    let mut running = Box::pin(selector.run(|_| pending::<ControlFlow<()>>()));
    assert!(timeout(OUTAGE, &mut running).await.is_err() && !selector.is_leader());
    early.wire.admit();
    assert!(timeout(OUTAGE, &mut running).await.is_err());
    assert!(selector.is_leader() && clone.is_leader() && !other.is_leader());

    // No task runs between the move of the clock and the check.
    let silence = early.supervisor.client().session_timeout() * 2 / 3;
    assert!(tokio::time::advance(silence).now_or_never().is_none());
    assert!(!selector.is_leader());

    assert!(timeout(OUTAGE, &mut running).await.is_err() && selector.is_leader());
    drop(running);
    assert!(!selector.is_leader());
    soon(selector.run(|_| async { Break(()) })).await.unwrap();
    assert!(!selector.is_leader());
}

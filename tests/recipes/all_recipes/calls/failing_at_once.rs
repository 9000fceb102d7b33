//! A loop that retries a call which fails at once lets other tasks and timers run.

use std::future::pending;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::task::yield_now;
use znode::{AddWatchMode, Client, ConnectOptions, CreateMode, Op, Parents, Supervisor, Version};
use znode_recipes::{
    AtomicValue, Barrier, Cache, ColdStandby, Configuration, CountdownLatch, Counter, Discovery,
    DoubleBarrier, Group, HotStandby, LeaderLatch, LeaderSelector, MultiLock, Mutex,
    PersistentNode, Queue, ReadWriteLock, Semaphore, ServiceInstance, ShardedQueue, SimpleQueue,
    Strategy, TwoPhaseCommit, UniqueIds,
};
use znode_testing::TestingServer;
use znode_tests::catalogue::USES;

use crate::race::until_idle;

/// Several times the budget that tokio gives a task for one poll.
const CALLS: usize = 1_000;
const SECOND: Duration = Duration::from_secs(1);
const MODE: CreateMode = CreateMode::Persistent;

type Row<'a> = (&'static str, Box<dyn Fn() -> LocalBoxFuture<'a, ()> + 'a>);

/// Makes a table of calls, each named by its text.
macro_rules! rows {
    ($($call:expr,)*) => {
        vec![$(row(stringify!($call), || $call.map(drop).boxed_local()),)*]
    };
}

fn row<'a>(name: &'static str, call: impl Fn() -> LocalBoxFuture<'a, ()> + 'a) -> Row<'a> {
    (name, Box::new(call))
}

/// Returns the names of the calls that can be repeated without ever yielding.
async fn spinning(rows: Vec<Row<'_>>) -> Vec<&'static str> {
    let mut names = Vec::new();
    for (name, call) in rows {
        // Each loop begins with a whole budget.
        yield_now().await;
        let retries = async {
            for _ in 0..CALLS {
                call().await;
            }
        };
        if retries.now_or_never().is_some() {
            names.push(name);
        }
    }
    names
}

async fn spinning_calls_of_client(client: &Client, path: &str) -> Vec<&'static str> {
    spinning(rows![
        client.get_data(path),
        client.multi([Op::delete(path, Version::ANY)]),
        client.create_or_set(path, "", MODE),
        client.create_with_parents(path, "", MODE, Parents::Container),
        client.create_protected(path, "", MODE),
        client.create_proven(path, "", MODE),
        client.multi_proven([Op::delete(path, Version::ANY)], path),
        client.ensure_path(path, Parents::Persistent),
        client.update(path, |_| "new"),
        client.delete_guaranteed(path),
        client.delete_all(path),
        client.delete_all("/"),
        client.export(path),
        client.copy_all(path, path),
        async { client.walk(path).recv().await },
        client.quota(path),
        client.delete_quota(path),
        async { client.watch_data(path).next_value().await },
    ])
    .await
}

async fn spinning_calls_of_recipes(zk: &Supervisor, path: &str) -> Vec<&'static str> {
    let mutex = Mutex::supervised(zk, path);
    let semaphore = Semaphore::supervised(zk, path, 1);
    let latch = LeaderLatch::supervised(zk, path);
    let selector = LeaderSelector::supervised(zk, path);
    let (hot, cold) = (HotStandby::supervised(zk, path), ColdStandby::supervised(zk, path));
    let counter = Counter::<i64>::supervised(zk, path);
    let (value, ids) = (AtomicValue::supervised(zk, path), UniqueIds::supervised(zk, path));
    let (queue, simple) = (Queue::supervised(zk, path), SimpleQueue::supervised(zk, path));
    let sharded = ShardedQueue::supervised(zk, path);
    let barrier = Barrier::supervised(zk, path);
    let double = DoubleBarrier::supervised(zk, path, 2).unwrap();
    let countdown = CountdownLatch::supervised(zk, path, 2).unwrap();
    let (settings, text) = (Configuration::<String>::supervised(zk, path), "text".to_owned());
    let commit = TwoPhaseCommit::supervised(zk, path);
    let (group, discovery) = (Group::supervised(zk, path), Discovery::supervised(zk, path));

    spinning(rows![
        mutex.lock(),
        mutex.try_lock(),
        mutex.lock_within(SECOND),
        mutex.participants(),
        mutex.revoke(),
        MultiLock::new().mutex(&mutex).lock(),
        ReadWriteLock::supervised(zk, path).read(),
        semaphore.acquire(),
        semaphore.participants(),
        latch.lead(),
        latch.leader(),
        selector.run(|_| async { ControlFlow::Break(()) }),
        hot.run(|_| async { ControlFlow::Break(()) }),
        hot.checkpoint(),
        cold.run(|_| async { ControlFlow::Break(()) }),
        counter.get(),
        counter.add(1),
        value.update(|_| None),
        ids.next(),
        queue.put("item"),
        queue.take(),
        queue.try_take(),
        queue.item_count(),
        async { queue.deliveries().recv().await },
        simple.take(),
        simple.peek(),
        sharded.put("item"),
        sharded.take(),
        barrier.close(),
        barrier.is_closed(),
        barrier.wait(),
        double.enter(),
        double.members(),
        countdown.wait(),
        settings.publish(None, &text),
        settings.get("member"),
        commit.propose("id", ["a"], ""),
        commit.recover("id"),
        commit.transactions(),
        group.join("id", ""),
        group.members(),
        discovery.register(ServiceInstance::new("billing", "id")),
        discovery.names(),
        discovery.instances("billing"),
        discovery.instance("billing", "id"),
        Cache::supervised_tree(zk, path).start(),
    ])
    .await
}

async fn supervise(server: &TestingServer) -> Supervisor {
    let options = ConnectOptions::new().connector(server.connector());
    Supervisor::connect(options, &server.connect_string()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn calls_of_a_closed_supervisor_and_its_client_yield() {
    let server = TestingServer::start().await.unwrap();
    let zk = supervise(&server).await;
    let client = zk.client();
    zk.close().await.unwrap();

    let mut names = spinning(rows![
        zk.next_session(0),
        zk.close(),
        async { zk.events().recv().await },
        async { zk.watch("/node", AddWatchMode::Persistent).unwrap().recv().await },
        async { zk.watch_data("/node").next_value().await },
        client.close(),
        client.detach(),
        client.until_writable(),
    ])
    .await;
    names.extend(spinning_calls_of_client(&client, "/node").await);
    names.extend(spinning_calls_of_recipes(&zk, "/node").await);
    for it in USES {
        if !spinning(rows![it.run(&client, "/node"),]).await.is_empty() {
            names.push(it.name);
        }
    }
    assert!(names.is_empty(), "{names:#?}");
}

#[tokio::test(start_paused = true)]
async fn calls_with_an_invalid_path_or_server_yield() {
    let server = TestingServer::start().await.unwrap();
    let zk = supervise(&server).await;

    let mut names = spinning(rows![
        Client::connect("localhost:high"),
        Supervisor::connect(ConnectOptions::new(), "localhost:high"),
    ])
    .await;
    names.extend(spinning_calls_of_client(&zk.client(), "node").await);
    names.extend(spinning_calls_of_recipes(&zk, "node").await);
    assert!(names.is_empty(), "{names:#?}");
}

#[tokio::test(start_paused = true)]
async fn calls_of_what_has_ended_with_its_session_yield() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
    let candidacy = LeaderLatch::new(&client, "/latch").join();
    let cache = Cache::tree(&client, "/cache").start().await.unwrap();
    let provider = Discovery::new(&client, "/services").provider("a", Strategy::random()).unwrap();
    let queue = Queue::new(&client, "/queue");
    queue.put("item").await.unwrap();
    let delivery = queue.take().await.unwrap();
    let node = PersistentNode::ephemeral(&client, "/node", "").unwrap();
    let later = znode::Zxid(i64::MAX);
    client.close().await.unwrap();
    until_idle().await;

    let names = spinning(rows![
        guard.client().delete("/node", Version::ANY),
        guard.renew(),
        guard.run(pending::<()>()),
        delivery.run(pending::<()>()),
        candidacy.until_leader(),
        cache.get_at_least("/cache", later),
        node.until_created(),
        provider.instance(),
        provider.instances(),
        async {
            let mut deliveries = queue.deliveries();
            for _ in 0..CALLS {
                deliveries.recv().await;
            }
        },
    ])
    .await;
    assert!(names.is_empty(), "{names:#?}");
}

#[tokio::test(start_paused = true)]
async fn ended_walks_and_watches_yield() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let (mut walk, mut watched) = (client.walk("node"), client.watch_data("node"));
    walk.next_node().await.unwrap().unwrap_err();
    watched.recv().await.unwrap().unwrap_err();

    // These futures need no pinning.
    let mut names = Vec::new();
    yield_now().await;
    if (0..CALLS).all(|_| (&mut walk.next_node()).now_or_never().is_some()) {
        names.push("Walk::next_node");
    }
    yield_now().await;
    if (0..CALLS).all(|_| (&mut watched.recv()).now_or_never().is_some()) {
        names.push("Watched::recv");
    }
    assert!(names.is_empty(), "{names:#?}");
}

//! Counts what the client allocates: for a request, for a watcher that is not read, for an idle
//! session, for a node in a cache, and for calls of recipes that wait or were dropped. Also counts
//! the memory that servers use for large nodes.
//!
//! The client runs on the test's own thread, and only this thread is counted. The server has
//! another thread, unless its memory is counted, too.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::time::{sleep, timeout};
use znode::{AddWatchMode, Client, ConnectOptions, CreateMode, Op, Reply, Version, WatchUpdate};
use znode_recipes::{
    AtomicValue, Cache, Guard, LeaderLatch, MultiLock, Mutex, ReadWriteLock, Semaphore,
};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};
use znode_tests::support::{ignore_stalls, is_pending, size, soon, spawn};

struct Counting;

/// The size from which an allocation counts as large. Many allocators get so much memory directly
/// from the operating system, which takes longer than a request.
const LARGE: usize = 128 * 1024;

thread_local! {
    /// The number of allocations by this thread.
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    /// How many of them were large.
    static LARGE_ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    /// The bytes that this thread has allocated, minus those that it has freed. Other threads may
    /// free what it has allocated.
    static LIVE_BYTES: Cell<i64> = const { Cell::new(0) };
    /// The highest value of `LIVE_BYTES` since a test has last reset this counter.
    static PEAK_BYTES: Cell<i64> = const { Cell::new(0) };
}

fn count(allocations: u64, bytes: usize, sign: i64) {
    let large = if bytes >= LARGE { allocations } else { 0 };
    let bytes = sign * i64::try_from(bytes).expect("no allocation is that large");
    // When the thread ends, its counters no longer exist.
    let _ = ALLOCATIONS.try_with(|count| count.set(count.get() + allocations));
    let _ = LARGE_ALLOCATIONS.try_with(|count| count.set(count.get() + large));
    let _ = LIVE_BYTES.try_with(|live| {
        live.set(live.get() + bytes);
        let _ = PEAK_BYTES.try_with(|peak| peak.set(peak.get().max(live.get())));
    });
}

// SAFETY: all calls are passed to the system's allocator without changes.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(1, layout.size(), 1);
        // SAFETY: the caller fulfils the contract of `alloc`, which is the same for the system's
        // allocator.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(0, layout.size(), -1);
        // SAFETY: the pointer was returned by `alloc` above, and therefore by the system's
        // allocator.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// With the feature `metrics`, each request also allocates a description, and a list of labels for
/// each of the two versions of the `metrics` crate.
const FOR_METRICS: f64 = if cfg!(feature = "metrics") { 3.0 } else { 0.0 };

/// Runs a test on one thread, with a server on another one.
fn run<F: Future>(test: impl FnOnce(TestingServer) -> F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        test(TestingServer::start_with(InstanceSpec::new().own_thread()).await.unwrap()).await
    })
}

async fn connect(server: &TestingServer) -> Client {
    ConnectOptions::new().connect(&server.connect_string()).await.unwrap()
}

/// Sends requests so that 64 are always pending, and returns the number of allocations for each.
async fn per_operation<T>(send: impl Fn() -> Reply<T>) -> f64 {
    const WARM_UP: u32 = 1_000;
    const COUNTED: u32 = 20_000;

    let mut pending: VecDeque<Reply<T>> = VecDeque::with_capacity(64);
    let mut before = 0;
    for number in 0..WARM_UP + COUNTED {
        if number == WARM_UP {
            before = ALLOCATIONS.get();
        }
        if pending.len() == 64
            && let Some(oldest) = pending.pop_front()
        {
            drop(oldest.await.unwrap());
        }
        pending.push_back(send());
    }
    #[expect(clippy::cast_precision_loss, reason = "a small count")]
    let allocations = (ALLOCATIONS.get() - before) as f64;
    allocations / f64::from(COUNTED)
}

/// The allocations are for the reply, the path and the data.
#[test]
fn get_data_needs_few_allocations() {
    run(async |server| {
        let client = connect(&server).await;
        client.create("/a", [7; 100], CreateMode::Persistent).await.unwrap();
        let read = per_operation(|| client.get_data("/a")).await;
        println!("{read:.2} allocations for a read");
        // The caller gets the data, and a new read buffer is allocated from time to time.
        assert!(read <= 3.1 + FOR_METRICS, "{read}");
    });
}

/// The allocations are for the reply and the path.
#[test]
fn set_data_needs_few_allocations() {
    run(async |server| {
        let client = connect(&server).await;
        client.create("/a", [7; 100], CreateMode::Persistent).await.unwrap();
        let written = per_operation(|| client.set_data("/a", [7; 100], Version::ANY)).await;
        println!("{written:.2} allocations for a write");
        assert!(written <= 2.1 + FOR_METRICS, "{written}");
    });
}

/// The client allocates the memory for its first batches, and uses it again for all others.
#[test]
fn large_batches_of_requests_reuse_their_memory() {
    const BATCHES: u64 = 25;
    const REQUESTS: usize = 4_000;

    run(async |server| {
        let client = connect(&server).await;
        let mut batch = Vec::with_capacity(REQUESTS);
        let mut before = 0;
        for number in 0..2 * BATCHES {
            if number == BATCHES {
                before = LARGE_ALLOCATIONS.get();
            }
            batch.extend((0..REQUESTS).map(|_| client.exists("/")));
            for request in batch.drain(..) {
                request.await.unwrap();
            }
        }
        let large = LARGE_ALLOCATIONS.get() - before;
        println!("{large} large allocations for {BATCHES} batches of requests");
        assert!(large < BATCHES / 2, "{large} large allocations for {BATCHES} batches");
    });
}

#[test]
fn an_idle_session_uses_little_memory() {
    const SESSIONS: i64 = 64;

    run(async |server| {
        // The first session also allocates what all sessions share.
        let _first = connect(&server).await;
        let before = LIVE_BYTES.get();
        let mut clients = Vec::new();
        for _ in 0..SESSIONS {
            clients.push(connect(&server).await);
        }
        for client in &clients {
            client.sync("/").await.unwrap();
        }
        let each = (LIVE_BYTES.get() - before) / SESSIONS;
        println!("{} KiB for an idle session", each / 1024);
        assert!(each <= 64 * 1024, "{each} bytes");
    });
}

/// The client releases the memory for many requests after some pings.
#[test]
fn session_that_becomes_idle_releases_memory() {
    const REQUESTS: usize = 20_000;
    const KEPT_MAX: i64 = 256 * 1024;

    run(async |server| {
        let options = ConnectOptions::new().session_timeout(Duration::from_secs(6));
        let client = options.connect(&server.connect_string()).await.unwrap();
        client.exists("/").await.unwrap();
        let before = LIVE_BYTES.get();
        let requests: Vec<_> = (0..REQUESTS).map(|_| client.exists("/")).collect();
        for request in requests {
            request.await.unwrap();
        }
        let kept = || LIVE_BYTES.get() - before;
        println!("{} KiB after many requests", kept() / 1024);
        let released = async {
            while kept() > KEPT_MAX {
                sleep(Duration::from_millis(10)).await; // The server's clock cannot be paused.
            }
        };
        let released = timeout(Duration::from_secs(60), released).await;
        assert!(released.is_ok(), "an idle session keeps {} KiB", kept() / 1024);
    });
}

/// Returns how often the server and its client allocate while a session with these nodes ends. The
/// nodes have long names, so that even a few of them are deleted in several transactions.
fn allocations_at_the_end_of_a_session(nodes: usize) -> u64 {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        ignore_stalls();
        let server = TestingServer::start().await.unwrap();
        // With the default, the client would refuse that many nodes.
        let options = ConnectOptions::new().request_len_max(10_000_000);
        let client = options.connect(&server.connect_string()).await.unwrap();
        let name = "n".repeat(4_000);
        for number in 0..nodes {
            client.create(&format!("/{name}{number}"), "", CreateMode::Ephemeral).await.unwrap();
        }
        let before = ALLOCATIONS.get();
        client.close().await.unwrap();
        assert!(server.ephemerals().await.is_empty());
        ALLOCATIONS.get() - before
    })
}

/// Twice as many ephemeral nodes need about twice as many allocations.
#[test]
fn cost_of_closing_a_session_grows_linearly() {
    let [some, twice] = [1_000, 2_000].map(allocations_at_the_end_of_a_session);
    println!("{some} allocations at the end of a session, {twice} with twice as many nodes");
    assert!(10 * twice <= 23 * some, "{some} allocations, and {twice} for twice as many nodes");
}

#[test]
fn unread_events_of_a_watcher_use_limited_memory() {
    let count: u64 = size(60_000, 200_000);
    run(async |server| {
        let (watcher, writer) = (connect(&server).await, connect(&server).await);
        writer.create("/a", "", CreateMode::Persistent).await.unwrap();
        let mut updates = watcher.add_watch("/a", AddWatchMode::Persistent).await.unwrap();
        let mut peak = 0;
        let before = LIVE_BYTES.get();
        for _ in 0..count / 500 {
            let writes: Vec<_> =
                (0..500).map(|_| writer.set_data("/a", "", Version::ANY)).collect();
            for written in writes {
                written.await.unwrap();
            }
            watcher.sync("/").await.unwrap();
            peak = peak.max(LIVE_BYTES.get() - before);
        }
        println!("{} KiB for {count} unread updates", peak / 1024);
        assert!(peak < 2 * 1024 * 1024, "{peak} bytes");

        let mut delivered = 0;
        let lagged = loop {
            match updates.recv().await.unwrap() {
                WatchUpdate::Event(_) => delivered += 1,
                WatchUpdate::Lagged(lagged) => break lagged,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(
            delivered + lagged,
            count,
            "each update is either delivered or counted as missed"
        );
    });
}

/// Besides the path and the data, the cache stores metadata, of which the caller sees 72 bytes.
#[test]
fn a_cached_node_needs_little_extra_memory() {
    const NODES: i64 = 10_000;
    const DATA: [u8; 100] = [7; 100];

    run(async |server| {
        let (client, owner) = (connect(&server).await, connect(&server).await);
        owner.create("/cached", "", CreateMode::Persistent).await.unwrap();
        let path = |number| format!("/cached/{number:010}");
        let create = |number| Op::create(path(number), DATA, CreateMode::Persistent);
        for first in (0..NODES).step_by(1_000) {
            let creates: Vec<_> = (first..first + 1_000).map(create).collect();
            owner.multi(creates).await.unwrap();
        }
        let before = LIVE_BYTES.get();
        let cache = Cache::tree(&client, "/cached").start().await.unwrap();
        // After some short requests, the client releases the memory for many requests at once.
        for _ in 0..600 {
            client.exists("/cached").await.unwrap();
        }
        let each = (LIVE_BYTES.get() - before) / NODES;
        println!("{each} bytes for a cached node");
        assert_eq!(*cache.get(&path(NODES - 1)).unwrap().data, DATA);
        let payload = i64::try_from(path(0).len() + DATA.len()).unwrap();
        assert!(each <= payload + 130, "{each} bytes");

        PEAK_BYTES.set(LIVE_BYTES.get());
        let before = PEAK_BYTES.get();
        let _changes = cache.changes();
        let peak = PEAK_BYTES.get() - before;
        assert!(peak < NODES, "a stream of changes needs {peak} bytes, so it copies the nodes");
    });
}

/// Returns the most bytes that a call needs for `/tree`, whose parents have 100 children each.
fn peak_on_tree(parents: usize, call: impl AsyncFnOnce(&Client)) -> i64 {
    run(async |server| {
        let client = connect(&server).await;
        let create = |path: String| Op::create(path, [7; 1_000], CreateMode::Persistent);
        client.multi([create("/tree".to_owned())]).await.unwrap();
        for parent in (0..parents).map(|parent| format!("/tree/{parent}")) {
            let children = (0..100).map(|child| format!("{parent}/{child}"));
            client.multi([parent.clone()].into_iter().chain(children).map(create)).await.unwrap();
        }

        let before = LIVE_BYTES.get();
        PEAK_BYTES.set(before);
        call(&client).await;
        PEAK_BYTES.get() - before
    })
}

#[test]
fn walk_needs_memory_only_for_the_nodes_that_it_reads_in_advance() {
    let peak = peak_on_tree(size(200, 10_000), async |client| {
        let mut walk = client.walk_with_data("/tree");
        while let Some(node) = walk.recv().await {
            node.unwrap();
        }
    });
    println!("{} KiB for a walk", peak / 1024);
    assert!(peak < 5 << 20, "{peak} bytes");
}

#[test]
fn copy_of_a_large_tree_needs_limited_memory() {
    let parents = size(300, 1_000);
    let peak = peak_on_tree(parents, async |client| {
        client.copy_all("/tree", "/copy").await.unwrap();
        let copied = client.get_all_children_number("/copy").await.unwrap();
        assert_eq!(copied, parents * 101);
    });
    println!("{} KiB for a copy", peak / 1024);
    assert!(peak < 24 << 20, "{peak} bytes");
}

/// Each server stores the node, keeps a few recent transactions for learners, and has some copies
/// in flight. Without a limit in bytes, it would keep all of these transactions.
#[test]
fn repeated_writes_of_a_large_node_use_limited_memory_in_each_server() {
    const LEN: u32 = 8_000_000;
    const WRITES: u32 = 24;
    const SERVERS: i64 = 4;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        ignore_stalls();
        // The tick is long, so that no server closes its connection to another one while they copy
        // data.
        let each = InstanceSpec::new().tick(Duration::from_secs(1)).frame_len_max(10_000_000);
        let spec = ClusterSpec::new(3).observers(1).each(each);
        let cluster = TestingCluster::start_with(spec).await.unwrap();
        let leader = cluster.leader().await;
        let follower = (1..=3).find(|id| *id != leader).unwrap();
        let observer = 4;
        let connect = async |id| {
            let options = ConnectOptions::new().connector(cluster.connector());
            let options = options.request_len_max(10_000_000);
            options.connect(&cluster.server(id).connect_string()).await.unwrap()
        };
        let data = vec![7_u8; LEN as usize];
        let before = LIVE_BYTES.get();
        PEAK_BYTES.set(before);
        let writer = connect(follower).await;
        writer.create("/large", "", CreateMode::Persistent).await.unwrap();
        for _ in 0..WRITES {
            writer.set_data("/large", &data, Version::ANY).await.unwrap();
        }
        for id in [follower, observer] {
            cluster.restart(id).await.unwrap();
        }
        cluster.await_converged().await;
        for id in [follower, observer] {
            let reader = connect(id).await;
            assert!(reader.get_data("/large").await.unwrap().0 == data, "server {id}");
        }
        let each = (PEAK_BYTES.get() - before) / SERVERS;
        println!("{} MB for each server with a node of 8 MB", each / 1_000_000);
        assert!(each < 20 * i64::from(LEN), "{each} bytes");
    });
}

/// A debug build also checks the order in which a task acquires its locks.
#[test]
fn cost_of_holding_many_locks_grows_linearly() {
    let [few, many] = [40, 400].map(|count| {
        run(|server| async move {
            let client = connect(&server).await;
            let mutexes =
                (0..count).map(|number| Mutex::new(&client, format!("/{count}-{number}")));
            let all = mutexes.fold(MultiLock::new(), |all, mutex| all.mutex(&mutex));
            let before = ALLOCATIONS.get();
            let _guards = all.lock().await.unwrap();
            ALLOCATIONS.get() - before
        })
    });
    assert!(many < 15 * few, "{few} allocations for 40 locks, {many} for 400");
}

#[test]
fn a_leadership_uses_little_memory() {
    const COUNT: i64 = 200;

    run(|server| async move {
        let client = connect(&server).await;
        let before = LIVE_BYTES.get();
        let mut candidacies = Vec::new();
        for number in 0..COUNT {
            let candidacy = LeaderLatch::new(&client, format!("/leaders/{number}")).join();
            candidacy.until_leader().await.unwrap();
            candidacies.push(candidacy);
        }
        let each = (LIVE_BYTES.get() - before) / COUNT;
        assert!(each < 8_000, "{each} bytes");
    });
}

#[tokio::test(start_paused = true)]
async fn dropped_changes_free_their_values_during_an_outage() {
    const CALLS: i64 = 100;

    let server = TestingServer::start().await.unwrap();
    let value = AtomicValue::new(&server.connect().await.unwrap(), "/value");
    let data = vec![7; 100_000];
    server.stop().await;
    let mut patient = Box::pin(value.set("first"));
    assert!(is_pending(&mut patient));

    let before = LIVE_BYTES.get();
    for _ in 0..CALLS {
        timeout(Duration::from_millis(1), value.set(&data)).await.unwrap_err();
        timeout(Duration::from_millis(1), value.compare_and_set(&data, &data)).await.unwrap_err();
    }
    let each = (LIVE_BYTES.get() - before) / (2 * CALLS);
    println!("{each} bytes for a dropped change");
    assert!(each < 1_000, "{each} bytes");
}

/// Checks the memory of each of many calls that wait behind the first one.
fn assert_waiters_keep_no_list(call: fn(&Client, usize) -> BoxFuture<'static, Guard>) {
    const WAITERS: usize = 500;

    run(|server| async move {
        let client = connect(&server).await;
        let _held = call(&client, 0).await;

        let before = LIVE_BYTES.get();
        let _waiters: Vec<_> = (1..=WAITERS).map(|number| spawn(call(&client, number))).collect();
        let all_wait = async {
            while server.ephemerals().await[&client.session_id()].len() <= WAITERS {
                client.sync("/").await.unwrap();
            }
            // The calls handle their replies before a later one arrives.
            for _ in 0..5 {
                client.sync("/").await.unwrap();
            }
        };
        soon(all_wait).await;
        let each = (LIVE_BYTES.get() - before) / i64::try_from(WAITERS).unwrap();
        println!("{each} bytes for a waiter");
        assert!(each < 14_000, "{each} bytes");
    });
}

#[test]
fn waiter_of_a_semaphore_keeps_no_list() {
    assert_waiters_keep_no_list(|client, _| {
        Semaphore::new(client, "/slots", 1).acquire().map(Result::unwrap).boxed()
    });
}

/// Each reader of a burst has received a list of all readers ahead of it.
#[test]
fn waiting_reader_keeps_no_list() {
    assert_waiters_keep_no_list(|client, number| {
        let lock = ReadWriteLock::new(client, "/lock");
        match number {
            0 => lock.write().map(|writer| writer.unwrap().into()).boxed(),
            _ => lock.read().map(|reader| reader.unwrap().into()).boxed(),
        }
    });
}

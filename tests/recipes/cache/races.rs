//! Caches at their limits: the largest number of nodes, callers that wait, and the end of a
//! runtime.

use std::sync::{Mutex, mpsc};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use tokio::runtime::Builder;
use tokio::task::block_in_place;
use tokio::time::Instant;
use znode::{Client, ConnectOptions, CreateMode, Op, State, Version, Zxid};
use znode_recipes::{Cache, CacheChange, RecipeErrorKind};
use znode_testing::TestingServer;
use znode_tests::support::Capture;

use crate::fixture::{Fixture, Wire, disconnect, soon, state_is};

const ROOT: &str = "/cached";

async fn make(client: &Client, paths: &[&str]) {
    for path in paths {
        soon(client.create(path, path.as_bytes(), CreateMode::Persistent)).await.unwrap();
    }
}

#[tokio::test]
async fn a_cache_can_contain_exactly_as_many_nodes_as_its_limit_allows() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &[ROOT, "/cached/a", "/cached/b"]).await;
    let children = soon(Cache::children(&client, ROOT).nodes_max(2).start()).await.unwrap();
    assert_eq!(children.nodes().len(), 2);
    let tree = soon(Cache::tree(&client, ROOT).nodes_max(3).start()).await.unwrap();
    assert_eq!(tree.nodes().len(), 3);
    let node = soon(Cache::node(&client, ROOT).nodes_max(1).start()).await.unwrap();
    assert_eq!(node.nodes().len(), 1);
    for too_small in
        [Cache::children(&client, ROOT).nodes_max(1), Cache::tree(&client, ROOT).nodes_max(2)]
    {
        let error = soon(too_small.start()).await.unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::Exhausted);
    }
    // One more child exceeds the limit.
    let mut changes = children.changes();
    make(&client, &["/cached/c"]).await;
    assert!(matches!(soon(changes.next()).await, Some(Ok(CacheChange::Created(_)))));
    let error = soon(changes.next()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::Exhausted);
    assert!(!children.is_current(), "the cache no longer follows changes");
}

/// A program that only calls `get` gets no error.
#[tokio::test]
async fn the_end_of_a_cache_is_logged_as_a_warning() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &[ROOT]).await;
    let (capture, _recording) = Capture::start();
    let cache = soon(Cache::tree(&client, ROOT).nodes_max(1).start()).await.unwrap();
    let mut changes = cache.changes();
    make(&client, &["/cached/a"]).await;
    while soon(changes.next()).await.unwrap().is_ok() {}
    assert!(cache.get(ROOT).is_some());
    let log = capture.text();
    let is_warning = |line: &&str| line.starts_with("WARN") && line.contains("the cache has ended");
    assert_eq!(log.lines().filter(is_warning).count(), 1, "{log}");
}

/// After a reconnect, caches wait for a random time before they check their nodes, so that a
/// thousand caches do not send their requests at once. Here, a caller needs the cache immediately.
#[tokio::test(start_paused = true)]
async fn the_method_get_at_least_skips_the_pause_after_a_reconnect() {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().seed(1).connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let other = server.connect().await.unwrap();
    make(&other, &[ROOT]).await;
    let hour = Duration::from_secs(3600);
    let cache = Cache::node(&client, ROOT).jitter(hour).start().await.unwrap();
    disconnect(&client, &wire).await;
    let stat = other.set_data(ROOT, "new", Version::ANY).await.unwrap();
    wire.admit();
    state_is(&client, State::Connected).await;
    let since = now();
    let node = cache.get_at_least(ROOT, stat.mzxid).await.unwrap().unwrap();
    assert_eq!(*node.data, *b"new");
    assert!(now() - since < Duration::from_secs(1), "the call has waited for the pause");
}

#[allow(clippy::disallowed_methods, reason = "the clock is paused: this is the test's own time")]
fn now() -> Instant {
    Instant::now()
}

/// Clones of a cache may be used in other runtimes.
#[test]
fn a_cache_fails_when_its_tokio_runtime_ends() {
    let runtime = || Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (lasting, short) = (runtime(), runtime());
    let fixture = lasting.block_on(Fixture::start());
    let (client, reader) = (lasting.block_on(fixture.connect()), short.block_on(fixture.connect()));
    short.block_on(make(&reader, &[ROOT]));
    let cache = short.block_on(soon(Cache::node(&reader, ROOT).start())).unwrap();
    let dropped = short.block_on(soon(Cache::node(&reader, ROOT).start())).unwrap();
    let mut changes = [cache.changes(), dropped.changes()];
    drop(dropped);
    drop(short);
    lasting.block_on(async {
        let stat = soon(client.set_data(ROOT, "new", Version::ANY)).await.unwrap();
        let error = soon(cache.get_at_least(ROOT, stat.mzxid)).await.unwrap_err();
        assert_eq!(error.path(), ROOT);
        let reported = soon(changes[0].next()).await.unwrap().unwrap_err();
        for error in [error, reported, cache.failure().unwrap(), cache.current(ROOT).unwrap_err()] {
            // tokio drops the task of the cache and that of the session in any order.
            assert!(error.kind() == RecipeErrorKind::Lost || error.is_session_over(), "{error}");
        }
        assert!(soon(changes[0].next()).await.is_none());
        // The stream of a cache that was dropped ends without an error.
        assert!(soon(changes[1].next()).await.is_none());
        assert!(cache.get_at_least(ROOT, Zxid(0)).now_or_never().unwrap().is_ok());
        // No node is watched any more.
        soon(async {
            while !fixture.watched().await.is_empty() {
                client.sync("/").await.unwrap();
            }
        })
        .await;
    });
}

/// The server reports the creation to the restored `exists` watch, and the cache gets this event,
/// too. No event reports the children.
#[tokio::test]
async fn a_cache_finds_the_children_of_an_awaited_node_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&client, &[ROOT]).await;
    let cache = soon(Cache::tree(&client, ROOT).start()).await.unwrap();
    let mut changes = cache.changes();
    let (_, created) = soon(client.exists_watched("/cached/a")).await.unwrap();
    disconnect(&client, &wire).await;
    make(&other, &["/cached/a", "/cached/a/b", "/cached/a/b/c"]).await;
    wire.admit();
    soon(created).await.unwrap();
    while !matches!(soon(changes.next()).await.unwrap().unwrap(), CacheChange::Resynced) {}
    assert_eq!(cache.nodes().len(), 4);
}

/// A slow filter blocks the cache's task, while more events arrive than its watch can keep.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cache_that_falls_behind_its_watch_misses_no_node() {
    const EVENTS_KEPT: usize = 10_000;
    const BUSY: &str = "/cached/busy";

    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    make(&client, &[ROOT]).await;
    let (unblock, blocked) = mpsc::channel::<()>();
    let blocked = Mutex::new(Some(blocked));
    let builder = Cache::tree(&client, ROOT).accept_child(move |path| {
        if let Some(blocked) = blocked.lock().unwrap().take() {
            _ = block_in_place(|| blocked.recv());
        }
        path != BUSY
    });
    let cache = soon(builder.start()).await.unwrap();
    let mut changes = cache.changes();

    make(&client, &[BUSY, "/cached/early"]).await;
    let writes = vec![Op::set_data(BUSY, "", Version::ANY); EVENTS_KEPT];
    soon(client.multi(writes)).await.unwrap();
    make(&client, &["/cached/late"]).await;
    drop(unblock);

    while !matches!(soon(changes.next()).await.unwrap().unwrap(), CacheChange::Resynced) {}
    assert!(cache.get("/cached/early").is_some() && cache.get("/cached/late").is_some());
}

#[tokio::test(start_paused = true)]
async fn cache_starts_on_a_client_that_has_room_for_one_request() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().in_flight_max(1).waiting_max(0);
    let client =
        options.connector(server.connector()).connect(&server.connect_string()).await.unwrap();
    make(&client, &[ROOT, "/cached/a", "/cached/b"]).await;

    let tree = soon(Cache::tree(&client, ROOT).start()).await.unwrap();
    assert_eq!(tree.nodes().len(), 3);
}

//! Caches: which nodes they contain, which changes they report, and how many requests they send.

mod denied;
mod races;
mod selection;
pub(crate) mod supervised;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use znode::__private::ClientInternals;
use znode::__private::task::{Hooks, replace_hooks};
use znode::proto::OpCode;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, ErrorKind, Op, State, Version, WatcherType, Zxid,
};
use znode_recipes::{
    Cache, CacheBuilder, CacheChange, CacheChanges, CachedNode, Current, RecipeErrorKind,
};
use znode_tests::support::GUARD;

use crate::fixture::{Fixture, Wire, disconnect, drop_at, reconnect, soon, state_is};

const ROOT: &str = "/cached";

async fn make(client: &Client, paths: &[&str]) {
    for path in paths {
        soon(client.create(path, path.as_bytes(), CreateMode::Persistent)).await.unwrap();
    }
}

async fn make_children(client: &Client, count: usize) {
    let names: Vec<String> = (0..count).map(|number| format!("{ROOT}/{number}")).collect();
    make(client, &names.iter().map(String::as_str).collect::<Vec<_>>()).await;
}

/// Starts a cache that reads its nodes again without a pause after a lost connection.
async fn start(builder: CacheBuilder) -> Cache {
    soon(builder.jitter(Duration::ZERO).start()).await.unwrap()
}

async fn next(changes: &mut CacheChanges) -> String {
    let text =
        |node: &Arc<CachedNode>| format!("{} {}", node.path, String::from_utf8_lossy(&node.data));
    match soon(changes.next()).await {
        Some(Ok(CacheChange::Created(node))) => format!("created {}", text(&node)),
        Some(Ok(CacheChange::Changed { before, after })) => {
            assert_eq!(before.path, after.path);
            format!("changed {}", text(&after))
        }
        Some(Ok(CacheChange::Deleted(node))) => format!("deleted {}", text(&node)),
        Some(Ok(other)) => format!("{other:?}"),
        Some(Err(error)) => format!("{:?}", error.kind()),
        None => panic!("the changes have ended"),
    }
}

fn paths(cache: &Cache) -> Vec<String> {
    cache.nodes().iter().map(|node| node.path.to_string()).collect()
}

#[tokio::test]
async fn a_tree_cache_contains_and_follows_all_nodes_of_the_tree() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    make(&other, &[ROOT, "/cached/a", "/cached/a/b", "/cached/c"]).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    assert_eq!(paths(&cache), [ROOT, "/cached/a", "/cached/a/b", "/cached/c"]);
    assert_eq!(*cache.get("/cached/a/b").unwrap().data, *b"/cached/a/b");
    assert_eq!(cache.get("/other"), None);
    let (nodes, mut changes) = cache.nodes_and_changes();
    assert_eq!(nodes.len(), 4);
    make(&other, &["/cached/a/b/d"]).await;
    assert_eq!(next(&mut changes).await, "created /cached/a/b/d /cached/a/b/d");
    soon(other.set_data("/cached/c", "new", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut changes).await, "changed /cached/c new");
    soon(other.delete_all("/cached/a")).await.unwrap();
    for path in ["/cached/a/b/d", "/cached/a/b", "/cached/a"] {
        assert_eq!(next(&mut changes).await, format!("deleted {path} {path}"));
    }
    assert_eq!(paths(&cache), [ROOT, "/cached/c"]);
    drop((cache, changes));
    soon(async {
        while !fixture.watched().await.is_empty() {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn a_cache_can_be_limited_to_one_node_or_its_children() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    // The node does not exist yet.
    let node = start(Cache::node(&client, ROOT)).await;
    let children = start(Cache::children(&client, ROOT)).await;
    assert_eq!((paths(&node), paths(&children)), (Vec::<String>::new(), Vec::new()));
    let (mut of_node, mut of_children) = (node.changes(), children.changes());
    make(&other, &[ROOT, "/cached/a", "/cached/a/b", "/cached/c"]).await;
    assert_eq!(next(&mut of_node).await, "created /cached /cached");
    assert_eq!(next(&mut of_children).await, "created /cached/a /cached/a");
    assert_eq!(next(&mut of_children).await, "created /cached/c /cached/c");
    soon(other.set_data(ROOT, "x", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut of_node).await, "changed /cached x");
    soon(other.set_data("/cached/c", "x", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut of_children).await, "changed /cached/c x");
    soon(other.delete_all(ROOT)).await.unwrap();
    assert_eq!(next(&mut of_node).await, "deleted /cached x");
    assert_eq!(next(&mut of_children).await, "deleted /cached/c x");
    assert_eq!(next(&mut of_children).await, "deleted /cached/a /cached/a");
}

/// Curator's cache keeps the old node forever, and reports nothing (CURATOR-391).
#[tokio::test]
async fn a_cache_reports_a_node_that_was_recreated_during_an_outage() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT, "/cached/a", "/cached/b", "/cached/c"]).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    let mut changes = cache.changes();
    disconnect(&client, &wire).await;
    soon(other.delete("/cached/a", Version::ANY)).await.unwrap();
    soon(other.create("/cached/a", "new", CreateMode::Persistent)).await.unwrap();
    soon(other.delete("/cached/b", Version::ANY)).await.unwrap();
    make(&other, &["/cached/d"]).await;
    wire.admit();
    let mut reported = Vec::new();
    while reported.last().is_none_or(|last| last != "Resynced") {
        reported.push(next(&mut changes).await);
    }
    reported.sort();
    let expected = ["Resynced", "created /cached/a new", "created /cached/d /cached/d"];
    let gone = ["deleted /cached/a /cached/a", "deleted /cached/b /cached/b"];
    assert_eq!(reported, [&expected[..], &gone].concat());
    assert_eq!(paths(&cache), [ROOT, "/cached/a", "/cached/c", "/cached/d"]);
}

/// After a reconnect, the cache waits before it checks its nodes. The second reconnect happens
/// during this pause.
#[tokio::test(start_paused = true)]
async fn the_cache_checks_its_nodes_once_after_two_quick_reconnects() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().seed(1).connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let other = server.connect().await.unwrap();
    for path in [ROOT, "/cached/a", "/cached/b"] {
        other.create(path, "not a short one", CreateMode::Persistent).await.unwrap();
    }
    let hour = Duration::from_secs(3600);
    let cache = Cache::tree(&client, ROOT).jitter(hour).start().await.unwrap();
    let mut changes = cache.changes();
    for data in ["first", "second"] {
        disconnect(&client, &wire).await;
        other.set_data("/cached/a", data, Version::ANY).await.unwrap();
        wire.admit();
        state_is(&client, State::Connected).await;
    }
    // Changes from now on are reported without waiting for the check.
    other.set_data("/cached/b", "new", Version::ANY).await.unwrap();
    let reported = timeout(2 * hour, changes.by_ref().take(3).collect::<Vec<_>>()).await.unwrap();
    let reported = reported.into_iter().map(|change| match change.unwrap() {
        CacheChange::Changed { after, .. } => String::from_utf8(after.data.to_vec()).unwrap(),
        other => format!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(reported), ["new", "second", "Resynced"]);
    // One `exists` for each node, although there were two reconnects.
    assert_eq!(wire.count(OpCode::Exists), 3);
    other.set_data("/cached/b", "last", Version::ANY).await.unwrap();
    assert!(matches!(soon(changes.next()).await, Some(Ok(CacheChange::Changed { .. }))));
}

#[tokio::test]
async fn a_cache_reports_each_reconnect_and_the_end_of_its_session() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT]).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    let mut changes = cache.changes();
    for round in 0..5 {
        reconnect(&client, &wire).await;
        assert_eq!(next(&mut changes).await, "Resynced");
        assert_eq!(fixture.watched().await.len(), 1, "the watch is set again");
        let path = format!("{ROOT}/{round}");
        make(&other, &[&path]).await;
        assert_eq!(next(&mut changes).await, format!("created {path} {path}"));
    }
    let (nodes, mut late) = cache.nodes_and_changes();
    fixture.end_session(&client, &wire).await;
    for changes in [&mut changes, &mut late] {
        let lost = soon(changes.next()).await.unwrap().unwrap_err();
        assert!(lost.is_session_over(), "{lost}");
        assert!(soon(changes.next()).await.is_none());
    }
    assert!(soon(cache.changes().next()).await.unwrap().unwrap_err().is_session_over());
    assert_eq!(cache.nodes(), nodes, "the cache keeps the last known state");
}

/// Curator's caches fail if the number of children does not fit into 16 bits (CURATOR-690).
#[tokio::test]
async fn a_cache_can_contain_more_than_64k_children() {
    const COUNT: usize = 66_000;
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    make(&other, &[ROOT]).await;
    for first in (0..COUNT).step_by(1_000) {
        let create = |number| Op::create(format!("{ROOT}/{number}"), "", CreateMode::Persistent);
        soon(other.multi((first..first + 1_000).map(create).collect::<Vec<_>>())).await.unwrap();
    }
    let cache = start(Cache::children(&client, ROOT)).await;
    assert_eq!(cache.nodes().len(), COUNT);
    let mut changes = cache.changes();
    make(&other, &["/cached/last"]).await;
    assert_eq!(next(&mut changes).await, "created /cached/last /cached/last");
}

/// The cache reads only the metadata of each node.
#[tokio::test]
async fn a_cache_does_not_read_unchanged_data_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT]).await;
    make_children(&other, 50).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    // One read of the root, one list of its children, and three multi reads for all children.
    let reads = [OpCode::GetData, OpCode::GetChildren, OpCode::MultiRead];
    let read = || reads.map(|op| wire.count(op));
    assert_eq!(read(), [1, 1, 3]);
    let mut changes = cache.changes();
    reconnect(&client, &wire).await;
    assert_eq!(next(&mut changes).await, "Resynced");
    assert_eq!((wire.count(OpCode::Exists), read()), (51, [1, 2, 3]));
    soon(other.set_data("/cached/7", "new", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut changes).await, "changed /cached/7 new");
}

/// The cache does not check first whether these nodes have changed. A check would return the
/// metadata, which is as long as a read of the whole node.
#[tokio::test]
async fn a_cache_reads_small_nodes_again_after_a_reconnect() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT]).await;
    for number in 0..50 {
        let path = format!("{ROOT}/{number}");
        soon(other.create(&path, "", CreateMode::Persistent)).await.unwrap();
    }
    let cache = start(Cache::tree(&client, ROOT)).await;
    let mut changes = cache.changes();
    disconnect(&client, &wire).await;
    soon(other.set_data("/cached/7", "new", Version::ANY)).await.unwrap();
    wire.admit();
    assert_eq!(next(&mut changes).await, "changed /cached/7 new");
    assert_eq!(next(&mut changes).await, "Resynced");
    assert_eq!((wire.count(OpCode::Exists), wire.count(OpCode::GetData)), (0, 1));
}

/// The cache reads the nodes one by one.
#[tokio::test]
async fn a_cache_works_with_a_server_without_multi_reads() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    wire.unlearn(OpCode::MultiRead);
    let other = fixture.connect().await;
    make(&other, &[ROOT]).await;
    make_children(&other, 50).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    assert_eq!(cache.nodes().len(), 51);
    let tried = wire.count(OpCode::MultiRead);
    assert!(tried > 0);
    // The server closes the connection at a multi read, and the cache does not try another one.
    let mut changes = cache.changes();
    reconnect(&client, &wire).await;
    soon(other.delete_all("/cached/1")).await.unwrap();
    make(&other, &["/cached/last", "/cached/last/a"]).await;
    let mut reported = String::new();
    while reported != "created /cached/last/a /cached/last/a" {
        reported = next(&mut changes).await;
    }
    assert_eq!(wire.count(OpCode::MultiRead), tried);
}

#[tokio::test]
async fn a_cache_repeats_its_multi_reads_after_a_lost_connection() {
    for cut in [Wire::cut_before_reply, Wire::cut_before_arrival] {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let other = fixture.connect().await;
        make(&other, &[ROOT]).await;
        make_children(&other, 200).await;
        cut(&wire, OpCode::MultiRead);
        let cache = start(Cache::tree(&client, ROOT)).await;
        assert_eq!(cache.nodes().len(), 201);
        for node in cache.nodes() {
            assert_eq!(*node.data, *node.path.as_bytes());
        }
        assert_eq!(wire.handshakes().len(), 2);
    }
}

/// The method returns when the cache has seen this transaction.
#[tokio::test]
async fn the_method_get_at_least_waits_for_a_transaction() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT]).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    for round in 0..20 {
        let data = round.to_string();
        let stat = soon(other.set_data(ROOT, &data, Version::ANY)).await.unwrap();
        let node = soon(cache.get_at_least(ROOT, stat.mzxid)).await.unwrap().unwrap();
        assert_eq!(*node.data, *data.as_bytes());
        let current = cache.current(ROOT).unwrap().unwrap();
        assert_eq!(current.node, Some(node));
        assert!(current.zxid >= stat.mzxid);
    }
    assert_eq!(soon(cache.get_at_least("/cached/none", Zxid(1))).await.unwrap(), None);
    let error = soon(cache.get_at_least(ROOT, Zxid(i64::MAX))).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    // While the client is disconnected, no node counts as current.
    let mut changes = cache.changes();
    disconnect(&client, &wire).await;
    assert_eq!(cache.current(ROOT).unwrap(), None);
    assert!(cache.get(ROOT).is_some(), "the cache keeps the last known state");
    wire.admit();
    state_is(&client, State::Connected).await;
    assert_eq!(next(&mut changes).await, "Resynced");
    assert!(cache.current(ROOT).unwrap().is_some());
}

/// Creates a runtime whose tasks run only during a call of `block_on`.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Outdated data is older than what the session has already read. A watch event arrives before any
/// reply that shows the change. But the caller that gets such a reply can run before the task of
/// the cache has handled the event.
#[test]
fn the_method_current_never_returns_outdated_data() {
    let (cache_runtime, client_runtime) = (runtime(), runtime());
    let (_fixture, client, other) = client_runtime.block_on(async {
        let fixture = Fixture::start().await;
        let (client, other) = (fixture.connect().await, fixture.connect().await);
        make(&other, &[ROOT, "/cached/a"]).await;
        (fixture, client, other)
    });
    // The cache's task runs only in its own runtime, and the client's task only in the other one.
    // Moves the task of the cache into the runtime in which it is started.
    let wrap = |task| tokio::spawn(task).map(Result::unwrap).boxed();
    let hooks = replace_hooks(Some(Hooks { wrap, link: |options, _| options, on_error: || {} }));
    let starting = cache_runtime.spawn(Cache::tree(&client, ROOT).start());
    let has_started = (0..100_000).any(|_| {
        client_runtime.block_on(soon(client.sync("/"))).unwrap();
        cache_runtime.block_on(tokio::task::yield_now());
        starting.is_finished()
    });
    assert!(has_started, "the cache does not start");
    let cache = cache_runtime.block_on(starting).unwrap().unwrap();
    replace_hooks(hooks);
    let current = |path| cache.current(path).unwrap();
    assert_eq!(*current(ROOT).unwrap().node.unwrap().data, *ROOT.as_bytes());
    let stat = client_runtime.block_on(async {
        let stat = soon(other.set_data(ROOT, "new", Version::ANY)).await.unwrap();
        soon(client.sync("/")).await.unwrap();
        assert_eq!(soon(client.get_data(ROOT)).await.unwrap().0, "new");
        stat
    });
    assert_eq!(current(ROOT), None, "the session has seen a newer state");
    assert!(current("/cached/a").is_some(), "this node has not changed");
    let is_current = (0..100_000).any(|_| {
        cache_runtime.block_on(tokio::task::yield_now());
        client_runtime.block_on(client.sync("/")).unwrap();
        current(ROOT).is_some()
    });
    assert!(is_current, "the cache does not catch up");
    let Current { node, zxid } = current(ROOT).unwrap();
    assert_eq!(*node.unwrap().data, *b"new");
    assert!(zxid >= stat.mzxid);
}

/// The cache must check each node first. After a reconnect, the client is already in the state
/// `Connected` when the watch reports the gap, and the task of the cache can handle the gap even
/// later.
#[test]
fn no_cached_node_is_current_right_after_a_reconnect() {
    let (cache_runtime, client_runtime) = (runtime(), runtime());
    let (_fixture, client, wire, other) = client_runtime.block_on(async {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let other = fixture.connect().await;
        make(&other, &[ROOT]).await;
        (fixture, client, wire, other)
    });
    let starting = cache_runtime.spawn(Cache::node(&client, ROOT).jitter(Duration::ZERO).start());
    let began_at = client.runtime().now();
    let turn = || {
        assert!(began_at.elapsed() < GUARD, "the cache does not become current");
        client_runtime.block_on(soon(client.sync("/"))).unwrap();
        cache_runtime.block_on(tokio::task::yield_now());
    };
    while !starting.is_finished() {
        turn();
    }
    let cache = cache_runtime.block_on(starting).unwrap().unwrap();
    let current = || cache.current(ROOT).unwrap();
    assert!(current().is_some());
    client_runtime.block_on(async {
        disconnect(&client, &wire).await;
        soon(other.set_data(ROOT, "new", Version::ANY)).await.unwrap();
        wire.admit();
        let mut states = client.states();
        while soon(states.next()).await.unwrap().state != State::Connected {
            assert_eq!(cache.current(ROOT).unwrap(), None);
        }
        assert_eq!(cache.current(ROOT).unwrap(), None, "the node was not checked yet");
    });
    while current().is_none() {
        turn();
    }
    assert_eq!(*current().unwrap().node.unwrap().data, *b"new");
}

/// After the pause, the caller can run before the client has noticed how much time has passed.
#[tokio::test(start_paused = true)]
async fn no_cached_node_is_current_after_a_long_pause_of_the_process() {
    let server = znode_testing::TestingServer::start().await.unwrap();
    let options = ConnectOptions::new()
        .session_timeout(Duration::from_secs(30))
        .connector(server.connector());
    let client = options.connect(&server.connect_string()).await.unwrap();
    client.create(ROOT, "", CreateMode::Persistent).await.unwrap();
    let cache = Cache::node(&client, ROOT).start().await.unwrap();
    // Pings are enough to keep the cache current.
    tokio::time::sleep(Duration::from_secs(3600)).await; // virtual: the clock is paused
    assert!(cache.current(ROOT).unwrap().is_some());
    tokio::time::advance(Duration::from_secs(21)).now_or_never();
    assert_eq!(client.liveness().0.state, State::Connected, "no task has noticed the pause");
    assert_eq!(cache.current(ROOT).unwrap(), None);
}

#[tokio::test]
async fn a_cache_returns_an_error_for_paths_that_it_does_not_cover() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make(&client, &[ROOT, "/cached/a", "/cached/a/b", "/cachedtoo"]).await;
    let node = start(Cache::node(&client, ROOT)).await;
    let children = start(Cache::children(&client, ROOT)).await;
    let tree = start(Cache::tree(&client, ROOT)).await;
    for (cache, path) in [
        (&node, "/cached/a"),
        (&children, ROOT),
        (&children, "/cached/a/b"),
        (&tree, "/cachedtoo"),
        (&tree, "/"),
    ] {
        let waited = soon(cache.get_at_least(path, Zxid(1))).await.unwrap_err();
        for error in [cache.current(path).unwrap_err(), waited] {
            assert_eq!((error.kind(), error.path()), (RecipeErrorKind::InvalidArgument, path));
            let held = std::error::Error::source(&error).unwrap().to_string();
            assert!(held.contains(ROOT), "{held}");
        }
        assert_eq!(cache.get(path), None);
    }
    let error = tree.current("/cached//a").unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
    for path in ["/cached/a/b", "/cached/none"] {
        let there = soon(client.exists(path)).await.unwrap().is_some();
        assert_eq!(tree.current(path).unwrap().unwrap().node.is_some(), there);
    }
}

#[tokio::test]
async fn a_cache_fails_if_there_are_more_nodes_than_its_limit_allows() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    for path in ["cached", "/a//b"] {
        let error = soon(Cache::tree(&client, path).start()).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::InvalidPath, path));
    }
    make(&client, &[ROOT, "/cached/a", "/cached/b"]).await;
    let error = soon(Cache::tree(&client, ROOT).nodes_max(2).start()).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::Exhausted);
    let cache = soon(Cache::tree(&client, ROOT).nodes_max(3).start()).await.unwrap();
    let mut changes = cache.changes();
    make(&client, &["/cached/c"]).await;
    assert_eq!(next(&mut changes).await, "created /cached/c /cached/c");
    assert_eq!(next(&mut changes).await, "Exhausted");
    assert!(soon(changes.next()).await.is_none());
    assert_eq!(cache.failure().unwrap().kind(), RecipeErrorKind::Exhausted);
    assert_eq!(next(&mut cache.changes()).await, "Exhausted");
    make(&client, &["/sealed"]).await;
    let acl = [Acl::new(znode::Perms::ADMIN, "world", "anyone").unwrap()];
    soon(client.set_acl("/sealed", &acl, Version::ANY)).await.unwrap();
    let error = soon(Cache::node(&client, "/sealed").start()).await.unwrap_err();
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
    // The cache ends with its session, and reports that.
    let cache = soon(Cache::node(&client, ROOT).start()).await.unwrap();
    let mut changes = cache.changes();
    fixture.end_session(&client, &wire).await;
    assert_eq!(next(&mut changes).await, "Client");
    assert!(cache.failure().unwrap().is_session_over());
    assert!(cache.current(ROOT).unwrap_err().is_session_over());
    let seen = soon(cache.get_at_least(ROOT, Zxid(i64::MAX))).await;
    assert!(seen.unwrap_err().is_session_over());
}

/// One of several children has an ACL that does not let the cache read it.
#[tokio::test]
async fn a_cache_omits_nodes_without_read_permission() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT, "/cached/a", "/cached/sealed", "/cached/sealed/below", "/cached/z"]).await;
    let sealed = [Acl::new(znode::Perms::ADMIN, "world", "anyone").unwrap()];
    soon(other.set_acl("/cached/sealed", &sealed, Version::ANY)).await.unwrap();
    let cache = start(Cache::tree(&client, ROOT)).await;
    let children = start(Cache::children(&client, ROOT)).await;
    assert_eq!(paths(&cache), [ROOT, "/cached/a", "/cached/z"]);
    assert_eq!(paths(&children), ["/cached/a", "/cached/z"]);
    assert_eq!(
        (cache.unreadable_paths().len(), &*cache.unreadable_paths()[0]),
        (1, "/cached/sealed")
    );
    assert_eq!(
        (cache.get("/cached/sealed"), cache.current("/cached/sealed").unwrap()),
        (None, None)
    );
    let error = soon(cache.get_at_least("/cached/sealed", Zxid(1))).await.unwrap_err();
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
    let mut changes = cache.changes();
    make(&other, &["/cached/b"]).await;
    assert_eq!(next(&mut changes).await, "created /cached/b /cached/b");
    // Meanwhile one node becomes unreadable, and another one readable. The cache notices both after
    // the reconnect.
    disconnect(&client, &wire).await;
    soon(other.set_data("/cached/z", "secret", Version::ANY)).await.unwrap();
    soon(other.set_acl("/cached/z", &sealed, Version::ANY)).await.unwrap();
    soon(other.set_acl("/cached/sealed", &[Acl::open()], Version::ANY)).await.unwrap();
    wire.admit();
    let mut reported = Vec::new();
    while reported.last().is_none_or(|last| last != "Resynced") {
        reported.push(next(&mut changes).await);
    }
    reported.sort();
    let found = "created /cached/sealed /cached/sealed";
    let below = "created /cached/sealed/below /cached/sealed/below";
    assert_eq!(reported, ["Resynced", found, below, "deleted /cached/z /cached/z"]);
    assert_eq!(cache.unreadable_paths(), [Arc::from("/cached/z")]);
    assert_eq!(cache.failure().map(|failure| failure.kind()), None);
}

/// Older servers accept names with control characters. One such node must not end the cache.
#[tokio::test]
async fn a_cache_omits_nodes_whose_names_the_client_refuses() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT, "/cached/a", "/cached/odd-name", "/cached/z"]).await;
    wire.rename("odd-name", "odd\u{7f}name");
    let cache = start(Cache::tree(&client, ROOT)).await;
    assert_eq!(paths(&cache), [ROOT, "/cached/a", "/cached/z"]);
    assert_eq!(cache.unreadable_paths(), [Arc::from("/cached/odd\u{7f}name")]);
    let mut changes = cache.changes();
    soon(other.set_data("/cached/odd-name", "new", Version::ANY)).await.unwrap();
    make(&other, &["/cached/b"]).await;
    assert_eq!(next(&mut changes).await, "created /cached/b /cached/b");
}

#[tokio::test]
async fn a_cache_omits_nodes_whose_data_cannot_be_decompressed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await.with_compression();
    make(&client, &[ROOT, "/cached/a"]).await;
    let plain = fixture.connect().await;
    make(&plain, &["/cached/b"]).await;
    make(&client, &["/cached/b/c"]).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    assert_eq!(paths(&cache), [ROOT, "/cached/a", "/cached/b/c"]);
    assert_eq!(cache.unreadable_paths(), [Arc::from("/cached/b")]);
    let error = soon(cache.get_at_least("/cached/b", Zxid(1))).await.unwrap_err();
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::InvalidData));
    let mut changes = cache.changes();
    soon(client.set_data("/cached/b", "new", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut changes).await, "created /cached/b new");
    soon(plain.set_data("/cached/a", "plain", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut changes).await, "deleted /cached/a /cached/a");
    soon(plain.delete("/cached/a", Version::ANY)).await.unwrap();
    make(&client, &["/cached/a"]).await;
    assert_eq!(next(&mut changes).await, "created /cached/a /cached/a");
    assert_eq!(cache.unreadable_paths(), Vec::<Arc<str>>::new());
}

/// Other code with the same session removes the watch.
#[tokio::test]
async fn a_cache_sets_its_removed_watch_again_and_misses_no_change() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    make(&other, &[ROOT]).await;
    let cache = start(Cache::tree(&client, ROOT)).await;
    let mut changes = cache.changes();
    soon(client.remove_watches(ROOT, WatcherType::Any)).await.unwrap();
    make(&other, &["/cached/a"]).await;
    let mut reported = Vec::new();
    while reported.len() < 2 {
        reported.push(next(&mut changes).await);
    }
    reported.sort();
    assert_eq!(reported, ["Resynced", "created /cached/a /cached/a"]);
}

/// The stream yields `CacheChange::Lagged`.
#[tokio::test]
async fn a_slow_reader_is_notified_of_missed_changes() {
    const NODES: usize = 100;

    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    make(&other, &[ROOT]).await;
    make_children(&other, NODES).await;
    let cache = start(Cache::children(&client, ROOT)).await;
    let (mut lazy, mut changes) = (cache.changes(), cache.changes());
    for round in 0..101 {
        let data = round.to_string();
        let write = |number| Op::set_data(format!("{ROOT}/{number}"), &data, Version::ANY);
        soon(other.multi((0..NODES).map(write).collect::<Vec<_>>())).await.unwrap();
        // Wait until the cache has read these writes. Otherwise it could combine several writes.
        for _ in 0..NODES {
            next(&mut changes).await;
        }
    }
    // The nodes do not change from here on.
    let mut count = 0;
    loop {
        match soon(lazy.next()).await.unwrap().unwrap() {
            CacheChange::Changed { .. } => count += 1,
            CacheChange::Lagged => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(count, 10_000);
    soon(other.set_data("/cached/0", "last", Version::ANY)).await.unwrap();
    assert_eq!(next(&mut lazy).await, "changed /cached/0 last");
}

#[tokio::test]
async fn the_start_of_a_cache_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT, "/cached/a"]).await;
    for is_cut in [false, true] {
        for pending in 1..100 {
            let (client, wire) = fixture.connect_wired().await;
            if is_cut {
                wire.cut_before_reply(OpCode::AddWatch);
            }
            let started = soon(drop_at(pending, Cache::tree(&client, ROOT).start())).await;
            let is_complete = started.is_some();
            if let Some(cache) = started {
                let held: BTreeMap<_, _> = cache
                    .unwrap()
                    .nodes()
                    .into_iter()
                    .map(|node| (node.path.clone(), node))
                    .collect();
                assert_eq!(held.len(), 2);
            }
            soon(async {
                while !fixture.watched().await.is_empty() {
                    other.sync("/").await.unwrap();
                }
            })
            .await;
            if is_complete {
                break;
            }
        }
    }
}

#[tokio::test]
async fn the_future_of_get_at_least_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    make(&other, &[ROOT, "/elsewhere"]).await;
    let cache = start(Cache::node(&client, ROOT)).await;
    for is_cut in [false, true] {
        let mut complete = 0;
        for pending in 1..100 {
            if is_cut {
                wire.cut_before_reply(OpCode::Sync);
            }
            // The cache does not watch this node, so it must ask the server about the transaction.
            let stat = soon(other.set_data("/elsewhere", "", Version::ANY)).await.unwrap();
            let node = soon(drop_at(pending, cache.get_at_least(ROOT, stat.mzxid))).await;
            complete += usize::from(node.is_some_and(|node| node.unwrap().is_some()));
            // The next call is not delayed.
            let stat = soon(other.set_data(ROOT, pending.to_string(), Version::ANY)).await.unwrap();
            let node = soon(cache.get_at_least(ROOT, stat.mzxid)).await.unwrap().unwrap();
            assert_eq!(*node.data, *pending.to_string().as_bytes());
            // The cut may only happen at the `sync` of the second call. After that, only the
            // cache's own watch is left.
            let settled = async {
                while fixture.watched().await.len() != 1 {
                    other.sync("/").await.unwrap();
                }
            };
            soon(settled).await;
            if complete > 0 {
                break;
            }
        }
        assert_eq!(complete, 1);
    }
    drop(cache);
    soon(async {
        while !fixture.watched().await.is_empty() {
            other.sync("/").await.unwrap();
        }
    })
    .await;
}

//! Caches of a part of a tree, and caches without data.

use std::time::Duration;

use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Op, Version, Zxid};
use znode_recipes::{Cache, CacheBuilder, CacheChange, CacheChanges, RecipeErrorKind};

use crate::fixture::{Fixture, disconnect, soon, supervise};

const ROOT: &str = "/cached";
const TREE: [&str; 9] = [
    ROOT,
    "/cached/a",
    "/cached/a/x",
    "/cached/a/x/deep",
    "/cached/b",
    "/cached/b/y",
    "/cached/c",
    "/cached/c/many",
    "/cached/c/z",
];

async fn create(client: &Client, paths: &[&str], data: &str) {
    for path in paths {
        soon(client.create(path, data, CreateMode::Persistent)).await.unwrap();
    }
}

async fn start(builder: CacheBuilder) -> Cache {
    soon(builder.jitter(Duration::ZERO).start()).await.unwrap()
}

fn paths(cache: &Cache) -> Vec<String> {
    cache.nodes().iter().map(|node| node.path.to_string()).collect()
}

/// Returns the next change as text, with the version of the node.
async fn next(changes: &mut CacheChanges) -> String {
    let change = soon(changes.recv()).await.unwrap().unwrap();
    match change.node() {
        Some(node) => format!("{change}, version {}", node.stat.version),
        None => change.to_string(),
    }
}

/// Excludes `/cached/b`, all nodes below `/cached/c`, and all nodes that are more than two levels
/// deep.
fn selected(tree: CacheBuilder) -> CacheBuilder {
    tree.accept_child(|path| path != "/cached/b")
        .traverse_children(|path| path != "/cached/c")
        .depth_max(2)
}

#[tokio::test]
async fn a_cache_neither_stores_nor_reports_excluded_nodes() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    create(&other, &TREE, "old").await;
    let cache = start(selected(Cache::tree(&client, ROOT))).await;
    let expected = [ROOT, "/cached/a", "/cached/a/x", "/cached/c"];
    assert_eq!(paths(&cache), expected);
    let mut changes = cache.changes();
    for path in TREE {
        soon(other.set_data(path, "new", Version::ANY)).await.unwrap();
    }
    create(&other, &["/cached/b/new", "/cached/c/new", "/cached/a/x/new", "/cached/new"], "").await;
    let mut reported = Vec::new();
    for _ in 0..expected.len() + 1 {
        reported.push(next(&mut changes).await);
    }
    reported.sort();
    let mut changed = expected.map(|path| format!("changed: {path}, version 1")).to_vec();
    changed.push("created: /cached/new, version 0".to_owned());
    assert_eq!(reported, changed);
    soon(other.delete_all("/cached/b")).await.unwrap();
    soon(other.delete_all("/cached/c")).await.unwrap();
    assert_eq!(next(&mut changes).await, "deleted: /cached/c, version 1");
    assert_eq!(cache.get("/cached/b"), None);
    let error = cache.current("/cached/b/y").unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    let error = soon(cache.get_at_least("/cached/a/x/deep", Zxid(1))).await.unwrap_err();
    assert!(error.to_string().contains("to a depth of 2"), "{error}");
}

/// Such nodes use no memory, either.
#[tokio::test]
async fn a_cache_sends_no_requests_for_excluded_nodes() {
    const COUNT: usize = 1_000;
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    create(&other, &TREE, "").await;
    for parent in ["/cached/b", "/cached/c/many", "/cached/a/x/deep"] {
        let path = |number| format!("{parent}/{number}");
        let create = |number| Op::create(path(number), "", CreateMode::Persistent);
        soon(other.multi((0..COUNT).map(create).collect::<Vec<_>>())).await.unwrap();
    }
    let (client, wire) = fixture.connect_wired().await;
    // The cache would end if it had more nodes than this.
    let cache = start(selected(Cache::tree(&client, ROOT)).nodes_max(4)).await;
    assert_eq!(paths(&cache).len(), 4);
    // The watch, and at most two reads for each node.
    assert!(wire.requests() < 10, "{} requests", wire.requests());
    let shallow = start(Cache::tree(&client, ROOT).depth_max(0)).await;
    assert_eq!(paths(&shallow), [ROOT]);
}

#[tokio::test]
async fn cache_can_follow_nodes_without_reading_their_data() {
    const LEN: usize = 100_000;
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    create(&other, &TREE, &"x".repeat(LEN)).await;
    let cache = start(Cache::tree(&client, ROOT).without_data()).await;
    assert_eq!(paths(&cache), TREE);
    for node in cache.nodes() {
        assert_eq!((node.data.len(), node.stat.data_length), (0, 100_000), "{}", node.path);
    }
    let mut changes = cache.changes();
    for version in 1..=3 {
        let stat = soon(other.set_data("/cached/a", "short", Version::ANY)).await.unwrap();
        assert_eq!(next(&mut changes).await, format!("changed: /cached/a, version {version}"));
        let node = soon(cache.get_at_least("/cached/a", stat.mzxid)).await.unwrap().unwrap();
        assert_eq!((node.data.len(), node.stat), (0, stat));
    }
    disconnect(&client, &wire).await;
    soon(other.set_data("/cached/a", "short", Version::ANY)).await.unwrap();
    soon(other.delete("/cached/b/y", Version::ANY)).await.unwrap();
    wire.admit();
    let mut missed = [next(&mut changes).await, next(&mut changes).await];
    missed.sort();
    assert_eq!(missed, ["changed: /cached/a, version 4", "deleted: /cached/b/y, version 0"]);
    assert_eq!(next(&mut changes).await, "the cache is up to date again");
    assert_eq!(wire.count(OpCode::GetData), 0);
    assert!(client.stats().bytes_received < LEN as u64, "data was read");
}

#[tokio::test]
async fn cache_excludes_the_same_nodes_in_the_next_session() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    create(&other, &TREE, "").await;
    let tree = Cache::supervised_tree(&supervisor, ROOT);
    let cache = start(selected(tree).without_data()).await;
    let mut changes = cache.changes();
    fixture.end_session(&supervisor.client(), &wire).await;
    let interrupted = soon(changes.recv()).await.unwrap().unwrap();
    assert!(matches!(interrupted, CacheChange::Interrupted { .. }), "{interrupted}");
    create(&other, &["/cached/b/new", "/cached/c/new", "/cached/a/new"], "").await;
    let mut reported = Vec::new();
    while !reported.contains(&"created: /cached/a/new, version 0".to_owned()) {
        reported.push(next(&mut changes).await);
    }
    assert!(!reported.iter().any(|change| change.contains("/new") && !change.contains("/a/")));
    assert_eq!(paths(&cache), [ROOT, "/cached/a", "/cached/a/new", "/cached/a/x", "/cached/c"]);
    assert_eq!(wire.count(OpCode::GetData), 0);
}

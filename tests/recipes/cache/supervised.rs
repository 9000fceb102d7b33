//! Caches that continue in the next session of their supervisor.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use znode::{
    Acl, Client, ConnectOptions, Connecting, Connector, CreateMode, ErrorKind, HostPort, Perms,
    Supervisor, Version, Zxid,
};
use znode_recipes::{Cache, CacheBuilder, CacheChange, CacheChanges, CachedNode, RecipeErrorKind};
use znode_testing::{ClusterSpec, InstanceSpec, MemoryConnector, TestingCluster, TestingServer};

use crate::fixture::{Fixture, disconnect, expire, is_pending, short, soon, supervise};

const ROOT: &str = "/cached";

async fn create(client: &Client, path: &str, data: &str) {
    soon(client.create(path, data, CreateMode::Persistent)).await.unwrap();
}

async fn start(builder: CacheBuilder) -> Cache {
    soon(builder.jitter(Duration::ZERO).start()).await.unwrap()
}

fn describe_node(node: &CachedNode) -> String {
    format!("{} {}", node.path, String::from_utf8_lossy(&node.data))
}

fn describe(change: Result<CacheChange, znode_recipes::RecipeError>) -> String {
    match change {
        Ok(CacheChange::Created(node)) => format!("created {}", describe_node(&node)),
        Ok(CacheChange::Changed { after, .. }) => format!("changed {}", describe_node(&after)),
        Ok(CacheChange::Deleted(node)) => format!("deleted {}", describe_node(&node)),
        Ok(CacheChange::Interrupted { error, .. }) => {
            format!("interrupted, session over: {}", error.is_session_over())
        }
        Ok(CacheChange::Resumed { generation, .. }) => format!("resumed {generation}"),
        Ok(other) => format!("{other:?}"),
        Err(error) => format!("ended, session over: {}", error.is_session_over()),
    }
}

async fn next(changes: &mut CacheChanges) -> String {
    soon(changes.next()).await.map_or_else(|| "end".to_owned(), describe)
}

/// Returns the sorted changes up to `Resynced`.
async fn missed(changes: &mut CacheChanges) -> Vec<String> {
    let mut missed = Vec::new();
    loop {
        match next(changes).await {
            last if last == "Resynced" => break,
            last if last == "end" => panic!("the changes have ended after {missed:?}"),
            change => missed.push(change),
        }
    }
    missed.sort();
    missed
}

fn paths(cache: &Cache) -> Vec<String> {
    cache.nodes().iter().map(|node| node.path.to_string()).collect()
}

/// In the next session, the cache reports the changes that it has missed.
#[tokio::test]
async fn cache_returns_known_nodes_while_there_is_no_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let other = fixture.connect().await;
    for path in [ROOT, "/cached/a", "/cached/b", "/cached/c", "/cached/d"] {
        create(&other, path, "first").await;
    }
    let caches = [
        start(Cache::supervised_node(&supervisor, ROOT)).await,
        start(Cache::supervised_children(&supervisor, ROOT)).await,
        start(Cache::supervised_tree(&supervisor, ROOT)).await,
    ];
    let before = caches.each_ref().map(Cache::nodes);
    assert_eq!(before.each_ref().map(Vec::len), [1, 4, 5]);
    assert!(caches.iter().all(Cache::is_current));
    let mut changes = caches.each_ref().map(Cache::changes);

    expire(&supervisor.client(), &wire).await;
    for changes in &mut changes {
        assert_eq!(next(changes).await, "interrupted, session over: true");
    }
    soon(other.set_data(ROOT, "second", Version::ANY)).await.unwrap();
    soon(other.set_data("/cached/a", "second", Version::ANY)).await.unwrap();
    soon(other.delete("/cached/b", Version::ANY)).await.unwrap();
    // The node is replaced by another one with the same version and data.
    soon(other.delete("/cached/c", Version::ANY)).await.unwrap();
    create(&other, "/cached/c", "first").await;
    create(&other, "/cached/e", "first").await;
    for (cache, before) in caches.iter().zip(before) {
        assert_eq!(cache.nodes(), before);
        let path = &before[0].path;
        assert_eq!(cache.get(path).as_ref(), Some(&before[0]));
        assert_eq!((cache.is_current(), cache.current(path).unwrap()), (false, None));
        assert!(cache.failure().is_none());
    }

    wire.admit();
    let of_children = [
        "changed /cached/a second",
        "created /cached/c first",
        "created /cached/e first",
        "deleted /cached/b first",
        "deleted /cached/c first",
    ];
    let of_root = ["changed /cached second"];
    let expected = [of_root.to_vec(), of_children.to_vec(), [&of_root[..], &of_children].concat()];
    for (changes, expected) in changes.iter_mut().zip(expected) {
        assert_eq!(next(changes).await, "resumed 1");
        assert_eq!(missed(changes).await, expected);
    }
    for cache in &caches {
        let current = cache.current(&cache.nodes()[0].path).unwrap().unwrap();
        assert!(cache.is_current() && current.node.is_some());
    }
    assert_eq!(paths(&caches[1]), ["/cached/a", "/cached/c", "/cached/d", "/cached/e"]);
    soon(other.set_data("/cached/d", "third", Version::ANY)).await.unwrap();
    for changes in &mut changes[1..] {
        assert_eq!(next(changes).await, "changed /cached/d third");
    }
}

#[tokio::test]
async fn cache_does_not_read_unchanged_data_again_in_the_next_session() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    create(&other, ROOT, "not a short one").await;
    for number in 0..20 {
        create(&other, &format!("{ROOT}/{number}"), "not a short one").await;
    }
    let cache = start(Cache::supervised_tree(&supervisor, ROOT)).await;
    let reads = || {
        use znode::proto::OpCode::{GetData, MultiRead};
        [GetData, MultiRead].map(|op| wire.count(op))
    };
    let before = reads();
    let mut changes = cache.changes();
    for generation in 1..=3 {
        fixture.end_session(&supervisor.client(), &wire).await;
        assert_eq!(next(&mut changes).await, "interrupted, session over: true");
        assert_eq!(next(&mut changes).await, format!("resumed {generation}"));
        assert_eq!(next(&mut changes).await, "Resynced");
        assert_eq!(reads(), before);
    }
}

/// `get_at_least` returns data that is new enough without waiting.
#[tokio::test]
async fn caller_can_wait_until_the_cache_has_newer_data() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let other = fixture.connect().await;
    create(&other, ROOT, "first").await;
    let cache = start(Cache::supervised_node(&supervisor, ROOT)).await;
    let mut newest = Zxid(0);
    for round in 0..3 {
        let seen = cache.current(ROOT).unwrap().unwrap().zxid;
        assert!(seen >= newest, "{seen} is older than {newest}");
        newest = seen;
        let mut changes = cache.changes();
        expire(&supervisor.client(), &wire).await;
        assert_eq!(next(&mut changes).await, "interrupted, session over: true");
        let mut known = pin!(cache.get_at_least(ROOT, seen));
        assert!(!is_pending(&mut known), "the answer is in memory");
        let data = round.to_string();
        let written = soon(other.set_data(ROOT, &data, Version::ANY)).await.unwrap().mzxid;
        let mut waiting = pin!(cache.get_at_least(ROOT, written));
        assert!(is_pending(&mut waiting));
        wire.admit();
        let node = soon(waiting).await.unwrap().unwrap();
        assert_eq!((&*node.data, node.stat.mzxid), (data.as_bytes(), written));
        missed(&mut changes).await;
    }
    let error = soon(cache.get_at_least(ROOT, Zxid(i64::MAX))).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
}

#[tokio::test]
async fn cache_that_is_started_without_a_session_starts_in_the_next_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let other = fixture.connect().await;
    create(&other, ROOT, "first").await;
    expire(&supervisor.client(), &wire).await;
    let mut starting = pin!(Cache::supervised_tree(&supervisor, ROOT).start());
    assert!(is_pending(&mut starting));
    wire.admit();
    let cache = soon(starting).await.unwrap();
    assert!(cache.is_current());
    assert_eq!(paths(&cache), [ROOT]);
}

#[tokio::test]
async fn cache_continues_when_its_node_becomes_readable_again() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    create(&other, ROOT, "first").await;
    let sealed = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    let cache = start(Cache::supervised_node(&supervisor, ROOT)).await;
    let mut changes = cache.changes();
    disconnect(&supervisor.client(), &wire).await;
    soon(other.set_data(ROOT, "second", Version::ANY)).await.unwrap();
    soon(other.set_acl(ROOT, &sealed, Version::ANY)).await.unwrap();
    wire.admit();
    assert_eq!(next(&mut changes).await, "interrupted, session over: false");
    assert_eq!(*cache.get(ROOT).unwrap().data, *b"first");
    assert_eq!((cache.is_current(), cache.current(ROOT).unwrap()), (false, None));
    let error = soon(Cache::supervised_node(&supervisor, ROOT).start()).await.unwrap_err();
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
    soon(other.set_acl(ROOT, &[Acl::open()], Version::ANY)).await.unwrap();
    // The cache has tried again and again, but has reported the refusal only once.
    assert_eq!(next(&mut changes).await, "changed /cached second");
    assert_eq!(next(&mut changes).await, "Resynced");
    assert!(cache.is_current());
}

#[tokio::test]
async fn cache_still_returns_its_nodes_after_its_supervisor_was_closed() {
    let fixture = Fixture::start().await;
    let (supervisor, _wire) = supervise(&fixture, ConnectOptions::new()).await;
    let other = fixture.connect().await;
    create(&other, ROOT, "first").await;
    let cache = start(Cache::supervised_tree(&supervisor, ROOT)).await;
    let mut changes = cache.changes();
    soon(supervisor.close()).await.unwrap();
    for expected in ["interrupted, session over: true", "ended, session over: true", "end"] {
        assert_eq!(next(&mut changes).await, expected);
    }
    assert!(cache.failure().unwrap().is_session_over());
    assert!(cache.current(ROOT).unwrap_err().is_session_over());
    assert_eq!((paths(&cache), cache.is_current()), (vec![ROOT.to_owned()], false));
    let late = soon(Cache::supervised_tree(&supervisor, ROOT).start()).await;
    assert!(late.unwrap_err().is_session_over());
}

#[tokio::test]
async fn dropped_cache_leaves_no_watch_in_any_session() {
    let fixture = Fixture::start().await;
    let (supervisor, wire) = supervise(&fixture, ConnectOptions::new()).await;
    create(&supervisor.client(), ROOT, "").await;
    let cache = start(Cache::supervised_tree(&supervisor, ROOT)).await;
    let mut changes = cache.changes();
    fixture.end_session(&supervisor.client(), &wire).await;
    missed(&mut changes).await;
    assert_eq!(fixture.watched().await.len(), 1);
    drop(cache);
    assert_eq!(next(&mut changes).await, "end");
    soon(async {
        while !fixture.watched().await.is_empty() {
            supervisor.client().sync("/").await.unwrap();
        }
    })
    .await;
}

/// A connector to one server, which the test can replace by another server.
#[derive(Debug, Clone)]
pub(crate) struct Replaceable(Arc<Mutex<MemoryConnector>>);

impl Connector for Replaceable {
    fn connect(&self, host: &HostPort) -> Connecting {
        self.0.lock().unwrap().connect(host)
    }
}

impl Replaceable {
    pub(crate) fn new(server: &TestingServer) -> Self {
        Self(Arc::new(Mutex::new(server.connector())))
    }

    pub(crate) fn replace(&self, server: &TestingServer) {
        *self.0.lock().unwrap() = server.connector();
    }
}

/// A server opens a local session without asking the leader. So this server possibly lacks
/// transactions that the previous session has seen.
#[tokio::test(start_paused = true)]
async fn cache_shows_no_older_data_if_the_next_session_is_on_an_outdated_server() {
    let patient = InstanceSpec::new().tick(Duration::from_secs(2));
    let spec = ClusterSpec::new(3).each(patient).local_sessions(true);
    let cluster = TestingCluster::start_with(spec).await.unwrap();
    let leader = cluster.leader().await;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).unwrap();
    let servers = Replaceable::new(cluster.server(leader));
    let options = ConnectOptions::new().connector(servers.clone());
    let supervisor = Supervisor::connect(options, &cluster.connect_string()).await.unwrap();
    let client = cluster.server(leader).connect().await.unwrap();
    client.create(ROOT, "first", CreateMode::Persistent).await.unwrap();
    let cache = start(Cache::supervised_node(&supervisor, ROOT)).await;
    let mut changes = cache.changes();
    cluster.slow_link(leader, follower, Duration::from_secs(3));
    client.set_data(ROOT, "second", Version::ANY).await.unwrap();
    assert_eq!(next(&mut changes).await, "changed /cached second");
    servers.replace(cluster.server(follower));
    supervisor.client().close().await.unwrap();
    for expected in ["interrupted, session over: true", "resumed 1", "Resynced"] {
        assert_eq!(next(&mut changes).await, expected);
    }
    assert_eq!(*cache.current(ROOT).unwrap().unwrap().node.unwrap().data, *b"second");
}

/// The new server starts without data, and uses the zxids of the lost transactions for other
/// changes.
#[tokio::test(start_paused = true)]
async fn cache_replaces_its_nodes_if_the_ensemble_has_lost_its_data() {
    let (first, second) =
        (TestingServer::start().await.unwrap(), TestingServer::start().await.unwrap());
    // Both servers give the same id to their first session. If the supervisor had this session, it
    // would close that of the other client, because it closes its own old session.
    let client = first.connect().await.unwrap();
    let servers = Replaceable::new(&first);
    // The client gives up its session after twice this time, which must be within the wait below.
    let options = ConnectOptions::new().session_timeout(Duration::from_secs(10));
    let options = options.connector(servers.clone());
    let supervisor = Supervisor::connect(options, &first.connect_string()).await.unwrap();
    for path in [ROOT, "/cached/a", "/cached/b", "/cached/c"] {
        client.create(path, "old", CreateMode::Persistent).await.unwrap();
    }
    let cache = Cache::supervised_tree(&supervisor, ROOT).start().await.unwrap();
    let mut changes = cache.changes();
    let client = second.connect().await.unwrap();
    for path in [ROOT, "/cached/b"] {
        client.create(path, "new", CreateMode::Persistent).await.unwrap();
    }
    servers.replace(&second);
    first.stop().await;
    soon(async {
        loop {
            match changes.next().await.unwrap().unwrap() {
                CacheChange::Resynced => break,
                CacheChange::Interrupted { .. } => assert_eq!(cache.nodes().len(), 4),
                _ => {}
            }
        }
    })
    .await;
    let held: Vec<_> = cache.nodes().iter().map(|node| describe_node(node)).collect();
    assert_eq!(held, ["/cached new", "/cached/b new"]);
    let written = client.set_data(ROOT, "newer", Version::ANY).await.unwrap().mzxid;
    let node = cache.get_at_least(ROOT, written).await.unwrap().unwrap();
    assert_eq!(*node.data, *b"newer");
}

#[tokio::test]
async fn wait_for_a_transaction_that_does_not_exist_fails_in_the_next_session() {
    let fixture = Fixture::ignoring_stalls().await;
    let (supervisor, wire) = supervise(&fixture, short()).await;
    let cache = start(Cache::supervised_node(&supervisor, ROOT)).await;
    expire(&supervisor.client(), &wire).await;
    let mut waiting = pin!(cache.get_at_least(ROOT, Zxid(i64::MAX)));
    assert!(is_pending(&mut waiting));

    wire.admit();
    assert_eq!(soon(waiting).await.unwrap_err().kind(), RecipeErrorKind::InvalidArgument);
}

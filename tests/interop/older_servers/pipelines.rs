//! Requests that are sent without waiting for earlier replies.

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt, TryFutureExt};
use znode::{
    AddWatchMode, Client, CreateMode, Error, ErrorKind, EventType, Op, OpResult, Outcome, Parents,
    PersistentWatcher, ReadOp, Version, WatchUpdate,
};
use znode_tests::support::soon;

use super::{connect, is_since};

const PERSISTENT: CreateMode = CreateMode::Persistent;

/// Waits until the client is connected, and its earlier requests have ended.
async fn settle(client: &Client) {
    soon(client.retry_idempotent(|| client.sync("/"))).await.unwrap();
}

/// Waits for an event, and skips all other updates.
async fn until_event(updates: &mut PersistentWatcher, kind: EventType, path: &str) {
    loop {
        match soon(updates.recv()).await.expect("the watch continues") {
            WatchUpdate::Event(event) if event.kind == kind && event.path == path => break,
            _ => {}
        }
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn busy_client_loses_at_most_one_create() {
    let client = connect().await;
    for round in 0..10 {
        let path = format!("/job-{round}");
        let write = client.set_data("/", "busy", Version::ANY);
        let create = client.create(&path, "", PERSISTENT);
        let (write, create) = (soon(write).await, soon(create).await);
        if round > 0 || is_since(5) {
            assert!(write.is_ok() && create.is_ok(), "round {round}: {write:?}, {create:?}");
        }
        settle(&client).await;
        assert_eq!(soon(client.exists(&path)).await.unwrap().is_some(), create.is_ok());
    }
}

/// The first pipeline may lose its connection on a server before 3.5.
#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn reads_in_a_long_pipeline_see_the_writes_before_them() {
    let client = connect().await;
    for round in 0..3 {
        let step = |number: u32| {
            let (path, data) = (format!("/n-{round}-{number}"), number.to_string());
            let root = client.set_data("/", &data, Version::ANY);
            let (node, sync) = (client.create(&path, "", PERSISTENT), client.sync("/"));
            let child = Op::create(format!("{path}/child"), "", CreateMode::Ephemeral);
            let both = client.multi([child, Op::set_data(&path, &data, 0)]);
            let (watched, read) = (client.get_data_watched(&path), client.get_data("/"));
            async move {
                let (_, node, (), _) = (root.await?, node.await?, sync.await?, both.await?);
                let (own, stat, _watcher) = watched.await?;
                assert_eq!((stat.czxid, stat.num_children), (node.stat.czxid, 1));
                assert_eq!([own, read.await?.0], [data.as_bytes(); 2]);
                Ok::<_, Error>(())
            }
        };
        let steps: Vec<_> = (0..100).map(step).collect();
        for error in soon(join_all(steps)).await.into_iter().filter_map(Result::err) {
            assert!(round == 0 && !is_since(5), "round {round}: {error}");
            assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
        }
        settle(&client).await;
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn dropped_watchers_cost_a_busy_client_at_most_one_connection() {
    let client = connect().await;
    for round in 0..10 {
        let (_, watcher) = soon(client.exists_watched("/missing")).await.unwrap();
        let write = client.set_data("/", "busy", Version::ANY);
        drop(watcher);
        let write = soon(write).await;
        assert!(write.is_ok() || (round == 0 && !is_since(5)), "round {round}: {write:?}");
        settle(&client).await;
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn unknown_operation_behind_a_write_fails_with_unimplemented() {
    type Call = fn(&Client) -> BoxFuture<'static, Result<(), Error>>;
    let calls: [(u32, Call); 6] = [
        (5, |client| client.create("/box", "", CreateMode::Container).map_ok(drop).boxed()),
        (6, |client| client.add_watch("/", AddWatchMode::Persistent).map_ok(drop).boxed()),
        (6, |client| client.multi_read([ReadOp::get_data("/")]).map_ok(drop).boxed()),
        (6, |client| client.get_ephemerals("/").map_ok(drop).boxed()),
        (6, |client| client.get_all_children_number("/").map_ok(drop).boxed()),
        (7, |client| client.who_am_i().map_ok(drop).boxed()),
    ];
    let client = connect().await;
    for (index, (since, call)) in calls.into_iter().enumerate() {
        drop(client.set_data("/", "busy", Version::ANY));
        let failure = soon(call(&client)).await.err().map(|error| (error.kind(), error.outcome()));
        let refusal = (ErrorKind::Unimplemented, Outcome::Rejected);
        assert_eq!(failure, (!is_since(since)).then_some(refusal), "call {index}");
        settle(&client).await;
    }
}

#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn transactions_return_the_metadata_of_a_container_and_its_child() {
    let client = connect().await;
    let mode = soon(client.container_mode()).await.unwrap();
    assert_eq!(mode == CreateMode::Container, is_since(5));
    for parent in ["/first", "/second"] {
        let child = format!("{parent}/child");
        let ops = [Op::create(parent, "", mode), Op::create(&child, "xyz", CreateMode::Ephemeral)];
        let results = soon(client.multi(ops)).await.unwrap();
        let OpResult::Created(created) = &results[1] else { panic!("{results:?}") };
        let mut stat = soon(client.exists(&child)).await.unwrap().unwrap();
        (stat.ctime, stat.mtime) = (created.stat.ctime, created.stat.mtime);
        assert_eq!(created.stat, stat);
    }
}

/// Servers before 3.9 keep only the mode that was set last.
#[tokio::test]
#[ignore = "needs an older Apache ZooKeeper"]
async fn watches_of_all_modes_at_one_path_get_their_events() {
    let client = connect().await;
    let create = async |path| {
        settle(&client).await;
        soon(client.ensure_path(path, Parents::Persistent)).await.unwrap();
    };
    let (_, _, children) = soon(client.get_children_watched("/")).await.unwrap();
    let tree = soon(client.add_watch("/", AddWatchMode::PersistentRecursive)).await;
    if !is_since(6) {
        return assert_eq!(tree.unwrap_err().kind(), ErrorKind::Unimplemented);
    }
    let mut tree = tree.unwrap();
    create("/a").await;
    assert_eq!(soon(children).await.unwrap().kind, EventType::NodeChildrenChanged);
    let mut node = soon(client.add_watch("/", AddWatchMode::Persistent)).await.unwrap();
    create("/b").await;
    until_event(&mut tree, EventType::NodeCreated, "/b").await;
    until_event(&mut node, EventType::NodeChildrenChanged, "/").await;
    soon(tree.remove()).await.unwrap();
    create("/c").await;
    until_event(&mut node, EventType::NodeChildrenChanged, "/").await;
}

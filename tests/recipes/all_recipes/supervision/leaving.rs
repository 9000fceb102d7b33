//! Supervised recipes that leave during an outage, after which the server still has their session.
//! These tests run on our server only, on a paused clock.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};
use znode::{ConnectOptions, Connecting, Connector, ErrorKind, HostPort, Supervisor};
use znode_recipes::{
    CloseMode, Group, LeaderLatch, Partitioner, PersistentNode, RecipeError, TtlNode,
};
use znode_testing::{MemoryConnector, TestingServer};
use znode_tests::support::{soon, spawn};

const T: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

/// The parents of the ephemeral nodes of [`join_all_recipes`].
const EPHEMERAL: [&str; 3] = ["/group", "/tables/party", "/election"];
/// The parents of its other nodes.
const PERSISTENT: [&str; 2] = ["/static", "/leases"];

/// A call that leaves a recipe. It begins when it is first polled.
type Leave = BoxFuture<'static, Result<(), RecipeError>>;

/// Opens a limited number of connections, and then refuses all.
#[derive(Debug, Clone)]
struct Limited {
    server: MemoryConnector,
    left: Arc<AtomicUsize>,
}

impl Connector for Limited {
    fn connect(&self, host: &HostPort) -> Connecting {
        if self.left.load(Ordering::Relaxed) == 0 {
            return Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) });
        }
        self.left.fetch_sub(1, Ordering::Relaxed);
        self.server.connect(host)
    }
}

async fn start() -> (TestingServer, Supervisor, Limited) {
    let server = TestingServer::start().await.unwrap();
    let connector = Limited { server: server.connector(), left: Arc::new(usize::MAX.into()) };
    let options = ConnectOptions::new().session_timeout(T).connector(connector.clone());
    let supervisor = Supervisor::connect(options, "zk").await.unwrap();
    (server, supervisor, connector)
}

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

async fn join_all_recipes(supervisor: &Supervisor) -> Vec<Leave> {
    let member = Group::supervised(supervisor, "/group").join("a", "").await.unwrap();
    let tables = Partitioner::supervised(supervisor, "/tables", ["a"]).unwrap();
    let share = tables.join("a").await.unwrap();
    let node = PersistentNode::supervised_persistent(supervisor, "/static/a", "").unwrap();
    let lease = TtlNode::supervised(supervisor, "/leases/a", 1000 * T, "").unwrap();
    let mut calls = vec![
        member.leave().boxed(),
        share.leave().boxed(),
        node.remove().boxed(),
        lease.remove().boxed(),
    ];
    // One candidate leads, and the other one waits.
    for _ in 0..2 {
        let candidacy = LeaderLatch::supervised(supervisor, "/election").join();
        calls.push(async { Ok(candidacy.leave(CloseMode::Silent).await?) }.boxed());
    }
    pass(SECOND).await;
    calls
}

/// Returns the number of children of these nodes.
async fn count(server: &TestingServer, parents: &[&str]) -> usize {
    let client = server.connect().await.unwrap();
    let mut count = 0;
    for parent in parents {
        match client.get_children(parent).await {
            Ok(children) => count += children.len(),
            Err(error) => assert_eq!(error.kind(), ErrorKind::NoNode),
        }
    }
    count
}

#[tokio::test(start_paused = true)]
async fn leaving_fails_within_a_session_timeout_if_the_outage_lasts() {
    for down_for in [Duration::ZERO, 2 * T] {
        let (server, supervisor, _) = start().await;
        let calls = join_all_recipes(&supervisor).await;
        server.stop().await;
        pass(down_for).await;
        let results = timeout(T + SECOND, join_all(calls)).await.unwrap();
        let is_over =
            |it: &Result<(), RecipeError>| it.as_ref().is_err_and(RecipeError::is_session_over);
        assert!(results.iter().all(is_over), "{results:?}");
        assert_eq!(supervisor.close().await.unwrap_err().kind(), ErrorKind::ConnectionLoss);
        server.restart().await.unwrap();
        assert_eq!(count(&server, &EPHEMERAL).await, 4);
    }
}

#[tokio::test(start_paused = true)]
async fn leaving_is_completed_in_the_next_session() {
    let (server, supervisor, _) = start().await;
    let calls = join_all_recipes(&supervisor).await;
    server.stop().await;
    pass(2 * T).await;
    let leaving = spawn(join_all(calls));
    pass(SECOND).await;
    server.restart().await.unwrap();
    for result in soon(leaving).await.unwrap() {
        result.unwrap();
    }
    for _ in 0..2 {
        assert_eq!(count(&server, &EPHEMERAL).await + count(&server, &PERSISTENT).await, 0);
        pass(10 * T).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_are_not_created_again_after_leaving_has_failed() {
    let (server, supervisor, _) = start().await;
    let calls = join_all_recipes(&supervisor).await;
    server.stop().await;
    soon(join_all(calls)).await;
    server.restart().await.unwrap();
    soon(supervisor.next_session(0)).await.unwrap();
    pass(T).await;
    assert_eq!(count(&server, &EPHEMERAL).await, 0);
}

/// The supervisor cannot close the previous session, because no further connection can be opened.
#[tokio::test(start_paused = true)]
async fn leaving_covers_the_nodes_of_a_previous_session_that_is_still_open() {
    let (server, supervisor, connector) = start().await;
    let calls = join_all_recipes(&supervisor).await;
    let first = supervisor.client().session_id();
    connector.left.store(0, Ordering::Relaxed);
    server.stop().await;
    pass(2 * T).await;
    server.restart().await.unwrap();
    connector.left.store(1, Ordering::Relaxed);
    let next = soon(supervisor.next_session(0)).await.unwrap();
    let stat = next.client.exists("/group/a").await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, first);
    for result in soon(join_all(calls)).await {
        result.unwrap();
    }
    assert_eq!(count(&server, &EPHEMERAL).await, 0);
}

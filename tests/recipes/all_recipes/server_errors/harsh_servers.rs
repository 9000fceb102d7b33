//! Work gets done, at a limited cost, on servers that refuse requests or end sessions.

use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::timeout;
use znode::proto::OpCode;
use znode::{AddWatchMode, ConnectOptions, CreateMode, ErrorKind, Outcome, Quota, Supervisor};
use znode_recipes::{Cache, Counter, LeaderLatch, Mutex, Queue, SimpleQueue};
use znode_testing::{InstanceSpec, LostReply, TestingServer};

use crate::fixture::{Wire, soon};

async fn server(zoo_cfg: &str) -> TestingServer {
    TestingServer::start_with(InstanceSpec::new().zoo_cfg(zoo_cfg).unwrap()).await.unwrap()
}

/// Starts a supervisor whose session ends whenever it asks for a persistent watch.
async fn fragile_supervisor(server: &TestingServer) -> Supervisor {
    let wire = Wire::over(server.connector());
    wire.bind_sessions();
    wire.close_at(OpCode::AddWatch);
    Supervisor::connect(ConnectOptions::new().connector(wire), &server.connect_string())
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn delete_all_adapts_to_a_server_that_accepts_only_short_requests() {
    let server = server("jute.maxbuffer=4096").await;
    let client = server.connect().await.unwrap();
    let paths =
        ["/old".to_owned()].into_iter().chain((0..300).map(|nth| format!("/old/{nth:050}")));
    try_join_all(paths.map(|path| client.create(&path, "", CreateMode::Persistent))).await.unwrap();
    soon(client.delete_all("/old")).await.unwrap();
    assert_eq!(client.exists("/old").await.unwrap(), None);

    let too_long = format!("/{}", "n".repeat(5_000));
    let error = soon(client.delete_all(&too_long)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionLoss);
}

#[tokio::test(start_paused = true)]
async fn put_that_breaks_the_connection_fails_alone() {
    let server = server("jute.maxbuffer=4096").await;
    let queue = Queue::new(&server.connect().await.unwrap(), "/queue");
    let puts = async { tokio::join!(queue.put("a"), queue.put("b".repeat(5_000)), queue.put("c")) };
    let (before, long, after) = soon(puts).await;
    assert_eq!((before.is_ok(), long.is_ok(), after.is_ok()), (true, false, true));
    assert_eq!(queue.item_count().await.unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn supervisor_pauses_while_each_session_ends_at_once() {
    let server = server("").await;
    let supervisor = fragile_supervisor(&server).await;
    let lose_sessions = async {
        for _ in 0..40 {
            let session = supervisor.session();
            let watch = || session.client.add_watch("/", AddWatchMode::Persistent);
            session.client.retry_idempotent(watch).await.unwrap_err();
            supervisor.next_session(session.generation).await.unwrap();
        }
    };
    timeout(Duration::from_secs(10), lose_sessions).await.unwrap_err();
    assert!(supervisor.session().generation > 5);
}

#[tokio::test(start_paused = true)]
async fn cache_pauses_after_its_watch_has_ended_a_session() {
    let server = server("").await;
    let supervisor = fragile_supervisor(&server).await;
    let start = Cache::supervised_tree(&supervisor, "/flags").start();
    timeout(Duration::from_secs(30), start).await.unwrap_err();
    assert!((2..=4).contains(&supervisor.session().generation));
}

#[tokio::test(start_paused = true)]
async fn simple_queue_drains_at_its_quota_and_queue_names_the_remedy() {
    let server = server("enforceQuota=true").await;
    let (producer, worker) = tokio::try_join!(server.connect(), server.connect()).unwrap();
    let (simple, claimed) =
        (SimpleQueue::new(&producer, "/t/simple"), Queue::new(&producer, "/t/q"));
    simple.put_all(["a", "b", "c"]).await.unwrap();
    claimed.put("a").await.unwrap();
    producer.set_quota("/t", &Quota { count_hard: Some(3), ..Quota::default() }).await.unwrap();

    let error = soon(Queue::new(&worker, "/t/q").take()).await.unwrap_err();
    assert!(error.to_string().contains("raise the quota"), "{error}");
    let simple = SimpleQueue::new(&worker, "/t/simple");
    assert_eq!(soon(simple.take()).await.unwrap(), b"a");
    server.lose_reply(LostReply::of(OpCode::Multi).after(1));
    assert_eq!(soon(simple.take()).await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(soon(simple.take()).await.unwrap(), b"c");
}

#[tokio::test(start_paused = true)]
async fn handles_and_supervised_candidacies_work_again_after_a_quota_was_full() {
    let server = server("enforceQuota=true").await;
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let client = supervisor.client();
    let allow = async |nodes| {
        let quota = Quota { count_hard: Some(nodes), ..Quota::default() };
        client.set_quota("/t", &quota).await.unwrap();
    };
    client.create("/t", "", CreateMode::Persistent).await.unwrap();
    allow(1).await;
    let (mutex, queue) = (Mutex::new(&client, "/t/lock"), Queue::new(&client, "/t/queue"));
    let counter = Counter::<i64>::new(&client, "/t/counter");
    let succeed = async || {
        [mutex.lock().await.is_ok(), queue.put("a").await.is_ok(), counter.add(1).await.is_ok()]
    };
    let candidacy = LeaderLatch::supervised(&supervisor, "/t/leader").join();
    assert_eq!(soon(succeed()).await, [false; 3]);
    timeout(Duration::from_secs(2), candidacy.until_leader()).await.unwrap_err();

    allow(100).await;
    assert_eq!(soon(succeed()).await, [true; 3]);
    soon(candidacy.until_leader()).await.unwrap();
    soon(soon(queue.take()).await.unwrap().ack()).await.unwrap();
}

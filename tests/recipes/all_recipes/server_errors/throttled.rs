//! Each recipe continues its work after a server has throttled one of its requests. The clock is
//! paused, so the test runs only on our server.

use std::time::Duration;

use tokio::time::timeout;
use znode::__private::ClientInternals;
use znode::proto::OpCode;
use znode::{ConnectOptions, CreateMode, Quota};
use znode_recipes::{Queue, ShardedQueue, SimpleQueue};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::catalogue::{USES, stride};
use znode_tests::support::{Wire, connect_wired};

/// The uses with plain writes, whose refusal is the caller's to handle.
const PLAIN: [&str; 2] = ["guarded_writes", "client_methods"];

#[tokio::test(start_paused = true)]
async fn recipes_work_whichever_request_is_throttled() {
    let server = TestingServer::start().await.unwrap();
    let mut failures = Vec::new();
    for it in USES.iter().filter(|it| !PLAIN.contains(&it.name)) {
        for request in (0..).step_by(stride()) {
            let wire = Wire::over(server.connector());
            let options = ConnectOptions::new().connector(wire.clone());
            let client = options.connect(&server.connect_string()).await.unwrap();
            wire.throttle(request..request + 1);
            let path = format!("/{it}-{request}");
            match timeout(Duration::from_secs(20), it.run(&client, &path)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => failures.push(format!("{path}: {error}")),
                Err(_) => failures.push(format!("{path} does not end")),
            }
            if wire.requests() <= request {
                break;
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The shortest backoff of the client after three refusals of an overloaded server.
const THREE_BACKOFFS: Duration = Duration::from_millis(200);

#[tokio::test(start_paused = true)]
async fn ack_backs_off_while_the_server_is_overloaded() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let queue = Queue::new(&client, "/queue");
    queue.put("item").await.unwrap();
    let delivery = queue.take().await.unwrap();

    wire.throttle_next(OpCode::Multi, 3);
    let start = client.runtime().now();
    delivery.ack().await.unwrap();
    assert!(start.elapsed() >= THREE_BACKOFFS, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn put_backs_off_while_the_server_is_overloaded() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let queue = Queue::new(&client, "/queue");
    queue.put("first").await.unwrap();

    wire.throttle_next(OpCode::Multi, 3);
    let start = client.runtime().now();
    queue.put("second").await.unwrap();
    assert!(start.elapsed() >= THREE_BACKOFFS, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn creation_of_the_first_shard_backs_off_while_the_server_is_overloaded() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/queue", "", CreateMode::Persistent).await.unwrap();

    wire.throttle_next(OpCode::Multi, 3);
    let start = client.runtime().now();
    ShardedQueue::new(&client, "/queue").put("item").await.unwrap();
    assert!(start.elapsed() >= THREE_BACKOFFS, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn take_without_a_witness_backs_off_while_the_server_is_overloaded() {
    let server = TestingServer::start_with(InstanceSpec::new().enforce_quota(true)).await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    SimpleQueue::new(&client, "/t/queue").put("item").await.unwrap();
    client.set_quota("/t", &Quota { count_hard: Some(1), ..Quota::default() }).await.unwrap();

    // The first transaction has a witness, which the quota refuses.
    let overload = wire.before(OpCode::Multi, 2, async || wire.throttle_next(OpCode::Multi, 1));
    let queue = SimpleQueue::new(&client, "/t/queue");
    let start = client.runtime().now();
    let (item, ()) = tokio::join!(queue.take(), overload);
    assert_eq!(item.unwrap(), b"item");
    assert!(start.elapsed() >= Duration::from_millis(50), "{:?}", start.elapsed());
}

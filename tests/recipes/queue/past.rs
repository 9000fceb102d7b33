//! Queues whose node was deleted and created again, and calls that continue after a long pause. The
//! clock is paused, so the tests run only on our server.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures::{FutureExt, poll};
use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Parents};
use znode_recipes::{Queue, RecipeErrorKind, ShardedQueue, SimpleQueue};
use znode_testing::{InstanceSpec, TestingServer};

use crate::fixture::{Wire, soon};

const PATH: &str = "/jobs";
const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(10);

struct Scene {
    server: TestingServer,
    worker: Client,
    wire: Wire,
    other: Client,
}

impl Scene {
    async fn start() -> Self {
        let server =
            TestingServer::start_with(InstanceSpec::new().container_checks(SECOND)).await.unwrap();
        let wire = Wire::over(server.connector());
        let options = ConnectOptions::new().session_timeout(30 * SECOND).connector(wire.clone());
        let worker = options.connect(&server.connect_string()).await.unwrap();
        let other = server.connect().await.unwrap();
        Self { server, worker, wire, other }
    }

    /// Replaces the queue by one whose first item is `new`.
    async fn refill(&self) {
        self.other.delete_all(PATH).await.unwrap();
        Queue::new(&self.other, PATH).put("new").await.unwrap();
    }
}

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

/// The worker stops after each of its steps in turn, while the first item is replaced. The node of
/// the queue is a container, as Curator creates it.
#[tokio::test(start_paused = true)]
async fn simple_queue_gives_each_item_once_although_its_container_is_deleted() {
    let faults: [fn(&Wire); 3] = [
        |_| {},
        Wire::stall,
        |wire| {
            wire.refuse();
            wire.cut_before_arrival(OpCode::Multi);
        },
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        for steps in 0..6 {
            let scene = Scene::start().await;
            let [worker, other] =
                [&scene.worker, &scene.other].map(|it| SimpleQueue::new(it, PATH));
            scene.other.create(PATH, "", CreateMode::Container).await.unwrap();
            worker.put("first").await.unwrap();
            let taking = worker.take_timeout(20 * SECOND).shared();
            for _ in 0..steps {
                _ = poll!(taking.clone());
                pass(MOMENT).await;
            }
            fault(&scene.wire);
            _ = poll!(taking.clone());
            pass(MOMENT).await;
            let mut taken = Vec::from_iter(other.try_take().await.unwrap());
            pass(3 * SECOND).await;
            assert_eq!(scene.other.exists(PATH).await.unwrap(), None);
            other.put("second").await.unwrap();
            scene.wire.admit();
            scene.wire.resume();
            taken.extend(taking.await.unwrap());
            taken.extend(other.try_take().await.unwrap());
            taken.sort();
            assert_eq!(taken, [&b"first"[..], b"second"], "fault {index} after {steps} steps");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stream_that_was_not_polled_yields_no_item_of_an_ended_session() {
    for steps in 1..20 {
        let scene = Scene::start().await;
        Queue::new(&scene.other, PATH).put("job").await.unwrap();
        let mut deliveries = Queue::new(&scene.worker, PATH).deliveries();
        for _ in 0..steps {
            if deliveries.recv().now_or_never().is_some() {
                return;
            }
            pass(MOMENT).await;
        }
        assert!(scene.server.expire(scene.worker.session_id()).await);
        pass(60 * SECOND).await;
        assert!(soon(deliveries.recv()).await.unwrap().unwrap_err().is_session_over());
    }
    panic!("the stream never yields the item");
}

#[tokio::test(start_paused = true)]
async fn old_delivery_neither_removes_nor_delays_a_new_item_with_its_name() {
    for (acknowledges, waits) in [(true, true), (true, false), (false, true), (false, false)] {
        let scene = Scene::start().await;
        let queue = Queue::new(&scene.other, PATH);
        queue.put("old").await.unwrap();
        let old = Queue::new(&scene.worker, PATH).take().await.unwrap();
        let mut ending = pin!(async {
            if acknowledges { old.ack().await } else { old.nack_after(3_600 * SECOND).await }
        });
        if waits {
            scene.wire.refuse();
            scene.wire.cut();
            pass(MOMENT).await;
            assert!(poll!(&mut ending).is_pending());
        }
        pass(3 * SECOND).await;
        scene.refill().await;
        scene.wire.admit();
        assert_eq!(ending.await.unwrap_err().kind(), RecipeErrorKind::Lost);
        assert_eq!(queue.take_timeout(SECOND).await.unwrap().unwrap().data(), b"new");
    }
}

#[tokio::test(start_paused = true)]
async fn item_is_taken_although_an_unreadable_node_had_its_name() {
    let scene = Scene::start().await;
    let (path, mode) = (format!("{PATH}/queue-"), CreateMode::PersistentSequential);
    scene.other.create_with_parents(&path, "text", mode, Parents::Persistent).await.unwrap();
    let worker = Queue::new(&scene.worker, PATH);
    assert!(worker.try_take().await.unwrap().is_none());
    scene.refill().await;
    assert_eq!(worker.take_timeout(SECOND).await.unwrap().unwrap().data(), b"new");
}

#[tokio::test(start_paused = true)]
async fn shards_by_priority_take_turns() {
    let scene = Scene::start().await;
    let queue = ShardedQueue::by_priority(&scene.worker, PATH).with_limit(10);
    for _ in 0..30 {
        queue.put("job").await.unwrap();
    }
    scene.server.delay_replies(MOMENT);
    let mut shards = BTreeSet::new();
    for _ in 0..6 {
        let item = queue.take().await.unwrap();
        shards.insert(znode::path::parent(item.path()).unwrap().to_owned());
        pass(5 * MOMENT).await;
        item.ack().await.unwrap();
    }
    assert_eq!(shards.len(), 3);
}

//! A timeout that is shorter than a round trip succeeds where a timeout of zero does.

use std::time::Duration;

use futures::future::join_all;
use znode::{ConnectOptions, Supervisor};
use znode_recipes::{Barrier, CountdownLatch, MultiLock, Mutex, Queue, ReadWriteLock, Semaphore};
use znode_testing::TestingServer;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const LIMITS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(1), Duration::from_millis(30)];

async fn slow_server() -> TestingServer {
    let server = TestingServer::start().await.unwrap();
    server.delay_replies(ROUND_TRIP);
    server
}

#[tokio::test(start_paused = true)]
async fn short_wait_sees_an_open_barrier_and_a_finished_countdown() {
    let server = slow_server().await;
    let client = server.connect().await.unwrap();
    let latch = CountdownLatch::new(&client, "/latch", 1).unwrap();
    latch.count_down().await.unwrap();

    for limit in LIMITS {
        Barrier::new(&client, "/barrier").wait_within(limit).await.unwrap();
        latch.wait_within(limit).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn short_wait_gets_a_free_lock() {
    let server = slow_server().await;
    let client = server.connect().await.unwrap();
    let mutex = Mutex::new(&client, "/mutex");
    let read_write = ReadWriteLock::new(&client, "/read-write");
    let both = MultiLock::new().mutex(&mutex).mutex(&Mutex::new(&client, "/second"));

    for limit in LIMITS {
        mutex.lock_within(limit).await.unwrap().release().await.unwrap();
        read_write.read_within(limit).await.unwrap().release().await.unwrap();
        read_write.write_within(limit).await.unwrap().release().await.unwrap();
        both.lock_within(limit).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn short_wait_gets_a_free_permit_behind_other_requests() {
    let server = slow_server().await;
    let semaphore = Semaphore::new(&server.connect().await.unwrap(), "/semaphore", 10);

    for limit in LIMITS {
        for permit in join_all([(); 3].map(|()| semaphore.acquire_within(1, limit))).await {
            permit.unwrap().release().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn short_wait_outlasts_the_opening_of_a_session() {
    let server = slow_server().await;
    let producer = Queue::new(&server.connect().await.unwrap(), "/queue");
    let start = || {
        let options = ConnectOptions::new().connector(server.connector());
        Supervisor::start(options, &server.connect_string()).unwrap()
    };

    for limit in LIMITS {
        let supervisor = start();
        let guard = Mutex::supervised(&supervisor, "/mutex").lock_within(limit).await.unwrap();
        guard.release().await.unwrap();

        producer.put("job").await.unwrap();
        let supervisor = start();
        let taken = Queue::supervised(&supervisor, "/queue").take_timeout(limit).await.unwrap();
        taken.expect("an item waits").ack().await.unwrap();
    }
}

//! The shards of a `ShardedQueue` stay near their limit, however its producers share the work. The
//! clock is paused, so the tests run only on our server.

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions};
use znode_recipes::{LeaderLatch, ShardedQueue};
use znode_testing::TestingServer;
use znode_tests::support::{Wire, is_pending};

const LIMIT: usize = 64;
const ROUND_TRIP: Duration = Duration::from_millis(2);

async fn start() -> (TestingServer, Client, Wire) {
    let server = TestingServer::start().await.unwrap();
    server.delay_replies(ROUND_TRIP);
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    (server, client, wire)
}

fn open(client: &Client) -> ShardedQueue {
    ShardedQueue::new(client, "/jobs").with_limit(LIMIT)
}

async fn put(queue: &ShardedQueue, count: usize) {
    for _ in 0..count {
        queue.put("x").await.unwrap();
    }
}

async fn sizes(queue: &ShardedQueue) -> Vec<usize> {
    let mut sizes: Vec<_> = queue.shards().await.unwrap().into_values().collect();
    sizes.sort_unstable();
    sizes
}

#[track_caller]
fn assert_near_limit(sizes: &[usize], shards: usize) {
    let is_near = sizes.iter().all(|size| size.abs_diff(LIMIT) <= LIMIT / 8);
    assert!(is_near && sizes.len() == shards, "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn tasks_that_share_a_handle_add_shards_at_the_limit() {
    let (_server, client, _) = start().await;
    let queue = open(&client);
    let producer = |_| {
        let queue = queue.clone();
        tokio::spawn(async move { put(&queue, LIMIT / 4).await })
    };
    try_join_all((0..16).map(producer)).await.unwrap();
    assert_near_limit(&sizes(&queue).await, 4);
}

#[tokio::test(start_paused = true)]
async fn settings_of_a_clone_do_not_change_its_original() {
    let (_server, client, _) = start().await;
    let queue = open(&client);
    let _larger = queue.clone().with_limit(10 * LIMIT);
    let _single = queue.clone().with_shards_max(1);
    put(&queue, 2 * LIMIT).await;
    assert_near_limit(&sizes(&queue).await, 2);
}

#[tokio::test(start_paused = true)]
async fn burst_of_puts_adds_shards_at_the_limit() {
    let (_server, client, _) = start().await;
    let queue = open(&client);
    join_all((0..4 * LIMIT).map(|_| put(&queue, 1))).await;
    assert_near_limit(&sizes(&queue).await, 4);
}

#[tokio::test(start_paused = true)]
async fn producer_that_has_lost_the_latch_soon_tries_again() {
    let (_server, client, _) = start().await;
    let queue = open(&client);
    let rival = LeaderLatch::new(&client, "/jobs-leaders").lead().await.unwrap();
    put(&queue, LIMIT + 1).await;
    rival.release().await.unwrap();
    put(&queue, LIMIT - 1).await;
    assert_near_limit(&sizes(&queue).await, 2);
}

#[tokio::test(start_paused = true)]
async fn producer_asks_ever_less_often_for_a_latch_that_stays_taken() {
    let (_server, client, wire) = start().await;
    let queue = open(&client);
    let _rival = LeaderLatch::new(&client, "/jobs-leaders").lead().await.unwrap();
    put(&queue, LIMIT).await;
    let before = wire.count(OpCode::Create2);
    put(&queue, 8 * LIMIT).await;
    let attempts = wire.count(OpCode::Create2) - before;
    assert!((1..10).contains(&attempts), "{attempts} attempts");
}

#[tokio::test(start_paused = true)]
async fn put_that_is_not_polled_keeps_no_producer_from_adding_shards() {
    for polls in 1..12 {
        let (_server, client, _) = start().await;
        let queue = open(&client);
        queue.put_all(["x"; LIMIT]).await.unwrap();
        let mut parked = Box::pin(queue.put("x"));
        for _ in 0..polls {
            let is_done = !is_pending(&mut parked);
            sleep(ROUND_TRIP).await; // virtual: the clock is paused
            if is_done {
                break;
            }
        }
        put(&queue, 2 * LIMIT).await;
        let sizes = sizes(&queue).await;
        assert!(sizes.iter().all(|size| *size <= LIMIT), "after {polls} polls: {sizes:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_put_uses_no_room() {
    let (_server, client, _) = start().await;
    let queue = open(&client);
    put(&queue, LIMIT - 1).await;
    queue.put_all(vec![vec![0; 600_000]; 2]).await.unwrap_err();
    put(&queue, 1).await;
    assert_eq!(sizes(&queue).await, [LIMIT]);
}

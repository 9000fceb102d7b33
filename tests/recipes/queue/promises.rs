//! Order, delays and attempts of queues when workers are slow, stall or are cancelled. The clock is
//! paused, so the tests run only on our server.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, Op, Version};
use znode_recipes::{Delivery, Item, Queue, ShardedQueue, SimpleQueue};
use znode_testing::TestingServer;

use crate::fixture::{CUTS, Wire, is_pending};

const MOMENT: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
/// More round trips than a call of `take` needs.
const ROUND_TRIPS_MAX: usize = 12;

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

async fn connect(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.data().to_vec()).unwrap()
}

async fn acknowledge(delivery: Delivery) -> String {
    let item = text(&delivery);
    delivery.ack().await.unwrap();
    item
}

/// Polls a future for this number of round trips. Returns its result if it has one by then.
async fn advance<F: Future + Unpin>(future: &mut F, round_trips: usize) -> Option<F::Output> {
    for _ in 0..round_trips {
        if let std::task::Poll::Ready(output) = futures::poll!(&mut *future) {
            return Some(output);
        }
        pass(MOMENT).await;
    }
    None
}

#[tokio::test(start_paused = true)]
async fn only_consumer_of_a_simple_queue_gets_the_items_in_order_at_any_speed() {
    let server = TestingServer::start().await.unwrap();
    let queue = SimpleQueue::new(&server.connect().await.unwrap(), "/events");
    for work in [0, 700, 1_100, 1_900, 2_100].map(Duration::from_millis) {
        queue.put_all(numbers(12)).await.unwrap();
        let mut taken = Vec::new();
        while let Some(item) = queue.try_take().await.unwrap() {
            taken.push(String::from_utf8(item).unwrap());
            pass(work).await;
        }
        assert_eq!(taken, numbers(12), "{work:?} for each item");
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_take_does_not_change_the_order_of_items() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let (queue, simple) = (Queue::new(&client, "/jobs"), SimpleQueue::new(&client, "/events"));
    queue.put_all(numbers(4)).await.unwrap();
    simple.put_all(numbers(4)).await.unwrap();
    for expected in numbers(4) {
        assert_eq!(acknowledge(queue.take().await.unwrap()).await, expected);
        assert_eq!(simple.take().await.unwrap(), expected.as_bytes());
        assert!(is_pending(&mut Box::pin(queue.take())));
        assert!(is_pending(&mut Box::pin(simple.take())));
        pass(MOMENT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_worker_of_a_shard_gets_its_items_in_order_with_any_method() {
    let server = TestingServer::start().await.unwrap();
    let queue = ShardedQueue::new(&server.connect().await.unwrap(), "/jobs");
    queue.put_all(numbers(60)).await.unwrap();
    let mut taken = Vec::new();
    for nth in 0..60 {
        let delivery = match nth / 5 % 2 {
            0 => queue.take().await.unwrap(),
            _ => queue.try_take().await.unwrap().unwrap(),
        };
        taken.push(acknowledge(delivery).await);
    }
    assert_eq!(taken, numbers(60));
}

#[tokio::test(start_paused = true)]
async fn returned_items_have_their_old_place_before_a_backlog() {
    let server = TestingServer::start().await.unwrap();
    let queue = Queue::new(&server.connect().await.unwrap(), "/jobs");
    let other = Queue::new(&server.connect().await.unwrap(), "/jobs");
    for worker in [&queue, &other] {
        queue.put_all(numbers(40)).await.unwrap();
        for _ in 0..20 {
            queue.take().await.unwrap().nack_after(SECOND).await.unwrap();
        }
        pass(SECOND + MOMENT).await;
        for expected in numbers(40) {
            assert_eq!(acknowledge(worker.take().await.unwrap()).await, expected);
        }
    }
}

/// The worker uses its list of a long queue for many items.
#[tokio::test(start_paused = true)]
async fn urgent_item_overtakes_a_long_backlog() {
    let server = TestingServer::start().await.unwrap();
    let producer = Queue::by_priority(&server.connect().await.unwrap(), "/jobs");
    let worker = Queue::by_priority(&server.connect().await.unwrap(), "/jobs");
    producer.put_all(numbers(200)).await.unwrap();
    for expected in numbers(10).chunks(2) {
        for expected in expected {
            assert_eq!(&acknowledge(worker.take().await.unwrap()).await, expected);
        }
        producer.put(Item::new("urgent").with_priority(-1)).await.unwrap();
        assert_eq!(acknowledge(worker.take().await.unwrap()).await, "urgent");
    }
}

/// A worker stalls at each step of taking a returned item. Meanwhile another worker takes the item,
/// and returns it with a new delay.
#[tokio::test(start_paused = true)]
async fn stalled_worker_neither_skips_nor_shortens_the_next_delay() {
    let server = TestingServer::start().await.unwrap();
    let (one, other) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    let mut overtaken = 0;
    for steps in 0..ROUND_TRIPS_MAX {
        let path = format!("/jobs-{steps}");
        let (fast, slow) = (Queue::new(&one, &path), Queue::new(&other, &path));
        fast.put("job").await.unwrap();
        fast.take().await.unwrap().nack_after(SECOND).await.unwrap();
        pass(2 * SECOND).await;
        let mut stalled = Box::pin(slow.take());
        if advance(&mut stalled, steps).await.is_some() {
            continue;
        }
        let Some(delivery) = fast.try_take().await.unwrap() else { continue };
        overtaken += 1;
        delivery.nack_after(MINUTE).await.unwrap();
        assert!(timeout(MINUTE - SECOND, &mut stalled).await.is_err(), "after {steps} steps");
        let delivery = timeout(2 * SECOND, stalled).await.unwrap().unwrap();
        assert_eq!(delivery.attempts(), 3, "after {steps} steps");
    }
    assert!(overtaken >= 3, "{overtaken}");
}

/// The call is dropped at each step, also while the reply to its claim is lost.
#[tokio::test(start_paused = true)]
async fn cancelled_take_costs_an_item_no_attempt() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let dead = Queue::new(&client, "/dead");
    let queue = Queue::new(&client, "/jobs").with_dead_letters(&dead, 3);
    for cut in [None, Some(CUTS[0]), Some(CUTS[1])] {
        for steps in 1..ROUND_TRIPS_MAX {
            queue.put("job").await.unwrap();
            for attempt in 1..=3 {
                if let Some(cut) = cut {
                    cut(&wire, OpCode::Multi);
                }
                let taken = advance(&mut Box::pin(queue.take()), steps).await;
                let delivery = match taken {
                    Some(delivery) => delivery.unwrap(),
                    None => timeout(MINUTE, queue.take()).await.expect("no dead letter").unwrap(),
                };
                assert_eq!(delivery.attempts(), attempt, "after {steps} steps");
                match attempt {
                    3 => delivery.ack().await.unwrap(),
                    _ => delivery.nack().await.unwrap(),
                }
                pass(SECOND).await;
            }
        }
    }
    assert_eq!(dead.item_count().await.unwrap(), 0);
}

/// An operator deletes the queue during the call, and the next item gets the same name.
#[tokio::test(start_paused = true)]
async fn cancelled_take_gives_no_further_attempt_to_a_new_item_with_the_same_name() {
    let server = TestingServer::start().await.unwrap();
    let (worker, operator) = (server.connect().await.unwrap(), server.connect().await.unwrap());
    let mut claims = 0;
    for steps in 1..ROUND_TRIPS_MAX {
        let path = format!("/jobs-{steps}");
        let (slow, queue) = (Queue::new(&worker, &path), Queue::new(&operator, &path));
        queue.put("old").await.unwrap();
        let mut stalled = Box::pin(slow.take());
        if advance(&mut stalled, steps).await.is_some() {
            continue;
        }
        let claim = format!("{path}-locks/queue-0000000000");
        claims += usize::from(operator.exists(&claim).await.unwrap().is_some());

        operator.delete_all(&path).await.unwrap();
        queue.put("new").await.unwrap();
        drop(stalled);

        queue.take().await.unwrap().nack().await.unwrap();
        assert_eq!(queue.take().await.unwrap().attempts(), 2, "after {steps} steps");
    }
    assert!(claims > 0);
}

#[tokio::test(start_paused = true)]
async fn worker_that_selects_over_two_queues_makes_no_dead_letters() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let dead = Queue::new(&client, "/dead");
    let [high, low] =
        ["/high", "/low"].map(|path| Queue::new(&client, path).with_dead_letters(&dead, 1));
    high.put_all(numbers(30)).await.unwrap();
    low.put_all(numbers(3)).await.unwrap();
    for _ in 0..33 {
        let delivery = tokio::select! {
            biased;
            taken = high.take() => taken.unwrap(),
            taken = low.take() => taken.unwrap(),
            () = pass(MINUTE) => panic!("{:?} dead letters", dead.item_count().await),
        };
        assert_eq!(delivery.attempts(), 1);
        pass(SECOND / 10).await;
        delivery.ack().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn item_can_be_replaced_in_its_own_full_queue() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let open = |path| Queue::new(&client, path).with_capacity(1);
    let (queue, other) = (open("/jobs"), open("/other"));
    queue.put("first step").await.unwrap();
    other.put("in the way").await.unwrap();
    let delivery = queue.take().await.unwrap();
    timeout(MINUTE, delivery.ack_and_put(&open("/jobs"), "second step")).await.unwrap().unwrap();
    let delivery = queue.take().await.unwrap();
    assert_eq!((text(&delivery), queue.item_count().await.unwrap()), ("second step".into(), 1));
    assert!(timeout(MINUTE, delivery.ack_and_put(&other, "third step")).await.is_err());
}

/// The worker does not watch a long list of items whose delays end one after the other.
#[tokio::test(start_paused = true)]
async fn new_item_is_taken_soon_while_many_items_are_delayed() {
    let server = TestingServer::start().await.unwrap();
    let producer = Queue::new(&server.connect().await.unwrap(), "/jobs");
    let worker = Queue::new(&server.connect().await.unwrap(), "/jobs");
    producer.put_all(numbers(500)).await.unwrap();
    for nth in 0..500 {
        let delay = if nth < 2 { SECOND / 10 + nth * SECOND * 8 / 10 } else { HOUR };
        producer.take().await.unwrap().nack_after(delay).await.unwrap();
    }
    assert_eq!(acknowledge(worker.take().await.unwrap()).await, "0");
    let mut taking = Box::pin(worker.take());
    assert!(timeout(SECOND / 20, &mut taking).await.is_err());
    producer.put("new").await.unwrap();
    assert_eq!(text(&timeout(SECOND / 10, taking).await.unwrap().unwrap()), "new");
}

/// The other worker sends the transactions of the revision 0d719cc9.
#[tokio::test(start_paused = true)]
async fn attempts_and_delays_are_shared_with_workers_of_an_earlier_revision() {
    const ITEM: &str = "/jobs/queue-0000000000";
    const CLAIM: &str = "/jobs-locks/queue-0000000000";

    let server = TestingServer::start().await.unwrap();
    let earlier = server.connect().await.unwrap();
    let queue = Queue::new(&server.connect().await.unwrap(), "/jobs");
    queue.put("job").await.unwrap();
    queue.take().await.unwrap().nack_after(SECOND).await.unwrap();
    let (delay, count) = (format!("{CLAIM}-delay"), format!("{ITEM}/delivered"));
    assert_eq!(earlier.get_data(&delay).await.unwrap().0, "1000");
    pass(SECOND).await;
    let delete = |path: &str| Op::delete(path, Version::ANY);
    let create = |path: &str, data| Op::create(path, data, CreateMode::Persistent);
    let claim = Op::create(CLAIM, "", CreateMode::Ephemeral);
    earlier.multi([claim, delete(&delay), create(&count, ""), delete(&count)]).await.unwrap();
    assert_eq!(earlier.exists(ITEM).await.unwrap().unwrap().cversion / 2, 2);
    assert!(queue.try_take().await.unwrap().is_none());
    earlier.multi([delete(CLAIM), create(&delay, "60000")]).await.unwrap();
    assert!(queue.take_timeout(MINUTE - SECOND).await.unwrap().is_none());
    assert_eq!(queue.take_timeout(2 * SECOND).await.unwrap().unwrap().attempts(), 3);
}

#[tokio::test(start_paused = true)]
async fn cancelled_moves_to_the_dead_letters_do_not_change_the_order_of_items() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    server.delay_replies(10 * MOMENT);
    for round in 0..12 {
        let dead = Queue::new(&client, "/dead");
        let queue = Queue::new(&client, format!("/jobs-{round}")).with_dead_letters(&dead, 1);
        queue.put_all(numbers(8)).await.unwrap();
        for failed in [queue.take().await.unwrap(), queue.take().await.unwrap()] {
            let _ = timeout(MOMENT * (5 + round % 3 * 10), failed.nack()).await;
        }
        pass(200 * MOMENT).await;
        for expected in numbers(8).into_iter().skip(2) {
            assert_eq!(acknowledge(queue.take().await.unwrap()).await, expected);
        }
    }
}

//! Items that cannot be processed. They do not block other items, are delivered again after a
//! delay, and are finally moved to another queue.

use std::time::Duration;

use znode::proto::OpCode;
use znode::{Client, ConnectOptions, CreateMode, ErrorKind, Op, Outcome, Version};
use znode_recipes::{Delivery, Item, Queue, RecipeErrorKind, ShardedQueue, SimpleQueue};

use crate::fixture::{CUTS, Fixture, delete, disconnect, is_pending, soon};
use znode_tests::support::Capture;

const QUEUE: &str = "/queues/one";
const FAILED: &str = "/queues/failed";
/// The first item of the queue, and the node that stores its delay.
const FIRST: &str = "/queues/one/queue-0000000000";
const DELAY: &str = "/queues/one-locks/queue-0000000000-delay";
const HOUR: Duration = Duration::from_secs(3600);

fn queue(client: &Client) -> Queue {
    Queue::new(client, QUEUE)
}

fn text(delivery: &Delivery) -> &str {
    std::str::from_utf8(delivery.data()).unwrap()
}

async fn next(queue: &Queue) -> Delivery {
    soon(queue.take()).await.unwrap()
}

/// Acknowledges all items that can be taken now.
async fn drain(queue: &Queue) -> Vec<String> {
    let mut taken = Vec::new();
    while let Some(delivery) = soon(queue.try_take()).await.unwrap() {
        taken.push(text(&delivery).to_owned());
        soon(delivery.ack()).await.unwrap();
    }
    taken
}

/// Waits until the claims of all workers are deleted, and returns what is left beside them.
async fn left_of_claims(client: &Client) -> Vec<String> {
    soon(async {
        loop {
            client.sync("/").await.unwrap();
            let mut names = client.get_children("/queues/one-locks").await.unwrap();
            names.retain(|name| !name.ends_with("-witness"));
            if names.iter().all(|name| name.ends_with("-delay")) {
                return names;
            }
        }
    })
    .await
}

#[tokio::test]
async fn item_that_always_fails_does_not_block_other_items() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (queue, theirs) = (queue(&client), queue(&other));
    let good: Vec<String> = (0..10).map(|number| format!("good {number}")).collect();
    soon(queue.put("bad")).await.unwrap();
    soon(queue.put_all(&good)).await.unwrap();
    // Both workers continue until all good items are done, however often the bad item is delivered.
    let work = async |queue: &Queue| {
        let mut done = Vec::new();
        while queue.item_count().await.unwrap() > 1 {
            let Some(delivery) = queue.take_timeout(Duration::from_secs(1)).await.unwrap() else {
                continue;
            };
            if delivery.data() == b"bad" {
                delivery.nack().await.unwrap();
            } else {
                done.push(text(&delivery).to_owned());
                delivery.ack().await.unwrap();
            }
        }
        done
    };
    let (mut done, theirs) = soon(async { tokio::join!(work(&queue), work(&theirs)) }).await;
    done.extend(theirs);
    done.sort_unstable();
    assert_eq!(done, good);
}

#[tokio::test]
async fn delay_of_a_returned_item_applies_to_every_client() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (ours, theirs) = (queue(&client), queue(&other));
    soon(ours.put_all(["a", "b", "c", "d"])).await.unwrap();
    // The other client has listed the items before the first one fails.
    soon(next(&theirs).await.nack_after(Duration::ZERO)).await.unwrap();
    let failing = next(&ours).await;
    assert_eq!((text(&failing), failing.path()), ("a", FIRST));
    soon(failing.nack_after(HOUR)).await.unwrap();
    assert_eq!(text(&next(&theirs).await), "b");
    soon(client.close()).await.unwrap();
    // A client that comes later does not know what has happened, and finds it in ZooKeeper.
    let late = queue(&fixture.connect().await);
    assert_eq!(left_of_claims(&other).await, ["queue-0000000000-delay"]);
    assert_eq!(drain(&late).await, ["b", "c", "d"]);
    assert!(soon(late.take_timeout(Duration::from_millis(5))).await.unwrap().is_none());
    assert_eq!(soon(late.item_count()).await.unwrap(), 1);
    // After its delay is deleted, the item has its old position in the queue.
    soon(late.put("e")).await.unwrap();
    delete(&other, DELAY).await.unwrap();
    assert_eq!(drain(&late).await, ["a", "e"]);
    assert_eq!(left_of_claims(&other).await, [""; 0]);
}

#[tokio::test]
async fn returned_item_is_delivered_to_waiting_clients_after_its_delay() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    for (name, queue, theirs) in [
        ("by order", queue(&client), queue(&other)),
        ("by priority", Queue::by_priority(&client, "/p"), Queue::by_priority(&other, "/p")),
        ("delayed", Queue::delayed(&client, "/d"), Queue::delayed(&other, "/d")),
    ] {
        soon(queue.put(name)).await.unwrap();
        soon(next(&queue).await.nack_after(Duration::from_millis(30))).await.unwrap();
        let again = next(&theirs).await;
        assert_eq!((text(&again), again.attempts()), (name, 2));
        soon(again.nack()).await.unwrap();
        let again = next(&queue).await;
        assert_eq!(again.attempts(), 3, "{name}");
        soon(again.ack()).await.unwrap();
    }
}

/// The delay is stored in a node, in milliseconds. Deleting this node ends the delay.
#[tokio::test]
async fn delay_of_a_returned_item_doubles_with_each_attempt_up_to_a_minute() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(queue(&client).put("a")).await.unwrap();
    for attempt in 1..=12 {
        // An item whose delivery is dropped is delayed as well, except after the first delivery.
        let delivery = next(&queue(&client)).await;
        assert_eq!(delivery.attempts(), attempt);
        if attempt % 4 == 0 {
            drop(delivery);
            left_of_claims(&client).await;
        } else {
            soon(delivery.nack()).await.unwrap();
        }
        let (delay, _) = soon(client.get_data(DELAY)).await.unwrap();
        let delay: u32 = std::str::from_utf8(&delay).unwrap().parse().unwrap();
        let longest = 60_000.min(50 << attempt);
        assert!((longest / 2..=longest).contains(&delay), "{delay} ms after attempt {attempt}");
        delete(&client, DELAY).await.unwrap();
    }
}

#[tokio::test]
async fn attempts_of_workers_that_have_died_are_counted() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    soon(queue(&other).put("a")).await.unwrap();
    for attempt in 1..=3 {
        let (client, wire) = fixture.connect_wired().await;
        // The reply to the claim is lost, and does not count twice.
        CUTS[attempt % 2](&wire, OpCode::Multi);
        let delivery = next(&queue(&client)).await;
        assert_eq!(usize::try_from(delivery.attempts()), Ok(attempt));
        fixture.end_session(&client, &wire).await;
        drop(delivery);
    }
    let delivery = next(&queue(&other)).await;
    assert_eq!(delivery.attempts(), 4);
    // The item's node has no children, so Curator's consumers and earlier versions can delete it.
    let stat = soon(other.exists(FIRST)).await.unwrap().unwrap();
    assert_eq!((stat.num_children, stat.version), (0, Version(0)));
    soon(delivery.ack()).await.unwrap();
}

/// The item is moved exactly once, although a request or its reply is lost.
#[tokio::test]
async fn item_that_fails_too_often_is_moved_to_the_dead_letters() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    let failed = Queue::by_priority(&client, FAILED);
    let queue = Queue::by_priority(&client, QUEUE).with_dead_letters(&failed, 2);
    for (cut, priority) in CUTS.into_iter().zip([-3, 7]) {
        soon(queue.put(Item::new("a").with_priority(priority))).await.unwrap();
        soon(next(&queue).await.nack_after(Duration::ZERO)).await.unwrap();
        let last = next(&queue).await;
        cut(&wire, OpCode::Multi);
        soon(last.nack()).await.unwrap();
        assert_eq!(soon(queue.item_count()).await.unwrap(), 0);
        assert_eq!(left_of_claims(&other).await, [""; 0]);
        let names = soon(other.get_children(FAILED)).await.unwrap();
        let [name] = &names[..] else { panic!("{names:?}") };
        let sign = u8::from(priority >= 0);
        assert!(name.starts_with(&format!("queue-{sign}{priority:08X}")), "{name}");
        let letter = next(&failed).await;
        assert_eq!((text(&letter), letter.attempts()), ("a", 1));
        soon(letter.ack()).await.unwrap();
    }
}

#[tokio::test]
async fn item_whose_workers_have_died_is_moved_to_the_dead_letters() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let failed = Queue::new(&other, FAILED);
    soon(queue(&other).put_all(["deadly", "good"])).await.unwrap();
    for _ in 0..2 {
        let (client, wire) = fixture.connect_wired().await;
        let delivery = next(&queue(&client).with_dead_letters(&failed, 2)).await;
        assert_eq!(text(&delivery), "deadly");
        fixture.end_session(&client, &wire).await;
        drop(delivery);
    }
    assert_eq!(drain(&queue(&other).with_dead_letters(&failed, 2)).await, ["good"]);
    assert_eq!(drain(&failed).await, ["deadly"]);
}

/// Such an item was put before the clients opened the queue with `by_id`.
#[tokio::test]
async fn item_without_an_id_is_moved_to_dead_letters_with_ids() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(queue(&client).put("a")).await.unwrap();
    let failed = Queue::by_id(&client, FAILED);
    let orders = Queue::by_id(&client, QUEUE).with_dead_letters(&failed, 1);
    soon(next(&orders).await.nack()).await.unwrap();
    let letter = next(&failed).await;
    assert_eq!((text(&letter), letter.id()), ("a", None));
}

#[tokio::test]
async fn sharded_queue_supports_dead_letters() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let failed = Queue::new(&client, FAILED);
    let queues = ShardedQueue::new(&client, "/queues/all").with_dead_letters(&failed, 1);
    soon(queues.put_all(["a", "b"])).await.unwrap();
    for _ in 0..2 {
        soon(soon(queues.take()).await.unwrap().nack()).await.unwrap();
    }
    assert_eq!(soon(queues.item_count()).await.unwrap(), 0);
    assert_eq!(drain(&failed).await, ["a", "b"]);
}

/// Producers and workers use clones of one handle, and only the workers know the dead letters.
#[tokio::test]
async fn dead_letters_apply_to_a_sharded_queue_that_was_used_before() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let failed = Queue::new(&client, FAILED);
    let queues = ShardedQueue::new(&client, "/queues/all");
    soon(queues.put_all(["a", "b", "c"])).await.unwrap();
    soon(soon(queues.take()).await.unwrap().ack()).await.unwrap();
    let workers = queues.clone().with_dead_letters(&failed, 1);
    soon(soon(workers.try_take()).await.unwrap().unwrap().nack()).await.unwrap();
    soon(soon(workers.take()).await.unwrap().nack()).await.unwrap();
    assert_eq!(drain(&failed).await, ["b", "c"]);
}

/// No item could be moved there, and workers would get each failing item again and again.
#[tokio::test]
async fn sharded_queue_without_ids_refuses_dead_letters_with_ids() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let failed = Queue::by_id(&client, FAILED);
    let queues = ShardedQueue::new(&client, "/queues/all").with_dead_letters(&failed, 1);
    let error = soon(queues.take()).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
}

/// The request of `ack_and_put` or its reply is lost.
#[tokio::test]
async fn item_is_moved_to_another_queue_exactly_once() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let parcels = Queue::by_id(&client, "/queues/parcels");
    soon(queue(&client).put_all(["a", "b", "c"])).await.unwrap();
    for cut in CUTS {
        let order = next(&queue(&client)).await;
        let parcel = Item::new(format!("parcel of {}", text(&order))).with_id("4711");
        cut(&wire, OpCode::Multi);
        soon(order.ack_and_put(&parcels, parcel)).await.unwrap();
    }
    // If the other queue does not accept the new item, the old one stays where it is.
    let order = next(&queue(&client)).await;
    let error = soon(order.ack_and_put(&parcels, "without an id")).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.outcome()),
        (RecipeErrorKind::InvalidArgument, Outcome::NotSent)
    );
    let below = Queue::new(&client.with_chroot("/queues").unwrap(), "/parcels");
    let order = next(&queue(&client)).await;
    let error = soon(order.ack_and_put(&below, "elsewhere")).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument, "another chroot");
    assert_eq!(text(&next(&queue(&client)).await), "c");
    assert_eq!(drain(&parcels).await, ["parcel of a", "parcel of b"]);
}

#[tokio::test]
async fn batch_of_items_is_put_completely_or_not_at_all() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let queue = queue(&client);
    for cut in CUTS {
        soon(queue.put("before")).await.unwrap();
        cut(&wire, OpCode::Multi);
        soon(queue.put_all(["a", "b", "c"])).await.unwrap();
        let requests = wire.requests();
        soon(queue.put_all([""; 0])).await.unwrap();
        assert_eq!(wire.requests(), requests, "there is nothing to put");
        assert_eq!(drain(&queue).await, ["before", "a", "b", "c"]);
    }
    let requests = wire.requests();
    let error = soon(queue.put_all(vec![[0_u8; 1024]; 1024])).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.outcome()),
        (RecipeErrorKind::InvalidArgument, Outcome::NotSent)
    );
    assert!(error.to_string().contains("allowed are 1048575"), "{error}");
    let mixed = [Item::new("a"), Item::new("b").with_priority(1)];
    let error = soon(queue.put_all(mixed)).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    assert_eq!(wire.requests(), requests, "nothing was sent");
    // The largest batch that is accepted fits into a request.
    soon(queue.put_all(vec![[0_u8; 1024]; 920])).await.unwrap();
    assert_eq!(soon(queue.item_count()).await.unwrap(), 920);
}

/// A consumer that does not know about delays takes the item too early, and leaves the node that
/// stores the delay.
#[tokio::test]
async fn leftover_node_of_a_delayed_item_is_deleted() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let queue = queue(&client);
    soon(queue.put_all(["a", "b"])).await.unwrap();
    soon(next(&queue).await.nack_after(HOUR)).await.unwrap();
    let claim = FIRST.replace("/one/", "/one-locks/");
    soon(other.create(&claim, "", CreateMode::Ephemeral)).await.unwrap();
    soon(other.multi([&claim[..], FIRST].map(|path| Op::delete(path, Version::ANY))))
        .await
        .unwrap();
    assert_eq!(drain(&queue).await, ["b"]);
    soon(queue.put("c")).await.unwrap();
    assert_eq!(drain(&queue).await, ["c"]);
    assert_eq!(left_of_claims(&other).await, [""; 0]);
    let missing = soon(other.get_data(DELAY)).await.unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::NoNode);
}

/// The first items of both queues have the same name.
#[tokio::test]
async fn delay_of_an_item_does_not_apply_to_an_item_of_the_next_queue() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = queue(&client);
    soon(queue.put("old")).await.unwrap();
    soon(next(&queue).await.nack_after(HOUR)).await.unwrap();
    soon(client.delete_all(QUEUE)).await.unwrap();
    soon(queue.put("new")).await.unwrap();
    assert_eq!(text(&next(&queue).await), "new");
}

/// Two clients find that the queue does not exist. One of them gets this reply only after the other
/// client has created the queue.
#[tokio::test]
async fn second_client_that_creates_a_queue_keeps_the_delays_of_its_items() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (late, wire) = fixture.connect_wired().await;
    let (ours, theirs) = (queue(&client), queue(&late));
    wire.hold_replies();
    let mut putting = Box::pin(theirs.put("b"));
    assert!(is_pending(&mut putting));
    wire.until(OpCode::Multi, 1).await;
    soon(ours.put("a")).await.unwrap();
    soon(next(&ours).await.nack_after(HOUR)).await.unwrap();
    wire.resume();
    soon(putting).await.unwrap();
    assert!(soon(late.exists(DELAY)).await.unwrap().is_some());
    assert_eq!(drain(&ours).await, ["b"]);
}

/// The client refuses the acknowledgement at first, because another request waits for a connection.
#[tokio::test]
async fn overloaded_client_acknowledges_a_processed_item_later() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().waiting_max(1);
    let (client, wire) = fixture.connect_wired_with(options).await;
    let queue = queue(&client);
    soon(queue.put("a")).await.unwrap();
    let delivery = soon(queue.try_take()).await.unwrap().unwrap();
    disconnect(&client, &wire).await;
    let waiting = client.exists("/");
    let mut acknowledged = Box::pin(delivery.ack());
    for _ in 0..10 {
        assert!(is_pending(&mut acknowledged));
        tokio::task::yield_now().await;
    }
    wire.admit();
    soon(waiting).await.unwrap();
    soon(acknowledged).await.unwrap();
    assert_eq!(soon(queue.item_count()).await.unwrap(), 0);
}

/// The client refuses to read the item, because the request that claims it already waits for a
/// connection.
#[tokio::test]
async fn overloaded_client_reads_a_claimed_item_later() {
    let fixture = Fixture::start().await;
    let options = ConnectOptions::new().waiting_max(1);
    let (client, wire) = fixture.connect_wired_with(options).await;
    let queue = queue(&client);
    soon(queue.put_all(["a", "b"])).await.unwrap();
    // After this, the client knows the second item.
    soon(soon(queue.try_take()).await.unwrap().unwrap().ack()).await.unwrap();
    disconnect(&client, &wire).await;
    let mut taking = Box::pin(queue.take());
    for _ in 0..10 {
        assert!(is_pending(&mut taking));
        tokio::task::yield_now().await;
    }
    wire.admit();
    assert_eq!(text(&soon(taking).await.unwrap()), "b");
}

/// The consumers open the queue as before, and the producers have begun to set priorities.
#[tokio::test]
async fn items_of_another_kind_of_queue_are_reported_once() {
    let (capture, _recording) = Capture::start();
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let (plain, urgent) = (queue(&client), Queue::by_priority(&client, QUEUE));
    for priority in [1, 2] {
        soon(urgent.put(Item::new("a").with_priority(priority))).await.unwrap();
        assert!(soon(plain.try_take()).await.unwrap().is_none());
    }
    let log = capture.text();
    assert_eq!(log.matches("never takes an item of another kind").count(), 1, "{log}");
    assert_eq!(drain(&urgent).await, ["a", "a"]);
}

#[tokio::test]
async fn queue_and_simple_queue_report_each_others_items_once() {
    let (capture, _recording) = Capture::start();
    let warnings = || capture.text().matches("never takes an item of another kind").count();
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let with_claims = queue(&client);
    let simple = SimpleQueue::new(&client, QUEUE);

    soon(simple.put("a")).await.unwrap();
    assert!(soon(with_claims.try_take()).await.unwrap().is_none());
    assert_eq!(soon(simple.take()).await.unwrap(), b"a");
    assert_eq!(warnings(), 1);

    soon(with_claims.put("b")).await.unwrap();
    assert!(soon(simple.try_take()).await.unwrap().is_none());
    assert_eq!(warnings(), 2);
    assert!(soon(simple.peek()).await.unwrap().is_none());
    assert_eq!(warnings(), 2);
}

#[tokio::test]
async fn queue_reports_the_shards_of_a_sharded_queue() {
    let (capture, _recording) = Capture::start();
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(ShardedQueue::new(&client, QUEUE).put("a")).await.unwrap();
    assert!(soon(queue(&client).try_take()).await.unwrap().is_none());
    assert!(capture.text().contains("never takes an item of another kind"));
}

#[tokio::test]
async fn sharded_queue_reports_the_items_of_a_simple_queue_once() {
    let (capture, _recording) = Capture::start();
    let warnings = || capture.text().matches("never takes an item of another kind").count();
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let sharded = ShardedQueue::new(&client, QUEUE);
    soon(sharded.put("a")).await.unwrap();
    let _taken = soon(sharded.take()).await.unwrap();
    assert_eq!(warnings(), 0);

    soon(SimpleQueue::new(&client, QUEUE).put("b")).await.unwrap();
    for _ in 0..2 {
        assert!(soon(sharded.try_take()).await.unwrap().is_none());
    }
    assert_eq!(warnings(), 1);
}

#[tokio::test]
async fn item_stays_if_the_target_of_its_move_has_an_empty_path() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let nowhere = Queue::new(&client, "");
    let queue = queue(&client).with_dead_letters(&nowhere, 1);
    soon(queue.put_all(["a", "b"])).await.unwrap();
    let first = next(&queue).await;
    let second = next(&queue).await;

    for moved in [soon(first.ack_and_put(&nowhere, "c")).await, soon(second.nack()).await] {
        assert_eq!(moved.unwrap_err().kind(), RecipeErrorKind::InvalidPath);
    }
    assert_eq!(soon(queue.item_count()).await.unwrap(), 2);
}

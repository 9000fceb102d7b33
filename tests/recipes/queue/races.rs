//! Queues with several consumers, where replies are lost and other clients change nodes. Each item
//! has one consumer at a time, which keeps it until it is done.

use std::time::Duration;

use tokio::task::yield_now;
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, Op, Version};
use znode_recipes::{Delivery, Item, Queue, RecipeErrorKind, SimpleQueue};

use crate::fixture::{CUTS, Fixture, is_pending, soon};

const QUEUE: &str = "/queues/one";
const CLAIMS: &str = "/queues/one-locks";

fn queue(client: &Client) -> Queue {
    Queue::new(client, QUEUE)
}

fn text(delivery: &Delivery) -> &str {
    std::str::from_utf8(delivery.data()).unwrap()
}

async fn put(client: &Client, items: &[&str]) {
    for item in items {
        soon(queue(client).put(*item)).await.unwrap();
    }
}

/// Makes a handle read the list of items, without keeping an item.
async fn list_items(queue: &Queue) {
    soon(soon(queue.take()).await.unwrap().nack_after(Duration::ZERO)).await.unwrap();
}

async fn claims(client: &Client) -> usize {
    soon(client.sync("/")).await.unwrap();
    let claims = soon(client.get_children(CLAIMS)).await.unwrap();
    claims.iter().filter(|name| !name.ends_with("-witness")).count()
}

#[tokio::test]
async fn two_handles_of_one_session_never_get_the_same_item() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    put(&fixture.connect().await, &["a", "b"]).await;
    let (one, other) = (queue(&client), queue(&client));
    list_items(&one).await;
    list_items(&other).await;
    // Both claims reach the server, which accepts one of them, and both replies are lost.
    wire.hold_replies();
    let before = wire.count(OpCode::Multi);
    let (mut one, mut other) = (Box::pin(one.take()), Box::pin(other.take()));
    assert!(is_pending(&mut one) && is_pending(&mut other));
    wire.until(OpCode::Multi, before + 2).await;
    wire.cut();
    wire.resume();
    let (one, other) = soon(async { tokio::join!(one, other) }).await;
    let (one, other) = (one.unwrap(), other.unwrap());
    let mut taken = [text(&one), text(&other)];
    taken.sort_unstable();
    assert_eq!(taken, ["a", "b"]);
    assert_eq!(claims(&client).await, 2);
}

/// If a client returns an item and the reply is lost, it repeats the request. Meanwhile another
/// client has taken the item.
#[tokio::test]
async fn returning_an_item_twice_does_not_affect_its_next_consumer() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    for is_dropped in [false, true] {
        put(&other, &["a"]).await;
        let delivery = soon(queue(&client).take()).await.unwrap();
        let waits = queue(&other);
        let mut next = Box::pin(waits.take());
        assert!(is_pending(&mut next));
        wire.refuse();
        wire.cut_before_reply(OpCode::Delete);
        let mut given_back = Box::pin(async {
            if is_dropped {
                drop(delivery);
            } else {
                delivery.nack_after(Duration::ZERO).await.unwrap();
            }
        });
        assert_eq!(is_pending(&mut given_back), !is_dropped);
        let next = soon(next).await.unwrap();
        wire.admit();
        if !is_dropped {
            soon(given_back).await;
        }
        soon(client.sync("/")).await.unwrap();
        soon(client.sync("/")).await.unwrap();
        assert_eq!(claims(&other).await, 1);
        assert!(soon(queue(&client).try_take()).await.unwrap().is_none());
        soon(next.ack()).await.unwrap();
    }
}

/// An acknowledgement deletes both nodes, so one missing node does not prove that it was executed.
#[tokio::test]
async fn ack_without_a_reply_fails_if_another_client_has_deleted_the_claim_or_the_item() {
    for (cut, parent) in CUTS.into_iter().flat_map(|cut| [(cut, CLAIMS), (cut, QUEUE)]) {
        let fixture = Fixture::start().await;
        let (client, wire) = fixture.connect_wired().await;
        let other = fixture.connect().await;
        put(&other, &["a"]).await;
        let name = soon(other.get_children(QUEUE)).await.unwrap().remove(0);
        let delivery = soon(queue(&client).take()).await.unwrap();
        soon(other.delete(&format!("{parent}/{name}"), Version::ANY)).await.unwrap();

        cut(&wire, OpCode::Multi);
        let done = Op::create("/done", "", CreateMode::Persistent);
        let error = soon(delivery.ack_with([done])).await.unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::Lost, "{error}");
        assert_eq!(soon(other.exists("/done")).await.unwrap(), None);
    }
}

/// The client has read the item. Before it claims the item, another client processes it.
#[tokio::test]
async fn item_processed_by_another_client_is_not_delivered_again() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    put(&other, &["a"]).await;
    soon(other.delete_all(CLAIMS)).await.unwrap();
    let (late, early) = (queue(&client), queue(&other));
    let mut taking = Box::pin(late.try_take());
    // The queue has read the item, and now creates the missing parent of its claim.
    let before = wire.count(OpCode::Create2);
    soon(async {
        while wire.count(OpCode::Create2) == before {
            assert!(is_pending(&mut taking));
            client.sync("/").await.unwrap();
        }
    })
    .await;
    let delivery = soon(early.take()).await.unwrap();
    soon(delivery.ack()).await.unwrap();
    assert!(soon(taking).await.unwrap().is_none(), "the item was processed already");
}

/// Covers kazoo#366 and kazoo#501.
#[tokio::test]
async fn waiting_call_does_not_block_other_calls_of_the_same_queue() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = queue(&client);
    let simple = SimpleQueue::new(&client, "/queues/simple");
    let (mut taking, mut taking_simply) = (Box::pin(queue.take()), Box::pin(simple.take()));
    // Waits until both have found their queue empty, and watch it.
    soon(async {
        while fixture.watched().await.len() < 2 {
            assert!(is_pending(&mut taking) && is_pending(&mut taking_simply));
            yield_now().await;
        }
    })
    .await;
    assert!(soon(queue.try_take()).await.unwrap().is_none());
    assert_eq!(soon(simple.try_take()).await.unwrap(), None);
    assert_eq!(soon(simple.peek()).await.unwrap(), None);
    soon(queue.put("a")).await.unwrap();
    assert_eq!(text(&soon(taking).await.unwrap()), "a");
}

/// The request with which the first client claims the item is lost, and another client claims the
/// item meanwhile. This is no error.
#[tokio::test]
async fn client_takes_the_next_item_if_the_first_item_is_claimed() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    put(&other, &["a", "b"]).await;
    let (one, another) = (queue(&client), queue(&other));
    list_items(&one).await;
    wire.refuse();
    wire.cut_before_arrival(OpCode::Multi);
    let mut taking = Box::pin(one.take());
    assert!(is_pending(&mut taking));
    let theirs = soon(another.take()).await.unwrap();
    assert_eq!(text(&theirs), "a");
    wire.admit();
    assert_eq!(text(&soon(taking).await.unwrap()), "b");
}

#[tokio::test]
async fn an_unreadable_item_does_not_block_the_queue() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    put(&client, &["a"]).await;
    let name = &soon(client.get_children(QUEUE)).await.unwrap()[0];
    let secret = format!("{QUEUE}/{name}");
    soon(client.add_auth("digest", "other:secret")).await.unwrap();
    soon(client.set_acl(&secret, &[Acl::creator_all()], Version::ANY)).await.unwrap();
    put(&client, &["b"]).await;

    let stranger = fixture.connect().await;
    let one = queue(&stranger);
    assert_eq!(text(&soon(one.take()).await.unwrap()), "b");
    assert_eq!(soon(one.item_count()).await.unwrap(), 2);
    // A client that has permission to read the item can take it.
    assert_eq!(text(&soon(queue(&client).take()).await.unwrap()), "a");
}

/// After a program has changed the path, another client deletes the old one.
#[tokio::test]
async fn queue_does_not_use_the_former_path_of_its_claims() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = queue(&client);
    soon(queue.put("a")).await.unwrap();
    let queue = queue.with_claims("/queues/in-work");
    soon(client.delete_all(CLAIMS)).await.unwrap();
    soon(queue.put("b")).await.unwrap();
    let delivery = soon(queue.take()).await.unwrap();
    assert_eq!(text(&delivery), "a");
    soon(delivery.ack()).await.unwrap();
    assert!(soon(client.exists(CLAIMS)).await.unwrap().is_none());
}

/// Older servers accept ids with control characters.
#[tokio::test]
async fn item_with_a_refused_id_does_not_block_the_queue() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    for id in ["odd-name", "good"] {
        soon(Queue::by_id(&other, QUEUE).put(Item::new(id).with_id(id))).await.unwrap();
    }
    wire.rename("odd-name", "odd\u{7f}name");
    let delivery = soon(Queue::by_id(&client, QUEUE).take()).await.unwrap();
    assert_eq!(delivery.id(), Some("good"));
}

/// Another program has created a node below the first item, so no client can remove this item.
#[tokio::test]
async fn item_with_children_does_not_block_a_simple_queue() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = SimpleQueue::new(&client, "/queues/simple");
    soon(queue.put_all(["a", "b"])).await.unwrap();
    let child = "/queues/simple/qn-0000000000/note";
    soon(client.create(child, "", CreateMode::Persistent)).await.unwrap();
    assert_eq!(soon(queue.take()).await.unwrap(), b"b");
    assert_eq!(soon(queue.try_take()).await.unwrap(), None);
}

#[tokio::test]
async fn most_urgent_item_is_delivered_first() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = Queue::by_priority(&client, QUEUE);
    for (item, priority) in [("c", 5), ("b", 0)] {
        soon(queue.put(Item::new(item).with_priority(priority))).await.unwrap();
    }
    let first = soon(queue.try_take()).await.unwrap().unwrap();
    assert_eq!(text(&first), "b");
    soon(queue.put(Item::new("a").with_priority(-7))).await.unwrap();
    let urgent = soon(queue.try_take()).await.unwrap().unwrap();
    assert_eq!(text(&urgent), "a");
    // A returned item keeps its priority.
    soon(queue.put(Item::new("d").with_priority(9))).await.unwrap();
    let last = soon(queue.take()).await.unwrap();
    assert_eq!(text(&last), "c");
    soon(urgent.nack_after(Duration::ZERO)).await.unwrap();
    assert_eq!(text(&soon(queue.take()).await.unwrap()), "a");
}

/// A client that waits at an empty queue is woken by new items, but not when others take items.
#[tokio::test]
async fn waiting_at_an_empty_queue_sends_one_request_for_each_list() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    soon(client.create_with_parents(QUEUE, "", CreateMode::Persistent, znode::Parents::Persistent))
        .await
        .unwrap();
    soon(client.create(&format!("{QUEUE}-locks"), "", CreateMode::Persistent)).await.unwrap();
    for (is_simple, lists) in [(false, 2), (true, 1)] {
        let before = wire.requests();
        let (queue, simple) = (queue(&client), SimpleQueue::new(&client, QUEUE));
        let mut taking = Box::pin(async {
            match is_simple {
                true => drop(simple.take().await),
                false => drop(queue.take().await),
            }
        });
        // During each round trip, the client would have time to send another request.
        for _ in 0..4 {
            assert!(is_pending(&mut taking));
            soon(client.sync("/")).await.unwrap();
        }
        assert_eq!(wire.requests() - before, lists + 4);
        assert_eq!(usize::try_from(client.stats().watches), Ok(lists));
        drop(taking);
        soon(async {
            while client.stats().watches > 0 {
                client.sync("/").await.unwrap();
            }
        })
        .await;
    }
}

/// When a client removes an item, it also reads the next ones. If other clients change these items
/// afterwards, `take` must return the new data.
#[tokio::test]
async fn prefetched_items_are_returned_with_their_newest_data() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let queue = SimpleQueue::new(&client, "/ahead");
    for item in ["a", "b", "c"] {
        soon(queue.put(item)).await.unwrap();
    }
    assert_eq!(soon(queue.take()).await.unwrap(), b"a");
    let mut names = soon(other.get_children("/ahead")).await.unwrap();
    names.sort_unstable();
    let [second, third] = [0, 1].map(|nth| format!("/ahead/{}", names[nth]));
    soon(other.set_data(&second, "B", Version::ANY)).await.unwrap();
    soon(other.delete(&third, Version::ANY)).await.unwrap();
    soon(queue.put("d")).await.unwrap();
    assert_eq!(soon(queue.take()).await.unwrap(), b"B");
    assert_eq!(soon(queue.take()).await.unwrap(), b"d");
    assert_eq!(soon(queue.try_take()).await.unwrap(), None);
    // Items come in their order, whichever method takes them.
    let items = ["e", "f", "g", "h", "i"];
    for item in items {
        soon(queue.put(item)).await.unwrap();
    }
    for (nth, item) in items.iter().enumerate() {
        let taken = match nth % 2 {
            0 => soon(queue.take()).await.unwrap(),
            _ => soon(queue.try_take()).await.unwrap().unwrap(),
        };
        assert_eq!(taken, item.as_bytes());
    }
}

/// Curator's queue is a container, which the server deletes when it is empty. The next queue numbers
/// its items from 0 again.
#[tokio::test]
async fn prefetched_items_of_a_deleted_queue_are_not_returned() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (queue, theirs) =
        (SimpleQueue::new(&client, "/recreated"), SimpleQueue::new(&other, "/recreated"));
    for item in ["a", "b", "c"] {
        soon(queue.put(item)).await.unwrap();
    }
    assert_eq!(soon(queue.take()).await.unwrap(), b"a");
    for item in [b"b", b"c"] {
        assert_eq!(soon(theirs.take()).await.unwrap(), item);
    }
    soon(other.delete("/recreated", Version::ANY)).await.unwrap();
    for item in ["d", "e", "f"] {
        soon(theirs.put(item)).await.unwrap();
    }
    soon(client.sync("/recreated")).await.unwrap();
    let mut taken = Vec::new();
    while let Some(item) = soon(queue.try_take()).await.unwrap() {
        taken.push(String::from_utf8(item).unwrap());
    }
    taken.sort_unstable();
    assert_eq!(taken, ["d", "e", "f"]);
}

/// The first transaction fails because the target is missing, so the rest runs after the drop.
#[tokio::test]
async fn dropped_ack_and_put_is_completed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let target = Queue::new(&client, "/queues/two");
    put(&client, &["order"]).await;

    let order = soon(queue(&client).take()).await.unwrap();
    let mut moving = Box::pin(order.ack_and_put(&target, "parcel"));
    assert!(is_pending(&mut moving));
    drop(moving);

    let parcels = async { while target.item_count().await.unwrap() == 0 {} };
    soon(parcels).await;
    assert_eq!(text(&soon(target.take()).await.unwrap()), "parcel");
    assert_eq!(soon(queue(&client).item_count()).await.unwrap(), 0);
}

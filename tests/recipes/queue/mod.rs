//! Queues: each item is put once, and comes back unless it is acknowledged.

mod batches;
mod cancelled;
mod emptied;
mod failures;
mod growth;
mod ids;
mod interference;
mod order;
mod past;
mod promises;
mod races;
mod room;
mod sharded;
mod starving;
mod unpolled;
mod workers;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, ErrorKind, Op, Outcome, Version};
use znode_recipes::{Delivery, Item, Layout, Queue, RecipeError, RecipeErrorKind, SimpleQueue};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, Wire, delete, drop_at, is_pending, soon};

const QUEUE: &str = "/queues/one";
const CLAIMS: &str = "/queues/one-locks";
const CUTS: [fn(&Wire, OpCode); 2] = [Wire::cut_before_reply, Wire::cut_before_arrival];

fn queue(client: &Client) -> Queue {
    Queue::new(client, QUEUE)
}

fn text(data: &[u8]) -> &str {
    std::str::from_utf8(data).unwrap()
}

async fn next(queue: &Queue) -> Delivery {
    soon(queue.take()).await.unwrap()
}

/// Takes and acknowledges all available items.
async fn drain(queue: &Queue) -> Vec<String> {
    let mut taken = Vec::new();
    while let Some(delivery) = soon(queue.try_take()).await.unwrap() {
        taken.push(text(delivery.data()).to_owned());
        soon(delivery.ack()).await.unwrap();
    }
    taken
}

/// Waits until no claim is left. While a queue is in use, its witnesses may remain: nodes that show
/// whether a request has taken effect.
async fn no_claims_left(client: &Client, is_used: bool) {
    soon(async {
        loop {
            client.sync("/").await.unwrap();
            let Ok(claims) = client.get_children(CLAIMS).await else { break };
            if claims.iter().all(|name| is_used && name.ends_with("-witness")) {
                break;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn each_kind_of_queue_delivers_items_in_its_documented_order() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let one = queue(&client);
    for item in ["a", "b", "c"] {
        soon(one.put(item)).await.unwrap();
    }
    assert_eq!(soon(one.item_count()).await.unwrap(), 3);
    assert_eq!(drain(&one).await, ["a", "b", "c"]);

    let urgent = Queue::by_priority(&client, "/queues/urgent");
    for (item, priority) in [("c", 5), ("a", -1), ("b", 0), ("d", 5)] {
        soon(urgent.put(Item::new(item).with_priority(priority))).await.unwrap();
    }
    let first = next(&urgent).await;
    assert_eq!(first.data(), b"a");
    // An urgent item overtakes items that the queue has listed before.
    soon(urgent.put(Item::new("now").with_priority(-7))).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    assert_eq!(drain(&urgent).await, ["now", "b", "c", "d"]);
    soon(first.ack()).await.unwrap();

    let later = Queue::delayed(&client, "/queues/later");
    let ms = Duration::from_millis;
    let delays = [("first", ms(30)), ("second", ms(90))];
    soon(later.put(Item::new("never").with_delay(ms(1 << 40)))).await.unwrap();
    assert!(soon(later.try_take()).await.unwrap().is_none());
    soon(later.put_all(delays.map(|(item, delay)| Item::new(item).with_delay(delay))))
        .await
        .unwrap();
    for expected in ["first", "second"] {
        let delivery = next(&later).await;
        assert_eq!(text(delivery.data()), expected);
        soon(delivery.ack()).await.unwrap();
    }
    assert!(soon(later.take_timeout(ms(5))).await.unwrap().is_none());

    let named = Queue::by_id(&client, "/queues/named");
    for (item, id) in [("a", "x"), ("b", "y_1"), ("c", "x")] {
        soon(named.put(Item::new(item).with_id(id))).await.unwrap();
    }
    assert_eq!(soon(named.remove("x")).await.unwrap(), 2);
    assert_eq!(soon(named.remove("z")).await.unwrap(), 0);
    let left = next(&named).await;
    assert_eq!((left.data(), left.id()), (&b"b"[..], Some("y_1")));
    // An item that another client has taken cannot be removed.
    assert_eq!(soon(named.remove("y_1")).await.unwrap(), 0);
}

#[tokio::test]
async fn the_nodes_of_queue_items_are_the_same_as_in_curator() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(queue(&client).put("hi")).await.unwrap();
    let names = soon(client.get_children(QUEUE)).await.unwrap();
    assert_eq!(names, ["queue-0000000000"]);
    let (data, stat) = soon(client.get_data(&format!("{QUEUE}/{}", names[0]))).await.unwrap();
    assert_eq!(&data[..], [0, 1, 0, 1, 1, 0, 0, 0, 2, b'h', b'i', 2]);
    assert_eq!(stat.ephemeral_owner.0, 0);
    let elsewhere = queue(&client).with_claims("/elsewhere");
    let delivery = next(&elsewhere).await;
    assert_eq!(soon(client.get_children("/elsewhere")).await.unwrap(), names);
    drop(delivery);
    let simple = SimpleQueue::new(&client, "/simple");
    soon(simple.put("hi")).await.unwrap();
    assert_eq!(soon(client.get_children("/simple")).await.unwrap(), ["qn-0000000000"]);
    let (data, _) = soon(client.get_data("/simple/qn-0000000000")).await.unwrap();
    assert_eq!(&data[..], b"hi");
    let kazoo = SimpleQueue::new(&client, "/kazoo").with_layout(Layout::Kazoo);
    soon(kazoo.put("hi")).await.unwrap();
    assert_eq!(soon(client.get_children("/kazoo")).await.unwrap(), ["entry-100-0000000000"]);
}

/// Curator creates both nodes when it starts. If a server deleted one of them because it is empty,
/// Curator could not put items any more, or would never take new ones.
#[tokio::test]
async fn the_nodes_of_queues_are_not_containers() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(queue(&client).put("hi")).await.unwrap();
    let elsewhere = queue(&client).with_claims("/elsewhere");
    soon(next(&elsewhere).await.ack()).await.unwrap();
    for path in [QUEUE, CLAIMS, "/elsewhere", "/queues"] {
        if let Some(is_container) = fixture.is_container(path).await {
            assert!(!is_container, "{path}");
        }
    }
}

/// In Curator, an item is put twice if the reply to its creation is lost. The item is lost if the
/// reply to its removal is lost.
#[tokio::test]
async fn each_item_is_put_and_taken_once_although_replies_are_lost() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let (client, wire) = fixture.connect_wired().await;
    let (queue, simple) = (queue(&client), SimpleQueue::new(&client, "/simple"));
    soon(queue.put("before")).await.unwrap();
    soon(simple.put("before")).await.unwrap();
    let mut put = vec!["before".to_owned()];
    for (round, cut) in CUTS.into_iter().cycle().take(8).enumerate() {
        let item = round.to_string();
        cut(&wire, OpCode::Multi);
        soon(queue.put(&item)).await.unwrap();
        cut(&wire, OpCode::Multi);
        soon(simple.put(&item)).await.unwrap();
        put.push(item);
    }
    for (expected, cut) in put.iter().zip(CUTS.into_iter().cycle()) {
        cut(&wire, OpCode::Multi);
        let delivery = next(&queue).await;
        assert_eq!(text(delivery.data()), expected);
        cut(&wire, OpCode::Multi);
        soon(delivery.ack()).await.unwrap();
        cut(&wire, OpCode::Multi);
        assert_eq!(text(&soon(simple.take()).await.unwrap()), expected);
    }
    assert!(soon(queue.try_take()).await.unwrap().is_none());
    assert!(soon(simple.try_take()).await.unwrap().is_none());
    drop((queue, simple));
    no_claims_left(&other, false).await;
}

/// Curator returns an item under another name, ahead of all others.
#[tokio::test]
async fn a_returned_item_keeps_its_name_and_priority() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let other = fixture.connect().await;
    for (item, priority) in [("urgent", -5), ("late", 9)] {
        let item = Item::new(item).with_priority(priority);
        soon(Queue::by_priority(&client, QUEUE).put(item)).await.unwrap();
    }
    // An item that one handle has returned can be taken by another handle at once.
    let first = async |client: &Client| {
        let delivery = next(&Queue::by_priority(client, QUEUE)).await;
        assert_eq!(delivery.data(), b"urgent");
        delivery
    };
    let path = first(&client).await.path().to_owned();
    no_claims_left(&other, true).await;
    for cut in CUTS {
        let delivery = first(&client).await;
        assert_eq!(delivery.path(), path);
        cut(&wire, OpCode::Delete);
        soon(delivery.nack_after(Duration::ZERO)).await.unwrap();
    }
    // The item also keeps its name if the client that has taken it loses its session.
    let delivery = first(&client).await;
    fixture.end_session(&client, &wire).await;
    assert!(soon(delivery.ack()).await.unwrap_err().is_session_over());
    let delivery = first(&other).await;
    assert_eq!(delivery.path(), path);
    soon(delivery.ack()).await.unwrap();
}

/// `ack_with` executes the operations together with the removal of the item.
#[tokio::test]
async fn operations_of_an_acknowledgement_are_executed_exactly_once() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let queue = queue(&client);
    soon(client.create("/done", "", CreateMode::Persistent)).await.unwrap();
    for item in ["a", "b"] {
        soon(queue.put(item)).await.unwrap();
    }
    for cut in CUTS {
        let delivery = next(&queue).await;
        let done = format!("/done/{}", text(delivery.data()));
        cut(&wire, OpCode::Multi);
        let done = Op::create(done, "", CreateMode::Persistent);
        soon(delivery.ack_with([done])).await.unwrap();
    }
    let mut done = soon(client.get_children("/done")).await.unwrap();
    done.sort();
    assert_eq!(done, ["a", "b"]);
    // If an operation fails, the item remains in the queue.
    soon(queue.put("a")).await.unwrap();
    let delivery = next(&queue).await;
    let error = soon(delivery.ack_with([Op::create("/done/a", "", CreateMode::Persistent)]));
    let error = error.await.unwrap_err();
    assert_eq!(error.client_error().unwrap().op_index(), Some(2));
    assert_eq!(error.outcome(), Outcome::Rejected);
    assert_eq!(next(&queue).await.data(), b"a");
}

/// CURATOR-605: there, a consumer does not notice that its claim was deleted.
#[tokio::test]
async fn acknowledging_an_item_whose_claim_was_deleted_is_an_error() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let queue = queue(&client);
    for item in ["a", "b"] {
        soon(queue.put(item)).await.unwrap();
    }
    let (one, two) = (next(&queue).await, next(&queue).await);
    for delivery in [&one, &two] {
        let name = delivery.path().rsplit('/').next().unwrap();
        delete(&other, &format!("{CLAIMS}/{name}")).await.unwrap();
    }
    assert_eq!(soon(one.ack()).await.unwrap_err().kind(), RecipeErrorKind::Lost);
    assert_eq!(soon(two.nack()).await.unwrap_err().kind(), RecipeErrorKind::Lost);
    assert_eq!(soon(queue.item_count()).await.unwrap(), 2, "other clients can take the items");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_consumers_take_each_item_once() {
    const EACH: usize = 50;
    let fixture = Fixture::start().await;
    let clients = join_all((0..4).map(|_| fixture.connect())).await;
    let producers = clients.iter().enumerate().map(|(who, client)| {
        let queue = queue(client);
        spawn(async move {
            for number in 0..EACH {
                queue.put(format!("{who}-{number}")).await.unwrap();
            }
            Vec::new()
        })
    });
    let consumers = clients.iter().map(|client| {
        let queue = queue(client);
        spawn(async move {
            let mut taken = Vec::new();
            for _ in 0..EACH {
                let delivery = queue.take().await.unwrap();
                taken.push(text(delivery.data()).to_owned());
                delivery.ack().await.unwrap();
            }
            taken
        })
    });
    let tasks: Vec<_> = producers.chain(consumers).collect();
    let mut all = BTreeSet::new();
    for task in tasks {
        for item in soon(task).await.unwrap() {
            assert!(all.insert(item), "an item was taken twice");
        }
    }
    assert_eq!(all.len(), 4 * EACH);
    no_claims_left(&clients[0], false).await;
}

/// Curator's queues cannot list this number of items.
#[tokio::test]
async fn a_queue_can_hold_more_than_ten_thousand_items() {
    const COUNT: usize = 10_001;
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(queue(&client).put("first")).await.unwrap();
    let item = |number: usize| {
        let text = format!("{number:05}");
        let data = [&[0, 1, 0, 1, 1, 0, 0, 0, 5][..], text.as_bytes(), &[2]].concat();
        Op::create(format!("{QUEUE}/queue-"), data, CreateMode::PersistentSequential)
    };
    for some in (1..COUNT).collect::<Vec<_>>().chunks(500) {
        soon(client.multi(some.iter().map(|one| item(*one)))).await.unwrap();
    }
    let queue = queue(&client);
    assert_eq!(soon(queue.item_count()).await.unwrap(), COUNT);
    let first = next(&queue).await;
    assert_eq!(first.data(), b"first");
    soon(first.ack()).await.unwrap();
    for number in 1..100 {
        let delivery = next(&queue).await;
        assert_eq!(text(delivery.data()), format!("{number:05}"));
        soon(delivery.ack()).await.unwrap();
    }
    soon(client.delete_all("/queues")).await.unwrap();
}

#[tokio::test]
async fn putting_an_item_into_a_full_queue_waits() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let bounded = queue(&client).with_capacity(2);
    for item in ["a", "b"] {
        soon(bounded.put(item)).await.unwrap();
    }
    let mut putting = spawn({
        let bounded = bounded.clone();
        async move { bounded.put("c").await }
    });
    let theirs = queue(&other);
    let delivery = next(&theirs).await;
    soon(client.sync("/")).await.unwrap();
    assert!(is_pending(&mut putting), "an item counts until it is acknowledged");
    soon(delivery.ack()).await.unwrap();
    soon(putting).await.unwrap().unwrap();
    assert_eq!(drain(&theirs).await, ["b", "c"]);
}

#[tokio::test]
async fn waiting_consumer_gets_new_items_and_returned_items() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (queue, theirs) = (queue(&client), queue(&other));
    // The queue's node does not exist yet.
    let mut waiting = spawn({
        let queue = queue.clone();
        async move { queue.take().await.unwrap() }
    });
    soon(client.sync("/")).await.unwrap();
    assert!(is_pending(&mut waiting));
    soon(theirs.put("a")).await.unwrap();
    let delivery = soon(waiting).await.unwrap();
    let mut waiting = spawn({
        let theirs = theirs.clone();
        async move { theirs.take().await.unwrap() }
    });
    soon(other.sync("/")).await.unwrap();
    assert!(is_pending(&mut waiting), "another client has the item");
    soon(delivery.nack()).await.unwrap();
    let delivery = soon(waiting).await.unwrap();
    assert_eq!(delivery.data(), b"a");
    // A client that stops waiting removes its watch.
    assert!(soon(queue.take_timeout(Duration::from_millis(5))).await.unwrap().is_none());
    soon(async {
        while !fixture.watched().await.is_empty() {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

/// Queues do not change foreign nodes, either.
#[tokio::test]
async fn queues_ignore_foreign_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queue = queue(&client);
    soon(queue.put("a")).await.unwrap();
    let foreign = ["readme", "lock-0000000000", "queue-x", "queue-0000000099"];
    for name in foreign {
        let path = format!("{QUEUE}/{name}");
        soon(client.create(&path, [0, 1, 0, 1, 1, 0xff], CreateMode::Persistent)).await.unwrap();
    }
    soon(queue.put("b")).await.unwrap();
    assert_eq!(drain(&queue).await, ["a", "b"]);
    for name in foreign {
        let (data, stat) = soon(client.get_data(&format!("{QUEUE}/{name}"))).await.unwrap();
        assert_eq!((&data[..], stat.version), (&[0, 1, 0, 1, 1, 0xff][..], Version(0)));
    }
    no_claims_left(&client, true).await;
}

#[tokio::test]
async fn queues_refuse_invalid_paths_and_items() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for path in ["queues", "/a//b"] {
        let error = soon(Queue::new(&client, path).put("a")).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::InvalidPath, path));
        let error = soon(SimpleQueue::new(&client, path).take()).await.unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
    }
    let (queue, named) = (queue(&client), Queue::by_id(&client, QUEUE));
    let refused: [RecipeError; 4] = [
        soon(queue.put(Item::new("a").with_priority(1))).await.unwrap_err(),
        soon(queue.put(Item::new("a").with_id("x"))).await.unwrap_err(),
        soon(named.put("a")).await.unwrap_err(),
        soon(queue.remove("x")).await.unwrap_err(),
    ];
    for error in refused {
        assert_eq!(
            (error.kind(), error.outcome()),
            (RecipeErrorKind::InvalidArgument, Outcome::NotSent)
        );
    }
    let error = soon(named.put(Item::new("a").with_id("a\u{0}b"))).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
    let error = soon(queue.put(vec![0; 2 << 20])).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (RecipeErrorKind::Client, Outcome::NotSent));
    let sealed = client.with_default_acl(vec![Acl::read_only()]);
    for path in ["/sealed", "/sealed-locks"] {
        soon(sealed.create(path, "", CreateMode::Persistent)).await.unwrap();
    }
    let error = soon(Queue::new(&client, "/sealed").put("a")).await.unwrap_err();
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
}

#[tokio::test]
async fn item_with_two_of_priority_delay_and_id_is_refused_by_each_queue() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let setters: [fn(Item) -> Item; 3] = [
        |item| item.with_priority(1),
        |item| item.with_delay(Duration::from_secs(3_600)),
        |item| item.with_id("x"),
    ];
    for open in [Queue::new, Queue::by_priority, Queue::delayed, Queue::by_id] {
        let queue = open(&client, QUEUE);
        for (first, second) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let item = setters[second](setters[first](Item::new("a")));
            let error = soon(queue.put(item)).await.unwrap_err();
            assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
        }
        assert_eq!(soon(queue.item_count()).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn futures_of_a_queue_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let theirs = queue(&other);
    soon(theirs.put("first")).await.unwrap();
    soon(next(&theirs).await.ack()).await.unwrap();
    for is_cut in [false, true] {
        for pending in 1..100 {
            let (client, wire) = fixture.connect_wired().await;
            let queue = queue(&client);
            if is_cut {
                wire.cut_before_reply(OpCode::Multi);
            }
            let put = soon(drop_at(pending, queue.put("a"))).await;
            soon(client.retry_idempotent(|| client.sync("/"))).await.unwrap();
            let count = soon(queue.item_count()).await.unwrap();
            assert!(count <= 1 && (put.is_none() || count == 1), "{count}");
            if count == 0 {
                soon(queue.put("a")).await.unwrap();
            }
            if is_cut {
                wire.cut_before_reply(OpCode::Multi);
            }
            let both = async { queue.take().await?.ack().await };
            let done = soon(drop_at(pending, both)).await;
            drop(queue);
            // A claim that is still on its way would hide the item from other clients.
            soon(client.retry_idempotent(|| client.sync("/"))).await.unwrap();
            no_claims_left(&other, true).await;
            let left = drain(&theirs).await;
            assert!(left.len() <= 1 && (done.is_none() || left.is_empty()), "{left:?}");
            if let (Some(put), Some(done)) = (put, done) {
                put.and(done).unwrap();
                assert!(pending > 3, "nothing was dropped");
                break;
            }
        }
    }
    drop(theirs);
    no_claims_left(&other, false).await;
}

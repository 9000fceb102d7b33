//! `queue`, and the claims in `holders`.

use std::time::Duration;

use serde_json::{Value, json};
use znode::__private::Random;
use znode::{Acl, Client, CreateMode};
use znode_recipes::__private::{StoredQueue, Transfer};
use znode_recipes::{Item, Queue, ShardedQueue, SimpleQueue};
use znode_tests::support::{given_seed, size};

use crate::fixture::{Fixture, Running, run, soon};

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns the arguments of `znode queue`. Two spaces enclose an empty one.
fn words(line: &str) -> Vec<&str> {
    ["queue"].into_iter().chain(line.split(' ')).collect()
}

async fn items(fixture: &Fixture, path: &str) -> Vec<Value> {
    let ran = fixture.run(&["queue", "ls", "--json", path]).await;
    ran.text();
    ran.json()
}

/// Returns one field of each item.
async fn column(fixture: &Fixture, path: &str, field: &str) -> Value {
    items(fixture, path).await.iter().map(|item| item[field].clone()).collect()
}

/// Creates a queue as its first `put` does.
async fn create_empty(client: &Client, path: &str) {
    for path in [path, &format!("{path}-locks")] {
        soon(client.create(path, "", CreateMode::Persistent)).await.unwrap();
    }
}

async fn prepare_move(client: &Client, from: &str, to: &str) -> Transfer {
    let source = soon(StoredQueue::list(client, from, None)).await.unwrap();
    let target = soon(StoredQueue::list(client, to, None)).await.unwrap();
    soon(Transfer::prepare(&source, target, usize::MAX)).await.unwrap()
}

#[tokio::test]
async fn items_are_listed_with_their_attempts_claims_and_delays() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let queue = Queue::by_priority(&client, "/q");
    fixture.ok(&words("put /q last --priority 9")).await;
    fixture.ok(&words("put /q first --priority -1")).await;
    fixture.run_with(&words("put /q -"), b"\xff\x1b").await.text();
    soon(queue.take()).await.unwrap().nack_after(HOUR).await.unwrap();
    let _taken = soon(queue.take()).await.unwrap();

    let [first, second, last] = &items(&fixture, "/q").await[..] else { panic!("three items") };
    assert_eq!((&first["data"], &first["priority"]), (&json!("first"), &json!(-1)));
    assert!(first["attempts"] == 1 && first["delay_ms"].as_u64().unwrap() > 1_800_000, "{first}");
    assert_eq!(second["data_base64"], "/xs=");
    assert_eq!(second["claimed_by"], client.session_id().to_string());
    assert!(last["attempts"] == 0 && last["claimed_by"].is_null() && last["delay_ms"].is_null());

    let shown = fixture.ok(&words("ls /q --limit 2")).await;
    let [first, second, rest] = shown.lines().collect::<Vec<_>>()[..] else { panic!("{shown}") };
    assert!(first.contains("attempts 1  priority -1  delayed for "), "{shown}");
    assert!(second.contains("claimed by 0x") && !second.contains('\x1b'), "{shown}");
    assert_eq!(rest, "and 1 more");
}

#[tokio::test]
async fn each_kind_of_queue_is_recognized() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for line in ["put /due later --delay 1h", "put /due now --delay 0", "put /ids a --id 4711"] {
        fixture.ok(&words(line)).await;
    }
    assert_eq!(column(&fixture, "/due", "data").await, json!(["now", "later"]));
    assert!(items(&fixture, "/due").await[1]["delay_ms"].is_u64());
    assert_eq!(column(&fixture, "/ids", "id").await, json!(["4711"]));
    assert_eq!(soon(Queue::delayed(&client, "/due").take()).await.unwrap().data(), b"now");
    assert_eq!(soon(Queue::by_id(&client, "/ids").remove("4711")).await.unwrap(), 1);

    soon(SimpleQueue::new(&client, "/simple").put("a")).await.unwrap();
    assert_eq!(column(&fixture, "/simple", "data").await, json!(["a"]));

    let batch = [0, 1, 0, 1, 1, 0, 0, 0, 1, b'a', 1, 0, 0, 0, 1, b'b', 2];
    for data in [&batch[..], b"other"] {
        soon(client.create("/ids/queue-", data, CreateMode::PersistentSequential)).await.unwrap();
    }
    assert_eq!(column(&fixture, "/ids", "data").await, json!(["a", "b", "other"]));
    assert!(items(&fixture, "/ids").await[2]["warning"].is_string());
}

#[tokio::test]
async fn sharded_queue_gets_its_items_in_shards() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let sharded = ShardedQueue::new(&client, "/sharded").with_limit(1);
    for data in ["a", "b"] {
        soon(sharded.put(data)).await.unwrap();
    }
    fixture.ok(&words("put /sharded c")).await;
    fixture.ok(&words("put /dead d")).await;
    fixture.ok(&words("move /dead /sharded")).await;
    assert_eq!(Vec::from_iter(soon(sharded.shards()).await.unwrap().into_values()), [2, 2]);

    let _taken = soon(sharded.take()).await.unwrap();
    assert_eq!(fixture.run(&["holders", "--json", "/sharded"]).await.json().len(), 1);
    fixture.ok(&words("move /sharded /dead")).await;
    assert_eq!(items(&fixture, "/dead").await.len(), 3);
    assert!(items(&fixture, "/sharded").await[0]["claimed_by"].is_string());
}

#[tokio::test]
async fn dead_letters_return_with_their_priorities_and_ids_and_no_attempts() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let (plain, by_priority) = (Queue::new(&client, "/0"), Queue::by_priority(&client, "/1"));
    let (by_id, delayed) = (Queue::by_id(&client, "/2"), Queue::delayed(&client, "/3"));
    let item = Item::new("mail");
    for (queue, dead, item) in [
        (plain.clone(), Queue::new(&client, "/a"), item.clone()),
        (plain.clone(), Queue::by_priority(&client, "/b"), item.clone()),
        (plain, Queue::delayed(&client, "/c"), item.clone()),
        (by_priority, Queue::by_priority(&client, "/d"), item.clone().with_priority(-7)),
        (by_id, Queue::by_id(&client, "/e"), item.clone().with_id("18BCFE56800")),
        (delayed, Queue::delayed(&client, "/f"), item.with_delay(Duration::ZERO)),
    ] {
        let queue = queue.with_dead_letters(&dead, 1);
        soon(queue.put(item)).await.unwrap();
        let failed = soon(queue.take()).await.unwrap();
        let expected = (failed.priority(), failed.id().map(str::to_owned), 1);
        soon(failed.nack()).await.unwrap();

        let moved = fixture.ok(&["queue", "move", dead.path(), queue.path()]).await;
        assert_eq!(moved, "items moved: 1\n");
        let again = soon(queue.take()).await.unwrap();
        assert_eq!((again.priority(), again.id().map(str::to_owned), again.attempts()), expected);
        soon(again.ack()).await.unwrap();
    }
}

#[tokio::test]
async fn move_keeps_the_order_and_leaves_claimed_items() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let from = Queue::new(&client, "/from").with_claims("/claims");
    soon(from.put_all(["taken", "a", "b", "c"])).await.unwrap();
    let taken = soon(from.take()).await.unwrap();
    soon(from.take()).await.unwrap().nack_after(HOUR).await.unwrap();
    create_empty(&client, "/to").await;

    fixture.run(&words("move /from /to")).await.failed(2, "--claims");
    let moved = fixture.run(&words("move /from /to --claims /claims --limit 2 --json")).await;
    assert_eq!(moved.json(), [json!({ "from": "/from", "to": "/to", "moved": 2, "claimed": 1 })]);
    assert_eq!(column(&fixture, "/to", "data").await, json!(["a", "b"]));

    soon(taken.ack()).await.unwrap();
    let claims = soon(client.get_children("/claims")).await.unwrap();
    assert!(!claims.iter().any(|name| name.starts_with("queue-")), "{claims:?}");
}

#[tokio::test]
async fn items_that_are_taken_or_put_during_a_move_stay() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let from = Queue::new(&client, "/from");
    soon(from.put_all(["taken", "done", "a", "b"])).await.unwrap();
    create_empty(&client, "/to").await;

    let mut transfer = prepare_move(&client, "/from", "/to").await;
    let _taken = soon(from.take()).await.unwrap();
    soon(from.take()).await.unwrap().ack().await.unwrap();
    soon(from.put("new")).await.unwrap();
    while transfer.remaining() > 0 {
        soon(transfer.step()).await.unwrap();
    }

    assert_eq!((transfer.moved, transfer.claimed), (2, 1));
    assert_eq!(column(&fixture, "/from", "data").await, json!(["taken", "new"]));
    assert_eq!(column(&fixture, "/to", "data").await, json!(["a", "b"]));
}

#[tokio::test]
async fn large_items_are_moved_in_several_transactions() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let lens = [1, 1, 1, 900_000, 900_000, 1, 200_000, 1];
    for len in lens {
        soon(Queue::new(&client, "/from").put(vec![0; len])).await.unwrap();
    }
    create_empty(&client, "/to").await;

    assert_eq!(fixture.ok(&words("move /from /to")).await, "items moved: 8\n");
    let to = Queue::new(&client, "/to");
    for len in lens {
        let item = soon(to.take()).await.unwrap();
        assert_eq!(item.data().len(), len);
        soon(item.ack()).await.unwrap();
    }
}

#[tokio::test]
async fn killed_move_loses_and_doubles_no_item() {
    let seed = given_seed().unwrap_or(1);
    println!("seed {seed}");
    let mut random = Random::new(seed);
    let count: usize = size(2_000, 50_000);

    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let (dead, mails) = (Queue::new(&client, "/dead"), Queue::new(&client, "/mails"));
    let letters: Vec<_> = (0..count).map(|number| number.to_string()).collect();
    for batch in letters.chunks(1_000) {
        soon(dead.put_all(batch)).await.unwrap();
    }
    create_empty(&client, "/mails").await;

    let mut interruptions = 0;
    while soon(dead.item_count()).await.unwrap() > count / 4 {
        let goal = soon(mails.item_count()).await.unwrap() + 1 + random.below(count / 10);
        let mut moving = Running::start(fixture.program(&words("move /dead /mails")));
        soon(async { while mails.item_count().await.unwrap() < goal {} }).await;
        soon(moving.child.kill()).await.unwrap();
        interruptions += 1;
    }
    println!("{interruptions} moves were killed");

    // A killed move has left no claim for which this one would have to wait.
    assert!(!fixture.ok(&words("move /dead /mails")).await.contains("left"));
    assert_eq!(soon(dead.item_count()).await.unwrap(), 0);
    assert_eq!(column(&fixture, "/mails", "data").await, json!(letters));
}

#[tokio::test]
async fn first_items_of_a_long_queue_cost_one_list_and_their_own_reads() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    soon(Queue::new(&client, "/q").put_all(["item"; 1_000])).await.unwrap();

    let reader = fixture.client().await;
    let queue = soon(StoredQueue::list(&reader, "/q", None)).await.unwrap();
    assert_eq!(soon(queue.read(0..10)).await.unwrap().len(), 10);
    let stats = reader.stats();
    assert_eq!(stats.requests_ok + stats.requests_rejected, 2 + 3 * 10);
}

#[tokio::test]
async fn mistake_changes_no_queue() {
    let fixture = Fixture::start().await;
    for line in ["put /plain a", "put /urgent a --priority 1", "put /ids a --id tea"] {
        fixture.ok(&words(line)).await;
    }
    soon(SimpleQueue::new(&fixture.client().await, "/simple").put("a")).await.unwrap();
    let persistent_nodes = async || {
        let nodes = fixture.run(&["export", "/"]).await.json();
        nodes.iter().map(|node| node["path"].clone()).collect::<Vec<_>>()
    };
    let before = persistent_nodes().await;

    for (line, code, part) in [
        ("ls /missing", 3, "does not exist"),
        ("ls /plain-locks", 2, "claims of the queue"),
        ("put /plain -", 2, "the input is empty"),
        ("put /plain two words", 2, "unexpected argument"),
        ("put /plain a --priority 1", 2, "has plain items"),
        ("put /urgent a --id tea", 2, "has items with priorities"),
        ("put /urgent a --priority 1 --delay 1", 2, "cannot be used with"),
        ("put /ids a --delay 1h", 2, "has items with ids"),
        ("put /ids a --id a/b", 2, "contains / or |"),
        ("put /ids a --id ", 2, "a value is required"),
        ("put /simple a", 2, "simple queue"),
        ("put  a", 2, "path"),
        ("move /plain ", 2, "path"),
        ("move /plain /ids --limit ", 2, "invalid value"),
        ("move /plain /ids 5", 2, "unexpected argument"),
        ("move /plain /plain", 2, "another queue"),
        ("move /plain /missing", 3, "`znode create`"),
        ("move /plain /ids-locks", 2, "claims of the queue"),
        ("move /urgent /plain", 2, "has plain items"),
        ("move /plain /simple", 2, "simple queue"),
        ("move /simple /plain", 2, "simple queue"),
    ] {
        fixture.run(&words(line)).await.failed(code, part);
    }
    assert_eq!(persistent_nodes().await, before);
}

#[tokio::test]
async fn protected_item_is_not_moved_into_an_open_queue() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await.with_default_acl(vec![Acl::open()]);
    soon(client.add_auth("digest", "app:secret")).await.unwrap();
    let owner = client.with_default_acl(vec![Acl::creator_all()]);
    soon(Queue::new(&owner, "/dead").put("secret")).await.unwrap();
    create_empty(&client, "/open").await;
    create_empty(&owner, "/closed").await;
    let as_owner = |line| {
        let mut command = fixture.program(&words(line));
        command.env("ZNODE_AUTH", "digest:app:secret");
        run(command, b"")
    };

    as_owner("move /dead /open").await.failed(2, "everybody could read");
    as_owner("move /dead /closed").await.text();
    as_owner("put /closed more").await.text();
    for name in soon(owner.get_children("/closed")).await.unwrap() {
        fixture.run(&["get", &format!("/closed/{name}")]).await.failed(5, &name);
    }
    assert_eq!(soon(Queue::new(&owner, "/closed").item_count()).await.unwrap(), 2);
}

#[tokio::test]
async fn claims_are_shown_once_for_the_queue_and_for_its_parent() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let queue = Queue::new(&client, "/app/q");
    soon(queue.put_all(["delayed", "taken", "waits"])).await.unwrap();
    soon(queue.take()).await.unwrap().nack_after(HOUR).await.unwrap();
    assert_eq!(fixture.ok(&["holders"]).await, "no lock is held at or below /\n");

    let _taken = soon(queue.take()).await.unwrap();
    for path in ["/", "/app/q", "/app/q-locks"] {
        let found = fixture.run(&["holders", "--json", path]).await.json();
        let [claims] = &found[..] else { panic!("{found:?}") };
        let [holder] = &claims["holders"].as_array().unwrap()[..] else { panic!("{claims}") };
        assert_eq!(claims["kind"], "queue-claims");
        assert_eq!(holder["node"], "/app/q-locks/queue-0000000001");
        assert_eq!(holder["session"], client.session_id().to_string());
        assert!(holder["token"].is_null());
    }
}

#[tokio::test]
async fn item_without_a_delay_follows_the_due_items_of_a_delayed_queue() {
    let fixture = Fixture::start().await;
    fixture.ok(&words("put /q older --delay 0s")).await;
    fixture.ok(&words("put /q newer")).await;
    assert_eq!(column(&fixture, "/q", "data").await, json!(["older", "newer"]));
}

//! Several queues used as one: each item is put once, into a queue that is not full, and taken
//! once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Acl, Client, CreateMode, ErrorKind, Parents, Version};
use znode_recipes::{Item, LeaderLatch, RecipeErrorKind, ShardedQueue};

use crate::fixture::{Fixture, Wire, delete, drop_at, is_pending, soon};

const ROOT: &str = "/queues/all";
const CUTS: [fn(&Wire, OpCode); 2] = [Wire::cut_before_reply, Wire::cut_before_arrival];

/// Queues of four items each.
fn queues(client: &Client) -> ShardedQueue {
    ShardedQueue::new(client, ROOT).with_limit(4).with_shards_max(3)
}

async fn put_all(queues: &ShardedQueue, items: impl IntoIterator<Item = usize>) {
    for item in items {
        soon(queues.put(item.to_string())).await.unwrap();
    }
}

/// Takes and acknowledges all available items.
async fn drain(queues: &ShardedQueue) -> Vec<String> {
    let mut taken = Vec::new();
    while let Some(delivery) = soon(queues.try_take()).await.unwrap() {
        taken.push(String::from_utf8(delivery.data().to_vec()).unwrap());
        soon(delivery.ack()).await.unwrap();
    }
    taken.sort_by_key(|item| item.parse::<usize>().ok());
    taken
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|i| i.to_string()).collect()
}

async fn sizes(queues: &ShardedQueue) -> Vec<usize> {
    let mut sizes: Vec<_> = soon(queues.shards()).await.unwrap().into_values().collect();
    sizes.sort_unstable();
    sizes
}

#[tokio::test]
async fn sharded_queue_adds_a_queue_when_all_its_queues_are_full() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let queues = queues(&client);
    assert_eq!(sizes(&queues).await, [0; 0]);
    put_all(&queues, 0..1).await;
    assert_eq!(sizes(&queues).await, [1]);
    put_all(&queues, 1..4).await;
    assert_eq!(sizes(&queues).await, [4]);
    put_all(&queues, 4..12).await;
    assert_eq!(sizes(&queues).await, [4, 4, 4]);
    // The maximum number of queues is reached, so further items go to any of them.
    put_all(&queues, 12..30).await;
    let full = sizes(&queues).await;
    assert_eq!((full.len(), full.iter().sum::<usize>()), (3, 30));
    assert_eq!(soon(queues.item_count()).await.unwrap(), 30);
    assert_eq!(drain(&queues).await, numbers(30));
    assert_eq!(sizes(&queues).await, [0, 0, 0]);
}

/// A client that starts later finds the existing queues, and puts items into those that are not
/// full.
#[tokio::test]
async fn a_producer_puts_items_into_existing_queues_that_are_not_full() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    put_all(&queues(&client), 0..8).await;
    let second = queues(&other).with_check_interval(Duration::ZERO);
    let first = soon(second.take()).await.unwrap();
    let emptied = first.path().rsplit_once('/').unwrap().0.to_owned();
    let mut kept = vec![first];
    // A client does not use a queue that it has seen full before the queue is half empty.
    while kept.len() < 8 {
        kept.push(soon(second.take()).await.unwrap());
    }
    for delivery in kept {
        if delivery.path().starts_with(&emptied) {
            soon(delivery.ack()).await.unwrap();
        }
    }
    put_all(&second, 8..11).await;
    let sizes = soon(second.shards()).await.unwrap();
    assert_eq!((sizes.len(), sizes[&emptied]), (2, 3), "{sizes:?}");
}

#[tokio::test]
async fn concurrent_producers_never_exceed_the_maximum_number_of_queues() {
    let fixture = Fixture::start().await;
    let mut clients = Vec::new();
    for _ in 0..5 {
        clients.push(fixture.connect().await);
    }
    let all: Vec<_> = clients.iter().map(queues).collect();
    let putting = all.iter().enumerate().map(|(who, queues)| async move {
        put_all(queues, (0..20).map(|i| who * 20 + i)).await;
    });
    join_all(putting).await;
    let sizes = sizes(&all[0]).await;
    assert_eq!(sizes.len(), 3, "{sizes:?}");
    assert_eq!(sizes.iter().sum::<usize>(), 100);
    // Several clients take items until none is left.
    let taking = all.iter().map(|queues| async move {
        let mut taken = Vec::new();
        while let Some(delivery) = soon(queues.try_take()).await.unwrap() {
            taken.push(String::from_utf8(delivery.data().to_vec()).unwrap());
            soon(delivery.ack()).await.unwrap();
        }
        taken
    });
    let mut taken = join_all(taking).await.concat();
    taken.sort_by_key(|item| item.parse::<usize>().unwrap());
    assert_eq!(taken, numbers(100));
}

#[tokio::test]
async fn the_nodes_of_a_sharded_queue_are_the_same_as_in_curator() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(queues(&client).put("hi")).await.unwrap();
    let [shard] = &soon(client.get_children(ROOT)).await.unwrap()[..] else {
        panic!("there is one queue")
    };
    let uuid = shard.strip_prefix("queue-").expect("the name begins as in Curator");
    let groups: Vec<_> = uuid.split('-').map(str::len).collect();
    assert_eq!(groups, [8, 4, 4, 4, 12]);
    let path = format!("{ROOT}/{shard}");
    assert_eq!(soon(client.get_children(&path)).await.unwrap(), ["queue-0000000000"]);
    let (data, _) = soon(client.get_data(&format!("{path}/queue-0000000000"))).await.unwrap();
    assert_eq!(&data[..], [0, 1, 0, 1, 1, 0, 0, 0, 2, b'h', b'i', 2]);
    if let Some(is_container) = fixture.is_container(&path).await {
        assert!(!is_container, "Curator does not create a deleted queue again");
    }
    let elsewhere = queues(&client).with_claims("/elsewhere");
    let delivery = soon(elsewhere.take()).await.unwrap();
    let claims = soon(client.get_children(&format!("/elsewhere/{shard}"))).await.unwrap();
    assert_eq!(claims, ["queue-0000000000"]);
    assert_eq!(delivery.path(), format!("{path}/queue-0000000000"));
    soon(delivery.ack()).await.unwrap();
    // After a client has added a queue, it resigns as the leader.
    put_all(&queues(&client), 0..5).await;
    assert_eq!(sizes(&queues(&client)).await, [1, 4]);
    soon(async { while !client.get_children("/queues/all-leaders").await.unwrap().is_empty() {} })
        .await;
}

/// Another program can stay the leader for long. Curator's `QueueSharder`, for example, leads as
/// long as it runs.
#[tokio::test]
async fn only_the_leader_adds_queues_to_a_sharded_queue() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let leader = soon(LeaderLatch::new(&other, "/the-leader").lead()).await.unwrap();
    let queues = queues(&client).with_leaders("/the-leader");
    put_all(&queues, 0..9).await;
    assert_eq!(sizes(&queues).await, [9], "only the first queue is created without a leader");
    let theirs = format!("{ROOT}/queue-6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1");
    soon(other.create(&theirs, "", CreateMode::Persistent)).await.unwrap();
    let checking = queues.clone().with_check_interval(Duration::ZERO);
    put_all(&checking, 9..12).await;
    assert_eq!(soon(checking.shards()).await.unwrap()[&theirs], 3);
    soon(leader.release()).await.unwrap();
    put_all(&checking, 12..14).await;
    assert_eq!(sizes(&checking).await, [1, 4, 9]);
    assert_eq!(drain(&queues).await, numbers(14));
}

#[tokio::test]
async fn waiting_consumer_gets_items_from_existing_and_new_queues() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (taking, putting) = (queues(&client), queues(&other));
    let mut waiting = Box::pin(taking.take());
    assert!(is_pending(&mut waiting));
    put_all(&putting, 0..1).await;
    soon(soon(waiting).await.unwrap().ack()).await.unwrap();
    let limit = Duration::from_millis(5);
    assert!(soon(taking.take_timeout(limit)).await.unwrap().is_none());
    assert!(soon(taking.take_timeout(Duration::ZERO)).await.unwrap().is_none());
    // A call that was dropped does not block the next one.
    let mut waiting = Box::pin(taking.take());
    assert!(is_pending(&mut waiting));
    drop(waiting);
    assert!(soon(taking.try_take()).await.unwrap().is_none());
    let waiting: Vec<_> = (0..9).map(|_| taking.clone()).collect();
    let waiting = waiting.iter().map(|queues| async move {
        let delivery = soon(queues.take()).await.unwrap();
        let item = String::from_utf8(delivery.data().to_vec()).unwrap();
        soon(delivery.ack()).await.unwrap();
        item
    });
    let (taken, ()) = tokio::join!(join_all(waiting), put_all(&putting, 0..9));
    assert_eq!(BTreeSet::from_iter(taken), BTreeSet::from_iter(numbers(9)));
    // Deleted queues are no longer used, and new ones in their place are found.
    for (path, _) in soon(taking.shards()).await.unwrap() {
        delete(&other, &path).await.unwrap();
    }
    let mut waiting = Box::pin(taking.take());
    assert!(is_pending(&mut waiting));
    put_all(&queues(&other), 0..1).await;
    soon(soon(waiting).await.unwrap().ack()).await.unwrap();
}

#[tokio::test]
async fn a_sharded_queue_supports_priorities_ids_and_delays() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let urgent = ShardedQueue::by_priority(&client, "/urgent");
    for (item, priority) in [("c", 5), ("a", -1), ("b", 0)] {
        soon(urgent.put(Item::new(item).with_priority(priority))).await.unwrap();
    }
    let mut taken = Vec::new();
    for _ in 0..3 {
        let delivery = soon(urgent.take()).await.unwrap();
        taken.push(delivery.data().to_vec());
        soon(delivery.ack()).await.unwrap();
    }
    assert_eq!(taken, [b"a", b"b", b"c"]);
    let named = ShardedQueue::by_id(&client, "/named").with_limit(2).with_shards_max(5);
    for i in 0..8 {
        soon(named.put(Item::new(i.to_string()).with_id((i % 2).to_string()))).await.unwrap();
    }
    assert_eq!(soon(named.shards()).await.unwrap().len(), 4);
    assert_eq!(soon(named.remove("1")).await.unwrap(), 4);
    assert_eq!(soon(named.item_count()).await.unwrap(), 4);
    let error = soon(urgent.remove("1")).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    let error = soon(urgent.put(Item::new("x").with_id("x"))).await.unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument);
    let later = ShardedQueue::delayed(&client, "/later");
    let never = Duration::from_millis(1 << 40);
    soon(later.put(Item::new("never").with_delay(never))).await.unwrap();
    assert!(soon(later.try_take()).await.unwrap().is_none());
    let soon_due = Duration::from_millis(20);
    soon(later.put(Item::new("soon").with_delay(soon_due))).await.unwrap();
    soon(soon(later.take()).await.unwrap().ack()).await.unwrap();
}

#[tokio::test]
async fn a_sharded_queue_returns_errors_for_foreign_nodes_and_invalid_paths() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    for (path, kind) in [("queues", RecipeErrorKind::InvalidPath)] {
        let nowhere = ShardedQueue::new(&client, path);
        assert_eq!(soon(nowhere.put("x")).await.unwrap_err().kind(), kind);
        assert_eq!(soon(nowhere.take()).await.unwrap_err().kind(), kind);
    }
    for below in [ROOT, "/queues/all/locks"] {
        for queues in [queues(&client).with_claims(below), queues(&client).with_leaders(below)] {
            let error = soon(queues.put("x")).await.unwrap_err();
            assert_eq!(error.kind(), RecipeErrorKind::InvalidArgument, "{below}");
        }
    }
    assert!(soon(client.exists("/queues")).await.unwrap().is_none(), "nothing was sent");
    // A single queue uses this path.
    soon(client.ensure_path(ROOT, Parents::Persistent)).await.unwrap();
    let item = format!("{ROOT}/queue-");
    let item = soon(client.create(&item, "", CreateMode::PersistentSequential)).await.unwrap().path;
    let queues = queues(&client);
    let errors = [
        soon(queues.put("x")).await.unwrap_err(),
        soon(queues.take()).await.unwrap_err(),
        soon(queues.try_take()).await.unwrap_err(),
        soon(queues.shards()).await.unwrap_err(),
    ];
    for error in errors {
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::Foreign, ROOT));
    }
    delete(&client, &item).await.unwrap();
    // Other nodes are ignored.
    soon(client.create(&format!("{ROOT}/x"), "", CreateMode::Persistent)).await.unwrap();
    put_all(&queues, 0..2).await;
    assert_eq!(drain(&queues).await, numbers(2));
    let sealed = client.with_default_acl(vec![Acl::read_only()]);
    soon(sealed.create("/sealed", "", CreateMode::Persistent)).await.unwrap();
    let error = soon(ShardedQueue::new(&client, "/sealed/all").put("x")).await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoAuth);
}

#[tokio::test]
async fn each_item_is_put_and_taken_once_although_replies_are_lost() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let queues = queues(&client);
    let ops = [OpCode::Multi, OpCode::Create2, OpCode::CreateContainer, OpCode::GetChildren];
    let ops = ops.into_iter().chain([OpCode::Exists, OpCode::Delete]);
    let cuts: Vec<_> = ops.flat_map(|op| CUTS.map(|cut| (cut, op))).collect();
    for (item, (cut, op)) in cuts.iter().cycle().take(24).enumerate() {
        cut(&wire, *op);
        put_all(&queues, item..item + 1).await;
    }
    let full = sizes(&queues).await;
    assert_eq!((full.len(), full.iter().sum::<usize>()), (3, 24), "{full:?}");
    let mut taken = BTreeMap::<_, usize>::new();
    for (cut, op) in cuts.iter().cycle().take(24) {
        cut(&wire, *op);
        let delivery = soon(queues.take()).await.unwrap();
        *taken.entry(String::from_utf8(delivery.data().to_vec()).unwrap()).or_default() += 1;
        soon(delivery.ack()).await.unwrap();
    }
    assert_eq!(taken, numbers(24).into_iter().map(|item| (item, 1)).collect());
    assert!(soon(queues.try_take()).await.unwrap().is_none());
}

#[tokio::test]
async fn futures_of_a_sharded_queue_can_be_dropped_at_every_await() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    for pending in 1..200 {
        let client = fixture.connect().await;
        let mine = queues(&client);
        let all = async {
            mine.put("x").await?;
            mine.take().await?.ack().await
        };
        let ended = soon(drop_at(pending, all)).await;
        drop(mine);
        // Requests that were already queued have taken effect. Another client can take the item,
        // and nothing else is left.
        soon(client.sync("/")).await.unwrap();
        put_all(&queues(&other), 0..1).await;
        nothing_left(&fixture, &other).await;
        let taken = drain(&queues(&other)).await;
        assert!(taken.len() <= 2 && taken.contains(&"0".to_owned()), "{taken:?}");
        // The next round starts without queues.
        for shard in soon(other.get_children(ROOT)).await.unwrap() {
            soon(other.delete(&format!("{ROOT}/{shard}"), Version::ANY)).await.unwrap();
        }
        if let Some(ended) = ended {
            ended.unwrap();
            assert!(pending > 5, "nothing was dropped");
            return;
        }
    }
    panic!("the operation never completes");
}

/// Waits until no claim, witness, candidate or watch is left.
async fn nothing_left(fixture: &Fixture, client: &Client) {
    soon(async {
        loop {
            client.sync("/").await.unwrap();
            let mut left = client.get_children("/queues/all-leaders").await.unwrap_or_default();
            for shard in client.get_children("/queues/all-locks").await.unwrap_or_default() {
                let claims = format!("/queues/all-locks/{shard}");
                left.extend(client.get_children(&claims).await.unwrap());
            }
            if left.is_empty() && fixture.watched().await.is_empty() {
                return;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn consumer_that_stops_waiting_removes_its_watches() {
    let fixture = Fixture::ignoring_stalls().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    put_all(&queues(&other), 0..5).await;
    drain(&queues(&other)).await;
    let waits = queues(&client);
    assert!(waits.take_timeout(Duration::from_millis(20)).await.unwrap().is_none());
    // This is the client's own count, because Apache's server lists only watches on data.
    let watched = || client.stats().watches;
    let nothing_is_watched = async || {
        while watched() > 0 {
            soon(client.sync("/")).await.unwrap();
        }
    };
    soon(nothing_is_watched()).await;
    // One of two waiting calls is dropped, and the other one gets the item.
    let clone = waits.clone();
    let (mut one, mut two) = (Box::pin(waits.take()), Box::pin(clone.take()));
    assert!(is_pending(&mut one) && is_pending(&mut two));
    soon(async {
        while watched() < 3 {
            assert!(is_pending(&mut one) && is_pending(&mut two));
            client.sync("/").await.unwrap();
        }
    })
    .await;
    drop(one);
    put_all(&queues(&other), 5..6).await;
    let delivery = soon(two).await.unwrap();
    assert_eq!(delivery.data(), b"5");
    soon(delivery.ack()).await.unwrap();
    let left = watched();
    assert!((1..=5).contains(&left), "{left} watches of two queues");
    drop((waits, clone));
    soon(nothing_is_watched()).await;
}

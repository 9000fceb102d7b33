//! Numbers and values that several clients share. Each change takes effect once, even if replies
//! are lost.

mod combined;
mod races;
mod slow_closures;
mod turns;
mod unpolled;

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use futures::StreamExt;
use futures::future::join_all;
use znode::proto::OpCode::{self, GetData, Multi};
use znode::{Acl, Client, CreateMode, ErrorKind, Outcome, Version};
use znode_recipes::{
    AtomicValue, CachedCounter, Counter, Layout, RecipeError, RecipeErrorKind, UniqueIds,
};
use znode_tests::support::spawn;

use crate::fixture::{Fixture, Wire, is_pending, soon};
use crate::race::Race;

const COUNTER: &str = "/counters/one";

fn counter(client: &Client) -> Counter<i64> {
    Counter::new(client, COUNTER)
}

/// Returns the number of witnesses: children of the counter that show whether an addition has taken
/// effect.
async fn witnesses(client: &Client) -> usize {
    soon(client.get_children(COUNTER)).await.unwrap().len()
}

async fn no_witnesses_left(client: &Client) {
    soon(async {
        while witnesses(client).await > 0 {
            client.sync("/").await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn counter_operations_read_and_change_the_stored_number() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let counter = counter(&client);
    assert_eq!(soon(counter.get()).await.unwrap(), 0);
    assert_eq!(soon(counter.add(5)).await.unwrap(), 5);
    assert_eq!(soon(counter.subtract(7)).await.unwrap(), -2);
    assert!(!soon(counter.initialize(9)).await.unwrap());
    assert_eq!(soon(counter.set(40)).await.unwrap(), -2);
    assert!(!soon(counter.compare_and_set(41, 1)).await.unwrap());
    assert!(soon(counter.compare_and_set(40, 41)).await.unwrap());
    assert_eq!(soon(counter.update(|number| number.checked_mul(2))).await.unwrap(), Some(82));
    assert_eq!(soon(counter.update(|_| None)).await.unwrap(), None);
    assert_eq!(soon(counter.get()).await.unwrap(), 82);
    let other = Counter::<i64>::new(&client, "/counters/other");
    assert!(soon(other.initialize(9)).await.unwrap());
    assert_eq!(soon(other.get()).await.unwrap(), 9);
}

#[tokio::test]
async fn counters_are_stored_as_in_curator_and_kazoo() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(counter(&client).add(258)).await.unwrap();
    let (data, _) = soon(client.get_data(COUNTER)).await.unwrap();
    assert_eq!(&data[..], [0, 0, 0, 0, 0, 0, 1, 2]);
    let small = Counter::<i32>::new(&client, "/counters/small");
    soon(small.subtract(1)).await.unwrap();
    let (data, _) = soon(client.get_data("/counters/small")).await.unwrap();
    assert_eq!(&data[..], [0xff; 4]);
    // Curator begins with a node without data, and so does kazoo.
    soon(client.set_data("/counters/small", "", Version::ANY)).await.unwrap();
    assert_eq!(soon(small.add(3)).await.unwrap(), 3);
    let text = Counter::<i64>::new(&client, "/texts/one").with_layout(Layout::Kazoo);
    soon(text.add(-17)).await.unwrap();
    let (data, _) = soon(client.get_data("/texts/one")).await.unwrap();
    assert_eq!(&data[..], b"-17");
    if let Some(is_container) = fixture.is_container("/texts").await {
        assert!(!is_container, "kazoo does not create a deleted parent again");
        assert_eq!(fixture.is_container("/counters").await, Some(false));
    }
}

/// The counter does not change.
#[tokio::test]
async fn a_counter_refuses_an_overflow_and_foreign_data() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let kind = |error: RecipeError| error.kind();
    for path in ["counters", "/a//b"] {
        let error = soon(Counter::<i64>::new(&client, path).add(1)).await.unwrap_err();
        assert_eq!((error.kind(), error.path()), (RecipeErrorKind::InvalidPath, path));
        let error = soon(AtomicValue::new(&client, path).get()).await.unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
        let mut values = Counter::<i64>::new(&client, path).values();
        let error = soon(values.next()).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), RecipeErrorKind::InvalidPath);
    }
    let counter = counter(&client);
    soon(counter.set(i64::MAX)).await.unwrap();
    let error = soon(counter.add(1)).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (RecipeErrorKind::Exhausted, Outcome::NotSent));
    assert_eq!(soon(counter.get()).await.unwrap(), i64::MAX);
    soon(client.set_data(COUNTER, "17", Version::ANY)).await.unwrap();
    for refused in [soon(counter.add(1)).await, soon(counter.get()).await] {
        assert_eq!(kind(refused.unwrap_err()), RecipeErrorKind::Foreign);
    }
    let (data, _) = soon(client.get_data(COUNTER)).await.unwrap();
    assert_eq!(&data[..], b"17");
    let sealed = client.with_default_acl(vec![Acl::read_only()]);
    soon(sealed.create("/sealed", "", CreateMode::Persistent)).await.unwrap();
    let sealed = Counter::<i64>::new(&client, "/sealed");
    let error = soon(sealed.add(1)).await.unwrap_err();
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::NoAuth));
    let blocks = CachedCounter::new(counter, 0);
    assert_eq!(kind(blocks.unwrap_err()), RecipeErrorKind::InvalidArgument);
    let ids = UniqueIds::new(&client, "/ids");
    assert_eq!(kind(ids.with_block(0).unwrap_err()), RecipeErrorKind::InvalidArgument);
}

/// In Curator, two additions result in 3 if one reply is lost.
#[tokio::test]
async fn an_addition_with_a_lost_reply_counts_once() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let (client, wire) = fixture.connect_wired().await;
    let (counter, theirs) = (counter(&client), counter(&other));
    let mut sum = 0;
    for cut in [Wire::cut_before_reply as fn(&Wire, OpCode), Wire::cut_before_arrival] {
        for round in 0..8 {
            if round % 3 == 0 {
                // The first client's last known value is now outdated.
                soon(theirs.add(1)).await.unwrap();
                sum += 1;
            }
            cut(&wire, Multi);
            sum += 1;
            assert_eq!(soon(counter.add(1)).await.unwrap(), sum);
        }
    }
    assert_eq!(soon(theirs.add(0)).await.unwrap(), sum);
    drop((counter, theirs));
    no_witnesses_left(&other).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_counter_counts_all_concurrent_additions() {
    let fixture = Fixture::start().await;
    let clients = join_all((0..4).map(|_| fixture.connect())).await;
    let tasks = clients.iter().flat_map(|client| {
        let counter = counter(client);
        // Two tasks of each client share a handle.
        [counter.clone(), counter].map(|counter| {
            spawn(async move {
                for _ in 0..25 {
                    counter.add(1).await.unwrap();
                }
            })
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        soon(task).await.unwrap();
    }
    soon(clients[0].sync("/")).await.unwrap();
    assert_eq!(soon(counter(&clients[0]).get()).await.unwrap(), 200);
    no_witnesses_left(&clients[0]).await;
}

#[tokio::test]
async fn an_addition_whose_future_is_dropped_counts_once_or_not_at_all() {
    let fixture = Fixture::start().await;
    let other = fixture.connect().await;
    let theirs = counter(&other);
    soon(theirs.add(1)).await.unwrap();
    for is_cut in [false, true] {
        // The first addition of a handle creates its witness, reads, and writes.
        for (op, count) in [(GetData, 0), (Multi, 1), (GetData, 1), (Multi, 2)] {
            let (client, wire) = fixture.connect_wired().await;
            let before = soon(theirs.add(0)).await.unwrap();
            if is_cut {
                wire.cut_before_reply(Multi);
            }
            let counter = counter(&client);
            let mut adding = Box::pin(counter.add(1));
            assert!(is_pending(&mut adding));
            wire.until(op, count).await;
            drop(adding);
            // The next request is sent after those of the dropped addition.
            let after = soon(counter.add(0)).await.unwrap();
            assert!([before, before + 1].contains(&after), "{before} {after}");
        }
    }
    drop(theirs);
    no_witnesses_left(&other).await;
}

/// The session ends before the reply arrives.
#[tokio::test]
async fn an_addition_has_an_unknown_outcome_if_its_session_ends() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let counter = counter(&client);
    soon(counter.add(1)).await.unwrap();
    wire.refuse();
    wire.cut_before_reply(Multi);
    let adding = spawn({
        let counter = counter.clone();
        async move { counter.add(1).await }
    });
    wire.until(Multi, 2).await;
    fixture.end_session(&client, &wire).await;
    let error = soon(adding).await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (RecipeErrorKind::Client, Outcome::Unknown));
    assert!(error.is_session_over());
    let error = soon(counter.add(1)).await.unwrap_err();
    assert!(error.is_session_over() && error.outcome() == Outcome::NotSent);
}

/// The helper node (witness) is a child of the counter. Another program that does not know this
/// node deletes it.
#[tokio::test]
async fn a_counter_works_after_its_helper_node_is_deleted() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let counter = counter(&client);
    for sum in 1..=3 {
        assert_eq!(soon(counter.add(1)).await.unwrap(), sum);
        let children = soon(client.get_children(COUNTER)).await.unwrap();
        assert_eq!(children.len(), 1);
        soon(client.delete(&format!("{COUNTER}/{}", children[0]), Version::ANY)).await.unwrap();
    }
    // The counter also continues after its own node was deleted.
    soon(client.delete_all("/counters")).await.unwrap();
    assert_eq!(soon(counter.add(1)).await.unwrap(), 1);
}

/// The recreated node has the same version as the old node, so the client must not rely on versions
/// alone.
#[tokio::test]
async fn an_addition_to_a_recreated_counter_uses_the_new_number() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let (one, another) = (counter(&client), counter(&other));
    assert_eq!(soon(one.add(9)).await.unwrap(), 9);
    soon(other.delete_all(COUNTER)).await.unwrap();
    assert_eq!(soon(another.add(500)).await.unwrap(), 500);
    assert_eq!(soon(one.add(1)).await.unwrap(), 501);
    // The same holds for a handle that has only read the counter.
    let reader = counter(&client);
    assert!(!soon(reader.initialize(7)).await.unwrap());
    soon(other.delete_all(COUNTER)).await.unwrap();
    assert_eq!(soon(counter(&other).add(20)).await.unwrap(), 20);
    assert_eq!(soon(reader.add(1)).await.unwrap(), 21);
}

/// After such a change, the helper node (witness) no longer shows whether an addition has taken
/// effect.
#[tokio::test]
async fn a_counter_replaces_a_helper_node_that_another_client_has_changed() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let counter = counter(&client);
    soon(counter.add(1)).await.unwrap();
    let children = soon(client.get_children(COUNTER)).await.unwrap();
    let witness = format!("{COUNTER}/{}", children[0]);
    soon(client.set_data(&witness, "", Version::ANY)).await.unwrap();
    assert_eq!(soon(counter.add(1)).await.unwrap(), 2);
    soon(client.sync("/")).await.unwrap();
    assert_eq!(soon(client.exists(&witness)).await.unwrap(), None);
    assert_eq!(soon(client.get_children(COUNTER)).await.unwrap().len(), 1);
}

/// The clock is paused, because an addition after a pause also reads.
#[tokio::test(start_paused = true)]
async fn an_addition_to_a_counter_takes_one_request() {
    let Race { client, wire, server: _server, .. } = Race::start().await;
    let counter = counter(&client);
    soon(counter.add(1)).await.unwrap();
    let before = wire.requests();
    for _ in 0..10 {
        soon(counter.add(1)).await.unwrap();
    }
    assert_eq!(wire.requests() - before, 10);
    let numbers = CachedCounter::new(counter, 100).unwrap();
    let before = wire.requests();
    for expected in 12..=1_011 {
        assert_eq!(soon(numbers.next()).await.unwrap(), expected);
    }
    assert_eq!(wire.requests() - before, 10);
}

#[tokio::test]
async fn atomic_value_operations_read_and_change_the_stored_data() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let value = AtomicValue::new(&client, "/values/motto");
    assert_eq!(soon(value.get()).await.unwrap(), None);
    assert!(soon(value.initialize("a")).await.unwrap());
    assert!(!soon(value.initialize("b")).await.unwrap());
    wire.cut_before_reply(Multi);
    assert_eq!(soon(value.set("b")).await.unwrap(), Some(b"a".to_vec()));
    assert!(!soon(value.compare_and_set("a", "c")).await.unwrap());
    wire.cut_before_reply(Multi);
    assert!(soon(value.compare_and_set("b", "c")).await.unwrap());
    let longer = soon(value.update(|now| Some([now, b"d"].concat()))).await.unwrap();
    assert_eq!(longer, Some(b"cd".to_vec()));
    assert_eq!(soon(value.get()).await.unwrap(), longer);
}

#[tokio::test]
async fn a_stream_of_counter_values_yields_the_latest_value() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let count = Counter::<i32>::new(&client, COUNTER);
    let mut counts = count.values();
    assert_eq!(soon(counts.next()).await.unwrap().unwrap(), 0);
    let theirs = Counter::<i32>::new(&other, COUNTER);
    soon(theirs.set(7)).await.unwrap();
    while soon(counts.next()).await.unwrap().unwrap() != 7 {}
    // Data that is no number is reported, and the stream continues.
    soon(other.set_data(COUNTER, "7", Version::ANY)).await.unwrap();
    let error = soon(counts.next()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), RecipeErrorKind::Foreign);
    soon(other.set_data(COUNTER, [0, 0, 0, 9], Version::ANY)).await.unwrap();
    assert_eq!(soon(counts.next()).await.unwrap().unwrap(), 9);
    let mut values = AtomicValue::new(&client, COUNTER).values();
    assert_eq!(soon(values.next()).await.unwrap().unwrap(), Some(vec![0, 0, 0, 9]));
    drop((count, counts, values, theirs));
    no_witnesses_left(&other).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unique_ids_increase_within_each_handle_and_never_repeat() {
    let fixture = Fixture::start().await;
    let clients = join_all((0..3).map(|_| fixture.connect())).await;
    let tasks: Vec<_> = clients
        .iter()
        .map(|client| {
            let ids = UniqueIds::new(client, "/ids/orders").with_block(7).unwrap();
            spawn(async move {
                let mut given = Vec::new();
                for _ in 0..100 {
                    given.push(ids.next().await.unwrap());
                }
                given
            })
        })
        .collect();
    let mut all = BTreeSet::new();
    for task in tasks {
        let given = soon(task).await.unwrap();
        assert!(given.is_sorted_by(|one, next| one < next));
        all.extend(given);
    }
    assert_eq!(all.len(), 300);
    // An id contains the time, as the server knows it.
    let stat = soon(clients[0].exists("/ids/orders")).await.unwrap().unwrap();
    let written = UNIX_EPOCH + Duration::from_millis(stat.mtime.unsigned_abs());
    let last = UniqueIds::time(*all.last().unwrap());
    let apart = last.duration_since(written).unwrap_or_else(|error| error.duration());
    assert!(apart < Duration::from_secs(3_600), "{apart:?}");
    // The handle reserves ids in blocks. It no longer uses the remaining ids of an old block.
    let ids = UniqueIds::new(&clients[0], "/ids/orders").with_age_max(Duration::ZERO);
    let (one, other) = (soon(ids.next()).await.unwrap(), soon(ids.next()).await.unwrap());
    assert!(other - one >= 1_000);
    assert!(one > *all.last().unwrap());
}

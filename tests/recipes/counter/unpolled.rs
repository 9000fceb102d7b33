//! A call of a number, a value or a configuration whose future is not polled stops no other call.
#![allow(clippy::disallowed_methods, reason = "the clock is a paused one")]

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use futures::{StreamExt, stream};
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep};
use znode::Client;
use znode_recipes::{AtomicValue, CachedCounter, Configuration, CountdownLatch, UniqueIds};
use znode_testing::TestingServer;

use super::counter;
use crate::fixture::{is_pending, soon};

async fn start() -> (TestingServer, Client) {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    server.delay_replies(Duration::from_millis(1));
    (server, client)
}

/// Makes 40 calls: 20 in a buffered stream, and one in the body of its loop for each of them, while
/// the stream is not polled. Returns their results in the order in which the loop has got them.
async fn in_buffered_loop<T>(call: impl AsyncFn() -> T) -> Vec<T> {
    let mut results = Vec::new();
    let mut calls = stream::iter(0..20).map(|_| call()).buffered(8);
    while let Some(result) = soon(calls.next()).await {
        results.extend([result, soon(call()).await]);
    }
    results
}

fn distinct<T: Ord>(results: Vec<T>) -> Vec<T> {
    BTreeSet::from_iter(results).into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn changes_of_a_counter_in_a_buffered_loop_end() {
    let (_server, client) = start().await;
    let counter = counter(&client);
    let sums = in_buffered_loop(async || counter.add(1).await.unwrap()).await;
    assert_eq!(distinct(sums), Vec::from_iter(1..=40));
    let sums = in_buffered_loop(async || counter.update(|it| Some(it + 1)).await.unwrap()).await;
    assert_eq!(distinct(sums), Vec::from_iter((41..=80).map(Some)));
    let swaps = in_buffered_loop(async || counter.compare_and_set(80, 0).await.unwrap()).await;
    assert_eq!(swaps.into_iter().filter(|is_set| *is_set).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn changes_of_a_value_and_a_latch_in_a_buffered_loop_end() {
    let (_server, client) = start().await;
    let value = AtomicValue::new(&client, "/value");
    in_buffered_loop(async || value.set("").await.unwrap()).await;
    in_buffered_loop(async || value.update(|it| Some([it, b"x"].concat())).await.unwrap()).await;
    assert_eq!(value.get().await.unwrap().unwrap().len(), 40);
    let latch = CountdownLatch::new(&client, "/latch", 40).unwrap();
    let counts = in_buffered_loop(async || latch.count_down().await.unwrap()).await;
    assert_eq!(distinct(counts), Vec::from_iter(0..40));
}

#[tokio::test(start_paused = true)]
async fn unique_numbers_in_a_buffered_loop_have_no_gap_and_grow() {
    let (_server, client) = start().await;
    for block in [1, 3, 100] {
        let counter = counter(&client);
        counter.set(0).await.unwrap();
        let numbers = CachedCounter::new(counter, block).unwrap();
        let ids = UniqueIds::new(&client, "/ids").with_block(block.try_into().unwrap()).unwrap();
        let returned = std::sync::Mutex::new([Vec::new(), Vec::new()]);
        in_buffered_loop(async || {
            let number = numbers.next().await.unwrap();
            returned.lock().unwrap()[0].push(number);
            let id = ids.next().await.unwrap();
            returned.lock().unwrap()[1].push(id);
        })
        .await;
        let [numbers, ids] = returned.into_inner().unwrap();
        assert_eq!(numbers, Vec::from_iter(1..=40));
        assert!(ids.is_sorted_by(|one, next| one < next));
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_a_configuration_in_a_buffered_loop_end() {
    let (_server, client) = start().await;
    let (motd, text) = (Configuration::<String>::new(&client, "/motd"), "open".to_owned());
    let versions = in_buffered_loop(async || motd.publish(None, &text).await.ok()).await;
    assert_eq!(Vec::from_iter(versions.into_iter().flatten()), [1]);
}

#[tokio::test(start_paused = true)]
async fn thousand_unpolled_updates_delay_an_addition_by_less_than_a_second() {
    let (_server, client) = start().await;
    let counter = counter(&client);
    let update = |_| Box::pin(unconstrained(counter.update(|it| Some(it + 1))));
    let mut updates: Vec<_> = (0..1_000).map(update).collect();
    assert!(updates.iter_mut().all(is_pending));
    let begun = Instant::now();
    assert_eq!(soon(counter.add(1)).await.unwrap(), 1);
    assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    soon(try_join_all(updates)).await.unwrap();
    assert_eq!(counter.get().await.unwrap(), 1_001);
}

#[tokio::test(start_paused = true)]
async fn updates_that_are_seldom_polled_end() {
    let (_server, client) = start().await;
    let counter = counter(&client);
    let mut updates = Box::pin(join_all((0..3).map(|_| counter.update(|it| Some(it + 1)))));
    let polling = async {
        while is_pending(&mut updates) {
            sleep(Duration::from_secs(1)).await; // virtual: the clock is paused
        }
    };
    soon(polling).await;
    assert_eq!(counter.get().await.unwrap(), 3);
}

#[tokio::test(start_paused = true)]
async fn update_of_a_busy_task_ends_beside_steady_additions() {
    let (_server, client) = start().await;
    let counter = counter(&client);
    for gap in [5, 30, 400].map(Duration::from_millis) {
        let mut update = Box::pin(counter.update(|it| Some(it + 1)));
        let mut polls = 0;
        while is_pending(&mut update) {
            polls += 1;
            assert!(polls < 10, "overtaken each time, with {gap:?} between the polls");
            let (next_poll, counter) = (Instant::now() + gap, counter.clone());
            tokio::spawn(async move {
                while Instant::now() < next_poll {
                    counter.add(1).await.unwrap();
                }
            });
            sleep(gap).await; // virtual: the clock is paused
        }
    }
}

#[tokio::test(start_paused = true)]
async fn unpolled_call_does_not_pass_its_old_ids_to_later_calls() {
    let (_server, client) = start().await;
    let [ours, theirs] = [(); 2].map(|()| UniqueIds::new(&client, "/ids"));
    let mut unpolled = Box::pin(ours.next());
    assert!(is_pending(&mut unpolled));
    sleep(Duration::from_secs(2)).await; // virtual: the clock is paused
    let earlier = theirs.next().await.unwrap();
    let later = soon(ours.next()).await.unwrap();
    assert!(earlier < later);
    assert!(later < soon(unpolled).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn task_that_draws_numbers_without_a_pause_leaves_some_to_the_others() {
    let (_server, client) = start().await;
    let numbers = CachedCounter::new(counter(&client), 1).unwrap();
    let ids = UniqueIds::new(&client, "/ids").with_age_max(Duration::ZERO);
    let draw = async |count| {
        for _ in 0..count {
            numbers.next().await.unwrap();
            ids.next().await.unwrap();
        }
    };
    tokio::select! {
        biased;
        () = draw(100) => panic!("one task has got all numbers"),
        () = draw(10) => {}
    }
}

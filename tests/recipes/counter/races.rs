//! Calls of a counter that race with other calls, with other writes, or with the end of a runtime.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use tokio::runtime::Builder;
use tokio::time::sleep;
use znode::proto::OpCode;
use znode::{Client, ConnectOptions, Op, Outcome, Version};
use znode_recipes::{CachedCounter, RecipeError};
use znode_testing::TestingServer;
use znode_tests::support::CutPoint;

use super::{COUNTER, counter};
use crate::fixture::{Wire, is_pending, soon};
use crate::race::{Race, until_idle};

/// Calls `set` while another library writes between each read and each write, so that the call
/// finally writes without a condition. Returns its result, and the request number of that write.
async fn forced_set(
    interfere: impl AsyncFnOnce(&Wire, &Client),
) -> (Result<i64, RecipeError>, usize) {
    const ROUND_TRIP: Duration = Duration::from_millis(200);

    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().seed(1).connector(wire.clone());
    let counter = counter(&options.connect(&server.connect_string()).await.unwrap());
    counter.set(0).await.unwrap();
    let other = server.connect().await.unwrap();
    server.delay_replies(ROUND_TRIP);

    let mut setting = pin!(soon(counter.set(-1)));
    let mut interfering = pin!(interfere(&wire, &other).fuse());
    let mut writes = Vec::new();
    let mut attempts = 0;
    let mut last_write = 0;
    loop {
        if wire.count(OpCode::Multi) > attempts {
            attempts = wire.count(OpCode::Multi);
            last_write = wire.requests() - 1;
        }

        let number = i64::try_from(writes.len()).unwrap();
        writes.push(other.set_data(COUNTER, number.to_be_bytes(), Version::ANY));
        tokio::select! {
            biased;
            () = &mut interfering => {}
            result = &mut setting => return (result, last_write),
            () = sleep(ROUND_TRIP / 3) => {} // virtual: the clock is paused
        }
    }
}

#[tokio::test(start_paused = true)]
async fn forced_set_does_not_guess_the_previous_value() {
    let (result, write) = forced_set(async |_, _| {}).await;
    assert!(result.unwrap() > 0);

    let (result, _) = forced_set(async |wire, _| wire.cut_at(write, CutPoint::BeforeReply)).await;
    assert_eq!(result.unwrap_err().outcome(), Outcome::Unknown);

    // The write is sent again, so other writes come between the read and it.
    let (result, _) = forced_set(async |wire, _| wire.throttle(write..write + 1)).await;
    assert_eq!(result.unwrap_err().outcome(), Outcome::Unknown);
}

#[tokio::test(start_paused = true)]
async fn forced_set_is_repeated_if_its_witness_was_deleted() {
    let (_, write) = forced_set(async |_, _| {}).await;
    let (result, last_write) = forced_set(async |wire, other| {
        let witness = other.get_children(COUNTER).await.unwrap().remove(0);
        // Only the forced write and its read are still to be sent.
        wire.drop_after(write - 1, pending::<()>()).await;
        other.delete(&format!("{COUNTER}/{witness}"), Version::ANY).await.unwrap();
    })
    .await;
    assert!(result.unwrap() > 0 && last_write > write);
}

#[tokio::test(start_paused = true)]
async fn forced_set_succeeds_although_the_counter_was_deleted() {
    let (_, write) = forced_set(async |_, _| {}).await;
    let (result, _) = forced_set(async |wire, other| {
        // By now, the counter's children are a witness and the call's turn.
        wire.drop_after(write - 4, pending::<()>()).await;
        let children = other.get_children(COUNTER).await.unwrap();
        let paths = children.iter().map(|name| format!("{COUNTER}/{name}")).chain([COUNTER.into()]);
        wire.drop_after(write - 1, pending::<()>()).await;
        other.multi(paths.map(|path| Op::delete(&path, Version::ANY))).await.unwrap();
    })
    .await;
    result.unwrap();
}

#[tokio::test(start_paused = true)]
async fn call_of_a_cached_counter_does_not_wait_for_the_numbers_of_later_calls() {
    let race = Race::start().await;
    let numbers = CachedCounter::new(counter(&race.client), 1).unwrap();
    numbers.next().await.unwrap();
    let mut first = pin!(numbers.next());
    let mut second = pin!(numbers.next());
    assert!(is_pending(&mut first) && is_pending(&mut second));

    until_idle().await;
    assert!(!is_pending(&mut first), "a steady stream of later calls would starve this one");
}

#[test]
fn addition_in_flight_has_an_unknown_outcome_when_the_runtime_of_the_client_ends() {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let race = runtime.block_on(Race::start());
    let counter = counter(&race.client);
    runtime.block_on(counter.set(0)).unwrap();
    race.wire.hold_replies();
    let mut adding = pin!(counter.add(1));
    runtime.block_on(race.pause_after(OpCode::Multi, &mut adding));

    drop(runtime);
    assert_eq!(adding.now_or_never().unwrap().unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(counter.add(1).now_or_never().unwrap().unwrap_err().outcome(), Outcome::NotSent);
}

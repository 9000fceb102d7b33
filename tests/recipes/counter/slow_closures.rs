//! Updates whose closures take longer than the handle waits for a caller that is not polled.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures::FutureExt;
use futures::executor::block_on;
use futures::future::{join, try_join_all};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{advance, sleep};
use znode::Client;
use znode_recipes::AtomicValue;
use znode_testing::TestingServer;

use crate::fixture::{is_pending, soon};

const UPDATES: u8 = 20;
const CLOSURE_TIME: Duration = Duration::from_millis(30);

/// Blocks this thread while the paused clock advances by [`CLOSURE_TIME`].
fn compute(client: &Client) {
    let client = client.clone();
    let passing = tokio::spawn(async move {
        advance(CLOSURE_TIME).await;
        // During this round trip, the other tasks react to their timers.
        client.sync("/").await.unwrap();
    });
    Handle::current().block_on(passing).unwrap();
}

/// Lets one thread append the numbers below [`UPDATES`], each in a slow update, and then replace the
/// value. After its first poll, the thread stalls for `stall`. Returns the value that was replaced,
/// and how often a closure has run.
async fn append_slowly(stall: Duration) -> (Vec<u8>, usize) {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let value = AtomicValue::new(&client, "/value");
    value.set("").await.unwrap();

    let mut calls = Box::pin(async move {
        let append = async |number| {
            let mut runs = 0;
            let update = value.update(|old| {
                runs += 1;
                compute(&client);
                Some([old, &[number]].concat())
            });
            update.await.map(|_| runs)
        };
        let (runs, replaced) = join(try_join_all((0..UPDATES).map(append)), value.set("")).await;
        (replaced.unwrap().unwrap(), runs.unwrap().into_iter().sum())
    });
    assert!(is_pending(&mut calls));
    if !stall.is_zero() {
        sleep(stall).await; // virtual: the clock is paused
    }
    // While a blocking task runs, only `advance` moves the clock.
    soon(spawn_blocking(|| block_on(calls))).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn slow_closures_run_once_and_keep_their_places() {
    let (replaced, runs) = append_slowly(Duration::ZERO).await;
    assert_eq!(replaced, Vec::from_iter(0..UPDATES));
    assert_eq!(runs, usize::from(UPDATES));
}

/// The closures of the late callers delay the poll of the caller whose turn it is.
#[tokio::test(start_paused = true)]
async fn one_stall_repeats_only_the_closures_that_were_late() {
    let (_, runs) = append_slowly(CLOSURE_TIME).await;
    assert!(runs <= usize::from(UPDATES) + 2, "{runs} runs");
}

#[tokio::test(start_paused = true)]
async fn closure_that_has_panicked_no_longer_counts_as_running() {
    let server = TestingServer::start().await.unwrap();
    let value = AtomicValue::new(&server.connect().await.unwrap(), "/value");
    let panicking = value.update(|_| resume_unwind(Box::new("a bug")));
    assert!(AssertUnwindSafe(panicking).catch_unwind().await.is_err());

    let mut unpolled = Box::pin(value.update(|_| Some(b"late".to_vec())));
    assert!(is_pending(&mut unpolled));
    assert_eq!(soon(value.set("first")).await.unwrap(), None);
}

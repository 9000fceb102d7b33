//! The warning about many calls of one session in a long wait queue. The clock is paused.

use std::time::Duration;

use futures::future::join_all;
use tracing::level_filters::LevelFilter;
use znode::{CreateMode, Op};
use znode_recipes::Mutex;
use znode_tests::support::Capture;

use crate::fixture::{LOCK, make_lock};
use crate::race::Race;

/// Lets calls wait together until they time out, and returns the number of warnings.
async fn warnings(mutex: &Mutex, calls: usize) -> usize {
    let (log, _recording) = Capture::up_to(LevelFilter::WARN);
    let waits = (0..calls).map(|_| tokio::time::timeout(Duration::from_secs(1), mutex.lock()));
    assert!(join_all(waits).await.iter().all(Result::is_err));
    log.text().matches("very many calls wait for one lock").count()
}

#[tokio::test(start_paused = true)]
async fn only_many_calls_of_a_session_in_a_long_queue_cause_a_warning() {
    let race = Race::start().await;
    let mutex = Mutex::new(&race.client, LOCK);
    let contender = Op::create(format!("{LOCK}/lock-"), "", CreateMode::EphemeralSequential);
    make_lock(&race.other).await;

    race.other.multi([contender.clone()]).await.unwrap();
    assert_eq!(warnings(&mutex, 30).await, 0);

    race.other.multi(vec![contender; 1_000]).await.unwrap();
    // Calls that have ended no longer count.
    for _ in 0..3 {
        assert_eq!(warnings(&mutex, 5).await, 0);
    }
    assert_eq!(warnings(&Mutex::new(&race.client, LOCK).with_local_queue(), 30).await, 0);
    assert!((1..=10).contains(&warnings(&mutex, 30).await));
}

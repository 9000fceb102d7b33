//! A faulty server executes the transaction that grants a lock, but replies with wrong results.
//! These tests run on our server only, on a paused clock.

use znode::{Outcome, Parents};
use znode_recipes::{LockErrorKind, ReadWriteLock, Semaphore};
use znode_tests::support::WrongResults;

use crate::fixture::{LOCK, children_are, soon};
use crate::race::Race;

const SEMAPHORE: &str = "/semaphore";

/// Wrong results, and the kind of error that they cause.
const CASES: [(WrongResults, LockErrorKind); 2] = [
    (WrongResults::AllChecks, LockErrorKind::Protocol),
    (WrongResults::LastMissing, LockErrorKind::Client),
];

async fn start_with_parents() -> Race {
    let race = Race::start().await;
    for parent in [LOCK, "/semaphore/leases", "/semaphore/locks"] {
        race.other.ensure_path(parent, Parents::Persistent).await.unwrap();
    }
    race
}

#[tokio::test(start_paused = true)]
async fn failed_downgrade_leaves_no_node() {
    for (wrong_results, kind) in CASES {
        let race = start_with_parents().await;
        let writer = ReadWriteLock::new(&race.client, LOCK).write().await.unwrap();

        race.wire.alter_results(wrong_results);
        let error = soon(writer.downgrade()).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (kind, Outcome::Unknown));
        children_are(&race.other, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_upgrade_leaves_no_node() {
    for (wrong_results, kind) in CASES {
        let race = start_with_parents().await;
        let reader = ReadWriteLock::new(&race.client, LOCK).read().await.unwrap();

        race.wire.alter_results(wrong_results);
        let error = soon(reader.try_upgrade()).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (kind, Outcome::Unknown));
        children_are(&race.other, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn failed_acquisition_leaves_no_lease() {
    for (wrong_results, kind) in CASES {
        let race = start_with_parents().await;
        let semaphore = Semaphore::new(&race.client, SEMAPHORE, 1);

        race.wire.alter_results(wrong_results);
        let error = soon(semaphore.acquire()).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (kind, Outcome::Unknown));
        drop(soon(Semaphore::new(&race.other, SEMAPHORE, 1).acquire()).await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn failed_acquisition_spares_a_held_permit_that_its_reply_names() {
    let race = start_with_parents().await;
    let semaphore = Semaphore::new(&race.client, SEMAPHORE, 2);
    let held = semaphore.acquire().await.unwrap();

    race.wire.alter_results(WrongResults::FirstCreated(held.path().to_owned()));
    assert_eq!(soon(semaphore.acquire()).await.unwrap_err().kind(), LockErrorKind::Protocol);

    let _second = soon(Semaphore::new(&race.other, SEMAPHORE, 2).acquire()).await.unwrap();
    assert!(race.other.exists(held.path()).await.unwrap().is_some());
}

//! Guards whose node another client deletes or protects, and guarded writes with wrong replies.
//! These tests run on our server only, on a paused clock.

use std::time::Duration;

use tokio::time::sleep;
use znode::{CreateMode, Outcome, Perms, Version};
use znode_recipes::{LockErrorKind, LockOptions, LostReason, Mutex};
use znode_tests::support::WrongResults;

use crate::fixture::{LOCK, children_are, contenders, delete, disconnect, readmit, soon};
use crate::race::{Race, until_idle};

/// The server sends no event for a node that the client may not read.
#[tokio::test(start_paused = true)]
async fn renewal_reports_a_deletion_whose_event_was_withheld() {
    let race = Race::start().await;
    let mutex = Mutex::new(&race.client, LOCK).with_options(LockOptions::new().strict());
    let guard = mutex.lock().await.unwrap();
    until_idle().await;

    race.restrict(guard.path(), Perms::ADMIN).await;
    delete(&race.other, guard.path()).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
}

#[tokio::test(start_paused = true)]
async fn node_of_an_overdue_guard_is_deleted_once_the_server_allows_it() {
    let race = Race::start().await;
    let mutex = Mutex::new(&race.client, LOCK).with_options(LockOptions::new().strict());
    let guard = mutex.lock().await.unwrap();
    race.restrict(LOCK, Perms::READ | Perms::ADMIN).await;

    // Heartbeats keep the session alive, but no renewal succeeds.
    race.wire.throttle(0..usize::MAX);
    sleep(2 * race.client.session_timeout()).await; // virtual: the clock is paused
    race.wire.throttle(0..0);
    sleep(Duration::from_secs(30)).await; // virtual: the clock is paused
    assert_eq!(contenders(&race.other).await.len(), 1);

    race.restrict(LOCK, Perms::ALL).await;
    children_are(&race.other, 0).await;
    assert_eq!(soon(guard.lost()).await, LostReason::Overdue);
}

#[tokio::test(start_paused = true)]
async fn deferred_write_is_not_sent_after_the_guard_was_dropped() {
    let race = Race::start().await;
    let guard = Mutex::new(&race.client, LOCK).lock().await.unwrap();
    // The node stays, so the server would accept the write.
    race.restrict(LOCK, Perms::READ).await;
    disconnect(&race.client, &race.wire).await;
    let write = guard.client().with_grace(Duration::from_secs(60)).set_data("/", "", Version::ANY);

    drop(guard);
    readmit(&race.client, &race.wire).await;
    assert_eq!(soon(write).await.unwrap_err().kind(), LockErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn guarded_write_with_results_of_the_wrong_type_has_an_unknown_outcome() {
    // The headers of two results in a reply: the type, a flag, and the error code.
    const CHECKED: &str = "\0\0\0\x0d\0\0\0\0\0";
    const DELETED: &str = "\0\0\0\x02\0\0\0\0\0";

    for (from, to) in [(CHECKED, DELETED), (DELETED, CHECKED)] {
        let race = Race::start().await;
        let guard = Mutex::new(&race.client, LOCK).lock().await.unwrap();
        race.other.create("/a", "", CreateMode::Persistent).await.unwrap();

        race.wire.rename(from, to);
        let error = soon(guard.client().delete("/a", Version::ANY)).await.unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (LockErrorKind::Protocol, Outcome::Unknown));
    }
}

#[tokio::test(start_paused = true)]
async fn guarded_writes_without_their_results_have_an_unknown_outcome() {
    let race = Race::start().await;
    let guard = Mutex::new(&race.client, LOCK).lock().await.unwrap();
    race.wire.alter_results(WrongResults::AllChecks);

    let created = soon(guard.client().create("/a", "", CreateMode::Persistent)).await;
    assert_eq!(created.unwrap_err().outcome(), Outcome::Unknown);
    let written = soon(guard.client().set_data("/a", "", Version::ANY)).await;
    assert_eq!(written.unwrap_err().outcome(), Outcome::Unknown);
}

//! The contenders that wait for a lock: their positions, participants, revocation, and warnings
//! about locks that may never be granted.

use std::time::Duration;

use futures::StreamExt;
use znode::CreateMode;
use znode::proto::OpCode;
use znode_recipes::{LostReason, Mutex, Place, Progress, Waiting};

use crate::fixture::{
    Fixture, LOCK, children_are, contenders, delete, is_pending, make_lock, soon,
};
#[cfg(debug_assertions)]
use znode_tests::support::in_time;
use znode_tests::support::{Capture, spawn};

async fn place(waiting: &mut Waiting) -> Place {
    match soon(waiting.next()).await.expect("the stream has not ended").unwrap() {
        Progress::Waiting(place) => place,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_waiting_client_sees_how_many_contenders_are_ahead() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (second, ahead) = fixture.connect_wired().await;
    let second = spawn(Mutex::new(&second, LOCK).lock());
    ahead.until(OpCode::GetData, 1).await;
    let mut waiting = Mutex::new(&client, LOCK).queue(None);
    let Place { position, ahead, .. } = place(&mut waiting).await;
    assert_eq!(position, 2);
    let names = contenders(&client).await;
    assert!(ahead.ends_with(&names[1]), "{ahead}");
    // The contender in the middle gives up.
    second.abort();
    let Place { position, ahead, .. } = place(&mut waiting).await;
    assert_eq!((position, ahead), (1, holder.path().to_owned()));
    assert!(is_pending(&mut waiting.next()));
    holder.release().await.unwrap();
    let Some(Ok(Progress::Granted(guard))) = soon(waiting.next()).await else { panic!("no lock") };
    assert!(soon(waiting.next()).await.is_none());
    guard.release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn waiting_client_learns_its_new_position_by_polling() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    let holder = soon(mutex.lock()).await.unwrap();
    let second = spawn(mutex.lock());
    children_are(&client, 2).await;
    let third = spawn(mutex.lock());
    children_are(&client, 3).await;
    let mut waiting = mutex.queue(Some(Duration::from_millis(5)));
    assert_eq!(place(&mut waiting).await.position, 3);
    // The client watches only the third contender, whose node remains. But it also lists the
    // contenders regularly, so it notices that the first one has left.
    holder.release().await.unwrap();
    let second = soon(second).await.unwrap().unwrap();
    assert_eq!(place(&mut waiting).await.position, 2);
    drop(second);
    drop(soon(third).await.unwrap().unwrap());
    while !matches!(soon(waiting.next()).await.unwrap(), Ok(Progress::Granted(_))) {}
    fixture.nothing_left().await;
}

#[tokio::test]
async fn each_poll_of_the_position_sends_one_request() {
    let fixture = Fixture::start().await;
    let holder = soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap();
    let (client, wire) = fixture.connect_wired().await;
    let waiting = Mutex::new(&client, LOCK).queue(Some(Duration::from_millis(1)));
    let waiting = spawn(waiting.collect::<Vec<_>>());
    wire.until(OpCode::GetChildren, 10).await;
    drop(holder);
    let progress = soon(waiting).await.unwrap();
    assert!(
        matches!(&progress[..], [Ok(Progress::Waiting(_)), Ok(Progress::Granted(_))]),
        "{progress:?}"
    );
    assert_eq!((wire.count(OpCode::GetData), wire.count(OpCode::RemoveWatches)), (1, 0));
    drop(progress);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn dropping_the_stream_of_positions_withdraws_the_lock_request() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    let holder = soon(mutex.lock()).await.unwrap();
    let mut waiting = mutex.queue(None);
    assert!(is_pending(&mut waiting.next()));
    drop(waiting);
    children_are(&client, 1).await;
    let mut waiting = mutex.queue(Some(Duration::from_millis(1)));
    assert_eq!(place(&mut waiting).await.position, 1);
    drop(waiting);
    children_are(&client, 1).await;
    drop(holder);
    fixture.nothing_left().await;
    let error = soon(Mutex::new(&client, "here").queue(None).next()).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), znode_recipes::LockErrorKind::InvalidPath);
}

#[tokio::test]
async fn lock_contenders_are_listed_in_the_order_of_their_requests() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    assert!(soon(mutex.participants()).await.unwrap().is_empty());
    let holder = soon(mutex.lock()).await.unwrap();
    let kazoo = format!("{LOCK}/00000000000000000000000000000000__lock__");
    let kazoo = soon(client.create(&kazoo, "", CreateMode::EphemeralSequential)).await.unwrap();
    let waiter = spawn(mutex.lock());
    children_are(&client, 3).await;
    let participants = soon(mutex.participants()).await.unwrap();
    assert_eq!(participants[..2], [holder.path().to_owned(), kazoo.path]);
    assert_eq!(participants.len(), 3);
    waiter.abort();
}

#[tokio::test]
async fn a_holder_is_notified_of_a_revocation_but_keeps_the_lock() {
    let fixture = Fixture::start().await;
    let (client, other) = (fixture.connect().await, fixture.connect().await);
    let mutex = Mutex::new(&other, LOCK);
    assert!(!soon(mutex.revoke()).await.unwrap(), "the lock is free");
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let mut revoked = guard.revoked();
    soon(client.set_data(guard.path(), "a note", 0)).await.unwrap();
    soon(client.sync("/")).await.unwrap();
    assert!(is_pending(&mut revoked), "the data does not ask for a revocation");
    assert!(soon(mutex.revoke()).await.unwrap());
    for mut revoked in [revoked.clone(), revoked, guard.revoked()] {
        soon(&mut revoked).await;
        soon(revoked).await;
    }
    assert!(guard.state().is_held());
    assert!(is_pending(&mut guard.lost()));
    guard.release().await.unwrap();
}

#[tokio::test]
async fn a_released_guard_reports_no_revocation() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let (mut revoked, lost) = (guard.revoked(), guard.lost());
    guard.release().await.unwrap();
    assert_eq!(soon(lost).await, LostReason::Released);
    assert!(is_pending(&mut revoked));
}

/// The order of locks is checked in debug builds only.
#[cfg(debug_assertions)]
#[tokio::test]
async fn taking_two_locks_in_opposite_orders_causes_a_warning() {
    let fixture = Fixture::ignoring_stalls().await;
    let client = fixture.connect().await;
    let (capture, _recording) = Capture::start();
    let take = |first: &'static str, then: &'static str| {
        let [first, then] = [first, then].map(|path| Mutex::new(&client, path));
        soon(spawn(async move {
            let first = first.lock().await.unwrap();
            let then = in_time(then.lock_within(Duration::from_millis(200))).await.unwrap();
            drop((first, then));
        }))
    };
    let is_logged = |what: &str| {
        let text = capture.text();
        text.lines().any(|line| line.starts_with("WARN znode_recipes") && line.contains(what))
    };
    take("/a", "/b").await.unwrap();
    take("/b", "/c").await.unwrap();
    take("/a", "/c").await.unwrap();
    assert!(!is_logged("possible deadlock"), "these can be ordered");
    take("/c", "/a").await.unwrap();
    assert!(is_logged("possible deadlock"), "{}", capture.text());
    assert!(!is_logged("the caller holds this lock"));
    take("/d", "/d").await.unwrap();
    // Another future of the same task may release the lock, so the deadlock is not certain.
    assert!(is_logged("possible deadlock: the caller holds this lock"));
    take("/d", "/d").await.unwrap();
    assert_eq!(capture.text().matches("the caller holds this lock").count(), 1);
}

/// The check treats all futures of a task as one caller, so a concurrent worker looks like this.
#[cfg(debug_assertions)]
#[tokio::test]
async fn repeated_warnings_of_a_deadlock_are_limited_for_each_requested_lock() {
    const ROUNDS: usize = 40;

    let fixture = Fixture::ignoring_stalls().await;
    let client = fixture.connect().await;
    let (capture, _recording) = Capture::start();
    let take = async |paths: [&str; 2]| {
        let [first, then] = paths.map(|path| Mutex::new(&client, path));
        let first = soon(first.lock()).await.unwrap();
        let then = soon(then.lock()).await.unwrap();
        drop((first, then));
    };
    let warnings = || capture.text().matches("a holder of the requested lock may wait").count();

    take(["/busy-1", "/busy-2"]).await;
    for _ in 0..ROUNDS {
        take(["/busy-2", "/busy-1"]).await;
    }
    let repeated = warnings();
    assert!((1..=ROUNDS / 2).contains(&repeated), "{repeated} warnings");
    assert!(capture.text().contains("if another future of the caller's task has the guard"));

    take(["/rare-1", "/rare-2"]).await;
    take(["/rare-2", "/rare-1"]).await;
    assert_eq!(warnings(), repeated + 1);
}

/// A test function does not run in a tokio task, and neither does `main`.
#[cfg(debug_assertions)]
#[tokio::test]
async fn locking_a_mutex_twice_outside_of_a_tokio_task_causes_a_warning() {
    let fixture = Fixture::ignoring_stalls().await;
    let client = fixture.connect().await;
    let (capture, _recording) = Capture::start();
    let mutex = Mutex::new(&client, LOCK);
    let _guard = soon(mutex.lock()).await.unwrap();
    let second = soon(in_time(mutex.lock_within(Duration::from_millis(50)))).await.unwrap();
    assert!(second.is_none());
    assert!(capture.text().contains("the caller holds this lock already"), "{}", capture.text());
}

/// Tools that restore a backup create ephemeral nodes as persistent ones, so no session ends that
/// would delete them.
#[tokio::test]
async fn waiting_for_a_lock_node_without_a_session_causes_a_warning() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    let restored = format!("{LOCK}/_c_restored-lock-");
    let restored = client.create(&restored, "", CreateMode::PersistentSequential);
    let restored = soon(restored).await.unwrap().path;
    let (capture, _recording) = Capture::start();
    let waiting = spawn(Mutex::new(&client, LOCK).lock());
    let is_logged = || {
        let text = capture.text();
        let mut warnings = text.lines().filter(|line| line.starts_with("WARN znode_recipes"));
        warnings.any(|line| line.contains("belongs to no session") && line.contains(&restored))
    };
    soon(async {
        while !is_logged() {
            client.sync("/").await.unwrap();
        }
    })
    .await;
    delete(&client, &restored).await.unwrap();
    soon(waiting).await.unwrap().unwrap().release().await.unwrap();
    fixture.nothing_left().await;
}

//! Mutexes: who gets the lock, and in which order.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex as StdMutex};

use futures::future::join_all;
use znode::proto::OpCode;
use znode::{Acl, ConnectOptions, CreateMode, ErrorKind, Op, Perms, Version, Zxid};
use znode_recipes::{GuardState, LockErrorKind, LostReason, Mutex};

use crate::fixture::{
    Fixture, LOCK, children_are, contenders, delete, is_pending, make_lock, soon,
};
use znode_tests::support::{Capture, if_free, in_time, spawn};

/// Each holder gets a higher token than the holders before it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_contenders_never_hold_the_lock_at_the_same_time() {
    const ROUNDS: usize = 5;

    let fixture = Fixture::start().await;
    let inside = Arc::new(AtomicUsize::new(0));
    let tokens = Arc::new(StdMutex::new(Vec::<Zxid>::new()));
    let clients = join_all((0..10).map(|_| fixture.connect())).await;
    let contenders = clients.iter().map(|client| {
        let (inside, tokens) = (Arc::clone(&inside), Arc::clone(&tokens));
        let (client, mutex) = (client.clone(), Mutex::new(client, LOCK));
        spawn(async move {
            for _ in 0..ROUNDS {
                let guard = mutex.lock().await.unwrap();
                assert_eq!(
                    inside.fetch_add(1, Ordering::SeqCst),
                    0,
                    "another client holds the lock"
                );
                assert_eq!(guard.state(), GuardState::Held);
                tokens.lock().unwrap().push(guard.token());
                client.sync("/").await.unwrap();
                assert_eq!(inside.fetch_sub(1, Ordering::SeqCst), 1);
                guard.release().await.unwrap();
            }
        })
    });
    for contender in soon(join_all(contenders)).await {
        contender.unwrap();
    }
    let tokens = tokens.lock().unwrap().clone();
    assert_eq!(tokens.len(), 10 * ROUNDS);
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    fixture.nothing_left().await;
}

#[tokio::test]
async fn the_lock_is_granted_in_the_order_of_the_requests() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let granted = Arc::new(StdMutex::new(Vec::new()));
    let mut waiters = Vec::new();
    for number in 0..6 {
        let (mutex, granted) = (Mutex::new(&fixture.connect().await, LOCK), Arc::clone(&granted));
        waiters.push(spawn(async move {
            let guard = mutex.lock().await.unwrap();
            granted.lock().unwrap().push(number);
            guard.release().await.unwrap();
        }));
        children_are(&client, number + 2).await;
    }
    assert!(granted.lock().unwrap().is_empty());
    holder.release().await.unwrap();
    soon(join_all(waiters)).await;
    assert_eq!(*granted.lock().unwrap(), [0, 1, 2, 3, 4, 5]);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn two_tasks_of_one_client_never_hold_the_lock_at_the_same_time() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.connect().await, LOCK);
    let first = soon(mutex.lock()).await.unwrap();
    let mut second = Box::pin(mutex.clone().lock());
    assert!(is_pending(&mut second));
    assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none());
    first.release().await.unwrap();
    soon(second).await.unwrap().release().await.unwrap();
    fixture.nothing_left().await;
}

/// See CURATOR-537.
#[tokio::test]
async fn the_token_of_a_guard_is_the_czxid_of_its_node() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let stat = soon(client.exists(guard.path())).await.unwrap().unwrap();
    assert_eq!(guard.token(), stat.czxid);
    assert_eq!(stat.ephemeral_owner, client.session_id());
}

#[tokio::test]
async fn tokens_increase_even_if_the_parent_of_the_lock_is_recreated() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    let mut last = Zxid::ZERO;
    for _ in 0..3 {
        let guard = soon(mutex.lock()).await.unwrap();
        assert!(guard.path().ends_with("-lock-0000000000"), "{}", guard.path());
        assert!(guard.token() > last);
        last = guard.token();
        guard.release().await.unwrap();
        delete(&client, LOCK).await.unwrap();
    }
}

#[tokio::test]
async fn a_mutex_sends_no_request_before_its_future_is_polled() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let before = wire.requests();
    let mutex = Mutex::new(&client, LOCK);
    drop((mutex.lock(), mutex.try_lock(), in_time(mutex.lock_within(std::time::Duration::MAX))));
    soon(client.sync("/")).await.unwrap();
    assert_eq!(wire.requests(), before + 1);
}

/// Covers apache/curator#867.
#[tokio::test]
async fn a_guard_can_be_moved_to_another_task_and_released_there() {
    fn is_movable<T: Send + 'static>(what: T) -> T {
        what
    }

    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let lock = is_movable(Mutex::new(&client, LOCK).lock());
    let guard = is_movable(soon(spawn(lock)).await.unwrap().unwrap());
    drop((is_movable(guard.lost()), is_movable(guard.states()), is_movable(guard.client())));
    let released = spawn(is_movable(guard.release()));
    soon(released).await.unwrap().unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_mutex_refuses_invalid_paths_without_sending_a_request() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let before = wire.requests();
    for path in ["", "locks", "/locks/", "/a//b", "/a/../b", "/a\0"] {
        let mutex = Mutex::new(&client, path);
        let error = soon(mutex.lock()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::InvalidPath, "{path}");
        assert_eq!(error.path(), Some(path));
        let error = soon(mutex.try_lock()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::InvalidPath, "{path}");
    }
    assert_eq!(wire.requests(), before);
}

#[tokio::test]
async fn a_lock_call_without_permission_returns_an_error() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let kind = |path| {
        let mutex = Mutex::new(&client, path);
        async move {
            let error = soon(mutex.lock()).await.unwrap_err();
            assert_eq!((error.kind(), error.path()), (LockErrorKind::Client, Some(path)));
            error.client_error().unwrap().kind()
        }
    };
    let read_only = [Acl::read_only()];
    let made = client.create_with_acl("/closed", "", CreateMode::Persistent, &read_only);
    soon(made).await.unwrap();
    assert_eq!(kind("/closed").await, ErrorKind::NoAuth);
    assert_eq!(kind("/closed/below").await, ErrorKind::NoAuth);

    // A client that may create children but not list them cannot contend, and its node is deleted.
    let unlisted = [Acl::new(Perms::CREATE | Perms::DELETE, "world", "anyone").unwrap()];
    let made = client.create_with_acl("/unlisted", "", CreateMode::Persistent, &unlisted);
    soon(made).await.unwrap();
    assert_eq!(kind("/unlisted").await, ErrorKind::NoAuth);
    assert_eq!(soon(client.get_ephemerals("/unlisted")).await.unwrap(), Vec::<String>::new());
}

#[tokio::test]
async fn a_lock_call_fails_if_the_chroot_does_not_exist() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await.with_chroot("/nowhere").unwrap();
    for path in ["/", "/a/b"] {
        let error = soon(Mutex::new(&client, path).lock()).await.unwrap_err();
        assert_eq!(error.client_error().unwrap().kind(), ErrorKind::NoNode);
    }
}

#[tokio::test]
async fn clients_with_different_chroots_can_contend_for_the_same_lock() {
    let fixture = Fixture::start().await;
    let (above, below) = (fixture.connect().await, fixture.connect().await);
    make_lock(&above).await;
    let below = below.with_chroot(LOCK).unwrap();
    let guard = soon(Mutex::new(&below, "/").lock()).await.unwrap();
    assert!(guard.path().starts_with("/_c_"), "{}", guard.path());
    let mutex = Mutex::new(&above, LOCK);
    assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none());
    guard.release().await.unwrap();
    soon(mutex.lock()).await.unwrap().release().await.unwrap();
    fixture.nothing_left().await;
}

#[tokio::test]
async fn closed_client_cannot_acquire_a_lock() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.close()).await.unwrap();
    let error = soon(Mutex::new(&client, LOCK).lock()).await.unwrap_err();
    assert!(error.is_session_over());
    assert_eq!(error.client_error().unwrap().kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn waiting_for_a_lock_fails_when_the_session_ends() {
    let fixture = Fixture::ignoring_stalls().await;
    let holder = soon(Mutex::new(&fixture.connect().await, LOCK).lock()).await.unwrap();
    let (client, wire) = fixture.connect_short().await;
    let waiter = spawn(Mutex::new(&client, LOCK).lock());
    wire.until(OpCode::GetData, 1).await;
    wire.refuse();
    wire.cut();
    let error = soon(waiter).await.unwrap().unwrap_err();
    assert!(error.is_session_over());
    assert_eq!(holder.state(), GuardState::Held);
}

/// This contender does not wait for the holder, but for another waiting contender.
#[tokio::test]
async fn waiting_contender_creates_a_new_node_if_its_node_is_deleted() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let second = spawn(Mutex::new(&fixture.connect().await, LOCK).lock());
    children_are(&client, 2).await;
    let third = spawn(Mutex::new(&fixture.connect().await, LOCK).lock());
    children_are(&client, 3).await;
    let name = contenders(&client).await.pop().unwrap();
    delete(&client, &format!("{LOCK}/{name}")).await.unwrap();
    holder.release().await.unwrap();
    soon(second).await.unwrap().unwrap().release().await.unwrap();
    let guard = soon(third).await.unwrap().unwrap();
    assert!(!guard.path().ends_with(&name));
    drop(guard);
    fixture.nothing_left().await;
}

#[tokio::test]
async fn a_contender_gives_up_after_its_node_was_deleted_three_times() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    make_lock(&client).await;
    // The waiting client watches this node, because it is ahead of the client's own node.
    let ahead = format!("{LOCK}/ahead-lock-");
    let ahead = client.create(&ahead, "", CreateMode::PersistentSequential);
    let ahead = soon(ahead).await.unwrap().path;
    let (waiting, wire) = fixture.connect_wired().await;
    let mut waiter = spawn(Mutex::new(&waiting, LOCK).lock());
    for watches in 1..=3 {
        wire.until(OpCode::GetData, watches).await;
        // The reply to this request arrives after the reply to the read, so the watch is set then.
        soon(waiting.sync("/")).await.unwrap();
        let name = contenders(&client).await.pop().unwrap();
        let name = Op::delete(format!("{LOCK}/{name}"), Version::ANY);
        let nudge = Op::set_data(&ahead, "", Version::ANY);
        soon(client.multi([name, nudge])).await.unwrap();
    }
    let error = soon(&mut waiter).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::PlaceDeleted);
    assert_eq!(contenders(&client).await.len(), 1);
}

#[tokio::test]
async fn waiting_lock_call_recreates_deleted_parent_nodes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let holder = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let second = spawn(Mutex::new(&fixture.connect().await, LOCK).lock());
    children_are(&client, 2).await;
    let waiter = spawn(Mutex::new(&fixture.connect().await, LOCK).lock());
    children_are(&client, 3).await;
    let names = contenders(&client).await;
    let names = names.iter().map(|name| Op::delete(format!("{LOCK}/{name}"), Version::ANY));
    let parents = [LOCK, "/locks"].map(|path| Op::delete(path, Version::ANY));
    soon(client.multi(names.chain(parents))).await.unwrap();
    assert_eq!(soon(holder.lost()).await, LostReason::Deleted);
    let (guard, other) = soon(futures::future::select(second, waiter)).await.factor_first();
    let guard = guard.unwrap().unwrap();
    assert!(guard.token() > holder.token());
    guard.release().await.unwrap();
    drop((soon(other).await.unwrap().unwrap(), holder));
    fixture.nothing_left().await;
}

#[tokio::test]
async fn resuming_a_session_does_not_resume_the_locks_of_its_former_client() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let guard = soon(Mutex::new(&client, LOCK).lock()).await.unwrap();
    let ticket = soon(client.detach()).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LostReason::Closed);
    let resumed = fixture.connect_with(ConnectOptions::new().resume(ticket)).await;
    let mutex = Mutex::new(&resumed, LOCK);
    // The node of the former guard still exists. It belongs to the session, but not to this mutex.
    assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none());
    delete(&resumed, guard.path()).await.unwrap();
    soon(mutex.lock()).await.unwrap().release().await.unwrap();
}

/// The nodes of the holder and of the waiting contender remain for a client that resumes the
/// session. A warning is logged for each.
#[tokio::test]
async fn each_lock_node_of_a_detached_client_causes_a_warning() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    let mutex = Mutex::new(&client, LOCK);
    let guard = soon(mutex.lock()).await.unwrap();
    let waiter = spawn(Mutex::new(&client, LOCK).lock());
    children_are(&client, 2).await;
    let (capture, _recording) = Capture::start();
    let ticket = soon(client.detach()).await.unwrap();
    assert!(client.is_detached());
    let held = guard.path().to_owned();
    assert!(soon(waiter).await.unwrap().is_err());
    drop(guard);
    let warnings = capture.text();
    let warnings: Vec<&str> = warnings
        .lines()
        .filter(|line| line.contains("the client is detached from its session"))
        .collect();
    assert!(warnings.iter().all(|line| line.starts_with("WARN znode_recipes")), "{warnings:?}");
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    let resumed = fixture.connect_with(ConnectOptions::new().resume(ticket)).await;
    assert!(!resumed.is_detached());
    let names = contenders(&resumed).await;
    assert_eq!(names.len(), 2, "both nodes exist: {names:?}");
    assert!(names.iter().any(|name| held.ends_with(name)));
    // A session that is closed or expires leaves no nodes.
    soon(resumed.close()).await.unwrap();
    fixture.nothing_left().await;
}

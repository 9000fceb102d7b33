//! Waiters, waits and losses of all kinds of locks.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use znode::{Acl, Client, Version};
use znode_recipes::{MultiLock, Mutex, Partitioner, ReadWriteLock, Semaphore};
use znode_tests::support::{drop_at, expire, if_free, size, spawn};

use super::{Scene, pass};

/// Acquires the lock at `/lock`, and returns its guard.
type Acquire = fn(&Client) -> BoxFuture<'static, Option<Box<dyn Send>>>;

fn erased<G: Send + 'static, E>(
    acquiring: impl Future<Output = Result<G, E>> + Send + 'static,
) -> BoxFuture<'static, Option<Box<dyn Send>>> {
    acquiring.map(|guard| Some(Box::new(guard.ok()?) as _)).boxed()
}

const LOCKS: [(&str, Acquire); 4] = [
    ("mutex", |client| erased(Mutex::new(client, "/lock").lock())),
    ("mutex", |client| erased(MultiLock::new().mutex(&Mutex::new(client, "/lock")).lock())),
    ("read_write", |client| erased(ReadWriteLock::new(client, "/lock").write())),
    ("semaphore", |client| erased(Semaphore::new(client, "/lock", 1).acquire())),
];

#[tokio::test(start_paused = true)]
async fn long_wait_is_counted_and_logged_once_with_the_node_ahead() {
    for (kind, acquire) in LOCKS {
        let scene = Scene::start().await;
        let value = |name| scene.metrics.value(&format!("znode_lock_{name}{{kind={kind}}}"));
        let ((holder, _), (client, _)) = (scene.connect().await, scene.connect().await);
        let held = acquire(&holder).await.unwrap();
        let waiting = spawn(acquire(&client));
        pass(59).await;
        assert_eq!((value("waiters"), scene.metrics.sum("znode_lock_waiters")), (1, 1), "{kind}");
        assert_eq!((scene.lines("").len(), value("long_waiters")), (0, 0));

        pass(241).await;
        assert_eq!(value("long_waiters"), 1, "{kind}");
        let [line] = &scene.lines("")[..] else { panic!("{kind}: {}", scene.log.text()) };
        assert!(line.starts_with("WARN") && line.contains("still waiting for a lock"), "{line}");
        assert!(line.contains(r#"path="/lock" ahead="/lock/"#), "{line}");
        drop(held);
        let _held = waiting.await.unwrap().unwrap();
        let figures =
            ["waiters", "long_waiters", "wait_seconds_count", "wait_seconds_sum"].map(value);
        assert_eq!(figures, [0, 0, 2, 300], "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_long_wait_is_counted_while_the_lock_changes_hands() {
    for (kind, acquire) in LOCKS {
        let scene = Scene::start().await;
        let (client, _) = scene.connect().await;
        let hold = async |_guard| pass(8).await;
        let _calls = [(); 20].map(|()| spawn(acquire(&client).then(hold)));
        pass(61).await;
        assert_eq!(scene.metrics.sum("znode_lock_long_waiters"), 12, "{kind}");
        assert!(!scene.lines("still waiting for a lock").is_empty(), "{kind}");
    }
}

const STUCK: &str = "znode_lock_stuck_waits_total";

/// Requests a lock, and drops the call after five seconds.
async fn give_up(acquiring: impl Future) {
    assert!(tokio::time::timeout(Duration::from_secs(5), acquiring).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn calls_that_give_up_for_a_minute_count_as_stuck_until_one_gets_the_lock() {
    for (kind, acquire) in LOCKS {
        let scene = Scene::start().await;
        let stuck = || scene.metrics.value(&format!("{STUCK}{{kind={kind}}}"));
        let ((holder, _), (client, _)) = (scene.connect().await, scene.connect().await);
        for earlier in [0, 9] {
            let held = acquire(&holder).await.unwrap();
            for _ in 0..11 {
                give_up(acquire(&client)).await;
                // Grants of other locks say nothing about this one.
                drop(Mutex::new(&client, "/busy").lock().await.unwrap());
            }
            assert_eq!(stuck(), earlier, "{kind}");
            for _ in 0..9 {
                give_up(acquire(&client)).await;
            }
            assert_eq!((stuck(), scene.metrics.sum(STUCK)), (earlier + 9, earlier + 9), "{kind}");
            drop(held);
            drop(acquire(&client).await.unwrap());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_of_a_writer_count_as_stuck_while_readers_get_the_lock() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let lock = ReadWriteLock::new(&client, "/lock");
    let _hung_reader = lock.read().await.unwrap();
    for _ in 0..3 {
        assert!(lock.write_within(Duration::from_secs(40)).await.is_err());
        drop(lock.read().await.unwrap());
    }
    assert_eq!(scene.metrics.sum(STUCK), 2);
}

#[tokio::test(start_paused = true)]
async fn single_timeouts_and_errors_do_not_count_as_stuck() {
    let scene = Scene::start().await;
    let ((holder, _), (client, _)) = (scene.connect().await, scene.connect().await);
    let mutex = Mutex::new(&client, "/lock");
    // The lock is free between the timeouts.
    for _ in 0..30 {
        let held = Mutex::new(&holder, "/lock").lock().await.unwrap();
        give_up(mutex.lock()).await;
        held.release().await.unwrap();
        mutex.try_lock().await.unwrap().release().await.unwrap();
    }
    // The timeouts are far apart, and `try_lock` does not wait.
    let _held = Mutex::new(&holder, "/lock").lock().await.unwrap();
    for _ in 0..3 {
        assert!(mutex.lock_within(Duration::from_secs(90)).await.is_err());
        for _ in 0..10 {
            pass(60).await;
            assert!(if_free(mutex.try_lock()).await.unwrap().is_none());
        }
    }
    client.set_acl("/lock", &[Acl::read_only()], Version::ANY).await.unwrap();
    for _ in 0..3 {
        assert!(mutex.lock().await.is_err());
        pass(60).await;
    }
    assert_eq!(scene.metrics.value(&format!("{STUCK}{{kind=mutex}}")), 0);
}

#[tokio::test(start_paused = true)]
async fn no_waiter_is_left_after_cancelled_calls_and_lost_sessions() {
    for (kind, acquire) in LOCKS {
        let scene = Scene::start().await;
        let waiters = || scene.metrics.sum("znode_lock_waiters");
        let ((holder, holders_wire), (client, wire)) =
            (scene.connect().await, scene.connect().await);
        let _held = acquire(&holder).await.unwrap();
        for awaits in 1..8 {
            let call = drop_at(awaits, acquire(&client));
            drop(tokio::time::timeout(Duration::from_secs(1), call).await);
            assert_eq!(waiters(), 0, "{kind}, dropped at {awaits}");
        }
        let calls = [(); 7].map(|()| spawn(acquire(&client)));
        pass(61).await;
        assert_eq!(waiters(), 7, "{kind}");
        expire(&client, &wire).await;
        for call in calls {
            assert!(call.await.unwrap().is_none());
        }
        assert_eq!(scene.metrics.sum("znode_lock_long_waiters"), 0, "{kind}");
        assert_eq!((waiters(), scene.metrics.sum("znode_locks_lost_total")), (0, 0), "{kind}");

        expire(&holder, &holders_wire).await;
        let lost = format!("znode_locks_lost_total{{kind={kind},reason=session_expired}}");
        assert_eq!((scene.metrics.value(&lost), scene.metrics.sum("znode_locks_lost")), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn supervised_call_waits_again_in_the_next_session() {
    let scene = Scene::start().await;
    let ((holder, _), (supervisor, _)) = (scene.connect().await, scene.supervise().await);
    let _held = Mutex::new(&holder, "/lock").lock().await.unwrap();
    let waiting =
        spawn(Mutex::supervised(&supervisor, "/lock").lock_within(Duration::from_secs(50)));
    pass(1).await;
    scene.server.expire(supervisor.client().session_id()).await;
    pass(30).await;
    assert_eq!(scene.metrics.value("znode_lock_waiters{kind=mutex}"), 1);
    assert!(waiting.await.unwrap().is_err());
    assert_eq!(scene.metrics.value("znode_lock_waiters{kind=mutex}"), 0);
}

#[tokio::test(start_paused = true)]
async fn deleted_lock_counts_once_however_its_holder_finds_out() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    for (count, is_watched) in [(1, true), (2, false)] {
        let guard = Mutex::new(&client, "/lock").lock().await.unwrap();
        client.delete(guard.path(), Version::ANY).await.unwrap();
        if is_watched {
            guard.lost().await;
        }
        assert!(guard.release().await.is_err());
        assert_eq!(scene.metrics.value("znode_locks_lost_total{kind=mutex,reason=deleted}"), count);
    }
}

#[tokio::test(start_paused = true)]
async fn parts_of_a_partitioner_count_as_locks() {
    let scene = Scene::start().await;
    let (client, wire) = scene.connect().await;
    let tables = Partitioner::new(&client, "/tables", ["a", "b"]).unwrap();
    let _share = tables.join("one").await.unwrap();
    pass(60).await;
    assert_eq!(scene.metrics.value("znode_lock_wait_seconds_count{kind=partition}"), 2);
    expire(&client, &wire).await;
    assert_eq!(scene.metrics.sum("znode_locks_lost_total{kind=partition"), 2);
}

#[tokio::test(start_paused = true)]
async fn locks_with_different_paths_add_no_series() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let use_lock = async |number: i64| {
        let guard = Mutex::new(&client, format!("/locks/{number}")).lock().await.unwrap();
        guard.release().await.unwrap();
    };
    use_lock(0).await;
    use_lock(1).await;
    let (series, count) = (scene.metrics.names(""), size(200, 100_000));
    for number in 2..count {
        use_lock(number).await;
    }
    assert_eq!(scene.metrics.names(""), series);
    assert_eq!(scene.metrics.value("znode_lock_wait_seconds_count{kind=mutex}"), count);
}

//! A free lock is granted: under overload, to clients that poll, and after a refusal. The clock is
//! paused, so the tests run only on our server.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, join_all};
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, ErrorKind, Outcome, Parents, Quota, Supervisor};
use znode_recipes::{
    ColdStandby, LeaderLatch, LockError, LockErrorKind, LockOptions, MultiLock, Mutex,
    ReadWriteLock, RecipeError, RecipeErrorKind, Semaphore,
};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Wire, if_free, spawn};

use crate::fixture::LOCK;

const SECOND: Duration = Duration::from_secs(1);
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Requests a lock with a time limit, and releases it at once.
type Timed = fn(&Client, Duration) -> BoxFuture<'static, Result<(), LockError>>;

const TIMED: [Timed; 4] = [
    |client, limit| released(Mutex::new(client, LOCK).lock_within(limit)),
    |client, limit| released(ReadWriteLock::new(client, LOCK).write_within(limit)),
    |client, limit| released(Semaphore::new(client, LOCK, 100).acquire_within(1, limit)),
    |client, limit| released(MultiLock::new().mutex(&Mutex::new(client, LOCK)).lock_within(limit)),
];

fn released<T>(
    request: impl Future<Output = Result<T, LockError>> + Send + 'static,
) -> BoxFuture<'static, Result<(), LockError>> {
    request.map(|guard| guard.map(drop)).boxed()
}

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

/// Requests give up after a random number of lists. With a seed, each run has the same grants.
async fn connect_seeded(server: &TestingServer) -> Client {
    let options = ConnectOptions::new().seed(1).connector(server.connector());
    options.connect(&server.connect_string()).await.unwrap()
}

/// Begins 160 calls, one after each `gap`. Returns the round trips for each success, among the last
/// 120 calls.
async fn round_trips_per_grant(gap: Duration, call: impl Fn() -> BoxFuture<'static, bool>) -> f64 {
    let mut calls = Vec::new();
    for _ in 0..160 {
        calls.push(spawn(call()));
        pass(gap).await;
    }
    let results = join_all(calls).await.into_iter().skip(40);
    let grants: u32 = results.map(|is_granted| u32::from(is_granted.unwrap())).sum();
    (120 * gap).div_duration_f64(grants * ROUND_TRIP)
}

/// A lock can change hands in two round trips. The calls come three and ten times as fast.
#[tokio::test(start_paused = true)]
async fn overloaded_lock_is_granted_to_timed_calls() {
    for (index, call) in TIMED.into_iter().enumerate() {
        for gap in [2 * ROUND_TRIP / 3, ROUND_TRIP / 5] {
            let server = TestingServer::start().await.unwrap();
            let client = connect_seeded(&server).await;
            server.delay_replies(ROUND_TRIP);
            let call = || call(&client, 4 * ROUND_TRIP).map(|ended| ended.is_ok()).boxed();
            let cost = round_trips_per_grant(gap, call).await;
            assert!(cost < 4.0, "lock {index}, a call each {gap:?}: {cost} round trips");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn free_lock_is_granted_with_a_limit_below_a_round_trip() {
    for call in TIMED {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        server.delay_replies(ROUND_TRIP);
        call(&client, ROUND_TRIP / 10).await.unwrap();
        call(&client, Duration::ZERO).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn polled_lock_is_granted() {
    let polls: [fn(&Client) -> BoxFuture<'static, bool>; 3] = [
        |client| {
            if_free(Mutex::new(client, LOCK).try_lock()).map(|it| it.unwrap().is_some()).boxed()
        },
        |client| {
            if_free(ReadWriteLock::new(client, LOCK).try_write())
                .map(|it| it.unwrap().is_some())
                .boxed()
        },
        |client| {
            if_free(Semaphore::new(client, LOCK, 1).try_acquire())
                .map(|it| it.unwrap().is_some())
                .boxed()
        },
    ];
    for (index, poll) in polls.into_iter().enumerate() {
        for gap in [2 * ROUND_TRIP / 3, ROUND_TRIP / 5] {
            let server = TestingServer::start().await.unwrap();
            let client = connect_seeded(&server).await;
            server.delay_replies(ROUND_TRIP);
            let cost = round_trips_per_grant(gap, || poll(&client)).await;
            assert!(cost < 6.0, "lock {index}, a call each {gap:?}: {cost} round trips");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn request_above_a_lowered_limit_lets_smaller_ones_pass() {
    for held in 3..=5 {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        let semaphore = Semaphore::with_shared_limit(&client, LOCK, "/limit", 5);
        let permits = semaphore.acquire_many(held).await.unwrap();
        let large = spawn(semaphore.acquire_many(4));
        pass(SECOND).await;
        semaphore.set_permits(3).await.unwrap();
        permits.release().await.unwrap();
        drop(timeout(SECOND, semaphore.acquire_many(3)).await.unwrap().unwrap());
        semaphore.set_permits(4).await.unwrap();
        assert_eq!(timeout(SECOND, large).await.unwrap().unwrap().unwrap().len(), 4);
    }
}

/// Uses each kind of lock and election once.
async fn use_locks(client: &Client) -> Result<(), LockError> {
    let mutex = Mutex::new(client, "/a/mutex").with_options(LockOptions::new().strict());
    mutex.with_lock_delay(SECOND).lock().await?.release().await?;
    let writer = ReadWriteLock::new(client, "/a/index").write().await?;
    drop(writer.downgrade().await?.try_upgrade().await?);
    let semaphore = Semaphore::with_shared_limit(client, "/a/slots", "/b/limit", 2);
    semaphore.acquire_many(2).await?.release().await?;
    LeaderLatch::new(client, "/a/leader").join().until_leader().await?;
    client.ensure_path("/jobs/one", Parents::Persistent).await?;
    ColdStandby::new(client, "/jobs").run(|_| async { ControlFlow::Break(()) }).await
}

#[tokio::test(start_paused = true)]
async fn locks_work_whichever_request_is_throttled() {
    for request in 0.. {
        let server = TestingServer::start().await.unwrap();
        let wire = Wire::over(server.connector());
        let options = ConnectOptions::new().connector(wire.clone());
        let client = options.connect(&server.connect_string()).await.unwrap();
        wire.throttle(request..request + 1);
        let used = timeout(10 * SECOND, use_locks(&client)).await;
        assert!(matches!(used, Ok(Ok(()))), "request {request}: {used:?}");
        pass(SECOND).await;
        assert!(server.ephemerals().await.values().all(Vec::is_empty), "request {request}");
        if wire.requests() <= request {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cold_standby_takes_its_job_after_a_quota_was_raised() {
    let server = TestingServer::start_with(InstanceSpec::new().enforce_quota(true)).await.unwrap();
    let operator = server.connect().await.unwrap();
    operator.ensure_path("/jobs/one", Parents::Persistent).await.unwrap();
    let quota = |count| Quota { count_hard: Some(count), ..Quota::default() };
    operator.set_quota("/jobs", &quota(2)).await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    let standby = ColdStandby::supervised(&supervisor, "/jobs");
    let job = spawn(standby.run(|_| async { ControlFlow::Break(()) }));
    pass(2 * SECOND).await;
    assert!(!job.is_finished());
    operator.set_quota("/jobs", &quota(100)).await.unwrap();
    timeout(10 * SECOND, job).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn timed_call_fails_a_few_round_trips_after_its_limit() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let mutex = Mutex::new(&client, "/mutex");
    let semaphore = Semaphore::new(&client, "/slots", 3);
    let full = Semaphore::new(&client, "/full", 1);
    let _held = tokio::try_join!(mutex.lock(), semaphore.acquire(), full.acquire()).unwrap();
    server.delay_replies(ROUND_TRIP);
    for mut call in [
        released(mutex.lock_within(SECOND)),
        released(semaphore.acquire_within(3, SECOND)),
        released(full.acquire_within(1, SECOND)),
    ] {
        assert!(timeout(SECOND - ROUND_TRIP, &mut call).await.is_err());
        let error = timeout(4 * ROUND_TRIP, call).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::Timeout);
        assert!(error.client_error().is_none(), "{error}");
        assert!(error.to_string().ends_with("not acquired in time: the limit was 1s"), "{error}");
    }
    client.sync("/").await.unwrap();
    assert_eq!(server.ephemerals().await[&client.session_id()].len(), 3);
}

#[tokio::test(start_paused = true)]
async fn timed_call_waits_one_more_second_for_a_silent_server() {
    let server = TestingServer::start().await.unwrap();
    let mutex = Mutex::new(&server.connect().await.unwrap(), "/mutex");
    server.delay_replies(5 * SECOND);
    let ended = timeout(2 * SECOND + ROUND_TRIP, mutex.lock_within(SECOND)).await;
    let error = ended.unwrap().unwrap_err();
    assert_timeout_of_an_outage(error, "reply too late");
}

#[tokio::test(start_paused = true)]
async fn large_multi_lock_with_a_busy_lock_does_not_blame_the_servers() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let _busy = Mutex::new(&server.connect().await.unwrap(), "/199").lock().await.unwrap();
    let mut all = MultiLock::new();
    for key in 0..200 {
        all = all.mutex(&Mutex::new(&client, format!("/{key:03}")));
    }

    server.delay_replies(ROUND_TRIP);
    let error = all.lock_within(60 * SECOND).await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert!(error.client_error().is_none(), "{error}");
}

/// Checks that the error is a timeout in each of its forms, and that it blames the servers.
#[track_caller]
fn assert_timeout_of_an_outage(error: LockError, cause: &str) {
    assert_eq!(error.kind(), LockErrorKind::Timeout);
    assert_eq!(error.client_error().map(znode::Error::kind), Some(ErrorKind::Timeout), "{error}");
    assert!(error.to_string().contains(cause), "{error}");
    assert_eq!(error.outcome(), Outcome::NotSent);
    assert!(!error.is_session_over());
    assert_eq!(RecipeError::from(error.clone()).kind(), RecipeErrorKind::Timeout);
    assert_eq!(io::Error::from(error).kind(), io::ErrorKind::TimedOut);
}

#[tokio::test(start_paused = true)]
async fn timeout_without_a_connection_names_its_cause() {
    for call in TIMED {
        let server = TestingServer::start().await.unwrap();
        let client = server.connect().await.unwrap();
        server.stop().await;
        for limit in [Duration::ZERO, SECOND] {
            assert_timeout_of_an_outage(call(&client, limit).await.unwrap_err(), "not connected");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_without_a_session_names_its_cause() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().connector(server.connector());
    let supervisor = Supervisor::connect(options, &server.connect_string()).await.unwrap();
    server.stop().await;
    pass(2 * supervisor.client().session_timeout()).await;
    let error = Mutex::supervised(&supervisor, LOCK).lock_within(SECOND).await.unwrap_err();
    assert_timeout_of_an_outage(error, "not connected");
}

#[tokio::test(start_paused = true)]
async fn each_timeout_of_many_tasks_names_a_silent_server() {
    let server = TestingServer::start().await.unwrap();
    let mutex = Mutex::new(&server.connect().await.unwrap(), LOCK);
    server.delay_replies(5 * SECOND);
    for ended in join_all((0..9).map(|_| mutex.lock_within(SECOND))).await {
        assert_timeout_of_an_outage(ended.unwrap_err(), "reply too late");
    }
}

/// The callers have seen a holder, but it may have released the lock since.
#[tokio::test(start_paused = true)]
async fn each_timeout_of_many_tasks_names_a_lost_connection() {
    let server = TestingServer::start().await.unwrap();
    let mutex = Mutex::new(&server.connect().await.unwrap(), LOCK);
    let _held = mutex.lock().await.unwrap();
    let calls = [(); 9].map(|()| spawn(mutex.lock_within(2 * SECOND)));
    pass(SECOND).await;
    server.stop().await;
    for ended in join_all(calls).await {
        assert_timeout_of_an_outage(ended.unwrap().unwrap_err(), "not connected");
    }
}

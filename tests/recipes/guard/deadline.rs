//! Until when a guard is certainly valid: what extends its deadline, and when a strict guard is
//! lost.
//!
//! These tests run on a paused clock, over in-memory connections to our server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional, duplex};
use tokio::time::Instant;
use znode::__private::proto::{ConnectRequest, Decoder, JutePut, OpCode};
use znode::{
    Client, ConnectOptions, Connecting, Connector, CreateMode, HostPort, Outcome, Parents,
    SessionId, State, Transport, Version,
};
use znode_recipes::{Guard, GuardState, LockErrorKind, LockOptions, LostReason, Mutex};
use znode_testing::{InstanceSpec, TestingServer};

use crate::fixture::{LOCK, is_pending, reconnect, soon};
use znode_tests::support::{Wire, spawn};

const T: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_secs(2);
/// The time from the sending of a packet until the deadline that follows from it: the session
/// timeout T, minus T/100 for the drift of clocks.
const REACH: Duration = Duration::from_millis(30_000 - 300);

#[allow(clippy::disallowed_methods, reason = "the clock is paused: this is the test's own time")]
fn now() -> Instant {
    Instant::now()
}

async fn connect(server: &TestingServer) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(T).tick_time(TICK);
    let client = options.connector(wire.clone()).connect(&server.connect_string()).await.unwrap();
    assert_eq!(client.session_timeout(), T);
    (client, wire)
}

async fn lock(client: &Client, options: LockOptions) -> Guard {
    Mutex::new(client, LOCK).with_options(options).lock().await.unwrap()
}

/// Advances the clock while all tasks run.
async fn pass(time: Duration) {
    tokio::time::sleep(time).await; // virtual: the clock is paused
}

/// Pings do not extend the deadline, either. Two writes do.
#[tokio::test(start_paused = true)]
async fn a_read_does_not_extend_the_deadline_of_a_guard() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let connected = now();
    client.ensure_path(LOCK, Parents::Persistent).await.unwrap();
    pass(T / 2).await;
    let guard = lock(&client, LockOptions::new()).await;
    assert_eq!(guard.deadline(), Some(connected + REACH), "one write does not extend the deadline");
    // A server answers pings and reads without asking the leader.
    pass(T / 4).await;
    client.get_data(LOCK).await.unwrap();
    client.sync("/").await.unwrap();
    assert_eq!(guard.deadline(), Some(connected + REACH));
    pass(T).await;
    assert!(guard.deadline().unwrap() < now(), "the deadline has passed");
    assert_eq!(guard.state(), GuardState::Held, "a guard that is not strict is still held");
    let renewed = guard.renew().await.unwrap();
    assert_eq!(guard.deadline(), Some(renewed));
    assert!((now() + T / 2..now() + REACH).contains(&renewed));
    // Any two writes of the session extend the deadline.
    let read = now();
    pass(TICK).await;
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    client.create("/b", "", CreateMode::Persistent).await.unwrap();
    assert_eq!(guard.deadline(), Some(read + REACH));
    // After a handshake, one write is enough.
    pass(T / 4).await;
    let before = now();
    reconnect(&client, &wire).await;
    assert_eq!(guard.deadline(), Some(read + REACH));
    client.create("/c", "", CreateMode::Persistent).await.unwrap();
    assert!((before + REACH..=now() + REACH).contains(&guard.deadline().unwrap()));
    guard.release().await.unwrap();
}

/// The deadline counts from when the request was sent, because the reply may have been delayed.
#[tokio::test(start_paused = true)]
async fn a_delayed_reply_does_not_extend_the_deadline_of_a_guard() {
    // A default guard's client would move after a longer delay, and then has a later handshake.
    for (options, delay) in [(LockOptions::new().fenced(), T / 4), (LockOptions::new(), T / 6)] {
        let server = TestingServer::start().await.unwrap();
        let (client, wire) = connect(&server).await;
        let guard = lock(&client, options).await;
        pass(T / 4).await;
        wire.hold_replies();
        let asked = now();
        let renewed = spawn(async move { guard.renew().await.unwrap() });
        pass(delay).await;
        wire.resume();
        let renewed = renewed.await.unwrap();
        assert_eq!(wire.attempts(), 1);
        assert!(renewed <= asked + REACH, "{:?} too late", renewed - asked - REACH);
    }
}

/// The handshake reaches the leader, so the deadline may count from when that was sent.
#[tokio::test(start_paused = true)]
async fn deadline_counts_from_the_handshake_after_a_holder_has_left_a_silent_server() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let guard = lock(&client, LockOptions::new()).await;
    pass(T / 4).await;
    wire.hold_replies();
    let renewed = spawn(async move { guard.renew().await.unwrap() });
    let mut states = client.states();
    while states.recv().await.unwrap().state != State::Suspect {}
    let left_at = now();
    pass(T / 30).await;
    wire.resume();

    let renewed = renewed.await.unwrap();
    assert_eq!(wire.attempts(), 2);
    assert!(renewed <= left_at + T / 100 + REACH, "{:?}", renewed - left_at);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_a_guard_is_earlier_if_clocks_can_drift() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let deadline = |ppm| {
        let client = client.clone();
        async move {
            let guard = lock(&client, LockOptions::new().clock_drift(ppm)).await;
            let reach = guard.renew().await.unwrap() - now();
            guard.release().await.unwrap();
            reach
        }
    };
    pass(T).await;
    assert_eq!(deadline(0).await - deadline(100_000).await, T / 10);
}

#[tokio::test(start_paused = true)]
async fn strict_guards_share_one_renewal_in_each_sixth_of_the_session_timeout() {
    for count in [50, 1] {
        let server = TestingServer::start().await.unwrap();
        let (client, wire) = connect(&server).await;
        let guards = strict_guards(&client, count).await;
        pass(T).await;
        let before = wire.requests();
        pass(10 * T).await;
        let renewals = (wire.requests() - before) / 3;
        assert!((60..=65).contains(&renewals), "{renewals} renewals for {count} guards");
        for guard in guards {
            guard.release().await.unwrap();
        }
        let transactions = wire.count(OpCode::Multi);
        pass(T).await;
        assert_eq!(wire.count(OpCode::Multi), transactions, "a released guard is not renewed");
    }
}

async fn strict_guards(client: &Client, count: usize) -> Vec<Guard> {
    let mut guards = Vec::new();
    for number in 0..count {
        let mutex = Mutex::new(client, format!("/shards/{number}"));
        guards.push(mutex.with_options(LockOptions::new().strict()).lock().await.unwrap());
    }
    guards
}

#[tokio::test(start_paused = true)]
async fn deleted_or_unreadable_nodes_of_strict_guards_cost_no_other_guard() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let operator = server.connect().await.unwrap();
    let guards = strict_guards(&client, 100).await;
    let [deleted @ .., unreadable, last] = &guards[..] else { unreachable!() };
    let acl = [znode::Acl::new(znode::Perms::DELETE, "world", "anyone").unwrap()];
    operator.set_acl(unreadable.path(), &acl, Version::ANY).await.unwrap();
    for guard in deleted {
        operator.delete(guard.path(), Version::ANY).await.unwrap();
        pass(TICK / 5).await;
        assert_eq!(guard.state(), GuardState::Lost(LostReason::Deleted));
    }
    pass(2 * T).await;
    assert_eq!(last.state(), GuardState::Held);
}

#[tokio::test(start_paused = true)]
async fn an_overdue_strict_guard_frees_its_lock_and_leaves_its_record() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().strict());
    let mutex = mutex.with_lock_delay(TICK);
    let kept = mutex.lock().await.unwrap();
    // Pings keep the session, but no renewal succeeds.
    wire.throttle(0..usize::MAX);
    assert_eq!(kept.lost().await, LostReason::Overdue);
    wire.throttle(0..0);
    let next = tokio::time::timeout(T, mutex.lock()).await.unwrap().unwrap();
    assert_eq!(next.unclean_death().unwrap().holder().token(), kept.token());
    assert_eq!(kept.release().await.unwrap_err().kind(), LockErrorKind::LockLost);
    next.release().await.unwrap();
}

/// Checks the figures in the documentation of `LockOptions::strict`, after idle times of different
/// length.
#[tokio::test(start_paused = true)]
async fn the_deadline_of_a_strict_guard_is_never_earlier_than_documented() {
    let server = TestingServer::start_with(InstanceSpec::new().tick(TICK)).await.unwrap();
    for (timeout, tick, at_first, later) in [
        (4_000, Some(TICK), 800, 2_200),
        (10_000, Some(TICK), 4_700, 7_100),
        (10_000, None, 2_100, 5_500),
        (30_000, Some(TICK), 17_500, 23_500),
    ] {
        let timeout = Duration::from_millis(timeout);
        let (mut first, mut second) = (Duration::MAX, Duration::MAX);
        for idle in 0..24 {
            let options = ConnectOptions::new().session_timeout(timeout);
            let options = tick.map_or(options.clone(), |tick| options.tick_time(tick));
            let options = options.connector(server.connector());
            let client = options.connect(&server.connect_string()).await.unwrap();
            pass(timeout + idle * timeout / 72).await;
            let guard = lock(&client, LockOptions::new().strict()).await;
            for step in 0..300 {
                let ahead = guard.deadline().expect("the guard is held") - now();
                let least = if step < 100 { &mut first } else { &mut second };
                *least = ahead.min(*least);
                pass(timeout / 100).await;
            }
            guard.release().await.unwrap();
        }
        for (least, documented) in [(first, at_first), (second, later)] {
            let documented = Duration::from_millis(documented);
            assert!(least >= documented, "{timeout:?}, {tick:?}: {least:?} < {documented:?}");
            assert!(least < documented + timeout / 20, "{timeout:?}, {tick:?}: {least:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_strict_guard_is_valid_after_a_long_wait_for_the_lock() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let holder = Mutex::new(&server.connect().await.unwrap(), LOCK).lock().await.unwrap();
    let strict = LockOptions::new().strict();
    let waiter = spawn(Mutex::new(&client, LOCK).with_options(strict).lock());
    pass(10 * T).await;
    holder.release().await.unwrap();
    let guard = waiter.await.unwrap().unwrap();
    assert!(guard.deadline().unwrap() > now() + T / 2);
}

#[tokio::test(start_paused = true)]
async fn a_strict_guard_cannot_write_after_its_deadline() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect(&server).await;
    client.create("/a", "before", CreateMode::Persistent).await.unwrap();
    pass(T).await;
    let guard = lock(&client, LockOptions::new().strict()).await;
    let (deadline, states) = (guard.deadline().unwrap(), guard.states());
    wire.stall();
    let lost = guard.lost();
    let known = spawn(async move { (lost.await, now()) });
    let (reason, at) = known.await.unwrap();
    assert_eq!(reason, LostReason::Overdue);
    assert!(!reason.is_session_over());
    let late = at - deadline;
    assert!(at >= deadline && late <= Duration::from_millis(2), "{late:?}");
    assert_eq!(states.collect::<Vec<_>>().await.last(), Some(&GuardState::Lost(reason)));
    assert_eq!(guard.deadline(), None);
    assert_eq!(client.state(), State::Suspect, "the session outlasts the guard");
    let error = guard.client().set_data("/a", "after", Version::ANY).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (LockErrorKind::LockLost, Outcome::NotSent));
    let error = guard.renew().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    // The lock's node is deleted as for any other guard.
    wire.resume();
    let error = guard.release().await.unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    assert!(client.get_children(LOCK).await.unwrap().is_empty());
    let (data, _) = client.get_data("/a").await.unwrap();
    assert_eq!(&data[..], b"before");
}

/// Behaves like a process that was stopped: time has passed, and no task has run yet. This test
/// has only one thread, and needs real time once the lock is held.
#[tokio::test(start_paused = true)]
#[allow(clippy::disallowed_methods, reason = "the test blocks the whole process on purpose")]
async fn a_strict_guard_sends_nothing_after_a_long_pause_of_the_process() {
    const T: Duration = Duration::from_millis(200);

    let server = TestingServer::start_with(InstanceSpec::new().tick(T / 2)).await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(T).tick_time(T / 2);
    let client = options.connector(wire.clone()).connect(&server.connect_string()).await.unwrap();
    let guard = lock(&client, LockOptions::new().strict()).await;
    let polled = Arc::new(AtomicUsize::new(0));
    let mut work = Box::pin(guard.run({
        let polled = Arc::clone(&polled);
        std::future::poll_fn(move |_| {
            polled.fetch_add(1, Ordering::SeqCst);
            std::task::Poll::<()>::Pending
        })
    }));
    assert!(is_pending(&mut work));
    let sent = wire.requests();
    tokio::time::resume();
    std::thread::sleep(T); // no task can run
    let error = at_once(&mut work).unwrap_err();
    assert_eq!(error.kind(), LockErrorKind::LockLost);
    assert_eq!(polled.load(Ordering::SeqCst), 1, "the work continued");
    assert_eq!(guard.state(), GuardState::Lost(LostReason::SessionExpired));
    let error = guard.client().create("/a", "", CreateMode::Persistent).await.unwrap_err();
    assert_eq!((error.kind(), error.outcome()), (LockErrorKind::LockLost, Outcome::NotSent));
    assert_eq!(wire.requests(), sent);
}

/// Returns the output of a future that must be ready at once, without letting other tasks run.
fn at_once<F: Future + Unpin>(what: &mut F) -> F::Output {
    futures::FutureExt::now_or_never(what).expect("the future is ready")
}

#[tokio::test(start_paused = true)]
async fn a_strict_guard_is_lost_when_its_node_is_deleted() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let guard = lock(&client, LockOptions::new().strict()).await;
    let other = server.connect().await.unwrap();
    other.delete(guard.path(), Version::ANY).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LostReason::Deleted);
    assert_eq!(guard.renew().await.unwrap_err().kind(), LockErrorKind::LockLost);
}

#[tokio::test(start_paused = true)]
async fn a_strict_lock_fails_if_its_node_is_unreadable() {
    let server = TestingServer::start().await.unwrap();
    let (client, _wire) = connect(&server).await;
    let unreadable = znode::Acl::new(znode::Perms::DELETE, "world", "anyone").unwrap();
    let client = client.with_default_acl(vec![unreadable]);
    let mutex = Mutex::new(&client, "/lock").with_options(LockOptions::new().strict());
    server.connect().await.unwrap().create("/lock", "", CreateMode::Persistent).await.unwrap();
    let error = mutex.lock().await.unwrap_err();
    assert_eq!(error.client_error().unwrap().kind(), znode::ErrorKind::NoAuth);
    client.sync("/").await.unwrap();
    assert!(server.ephemerals().await.values().all(Vec::is_empty));
}

#[tokio::test(start_paused = true)]
async fn strict_lock_that_no_renewal_can_prove_names_the_tick_time() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().session_timeout(T).tick_time(2 * T);
    let options = options.connector(server.connector());
    let client = options.connect(&server.connect_string()).await.unwrap();
    let mutex = Mutex::new(&client, LOCK).with_options(LockOptions::new().strict());
    mutex.lock().await.unwrap().lost().await;
    pass(T).await;
    let error = mutex.lock().await.unwrap_err().to_string();
    assert!(error.contains("tick_time is too long for the session timeout"), "{error}");
}

/// Makes the server grant a third of [`T`] to a client that resumes its session.
#[derive(Debug)]
struct Shortening(Wire);

impl Connector for Shortening {
    fn connect(&self, host: &HostPort) -> Connecting {
        let connecting = self.0.connect(host);
        let (client, mut relay) = duplex(4096);
        spawn(async move {
            let mut server = connecting.await?;
            let len = relay.read_u32().await?;
            let mut frame = vec![0; len as usize];
            relay.read_exact(&mut frame).await?;
            let mut request: ConnectRequest<'_> = Decoder::new(&frame).read().unwrap();
            if request.session_id != SessionId::NONE {
                request.timeout_ms /= 3;
            }
            let mut changed = len.to_be_bytes().to_vec();
            changed.put(&request);
            server.write_all(&changed).await?;
            copy_bidirectional(&mut relay, &mut server).await
        });
        Box::pin(async { Ok(Box::new(client) as Box<dyn Transport>) })
    }
}

#[tokio::test(start_paused = true)]
async fn overdue_node_stays_until_a_deadline_from_before_a_shorter_session_timeout() {
    let server = TestingServer::start().await.unwrap();
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(T).connector(Shortening(wire.clone()));
    let client = options.tick_time(TICK).connect(&server.connect_string()).await.unwrap();
    let guard = lock(&client, LockOptions::new().strict()).await;
    let promised = guard.deadline().unwrap();

    // Pings keep the session alive, but no renewal succeeds.
    wire.throttle(0..usize::MAX);
    reconnect(&client, &wire).await;
    pass(T / 2).await;
    assert_eq!(guard.state(), GuardState::Lost(LostReason::Overdue));
    wire.throttle(0..0);

    let _next = soon(lock(&server.connect().await.unwrap(), LockOptions::new())).await;
    assert!(now() >= promised, "{:?} too early", promised - now());
}

//! Tests that would take hours. Their clock is paused, and only advances when all tasks wait.
//!
//! They are about times, so they need virtual time, and run on our server only, over in-memory
//! connections.

use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, pending, try_join_all};
use tokio::time::{Instant, timeout};
use znode::proto::OpCode;
use znode::{Acl, Client, ConnectOptions, Connecting, Connector, HostPort, Perms, Version};
use znode::{CreateMode, ErrorKind, EventType, RetryPolicy, State};
use znode_testing::{InstanceSpec, TestingServer};

use crate::fixture::{SHORT, SUPER_DIGEST, TICK, TIMEOUT_MAX, TIMEOUT_MIN, reach};
use znode_tests::support::{Capture, Wire, spawn};

const HOUR: Duration = Duration::from_secs(3600);
const HALF_MINUTE: Duration = Duration::from_secs(30);
/// The precision of timers.
const GRAIN: Duration = Duration::from_millis(5);

async fn start() -> TestingServer {
    let spec = InstanceSpec::new().tick(TICK).session_timeout_limits(TIMEOUT_MIN, TIMEOUT_MAX);
    TestingServer::start_with(spec).await.unwrap()
}

async fn connect(server: &TestingServer, session_timeout: Duration) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = ConnectOptions::new().session_timeout(session_timeout).connector(wire.clone());
    let client = options.connect(&server.connect_string()).await.unwrap();
    (client, wire)
}

#[allow(clippy::disallowed_methods, reason = "the clock is paused: this is the test's own time")]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Advances the clock while all tasks run.
async fn pass(time: Duration) {
    tokio::time::sleep(time).await; // virtual: the clock is paused
}

async fn patiently<F: Future>(what: F) -> F::Output {
    timeout(HOUR, what).await.expect("it happens within an hour")
}

/// Creates an ephemeral node and cuts off its client. Returns after which time another client saw
/// that the node was deleted, and after which time its owner knew that the session had expired.
async fn watch_expiry(server: &TestingServer, session: Duration) -> (Duration, Duration) {
    let (client, wire) = connect(server, session).await;
    let (other, _) = connect(server, HALF_MINUTE).await;
    client.create("/e", "", CreateMode::Ephemeral).await.unwrap();
    other.sync("/").await.unwrap();
    let (_, watch) = other.exists_watched("/e").await.unwrap();
    let mut states = client.states();
    client.sync("/").await.unwrap();
    let heard = now();
    wire.stall();
    let known = spawn(async move {
        loop {
            let change = futures::StreamExt::next(&mut states).await.unwrap();
            if change.state == State::Expired {
                return now();
            }
        }
    });
    let event = patiently(watch).await.unwrap();
    let deleted = now() - heard;
    assert_eq!(event.kind, EventType::NodeDeleted);
    let known = patiently(known).await.unwrap() - heard;
    other.close().await.unwrap();
    (deleted, known)
}

#[tokio::test(start_paused = true)]
async fn a_session_expires_after_its_timeout_of_30_seconds() {
    let server = start().await;
    let (deleted, _) = watch_expiry(&server, HALF_MINUTE).await;
    assert!(deleted >= HALF_MINUTE, "{deleted:?} is early");
    assert!(deleted <= HALF_MINUTE + 2 * TICK, "{deleted:?} is late");
}

/// A session never expires early.
#[tokio::test(start_paused = true)]
async fn a_session_expires_at_most_two_ticks_late() {
    let server = start().await;
    for millis in [200, 250, 333, 1000, 1234, 9999, 60_000] {
        // Each of these sessions starts at a different point between two ticks.
        for offset in [0, 1, 49, 50, 99] {
            pass(Duration::from_millis(offset)).await;
            let session = Duration::from_millis(millis);
            let (deleted, _) = watch_expiry(&server, session).await;
            assert!(deleted >= session, "{session:?}: {deleted:?} is early");
            assert!(deleted <= session + 2 * TICK, "{session:?}: {deleted:?} is late");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_notices_its_expired_session_before_its_nodes_are_deleted() {
    let server = start().await;
    for session in [TIMEOUT_MIN, SHORT, HALF_MINUTE, TIMEOUT_MAX] {
        let (deleted, known) = watch_expiry(&server, session).await;
        assert!(known <= deleted, "{session:?}: known at {known:?}");
        assert!(known <= session + GRAIN, "{session:?}: known at {known:?}");
        assert!(known + GRAIN >= session, "{session:?}: known at {known:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_notices_its_expired_session_during_an_outage() {
    let server = start().await;
    let (client, wire) = connect(&server, HALF_MINUTE).await;
    let mut states = client.states();
    client.sync("/").await.unwrap();
    let heard = now();
    wire.refuse();
    wire.cut();
    let waiting = client.get_data("/");
    let error = patiently(waiting).await.unwrap_err();
    let known = now() - heard;
    assert_eq!(error.kind(), ErrorKind::SessionExpired);
    assert!(known <= HALF_MINUTE + GRAIN, "known at {known:?}");
    assert!(known + GRAIN >= HALF_MINUTE, "known at {known:?}");
    reach(&mut states, State::Expired).await;
}

/// This happens if the client gets no reply.
#[tokio::test(start_paused = true)]
async fn a_session_becomes_suspect_after_two_thirds_of_its_timeout() {
    let server = start().await;
    let (client, wire) = connect(&server, HALF_MINUTE).await;
    let mut states = client.states();
    client.sync("/").await.unwrap();
    let heard = now();
    wire.stall();
    loop {
        let change = patiently(futures::StreamExt::next(&mut states)).await;
        if change.unwrap().state == State::Suspect {
            break;
        }
    }
    let silent = now() - heard;
    assert!(silent + GRAIN >= HALF_MINUTE * 2 / 3, "after {silent:?}");
    assert!(silent <= HALF_MINUTE * 2 / 3 + GRAIN, "after {silent:?}");
}

#[tokio::test(start_paused = true)]
async fn an_idle_session_is_kept_alive_for_an_hour() {
    let server = start().await;
    let (client, wire) = connect(&server, HALF_MINUTE).await;
    let session = client.session_id();
    client.create("/e", "", CreateMode::Ephemeral).await.unwrap();
    pass(HOUR).await;
    assert_eq!(client.state(), State::Connected);
    assert_eq!(client.session_id(), session);
    assert_eq!(wire.handshakes().len(), 1);
    assert!(client.exists("/e").await.unwrap().is_some());
    // The client sends about one ping in each third of the timeout.
    let pings = wire.count(OpCode::Ping);
    assert!((350..=400).contains(&pings), "{pings} pings");
}

/// The same happens if a task blocks the runtime. Most of the time, the server has nothing to send.
#[tokio::test(start_paused = true)]
async fn a_connection_survives_a_pause_of_the_process() {
    let (log, _guard) = Capture::start();
    let server = start().await;
    let (client, wire) = connect(&server, HALF_MINUTE).await;
    // No other task runs meanwhile.
    tokio::time::advance(HALF_MINUTE * 9 / 10).now_or_never();
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    assert_eq!((client.state(), wire.attempts()), (State::Connected, 1));
    let text = log.text();
    let is_warning = |line: &str| line.starts_with("WARN") && line.contains("the tokio runtime");
    assert_eq!(text.lines().filter(|line| is_warning(line)).count(), 1, "{text}");
}

/// The client does not know yet that the server grants a longer session timeout.
#[tokio::test(start_paused = true)]
async fn a_short_delay_while_connecting_is_not_logged_as_a_pause() {
    let (log, _guard) = Capture::start();
    let server = start().await;
    let options = ConnectOptions::new().session_timeout(Duration::from_millis(1));
    let address = server.connect_string();
    let mut connecting = pin!(options.connector(server.connector()).connect(&address));
    assert!(connecting.as_mut().now_or_never().is_none());
    // No other task runs meanwhile.
    tokio::time::advance(GRAIN).now_or_never();
    let _client = connecting.await.unwrap();
    assert!(!log.text().contains("the tokio runtime"), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn a_session_survives_outages_that_are_shorter_than_its_timeout() {
    let server = start().await;
    let (client, wire) = connect(&server, HALF_MINUTE).await;
    client.create("/e", "", CreateMode::Ephemeral).await.unwrap();
    for _ in 0..10 {
        wire.refuse();
        wire.cut();
        pass(HALF_MINUTE * 2 / 3).await;
        assert_eq!(client.state(), State::Suspect);
        wire.admit();
        let stat = patiently(client.exists("/e")).await.unwrap();
        assert!(stat.is_some());
    }
    assert_eq!(client.state(), State::Connected);
}

#[tokio::test(start_paused = true)]
async fn a_client_pauses_between_attempts_to_reconnect() {
    let server = start().await;
    let (client, wire) = connect(&server, TIMEOUT_MAX).await;
    let attempts = wire.attempts();
    wire.refuse();
    wire.cut();
    pass(TIMEOUT_MAX / 2).await;
    assert_eq!(client.state(), State::Suspect);
    let attempts = wire.attempts() - attempts;
    assert!((5..=300).contains(&attempts), "{attempts} attempts");
}

/// A connector whose connections never open.
#[derive(Debug)]
struct Nowhere;

impl Connector for Nowhere {
    fn connect(&self, _: &HostPort) -> Connecting {
        Box::pin(pending())
    }
}

#[tokio::test(start_paused = true)]
async fn connect_fails_after_its_timeout() {
    for limit in [Duration::from_millis(50), HALF_MINUTE, HOUR / 2] {
        let asked = now();
        let error = patiently(
            ConnectOptions::new()
                .connector(Nowhere)
                .connect_timeout(limit)
                .connect("nowhere:1,nobody:2"),
        )
        .await
        .unwrap_err();
        let waited = now() - asked;
        assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
        assert!(waited + GRAIN >= limit, "{limit:?}: after {waited:?}");
        assert!(waited <= limit + GRAIN, "{limit:?}: after {waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restarted_server_gives_every_session_its_full_timeout() {
    let server = start().await;
    let (client, _wire) = connect(&server, HALF_MINUTE).await;
    client.create("/e", "x", CreateMode::Ephemeral).await.unwrap();
    server.stop().await;
    pass(HALF_MINUTE / 2).await;
    assert_eq!(client.state(), State::Suspect);
    server.restart().await.unwrap();
    let (data, stat) = patiently(client.get_data("/e")).await.unwrap();
    assert_eq!(&data[..], b"x");
    assert_eq!(stat.ephemeral_owner, client.session_id());
    pass(HOUR).await;
    assert!(client.exists("/e").await.unwrap().is_some());
}

/// The requests of that session fail. Other clients get events for its deleted nodes.
#[tokio::test(start_paused = true)]
async fn all_clients_notice_that_the_server_has_expired_a_session() {
    let server = start().await;
    let (client, _wire) = connect(&server, HALF_MINUTE).await;
    let (other, _) = connect(&server, HALF_MINUTE).await;
    client.create("/e", "", CreateMode::Ephemeral).await.unwrap();
    other.sync("/").await.unwrap();
    let (_, watch) = other.exists_watched("/e").await.unwrap();
    assert!(server.expire(client.session_id()).await);
    assert_eq!(patiently(watch).await.unwrap().kind, EventType::NodeDeleted);
    let error = patiently(async {
        loop {
            // The outcome of a request in flight is unknown. The next one reports the expiry.
            match client.get_data("/").await {
                Err(error) if error.kind() == ErrorKind::ConnectionLoss => {}
                other => break other.unwrap_err(),
            }
        }
    })
    .await;
    assert_eq!(error.kind(), ErrorKind::SessionExpired);
    assert!(!server.expire(client.session_id()).await);
}

/// Connects 100 clients with different random pauses.
async fn connect_many(server: &TestingServer, options: ConnectOptions) -> Vec<Client> {
    let options = options.connector(server.connector());
    let address = server.connect_string();
    let clients = (0..100).map(|seed| options.clone().seed(seed).connect(&address));
    try_join_all(clients).await.unwrap()
}

/// How long it takes each of 100 idle clients to reconnect after the server has closed all
/// connections, the shortest time first.
async fn idle_reconnects(options: ConnectOptions) -> Vec<Duration> {
    let server = start().await;
    let clients = connect_many(&server, options).await;
    let mut states: Vec<_> = clients.iter().map(Client::states).collect();
    let began = now();
    server.drop_connections().await;
    let returns = states.iter_mut().map(async |states| {
        reach(states, State::Suspect).await;
        reach(states, State::Connected).await;
        now() - began
    });
    let mut returns = join_all(returns).await;
    returns.sort_unstable();
    returns
}

/// So a server does not get all connections at once after another server has failed.
#[tokio::test(start_paused = true)]
async fn idle_clients_reconnect_at_different_times() {
    let returns = idle_reconnects(ConnectOptions::new()).await;
    let ms = Duration::from_millis;
    assert!(returns[0] < ms(10) + GRAIN && returns[99] <= ms(100) + GRAIN, "{returns:?}");
    assert!(returns[50] > ms(30) && returns[50] < ms(70), "{returns:?}");
}

#[tokio::test(start_paused = true)]
async fn the_reconnect_jitter_can_be_configured() {
    for max in [0, 20, 200].map(Duration::from_millis) {
        let returns = idle_reconnects(ConnectOptions::new().reconnect_jitter(max)).await;
        let last = returns[99];
        assert!(last >= max * 3 / 4 && last <= max + GRAIN, "{max:?}: {returns:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_with_a_pending_request_reconnect_without_jitter() {
    let server = start().await;
    let options = ConnectOptions::new().reconnect_jitter(Duration::from_millis(200));
    let clients = connect_many(&server, options).await;
    let mut states: Vec<_> = clients.iter().map(Client::states).collect();
    let began = now();
    server.drop_connections().await;
    let answers = clients.iter().zip(&mut states).map(async |(client, states)| {
        reach(states, State::Suspect).await;
        patiently(client.exists("/")).await.unwrap();
        now() - began
    });
    let answers = join_all(answers).await;
    assert!(answers.iter().all(|time| *time <= GRAIN), "{answers:?}");
}

/// An operator can hide the configuration, and servers before ZooKeeper 3.5 have none.
#[tokio::test(start_paused = true)]
async fn an_unreadable_configuration_is_requested_rarely_and_logged_once() {
    const CONFIG: &str = "/zookeeper/config";

    let spec = InstanceSpec::new().super_digest(SUPER_DIGEST);
    let server = TestingServer::start_with(spec).await.unwrap();
    let operator = server.connect().await.unwrap();
    operator.add_auth("digest", "super:secret").await.unwrap();
    let hidden = [Acl::new(Perms::ADMIN, "world", "anyone").unwrap()];
    operator.set_acl(CONFIG, &hidden, Version::ANY).await.unwrap();
    let (client, wire) = connect(&server, HALF_MINUTE).await;
    let (capture, _recording) = Capture::start();
    let _updater = client.follow_config();
    pass(HOUR).await;
    let requests = wire.count(OpCode::GetData);
    assert!((60..200).contains(&requests), "{requests} requests in an hour");
    let log = capture.text();
    assert_eq!(log.matches("cannot read the ensemble's configuration").count(), 1, "{log}");
    // Once the configuration was read, a watch reports each change.
    operator.set_acl(CONFIG, &[Acl::read_only()], Version::ANY).await.unwrap();
    pass(HOUR).await;
    let requests = wire.count(OpCode::GetData);
    pass(HOUR).await;
    assert_eq!(wire.count(OpCode::GetData), requests);
}

#[tokio::test(start_paused = true)]
async fn a_retry_without_a_pause_does_not_begin_after_the_time_limit() {
    let server = start().await;
    let (client, _) = connect(&server, HALF_MINUTE).await;
    let second = Duration::from_secs(1);
    let policy = RetryPolicy::exponential(GRAIN, second).at_once(5).elapsed_max(second);
    let calls = Cell::new(0);
    let slow_read = || async {
        calls.set(calls.get() + 1);
        pass(second * 2 / 3).await;
        client.get_data("/none").await
    };
    let error = policy.run_if(&client, |_| true, slow_read).await.unwrap_err();
    assert_eq!((error.kind(), calls.get()), (ErrorKind::NoNode, 2));
}

#[tokio::test(start_paused = true)]
async fn backoff_from_almost_zero_grows_to_its_maximum() {
    let server = start().await;
    let (client, _) = connect(&server, HALF_MINUTE).await;
    let second = Duration::from_secs(1);
    for (min, max) in [
        (Duration::ZERO, second),
        (Duration::from_nanos(1), second),
        (Duration::ZERO, Duration::ZERO),
    ] {
        let mut retries = RetryPolicy::exponential(min, max).retries();
        for _ in 0..20 {
            retries.pause(&client, ()).await.unwrap();
        }
        let began_at = now();
        retries.pause(&client, ()).await.unwrap();
        assert!((max / 2..=max).contains(&(now() - began_at)), "from {min:?} to {max:?}");
    }
}

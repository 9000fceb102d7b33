//! Guards while one server of three is silent, with the timing of Apache's sample configuration.
//! The clock is paused, so the tests run only on our servers.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use znode::{Client, ConnectOptions, NearestFirst};
use znode_recipes::{Guard, LockOptions, Mutex};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};
use znode_tests::support::{Wire, size};

const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_secs(2);

/// How long before the deadline `znode lock` needs a later one, with its defaults.
const NOTICE: Duration = Duration::from_millis(4_350);

/// Returns the number of moments, counted from the grant, at which the server fails.
fn moments() -> u32 {
    size(20, 100)
}

async fn pass(time: Duration) {
    sleep(time).await; // virtual: the clock is paused
}

async fn lock(client: &Client, options: LockOptions) -> Guard {
    let path = format!("/{}", client.session_id());
    Mutex::new(client, path).with_options(options).lock().await.unwrap()
}

#[allow(clippy::disallowed_methods, reason = "the clock is paused: this is the test's own time")]
fn time_left(guard: &Guard) -> Duration {
    guard.deadline().map_or(Duration::ZERO, |deadline| deadline - Instant::now())
}

async fn start_cluster() -> TestingCluster {
    let spec = ClusterSpec::new(3).each(InstanceSpec::new().tick(TICK)).sync_limit(5);
    TestingCluster::start_with(spec).await.unwrap()
}

/// Connects a client that knows all servers, and whose present server is `server`.
async fn connect_to(cluster: &TestingCluster, server: u64, options: &ConnectOptions) -> Client {
    for _ in 0..100 {
        let options = options.clone().connector(cluster.connector());
        let client = options.connect(&cluster.connect_string()).await.unwrap();
        // A session id begins with the number of the server that has opened the session.
        if u64::from(client.session_id().0.to_be_bytes()[0]) == server {
            return client;
        }
    }
    panic!("no client has chosen server {server}");
}

/// Lets idle clients of the `servers` acquire a lock each, one after the other.
async fn staggered_guards(
    cluster: &TestingCluster,
    servers: &[u64],
    options: &ConnectOptions,
    terms: LockOptions,
) -> Vec<Guard> {
    let mut clients = Vec::new();
    for (_, server) in (0..moments()).zip(servers.iter().cycle()) {
        clients.push(connect_to(cluster, *server, options).await);
    }
    let mut guards = Vec::new();
    for client in clients {
        pass(client.session_timeout() * 2 / 3 / moments()).await;
        guards.push(lock(&client, terms.clone()).await);
    }
    guards
}

/// Returns the shortest time that any of the guards has left, during the next `seconds`.
async fn least_time_left(guards: &[Guard], seconds: u32) -> Duration {
    let mut least = Duration::MAX;
    for _ in 0..10 * seconds {
        pass(SECOND / 10).await;
        least = guards.iter().map(time_left).fold(least, Duration::min);
    }
    least
}

#[tokio::test(start_paused = true)]
async fn strict_guards_survive_a_silent_follower() {
    // This provider begins each search with the same server.
    let nearest = |hosts, seed| NearestFirst::new(hosts, Vec::new(), seed);
    for (options, needed) in [
        (ConnectOptions::new(), Duration::ZERO),
        (ConnectOptions::new().host_provider(nearest), Duration::ZERO),
        (ConnectOptions::new().session_timeout(30 * SECOND), NOTICE),
    ] {
        let cluster = start_cluster().await;
        let follower = cluster.leader().await % 3 + 1;
        let strict = LockOptions::new().strict();
        let guards = staggered_guards(&cluster, &[follower], &options, strict).await;
        cluster.pause(follower);
        let least = least_time_left(&guards, 25).await;
        assert!(least > needed, "{least:?} left with {options:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn guards_with_a_long_timeout_survive_a_silent_leader() {
    let cluster = start_cluster().await;
    let options = ConnectOptions::new().session_timeout(30 * SECOND).tick_time(TICK);
    let plain = staggered_guards(&cluster, &[1, 2, 3], &options, LockOptions::new()).await;
    let strict = LockOptions::new().strict();
    let strict = staggered_guards(&cluster, &[1, 2, 3], &options, strict).await;
    cluster.pause(cluster.leader().await);
    let least = least_time_left(&strict, 45).await;
    assert!(least > NOTICE, "{least:?} left");
    assert_eq!(plain.iter().filter(|guard| !guard.state().is_held()).count(), 0);
}

async fn connect_wired(server: &TestingServer, options: ConnectOptions) -> (Client, Wire) {
    let wire = Wire::over(server.connector());
    let options = options.connector(wire.clone());
    (options.connect(&server.connect_string()).await.unwrap(), wire)
}

#[tokio::test(start_paused = true)]
async fn stalls_of_a_second_cost_neither_the_guard_nor_the_connection() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server, ConnectOptions::new()).await;
    let guard = lock(&client, LockOptions::new().strict()).await;
    for moment in 0..moments() {
        wire.stall();
        pass(SECOND).await;
        wire.resume();
        pass(SECOND + 2 * moment * SECOND / moments()).await;
    }
    assert!(guard.state().is_held());
    assert_eq!(wire.attempts(), 1);
}

#[tokio::test(start_paused = true)]
async fn holder_of_a_strict_guard_keeps_a_slow_connection() {
    let server = TestingServer::start().await.unwrap();
    let options = ConnectOptions::new().session_timeout(30 * SECOND).tick_time(TICK);
    let (client, wire) = connect_wired(&server, options).await;
    client.create("/large", vec![0; 100_000], znode::CreateMode::Persistent).await.unwrap();
    let guard = lock(&client, LockOptions::new().strict()).await;
    wire.slow(10_000);
    client.get_data("/large").await.unwrap();
    server.delay_replies(2 * SECOND);
    pass(120 * SECOND).await;
    assert!(guard.state().is_held());
    assert_eq!(wire.attempts(), 1);
}

#[tokio::test(start_paused = true)]
async fn session_with_only_a_fenced_guard_waits_for_a_silent_server() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server, ConnectOptions::new()).await;
    let strict = lock(&client, LockOptions::new().strict()).await;
    pass(10 * SECOND).await;
    strict.release().await.unwrap();
    let _fenced = lock(&client, LockOptions::new().fenced()).await;
    let sent = wire.requests();
    wire.stall();
    let read = client.exists("/");
    pass(6 * SECOND).await;
    wire.resume();
    read.await.unwrap();
    pass(60 * SECOND).await;
    assert_eq!((wire.attempts(), wire.requests()), (1, sent + 1));
}

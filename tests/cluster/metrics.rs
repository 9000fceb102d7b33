//! The figures that servers report to operators. Their meanings are those of Apache's server.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::future::join_all;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::sleep;
use znode::{Connector, CreateMode, HostPort};
use znode_testing::{ClusterSpec, InstanceSpec, TestingCluster, TestingServer};

use super::{connect_to, followers, soon};

/// Figures that are measured, but that the work in the test of the manual can leave at zero: they
/// count faults, show what is in progress, or are durations that can be less than a millisecond.
const RARELY_ABOVE_ZERO: [&str; 19] = [
    "auth_failed_count",
    "avg_latency",
    "connection_drop_count",
    "connection_drop_probability",
    "connection_rejected",
    "connection_revalidate_count",
    "digest_mismatches_count",
    "large_requests_rejected",
    "local_sessions",
    "max_latency",
    "min_latency",
    "outstanding_requests",
    "outstanding_tls_handshake",
    "pending_syncs",
    "sessionless_connections_expired",
    "stale_sessions_expired",
    "synced_non_voting_followers",
    "throttled_ops",
    "unsuccessful_handshake",
];

/// Sends a four-letter word through a pipe, so that the clock can be paused.
async fn word(server: &TestingServer, word: &str) -> String {
    let mut pipe = server.connector().connect(&HostPort::new("server", 1)).await.unwrap();
    pipe.write_all(word.as_bytes()).await.unwrap();
    let mut reply = String::new();
    soon(pipe.read_to_string(&mut reply)).await.unwrap();
    reply
}

/// Returns these figures of `mntr`.
async fn figures<const N: usize>(server: &TestingServer, names: [&str; N]) -> [u64; N] {
    let reply = word(server, "mntr").await;
    names.map(|name| {
        let value = reply.lines().find_map(|line| line.strip_prefix(&format!("zk_{name}\t")));
        value.unwrap_or_else(|| panic!("no {name} in {reply}")).parse().unwrap()
    })
}

#[tokio::test(start_paused = true)]
async fn percentiles_ignore_one_slow_write_among_many() {
    let cluster = TestingCluster::start(2).await.unwrap();
    let leader = cluster.leader().await;
    let client = connect_to(&cluster, leader).await;
    word(cluster.server(leader), "srst").await;
    for (count, one_way_ms) in [(1, 100), (9, 10), (190, 0)] {
        cluster.slow_link(1, 2, Duration::from_millis(one_way_ms));
        let writes = (0..count).map(|_| client.create("/n", "", CreateMode::PersistentSequential));
        assert!(soon(join_all(writes)).await.iter().all(Result::is_ok));
        cluster.heal();
        sleep(Duration::from_secs(1)).await; // Delayed pings arrive on the paused clock.
    }
    let names = ["cnt", "p50", "p95", "p99", "p999"].map(|part| format!("{part}_updatelatency"));
    let measured = figures(cluster.server(leader), names.each_ref().map(String::as_str)).await;
    // As in Apache's server, p95 lies between the 190th and the 191st value.
    assert_eq!(measured, [200, 0, 19, 20, 200]);
}

#[tokio::test(start_paused = true)]
async fn leader_counts_proposals_commits_and_synchronizations() {
    let spec = ClusterSpec::new(3).observers(1);
    let cluster = TestingCluster::start_with(spec).await.unwrap();
    let leader = cluster.leader().await;
    let [away, stays] = followers(&cluster, 3).await[..] else { panic!("two followers") };
    let names = ["proposal_count", "commit_count", "diff_count", "snap_count"];
    let [_, _, diffs, snaps] = figures(cluster.server(leader), names).await;
    assert_eq!(diffs + snaps, 3, "one for each learner");

    let client = connect_to(&cluster, leader).await;
    cluster.await_converged().await;
    for id in cluster.ids() {
        word(cluster.server(id), "srst").await;
    }
    // The leader keeps 500 transactions for learners.
    for (count, expected) in [(5, [5, 5, 1, 0]), (600, [605, 605, 1, 1])] {
        cluster.kill(away).await;
        let writes = (0..count).map(|_| client.create("/n", "", CreateMode::PersistentSequential));
        assert!(soon(join_all(writes)).await.iter().all(Result::is_ok));
        cluster.restart(away).await.unwrap();
        cluster.await_converged().await;
        assert_eq!(figures(cluster.server(leader), names).await, expected);
    }
    assert_eq!(figures(cluster.server(stays), names).await, [0; 4]);
    let received = ["learner_proposal_received_count", "learner_commit_received_count"];
    assert_eq!(figures(cluster.server(stays), received).await, [605, 605]);
    assert_eq!(figures(cluster.server(4), received).await, [0, 605]);
}

#[tokio::test(start_paused = true)]
async fn leader_counts_no_packets_to_servers_and_resets_the_sizes_of_proposals() {
    let cluster = TestingCluster::start(2).await.unwrap();
    let leader = cluster.leader().await;
    let client = connect_to(&cluster, 3 - leader).await;
    soon(client.create("/n", "", CreateMode::Persistent)).await.unwrap();
    assert_eq!(figures(cluster.server(leader), ["packets_sent"]).await, [0]);
    word(cluster.server(leader), "srst").await;
    assert!(word(cluster.server(leader), "mntr").await.contains("zk_max_proposal_size\t-1\n"));
}

#[tokio::test(start_paused = true)]
async fn unavailable_time_lasts_from_the_loss_of_the_leader_until_clients_are_served() {
    let cluster = TestingCluster::start(2).await.unwrap();
    let leader = cluster.leader().await;
    let follower = cluster.server(3 - leader);
    word(follower, "srst").await;
    cluster.kill(leader).await;
    sleep(Duration::from_secs(7)).await; // This moves the paused clock.
    cluster.restart(leader).await.unwrap();
    cluster.await_converged().await;

    let [count, ms] = figures(follower, ["cnt_unavailable_time", "max_unavailable_time"]).await;
    assert!(count == 1 && (7000..8000).contains(&ms), "{count} times, {ms} ms");
    let leads = cluster.leader().await != leader;
    assert_eq!(figures(follower, ["cnt_leader_unavailable_time"]).await, [u64::from(leads)]);
    let [ms] = figures(cluster.server(leader), ["max_unavailable_time"]).await;
    assert!(ms < 1000, "the time before the restart counts: {ms} ms");
}

#[tokio::test(start_paused = true)]
async fn only_connections_that_a_client_ends_count_as_dropped() {
    let server = TestingServer::start().await.unwrap();
    assert_eq!(word(&server, "ruok").await, "imok");
    server.connect().await.unwrap().close().await.unwrap();
    assert_eq!(figures(&server, ["connection_drop_count"]).await, [0]);

    drop(server.connector().connect(&HostPort::new("server", 1)).await.unwrap());
    sleep(Duration::from_secs(1)).await; // The paused clock moves when the server is idle.
    assert_eq!(figures(&server, ["connection_drop_count"]).await, [1]);
}

#[tokio::test]
async fn received_bytes_include_the_lengths_of_frames_and_four_letter_words() {
    let server = TestingServer::start().await.unwrap();
    assert_eq!(figures(&server, ["bytes_received_count"]).await, [4]);
}

/// Returns each figure for Prometheus, and whether it is other than zero. For a summary, that is
/// whether it has measurements.
async fn scrape(server: &TestingServer) -> BTreeMap<String, bool> {
    let mut stream = TcpStream::connect(server.metrics_address().unwrap()).await.unwrap();
    let request = b"GET /metrics HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut text = String::new();
    soon(stream.read_to_string(&mut text)).await.unwrap();
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let figures = types.map(|(name, kind)| {
        let sample = if kind == "summary" { format!("{name}_count ") } else { format!("{name} ") };
        let value = text.lines().find_map(|line| line.strip_prefix(&sample)).unwrap();
        (name.to_owned(), value != "0.0")
    });
    figures.collect()
}

#[tokio::test]
async fn manual_lists_exactly_the_figures_that_are_always_zero() {
    let page = include_str!("../../testing-server/docs/differences.md");
    let (_, section) = page.split_once("### Metrics that are always 0").unwrap();
    let rows = section.split("\n#").next().unwrap().lines().filter(|line| line.starts_with('|'));
    let listed: BTreeSet<&str> = rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect();

    let dir = TempDir::new().unwrap();
    let each = InstanceSpec::new().metrics(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    let each = each.data_dir(dir.path()).snap_count(100);
    let cluster = TestingCluster::start_with(ClusterSpec::new(3).observers(1).each(each));
    let cluster = soon(cluster).await.unwrap();
    let leader = cluster.leader().await;
    let client = connect_to(&cluster, leader).await;
    soon(cluster.kill(4)).await;
    let writes = (0..600).map(|_| client.create("/n", "", CreateMode::EphemeralSequential));
    assert!(soon(join_all(writes)).await.iter().all(Result::is_ok));
    soon(cluster.restart(4)).await.unwrap();
    let _watch = soon(client.exists_watched("/")).await.unwrap();
    soon(cluster.await_converged()).await;
    soon(async {
        while !scrape(cluster.server(leader)).await["snapshottime"] {
            yield_now().await;
        }
    })
    .await;

    let mut has_moved = BTreeMap::<String, bool>::new();
    for id in cluster.ids() {
        for (name, is_not_zero) in scrape(cluster.server(id)).await {
            *has_moved.entry(name).or_default() |= is_not_zero;
        }
    }
    for id in cluster.ids() {
        soon(cluster.stop(id)).await;
    }
    let zero = has_moved.iter().filter(|(_, has_moved)| !**has_moved);
    let zero = zero.map(|(name, _)| name.as_str());
    let zero: BTreeSet<&str> = zero.filter(|name| !RARELY_ABOVE_ZERO.contains(name)).collect();
    let wrong: Vec<_> = zero.symmetric_difference(&listed).collect();
    assert!(wrong.is_empty(), "listed but measured or missing, or zero but not listed: {wrong:?}");
}

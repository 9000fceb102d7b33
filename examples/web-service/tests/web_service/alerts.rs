//! Stages incidents for three replicas on Apache ZooKeeper, and asks a real Prometheus for the
//! alerts of `alerts.yml`. A minute of the rules lasts two seconds here.

#![allow(clippy::disallowed_methods, reason = "Prometheus evaluates its rules in real time")]

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, interval, timeout};
use znode::{Acl, Client, ConnectOptions, Version};
use znode_recipes::{Mutex, Progress, Queue};
use znode_testing::FaultProxy;
use znode_tests::support::{Apache, reserved_address, soon, spawn};

use super::{Replica, request, until};

/// How many seconds a minute of the rules lasts.
const MINUTE: u64 = 2;

/// The longest wait for an alert or a line of the log.
const WAIT_MAX: Duration = Duration::from_secs(180);

const ELECTION: &str = "/web/leader";

/// A process of Prometheus. It is killed when this is dropped.
struct Prometheus {
    _process: Child,
    address: String,
}

impl Prometheus {
    async fn start(directory: &Path, targets: &[String]) -> Self {
        let mut rules = include_str!("../../alerts.yml").replace("* 60", &format!("* {MINUTE}"));
        rules = rules.replace("> 15\n", &format!("> 15 / 60 * {MINUTE}\n"));
        for minutes in (1..=30).rev() {
            rules = rules.replace(&format!("{minutes}m"), &format!("{}s", minutes * MINUTE));
        }
        fs::write(directory.join("alerts.yml"), rules).unwrap();
        let settings = format!(
            "global: {{ scrape_interval: 500ms, evaluation_interval: 500ms }}\n\
             rule_files: [alerts.yml]\n\
             scrape_configs: [{{ job_name: web, static_configs: [{{ targets: {targets:?} }}] }}]\n"
        );
        fs::write(directory.join("prometheus.yml"), settings).unwrap();
        let address = reserved_address();
        let mut command = Command::new("prometheus");
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.args(["--log.level=warn", "--web.listen-address", &address]);
        let _process = command.current_dir(directory).kill_on_drop(true).spawn().unwrap();
        until(async || TcpStream::connect(&address).await.is_ok()).await;
        until(async || request(&address, "GET", "/-/ready").await.0 == 200).await;
        Self { _process, address }
    }

    /// Returns the values of a label in the series that a query returns.
    async fn labels(&self, query: &str, label: &str) -> BTreeSet<String> {
        let query: String = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let path = format!("/api/v1/query?query={query}");
        let (code, body) = request(&self.address, "GET", &path).await;
        assert_eq!(code, 200, "{body}");
        let value = |rest: &str| rest.split('"').next().unwrap().to_owned();
        body.split(&format!(r#""{label}":""#)).skip(1).map(value).collect()
    }

    /// Repeats `step` until exactly these alerts fire.
    async fn expect(&self, alerts: &[&str], mut step: impl AsyncFnMut()) {
        let (began, mut firing) = (Instant::now(), BTreeSet::new());
        let has_fired = repeat(async || {
            step().await;
            firing = self.labels(r#"ALERTS{alertstate="firing"}"#, "alertname").await;
            firing.iter().eq(alerts)
        });
        assert!(has_fired.await, "expected {alerts:?}, but {firing:?} fire");
        println!("{alerts:?} after {:.1?}", began.elapsed());
    }
}

/// Calls `holds` four times a second. Returns whether it has held in time.
async fn repeat(mut holds: impl AsyncFnMut() -> bool) -> bool {
    let mut ticks = interval(Duration::from_millis(250));
    let repeating = async {
        while !holds().await {
            ticks.tick().await;
        }
    };
    timeout(WAIT_MAX, repeating).await.is_ok()
}

/// The file to which all replicas append their logs.
struct Log(PathBuf);

impl Log {
    fn writer(&self) -> Stdio {
        File::options().create(true).append(true).open(&self.0).unwrap().into()
    }

    fn line(&self, parts: &[&str]) -> Option<String> {
        let text = fs::read_to_string(&self.0).unwrap();
        text.lines().rfind(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned)
    }

    /// Waits for a line with all these parts.
    async fn expect(&self, parts: &[&str]) {
        assert!(repeat(async || self.line(parts).is_some()).await, "no line has {parts:?}");
        println!("{}", self.line(parts).unwrap());
    }
}

/// Deletes the node of the leader, if it has one.
async fn depose(client: &Client) {
    if let Some(leader) = Mutex::new(client, ELECTION).participants().await.unwrap().first() {
        client.delete(leader, Version::ANY).await.unwrap();
    }
}

/// Queues for a lock, and dies as after `kill -9`: the node stays until its session expires.
async fn leave_dead_waiter(server: &str, lock: &str) {
    let proxy = FaultProxy::start(server).await.unwrap();
    let options = ConnectOptions::new().session_timeout(Duration::from_secs(MINUTE));
    // On a busy machine, such a short session can end early. The next call makes up for that.
    let Ok(client) = options.connect(&proxy.connect_string()).await else { return };
    let mut waiting = Mutex::new(&client, lock).queue(None);
    let _place = soon(waiting.recv()).await;

    proxy.refuse();
    proxy.cut();
}

#[tokio::test]
#[ignore = "needs Apache ZooKeeper and Prometheus: .ci/long alerts"]
async fn each_incident_fires_its_alert_and_a_rolling_restart_fires_none() {
    let apache = Apache::start(TempDir::new().unwrap(), &["forceSync=no".to_owned()], "");
    let client = Client::connect(&apache.address).await.unwrap();
    let directory = TempDir::new().unwrap();
    let log = Log(directory.path().join("log"));
    let addresses = [(); 3].map(|()| reserved_address());
    let prometheus = Prometheus::start(directory.path(), &addresses).await;

    // These mails grow old before the replicas get them.
    let (mails, mut old_mails) = (Queue::new(&client, "/web/mails"), Vec::new());
    for _ in 0..400 {
        mails.put("old").await.unwrap();
        old_mails.push(mails.take().await.unwrap());
    }
    let start = async |address: &String| {
        let replica = Replica::start_at(address.clone(), &apache.address, log.writer()).await;
        until(async || replica.get("/ready").await.0 == 200).await;
        replica
    };
    let mut replicas = Vec::new();
    for address in &addresses {
        replicas.push(start(address).await);
    }
    assert!(repeat(async || prometheus.labels("znode_leader", "instance").await.len() == 3).await);

    // Customers shop during a rolling restart, and for as long as the slowest rule needs.
    let shop = async |minutes: u64| {
        let end = Instant::now() + Duration::from_secs(minutes * MINUTE);
        let shopping = repeat(async || {
            let puts = addresses.iter().map(|it| request(it, "PUT", "/carts/7/1"));
            assert!(futures::future::join_all(puts).await.iter().all(|(code, _)| *code == 200));
            Instant::now() >= end
        });
        assert!(shopping.await);
    };
    for address in &addresses {
        shop(1).await;
        replicas.remove(0).terminate().await;
        replicas.push(start(address).await);
    }
    shop(7).await;
    let fired = r#"count_over_time(ALERTS{alertstate="firing"}[1h])"#;
    assert_eq!(prometheus.labels(fired, "alertname").await, BTreeSet::new());
    assert_eq!(log.line(&["WARN znode_recipes"]), None);
    println!("no alert during a rolling restart");

    // The holder of a lock hangs, and the leader waits for it without a limit.
    let held = Mutex::new(&client, "/web/locks/report").lock().await.unwrap();
    // Until that wait is long, the workers get the old mails.
    prometheus.expect(&["ZnodeQueueLate"], async || drop(old_mails.pop())).await;
    prometheus.expect(&["ZnodeLockStuck"], async || {}).await;
    log.expect(&["still waiting for a lock", r#"path="/web/locks/report""#, held.path()]).await;
    drop(held);
    prometheus.expect(&[], async || {}).await;

    // A program in a crash loop wants the same lock. No wait is long, and none times out.
    let crash = async || leave_dead_waiter(&apache.address, "/web/locks/report").await;
    prometheus.expect(&["ZnodeLockStuck"], crash).await;
    prometheus.expect(&[], async || {}).await;

    // Requests with a time limit fail at another lock, and the leader loses a permission.
    let held = Mutex::new(&client, "/web/locks/7").lock().await.unwrap();
    let read_only = [Acl::read_only()];
    client.set_acl("/web/report", &read_only, Version::ANY).await.unwrap();
    let mut requests = Vec::new();
    let order = async || {
        let address = addresses[0].clone();
        requests.push(spawn(async move { request(&address, "PUT", "/carts/7/1").await }));
    };
    prometheus.expect(&["ZnodeLockStuck", "ZnodeRequestsDenied"], order).await;
    log.expect(&["cannot change a cart", "/web/locks/7"]).await;
    drop(held);
    client.delete("/web/report", Version::ANY).await.unwrap();
    futures::future::join_all(requests).await;

    prometheus.expect(&["ZnodeLeaderFlapping"], async || depose(&client).await).await;
    log.expect(&["no longer leads", &format!("path={ELECTION:?}"), "deleted"]).await;

    // A client that is no replica becomes the first in the election.
    let mut waiting = Mutex::new(&client, ELECTION).queue(None);
    let _foreign = loop {
        match soon(waiting.recv()).await.unwrap().unwrap() {
            Progress::Waiting(place) => drop(client.delete(&place.ahead, Version::ANY).await),
            granted => break granted,
        }
    };
    prometheus.expect(&["ZnodeNoLeader"], async || {}).await;

    drop(apache);
    prometheus.expect(&["ZnodeNoLeader", "ZnodeNoSession"], async || {}).await;
}

//! The metrics and log lines that an operator sees. These tests run on our server only, on a paused
//! clock.

mod caches;
mod exporters;
mod jobs;
mod leaders;
mod locks;
mod queues;

use std::time::Duration;

use metrics::LocalRecorderGuard;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::DefaultGuard;
use znode::{
    Acl, Client, ConnectOptions, CreateMode, ErrorKind, Op, Parents, Perms, ReadOp, Supervisor,
    Version,
};
use znode_recipes::{Cache, LeaderLatch, Mutex, PeriodicJob, Queue, Semaphore};
use znode_testing::TestingServer;
use znode_tests::catalogue::USES;
use znode_tests::support::{Capture, Recorded, Wire, disconnect, expire, readmit, run_one_period};

/// A server, and what its clients report.
struct Scene {
    server: TestingServer,
    metrics: &'static Recorded,
    log: Capture,
    _recording: (LocalRecorderGuard<'static>, DefaultGuard),
}

impl Scene {
    async fn start() -> Self {
        let (metrics, recording) = Recorded::start();
        let (log, capturing) = Capture::up_to(LevelFilter::INFO);
        let server = TestingServer::start().await.unwrap();
        Self { server, metrics, log, _recording: (recording, capturing) }
    }

    async fn connect(&self) -> (Client, Wire) {
        let wire = Wire::over(self.server.connector());
        (ConnectOptions::new().connector(wire.clone()).connect("zk").await.unwrap(), wire)
    }

    async fn supervise(&self) -> (Supervisor, Wire) {
        let wire = Wire::over(self.server.connector());
        let options = ConnectOptions::new().connector(wire.clone());
        (Supervisor::connect(options, "zk").await.unwrap(), wire)
    }

    /// Returns the lines of the recipes that contain `text`.
    fn lines(&self, text: &str) -> Vec<String> {
        let is_wanted = |line: &&str| line.contains(" znode_recipes") && line.contains(text);
        self.log.text().lines().filter(is_wanted).map(str::to_owned).collect()
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await; // virtual: the clock is paused
}

#[tokio::test(start_paused = true)]
async fn each_metric_of_the_manual_has_a_help_text_and_begins_at_zero() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    for series in ["znode_expiries_total", "znode_reconnects_total", "znode_requests_denied_total"]
    {
        assert_eq!(scene.metrics.value(series), 0);
    }
    let _leader = LeaderLatch::new(&client, "/leader").lead().await.unwrap();
    let job = PeriodicJob::new(&client, "/job", |time| time, Duration::MAX);
    run_one_period(&job).await.expect_err("the schedule does not advance");
    assert_eq!(scene.metrics.value("znode_job_due_timestamp_seconds{path=/job}"), 0);
    assert_eq!(scene.metrics.value("znode_job_attempts_total{path=/job,outcome=error}"), 0);
    assert_eq!(scene.metrics.value("znode_locks_lost_total{kind=mutex,reason=deleted}"), 0);
    assert_eq!(scene.metrics.value("znode_queue_deliveries_total{outcome=returned}"), 0);

    let manual = include_str!("../../../../../docs/logs.md").split('`');
    let names = manual.filter_map(|code| code.split('{').next());
    let is_metric = |name: &&str| name.starts_with("znode_") && !name.contains(':');
    let listed = names.filter(is_metric).map(str::to_owned).collect();
    assert_eq!(scene.metrics.described(), listed);
    assert!(listed.iter().all(|name| !scene.metrics.names(name).is_empty()));
}

#[tokio::test(start_paused = true)]
async fn clients_count_as_connected_only_while_they_are() {
    let scene = Scene::start().await;
    let connected = || scene.metrics.value("znode_connected");
    let ((one, wire), (other, _)) = (scene.connect().await, scene.connect().await);
    assert_eq!(connected(), 2);
    disconnect(&one, &wire).await;
    assert_eq!(connected(), 1);
    readmit(&one, &wire).await;
    assert_eq!(connected(), 2);
    expire(&one, &wire).await;
    drop(other);
    pass(1).await;
    assert_eq!((connected(), scene.metrics.value("znode_expiries_total")), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn missing_permission_is_counted_also_in_a_transaction() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let denied = || scene.metrics.value("znode_requests_denied_total");
    client.create("/open", "", CreateMode::Persistent).await.unwrap();
    let acl = [Acl::new(Perms::ALL, "digest", "other:hash").unwrap()];
    client.create_with_acl("/closed", "", CreateMode::Persistent, &acl).await.unwrap();
    let write = |path| Op::set_data(path, "", Version::ANY);
    assert!(client.get_data("/missing").await.is_err());
    assert!(client.multi([write("/open"), write("/missing")]).await.is_err());
    assert_eq!(denied(), 0);

    assert_eq!(client.get_data("/closed").await.unwrap_err().kind(), ErrorKind::NoAuth);
    assert!(client.multi([write("/open"), write("/closed")]).await.is_err());
    client.multi_read(["/open", "/closed"].map(ReadOp::get_data)).await.unwrap();
    assert_eq!(denied(), 3);
}

#[tokio::test(start_paused = true)]
async fn healthy_recipes_log_nothing_and_are_denied_nothing() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let _cache = Cache::tree(&client, "/app").start().await.unwrap();
    let (mutex, queue) = (Mutex::new(&client, "/app/lock"), Queue::new(&client, "/app/queue"));
    let semaphore = Semaphore::new(&client, "/app/permits", 1);
    for _ in 0..3 {
        let _held = (mutex.lock().await.unwrap(), semaphore.acquire().await.unwrap());
        queue.put("item").await.unwrap();
        queue.take().await.unwrap().ack().await.unwrap();
        pass(100).await;
    }
    assert_eq!(scene.metrics.value("znode_caches_stale"), 0);
    client.close().await.unwrap();
    pass(1).await;
    assert_eq!(scene.lines(""), [""; 0]);
    assert_eq!(scene.metrics.sum("znode_locks_lost_total"), 0);
    assert_eq!(scene.metrics.value("znode_requests_denied_total"), 0);
}

/// Gives the clients of a scene all permissions below `/tenants/app`. They may only read the root,
/// and have the permissions `above` on `/tenants`.
async fn share_ensemble(client: &Client, above: Perms) {
    client.ensure_path("/tenants/app", Parents::Persistent).await.unwrap();
    let acl = [Acl::new(above, "world", "anyone").unwrap()];
    client.set_acl("/tenants", &acl, Version::ANY).await.unwrap();
    client.set_acl("/", &[Acl::read_only()], Version::ANY).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn locks_with_missing_parents_are_denied_nothing_on_a_shared_ensemble() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    share_ensemble(&client, Perms::READ).await;
    for depth in 0..12 {
        let path = format!("/tenants/app/lock-{depth}{}", "/below".repeat(depth));
        Mutex::new(&client, path).lock().await.unwrap().release().await.unwrap();
        assert_eq!(scene.metrics.value("znode_requests_denied_total"), 0, "{depth} new parents");
    }
}

/// A client can only learn from a refusal that it may not read an ancestor.
#[tokio::test(start_paused = true)]
async fn recipes_at_new_paths_are_denied_an_unreadable_ancestor_only_once() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    share_ensemble(&client, Perms::ADMIN).await;
    for used in USES {
        used.run(&client, &format!("/tenants/app/{used}/a/b/c/d")).await.unwrap();
        assert!(scene.metrics.value("znode_requests_denied_total") <= 1, "{used}");
    }
    assert_eq!(scene.metrics.value("znode_requests_denied_total"), 1);
}

#[tokio::test(start_paused = true)]
async fn unreadable_ancestor_is_created_again_after_its_deletion() {
    let scene = Scene::start().await;
    let (client, _) = scene.connect().await;
    let acl = [Acl::new(Perms::CREATE | Perms::DELETE, "world", "anyone").unwrap()];
    for wanted in ["/hidden/child", "/hidden"] {
        client.create_with_acl("/hidden", "", CreateMode::Persistent, &acl).await.unwrap();
        client.ensure_path("/hidden/child", Parents::Persistent).await.unwrap();
        client.delete("/hidden/child", Version::ANY).await.unwrap();
        client.delete("/hidden", Version::ANY).await.unwrap();

        client.ensure_path(wanted, Parents::Persistent).await.unwrap();
        assert!(client.exists(wanted).await.unwrap().is_some(), "{wanted}");
        client.delete_all("/hidden").await.unwrap();
    }
}

//! The server can load data that released revisions have stored, and the recipes can use the nodes
//! in it.
//!
//! Each folder in `stored/` is a data directory that `writer/` has written with one revision.
//! `programs.sh write` creates such a directory. The tests of `cli/` read the other files there.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test and names its line")]

use std::convert::Infallible;
use std::fs;
use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tempfile::TempDir;
use tokio::sync::{Notify, mpsc};
use znode::path::{decode_key, encode_key};
use znode::proto::OpCode;
use znode::{Acl, Client, ConnectOptions, Quota, TappedFrame, TappedKind, Version, WireTap};
use znode_recipes::{
    AtomicValue, Configuration, Counter, HotStandby, Partitioner, PeriodicJob, Queue,
    ReadWriteLock, Semaphore, ShardedQueue, SimpleQueue, TtlNode, TwoPhaseCommit, UniqueIds,
};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{after_all_releases, if_free, soon};

/// Returns a copy of the stored directory, which the server may change.
fn copy_of(revision: &str) -> TempDir {
    let directory = TempDir::new().unwrap();
    let stored =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("released/stored/{revision}/version-2"));
    fs::create_dir_all(directory.path().join("version-2")).unwrap();
    for file in fs::read_dir(stored).unwrap() {
        let file = file.unwrap();
        let copy = directory.path().join("version-2").join(file.file_name());
        fs::copy(file.path(), copy).unwrap();
    }
    directory
}

/// Starts a server on a copy. Sets its wall clock, and that of the recipes on this thread.
#[expect(clippy::disallowed_methods, reason = "the replaced wall clock begins at this instant")]
async fn start_on(copy: &TempDir) -> TestingServer {
    znode::__private::task::replace_wall_clock(Some((
        after_all_releases(),
        tokio::time::Instant::now(),
    )));
    let spec = InstanceSpec::new().data_dir(copy.path()).started_at(after_all_releases());
    TestingServer::start_with(spec).await.unwrap()
}

#[tokio::test]
async fn data_stored_by_19e53ab_can_still_be_used() {
    open("19e53ab", async |_| {}).await;
}

#[tokio::test]
async fn data_stored_by_0d719cc9_can_still_be_used() {
    open("0d719cc9", check_returned_items).await;
}

#[tokio::test]
async fn data_stored_by_53683d97_can_still_be_used() {
    open("53683d97", check_format_3).await;
}

#[tokio::test]
async fn data_stored_by_0a5a0450_can_still_be_used() {
    open("0a5a0450", async |client| {
        check_format_3(client).await;
        check_anchors(client).await;
    })
    .await;
}

#[tokio::test]
async fn data_stored_by_bd513e01_can_still_be_used() {
    open("bd513e01", async |client| {
        check_format_3(client).await;
        check_anchors(client).await;
        check_values_with_turns(client).await;
    })
    .await;
}

#[tokio::test]
async fn data_stored_by_10b30d1b_can_still_be_used() {
    open("10b30d1b", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_9be6f913_can_still_be_used() {
    open("9be6f913", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_9d23ec4e_can_still_be_used() {
    open("9d23ec4e", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_12d8f5fe_can_still_be_used() {
    open("12d8f5fe", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_e504f394_can_still_be_used() {
    open("e504f394", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_cf19380b_can_still_be_used() {
    open("cf19380b", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_498c256a_can_still_be_used() {
    open("498c256a", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_1d792261_can_still_be_used() {
    open("1d792261", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_af1d7054_can_still_be_used() {
    open("af1d7054", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_a7ed5f22_can_still_be_used() {
    open("a7ed5f22", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_3620c510_can_still_be_used() {
    open("3620c510", check_since_10b30d1b).await;
}

#[tokio::test]
async fn data_stored_by_0_2_0_can_still_be_used() {
    open("0.2.0", check_since_0_2_0).await;
}

#[tokio::test]
async fn data_stored_by_a577793f_can_still_be_used() {
    open("a577793f", async |client| {
        check_since_0_2_0(client).await;
        check_container_with_two_writers(client).await;
    })
    .await;
}

#[tokio::test]
async fn data_stored_by_0_3_0_can_still_be_used() {
    open("0.3.0", async |client| {
        check_since_0_2_0(client).await;
        check_container_with_two_writers(client).await;
        check_held_locks(client).await;
        check_tree(client, include_str!("stored/0.3.0/tree.txt")).await;
    })
    .await;
}

#[tokio::test]
async fn competing_counter_waits_behind_a_turn_stored_by_bd513e01() {
    const PATH: &str = "/turns/counter";

    let copy = copy_of("bd513e01");
    let server = start_on(&copy).await;
    let operator = server.connect().await.unwrap();
    let turn = stored_turn(&operator, PATH).await;
    let tap = Arc::new(AwaitedTurn { path: turn.clone(), is_watched: Notify::new() });
    let options = ConnectOptions::new().wire_tap(Arc::clone(&tap));
    let client = options.connect(&server.connect_string()).await.unwrap();

    let counter = Counter::<i64>::new(&client, PATH);
    let mut conflicts = [10_i64, 20, 30, 40].into_iter();
    let changing = counter.update(|number| {
        // This write precedes that of the update, which then finds another version.
        if let Some(other) = conflicts.next() {
            drop(client.set_data(PATH, other.to_be_bytes(), Version::ANY));
        }
        Some(number + 1)
    });
    let ending_turn = async {
        tap.is_watched.notified().await;
        operator.delete(&turn, Version::ANY).await.unwrap();
    };
    let (changed, ()) = soon(futures::future::join(changing, ending_turn)).await;
    assert_eq!(changed.unwrap(), Some(41));
    server.stop().await;
}

/// Reports when a client begins to wait for the turn at `path`.
struct AwaitedTurn {
    path: String,
    is_watched: Notify,
}

impl WireTap for AwaitedTurn {
    fn frame(&self, frame: &TappedFrame<'_>) {
        let is_exists = matches!(frame.kind, TappedKind::Request { op: Some(OpCode::Exists), .. });
        if is_exists && frame.record.contains(&self.path) {
            self.is_watched.notify_one();
        }
    }
}

/// Starts a server with the data of a revision. Checks what all revisions have stored, and what
/// `check` adds.
async fn open(revision: &str, check: impl AsyncFnOnce(&Client)) {
    let copy = copy_of(revision);
    let server = start_on(&copy).await;
    let client = server.connect().await.unwrap();
    soon(check_nodes(&client)).await;
    soon(check_queues(&client)).await;
    soon(check_values(&client)).await;
    soon(check_coordination(&client)).await;
    soon(check(&client)).await;
    client.close().await.unwrap();
    server.stop().await;
}

/// Checks what version 0.2.0 has added, besides the older formats.
async fn check_since_0_2_0(client: &Client) {
    check_since_10b30d1b(client).await;
    check_marked_containers(client).await;
    check_archived_decisions(client).await;
    check_split_batch(client).await;
    check_ttl_node(client).await;
    check_signature(client).await;
    check_tree(client, include_str!("stored/0.2.0/tree.txt")).await;
}

/// Checks checkpoints and encoded keys, besides the older formats.
async fn check_since_10b30d1b(client: &Client) {
    check_format_3(client).await;
    check_anchors(client).await;
    check_values_with_turns(client).await;
    check_checkpoints(client).await;
    check_keys(client).await;
}

/// Checks attempts that were taken back and decisions that are kept, besides the older formats.
async fn check_format_3(client: &Client) {
    check_returned_items(client).await;
    // The item has failed once, and a second claim was taken back.
    let item = Queue::new(client, "/queues/taken-back").take().await.unwrap();
    assert_eq!((item.data(), item.attempts()), (&b"failed once"[..], 2));
    // All participants have applied the decision, and no coordinator has seen it.
    let kept = TwoPhaseCommit::new(client, "/payments").recover("payment-1").await.unwrap();
    assert!(kept.unwrap().outcome().await.unwrap().is_committed());
}

/// Checks numbers and values in containers. Each keeps the child that prevents its deletion.
async fn check_anchors(client: &Client) {
    assert_eq!(Counter::<i64>::new(client, "/anchored/counter").add(1).await.unwrap(), 6);
    let value = AtomicValue::new(client, "/anchored/value");
    assert_eq!(value.get().await.unwrap().as_deref(), Some(&b"kept"[..]));
    value.set("changed").await.unwrap();
    let semaphore = Semaphore::with_shared_limit(client, "/anchored/permits", "/anchored/limit", 1);
    let two = if_free(semaphore.try_acquire_many(2)).await.unwrap();
    assert!(two.is_some() && if_free(semaphore.try_acquire()).await.unwrap().is_none());
    for name in ["counter", "value", "limit"] {
        let anchor = client.exists(&format!("/anchored/{name}/znode-anchor")).await.unwrap();
        assert!(anchor.is_some(), "{name}");
    }
}

/// Checks a container that refuses data, one that has data, and one whose ACL has kept WRITE.
async fn check_marked_containers(client: &Client) {
    client.set_data("/marked/refusing", "lost", Version::ANY).await.unwrap_err();
    assert_eq!(client.get_data("/marked/written").await.unwrap().0, "kept");

    for name in ["refusing", "written", "crwd"] {
        let path = format!("/marked/{name}");
        client.update(&path, |_| "first").await.unwrap();
        client.set_data(&path, "second", Version::ANY).await.unwrap();
        assert!(client.exists(&format!("{path}/znode-anchor")).await.unwrap().is_some(), "{name}");
    }
}

/// Checks a container whose ACL has a second writer, without ADMIN.
async fn check_container_with_two_writers(client: &Client) {
    let path = "/marked/two-writers";
    client.set_data(path, "lost", Version::ANY).await.unwrap_err();
    client.update(path, |_| "first").await.unwrap();
    client.set_data(path, "second", Version::ANY).await.unwrap();
}

/// Checks that a crashed writer still holds its lock, and a downgraded one admits only readers.
async fn check_held_locks(client: &Client) {
    for (path, admits_readers) in [("/held/written", false), ("/held/downgraded", true)] {
        let lock = ReadWriteLock::new(client, path);
        assert!(if_free(lock.try_write()).await.unwrap().is_none(), "{path}");
        assert_eq!(if_free(lock.try_read()).await.unwrap().is_some(), admits_readers, "{path}");
    }
}

/// Checks a commit that is kept for decades, and an abort that the next transaction deletes.
async fn check_archived_decisions(client: &Client) {
    let refunds = TwoPhaseCommit::new(client, "/refunds");
    let is_committed = async |id| {
        Some(refunds.recover(id).await.unwrap()?.outcome().await.unwrap().is_committed())
    };
    assert_eq!(is_committed("expired").await, Some(false));

    refunds.propose("new", ["bank"], "").await.unwrap().abort().await.unwrap();
    // The deletion can continue in the background.
    while is_committed("expired").await.is_some() {}
    assert_eq!(is_committed("kept").await, Some(true));
}

/// Checks that the remaining items of a batch have kept their place.
async fn check_split_batch(client: &Client) {
    let queue = Queue::new(client, "/queues/split");
    for expected in ["b", "c", "later"] {
        let item = queue.take().await.unwrap();
        assert_eq!(item.data(), expected.as_bytes());
        item.ack().await.unwrap();
    }
    assert_eq!(queue.item_count().await.unwrap(), 0);
}

/// Checks that a stored time to live of 30 years is understood: only a longer one replaces it.
async fn check_ttl_node(client: &Client) {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
    let child = async || client.get_data("/lease/touch").await.unwrap().1.czxid;

    let stored = child().await;
    for (years, is_replaced) in [(29, false), (31, true)] {
        let lease = TtlNode::new(client, "/lease", years * YEAR, "held").unwrap();
        lease.until_created().await.unwrap();
        assert_eq!(child().await != stored, is_replaced, "{years} years");
    }
}

/// Checks that the signature of a member, whose session has not ended yet, decides who may join.
async fn check_signature(client: &Client) {
    let tables = |parts| Partitioner::new(client, "/tables", parts).unwrap();
    let error = tables(["a", "c"]).join("other").await.unwrap_err();
    assert!(error.to_string().contains(r#"this one lacks "b""#), "{error}");
    tables(["a", "b"]).join("same").await.unwrap().leave().await.unwrap();
}

/// Checks the text of `/exported`, which has a read-only node.
async fn check_tree(client: &Client, text: &str) {
    assert_eq!(text.parse(), Ok(client.export("/exported").await.unwrap()));
}

/// Checks a number and a value. Each has the turn and the witness of a client that has crashed.
async fn check_values_with_turns(client: &Client) {
    assert_eq!(Counter::<i64>::new(client, "/turns/counter").add(1).await.unwrap(), 8);
    let value = AtomicValue::new(client, "/turns/value");
    assert_eq!(value.get().await.unwrap().as_deref(), Some(&b"kept"[..]));
    value.set("changed").await.unwrap();
    assert_eq!(value.get().await.unwrap().as_deref(), Some(&b"changed"[..]));
}

/// Checks that a job continues after its done period, and repeats the one that has begun.
async fn check_checkpoints(client: &Client) {
    const HOUR: Duration = Duration::from_secs(60 * 60);
    // From 2020-03-01T00:00:00.000Z to 2020-03-02T00:00:00.250Z.
    let start = UNIX_EPOCH + Duration::from_secs(1_583_020_800);
    let end = start + 24 * HOUR + Duration::from_millis(250);

    for (path, expected) in [("/jobs/done", end..end + HOUR), ("/jobs/begun", start..end)] {
        let job = PeriodicJob::new(client, path, |after| after + HOUR, HOUR);
        let (sender, mut periods) = mpsc::unbounded_channel();
        let work = move |period, _| {
            sender.send(period).unwrap();
            pending::<Result<(), Infallible>>()
        };
        tokio::select! {
            result = job.run(work) => panic!("{path}: {result:?}"),
            period = soon(periods.recv()) => assert_eq!(period, Some(expected), "{path}"),
        }
    }
}

/// Checks that keys still have the same names. The data of each node is its key.
async fn check_keys(client: &Client) {
    let names = client.get_children("/keys").await.unwrap();
    assert_eq!(names.len(), 5);
    for name in names {
        let (data, _) = client.get_data(&format!("/keys/{name}")).await.unwrap();
        let key = str::from_utf8(&data).unwrap();
        assert_eq!(encode_key(key), name);
        assert_eq!(decode_key(&name).unwrap(), key);
    }
}

/// Returns the path of the only turn below `path`.
async fn stored_turn(client: &Client, path: &str) -> String {
    let mut children = client.get_children(path).await.unwrap();
    children.retain(|name| name.contains("-turn-"));
    let [turn] = &children[..] else { panic!("{path} has the turns {children:?}") };
    znode::path::join(path, turn)
}

/// Checks attempts, delays and dead letters. In each queue, the first item has a delay of 30 years.
async fn check_returned_items(client: &Client) {
    let dead = Queue::new(client, "/queues/dead");
    let retried = Queue::new(client, "/queues/retried").with_dead_letters(&dead, 3);
    let last_attempt = retried.take().await.unwrap();
    assert_eq!((last_attempt.data(), last_attempt.attempts()), (&b"failed twice"[..], 3));
    last_attempt.nack_after(Duration::ZERO).await.unwrap();
    let fresh = retried.take().await.unwrap();
    assert_eq!((fresh.data(), fresh.attempts()), (&b"fresh"[..], 1));
    fresh.ack().await.unwrap();
    assert!(retried.try_take().await.unwrap().is_none());
    assert_eq!(retried.item_count().await.unwrap(), 1);
    for expected in ["buried", "failed twice"] {
        let letter = dead.take().await.unwrap();
        assert_eq!(letter.data(), expected.as_bytes());
        letter.ack().await.unwrap();
    }

    let sharded = ShardedQueue::new(client, "/queues/sharded-retried");
    let returned = sharded.take().await.unwrap();
    assert_eq!((returned.data(), returned.attempts()), (&b"failed once"[..], 2));
    returned.ack().await.unwrap();
    assert!(sharded.try_take().await.unwrap().is_none());
    assert_eq!(sharded.item_count().await.unwrap(), 1);
}

async fn check_nodes(client: &Client) {
    let (data, stat) = client.get_data("/plain").await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"more data"[..], Version(1)));
    let (acl, _) = client.get_acl("/plain/child-0000000000").await.unwrap();
    assert_eq!(acl, [Acl::read_only()]);
    let (quota, _) = client.quota("/plain").await.unwrap().unwrap();
    assert_eq!(quota, Quota { count: Some(10), ..Quota::default() });
    assert!(client.exists("/container").await.unwrap().is_some());
}

async fn check_queues(client: &Client) {
    let plain = Queue::new(client, "/queues/plain");
    for expected in ["first", "second"] {
        let delivery = plain.take().await.unwrap();
        assert_eq!(delivery.data(), expected.as_bytes());
        delivery.ack().await.unwrap();
    }
    let urgent = Queue::by_priority(client, "/queues/priority").take().await.unwrap();
    assert_eq!(urgent.data(), b"urgent");
    let late = Queue::delayed(client, "/queues/delayed").take().await.unwrap();
    assert_eq!(late.data(), b"late");
    assert_eq!(Queue::by_id(client, "/queues/ids").remove("order-7").await.unwrap(), 1);
    let sharded = ShardedQueue::new(client, "/queues/sharded").take().await.unwrap();
    assert_eq!(sharded.data(), b"sharded");
    assert_eq!(SimpleQueue::new(client, "/queues/simple").take().await.unwrap(), b"simple");
}

async fn check_values(client: &Client) {
    assert_eq!(Counter::<i64>::new(client, "/counters/long").add(1).await.unwrap(), 42);
    assert_eq!(Counter::<i32>::new(client, "/counters/int").get().await.unwrap(), -7);
    let value = AtomicValue::new(client, "/counters/value").get().await.unwrap();
    assert_eq!(value.as_deref(), Some(&b"value"[..]));
    // The writer of 19e53ab got this id, and all later ids are greater.
    assert!(UniqueIds::new(client, "/ids").next().await.unwrap() > 1_885_042_694_682_574_848);

    let settings: Configuration<String> = Configuration::new(client, "/settings");
    let current = settings.get("host-1").await.unwrap().unwrap();
    assert_eq!((current.version, &*current.settings), (1, "workers = 8"));
    settings.promote(2).await.unwrap();
    let current = settings.get("host-1").await.unwrap().unwrap();
    assert_eq!((current.version, &*current.settings), (2, "workers = 16"));
}

async fn check_coordination(client: &Client) {
    // The stored limit of five permits is used, and not the limit that is passed here.
    let semaphore = Semaphore::with_shared_limit(client, "/permits", "/permit-count", 1);
    let five = if_free(semaphore.try_acquire_many(5)).await.unwrap();
    assert!(five.is_some() && if_free(semaphore.try_acquire()).await.unwrap().is_none());

    let orders = TwoPhaseCommit::new(client, "/orders");
    let [order] = &orders.transactions().await.unwrap()[..] else { panic!("one transaction") };
    assert_eq!((order.id(), order.payload()), ("order-1", &b"2 lamps"[..]));
    assert_eq!(order.votes().len(), 2);

    let checkpoint = HotStandby::new(client, "/standby").checkpoint().await.unwrap();
    assert_eq!(checkpoint.as_deref(), Some(&b"row 30"[..]));
}

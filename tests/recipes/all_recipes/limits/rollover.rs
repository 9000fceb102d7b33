//! Nodes that have had almost as many sequential children as there are sequence numbers. After the
//! highest number, all further children get this number again. The tests change the transaction log
//! of our server, which counts children like Apache's server.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};

use znode::proto::OpCode;
use znode::{CreateMode, Outcome, Version};
use znode_recipes::{AtomicValue, Item, LockErrorKind, Mutex, Queue, RecipeErrorKind, SimpleQueue};
use znode_testing::{InstanceSpec, TestingServer};
use znode_tests::support::{Capture, CutPoint, connect_wired, spawn};

use crate::fixture::{delete, soon};

const ALL: &str = "/all";
/// The first child of this node. Its transaction in the log contains the number of earlier
/// children.
const FIRST: &str = "/all/qn-0000000000";
/// The length of a transaction's header: session id, xid, zxid, time and type.
const HEADER_LEN: usize = 32;
/// The length of the checksum and the length field before the header.
const PREFIX_LEN: usize = 12;

fn find(bytes: &[u8], what: &[u8]) -> usize {
    bytes.windows(what.len()).position(|window| window == what).unwrap()
}

fn adler32(bytes: &[u8]) -> u32 {
    let add = |(a, b), byte: &u8| {
        let a = (a + u32::from(*byte)) % 65_521;
        (a, (a + b) % 65_521)
    };
    let (a, b) = bytes.iter().fold((1, 0), add);
    b << 16 | a
}

fn log(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir.join("version-2")).unwrap().map(|file| file.unwrap().path());
    let logs = files.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("log."));
    logs.max().unwrap()
}

/// Changes the log, so that the transaction which created the first child contains `had` as the
/// number of earlier children.
fn rewrite(path: &Path, had: i32) {
    let mut bytes = fs::read(path).unwrap();
    let named = find(&bytes, FIRST.as_bytes());
    let begin = named - 4 - HEADER_LEN;
    let len = u32::from_be_bytes(bytes[begin - 4..begin].try_into().unwrap());
    let end = begin + usize::try_from(len).unwrap();
    // The access control list is followed by the flag for ephemeral nodes, the number of children,
    // and the digest. The digest is removed, because it would no longer match.
    let list = named + find(&bytes[named..end], b"anyone") + "anyone".len();
    bytes[list + 1..list + 5].copy_from_slice(&had.to_be_bytes());
    bytes[list + 5..list + 9].fill(0);
    let sum = u64::from(adler32(&bytes[begin..end]));
    bytes[begin - PREFIX_LEN..begin - 4].copy_from_slice(&sum.to_be_bytes());
    fs::write(path, bytes).unwrap();
}

/// Starts a server with the nodes [`ALL`] and [`FIRST`]. The next sequential child gets the number
/// `next`.
async fn server_with_next_number(dir: &Path, next: i32) -> TestingServer {
    let spec = || InstanceSpec::new().data_dir(dir);
    let server = TestingServer::start_with(spec()).await.unwrap();
    let client = server.connect().await.unwrap();
    soon(client.create(ALL, "", CreateMode::Persistent)).await.unwrap();
    let first = format!("{ALL}/qn-");
    soon(client.create(&first, "first", CreateMode::PersistentSequential)).await.unwrap();
    soon(client.close()).await.unwrap();
    server.stop().await;
    rewrite(&log(dir), next);
    TestingServer::start_with(spec()).await.unwrap()
}

#[tokio::test]
async fn a_queue_loses_no_item_when_its_sequence_numbers_are_exhausted() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_next_number(dir.path(), i32::MAX - 1).await;
    let client = server.connect().await.unwrap();
    let queue = SimpleQueue::new(&client, ALL);
    for item in ["second", "third"] {
        soon(queue.put(item)).await.unwrap();
    }
    let refused = soon(queue.put("fourth")).await.unwrap_err();
    assert_eq!(refused.kind(), RecipeErrorKind::Exhausted);
    let mut names = soon(client.get_children(ALL)).await.unwrap();
    names.sort_unstable();
    assert_eq!(names, ["qn-0000000000", "qn-2147483646", "qn-2147483647"]);
    for item in ["first", "second", "third"] {
        assert_eq!(soon(queue.take()).await.unwrap(), item.as_bytes());
    }
    // Two contenders with the same number could only be ordered by GUID, and not by their arrival.
    for _ in 0..2 {
        let error = soon(Mutex::new(&client, ALL).lock()).await.unwrap_err();
        assert_eq!(error.kind(), LockErrorKind::SequenceExhausted);
    }
    assert_eq!(soon(client.get_children(ALL)).await.unwrap(), Vec::<String>::new());
    soon(client.delete(ALL, Version::ANY)).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn lock_logs_a_warning_before_its_sequence_numbers_are_exhausted() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_next_number(dir.path(), 2_100_000_000).await;
    let client = server.connect().await.unwrap();
    delete(&client, FIRST).await.unwrap();
    let (capture, _recording) = Capture::start();
    for _ in 0..3 {
        soon(Mutex::new(&client, ALL).lock()).await.unwrap().release().await.unwrap();
    }
    let text = capture.text();
    let is_warning = |line: &&str| line.starts_with("WARN znode_recipes");
    let warnings: Vec<&str> = text.lines().filter(is_warning).collect();
    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].contains("few sequence numbers are left"), "{warnings:?}");
    assert!(warnings[0].contains("left=47483647"), "{warnings:?}");
    server.stop().await;
}

#[tokio::test]
async fn every_way_to_put_an_item_warns_before_the_sequence_numbers_are_exhausted() {
    for way in ["put", "put_all", "simple", "ack_and_put"] {
        let dir = tempfile::tempdir().unwrap();
        let server = server_with_next_number(dir.path(), 2_099_999_999).await;
        let client = server.connect().await.unwrap();
        let (queue, source) = (Queue::new(&client, ALL), Queue::new(&client, "/source"));
        soon(source.put("a")).await.unwrap();
        soon(queue.put("before")).await.unwrap();
        let (capture, _recording) = Capture::start();
        let put = match way {
            "put" => soon(queue.put("a")).await,
            "put_all" => soon(queue.put_all(["a", "b"])).await,
            "simple" => soon(SimpleQueue::new(&client, ALL).put("a")).await,
            _ => soon(soon(source.take()).await.unwrap().ack_and_put(&queue, "a")).await,
        };
        put.unwrap();
        assert_eq!(capture.text().matches("few sequence numbers are left").count(), 1, "{way}");
        server.stop().await;
    }
}

#[tokio::test]
async fn queue_without_sequence_numbers_refuses_items_that_it_cannot_order() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_next_number(dir.path(), i32::MAX).await;
    let client = server.connect().await.unwrap();
    // The names of items with ids differ although their numbers are equal.
    let named = Queue::by_id(&client, ALL);
    let refused = soon(named.put(Item::new("a").with_id("x"))).await.unwrap_err();
    assert_eq!(refused.kind(), RecipeErrorKind::Exhausted);
    assert!(soon(named.try_take()).await.unwrap().is_none());

    let (queue, source) = (Queue::new(&client, ALL), Queue::new(&client, "/source"));
    soon(queue.put("last")).await.unwrap();
    assert_eq!(soon(queue.put("b")).await.unwrap_err().kind(), RecipeErrorKind::Exhausted);
    soon(source.put("c")).await.unwrap();
    let moved = soon(soon(source.take()).await.unwrap().ack_and_put(&queue, "c")).await;
    assert_eq!(moved.unwrap_err().kind(), RecipeErrorKind::Exhausted);
    assert_eq!(soon(source.take()).await.unwrap().data(), b"c");
    server.stop().await;
}

/// Starts a server whose nodes `/a` and `/b` have the version -1, which follows after 2³² - 1
/// writes.
async fn server_with_overflowed_versions(dir: &Path) -> TestingServer {
    let spec = || InstanceSpec::new().data_dir(dir);
    let server = TestingServer::start_with(spec()).await.unwrap();
    let client = server.connect().await.unwrap();
    for path in ["/a", "/b"] {
        soon(client.create(path, "", CreateMode::Persistent)).await.unwrap();
        soon(client.set_data(path, format!("old {path}"), Version::ANY)).await.unwrap();
    }
    soon(client.close()).await.unwrap();
    server.stop().await;
    let mut bytes = fs::read(log(dir)).unwrap();
    for data in [b"old /a", b"old /b"] {
        // The path and the data each have a length field. The version and the digest follow.
        let at = find(&bytes, data);
        let (begin, version) = (at - 4 - "/a".len() - 4 - HEADER_LEN, at + data.len());
        bytes[version..version + 4].fill(0xff);
        bytes[version + 4..version + 8].fill(0);
        let sum = u64::from(adler32(&bytes[begin..version + 16]));
        bytes[begin - PREFIX_LEN..begin - 4].copy_from_slice(&sum.to_be_bytes());
    }
    fs::write(log(dir), bytes).unwrap();
    TestingServer::start_with(spec()).await.unwrap()
}

/// A request with the version -1 accepts every version.
#[tokio::test]
async fn updates_notice_a_conflict_at_the_version_minus_one() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_overflowed_versions(dir.path()).await;
    let client = server.connect().await.unwrap();
    let is_first = Cell::new(true);
    let interfere = |path: &str| {
        if is_first.replace(false) {
            drop(client.set_data(path, "theirs", Version::ANY));
        }
    };
    assert_eq!(soon(client.exists("/a")).await.unwrap().unwrap().version, Version::ANY);
    let appending = client.transact(async |tx| {
        let data = tx.get("/a").await?.unwrap();
        interfere("/a");
        tx.set("/a", [&data[..], b", ours"].concat());
        Ok(())
    });
    soon(appending).await.unwrap();
    is_first.set(true);
    let appending = client.update("/b", |data| {
        interfere("/b");
        [&data[..], b", ours"].concat()
    });
    soon(appending).await.unwrap();
    for path in ["/a", "/b"] {
        assert_eq!(soon(client.get_data(path)).await.unwrap().0, "theirs, ours", "{path}");
    }
    server.stop().await;
}

#[tokio::test]
async fn value_is_changed_at_the_version_minus_one_and_notices_a_conflict() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_overflowed_versions(dir.path()).await;
    let client = server.connect().await.unwrap();

    let uncontended = AtomicValue::new(&client, "/a");
    assert!(soon(uncontended.compare_and_set("old /a", "new")).await.unwrap());
    assert_eq!(soon(client.get_data("/a")).await.unwrap().0, "new");

    // The handle's first transaction only creates its witness. The other write precedes the second.
    let (wired, wire) = connect_wired(&server).await;
    let contended = AtomicValue::new(&wired, "/b");
    let appending = contended.update(|data| Some([data, b", ours"].concat()));
    let interfering = wire.before(OpCode::Multi, 2, async || {
        client.set_data("/b", "theirs", Version::ANY).await.unwrap();
    });
    let (appended, ()) = tokio::join!(soon(appending), interfering);
    appended.unwrap();
    assert_eq!(soon(client.get_data("/b")).await.unwrap().0, "theirs, ours");
    server.stop().await;
}

#[tokio::test]
async fn put_without_a_sequence_number_succeeds_if_a_worker_has_taken_its_item() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_next_number(dir.path(), i32::MAX).await;
    let (client, wire) = connect_wired(&server).await;
    let producer = Queue::by_id(&client, ALL);
    // This creates the queue's other nodes, so that the next put begins with its item.
    soon(producer.put(Item::new("a").with_id("x"))).await.unwrap_err();

    wire.hold_replies();
    let putting = spawn(async move { producer.put(Item::new("b").with_id("y")).await });
    let worker = Queue::by_id(&server.connect().await.unwrap(), ALL);
    let delivery = soon(worker.take()).await.unwrap();
    wire.resume();

    soon(putting).await.unwrap().unwrap();
    soon(delivery.ack()).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn put_without_a_sequence_number_is_unknown_if_its_session_ends_during_the_removal() {
    let dir = tempfile::tempdir().unwrap();
    let server = server_with_next_number(dir.path(), i32::MAX).await;
    let (client, wire) = connect_wired(&server).await;
    let producer = Queue::by_id(&client, ALL);
    soon(producer.put(Item::new("a").with_id("x"))).await.unwrap_err();

    // The first request creates the item, and the second one removes it.
    wire.refuse();
    wire.cut_at(wire.requests() + 1, CutPoint::BeforeReply);
    let putting = spawn(async move { producer.put(Item::new("b").with_id("y")).await });
    wire.until_cut().await;
    server.expire(client.session_id()).await;
    wire.admit();

    assert_eq!(soon(putting).await.unwrap().unwrap_err().outcome(), Outcome::Unknown);
    server.stop().await;
}

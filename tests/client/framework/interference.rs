//! Calls whose requests are throttled or time out, or whose nodes, watches and sessions change in
//! between. These tests run on our server only, on a paused clock.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;
use znode::__private::proto::{ErrorCode, OpCode};
use znode::{
    Acl, AddWatchMode, ConnectOptions, CreateMode, ErrorKind, EventType, Outcome, Parents, Perms,
    Supervisor, Version, WatchUpdate, WatcherType,
};
use znode_testing::TestingServer;
use znode_tests::support::{connect_wired, soon};

use crate::fixture::next_event;
use crate::script::{Peer, Script};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn delete_all_continues_if_a_descendant_is_deleted_before_it_is_listed() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    let other = server.connect().await.unwrap();
    other.ensure_path("/a/b", Parents::Persistent).await.unwrap();

    let deletion = wire.before(OpCode::GetChildren, 2, async || other.delete_all("/a/b").await);
    tokio::try_join!(soon(client.delete_all("/a")), deletion).unwrap();
    assert_eq!(other.exists("/a").await.unwrap(), None);
    assert_eq!(wire.count(OpCode::GetChildren), 2, "the listing does not begin again");
}

#[tokio::test(start_paused = true)]
async fn ensure_path_takes_one_round_trip_and_repeats_a_throttled_sync() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    client.set_acl("/", &[Acl::read_only()], Version::ANY).await.unwrap();

    wire.throttle_next(OpCode::Sync, 1);
    soon(client.ensure_path("/a", Parents::Persistent)).await.unwrap();
    assert_eq!(wire.count(OpCode::Exists), 2);

    wire.hold_replies();
    let looked_up = async {
        wire.until(OpCode::Exists, 3).await;
        wire.resume();
    };
    let (ensured, ()) =
        tokio::join!(soon(client.ensure_path("/a", Parents::Persistent)), looked_up);
    ensured.unwrap();
}

#[tokio::test(start_paused = true)]
async fn proven_writes_are_sent_again_after_throttling() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;

    wire.throttle(wire.requests()..wire.requests() + 1);
    let created = soon(client.create_proven("/a", "old", CreateMode::Persistent)).await.unwrap();
    wire.throttle(wire.requests()..wire.requests() + 1);
    soon(client.set_data_proven("/a", "new", &created.stat)).await.unwrap();
    assert_eq!(client.get_data("/a").await.unwrap().0, "new");
}

/// There are more transactions than may have a witness at once, so the last one waits for a slot.
#[tokio::test(start_paused = true)]
async fn proven_transactions_keep_their_deadline_and_leave_no_witness() {
    let server = TestingServer::start().await.unwrap();
    let (client, wire) = connect_wired(&server).await;
    client.create("/witnesses", "", CreateMode::Persistent).await.unwrap();
    let hurried = client.with_deadline(SECOND);

    wire.hold_replies();
    let calls = (0..300).map(|_| hurried.multi_proven([], "/witnesses"));
    let results = soon(join_all(calls)).await;
    for (index, outcome) in [(0, Outcome::Unknown), (299, Outcome::NotSent)] {
        let error = results[index].as_ref().unwrap_err();
        assert_eq!((error.kind(), error.outcome()), (ErrorKind::Timeout, outcome));
    }

    wire.resume();
    sleep(SECOND).await; // virtual: the clock is paused
    assert!(client.get_children("/witnesses").await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn watch_for_a_creation_outlasts_the_persistent_watch_at_its_path() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    let persistent = client.add_watch("/a", AddWatchMode::Persistent).await.unwrap();
    let (_, creation) = client.exists_watched("/a").await.unwrap();

    persistent.remove().await.unwrap();
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    assert_eq!(soon(creation).await.unwrap().kind, EventType::NodeCreated);
}

#[tokio::test(start_paused = true)]
async fn data_watch_is_removed_beside_a_persistent_watch() {
    let server = TestingServer::start().await.unwrap();
    let client = server.connect().await.unwrap();
    client.create("/a", "", CreateMode::Persistent).await.unwrap();
    let mut persistent = client.add_watch("/a", AddWatchMode::Persistent).await.unwrap();
    let (_, _, watcher) = client.get_data_watched("/a").await.unwrap();

    client.remove_watches("/a", WatcherType::Data).await.unwrap();
    assert_eq!(soon(watcher).await.unwrap().kind, EventType::DataWatchRemoved);
    client.delete("/a", Version::ANY).await.unwrap();
    assert_eq!(next_event(&mut persistent).await.kind, EventType::NodeDeleted);
}

async fn supervise(server: &TestingServer) -> Supervisor {
    let options = ConnectOptions::new().connector(server.connector());
    Supervisor::connect(options, &server.connect_string()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn supervised_node_is_created_below_an_ancestor_that_hides_its_acl() {
    let server = TestingServer::start().await.unwrap();
    let supervisor = supervise(&server).await;
    let client = supervisor.client();
    let acl = [Acl::new(Perms::CREATE, "world", "anyone").unwrap()];
    client.create_with_acl("/a", "", CreateMode::Persistent, &acl).await.unwrap();
    let (_, creation) = client.exists_watched("/a/node").await.unwrap();

    let _node = supervisor.ephemeral("/a/node", "").unwrap();
    soon(creation).await.unwrap();
}

/// Replies to a handshake that its session has expired.
async fn report_expiry(mut peer: Peer) {
    peer.hello().await;
    peer.confirm(0, 0).await;
}

#[tokio::test(start_paused = true)]
async fn supervised_watch_from_just_before_a_new_session_begins_with_a_gap() {
    let (options, mut script) = Script::new();
    let (supervisor, mut first) = tokio::join!(Supervisor::connect(options, "script:1"), async {
        let mut first = script.accept().await;
        first.greet(7).await;
        first
    });
    let supervisor = supervisor.unwrap();
    first.hang_up().await;
    report_expiry(script.accept().await).await;
    let mut peer = script.accept().await;
    peer.greet(8).await;

    // The supervisor tries to close the first session, and gets the result together with the watch.
    report_expiry(script.accept().await).await;
    let mut watcher = supervisor.watch("/a", AddWatchMode::Persistent).unwrap();
    let xid = peer.expect(OpCode::AddWatch).await.xid;
    peer.answer(xid, 5, ErrorCode::Ok).await;
    assert_eq!(soon(watcher.recv()).await, Some(WatchUpdate::Gap));
}

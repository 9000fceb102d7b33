//! Bugs that other clients have had. The comments name the issue or the commit. There, `kezhuw` is
//! the repository `kezhuw/zookeeper-client-rust`, `go-zk` is `go-zookeeper/zk`, and `GH` is
//! `apache/curator`. The session's state machine and the recipes have more such tests.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use znode::__private::proto::replies::{DataReply, StatReply};
use znode::__private::proto::requests::{SetWatches2Request, SetWatchesRequest};
use znode::__private::proto::{
    Decoder, ErrorCode, JutePut, OpCode, ReplyHeader, WatcherEvent, Xid, Zxid,
};
use znode::{
    AddWatchMode, Client, ConnectOptions, Connecting, Connector, CreateMode, ErrorKind, EventType,
    HostPort, Outcome, SessionId, Stat, State, TcpConnector, Version, WatchUpdate,
};

use crate::fixture::{Fixture, disconnect, next_event, reach, readmit, settle, soon};
use crate::script::{Peer, Script};
use crate::sessions::paused::now;

/// Answers a read, and waits until the client has the reply.
async fn serve_read(client: &Client, peer: &mut Peer, zxid: i64) {
    let read = client.get_data("/a");
    let request = peer.expect(OpCode::GetData).await;
    peer.answer_with(request.xid, zxid, &DataReply { data: None, stat: Stat::default() }).await;
    soon(read).await.unwrap();
}

/// Covers kezhuw 82d25e5.
#[tokio::test(start_paused = true)]
async fn the_newest_zxid_is_sent_in_the_handshake_of_a_reconnect() {
    let (client, mut peer, mut script) = Script::connected().await;
    serve_read(&client, &mut peer, 0x2_0000_0005).await;
    drop(peer);
    assert_eq!(script.accept().await.greet(7).await.last_zxid, Zxid(0x2_0000_0005));
    assert_eq!(client.last_zxid(), Zxid(0x2_0000_0005));
}

/// A transaction has several events, and the connection is lost between them. If the first event
/// changed the zxid from which watches are restored, the server would not send the others again
/// (kezhuw#82, ZOOKEEPER-1289, ZOOKEEPER-4655). But the next server must have seen that
/// transaction.
#[tokio::test(start_paused = true)]
async fn a_reconnect_loses_no_event_of_a_transaction() {
    let (client, mut peer, mut script) = Script::connected().await;
    let mut watchers = Vec::new();
    for path in ["/a", "/b"] {
        let read = client.get_data_watched(path);
        let request = peer.expect(OpCode::GetData).await;
        peer.answer_with(request.xid, 5, &DataReply { data: None, stat: Stat::default() }).await;
        watchers.push(soon(read).await.unwrap().2);
    }
    peer.notify(6, EventType::NodeDataChanged, "/a").await;
    soon(watchers.remove(0)).await.unwrap();
    drop(peer);
    let mut peer = script.accept().await;
    assert_eq!(peer.greet(7).await.last_zxid, Zxid(6));
    let restored = peer.expect(OpCode::SetWatches).await;
    let restored: SetWatchesRequest<'_> = Decoder::new(&restored.body).read().unwrap();
    assert_eq!((restored.relative_zxid, restored.data), (Zxid(5), vec!["/b".into()]));
}

/// Covers rust-zookeeper 49c272a.
#[tokio::test(start_paused = true)]
async fn last_zxid_never_decreases_even_if_a_reply_has_a_lower_zxid() {
    let (client, mut peer, _script) = Script::connected().await;
    for zxid in [7, 3, 0, -1] {
        serve_read(&client, &mut peer, zxid).await;
    }
    assert_eq!(client.last_zxid(), Zxid(7));
}

/// Covers kezhuw#22.
#[tokio::test(start_paused = true)]
async fn the_removal_of_a_watch_uses_the_next_xid() {
    let (client, mut peer, _script) = Script::connected().await;
    let read = client.get_data_watched("/a");
    let request = peer.expect(OpCode::GetData).await;
    peer.answer_with(request.xid, 1, &DataReply { data: None, stat: Stat::default() }).await;
    drop(soon(read).await.unwrap());
    let removal = peer.expect(OpCode::RemoveWatches).await;
    assert_eq!(removal.xid, request.xid + 1);
    peer.answer(removal.xid, 1, ErrorCode::Ok).await;
    serve_read(&client, &mut peer, 1).await;
}

/// Covers kezhuw d20c161. Both watches are on the same node.
#[tokio::test]
async fn removing_an_old_watch_does_not_affect_a_newer_watch() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    let (_, _, old) = soon(client.get_data_watched("/a")).await.unwrap();
    let newer = client.get_data_watched("/a");
    drop(old);
    let (_, _, newer) = soon(newer).await.unwrap();
    settle(&client).await;
    soon(client.set_data("/a", "x", Version::ANY)).await.unwrap();
    assert_eq!(soon(newer).await.unwrap().kind, EventType::NodeDataChanged);
}

/// Covers kezhuw 280ae6f.
#[tokio::test(start_paused = true)]
async fn an_expired_session_is_reported_as_expired_and_not_as_closed() {
    let (client, peer, mut script) = Script::connected().await;
    drop(peer);
    let waiting = client.get_data("/a");
    let mut peer = script.accept().await;
    peer.hello().await;
    peer.confirm(0, 0).await;
    assert_eq!(soon(waiting).await.unwrap_err().kind(), ErrorKind::SessionExpired);
    assert_eq!(client.state(), State::Expired);
    assert_eq!(soon(client.get_data("/a")).await.unwrap_err().kind(), ErrorKind::SessionExpired);
}

/// If no server can be reached, requests must not fail with `ConnectionLoss` forever
/// (ZOOKEEPER-4508, kezhuw 0e4e201).
#[tokio::test(start_paused = true)]
async fn session_expiry_is_not_delayed_by_pauses_between_attempts() {
    let (client, peer, script) = Script::connected().await;
    let started = now();
    drop((peer, script));
    let waiting = client.get_data("/a");
    assert_eq!(waiting.await.unwrap_err().kind(), ErrorKind::SessionExpired);
    assert_eq!(started.elapsed(), client.session_timeout());
}

/// A pause that is doubled without a limit overflows (kezhuw#77, CURATOR-262, GH-1248).
#[tokio::test(start_paused = true)]
async fn pauses_between_attempts_do_not_overflow() {
    let (options, script) = Script::new();
    drop(script);
    let options = options.connect_timeout(Duration::from_secs(3600));
    let error = options.connect("script:1").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectTimeout);
}

/// Covers kezhuw#45. The client also changes to the state `AuthFailed`.
#[tokio::test(start_paused = true)]
async fn refused_credentials_are_reported_to_the_caller() {
    let (client, mut peer, _script) = Script::connected().await;
    let mut states = client.states();
    let added = client.add_auth("digest", "user:password");
    peer.expect(OpCode::Auth).await;
    peer.answer(-4, 0, ErrorCode::AuthFailed).await;
    assert_eq!(soon(added).await.unwrap_err().kind(), ErrorKind::AuthFailed);
    reach(&mut states, State::AuthFailed).await;
    assert_eq!(soon(states.next()).await, None);
}

/// Covers go-zk 463724b and ZOOKEEPER-2251.
#[tokio::test(start_paused = true)]
async fn a_silent_server_does_not_block_callers() {
    let (client, _silent, _script) = Script::connected().await;
    let asked = (client.get_data("/a"), client.set_data("/a", "x", 1), client.sync("/"));
    let closed = client.close();
    assert_eq!(asked.0.await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(asked.1.await.unwrap_err().outcome(), Outcome::Unknown);
    assert_eq!(asked.2.await.unwrap_err().outcome(), Outcome::Unknown);
    // The server did not answer the request, and `close` reports that.
    assert_eq!(closed.await.unwrap_err().kind(), ErrorKind::ConnectionLoss);
}

/// The caller gets a single result (go-zk ff6eb7f).
#[tokio::test(start_paused = true)]
async fn credentials_are_sent_again_after_a_lost_reply() {
    let (client, mut peer, mut script) = Script::connected().await;
    let added = client.add_auth("digest", "user:password");
    peer.expect(OpCode::Auth).await;
    drop(peer);
    let mut peer = script.accept().await;
    peer.greet(7).await;
    peer.expect(OpCode::Auth).await;
    peer.answer(-4, 0, ErrorCode::Ok).await;
    soon(added).await.unwrap();
    serve_read(&client, &mut peer, 1).await;
}

/// Credentials are sent with the fixed xid -4. A bug of kazoo.
#[tokio::test(start_paused = true)]
async fn add_auth_between_two_requests_does_not_change_their_xids() {
    let (client, mut peer, _script) = Script::connected().await;
    let first = client.get_data("/a");
    let added = client.add_auth("digest", "user:password");
    let second = client.get_data("/b");
    let xids = [
        peer.expect(OpCode::GetData).await.xid,
        peer.expect(OpCode::Auth).await.xid,
        peer.expect(OpCode::GetData).await.xid,
    ];
    assert_eq!(xids, [1, -4, 2]);
    // Servers may answer credentials before earlier requests.
    peer.answer(-4, 0, ErrorCode::Ok).await;
    peer.answer(1, 1, ErrorCode::NoNode).await;
    peer.answer(2, 1, ErrorCode::NoNode).await;
    soon(added).await.unwrap();
    for read in [first, second] {
        assert_eq!(soon(read).await.unwrap_err().kind(), ErrorKind::NoNode);
    }
}

/// If the server does not answer the ping, the client breaks the connection before it would send
/// another (rust-zookeeper a43f686).
#[tokio::test(start_paused = true)]
async fn only_one_ping_is_in_flight_at_a_time() {
    let (client, mut peer, _script) = Script::connected().await;
    assert_eq!(peer.request().await.op, OpCode::Ping);
    assert_eq!(peer.frame().await, None, "the client sends no second ping");
    assert_eq!(client.state(), State::Suspect);
}

/// Packets from the server do not replace a client's own pings (kazoo 89e0660).
#[tokio::test(start_paused = true)]
async fn pings_are_sent_while_many_events_arrive() {
    let (client, mut peer, _script) = Script::connected().await;
    let adding = client.add_watch("/a", AddWatchMode::Persistent);
    let request = peer.expect(OpCode::AddWatch).await;
    peer.answer_with(request.xid, 1, &0i32).await;
    let mut updates = soon(adding).await.unwrap();
    let mut pings = 0;
    for zxid in 0..100 {
        peer.notify(zxid, EventType::NodeDataChanged, "/a").await;
        next_event(&mut updates).await;
        tokio::time::advance(Duration::from_millis(200)).await;
        settle_time().await;
        while let Some(ping) = peer.try_request().await {
            assert_eq!(ping.op, OpCode::Ping);
            peer.answer(-2, 0, ErrorCode::Ok).await;
            pings += 1;
        }
    }
    assert!((5..=8).contains(&pings), "{pings} pings in 20 s with a session timeout of 9 s");
}

/// Lets all tasks run after the clock was advanced.
async fn settle_time() {
    for _ in 0..10 {
        tokio::task::yield_now().await;
    }
}

/// No task of a client keeps its connector after the session has ended (rust-zookeeper 5bd4cbe).
#[tokio::test]
async fn a_closed_client_leaves_no_running_task() {
    #[derive(Debug)]
    struct Counted(#[expect(dead_code, reason = "only its reference count matters")] Arc<()>);

    impl Connector for Counted {
        fn connect(&self, host: &HostPort) -> Connecting {
            TcpConnector.connect(host)
        }
    }

    let fixture = Fixture::start().await;
    let held = Arc::new(());
    let options = ConnectOptions::new().connector(Counted(Arc::clone(&held)));
    let client = fixture.connect_with(options).await;
    assert_eq!(Arc::strong_count(&held), 2);
    soon(client.close()).await.unwrap();
    drop(client);
    soon(async {
        while Arc::strong_count(&held) > 1 {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// The client has a chroot, and watches more paths than fit into one frame. Each batch is short
/// enough, and each path is complete (go-zk 6f3354f; ZOOKEEPER-706, -961, -1412, -1667).
#[tokio::test(start_paused = true)]
async fn the_paths_of_restored_watches_contain_the_chroot() {
    let (options, script) = Script::new();
    let (client, mut peer, mut script) = script.connected_with(options, "script:1/app").await;
    let mut watchers = Vec::new();
    for number in 0..2000 {
        let read = client.exists_watched(&format!("/{number:0>500}"));
        let request = peer.expect(OpCode::Exists).await;
        peer.answer(request.xid, 3, ErrorCode::NoNode).await;
        watchers.push(soon(read).await.unwrap());
    }
    drop(peer);
    let mut peer = script.accept().await;
    peer.greet(7).await;
    let mut restored = 0;
    while restored < watchers.len() {
        let batch = peer.expect(OpCode::SetWatches).await;
        assert!(batch.body.len() < 140 * 1024, "{}", batch.body.len());
        let batch: SetWatchesRequest<'_> = Decoder::new(&batch.body).read().unwrap();
        assert!(batch.exist.iter().all(|path| path.starts_with("/app/0") && path.len() == 505));
        restored += batch.exist.len();
    }
}

/// The server keeps one entry for each connection and path. Removing one watcher must not remove
/// the others (ZOOKEEPER-1910, ZOOKEEPER-4466, ZOOKEEPER-4475).
#[tokio::test]
async fn dropping_a_watcher_does_not_affect_watchers_of_other_modes() {
    let fixture = Fixture::start().await;
    let client = fixture.connect().await;
    soon(client.create("/a", "", CreateMode::Persistent)).await.unwrap();
    let recursive = AddWatchMode::PersistentRecursive;
    let mut below = soon(client.add_watch("/a", recursive)).await.unwrap();
    let mut node = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    let (_, _, once) = soon(client.get_data_watched("/a")).await.unwrap();
    drop(once);
    settle(&client).await;
    soon(client.set_data("/a", "x", Version::ANY)).await.unwrap();
    soon(client.create("/a/b", "", CreateMode::Persistent)).await.unwrap();
    for kind in [EventType::NodeDataChanged, EventType::NodeChildrenChanged] {
        assert_eq!(next_event(&mut node).await.kind, kind);
    }
    for kind in [EventType::NodeDataChanged, EventType::NodeCreated] {
        assert_eq!(next_event(&mut below).await.kind, kind);
    }
    drop(node);
    settle(&client).await;
    soon(client.delete("/a/b", Version::ANY)).await.unwrap();
    assert_eq!(next_event(&mut below).await.kind, EventType::NodeDeleted);
}

/// The chroot is removed from a path only if whole components match, and the chroot itself becomes
/// `/` (ZOOKEEPER-2282, ZOOKEEPER-4565).
#[tokio::test(start_paused = true)]
async fn the_chroot_is_removed_from_the_paths_of_events() {
    let (options, script) = Script::new();
    let (client, mut peer, _script) = script.connected_with(options, "script:1/app").await;
    let adding = client.add_watch("/", AddWatchMode::PersistentRecursive);
    let request = peer.expect(OpCode::AddWatch).await;
    peer.answer_with(request.xid, 1, &0i32).await;
    let mut updates = soon(adding).await.unwrap();
    for (sent, received) in [("/app", "/"), ("/app/a", "/a"), ("/app/app", "/app")] {
        peer.notify(1, EventType::NodeCreated, sent).await;
        assert_eq!(next_event(&mut updates).await.path, received);
    }
    // The event of a sibling of the chroot is ignored.
    peer.notify(1, EventType::NodeCreated, "/apple").await;
    peer.notify(1, EventType::NodeDeleted, "/app/a").await;
    assert_eq!(next_event(&mut updates).await.kind, EventType::NodeDeleted);
}

/// The connector gets the host name at every attempt, and not an address from an earlier lookup
/// (ZOOKEEPER-2184, ZOOKEEPER-3100).
#[tokio::test(start_paused = true)]
async fn a_host_name_is_resolved_again_at_each_attempt() {
    let (options, script) = Script::new();
    let (_client, mut peer, mut script) = script.connected_with(options, "by-name:1").await;
    for _ in 0..3 {
        peer = script.accept_after(&mut peer).await;
        assert_eq!(peer.host, HostPort::new("by-name", 1));
    }
}

/// ClickHouse Keeper replies with a new session if the session to resume has ended (ClickHouse
/// issue 116690).
#[tokio::test(start_paused = true)]
async fn a_handshake_reply_with_another_session_id_counts_as_an_expiry() {
    let (client, mut peer, mut script) = Script::connected().await;
    let adding = client.add_watch("/a", AddWatchMode::Persistent);
    let request = peer.expect(OpCode::AddWatch).await;
    peer.answer_with(request.xid, 1, &0i32).await;
    let mut updates = soon(adding).await.unwrap();
    let mut states = client.states();
    drop(peer);
    assert_eq!(script.accept().await.greet(8).await.session, SessionId(7));
    reach(&mut states, State::Expired).await;
    assert_eq!(soon(updates.recv()).await, None);
    assert_eq!(client.session_id(), SessionId(7));
}

/// The watcher has missed what changed during the outage (ZOOKEEPER-4698).
#[tokio::test]
async fn a_persistent_watcher_reports_possibly_missed_events() {
    let fixture = Fixture::start().await;
    let (client, wire) = fixture.connect_wired().await;
    let mut updates = soon(client.add_watch("/a", AddWatchMode::Persistent)).await.unwrap();
    disconnect(&client, &wire).await;
    let other = fixture.connect().await;
    soon(other.create("/a", "", CreateMode::Persistent)).await.unwrap();
    readmit(&client, &wire).await;
    assert_eq!(soon(updates.recv()).await, Some(WatchUpdate::Gap));
    assert!(soon(client.exists("/a")).await.unwrap().is_some());
}

/// If there are only one-shot watches, the client sends the older request `SetWatches`.
#[tokio::test(start_paused = true)]
async fn persistent_watches_are_restored_with_the_request_set_watches2() {
    let (client, mut peer, mut script) = Script::connected().await;
    let written = client.set_data("/a", "", Version::ANY);
    let request = peer.expect(OpCode::SetData).await;
    peer.answer_with(request.xid, 4, &StatReply { stat: Stat::default() }).await;
    soon(written).await.unwrap();
    let adding = client.add_watch("/a", AddWatchMode::Persistent);
    let request = peer.expect(OpCode::AddWatch).await;
    peer.answer_with(request.xid, 1, &0i32).await;
    let _updates = soon(adding).await.unwrap();
    drop(peer);
    let mut peer = script.accept().await;
    peer.greet(7).await;
    let restored = peer.expect(OpCode::SetWatches2).await;
    let restored: SetWatches2Request<'_> = Decoder::new(&restored.body).read().unwrap();
    assert_eq!(restored.persistent, ["/a"]);
    peer.send(|out| {
        let (xid, zxid, error) = (Xid::NOTIFICATION, Zxid(5), ErrorCode::Ok);
        out.put(&ReplyHeader { xid, zxid, error });
        out.put(&WatcherEvent { kind: 3, state: 3, path: "/a".into() });
    })
    .await;
}

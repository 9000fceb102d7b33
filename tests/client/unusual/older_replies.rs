//! Replies as Apache's servers send them, but ours does not: refusals that overtake earlier
//! replies, results without metadata, and events of servers that keep one watch for a path.

use znode::__private::proto::multi::{MultiOp, MultiRequest, MultiResponse, MultiResult};
use znode::__private::proto::replies::{
    Children2Reply, Create2Reply, DataReply, NamesReply, PathReply, StatReply,
};
use znode::__private::proto::requests::{CreateRequest, SetWatches2Request, SetWatchesRequest};
use znode::__private::proto::{ConnectResponse, Decoder, ErrorCode, JutePut, OpCode};
use znode::{
    AddWatchMode, Client, CreateMode, Error, ErrorKind, EventType, OneshotWatcher, Op, OpResult,
    Outcome, PersistentWatcher, SessionId, Stat, Version, WatchUpdate, WatcherType, Zxid,
};
use znode_recipes::Mutex;
use znode_tests::support::{Capture, spawn};

use crate::fixture::{next_event, soon};
use crate::script::{Peer, Script, TIMEOUT_MS};

const PERSISTENT: CreateMode = CreateMode::Persistent;

/// The reply of Apache ZooKeeper 3.8.0, after its header, to a transaction that creates the
/// container `/box` and the ephemeral node `/box/item`. Only the container has metadata.
const CONTAINER_AND_ITEM: &str = "0000000f0000000000 000000042f626f78 \
    0000000000000002 0000000000000002 000001a2b3c85f52 000001a2b3c85f52 00000000 00000000 00000000 \
    0000000000000000 00000000 00000000 0000000000000002 \
    000000010000000000 000000092f626f782f6974656d ffffffff01ffffffff";

/// Sends the reply of 3.4.14, 3.5.10 and 3.8.0 to an operation that they do not know.
async fn refuse_as_unknown(peer: &mut Peer, xid: i32) {
    peer.answer(xid, -1, ErrorCode::Unimplemented).await;
}

/// Sends a reply whose record is given in hexadecimal digits.
async fn answer_with_hex(peer: &mut Peer, xid: i32, record: &str) {
    let digits = format!("{xid:08x} 0000000000000002 00000000 {record}").replace(' ', "");
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    peer.send(|out| out.extend((0..digits.len()).step_by(2).map(byte))).await;
}

fn failure<T: std::fmt::Debug>(result: Result<T, Error>) -> (ErrorKind, Outcome) {
    let error = result.unwrap_err();
    (error.kind(), error.outcome())
}

/// Checks that the client creates a node by the older request.
async fn creates_as_for_3_4(client: &Client, peer: &mut Peer) {
    let create = client.create("/job", "", PERSISTENT);
    let xid = peer.expect(OpCode::Create).await.xid;
    peer.answer_with(xid, 9, &PathReply { path: "/job".into() }).await;
    assert_eq!(soon(create).await.unwrap().stat.czxid, Zxid(9));
}

/// Reads a transaction, and returns its number and its operations.
async fn transaction(peer: &mut Peer) -> (i32, Vec<OpCode>) {
    let request = peer.expect(OpCode::Multi).await;
    let MultiRequest { ops } = Decoder::new(&request.body).read().unwrap();
    (request.xid, ops.iter().map(MultiOp::op).collect())
}

async fn add_watch(client: &Client, peer: &mut Peer, mode: AddWatchMode) -> PersistentWatcher {
    let added = client.add_watch("/a", mode);
    let xid = peer.expect(OpCode::AddWatch).await.xid;
    peer.answer(xid, 5, ErrorCode::Ok).await;
    soon(added).await.unwrap()
}

async fn watch_children(client: &Client, peer: &mut Peer) -> OneshotWatcher {
    let listed = client.get_children_watched("/a");
    let xid = peer.expect(OpCode::GetChildren2).await.xid;
    peer.answer_with(xid, 5, &Children2Reply { children: vec![], stat: Stat::default() }).await;
    soon(listed).await.unwrap().2
}

/// Answers a request that names a persistent watch by its type, as servers before 3.9 do. Returns
/// how many persistent and recursive watches the client then sets again.
async fn refuse_watcher_type(peer: &mut Peer, op: OpCode) -> (usize, usize) {
    let xid = peer.expect(op).await.xid;
    peer.answer(xid, 5, ErrorCode::MarshallingError).await;
    restored_modes(peer).await
}

/// Returns how many persistent and recursive watches the client's next request sets again.
async fn restored_modes(peer: &mut Peer) -> (usize, usize) {
    let request = peer.expect(OpCode::SetWatches2).await;
    peer.answer(request.xid, 5, ErrorCode::Ok).await;
    let watches: SetWatches2Request<'_> = Decoder::new(&request.body).read().unwrap();
    (watches.persistent.len(), watches.persistent_recursive.len())
}

/// A new leader may be older than the previous one, which has sent all metadata.
#[tokio::test(start_paused = true)]
async fn transaction_succeeds_if_only_some_new_nodes_have_metadata() {
    let (client, mut peer, _script) = Script::connected().await;
    for _ in 0..2 {
        let done = client.multi([
            Op::create("/box", "", CreateMode::Container),
            Op::create("/box/item", "xyz", CreateMode::Ephemeral),
        ]);
        let (xid, _) = transaction(&mut peer).await;
        answer_with_hex(&mut peer, xid, CONTAINER_AND_ITEM).await;
        let results = soon(done).await.unwrap();
        let [OpResult::Created(container), OpResult::Created(item)] = &results[..] else {
            panic!("{results:?}");
        };
        assert_eq!(container.stat.ctime, 0x1a2_b3c8_5f52);
        let Stat { czxid, ephemeral_owner, data_length, .. } = item.stat;
        assert_eq!((czxid, ephemeral_owner, data_length), (Zxid(2), SessionId(7), 3));
    }
}

/// The write may not have taken effect, so the create behind it must not be sent again.
#[tokio::test(start_paused = true)]
async fn client_learns_from_a_refusal_of_create2_that_overtakes_a_write() {
    let (client, mut peer, mut script) = Script::connected().await;
    let write = client.set_data("/status", "busy", Version::ANY);
    let create = client.create("/job", "", PERSISTENT);
    peer.expect(OpCode::SetData).await;
    let xid = peer.expect(OpCode::Create2).await.xid;
    refuse_as_unknown(&mut peer, xid).await;
    assert_eq!(failure(soon(write).await), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    assert_eq!(failure(soon(create).await), (ErrorKind::ConnectionLoss, Outcome::NotSent));
    let mut peer = script.accept_after(&mut peer).await;
    creates_as_for_3_4(&client, &mut peer).await;
}

#[tokio::test(start_paused = true)]
async fn client_learns_from_a_refusal_of_create2_after_an_earlier_server_has_known_it() {
    let (client, mut peer, mut script) = Script::connected().await;
    for code in [ErrorCode::NodeExists, ErrorCode::Unimplemented] {
        let create = client.create("/job", "", PERSISTENT);
        let xid = peer.expect(OpCode::Create2).await.xid;
        peer.answer(xid, 5, code).await;
        assert_ne!(failure(soon(create).await).1, Outcome::Unknown);
    }
    let mut peer = script.accept_after(&mut peer).await;
    creates_as_for_3_4(&client, &mut peer).await;
}

/// A server that cannot remove watches does not know `create2` either.
#[tokio::test(start_paused = true)]
async fn client_learns_from_a_refused_removal_that_overtakes_a_write() {
    let (client, mut peer, mut script) = Script::connected().await;
    let watcher = watch_children(&client, &mut peer).await;
    let write = client.set_data("/status", "busy", Version::ANY);
    drop(watcher);
    peer.expect(OpCode::SetData).await;
    let xid = peer.expect(OpCode::RemoveWatches).await.xid;
    refuse_as_unknown(&mut peer, xid).await;
    soon(write).await.unwrap_err();
    let mut peer = script.accept_after(&mut peer).await;
    drop(watch_children(&client, &mut peer).await);
    creates_as_for_3_4(&client, &mut peer).await;
}

#[tokio::test(start_paused = true)]
async fn caller_gets_a_refusal_that_overtakes_a_write() {
    let (client, mut peer, _script) = Script::connected().await;
    let write = client.set_data("/status", "busy", Version::ANY);
    let added = client.add_watch("/a", AddWatchMode::Persistent);
    let behind = client.exists("/a");
    peer.expect(OpCode::SetData).await;
    let xid = peer.expect(OpCode::AddWatch).await.xid;
    refuse_as_unknown(&mut peer, xid).await;
    assert_eq!(failure(soon(added).await), (ErrorKind::Unimplemented, Outcome::Rejected));
    assert_eq!(failure(soon(write).await), (ErrorKind::ConnectionLoss, Outcome::Unknown));
    assert_eq!(failure(soon(behind).await), (ErrorKind::ConnectionLoss, Outcome::Unknown));
}

#[tokio::test(start_paused = true)]
async fn request_after_an_unknown_operation_waits_for_the_next_connection() {
    let (client, mut peer, mut script) = Script::connected().await;
    let listed = client.get_ephemerals("/");
    let xid = peer.expect(OpCode::GetEphemerals).await.xid;
    refuse_as_unknown(&mut peer, xid).await;
    assert_eq!(failure(soon(listed).await), (ErrorKind::Unimplemented, Outcome::Rejected));
    let next = client.exists("/a");
    assert_eq!(peer.frame().await, None);
    let mut peer = script.accept_after(&mut peer).await;
    let xid = peer.expect(OpCode::Exists).await.xid;
    peer.answer(xid, 5, ErrorCode::NoNode).await;
    assert_eq!(soon(next).await.unwrap(), None);
}

/// The watches need two requests, and the server refuses the second before it answers the first.
#[tokio::test(start_paused = true)]
async fn persistent_watches_end_at_a_refusal_that_overtakes_other_watches() {
    let (client, mut peer, mut script) = Script::connected().await;
    let mut updates = add_watch(&client, &mut peer, AddWatchMode::Persistent).await;
    let long = client.exists_watched(&format!("/{}", "n".repeat(128 * 1024)));
    let xid = peer.expect(OpCode::Exists).await.xid;
    peer.answer(xid, 5, ErrorCode::NoNode).await;
    let _watcher = soon(long).await.unwrap();
    let mut peer = script.accept_after(&mut peer).await;
    peer.expect(OpCode::SetWatches).await;
    let xid = peer.expect(OpCode::SetWatches2).await.xid;
    refuse_as_unknown(&mut peer, xid).await;
    assert_eq!(soon(updates.recv()).await, Some(WatchUpdate::Gap));
    assert_eq!(soon(updates.recv()).await, Some(WatchUpdate::Unsupported));
}

/// The refusal of a container says nothing about the older form, whose reply was lost.
#[tokio::test(start_paused = true)]
async fn transactions_keep_their_older_form_after_a_lost_reply() {
    let (client, mut peer, mut script) = Script::connected().await;
    let create = |mode| client.multi([Op::create("/a", "", mode)]);
    let lost = create(PERSISTENT);
    let (xid, _) = transaction(&mut peer).await;
    peer.answer(xid, 2, ErrorCode::MarshallingError).await;
    assert_eq!(transaction(&mut peer).await.1, [OpCode::Create]);
    let mut peer = script.accept_after(&mut peer).await;
    soon(lost).await.unwrap_err();
    let container = create(CreateMode::Container);
    let (xid, _) = transaction(&mut peer).await;
    peer.answer(xid, 3, ErrorCode::MarshallingError).await;
    assert_eq!(failure(soon(container).await).0, ErrorKind::Marshalling);
    let done = create(PERSISTENT);
    let (xid, ops) = transaction(&mut peer).await;
    assert_eq!(ops, [OpCode::Create]);
    let results = vec![MultiResult::Create("/a".into())];
    peer.answer_with(xid, 4, &MultiResponse { results }).await;
    soon(done).await.unwrap();
    creates_as_for_3_4(&client, &mut peer).await;
}

/// Such a server of any version refuses writes on another thread than the one that answers reads.
#[tokio::test(start_paused = true)]
async fn reads_succeed_although_refusals_of_a_read_only_server_overtake_them() {
    let (options, mut script) = Script::new();
    let connecting = spawn(async move { options.read_only(true).connect("script:1").await });
    let mut peer = script.accept().await;
    peer.hello().await;
    let confirmed = ConnectResponse {
        protocol_version: 0,
        timeout_ms: TIMEOUT_MS,
        session_id: SessionId(7),
        password: Some(&[7; 16]),
        read_only: Some(true),
    };
    peer.send(|out| out.put(&confirmed)).await;
    let client = soon(connecting).await.unwrap().unwrap();
    let pairs = [(); 2].map(|()| (client.exists("/a"), client.delete("/a", Version::ANY)));
    let mut reads = Vec::new();
    for _ in &pairs {
        reads.push(peer.expect(OpCode::Exists).await.xid);
        let xid = peer.expect(OpCode::Delete).await.xid;
        peer.answer(xid, 5, ErrorCode::NotReadOnly).await;
    }
    for (xid, (read, write)) in reads.into_iter().zip(pairs) {
        peer.answer_with(xid, 5, &StatReply { stat: Stat::default() }).await;
        assert!(soon(read).await.unwrap().is_some());
        assert_eq!(failure(soon(write).await), (ErrorKind::NotReadOnly, Outcome::Rejected));
    }
}

/// Before 3.9, the recursive watch replaces the watch of children, also on each new connection.
#[tokio::test(start_paused = true)]
async fn watch_of_children_is_set_again_behind_a_recursive_watch() {
    let expect_children = async |peer: &mut Peer| {
        let request = peer.expect(OpCode::SetWatches).await;
        let watches: SetWatchesRequest<'_> = Decoder::new(&request.body).read().unwrap();
        assert_eq!((watches.child, watches.relative_zxid), (vec!["/a".into()], Zxid(5)));
    };
    let (client, mut peer, mut script) = Script::connected().await;
    let _children = watch_children(&client, &mut peer).await;
    let _tree = add_watch(&client, &mut peer, AddWatchMode::PersistentRecursive).await;
    expect_children(&mut peer).await;
    let mut peer = script.accept_after(&mut peer).await;
    peer.expect(OpCode::SetWatches2).await;
    expect_children(&mut peer).await;
}

#[tokio::test(start_paused = true)]
async fn persistent_and_recursive_watchers_share_the_one_watch_of_an_older_server() {
    let (client, mut peer, _script) = Script::connected().await;
    let mut tree = add_watch(&client, &mut peer, AddWatchMode::PersistentRecursive).await;
    let mut node = add_watch(&client, &mut peer, AddWatchMode::Persistent).await;
    assert_eq!(refuse_watcher_type(&mut peer, OpCode::CheckWatches).await, (0, 1));
    peer.notify(-1, EventType::NodeCreated, "/a/b").await;
    for (updates, kind, path) in [
        (&mut tree, EventType::NodeCreated, "/a/b"),
        (&mut node, EventType::NodeChildrenChanged, "/a"),
    ] {
        assert_eq!(soon(updates.recv()).await, Some(WatchUpdate::Gap));
        let event = next_event(updates).await;
        assert_eq!((event.kind, &event.path[..]), (kind, path));
    }
    drop(tree);
    // The connection remembers the first refusal.
    assert_eq!(restored_modes(&mut peer).await, (1, 0));
    assert_eq!(soon(node.recv()).await, Some(WatchUpdate::Gap));
}

/// The server has the recursive mode until it has refused the removal.
#[tokio::test(start_paused = true)]
async fn watch_of_children_fires_before_the_persistent_mode_is_restored() {
    let (client, mut peer, _script) = Script::connected().await;
    let _node = add_watch(&client, &mut peer, AddWatchMode::Persistent).await;
    let tree = add_watch(&client, &mut peer, AddWatchMode::PersistentRecursive).await;
    let children = watch_children(&client, &mut peer).await;
    drop(tree);
    peer.expect(OpCode::RemoveWatches).await;
    peer.notify(-1, EventType::NodeCreated, "/a/b").await;
    assert_eq!(soon(children).await.unwrap().kind, EventType::NodeChildrenChanged);
}

/// The restored mode replaces the watch that the read sets.
#[tokio::test(start_paused = true)]
async fn watch_of_children_in_flight_is_set_again_behind_a_restored_mode() {
    let (client, mut peer, _script) = Script::connected().await;
    let _tree = add_watch(&client, &mut peer, AddWatchMode::PersistentRecursive).await;
    drop(add_watch(&client, &mut peer, AddWatchMode::Persistent).await);
    let _read = client.get_children_watched("/a");
    let check = peer.expect(OpCode::CheckWatches).await.xid;
    let removal = peer.expect(OpCode::RemoveWatches).await.xid;
    let xid = peer.expect(OpCode::GetChildren2).await.xid;
    for refused in [check, removal] {
        peer.answer(refused, 5, ErrorCode::MarshallingError).await;
    }
    peer.answer_with(xid, 5, &Children2Reply { children: vec![], stat: Stat::default() }).await;

    assert_eq!(restored_modes(&mut peer).await, (0, 1));
    let request = peer.expect(OpCode::SetWatches).await;
    let watches: SetWatchesRequest<'_> = Decoder::new(&request.body).read().unwrap();
    assert_eq!(watches.child, ["/a"]);
}

#[tokio::test(start_paused = true)]
async fn mode_is_restored_although_its_check_was_throttled() {
    let (client, mut peer, _script) = Script::connected().await;
    let _tree = add_watch(&client, &mut peer, AddWatchMode::PersistentRecursive).await;
    let _node = add_watch(&client, &mut peer, AddWatchMode::Persistent).await;
    let xid = peer.expect(OpCode::CheckWatches).await.xid;
    peer.answer(xid, 5, ErrorCode::ThrottledOp).await;
    assert_eq!(refuse_watcher_type(&mut peer, OpCode::CheckWatches).await, (0, 1));
}

/// Before 3.9, the server would remove the persistent watch, too.
#[tokio::test(start_paused = true)]
async fn watches_beside_a_persistent_watch_are_not_removed_at_the_server() {
    let (client, mut peer, _script) = Script::connected().await;
    let _node = add_watch(&client, &mut peer, AddWatchMode::Persistent).await;
    let children = watch_children(&client, &mut peer).await;
    for expected in [Ok(()), Err(ErrorKind::NoWatcher)] {
        let removed = client.remove_watches("/a", WatcherType::Children);
        let xid = peer.expect(OpCode::CheckWatches).await.xid;
        peer.answer(xid, 5, ErrorCode::NoWatcher).await;
        assert_eq!(soon(removed).await.map_err(|error| error.kind()), expected);
    }
    assert_eq!(soon(children).await.unwrap().kind, EventType::ChildWatchRemoved);
}

/// Apache ZooKeeper 3.9.6 answers in this way unless it runs with `fips-mode=false`.
#[tokio::test(start_paused = true)]
async fn error_names_fips_mode_if_the_server_does_not_begin_digest_md5() {
    let (options, mut script) = Script::new();
    let options = options.sasl(znode::DigestMd5::new("bob", "secret"));
    let connecting = spawn(async move { options.connect("script:1").await });
    let mut peer = script.accept().await;
    peer.greet(7).await;
    let xid = peer.expect(OpCode::Sasl).await.xid;
    answer_with_hex(&mut peer, xid, "ffffffff").await;
    let message = soon(connecting).await.unwrap().unwrap_err().to_string();
    assert!(message.contains("fips-mode=false"), "{message}");
    assert!(!message.contains("refused the user or the password"), "{message}");
}

/// Without TTL nodes, Apache's server can have the id 255. Its session ids then begin with the byte
/// that marks a TTL node in its files.
#[tokio::test(start_paused = true)]
async fn holder_with_a_session_of_server_255_is_not_reported_as_ownerless() {
    const HOLDER: &str = "_c_3f2a9c1e-07b4-4d5e-9a60-c81f55e2b7d3-lock-0000000000";

    for (owner, is_reported) in [(0, true), (0xff00_000c_ce3e_0000_u64.cast_signed(), false)] {
        let (log, _capturing) = Capture::start();
        let (client, mut peer, _script) = Script::connected().await;
        let waiter = spawn(Mutex::new(&client, "/a").lock());

        let request = peer.expect(OpCode::Create2).await;
        let create: CreateRequest<'_> = Decoder::new(&request.body).read().unwrap();
        let path = format!("{}0000000001", create.path);
        let created = Create2Reply { path: path.as_str().into(), stat: Stat::default() };
        peer.answer_with(request.xid, 5, &created).await;

        let xid = peer.expect(OpCode::GetChildren).await.xid;
        let names = vec![HOLDER.into(), znode::path::name(&path).into()];
        peer.answer_with(xid, 5, &NamesReply { names }).await;

        let xid = peer.expect(OpCode::GetData).await.xid;
        let stat = Stat { ephemeral_owner: SessionId(owner), ..Stat::default() };
        peer.answer_with(xid, 5, &DataReply { data: None, stat }).await;

        // The client pings only once it is idle.
        peer.expect(OpCode::Ping).await;
        assert_eq!(log.text().contains("belongs to no session"), is_reported, "{}", log.text());
        waiter.abort();
    }
}

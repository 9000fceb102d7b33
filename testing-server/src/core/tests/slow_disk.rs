//! Tests with a slow disk: reads wait for all earlier writes, and writes are checked against earlier
//! pending writes.

use proptest::prelude::*;
use znode::__private::proto::multi::{MultiOp, MultiRequest};

use super::super::settings::OUTSTANDING_MAX;
use super::*;

fn slow() -> (World, ConnId) {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/q");
    world.slow_disk = true;
    (world, c)
}

fn paths(world: &mut World, c: ConnId) -> Vec<Result<String, ErrorCode>> {
    std::iter::from_fn(|| world.take(c))
        .map(|answer| match answer.header.error {
            ErrorCode::Ok => Ok(answer.read::<PathReply<'_>>().path.into_owned()),
            error => Err(error),
        })
        .collect()
}

#[test]
fn requests_wait_for_earlier_writes() {
    let (mut world, c) = slow();
    let other = world.accept();
    world.handshake(other, &hello(1000, SessionId::NONE, &[]));
    assert_eq!(world.take_frame(other), None);
    let write = world.send(c, OpCode::Create.code(), &create("/a", 0));
    let read = world.send(c, OpCode::Exists.code(), &read("/a", false));
    world.frame(c, &request(Xid::PING, OpCode::Ping.code(), &Empty));
    assert_eq!(world.take(c), None);
    let zxid = *world.appended.last().unwrap();
    world.step(Input::Persisted(Zxid(zxid.0 - 1)));
    assert!(world.take_frame(other).is_some());
    assert_eq!(world.take(c), None);
    world.step(Input::Persisted(zxid));
    let order: Vec<Xid> =
        std::iter::from_fn(|| world.take(c)).map(|answer| answer.header.xid).collect();
    assert_eq!(order, [write, read, Xid::PING]);
}

#[test]
fn read_that_arrives_before_a_write_does_not_see_the_write() {
    let (mut world, c) = slow();
    let first = world.send(c, OpCode::SetData.code(), &set_data("/q", b"1", -1));
    let between = world.send(c, OpCode::GetData.code(), &read("/q", false));
    let second = world.send(c, OpCode::SetData.code(), &set_data("/q", b"2", -1));
    world.persist();
    assert_eq!(world.take(c).unwrap().header.xid, first);
    let answer = world.take(c).unwrap();
    assert_eq!(answer.header.xid, between);
    assert_eq!(answer.read::<DataReply<'_>>().data, Some(&b"1"[..]));
    assert_eq!(world.take(c).unwrap().header.xid, second);
}

#[test]
fn requests_wait_until_the_connect_request_is_answered() {
    let mut world = World::new();
    world.slow_disk = true;
    let c = world.accept();
    world.handshake(c, &hello(1000, SessionId::NONE, &[]));
    world.send(c, OpCode::Create.code(), &create("/a", 1));
    let read = world.send(c, OpCode::Exists.code(), &read("/a", false));
    assert_eq!(world.take_frame(c), None);
    world.persist();
    let (session, ..) = world.connect_response(c);
    world.persist();
    assert!(world.take(c).is_some());
    let answer = world.take(c).unwrap();
    assert_eq!(answer.header.xid, read);
    assert_eq!(answer.read::<StatReply>().stat.ephemeral_owner, session);
}

#[test]
fn create_considers_nodes_that_are_not_committed_yet() {
    let (mut world, c) = slow();
    for request in [create("/q/n-", 2), create("/q/n-", 2), create("/q/a", 0), create("/q/a", 0)] {
        world.send(c, OpCode::Create.code(), &request);
    }
    world.send(c, OpCode::Create.code(), &create("/q/a/b", 1));
    world.send(c, OpCode::Create.code(), &create("/q/a/b/c", 0));
    world.persist();
    assert_eq!(
        paths(&mut world, c),
        [
            Ok("/q/n-0000000000".to_owned()),
            Ok("/q/n-0000000001".to_owned()),
            Ok("/q/a".to_owned()),
            Err(ErrorCode::NodeExists),
            Ok("/q/a/b".to_owned()),
            Err(ErrorCode::NoChildrenForEphemerals),
        ]
    );
}

/// The changes concern versions, children and access control lists.
#[test]
fn write_considers_changes_that_are_not_committed_yet() {
    let (mut world, c) = slow();
    let requests: [(OpCode, Vec<u8>, ErrorCode); 9] = {
        let bytes = |body: &dyn Fn(&mut Vec<u8>)| {
            let mut out = Vec::new();
            body(&mut out);
            out
        };
        let nobody = acl(Perms::READ, "world", "anyone");
        [
            (OpCode::SetData, bytes(&|o| set_data("/q", b"", 0).encode(o)), ErrorCode::Ok),
            (OpCode::SetData, bytes(&|o| set_data("/q", b"", 0).encode(o)), ErrorCode::BadVersion),
            (OpCode::Create, bytes(&|o| create("/q/a", 0).encode(o)), ErrorCode::Ok),
            (OpCode::Delete, bytes(&|o| delete("/q", 1).encode(o)), ErrorCode::NotEmpty),
            (OpCode::Delete, bytes(&|o| delete("/q/a", 0).encode(o)), ErrorCode::Ok),
            (OpCode::SetData, bytes(&|o| set_data("/q/a", b"", 0).encode(o)), ErrorCode::NoNode),
            (OpCode::SetAcl, bytes(&|o| set_acl("/q", nobody.clone(), 0).encode(o)), ErrorCode::Ok),
            (OpCode::Create, bytes(&|o| create("/q/b", 0).encode(o)), ErrorCode::NoAuth),
            (OpCode::Delete, bytes(&|o| delete("/q", 1).encode(o)), ErrorCode::Ok),
        ]
    };
    for (op, body, _) in &requests {
        world.send(c, op.code(), &Raw(body));
    }
    world.persist();
    for (op, _, expected) in &requests {
        assert_eq!(world.take(c).unwrap().header.error, *expected, "{op:?}");
    }
    assert!(world.core.replica.node_view("/q").is_none());
}

#[test]
fn failed_multi_does_not_affect_later_writes() {
    // ZOOKEEPER-1624
    let (mut world, c) = slow();
    world.send(c, OpCode::Create.code(), &create("/q/n-", 2));
    let failing = MultiRequest {
        ops: vec![
            MultiOp::Create(OpCode::Create, create("/q/n-", 2)),
            MultiOp::SetData(set_data("/q", b"lost", 0)),
            MultiOp::Delete(delete("/q/n-0000000000", -1)),
            MultiOp::Delete(delete("/missing", -1)),
        ],
    };
    world.send(c, OpCode::Multi.code(), &failing);
    world.send(c, OpCode::Create.code(), &create("/q/n-", 2));
    world.send(c, OpCode::SetData.code(), &set_data("/q", b"kept", 0));
    world.send(c, OpCode::SetData.code(), &set_data("/q/n-0000000000", b"kept", 0));
    world.persist();
    let created = world.take(c).unwrap();
    assert_eq!(created.read::<PathReply<'_>>().path, "/q/n-0000000000");
    assert_eq!(world.take(c).unwrap().header.error, ErrorCode::Ok);
    let next = world.take(c).unwrap();
    assert_eq!(next.read::<PathReply<'_>>().path, "/q/n-0000000001");
    for _ in 0..2 {
        assert_eq!(world.take(c).unwrap().header.error, ErrorCode::Ok);
    }
    assert_eq!(&world.core.replica.node_view("/q").unwrap().data.unwrap()[..], b"kept");
}

#[test]
fn close_session_deletes_uncommitted_ephemeral_nodes() {
    let (mut world, c) = slow();
    world.send(c, OpCode::Create.code(), &create("/e1", 1));
    world.send(c, OpCode::Create.code(), &create("/e2", 1));
    world.send(c, OpCode::Delete.code(), &delete("/e1", -1));
    world.send(c, OpCode::CloseSession.code(), &Empty);
    world.persist();
    let errors: Vec<ErrorCode> =
        std::iter::from_fn(|| world.take(c)).map(|answer| answer.header.error).collect();
    assert_eq!(errors, [ErrorCode::Ok; 4]);
    assert!(world.core.replica.node_view("/e2").is_none());
    assert_eq!(world.core.replica.tree.len(), 5);
}

#[test]
fn credentials_added_later_do_not_apply_to_a_waiting_request() {
    let (mut world, c) = slow();
    world.slow_disk = false;
    world.add_auth(c, "digest", b"me:pw");
    let secret = CreateRequest { acl: Some(acl(Perms::ALL, "auth", "")), ..create("/s", 0) };
    world.call(c, OpCode::Create, &secret);
    let reader = world.connect();
    world.slow_disk = true;
    world.send(c, OpCode::SetData.code(), &set_data("/q", b"", -1));
    let xid = world.send(reader, OpCode::GetData.code(), &read("/s", false));
    let auth = AuthRequest { kind: 0, scheme: "digest".into(), auth: Some(b"me:pw") };
    world.send(reader, OpCode::Auth.code(), &auth);
    world.persist();
    let answer = world.take(reader).unwrap();
    assert_eq!((answer.header.xid, answer.header.error), (xid, ErrorCode::NoAuth));
}

#[test]
fn reply_for_a_lost_connection_is_dropped() {
    let (mut world, c) = slow();
    world.send(c, OpCode::Create.code(), &create("/a", 0));
    world.send(c, OpCode::Exists.code(), &read("/a", true));
    world.step(Input::Closed { conn: c });
    let stranger = ConnId { generation: 1, ..c };
    world.step(Input::Accepted { conn: stranger, peer: SocketAddr::from(([127, 0, 0, 1], 7)) });
    world.persist();
    assert_eq!(world.take_frame(stranger), None);
    assert_eq!(world.take_frame(c), None);
    assert!(world.core.replica.node_view("/a").is_some());
    assert!(world.core.replica.watch_views().is_empty());
}

#[test]
fn invalid_and_unknown_requests_are_answered_in_order() {
    let (mut world, c) = slow();
    let first = world.send(c, OpCode::SetData.code(), &set_data("/q", b"", -1));
    let unreadable = world.send(c, OpCode::Delete.code(), &Raw(b""));
    let unknown = world.send(c, 77, &Empty);
    world.send(c, OpCode::Ping.code(), &Empty);
    assert_eq!((world.take(c), world.is_closed(c)), (None, false));
    world.persist();
    let order: Vec<Xid> =
        std::iter::from_fn(|| world.take(c)).map(|answer| answer.header.xid).collect();
    assert_eq!(order, [first, unreadable, unknown]);
    assert!(world.is_closed(c));
}

/// Tests the protection against exhaustion.
#[test]
fn server_stops_reading_from_clients_with_too_many_waiting_requests() {
    let (mut world, c) = slow();
    let idle = world.accept();
    for _ in 0..OUTSTANDING_MAX {
        assert!(!world.core.replica.is_throttled(c));
        world.send(c, OpCode::SetData.code(), &set_data("/q", b"", -1));
    }
    assert!(world.core.replica.is_throttled(c));
    assert!(!world.core.replica.is_throttled(idle));
    world.persist();
    assert!(!world.core.replica.is_throttled(c));
}

/// A random client request.
#[derive(Debug, Clone)]
enum Ask {
    Create(&'static str, i32),
    Delete(&'static str, i32),
    SetData(&'static str, i32),
    SetAcl(&'static str, bool),
    Multi(Vec<Ask>),
    Read(OpCode, &'static str, bool),
    AddWatch(&'static str, i32),
    CloseSession,
    /// Complete all pending writes, if the disk is slow.
    Persist,
}

const PATHS: [&str; 7] = ["/", "/a", "/b", "/a/c", "/a/c/d", "/a/n-", "/missing/x"];

fn path() -> impl Strategy<Value = &'static str> {
    proptest::sample::select(PATHS.to_vec())
}

fn write() -> impl Strategy<Value = Ask> {
    prop_oneof![
        4 => (path(), 0..5i32).prop_map(|(path, flags)| Ask::Create(path, flags)),
        2 => (path(), -1..2i32).prop_map(|(path, version)| Ask::Delete(path, version)),
        2 => (path(), -1..2i32).prop_map(|(path, version)| Ask::SetData(path, version)),
    ]
}

fn ask() -> impl Strategy<Value = Ask> {
    let reads = vec![OpCode::Exists, OpCode::GetData, OpCode::GetChildren2];
    prop_oneof![
        8 => write(),
        1 => (path(), any::<bool>()).prop_map(|(path, open)| Ask::SetAcl(path, open)),
        3 => proptest::collection::vec(write(), 0..4).prop_map(Ask::Multi),
        4 => (proptest::sample::select(reads), path(), any::<bool>())
            .prop_map(|(op, path, watch)| Ask::Read(op, path, watch)),
        1 => (path(), 0..2i32).prop_map(|(path, mode)| Ask::AddWatch(path, mode)),
        1 => Just(Ask::CloseSession),
        4 => Just(Ask::Persist),
    ]
}

fn multi_op(ask: &Ask) -> MultiOp<'_> {
    match ask {
        Ask::Create(path, flags) => MultiOp::Create(OpCode::Create2, create(path, *flags)),
        Ask::Delete(path, version) => MultiOp::Delete(delete(path, *version)),
        Ask::SetData(path, version) => MultiOp::SetData(set_data(path, b"multi", *version)),
        other => unreachable!("{other:?}"),
    }
}

impl World {
    fn ask(&mut self, conn: ConnId, ask: &Ask) {
        match ask {
            Ask::Create(path, flags) => {
                self.send(conn, OpCode::Create2.code(), &create(path, *flags));
            }
            Ask::Delete(path, version) => {
                self.send(conn, OpCode::Delete.code(), &delete(path, *version));
            }
            Ask::SetData(path, version) => {
                self.send(conn, OpCode::SetData.code(), &set_data(path, b"new", *version));
            }
            Ask::SetAcl(path, all) => {
                let perms = if *all { Perms::ALL } else { Perms::READ };
                let body = set_acl(path, acl(perms | Perms::ADMIN, "world", "anyone"), -1);
                self.send(conn, OpCode::SetAcl.code(), &body);
            }
            Ask::Multi(asks) => {
                let ops = asks.iter().map(multi_op).collect();
                self.send(conn, OpCode::Multi.code(), &MultiRequest { ops });
            }
            Ask::Read(op, path, watch) => {
                self.send(conn, op.code(), &read(path, *watch));
            }
            Ask::AddWatch(path, mode) => {
                let body = AddWatchRequest { path: (*path).into(), mode: *mode };
                self.send(conn, OpCode::AddWatch.code(), &body);
            }
            Ask::CloseSession => {
                self.send(conn, OpCode::CloseSession.code(), &Empty);
            }
            Ask::Persist => self.persist(),
        }
    }
}

proptest! {
    #[test]
    fn slow_disk_delays_replies_without_changing_them(
        asks in proptest::collection::vec((0..3usize, ask()), 0..80),
    ) {
        let run = |slow_disk| {
            let mut world = World::new();
            let conns = [world.connect(), world.connect(), world.connect()];
            world.slow_disk = slow_disk;
            for (who, ask) in &asks {
                world.ask(conns[*who], ask);
            }
            world.persist();
            world
        };
        let (quick, slow) = (run(false), run(true));
        prop_assert_eq!(&quick.received, &slow.received);
        prop_assert_eq!(&quick.closed, &slow.closed);
        prop_assert_eq!(quick.core.replica.watch_views(), slow.core.replica.watch_views());
        for path in PATHS {
            prop_assert_eq!(quick.core.replica.node_view(path), slow.core.replica.node_view(path));
        }
        prop_assert!(slow.core.replica.outstanding.is_empty());
    }
}

//! Tests of multi: atomic changes, one zxid, and results that identify the failed operation.

use znode::__private::proto::multi::{MultiOp, MultiRequest, MultiResponse, MultiResult};

use super::*;

fn op(path: &str, flags: i32) -> MultiOp<'_> {
    MultiOp::Create(OpCode::Create, create(path, flags))
}

fn check(path: &str, version: i32) -> MultiOp<'_> {
    MultiOp::Check(CheckVersionRequest { path: path.into(), version: Version(version) })
}

fn multi(world: &mut World, c: ConnId, ops: Vec<MultiOp<'_>>) -> Answer {
    world.call(c, OpCode::Multi, &MultiRequest { ops })
}

fn errors(answer: &Answer) -> Vec<i32> {
    let results = answer.read::<MultiResponse<'_>>().results;
    let error = |result: &MultiResult<'_>| match result {
        MultiResult::Error(error) => error.code(),
        other => panic!("{other:?}"),
    };
    results.iter().map(error).collect()
}

/// Each operation sees the effects of the previous ones, and all have the same zxid.
#[test]
fn multi_executes_its_operations_in_order() {
    let mut world = World::new();
    let c = world.connect();
    let answer = multi(
        &mut world,
        c,
        vec![
            op("/a", 0),
            MultiOp::Create(OpCode::Create2, create("/a/s-", 2)),
            MultiOp::SetData(set_data("/a", b"x", 0)),
            check("/a", 1),
            MultiOp::Delete(delete("/a/s-0000000000", 0)),
            MultiOp::Create(OpCode::CreateContainer, create("/c", 4)),
            MultiOp::CreateTtl(create_ttl("/t", 5, 1000)),
        ],
    );
    let results = answer.read::<MultiResponse<'_>>().results;
    assert_eq!(results[0], MultiResult::Create("/a".into()));
    assert!(matches!(&results[1], MultiResult::Create2(reply) if reply.path == "/a/s-0000000000"));
    assert!(matches!(&results[2], MultiResult::SetData(stat) if stat.version == Version(1)));
    assert_eq!((&results[3], &results[4]), (&MultiResult::Check, &MultiResult::Delete));
    assert!(matches!(&results[5], MultiResult::Create2(_)));
    assert!(matches!(&results[6], MultiResult::Create2(_)));
    let stat = world.stat(c, "/a").unwrap();
    assert_eq!((stat.czxid, stat.mzxid, stat.pzxid), {
        let zxid = answer.header.zxid;
        (zxid, zxid, zxid)
    });
}

/// The multi uses a zxid nevertheless.
#[test]
fn failed_multi_changes_no_nodes() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let answer = multi(&mut world, c, vec![op("/b", 0), check("/a", 7), op("/c", 0), op("/d", 0)]);
    assert_eq!(errors(&answer), [0, -103, -2, -2]);
    assert_eq!(answer.header.error, ErrorCode::Ok);
    assert_eq!(world.stat(c, "/b"), None);
    let next = world.call(c, OpCode::Create, &create("/e", 0)).header.zxid;
    assert_eq!(next, Zxid(answer.header.zxid.0 + 1));
    assert_eq!(world.children(c, "/"), ["a", "e", "zookeeper"]);
}

#[test]
fn failed_multi_does_not_use_a_sequence_number() {
    // ZOOKEEPER-1624
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/q");
    let answer = multi(&mut world, c, vec![op("/q/n-", 2), check("/missing", 0)]);
    assert_eq!(errors(&answer), [0, -101]);
    assert_eq!(world.create_mode(c, "/q/n-", 2).unwrap(), "/q/n-0000000000");
}

#[test]
fn reply_to_an_empty_multi_contains_no_results() {
    let mut world = World::new();
    let c = world.connect();
    let answer = multi(&mut world, c, vec![]);
    assert!(answer.read::<MultiResponse<'_>>().results.is_empty());
}

/// If a request has several faults, both servers report the same fault.
#[test]
fn check_in_a_multi_returns_the_same_errors_as_apache_zookeeper() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    world.create(c, "/closed");
    world.call(c, OpCode::SetAcl, &set_acl("/closed", acl(Perms::WRITE, "world", "anyone"), -1));
    for (ops, expected) in [
        (check("/a/", 0), -8),
        (check("/missing", 0), -101),
        (check("/closed", 9), -102),
        (check("/a", 9), -103),
    ] {
        let answer = multi(&mut world, c, vec![ops]);
        assert_eq!(errors(&answer), [expected]);
    }
}

/// The flags determine the kind of node.
#[test]
fn create_in_a_multi_can_create_a_container() {
    let mut world = World::new();
    let c = world.connect();
    // Outside a multi, this request would create a persistent node.
    let answer = multi(&mut world, c, vec![op("/c", 4)]);
    let results = answer.read::<MultiResponse<'_>>().results;
    assert!(matches!(&results[0], MultiResult::Create2(_)));
    assert!(world.core.replica.node_view("/c").unwrap().is_container);
    // A `createTTL` with a mode that does not support a time to live is an ordinary create.
    let answer = multi(&mut world, c, vec![MultiOp::CreateTtl(create_ttl("/p", 0, 77))]);
    assert_eq!(answer.read::<MultiResponse<'_>>().results, [MultiResult::Create("/p".into())]);
}

#[test]
fn invalid_operation_fails_the_whole_multi() {
    let mut world = World::new();
    let c = world.connect();
    let no_acl = CreateRequest { acl: None, ..create("/a", 0) };
    for ops in [
        vec![op("/a", 9)],
        vec![op("/a", 5)],
        vec![MultiOp::Create(OpCode::Create, no_acl)],
        vec![MultiOp::GetData(read("/", false))],
        vec![op("/a", 0), MultiOp::GetData(read("/", false))],
    ] {
        let answer = multi(&mut world, c, ops);
        assert_eq!(answer.header.error, ErrorCode::MarshallingError);
        assert!(answer.body.is_empty());
    }
    assert_eq!(world.stat(c, "/a"), None);
}

/// A multi that fails for another reason uses a zxid.
#[test]
fn failed_multi_with_a_null_acl_uses_no_zxid() {
    let mut world = World::new();
    let c = world.connect();
    let no_acl = || MultiOp::Create(OpCode::Create, CreateRequest { acl: None, ..create("/a", 0) });
    let get = || MultiOp::GetData(read("/", false));
    for (ops, taken) in [
        (vec![op("/a", 9)], 1),
        (vec![no_acl()], 0),
        (vec![get()], 1),
        (vec![get(), op("/a", 0)], 1),
        (vec![op("/a", 0), get()], 1),
        (vec![get(), no_acl()], 0),
    ] {
        let before = world.core.replica.last_processed;
        let answer = multi(&mut world, c, ops);
        assert_eq!(answer.header.zxid, Zxid(before.0 + taken));
    }
}

#[test]
fn ephemeral_nodes_from_a_multi_are_deleted_with_their_session() {
    let mut world = World::new();
    let (c, session, _) = world.connect_for(10_000);
    let answer = multi(&mut world, c, vec![op("/e1", 1), op("/e-", 3)]);
    assert_eq!(answer.header.error, ErrorCode::Ok);
    world.step(Input::Expire(session));
    let other = world.connect();
    assert_eq!(world.children(other, "/"), ["zookeeper"]);
}

/// All events have the zxid of the multi.
#[test]
fn events_of_a_multi_arrive_in_order() {
    let mut world = World::new();
    let c = world.connect();
    let add = AddWatchRequest { path: "/".into(), mode: 1 };
    world.call(c, OpCode::AddWatch, &add);
    let watcher = world.connect();
    world.call(watcher, OpCode::AddWatch, &add);
    let answer = multi(
        &mut world,
        c,
        vec![
            op("/a", 0),
            MultiOp::SetData(set_data("/a", b"", -1)),
            MultiOp::Delete(delete("/a", -1)),
        ],
    );
    let mut events = Vec::new();
    while let Some(event) = world.take(watcher) {
        assert_eq!(event.header.zxid, answer.header.zxid);
        events.push(event.event().0);
    }
    let expected = [EventType::NodeCreated, EventType::NodeDataChanged, EventType::NodeDeleted];
    assert_eq!(events, expected);
    let failed = multi(&mut world, c, vec![op("/b", 0), check("/missing", 0)]);
    assert_eq!(errors(&failed), [0, -101]);
    assert!(world.events(watcher).is_empty());
}

/// The first error of the multi determines whether it uses a zxid.
#[test]
fn truncated_multi_can_use_a_zxid() {
    let mut world = World::new();
    let c = world.connect();
    let no_acl = || MultiOp::Create(OpCode::Create, CreateRequest { acl: None, ..create("/a", 0) });
    for (first, second, taken) in [(no_acl(), op("/b", 9), 0), (op("/b", 9), no_acl(), 1)] {
        let mut body = Vec::new();
        MultiRequest { ops: vec![first, second] }.encode(&mut body);
        body.truncate(body.len() - 9);
        let before = world.core.replica.last_processed;
        let answer = world.call(c, OpCode::Multi, &Raw(&body));
        assert_eq!(answer.header.error, ErrorCode::MarshallingError);
        assert_eq!(answer.header.zxid, Zxid(before.0 + taken));
    }
}

/// The flags determine the kind of node.
#[test]
fn create_ttl_in_a_multi_can_create_a_container() {
    let mut world = World::new();
    let c = world.connect();
    let ttl = |flags| MultiOp::CreateTtl(create_ttl("/a", flags, 1000));
    assert_eq!(errors(&multi(&mut world, c, vec![ttl(9)])), [ErrorCode::BadArguments.code()]);
    let no_acl = CreateTtlRequest { acl: None, ..create_ttl("/a", 5, 1000) };
    let refused = multi(&mut world, c, vec![MultiOp::CreateTtl(no_acl)]);
    assert_eq!(errors(&refused), [ErrorCode::InvalidAcl.code()]);
    let made = multi(&mut world, c, vec![ttl(4)]);
    assert!(matches!(made.read::<MultiResponse<'_>>().results[..], [MultiResult::Create2(_)]));
    assert!(world.core.replica.node_view("/a").unwrap().is_container);
}

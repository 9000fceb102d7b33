//! Edge cases of single requests that belong to none of the other test files.

use super::*;

#[test]
fn stat_of_containers_and_ttl_nodes_contains_no_ephemeral_owner() {
    let mut world = World::new();
    let c = world.connect();
    world.call(c, OpCode::CreateContainer, &create("/container", 4));
    world.call(c, OpCode::CreateTtl, &create_ttl("/ttl", 5, 1000));
    for path in ["/container", "/ttl"] {
        assert_eq!(world.stat(c, path).unwrap().ephemeral_owner, SessionId::NONE);
        assert_ne!(world.core.replica.tree.node(path.as_bytes()).unwrap().owner, 0);
    }
}

#[test]
fn restored_persistent_watches_do_not_report_missed_changes() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    world.set_data(c, "/a", b"missed");
    let restored = SetWatches2Request {
        relative_zxid: Zxid::ZERO,
        data: Vec::new(),
        exist: Vec::new(),
        child: Vec::new(),
        persistent: vec!["/a".into()],
        persistent_recursive: vec!["/".into()],
    };
    world.send(c, OpCode::SetWatches2.code(), &restored);
    assert_eq!(world.take(c).unwrap().header.error, ErrorCode::Ok);
    assert!(world.take(c).is_none(), "no event");
    world.send(c, OpCode::SetData.code(), &set_data("/a", b"seen", -1));
    let event = world.take(c).unwrap().event();
    assert_eq!(event, (EventType::NodeDataChanged, "/a".to_owned()));
}

/// The replies arrive in the order of the requests.
#[test]
fn set_watches_request_can_have_any_xid() {
    let mut world = World::new();
    let c = world.connect();
    let nothing = || SetWatchesRequest {
        relative_zxid: Zxid::ZERO,
        data: Vec::new(),
        exist: Vec::new(),
        child: Vec::new(),
    };
    let xids = [Xid(5), Xid(-8), Xid(6)];
    for xid in xids {
        world.frame(c, &request(xid, OpCode::SetWatches.code(), &nothing()));
    }
    assert_eq!(xids.map(|_| world.take(c).unwrap().header.xid), xids);
}

#[test]
fn trailing_slash_is_valid_only_for_sequential_nodes() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/p");
    assert_eq!(world.create_mode(c, "/p/x/", 0), Err(ErrorCode::NoNode));
    assert_eq!(world.create_mode(c, "/p/", 0), Err(ErrorCode::BadArguments));
    assert_eq!(world.create_mode(c, "/p/", 2).unwrap(), "/p/0000000000");
}

/// In other texts, the server replaces surrogates.
#[test]
fn utf16_surrogates_are_refused_in_paths() {
    const SURROGATES: &[u8] = b"\xed\xa0\xbd\xed\xb8\x80";
    let mut world = World::new();
    let c = world.connect();
    let create_raw = |path: &[u8], id: &[u8]| {
        let mut body = Vec::new();
        body.put_buffer(Some(path));
        body.put_buffer(None);
        body.put(&1);
        body.put(&31);
        body.put_buffer(Some(b"digest"));
        body.put_buffer(Some(id));
        body.put(&0);
        body
    };
    let path = [b"/", SURROGATES].concat();
    let refused = world.error(c, OpCode::Create, &Raw(&create_raw(&path, b"a:b")));
    assert_eq!(refused, ErrorCode::BadArguments);
    let id = [b"a:", SURROGATES].concat();
    assert_eq!(world.error(c, OpCode::Create, &Raw(&create_raw(b"/a", &id))), ErrorCode::Ok);
}

//! Tests of watches: which clients are notified, of what, when and how often.

use super::*;
use EventType::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};

fn watch(world: &mut World, c: ConnId, op: OpCode, path: &str) {
    world.call(c, op, &read(path, true));
}

fn add(world: &mut World, c: ConnId, path: &str, mode: i32) -> ErrorCode {
    world.error(c, OpCode::AddWatch, &AddWatchRequest { path: path.into(), mode })
}

fn seen(world: &mut World, c: ConnId) -> Vec<(EventType, String)> {
    world.events(c)
}

fn event(kind: EventType, path: &str) -> (EventType, String) {
    (kind, path.to_owned())
}

/// The event and the reply have the same zxid.
#[test]
fn watch_event_arrives_before_the_reply_to_the_write() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    watch(&mut world, c, OpCode::GetData, "/a");
    let xid = world.send(c, OpCode::SetData.code(), &set_data("/a", b"", -1));
    let first = world.take(c).unwrap();
    let second = world.take(c).unwrap();
    assert_eq!(first.event(), event(NodeDataChanged, "/a"));
    assert_eq!((second.header.xid, second.header.zxid), (xid, first.header.zxid));
}

#[test]
fn one_shot_watch_reports_only_one_change() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    world.create(c, "/a");
    watch(&mut world, w, OpCode::GetData, "/a");
    world.set_data(c, "/a", b"1");
    world.set_data(c, "/a", b"2");
    assert_eq!(seen(&mut world, w), [event(NodeDataChanged, "/a")]);
}

/// Other reads cannot watch a missing node.
#[test]
fn exists_request_can_watch_a_missing_node() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    watch(&mut world, w, OpCode::Exists, "/a");
    watch(&mut world, w, OpCode::GetData, "/b");
    watch(&mut world, w, OpCode::GetChildren, "/c");
    for path in ["/a", "/b", "/c"] {
        world.create(c, path);
    }
    assert_eq!(seen(&mut world, w), [event(NodeCreated, "/a")]);
}

#[test]
fn child_watch_ignores_changed_data_of_children() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    world.create(c, "/p");
    watch(&mut world, w, OpCode::GetChildren, "/p");
    world.set_data(c, "/p", b"");
    world.create(c, "/p/a");
    assert_eq!(seen(&mut world, w), [event(NodeChildrenChanged, "/p")]);
    watch(&mut world, w, OpCode::GetChildren2, "/p");
    world.set_data(c, "/p/a", b"");
    world.delete(c, "/p/a");
    assert_eq!(seen(&mut world, w), [event(NodeChildrenChanged, "/p")]);
}

#[test]
fn deletion_is_reported_once_for_several_watches() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    world.create(c, "/a");
    watch(&mut world, w, OpCode::GetData, "/a");
    watch(&mut world, w, OpCode::GetChildren, "/a");
    add(&mut world, w, "/a", 0);
    world.delete(c, "/a");
    assert_eq!(seen(&mut world, w), [event(NodeDeleted, "/a")]);
    world.create(c, "/a");
    assert_eq!(seen(&mut world, w), [event(NodeCreated, "/a")]);
}

#[test]
fn persistent_watch_reports_every_change_of_the_node_and_its_children() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    assert_eq!(add(&mut world, w, "/p", 0), ErrorCode::Ok);
    world.create(c, "/p");
    world.create(c, "/p/a");
    world.set_data(c, "/p/a", b"");
    world.set_data(c, "/p", b"");
    world.set_data(c, "/p", b"");
    world.delete(c, "/p/a");
    assert_eq!(
        seen(&mut world, w),
        [
            event(NodeCreated, "/p"),
            event(NodeChildrenChanged, "/p"),
            event(NodeDataChanged, "/p"),
            event(NodeDataChanged, "/p"),
            event(NodeChildrenChanged, "/p"),
        ]
    );
}

/// The watch does not report that a list of children has changed.
#[test]
fn recursive_watch_reports_changes_of_all_descendants() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    assert_eq!(add(&mut world, w, "/p", 1), ErrorCode::Ok);
    for path in ["/p", "/p/a", "/p/a/b", "/other"] {
        world.create(c, path);
    }
    world.set_data(c, "/p/a/b", b"");
    world.delete(c, "/p/a/b");
    assert_eq!(
        seen(&mut world, w),
        [
            event(NodeCreated, "/p"),
            event(NodeCreated, "/p/a"),
            event(NodeCreated, "/p/a/b"),
            event(NodeDataChanged, "/p/a/b"),
            event(NodeDeleted, "/p/a/b"),
        ]
    );
}

#[test]
fn client_with_two_watches_gets_two_events_for_one_created_node() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    add(&mut world, w, "/", 0);
    add(&mut world, w, "/a", 0);
    world.create(c, "/a");
    assert_eq!(seen(&mut world, w), [event(NodeCreated, "/a"), event(NodeChildrenChanged, "/"),]);
}

/// A triggered one-shot watch is removed nevertheless.
#[test]
fn client_without_read_permission_gets_no_watch_events() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    world.create(c, "/a");
    watch(&mut world, w, OpCode::GetData, "/a");
    add(&mut world, w, "/", 1);
    world.add_auth(c, "digest", b"me:pw");
    world.call(c, OpCode::SetAcl, &set_acl("/a", acl(Perms::ALL, "auth", ""), -1));
    world.set_data(c, "/a", b"");
    assert!(seen(&mut world, w).is_empty());
    assert_eq!(world.core.replica.watch_views().len(), 1);
    let secret = CreateRequest { acl: Some(acl(Perms::ALL, "auth", "")), ..create("/a/s", 0) };
    world.call(c, OpCode::Create, &secret);
    world.delete(c, "/a/s");
    assert!(seen(&mut world, w).is_empty());
    world.add_auth(w, "digest", b"me:pw");
    world.delete(c, "/a");
    assert_eq!(seen(&mut world, w), [event(NodeDeleted, "/a")]);
}

#[test]
fn set_acl_and_failed_writes_cause_no_watch_events() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    world.create(c, "/a");
    add(&mut world, w, "/a", 0);
    add(&mut world, w, "/", 1);
    world.call(c, OpCode::SetAcl, &set_acl("/a", open(), -1));
    world.call(c, OpCode::Sync, &at("/a"));
    world.call(c, OpCode::SetData, &set_data("/a", b"", 9));
    assert!(seen(&mut world, w).is_empty());
}

#[test]
fn expired_session_notifies_watchers_of_its_nodes() {
    let mut world = World::new();
    let (owner, session, _) = world.connect_for(10_000);
    let w = world.connect();
    world.create_mode(owner, "/e", 1).unwrap();
    watch(&mut world, w, OpCode::Exists, "/e");
    watch(&mut world, w, OpCode::GetChildren, "/");
    world.step(Input::Expire(session));
    assert_eq!(seen(&mut world, w), [event(NodeDeleted, "/e"), event(NodeChildrenChanged, "/"),]);
}

#[test]
fn watches_are_removed_when_their_connection_closes() {
    let mut world = World::new();
    let (c, w) = (world.connect(), world.connect());
    world.create(c, "/a");
    watch(&mut world, w, OpCode::GetData, "/a");
    add(&mut world, w, "/", 1);
    world.step(Input::Closed { conn: w });
    world.set_data(c, "/a", b"");
    assert!(seen(&mut world, w).is_empty());
    assert!(world.core.replica.watch_views().is_empty());
}

#[test]
fn unknown_watch_mode_is_a_marshalling_error() {
    let mut world = World::new();
    let c = world.connect();
    assert_eq!(add(&mut world, c, "/a", 2), ErrorCode::MarshallingError);
    let body = WatchesRequest { path: "/a".into(), kind: 9 };
    for op in [OpCode::CheckWatches, OpCode::RemoveWatches] {
        assert_eq!(world.error(c, op, &body), ErrorCode::MarshallingError);
    }
}

#[test]
fn watch_of_another_type_is_not_removed() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let types = [(1, 2), (2, 1), (4, 5), (5, 4)];
    for (kind, other) in types {
        let body = |kind| WatchesRequest { path: "/a".into(), kind };
        match kind {
            1 => watch(&mut world, c, OpCode::GetChildren, "/a"),
            2 => watch(&mut world, c, OpCode::GetData, "/a"),
            mode => _ = add(&mut world, c, "/a", mode - 4),
        }
        assert_eq!(world.error(c, OpCode::CheckWatches, &body(kind)), ErrorCode::Ok);
        assert_eq!(world.error(c, OpCode::CheckWatches, &body(3)), ErrorCode::Ok);
        assert_eq!(world.error(c, OpCode::RemoveWatches, &body(other)), ErrorCode::NoWatcher);
        assert_eq!(world.error(c, OpCode::RemoveWatches, &body(kind)), ErrorCode::Ok);
        assert_eq!(world.error(c, OpCode::RemoveWatches, &body(3)), ErrorCode::NoWatcher);
    }
}

#[test]
fn restored_one_shot_watches_report_missed_changes() {
    let mut world = World::new();
    let c = world.connect();
    for path in ["/same", "/written", "/gone", "/grown"] {
        world.create(c, path);
    }
    let seen = world.call(c, OpCode::Exists, &read("/", false)).header.zxid;
    world.set_data(c, "/written", b"");
    world.delete(c, "/gone");
    world.create(c, "/grown/child");
    world.create(c, "/new");

    let w = world.connect();
    let paths = |paths: &[&'static str]| paths.iter().map(|path| Cow::from(*path)).collect();
    let body = SetWatches2Request {
        relative_zxid: seen,
        data: paths(&["/same", "/written", "/gone"]),
        exist: paths(&["/new", "/never"]),
        child: paths(&["/grown", "/gone", "/same"]),
        persistent: paths(&["/written"]),
        persistent_recursive: paths(&["/gone"]),
    };
    let xid = world.send(w, OpCode::SetWatches2.code(), &body);
    let mut events = Vec::new();
    let reply = loop {
        let answer = world.take(w).unwrap();
        if answer.header.xid == xid {
            break answer;
        }
        assert_eq!(answer.header.zxid, Zxid(-1));
        events.push(answer.event());
    };
    assert_eq!(reply.header.error, ErrorCode::Ok);
    assert_eq!(
        events,
        [
            event(NodeDataChanged, "/written"),
            event(NodeDeleted, "/gone"),
            event(NodeCreated, "/new"),
            event(NodeChildrenChanged, "/grown"),
            event(NodeDeleted, "/gone"),
        ]
    );
    // The other watches were set. Data and child watches on the same path share one record.
    let views = world.core.replica.watch_views();
    let paths: Vec<&str> = views.iter().map(|view| &*view.path).collect();
    assert_eq!(paths, ["/gone", "/never", "/same", "/written"]);
    assert!(views[2].data && views[2].child);
    assert!(views[0].recursive && views[3].persistent);
}

#[test]
fn set_watches_request_reports_a_missed_deletion() {
    let mut world = World::new();
    let c = world.connect();
    let body = SetWatchesRequest {
        relative_zxid: Zxid(0),
        data: vec!["/missing".into()],
        exist: vec![],
        child: vec![],
    };
    // C clients send this request with xid -8.
    world.frame(c, &request(Xid::SET_WATCHES, OpCode::SetWatches.code(), &body));
    assert_eq!(world.take(c).unwrap().event(), event(NodeDeleted, "/missing"));
    assert_eq!(world.take(c).unwrap().header.xid, Xid::SET_WATCHES);
}

#[test]
fn set_watches_request_reports_nothing_about_nodes_that_the_client_may_not_read() {
    let mut world = World::new();
    let (owner, stranger) = (world.connect(), world.connect());
    world.add_auth(owner, "digest", b"me:pw");
    for path in ["/s", "/s/child"] {
        let secret = CreateRequest { acl: Some(acl(Perms::ALL, "auth", "")), ..create(path, 0) };
        world.call(owner, OpCode::Create, &secret);
    }
    let paths = || vec!["/s".into()];
    let body =
        SetWatchesRequest { relative_zxid: Zxid(0), data: paths(), exist: paths(), child: paths() };
    for (client, events) in
        [(stranger, &[][..]), (owner, &[NodeDataChanged, NodeCreated, NodeChildrenChanged])]
    {
        world.frame(client, &request(Xid::SET_WATCHES, OpCode::SetWatches.code(), &body));
        for kind in events {
            assert_eq!(world.take(client).unwrap().event(), event(*kind, "/s"));
        }
        assert_eq!(world.take(client).unwrap().header.xid, Xid::SET_WATCHES);
    }
    assert!(world.core.replica.watch_views().is_empty());
}

//! Tests of writes: the order of checks, and the effects of names and create modes.

use super::*;

const MODE_TTL: i32 = 5;

/// If a request has several faults, both servers report the same fault.
#[test]
fn create_returns_the_same_errors_as_apache_zookeeper() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/here");
    world.create_mode(c, "/eph", 1).unwrap();
    world.create(c, "/closed");
    let nobody = acl(Perms::READ, "digest", "a:b");
    assert_eq!(world.error(c, OpCode::SetAcl, &set_acl("/closed", nobody, -1)), ErrorCode::Ok);
    let bad_acl = |path: &'static str, flags| CreateRequest { acl: None, ..create(path, flags) };

    let cases = [
        // The flags are checked first.
        (bad_acl("no-slash", 7), ErrorCode::BadArguments),
        // A mode with a time to live requires one, and only `createTTL` contains it.
        (bad_acl("no-slash", MODE_TTL), ErrorCode::BadArguments),
        // Next, the path is checked only for a slash and NUL characters, and then the access
        // control list is checked.
        (bad_acl("no-slash", 0), ErrorCode::BadArguments),
        (bad_acl("/nul\0", 0), ErrorCode::BadArguments),
        (bad_acl("/missing/x", 0), ErrorCode::InvalidAcl),
        // Next are the parent, the permission on it, and the rest of the path.
        (create("/missing/./x", 0), ErrorCode::NoNode),
        (create("/p/x/", 0), ErrorCode::NoNode),
        (create("/closed/.", 0), ErrorCode::NoAuth),
        (create("/here/.", 0), ErrorCode::BadArguments),
        (create("/here/", 0), ErrorCode::BadArguments),
        (create("/eph/..", 0), ErrorCode::BadArguments),
        // Last are the existence of the node and the ephemeral parent.
        (create("/here", 0), ErrorCode::NodeExists),
        (create("/", 0), ErrorCode::NodeExists),
        (create("/eph/x", 0), ErrorCode::NoChildrenForEphemerals),
    ];
    for (request, expected) in cases {
        assert_eq!(world.error(c, OpCode::Create, &request), expected, "{request:?}");
    }
}

#[test]
fn create_ttl_is_refused_if_extended_types_are_disabled() {
    let settings = Settings::with_rules(|rules| rules.extended_types = false);
    let mut world = World::with(settings);
    let c = world.connect();
    let error = world.error(c, OpCode::CreateTtl, &create_ttl("no-slash", MODE_TTL, 0));
    assert_eq!(error, ErrorCode::Unimplemented);
    let error = world.error(c, OpCode::CreateTtl, &create_ttl("no-slash", 9, 0));
    assert_eq!(error, ErrorCode::BadArguments);
}

#[test]
fn time_to_live_of_more_than_40_bits_is_refused() {
    let mut world = World::new();
    let c = world.connect();
    for (ttl_ms, expected) in [
        (0, ErrorCode::BadArguments),
        (1 << 40, ErrorCode::BadArguments),
        ((1 << 40) - 1, ErrorCode::Ok),
    ] {
        let error = world.error(c, OpCode::CreateTtl, &create_ttl("/ttl", MODE_TTL, ttl_ms));
        assert_eq!(error, expected, "{ttl_ms}");
    }
    // This is a time to live with a mode that does not support one.
    let error = world.error(c, OpCode::CreateTtl, &create_ttl("/x", 0, 5));
    assert_eq!(error, ErrorCode::BadArguments);
    let view = world.core.replica.node_view("/ttl").unwrap();
    assert_eq!(view.ttl, Some(Duration::from_millis((1 << 40) - 1)));
    assert_eq!(view.stat.ephemeral_owner, SessionId::NONE);
}

/// If a request has several faults, both servers report the same fault.
#[test]
fn delete_returns_the_same_errors_as_apache_zookeeper() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/p");
    world.create(c, "/p/child");
    world.create(c, "/closed");
    world.create(c, "/closed/child");
    let read_only = acl(Perms::READ, "world", "anyone");
    world.call(c, OpCode::SetAcl, &set_acl("/closed", read_only.clone(), -1));
    // The access control list of the node itself does not affect its deletion.
    world.call(c, OpCode::SetAcl, &set_acl("/p/child", read_only, -1));
    for (request, expected) in [
        (delete("no-slash", -1), ErrorCode::BadArguments),
        (delete("", -1), ErrorCode::BadArguments),
        (delete("/", -1), ErrorCode::BadArguments),
        (delete("/zookeeper", -1), ErrorCode::BadArguments),
        (delete("/zookeeper/quota", -1), ErrorCode::BadArguments),
        (delete("/zookeeper/config", -1), ErrorCode::BadArguments),
        (delete("/nul\0", -1), ErrorCode::BadArguments),
        (delete("/missing/x", 5), ErrorCode::NoNode),
        (delete("/closed/missing", 5), ErrorCode::NoAuth),
        (delete("/p/", -1), ErrorCode::NoNode),
        (delete("/p/missing", 5), ErrorCode::NoNode),
        (delete("/p", 5), ErrorCode::BadVersion),
        (delete("/p", 0), ErrorCode::NotEmpty),
        (delete("/p/child", 0), ErrorCode::Ok),
        (delete("/p", 0), ErrorCode::Ok),
    ] {
        assert_eq!(world.error(c, OpCode::Delete, &request), expected, "{request:?}");
    }
}

/// If a request has several faults, both servers report the same fault.
#[test]
fn set_data_returns_the_same_errors_as_apache_zookeeper() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    world.create(c, "/closed");
    let read_only = acl(Perms::READ, "world", "anyone");
    world.call(c, OpCode::SetAcl, &set_acl("/closed", read_only, -1));
    for (request, expected) in [
        (set_data("/a/", b"", 9), ErrorCode::BadArguments),
        (set_data("", b"", 9), ErrorCode::BadArguments),
        (set_data("/missing", b"", 9), ErrorCode::NoNode),
        (set_data("/closed", b"", 9), ErrorCode::NoAuth),
        (set_data("/a", b"", 9), ErrorCode::BadVersion),
        (set_data("/a", b"", 0), ErrorCode::Ok),
    ] {
        assert_eq!(world.error(c, OpCode::SetData, &request), expected, "{request:?}");
    }
}

/// If a request has several faults, both servers report the same fault.
#[test]
fn set_acl_returns_the_same_errors_as_apache_zookeeper() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    world.create(c, "/closed");
    let read_only = || acl(Perms::READ, "world", "anyone");
    world.call(c, OpCode::SetAcl, &set_acl("/closed", read_only(), -1));
    for (request, expected) in [
        (set_acl("/a/", vec![], 9), ErrorCode::BadArguments),
        (set_acl("/missing", vec![], 9), ErrorCode::InvalidAcl),
        (set_acl("/missing", acl(Perms::ALL, "nobody", "x"), 9), ErrorCode::InvalidAcl),
        (set_acl("/missing", acl(Perms::ALL, "auth", ""), 9), ErrorCode::InvalidAcl),
        (set_acl("/missing", read_only(), 9), ErrorCode::NoNode),
        (set_acl("/closed", read_only(), 9), ErrorCode::NoAuth),
        (set_acl("/a", read_only(), 9), ErrorCode::BadVersion),
        (set_acl("/a", acl(Perms::NONE, "world", "anyone"), 0), ErrorCode::Ok),
    ] {
        assert_eq!(world.error(c, OpCode::SetAcl, &request), expected, "{request:?}");
    }
}

#[test]
fn sequence_number_also_counts_deleted_siblings() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/q");
    world.create(c, "/q/plain");
    world.delete(c, "/q/plain");
    assert_eq!(world.create_mode(c, "/q/n-", 2).unwrap(), "/q/n-0000000001");
    assert_eq!(world.create_mode(c, "/q/", 3).unwrap(), "/q/0000000002");
    assert_eq!(world.create_mode(c, "/q/.", 2).unwrap(), "/q/.0000000003");
    assert_eq!(world.create_mode(c, "q", 2), Err(ErrorCode::BadArguments));
}

#[test]
fn sequential_create_fails_after_the_highest_32_bit_number() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/q");
    world.core.replica.tree.force_cversion(b"/q", i32::MAX);
    assert_eq!(world.create_mode(c, "/q/n", 2).unwrap(), "/q/n2147483647");
    assert_eq!(world.create_mode(c, "/q/n", 2), Err(ErrorCode::NodeExists));
}

#[test]
fn create_with_the_container_flag_creates_an_ordinary_node() {
    let mut world = World::new();
    let c = world.connect();
    world.create_mode(c, "/plain", 4).unwrap();
    assert!(!world.core.replica.node_view("/plain").unwrap().is_container);
    let answer = world.call(c, OpCode::CreateContainer, &create("/container", 4));
    let reply: Create2Reply<'_> = answer.read();
    assert_eq!(reply.stat.ephemeral_owner, SessionId::NONE);
    assert!(world.core.replica.node_view("/container").unwrap().is_container);
    // Unlike an ephemeral node, a container can have children.
    world.create(c, "/container/child");
}

/// `createTTL` also returns the stat, but `create` does not.
#[test]
fn create2_returns_the_stat_of_the_new_node() {
    let mut world = World::new();
    let c = world.connect();
    let answer = world.call(c, OpCode::Create, &create("/1", 0));
    assert_eq!(answer.read::<PathReply<'_>>().path, "/1");
    let answer = world.call(c, OpCode::Create2, &create("/2", 0));
    let reply: Create2Reply<'_> = answer.read();
    assert_eq!((&*reply.path, reply.stat.czxid), ("/2", answer.header.zxid));
    let answer = world.call(c, OpCode::CreateTtl, &create_ttl("/3-", 6, 1000));
    assert_eq!(answer.read::<Create2Reply<'_>>().path, "/3-0000000002");
    assert!(world.call(c, OpCode::Delete, &delete("/1", -1)).body.is_empty());
}

/// A write that cannot be decoded uses no zxid.
#[test]
fn refused_write_uses_a_zxid() {
    let mut world = World::new();
    let c = world.connect();
    let first = world.call(c, OpCode::Create, &create("/a", 0)).header.zxid;
    let failed = world.call(c, OpCode::Create, &create("/a", 0)).header;
    assert_eq!((failed.zxid, failed.error), (Zxid(first.0 + 1), ErrorCode::NodeExists));
    let unreadable = world.call(c, OpCode::Create, &Raw(b"\0")).header;
    assert_eq!((unreadable.zxid, unreadable.error), (failed.zxid, ErrorCode::MarshallingError));
    let read = world.call(c, OpCode::Exists, &read("/a", false)).header;
    assert_eq!(read.zxid, failed.zxid);
    // A null path can be decoded, but the request then fails.
    let null = world.call(c, OpCode::Create, &Raw(&[0xff; 40])).header;
    assert_eq!((null.zxid, null.error), (Zxid(failed.zxid.0 + 1), ErrorCode::MarshallingError));
    assert_eq!(world.delete(c, "/a"), ErrorCode::Ok);
    assert!(!world.is_closed(c));
}

#[test]
fn reconfiguration_is_disabled_on_a_standalone_server() {
    let mut world = World::new();
    let c = world.connect();
    let request = ReconfigRequest {
        joining: None,
        leaving: Some("3".into()),
        new_members: None,
        current_config_id: -1,
    };
    assert_eq!(world.error(c, OpCode::Reconfig, &request), ErrorCode::ReconfigDisabled);
    // Even with reconfiguration enabled, a standalone server has no ensemble to change.
    let mut world = World::with(Settings::with_rules(|rules| rules.reconfig_enabled = true));
    let c = world.connect();
    assert_eq!(world.error(c, OpCode::Reconfig, &request), ErrorCode::Unimplemented);
}

/// The server closes the connection, but not the session.
#[test]
fn client_cannot_request_an_internal_operation() {
    let container = Raw(b"\0\0\0\x02/c");
    for op in [13, 20, -10, -1, 0, 10, 99] {
        let mut world = World::new();
        let (c, session, password) = world.connect_for(10_000);
        world.call(c, OpCode::CreateContainer, &create("/c", 4));
        let xid = world.send(c, op, &container);
        let header = ReplyHeader { xid, zxid: Zxid(-1), error: ErrorCode::Unimplemented };
        let is_answered = op != OpCode::DeleteContainer.code();
        assert_eq!(world.take(c).map(|answer| answer.header), is_answered.then_some(header));
        assert!(world.is_closed(c), "{op}");
        assert!(world.core.replica.node_view("/c").is_some());
        let again = world.accept();
        world.handshake(again, &hello(10_000, session, &password));
        assert_eq!(world.connect_response(again).0, session);
    }
}

#[test]
fn auth_entry_in_an_acl_becomes_the_identity_of_the_client() {
    let mut world = World::new();
    let c = world.connect();
    assert_eq!(world.add_auth(c, "digest", b"me:pw"), ErrorCode::Ok);
    let request = CreateRequest { acl: Some(acl(Perms::ALL, "auth", "")), ..create("/mine", 0) };
    assert_eq!(world.error(c, OpCode::Create, &request), ErrorCode::Ok);
    let kept = world.core.replica.node_view("/mine").unwrap().acl;
    assert_eq!(kept.len(), 1);
    assert_eq!((&*kept[0].1, kept[0].2.starts_with("me:")), ("digest", true));

    let stranger = world.connect();
    assert_eq!(world.error(stranger, OpCode::GetData, &read("/mine", false)), ErrorCode::NoAuth);
    assert_eq!(world.add_auth(stranger, "digest", b"super:secret"), ErrorCode::Ok);
    assert_eq!(world.error(stranger, OpCode::GetData, &read("/mine", false)), ErrorCode::Ok);
}

#[test]
fn create_checks_the_permission_on_the_root_node() {
    let mut world = World::new();
    let c = world.connect();
    let none = acl(Perms::READ, "world", "anyone");
    assert_eq!(world.error(c, OpCode::SetAcl, &set_acl("/", none, -1)), ErrorCode::Ok);
    assert_eq!(world.create_mode(c, "/x", 0), Err(ErrorCode::NoAuth));
}

//! Tests that a server restored from files has the same state as before.

use proptest::prelude::*;
use znode::__private::proto::requests::CheckVersionRequest;

use super::*;
use crate::core::log::record::Logged;
use crate::core::log::snapshot::Snapshot;
use crate::core::tree::acl_cache::AclId;

/// Returns a server that was restored from a snapshot and a log. `zxid` is the zxid in the name of
/// the snapshot file.
fn restored(snapshot: &[u8], zxid: Zxid, log: &[Vec<u8>]) -> Replica {
    let snapshot = Snapshot::read(snapshot).unwrap();
    let mut replica = Replica::from_snapshot(Settings::fixed(), &snapshot, zxid).unwrap();
    for entry in log {
        replica.replay(&Logged::read(entry).unwrap());
    }
    replica
}

fn every_kind_of_write(world: &mut World) {
    let (c, _, _) = world.connect_for(10_000);
    let (other, ..) = world.connect_for(5_000);
    world.add_auth(c, "digest", b"user:secret");
    for (path, flags) in [("/a", 0), ("/a/s-", 2), ("/a/e", 1), ("/a/f-", 3), ("/b", 0)] {
        world.create_mode(c, path, flags).unwrap();
    }
    world.create_mode(other, "/a/other", 1).unwrap();
    assert_eq!(world.error(c, OpCode::CreateContainer, &create("/c", 4)), ErrorCode::Ok);
    assert_eq!(world.error(c, OpCode::CreateTtl, &create_ttl("/t", 5, 77)), ErrorCode::Ok);
    assert_eq!(world.error(c, OpCode::Create2, &create("/c/d", 0)), ErrorCode::Ok);
    world.set_data(c, "/a", &[9; 3000]);
    let list = acl(Perms::ALL, "auth", "");
    assert_eq!(world.error(c, OpCode::SetAcl, &set_acl("/b", list, -1)), ErrorCode::Ok);
    world.delete(c, "/a/s-0000000000");
    world.delete(c, "/nothing");
    let good = MultiRequest {
        ops: vec![
            MultiOp::Check(CheckVersionRequest { path: "/a".into(), version: Version(1) }),
            MultiOp::Create(OpCode::Create, create("/m", 0)),
            MultiOp::Create(OpCode::Create2, create("/m/n", 1)),
            MultiOp::SetData(set_data("/m", b"x", 0)),
            MultiOp::Delete(delete("/c/d", -1)),
        ],
    };
    world.call(c, OpCode::Multi, &good);
    world.call(c, OpCode::Multi, &good);
    let closing = request(Xid(9), OpCode::CloseSession.code(), &Empty);
    world.frame(other, &closing);
}

#[test]
fn state_can_be_restored_from_a_snapshot_or_a_log() {
    let mut world = World::new();
    let empty = world.core.replica.snapshot();
    every_kind_of_write(&mut world);
    let now = world.core.replica.snapshot();
    let mut replica = restored(&empty, Zxid::ZERO, &world.log);
    assert!(replica.snapshot() == now, "restored from the log");
    assert_eq!(replica.session_views().len(), 1);
    assert_eq!(replica.ephemeral_views(), world.core.replica.ephemeral_views());
    let replica = restored(&now, world.core.replica.last_processed, &[]);
    assert_eq!(replica.last_processed, world.core.replica.last_processed);
    for path in ["/", "/a", "/b", "/c", "/t", "/m/n", "/zookeeper/config"] {
        let (ours, theirs) =
            (replica.node_view(path).unwrap(), world.core.replica.node_view(path).unwrap());
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
    }
}

#[test]
fn transactions_in_the_snapshot_are_not_applied_twice() {
    let mut world = World::new();
    let empty = world.core.replica.snapshot();
    every_kind_of_write(&mut world);
    let mut once = restored(&empty, Zxid::ZERO, &world.log);
    let now = world.core.replica.snapshot();
    let twice = restored(&now, world.core.replica.last_processed, &world.log);
    assert_eq!(digest(&mut once), digest(&mut world.core.replica));
    assert_eq!(twice.session_views(), once.session_views());
    assert_eq!(twice.ephemeral_views(), once.ephemeral_views());
    assert_eq!(twice.tree.len(), once.tree.len());
}

fn digest(replica: &mut Replica) -> i64 {
    let digest = replica.tree.digest();
    replica.tree.keep_digest();
    assert_eq!(replica.tree.digest(), digest, "the stored digest differs from that of the nodes");
    digest.cast_signed()
}

#[test]
fn digest_of_the_tree_is_the_same_as_in_apache_zookeeper() {
    let mut world = World::new();
    assert_eq!(digest(&mut world.core.replica), 1_371_985_504);
    let log = |kind: i32, zxid: i64, time_ms: i64, body: &dyn Fn(&mut Vec<u8>)| {
        let mut out = Vec::new();
        for long in [1, 0, zxid, time_ms] {
            // The session, zxid and time are 64-bit integers, with a 32-bit integer after the first
            // of them.
            if long == 0 { 0_i32.encode(&mut out) } else { i64::encode(&long, &mut out) }
        }
        kind.encode(&mut out);
        body(&mut out);
        out
    };
    let created = log(1, 0x1_0000_0002, 0x1a1_f782_0260, &|out| {
        create("/foo", 0).path.encode(out);
        Some(&b"bar"[..]).encode(out);
        open().encode(out);
        false.encode(out);
        1_i32.encode(out);
    });
    world.core.replica.replay(&Logged::read(&created).unwrap());
    assert_eq!(digest(&mut world.core.replica), 7_261_779_150);
    let set = log(5, 0x1_0000_0003, 0x1a1_f782_0269, &|out| {
        create("/foo", 0).path.encode(out);
        Some(&b"baz"[..]).encode(out);
        1_i32.encode(out);
    });
    world.core.replica.replay(&Logged::read(&set).unwrap());
    assert_eq!(digest(&mut world.core.replica), 8_443_521_385);
}

#[test]
fn every_truncation_and_flipped_bit_of_a_snapshot_is_detected() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let bytes = world.core.replica.snapshot();
    for len in 0..bytes.len() {
        let cut = Snapshot::read(&bytes[..len]);
        // A file may end after any section, as files of older servers do.
        assert!(cut.is_err() || cut.is_ok_and(|found| found.last_processed.is_none()), "{len}");
    }
    for bit in 0..bytes.len() * 8 {
        let mut bent = bytes.clone();
        bent[bit / 8] ^= 1 << (bit % 8);
        assert!(Snapshot::read(&bent).is_err(), "bit {bit}");
    }
}

#[test]
fn snapshot_contains_only_logged_sessions() {
    let mut world = World::new();
    world.slow_disk = true;
    let c = world.accept();
    world.handshake(c, &hello(1000, SessionId::NONE, &[]));
    assert!(Snapshot::read(&world.core.replica.snapshot()).unwrap().sessions.is_empty());
    world.persist();
    assert_eq!(Snapshot::read(&world.core.replica.snapshot()).unwrap().sessions.len(), 1);
}

/// No other session gets the id of the restored session.
#[test]
fn restored_session_gets_its_full_timeout() {
    let mut world = World::new();
    let (_, session, _) = world.connect_for(1000);
    let now = world.core.replica.snapshot();
    world.core.replica = restored(&now, world.core.replica.last_processed, &[]);
    world.now += Duration::from_secs(3600);
    world.step(Input::Restart);
    world.pass(Duration::from_millis(999));
    assert_eq!(world.core.replica.session_views().len(), 1);
    let (_, another, _) = world.connect_for(1000);
    assert_ne!(another, session);
}

/// This server can read longer records than Apache's servers, which refuse a record of more than 1
/// MiB and then cannot start any more (ZOOKEEPER-4306).
#[test]
fn closing_a_session_with_many_nodes_writes_several_short_records() {
    let mut world = World::new();
    let c = world.connect();
    let other = world.connect();
    world.create(other, "/p");
    let name = "n".repeat(200);
    for i in 0..5000 {
        world.create_mode(c, &format!("/p/{name}{i}"), 1).unwrap();
    }
    let (from, empty) = (world.log.len(), World::new().core.replica.snapshot());
    world.slow_disk = true;
    world.send(c, OpCode::Create.code(), &create("/p/last", 1));
    world.frame(c, &request(Xid(1), OpCode::CloseSession.code(), &Empty));
    while !world.is_closed(c) {
        world.persist();
        world.pass(Duration::from_millis(1));
    }
    let longest = world.log[from..].iter().map(Vec::len).max().unwrap();
    assert!(world.log.len() > from + 3 && longest < 1024 * 1024, "{longest}");
    assert!(world.is_closed(c));
    assert_eq!(
        world.core.replica.tree.descendants(world.core.replica.tree.lookup(b"/p").unwrap()),
        0
    );
    assert_eq!(world.core.replica.stats.digest_mismatches, 0);
    let replayed = restored(&empty, Zxid::ZERO, &world.log);
    assert_eq!(replayed.stats.digest_mismatches, 0);
    assert!(replayed.ephemeral_views().is_empty());
    assert_eq!(replayed.session_views().len(), 1);
}

/// ZOOKEEPER-3127: the zxid of a multi was recorded after only its first operation was applied.
#[test]
fn snapshot_contains_a_multi_completely_or_not_at_all() {
    let mut world = World::new();
    let c = world.connect();
    world.slow_disk = true;
    let ops = ["/a", "/a/b", "/a/c"].map(|path| MultiOp::Create(OpCode::Create, create(path, 0)));
    world.send(c, OpCode::Multi.code(), &MultiRequest { ops: ops.to_vec() });
    let before = world.core.replica.snapshot();
    world.persist();
    let after = world.core.replica.snapshot();
    let loaded = |bytes: &[u8]| {
        let snapshot = Snapshot::read(bytes).unwrap();
        let zxid = snapshot.last_processed.unwrap();
        restored(bytes, zxid, &[])
    };
    assert_eq!((loaded(&before).last_processed, loaded(&before).tree.len()), (Zxid(1), 4));
    assert_eq!((loaded(&after).last_processed, loaded(&after).tree.len()), (Zxid(2), 7));
}

/// ZOOKEEPER-3125 and 3145: if a snapshot contained only a part of a deletion, the parent had a
/// wrong pzxid.
#[test]
fn replayed_deletion_updates_the_parent_of_a_missing_node() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/p");
    world.create(c, "/p/a");
    world.create_mode(c, "/p/e", 1).unwrap();
    world.delete(c, "/p/a");
    let deleted = world.core.replica.last_processed;
    let bytes = world.core.replica.snapshot();
    let mut snapshot = Snapshot::read(&bytes).unwrap();
    let parent = snapshot.nodes.iter_mut().find(|(path, _)| *path == b"/p").unwrap();
    // The snapshot was written after the child was deleted and before the parent was updated.
    parent.1.stat.pzxid = Zxid(3);
    snapshot.digest = None;
    let mut replica = Replica::from_snapshot(Settings::fixed(), &snapshot, Zxid(4)).unwrap();
    replica.replay(&Logged::read(&world.log[4]).unwrap());
    assert_eq!(replica.tree.node(b"/p").unwrap().pzxid, deleted);
    // The transaction that closes a session lists its nodes for the same reason.
    world.frame(c, &request(Xid(1), OpCode::CloseSession.code(), &Empty));
    let closed = world.core.replica.last_processed;
    snapshot.nodes.retain(|(path, _)| *path != b"/p/e");
    let mut replica = Replica::from_snapshot(Settings::fixed(), &snapshot, deleted).unwrap();
    replica.replay(&Logged::read(world.log.last().unwrap()).unwrap());
    assert_eq!(replica.tree.node(b"/p").unwrap().pzxid, closed);
}

/// ZOOKEEPER-3144 and 2926: the sessions and the nodes in a snapshot were from different times.
#[test]
fn snapshot_never_contains_ephemeral_nodes_without_their_session() {
    let mut world = World::new();
    world.slow_disk = true;
    let c = world.accept();
    world.handshake(c, &hello(1000, SessionId::NONE, &[]));
    world.send(c, OpCode::Create.code(), &create("/e", 1));
    world.step(Input::Persisted(Zxid(1)));
    let opened = world.core.replica.snapshot();
    world.persist();
    let created = world.core.replica.snapshot();
    world.frame(c, &request(Xid(1), OpCode::CloseSession.code(), &Empty));
    let closing = world.core.replica.snapshot();
    world.persist();
    let closed = world.core.replica.snapshot();
    for (bytes, sessions, nodes) in
        [(opened, 1, 0), (created, 1, 1), (closing, 1, 1), (closed, 0, 0)]
    {
        let snapshot = Snapshot::read(&bytes).unwrap();
        assert_eq!(snapshot.sessions.len(), sessions);
        let owned = snapshot.nodes.iter().filter(|(_, node)| node.stat.owner != 0).count();
        assert_eq!(owned, nodes);
    }
}

/// ZOOKEEPER-3306 and 4689: a node referred to an access control list that was not in the snapshot
/// any more, or not yet.
#[test]
fn snapshot_contains_every_access_control_list_of_its_nodes() {
    let mut world = World::new();
    let c = world.connect();
    let set = |world: &mut World, path: &str, address: &'static str| {
        let list = acl(Perms::ALL, "ip", address);
        assert_eq!(world.error(c, OpCode::SetAcl, &set_acl(path, list, -1)), ErrorCode::Ok);
    };
    for path in ["/a", "/b"] {
        world.create(c, path);
        set(&mut world, path, "127.0.0.1");
    }
    let id = world.core.replica.begin_snapshot();
    let mut bytes = Vec::new();
    // The old list was removed from the tree, and its number may be reused for the new one.
    for (path, address) in [("/a", "127.0.0.1/8"), ("/b", "127.0.0.1/8"), ("/a", "127.0.0.0/24")] {
        world.core.replica.snapshot_piece(id, 1, &mut bytes);
        set(&mut world, path, address);
    }
    while world.core.replica.snapshot_piece(id, 1, &mut bytes) == Some(true) {}
    let mut seal = crate::core::log::snapshot::Seal::new();
    seal.note(&bytes);
    bytes.append(&mut seal.tail(id.digest, id.zxid));
    let snapshot = Snapshot::read(&bytes).unwrap();
    for (path, node) in &snapshot.nodes {
        let is_ours = path.len() == 2;
        let list = snapshot.acls.get(&node.acl).map(|list| list[0].id.id.as_deref().unwrap());
        assert!(!is_ours || list == Some("127.0.0.1"), "{path:?} {list:?}");
    }
    // A replayed create contains its own access control list, which replaces the one in the
    // snapshot.
    let mut replica = restored(&bytes, id.zxid, &[]);
    replica.replay(&Logged::read(&world.log[1]).unwrap());
    assert_eq!(replica.tree.node(b"/a").unwrap().acl, AclId::OPEN);
}

/// Apache's server writes such a snapshot with `zookeeper.digest.enabled=false`.
#[test]
fn snapshot_without_a_digest_is_accepted() {
    let mut world = World::new();
    every_kind_of_write(&mut world);
    let id = world.core.replica.begin_snapshot();
    let mut bytes = Vec::new();
    while world.core.replica.snapshot_piece(id, 1000, &mut bytes) == Some(true) {}
    let mut seal = crate::core::log::snapshot::Seal::new();
    seal.note(&bytes);
    bytes.append(&mut seal.tail_without_digest(id.zxid));
    let snapshot = Snapshot::read(&bytes).unwrap();
    assert_eq!((snapshot.digest, snapshot.last_processed), (None, Some(id.zxid)));
    assert_eq!(restored(&bytes, id.zxid, &[]).tree.len(), world.core.replica.tree.len());
}

/// Apache's server writes access control lists first, and applies transactions while it writes the
/// nodes. Until the log is read, no client can access the node.
#[test]
fn missing_acl_in_a_snapshot_is_restored_from_the_log() {
    let mut world = World::new();
    let c = world.connect();
    let before = world.core.replica.last_processed;
    world.create(c, "/a");
    let list = acl(Perms::ALL, "ip", "127.0.0.1");
    assert_eq!(world.error(c, OpCode::SetAcl, &set_acl("/a", list, -1)), ErrorCode::Ok);
    let bytes = world.core.replica.snapshot();
    let mut snapshot = Snapshot::read(&bytes).unwrap();
    snapshot.acls.clear();
    let mut replica = Replica::from_snapshot(Settings::fixed(), &snapshot, before).unwrap();
    let list = |replica: &Replica| {
        let id = replica.tree.node(b"/a").unwrap().acl;
        format!("{:?}", replica.tree.acls.list(id))
    };
    assert_ne!(list(&replica), list(&world.core.replica));
    for entry in &world.log {
        replica.replay(&Logged::read(entry).unwrap());
    }
    assert_eq!(list(&replica), list(&world.core.replica));
}

/// This can happen if the server that wrote the snapshot applied transactions in the meantime:
/// another session has recreated a node of the closed session, and created children below it.
#[test]
fn closing_a_session_deletes_the_children_of_its_nodes() {
    let mut world = World::new();
    let c = world.connect();
    for path in ["/e", "/e/x", "/e/x/y"] {
        world.create(c, path);
    }
    let zxid = Zxid(world.core.replica.last_processed.0 + 1);
    let mut out = Outbox::default();
    world.core.replica.applier(zxid, 0, &mut out).close_session(&[b"/e".as_slice().into()]);
    assert!(world.core.replica.tree.node(b"/e/x/y").is_none());
    world.create(c, "/e");
    world.create(c, "/e/x");
    world.delete(c, "/e/x");
}

/// ZOOKEEPER-1208 and 1496: an ephemeral node was created after its session had ended, and was
/// never deleted.
#[test]
fn session_that_is_being_closed_cannot_create_nodes() {
    let mut world = World::new();
    let c = world.connect();
    let empty = World::new().core.replica.snapshot();
    world.slow_disk = true;
    world.send(c, OpCode::Create.code(), &create("/before", 1));
    world.frame(c, &request(Xid(1), OpCode::CloseSession.code(), &Empty));
    world.send(c, OpCode::Create.code(), &create("/behind", 1));
    world.persist();
    assert!(world.core.replica.ephemeral_views().is_empty());
    let replayed = restored(&empty, Zxid::ZERO, &world.log);
    assert_eq!(replayed.tree.len(), 4);
    assert_eq!(replayed.last_processed, Zxid(3));
}

/// ZOOKEEPER-2623: Apache's servers cannot start if their log contains such a transaction. A client
/// can request a check only in a multi.
#[test]
fn log_with_a_check_transaction_is_accepted() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let count = world.log.len();
    let check = CheckVersionRequest { path: "/a".into(), version: Version(0) };
    let answer = world.call(c, OpCode::Check, &check);
    assert_eq!(answer.header.error, ErrorCode::Unimplemented);
    assert_eq!(world.log.len(), count);
    let mut entry = Vec::new();
    for long in [1, 0, 3, 10] {
        if long == 0 { 0_i32.encode(&mut entry) } else { i64::encode(&long, &mut entry) }
    }
    OpCode::Check.code().encode(&mut entry);
    check.encode(&mut entry);
    world.core.replica.replay(&Logged::read(&entry).unwrap());
    assert_eq!(world.core.replica.last_processed, Zxid(3));
}

/// ZOOKEEPER-4743: no write results in version -1, which means any version, and files keep versions
/// that have wrapped around.
#[test]
fn node_version_that_has_wrapped_around_is_restored() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    let bytes = world.core.replica.snapshot();
    let mut snapshot = Snapshot::read(&bytes).unwrap();
    snapshot.digest = None;
    snapshot.nodes.iter_mut().for_each(|(_, node)| node.stat.version = -2);
    world.core.replica = Replica::from_snapshot(Settings::fixed(), &snapshot, Zxid(2)).unwrap();
    world.log.clear();
    let c = world.connect();
    assert_eq!(world.set_data(c, "/a", b"x").version, Version(0));
    let replica = restored(&bytes, Zxid(2), &world.log);
    assert_eq!(replica.tree.node(b"/a").unwrap().version, 0);
}

proptest! {
    /// This must hold for any operations and for a snapshot at any point.
    #[test]
    fn server_is_restored_after_random_writes(
        steps in prop::collection::vec((0_u8..5, 0_usize..6), 1..60),
        snapshot_at in 0_usize..60,
    ) {
        const PATHS: [&str; 6] = ["/a", "/a/b", "/a/c", "/d", "/d/e", "/a/b/f"];
        let mut world = World::new();
        let mut c = world.connect();
        let (mut snapshot, mut zxid) = (world.core.replica.snapshot(), world.core.replica.last_processed);
        let mut from = world.log.len();
        for (i, (what, path)) in steps.into_iter().enumerate() {
            if i == snapshot_at {
                (snapshot, zxid) = (world.core.replica.snapshot(), world.core.replica.last_processed);
                from = world.log.len();
            }
            match what {
                0 => _ = world.create_mode(c, PATHS[path], 0),
                1 => _ = world.create_mode(c, PATHS[path], i32::from(path > 3)),
                2 => _ = world.error(c, OpCode::SetData, &set_data(PATHS[path], b"x", -1)),
                3 => _ = world.delete(c, PATHS[path]),
                _ if path == 0 => {
                    world.frame(c, &request(Xid(1), OpCode::CloseSession.code(), &Empty));
                    c = world.connect();
                }
                _ => {
                    let list = acl(Perms::ALL, "ip", "127.0.0.1");
                    world.error(c, OpCode::SetAcl, &set_acl(PATHS[path], list, -1));
                }
            }
        }
        let mut replica = restored(&snapshot, zxid, &world.log[from..]);
        prop_assert_eq!(replica.last_processed, world.core.replica.last_processed);
        prop_assert_eq!(replica.ephemeral_views(), world.core.replica.ephemeral_views());
        prop_assert_eq!(replica.tree.len(), world.core.replica.tree.len());
        prop_assert_eq!(digest(&mut replica), digest(&mut world.core.replica));
        prop_assert_eq!(replica.session_views().len(), world.core.replica.session_views().len());
    }
}

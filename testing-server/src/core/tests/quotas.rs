//! Tests of quotas: the computation of usage, and the enforcement of hard limits.

use znode::__private::proto::multi::{MultiResponse, MultiResult};

use super::*;

fn enforcing() -> World {
    World::with(Settings::with_rules(|rules| rules.enforce_quota = true))
}

fn set_quota(world: &mut World, conn: ConnId, path: &str, limits: &str) {
    let at = format!("/zookeeper/quota{path}");
    for (slash, _) in at.match_indices('/').skip(3) {
        world.create_mode(conn, &at[..slash], 0).ok();
    }
    world.create_mode(conn, &at, 0).ok();
    let limits_node = format!("{at}/zookeeper_limits");
    assert_eq!(create_with(world, conn, &limits_node, Some(limits.as_bytes())), ErrorCode::Ok);
    let usage = format!("{at}/zookeeper_stats");
    assert_eq!(create_with(world, conn, &usage, Some(b"")), ErrorCode::Ok);
}

fn create_with(world: &mut World, conn: ConnId, path: &str, data: Option<&[u8]>) -> ErrorCode {
    world.error(conn, OpCode::Create, &CreateRequest { data, ..create(path, 0) })
}

fn usage(world: &mut World, conn: ConnId, path: &str) -> String {
    let at = format!("/zookeeper/quota{path}/zookeeper_stats");
    let answer = world.call(conn, OpCode::GetData, &read(&at, false));
    let data = answer.read::<DataReply<'_>>().data.unwrap().to_vec();
    String::from_utf8(data).unwrap()
}

/// The usage is computed for the first time when the quota is set.
#[test]
fn quota_usage_is_updated_by_every_write() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    world.create(c, "/a/b");
    set_quota(&mut world, c, "/a", "count=1,bytes=1");
    assert_eq!(usage(&mut world, c, "/a"), "count=2,bytes=8");
    world.create(c, "/a/c");
    assert_eq!(usage(&mut world, c, "/a"), "count=3,bytes=12");
    world.set_data(c, "/a/c", b"longer than before");
    assert_eq!(usage(&mut world, c, "/a"), "count=3,bytes=26");
    world.delete(c, "/a/c");
    assert_eq!(usage(&mut world, c, "/a"), "count=2,bytes=8");
}

/// Such an update also changes no zxid and no version of a node.
#[test]
fn update_of_quota_usage_triggers_no_watch() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    set_quota(&mut world, c, "/a", "count=100,bytes=-1");
    let at = "/zookeeper/quota/a/zookeeper_stats";
    world.call(c, OpCode::GetData, &read(at, true));
    let before = world.stat(c, at).unwrap();
    for n in 0..10 {
        world.create(c, &format!("/a/{n}"));
    }
    let after = world.stat(c, at).unwrap();
    assert_eq!(after.data_length, before.data_length + 2);
    assert_eq!(Stat { data_length: before.data_length, ..after }, before);
    assert!(world.events(c).is_empty());
}

#[test]
fn only_hard_limits_of_a_quota_refuse_writes() {
    let mut world = enforcing();
    let c = world.connect();
    world.create(c, "/a");
    set_quota(&mut world, c, "/a", "count=1,bytes=1=;byteHardLimit=12;countHardLimit=3");
    world.create(c, "/a/b");
    world.create(c, "/a/c");
    assert_eq!(world.create_mode(c, "/a/d", 0), Err(ErrorCode::QuotaExceeded));
    assert_eq!(world.create_mode(c, "/a/b", 0), Err(ErrorCode::NodeExists), "checked first");
    let longer = set_data("/a/b", b"12345", 7);
    assert_eq!(world.error(c, OpCode::SetData, &longer), ErrorCode::QuotaExceeded);
    let as_long = set_data("/a/b", b"1234", 7);
    assert_eq!(world.error(c, OpCode::SetData, &as_long), ErrorCode::BadVersion, "checked later");
    world.delete(c, "/a/c");
    world.create(c, "/a/d");
}

/// Without `enforceQuota=true`, all quotas are disabled. A single quota is disabled if its node
/// `zookeeper_limits` is missing.
#[test]
fn disabled_quota_has_no_effect() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    set_quota(&mut world, c, "/a", "count=1,bytes=1=;byteHardLimit=1;countHardLimit=1");
    world.create(c, "/a/b");

    let mut world = enforcing();
    let c = world.connect();
    world.create(c, "/a");
    set_quota(&mut world, c, "/a", "count=1,bytes=1=;countHardLimit=1");
    assert_eq!(world.create_mode(c, "/a/b", 0), Err(ErrorCode::QuotaExceeded));
    world.delete(c, "/zookeeper/quota/a/zookeeper_limits");
    world.create(c, "/a/b");
}

#[test]
fn only_the_quota_closest_to_a_node_applies() {
    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/a");
    world.create(c, "/a/b");
    set_quota(&mut world, c, "/a", "count=9,bytes=9");
    set_quota(&mut world, c, "/a/b", "count=9,bytes=9");
    world.create(c, "/a/b/c");
    assert_eq!(usage(&mut world, c, "/a"), "count=2,bytes=8");
    assert_eq!(usage(&mut world, c, "/a/b"), "count=2,bytes=8");
}

#[test]
fn malformed_text_of_a_quota_is_refused() {
    const ACCEPTED: [&str; 7] = [
        "",
        "count=500,bytes=-1",
        "count=1=2",
        "count==2",
        "other=1",
        "count=1;,bytes=2,",
        "count=500,bytes=-1=;byteHardLimit=1073741824;countHardLimit=-1",
    ];
    const REFUSED: [&str; 7] = [
        "junk",
        "count=x",
        "count=",
        "=1",
        "count= 1",
        ",count=1",
        "count=18446744073709551615,bytes=-1",
    ];

    let mut world = World::new();
    let c = world.connect();
    world.create(c, "/zookeeper/quota/a");
    for path in ["/zookeeper/quota/a/zookeeper_limits", "/zookeeper/quota/a/zookeeper_stats"] {
        assert_eq!(create_with(&mut world, c, path, None), ErrorCode::BadArguments);
        assert_eq!(create_with(&mut world, c, path, Some(b"junk")), ErrorCode::BadArguments);
        assert_eq!(create_with(&mut world, c, path, Some(b"count=1")), ErrorCode::Ok);

        for (texts, expected) in [(ACCEPTED, ErrorCode::Ok), (REFUSED, ErrorCode::BadArguments)] {
            for text in texts {
                let write = set_data(path, text.as_bytes(), -1);
                assert_eq!(world.error(c, OpCode::SetData, &write), expected, "{path}: {text}");
            }
        }

        let ops = vec![MultiOp::SetData(set_data(path, b"junk", -1))];
        let answer = world.call(c, OpCode::Multi, &MultiRequest { ops });
        let results = answer.read::<MultiResponse<'_>>().results;
        assert_eq!(results, [MultiResult::Error(ErrorCode::BadArguments)]);
    }
}

#[test]
fn quota_of_the_root_is_refused() {
    let mut world = World::new();
    let c = world.connect();
    for name in ["zookeeper_limits", "zookeeper_stats"] {
        let path = format!("/zookeeper/quota/{name}");
        assert_eq!(create_with(&mut world, c, &path, Some(b"count=1")), ErrorCode::BadArguments);
        // Elsewhere, the name has no meaning.
        world.create(c, &format!("/{name}"));
    }
}

//! Tests of how the server imitates older versions of ZooKeeper.

use super::*;
use crate::core::server_version::ServerVersion;

#[test]
fn server_refuses_operations_of_newer_versions() {
    for (version, unknown) in [
        (ServerVersion::V3_4, vec![OpCode::Create2, OpCode::CreateTtl, OpCode::RemoveWatches]),
        (ServerVersion::V3_5, vec![OpCode::AddWatch, OpCode::MultiRead, OpCode::SetWatches2]),
        (ServerVersion::V3_6, vec![OpCode::WhoAmI]),
        (ServerVersion::V3_9, vec![]),
    ] {
        let mut world = World::with(Settings::with_rules(|rules| rules.server_version = version));
        for op in unknown {
            let c = world.connect();
            assert_eq!(world.error(c, op, &create("/a", 0)), ErrorCode::Unimplemented, "{op:?}");
            assert!(world.is_closed(c));
        }
        let c = world.connect();
        world.create(c, "/a");
        let knows_it = version >= ServerVersion::V3_5;
        let ops = vec![MultiOp::Create(OpCode::Create2, create("/b", 0))];
        let answer = world.call(c, OpCode::Multi, &MultiRequest { ops });
        let expected = if knows_it { ErrorCode::Ok } else { ErrorCode::MarshallingError };
        assert_eq!(answer.header.error, expected, "{version:?}");
        assert_eq!(world.stat(c, "/b").is_some(), knows_it);
    }
}

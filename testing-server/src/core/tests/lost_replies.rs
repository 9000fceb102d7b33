//! Tests of replies that are lost after the commit.

use super::*;
use crate::core::lost_replies::LostReplyRule;

impl World {
    fn lose(&mut self, op: Option<OpCode>, path: Option<&str>, skip_count: u32) {
        let path = path.map(|path| path.as_bytes().into());
        self.out.losses.add(LostReplyRule { op, path, skip_count });
    }
}

/// Only the reply to the chosen write is lost. The write is executed.
#[test]
fn lost_reply_closes_the_connection() {
    let mut world = World::new();
    let (c, session, password) = world.connect_for(10_000);
    let other = world.connect();
    world.lose(Some(OpCode::Create), Some("/a/n-"), 1);
    world.create(c, "/a");
    // A failed request has changed nothing, so it is not counted.
    assert_eq!(world.error(c, OpCode::Delete, &delete("/a/n-", -1)), ErrorCode::NoNode);
    world.create_mode(c, "/a/n-", 2).unwrap();
    world.call(other, OpCode::GetChildren, &read("/a", true));
    world.send(c, OpCode::Create.code(), &create("/a/n-", 2));
    assert!(world.is_closed(c) && world.take(c).is_none());
    assert_eq!(world.children(other, "/a").len(), 2, "the write was executed");
    assert_eq!(world.out.losses.count(), 1);
    // The session continues, and the next request gets its reply.
    let again = world.accept();
    world.handshake(again, &hello(10_000, session, &password));
    assert_eq!(world.connect_response(again).0, session);
    world.create_mode(again, "/a/n-", 2).unwrap();
    assert!(world.core.replica.watch_views().is_empty());
}

#[test]
fn write_is_committed_before_its_reply_is_lost() {
    let mut world = World::new();
    let (c, other) = (world.connect(), world.connect());
    world.slow_disk = true;
    world.lose(None, Some("/b"), 0);
    world.send(c, OpCode::Create.code(), &create("/a", 0));
    let ops =
        vec![MultiOp::Create(OpCode::Create, create("/b", 0)), MultiOp::Delete(delete("/a", -1))];
    world.send(c, OpCode::Multi.code(), &MultiRequest { ops });
    world.send(c, OpCode::Exists.code(), &read("/b", false));
    assert!(!world.is_closed(c));
    world.slow_disk = false;
    world.persist();
    assert!(world.is_closed(c));
    assert_eq!(world.take(c).map(|answer| answer.header.error), Some(ErrorCode::Ok), "/a");
    assert!(world.take(c).is_none(), "no reply after the lost one");
    assert!(world.stat(other, "/b").is_some() && world.stat(other, "/a").is_none());
}

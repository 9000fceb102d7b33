//! Tests of closing sessions that have more ephemeral nodes than one transaction deletes.

use super::*;
use crate::core::pipeline::prepare::owned_nodes::CLOSE_COUNT_MAX;

/// Returns a server with two clients. The first client owns this number of ephemeral nodes below
/// `/p`.
fn start(nodes: usize) -> (World, ConnId, ConnId) {
    let mut world = World::new();
    let (c, other) = (world.connect(), world.connect());
    world.create(other, "/p");
    own(&mut world, c, nodes);
    (world, c, other)
}

fn own(world: &mut World, c: ConnId, nodes: usize) {
    for number in 0..nodes {
        world.create_mode(c, &format!("/p/{number:05}"), 1).unwrap();
    }
}

/// Lets time pass until the server has something to do.
fn pass_to_deadline(world: &mut World) {
    world.pass(world.core.next_deadline().since(world.now));
}

#[test]
fn closing_a_session_with_many_nodes_does_not_delay_other_clients() {
    let (mut world, c, other) = start(3 * CLOSE_COUNT_MAX);
    let xid = world.send(c, OpCode::CloseSession.code(), &Empty);
    for left in [2, 1] {
        assert_eq!(world.children(other, "/p").len(), left * CLOSE_COUNT_MAX);
        assert_eq!((world.take(c), world.is_closed(c)), (None, false));
        pass_to_deadline(&mut world);
    }
    assert!(world.children(other, "/p").is_empty());
    assert_eq!(world.take(c).unwrap().header.xid, xid);
    assert!(world.is_closed(c));
    assert_eq!(world.core.replica.session_views().len(), 1);
}

#[test]
fn session_that_is_closing_cannot_be_resumed() {
    let (mut world, other, _) = start(0);
    let (c, session, password) = world.connect_for(10_000);
    own(&mut world, c, CLOSE_COUNT_MAX + 1);
    world.send(c, OpCode::CloseSession.code(), &Empty);
    assert_eq!(world.children(other, "/p").len(), 1);
    let again = world.accept();
    world.handshake(again, &hello(10_000, session, &password));
    // The client would take an answer for the end of the session, and one node still exists.
    assert_eq!((world.take_frame(again), world.is_closed(again)), (None, true));
    pass_to_deadline(&mut world);
    assert!(world.children(other, "/p").is_empty());
    let again = world.accept();
    world.handshake(again, &hello(10_000, session, &password));
    assert_eq!(world.connect_response(again).0, SessionId::NONE);
}

/// Tests expect that the session has ended when `TestingServer::expire` returns.
#[test]
fn expire_method_closes_a_session_in_one_step() {
    let (mut world, other, _) = start(0);
    let (c, session, _) = world.connect_for(10_000);
    own(&mut world, c, 2 * CLOSE_COUNT_MAX + 1);
    world.step(Input::Expire(session));
    assert!(world.is_closed(c));
    assert!(world.children(other, "/p").is_empty());
}

/// Another session has recreated a node of the closing session at the same path.
#[test]
fn closing_a_session_keeps_the_nodes_of_other_sessions() {
    let (mut world, c, other) = start(2 * CLOSE_COUNT_MAX);
    world.send(c, OpCode::CloseSession.code(), &Empty);
    let name = world.children(other, "/p").pop().unwrap();
    let path = format!("/p/{name}");
    world.delete(other, &path);
    world.create_mode(other, &path, 1).unwrap();
    while !world.is_closed(c) {
        pass_to_deadline(&mut world);
    }
    assert_eq!(world.children(other, "/p"), [name]);
}

#[test]
fn session_with_few_ephemeral_nodes_is_closed_in_one_transaction() {
    let (mut world, c, _) = start(CLOSE_COUNT_MAX);
    let before = world.core.replica.last_processed;
    world.send(c, OpCode::CloseSession.code(), &Empty);
    assert!(world.is_closed(c));
    assert_eq!(world.core.replica.last_processed, Zxid(before.0 + 1));
}

//! Tests of sessions: open, resume, refuse, expire and close.

use super::super::settings::{CONNECTIONS_MAX, HANDSHAKE_TIMEOUT};
use super::*;
use crate::core::admin::Word;
use crate::core::input::FileSizes;
use crate::core::log::snapshot::Snapshot;
use crate::core::session::identity::password;

/// The password depends on the session id, and opening a session uses a zxid.
#[test]
fn new_session_gets_the_next_session_id() {
    let mut world = World::new();
    let (c, session, secret) = world.connect_for(10_000);
    assert_eq!(session.0 >> 56, 1);
    assert_eq!(secret, password(session));
    assert_eq!(world.call(c, OpCode::Exists, &read("/", false)).header.zxid, Zxid(1));
    let (_, next, _) = world.connect_for(10_000);
    assert_eq!(next.0, session.0 + 1);
}

#[test]
fn requested_session_timeout_is_limited_to_the_configured_range() {
    let mut world = World::new();
    for (asked, granted) in [(-5, 200), (0, 200), (300, 300), (i32::MAX, 60_000)] {
        let c = world.accept();
        world.handshake(c, &hello(asked, SessionId::NONE, &[]));
        assert_eq!(world.connect_response(c).1, granted);
    }
}

/// The connect response contains the read-only field only if the connect request does.
#[test]
fn old_clients_get_no_read_only_field() {
    // ZOOKEEPER-4814
    let mut world = World::new();
    for (read_only, len) in [(None, 36), (Some(false), 37), (Some(true), 37)] {
        let c = world.accept();
        world.handshake(c, &ConnectRequest { read_only, ..hello(1000, SessionId::NONE, &[]) });
        assert_eq!(world.take_frame(c).unwrap().len(), len);
    }
}

#[test]
fn resuming_a_session_closes_its_old_connection() {
    let mut world = World::new();
    let (old, session, secret) = world.connect_for(10_000);
    world.create_mode(old, "/e", 1).unwrap();
    let new = world.accept();
    world.handshake(new, &hello(20_000, session, &secret));
    assert_eq!(world.connect_response(new), (session, 20_000, secret));
    assert!(world.is_closed(old));
    assert!(world.stat(new, "/e").is_some());
    // Requests that still arrive on the old connection are ignored.
    world.send(old, OpCode::Delete.code(), &delete("/e", -1));
    assert!(world.stat(new, "/e").is_some());
}

/// The response contains zeros instead of a session id, a timeout and a password.
#[test]
fn client_with_a_wrong_session_password_gets_no_session() {
    let mut world = World::new();
    let (old, session, _) = world.connect_for(10_000);
    for (session, secret) in [(session, [7; 16]), (SessionId(99), password(SessionId(99)))] {
        let c = world.accept();
        world.handshake(c, &hello(10_000, session, &secret));
        assert_eq!(world.connect_response(c), (SessionId::NONE, 0, vec![0; 16]));
        assert!(world.is_closed(c));
    }
    assert!(!world.is_closed(old));
    assert!(world.stat(old, "/").is_some());
}

#[test]
fn client_that_has_seen_newer_data_than_the_server_is_disconnected() {
    let mut world = World::new();
    let c = world.accept();
    let request = ConnectRequest { last_zxid_seen: Zxid(1), ..hello(1000, SessionId::NONE, &[]) };
    world.handshake(c, &request);
    assert_eq!((world.take_frame(c), world.is_closed(c)), (None, true));
    assert!(world.core.replica.session_views().is_empty());
}

#[test]
fn invalid_handshake_closes_the_connection() {
    let mut world = World::new();
    let c = world.accept();
    world.frame(c, b"GET / HTTP/1.1");
    assert_eq!((world.take_frame(c), world.is_closed(c)), (None, true));
}

#[test]
fn request_without_a_complete_header_closes_the_connection() {
    let mut world = World::new();
    let c = world.connect();
    world.frame(c, &[0; 7]);
    assert!(world.is_closed(c));
}

#[test]
fn silent_client_loses_its_session_and_ephemeral_nodes() {
    let mut world = World::new();
    let (c, session, secret) = world.connect_for(1000);
    world.create_mode(c, "/e", 1).unwrap();
    world.pass(Duration::from_millis(1000));
    assert!(!world.is_closed(c));
    world.pass(Duration::from_millis(100));
    assert_eq!((world.take_frame(c), world.is_closed(c)), (None, true));
    assert!(world.core.replica.node_view("/e").is_none());
    let again = world.accept();
    world.handshake(again, &hello(1000, session, &secret));
    assert_eq!(world.connect_response(again).0, SessionId::NONE);
}

#[test]
fn pings_keep_a_session_alive() {
    let mut world = World::new();
    let (c, ..) = world.connect_for(1000);
    for _ in 0..10 {
        world.pass(Duration::from_millis(900));
        world.frame(c, &request(Xid::PING, OpCode::Ping.code(), &Empty));
        assert!(world.take(c).is_some());
    }
    let deadline = world.core.next_deadline();
    assert!(deadline > world.now && deadline < Moment::NEVER);
}

#[test]
fn session_without_a_connection_expires_after_its_timeout() {
    let mut world = World::new();
    let (c, session, _) = world.connect_for(1000);
    world.create_mode(c, "/e", 1).unwrap();
    world.step(Input::Closed { conn: c });
    let views = world.core.replica.session_views();
    assert_eq!((views[0].id, views[0].connected), (session, false));
    world.pass(Duration::from_millis(1100));
    assert!(world.core.replica.session_views().is_empty());
    assert!(world.core.replica.node_view("/e").is_none());
}

#[test]
fn close_session_is_answered_before_the_connection_closes() {
    let mut world = World::new();
    let c = world.connect();
    world.create_mode(c, "/e", 1).unwrap();
    let answer = world.call(c, OpCode::CloseSession, &Empty);
    assert_eq!((answer.header.error, answer.body.len()), (ErrorCode::Ok, 0));
    assert!(world.is_closed(c));
    assert!(world.core.replica.session_views().is_empty());
}

#[test]
fn create_after_close_session_is_ignored() {
    let mut world = World::new();
    world.slow_disk = true;
    let c = world.accept();
    world.handshake(c, &hello(1000, SessionId::NONE, &[]));
    world.persist();
    world.connect_response(c);
    let closing = world.send(c, OpCode::CloseSession.code(), &Empty);
    world.send(c, OpCode::Create.code(), &create("/e", 1));
    world.persist();
    assert_eq!(world.take(c).unwrap().header.xid, closing);
    assert_eq!(world.take(c), None);
    assert!(world.core.replica.node_view("/e").is_none());
}

#[test]
fn sessions_get_their_full_timeout_after_a_restart() {
    let mut world = World::new();
    let (c, session, secret) = world.connect_for(1000);
    world.create_mode(c, "/e", 1).unwrap();
    world.now += Duration::from_secs(3600);
    world.step(Input::Restart);
    world.pass(Duration::from_millis(1000));
    assert!(world.core.replica.node_view("/e").is_some());
    let again = world.accept();
    world.handshake(again, &hello(1000, session, &secret));
    assert_eq!(world.connect_response(again).0, session);
}

#[test]
fn connection_without_a_session_is_closed() {
    let mut world = World::new();
    let silent = world.accept();
    let c = world.accept();
    world.handshake(c, &hello(60_000, SessionId::NONE, &[]));
    assert_eq!(world.core.next_deadline(), Moment::START + HANDSHAKE_TIMEOUT);
    world.pass(HANDSHAKE_TIMEOUT);
    assert!(world.is_closed(silent));
    assert!(!world.is_closed(c));
    assert!(world.core.next_deadline() > world.now);
}

#[test]
fn connections_above_the_default_limit_are_refused() {
    let mut world = World::new();
    for _ in 0..CONNECTIONS_MAX {
        let conn = world.accept();
        assert!(!world.is_closed(conn));
    }
    let conn = world.accept();
    assert!(world.is_closed(conn));
}

#[test]
fn reply_to_a_four_letter_word_has_no_length_prefix() {
    let mut world = World::new();
    world.connect();
    let c = world.accept();
    world.step(Input::FourLetterWord {
        conn: c,
        word: Word::recognise(*b"srvr").unwrap(),
        sizes: FileSizes::default(),
    });
    let text = String::from_utf8(world.received.remove(&c).unwrap()).unwrap();
    assert!(text.contains("Connections: 2\n"), "{text}");
    assert!(text.contains("Zxid: 0x1\nMode: standalone\nNode count: 5\n"), "{text}");
    assert!(world.is_closed(c));
}

#[test]
fn server_does_not_reuse_session_ids_from_a_received_snapshot() {
    let mut world = World::new();
    let (_, known, _) = world.connect_for(10_000);
    let body = world.core.replica.snapshot_body();
    let snapshot = Snapshot::read_body(&body).unwrap();
    // This server has lost its data, and its clock shows the time of its first start again.
    let mut replica = Replica::new(Settings::fixed());
    replica.adopt(Replica::from_snapshot(Settings::fixed(), &snapshot, Zxid(1)).unwrap());
    assert_eq!(replica.session_ids.next().0, known.0 + 1);
}

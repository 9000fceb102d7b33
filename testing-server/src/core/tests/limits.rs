//! Tests of limits, of settings that permit or forbid operations, and of custom authentication
//! schemes.

use std::net::IpAddr;
use std::sync::Arc;

use super::*;
use crate::core::admin::Word;
use crate::core::auth::{AuthScheme, Identity};
use crate::core::input::FileSizes;

/// Tests the protection against exhaustion.
#[test]
fn connections_above_the_limit_per_address_are_refused() {
    let settings = Settings::with_rules(|rules| rules.connections_per_address_max = Some(2));
    let mut world = World::with(settings);
    let conns = [world.accept(), world.accept(), world.accept()];
    assert_eq!(conns.map(|conn| world.is_closed(conn)), [false, false, true]);
    let from = SocketAddr::from(([127, 0, 0, 2], 7));
    let other = ConnId { slot: 77, generation: 0 };
    world.step(Input::Accepted { conn: other, peer: from });
    assert!(!world.is_closed(other));
    world.step(Input::Closed { conn: conns[0] });
    let again = world.accept();
    assert!(!world.is_closed(again));
}

/// Tests the protection against exhaustion.
#[test]
fn connections_above_the_limit_per_server_are_refused() {
    let mut world = World::with(Settings::with_rules(|rules| rules.connections_max = 1));
    let conns = [world.accept(), world.accept()];
    assert_eq!(conns.map(|conn| world.is_closed(conn)), [false, true]);
}

/// Tests the protection against exhaustion.
#[test]
fn connection_throttle_limits_how_fast_sessions_are_opened() {
    let mut world = World::with(Settings::with_rules(|rules| {
        rules.connection_throttle.tokens_max = 2;
        rules.connection_throttle.fill_time_ms = 1000;
    }));
    let sessions = [world.connect(), world.connect()];
    let refused = world.accept();
    world.handshake(refused, &hello(10_000, SessionId::NONE, &[]));
    assert_eq!(
        [sessions[0], sessions[1], refused].map(|c| world.is_closed(c)),
        [false, false, true]
    );
    world.pass(Duration::from_millis(1500));
    world.connect();
}

#[test]
fn every_operation_is_allowed_if_acls_are_skipped() {
    let mut world = World::with(Settings::with_rules(|rules| rules.skip_acl = true));
    let c = world.connect();
    world.create(c, "/a");
    let nobody = set_acl("/a", acl(Perms::READ, "digest", "a:b"), -1);
    assert_eq!(world.error(c, OpCode::SetAcl, &nobody), ErrorCode::Ok);
    world.set_data(c, "/a", b"x");
}

/// Tests the protection against exhaustion. The limit applies to the total length of waiting
/// large requests from all clients.
#[test]
fn connection_is_closed_if_too_many_large_requests_are_waiting() {
    let settings = Settings::with_rules(|rules| {
        rules.large_request_threshold = Some(1000);
        rules.large_request_bytes_max = 5000;
    });
    let mut world = World::with(settings);
    let (c, d) = (world.connect(), world.connect());
    world.create(c, "/a");
    world.slow_disk = true;
    let large = [0; 3000];
    for conn in [c, d] {
        world.send(conn, OpCode::SetData.code(), &set_data("/a", b"small", -1));
        world.send(conn, OpCode::SetData.code(), &set_data("/a", &large, -1));
    }
    assert_eq!([c, d].map(|conn| world.is_closed(conn)), [false, true]);
    world.persist();
    world.send(c, OpCode::SetData.code(), &set_data("/a", &large, -1));
    assert!(!world.is_closed(c), "answered requests no longer count");
    world.send(c, OpCode::SetData.code(), &set_data("/a", &[0; 6000], -1));
    assert!(world.is_closed(c));
}

/// A scheme that accepts every client that sends the password.
#[derive(Debug)]
struct Password;

impl AuthScheme for Password {
    fn name(&self) -> &str {
        "word"
    }

    fn authenticate(&self, _peer: IpAddr, auth: Option<&[u8]>) -> Option<Vec<Identity>> {
        (auth == Some(b"sesame")).then(|| vec![Identity::new("word", "friend")])
    }

    fn is_valid(&self, id: &str) -> bool {
        id == "friend"
    }

    fn matches(&self, id: &str, named: &str) -> bool {
        id == named
    }

    fn is_authenticated(&self) -> bool {
        true
    }
}

#[test]
fn server_accepts_credentials_of_a_custom_scheme() {
    let mut world =
        World::with(Settings::with_rules(|rules| rules.schemes = vec![Arc::new(Password)]));
    let (c, stranger) = (world.connect(), world.connect());
    assert_eq!(world.add_auth(c, "word", b"sesame"), ErrorCode::Ok);
    assert_eq!(world.add_auth(stranger, "word", b"please"), ErrorCode::AuthFailed);
    assert!(world.is_closed(stranger));
    let stranger = world.connect();
    let friends =
        CreateRequest { acl: Some(acl(Perms::ALL, "word", "friend")), ..create("/friends", 0) };
    assert_eq!(world.error(c, OpCode::Create, &friends), ErrorCode::Ok);
    assert_eq!(world.error(stranger, OpCode::GetData, &read("/friends", false)), ErrorCode::NoAuth);
    assert_eq!(world.error(c, OpCode::GetData, &read("/friends", false)), ErrorCode::Ok);
    let foes = set_acl("/friends", acl(Perms::ALL, "word", "foe"), -1);
    assert_eq!(world.error(c, OpCode::SetAcl, &foes), ErrorCode::InvalidAcl);
}

fn ask(world: &mut World, word: [u8; 4]) -> String {
    let conn = world.accept();
    world.step(Input::FourLetterWord {
        conn,
        word: Word::recognise(word).unwrap(),
        sizes: FileSizes::default(),
    });
    assert!(world.is_closed(conn));
    String::from_utf8(world.take_bytes(conn)).unwrap()
}

#[test]
fn four_letter_words_report_the_current_state_of_the_server() {
    let mut world = World::new();
    let c = world.connect();
    world.create_mode(c, "/eph", 1).unwrap();
    world.call(c, OpCode::GetData, &read("/eph", true));
    world.slow_disk = true;
    world.send(c, OpCode::SetData.code(), &set_data("/eph", b"x", -1));
    world.now += Duration::from_millis(12);
    world.persist();
    let srvr = ask(&mut world, *b"srvr");
    // The received frames are the connect request, three requests and the word itself. The sent
    // frames are the connect response, three replies and one event.
    assert!(srvr.contains("Latency min/avg/max: 0/3.0/12\nReceived: 5\nSent: 5\n"), "{srvr}");
    assert!(srvr.contains("Zxid: 0x3\nMode: standalone\nNode count: 6\n"), "{srvr}");
    let cons = ask(&mut world, *b"cons");
    assert!(cons.contains("(queued=0,recved=4,sent=5,sid=0x"), "{cons}");
    assert!(cons.contains(",lop=SETD,") && cons.contains(",maxlat=12)\n"), "{cons}");
    assert!(ask(&mut world, *b"dump").contains("Sessions with Ephemerals (1):\n0x"));
    world.call(c, OpCode::Exists, &read("/eph", true));
    assert_eq!(ask(&mut world, *b"wchs"), "1 connections watching 1 paths\nTotal watches:1\n");
    assert!(ask(&mut world, *b"wchp").starts_with("/eph\n\t0x"));
    assert!(ask(&mut world, *b"mntr").contains("zk_ephemerals_count\t1\n"));
    ask(&mut world, *b"srst");
    assert!(ask(&mut world, *b"srvr").contains("Received: 1\n"));
}

#[test]
fn four_letter_words_outside_the_whitelist_are_refused() {
    let settings =
        Settings { words: crate::core::admin::Whitelist::parse(""), ..Settings::fixed() };
    let mut world = World::with(settings);
    let refused = "wchs is not executed because it is not in the whitelist.\n";
    assert_eq!(ask(&mut world, *b"wchs"), refused);
    assert!(ask(&mut world, *b"srvr").starts_with("Zookeeper version: 3.9"));
}

#[test]
fn replies_to_isro_and_ruok_have_no_newline() {
    let mut world = World::new();
    assert_eq!(ask(&mut world, *b"isro"), "rw");
    assert_eq!(ask(&mut world, *b"ruok"), "imok");
}

//! Fuzz targets for the input of clients and operators.

use std::time::Duration;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::requests::{
    AddWatchRequest, CheckVersionRequest, CreateRequest, CreateTtlRequest, DeleteRequest,
    PathRequest, ReadRequest, SetAclRequest, SetDataRequest,
};
use znode::__private::proto::{
    AclRecord, ConnectRequest, Decoder, ErrorCode, FRAME_LEN_MAX, JutePut, OpCode, Perms,
    RequestHeader, Version, Xid,
};

use super::Choices;
use super::world::{World, assert_frames, hello, request};
use crate::core::auth::sasl::SaslState;
use crate::core::auth::{x500, x509};
use crate::core::input::{ConnId, FileSizes, Input};
use crate::io::framing::{Next, next};

/// The paths in requests. There are only a few, so that requests often affect the same nodes.
const PATHS: [&str; 11] = [
    "/a",
    "/a/b",
    "/a/b/c",
    "/d",
    "/d/e",
    "/",
    "/zookeeper/quota/a",
    "/a/s-",
    "a//",
    "/zookeeper",
    "",
];

/// Any bytes on a connection. The first byte selects whether the connection has a session.
pub(super) fn frames(bytes: &[u8]) {
    let mut from = Choices(bytes);
    let mut world = World::new();
    let has_session = from.byte() % 2 == 1;
    let conn = if has_session { world.connect() } else { world.accept() };
    world.slow_disk = from.byte() % 2 == 1;

    let mut is_first_frame = !has_session;
    let mut rest = from.0;
    loop {
        match next(rest, is_first_frame, FRAME_LEN_MAX) {
            Next::Frame(frame, behind) => {
                world.frame(conn, frame);
                is_first_frame = false;
                rest = behind;
            }
            Next::Word(word) => {
                world.step(Input::FourLetterWord { conn, word, sizes: FileSizes::default() });
                // The answer is text and not a frame.
                world.take(conn);
                break;
            }
            Next::Incomplete => break,
            Next::Broken => {
                world.step(Input::Closed { conn });
                break;
            }
        }
    }

    world.check();
}

/// Valid requests from three clients. The disk is sometimes slow.
pub(super) fn requests(bytes: &[u8]) {
    let mut from = Choices(bytes);
    let mut world = World::new();
    let mut clients = [world.connect(), world.connect(), world.connect()];

    let mut xid = 0;
    while !from.is_empty() && xid < 200 {
        xid += 1;
        let index = usize::from(from.byte()) % clients.len();
        match from.byte() % 24 {
            20 => world.slow_disk = true,
            21 => {
                world.slow_disk = false;
                world.persist();
            }
            22 => world.pass(Duration::from_millis(from.number() as u64 % 1000)),
            23 => {
                world.step(Input::Closed { conn: clients[index] });
                clients[index] = world.connect();
            }
            kind => one_request(&mut world, clients[index], Xid(xid), kind, &mut from),
        }

        // A new session needs the disk.
        if world.is_closed(clients[index]) {
            world.slow_disk = false;
            world.persist();
            clients[index] = world.connect();
        }
    }

    world.check();
}

fn one_request(world: &mut World, conn: ConnId, xid: Xid, kind: u8, from: &mut Choices<'_>) {
    let path = from.of(&PATHS);
    let version = Version(i32::from(from.byte() % 5) - 1);
    let len = usize::from(from.byte() % 16);
    let data = Some(from.take(len));
    let watch = version.0 == 0;
    let read = ReadRequest { path: path.into(), watch };

    let frame = match kind {
        0..=3 => {
            let op = from.of(&[OpCode::Create, OpCode::Create2, OpCode::CreateContainer]);
            request(xid, op, &create(path, data, from))
        }
        4 => {
            let CreateRequest { path, data, acl, flags } = create(path, data, from);
            let ttl_ms = i64::from(from.byte()) - 2;
            let body = CreateTtlRequest { path, data, acl, flags, ttl_ms };
            request(xid, OpCode::CreateTtl, &body)
        }
        5 | 6 => request(xid, OpCode::Delete, &DeleteRequest { path: path.into(), version }),
        7 | 8 => {
            request(xid, OpCode::SetData, &SetDataRequest { path: path.into(), data, version })
        }
        9 => {
            let acl = acl(from);
            request(xid, OpCode::SetAcl, &SetAclRequest { path: path.into(), acl, version })
        }
        10 => request(xid, OpCode::GetData, &read),
        11 => request(xid, OpCode::Exists, &read),
        12 => request(xid, OpCode::GetChildren2, &read),
        13 => request(xid, OpCode::GetAcl, &PathRequest { path: Some(path.into()) }),
        14 => {
            let mode = i32::from(from.byte() % 3);
            request(xid, OpCode::AddWatch, &AddWatchRequest { path: path.into(), mode })
        }
        15 => request(xid, OpCode::GetAllChildrenNumber, &PathRequest { path: Some(path.into()) }),
        16 => request(xid, OpCode::GetEphemerals, &PathRequest { path: Some(path.into()) }),
        17 => request(xid, OpCode::CloseSession, &Nothing),
        _ => request(xid, OpCode::Multi, &some_multi(from)),
    };
    world.frame(conn, &frame);
}

fn create<'a>(path: &'a str, data: Option<&'a [u8]>, from: &mut Choices<'_>) -> CreateRequest<'a> {
    let flags = i32::from(from.byte() % 8);
    CreateRequest { path: path.into(), data, acl: acl(from), flags }
}

fn acl(from: &mut Choices<'_>) -> Option<Vec<AclRecord<'static>>> {
    let (scheme, id) = from.of(&[
        ("world", "anyone"),
        ("world", "anyone"),
        ("auth", ""),
        ("ip", "127.0.0.1"),
        ("ip", "10.0.0.0/8"),
        ("digest", "user:hash"),
        ("sasl", "bob"),
        ("x509", "CN=bob"),
        ("none", ""),
    ]);
    let perms =
        if from.byte().is_multiple_of(4) { Perms(i32::from(from.byte())) } else { Perms::ALL };
    Some(vec![AclRecord::new(perms, scheme, id)])
}

fn some_multi<'a>(from: &mut Choices<'a>) -> MultiRequest<'a> {
    let count = from.byte() % 6;
    let ops = (0..count).map(|_| {
        let kind = from.byte() % 5;
        let path = from.of(&PATHS);
        let version = Version(i32::from(from.byte() % 4) - 1);
        let len = usize::from(from.byte() % 8);
        let data = Some(from.take(len));
        match kind {
            0 | 1 => {
                let op = from.of(&[OpCode::Create, OpCode::Create2, OpCode::CreateContainer]);
                MultiOp::Create(op, create(path, data, from))
            }
            2 => MultiOp::Delete(DeleteRequest { path: path.into(), version }),
            3 => MultiOp::SetData(SetDataRequest { path: path.into(), data, version }),
            _ => MultiOp::Check(CheckVersionRequest { path: path.into(), version }),
        }
    });
    MultiRequest { ops: ops.collect() }
}

/// An empty request body.
struct Nothing;

impl znode::__private::proto::Encode for Nothing {
    fn encode(&self, _out: &mut Vec<u8>) {}
}

/// The first frame of a connection.
pub(super) fn handshake(bytes: &[u8]) {
    let mut world = World::new();
    let sessions = world.core.replica.session_views().len();
    let conn = world.accept();
    world.frame(conn, bytes);
    let reply = world.take(conn);
    assert_frames_of_handshake(&reply);

    let decoded = Decoder::new(bytes).read::<ConnectRequest<'_>>();
    if decoded.is_err() {
        assert!(reply.is_empty() && world.is_closed(conn), "an invalid handshake was answered");
        assert_eq!(world.core.replica.session_views().len(), sessions);
    }

    // A client that does not know the password must not be able to take over a session.
    let known = world.core.replica.session_views();
    if let Some(session) = known.first() {
        let stranger = world.accept();
        let mut frame = Vec::new();
        let password = bytes.get(..16).unwrap_or_default();
        frame.put(&hello(session.id, password));
        world.frame(stranger, &frame);
        let reply = world.take(stranger);
        // The timeout follows the frame's length and the protocol version. Zero means a refusal.
        let timeout_ms = Decoder::new(reply.get(8..).unwrap_or_default()).read::<i32>();
        assert_eq!(timeout_ms.ok(), Some(0), "a wrong password has opened a session");
    }

    world.check();
}

fn assert_frames_of_handshake(bytes: &[u8]) {
    if !bytes.is_empty() {
        assert_eq!(assert_frames(bytes).len(), 1);
    }
}

/// The bodies of `multi` and `multiRead`. A transaction is executed completely or not at all.
pub(super) fn multi(bytes: &[u8]) {
    let mut world = World::new();
    let conn = world.connect();
    for path in ["/a", "/a/b", "/d"] {
        let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
        let create = CreateRequest { path: path.into(), data: Some(b"data"), acl, flags: 0 };
        world.frame(conn, &request(Xid(1), OpCode::Create, &create));
    }

    for op in [OpCode::MultiRead, OpCode::Multi] {
        world.take(conn);
        let digest = world.digest();
        let len = world.core.replica.tree.len();

        let mut frame = Vec::new();
        frame.put(&RequestHeader { xid: Xid(2), op: op.code() });
        frame.extend_from_slice(bytes);
        world.frame(conn, &frame);

        let replies = assert_frames(&world.take(conn));
        assert_eq!(replies.len(), 1, "the number of replies");
        if op == OpCode::MultiRead || replies[0].error != ErrorCode::Ok {
            assert_eq!(
                (world.digest(), world.core.replica.tree.len()),
                (digest, len),
                "executed in part"
            );
        }
    }

    world.check();
}

/// The body of `setWatches`, `setWatches2` or `addWatch`. The first byte selects the operation.
pub(super) fn set_watches(bytes: &[u8]) {
    let mut from = Choices(bytes);
    let op = from.of(&[OpCode::SetWatches, OpCode::SetWatches2, OpCode::AddWatch]);
    let mut world = World::new();
    let conn = world.connect();
    let mut frame = Vec::new();
    frame.put(&RequestHeader { xid: Xid::SET_WATCHES, op: op.code() });
    frame.extend_from_slice(from.0);
    world.frame(conn, &frame);
    let answers = assert_frames(&world.take(conn));
    assert!(answers.iter().any(|header| header.xid == Xid::SET_WATCHES), "not answered");
    for path in ["/a", "/a/b"] {
        let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
        let create = CreateRequest { path: path.into(), data: None, acl, flags: 0 };
        world.frame(conn, &request(Xid(1), OpCode::Create, &create));
    }
    world.core.replica.watch_views();
    // The watches of a connection are removed when it is closed.
    world.step(Input::Closed { conn });
    assert!(world.core.replica.watch_views().is_empty(), "a watch is left over");
    world.check();
}

/// Four-letter words, each on its own connection.
pub(super) fn words(bytes: &[u8]) {
    let mut world = World::new();
    for word in bytes.chunks(8).take(32) {
        let conn = world.accept();
        if let Next::Word(word) = next(word, true, FRAME_LEN_MAX) {
            world.step(Input::FourLetterWord {
                conn,
                word,
                sizes: FileSizes { snapshots: 1, logs: 2 },
            });
            let answer = world.take(conn);
            assert!(std::str::from_utf8(&answer).is_ok(), "the answer is not valid UTF-8");
            assert!(world.is_closed(conn), "the connection stays open");
        } else {
            world.step(Input::Closed { conn });
        }
    }
    world.check();
}

/// An HTTP request of an operator: a path with a query, then a header.
pub(super) fn admin_http(bytes: &[u8]) {
    crate::io::admin_http::fuzz(bytes);
}

/// The token with which a client answers a SASL challenge.
pub(super) fn sasl(bytes: &[u8]) {
    let mut world = World::new();
    let logins = &world.core.replica.settings.rules.logins;
    let mut conversation = SaslState::default();
    conversation.answer(logins, b"", "nonce".to_owned());
    let step = conversation.answer(logins, bytes, "other".to_owned());
    let proved = matches!(step, crate::core::auth::sasl::Step::Authenticated { .. });
    assert!(!proved || bytes.windows(5).any(|part| part == b"nonce"), "{step:?}");
    let over = conversation.answer(logins, bytes, "third".to_owned());
    assert!(matches!(over, crate::core::auth::sasl::Step::Failed(_)), "a third token was accepted");
    let conn = world.connect();
    for _ in 0..2 {
        let mut frame = Vec::new();
        frame.put(&RequestHeader { xid: Xid(1), op: OpCode::Sasl.code() });
        frame.extend_from_slice(bytes);
        world.frame(conn, &frame);
    }
    world.check();
}

/// A certificate in DER, and a distinguished name.
pub(super) fn certificate(bytes: &[u8]) {
    if let Some(subject) = crate::io::tls::subject::subject(bytes) {
        let identities = x509::identities(&subject, Some("CN=super"));
        assert!(identities.iter().any(|identity| &*identity.scheme == "x509"), "no x509 identity");
    }
    x500::is_valid(&String::from_utf8_lossy(bytes));
}

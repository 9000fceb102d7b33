//! Tests of requests that are too large for the protocol between servers. They must fail for the
//! client that sent them, without harm to the ensemble.

use std::net::SocketAddr;
use std::time::Duration;

use znode::__private::proto::requests::{AuthRequest, CreateRequest, DeleteRequest};
use znode::__private::proto::{
    AclRecord, ConnectRequest, Encode, ErrorCode, FRAME_LEN_MAX, JutePut, OpCode, Perms,
    RequestHeader, SessionId, Version, Xid, Zxid,
};

use super::world::{Layout, World};
use crate::core::ServerCore;
use crate::core::input::{ConnId, Input, LinkKind};
use crate::core::log::record::{Body, Logged};
use crate::core::log_limit::LogTopic;
use crate::core::outbox::{Outbox, Output};
use crate::ensemble::peer::Role;
use crate::ensemble::zab::leader::EPOCH_MAX;
use crate::ensemble::zab::leader::broadcast::COUNTER_MAX;
use crate::ensemble::zab::packet::{Kind, LearnerInfo, PROTOCOL, put_record};
use crate::ensemble::zab::stream::PacketLimits;

/// An ensemble, and a client that is connected to one of its servers. The replies are ignored.
struct Fixture {
    world: World,
    server: usize,
    conn: ConnId,
    epoch: u32,
    xid: i32,
}

impl Fixture {
    /// Creates an ensemble of three servers. The client is connected to the leader or to a
    /// follower.
    fn new(of_leader: bool) -> Self {
        Self::of(3, of_leader)
    }

    fn of(participants: u32, of_leader: bool) -> Self {
        let layout = Layout::voters(participants);
        let mut world = World::quiet(&layout);
        let servers = world.servers.len();
        for server in 0..servers {
            world.start(server);
        }
        settle(&mut world);

        let has_role = |server: &usize| core(&world, *server).is_ordering_writes() == of_leader;
        let server = (0..servers).find(has_role).expect("the ensemble has a leader and followers");
        let conn = world.servers[server].open();
        let epoch = core(&world, server).epoch();
        let mut fixture = Self { world, server, conn, epoch, xid: 0 };

        fixture.input(Input::Accepted { conn, peer: SocketAddr::from(([127, 0, 0, 1], 7)) });
        let mut hello = Vec::new();
        hello.put(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 60_000,
            session_id: SessionId::NONE,
            password: None,
            read_only: None,
        });
        fixture.input(Input::Frame { conn, bytes: &hello });
        settle(&mut fixture.world);
        fixture
    }

    fn input(&mut self, input: Input<'_>) {
        self.world.input(self.server, input);
    }

    fn send(&mut self, op: OpCode, body: &impl Encode) {
        self.xid += 1;
        let mut bytes = Vec::new();
        bytes.put(&RequestHeader { xid: Xid(self.xid), op: op.code() });
        bytes.put(body);
        assert!(bytes.len() <= FRAME_LEN_MAX, "the request is longer than any server accepts");
        let conn = self.conn;
        self.input(Input::Frame { conn, bytes: &bytes });
    }

    fn ask(&mut self, op: OpCode, body: &impl Encode) {
        self.send(op, body);
        settle(&mut self.world);
    }

    /// Checks that the leader is still the same, that all servers have the same data, and that
    /// every transaction fits into a packet. Returns the last transaction.
    fn check(&mut self) -> Vec<u8> {
        let digests = self.world.digests();
        assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
        for server in 0..self.world.servers.len() {
            let core = core(&self.world, server);
            assert!(core.is_serving());
            assert_eq!(core.epoch(), self.epoch, "the ensemble has elected a new leader");
        }
        let entries: Vec<_> = self.world.servers[0].disk.after(Zxid::ZERO).collect();
        let len_max = PacketLimits::default().entry_len_max();
        assert!(entries.iter().all(|entry| entry.bytes.len() <= len_max));
        entries.last().expect("the client has a session").bytes.to_vec()
    }

    fn is_refused(&mut self) {
        let last = self.check();
        let error = ErrorCode::MarshallingError.code();
        assert_eq!(read(&last), Body::Error(error));
    }
}

fn settle(world: &mut World) {
    pass(world, 3);
}

fn pass(world: &mut World, secs: u64) {
    let end = world.now + Duration::from_secs(secs);
    while world.step(end) {}
}

fn core(world: &World, server: usize) -> &ServerCore {
    world.servers[server].core.as_ref().expect("the server is running")
}

fn read(entry: &[u8]) -> Body<'_> {
    Logged::read(entry).expect("the log has valid transactions").body
}

fn ephemeral(path: &str) -> CreateRequest<'_> {
    let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
    CreateRequest { path: path.into(), data: None, acl, flags: 1 }
}

/// Apache's issue ZOOKEEPER-4306. The same holds on a standalone server, see
/// `closing_a_session_with_many_nodes_writes_several_short_records`. Here, the client is connected
/// to a follower or to the leader.
#[test]
fn session_with_many_nodes_ends_in_several_short_transactions() {
    for of_leader in [false, true] {
        let mut fixture = Fixture::new(of_leader);
        let name = "n".repeat(500_000);
        for i in 0..5 {
            fixture.ask(OpCode::Create, &ephemeral(&format!("/{name}{i}")));
        }
        let nodes = core(&fixture.world, 0).replica.tree.len();
        fixture.ask(OpCode::CloseSession, &Raw(b""));
        let last = fixture.check();
        assert!(matches!(read(&last), Body::CloseSession(_)));
        for server in 0..3 {
            let core = core(&fixture.world, server);
            assert!(core.replica.session_views().is_empty());
            assert_eq!(core.replica.tree.len(), nodes - 5);
        }
    }
}

/// Each invalid UTF-8 byte of a request becomes three bytes in the transaction.
#[test]
fn transaction_that_grows_too_long_is_refused() {
    for of_leader in [false, true] {
        let mut fixture = Fixture::new(of_leader);
        fixture.ask(OpCode::Create, &Raw(&create_of_no_text("/a", b"", 800_000)));
        fixture.is_refused();
        fixture.ask(OpCode::Create, &ephemeral("/a"));
        fixture.check();
        assert!(
            core(&fixture.world, 0).replica.tree.node(b"/a").is_some(),
            "the node was not created"
        );
    }
}

/// The server replaces each `auth` entry with all identities of the client.
#[test]
fn acl_that_grows_too_long_is_refused() {
    for of_leader in [false, true] {
        let mut fixture = Fixture::new(of_leader);
        for user in 0..100 {
            let auth = format!("{}{user}:x", "u".repeat(200));
            let auth = Some(auth.as_bytes());
            fixture.send(OpCode::Auth, &AuthRequest { kind: 0, scheme: "digest".into(), auth });
        }
        let ids: Vec<String> = (0..300).map(|id| id.to_string()).collect();
        let auth = |id: &String| AclRecord::new(Perms::ALL, "auth", id.clone());
        let acl = Some(ids.iter().map(auth).collect());
        let data = vec![0; 900_000];
        fixture.ask(
            OpCode::Create,
            &CreateRequest { path: "/a".into(), data: Some(&data), acl, flags: 0 },
        );
        fixture.is_refused();
        assert!(core(&fixture.world, 0).replica.tree.node(b"/a").is_none());
    }
}

#[test]
fn client_with_too_many_identities_is_disconnected() {
    let mut fixture = Fixture::new(false);
    for user in 0..1100 {
        let auth = format!("{user}:x");
        let auth = Some(auth.as_bytes());
        fixture.send(OpCode::Auth, &AuthRequest { kind: 0, scheme: "digest".into(), auth });
    }
    fixture.ask(OpCode::Create, &ephemeral("/a"));
    fixture.check();
    let core = core(&fixture.world, fixture.server);
    assert!(core.replica.connections.get(fixture.conn).is_none(), "the connection is still open");
}

/// The access control list and the data each fit into a packet, but not both. The refused
/// transaction must not affect the next request, nor the digest.
#[test]
fn refused_transaction_does_not_affect_the_next_request() {
    let mut fixture = Fixture::new(true);
    fixture.send(OpCode::Create, &Raw(&create_of_no_text("/a", &[0; 500_000], 540_000)));
    fixture.send(OpCode::Create, &ephemeral("/a"));
    settle(&mut fixture.world);
    let last = fixture.check();
    assert!(matches!(read(&last), Body::Create { .. }));
}

/// Returns the body of a `create` request with one access control entry, whose id consists of
/// `count` invalid UTF-8 bytes. Each becomes a replacement character of three bytes when the id is
/// decoded.
fn create_of_no_text(path: &str, data: &[u8], count: usize) -> Vec<u8> {
    let mut body = Vec::new();
    body.put_string(path);
    body.put_buffer(Some(data));
    body.put_len(1);
    body.put(&Perms::ALL);
    body.put_string("digest");
    body.put_buffer(Some(&[b"x:", &vec![0xff; count][..]].concat()));
    body.put(&0);
    body
}

/// A throttled request may outlive its connection. Its size must be subtracted only once.
#[test]
fn total_size_of_large_requests_returns_to_zero() {
    let mut fixture = Fixture::new(false);
    if let Some(core) = &mut fixture.world.servers[fixture.server].core {
        core.replica.settings.rules.throttle.requests_max = Some(1);
        core.replica.settings.rules.large_request_threshold = Some(1000);
    }
    for i in 0..4 {
        let path = format!("/{i}{}", "n".repeat(2000));
        fixture.send(OpCode::Create, &ephemeral(&path));
    }
    assert_eq!(core(&fixture.world, fixture.server).replica.throttle.len(), 3);
    assert!(core(&fixture.world, fixture.server).replica.throttle.lens().sum::<usize>() > 6000);
    let others = (0..3).filter(|server| *server != fixture.server);
    others.for_each(|server| fixture.world.kill(server));
    settle(&mut fixture.world);
    let core = core(&fixture.world, fixture.server);
    assert!(!core.is_serving() && core.replica.throttle.is_empty());
    assert_eq!(core.replica.order.in_progress(), 0);
}

#[test]
fn leader_limits_the_number_of_silent_learners() {
    let mut fixture = Fixture::new(true);
    let links: Vec<ConnId> =
        (0..1000).map(|slot| ConnId { slot: 100 + slot, generation: 0 }).collect();
    for link in &links {
        fixture.input(Input::LinkAccepted { link: *link, kind: LinkKind::Quorum });
    }
    let peer = core(&fixture.world, fixture.server).peer.as_deref().expect("the server has peers");
    let Role::Leading(leader) = &peer.role else { panic!("the server is not the leader") };
    let kept: Vec<ConnId> = leader.learners().filter(|link| link.slot >= 100).collect();
    assert_eq!(kept, links[1000 - 256..], "the leader keeps the newest connections");
    assert_eq!(leader.learners().count(), 256 + 2);
    fixture.check();
}

/// Any program that can connect to the port can cause these lines.
#[test]
fn log_lines_about_learners_with_a_newer_configuration_are_limited() {
    let mut fixture = Fixture::new(true);
    let info = LearnerInfo { sid: 9, protocol: PROTOCOL, config_version: i64::MAX };
    let mut bytes = Vec::new();
    put_record(Kind::FollowerInfo, Zxid::ZERO, &info, &mut bytes);
    for slot in 100..110 {
        let link = ConnId { slot, generation: 0 };
        fixture.input(Input::LinkAccepted { link, kind: LinkKind::Quorum });
        fixture.input(Input::LinkPacket { link, bytes: &bytes });
    }
    let core = fixture.world.servers[fixture.server].core.as_mut();
    assert_eq!(core.expect("the server is running").replica.admit_log(LogTopic::Servers), None);
}

/// The file `acceptedEpoch` may contain a wrong number. The zxids of a higher epoch would be
/// negative.
#[test]
fn server_stops_if_no_epoch_is_left_for_a_new_leader() {
    let mut fixture = Fixture::of(1, true);
    let core = fixture.world.servers[0].core.as_mut().expect("the server is running");
    let peer = core.peer.as_deref_mut().expect("the server has peers");
    peer.state.epochs.accepted = EPOCH_MAX;
    let mut out = Outbox::default();
    peer.lead(&mut core.replica, &mut out);
    assert!(matches!(out.outputs(), [Output::Halt { .. }]), "{:?}", out.outputs());
}

#[test]
fn follower_asks_its_leader_to_expire_a_session() {
    let mut fixture = Fixture::new(false);
    fixture.ask(OpCode::Create, &ephemeral("/a"));
    let session = core(&fixture.world, fixture.server).replica.session_views()[0].id;
    assert!(core(&fixture.world, fixture.server).can_expire(session));
    let before = fixture.world.oracle.len();
    fixture.input(Input::Expire(session));
    settle(&mut fixture.world);
    let last = fixture.check();
    assert!(matches!(read(&last), Body::CloseSession(_)));
    assert_eq!(fixture.world.oracle.len(), before + 1);
    assert!(core(&fixture.world, fixture.server).replica.session_views().is_empty());
    // Without a leader, the request has no effect.
    let others = (0..3).filter(|server| *server != fixture.server);
    others.for_each(|server| fixture.world.kill(server));
    settle(&mut fixture.world);
    let logged = fixture.world.servers[fixture.server].disk.after(Zxid::ZERO).count();
    fixture.input(Input::Expire(session));
    settle(&mut fixture.world);
    assert_eq!(fixture.world.servers[fixture.server].disk.after(Zxid::ZERO).count(), logged);
}

/// When an epoch has no zxids left, its leader stops leading (ZOOKEEPER-1277). The next leader
/// completes its work.
#[test]
fn leader_stops_leading_after_the_highest_zxid_of_its_epoch() {
    let mut fixture = Fixture::of(1, true);
    let name = "n".repeat(300_000);
    for i in 0..3 {
        fixture.ask(OpCode::Create, &ephemeral(&format!("/{name}{i}")));
    }
    for i in 0..3 {
        let path = format!("/c{i}");
        fixture.ask(OpCode::CreateContainer, &CreateRequest { flags: 4, ..ephemeral(&path) });
        let child = format!("/c{i}/x");
        fixture.ask(OpCode::Create, &CreateRequest { flags: 0, ..ephemeral(&child) });
        fixture.ask(OpCode::Delete, &DeleteRequest { path: child.into(), version: Version::ANY });
    }
    let last = i64::from(COUNTER_MAX);
    for (left, passes) in [(2, 3), (2, 70)] {
        let mut epoch = 0;
        if let Some(core) = &mut fixture.world.servers[0].core {
            epoch = core.epoch();
            core.replica.last_prepared = Zxid((i64::from(epoch) << 32) + last - left);
        }
        let first = core(&fixture.world, 0).replica.last_processed;
        if passes == 3 {
            let session = core(&fixture.world, 0).replica.session_views()[0].id;
            fixture.input(Input::Expire(session));
        }
        pass(&mut fixture.world, passes);
        let zxids = fixture.world.servers[0].disk.after(first).map(|entry| entry.zxid);
        let zxids: Vec<Zxid> = zxids.collect();
        assert!(zxids.is_sorted_by(|a, b| a < b), "{zxids:?}");
        let of_epoch = zxids.iter().filter(|zxid| zxid.epoch() == epoch);
        assert_eq!(of_epoch.map(|zxid| zxid.counter()).max(), Some(COUNTER_MAX), "{zxids:?}");
        assert_eq!(core(&fixture.world, 0).epoch(), epoch + 1);
    }
    pass(&mut fixture.world, 130);
    assert!(core(&fixture.world, 0).replica.session_views().is_empty());
    assert!(core(&fixture.world, 0).replica.tree.node(b"/c2").is_none());
    fixture.world.digests();
}

/// A request body of these bytes.
struct Raw<'a>(&'a [u8]);

impl Encode for Raw<'_> {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.0);
    }
}

//! Sessions that move from server to server, while earlier requests of the client are still in
//! progress.

use std::time::Duration;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::requests::{
    CreateRequest, DeleteRequest, ReadRequest, SetDataRequest,
};
use znode::__private::proto::{
    AclRecord, ConnectRequest, Encode, ErrorCode, JutePut, OpCode, Perms, RequestHeader, SessionId,
    Version, Xid, Zxid,
};

use super::late_writes::Nothing;
use super::network::End;
use super::world::{Layout, World};
use crate::core::ServerCore;
use crate::core::input::{ConnId, Input};
use crate::core::log::record::put_txn;
use crate::core::outbox::Outbox;
use crate::core::pipeline::txn::{Change, Txn};
use crate::core::session::identity::password;
use crate::ensemble::peer::{LocalSessions, QuorumPeer, Role};
use crate::ensemble::zab::packet::{Forwarded, Kind, RequestInfo, put};

/// A duration that is long enough for a few round trips, but shorter than the timeouts between
/// servers.
const FEW_ROUND_TRIPS: Duration = Duration::from_millis(60);

/// A connection of a client.
#[derive(Debug, Clone, Copy)]
struct ClientConn {
    server: usize,
    conn: ConnId,
}

/// Three voters, an observer, and one session.
struct Ensemble {
    world: World,
    leader: usize,
    followers: [usize; 2],
    observer: usize,
    session: SessionId,
    xid: i32,
}

impl Ensemble {
    fn new(local_sessions: LocalSessions) -> Self {
        let layout = Layout { observers: 1, clients: 1, ..Layout::voters(3) };
        let mut world = World::quiet(&layout);
        world.local_sessions = local_sessions;
        (0..4).for_each(|server| world.start(server));
        let end = world.now + Duration::from_secs(3);
        while world.step(end) {}
        let leads = |server: &usize| node(&world, *server).is_ordering_writes();
        let leader = (0..3).find(leads).expect("a leader was elected");
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        let session = SessionId::NONE;
        Self { world, leader, followers, observer: 3, session, xid: 0 }
    }

    fn pass(&mut self) {
        let end = self.world.now + FEW_ROUND_TRIPS;
        while self.world.step(end) {}
    }

    /// Connects the client without waiting for the answer. If the client has no session yet, this
    /// opens one.
    fn start_connecting(&mut self, server: usize) -> ClientConn {
        let conn = self.world.accept_client(server, 0);
        let session_id = self.session;
        let password = password(self.session);
        let hello = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 60_000,
            session_id,
            password: Some(&password),
            read_only: None,
        };
        let mut bytes = Vec::new();
        bytes.put(&hello);
        self.world.input(server, Input::Frame { conn, bytes: &bytes });
        ClientConn { server, conn }
    }

    fn connect(&mut self, server: usize) -> ClientConn {
        let at = self.start_connecting(server);
        self.pass();
        let node = node(&self.world, server);
        let connection = node.replica.connections.get(at.conn).expect("the client is admitted");
        let slot = connection.phase.session().expect("the connection has a session");
        let session = node.replica.sessions.get(slot).expect("the session exists").id;
        assert!(self.session == SessionId::NONE || self.session == session);
        self.session = session;
        at
    }

    fn disconnect(&mut self, at: ClientConn) {
        self.world.servers[at.server].ends.remove(&at.conn);
        self.world.input(at.server, Input::Closed { conn: at.conn });
    }

    fn send(&mut self, at: ClientConn, op: OpCode, body: &impl Encode) -> Xid {
        self.xid += 1;
        let xid = Xid(self.xid);
        let mut bytes = Vec::new();
        bytes.put(&RequestHeader { xid, op: op.code() });
        bytes.put(body);
        self.world.input(at.server, Input::Frame { conn: at.conn, bytes: &bytes });
        xid
    }

    fn hold(&mut self, from: usize, to: usize) {
        self.world.cut.insert((from, to), Vec::new());
    }

    fn release(&mut self, from: usize, to: usize) {
        self.world.flow(from, to);
        self.pass();
    }

    fn is_open(&self, at: ClientConn) -> bool {
        node(&self.world, at.server).replica.connections.get(at.conn).is_some()
    }

    fn has_answered(&self, at: ClientConn, xid: Xid) -> bool {
        let node = node(&self.world, at.server);
        node.replica.connections.get(at.conn).is_some_and(|found| found.stats.last_xid == xid)
    }

    /// Returns the number of children of the root, and how many times the root was written. Both
    /// must be equal on all servers.
    fn tree(&self) -> (usize, i32) {
        let read = |server| {
            let stat =
                node(&self.world, server).replica.tree.node(b"/").expect("the root exists").stat();
            (stat.num_children.try_into().expect("few"), stat.version.0)
        };
        let first = read(0);
        assert!((1..4).all(|server| read(server) == first), "servers differ");
        first
    }

    /// Returns the leader's connection to a learner.
    fn link_from(&self, learner: usize) -> ConnId {
        let Some(QuorumPeer { role: Role::Leading(leader), .. }) =
            node(&self.world, self.leader).peer.as_deref()
        else {
            panic!("the server is not the leader");
        };
        let ends = &self.world.servers[self.leader].ends;
        let is_from = |link: &ConnId| match ends.get(link).map(|wire| wire.other) {
            Some(End::Server(other, _)) => other == learner,
            _ => false,
        };
        leader.learners().find(is_from).expect("the learner is connected")
    }
}

fn node(world: &World, server: usize) -> &ServerCore {
    world.servers[server].core.as_ref().expect("the server is running")
}

fn create(path: &str, flags: i32) -> CreateRequest<'_> {
    let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
    CreateRequest { path: path.into(), data: None, acl, flags }
}

/// Sends one write of each kind. Each would change what [`Ensemble::tree`] shows.
fn send_writes(ensemble: &mut Ensemble, at: ClientConn) {
    ensemble.send(at, OpCode::Create, &create("/late", 1));
    ensemble.send(at, OpCode::Create2, &create("/late-", 3));
    ensemble.send(at, OpCode::Create, &create("/late-and-persistent", 0));
    let delete = DeleteRequest { path: "/first".into(), version: Version::ANY };
    ensemble.send(at, OpCode::Delete, &delete);
    let set = SetDataRequest { path: "/".into(), data: None, version: Version::ANY };
    ensemble.send(at, OpCode::SetData, &set);
    let ops = vec![MultiOp::Create(OpCode::Create, create("/late-multi", 1))];
    ensemble.send(at, OpCode::Multi, &MultiRequest { ops });
}

/// The server to which the client moves before its writes arrive, and how the connection to it
/// ends.
#[derive(Debug, Clone, Copy)]
enum MoveTo {
    Leader,
    Follower,
    FollowerWhoseLinkBreaks,
    FollowerThatIsKilled,
}

/// The old connection cannot write even after the new connection has ended.
#[test]
fn old_connection_of_a_moved_session_cannot_write() {
    use MoveTo::{Follower, FollowerThatIsKilled, FollowerWhoseLinkBreaks, Leader};
    for local_sessions in [LocalSessions::No, LocalSessions::Upgrade] {
        for way in [Leader, Follower, FollowerWhoseLinkBreaks, FollowerThatIsKilled] {
            let mut ensemble = Ensemble::new(local_sessions);
            let (leader, [old, next]) = (ensemble.leader, ensemble.followers);
            let first = ensemble.connect(old);
            ensemble.send(first, OpCode::Create, &create("/first", 1));
            ensemble.pass();
            let before = ensemble.tree();
            ensemble.hold(old, leader);
            send_writes(&mut ensemble, first);
            let second = ensemble.connect(if let Leader = way { leader } else { next });
            ensemble.disconnect(second);
            match way {
                Leader | Follower => {}
                FollowerWhoseLinkBreaks => ensemble.world.reset(next, leader),
                FollowerThatIsKilled => ensemble.world.kill(next),
            }
            ensemble.pass();
            ensemble.release(old, leader);
            if let FollowerThatIsKilled = way {
                ensemble.world.start(next);
            }
            (0..10).for_each(|_| ensemble.pass());
            assert_eq!(ensemble.tree(), before, "{way:?}, {local_sessions:?}");
            assert!(!ensemble.is_open(first), "its client must look for its session elsewhere");
            // The session still exists, and can write through every server.
            for server in [old, leader, next, ensemble.observer] {
                let at = ensemble.connect(server);
                ensemble.send(at, OpCode::Create, &create("/next-", 3));
                ensemble.pass();
            }
            assert_eq!(ensemble.tree().0, before.0 + 4, "{way:?}, {local_sessions:?}");
        }
    }
}

/// The client has moved to another server, has looked for its writes there, and then returns to the
/// first server.
#[test]
fn abandoned_connection_cannot_write() {
    for way in [0, 1] {
        let mut ensemble = Ensemble::new(LocalSessions::No);
        let servers = [ensemble.leader, ensemble.followers[0]];
        let (server, other) = (servers[way], servers[1 - way]);
        let first = ensemble.connect(server);
        ensemble.send(first, OpCode::Create, &create("/first", 1));
        let second = ensemble.connect(other);
        ensemble.disconnect(second);
        let before = ensemble.tree();
        // The server is still waiting for the leader to confirm the session.
        ensemble.start_connecting(server);
        send_writes(&mut ensemble, first);
        ensemble.pass();
        assert_eq!(ensemble.tree(), before);
    }
}

/// The client connects to the follower twice. If the leader's first answer admitted the second
/// connection, the request after it would give the session back to the follower, after the client
/// has left it.
#[test]
fn second_connection_waits_for_its_own_answer_from_the_leader() {
    let mut ensemble = Ensemble::new(LocalSessions::No);
    let (leader, follower) = (ensemble.leader, ensemble.followers[0]);
    ensemble.connect(leader);
    ensemble.hold(leader, follower);
    ensemble.start_connecting(follower);
    ensemble.pass();
    ensemble.hold(follower, leader);
    let second = ensemble.start_connecting(follower);
    ensemble.release(leader, follower);
    ensemble.send(second, OpCode::Create, &create("/late", 1));
    ensemble.disconnect(second);
    ensemble.connect(leader);
    let before = ensemble.tree();
    ensemble.release(follower, leader);
    assert_eq!(ensemble.tree(), before);
}

#[test]
fn resumed_session_sees_its_earlier_writes() {
    for from_observer in [false, true] {
        let mut ensemble = Ensemble::new(LocalSessions::No);
        let (leader, followers) = (ensemble.leader, ensemble.followers);
        let server = if from_observer { ensemble.observer } else { leader };
        let first = ensemble.connect(server);
        // The write cannot be acknowledged by a quorum.
        followers.iter().for_each(|follower| ensemble.hold(*follower, leader));
        ensemble.send(first, OpCode::Create, &create("/first", 1));
        ensemble.pass();
        ensemble.disconnect(first);
        let second = ensemble.connect(server);
        let read = ReadRequest { path: "/first".into(), watch: false };
        let read = ensemble.send(second, OpCode::GetData, &read);
        ensemble.pass();
        assert!(!ensemble.has_answered(second, read), "it would not find the node");
        followers.iter().for_each(|follower| ensemble.release(*follower, leader));
        assert!(ensemble.has_answered(second, read));
        assert!(node(&ensemble.world, server).replica.tree.node(b"/first").is_some());
    }
}

/// The server that the client has left sends `createSession` late.
#[test]
fn late_request_does_not_move_a_session_back() {
    let mut ensemble = Ensemble::new(LocalSessions::Upgrade);
    let (leader, [old, next]) = (ensemble.leader, ensemble.followers);
    let first = ensemble.connect(old);
    ensemble.send(first, OpCode::Create, &create("/first", 1));
    ensemble.pass();
    ensemble.connect(next);
    let before = ensemble.tree();
    let link = ensemble.link_from(old);
    let info =
        RequestInfo { session: ensemble.session, cxid: Xid(0), op: OpCode::CreateSession.code() };
    let mut bytes = Vec::new();
    Forwarded { info, body: &60_000_i32.to_be_bytes(), authinfo: Vec::new() }.put(&mut bytes);
    ensemble.world.input(leader, Input::LinkPacket { link, bytes: &bytes });
    send_writes(&mut ensemble, first);
    ensemble.pass();
    assert_eq!(ensemble.tree(), before);
}

/// Apache's leader behaves in the same way. `closeSession` is the last request of a session, and
/// the way in which a session expires.
#[test]
fn late_close_session_request_closes_a_moved_session() {
    let mut ensemble = Ensemble::new(LocalSessions::No);
    let (leader, [old, next]) = (ensemble.leader, ensemble.followers);
    let first = ensemble.connect(old);
    ensemble.hold(old, leader);
    ensemble.send(first, OpCode::CloseSession, &Nothing);
    let second = ensemble.connect(next);
    ensemble.release(old, leader);
    assert!(!ensemble.is_open(first) && !ensemble.is_open(second));
    assert!((0..4).all(|server| node(&ensemble.world, server).replica.session_views().is_empty()));
}

/// Apache's leader refuses the operations of such a `multi`, and not the whole request. Its
/// followers still close the connection, so that the client looks for its session.
#[test]
fn follower_disconnects_a_client_whose_session_has_moved() {
    let mut ensemble = Ensemble::new(LocalSessions::No);
    let (leader, [follower, _]) = (ensemble.leader, ensemble.followers);
    let at = ensemble.connect(follower);
    ensemble.hold(follower, leader);
    let ops = vec![MultiOp::Create(OpCode::Create, create("/late", 1))];
    let cxid = ensemble.send(at, OpCode::Multi, &MultiRequest { ops });
    let session = ensemble.session;
    let now = ensemble.world.now;
    let node = ensemble.world.servers[follower].core.as_mut().expect("the server is running");
    let Some(QuorumPeer { role: Role::Learning(learner), .. }) = node.peer.as_deref() else {
        panic!("the server is not a follower");
    };
    let link = learner.link().expect("the follower is connected");
    let zxid = Zxid(node.replica.last_processed.0 + 1);
    let change = Change::FailedMulti(vec![ErrorCode::SessionMoved]);
    let txn = Txn { zxid, time_ms: 0, session, change, digest: None };
    let (mut entry, mut proposal, mut commit) = (Vec::new(), Vec::new(), Vec::new());
    put_txn(&txn, cxid, &node.replica.tree.acls, &mut entry);
    put(Kind::Proposal, zxid, Some(&entry), &mut proposal);
    put(Kind::Commit, zxid, None, &mut commit);
    let mut out = Outbox::default();
    node.step(now, Input::LinkPacket { link, bytes: &proposal }, &mut out);
    node.step(now, Input::Persisted(zxid), &mut out);
    assert!(node.replica.connections.get(at.conn).is_some());
    node.step(now, Input::LinkPacket { link, bytes: &commit }, &mut out);
    assert_eq!(node.replica.last_processed, zxid);
    assert!(node.replica.connections.get(at.conn).is_none());
}

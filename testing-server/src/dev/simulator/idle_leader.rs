//! Leaders that accept no clients: `leaderServes=no`.

use std::net::SocketAddr;
use std::time::Duration;

use znode::__private::proto::{ConnectRequest, JutePut, SessionId, Zxid};

use super::world::{Layout, World};
use crate::core::ServerCore;
use crate::core::admin::Word;
use crate::core::input::{ConnId, FileSizes, Input};
use crate::core::outbox::Outbox;
use crate::core::session::identity::password;

const LAYOUT: Layout = Layout { observers: 1, ..Layout::voters(3) };

/// Returns three voters and an observer that have elected a leader.
fn world() -> World {
    let mut world = World::quiet(&LAYOUT);
    for server in 0..world.servers.len() {
        world.start(server);
        let core = world.servers[server].core.as_mut().expect("the server has started");
        let peer = core.peer.as_deref_mut().expect("the server is a member");
        peer.state.settings.leader_serves = false;
    }
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    let end = world.now + Duration::from_secs(3);
    while world.step(end) {}
}

fn core(world: &World, server: usize) -> Option<&ServerCore> {
    world.servers[server].core.as_ref()
}

fn leader(world: &World) -> usize {
    let leads = |server: &usize| core(world, *server).is_some_and(ServerCore::is_ordering_writes);
    (0..world.servers.len()).find(leads).expect("a leader was elected")
}

/// Connects a client to a server, to open a session or to resume one.
fn connect(world: &mut World, server: usize, session_id: SessionId) -> ConnId {
    let conn = world.servers[server].open();
    let peer = SocketAddr::from(([127, 0, 0, 1], 7));
    world.input(server, Input::Accepted { conn, peer });
    let mut bytes = Vec::new();
    bytes.put(&ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 60_000,
        session_id,
        password: Some(&password(session_id)),
        read_only: Some(true),
    });
    world.input(server, Input::Frame { conn, bytes: &bytes });
    settle(world);
    conn
}

/// Returns the session of a connection, unless the server has closed the connection.
fn session(world: &World, server: usize, conn: ConnId) -> Option<SessionId> {
    let core = core(world, server)?;
    let slot = core.replica.connections.get(conn)?.phase.session()?;
    core.replica.sessions.get(slot).map(|session| session.id)
}

fn ask(world: &mut World, server: usize, name: [u8; 4]) -> String {
    let core = world.servers[server].core.as_mut().expect("the server runs");
    let word = Word::recognise(name).expect("there is such a word");
    core.answer_word(word, FileSizes::default(), &mut Outbox::default())
}

/// A leader is idle if it serves no clients. The other servers accept clients.
#[test]
fn idle_leader_refuses_clients() {
    let mut world = world();
    let leader = leader(&world);
    for server in 0..world.servers.len() {
        let conn = connect(&mut world, server, SessionId::NONE);
        let is_leader = server == leader;
        assert_eq!(session(&world, server, conn).is_none(), is_leader, "server {server}");
        let is_read_only = if is_leader { "null" } else { "rw" };
        assert_eq!(ask(&mut world, server, *b"isro"), is_read_only);
        let status = ask(&mut world, server, *b"srvr");
        assert_eq!(status.contains("not currently serving requests"), is_leader, "{status}");
    }
}

#[test]
fn client_of_a_new_idle_leader_resumes_its_session_elsewhere() {
    let mut world = world();
    let first = leader(&world);
    let followers: Vec<usize> = (0..3).filter(|server| *server != first).collect();
    let mut clients = Vec::new();
    for server in followers {
        let conn = connect(&mut world, server, SessionId::NONE);
        let id = session(&world, server, conn).expect("a follower accepts clients");
        clients.push((server, conn, id));
    }
    world.kill(first);
    settle(&mut world);
    let next = leader(&world);
    for (server, conn, _) in &clients {
        assert_eq!(session(&world, *server, *conn), None, "an election disconnects all clients");
    }
    let (_, _, id) = *clients.iter().find(|(server, ..)| *server == next).expect("it had a client");
    let (other, ..) = *clients.iter().find(|(server, ..)| *server != next).expect("there are two");
    let refused = connect(&mut world, next, id);
    assert_eq!(session(&world, next, refused), None);
    let resumed = connect(&mut world, other, id);
    assert_eq!(session(&world, other, resumed), Some(id));
}

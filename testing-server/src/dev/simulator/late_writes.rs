//! Late writes: a client loses its connection, looks for its last writes on the next connection,
//! and finds nothing. After that, the servers must not execute any of these writes.
//!
//! Recipes rely on this. A client that does not find its node creates another node. If the first
//! node still appeared later, no client would know of it, and all clients behind it in a queue
//! would wait until the session ends.

use std::time::Duration;

use znode::__private::Random;
use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::replies::{DataReply, NamesReply};
use znode::__private::proto::requests::{CreateRequest, ReadRequest, SetDataRequest};
use znode::__private::proto::{
    AclRecord, Decoder, Encode, ErrorCode, JutePut, OpCode, Perms, SessionId, Version,
};
use znode::Moment;

use super::oracle::Oracle;
use super::requests::{ExpectedReply, Request};
use super::world::World;
use crate::core::injected_bugs::Bug;
use crate::ensemble::peer::LocalSessions;

/// The maximum number of writes that a client sends at once.
const WRITES_MAX: u64 = 3;

/// A step of a client that writes and then looks for its lost writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Write(Write),
    Sync,
    /// Lists the nodes of all clients.
    List,
    /// Reads the client's own node.
    Read,
    CloseSession,
}

/// A write with unique data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Write {
    data: String,
    kind: Kind,
    session: SessionId,
    through: Service,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Creates an ephemeral sequential node whose name begins with the data.
    Child,
    /// Writes the client's own node.
    Data,
}

/// A server, and the number of times it has begun to serve clients. That number grows with each
/// leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Service {
    pub(super) server: usize,
    pub(super) term: u32,
}

/// The writes of a client whose outcome is unknown.
#[derive(Debug)]
pub(super) struct LostWrites {
    client: usize,
    random: Random,
    writes: u32,
    /// The server to which the client is connected.
    pub(super) at: Service,
    /// Whether the client always sends a `sync`, even if it is not necessary.
    always_syncs: bool,
    /// Whether sessions may be local to one server. Other servers report such a session as expired
    /// while it still exists, so a client can conclude nothing from that error.
    has_local_sessions: bool,
    has_own_node: bool,
    /// The writes without a reply.
    lost: Vec<Write>,
}

impl LostWrites {
    fn new(client: usize, mut random: Random, has_local_sessions: bool) -> Self {
        let always_syncs = random.once_in(2);
        Self {
            client,
            random,
            writes: 0,
            at: Service::default(),
            always_syncs,
            has_local_sessions,
            has_own_node: false,
            lost: Vec::new(),
        }
    }

    /// Returns whether the client closes its connection now. It does so at random.
    pub(super) fn gives_up(&mut self) -> bool {
        self.random.once_in(6)
    }

    /// Returns the time until the client acts again.
    pub(super) fn pause(&mut self) -> Duration {
        Duration::from_micros(self.random.between(100, 10_000))
    }

    /// Returns the next requests. If the outcome of writes is unknown, the client looks for them;
    /// otherwise it sends new writes.
    pub(super) fn next(&mut self, session: SessionId) -> Vec<Request> {
        if self.has_local_sessions {
            self.lost.retain(|write| write.session == session);
        }
        if !self.lost.is_empty() {
            return self.probe_requests(session);
        }
        match self.random.below(24) {
            0 => vec![request(Step::CloseSession, OpCode::CloseSession, &Nothing)],
            1..=4 => vec![self.write_own_node(session)],
            _ => {
                let count = self.random.between(1, WRITES_MAX);
                (0..count).map(|_| self.create_child(session)).collect()
            }
        }
    }

    /// Returns the requests that look for lost writes. If the writes were sent through the same
    /// server in the same session, the reads wait for them, even on another connection. Otherwise a
    /// `sync` is necessary.
    fn probe_requests(&mut self, session: SessionId) -> Vec<Request> {
        let is_here = |write: &Write| write.session == session && write.through == self.at;
        let needs_sync = !self.lost.iter().all(is_here);
        let sync = (needs_sync || self.always_syncs)
            .then(|| request(Step::Sync, OpCode::Sync, &Text("/")));
        let list = ReadRequest { path: "/".into(), watch: false };
        let own = self.own_node();
        let read = ReadRequest { path: own.as_str().into(), watch: false };
        let look = [
            request(Step::List, OpCode::GetChildren, &list),
            request(Step::Read, OpCode::GetData, &read),
        ];
        sync.into_iter().chain(look).collect()
    }

    fn create_child(&mut self, session: SessionId) -> Request {
        let write = self.write(session, Kind::Child);
        let path = format!("/{}-", write.data);
        let data = write.data.clone();
        let create = create(&path, &data, 3);
        if self.random.once_in(4) {
            let ops = vec![MultiOp::Create(OpCode::Create, create)];
            return request(Step::Write(write), OpCode::Multi, &MultiRequest { ops });
        }
        request(Step::Write(write), OpCode::Create, &create)
    }

    fn write_own_node(&mut self, session: SessionId) -> Request {
        let write = self.write(session, Kind::Data);
        let own = self.own_node();
        let data = write.data.clone();
        if !self.has_own_node {
            return request(Step::Write(write), OpCode::Create, &create(&own, &data, 0));
        }
        let data = Some(data.as_bytes());
        let set = SetDataRequest { path: own.as_str().into(), data, version: Version::ANY };
        request(Step::Write(write), OpCode::SetData, &set)
    }

    fn write(&mut self, session: SessionId, kind: Kind) -> Write {
        self.writes += 1;
        let data = format!("{}.{}", self.client, self.writes);
        Write { data, kind, session, through: self.at }
    }

    fn own_node(&self) -> String {
        format!("/own-{}", self.client)
    }

    /// Handles the end of the connection: these steps will not be answered. Returns whether the
    /// client has asked to close the session. It then opens a new one.
    pub(super) fn connection_lost(&mut self, steps: impl Iterator<Item = Step>) -> bool {
        let mut closes = false;
        for step in steps {
            match step {
                Step::Write(write) => self.lost.push(write),
                Step::CloseSession => closes = true,
                Step::Sync | Step::List | Step::Read => {}
            }
        }
        closes
    }

    /// Handles a reply.
    pub(super) fn answered(
        &mut self,
        step: Step,
        error: ErrorCode,
        mut from: Decoder<'_>,
        session: SessionId,
        oracle: &mut Oracle,
    ) {
        match (step, error) {
            (Step::Write(write), _) => {
                if write.kind == Kind::Data {
                    self.has_own_node = error != ErrorCode::NoNode;
                }
                if error != ErrorCode::Ok {
                    oracle.record_not_found(&write.data, false, None);
                }
            }
            (Step::List, ErrorCode::Ok) => {
                let names = from.read::<NamesReply<'_>>().expect("a list").names;
                self.conclude(Kind::Child, session, oracle, |data| {
                    let equal = |name: &str| name.split_once('-').is_some_and(|(it, _)| it == data);
                    names.iter().any(|name| equal(name))
                });
            }
            (Step::Read, ErrorCode::Ok) => {
                let found = from.read::<DataReply<'_>>().expect("data").data;
                self.has_own_node = true;
                self.conclude(Kind::Data, session, oracle, |data| found == Some(data.as_bytes()));
            }
            (Step::Read, ErrorCode::NoNode) => {
                self.has_own_node = false;
                self.conclude(Kind::Data, session, oracle, |_| false);
            }
            (step, _) => assert_eq!(error, ErrorCode::Ok, "{step:?} was refused"),
        }
    }

    /// Decides the outcome of the lost writes of one kind: a write was found, or must never take
    /// effect.
    fn conclude(
        &mut self,
        kind: Kind,
        session: SessionId,
        oracle: &mut Oracle,
        is_found: impl Fn(&str) -> bool,
    ) {
        // The leader cannot distinguish a local session from one that has ended. It accepts late
        // writes of both, as Apache's leader does.
        let while_alive = self.has_local_sessions.then_some(session);
        for write in self.lost.extract_if(.., |write| write.kind == kind) {
            if !is_found(&write.data) {
                let may_be_undone = match kind {
                    // The end of a session deletes its ephemeral nodes.
                    Kind::Child => write.session != session,
                    // A late write of an earlier, local session may have replaced the data.
                    Kind::Data => self.has_local_sessions,
                };
                oracle.record_not_found(&write.data, may_be_undone, while_alive);
            }
        }
    }
}

fn request(step: Step, op: OpCode, record: &impl Encode) -> Request {
    Request::new(ExpectedReply::Step(step), op, record)
}

fn create<'a>(path: &'a str, data: &'a str, flags: i32) -> CreateRequest<'a> {
    let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
    CreateRequest { path: path.into(), data: Some(data.as_bytes()), acl, flags }
}

/// An empty request body.
pub(super) struct Nothing;

impl Encode for Nothing {
    fn encode(&self, _: &mut Vec<u8>) {}
}

/// A request body that consists of a path.
struct Text(&'static str);

impl Encode for Text {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_string(self.0);
    }
}

impl World {
    /// Creates a world from a seed in which all clients look for their lost writes, and links
    /// between servers stall again and again.
    pub(super) fn with_lost_connections(seed: u64, injected: Option<Bug>) -> Self {
        let mut world = Self::new(seed, injected);
        let has_local_sessions = world.local_sessions != LocalSessions::No;
        for (number, client) in world.clients.iter_mut().enumerate() {
            let random = Random::stream(seed, 200 + number as u64);
            client.lost_writes = Some(LostWrites::new(number, random, has_local_sessions));
        }
        world.faults_until = Moment::START + Duration::from_secs(8);
        world.begin_stalls();
        world
    }
}

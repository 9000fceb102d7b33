//! A server without sockets, and the properties that must hold whatever clients send to it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use znode::__private::proto::requests::{PathRequest, ReadRequest};
use znode::__private::proto::{
    ConnectRequest, ConnectResponse, Decoder, Encode, ErrorCode, JutePut, OpCode, ReplyHeader,
    RequestHeader, SessionId, Xid, Zxid,
};
use znode::Moment;

use crate::core::input::{ConnId, Input};
use crate::core::log::record::Logged;
use crate::core::log::snapshot::Snapshot;
use crate::core::outbox::{Outbox, Output};
use crate::core::settings::Settings;
use crate::core::{Replica, ServerCore};

/// The node that the well-behaved client reads. No client can delete it.
const SYSTEM_NODE: &str = "/zookeeper";
/// The request number of the well-behaved client.
const GOOD_XID: Xid = Xid(7_000);

/// A standalone server with a simulated disk, one well-behaved client, and the bytes that other
/// clients have received.
pub(super) struct World {
    pub(super) core: ServerCore,
    now: Moment,
    out: Outbox,
    /// Whether appended transactions wait until [`persist`](Self::persist) is called.
    pub(super) slow_disk: bool,
    log: Vec<Vec<u8>>,
    last_appended: Zxid,
    pub(super) received: BTreeMap<ConnId, Vec<u8>>,
    closed: BTreeSet<ConnId>,
    slots: u32,
    good: ConnId,
}

impl World {
    /// Creates a server with one connected client.
    pub(super) fn new() -> Self {
        let mut settings = Settings::fixed();
        settings.x509 = true;
        settings.rules.logins.users.insert("bob".to_owned(), "secret".into());
        settings.rules.logins.scheme = true;
        let mut world = Self {
            core: ServerCore::new(settings),
            now: Moment::START,
            out: Outbox::default(),
            slow_disk: false,
            log: Vec::new(),
            last_appended: Zxid::ZERO,
            received: BTreeMap::new(),
            closed: BTreeSet::new(),
            slots: 0,
            good: ConnId { slot: 0, generation: 0 },
        };
        world.good = world.connect();
        world
    }

    pub(super) fn step(&mut self, input: Input<'_>) {
        self.core.step(self.now, input, &mut self.out);

        let mut appended = false;
        for output in self.out.outputs() {
            match output {
                Output::Send { conn, range } => {
                    self.received.entry(*conn).or_default().extend(self.out.bytes(range));
                }
                Output::Close { conn } => _ = self.closed.insert(*conn),
                Output::Append { zxid, range } => {
                    self.log.push(self.out.bytes(range).to_vec());
                    self.last_appended = *zxid;
                    appended = true;
                }
                other => panic!("unexpected output of a standalone server: {other:?}"),
            }
        }
        self.out.clear();

        // These clients read their replies at once.
        let congested = self.received.keys().copied().find(|conn| {
            self.out.is_congested(*conn) && self.core.replica.connections.get(*conn).is_some()
        });
        if let Some(conn) = congested {
            self.step(Input::Written { conn, unsent: 0 });
        }
        if appended && !self.slow_disk {
            self.persist();
        }
    }

    /// Completes all writes to the disk.
    pub(super) fn persist(&mut self) {
        self.step(Input::Persisted(self.last_appended));
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.now += time;
        self.step(Input::Tick);
    }

    /// Opens a connection that has not sent anything.
    pub(super) fn accept(&mut self) -> ConnId {
        let conn = ConnId { slot: self.slots, generation: 0 };
        self.slots += 1;
        self.step(Input::Accepted { conn, peer: SocketAddr::from(([127, 0, 0, 1], 7)) });
        conn
    }

    /// Opens a connection with a session.
    pub(super) fn connect(&mut self) -> ConnId {
        let conn = self.accept();
        let mut bytes = Vec::new();
        hello(SessionId::NONE, &[0; 16]).encode(&mut bytes);
        self.frame(conn, &bytes);
        self.persist();
        let answer = self.received.remove(&conn).unwrap_or_default();
        let response: Result<ConnectResponse<'_>, _> = Decoder::new(&answer[4..]).read();
        assert!(response.is_ok_and(|response| response.timeout_ms > 0), "no session");
        conn
    }

    pub(super) fn frame(&mut self, conn: ConnId, bytes: &[u8]) {
        self.step(Input::Frame { conn, bytes });
    }

    pub(super) fn is_closed(&self, conn: ConnId) -> bool {
        self.closed.contains(&conn)
    }

    /// Returns and removes the bytes that a connection has received.
    pub(super) fn take(&mut self, conn: ConnId) -> Vec<u8> {
        self.received.remove(&conn).unwrap_or_default()
    }

    /// Checks the properties that must always hold: the well-behaved client is served, every answer
    /// is a complete frame, and a replay of the log produces the same tree.
    pub(super) fn check(mut self) {
        self.slow_disk = false;
        self.persist();
        let all: Vec<ConnId> = self.received.keys().copied().collect();
        for conn in all {
            assert_frames(&self.take(conn));
        }
        assert!(!self.is_closed(self.good), "another client's connection was closed");
        let sync = PathRequest { path: Some(SYSTEM_NODE.into()) };
        self.frame(self.good, &request(GOOD_XID, OpCode::Sync, &sync));
        let read = ReadRequest { path: SYSTEM_NODE.into(), watch: false };
        self.frame(self.good, &request(GOOD_XID, OpCode::Exists, &read));
        let answers = assert_frames(&self.take(self.good));
        let served = answers.iter().filter(|header| header.xid == GOOD_XID);
        let errors: Vec<ErrorCode> = served.map(|header| header.error).collect();
        // A client can use an access control list to deny access to others, so `NoAuth` is allowed.
        let is_served = matches!(errors[..], [ErrorCode::Ok, ErrorCode::Ok | ErrorCode::NoAuth]);
        assert!(is_served, "the well-behaved client is not served: {errors:?}");
        self.check_log();
    }

    /// Checks that the digest matches the nodes, and that a replay of the log produces the same
    /// tree.
    fn check_log(mut self) {
        let replayed = REPLAYED.with(|latest| latest.call(self.log, |log| replay(log)));
        assert_eq!(
            Data::of(&mut self.core.replica),
            replayed,
            "a replay of the log produces other data"
        );
        self.core.replica.tree.keep_digest();
        let digest = self.core.replica.tree.digest();
        assert_eq!(digest, replayed.digest, "the digest was updated incorrectly");
        check_snapshot(&mut self.core.replica);
    }

    /// Returns the digest of the tree.
    pub(super) fn digest(&mut self) -> u64 {
        self.core.replica.tree.digest()
    }
}

/// Checks that a snapshot of the server can be read, and that it restores the same tree.
pub(super) fn check_snapshot(replica: &mut Replica) {
    let snapshot = (replica.snapshot(), replica.last_processed);
    let restored =
        RESTORED.with(|latest| latest.call(snapshot, |(bytes, zxid)| restore(bytes, *zxid)));
    assert_eq!(restored, (replica.tree.len(), replica.tree.digest()));
}

/// Checks that these bytes are complete frames, and returns their headers. The response to a
/// handshake is longer than a header and is decoded as one, too.
pub(super) fn assert_frames(mut bytes: &[u8]) -> Vec<ReplyHeader> {
    let mut headers = Vec::new();
    while let Some((len, rest)) = bytes.split_first_chunk::<4>() {
        let len = usize::try_from(i32::from_be_bytes(*len)).expect("a length");
        let (frame, rest) = rest.split_at_checked(len).expect("a complete frame");
        let header = Decoder::new(frame).read::<ReplyHeader>();
        headers.push(header.expect("a frame contains a header"));
        bytes = rest;
    }
    assert!(bytes.is_empty(), "bytes after the last frame");
    headers
}

pub(super) fn hello(session_id: SessionId, password: &[u8]) -> ConnectRequest<'_> {
    ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid::ZERO,
        timeout_ms: 60_000,
        session_id,
        password: Some(password),
        read_only: Some(false),
    }
}

pub(super) fn request(xid: Xid, op: OpCode, body: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put(&RequestHeader { xid, op: op.code() });
    bytes.put(body);
    bytes
}

/// The properties of a server that a replay of its log must restore.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Data {
    last_processed: Zxid,
    nodes: usize,
    digest: u64,
    ephemerals: BTreeMap<SessionId, Vec<String>>,
}

impl Data {
    fn of(replica: &mut Replica) -> Self {
        Self {
            last_processed: replica.last_processed,
            nodes: replica.tree.len(),
            digest: replica.tree.digest(),
            ephemerals: replica.ephemeral_views(),
        }
    }
}

/// The latest result of a function, with its argument.
struct Latest<A, R>(RefCell<Option<(A, R)>>);

impl<A: PartialEq, R: Clone> Latest<A, R> {
    const fn new() -> Self {
        Self(RefCell::new(None))
    }

    /// Returns the result of `function` for this argument. A test does not call the function again
    /// if the argument is the same as the last time. A fuzzer always calls it, because it measures
    /// which code an input reaches.
    fn call(&self, argument: A, function: impl FnOnce(&A) -> R) -> R {
        if cfg!(test)
            && let Some((latest, result)) = &*self.0.borrow()
            && *latest == argument
        {
            return result.clone();
        }
        let result = function(&argument);
        self.0.replace(Some((argument, result.clone())));
        result
    }
}

// Most inputs lead to the same log and the same snapshot as the input before.
thread_local! {
    static REPLAYED: Latest<Vec<Vec<u8>>, Data> = const { Latest::new() };
    static RESTORED: Latest<(Vec<u8>, Zxid), (usize, u64)> = const { Latest::new() };
}

/// Returns the data of a server that has replayed this log.
fn replay(log: &[Vec<u8>]) -> Data {
    let mut replayed = Replica::new(Settings::fixed());
    for entry in log {
        let logged = Logged::read(entry).expect("the server can read its own log");
        replayed.replay(&logged);
    }
    assert_eq!(replayed.digests.take_mismatch(), None, "digest mismatch");
    Data::of(&mut replayed)
}

/// Returns the number of nodes that a snapshot restores, and the digest of the tree.
fn restore(bytes: &[u8], zxid: Zxid) -> (usize, u64) {
    let snapshot = Snapshot::read(bytes).expect("the server can read its own snapshot");
    let restored = Replica::from_snapshot(Settings::fixed(), &snapshot, zxid);
    let mut restored = restored.expect("the snapshot can be restored");
    (restored.tree.len(), restored.tree.digest())
}

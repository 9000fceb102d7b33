//! A server without sockets, to count the instructions for each request.

use std::net::SocketAddr;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::requests::{
    CreateRequest, DeleteRequest, ReadRequest, SetDataRequest,
};
use znode::__private::proto::{
    AclRecord, ConnectRequest, Decoder, Encode, ErrorCode, JutePut, OpCode, Perms, ReplyHeader,
    RequestHeader, SessionId, Version, Xid, Zxid,
};
use znode::Moment;

use super::Work;
use crate::core::ServerCore;
use crate::core::input::{ConnId, Input};
use crate::core::outbox::{Outbox, Output};
use crate::core::settings::Settings;

/// The number of nodes below `/all`.
pub(super) const NODES: usize = 1_000;
/// The number of nodes below `/few`.
const FEW: usize = 100;
/// The data of each node.
pub(super) const DATA: &[u8] = &[b'x'; 100];

/// A server with a disk and one client.
pub(super) struct CountedServer {
    pub(super) core: ServerCore,
    out: Outbox,
    client: ConnId,
    /// The number of other connections so far.
    others: u32,
    /// The last logged transaction.
    pub(super) logged: Vec<u8>,
    /// The last bytes that the client has received.
    answer: Vec<u8>,
}

impl CountedServer {
    /// Creates a server, with or without a log.
    pub(super) fn new(durable: bool) -> Self {
        let mut settings = Settings::fixed();
        settings.durable = durable;
        let mut served = Self {
            core: ServerCore::new(settings),
            out: Outbox::default(),
            client: ConnId { slot: 0, generation: 0 },
            others: 0,
            logged: Vec::new(),
            answer: Vec::new(),
        };
        served.connect(served.client);
        let few = (0..FEW).map(|nth| format!("/few/member-{nth:010}"));
        let nodes = ["/all".to_owned(), "/few".to_owned()].into_iter();
        nodes.chain((0..NODES).map(path)).chain(few).for_each(|path| served.submit(&create(&path)));
        served
    }

    fn connect(&mut self, conn: ConnId) {
        self.step(Input::Accepted { conn, peer: SocketAddr::from(([127, 0, 0, 1], 7)) });
        let mut hello = Vec::new();
        hello.put(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 60_000,
            session_id: SessionId::NONE,
            password: Some(&[0; 16]),
            read_only: Some(false),
        });
        self.step(Input::Frame { conn, bytes: &hello });
    }

    /// Passes a frame of the client to the server.
    fn ask(&mut self, bytes: &[u8]) {
        self.step(Input::Frame { conn: self.client, bytes });
    }

    /// Sends a request of the client, which must succeed.
    fn submit(&mut self, bytes: &[u8]) {
        self.ask(bytes);
        let header = self.answer.get(4..).map(|frame| Decoder::new(frame).read::<ReplyHeader>());
        let error = header.and_then(Result::ok).map(|header| header.error);
        assert_eq!(error, Some(ErrorCode::Ok), "a request was refused");
    }

    /// Passes an input to the server. Writes to disk are complete at once.
    fn step(&mut self, input: Input<'_>) {
        if let Some(zxid) = self.take(input) {
            self.take(Input::Persisted(zxid));
        }
    }

    /// Passes an input to the server, and returns the zxid of the transaction that it logs, if any.
    fn take(&mut self, input: Input<'_>) -> Option<Zxid> {
        self.core.step(Moment::START, input, &mut self.out);
        let mut appended = None;
        for output in self.out.outputs() {
            match output {
                Output::Append { zxid, range } => {
                    replace(&mut self.logged, self.out.bytes(range));
                    appended = Some(*zxid);
                }
                Output::Send { conn, range } if *conn == self.client => {
                    replace(&mut self.answer, self.out.bytes(range));
                }
                _ => {}
            }
        }
        self.out.set_unsent(self.client, 0);
        self.out.clear();
        appended
    }
}

/// Copies bytes, as a real server does when it sends or writes them.
fn replace(kept: &mut Vec<u8>, bytes: &[u8]) {
    kept.clear();
    kept.extend_from_slice(bytes);
}

/// Returns the path of a node below `/all`.
pub(super) fn path(nth: usize) -> String {
    format!("/all/node-{:010}", nth % NODES)
}

fn request(op: OpCode, body: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put(&RequestHeader { xid: Xid(1), op: op.code() });
    bytes.put(body);
    bytes
}

fn create(path: &str) -> Vec<u8> {
    let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
    let body = CreateRequest { path: path.into(), data: Some(DATA), acl, flags: 0 };
    request(OpCode::Create, &body)
}

fn set_record(path: &str) -> SetDataRequest<'_> {
    SetDataRequest { path: path.into(), data: Some(DATA), version: Version::ANY }
}

fn read(op: OpCode, path: &str, watch: bool) -> Vec<u8> {
    request(op, &ReadRequest { path: path.into(), watch })
}

/// Creates work that sends these requests in turn, one at a time.
fn each(mut served: CountedServer, requests: Vec<Vec<u8>>) -> Work {
    requests.iter().for_each(|request| served.submit(request));
    let mut next = 0;
    Box::new(move || {
        served.ask(&requests[next % requests.len()]);
        next += 1;
    })
}

/// Creates one request for each node below `/all`.
fn of_each(make: impl Fn(&str) -> Vec<u8>) -> Vec<Vec<u8>> {
    (0..NODES).map(|nth| make(&path(nth))).collect()
}

fn sets() -> Vec<Vec<u8>> {
    of_each(|path| request(OpCode::SetData, &set_record(path)))
}

pub(super) fn get() -> Work {
    each(CountedServer::new(false), of_each(|path| read(OpCode::GetData, path, false)))
}

pub(super) fn list() -> Work {
    each(CountedServer::new(false), vec![read(OpCode::GetChildren2, "/few", false)])
}

pub(super) fn set() -> Work {
    each(CountedServer::new(false), sets())
}

pub(super) fn set_logged() -> Work {
    each(CountedServer::new(true), sets())
}

pub(super) fn multi() -> Work {
    let paths: Vec<String> = (0..10).map(path).collect();
    let ops = paths.iter().map(|path| MultiOp::SetData(set_record(path))).collect();
    each(CountedServer::new(false), vec![request(OpCode::Multi, &MultiRequest { ops })])
}

pub(super) fn create_delete() -> Work {
    let body = DeleteRequest { path: "/all/another".into(), version: Version::ANY };
    let requests = [create("/all/another"), request(OpCode::Delete, &body)];
    let mut served = CountedServer::new(false);
    requests.iter().for_each(|request| served.submit(request));
    Box::new(move || requests.iter().for_each(|request| served.ask(request)))
}

pub(super) fn watched_set() -> Work {
    let mut served = CountedServer::new(false);
    let looks = of_each(|path| read(OpCode::GetData, path, true));
    let sets = sets();
    let mut next = 0;
    Box::new(move || {
        served.ask(&looks[next % NODES]);
        served.ask(&sets[next % NODES]);
        next += 1;
    })
}

pub(super) fn ping() -> Work {
    let mut bytes = Vec::new();
    bytes.put(&RequestHeader { xid: Xid::PING, op: OpCode::Ping.code() });
    each(CountedServer::new(false), vec![bytes])
}

pub(super) fn session() -> Work {
    let mut served = CountedServer::new(false);
    let mut goodbye = Vec::new();
    goodbye.put(&RequestHeader { xid: Xid(1), op: OpCode::CloseSession.code() });
    Box::new(move || {
        served.others += 1;
        // Slots are reused, as in a real server.
        let conn = ConnId { slot: 1, generation: served.others };
        served.connect(conn);
        served.step(Input::Frame { conn, bytes: &goodbye });
        served.step(Input::Closed { conn });
    })
}

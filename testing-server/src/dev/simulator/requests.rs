//! The random requests of a simulated client.

use znode::__private::Random;
use znode::__private::proto::requests::{
    AuthRequest, CreateRequest, DeleteRequest, PathRequest, ReadRequest, SaslRequest,
    SetDataRequest,
};
use znode::__private::proto::{AclRecord, Encode, OpCode, Perms, Version, Zxid};

use super::late_writes::Step;
use super::oracle::Oracle;

/// The number of nodes that all clients write.
const NODES: usize = 4;

/// The maximum number of operations in a pipeline.
const PIPELINE_MAX: usize = 12;

/// A request without its header.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) asked: ExpectedReply,
    pub(super) op: OpCode,
    pub(super) body: Vec<u8>,
}

/// What a client must know about a request to check its reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ExpectedReply {
    Write,
    Get {
        path: String,
        watch: bool,
    },
    Sync {
        /// The last write that any client knew of when the request was sent.
        floor: Zxid,
    },
    Ping,
    /// `auth` or `sasl`.
    Credentials,
    Close,
    /// A step of a client that looks for its lost writes.
    Step(Step),
}

/// Draws the requests of one client.
#[derive(Debug)]
pub(super) struct Requests {
    client: usize,
    random: Random,
    has_pipelines: bool,
    values: u32,
    /// The number of turns that the client skips. So pipelines do not make a run longer.
    turns_skipped: usize,
}

impl Request {
    pub(super) fn new(asked: ExpectedReply, op: OpCode, record: &impl Encode) -> Self {
        let mut body = Vec::new();
        record.encode(&mut body);
        Self { asked, op, body }
    }

    fn get(path: String, watch: bool) -> Self {
        let record = ReadRequest { path: path.clone().into(), watch };
        Self::new(ExpectedReply::Get { path, watch }, OpCode::GetData, &record)
    }

    fn sync(oracle: &Oracle) -> Self {
        let asked = ExpectedReply::Sync { floor: oracle.acked };
        Self::new(asked, OpCode::Sync, &PathRequest { path: Some("/".into()) })
    }
}

impl Requests {
    /// Creates the requests of a client that sends one operation at a time.
    pub(super) fn single(client: usize, random: Random) -> Self {
        Self { client, random, has_pipelines: false, values: 0, turns_skipped: 0 }
    }

    /// Creates the requests of a client that often sends several operations without waiting.
    pub(super) fn with_pipelines(client: usize, random: Random) -> Self {
        Self { has_pipelines: true, ..Self::single(client, random) }
    }

    /// Returns the requests that the client sends before its handshake is answered.
    pub(super) fn behind_handshake(&mut self, oracle: &Oracle) -> Vec<Request> {
        if self.has_pipelines && self.random.once_in(3) {
            self.pipeline(oracle)
        } else {
            Vec::new()
        }
    }

    /// Returns the requests that the client sends at once, or `None` if it skips this turn.
    pub(super) fn next(&mut self, oracle: &Oracle) -> Option<Vec<Request>> {
        if self.turns_skipped > 0 {
            self.turns_skipped -= 1;
            return None;
        }
        if !(self.has_pipelines && self.random.once_in(4)) {
            return Some(self.operation(oracle));
        }
        let requests = self.pipeline(oracle);
        self.turns_skipped = requests.len() - 1;
        Some(requests)
    }

    fn pipeline(&mut self, oracle: &Oracle) -> Vec<Request> {
        let mut requests = Vec::new();
        for _ in 0..=self.random.below(PIPELINE_MAX) {
            match self.random.below(16) {
                0 => {
                    let record =
                        AuthRequest { kind: 0, scheme: "digest".into(), auth: Some(b"a:b") };
                    requests.push(Request::new(ExpectedReply::Credentials, OpCode::Auth, &record));
                }
                1 => {
                    let record = SaslRequest { token: Some(b"") };
                    requests.push(Request::new(ExpectedReply::Credentials, OpCode::Sasl, &record));
                }
                2 => requests.push(Request::sync(oracle)),
                3 | 4 => requests.push(Request::get(self.node(), true)),
                _ => requests.extend(self.operation(oracle)),
            }
        }

        if self.random.once_in(50) {
            requests.push(Request {
                asked: ExpectedReply::Close,
                op: OpCode::CloseSession,
                body: Vec::new(),
            });
        }
        requests
    }

    fn node(&mut self) -> String {
        format!("/n{}", self.random.below(NODES))
    }

    fn operation(&mut self, oracle: &Oracle) -> Vec<Request> {
        let node = self.node();
        self.values += 1;
        let value = format!("{}.{}", self.client, self.values);
        let data = Some(value.as_bytes());
        let create = |path: String, flags| {
            let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
            let record = CreateRequest { path: path.into(), data, acl, flags };
            Request::new(ExpectedReply::Write, OpCode::Create, &record)
        };

        let request = match self.random.below(12) {
            0..=3 => {
                let record = SetDataRequest { path: node.into(), data, version: Version::ANY };
                Request::new(ExpectedReply::Write, OpCode::SetData, &record)
            }
            4 | 5 => create(node, 0),
            // The flags mean ephemeral and sequential.
            6 => create(format!("/e{}-", self.client), 3),
            7 => {
                let record = DeleteRequest { path: node.into(), version: Version::ANY };
                Request::new(ExpectedReply::Write, OpCode::Delete, &record)
            }
            // A read follows at once, to check that it shows the state that `sync` promises.
            8 => return vec![Request::sync(oracle), Request::get(node, false)],
            9 => Request { asked: ExpectedReply::Ping, op: OpCode::Ping, body: Vec::new() },
            _ => Request::get(node, false),
        };
        vec![request]
    }
}

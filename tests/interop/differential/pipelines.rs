//! Draws pipelines: many requests that a connection sends without waiting for replies.

use znode::__private::proto::requests::{PathRequest, SaslRequest};
use znode::proto::OpCode;

use super::generate::{Generator, Nothing};
use super::plan::{Action, End, Handshake, Kind, Pipeline, Request, Resume, SLOTS};
use super::weighted::Weighted;

/// The number of requests in a pipeline.
const REQUESTS: usize = 60;

/// Draws `count` pipelines. For an `ensemble`, all writes can be decoded.
pub(crate) fn stream(seed: u64, count: usize, ensemble: bool) -> Vec<Action> {
    let mut generator = Generator::new(seed);
    generator.undecodable_writes = !ensemble;
    (0..count).map(|_| generator.pipeline()).collect()
}

impl Generator {
    fn pipeline(&mut self) -> Action {
        let session = match self.random.weighted(&[6, 1, 2]) {
            0 => None,
            1 => Some(Resume::New),
            _ => Some(Resume::Known(self.random.below(100))),
        };
        let handshake = session.map(|session| Handshake { session, ..Handshake::new() });
        // Most clients send their credentials first.
        let first = if self.random.chance(40) { self.credentials() } else { self.pipelined() };
        let mut requests = vec![first];
        requests.extend((2..REQUESTS).map(|_| self.pipelined()));
        let (end, last) = match self.random.weighted(&[15, 3, 2]) {
            0 => (End::Open, self.pipelined()),
            1 => (End::Close, self.request(OpCode::CloseSession, &Nothing)),
            _ => (End::Refusal, self.fatal()),
        };
        requests.push(last);
        let kind = Kind::Pipeline(Pipeline { handshake, requests, end });
        Action { slot: self.random.below(SLOTS), kind }
    }

    fn pipelined(&mut self) -> Request {
        match self.random.weighted(&[83, 9, 4, 4]) {
            0 => self.operation(),
            1 => {
                let path = Some(self.path_below_root().into());
                self.request(OpCode::Sync, &PathRequest { path })
            }
            2 => self.request(OpCode::Ping, &Nothing),
            _ => self.credentials(),
        }
    }

    /// Returns an `auth` or `sasl` request. No SASL login succeeds, since its second step depends
    /// on the reply to the first one. The servers let such clients stay.
    fn credentials(&mut self) -> Request {
        if self.random.chance(60) {
            return self.auth();
        }
        let token: &[u8] = if self.random.chance(80) { b"" } else { b"username=\"bob\"" };
        self.request(OpCode::Sasl, &SaslRequest { token: Some(token) })
    }
}

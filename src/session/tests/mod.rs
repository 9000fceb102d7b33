//! Tests of the session's state machine against a scripted server. The tests control the time.

mod connecting;
mod ending;
mod growth;
mod hostile;
mod liveness;
mod older;
mod rebalance;
mod requests;
mod resolving;
mod sasl;
mod slow_links;
mod timers;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::input::Resume;
use super::*;
use crate::hosts::connect_string::HostPort;
use crate::hosts::{NearestFirst, ShuffledRing};
use crate::proto::requests::{ReadRequest, SetWatchesRequest};
use crate::proto::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, EventType, FRAME_LEN_MAX, JutePut, OpCode,
    ReplyHeader, RequestHeader, SessionId, WatcherEvent, Xid, Zxid,
};
use crate::types::moment::Moment;

const T: Duration = Duration::from_secs(9);

const LIMITS: Limits = Limits {
    in_flight_max: 3,
    in_flight_bytes_max: 1 << 20,
    waiting_max: 100,
    request_len_max: FRAME_LEN_MAX,
};

/// A session, the server that it is connected to, and the clock of both.
struct Pair {
    now: Moment,
    session: Session<&'static str>,
    out: Outbox<&'static str>,
    /// The frames that the server has received and the test has not looked at.
    inbox: Vec<Vec<u8>>,
    /// All other outputs of the session, as one line of text each.
    log: Vec<String>,
    /// Whether the test itself completes lookups. Otherwise each lookup succeeds at once.
    looks_up: bool,
    /// The steps of SASL logins that the session has requested.
    steps: Vec<SaslWork>,
}

fn ring(ports: std::ops::Range<u16>) -> Box<ShuffledRing> {
    Box::new(ShuffledRing::new(ports.map(|port| HostPort::new("zk", port)).collect(), 1))
}

fn config() -> Config {
    Config {
        hosts: ring(1..2),
        session_timeout: T,
        connect_timeout: Duration::from_secs(5),
        read_only: false,
        resume: None,
        limits: LIMITS,
        sasl: None,
        tick: Some(Duration::from_secs(2)),
        haste: Haste::ForGuards,
    }
}

impl Pair {
    fn new(config: Config) -> Self {
        let session = Session::new(Moment::START, config);
        let out = Outbox::default();
        let (now, inbox, log) = (Moment::START, vec![], vec![]);
        let mut pair = Self { now, session, out, inbox, log, looks_up: false, steps: vec![] };
        pair.step(Input::Tick);
        pair
    }

    /// Creates a session that is connected.
    fn connected() -> Self {
        let mut pair = Self::new(config());
        pair.shake_hands(7);
        pair.log.clear();
        pair
    }

    fn step(&mut self, input: Input<'_, &'static str>) {
        self.session.step(self.now, input, &mut self.out);
        let mut found = Vec::new();
        let (outputs, mut bytes) = self.out.drain();
        for output in outputs {
            match output {
                Output::Send(len) => {
                    let (mut frames, rest) = bytes.split_at(len);
                    bytes = rest;
                    while let Some((length, after)) = frames.split_first_chunk::<4>() {
                        let len = usize::try_from(u32::from_be_bytes(*length)).unwrap();
                        self.inbox.push(after[..len].to_vec());
                        frames = &after[len..];
                    }
                }
                Output::Resolve(host) if self.looks_up => self.log.push(format!("resolve {host}")),
                Output::Resolve(host) => found.push(host),
                Output::CancelResolve(host) => self.log.push(format!("cancel {host}")),
                Output::Connect(host) => self.log.push(format!("connect {host}")),
                Output::Probe(host) => self.log.push(format!("probe {host}")),
                Output::Leave { close, awaits_replies } => {
                    self.inbox.extend(close.get(4..).map(<[u8]>::to_vec));
                    self.log.push(if awaits_replies { "leave and wait" } else { "leave" }.into());
                }
                Output::Disconnect => self.log.push("disconnect".into()),
                Output::Established(_) | Output::Unconfirmed(_) => {}
                Output::SaslAuthenticated => self.log.push("authenticated".into()),
                Output::SaslFailed(error) => self.log.push(error.to_string()),
                Output::SaslPostponed(error) => self.log.push(format!("postponed: {error}")),
                Output::RunSasl(work) => self.steps.push(work),
                Output::State(state) => self.log.push(format!("state {state:?}")),
                Output::Reply(who, Ok(reply)) => {
                    self.log.push(format!("{who} {:?}", reply.code));
                }
                Output::Reply(who, Err(Failure { cause, sent })) => {
                    let word = if sent { "sent" } else { "unsent" };
                    self.log.push(format!("{who} failed {word} {cause:?}"));
                }
                Output::Notify(watcher, notice) => {
                    let notice = match notice {
                        Notice::Event { kind, path, .. } => format!("{kind:?} {path}"),
                        other => format!("{other:?}"),
                    };
                    self.log.push(format!("watcher {} {notice}", watcher.0));
                }
            }
        }
        self.log.extend(
            self.out.liveness_probes.drain(..).map(|host| format!("liveness probe {host}")),
        );
        self.out.clear(0);
        for host in found {
            self.step(Input::Resolved { host, addresses: 1 });
        }
    }

    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        while self.session.next_deadline() <= until {
            self.now = self.now.max(self.session.next_deadline());
            self.step(Input::Tick);
        }
        self.now = until;
    }

    fn receive(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let mut frame = Vec::new();
        write(&mut frame);
        self.step(Input::Received(Bytes::from(frame)));
    }

    fn shake_hands(&mut self, session_id: i64) {
        self.step(Input::Connected);
        self.inbox.clear();
        self.greet(session_id, 9000);
    }

    fn greet(&mut self, session_id: i64, timeout_ms: i32) {
        self.greet_as(session_id, timeout_ms, false);
    }

    fn greet_as(&mut self, session_id: i64, timeout_ms: i32, read_only: bool) {
        self.greet_with(&[5; 16], session_id, timeout_ms, read_only);
    }

    fn greet_with(&mut self, password: &[u8], session_id: i64, timeout_ms: i32, read_only: bool) {
        self.receive(|out| {
            out.put(&ConnectResponse {
                protocol_version: 0,
                timeout_ms,
                session_id: SessionId(session_id),
                password: Some(password),
                read_only: Some(read_only),
            });
        });
    }

    fn reply(&mut self, xid: i32, zxid: i64, error: ErrorCode) {
        self.receive(|out| out.put(&ReplyHeader { xid: Xid(xid), zxid: Zxid(zxid), error }));
    }

    fn notify(&mut self, kind: EventType, path: &'static str) {
        self.receive(|out| {
            let (xid, error) = (Xid::NOTIFICATION, ErrorCode::Ok);
            out.put(&ReplyHeader { xid, zxid: Zxid(99), error });
            out.put(&WatcherEvent { kind: kind.code(), state: 3, path: path.into() });
        });
    }

    fn submit(&mut self, op: OpCode, who: &'static str) {
        let watch = WatchEffect::None;
        self.step(Input::Submit(Request { op, body: &[], watch, reply: who }));
    }

    fn watch(&mut self, watcher: u64, path: &str, want: Want, who: &'static str) {
        let mut body = Vec::new();
        body.put(&ReadRequest { path: path.into(), watch: true });
        let watcher = WatcherId(watcher);
        let watch = WatchEffect::Register(Registration { path: path.into(), want, watcher });
        let op = OpCode::GetData;
        self.step(Input::Submit(Request { op, body: &body, watch, reply: who }));
    }

    /// Returns the requests that the server has received since the last call.
    fn requests(&mut self) -> Vec<(i32, OpCode)> {
        let frames = std::mem::take(&mut self.inbox);
        let header = |frame: &Vec<u8>| {
            let header: RequestHeader = Decoder::new(frame).read().unwrap();
            (header.xid.0, OpCode::try_from(header.op).unwrap())
        };
        frames.iter().map(header).collect()
    }

    fn log(&mut self) -> Vec<String> {
        std::mem::take(&mut self.log)
    }
}

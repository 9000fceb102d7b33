//! A simulated client. It sends single requests or pipelines, and checks the order of all replies
//! and events, and their contents against the transactions that the servers have committed.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use znode::__private::proto::{
    ConnectRequest, ConnectResponse, Decoder, Encode, ErrorCode, JutePut, OpCode, ReplyHeader,
    RequestHeader, SessionId, WatcherEvent, Xid, Zxid,
};
use znode::Moment;

use super::late_writes::{LostWrites, Step};
use super::oracle::Oracle;
use super::requests::{ExpectedReply, Request, Requests};
use crate::core::input::ConnId;

/// A simulated client.
#[derive(Debug)]
pub(super) struct Client {
    requests: Requests,
    /// The server and the connection, if the client is connected.
    pub(super) at: Option<(usize, ConnId)>,
    /// Whether the server has answered the handshake.
    is_open: bool,
    session: SessionId,
    password: Vec<u8>,
    timeout_ms: i32,
    /// The highest zxid in any reply. The zxid of a reply must never be lower.
    seen: Zxid,
    asked: VecDeque<(Xid, ExpectedReply)>,
    /// The time at which the client last sent requests.
    asked_at: Moment,
    /// The state that every read must include, because of an earlier `sync`.
    read_floor: Zxid,
    /// The nodes that this connection watches, each with the zxid of the read that set the watch.
    watches: BTreeMap<String, Zxid>,
    xid: i32,
    pub(super) answered: u32,
    /// The time at which the client last received bytes.
    last_received: Moment,
    buffer: Vec<u8>,
    /// The state of a client that closes connections while requests are in progress, and looks for
    /// its lost writes on the next connection; `None` for other clients.
    pub(super) lost_writes: Option<LostWrites>,
}

impl Client {
    pub(super) fn new(requests: Requests, timeout_ms: i32) -> Self {
        Self {
            requests,
            at: None,
            is_open: false,
            session: SessionId::NONE,
            password: vec![0; 16],
            timeout_ms,
            seen: Zxid::ZERO,
            asked: VecDeque::new(),
            asked_at: Moment::START,
            read_floor: Zxid::ZERO,
            xid: 0,
            watches: BTreeMap::new(),
            answered: 0,
            last_received: Moment::START,
            buffer: Vec::new(),
            lost_writes: None,
        }
    }

    /// Returns the handshake for a new connection, and the requests directly behind it.
    pub(super) fn connected(
        &mut self,
        now: Moment,
        at: (usize, ConnId),
        oracle: &Oracle,
    ) -> Vec<u8> {
        self.at = Some(at);
        self.is_open = false;
        self.last_received = now;
        self.asked.clear();
        self.buffer.clear();
        self.watches.clear();

        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.seen,
            timeout_ms: self.timeout_ms,
            session_id: self.session,
            password: Some(&self.password),
            read_only: None,
        };
        let mut bytes = frame(|out| request.encode(out));

        if self.lost_writes.is_none() {
            let requests = self.requests.behind_handshake(oracle);
            bytes.extend(self.put(now, requests));
        }
        bytes
    }

    /// Handles the end of the connection.
    pub(super) fn disconnected(&mut self) {
        self.at = None;
        let asked = std::mem::take(&mut self.asked);
        if let Some(lost_writes) = &mut self.lost_writes {
            let steps = asked.into_iter().filter_map(|(_, asked)| match asked {
                ExpectedReply::Step(step) => Some(step),
                _ => None,
            });
            if lost_writes.connection_lost(steps) {
                self.forget_session();
            }
        }
    }

    fn forget_session(&mut self) {
        self.session = SessionId::NONE;
        self.password = vec![0; 16];
        self.read_floor = Zxid::ZERO;
    }

    /// Returns whether the client has received nothing for so long that it closes its connection.
    pub(super) fn has_timed_out(&self, now: Moment) -> bool {
        let timeout_ms = u64::try_from(self.timeout_ms).unwrap_or(0) * 2 / 3;
        self.at.is_some() && now.since(self.last_received).as_millis() > u128::from(timeout_ms)
    }

    /// Returns the time since which the client has been waiting for a reply, if it is waiting.
    pub(super) fn waiting_since(&self) -> Option<Moment> {
        (!self.asked.is_empty()).then_some(self.asked_at)
    }

    /// Returns the next requests, unless the client is waiting for a reply.
    pub(super) fn ask(&mut self, now: Moment, oracle: &Oracle) -> Option<Vec<u8>> {
        if !self.is_open || !self.asked.is_empty() {
            return None;
        }
        let requests = match &mut self.lost_writes {
            Some(lost_writes) => lost_writes.next(self.session),
            None => self.requests.next(oracle)?,
        };
        Some(self.put(now, requests))
    }

    fn put(&mut self, now: Moment, requests: Vec<Request>) -> Vec<u8> {
        self.asked_at = now;
        let encode = |Request { asked, op, body }| {
            self.xid += 1;
            let xid = match op {
                OpCode::Ping => Xid::PING,
                OpCode::Auth => Xid::AUTH,
                _ => Xid(self.xid),
            };
            self.asked.push_back((xid, asked));
            frame(|out| {
                out.put(&RequestHeader { xid, op: op.code() });
                out.extend_from_slice(&body);
            })
        };
        requests.into_iter().flat_map(encode).collect()
    }

    /// Receives bytes from a server and checks the replies in them.
    pub(super) fn receive(&mut self, now: Moment, bytes: &[u8], oracle: &mut Oracle) {
        self.last_received = now;
        self.buffer.extend_from_slice(bytes);
        loop {
            let Some(len) = self.buffer.first_chunk::<4>() else { return };
            let end = 4 + usize::try_from(i32::from_be_bytes(*len)).expect("a valid length");
            if self.buffer.len() < end {
                return;
            }
            let frame: Vec<u8> = self.buffer.drain(..end).skip(4).collect();
            if self.is_open {
                self.handle_reply(&frame, oracle);
            } else {
                self.open(&frame);
            }
        }
    }

    fn open(&mut self, frame: &[u8]) {
        let response: ConnectResponse<'_> =
            Decoder::new(frame).read().expect("the first frame answers the handshake");
        if response.session_id == SessionId::NONE {
            assert!(self.session != SessionId::NONE, "the server refused a new session");
            return self.forget_session();
        }
        let is_mine = self.session == SessionId::NONE || self.session == response.session_id;
        assert!(is_mine, "the server replaced the session");
        self.session = response.session_id;
        self.password = response.password.unwrap_or_default().to_vec();
        self.is_open = true;
    }

    fn handle_reply(&mut self, frame: &[u8], oracle: &mut Oracle) {
        let mut from = Decoder::new(frame);
        let header: ReplyHeader = from.read().expect("a reply starts with a header");
        if header.xid == Xid::NOTIFICATION {
            let event: WatcherEvent<'_> = from.read().expect("an event");
            assert!(self.watches.remove(&*event.path).is_some(), "an event without a watch");
            return;
        }

        let (expected, asked) = self.asked.pop_front().expect("an unexpected reply");
        assert_eq!(header.xid, expected, "the reply belongs to another request");
        self.answered += 1;
        // Such a reply has no zxid to check.
        if asked == ExpectedReply::Credentials {
            return assert_eq!(header.error, ErrorCode::Ok, "credentials were refused");
        }

        assert!(header.zxid >= self.seen, "zxid went back from {} to {}", self.seen, header.zxid);
        assert!(
            asked != ExpectedReply::Write || header.zxid > self.seen,
            "a read has seen a later write"
        );
        self.seen = header.zxid;
        for (path, since) in &self.watches {
            let has_changed = oracle.has_changed(path, *since, header.zxid);
            assert!(!has_changed, "a reply has overtaken the event of {path}");
        }

        match asked {
            ExpectedReply::Write if header.error == ErrorCode::Ok => oracle.record_ack(header.zxid),
            ExpectedReply::Sync { floor } => self.read_floor = floor,
            ExpectedReply::Close => {
                self.is_open = false;
                self.forget_session();
            }
            ExpectedReply::Get { path, watch } => {
                assert!(
                    header.zxid >= self.read_floor,
                    "a read after sync returned the state at {}, but {} was acknowledged before",
                    header.zxid,
                    self.read_floor
                );

                let found = match header.error {
                    ErrorCode::NoNode => None,
                    ErrorCode::Ok => {
                        let data = from.buffer().expect("a reply with data").unwrap_or_default();
                        Some(Bytes::copy_from_slice(data))
                    }
                    other => panic!("unexpected error of a read: {other:?}"),
                };

                let expected = oracle.data(&path, header.zxid);
                assert_eq!(found.as_ref(), expected, "{path} at {}", header.zxid);
                if watch && found.is_some() {
                    self.watches.insert(path, header.zxid);
                }
            }
            ExpectedReply::Step(step) => {
                if matches!(step, Step::Write(_)) && header.error == ErrorCode::Ok {
                    oracle.record_ack(header.zxid);
                }
                if let Some(lost_writes) = &mut self.lost_writes {
                    lost_writes.answered(step, header.error, from, self.session, oracle);
                }
            }
            ExpectedReply::Write | ExpectedReply::Ping | ExpectedReply::Credentials => {}
        }
    }

    /// Returns the session of the client, if it has one.
    pub(super) fn session(&self) -> Option<SessionId> {
        (self.session != SessionId::NONE).then_some(self.session)
    }
}

fn frame(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = vec![0; 4];
    write(&mut out);
    let len = i32::try_from(out.len() - 4).expect("requests are short");
    out[..4].copy_from_slice(&len.to_be_bytes());
    out
}

//! Decodes the frames of a connection. This needs a state, because a reply does not say to which
//! operation it belongs.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::describe;
use super::{Direction, TappedFrame, TappedKind, WireTap};
use crate::hosts::connect_string::HostPort;
use crate::proto::{
    ConnectRequest, ConnectResponse, Decoder, OpCode, ReplyHeader, RequestHeader, WatcherEvent, Xid,
};

/// Decodes all frames of a session, one connection after the other, and passes them to the user's
/// [`WireTap`].
pub(crate) struct FrameDecoder {
    tap: Arc<dyn WireTap>,
    server: HostPort,
    /// Whether the first frame of each side, the handshake, is still to come.
    expects_connect_request: bool,
    expects_connect_response: bool,
    /// The requests in flight, in order. Their replies arrive in the same order.
    in_flight: VecDeque<(Xid, Option<OpCode>)>,
}

impl FrameDecoder {
    pub(crate) fn new(tap: Arc<dyn WireTap>) -> Self {
        let server = HostPort::new("", 0);
        Self {
            tap,
            server,
            expects_connect_request: true,
            expects_connect_response: true,
            in_flight: VecDeque::new(),
        }
    }

    /// Prepares for the frames of a new connection to `server`.
    pub(crate) fn connecting(&mut self, server: &HostPort) {
        self.server = server.clone();
        self.expects_connect_request = true;
        self.expects_connect_response = true;
        self.in_flight.clear();
    }

    /// Decodes frames that are about to be sent, and passes them to the tap. `frames` contains
    /// complete frames, each after its length.
    pub(crate) fn sent(&mut self, at: Duration, mut frames: &[u8]) {
        while let Some((length, rest)) = frames.split_first_chunk::<4>() {
            let len = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
            let (frame, rest) = rest.split_at(len.min(rest.len()));
            let (kind, record) = self.decode_request(frame);
            self.emit(Direction::Sent, at, kind, &record, frame.len());
            frames = rest;
        }
    }

    /// Decodes a frame that was received, and passes it to the tap.
    pub(crate) fn received(&mut self, at: Duration, frame: &[u8]) {
        let (kind, record) = self.decode_reply(frame);
        self.emit(Direction::Received, at, kind, &record, frame.len());
    }

    fn emit(&self, direction: Direction, at: Duration, kind: TappedKind, record: &str, len: usize) {
        let server = &self.server;
        self.tap.frame(&TappedFrame { direction, at, server, kind, record, len });
    }

    fn decode_request(&mut self, frame: &[u8]) -> (TappedKind, String) {
        let mut from = Decoder::new(frame);
        if self.expects_connect_request {
            self.expects_connect_request = false;
            return match from.read::<ConnectRequest<'_>>() {
                Ok(handshake) => (TappedKind::Handshake, format!("{handshake:?}")),
                Err(_) => (TappedKind::Garbled, String::new()),
            };
        }

        let Ok(RequestHeader { xid, op }) = from.read() else {
            return (TappedKind::Garbled, String::new());
        };
        let op = OpCode::try_from(op).ok();
        // The replies to pings and identities are recognized by their negative xids.
        if xid.0 > 0 {
            self.in_flight.push_back((xid, op));
        }

        let record = describe::request(op, &mut from);
        (TappedKind::Request { xid, op }, record)
    }

    fn decode_reply(&mut self, frame: &[u8]) -> (TappedKind, String) {
        let mut from = Decoder::new(frame);
        if self.expects_connect_response {
            self.expects_connect_response = false;
            return match from.read::<ConnectResponse<'_>>() {
                Ok(handshake) => (TappedKind::Handshake, format!("{handshake:?}")),
                Err(_) => (TappedKind::Garbled, String::new()),
            };
        }

        let Ok(ReplyHeader { xid, zxid, error }) = from.read() else {
            return (TappedKind::Garbled, String::new());
        };
        let op = match xid {
            Xid::NOTIFICATION => {
                let record = match from.read::<WatcherEvent<'_>>() {
                    Ok(event) => format!("{event:?}"),
                    Err(error) => describe::undecodable(&error),
                };
                return (TappedKind::Notification { zxid }, record);
            }
            Xid::PING => Some(OpCode::Ping),
            Xid::AUTH => Some(OpCode::Auth),
            _ => match self.in_flight.pop_front() {
                Some((request_xid, op)) if request_xid == xid => op,
                _ => None,
            },
        };

        let record = describe::reply(op, error, &mut from);
        (TappedKind::Reply { xid, zxid, error, op }, record)
    }
}

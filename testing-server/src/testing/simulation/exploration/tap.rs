//! Finds the requests, replies and events in the data of a connection, and cuts or delays it
//! at one of them.

use std::sync::Arc;
use std::time::Duration;

use znode::__private::proto::multi::{MultiOp, MultiRequest};
use znode::__private::proto::requests::PathRequest;
use znode::__private::proto::{
    ConnectResponse, Decoder, OpCode, ReplyHeader, RequestHeader, WatcherEvent, Xid,
};
use znode::__private::session::CONTACT_PATH;

use super::explorer::{Explorer, Place, Request};
use super::fault_kind::FaultKind;
use super::injector::first_step;
use super::recovery::RequestKind;
use crate::testing::simulation::simulated_link::{Direction, SimulatedLink};
use crate::testing::simulation::timeline::describe_request;

/// For how many hundredths of the session timeout a late request leaves its client without a new
/// reply. The client gives up its connection after two thirds.
const SILENCE_PERCENT: u32 = 60;

/// The number of bytes of the length before each frame, and of the xid at the start of a request.
const LENGTH_PREFIX_LEN: usize = 4;
const XID_LEN: usize = 4;

/// The data that a tap lets pass.
#[derive(Debug, Default)]
pub(in crate::testing::simulation) struct Passed {
    pub(in crate::testing::simulation) bytes: Vec<u8>,
    /// The data behind it, which begins with a late request, and its delay.
    pub(in crate::testing::simulation) late: Option<(Vec<u8>, Duration)>,
    /// Whether the connection breaks behind the data.
    pub(in crate::testing::simulation) is_cut: bool,
}

/// Observes one connection of a client.
#[derive(Debug)]
pub(in crate::testing::simulation) struct Tap {
    explorer: Arc<Explorer>,
    link: Arc<SimulatedLink>,
    server: u64,
    /// For each direction, the beginning of a frame whose end has not come yet.
    incomplete: [Vec<u8>; 2],
    /// For each direction, whether the frame of the handshake has passed.
    has_handshake: [bool; 2],
    /// Whether the connection is for a four-letter word, and so has no frames.
    is_four_letter_word: bool,
    /// The session timeout that the server has granted.
    timeout: Duration,
    /// When the client has sent its previous frame.
    last_sent: Duration,
    /// The request at whose reply the fault begins. The handshake has no xid.
    awaited: Option<(Option<Xid>, FaultKind, Place)>,
    /// This connection's share of the requests of the test that have no reply yet.
    test_requests: usize,
}

impl Tap {
    pub(in crate::testing::simulation) fn new(
        explorer: Arc<Explorer>,
        link: Arc<SimulatedLink>,
        server: u64,
    ) -> Self {
        Self {
            explorer,
            link,
            server,
            incomplete: Default::default(),
            has_handshake: [false; 2],
            is_four_letter_word: false,
            timeout: Duration::ZERO,
            last_sent: Duration::ZERO,
            awaited: None,
            test_requests: 0,
        }
    }

    /// Returns the complete frames that pass.
    pub(in crate::testing::simulation) fn filter(
        &mut self,
        direction: Direction,
        bytes: &[u8],
    ) -> Passed {
        let mut data = std::mem::take(&mut self.incomplete[direction as usize]);
        data.extend_from_slice(bytes);

        // No frame is so long that its length begins with a letter.
        self.is_four_letter_word |= data.first().is_some_and(u8::is_ascii_lowercase);
        if self.is_four_letter_word {
            return Passed { bytes: data, ..Passed::default() };
        }

        let now = self.link.journal.elapsed();
        let mut passed = Passed::default();
        // The end of the frames that pass, and the start and delay of a late request among them.
        let mut end = 0;
        let mut late_request = None;
        while let Ok(Some(frame)) = Decoder::new(&data[end..]).buffer() {
            let fault = self.observe(direction, frame);
            if fault.is_some_and(FaultKind::cuts) {
                // This frame is lost with the connection, and so are those behind it.
                passed.is_cut = true;
                break;
            }
            if fault == Some(FaultKind::LateRequest) {
                // The reply to the previous frame is the last one that the client gets meanwhile.
                let arrival = self.last_sent + self.timeout * SILENCE_PERCENT / 100;
                late_request = Some((end, arrival.saturating_sub(now)));
            }

            if direction == Direction::ToServer {
                self.last_sent = now;
            }
            end += LENGTH_PREFIX_LEN + frame.len();
        }

        self.incomplete[direction as usize] = data.split_off(end);
        // A connection keeps its order, so the frames behind a late request are late, too.
        if let Some((start, delay)) = late_request {
            passed.late = Some((data.split_off(start), delay));
        }
        passed.bytes = data;
        passed
    }

    /// Returns the fault that has begun at a frame.
    fn observe(&mut self, direction: Direction, frame: &[u8]) -> Option<FaultKind> {
        // The first frame in each direction is the handshake. All others begin with an xid.
        let is_handshake = !self.has_handshake[direction as usize];
        self.has_handshake[direction as usize] = true;
        let xid = if is_handshake { None } else { Decoder::new(frame).read().ok().map(Xid) };

        let is_ping = xid == Some(Xid::PING);
        let due = match direction {
            Direction::ToServer if is_ping => self.ping(Duration::ZERO),
            Direction::ToClient if is_ping => None,
            Direction::ToServer => self.request(xid, frame),
            Direction::ToClient if xid == Some(Xid::NOTIFICATION) => self.event(frame),
            Direction::ToClient => self.reply(xid, frame),
        };
        let (kind, place) = due?;

        let what = place.what.clone();
        let number = self.explorer.begin(&self.link, kind, place)?;
        first_step(&self.explorer, &self.link, number, kind, &what);
        Some(kind)
    }

    /// Returns the fault that begins at a request.
    fn request(&mut self, xid: Option<Xid>, frame: &[u8]) -> Option<(FaultKind, Place)> {
        let is_under_test = self.link.program.is_under_test;
        if !is_under_test {
            // The injector waits for the replies to these requests before it kills the leader.
            self.set_test_requests(self.test_requests + 1);
        }

        if xid.is_some() && is_heartbeat_of_holder(frame) {
            return self.ping(self.timeout / 3);
        }

        let request = read_request(xid, frame)?;
        // A request that only manages a session is not listed in a report, and shows no contender.
        if request.request_kind != RequestKind::Session {
            let client = self.link.client;
            let description = format!("client {client} sent `{}`", request.description);
            let is_write = request.request_kind == RequestKind::Write;

            let mut state = self.explorer.lock();
            state.note_meanwhile(client, description, is_write);
            state.note_contender(&self.link);
        }
        // The test's own clients get no faults.
        if !is_under_test {
            return None;
        }

        let place = self.place(&request.description);
        let kind = self.explorer.request(&self.link, &request, &place)?;
        if kind.awaits_reply() {
            // The request must reach its server first. `reply` returns the fault.
            self.awaited = Some((xid, kind, place));
            return None;
        }
        Some((kind, place))
    }

    /// Returns the fault that begins at a reply.
    fn reply(&mut self, xid: Option<Xid>, frame: &[u8]) -> Option<(FaultKind, Place)> {
        if !self.link.program.is_under_test {
            self.set_test_requests(self.test_requests.saturating_sub(1));
        }

        // The delay of a late request depends on the timeout that the handshake grants.
        if xid.is_none()
            && let Ok(ConnectResponse { timeout_ms, .. }) = Decoder::new(frame).read()
        {
            self.timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
        }

        let (_, kind, place) = self.awaited.take_if(|(awaited, ..)| *awaited == xid)?;
        Some((kind, place))
    }

    /// Returns the fault that begins at an event.
    fn event(&self, frame: &[u8]) -> Option<(FaultKind, Place)> {
        if !self.link.program.is_under_test {
            return None;
        }

        let mut body = Decoder::new(frame);
        body.read::<ReplyHeader>().ok()?;
        let WatcherEvent { path, .. } = body.read().ok()?;

        let kind = self.explorer.event(self.link.client)?;
        Some((kind, self.place(&path)))
    }

    /// Returns the fault that begins at a ping.
    fn ping(&self, interval: Duration) -> Option<(FaultKind, Place)> {
        let kind = self.explorer.ping(&self.link, interval)?;
        Some((kind, self.place("ping")))
    }

    fn place(&self, what: &str) -> Place {
        let what = format!("`{what}` of client {}", self.link.client);
        Place { what, server: Some(self.server) }
    }

    fn set_test_requests(&mut self, count: usize) {
        let before = std::mem::replace(&mut self.test_requests, count);
        self.explorer.change(|state| state.test_requests = state.test_requests + count - before);
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        // The requests of a closed connection get no reply any more.
        self.set_test_requests(0);
    }
}

/// Returns whether a request is the `sync` that the holder of a lock sends in place of a ping.
fn is_heartbeat_of_holder(frame: &[u8]) -> bool {
    let mut body = Decoder::new(frame);
    let is_sync = |header: RequestHeader| OpCode::try_from(header.op) == Ok(OpCode::Sync);
    body.read().is_ok_and(is_sync)
        && body
            .read()
            .is_ok_and(|request: PathRequest<'_>| request.path.as_deref() == Some(CONTACT_PATH))
}

/// Reads a frame of a client. The handshake has no xid.
fn read_request(xid: Option<Xid>, frame: &[u8]) -> Option<Request<'_>> {
    let Some(xid) = xid else {
        return Some(Request {
            description: "connect".to_owned(),
            request_kind: RequestKind::Session,
            faults: FaultKind::OF_SESSION,
            repeatable: None,
        });
    };

    let mut body = Decoder::new(frame);
    let header = body.read::<RequestHeader>().ok()?;
    let op = OpCode::try_from(header.op).ok()?;
    let description = describe_request(op, body.clone());

    let request_kind = match op {
        OpCode::CloseSession | OpCode::Sasl => RequestKind::Session,
        // Negative xids are reserved for requests such as `auth` and `setWatches`.
        _ if xid.0 < 0 => RequestKind::Session,
        _ if op.is_write() => RequestKind::Write,
        _ => RequestKind::Read,
    };
    let faults = match op {
        OpCode::CloseSession => FaultKind::OF_SESSION,
        _ => FaultKind::OF_OPERATION,
    };

    // Reads, checks and `set_data` leave the same nodes and data when they are repeated.
    let is_repeatable = match op {
        OpCode::Multi => {
            let MultiRequest { ops } = body.read().ok()?;
            ops.iter().all(|op| matches!(op, MultiOp::Check(_) | MultiOp::SetData(_)))
        }
        OpCode::SetData => true,
        op => !op.is_write(),
    };
    // Each repetition has another xid.
    let repeatable = if is_repeatable { frame.get(XID_LEN..) } else { None };

    Some(Request { description, request_kind, faults, repeatable })
}

//! Sends a stream of actions to one server, and records its replies.

use std::collections::VecDeque;

use znode::__private::proto::{
    ConnectRequest, ConnectResponse, Decoder, JutePut, OpCode, ReplyHeader, Xid, Zxid,
};
use znode::SessionId;

use super::link::{Link, Received};
use super::plan::{Action, End, Handshake, Kind, Password, Pipeline, Request, Resume, SLOTS};
use super::render::Scale;
use super::variations::{self, Credentials};

/// The default session timeout, which is longer than a stream.
const TIMEOUT_MS: i32 = 60_000;

/// The xid of a `sync` whose reply marks the end of all earlier replies.
const FENCE: i32 = 0x7abc_def0;

/// The end of the line about a connection on which an expected frame has not arrived.
pub(crate) const SILENT: &str = "silence";

/// For each action, lines of text about the replies, events and closed connections that followed
/// it.
pub(crate) type Transcript = Vec<Vec<String>>;

/// The implementation that a server runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Apache,
    Ours,
}

/// The state of one server during one stream.
pub(crate) struct Driver<'a> {
    address: &'a str,
    root: &'a str,
    slots: [Option<Link>; SLOTS],
    /// The current session of each connection, or its previous one if the connection is closed.
    held: [SessionId; SLOTS],
    /// The credentials in the pipelines of each connection.
    credentials: [Credentials; SLOTS],
    /// All sessions that were opened, with their passwords, including those that have ended.
    sessions: Vec<SessionId>,
    passwords: Vec<Vec<u8>>,
    base: i64,
    seen: i64,
    lines: Vec<String>,
}

/// Sends the actions to the server at `address`, below the node `root`.
pub(crate) fn play(side: Side, address: &str, root: &str, actions: &[Action]) -> Transcript {
    let mut driver = Driver::new(address, root);
    driver.base = driver.prologue();
    driver.seen = driver.base;
    driver.lines.clear();
    let mut transcript = Vec::with_capacity(actions.len() + 1);
    for action in actions {
        driver.perform(side, action);
        transcript.push(std::mem::take(&mut driver.lines));
    }
    driver.epilogue();
    transcript.push(driver.lines);
    transcript
}

impl<'a> Driver<'a> {
    fn new(address: &'a str, root: &'a str) -> Self {
        Self {
            address,
            root,
            slots: [const { None }; SLOTS],
            held: [SessionId::NONE; SLOTS],
            credentials: [const { Credentials::new() }; SLOTS],
            sessions: Vec::new(),
            passwords: Vec::new(),
            base: 0,
            seen: 0,
            lines: Vec::new(),
        }
    }

    /// Opens a session with an ephemeral node, and with watches of several kinds.
    pub(crate) fn with_watches(address: &'a str, root: &'a str) -> Self {
        let mut driver = Self::new(address, root);
        driver.prologue();
        driver.batch(0, &super::generate::some_watches());
        driver
    }

    /// Ends all sessions.
    pub(crate) fn end(mut self) {
        self.epilogue();
    }

    /// Creates the root node of the stream, and returns its zxid. Later zxids are recorded relative
    /// to that.
    fn prologue(&mut self) -> i64 {
        self.handshake(0, &Handshake::new(), &[]);
        let create = super::generate::create_root();
        self.batch(0, std::slice::from_ref(&create));
        self.seen
    }

    /// Ends every session, so that none expires during a later stream.
    fn epilogue(&mut self) {
        for known in 0..self.sessions.len() {
            let session = Resume::Known(known);
            self.handshake(0, &Handshake { session, short: true, ..Handshake::new() }, &[]);
        }
        self.slots = [const { None }; SLOTS];
    }

    fn perform(&mut self, side: Side, action: &Action) {
        let slot = action.slot;
        match &action.kind {
            Kind::Cut => self.slots[slot] = None,
            Kind::Handshake(handshake) => {
                self.slots[slot] = None;
                self.handshake(slot, handshake, &[]);
                self.fence();
            }
            Kind::Pipeline(pipeline) => self.pipeline(side, slot, pipeline),
            Kind::OtherProtocol(bytes) => self.other_protocol(bytes),
            Kind::Batch(_) | Kind::Fatal(_) | Kind::Bytes(_) => {
                if self.slots[slot].is_none() {
                    self.handshake(slot, &Handshake::new(), &[]);
                }
                if self.slots[slot].is_none() {
                    return;
                }
                match &action.kind {
                    Kind::Batch(requests) => self.batch(slot, requests),
                    Kind::Fatal(requests) => self.fatal(slot, requests),
                    Kind::Bytes(bytes) => {
                        self.send(slot, bytes);
                        self.finish(slot, VecDeque::new());
                    }
                    _ => {}
                }
                self.fence();
                if ends_session(&action.kind) {
                    // The ephemeral nodes are deleted in no particular order.
                    self.lines.sort();
                }
            }
        }
    }

    fn pipeline(&mut self, side: Side, slot: usize, pipeline: &Pipeline) {
        let mut handshake = pipeline.handshake.clone();
        if handshake.is_some() || self.slots[slot].is_none() {
            handshake.get_or_insert_with(Handshake::new);
            self.slots[slot] = None;
            self.credentials[slot].clear();
        }
        let parts = match side {
            Side::Apache => variations::parts(pipeline, &mut self.credentials[slot]),
            Side::Ours => vec![&pipeline.requests[..]],
        };
        // The bytes depend on the last zxid, which must be the same for all parts.
        let parts: Vec<_> = parts.into_iter().map(|part| (part, self.encode(part))).collect();
        for (part, bytes) in parts {
            match handshake.take() {
                Some(handshake) => self.handshake(slot, &handshake, &bytes),
                None => self.send(slot, &bytes),
            }
            self.await_replies(side, slot, waiting(part));
        }
        if pipeline.end != End::Open {
            self.finish(slot, VecDeque::new());
        }
        self.fence();
        if pipeline.end == End::Close {
            let zxid = self.scale().zxid(Zxid(self.seen));
            variations::sort_deletions(&mut self.lines, &zxid);
        }
    }

    /// Records what arrives, until all requests are answered or the connection ends.
    fn await_replies(&mut self, side: Side, slot: usize, mut waiting: VecDeque<(i32, i32)>) {
        let overtakes = |(_, op): &(i32, i32)| variations::overtakes(*op);
        let mut early = VecDeque::new();
        while !waiting.is_empty()
            && let Some(frame) = self.receive(slot)
        {
            // Replies to `auth` and `sasl` have no zxid.
            let header = Decoder::new(&frame).read::<ReplyHeader>();
            let has_no_zxid = header.is_ok_and(|header| header.zxid == Zxid::ZERO);
            if side == Side::Apache && has_no_zxid && waiting.iter().any(overtakes) {
                early.push_back(frame);
            } else {
                self.frame(slot, &frame, &mut waiting);
            }
            while waiting.front().is_some_and(overtakes)
                && let Some(frame) = early.pop_front()
            {
                self.frame(slot, &frame, &mut waiting);
            }
        }
    }

    fn batch(&mut self, slot: usize, requests: &[Request]) {
        let mut bytes = self.encode(requests);
        bytes.extend(fence());
        self.send(slot, &bytes);
        self.listen(slot, waiting(requests), true);
    }

    fn fatal(&mut self, slot: usize, requests: &[Request]) {
        let bytes = self.encode(requests);
        self.send(slot, &bytes);
        self.finish(slot, waiting(requests));
    }

    /// Records everything until the end of a connection.
    fn finish(&mut self, slot: usize, waiting: VecDeque<(i32, i32)>) {
        self.listen(slot, waiting, false);
        self.slots[slot] = None;
    }

    /// Waits until all connections have received everything that the server has sent so far.
    fn fence(&mut self) {
        for slot in 0..SLOTS {
            self.send(slot, &fence());
        }
        for slot in 0..SLOTS {
            if self.slots[slot].is_some() {
                self.listen(slot, VecDeque::new(), true);
            }
        }
    }

    fn encode(&self, requests: &[Request]) -> Vec<u8> {
        requests.iter().flat_map(|request| request.frame(self.root, self.seen)).collect()
    }

    fn send(&mut self, slot: usize, bytes: &[u8]) {
        if let Some(link) = &mut self.slots[slot] {
            link.send(bytes);
        }
    }

    /// Records what arrives, until the reply to a fence or the end of the connection.
    fn listen(&mut self, slot: usize, mut waiting: VecDeque<(i32, i32)>, fenced: bool) {
        while let Some(frame) = self.receive(slot) {
            if self.frame(slot, &frame, &mut waiting) && fenced {
                return;
            }
        }
    }

    /// Returns the next frame of a connection, or records its end.
    fn receive(&mut self, slot: usize) -> Option<Vec<u8>> {
        let end = match self.slots[slot].as_mut()?.receive() {
            Received::Frame(frame) => return Some(frame),
            Received::Closed(rest) if rest.is_empty() => "closed".to_owned(),
            Received::Closed(rest) => format!("closed after {rest:02x?}"),
            Received::Silence => SILENT.to_owned(),
        };
        self.lines.push(format!("{slot} {end}"));
        self.slots[slot] = None;
        None
    }

    /// Records one frame. Returns whether it is the reply to a fence.
    fn frame(&mut self, slot: usize, frame: &[u8], waiting: &mut VecDeque<(i32, i32)>) -> bool {
        let Ok(header) = Decoder::new(frame).read::<ReplyHeader>() else {
            self.lines.push(format!("{slot} invalid frame {frame:02x?}"));
            return false;
        };
        self.seen = self.seen.max(header.zxid.0);
        if header.xid.0 == FENCE {
            return true;
        }
        let scale = self.scale();
        let line = match scale.event(frame) {
            Some(event) => event,
            None => {
                let at = waiting.iter().position(|(xid, _)| *xid == header.xid.0);
                let op = at.and_then(|at| waiting.remove(at)).map_or(0, |(_, op)| op);
                format!("{op}: {}", scale.reply(op, frame))
            }
        };
        self.lines.push(format!("{slot} {line}"));
        false
    }

    fn scale(&self) -> Scale<'_> {
        Scale { base: self.base, sessions: &self.sessions }
    }

    /// Opens a connection with a handshake, and keeps it if it gets a session. The bytes `behind`
    /// follow the connect request in the same write.
    fn handshake(&mut self, slot: usize, handshake: &Handshake, behind: &[u8]) {
        let (session_id, password) = self.credentials(handshake);
        let mut bytes = Vec::new();
        bytes.put(&ConnectRequest {
            protocol_version: handshake.protocol_version,
            last_zxid_seen: Zxid(self.seen.saturating_add(handshake.zxid_ahead)),
            timeout_ms: handshake.timeout_ms,
            session_id,
            password: password.as_deref(),
            read_only: handshake.read_only,
        });
        let mut framed = Vec::new();
        framed.put_buffer(Some(&bytes));
        framed.extend_from_slice(behind);
        let mut link = Link::open(self.address);
        link.send(&framed);
        let frame = match link.receive() {
            Received::Frame(frame) => frame,
            other => return self.lines.push(format!("{slot} handshake: {other:?}")),
        };
        if !self.handshake_reply(slot, &frame) {
            return self.lines.push(format!("{slot} then {:?}", link.receive()));
        }
        if handshake.short {
            let xid = Xid(1);
            let mut close = vec![0, 0, 0, 8];
            close.put(&xid);
            close.put(&OpCode::CloseSession.code());
            link.send(&close);
            link.receive_all();
            return;
        }
        self.held[slot] = Decoder::new(&frame)
            .read::<ConnectResponse<'_>>()
            .map_or(SessionId::NONE, |reply| reply.session_id);
        self.slots[slot] = Some(link);
    }

    fn credentials(&self, handshake: &Handshake) -> (SessionId, Option<Vec<u8>>) {
        let at = match handshake.session {
            Resume::Known(at) if !self.sessions.is_empty() => Some(at % self.sessions.len()),
            _ => None,
        };
        let session_id = match (handshake.session, at) {
            (Resume::Unknown(id), _) => SessionId(id),
            (_, Some(at)) => self.sessions[at],
            (_, None) => SessionId::NONE,
        };
        let mut password = at.map_or_else(|| vec![0; 16], |at| self.passwords[at].clone());
        let connected =
            (0..SLOTS).any(|slot| self.slots[slot].is_some() && self.held[slot] == session_id);
        match handshake.password {
            // Apache would disconnect the client that has the session.
            _ if connected => {}
            Password::Right => {}
            Password::Wrong => password[3] ^= 1,
            Password::Short => password.truncate(3),
            Password::Null => return (session_id, None),
        }
        (session_id, Some(password))
    }

    /// Records the reply to a handshake. Returns whether there is a session.
    fn handshake_reply(&mut self, slot: usize, frame: &[u8]) -> bool {
        let mut from = Decoder::new(frame);
        let Ok(reply) = from.read::<ConnectResponse<'_>>() else {
            self.lines.push(format!("{slot} invalid handshake {frame:02x?}"));
            return false;
        };
        let password = reply.password.unwrap_or_default();
        let known = self.sessions.iter().position(|id| *id == reply.session_id);
        let right = known.map(|at| self.passwords[at] == password);
        if known.is_none() && reply.session_id != SessionId::NONE {
            self.sessions.push(reply.session_id);
            self.passwords.push(password.to_vec());
        }
        let session = self.scale().session(reply.session_id);
        let zeros = password.iter().all(|byte| *byte == 0);
        self.lines.push(format!(
            "{slot} connected {} {session} timeout {} password {} zeros {zeros} right {right:?} \
             {:?} + {}",
            reply.protocol_version,
            reply.timeout_ms,
            password.len(),
            reply.read_only,
            from.remaining()
        ));
        reply.timeout_ms > 0
    }

    fn other_protocol(&mut self, bytes: &[u8]) {
        let mut link = Link::open(self.address);
        link.send(bytes);
        link.finish();
        let reply = link.receive_all();
        self.lines.push(format!("other protocol got {}", reply.escape_ascii()));
    }
}

impl Handshake {
    /// The handshake of a client without a session.
    pub(crate) fn new() -> Self {
        Self {
            session: Resume::New,
            password: Password::Right,
            timeout_ms: TIMEOUT_MS,
            zxid_ahead: 0,
            protocol_version: 0,
            read_only: Some(false),
            short: false,
        }
    }
}

/// Returns the xids and operations of the expected replies. The reply to a ping has an xid of its
/// own.
fn waiting(requests: &[Request]) -> VecDeque<(i32, i32)> {
    let answered = |request: &Request| match request.op {
        11 => (Xid::PING.0, 11),
        op => (request.xid, op),
    };
    requests.iter().map(answered).collect()
}

fn ends_session(kind: &Kind) -> bool {
    matches!(kind, Kind::Fatal(requests) if requests.last().is_some_and(|last| last.op == -11))
}

fn fence() -> Vec<u8> {
    let mut frame = vec![0, 0, 0, 12];
    frame.put(&FENCE);
    frame.put(&OpCode::Sync.code());
    frame.put_buffer(None);
    frame
}

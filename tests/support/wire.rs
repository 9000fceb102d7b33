//! A connector whose connections a test can cut, refuse, stall and count. It works with any server.

use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, pending};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::sleep;
use znode::__private::proto::multi::MultiRequest;
use znode::__private::proto::requests::ReadRequest;
use znode::__private::proto::{
    ConnectRequest, Decoder, ErrorCode, JutePut, OpCode, ReplyHeader, RequestHeader, Xid, Zxid,
};
use znode::{Connecting, Connector, HostPort, SessionId, TcpConnector, Transport};

use super::{WrongResults, soon};

/// How many bytes the buffer between the client and this connector holds. When it is full, the
/// client's writes wait.
const BUFFER_LEN: usize = 64 * 1024;

/// A slow connection sends this number of pieces a second, and waits for this time after each
/// piece.
const PIECES_PER_SECOND: usize = 50;
const PIECE_TIME: Duration = Duration::from_millis(20);

/// An operation code that no server knows. Servers reply `Unimplemented` and close the connection.
const UNKNOWN_OP: i32 = 999;

/// The xid of a request's copy, whose reply the client does not get.
const COPY_XID: Xid = Xid(i32::MAX);
/// The length of a request's header: its xid and its operation code.
const HEADER_LEN: usize = 8;

/// Where the password is in the reply to a handshake: after the version, the timeout, the session
/// id and the password's own length.
const PASSWORD: Range<usize> = 20..36;

/// A connector that a test controls. Clones control the same connections.
#[derive(Clone)]
pub struct Wire {
    inner: Arc<dyn Connector>,
    control: Arc<watch::Sender<Control>>,
    /// This is separate from `control`, so that a counted request does not wake each connection.
    counts: Arc<watch::Sender<Counts>>,
}

/// What the test has asked for.
#[derive(Debug, Default)]
struct Control {
    /// New connections are refused.
    refusing: bool,
    /// No bytes are forwarded, neither to the client nor to the server.
    stalled: bool,
    /// The operation at which the connections stall, and how many of its requests pass before.
    stall_at: Option<(OpCode, usize)>,
    /// The operation whose next request reaches the server twice.
    duplicated: Option<OpCode>,
    /// No bytes are forwarded to the client.
    holding: bool,
    /// The speed towards the client, in bytes a second.
    bytes_per_second: Option<usize>,
    /// After this number of bytes of one frame to the client, the connection is cut.
    frame_len_max: Option<usize>,
    /// How often all connections were cut. A connection ends when this number rises.
    cuts: u64,
    /// The request at which the connections are cut.
    trap: Option<(Trap, CutPoint)>,
    /// Operations that the server seems not to know.
    unlearned: Vec<OpCode>,
    /// Operations at which the server seems to close the connection, alone and in transactions.
    unanswered: Vec<OpCode>,
    /// The server seems to end each session with its connection.
    binds_sessions: bool,
    /// A text in the replies and notifications, and another one of the same length that replaces
    /// it.
    renamed: Option<(&'static str, &'static str)>,
    /// How the replies to successful transactions are changed.
    wrong_results: Option<WrongResults>,
    /// The transactions whose replies are still to be changed in that way.
    altered: Vec<Xid>,
    /// The request before or after whose reply the connections are cut.
    cut_off: Option<(Xid, CutPoint)>,
    /// The numbers of the requests that the server seems to throttle.
    throttled: Range<usize>,
    /// The operations that the server seems to throttle, each for one request.
    throttled_ops: Vec<OpCode>,
    /// The operations that the server seems to deny.
    denied_ops: Vec<OpCode>,
    /// The throttled or denied requests whose replies have not passed yet, with their errors.
    discarded: Vec<(Xid, ErrorCode)>,
}

/// What was counted on all connections.
#[derive(Debug, Default)]
struct Counts {
    /// The number of connection attempts.
    attempts: usize,
    /// The handshakes of all connections.
    handshakes: Vec<Handshake>,
    /// The number of requests that were forwarded, by their operation code, including pings.
    requests: BTreeMap<i32, usize>,
    /// The length of the longest request.
    request_len_max: usize,
    /// The number of notifications that were forwarded.
    notifications: usize,
}

/// Selects a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trap {
    /// The next one of this operation.
    Op(OpCode),
    /// The one with this number, as [`Wire::requests`] counts them.
    Number(usize),
}

/// The moment in a request's round trip at which its connection is cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CutPoint {
    /// The server does not get the request.
    BeforeArrival,
    /// The request takes effect, but the client gets no reply.
    BeforeReply,
    /// The reply is the last frame that the client gets.
    AfterReply,
}

/// What a client sent in its handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Handshake {
    /// The session that the client resumes, or [`SessionId::NONE`].
    pub session: SessionId,
    /// The last transaction that the client has seen.
    pub last_zxid: Zxid,
}

impl Wire {
    /// Creates a connector for TCP.
    pub fn tcp() -> Self {
        Self::over(TcpConnector)
    }

    /// Creates a connector that connects through another one.
    pub fn over(inner: impl Connector) -> Self {
        let (control, counts) = (watch::Sender::default(), watch::Sender::default());
        Self { inner: Arc::new(inner), control: Arc::new(control), counts: Arc::new(counts) }
    }

    /// Cuts all current connections.
    pub fn cut(&self) {
        self.update(|control| control.cuts += 1);
    }

    /// Refuses new connections.
    pub fn refuse(&self) {
        self.update(|control| control.refusing = true);
    }

    /// Accepts new connections again.
    pub fn admit(&self) {
        self.update(|control| control.refusing = false);
    }

    /// Stops forwarding bytes in both directions, without closing any connection.
    pub fn stall(&self) {
        self.update(|control| control.stalled = true);
    }

    /// Stalls before the `nth` request of an operation from now on, counted from 1. The future
    /// waits for that, runs `meanwhile`, and resumes.
    pub fn before<T>(
        &self,
        op: OpCode,
        nth: usize,
        meanwhile: impl AsyncFnOnce() -> T,
    ) -> impl Future<Output = T> {
        let passing = self.count(op) + nth - 1;
        self.update(|control| control.stall_at = Some((op, passing)));
        async move {
            soon(self.flowing(|control| control.stall_at.is_none())).await;
            let output = meanwhile().await;
            self.resume();
            output
        }
    }

    /// Sends a copy ahead of the next request of an operation, and discards the copy's reply. If
    /// that request is a retry, it seems to be overtaken by a late earlier attempt.
    pub fn duplicate(&self, op: OpCode) {
        self.update(|control| control.duplicated = Some(op));
    }

    /// Forwards bytes in both directions again.
    pub fn resume(&self) {
        self.update(|control| {
            control.stalled = false;
            control.holding = false;
        });
    }

    /// Stops forwarding bytes to the client. Its requests still arrive.
    pub fn hold_replies(&self) {
        self.update(|control| control.holding = true);
    }

    /// Limits the speed towards the client.
    pub fn slow(&self, bytes_per_second: usize) {
        self.update(|control| control.bytes_per_second = Some(bytes_per_second));
    }

    /// Cuts the connection after the first `len` bytes of each longer frame to the client.
    pub fn cut_within_frames(&self, len: usize) {
        self.update(|control| control.frame_len_max = Some(len));
    }

    /// Cuts the connections in place of the reply to the next request of this operation. The
    /// request takes effect.
    pub fn cut_before_reply(&self, op: OpCode) {
        self.update(|control| control.trap = Some((Trap::Op(op), CutPoint::BeforeReply)));
    }

    /// Cuts the connections before the next request of this operation reaches the server.
    pub fn cut_before_arrival(&self, op: OpCode) {
        self.update(|control| control.trap = Some((Trap::Op(op), CutPoint::BeforeArrival)));
    }

    /// Cuts the connections at the request with this number, as [`requests`](Self::requests) counts
    /// them.
    pub fn cut_at(&self, request: usize, point: CutPoint) {
        self.update(|control| control.trap = Some((Trap::Number(request), point)));
    }

    /// Waits until the connections have been cut at least once.
    pub async fn until_cut(&self) {
        let mut updates = self.control.subscribe();
        drop(soon(updates.wait_for(|control| control.cuts > 0)).await);
    }

    /// Makes the server seem to throttle the requests with these numbers, as
    /// [`requests`](Self::requests) counts them: it refuses them, and does not execute them.
    pub fn throttle(&self, requests: Range<usize>) {
        self.control.send_modify(|control| control.throttled = requests);
    }

    /// Makes the server seem to throttle the next `count` requests of this operation.
    pub fn throttle_next(&self, op: OpCode, count: usize) {
        self.update(|control| control.throttled_ops = vec![op; count]);
    }

    /// Makes the server seem to refuse these operations permanently, and no others.
    pub fn deny(&self, ops: &[OpCode]) {
        self.update(|control| control.denied_ops = ops.to_vec());
    }

    /// Makes the server seem older: it replies to this operation as to one that it does not know.
    pub fn unlearn(&self, op: OpCode) {
        self.update(|control| control.unlearned.push(op));
    }

    /// Makes the server seem to close the connection without a reply at each request of this
    /// operation, and at each transaction that contains it.
    pub fn close_at(&self, op: OpCode) {
        self.update(|control| control.unanswered.push(op));
    }

    /// Makes the server behave like ClickHouse Keeper, whose sessions have a password of zeros and
    /// end with their connection.
    pub fn bind_sessions(&self) {
        self.update(|control| control.binds_sessions = true);
    }

    /// Makes the server seem to have a node with the name `to` instead of `from`. Both names must
    /// have the same length. So a test can have a node whose name our server refuses.
    pub fn rename(&self, from: &'static str, to: &'static str) {
        assert_eq!(from.len(), to.len(), "the frames keep their length");
        self.update(|control| control.renamed = Some((from, to)));
    }

    /// Makes the server seem to reply to each successful transaction with wrong results.
    pub fn alter_results(&self, wrong_results: WrongResults) {
        self.update(|control| control.wrong_results = Some(wrong_results));
    }

    /// Returns the number of connection attempts.
    pub fn attempts(&self) -> usize {
        self.counts.borrow().attempts
    }

    /// Returns the handshakes of all connections, in order.
    pub fn handshakes(&self) -> Vec<Handshake> {
        self.counts.borrow().handshakes.clone()
    }

    /// Returns the number of requests that were forwarded, without pings.
    pub fn requests(&self) -> usize {
        self.counts.borrow().without_pings()
    }

    /// Returns the number of forwarded requests of an operation.
    pub fn count(&self, op: OpCode) -> usize {
        self.counts.borrow().of(op)
    }

    /// Returns the length of the longest request that was forwarded.
    pub fn request_len_max(&self) -> usize {
        self.counts.borrow().request_len_max
    }

    /// Returns the number of notifications that were forwarded to the client.
    pub fn notifications(&self) -> usize {
        self.counts.borrow().notifications
    }

    /// Waits until this number of requests of an operation has been forwarded.
    #[track_caller]
    pub fn until(&self, op: OpCode, count: usize) -> impl Future<Output = ()> {
        self.until_counted(move |counts| counts.of(op) >= count)
    }

    /// Awaits a call, but drops it and returns `None` once this number of requests has been
    /// forwarded. That also reaches the awaits of a call that works in a task.
    pub async fn drop_after<F: Future>(&self, requests: usize, call: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            output = call => Some(output),
            () = self.until_counted(|counts| counts.without_pings() >= requests) => None,
        }
    }

    /// Waits until the client has tried to connect this number of times.
    #[track_caller]
    pub fn until_attempts(&self, count: usize) -> impl Future<Output = ()> {
        self.until_counted(move |counts| counts.attempts >= count)
    }

    /// Waits until the client has sent this number of handshakes.
    #[track_caller]
    pub fn until_handshakes(&self, count: usize) -> impl Future<Output = ()> {
        self.until_counted(move |counts| counts.handshakes.len() >= count)
    }

    #[track_caller]
    fn until_counted(&self, what: impl FnMut(&Counts) -> bool) -> impl Future<Output = ()> {
        let mut counts = self.counts.subscribe();
        soon(async move {
            drop(counts.wait_for(what).await.expect("the wire outlives its tests"));
        })
    }

    fn update(&self, change: impl FnOnce(&mut Control)) {
        self.control.send_modify(change);
    }

    /// Counts a request that the server gets, or seems to get.
    fn count_request(&self, op: i32, len: usize) {
        self.counts.send_modify(|counts| {
            *counts.requests.entry(op).or_default() += 1;
            counts.request_len_max = counts.request_len_max.max(len);
        });
    }
}

impl Counts {
    fn without_pings(&self) -> usize {
        self.requests.values().sum::<usize>() - self.of(OpCode::Ping)
    }

    /// Returns the number of forwarded requests of an operation.
    fn of(&self, op: OpCode) -> usize {
        self.requests.get(&op.code()).copied().unwrap_or_default()
    }
}

impl fmt::Debug for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.inner, f)
    }
}

impl Connector for Wire {
    fn connect(&self, host: &HostPort) -> Connecting {
        let wire = self.clone();
        let host = host.clone();
        Box::pin(async move {
            wire.counts.send_modify(|counts| counts.attempts += 1);
            let cuts = wire.control.borrow().cuts;
            if wire.control.borrow().refusing {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let server = wire.inner.connect(&host).await?;
            let (ours, theirs) = tokio::io::duplex(BUFFER_LEN);
            tokio::spawn(wire.carry(ours, server, cuts));
            Ok(Box::new(theirs) as Box<dyn Transport>)
        })
    }
}

/// Forwarding of one connection.
impl Wire {
    async fn carry(self, client: DuplexStream, server: Box<dyn Transport>, cuts: u64) {
        let (from_client, to_client) = tokio::io::split(client);
        let (from_server, to_server) = tokio::io::split(server);
        let mut updates = self.control.subscribe();
        tokio::select! {
            biased;
            _ = updates.wait_for(|control| control.cuts > cuts) => {}
            _ = self.carry_up(from_client, to_server) => {}
            _ = self.carry_down(from_server, to_client) => {}
        }
    }

    /// Forwards requests from the client to the server.
    async fn carry_up(
        &self,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<Box<dyn Transport>>,
    ) -> io::Result<()> {
        let hello = read_frame(&mut from).await?;
        self.flowing(|control| !control.stalled).await;
        self.counts.send_modify(|counts| counts.handshakes.extend(handshake(&hello)));
        write_frame(&mut to, &hello).await?;
        loop {
            let mut frame = read_frame(&mut from).await?;
            let header = Decoder::new(&frame).read::<RequestHeader>();
            let header = header.expect("a client sends whole headers");
            self.stall_if_due(&header);
            self.flowing(|control| !control.stalled).await;
            if self.control.borrow().duplicated.is_some_and(|op| op.code() == header.op) {
                self.update(|control| control.duplicated = None);
                write_frame(&mut to, &[&COPY_XID.0.to_be_bytes(), &frame[4..]].concat()).await?;
            }
            if self.is_trapped(&header) {
                self.cut();
                pending::<()>().await;
            }
            if self.is_unanswered(&header, &frame) {
                self.count_request(header.op, 0);
                return Ok(());
            }
            if self.control.borrow().unlearned.iter().any(|op| op.code() == header.op) {
                frame[4..8].copy_from_slice(&UNKNOWN_OP.to_be_bytes());
            }
            if self.control.borrow().wrong_results.is_some() && header.op == OpCode::Multi.code() {
                self.update(|control| control.altered.push(header.xid));
            }
            self.discard_if_refused(header.xid, header.op, &mut frame);
            if write_frame(&mut to, &frame).await.is_err() {
                // The server has closed the connection, but its last replies are possibly still in
                // flight.
                pending::<()>().await;
            }
            self.count_request(header.op, frame.len());
        }
    }

    /// Forwards replies and notifications from the server to the client.
    async fn carry_down(
        &self,
        mut from: ReadHalf<Box<dyn Transport>>,
        mut to: WriteHalf<DuplexStream>,
    ) -> io::Result<()> {
        let mut answered = false;
        loop {
            let mut frame = read_frame(&mut from).await?;
            self.flowing(|control| !control.stalled && !control.holding).await;
            if answered && frame.starts_with(&COPY_XID.0.to_be_bytes()) {
                continue;
            }
            if !answered && self.control.borrow().binds_sessions {
                frame[PASSWORD].fill(0);
            }
            if answered && let Some(point) = self.cut_point_of(&frame) {
                if point == CutPoint::AfterReply {
                    write_frame(&mut to, &frame).await?;
                }
                self.cut();
                pending::<()>().await;
            }
            if answered {
                self.refuse_if_discarded(&mut frame);
                self.alter_if_due(&mut frame);
            }
            answered = true;
            self.rename_in(&mut frame);
            self.write_in_pieces(&mut to, &frame).await?;
        }
    }

    /// Stalls the connections if [`before`](Self::before) waits for this request.
    fn stall_if_due(&self, header: &RequestHeader) {
        let Some((op, passing)) = self.control.borrow().stall_at else { return };
        if op.code() == header.op && self.count(op) == passing {
            self.update(|control| {
                control.stall_at = None;
                control.stalled = true;
            });
        }
    }

    /// Replaces a throttled or denied request by a read, whose reply keeps its place among the others.
    fn discard_if_refused(&self, xid: Xid, op: i32, frame: &mut Vec<u8>) {
        let is_next = self.control.send_if_modified(|control| {
            control.throttled_ops.pop_if(|throttled| throttled.code() == op).is_some()
        });
        let is_throttled =
            is_next || (xid.0 > 0 && self.control.borrow().throttled.contains(&self.requests()));
        let is_denied = self.control.borrow().denied_ops.iter().any(|denied| denied.code() == op);
        if is_throttled || is_denied {
            let error = if is_throttled { ErrorCode::ThrottledOp } else { ErrorCode::BadArguments };
            self.control.send_modify(|control| control.discarded.push((xid, error)));
            frame.clear();
            frame.put(&RequestHeader { xid, op: OpCode::Exists.code() });
            frame.put(&ReadRequest { path: "/".into(), watch: false });
        }
    }

    fn refuse_if_discarded(&self, frame: &mut Vec<u8>) {
        let Ok(header) = Decoder::new(frame).read::<ReplyHeader>() else { return };
        let refusal = self.control.borrow().discarded.iter().find(|it| it.0 == header.xid).copied();
        if let Some((xid, error)) = refusal {
            self.control.send_modify(|control| control.discarded.retain(|it| it.0 != xid));
            frame.clear();
            frame.put(&ReplyHeader { error, ..header });
        }
    }

    fn alter_if_due(&self, frame: &mut Vec<u8>) {
        let Some(wrong_results) = self.control.borrow().wrong_results.clone() else { return };
        let Ok(header) = Decoder::new(frame).read::<ReplyHeader>() else { return };
        if self.control.borrow().altered.contains(&header.xid) {
            self.update(|control| control.altered.retain(|xid| *xid != header.xid));
            *frame = wrong_results.alter(frame);
        }
    }

    fn rename_in(&self, frame: &mut [u8]) {
        let Some((from, to)) = self.control.borrow().renamed else { return };
        for at in 0..=frame.len().saturating_sub(from.len()) {
            if frame[at..].starts_with(from.as_bytes()) {
                frame[at..at + to.len()].copy_from_slice(to.as_bytes());
            }
        }
    }

    /// Writes a frame at the speed that the test has set, and cuts the connection if the frame is
    /// too long.
    async fn write_in_pieces(
        &self,
        to: &mut (impl AsyncWriteExt + Unpin),
        frame: &[u8],
    ) -> io::Result<()> {
        let (speed, len_max) = {
            let control = self.control.borrow();
            (control.bytes_per_second, control.frame_len_max)
        };
        let bytes = with_length(frame);
        let passing = len_max.map_or(bytes.len(), |max| max.min(bytes.len()));
        let piece_len = speed.map_or(usize::MAX, |speed| speed / PIECES_PER_SECOND);
        for piece in bytes[..passing].chunks(piece_len) {
            to.write_all(piece).await?;
            to.flush().await?;
            if speed.is_some() && piece.len() == piece_len {
                sleep(PIECE_TIME).await; // limits the speed of the connection
            }
        }
        if passing < bytes.len() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }

    /// Waits until bytes may be forwarded.
    async fn flowing(&self, may: impl Fn(&Control) -> bool) {
        if may(&self.control.borrow()) {
            return;
        }
        let mut updates = self.control.subscribe();
        drop(updates.wait_for(may).await);
    }

    /// Returns whether the request must be cut off, and remembers the request whose reply must be.
    fn is_trapped(&self, header: &RequestHeader) -> bool {
        let mut trapped = false;
        self.control.send_if_modified(|control| {
            let trap = control.trap.take_if(|(trap, _)| match *trap {
                Trap::Op(op) => op.code() == header.op,
                Trap::Number(number) => number == self.requests() && header.xid.0 > 0,
            });
            match trap {
                Some((_, CutPoint::BeforeArrival)) => trapped = true,
                Some((_, point)) => control.cut_off = Some((header.xid, point)),
                None => {}
            }
            trap.is_some()
        });
        trapped
    }

    /// Returns whether the server must seem to close the connection instead of replying.
    fn is_unanswered(&self, header: &RequestHeader, frame: &[u8]) -> bool {
        if self.control.borrow().unanswered.is_empty() {
            return false;
        }
        let is_unanswered = |code| {
            let control = self.control.borrow();
            control.unanswered.iter().any(|op| op.code() == code)
        };
        let ops = match OpCode::try_from(header.op) {
            Ok(OpCode::Multi) => Decoder::new(&frame[HEADER_LEN..]).read::<MultiRequest<'_>>().ok(),
            _ => None,
        };
        is_unanswered(header.op)
            || ops.is_some_and(|multi| multi.ops.iter().any(|op| is_unanswered(op.op().code())))
    }

    /// Returns where to cut, if this frame is the reply to a trapped request. Counts notifications.
    fn cut_point_of(&self, frame: &[u8]) -> Option<CutPoint> {
        let header = Decoder::new(frame).read::<ReplyHeader>().ok()?;
        if header.xid == Xid::NOTIFICATION {
            self.counts.send_modify(|counts| counts.notifications += 1);
        }

        let (_, point) = self.control.borrow().cut_off.filter(|(xid, _)| *xid == header.xid)?;
        self.update(|control| control.cut_off = None);
        Some(point)
    }
}

fn handshake(hello: &[u8]) -> Option<Handshake> {
    let hello: ConnectRequest<'_> = Decoder::new(hello).read().ok()?;
    Some(Handshake { session: hello.session_id, last_zxid: hello.last_zxid_seen })
}

async fn read_frame(from: &mut (impl AsyncReadExt + Unpin)) -> io::Result<Vec<u8>> {
    let len = from.read_u32().await?;
    let mut frame = vec![0; usize::try_from(len).expect("a frame fits")];
    from.read_exact(&mut frame).await?;
    Ok(frame)
}

async fn write_frame(to: &mut (impl AsyncWriteExt + Unpin), frame: &[u8]) -> io::Result<()> {
    to.write_all(&with_length(frame)).await?;
    to.flush().await
}

fn with_length(frame: &[u8]) -> Vec<u8> {
    let len = u32::try_from(frame.len()).expect("a frame fits");
    let mut bytes = Vec::with_capacity(4 + frame.len());
    bytes.extend_from_slice(&len.to_be_bytes());
    bytes.extend_from_slice(frame);
    bytes
}

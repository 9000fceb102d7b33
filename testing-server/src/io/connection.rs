//! The task of one connection: it reads data, passes it to the server core, and writes the replies.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{Sleep, sleep};

use super::descriptors::open_files;
use super::engine::{Engine, Shared};
use super::files;
use super::output_buffers::End;
use super::protocols::{WireProtocol, frames};
use super::reply_delay::ReplyDelay;
use crate::core::input::{ConnId, FileSizes, Input, LinkKind};
use crate::core::outbox::REPLIES_LEN_MAX;
use crate::core::refusal::Refusal;
use crate::ensemble::zab::stream::{self, PacketLimits};

/// The maximum number of bytes in one read.
const READ_LEN: usize = 64 * 1024;

/// The capacity that the buffer for replies may keep.
const OUTPUT_KEPT: usize = 256 * 1024;

/// How long the server waits for a client that does not read what is left after the server has
/// closed its connection: the remaining replies, and the end of a TLS connection. Without a limit,
/// such a client would keep its connection open forever.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// By how much each byte that the client reads extends this time, up to [`CLOSE_TIMEOUT`] from then
/// on. So a client that reads 20 kB per second receives everything. A client that reads a byte from
/// time to time is disconnected.
const TIME_FOR_BYTE: Duration = Duration::from_micros(50);

/// How long the server reads and discards data after it has closed a connection. If a socket is
/// closed with unread bytes, the connection is reset, and the client can lose the last reply.
const LINGER: Duration = Duration::from_secs(1);

/// The time limit for the greeting of another server that has connected for elections. A server
/// sends it at once, so a connection without a greeting is from something else, or is broken.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// Buffers for the connection that this thread is polling. Idle connections need no buffers.
struct Scratch {
    input: Box<[u8]>,
    output: Vec<u8>,
}

thread_local! {
    static SCRATCH: RefCell<Scratch> = RefCell::new(Scratch {
        input: vec![0; READ_LEN].into_boxed_slice(),
        output: Vec::new(),
    });
}

/// One connection. The future completes when the connection ends.
pub(super) struct Connection<T> {
    shared: Arc<Shared>,
    conn: ConnId,
    transport: T,
    protocol: WireProtocol,
    /// The start of a frame whose rest has not arrived yet.
    partial: Vec<u8>,
    /// Whether the server core waits for a report that replies have been written.
    is_congested: bool,
    /// Bytes that the other side has not accepted yet.
    backlog: BytesMut,
    /// Delays replies if a test requests it.
    reply_delay: ReplyDelay,
    /// Whether the transport may have buffered some of the written bytes.
    unflushed: bool,
    /// Whether the connection is open or closing.
    state: State,
}

enum State {
    Open,
    /// The server has closed the connection. The remaining replies and the end of a TLS connection
    /// can be sent until this time, which is extended while the client reads.
    Closing(Pin<Box<Sleep>>),
    /// Everything was sent. Data from the client is discarded until this time.
    Lingering(Pin<Box<Sleep>>),
}

impl<T: AsyncRead + AsyncWrite + Unpin> Connection<T> {
    /// Creates a connection to the client at this address, with the id that the engine has
    /// assigned.
    pub(super) fn new(
        shared: Arc<Shared>,
        conn: ConnId,
        address: SocketAddr,
        transport: T,
    ) -> Self {
        Self::with(shared, conn, WireProtocol::Client { address, fresh: true }, transport)
    }

    fn with(shared: Arc<Shared>, conn: ConnId, protocol: WireProtocol, transport: T) -> Self {
        Self {
            shared,
            conn,
            transport,
            protocol,
            partial: Vec::new(),
            is_congested: false,
            backlog: BytesMut::new(),
            reply_delay: ReplyDelay::default(),
            unflushed: false,
            state: State::Open,
        }
    }

    /// Creates a connection to another server.
    pub(super) fn link(
        shared: Arc<Shared>,
        conn: ConnId,
        kind: LinkKind,
        greets: bool,
        transport: T,
    ) -> Self {
        let protocol = match kind {
            LinkKind::Election => WireProtocol::Election {
                greeting: greets.then(|| Box::pin(sleep(GREETING_TIMEOUT))),
            },
            LinkKind::Quorum => {
                let frame_len_max = shared.lock().core.replica.settings.rules.frame_len_max;
                WireProtocol::Quorum(stream::Reader::new(PacketLimits::new(frame_len_max)))
            }
        };
        Self::with(shared, conn, protocol, transport)
    }

    /// Sends the output and reads more input, in turns. Returns `Ready` when the connection ends.
    fn drive(&mut self, context: &mut Context<'_>, scratch: &mut Scratch) -> Poll<io::Result<()>> {
        scratch.output.clear();
        scratch.output.shrink_to(OUTPUT_KEPT);

        let mut next = self.collect(context, &mut scratch.output);
        while next != NextStep::Cut {
            let had_backlog = !self.backlog.is_empty();
            let progress = self.send(context, &mut scratch.output, next)?;
            if !progress.is_flushed && self.state.is_over(context) {
                self.log_unread();
                break;
            }

            next = if progress.is_flushed && had_backlog {
                // Bytes from other tasks have waited behind the backlog. If more were added in the
                // meantime, the task has already been woken.
                self.collect(context, &mut scratch.output)
            } else if self.is_congested && (progress.is_flushed || progress.sent > 0) {
                // The server core holds requests back until it learns that replies were written.
                self.process_frames(&[], &mut scratch.output)
            } else if progress.is_flushed {
                ready!(self.poll_step(context, scratch, next))?
            } else if next == NextStep::Read && self.is_client() {
                // A client that reads slowly still sends pings, which keep its session alive.
                ready!(self.poll_input(context, scratch))?
            } else {
                // The transport wakes the task when it accepts more.
                return Poll::Pending;
            };
        }
        Poll::Ready(Ok(()))
    }

    /// Sends as much of the backlog and of `output` as the transport accepts.
    fn send(
        &mut self,
        context: &mut Context<'_>,
        output: &mut Vec<u8>,
        next: NextStep,
    ) -> io::Result<SendProgress> {
        let is_long_transfer = !self.backlog.is_empty() || next == NextStep::SendMore;

        self.reply_delay.pass(context, output);
        let unsent = self.backlog.len() + output.len();
        let flushed = self.flush(context, output);
        let sent = unsent - self.backlog.len();

        // The other side is still reading, so it gets more time.
        if is_long_transfer && sent > 0 {
            self.state.extend(sent);
            if matches!(self.protocol, WireProtocol::Quorum(_)) {
                self.shared.busy(self.conn);
            }
        }
        Ok(SendProgress { sent, is_flushed: flushed?.is_ready() })
    }

    /// Takes a step once the output is flushed, and returns the step that follows it.
    fn poll_step(
        &mut self,
        context: &mut Context<'_>,
        scratch: &mut Scratch,
        step: NextStep,
    ) -> Poll<io::Result<NextStep>> {
        match step {
            NextStep::Read => self.poll_input(context, scratch),
            NextStep::Wait => Poll::Pending,
            NextStep::SendMore => {
                // The task continues after the runtime has checked all sockets. If the task woke
                // itself, the requests of clients could wait for dozens of pieces.
                let _ = pin!(yield_now()).poll(context);
                Poll::Pending
            }
            // Replies that a test delays are still sent before the connection closes.
            NextStep::Close if !self.reply_delay.is_empty() => Poll::Pending,
            NextStep::Close => self.linger(context, scratch).map_ok(|()| NextStep::Cut),
            NextStep::Cut => Poll::Ready(Ok(NextStep::Cut)),
        }
    }

    /// Reads from the transport once, and passes the result to the server core.
    fn poll_input(
        &mut self,
        context: &mut Context<'_>,
        scratch: &mut Scratch,
    ) -> Poll<io::Result<NextStep>> {
        let mut input = ReadBuf::new(&mut scratch.input);
        let read = Pin::new(&mut self.transport).poll_read(context, &mut input);
        if read.is_pending() && self.protocol.lacks_greeting(context) {
            self.shared.log_silent_server();
            self.shared.lost(self.conn);
            return Poll::Ready(Ok(NextStep::Cut));
        }
        ready!(read)?;

        let next = match input.filled() {
            // A client that has shut down its writing half may still read its replies.
            [] if self.is_client() => {
                self.shared.ended_requests(self.conn);
                self.collect(context, &mut scratch.output)
            }
            [] => {
                self.shared.lost(self.conn);
                NextStep::Cut
            }
            bytes => self.process_frames(bytes, &mut scratch.output),
        };
        Poll::Ready(Ok(next))
    }

    fn is_client(&self) -> bool {
        matches!(self.protocol, WireProtocol::Client { .. })
    }

    /// Takes the bytes that other connections have added to the output buffer, unless the client
    /// has not yet read what was sent before and the connection stays open.
    fn collect(&mut self, context: &Context<'_>, output: &mut Vec<u8>) -> NextStep {
        let mut engine = self.shared.lock();
        if engine.poll_paused(context) {
            self.is_congested = false;
            return NextStep::Wait;
        }

        self.reply_delay.by = engine.reply_delay;
        if let Some(buffer) = engine.buffer(self.conn) {
            buffer.register(context);
            let has_backlog = !self.backlog.is_empty();
            buffer.is_behind = has_backlog || buffer.snapshot_at.is_some();
            // The buffer of a closed connection is removed below, so its bytes are always taken.
            let is_taken = !has_backlog || buffer.end == Some(End::Close);
            if is_taken && !buffer.bytes.is_empty() {
                engine.take_output(self.conn, output);
            }
        }

        self.is_congested = self.is_client() && engine.is_congested(self.conn);
        self.state.next_step(self.conn, &mut engine)
    }

    /// Tells the server core how much is left to write, and passes every complete frame to it.
    fn process_frames(&mut self, bytes: &[u8], output: &mut Vec<u8>) -> NextStep {
        let mut engine = self.shared.lock();
        engine.read_clock();
        self.reply_delay.by = engine.reply_delay;

        let has_backlog = !self.backlog.is_empty();
        if let Some(buffer) = engine.buffer(self.conn).filter(|_| self.is_client()) {
            buffer.is_behind = has_backlog;
            let unsent = self.backlog.len() + buffer.bytes.len();
            engine.input(Input::Written { conn: self.conn, unsent });
        }

        // The bytes are copied only if a frame spans several reads.
        let mut word = None;
        if self.partial.is_empty() {
            let rest = frames(&mut engine, self.conn, &mut self.protocol, &mut word, bytes);
            self.partial = rest.to_vec();
        } else {
            let mut partial = std::mem::take(&mut self.partial);
            partial.extend_from_slice(bytes);
            let rest_len =
                frames(&mut engine, self.conn, &mut self.protocol, &mut word, &partial).len();
            if rest_len > 0 {
                partial.drain(..partial.len() - rest_len);
                self.partial = partial;
            }
        }

        if let Some(word) = word {
            let mut sizes = FileSizes::default();
            if engine.core.replica.settings.words.needs_sizes(word) {
                // A slow disk must not stop other clients, so the engine is not locked meanwhile.
                let settings = engine.core.replica.settings.clone();
                drop(engine);
                sizes = files::sizes(&settings);
                engine = self.shared.lock();
            }
            if engine.core.replica.settings.words.needs_open_files(word) {
                drop(engine);
                let open_files = open_files();
                engine = self.shared.lock();
                engine.core.replica.open_files = open_files;
            }
            engine.input(Input::FourLetterWord { conn: self.conn, word, sizes });
        }

        // Behind a backlog, bytes from other tasks stay in the output buffer, which has a limit.
        let mut own_output = None;
        if let Some(buffer) = engine.buffer(self.conn)
            && buffer.snapshot_at.is_none()
            && (!has_backlog || buffer.bytes.is_empty())
        {
            output.append(&mut buffer.bytes);
            own_output = Some((self.conn, output));
        }
        self.shared.settle(&mut engine, own_output);

        self.is_congested = self.is_client() && engine.is_congested(self.conn);
        self.state.next_step(self.conn, &mut engine)
    }

    /// Writes all bytes. Bytes that the transport does not accept are kept in the backlog.
    fn flush(&mut self, context: &mut Context<'_>, output: &mut Vec<u8>) -> Poll<io::Result<()>> {
        let has_backlog = !self.backlog.is_empty();
        if has_backlog {
            self.backlog.extend_from_slice(output);
        }

        let bytes = if has_backlog { &self.backlog[..] } else { &output[..] };
        let mut sent = 0;
        let outcome = loop {
            if sent == bytes.len() {
                break Poll::Ready(Ok(()));
            }
            match Pin::new(&mut self.transport).poll_write(context, &bytes[sent..]) {
                Poll::Ready(Ok(0)) => break Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(Ok(len)) => sent += len,
                Poll::Ready(Err(error)) => break Poll::Ready(Err(error)),
                Poll::Pending => break Poll::Pending,
            }
        };

        if has_backlog && outcome.is_ready() {
            self.backlog = BytesMut::new();
        } else if has_backlog {
            // Advancing the buffer moves no bytes. A long reply is written in many small parts.
            self.backlog.advance(sent);
        } else if sent < output.len() {
            self.backlog = BytesMut::from(&output[sent..]);
        }
        output.clear();
        // Each thread has such a buffer, and may not need a large one again for a long time.
        output.shrink_to(2 * REPLIES_LEN_MAX);
        ready!(outcome)?;

        // TLS buffers the bytes that the socket did not accept. A plain socket needs no flush.
        self.unflushed |= sent > 0;
        if self.unflushed {
            ready!(Pin::new(&mut self.transport).poll_flush(context))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Shuts down the writing half, then discards input until the client closes the connection or
    /// the time is up.
    fn linger(&mut self, context: &mut Context<'_>, scratch: &mut Scratch) -> Poll<io::Result<()>> {
        if matches!(self.state, State::Closing(_)) {
            // With TLS, this sends data. A client that does not read may leave no room for it.
            let shut = Pin::new(&mut self.transport).poll_shutdown(context);
            if shut.is_pending() && self.state.is_over(context) {
                self.log_unread();
                return Poll::Ready(Ok(()));
            }
            ready!(shut)?;
            self.state = State::Lingering(Box::pin(sleep(LINGER)));
        }

        // The timer is polled before the data is read. If a client sends without end, the reads use
        // up the budget that tokio gives to a task, and timers do not fire without a budget.
        let is_over = self.state.is_over(context);
        loop {
            let mut input = ReadBuf::new(&mut scratch.input);
            match Pin::new(&mut self.transport).poll_read(context, &mut input) {
                Poll::Ready(Ok(())) if !input.filled().is_empty() => {}
                Poll::Ready(outcome) => return Poll::Ready(outcome),
                Poll::Pending if is_over => return Poll::Ready(Ok(())),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Logs that a client has not read the last data in time. Another server does not need the rest
    /// of a connection that this server has given up, so nothing is logged about it.
    fn log_unread(&self) {
        if let WireProtocol::Client { address, .. } = self.protocol {
            self.shared.log_disconnected(address, Refusal::UNREAD_REPLIES);
        }
    }
}

/// The result of an attempt to send a connection's output.
struct SendProgress {
    /// The number of bytes that the transport has accepted.
    sent: usize,
    /// Whether nothing is left in the backlog or in the transport's buffer.
    is_flushed: bool,
}

/// What a connection does next, after it has sent all replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NextStep {
    /// Read more data.
    Read,
    /// Read nothing for now.
    Wait,
    /// Send the next piece of a snapshot after other tasks have run.
    SendMore,
    /// Close the connection after the remaining replies.
    Close,
    /// Close the connection at once.
    Cut,
}

impl State {
    /// Returns what the connection does next. If the server has closed the connection, this frees
    /// its slot.
    fn next_step(&mut self, conn: ConnId, engine: &mut Engine) -> NextStep {
        if !matches!(self, Self::Open) {
            return NextStep::Close;
        }
        let Some(buffer) = engine.buffer(conn) else { return NextStep::Cut };

        let has_snapshot = buffer.snapshot_at.is_some();
        let end = buffer.end;
        match end {
            None if has_snapshot => NextStep::SendMore,
            None if engine.may_read(conn) => NextStep::Read,
            None => NextStep::Wait,
            Some(End::Cut) => {
                engine.release(conn);
                NextStep::Cut
            }
            Some(End::Close) => {
                engine.release(conn);
                *self = Self::Closing(Box::pin(sleep(CLOSE_TIMEOUT)));
                NextStep::Close
            }
        }
    }

    /// Extends the time limit for the last data after the client has accepted a part of it.
    fn extend(&mut self, accepted: usize) {
        if let Self::Closing(deadline) = self {
            let count = u32::try_from(accepted).unwrap_or(u32::MAX);
            let extended = deadline.deadline() + TIME_FOR_BYTE.saturating_mul(count);
            let latest = sleep(CLOSE_TIMEOUT).deadline();
            deadline.as_mut().reset(extended.min(latest));
        }
    }

    /// Returns whether the time limit of this state has passed. If not, the task is woken when it
    /// passes.
    fn is_over(&mut self, context: &mut Context<'_>) -> bool {
        match self {
            Self::Open => false,
            Self::Closing(deadline) | Self::Lingering(deadline) => {
                deadline.as_mut().poll(context).is_ready()
            }
        }
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Future for Connection<T> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        let outcome = SCRATCH.with_borrow_mut(|scratch| this.drive(context, scratch));
        outcome.map(|ended| {
            if let Err(error) = ended {
                this.shared.log_lost(this.conn, &error);
                this.shared.lost(this.conn);
            }
        })
    }
}

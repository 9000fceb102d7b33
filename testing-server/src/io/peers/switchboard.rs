//! The network of a cluster in one process. Tests can interrupt and slow down its pipes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, Sleep, sleep_until};
use znode::__private::Random;

use crate::core::input::LinkKind;
use crate::ensemble::quorum::Sid;
#[cfg(feature = "simulation")]
use crate::io::recorder::{RecordedEnd, Recorder};
use crate::io::reply_delay::DELAY_MAX;

/// The number of bytes that a pipe buffers. The writer then has to wait.
const PIPE_LEN: usize = 256 * 1024;

/// The maximum number of bytes that are read from a slow link at once.
const PIECE_LEN: usize = 16 * 1024;

/// With random delays, one of this many pieces of data is late, by at most this time.
const LATE_ONCE_IN: u64 = 8;
const LATE_MS_MAX: u64 = 20;

/// The connections between the servers of one cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Switchboard {
    board: Arc<Mutex<Board>>,
}

#[derive(Debug, Default)]
struct Board {
    servers: BTreeMap<Sid, Attachment>,
    /// The faults in each direction between two servers.
    valves: BTreeMap<(Sid, Sid), Arc<Valve>>,
    /// The servers that are paused.
    paused: BTreeSet<Sid>,
    /// The servers that were paused, and have not checked their timeouts since then.
    resumed: BTreeSet<Sid>,
    /// The recorder of the simulation that the servers belong to, if it has one.
    #[cfg(feature = "simulation")]
    recorder: Option<Arc<dyn Recorder>>,
}

/// A connected server.
#[derive(Debug)]
struct Attachment {
    incoming: UnboundedSender<Incoming>,
    /// Whether the server accepts learners.
    is_listening: bool,
}

/// A connection from another server.
#[derive(Debug)]
pub(crate) struct Incoming {
    /// The purpose of the connection.
    pub(crate) kind: LinkKind,
    /// This server's end.
    pub(crate) wire: Wire,
}

/// One direction between two servers. While it is closed, data waits. It arrives when the direction
/// is opened again, as on a network where lost packets are sent again.
#[derive(Debug, Default)]
struct Valve {
    state: Mutex<ValveState>,
}

#[derive(Debug, Default)]
struct ValveState {
    is_shut: bool,
    /// How long data takes to arrive.
    latency: Duration,
    /// The latest time at which delayed data arrives. It can lie after the end of the latency.
    delayed_until: Option<Instant>,
    /// Draws further delays, which are no fault and are never repaired.
    jitter: Option<Random>,
    waiting: Vec<Waker>,
}

impl Valve {
    fn lock(&self) -> MutexGuard<'_, ValveState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, is_shut: bool) {
        let mut state = self.lock();
        state.is_shut = is_shut;
        if !is_shut {
            state.waiting.drain(..).for_each(Waker::wake);
        }
    }

    /// Returns the latency if data can pass. Otherwise, the task is woken when data can pass again.
    fn poll(&self, context: &Context<'_>) -> Poll<Duration> {
        let mut state = self.lock();
        if !state.is_shut {
            return Poll::Ready(state.latency);
        }
        state.waiting.push(context.waker().clone());
        Poll::Pending
    }
}

impl Switchboard {
    fn lock(&self) -> MutexGuard<'_, Board> {
        self.board.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the connection point of one server.
    pub(crate) fn plug(&self, sid: Sid) -> Plug {
        Plug { switchboard: self.clone(), sid }
    }

    /// Holds back all data from one server to another.
    pub(crate) fn cut(&self, from: Sid, to: Sid) {
        self.lock().valve(from, to).set(true);
    }

    /// Returns whether data between two servers is held back, in any direction.
    pub(crate) fn is_cut(&self, one: Sid, other: Sid) -> bool {
        self.lock().is_cut(one, other)
    }

    /// Releases the data from one server to another.
    pub(crate) fn release(&self, from: Sid, to: Sid) {
        self.lock().valve(from, to).set(false);
    }

    /// Ends all faults. Held data arrives at once.
    pub(crate) fn heal(&self) {
        let board = self.lock();
        for valve in board.valves.values() {
            valve.lock().latency = Duration::ZERO;
            valve.set(false);
        }
    }

    /// Delays all data from one server to another.
    pub(crate) fn slow(&self, from: Sid, to: Sid, latency: Duration) {
        self.lock().valve(from, to).lock().latency = latency.min(DELAY_MAX);
    }

    /// Delays some of the data between the servers from 1 to `count`, as on a healthy network.
    #[cfg(feature = "simulation")]
    pub(crate) fn delay_randomly(&self, count: u64, mut random: Random) {
        let servers = || (1..=count.cast_signed()).map(Sid);
        for (from, to) in servers().flat_map(|from| servers().map(move |to| (from, to))) {
            self.lock().valve(from, to).lock().jitter = Some(Random::new(random.next_u64()));
        }
    }

    /// Sets the recorder of the connections that are opened from now on.
    #[cfg(feature = "simulation")]
    pub(crate) fn record_to(&self, recorder: Arc<dyn Recorder>) {
        self.lock().recorder = Some(recorder);
    }

    /// Returns the recorder.
    #[cfg(feature = "simulation")]
    pub(crate) fn recorder(&self) -> Option<Arc<dyn Recorder>> {
        self.lock().recorder.clone()
    }
}

impl Board {
    fn is_cut(&mut self, one: Sid, other: Sid) -> bool {
        self.valve(one, other).lock().is_shut || self.valve(other, one).lock().is_shut
    }

    fn valve(&mut self, from: Sid, to: Sid) -> Arc<Valve> {
        Arc::clone(self.valves.entry((from, to)).or_default())
    }
}

/// The connection point of one server.
#[derive(Debug, Clone)]
pub(crate) struct Plug {
    switchboard: Switchboard,
    sid: Sid,
}

impl Plug {
    /// Connects the server to the switchboard, so that others can reach it for elections. This
    /// replaces a previous server with the same number.
    pub(super) fn plug_in(&mut self) -> UnboundedReceiver<Incoming> {
        let (incoming, arrivals) = unbounded_channel();
        let attachment = Attachment { incoming, is_listening: false };
        self.switchboard.lock().servers.insert(self.sid, attachment);
        arrivals
    }

    /// Accepts connections from learners, or stops accepting them.
    pub(super) fn listen(&mut self, open: bool) {
        if let Some(attachment) = self.switchboard.lock().servers.get_mut(&self.sid) {
            attachment.is_listening = open;
        }
    }

    /// Records that the server is paused or resumed.
    pub(in crate::io) fn pause(&self, is_paused: bool) {
        let mut board = self.switchboard.lock();
        if is_paused {
            board.paused.insert(self.sid);
        } else if board.paused.remove(&self.sid) {
            board.resumed.insert(self.sid);
        }
    }

    /// Returns whether the server was resumed since the last call.
    pub(in crate::io) fn take_resumed(&self) -> bool {
        self.switchboard.lock().resumed.remove(&self.sid)
    }

    /// Returns whether another server is paused, or data to or from it is held back or delayed.
    #[expect(clippy::disallowed_methods, reason = "a link that takes time needs a clock")]
    pub(in crate::io) fn has_fault(&self, other: Sid) -> bool {
        let board = self.switchboard.lock();
        let directions = [(self.sid, other), (other, self.sid)];
        let mut valves = directions.iter().filter_map(|direction| board.valves.get(direction));
        board.paused.contains(&other)
            || valves.any(|valve| {
                let state = valve.lock();
                state.is_shut
                    || !state.latency.is_zero()
                    || state.delayed_until > Some(Instant::now())
            })
    }

    /// Opens a connection to another server. Returns `None` if that server does not accept it.
    pub(super) fn dial(&self, kind: LinkKind, to: Sid) -> Option<Wire> {
        let mut board = self.switchboard.lock();
        let outgoing = board.valve(self.sid, to);
        let incoming = board.valve(to, self.sid);
        let is_cut = board.is_cut(self.sid, to);
        let attachment = board.servers.get(&to)?;
        if is_cut || (kind == LinkKind::Quorum && !attachment.is_listening) {
            return None;
        }

        let (ours, theirs) = duplex(PIPE_LEN);
        let ours = Wire::new(ours, incoming);
        let theirs = Wire::new(theirs, outgoing);
        #[cfg(feature = "simulation")]
        let (ours, theirs) = match &board.recorder {
            Some(recorder) if !attachment.incoming.is_closed() => {
                let connection = recorder.servers_connected(kind, self.sid, to);
                let end = |is_caller| RecordedEnd { connection, is_caller };
                (ours.recorded(recorder, end(true)), theirs.recorded(recorder, end(false)))
            }
            _ => (ours, theirs),
        };

        attachment.incoming.send(Incoming { kind, wire: theirs }).ok()?;
        Some(ours)
    }
}

/// One end of a pipe between two servers.
#[derive(Debug)]
pub(crate) struct Wire {
    pipe: DuplexStream,
    /// The direction from which data arrives here.
    incoming: Arc<Valve>,
    /// Data in transit with the time of its arrival. Empty data marks the end of the stream.
    late: VecDeque<(Instant, Vec<u8>)>,
    /// Whether the end of the stream was received.
    has_ended: bool,
    /// Fires when the next data arrives.
    arrival: Option<Pin<Box<Sleep>>>,
    /// The buffer for reads from a slow link. It is empty until the link is slow.
    piece: Vec<u8>,
    /// The recorder of everything that this end sends and receives, if there is one.
    #[cfg(feature = "simulation")]
    recorder: Option<(Arc<dyn Recorder>, RecordedEnd)>,
}

impl Wire {
    fn new(pipe: DuplexStream, incoming: Arc<Valve>) -> Self {
        Self {
            pipe,
            incoming,
            late: VecDeque::new(),
            has_ended: false,
            arrival: None,
            piece: Vec::new(),
            #[cfg(feature = "simulation")]
            recorder: None,
        }
    }

    /// Records everything that this end sends and receives.
    #[cfg(feature = "simulation")]
    fn recorded(self, recorder: &Arc<dyn Recorder>, end: RecordedEnd) -> Self {
        Self { recorder: Some((Arc::clone(recorder), end)), ..self }
    }

    /// Reads the data that has arrived.
    fn poll_arrived(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let latency = std::task::ready!(self.incoming.poll(context));
        if latency > Duration::ZERO
            || !self.late.is_empty()
            || self.incoming.lock().jitter.is_some()
        {
            return self.poll_late(latency, context, buffer);
        }
        Pin::new(&mut self.pipe).poll_read(context, buffer)
    }

    /// Reads the data that the other end has sent, and returns the part whose time of arrival has
    /// passed.
    #[expect(clippy::disallowed_methods, reason = "a link that takes time needs a clock")]
    fn poll_late(
        &mut self,
        latency: Duration,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.receive_late(latency, context)?;

        loop {
            let Some((due, bytes)) = self.late.front_mut() else { return Poll::Pending };
            if *due <= Instant::now() {
                let len = bytes.len().min(buffer.remaining());
                buffer.put_slice(&bytes[..len]);
                bytes.drain(..len);

                // The empty piece that ends the stream stays, so that each later read finds it.
                let is_consumed = bytes.is_empty();
                let is_end = self.has_ended && self.late.len() == 1 && len == 0;
                if is_consumed && !is_end {
                    self.late.pop_front();
                }
                return Poll::Ready(Ok(()));
            }

            let due = *due;
            let arrival = self.arrival.get_or_insert_with(|| Box::pin(sleep_until(due)));
            arrival.as_mut().reset(due);
            std::task::ready!(arrival.as_mut().poll(context));
        }
    }

    /// Queues the data that is in the pipe, each piece with its time of arrival.
    #[expect(clippy::disallowed_methods, reason = "a link that takes time needs a clock")]
    fn receive_late(&mut self, latency: Duration, context: &mut Context<'_>) -> io::Result<()> {
        self.piece.resize(PIECE_LEN, 0);
        while !self.has_ended {
            let mut read = ReadBuf::new(&mut self.piece);
            match Pin::new(&mut self.pipe).poll_read(context, &mut read) {
                Poll::Pending => break,
                Poll::Ready(outcome) => outcome?,
            }
            let bytes = read.filled().to_vec();
            self.has_ended = bytes.is_empty();

            let mut valve = self.incoming.lock();
            let mut due = Instant::now() + latency;
            if let Some(random) = &mut valve.jitter
                && random.once_in(LATE_ONCE_IN)
            {
                due += Duration::from_millis(random.between(1, LATE_MS_MAX));
            }
            self.late.push_back((due, bytes));
            valve.delayed_until = valve.delayed_until.max(Some(due));
        }

        Ok(())
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        #[cfg(feature = "simulation")]
        if self.recorder.is_some() {
            let before = buffer.filled().len();
            let read = self.poll_arrived(context, buffer);
            if let Some((recorder, end)) = &self.recorder {
                recorder.arrived(*end, buffer.filled().len() - before);
            }
            return read;
        }
        self.poll_arrived(context, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        #[cfg(feature = "simulation")]
        if self.recorder.is_some() {
            let written = Pin::new(&mut self.pipe).poll_write(context, bytes);
            if let Some((recorder, end)) = &self.recorder
                && let Poll::Ready(Ok(len)) = &written
            {
                recorder.sent(*end, &bytes[..*len]);
            }
            return written;
        }
        Pin::new(&mut self.pipe).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn data_on_a_cut_link_arrives_after_the_repair() {
        let switchboard = Switchboard::default();
        let (one, mut two) = (switchboard.plug(Sid(1)), switchboard.plug(Sid(2)));
        assert!(one.dial(LinkKind::Election, Sid(2)).is_none(), "the server is not connected");
        let mut arrivals = two.plug_in();
        assert!(one.dial(LinkKind::Quorum, Sid(2)).is_none(), "not listening");
        let mut wire = one.dial(LinkKind::Election, Sid(2)).unwrap();
        let mut other = arrivals.recv().await.unwrap().wire;
        switchboard.cut(Sid(1), Sid(2));
        assert!(one.dial(LinkKind::Election, Sid(2)).is_none(), "cut");
        wire.write_all(b"held").await.unwrap();
        let mut read = [0; 4];
        {
            let read = other.read_exact(&mut read);
            tokio::pin!(read);
            assert!(poll_once(read.as_mut()).await.is_none());
            switchboard.heal();
            read.await.unwrap();
        }
        assert_eq!(&read, b"held");
        other.write_all(b"back").await.unwrap();
        wire.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"back");
    }

    #[tokio::test(start_paused = true)]
    #[expect(clippy::disallowed_methods, reason = "the clock is a paused one")]
    async fn slow_link_delivers_data_after_the_sender_has_disconnected() {
        let switchboard = Switchboard::default();
        let (one, mut two) = (switchboard.plug(Sid(1)), switchboard.plug(Sid(2)));
        let mut arrivals = two.plug_in();
        let mut wire = one.dial(LinkKind::Election, Sid(2)).unwrap();
        let mut other = arrivals.recv().await.unwrap().wire;
        switchboard.slow(Sid(1), Sid(2), Duration::from_secs(3));
        let started = Instant::now();
        wire.write_all(b"first").await.unwrap();
        let mut read = [0; 5];
        other.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"first");
        assert!(started.elapsed() >= Duration::from_secs(3));
        wire.write_all(b"last").await.unwrap();
        drop(wire);
        let mut rest = Vec::new();
        other.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"last");
    }

    /// Polls a future once.
    async fn poll_once<F: Future>(mut future: Pin<&mut F>) -> Option<F::Output> {
        std::future::poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }
}

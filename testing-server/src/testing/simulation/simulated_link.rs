//! The simulated link of one client, which can delay, stall or lose data.

mod connector;
mod transit;

use std::collections::VecDeque;
use std::fmt;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use znode::__private::Random;
use znode::{SessionId, Transport};

pub(super) use connector::LinkConnector;
use transit::Transit;

use super::exploration::{Passed, Tap};
use super::journal::Journal;
use super::programs::Program;
use super::timeline::RecordedLink;
use crate::testing::cluster::ClusterConnector;
use crate::testing::late_relay::LateRelay;

/// The buffer size at either end, in bytes. When the buffer is full, the writer waits.
const BUFFER_LEN: usize = 64 * 1024;

/// A link carries data in pieces: the maximum number of bytes in one piece, and the maximum number
/// of pieces in transit.
const PIECE_LEN: usize = 16 * 1024;
const PIECES_MAX: usize = 256;

/// The direction of data on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    ToServer,
    ToClient,
}

/// The link that carries all connections of one client.
pub(super) struct SimulatedLink {
    pub(super) client: usize,
    /// The program that has created the client.
    pub(super) program: Arc<Program>,
    servers: ClusterConnector,
    pub(super) journal: Arc<Journal>,
    pub(super) relay: LateRelay,
    state: Mutex<State>,
    changed: Notify,
    /// Is notified when the client has dropped its connector.
    abandoned: Notify,
    transit: [Transit; 2],
}

#[derive(Debug)]
struct State {
    random: Random,
    /// The minimum and maximum latency of a piece, in milliseconds.
    latency_ms: (u64, u64),
    /// Whether data is held back, for each direction.
    stalled: [bool; 2],
    /// New connections are refused.
    refusing: bool,
    /// The number of times that all connections were closed.
    cuts: u64,
    /// The number of the newest cut that lets no data in transit arrive.
    total_loss: Option<u64>,
    /// The servers that the next connection may reach; any if this is empty.
    preferred: Vec<u64>,
    /// The server that the newest connection was allowed to reach.
    server: Option<u64>,
    /// The number of frames sent in each direction, over all connections.
    frames: [u64; 2],
    /// For each direction, the number of the frame at which the connection is closed instead of
    /// delivering it.
    cut_at: [Option<u64>; 2],
    /// The sessions of the client, in the order in which they were opened.
    sessions: Vec<SessionId>,
}

impl fmt::Debug for SimulatedLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        f.debug_struct("SimulatedLink")
            .field("client", &self.client)
            .field("state", &*state)
            .finish()
    }
}

impl SimulatedLink {
    pub(super) fn new(
        client: usize,
        servers: ClusterConnector,
        journal: Arc<Journal>,
        random: Random,
    ) -> Self {
        let state = State {
            random,
            latency_ms: (1, 2),
            stalled: [false; 2],
            refusing: false,
            cuts: 0,
            total_loss: None,
            preferred: Vec::new(),
            server: None,
            frames: [0; 2],
            cut_at: [None; 2],
            sessions: Vec::new(),
        };

        Self {
            client,
            program: Program::of_caller(),
            servers,
            journal,
            relay: LateRelay::default(),
            state: Mutex::new(state),
            changed: Notify::new(),
            abandoned: Notify::new(),
            transit: Default::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_waiters();
    }

    /// Closes every connection. Some of the data in transit may still arrive.
    pub(super) fn cut(&self) {
        self.change(|state| state.cuts += 1);
    }

    /// Sets whether new connections are refused.
    pub(super) fn refuse(&self, refusing: bool) {
        self.change(|state| state.refusing = refusing);
    }

    /// Sets whether data in a direction is held back.
    pub(super) fn stall(&self, direction: Direction, stalled: bool) {
        self.change(|state| state.stalled[direction as usize] = stalled);
    }

    /// Sets the minimum and maximum latency of a piece.
    pub(super) fn latency(&self, least: Duration, most: Duration) {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let least_ms = ms(least);
        let most_ms = ms(most).max(least_ms);
        self.change(|state| state.latency_ms = (least_ms, most_ms));
    }

    /// Closes the connection instead of delivering the frame with this number. Frames are counted
    /// from 1 for each direction, over all connections.
    pub(super) fn cut_at(&self, direction: Direction, frame: u64) {
        self.change(|state| state.cut_at[direction as usize] = Some(frame));
    }

    /// Waits until no frame is set at which the connection is to be closed.
    pub(super) async fn after_planned_cuts(&self) {
        self.until(|state| state.cut_at == [None; 2]).await;
    }

    /// Returns the number of frames sent in a direction.
    pub(super) fn frames(&self, direction: Direction) -> u64 {
        self.lock().frames[direction as usize]
    }

    /// Returns all sessions of the client in the order in which they were opened, also those that
    /// have ended. The last one may be a short one, with which the client has tried new servers.
    pub(super) fn sessions(&self) -> Vec<SessionId> {
        self.lock().sessions.clone()
    }

    /// Ends all faults on this link.
    pub(super) fn repair(&self) {
        self.change(|state| {
            state.latency_ms = (1, 2);
            state.stalled = [false; 2];
            state.refusing = false;
            state.cut_at = [None; 2];
        });
    }

    /// Closes every connection, loses all data in transit, and ends all faults.
    pub(super) fn repair_after_loss(&self) {
        self.cut();
        self.change(|state| state.total_loss = Some(state.cuts));
        self.repair();
    }

    /// Waits until the state satisfies a condition.
    async fn until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            // This future receives each `notify_waiters` from now on, even before it is polled.
            let changed = self.changed.notified();
            if holds(&self.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Returns the arrival time of a piece that is sent now. It is never earlier than that of the
    /// piece before.
    #[expect(clippy::disallowed_methods, reason = "links take time; the clock is a paused one")]
    fn arrival(&self, before: Option<Instant>) -> Instant {
        let mut state = self.lock();
        let (least, most) = state.latency_ms;
        let latency = Duration::from_millis(state.random.between(least, most));
        let due = Instant::now() + latency;
        before.map_or(due, |before| before.max(due))
    }

    /// Forwards data between a client and a server until both directions have ended, or until the
    /// link is cut, which raises the number of cuts above `since`.
    async fn connect(
        self: Arc<Self>,
        since: u64,
        server: Box<dyn Transport>,
        client: impl Transport,
        recorded: Option<RecordedLink>,
        tap: Option<Arc<Mutex<Tap>>>,
    ) {
        let (from_server, mut to_server) = split(server);
        let (from_client, mut to_client) = split(client);
        let mut up = Pieces { recorded: recorded.clone(), tap: tap.clone(), ..Pieces::default() };
        let mut down = Pieces { recorded: recorded.clone(), tap, ..Pieces::default() };

        let is_cut = {
            let up = self.carry(Direction::ToServer, &mut up, from_client, &mut to_server);
            let down = self.carry(Direction::ToClient, &mut down, from_server, &mut to_client);
            tokio::select! {
                biased;
                () = self.until(|state| state.cuts > since) => true,
                () = async { tokio::join!(biased; up, down); } => false,
            }
        };

        // The remaining pieces arrive now or never, so `after_arrival` must not wait for them.
        self.transit[Direction::ToServer as usize].count_ended(up.in_transit.len());
        self.transit[Direction::ToClient as usize].count_ended(down.in_transit.len());
        // The cut that has ended this connection has the number `since + 1`.
        if is_cut && self.lock().total_loss != Some(since + 1) {
            self.tear(Direction::ToServer, &mut up, &mut to_server);
            self.tear(Direction::ToClient, &mut down, &mut to_client);
        }

        if let Some(recorded) = recorded {
            recorded.ended();
        }
    }

    /// Delivers a random part of the data in transit after a cut. The part can end at any byte.
    fn tear(&self, direction: Direction, pieces: &mut Pieces, to: &mut (impl AsyncWrite + Unpin)) {
        let bytes: Vec<u8> = pieces.in_transit.drain(..).flat_map(|(_, bytes)| bytes).collect();
        let len = self.lock().random.below(bytes.len() + 1);

        let mut at = 0;
        // Data that does not fit into the buffer is lost.
        while let Some(Ok(count @ 1..)) = to.write(&bytes[at..len]).now_or_never() {
            at += count;
        }

        self.arrived(direction, pieces, &bytes[..at]);
        self.note_session(direction, pieces, &bytes[..at]);
    }

    /// Records data that has arrived.
    fn arrived(&self, direction: Direction, pieces: &Pieces, bytes: &[u8]) {
        self.journal.note(self.client, direction, bytes);
        if let Some(recorded) = &pieces.recorded {
            recorded.arrived(direction, bytes.len());
        }
    }

    /// Records the session id in a connect response. `bytes` must have reached their receiver: a
    /// session that a slow server confirms on an abandoned connection is not the client's.
    fn note_session(&self, direction: Direction, pieces: &mut Pieces, bytes: &[u8]) {
        if direction != Direction::ToClient {
            return;
        }
        let Some(session) = pieces.handshake.push_bytes(bytes) else { return };

        // A session that is resumed is confirmed again.
        let sessions = &mut self.lock().sessions;
        if !sessions.contains(&session) {
            sessions.push(session);
        }
    }

    /// Forwards the data of one direction, each piece at its arrival time, until the stream ends or
    /// the receiver is gone.
    async fn carry(
        &self,
        direction: Direction,
        pieces: &mut Pieces,
        mut from: impl AsyncRead + Unpin,
        to: &mut (impl AsyncWrite + Unpin),
    ) {
        let mut buffer = vec![0; PIECE_LEN];
        loop {
            let due = pieces.in_transit.front().map(|(due, _)| *due);
            let next_arrival = async {
                if let Some(due) = due {
                    sleep_until(due).await;
                    self.until(|state| !state.stalled[direction as usize]).await;
                }
            };

            tokio::select! {
                biased;
                () = next_arrival, if due.is_some() => {
                    let Some((_, bytes)) = pieces.in_transit.pop_front() else { continue };
                    self.transit[direction as usize].count_ended(1);
                    self.arrived(direction, pieces, &bytes);

                    // An empty piece marks the end of the stream.
                    if bytes.is_empty() {
                        let _ = to.shutdown().await;
                        return;
                    }
                    if to.write_all(&bytes).await.is_err() {
                        return;
                    }
                    self.note_session(direction, pieces, &bytes);

                    if pieces.is_cut && pieces.in_transit.is_empty() {
                        // `connect` waits for the cut and then drops this future.
                        self.cut();
                        return pending().await;
                    }
                }
                read = from.read(&mut buffer), if pieces.has_room() => {
                    // An error ends the stream, too.
                    let len = read.unwrap_or(0);
                    if let Some(recorded) = &pieces.recorded {
                        recorded.sent(direction, &buffer[..len]);
                    }

                    let bytes = self.counted(direction, pieces, &buffer[..len]);
                    let passed = pieces.tapped(direction, bytes);
                    let is_empty = passed.bytes.is_empty() && passed.late.is_none();
                    if pieces.is_cut && is_empty && pieces.in_transit.is_empty() {
                        // No piece is left whose arrival would cause the cut.
                        self.cut();
                        return pending().await;
                    }

                    pieces.has_ended = len == 0;
                    self.send(direction, pieces, passed);
                }
            }
        }
    }

    /// Counts the frames in `bytes`, and returns the bytes before the frame at which the connection
    /// is to be closed, or all bytes if there is none.
    fn counted<'a>(&self, direction: Direction, pieces: &mut Pieces, bytes: &'a [u8]) -> &'a [u8] {
        let mut state = self.lock();
        let mut at = 0;
        while at < bytes.len() {
            let begins_frame = pieces.head.is_empty() && pieces.rest == 0;
            if begins_frame {
                state.frames[direction as usize] += 1;
                let number = state.frames[direction as usize];
                if state.cut_at[direction as usize] == Some(number) {
                    state.cut_at[direction as usize] = None;
                    pieces.is_cut = true;
                    // This wakes `after_planned_cuts`.
                    self.changed.notify_waiters();
                    return &bytes[..at];
                }
            }
            at += pieces.skip(&bytes[at..]);
        }
        bytes
    }
}

/// The data in transit in one direction of one connection.
#[derive(Debug, Default)]
struct Pieces {
    /// Pieces with their arrival times. An empty piece marks the end of the stream.
    in_transit: VecDeque<(Instant, Vec<u8>)>,
    has_ended: bool,
    /// Whether an exploration has delayed one of the pieces.
    has_delay: bool,
    /// Whether the connection is closed after all pieces have arrived.
    is_cut: bool,
    /// The bytes read so far of the length prefix of the current frame.
    head: Vec<u8>,
    /// The number of bytes of the current frame that are still to come.
    rest: usize,
    /// The part of the connect response that has arrived.
    handshake: Handshake,
    /// The connection in the recording, if there is one.
    recorded: Option<RecordedLink>,
    /// Observes both directions, in an exploration.
    tap: Option<Arc<Mutex<Tap>>>,
}

/// The start of the connect response, up to the end of the session id. The frame length, the
/// protocol version and the timeout come before the id, with four bytes each.
#[derive(Debug, Default)]
struct Handshake(Vec<u8>);

impl Handshake {
    const LEN: usize = 20;

    /// Adds bytes, and returns the session id once, when its last byte has arrived. Returns `None`
    /// if the server has refused the session.
    fn push_bytes(&mut self, bytes: &[u8]) -> Option<SessionId> {
        let len = bytes.len().min(Self::LEN - self.0.len());
        self.0.extend_from_slice(&bytes[..len]);

        // The reply to a four-letter word is text. The length of a frame begins with a zero.
        if len == 0 || self.0.len() < Self::LEN || self.0[0] != 0 {
            return None;
        }

        let id = SessionId(i64::from_be_bytes(self.0[12..].try_into().ok()?));
        (id != SessionId::NONE).then_some(id)
    }
}

impl Pieces {
    /// Returns the bytes that an exploration lets pass now.
    fn tapped(&mut self, direction: Direction, bytes: &[u8]) -> Passed {
        let Some(tap) = &self.tap else {
            return Passed { bytes: bytes.to_vec(), ..Passed::default() };
        };
        let passed = tap.lock().unwrap_or_else(PoisonError::into_inner).filter(direction, bytes);
        self.is_cut |= passed.is_cut;
        passed
    }

    fn has_room(&self) -> bool {
        !self.has_ended && !self.is_cut && self.in_transit.len() < PIECES_MAX
    }

    /// Advances in the current frame, and returns the number of bytes consumed, which is at least
    /// one.
    fn skip(&mut self, bytes: &[u8]) -> usize {
        if self.rest > 0 {
            let len = self.rest.min(bytes.len());
            self.rest -= len;
            return len;
        }

        let len = bytes.len().min(4 - self.head.len());
        self.head.extend_from_slice(&bytes[..len]);
        if let Ok(head) = <[u8; 4]>::try_from(&self.head[..]) {
            self.rest = u32::from_be_bytes(head) as usize;
            self.head.clear();
        }
        len
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn data_delivered_by_a_cut_link_is_recorded() {
        let mut traces = Vec::new();
        for byte in [1, 2] {
            let journal = Arc::new(Journal::new(None, None));
            let servers = ClusterConnector::default();
            let link = SimulatedLink::new(0, servers, Arc::clone(&journal), Random::stream(1, 2));
            let mut pieces = Pieces::default();
            pieces.in_transit.push_back((link.arrival(None), vec![byte; 100]));
            let (mut to, mut other) = duplex(BUFFER_LEN);
            link.tear(Direction::ToClient, &mut pieces, &mut to);
            let mut buffer = [0; 100];
            assert!(other.read(&mut buffer).await.unwrap() > 0, "another seed may let some arrive");
            traces.push(journal.trace());
        }
        assert_ne!(traces[0], traces[1]);
    }

    /// The connection can end for another reason after the frame and before the cut.
    #[test]
    fn wait_for_a_cut_ends_when_its_frame_is_reached() {
        let journal = Arc::new(Journal::new(None, None));
        let link =
            SimulatedLink::new(0, ClusterConnector::default(), journal, Random::stream(1, 2));
        link.cut_at(Direction::ToServer, 1);
        let mut waiting = Box::pin(link.after_planned_cuts());
        assert!((&mut waiting).now_or_never().is_none());
        link.counted(Direction::ToServer, &mut Pieces::default(), &[0; 4]);
        assert!(waiting.now_or_never().is_some());
    }

    /// The session id is found nevertheless.
    #[test]
    fn connect_response_can_arrive_byte_by_byte() {
        let mut bytes = [0; 40];
        bytes[18..20].copy_from_slice(&[1, 2]);
        let mut handshake = Handshake::default();
        let found: Vec<_> = bytes.iter().map(|byte| handshake.push_bytes(&[*byte])).collect();
        let at = found.iter().position(Option::is_some);
        assert_eq!(at.and_then(|at| found[at]), Some(SessionId(0x102)));
        assert_eq!((at, found.iter().flatten().count()), (Some(19), 1));
        assert_eq!(Handshake::default().push_bytes(&[0; 40]), None);
        assert_eq!(Handshake::default().push_bytes(b"Zookeeper version: 3.9.6"), None);
    }
}

//! The server core under one lock, with its clock. This file runs the core and carries out its
//! outputs.
//!
//! | module | what it contains |
//! |---|---|
//! | [`connections`] | opens, closes and throttles the connections of clients and servers |
//! | [`durability`] | the results of the disk, and when a snapshot is written |

mod connections;
mod durability;

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use znode::__private::proto::requests::ReconfigRequest;
use znode::__private::proto::{ErrorCode, SessionId, Zxid};
use znode::Moment;

use super::disk::Disk;
use super::output_buffers::{End, OutputBuffers};
use super::peers::Command;
use super::peers::switchboard::Plug;
#[cfg(feature = "simulation")]
use super::recorder::Recorder;
use super::wall_clock::WallClock;
use crate::core::ServerCore;
use crate::core::input::{ConnId, Input};
use crate::core::log_limit::{Admitted, LogTopic};
use crate::core::outbox::{Outbox, Output};
use crate::core::refusal::Refusal;
use crate::core::settings::Settings;

const OVERSIZED_SESSION: &str = "Apache's servers could not end this session, and would not start \
    again: the paths of its ephemeral nodes exceed twice jute.maxbuffer (ZOOKEEPER-4306); use fewer \
    ephemeral nodes, or several sessions";

/// The engine, and the notifications that tasks use without its lock.
#[derive(Debug)]
pub(crate) struct Shared {
    engine: Mutex<Engine>,
    /// Notifies the acceptor when the next deadline is earlier than before.
    pub(super) deadline_moved: Notify,
    /// Notifies the acceptor when the server must stop because of an error.
    pub(super) must_stop: Notify,
    /// Notifies the tasks that wait for a failure.
    pub(crate) has_failed: Notify,
    /// Notifies the acceptor when clients have to connect to another port.
    pub(super) client_address_changed: Notify,
    /// Notifies waiting tasks when the server has applied a transaction or has changed its role.
    pub(crate) has_moved: Notify,
}

/// The server core, its disk, and its connections.
#[derive(Debug)]
pub(crate) struct Engine {
    pub(crate) core: ServerCore,
    pub(super) outbox: Outbox,
    /// `None` if data is kept in memory. Writes are then complete before any reply is sent.
    pub(super) disk: Option<Disk>,
    /// The error that has stopped the server.
    failure: Option<Arc<io::Error>>,
    pub(super) buffers: OutputBuffers,
    /// The time at which the server's clock was zero. It is set when the server first runs.
    epoch: Option<Instant>,
    /// The runtime on which the server last ran. Other threads read its clock.
    runtime: Option<Handle>,
    /// The last time that was read from the clock.
    now: Moment,
    /// The clock that the server's time of day follows. If `None`, it follows the clock of the
    /// runtime, which a test can pause.
    wall_clock: Option<WallClock>,
    /// The time at which the timer fires next.
    armed: Moment,
    /// Connections that are not read until fewer requests are waiting.
    throttled: BTreeSet<ConnId>,
    /// The task that connects this server to the others; `None` for a standalone server.
    peers: Option<UnboundedSender<Command>>,
    /// Whether the server is paused.
    pub(super) is_paused: bool,
    /// Whether the server's task has not run yet. The core then has its state from before the stop.
    pub(crate) is_starting: bool,
    /// The faults that the test has injected between the servers of its cluster; `None` if any
    /// server can fail to answer.
    pub(crate) cluster_faults: Option<Plug>,
    /// The client addresses in configurations before this version are those of an earlier cluster.
    pub(crate) addresses_valid_from: Zxid,
    /// The tasks that wait until the server resumes.
    pub(super) paused: Vec<Waker>,
    /// The delay for all replies and events to clients.
    pub(super) reply_delay: Duration,
    /// Whether [`Shared::has_moved`] is also notified for a standalone server.
    pub(crate) reports_moves: bool,
    /// The newest session that Apache's servers could not have ended.
    pub(super) oversized_session: Option<SessionId>,
    /// Whether new connections are refused.
    pub(super) refuses: bool,
    /// The address to which the client listener has to move, if it has to.
    new_client_address: Option<(String, u16)>,
    /// The recorder of the simulation that this server belongs to, if it has one.
    #[cfg(feature = "simulation")]
    pub(super) recorder: Option<Arc<dyn Recorder>>,
}

impl Shared {
    /// Creates an engine. The server does not run yet.
    pub(crate) fn new(settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            engine: Mutex::new(Engine {
                core: ServerCore::new(settings),
                outbox: Outbox::default(),
                disk: None,
                failure: None,
                buffers: OutputBuffers::default(),
                epoch: None,
                runtime: None,
                now: Moment::START,
                wall_clock: None,
                armed: Moment::NEVER,
                throttled: BTreeSet::new(),
                peers: None,
                is_paused: false,
                is_starting: false,
                cluster_faults: None,
                addresses_valid_from: Zxid::ZERO,
                paused: Vec::new(),
                reply_delay: Duration::ZERO,
                reports_moves: false,
                oversized_session: None,
                refuses: false,
                new_client_address: None,
                #[cfg(feature = "simulation")]
                recorder: None,
            }),
            deadline_moved: Notify::new(),
            must_stop: Notify::new(),
            has_failed: Notify::new(),
            client_address_changed: Notify::new(),
            has_moved: Notify::new(),
        })
    }

    /// Lets the server's time of day follow this clock.
    pub(crate) fn follow_clock(&self, clock: WallClock) {
        self.lock().wall_clock = Some(clock);
    }

    /// Locks the engine. The lock is usable even after a panic in another task, so that a failed
    /// test can still inspect its server.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Engine> {
        self.engine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes inputs to the server core and carries out its outputs.
    pub(crate) fn run<'a>(&self, inputs: impl IntoIterator<Item = Input<'a>>) {
        let mut engine = self.lock();
        for input in inputs {
            engine.input(input);
        }
        self.settle(&mut engine, None);
    }

    /// Carries out the outputs of the server core. Bytes for the connection in `own` are appended
    /// to its buffer.
    pub(super) fn settle(&self, engine: &mut Engine, own: Option<(ConnId, &mut Vec<u8>)>) {
        engine.drain(own);
        engine.save_snapshot();
        engine.check_session_sizes();

        if engine.failure.is_some() {
            self.must_stop.notify_one();
            self.has_failed.notify_waiters();
        }
        if engine.core.peer.is_some() || engine.reports_moves {
            self.has_moved.notify_waiters();
            #[cfg(feature = "simulation")]
            engine.record();
        }
        if engine.new_client_address.is_some() {
            self.client_address_changed.notify_one();
        }

        // The timer must be set again if it would fire too late.
        let deadline = engine.core.next_deadline();
        if deadline < engine.armed {
            engine.armed = deadline;
            self.deadline_moved.notify_one();
        }
    }

    /// Proposes a reconfiguration without a client. Has no effect if this server is not the leader.
    ///
    /// # Errors
    /// The errors of `ServerCore::reconfigure`.
    pub(crate) fn reconfigure(&self, request: &ReconfigRequest<'_>) -> Result<(), ErrorCode> {
        let mut engine = self.lock();
        if !engine.core.is_ordering_writes() || engine.is_paused {
            return Ok(());
        }
        let Engine { core, outbox, now, .. } = &mut *engine;
        // A refusal wakes no task. Two callers would otherwise wake each other without end.
        core.reconfigure(*now, request, outbox)?;
        engine.persist_in_memory();
        self.settle(&mut engine, None);
        Ok(())
    }

    /// Proposes the deletion of a node without a client. Has no effect if this server is not the
    /// leader.
    #[cfg(feature = "simulation")]
    pub(crate) fn delete(&self, path: &str) {
        let mut engine = self.lock();
        engine.read_clock();
        let Engine { core, outbox, now, .. } = &mut *engine;
        if core.delete_as_operator(*now, path.as_bytes(), outbox) {
            engine.persist_in_memory();
            self.settle(&mut engine, None);
        }
    }

    /// Takes the address to which the client listener has to move.
    pub(super) fn take_new_client_address(&self) -> Option<(String, u16)> {
        let mut engine = self.lock();
        let version = engine.core.peer.as_ref().map(|peer| peer.state.quorums.committed.version);
        let is_outdated = version.is_some_and(|version| version < engine.addresses_valid_from);
        engine.new_client_address.take().filter(|_| !is_outdated)
    }

    /// Sets the addresses for clients. If the configuration requires another address, the client
    /// listener moves there.
    pub(crate) fn set_ports(&self, plain: Option<SocketAddr>, secure: Option<SocketAddr>) {
        let mut engine = self.lock();
        engine.core.replica.settings.set_ports(plain, secure);
        let ServerCore { replica, peer } = &engine.core;
        let member = plain.zip(peer.as_deref());
        engine.new_client_address = member
            .and_then(|(plain, peer)| peer.state.new_client_address(plain, &replica.settings));
        if engine.new_client_address.is_some() {
            self.client_address_changed.notify_one();
        }
    }

    /// Sets the address for clients after the listener has moved.
    pub(super) fn set_client_port(&self, address: SocketAddr) {
        self.lock().core.replica.settings.client_port = address.port();
    }

    /// Sets the receiver of commands for connections to other servers.
    pub(crate) fn connect_peers(&self, peers: UnboundedSender<Command>) {
        self.lock().peers = Some(peers);
    }

    /// Returns whether a line can be logged now. This limits lines that clients or strangers can
    /// cause in any number.
    pub(super) fn admit_log(&self, topic: LogTopic) -> Option<Admitted> {
        let mut engine = self.lock();
        engine.read_clock();
        let now = engine.now;
        engine.core.replica.log_limits.admit(topic, now)
    }

    /// Passes the current time to the server core, and returns the time at which this must be
    /// called again.
    pub(super) fn tick(&self) -> Option<Instant> {
        let mut engine = self.lock();
        if engine.is_paused {
            engine.armed = Moment::NEVER;
            return None;
        }
        engine.read_clock();
        let now = engine.now;
        engine.restart_sync_limit(now);
        if engine.core.next_deadline() <= engine.now {
            engine.input(Input::Tick);
            engine.drain(None);
            if engine.core.peer.is_some() || engine.reports_moves {
                self.has_moved.notify_waiters();
                #[cfg(feature = "simulation")]
                engine.record();
            }
        }
        engine.armed = engine.core.next_deadline();
        engine.instant(engine.armed)
    }

    /// Restarts the server core with the same data. All connections and unsent replies are dropped.
    #[expect(clippy::disallowed_methods, reason = "the shell is where the clock is read")]
    pub(super) fn begin(&self) {
        let mut engine = self.lock();
        engine.runtime = Handle::try_current().ok();
        if engine.epoch.is_none() {
            engine.epoch = Some(Instant::now());
        }
        engine.read_clock();
        for conn in engine.buffers.ids() {
            engine.buffers.release(conn);
        }
        engine.outbox.clear();
        engine.input(Input::Restart);
        engine.is_starting = false;
        engine.drain(None);
        self.has_moved.notify_waiters();
        #[cfg(feature = "simulation")]
        engine.record();
    }
}

impl Engine {
    /// Reads the clock. The caller must be in the context of the server's own runtime, since a
    /// runtime can have its own paused clock.
    #[expect(clippy::disallowed_methods, reason = "the shell is where the clock is read")]
    pub(super) fn read_clock(&mut self) {
        let Some(epoch) = self.epoch else { return };
        let elapsed = Instant::now().saturating_duration_since(epoch);
        self.now = self.now.max(Moment::START + elapsed);
        if let Some(clock) = self.wall_clock {
            self.core.replica.correct_clock(self.now, clock.now_ms());
        }
    }

    /// Passes an input to the server core. If data is kept in memory, writes are complete at once.
    pub(super) fn input(&mut self, input: Input<'_>) {
        self.core.step(self.now, input, &mut self.outbox);
        self.persist_in_memory();
    }

    fn check_session_sizes(&mut self) {
        let replica = &self.core.replica;
        let found =
            replica.tree.ephemerals().oversized_session(replica.settings.rules.frame_len_max);
        if let Some(session_id) = found
            && self.oversized_session.replace(session_id).is_none()
        {
            tracing::warn!(%session_id, "{OVERSIZED_SESSION}");
        }
    }

    /// Returns why the test must fail, if it has asked for the behaviour of Apache's server.
    pub(crate) fn test_failure(&self) -> Option<String> {
        let is_fatal = self.core.replica.settings.rules.like_apache;
        let session = self.oversized_session.filter(|_| is_fatal)?;
        Some(format!("session {session}: {OVERSIZED_SESSION}"))
    }

    fn persist_in_memory(&mut self) {
        if self.core.replica.settings.durable {
            return;
        }
        loop {
            let done = match self.outbox.take_appended() {
                Some(zxid) => Input::Persisted(zxid),
                None => match self.outbox.take_saved() {
                    Some((kind, epoch)) => Input::EpochSaved { kind, epoch },
                    None => return,
                },
            };
            self.core.step(self.now, done, &mut self.outbox);
        }
    }

    /// Runs a function on the server core at the present time. The function can read and change the
    /// statistics of sent packets.
    #[cfg(feature = "admin")]
    pub(super) fn with_outbox<T>(
        &mut self,
        what: impl FnOnce(&mut ServerCore, &mut Outbox) -> T,
    ) -> T {
        self.read_clock();
        self.core.replica.now = self.now;
        self.core.replica.stats.advance(self.now);
        what(&mut self.core, &mut self.outbox)
    }

    fn drain(&mut self, mut own: Option<(ConnId, &mut Vec<u8>)>) {
        // These are handled after the loop, during which the outbox is borrowed.
        let mut overflowed = Vec::new();
        let mut must_reload = false;
        let mut halt_reason = None;

        for output in self.outbox.outputs() {
            match output {
                Output::Send { conn, range } => {
                    let bytes = self.outbox.bytes(range);
                    match &mut own {
                        Some((own, buffer)) if own == conn => buffer.extend_from_slice(bytes),
                        _ => {
                            if let Some(buffer) = self.buffers.get(*conn)
                                && !buffer.push(bytes)
                            {
                                overflowed.push(*conn);
                            }
                        }
                    }
                }
                Output::SendSnapshot { conn, range, after } => {
                    // Later bytes for this connection must wait until the snapshot is sent.
                    own = own.filter(|(own, _)| own != conn);
                    if let Some(buffer) = self.buffers.get(*conn) {
                        let before = self.outbox.bytes(&(range.start..*after));
                        buffer.push_snapshot(before, self.outbox.bytes(&(*after..range.end)));
                    }
                }
                Output::Close { conn } => {
                    if let Some(buffer) = self.buffers.get(*conn) {
                        buffer.end.get_or_insert(End::Close);
                        buffer.wake();
                    }
                }
                Output::Dial { kind, to, addresses } => {
                    let addresses = addresses.clone();
                    self.send_to_peers(Command::Dial { kind: *kind, to: *to, addresses });
                }
                Output::Listen { open } => self.send_to_peers(Command::Listen(*open)),
                Output::Move { addresses } => self.send_to_peers(Command::Move(addresses.clone())),
                Output::MoveClients { host, port } => {
                    self.new_client_address = Some((host.clone(), *port));
                }
                Output::Halt { why } => halt_reason = Some(why.clone()),
                Output::Append { .. }
                | Output::SaveEpoch { .. }
                | Output::SaveConfig { .. }
                | Output::SaveSnapshot { .. }
                | Output::Truncate { .. }
                | Output::Reload { .. } => match &mut self.disk {
                    Some(disk) => disk.enqueue(output, &self.outbox),
                    // A server without files cannot reload its data.
                    None => must_reload |= matches!(output, Output::Reload { .. }),
                },
            }
        }
        self.outbox.clear();

        if must_reload {
            self.core.reloaded(self.now, None, &mut self.outbox);
            self.drain(None);
        }
        if let Some(why) = halt_reason {
            tracing::error!(reason = why, "unrecoverable error; stopping the server");
            self.failure.get_or_insert_with(|| Arc::new(io::Error::other(why)));
        }
        if let Some(disk) = &mut self.disk {
            disk.wake_writer();
        }

        for conn in overflowed {
            self.core.replica.log_refused_client(self.now, conn, Refusal::UNREAD_REPLIES);
            self.cut(conn);
        }
        self.wake_throttled();
    }

    /// Passes a command to the task that connects this server to others, if there is one.
    fn send_to_peers(&self, command: Command) {
        if let Some(peers) = &self.peers {
            let _ = peers.send(command);
        }
    }

    fn instant(&self, moment: Moment) -> Option<Instant> {
        let epoch = self.epoch.filter(|_| moment != Moment::NEVER)?;
        epoch.checked_add(moment.since(Moment::START))
    }
}

//! The simulated servers, the connections between them, and the queue of events.

mod servers;

use std::collections::BTreeMap;
use std::time::Duration;

use znode::__private::Random;
use znode::Moment;

use super::client::Client;
use super::disk::Disk;
use super::network::{End, Wire};
use super::oracle::Oracle;
use super::requests::Requests;
use crate::core::ServerCore;
use crate::core::injected_bugs::Bug;
use crate::core::input::{ConnId, Input, LinkKind};
use crate::ensemble::peer::LocalSessions;
use crate::ensemble::quorum::member::{Member, Role};
use crate::ensemble::quorum::{QuorumConfig, Sid};

/// An event that happens at a certain time.
#[derive(Debug)]
pub(super) enum Event {
    /// The timer of a server fires.
    Tick(usize),
    /// The disk of a server completes the first write in progress.
    DiskDone(usize, u32),
    /// Bytes arrive at one end of a connection. Without bytes, the connection is closed.
    Arrive(End, End, Vec<u8>),
    /// A connection attempt succeeds or fails.
    Dialed(usize, u32, LinkKind, usize),
    /// A client sends its next request.
    Client(usize),
    /// A fault begins or ends.
    Fault,
    /// A link between servers stalls for a while.
    Stall,
    /// The stall of a link ends, and the messages that were held back arrive.
    Flow(usize, usize),
}

/// A server with its disk and connections.
#[derive(Debug)]
pub(super) struct Server {
    /// `None` while the server is not running.
    pub(super) core: Option<ServerCore>,
    /// The state of a killed server that keeps its data in memory.
    pub(super) kept: Option<ServerCore>,
    pub(super) disk: Disk,
    /// The number of starts. Events for an earlier start are ignored.
    pub(super) incarnation: u32,
    pub(super) is_paused: bool,
    /// The events that arrived while the server was paused.
    pub(super) missed: Vec<Event>,
    pub(super) is_listening: bool,
    next_slot: u32,
    pub(super) ends: BTreeMap<ConnId, Wire>,
    /// The number of transactions that the server has applied since the beginning of the history.
    pub(super) applied: usize,
    pub(super) was_serving: bool,
    /// How many times the server has begun to serve clients.
    pub(super) terms: u32,
    armed: Moment,
    /// How far the clock of the server is ahead of the simulated time.
    pub(super) skew: Duration,
}

/// The whole simulation.
#[derive(Debug)]
pub(super) struct World {
    pub(super) now: Moment,
    pub(super) random: Random,
    pub(super) servers: Vec<Server>,
    pub(super) clients: Vec<Client>,
    pub(super) oracle: Oracle,
    pub(super) events: BTreeMap<(Moment, u64), Event>,
    pub(super) sequence: u64,
    /// The arrival time of the last message in each direction of a connection. Later messages
    /// arrive after it.
    pub(super) order: BTreeMap<(End, End), Moment>,
    /// The directions between two servers in which messages are held back, with these messages.
    pub(super) cut: BTreeMap<(usize, usize), Vec<Event>>,
    config: QuorumConfig,
    /// Whether the members of the ensemble change during the run.
    pub(super) reconfigures: bool,
    /// Whether servers keep their data in memory.
    pub(super) in_memory: bool,
    /// Selects killed servers that lose their disks; `None` if no disk is lost. Such servers run
    /// with `db.autocreate=false`, so they know that their data is missing.
    losses: Option<Random>,
    pub(super) faults_until: Moment,
    /// The time at which the servers had recovered from the last fault. Each request that is sent
    /// later must be answered.
    pub(super) recovered_at: Moment,
    committed_log: usize,
    pub(super) local_sessions: LocalSessions,
    pub(super) read_only_after: Option<Duration>,
    disk_us: u64,
    /// A hash of all events.
    pub(super) trace: u64,
    pub(super) steps: u64,
    /// A bug that every server has.
    pub(super) injected: Option<Bug>,
    /// Whether writes are being completed in memory, to avoid recursion.
    settling: bool,
    /// Whether to print the state changes of the servers.
    pub(super) transcript: bool,
    /// The messages between servers as text, if they are recorded.
    pub(super) script: Option<Vec<String>>,
}

/// The size and the settings of a simulation.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) participants: u32,
    pub(super) observers: u32,
    /// The number of servers that are not members at first.
    pub(super) spares: u32,
    pub(super) reconfigures: bool,
    pub(super) clients: usize,
    pub(super) timeout_ms: i32,
    pub(super) in_memory: bool,
    /// The number of applied transactions that each server keeps for its learners.
    pub(super) committed_log: usize,
    /// The average duration of a write to disk, in microseconds.
    pub(super) disk_us: u64,
}

impl Layout {
    /// Returns voters with files on fast disks, without clients.
    pub(super) const fn voters(participants: u32) -> Self {
        Self {
            participants,
            observers: 0,
            spares: 0,
            reconfigures: false,
            clients: 0,
            timeout_ms: 4000,
            in_memory: false,
            committed_log: 500,
            disk_us: 10,
        }
    }

    fn draw(random: &mut Random) -> Self {
        let reconfigures = random.once_in(3);
        Self {
            participants: *random.pick(&[3, 3, 3, 4, 5]),
            observers: u32::from(random.once_in(4)),
            spares: if reconfigures { *random.pick(&[0, 1, 1, 2]) } else { 0 },
            reconfigures,
            clients: 2 + random.below(3),
            timeout_ms: *random.pick(&[600, 2000, 4000]),
            in_memory: random.once_in(4),
            committed_log: *random.pick(&[1, 3, 10, 500]),
            disk_us: *random.pick(&[10, 200, 5000]),
        }
    }
}

const TICK: Duration = Duration::from_millis(100);

impl World {
    /// Creates a world with random faults from a seed.
    pub(super) fn new(seed: u64, injected: Option<Bug>) -> Self {
        let mut random = Random::stream(seed, 0);
        let layout = Layout::draw(&mut random);
        let Layout { clients, timeout_ms, .. } = layout;
        let mut world = Self::empty(&layout, injected, random);

        // These choices have their own stream, so they do not shift the other draws of a seed.
        let mut features = Random::stream(seed, 99);
        if features.once_in(4) {
            world.local_sessions = LocalSessions::Upgrade;
        }
        if features.once_in(4) {
            world.read_only_after = Some(TICK * 3);
        }
        if features.once_in(3) && !layout.in_memory && !layout.reconfigures {
            world.losses = Some(Random::stream(seed, 98));
        }

        for client in 0..clients {
            let random = Random::stream(seed, 100 + client as u64);
            world.clients.push(Client::new(Requests::with_pipelines(client, random), timeout_ms));
        }
        for server in 0..world.servers.len() {
            let skew = Duration::from_millis(world.random.between(0, 1000));
            world.servers[server].skew = skew;
            world.start(server);
        }

        for client in 0..world.clients.len() {
            let at = world.random.between(0, 300);
            world.at(Duration::from_millis(at), Event::Client(client));
        }
        world.at(Duration::from_millis(500), Event::Fault);
        world
    }

    /// Creates a world without faults. Its servers are not started yet, and all messages between
    /// them are recorded.
    pub(super) fn quiet(layout: &Layout) -> Self {
        let mut world = Self::empty(layout, None, Random::stream(0, 0));
        for client in 0..layout.clients {
            let random = Random::stream(0, 100 + client as u64);
            world.clients.push(Client::new(Requests::single(client, random), layout.timeout_ms));
        }
        world.script = Some(Vec::new());
        world
    }

    fn empty(layout: &Layout, injected: Option<Bug>, random: Random) -> Self {
        let participants = layout.participants;
        let members = (1..=participants + layout.observers).map(|sid| {
            let role = if sid > participants { Role::Observer } else { Role::Participant };
            let sid = Sid(i64::from(sid));
            (sid, member(sid, role, 1))
        });
        let config = QuorumConfig::majority(members.collect());

        let servers = participants + layout.observers + layout.spares;
        Self {
            now: Moment::START,
            servers: (0..servers).map(|_| Server::new()).collect(),
            reconfigures: layout.reconfigures,
            clients: Vec::new(),
            oracle: Oracle::default(),
            events: BTreeMap::new(),
            sequence: 0,
            order: BTreeMap::new(),
            cut: BTreeMap::new(),
            config,
            in_memory: layout.in_memory,
            losses: None,
            faults_until: Moment::START + Duration::from_secs(20),
            recovered_at: Moment::NEVER,
            committed_log: layout.committed_log,
            local_sessions: LocalSessions::No,
            read_only_after: None,
            disk_us: layout.disk_us,
            trace: 0,
            steps: 0,
            injected,
            settling: false,
            transcript: std::env::var_os("ZNODE_SIM_TRANSCRIPT").is_some(),
            script: None,
            random,
        }
    }

    /// Returns whether a server is a voter in the initial configuration.
    pub(super) fn votes(&self, server: usize) -> bool {
        i64::try_from(server + 1).is_ok_and(|sid| self.config.is_voter(Sid(sid)))
    }

    /// Schedules an event.
    pub(super) fn at(&mut self, after: Duration, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + after, self.sequence), event);
    }

    /// Processes the next event, if it is due by `end`.
    pub(super) fn step(&mut self, end: Moment) -> bool {
        let Some(next) = self.events.first_entry() else { return false };
        if next.key().0 > end {
            self.now = end;
            return false;
        }
        let ((at, _), event) = next.remove_entry();
        self.now = at;
        self.steps += 1;
        self.dispatch(event);
        true
    }

    /// Processes an event that is due. Messages on an interrupted link are held back.
    fn dispatch(&mut self, event: Event) {
        if let Event::Arrive(End::Server(from, _), End::Server(to, _), _) = event
            && let Some(waiting) = self.cut.get_mut(&(from, to))
        {
            return waiting.push(event);
        }
        self.deliver(event);
    }

    /// Delivers an event to its receiver. A paused server receives it later.
    pub(super) fn deliver(&mut self, event: Event) {
        let server = match &event {
            Event::Tick(server) | Event::DiskDone(server, _) | Event::Dialed(server, ..) => {
                Some(*server)
            }
            Event::Arrive(_, End::Server(server, _), _) => Some(*server),
            _ => None,
        };
        if let Some(server) = server.filter(|server| self.servers[*server].is_paused) {
            self.servers[server].missed.push(event);
            return;
        }

        match event {
            Event::Tick(server) => {
                self.servers[server].armed = Moment::NEVER;
                self.input(server, Input::Tick);
            }
            Event::DiskDone(server, incarnation) => self.disk_done(server, incarnation),
            Event::Arrive(from, to, bytes) => self.arrive(from, to, &bytes),
            Event::Dialed(server, incarnation, kind, to) => {
                self.dialed(server, incarnation, kind, to);
            }
            Event::Client(client) => self.client(client),
            Event::Fault => self.fault(),
            Event::Stall => self.stall(),
            Event::Flow(from, to) => self.flow(from, to),
        }
    }

    /// Adds a value and the current time to the hash of all events.
    pub(super) fn record(&mut self, what: u64) {
        let now = self.now.as_nanos();
        self.trace = self.trace.rotate_left(5).wrapping_mul(0x9e37_79b9).wrapping_add(what ^ now);
    }
}

/// Returns the configuration entry of a server.
pub(super) fn member(sid: Sid, role: Role, quorum_port: u16) -> Member {
    let text = format!("h{}:{quorum_port}:2:{role};9", sid.0);
    text.parse().expect("the text describes a member")
}

impl Server {
    fn new() -> Self {
        Self {
            core: None,
            kept: None,
            disk: Disk::default(),
            incarnation: 0,
            is_paused: false,
            missed: Vec::new(),
            is_listening: false,
            next_slot: 0,
            ends: BTreeMap::new(),
            applied: 0,
            was_serving: false,
            terms: 0,
            armed: Moment::NEVER,
            skew: Duration::ZERO,
        }
    }

    /// Returns an id for a new connection. No id is used twice.
    pub(super) fn open(&mut self) -> ConnId {
        // Slots are reused, as in a real server.
        let used = |slot: u32| self.ends.keys().any(|conn| conn.slot == slot);
        let slot = (0..).find(|slot| !used(*slot)).expect("few connections");
        self.next_slot += 1;
        ConnId { slot, generation: self.next_slot }
    }

    /// Returns the connections of this server to another one.
    pub(super) fn wires_to(&self, other: usize) -> Vec<(ConnId, End)> {
        let to = |wire: &Wire| matches!(wire.other, End::Server(server, _) if server == other);
        let ends = self.ends.iter().filter(|(_, wire)| to(wire));
        ends.map(|(conn, wire)| (*conn, wire.other)).collect()
    }
}

//! Clients that record their operations and the replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use znode::__private::Random;
use znode::{
    Client, ConnectOptions, CreateMode, Error, ErrorKind, ReadOp, ReadResult, Stat, Version,
};

use super::checker::{Action, Op, Position, Seen};
use crate::load::retry_lost;
use crate::processes::{Ensemble, soon, until};

const CLIENTS: u64 = 8;
const REGISTERS: u32 = 3;

/// Longer than several faults in a row, also on a busy machine. A client waits a third of this time
/// for a server that accepts connections and is stopped.
const SESSION: Duration = Duration::from_secs(30);

/// The clock of all clients.
#[derive(Clone, Copy)]
struct Clock(Instant);

impl Clock {
    #[expect(clippy::disallowed_methods, reason = "the checker compares real times")]
    fn new() -> Self {
        Self(Instant::now())
    }

    fn now(self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap()
    }
}

/// A client that records its operations.
struct RecordingClient {
    client: Client,
    clock: Clock,
    round: u64,
    /// The next value to write. Each client has a range of values of its own.
    next: u64,
    /// The last known version of each register.
    versions: [i32; REGISTERS as usize],
    ops: Vec<Op>,
}

/// All clients of a history.
pub(super) struct Recorder {
    clients: JoinSet<Vec<Op>>,
    first: Vec<Op>,
    clock: Clock,
    round: u64,
    is_over: Arc<AtomicBool>,
    done: Arc<AtomicU64>,
}

fn path(round: u64, register: u32) -> String {
    format!("/history-{round}-{register}")
}

fn position(stat: &Stat) -> Position {
    Position { zxid: stat.mzxid.0, version: stat.version.0 }
}

/// Returns the reply, or `None` if it was lost.
fn reply<T>(outcome: Result<T, Error>) -> Option<T> {
    match outcome {
        Ok(reply) => Some(reply),
        Err(error) if error.kind() == ErrorKind::ConnectionLoss => None,
        Err(error) => panic!("{error}"),
    }
}

impl RecordingClient {
    fn record(&mut self, sent: u64, answered: Option<u64>, action: Action) -> usize {
        let session = self.client.session_id().0;
        self.ops.push(Op { session, sent, answered, action });
        self.ops.len() - 1
    }

    /// Sends a random operation.
    async fn act(&mut self, random: &mut Random) {
        let register = random.below(REGISTERS);
        match random.below(6) {
            0 => self.write(register, false, false).await,
            1 => self.write(register, true, false).await,
            2 => self.write(register, false, true).await,
            3 => self.read(register, false).await,
            4 => self.read(register, true).await,
            _ => self.read_all().await,
        }
    }

    /// Writes to a register. With `is_conditional`, the write names the last known version, and
    /// with `then_reads`, a read follows before the reply.
    async fn write(&mut self, register: u32, is_conditional: bool, then_reads: bool) {
        let value = self.next;
        self.next += 1;
        let path = path(self.round, register);
        let expected = is_conditional.then(|| self.versions[register as usize]);
        let version = expected.map_or(Version::ANY, Version);
        let sent = self.clock.now();
        let write = self.client.set_data(&path, value.to_string(), version);
        let read = then_reads.then(|| self.client.get_data(&path));
        let (outcome, answered) = (soon(write).await, self.clock.now());
        match outcome {
            // Another write was first, so nothing was written.
            Err(error) if error.kind() == ErrorKind::BadVersion && is_conditional => {}
            outcome => {
                let reply = reply(outcome).map(|stat| position(&stat));
                if let Some(position) = reply {
                    self.versions[register as usize] = position.version;
                }
                let action = Action::Write { register, value, expected, reply };
                self.record(sent, reply.map(|_| answered), action);
            }
        }
        if let Some(read) = read {
            self.was_read(register, sent, soon(read).await);
        }
    }

    async fn read(&mut self, register: u32, syncs: bool) {
        let path = path(self.round, register);
        let sent = self.clock.now();
        let sync = syncs.then(|| self.client.sync("/"));
        let read = self.client.get_data(&path);
        if let Some(sync) = sync {
            if reply(soon(sync).await).is_none() {
                // The client may have connected to another server, which may be behind.
                self.was_read(register, sent, soon(read).await);
                return;
            }
            let answered = self.clock.now();
            self.record(sent, Some(answered), Action::Sync);
        }
        self.was_read(register, sent, soon(read).await);
    }

    fn was_read(&mut self, register: u32, sent: u64, outcome: Result<(bytes::Bytes, Stat), Error>) {
        let (known, answered) = (self.client.last_zxid().0, self.clock.now());
        let Some((data, stat)) = reply(outcome) else { return };
        let seen = self.seen(register, &data, &stat);
        self.record(sent, Some(answered), Action::Read { seen: vec![seen], known });
    }

    async fn read_all(&mut self) {
        let reads = (0..REGISTERS).map(|register| ReadOp::get_data(path(self.round, register)));
        let sent = self.clock.now();
        let outcome = soon(self.client.multi_read(reads)).await;
        let (known, answered) = (self.client.last_zxid().0, self.clock.now());
        let Some(results) = reply(outcome) else { return };
        let mut seen = Vec::new();
        for (register, result) in (0..REGISTERS).zip(results) {
            let ReadResult::Data(data, stat) = result.unwrap() else { panic!("no data") };
            seen.push(self.seen(register, &data, &stat));
        }
        self.record(sent, Some(answered), Action::Read { seen, known });
    }

    fn seen(&mut self, register: u32, data: &[u8], stat: &Stat) -> Seen {
        let value = std::str::from_utf8(data).unwrap().parse().unwrap();
        self.versions[register as usize] = stat.version.0;
        Seen { register, value, position: position(stat) }
    }

    async fn run(mut self, seed: u64, is_over: Arc<AtomicBool>, done: Arc<AtomicU64>) -> Vec<Op> {
        let mut random = Random::new(seed);
        while !is_over.load(Ordering::Relaxed) {
            self.act(&mut random).await;
            done.fetch_add(1, Ordering::Relaxed);
        }
        soon(self.client.close()).await.ok();
        self.ops
    }
}

async fn connect(connect_string: &str) -> Client {
    let options = || ConnectOptions::new().session_timeout(SESSION);
    until(async || options().connect(connect_string).await.ok()).await
}

impl Recorder {
    /// Creates new registers, and starts clients that use them.
    pub(super) async fn start(ensemble: &Ensemble, round: u64, seed: u64) -> Self {
        let clock = Clock::new();
        let connect_string = ensemble.connect_string();
        let client = connect(&connect_string).await;
        let mut first = Vec::new();
        for register in 0..REGISTERS {
            let (sent, value) = (clock.now(), u64::from(register));
            let path = path(round, register);
            let created = client.create(&path, value.to_string(), CreateMode::Persistent);
            soon(created).await.unwrap();
            let (_, stat) = soon(client.get_data(&path)).await.unwrap();
            let (reply, session) = (Some(position(&stat)), client.session_id().0);
            let action = Action::Write { register, value, expected: None, reply };
            first.push(Op { session, sent, answered: Some(clock.now()), action });
        }
        let mut clients = JoinSet::new();
        let (is_over, done) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        for number in 1..=CLIENTS {
            let client = connect(&connect_string).await;
            retry_lost(async || client.sync("/").await).await;
            let (next, versions) = (number << 40, [0; REGISTERS as usize]);
            let recording =
                RecordingClient { client, clock, round, next, versions, ops: Vec::new() };
            let seed = seed.wrapping_add(round << 8).wrapping_add(number);
            clients.spawn(recording.run(seed, Arc::clone(&is_over), Arc::clone(&done)));
        }
        soon(client.close()).await.unwrap();
        Self { clients, first, clock, round, is_over, done }
    }

    /// Waits until this many more operations were tried.
    pub(super) async fn goes_on(&mut self, more: u64) {
        let enough = self.done.load(Ordering::Relaxed) + more;
        until(async || {
            if let Some(ended) = self.clients.try_join_next() {
                panic!("a client has ended: {ended:?}");
            }
            (self.done.load(Ordering::Relaxed) >= enough).then_some(())
        })
        .await;
    }

    /// Stops the clients, and returns all their operations, and a read of each server at the end.
    pub(super) async fn finish(mut self, ensemble: &Ensemble) -> Vec<Op> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut ops = self.first;
        while let Some(recorded) = soon(self.clients.join_next()).await {
            ops.extend(recorded.unwrap());
        }
        for member in &ensemble.members {
            let client = member.connect().await;
            let (clock, round, next) = (self.clock, self.round, 0);
            let versions = [0; REGISTERS as usize];
            let mut last =
                RecordingClient { client, clock, round, next, versions, ops: Vec::new() };
            let sent = clock.now();
            retry_lost(async || last.client.sync("/").await).await;
            let answered = Some(clock.now());
            last.record(sent, answered, Action::Sync);
            last.read_all().await;
            assert_eq!(last.ops.len(), 2, "{} was not read", member.address);
            soon(last.client.close()).await.unwrap();
            ops.append(&mut last.ops);
        }
        ops
    }
}

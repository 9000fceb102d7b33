//! Records a simulated run while it happens, and draws it as a page.
//!
//! | file | content |
//! |---|---|
//! | [`connection`] | finds the messages in the data of a connection |
//! | [`client_messages`], [`server_messages`], [`fault_descriptions`] | describe what happens |
//! | [`lock_queues`] | finds out who holds a lock according to the servers |
//! | [`records`] | the recorded messages and marks, and their maximum numbers |
//! | [`overlaps`] | finds what two clients held at the same time |
//! | [`page`] | writes the records as JSON into `page.html`, which draws them |
//!
//! A recording does not change the run: the methods of a [`Recording`] are called on tasks that
//! would also run without it, and wake no other task.

mod client_messages;
mod connection;
mod fault_descriptions;
mod lock_queues;
mod overlaps;
mod page;
mod records;
mod server_messages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use znode::proto::Xid;
use znode::{SessionId, Zxid};

use super::Fault;
use super::simulated_link::Direction;
use crate::core::ServerCore;
use crate::core::input::LinkKind;
use crate::core::log::record::{Body, Logged};
use crate::core::tree::containers::OwnerKind;
use crate::ensemble::quorum::Sid;
use crate::io::recorder::{RecordedEnd, Recorder};
use crate::testing::cluster::TestingCluster;
pub(super) use client_messages::describe_request;
use connection::Connection;
use lock_queues::{Handover, LockQueues};
use records::{Description, Kind, Lane, Mark, Message, Records};

/// The number of proposals whose paths are remembered for their acknowledgements and commits.
const PROPOSALS_MAX: usize = 1_000;

/// What the page says about a run besides its records.
#[derive(Debug)]
pub(super) struct Run<'a> {
    pub(super) seed: u64,
    pub(super) elapsed: Duration,
    /// The message of the failure; `None` if the run has passed.
    pub(super) failure: Option<&'a str>,
    /// The number of planned faults that were not injected, because the run also fails without
    /// them; `None` if no search for such faults was made.
    pub(super) unneeded_faults: Option<usize>,
}

/// The recording of one run.
#[derive(Debug, Default)]
pub(super) struct Recording(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    records: Records,
    /// The start of the simulation. Nothing is recorded before.
    start: Option<Instant>,
    has_ended: bool,
    connections: Vec<Connection>,
    /// The paths of the newest proposals.
    proposals: BTreeMap<Zxid, Vec<String>>,
    /// The role of each server, and its mark.
    roles: BTreeMap<u64, (String, usize)>,
    /// The last transaction that any server has applied.
    last_applied: Zxid,
    /// The marks of all sessions.
    sessions: BTreeMap<SessionId, usize>,
    /// The server to which each session was connected last.
    last_servers: BTreeMap<SessionId, Lane>,
    locks: LockQueues,
    /// The marks of the current holders of locks.
    holders: BTreeMap<String, usize>,
    /// The faults that last, and their marks.
    faults: Vec<(Fault, usize)>,
}

impl Recording {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the recording. Before that, the recording only keeps track of where each message
    /// between servers ends.
    pub(super) fn begin(&self, start: Instant, cluster: &TestingCluster) {
        let ids = cluster.ids();
        {
            let mut state = self.lock();
            state.start = Some(start);
            state.records.servers.clone_from(&ids);
        }

        for id in ids {
            self.server_changed(&cluster.server(id).shared().lock().core);
        }
    }

    /// Ends the recording.
    pub(super) fn end(&self) {
        self.lock().has_ended = true;
    }

    /// Returns the page that shows the run.
    pub(super) fn page(&self, run: &Run<'_>) -> String {
        page::print(&self.records(), run)
    }

    fn records(&self) -> Records {
        let mut records = self.lock().records.clone();
        records.find_owners();
        records
    }

    /// Records a new client.
    pub(super) fn client_added(&self, number: usize) {
        let mut state = self.lock();
        state.records.client_count = state.records.client_count.max(number + 1);
    }

    /// Records a new connection of a client. Returns `None` if the recording has ended.
    pub(super) fn client_connected(
        self: &Arc<Self>,
        client: usize,
        server: u64,
    ) -> Option<RecordedLink> {
        let mut state = self.lock();
        let now = state.now()?;

        let lane = Lane::Client(client);
        let number = state.connections.len();
        state.connections.push(Connection::of_client(lane.clone(), Lane::Server(server)));

        let text = format!("connected to server {server}");
        let mark = state.records.marks.push(Mark::new(Kind::Connection, lane, now, text));
        Some(RecordedLink { recording: Arc::clone(self), number, mark })
    }

    /// Records a fault.
    pub(super) fn fault(&self, fault: &Fault, is_planned: bool) {
        let mut state = self.lock();
        let Some(now) = state.now() else { return };
        let State { records, faults, .. } = &mut *state;

        // A repair ends the marks of the faults that it repairs.
        let is_repaired = |broken: &Fault| *fault == Fault::MendAll || fault.repairs(broken);
        for (broken, mark) in faults.iter() {
            if is_repaired(broken) {
                records.end(*mark, now);
            }
        }
        faults.retain(|(broken, _)| !is_repaired(broken));

        let kind = if is_planned { Kind::PlannedFault } else { Kind::OwnFault };
        let mark = Mark::new(kind, Lane::System, now, fault_descriptions::describe(fault));
        let mark = Mark { lanes: fault_descriptions::lanes(fault), ..mark };
        if fault_descriptions::lasts(fault) {
            let number = records.marks.push(mark);
            faults.push((fault.clone(), number));
        } else {
            records.marks.push(mark.at_once());
        }
    }

    /// Records a fault of an exploration from now on, or replaces the description of its mark.
    /// Returns the number of the mark.
    pub(super) fn explored_fault(
        &self,
        mark: Option<usize>,
        client: usize,
        description: &str,
    ) -> Option<usize> {
        let mut state = self.lock();
        let now = state.now()?;
        let marks = &mut state.records.marks;

        let number = match mark {
            Some(number) => number,
            None => {
                marks.push(Mark::new(Kind::PlannedFault, Lane::Client(client), now, String::new()))
            }
        };
        description.clone_into(&mut marks.get_mut(number)?.text);
        Some(number)
    }

    /// Records that the test has killed the program of these clients.
    pub(super) fn killed(&self, clients: impl Iterator<Item = usize>) {
        let mut state = self.lock();
        let Some(now) = state.now() else { return };

        let text = "the test kills the program".to_owned();
        let mut mark = Mark::new(Kind::OwnFault, Lane::System, now, text).at_once();
        let lanes: Vec<Lane> = clients.map(Lane::Client).collect();
        // A program without a client has no lane of its own.
        if !lanes.is_empty() {
            mark.lanes = lanes;
        }
        state.records.marks.push(mark);
    }

    /// Records that a write to another system is in flight. Returns the number of the mark.
    pub(super) fn external_write(&self, client: Option<usize>, name: &str) -> Option<usize> {
        let mut state = self.lock();
        let text = client.map_or(name.to_owned(), |client| format!("client {client}: {name}"));
        let mark = Mark::new(Kind::Write, Lane::External, state.now()?, text);
        Some(state.records.marks.push(mark))
    }

    /// Records that all servers have started with other data: the sessions and the locks are now
    /// those in that data.
    pub(super) fn rebuilt(&self, cluster: &TestingCluster) {
        // All servers have the same data now.
        let engine = cluster.server(1).shared().lock();
        let mut state = self.lock();
        let Some(now) = state.now() else { return };
        let why = "until the ensemble lost its data";
        state.last_applied = engine.core.replica.last_processed;

        state.locks = LockQueues::default();
        let held_locks: Vec<String> = state.holders.keys().cloned().collect();
        for lock in held_locks {
            state.hand_over(now, Some(Handover { lock, first: None }), why);
        }

        // The sessions that a backup contains go on.
        let State { sessions, records, .. } = &mut *state;
        for (id, number) in sessions.clone() {
            let is_lost = engine.core.replica.sessions.find(id).is_none();
            if is_lost && let Some(mark) = records.marks.get_mut(number) {
                mark.end_because(now, why);
                sessions.remove(&id);
            }
        }

        // The wait queues follow from the ephemeral nodes in the new data.
        for (session, paths) in engine.core.replica.ephemeral_views() {
            for path in paths {
                let handover = state.locks.created(&path, session);
                state.hand_over(now, handover, "until another node was first in line");
            }
        }
    }

    /// Records a remark about a client.
    pub(super) fn note(&self, session: SessionId, text: String) {
        let mut state = self.lock();
        if let Some(now) = state.now() {
            let mark = Mark::new(Kind::Note, Lane::Owner(session), now, text).of(session);
            state.records.marks.push(mark.at_once());
        }
    }

    /// Records that a client holds something from now on. Returns the number of the mark.
    pub(super) fn hold(&self, session: SessionId, what: String) -> Option<usize> {
        let mut state = self.lock();
        let now = state.now()?;
        let mark = Mark::new(Kind::Held, Lane::Owner(session), now, what).of(session);
        Some(state.records.marks.push(mark))
    }

    /// Ends a mark now.
    pub(super) fn end_mark(&self, mark: usize) {
        let mut state = self.lock();
        if let Some(now) = state.now() {
            state.records.end(mark, now);
        }
    }
}

impl Recorder for Recording {
    fn server_changed(&self, core: &ServerCore) {
        let Some(peer) = core.peer.as_deref() else { return };
        let mut state = self.lock();
        let before = state.last_applied;
        state.last_applied = before.max(core.replica.last_processed);
        let Some(now) = state.now() else { return };

        // Each transaction is recorded once, when the first server has applied it.
        if core.replica.last_processed > before {
            let entries = peer.state.history.entries_after(before);
            for entry in entries.filter(|entry| entry.zxid <= core.replica.last_processed) {
                // The server has already decoded or encoded the transaction itself.
                if let Ok(logged) = Logged::read(&entry.bytes) {
                    state.applied(now, &logged);
                }
            }
        }

        let role = match core.mode() {
            "leader" if peer.is_serving() => format!("leader, epoch {}", core.epoch()),
            mode if peer.is_serving() || peer.is_read_only() => mode.to_owned(),
            _ => peer.describe().to_owned(),
        };
        state.role(now, id(peer.state.me), role);
    }

    fn server_stopped(&self, core: &ServerCore) {
        let mut state = self.lock();
        if let Some(peer) = core.peer.as_deref()
            && let Some(now) = state.now()
        {
            state.role(now, id(peer.state.me), "stopped".to_owned());
        }
    }

    fn servers_connected(&self, kind: LinkKind, from: Sid, to: Sid) -> usize {
        let mut state = self.lock();
        let from = Lane::Server(id(from));
        let to = Lane::Server(id(to));
        state.connections.push(Connection::of_servers(kind, from, to));
        state.connections.len() - 1
    }

    fn sent(&self, from: RecordedEnd, bytes: &[u8]) {
        let mut state = self.lock();
        let Some(connection) = state.connections.get_mut(from.connection) else { return };
        let lanes = connection.lanes(from);
        let messages = connection.sent(from, bytes);

        for (end, description) in messages {
            let number = state.message(&lanes, description);
            if let Some(number) = number
                && let Some(connection) = state.connections.get_mut(from.connection)
            {
                connection.in_transit(from, end, number);
            }
        }
    }

    fn arrived(&self, at: RecordedEnd, len: usize) {
        let mut state = self.lock();
        let Some(connection) = state.connections.get_mut(at.connection) else { return };
        let arrived = connection.arrived(at, len);

        let Some(now) = state.now() else { return };
        for number in arrived {
            if let Some(message) = state.records.messages.get_mut(number) {
                message.arrived = Some(now);
            }
        }
    }
}

impl State {
    /// Returns the time since the start of the simulation, or `None` if nothing is recorded now.
    fn now(&self) -> Option<Duration> {
        self.start.filter(|_| !self.has_ended).map(|start| start.elapsed())
    }

    /// Records a message, and returns its number. Pings between servers are only counted.
    fn message(
        &mut self,
        (from, to): &(Lane, Lane),
        description: Option<Description>,
    ) -> Option<usize> {
        let now = self.now()?;
        let Some(Description { text, mut paths, session, zxid }) = description else {
            self.records.ping_count += 1;
            return None;
        };

        // An acknowledgement or a commit has only a zxid, so it gets the paths of its proposal.
        if let Some(zxid) = zxid {
            if paths.is_empty() {
                paths = self.proposals.get(&zxid).cloned().unwrap_or_default();
            } else {
                self.proposals.insert(zxid, paths.clone());
            }
            if self.proposals.len() > PROPOSALS_MAX {
                self.proposals.pop_first();
            }
        }

        if let Some(session) = session {
            self.confirmed(now, session, from, to);
        }

        let message =
            Message { from: from.clone(), to: to.clone(), sent: now, arrived: None, text, paths };
        Some(self.records.messages.push(message))
    }

    /// Records that a server has confirmed a session to its client.
    fn confirmed(&mut self, now: Duration, session: SessionId, server: &Lane, client: &Lane) {
        if let Lane::Client(number) = client {
            self.records.clients.insert(session, *number);
        }

        let before = self.last_servers.insert(session, server.clone());
        if let Some(before) = before
            && before != *server
        {
            let text = format!("session {session} moves from {before} to {server}");
            let mark = Mark::new(Kind::Note, client.clone(), now, text).of(session);
            self.records.marks.push(mark.at_once());
        }
    }

    /// Records the role of a server, if it has changed.
    fn role(&mut self, now: Duration, id: u64, role: String) {
        if let Some((current, number)) = self.roles.get_mut(&id) {
            if *current == role {
                return;
            }
            if let Some(mark) = self.records.marks.get_mut(*number) {
                if mark.start == now {
                    // Roles without a duration would only hide the others.
                    mark.text.clone_from(&role);
                    *current = role;
                    return;
                }
                mark.end = Some(now);
            }
        }

        let mark = Mark::new(Kind::Role, Lane::Server(id), now, role.clone());
        let number = self.records.marks.push(mark);
        self.roles.insert(id, (role, number));
    }

    /// Records what a transaction means for sessions and locks.
    fn applied(&mut self, now: Duration, logged: &Logged<'_>) {
        let session = logged.header.session;
        match &logged.body {
            Body::CreateSession(timeout_ms) => {
                let text = format!("session {session}, timeout {timeout_ms} ms");
                let mark = Mark::new(Kind::Session, Lane::Owner(session), now, text).of(session);
                let mark = self.records.marks.push(mark);
                self.sessions.insert(session, mark);
            }
            Body::CloseSession(paths) => {
                // No client has requested the end of a session that expires.
                let has_expired = logged.header.cxid == Xid(0);
                let how = if has_expired { "expired" } else { "closed by its client" };
                if let Some(number) = self.sessions.remove(&session)
                    && let Some(mark) = self.records.marks.get_mut(number)
                {
                    mark.end_because(now, how);
                }

                let why = if has_expired {
                    "until its session expired"
                } else {
                    "until its client closed the session"
                };
                for path in paths {
                    let handover = self.locks.deleted(&String::from_utf8_lossy(path));
                    self.hand_over(now, handover, why);
                }
            }
            body => self.changed(now, body),
        }
    }

    /// Records what the creation or deletion of nodes means for locks.
    fn changed(&mut self, now: Duration, body: &Body<'_>) {
        match body {
            Body::Create { path, owner, .. } => {
                // Only ephemeral nodes count as nodes of a lock.
                if let OwnerKind::Session(session) = OwnerKind::of(*owner) {
                    let path = String::from_utf8_lossy(path);
                    let handover = self.locks.created(&path, session);
                    self.hand_over(now, handover, "until another node was first in line");
                }
            }
            Body::Delete(path) => {
                let handover = self.locks.deleted(&String::from_utf8_lossy(path));
                self.hand_over(now, handover, "until its node was deleted");
            }
            Body::Multi(bodies) => {
                for body in bodies {
                    self.changed(now, body);
                }
            }
            _ => {}
        }
    }

    /// Records that another node is now the first in the wait queue of a lock, and why.
    fn hand_over(&mut self, now: Duration, handover: Option<Handover>, why: &str) {
        let Some(Handover { lock, first }) = handover else { return };
        if let Some(number) = self.holders.remove(&lock)
            && let Some(mark) = self.records.marks.get_mut(number)
        {
            mark.end_because(now, why);
        }

        if let Some((path, session)) = first {
            let lane = Lane::Lock(lock.clone());
            let mark = Mark::new(Kind::Lock, lane, now, format!("with {path}")).of(session);
            let mark = self.records.marks.push(Mark { path: Some(path), ..mark });
            self.holders.insert(lock, mark);
        }
    }
}

/// Returns the number of a server as tests use it. Simulated servers have positive numbers.
fn id(sid: Sid) -> u64 {
    u64::try_from(sid.0).unwrap_or_default()
}

/// A recorded connection of a client.
#[derive(Debug, Clone)]
pub(super) struct RecordedLink {
    recording: Arc<Recording>,
    /// The numbers of the connection and of its mark.
    number: usize,
    mark: usize,
}

impl RecordedLink {
    fn end_of(&self, is_client: bool) -> RecordedEnd {
        RecordedEnd { connection: self.number, is_caller: is_client }
    }

    /// Records data that was sent in a direction.
    pub(super) fn sent(&self, direction: Direction, bytes: &[u8]) {
        self.recording.sent(self.end_of(direction == Direction::ToServer), bytes);
    }

    /// Records how many bytes have arrived in a direction.
    pub(super) fn arrived(&self, direction: Direction, len: usize) {
        self.recording.arrived(self.end_of(direction == Direction::ToClient), len);
    }

    /// Records the end of the connection.
    pub(super) fn ended(&self) {
        self.recording.end_mark(self.mark);
    }
}

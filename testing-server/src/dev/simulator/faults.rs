//! Random faults, and the end of all faults.

use std::time::Duration;

use super::network::End;
use super::world::{Event, World, member};
use crate::core::ServerCore;
use crate::core::input::Input;
use crate::ensemble::quorum::Sid;
use crate::ensemble::quorum::member::Role;
use znode::__private::proto::requests::ReconfigRequest;

impl World {
    /// Begins or ends a random fault.
    pub(super) fn fault(&mut self) {
        if self.now >= self.faults_until {
            return self.end_faults();
        }

        let pause = self.random.between(20, 900);
        self.at(Duration::from_millis(pause), Event::Fault);

        let server = self.random.below(self.servers.len());
        let other = self.random.below(self.servers.len());
        let kind = self.random.below(if self.reconfigures { 19 } else { 14 });
        if self.transcript {
            let at = self.now.as_nanos() / 1000;
            println!("{at:>9} fault {kind} of {server} and {other}");
        }

        match kind {
            0..=2 => self.kill(server),
            3..=5 => self.revive(server),
            6 => self.servers[server].is_paused = self.servers[server].core.is_some(),
            7 | 8 => self.resume(server),
            9 => {
                self.cut.entry((server, other)).or_default();
                if self.random.once_in(2) {
                    self.cut.entry((other, server)).or_default();
                }
            }
            10 => self.heal(),
            11 => self.reset(server, other),
            12 if self.random.once_in(4) => {
                for server in 0..self.servers.len() {
                    self.kill(server);
                }
            }
            12 => self.snapshot(server),
            13 => self.expire_random_session(),
            _ => self.reconfigure(server, other),
        }
    }

    /// Makes the links between random servers stall repeatedly from now on.
    pub(super) fn begin_stalls(&mut self) {
        self.at(Duration::from_millis(400), Event::Stall);
    }

    /// Stalls the link from one server to another, for less time than their timeouts.
    pub(super) fn stall(&mut self) {
        if self.now >= self.faults_until {
            return;
        }
        let pause = self.random.between(1, 100);
        self.at(Duration::from_millis(pause), Event::Stall);

        let from = self.random.below(self.servers.len());
        let to = self.random.below(self.servers.len());
        if from != to && !self.cut.contains_key(&(from, to)) {
            self.cut.insert((from, to), Vec::new());
            let lasts = self.random.between(1, 200);
            self.at(Duration::from_millis(lasts), Event::Flow(from, to));
        }
    }

    /// Ends the stall of a link and delivers the messages that were held back.
    pub(super) fn flow(&mut self, from: usize, to: usize) {
        for event in self.cut.remove(&(from, to)).into_iter().flatten() {
            self.deliver(event);
        }
    }

    /// Asks for a random reconfiguration: `server` joins or leaves, `other` may do so too, or each
    /// server does one of the two. Those that join get a random role and port, even if they are
    /// members already.
    ///
    /// The request need not make sense. For example, `server` and `other` may be the same.
    fn reconfigure(&mut self, server: usize, other: usize) {
        // Each server starts with quorum port 1. Port 2 is its election port.
        const QUORUM_PORT: u16 = 1;
        const OTHER_QUORUM_PORT: u16 = 3;

        let role = *self.random.pick(&[Role::Participant, Role::Participant, Role::Observer]);
        // If the address for learners changes, even a leader that remains a voter must hand over.
        let port = if self.random.once_in(5) { OTHER_QUORUM_PORT } else { QUORUM_PORT };
        let joins = |server: usize| {
            let sid = Sid(i64::try_from(server + 1).expect("few servers"));
            format!("{sid}={}", member(sid, role, port))
        };
        let leaves = |server: usize| (server + 1).to_string();

        let (joining, leaving) = match self.random.below(5) {
            0 => (joins(server), String::new()),
            1 => (String::new(), leaves(server)),
            2 => (joins(server), leaves(other)),
            3 => (format!("{},{}", joins(server), joins(other)), String::new()),
            _ => {
                let (join, leave): (Vec<usize>, Vec<usize>) =
                    (0..self.servers.len()).partition(|_| !self.random.once_in(3));
                let join: Vec<String> = join.into_iter().map(joins).collect();
                let leave: Vec<String> = leave.into_iter().map(leaves).collect();
                (join.join(","), leave.join(","))
            }
        };
        let request = ReconfigRequest {
            joining: Some(joining.into()),
            leaving: Some(leaving.into()),
            new_members: None,
            current_config_id: -1,
        };

        for receiver in 0..self.servers.len() {
            let this = &self.servers[receiver];
            let is_leader = this.core.as_ref().is_some_and(ServerCore::is_ordering_writes);
            if is_leader && !this.is_paused {
                // The leader may refuse the request.
                let _ = self.ask_reconfiguration(receiver, &request);
            }
        }
    }

    /// Returns whether a server can lose its disk without the loss of a committed transaction. A
    /// second disk can be lost only when the other servers have all data of the first one again.
    pub(super) fn may_lose(&self, server: usize) -> bool {
        let voters: Vec<usize> = (0..self.servers.len()).filter(|at| self.votes(*at)).collect();
        let others: Vec<usize> = voters.iter().copied().filter(|at| *at != server).collect();
        if !self.votes(server) || others.iter().any(|at| self.servers[*at].disk.is_lost) {
            return false;
        }
        let quorum = voters.len() / 2 + 1;
        let disk = |at: &usize| &self.servers[*at].disk;
        let logged = voters.iter().flat_map(|at| disk(at).logged());
        logged.chain([self.oracle.last()]).all(|zxid| {
            let ever = voters.iter().filter(|at| disk(at).held(zxid)).count();
            let now = others.iter().filter(|at| disk(at).holds(zxid)).count();
            // Every quorum of the other servers must include one that has the transaction.
            ever < quorum || now + quorum > others.len()
        })
    }

    fn revive(&mut self, server: usize) {
        if self.servers[server].core.is_none() {
            self.start(server);
        }
    }

    fn resume(&mut self, server: usize) {
        if !std::mem::take(&mut self.servers[server].is_paused) {
            return;
        }
        let mut missed = std::mem::take(&mut self.servers[server].missed);
        if self.random.once_in(2) {
            // A server may handle its timer and its sockets in any order after a pause.
            missed.sort_by_key(|event| matches!(event, Event::Tick(_)));
        }
        for event in missed {
            self.deliver(event);
        }
    }

    /// Ends all partitions and delivers the messages that were held back.
    fn heal(&mut self) {
        let cut = std::mem::take(&mut self.cut);
        for event in cut.into_values().flatten() {
            self.deliver(event);
        }
    }

    /// Breaks the connections between two servers.
    pub(super) fn reset(&mut self, server: usize, other: usize) {
        for (conn, end) in self.servers[server].wires_to(other) {
            self.at(Duration::ZERO, Event::Arrive(end, End::Server(server, conn), Vec::new()));
            self.at(Duration::ZERO, Event::Arrive(End::Server(server, conn), end, Vec::new()));
        }
    }

    /// Saves a snapshot of a server and deletes the log before it.
    fn snapshot(&mut self, server: usize) {
        if self.in_memory {
            return;
        }
        let this = &mut self.servers[server];
        if let Some(core) = &mut this.core
            && core.is_serving()
            && this.disk.waiting.is_empty()
        {
            let zxid = core.replica.last_processed;
            let bytes = core.replica.snapshot();
            this.disk.save(zxid, bytes.into());
            this.disk.purge();
        }
    }

    fn expire_random_session(&mut self) {
        let client = self.random.below(self.clients.len());
        let Some(session) = self.clients[client].session() else { return };
        for server in 0..self.servers.len() {
            let this = &self.servers[server];
            let decides = this.core.as_ref().is_some_and(ServerCore::is_ordering_writes);
            if decides && !this.is_paused {
                self.input(server, Input::Expire(session));
            }
        }
    }

    /// Ends all faults and starts all servers.
    pub(super) fn end_faults(&mut self) {
        self.heal();
        for server in 0..self.servers.len() {
            self.resume(server);
            self.revive(server);
        }
    }
}

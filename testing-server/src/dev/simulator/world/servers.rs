//! Passes inputs to the simulated servers and carries out their outputs.

use std::time::Duration;

use znode::__private::proto::requests::ReconfigRequest;
use znode::__private::proto::{ErrorCode, Zxid};
use znode::Moment;

use super::{Event, TICK, World, member};
use crate::core::ServerCore;
use crate::core::input::Input;
use crate::core::outbox::{Outbox, Output};
use crate::core::settings::Settings;
use crate::core::snapshots::PIECE_LEN;
use crate::dev::simulator::disk::Write;
use crate::dev::simulator::network::End;
use crate::ensemble::election::ElectionTimes;
use crate::ensemble::peer::{Epochs, PeerSettings, PeerState, QuorumPeer, Role as PeerRole};
use crate::ensemble::quorum::member::Role;
use crate::ensemble::quorum::{QuorumConfig, Sid};
use crate::ensemble::zab::history::{CommittedLog, Entry};

impl World {
    fn settings(&self, server: usize) -> Settings {
        let server_id = u8::try_from(server + 1).expect("few servers");
        let session_timeout_min = Duration::from_millis(200);
        Settings {
            server_id,
            // Even a single voter runs as an ensemble.
            standalone_enabled: false,
            ..Settings::with_rules(|rules| {
                rules.session_timeout_min = session_timeout_min;
                rules.reconfig_enabled = self.reconfigures;
            })
        }
    }

    /// Returns the configuration with which a server first starts. A server that is not a member
    /// yet adds itself.
    fn initial_config(&self, sid: Sid) -> QuorumConfig {
        let mut initial = self.config.clone();
        let role = if sid.0 % 2 == 0 { Role::Participant } else { Role::Observer };
        initial.members.entry(sid).or_insert_with(|| member(sid, role, 1));
        initial
    }

    fn local(&self, server: usize) -> Moment {
        self.now + self.servers[server].skew
    }

    /// Starts a server with the data on its disk.
    pub(in crate::dev::simulator) fn start(&mut self, server: usize) {
        let sid = Sid(i64::try_from(server + 1).expect("few servers"));
        let settings = PeerSettings {
            tick: TICK,
            connect_limit: TICK * 10,
            init_limit: TICK * 10,
            sync_limit: TICK * 5,
            redial_min: Duration::from_millis(1),
            redial_max: Duration::from_millis(20),
            election: ElectionTimes {
                finalize_wait: Duration::from_millis(20),
                notification_min: Duration::from_millis(50),
                notification_max: Duration::from_millis(400),
            },
            committed_log: self.committed_log,
            leader_serves: true,
            local_sessions: self.local_sessions,
            read_only_after: self.read_only_after,
        };
        let node_settings = self.settings(server);
        let initial = self.initial_config(sid);

        let this = &mut self.servers[server];
        let core = match this.kept.take() {
            Some(kept) => kept,
            None => {
                let (replica, epochs) = this.disk.load(&node_settings);
                let mut core = ServerCore::standalone(replica);
                let last = core.replica.last_processed;
                let quorums = this.disk.quorums(&initial);
                let mut peer =
                    QuorumPeer::new(PeerState::new(sid, settings, quorums, &initial, epochs, last));

                let (base, logged) = this.disk.recent();
                let mut applied = CommittedLog::new(base, self.committed_log);
                for entry in logged {
                    applied.push(entry);
                }
                peer.state.history.set_committed_log(applied);
                peer.state.injected.bug = self.injected;
                peer.state.trust_data(!this.disk.is_lost);
                core.peer = Some(Box::new(peer));
                core
            }
        };

        this.applied = self.oracle.index(core.replica.last_processed);
        this.incarnation += 1;
        this.core = Some(core);
        this.was_serving = false;
        this.armed = Moment::NEVER;
        this.is_paused = false;
        this.missed.clear();
        this.next_slot += 1000;
        self.input(server, Input::Restart);
    }

    /// Kills a server. Its connections break, and its disk keeps only completed writes.
    pub(in crate::dev::simulator) fn kill(&mut self, server: usize) {
        let in_memory = self.in_memory;
        let random = &mut self.random;
        let this = &mut self.servers[server];
        let Some(core) = this.core.take() else { return };

        if in_memory {
            this.kept = Some(core);
        } else {
            this.disk.crash(random);
            let loses_disk = self.losses.as_mut().is_some_and(|losses| losses.once_in(4));
            if loses_disk && self.may_lose(server) {
                self.servers[server].disk.lose();
            }
        }

        let this = &mut self.servers[server];
        this.is_listening = false;
        this.is_paused = false;
        this.missed.clear();
        for (conn, wire) in std::mem::take(&mut this.ends) {
            self.send(End::Server(server, conn), wire.other, Vec::new());
        }
    }

    /// Passes an input to a server and carries out the outputs.
    pub(in crate::dev::simulator) fn input(&mut self, server: usize, input: Input<'_>) {
        let now = self.local(server);
        let Some(core) = self.servers[server].core.as_mut() else { return };
        let mut out = Outbox::default();
        let before = self.transcript.then(|| describe(core));
        core.step(now, input, &mut out);
        if let Some(before) = before {
            let after = describe(core);
            if before != after {
                println!("{:>9} server {server}: {after}", self.now.as_nanos() / 1000);
            }
        }
        self.handle_outputs(server, &out);
    }

    /// Carries out the outputs of a server and checks its new state.
    fn handle_outputs(&mut self, server: usize, out: &Outbox) {
        self.carry_out(server, out);
        self.check_server(server);
        self.arm(server);
        // Writes to memory are complete at once.
        if std::mem::replace(&mut self.settling, true) {
            return;
        }
        while self.in_memory && !self.servers[server].disk.waiting.is_empty() {
            let incarnation = self.servers[server].incarnation;
            self.disk_done(server, incarnation);
        }
        self.settling = false;
    }

    /// Asks a leader for a reconfiguration. The leader may refuse it.
    pub(in crate::dev::simulator) fn ask_reconfiguration(
        &mut self,
        server: usize,
        request: &ReconfigRequest<'_>,
    ) -> Result<Zxid, ErrorCode> {
        let now = self.local(server);
        let core = self.servers[server].core.as_mut().ok_or(ErrorCode::ConnectionLoss)?;
        let mut out = Outbox::default();
        let outcome = core.reconfigure(now, request, &mut out);
        if self.transcript {
            println!("{:>9} {request:?}: {outcome:?}", self.now.as_nanos() / 1000);
        }
        self.handle_outputs(server, &out);
        outcome
    }

    fn arm(&mut self, server: usize) {
        let now = self.local(server);
        let this = &mut self.servers[server];
        let Some(core) = &this.core else { return };
        let next = core.next_deadline();
        if next < this.armed {
            this.armed = next;
            self.at(next.since(now), Event::Tick(server));
        }
    }

    fn carry_out(&mut self, server: usize, out: &Outbox) {
        for output in out.outputs() {
            match output {
                Output::Send { conn, range } => {
                    let bytes = out.bytes(range).to_vec();
                    if let Some(wire) = self.servers[server].ends.get(conn) {
                        let other = wire.other;
                        self.send(End::Server(server, *conn), other, bytes);
                    }
                }
                Output::SendSnapshot { conn, range, after } => {
                    let mut bytes = out.bytes(&(range.start..*after)).to_vec();
                    let this = &mut self.servers[server];
                    let Some(core) = &mut this.core else { continue };
                    let mut more = Some(true);
                    while more == Some(true) {
                        more = core.replica.learner_snapshot_piece(*conn, PIECE_LEN, &mut bytes);
                    }

                    bytes.extend_from_slice(out.bytes(&(*after..range.end)));
                    // Without its snapshot, the learner is lost, and its connection is closed next.
                    if let Some(wire) = this.ends.get(conn)
                        && more.is_some()
                    {
                        let other = wire.other;
                        self.send(End::Server(server, *conn), other, bytes);
                    }
                }
                Output::Close { conn } => {
                    if let Some(wire) = self.servers[server].ends.remove(conn) {
                        self.send(End::Server(server, *conn), wire.other, Vec::new());
                    }
                }
                Output::Append { zxid, range } => {
                    let bytes = bytes::Bytes::copy_from_slice(out.bytes(range));
                    self.write(server, Write::Append(Entry { zxid: *zxid, bytes }));
                }
                Output::SaveEpoch { kind, epoch } => {
                    self.write(server, Write::Epoch(*kind, *epoch));
                }
                Output::SaveConfig { kind, config } => {
                    self.write(server, Write::Config(*kind, config.clone()));
                }
                Output::SaveSnapshot { zxid, range } => {
                    let bytes = bytes::Bytes::copy_from_slice(out.bytes(range));
                    let unapplied = self.unapplied_in_snapshot(server, *zxid);
                    self.write(server, Write::Snapshot(*zxid, bytes, unapplied));
                }
                Output::Truncate { zxid } => self.write(server, Write::Truncate(*zxid)),
                Output::Reload { zxid } => self.write(server, Write::Reload(*zxid)),
                Output::Dial { kind, to, .. } => {
                    let target = usize::try_from(to.0 - 1).expect("few servers");
                    let incarnation = self.servers[server].incarnation;
                    let after = Duration::from_micros(self.random.between(50, 500));
                    self.at(after, Event::Dialed(server, incarnation, *kind, target));
                }
                Output::Listen { open } => self.servers[server].is_listening = *open,
                // Simulated servers and clients do not use addresses.
                Output::Move { .. } | Output::MoveClients { .. } => {}
                Output::Halt { why } => panic!("server {server} halts: {why}"),
            }
        }
    }

    fn write(&mut self, server: usize, write: Write) {
        let this = &mut self.servers[server];
        this.disk.waiting.push_back(write);
        let incarnation = this.incarnation;
        if this.disk.waiting.len() == 1 && !self.in_memory {
            let after = Duration::from_micros(self.random.between(1, self.disk_us * 2));
            self.at(after, Event::DiskDone(server, incarnation));
        }
    }

    pub(super) fn disk_done(&mut self, server: usize, incarnation: u32) {
        if self.servers[server].incarnation != incarnation || self.servers[server].core.is_none() {
            return;
        }

        let Some(write) = self.servers[server].disk.complete() else { return };
        if !self.servers[server].disk.waiting.is_empty() && !self.in_memory {
            let after = Duration::from_micros(self.random.between(1, self.disk_us * 2));
            self.at(after, Event::DiskDone(server, incarnation));
        }

        match write {
            Write::Append(entry) => self.input(server, Input::Persisted(entry.zxid)),
            Write::Epoch(kind, epoch) => self.input(server, Input::EpochSaved { kind, epoch }),
            Write::Config(..) | Write::Snapshot(..) | Write::Truncate(_) => {}
            Write::Reload(zxid) => self.reload(server, zxid),
        }
    }

    /// Gives a server the data of its disk, if the disk could be truncated at `zxid`.
    fn reload(&mut self, server: usize, zxid: Zxid) {
        let now = self.local(server);
        let settings = self.settings(server);
        let this = &mut self.servers[server];
        let is_truncated = !self.in_memory && this.disk.is_truncated(zxid);
        let restored = is_truncated.then(|| this.disk.load(&settings).0);

        let Some(core) = &mut this.core else { return };
        let mut out = Outbox::default();
        core.reloaded(now, restored, &mut out);
        this.applied = self.oracle.index(core.replica.last_processed);

        self.carry_out(server, &out);
        self.arm(server);
    }
}

/// Describes the state of a server in one line.
fn describe(core: &ServerCore) -> String {
    let Some(peer) = core.peer.as_deref() else { return String::new() };
    let role = match &peer.role {
        PeerRole::Looking => "looks".to_owned(),
        PeerRole::Leading(leader) => format!("leads {} {:?}", leader.epoch, leader.phase),
        PeerRole::Learning(learner) => {
            format!("learns from {} {:?}", learner.leader, learner.phase)
        }
    };

    let last = peer.state.history.last_logged();
    let committed = peer.state.history.committed;
    let processed = core.replica.last_processed;
    let Epochs { accepted, current } = peer.state.epochs;
    format!(
        "{role}; logged {last} decided {committed} done {processed} epochs {accepted}/{current}"
    )
}

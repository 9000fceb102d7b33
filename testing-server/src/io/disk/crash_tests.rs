//! Simulates thousands of power failures, full disks and disk errors. The server must always start
//! again with every acknowledged write.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use znode::__private::Random;
use znode::__private::proto::requests::{CreateRequest, DeleteRequest, SetDataRequest};
use znode::__private::proto::{
    AclRecord, ConnectRequest, Encode, JutePut, OpCode, Perms, RequestHeader, SessionId, Version,
    Xid, Zxid,
};
use znode::Moment;
use znode_tests::support::{given_seed, scale, scaled, size};

use super::directory::{Kind, file, purge};
use super::load::load;
use super::snapshot_file::SnapshotFile;
use super::storage::{Storage as _, StoredFile as _};
use super::store::{Batch, Store};
use super::{DiskOptions, InjectedDiskBug};
use crate::core::input::{ConnId, Input};
use crate::core::outbox::{Outbox, Output};
use crate::core::settings::Settings;
use crate::core::snapshots::SnapshotId;
use crate::core::{Replica, ServerCore};
use crate::dev::fault_disk::{Faults, ModelDisk};

const PATHS: [&str; 6] = ["/a", "/b", "/c", "/d", "/e", "/f"];

/// The nodes and their data.
type Tree = BTreeMap<&'static str, Vec<u8>>;

/// A server on a simulated disk with faults, and the writes that it has acknowledged.
struct Crashing {
    disk: ModelDisk,
    options: DiskOptions,
    random: Random,
    /// The nodes at the last start.
    base: Tree,
    /// All writes since then, in order.
    writes: Vec<(Zxid, &'static str, Option<Vec<u8>>)>,
    /// The last acknowledged transaction.
    acknowledged: Zxid,
    /// The numbers of faults and snapshots, to check that the test covers them.
    cuts: u64,
    snapshots: u64,
    failures: u64,
}

/// A server that runs until the next crash.
struct Running {
    core: ServerCore,
    store: Store<ModelDisk>,
    out: Outbox,
    batch: Batch,
    /// The nodes after all requests that were sent.
    tree: Tree,
    next: u64,
    snapshot: Option<(SnapshotId, SnapshotFile<ModelDisk>)>,
}

const CONN: ConnId = ConnId { slot: 0, generation: 0 };

impl Crashing {
    fn new(seed: u64, injected: InjectedDiskBug) -> Self {
        let mut options = DiskOptions::new(PathBuf::from("/data"));
        options.preallocate = 2048;
        options.snapshots_kept = Some(3);
        options.log_size_max = Some(4000);
        options.injected = injected;
        if seed % 2 == 1 {
            options.compression = super::Compression::Gzip;
        }
        if seed % 3 == 1 {
            options.log_dir = PathBuf::from("/log");
        }
        Self {
            disk: ModelDisk::new(seed),
            options,
            random: Random::new(!seed),
            base: Tree::new(),
            writes: Vec::new(),
            acknowledged: Zxid::ZERO,
            cuts: 0,
            snapshots: 0,
            failures: 0,
        }
    }

    /// Starts the server, executes some writes, and stops it with or without a power failure.
    fn round(&mut self) -> Result<(), String> {
        let mut running = self.start()?;
        self.draw_faults();
        let steps = self.random.below(60);
        for _ in 0..steps {
            if let Err(error) = self.step(&mut running) {
                self.failures += u64::from(self.disk.has_power());
                let text = error.to_string();
                assert!(text.contains("/data") || text.contains("/log"), "no file named: {text}");
                break;
            }
        }
        drop(running);
        // If only the process is killed, the disk keeps all visible data.
        if self.random.once_in(8) && self.disk.has_power() {
            self.disk.set_faults(Faults::default());
        } else {
            self.disk.cut_power();
            self.cuts += 1;
        }
        Ok(())
    }

    fn draw_faults(&mut self) {
        let soon = self.disk.operations() + self.random.below(80);
        let mut faults = Faults::default();
        match self.random.below(8) {
            0 => {}
            1 => faults.error_at = Some(soon),
            2 => faults.capacity = Some(self.disk.used() + self.random.below(6000)),
            _ => faults.power_cut_at = Some(soon),
        }
        self.disk.set_faults(faults);
    }

    /// Starts the server. Sometimes the power fails during the start.
    fn start(&mut self) -> Result<Running, String> {
        while self.random.once_in(5) {
            let soon = self.disk.operations() + self.random.below(12);
            self.disk.set_faults(Faults { power_cut_at: Some(soon), ..Faults::default() });
            let _ = load(&self.disk, &self.options, &Settings::fixed());
            self.disk.cut_power();
        }
        self.disk.set_faults(Faults::default());
        let loaded = load(&self.disk, &self.options, &Settings::fixed());
        let replica =
            loaded.map_err(|error| format!("the server does not start: {error}"))?.replica;
        self.compare(&replica)?;
        let mut running = Running {
            core: ServerCore::standalone(replica),
            store: Store::new(self.disk.clone(), self.options.clone()),
            out: Outbox::default(),
            batch: Batch::default(),
            tree: self.base.clone(),
            next: 0,
            snapshot: None,
        };
        running.open();
        // Writes start only when the session is on the disk.
        self.flush(&mut running).map_err(|error| format!("no session: {error}"))?;
        Ok(running)
    }

    /// Checks that the restored nodes are the result of all writes up to one transaction, and that
    /// no acknowledged write is missing.
    fn compare(&mut self, replica: &Replica) -> Result<(), String> {
        let (zxid, acknowledged) = (replica.last_processed, self.acknowledged);
        if zxid < acknowledged {
            return Err(format!("{acknowledged} was acknowledged, but the data ends at {zxid}"));
        }
        for (at, path, data) in std::mem::take(&mut self.writes) {
            if at > zxid {
                continue;
            }
            match data {
                Some(data) => _ = self.base.insert(path, data),
                None => _ = self.base.remove(path),
            }
        }
        for path in PATHS {
            let data = replica.node_view(path).map(|view| view.data.unwrap_or_default().to_vec());
            if data.as_ref() != self.base.get(path) {
                return Err(format!("{path} does not match the writes up to {zxid}"));
            }
        }
        match replica.stats.digest_mismatches {
            0 => Ok(()),
            count => Err(format!("{count} digest mismatches")),
        }
    }

    fn step(&mut self, running: &mut Running) -> io::Result<()> {
        match self.random.below(16) {
            0..8 => {
                for _ in 0..=self.random.below(5) {
                    self.writes.push(running.write(&mut self.random));
                }
                Ok(())
            }
            8..12 => self.flush(running),
            12 => running.store.settle(),
            13 if running.snapshot.is_none() => {
                running.store.roll()?;
                let id = running.core.replica.begin_snapshot();
                let file = SnapshotFile::create(&self.disk, &self.options, id.zxid)?;
                running.snapshot = Some((id, file));
                Ok(())
            }
            _ => self.continue_snapshot(running),
        }
    }

    /// Writes all queued transactions.
    fn flush(&mut self, running: &mut Running) -> io::Result<()> {
        let batch = std::mem::take(&mut running.batch);
        let mut persisted = None;
        let written = running.store.write(&batch, |zxid, _| persisted = Some(zxid));
        if let Some(zxid) = persisted {
            self.acknowledged = zxid;
            running.input(Input::Persisted(zxid));
        }
        written
    }

    /// Writes the next part of the snapshot in progress, if there is one.
    fn continue_snapshot(&mut self, running: &mut Running) -> io::Result<()> {
        let Some((id, mut file)) = running.snapshot.take() else { return Ok(()) };
        let mut piece = Vec::new();
        let more =
            running.core.replica.snapshot_piece(id, 700, &mut piece).expect("it is in progress");
        file.put(&piece)?;
        if more {
            running.snapshot = Some((id, file));
            return Ok(());
        }
        file.finish(id)?;
        self.snapshots += 1;
        purge(&running.store.storage, &running.store.options)
    }
}

impl Running {
    fn input(&mut self, input: Input<'_>) {
        self.core.step(Moment::START, input, &mut self.out);
        for output in self.out.outputs() {
            if let Output::Append { zxid, range } = output {
                self.batch.add(*zxid, self.out.bytes(range));
            }
        }
        self.out.clear();
    }

    /// Opens a session, and expires all others.
    fn open(&mut self) {
        self.input(Input::Restart);
        for session in self.core.replica.session_views() {
            self.input(Input::Expire(session.id));
        }
        self.input(Input::Accepted { conn: CONN, peer: SocketAddr::from(([127, 0, 0, 1], 7)) });
        let hello = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: 60_000,
            session_id: SessionId::NONE,
            password: Some(&[]),
            read_only: Some(false),
        };
        let mut bytes = Vec::new();
        hello.encode(&mut bytes);
        self.input(Input::Frame { conn: CONN, bytes: &bytes });
    }

    fn send(&mut self, op: OpCode, body: &impl Encode) {
        let mut bytes = Vec::new();
        bytes.put(&RequestHeader { xid: Xid(1), op: op.code() });
        bytes.put(body);
        self.input(Input::Frame { conn: CONN, bytes: &bytes });
    }

    /// Sends a write that succeeds, and returns its zxid, the path and the new data.
    fn write(&mut self, random: &mut Random) -> (Zxid, &'static str, Option<Vec<u8>>) {
        let path = PATHS[random.below(PATHS.len())];
        self.next += 1;
        let mut data = format!("{path} {}", self.next).into_bytes();
        // Some writes are longer than a sector.
        let len = if random.once_in(6) { random.below(2000) } else { random.below(40) };
        data.resize(data.len() + usize::try_from(len).unwrap(), b'.');
        let version = Version::ANY;
        let to = path.into();
        let written = match self.tree.contains_key(path) {
            false => {
                let acl = Some(vec![AclRecord::new(Perms::ALL, "world", "anyone")]);
                let request = CreateRequest { path: to, data: Some(&data), acl, flags: 0 };
                self.send(OpCode::Create, &request);
                Some(data)
            }
            true if random.once_in(4) => {
                self.send(OpCode::Delete, &DeleteRequest { path: to, version });
                None
            }
            true => {
                let request = SetDataRequest { path: to, data: Some(&data), version };
                self.send(OpCode::SetData, &request);
                Some(data)
            }
        };
        match &written {
            Some(data) => _ = self.tree.insert(path, data.clone()),
            None => _ = self.tree.remove(path),
        }
        (self.batch.last().expect("a write is appended"), path, written)
    }
}

#[test]
fn no_acknowledged_write_is_lost_in_a_power_failure() {
    let crashes = scaled(500_u64);
    let first = given_seed().unwrap_or(20_261_120);
    println!("ZNODE_TEST_SEED={first} ZNODE_TEST_SCALE={}", scale());
    let (mut cuts, mut snapshots, mut failures, mut seed) = (0, 0, 0, first);
    while cuts < crashes {
        let mut crashing = Crashing::new(seed, InjectedDiskBug::Nothing);
        for round in 0..60 {
            crashing.round().unwrap_or_else(|why| panic!("seed {seed}, round {round}: {why}"));
        }
        cuts += crashing.cuts;
        snapshots += crashing.snapshots;
        failures += crashing.failures;
        seed += 1;
    }
    println!("{cuts} power failures, {snapshots} snapshots, {failures} disk errors");
    assert!(snapshots > crashes / 20 && failures > crashes / 20, "{snapshots} {failures}");
}

/// Returns the error that the injected bug causes, if any of the first 20 seeds shows it.
fn finds(injected: InjectedDiskBug) -> Option<String> {
    (0..20).find_map(|seed| {
        let mut crashing = Crashing::new(seed, injected);
        (0..40).find_map(|_| crashing.round().err())
    })
}

#[test]
fn crash_test_detects_writes_that_are_acknowledged_before_their_sync() {
    let found = finds(InjectedDiskBug::EarlyAnswer).expect("the bug is detected");
    assert!(found.contains("was acknowledged") || found.contains("does not match"), "{found}");
}

#[test]
fn crash_test_detects_a_folder_that_is_not_synced() {
    let found = finds(InjectedDiskBug::ForgottenFolder).expect("the bug is detected");
    assert!(found.contains("was acknowledged") || found.contains("does not start"), "{found}");
}

/// A killed server, or one whose sync failed, leaves visible writes that may not be on the disk.
/// The next server reads them and continues in another log. If a power failure then removed these
/// writes, the logs would have a gap.
#[test]
fn restarted_server_syncs_earlier_writes_first() {
    for (seed, fails) in (0..60).zip([true, false].into_iter().cycle()) {
        let mut crashing = Crashing::new(seed, InjectedDiskBug::Nothing);
        let mut running = crashing.start().unwrap();
        crashing.writes.push(running.write(&mut crashing.random));
        // The write is one operation, and its sync the next.
        let sync = crashing.disk.operations() + 1;
        let (error_at, power_cut_at) = if fails { (Some(sync), None) } else { (None, Some(sync)) };
        crashing.disk.set_faults(Faults { error_at, power_cut_at, capacity: None });
        crashing.flush(&mut running).unwrap_err();
        crashing.disk.restore_power();

        let mut running = crashing.start().unwrap();
        crashing.writes.push(running.write(&mut crashing.random));
        crashing.flush(&mut running).unwrap();
        crashing.disk.cut_power();
        crashing.start().unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
}

/// Returns a server that has written 12 transactions and was killed.
fn written(seed: u64) -> Crashing {
    let mut crashing = Crashing::new(seed, InjectedDiskBug::Nothing);
    crashing.options.log_size_max = None;
    // The tests load the snapshot again for each change of the log.
    crashing.options.compression = super::Compression::None;
    let mut running = crashing.start().unwrap();
    for _ in 0..12 {
        crashing.writes.push(running.write(&mut crashing.random));
        crashing.flush(&mut running).unwrap();
    }
    running.store.settle().unwrap();
    crashing
}

fn overwrite(disk: &ModelDisk, path: &std::path::Path, bytes: &[u8]) {
    disk.create(path).unwrap().write_at(0, bytes).unwrap();
}

#[test]
fn every_flipped_bit_in_a_log_is_detected() {
    let crashing = written(3);
    let log = file(&crashing.options.log_dir, Kind::Log, Zxid(1));
    let bytes = crashing.disk.read(&log).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    // The small form flips at least one bit of each byte.
    for bit in (0..(used - 32) * 8).step_by(size(7, 1)) {
        let mut bent = bytes.clone();
        bent[bit / 8] ^= 1 << (bit % 8);
        overwrite(&crashing.disk, &log, &bent);
        let refused = load(&crashing.disk, &crashing.options, &Settings::fixed());
        let text = refused.expect_err("the log is damaged").to_string();
        assert!(text.contains("log.1: at offset"), "{text}");
    }
}

/// The log is truncated at every position in its last two writes.
#[test]
fn log_with_a_truncated_end_is_accepted() {
    let mut crashing = written(3);
    let log = file(&crashing.options.log_dir, Kind::Log, Zxid(1));
    let bytes = crashing.disk.read(&log).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    crashing.acknowledged = Zxid(crashing.acknowledged.0 - 2);
    let (base, writes) = (crashing.base.clone(), crashing.writes.clone());
    let mut held = 0;
    // Two transactions. Each has at least 50 bytes, for the header, a path and a digest.
    for len in (used - 32 - 100..=used).rev() {
        overwrite(&crashing.disk, &log, &bytes[..len]);
        let replica = load(&crashing.disk, &crashing.options, &Settings::fixed()).unwrap().replica;
        (crashing.base, crashing.writes) = (base.clone(), writes.clone());
        crashing.compare(&replica).unwrap();
        held = replica.last_processed.0;
    }
    assert!(held < crashing.acknowledged.0 + 2);
}

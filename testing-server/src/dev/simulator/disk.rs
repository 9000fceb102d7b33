//! The disk of a simulated server. Writes take time, and a crash loses writes that are not
//! complete.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use znode::__private::Random;
use znode::__private::proto::Zxid;

use crate::core::Replica;
use crate::core::input::{ConfigKind, EpochKind};
use crate::core::log::record::Logged;
use crate::core::log::snapshot::Snapshot;
use crate::core::settings::Settings;
use crate::ensemble::peer::Epochs;
use crate::ensemble::quorum::{QuorumConfig, Quorums};
use crate::ensemble::zab::history::Entry;

/// A write operation.
#[derive(Debug, Clone)]
pub(super) enum Write {
    Append(Entry),
    Epoch(EpochKind, u32),
    Config(ConfigKind, Box<QuorumConfig>),
    /// Saves a snapshot that replaces all data. The last field contains transactions that are known
    /// to be in the snapshot.
    Snapshot(Zxid, Bytes, Vec<Entry>),
    Truncate(Zxid),
    /// Truncates the log like `Truncate`, then loads all data again.
    Reload(Zxid),
}

/// The data on the disk, and the writes in progress.
#[derive(Debug, Default)]
pub(super) struct Disk {
    pub(super) epochs: Epochs,
    /// The committed configuration of the ensemble, if one was saved, and the last proposed one.
    committed: Option<QuorumConfig>,
    next: Option<QuorumConfig>,
    snapshots: Vec<(Zxid, Bytes)>,
    log: Vec<Entry>,
    /// Transactions in a snapshot that the leader has sent. The logs of other servers may lack
    /// them. If they are committed later, only this list still says what they contain.
    from_leader: Vec<Entry>,
    pub(super) waiting: VecDeque<Write>,
    /// Whether an empty disk has replaced a disk with data, and no snapshot was saved on it yet.
    pub(super) is_lost: bool,
    /// The contents of the lost disks: the zxid of the last snapshot, and the transactions in the
    /// logs.
    held: (Zxid, BTreeSet<Zxid>),
}

impl Disk {
    /// Completes the first write in progress.
    pub(super) fn complete(&mut self) -> Option<Write> {
        let write = self.waiting.pop_front()?;
        self.perform(&write);
        Some(write)
    }

    fn perform(&mut self, write: &Write) {
        match write {
            Write::Append(entry) => self.log.push(entry.clone()),
            Write::Epoch(EpochKind::Accepted, epoch) => self.epochs.accepted = *epoch,
            Write::Epoch(EpochKind::Current, epoch) => self.epochs.current = *epoch,
            Write::Config(ConfigKind::Next, config) => self.next = Some((**config).clone()),
            Write::Config(ConfigKind::Committed, config) => {
                self.committed = Some((**config).clone());
            }
            Write::Snapshot(zxid, bytes, from_leader) => {
                self.snapshots = vec![(*zxid, bytes.clone())];
                self.is_lost = false;
                self.log.clear();
                self.from_leader.clone_from(from_leader);
            }
            Write::Truncate(zxid) | Write::Reload(zxid) => {
                // The transactions before the start of an epoch are committed, so a snapshot at
                // that point remains valid.
                let stays = |at: Zxid| at <= *zxid || at.counter() == 0;
                if self.snapshots.is_empty() || self.snapshots.iter().any(|(at, _)| stays(*at)) {
                    self.log.retain(|entry| entry.zxid <= *zxid);
                    self.snapshots.retain(|(at, _)| stays(*at));
                }
                if self.snapshots.is_empty() {
                    self.from_leader.clear();
                }
            }
        }
    }

    /// Simulates a power failure. A random number of the first writes in progress is still
    /// completed.
    pub(super) fn crash(&mut self, random: &mut Random) {
        let survive = random.below(self.waiting.len() + 1);
        for _ in 0..survive {
            self.complete();
        }
        self.waiting.clear();
    }

    /// Returns the configuration on the disk, or `initial` if none was saved.
    pub(super) fn quorums(&self, initial: &QuorumConfig) -> Quorums {
        let mut quorums = Quorums::new(self.committed.as_ref().unwrap_or(initial).clone());
        if let Some(next) = &self.next {
            _ = quorums.record_proposed(next.clone());
        }
        quorums
    }

    /// Replaces the disk with an empty one.
    pub(super) fn lose(&mut self) {
        let snapshot = self.snapshots.iter().map(|(zxid, _)| *zxid).max();
        let (before, mut log) = std::mem::take(&mut self.held);
        log.extend(self.log.iter().map(|entry| entry.zxid));
        let held = (snapshot.unwrap_or_default().max(before), log);
        *self = Self { held, is_lost: true, ..Self::default() };
    }

    /// Returns whether a transaction was ever on this disk, or on a disk that was lost.
    pub(super) fn held(&self, zxid: Zxid) -> bool {
        self.holds(zxid) || self.held.0 >= zxid || self.held.1.contains(&zxid)
    }

    /// Returns the transactions in the log.
    pub(super) fn logged(&self) -> impl Iterator<Item = Zxid> {
        self.log.iter().map(|entry| entry.zxid)
    }

    /// Returns whether the disk still has a transaction after a crash.
    pub(super) fn holds(&self, zxid: Zxid) -> bool {
        self.snapshots.iter().any(|(at, _)| *at >= zxid)
            || self.log.iter().any(|entry| entry.zxid == zxid)
    }

    /// Returns whether the disk has no data after `zxid`. This is false if every snapshot is newer.
    pub(super) fn is_truncated(&self, zxid: Zxid) -> bool {
        self.snapshots.iter().all(|(at, _)| *at <= zxid || at.counter() == 0)
    }

    /// Saves a snapshot without delay.
    pub(super) fn save(&mut self, zxid: Zxid, bytes: Bytes) {
        self.snapshots.push((zxid, bytes));
    }

    /// Deletes all snapshots except the newest, and the transactions that it contains from the log.
    pub(super) fn purge(&mut self) {
        if let Some(newest) = self.snapshots.pop() {
            self.log.retain(|entry| entry.zxid > newest.0);
            self.snapshots = vec![newest];
        }
    }

    /// Returns the transactions after `zxid` that are in the log, or that are known to be in a
    /// snapshot.
    pub(super) fn after(&self, zxid: Zxid) -> impl Iterator<Item = &Entry> {
        let first = self.log.first().map_or(Zxid(i64::MAX), |entry| entry.zxid);
        let from_leader = self.from_leader.iter().filter(move |entry| entry.zxid < first);
        from_leader.chain(&self.log).filter(move |entry| entry.zxid > zxid)
    }

    /// Returns the zxid of the newest snapshot, and the logged transactions after it.
    pub(super) fn recent(&self) -> (Zxid, Vec<Entry>) {
        let base = self.snapshots.last().map_or(Zxid::ZERO, |(zxid, _)| *zxid);
        (base, self.log.iter().filter(|entry| entry.zxid > base).cloned().collect())
    }

    /// Restores a server and its epochs from the data on the disk.
    pub(super) fn load(&self, settings: &Settings) -> (Replica, Epochs) {
        let mut replica = match self.snapshots.last() {
            None => Replica::new(settings.clone()),
            Some((zxid, bytes)) => {
                let snapshot = Snapshot::read(bytes).expect("the disk has a valid snapshot");
                Replica::from_snapshot(settings.clone(), &snapshot, *zxid)
                    .expect("the disk has a valid snapshot")
            }
        };
        for entry in &self.log {
            if entry.zxid > replica.last_processed {
                let logged = Logged::read(&entry.bytes).expect("the log has valid transactions");
                replica.replay(&logged);
            }
        }
        let epochs = self.epochs.with_log(replica.last_processed);
        (replica, epochs)
    }
}

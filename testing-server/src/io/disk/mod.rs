//! Files of a server. The server core treats the disk as a peer: it sends transactions, and the
//! disk reports which of them are stored.
//!
//! | module | what it contains |
//! |---|---|
//! | [`storage`] | file operations, on a real or a simulated disk |
//! | [`directory`] | the names of data files |
//! | [`lock`] | the lock that keeps a second server away |
//! | [`load`] | loading the data at the start |
//! | [`log_file`], [`snapshot_file`] | writing a log or a snapshot |
//! | [`history`] | epochs, truncation and replacement of the history, for ensembles |
//! | [`config_file`] | the members of the ensemble, beside the `zoo.cfg` |
//! | [`store`] | appending transactions, and starting new logs |
//! | [`writer`] | the thread that writes |
//!
//! The engine adds transactions to a queue without waiting. The writer takes all of them, appends
//! them to the log, syncs once, and reports the last transaction. So one sync covers all writes
//! that arrived during the previous sync.
//!
//! After a failed write or sync, the content of the disk is unknown. Retrying is not safe, since a
//! second sync can succeed although the data is lost. So the server acknowledges nothing more,
//! closes every connection, and stops.

pub(crate) mod config_file;
pub(crate) mod directory;
pub(crate) mod history;
pub(crate) mod load;
pub(crate) mod lock;
mod log_file;
pub(crate) mod snapshot_file;
pub(crate) mod storage;
pub(crate) mod store;
mod writer;

#[cfg(test)]
mod crash_tests;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{io, mem};

use tokio::sync::oneshot;
use znode::__private::proto::Zxid;

use super::engine::Shared;
use crate::core::input::{ConfigKind, EpochKind};
use crate::core::outbox::{Outbox, Output};
use crate::core::snapshots::SnapshotId;
use crate::ensemble::quorum::QuorumConfig;
use config_file::ConfigFile;
use lock::{DirectoryLock, LockHolder};
use storage::DiskFaults;
use store::Batch;
use writer::Writer;

/// The compression of snapshots: `snapshot.compression.method`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Compression {
    /// No compression.
    None,
    /// A gzip stream.
    Gzip,
    /// Apache's servers can use this compression. This server cannot.
    Snappy,
}

/// The settings for the files of a server.
#[derive(Debug, Clone)]
pub(crate) struct DiskOptions {
    /// The directory for snapshots. They are in its subfolder `version-2`.
    pub(crate) data_dir: PathBuf,
    /// The directory for logs, with the same subfolder.
    pub(crate) log_dir: PathBuf,
    /// Whether writes are synced before they are acknowledged.
    pub(crate) force_sync: bool,
    /// The number of transactions after which a snapshot is taken. The actual number is between
    /// half of this value and this value.
    pub(crate) snap_count: u32,
    /// The number of bytes by which a log is extended at a time.
    pub(crate) preallocate: u64,
    /// The number of logged bytes after which a snapshot is also taken. The actual number varies as
    /// for `snap_count`.
    pub(crate) snap_size: Option<u64>,
    /// The length after which a new log is started: `txnLogSizeLimitInKb`. The default is 48 MiB.
    pub(crate) log_size_max: Option<u64>,
    /// A sync that takes longer than this is logged as a warning.
    pub(crate) sync_warning: Duration,
    /// The compression of new snapshots.
    pub(crate) compression: Compression,
    /// The number of snapshots to keep, or `None` to keep all.
    pub(crate) snapshots_kept: Option<usize>,
    /// The interval at which old files are deleted. If `None`, they are deleted after each
    /// snapshot.
    pub(crate) purge_interval: Option<Duration>,
    /// Whether the server starts from logs without a snapshot.
    pub(crate) trust_empty: bool,
    /// Whether missing directories are created: `datadir.autocreate`.
    pub(crate) make_folders: bool,
    /// Whether a server without files assumes that it is new: `db.autocreate`. Otherwise, a file
    /// `initialize` must say so.
    pub(crate) trust_missing: bool,
    /// The location of the members of the ensemble, if the server stores them.
    pub(crate) config_file: Option<ConfigFile>,
    /// The disk faults that a test injects.
    pub(crate) faults: Arc<DiskFaults>,
    /// A bug that tests must detect.
    #[cfg(test)]
    pub(crate) injected: InjectedDiskBug,
}

/// How long a sync of the transaction log has taken.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SyncTime {
    pub(crate) took: Duration,
    /// Whether the sync took so long that a warning was logged.
    pub(crate) is_slow: bool,
}

/// Bugs that tests must detect.
#[cfg(test)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InjectedDiskBug {
    Nothing,
    /// A write is acknowledged before it is synced.
    EarlyAnswer,
    /// The name of a new log is not synced.
    ForgottenFolder,
}

impl DiskOptions {
    /// Creates options with Apache's defaults, and with logs and snapshots in one directory.
    pub(crate) fn new(data_dir: PathBuf) -> Self {
        Self {
            log_dir: data_dir.clone(),
            data_dir,
            force_sync: true,
            snap_count: 100_000,
            preallocate: 64 * 1024 * 1024,
            snap_size: Some(4 * 1024 * 1024 * 1024),
            log_size_max: None,
            sync_warning: Duration::from_secs(1),
            compression: Compression::None,
            snapshots_kept: None,
            purge_interval: None,
            trust_empty: false,
            make_folders: true,
            trust_missing: true,
            config_file: None,
            faults: Arc::default(),
            #[cfg(test)]
            injected: InjectedDiskBug::Nothing,
        }
    }
}

/// The engine's end of the queue to the writer thread. When this value is dropped, the writer
/// completes all queued work and ends.
#[derive(Debug)]
pub(crate) struct Disk {
    queue: Arc<Queue>,
    /// Whether something was added to the queue since the writer was last woken.
    needs_wake: bool,
    /// The number of transactions that were applied since the last snapshot.
    since_snapshot: u64,
    /// The number of transactions after which the next snapshot is due.
    snapshot_due: u64,
    /// The number of bytes that were queued for the log since the last snapshot.
    size: u64,
    /// The number of bytes after which the next snapshot is due.
    size_due: Option<u64>,
    /// Completes when the writer has ended.
    ended: Option<oneshot::Receiver<()>>,
    _writer: LockHolder,
}

/// The work for the writer.
#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    has_work: Condvar,
    /// Whether a snapshot is being written.
    snapshot_busy: AtomicBool,
}

/// All work that is waiting. The writer takes it as one batch.
#[derive(Debug, Default)]
struct Waiting {
    ops: VecDeque<DiskOp>,
    /// A snapshot to write. The transactions in this batch start a new log.
    snapshot: Option<SnapshotId>,
    /// Whether no more work will be added.
    closing: bool,
    /// Whether the writer must stop without writing anything more, not even the end of the log.
    abandoned: bool,
}

/// One piece of work. The order of the queue is kept.
#[derive(Debug)]
enum DiskOp {
    /// Appends transactions to the log.
    Txns(Batch),
    /// Stores an epoch.
    Epoch(EpochKind, u32),
    /// Stores a configuration.
    Config(ConfigKind, Box<QuorumConfig>),
    /// Removes all transactions after this one.
    Truncate(Zxid),
    /// Replaces all data with a snapshot of another server, which ends with this transaction.
    Replace(Zxid, Vec<u8>),
    /// Removes all transactions after this one, and loads the data again.
    Reload(Zxid),
}

/// What the writer does next.
#[derive(Debug)]
enum Work {
    Write(Waiting),
    /// A task whose time has come, such as deleting old files.
    Due,
    /// The writer completes the log and ends.
    End,
    /// The writer ends at once.
    Abort,
}

impl Waiting {
    fn is_empty(&self) -> bool {
        self.ops.is_empty() && self.snapshot.is_none()
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the writer must stop without writing anything more.
    fn is_abandoned(&self) -> bool {
        self.lock().abandoned
    }

    /// Waits until there is something to write, or until `due`.
    #[expect(clippy::disallowed_methods, reason = "the disk must not depend on a paused clock")]
    fn take(&self, due: Option<Instant>) -> Work {
        let is_idle = |waiting: &mut Waiting| waiting.is_empty() && !waiting.closing;
        let mut waiting = match due {
            None => self
                .has_work
                .wait_while(self.lock(), is_idle)
                .unwrap_or_else(PoisonError::into_inner),
            Some(due) => {
                let timeout = due.saturating_duration_since(Instant::now());
                let woken = self.has_work.wait_timeout_while(self.lock(), timeout, is_idle);
                woken.unwrap_or_else(PoisonError::into_inner).0
            }
        };

        if waiting.abandoned {
            return Work::Abort;
        }
        let closing = waiting.closing;
        match (waiting.is_empty(), closing) {
            (false, _) => {
                Work::Write(mem::replace(&mut *waiting, Waiting { closing, ..Waiting::default() }))
            }
            (true, true) => Work::End,
            (true, false) => Work::Due,
        }
    }
}

impl Disk {
    /// Starts the writer, which reports to `shared`. `replayed` is the number of transactions in
    /// the logs after the newest snapshot. The writer holds the directory lock until it ends.
    pub(crate) fn start(
        options: DiskOptions,
        lock: DirectoryLock,
        seed: u64,
        replayed: u64,
        shared: Weak<Shared>,
    ) -> io::Result<Self> {
        let queue = Arc::new(Queue::default());
        let (report_ended, ended) = oneshot::channel();
        let snapshot_due = due(u64::from(options.snap_count), seed);
        let size_due = options.snap_size.map(|size| due(size, seed));

        let dirs = [options.data_dir.clone(), options.log_dir.clone()];
        let writer = Writer::new(options, Arc::clone(&queue), shared);
        let thread = std::thread::Builder::new().name("znode-disk".to_owned()).spawn(move || {
            writer.run();
            drop(lock);
            // The receiver may be dropped already.
            let _ = report_ended.send(());
        });
        let thread = thread.map_err(|error| {
            io::Error::new(error.kind(), format!("cannot start a thread for the disk: {error}"))
        })?;

        Ok(Self {
            queue,
            needs_wake: false,
            since_snapshot: replayed,
            snapshot_due,
            size: 0,
            size_due,
            ended: Some(ended),
            _writer: LockHolder::new(dirs, thread),
        })
    }

    /// Adds a transaction to the queue. [`wake_writer`](Self::wake_writer) wakes the writer.
    fn append(&mut self, zxid: Zxid, entry: &[u8]) {
        let mut waiting = self.queue.lock();
        match waiting.ops.back_mut() {
            Some(DiskOp::Txns(batch)) => _ = batch.add(zxid, entry),
            _ => {
                let mut batch = Batch::default();
                batch.add(zxid, entry);
                waiting.ops.push_back(DiskOp::Txns(batch));
            }
        }
        drop(waiting);
        self.size += entry.len() as u64;
        self.needs_wake = true;
    }

    /// Adds the output of the server core to the queue, if it concerns the disk.
    pub(super) fn enqueue(&mut self, output: &Output, outbox: &Outbox) {
        let op = match output {
            Output::Append { zxid, range } => return self.append(*zxid, outbox.bytes(range)),
            Output::SaveEpoch { kind, epoch } => DiskOp::Epoch(*kind, *epoch),
            Output::SaveConfig { kind, config } => DiskOp::Config(*kind, config.clone()),
            Output::SaveSnapshot { zxid, range } => {
                self.since_snapshot = 0;
                self.size = 0;
                DiskOp::Replace(*zxid, outbox.bytes(range).to_vec())
            }
            Output::Truncate { zxid } => DiskOp::Truncate(*zxid),
            Output::Reload { zxid } => DiskOp::Reload(*zxid),
            // These outputs do not concern the disk.
            Output::Send { .. }
            | Output::SendSnapshot { .. }
            | Output::Close { .. }
            | Output::Dial { .. }
            | Output::Listen { .. }
            | Output::Move { .. }
            | Output::MoveClients { .. }
            | Output::Halt { .. } => return,
        };

        self.queue.lock().ops.push_back(op);
        self.needs_wake = true;
    }

    /// Wakes the writer if something was added to the queue.
    pub(super) fn wake_writer(&mut self) {
        if mem::take(&mut self.needs_wake) {
            self.queue.has_work.notify_one();
        }
    }

    /// Counts applied transactions. Returns whether a snapshot is due.
    pub(super) fn applied(&mut self, count: u64) -> bool {
        self.since_snapshot += count;
        let is_due = self.since_snapshot >= self.snapshot_due
            || self.size_due.is_some_and(|due| self.size >= due);
        is_due && !self.is_saving()
    }

    /// Returns whether a snapshot is being written or waits in the queue.
    pub(super) fn is_saving(&self) -> bool {
        self.queue.snapshot_busy.load(Ordering::Acquire)
    }

    /// Adds a snapshot to the queue. A new log starts after it.
    pub(super) fn save_snapshot(&mut self, id: SnapshotId) {
        self.since_snapshot = 0;
        self.size = 0;
        self.queue.snapshot_busy.store(true, Ordering::Release);
        self.queue.lock().snapshot = Some(id);
        self.needs_wake = true;
    }

    /// Discards the queue and all later work. The writer stops without completing the log.
    pub(super) fn abandon(&mut self) {
        let mut waiting = self.queue.lock();
        *waiting = Waiting { closing: true, abandoned: true, ..Waiting::default() };
        drop(waiting);
        self.queue.has_work.notify_one();
    }

    /// Lets the writer complete its work. The returned receiver completes when the writer has
    /// ended.
    pub(super) fn close(mut self) -> Option<oneshot::Receiver<()>> {
        self.ended.take()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.queue.lock().closing = true;
        self.queue.has_work.notify_one();
    }
}

/// Returns a number between half of `count` and `count`, so that the servers of an ensemble do not
/// all take a snapshot at the same time.
fn due(count: u64, seed: u64) -> u64 {
    let half = count.max(2) / 2;
    half + 1 + seed % half
}

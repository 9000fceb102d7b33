//! The thread that writes to the disk. It takes all queued transactions, syncs once, and reports
//! the result.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use znode::__private::proto::Zxid;

use super::directory::purge;
use super::load::load;
use super::snapshot_file::SnapshotFile;
use super::storage::{Files, Storage};
use super::store::Store;
use super::{DiskOp, DiskOptions, Queue, Work};
use super::{config_file, history};
use crate::core::input::Input;
use crate::core::snapshots::{PIECE_LEN, SnapshotId};
use crate::io::engine::Shared;

/// The maximum pause of the snapshot thread after each part. Without a maximum, a slow disk would
/// cause long pauses.
const REST_MAX: Duration = Duration::from_millis(50);

/// How long the writer must be idle before it marks the end of the synced data. If more is written
/// before that, the next write contains the mark.
const SETTLE_AFTER: Duration = Duration::from_millis(100);

/// The state of the thread.
pub(super) struct Writer {
    store: Store<Files>,
    queue: Arc<Queue>,
    shared: Weak<Shared>,
    /// The thread that writes a snapshot, if there is one.
    snapshot: Option<JoinHandle<()>>,
    /// The thread that deletes old files, if there is one.
    purge: Option<JoinHandle<()>>,
    /// When old files are deleted next, if that happens at an interval.
    purge_due: Option<Instant>,
    /// When to mark the end of the synced data, unless more is written before.
    settle_due: Option<Instant>,
}

impl Writer {
    pub(super) fn new(options: DiskOptions, queue: Arc<Queue>, shared: Weak<Shared>) -> Self {
        let purge_due = options.purge_interval.map(|_| now());
        let store = Store::new(Files::new(&options.faults), options);
        Self { store, queue, shared, snapshot: None, purge: None, purge_due, settle_due: None }
    }

    /// Writes until the queue is closed or an error occurs.
    pub(super) fn run(mut self) {
        if let Err(error) = self.work() {
            self.report(|shared| shared.disk_failed(error));
        }
        self.join_threads();
    }

    fn work(&mut self) -> io::Result<()> {
        loop {
            let due = [self.purge_due, self.settle_due].into_iter().flatten().min();
            let mut batch = match self.queue.take(due) {
                Work::Write(batch) => batch,
                Work::Due => {
                    self.run_due_tasks()?;
                    continue;
                }
                Work::End => return self.store.roll(),
                Work::Abort => return Ok(()),
            };

            if let Some(id) = batch.snapshot.take() {
                self.store.roll()?;
                self.save_snapshot(id)?;
            }
            for op in batch.ops {
                if self.queue.is_abandoned() {
                    return Ok(());
                }
                self.execute(op)?;
            }
            self.settle_due = now().checked_add(SETTLE_AFTER);
        }
    }

    fn execute(&mut self, op: DiskOp) -> io::Result<()> {
        let Self { store, shared, .. } = self;
        match op {
            DiskOp::Txns(txns) => store.write(&txns, |zxid, sync| {
                if let Some(shared) = shared.upgrade() {
                    shared.persisted(zxid, sync);
                }
            }),
            DiskOp::Epoch(kind, epoch) => {
                history::save_epoch(&store.storage, &store.options, kind, epoch)?;
                self.report(|shared| shared.run([Input::EpochSaved { kind, epoch }]));
                Ok(())
            }
            DiskOp::Config(kind, config) => {
                config_file::save(&store.storage, &store.options, kind, &config)
            }
            // If the history cannot be truncated, the leader sends a snapshot next, which replaces
            // all data.
            DiskOp::Truncate(zxid) => self.truncate(zxid).map(drop),
            DiskOp::Replace(zxid, snapshot) => {
                self.close_files()?;
                let Store { storage, options, .. } = &self.store;
                history::replace(storage, options, zxid, &snapshot)
            }
            DiskOp::Reload(zxid) => self.reload(zxid),
        }
    }

    /// Truncates the history after `zxid`, and gives the server the data that the files then have.
    fn reload(&mut self, zxid: Zxid) -> io::Result<()> {
        let is_truncated = self.truncate(zxid)?;
        let Some(shared) = self.shared.upgrade() else { return Ok(()) };
        if !is_truncated {
            shared.reloaded(None);
            return Ok(());
        }

        let settings = shared.lock().core.replica.settings.clone();
        let Store { storage, options, .. } = &self.store;
        let loaded = load(storage, options, &settings)?;
        shared.reloaded(loaded.is_trusted.then_some(loaded.replica));
        Ok(())
    }

    fn truncate(&mut self, zxid: Zxid) -> io::Result<bool> {
        self.close_files()?;
        history::truncate(&self.store.storage, &self.store.options, zxid)
    }

    /// Closes all files: waits for the other threads, and completes the log.
    fn close_files(&mut self) -> io::Result<()> {
        self.join_threads();
        self.store.roll()
    }

    /// Reports to the server, unless it has been dropped.
    fn report(&self, what: impl FnOnce(&Shared)) {
        if let Some(shared) = self.shared.upgrade() {
            what(&shared);
        }
    }

    fn run_due_tasks(&mut self) -> io::Result<()> {
        let now = now();
        if self.settle_due.is_some_and(|due| due <= now) {
            self.settle_due = None;
            self.store.settle()?;
        }
        if self.purge_due.is_some_and(|due| due <= now) {
            let interval = self.store.options.purge_interval;
            self.purge_due = interval.and_then(|interval| now.checked_add(interval));
            self.start_purge();
        }
        Ok(())
    }

    /// Deletes old files in a separate thread, unless it is still running. To find out which
    /// snapshots are complete, it may have to decompress gigabytes.
    fn start_purge(&mut self) {
        if self.purge.as_ref().is_some_and(|purge| !purge.is_finished()) {
            return;
        }
        let storage = self.store.storage.clone();
        let options = self.store.options.clone();
        let delete = move || log_purge(purge(&storage, &options));
        match std::thread::Builder::new().name("znode-purge".to_owned()).spawn(delete) {
            Ok(thread) => self.purge = Some(thread),
            Err(error) => log_purge(Err(error)),
        }
    }

    /// Waits for the threads that use the files.
    fn join_threads(&mut self) {
        self.join_snapshot();
        if let Some(purge) = self.purge.take() {
            // The thread has already printed its panic.
            let _ = purge.join();
        }
    }

    fn join_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            // The thread has already printed its panic.
            let _ = snapshot.join();
        }
    }

    /// Writes a snapshot in a separate thread, so that transactions can be logged meanwhile.
    fn save_snapshot(&mut self, id: SnapshotId) -> io::Result<()> {
        self.join_snapshot();

        let options = self.store.options.clone();
        let shared = Weak::clone(&self.shared);
        let storage = self.store.storage.clone();
        let queue = Arc::clone(&self.queue);
        let save = move || {
            let saved = save(&shared, &storage, &options, id);
            queue.snapshot_busy.store(false, Ordering::Release);
            if let (Err(error), Some(shared)) = (saved, shared.upgrade()) {
                shared.disk_failed(error);
            }
        };

        let thread = std::thread::Builder::new().name("znode-snapshot".to_owned()).spawn(save)?;
        self.snapshot = Some(thread);
        Ok(())
    }
}

/// Copies a snapshot from the server core and writes it, part by part.
fn save(
    shared: &Weak<Shared>,
    storage: &impl Storage,
    options: &DiskOptions,
    id: SnapshotId,
) -> io::Result<()> {
    let started = now();
    let mut file = SnapshotFile::create(storage, options, id.zxid)?;
    let mut piece = Vec::new();

    loop {
        piece.clear();
        let piece_started = now();
        // Stop if the server was dropped, or has restarted and discarded the snapshot.
        let Some(shared) = shared.upgrade() else { return Ok(()) };
        let has_more = shared.lock().core.replica.snapshot_piece(id, PIECE_LEN, &mut piece);
        drop(shared);
        let Some(has_more) = has_more else { return Ok(()) };

        file.put(&piece)?;
        if !has_more {
            break;
        }
        pause(piece_started.elapsed());
    }

    let len = file.finish(id)?;
    let took = started.elapsed();
    tracing::info!(zxid = %id.zxid, bytes = len, ?took, "snapshot written");
    if let Some(shared) = shared.upgrade() {
        shared.lock().core.replica.stats.snapshots.note_time(took);
    }

    // Without a schedule for it, old files are deleted after each snapshot.
    if options.purge_interval.is_none() {
        log_purge(purge(storage, options));
    }
    Ok(())
}

/// Logs that old files could not be deleted. They only use space, so the server continues.
fn log_purge(outcome: io::Result<()>) {
    if let Err(error) = outcome {
        tracing::warn!(
            %error,
            "cannot delete old snapshots and transaction logs; retrying at the next purge"
        );
    }
}

/// Pauses for as long as the last part took. No client waits for the snapshot, but writes need the
/// processor and the disk.
#[expect(clippy::disallowed_methods, reason = "the thread is there for the snapshot alone")]
fn pause(worked: Duration) {
    std::thread::sleep(worked.min(REST_MAX));
}

#[expect(clippy::disallowed_methods, reason = "the disk must not depend on a paused clock")]
fn now() -> Instant {
    Instant::now()
}

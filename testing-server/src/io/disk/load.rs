//! Loads the data at the start: the newest snapshot that can be read, and all later transactions in
//! the logs.

use std::io;
use std::path::Path;

use bytes::Bytes;
use znode::__private::proto::Zxid;

use super::directory::{
    DataFileName, Kind, at, files, folder, forget_initial, is_initial, prepare, purge, sync_folder,
    unusable,
};
use super::snapshot_file::{self, SnapshotFile};
use super::storage::{Storage, StoredFile as _};
use super::{Compression, DiskOptions};
use crate::core::Replica;
use crate::core::log::record::{Body, Logged};
use crate::core::log::snapshot::Snapshot;
use crate::core::log::txn_log::{FILE_HEADER, HEADER_LEN, LogReader, Next, put_mark};
use crate::core::settings::Settings;
use crate::ensemble::zab::history::{CommittedLog, Entry, can_follow};

/// The maximum number of snapshots that are tried.
const SNAPSHOTS_TRIED_MAX: usize = 100;

/// What an operator can do if the server does not start because its data is damaged.
pub(super) const REPLACE_DATA: &str = "restore a backup or, in an ensemble, move the version-2 \
                                       directories away to get the leader's data";

/// The data that was loaded from the files.
#[derive(Debug)]
pub(crate) struct Loaded {
    /// The tree and the sessions.
    pub(crate) replica: Replica,
    /// Whether the data includes everything that the server has acknowledged. This is unknown if
    /// files that should exist are missing.
    pub(crate) is_trusted: bool,
    /// The number of transactions that were read from logs.
    pub(crate) replayed: u64,
    /// The newest transactions from the logs, which a leader sends to learners that lack them.
    pub(crate) committed_log: CommittedLog,
    /// The first transaction after the last gap in the logs, if there is a gap.
    pub(super) after_gap: Option<Zxid>,
}

/// Loads the files of a server. If there is no data, and that is allowed, this creates the first
/// snapshot. An incomplete write at the end of the last log is removed.
///
/// If the disk is full, this deletes old files first, provided that the options allow it. Otherwise
/// a server that has filled its disk could not start, and would never delete them.
///
/// # Errors
/// A file cannot be read or written, or acknowledged transactions are missing or damaged. The error
/// names the file, the position and the problem.
pub(crate) fn load(
    storage: &impl Storage,
    options: &DiskOptions,
    settings: &Settings,
) -> io::Result<Loaded> {
    match load_files(storage, options, settings) {
        Err(error) if is_full(&error) && options.snapshots_kept.is_some() => {
            tracing::warn!(
                %error,
                "the disk is full; deleting old snapshots and transaction logs before the start"
            );
            // If nothing can be deleted, the server does not start because the disk is full.
            purge(storage, options).map_err(|_| error)?;
            load_files(storage, options, settings)
        }
        loaded => loaded,
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn load_files(
    storage: &impl Storage,
    options: &DiskOptions,
    settings: &Settings,
) -> io::Result<Loaded> {
    prepare(storage, options)?;
    let snapshots = files(storage, &options.data_dir, Kind::Snapshot)?;
    let logs = files(storage, &options.log_dir, Kind::Log)?;
    check_places(storage, options)?;

    let (replica, is_trusted) = match newest(storage, settings, &snapshots)? {
        Some(replica) => (replica, true),
        None => empty(storage, options, settings, &logs)?,
    };
    // This must come last. After a crash before this point, the server must still count as new.
    forget_initial(storage, options)?;

    let committed_log =
        CommittedLog::new(replica.last_processed, settings.rules.committed_log_count_max());
    let mut loaded = Loaded { replica, is_trusted, replayed: 0, committed_log, after_gap: None };

    // The replay begins with the log that can contain the first transaction after the snapshot.
    let next = Zxid(loaded.replica.last_processed.0 + 1);
    let first = logs.iter().rposition(|log| log.zxid <= next).unwrap_or(0);
    for (i, log) in logs.iter().enumerate().skip(first) {
        let is_last = i + 1 == logs.len();
        loaded.replay(storage, &log.path, is_last)?;
    }

    // The names of these files may not be synced yet.
    for dir in [&options.data_dir, &options.log_dir] {
        sync_folder(storage, &folder(dir))?;
    }
    loaded.log_result(options);
    Ok(loaded)
}

impl Loaded {
    /// Logs each reason to doubt the loaded data, and then what was loaded.
    fn log_result(&mut self, options: &DiskOptions) {
        let replica = &mut self.replica;
        if let Some(zxid) = replica.digests.awaited() {
            tracing::warn!(
                %zxid,
                "the data may be inconsistent: the snapshot requires the transaction log up to \
                 this zxid, but the log ends earlier; starting anyway; if log files were deleted, \
                 restore them"
            );
        }
        if let Some(zxid) = replica.digests.take_mismatch() {
            let count = replica.stats.digest_mismatches;
            tracing::error!(
                %zxid,
                mismatches = count,
                "digest mismatch: the loaded data may be wrong; starting anyway; in an ensemble, \
                 stop the server, move its folders version-2 away, and start it again to get the \
                 leader's data"
            );
        }
        if let Some(zxid) = self.after_gap {
            tracing::error!(
                %zxid,
                "transactions directly before this zxid are missing; starting anyway; in an \
                 ensemble, stop the server, move its folders version-2 away, and start it again to \
                 get the leader's data"
            );
        }

        if self.replica.last_processed == Zxid::ZERO {
            tracing::info!(path = %options.data_dir.display(), "starting without stored data");
            return;
        }
        tracing::info!(
            path = %options.data_dir.display(),
            last_zxid = %self.replica.last_processed,
            replayed_transactions = self.replayed,
            "data loaded from the newest snapshot and the transaction log"
        );
    }
}

/// Checks that all files are in the right directory. They can be in the wrong one if the
/// configuration was different when they were written.
fn check_places(storage: &impl Storage, options: &DiskOptions) -> io::Result<()> {
    if options.data_dir == options.log_dir {
        return Ok(());
    }
    let mut misplaced = files(storage, &options.data_dir, Kind::Log)?;
    misplaced.append(&mut files(storage, &options.log_dir, Kind::Snapshot)?);
    match misplaced.first() {
        Some(DataFileName { path, .. }) => Err(unusable(
            path,
            "the file is in the wrong directory: transaction logs must be in dataLogDir, snapshots \
             in dataDir",
        )),
        None => Ok(()),
    }
}

/// Loads the newest snapshot that can be read. Returns `None` if there is no snapshot.
fn newest(
    storage: &impl Storage,
    settings: &Settings,
    snapshots: &[DataFileName],
) -> io::Result<Option<Replica>> {
    let mut first_error = None;
    for DataFileName { zxid, compression, path } in snapshots.iter().rev().take(SNAPSHOTS_TRIED_MAX)
    {
        // An IO error stops the start. Only unusable content leads to an older snapshot.
        let stored = storage.read(path).map_err(|error| at(path, &error))?;
        let replica = snapshot_file::decompress(stored, *compression).and_then(|bytes| {
            let snapshot = Snapshot::read(&bytes).map_err(|damage| damage.to_string())?;
            // A snapshot that was written while the server was running may contain later
            // transactions, but must not lack any.
            if let Some(last) = snapshot.last_processed.filter(|last| last < zxid) {
                let why = "but its file name contains a later zxid";
                return Err(format!("the snapshot ends with transaction {last}, {why}"));
            }
            Replica::from_snapshot(settings.clone(), &snapshot, *zxid)
        });

        match replica {
            Ok(replica) => return Ok(Some(replica)),
            Err(why) => {
                let error = unusable(path, &why);
                tracing::warn!(%error, "cannot read a snapshot; trying the previous snapshot");
                first_error.get_or_insert_with(|| match compression {
                    // This error already says what to do.
                    Compression::Snappy => error,
                    Compression::None | Compression::Gzip => {
                        damaged(path, format_args!("{why}; there is no other readable snapshot"))
                    }
                });
            }
        }
    }
    first_error.map_or(Ok(None), Err)
}

/// Returns the error for a file whose damage prevents the start.
fn damaged(path: &Path, why: impl std::fmt::Display) -> io::Error {
    unusable(path, format_args!("{why}; {REPLACE_DATA}"))
}

/// Creates a server core without data, if there are no logs either. Also returns whether it is
/// certain that the server never had data.
fn empty(
    storage: &impl Storage,
    options: &DiskOptions,
    settings: &Settings,
    logs: &[DataFileName],
) -> io::Result<(Replica, bool)> {
    let mut has_transactions = false;
    for DataFileName { path, .. } in logs {
        let bytes = storage.read(path).map_err(|error| at(path, &error))?;
        let mut reader = LogReader::new(&bytes).map_err(|damage| damaged(path, damage))?;
        let found = reader.next().map_err(|damage| damaged(path, damage))?;
        if matches!(found, Next::Entry(_)) && !options.trust_empty {
            let why = "the log contains transactions, but there is no snapshot: restore the \
                       missing files, or set snapshot.trust.empty=true to start without a snapshot";
            return Err(unusable(path, why));
        }
        has_transactions |= matches!(found, Next::Entry(_));
    }

    let mut replica = Replica::new(settings.clone());
    if !has_transactions && !options.trust_missing && !is_initial(storage, options)? {
        return Ok((replica, false));
    }

    // An empty snapshot is stored, because a start refuses transactions without a snapshot.
    let id = replica.begin_snapshot();
    let mut file = SnapshotFile::create(storage, options, id.zxid)?;
    let mut bytes = Vec::new();
    while replica.snapshot_piece(id, usize::MAX / 2, &mut bytes) == Some(true) {}
    file.put(&bytes)?;
    file.finish(id)?;
    Ok((replica, true))
}

impl Loaded {
    /// Applies the transactions of one log.
    fn replay(&mut self, storage: &impl Storage, path: &Path, is_last: bool) -> io::Result<()> {
        let mut bytes = storage.read(path).map_err(|error| at(path, &error))?;
        let mut reader = LogReader::new(&bytes).map_err(|damage| damaged(path, damage))?;

        let mut previous = None;
        let torn = loop {
            let offset = reader.offset();
            match reader.next().map_err(|damage| damaged(path, damage))? {
                Next::Entry(entry) => {
                    let zxid = self
                        .replay_entry(entry, previous)
                        .map_err(|why| damaged(path, format_args!("at offset {offset}: {why}")))?;
                    previous = Some(zxid);
                }
                Next::End => break None,
                Next::Torn(damage) => break Some(damage),
            }
        };
        if !is_last {
            // If transactions are missing before the next log, replaying that log fails.
            return Ok(());
        }

        if let Some(damage) = &torn {
            tracing::warn!(
                path = %path.display(),
                error = %damage,
                "removing the last, unfinished write from the transaction log"
            );
        }

        let end = reader.offset();
        let is_synced = reader.is_synced();
        match previous {
            // The log has no transaction.
            None => storage.remove(path).map_err(|error| at(path, &error)),
            Some(_) if torn.is_none() && is_synced => Ok(()),
            // The log is written again, so that all transactions which this server has applied are
            // synced.
            Some(_) => {
                bytes.truncate(end);
                rewrite_log(storage, path, bytes)
            }
        }
    }

    /// Applies a transaction, and returns its zxid. `previous` is the one before it in its log.
    fn replay_entry(&mut self, entry: &[u8], previous: Option<Zxid>) -> Result<Zxid, String> {
        let logged = Logged::read(entry);
        let logged = logged.map_err(|error| format!("cannot decode a transaction: {error}"))?;
        let zxid = logged.header.zxid;
        let last = self.replica.last_processed;

        // Apache's server logs a request that it cannot decode as an error with the zxid of the
        // last transaction.
        if previous == Some(zxid) && matches!(logged.body, Body::Error(_)) {
            return Ok(zxid);
        }
        if let Some(previous) = previous.filter(|previous| *previous >= zxid) {
            return Err(format!(
                "transaction {zxid} follows {previous}: the log repeats or reorders transactions"
            ));
        }

        // The data already contains this transaction.
        if zxid <= last {
            return Ok(zxid);
        }
        // A zxid with the counter zero belongs to a failed request before the first transaction.
        if zxid.counter() > 0 && !can_follow(zxid, last) {
            // Here, the end of the previous log or a whole log is missing.
            if previous.is_none() && zxid.epoch() == last.epoch() {
                return Err(format!("the transactions between {last} and {zxid} are missing"));
            }
            // A server can have received its data with a gap from a leader with Apache ZooKeeper
            // 3.9.3 (ZOOKEEPER-4925). Such a server still starts. But it must not send the
            // transactions around the gap to learners, which need a snapshot instead.
            self.after_gap = Some(zxid);
            self.committed_log.restart(Zxid(zxid.0 - 1));
        }

        self.replica.replay(&logged);
        self.replayed += 1;
        self.committed_log.push(Entry { zxid, bytes: Bytes::copy_from_slice(entry) });
        Ok(zxid)
    }
}

/// Writes a log again. `whole` is its content up to the end of the last complete record.
///
/// The file that was read may exist only in the page cache, if the previous server was killed
/// before a sync or its sync failed. A power failure would then leave a gap before the next log.
/// Another sync does not help after a failed one, and overwriting the file would put its data at
/// risk. So this writes a new file and renames it.
pub(super) fn rewrite_log(
    storage: &impl Storage,
    path: &Path,
    mut whole: Vec<u8>,
) -> io::Result<()> {
    let len = whole.len() as u64;
    whole[..HEADER_LEN].copy_from_slice(&FILE_HEADER);
    put_mark(len, &mut whole);
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = Path::new(&temporary);
    let write = || {
        let mut file = storage.create(temporary)?;
        file.write_at(0, &whole)?;
        file.sync()?;
        storage.rename(temporary, path)
    };
    write().map_err(|error| at(path, &error))
}

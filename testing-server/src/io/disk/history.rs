//! File operations that only members of an ensemble need: storing epochs, truncating the history,
//! and replacing it with that of another server.

use std::io;
use std::path::{Path, PathBuf};

use znode::__private::proto::Zxid;

use super::DiskOptions;
use super::directory::{Kind, at, file, files, folder, sync_folder, unusable};
use super::load::{REPLACE_DATA, rewrite_log};
use super::storage::{Storage, StoredFile as _};
use crate::core::input::EpochKind;
use crate::core::log::record::Logged;
use crate::core::log::txn_log::{LogReader, Next};
use crate::ensemble::peer::Epochs;
use crate::ensemble::zab::leader::EPOCH_MAX;

fn epoch_file(options: &DiskOptions, kind: EpochKind) -> PathBuf {
    folder(&options.data_dir).join(match kind {
        EpochKind::Accepted => "acceptedEpoch",
        EpochKind::Current => "currentEpoch",
    })
}

/// Reads the stored epochs, which are zero if none was stored. `last` is the last transaction of
/// the log. If it belongs to a later epoch, that epoch is stored now, since the next start could
/// otherwise read an older epoch.
///
/// # Errors
/// A file cannot be read or written, or does not contain a number.
pub(crate) fn epochs(
    storage: &impl Storage,
    options: &DiskOptions,
    last: Zxid,
) -> io::Result<Epochs> {
    let read = |kind| {
        let path = epoch_file(options, kind);
        let bytes = match storage.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            Err(error) => return Err(at(&path, &error)),
        };
        epoch_of(&bytes).map_err(|why| unusable(&path, format_args!("{why}; {REPLACE_DATA}")))
    };

    let epochs =
        Epochs { accepted: read(EpochKind::Accepted)?, current: read(EpochKind::Current)? };
    if epochs.accepted < epochs.current {
        let path = epoch_file(options, EpochKind::Accepted);
        let Epochs { accepted, current } = epochs;
        let why = format!(
            "epoch {accepted} is older than epoch {current} in the file currentEpoch: one of these \
             files is missing or from an old backup; {REPLACE_DATA}"
        );
        return Err(unusable(&path, why));
    }

    // The accepted epoch is stored first, so that a crash cannot leave it behind the current one.
    let raised = epochs.with_log(last);
    if raised.accepted > epochs.accepted {
        save_epoch(storage, options, EpochKind::Accepted, raised.accepted)?;
    }
    if raised.current > epochs.current {
        save_epoch(storage, options, EpochKind::Current, raised.current)?;
    }
    Ok(raised)
}

/// Parses the content of an epoch file. Apache's server writes -1 if `db.autocreate=false` and
/// there is no data, which means that there is no epoch yet.
///
/// # Errors
/// The content is not a number, or is too high for an epoch.
pub(crate) fn epoch_of(bytes: &[u8]) -> Result<u32, String> {
    let text = String::from_utf8_lossy(bytes);
    if text.trim() == "-1" {
        return Ok(0);
    }
    let epoch = text.trim().parse::<u32>().ok().filter(|epoch| *epoch <= EPOCH_MAX);
    epoch.ok_or_else(|| {
        format!("must contain the number of an epoch, from 0 to {EPOCH_MAX}, not {text:?}")
    })
}

/// Stores an epoch. After a crash, the file contains either the old or the new epoch.
pub(super) fn save_epoch(
    storage: &impl Storage,
    options: &DiskOptions,
    kind: EpochKind,
    epoch: u32,
) -> io::Result<()> {
    let path = epoch_file(options, kind);
    write_whole(storage, options, &path, epoch.to_string().as_bytes())
}

/// Writes a file under a temporary name, and renames it when it is complete.
pub(super) fn write_whole(
    storage: &impl Storage,
    options: &DiskOptions,
    path: &Path,
    bytes: &[u8],
) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".tmp");
    let temporary = PathBuf::from(temporary);
    let write = || {
        let mut file = storage.create(&temporary)?;
        file.write_at(0, bytes)?;
        if options.force_sync {
            file.sync()?;
        }
        drop(file);
        storage.rename(&temporary, path)
    };
    write().map_err(|error| at(path, &error))?;
    match path.parent().filter(|_| options.force_sync) {
        Some(folder) => sync_folder(storage, folder),
        None => Ok(()),
    }
}

/// Removes all transactions after `zxid` from logs and snapshots, so that they never reappear
/// (ZOOKEEPER-2832, 4837). The newest files are changed first, so that a crash leaves no gap.
///
/// A snapshot at the start of an epoch is kept, although its zxid is higher than that of the last
/// transaction of the previous epoch. A quorum had agreed on its content, and it may be the only
/// snapshot.
///
/// Returns `false` and changes nothing if every snapshot contains later transactions. Without a
/// snapshot, the server would restart without data and regard that as its correct state. So the
/// server keeps its data until [`replace`] stores the data of another server.
pub(super) fn truncate(
    storage: &impl Storage,
    options: &DiskOptions,
    zxid: Zxid,
) -> io::Result<bool> {
    let snapshots = files(storage, &options.data_dir, Kind::Snapshot)?;
    let holds_more = |at: Zxid| at > zxid && at.counter() > 0;
    if !snapshots.is_empty() && snapshots.iter().all(|snapshot| holds_more(snapshot.zxid)) {
        return Ok(false);
    }

    for snapshot in snapshots.iter().rev().filter(|snapshot| holds_more(snapshot.zxid)) {
        storage.remove(&snapshot.path).map_err(|error| at(&snapshot.path, &error))?;
    }

    for log in files(storage, &options.log_dir, Kind::Log)?.iter().rev() {
        if log.zxid <= zxid {
            // A log is named after its first transaction, so the older logs need no change.
            truncate_log(storage, &log.path, zxid)?;
            break;
        }
        storage.remove(&log.path).map_err(|error| at(&log.path, &error))?;
    }

    for dir in [&options.data_dir, &options.log_dir] {
        sync_folder(storage, &folder(dir))?;
    }
    Ok(true)
}

/// Removes all transactions after `zxid` from one log. If it has none, the file is not written.
fn truncate_log(storage: &impl Storage, path: &Path, zxid: Zxid) -> io::Result<()> {
    let mut bytes = storage.read(path).map_err(|error| at(path, &error))?;
    let mut reader = LogReader::new(&bytes).map_err(|damage| unusable(path, damage))?;

    let mut kept_len = reader.offset();
    while let Next::Entry(entry) = reader.next().map_err(|damage| unusable(path, damage))? {
        let logged = Logged::read(entry).map_err(|error| {
            unusable(path, format_args!("cannot decode a transaction: {error}"))
        })?;
        if logged.header.zxid > zxid {
            bytes.truncate(kept_len);
            return rewrite_log(storage, path, bytes);
        }
        kept_len = reader.offset();
    }
    Ok(())
}

/// Replaces all data with the snapshot of another server. The old files are deleted only when the
/// snapshot is complete.
pub(super) fn replace(
    storage: &impl Storage,
    options: &DiskOptions,
    zxid: Zxid,
    snapshot: &[u8],
) -> io::Result<()> {
    let path = file(&options.data_dir, Kind::Snapshot, zxid);
    write_whole(storage, options, &path, snapshot)?;
    let logs = files(storage, &options.log_dir, Kind::Log)?;
    let snapshots = files(storage, &options.data_dir, Kind::Snapshot)?;
    let old = snapshots.iter().filter(|snapshot| snapshot.path != path);
    for old in old.chain(&logs).rev() {
        storage.remove(&old.path).map_err(|error| at(&old.path, &error))?;
    }
    for dir in [&options.data_dir, &options.log_dir] {
        sync_folder(storage, &folder(dir))?;
    }
    Ok(())
}

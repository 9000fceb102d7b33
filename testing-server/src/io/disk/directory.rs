//! The names of the data files: lists them, creates their folders, and deletes old files.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use znode::__private::proto::Zxid;

use super::snapshot_file::unpacked;
use super::storage::Storage;
use super::{Compression, DiskOptions};
use crate::core::log::snapshot::Snapshot;

/// The folder in which Apache's servers keep files of this format.
const VERSION_FOLDER: &str = "version-2";

/// The minimum number of snapshots to keep.
pub(super) const SNAPSHOTS_KEPT_MIN: usize = 3;

/// The first bytes of a gzip stream.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The kind of a data file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A transaction log. Its name contains the zxid of its first transaction.
    Log,
    /// A snapshot. Its name contains the zxid of the last transaction that is certainly in it.
    Snapshot,
}

impl Kind {
    fn prefix(self) -> &'static str {
        match self {
            Self::Log => "log.",
            Self::Snapshot => "snapshot.",
        }
    }
}

/// A data file of a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DataFileName {
    /// The zxid in the name of the file.
    pub(crate) zxid: Zxid,
    /// The compression of the file. Logs are never compressed.
    pub(crate) compression: Compression,
    pub(crate) path: PathBuf,
}

/// Returns the folder for data files in a configured directory.
pub(crate) fn folder(dir: &Path) -> PathBuf {
    dir.join(VERSION_FOLDER)
}

/// Returns the path of a file.
pub(crate) fn file(dir: &Path, kind: Kind, zxid: Zxid) -> PathBuf {
    folder(dir).join(format!("{}{:x}", kind.prefix(), zxid.0))
}

/// Returns all files of a kind, sorted by zxid.
pub(crate) fn files(
    storage: &impl Storage,
    dir: &Path,
    kind: Kind,
) -> io::Result<Vec<DataFileName>> {
    let folder = folder(dir);
    let paths = storage.list(&folder).map_err(|error| at(&folder, &error))?;
    let mut found: Vec<DataFileName> =
        paths.into_iter().filter_map(|path| named(path, kind)).collect();
    found.sort_unstable();
    Ok(found)
}

fn named(path: PathBuf, kind: Kind) -> Option<DataFileName> {
    let rest = path.file_name()?.to_str()?.strip_prefix(kind.prefix())?;
    let (hex, compression) = match rest.split_once('.') {
        None => (rest, Compression::None),
        Some((hex, "gz")) if kind == Kind::Snapshot => (hex, Compression::Gzip),
        Some((hex, "snappy")) if kind == Kind::Snapshot => (hex, Compression::Snappy),
        Some(_) => return None,
    };
    let zxid = i64::from_str_radix(hex, 16).ok().filter(|zxid| *zxid >= 0).map(Zxid)?;
    Some(DataFileName { zxid, compression, path })
}

/// The name of a file that an operator or `zkServer-initialize.sh` creates beside `myid`. The file
/// says that the server is new, so that missing data is not an error.
const INITIALIZE: &str = "initialize";

/// Returns the files with the name [`INITIALIZE`]. Apache's servers look for such a file in the
/// directory of the logs, but Apache's script creates it in the directory of the snapshots.
fn initialize_files(storage: &impl Storage, options: &DiskOptions) -> io::Result<Vec<PathBuf>> {
    let mut dirs = vec![&options.data_dir];
    if options.log_dir != options.data_dir {
        dirs.push(&options.log_dir);
    }
    let mut found = Vec::new();
    for dir in dirs {
        let paths = storage.list(dir).map_err(|error| at(dir, &error))?;
        found.extend(paths.into_iter().filter(|path| path.ends_with(INITIALIZE)));
    }
    Ok(found)
}

/// Returns whether an operator has declared the server as new.
pub(super) fn is_initial(storage: &impl Storage, options: &DiskOptions) -> io::Result<bool> {
    Ok(!initialize_files(storage, options)?.is_empty())
}

/// Deletes the files that declare the server as new. From now on, missing data is an error.
pub(super) fn forget_initial(storage: &impl Storage, options: &DiskOptions) -> io::Result<()> {
    for path in initialize_files(storage, options)? {
        storage.remove(&path).map_err(|error| at(&path, &error))?;
        if let Some(dir) = path.parent() {
            sync_folder(storage, dir)?;
        }
    }
    Ok(())
}

/// Checks that the directories exist if the server must not create them.
///
/// # Errors
/// A directory does not exist.
pub(super) fn check_folders(options: &DiskOptions) -> io::Result<()> {
    let missing = [&options.data_dir, &options.log_dir].map(|dir| folder(dir));
    match missing.iter().find(|folder| !options.make_folders && !folder.is_dir()) {
        Some(folder) => {
            let why = "the directory does not exist, and datadir.autocreate=false: mount or create \
                       the directory, or correct dataDir or dataLogDir";
            Err(io::Error::new(io::ErrorKind::NotFound, format!("{}: {why}", folder.display())))
        }
        None => Ok(()),
    }
}

/// Creates the folders of a server, and deletes incomplete files.
pub(super) fn prepare(storage: &impl Storage, options: &DiskOptions) -> io::Result<()> {
    for dir in [&options.data_dir, &options.log_dir] {
        let folder = folder(dir);
        storage.make_folder(&folder).map_err(|error| at(&folder, &error))?;
        sync_folder(storage, dir)?;
        match dir.parent().map_or(Ok(()), |above| sync_folder(storage, above)) {
            // The server may not use the folder above, so an administrator has created `dir`.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            synced => synced?,
        }
    }
    for (dir, kind) in [(&options.data_dir, Kind::Snapshot), (&options.log_dir, Kind::Log)] {
        let folder = folder(dir);
        for path in storage.list(&folder).map_err(|error| at(&folder, &error))? {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name.starts_with(kind.prefix()) && name.ends_with(".tmp") {
                storage.remove(&path).map_err(|error| at(&path, &error))?;
            }
        }
    }
    Ok(())
}

/// Deletes old files. The server can still start from each of the newest complete snapshots.
pub(super) fn purge(storage: &impl Storage, options: &DiskOptions) -> io::Result<()> {
    let Some(kept) = options.snapshots_kept else { return Ok(()) };
    let snapshots = files(storage, &options.data_dir, Kind::Snapshot)?;
    let mut whole = snapshots.iter().rev().filter(|named| is_complete(storage, named));
    let Some(oldest) = whole.nth(kept.max(SNAPSHOTS_KEPT_MIN) - 1) else {
        return Ok(());
    };
    let oldest = oldest.zxid;
    let logs = files(storage, &options.log_dir, Kind::Log)?;
    let needed = logs.iter().rev().map(|log| log.zxid).find(|zxid| *zxid <= oldest);
    let old_logs = logs.iter().filter(|log| Some(log.zxid) < needed);
    let old_snapshots = snapshots.iter().filter(|snapshot| snapshot.zxid < oldest);
    for DataFileName { path, .. } in old_logs.chain(old_snapshots) {
        tracing::debug!(path = %path.display(), "deleting an old snapshot or transaction log");
        storage.remove(path).map_err(|error| at(path, &error))?;
    }
    Ok(())
}

/// Returns whether a snapshot is complete. A compressed snapshot must be read as a whole for this.
fn is_complete(storage: &impl Storage, named: &DataFileName) -> bool {
    match named.compression {
        Compression::None => {
            let tail = storage.read_tail(&named.path, 10);
            tail.is_ok_and(|tail| Snapshot::has_end_mark(&tail))
        }
        Compression::Gzip => {
            let bytes = storage.read(&named.path).unwrap_or_default();
            is_complete_gzip(&bytes)
        }
        // This server cannot read such a snapshot, so it cannot start from it.
        Compression::Snappy => false,
    }
}

/// Returns whether a snapshot can be decompressed, and has its end mark. Only the last decompressed
/// bytes stay in memory.
fn is_complete_gzip(bytes: &[u8]) -> bool {
    let mut tail = Vec::new();
    let mut decoder = unpacked(bytes);
    let mut piece = vec![0; 64 * 1024];
    loop {
        match decoder.read(&mut piece) {
            Ok(0) => return bytes.starts_with(&GZIP_MAGIC) && Snapshot::has_end_mark(&tail),
            Ok(len) => {
                tail.extend_from_slice(&piece[..len]);
                tail.drain(..tail.len().saturating_sub(10));
            }
            Err(_) => return false,
        }
    }
}

/// Syncs the names in a folder to the disk.
pub(super) fn sync_folder(storage: &impl Storage, dir: &Path) -> io::Result<()> {
    storage.sync_folder(dir).map_err(|error| at(dir, &error))
}

/// Adds the path of the file to an error.
pub(crate) fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Creates an error for a file that cannot be used.
pub(super) fn unusable(path: &Path, why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {why}", path.display()))
}

//! A transaction log that is open for writing.

use std::io;
use std::path::PathBuf;
use std::time::Instant;

use znode::__private::proto::Zxid;

use super::directory::{Kind, at, file, folder, sync_folder};
use super::storage::{Storage, StoredFile as _};
use super::{DiskOptions, SyncTime};
use crate::core::log::txn_log::{FILE_HEADER, put_mark};

/// The minimum free space at the end of a log before it is extended. Apache's `FilePadding` also
/// uses 4 KiB.
const PADDING_MIN: u64 = 4096;

/// A log that is open for writing.
pub(super) struct LogFile<S: Storage> {
    path: PathBuf,
    file: S::File,
    /// The position of the next record.
    at: u64,
    /// The end of the synced data.
    synced: u64,
    /// The length of the file, including the padding.
    len: u64,
    /// A buffer that each write reuses.
    buffer: Vec<u8>,
}

impl<S: Storage> LogFile<S> {
    /// Creates an empty log, and syncs its name. An existing file with this name is overwritten.
    /// Such a file has no complete record: otherwise its transaction would have been loaded, and
    /// the next transaction would have another zxid.
    pub(super) fn create(storage: &S, options: &DiskOptions, first: Zxid) -> io::Result<Self> {
        let path = file(&options.log_dir, Kind::Log, first);
        let file = storage.create(&path).map_err(|error| at(&path, &error))?;
        let mut log = Self { path, file, at: 0, synced: 0, len: 0, buffer: Vec::new() };
        log.write(&FILE_HEADER, options)?;
        if options.force_sync {
            log.sync(options)?;
            #[cfg(test)]
            if options.injected == super::InjectedDiskBug::ForgottenFolder {
                return Ok(log);
            }
            sync_folder(storage, &folder(&options.log_dir))?;
        }
        Ok(log)
    }

    /// Returns the length of the used part, without the padding.
    pub(super) fn used(&self) -> u64 {
        self.at
    }

    /// Appends complete records. Returns how long the sync has taken, or `None` if the options
    /// require no sync.
    pub(super) fn append(
        &mut self,
        records: &[u8],
        options: &DiskOptions,
    ) -> io::Result<Option<SyncTime>> {
        self.write(records, options)?;
        #[cfg(test)]
        if options.injected == super::InjectedDiskBug::EarlyAnswer {
            return Ok(None);
        }
        if options.force_sync { self.sync(options).map(Some) } else { Ok(None) }
    }

    /// Writes a mark that all records are synced. The mark itself is not synced.
    pub(super) fn settle(&mut self, options: &DiskOptions) -> io::Result<()> {
        if options.force_sync && self.synced == self.at { self.write(&[], options) } else { Ok(()) }
    }

    /// Writes a mark that all records are synced, and syncs the mark, too.
    pub(super) fn close(mut self, options: &DiskOptions) -> io::Result<()> {
        self.settle(options)?;
        if options.force_sync { self.sync(options).map(drop) } else { Ok(()) }
    }

    /// Writes records, followed by a mark, in one operation.
    fn write(&mut self, records: &[u8], options: &DiskOptions) -> io::Result<()> {
        let end = self.at + records.len() as u64;
        self.buffer.clear();
        self.buffer.extend_from_slice(records);
        put_mark(self.synced, &mut self.buffer);
        let grow = |log: &mut Self| {
            if options.preallocate > 0 && end + PADDING_MIN >= log.len {
                log.len = end.max(log.len) + options.preallocate;
                log.file.set_len(log.len)?;
            }
            log.file.write_at(log.at, &log.buffer)
        };
        grow(self).map_err(|error| at(&self.path, &error))?;
        self.buffer.shrink_to(1024 * 1024);
        self.at = end;
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the real duration is logged")]
    fn sync(&mut self, options: &DiskOptions) -> io::Result<SyncTime> {
        let started = Instant::now();
        self.file.sync().map_err(|error| at(&self.path, &error))?;
        self.synced = self.at;
        let took = started.elapsed();
        let is_slow = took > options.sync_warning;
        if is_slow {
            let path = self.path.display();
            tracing::warn!(%path, ?took, "slow fsync of the transaction log delays writes");
        }
        Ok(SyncTime { took, is_slow })
    }
}

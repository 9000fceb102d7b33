//! Appends transactions to the logs of a running server, and starts new logs.

use std::io;

use znode::__private::proto::Zxid;

use super::log_file::LogFile;
use super::storage::Storage;
use super::{DiskOptions, SyncTime};
use crate::core::log::txn_log::{WRITE_LEN_MAX, put_entry};

/// The length in bytes after which a log ends if `txnLogSizeLimitInKb` is not set. A server reads
/// each log as a whole when it starts, so a longer log would need more memory. A log of this length
/// fits into the space that `preAllocSize` reserves by default.
const LOG_LEN_MAX: u64 = 48 * 1024 * 1024;

/// Transactions that are waiting to be written.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    /// Complete records.
    bytes: Vec<u8>,
    /// The zxid of each transaction, and the end of its record.
    ends: Vec<(Zxid, usize)>,
}

impl Batch {
    /// Adds a transaction. Returns the total length in bytes.
    pub(crate) fn add(&mut self, zxid: Zxid, entry: &[u8]) -> usize {
        put_entry(entry, &mut self.bytes);
        self.ends.push((zxid, self.bytes.len()));
        self.bytes.len()
    }

    /// Returns the last transaction.
    #[cfg(test)]
    pub(crate) fn last(&self) -> Option<Zxid> {
        self.ends.last().map(|(zxid, _)| *zxid)
    }

    /// Splits the batch into writes. Returns the first and the last transaction of each write, and
    /// its records. The length of a write is limited: a crash can damage the last write anywhere,
    /// and a reader of the log must know how far from the end such damage can be.
    fn writes(&self) -> impl Iterator<Item = (Zxid, Zxid, &[u8])> {
        let mut rest = &self.ends[..];
        let mut start = 0;
        std::iter::from_fn(move || {
            let (first, _) = rest.first()?;
            let fits = rest.partition_point(|(_, end)| end - start <= WRITE_LEN_MAX).max(1);
            let (taken, left) = rest.split_at(fits);
            let (last, end) = taken.last()?;
            let bytes = &self.bytes[start..*end];
            rest = left;
            start = *end;
            Some((*first, *last, bytes))
        })
    }
}

/// The logs of a running server.
pub(crate) struct Store<S: Storage> {
    pub(crate) storage: S,
    pub(crate) options: DiskOptions,
    /// The current log. The first record after a start or a snapshot creates a new one.
    log: Option<LogFile<S>>,
}

impl<S: Storage> Store<S> {
    /// Creates a store without an open log.
    pub(crate) fn new(storage: S, options: DiskOptions) -> Self {
        Self { storage, options, log: None }
    }

    /// Writes a batch. After each part, this reports the last transaction that is stored, and how
    /// long the sync has taken, if there was one.
    ///
    /// # Errors
    /// The disk has failed. Its content is unknown, and nothing more may be written.
    pub(crate) fn write(
        &mut self,
        batch: &Batch,
        mut persisted: impl FnMut(Zxid, Option<SyncTime>),
    ) -> io::Result<()> {
        for (first, last, records) in batch.writes() {
            let log = match &mut self.log {
                Some(log) => log,
                none => none.insert(LogFile::create(&self.storage, &self.options, first)?),
            };
            let sync = log.append(records, &self.options)?;
            let used = log.used();
            persisted(last, sync);
            if used > self.options.log_size_max.unwrap_or(LOG_LEN_MAX) {
                self.roll()?;
            }
        }
        Ok(())
    }

    /// Marks the end of the synced data, when there is nothing else to write.
    pub(crate) fn settle(&mut self) -> io::Result<()> {
        match &mut self.log {
            Some(log) => log.settle(&self.options),
            None => Ok(()),
        }
    }

    /// Completes the current log. The next record creates a new one.
    pub(crate) fn roll(&mut self) -> io::Result<()> {
        self.log.take().map_or(Ok(()), |log| log.close(&self.options))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_batch_is_divided_only_between_records() {
        let mut batch = Batch::default();
        let lens = [300_000, 500_000, 100_000, 200_000, 2_000_000, 40, 1_048_563, 50];
        for (zxid, len) in (1..).zip(lens) {
            batch.add(Zxid(zxid), &vec![1; len]);
        }
        let cut: Vec<(i64, i64)> =
            batch.writes().map(|(first, last, _)| (first.0, last.0)).collect();
        assert_eq!(cut, [(1, 3), (4, 4), (5, 5), (6, 6), (7, 7), (8, 8)]);
        let joined: Vec<u8> = batch.writes().flat_map(|(_, _, bytes)| bytes.to_vec()).collect();
        assert_eq!(joined, batch.bytes);
        assert_eq!(Batch::default().writes().count(), 0);
    }
}

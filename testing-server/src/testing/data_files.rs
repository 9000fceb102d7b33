//! Faults that a test can inject into a server's disk and data files.

use std::fs::{self, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use znode::__private::proto::Zxid;

use crate::TestingServer;
use crate::io::disk::directory::{DataFileName, Kind, at, files};
use crate::io::disk::storage::{DiskFaults, Files};

/// The data files of a server. A test can damage them while the server is stopped.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use znode::CreateMode;
/// use znode_testing::{DataFiles, InstanceSpec, TestingServer};
///
/// let dir = std::env::temp_dir().join(format!("znode-chaos-{}", std::process::id()));
/// let server = TestingServer::start_with(InstanceSpec::new().data_dir(&dir)).await?;
/// server.connect().await?.create("/kept", b"", CreateMode::Persistent).await?;
/// server.stop().await;
///
/// // With a wrong bit in its log, the server refuses to start.
/// let log = DataFiles::in_dir(&dir).logs()?.remove(0);
/// log.flip_bit(40, 3)?;
/// let refused = server.restart().await.unwrap_err();
/// assert!(refused.to_string().contains("log.1: at offset 16"), "{refused}");
///
/// log.flip_bit(40, 3)?; // repairs the log
/// server.restart().await?;
/// # server.stop().await;
/// # std::fs::remove_dir_all(&dir)?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct DataFiles {
    data_dir: PathBuf,
    log_dir: PathBuf,
}

/// A transaction log or a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataFile {
    zxid: Zxid,
    path: PathBuf,
}

impl DataFiles {
    /// Gives access to the files in a [data directory](crate::InstanceSpec::data_dir) of a
    /// [`TestingServer`] or of Apache ZooKeeper.
    pub fn in_dir(dir: impl Into<PathBuf>) -> Self {
        let data_dir = dir.into();
        Self { log_dir: data_dir.clone(), data_dir }
    }

    /// Sets the directory of the transaction logs, for a server that has a separate one
    /// (`dataLogDir`).
    #[must_use]
    pub fn log_dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.log_dir = dir.into();
        self
    }

    /// Returns all transaction logs, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn logs(&self) -> io::Result<Vec<DataFile>> {
        list(&self.log_dir, Kind::Log)
    }

    /// Returns all snapshots, oldest first.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn snapshots(&self) -> io::Result<Vec<DataFile>> {
        list(&self.data_dir, Kind::Snapshot)
    }
}

fn list(dir: &Path, kind: Kind) -> io::Result<Vec<DataFile>> {
    let found = files(&Files::default(), dir, kind)?;
    Ok(found.into_iter().map(|DataFileName { zxid, path, .. }| DataFile { zxid, path }).collect())
}

impl DataFile {
    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the zxid in the file name. For a log, this is the zxid of its first transaction. For
    /// a snapshot, this is the zxid of the newest transaction that the snapshot contains.
    pub fn zxid(&self) -> Zxid {
        self.zxid
    }

    /// Returns the length of the file's content in bytes. The zeros with which a server fills up
    /// the end of a log are not counted. The 32-byte end mark that a [`TestingServer`] writes to
    /// its logs is counted.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn used_len(&self) -> io::Result<u64> {
        let bytes = self.with_path(fs::read(&self.path))?;
        Ok(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1))
    }

    /// Flips one bit of the byte at `offset`, to simulate a failing disk. Bit 0 is the lowest bit.
    ///
    /// # Errors
    /// The offset is beyond the end of the file, or the file cannot be written.
    ///
    /// # Panics
    /// If `bit` is greater than 7.
    pub fn flip_bit(&self, offset: u64, bit: u8) -> io::Result<()> {
        assert!(bit < 8, "a byte has bits 0 to 7, not {bit}");

        let flip = || {
            let mut byte = [0];
            let mut file = OpenOptions::new().read(true).write(true).open(&self.path)?;
            file.seek(SeekFrom::Start(offset))?;
            if file.read(&mut byte)? == 0 {
                let what = format!("cannot flip a bit at offset {offset}: the file is shorter");
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, what));
            }

            file.seek(SeekFrom::Start(offset))?;
            file.write_all(&[byte[0] ^ (1 << bit)])
        };
        self.with_path(flip())
    }

    /// Writes these bytes at `offset`. If they do not fit into the file, the file becomes longer.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn overwrite(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let write = || {
            let mut file = OpenOptions::new().write(true).open(&self.path)?;
            file.seek(SeekFrom::Start(offset))?;
            file.write_all(bytes)
        };
        self.with_path(write())
    }

    /// Truncates the file to `len` bytes, to simulate a crash. If the file is shorter than that,
    /// zeros are appended.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn truncate(&self, len: u64) -> io::Result<()> {
        let cut = || OpenOptions::new().write(true).open(&self.path)?.set_len(len);
        self.with_path(cut())
    }

    /// Deletes the file.
    ///
    /// # Errors
    /// The file does not exist any more, or cannot be deleted.
    pub fn remove(self) -> io::Result<()> {
        self.with_path(fs::remove_file(&self.path))
    }

    /// Adds the path of the file to an error.
    fn with_path<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| at(&self.path, &error))
    }
}

/// Disk faults. Each affects only the files of this server, and has no effect on a server that
/// keeps its data in memory.
impl TestingServer {
    /// Returns the data files of this server, or `None` if it keeps its data in memory. Change the
    /// files only while the server is stopped.
    pub fn files(&self) -> Option<DataFiles> {
        let options = self.disk_options()?;
        Some(DataFiles::in_dir(&options.data_dir).log_dir(&options.log_dir))
    }

    /// Simulates a full disk. The next write fails halfway, and the server stops with an error that
    /// [`failed`](Self::failed) returns. Acknowledged writes are kept.
    /// [`free_disk`](Self::free_disk) ends the fault.
    pub fn fill_disk(&self) {
        self.set_fault(|faults| &faults.is_full, true);
    }

    /// Ends the fault that [`fill_disk`](Self::fill_disk) started.
    pub fn free_disk(&self) {
        self.set_fault(|faults| &faults.is_full, false);
    }

    /// Simulates a broken disk: the next sync fails, and the server stops. Writes do not fail, so
    /// their data can exist after a restart, and
    /// [`force_sync(false)`](crate::InstanceSpec::force_sync) hides the fault.
    pub fn break_disk(&self) {
        self.set_fault(|faults| &faults.is_broken, true);
    }

    /// Ends the fault that [`break_disk`](Self::break_disk) started.
    pub fn mend_disk(&self) {
        self.set_fault(|faults| &faults.is_broken, false);
    }

    fn set_fault(&self, which: impl FnOnce(&DiskFaults) -> &AtomicBool, to: bool) {
        if let Some(options) = self.disk_options() {
            which(&options.faults).store(to, Ordering::Relaxed);
        }
    }
}

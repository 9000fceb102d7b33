//! Appends the requests of all connections to a file, and syncs them together.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// The length of the file before the first write. A transaction log is extended in advance, too, so
/// that writes do not change its length.
const PADDING: u64 = 64 * 1024 * 1024;

/// A log that several threads write to. While one thread syncs, the bytes of the others are
/// collected for the next sync. No thread is woken for a connection that is alone.
pub(crate) struct GroupCommit {
    state: Mutex<State>,
    /// Notified when a sync has ended.
    synced: Condvar,
}

struct State {
    /// The bytes that were appended since the last sync began.
    received: Vec<u8>,
    /// How many syncs have begun.
    begun: u64,
    /// How many syncs have succeeded.
    done: u64,
    /// The log, unless a thread is syncing it. After a failed sync, it stays `None`.
    log: Option<Log>,
    has_failed: bool,
}

struct Log {
    directory: PathBuf,
    file: File,
    /// The number of bytes in the file.
    len: u64,
    /// The bytes that are written next.
    batch: Vec<u8>,
}

impl GroupCommit {
    /// Creates the log in `directory`.
    pub(crate) fn start(directory: &Path) -> io::Result<Self> {
        let file = create_log(directory)?;
        let log = Log { directory: directory.to_owned(), file, len: 0, batch: Vec::new() };
        let state =
            State { received: Vec::new(), begun: 0, done: 0, log: Some(log), has_failed: false };
        Ok(Self { state: Mutex::new(state), synced: Condvar::new() })
    }

    /// Appends bytes to the log, and returns when they are synced.
    pub(crate) fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.lock();
        state.received.extend_from_slice(bytes);
        // The next sync to begin includes these bytes.
        let needed = state.begun + 1;

        while state.done < needed {
            if state.has_failed {
                return Err(io::Error::other("an earlier sync has failed"));
            }
            // The thread that takes the log syncs for all. The others wait for it.
            let Some(mut log) = state.log.take() else {
                state = self.synced.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            };

            // Other threads can add their bytes during the sync.
            mem::swap(&mut state.received, &mut log.batch);
            state.begun += 1;
            drop(state);
            let synced = log.sync();

            state = self.lock();
            if synced.is_ok() {
                state.done = state.begun;
                state.log = Some(log);
            } else {
                state.has_failed = true;
            }
            self.synced.notify_all();
            synced?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Log {
    /// Writes the batch to the file, and syncs the file. Begins a new file when the old one is
    /// full, as a server does.
    fn sync(&mut self) -> io::Result<()> {
        let len = u64::try_from(self.batch.len()).map_err(io::Error::other)?;
        if self.len + len > PADDING {
            self.file = create_log(&self.directory)?;
            self.len = 0;
        }
        self.file.write_all(&self.batch)?;
        self.file.sync_data()?;
        self.len += len;
        self.batch.clear();
        Ok(())
    }
}

/// Creates a file of [`PADDING`] bytes. It has no name, so the system deletes it when the program
/// ends.
fn create_log(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("bench-{}", std::process::id()));
    let file = File::create(&path)?;
    fs::remove_file(&path)?;
    file.set_len(PADDING)?;
    file.sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn group_commit_syncs_the_bytes_of_all_threads() {
        const THREADS: u64 = 4;
        const TIMES: u64 = 25;

        let log = GroupCommit::start(&std::env::temp_dir()).unwrap();
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| (0..TIMES).for_each(|_| log.append(b"request").unwrap()));
            }
        });
        let state = log.lock();
        assert!(state.received.is_empty());
        assert_eq!(state.begun, state.done);
        assert_eq!(state.log.as_ref().unwrap().len, THREADS * TIMES * 7);
    }
}

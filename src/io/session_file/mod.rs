//! Keeps the ticket of the current session in a file, so that the next start of a crashed process
//! can close that session.
//!
//! Closing a living process's session would give its locks to others while it works. So a ticket
//! is used only with a proof that its writer is dead:
//!
//! 1. A process writes a ticket only while it has the file's lock, and then keeps this lock until
//!    it ends. The kernel releases the lock after any kind of death.
//! 2. The ticket names the file to which it was written, by boot id, device and inode. A copy has
//!    a lock of its own, which proves nothing about the writer.
//! 3. The ticket is read once, right after the lock was acquired.
//!
//! The file is never renamed or deleted, because the lock belongs to the inode. It is never synced
//! either, because no ticket counts after a reboot. So writes are short enough for any task.

#[cfg(all(feature = "session-file", target_os = "linux"))]
#[path = "linux.rs"]
mod platform;
#[cfg(not(all(feature = "session-file", target_os = "linux")))]
#[path = "unsupported.rs"]
mod platform;
mod record;

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::mem;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) use record::Record;

use crate::error::Error;
use crate::proto::SessionId;
use crate::types::mutex::Mutex;

/// A session file whose lock this process has. It belongs to one client or supervisor.
#[derive(Debug)]
pub(crate) struct SessionFile {
    path: PathBuf,
    /// Differs between any two files that living processes have open, also across machines.
    identity: String,
    inner: Mutex<Inner>,
}

/// Connects a session with the file that has its ticket, if there is one.
#[derive(Debug, Default)]
pub(crate) struct StoredTicket(Mutex<Storage>);

#[derive(Debug)]
struct Inner {
    file: File,
    /// The ticket of the dead process, until it is used.
    predecessor: Option<Record>,
    /// The session whose ticket the file may contain.
    stored: Option<SessionId>,
    /// Whether the lock is kept until the process ends.
    is_kept: bool,
}

#[derive(Debug, Default)]
enum Storage {
    #[default]
    NotStored,
    Stored(Arc<SessionFile>, SessionId),
    /// The session has ended or was detached, so its ticket must not be stored any more.
    Withdrawn,
}

impl SessionFile {
    /// Opens or creates the file, locks it, and reads its ticket. Logs a warning and returns `None`
    /// if the file cannot be used although the path is right, for example because it is locked.
    ///
    /// # Errors
    /// `InvalidConfig` if the path cannot be opened, or names a file that is not safe to write.
    pub(crate) fn acquire(path: &Path) -> Result<Option<Arc<Self>>, Error> {
        let Some((file, identity)) = platform::open_locked(path)? else { return Ok(None) };

        let predecessor = read_record(&file, &identity, path);
        let stored = predecessor.as_ref().map(|record| record.session_id);
        let inner = Mutex::new(Inner { file, predecessor, stored, is_kept: false });
        Ok(Some(Arc::new(Self { path: path.to_owned(), identity, inner })))
    }

    /// Releases the lock after a `connect` that has failed, so that the next one gets it. Closing
    /// the file would not do that while another thread starts a child process.
    ///
    /// Nothing else unlocks the file, not even a drop: after a `fork`, the lock is also that of the
    /// other process, which may go on and write its ticket.
    pub(crate) fn release(self: Arc<Self>) {
        // A file to which a ticket was written always has another reference.
        if let Some(unused) = Arc::into_inner(self) {
            platform::unlock(&unused.inner.lock().file);
        }
    }

    /// Returns the session of the dead process, unless its ticket has been used.
    pub(crate) fn predecessor(&self) -> Option<SessionId> {
        self.inner.lock().predecessor.as_ref().map(|record| record.session_id)
    }

    /// Returns the ticket of the dead process, and removes it from the file. Each use of a ticket
    /// renews its session, so a process that crashes at each start must not find it again.
    pub(crate) fn take_predecessor(&self) -> Option<Record> {
        let record = self.inner.lock().predecessor.take()?;
        if let Err(error) = self.clear(record.session_id) {
            self.warn_of_failed_write(&error);
        }
        Some(record)
    }

    /// Replaces the content of the file with `record`.
    fn write(self: &Arc<Self>, record: &Record) -> io::Result<()> {
        let mut inner = self.inner.lock();
        if !inner.is_kept {
            // Guards and their work can outlive every handle of the client. So this value is never
            // dropped, and only the end of the process releases the lock.
            mem::forget(Arc::clone(self));
            inner.is_kept = true;
        }

        inner.file.set_len(0)?;
        inner.stored = Some(record.session_id);
        inner.file.rewind()?;
        inner.file.write_all(record.encode(&self.identity).as_bytes())
    }

    /// Empties the file, unless it has the ticket of another session by now.
    fn clear(&self, session_id: SessionId) -> io::Result<()> {
        let mut inner = self.inner.lock();
        if inner.stored == Some(session_id) {
            inner.file.set_len(0)?;
            inner.stored = None;
        }
        Ok(())
    }

    fn warn_of_failed_write(&self, error: &io::Error) {
        tracing::warn!(
            file = %self.path.display(),
            %error,
            "cannot write the session file; after a crash, the next start may have to wait until \
             this session has expired"
        );
    }
}

impl StoredTicket {
    /// Writes the session's ticket to `file`, unless it was withdrawn. Logs a failure.
    pub(crate) fn store(&self, file: &Arc<SessionFile>, record: &Record) {
        let mut storage = self.0.lock();
        if matches!(*storage, Storage::Withdrawn) {
            return;
        }

        *storage = Storage::Stored(Arc::clone(file), record.session_id);
        let written = file.write(record);
        drop(storage);

        if let Err(error) = written {
            file.warn_of_failed_write(&error);
        }
    }

    /// Removes the session's ticket from its file, and prevents that it is stored later.
    ///
    /// # Errors
    /// The file cannot be emptied. The message names it.
    pub(crate) fn withdraw(&self) -> io::Result<()> {
        let mut storage = self.0.lock();
        if let Storage::Stored(file, session_id) = &*storage
            && let Err(error) = file.clear(*session_id)
        {
            let message = format!("cannot empty the session file {}: {error}", file.path.display());
            return Err(io::Error::new(error.kind(), message));
        }

        *storage = Storage::Withdrawn;
        Ok(())
    }
}

/// Returns the ticket in `file`, if it was written to the file with this identity.
fn read_record(file: &File, identity: &str, path: &Path) -> Option<Record> {
    let mut content = Vec::new();
    if let Err(error) = file.take(record::LEN_MAX).read_to_end(&mut content) {
        tracing::warn!(file = %path.display(), %error, "cannot read the session file");
        return None;
    }

    let record = Record::decode(&content, identity);
    if record.is_none() && !content.is_empty() {
        tracing::info!(
            file = %path.display(),
            "ignoring the content of the session file: it is from an earlier boot, copied or damaged"
        );
    }
    record
}

/// Logs why the client goes on without its session file.
fn warn_of_unused_file(path: &Path, reason: &str) {
    tracing::warn!(
        file = %path.display(),
        reason,
        "continuing without the session file; after a crash, the next start waits until this \
         session has expired"
    );
}

#[cfg(all(test, feature = "session-file", target_os = "linux"))]
mod tests {
    use super::*;

    /// After a `fork`, both processes have a descriptor of the same open file, which has one lock.
    #[test]
    fn process_that_ends_leaves_the_lock_to_its_fork() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("session");
        let ending = SessionFile::acquire(&path).unwrap().unwrap();
        let _inherited = ending.inner.lock().file.try_clone().unwrap();

        drop(ending);

        assert!(SessionFile::acquire(&path).unwrap().is_none());
    }

    #[test]
    fn released_file_is_free_although_a_starting_child_still_has_it_open() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("session");
        let failed = SessionFile::acquire(&path).unwrap().unwrap();
        let _inherited = failed.inner.lock().file.try_clone().unwrap();

        failed.release();

        assert!(SessionFile::acquire(&path).unwrap().is_some());
    }

    #[test]
    fn earlier_session_neither_removes_nor_replaces_the_ticket_of_the_next_one() {
        let directory = tempfile::tempdir().unwrap();
        let file = SessionFile::acquire(&directory.path().join("session")).unwrap().unwrap();
        let content = || std::fs::read_to_string(&file.path).unwrap();
        let record = |id| Record { session_id: SessionId(id), password: vec![7; 16].into() };
        let earlier = StoredTicket::default();
        earlier.store(&file, &record(1));
        StoredTicket::default().store(&file, &record(2));
        let next = record(2).encode(&file.identity);

        earlier.withdraw().unwrap();
        assert_eq!(content(), next);
        earlier.store(&file, &record(1));
        assert_eq!(content(), next);
    }

    /// Otherwise `detach` would succeed, and the next start would close the detached session.
    #[test]
    fn ticket_is_not_withdrawn_from_a_file_that_cannot_be_emptied() {
        let directory = tempfile::tempdir().unwrap();
        let file = SessionFile::acquire(&directory.path().join("session")).unwrap().unwrap();
        let ticket = StoredTicket::default();
        ticket.store(&file, &Record { session_id: SessionId(1), password: vec![7; 16].into() });

        let read_only = File::open(&file.path).unwrap();
        let writable = mem::replace(&mut file.inner.lock().file, read_only);
        ticket.withdraw().unwrap_err();

        file.inner.lock().file = writable;
        ticket.withdraw().unwrap();
        assert_eq!(std::fs::read_to_string(&file.path).unwrap(), "");
    }
}

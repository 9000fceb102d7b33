//! The option that stores each session's ticket in a file, for the next start after a crash.

#[cfg(feature = "session-file")]
use std::path::PathBuf;

use super::ConnectOptions;
use crate::client::Client;
use crate::client::session_ticket::SessionTicket;
use crate::error::Error;
use crate::io::session_file::{Record, SessionFile};
use crate::session::Established;

impl ConnectOptions {
    /// Stores the ticket of each session in the file at `path`. After a crash, the next start
    /// closes the dead process's session, as [`replace`](Self::replace) does. So its locks and
    /// ephemeral nodes are deleted at once, instead of after the session timeout. This method needs
    /// the `session-file` feature.
    ///
    /// ```no_run
    /// # fn example() -> Result<(), znode::Error> {
    /// use znode::{ConnectOptions, Supervisor};
    ///
    /// let options = ConnectOptions::new().for_service().session_file("/run/billing/session");
    /// let supervisor = Supervisor::start(options, "zk1:2181,zk2:2181/billing")?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// **Use this option only if the work ends with the process.** The next holder gets a lock long
    /// before the `deadline` of the dead process's guard. A child process, or a request that is
    /// still on its way to a database, then overlaps with the next holder's work. Fencing tokens,
    /// lock-delays and `unclean_death` work as after an expiry.
    ///
    /// # The file
    ///
    /// Give each instance its own file, on a local file system, in a directory that exists and
    /// outlasts the process: an `emptyDir` volume in Kubernetes, or a `RuntimeDirectory` with
    /// `RuntimeDirectoryPreserve=restart` in systemd. A file in a container's own file system has
    /// no effect, because the restarted container gets a new one. The client creates the file, sets
    /// its mode to 0600, and overwrites whatever it contains. A confirmed close and
    /// [`Client::detach`] empty it.
    ///
    /// A ticket is used once, because each use renews the dead session. If the restarted process
    /// is killed before it has closed that session, the session expires as without this option.
    ///
    /// Connecting fails with `InvalidConfig` if the file cannot be opened, is a symbolic or hard
    /// link, is not a regular file, or belongs to another user.
    ///
    /// # A living process keeps its session
    ///
    /// The first client or supervisor that opens a session with this file keeps a lock on it
    /// (`flock`) until the process ends, even if it is closed before. After a `fork`, the lock
    /// lasts until both processes have ended. A ticket is used only if this lock is free, and the
    /// ticket was written to the same inode since the machine's last boot. So a copied or damaged
    /// file has no effect, and the option does not help after a reboot or on another machine. One
    /// case cannot be detected: after a `detach`, do not write an older content back into the file,
    /// because the next start would close the session that was handed over.
    ///
    /// If a process forks after it has connected, both have the same session. The one that ends must
    /// then use [`std::process::exit`], because dropping its runtime would close that session.
    ///
    /// The client logs a warning, and continues without the file:
    ///
    /// - if it is locked, by a second instance or by another client of this process. So use a
    ///   [`Supervisor`](crate::Supervisor), which keeps the file for all its sessions. A `connect`
    ///   that has failed leaves the file to the next one;
    /// - if the killed process has not exited yet. It keeps its lock while the kernel frees its
    ///   memory, so wait for the exit before you start the next one, as systemd and Kubernetes do;
    /// - if the disk is full, read-only or broken, the file system has no locks, or `/proc/sys` is
    ///   hidden;
    /// - on other systems than Linux.
    ///
    /// A simulation of `znode-testing` ignores this option.
    #[cfg(feature = "session-file")]
    pub fn session_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.session_file_path = Some(path.into());
        self
    }

    /// Locks the session file, if the options name one. A client or supervisor calls this once, on
    /// its own copy of the options, so the application's copies never share the lock.
    ///
    /// # Errors
    /// `InvalidConfig` if the file is refused.
    pub(crate) fn acquire_session_file(&mut self) -> Result<(), Error> {
        let Some(path) = self.session_file_path.take() else { return Ok(()) };
        let Some(file) = SessionFile::acquire(&path)? else { return Ok(()) };

        // A session that is resumed must not be closed.
        if file.predecessor() == self.resume.as_ref().map(SessionTicket::session_id) {
            file.take_predecessor();
        }
        self.session_file = Some(file);
        Ok(())
    }

    /// Leaves the session file to the next `connect`, after one that has failed.
    pub(super) fn release_session_file(&mut self) {
        if let Some(file) = self.session_file.take() {
            file.release();
        }
    }

    /// Returns whether the session of a dead process still has to be closed.
    pub(super) fn has_predecessor(&self) -> bool {
        self.session_file.as_ref().is_some_and(|file| file.predecessor().is_some())
    }

    /// Writes the ticket of `client` to the session file, if there is one. This is only for
    /// sessions that the application gets, not for those that close a session or create a chroot.
    pub(crate) fn store_ticket(&self, client: &Client) {
        let Some(file) = &self.session_file else { return };
        let Established { session_id, password, .. } = client.shared().established();
        client.shared().stored_ticket.store(file, &Record { session_id, password });
    }
}

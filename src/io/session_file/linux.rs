//! Opens, checks and locks a session file on Linux.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use rustix::io::Errno;

use super::warn_of_unused_file;
use crate::error::Error;

/// A random id that the kernel chooses at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Only the owner may read the file, because a ticket contains the session's password.
const MODE: u32 = 0o600;

/// Opens or creates the file, locks it, and returns it with its identity. Logs a warning and
/// returns `None` if the cause of a failure is not the path.
pub(super) fn open_locked(path: &Path) -> Result<Option<(File, String)>, Error> {
    let refuse = |reason: &str| {
        Error::invalid_config(format!(
            "cannot use the session file {}: {reason}; ConnectOptions::session_file needs a \
             regular file of this user, or a new name in a directory that this user can write",
            path.display()
        ))
    };

    // The path may name a pipe or a terminal, which must not block the call or become the
    // controlling terminal. A child process must not inherit the lock.
    let flags = OFlags::RDWR
        | OFlags::CREATE
        | OFlags::NOFOLLOW
        | OFlags::NONBLOCK
        | OFlags::NOCTTY
        | OFlags::CLOEXEC;
    let file = match rustix::fs::open(path, flags, Mode::from_raw_mode(MODE)) {
        Ok(descriptor) => File::from(descriptor),
        Err(error) if is_fault_of_disk(error) => {
            warn_of_unused_file(path, &format!("cannot open it for writing: {error}"));
            return Ok(None);
        }
        Err(Errno::LOOP) => return Err(refuse("it is a symbolic link")),
        Err(error) => return Err(refuse(&error.to_string())),
    };

    let metadata = file.metadata().map_err(|error| refuse(&error.to_string()))?;
    check(&metadata, rustix::process::geteuid().as_raw()).map_err(refuse)?;
    if metadata.mode() & 0o777 != MODE {
        file.set_permissions(Permissions::from_mode(MODE))
            .map_err(|error| refuse(&format!("cannot set its mode to 0600: {error}")))?;
    }

    match identify_and_lock(&file, &metadata) {
        Ok(identity) => Ok(Some((file, identity))),
        Err(reason) => {
            warn_of_unused_file(path, &reason);
            Ok(None)
        }
    }
}

pub(super) fn unlock(file: &File) {
    // After a failure, closing the file releases the lock.
    let _ = flock(file, FlockOperation::Unlock);
}

/// Returns whether the disk is full, read-only or broken. That can happen to a service whose
/// settings are right, and must not keep it from starting.
fn is_fault_of_disk(error: Errno) -> bool {
    matches!(error, Errno::NOSPC | Errno::DQUOT | Errno::ROFS | Errno::IO)
}

/// Returns why `user` must not write a password to this file, if there is a reason.
fn check(metadata: &Metadata, user: u32) -> Result<(), &'static str> {
    if !metadata.is_file() {
        Err("it is not a regular file")
    } else if metadata.nlink() > 1 {
        Err("it has several hard links")
    } else if metadata.uid() != user {
        Err("it belongs to another user")
    } else {
        Ok(())
    }
}

/// Locks the file and returns its identity, or returns why that is not possible.
fn identify_and_lock(file: &File, metadata: &Metadata) -> Result<String, String> {
    let boot_id = read_boot_id().map_err(|error| format!("cannot read {BOOT_ID}: {error}"))?;

    // Unlike a lock of `fcntl`, this one also excludes other descriptors of the same process, and
    // stays when one of them is closed.
    match flock(file, FlockOperation::NonBlockingLockExclusive) {
        // No other file can get this inode while the file is open, even if it is deleted.
        Ok(()) => Ok(format!("{boot_id} {} {}", metadata.dev(), metadata.ino())),
        // There is no retry: a ticket that is read later could be that of a session which has
        // been resumed meanwhile.
        Err(Errno::WOULDBLOCK) => {
            let reason = "another process, or another client of this process, has locked it; if \
                          that is a killed process, wait for its exit before you start the next one";
            Err(reason.to_owned())
        }
        Err(error) => Err(format!("cannot lock it: {error}")),
    }
}

fn read_boot_id() -> io::Result<String> {
    let content = fs::read_to_string(BOOT_ID)?;
    match content.trim() {
        // A sandbox can hide a file by mounting `/dev/null` over it.
        "" => Err(io::Error::other("it is empty")),
        boot_id => Ok(boot_id.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::{FdFlags, fcntl_getfd};

    use super::*;

    #[test]
    fn read_only_disk_is_no_mistake_in_the_path() {
        assert!(is_fault_of_disk(Errno::ROFS));
        assert!(!is_fault_of_disk(Errno::ACCESS) && !is_fault_of_disk(Errno::NOENT));
    }

    #[test]
    fn file_of_another_user_is_refused() {
        let metadata = fs::metadata(BOOT_ID).unwrap();
        assert_eq!(check(&metadata, metadata.uid()), Ok(()));
        assert_eq!(check(&metadata, metadata.uid() + 1), Err("it belongs to another user"));
    }

    /// A child would keep the lock after a crash, and could read the session's password.
    #[test]
    fn child_processes_do_not_inherit_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let (file, _) = open_locked(&directory.path().join("session")).unwrap().unwrap();
        assert!(fcntl_getfd(&file).unwrap().contains(FdFlags::CLOEXEC));
    }

    /// On a cloned machine or disk, a copy has the same inode while the session's owner still runs.
    #[test]
    fn identity_names_the_boot_and_the_device_beside_the_inode() {
        let file = tempfile::tempfile().unwrap();
        let metadata = file.metadata().unwrap();
        let identity = identify_and_lock(&file, &metadata).unwrap();
        let boot_id = fs::read_to_string(BOOT_ID).unwrap();
        assert_eq!(identity, format!("{} {} {}", boot_id.trim(), metadata.dev(), metadata.ino()));
    }
}

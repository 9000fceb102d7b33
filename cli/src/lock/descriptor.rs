//! The descriptor that the processes of a command inherit. As with `flock`, the lock is held while
//! one of them keeps it open. With `--close`, there is none.
//!
//! It is the writing end of a pipe. So the reading end shows whether a process has it, even if the
//! table of processes does not show that process.

use std::fs;
use std::io::{self, PipeReader};
use std::os::fd::{AsFd as _, RawFd};

use nix::fcntl::{FcntlArg, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::fstat;
use nix::unistd::{Pid, close};

/// The lowest number of the descriptor. Scripts use the numbers below for their own files.
const NUMBER_MIN: RawFd = 10;

/// What identifies the descriptor in each process that has inherited it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Descriptor {
    pub(super) number: RawFd,
    pub(super) inode: nix::libc::ino_t,
}

/// The reading end of the descriptor's pipe.
#[derive(Debug)]
pub(super) struct Reader(PipeReader);

impl Descriptor {
    /// Creates a descriptor that stays open in the process that `start` starts, and closes it in
    /// this process afterwards.
    ///
    /// # Errors
    /// Returns an error if no more files can be opened, or if `start` fails.
    pub(super) fn pass_to<T>(
        start: impl FnOnce(Self) -> io::Result<T>,
    ) -> io::Result<(T, Self, Reader)> {
        let (reader, writer) = io::pipe()?;
        let inode = fstat(&writer)?.st_ino;
        // Unlike the original, the duplicate stays open in the new process.
        let number = fcntl(&writer, FcntlArg::F_DUPFD(NUMBER_MIN))?;

        let descriptor = Self { number, inode };
        let started = start(descriptor);
        close(number)?;
        Ok((started?, descriptor, Reader(reader)))
    }

    /// Returns whether a process has the descriptor, or `None` if the system does not tell. Only
    /// Linux does, and only for processes that this one could debug.
    pub(super) fn is_open_in(self, process: Pid) -> Option<bool> {
        match fs::read_link(format!("/proc/{process}/fd/{}", self.number)) {
            Ok(file) => Some(file == format!("pipe:[{}]", self.inode)),
            Err(error) if cfg!(target_os = "linux") && error.kind() == io::ErrorKind::NotFound => {
                Some(false)
            }
            Err(_) => None,
        }
    }
}

impl Reader {
    /// Returns whether a process may still have the descriptor.
    pub(super) fn has_writers(&self) -> bool {
        let mut pipe = [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)];
        let is_closed = poll(&mut pipe, PollTimeout::ZERO).is_ok()
            && pipe[0].revents().is_some_and(|events| events.contains(PollFlags::POLLHUP));
        !is_closed
    }
}

//! Sends signals to the processes of a command, and replaces this process by the command.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::RawFd;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, close};

use super::family::Family;
use super::{CANNOT_RUN, FAILED, NOT_FOUND};
use crate::failure::report;

/// The signals that `znode` passes on to the command.
pub(super) const PASSED_ON: [Signal; 6] = [
    Signal::SIGINT,
    Signal::SIGTERM,
    Signal::SIGHUP,
    Signal::SIGQUIT,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
];

/// How often a family is searched for processes that were started while the others were killed.
const KILL_ROUNDS_MAX: u32 = 100;

/// The processes of a command that get a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Receivers {
    All,
    /// Those in the process group in which the command runs. A process that has put its children
    /// into other groups, as `timeout` does, decides itself which signals they get.
    Group,
}

/// Sends a signal to processes of a command. SIGKILL always goes to all of them.
///
/// # Errors
/// Returns an error if processes belong to another user.
pub(super) fn send(family: &mut Family, receivers: Receivers, signal: Signal) -> io::Result<()> {
    if signal == Signal::SIGKILL {
        return kill_all(family);
    }

    // The search comes first, because it follows parents that the signal can end. It is not
    // repeated: a process may start another one to clean up.
    let members = family.receivers();
    let own_group = family.check_command();
    let mut result = send_to_own_group(family, signal);

    for member in members.iter().filter(|member| Some(member.group) != own_group) {
        // An error must not spare the other members.
        if receivers == Receivers::All || family.is_in_group(member) {
            result = result.and(send_to(member.id, signal));
        }
    }
    result
}

/// Sends a signal to the command's own process group, if it has one. Unlike a search, this misses
/// no process that is started meanwhile.
///
/// # Errors
/// As [`send`].
pub(super) fn send_to_own_group(family: &mut Family, signal: Signal) -> io::Result<()> {
    let Some(group) = family.check_command() else { return Ok(()) };
    send_to(Pid::from_raw(-group.as_raw()), signal)
}

fn kill_all(family: &mut Family) -> io::Result<()> {
    // Time is short, and a search is slow on a machine with many processes.
    let mut result = send_to_own_group(family, Signal::SIGKILL);

    let mut killed = BTreeSet::new();
    for _ in 0..KILL_ROUNDS_MAX {
        let mut members = family.receivers();
        members.retain(|member| killed.insert(member.id));
        if members.is_empty() {
            break;
        }

        for member in members {
            result = result.and(send_to(member.id, Signal::SIGKILL));
        }
    }
    result
}

/// Sends a signal to a process or, if the id is negative, to a process group. It may have ended.
fn send_to(receiver: Pid, signal: Signal) -> io::Result<()> {
    match kill(receiver, signal) {
        Ok(()) | Err(Errno::ESRCH) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Replaces this process by the command when the process `parent` writes to the inherited pipe
/// `gate`. Returns an exit code if the command is not run.
pub(super) fn become_command(parent: u32, gate: RawFd, command: &[OsString]) -> u8 {
    let Some((program, arguments)) = command.split_first() else { return FAILED };
    match may_start(parent, gate) {
        Ok(true) => {}
        Ok(false) => return FAILED,
        Err(error) => {
            report(&format!("the command was not started: cannot wait for znode: {error}"));
            return FAILED;
        }
    }

    // `exec` returns only if it has failed.
    let error = Command::new(program).args(arguments).exec();
    report(&format!("cannot run {}: {error}", program.display()));
    if error.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN }
}

/// Waits until the command may start. Returns `false` if the parent has died. On Linux, the
/// operating system sends SIGTERM to the command if the parent dies later.
fn may_start(parent: u32, gate: RawFd) -> io::Result<bool> {
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_pdeathsig(Signal::SIGTERM)?;

    // Without unsafe code, an inherited file can only be used through its name.
    let is_open = match File::open(format!("/dev/fd/{gate}")) {
        Ok(mut gate) => gate.read(&mut [0])? > 0,
        // FreeBSD has these names only on request.
        Err(error) if error.kind() == io::ErrorKind::NotFound => true,
        Err(error) => return Err(error),
    };
    close(gate)?;

    // The parent may have died before the operating system was asked to watch it.
    Ok(is_open && parent_id() == parent)
}

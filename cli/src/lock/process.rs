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

use super::family::{Family, Orphans, processes};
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

/// The processes of a command.
#[derive(Debug)]
pub(super) enum Target {
    /// The command has this process group of its own.
    Group(Pid),
    /// The command shares the process group of `znode`.
    Family(Family),
}

impl Target {
    /// Creates a target from the number in `Instruction::Started`. `group` is the process group of
    /// `znode`. Returns `None` if the number does not belong to a single process or process group.
    pub(super) fn new(number: i32, group: Pid, orphans: Orphans) -> Option<Self> {
        match number {
            2.. => Some(Self::Family(Family::new(Pid::from_raw(number), group, orphans))),
            ..-1 => number.checked_neg().map(Pid::from_raw).map(Self::Group),
            _ => None,
        }
    }

    /// Sends a signal to the processes.
    ///
    /// # Errors
    /// Returns an error if processes belong to another user.
    pub(super) fn send(&self, signal: Signal) -> io::Result<()> {
        let family = match self {
            Self::Group(group) => return send(group_id(*group), Some(signal)).map(drop),
            Self::Family(family) => family,
        };

        // Other signals than SIGKILL are sent once: a process may start another one to clean up.
        let rounds = if signal == Signal::SIGKILL { KILL_ROUNDS_MAX } else { 1 };
        let mut signalled = BTreeSet::new();
        let mut result = Ok(());
        for _ in 0..rounds {
            let new = &family.search().running - &signalled;
            if new.is_empty() {
                break;
            }

            // An error must not spare the other members.
            for member in &new {
                result = result.and(send(*member, Some(signal)).map(drop));
            }
            signalled.extend(new);
        }
        result
    }

    /// Sends a signal to the processes that are not in the process group of `znode`.
    ///
    /// # Errors
    /// As [`send`](Self::send).
    pub(super) fn send_outside_group(&self, signal: Signal) -> io::Result<()> {
        let group = match self {
            Self::Group(group) => *group,
            Self::Family(family) => family.command(),
        };
        send(group_id(group), Some(signal)).map(drop)
    }

    /// Returns whether one of the processes may still run. Zombies do not count: in a container,
    /// there may be no process that reaps them.
    pub(super) fn is_running(&self) -> bool {
        // A search can miss a process that is started meanwhile by one that then ends.
        !(self.seems_ended() && self.seems_ended())
    }

    fn seems_ended(&self) -> bool {
        match self {
            // Sending fails if the processes belong to another user, but then they exist.
            Self::Group(group) if !send(group_id(*group), None).unwrap_or(true) => true,
            Self::Group(group) => {
                let members = processes(&[*group]);
                !members.is_empty() && members.iter().all(|member| member.is_zombie)
            }
            Self::Family(family) => {
                let search = family.search();
                search.is_complete && search.running.is_empty()
            }
        }
    }
}

/// Returns the number by which `kill` knows a process group.
fn group_id(group: Pid) -> Pid {
    Pid::from_raw(-group.as_raw())
}

/// Sends a signal. Returns `false` if there is no such process or process group.
fn send(receiver: Pid, signal: Option<Signal>) -> io::Result<bool> {
    match kill(receiver, signal) {
        Ok(()) => Ok(true),
        Err(Errno::ESRCH) => Ok(false),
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write as _;
    use std::process::Stdio;

    use super::*;

    /// During `exec`, a process of the command has an empty environment, too.
    #[test]
    fn command_may_still_run_while_an_environment_in_its_group_is_empty() {
        for (environment, is_running) in [(None, true), (Some(("OTHER", "1")), false)] {
            let mut cat = Command::new("cat");
            cat.env_clear().envs(environment).process_group(0);
            let mut cat = cat.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            // The echo shows that its own `exec` is over.
            cat.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
            cat.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

            let group = Pid::from_raw(cat.id().try_into().unwrap());
            let ended_command = i32::MAX;
            let target = Target::new(ended_command, group, Orphans::marked(Pid::this(), 1));
            assert_eq!(target.unwrap().is_running(), is_running);
            cat.wait().unwrap();
        }
    }
}

//! The messages between the two processes of `znode lock`: the one that holds the lock, and the one
//! that runs the command. The holder first gets the file of settings, after its length. Each later
//! message is one line.

use std::fmt;
use std::time::Duration;

use nix::unistd::Pid;
use znode::Moment;

use super::descriptor::Descriptor;

/// A message from the process that holds the lock to the process that runs the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Report {
    /// The lock was acquired.
    Acquired { token: i64, session_timeout: Duration, safe_until: Moment },
    /// No other client can get the lock before this moment of the clock in `clock.rs`.
    SafeUntil(Moment),
    /// The lock is lost, for this reason.
    Lost(String),
    /// The command must not run, because of the cooldown. Sent instead of `Acquired`.
    Skipped,
}

/// A message from the process that runs the command to the process that holds the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Instruction {
    /// The command was started as this process, and has inherited this descriptor, if any.
    Started { command: Pid, descriptor: Option<Descriptor> },
    /// The command has ended. It has succeeded if it has exited with 0, and was not asked to end.
    Release { has_succeeded: bool },
}

/// Returns the first message to the process that holds the lock.
pub(super) fn settings_message(file: &[u8]) -> Vec<u8> {
    [&(file.len() as u64).to_be_bytes(), file].concat()
}

impl Report {
    /// Parses a line. Returns `None` if the line is not a valid report.
    pub(super) fn parse(line: &str) -> Option<Self> {
        if line == "skipped" {
            return Some(Self::Skipped);
        }

        let (kind, rest) = line.split_once(' ')?;
        match kind {
            "acquired" => {
                let mut numbers = rest.split(' ');
                let token = numbers.next()?.parse().ok()?;
                let session_timeout = Duration::from_nanos(numbers.next()?.parse().ok()?);
                let safe_until = Moment::from_nanos(numbers.next()?.parse().ok()?);
                Some(Self::Acquired { token, session_timeout, safe_until })
            }
            "safe-until" => rest.parse().ok().map(Moment::from_nanos).map(Self::SafeUntil),
            "lost" => Some(Self::Lost(rest.to_owned())),
            _ => None,
        }
    }
}

impl Instruction {
    /// Parses a line. Returns `None` if the line is not a valid instruction.
    pub(super) fn parse(line: &str) -> Option<Self> {
        match line.split_once(' ') {
            Some(("started", rest)) => {
                let mut numbers = rest.split(' ');
                // For `kill`, lower ids mean whole groups, or all processes.
                let command = numbers.next()?.parse().ok().filter(|id| *id > 1)?;
                let descriptor = match numbers.next() {
                    Some(number) => {
                        let inode = numbers.next()?.parse().ok()?;
                        Some(Descriptor { number: number.parse().ok()?, inode })
                    }
                    None => None,
                };
                Some(Self::Started { command: Pid::from_raw(command), descriptor })
            }
            Some(("release", "succeeded")) => Some(Self::Release { has_succeeded: true }),
            Some(("release", "failed")) => Some(Self::Release { has_succeeded: false }),
            _ => None,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acquired { token, session_timeout, safe_until } => {
                let timeout_ns = session_timeout.as_nanos();
                let until_ns = safe_until.as_nanos();
                write!(f, "acquired {token} {timeout_ns} {until_ns}")
            }
            Self::SafeUntil(moment) => write!(f, "safe-until {}", moment.as_nanos()),
            Self::Lost(reason) => write!(f, "lost {reason}"),
            Self::Skipped => f.write_str("skipped"),
        }
    }
}

impl fmt::Display for Instruction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { command, descriptor: None } => write!(f, "started {command}"),
            Self::Started { command, descriptor: Some(descriptor) } => {
                write!(f, "started {command} {} {}", descriptor.number, descriptor.inode)
            }
            Self::Release { has_succeeded: true } => f.write_str("release succeeded"),
            Self::Release { has_succeeded: false } => f.write_str("release failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_between_lock_holder_and_supervisor_can_be_parsed() {
        let safe_until = Moment::from_nanos(u64::MAX);
        let session_timeout = Duration::from_millis(1500);
        for report in [
            Report::Acquired { token: i64::MAX, session_timeout, safe_until },
            Report::SafeUntil(Moment::START),
            Report::Lost("the session expired".to_owned()),
            Report::Skipped,
        ] {
            assert_eq!(Report::parse(&report.to_string()), Some(report));
        }
        for instruction in [
            Instruction::Started {
                command: Pid::from_raw(4711),
                descriptor: Some(Descriptor { number: 10, inode: 815 }),
            },
            Instruction::Started { command: Pid::from_raw(4711), descriptor: None },
            Instruction::Release { has_succeeded: true },
            Instruction::Release { has_succeeded: false },
        ] {
            assert_eq!(Instruction::parse(&instruction.to_string()), Some(instruction));
        }
        for line in ["", "acquired 1 2", "safe-until soon", "lost", "released", "started 1 2 3"] {
            assert_eq!((Report::parse(line), Instruction::parse(line)), (None, None), "{line}");
        }
    }
}

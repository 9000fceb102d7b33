//! Ends the process of another server.

use std::io;

#[cfg(unix)]
use rustix::io::Errno;
#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};

/// Sends SIGTERM to a process. Returns `false` if there is no such process, or if this user may not
/// end it.
#[cfg(unix)]
pub(super) fn terminate(pid: u32) -> io::Result<bool> {
    let Some(process) = single_process(pid) else { return Ok(false) };
    was_sent(pid, kill_process(process, Signal::TERM))
}

/// Ends a process at once. Returns `false` if there is no such process, or if this user may not end
/// it.
#[cfg(not(unix))]
pub(super) fn terminate(pid: u32) -> io::Result<bool> {
    let mut taskkill = std::process::Command::new("taskkill");
    let output = taskkill.args(["/F", "/PID", &pid.to_string()]).output().map_err(|error| {
        io::Error::other(format!("cannot run `taskkill` to end process {pid}: {error}"))
    })?;
    Ok(output.status.success())
}

/// Converts the number of a process. Returns `None` if it is zero or would become negative, because
/// the system would then signal a process group, or all processes.
#[cfg(unix)]
fn single_process(pid: u32) -> Option<Pid> {
    Pid::from_raw(i32::try_from(pid).ok()?)
}

#[cfg(unix)]
fn was_sent(pid: u32, result: Result<(), Errno>) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        // SELinux and AppArmor refuse a signal with `EACCES`.
        Err(Errno::SRCH | Errno::PERM | Errno::ACCESS) => Ok(false),
        Err(error) => {
            Err(io::Error::other(format!("cannot send SIGTERM to process {pid}: {error}")))
        }
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn number_never_becomes_a_group_or_all_processes() {
        for pid in [0, i32::MAX.cast_unsigned() + 1, u32::MAX - 1, u32::MAX] {
            assert_eq!(single_process(pid), None, "{pid}");
        }
        for pid in [1, 4711, i32::MAX] {
            assert_eq!(single_process(pid.cast_unsigned()).unwrap().as_raw_nonzero().get(), pid);
        }
    }

    #[test]
    fn missing_process_or_permission_counts_as_not_sent() {
        assert!(was_sent(7, Ok(())).unwrap());
        for error in [Errno::SRCH, Errno::PERM, Errno::ACCESS] {
            assert!(!was_sent(7, Err(error)).unwrap(), "{error}");
        }
    }

    #[test]
    fn unexpected_error_names_the_process() {
        let error = was_sent(7, Err(Errno::NOSYS)).unwrap_err().to_string();
        assert!(error.starts_with("cannot send SIGTERM to process 7: "), "{error}");
    }
}

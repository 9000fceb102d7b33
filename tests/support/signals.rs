//! Signals to other processes, without the `kill` program, which slim containers lack.

use std::io;

/// Sends a signal to one process. The name is written as for `kill`, such as `-STOP`.
///
/// # Errors
/// The process has ended, or belongs to another user.
#[cfg(unix)]
pub fn send_signal(pid: u32, name: &str) -> io::Result<()> {
    use rustix::process::{Pid, Signal, kill_process};

    let signal = match name {
        "-CONT" => Signal::CONT,
        "-HUP" => Signal::HUP,
        "-INT" => Signal::INT,
        "-KILL" => Signal::KILL,
        "-QUIT" => Signal::QUIT,
        "-STOP" => Signal::STOP,
        "-TERM" => Signal::TERM,
        "-USR1" => Signal::USR1,
        "-USR2" => Signal::USR2,
        _ => panic!("add the signal {name} to `send_signal`"),
    };
    let pid = Pid::from_raw(pid.try_into().unwrap()).unwrap();
    Ok(kill_process(pid, signal)?)
}

/// Returns an error, because only Unix has signals.
#[cfg(not(unix))]
pub fn send_signal(pid: u32, name: &str) -> io::Result<()> {
    let message = format!("cannot send {name} to process {pid}: only Unix has signals");
    Err(io::Error::new(io::ErrorKind::Unsupported, message))
}

//! Standard input, whose end stops a server with data in memory.
//!
//! A program that starts such a server keeps the other end of a pipe. If that program dies, the
//! server ends, too. A shell that starts a server in the background connects the server's standard
//! input to `/dev/null`. That input is at its end from the start, so its end must not stop the
//! server.

use std::io;

use tokio::sync::oneshot;

/// Returns a receiver that resolves when standard input has ended, or `None` if its end must not
/// stop the server. The input is read on a thread that nothing waits for, since a read cannot be
/// cancelled.
///
/// # Errors
/// The operating system refuses a thread.
pub(super) fn ended() -> io::Result<Option<oneshot::Receiver<()>>> {
    if !can_end() {
        return Ok(None);
    }
    let (tell, ended) = oneshot::channel();
    let started = std::thread::Builder::new().spawn(move || {
        // An input that cannot be read any more has ended.
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        // The server may have stopped before.
        let _ = tell.send(());
    });
    started.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot start a thread for standard input: {error}"))
    })?;
    Ok(Some(ended))
}

/// Returns whether standard input is a pipe, a socket, or the terminal of a program in the
/// foreground.
#[cfg(unix)]
fn can_end() -> bool {
    use std::fs::File;
    use std::io::IsTerminal as _;
    use std::os::fd::AsFd as _;
    use std::os::unix::fs::FileTypeExt as _;

    let input = io::stdin();
    if input.is_terminal() {
        return !is_in_background();
    }
    let file = input.as_fd().try_clone_to_owned().map(File::from);
    let kind = file.and_then(|file| Ok(file.metadata()?.file_type()));
    kind.is_ok_and(|kind| kind.is_fifo() || kind.is_socket())
}

#[cfg(not(unix))]
fn can_end() -> bool {
    true
}

/// Returns whether a shell has started the program in the background of its terminal. The operating
/// system would suspend the program if it read from the terminal.
#[cfg(unix)]
fn is_in_background() -> bool {
    process_groups().is_some_and(|[own, foreground]| foreground > 0 && own != foreground)
}

/// Returns the process group of this program, and the one in the foreground of its terminal. The
/// latter is not positive if the program has no terminal.
#[cfg(unix)]
fn process_groups() -> Option<[i64; 2]> {
    if let Ok(stat) = std::fs::read_to_string("/proc/self/stat") {
        // The name of the program is in parentheses and may contain anything. These fields follow:
        // state, parent, process group, session, terminal, process group in the foreground.
        let mut fields = stat.rsplit(')').next()?.split_whitespace();
        return Some([fields.nth(2)?.parse().ok()?, fields.nth(2)?.parse().ok()?]);
    }
    let process = std::process::id().to_string();
    let mut command = std::process::Command::new("ps");
    let output = command.args(["-o", "pgid=", "-o", "tpgid=", "-p", &process]).output().ok()?;
    let output = String::from_utf8_lossy(&output.stdout);
    let mut fields = output.split_whitespace();
    Some([fields.next()?.parse().ok()?, fields.next()?.parse().ok()?])
}

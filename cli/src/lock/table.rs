//! Reads the system's table of processes: from `/proc` on Linux, and from `ps` elsewhere.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::process::Command;

use nix::unistd::{Pid, getpid};

/// The first size of the buffer for a process's environment, in bytes. Linux allows 6 MiB, but
/// clearing such a buffer slows a search down so much that it misses short-lived processes.
const ENVIRONMENT_BUFFER: usize = 16 << 10;

/// A line of the table of processes.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) parent: Pid,
    pub(super) group: Pid,
    pub(super) start: Start,
    pub(super) name: String,
    /// Whether all of its threads have ended, and it was not reaped yet.
    pub(super) is_zombie: bool,
}

/// When a process was started. This tells it from a later process that gets the same id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Start {
    /// The clock ticks since the system was booted.
    Ticks(u64),
    /// The date as `ps` prints it. Its order has no meaning.
    Date(String),
    Unknown,
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.id, self.name)
    }
}

/// Returns all processes that this process can see.
pub(super) fn processes() -> Vec<Process> {
    if !cfg!(target_os = "linux") {
        return from_ps();
    }

    // The `/proc` of another PID namespace has ids that mean other processes here.
    if !fs::read_link("/proc/self").is_ok_and(|own| own == getpid().to_string()) {
        return Vec::new();
    }

    let entries = fs::read_dir("/proc").into_iter().flatten();
    let ids = entries.filter_map(|entry| parse_id(entry.ok()?.file_name().to_str()?));
    ids.filter_map(from_proc).collect()
}

/// Reads a process's environment in one call, because an `exec` between two calls would cut it off.
///
/// # Errors
/// Returns an error if the process has ended or is protected, and on other systems than Linux.
pub(super) fn environment(id: Pid) -> io::Result<Vec<u8>> {
    let mut all = vec![0; ENVIRONMENT_BUFFER];
    loop {
        let len = File::open(format!("/proc/{id}/environ"))?.read(&mut all)?;
        if len < all.len() {
            all.truncate(len);
            return Ok(all);
        }
        all = vec![0; 2 * len];
    }
}

fn from_proc(id: Pid) -> Option<Process> {
    let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    // The name is in parentheses, and can contain any character.
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
    let fields: Vec<&str> = rest.split(' ').collect();
    // The numbers are those of proc(5).
    let field = |number: usize| fields.get(number - 3).copied();

    Some(Process {
        id,
        parent: parse_id(field(4)?)?,
        group: parse_id(field(5)?)?,
        start: Start::Ticks(field(22)?.parse().ok()?),
        name: name.to_owned(),
        // The state is that of the main thread, and other threads may still run.
        is_zombie: matches!(field(3)?, "Z" | "X") && matches!(field(20)?, "0" | "1"),
    })
}

fn from_ps() -> Vec<Process> {
    let mut ps = Command::new("ps");
    ps.arg("-A").env("LC_ALL", "C");
    for column in ["pid=", "ppid=", "pgid=", "stat=", "lstart=", "comm="] {
        ps.args(["-o", column]);
    }
    let table = ps.output().map(|table| table.stdout).unwrap_or_default();

    let process = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let ([id, parent, group, state], rest) = fields.split_first_chunk()?;
        // A date has five words, as in "Mon Jan  5 09:30:07 2026".
        let (date, name) = rest.split_at_checked(5)?;
        Some(Process {
            id: parse_id(id)?,
            parent: parse_id(parent)?,
            group: parse_id(group)?,
            start: Start::Date(date.join(" ")),
            name: name.join(" "),
            is_zombie: state.starts_with('Z'),
        })
    };
    String::from_utf8_lossy(&table).lines().filter_map(process).collect()
}

fn parse_id(text: &str) -> Option<Pid> {
    text.parse().ok().map(Pid::from_raw)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use nix::unistd::{getpgrp, getppid};

    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn environment_that_exceeds_the_first_buffer_is_read_whole() {
        use std::process::Stdio;

        let value = "x".repeat(3 * ENVIRONMENT_BUFFER);
        let mut cat = Command::new("cat");
        cat.env_clear().env("A", &value);
        let mut cat = cat.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // The echo shows that its `exec` is over.
        cat.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        cat.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let all = environment(Pid::from_raw(cat.id().try_into().unwrap())).unwrap();
        assert!(all == format!("A={value}\0").as_bytes(), "read {} bytes", all.len());
        cat.wait().unwrap();
    }

    #[test]
    fn each_table_of_processes_contains_this_process() {
        let mut tables = vec![processes()];
        if Command::new("ps").output().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            // Unlike `eprintln!`, this is shown for a test that passes.
            writeln!(io::stderr(), "`ps` is not installed, so only /proc is tested").unwrap();
        } else {
            tables.push(from_ps());
        }

        for table in tables {
            let own = table.into_iter().find(|process| process.id == getpid()).unwrap();
            assert_eq!((own.parent, own.group, own.is_zombie), (getppid(), getpgrp(), false));
            assert!(own.name.contains("znode"), "{own}");
        }
    }
}

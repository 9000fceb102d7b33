//! Finds the processes of a command that shares the process group of `znode`.
//!
//! Only one process group can use a terminal. So if there is a terminal, the command stays in the
//! group of its caller, together with the calling script and the rest of a pipeline. Signals must
//! not reach those, so the processes of the command are found one by one, by their parents.
//!
//! On Linux, a process whose parent has ended is adopted by the process that runs the command. If
//! that one was killed, the process that holds the lock recognises them by their environment.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::process::Command;

use nix::unistd::{Pid, getpgid, getpgrp, getpid};

/// The environment variable with the id of the process that runs the command.
pub(super) const SUPERVISOR: &str = "ZNODE_LOCK_PID";
/// The environment variable with the fencing token of the lock.
pub(super) const TOKEN: &str = "ZNODE_LOCK_TOKEN";

/// The first size of the buffer for a process's environment, in bytes. Linux allows 6 MiB, but
/// clearing such a buffer slows a search down so much that it misses short-lived processes.
const ENVIRONMENT_BUFFER: usize = 16 << 10;

/// A command, and the processes that it has started. Those in a process group of their own do not
/// count, unless the command itself has created that group, as `timeout` does.
#[derive(Debug)]
pub(super) struct Family {
    command: Pid,
    group: Pid,
    orphans: Orphans,
    /// The members at the last search.
    known: RefCell<BTreeSet<Pid>>,
}

/// How processes of a command are recognised after their parent has ended.
#[derive(Debug, Clone)]
pub(super) enum Orphans {
    /// They are children of this process, except those that it had before.
    Adopted { except: BTreeSet<Pid> },
    /// Their environment contains these entries.
    Marked([String; 2]),
}

/// The result of one search for the members of a family.
#[derive(Debug)]
pub(super) struct Search {
    /// The members that have not ended.
    pub(super) running: BTreeSet<Pid>,
    /// Whether the search could decide for each process whether it is a member.
    pub(super) is_complete: bool,
}

/// A line of the table of processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    id: Pid,
    parent: Pid,
    /// Whether all of its threads have ended, and it was not reaped yet.
    pub(super) is_zombie: bool,
}

impl Orphans {
    /// Makes this process adopt the orphans of the children that it starts from now on, if the
    /// system can do that.
    pub(super) fn adopt() -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        nix::sys::prctl::set_child_subreaper(true)?;
        // A shell leaves children to the program that replaces it, as in `znode … > >(tee log)`.
        let children = processes(&[getpgrp()]).into_iter().filter(|one| one.parent == getpid());
        Ok(Self::Adopted { except: children.map(|child| child.id).collect() })
    }

    /// Recognises the orphans of the command that another process runs with this token. They have
    /// inherited the id of that process and the token as environment variables.
    pub(super) fn marked(supervisor: Pid, token: i64) -> Self {
        Self::Marked([format!("{SUPERVISOR}={supervisor}"), format!("{TOKEN}={token}")])
    }

    /// Returns whether the process is an orphan of the command. An unreadable environment means
    /// that it is not. An empty one gives `None`, because Linux also shows it during `exec`.
    fn contain(&self, process: &Process) -> Option<bool> {
        match self {
            Self::Adopted { except } => {
                Some(process.parent == getpid() && !except.contains(&process.id))
            }
            Self::Marked(marks) => {
                let Ok(all) = environment(process.id) else { return Some(false) };
                if all.is_empty() {
                    return None;
                }
                let entries = || all.split(|byte| *byte == 0);
                Some(marks.iter().all(|mark| entries().any(|entry| entry == mark.as_bytes())))
            }
        }
    }
}

impl Family {
    /// Creates the family of a command that was started in the process group `group`.
    pub(super) fn new(command: Pid, group: Pid, orphans: Orphans) -> Self {
        Self { command, group, orphans, known: RefCell::new([command].into()) }
    }

    pub(super) fn command(&self) -> Pid {
        self.command
    }

    /// Searches for the members that have not ended.
    pub(super) fn search(&self) -> Search {
        let all = processes(&[self.group, self.command]);
        let mut known = self.known.borrow_mut();
        let mut is_complete = true;
        let (mut members, mut others): (Vec<Process>, Vec<Process>) =
            all.into_iter().partition(|one| {
                let is_member =
                    if known.contains(&one.id) { Some(true) } else { self.orphans.contain(one) };
                is_complete &= is_member.is_some() || one.is_zombie;
                is_member == Some(true)
            });

        // Add the children of each member, and then theirs.
        let mut next = 0;
        while let Some(parent) = members.get(next).map(|member| member.id) {
            members.extend(others.extract_if(.., |other| other.parent == parent));
            next += 1;
        }

        // Once the command has ended, an unrelated process can get its id.
        let has_command = known.contains(&self.command) && getpgid(Some(self.command)).is_ok();
        *known = members.iter().map(|member| member.id).collect();

        // The command counts even if the table of processes cannot be read.
        if has_command && known.insert(self.command) {
            members.push(Process { id: self.command, parent: self.group, is_zombie: false });
        }
        let running = members.iter().filter(|member| !member.is_zombie).map(|member| member.id);
        Search { running: running.collect(), is_complete }
    }
}

/// Reaps the adopted processes that end, and never returns. The runtime reaps the children `own`.
#[cfg(target_os = "linux")]
pub(super) async fn reap_orphans(mut ended: tokio::signal::unix::Signal, own: [Option<Pid>; 2]) {
    use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};

    // `WNOWAIT` only finds a child that has ended, and leaves it to be reaped.
    let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    while ended.recv().await.is_some() {
        while let Some(child) = waitid(Id::All, peek).ok().and_then(|status| status.pid())
            && !own.contains(&Some(child))
            && waitpid(child, None).is_ok()
        {}
    }
}

/// Returns the processes of these process groups.
pub(super) fn processes(groups: &[Pid]) -> Vec<Process> {
    let is_member = |id: Pid| getpgid(Some(id)).is_ok_and(|group| groups.contains(&group));
    if !Path::new("/proc/self/stat").exists() {
        return from_ps().into_iter().filter(|process| is_member(process.id)).collect();
    }

    let entries = fs::read_dir("/proc").into_iter().flatten();
    let ids = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    ids.map(Pid::from_raw).filter(|id| is_member(*id)).filter_map(from_proc).collect()
}

/// Reads a process's environment in one call, because an `exec` between two calls would cut it off.
fn environment(id: Pid) -> io::Result<Vec<u8>> {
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
    // The name is in parentheses. The state and the parent follow; later, the number of threads.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    let parent = Pid::from_raw(fields.next()?.parse().ok()?);

    // The state is that of the main thread, and other threads may still run.
    let is_zombie = state == "Z" && fields.nth(15)? == "1";
    Some(Process { id, parent, is_zombie })
}

/// Returns all processes, on a system without Linux's `/proc`.
fn from_ps() -> Vec<Process> {
    let table =
        Command::new("ps").args(["-A", "-o", "pid=", "-o", "ppid=", "-o", "stat="]).output();
    let table = table.map(|table| table.stdout).unwrap_or_default();

    let process = |line: &str| {
        let mut fields = line.split_whitespace();
        let id = Pid::from_raw(fields.next()?.parse().ok()?);
        let parent = Pid::from_raw(fields.next()?.parse().ok()?);
        Some(Process { id, parent, is_zombie: fields.next()?.starts_with('Z') })
    };
    String::from_utf8_lossy(&table).lines().filter_map(process).collect()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn process_that_gets_the_id_of_an_ended_command_is_no_member() {
        let unused = Pid::from_raw(i32::MAX);
        let mut family = Family::new(unused, unused, Orphans::marked(unused, 1));
        assert!(family.search().running.is_empty());

        // A test cannot choose the id of a new process, so it changes that of the command.
        family.command = getpid();
        assert!(family.search().running.is_empty());
    }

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
        let own = Process { id: getpid(), parent: nix::unistd::getppid(), is_zombie: false };
        assert!(processes(&[getpgrp()]).contains(&own));
        if Command::new("ps").output().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            // Unlike `eprintln!`, this is shown for a test that passes.
            writeln!(io::stderr(), "`ps` is not installed, so only /proc is tested").unwrap();
        } else {
            assert!(from_ps().contains(&own));
        }
    }
}

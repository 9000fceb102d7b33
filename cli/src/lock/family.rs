//! Finds the processes of a command.
//!
//! A process group is not enough. `timeout`, `setsid` and `su` put their program into another one.
//! And on a terminal, the command shares its group with the calling script and the rest of a
//! pipeline, which signals must not reach. So the processes are found one by one, by their parents.
//!
//! On Linux, a process whose parent has ended is adopted by the process that runs the command. The
//! process that holds the lock recognises such an orphan by what it has inherited.

use std::collections::BTreeSet;

use nix::errno::Errno;
use nix::sys::signal::{kill, killpg};
use nix::unistd::{Pid, getpgid, getpid};

use super::descriptor::{Descriptor, Reader};
use super::table::{Process, Start, environment, processes};

/// The environment variable with the id of the process that runs the command.
pub(super) const SUPERVISOR: &str = "ZNODE_LOCK_PID";
/// The environment variable with the fencing token of the lock.
pub(super) const TOKEN: &str = "ZNODE_LOCK_TOKEN";

/// A command, and the processes that it has started.
#[derive(Debug)]
pub(super) struct Family {
    /// The id of the command, and of its process group if it has its own. `None` once both have
    /// ended, because an unrelated process can then get that id.
    command: Option<Pid>,
    /// `None` with `--close`.
    descriptor: Option<Descriptor>,
    znode: Znode,
    /// The members that were found earlier. They stay members when their parents end.
    known: BTreeSet<(Pid, Start)>,
    /// Whether daemons are no members: processes that have left the command's group, have closed
    /// the descriptor, and are not the child of a member.
    spares_daemons: bool,
    /// Only the process that runs the command has it.
    reader: Option<Reader>,
}

/// The two processes of `znode`, which are no members.
#[derive(Debug, Clone, Copy)]
pub(super) struct Znode {
    pub(super) supervisor: Pid,
    pub(super) holder: Pid,
    /// The supervisor's process group. On a terminal, the command shares it.
    pub(super) group: Pid,
    /// The fencing token in the command's environment.
    pub(super) token: i64,
    /// Whether each other child of the supervisor is a member, as [`adopt_orphans`] has returned.
    pub(super) adopts_only_members: bool,
}

/// The result of one search for the members of a family.
#[derive(Debug)]
struct Search {
    /// The members that have not ended. Zombies do not count: in a container, there may be no
    /// process that reaps them.
    running: Vec<Process>,
    /// Whether the search could decide for each process in the group of `znode` whether it is a
    /// member.
    is_complete: bool,
}

impl Family {
    pub(super) fn new(
        command: Pid,
        descriptor: Option<Descriptor>,
        reader: Option<Reader>,
        znode: Znode,
    ) -> Self {
        let known = BTreeSet::new();
        Self { command: Some(command), descriptor, znode, known, spares_daemons: false, reader }
    }

    /// Returns the id of the command while it or a process group with its id exists. Call this
    /// regularly, so that the id is forgotten before the system can use it again.
    pub(super) fn check_command(&mut self) -> Option<Pid> {
        let is_unused = |command: &mut Pid| {
            kill(*command, None) == Err(Errno::ESRCH) && killpg(*command, None) == Err(Errno::ESRCH)
        };
        self.command.take_if(is_unused);
        self.command
    }

    /// Makes daemons no members from now on.
    pub(super) fn spare_daemons(&mut self) {
        self.spares_daemons = true;
        self.known.clear();
    }

    /// Returns the members that have not ended.
    pub(super) fn members(&mut self) -> Vec<Process> {
        self.search().running
    }

    /// Returns the members that have not ended. They stay members even if they become daemons, as
    /// happens when a signal ends their parent.
    pub(super) fn receivers(&mut self) -> Vec<Process> {
        let members = self.members();
        self.remember(&members);
        members
    }

    /// Returns whether a member is in the process group in which the command runs.
    pub(super) fn is_in_group(&self, member: &Process) -> bool {
        member.group == self.znode.group
            || self.command.is_some_and(|command| [member.id, member.group].contains(&command))
    }

    /// Returns whether a member still runs.
    pub(super) fn is_running(&mut self) -> bool {
        self.check_command();
        // A search can miss a process that is started meanwhile by one that then ends.
        self.is_descriptor_open() || (0..2).any(|_| !self.members().is_empty())
    }

    /// Returns whether a member still runs in the process group in which the command runs.
    pub(super) fn is_group_running(&mut self) -> bool {
        (0..2).any(|_| self.members().iter().any(|member| self.is_in_group(member)))
    }

    /// Returns whether a member still runs, or a process that cannot be recognised at the moment.
    /// That can last forever, so the caller must limit its wait.
    pub(super) fn may_be_running(&mut self) -> bool {
        (0..2).any(|_| {
            let search = self.search();
            !search.is_complete || !search.running.is_empty()
        })
    }

    fn is_descriptor_open(&self) -> bool {
        self.reader.as_ref().is_some_and(Reader::has_writers)
    }

    fn search(&mut self) -> Search {
        let mut all = processes();
        if let Some(command) = self.check_command()
            && !all.iter().any(|one| [one.id, one.group].contains(&command))
        {
            all.push(unlisted(command));
        }

        // A process that is older than this one cannot have inherited anything from the command.
        let own_start = all.iter().find(|one| one.id == getpid()).map(|own| own.start.clone());
        all.retain(|one| ![self.znode.supervisor, self.znode.holder].contains(&one.id));

        let mut is_complete = true;
        let mut running = extract_with_descendants(&mut all, |one| {
            if self.is_known(one) || [Some(one.id), Some(one.group)].contains(&self.command) {
                return true;
            }
            if self.znode.adopts_only_members {
                return one.parent == self.znode.supervisor;
            }
            if one.is_zombie || own_start.as_ref().is_some_and(|own| one.start < *own) {
                return false;
            }

            let is_marked = self.is_marked(one);
            is_complete &= is_marked.is_some() || one.group != self.znode.group;
            is_marked == Some(true)
        });
        running.retain(|member| !member.is_zombie);

        if self.spares_daemons {
            // A daemon looks like a member while it starts, so nothing is remembered here.
            running = self.without_daemons(running);
        } else {
            self.remember(&running);
        }
        Search { running, is_complete }
    }

    fn without_daemons(&self, mut all: Vec<Process>) -> Vec<Process> {
        let has_descriptor = |one: &Process| self.has_descriptor(one);
        let members = extract_with_descendants(&mut all, |one| {
            self.is_known(one) || self.is_in_group(one) || has_descriptor(one) == Some(true)
        });

        if members.is_empty() && self.is_descriptor_open() {
            // A process that does not show its descriptors must have it.
            return extract_with_descendants(&mut all, |one| has_descriptor(one).is_none());
        }
        members
    }

    /// Returns whether a process has inherited the descriptor, or the command's variables. An empty
    /// environment gives `None`, because Linux also shows it during `exec`.
    fn is_marked(&self, process: &Process) -> Option<bool> {
        if self.has_descriptor(process) == Some(true) {
            return Some(true);
        }

        let Ok(all) = environment(process.id) else { return Some(false) };
        if all.is_empty() {
            return None;
        }

        let Znode { supervisor, token, .. } = self.znode;
        let marks = [format!("{SUPERVISOR}={supervisor}"), format!("{TOKEN}={token}")];
        let entries = || all.split(|byte| *byte == 0);
        Some(marks.iter().all(|mark| entries().any(|entry| entry == mark.as_bytes())))
    }

    /// Returns whether a process has the descriptor, or `None` if the system does not tell.
    fn has_descriptor(&self, process: &Process) -> Option<bool> {
        self.descriptor.map_or(Some(false), |descriptor| descriptor.is_open_in(process.id))
    }

    fn is_known(&self, process: &Process) -> bool {
        self.known.contains(&(process.id, process.start.clone()))
    }

    fn remember(&mut self, members: &[Process]) {
        self.known = members.iter().map(|member| (member.id, member.start.clone())).collect();
    }
}

/// Makes this process adopt the orphans among its descendants, if the system can do that. Returns
/// whether it will adopt only those of the command that it starts next.
pub(super) fn adopt_orphans(holder: Pid) -> bool {
    #[cfg(target_os = "linux")]
    let adopts = nix::sys::prctl::set_child_subreaper(true).is_ok();
    #[cfg(not(target_os = "linux"))]
    let adopts = false;

    // The first process of a container adopts all its orphans. And a shell leaves its children to
    // the program that replaces it, as in `znode … > >(tee log)`. They can leave orphans, too.
    let is_inherited = |one: &Process| one.parent == getpid() && one.id != holder;
    adopts && getpid().as_raw() != 1 && !processes().iter().any(is_inherited)
}

/// Reaps the adopted processes that end, and never returns. The runtime reaps the children `own`.
#[cfg(target_os = "linux")]
pub(super) async fn reap_orphans(mut ended: tokio::signal::unix::Signal, own: [Pid; 2]) {
    use nix::sys::wait::{Id, WaitPidFlag, waitid, waitpid};

    // `WNOWAIT` only finds a child that has ended, and leaves it to be reaped.
    let peek = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    while ended.recv().await.is_some() {
        while let Some(child) = waitid(Id::All, peek).ok().and_then(|status| status.pid())
            && !own.contains(&child)
            && waitpid(child, None).is_ok()
        {}
    }
}

/// Removes the processes that match from `all`, with their descendants, and returns them.
fn extract_with_descendants(
    all: &mut Vec<Process>,
    mut matches: impl FnMut(&Process) -> bool,
) -> Vec<Process> {
    let mut found: Vec<Process> = all.extract_if(.., |one| matches(one)).collect();
    let mut next = 0;
    while let Some(parent) = found.get(next).map(|one| one.id) {
        found.extend(all.extract_if(.., |other| other.parent == parent));
        next += 1;
    }
    found
}

/// Stands for a command or its process group that exists, but is not in the table of processes.
/// The table can be unreadable, or hide the processes of other users.
fn unlisted(command: Pid) -> Process {
    Process {
        id: command,
        parent: command,
        group: getpgid(Some(command)).unwrap_or(command),
        start: Start::Unknown,
        name: "unknown".to_owned(),
        is_zombie: false,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::unix::process::CommandExt as _;
    use std::process::{Child, Command, Stdio};

    use super::*;

    const UNUSED: Pid = Pid::from_raw(i32::MAX);

    /// Returns the family of a command whose orphans cannot be recognised.
    pub(in super::super) fn family_of(command: Pid) -> Family {
        let znode = Znode {
            supervisor: UNUSED,
            holder: UNUSED,
            group: UNUSED,
            token: 1,
            adopts_only_members: false,
        };
        Family::new(command, None, None, znode)
    }

    /// Starts a process in its own group that runs until its input ends.
    fn start_cat(variable: Option<(&str, &str)>) -> (Child, Pid) {
        let mut cat = Command::new("cat");
        cat.env_clear().envs(variable).process_group(0);
        let mut cat = cat.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        // The echo shows that its `exec` is over.
        cat.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        cat.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        let id = Pid::from_raw(cat.id().try_into().unwrap());
        (cat, id)
    }

    #[test]
    fn id_of_an_ended_command_is_forgotten() {
        let (mut cat, id) = start_cat(None);
        let mut family = family_of(id);
        assert_eq!(family.check_command(), Some(id));

        cat.wait().unwrap();
        assert!(!family.is_running());
        assert_eq!(family.command, None);
    }

    /// A test cannot choose the id of a new process, so it changes the start of the known one.
    #[test]
    fn process_that_gets_the_id_of_an_ended_member_is_no_member() {
        let (mut cat, id) = start_cat(None);
        let mut family = family_of(id);
        assert!(family.is_running());
        family.command = None;
        assert!(family.is_running());

        family.known = [(id, Start::Ticks(0))].into();
        assert!(!family.is_running());
        cat.wait().unwrap();
    }

    /// During `exec`, a process of the command has an empty environment, too.
    #[cfg(target_os = "linux")]
    #[test]
    fn command_may_still_run_while_an_environment_in_its_group_is_empty() {
        for (variable, may_be_running) in [(None, true), (Some(("OTHER", "1")), false)] {
            let (mut cat, group) = start_cat(variable);
            let mut family = family_of(UNUSED);
            family.znode.group = group;

            assert_eq!(family.may_be_running(), may_be_running);
            assert!(!family.is_running());
            cat.wait().unwrap();
        }
    }
}

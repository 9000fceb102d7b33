//! `lock` and `elect`: run a command while a lock is held.
//!
//! Three processes take part. The user starts the first one. It starts the command, and ends the
//! command before another client can get the lock (`supervisor.rs`). The second process is a child
//! of the first. It holds the lock, and reports until when no other client can get the lock
//! (`holder.rs`). The third process is the command. So if the first or the second process is killed
//! or stopped, the command still does not run while another client has the lock.

mod acquire;
mod clock;
mod cooldown;
mod descriptor;
mod family;
mod holder;
mod interruption;
mod messages;
mod process;
mod retry;
mod supervision;
mod supervisor;
mod table;

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsFd as _;
use std::time::Duration;

use znode::Secret;

use crate::ensembles::Settings;
use crate::failure::{Failure, exit_code};
use crate::values::duration;

/// The exit code of `znode lock` if the lock was not acquired. `timeout` uses the same code when
/// its time is over. This code and the three below differ from the exit codes of most commands.
const NOT_ACQUIRED: u8 = 124;
/// The exit code of `znode lock` if it has failed itself, or if the lock was lost. `env`, `nohup`
/// and `timeout` use the same code if they fail.
const FAILED: u8 = 125;
/// The exit code of `znode lock` if the command cannot be run, as in `env`, `nohup` and `timeout`.
const CANNOT_RUN: u8 = 126;
/// The exit code of `znode lock` if the command was not found, as in `env`, `nohup` and `timeout`.
const NOT_FOUND: u8 = 127;

/// The first argument of the process that holds the lock. After it come the arguments of the user.
/// `znode` starts this process itself.
pub(crate) const HOLD: &str = "--hold-lock";

/// The first argument of a process that replaces itself by the command of the user. After it come
/// the process id of the parent, the descriptor of a pipe from it, and then the command. `znode`
/// starts this process itself.
pub(crate) const RUN: &str = "--run-command";

/// The arguments of `znode lock`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The command gets the ZNODE_LOCK_PATH and ZNODE_LOCK_TOKEN environment variables. The latter is the
fencing token, which is higher for each later holder: systems that compare it can refuse a former
holder. The command can use the terminal. On a terminal, `znode` names the holder while it waits.

If the lock is lost, or no server has confirmed it in time, the command and the processes that it
has started get SIGTERM, and SIGKILL after the grace period. Other signals to `znode` are forwarded
to the command. While `znode` waits for the lock or releases it, a signal ends `znode` itself, even
if no server replies. The lock is then free when the session ends, at the latest.

If the command exits with 0 and leaves processes behind, the lock is held until they have ended. If
it fails, they are terminated. Neither applies to a daemon: a process that has left the command's
process group, and has closed the descriptor that the command inherits. With --close, there is no
such descriptor, and a success releases the lock at once. Use it if a process must outlast the lock.

With --cooldown, a command that exits with 0 is recorded in the node PATH-cooldown. A later call
waits for the lock as usual. It then skips the command if the two calls asked for the lock less than
TIME apart, by ZooKeeper's clock. --cooldown 0 always runs the command, and records its success.
With --timeout, too, a call that has not started the command tries again after an outage.

Exit codes:
  that of the command, or 128+N if signal N has ended the command or `znode`
  0    also if --cooldown has skipped the command
  2    the command line or ensembles.toml is invalid
  124  the lock was not acquired, with --no-wait or --timeout; -E sets another code
  125  `znode` has failed, or the command has returned 0 but the lock was lost or not released, or
       the run was not recorded for --cooldown
  126  the command cannot be run
  127  the command was not found

Examples:
  znode lock /locks/backup -- backup.sh --full
  znode lock --cooldown 12h --timeout 2h /locks/backup -- backup.sh   # daily cron job on many hosts
  znode lock --no-wait -E 0 /locks/sync -- sync.sh                    # silent if it runs elsewhere
  znode lock --close /locks/deploy -- restart-server.sh               # the server keeps running
  znode lock --permits 3 /locks/downloads -- wget https://example.com/file")]
pub(crate) struct Lock {
    /// The lock's node; if it does not exist, it is created with its parent's ACL
    path: String,
    /// Lets N commands run at the same time. All of them must be started with the same N
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    permits: Option<u32>,
    /// Skips the command, and exits with 0, if a successful run asked for the lock within this time
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "permits")]
    cooldown: Option<Duration>,
    #[command(flatten)]
    run: RunArgs,
}

/// The arguments of `znode elect`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The candidates become leader in the order in which they joined. Applications that use Curator's
LeaderLatch can be candidates in the same election. Signals, exit codes and the command's
environment are those of `znode lock`.

Examples:
  znode elect /leaders/scheduler -- scheduler
  znode elect --id host-1 /leaders/scheduler -- scheduler")]
pub(crate) struct Elect {
    /// The election's node; if it does not exist, it is created with its parent's ACL
    path: String,
    #[command(flatten)]
    run: RunArgs,
}

/// The arguments that `znode lock` and `znode elect` have in common.
#[derive(Debug, clap::Args)]
struct RunArgs {
    /// Gives up if the command cannot start within this time; 0 is the same as --no-wait
    #[arg(long, value_name = "TIME", value_parser = duration, group = "limit")]
    timeout: Option<Duration>,
    /// Gives up if the command cannot start at once
    #[arg(long, group = "limit")]
    no_wait: bool,
    /// After giving up, exits with this code instead of 124, and prints nothing
    #[arg(short = 'E', long, value_name = "CODE", requires = "limit")]
    conflict_exit_code: Option<u8>,
    /// The grace period: how long the command may take to exit after SIGTERM
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = duration)]
    grace: Duration,
    /// Releases the lock as soon as the command exits with 0, and lets its other processes run on.
    /// Passes no descriptor to the command
    #[arg(long)]
    close: bool,
    /// The session timeout: how long others wait for the lock after this machine has crashed. The
    /// lock survives disconnections that are several times shorter; default: the session_timeout
    /// setting, or 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    session_timeout: Option<Duration>,
    /// Identifies this process in its lock node; default: its host name and process id
    #[arg(long, value_name = "TEXT")]
    id: Option<String>,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// A command that the user wants to run, and the lock that it needs.
struct Job<'a> {
    path: &'a str,
    kind: Kind,
    /// The length of the cooldown. Only a mutex has one.
    cooldown: Option<Duration>,
    run: &'a RunArgs,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Mutex,
    /// A lock that this number of clients can hold at the same time.
    Semaphore(u32),
    Election,
}

impl Lock {
    /// Runs the command while the lock is held. Two processes call this: the one that holds the
    /// lock, for which `is_holder` is `true`, and the one that runs the command. `arguments` are
    /// the arguments of this process without its name and without [`HOLD`]. Returns the exit code
    /// of this process.
    ///
    /// # Errors
    /// Returns an error if the lock cannot be acquired. If other clients hold the lock, this is not
    /// an error but an exit code.
    pub(crate) async fn run(
        &self,
        settings: &Settings,
        arguments: &[OsString],
        is_holder: bool,
    ) -> Result<u8, Failure> {
        if self.cooldown.is_some() && self.path == "/" {
            return Err(Failure::usage(
                "--cooldown keeps its record beside the lock, so the lock cannot be \"/\"; use a \
                 path such as /locks/backup",
            ));
        }

        let kind = self.permits.map_or(Kind::Mutex, Kind::Semaphore);
        let job = Job { path: &self.path, kind, cooldown: self.cooldown, run: &self.run };
        job.run(settings, arguments, is_holder).await
    }
}

impl Elect {
    /// Runs the command while this process is the leader, as [`Lock::run`] does with a lock.
    ///
    /// # Errors
    /// As [`Lock::run`].
    pub(crate) async fn run(
        &self,
        settings: &Settings,
        arguments: &[OsString],
        is_holder: bool,
    ) -> Result<u8, Failure> {
        let job = Job { path: &self.path, kind: Kind::Election, cooldown: None, run: &self.run };
        job.run(settings, arguments, is_holder).await
    }
}

impl Job<'_> {
    async fn run(
        &self,
        settings: &Settings,
        arguments: &[OsString],
        is_holder: bool,
    ) -> Result<u8, Failure> {
        let ended = if is_holder {
            holder::run(self, settings).await
        } else {
            supervisor::run(self, settings, arguments).await
        };

        // The usual exit codes of `znode` could be mistaken for those of the command.
        ended.map_err(|failure| match failure.code {
            exit_code::USAGE | exit_code::SIGNAL.. => failure,
            _ => Failure::new(FAILED, failure.to_string()),
        })
    }
}

/// Reads the [settings](messages::settings_message) in the process that holds the lock, without a
/// buffer that could take later messages.
///
/// # Errors
/// Returns an error if the other process has ended.
pub(crate) fn receive_settings() -> io::Result<Secret> {
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut len = [0; 8];
    input.read_exact(&mut len)?;

    let mut file = Vec::new();
    input.take(u64::from_be_bytes(len)).read_to_end(&mut file)?;
    Ok(Secret::new(file))
}

/// Replaces this process by the command of the user if the first argument is [`RUN`]. Returns an
/// exit code if that fails, and `None` if the first argument is another one.
pub(crate) fn become_command(arguments: &[OsString]) -> Option<u8> {
    let (first, rest) = arguments.split_first()?;
    if first != RUN {
        return None;
    }

    let ([parent, gate], command) = rest.split_first_chunk()?;
    let parent = parent.to_str()?.parse().ok()?;
    let gate = gate.to_str()?.parse().ok()?;
    Some(process::become_command(parent, gate, command))
}

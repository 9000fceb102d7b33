//! The process that holds the lock.
//!
//! Its standard input and output are pipes to the process that runs the command. When the input
//! ends, that process has died. Then this process ends the command, and releases the lock after
//! that. It does the same if that process was stopped, and the command therefore still runs shortly
//! before another client can get the lock.
//!
//! As long as the other process lives, it handles signals for both. After its death, a signal ends
//! this process as soon as the command has ended.

use std::io::{self, IsTerminal as _, stdin, stdout};
use std::os::fd::AsFd as _;
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, getpgid, getppid};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::pipe::{Receiver, Sender};
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{sleep, timeout};
use znode::{Client, Moment};
use znode_recipes::Guard;

use super::acquire::Acquired;
use super::clock::{Deadlines, now};
use super::cooldown::{Cooldown, Decision, Record};
use super::family::Orphans;
use super::interruption::{code_of_signal, interruption, release_interrupted};
use super::messages::{Instruction, Report};
use super::process::{PASSED_ON, Target};
use super::supervision::{Action, Input, Supervision, fallback_kill_time};
use super::{FAILED, Job, NOT_ACQUIRED};
use crate::ensembles::Settings;
use crate::failure::{Failure, report};
use crate::signals::Signals;

/// How many times in a session timeout the process that holds the lock reads the lock's deadline.
const LOOKS_PER_TIMEOUT: u32 = 40;

/// The time between two checks whether the command has ended. The command is not a child of the
/// process that holds the lock, so the operating system does not report its end.
const POLL: Duration = Duration::from_millis(10);

/// How many times the process that holds the lock checks whether the killed command has ended. A
/// killed command ends at once, unless the operating system keeps it.
const POLLS_AFTER_KILL_MAX: u32 = 100;

/// How long this process waits until a message is written. Standard error may be stuck, for example
/// if a terminal was stopped, and this process must end nevertheless.
const MESSAGE: Duration = Duration::from_secs(1);

/// The pipes to the process that runs the command.
struct Pipes {
    orders: Lines<BufReader<Receiver>>,
    reports: Sender,
}

/// A lock that this process holds for the process that runs the command.
struct HeldLock {
    client: Client,
    guard: Guard,
    grace: Duration,
    deadlines: Deadlines,
    /// The process that runs the command, and its process group.
    supervisor: (Pid, Pid),
}

/// Why the lock is released.
#[derive(Debug, Clone, Copy)]
enum Outcome {
    /// The command has succeeded under the lock.
    Succeeded,
    /// The command has failed or was skipped, or the process that runs it has died.
    NotSucceeded,
    /// The lock was lost before the command ended. That was already reported.
    Lost,
}

/// Acquires the lock, and holds it until the command has ended. Returns the exit code of this
/// process.
///
/// # Errors
/// Returns an error if the lock cannot be acquired, or if its cooldown record cannot be used.
pub(super) async fn run(job: &Job<'_>, settings: &Settings) -> Result<u8, Failure> {
    // These signals are for the command, so this process does not end. A service manager sends them
    // to all processes of a service, and `pkill` to all processes with the same name.
    let mut signals = Signals::of(&PASSED_ON)?;
    // This process is in the background. After `stty tostop`, a message would otherwise stop it.
    SigSet::from(Signal::SIGTTOU).thread_block().map_err(io::Error::from)?;
    let mut pipes = Pipes::open()?;
    let parent = getppid();
    let supervisor = (parent, getpgid(Some(parent)).map_err(io::Error::from)?);
    let deadlines = Deadlines::new()?;
    let acquired = tokio::select! {
        acquired = job.acquire(settings) => acquired?,
        _ = pipes.orders.next_line() => return Ok(FAILED),
    };
    let Some(Acquired { client, guard, decision }) = acquired else {
        if job.run.conflict_exit_code.is_some() {
            return Ok(NOT_ACQUIRED);
        }
        report_in_time(match job.run.timeout.filter(|limit| !limit.is_zero()) {
            Some(limit) => format!("the lock {:?} was not acquired within {limit:?}", job.path),
            None => format!("the lock {:?} is not free", job.path),
        })
        .await;
        return Ok(NOT_ACQUIRED);
    };
    let mut held = HeldLock { client, guard, grace: job.run.grace, deadlines, supervisor };

    let outcome = if decision == Some(Decision::Skip) {
        report_skip(job.path).await;
        pipes.send(&Report::Skipped).await;
        Outcome::NotSucceeded
    } else {
        held.keep(&mut pipes, &mut signals).await?
    };

    let record = match (decision, outcome) {
        (Some(Decision::Run(record)), Outcome::Succeeded) => Some(record),
        _ => None,
    };
    Ok(tokio::select! {
        biased;
        code = held.release(outcome, record) => code,
        signal = pipes.interruption(&mut signals) => {
            report_in_time(release_interrupted(job.path)).await;
            code_of_signal(signal)
        }
    })
}

/// Tells a user at a terminal why the command does not run. Cron would mail the message each day.
async fn report_skip(lock: &str) {
    if io::stderr().is_terminal() {
        let why = format!("a run under the lock {lock:?} has succeeded within the cooldown");
        report_in_time(format!("skipping the command: {why}; --cooldown 0 runs it anyway")).await;
    }
}

/// Reports that the command still runs although the lock is lost. A thread of its own writes the
/// message: if standard error is stuck, the command must end nevertheless.
fn report_late_command(lock: &str) {
    let message =
        format!("the lock {lock:?} is lost, but the command still runs; terminating the command");
    spawn_blocking(move || report(&message));
}

/// Writes a message to standard error, and waits until it is written, or until [`MESSAGE`] is over.
async fn report_in_time(message: String) {
    let _ = timeout(MESSAGE, spawn_blocking(move || report(&message))).await;
}

impl Pipes {
    fn open() -> io::Result<Self> {
        let orders = Receiver::from_owned_fd(stdin().as_fd().try_clone_to_owned()?)?;
        let reports = Sender::from_owned_fd(stdout().as_fd().try_clone_to_owned()?)?;
        Ok(Self { orders: BufReader::new(orders).lines(), reports })
    }

    /// Sends a report to the process that runs the command. An error is ignored: if that process
    /// has died, the caller notices it when no more orders arrive.
    async fn send(&mut self, report: &Report) {
        let _ = self.reports.write_all(format!("{report}\n").as_bytes()).await;
    }

    /// Sends a report, unless the pipe is full. Then the process that runs the command was stopped
    /// long ago. When it continues, the last report in the pipe is too old to keep the command
    /// running.
    async fn send_if_read(&mut self, report: &Report) {
        let _ = timeout(POLL, self.send(report)).await;
    }

    /// Waits until the process that runs the command has died, and then for a signal. Returns the
    /// signal after the time that this process may still take to end.
    async fn interruption(&mut self, signals: &mut Signals) -> i32 {
        let has_died = async { while let Ok(Some(_)) = self.orders.next_line().await {} };
        signals.ignored_during(has_died).await;
        interruption(signals).await
    }
}

impl HeldLock {
    /// Writes the cooldown record if there is one, releases the lock, and closes the session.
    /// Returns the exit code of this process. If no server replies, this takes until the session is
    /// over.
    async fn release(self, outcome: Outcome, record: Option<Record>) -> u8 {
        let mut has_failed = matches!(outcome, Outcome::Lost);
        if let Some(record) = record
            && let Err(failure) = Cooldown::new(&self.client, &self.guard).record(record).await
        {
            report_in_time(format!("the command has succeeded, but may run again: {failure}"))
                .await;
            has_failed = true;
        }

        let code = match self.guard.release().await {
            // The reason was already reported.
            _ if has_failed => FAILED,
            Ok(()) => 0,
            Err(error) => {
                report_in_time(error.to_string()).await;
                FAILED
            }
        };
        // The lock is released in any case, at the latest by the end of the session.
        let _ = self.client.close().await;
        code
    }

    /// Reports again and again how long no other client can get the lock, until the command has
    /// ended. Ends the command if the process that runs it does not do so in time.
    ///
    /// Signals have no effect before the process that runs the command has died. Later ones wait in
    /// `signals`.
    async fn keep(&mut self, pipes: &mut Pipes, signals: &mut Signals) -> io::Result<Outcome> {
        let mut deadline = self.guard.deadline();
        let (token, session_timeout) = (self.guard.token().0, self.client.session_timeout());
        let mut safe_until = self.safe_until()?;
        pipes.send(&Report::Acquired { token, session_timeout, safe_until }).await;
        let mut lost = self.guard.lost();
        let mut lost_at = None;
        let mut command = None;
        let has_succeeded = loop {
            self.deadlines.detect_suspend()?;
            let end_at = match command {
                Some(_) => fallback_kill_time(self.grace, session_timeout, safe_until, lost_at),
                None => Moment::NEVER,
            };
            let is_late = now()? >= end_at;
            if is_late {
                // If this process was stopped, orders may be waiting that the runtime does not know
                // of yet.
                yield_now().await;
            }
            let pause = end_at.since(now()?).min(session_timeout / LOOKS_PER_TIMEOUT);
            tokio::select! {
                biased;
                reason = &mut lost, if lost_at.is_none() => {
                    lost_at = Some(now()?);
                    pipes.send_if_read(&Report::Lost(reason.to_string())).await;
                }
                line = signals.ignored_during(pipes.orders.next_line()) => {
                    match line.ok().flatten().as_deref().and_then(Instruction::parse) {
                        Some(Instruction::Started(process)) => {
                            let (supervisor, group) = self.supervisor;
                            let orphans = Orphans::marked(supervisor, token);
                            command = Target::new(process, group, orphans);
                        }
                        Some(Instruction::Release { has_succeeded }) => break has_succeeded,
                        None => {
                            self.end(command).await?;
                            break false;
                        }
                    }
                }
                () = sleep(pause) => {
                    let newest = self.guard.deadline();
                    if newest.is_some() && newest != deadline {
                        deadline = newest;
                        safe_until = self.safe_until()?;
                        pipes.send_if_read(&Report::SafeUntil(safe_until)).await;
                    } else if is_late {
                        report_late_command(self.guard.lock_path());
                        self.end(command).await?;
                        return Ok(Outcome::Lost);
                    }
                }
            }
        };

        Ok(match lost_at {
            Some(_) => Outcome::Lost,
            None if has_succeeded => Outcome::Succeeded,
            None => Outcome::NotSucceeded,
        })
    }

    /// Returns the moment until which no other client can get the lock.
    fn safe_until(&mut self) -> io::Result<Moment> {
        let Some(deadline) = self.guard.deadline() else { return now() };
        self.deadlines.detect_suspend()?;
        Ok(self.deadlines.convert(deadline, self.client.session_timeout()))
    }

    /// Ends the command if the process that has started it has died or was stopped.
    async fn end(&mut self, command: Option<Target>) -> io::Result<()> {
        let Some(command) = command else { return Ok(()) };
        let timeout = self.client.session_timeout();
        let mut supervision = Supervision::new(self.grace, timeout, self.safe_until()?);
        let mut actions = Vec::new();
        supervision.step(now()?, Input::Lost, &mut actions);
        let mut polls = 0;
        let mut is_killed = false;
        while command.is_running() && polls < POLLS_AFTER_KILL_MAX {
            for action in actions.drain(..) {
                // A command of another user cannot be ended. Then this process holds the lock as
                // long as the command runs.
                match action {
                    Action::Kill => is_killed = command.send(Signal::SIGKILL).is_ok(),
                    _ => drop(command.send(Signal::SIGTERM)),
                }
            }
            sleep(POLL).await;
            supervision.step(now()?, Input::SafeUntil(self.safe_until()?), &mut actions);
            supervision.step(now()?, Input::Timer, &mut actions);
            polls += u32::from(is_killed);
        }
        Ok(())
    }
}

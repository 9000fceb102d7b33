//! When the command of `znode lock` must end, as a state machine.
//!
//! The command must have ended before another client can get the lock. So the command gets SIGTERM
//! while there is still time, and is killed shortly before another client can get the lock.
//!
//! The command's own process can end before the others that it has started, its *leftovers*. The
//! lock is held until they have ended, too. Whether they are asked to end depends on the [`Exit`].
//! With `--close`, a success ends the supervision instead, and the leftovers run on.

use std::time::Duration;

use nix::libc::{SIGINT, SIGQUIT, SIGTERM};
use znode::Moment;

/// The session timeout divided by this number is the time that a killed command has to end, before
/// another client can get the lock.
const MARGIN_DIVISOR: u32 = 50;

/// The session timeout divided by this number is the longest time that the command has to end by
/// itself, if no server confirms the lock any more. A healthy connection confirms the lock at least
/// a fifth of the session timeout in advance, so the rest of this time is for short interruptions.
const NOTICE_DIVISOR: u32 = 10;

/// How long leftovers may run before they are reported or, after a failure, terminated. In this
/// time, a `tee` can write the last lines of the command, and a daemon can detach itself.
const LEFTOVER_DELAY: Duration = Duration::from_secs(1);

/// Decides when one command must end.
#[derive(Debug)]
pub(super) struct Supervision {
    /// How long the command may take to end after SIGTERM.
    grace: Duration,
    /// How long before `safe_until` the command is asked to end.
    notice: Duration,
    /// How long before `safe_until` the command is killed.
    margin: Duration,
    /// The moment until which no other client can get the lock.
    safe_until: Moment,
    /// When [`LEFTOVER_DELAY`] is over, if it has begun and was not handled yet.
    leftovers_due: Moment,
    phase: Phase,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Running,
    /// The command has exited with 0. Its leftovers may finish their work.
    Succeeded,
    /// The command has failed. Its leftovers are terminated soon.
    Failed,
    /// The command has ended after a signal to stop, which its process group has received, too.
    GroupStopping,
    /// All leftovers were asked to end because of a signal to stop. The lock is safe, so they may
    /// take their time.
    Stopping,
    /// All processes were asked to end, and are killed after the grace period.
    Ending {
        since: Moment,
    },
    Killed,
}

/// How the command's own process has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    /// It has exited with 0.
    Success,
    /// It has exited with another code.
    Failure,
    /// It has died of a signal.
    Killed,
    /// It has ended in any way, after `znode` has received a signal to stop.
    Stopped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// No other client can get the lock before this moment.
    SafeUntil(Moment),
    /// The lock is lost, or the process that holds the lock has died.
    Lost,
    /// The process `znode` has received this signal.
    Signal(i32),
    /// The command's own process has ended.
    Exited(Exit),
    /// No process runs in the command's process group any more.
    GroupEnded,
    /// The timer has fired. Before the moment from [`Supervision::timer`], this has no effect.
    Timer,
}

/// What `znode` has to do with the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    /// Send SIGTERM to all its processes, because the lock is lost.
    Terminate,
    /// Send SIGTERM to all its processes, although the lock is safe.
    TerminateLeftovers,
    Kill,
    PassOn(i32),
    /// From now on, neither wait for its daemons nor signal them.
    SpareDaemons,
    /// Name its leftovers to the user. If it has failed, they are terminated next.
    ReportLeftovers {
        has_failed: bool,
    },
}

impl Supervision {
    pub(super) fn new(grace: Duration, session_timeout: Duration, safe_until: Moment) -> Self {
        let margin = session_timeout / MARGIN_DIVISOR;
        let notice = margin + grace.min(session_timeout / NOTICE_DIVISOR);
        Self {
            grace,
            notice,
            margin,
            safe_until,
            leftovers_due: Moment::NEVER,
            phase: Phase::Running,
        }
    }

    /// Returns the moment at which [`step`](Self::step) has to be called with [`Input::Timer`].
    pub(super) fn timer(&self) -> Moment {
        self.deadline().min(self.leftovers_due)
    }

    /// Returns whether [`Input::GroupEnded`] would have an effect.
    pub(super) fn waits_for_group(&self) -> bool {
        matches!(self.phase, Phase::GroupStopping)
    }

    pub(super) fn step(&mut self, now: Moment, input: Input, outbox: &mut Vec<Action>) {
        match (input, self.phase) {
            (Input::SafeUntil(moment), _) => self.safe_until = moment,
            (Input::Exited(exit), _) => self.exited(now, exit, outbox),
            (Input::Timer, _) => self.handle_timer(now, outbox),

            (Input::Lost, Phase::Ending { .. } | Phase::Killed) => {}
            (Input::Lost, _) => self.terminate(now, Action::Terminate, outbox),

            // A shell starts its background processes with SIGINT and SIGQUIT ignored.
            (
                Input::Signal(SIGTERM | SIGINT | SIGQUIT),
                Phase::Succeeded | Phase::Failed | Phase::Stopping,
            )
            // No process is left that would pass the signal on to the other groups.
            | (Input::GroupEnded, Phase::GroupStopping) => {
                self.phase = Phase::Stopping;
                outbox.push(Action::TerminateLeftovers);
            }
            (Input::GroupEnded, _) | (Input::Signal(_), Phase::Killed) => {}
            (Input::Signal(signal), _) => outbox.push(Action::PassOn(signal)),
        }
    }

    /// Returns the moment at which the processes get the next signal, unless the lock is confirmed.
    fn deadline(&self) -> Moment {
        match self.phase {
            Phase::Ending { since } => (since + self.grace).min(self.safe_until - self.margin),
            Phase::Killed => Moment::NEVER,
            _ => self.safe_until - self.notice,
        }
    }

    fn exited(&mut self, now: Moment, exit: Exit, outbox: &mut Vec<Action>) {
        self.leftovers_due = now + LEFTOVER_DELAY;
        if !matches!(self.phase, Phase::Running) {
            return;
        }

        self.phase = match exit {
            Exit::Success => Phase::Succeeded,
            Exit::Failure | Exit::Killed => Phase::Failed,
            Exit::Stopped => Phase::GroupStopping,
        };
        // If the command was interrupted, what looks like a daemon can be a worker that it was
        // waiting for.
        if matches!(exit, Exit::Success | Exit::Failure) {
            outbox.push(Action::SpareDaemons);
        }
    }

    fn handle_timer(&mut self, now: Moment, outbox: &mut Vec<Action>) {
        if now >= self.deadline() {
            if matches!(self.phase, Phase::Ending { .. }) {
                self.phase = Phase::Killed;
                outbox.push(Action::Kill);
            } else {
                self.terminate(now, Action::Terminate, outbox);
            }
        } else if now >= self.leftovers_due {
            self.leftovers_due = Moment::NEVER;
            let has_failed = matches!(self.phase, Phase::Failed);
            outbox.push(Action::ReportLeftovers { has_failed });
            if has_failed {
                self.terminate(now, Action::TerminateLeftovers, outbox);
            }
        }
    }

    fn terminate(&mut self, now: Moment, action: Action, outbox: &mut Vec<Action>) {
        self.phase = Phase::Ending { since: now };
        outbox.push(action);
    }
}

/// Returns the moment at which the process that holds the lock ends the command itself, if the
/// command still runs. The process that runs the command kills it a little earlier, unless that
/// process is stopped. `lost_at` is when the lock was lost, if it was.
pub(super) fn fallback_kill_time(
    grace: Duration,
    session_timeout: Duration,
    safe_until: Moment,
    lost_at: Option<Moment>,
) -> Moment {
    let margin = session_timeout / MARGIN_DIVISOR / 2;
    let limit = safe_until - margin;
    lost_at.map_or(limit, |lost_at| limit.min(lost_at + grace + margin))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GRACE: Duration = Duration::from_secs(2);
    const SESSION: Duration = Duration::from_secs(50);
    const WAITING: Action = Action::ReportLeftovers { has_failed: false };

    fn at(seconds: u64) -> Moment {
        Moment::START + Duration::from_secs(seconds)
    }

    /// Returns the supervision of a command whose lock is safe until second 100.
    fn running() -> Supervision {
        Supervision::new(GRACE, SESSION, at(100))
    }

    #[track_caller]
    fn expect(supervision: &mut Supervision, now: u64, input: Input, expected: &[Action]) {
        let mut outbox = Vec::new();
        supervision.step(at(now), input, &mut outbox);
        assert_eq!(outbox, expected, "{input:?} at {now}");
    }

    #[test]
    fn command_is_killed_before_another_client_can_get_the_lock() {
        let mut supervision = running();
        assert_eq!(supervision.timer(), at(97));
        expect(&mut supervision, 96, Input::Timer, &[]);
        expect(&mut supervision, 97, Input::Timer, &[Action::Terminate]);
        assert_eq!(supervision.timer(), at(99));
        expect(&mut supervision, 98, Input::Timer, &[]);
        expect(&mut supervision, 99, Input::Timer, &[Action::Kill]);
        assert_eq!(supervision.timer(), Moment::NEVER);
        expect(&mut supervision, 200, Input::Timer, &[]);
    }

    #[test]
    fn command_keeps_running_when_the_deadline_of_its_lock_is_extended() {
        let mut supervision = running();
        expect(&mut supervision, 96, Input::SafeUntil(at(130)), &[]);
        expect(&mut supervision, 97, Input::Timer, &[]);
        assert_eq!(supervision.timer(), at(127));
    }

    #[test]
    fn command_must_end_within_the_grace_period_after_its_lock_is_lost() {
        let mut supervision = running();
        expect(&mut supervision, 50, Input::Lost, &[Action::Terminate]);
        expect(&mut supervision, 51, Input::Lost, &[]);
        expect(&mut supervision, 51, Input::Timer, &[]);
        expect(&mut supervision, 52, Input::Timer, &[Action::Kill]);
    }

    #[test]
    fn grace_period_ends_before_the_lock_is_free() {
        let mut supervision = running();
        expect(&mut supervision, 98, Input::Lost, &[Action::Terminate]);
        assert_eq!(supervision.timer(), at(99));
        // A process that was stopped finds that it is too late.
        let mut supervision = running();
        expect(&mut supervision, 500, Input::Timer, &[Action::Terminate]);
        expect(&mut supervision, 500, Input::Timer, &[Action::Kill]);
    }

    #[test]
    fn long_grace_period_is_limited_by_the_session_timeout() {
        let supervision = Supervision::new(Duration::from_secs(600), SESSION, at(100));
        assert_eq!(supervision.timer(), at(94));
    }

    /// In this case, the process that holds the lock kills the command.
    #[test]
    fn command_is_killed_even_if_the_supervisor_process_is_suspended() {
        for (lost_at, killed_at) in [(None, 99), (Some(50), 52), (Some(98), 99)] {
            let mut supervision = running();
            let input = if lost_at.is_some() { Input::Lost } else { Input::Timer };
            supervision.step(at(lost_at.unwrap_or(97)), input, &mut Vec::new());
            assert_eq!(supervision.timer(), at(killed_at));
            let moment = fallback_kill_time(GRACE, SESSION, at(100), lost_at.map(at));
            assert_eq!(moment, at(killed_at) + Duration::from_millis(500));
        }
    }

    #[test]
    fn leftovers_of_a_success_run_until_the_lock_is_lost() {
        for (now, loss) in [(50, Input::Lost), (97, Input::Timer)] {
            let mut supervision = running();
            expect(&mut supervision, 1, Input::Exited(Exit::Success), &[Action::SpareDaemons]);
            expect(&mut supervision, 2, Input::Timer, &[WAITING]);
            expect(&mut supervision, 3, Input::GroupEnded, &[]);
            expect(&mut supervision, 4, Input::Signal(1), &[Action::PassOn(1)]);
            assert_eq!(supervision.timer(), at(97));

            expect(&mut supervision, now, loss, &[Action::Terminate]);
            expect(&mut supervision, now + 2, Input::Timer, &[Action::Kill]);
        }
    }

    #[test]
    fn leftovers_of_a_failure_are_terminated_after_a_delay() {
        let terminate = [Action::ReportLeftovers { has_failed: true }, Action::TerminateLeftovers];
        for (exit, actions) in [(Exit::Failure, &[Action::SpareDaemons][..]), (Exit::Killed, &[])] {
            let mut supervision = running();
            expect(&mut supervision, 1, Input::Exited(exit), actions);
            expect(&mut supervision, 1, Input::Timer, &[]);
            expect(&mut supervision, 2, Input::Timer, &terminate);
            expect(&mut supervision, 3, Input::Timer, &[]);
            expect(&mut supervision, 4, Input::Timer, &[Action::Kill]);
        }
    }

    #[test]
    fn other_groups_are_asked_to_stop_once_the_group_of_the_command_has_ended() {
        let mut supervision = running();
        expect(&mut supervision, 1, Input::Exited(Exit::Stopped), &[]);
        expect(&mut supervision, 1, Input::Signal(SIGINT), &[Action::PassOn(SIGINT)]);
        expect(&mut supervision, 2, Input::Timer, &[WAITING]);
        expect(&mut supervision, 3, Input::GroupEnded, &[Action::TerminateLeftovers]);
        expect(&mut supervision, 4, Input::GroupEnded, &[]);
        assert_eq!(supervision.timer(), at(97));
    }

    /// A service manager can signal `znode` just after the command has died of the same signal.
    #[test]
    fn leftovers_may_take_their_time_after_a_signal_to_stop() {
        for exit in [Exit::Success, Exit::Failure, Exit::Killed] {
            let mut supervision = running();
            supervision.step(at(1), Input::Exited(exit), &mut Vec::new());
            expect(&mut supervision, 1, Input::Signal(SIGINT), &[Action::TerminateLeftovers]);
            expect(&mut supervision, 2, Input::Timer, &[WAITING]);
            assert_eq!(supervision.timer(), at(97));
        }
    }

    #[test]
    fn daemons_are_not_spared_after_the_lock_is_lost() {
        let mut supervision = running();
        expect(&mut supervision, 1, Input::Lost, &[Action::Terminate]);
        expect(&mut supervision, 2, Input::Exited(Exit::Success), &[]);
        expect(&mut supervision, 3, Input::Timer, &[Action::Kill]);
    }

    #[test]
    fn signals_are_passed_on_until_the_command_is_killed() {
        let mut supervision = running();
        expect(&mut supervision, 1, Input::Signal(10), &[Action::PassOn(10)]);
        expect(&mut supervision, 2, Input::Lost, &[Action::Terminate]);
        expect(&mut supervision, 3, Input::Signal(2), &[Action::PassOn(2)]);
        expect(&mut supervision, 4, Input::Timer, &[Action::Kill]);
        expect(&mut supervision, 5, Input::Signal(2), &[]);
    }
}

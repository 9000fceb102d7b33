//! When the command of `znode lock` must end, as a state machine.
//!
//! The command must have ended before another client can get the lock. So the command gets SIGTERM
//! while there is still time, and is killed shortly before another client can get the lock.
//!
//! A signal often ends a script at once, while a process that the script has started needs time to
//! end. So after a signal, the command has ended only when its whole process group has ended.

use std::time::Duration;

use znode::Moment;

/// The session timeout divided by this number is the time that a killed command has to end, before
/// another client can get the lock.
const MARGIN_DIVISOR: u32 = 50;

/// The session timeout divided by this number is the longest time that the command has to end by
/// itself, if no server confirms the lock any more. A healthy connection confirms the lock at least
/// a fifth of the session timeout in advance, so the rest of this time is for short interruptions.
const NOTICE_DIVISOR: u32 = 10;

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
    phase: Phase,
    has_signalled: bool,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Running,
    /// The command was asked to end.
    Ending {
        since: Moment,
    },
    Killed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// No other client can get the lock before this moment.
    SafeUntil(Moment),
    /// The lock is lost, or the process that holds the lock has died.
    Lost,
    /// The process `znode` has received this signal.
    Signal(i32),
    /// The timer has fired. Before the moment from [`Supervision::timer`], this has no effect.
    Timer,
}

/// What `znode` has to do with the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Terminate,
    Kill,
    PassOn(i32),
}

impl Supervision {
    pub(super) fn new(grace: Duration, session_timeout: Duration, safe_until: Moment) -> Self {
        let margin = session_timeout / MARGIN_DIVISOR;
        let notice = margin + grace.min(session_timeout / NOTICE_DIVISOR);
        Self { grace, notice, margin, safe_until, phase: Phase::Running, has_signalled: false }
    }

    /// Returns the moment at which [`step`](Self::step) has to be called with [`Input::Timer`].
    pub(super) fn timer(&self) -> Moment {
        match self.phase {
            Phase::Running => self.safe_until - self.notice,
            Phase::Ending { since } => (since + self.grace).min(self.safe_until - self.margin),
            Phase::Killed => Moment::NEVER,
        }
    }

    /// Returns whether the other processes of the command's group must end, too, before the lock is
    /// released. A command that ends without any signal may leave processes behind, such as a
    /// daemon that it has started.
    pub(super) fn waits_for_group(&self, has_died_of_signal: bool) -> bool {
        self.has_signalled || has_died_of_signal
    }

    pub(super) fn step(&mut self, now: Moment, input: Input, outbox: &mut Vec<Action>) {
        match (input, self.phase) {
            (Input::SafeUntil(moment), _) => self.safe_until = moment,
            (Input::Signal(signal), Phase::Running | Phase::Ending { .. }) => {
                self.has_signalled = true;
                outbox.push(Action::PassOn(signal));
            }
            (Input::Lost, Phase::Running) => self.terminate(now, outbox),
            (Input::Timer, Phase::Running) if now >= self.timer() => self.terminate(now, outbox),
            (Input::Timer, Phase::Ending { .. }) if now >= self.timer() => {
                self.phase = Phase::Killed;
                outbox.push(Action::Kill);
            }
            _ => {}
        }
    }

    fn terminate(&mut self, now: Moment, outbox: &mut Vec<Action>) {
        self.phase = Phase::Ending { since: now };
        self.has_signalled = true;
        outbox.push(Action::Terminate);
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
    fn whole_process_group_must_end_after_a_signal() {
        let mut supervision = running();
        expect(&mut supervision, 1, Input::Timer, &[]);
        assert!(!supervision.waits_for_group(false));
        assert!(supervision.waits_for_group(true));
        for input in [Input::Signal(15), Input::Lost, Input::Timer] {
            let mut supervision = running();
            supervision.step(at(97), input, &mut Vec::new());
            assert!(supervision.waits_for_group(false), "{input:?}");
        }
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

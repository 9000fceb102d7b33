//! Decides from two clocks whether a period of a job is due, so that one wrong clock cannot start
//! it early. Sans-IO.

use std::time::Duration;

/// By how much two clocks may differ and still agree.
const SKEW_MAX: Duration = Duration::from_mins(1);

/// The longest wait before a clock is read again, because it may be set meanwhile.
pub(super) const WAIT_MAX: Duration = Duration::from_mins(1);

/// The shortest wait before the servers' clock is read again, which takes the lock and a write.
const WAIT_MIN: Duration = Duration::from_millis(100);

/// Two readings of the time, in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clocks {
    pub(super) host: i64,
    pub(super) servers: i64,
}

impl Clocks {
    pub(super) fn agree(self) -> bool {
        Duration::from_millis(self.host.abs_diff(self.servers)) <= SKEW_MAX
    }

    /// Returns the start of a job's first period, or `None` if the clocks disagree. With a clock
    /// that is a year behind, the job would begin with a year of missed periods.
    pub(super) fn first_start(self) -> Option<i64> {
        self.agree().then(|| self.now())
    }

    /// Returns when to read both clocks again, or `None` if both have reached `due`.
    pub(super) fn wait_for(self, due: i64) -> Option<Duration> {
        wait_for(due, self.now()).map(|wait| wait.max(WAIT_MIN))
    }

    /// Returns the time that both clocks have reached.
    pub(super) fn now(self) -> i64 {
        self.host.min(self.servers)
    }
}

/// Returns when to read a clock that shows `now` again, or `None` if it has reached `due`.
pub(super) fn wait_for(due: i64, now: i64) -> Option<Duration> {
    (now < due).then(|| Duration::from_millis(due.abs_diff(now)).min(WAIT_MAX))
}

/// Returns whether `time` is too far ahead of `now` for a clock that agrees to have reached it.
pub(super) fn is_far_ahead(time: i64, now: i64) -> bool {
    time > now && Duration::from_millis(time.abs_diff(now)) > SKEW_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_is_due_once_both_clocks_have_reached_its_end() {
        let wait = |host, servers| Clocks { host, servers }.wait_for(100_000);
        assert_eq!(wait(100_000, 100_000), None);
        assert_eq!(wait(i64::MAX, 97_000), Some(Duration::from_secs(3)));
        assert_eq!(wait(97_000, i64::MAX), Some(Duration::from_secs(3)));
        assert_eq!(wait(100_000, 99_999), Some(WAIT_MIN));
        assert_eq!(wait(100_000, i64::MIN), Some(WAIT_MAX));
    }

    #[test]
    fn first_period_needs_clocks_that_agree_within_a_minute() {
        let start = |host, servers| Clocks { host, servers }.first_start();
        assert_eq!(start(61_000, 1_000), Some(1_000));
        assert_eq!(start(1_000, 61_000), Some(1_000));
        assert_eq!(start(61_001, 1_000), None);
        assert_eq!(start(1_000, 61_001), None);
    }
}

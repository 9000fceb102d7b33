//! The clock that the processes of `znode lock` share. It also counts the time for which the
//! machine was suspended, as the servers do.

use std::io;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use tokio::time::Instant;
use znode::Moment;

/// A smaller difference between the two clocks comes from reading one after the other.
const SUSPENSION_MIN: Duration = Duration::from_millis(1);

/// Returns the time of the shared clock.
///
/// # Errors
/// Returns an error if the operating system has no such clock.
pub(super) fn now() -> io::Result<Moment> {
    #[cfg(target_os = "linux")]
    let clock = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    let clock = ClockId::CLOCK_MONOTONIC;
    Ok(Moment::START + Duration::from(clock_gettime(clock)?))
}

/// Converts the deadlines of a guard to the shared clock. The guard uses the clock of the runtime,
/// which stands still while the machine is suspended.
#[derive(Debug)]
pub(super) struct Deadlines {
    start: Instant,
    /// The moment of the shared clock that corresponds to `start`. Each suspension makes it later.
    offset: Moment,
    /// When `offset` has last changed, counted from `start`.
    changed: Duration,
    /// The offset at the time when the request was sent from which the last deadline is derived.
    counted: Moment,
}

#[expect(clippy::disallowed_methods, reason = "the guard's deadline is by this clock")]
impl Deadlines {
    /// Starts to look for suspensions. Call this before the session is opened.
    pub(super) fn new() -> io::Result<Self> {
        // In this order, a pause between the two lines makes deadlines earlier, and not later.
        let offset = now()?;
        Ok(Self { start: Instant::now(), offset, changed: Duration::ZERO, counted: offset })
    }

    /// Notices whether the machine was suspended since the last call.
    pub(super) fn detect_suspend(&mut self) -> io::Result<()> {
        let shared = now()?;
        self.compare(shared, Instant::now() - self.start);
        Ok(())
    }

    /// Returns a deadline as a moment of the shared clock.
    pub(super) fn convert(&mut self, deadline: Instant, session_timeout: Duration) -> Moment {
        let deadline = deadline - self.start;
        // A deadline is at most a session timeout after its request. A suspension that may have
        // come after that request has used up a part of this time.
        if deadline > self.changed + session_timeout {
            self.counted = self.offset;
        }
        self.counted + deadline
    }

    fn compare(&mut self, shared: Moment, since_start: Duration) {
        let offset = shared - since_start;
        if offset > self.offset + SUSPENSION_MIN {
            self.offset = offset;
            self.changed = since_start;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspension_does_not_extend_the_deadline_of_an_earlier_request() {
        let seconds = Duration::from_secs;
        let mut deadlines = Deadlines::new().unwrap();
        let start = deadlines.start;
        let shared = deadlines.offset;
        let timeout = seconds(30);
        assert_eq!(deadlines.convert(start + seconds(35), timeout), shared + seconds(35));
        // After 10 seconds, the machine is suspended for 600.
        deadlines.compare(shared + seconds(610), seconds(10));
        assert_eq!(deadlines.convert(start + seconds(39), timeout), shared + seconds(39));
        assert_eq!(deadlines.convert(start + seconds(41), timeout), shared + seconds(641));
    }
}

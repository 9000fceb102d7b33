//! The clock of the client: it uses tokio's clock, which tests can pause.
//!
//! On Linux and macOS, that clock stands still while the machine is suspended, but the servers'
//! clocks do not. So a session's time includes suspensions, which then look like any other pause of
//! the process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::types::moment::Moment;

/// A smaller difference between the two real clocks is noise.
const SUSPENSION_MIN: Duration = Duration::from_millis(10);

/// Converts times of tokio's clock to [`Moment`]s and back.
#[derive(Debug, Clone)]
pub(in crate::io) struct Clock {
    start: Instant,
    /// The start by a clock that counts suspensions, and by one that does not. `None` if a test has
    /// paused the runtime's clock, so that nothing real affects a simulation.
    real_start: Option<(boot_time::Instant, std::time::Instant)>,
    /// How long the machine has been suspended since the start, in nanoseconds.
    suspended: Arc<AtomicU64>,
}

#[expect(clippy::disallowed_methods, reason = "this is the shell's clock")]
impl Clock {
    pub(in crate::io) fn start() -> Self {
        let is_real = !Handle::try_current().is_ok_and(|runtime| is_paused(&runtime));
        let real_start = is_real.then(|| (boot_time::Instant::now(), std::time::Instant::now()));
        Self { start: Instant::now(), real_start, suspended: Arc::default() }
    }

    /// Returns the current time, for a caller in the runtime of the session.
    pub(in crate::io) fn now(&self) -> Moment {
        self.moment(Instant::now())
    }

    /// Converts the current time of tokio's clock.
    pub(in crate::io) fn moment(&self, now: Instant) -> Moment {
        Moment::START + now.duration_since(self.start) + self.measure_suspended()
    }

    /// Returns when tokio's clock reaches `moment`, unless the machine is suspended until then.
    pub(in crate::io) fn instant(&self, moment: Moment) -> Instant {
        let instant = self.start + moment.since(Moment::START);
        instant.checked_sub(self.measure_suspended()).unwrap_or(self.start)
    }

    /// Returns how long the machine has been suspended, as of the newest conversion.
    pub(in crate::io) fn suspended(&self) -> Duration {
        Duration::from_nanos(self.suspended.load(Ordering::Acquire))
    }

    /// Records that the machine has been suspended for this time in total.
    pub(in crate::io) fn record_suspended(&self, total: Duration) {
        let nanos = u64::try_from(total.as_nanos()).unwrap_or(u64::MAX);
        self.suspended.fetch_max(nanos, Ordering::AcqRel);
    }

    fn measure_suspended(&self) -> Duration {
        if let Some((with_suspensions, without)) = self.real_start {
            // In this order, a pause between the two readings does not look like a suspension.
            let elapsed = with_suspensions.elapsed();
            let measured = elapsed.saturating_sub(without.elapsed());
            if measured > self.suspended() + SUSPENSION_MIN {
                self.record_suspended(measured);
            }
        }
        self.suspended()
    }
}

/// Returns the time of a runtime's clock, on any thread. Each runtime can be paused separately.
#[expect(clippy::disallowed_methods, reason = "this is the shell's clock")]
pub(in crate::io) fn now_in(runtime: &Handle) -> Instant {
    let _entered = match Handle::try_current() {
        Ok(current) if current.id() == runtime.id() => None,
        // A thread that ends cannot enter a runtime any more.
        Err(error) if error.is_thread_local_destroyed() => return std::time::Instant::now().into(),
        _ => Some(runtime.enter()),
    };
    Instant::now()
}

/// Returns whether a test has paused the clock of a runtime. tokio does not tell, so this function
/// checks whether that clock stands still while the real one advances.
#[expect(clippy::disallowed_methods, reason = "this is the shell's clock")]
pub(in crate::io) fn is_paused(runtime: &Handle) -> bool {
    /// Enough for a real clock that advances only every few milliseconds. Most need one reading.
    const READINGS_MAX: u32 = 1_000_000;

    let before = now_in(runtime);
    let real_before = std::time::Instant::now();
    for _ in 0..READINGS_MAX {
        if std::time::Instant::now() > real_before {
            break;
        }
    }
    now_in(runtime) == before
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspension_advances_the_time_and_makes_deadlines_earlier() {
        let second = Duration::from_secs(1);
        let mut clock = Clock::start();
        let deadline = clock.now() + 30 * second;
        let before = clock.instant(deadline);

        let (with_suspensions, _) = clock.real_start.as_mut().unwrap();
        *with_suspensions -= 2 * second;
        assert!(clock.now() > Moment::START + second);
        assert!(clock.instant(deadline) < before - second);
    }

    #[tokio::test(start_paused = true)]
    async fn paused_clock_reads_no_real_clock() {
        assert!(Clock::start().real_start.is_none());
    }

    #[tokio::test]
    async fn only_a_paused_clock_counts_as_paused() {
        let runtime = Handle::current();
        assert!((0..1000).all(|_| !is_paused(&runtime)));
        tokio::time::pause();
        assert!((0..1000).all(|_| is_paused(&runtime)));
        tokio::time::resume();
        assert!((0..1000).all(|_| !is_paused(&runtime)));
    }
}

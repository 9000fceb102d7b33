//! The clock of the client: it uses tokio's clock, which tests can pause.

use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::types::moment::Moment;

/// Converts times of tokio's clock to [`Moment`]s and back.
#[derive(Debug, Clone, Copy)]
pub(super) struct Clock {
    start: Instant,
}

#[expect(clippy::disallowed_methods, reason = "this is the shell's clock")]
impl Clock {
    pub(super) fn start() -> Self {
        Self { start: Instant::now() }
    }

    /// Returns the current time, for a caller in the runtime of the session.
    pub(super) fn now(self) -> Moment {
        self.moment(Instant::now())
    }

    pub(super) fn moment(self, instant: Instant) -> Moment {
        Moment::START + instant.duration_since(self.start)
    }

    pub(super) fn instant(self, moment: Moment) -> Instant {
        self.start + moment.since(Moment::START)
    }
}

/// Returns the time of a runtime's clock, on any thread. Each runtime can be paused separately.
#[expect(clippy::disallowed_methods, reason = "this is the shell's clock")]
pub(super) fn now_in(runtime: &Handle) -> Instant {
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
pub(super) fn is_paused(runtime: &Handle) -> bool {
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

//! [`WallClock`]: the time of day, which determines the timestamps of nodes. Timeouts use a
//! separate monotonic clock.

use std::time::SystemTime;

/// The clock of the operating system.
///
/// The server core computes the time of day from its monotonic clock, and from the time of day at
/// which this clock was zero. The result is wrong after an administrator or NTP has set the
/// system's clock. It is also wrong after the machine was suspended, because the monotonic clock
/// stops meanwhile.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WallClock(fn() -> SystemTime);

impl WallClock {
    /// Returns the clock of the operating system.
    #[expect(clippy::disallowed_methods, reason = "the shell is where the clock is read")]
    pub(crate) fn of_system() -> Self {
        Self(SystemTime::now)
    }

    /// Returns the time of day in milliseconds since 1970.
    pub(super) fn now_ms(self) -> u64 {
        let since_1970 = (self.0)().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::core::replica::CLOCK_ROUNDING_MS;
    use crate::core::settings::Settings;
    use crate::io::engine::Shared;

    /// The time of the system's clock in this test, in milliseconds since 1970.
    static SYSTEM_MS: AtomicU64 = AtomicU64::new(0);

    fn system_time() -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(SYSTEM_MS.load(Ordering::Relaxed))
    }

    #[test]
    fn server_follows_the_system_clock_forward_and_back() {
        const HOUR_MS: u64 = 3_600_000;
        let shared = Shared::new(Settings::fixed());
        shared.follow_clock(WallClock(system_time));
        shared.begin();
        for system_ms in [500_000 * HOUR_MS, 499_999 * HOUR_MS, 500_024 * HOUR_MS] {
            SYSTEM_MS.store(system_ms, Ordering::Relaxed);
            shared.accept(SocketAddr::from(([127, 0, 0, 1], 7)));
            let engine = shared.lock();
            let wall_ms = engine.core.replica.wall_ms(engine.core.replica.now).cast_unsigned();
            assert!(wall_ms.abs_diff(system_ms) <= CLOCK_ROUNDING_MS, "{wall_ms} {system_ms}");
        }
    }
}

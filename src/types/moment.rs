//! Points in time for the state machines, which have no clock: their callers pass the time to them.

use std::ops::{Add, AddAssign, Sub};
use std::time::Duration;

/// A point in time, as the number of nanoseconds since the start of a clock. Compare only moments
/// of the same clock.
///
/// The state machines of the client and the server never read a clock; they get a `Moment` with
/// every input. So a test or a simulation controls the time.
///
/// ```
/// use std::time::Duration;
/// use znode::Moment;
///
/// let deadline = Moment::from_nanos(500) + Duration::from_millis(3);
/// assert_eq!((deadline.as_nanos(), deadline.as_millis()), (3_000_500, 3));
/// assert!(Moment::START < deadline && deadline < Moment::NEVER);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(u64);

impl Moment {
    /// The start of the clock.
    pub const START: Self = Self(0);
    /// A moment that is later than all others. A timer that is set to it never fires.
    pub const NEVER: Self = Self(u64::MAX);

    /// Returns the moment `nanos` nanoseconds after the start of the clock.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the nanoseconds since the start of the clock.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the whole milliseconds since the start of the clock.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }

    /// Returns the time from `earlier` to this moment, or zero if `earlier` is later than this
    /// moment.
    ///
    /// ```
    /// use std::time::Duration;
    /// use znode::Moment;
    ///
    /// let later = Moment::START + Duration::from_millis(1500);
    /// assert_eq!((later.as_millis(), later.as_nanos()), (1500, 1_500_000_000));
    /// assert_eq!(later.since(Moment::from_nanos(500_000_000)), Duration::from_secs(1));
    /// ```
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(nanos))
    }
}

impl AddAssign<Duration> for Moment {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(nanos))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_with_moments_saturates_instead_of_wrapping() {
        assert_eq!(Moment::NEVER + Duration::from_secs(1), Moment::NEVER);
        assert_eq!(Moment::START - Duration::from_secs(1), Moment::START);
        assert_eq!(Moment::START.since(Moment::NEVER), Duration::ZERO);
    }
}

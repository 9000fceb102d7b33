//! The arithmetic of exponential backoff with jitter, which the client and the recipes share.

use std::time::Duration;

/// An exponential backoff: a delay that doubles with each retry, up to a maximum.
///
/// The caller counts its retries and provides the random numbers, so a state machine can use this
/// type, and a simulation stays deterministic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
}

impl Backoff {
    /// Creates a backoff whose delays grow from `first` to `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// Returns the delay that follows `retries` earlier retries, without jitter.
    pub fn delay(self, retries: u32) -> Duration {
        let factor = 2_u32.saturating_pow(retries);
        self.first.saturating_mul(factor).min(self.max)
    }

    /// Returns from half to all of [`delay`](Self::delay), as the number `random` selects.
    pub fn jittered(self, retries: u32, random: u64) -> Duration {
        jittered(self.delay(retries), random)
    }
}

/// Returns from half to all of `delay`, as the number `random` selects. So clients that have failed
/// together do not retry together.
pub(crate) fn jittered(delay: Duration, random: u64) -> Duration {
    let half = delay / 2;
    let nanos = u64::try_from(half.as_nanos()).unwrap_or(u64::MAX);
    half + Duration::from_nanos(random.checked_rem(nanos).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn delay_doubles_up_to_its_maximum() {
        let backoff = Backoff::new(100 * MS, 500 * MS);
        let delays = [0, 1, 2, 3, 32, u32::MAX].map(|retries| backoff.delay(retries).as_millis());
        assert_eq!(delays, [100, 200, 400, 500, 500, 500]);
    }

    #[test]
    fn jitter_removes_at_most_half_of_a_delay() {
        for random in [0, 1, u64::MAX, 0x1234_5678_9abc_def0] {
            let delay = jittered(100 * MS, random);
            assert!(delay >= 50 * MS && delay <= 100 * MS, "{delay:?}");
        }
        assert_eq!(jittered(Duration::ZERO, 7), Duration::ZERO);
    }
}

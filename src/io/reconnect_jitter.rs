//! Random delays before an idle client reconnects, so that the clients of a server that has died do
//! not all connect to the other servers at once.

use std::time::Duration;

use crate::types::random::Random;

/// The part of the session timeout that a delay before reconnecting may take, as a divisor: 40
/// means one fortieth. Short sessions have no more time to lose.
const TIMEOUT_DIVISOR: u32 = 40;

/// Generates the random delays before one client reconnects.
#[derive(Debug)]
pub(crate) struct ReconnectJitter {
    max: Duration,
    random: Random,
}

impl ReconnectJitter {
    pub(crate) fn new(max: Duration, seed: u64) -> Self {
        Self { max, random: Random::new(seed) }
    }

    /// Returns the next delay before reconnecting. Every length from zero to the maximum is equally
    /// likely.
    pub(super) fn next(&mut self, session_timeout: Duration) -> Duration {
        let max = self.max.min(session_timeout / TIMEOUT_DIVISOR);
        let micros = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random.below(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_spread_evenly_up_to_the_maximum() {
        let max = Duration::from_millis(100);
        let mut clients = (0..1000).map(|seed| ReconnectJitter::new(max, seed));
        let mut tenths = [0; 10];
        for delay in clients.by_ref().map(|mut jitter| jitter.next(Duration::from_secs(10))) {
            tenths[usize::try_from(delay.as_millis() / 10).unwrap()] += 1;
        }
        assert!(tenths.iter().all(|clients| (70..130).contains(clients)), "{tenths:?}");
    }

    #[test]
    fn delay_is_limited_by_the_session_timeout() {
        let longest_delay = |max, timeout| {
            let mut jitter = ReconnectJitter::new(max, 7);
            (0..100).map(move |_| jitter.next(timeout)).max().unwrap()
        };
        let (short, long) = (Duration::from_millis(400), Duration::from_secs(10));
        assert!(longest_delay(Duration::from_millis(100), short) < Duration::from_millis(10));
        assert_eq!(longest_delay(Duration::ZERO, long), Duration::ZERO);
    }
}

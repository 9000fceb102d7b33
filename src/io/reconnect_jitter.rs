//! Random pauses before an idle client reconnects, so that the clients of a server that has died do
//! not all connect to the other servers at once.

use std::time::Duration;

use crate::types::random::Random;

/// The part of the session timeout that a pause before reconnecting may take, as a divisor: 40
/// means one fortieth. Short sessions have no more time to lose.
const TIMEOUT_PART: u32 = 40;

/// Generates the random pauses before one client reconnects.
#[derive(Debug)]
pub(crate) struct ReconnectJitter {
    max: Duration,
    random: Random,
}

impl ReconnectJitter {
    pub(crate) fn new(max: Duration, seed: u64) -> Self {
        Self { max, random: Random::new(seed) }
    }

    /// Returns the next pause before reconnecting. Every length from zero to the maximum is equally
    /// likely.
    pub(super) fn next(&mut self, session_timeout: Duration) -> Duration {
        let max = self.max.min(session_timeout / TIMEOUT_PART);
        let micros = u64::try_from(max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.random.below(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_spread_evenly_up_to_the_maximum() {
        let max = Duration::from_millis(100);
        let mut clients = (0..1000).map(|seed| ReconnectJitter::new(max, seed));
        let mut tenths = [0; 10];
        for pause in clients.by_ref().map(|mut jitter| jitter.next(Duration::from_secs(10))) {
            tenths[usize::try_from(pause.as_millis() / 10).unwrap()] += 1;
        }
        assert!(tenths.iter().all(|clients| (70..130).contains(clients)), "{tenths:?}");
    }

    #[test]
    fn pause_is_limited_by_the_session_timeout() {
        let pauses = |max, timeout| {
            let mut jitter = ReconnectJitter::new(max, 7);
            (0..100).map(move |_| jitter.next(timeout)).max().unwrap()
        };
        let (short, long) = (Duration::from_millis(400), Duration::from_secs(10));
        assert!(pauses(Duration::from_millis(100), short) < Duration::from_millis(10));
        assert_eq!(pauses(Duration::ZERO, long), Duration::ZERO);
    }
}

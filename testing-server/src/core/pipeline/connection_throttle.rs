//! The connection throttle: limits how fast clients can open and resume sessions.
//!
//! After a failure, thousands of clients may connect at once. Each connection takes tokens from a
//! bucket that is filled at a constant rate. If the bucket does not contain enough tokens, the
//! server closes the connection, and the client tries again later or at another server. Optionally,
//! the server also closes a fraction of the connections for which there are tokens. This fraction
//! grows while the bucket stays empty.

use znode::Moment;

/// The unit of all fractions in this file: one in a million.
pub(crate) const MILLION: u32 = 1_000_000;

/// The settings of the connection throttle: `connection_throttle_*`.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionThrottleSettings {
    /// The maximum number of tokens, which is also the initial number. Zero means that there is no
    /// limit.
    pub(crate) tokens_max: u64,
    /// The number of tokens that are added in each `fill_time_ms`.
    pub(crate) fill_count: u64,
    pub(crate) fill_time_ms: u64,
    /// Whether local sessions, global sessions and resumed sessions need different numbers of
    /// tokens. If so, `tokens_max` and `fill_count` are numbers of global sessions.
    pub(crate) is_weighted: bool,
    pub(crate) global_weight: u64,
    pub(crate) local_weight: u64,
    pub(crate) renew_weight: u64,
    /// The interval at which the server changes the fraction of connections that it closes although
    /// there are tokens; `None` if it closes no such connections.
    pub(crate) freeze_time_ms: Option<u64>,
    /// How much this fraction increases in each interval while the bucket is empty, in millionths.
    pub(crate) drop_increase: u32,
    /// How much this fraction decreases in each interval while the bucket is nearly full, in
    /// millionths.
    pub(crate) drop_decrease: u32,
    /// The bucket counts as nearly full if at most this fraction of its tokens is missing, in
    /// millionths.
    pub(crate) decrease_ratio: u32,
}

impl Default for ConnectionThrottleSettings {
    /// Returns the defaults of Apache's servers.
    fn default() -> Self {
        Self {
            tokens_max: 0,
            fill_count: 1,
            fill_time_ms: 1,
            is_weighted: false,
            global_weight: 3,
            local_weight: 1,
            renew_weight: 2,
            freeze_time_ms: None,
            drop_increase: 20_000,
            drop_decrease: 2_000,
            decrease_ratio: 0,
        }
    }
}

/// What kind of session a client requests when it connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Opening {
    /// A new session that all servers know.
    Global,
    /// A new session that only this server knows.
    Local,
    /// An existing session, which the client resumes.
    Renewal,
}

/// The state of the connection throttle.
#[derive(Debug)]
pub(crate) struct ConnectionThrottle {
    settings: ConnectionThrottleSettings,
    tokens: u64,
    last_fill: Moment,
    /// The fraction of connections that are closed although there are tokens, in millionths.
    drop_share: u32,
    /// The sum of `drop_share` over all connections since the last one that was closed for this
    /// reason. When the sum reaches one million, the next connection is closed.
    drop_due: u32,
    last_adjustment: Moment,
}

impl ConnectionThrottle {
    pub(crate) fn new(mut settings: ConnectionThrottleSettings) -> Self {
        // As in Apache's server, no session costs less than a local one, and the settings count
        // global sessions.
        if settings.is_weighted {
            settings.global_weight = settings.global_weight.max(settings.local_weight);
            settings.renew_weight = settings.renew_weight.max(settings.local_weight);
            settings.tokens_max = settings.tokens_max.saturating_mul(settings.global_weight);
            settings.fill_count = settings.fill_count.saturating_mul(settings.global_weight);
        }

        Self {
            tokens: settings.tokens_max,
            last_fill: Moment::START,
            drop_share: 0,
            drop_due: 0,
            last_adjustment: Moment::START,
            settings,
        }
    }

    /// Returns the fraction of connections that are closed although there are tokens, from 0 to 1.
    pub(crate) fn drop_share(&self) -> f64 {
        f64::from(self.drop_share) / f64::from(MILLION)
    }

    /// Returns whether a connection is accepted. If so, its tokens are taken from the bucket.
    pub(super) fn admits(&mut self, now: Moment, opening: Opening) -> bool {
        if self.settings.tokens_max == 0 {
            return true;
        }

        self.fill(now);
        if self.drops_one(now) {
            return false;
        }

        let needed = match opening {
            _ if !self.settings.is_weighted => 1,
            Opening::Global => self.settings.global_weight,
            Opening::Local => self.settings.local_weight,
            Opening::Renewal => self.settings.renew_weight,
        };
        let Some(left) = self.tokens.checked_sub(needed) else { return false };
        self.tokens = left;
        true
    }

    fn fill(&mut self, now: Moment) {
        let elapsed_ms = ms_between(self.last_fill, now);
        if elapsed_ms > self.settings.fill_time_ms {
            let added = elapsed_ms.saturating_mul(self.settings.fill_count)
                / self.settings.fill_time_ms.max(1);
            self.tokens = self.tokens.saturating_add(added).min(self.settings.tokens_max);
            self.last_fill = now;
        }
    }

    /// Returns whether to close this connection although there may be tokens. Connections are
    /// chosen at regular intervals, not at random, so that every run with the same clients has the
    /// same result.
    fn drops_one(&mut self, now: Moment) -> bool {
        let Some(freeze_time_ms) = self.settings.freeze_time_ms else { return false };
        if ms_between(self.last_adjustment, now) > freeze_time_ms {
            self.last_adjustment = now;
            self.adjust_drop_share();
        }

        self.drop_due += self.drop_share;
        let drops = self.drop_due >= MILLION;
        if drops {
            self.drop_due -= MILLION;
        }
        drops
    }

    fn adjust_drop_share(&mut self) {
        let ConnectionThrottleSettings { tokens_max, drop_increase, drop_decrease, .. } =
            self.settings;
        let missing = (tokens_max - self.tokens).saturating_mul(MILLION.into());
        let threshold = tokens_max.saturating_mul(self.settings.decrease_ratio.into());

        if self.tokens == 0 {
            self.drop_share = self.drop_share.saturating_add(drop_increase).min(MILLION);
        } else if missing <= threshold {
            self.drop_share = self.drop_share.saturating_sub(drop_decrease);
        }
    }
}

fn ms_between(earlier: Moment, now: Moment) -> u64 {
    now.as_millis().saturating_sub(earlier.as_millis())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn throttle(change: impl FnOnce(&mut ConnectionThrottleSettings)) -> ConnectionThrottle {
        let mut settings = ConnectionThrottleSettings { tokens_max: 3, ..Default::default() };
        change(&mut settings);
        ConnectionThrottle::new(settings)
    }

    /// Opens 10 connections and returns how many of them are accepted.
    fn admitted(throttle: &mut ConnectionThrottle, now: Moment, opening: Opening) -> usize {
        (0..10).filter(|_| throttle.admits(now, opening)).count()
    }

    #[test]
    fn connection_throttle_gets_new_tokens_at_a_constant_rate() {
        let mut throttle = throttle(|settings| settings.fill_time_ms = 100);
        let start = Moment::START;
        assert_eq!(admitted(&mut throttle, start, Opening::Global), 3);
        assert_eq!(admitted(&mut throttle, start + MS * 100, Opening::Renewal), 0);
        assert_eq!(admitted(&mut throttle, start + MS * 200, Opening::Renewal), 2);
        assert_eq!(admitted(&mut throttle, start + MS * 9000, Opening::Local), 3);
    }

    #[test]
    fn global_sessions_take_more_tokens_than_local_sessions() {
        for (opening, count) in [(Opening::Global, 3), (Opening::Renewal, 4), (Opening::Local, 9)] {
            let mut throttle = throttle(|settings| settings.is_weighted = true);
            assert_eq!(admitted(&mut throttle, Moment::START, opening), count, "{opening:?}");
        }
    }

    /// The drop rate is the fraction of connections that are closed although there are tokens.
    #[test]
    fn connection_drop_rate_rises_while_there_are_no_tokens() {
        let mut throttle = throttle(|settings| {
            settings.freeze_time_ms = Some(10);
            settings.drop_increase = MILLION / 2;
            settings.drop_decrease = MILLION / 2;
        });
        assert_eq!(admitted(&mut throttle, Moment::START, Opening::Global), 3);
        throttle.settings.fill_count = 0;
        let later = Moment::START + MS * 20;
        assert_eq!(
            (admitted(&mut throttle, later, Opening::Global), throttle.drop_share()),
            (0, 0.5)
        );
        throttle.tokens = 3;
        throttle.settings.tokens_max = 100;
        assert_eq!(admitted(&mut throttle, later, Opening::Global), 3);
        throttle.tokens = 100;
        assert_eq!(admitted(&mut throttle, later + MS * 20, Opening::Global), 10);
        assert!(throttle.drop_share().abs() < f64::EPSILON);
    }
}

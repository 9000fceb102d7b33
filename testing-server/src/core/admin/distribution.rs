//! [`Distribution`]: durations together with their quantiles.
//!
//! Apache's server estimates quantiles from samples. This server counts all durations in a
//! histogram, which needs no random numbers. The periods are those of Apache's server: `mntr`
//! covers the time since the start or the last reset, and Prometheus the last ten minutes.

use std::time::Duration;

use znode::Moment;

use super::stats::Latency;

/// The quantiles for Prometheus forget old durations in steps of this length.
const PERIOD_MS: u64 = 2 * 60 * 1000;

/// The number of periods that these quantiles cover, including the current one.
const RECENT_PERIODS: u64 = 5;

/// The number of leading bits of a duration that a histogram keeps. So durations up to 255 ms are
/// exact, and longer ones are rounded down by less than 1%.
const PRECISION_BITS: u32 = 8;

/// The number of buckets for each further bit of a duration.
const BUCKETS_PER_BIT: u32 = 1 << (PRECISION_BITS - 1);

/// Durations in milliseconds.
#[derive(Debug, Clone)]
pub(crate) struct Distribution {
    /// The minimum, the maximum and the sum of all durations.
    pub(crate) all: Latency,
    /// The durations of the current period.
    current: Histogram,
    /// The durations of the recent periods that have ended, with the number of each period.
    ended: Vec<(u64, Histogram)>,
    /// The durations of all periods before these.
    old: Histogram,
}

impl Distribution {
    /// The state before the first measurement.
    pub(crate) const NONE: Self = Self {
        all: Latency::NONE,
        current: Histogram::EMPTY,
        ended: Vec::new(),
        old: Histogram::EMPTY,
    };

    /// Adds the latency of one request.
    #[inline]
    pub(crate) fn note(&mut self, ms: u32) {
        self.all.note(ms);
        match ms {
            0 => self.current.zeros += 1,
            _ => self.current.add(bucket(ms), 1),
        }
    }

    /// Adds a request with zero latency, which nearly all requests have.
    #[inline]
    pub(crate) fn note_none(&mut self) {
        self.all.note_none();
        self.current.zeros += 1;
    }

    /// Adds the duration of other work.
    pub(crate) fn note_time(&mut self, took: Duration) {
        self.note(u32::try_from(took.as_millis()).unwrap_or(u32::MAX));
    }

    /// Ends the current period, because the period `next` has begun.
    pub(super) fn end_period(&mut self, ended: Period, next: Period) {
        self.ended.push((ended.number, std::mem::replace(&mut self.current, Histogram::EMPTY)));
        self.ended.retain(|(number, histogram)| {
            let is_recent = number + RECENT_PERIODS > next.number;
            if !is_recent {
                self.old.merge(histogram);
            }
            is_recent
        });
    }

    /// Returns the durations of the last eight to ten minutes.
    pub(super) fn recent(&self) -> Histogram {
        let mut recent = self.current.clone();
        for (_, histogram) in &self.ended {
            recent.merge(histogram);
        }
        recent
    }

    /// Returns all durations.
    pub(super) fn whole(&self) -> Histogram {
        let mut whole = self.recent();
        whole.merge(&self.old);
        whole
    }
}

/// One of the periods into which the time of a server is divided.
#[derive(Debug, Clone, Copy)]
pub(super) struct Period {
    number: u64,
    pub(super) end: Moment,
}

impl Period {
    /// A period that has already ended when the server starts.
    pub(super) const NONE: Self = Self { number: 0, end: Moment::START };

    /// Returns the period that contains this time.
    pub(super) fn at(now: Moment) -> Self {
        let number = now.as_millis() / PERIOD_MS;
        let end = Moment::START + Duration::from_millis((number + 1).saturating_mul(PERIOD_MS));
        Self { number, end }
    }
}

/// How often each duration has occurred.
#[derive(Debug, Clone)]
pub(super) struct Histogram {
    /// The number of durations below one millisecond. Counting them needs no memory.
    zeros: u64,
    /// The number of longer durations in each [`bucket`].
    counts: Vec<u64>,
}

impl Histogram {
    const EMPTY: Self = Self { zeros: 0, counts: Vec::new() };

    /// Returns a percentile of `mntr`, or zero if there are no durations. As in the library that
    /// Apache's server uses (Dropwizard Metrics), it lies between the two durations around the
    /// position `quantile * (count + 1)`.
    pub(super) fn interpolated(&self, thousandths: u64) -> u64 {
        let count = self.count();
        let position = thousandths.saturating_mul(count + 1);
        let rank = position / 1000;
        let fraction = position % 1000;
        let [lower, upper] = [rank, rank + 1].map(|rank| self.at_rank(rank.max(1).min(count)));
        lower + (fraction * (upper - lower) + 500) / 1000
    }

    /// Returns a quantile for Prometheus, which is one of the durations, or `None` if there are
    /// none.
    pub(super) fn nearest(&self, thousandths: u64) -> Option<u64> {
        let count = self.count();
        (count > 0).then(|| self.at_rank(thousandths.saturating_mul(count).div_ceil(1000)))
    }

    fn count(&self) -> u64 {
        self.zeros + self.counts.iter().sum::<u64>()
    }

    /// Returns the duration with this rank. The shortest one has the rank 1.
    fn at_rank(&self, rank: u64) -> u64 {
        let mut seen = self.zeros;
        let found = (0..).zip(&self.counts).find(|(_, count)| {
            seen += **count;
            seen >= rank
        });
        found.map_or(0, |(bucket, _)| shortest_in(bucket))
    }

    fn add(&mut self, bucket: usize, count: u64) {
        if bucket >= self.counts.len() {
            self.counts.resize(bucket + 1, 0);
        }
        self.counts[bucket] += count;
    }

    fn merge(&mut self, other: &Self) {
        self.zeros += other.zeros;
        for (bucket, count) in other.counts.iter().enumerate() {
            self.add(bucket, *count);
        }
    }
}

/// Returns the bucket of a duration. There are 3,328 buckets at most.
fn bucket(ms: u32) -> usize {
    let dropped_bits = (u32::BITS - ms.leading_zeros()).saturating_sub(PRECISION_BITS);
    (dropped_bits * BUCKETS_PER_BIT + (ms >> dropped_bits)) as usize
}

/// Returns the shortest duration in a bucket.
fn shortest_in(bucket: u32) -> u64 {
    let dropped_bits = (bucket / BUCKETS_PER_BIT).saturating_sub(1);
    u64::from(bucket - dropped_bits * BUCKETS_PER_BIT) << dropped_bits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::admin::stats::ServerStats;

    fn of(durations: impl IntoIterator<Item = u32>) -> Histogram {
        let mut distribution = Distribution::NONE;
        durations.into_iter().for_each(|ms| distribution.note(ms));
        distribution.whole()
    }

    #[test]
    fn percentiles_of_mntr_lie_between_two_durations() {
        let percentiles = |of: Histogram| [500, 950, 990, 999].map(|at| of.interpolated(at));
        assert_eq!(percentiles(of([])), [0; 4]);
        assert_eq!(percentiles(of([7])), [7; 4]);
        assert_eq!(percentiles(of([0, 5])), [3, 5, 5, 5]);
        assert_eq!(percentiles(of((1..=100).map(|ms| 2 * ms))), [101, 192, 200, 200]);
    }

    #[test]
    fn long_durations_are_rounded_down_by_less_than_one_percent() {
        for ms in [0, 1, 255, 256, 257, 511, 512, 60_001, u32::MAX] {
            let (exact, kept) = (u64::from(ms), of([ms]).nearest(500).unwrap());
            assert!(kept == exact || ms > 255 && (exact - kept) * 100 < exact, "{ms}: {kept}");
        }
    }

    #[test]
    fn only_the_quantiles_for_prometheus_forget_durations_after_ten_minutes() {
        let minute = |count: u64| Moment::START + Duration::from_secs(60 * count);
        let mut stats = ServerStats::NONE;
        for (at, ms) in [(1, 90), (5, 3)] {
            stats.advance(minute(at));
            stats.reads.note(ms);
        }
        for (at, recent) in [(9, Some(90)), (10, Some(3)), (13, Some(3)), (14, None), (99, None)] {
            stats.advance(minute(at));
            assert_eq!(stats.reads.recent().nearest(990), recent, "minute {at}");
            assert_eq!(stats.reads.whole().interpolated(990), 90, "minute {at}");
        }
    }
}

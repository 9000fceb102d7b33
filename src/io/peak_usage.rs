//! Decides how much memory the buffers of a session keep between two uses.

/// The number of bytes that each buffer may always keep, even if the session is idle.
const RETAINED_MIN: usize = 16 * 1024;

/// The number of uses after which an older peak is forgotten.
const USES_PER_PERIOD: u32 = 256;

/// The recent peak of the memory that buffers use, in bytes.
///
/// A buffer that released its memory after each use would have to get it again from the operating
/// system for each large batch of requests. One that never released any would still have the memory
/// of its largest batch when the session is idle.
#[derive(Debug, Default)]
pub(super) struct PeakUsage {
    /// The peak of the current period.
    current: usize,
    /// The number of uses in the current period.
    uses: u32,
    /// The peak of the previous period.
    previous: usize,
}

impl PeakUsage {
    /// Records that a buffer has contained `bytes` bytes.
    pub(super) fn record(&mut self, bytes: usize) {
        self.current = self.current.max(bytes);
        self.uses += 1;
        if self.uses == USES_PER_PERIOD {
            self.end_period();
        }
    }

    /// Begins a new period. This also happens by itself after some uses, but an idle session has
    /// none.
    pub(super) fn end_period(&mut self) {
        self.previous = self.current;
        self.current = 0;
        self.uses = 0;
    }

    /// Returns the number of bytes that a buffer should keep. This is twice the peak, because a
    /// buffer that grows doubles its capacity.
    pub(super) fn retained_capacity(&self) -> usize {
        (2 * self.current.max(self.previous)).max(RETAINED_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_for_a_large_batch_is_kept_while_such_batches_recur() {
        let mut usage = PeakUsage::default();
        for _ in 0..10 {
            usage.record(100_000);
            for _ in 1..USES_PER_PERIOD {
                usage.record(100);
                assert_eq!(usage.retained_capacity(), 200_000);
            }
        }
    }

    #[test]
    fn memory_is_released_when_only_little_was_needed_for_some_time() {
        let mut usage = PeakUsage::default();
        usage.record(100_000);
        for _ in 0..2 * USES_PER_PERIOD {
            usage.record(100);
        }
        assert_eq!(usage.retained_capacity(), RETAINED_MIN);
    }

    #[test]
    fn memory_of_an_idle_session_is_released() {
        let mut usage = PeakUsage::default();
        usage.record(100_000);
        usage.end_period();
        assert_eq!(usage.retained_capacity(), 200_000);
        usage.end_period();
        assert_eq!(usage.retained_capacity(), RETAINED_MIN);
    }
}

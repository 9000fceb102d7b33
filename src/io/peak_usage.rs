//! Decides how much memory the buffers of a session keep between two uses.

/// The number of bytes that each buffer may always keep, even if the session is idle.
const ALWAYS_KEPT: usize = 16 * 1024;

/// The number of uses after which an older maximum is forgotten.
const USES: u32 = 256;

/// The largest need for memory in a recent time, in bytes.
///
/// A buffer that released its memory after each use would have to get it again from the operating
/// system for each large batch of requests. One that never released any would still have the memory
/// of its largest batch when the session is idle.
#[derive(Debug, Default)]
pub(super) struct RecentNeed {
    /// The maximum of the present period, and the number of uses in it.
    present: usize,
    uses: u32,
    /// The maximum of the period before.
    last: usize,
}

impl RecentNeed {
    /// Records that a buffer has contained `bytes` bytes.
    pub(super) fn record(&mut self, bytes: usize) {
        self.present = self.present.max(bytes);
        self.uses += 1;
        if self.uses == USES {
            self.end_period();
        }
    }

    /// Begins a new period. This also happens by itself after some uses, but an idle session has
    /// none.
    pub(super) fn end_period(&mut self) {
        self.last = self.present;
        self.present = 0;
        self.uses = 0;
    }

    /// Returns the number of bytes that a buffer should keep. This is twice the need, because a
    /// buffer that grows doubles its capacity.
    pub(super) fn kept(&self) -> usize {
        (2 * self.present.max(self.last)).max(ALWAYS_KEPT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_for_a_large_batch_is_kept_while_such_batches_recur() {
        let mut need = RecentNeed::default();
        for _ in 0..10 {
            need.record(100_000);
            for _ in 1..USES {
                need.record(100);
                assert_eq!(need.kept(), 200_000);
            }
        }
    }

    #[test]
    fn memory_is_released_when_only_little_was_needed_for_some_time() {
        let mut need = RecentNeed::default();
        need.record(100_000);
        for _ in 0..2 * USES {
            need.record(100);
        }
        assert_eq!(need.kept(), ALWAYS_KEPT);
    }

    #[test]
    fn memory_of_an_idle_session_is_released() {
        let mut need = RecentNeed::default();
        need.record(100_000);
        need.end_period();
        assert_eq!(need.kept(), 200_000);
        need.end_period();
        assert_eq!(need.kept(), ALWAYS_KEPT);
    }
}

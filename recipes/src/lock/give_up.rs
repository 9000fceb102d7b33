//! Decides whether a contender keeps waiting or gives up, from its position, its limits and the
//! time. Sans-IO.

use std::time::Duration;

/// The most looks at the queue that a contender takes after it has reached a limit.
const FINAL_LOOKS_MAX: u64 = 8;

/// The limits of one node's wait in the queue of a lock. The default has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueLimits {
    /// The longest wait for other clients.
    pub(crate) timeout: Option<Duration>,
    /// The longest wait at one position.
    pub(crate) timeout_per_position: Option<Duration>,
    /// The most contenders that may be ahead.
    pub(crate) ahead_max: Option<usize>,
    /// The longest time between two looks at the queue.
    pub(crate) list_interval: Option<Duration>,
}

/// What a contender does after a look in which it is not the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Looks at the queue again when the node ahead changes, and at the latest after this timeout.
    Watch(Option<Duration>),
    /// Looks at the queue again at once, because the nodes ahead may be leaving.
    LookAgain,
    /// Deletes its node.
    GiveUp,
}

/// Decides when one contender gives up.
///
/// When it reaches a limit, the nodes ahead may all belong to contenders that have given up, and
/// whose deletions are in flight. If each contender gave up because of such nodes, a free lock
/// would never be granted. Such a node is deleted within a round trip. So a contender gives up when
/// the same node was the first one in two successive looks: that node has the lock.
#[derive(Debug, Default)]
pub(super) struct GiveUpPolicy {
    limits: QueueLimits,
    /// The position in the previous look.
    position: usize,
    /// How long the contender had waited when it reached that position.
    position_since: Duration,
    /// The first node of the previous look.
    first_node: Option<String>,
    /// `None` until a limit is reached.
    final_looks_left: Option<u64>,
}

impl GiveUpPolicy {
    pub(super) fn new(limits: QueueLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Decides what to do after a look that shows `position` nodes ahead. `waited` is the time since
    /// the wait began. `first_node` is the name of the first node.
    pub(super) fn step(
        &mut self,
        waited: Duration,
        position: usize,
        first_node: &str,
        random: impl FnOnce() -> u64,
    ) -> Step {
        let Some(time_left) = self.time_left(waited, position) else {
            return Step::Watch(self.limits.list_interval);
        };

        let is_first_unchanged = self.first_node.as_deref() == Some(first_node);
        self.first_node = Some(first_node.to_owned());

        if !time_left.is_zero() {
            let interval = self.limits.list_interval.unwrap_or(Duration::MAX);
            return Step::Watch(Some(interval.min(time_left)));
        }

        // The number is random: with equal numbers, no contender would outlast those ahead of it.
        let looks_left = self.final_looks_left.unwrap_or_else(|| 1 + random() % FINAL_LOOKS_MAX);
        self.final_looks_left = Some(looks_left.saturating_sub(1));
        if is_first_unchanged || looks_left == 0 { Step::GiveUp } else { Step::LookAgain }
    }

    /// Returns whether the contender has reached the limit of its whole wait.
    pub(super) fn is_timed_out(&self, waited: Duration) -> bool {
        self.limits.timeout.is_some_and(|timeout| waited >= timeout)
    }

    /// Records the contender's position, and returns how long it may stay there. Returns `None` if
    /// it has no limits.
    pub(super) fn time_left(&mut self, waited: Duration, position: usize) -> Option<Duration> {
        if self.position != position {
            self.position = position;
            self.position_since = waited;
        }

        let QueueLimits { timeout, timeout_per_position, ahead_max, .. } = self.limits;
        let at_position =
            timeout_per_position.map(|timeout| self.position_since.saturating_add(timeout));
        // With too many contenders ahead, the limit is reached already.
        let by_length =
            ahead_max.map(|max| if self.position > max { waited } else { Duration::MAX });
        let wait_max = [timeout, at_position, by_length].into_iter().flatten().min()?;
        Some(wait_max.saturating_sub(waited))
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{GiveUp, LookAgain, Watch};
    use super::*;

    const fn seconds(count: u64) -> Option<Duration> {
        Some(Duration::from_secs(count))
    }

    /// Returns the steps after looks, each of which has its second, position and first node.
    fn steps(limits: QueueLimits, looks: &[(u64, usize, &str)]) -> Vec<Step> {
        let mut policy = GiveUpPolicy::new(limits);
        let step = |&(waited, position, first)| {
            policy.step(Duration::from_secs(waited), position, first, || 2)
        };
        looks.iter().map(step).collect()
    }

    #[test]
    fn request_without_a_limit_only_watches() {
        assert_eq!(steps(QueueLimits::default(), &[(0, 9, "a"), (99, 9, "a")]), [Watch(None); 2]);
        let polling = QueueLimits { list_interval: seconds(5), ..QueueLimits::default() };
        assert_eq!(steps(polling, &[(0, 9, "a"), (5, 9, "a")]), [Watch(seconds(5)); 2]);
    }

    #[test]
    fn timed_request_leaves_once_the_first_node_has_stayed() {
        let timed = QueueLimits { timeout: seconds(5), ..QueueLimits::default() };
        assert_eq!(steps(timed, &[(1, 2, "a"), (5, 2, "a")]), [Watch(seconds(4)), GiveUp]);
        let looks = [(1, 2, "a"), (5, 1, "b"), (5, 1, "b")];
        assert_eq!(steps(timed, &looks), [Watch(seconds(4)), LookAgain, GiveUp]);
    }

    #[test]
    fn last_looks_are_limited_although_the_first_node_changes() {
        let once = QueueLimits { timeout: seconds(0), ..QueueLimits::default() };
        let looks = [(0, 4, "a"), (0, 3, "b"), (0, 2, "c"), (0, 1, "d")];
        assert_eq!(steps(once, &looks), [LookAgain, LookAgain, LookAgain, GiveUp]);
    }

    #[test]
    fn request_waits_while_a_short_queue_moves() {
        let moving = QueueLimits {
            timeout_per_position: seconds(2),
            ahead_max: Some(2),
            ..QueueLimits::default()
        };
        let looks = [(0, 2, "a"), (2, 1, "b"), (3, 1, "b"), (4, 1, "b")];
        let expected = [Watch(seconds(2)), Watch(seconds(2)), Watch(seconds(1)), GiveUp];
        assert_eq!(steps(moving, &looks), expected);
        assert_eq!(steps(moving, &[(0, 3, "a"), (0, 3, "a")]), [LookAgain, GiveUp]);
    }
}

//! Decides whether a request for a lock goes on waiting, from its position, its limits and the time.

use std::time::Duration;

/// The most lists that a request reads after its wait is over.
const LAST_LISTS_MAX: u64 = 8;

/// The limits of a wait in the queue of a lock. The default has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Patience {
    /// The longest wait for other clients.
    pub(crate) total: Option<Duration>,
    /// The longest wait at one position.
    pub(crate) per_position: Option<Duration>,
    /// The most requests that may be ahead.
    pub(crate) ahead_max: Option<usize>,
    /// The longest time between two lists of the queue.
    pub(crate) interval: Option<Duration>,
}

/// What a request does after a list in which it is not the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Lists the queue again when the node ahead changes, and at the latest after this time.
    Watch(Option<Duration>),
    /// Lists the queue again at once, because the nodes ahead may be leaving.
    LookAgain,
    Leave,
}

/// The wait of one queue node.
///
/// When its patience is used up, the nodes ahead may all belong to requests that have given up, and
/// whose deletions are on their way. If each request gave up because of such nodes, a free lock
/// would never be granted. Such a node is deleted within a round trip. So a request leaves when the
/// same node was the first one in two successive lists: that node has the lock.
#[derive(Debug)]
pub(super) struct Waiter {
    patience: Patience,
    /// The position in the previous list, and since when the node has it.
    position: (usize, Duration),
    /// The first node of the previous list.
    first: Option<String>,
    lists_left: Option<u64>,
}

impl Waiter {
    pub(super) fn new(patience: Patience) -> Self {
        Self { patience, position: (0, Duration::ZERO), first: None, lists_left: None }
    }

    /// Decides on a list that has `position` nodes ahead, at the time `now` since the wait began.
    /// `first` returns the name of the first node.
    pub(super) fn step<'a>(
        &mut self,
        now: Duration,
        position: usize,
        first: impl FnOnce() -> &'a str,
        random: impl FnOnce() -> u64,
    ) -> Step {
        let Patience { total, per_position, ahead_max, interval } = self.patience;
        if self.position.0 != position {
            self.position = (position, now);
        }
        let ends = [
            total,
            per_position.map(|limit| self.position.1.saturating_add(limit)),
            ahead_max.map(|max| if position > max { now } else { Duration::MAX }),
        ];
        let Some(end) = ends.into_iter().flatten().min() else { return Step::Watch(interval) };
        let first = first();
        let is_first_unchanged = self.first.replace(first.to_owned()).as_deref() == Some(first);
        if now < end {
            return Step::Watch(Some(interval.unwrap_or(Duration::MAX).min(end - now)));
        }
        // The limit is random: with equal limits, no request would outlast those ahead of it.
        let left = self.lists_left.unwrap_or_else(|| 1 + random() % LAST_LISTS_MAX);
        self.lists_left = Some(left.saturating_sub(1));
        if is_first_unchanged || left == 0 { Step::Leave } else { Step::LookAgain }
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Leave, LookAgain, Watch};
    use super::*;

    const fn seconds(count: u64) -> Option<Duration> {
        Some(Duration::from_secs(count))
    }

    /// Returns the steps after lists, each of which has its second, position and first node.
    fn steps(patience: Patience, lists: &[(u64, usize, &str)]) -> Vec<Step> {
        let mut waiter = Waiter::new(patience);
        let step = |&(now, position, first)| {
            waiter.step(Duration::from_secs(now), position, || first, || 2)
        };
        lists.iter().map(step).collect()
    }

    #[test]
    fn request_without_a_limit_only_watches() {
        assert_eq!(steps(Patience::default(), &[(0, 9, "a"), (99, 9, "a")]), [Watch(None); 2]);
        let polling = Patience { interval: seconds(5), ..Patience::default() };
        assert_eq!(steps(polling, &[(0, 9, "a"), (5, 9, "a")]), [Watch(seconds(5)); 2]);
    }

    #[test]
    fn timed_request_leaves_once_the_first_node_has_stayed() {
        let timed = Patience { total: seconds(5), ..Patience::default() };
        assert_eq!(steps(timed, &[(1, 2, "a"), (5, 2, "a")]), [Watch(seconds(4)), Leave]);
        let lists = [(1, 2, "a"), (5, 1, "b"), (5, 1, "b")];
        assert_eq!(steps(timed, &lists), [Watch(seconds(4)), LookAgain, Leave]);
    }

    #[test]
    fn last_lists_are_limited_although_the_first_node_changes() {
        let once = Patience { total: seconds(0), ..Patience::default() };
        let lists = [(0, 4, "a"), (0, 3, "b"), (0, 2, "c"), (0, 1, "d")];
        assert_eq!(steps(once, &lists), [LookAgain, LookAgain, LookAgain, Leave]);
    }

    #[test]
    fn request_waits_while_a_short_queue_moves() {
        let moving =
            Patience { per_position: seconds(2), ahead_max: Some(2), ..Patience::default() };
        let lists = [(0, 2, "a"), (2, 1, "b"), (3, 1, "b"), (4, 1, "b")];
        let expected = [Watch(seconds(2)), Watch(seconds(2)), Watch(seconds(1)), Leave];
        assert_eq!(steps(moving, &lists), expected);
        assert_eq!(steps(moving, &[(0, 3, "a"), (0, 3, "a")]), [LookAgain, Leave]);
    }
}

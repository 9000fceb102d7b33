//! `DeniedNodes`: decides when a cache checks whether it may now read a node, and which ones.
//!
//! This file is sans-IO. A change of an ACL causes no event, so only another read shows it.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use znode::__private::Backoff;

/// The delay between two checks.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_mins(1));

/// The maximum number of nodes in one check, so that the cost of an idle cache does not grow with
/// its size. Further nodes take turns.
const NODES_PER_CHECK: usize = 60;

/// The nodes that the session had no permission to read.
#[derive(Debug, Default)]
pub(super) struct DeniedNodes {
    paths: BTreeSet<Arc<str>>,
    /// The last path of the previous check. The next check continues after it.
    last_checked: Option<Arc<str>>,
    /// The number of checks since a node has left the set.
    checks: u32,
    has_progress: bool,
}

impl DeniedNodes {
    /// Records whether the newest read of a node was denied.
    pub(super) fn record(&mut self, path: &Arc<str>, is_denied: bool) {
        if is_denied {
            self.paths.insert(Arc::clone(path));
        } else if self.paths.remove(path) && self.checks > 0 {
            // Before the first check, a new timer would only delay it.
            self.checks = 0;
            self.has_progress = true;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.paths.is_empty()
    }

    /// Returns whether a node has left the set since the last call.
    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// Returns the delay before the next check. The number `random` adds jitter.
    pub(super) fn next_delay(&self, random: u64) -> Duration {
        BACKOFF.jittered(self.checks, random)
    }

    /// Returns the nodes of the next check.
    pub(super) fn next_check(&mut self) -> Vec<Arc<str>> {
        self.checks = self.checks.saturating_add(1);

        let start = self.last_checked.take().map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.paths.range((start, Bound::Unbounded));
        let count = self.paths.len().min(NODES_PER_CHECK);
        let paths: Vec<_> = later.chain(&self.paths).take(count).cloned().collect();

        self.last_checked = paths.last().cloned();
        paths
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_come_and_go_do_not_delay_the_first_check() {
        let (kept, passing) = (Arc::from("/kept"), Arc::from("/passing"));
        let mut denied = DeniedNodes::default();
        denied.record(&kept, true);
        denied.record(&passing, true);
        denied.record(&passing, false);
        assert!(!denied.take_progress());

        denied.next_check();
        denied.record(&kept, false);
        assert!(denied.take_progress());
    }
}

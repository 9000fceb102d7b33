//! Distinguishes a stuck lock from a busy one if its calls have timeouts: at a stuck lock, all of
//! them give up. Sans-IO.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// For how long calls must give up, without a grant between them, until the lock counts as stuck.
const STUCK_AFTER: Duration = Duration::from_mins(1);
/// The longest time between two calls of one streak. Other clients may get the lock meanwhile.
const GAP_MAX: Duration = Duration::from_mins(3);
/// The maximum number of locks that a session remembers. With a lock for each key, many are never
/// requested again.
const LOCKS_MAX: usize = 1_000;

/// A lock as its callers see it. A reader that hangs blocks only the writers, so the modes are
/// counted separately.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LockKey {
    /// The path on the server.
    pub(super) path: String,
    pub(super) is_shared: bool,
}

/// The locks for which the newest call of a session has given up.
#[derive(Debug, Default)]
pub(super) struct Streaks(BTreeMap<LockKey, Streak>);

/// Calls that have given up one after the other.
#[derive(Debug)]
struct Streak {
    first_began: Instant,
    last_ended: Instant,
}

impl Streaks {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that a call has got the lock.
    pub(super) fn granted(&mut self, lock: &LockKey) {
        self.0.remove(lock);
    }

    /// Records that a call has waited in vain since `began`. Returns whether the lock is stuck. One
    /// call alone does not show that, however long it has waited.
    pub(super) fn gave_up(&mut self, lock: LockKey, began: Instant, now: Instant) -> bool {
        if let Some(streak) = self.0.get_mut(&lock)
            && began.saturating_duration_since(streak.last_ended) <= GAP_MAX
        {
            streak.last_ended = now;
            return now.saturating_duration_since(streak.first_began) >= STUCK_AFTER;
        }

        self.0.insert(lock, Streak { first_began: began, last_ended: now });
        if self.0.len() > LOCKS_MAX {
            self.forget_older_half();
        }
        false
    }

    /// Forgets the locks that were requested least recently. A stuck lock that is in use stays.
    fn forget_older_half(&mut self) {
        let mut streaks: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
        streaks.sort_by_key(|(_, streak)| streak.last_ended);
        self.0.extend(streaks.split_off(LOCKS_MAX / 2));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::runtime::now;

    #[test]
    fn stuck_lock_is_found_among_more_locks_than_are_remembered() {
        let key = |path: &str| LockKey { path: path.to_owned(), is_shared: false };
        let mut streaks = Streaks::default();
        let start = now();
        for second in 0..=60 {
            let at = start + Duration::from_secs(second);
            assert_eq!(streaks.gave_up(key("/stuck"), at, at), second == 60);
            for number in 0..100 {
                assert!(!streaks.gave_up(key(&format!("/{second}/{number}")), at, at));
                assert!(streaks.0.len() <= LOCKS_MAX);
            }
        }
    }
}

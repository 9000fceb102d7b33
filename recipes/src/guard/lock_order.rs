//! Warns of possible deadlocks in debug builds: of two locks that are acquired in both orders, and
//! of a lock that its holder requests again.

use znode::Client;

/// Logs a warning if requesting the lock `lock` can lead to a deadlock. There are two cases: the
/// caller already holds this lock; or the caller holds another lock, and earlier a holder of `lock`
/// has requested that other lock in this process.
///
/// The caller is a tokio task or, outside of tasks, as in `main` or a test, the thread. A guard
/// counts as held by the caller that acquired it, until its session ends.
pub(crate) fn check(client: &Client, lock: &str) {
    #[cfg(debug_assertions)]
    imp::check(client, &imp::key(client, lock));
    #[cfg(not(debug_assertions))]
    let _ = (client, lock);
}

/// Makes `work` its own caller, whichever task polls it. A service often takes part in several
/// elections in one task, and none of them waits for another.
pub(crate) fn independent<F: Future>(work: F) -> impl Future<Output = F::Output> {
    #[cfg(debug_assertions)]
    let work = imp::independent(work);
    work
}

/// Records that a lock is held, as long as this value exists.
#[derive(Debug)]
pub(crate) struct HeldLock {
    #[cfg(debug_assertions)]
    _held_lock: imp::HeldLock,
}

impl HeldLock {
    pub(crate) fn held(client: &Client, lock: &str) -> Self {
        #[cfg(not(debug_assertions))]
        let _ = (client, lock);
        Self {
            #[cfg(debug_assertions)]
            _held_lock: imp::HeldLock::held(client, imp::key(client, lock)),
        }
    }
}

#[cfg(debug_assertions)]
mod imp {
    use std::collections::{BTreeMap, BTreeSet};
    use std::hash::{DefaultHasher, Hash, Hasher};
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::thread;
    use znode::__private::Mutex;

    use znode::__private::ClientInternals;
    use znode::Client;

    use crate::support::telemetry::log_limited;

    /// The maximum number of recorded pairs of locks, where one was requested while the other was
    /// held. It limits the memory that is used. When it is reached, all pairs are forgotten.
    const PAIRS_MAX: usize = 10_000;

    /// The number of the caller's newest locks with which a request is compared. Older ones are
    /// covered by the pairs that were recorded when it has requested the newer ones.
    const NEWEST_MAX: usize = 8;

    /// The maximum number of locks per session that get the warning about a second request.
    const WARNED_MAX: usize = 100;

    static ORDERS: Mutex<LockOrders> = Mutex::new(LockOrders::new());

    tokio::task_local! {
        /// The number of the independent future that is being polled.
        static INDEPENDENT: u64;
    }

    /// The future, task or thread that requests a lock. This is a hash, because the ids of threads
    /// have no order.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    struct Caller(u64);

    impl Caller {
        fn current() -> Self {
            let mut hasher = DefaultHasher::new();
            match (INDEPENDENT.try_with(|number| *number), tokio::task::try_id()) {
                (Ok(number), _) => ("future", number).hash(&mut hasher),
                (_, Some(task)) => ("task", task).hash(&mut hasher),
                // The future that `block_on` runs is not a task, and stays on its thread.
                _ => ("thread", thread::current().id()).hash(&mut hasher),
            }
            Self(hasher.finish())
        }
    }

    /// The locks of a session that a holder has requested again. Under `buffered` or `join!`,
    /// correct applications do that all the time, so each lock gets one warning.
    #[derive(Default)]
    struct Warned(Mutex<BTreeSet<String>>);

    impl Warned {
        fn should_warn(&self, lock: &str) -> bool {
            let mut locks = self.0.lock();
            locks.len() < WARNED_MAX && locks.insert(lock.into())
        }
    }

    struct LockOrders {
        /// The held locks, by their callers and the numbers of their grants.
        held: BTreeMap<(Caller, u64), (Client, String)>,
        /// The same grants, by their callers and locks.
        by_lock: BTreeSet<(Caller, String, u64)>,
        /// The number of grants so far.
        grants: u64,
        /// For each lock, the locks that were requested while it was held.
        after: BTreeMap<String, BTreeSet<String>>,
        /// The number of pairs in `after`.
        pairs: usize,
    }

    /// Returns the absolute path of a lock in its ensemble. Locks with the same path in two
    /// ensembles are treated as the same lock.
    pub(super) fn key(client: &Client, lock: &str) -> String {
        znode::path::join(client.chroot().as_str(), lock)
    }

    pub(super) fn independent<F: Future>(work: F) -> impl Future<Output = F::Output> {
        static NEXT: AtomicU64 = AtomicU64::new(0);

        INDEPENDENT.scope(NEXT.fetch_add(1, Ordering::Relaxed), work)
    }

    pub(super) fn check(client: &Client, lock: &str) {
        let caller = Caller::current();
        let mut orders = ORDERS.lock();

        if orders.holds(caller, lock) && client.session_local::<Warned>().should_warn(lock) {
            tracing::warn!(
                lock,
                "possible deadlock: the caller holds this lock already and requests it again, \
                 so it may wait for itself, unless another future of its task has the guard"
            );
        }

        for held in orders.newest_held(caller) {
            // A pair that is recorded was checked before.
            if held == lock || orders.after.get(&held).is_some_and(|known| known.contains(lock)) {
                continue;
            }

            // A pair that closes a cycle is not recorded, so the warning repeats.
            if orders.may_wait_for(lock, &held) {
                let message = "possible deadlock: a holder of the requested lock may wait for the \
                               held lock; always acquire these locks in the same order (a false \
                               alarm if another future of the caller's task has the guard)";
                log_limited!(warn, client, message, lock, held, requested = lock);
            } else {
                orders.record_pair(held, lock);
            }
        }
    }

    #[derive(Debug)]
    pub(super) struct HeldLock(Caller, u64);

    impl HeldLock {
        pub(super) fn held(client: &Client, lock: String) -> Self {
            let mut orders = ORDERS.lock();
            orders.grants += 1;
            let number = orders.grants;
            let caller = Caller::current();
            orders.by_lock.insert((caller, lock.clone(), number));
            orders.held.insert((caller, number), (client.clone(), lock));
            Self(caller, number)
        }
    }

    impl Drop for HeldLock {
        fn drop(&mut self) {
            let Self(caller, number) = *self;
            let mut orders = ORDERS.lock();
            if let Some((_, lock)) = orders.held.remove(&(caller, number)) {
                orders.by_lock.remove(&(caller, lock, number));
            }
        }
    }

    impl LockOrders {
        const fn new() -> Self {
            Self {
                held: BTreeMap::new(),
                by_lock: BTreeSet::new(),
                grants: 0,
                after: BTreeMap::new(),
                pairs: 0,
            }
        }

        /// Returns whether the caller holds `lock`, in a session that has not ended.
        fn holds(&self, caller: Caller, lock: &str) -> bool {
            let first = (caller, lock.to_owned(), 0);
            let last = (caller, lock.to_owned(), u64::MAX);
            self.by_lock
                .range(first..=last)
                .filter_map(|(.., number)| self.held.get(&(caller, *number)))
                .any(|(client, _)| !client.state().is_terminal())
        }

        /// Returns the caller's newest locks, without those whose session has ended.
        fn newest_held(&self, caller: Caller) -> Vec<String> {
            let grants = self.held.range((caller, 0)..=(caller, u64::MAX));
            let mut locks = Vec::new();
            for (_, (client, lock)) in grants.rev().take(NEWEST_MAX) {
                if !client.state().is_terminal() {
                    locks.push(lock.clone());
                }
            }
            locks
        }

        /// Records that a holder of `held` has requested the lock `requested`.
        fn record_pair(&mut self, held: String, requested: &str) {
            if self.pairs == PAIRS_MAX {
                self.after.clear();
                self.pairs = 0;
            }
            if self.after.entry(held).or_default().insert(requested.into()) {
                self.pairs += 1;
            }
        }

        /// Returns whether a holder of `from` may have to wait for `to`, directly or through other
        /// locks.
        fn may_wait_for(&self, from: &str, to: &str) -> bool {
            let mut seen = BTreeSet::from([from]);
            let mut to_visit = vec![from];
            while let Some(lock) = to_visit.pop() {
                for next in self.after.get(lock).into_iter().flatten() {
                    if next == to {
                        return true;
                    }
                    if seen.insert(next) {
                        to_visit.push(next);
                    }
                }
            }
            false
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn possible_deadlock_is_found_across_several_locks() {
            let mut orders = LockOrders::new();
            orders.record_pair("a".into(), "b");
            orders.record_pair("b".into(), "c");
            orders.record_pair("c".into(), "b");
            assert!(orders.may_wait_for("a", "c") && orders.may_wait_for("b", "b"));
            assert!(!orders.may_wait_for("c", "a") && !orders.may_wait_for("x", "a"));
        }
    }
}

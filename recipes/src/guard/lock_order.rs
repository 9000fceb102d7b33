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

/// Makes `work` a caller of its own, whichever task polls it. A service often takes part in several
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
    use std::sync::{Mutex, MutexGuard, PoisonError};
    use std::thread;

    use znode::Client;

    /// The maximum number of recorded pairs of locks, where one was requested while the other was
    /// held. It limits the memory that is used. When it is reached, all pairs are forgotten.
    const PAIRS_MAX: usize = 10_000;

    /// The number of the caller's newest locks with which a request is compared. Older ones are
    /// covered by the pairs that were recorded when it has requested the newer ones.
    const NEWEST_MAX: usize = 8;

    /// The most locks of a session that get the warning of a second request.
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
        fn present() -> Self {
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

    /// The locks of a session that a holder has requested again. Under `buffered` or `join!`, correct
    /// programs do that all the time, so each lock gets one warning.
    #[derive(Default)]
    struct Warned(Mutex<BTreeSet<String>>);

    impl Warned {
        fn is_first(&self, lock: &str) -> bool {
            let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            locks.len() < WARNED_MAX && locks.insert(lock.into())
        }
    }

    struct LockOrders {
        /// The held locks, by their callers and the numbers of their grants.
        held: BTreeMap<(Caller, u64), (Client, String)>,
        /// The same grants, by their callers and locks.
        by_lock: BTreeSet<(Caller, String, u64)>,
        grants: u64,
        /// For each lock, the locks that were requested while it was held.
        after: BTreeMap<String, BTreeSet<String>>,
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
        let caller = Caller::present();
        let mut orders = orders();
        if orders.holds(caller, lock) && client.session_local::<Warned>().is_first(lock) {
            tracing::warn!(
                lock,
                "possible deadlock: the caller holds this lock already and requests it again, \
                 so it may wait for itself, unless another future of its task has the guard"
            );
        }
        for held in orders.newest(caller) {
            if held == lock || orders.after.get(&held).is_some_and(|known| known.contains(lock)) {
                continue;
            }
            if orders.has_path(lock, &held) {
                tracing::warn!(
                    held,
                    requested = lock,
                    "possible deadlock: a holder of the requested lock may wait for the held \
                     lock; always acquire these locks in the same order"
                );
            } else {
                orders.note(held, lock);
            }
        }
    }

    #[derive(Debug)]
    pub(super) struct HeldLock(Caller, u64);

    impl HeldLock {
        pub(super) fn held(client: &Client, lock: String) -> Self {
            let mut orders = orders();
            orders.grants += 1;
            let number = orders.grants;
            let caller = Caller::present();
            orders.by_lock.insert((caller, lock.clone(), number));
            orders.held.insert((caller, number), (client.clone(), lock));
            Self(caller, number)
        }
    }

    impl Drop for HeldLock {
        fn drop(&mut self) {
            let Self(caller, number) = *self;
            let mut orders = orders();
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

        fn holds(&self, caller: Caller, lock: &str) -> bool {
            let [first, last] = [0, u64::MAX].map(|number| (caller, lock.to_owned(), number));
            let grants = self.by_lock.range(first..=last);
            let mut held = grants.filter_map(|(.., number)| self.held.get(&(caller, *number)));
            held.any(|(client, _)| !client.state().is_terminal())
        }

        fn newest(&self, caller: Caller) -> Vec<String> {
            let newest = self.held.range((caller, 0)..=(caller, u64::MAX)).rev().take(NEWEST_MAX);
            let held = newest.filter(|(_, (client, _))| !client.state().is_terminal());
            held.map(|(_, (_, lock))| lock.clone()).collect()
        }

        fn note(&mut self, first: String, then: &str) {
            if self.pairs == PAIRS_MAX {
                self.after.clear();
                self.pairs = 0;
            }
            if self.after.entry(first).or_default().insert(then.into()) {
                self.pairs += 1;
            }
        }

        /// Returns whether a holder of `from` may have to wait for `to`, directly or through other
        /// locks.
        fn has_path(&self, from: &str, to: &str) -> bool {
            let (mut seen, mut open) = (BTreeSet::from([from]), vec![from]);
            while let Some(lock) = open.pop() {
                for next in self.after.get(lock).into_iter().flatten() {
                    if next == to {
                        return true;
                    }
                    if seen.insert(next) {
                        open.push(next);
                    }
                }
            }
            false
        }
    }

    fn orders() -> MutexGuard<'static, LockOrders> {
        ORDERS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn possible_deadlock_is_found_across_several_locks() {
            let mut orders = LockOrders::new();
            orders.note("a".into(), "b");
            orders.note("b".into(), "c");
            orders.note("c".into(), "b");
            assert!(orders.has_path("a", "c") && orders.has_path("b", "b"));
            assert!(!orders.has_path("c", "a") && !orders.has_path("x", "a"));
        }
    }
}

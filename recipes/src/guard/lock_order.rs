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
    imp::check(&imp::key(client, lock));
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
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Mutex, MutexGuard, PoisonError};
    use std::thread::{self, ThreadId};

    use tokio::task::Id;
    use znode::Client;

    /// The maximum number of recorded pairs of locks, where one was requested while the other was
    /// held. It limits the memory that is used. Later pairs are not checked.
    const PAIRS_MAX: usize = 10_000;

    static ORDERS: Mutex<LockOrders> = Mutex::new(LockOrders::new());

    tokio::task_local! {
        /// The number of the independent future that is being polled.
        static INDEPENDENT: u64;
    }

    /// The future, task or thread that requests a lock.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Caller {
        Independent(u64),
        Task(Id),
        /// The future that `block_on` runs is not a task, and stays on its thread.
        Thread(ThreadId),
    }

    impl Caller {
        fn present() -> Self {
            if let Ok(number) = INDEPENDENT.try_with(|number| *number) {
                return Self::Independent(number);
            }
            tokio::task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
        }
    }

    struct LockOrders {
        /// The held locks with the callers that hold them. Each has a number of its own.
        held: BTreeMap<u64, (Caller, Client, String)>,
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

    pub(super) fn check(lock: &str) {
        let caller = Caller::present();
        let mut orders = orders();
        let held = orders.held.values();
        let held =
            held.filter(|(holder, client, _)| *holder == caller && !client.state().is_terminal());
        let held: Vec<String> = held.map(|(_, _, held)| held.clone()).collect();
        for held in held {
            if held == lock {
                tracing::warn!(
                    lock,
                    "possible deadlock: the caller holds this lock already and requests it again, \
                     so it may wait for itself"
                );
            } else if orders.has_path(lock, &held) {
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
    pub(super) struct HeldLock(u64);

    impl HeldLock {
        pub(super) fn held(client: &Client, lock: String) -> Self {
            let mut orders = orders();
            orders.grants += 1;
            let number = orders.grants;
            orders.held.insert(number, (Caller::present(), client.clone(), lock));
            Self(number)
        }
    }

    impl Drop for HeldLock {
        fn drop(&mut self) {
            orders().held.remove(&self.0);
        }
    }

    impl LockOrders {
        const fn new() -> Self {
            Self { held: BTreeMap::new(), grants: 0, after: BTreeMap::new(), pairs: 0 }
        }

        fn note(&mut self, first: String, then: &str) {
            if self.pairs < PAIRS_MAX && self.after.entry(first).or_default().insert(then.into()) {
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

//! Decides whether a lock is overloaded, and then how many calls of a session may have a node.
//! Sans-IO.
//!
//! Each call lists the queue a few times, so a hand-over is slower the longer the queue is. After a
//! stall it can be slower than new calls arrive, and then the queue never becomes short again.
//!
//! Neither a long queue nor timeouts show that: both are normal behind a slow holder. A lock is
//! overloaded if its queue is long, and
//!
//! - its lists keep arriving late, because they fill the connection; or
//! - it keeps changing hands, while nearly all calls of this session give up.
//!
//! New calls then wait in a line inside the process, and only a window of them has nodes. Each
//! first list widens the window if the queue is short enough, and narrows it otherwise. All
//! sessions see the same queue, so together they keep it short, however many they are.
//!
//! Clients without a throttle can keep the queue long by themselves, and would then get all grants.
//! So the accepted length grows slowly, and at once if the calls still give up in a queue that is
//! much longer. Any other sign of overload begins the limit anew. It ends once the window has room
//! for all calls.

use std::collections::BTreeMap;
use std::mem;
use std::task::{Poll, Waker};
use std::time::Duration;

/// The lists of a queue with up to so many nodes have about 2 kB, and overload nothing.
const SHORT_LEN: usize = 32;

/// A list is late if it takes so much longer than usual.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// For how long all lists must be late. After a reconnect or a pause they are late, too, but arrive
/// together.
const LATE_FOR: Duration = Duration::from_secs(1);

/// How many [misses](Misses) show that this session does not get the lock.
const MISSES_MAX: usize = 5;

/// From so many failures for each grant, a step counts as a miss.
const FAILURES_PER_GRANT: usize = 4;

/// The shortest time between two misses, and between two increments of the accepted length.
const STEP: Duration = Duration::from_secs(1);

/// The calls of one session that wait for one lock. Points in time count from any fixed moment.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The number of calls that wait, with or without a node. Holders are not among them.
    calls: usize,
    /// The calls that have no node yet, by their numbers.
    line: BTreeMap<u64, Option<Waker>>,
    last_number: u64,
    /// The number of calls that have left the line for the queue, and still wait there. Only they
    /// count against the window, because the futures of other calls might never be polled again.
    admitted: usize,
    /// `None` unless the lock is overloaded.
    limit: Option<Limit>,
    /// Whether the newest list was long.
    is_long: bool,
    delays: Delays,
    misses: Misses,
}

/// How a call reaches the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entry {
    /// It creates its node at once.
    Direct,
    /// It first waits in the line, with this number.
    InLine(u64),
}

/// The first list of a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct List {
    pub(super) sent_at: Duration,
    pub(super) len: usize,
    /// Whether it grants the lock to a reader. Then the other nodes hold the lock, too.
    pub(super) is_shared_grant: bool,
}

#[derive(Debug)]
struct Limit {
    /// How many admitted calls may wait in the queue. It is at least 1.
    window: usize,
    /// The length of the queue up to which the window grows.
    accepted_len: usize,
    grown_at: Duration,
}

/// Detects lists that keep arriving late.
#[derive(Debug, Default)]
struct Delays {
    /// The latency without an overload. No recent list was faster.
    usual: Option<Duration>,
    late_since: Option<Duration>,
}

/// Counts the steps in a row in which the first node has changed, but nearly all calls of this
/// session have given up. Behind a stalled holder, calls give up, too, but the first node stays.
#[derive(Debug, Default)]
struct Misses {
    count: usize,
    step_began: Option<Duration>,
    /// The calls that have got the lock in the current step.
    grants: usize,
    /// The calls that have ended without it.
    failures: usize,
    /// The first node at the last miss.
    first_node: String,
}

impl Throttle {
    /// Adds a call.
    pub(super) fn join(&mut self) -> Entry {
        self.calls += 1;
        if self.limit.is_none() {
            return Entry::Direct;
        }

        self.last_number += 1;
        self.line.insert(self.last_number, None);
        Entry::InLine(self.last_number)
    }

    /// Returns whether a call in the line may create its node. It stays there until
    /// [`Self::admit`].
    pub(super) fn poll(&mut self, number: u64, waker: &Waker) -> Poll<()> {
        if self.next_to_admit() == Some(number) {
            return Poll::Ready(());
        }
        self.line.insert(number, Some(waker.clone()));
        Poll::Pending
    }

    /// Records that a call from the line has requested its node.
    pub(super) fn admit(&mut self, number: u64) {
        self.line.remove(&number);
        self.admitted += 1;
    }

    /// Records the first list of a call. `find_first` returns the name of its first node.
    pub(super) fn record_list<'a>(
        &mut self,
        now: Duration,
        list: List,
        find_first: impl FnOnce() -> Option<&'a str>,
    ) {
        self.is_long = list.len > SHORT_LEN;
        let is_congested = self.delays.record(now, now - list.sent_at, self.is_long);
        let is_passed_over = self.is_long && self.misses.record_list(now, find_first);

        if is_congested {
            self.limit = Some(Limit::new(now));
        } else if is_passed_over {
            match &mut self.limit {
                Some(limit) if limit.is_ignored(list.len) => limit.claim_share(list.len),
                _ => self.limit = Some(Limit::new(now)),
            }
        } else if let Some(limit) = &mut self.limit {
            limit.adjust(now, list);
            if limit.window > self.calls && self.line.is_empty() {
                self.limit = None;
            }
        }
    }

    /// Removes a call that has got the lock, or has ended without it.
    pub(super) fn leave(&mut self, entry: Entry, is_granted: bool) {
        self.calls -= 1;
        let was_admitted = match entry {
            Entry::Direct => false,
            Entry::InLine(number) => self.line.remove(&number).is_none(),
        };
        if was_admitted {
            self.admitted -= 1;
        }

        if is_granted {
            self.misses.grants += 1;
        } else if was_admitted || self.limit.is_none() {
            // Under a limit, only the admitted calls show whether it helps.
            self.misses.failures += 1;
        }
    }

    /// Takes the waker of the call that may create its node now.
    pub(super) fn take_waker(&mut self) -> Option<Waker> {
        let number = self.next_to_admit()?;
        self.line.get_mut(&number)?.take()
    }

    /// Returns whether a cancelled call must stay until its first list has arrived. Otherwise calls
    /// with short timeouts could hide an overload, and would make room faster than replies arrive.
    pub(super) fn needs_each_list(&self) -> bool {
        self.is_long || self.limit.is_some()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.calls == 0
    }

    fn next_to_admit(&self) -> Option<u64> {
        let limit = self.limit.as_ref()?;
        let (number, _) = self.line.first_key_value()?;
        (self.admitted < limit.window).then_some(*number)
    }
}

impl Limit {
    fn new(now: Duration) -> Self {
        Self { window: 1, accepted_len: SHORT_LEN, grown_at: now }
    }

    /// Returns whether a queue is clearly longer than sessions with this limit would make it.
    fn is_ignored(&self, len: usize) -> bool {
        len > self.accepted_len + self.accepted_len / 4
    }

    /// Accepts the nodes of other clients, and half as many of this session.
    fn claim_share(&mut self, len: usize) {
        self.accepted_len = len + len / 2;
    }

    fn adjust(&mut self, now: Duration, list: List) {
        // One node at most, because a time without lists says nothing about their cost.
        if now - self.grown_at >= STEP {
            self.accepted_len += 1;
            self.grown_at = now;
        }

        if list.len <= self.accepted_len || list.is_shared_grant {
            self.window += 1;
        } else if self.window > 1 {
            self.window -= 1;
        }
    }
}

impl Delays {
    /// Records the latency of a list. Returns whether long lists have been late for [`LATE_FOR`].
    fn record(&mut self, now: Duration, latency: Duration, is_long: bool) -> bool {
        let usual = self.usual.map_or(latency, |usual| usual.min(latency));
        self.usual = Some(usual);

        if !is_long || latency <= usual + DELAY_MAX {
            self.late_since = None;
            return false;
        }
        if now - *self.late_since.get_or_insert(now) < LATE_FOR {
            return false;
        }

        // The cause may be a slower server, which no limit cures. So its latency becomes the norm,
        // step by step, until a list is fast again.
        self.usual = Some(usual + DELAY_MAX);
        self.late_since = Some(now);
        true
    }
}

impl Misses {
    /// Returns whether this list completes [`MISSES_MAX`] misses. Then the count begins again.
    fn record_list<'a>(
        &mut self,
        now: Duration,
        find_first: impl FnOnce() -> Option<&'a str>,
    ) -> bool {
        if self.step_began.is_some_and(|began| now - began < STEP) {
            return false;
        }
        self.step_began = Some(now);
        let (grants, failures) = (mem::take(&mut self.grants), mem::take(&mut self.failures));
        if failures < grants * FAILURES_PER_GRANT {
            self.count = 0;
            return false;
        }
        if failures == 0 {
            return false;
        }

        // Lazy, because this parses every name in the list.
        let Some(first_node) = find_first().filter(|name| *name != self.first_node) else {
            return false;
        };
        first_node.clone_into(&mut self.first_node);
        self.count = (self.count + 1) % MISSES_MAX;
        self.count == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAST: Duration = Duration::from_millis(10);
    const LATE: Duration = Duration::from_millis(500);

    /// A throttle with 100 calls, which has seen one fast list.
    struct Scene {
        throttle: Throttle,
        now: Duration,
    }

    impl Scene {
        fn new() -> Self {
            let mut scene = Self { throttle: Throttle::default(), now: LATE };
            scene.throttle.calls = 100;
            scene.list(1, FAST, "a");
            scene
        }

        fn overloaded() -> Self {
            let mut scene = Self::new();
            scene.list(100, LATE, "a");
            scene.now += LATE_FOR;
            scene.list(100, LATE, "a");
            scene
        }

        fn list(&mut self, len: usize, latency: Duration, first: &str) {
            let list = List { sent_at: self.now - latency, len, is_shared_grant: false };
            self.throttle.record_list(self.now, list, || Some(first));
        }

        /// Lets one call give up in each step, for as long as a sign of overload needs.
        fn give_up_behind(&mut self, len: usize, first: impl Fn(usize) -> String) {
            for step in 0..MISSES_MAX {
                let entry = self.throttle.join();
                if let Entry::InLine(number) = entry {
                    self.throttle.admit(number);
                }
                self.throttle.leave(entry, false);
                self.now += STEP;
                self.list(len, FAST, &first(step));
            }
        }

        fn window(&self) -> Option<usize> {
            self.throttle.limit.as_ref().map(|limit| limit.window)
        }
    }

    #[test]
    fn only_long_lists_that_stay_late_are_an_overload() {
        let mut scene = Scene::new();
        for (len, latency) in [(SHORT_LEN, LATE), (SHORT_LEN, LATE), (999, FAST), (999, LATE)] {
            scene.now += LATE_FOR;
            // Replies arrive together after a reconnect.
            (0..50).for_each(|_| scene.list(len, latency, "a"));
            assert_eq!(scene.window(), None);
        }
        assert_eq!(Scene::overloaded().window(), Some(1));
    }

    #[test]
    fn calls_that_give_up_are_an_overload_only_if_the_lock_changes_hands() {
        let mut scene = Scene::new();
        scene.give_up_behind(100, |_| "stalled".into());
        scene.give_up_behind(100, |_| "stalled".into());
        assert_eq!(scene.window(), None);

        scene.give_up_behind(100, |step| step.to_string());
        assert_eq!(scene.window(), Some(1));
    }

    #[test]
    fn window_follows_the_length_of_the_queue_until_all_calls_fit() {
        let mut scene = Scene::overloaded();
        (0..3).for_each(|_| scene.list(SHORT_LEN, FAST, "a"));
        assert_eq!(scene.window(), Some(4));
        (0..9).for_each(|_| scene.list(SHORT_LEN + 1, FAST, "a"));
        assert_eq!(scene.window(), Some(1));

        (0..100).for_each(|_| scene.list(1, FAST, "a"));
        assert_eq!(scene.throttle.join(), Entry::Direct);
    }

    #[test]
    fn limit_ends_although_the_server_stays_slow() {
        let mut scene = Scene::overloaded();
        let reader = |now| List { sent_at: now - LATE, len: 100, is_shared_grant: true };
        for _ in 0..200 {
            scene.now += STEP / 10;
            scene.throttle.record_list(scene.now, reader(scene.now), || None);
        }
        assert_eq!(scene.window(), None);
    }

    #[test]
    fn session_claims_a_share_of_a_queue_that_other_clients_keep_long() {
        let mut scene = Scene::overloaded();
        scene.give_up_behind(100, |step| step.to_string());
        scene.list(140, FAST, "a");
        assert_eq!(scene.window(), Some(2));

        // If the share does not help either, the queue has to become short.
        scene.give_up_behind(150, |step| step.to_string());
        scene.list(140, FAST, "a");
        assert_eq!(scene.window(), Some(1));
    }
}

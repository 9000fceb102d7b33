//! Decides how long a change backs off after a conflict, and when it times out. A conflict means
//! that another client has written the node first.
//!
//! Of all clients that read the same version, one succeeds, and all others have to read again. If
//! they did that at once, a thousand clients would send a thousand reads and writes for each
//! success. So each backs off for a random time. The range of the backoff grows until only one or
//! two clients try at the same time. Usually they [take turns](super::turns) before that, but the
//! clients of other libraries do not.
//!
//! Sans-IO: the caller measures the time and waits.

use std::time::Duration;

use znode::Stat;

/// The lower limit of a slot, which is the time in which one client can succeed. Timers are no
/// finer than this.
const SLOT_MIN: Duration = Duration::from_millis(1);
/// The upper limit of a slot. It is for clients whose first read took long because they had to
/// connect again.
const SLOT_MAX: Duration = Duration::from_millis(100);

/// The maximum backoff. It is reached only if many clients change one node over a slow link.
const BACKOFF_MAX: Duration = Duration::from_secs(4);

/// The number of competing clients from which the first retry has a backoff, too.
const MANY_CLIENTS: u32 = 16;

/// The factor by which the maximum backoff grows with each conflict. Doubling would take many
/// attempts until a thousand clients are spread out.
const GROWTH: u32 = 8;

/// The number of slots for each competing client by which a change may take longer, because it has
/// to wait for its turn.
const SLOTS_PER_CLIENT: u32 = 4;

/// What one change of a node knows about the other clients that change the same node.
#[derive(Debug)]
pub(super) struct Contention {
    /// How often another client has written after this client has read the node and before it could
    /// write.
    conflicts: u32,
    /// The number of children of the node. Every client that has changed the node has a witness
    /// node there, so no more clients of this library can compete. Clients of other libraries have
    /// none.
    children: u32,
    /// How long the last read has taken. A write succeeds if no other client has written for about
    /// this time.
    round_trip: Duration,
    /// The time that the failed attempts and their backoffs have taken, without outages.
    spent: Duration,
}

impl Contention {
    pub(super) fn new() -> Self {
        Self { conflicts: 0, children: 0, round_trip: SLOT_MAX, spent: Duration::ZERO }
    }

    /// Records the result of a read that has taken `round_trip`.
    pub(super) fn record_read(&mut self, stat: &Stat, round_trip: Duration) {
        self.children = u32::try_from(stat.num_children).unwrap_or(0);
        self.round_trip = round_trip;
    }

    /// Records that another client has written first. Returns the backoff before the next attempt,
    /// or `None` if there should be none. `random` is a random number, which selects the jitter.
    pub(super) fn record_conflict(&mut self, random: u64) -> Option<Duration> {
        self.conflicts = self.conflicts.saturating_add(1);
        // The failed attempt was a read and a write.
        self.spent += 2 * self.slot();

        let range = (self.slot() * self.slots()?).min(BACKOFF_MAX);
        let backoff = range.mul_f64(random as f64 / u64::MAX as f64);
        self.spent += backoff;
        Some(backoff)
    }

    /// Records that another client has written first, and that this client waits for its turn
    /// instead of backing off. In the turn, the backoff starts again at its minimum.
    pub(super) fn record_conflict_before_turn(&mut self) {
        self.conflicts = 0;
        // A read, a write, and the creation of the turn's node.
        self.spent += 3 * self.slot();
    }

    /// Returns whether the change has failed for `timeout`, and also for the time in which each
    /// competing client can have its turn. Then another client probably writes more often than once
    /// in a round trip of this client, and further attempts would fail, too.
    pub(super) fn has_timed_out(&self, timeout: Duration) -> bool {
        let turns_of_others = self.slot() * self.children.saturating_mul(SLOTS_PER_CLIENT);
        self.spent >= timeout + turns_of_others
    }

    fn slot(&self) -> Duration {
        self.round_trip.clamp(SLOT_MIN, SLOT_MAX)
    }

    /// Returns the maximum of the next backoff, in slots. Returns `None` if there should be no
    /// backoff.
    ///
    /// The backoff is capped at one slot for each client that may compete. Clients of other
    /// libraries cannot be counted, so the cap also grows by two slots with each conflict.
    fn slots(&self) -> Option<u32> {
        if self.conflicts == 1 && self.children < MANY_CLIENTS {
            return None;
        }
        let cap = self.children.max(self.conflicts.saturating_mul(2));
        Some(GROWTH.saturating_pow(self.conflicts).min(cap))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the maximum backoff, in slots, after each of several conflicts.
    fn ranges(children: u32, conflicts: usize) -> Vec<u32> {
        let mut contention = Contention { children, ..Contention::new() };
        let range = |_| {
            contention.record_conflict(0);
            contention.slots().unwrap_or(0)
        };
        (0..conflicts).map(range).collect()
    }

    /// The backoff grows until each competing client has its own time slot.
    #[test]
    fn repeated_conflicts_lead_to_longer_backoffs() {
        assert_eq!(ranges(1_000, 5), [8, 64, 512, 1_000, 1_000]);
    }

    #[test]
    fn first_retry_has_no_backoff_if_few_clients_compete() {
        assert_eq!(ranges(3, 4), [0, 4, 6, 8]);
        assert_eq!(ranges(0, 201)[200], 402, "clients without witnesses are not counted");
    }

    #[test]
    fn change_tries_for_longer_if_many_clients_compete() {
        let attempts = |num_children| {
            let mut contention = Contention::new();
            contention.record_read(&Stat { num_children, ..Stat::default() }, SLOT_MAX);
            let has_timed_out = |_: &u32| {
                contention.record_conflict(u64::MAX);
                contention.has_timed_out(Duration::from_secs(30))
            };
            (1..1_000).find(has_timed_out)
        };
        assert_eq!((attempts(2), attempts(1_000)), (Some(17), Some(104)));
    }

    #[test]
    fn backoff_depends_on_the_round_trip_time() {
        let longest = |round_trip| {
            let mut contention = Contention::new();
            let stat = Stat { num_children: 1_000, ..Stat::default() };
            contention.record_read(&stat, round_trip);
            let mut backoffs =
                std::iter::repeat_with(|| contention.record_conflict(u64::MAX)).flatten();
            (backoffs.next().unwrap(), backoffs.next().unwrap())
        };
        let ms = Duration::from_millis;
        assert_eq!(longest(Duration::from_micros(80)), (ms(8), ms(64)));
        assert_eq!(longest(ms(10)), (ms(80), ms(640)));
        assert_eq!(longest(Duration::from_secs(9)), (ms(800), BACKOFF_MAX));
    }
}

//! The age and the size of the most recent list, which decide whether it is read again.

use std::time::Duration;

use super::steps::{Listing, Now, Puts, Versions};
use crate::queue::format::names::ItemPosition;

/// For how long a short list is used. The next list has the items that others have returned.
pub(super) const LIST_AGE: Duration = Duration::from_secs(2);
/// For how long a long list is used, for each of its names. A fixed time would make the bytes for
/// emptying a queue grow with the square of its length.
const LIST_AGE_PER_NAME: Duration = Duration::from_millis(1);
/// The number of names in a list that costs about as much as one further request.
pub(super) const NAMES_PER_REQUEST: usize = 64;

/// How old the most recent list is, and what a new one would cost.
#[derive(Debug, Clone, Copy)]
pub(super) struct ListAge {
    /// When the list was read, or was found to be unchanged.
    read_at: Duration,
    /// The wall clock when the list was requested. Its reply may have waited long for a poll.
    requested_wall_ms: i64,
    /// The list has all items that were put before this time.
    complete_at: Duration,
    /// The number of items, claims and delays.
    names: usize,
    puts: Puts,
    has_new_items: bool,
    /// How many lists in a row have had new items, without a count that has found none.
    growth_streak: u8,
    versions: Versions,
    /// Whether the list is known to have changed, or one of its items was tried or skipped.
    has_changed: bool,
}

impl ListAge {
    /// Takes a list that was requested at `requested_at`, and has arrived `now`.
    pub(super) fn new(
        listing: &Listing,
        previous: Option<Self>,
        requested_at: Duration,
        now: Now,
    ) -> Self {
        let age_ms = now.elapsed.saturating_sub(requested_at).as_millis();
        let age_ms = i64::try_from(age_ms).unwrap_or(i64::MAX);
        let grown = previous.filter(|previous| previous.puts != listing.puts);
        Self {
            read_at: now.elapsed,
            requested_wall_ms: now.wall_ms.saturating_sub(age_ms),
            complete_at: requested_at,
            names: listing.items.len() + listing.claims.len(),
            puts: listing.puts,
            has_new_items: previous.is_none() || grown.is_some(),
            growth_streak: grown.map_or(0, |previous| previous.growth_streak.saturating_add(1)),
            versions: listing.versions,
            has_changed: false,
        }
    }

    pub(super) fn versions(self) -> Versions {
        self.versions
    }

    /// Returns whether items were put between the previous list and this one.
    pub(super) fn has_new_items(self) -> bool {
        self.has_new_items
    }

    /// Returns whether items arrive before nearly each call. A count of the puts would then only
    /// show that the call needs a new list. One list with new items may be chance.
    pub(super) fn keeps_growing(self) -> bool {
        self.growth_streak >= 2
    }

    /// Takes a count that was requested at `requested_at`. Returns whether no item was put since
    /// the list was read.
    pub(super) fn confirm(&mut self, puts: Puts, requested_at: Duration) -> bool {
        let is_complete = self.puts == puts;
        if is_complete {
            self.complete_at = self.complete_at.max(requested_at);
            self.growth_streak = 0;
        }
        is_complete
    }

    /// Returns whether the list has all items that were put before a call began. Equal times do not
    /// show that, because the clock may be coarse or paused.
    pub(super) fn covers(self, began_at: Duration) -> bool {
        began_at < self.complete_at
    }

    /// Returns whether an item of a delayed queue was already due when the list was requested.
    pub(super) fn was_due(self, item: &ItemPosition) -> bool {
        item.rank <= self.requested_wall_ms
    }

    /// Returns whether a call needs a new list because of the time alone.
    pub(super) fn is_too_old(self, now: Duration) -> bool {
        now > self.read_at + LIST_AGE.max(self.lifetime())
    }

    /// Returns whether `duration` passes before another list of this length is affordable.
    pub(super) fn outlasts(self, duration: Duration) -> bool {
        duration < self.lifetime()
    }

    /// Returns the number of whole requests that cost as much as the names of a new list.
    pub(super) fn cost(self) -> usize {
        self.names / NAMES_PER_REQUEST
    }

    /// Returns whether the names of a new list cost more than this number of requests.
    pub(super) fn costs_more_than(self, requests: usize) -> bool {
        self.names > NAMES_PER_REQUEST * requests
    }

    /// Returns whether a read of the versions may save a new list, and is cheaper than that.
    pub(super) fn may_be_renewed(self) -> bool {
        !self.has_changed && self.costs_more_than(1)
    }

    /// Makes the list count as new if the queue still has its versions. Returns whether it has.
    pub(super) fn renew(&mut self, versions: Versions, now: Duration) -> bool {
        let is_unchanged = !self.has_changed && self.versions == versions;
        if is_unchanged {
            self.read_at = now;
        }
        is_unchanged
    }

    /// Records that the known items differ from a new list, so that this one is never renewed.
    pub(super) fn note_change(&mut self) {
        self.has_changed = true;
    }

    fn lifetime(self) -> Duration {
        LIST_AGE_PER_NAME * u32::try_from(self.names).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use znode::Zxid;

    use super::*;

    const TICK: Duration = Duration::from_nanos(1);
    const START: Now = Now { elapsed: Duration::ZERO, wall_ms: 0 };

    fn list(names: usize) -> ListAge {
        let claims = (0..names).map(|name| name.to_string()).collect();
        ListAge::new(&Listing { claims, ..Listing::default() }, None, Duration::ZERO, START)
    }

    #[test]
    fn long_list_is_used_for_longer_than_a_short_one() {
        for (names, age) in [(0, LIST_AGE), (100, LIST_AGE), (5_000, LIST_AGE_PER_NAME * 5_000)] {
            assert!(!list(names).is_too_old(age), "{names} names");
            assert!(list(names).is_too_old(age + TICK), "{names} names");
        }
    }

    #[test]
    fn short_list_is_read_again_instead_of_its_versions() {
        assert!(!list(NAMES_PER_REQUEST).may_be_renewed());
        assert!(list(NAMES_PER_REQUEST + 1).may_be_renewed());
    }

    #[test]
    fn only_equal_versions_renew_a_list() {
        let mut list = list(100);
        assert!(!list.renew([(Zxid(1), 0); 2], LIST_AGE));
        assert!(list.is_too_old(LIST_AGE * 2));
        assert!(list.renew(Versions::default(), LIST_AGE));
        assert!(!list.is_too_old(LIST_AGE * 2));
    }

    #[test]
    fn changed_list_is_never_renewed() {
        let mut list = list(100);
        list.note_change();
        assert!(!list.may_be_renewed());
        assert!(!list.renew(Versions::default(), LIST_AGE));
    }

    #[test]
    fn equal_count_serves_only_the_calls_that_began_before_it_was_requested() {
        let mut list = list(100);
        assert!(!list.confirm((Zxid::ZERO, 1), LIST_AGE));
        assert!(!list.covers(Duration::ZERO));
        assert!(list.confirm(Puts::default(), TICK));
        assert!(list.covers(Duration::ZERO));
        assert!(!list.covers(TICK));
    }

    #[test]
    fn items_count_as_due_by_the_time_of_the_request_and_not_of_its_reply() {
        let arrival = Now { elapsed: Duration::from_millis(500), wall_ms: 10_500 };
        let list = ListAge::new(&Listing::default(), None, Duration::from_millis(200), arrival);
        assert_eq!(list.requested_wall_ms, 10_200);
    }

    #[test]
    fn puts_and_a_recreated_queue_count_as_new_items() {
        let mut first = list(0);
        assert!(first.has_new_items());
        for (puts, is_new) in [(first.puts, false), ((Zxid::ZERO, 1), true), ((Zxid(1), 0), true)] {
            let next = ListAge::new(
                &Listing { puts, ..Listing::default() },
                Some(first),
                Duration::ZERO,
                START,
            );
            assert_eq!((next.has_new_items(), first.confirm(puts, TICK)), (is_new, !is_new));
        }
    }
}

//! How often contenders were faster, and how many items a consumer skips to avoid them.
//!
//! The workers of a consumer send many claims before the first reply arrives, and lose all of them
//! to the same contender. So the consumer reacts once for each *round*: the claims that begin
//! between two results. With a single worker, each claim is a round.

use std::ops::Range;
use std::time::Duration;

use super::list_age::LIST_AGE;

/// The factor by which the window grows. If `n` consumers try the same items, most of them choose
/// different ones after about log₄ `n` misses.
const GROWTH: usize = 4;
/// The maximum number of strides among which a consumer chooses.
pub(super) const WINDOW_MAX: usize = 4_096;
/// The number of misses in a row that are normal if a few consumers all try the first item. One of
/// them wins in each round, unless they pause to read new lists.
const USUAL_MISSES: usize = 8;

/// What a handle knows about other consumers.
#[derive(Debug)]
pub(super) struct Contention {
    /// Whether a consumer may try another item than the first. It must not where urgent items
    /// overtake others.
    may_skip: bool,
    /// The number of strides among which this consumer chooses, so that contenders try different
    /// items.
    window: usize,
    /// The number of claims in the most recent round that was lost.
    stride: usize,
    /// How often in a row a contender was faster.
    misses: usize,
    /// The numbers of the claims in the current round.
    round: Range<u64>,
    /// When this consumer last had to try the first item, so that no item is skipped by all.
    first_tried_at: Option<Duration>,
    /// Whether other clients were in the wait queue when this consumer got its previous item.
    had_other_waiters: bool,
    /// When a contender was last faster, or was in the wait queue.
    contender_seen_at: Option<Duration>,
}

impl Contention {
    pub(super) fn new(may_skip: bool) -> Self {
        Self {
            may_skip,
            window: 1,
            stride: 1,
            misses: 0,
            round: 0..0,
            first_tried_at: None,
            had_other_waiters: false,
            contender_seen_at: None,
        }
    }

    /// Records that a claim begins, and returns its number.
    pub(super) fn begin_claim(&mut self) -> u64 {
        self.round.end += 1;
        self.round.end - 1
    }

    /// Records that this consumer has got an item, and whether other clients were in the wait
    /// queue.
    pub(super) fn record_win(&mut self, had_other_waiters: bool) {
        self.window = 1.max(self.window / 2);
        self.misses = 0;
        self.round.start = self.round.end;
        self.had_other_waiters = had_other_waiters;
    }

    /// Records that a contender was faster. One miss changes nothing, so two or three consumers
    /// still take the items in order. Where each consumer must try the first item, misses are
    /// normal with an old list.
    pub(super) fn record_miss(&mut self, claim: u64, is_list_new: bool) {
        if !self.round.contains(&claim) {
            return;
        }
        if self.misses > 0 && (is_list_new || self.may_skip) {
            self.window = WINDOW_MAX.min(self.window * GROWTH);
        }
        self.misses += 1;

        // A first miss leaves the round open for the results of its other claims.
        let under_way = (claim..self.round.end).count();
        if self.misses > 1 || under_way == 1 {
            self.stride = under_way;
            self.round.start = self.round.end;
        }
    }

    /// Records that another consumer exists: it has taken an item, or is in the wait queue.
    pub(super) fn record_contender(&mut self, now: Duration) {
        self.contender_seen_at = Some(now);
    }

    /// Returns whether a contender was seen recently. One that has left must be forgotten, because
    /// the only consumer has to keep the order.
    pub(super) fn has_contenders(&self, now: Duration) -> bool {
        self.contender_seen_at.is_some_and(|seen_at| now <= seen_at + LIST_AGE)
    }

    /// Records that an event or a timer has woken a call. Earlier misses were for other items.
    pub(super) fn record_wakeup(&mut self) {
        self.misses = 0;
    }

    /// Records that a call has slept because there was no item. It begins with the first one again.
    pub(super) fn record_sleep(&mut self) {
        self.window = 1;
        self.misses = 0;
    }

    /// Records that a call was woken in the wait queue. It then tries the first item.
    pub(super) fn record_wait_queue_wakeup(&mut self) {
        self.misses = 0;
        self.first_tried_at = None;
    }

    /// Returns whether other clients were in the wait queue for the previous item, and forgets
    /// that.
    pub(super) fn take_other_waiters(&mut self) -> bool {
        std::mem::take(&mut self.had_other_waiters)
    }

    /// Returns how often in a row a contender was faster.
    pub(super) fn misses(&self) -> usize {
        self.misses
    }

    /// Returns the number of requests that the misses have wasted. The usual ones count as one
    /// each.
    pub(super) fn wasted_requests(&self) -> usize {
        if self.misses <= USUAL_MISSES { self.misses } else { self.misses * self.stride }
    }

    /// Returns whether a call cannot avoid its contenders, if its list had `free` items. After an
    /// event, one miss is enough to know that: hundreds of contenders would need several more
    /// misses each to find it out.
    pub(super) fn is_crowded(&self, is_woken: bool, free: Option<usize>) -> bool {
        let has_choice = self.may_skip && free.is_none_or(|free| free >= self.window);
        let keeps_colliding = self.window >= GROWTH && !has_choice;
        self.misses > 0 && (is_woken || keeps_colliding)
    }

    /// Returns whether contenders would try the same items, because only `ready` of them are left.
    pub(super) fn needs_more_items(&self, ready: usize) -> bool {
        self.window >= GROWTH && ready < self.window
    }

    /// Returns how many of the `ready` items to skip: a random number within the window. At least
    /// one item stays, so `ready` must not be 0.
    pub(super) fn items_to_skip(
        &mut self,
        ready: usize,
        is_list_new: bool,
        now: Duration,
        random: impl FnOnce() -> u64,
    ) -> usize {
        // From time to time, try the first item. Otherwise all consumers might keep skipping it.
        if is_list_new && self.first_tried_at.is_none_or(|tried_at| now > tried_at + LIST_AGE) {
            self.first_tried_at = Some(now);
            return 0;
        }
        // The other claims of a round follow its first one.
        if self.window <= 1 || !self.may_skip || !self.round.is_empty() {
            return 0;
        }

        let choices = ready.min(self.window * self.stride);
        usize::try_from(random() % choices as u64).expect("it is less than `choices`")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Contention {
        pub(in crate::queue::search::backlog) fn with_window(
            window: usize,
            first_tried_at: Option<Duration>,
        ) -> Self {
            Self { window, first_tried_at, ..Self::new(true) }
        }
    }

    fn after_misses(may_skip: bool, is_list_new: bool, misses: usize) -> Contention {
        let mut contention = Contention::new(may_skip);
        (0..misses).for_each(|_| lose_round(&mut contention, 1, is_list_new));
        contention
    }

    fn lose_round(contention: &mut Contention, claims: usize, is_list_new: bool) {
        let claims: Vec<_> = (0..claims).map(|_| contention.begin_claim()).collect();
        for claim in claims {
            contention.record_miss(claim, is_list_new);
        }
    }

    #[test]
    fn window_grows_once_for_all_claims_of_a_round() {
        let mut contention = Contention::new(true);
        for window in [GROWTH, GROWTH * GROWTH] {
            lose_round(&mut contention, 100, false);
            assert_eq!(contention.window, window);
        }
    }

    #[test]
    fn one_miss_in_a_round_changes_nothing() {
        let mut contention = Contention::new(true);
        let claims = [(); 3].map(|()| contention.begin_claim());
        contention.record_miss(claims[0], false);
        assert_eq!(contention.window, 1);
    }

    #[test]
    fn only_the_first_claim_of_a_round_skips_items() {
        let mut contention = Contention::new(true);
        lose_round(&mut contention, 100, false);
        assert_eq!(contention.items_to_skip(1_000, false, Duration::ZERO, || 300), 300);
        contention.begin_claim();
        assert_eq!(contention.items_to_skip(1_000, false, Duration::ZERO, || 300), 0);
    }

    #[test]
    fn all_claims_of_lost_rounds_are_wasted_only_after_the_usual_misses() {
        let mut contention = after_misses(false, false, USUAL_MISSES - 1);
        for wasted in [USUAL_MISSES, 100 * (USUAL_MISSES + 1)] {
            lose_round(&mut contention, 100, false);
            assert_eq!(contention.wasted_requests(), wasted);
        }
    }

    #[test]
    fn window_grows_from_the_second_miss_up_to_its_limit() {
        let windows = [1, 2, 3, 50].map(|misses| after_misses(true, false, misses).window);
        assert_eq!(windows, [1, GROWTH, GROWTH * GROWTH, WINDOW_MAX]);
    }

    #[test]
    fn each_win_halves_the_window() {
        let mut contention = Contention::with_window(4, None);
        for window in [2, 1, 1] {
            contention.record_win(false);
            assert_eq!(contention.window, window);
        }
    }

    #[test]
    fn consumer_that_must_not_skip_is_crowded_only_by_misses_with_new_lists() {
        assert!(!after_misses(false, false, 9).is_crowded(false, Some(100)));
        let mut crowded = after_misses(false, true, 2);
        assert!(crowded.is_crowded(false, Some(100)));
        assert_eq!(crowded.items_to_skip(100, false, Duration::ZERO, || 1), 0);
    }

    #[test]
    fn consumer_that_may_skip_is_crowded_if_the_items_do_not_fill_its_window() {
        let contention = after_misses(true, true, 2);
        assert!(!contention.is_crowded(false, Some(GROWTH)));
        assert!(contention.is_crowded(false, Some(GROWTH - 1)));
    }

    #[test]
    fn one_miss_after_an_event_means_a_crowd() {
        let mut contention = after_misses(true, true, 1);
        assert!(contention.is_crowded(true, Some(100)));
        contention.record_wakeup();
        assert!(!contention.is_crowded(true, Some(100)));
    }

    #[test]
    fn skipping_stays_within_the_window_and_leaves_an_item() {
        for (window, ready, most) in [(4, 100, 3), (64, 5, 4), (64, 1, 0)] {
            let mut contention = Contention::with_window(window, None);
            let skip = |random| contention.items_to_skip(ready, false, Duration::ZERO, || random);
            assert_eq!((0..200).map(skip).max(), Some(most));
        }
    }

    #[test]
    fn first_item_is_tried_from_time_to_time_and_after_each_wakeup_in_the_wait_queue() {
        let mut contention = Contention::with_window(64, None);
        let skipped =
            [0, 1, 2].map(|ages| contention.items_to_skip(99, true, LIST_AGE * ages, || 7));
        assert_eq!(skipped, [0, 7, 0]);
        contention.record_wait_queue_wakeup();
        assert_eq!(contention.items_to_skip(99, true, LIST_AGE * 2, || 7), 0);
    }
}

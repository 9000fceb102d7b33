//! How often rivals were faster, and how many items a consumer skips to avoid them.

use std::time::Duration;

use super::list_age::LIST_AGE;

/// The factor by which the window grows. If `n` consumers try the same items, most of them choose
/// different ones after about log₄ `n` misses.
const GROWTH: usize = 4;
/// The maximum number of items among which a consumer chooses.
pub(super) const WINDOW_MAX: usize = 4_096;

/// What a handle knows about other consumers.
#[derive(Debug)]
pub(super) struct Contention {
    /// Whether a consumer may try another item than the first. It must not where urgent items
    /// overtake others.
    may_skip: bool,
    /// The number of items among which this consumer chooses, so that rivals try different ones.
    window: usize,
    /// How often in a row a rival was faster.
    misses: usize,
    /// When this consumer last had to try the first item, so that no item is skipped by all.
    first_tried_at: Option<Duration>,
    /// Whether others were in line when this consumer got its previous item.
    had_other_waiters: bool,
    /// When a rival was last faster, or was in line.
    rival_seen_at: Option<Duration>,
}

impl Contention {
    pub(super) fn new(may_skip: bool) -> Self {
        Self {
            may_skip,
            window: 1,
            misses: 0,
            first_tried_at: None,
            had_other_waiters: false,
            rival_seen_at: None,
        }
    }

    /// Records that this consumer has got an item, and whether others were in line.
    pub(super) fn won(&mut self, had_other_waiters: bool) {
        self.window = 1.max(self.window / 2);
        self.misses = 0;
        self.had_other_waiters = had_other_waiters;
    }

    /// Records that a rival was faster. One miss changes nothing, so two or three consumers still
    /// take the items in order. Where each consumer must try the first item, misses are normal with
    /// an old list.
    pub(super) fn missed(&mut self, is_list_new: bool) {
        if self.misses > 0 && (is_list_new || self.may_skip) {
            self.window = WINDOW_MAX.min(self.window * GROWTH);
        }
        self.misses += 1;
    }

    /// Records that another consumer exists: it has taken an item, or waits in line.
    pub(super) fn saw_rival(&mut self, now: Duration) {
        self.rival_seen_at = Some(now);
    }

    /// Returns whether a rival was seen recently. One that has left must be forgotten, because the
    /// only consumer has to keep the order.
    pub(super) fn has_rivals(&self, now: Duration) -> bool {
        self.rival_seen_at.is_some_and(|at| now <= at + LIST_AGE)
    }

    /// Records that an event or a timer has woken a call. Earlier misses were for other items.
    pub(super) fn woken(&mut self) {
        self.misses = 0;
    }

    /// Records that a call has slept because there was no item. It begins with the first one again.
    pub(super) fn slept(&mut self) {
        self.window = 1;
        self.misses = 0;
    }

    /// Records that a call has its turn in line, in which it tries the first item.
    pub(super) fn got_turn(&mut self) {
        self.misses = 0;
        self.first_tried_at = None;
    }

    /// Returns whether others were in line for the previous item, and forgets that.
    pub(super) fn take_other_waiters(&mut self) -> bool {
        std::mem::take(&mut self.had_other_waiters)
    }

    /// Returns how often in a row a rival was faster.
    pub(super) fn misses(&self) -> usize {
        self.misses
    }

    /// Returns whether a call cannot avoid its rivals, if its list had `free` items. After an
    /// event, one miss is enough to know that: hundreds of rivals would need several more misses
    /// each to find it out.
    pub(super) fn is_crowded(&self, is_woken: bool, free: Option<usize>) -> bool {
        let has_choice = self.may_skip && free.is_none_or(|free| free >= self.window);
        self.misses > 0 && (is_woken || self.window >= GROWTH && !has_choice)
    }

    /// Returns whether rivals would try the same items, because only `ready` of them are left.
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
        if is_list_new && self.first_tried_at.is_none_or(|at| now > at + LIST_AGE) {
            self.first_tried_at = Some(now);
            0
        } else if self.window > 1 && self.may_skip {
            let choices = self.window.min(ready);
            usize::try_from(random() % choices as u64).expect("it is less than `choices`")
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Contention {
        pub(in crate::queue::backlog) fn with_window(
            window: usize,
            first_tried_at: Option<Duration>,
        ) -> Self {
            Self { window, first_tried_at, ..Self::new(true) }
        }
    }

    fn after_misses(may_skip: bool, is_list_new: bool, misses: usize) -> Contention {
        let mut contention = Contention::new(may_skip);
        (0..misses).for_each(|_| contention.missed(is_list_new));
        contention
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
            contention.won(false);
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
        contention.woken();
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
    fn first_item_is_tried_from_time_to_time_and_in_each_turn() {
        let mut contention = Contention::with_window(64, None);
        let skipped =
            [0, 1, 2].map(|ages| contention.items_to_skip(99, true, LIST_AGE * ages, || 7));
        assert_eq!(skipped, [0, 7, 0]);
        contention.got_turn();
        assert_eq!(contention.items_to_skip(99, true, LIST_AGE * 2, || 7), 0);
    }
}

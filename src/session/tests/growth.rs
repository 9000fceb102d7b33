//! Tests that the work for many watchers of one node grows in proportion to their number. The work
//! is measured in comparisons of watcher numbers.

use std::cell::Cell;
use std::cmp::Ordering;

use super::*;

thread_local! {
    /// The number of comparisons of watcher numbers on this thread.
    static COMPARISONS: Cell<u64> = const { Cell::new(0) };
}

impl Ord for WatcherId {
    fn cmp(&self, other: &Self) -> Ordering {
        COMPARISONS.set(COMPARISONS.get() + 1);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for WatcherId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for WatcherId {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for WatcherId {}

/// Sets many watches of one node, calls `end` to remove all of them, and returns the number of
/// comparisons that this took.
fn comparisons(watchers: u64, end: fn(&mut Pair, u64)) -> u64 {
    let mut pair = Pair::connected();
    let before = COMPARISONS.get();
    for watcher in 1..=watchers {
        pair.watch(watcher, "/a", Want::Data, "r");
        pair.reply(i32::try_from(watcher).unwrap(), 5, ErrorCode::Ok);
    }
    assert_eq!(pair.session.stats().watches, usize::try_from(watchers).unwrap());
    end(&mut pair, watchers);
    assert_eq!(pair.session.stats().watches, 0);
    COMPARISONS.get() - before
}

/// Asserts that twice as many watchers need at most three times as many comparisons. Searching
/// through lists would need four times as many.
fn assert_linear(end: fn(&mut Pair, u64)) {
    let [some, twice] = [1_000, 2_000].map(|watchers| comparisons(watchers, end));
    assert!(twice < 3 * some, "{some} comparisons, and {twice} for twice as many watchers");
}

#[test]
fn event_for_many_watchers_of_one_node_takes_linear_work() {
    assert_linear(|pair, _| pair.notify(EventType::NodeDataChanged, "/a"));
}

#[test]
fn dropping_many_watchers_of_one_node_takes_linear_work() {
    assert_linear(|pair, watchers| {
        (1..=watchers).for_each(|watcher| pair.step(Input::Unwatch(WatcherId(watcher), None)));
    });
}

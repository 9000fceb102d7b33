//! The items of a queue that a handle knows, and which of them can be tried next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use znode::Zxid;

use super::steps::{Delay, Now};
use crate::queue::format::names::{ItemPosition, delayed_item};

/// How long a consumer waits for the due time of an item before it reads the wall clock again. The
/// clock may have been wrong, for example after a start of the host.
pub(super) const CLOCK_AGE_MAX: Duration = Duration::from_mins(1);
/// The maximum number of delays that are read at the same time.
const READS_MAX: usize = 64;

/// The items of the most recent list, and what this handle has found out about them since.
#[derive(Debug, Default)]
pub(super) struct KnownItems {
    /// The `czxid` of the queue's node. In a new node, the same names belong to other items.
    czxid: Zxid,
    /// The items that this handle has not tried or skipped, and that have no known running delay.
    ready: BTreeMap<ItemPosition, Delay>,
    /// The items with a running delay, by its end, and the `czxid` of the delay if it was read.
    delayed: BTreeMap<(Duration, ItemPosition), Option<Zxid>>,
    /// The listed items that this handle has taken or is claiming, with the number of such claims.
    /// Items and claims are two lists, so an item that is acknowledged between them looks free.
    own_claims: BTreeMap<Arc<str>, usize>,
    /// The nodes that cannot be read as items.
    unreadable: BTreeSet<Arc<str>>,
    /// The number of readable items without a claim in the most recent list.
    listed_free: usize,
}

impl KnownItems {
    /// Takes new lists of the items, and of the claims and delays, in the queue with this `czxid`.
    pub(super) fn replace(
        &mut self,
        czxid: Zxid,
        mut items: Vec<ItemPosition>,
        claims: &BTreeSet<String>,
    ) {
        if self.czxid != czxid {
            *self = Self { czxid, ..Self::default() };
        }

        // Forget what is known about nodes that no longer exist.
        let listed: BTreeSet<&str> = items.iter().map(|item| &*item.name).collect();
        self.unreadable.retain(|name| listed.contains(&**name));
        self.own_claims.retain(|name, _| listed.contains(&**name));

        items.retain(|item| !claims.contains(&*item.name) && !self.unreadable.contains(&item.name));
        self.listed_free = items.len();

        // The list shows only that an item has a delay node, and not when the delay ends.
        let with_delay: BTreeSet<&str> =
            claims.iter().filter_map(|name| delayed_item(name)).collect();
        self.ready = items
            .into_iter()
            .map(|item| {
                let has_delay = with_delay.contains(&*item.name);
                (item, if has_delay { Delay::Unread(None) } else { Delay::None })
            })
            .collect();

        // A delay that is known to be running is not read again before it ends. So its item is not
        // ready, and stays in `delayed` if it is still free and still has a delay node.
        self.delayed.retain(|(_, item), _| {
            if !with_delay.contains(&*item.name) {
                return false;
            }
            self.ready.remove(item).is_some()
        });
    }

    pub(super) fn listed_free(&self) -> usize {
        self.listed_free
    }

    /// Returns the items that can be tried, in their order. Some of them may not be due yet.
    pub(super) fn ready(&self) -> impl ExactSizeIterator<Item = &ItemPosition> {
        self.ready.keys()
    }

    /// Removes the first item, because this handle begins a claim to it.
    pub(super) fn begin_claim(&mut self) -> Option<(ItemPosition, Delay)> {
        let (position, delay) = self.ready.pop_first()?;
        *self.own_claims.entry(Arc::clone(&position.name)).or_default() += 1;
        Some((position, delay))
    }

    /// Ends a claim. Returns whether this handle has another claim to the item, or has removed it.
    pub(super) fn end_claim(&mut self, position: &ItemPosition) -> bool {
        let Some(claims) = self.own_claims.get_mut(&position.name) else { return false };
        *claims = claims.saturating_sub(1);
        *claims > 0
    }

    /// Ends a claim, and gives the item its old position again.
    pub(super) fn put_back(&mut self, position: ItemPosition, delay: Delay, now: Duration) {
        self.end_claim(&position);
        self.set_delay(position, delay, now);
    }

    /// Leaves the first `count` items to contenders, until the next list.
    pub(super) fn skip_first(&mut self, count: usize) {
        for _ in 0..count {
            self.ready.pop_first();
        }
    }

    /// Forgets all items that can be tried, until the next list.
    pub(super) fn forget_ready(&mut self) {
        self.ready.clear();
    }

    /// Leaves a node out of all lists as long as it exists. Returns `false` if that was known.
    pub(super) fn mark_unreadable(&mut self, position: &ItemPosition) -> bool {
        self.unreadable.insert(Arc::clone(&position.name))
    }

    /// Returns the delays to read, if that of the first item is unread. The call has found
    /// `running` delays so far. It needs only one item, so the number of reads doubles only while
    /// all delays are running.
    pub(super) fn delays_to_read(
        &self,
        running: usize,
    ) -> Option<Vec<(ItemPosition, Option<Zxid>)>> {
        let (_, Delay::Unread(_)) = self.ready.first_key_value()? else { return None };

        let first_items = self.ready.iter().take(READS_MAX.min(running + 1));
        let unread = first_items.filter_map(|(position, delay)| match delay {
            Delay::Unread(ended_czxid) => Some((position.clone(), *ended_czxid)),
            _ => None,
        });
        Some(unread.collect())
    }

    /// Records the delay of an item, unless another call of this handle has tried it meanwhile.
    pub(super) fn record_delay(&mut self, position: ItemPosition, delay: Delay, now: Duration) {
        if self.ready.contains_key(&position) {
            self.set_delay(position, delay, now);
        }
    }

    /// Makes the items ready whose delays have ended. The item may have a newer delay by now, so
    /// its delay is read again.
    pub(super) fn end_delays(&mut self, now: Duration) {
        while let Some(entry) = self.delayed.first_entry() {
            let (ends_at, _) = entry.key();
            if *ends_at > now {
                break;
            }

            let ((_, position), czxid) = entry.remove_entry();
            self.ready.insert(position, Delay::Unread(czxid));
        }
    }

    /// Returns the time until the next delay ends, or until the item `due` is due.
    pub(super) fn next_ready(&self, due: Option<&ItemPosition>, now: Now) -> Option<Duration> {
        let first_delay = self.delayed.keys().next();
        let until_delay_ends = first_delay.map(|(ends_at, _)| ends_at.saturating_sub(now.elapsed));
        let until_due = due
            .map(|item| Duration::from_millis(item.rank.abs_diff(now.wall_ms)).min(CLOCK_AGE_MAX));
        until_delay_ends.into_iter().chain(until_due).min()
    }

    fn set_delay(&mut self, position: ItemPosition, delay: Delay, now: Duration) {
        if let Delay::Running(remaining, czxid) = delay {
            self.ready.remove(&position);
            self.delayed.insert((now.saturating_add(remaining), position), czxid);
        } else {
            self.ready.insert(position, delay);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::format::names::{Order, delay_name};

    const QUEUE: Zxid = Zxid(1);
    const SECOND: Duration = Duration::from_secs(1);

    fn item(number: usize) -> ItemPosition {
        Order::Put.position(&format!("queue-{number:010}")).unwrap()
    }

    fn items(count: usize) -> Vec<ItemPosition> {
        (0..count).map(item).collect()
    }

    fn delays(count: usize) -> BTreeSet<String> {
        items(count).iter().map(|position| delay_name(&position.name)).collect()
    }

    fn listed(count: usize, claims: &BTreeSet<String>) -> KnownItems {
        let mut known = KnownItems::default();
        known.replace(QUEUE, items(count), claims);
        known
    }

    #[test]
    fn claimed_and_unreadable_items_are_not_free() {
        let mut known = listed(3, &BTreeSet::new());
        assert!(known.mark_unreadable(&item(1)));
        assert!(!known.mark_unreadable(&item(1)));
        known.replace(QUEUE, items(3), &[item(0).name.to_string()].into());
        assert_eq!(known.listed_free(), 1);
        assert!(known.ready().eq([&item(2)]));
    }

    #[test]
    fn unreadable_name_is_forgotten_with_its_node_or_its_queue() {
        for (czxid, count) in [(QUEUE, 0), (Zxid(2), 1)] {
            let mut known = listed(1, &BTreeSet::new());
            known.mark_unreadable(&item(0));
            known.replace(czxid, items(count), &BTreeSet::new());
            known.replace(czxid, items(1), &BTreeSet::new());
            assert!(known.ready().eq([&item(0)]));
        }
    }

    #[test]
    fn returned_item_gets_its_old_place() {
        let mut known = listed(2, &BTreeSet::new());
        let (first, delay) = known.begin_claim().unwrap();
        assert!(known.ready().eq([&item(1)]));
        known.put_back(first, delay, Duration::ZERO);
        assert!(known.ready().eq(&items(2)));
    }

    #[test]
    fn second_claim_of_a_handle_to_an_item_knows_of_the_first() {
        let mut known = listed(1, &BTreeSet::new());
        known.begin_claim();
        known.replace(QUEUE, items(1), &BTreeSet::new());
        known.begin_claim();
        assert!(known.end_claim(&item(0)));
        assert!(!known.end_claim(&item(0)));
    }

    #[test]
    fn running_delay_outlasts_a_list_and_is_read_again_at_its_end() {
        let mut known = listed(1, &delays(1));
        known.record_delay(item(0), Delay::Running(SECOND * 3, Some(Zxid(7))), SECOND);
        known.replace(QUEUE, items(1), &delays(1));
        known.end_delays(SECOND * 3);
        assert_eq!(known.ready().len(), 0);
        assert_eq!(known.next_ready(None, Now { elapsed: SECOND * 3, wall_ms: 0 }), Some(SECOND));
        known.end_delays(SECOND * 4);
        assert_eq!(known.delays_to_read(0), Some(vec![(item(0), Some(Zxid(7)))]));
    }

    #[test]
    fn delay_that_was_read_does_not_bring_a_claimed_item_back() {
        let mut known = listed(1, &delays(1));
        known.begin_claim();
        known.record_delay(item(0), Delay::Over(None), SECOND);
        assert_eq!(known.ready().len(), 0);
    }

    #[test]
    fn reads_of_delays_grow_with_the_running_ones_up_to_a_limit() {
        let mut known = listed(100, &delays(100));
        let reads = [0, 1, 3, 99].map(|running| known.delays_to_read(running).unwrap().len());
        assert_eq!(reads, [1, 2, 4, READS_MAX]);
        known.record_delay(item(0), Delay::Over(None), SECOND);
        assert_eq!(known.delays_to_read(3), None);
    }
}

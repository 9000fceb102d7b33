//! Decides to which shard an item goes, and whether a shard should be added.
//!
//! Sans-IO. The known size of a shard is the number of items at the most recent check, plus the
//! items that this client has put since then, or is putting.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::RecipeError;
use crate::node::sequence::strip_uuid;
use crate::queue::format::names::Order;

/// The prefix of a shard's name. A UUID follows.
const PREFIX: &str = "queue-";

/// If another client holds the latch, this client puts `limit / RETRY_DIVISOR` items before it
/// tries to add a shard again. The other client usually adds its shard at once.
const RETRY_DIVISOR: usize = 8;

/// The kind of a child node below the path of a sharded queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Child {
    Shard,
    /// An item. It shows that the path belongs to a single queue, and not to a sharded one.
    Item,
    Other,
}

/// The shards of a sharded queue that this client knows, and the number of items in each.
#[derive(Debug)]
pub(super) struct Shards {
    /// The number of items at which a shard counts as full.
    pub(crate) limit: usize,
    /// The maximum number of shards.
    pub(super) count_max: usize,
    known: BTreeMap<Arc<str>, Shard>,
    /// How many more items go into full shards before the next attempt to add one.
    overflow: usize,
}

#[derive(Debug, Clone, Copy, Default)]
struct Shard {
    items: usize,
    /// The number of items in flight: those of the calls that have chosen this shard, and have not
    /// ended.
    pending: usize,
    /// Whether the shard counts as full. This begins when the shard reaches the limit, and ends
    /// when it has at most half as many items, as in Curator. So a shard that workers are emptying
    /// is not filled again at once.
    is_full: bool,
}

impl Child {
    pub(crate) fn classify(name: &str) -> Self {
        const ORDERS: [Order; 4] = [Order::Put, Order::Priority, Order::Due, Order::Id];

        match name.strip_prefix(PREFIX) {
            Some(uuid) if strip_uuid(uuid) == Some("") => Self::Shard,
            _ if ORDERS.iter().any(|order| order.is_item_name(name)) => Self::Item,
            _ => Self::Other,
        }
    }
}

/// Returns the name of a new shard. `guid` is a new UUID.
pub(super) fn shard_name(guid: &str) -> String {
    format!("{PREFIX}{guid}")
}

impl Shards {
    pub(crate) fn new(limit: usize, count_max: usize) -> Self {
        Self { limit, count_max, known: BTreeMap::new(), overflow: 0 }
    }

    /// Stores the number of items in each shard, and forgets the shards that do not exist any more.
    pub(super) fn update_sizes(&mut self, sizes: &BTreeMap<Arc<str>, usize>) {
        let before = std::mem::take(&mut self.known);
        let limit = self.limit.max(1);
        for (name, &items) in sizes {
            let old = before.get(name).copied().unwrap_or_default();
            let is_full = items >= limit || (old.is_full && items > limit / 2);
            self.known.insert(Arc::clone(name), Shard { items, is_full, pending: old.pending });
        }
        self.overflow = 0;
    }

    /// Records that another client is the leader, and has to add the next shard. That client may
    /// lead indefinitely, so the attempts become rarer as the shards exceed their limit.
    pub(super) fn postpone_growth(&mut self) {
        let smallest = self.known.values().map(|shard| shard.items + shard.pending).min();
        let excess = smallest.unwrap_or(0).saturating_sub(self.limit);
        self.overflow = excess.max(self.limit / RETRY_DIVISOR).max(1);
    }

    /// Counts items that a call begins to put into a shard.
    pub(super) fn begin_put(&mut self, name: &str, count: usize) {
        self.overflow = self.overflow.saturating_sub(count);
        if let Some(shard) = self.known.get_mut(name) {
            shard.pending += count;
        }
    }

    /// Ends a call that has begun with `count` items, and has put `added` of them.
    pub(super) fn end_put(&mut self, name: &str, count: usize, added: usize) {
        let limit = self.limit.max(1);
        if let Some(shard) = self.known.get_mut(name) {
            shard.pending = shard.pending.saturating_sub(count);
            shard.items += added;
            shard.is_full |= shard.items >= limit;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Returns the name of a random shard that is not full or, if all are full, of any shard.
    /// Returns `None` if there is no shard.
    pub(super) fn choose(&self, random: u64) -> Option<Arc<str>> {
        let are_all_full = !self.known.values().any(|shard| self.has_room(shard));
        let mut choices =
            self.known.iter().filter(|(_, shard)| are_all_full || self.has_room(shard));

        let count = choices.clone().count();
        let index = random.checked_rem(count as u64)?;
        let (name, _) = choices.nth(usize::try_from(index).ok()?)?;
        Some(Arc::clone(name))
    }

    /// Returns whether a shard should be added now: all are full, and the maximum is not reached.
    pub(super) fn needs_new_shard(&self) -> bool {
        self.overflow == 0
            && self.known.len() < self.count_max.max(1)
            && !self.known.values().any(|shard| self.has_room(shard))
    }

    fn has_room(&self, shard: &Shard) -> bool {
        !shard.is_full && shard.items + shard.pending < self.limit.max(1)
    }
}

/// Returns the names of the shards among the names of all child nodes of a sharded queue at `path`.
///
/// # Errors
/// Returns `Foreign` if one of the names is that of an item, because then the path belongs to a
/// single queue.
pub(super) fn filter_shard_names(
    path: &str,
    names: Vec<String>,
) -> Result<Vec<Arc<str>>, RecipeError> {
    let mut shards = Vec::new();
    for name in names {
        match Child::classify(&name) {
            Child::Shard => shards.push(name.into()),
            Child::Item => {
                let what = format!(
                    "the child {name:?} is a queue item, so this is a single queue and not a \
                     sharded queue"
                );
                return Err(RecipeError::foreign(path, what));
            }
            Child::Other => {}
        }
    }
    Ok(shards)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn sizes(shards: &[(&str, usize)]) -> BTreeMap<Arc<str>, usize> {
        shards.iter().map(|(name, items)| (Arc::from(*name), *items)).collect()
    }

    #[test]
    fn shards_are_recognized_by_their_names() {
        let shard = shard_name("6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1");
        assert_eq!(Child::classify(&shard), Child::Shard);
        // A UUID whose last group has only digits is not a sequence number.
        assert_eq!(Child::classify("queue-6c0ae3f5-0f4c-4bd3-a3d2-123456789012"), Child::Shard);
        for item in ["queue-0000000001", "queue-1000000050000000002", "queue-|x|0000000003"] {
            assert_eq!(Child::classify(item), Child::Item, "{item}");
        }
        for other in ["", "queue-", "locks", "6c0ae3f5-0f4c-4bd3-a3d2-7e0c2bf9d5c1"] {
            assert_eq!(Child::classify(other), Child::Other, "{other}");
        }
    }

    #[test]
    fn full_shard_gets_no_items_until_it_is_half_empty() {
        let mut shards = Shards::new(10, 3);
        let chosen = |shards: &Shards| (0..9).map(|r| shards.choose(r).unwrap()).max().unwrap();
        shards.update_sizes(&sizes(&[("a", 0), ("b", 9)]));
        assert_eq!(&*chosen(&shards), "b");
        shards.begin_put("b", 1);
        assert_eq!(&*chosen(&shards), "a");
        shards.end_put("b", 1, 1);
        for (items, expected) in [(10, "a"), (6, "a"), (5, "b"), (9, "b"), (10, "a")] {
            shards.update_sizes(&sizes(&[("a", 0), ("b", items)]));
            assert_eq!(&*chosen(&shards), expected, "{items}");
        }
    }

    proptest! {
        #[test]
        fn shard_does_not_exceed_its_limit_while_another_shard_has_room(
            limit in 1..20_usize,
            count_max in 1..5_usize,
            first in btree_map("[a-d]", 0..25_usize, 0..4),
            draws in vec(any::<u64>(), 0..200),
        ) {
            let mut sizes: BTreeMap<Arc<str>, usize> =
                first.into_iter().map(|(name, items)| (Arc::from(name), items)).collect();
            let mut shards = Shards::new(limit, count_max);
            shards.update_sizes(&sizes);
            for (i, random) in draws.into_iter().enumerate() {
                prop_assert_eq!(shards.choose(random).is_none(), sizes.is_empty());
                let has_room = sizes.values().any(|items| *items < limit);
                if shards.needs_new_shard() {
                    prop_assert!(!has_room && sizes.len() < count_max);
                    sizes.insert(format!("new-{i}").into(), 0);
                    shards.update_sizes(&sizes);
                } else if let Some(name) = shards.choose(random) {
                    let items = sizes.get_mut(&name).expect("the shard exists");
                    prop_assert!(*items < limit || !has_room, "{} of {}", items, limit);
                    *items += 1;
                    shards.begin_put(&name, 1);
                    shards.end_put(&name, 1, 1);
                }
            }
            prop_assert!(sizes.len() <= count_max.max(4));
        }
    }
}

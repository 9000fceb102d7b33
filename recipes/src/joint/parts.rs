//! What the recipes have added to one attempt of a transaction.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::counter::Addition;
use crate::guard::GuardedClient;
use crate::queue::{Put, Room};

#[derive(Clone, Default)]
pub(crate) struct Parts {
    pub(super) guards: Vec<GuardedClient>,
    pub(super) puts: Vec<Put>,
    /// By the paths of the counters. All transactions take their turns in this order.
    pub(super) additions: BTreeMap<String, Addition>,
}

impl Parts {
    pub(crate) fn check(&mut self, guard: GuardedClient) {
        self.guards.push(guard);
    }

    pub(crate) fn put(&mut self, put: Put) {
        self.puts.push(put);
    }

    pub(crate) fn add(&mut self, addition: Addition) {
        match self.additions.entry(addition.path().to_owned()) {
            Entry::Occupied(mut earlier) => earlier.get_mut().merge(addition),
            Entry::Vacant(entry) => drop(entry.insert(addition)),
        }
    }

    pub(super) fn writes(&self) -> bool {
        !self.puts.is_empty() || !self.additions.is_empty()
    }

    /// Returns the room that the items need in each queue, apart from the `acknowledged` one.
    pub(super) fn rooms(&self, acknowledged: Option<&str>) -> Vec<Room> {
        let mut rooms = BTreeMap::<String, Room>::new();
        for room in self.puts.iter().filter_map(|put| put.room(acknowledged)) {
            rooms.entry(room.path().to_owned()).and_modify(|sum| sum.items += 1).or_insert(room);
        }
        rooms.into_values().collect()
    }
}

//! Stores many short strings and identifies each by a number. This needs less memory than a
//! separate allocation for each string.

use std::num::NonZeroU32;

use super::slab::Slab;

/// The unit in which space for strings is allocated, in bytes.
const UNIT: usize = 8;

/// The size of a block of memory in bytes. A block contains many strings and never moves.
const BLOCK_LEN: usize = 4 * 1024;

/// The maximum length of a string that is stored in a block. Its length is stored before it in one
/// byte.
const PACKED_MAX: usize = 255;

/// The number of units that a string of the maximum length needs in a block, including its length.
const UNITS_MAX: usize = (PACKED_MAX + 1).div_ceil(UNIT);

/// The number that identifies a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StringId(NonZeroU32);

/// A flag in the number of a string. It is set if the string is too long for a block and has its
/// own allocation.
const LONG: u32 = 1 << 31;

/// Strings, which are stored until they are removed.
#[derive(Debug)]
pub(super) struct StringArena {
    blocks: Vec<Box<[u8]>>,
    /// The number of units in the last block that are already in use.
    taken: usize,
    /// The free space that removed strings have left, grouped by its size in units. A new string
    /// reuses only space of exactly its size.
    free: Vec<Vec<StringId>>,
    /// The number of strings that are stored in blocks.
    packed: usize,
    long: Slab<Box<[u8]>>,
}

impl StringArena {
    /// Creates an empty arena.
    pub(super) fn new() -> Self {
        Self { blocks: Vec::new(), taken: 0, free: Vec::new(), packed: 0, long: Slab::new() }
    }

    /// Stores a copy of a string.
    pub(super) fn insert(&mut self, string: &[u8]) -> StringId {
        let Ok(len) = u8::try_from(string.len()) else {
            return StringId::new(LONG | self.long.insert(string.into()));
        };
        let units = units(string.len());
        let id =
            self.free.get_mut(units).and_then(Vec::pop).unwrap_or_else(|| self.allocate(units));
        self.packed += 1;
        let place = self.place_mut(id);
        place[0] = len;
        place[1..=string.len()].copy_from_slice(string);
        id
    }

    /// Returns the string with this number, which must be in use.
    #[inline]
    pub(super) fn get(&self, id: StringId) -> &[u8] {
        if id.get() & LONG != 0 {
            return &self.long[id.get() & !LONG];
        }
        let (block, at) = locate(id);
        let place = &self.blocks[block][at..];
        &place[1..=usize::from(place[0])]
    }

    /// Removes a string. Its space and its number can be reused.
    pub(super) fn remove(&mut self, id: StringId) {
        if id.get() & LONG != 0 {
            self.long.remove(id.get() & !LONG);
            return;
        }
        self.packed -= 1;
        if self.packed == 0 {
            // Keep the first block, since watches are often added and removed one at a time.
            self.blocks.truncate(1);
            self.blocks.shrink_to_fit();
            self.free = Vec::new();
            self.taken = 0;
            return;
        }
        let units = units(self.get(id).len());
        if self.free.len() <= units {
            self.free.resize_with(UNITS_MAX + 1, Vec::new);
        }
        self.free[units].push(id);
    }

    /// Allocates space of this size at the end of the last block, or in a new block.
    fn allocate(&mut self, units: usize) -> StringId {
        if self.blocks.is_empty() || self.taken + units > BLOCK_LEN / UNIT {
            self.blocks.push(vec![0; BLOCK_LEN].into_boxed_slice());
            self.taken = 0;
        }
        let first = (self.blocks.len() - 1) * (BLOCK_LEN / UNIT) + self.taken;
        self.taken += units;
        let id = u32::try_from(first + 1).ok().filter(|id| id & LONG == 0);
        StringId::new(id.expect("sixteen gigabytes of short strings are more than anybody has"))
    }

    fn place_mut(&mut self, id: StringId) -> &mut [u8] {
        let (block, at) = locate(id);
        &mut self.blocks[block][at..]
    }
}

impl StringId {
    fn new(id: u32) -> Self {
        Self(NonZeroU32::new(id).expect("numbers begin with one, or with the bit of the long"))
    }

    fn get(self) -> u32 {
        self.0.get()
    }
}

/// Returns the number of units that a string of this length needs in a block.
fn units(len: usize) -> usize {
    (len + 1).div_ceil(UNIT)
}

/// Returns the index of the block that contains a string, and the offset of the string in this
/// block.
fn locate(id: StringId) -> (usize, usize) {
    let unit = id.get() as usize - 1;
    (unit / (BLOCK_LEN / UNIT), unit % (BLOCK_LEN / UNIT) * UNIT)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn strings_are_unchanged_by_other_insertions_and_removals(
            steps in vec((0..400_usize, any::<u8>(), any::<bool>()), 1..2000),
        ) {
            let mut arena = StringArena::new();
            let mut model: BTreeMap<u32, (StringId, Vec<u8>)> = BTreeMap::new();
            for (len, byte, goes) in steps {
                if goes && let Some((_, (id, string))) = model.pop_first() {
                    prop_assert_eq!(arena.get(id), &string[..]);
                    arena.remove(id);
                } else {
                    let string = vec![byte; len];
                    let id = arena.insert(&string);
                    prop_assert!(model.insert(id.get(), (id, string)).is_none());
                }
            }
            for (id, string) in model.values() {
                prop_assert_eq!(arena.get(*id), &string[..]);
            }
        }
    }

    /// An empty arena keeps one block.
    #[test]
    fn string_arena_reuses_the_space_of_removed_strings() {
        let mut arena = StringArena::new();
        let ids: Vec<StringId> =
            (0..10_000).map(|nth| arena.insert(&[b'x'; 26][..20 + nth % 7])).collect();
        let blocks = arena.blocks.len();
        ids.iter().skip(1).for_each(|id| arena.remove(*id));
        (1..10_000).for_each(|nth| _ = arena.insert(&[b'y'; 26][..20 + nth % 7]));
        assert_eq!(arena.blocks.len(), blocks);
        let mut arena = StringArena::new();
        let ids: Vec<StringId> = (0..1000).map(|_| arena.insert(b"/a")).collect();
        ids.iter().for_each(|id| arena.remove(*id));
        assert_eq!((arena.blocks.len(), arena.taken), (1, 0));
    }
}

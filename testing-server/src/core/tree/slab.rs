//! Stores values and identifies each by a small number. The values are in chunks of memory that
//! never move. Numbers of removed values are reused.

/// The number of values in a chunk. In a single vector, all values would move whenever the vector
/// doubles its capacity, and half of its memory could be unused.
const CHUNK_LEN: usize = 1024;

/// Values that are identified by a `u32`. The number of a value is reused only after the value was
/// removed.
#[derive(Debug)]
pub(crate) struct Slab<T> {
    /// The chunks. All except the last are full. Only the first chunk can move, while it grows.
    chunks: Vec<Vec<Option<T>>>,
    /// The numbers that are free because their values were removed. The number that was freed last
    /// is at the end.
    free: Vec<u32>,
    /// The number of stored values.
    len: usize,
}

impl<T> Slab<T> {
    /// Creates an empty slab.
    pub(crate) const fn new() -> Self {
        Self { chunks: Vec::new(), free: Vec::new(), len: 0 }
    }

    /// Stores `value` and returns its number.
    pub(crate) fn insert(&mut self, value: T) -> u32 {
        self.len += 1;
        if let Some(id) = self.free.pop() {
            let (chunk, at) = locate(id);
            self.chunks[chunk][at] = Some(value);
            return id;
        }
        if self.chunks.last().is_none_or(|last| last.len() == CHUNK_LEN) {
            self.chunks.push(Vec::with_capacity(self.next_chunk_len()));
        }
        let chunk = self.chunks.len() - 1;
        let last = &mut self.chunks[chunk];
        let id = chunk * CHUNK_LEN + last.len();
        last.push(Some(value));
        u32::try_from(id).expect("fewer than four thousand million values fit in memory")
    }

    /// Returns the capacity of the next chunk. The first chunk grows by doubling, so that a slab
    /// with few values needs little memory.
    fn next_chunk_len(&self) -> usize {
        if self.chunks.is_empty() { 0 } else { CHUNK_LEN }
    }

    /// Removes and returns a value, and frees its number.
    pub(crate) fn remove(&mut self, id: u32) -> Option<T> {
        let (chunk, at) = locate(id);
        let value = self.chunks.get_mut(chunk)?.get_mut(at)?.take()?;
        self.free.push(id);
        self.len -= 1;
        Some(value)
    }

    /// Returns the value with this number, if the number is in use.
    pub(crate) fn get(&self, id: u32) -> Option<&T> {
        let (chunk, at) = locate(id);
        self.chunks.get(chunk)?.get(at)?.as_ref()
    }

    /// Returns a mutable reference to the value with this number.
    pub(crate) fn get_mut(&mut self, id: u32) -> Option<&mut T> {
        let (chunk, at) = locate(id);
        self.chunks.get_mut(chunk)?.get_mut(at)?.as_mut()
    }

    /// Returns a number that is greater than all numbers used so far.
    pub(crate) fn bound(&self) -> u32 {
        let full = self.chunks.len().saturating_sub(1) * CHUNK_LEN;
        let last = self.chunks.last().map_or(0, Vec::len);
        u32::try_from(full + last).expect("numbers are of this type")
    }

    /// Returns the number of stored values.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns all values with their numbers, sorted by number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let values = self.chunks.iter().flatten();
        (0..).zip(values).filter_map(|(id, value)| Some((id, value.as_ref()?)))
    }
}

impl<T> std::ops::Index<u32> for Slab<T> {
    type Output = T;

    fn index(&self, id: u32) -> &T {
        self.get(id).expect("the number is in use")
    }
}

impl<T> std::ops::IndexMut<u32> for Slab<T> {
    fn index_mut(&mut self, id: u32) -> &mut T {
        self.get_mut(id).expect("the number is in use")
    }
}

/// Returns the index of the chunk that contains a number, and the index of its value in this chunk.
fn locate(id: u32) -> (usize, usize) {
    let id = id as usize;
    (id / CHUNK_LEN, id % CHUNK_LEN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_of_a_removed_value_is_reused() {
        let mut slab = Slab::new();
        let ids: Vec<u32> = (0..3000).map(|value| slab.insert(value)).collect();
        assert_eq!(slab[ids[2500]], 2500);
        assert_eq!(slab.remove(ids[7]), Some(7));
        assert_eq!(slab.remove(ids[7]), None);
        assert_eq!(slab.get(ids[7]), None);
        assert_eq!(slab.insert(9), ids[7]);
        assert_eq!(slab.len(), 3000);
    }

    #[test]
    fn iteration_skips_removed_values() {
        let mut slab = Slab::new();
        let first = slab.insert('a');
        slab.insert('b');
        slab.remove(first);
        assert_eq!(slab.iter().collect::<Vec<_>>(), [(1, &'b')]);
    }
}

//! Pseudo-random numbers from a seed, for the client, the server's simulations and all tests.

/// A SplitMix64 generator. The n-th number depends only on the seed and n, so simulations are
/// deterministic. An update of a library could change its numbers, and with them the run that a
/// seed replays in the same version of znode.
#[derive(Debug, Clone)]
pub struct Random {
    state: u64,
}

impl Random {
    /// Creates a generator with this seed.
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Creates one of several independent generators with the same seed.
    pub fn stream(seed: u64, number: u64) -> Self {
        Self::new(mix(seed ^ mix(number.wrapping_add(0x5851_f42d_4c95_7f2d))))
    }

    /// Returns the next random number.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.state)
    }

    /// Returns a random number below `end`, or 0 if `end` is not positive. Some numbers are
    /// likelier than others, but by less than 2⁻³² if `end` is below 2³².
    pub fn below<T: TryInto<u64> + TryFrom<u64> + Default>(&mut self, end: T) -> T {
        // Every call draws one number, even if `end` is not positive.
        let drawn = self.next_u64();
        let end: u64 = end.try_into().unwrap_or(0);
        let Some(number) = drawn.checked_rem(end) else { return T::default() };
        T::try_from(number).unwrap_or_default()
    }

    /// Returns a random number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// Returns `true` with a probability of 1 in `times`.
    pub fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Returns a random element of a slice.
    ///
    /// # Panics
    /// If the slice is empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// Puts items into a random order (Fisher and Yates, from the end).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last + 1));
        }
    }
}

/// Mixes the bits of a number: the finaliser of SplitMix64.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_splitmix64() {
        let mut random = Random::new(0);
        assert_eq!(random.next_u64(), 0xe220_a839_7b1d_cdaf);
        assert_eq!(random.next_u64(), 0x6e78_9e6a_a1b9_65f4);
        assert_eq!(random.below(0), 0);
    }
}

//! Pseudo-random numbers from a seed.

/// A generator of pseudo-random numbers: it hashes a counter and a seed (the SplitMix64 finaliser).
/// The n-th number depends on nothing but the seed and n, so a run can be repeated exactly.
#[derive(Debug, Clone)]
pub(crate) struct Seeded {
    seed: u64,
    drawn: u64,
}

impl Seeded {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, drawn: 0 }
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.drawn += 1;
        let mut z = self.seed.wrapping_add(self.drawn.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Puts items into a random order (Fisher and Yates, from the end).
    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let bound = u64::try_from(last + 1).expect("a usize fits");
            let other = usize::try_from(self.below(bound)).expect("below a usize");
            items.swap(last, other);
        }
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0. Some numbers are likelier than
    /// others, but by less than 2⁻³² for the small bounds that hosts and milliseconds need.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next().checked_rem(bound).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_numbers_depend_only_on_the_seed() {
        let draw = |seed| {
            let mut seeded = Seeded::new(seed);
            [seeded.next(), seeded.next(), seeded.below(10)]
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7)[..2], draw(8)[..2]);
        assert_eq!(Seeded::new(1).below(0), 0);
    }
}

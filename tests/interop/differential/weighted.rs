//! Random choices whose alternatives have different probabilities.

use znode::__private::Random;

pub(crate) trait Weighted {
    /// Returns `true` with this probability.
    fn chance(&mut self, percent: usize) -> bool;

    /// Returns one of several indices, with probabilities in proportion to these weights.
    fn weighted(&mut self, weights: &[usize]) -> usize;
}

impl Weighted for Random {
    fn chance(&mut self, percent: usize) -> bool {
        self.below(100_usize) < percent
    }

    fn weighted(&mut self, weights: &[usize]) -> usize {
        let mut at = self.below(weights.iter().sum::<usize>());
        for (index, weight) in weights.iter().enumerate() {
            if at < *weight {
                return index;
            }
            at -= weight;
        }
        unreachable!("a number below the sum of the weights belongs to one of them")
    }
}

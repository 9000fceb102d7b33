//! The verdict of a row: compares our program with another one within each round.
//!
//! The programs of a round have taken turns, so a slow phase of the machine affects both. It widens
//! their ranges, but hardly changes their ratio.

use std::fmt;

use crate::range::{Range, short};

/// The smallest median of the ratios that counts as a difference. `page.md` names it.
const RATIO_MIN: f64 = 1.1;

/// How our program compares with another one. The number is the median of the rounds' ratios.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Verdict {
    Better(f64),
    Worse(f64),
    /// The rounds disagree, or the difference is small.
    Equal,
}

impl Verdict {
    /// Compares the results of the same rounds. Returns `None` for a single round, because it
    /// cannot show whether a difference is repeated.
    pub(crate) fn of(ours: &[f64], theirs: &[f64], more_is_better: bool) -> Option<Self> {
        if ours.len() < 2 || ours.len() != theirs.len() {
            return None;
        }

        let (ratio, is_ours_higher) = match (excess(ours, theirs), excess(theirs, ours)) {
            (Some(ratio), _) => (ratio, true),
            (_, Some(ratio)) => (ratio, false),
            (None, None) => return Some(Self::Equal),
        };
        Some(if is_ours_higher == more_is_better {
            Self::Better(ratio)
        } else {
            Self::Worse(ratio)
        })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ratio, word) = match *self {
            Self::Better(ratio) => (ratio, "better"),
            Self::Worse(ratio) => (ratio, "worse"),
            Self::Equal => return f.write_str("equal"),
        };
        // A result of zero, or a fleet without a recovery, gives no ratio.
        if ratio.is_infinite() { f.write_str(word) } else { write!(f, "{}× {word}", short(ratio)) }
    }
}

/// Returns the median of the rounds' ratios, if `higher` exceeds `lower` in each round, and that
/// median is at least [`RATIO_MIN`].
fn excess(higher: &[f64], lower: &[f64]) -> Option<f64> {
    let mut ratios = Vec::new();
    for (higher, lower) in higher.iter().zip(lower) {
        // This also keeps two zeros or two infinities out of the division.
        if higher <= lower {
            return None;
        }
        ratios.push(higher / lower);
    }

    let median = Range::of(&ratios)?.median;
    (median >= RATIO_MIN).then_some(median)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NO_RECOVERY: f64 = f64::INFINITY;

    /// Returns the verdict for times, of which the lower one is better.
    fn of_times(ours: &[f64], theirs: &[f64]) -> String {
        Verdict::of(ours, theirs, false).unwrap().to_string()
    }

    #[test]
    fn lead_in_each_round_counts_although_the_ranges_overlap() {
        let ours = [530.0, 150.0, 600.0, 540.0];
        let theirs = [180.0, 50.0, 200.0, 170.0];
        assert_eq!(Verdict::of(&ours, &theirs, true), Some(Verdict::Better(3.0)));
        assert_eq!(Verdict::of(&theirs, &ours, true), Some(Verdict::Worse(3.0)));
        assert_eq!(of_times(&ours, &theirs), "3.0× worse");
        assert_eq!(of_times(&theirs, &ours), "3.0× better");
    }

    #[test]
    fn ratio_is_the_median_of_the_rounds_and_not_the_ratio_of_the_medians() {
        assert_eq!(of_times(&[10.0, 20.0, 30.0], &[80.0, 30.0, 60.0]), "2.0× better");
    }

    #[test]
    fn one_round_that_disagrees_or_ties_makes_the_programs_equal() {
        assert_eq!(of_times(&[10.0, 10.0, 31.0], &[30.0; 3]), "equal");
        assert_eq!(of_times(&[10.0, 10.0, 30.0], &[30.0; 3]), "equal");
        assert_eq!(of_times(&[30.0; 3], &[10.0, 10.0, 30.0]), "equal");
    }

    #[test]
    fn difference_below_a_tenth_is_equal_in_both_directions() {
        assert_eq!(of_times(&[100.0; 3], &[101.0, 109.0, 300.0]), "equal");
        assert_eq!(of_times(&[101.0, 109.0, 300.0], &[100.0; 3]), "equal");
        assert_eq!(of_times(&[100.0; 3], &[101.0, 110.0, 110.0]), "1.1× better");
        assert_eq!(of_times(&[101.0, 110.0, 110.0], &[100.0; 3]), "1.1× worse");
    }

    #[test]
    fn single_or_unpaired_rounds_get_no_verdict() {
        assert_eq!(Verdict::of(&[10.0], &[90.0], false), None);
        assert_eq!(Verdict::of(&[10.0, 10.0], &[90.0; 3], false), None);
    }

    #[test]
    fn zero_and_no_recovery_are_compared_without_a_ratio() {
        let none_kept = Verdict::of(&[0.0, 0.0, 33.0], &[100.0; 3], true).unwrap();
        assert_eq!(none_kept.to_string(), "worse");
        assert_eq!(of_times(&[10.0, 20.0], &[NO_RECOVERY; 2]), "better");
        assert_eq!(of_times(&[NO_RECOVERY; 2], &[NO_RECOVERY; 2]), "equal");
        assert_eq!(of_times(&[0.0; 2], &[0.0; 2]), "equal");
    }
}

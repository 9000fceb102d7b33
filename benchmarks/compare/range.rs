//! The figure of a cell: the median and the range of its rounds.

/// The cell of a fleet that has recovered in no round.
const NO_RECOVERY: &str = "no recovery";

/// The median of some rounds, and a range that contains all of them. A round without a recovery has
/// an infinite time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Range {
    pub(crate) median: f64,
    low: f64,
    high: f64,
}

impl Range {
    /// Returns the figure for these results, or `None` if there are none. The limits are rounded
    /// outwards to the digits that are printed, so a reader draws the same conclusions as this
    /// code.
    pub(crate) fn of(rounds: &[f64]) -> Option<Self> {
        let mut sorted = rounds.to_vec();
        sorted.sort_by(f64::total_cmp);
        let low = rounded(*sorted.first()?, f64::floor);
        let high = rounded(*sorted.last()?, f64::ceil);
        let median = f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
        Some(Self { median, low, high })
    }

    /// Reads a cell that begins with the result of [`Self::text`].
    pub(crate) fn parse(cell: &str) -> Option<Self> {
        if cell.starts_with(NO_RECOVERY) {
            return Self::of(&[f64::INFINITY]);
        }
        let cell = cell.replace('∞', "inf");
        let (median, rest) = cell.split_once(' ')?;
        let (low, high) = rest.split_once('(')?.1.split_once(')')?.0.split_once('–')?;
        Some(Self {
            median: median.parse().ok()?,
            low: low.parse().ok()?,
            high: high.parse().ok()?,
        })
    }

    pub(crate) fn text(self, unit: &str) -> String {
        if self.low.is_infinite() {
            return NO_RECOVERY.to_owned();
        }
        format!("{} {unit} ({}–{})", short(self.median), short(self.low), short(self.high))
    }

    /// Returns the text of the median alone.
    pub(crate) fn median_text(self, unit: &str) -> String {
        if self.median.is_infinite() {
            return NO_RECOVERY.to_owned();
        }
        format!("{} {unit}", short(self.median))
    }

    pub(crate) fn overlaps(self, other: Self) -> bool {
        self.low <= other.high && other.low <= self.high
    }

    pub(crate) fn contains(self, value: f64) -> bool {
        (self.low..=self.high).contains(&value)
    }
}

/// Prints a number with two significant digits.
pub(crate) fn short(value: f64) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    if value.is_infinite() {
        return "∞".to_owned();
    }
    let value = rounded(value, f64::round);
    let decimals = (0..9).zip(0..).find(|(_, power)| value * 10_f64.powi(*power) > 9.999);
    format!("{value:.*}", decimals.map_or(9, |(decimals, _)| decimals))
}

/// Rounds a number to two significant digits.
fn rounded(value: f64, round: fn(f64) -> f64) -> f64 {
    if value == 0.0 || value.is_infinite() {
        return value;
    }
    let power = value.log10().floor() - 1.0;
    // Only powers of ten above one are exact, and equal limits must stay equal.
    let scale = 10_f64.powf(power.abs());
    if power < 0.0 { round(value * scale) / scale } else { round(value / scale) * scale }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(rounds: &[f64]) -> Range {
        Range::of(rounds).unwrap()
    }

    #[test]
    fn printed_range_contains_all_rounds_and_is_read_back() {
        for (rounds, text) in [
            (&[41.2, 40.9, 41.4][..], "41 ms (40–42)"),
            (&[0.0791, 0.0912, 0.084, 0.088], "0.086 ms (0.079–0.092)"),
            (&[1234.0, 987.0, 1301.0], "1200 ms (980–1400)"),
            (&[9.96], "10 ms (9.9–10)"),
            (&[0.996, 1.02], "1.0 ms (0.99–1.1)"),
            (&[0.0, 0.0, 33.0], "0 ms (0–33)"),
            (&[20.0, 30.0, f64::INFINITY], "30 ms (20–∞)"),
            (&[f64::INFINITY, f64::INFINITY], "no recovery"),
        ] {
            let range = range(rounds);
            assert_eq!(range.text("ms"), text);
            let read = Range::parse(text).unwrap();
            assert_eq!((read.low, read.high), (range.low, range.high));
        }
        assert_eq!(Range::of(&[]), None);
        assert_eq!(Range::parse("–"), None);
    }
}

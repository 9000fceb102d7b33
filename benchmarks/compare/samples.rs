//! The results of all rounds: medians, spreads and ratios.

use std::collections::BTreeMap;

use znode_benchmarks::Figure;

use crate::plan::{BEST, FLOOR, Goal};
use crate::run::Results;

/// The results of all rounds of one workload, by column.
#[derive(Debug, Default)]
pub(crate) struct Samples {
    columns: BTreeMap<&'static str, Vec<Results>>,
}

impl Samples {
    pub(crate) fn add(&mut self, column: &'static str, results: Results) {
        self.columns.entry(column).or_default().push(results);
    }

    fn sorted(&self, column: &str, figure: Figure) -> Vec<f64> {
        let rounds = self.columns.get(column).into_iter().flatten();
        let mut values: Vec<f64> =
            rounds.filter_map(|results| results.figures.get(&figure).copied()).collect();
        values.sort_by(f64::total_cmp);
        values
    }

    /// Returns the timeline of the round with the median result.
    pub(crate) fn timeline(&self, column: &str) -> &[f64] {
        let median = self.median(column, Figure::Median);
        let rounds = self.columns.get(column).into_iter().flatten();
        let mut typical =
            rounds.filter(|results| results.figures.get(&Figure::Median).copied() == median);
        typical.next().map_or(&[], |results| &results.timeline)
    }

    /// Returns the median of the rounds, if any of them has this figure.
    pub(crate) fn median(&self, column: &str, figure: Figure) -> Option<f64> {
        let values = self.sorted(column, figure);
        values.get(values.len() / 2).copied()
    }

    /// Returns half of the difference between the smallest and the largest value, in percent of the
    /// median.
    pub(crate) fn spread(&self, column: &str, figure: Figure) -> Option<f64> {
        let values = self.sorted(column, figure);
        let (least, most) = (values.first()?, values.last()?);
        Some((most - least) / 2.0 / self.median(column, figure)? * 100.0)
    }

    /// Returns how many times better znode is, or the figure itself if the goal names no other
    /// column.
    pub(crate) fn ratio(&self, goal: &Goal, figure: Figure) -> Option<f64> {
        let ours = self.median(goal.ours, figure)?;
        let Some(theirs) = goal.theirs else { return Some(ours) };
        let times = |theirs: f64| {
            if figure.more_is_better() { ours / theirs } else { theirs / ours }
        };
        if theirs != BEST {
            return self.median(theirs, figure).map(times);
        }
        let is_other = |name: &str| !name.starts_with("znode") && !name.starts_with(FLOOR);
        let others = self.columns.keys().filter(|name| is_other(name));
        let ratios = others.filter_map(|name| self.median(name, figure)).map(times);
        ratios.min_by(f64::total_cmp)
    }
}

impl Goal {
    /// Returns whether a result has reached the target.
    pub(crate) fn is_reached(&self, ratio: f64, figure: Figure) -> bool {
        let more = self.theirs.is_some() || figure.more_is_better();
        if more { ratio >= self.target } else { ratio <= self.target }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{FLOOR_ONE, goal};

    #[test]
    fn floor_does_not_count_as_the_best_other_program() {
        let mut samples = Samples::default();
        for (name, per_second) in
            [("znode", 90.0), ("Java", 45.0), ("C", 30.0), (FLOOR, 100.0), (FLOOR_ONE, 120.0)]
        {
            samples.add(name, Results::only(Figure::PerSecond, per_second));
        }
        let ratio = |theirs| samples.ratio(&goal("znode", theirs, 1.0, 1.0), Figure::PerSecond);
        assert_eq!(ratio(BEST), Some(2.0));
        assert_eq!(ratio(FLOOR), Some(0.9));
    }
}

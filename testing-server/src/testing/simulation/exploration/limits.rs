//! The settings of an exploration, and the runs that they leave room for.
//!
//! Delays and pairs are stages with limits of their own, so that a seed keeps its sample of the
//! other faults. A late request arrives before its client's next handshake, because no program can
//! guard against a later one.

use znode::Random;

use super::fault_kind::Target;
use crate::Simulation;

/// The default number of runs of each of the three stages.
const RUNS_MAX: usize = 1_000;

/// The number of pairs that even the shortest test has room for by default.
const PAIRS_MIN: usize = 150;

/// What a test has set. An exploration has three stages: plain faults, delays, and pairs.
#[derive(Debug, Clone, Default)]
pub(in crate::testing::simulation) struct Limits {
    runs: Option<usize>,
    delays: Option<usize>,
    pairs: Option<usize>,
    pub(super) second_fault_in_any_program: bool,
}

impl Simulation {
    /// Sets how many runs with a fault an exploration makes at most. If a test calls for more, the
    /// seed selects a sample, and the result says so.
    ///
    /// Delays and pairs of faults get only the runs that the other faults leave, unless
    /// [`delay_limit`](Self::delay_limit) and [`pair_limit`](Self::pair_limit) give them their own.
    /// Without this setting, each of the three has at most 1,000 runs.
    pub fn run_limit(mut self, runs: usize) -> Self {
        self.limits.runs = Some(runs);
        self
    }

    /// Sets how many runs with a late request or a late write an exploration makes at most. They
    /// then do not count towards the [`run_limit`](Self::run_limit).
    pub fn delay_limit(mut self, runs: usize) -> Self {
        self.limits.delays = Some(runs);
        self
    }

    /// Sets how many runs with two faults an exploration makes at most. They then do not count
    /// towards the [`run_limit`](Self::run_limit). With 0, each run has at most one fault.
    ///
    /// The default is the number of runs with one fault, but at least 150 and at most 1,000.
    pub fn pair_limit(mut self, runs: usize) -> Self {
        self.limits.pairs = Some(runs);
        self
    }

    /// Lets the second fault of an exploration also hit a contender that takes over, or a program
    /// that the test has started again. The test must then allow that both fail or crash.
    ///
    /// By default, the second fault hits only the program that has had the first one.
    pub fn second_fault_in_any_program(mut self) -> Self {
        self.limits.second_fault_in_any_program = true;
        self
    }
}

impl Limits {
    /// Returns the runs with one fault, with the simplest faults first, and the room for pairs.
    pub(super) fn select(&self, possible: Vec<Target>, seed: u64) -> (Vec<Target>, usize) {
        let sample = |mut targets: Vec<Target>, limit| {
            Random::new(seed).shuffle(&mut targets);
            targets.truncate(limit);
            targets.sort_unstable();
            targets
        };
        let (delays, plain) = possible.into_iter().partition(|target| target.kind.is_delay());
        let plain = sample(plain, self.runs.unwrap_or(RUNS_MAX));
        let mut left = self.runs.map(|runs| runs - plain.len());
        let delays = sample(delays, self.delays.or(left).unwrap_or(RUNS_MAX));
        if self.delays.is_none() {
            left = left.map(|left| left - delays.len());
        }
        let singles = [plain, delays].concat();
        let pairs = self.pairs.or(left).unwrap_or(singles.len().clamp(PAIRS_MIN, RUNS_MAX));
        (singles, pairs)
    }
}

#[cfg(test)]
mod tests {
    use super::super::fault_kind::FaultKind;
    use super::*;

    /// Returns the numbers of plain faults, delays and pairs for 10 possible runs of each kind.
    #[expect(clippy::needless_pass_by_value, reason = "the settings return values")]
    fn room(simulation: Simulation) -> [usize; 3] {
        let of = |kind| (1..=10).map(move |number| Target { kind, client: 0, number });
        let possible = of(FaultKind::LateRequest).chain(of(FaultKind::Crash)).collect();
        let (singles, pairs) = simulation.limits.select(possible, 1);
        let plain = singles.iter().take_while(|target| target.kind == FaultKind::Crash).count();
        [plain, singles.len() - plain, pairs]
    }

    #[test]
    fn later_stages_get_what_the_run_limit_leaves_or_their_own_limit() {
        let new = || Simulation::new(1);
        assert_eq!(room(new()), [10, 10, 150]);
        assert_eq!(room(new().run_limit(4)), [4, 0, 0]);
        assert_eq!(room(new().run_limit(14)), [10, 4, 0]);
        assert_eq!(room(new().run_limit(24)), [10, 10, 4]);
        assert_eq!(room(new().run_limit(14).delay_limit(7)), [10, 7, 4]);
        assert_eq!(room(new().run_limit(4).pair_limit(2)), [4, 0, 2]);
    }
}

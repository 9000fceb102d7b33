//! Finds a minimal set of faults that still reproduces a failure.

use std::sync::Arc;

use super::faults::{Fault, Plan};
use super::hooks::without_output;
use super::timeline::Recording;
use super::{Failure, Faults, Simulation, Test, timeline_file};

/// The maximum number of times that a test is run again.
const RUNS_MAX: usize = 200;

/// Returns the same failure with as few faults as possible. If the search takes more than
/// [`RUNS_MAX`] runs, the result may still contain unnecessary faults. A fault is removed together
/// with its repair. A repair that may undo a fault injected by the test itself is kept. The run
/// with the remaining faults is drawn as a timeline.
pub(super) fn shrink(simulation: &Simulation, failure: Failure, test: &Test<'_>) -> Failure {
    let again = match without_output(|| simulation.run_once(test, None)) {
        Err(again) if is_same(&again, &failure) => again,
        Err(again) => {
            return note_nondeterminism(failure, &format!("failed differently: {}", again.said));
        }
        Ok(_) => return note_nondeterminism(failure, "passed"),
    };
    let plan = simulation.plan();
    let units = Units::of(&plan);
    let mut runs = 1;
    let mut fails = |kept: &[usize]| {
        runs += 1;
        if runs > RUNS_MAX {
            return None;
        }
        let chosen = units.chosen(kept);
        let simulation = simulation.clone().faults(Faults::exactly(plan.only(&chosen)));
        let again = without_output(|| simulation.run_once(test, None).err())?;
        is_same(&again, &failure).then(|| units.happened(again, kept))
    };
    let all: Vec<usize> = units.optional.clone();
    let (mut least, mut kept) = units.happened(again, &all);
    let mut len = kept.len().div_ceil(2);
    while len > 0 {
        let mut at = 0;
        while at < kept.len() {
            let end = (at + len).min(kept.len());
            match fails(&[&kept[..at], &kept[end..]].concat()) {
                Some(found) => (least, kept) = found,
                None => at = end,
            }
        }
        len /= 2;
    }
    draw(simulation, &plan, least, test)
}

/// Repeats the run of a failure with a recording, and writes its timeline.
fn draw(simulation: &Simulation, plan: &Plan, failure: Failure, test: &Test<'_>) -> Failure {
    let unneeded_faults = plan.faults.len().saturating_sub(failure.faults.len());
    let plan = Plan { faults: failure.faults.clone(), until: plan.until };
    let repeated = simulation.clone().faults(Faults::exactly(plan));
    let recording = Arc::new(Recording::default());
    match without_output(|| repeated.run_once(test, Some(&recording))) {
        Err(again) if is_same(&again, &failure) => {
            let file = simulation.requested_timeline();
            let file = file.unwrap_or_else(|| timeline_file::of_failure(simulation.seed));
            again.drawn(&file, &recording, Some(unneeded_faults))
        }
        _ => note_nondeterminism(failure, "had another result"),
    }
}

/// Returns whether two runs have failed with the same message. Digits are ignored, since times and
/// session ids may differ.
pub(super) fn is_same(one: &Failure, other: &Failure) -> bool {
    let text = |failure: &Failure| failure.said.replace(|c: char| c.is_ascii_digit(), "");
    text(one) == text(other)
}

/// Adds to the message of a failure that a second run with the same seed had a different result.
fn note_nondeterminism(failure: Failure, again: &str) -> Failure {
    let why = "the test depends on more than the seed";
    Failure {
        said: format!("{}\n({why}: a second run with the same seed {again})", failure.said),
        ..failure
    }
}

/// The faults that can be removed from a plan, each with the entry that repairs it. Entries are
/// identified by their index in the plan.
struct Units {
    /// The entries that may be removed: faults, and repairs that follow a fault which an earlier
    /// repair has already ended.
    optional: Vec<usize>,
    /// For each entry of the plan, the first later entry that repairs it, if there is one.
    repairs: Vec<Option<usize>>,
}

impl Units {
    fn of(plan: &Plan) -> Self {
        let faults: Vec<&Fault> = plan.faults.iter().map(|(_, fault)| fault).collect();
        let repair = |at: usize| {
            let mut later = (at + 1)..faults.len();
            later.find(|repair| faults[*repair].repairs(faults[at]))
        };
        let repairs: Vec<_> = (0..faults.len()).map(repair).collect();
        let is_optional = |at: &usize| match faults[*at] {
            Fault::MendAll => false,
            _ if repairs.contains(&Some(*at)) => false,
            // A repair without a matching fault in the plan may repair a fault that the test
            // injects itself.
            repair if repair.is_repair() => faults[..*at].iter().any(|fault| repair.repairs(fault)),
            _ => true,
        };
        Self { optional: (0..faults.len()).filter(is_optional).collect(), repairs }
    }

    /// Returns the entries that remain in the plan if only `kept` remain of the optional ones.
    fn chosen(&self, kept: &[usize]) -> Vec<usize> {
        let is_repair = |at: usize| self.repairs.contains(&Some(at));
        let is_needed = |at: usize| kept.iter().any(|kept| self.repairs[*kept] == Some(at));
        let is_left = |at: &usize| match at {
            at if is_repair(*at) => is_needed(*at),
            at => kept.contains(at) || !self.optional.contains(at),
        };
        (0..self.repairs.len()).filter(is_left).collect()
    }

    /// Returns the failure, and the kept entries that were injected before it. Later entries cannot
    /// have caused it.
    fn happened(&self, failure: Failure, kept: &[usize]) -> (Failure, Vec<usize>) {
        let mut happened = self.chosen(kept);
        happened.truncate(failure.faults.len());
        let kept = kept.iter().copied().filter(|at| happened.contains(at)).collect();
        (failure, kept)
    }
}

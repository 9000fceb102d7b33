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
    // The search needs a failure that the seed reproduces.
    let again = match without_output(|| simulation.run_once(test, None)) {
        Err(again) if is_same(&again, &failure) => again,
        Err(again) => {
            return note_nondeterminism(failure, &format!("failed differently: {}", again.said));
        }
        Ok(_) => return note_nondeterminism(failure, "passed"),
    };

    let plan = simulation.plan();
    let units = Units::of(&plan);
    let mut smallest = again;
    let mut kept = units.injected_before(&smallest, &units.optional);
    let mut runs = 1;

    // As in delta debugging, try to remove chunks of entries, and halve the chunks in each pass.
    let mut chunk_len = kept.len().div_ceil(2);
    while chunk_len > 0 {
        let mut start = 0;
        while start < kept.len() && runs < RUNS_MAX {
            let end = (start + chunk_len).min(kept.len());
            let remaining = [&kept[..start], &kept[end..]].concat();
            let smaller_plan = plan.only(&units.chosen(&remaining));

            runs += 1;
            match run_with_plan(simulation, smaller_plan, test) {
                // The chunk is not needed, and the next one moves to `start`.
                Some(again) if is_same(&again, &failure) => {
                    kept = units.injected_before(&again, &remaining);
                    smallest = again;
                }
                _ => start = end,
            }
        }
        chunk_len /= 2;
    }

    draw(simulation, &plan, smallest, test)
}

/// Runs the test with another plan and without output, and returns its failure.
fn run_with_plan(simulation: &Simulation, plan: Plan, test: &Test<'_>) -> Option<Failure> {
    let simulation = simulation.clone().faults(Faults::exactly(plan));
    without_output(|| simulation.run_once(test, None).err())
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
            // It may repair any fault, also one that the test injects itself.
            Fault::MendAll => false,
            // A repair is kept or removed with its fault.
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
        let is_left = |at: &usize| {
            // A repair stays as long as one of its faults does.
            if is_repair(*at) {
                return is_needed(*at);
            }
            kept.contains(at) || !self.optional.contains(at)
        };
        (0..self.repairs.len()).filter(is_left).collect()
    }

    /// Returns the kept entries that were injected before the failure. Later entries cannot have
    /// caused it.
    fn injected_before(&self, failure: &Failure, kept: &[usize]) -> Vec<usize> {
        let mut injected = self.chosen(kept);
        injected.truncate(failure.faults.len());
        kept.iter().copied().filter(|at| injected.contains(at)).collect()
    }
}

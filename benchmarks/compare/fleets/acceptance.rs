//! Decides whether znode's fleets have recovered well enough.

use znode_benchmarks::Error;

use super::trials::{Measure, Trial};
use crate::plan::{Fault, Program, Setup, Workload};
use crate::range::{Range, short};
use crate::run::Results;

/// By how many seconds the preset may lengthen a pause. Two runs of one fleet differ by about one.
const EXTRA_SECONDS_MAX: f64 = 3.0;
/// How many more connections per client the preset may open. A round of probes opens at least one.
const EXTRA_CONNECTIONS_MAX: f64 = 0.5;

/// Checks that each fleet of znode has recovered in each round.
pub(crate) fn check_recovery(results: &Results) -> Result<(), Error> {
    let mut failures = String::new();
    for (trial, measure, rounds) in our_cells(results) {
        if measure == Measure::Recovery && rounds.contains(&f64::INFINITY) {
            failures += &format!("\n- {}", trial.title());
        }
    }
    fail_if_any("these fleets of znode have not recovered", &failures)
}

/// Checks that a pause of the leader costs no more with the preset than without its probes.
pub(crate) fn check_pauses(results: &Results) -> Result<(), Error> {
    let mut failures = String::new();
    for (trial, measure, rounds) in our_cells(results) {
        if trial.fault != Fault::PausedLeader || trial.setup != Setup::Service {
            continue;
        }
        let without_probes = Trial { setup: Setup::ServiceWithoutProbes, ..trial }.row(measure);
        let both = Range::of(rounds).zip(results.range(without_probes, Program::Znode));
        let (preset, baseline) = both.ok_or("a pause was not measured without probes")?;
        let extra_max = match measure {
            Measure::Recovery => EXTRA_SECONDS_MAX,
            Measure::Connections => EXTRA_CONNECTIONS_MAX,
        };
        if preset.median > baseline.median + extra_max {
            let title = trial.row(measure).title();
            let costs = [preset.median, baseline.median].map(short);
            failures += &format!("\n- {title}: {}", costs.join(" instead of "));
        }
    }
    fail_if_any("a pause costs more with the preset than without probes", &failures)
}

/// Returns the rounds of each figure of znode's fleets.
fn our_cells(results: &Results) -> impl Iterator<Item = (Trial, Measure, &[f64])> {
    results.cells.iter().filter_map(|((row, program), rounds)| match row.workload {
        Workload::Fleet(trial, measure) if *program == Program::Znode => {
            Some((trial, measure, rounds.as_slice()))
        }
        _ => None,
    })
}

fn fail_if_any(message: &str, failures: &str) -> Result<(), Error> {
    if failures.is_empty() { Ok(()) } else { Err(format!("{message}:{failures}").into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_round_without_recovery_fails_znode_but_not_curator() {
        let trial = Trial { clients: 400, fault: Fault::KilledLeader, setup: Setup::Default };
        let row = trial.row(Measure::Recovery);
        let mut results = Results::default();
        results.cells.insert((row, Program::Curator), vec![f64::INFINITY]);
        results.cells.insert((row, Program::Znode), vec![20.0, 30.0]);
        check_recovery(&results).unwrap();

        results.add(row, Program::Znode, f64::INFINITY);
        let error = check_recovery(&results).unwrap_err().to_string();
        assert!(error.ends_with("\n- 400 clients, killed leader, default"), "{error}");
    }

    #[test]
    fn pause_fails_if_the_preset_clearly_adds_time_or_connections() {
        let passes = |measure, preset, baseline| {
            let mut results = Results::default();
            for (setup, cost) in [(Setup::Service, preset), (Setup::ServiceWithoutProbes, baseline)]
            {
                let trial = Trial { clients: 400, fault: Fault::PausedLeader, setup };
                results.add(trial.row(measure), Program::Znode, cost);
            }
            check_pauses(&results).is_ok()
        };
        assert!(passes(Measure::Recovery, 3.1, 2.1));
        assert!(!passes(Measure::Recovery, 9.0, 2.1));
        assert!(!passes(Measure::Recovery, f64::INFINITY, 2.1));
        assert!(passes(Measure::Connections, 0.02, 0.0));
        assert!(!passes(Measure::Connections, 1.0, 0.0));
    }
}

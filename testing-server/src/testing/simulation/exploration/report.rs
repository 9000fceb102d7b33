//! What an exploration reports: its runs after a success, and the faults of a run that has failed.

use std::fmt;

use super::REPLAY;
use super::fault_kind::RunName;

/// The number of requests that a report lists for a delay, and the number that it chooses from.
const STEPS_SHOWN: usize = 8;
const STEPS_MAX: usize = 1_000;

/// What a successful exploration has tried.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explored {
    /// The number of requests of the programs in the run without a fault.
    pub requests: usize,
    /// The number of runs with one fault that these requests, and the programs' events and writes
    /// to other systems, call for.
    pub possible_runs: usize,
    /// The number of these runs that were made. It is lower if they were a sample.
    pub runs: usize,
    /// Describes the faults that happened in these runs. A run has none if it took another course
    /// than the first run, and ended before its request.
    pub faults: Vec<String>,
    /// The number of runs with two faults that the recoveries in these runs call for.
    pub possible_pairs: usize,
    /// Describes the faults of each run in which two happened.
    pub pairs: Vec<[String; 2]>,
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { requests, possible_runs, runs, faults, possible_pairs, pairs } = self;
        write!(f, "explored {requests} requests: {} runs passed with a fault", faults.len())?;
        if *runs > faults.len() {
            write!(f, ", and {} did not reach their fault", runs - faults.len())?;
        }
        if runs < possible_runs {
            write!(f, "; this is only a sample of {possible_runs} possible runs")?;
        }
        if *possible_pairs > 0 {
            write!(f, "; {} of {possible_pairs} pairs of faults were tried", pairs.len())?;
        }
        Ok(())
    }
}

/// The run of an exploration that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::testing::simulation) struct FailedRun {
    pub(super) name: RunName,
    /// The descriptions of the faults that have happened.
    pub(super) faults: Vec<String>,
    /// Is set if the first fault is a delay.
    pub(super) meanwhile: Option<Meanwhile>,
}

impl FailedRun {
    /// Returns the first lines of the report. `said` is the message of the failure.
    pub(in crate::testing::simulation) fn summary(&self, said: &str) -> String {
        let meanwhile = self.meanwhile.as_ref().map(Meanwhile::to_string).unwrap_or_default();
        match &self.faults[..] {
            [] => format!("the test fails before exploration has injected a fault: {said}"),
            [fault] => format!("the test fails: {said}\nthe fault: {fault}{meanwhile}"),
            [first, second, ..] => format!(
                "the test fails: {said}\nthe first fault: {first}{meanwhile}\n\
                 the second fault: {second}"
            ),
        }
    }

    /// Returns the variable that repeats the run, with its value.
    pub(in crate::testing::simulation) fn replay(&self) -> String {
        format!("{REPLAY}={}", self.name)
    }
}

/// What other clients do during a delay: each request once, and whether it is a write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Meanwhile(Vec<(String, bool)>);

impl Meanwhile {
    pub(super) fn push(&mut self, description: String, is_write: bool) {
        let step = (description, is_write);
        if self.0.len() < STEPS_MAX && !self.0.contains(&step) {
            self.0.push(step);
        }
    }
}

/// Each line begins with a line break. Reads are shown only if the writes leave room for them.
impl fmt::Display for Meanwhile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("\n  meanwhile, no other client sent a request");
        }
        let mut shown: Vec<_> = self.0.iter().enumerate().collect();
        shown.sort_by_key(|(_, (_, is_write))| !is_write);
        shown.truncate(STEPS_SHOWN);
        shown.sort_unstable();
        for (_, (description, _)) in &shown {
            write!(f, "\n  meanwhile, {description}")?;
        }
        match self.0.len() - shown.len() {
            0 => Ok(()),
            more => write!(f, "\n  the timeline has at least {more} more requests"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_of_requests_keeps_its_writes_and_their_order() {
        let mut meanwhile = Meanwhile::default();
        for number in (0..20).chain(0..20) {
            meanwhile.push(number.to_string(), number == 15);
        }
        let shown = meanwhile.to_string().replace("\n  meanwhile,", "");
        assert_eq!(shown, " 0 1 2 3 4 5 6 15\n  the timeline has at least 12 more requests");
    }
}

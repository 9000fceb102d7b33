//! Tells the user that a long exploration is still working.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

/// The real time before the first line, and between two lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Prints how far an exploration has come, at a limited rate.
#[derive(Debug)]
pub(super) struct Progress {
    started_at: Instant,
    /// The time since the start at which the next line is due.
    due: Duration,
}

impl Progress {
    #[expect(clippy::disallowed_methods, reason = "the user waits in real time")]
    pub(super) fn start() -> Self {
        Self { started_at: Instant::now(), due: INTERVAL }
    }

    /// Prints a line if one is due. `stage` names the runs that are counted.
    pub(super) fn show(&mut self, stage: &str, done: usize, total: usize) {
        let elapsed = self.started_at.elapsed();
        if !self.advance_if_due(elapsed) {
            return;
        }

        let line = format!("exploring for {}s: {done} of {total} {stage}", elapsed.as_secs());
        if stderr().is_terminal() {
            print_uncaptured(&line);
        } else {
            // Nobody watches a log, so it gets the lines only with `--nocapture` or a failure.
            eprintln!("{}", with_test_name(&line));
        }
    }

    /// Returns whether a line is due, and then postpones the next one.
    fn advance_if_due(&mut self, elapsed: Duration) -> bool {
        let is_due = elapsed >= self.due;
        if is_due {
            self.due = elapsed + INTERVAL;
        }
        is_due
    }
}

/// Prints a line past the test harness, which captures only the output of macros like `eprintln!`.
pub(super) fn print_uncaptured(line: &str) {
    // One write keeps the lines of parallel tests apart.
    let line = with_test_name(line) + "\n";
    // A closed stderr is no reason to fail the test.
    let _ = stderr().write_all(line.as_bytes());
}

/// The test harness names each thread after its test.
fn with_test_name(line: &str) -> String {
    match std::thread::current().name() {
        None | Some("main") => line.to_owned(),
        Some(test) => format!("{test}: {line}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_silent_at_first_and_never_catches_up_after_a_long_run() {
        let mut progress = Progress::start();
        let mut seconds = vec![0, 9, 10, 11, 19, 20, 75, 76, 84, 85];
        seconds.retain(|&second| progress.advance_if_due(Duration::from_secs(second)));
        assert_eq!(seconds, [10, 20, 75, 85]);
    }
}

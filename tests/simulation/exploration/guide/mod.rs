//! The mistakes that the manual warns of, page by page. Exploration finds each, and passes the
//! repaired program.
//!
//! The small form explores only a sample of a repaired program, and leaves out a mistake that is
//! found late, or takes a shortcut to it. `.ci/long extras` explores both with the defaults.
//!
//! These warnings have their tests elsewhere:
//!
//! | mistake | test |
//! |---|---|
//! | a retry that is not idempotent, a supervised write under a lock, a stale read | `exploration/mod.rs` |
//! | a timeout is taken for a refusal | `races.rs` |
//! | a database without a fence, or with a gap in it | `examples/fencing`, `external.rs`, `billing.rs` |
//! | a holder ignores the loss of its lock | `tests/readme/lock_under_faults.rs` |
//!
//! The limits in `docs/exploration.md` name the mistakes that exploration cannot find.

mod first_steps;
mod leaders;
mod locks;
mod production;
mod queues;
mod services;
mod watches;

use std::sync::{Arc, Mutex};

use znode_testing::{Simulation, World};
use znode_tests::catalogue::sampled;
use znode_tests::support::size;

use super::Checked;

/// The result of a program.
type Ended<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// What has happened outside of ZooKeeper, such as the rows of a table or the pages of a printer.
#[derive(Clone, Default)]
struct Record(Arc<Mutex<Vec<i64>>>);

impl Record {
    fn push(&self, entry: i64) {
        self.0.lock().unwrap().push(entry);
    }

    /// Adds an entry unless it exists, as a unique index does.
    fn push_once(&self, entry: i64) {
        if !self.entries().contains(&entry) {
            self.push(entry);
        }
    }

    fn entries(&self) -> Vec<i64> {
        self.0.lock().unwrap().clone()
    }

    fn has_duplicates(&self) -> bool {
        let entries = self.entries();
        (0..entries.len()).any(|at| entries[..at].contains(&entries[at]))
    }

    /// Returns whether one writer has continued after another one had begun.
    fn is_mixed(&self) -> bool {
        let mut writers = self.entries();
        writers.dedup();
        Self(Arc::new(Mutex::new(writers))).has_duplicates()
    }
}

/// Checks that a test fails at this check, in a run whose name contains `run`.
#[track_caller]
fn finds(check: &str, run: &str, test: impl AsyncFn(World) -> Checked) {
    finds_by(Simulation::new(1), check, run, test);
}

/// Does what [`finds`] does, but only in the large form.
#[track_caller]
fn finds_late(check: &str, run: &str, test: impl AsyncFn(World) -> Checked) {
    if size(false, true) {
        finds(check, run, test);
    }
}

/// Does what [`finds`] does. The small form uses the limits of `shortcut`.
#[track_caller]
fn finds_by(shortcut: Simulation, check: &str, run: &str, test: impl AsyncFn(World) -> Checked) {
    let simulation = size(shortcut, Simulation::new(1));
    let failure = simulation.try_explore(|world| test(world)).unwrap_err();

    let report = failure.to_string();
    let (_, name) = report.rsplit_once('=').unwrap();
    assert!(failure.said.contains(check) && name.contains(run), "{report}");
}

#[track_caller]
fn passes(test: impl AsyncFn(World) -> Checked) {
    let simulation = size(sampled(Simulation::new(1), 1), Simulation::new(1));
    simulation.explore(|world| test(world));
}

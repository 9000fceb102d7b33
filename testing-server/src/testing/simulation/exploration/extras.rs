//! Derives further runs from what a run has shown: the variants of its fault, and the late writes
//! of another schedule.

use super::explorer::Explorer;
use super::fault_kind::{FaultKind, Target};
use super::recovery::{RequestKind, Sent};
use super::run_name::{RunName, Variant};

/// The number of writes of successors behind each of which a late write is tried. It covers a
/// transaction of some statements, also if a repeated item or an unrelated one comes first.
const SUCCESSOR_WRITES_MAX: usize = 8;

/// Returns the other courses of a run's fault that can make a difference to its programs.
pub(super) fn variants(run: &Explorer) -> Vec<RunName> {
    // Only a run with one fault has variants, and a variant has no further ones.
    let &[target] = &run.name.targets[..] else { return Vec::new() };
    if run.name.variant.is_some() {
        return Vec::new();
    }

    let name = |target, variant| RunName {
        targets: vec![target],
        variant: Some(variant),
        schedule: run.name.schedule,
    };
    let state = run.lock();
    let mut names = Vec::new();

    // A `connect` can fail only if the program has created a client during the outage.
    if state.next_link.is_some() {
        names.push(name(target, Variant::FailedConnect));
    }
    // If no program uses a container again, its removal could only break the checks of the test.
    if state.is_empty_container_used {
        names.push(name(target, Variant::RemovedContainers));
    }
    // A client that learns of its expiry late does harm only if another one acts meanwhile.
    if state.has_contender {
        names.push(name(target, Variant::CutOffServer));
    }

    // After the lost reply to a write, only a plain read at another follower can miss that write.
    let slow_commit = Target { kind: FaultKind::SlowCommit, ..target };
    let is_write = state.possible.contains(&slow_commit);
    if state.has_other_follower && is_write && reads_without_sync(&state.sent, target) {
        names.push(RunName::new(&[slow_commit]));
    }

    if target.kind == FaultKind::LateWrite {
        let interleaved = Target { kind: FaultKind::InterleavedWrite, ..target };
        // The plain interleaved write arrives after the first one.
        for count in 2..=state.successor_writes.min(SUCCESSOR_WRITES_MAX) {
            names.push(name(interleaved, Variant::AfterWrites(count)));
        }
    }
    names
}

/// Returns whether a client begins its next connection after a fault with a plain read. A `sync` or
/// a write passes through the leader, so no request behind it can overtake an earlier write.
fn reads_without_sync(sent: &[Sent], fault: Target) -> bool {
    let is_later = |sent: &&Sent| sent.client == fault.client && sent.number > fault.number;
    let later = sent.iter().filter(is_later);
    let mut reconnected = later.skip_while(|sent| sent.operation() != "connect");

    let Some(first) = reconnected.find(|sent| sent.request_kind != RequestKind::Session) else {
        return false;
    };
    first.request_kind == RequestKind::Read && first.operation() != "sync"
}

/// Returns the runs that delay a write to another system, in the schedule of a run without a fault.
pub(super) fn late_writes(baseline: &Explorer) -> Vec<RunName> {
    let state = baseline.lock();
    let mut names = Vec::new();
    for &target in &state.possible {
        if matches!(target.kind, FaultKind::LateWrite | FaultKind::InterleavedWrite) {
            names.push(RunName { targets: vec![target], ..baseline.name.clone() });
        }
    }
    names
}

/// Names the extra runs of a schedule, for the progress.
pub(super) fn stage_name(schedule: u32) -> String {
    match schedule {
        0 => "runs with an extra fault".to_owned(),
        other => format!("late writes in schedule {other}"),
    }
}

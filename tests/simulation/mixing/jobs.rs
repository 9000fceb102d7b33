//! How processes use a periodic job, and the checks of its periods.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use znode::__private::task::wall_clock;
use znode_recipes::{PeriodicJob, Term};
use znode_testing::Faults;

use super::calls::WorkRecord;
use super::exemptions::Exemption;
use super::handles::new_handle;
use super::history::History;
use super::leaders::{lead, register_leader};
use super::process::Process;
use super::swarm::{Recipe, Swarm};
use super::{Run, check_seed, locked, server_path, views};
use crate::jobs::iso;
use crate::{SECOND, assert_per_seed, seeds};

const JOB: &str = "/periodic";
const CHECKPOINT: &str = "/periodic/checkpoint";
/// Shorter than the work of some processes.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Servers whose clocks are wrong by more than this can delay a job beyond the end of the run.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(40);

#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The periods whose work has returned `Ok`, as a checkpoint writes them.
    finished: BTreeSet<String>,
}

/// Runs the job until this process has finished a period. Each process has its own schedule.
///
/// Promise (progress): in the end, each process gets a period.
pub(super) async fn periodic_job(process: &Process) -> Option<()> {
    let length = process.pick(&[SECOND / 10, SECOND / 2, 2 * SECOND]);
    let schedule = move |time| time + length;
    let job = new_handle!(process, PeriodicJob(JOB, schedule, TIMEOUT));
    let job = job.with_options(process.lock_options());

    let finished = &Notify::new();
    let clocks_are_wrong = async {
        process.until_ending().await;
        if process.run.truth.clock_error() <= CLOCK_ERROR_MAX {
            std::future::pending::<()>().await;
        }
    };
    let stop = async {
        tokio::select! {
            biased;
            () = finished.notified() => {}
            () = clocks_are_wrong => {}
        }
    };
    let done_until = &Mutex::new(None);
    let work = |period: Range<SystemTime>, term| async move {
        let end = period.end;
        attempt(process, period, &term).await.inspect(|()| {
            *locked(done_until) = Some(end);
            finished.notify_one();
        })
    };
    let record = WorkRecord::default();
    let running = job.run_until(stop, |period, term| record.track(work(period, term)));
    process.recipe_call(record.check(running)).await.ok()?;

    if let Some(end) = *locked(done_until) {
        check_recorded(process, end);
    }
    Some(())
}

/// Promise (progress): without faults, a period that has succeeded advances the checkpoint.
fn check_recorded(process: &Process, end: SystemTime) {
    let run = &process.run;
    if !run.truth.is_fault_free() || run.swarm.has_refusals() {
        return;
    }

    let history = run.truth.history();
    let writes = history.writes(&server_path(CHECKPOINT));
    let mut stored = writes.iter().filter_map(|write| write.node.as_ref()).map(views::text);
    assert!(stored.any(|text| text == iso(end)), "a success has not advanced the checkpoint");
}

/// Promise (recipe): a period runs only after its end, and only while the checkpoint says that it
/// has begun. So each attempt gets the same range, and none follows the record of its success.
async fn attempt(
    process: &Process,
    period: Range<SystemTime>,
    term: &Term,
) -> Result<(), &'static str> {
    let run = &process.run;
    assert!(period.end <= wall_clock(), "a period runs before its end");
    let period = format!("{}/{}", iso(period.start), iso(period.end));

    let holder = register_leader(process, server_path(&format!("{JOB}/instances")), term);
    if holder.node_exists() == Some(true)
        && let Some(committed) = process.committed()
    {
        let checkpoint = server_path(CHECKPOINT);
        let stored = committed.node(&checkpoint).map(|node| views::text(&node));
        assert!(
            stored.as_ref() == Some(&period)
                || run.is_exempt(Exemption::State, &checkpoint, term.epoch()..),
            "a period runs that the checkpoint does not contain"
        );
    }

    _ = lead(process, &holder, term).await;
    if !process.is_ending() && process.draw_failure() {
        return Err("on purpose");
    }
    locked(&run.observed.jobs).finished.insert(period);
    Ok(())
}

/// Promise (recipe): periods have no gap and no overlap, and each runs until it has succeeded.
pub(super) fn audit(run: &Run, history: &History) {
    let finished = &locked(&run.observed.jobs).finished;
    for pair in history.writes(&server_path(CHECKPOINT)).windows(2) {
        let (Some(before), Some(after)) = (&pair[0].node, &pair[1].node) else { continue };
        let before = views::text(before);
        let after = views::text(after);

        let Some((_, end)) = before.split_once('/') else {
            assert!(after.starts_with(&format!("{before}/")), "a period has a gap or an overlap");
            continue;
        };
        // Each attempt writes its period.
        if after == before {
            continue;
        }
        assert!(after == end, "a period that has begun was replaced");
        assert!(finished.contains(&before), "a period is recorded as done without a success");
    }
}

/// Few seeds draw both a job and no fault.
#[test]
fn job_advances_its_checkpoint_in_runs_without_faults() {
    let total_uses = Cell::new(0);
    seeds(|simulation| {
        let mut swarm = Swarm::draw(simulation.seed());
        swarm.recipes = vec![Recipe::PeriodicJob];
        swarm.has_outages = false;
        swarm.has_read_only_server = false;
        swarm.is_throttled = false;
        swarm.fills_clients = false;
        swarm.has_local_sessions = false;
        swarm.deletes_neighbours = false;
        swarm.forbids_deletions = false;

        let simulation = simulation.cluster(swarm.cluster()).faults(Faults::none());
        let (uses, _) = simulation.run(|world| check_seed(world, swarm.clone()));
        total_uses.set(total_uses.get() + uses);
    });
    assert_per_seed(total_uses.get(), 1.0, "uses of the job");
}

//! Makes the runs of one exploration, stage by stage: no fault, single faults, pairs, extra faults.

use std::sync::Arc;

use znode::__private::Random;

use super::coverage::Coverage;
use super::explorer::Explorer;
use super::fault_kind::{FaultKind, Target};
use super::progress::{Progress, print_uncaptured};
use super::recovery::{self, Pair, RequestKind, Sent};
use super::report::{Explored, FailedRun};
use super::run_name::{RunName, Variant};
use super::{REPLAY, extras, limits};
use crate::testing::simulation::hooks::without_output;
use crate::testing::simulation::shrink::is_same;
use crate::testing::simulation::timeline::Recording;
use crate::testing::simulation::unsupported::{self, ONLY_CONNECTS, WOKEN_BY_THREAD};
use crate::testing::simulation::{Failure, Simulation, Test, timeline_file};

/// An exploration in progress.
pub(super) struct Exploration<'a, 'test> {
    simulation: &'a Simulation,
    test: &'a Test<'test>,
    progress: Progress,
    explored: Explored,
    coverage: Coverage,
    /// The variants that the runs so far call for, and that have not been tried.
    variants: Vec<RunName>,
    /// Whether a successor has overtaken a late write in any run.
    has_successor: bool,
    /// Whether another thread has woken a program in any run.
    is_woken_by_thread: bool,
}

/// A run that has failed, before its timeline is written.
struct Failed {
    failure: Failure,
    run: FailedRun,
    recording: Arc<Recording>,
}

/// The result of one run or several. The first failure ends the exploration.
type RunResult<T = ()> = Result<T, Box<Failed>>;

impl<'a, 'test> Exploration<'a, 'test> {
    pub(super) fn new(simulation: &'a Simulation, test: &'a Test<'test>) -> Self {
        Self {
            simulation,
            test,
            progress: Progress::start(),
            explored: Explored::empty(),
            coverage: Coverage::default(),
            variants: Vec::new(),
            has_successor: false,
            is_woken_by_thread: false,
        }
    }

    /// Makes all runs up to the first that fails, or only the `requested` one.
    pub(super) fn finish(mut self, requested: Option<&RunName>) -> Result<Explored, Failure> {
        let outcome = match requested {
            Some(name) => self.replay(name),
            None => self.all_stages(),
        };
        if let Err(failed) = outcome {
            return Err(self.report(*failed));
        }

        self.explored.left_out = self.coverage.left_out();
        if self.is_woken_by_thread {
            self.explored.warnings.push(WOKEN_BY_THREAD.to_owned());
        }
        // Nobody reads the captured output of a test that passes.
        for warning in &self.explored.warnings {
            print_uncaptured(&format!("warning: {warning}"));
        }
        Ok(self.explored)
    }

    /// Makes the runs of all stages.
    ///
    /// Extra faults come last, so that they do not replace the report of an earlier stage.
    fn all_stages(&mut self) -> RunResult {
        let seed = self.simulation.seed;
        let baseline = self.baseline(0)?;
        let mut basic = baseline.lock().possible.clone();
        let sent = baseline.lock().sent.clone();
        let mut extra: Vec<_> = basic.extract_if(.., |target| target.kind.is_extra()).collect();

        // Only the run with the lost reply shows whether a slow commit can matter.
        extra.retain(|target| target.kind != FaultKind::SlowCommit);
        for &target in basic.iter().chain(&extra) {
            self.call_for(&RunName::new(&[target]));
        }

        // The other faults get the runs that the writes turn out not to need.
        let mut pairs = Vec::new();
        if let Some(share) = self.simulation.limits.write_share(&basic, seed) {
            let writes = basic.extract_if(.., |target| target.kind.is_at_write()).collect();
            pairs = self.faults_at_writes(writes, share, &sent)?;
        }
        let runs_made = self.explored.runs + self.explored.possible_extras;
        let limits = self.simulation.limits.after(runs_made);

        let (mut singles, pairs_max) = limits.select(basic, seed);
        own_steps_first(&mut singles, &sent);
        pairs.extend(self.single_faults(&singles, &sent)?);

        let pairs_made = self.second_faults(pairs, pairs_max)?;

        extra.retain(|target| limits.allows(target.kind));
        let extra_runs = extra.into_iter().map(|target| RunName::new(&[target])).collect();
        let room = limits.extra_room(&singles, pairs_made);
        let room_left = self.extra_faults(extra_runs, room)?;

        self.other_schedules(room_left)
    }

    /// Makes the run without a fault, which shows where faults are possible.
    fn baseline(&mut self, schedule: u32) -> RunResult<Arc<Explorer>> {
        let baseline = self.run(&RunName { schedule, ..RunName::default() })?;
        let state = baseline.lock();
        assert!(
            !state.possible.is_empty(),
            "nothing to explore: no program has sent a request; start the code under test with \
             World::program, and let it run before the test ends or calls World::after_faults. \
             Virtual time does not wait for a program that awaits another thread"
        );

        self.explored.requests = state.sent.len();
        self.explored.possible_runs =
            state.possible.iter().filter(|target| !target.kind.is_extra()).count();

        // A pass proves little if the programs only open and close sessions.
        let has_operation = state.sent.iter().any(|sent| sent.request_kind != RequestKind::Session);
        let has_write = state.possible.iter().any(|target| target.kind == FaultKind::LateWrite);
        if !has_operation && !has_write {
            self.explored.warnings.push(ONLY_CONNECTS.to_owned());
        }
        drop(state);
        Ok(baseline)
    }

    /// Spends at most `share` runs on these faults, and on the later positions of the late writes.
    /// Returns the pairs that the recoveries call for.
    fn faults_at_writes(
        &mut self,
        targets: Vec<Target>,
        share: usize,
        baseline: &[Sent],
    ) -> RunResult<Vec<Pair>> {
        let targets = limits::sample(targets, |target| target.kind, share, self.simulation.seed);
        let pairs = self.single_faults(&targets, baseline)?;
        // With their own limit, the variants wait for the stage of extra faults.
        if self.simulation.limits.has_extra_limit() {
            return Ok(pairs);
        }

        // So far, only late writes have called for variants. Early positions come first, because a
        // successor usually reads in one of its first statements.
        self.variants.sort_by_key(|name| name.variant);
        let count = self.variants.len().min(share - targets.len());
        let positions: Vec<_> = self.variants.drain(..count).collect();

        self.explored.possible_extras += count;
        self.try_extras(&positions)?;
        Ok(pairs)
    }

    /// Tries each target, and returns the pairs that the recoveries call for.
    fn single_faults(&mut self, targets: &[Target], baseline: &[Sent]) -> RunResult<Vec<Pair>> {
        let in_any_program = self.simulation.limits.second_fault_in_any_program;
        let mut pairs = Vec::new();
        for (done, &target) in targets.iter().enumerate() {
            self.progress.show("runs with one fault", done, targets.len());
            let run = match self.run(&RunName::new(&[target])) {
                Ok(run) => run,
                // The report of a delay already shows what other clients did meanwhile.
                Err(failed) if target.kind.is_delay() => return Err(failed),
                Err(failed) => return Err(self.prefer_race(failed, targets)),
            };

            self.explored.runs += 1;
            // A run that takes another course than the baseline can end before its fault.
            let Some(fault) = run.faults().pop() else { continue };
            self.explored.faults.push(fault);
            pairs.extend(recovery::pairs(target, baseline, &run.lock().sent, in_any_program));
        }
        Ok(pairs)
    }

    /// Returns the run of a late request among `targets` that fails in the same way, or else
    /// `failed`. Nearly each fault takes time, and so can expose a race. A report that named only
    /// that fault would send the reader to the program's error handling.
    fn prefer_race(&mut self, failed: Box<Failed>, targets: &[Target]) -> Box<Failed> {
        // No fault is the cause if the test does something that no simulation can do.
        if failed.run.is_unsupported {
            return failed;
        }

        let mut late_requests = targets.to_vec();
        late_requests.retain(|target| target.kind == FaultKind::LateRequest);
        for (done, &target) in late_requests.iter().enumerate() {
            self.progress.show("runs that look for a simpler cause", done, late_requests.len());
            let outcome = without_output(|| self.run(&RunName::new(&[target])));
            if let Err(mut race) = outcome
                && race.run.is_race()
                && is_same(&race.failure, &failed.failure)
            {
                race.run.found_by = Some(Box::new(failed.run));
                return race;
            }
        }
        failed
    }

    /// Tries at most `limit` of the possible pairs of faults. Returns the number of runs.
    fn second_faults(&mut self, possible: Vec<Pair>, limit: usize) -> RunResult<usize> {
        self.explored.possible_pairs = possible.len();
        // All pairs are one kind of run, so the first one stands for all.
        if let Some(pair) = possible.first() {
            self.call_for(&RunName::new(&pair.targets));
        }

        let pairs = recovery::choose(possible, limit, &mut Random::new(self.simulation.seed));
        for (done, pair) in pairs.iter().enumerate() {
            self.progress.show("runs with two faults", done, pairs.len());
            let faults = self.run(&RunName::new(pair))?.faults();
            // A run that has not reached both faults is not reported as a pair.
            if let Ok(both) = <[String; 2]>::try_from(faults) {
                self.explored.pairs.push(both);
            }
        }
        Ok(pairs.len())
    }

    /// Makes these runs, and those of all variants that are called for, as far as there is `room`.
    /// Returns the room that is left.
    fn extra_faults(&mut self, mut names: Vec<RunName>, mut room: usize) -> RunResult<usize> {
        // A variant has no variants, so there are at most two rounds.
        loop {
            names.append(&mut self.variants);
            if names.is_empty() {
                return Ok(room);
            }

            self.explored.possible_extras += names.len();
            for name in &names {
                self.call_for(name);
            }

            let candidates = std::mem::take(&mut names);
            let chosen = limits::sample(candidates, fault_and_variant, room, self.simulation.seed);
            room -= chosen.len();
            self.try_extras(&chosen)?;
        }
    }

    fn try_extras(&mut self, names: &[RunName]) -> RunResult {
        for (done, name) in names.iter().enumerate() {
            self.progress.show(&extras::stage_name(name.schedule), done, names.len());
            let faults = self.run(name)?.faults();
            self.explored.extras.extend(faults);
        }
        Ok(())
    }

    /// Repeats the late writes with other latencies. They decide which program gets which lock or
    /// item, and so whether a late write meets a successor that it can harm.
    fn other_schedules(&mut self, room: usize) -> RunResult {
        // A late write can harm only a successor, and this test has shown none.
        if !self.has_successor {
            return Ok(());
        }
        self.call_for(&RunName { schedule: 1, ..RunName::default() });

        let possible_before = self.explored.possible_extras;
        let tried_before = self.explored.extras.len();
        let mut room = room.min(limits::schedule_room(self.explored.possible_runs));
        for schedule in 1..=limits::SCHEDULES_MAX {
            if room == 0 {
                break;
            }

            // Other latencies can lead to other writes, so each schedule has its own baseline.
            let baseline = self.run(&RunName { schedule, ..RunName::default() })?;
            let late_writes = extras::late_writes(&baseline);
            room = self.extra_faults(late_writes, room)?;
        }

        // There is no end to schedules, so those that were left out do not count as missing.
        let tried = self.explored.extras.len() - tried_before;
        self.explored.possible_extras = possible_before + tried;
        Ok(())
    }

    /// Makes the one run that the environment names.
    fn replay(&mut self, name: &RunName) -> RunResult {
        let baseline = self.baseline(name.schedule)?;
        // The run `no-fault` is the baseline itself.
        let Some(first) = name.targets.first() else { return Ok(()) };
        assert!(
            baseline.lock().possible.contains(first),
            "{REPLAY}={name}: this test has no such run with seed {}; select only the test whose \
             report has named the run",
            self.simulation.seed
        );

        let faults = self.run(name)?.faults();
        assert!(
            faults.len() == name.targets.len(),
            "{REPLAY}={name}: the run has passed without reaching this fault; the test has \
             changed, or takes another course each time"
        );

        // The result counts the run in the stage to which it belongs.
        match <[String; 2]>::try_from(faults) {
            Ok(pair) => {
                self.explored.possible_pairs = 1;
                self.explored.pairs.push(pair);
            }
            Err(faults) if name.is_extra() => {
                self.explored.possible_extras = 1;
                self.explored.extras = faults;
            }
            Err(faults) => {
                self.explored.runs = 1;
                self.explored.faults = faults;
            }
        }
        Ok(())
    }

    /// Makes a run. Each is recorded, because a repetition of ordinary code may take another
    /// course.
    fn run(&mut self, name: &RunName) -> RunResult<Arc<Explorer>> {
        let explorer = Arc::new(Explorer::new(name.clone()));
        let recording = Arc::new(Recording::default());
        let outcome = self.simulation.run_with(self.test, Some(&recording), Some(&explorer));
        self.is_woken_by_thread |= explorer.threads.has_woken_a_program();

        let finished = match outcome {
            Ok(finished) => finished,
            Err(failure) => {
                let mut run = explorer.failed_run();
                run.is_unsupported = unsupported::is_explanation(&failure.said);
                return Err(Box::new(Failed { failure, run, recording }));
            }
        };

        if let Some(file) = self.simulation.requested_timeline() {
            self.simulation.draw_passed(&file, &recording, finished.elapsed);
        }

        self.coverage.note_tried(name);
        // What this run has shown decides which extra runs are made.
        self.variants.extend(extras::variants(&explorer));
        self.has_successor |= explorer.lock().successor_writes > 0;
        Ok(explorer)
    }

    /// Records that the test calls for a run, whether or not there is room for it.
    fn call_for(&mut self, name: &RunName) {
        let setting = self.simulation.limits.setting_for(name);
        self.coverage.call_for(name, setting);
    }

    /// Completes the report of a failure, and writes its timeline.
    fn report(&self, failed: Failed) -> Failure {
        let Failed { mut failure, mut run, recording } = failed;
        run.is_woken_by_thread = self.is_woken_by_thread;
        failure.explored = Some(Box::new(run));

        let requested = self.simulation.requested_timeline();
        let file = requested.unwrap_or_else(|| timeline_file::of_failure(self.simulation.seed));
        failure.drawn(&file, &recording, None)
    }
}

/// Returns the kind of an extra run, by which a sample is spread.
fn fault_and_variant(name: &RunName) -> (Option<FaultKind>, Option<Variant>) {
    let fault = name.targets.first().map(|first| first.kind);
    (fault, name.variant)
}

/// Orders single faults so that the first failure names a step of the user's own program. A fault
/// at any concurrent request can also stop a program between two of its writes to other systems.
/// Recipes remove their watches in the background, so those requests are often concurrent.
fn own_steps_first(targets: &mut [Target], baseline: &[Sent]) {
    let removals: Vec<_> =
        baseline.iter().filter(|sent| sent.operation() == "remove_watches").collect();
    let is_at_removal = |target: &Target| {
        let is_at = |sent: &&Sent| sent.client == target.client && sent.number == target.number;
        // Events, writes and pings have their own numbers.
        FaultKind::OF_OPERATION.contains(&target.kind) && removals.iter().any(is_at)
    };

    // The sort is stable, so the simplest faults stay first in each group.
    targets.sort_by_key(|target| match target.kind {
        FaultKind::CrashAtWrite => 0,
        _ if is_at_removal(target) => 2,
        _ => 1,
    });
}

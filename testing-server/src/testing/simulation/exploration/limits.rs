//! The settings of an exploration, and the runs that they leave room for.
//!
//! Pairs and extra faults are stages with limits of their own, so that they do not crowd out
//! the single faults. A late request arrives before its client's next handshake, because
//! no program can guard against a later one.

use std::collections::{BTreeMap, BTreeSet};

use znode::__private::Random;

use super::fault_kind::{FaultKind, Target};
use super::run_name::RunName;
use crate::Simulation;

/// The default number of runs of each stage.
const RUNS_MAX: usize = 1_000;

/// The number of pairs that even the shortest test has room for by default.
const PAIRS_MIN: usize = 150;

/// The number of other schedules in which late writes are repeated, if there is room.
pub(super) const SCHEDULES_MAX: u32 = 8;

/// What a test has set. An exploration has four stages: plain faults, delays, pairs, and extra
/// faults.
#[derive(Debug, Clone, Default)]
pub(in crate::testing::simulation) struct Limits {
    runs: Option<usize>,
    delays: Option<usize>,
    pairs: Option<usize>,
    extras: Option<usize>,
    pub(super) second_fault_in_any_program: bool,
}

/// A setting that limits a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    Runs,
    Delays,
    Pairs,
    Extras,
}

impl Simulation {
    /// Sets how many runs with a fault an exploration makes at most. If a test calls for more, the
    /// seed selects a sample, in which each kind of single fault gets a run before any gets
    /// another.
    ///
    /// Unless the test sets a [`delay_limit`](Self::delay_limit), that includes late requests and
    /// late writes. The faults at [writes to other systems](crate::World::external_write) then come
    /// first, and get up to half of the runs, together with their variants `+after-2` to
    /// `+after-8`. A write needs three to ten runs, so a limit of twenty for each write has them
    /// all.
    ///
    /// Pairs and the other extra faults get only the runs that are left, which is none after a
    /// sample. To keep them, also set [`pair_limit`](Self::pair_limit) and
    /// [`extra_limit`](Self::extra_limit). The printed result names each kind that has got no run,
    /// with the setting that adds it.
    ///
    /// Without this setting, each of the four limits is at most 1,000 runs.
    pub fn run_limit(mut self, runs: usize) -> Self {
        self.limits.runs = Some(runs);
        self
    }

    /// Sets how many runs with a late request or a late write an exploration makes at most. They
    /// then do not count towards the [`run_limit`](Self::run_limit). With 0, no reply is late
    /// either.
    pub fn delay_limit(mut self, runs: usize) -> Self {
        self.limits.delays = Some(runs);
        self
    }

    /// Sets how many runs with two faults an exploration makes at most. They then do not count
    /// towards the [`run_limit`](Self::run_limit). With 0, each run has at most one fault.
    ///
    /// The default is the number of runs with one fault, but at least 150 and at most 1,000. A
    /// sample prefers pairs that differ in their faults, operations or paths.
    pub fn pair_limit(mut self, runs: usize) -> Self {
        self.limits.pairs = Some(runs);
        self
    }

    /// Sets how many runs with an extra fault an exploration makes at most. They then do not count
    /// towards the [`run_limit`](Self::run_limit). The default is 1,000.
    ///
    /// | name of the run | when it is made |
    /// |---|---|
    /// | `lost-ping`, `expiry-at-ping` | at a client's first ping or periodic request after other work, until the program returns |
    /// | `late-reply` | at each [write to another system](crate::World::external_write) |
    /// | an expiry with `+failed-connect` | if the program has created a client during that expiry. That client now reaches no server until its `connect` fails, or for 20 s beyond the first outage |
    /// | an expiry with `+removed-containers` | if a container was empty during that expiry, and a program has named it in a later request |
    /// | an expiry with `+cut-off-server` | if the session had ephemeral nodes, and the test or another program has sent a request between their deletion and the end of that outage. The client's server now loses the others, but replies for up to 10 s. Other programs on that server lose their connection, and move |
    /// | `slow-commit` | if the client has reconnected after the `lost-reply` of that write, and its first request was a read other than `sync`. A read now misses the write for 0.8 s |
    /// | `interleaved-write` with `+after-2` to `+after-8` | if successors have made that many writes in the run `late-write` |
    /// | a late or interleaved write with `@1` to `@8` | in these other schedules, if a late write has had a successor. They get at most a third of [`possible_runs`](crate::Explored::possible_runs) |
    ///
    /// The last six follow from other runs, so a lower limit for those also leaves fewer of them.
    /// `+cut-off-server` and `slow-commit` need at least three servers.
    pub fn extra_limit(mut self, runs: usize) -> Self {
        self.limits.extras = Some(runs);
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
    /// Returns the part of a run limit that is for the faults at writes to other systems, or `None`
    /// if the late writes have another limit.
    ///
    /// An even share is too small: a mistake in the handling of errors shows at many requests, but
    /// a gap in a fence often at only one write, and one position among those of its successor.
    pub(super) fn write_share(&self, possible: &[Target], seed: u64) -> Option<usize> {
        let runs = self.runs?;
        if self.delays.is_some() {
            return None;
        }

        let even_sample = sample(possible.to_vec(), |target| target.kind, runs, seed);
        let even_share = even_sample.iter().filter(|target| target.kind.is_at_write()).count();

        // Each other kind keeps a run.
        let kinds = possible.iter().map(|target| target.kind);
        let other_kinds: BTreeSet<_> = kinds.filter(|kind| !kind.is_at_write()).collect();
        let half = (runs / 2).min(runs.saturating_sub(other_kinds.len()));
        Some(half.max(even_share))
    }

    /// Returns the limits that remain after this number of runs.
    pub(super) fn after(&self, made: usize) -> Self {
        Self { runs: self.runs.map(|runs| runs - made), ..self.clone() }
    }

    pub(super) fn has_extra_limit(&self) -> bool {
        self.extras.is_some()
    }

    /// Returns the runs with one fault, with the simplest faults first, and the room for pairs.
    pub(super) fn select(&self, possible: Vec<Target>, seed: u64) -> (Vec<Target>, usize) {
        let (delays, others) =
            possible.into_iter().partition(|target| self.has_delay_limit(*target));
        let kind = |target: &Target| target.kind;

        let mut singles = sample(others, kind, self.runs.unwrap_or(RUNS_MAX), seed);
        let left = self.runs.map(|runs| runs - singles.len());
        singles.extend(sample(delays, kind, self.delays.unwrap_or(RUNS_MAX), seed));

        // Without their own limit, pairs get what the single faults have left of a run limit.
        let default_pairs = singles.len().clamp(PAIRS_MIN, RUNS_MAX);
        let pairs = self.pairs.or(left).unwrap_or(default_pairs);
        (singles, pairs)
    }

    /// Returns the room for extra faults, after these single faults and this number of pairs.
    pub(super) fn extra_room(&self, singles: &[Target], pairs: usize) -> usize {
        if let Some(room) = self.extras {
            return room;
        }
        let Some(runs) = self.runs else { return RUNS_MAX };

        // A stage with its own limit takes nothing from the run limit.
        let counted_singles =
            singles.iter().filter(|target| !self.has_delay_limit(**target)).count();
        let counted_pairs = if self.pairs.is_none() { pairs } else { 0 };
        runs - counted_singles - counted_pairs
    }

    /// Returns whether the test accepts this extra fault. One that refuses delays expects that no
    /// timeout of its programs fires in a healthy session.
    pub(super) fn allows(&self, kind: FaultKind) -> bool {
        kind != FaultKind::LateReply || self.delays != Some(0)
    }

    /// Returns the setting that makes room for a run.
    pub(super) fn setting_for(&self, run: &RunName) -> Setting {
        match run.targets[..] {
            [_, _] => Setting::Pairs,
            // A late reply is an extra fault, but `delay_limit(0)` is what leaves it out.
            [only] if !self.allows(only.kind) => Setting::Delays,
            _ if run.is_extra() => Setting::Extras,
            [only] if self.has_delay_limit(only) => Setting::Delays,
            _ => Setting::Runs,
        }
    }

    /// Returns whether a fault counts towards the limit for delays, be it the test's or the
    /// default. With only a run limit, delays share that one, so that no sample lacks them.
    fn has_delay_limit(&self, target: Target) -> bool {
        target.kind.is_delay() && (self.delays.is_some() || self.runs.is_none())
    }
}

impl Setting {
    /// Returns the name of the method of [`Simulation`].
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Runs => "run_limit",
            Self::Delays => "delay_limit",
            Self::Pairs => "pair_limit",
            Self::Extras => "extra_limit",
        }
    }
}

/// Returns the number of runs for other schedules. They repeat faults that were tried, so they get
/// only a small share of the exploration's time.
pub(super) fn schedule_room(possible_runs: usize) -> usize {
    possible_runs / 3
}

/// Returns at most `limit` runs, with the simplest faults first. Each kind gets a run before any
/// gets another: a test has many more requests than writes to other systems.
pub(super) fn sample<T: Ord, K: Ord>(
    mut runs: Vec<T>,
    kind: impl Fn(&T) -> K,
    limit: usize,
    seed: u64,
) -> Vec<T> {
    Random::new(seed).shuffle(&mut runs);

    // The rank of a run is its position among the runs of its kind.
    let mut counts = BTreeMap::<K, usize>::new();
    let mut ranked = Vec::new();
    for run in runs {
        let count = counts.entry(kind(&run)).or_default();
        *count += 1;
        ranked.push((*count, run));
    }
    // The sort is stable, so the seed decides among the runs of one rank.
    ranked.sort_by_key(|(rank, _)| *rank);

    let mut chosen: Vec<T> = ranked.into_iter().take(limit).map(|(_, run)| run).collect();
    chosen.sort_unstable();
    chosen
}

#[cfg(test)]
mod tests {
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
    fn late_requests_share_the_run_limit_and_pairs_get_what_it_leaves() {
        let new = || Simulation::new(1);
        assert_eq!(room(new()), [10, 10, 150]);
        assert_eq!(room(new().run_limit(4)), [2, 2, 0]);
        assert_eq!(room(new().run_limit(14)), [7, 7, 0]);
        assert_eq!(room(new().run_limit(24)), [10, 10, 4]);
        assert_eq!(room(new().run_limit(14).delay_limit(7)), [10, 7, 4]);
        assert_eq!(room(new().run_limit(4).pair_limit(2)), [2, 2, 2]);
    }

    #[test]
    fn writes_get_half_of_a_run_limit_unless_that_costs_another_kind_its_run() {
        let of = |kind| (1..=10).map(move |number| Target { kind, client: 0, number });
        let kinds = FaultKind::OF_OPERATION.iter().chain(&[FaultKind::LateWrite]);
        let possible: Vec<_> = kinds.copied().flat_map(of).collect();
        let share = |simulation: Simulation| simulation.limits.write_share(&possible, 1);

        let new = || Simulation::new(1);
        assert_eq!(share(new().run_limit(40)), Some(20));
        assert_eq!(share(new().run_limit(12)), Some(3));
        assert_eq!(share(new().run_limit(10)), Some(1));
        assert_eq!(share(new().run_limit(40).delay_limit(5)), None);
        assert_eq!(share(new()), None);
    }

    #[test]
    fn rare_kind_gets_a_run_before_a_common_one_gets_another() {
        for seed in 1..=20 {
            let runs = (0..100).chain([100, 200]).collect();
            let chosen = sample(runs, |run| run / 100, 4, seed);
            assert_eq!(chosen[2..], [100, 200]);
        }
    }

    #[test]
    fn extra_faults_get_what_the_other_stages_leave_or_their_own_limit() {
        let kinds = [FaultKind::Crash, FaultKind::Crash, FaultKind::LateRequest];
        let singles = kinds.map(|kind| Target { kind, client: 0, number: 1 });
        let room = |simulation: Simulation| simulation.limits.extra_room(&singles, 4);
        let new = || Simulation::new(1);
        assert_eq!(room(new()), 1_000);
        assert_eq!(room(new().run_limit(10)), 3);
        assert_eq!(room(new().run_limit(10).delay_limit(1).pair_limit(4)), 8);
        assert_eq!(room(new().run_limit(7).extra_limit(5)), 5);
    }
}

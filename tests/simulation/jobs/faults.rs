//! Three replicas of a job under faults. One always fails, and the clock of another may be wrong.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures::future::{join_all, try_join_all};
use tokio::time::sleep;
use znode::__private::task::wall_clock;
use znode::{ConnectOptions, Supervisor, Zxid};
use znode_recipes::{PeriodicJob, Term};
use znode_testing::__private::take_writes;
use znode_testing::{Faults, Simulation, World};
use znode_tests::catalogue::sampled;
use znode_tests::support::with_wall_clock;

use super::{CHECKPOINT, JOB, TIMEOUT, YEAR, iso};
use crate::{SECOND, now, seeds};

const PERIOD: Duration = Duration::from_secs(3);

/// The attempts of all replicas.
#[derive(Clone)]
struct Ledger {
    world: World,
    /// The right time, which replicas cannot read from their wall clock.
    began: SystemTime,
    /// The periods for which an attempt has returned `Ok`.
    finished: Arc<Mutex<Vec<String>>>,
    attempts: Arc<Mutex<Vec<Attempt>>>,
}

/// The audit checks an attempt, because the job would catch a panic in its work.
struct Attempt {
    period: String,
    epoch: Zxid,
    is_early: bool,
}

#[derive(Clone, Copy)]
struct Replica {
    clock: fn(SystemTime) -> SystemTime,
    always_fails: bool,
    /// Replicas have different schedules, as during a deploy, so a range must come from the node.
    period: Duration,
}

fn replicas(clock: fn(SystemTime) -> SystemTime) -> [Replica; 3] {
    [
        Replica { clock, always_fails: false, period: PERIOD },
        Replica { clock: |time| time, always_fails: true, period: PERIOD - SECOND },
        Replica { clock: |time| time, always_fails: false, period: PERIOD + SECOND },
    ]
}

impl Ledger {
    fn new(world: &World) -> Self {
        // The first call starts the recording.
        take_writes(world);
        let began = wall_clock() - world.elapsed();
        Self { world: world.clone(), began, finished: Arc::default(), attempts: Arc::default() }
    }

    /// Runs a replica until `stop`.
    async fn run(
        self,
        replica: Replica,
        options: ConnectOptions,
        servers: String,
        stop: impl Future<Output = ()>,
    ) {
        let supervisor = Supervisor::start(options.session_timeout(6 * SECOND), &servers).unwrap();
        let schedule = move |time| time + replica.period;
        let job = PeriodicJob::supervised(&supervisor, JOB, schedule, TIMEOUT);
        let work = |period, term| self.attempt(replica, period, term);

        let clock = ((replica.clock)(wall_clock()), now());
        with_wall_clock(clock, job.run_until(stop, work)).await.unwrap();
    }

    async fn attempt(
        &self,
        replica: Replica,
        period: Range<SystemTime>,
        term: Term,
    ) -> Result<(), &'static str> {
        let is_early = period.end > self.began + self.world.elapsed();
        let period = format!("{}/{}", iso(period.start), iso(period.end));
        let attempt = Attempt { period: period.clone(), epoch: term.epoch(), is_early };
        self.attempts.lock().unwrap().push(attempt);

        if replica.always_fails {
            return Err("on purpose");
        }
        sleep(SECOND / 2).await; // virtual: the clock is paused
        self.finished.lock().unwrap().push(period);
        Ok(())
    }

    /// Waits until `count` periods have finished.
    async fn until_finished(self, count: usize) {
        while self.finished_periods() < count {
            sleep(SECOND / 4).await; // virtual: the clock is paused
        }
    }

    fn finished_periods(&self) -> usize {
        let mut finished = self.finished.lock().unwrap().clone();
        finished.sort();
        finished.dedup();
        finished.len()
    }

    /// Returns each state of the checkpoint, with the epoch of the lock's holder when it was written.
    fn checkpoints(&self) -> Vec<(Zxid, String)> {
        let mut contenders = BTreeMap::new();
        let mut states = Vec::new();
        for write in take_writes(&self.world) {
            if write.path == CHECKPOINT {
                let holder = *contenders.values().min().expect("a write needs the lock");
                let data = write.node.unwrap().data.unwrap();
                states.push((holder, String::from_utf8(data.to_vec()).unwrap()));
            } else if write.path.starts_with("/job/instances/") {
                match write.node {
                    Some(node) => contenders.insert(write.path, node.stat.czxid),
                    None => contenders.remove(&write.path),
                };
            }
        }
        states
    }

    /// Checks the attempts against each state that the checkpoint has had.
    fn audit(&self) {
        let states = self.checkpoints();
        let first = &states[0].1;
        assert!((iso(self.began)..iso(wall_clock())).contains(first), "it begins at {first}");

        for pair in states.windows(2) {
            let [(_, before), (_, after)] = pair else { unreachable!() };
            let is_next = match before.split_once('/') {
                // Each attempt writes its period.
                Some(_) if after == before => true,
                Some((_, end)) => after == end && self.finished.lock().unwrap().contains(before),
                None => after.starts_with(&format!("{before}/")),
            };
            assert!(is_next, "the checkpoint went from {before} to {after}");
        }

        for Attempt { period, epoch, is_early } in self.attempts.lock().unwrap().iter() {
            assert!(!is_early, "{period} has run before its end");
            let begun = states.iter().rposition(|(_, state)| state == period);
            let begun = begun.unwrap_or_else(|| panic!("an attempt was not stored: {period}"));
            let is_repeated = states.get(begun + 1).is_some_and(|(writer, _)| writer < epoch);
            assert!(!is_repeated, "{period} has run after it was recorded as done");
        }
    }
}

fn explore(seed: u64, clock: fn(SystemTime) -> SystemTime) {
    let explored = sampled(Simulation::new(seed), 2).explore(async |world| {
        let ledger = Ledger::new(&world);
        let start = |replica| {
            let stop = ledger.clone().until_finished(2);
            let ledger = ledger.clone();
            world.program(move |servers| ledger.run(replica, ConnectOptions::new(), servers, stop))
        };

        let replicas = replicas(clock);
        let programs = replicas.map(start).into_iter().zip(replicas);
        let restarted = programs.map(|(program, replica)| async move {
            if program.await.is_none() {
                start(replica).await;
            }
        });
        join_all(restarted).await;
        world.after_faults().await;
        ledger.audit();
        Ok(())
    });
    assert!(explored.requests > 30, "{explored}");
}

#[test]
fn periods_have_no_gap_or_overlap_after_each_fault_if_a_clock_is_a_year_ahead() {
    explore(1, |time| time + YEAR);
}

#[test]
fn periods_have_no_gap_or_overlap_after_each_fault_if_a_clock_is_a_year_behind() {
    explore(2, |time| time - YEAR);
}

/// Here a server executes a write after its client has left, which no exploration does.
#[test]
fn periods_have_no_gap_or_overlap_with_late_requests_lost_replies_and_pauses() {
    seeds(|simulation| {
        let faults = Faults::random().until(20 * SECOND).clients(3).every(1_000 * SECOND);
        let faults = faults.with_late_requests(SECOND).with_lost_replies(2 * SECOND);
        simulation.faults(faults.with_paused_clients(10 * SECOND)).run(async |world| {
            let ledger = Ledger::new(&world);
            let tasks = replicas(|time| time).map(|replica| {
                let options = world.linked(ConnectOptions::new());
                let servers = world.cluster().connect_string();
                let stop = ledger.clone().until_finished(7);
                world.spawn(ledger.clone().run(replica, options, servers, stop))
            });
            try_join_all(tasks).await.unwrap();
            world.after_faults().await;
            ledger.audit();
        });
    });
}

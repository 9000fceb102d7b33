//! A randomized checker for the promises of the manual, with recipes, options and faults mixed.
//!
//! Each seed draws a small subset of the recipes, options and faults (swarm testing), because a run
//! with everything rarely reaches a bug that needs two things for a long time. No scenario is
//! written down, and the checks know only what the manual promises, not how the code keeps a
//! promise.
//!
//! # A run
//!
//! 1. [`Swarm::draw`] derives the configuration from the seed.
//! 2. Two to five simulated [processes](process) use the recipes concurrently. Faults are injected
//!    until [`FAULTS_END`]. Each result of a call is checked at once against the
//!    [ground truth](ground_truth), which is read from the servers' memory.
//! 3. From [`WORK_ENDS`] on, the processes finish their calls, and wait until their handles have
//!    converged. Then they drop all handles, and check that nothing has leaked.
//! 4. The `audit` functions compare the [`Observations`] of the processes with the [`History`] of
//!    committed writes.
//!
//! A check that would fail first asks for an [`Exemption`]: a limit that the manual itself states.
//! A wait that the checker ends by itself is an exemption, too, because that dissolves a deadlock.
//!
//! All random numbers come from the seed, so a seed replays its run. An added, removed or reordered
//! draw changes the runs of all seeds.
//!
//! # The promises
//!
//! The comment of each check names one of these, as in "Promise (outcome)".
//!
//! | promise | meaning | checked in |
//! |---|---|---|
//! | outcome | A call takes effect at most once, and as its result says. Each error has a cause. | [`calls`], [`errors`], each recipe that writes |
//! | cancel safety | A dropped future or handle leaks no node, watch or item, and costs an item no attempt. | [`process`], [`item_audit`] |
//! | polling | A future that is not polled blocks nothing but what it has asked for. | [`calls`], [`locks`] |
//! | one holder | Holders exclude each other, fencing tokens increase, deadlines are safe, and guarded writes are fenced. | [`holders`], [`leaders`], [`items`] |
//! | progress | What is free and wanted is granted, each call ends after the faults, and retries back off. | [`process`], [`progress`], [`calls`], [`traffic`] |
//! | watches and caches | Nothing is missed silently, and copies converge once writes stop. | [`watches`], [`caches`], [`members`], [`counters`], [`settings`] |
//! | views | Chroot, default ACL and compression hold for each node, in each session. | [`views`] |
//! | sessions | What is supervised outlasts a session. What is held ends with it. | [`errors`], [`calls`], [`registrations`], [`holders`], [`items`] |
//! | recipe | A guarantee of a single recipe, such as the order of a queue. | the recipe's file |
//!
//! # The files
//!
//! | file | content |
//! |---|---|
//! | **workload and faults** | |
//! | [`swarm`] | the configuration that a seed draws |
//! | [`process`] | a process: its supervisor, its main loop, and the check for leaks |
//! | [`calls`], [`handles`] | how a process parks and cancels calls, and for how long it keeps handles |
//! | [`existing_nodes`] | nodes that exist before a recipe uses them, and reaped containers |
//! | [`operator`] | an operator who deletes two nodes of a lock together, or forbids deletions |
//! | [`injected_bugs`] | wrong recipes, which the checks must find |
//! | **what results are compared with** | |
//! | [`ground_truth`], [`history`] | the committed state, the injected faults, and all committed writes |
//! | [`exemptions`] | the exceptions that the manual makes, each with its quotation |
//! | **checks for all recipes** | |
//! | [`errors`] | the cause that each error needs |
//! | [`views`] | chroot, ACL and compression |
//! | [`traffic`] | the backoff of retries |
//! | **recipes, with their checks** | |
//! | [`locks`], [`leaders`] | locks, semaphores, elections, standbys and partitioners |
//! | [`holders`] | the checks for all of these |
//! | [`jobs`] | periodic jobs |
//! | [`progress`] | locks under overload, with a changing limit, or with a lost guard that is kept |
//! | [`queues`] | producers and workers of all queues |
//! | [`items`], [`item_audit`] | the checks of each delivery, and of each item in the end |
//! | [`registrations`] | groups, persistent nodes, TTL nodes and service discovery |
//! | [`members`] | streams of members, instances and leaders |
//! | [`watches`], [`caches`] | watches, streams of values, and caches |
//! | [`counters`] | counters, atomic values and unique numbers |
//! | [`settings`] | published configuration |
//! | [`barriers`] | barriers and countdown latches |
//! | [`transactions`], [`commits`] | `transact`, and two-phase commits |
//!
//! # Adding a recipe
//!
//! Add a variant to [`swarm::Recipe`], and a function that uses the recipe once and checks the
//! results against the ground truth. Such a function returns `None` if a call has failed or was
//! cancelled; that is no failure of the test. If only the whole run shows whether a promise was
//! kept, the function records observations, and an `audit` compares them with the history.

mod barriers;
mod caches;
mod calls;
mod commits;
mod counters;
mod errors;
mod exemptions;
mod existing_nodes;
mod ground_truth;
mod handles;
mod history;
mod holders;
mod injected_bugs;
mod item_audit;
mod items;
mod jobs;
mod leaders;
mod locks;
mod members;
mod operator;
mod process;
mod progress;
mod queues;
mod registrations;
mod settings;
mod swarm;
mod traffic;
mod transactions;
mod views;
mod watches;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::sleep;
use znode_testing::{Fault, Simulation, World};

use crate::{SECOND, assert_per_seed, seed_count, simulation};
use calls::Unfinished;
use exemptions::Exemption;
use ground_truth::GroundTruth;
use history::History;
use holders::Holders;
use swarm::{Recipe, Swarm};

/// The parent of all nodes. The operator deletes only nodes below it.
///
/// A *subpath* is the part of a path after this root. [`server_path`] converts it to the path that
/// the servers know, and [`process::Process::path`] to that of a client, which may have a chroot.
const ROOT: &str = "/mixed";

/// When all faults are repaired.
const FAULTS_END: Duration = Duration::from_secs(10);
/// When the processes stop making new calls.
const WORK_ENDS: Duration = Duration::from_secs(11);
/// The deadline of all calls. Supervised recipes back off for up to a minute after a refusal.
const CALLS_END: Duration = Duration::from_secs(150);
/// How often a process polls something that it cannot await.
const POLL: Duration = Duration::from_millis(250);

/// The runs of a seed. If the ensemble is wiped or restored, the operator restarts the processes,
/// and a new run begins.
#[derive(Debug, Clone)]
struct Runs(Arc<Mutex<Vec<Arc<Run>>>>);

/// What all processes of a run share.
#[derive(Debug)]
struct Run {
    world: World,
    swarm: Swarm,
    truth: GroundTruth,
    holders: Holders,
    observed: Observations,
    used_exemptions: Mutex<BTreeSet<Exemption>>,
}

/// The calls that the processes have made, and their results, for each family of recipes.
#[derive(Debug, Default)]
struct Observations {
    barriers: Mutex<barriers::Observations>,
    commits: Mutex<commits::Observations>,
    counters: Mutex<counters::Observations>,
    items: Mutex<items::Observations>,
    jobs: Mutex<jobs::Observations>,
    progress: Mutex<progress::Observations>,
    settings: Mutex<settings::Observations>,
    transactions: Mutex<transactions::Observations>,
    /// The members of the double barrier that are inside or leaving.
    members_inside: Unfinished,
    /// The users of queues that put items, but take none.
    producers_without_workers: Unfinished,
    /// The members of the partitioner that do not have exactly their parts.
    unsettled_shares: Unfinished,
}

impl Runs {
    /// Returns the run for a process that starts now. Begins a new one after a wipe or a restore.
    fn current(&self) -> Arc<Run> {
        let mut runs = locked(&self.0);
        let last = runs.last().unwrap();
        if !last.truth.is_current_era() && !last.swarm.ignores_restores {
            let next = Run::new(&last.world, &last.swarm, last.observed.after_restore());
            next.truth.inherit_deletions(&last.truth);
            runs.push(next);
        }
        Arc::clone(runs.last().unwrap())
    }
}

impl Run {
    fn new(world: &World, swarm: &Swarm, observed: Observations) -> Arc<Self> {
        Arc::new(Self {
            world: world.clone(),
            swarm: swarm.clone(),
            truth: GroundTruth::new(world.clone()),
            holders: Holders::default(),
            observed,
            used_exemptions: Mutex::default(),
        })
    }

    /// Returns all committed writes. Returns `None` if the processes were not restarted after a
    /// restore: then [`Exemption::NoRestart`] applies to each check that needs the history.
    fn history(&self) -> Option<Arc<History>> {
        let is_outdated = self.swarm.ignores_restores && !self.truth.is_current_era();
        if self.is_exempt_if(Exemption::NoRestart, is_outdated) {
            return None;
        }
        Some(self.truth.history())
    }

    /// Makes the checks that need the whole history.
    fn audit(&self) {
        let Some(history) = self.history() else { return };
        views::audit(self, &history);
        existing_nodes::audit(self, &history);
        barriers::audit(self, &history);
        counters::audit(self, &history);
        holders::audit(self, &history);
        item_audit::audit(self, &history);
        jobs::audit(self, &history);
        settings::audit(self, &history);
        transactions::audit(self, &history);
    }
}

impl Observations {
    /// Returns the observations with which the next run begins. The backup may or may not contain
    /// each earlier change.
    fn after_restore(&self) -> Self {
        Self {
            commits: locked(&self.commits).after_restore().into(),
            counters: locked(&self.counters).after_restore().into(),
            items: locked(&self.items).after_restore().into(),
            settings: locked(&self.settings).after_restore().into(),
            transactions: locked(&self.transactions).after_restore().into(),
            ..Self::default()
        }
    }
}

/// Runs and checks one seed. Returns how often the processes have used a recipe with success, and
/// the exemptions that the checks have needed.
async fn check_seed(world: World, swarm: Swarm) -> (u64, BTreeSet<Exemption>) {
    let first_run = Run::new(&world, &swarm, Observations::default());
    let runs = Runs(Arc::new(Mutex::new(vec![first_run])));

    if swarm.has_outages {
        for client in 0..swarm.profiles.len() {
            world.spawn(inject_outages(world.clone(), client));
        }
    }
    if swarm.has_read_only_server {
        world.spawn(kill_majority(world.clone()));
    }
    let mut processes = Vec::new();
    for number in 0..swarm.profiles.len() {
        processes.push(world.spawn(process::run(runs.clone(), number)));
    }
    // The operator comes last, so that the clients of the processes have the first numbers.
    if swarm.deletes_neighbours {
        world.spawn(operator::delete_neighbours(runs.clone()));
    }
    if swarm.forbids_deletions {
        world.spawn(operator::forbid_deletions(runs.clone()));
    }

    let uses = try_join_all(processes).await.unwrap().into_iter().sum();
    // This takes as long as a session timeout, so only some runs do it.
    if swarm.has_refusals() {
        check_sessions_end(&world).await;
    }

    let mut used_exemptions = BTreeSet::new();
    for run in locked(&runs.0).iter() {
        run.audit();
        used_exemptions.append(&mut locked(&run.used_exemptions));
    }
    (uses, used_exemptions)
}

/// Disconnects a client again and again, each time for up to a second.
async fn inject_outages(world: World, client: usize) {
    world.random_pause(3 * SECOND).await;
    while world.elapsed() + SECOND < FAULTS_END {
        world.apply(Fault::RefuseLink(client)).await;
        world.random_pause(SECOND).await;
        world.apply(Fault::MendLink(client)).await;
        world.random_pause(3 * SECOND).await;
    }
}

/// Kills two of three servers. They restart with the repair of all faults, at the latest.
async fn kill_majority(world: World) {
    world.random_pause(FAULTS_END / 2).await;
    let survivor = 1 + world.random_below(3) as u64;
    for server in (1..=3).filter(|server| *server != survivor) {
        world.apply(Fault::Kill(server)).await;
    }
}

/// Promise (sessions): a closed supervisor keeps none of its sessions alive.
async fn check_sessions_end(world: &World) {
    let deadline = world.elapsed() + 30 * SECOND;
    loop {
        let leader = world.cluster().leader().await;
        let sessions = world.cluster().server(leader).sessions().await;
        if sessions.is_empty() {
            return;
        }
        assert!(world.elapsed() < deadline, "sessions are left over: {sessions:?}");
        sleep(POLL).await; // virtual: the clock is paused
    }
}

/// Returns the path by which the servers know a node, from the part after [`ROOT`].
fn server_path(subpath: &str) -> String {
    format!("{ROOT}{subpath}")
}

/// Locks a mutex, also while a failed check unwinds.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn any_mix_of_recipes_and_faults_keeps_the_promises_of_the_manual() {
    check_seeds(1..=seed_count());
}

/// Few seeds draw this recipe, and only a few of those reach its deadlocks.
#[test]
fn any_mix_with_a_double_barrier_keeps_the_promises_of_the_manual() {
    let has_barrier = |seed: &u64| Swarm::draw(*seed).recipes.contains(&Recipe::DoubleBarrier);
    check_seeds((1..).filter(has_barrier).take(seed_count().try_into().unwrap()));
}

fn check_seeds(seeds: impl Iterator<Item = u64>) {
    let total_uses = Cell::new(0);
    let seeds_by_exemption = RefCell::new(BTreeMap::<Exemption, u64>::new());

    Simulation::seeds(seeds, |selected| {
        let simulation = simulation(selected.seed());
        let swarm = Swarm::draw(simulation.seed());
        let _printer = PrintOnFailure(&swarm);
        let simulation = simulation.cluster(swarm.cluster()).faults(swarm.faults.clone());
        let (uses, exemptions) = simulation.run(|world| check_seed(world, swarm.clone()));

        total_uses.set(total_uses.get() + uses);
        for exemption in exemptions {
            *seeds_by_exemption.borrow_mut().entry(exemption).or_default() += 1;
        }
    });

    println!("seeds that have needed each exemption: {:?}", seeds_by_exemption.borrow());
    assert_per_seed(total_uses.get(), 3.0, "uses of recipes");
}

/// Prints the configuration of a seed if its run panics.
struct PrintOnFailure<'a>(&'a Swarm);

impl Drop for PrintOnFailure<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the seed has drawn {:?}", self.0);
        }
    }
}

//! One judge for recipes, options, programs and faults together.
//!
//! Each seed draws a small subset of each (swarm testing), because a run with everything rarely
//! reaches a bug that needs two things for a long time. No scenario is written down, and the checks
//! know only what the manual promises.
//!
//! | file | content |
//! |---|---|
//! | [`swarm`] | what a seed draws |
//! | [`program`] | a program with a supervisor, which uses its recipes concurrently |
//! | [`operator`] | an operator who deletes several nodes of a lock together, or forbids deletions |
//! | [`calls`], [`handles`] | how a program cancels calls, keeps handles, and waits for them to converge |
//! | [`past`] | nodes that were made in advance, nested recipes, and reaped containers |
//! | [`errors`], [`excuses`] | the causes that errors need, and the exceptions that the manual makes |
//! | [`facts`], [`history`] | what the servers have committed, and which faults were injected |
//! | [`views`] | access control lists and compression, for all recipes |
//! | [`locks`], [`leaders`], [`holders`] | everything that has a guard, and its checks |
//! | [`progress`] | overload, polling, limits that change, and lost guards that are kept |
//! | [`queues`], [`items`], [`item_audit`] | all queues, and the checks of their items |
//! | the other files | one family of recipes each, with its checks |
//!
//! A further recipe needs a variant of [`swarm::Recipe`], and a function that uses the recipe once
//! and checks the results against the facts. If only the whole run shows whether a promise was
//! kept, the function takes notes, and an `audit` compares them with the history in the end.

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
mod item_audit;
mod items;
mod leaders;
mod locks;
mod operator;
mod process;
mod progress;
mod queues;
mod registrations;
mod settings;
mod swarm;
mod transactions;
mod views;
mod watches;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use znode_testing::{Fault, World};

use crate::{SECOND, assert_per_seed, seeds};
use exemptions::Excuse;
use ground_truth::Facts;
use history::History;
use holders::Holders;
use swarm::Swarm;

/// The parent of all nodes. The operator deletes only nodes below it.
const ROOT: &str = "/mixed";

/// When all faults are repaired.
const FAULTS_END: Duration = Duration::from_secs(10);
/// When the programs stop making new calls.
const WORK_ENDS: Duration = Duration::from_secs(11);
/// By then each call must have ended. Supervised recipes pause for up to a minute after a refusal.
const CALLS_END: Duration = Duration::from_secs(150);
/// How often a program looks at something that it cannot await.
const POLL: Duration = Duration::from_millis(250);

/// The runs of a seed. If the ensemble is wiped or restored, the operator restarts the programs, and
/// a new run begins.
#[derive(Debug, Clone)]
struct Runs(Arc<Mutex<Vec<Arc<Run>>>>);

/// What all programs of a run share.
#[derive(Debug)]
struct Run {
    world: World,
    swarm: Swarm,
    facts: Facts,
    holders: Holders,
    notes: Notes,
    excused: Mutex<BTreeSet<Excuse>>,
}

/// What the programs have asked of each family of recipes, and what they were told.
#[derive(Debug, Default)]
struct Notes {
    barriers: Mutex<barriers::Notes>,
    commits: Mutex<commits::Notes>,
    counters: Mutex<counters::Notes>,
    items: Mutex<items::Notes>,
    progress: Mutex<progress::Notes>,
    settings: Mutex<settings::Notes>,
    transactions: Mutex<transactions::Notes>,
}

impl Runs {
    /// Returns the run for a program that starts now.
    fn present(&self) -> Arc<Run> {
        let mut runs = locked(&self.0);
        let last = runs.last().unwrap();
        if !last.facts.is_current() && !last.swarm.ignores_restores {
            let next = Run::new(&last.world, &last.swarm, last.notes.after_restore());
            next.facts.inherit_deletions(&last.facts);
            runs.push(next);
        }
        Arc::clone(runs.last().unwrap())
    }
}

impl Run {
    fn new(world: &World, swarm: &Swarm, notes: Notes) -> Arc<Self> {
        Arc::new(Self {
            world: world.clone(),
            swarm: swarm.clone(),
            facts: Facts::new(world.clone()),
            holders: Holders::default(),
            notes,
            excused: Mutex::default(),
        })
    }

    /// Returns all committed writes, unless the programs have gone on after a restore.
    fn history(&self) -> Option<Arc<History>> {
        let is_outdated = self.swarm.ignores_restores && !self.facts.is_current();
        (!self.excuses_if(Excuse::NoRestart, is_outdated)).then(|| self.facts.history())
    }

    fn audit(&self) {
        let Some(history) = self.history() else { return };
        views::audit(self, &history);
        existing_nodes::audit(self, &history);
        barriers::audit(self, &history);
        counters::audit(self, &history);
        holders::audit(self, &history);
        item_audit::audit(self, &history);
        settings::audit(self, &history);
        transactions::audit(self, &history);
    }
}

impl Notes {
    /// Returns the notes for the next run. The backup may or may not contain each earlier change.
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

/// Returns how often the programs have used a recipe with success, and the excuses they needed.
async fn judge(world: World, swarm: Swarm) -> (u64, BTreeSet<Excuse>) {
    let runs = Runs(Arc::new(Mutex::new(vec![Run::new(&world, &swarm, Notes::default())])));
    let programs = 0..swarm.programs.len();
    if swarm.has_outages {
        programs.clone().for_each(|client| drop(world.spawn(outages(world.clone(), client))));
    }
    let programs = programs.map(|number| world.spawn(process::run(runs.clone(), number)));
    let programs: Vec<_> = programs.collect();
    if swarm.has_operator {
        drop(world.spawn(operator::delete_neighbours(runs.clone())));
    }
    if swarm.forbids_deletions {
        drop(world.spawn(operator::forbid_deletions(runs.clone())));
    }
    let uses = try_join_all(programs).await.unwrap().into_iter().sum();
    let mut excused = BTreeSet::new();
    for run in locked(&runs.0).iter() {
        run.audit();
        excused.append(&mut locked(&run.excused));
    }
    (uses, excused)
}

/// Disconnects a client again and again.
async fn outages(world: World, client: usize) {
    world.random_pause(3 * SECOND).await;
    while world.elapsed() + SECOND < FAULTS_END {
        world.apply(Fault::RefuseLink(client)).await;
        world.random_pause(SECOND).await;
        world.apply(Fault::MendLink(client)).await;
        world.random_pause(3 * SECOND).await;
    }
}

/// Returns the path by which the servers know a node, from the part after [`ROOT`].
fn rooted(below: &str) -> String {
    format!("{ROOT}{below}")
}

/// Locks a mutex, also while a failed check unwinds.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn any_mix_of_recipes_and_faults_keeps_the_promises_of_the_manual() {
    let uses = Cell::new(0);
    let excused = RefCell::new(BTreeMap::<Excuse, u64>::new());
    seeds(|simulation| {
        let swarm = Swarm::draw(simulation.seed());
        let _shown = ShownOnFailure(&swarm);
        let simulation = simulation.cluster(swarm.cluster()).faults(swarm.faults.clone());
        let (used, excuses) = simulation.run(|world| judge(world, swarm.clone()));
        uses.set(uses.get() + used);
        for excuse in excuses {
            *excused.borrow_mut().entry(excuse).or_default() += 1;
        }
    });
    println!("seeds that have needed each excuse: {:?}", excused.borrow());
    assert_per_seed(uses.get(), 3.0, "uses of recipes");
}

struct ShownOnFailure<'a>(&'a Swarm);

impl Drop for ShownOnFailure<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the seed has drawn {:?}", self.0);
        }
    }
}

//! A program: opens a supervisor, uses its recipes concurrently and again and again, and checks in
//! the end that nothing is left behind.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use tokio::time::{sleep, timeout};
use znode::{Client, ConnectOptions, Parents, Supervisor, Zxid};
use znode_recipes::{Layout, LockOptions};
use znode_testing::NodeView;

use super::exemptions::Excuse;
use super::ground_truth::Committed;
use super::handles::Handles;
use super::history::History;
use super::swarm::{Chroot, Habits, Recipe};
use super::{
    CALLS_END, POLL, ROOT, Run, Runs, WORK_ENDS, barriers, commits, counters, existing_nodes,
    leaders, locked, locks, progress, queues, registrations, rooted, settings, transactions, views,
    watches,
};
use crate::SECOND;

/// How long a program waits for the deletion of the nodes and watches of dropped handles.
const CLEANUP_MAX: Duration = Duration::from_secs(15);

/// A program, from its start until it ends or the operator restarts it.
#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) run: Arc<Run>,
    /// The number of its client in faults.
    pub(super) number: usize,
    pub(super) habits: Habits,
    /// The supervisor with the main view of the run.
    pub(super) supervisor: Supervisor,
    /// The same supervisor with only the chroot.
    pub(super) plain: Supervisor,
    pub(super) handles: Arc<Mutex<Handles>>,
    /// A time shortly before the present session was opened.
    pub(super) opened: Arc<Mutex<Duration>>,
    seen: Arc<Mutex<Zxid>>,
    uses: Arc<AtomicU64>,
}

/// Runs a program, and returns how often it has used a recipe with success. After the ensemble was
/// wiped or restored, sessions may have nodes that they have deleted, so the program is restarted,
/// or continues with only the recipes that follow data.
pub(super) async fn run(runs: Runs, number: usize) -> u64 {
    let run = runs.present();
    let (world, habits) = (&run.world, &run.swarm.programs[number]);
    let options =
        ConnectOptions::new().session_timeout(habits.session_timeout).tick_time(run.swarm.tick);
    let options = options.leave_silent_server(habits.leaves_silent_server);
    let options = world.linked(options.create_chroot(true).auth("digest", "mixed:secret"));
    let chroot = if habits.chroot == Chroot::InConnectString { ROOT } else { "" };
    let servers = format!("{}{chroot}", world.cluster().connect_string());
    let uses = Arc::new(AtomicU64::new(0));
    loop {
        let started = world.elapsed();
        assert!(started < CALLS_END, "program {number} cannot start");
        let options = options.clone().seed(world.random_below(usize::MAX) as u64);
        let run = runs.present();
        let options = match run.swarm.ignores_restores {
            true => options,
            false => options.connector(world.connector_for_era(number)),
        };
        let Ok(whole) = Supervisor::connect(options, &servers).await else {
            sleep(SECOND / 10).await; // virtual: the clock is paused
            continue;
        };
        let root = if habits.chroot == Chroot::InConnectString { "/" } else { ROOT };
        let has_root = whole.client().ensure_path(root, Parents::Persistent).await.is_ok();
        let plain = if habits.chroot == Chroot::OfHandle {
            whole.with_chroot(ROOT).unwrap()
        } else {
            whole
        };
        let supervisor = run.swarm.views.main.of(&plain);
        let program = Program {
            run,
            number,
            habits: habits.clone(),
            supervisor,
            plain,
            handles: Arc::default(),
            opened: Arc::new(Mutex::new(started)),
            seen: Arc::default(),
            uses: Arc::clone(&uses),
        };
        let is_done = has_root && program.work().await;
        _ = timeout(POLL, program.supervisor.close()).await;
        if is_done {
            return program.uses.load(Relaxed);
        }
    }
}

impl Program {
    /// Returns `false` if the program has to be restarted.
    async fn work(&self) -> bool {
        let (world, recipes) = (&self.run.world, &self.run.swarm.recipes);
        existing_nodes::make_in_advance(self).await;
        let tasks = recipes.iter().map(|recipe| world.spawn(self.clone().repeat(*recipe)));
        let tasks: Vec<_> = tasks.collect();
        let mut alive = (self.supervisor.generation(), *locked(&self.opened));
        while world.elapsed() < WORK_ENDS && self.is_current() {
            if self.supervisor.generation() != alive.0 {
                *locked(&self.opened) = alive.1;
            }
            if !self.client().state().is_terminal() {
                alive = (self.supervisor.generation(), self.now());
            }
            sleep(SECOND).await; // virtual: the clock is paused
        }
        let is_current = self.is_current();
        let goes_on = is_current || self.run.swarm.ignores_restores;
        for (recipe, task) in recipes.iter().zip(&tasks) {
            if !(is_current || goes_on && recipe.is_follower()) {
                task.abort();
            }
        }
        for task in tasks {
            _ = task.await;
        }
        locked(&self.handles).clear();
        if is_current {
            self.check_leftovers().await;
            let session = self.supervisor.client();
            if session.sync("/").await.is_ok() {
                locked(&self.run.notes.items).survivors.insert(session.session_id());
            }
        }
        goes_on
    }

    async fn repeat(self, recipe: Recipe) {
        let rounds = async {
            loop {
                self.idle().await;
                self.use_once(recipe).await;
                if self.is_ending() {
                    return;
                }
            }
        };
        let ended = timeout(CALLS_END.saturating_sub(self.run.world.elapsed()), rounds).await;
        assert!(ended.is_ok(), "a call of {recipe:?} in program {} does not end", self.number);
    }

    fn use_once(&self, recipe: Recipe) -> impl Future<Output = Option<()>> + Send {
        match recipe {
            Recipe::Mutex => locks::mutex(self).boxed(),
            Recipe::ReadWriteLock => locks::read_write(self).boxed(),
            Recipe::Semaphore => locks::semaphore(self).boxed(),
            Recipe::MultiLock => locks::multi(self).boxed(),
            Recipe::Rush => progress::rush(self).boxed(),
            Recipe::ChangingLimit => progress::changing_limit(self).boxed(),
            Recipe::Latch => leaders::latch(self).boxed(),
            Recipe::Candidacy => leaders::candidacy(self).boxed(),
            Recipe::Selector => leaders::selector(self).boxed(),
            Recipe::HotStandby => leaders::hot_standby(self).boxed(),
            Recipe::ColdStandby => leaders::cold_standby(self).boxed(),
            Recipe::Partitioner => leaders::partitioner(self).boxed(),
            Recipe::Group => registrations::group(self).boxed(),
            Recipe::PersistentNode => registrations::persistent_node(self).boxed(),
            Recipe::TtlNode => registrations::ttl_node(self).boxed(),
            Recipe::Discovery => registrations::discovery(self).boxed(),
            Recipe::Queue => queues::queue(self, queues::QUEUE).boxed(),
            Recipe::ShardedQueue => queues::queue(self, queues::SHARDED).boxed(),
            Recipe::SimpleQueue => queues::queue(self, queues::SIMPLE).boxed(),
            Recipe::Cache
            | Recipe::WatchedValue
            | Recipe::OneShotWatch
            | Recipe::PersistentWatch => watches::follow(self, recipe).boxed(),
            Recipe::Configuration => settings::configuration(self).boxed(),
            Recipe::Counter => counters::counter(self).boxed(),
            Recipe::AtomicValue => counters::atomic_value(self).boxed(),
            Recipe::UniqueNumbers => counters::unique_numbers(self).boxed(),
            Recipe::Barrier => barriers::barrier(self).boxed(),
            Recipe::CountdownLatch => barriers::countdown(self).boxed(),
            Recipe::DoubleBarrier => barriers::double(self).boxed(),
            Recipe::Transact => transactions::transact(self).boxed(),
            Recipe::TwoPhaseCommit => commits::two_phase_commit(self).boxed(),
        }
    }

    /// Checks that the session loses all its nodes and watches, now that it has no handles.
    async fn check_leftovers(&self) {
        let (world, since) = (&self.run.world, self.run.world.elapsed());
        loop {
            let (session, mut left) = (self.client().session_id(), Vec::new());
            for server in world.cluster().ids().into_iter().map(|id| world.cluster().server(id)) {
                for path in server.ephemerals().await.remove(&session).unwrap_or_default() {
                    let node = server.node(&path).await.unwrap();
                    left.extend((!self.may_stay(&node)).then_some(path));
                }
                let watches = server.watches().await.into_iter();
                let watches = watches.filter(|watch| watch.session == session);
                left.extend(watches.map(|watch| format!("a watch on {}", watch.path)));
            }
            let Some(first) = left.first() else { return };
            let name = first.split("_c_").next().unwrap();
            assert!(world.elapsed() - since < CLEANUP_MAX, "a program has left behind {name}");
            sleep(POLL).await; // virtual: the clock is paused
        }
    }

    /// Returns whether a node is a witness that blocks no client, and that the manual lets stay: a
    /// fence against late requests, one whose deletion was refused, or a late one whose fence the
    /// operator has deleted.
    fn may_stay(&self, node: &NodeView) -> bool {
        let parent = znode::path::parent(&node.path).unwrap();
        node.path.ends_with("witness")
            && (views::text(node).starts_with("fence")
                || self.run.facts.forbids_deletions(parent, Duration::ZERO)
                || self.run.excuses(Excuse::Witness, &node.path, ..node.stat.czxid))
    }

    /// Returns the client of the present session.
    pub(super) fn client(&self) -> Client {
        let client = self.supervisor.client();
        match self.habits.request_deadline {
            Some(limit) => client.with_deadline(limit),
            None => client,
        }
    }

    /// Returns the newest transaction that the program has seen, in any session.
    pub(super) fn seen(&self) -> Zxid {
        let mut seen = locked(&self.seen);
        *seen = self.supervisor.client().last_zxid().max(*seen);
        *seen
    }

    /// Returns the path by which this program knows a node, from the part after [`ROOT`].
    pub(super) fn path(&self, below: &str) -> String {
        match (self.habits.chroot != Chroot::None, below) {
            (true, "") => "/".to_owned(),
            (true, _) => below.to_owned(),
            (false, _) => format!("{ROOT}{below}"),
        }
    }

    /// Returns the path by which the servers know a node of this program.
    pub(super) fn absolute(&self, path: &str) -> String {
        match self.habits.chroot {
            Chroot::None => path.to_owned(),
            _ => rooted(path.trim_end_matches('/')),
        }
    }

    pub(super) fn layout(&self) -> Layout {
        self.run.swarm.layout()
    }

    pub(super) fn lock_options(&self) -> LockOptions {
        let options = LockOptions::new().layout(self.layout());
        let options = if self.habits.is_strict { options.strict() } else { options };
        if self.habits.has_grace { options.grace(2 * SECOND) } else { options }
    }

    /// Returns whether the ensemble still has the history that this program has seen. Otherwise the
    /// manual promises nothing to the program.
    pub(super) fn is_current(&self) -> bool {
        self.run.facts.is_current()
    }

    /// Returns the committed state, if the program can be judged by it.
    pub(super) fn committed(&self) -> Option<Committed<'_>> {
        self.is_current().then(|| self.run.facts.committed(self.supervisor.client().last_zxid()))?
    }

    /// Returns all committed writes, unless the program has gone on after a restore.
    pub(super) fn history(&self) -> Option<Arc<History>> {
        self.run.history()
    }

    pub(super) fn now(&self) -> Duration {
        self.run.world.elapsed()
    }

    pub(super) fn is_ending(&self) -> bool {
        self.run.world.elapsed() >= WORK_ENDS
    }

    pub(super) async fn until_ending(&self) {
        let left = WORK_ENDS.saturating_sub(self.run.world.elapsed());
        sleep(left).await; // virtual: the clock is paused
    }

    /// Returns `true` in half of the calls if the program has a habit, and otherwise never.
    pub(super) fn sometimes(&self, habit: bool) -> bool {
        habit && self.below(2) == 0
    }

    pub(super) fn below(&self, end: usize) -> usize {
        self.run.world.random_below(end)
    }

    pub(super) fn fails(&self) -> bool {
        self.below(10) < self.habits.failures
    }

    pub(super) fn pick<T: Copy>(&self, from: &[T]) -> T {
        from[self.below(from.len())]
    }

    /// Returns for how long the next call waits; `None` if it has no limit.
    pub(super) fn patience(&self) -> Option<Duration> {
        let limit = || Duration::from_millis(self.pick(&[0, 0, 3, 300, 2_000]));
        self.sometimes(self.habits.gives_up).then(limit)
    }

    pub(super) fn count_use(&self) {
        self.uses.fetch_add(1, Relaxed);
    }

    pub(super) async fn work_a_step(&self) {
        if !self.is_ending() {
            self.run.world.random_pause(self.habits.work_max).await;
        }
    }

    pub(super) async fn idle(&self) {
        self.run.world.random_pause(self.habits.idle_max).await;
    }

    /// Awaits `main`. Until the work ends, makes a step now and then beside it.
    pub(super) async fn beside<T, F: Future>(
        &self,
        main: impl Future<Output = T>,
        step: impl Fn() -> F,
    ) -> T {
        // A step that is under way in the end is completed, so that a call that hangs is noticed.
        let is_done = AtomicBool::new(false);
        let main = main.inspect(|_| is_done.store(true, Relaxed));
        let steps = async {
            while !self.is_ending() && !is_done.load(Relaxed) {
                step().await;
                self.idle().await;
            }
        };
        tokio::join!(biased; main, steps).0
    }
}

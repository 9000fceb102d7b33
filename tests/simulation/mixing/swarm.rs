//! Draws the recipes, options, process profiles and faults of one seed, each independently of the
//! others.

use std::time::Duration;

use znode::__private::Random;
use znode_recipes::{Division, Layout};
use znode_testing::{ClusterSpec, Faults, InstanceSpec};
use znode_tests::catalogue::assert_covers;

use super::injected_bugs::InjectedBug;
use super::views::{View, Views};
use super::{FAULTS_END, ROOT};
use crate::SECOND;

/// Long, because the pings between servers are most of the cost of a run.
const TICK: Duration = Duration::from_millis(500);
/// The tick of Apache's sample configuration.
const APACHE_TICK: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Recipe {
    Mutex,
    ReadWriteLock,
    Semaphore,
    MultiLock,
    LockOverload,
    ChangingLimit,
    Latch,
    Candidacy,
    LeaderChanges,
    Selector,
    HotStandby,
    ColdStandby,
    PeriodicJob,
    Partitioner,
    Group,
    GroupChanges,
    SupervisedEphemeral,
    PersistentNode,
    TtlNode,
    Discovery,
    Provider,
    Queue,
    ShardedQueue,
    SimpleQueue,
    Cache,
    WatchedValue,
    OneShotWatch,
    PersistentWatch,
    Configuration,
    Counter,
    AtomicValue,
    UniqueNumbers,
    Barrier,
    CountdownLatch,
    DoubleBarrier,
    Transact,
    TwoPhaseCommit,
}

/// The recipes by the chapters of the manual. Recipes of one family use the same nodes, so they are
/// often drawn together. A recipe with many guarantees is listed more than once.
const FAMILIES: &[&[Recipe]] = {
    use Recipe::*;
    &[
        &[Mutex, ReadWriteLock, Semaphore, MultiLock],
        &[Mutex, Latch, LockOverload, ChangingLimit, ChangingLimit],
        &[
            Latch,
            Candidacy,
            LeaderChanges,
            Selector,
            HotStandby,
            ColdStandby,
            PeriodicJob,
            Partitioner,
        ],
        &[Group, GroupChanges, SupervisedEphemeral, PersistentNode, TtlNode, Discovery, Provider],
        &[Queue, Queue, ShardedQueue, SimpleQueue, SimpleQueue],
        &[Cache, Cache, WatchedValue, OneShotWatch, PersistentWatch],
        &[Configuration, Configuration, Counter, AtomicValue, UniqueNumbers],
        &[Barrier, CountdownLatch, DoubleBarrier, Transact, TwoPhaseCommit],
    ]
};

/// Where a process sets [`ROOT`] as its chroot. Without a chroot, it uses full paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Chroot {
    None,
    InConnectString,
    OfHandle,
}

/// The order of the items in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Fifo,
    ById,
    ByPriority,
    Delayed,
}

/// The options of all queues.
#[derive(Debug, Clone, Copy)]
pub(super) struct QueueOptions {
    pub(super) order: Order,
    pub(super) capacity: Option<usize>,
    /// After how many attempts an item is a dead letter.
    pub(super) attempts_max: Option<u32>,
    /// Whether only the first process takes items, in one task.
    pub(super) has_one_worker: bool,
    /// Whether items also come in a burst, and work on them takes only a few round trips.
    pub(super) has_burst: bool,
}

/// The configuration of a seed, which all processes share.
#[derive(Debug, Clone)]
pub(super) struct Swarm {
    pub(super) servers: u64,
    pub(super) tick: Duration,
    /// Whether the servers refuse requests that have to wait for others.
    pub(super) is_throttled: bool,
    /// Whether two of three servers are killed, and the clients use the third for reading.
    pub(super) has_read_only_server: bool,
    /// Whether processes send so many requests that their clients refuse further ones.
    pub(super) fills_clients: bool,
    /// Whether a server opens sessions by itself, even before it has caught up with the others.
    pub(super) has_local_sessions: bool,
    /// How often the servers look for empty containers.
    container_checks: Duration,
    /// Whether the nodes of the recipes are created before their first use.
    pub(super) has_nodes_in_advance: bool,
    /// Whether processes use locks below the nodes of numbers and values.
    pub(super) has_nested_locks: bool,
    /// Whether the id of a finished two-phase commit is used again.
    pub(super) reuses_ids: bool,
    pub(super) faults: Faults,
    /// Whether the clients often lose their connections, for less than a session timeout.
    pub(super) has_outages: bool,
    /// Whether an operator deletes neighbours in the wait queues of locks.
    pub(super) deletes_neighbours: bool,
    /// Whether an operator forbids deletions below the parents of locks and members for some time.
    pub(super) forbids_deletions: bool,
    pub(super) recipes: Vec<Recipe>,
    /// The profile of each process.
    pub(super) profiles: Vec<Profile>,
    pub(super) has_kazoo_layout: bool,
    pub(super) has_lock_delay: bool,
    pub(super) division: Division,
    /// Whether recipes that wait for each other's nodes use the same path.
    pub(super) shares_paths: bool,
    /// The limit of the semaphore. The sizes of barriers and latches are derived from it.
    pub(super) permits: u32,
    /// How seldom processes edit the nodes that they watch. Frequent edits would hide a stale copy.
    pub(super) edits_once_in: usize,
    /// Whether transactions have a witness, so that they can delete nodes.
    pub(super) has_witness: bool,
    pub(super) views: Views,
    pub(super) queues: QueueOptions,
    /// Whether processes are not restarted after the ensemble was wiped or restored.
    pub(super) ignores_restores: bool,
    /// A bug of the first process. No seed draws one.
    pub(super) bug: Option<InjectedBug>,
}

/// The options of one process, and the ways in which it uses the API.
#[derive(Debug, Clone)]
pub(super) struct Profile {
    pub(super) session_timeout: Duration,
    pub(super) leaves_silent_server: bool,
    pub(super) chroot: Chroot,
    /// The argument of `Client::with_deadline`.
    pub(super) request_timeout: Option<Duration>,
    pub(super) is_supervised: bool,
    pub(super) is_strict: bool,
    pub(super) has_grace: bool,
    /// The longest step of work.
    pub(super) work_max: Duration,
    /// The longest time between two uses of a recipe.
    pub(super) idle_max: Duration,
    /// Drops futures at any await.
    pub(super) cancels: bool,
    /// Leaves futures unpolled for some time, at any await.
    pub(super) parks: bool,
    /// Uses its mutex from several tasks.
    pub(super) has_many_callers: bool,
    /// Uses the methods that have a timeout or do not wait, and aborts its two-phase commits.
    pub(super) gives_up: bool,
    /// Drops handles instead of releasing them, and removes items instead of working on them.
    pub(super) drops: bool,
    /// Calls methods such as `state` and `run`, which set a watch, and reads streams often.
    pub(super) observes: bool,
    /// Makes guarded writes, and changes the data of its registrations.
    pub(super) writes: bool,
    /// Calls `Guard::renew`.
    pub(super) renews: bool,
    /// Requests a lock again while it still has the lost guard.
    pub(super) keeps_lost_guards: bool,
    /// How many of ten pieces of work fail, so that it returns an item or votes no.
    pub(super) failures_in_ten: usize,
    /// The most items that it puts in one call.
    pub(super) batch_max: usize,
    /// Creates a new handle instead of using the cached one.
    pub(super) replaces_handles: bool,
    /// Takes the next item while other tasks work on the previous ones, and acknowledge them.
    pub(super) works_in_tasks: bool,
    /// Takes items from a stream, in a `select!` with other work.
    pub(super) selects: bool,
}

impl Recipe {
    /// Returns whether the recipe is a lock or an election.
    fn is_lock(self) -> bool {
        use Recipe::*;
        matches!(self, Mutex | ReadWriteLock | Semaphore | MultiLock | LockOverload | ChangingLimit)
            || matches!(self, Latch | Candidacy | Selector | HotStandby | ColdStandby | PeriodicJob)
    }

    /// Returns whether the recipe works in the background, and so has to outlast refusals.
    fn is_long_lived(self) -> bool {
        use Recipe::*;
        matches!(
            self,
            Candidacy | LeaderChanges | Selector | HotStandby | ColdStandby | PeriodicJob
        ) || matches!(self, Partitioner | Group | GroupChanges | Discovery | Provider)
            || matches!(self, SupervisedEphemeral | PersistentNode | TtlNode)
            || matches!(self, Queue | ShardedQueue | SimpleQueue)
            || self.is_follower()
    }

    /// Returns whether the recipe creates no ephemeral node.
    fn only_watches(self) -> bool {
        use Recipe::*;
        matches!(self, Cache | WatchedValue | OneShotWatch | PersistentWatch)
    }

    /// Returns the recipes of the catalogue that the processes use for this one.
    fn catalogue_names(self) -> String {
        match self {
            Self::Mutex => "Mutex, with_lock_delay, GuardedClient".to_owned(),
            Self::Latch => "LeaderLatch".to_owned(),
            Self::Selector => "LeaderSelector".to_owned(),
            Self::UniqueNumbers => "CachedCounter, UniqueIds".to_owned(),
            Self::Transact => "Client".to_owned(),
            _ => format!("{self:?}"),
        }
    }

    /// Returns whether the recipe shows the data of a rebuilt ensemble in its next session.
    pub(super) fn is_follower(self) -> bool {
        matches!(
            self,
            Self::Cache
                | Self::WatchedValue
                | Self::Counter
                | Self::AtomicValue
                | Self::Configuration
        )
    }
}

impl Swarm {
    /// Draws the configuration of a seed. The fields are drawn in the order in which they are
    /// written here, so moving one changes what each seed tests.
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut Random::new(seed);
        let recipes = draw_recipes(random);
        let mut profiles = draw_profiles(random);

        let has_only_locks = recipes.iter().all(|recipe| recipe.is_lock());
        let tick = if has_only_locks && random.once_in(2) { APACHE_TICK } else { TICK };
        if tick == APACHE_TICK {
            for profile in &mut profiles {
                profile.session_timeout *= 2;
            }
        }

        let has_restores = random.once_in(8);
        let servers = *random.pick(&[1, 3]);
        let is_long_lived = recipes.iter().all(|recipe| recipe.is_long_lived());
        let has_read_only_server = is_long_lived && servers == 3 && random.once_in(2);
        // A read-only server would open a local session with stale data, as the manual warns. And
        // the checks after a restore expire a session, which only the leader can do.
        let allows_local_sessions = recipes.iter().all(|recipe| recipe.only_watches())
            && !has_read_only_server
            && !has_restores;
        // A restore, or a supervisor that recreates a parent, could bring back an earlier ACL.
        let keeps_acls = !has_restores && !recipes.contains(&Recipe::SupervisedEphemeral);
        Self {
            tick,
            servers,
            faults: draw_faults(random, profiles.len(), has_restores),
            has_outages: random.once_in(2),
            // The backoff after a throttled request is longer than the whole overload.
            is_throttled: has_only_locks
                && !recipes.contains(&Recipe::LockOverload)
                && random.once_in(2),
            has_read_only_server,
            fills_clients: is_long_lived && random.once_in(4),
            has_local_sessions: allows_local_sessions && servers == 3 && random.once_in(2),
            ignores_restores: recipes.iter().any(|recipe| recipe.is_follower())
                && random.once_in(2),
            container_checks: Duration::from_millis(*random.pick(&[100, 700, 60_000])),
            has_nodes_in_advance: random.once_in(3),
            has_nested_locks: random.once_in(2),
            reuses_ids: random.once_in(2),
            recipes,
            profiles,
            has_kazoo_layout: random.once_in(3),
            has_lock_delay: random.once_in(3),
            division: *random.pick(&[Division::RoundRobin, Division::Stable]),
            shares_paths: random.once_in(2),
            permits: *random.pick(&[1, 2, 3]),
            views: Views {
                main: draw_view(random, 4),
                next: draw_view(random, 2),
                dead: draw_view(random, 2),
            },
            queues: QueueOptions {
                order: *random.pick(&[Order::Fifo, Order::ById, Order::ByPriority, Order::Delayed]),
                capacity: random.once_in(4).then(|| *random.pick(&[1, 4])),
                attempts_max: random.once_in(3).then(|| *random.pick(&[1, 2, 4])),
                has_one_worker: random.once_in(2),
                has_burst: random.once_in(2),
            },
            has_witness: random.once_in(2),
            edits_once_in: *random.pick(&[1, 3, 6]),
            deletes_neighbours: random.once_in(3),
            forbids_deletions: keeps_acls && random.once_in(4),
            bug: None,
        }
    }

    /// Returns whether the read-write lock has the path of the mutex. In kazoo's layout, the nodes
    /// of a mutex are those of a writer. A mutex is refused if it finds the node of a reader.
    pub(super) fn has_readers_at_mutex(&self) -> bool {
        self.shares_paths && self.has_kazoo_layout && !self.has_lock_delay
    }

    /// Returns whether clients or servers refuse requests for seconds.
    pub(super) fn has_refusals(&self) -> bool {
        self.has_read_only_server || self.fills_clients
    }

    /// Returns whether processes make dozens of calls without a pause, even if these fail.
    pub(super) fn has_bursts_of_calls(&self) -> bool {
        use Recipe::{AtomicValue, Counter, Queue, ShardedQueue, SimpleQueue};
        self.recipes.iter().any(|recipe| match recipe {
            Counter | AtomicValue => true,
            Queue | ShardedQueue | SimpleQueue => self.queues.has_burst,
            _ => false,
        })
    }

    pub(super) fn layout(&self) -> Layout {
        if self.has_kazoo_layout { Layout::Kazoo } else { Layout::Curator }
    }

    pub(super) fn cluster(&self) -> ClusterSpec {
        let mut each = InstanceSpec::new()
            .tick(self.tick)
            .like_apache()
            .container_checks(self.container_checks);
        if self.is_throttled {
            each = each.request_throttle(1).throttled_op_wait(Duration::from_millis(1));
        }

        let mut cluster = ClusterSpec::new(self.servers).each(each);
        if self.has_read_only_server {
            cluster = cluster.read_only_after(SECOND / 2);
        }
        if self.has_local_sessions {
            cluster = cluster.local_sessions(true);
        }
        cluster
    }
}

impl Profile {
    fn draw(random: &mut Random) -> Self {
        Self {
            session_timeout: *random.pick(&[2, 3, 6]) * SECOND,
            chroot: *random.pick(&[Chroot::None, Chroot::InConnectString, Chroot::OfHandle]),
            request_timeout: random.once_in(4).then_some(SECOND / 2),
            is_supervised: random.once_in(2),
            is_strict: random.once_in(3),
            has_grace: random.once_in(4),
            work_max: Duration::from_millis(*random.pick(&[0, 300, 1_000, 2_000, 3_000])),
            idle_max: Duration::from_millis(*random.pick(&[500, 2_000])),
            cancels: random.once_in(3),
            parks: random.once_in(3),
            has_many_callers: random.once_in(2),
            gives_up: random.once_in(3),
            drops: random.once_in(3),
            observes: random.once_in(2),
            writes: random.once_in(2),
            renews: random.once_in(3),
            keeps_lost_guards: random.once_in(2),
            failures_in_ten: *random.pick(&[0, 3, 9]),
            batch_max: *random.pick(&[1, 1, 5]),
            replaces_handles: random.once_in(2),
            works_in_tasks: random.once_in(2),
            selects: random.once_in(2),
            leaves_silent_server: random.once_in(2),
        }
    }
}

/// Draws one to three recipes, most of them from one family.
fn draw_recipes(random: &mut Random) -> Vec<Recipe> {
    let main_family = *random.pick(FAMILIES);
    let mut recipes = Vec::new();
    for _ in 0..=random.below(3) {
        let family = if random.once_in(3) { *random.pick(FAMILIES) } else { main_family };
        recipes.push(*random.pick(family));
    }
    recipes
}

/// Draws a profile for each process. In half of the runs, all are instances of one application.
fn draw_profiles(random: &mut Random) -> Vec<Profile> {
    let count = *random.pick(&[2, 3, 4, 5]);
    let common = Profile::draw(random);
    if random.once_in(2) {
        vec![common; count]
    } else {
        (0..count).map(|_| Profile::draw(random)).collect()
    }
}

/// Draws a view that is private once in `rarity` runs, and compressed half as often.
fn draw_view(random: &mut Random, rarity: u64) -> View {
    View { is_private: random.once_in(rarity), is_compressed: random.once_in(2 * rarity) }
}

fn draw_faults(random: &mut Random, clients: usize, has_restores: bool) -> Faults {
    /// The probability of a kind of fault as "once in", and the method that adds it.
    type FaultKind = (u64, fn(Faults, Duration) -> Faults);
    let kinds: [FaultKind; 7] = [
        (2, Faults::every),
        (3, Faults::with_paused_clients),
        (3, Faults::with_lost_replies),
        (3, |faults, every| faults.with_deletions(ROOT, every)),
        (6, |faults, every| faults.with_wiped_servers(2 * every)),
        (6, |faults, every| faults.with_member_changes(2 * every)),
        (3, Faults::with_late_requests),
    ];
    let restores: FaultKind = (1, |faults, every| faults.with_restores(4 * every));

    // The long interval turns the default faults off, unless the first kind is drawn.
    let mut faults = Faults::random().until(FAULTS_END).clients(clients).every(1_000 * FAULTS_END);
    if !random.once_in(4) {
        faults = faults.without_expiry();
    }

    for (rarity, add) in kinds.into_iter().chain(has_restores.then_some(restores)) {
        if random.once_in(rarity) {
            let interval = Duration::from_millis(*random.pick(&[500, 1_000, 2_000]));
            faults = add(faults, interval);
        }
    }
    faults
}

#[test]
fn each_recipe_of_the_catalogue_can_be_drawn() {
    let names: Vec<_> = FAMILIES.concat().into_iter().map(Recipe::catalogue_names).collect();
    assert_covers(names.iter().map(String::as_str), &[]);
}

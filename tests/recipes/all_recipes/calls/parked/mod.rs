//! A future that is not polled keeps at most what it has asked for, and blocks nothing else.
//!
//! Each row makes some calls of a recipe, polls them once, twice, and so on, and then parks them, as
//! `buffered` and `select!` do. Meanwhile a clone of the handle and another client use the recipe.

mod coordination;
mod data;
mod locks;

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures::future::{FutureExt, LocalBoxFuture, maybe_done};
use tokio::time::{sleep, timeout};
use znode::Client;
use znode_testing::{ClusterSpec, InstanceSpec, Simulation};
use znode_tests::catalogue::{Failure, assert_covers, stride};

/// A call that is not woken for this time waits for something. It is shorter than the time after
/// which a transaction is aborted.
const PATIENCE: Duration = Duration::from_secs(20);

/// A time limit that is not meant to pass.
const HOUR: Duration = Duration::from_secs(3_600);

type Calls = Result<(), Failure>;
type Ended = Result<Verdict, Failure>;

struct Row {
    name: &'static str,
    recipe: &'static str,
    /// What the parked calls have asked for, if the other calls rightly wait for it.
    keeps: Option<&'static str>,
    run: fn(&Scene) -> LocalBoxFuture<'_, Ended>,
}

macro_rules! rows {
    ($($module:ident::$name:ident of $recipe:literal $(keeps $kept:literal)?,)*) => {
        &[$(Row {
            name: stringify!($name),
            recipe: $recipe,
            keeps: [$(Some($kept),)? None][0],
            run: |scene| Box::pin($module::$name(scene)),
        }),*]
    };
}

const ROWS: &[Row] = rows![
    locks::lock of "Mutex" keeps "its lock",
    locks::try_lock of "Mutex" keeps "its lock",
    locks::lock_within of "Mutex" keeps "its lock",
    locks::queue of "Mutex" keeps "its lock",
    locks::lock_with_delay of "with_lock_delay" keeps "its lock",
    locks::write of "ReadWriteLock" keeps "its lock",
    locks::read_beside_writers of "ReadWriteLock" keeps "its lock",
    locks::try_upgrade of "ReadWriteLock" keeps "its lock",
    locks::last_permit of "Semaphore" keeps "its permit",
    locks::multi_lock of "MultiLock" keeps "its locks",
    locks::lead of "LeaderLatch" keeps "its leadership",
    locks::leader_selector of "LeaderSelector" keeps "its leadership",
    locks::hot_standby of "HotStandby" keeps "its job",
    locks::cold_standby of "ColdStandby" keeps "its job",
    locks::periodic_job of "PeriodicJob" keeps "its job",
    data::last_item of "Queue" keeps "its item",
    locks::mutex_without_a_request of "Mutex",
    locks::release of "Mutex",
    locks::guard_calls of "GuardedClient",
    locks::read of "ReadWriteLock",
    locks::downgrade of "ReadWriteLock",
    locks::semaphore of "Semaphore",
    locks::shared_limit of "Semaphore",
    locks::semaphore_that_was_full of "Semaphore",
    locks::multi_release of "MultiLock",
    locks::candidacy of "LeaderLatch",
    data::client_methods of "Client",
    data::counter of "Counter",
    data::cached_counter of "CachedCounter",
    data::unique_ids of "UniqueIds",
    data::atomic_value of "AtomicValue",
    data::queue of "Queue",
    data::deliveries of "Queue",
    data::workers of "Queue",
    data::transactions of "Queue",
    data::simple_queue of "SimpleQueue",
    data::sharded_queue of "ShardedQueue",
    data::new_shards of "ShardedQueue",
    data::cache of "Cache",
    data::configuration of "Configuration",
    coordination::barrier of "Barrier",
    coordination::enter of "DoubleBarrier",
    coordination::enter_within of "DoubleBarrier",
    coordination::leave of "DoubleBarrier",
    coordination::countdown_latch of "CountdownLatch",
    coordination::coordinator of "TwoPhaseCommit",
    coordination::participant of "TwoPhaseCommit",
    coordination::abort of "TwoPhaseCommit",
    coordination::persistent_node of "PersistentNode",
    coordination::ttl_node of "TtlNode",
    coordination::group of "Group",
    coordination::discovery of "Discovery",
    coordination::partitioner of "Partitioner",
];

/// One run of a row.
struct Scene {
    ours: Client,
    theirs: Client,
    path: String,
    polls: usize,
}

struct Verdict {
    /// Whether the other calls have waited until the parked ones were dropped.
    has_blocked: bool,
    /// Whether the calls had ended, or were waiting, before they had used up their polls.
    is_last: bool,
}

impl Scene {
    /// Returns a handle of our client, a clone of it, and a handle of the other client.
    fn handles<H: Clone>(&self, make: impl Fn(&Client, &str) -> H) -> [H; 3] {
        let ours = make(&self.ours, &self.path);
        [ours.clone(), ours, make(&self.theirs, &self.path)]
    }

    /// Parks the calls of one handle, and makes the `others` with a clone and with another client.
    async fn check<H: Clone>(
        &self,
        make: impl Fn(&Client, &str) -> H,
        parked: impl AsyncFnOnce(&H) -> Calls,
        others: impl AsyncFn(&H) -> Calls,
    ) -> Ended {
        let [ours, clone, theirs] = self.handles(make);
        let both = async {
            others(&clone).await?;
            others(&theirs).await
        };
        self.beside(parked(&ours).boxed_local(), both.boxed_local()).await
    }

    /// Parks some calls, and makes the `others`. Then the parked calls must end, too.
    async fn beside(
        &self,
        parked: LocalBoxFuture<'_, Calls>,
        mut others: LocalBoxFuture<'_, Calls>,
    ) -> Ended {
        let (mut parked, mut polls) = (Box::pin(maybe_done(parked)), 0);
        let polling = poll_fn(|cx| {
            polls += 1;
            let has_ended = parked.poll_unpin(cx).is_ready();
            if has_ended || polls == self.polls { Poll::Ready(has_ended) } else { Poll::Pending }
        });
        let is_last = tokio::select! {
            biased;
            () = sleep(PATIENCE) => true, // virtual: the clock is paused
            has_ended = polling => has_ended,
        };
        sleep(PATIENCE / 100).await; // virtual: the clock is paused
        let Ok(ended) = timeout(PATIENCE, &mut others).await else {
            drop(parked);
            timeout(PATIENCE, others).await.expect("dropped calls block nothing")?;
            return Ok(Verdict { has_blocked: true, is_last });
        };
        ended?;
        timeout(PATIENCE, &mut parked).await.expect("parked calls go on when they are polled");
        parked.as_mut().take_output().unwrap()?;
        Ok(Verdict { has_blocked: false, is_last })
    }
}

/// Returns the numbers of polls after which the calls of a row block the others.
fn blocking_polls(row: &'static Row) -> Vec<usize> {
    let spec = ClusterSpec::new(1).each(InstanceSpec::new().tick(Duration::from_secs(2)));
    let simulation = Simulation::new(1).without_sockets().cluster(spec).time_limit(HOUR);
    simulation.run(|world| async move {
        let (ours, theirs) = (world.connect().await.unwrap(), world.connect().await.unwrap());
        let (mut scene, mut blocking) =
            (Scene { ours, theirs, path: String::new(), polls: 0 }, vec![]);
        loop {
            scene.polls += 1;
            scene.path = format!("/parked-{}/recipe", scene.polls);
            let verdict = (row.run)(&scene).await;
            let verdict = verdict.unwrap_or_else(|error| panic!("{}: {error}", scene.path));
            blocking.extend(verdict.has_blocked.then_some(scene.polls));
            if verdict.is_last {
                assert!(scene.polls > 1, "the calls were never parked");
                return blocking;
            }
        }
    })
}

#[test]
fn parked_calls_block_only_those_that_want_what_they_keep() {
    let mut violations = Vec::new();
    for row @ Row { name, keeps, .. } in ROWS.iter().step_by(stride()) {
        print!("{name} blocks after these polls: ");
        let polls = blocking_polls(row);
        println!("{polls:?}");
        match (keeps, polls.as_slice()) {
            (Some(kept), []) => violations.push(format!("{name} does not keep {kept}")),
            (None, polls @ [_, ..]) => violations.push(format!("{name} blocks after {polls:?}")),
            _ => {}
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn each_recipe_of_the_catalogue_has_parked_calls() {
    assert_covers(ROWS.iter().map(|row| row.recipe), &[]);
}
